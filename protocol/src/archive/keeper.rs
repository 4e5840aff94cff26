//! The keeper: it keeps the files of a node equal to the catalog, and answers the reads that need them.

use std::time::Duration;

use bytes::Bytes;

use super::copies::Copies;
use super::fetcher::Fetcher;
use super::shelf::{ReadError, Shelf, Tier};
use super::{
    ArchiveMode, ArchiveSettings, Bundle, Catalog, FileName, Files, Message, Question, Report, Unavailable, View, Work,
    file,
};
use crate::effects::Effects;
use crate::mutants::{Bug, is_on};
use crate::state::{Answer, Query};
use crate::types::{Nanos, NodeId, TaskId};

/// The keeper of the archive on one node.
pub struct Keeper<S> {
    node: NodeId,
    settings: ArchiveSettings,
    copies: Copies<S>,
    fetcher: Fetcher,
    view: Option<Box<View>>,
    /// The reads that wait for a file, each with the time at which it is given up.
    parked: Vec<(Box<Question>, FileName, Nanos)>,
    /// The time at which the files are compared with the catalog.
    review_at: Nanos,
    /// The time before which no file is written, because the last write has failed.
    write_at: Nanos,
    dismissed_since: Option<Nanos>,
    report: Option<Report>,
    health: Health,
}

/// The condition of the files of a node.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Health {
    /// The reason why the last change of the files has failed.
    pub failure: Option<String>,
    /// The number of guaranteed files that the node has yet to fetch.
    pub missing: u64,
    /// The number of guaranteed files that no voter has.
    pub lost: u64,
    /// True if files still have tasks that were removed.
    pub has_removed_tasks: bool,
}

impl<S: Shelf> Keeper<S> {
    /// Creates the keeper of a node. One without a shelf only reads, from the files of other nodes.
    pub fn new(node: NodeId, settings: ArchiveSettings, shelf: Option<S>) -> Self {
        Self {
            node,
            settings: if shelf.is_some() { settings } else { ArchiveSettings { mode: ArchiveMode::Off, ..settings } },
            copies: Copies::new(shelf),
            fetcher: Fetcher::default(),
            view: None,
            parked: Vec::new(),
            review_at: Nanos::NEVER,
            write_at: Nanos(0),
            dismissed_since: None,
            report: None,
            health: Health::default(),
        }
    }

    /// Handles some work, or none if a deadline has passed. The only effects are messages.
    pub fn step(&mut self, now: Nanos, work: impl IntoIterator<Item = Work>, effects: &mut Effects) {
        let was_fetching = !self.fetcher.is_idle();
        let mut questions = Vec::new();
        for item in work {
            match item {
                Work::Follow(view) => {
                    self.dismissed_since = self.dismissed_since.or(Some(now)).filter(|_| view.holders.is_dismissed);
                    (self.view, self.review_at) = (Some(view), now);
                }
                Work::Read(question) => questions.push((question, now + PARKED_FOR)),
                Work::Message(from, message) => self.on_message(now, from, message, effects),
            }
        }
        self.fetcher.tick(now, effects);
        let has_fetch_ended = was_fetching && self.fetcher.is_idle();
        let ready = self.parked.extract_if(.., |(_, _, until)| has_fetch_ended || now >= *until);
        questions.extend(ready.map(|(question, _, until)| (question, until)));
        if now >= self.review_at {
            self.review(now, effects);
        }
        for (question, until) in questions {
            self.answer(now, question, until, effects);
        }
        if has_fetch_ended {
            self.review_at = now;
        }
        self.fetch_for_readers(now, effects);
    }

    /// Returns the time at which a step without work has something to do.
    #[must_use]
    pub fn next_deadline(&self) -> Nanos {
        let parked = self.parked.iter().map(|(_, _, until)| *until);
        parked.fold(self.review_at.min(self.fetcher.next_deadline()), Nanos::min)
    }

    /// Returns the condition of the files at the last comparison with the catalog.
    #[must_use]
    pub fn health(&self) -> &Health {
        &self.health
    }

    /// Returns true while the node fetches files that it lacks, and can store them.
    #[must_use]
    pub fn is_catching_up(&self, now: Nanos) -> bool {
        let has_work = self.health.missing > 0 || !self.fetcher.is_idle() || self.review_at <= now;
        has_work && self.health.failure.is_none()
    }

    /// Returns the shelf, for tests.
    pub fn shelf(&mut self) -> Option<&mut S> {
        self.copies.shelf.as_mut()
    }

    fn on_message(&mut self, now: Nanos, from: NodeId, message: Message, effects: &mut Effects) {
        match message {
            Message::Want { file, offset } => match self.copies.part(file, offset) {
                Ok(part) => effects.send(from, Message::Part(part)),
                Err(ReadError::Missing | ReadError::Damaged) => {
                    effects.send(from, Message::Lacks(file));
                    self.review_at = self.review_at.min(now + RETRY);
                }
                // The file may be fine, and the other node must not take it for lost.
                Err(ReadError::Failed(why)) => self.health.failure = Some(why),
            },
            Message::Part(part) => {
                if let Some(content) = self.fetcher.on_part(now, from, &part, effects) {
                    self.adopt(now, part.name, content);
                }
            }
            Message::Lacks(file) => self.fetcher.on_lack(now, from, file, effects),
            Message::Report(_) => {}
        }
    }

    /// Writes a fetched file, or keeps it in memory.
    fn adopt(&mut self, now: Nanos, name: FileName, content: Bytes) {
        let tier = self.view.as_ref().and_then(|view| view.catalog.bundle(name.bundle)).map_or(Tier::Spare, tier_of);
        if self.may_write(now) && self.attempt(now, |copies| copies.write(name, tier, &content)) {
            return;
        }
        self.copies.borrow(name, content);
    }

    /// Compares the files with the catalog, changes some of those that differ, and reports.
    fn review(&mut self, now: Nanos, effects: &mut Effects) {
        self.review_at = Nanos::NEVER;
        let Some(view) = self.view.take() else { return };
        if now >= self.write_at {
            self.health.failure = None;
        }
        match self.dismissed_since {
            Some(since) if now < since + DISMISSED_FOR && !self.copies.is_empty() => {
                self.review_at = since + DISMISSED_FOR
            }
            Some(_) => drop(self.attempt(now, |copies| copies.remove_needless(None))),
            None => {
                self.attempt(now, |copies| copies.remove_needless(Some(&view.catalog)));
                self.update_files(now, &view.catalog);
                self.report(&view.catalog, effects);
                self.repair(now, &view, effects);
            }
        }
        if self.health.failure.is_some() {
            self.review_at = self.review_at.min(self.write_at.max(now + RETRY));
        }
        self.view = Some(view);
    }

    /// Writes the bundles that the state still has, and brings existing files up to date. Reads get their turn after a
    /// few files.
    fn update_files(&mut self, now: Nanos, catalog: &Catalog) {
        let (mut writes, mut outdated) = (0, Vec::new());
        for (bundle, name) in files(catalog) {
            self.attempt(now, |copies| copies.classify(name, tier_of(bundle)));
            if self.copies.has_removed_tasks(name) {
                outdated.push(name);
            } else if !bundle.is_stored() && !self.copies.has(name) && self.may_write(now) {
                if writes == WRITES_AT_ONCE {
                    self.review_at = now;
                } else if let Some(frames) = catalog.frames_of(name.bundle) {
                    writes += 1;
                    self.attempt(now, |copies| copies.write(name, tier_of(bundle), &file::encode(name, frames)));
                }
            }
        }
        let mut rewritten = 0;
        for &name in outdated.iter().take(WRITES_AT_ONCE) {
            rewritten += usize::from(self.attempt(now, |copies| copies.rewrite(name, catalog)));
        }
        self.health.has_removed_tasks = rewritten < outdated.len();
        if rewritten > 0 && self.health.has_removed_tasks {
            self.review_at = now;
        }
    }

    /// Tells the replica which files this node has, if that has changed.
    fn report(&mut self, catalog: &Catalog, effects: &mut Effects) {
        let last = catalog.sealed_through();
        let mut report = Report { written: last, complete: last, settings: self.settings };
        for (bundle, _) in files(catalog).filter(|(_, name)| !self.copies.has(*name) && !is_on(Bug::ReportsUnwritten)) {
            let before = bundle.serial().unwrap_or(0).saturating_sub(1);
            if !bundle.is_stored() {
                report.written = report.written.min(before);
            }
            if bundle.is_guaranteed() {
                report.complete = report.complete.min(before);
            }
        }
        if self.report.replace(report) != Some(report) {
            effects.send(self.node, Message::Report(report));
        }
    }

    /// Begins to fetch a file that the shelf lacks, the guaranteed ones first.
    fn repair(&mut self, now: Nanos, view: &View, effects: &mut Effects) {
        self.fetcher.retain(|number| view.catalog.bundle(number).is_some());
        let is_wanted = |(bundle, name): &(&Bundle, FileName)| bundle.is_stored() && !self.copies.has(*name);
        let lacking = files(&view.catalog).filter(|_| self.copies.shelf.is_some()).filter(is_wanted);
        let (guaranteed, spare): (Vec<_>, Vec<_>) = lacking.partition(|(bundle, _)| bundle.is_guaranteed());
        // While a restarted node applies its log again, it misses files that later entries have removed.
        let is_lost = |name| self.fetcher.lost_since(name).is_some_and(|since| now >= since + LOST_AFTER);
        self.health.lost = guaranteed.iter().filter(|(_, name)| is_lost(*name)).count() as u64;
        self.health.missing = guaranteed.len() as u64 - self.health.lost;
        if !self.fetcher.is_idle() || !self.parked.is_empty() || !self.may_write(now) {
            self.review_at = self.review_at.min(if self.health.missing > 0 { now + RETRY } else { Nanos::NEVER });
            return;
        }
        let wants_spare = !spare.is_empty() && self.copies.shelf.as_mut().is_some_and(Shelf::has_spare_room);
        for (bundle, name) in guaranteed.iter().chain(spare.iter().rev().filter(|_| wants_spare)) {
            if now >= self.fetcher.retry_at(*name) {
                self.fetcher.start(now, (*name, bundle.is_guaranteed()), (self.node, &view.holders), effects);
            }
            if !self.fetcher.is_idle() {
                return;
            }
            self.review_at = self.review_at.min(self.fetcher.retry_at(*name));
        }
    }

    fn fetch_for_readers(&mut self, now: Nanos, effects: &mut Effects) {
        let Some(view) = self.view.as_ref().filter(|_| self.fetcher.is_idle()) else { return };
        let Some((question, name, _)) = self.parked.iter().find(|(_, name, _)| now >= self.fetcher.retry_at(*name))
        else {
            return;
        };
        let is_guaranteed = question.read.catalog().bundle(name.bundle).is_some_and(Bundle::is_guaranteed);
        self.fetcher.start(now, (*name, is_guaranteed), (self.node, &view.holders), effects);
        if self.fetcher.is_idle() {
            // There was no node to ask.
            for (question, _, until) in std::mem::take(&mut self.parked) {
                self.answer(now, question, until, effects);
            }
            self.fetch_for_readers(now, effects);
        }
    }

    /// Answers a read, or lets it wait for a file until this time.
    fn answer(&mut self, now: Nanos, question: Box<Question>, until: Nanos, effects: &mut Effects) {
        let answer = match *question.read.query() {
            Query::ArchiveFile { bundle, offset } => self.part_for_backup(question.read.catalog(), bundle, offset),
            _ => question.read.answer(self),
        };
        match answer {
            Ok(answer) => question.respond(Ok(answer), effects),
            Err(Unavailable(name)) if now < until && self.parked.len() < PARKED_MAX => {
                self.parked.push((question, name, until));
            }
            Err(_) => question.refuse(effects),
        }
    }

    fn part_for_backup(&mut self, catalog: &Catalog, first: u64, offset: u64) -> Result<Answer, Unavailable> {
        for name in catalog.bundles_from(first).filter(|bundle| bundle.is_stored()).filter_map(Bundle::file) {
            let part = self.copies.part(name, if name.bundle == first { offset } else { 0 });
            if let Some(part) = self.unless_lost(name, part)? {
                return Ok(Answer::ArchiveFile(Some(Box::new(part))));
            }
        }
        Ok(Answer::ArchiveFile(None))
    }

    /// Returns what was read from a file, or `None` if it failed and no node has a better file.
    fn unless_lost<T>(&mut self, name: FileName, read: Result<T, ReadError>) -> Result<Option<T>, Unavailable> {
        match read {
            Ok(found) => Ok(Some(found)),
            Err(ReadError::Failed(why)) => {
                self.health.failure = Some(why);
                Err(Unavailable(name))
            }
            Err(_) if self.fetcher.lost_since(name).is_some() => Ok(None),
            Err(_) => Err(Unavailable(name)),
        }
    }

    fn may_write(&self, now: Nanos) -> bool {
        self.copies.shelf.is_some() && now >= self.write_at
    }

    /// Changes the files, and returns true if that has worked.
    fn attempt(&mut self, now: Nanos, change: impl FnOnce(&mut Copies<S>) -> Result<(), String>) -> bool {
        let Err(why) = change(&mut self.copies) else { return true };
        (self.health.failure, self.write_at) = (Some(why), now + RETRY);
        false
    }
}

impl<S: Shelf> Files for Keeper<S> {
    fn frames(&mut self, file: FileName, task: TaskId) -> Result<Vec<Bytes>, Unavailable> {
        let frames = self.copies.frames(file, task);
        self.unless_lost(file, frames).map(Option::unwrap_or_default)
    }
}

/// Returns the bundles that have a file.
fn files(catalog: &Catalog) -> impl Iterator<Item = (&Bundle, FileName)> {
    catalog.bundles_from(0).filter_map(|bundle| Some((bundle, bundle.file()?)))
}

fn tier_of(bundle: &Bundle) -> Tier {
    if bundle.is_guaranteed() { Tier::Guaranteed } else { Tier::Spare }
}

/// The number of files that one step writes, and the number that it rewrites.
const WRITES_AT_ONCE: usize = 4;

/// The pause after a change of the files has failed.
const RETRY: Duration = Duration::from_secs(1);

/// The time for which a read waits for a file, and the number of such reads. Clients repeat the others.
const PARKED_FOR: Duration = Duration::from_secs(3);
const PARKED_MAX: usize = 256;

/// The time after which a file that no voter has is reported.
const LOST_AFTER: Duration = Duration::from_secs(30);

/// The time after which a node that no longer holds the log deletes its files. Until then, others can fetch them.
const DISMISSED_FOR: Duration = Duration::from_secs(60);
