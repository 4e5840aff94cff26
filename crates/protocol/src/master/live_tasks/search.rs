//! The search for the ready tasks that a placement considers.
//!
//! In a *placement*, the master assigns waiting tasks to workers. It begins by calling `LiveTasks::ready` with the
//! workers' offers, to get the queues of the tasks that may start immediately.
//!
//! There may be very many queues, so it must not visit them all. Suppose that 1,000 tasks of the type `resize` each
//! need another value of the label `zone`, and the only worker has `zone=a`. The queues are sorted by their
//! `Requirements`, which start with the task type and the first label. So the search can jump to the few *prefixes*
//! that this worker can serve, such as (`resize`, no label) and (`resize`, `zone=a`), and skip all other queues. With
//! at most `Requirements::VISITED_MAX` queues, it simply visits all of them. These prefixes of the sort key are
//! unrelated to the prefixes of teams.
//!
//! The queues are in two fields of `LiveTasks`, and most functions here combine both:
//!
//! * `self.unattempted` has the tasks that wait for their first attempt, and has its own search methods. `self.taken`
//!   lists the tasks in it that must not be placed at the moment.
//! * `self.ready` has only the tasks that are ready for a further attempt. Its key is the `TaskClass`: the requirements
//!   and the places that a task avoids. `ready_again` searches it.
//!
//! A task that may have killed its workers must run in isolation. The classes of such tasks (`is_isolated`) sort after
//! all others in `self.ready`. So ordinary searches stop at the first of them, and `isolated` reads from the end.

use std::collections::BTreeSet;

use super::LiveTasks;
use super::task_class::{TaskClass, TaskClassRef, TaskRank};
use crate::master::order::ReadyTasks;
use tenure_state::{Requirements, WorkerOffer};

impl LiveTasks {
    /// Returns the ready tasks by task class. It omits tasks that must run in isolation because they may have killed
    /// workers, paused kinds, and most tasks that no worker with one of these offers can run. If there are very many
    /// tenants, it includes only some of them, starting at `tenant`, so that the caller can let them take turns.
    pub(in crate::master) fn ready<'a>(
        &'a self,
        offers: &[&'a WorkerOffer],
        tenant: &str,
    ) -> impl Iterator<Item = (TaskClassRef<'a>, ReadyTasks<'a>)> + use<'a> {
        let offers = offers.iter().copied();
        // A `plain` class has only requirements, because a task without an attempt avoids no place.
        let unattempted =
            self.unattempted.for_workers(offers.clone(), tenant).into_iter().map(|(requirements, queue)| {
                (TaskClassRef::plain(requirements), ReadyTasks::Unattempted(queue, &self.taken))
            });
        let retried = self.ready_again(offers, tenant).into_iter();
        unattempted.chain(retried.map(|(class, ranks)| (class.to_ref(), ReadyTasks::Returned(ranks))))
    }

    /// Returns true if a hook may be ready. `self.hooks` lists the classes in `self.ready` whose tasks are hooks.
    pub(in crate::master) fn has_hooks(&self) -> bool {
        self.unattempted.has_hooks() || !self.hooks.is_empty()
    }

    /// Returns the ready hooks like [`LiveTasks::ready`], for a limited number of task classes.
    pub(in crate::master) fn ready_hooks(&self) -> impl Iterator<Item = (TaskClassRef<'_>, ReadyTasks<'_>)> {
        let unattempted = self.unattempted.hooks().map(|(requirements, queue)| {
            (TaskClassRef::plain(requirements), ReadyTasks::Unattempted(queue, &self.taken))
        });
        let retried = self.hooks.iter().map(|class| (class.to_ref(), ReadyTasks::Returned(&self.ready[class])));
        let visited = unattempted.take(Requirements::VISITED_MAX).chain(retried.take(Requirements::VISITED_MAX));
        visited.filter(|(class, _)| !class.is_isolated && !self.pauses().is_paused(&class.requirements.kind))
    }

    /// Returns one set of requirements for each prefix that has queues. If there are many queues,
    /// [`LiveTasks::ready`] visits only the prefixes of the offers that it is given, so the caller uses this list to
    /// choose these offers. A set of queues that is small enough to be visited whole adds nothing to the list.
    pub(in crate::master) fn searched_requirements(&self) -> impl Iterator<Item = &Requirements> {
        // `seek` finds the first queue at or after the given requirements. `Requirements::searched` calls it to jump
        // from one prefix to the next.
        let seek = move |requirements: Requirements| {
            let begin = TaskClass::plain(requirements);
            self.ready
                .range(begin..)
                .next()
                .filter(|(class, _)| !class.is_isolated)
                .map(|(class, _)| &class.requirements)
        };
        self.unattempted.searched_requirements().chain(Requirements::searched(self.ready.len(), seek))
    }

    /// Returns the ready tasks that have had an attempt, like [`LiveTasks::ready`].
    fn ready_again<'a>(
        &'a self,
        offers: impl Iterator<Item = &'a WorkerOffer>,
        tenant: &str,
    ) -> Vec<(&'a TaskClass, &'a BTreeSet<TaskRank>)> {
        if self.ready.len() <= Requirements::VISITED_MAX {
            let retried = self.ready.iter().take_while(|(class, _)| !class.is_isolated);
            return retried.filter(|(class, _)| !self.is_paused(class)).collect();
        }

        // There are too many queues, so visit only the prefixes that these workers can serve. `beginnings` returns
        // them, each as a task type with a label or without one.
        let prefixes = Requirements::beginnings(offers).into_iter().filter(|(kind, _)| !self.pauses().is_paused(kind));
        // Lists the queues from the given requirements on. `may_start` omits the queues of jobs that let no further
        // member start.
        let queues_from = move |requirements: Requirements| {
            let begin = TaskClass::plain(requirements);
            let retried = self.ready.range(begin..).take_while(|(class, _)| !class.is_isolated);
            retried
                .map(|entry| (&entry.0.requirements, entry))
                .filter(move |(requirements, _)| self.unattempted.may_start(requirements))
        };
        // `visit` takes the queues with one prefix from that list, for a limited number of tenants.
        prefixes.flat_map(|prefix| Requirements::visit(prefix, tenant, queues_from)).collect()
    }

    /// Returns the ready tasks that must run in isolation, on a worker on which nothing else begins, by task class.
    pub(in crate::master) fn isolated(&self) -> impl Iterator<Item = (&TaskClass, &BTreeSet<TaskRank>)> {
        let isolated = self.ready.iter().rev().take_while(|(class, _)| class.is_isolated);
        isolated.filter(move |(class, _)| !self.is_paused(class))
    }

    fn is_paused(&self, class: &TaskClass) -> bool {
        self.pauses().is_paused(&class.requirements.kind)
    }

    /// Returns true if any task is in a queue, even if its grant is in flight.
    pub(in crate::master) fn has_queues(&self) -> bool {
        !self.ready.is_empty() || !self.unattempted.is_empty()
    }

    /// Returns true if any task is ready and was not placed.
    pub(in crate::master) fn has_any_ready(&self) -> bool {
        // Every task in `taken` is also in `unattempted`, so a greater length means that some task is not taken.
        !self.ready.is_empty() || self.unattempted.len() > self.taken.len()
    }

    /// Returns true if tasks with these requirements are ready and were not placed. Their remaining retries do not
    /// matter.
    pub(in crate::master) fn has_ready(&self, requirements: &Requirements) -> bool {
        if !self.has_queues() {
            return false;
        }
        // Tasks without a remaining retry have their own queues, so both variants of the requirements are looked up.
        [false, true].into_iter().any(|is_last_try| {
            let requirements = Requirements { is_last_try, ..requirements.clone() };
            let unattempted =
                self.unattempted.queue(&requirements).map(|queue| ReadyTasks::Unattempted(queue, &self.taken));
            let has_unattempted = unattempted.is_some_and(|tasks| tasks.ranks().next().is_some());
            has_unattempted || self.ready.contains_key(&TaskClass::plain(requirements))
        })
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::types::{ClusterTime, NodeId, TaskId};
    use tenure_state::{FailureHistory, LiveTask, TaskSpec};

    /// Returns a task that has had one attempt, and whose retry is due at `ClusterTime(1)`.
    fn task_to_retry(id: u64, spec: TaskSpec) -> LiveTask {
        LiveTask {
            id: TaskId(id),
            spec: Arc::new(spec),
            options: Default::default(),
            attempts: 1,
            not_before: ClusterTime(1),
            assigned: None,
            failure_history: None,
        }
    }

    #[test]
    fn among_many_tasks_to_retry_those_that_a_worker_can_run_are_found() {
        let mut live_tasks = LiveTasks::default();
        let mut add = |id: u64, zone: &str| {
            let needs = [("zone".to_owned(), zone.to_owned())].into();
            live_tasks.insert(task_to_retry(id, TaskSpec { needs, ..TaskSpec::new("a", "") }), ClusterTime(1));
        };
        (1..1_000).for_each(|id| add(id, &format!("far{id}")));
        add(1_000, "near");
        let labels = [("zone".to_owned(), "near".to_owned())].into();
        let offer = WorkerOffer {
            label: "n1".into(),
            slots: 1,
            kinds: ["a".to_owned()].into(),
            labels,
            ..WorkerOffer::default()
        };
        let ready = live_tasks.ready(&[&offer], "").flat_map(|(_, tasks)| tasks.ranks());
        assert_eq!(ready.map(|(.., task)| task).collect::<Vec<_>>(), [TaskId(1_000)]);
    }

    #[test]
    fn tasks_with_one_need_are_all_found_wherever_they_have_failed() {
        let (mut live_tasks, now) = (LiveTasks::default(), ClusterTime(1_000_000));
        for id in 1..=200 {
            let failure_history = Some(Box::new(FailureHistory {
                failures: 1,
                failed_on: vec![NodeId(id).into()],
                ..FailureHistory::default()
            }));
            live_tasks.insert(LiveTask { failure_history, ..task_to_retry(id, TaskSpec::new("a", "")) }, now);
        }
        let offer = WorkerOffer { slots: 1, kinds: ["a".to_owned()].into(), ..WorkerOffer::default() };
        let ready = live_tasks.ready(&[&offer], "").flat_map(|(_, tasks)| tasks.ranks());
        assert_eq!(ready.count(), 200);
    }
}
