//! Linearizable reads on followers and learners.
//!
//! 1. The node asks the leader how far the log is committed (Raft's `ReadIndex`).
//! 2. It waits until it has applied that much itself, and answers the read from its own state.
//!
//! So every node that holds the log can answer reads, and the leader sends only a number.
//!
//! An index is valid only for reads that came before the leader was asked. Reads that come while a request is pending
//! wait for the next request. There is at most one pending request, for any number of reads.
//!
//! A read that fails is reported as `Effect::Dropped`, with a `Drop` as its reason. Every message is sent only `after`
//! the disk write that makes this node's epoch and vote durable, if one is pending (`hard_pending`). `is_on(Bug::…)`
//! marks a deliberate bug for the simulator, and is false in the product.
//!
//! # Invariants
//!
//! * A read is answered only with an index that was asked for after the read came, and only when that index is applied
//!   on this node.
//! * The leader confirms a request in the same way as its own reads (F24 in `docs/internals/rules.md`).
//! * The number of waiting reads is bounded. A request is given up after one election timeout, or when the leader
//!   changes. A confirmed read is given up one election timeout later, if the log entries have not arrived. A read
//!   that was given up is never answered afterwards.

use std::collections::VecDeque;

use crate::effects::Role;
use crate::types::{Epoch, Index, Nanos, NodeId};

use super::lease::{Asker, READS_MAX};
use super::mutants::{Bug, is_on};
use super::{Consensus, Drop, Effect, Message, ReadMode};

/// The pending reads of a node that does not lead.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct FollowerReads {
    /// Reads that wait for the next request. Here and below, a read is identified by the caller's context number.
    waiting: Vec<(u64, ReadMode)>,
    /// The pending request.
    asked: Option<ReadIndexRequest>,
    /// Confirmed reads that wait until their index is applied on this node.
    confirmed: VecDeque<Confirmed>,
    /// The total number of reads in the three fields above.
    count: usize,
}

/// One request to the leader.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct ReadIndexRequest {
    number: u64,
    leader: NodeId,
    reads: Vec<u64>,
    /// True if all its reads allow the leader to answer from its lease, without asking a quorum.
    may_lease: bool,
    first_sent: Nanos,
    last_sent: Nanos,
}

/// Reads that the leader has confirmed with one response.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Confirmed {
    index: Index,
    reads: Vec<u64>,
    /// The time at which they are given up.
    until: Nanos,
}

impl FollowerReads {
    /// Returns the next time at which the request must be repeated or a confirmed read given up.
    pub(super) fn due(&self, heartbeat: std::time::Duration) -> Nanos {
        let again = self.asked.as_ref().map_or(Nanos::NEVER, |request| request.last_sent + heartbeat);
        again.min(self.confirmed.front().map_or(Nanos::NEVER, |oldest| oldest.until))
    }

    /// Returns true if the pending request may have been lost.
    fn is_late(&self, now: Nanos, heartbeat: std::time::Duration) -> bool {
        self.asked.as_ref().is_some_and(|request| now >= request.last_sent + heartbeat)
    }

    /// Removes and returns the reads that are not confirmed.
    fn take_unconfirmed(&mut self) -> Vec<u64> {
        let asked = self.asked.take().map(|request| request.reads).unwrap_or_default();
        let waiting = self.waiting.drain(..).map(|(context, _)| context);
        let all: Vec<u64> = asked.into_iter().chain(waiting).collect();
        self.count -= all.len();
        all
    }
}

impl Consensus {
    /// Handles a read on a node that does not lead.
    pub(super) fn on_read_elsewhere(&mut self, context: u64, mode: ReadMode, effects: &mut Vec<Effect>) {
        // `is_member` is true if this node is a voter or a learner.
        let follows = self.role == Role::Follower && self.leader.is_some() && self.is_member();
        let why = match follows {
            false => Drop::NotLeader,
            true if self.follower_reads.count >= READS_MAX => Drop::Busy,
            true => {
                self.follower_reads.count += 1;
                self.follower_reads.waiting.push((context, mode));
                return self.ask_leader(effects);
            }
        };
        effects.push(Effect::Dropped { context, why });
    }

    /// Sends the next request to the leader, if none is pending.
    fn ask_leader(&mut self, effects: &mut Vec<Effect>) {
        let Some(leader) =
            self.leader.filter(|_| self.follower_reads.asked.is_none() && !self.follower_reads.waiting.is_empty())
        else {
            return;
        };
        // Draw a random number, so that a late response to an earlier process of this node does not match the request.
        let number = self.draw(u64::MAX);
        let may_lease = self.follower_reads.waiting.iter().all(|(_, mode)| *mode == ReadMode::Lease);
        let reads = self.follower_reads.waiting.drain(..).map(|(context, _)| context).collect();
        let (first_sent, last_sent) = (self.now, self.now);
        self.follower_reads.asked = Some(ReadIndexRequest { number, leader, reads, may_lease, first_sent, last_sent });
        self.send_read_index(effects);
    }

    fn send_read_index(&mut self, effects: &mut Vec<Effect>) {
        let now = self.now;
        let Some(request) = &mut self.follower_reads.asked else { return };
        request.last_sent = now;
        let message =
            Message::ReadIndex { epoch: self.hard.epoch, number: request.number, may_lease: request.may_lease };
        let to = request.leader;
        effects.push(Effect::Send { to, message, after: self.hard_pending() });
    }

    /// Repeats a lost request, gives up reads that cannot succeed, and answers the ones that can be answered. Called at
    /// the end of every step.
    pub(super) fn advance_follower_reads(&mut self, effects: &mut Vec<Effect>) {
        if self.follower_reads.count == 0 {
            return;
        }
        let (heartbeat, timeout) = (self.profile.heartbeat, self.profile.election_timeout);
        let must_give_up = match &self.follower_reads.asked {
            Some(asked) => self.leader != Some(asked.leader) || self.now >= asked.first_sent + timeout,
            None => self.leader.is_none(),
        };
        if must_give_up || self.role != Role::Follower {
            for context in self.follower_reads.take_unconfirmed() {
                effects.push(Effect::Dropped { context, why: Drop::NotLeader });
            }
        } else if self.follower_reads.is_late(self.now, heartbeat) {
            self.send_read_index(effects);
        }
        self.answer_confirmed(effects);
    }

    /// Answers confirmed reads whose index is applied, and gives up those that have waited too long.
    fn answer_confirmed(&mut self, effects: &mut Vec<Effect>) {
        let (applied, now) = (self.applied, self.now);
        let is_over = |oldest: &mut Confirmed| oldest.index <= applied || oldest.until <= now;
        while let Some(Confirmed { index, reads, .. }) = self.follower_reads.confirmed.pop_front_if(is_over) {
            self.follower_reads.count -= reads.len();
            effects.extend(reads.into_iter().map(|context| match index <= applied {
                true => Effect::ReadReady { context, index },
                false => Effect::Dropped { context, why: Drop::Behind },
            }));
        }
    }

    /// Handles a request of another node about the commit index. A node that does not lead answers without an index.
    pub(super) fn on_read_index(
        &mut self,
        from: NodeId,
        epoch: Epoch,
        number: u64,
        may_lease: bool,
        effects: &mut Vec<Effect>,
    ) {
        // `hard` is Raft's hard state, the epoch and the vote. A later epoch makes this node a follower that does not
        // know its leader yet.
        if epoch > self.hard.epoch {
            self.follow(epoch, None, effects);
        }
        let mode = if may_lease { ReadMode::Lease } else { ReadMode::Quorum };
        match self.role {
            // The leader responds through `answer_read_index`, once its lease or a quorum has confirmed that it leads.
            Role::Leader => self.queue_read(Asker::Node(from, number), mode, effects),
            _ => self.answer_read_index(from, number, None, effects),
        }
    }

    /// Answers the request of another node. `index` is `None` if this node does not lead.
    pub(super) fn answer_read_index(&self, to: NodeId, number: u64, index: Option<Index>, effects: &mut Vec<Effect>) {
        let message = Message::ReadIndexReply { epoch: self.hard.epoch, number, index };
        effects.push(Effect::Send { to, message, after: self.hard_pending() });
    }

    /// Handles the response to a request of this node. It has no index if the node that answered is not the leader.
    pub(super) fn on_read_index_reply(
        &mut self,
        epoch: Epoch,
        number: u64,
        index: Option<Index>,
        effects: &mut Vec<Effect>,
    ) {
        if epoch > self.hard.epoch {
            return self.follow(epoch, None, effects);
        }
        let accepts_any_number = is_on(Bug::ReadsByOldAnswers);
        let Some(request) = self.follower_reads.asked.take_if(|request| accepts_any_number || request.number == number)
        else {
            return;
        };
        match index {
            Some(index) => {
                let until = self.now + self.profile.election_timeout;
                self.follower_reads.confirmed.push_back(Confirmed { index, reads: request.reads, until });
            }
            None => {
                self.follower_reads.count -= request.reads.len();
                for context in request.reads {
                    effects.push(Effect::Dropped { context, why: Drop::NotLeader });
                }
            }
        }
        self.ask_leader(effects);
    }
}
