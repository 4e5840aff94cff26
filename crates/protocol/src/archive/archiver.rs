//! The archiver: it keeps the archive files of one node in line with the replicated state, and answers the reads that
//! need these files.
//!
//! Finished tasks leave memory in *bundles*, groups of tasks that share one file. The *catalog* is the replicated list
//! of the bundles. A bundle passes through these stages:
//!
//! 1. The state *seals* it, which fixes its tasks and gives it a serial number.
//! 2. The archiver of each node writes the file from the replicated state (`update_files`), and reports that
//!    (`report`).
//! 3. Once a quorum has the file, the bundle is *stored*, and its tasks leave the state. A node that lacks the file, or
//!    finds it damaged, must then fetch it from another node (the child module `repair`).
//! 4. When tasks are removed from the bundle, the file is rewritten without them. When the bundle leaves the catalog,
//!    the file is deleted.
//!
//! Read `step` first, which the driver calls with new catalogs, messages and reads. A read whose file is missing is
//! *parked* until a fetch ends or its time is up (the child module `reads`). Then read `review`, which compares the
//! catalog with the disk and does the work above. It runs whenever the catalog changes, and every ten seconds.
//!
//! Two situations are special. Until the disk is *listed*, the archiver has not read which files it contains, and
//! cannot tell if a file is missing. And a node that has stopped holding the log is *dismissed*: its review only offers
//! its files to the master (`hand_over`).

mod reads;
mod repair;

use std::time::Duration;

use super::archive_disk::{ArchiveDisk, ArchiveSpace, DiskDemand, ReadError};
use super::copies::{FileCopy, LocalCopies};
use super::fetcher::Fetcher;
use super::handover::Handover;
use super::scrubber::Scrubber;
use super::size_limit::{MARGIN_SHARE, SizeLimit};
use super::{
    ArchiveMode, ArchiveSettings, ArchiveWork, Bundle, BundleContents, Catalog, FileName, Losses, Message,
    PendingArchiveRead, ReplicaView, Report, WantedSettings,
};
use crate::effects::Effects;
use crate::mutants::{Bug, is_on};
use crate::types::{Nanos, NodeId};

/// The archiver on one node.
pub struct Archiver<S> {
    node: NodeId,
    settings: WantedSettings,
    /// The files that this node has. `copies.has(name)` is true only for a file without known damage.
    copies: LocalCopies<S>,
    /// Downloads missing files from other nodes.
    fetcher: Fetcher,
    /// Checks the files for damage, slowly and in the background.
    scrubber: Scrubber,
    /// The latest catalog and list of nodes from the replica. `None` until the first one arrives.
    view: Option<Box<ReplicaView>>,
    /// The time of the present step.
    now: Nanos,
    /// The reads that wait for a file, each with the time at which it is given up.
    parked: Vec<(Box<PendingArchiveRead>, FileName, Nanos)>,
    /// True if a fetch has ended since the waiting reads were last tried.
    has_fetch_ended: bool,
    /// The time at which the files are compared with the catalog.
    review_at: Nanos,
    /// The time before which no file is written, because the last write has failed.
    write_at: Nanos,
    /// The reason why the last fetched file could not be written. It is kept until a fetched file is written, or until
    /// no file is missing.
    unwritten_because: Option<String>,
    /// True from a failed write until no stored file is missing. Meanwhile no new file is written. Otherwise the voters
    /// would fill their remaining disk space with different files, and none would have the whole archive.
    fills_gaps_first: bool,
    /// The time before which the disk is not listed again.
    search_at: Nanos,
    size_limit: SizeLimit,
    /// `Some` while this node no longer holds the log, and is handing over its files.
    handover: Option<Handover>,
    /// The last report that was sent to the replica.
    report: Option<Report>,
    health: ArchiveHealth,
}

/// The condition of the files of a node.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ArchiveHealth {
    /// The reason why the last change of the files has failed.
    pub failure: Option<String>,
    /// The number of files that the node has yet to fetch.
    pub missing: u64,
    /// The tasks that no voter can read.
    pub losses: Losses,
    /// The number of times that a damaged or deleted file was replaced by a better one.
    pub repairs: u64,
    /// The file of the last repair.
    pub last_repaired: Option<FileName>,
    /// True if files still have tasks that were removed, or may have them because the disk cannot be listed.
    pub has_removed_tasks: bool,
}

impl<S: ArchiveDisk> Archiver<S> {
    /// Creates the archiver of a node. One without a disk only reads, from the files of other nodes.
    pub fn new(node: NodeId, settings: impl Into<WantedSettings>, disk: Option<S>) -> Self {
        let mut settings = settings.into();
        if disk.is_none() {
            settings.least.mode = ArchiveMode::Off;
        }
        Self {
            node,
            settings,
            copies: LocalCopies::new(disk),
            fetcher: Fetcher::default(),
            scrubber: Scrubber::new(),
            view: None,
            now: Nanos(0),
            parked: Vec::new(),
            has_fetch_ended: false,
            review_at: Nanos::NEVER,
            write_at: Nanos(0),
            unwritten_because: None,
            fills_gaps_first: false,
            search_at: Nanos(0),
            size_limit: SizeLimit::default(),
            handover: None,
            report: None,
            health: ArchiveHealth::default(),
        }
    }

    /// Handles some work, or none if a deadline has passed. The only effects are messages.
    pub fn step(&mut self, now: Nanos, work: impl IntoIterator<Item = ArchiveWork>, effects: &mut Effects) {
        self.now = now;
        // List the disk, unless that has been done.
        if self.may_write() {
            self.try_change(LocalCopies::list);
        }

        // Take in the new work, and let the fetcher and the scrubber make progress.
        let was_fetching = !self.fetcher.is_idle();
        let mut due_reads = Vec::new();
        for item in work {
            match item {
                ArchiveWork::Follow(view) => self.follow(view),
                ArchiveWork::Read(read) => due_reads.push((read, now + reads::PARKED_FOR)),
                ArchiveWork::Message(from, message) => self.on_message(from, message, effects),
            }
        }
        self.fetcher.tick(now, effects);
        self.scrub();

        // Answer the new reads, and the parked ones whose file may have arrived or whose time is up.
        let has_fetch_ended = std::mem::take(&mut self.has_fetch_ended) || (was_fetching && self.fetcher.is_idle());
        let ready = self.parked.extract_if(.., |(_, _, until)| has_fetch_ended || now >= *until);
        due_reads.extend(ready.map(|(read, _, until)| (read, until)));
        for (read, until) in due_reads {
            self.answer(read, until, effects);
        }
        self.fetch_for_readers(effects);

        if has_fetch_ended || now >= self.review_at {
            self.review(effects);
        }
    }

    /// Returns the time at which a step without work has something to do.
    #[must_use]
    pub fn next_deadline(&self) -> Nanos {
        if self.has_fetch_ended {
            return self.now;
        }
        let parked = self.parked.iter().map(|(_, _, until)| *until);
        parked.chain([self.fetcher.next_deadline(), self.scrubber.next_deadline()]).fold(self.review_at, Nanos::min)
    }

    /// Returns the condition of the files at the last comparison with the catalog.
    #[must_use]
    pub fn health(&self) -> &ArchiveHealth {
        &self.health
    }

    /// Returns true while the node lacks files that other nodes may have, even if it cannot store them.
    #[must_use]
    pub fn is_catching_up(&self, now: Nanos) -> bool {
        let is_busy = !self.fetcher.is_idle() || self.review_at <= now;
        self.health.missing > 0 || (is_busy && self.health.failure.is_none())
    }

    /// Returns the disk, for tests.
    pub fn disk(&mut self) -> Option<&mut S> {
        self.copies.disk.as_mut()
    }

    /// Takes a new catalog and list of nodes from the replica, and schedules a review. Begins the handover if this node
    /// is dismissed, and ends it otherwise.
    fn follow(&mut self, view: Box<ReplicaView>) {
        let handover = self.handover.take().unwrap_or_else(|| Handover::new(self.now));
        self.handover = view.holders.is_dismissed.then_some(handover);
        // The disk space that the archive may need. *Guaranteed* bundles are those that no size limit may remove, for
        // example because their tasks are within their retention period. `settings.bytes` is the size limit for the
        // other, older results, and a share of the quota is added as a margin.
        let wanted = self.settings.closest_to(view.catalog.settings()).bytes;
        let archive = view.catalog.guaranteed_bytes().saturating_add(wanted);
        self.copies.demand =
            DiskDemand { quota: view.quota, archive: archive.saturating_add(view.quota / MARGIN_SHARE) };
        self.copies.catalog.clone_from(&view.catalog);
        (self.view, self.review_at) = (Some(view), self.now);
    }

    fn on_message(&mut self, from: NodeId, message: Message, effects: &mut Effects) {
        // Another node asks for a file with `Want`, and gets a `Part` or `Lacks`. A dismissed node sends an `Offer` for
        // a file, and the master responds with `Confirm`.
        match message {
            // The disk is not listed yet, so the file may be fine. No response is sent, because `Lacks` could make the
            // other node count the file as lost.
            Message::Want { .. } if !self.copies.is_listed() => {}
            Message::Want { file, offset } => {
                match self.copies.part(file, offset) {
                    Ok(part) => effects.send(from, Message::Part(part)),
                    Err(ReadError::Missing | ReadError::Damaged) => effects.send(from, Message::Lacks(file)),
                    Err(ReadError::Failed(why)) => self.health.failure = Some(why),
                }
                if !self.copies.has(file) {
                    self.review_at = self.review_at.min(self.now + RETRY);
                }
            }
            Message::Part(part) => {
                let Some(content) = self.fetcher.on_part(self.now, from, &part, effects) else { return };
                // The download is complete. `adopt` adds its intact tasks to this node's copy. If some tasks are still
                // missing, another node may have them.
                if self.adopt(part.name, &content) {
                    self.fetcher.finish(part.name);
                } else {
                    self.fetcher.ask_next(self.now, effects);
                }
            }
            Message::Lacks(file) => self.fetcher.on_lack(self.now, from, file, effects),
            Message::Offer(file) => self.on_offer(from, file, effects),
            Message::Confirm(file) => {
                self.handover.iter_mut().for_each(|handover| handover.on_confirmed(self.now, file));
                self.review_at = self.now;
            }
            Message::Report(_) | Message::Losses(_) => {}
        }
    }

    /// Lets the scrubber check a file if that is due, and schedules a review if it has found damage.
    fn scrub(&mut self) {
        match self.scrubber.step(self.now, &mut self.copies) {
            Ok(false) => {}
            Ok(true) => self.review_at = self.now,
            Err(why) => self.health.failure = Some(why),
        }
    }

    /// Compares the files with the catalog, changes some of those that differ, and reports.
    fn review(&mut self, effects: &mut Effects) {
        let now = self.now;
        // Plan the next review. Without a view, one is needed only to retry the listing of the disk. With a view,
        // reviews are regular as long as any bundle exists. The work below may bring the next one forward.
        self.review_at = if self.copies.is_listed() { Nanos::NEVER } else { self.write_at };
        // The view is taken out so that the calls below can borrow `self`. It is put back at the end.
        let Some(view) = self.view.take() else { return };
        self.review_at = if view.catalog.bundles_from(0).next().is_some() { now + REVIEW_EVERY } else { Nanos::NEVER };
        // This review tries the writes again, so it clears the last failure, unless a fetched file still could not be
        // written.
        if now >= self.write_at && self.copies.is_listed() {
            self.unwritten_because.take_if(|_| self.health.missing == 0);
            self.health.failure.clone_from(&self.unwritten_because);
        }

        match self.handover.take() {
            Some(handover) => self.hand_over(handover, view.holders.master, effects),
            // Nothing is known about the files, so assume the worst.
            None if !self.copies.is_listed() => {
                self.health.missing = self.lacking(&view.catalog).count() as u64;
                self.health.has_removed_tasks = true;
            }
            None => {
                // Notice files that were added or removed from outside, for example by an operator.
                self.search_disk();
                // Delete the files of removed bundles, and write the new and the outdated ones.
                self.try_change(|copies| copies.remove_needless(Some(&view.catalog)));
                self.update_files(&view.catalog);
                // Report what the disk has and lacks, and begin to fetch the next missing file.
                self.count_lacking(&view.catalog, effects);
                self.report(&view, effects);
                self.repair(&view, effects);
            }
        }
        if self.health.failure.is_some() {
            self.review_at = self.review_at.min(self.write_at.max(now + RETRY));
        }
        self.view = Some(view);
    }

    /// The review of a dismissed node: offers its files to the master, and deletes those that are not needed.
    fn hand_over(&mut self, mut handover: Handover, master: Option<NodeId>, effects: &mut Effects) {
        let now = self.now;
        (self.health.missing, self.health.has_removed_tasks) = (0, false);
        if self.copies.is_listed() {
            self.search_disk();
            self.review_at = handover.offer(now, master, &self.copies, effects);
            self.try_change(|copies| handover.delete(now, master, copies));
        }
        self.handover = Some(handover);
    }

    /// Writes the bundles whose tasks are still in the state, and rewrites the files that may contain removed tasks.
    /// It stops after a few files, so that reads are not delayed.
    fn update_files(&mut self, catalog: &Catalog) {
        let (mut writes, mut outdated) = (0, Vec::new());
        // After a failed write, new files wait while a stored file is missing that another node may still have.
        // `lost_since` is `Some` for a file that the fetcher has found on no node.
        let postpones_new_files =
            self.fills_gaps_first && self.lacking(catalog).any(|name| self.fetcher.lost_since(name).is_none());
        // The flag is cleared once nothing is postponed, but not during the pause after a failed write.
        self.fills_gaps_first = postpones_new_files || (self.fills_gaps_first && !self.may_write());

        // Write the new files, and collect the outdated ones, whose number of tasks differs from their bundle.
        for (bundle, name) in files(catalog) {
            if self.copies.is_outdated(name) {
                outdated.push(name);
            } else if !bundle.is_stored() && !self.copies.has(name) && self.may_write() && !postpones_new_files {
                if writes == WRITES_PER_STEP {
                    // The next step continues.
                    self.review_at = self.now;
                } else if let Some(frames) = catalog.frames_of(name.bundle) {
                    writes += 1;
                    let content = BundleContents::from_iter(frames).encode(name);
                    let is_written = self.try_change(|copies| copies.write(FileCopy { name, unreadable: 0 }, &content));
                    self.fills_gaps_first = !is_written;
                }
            }
        }

        // Rewrite some outdated files. If that makes progress and more are left, the next step continues.
        let mut rewritten = 0;
        for &name in outdated.iter().take(WRITES_PER_STEP) {
            rewritten += usize::from(self.try_change(|copies| copies.rewrite(name)));
        }
        self.health.has_removed_tasks = rewritten < outdated.len();
        if rewritten > 0 && self.health.has_removed_tasks {
            self.review_at = self.now;
        }
    }

    /// Counts the files that this node has yet to fetch, and tells the replica about those that no voter has.
    fn count_lacking(&mut self, catalog: &Catalog, effects: &mut Effects) {
        // A copy can become intact without a fetch, when the tasks that it lacks are removed.
        let is_wanted = |bundle: &Bundle| bundle.file().is_none_or(|name| !self.copies.has(name));
        self.fetcher.retain(|number| catalog.bundle(number).is_some_and(is_wanted));
        let (mut missing, mut losses) = (0, Losses::default());
        for name in self.lacking(catalog) {
            // While a restarted node applies its log again, it misses files that later entries have removed.
            // So a file counts as lost only after no node has had it for `LOST_AFTER`.
            if self.fetcher.lost_since(name).is_none_or(|since| self.now < since + LOST_AFTER) {
                missing += 1;
                continue;
            }
            // Without any copy, all tasks of the file are lost. With a damaged one, only the unreadable tasks are.
            losses.tasks += u64::from(self.copies.best(name).map_or(name.tasks, |copy| copy.unreadable));
            losses.files += 1;
            losses.first_files.extend((losses.files <= NAMED_FILES_MAX).then_some(name));
        }
        self.health.missing = missing;
        if self.health.losses != losses {
            self.health.losses = losses.clone();
            effects.send(self.node, Message::Losses(losses));
        }
    }

    /// Tells the replica which files this node has, if that has changed. The report has two serial numbers: `written`
    /// covers the bundles that still wait for a quorum, and `complete` covers all bundles. Each begins at the last
    /// sealed bundle, and is lowered to just before the first such bundle that the node lacks.
    ///
    /// For example, if bundles 1 to 9 are sealed, and the node lacks the stored bundle 4 and the new bundle 9, then
    /// `written` is 8 and `complete` is 3.
    fn report(&mut self, view: &ReplicaView, effects: &mut Effects) {
        let (catalog, last) = (&view.catalog, view.catalog.sealed_through());
        // The report also proposes a size limit for old results, which is lower than the setting if the disk is small.
        let settings = self.settings.closest_to(catalog.settings());
        let (guaranteed, wanted) = (catalog.guaranteed_bytes(), settings.bytes);
        let limit =
            |space: ArchiveSpace| self.size_limit.update(self.now, space.budget, view.quota, guaranteed, wanted);
        let settings = ArchiveSettings { bytes: self.copies.space().map_or(wanted, limit), ..settings };

        let mut report = Report { written: last, complete: last, settings };
        for (bundle, name) in
            files(catalog).filter(|(_, name)| !self.copies.has(*name) && !is_on(Bug::ReportsUnwritten))
        {
            let before = bundle.serial().unwrap_or(0).saturating_sub(1);
            if !bundle.is_stored() {
                report.written = report.written.min(before);
            }
            // A file that no voter has intact does not hold the report back, because it can never be fetched. The
            // exception is a better copy that was fetched but is only in memory (`is_borrowed`).
            let has_all_that_is_left = self.fetcher.lost_since(name).is_some() && !self.copies.is_borrowed(name);
            if !has_all_that_is_left && (bundle.is_guaranteed() || !is_on(Bug::LeavesOldResultsBehind)) {
                report.complete = report.complete.min(before);
            }
        }
        if self.report.replace(report) != Some(report) {
            effects.send(self.node, Message::Report(report));
        }
    }

    /// Returns the stored bundles of which the disk has no intact file.
    fn lacking<'a>(&'a self, catalog: &'a Catalog) -> impl Iterator<Item = FileName> + 'a {
        let stored = files(catalog).filter(|(bundle, _)| bundle.is_stored() && self.copies.disk.is_some());
        stored.map(|(_, name)| name).filter(|name| !self.copies.has(*name))
    }

    fn may_write(&self) -> bool {
        self.copies.disk.is_some() && self.now >= self.write_at
    }

    /// Changes the files, and returns true if that has worked.
    fn try_change(&mut self, change: impl FnOnce(&mut LocalCopies<S>) -> Result<(), String>) -> bool {
        let Err(why) = change(&mut self.copies) else { return true };
        (self.health.failure, self.write_at) = (Some(why), self.now + RETRY);
        self.review_at = self.review_at.min(self.write_at);
        false
    }
}

/// Returns the bundles that have a file.
fn files(catalog: &Catalog) -> impl Iterator<Item = (&Bundle, FileName)> {
    catalog.bundles_from(0).filter_map(|bundle| Some((bundle, bundle.file()?)))
}

/// The number of files that one step writes, and the number that it rewrites.
const WRITES_PER_STEP: usize = 4;

/// The pause after a change of the files has failed.
const RETRY: Duration = Duration::from_secs(1);

/// The longest time between two reviews. Other programs may fill the disk although the catalog does not change.
const REVIEW_EVERY: Duration = Duration::from_secs(10);

/// The time after which a file that no voter has is reported as lost.
const LOST_AFTER: Duration = Duration::from_secs(30);

/// The greatest number of lost files that are named in that report.
const NAMED_FILES_MAX: u64 = 5;
