//! The searches for workers that the master runs while it assigns ready tasks.
//!
//! The master assigns tasks in passes, called *placements*. It groups the tasks that can be treated alike into *task
//! classes*, and all tasks of a class share one `WorkerSearch`, which finds the best workers for them. This list holds
//! the searches of one placement. The master calls `add` for each class, and passes the returned number to the other
//! methods. The parameter `candidates` holds the workers, with the load that this placement has given them so far.
//!
//! A search for tasks with resources starts only when it is needed. In a full cluster, the first task usually takes the
//! only free resources, and searches for all the other task sizes would be wasted.

use super::candidates::{Candidates, WorkerSearch};
use super::live_tasks::TaskClassRef;
use tenure_state::Requirements;

/// The searches of the task classes that a placement visits.
pub(super) struct WorkerSearches<'a>(Vec<SearchEntry<'a>>);

enum SearchEntry<'a> {
    /// The search has not started. `get` starts it.
    Deferred(TaskClassRef<'a>),
    Open(Box<WorkerSearch<'a>>),
    /// No worker can take such a task. That stays true, because loads only grow during a placement.
    Closed,
}

impl<'a> WorkerSearches<'a> {
    /// Creates the list for at most `most` searches.
    pub(super) fn new(most: usize) -> Self {
        Self(Vec::with_capacity(most))
    }

    /// Adds the search for a task class, and returns its number.
    pub(super) fn add(&mut self, class: TaskClassRef<'a>) -> usize {
        self.0.push(SearchEntry::Deferred(class));
        self.0.len() - 1
    }

    /// Returns a search, and starts it if necessary. Returns `None` if it is closed or has no workers.
    pub(super) fn get(&mut self, number: usize, candidates: &mut Candidates<'a>) -> Option<&mut WorkerSearch<'a>> {
        let entry = self.0.get_mut(number)?;
        if let SearchEntry::Deferred(class) = *entry {
            // `may_cover` is a quick check. It is false only if no suitable worker has enough spare resources.
            let search =
                if candidates.may_cover(class.requirements) { WorkerSearch::new(class, candidates) } else { None };
            *entry = search.map_or(SearchEntry::Closed, |search| SearchEntry::Open(Box::new(search)));
        }
        if let SearchEntry::Open(search) = entry { Some(search) } else { None }
    }

    /// Prepares a search for the next task of its class. The tasks of one class can have different time limits, and
    /// which workers admit a task depends on that limit. So the search starts again if the limit differs.
    pub(super) fn adapt(&mut self, number: usize, class: TaskClassRef<'a>) {
        match self.0.get_mut(number) {
            Some(SearchEntry::Open(search)) if search.class().time_limit == class.time_limit => {}
            Some(SearchEntry::Closed) | None => {}
            Some(entry) => *entry = SearchEntry::Deferred(class),
        }
    }

    pub(super) fn close(&mut self, number: usize) {
        if let Some(entry) = self.0.get_mut(number) {
            *entry = SearchEntry::Closed;
        }
    }

    /// Returns true if a worker of this search has a free slot.
    pub(super) fn has_room(&mut self, number: usize, candidates: &mut Candidates<'a>) -> bool {
        self.get(number, candidates).is_some_and(|search| search.has_room(candidates))
    }

    /// Returns false if no search can find a worker, so that the placement can end.
    ///
    /// It removes the exhausted searches from the end of the list, so that the next call does not check them again. No
    /// search may be added afterwards, because it would get the number of a removed one.
    pub(super) fn may_have_room(&mut self, candidates: &mut Candidates<'a>) -> bool {
        while let Some(last) = self.0.last() {
            // For a task with resources, `may_cover` gives an estimate without starting the search.
            let may_have_room = match last.requirements().filter(|requirements| !requirements.resources.is_empty()) {
                Some(requirements) => candidates.may_cover(requirements),
                None => self.has_room(self.0.len() - 1, candidates),
            };
            if may_have_room {
                return true;
            }
            self.0.pop();
        }
        false
    }
}

impl<'a> SearchEntry<'a> {
    fn requirements(&self) -> Option<&'a Requirements> {
        match self {
            Self::Deferred(class) => Some(class.requirements),
            Self::Open(search) => Some(search.requirements()),
            Self::Closed => None,
        }
    }
}
