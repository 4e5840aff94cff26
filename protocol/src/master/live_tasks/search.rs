//! The search for the ready tasks that a placement considers.

use std::collections::BTreeSet;

use super::LiveTasks;
use super::demand::{Demand, Rank, Wish};
use crate::master::order::ReadyTasks;
use crate::state::{Need, WorkerOffer};

impl LiveTasks {
    /// Returns the ready tasks by demand. Isolated ones and those of paused kinds are not included, and neither are
    /// most of those that no worker with one of these offers can run. If there are very many tenants, some of them are
    /// included, from `tenant` on.
    pub(in crate::master) fn ready<'a>(
        &'a self,
        offers: &[&'a WorkerOffer],
        tenant: &str,
    ) -> impl Iterator<Item = (Wish<'a>, ReadyTasks<'a>)> + use<'a> {
        let offers = offers.iter().copied();
        let fresh = self
            .fresh
            .for_workers(offers.clone(), tenant)
            .into_iter()
            .map(|(need, queue)| (Wish::plain(need), ReadyTasks::Fresh(queue, &self.taken)));
        let others = self.ready_again(offers, tenant).into_iter();
        fresh.chain(others.map(|(demand, ranks)| (demand.wish(), ReadyTasks::Returned(ranks))))
    }

    /// Returns true if a hook may be ready.
    pub(in crate::master) fn has_hooks(&self) -> bool {
        self.fresh.has_hooks() || !self.hooks.is_empty()
    }

    /// Returns the ready hooks like [`LiveTasks::ready`], for a limited number of demands.
    pub(in crate::master) fn ready_hooks(&self) -> impl Iterator<Item = (Wish<'_>, ReadyTasks<'_>)> {
        let fresh = self.fresh.hooks().map(|(need, queue)| (Wish::plain(need), ReadyTasks::Fresh(queue, &self.taken)));
        let others = self.hooks.iter().map(|demand| (demand.wish(), ReadyTasks::Returned(&self.ready[demand])));
        let visited = fresh.take(Need::VISITED_MAX).chain(others.take(Need::VISITED_MAX));
        visited.filter(|(wish, _)| !wish.is_isolated && !self.pauses().is_paused(&wish.need.kind))
    }

    /// Returns a need for each beginning that [`LiveTasks::ready`] finds only with an offer.
    pub(in crate::master) fn searched_needs(&self) -> impl Iterator<Item = &Need> {
        let seek = move |need: Need| {
            let begin = Demand::plain(need);
            self.ready.range(begin..).next().filter(|(demand, _)| !demand.is_isolated).map(|(demand, _)| &demand.need)
        };
        self.fresh.searched_needs().chain(Need::searched(self.ready.len(), seek))
    }

    /// Returns the ready tasks that have had an attempt, like [`LiveTasks::ready`].
    fn ready_again<'a>(
        &'a self,
        offers: impl Iterator<Item = &'a WorkerOffer>,
        tenant: &str,
    ) -> Vec<(&'a Demand, &'a BTreeSet<Rank>)> {
        if self.ready.len() <= Need::VISITED_MAX {
            let others = self.ready.iter().take_while(|(demand, _)| !demand.is_isolated);
            return others.filter(|(demand, _)| !self.is_paused(demand)).collect();
        }
        let beginnings = Need::beginnings(offers).into_iter().filter(|(kind, _)| !self.pauses().is_paused(kind));
        let demands = move |need: Need| {
            let begin = Demand::plain(need);
            let others = self.ready.range(begin..).take_while(|(demand, _)| !demand.is_isolated);
            others.map(|entry| (&entry.0.need, entry)).filter(move |(need, _)| self.fresh.may_start(need))
        };
        beginnings.flat_map(|beginning| Need::visit(beginning, tenant, demands)).collect()
    }

    /// Returns the ready suspects that wait for a worker on which nothing else begins, by demand.
    pub(in crate::master) fn isolated(&self) -> impl Iterator<Item = (&Demand, &BTreeSet<Rank>)> {
        let isolated = self.ready.iter().rev().take_while(|(demand, _)| demand.is_isolated);
        isolated.filter(move |(demand, _)| !self.is_paused(demand))
    }

    fn is_paused(&self, demand: &Demand) -> bool {
        self.pauses().is_paused(&demand.need.kind)
    }

    /// Returns true if any task is in a queue, even if its grant is in flight.
    pub(in crate::master) fn has_queues(&self) -> bool {
        !self.ready.is_empty() || !self.fresh.is_empty()
    }

    /// Returns true if any task is ready and was not placed.
    pub(in crate::master) fn has_any_ready(&self) -> bool {
        !self.ready.is_empty() || self.fresh.len() > self.taken.len()
    }

    /// Returns true if tasks with this need are ready and were not placed. Their remaining retries do not matter.
    pub(in crate::master) fn has_ready(&self, need: &Need) -> bool {
        if !self.has_queues() {
            return false;
        }
        [false, true].into_iter().any(|is_last_try| {
            let need = Need { is_last_try, ..need.clone() };
            let fresh = self.fresh.queue(&need).map(|queue| ReadyTasks::Fresh(queue, &self.taken));
            let is_fresh = fresh.is_some_and(|tasks| tasks.ranks().next().is_some());
            is_fresh || self.ready.contains_key(&Demand::plain(need))
        })
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::state::{LiveTask, Setbacks, TaskSpec};
    use crate::types::{ClusterTime, NodeId, TaskId};

    #[test]
    fn among_many_tasks_to_retry_those_that_a_worker_can_run_are_found() {
        let mut live_tasks = LiveTasks::default();
        let mut add = |id: u64, zone: &str| {
            let needs = [("zone".to_owned(), zone.to_owned())].into();
            let spec = Arc::new(TaskSpec { needs, ..TaskSpec::new("a", "") });
            let not_before = ClusterTime(1);
            let task = LiveTask {
                id: TaskId(id),
                spec,
                options: Default::default(),
                attempts: 1,
                not_before,
                assigned: None,
                setbacks: None,
            };
            live_tasks.insert(task, not_before);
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
            let spec = Arc::new(TaskSpec::new("a", ""));
            let setbacks =
                Some(Box::new(Setbacks { failures: 1, failed_on: vec![NodeId(id).into()], ..Setbacks::default() }));
            let not_before = ClusterTime(1);
            live_tasks.insert(
                LiveTask {
                    id: TaskId(id),
                    spec,
                    options: Default::default(),
                    attempts: 1,
                    not_before,
                    assigned: None,
                    setbacks,
                },
                now,
            );
        }
        let offer = WorkerOffer { slots: 1, kinds: ["a".to_owned()].into(), ..WorkerOffer::default() };
        let ready = live_tasks.ready(&[&offer], "").flat_map(|(_, tasks)| tasks.ranks());
        assert_eq!(ready.count(), 200);
    }
}
