//! Holds back messages until the data that they depend on is durable.
//!
//! For example, a follower must not acknowledge entries before its fsync has returned. The acknowledgement names the
//! batch with these entries in its field `after`, and waits here until the store reports that batch as durable.
//!
//! # Invariants
//!
//! * A message whose `after` names a batch passes only when [`DiskGate::open`] was called for that batch or a later
//!   one.
//! * Held messages leave in the order in which they came.
//! * Held acknowledgements do not accumulate when the disk hangs and a leader sends the same entries again and again. A
//!   new acknowledgement replaces an earlier one that waits for the same batch, if it covers at least as much.

use std::collections::VecDeque;

use crate::consensus::{AppendVerdict, Message};
use crate::effects::OutgoingMessage;
use crate::message::Body;
use crate::mutants::{Bug, is_on};

/// Outgoing messages that wait for the disk. The actors and the simulator put a gate between a replica and its links.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct DiskGate {
    /// The number of the last batch that is durable.
    durable: u64,
    held: VecDeque<OutgoingMessage>,
}

impl DiskGate {
    /// Returns `outgoing` if it may be sent now. Otherwise keeps it.
    #[inline]
    pub fn pass(&mut self, outgoing: OutgoingMessage) -> Option<OutgoingMessage> {
        if outgoing.after.is_none_or(|seq| seq <= self.durable) || is_on(Bug::GateStandsOpen) {
            return Some(outgoing);
        }
        self.hold(outgoing);
        None
    }

    fn hold(&mut self, outgoing: OutgoingMessage) {
        self.held.retain(|held| !is_superseded_by(held, &outgoing));
        self.held.push_back(outgoing);
    }

    /// Notes that all batches up to `seq` are durable, and returns the messages that waited for them.
    pub fn open(&mut self, seq: u64) -> Vec<OutgoingMessage> {
        self.durable = self.durable.max(seq);
        let may_leave = |outgoing: &OutgoingMessage| outgoing.after.is_none_or(|after| after <= self.durable);
        let (free, held) = self.held.drain(..).partition(may_leave);
        self.held = held;
        Vec::from(free)
    }
}

/// Returns true if the acknowledgement `later` makes `earlier` superfluous. Both wait for the same batch, so they would
/// leave at the same moment.
fn is_superseded_by(earlier: &OutgoingMessage, later: &OutgoingMessage) -> bool {
    let (Body::Consensus(Message::AppendReply(old)), Body::Consensus(Message::AppendReply(new))) =
        (&earlier.body, &later.body)
    else {
        return false;
    };
    let covers_earlier = match (old.verdict, new.verdict) {
        (AppendVerdict::Matched(old), AppendVerdict::Matched(new)) => old <= new,
        // A rejection only carries a hint on where the logs match. The leader gets a newer one with each later
        // response.
        (AppendVerdict::Rejected { .. }, _) => true,
        (AppendVerdict::Matched(_), AppendVerdict::Rejected { .. }) => false,
    };
    covers_earlier && earlier.to == later.to && earlier.after == later.after && old.epoch == new.epoch
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::consensus::AppendReply;
    use crate::types::{Epoch, Index, Nanos, NodeId};

    fn outgoing(epoch: u64, after: Option<u64>) -> OutgoingMessage {
        let message = Message::VoteReply { epoch: Epoch(epoch), granted: true };
        OutgoingMessage { to: NodeId(1), body: message.into(), after }
    }

    #[test]
    fn a_vote_waits_until_it_is_durable() {
        let mut gate = DiskGate::default();
        assert_eq!(gate.pass(outgoing(1, Some(3))), None);
        assert_eq!(gate.pass(outgoing(2, Some(4))), None);
        assert_eq!(gate.pass(outgoing(3, None)), Some(outgoing(3, None)));
        assert_eq!(gate.open(2), []);
        assert_eq!(gate.open(3), [outgoing(1, Some(3))]);
        assert_eq!(gate.pass(outgoing(4, Some(3))), Some(outgoing(4, Some(3))));
        assert_eq!(gate.open(9), [outgoing(2, Some(4))]);
    }

    fn reply(verdict: AppendVerdict, sent: u64, after: u64) -> OutgoingMessage {
        let promise = std::time::Duration::ZERO;
        let reply = AppendReply { epoch: Epoch(1), verdict, sent: Nanos(sent), promise, is_eager: false };
        OutgoingMessage { to: NodeId(1), body: Message::AppendReply(reply).into(), after: Some(after) }
    }

    #[test]
    fn what_a_disk_that_hangs_holds_back_does_not_grow() {
        let mut gate = DiskGate::default();
        let refused = AppendVerdict::Rejected { at: Index(9), hint: crate::types::LogId::default() };
        for sent in 1..1_000 {
            for verdict in [refused, AppendVerdict::Matched(Index(7)), AppendVerdict::Matched(Index(8))] {
                assert_eq!(gate.pass(reply(verdict, sent, 3)), None);
            }
            assert_eq!(gate.pass(reply(AppendVerdict::Matched(Index(9)), sent, 4)), None);
        }
        assert_eq!(
            gate.open(3),
            [reply(AppendVerdict::Matched(Index(8)), 999, 3)],
            "it need not wait for what came later"
        );
        assert_eq!(gate.open(4), [reply(AppendVerdict::Matched(Index(9)), 999, 4)]);
    }
}
