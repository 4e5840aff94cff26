//! Lists and searches that include archived tasks.
//!
//! Suppose that a client lists the tasks after t100, and that some of them are archived. The caller first answers the
//! query from memory, and asks `needs_archive` if that answer may lack tasks. If so, it calls `answer`, which builds a
//! page in three steps:
//!
//! 1. `load_matching` reads archived tasks, from t101 on, into the copy of the state that the `ArchiveReader` holds. It
//!    stops when it has a full page, or has used up the reader's *budget*, which limits how much is read for one page.
//! 2. The ordinary search runs on that copy, and so finds both the loaded tasks and the tasks in memory.
//! 3. If step 1 has stopped at t500, `truncate_after` ends this page there, even if later tasks are in memory. So no
//!    page skips an archived task. Its cursor, `next`, tells the client to continue after t500.
//!
//! The `Catalog` describes the archive's bundles, and has an index of their tasks. The index stores *spans* of
//! consecutive ids that are in the same bundle and have the same *stage*, which is a task's state without its data,
//! such as `Done`. Both are in the span's `location`, so a search can skip a whole span without reading its file.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use super::index::Span;
use super::reading::ArchiveReader;
use super::{Catalog, Unavailable};
use crate::bounds::page_len;
use crate::tasks::Record;
use crate::types::TaskId;
use crate::{Answer, Query, TaskRange, TaskSearch, TaskStage};

/// A query for a page of tasks.
pub(super) struct ArchiveListing {
    search: TaskSearch,
    range: TaskRange,
    limit: u32,
    /// True if the answer has no cursor for the next page, so that an empty page means the end of the list.
    lacks_cursor: bool,
}

impl ArchiveListing {
    pub(super) fn of(query: &Query) -> Option<Self> {
        let (search, range, limit, lacks_cursor) = match *query {
            Query::Tasks { after, limit } => (TaskSearch::default(), TaskRange::After(after), limit, true),
            Query::NewestTasks { before, limit } => (TaskSearch::default(), TaskRange::Before(before), limit, true),
            Query::FindTasks { ref filter, range, limit } => (TaskSearch::new(filter.clone()), range, limit, false),
            Query::SearchTasks { ref search, range, limit } => (TaskSearch::clone(search), range, limit, false),
            _ => return None,
        };
        Some(Self { search, range, limit, lacks_cursor })
    }

    /// Returns true if a page that was built from memory may lack archived tasks.
    pub(super) fn needs_archive(&self, catalog: &Catalog, from_memory: &Answer) -> bool {
        let TaskSearch { filter, job, held, parent, .. } = &self.search;
        // The tasks of a job, and the tasks that are held after a restore or a recovery, are listed from memory only.
        if self.limit == 0 || job.is_some() || *held || matches!(from_memory, Answer::Refused(_)) {
            return false;
        }
        // A search for children needs the archive only if the parent is archived.
        if let Some(parent) = parent {
            return catalog.bundle_of(*parent).is_some();
        }
        let has_stage = |stage: &TaskStage| catalog.index.count(*stage) > 0;
        // If the answer from memory is a full page, only the archived tasks up to its end matter.
        let end = match from_memory {
            Answer::Tasks(tasks) if tasks.len() == page_len(self.limit) => tasks.last().map(|last| last.id),
            Answer::Found { next, .. } => *next,
            _ => None,
        };
        let has_wanted_stage = filter.stages.is_empty() || filter.stages.iter().any(has_stage);
        has_wanted_stage && catalog.index.spans(id_range(self.range, end)).next().is_some()
    }

    /// Runs the query. For a query without a cursor, it reads on until it has found a task or has reached the end of
    /// the range, because the client would take an empty page for the end.
    pub(super) fn answer(mut self, reader: &mut ArchiveReader<'_>) -> Result<Answer, Unavailable> {
        loop {
            // The search returns a page as `Found`, with a cursor. A query without a cursor expects the plain list
            // `Tasks`.
            match (self.page(reader)?, self.lacks_cursor) {
                (Answer::Found { tasks, next: Some(last), .. }, true) if tasks.is_empty() => {
                    self.range = if self.is_forward() { TaskRange::After(last) } else { TaskRange::Before(Some(last)) };
                    reader.renew_budget();
                }
                (Answer::Found { tasks, .. }, true) => return Ok(Answer::Tasks(tasks)),
                (answer, _) => return Ok(answer),
            }
        }
    }

    /// Builds one page. A search for the children of a task first loads that task, which lists them. Any other search
    /// takes its candidates from the index.
    fn page(&self, reader: &mut ArchiveReader<'_>) -> Result<Answer, Unavailable> {
        let Self { search, range, limit, .. } = self;
        let Some(parent) = search.parent else {
            // Load the candidates from the index, and run the ordinary search on the copy.
            let catalog = reader.state.catalog().clone();
            let spans = catalog.index.spans(id_range(*range, None)).filter(|span| self.may_match_span(&catalog, span));
            let last_visited = self.load_matching(reader, spans.flat_map(Span::ids))?;
            return Ok(self.truncate_after(reader.state.tasks.find(search, *range, *limit), last_visited));
        };

        // Loading the parent fills `reader.children`. The children then get a whole budget of their own.
        reader.load(parent, |_| true)?;
        reader.renew_budget();
        let wanted = id_range(*range, None);
        let children: Vec<TaskId> = reader.children.iter().copied().filter(|child| wanted.contains(child)).collect();
        let last_visited = self.load_matching(reader, children.iter().copied())?;
        let records = children.iter().filter_map(|&child| Some((child, reader.state.tasks.records.get(&child)?)));
        let found =
            search.filter.search(records.filter(|(_, stored)| self.matches_record(&stored.record())), *range, *limit);
        Ok(self.truncate_after(found, last_visited))
    }

    /// Visits these tasks in the direction of the range, and loads those that match the search, until a page is full
    /// or the reader's budget is used up. Returns the last visited task if it has stopped early, and `None` otherwise.
    fn load_matching(
        &self,
        reader: &mut ArchiveReader<'_>,
        mut tasks: impl DoubleEndedIterator<Item = TaskId>,
    ) -> Result<Option<TaskId>, Unavailable> {
        let (mut last_visited, mut found) = (None, 0);
        while let Some(task) = if self.is_forward() { tasks.next() } else { tasks.next_back() } {
            if found >= page_len(self.limit) || reader.has_read_enough() {
                return Ok(last_visited);
            }
            match reader.load(task, |record| self.matches_record(record)) {
                Ok(is_loaded) => found += usize::from(is_loaded),
                // If a file is missing, this page ends before it. It fails only if it has not visited any task yet.
                Err(_) if last_visited.is_some() => return Ok(last_visited),
                Err(unavailable) => return Err(unavailable),
            }
            last_visited = Some(task);
        }
        Ok(None)
    }

    /// Truncates a page after the task `end`, because the archived tasks beyond it were not loaded.
    fn truncate_after(&self, found: Answer, end: Option<TaskId>) -> Answer {
        let (Answer::Found { mut tasks, tenants, next }, Some(end)) = (found.clone(), end) else { return found };
        let covered = id_range(self.range, Some(end));
        tasks.retain(|task| covered.contains(&task.id));
        let tenants: BTreeMap<_, _> = tenants.into_iter().filter(|(task, _)| covered.contains(task)).collect();
        Answer::Found { tasks, tenants, next: next.filter(|next| covered.contains(next)).or(Some(end)) }
    }

    /// Returns false if no task of this span of ids can match the search, so that its file need not be read.
    fn may_match_span(&self, catalog: &Catalog, Span { location, .. }: &Span) -> bool {
        let stages = &self.search.filter.stages;
        // A bundle is *guaranteed* until the retention periods of all its tasks have passed. After that, a dead task in
        // it, such as the failed child of an old workflow, needs no attention and is not listed. It can still be found
        // through its parent, or by a search for an idempotency key or for the tasks that another task has caused
        // (`follows_work`).
        let is_listed =
            |bundle: &super::Bundle| bundle.is_guaranteed || !location.stage.is_dead() || self.search.follows_work();
        // `may_meet` compares the search with a summary of the bundle, such as its task types and its latest end time.
        (stages.is_empty() || stages.contains(&location.stage))
            && catalog.bundle(location.bundle).is_some_and(|bundle| is_listed(bundle) && bundle.may_meet(&self.search))
    }

    /// Returns true if a task's record matches the search. `roots` asks for tasks without a parent, and `is_of_work`
    /// checks the conditions on the idempotency key and on the tasks that have caused this one.
    fn matches_record(&self, record: &Record) -> bool {
        let TaskSearch { filter, prefix, schedule, roots, .. } = &self.search;
        filter.accepts(record.submitted(), &record.spec().kind)
            && (filter.stages.is_empty() || filter.stages.contains(&record.state().stage()))
            && record.spec().kind.starts_with(prefix.as_str())
            && schedule.as_deref().is_none_or(|name| record.schedule() == Some(name))
            && !(*roots && record.options.is_child())
            && self.search.is_of_work(record)
    }

    fn is_forward(&self) -> bool {
        matches!(self.range, TaskRange::After(_))
    }
}

/// Returns the ids from the beginning of a range to the task `end`, or to the end of the range.
fn id_range(range: TaskRange, end: Option<TaskId>) -> RangeInclusive<TaskId> {
    let (least, greatest) = (TaskId(0), TaskId(u64::MAX));
    match range {
        TaskRange::After(after) => TaskId(after.0.saturating_add(1))..=end.unwrap_or(greatest),
        TaskRange::Before(before) => {
            end.unwrap_or(least)..=before.map_or(greatest, |it| TaskId(it.0.saturating_sub(1)))
        }
    }
}
