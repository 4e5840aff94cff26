//! The search for the tasks that an erasure removes, which deletes all data of tasks at an operator's request.
//!
//! The request names tasks by their ids or by an idempotency key. `runs_of` finds the *runs* of a key: all tasks that
//! were submitted with it. `related_to` finds the tasks that derive from the *named* tasks.
//!
//! Suppose that an operator erases a workflow because its input has personal data. Its child tasks and hooks may have
//! copies of that data, so they must be found, too. They are erased with it, as its *parts*. A replay of the workflow
//! itself is only reported to the operator, so it is listed separately, and its own parts are not searched.
//!
//! A task derives from its **source** if it is a child, a hook, an undo task or a replay of that task. The task history
//! knows the sources of finished tasks. The task records in the replicated state are searched for unfinished tasks, and
//! for finished ones if the history has *gaps*: periods for which it lacks entries.
//!
//! # Invariants
//!
//! * The records of unfinished tasks are searched before the history, so a task that finishes meanwhile is found.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tenure_protocol::task_history::{GapCause, HistoryGap, HistorySearch, PastTask};
use tenure_protocol::{TaskId, UnixTime};
use tenure_sdk::client::Client;
use tenure_sdk::error::Error;
use tenure_sdk::tasks::{details, search, work};
use tenure_state::{PackedOptions, TaskPart, TaskRange, TaskSearch, TaskStage};

/// The searches of one request.
pub(super) struct RelatedSearch<'a> {
    client: &'a Client,
    /// The gaps in which the history may lack a wanted task whose files still exist.
    pub(super) gaps: Vec<HistoryGap>,
}

/// The tasks that derive from some named tasks, directly or indirectly.
#[derive(Default)]
pub(super) struct Related {
    /// The children, hooks and undo tasks at any depth, and their replays. The value is the named task from which the
    /// key derives.
    pub(super) parts: BTreeMap<TaskId, TaskId>,
    /// The replays of the named tasks themselves. The value is the task that was replayed.
    pub(super) replays: BTreeMap<TaskId, TaskId>,
}

/// A task that a search has found.
struct RelatedTask {
    sources: Vec<TaskId>,
    replay_of: Option<TaskId>,
    /// The date of its submission, if the history has it.
    submitted: Option<UnixTime>,
    /// False if no child, hook or undo task can derive from it. That holds for most tasks, and spares their searches.
    may_be_source: bool,
}

type FoundTasks = BTreeMap<TaskId, RelatedTask>;

impl<'a> RelatedSearch<'a> {
    pub(super) fn new(client: &'a Client) -> Self {
        Self { client, gaps: Vec::new() }
    }

    /// Returns all tasks that were submitted with a key, and their replays.
    pub(super) async fn runs_of(&mut self, key: &str) -> Result<BTreeSet<TaskId>, Error> {
        let (mut in_records, mut in_history) = (TaskSearch::default(), HistorySearch::new(u32::MAX));
        (in_records.key, in_history.key) = (Some(key.to_owned()), Some(key.to_owned()));
        let mut runs = BTreeSet::from_iter(self.find(&in_records, &in_history, None).await?.into_keys());
        // The key may have outlasted the record of its task, so also look up the newest task of the key itself.
        runs.extend(work::find(self.client, key, None, Duration::MAX).await?.task);
        Ok(runs)
    }

    /// Returns the tasks that derive from these, one generation after the other.
    pub(super) async fn related_to(&mut self, named: &BTreeSet<TaskId>) -> Result<Related, Error> {
        let mut related = Related::default();
        let mut sources = self.possible_sources(named).await?;
        while !sources.is_empty() {
            let mut next = Vec::new();
            for (task, found) in self.derived_from(&sources).await? {
                if named.contains(&task) || related.parts.contains_key(&task) {
                    continue;
                }
                // The root is the named task from which this task derives. It is either one of the task's sources, or
                // was recorded for that source in an earlier generation. The search stops at the replays of a root.
                let root_of = |source: &TaskId| named.get(source).or_else(|| related.parts.get(source)).copied();
                let Some(root) = found.sources.iter().find_map(root_of) else { continue };
                if found.replay_of == Some(root) {
                    related.replays.insert(task, root);
                } else {
                    related.parts.insert(task, root);
                    next.extend(found.may_be_source.then_some((task, found.submitted)));
                }
            }
            sources = next;
        }
        Ok(related)
    }

    /// Returns the given tasks from which others may derive, with the dates of their submissions. A task that the
    /// history does not know is included without a date.
    async fn possible_sources(&self, tasks: &BTreeSet<TaskId>) -> Result<Vec<(TaskId, Option<UnixTime>)>, Error> {
        let mut sources: BTreeMap<TaskId, Option<UnixTime>> = tasks.iter().map(|task| (*task, None)).collect();
        for chunk in Vec::from_iter(tasks.iter().copied()).chunks(PART) {
            let mut search = HistorySearch::new(chunk.len() as u32);
            search.tasks = chunk.iter().copied().collect();
            for task in self.client.task_history(&search).await?.tasks {
                if may_be_source(&task) {
                    sources.insert(task.id, task.submitted);
                } else {
                    sources.remove(&task.id);
                }
            }
        }
        Ok(sources.into_iter().collect())
    }

    /// Returns the tasks that derive directly from these sources. Each source comes with the date of its submission.
    async fn derived_from(&mut self, sources: &[(TaskId, Option<UnixTime>)]) -> Result<FoundTasks, Error> {
        let mut found = FoundTasks::new();
        for chunk in sources.chunks(PART) {
            let (mut in_records, mut in_history) = (TaskSearch::default(), HistorySearch::new(u32::MAX));
            in_records.sources = chunk.iter().map(|(task, _)| *task).collect();
            in_history.sources.clone_from(&in_records.sources);
            // `None` sorts first, so one unknown date means that there is no lower bound.
            let since = chunk.iter().map(|(_, submitted)| *submitted).min().flatten();
            found.extend(self.find(&in_records, &in_history, since).await?);
        }
        Ok(found)
    }

    /// Searches the records and the history for the same tasks. None of them has ended before `since`.
    async fn find(
        &mut self,
        in_records: &TaskSearch,
        in_history: &HistorySearch,
        since: Option<UnixTime>,
    ) -> Result<FoundTasks, Error> {
        // First search the records for the unfinished tasks, and then the history for the finished ones.
        let mut unfinished = in_records.clone();
        unfinished.filter.stages = vec![TaskStage::Pending, TaskStage::Assigned];
        let mut found = self.find_records(&unfinished).await?;
        let mut page = self.client.task_history(in_history).await?;
        // If a gap may hide a wanted task, search the records of the finished tasks, too. A gap that ended before
        // `since` cannot hide one.
        page.gaps.retain(|gap| gap.until.is_none() || gap.until >= since);
        if !page.gaps.is_empty() {
            found.extend(self.find_records(in_records).await?);
        }
        found.extend(page.tasks.iter().map(|task| (task.id, RelatedTask::from(task))));
        // The oldest files of every history are removed sooner or later, so that gap is not reported.
        page.gaps.retain(|gap| gap.cause != GapCause::Removed && !self.gaps.contains(gap));
        self.gaps.append(&mut page.gaps);
        Ok(found)
    }

    /// Searches the task records in the replicated state.
    async fn find_records(&self, search: &TaskSearch) -> Result<FoundTasks, Error> {
        let mut tasks = Vec::new();
        // A derived task has a greater id than its source, so the search can start after the first source.
        let mut after = Some(search.sources.first().copied().unwrap_or_default());
        // A page includes the results of its tasks, which may be large, so only the ids are kept.
        while let Some(last) = after {
            let range = TaskRange::After(last);
            let page = search::find_by_origin(self.client, search, range, PART as u32, Duration::ZERO).await?;
            tasks.extend(page.tasks.iter().map(|task| task.id));
            after = page.next;
        }
        // Read the options of these tasks, which name their sources.
        let mut found = FoundTasks::new();
        for task in details::all(self.client, &tasks, TaskPart::Brief).await?.into_iter().flatten() {
            let replay_of = task.definition.options.replay_of;
            let sources = PackedOptions::from(task.definition.options).sources().collect();
            found.insert(task.task, RelatedTask { sources, replay_of, submitted: None, may_be_source: true });
        }
        Ok(found)
    }
}

impl From<&PastTask> for RelatedTask {
    fn from(task: &PastTask) -> Self {
        let PastTask { replay_of, submitted, .. } = *task;
        Self { sources: task.sources().collect(), replay_of, submitted, may_be_source: may_be_source(task) }
    }
}

/// Returns true unless a task has succeeded at its first attempt without children, or was cancelled before it began.
/// Hooks, undo tasks and replays arise only from work that has failed or was interrupted.
fn may_be_source(task: &PastTask) -> bool {
    task.has_children || !matches!((task.stage, task.attempts), (TaskStage::Done, 1) | (TaskStage::Cancelled, 0))
}

/// The size of a batch: the greatest number of tasks that one query or one erasure names.
pub(super) const PART: usize = 1_000;
