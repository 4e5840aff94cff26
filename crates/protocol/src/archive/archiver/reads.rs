//! The archiver's responses to reads: of tasks, and of whole files for a backup.
//!
//! Suppose that a client asks for the result of an archived task, and this node's copy of its file is missing or
//! damaged. `answer` lets the read look up the task through `frames`, which returns `Unavailable` with the file's name.
//! The read is then *parked*. `fetch_for_readers` has the `fetcher` download the file from another node, and the read
//! is tried again. If no voter has an intact copy, the task is reported as lost. A backup takes the same path through
//! `part_for_backup`.
//!
//! Each file holds one bundle of tasks. The *catalog* is the replicated list of these bundles, and `view` has the
//! newest catalog that the archiver knows. `copies` are the files that this node has.

use std::time::Duration;

use bytes::Bytes;

use super::Archiver;
use crate::archive::{
    ArchiveDisk, ArchiveRead, Bundle, BundleFiles, FileName, FilePart, PendingArchiveRead, ReadError, Unavailable,
};
use crate::effects::Effects;
use crate::mutants::{Bug, is_on};
use crate::types::{Nanos, TaskId};
use tenure_state::{Answer, Query};

impl<S: ArchiveDisk> Archiver<S> {
    /// Answers a read, or lets it wait for a file until this time.
    pub(super) fn answer(&mut self, question: Box<PendingArchiveRead>, until: Nanos, effects: &mut Effects) {
        let answer = match *question.read.query() {
            Query::ArchiveFile { bundle, offset } => {
                self.part_for_backup(&question.read, bundle, offset).map(|part| Answer::ArchiveFile(part.map(Box::new)))
            }
            _ => question.read.answer(self),
        };
        match answer {
            Ok(answer) => question.respond(Ok(answer), effects),
            Err(Unavailable(name)) if self.now < until && self.parked.len() < PARKED_MAX => {
                self.parked.push((question, name, until));
            }
            Err(_) => question.refuse(effects),
        }
    }

    /// Begins to fetch a file for which a read waits.
    pub(super) fn fetch_for_readers(&mut self, effects: &mut Effects) {
        // Nothing begins while another fetch is in progress. A file whose fetch has just failed is skipped.
        let mut wanted = self.parked.iter().map(|(_, name, _)| *name).filter(|_| self.fetcher.is_idle());
        let Some(name) = wanted.find(|name| !self.fetcher.has_just_failed(self.now, *name)) else { return };
        // The view is taken out only so that `fetch` can borrow `self` mutably.
        if let Some(view) = self.view.take() {
            self.fetch(name, None, &view, effects);
            self.view = Some(view);
        }
    }

    /// Returns a part of the first stored file whose bundle number is `first` or higher.
    ///
    /// If no node that responds has an intact copy, the backup gets the tasks that are still readable, or one empty
    /// part if there are none. So a bundle without any part is one that was removed during the backup.
    fn part_for_backup(
        &mut self,
        read: &ArchiveRead,
        first: u64,
        offset: u64,
    ) -> Result<Option<FilePart>, Unavailable> {
        for name in read.catalog().bundles_from(first).filter(|bundle| bundle.is_stored()).filter_map(Bundle::file) {
            // The offset refers to the requested file. If that one is skipped, a later file is sent from its start.
            let offset = if name.bundle == first { offset } else { 0 };
            let part = match self.copies.part(name, offset) {
                // A file is begun only if all its tasks are readable. Once it is begun, its further parts follow.
                Ok(part) if offset > 0 || self.copies.best(name).is_some_and(|copy| copy.unreadable == 0) => {
                    return Ok(Some(part));
                }
                // The copy is damaged, and the part has only its readable tasks.
                Ok(part) => part,
                // Nothing can be read. An empty part marks the file as lost.
                Err(error) => {
                    self.check_condition_known(name, error)?;
                    FilePart { name, offset: 0, bytes: Bytes::new(), is_last: true }
                }
            };

            // The file is missing or damaged here. Skip it if it was removed.
            if self.is_removed(name) || (is_on(Bug::OmitsLostFiles) && self.is_lost(name)) {
                continue;
            }
            // Otherwise wait for a fetch of an intact copy. Only after that has failed does the backup get `part`.
            let is_given_up = !is_on(Bug::OmitsLostFiles) && self.fetcher.has_just_failed(self.now, name);
            return if is_given_up { Ok(Some(part)) } else { Err(Unavailable(name)) };
        }
        Ok(None)
    }

    /// Returns an error if the file's condition is unknown, because the operating system has refused the read or the
    /// disk is not listed yet.
    fn check_condition_known(&mut self, name: FileName, error: ReadError) -> Result<(), Unavailable> {
        if let ReadError::Failed(why) = error {
            self.health.failure = Some(why);
            return Err(Unavailable(name));
        }
        if self.copies.is_listed() { Ok(()) } else { Err(Unavailable(name)) }
    }

    /// Returns true if the log has removed this bundle since the read began.
    fn is_removed(&self, name: FileName) -> bool {
        self.view.as_ref().is_some_and(|view| view.catalog.has_removed(name.bundle))
    }

    /// Returns true if no voter has an intact copy. Only a fetch that has just failed proves that, because an operator
    /// may have put the file back since an earlier failure.
    fn is_lost(&self, name: FileName) -> bool {
        let is_proven = self.fetcher.lost_since(name).is_some() || is_on(Bug::TakesSilenceForLoss);
        is_proven && self.fetcher.has_just_failed(self.now, name)
    }
}

impl<S: ArchiveDisk> BundleFiles for Archiver<S> {
    /// Returns the stored data of a task. The list is empty if its bundle was removed, and `None` if its file is lost.
    fn frames(&mut self, file: FileName, task: TaskId) -> Result<Option<Vec<Bytes>>, Unavailable> {
        match self.copies.frames(file, task) {
            Ok(frames) => return Ok(Some(frames)),
            Err(error) => self.check_condition_known(file, error)?,
        }
        if self.is_removed(file) {
            Ok(Some(Vec::new()))
        } else if self.is_lost(file) {
            // This is `None`, except in a test that plants this bug.
            Ok(is_on(Bug::HidesLostResults).then(Vec::new))
        } else {
            Err(Unavailable(file))
        }
    }
}

/// The time for which a read waits for a file, and the maximum number of waiting reads. Further reads are refused, and
/// their clients retry.
pub(super) const PARKED_FOR: Duration = Duration::from_secs(3);
const PARKED_MAX: usize = 256;
