//! The hand-over of the archive by a node that no longer holds the log.
//!
//! Suppose that a voter is demoted, and so no longer needs its archive files. The remaining voters have reported that
//! they have all files (A2 in `docs/internals/rules.md`), but a disk may have damaged one since it was last read. The
//! former voter may then have the only intact copy. So it offers each file to the master, which reads its own copy,
//! repairs it if necessary, and confirms that it does not need the offered one.
//!
//! `offer` offers one file at a time, `on_confirmed` records the response, and `delete` removes the confirmed files.
//!
//! # Invariants
//!
//! * A former voter deletes a file only after the master has confirmed it.

use std::collections::BTreeSet;
use std::time::Duration;

use super::copies::LocalCopies;
use super::{ArchiveDisk, FileName, Message};
use crate::effects::Effects;
use crate::mutants::{Bug, is_on};
use crate::types::{Nanos, NodeId};

/// The progress of a hand-over.
#[derive(Debug)]
pub(super) struct Handover {
    /// The earliest time at which a file may be deleted.
    delete_from: Nanos,
    /// The bundles whose files are confirmed, and not deleted yet.
    confirmed: BTreeSet<u64>,
    /// The first bundle that has not been offered in this pass over the files.
    next_bundle: u64,
    /// The time at which the next file is offered.
    offer_at: Nanos,
}

impl Handover {
    pub(super) fn new(now: Nanos) -> Self {
        Self { delete_from: now + GRACE, confirmed: BTreeSet::new(), next_bundle: 0, offer_at: now }
    }

    /// Offers the next file if that is due, and returns the time of the next step. `master` is `None` if the cluster is
    /// too old for offers.
    pub(super) fn offer(
        &mut self,
        now: Nanos,
        master: Option<NodeId>,
        copies: &LocalCopies<impl ArchiveDisk>,
        effects: &mut Effects,
    ) -> Nanos {
        // Returns the first unconfirmed file whose bundle has at least this number.
        let unconfirmed = |first| copies.files_from(first).find(|file| !self.confirmed.contains(&file.bundle));
        // After the last file, the next pass begins with the first unconfirmed one.
        let next_file = unconfirmed(self.next_bundle).or_else(|| unconfirmed(0));
        let (Some(file), Some(master)) = (next_file, master) else {
            // No offer can be made. If files are left, the next step deletes them when the grace period ends.
            return if now < self.delete_from && !copies.is_empty() { self.delete_from } else { Nanos::NEVER };
        };
        if now >= self.offer_at {
            effects.send(master, Message::Offer(file));
            (self.next_bundle, self.offer_at) = (file.bundle.saturating_add(1), now + OFFER_TIMEOUT);
        }
        self.offer_at
    }

    pub(super) fn on_confirmed(&mut self, now: Nanos, file: FileName) {
        self.confirmed.insert(file.bundle);
        self.offer_at = self.offer_at.min(now + BETWEEN_OFFERS);
    }

    /// Deletes the confirmed files, once the grace period has passed. If the cluster is too old for offers (`master` is
    /// `None`), it deletes all files.
    pub(super) fn delete(
        &mut self,
        now: Nanos,
        master: Option<NodeId>,
        copies: &mut LocalCopies<impl ArchiveDisk>,
    ) -> Result<(), String> {
        if now < self.delete_from {
            Ok(())
        } else if master.is_none() || is_on(Bug::DeletesUnconfirmedFiles) {
            // `None` stands for no catalog of bundles to keep, so every file is needless.
            copies.remove_needless(None)
        } else {
            copies.remove_bundles(std::mem::take(&mut self.confirmed))
        }
    }
}

/// The time for which all files stay, because the node may become a voter again.
const GRACE: Duration = Duration::from_mins(1);

/// The time after which the next file is offered without a confirmation. The master may be repairing its copy.
const OFFER_TIMEOUT: Duration = Duration::from_secs(2);

/// The pause after a confirmation, in which the master answers reads.
const BETWEEN_OFFERS: Duration = Duration::from_millis(50);
