//! Queries about archived tasks.
//!
//! Suppose that a client reads a task that has moved to the archive. The replica takes a cheap copy of the tasks in
//! memory, and hands it to another thread. That thread reads the task from its file, puts the record back into the
//! copy, and runs the ordinary query on the copy. So the same code answers for a task in memory and in the archive.
//!
//! In the archive, a task is a sequence of *frames*, which are its encoded record and its other rows, such as its
//! steps. The *catalog* is the part of the replicated state that says which bundle contains which task. A bundle is
//! *stored* once a quorum has its file. Until then, its frames are read from the catalog.
//!
//! `State::archive_read` decides whether a query needs the archive, and takes the copy. `ArchiveRead::answer` then
//! calls `load` for each task that the query names. A query for a list of tasks is answered by `ArchiveListing`
//! instead.
//!
//! # Invariants
//!
//! * An answer is about the state at the time of the copy.
//! * A task whose retention has ended is not shown, although its file may exist for a little longer.
//! * A task is *lost* here if no intact copy of it is left. A query for its content is refused with that reason. Lists
//!   and summaries omit the task, so that one damaged frame does not make them fail.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;

use super::listing::ArchiveListing;
use super::{ArchiveItem, Catalog, FileName};
use crate::bounds::MAX_PAGE;
use crate::image::Item;
use crate::tasks::{Record, Tasks};
use crate::types::TaskId;
use crate::version::Version;
use crate::{Answer, PackedOptions, Query, Refusal, RefusalCode, State, TaskPart, wire};

/// The files of the archive.
pub trait BundleFiles {
    /// Returns the frames of a task in their order, or `None` if the task is lost. There are none if it was removed.
    ///
    /// # Errors
    ///
    /// [`Unavailable`] if the file cannot be read now.
    fn frames(&mut self, file: FileName, task: TaskId) -> Result<Option<Vec<Bytes>>, Unavailable>;
}

/// A file that a read needs, and that this node must fetch first.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Unavailable(pub FileName);

/// A query whose answer needs the archive, with a copy of the tasks.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct ArchiveRead {
    state: Box<State>,
    query: Query,
}

/// A copy of the tasks into which archived ones are loaded.
pub(super) struct ArchiveReader<'a> {
    pub(super) state: State,
    files: &'a mut dyn BundleFiles,
    /// The frames of the bundles that are not stored yet, as far as they were needed.
    unstored: BTreeMap<u64, BTreeMap<TaskId, Vec<Bytes>>>,
    /// The children of the loaded tasks.
    pub(super) children: BTreeSet<TaskId>,
    /// The loaded tasks whose retention period has passed.
    past_keep: BTreeSet<TaskId>,
    /// The task of the last read from a file, if that task is lost.
    lost: Option<TaskId>,
    /// The size of the frames that were read.
    bytes: usize,
}

impl State {
    /// Returns the read that answers a query, if the answer from memory lacks archived tasks.
    #[must_use]
    pub fn archive_read(&self, query: &Query, from_memory: &Answer) -> Option<ArchiveRead> {
        if self.catalog().index.is_empty() {
            return None;
        }
        // `ArchiveListing::of` returns `Some` for a query that lists tasks.
        let is_needed = match (query, ArchiveListing::of(query)) {
            (Query::ArchiveFile { .. }, _) => true,
            (_, Some(listing)) => listing.needs_archive(self.catalog(), from_memory),
            _ => self.tasks.named_by(query).any(|task| self.tasks.is_archived(task)),
        };
        is_needed.then(|| {
            let state = Self { time: self.time, version: self.version, tasks: self.tasks.clone(), ..Self::default() };
            ArchiveRead { state: Box::new(state), query: query.clone() }
        })
    }
}

impl ArchiveRead {
    /// Returns the query.
    #[must_use]
    pub fn query(&self) -> &Query {
        &self.query
    }

    /// Returns the bundles at the time of the query.
    #[must_use]
    pub fn catalog(&self) -> &Catalog {
        self.state.catalog()
    }

    /// Returns the version of the cluster at the time of the query.
    #[must_use]
    pub fn version(&self) -> Version {
        self.state.version
    }

    /// Answers a query about tasks.
    ///
    /// # Errors
    ///
    /// [`Unavailable`] names a file that is needed. The read can be repeated when this node has fetched that file.
    pub fn answer(&self, files: &mut dyn BundleFiles) -> Result<Answer, Unavailable> {
        let (unstored, children, past_keep, lost, bytes) = Default::default();
        let mut reader =
            ArchiveReader { state: State::clone(&self.state), files, unstored, children, past_keep, lost, bytes };
        if let Some(listing) = ArchiveListing::of(&self.query) {
            return listing.answer(&mut reader);
        }

        // Load the named tasks into the copy, one after the other. `handled` counts the tasks that the answer can
        // cover, including those that needed no loading.
        let mut handled = 0;
        for task in self.state.tasks.named_by(&self.query) {
            // If a task cannot be read after others were loaded, the answer ends before it. The client then asks again
            // from that task, and gets the error.
            match reader.load(task, |_| true) {
                Err(unavailable) if handled == 0 => return Err(unavailable),
                Err(_) => break,
                // `load` has set `lost` if this task has no intact copy. Again, the answer ends before it, or is a
                // refusal if it is the first task. A query for summaries simply omits it.
                Ok(_) if reader.lost == Some(task) && !is_summary(&self.query) => {
                    if handled > 0 {
                        break;
                    }
                    let refusal = Refusal { number: task.0, ..Refusal::new(RefusalCode::RESULT_LOST) };
                    return Ok(Answer::Refused(refusal.into()));
                }
                Ok(_) => handled += 1,
            }
            if reader.has_read_enough() {
                break;
            }
        }

        // Run the ordinary query on the copy.
        let mut query = self.query.clone();
        if let Query::Details(tasks, _) = &mut query {
            // The query is shortened to the tasks that were handled above.
            tasks.truncate(handled);
        }
        let answer = reader.state.query(&query);
        Ok(reader.with_archive_facts(answer))
    }
}

impl ArchiveReader<'_> {
    /// Restores a task's record in the copy, if the task is archived, visible and wanted. Returns true if it has done
    /// so.
    pub(super) fn load(&mut self, task: TaskId, is_wanted: impl Fn(&Record) -> bool) -> Result<bool, Unavailable> {
        if self.state.tasks.records.contains_key(&task) {
            return Ok(false);
        }
        let frames = self.frames(task)?;
        self.bytes += frames.iter().map(Bytes::len).sum::<usize>();
        // The first frames hold the record, and the remaining ones hold the task's other rows.
        let mut items = frames.iter().map_while(|frame| wire::decode::<Item>(frame, wire::MAX_ENCODED).ok());
        let record = record_from(&mut items).filter(|record| record.id() == task && record.state().is_final());
        let Some(record) = record.filter(|record| is_wanted(record) && self.is_visible(record)) else {
            return Ok(false);
        };
        if self.is_past_keep(&record) {
            self.past_keep.insert(task);
        }

        // Put the record and its rows back into the copy.
        let tasks = &mut self.state.tasks;
        tasks.records.add(record);
        for item in items {
            match item {
                Item::Archive(ArchiveItem::Children(children)) => self.children.extend(children),
                Item::Workflow(step) => tasks.load_step(step),
                Item::Runner(..) | Item::Notes(..) => drop(tasks.restore_row(item)),
                _ => {}
            }
        }
        Ok(true)
    }

    /// Returns true if enough data was read to fill one answer.
    pub(super) fn has_read_enough(&self) -> bool {
        self.bytes >= READ_MAX
    }

    /// Resets the limit on the bytes that are read, so that a query that has found nothing so far can continue.
    pub(super) fn renew_budget(&mut self) {
        self.bytes = 0;
    }

    /// Returns the frames of a task, from the catalog or from the file of its bundle. Returns none if the task is not
    /// archived or is lost. In the second case, it also sets `lost`.
    fn frames(&mut self, task: TaskId) -> Result<Vec<Bytes>, Unavailable> {
        let catalog = self.state.catalog();
        let Some(bundle) = catalog.bundle_of(task) else { return Ok(Vec::new()) };
        let Some(frames) = catalog.frames_of(bundle.number) else {
            // The bundle is stored, so its frames exist only in its file.
            let Some(file) = bundle.file() else { return Ok(Vec::new()) };
            let frames = self.files.frames(file, task)?;
            self.lost = frames.is_none().then_some(task);
            return Ok(frames.unwrap_or_default());
        };
        // The catalog still has the frames of the whole bundle. Group them by task once, for all later calls.
        let by_task = self.unstored.entry(bundle.number).or_insert_with(|| {
            let mut by_task = BTreeMap::<TaskId, Vec<Bytes>>::new();
            frames.for_each(|frame| by_task.entry(frame.task).or_default().push(frame.bytes.clone()));
            by_task
        });
        Ok(by_task.get(&task).cloned().unwrap_or_default())
    }

    /// Returns true if the task's own retention period (`keep`) has passed.
    fn is_past_keep(&self, record: &Record) -> bool {
        let bundle_keep_until = || self.state.catalog().bundle_of(record.id()).map(|bundle| bundle.term.keep_until);
        // A child lasts as long as its parent, whose retention period its bundle has taken over. A task that another
        // task depends on (a pinned task) does not expire.
        let keep_until = if record.options.is_child() { bundle_keep_until() } else { record.expires_at() };
        // `None` is less than any time, so a task without such a time counts as past its period.
        keep_until <= Some(self.state.time) && !self.state.tasks.pins.has(record.id())
    }

    /// Returns true if readers may see a task: its retention period has not passed, or it has the default period and
    /// the archive's own, longer retention still covers it.
    fn is_visible(&self, record: &Record) -> bool {
        let catalog = self.state.catalog();
        let has_default_keep = catalog.bundle_of(record.id()).is_some_and(|bundle| !bundle.has_chosen_keep());
        let is_young = record.ended().is_some_and(|ended| self.state.time < ended + catalog.settings().retention);
        !self.is_past_keep(record) || (has_default_keep && is_young)
    }

    /// Adds the facts that only the archive knows.
    fn with_archive_facts(&self, mut answer: Answer) -> Answer {
        let Answer::Details(found) = &mut answer else { return answer };
        for details in found.iter_mut().flatten() {
            let Some(indexed) = self.state.catalog().index.get(details.task) else { continue };
            details.is_archived = true;
            details.is_past_keep = self.past_keep.contains(&details.task);
            // The flag says that the task may be evicted: a client has confirmed its result, and no task depends on it.
            details.is_acknowledged = indexed.is_acknowledged && !self.state.tasks.pins.has(details.task);
            // `lingers_until` is the time until which a record is retained for replay, which applies only in memory.
            details.lingers_until = None;
        }
        answer
    }
}

impl Tasks {
    /// Returns the tasks whose records a query reads, unless it is a list.
    fn named_by<'a>(&self, query: &'a Query) -> impl Iterator<Item = TaskId> + use<'a> {
        // The task that currently holds an idempotency key.
        let holder = |key: &str| self.records.once_keys().get(key).copied();
        let (one, several): (_, &[TaskId]) = match query {
            Query::Task(task) | Query::Await(task) | Query::TaskOutcome { task, .. } | Query::Runners(task) => {
                (Some(*task), &[])
            }
            Query::Steps(query) | Query::NewSteps(query, _) => (Some(query.task), &[]),
            Query::Details(tasks, _) => (None, tasks),
            // `TaskWithKey` means the task that holds the key, or else the newest task or replay that was submitted
            // with it. `NewestWithKey` means the latter. But `newest_with_key` finds only tasks in memory, so an
            // archived holder is loaded first.
            Query::TaskWithKey(key) => (holder(key).or_else(|| self.newest_with_key(key)), &[]),
            Query::NewestWithKey(key) => {
                (holder(key).filter(|task| self.is_archived(*task)).or_else(|| self.newest_with_key(key)), &[])
            }
            _ => (None, &[]),
        };
        one.into_iter().chain(several.iter().copied().take(MAX_PAGE))
    }
}

/// Returns true if a query asks only for a few facts about each of its tasks.
fn is_summary(query: &Query) -> bool {
    matches!(query, Query::Details(_, TaskPart::Brief | TaskPart::Notable | TaskPart::Row))
}

/// Takes the record of a task from its first frames.
fn record_from(items: &mut impl Iterator<Item = Item>) -> Option<Record> {
    let (payload, item) = match items.next()? {
        Item::Payload(payload) => (Some(payload), items.next()?),
        item => (None, item),
    };
    match item {
        Item::Task(record) => Record::restored(record, PackedOptions::default(), payload),
        Item::TaskWith(record, options) => Record::restored(record, options, payload),
        _ => None,
    }
}

/// The size of the frames after which one answer loads no further tasks, in bytes.
const READ_MAX: usize = 2 << 20;
