//! Keeps the master's records of failing workers up to date.
//!
//! Suppose that worker A lacks a program, so every `resize` task fails there immediately, while such tasks succeed
//! elsewhere. A is always free, and would attract most of these tasks. So the master keeps a *fault*: a record of the
//! failures of a *work* (a group of similar tasks) at a *place* (a worker or a GPU). Once the place counts as *failing*
//! for that work, it gets only an occasional task as a probe. The module `faults` has the rules for that verdict.
//!
//! This file has the methods of `Master` that maintain the faults:
//!
//! * `learn` and `learn_timeout` record how an attempt has ended at its *site*: its worker, with the GPUs that it used.
//! * `review_faults` runs periodically. It drops old faults, and finds the places that are due for a probe.
//! * `survey_faults` then looks up the sites at which the works with faults are running, so that a placement can
//!   compare a free worker with these sites.
//! * `end_blamed_earmarks` frees resources that are reserved for a task at a worker that it must avoid.
//!
//! The flag `has_faults_to_note` makes the master check later whether the log must record that a worker has begun or
//! ceased to fail.

use super::{FAULT_TIMEOUT, key_of};
use crate::master::candidates::Candidates;
use crate::master::filter::PlacementRequest;
use crate::master::machine::Master;
use crate::types::{ClusterTime, Fence, NodeId, TaskId};
use tenure_state::{LiveTask, Outcome, ReleaseCause, Site, Suspension};

impl Master {
    /// Records the success or failure of an attempt that still has its grant.
    pub(in crate::master) fn learn(&mut self, task: TaskId, outcome: &Outcome, now: ClusterTime) {
        let Some((task, grant, _)) = self.live_tasks.granted(task) else { return };
        let site = site_of(task, grant.node);
        match outcome {
            // An attempt that has run up to a wait or a restart shows that the site works, as a result does.
            Outcome::Done { .. }
            | Outcome::Suspended(Suspension::Wait(_) | Suspension::Any(_) | Suspension::Restart(_)) => {
                self.faults.on_done(task, site)
            }
            // The reason for the pause may be the same at every worker, so it says nothing about this one.
            Outcome::Suspended(Suspension::Pause(_) | Suspension::Hold(_)) => {}
            // A decline says nothing about the work, because its other tasks may need other directories.
            Outcome::Declined { .. } => {}
            Outcome::Failed { message, .. } | Outcome::Faulted { message, .. } => {
                self.faults.on_failed(task, site, message, now)
            }
        }
        self.has_faults_to_note |= !self.faults.is_empty();
    }

    /// Records a failure if the master has taken this attempt back because it exceeded its time limit.
    pub(in crate::master) fn learn_timeout(&mut self, task: TaskId, fence: Fence, now: ClusterTime) {
        // `releases` has the attempts that the master has decided to take back, each with the cause.
        if self.releases.get(&(task, fence)) == Some(&ReleaseCause::TimedOut)
            && let Some((task, grant, _)) = self.live_tasks.granted(task)
        {
            self.faults.on_failed(task, site_of(task, grant.node), "it ran longer than it may", now);
        }
    }

    /// Forgets the faults that no longer matter, and schedules a survey for the remaining ones.
    pub(in crate::master) fn review_faults(&mut self, now: ClusterTime) {
        self.has_faults_to_note |= !self.faults.is_empty();
        self.faults.by_work.retain_mut(|(_, work)| {
            // Drop the faults of this work that have lapsed, and that no unfinished task refers to.
            work.places.retain(|_, fault| {
                // `retries` has the tasks that have failed here and may run again. Drop the finished ones from the
                // front. It only matters whether any unfinished task is left.
                while fault.retries.first().is_some_and(|&task| self.live_tasks.item(task).is_none()) {
                    fault.retries.pop_first();
                }
                // Keep the record for a while after the place has stopped counting as failing, so that one more failure
                // is enough to make it count again.
                !fault.retries.is_empty() || now < fault.lapses_at() + FAULT_TIMEOUT
            });
            // `unproven` has the places with a failure since the last success of the work. Forget the dropped ones.
            work.unproven.retain(|place| work.places.contains_key(place));

            // List the failing workers that are due for a probe.
            let due = work.places.iter().filter(|(_, fault)| fault.is_failing(now) && fault.probe_at <= now);
            work.to_probe = due.map(|(place, _)| place.worker).collect();

            // Keep the work only while it has a fault.
            !work.places.is_empty()
        });
        self.faults.needs_survey = !self.faults.is_empty();
    }

    /// Finds the sites at which the works with faults are running, if a survey is due. It visits all workers, so that
    /// no placement has to.
    pub(in crate::master) fn survey_faults(&mut self) {
        if !std::mem::take(&mut self.faults.needs_survey) {
            return;
        }
        self.faults.by_work.iter_mut().for_each(|(_, work)| work.running.clear());
        for (&worker, state) in self.workers.iter() {
            // The ledger lists the attempts of the worker. `key_of` tells to which work an attempt belongs, and only a
            // work with faults is found.
            for attempt in state.ledger.iter() {
                if let Some(work) = self.faults.find_mut(|| key_of(&attempt.requirements)) {
                    work.running.insert(Site { worker, gpus: attempt.gpus }, attempt.task);
                }
            }
        }
    }

    /// Ends each earmark (reservation) whose resources are all free, but whose task has come to avoid that worker
    /// because of faults. The task will not start there, so the earmark would only block other works.
    pub(in crate::master) fn end_blamed_earmarks(&mut self, now: ClusterTime) {
        if self.faults.is_empty() {
            return;
        }
        self.workers.refresh(now);
        let mut candidates = Candidates::new(self.cluster_view(now));
        // `collected` has the tasks whose reserved resources are all free, each with its worker. Each task is checked
        // as in a placement: `blame` is the rule that keeps a task away from the places at which its work fails, and
        // `may_collect` is false if that rule bars the worker, or all its free GPUs.
        let blamed = self.workers.collected().filter(|&(node, task)| {
            let PlacementRequest { blame, .. } = PlacementRequest::collecting(task.id, &task.requirements, &candidates);
            !blame.may_collect(candidates.examine(node))
        });
        for (node, task) in blamed.map(|(node, task)| (node, task.id)).collect::<Vec<_>>() {
            self.workers.end_earmark(node, task);
        }
    }
}

fn site_of(task: &LiveTask, worker: NodeId) -> Site {
    Site { worker, gpus: task.options.gpus_of(task.attempts) }
}
