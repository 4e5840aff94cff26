//! Removal of all times from a core, so that a model checker recognises equal states. Only test builds have this.

use crate::types::Nanos;

use super::Consensus;
use super::progress::FollowerProgress;

impl Consensus {
    /// Removes all times, so that a model checker recognises equal states. All promises count as expired, no disk is
    /// slow, and a heartbeat is due at every tick. The log must be safe even then. Returns the same as
    /// [`Consensus::forget_steps`].
    pub fn forget_time(&mut self) -> u64 {
        (self.elected_at, self.read_round) = (Nanos(1), Nanos(0));
        (self.contact, self.boot, self.waived, self.told_authority) = (None, None, false, None);
        self.election_grace = std::time::Duration::ZERO;
        self.follower_reads = super::FollowerReads::default();
        self.peers.iter_mut().for_each(FollowerProgress::forget_time);
        self.forget_batch_times();
        self.forget_steps(Nanos(2))
    }

    /// Removes the number of earlier steps and the random state: no deadline is pending, and the next step is made at
    /// `now` again. Returns the number by which the batch numbers have fallen.
    ///
    /// # Panics
    ///
    /// Panics if a read is waiting, because reads depend on the order of steps (F24 in `docs/internals/rules.md`).
    pub fn forget_steps(&mut self, now: Nanos) -> u64 {
        assert!(self.reads.is_empty(), "reads tell steps apart");
        (self.now, self.deadline, self.heartbeat_due) = (Nanos(now.0 - 1), Nanos::NEVER, Nanos(0));
        (self.tell_at, self.random, self.health) = (Nanos::NEVER, 0, super::LeaderHealth::default());
        self.votes.sort_unstable();
        self.peers.iter_mut().for_each(|peer| peer.forget_lateness(now));
        self.forget_batch_numbers()
    }
}
