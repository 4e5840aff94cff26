//! The comparison of the archive files in a backup with the catalog in its state.
//!
//! A backup has a copy of the replicated state, followed by the files of the archive. The *catalog* is the state's list
//! of these files, one for each bundle of tasks. `add` takes the files part by part, and `finish` counts what is
//! missing.
//!
//! The files are read after the state was frozen, so the cluster may have removed some of their tasks meanwhile. A
//! reader of the backup removes those tasks from the state, too, so that no idempotency key names a task that does not
//! exist. Since cluster version 11, a backup has an empty file in place of a lost one. So a file that it lacks was
//! removed.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;

use super::{Assembly, Bundle, BundleContents, FileName, FilePart, count_unreadable};
use tenure_state::State;

/// The files of the archive that have been read from a backup so far.
#[derive(Debug, Default)]
pub struct BackupCheck {
    /// Joins the parts of the current file.
    assembly: Assembly,
    /// The number of unreadable tasks in the file of each bundle.
    unreadable: BTreeMap<u64, u32>,
}

/// The numbers of archived tasks that a backup lacks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct MissingResults {
    /// Tasks that the cluster had lost, or that were only on voters that did not respond.
    pub lost: u64,
    /// Tasks that were either lost, or removed during the backup. A backup of release 0.10.0 does not say which.
    pub unexplained: u64,
}

impl BackupCheck {
    /// Adds a part. After the last part of a file that is not lost, returns its content.
    ///
    /// # Errors
    ///
    /// A description of the damage to the backup.
    pub fn add(&mut self, part: &FilePart) -> Result<Option<Bytes>, &'static str> {
        let file = self.assembly.add(part).map_err(|_| "a file of the archive is too large")?;
        let Some(content) = file else { return Ok(None) };
        self.unreadable.insert(part.name.bundle, count_unreadable(part.name, &content));
        Ok(Some(content).filter(|content| !content.is_empty()))
    }

    /// Returns the number of tasks that the files lack, for a caller that does not decode the state.
    #[must_use]
    pub fn lost(&self) -> u64 {
        self.unreadable.values().copied().map(u64::from).sum()
    }

    /// Removes the tasks from the state that a purge or an erasure has taken out of this file.
    ///
    /// A file's name includes its number of tasks. If the catalog lists 100 tasks and the name says 90, then 10 were
    /// removed during the backup. They are the listed tasks that the file does not contain.
    pub fn reconcile(&mut self, state: &mut State, name: FileName, content: &Bytes) {
        let listed = state.catalog().bundle(name.bundle).filter(|bundle| bundle.is_stored()).and_then(Bundle::file);
        if let Some(listed) = listed.filter(|listed| listed.has_bundle_of(name) && listed.tasks > name.tasks)
            && let Ok(contents) = BundleContents::decode(name, content)
        {
            let tasks = BTreeSet::from_iter(contents.tasks());
            let lost = if tasks.len() < name.tasks as usize {
                // The file also lacks tasks that were not removed, and does not say which. So all count as lost.
                listed.tasks - name.tasks
            } else {
                // This returns the number of tasks that must stay in the state, because other tasks depend on them. The
                // file lacks them, so they count as lost.
                state.remove_archived_except(name.bundle, &tasks) as u32
            };
            *self.unreadable.entry(name.bundle).or_default() += lost;
        }
    }

    /// Compares all files with the catalog, and removes the bundles from the state that were removed during the backup.
    pub fn finish(&self, state: &mut State) -> MissingResults {
        let mut missing = MissingResults::default();
        for listed in Vec::from_iter(state.catalog().stored_files()) {
            match self.unreadable.get(&listed.bundle) {
                Some(&tasks) => missing.lost += u64::from(tasks),
                // The backup has no file for this bundle. Before cluster version 11, it may have been lost or removed.
                None if !state.rules().backups_mark_lost_files() => missing.unexplained += u64::from(listed.tasks),
                // Since that version, the bundle was certainly removed. Only the tasks that must stay in the state,
                // because others depend on them, count as lost.
                None => missing.lost += state.remove_archived_except(listed.bundle, &BTreeSet::new()),
            }
        }
        missing
    }
}
