//! Permissions of the processes behind links: which messages each of them may send.
//!
//! For example, a worker may report a result to the master, but it may not vote in an election.
//!
//! Members hold the secret of the cluster and are trusted. A worker that has joined with a token runs tasks, and calls
//! the cluster for itself. It takes no part in elections, in the log or in the creation of clusters, and gives no
//! orders. Its client requests are checked by [`judge`], like the requests of an HTTP client with the role `Submitter`.
//! The leader accepts them only under a session that the worker has opened.
//!
//! # Invariants
//!
//! * Every match names all variants. So the code does not compile until a new message is allowed or forbidden here.

use crate::access::{Access, ClientRole, judge};
use crate::client::Request;
use crate::message::Body;
use crate::replica::{ClockMessage, Departure};
use crate::types::NodeId;
use crate::worker::{FromOutside, ToMaster};
use crate::{archive, consensus, founding, image, master};

/// The kind of a process at the other end of a link. With a secret, its certificate proves it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum SenderKind {
    /// A node with the secret of the cluster.
    Member,
    /// A node that has joined with a token.
    Worker,
    /// A process without a node.
    Client,
}

/// Returns true if this process may send the message. `from` is its id.
#[must_use]
pub fn may_send(sender: SenderKind, from: NodeId, message: &Body) -> bool {
    match sender {
        SenderKind::Member => true,
        SenderKind::Client => matches!(message, Body::Request(_)),
        SenderKind::Worker => may_worker_send(from, message),
    }
}

fn may_worker_send(from: NodeId, message: &Body) -> bool {
    match message {
        Body::ToMaster(message) | Body::FromOutside(FromOutside { message, .. }) => match message {
            ToMaster::Hello { .. }
            | ToMaster::Renew { .. }
            | ToMaster::Finish { .. }
            | ToMaster::HandBack { .. }
            | ToMaster::Stopped { .. }
            | ToMaster::Goodbye { .. } => true,
        },
        // A worker passes on no requests of other processes.
        Body::Request(Request { origin, body, .. }) => {
            origin.node == from && judge(&worker_access(), body.into()).is_ok()
        }
        Body::Founding(message) => match message {
            // The worker confirms the genesis that the leader has sent.
            founding::Message::GenesisReply { .. } => true,
            founding::Message::Found { .. }
            | founding::Message::FoundReply { .. }
            | founding::Message::Genesis(_)
            | founding::Message::Established(_)
            | founding::Message::Leads { .. }
            | founding::Message::Removed => false,
        },
        Body::Consensus(message) => match message {
            consensus::Message::PreVote { .. }
            | consensus::Message::PreVoteReply { .. }
            | consensus::Message::Vote { .. }
            | consensus::Message::VoteReply { .. }
            | consensus::Message::Append(_)
            | consensus::Message::AppendReply(_)
            | consensus::Message::Snapshot(_)
            | consensus::Message::SnapshotReply(_)
            | consensus::Message::NotMember { .. }
            | consensus::Message::TimeoutNow { .. }
            | consensus::Message::ReadIndex { .. }
            | consensus::Message::ReadIndexReply { .. } => false,
        },
        Body::Image(message) => match message {
            image::Message::Want { .. } | image::Message::Chunk { .. } | image::Message::Gone { .. } => false,
        },
        Body::Archive(message) => match message {
            archive::Message::Report(_)
            | archive::Message::Want { .. }
            | archive::Message::Part(_)
            | archive::Message::Lacks(_)
            | archive::Message::Losses(_)
            | archive::Message::Offer(_)
            | archive::Message::Confirm(_) => false,
        },
        Body::ToWorker(message) | Body::ToOutside(_, message) => match message {
            master::ToWorker::Here { .. }
            | master::ToWorker::Welcome { .. }
            | master::ToWorker::Unknown { .. }
            | master::ToWorker::Refused { .. }
            | master::ToWorker::Dispatch { .. }
            | master::ToWorker::DispatchWith { .. }
            | master::ToWorker::Cancel { .. }
            | master::ToWorker::Stop { .. }
            | master::ToWorker::FinishAck { .. } => false,
        },
        Body::Clock(message) => match message {
            ClockMessage::Date { .. } => true,
            ClockMessage::Ask { .. } => false,
        },
        Body::Departure(departure) => match departure {
            Departure::Working | Departure::Finished => true,
            Departure::Staying | Departure::Serving(_) => false,
        },
        Body::Response(_) | Body::Leads(_) | Body::SlowestDeparture(_) => false,
    }
}

/// Returns the permissions of a worker. It must not run commands on the members, because they have the secret.
fn worker_access() -> Access {
    Access { role: ClientRole::Submitter, prefix: String::new() }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::access::EXEC;
    use crate::client::{Origin, RequestBody};
    use crate::types::{Epoch, Index, LogId, Seq, SessionId};
    use tenure_state::{
        ClientEnd, NewJoinToken, Operation, Options, Put, RosterChange, TaskDefinition, TaskSpec, TokenHash,
    };

    const WORKER: NodeId = NodeId(7);

    fn request(node: NodeId, body: RequestBody) -> Body {
        Body::Request(Request { origin: Origin { node, number: 1, turn: 1 }, forwarded: true, body })
    }

    fn write(operation: Operation) -> Body {
        let (session, seq) = (SessionId(1), Seq(1));
        request(WORKER, RequestBody::Write { session, seq, first_incomplete: seq, operation })
    }

    #[test]
    fn a_worker_sends_what_tasks_need_and_nothing_that_leads() {
        let ttl = Duration::from_secs(1);
        let end = |cause| write(Operation::EndSession { session: SessionId(2), cause });
        let allowed = [
            write(Operation::Submit(vec![TaskSpec::new("a", "")])),
            write(Operation::Put(Put::new("a", "1"))),
            end(ClientEnd::Closed),
            request(WORKER, RequestBody::Register { ttl }),
            Body::ToMaster(ToMaster::Goodbye { session: SessionId(1), begun: Default::default() }),
        ];
        let hook = TaskDefinition::from(TaskSpec::new(EXEC, ""));
        let options =
            [(0, tenure_state::with_fields!(Options { on_failure: Some(hook.into()), ..Options::new() }).into())]
                .into();
        let forbidden = [
            write(Operation::SubmitWith { tasks: vec![TaskSpec::new("a", "")], plans: Default::default(), options }),
            write(Operation::Submit(vec![TaskSpec::new(EXEC, "")])),
            write(Operation::Roster(RosterChange::Promote(WORKER))),
            write(Operation::CreateJoinToken(NewJoinToken { hash: TokenHash([0; 32]), ttl })),
            end(ClientEnd::Proven),
            request(NodeId(8), RequestBody::Register { ttl }),
            request(WORKER, RequestBody::HandOver { to: Some(WORKER), epoch: Epoch(1) }),
            Body::Consensus(consensus::Message::Vote { epoch: Epoch(9), last: LogId::default(), transfer: true }),
            Body::Consensus(consensus::Message::NotMember { epoch: Epoch(9), config: Index(1) }),
            Body::Founding(founding::Message::Leads { epoch: Epoch(9) }),
            Body::Founding(founding::Message::Removed),
            Body::ToWorker(master::ToWorker::Here { epoch: Epoch(9) }),
            Body::Image(image::Message::Want { last: LogId::default(), place: 0 }),
        ];
        for message in &allowed {
            assert!(may_send(SenderKind::Worker, WORKER, message), "{message:?}");
        }
        for message in &forbidden {
            assert!(!may_send(SenderKind::Worker, WORKER, message), "{message:?}");
            assert!(may_send(SenderKind::Member, WORKER, message), "{message:?}");
        }
    }

    #[test]
    fn a_process_without_a_node_only_asks() {
        assert!(may_send(SenderKind::Client, WORKER, &write(Operation::Close)));
        assert!(!may_send(SenderKind::Client, WORKER, &Body::Founding(founding::Message::Removed)));
    }
}
