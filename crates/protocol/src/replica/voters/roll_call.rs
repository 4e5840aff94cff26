//! Queries about the roster, which shows the voters. The leader answers them only after a *roll call*, that is, after
//! it has heard from the voters again.
//!
//! An operator asks for the roster before the next voter is removed or its machine is replaced. The leader's knowledge
//! may be an election timeout old, so a voter that has just died would still count as present. So a query waits until
//! every voter and learner has answered a message that was sent after the query arrived. After half an election
//! timeout, the leader answers without the missing ones. A stale read does not wait: it counts those that were heard
//! within that time.
//!
//! # Invariants
//!
//! * At most [`WAITING_QUERIES_MAX`] queries wait, each for half an election timeout at most.

use crate::client::Denied;
use crate::effects::{Effects, Role};
use crate::replica::Replica;
use crate::replica::batch::WaitingRequest;
use crate::types::Nanos;
use tenure_state::{Answer, RosterView};

/// A query about the roster that waits for the voters.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(in crate::replica) struct RollCall {
    waiter: WaitingRequest,
    view: RosterView,
    /// The time at which the query arrived. A node is present if it has answered a message that was sent after it.
    since: Nanos,
}

impl Replica {
    /// Answers a query about the roster. Only the leader adds which nodes are present.
    pub(in crate::replica) fn answer_roster(
        &mut self,
        waiter: WaitingRequest,
        view: RosterView,
        effects: &mut Effects,
    ) {
        if self.consensus.role() != Role::Leader {
            return self.respond(waiter, Ok(Answer::Roster(Box::new(view))), effects);
        }
        if self.roll_calls.len() >= WAITING_QUERIES_MAX {
            return self.respond(waiter, Err(Denied::Busy), effects);
        }
        self.roll_calls.push(RollCall { waiter, view, since: self.now });
    }

    /// Answers a stale read of the roster at the leader.
    pub(in crate::replica) fn answer_roster_immediately(
        &mut self,
        now: Nanos,
        waiter: WaitingRequest,
        effects: &mut Effects,
    ) {
        let view = RosterView { roster: self.state.roster().clone(), ..RosterView::default() };
        // Treat the query as if it had already waited for the whole timeout, so that recent answers count.
        let since = Nanos(now.0.saturating_sub((self.profile.election_timeout / 2).as_nanos() as u64));
        self.end_roll_call(now, RollCall { waiter, view, since }, effects);
    }

    /// Answers the queries for which all nodes were heard or the time has ended.
    pub(in crate::replica) fn end_roll_calls(&mut self, now: Nanos, effects: &mut Effects) {
        if self.roll_calls.is_empty() {
            return;
        }
        let timeout = self.profile.election_timeout / 2;
        // `acked` is the time at which the leader sent the last message that a follower has answered. If even the
        // earliest of these times is after a query's arrival, all nodes were heard.
        let oldest_answer = self.consensus.followers(now).map(|follower| follower.acked).min();
        let is_over =
            |call: &mut RollCall| now >= call.since + timeout || oldest_answer.is_none_or(|acked| acked > call.since);
        let over: Vec<RollCall> = self.roll_calls.extract_if(.., is_over).collect();
        over.into_iter().for_each(|call| self.end_roll_call(now, call, effects));
    }

    fn end_roll_call(&mut self, now: Nanos, RollCall { waiter, mut view, since }: RollCall, effects: &mut Effects) {
        // `preferred` lists the nodes that an operator has promoted. Another node may have replaced such a node since,
        // and inherits its promotion. So the list shows the id of that successor, which may be the node that asks.
        view.roster.preferred = self.known_nodes.inherited(&view.roster).preferred;
        // List the voters, learners and candidates with their presence, and what the next change of voters waits for.
        (view.seats, view.waits_for) = self.known_nodes.seats(
            now,
            since,
            &self.consensus,
            &self.snapshot_sender,
            (&self.state, self.needed_version()),
        );
        self.respond(waiter, Ok(Answer::Roster(Box::new(view))), effects);
    }

    /// Refuses all waiting queries, because this node no longer leads.
    pub(in crate::replica) fn give_up_roll_calls(&mut self, effects: &mut Effects) {
        for RollCall { waiter, .. } in std::mem::take(&mut self.roll_calls) {
            self.respond(waiter, Err(Denied::NotMaster), effects);
        }
    }

    /// Returns the time at which the next query is answered even if a node is missing.
    pub(in crate::replica) fn roll_call_deadline(&self) -> Nanos {
        self.roll_calls.first().map_or(Nanos::NEVER, |call| call.since + self.profile.election_timeout / 2)
    }
}

/// The number of queries that may wait. Operators and starting nodes ask for the roster a few times per second.
const WAITING_QUERIES_MAX: usize = 1024;
