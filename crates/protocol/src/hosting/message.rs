//! The inputs and orders of an [`ActorHost`](super::ActorHost).
//!
//! The host is the state machine that runs the durable actors or the singleton of one type on a node. The host is a
//! *member* of a set of shards, and each *grant* of a shard to the host has a fence. The host fetches the waiting
//! messages of its actors from the cluster, has them handled, and *reports* the results to the log.
//!
//! The host's driver carries out each [`HostOrder`], and passes its result back as a [`HostInput`]. The module `host`
//! explains batches, stamps and turns.

use crate::types::{Fence, MessageId, Revision};
use tenure_state::{ActorOperation, Fetch, HostWork, Mail, MessageBatch, ShardOperation, TurnResult, Verdicts};

/// Inputs of the host.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum HostInput {
    /// The response to [`HostOrder::Fetch`].
    Mail(Mail),
    /// The response to [`HostOrder::Fetch`] if the session is no member any more.
    Left,
    /// The cluster has accepted the drain of this member.
    Draining,
    /// The cluster has cordoned this member at this revision, because its node is shutting down.
    Cordoned(Revision),
    /// The singleton with this fence has started. No message is taken before that, so a failed start loses none.
    Started(Fence),
    /// The singleton can handle this many messages soon. The host takes no more than that from the mailbox, because
    /// the messages that it has taken are lost if the singleton fails.
    Capacity(usize),
    /// The end of [`HostOrder::Run`].
    Ran {
        /// The fence of the batch.
        fence: Fence,
        /// The stamp of the batch.
        stamp: Revision,
        /// The work to report for a durable actor: [`HostWork::Turns`] or [`HostWork::TurnsUnder`]. `None` for a
        /// singleton.
        turns: Option<HostWork>,
    },
    /// The singleton with this fence has answered a call.
    Reply(Fence, MessageId, TurnResult),
    /// The response to the [`HostOrder::Report`] with this number.
    ReportVerdicts(u64, Verdicts),
    /// The singleton with this fence has failed or is stopping itself. Further messages stay in the log for the next
    /// one.
    Ending(Fence),
    /// The singleton with this fence has stopped, after [`HostOrder::Stop`] or on its own initiative.
    Stopped(Fence),
}

/// Orders of the host. The driver repeats each request until it is answered.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum HostOrder {
    /// Sends a linearizable query for mail: this host's grants, and the batches that wait under them.
    Fetch(Fetch),
    /// Starts the singleton under this fence.
    Start(Fence),
    /// Runs a batch of a durable actor, or passes it to the singleton.
    Run(MessageBatch),
    /// Writes an operation that contains one or more reports to the log. The driver returns the number of this write in
    /// [`HostInput::ReportVerdicts`].
    Report(u64, ActorOperation),
    /// Stops the singleton with this fence.
    Stop(Fence),
    /// Releases grants. The host needs no response.
    Release(ShardOperation),
}
