//! The messages between nodes.
//!
//! Messages are one-way. Every state machine tolerates that a message is lost, repeated or overtaken by another one.
//! `docs/internals/protocol.md` has a table of all messages, with their purpose and the effect of a loss or a
//! repetition.
//!
//! The nodes of a cluster may run different builds, and the encoding has no field names. So a released message never
//! changes its form. A new form is used only when the cluster has reached its version ([`crate::version`]).
//! `CONTRIBUTING.md` lists the steps.
//!
//! # Invariants
//!
//! * Variants are only appended, so that an older node recognises that it does not know a message.
//! * A message of a master carries its epoch. A worker refuses it if it has seen a higher epoch.

use serde::{Deserialize, Serialize};

use crate::durable::Payload;
use crate::history::Span;
use crate::replica::{ClockMessage, Departure};
use crate::{archive, client, consensus, founding, image, master, wire, worker};
use tenure_state::{Answer, Command};

/// The content of a message. Each variant belongs to the state machine that receives it.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Body {
    /// Replica to replica: elections and replication.
    Consensus(consensus::Message),
    /// Replica to replica: the creation of a cluster.
    Founding(founding::Message),
    /// Master to worker.
    ToWorker(master::ToWorker),
    /// Worker to master.
    ToMaster(worker::ToMaster),
    /// From a client to a node, or from a node to the leader on behalf of a client.
    Request(client::Request),
    /// The response to a request. It goes to the client, or to the node that forwarded the request.
    Response(client::Response),
    /// Replica to replica: chunks of a snapshot.
    Image(image::Message),
    /// Master to the node of an external worker.
    ToOutside(worker::Address, master::ToWorker),
    /// The node of an external worker to the master.
    FromOutside(worker::FromOutside),
    /// Replica to replica: reports about the archive, and its files.
    Archive(archive::Message),
    /// Master to the nodes without the log, since version 12: [`founding::Message::Leads`], with the committed entries
    /// of the master's epoch.
    Leads(Span),
    /// Replica to replica: the dates by their wall clocks.
    Clock(ClockMessage),
    /// Replica to replica, since version 12: the progress of a shutdown.
    Departure(Departure),
    /// The response to [`Departure::Serving`]: the least progress among the other nodes that shut down.
    SlowestDeparture(Departure),
}

/// The priority class of a message. Each link has one flow-control window per class.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum MessageClass {
    /// Votes, heartbeats, acknowledgements and session renewals of nodes. They are small, useless when late, and sent
    /// again if lost. At most 64 messages and 64 KiB are in flight. If the window is full, the message is dropped.
    Control,
    /// Requests, responses, task dispatches and log entries. At most 448 KiB are in flight. If the window is full, the
    /// link is busy.
    Data,
    /// Chunks of snapshots, backups and archive files. At most 512 KiB are in flight. If the window is full, the link
    /// is busy.
    Bulk,
    /// The messages of [sharded actors](crate::sharding), which are not a [`Body`]. At most 256 KiB are in flight, so
    /// they take no credit from the cluster's own messages, and cannot queue up in front of them.
    Application,
}

impl Body {
    /// Decodes a message. It is not generic, so the decoders of all messages are compiled only in this crate.
    ///
    /// # Errors
    ///
    /// [`wire::WireError`] if the input is too long, or is not a valid message.
    pub fn decode(bytes: &[u8]) -> Result<Self, wire::WireError> {
        wire::decode(bytes, wire::MAX_ENCODED)
    }

    /// Returns the priority class of this message.
    #[must_use]
    pub fn class(&self) -> MessageClass {
        match self {
            Self::Consensus(message) if message.is_control() || is_upkeep(message) => MessageClass::Control,
            Self::ToMaster(worker::ToMaster::Renew { held, .. }) if held.len() <= CONTROL_CLASS_ATTEMPTS_MAX => {
                MessageClass::Control
            }
            Self::ToWorker(master::ToWorker::Welcome { .. }) => MessageClass::Control,
            Self::Founding(_) | Self::Leads(_) | Self::Clock(_) | Self::Departure(_) | Self::SlowestDeparture(_) => {
                MessageClass::Control
            }
            Self::Image(image::Message::Chunk { .. }) | Self::Archive(archive::Message::Part(_)) => MessageClass::Bulk,
            Self::Image(_) | Self::Archive(_) => MessageClass::Control,
            Self::Response(client::Response {
                result: Ok(Answer::FrozenChunk(_) | Answer::ArchiveFile(_)), ..
            }) => MessageClass::Bulk,
            Self::Response(client::Response { result: Ok(Answer::Nodes(nodes)), .. })
                if nodes.len() > DATA_CLASS_NODES_MAX =>
            {
                MessageClass::Bulk
            }
            _ => MessageClass::Data,
        }
    }
}

/// The number of bytes of the data class that may be in flight on one link.
pub const DATA_WINDOW: usize = 448 * 1024;

/// The largest number of nodes in a response in the data class. A longer list may have megabytes. It would fill the
/// window of that class, so that dispatches and other responses would be dropped until it is sent.
const DATA_CLASS_NODES_MAX: usize = 256;

/// The largest number of attempts in a worker's renewal that still travels in the control class.
const CONTROL_CLASS_ATTEMPTS_MAX: usize = 64;

/// Returns true if an append carries nothing but a few session renewals, so that no client waits for it. Such an append
/// travels in the control class, like a heartbeat.
fn is_upkeep(message: &consensus::Message) -> bool {
    let is_renewal = |payload: &Payload| match payload {
        Payload::Commands(bytes) => wire::decode::<Vec<Command>>(bytes, UPKEEP_BYTES_MAX).is_ok_and(|commands| {
            commands.iter().all(|command| matches!(command, Command::Date(_) | Command::Renew { .. }))
        }),
        Payload::Noop | Payload::Opening(_) | Payload::Config(_) => false,
    };
    match message {
        consensus::Message::Append(append) => append.entries.iter().all(|entry| is_renewal(&entry.payload)),
        _ => false,
    }
}

/// The longest entry that [`is_upkeep`] decodes, in bytes: the renewals of a dozen sessions. Longer entries are not
/// decoded at all.
const UPKEEP_BYTES_MAX: usize = 128;

impl From<consensus::Message> for Body {
    fn from(message: consensus::Message) -> Self {
        Self::Consensus(message)
    }
}

impl From<founding::Message> for Body {
    fn from(message: founding::Message) -> Self {
        Self::Founding(message)
    }
}

impl From<image::Message> for Body {
    fn from(message: image::Message) -> Self {
        Self::Image(message)
    }
}

impl From<archive::Message> for Body {
    fn from(message: archive::Message) -> Self {
        Self::Archive(message)
    }
}

impl From<ClockMessage> for Body {
    fn from(message: ClockMessage) -> Self {
        Self::Clock(message)
    }
}

impl From<master::ToWorker> for Body {
    fn from(message: master::ToWorker) -> Self {
        Self::ToWorker(message)
    }
}

impl From<worker::ToMaster> for Body {
    fn from(message: worker::ToMaster) -> Self {
        Self::ToMaster(message)
    }
}

impl From<client::Request> for Body {
    fn from(message: client::Request) -> Self {
        Self::Request(message)
    }
}

impl From<client::Response> for Body {
    fn from(message: client::Response) -> Self {
        Self::Response(message)
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;
    use crate::durable::Entry;
    use crate::{ClusterTime, Epoch, Fence, Index, LogId, Nanos, Seq, SessionId};
    use tenure_state::Operation;

    #[test]
    fn forms_never_change() {
        let mut forms = crate::forms::Forms::open(concat!(env!("CARGO_MANIFEST_DIR"), "/src/forms.txt"));
        forms.check::<Body>("Body");
        tenure_state::inspection::check_forms(&mut forms);
        forms.finish();
    }

    #[test]
    fn what_keeps_nodes_at_rest_alive_travels_with_the_heartbeats() {
        let session = SessionId(u64::MAX);
        let renew = Command::Renew { sessions: vec![session; 3] };
        let write = Command::Client { session, seq: Seq(1), first_incomplete: Seq(1), operation: Operation::Close };
        assert_eq!(append(vec![]), MessageClass::Control);
        let date = Command::Date(crate::UnixTime(1));
        assert_eq!(append(vec![vec![date, renew.clone()], vec![renew.clone(), renew.clone()]]), MessageClass::Control);
        assert_eq!(append(vec![vec![renew.clone()], vec![renew.clone(), write.clone()]]), MessageClass::Data);
        assert_eq!(append(vec![vec![write]]), MessageClass::Data);
        assert_eq!(append(vec![vec![Command::Renew { sessions: vec![session; 100] }]]), MessageClass::Data);
        let renew =
            worker::ToMaster::Renew { epoch: Epoch(1), session, held: vec![], seen: Fence::default(), sent: Nanos(1) };
        assert_eq!(Body::ToMaster(renew).class(), MessageClass::Control);
    }

    /// Returns the priority class of an append with these entries.
    fn append(entries: Vec<Vec<Command>>) -> MessageClass {
        let entry = |(index, commands): (u64, Vec<Command>)| Entry {
            id: LogId { epoch: Epoch(1), index: Index(index) },
            time: ClusterTime(1),
            payload: Payload::Commands(Bytes::from(wire::encode(&commands, wire::MAX_MESSAGE).expect("it is short"))),
        };
        let append = consensus::Append {
            epoch: Epoch(1),
            prev: LogId::default(),
            entries: (1..).zip(entries).map(entry).collect(),
            commit: Index(0),
            sent: Nanos(1),
        };
        Body::Consensus(consensus::Message::Append(append)).class()
    }
}
