//! A worker's cache of the steps of suspended tasks.
//!
//! Suppose that a workflow has 500 finished steps and then sleeps. Its next attempt needs the outcomes of all of them.
//! If that attempt runs on the same worker, it takes them from this cache, and reads only the new steps. A *cursor*
//! tells the cluster which steps the worker already has.
//!
//! # Invariants
//!
//! * The cluster confirms the cached steps at each read, so an outdated entry costs time and changes no outcome.
//! * The cache has a limited size. The tasks that were suspended first are evicted first.

use std::collections::{BTreeMap, HashMap};

use parking_lot::Mutex;
use tenure_protocol::TaskId;
use tenure_state::{MemberView, NewSteps, Query, StepCursor, StepQuery, StepRecord};

use crate::client::{Client, ClientInternals as _};
use crate::error::Error;

/// The steps of one task at the last read.
#[derive(Default)]
pub(crate) struct KnownSteps {
    cursor: StepCursor,
    by_name: BTreeMap<String, StepRecord>,
}

/// The result of one read.
pub(crate) struct Update {
    steps: Vec<StepRecord>,
    /// True if the steps that the cursor covers were left out.
    is_partial: bool,
    cursor: StepCursor,
}

/// The known steps of the tasks that this worker has suspended.
#[derive(Default)]
pub(crate) struct StepCache(Mutex<KnownStepTable>);

#[derive(Default)]
struct KnownStepTable {
    by_task: HashMap<TaskId, CacheEntry>,
    by_age: BTreeMap<u64, TaskId>,
    bytes: usize,
}

/// The cache entry of one task.
struct CacheEntry {
    steps: KnownSteps,
    /// The position in the order of insertion. The entry with the lowest number is evicted first.
    age: u64,
    bytes: usize,
}

impl Update {
    /// Reads the steps that this cursor does not cover.
    pub(crate) async fn read(client: &Client, task: TaskId, known: StepCursor) -> Result<Self, Error> {
        let mut query = StepQuery::new(task);
        let first: NewSteps = client.read_as(Query::NewSteps(query.clone(), known)).await?;
        let (mut steps, mut has_more) = (first.page.steps, first.page.has_more);
        let known = if first.is_partial { known } else { StepCursor::default() };
        while has_more && let Some(last) = steps.last() {
            query.after.clone_from(&last.name);
            let next = NewSteps::try_from(client.read(Query::NewSteps(query.clone(), known)).await?)?.page;
            has_more = next.has_more;
            steps.extend(next.steps);
        }
        Ok(Self { steps, is_partial: first.is_partial, cursor: first.cursor })
    }
}

impl KnownSteps {
    pub(crate) fn cursor(&self) -> StepCursor {
        self.cursor
    }

    /// Applies the result of a read that was made with the cursor of these steps.
    pub(crate) fn apply(&mut self, Update { steps, is_partial, cursor }: Update) {
        // A cursor covers only steps that have ended, and so have an `end_order`. A partial read returns all other
        // steps again, and a complete read replaces everything.
        self.by_name.retain(|_, step| is_partial && step.end_order > 0);
        self.by_name.extend(steps.into_iter().map(|step| (step.name.clone(), step)));
        self.cursor = cursor;
    }

    pub(crate) fn all(&self) -> impl Iterator<Item = &StepRecord> {
        self.by_name.values()
    }

    /// Keeps the children of an ended step, which were too large to be included in its record.
    pub(crate) fn keep_children(&mut self, ended: &StepRecord, children: &[MemberView]) {
        let known = self.by_name.get_mut(&ended.name);
        if let Some(step) = known.filter(|step| step.end_order > 0 && step.children == ended.children) {
            step.small_children = children.to_vec();
        }
    }
}

impl StepCache {
    /// Removes the steps of a task from the cache, and returns them for the attempt that begins.
    pub(crate) fn take(&self, task: TaskId) -> KnownSteps {
        self.0.lock().remove(task).unwrap_or_default()
    }

    /// Keeps the steps of a task that is suspended.
    pub(crate) fn put(&self, task: TaskId, steps: KnownSteps) {
        let bytes = steps.all().map(StepRecord::size).sum();
        if steps.cursor == StepCursor::default() || bytes > CACHE_BYTES / 2 {
            return;
        }
        let mut entries = self.0.lock();
        entries.remove(task);
        while entries.bytes + bytes > CACHE_BYTES
            && let Some((_, &oldest)) = entries.by_age.first_key_value()
        {
            entries.remove(oldest);
        }
        let age = entries.by_age.last_key_value().map_or(0, |(newest, _)| newest + 1);
        entries.by_age.insert(age, task);
        entries.by_task.insert(task, CacheEntry { steps, age, bytes });
        entries.bytes += bytes;
    }
}

impl KnownStepTable {
    fn remove(&mut self, task: TaskId) -> Option<KnownSteps> {
        let CacheEntry { steps, age, bytes } = self.by_task.remove(&task)?;
        self.by_age.remove(&age);
        self.bytes -= bytes;
        Some(steps)
    }
}

/// The maximum size of all cached steps, in bytes.
const CACHE_BYTES: usize = 32 << 20;

#[cfg(test)]
mod tests {
    use tenure_state::{StepKind, StepOutcome};

    use super::*;

    fn update(is_partial: bool, steps: &[(&str, u32, usize)]) -> Update {
        let record = |&(name, end_order, bytes): &(&str, u32, usize)| {
            let mut step = StepRecord::new(name.into(), StepKind::Run, 1);
            (step.end_order, step.outcome) = (end_order, Some(StepOutcome::Value(vec![0; bytes].into())));
            step
        };
        Update { steps: steps.iter().map(record).collect(), is_partial, cursor: StepCursor::parse("1-1").unwrap() }
    }

    fn names(steps: &KnownSteps) -> Vec<&str> {
        steps.all().map(|step| step.name.as_str()).collect()
    }

    #[test]
    fn only_a_partial_read_keeps_the_numbered_steps() {
        let mut steps = KnownSteps::default();
        steps.apply(update(false, &[("ended", 1, 0), ("open", 0, 0)]));
        steps.apply(update(true, &[("new", 2, 0)]));
        assert_eq!(names(&steps), ["ended", "new"]);
        steps.apply(update(false, &[("next round", 1, 0)]));
        assert_eq!(names(&steps), ["next round"]);
    }

    #[test]
    fn the_oldest_tasks_are_evicted() {
        let cache = StepCache::default();
        for task in 1..=4 {
            let mut steps = KnownSteps::default();
            steps.apply(update(false, &[("large", 1, CACHE_BYTES / 3)]));
            cache.put(TaskId(task), steps);
        }
        assert_eq!([1, 2, 3, 4].map(|task| names(&cache.take(TaskId(task))).len()), [0, 0, 1, 1]);
        assert_eq!(cache.0.lock().bytes, 0);
    }
}
