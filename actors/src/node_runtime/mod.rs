//! A node: its store, links and actors, started and stopped as a whole.
//!
//! The crate `tenure` builds its `Node` around a `NodeRuntime`, and adds gossip, the HTTP server and the handlers of
//! tasks. Most methods here only return a handle to one of the parts. `assembly` starts the parts, and the end of this
//! file has the steps of a graceful shutdown.
//!
//! `shutdown_after` has the order of that shutdown. First, `leave` transfers leadership, ends the attempts, and stays
//! while other leaving nodes need this voter. Then the caller's last work runs, and the router waits until other
//! processes have stopped sending frames of sharded actors to this node or through it. Finally, the client ends its
//! sessions, and the actors stop.

mod assembly;
mod copy_check;
mod floor_check;
mod handles;
mod settings;
mod succession;

use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use tenure_protocol::effects::LocalInput;
use tenure_protocol::replica::{Departure, Status};
use tenure_protocol::{Incarnation, NodeId, replica, worker};
use tenure_state::Calendar;
use tokio::sync::watch;

pub(crate) use self::assembly::client_config;
use self::assembly::{RuntimeParts, begin, end};
pub use self::handles::{MembershipFeed, StatusReader, Traces, WorkerFeed};
pub use self::settings::{NoteFiles, Settings, StartError, Storage, Transport};
use self::succession::{await_departures, await_quorum_of, hand_over, stay_while_needed};
use crate::Boxed;
use crate::actor_thread::{ActorThread, Frozen};
use crate::client::ClientHandle;
use crate::connector::MemberUpdate;
use crate::election::KnownMaster;
use crate::join_names::JoinAddresses;
use crate::links::cluster;
use crate::store::StoreHandle;
use crate::task_history::HistoryHandle;
use crate::worker::Executor;

/// A running node. If it is dropped, it stops without a leave message.
pub struct NodeRuntime {
    parts: RuntimeParts,
    actor_thread: ActorThread,
}

impl NodeRuntime {
    /// Starts a node and returns when it is running. [`NodeRuntime::mastership`] shows when it is in a cluster.
    ///
    /// # Errors
    ///
    /// [`StartError`], and nothing is left running.
    pub fn start(settings: Settings, executor: Arc<dyn Executor>) -> Boxed<'static, Result<Self, StartError>> {
        Box::pin(async move {
            settings.profile.validate().map_err(StartError::Profile)?;
            // `begin` starts the parts on the thread of the actors, and `end` stops them there.
            let (actor_thread, parts) = ActorThread::start(async || begin(settings, executor).await, end).await?;
            Ok(Self { parts, actor_thread })
        })
    }

    /// Returns the id of this node.
    #[must_use]
    pub fn node(&self) -> NodeId {
        self.parts.node
    }

    /// Returns the incarnation of this process.
    #[must_use]
    pub fn incarnation(&self) -> Incarnation {
        self.parts.incarnation
    }

    /// Returns the address at which other nodes reach this one.
    #[must_use]
    pub fn address(&self) -> SocketAddr {
        self.parts.address
    }

    /// Returns a watch of the addresses of the join list. They change when a host name has a new address.
    #[must_use]
    pub fn join_addresses(&self) -> watch::Receiver<JoinAddresses> {
        self.parts.join_addresses.clone()
    }

    /// Returns a handle for calls to the cluster, through this node.
    #[must_use]
    pub fn client(&self) -> ClientHandle {
        self.parts.client.clone()
    }

    /// Returns the router for the frames of sharded actors. A worker that has joined with a token has none.
    #[must_use]
    pub fn router(&self) -> Option<crate::router::Router> {
        self.parts.has_secret.then(|| self.parts.outbound.router().clone())
    }

    /// Returns the status of the node and of its cluster, read in one step. `None` if the node has stopped.
    pub async fn status(&self) -> Option<Status> {
        self.probe().status().await
    }

    /// Returns a handle that reads the status without borrowing the node.
    #[must_use]
    pub fn probe(&self) -> StatusReader {
        StatusReader { election: self.parts.election.clone() }
    }

    /// Returns the handle for exchanging task logs, outputs and files with other nodes, if the transport has one.
    #[must_use]
    pub fn output(&self) -> Option<cluster::FileExchange> {
        self.parts.outbound.links().output()
    }

    /// Returns a handle to the store, for checks that the disk still responds.
    #[must_use]
    pub fn store(&self) -> StoreHandle {
        self.parts.store.clone()
    }

    /// Returns a handle to the task history, unless the node has no data directory, or its history is off and has no
    /// files.
    #[must_use]
    pub fn history(&self) -> Option<HistoryHandle> {
        self.parts.history.clone()
    }

    /// Returns a handle to this node's files of the archive.
    #[must_use]
    pub fn archive(&self) -> crate::ArchiveHandle {
        self.parts.archive.clone()
    }

    /// Returns a watch of the current leader and of this node's role.
    #[must_use]
    pub fn mastership(&self) -> watch::Receiver<KnownMaster> {
        self.parts.mastership.subscribe()
    }

    /// Returns a watch of the dates of cluster times. It has `None` while this node does not hold the log.
    #[must_use]
    pub fn calendar(&self) -> watch::Receiver<Option<Calendar>> {
        self.parts.calendar.subscribe()
    }

    /// Blocks the thread of all actors until the returned value is dropped.
    pub fn freeze(&self) -> Frozen {
        self.actor_thread.freeze()
    }

    /// Passes an update about a member from membership to the node.
    pub fn tell(&self, update: MemberUpdate) {
        self.membership_feed().tell(update);
    }

    /// Returns a handle that passes updates about members to the node, and can be moved to another thread.
    #[must_use]
    pub fn membership_feed(&self) -> MembershipFeed {
        MembershipFeed { connector: self.parts.connector.clone() }
    }

    /// Returns a handle that passes inputs to the worker of this node.
    #[must_use]
    pub fn worker_feed(&self) -> WorkerFeed {
        WorkerFeed { outbound: self.parts.outbound.clone() }
    }

    /// Returns a view of the peers and of the worker session. Other nodes on the same machine need it to end the
    /// session if this process dies.
    #[must_use]
    pub fn traces(&self) -> Traces {
        Traces { outbound: self.parts.outbound.clone(), duty: self.parts.duty.clone() }
    }

    /// Waits for the reason why this node must stop.
    pub fn fatal(&self) -> impl Future<Output = String> + Send + 'static {
        let fatal = self.parts.fatal.clone();
        async move { fatal.raised().await }
    }

    /// Tells the voters that this node begins to shut down. If they shut down too, they keep the quorum alive until
    /// [`Self::shutdown`] has ended the attempts of this node.
    pub fn announce_shutdown(&self) {
        self.parts.outbound.deliver(LocalInput::Replica(replica::Input::Depart(Departure::Working)));
    }

    /// Announces that this node has done its own work up to this round, and waits until the other nodes that shut down
    /// have come as far. Returns false if all of them have finished. Cancellation safe.
    pub async fn end_round(&self, round: u8) -> bool {
        self.parts.outbound.deliver(LocalInput::Replica(replica::Input::Depart(Departure::Serving(round))));
        await_departures(&self.parts, Departure::Serving(round)).await != Departure::Finished
    }

    /// Takes no new work, and waits at most `drain` for running attempts. Everything else keeps running until
    /// [`Self::shutdown`], which also explains `quorum_gone`.
    pub async fn finish_attempts(&self, drain: Duration, quorum_gone: impl Future<Output = ()>) {
        tokio::select! {
            _ = drain_worker(&self.parts, drain) => {}
            () = idle_without_quorum(&self.parts, quorum_gone) => {}
        }
    }

    /// Stops the node gracefully.
    ///
    /// If the node leads, it first transfers its leadership. Then it takes no new work, waits at most `drain` for
    /// running attempts, and stops the rest. A voter stays for the rest of `drain` while other nodes that shut down
    /// need it. Finally, the node ends its sessions and links.
    ///
    /// `quorum_gone` resolves when so many voters have left the cluster that no quorum can form again. From then on the
    /// node still waits for running attempts, but not for a new leader or for a response.
    ///
    /// `last_calls` resolves when the caller's pending calls to the cluster have ended. It is awaited before the client
    /// closes, for at most half a second. The calls that it waits for still get their responses. Calls that take
    /// longer fail when the client closes.
    pub async fn shutdown(
        self,
        drain: Duration,
        quorum_gone: impl Future<Output = ()>,
        last_calls: impl Future<Output = ()>,
    ) {
        self.shutdown_after(drain, quorum_gone, async {}, async {}, last_calls).await;
    }

    /// Does the same as [`Self::shutdown`], and awaits two further futures after the attempts, while client and links
    /// still work. `last_messages` gets the rest of `drain`, and the other leaving nodes stay for it. `last_work`
    /// follows when no node needs this one any more.
    pub async fn shutdown_after(
        self,
        drain: Duration,
        quorum_gone: impl Future<Output = ()>,
        last_messages: impl Future<Output = ()>,
        last_work: impl Future<Output = ()>,
        last_calls: impl Future<Output = ()>,
    ) {
        let Self { parts, actor_thread } = self;
        parts.outbound.deliver(LocalInput::Replica(replica::Input::Leave));
        tokio::select! {
            () = leave(&parts, drain, last_messages) => {}
            () = idle_without_quorum(&parts, quorum_gone) => tracing::info!(
                "too few voters are left for a quorum: this node stops without waiting for a new leader"
            ),
        }
        last_work.await;
        parts.outbound.router().drain().await;
        let mut last_calls = pin!(last_calls);
        let have_last_calls_ended = tokio::time::timeout(LAST_CALLS_TIMEOUT, last_calls.as_mut()).await.is_ok();
        parts.client.close();
        tokio::time::sleep(SESSION_END_GRACE).await;
        actor_thread.stop().await;
        // The client is closed, so the remaining calls fail and this wait is short.
        if !have_last_calls_ended {
            last_calls.await;
        }
    }
}

/// Transfers leadership, ends the work of this node, and returns when the master knows and no other node needs it.
async fn leave(parts: &RuntimeParts, drain: Duration, last_messages: impl Future<Output = ()>) {
    let began = tokio::time::Instant::now();
    let time_left = || drain.saturating_sub(began.elapsed());
    // `hand_over` transfers leadership, and returns the nodes that have responded to this leader.
    let mut followers = hand_over(parts).await;
    if !drain_worker(parts, drain).await {
        let mut is_idle = parts.is_idle.subscribe();
        parts.outbound.deliver(LocalInput::Worker(worker::Input::Stop));
        // The worker stops within `LAST_WORDS`, the time that its aborted attempts get to end, and one election
        // timeout. The limit here is longer, and ends the wait if the thread of the actors is blocked.
        let _ = tokio::time::timeout(worker::LAST_WORDS + parts.timeout * 2, is_idle.wait_for(|idle| *idle)).await;
    }
    let _ = tokio::time::timeout(time_left(), last_messages).await;
    parts.outbound.deliver(LocalInput::Replica(replica::Input::Depart(Departure::Finished)));
    stay_while_needed(parts, time_left()).await;
    // This node may still lead, or lead again, because no other node could take over. So the transfer is tried again.
    followers.extend(hand_over(parts).await);
    // If this node left too early, the next leader could lose its quorum.
    await_quorum_of(parts, &followers).await;
    // Other nodes may have begun to shut down meanwhile.
    stay_while_needed(parts, time_left()).await;
}

/// Stops the worker from taking new work. Returns true if its attempts have ended in time, and the master knows it.
async fn drain_worker(parts: &RuntimeParts, time: Duration) -> bool {
    parts.outbound.deliver(LocalInput::Worker(worker::Input::Drain));
    let mut is_idle = parts.is_idle.subscribe();
    tokio::time::timeout(time, is_idle.wait_for(|idle| *idle)).await.is_ok()
}

/// Waits until no quorum can form again, and no attempt runs.
async fn idle_without_quorum(parts: &RuntimeParts, quorum_gone: impl Future<Output = ()>) {
    quorum_gone.await;
    // `duty` is the worker's published state. Its sender is in `parts`, so the wait cannot fail.
    let _ = parts.duty.subscribe().wait_for(|duty| duty.running == 0).await;
}

/// Time in which the last calls get their responses. Without a quorum, there may be none.
const LAST_CALLS_TIMEOUT: Duration = Duration::from_millis(500);

/// Time to send the end of the client's sessions. If that is too short, the sessions expire instead.
const SESSION_END_GRACE: Duration = Duration::from_millis(20);
