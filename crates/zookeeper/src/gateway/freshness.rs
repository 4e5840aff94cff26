//! Freshness: the proof that the gateway's copy of the tree is new enough for a linearizable read.
//!
//! Suppose that one client's write is acknowledged, and another client then reads at a follower whose copy of the tree
//! lacks that write. The read must wait until the copy has every write that was acknowledged before the read arrived
//! (K6 in `docs/internals/rules.md`). To track this, requests get *tickets* in the order of their arrival. There are
//! three proofs that the copy is new enough, and each also covers all earlier tickets:
//!
//! * This node leads, and its lease was valid when the request arrived. That costs nothing.
//! * A write was sent after the request arrived, and the copy has reached its revision.
//! * A linearizable query was sent after the request arrived, and the copy has reached the revision in its response.
//!   The gateway sends such a query only if a read needs it.

use std::collections::BTreeMap;

use tenure_protocol::Revision;
use tenure_protocol::mutants::{Bug, is_on};

/// The position of a request in the order of arrival, over all connections.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct ArrivalTicket(u64);

/// The tickets for which the copy is new enough.
#[derive(Debug, Default)]
pub(super) struct FreshTickets {
    /// The newest ticket that was issued.
    last: ArrivalTicket,
    /// The newest ticket for which the copy is new enough.
    proven: ArrivalTicket,
    /// The newest ticket of a read that waits.
    wanted: ArrivalTicket,
    /// The newest ticket for which a query was sent and has not failed.
    asked: ArrivalTicket,
    /// Tickets that are proven as soon as the copy has reached a revision.
    pending: BTreeMap<Revision, ArrivalTicket>,
    /// True if a proof has arrived while a read waited, and the reads have not been continued since.
    has_progress: bool,
}

impl FreshTickets {
    /// Returns the ticket of a request that has just arrived.
    pub(super) fn issue(&mut self) -> ArrivalTicket {
        self.last.0 += 1;
        self.last
    }

    /// Returns the ticket of the last request that has arrived.
    pub(super) fn last(&self) -> ArrivalTicket {
        self.last
    }

    /// Records that the copy is the newest tree at this moment.
    pub(super) fn prove_all(&mut self) {
        self.prove(self.last);
    }

    /// Records that the cluster was at most at this revision when the request with this ticket arrived.
    pub(super) fn prove_at(&mut self, revision: Revision, ticket: ArrivalTicket) {
        let pending = self.pending.entry(revision).or_default();
        *pending = ticket.max(*pending);
    }

    /// Records the revision of the copy.
    pub(super) fn reach(&mut self, revision: Revision) {
        while let Some(first) = self.pending.first_entry().filter(|first| *first.key() <= revision) {
            let ticket = first.remove();
            self.prove(ticket);
        }
    }

    /// Returns true if the reads that wait must be continued, and clears that flag.
    pub(super) fn take_progress(&mut self) -> bool {
        std::mem::take(&mut self.has_progress)
    }

    /// Returns true if a read with this ticket may be answered.
    pub(super) fn has_proven(&self, ticket: ArrivalTicket) -> bool {
        ticket <= self.proven || is_on(Bug::ReadsOldTree)
    }

    /// Records that a read with this ticket waits, so that the gateway asks for a proof.
    pub(super) fn want(&mut self, ticket: ArrivalTicket) {
        self.wanted = self.wanted.max(ticket);
    }

    /// Asks for a query, although no read needs its proof. The leader sends its commit index with the response, so this
    /// node's copy catches up sooner.
    pub(super) fn hurry(&mut self) {
        self.wanted = self.issue();
    }

    /// Returns true if a read waits for a query that has not been sent.
    pub(super) fn needs_query(&self) -> bool {
        self.wanted > self.proven.max(self.asked)
    }

    /// Records that a query is sent, and returns the ticket that it will prove.
    pub(super) fn ask(&mut self) -> ArrivalTicket {
        self.asked = self.last;
        self.asked
    }

    /// Records that the last query has failed.
    pub(super) fn ask_again(&mut self) {
        self.asked = self.proven;
    }

    /// Records that the copy is new enough for this ticket and all earlier ones.
    fn prove(&mut self, ticket: ArrivalTicket) {
        // This is progress if a read was waiting (`proven < wanted`), and the proof covers new tickets.
        self.has_progress |= self.proven < ticket.min(self.wanted);
        self.proven = self.proven.max(ticket);
    }
}
