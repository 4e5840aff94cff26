//! Skipping cluster time, so that a test need not wait for timers. No message of a client or a peer leads here.
//!
//! # Invariants
//!
//! * No session expires because of a skip: the first entry with the new time renews all of them. Their owners count
//!   real time, so they still stop before the cluster gives their locks away.

use std::time::Duration;

use super::Replica;
use crate::types::Nanos;
use tenure_state::Outlook;

impl Replica {
    /// Returns the work that is due and the next timer. `None` unless this node is the master and has applied its
    /// whole log.
    #[must_use]
    pub fn outlook(&self, now: Nanos) -> Option<Outlook> {
        self.is_master_at_rest().then(|| self.state.outlook(self.consensus.cluster_time(now)))
    }

    /// Moves the cluster time forward. Returns false if there is no [outlook](Self::outlook). Otherwise the caller must
    /// make the date agree, and then make a step. The skip is lost if this master cannot commit its next entry.
    pub fn skip_time(&mut self, duration: Duration) -> bool {
        let is_skipped = self.is_master_at_rest();
        if is_skipped {
            self.consensus.skip_time(duration);
            self.clocks.reset(self.now);
            self.prolong_sessions(self.state.session_ids());
        }
        is_skipped
    }

    fn is_master_at_rest(&self) -> bool {
        let has_proposals = !self.batch.is_empty() || self.renewals.has_unrecorded();
        self.mastering.is_some() && !has_proposals && self.consensus.applied() == self.consensus.last().index
    }
}
