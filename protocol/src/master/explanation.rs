//! The explanation of why tasks wait. The master asks the filter, which accepts or refuses a worker for a task, about
//! every worker and reports the reasons, without making any decision.
//!
//! For example, the result for one task may be that three workers lack its handler, and that a fourth has no free slot
//! until a certain task ends. A *hold* is a reason that does not depend on a worker, such as the limit of the task's
//! job.
//!
//! `explain` calls `judge_workers` and `with_own_holds` for each task. The filter gets a `PlacementRequest`, which
//! combines the task's class, the tasks that the scheduler treats alike, with its `Blame`, the record of where such
//! tasks have failed. It returns an `Unfit` as the reason for a rejection. A `WaitEnd` says when a reason will end: at
//! a time, or after certain tasks (*blockers*) have ended. A task has *collected* its resources when its earmark at a
//! worker covers its whole request.

use std::cell::LazyCell;

use super::candidates::{Candidates, ClusterView};
use super::decisions::UNDER_WAY_MAX;
use super::filter::{Blame, GrantPurpose, PlacementRequest};
use super::ledger::LedgerEntry;
use super::live_tasks::TaskClassRef;
use super::machine::Master;
use super::placement;
use crate::mutants::{Bug, is_on};
use crate::types::{Nanos, TaskId};
use crate::waits::{Blocker, HoldCode, PendingTask, TaskHold, TaskWait, Unfit, WaitEnd};

impl Master {
    pub(super) fn explain(&mut self, now: Nanos, tasks: Vec<PendingTask>) -> Vec<TaskWait> {
        let time = self.clock.time(now);
        if tasks.iter().any(|pending| pending.task.options.resources().is_some()) {
            self.workers.index_resources();
        }
        self.workers.refresh(time);
        let cluster = self.cluster_view(time);
        let mut candidates = Candidates::new(cluster);
        // This places nothing. It only closes the workers that are set aside for tasks that may have killed workers.
        placement::isolate(cluster, &mut candidates, 0);
        // A job reserves places under its limit for larger members. That depends on the order of its members, so only a
        // dry run of a placement can find these places.
        let kept_places =
            LazyCell::new(|| placement::place(cluster, &mut self.turns.clone(), UNDER_WAY_MAX).kept_places);
        let explain = |PendingTask { task, holds }| {
            let class = cluster.live_tasks.class_of(&task, time);
            let time_limit = class.to_ref().requirements.time_limit(&task.spec);
            let mut wait = judge_workers(task.id, TaskClassRef { time_limit, ..class.to_ref() }, &mut candidates);
            wait.holds = with_own_holds(holds, task.id, class.to_ref(), cluster);
            if wait.may_start()
                && let Some(&(larger, requirements)) =
                    class.to_ref().requirements.job.and_then(|job| kept_places.get(&job))
            {
                let end = WaitEnd::after([Blocker::new(larger, requirements.kind.clone())]);
                wait.holds.push(TaskHold::until(HoldCode::JOB_KEPT, end));
            }
            wait
        };
        tasks.into_iter().map(explain).collect()
    }
}

/// Asks the filter about every worker, and groups the workers by the reason for which they are rejected.
fn judge_workers(id: TaskId, class: TaskClassRef<'_>, candidates: &mut Candidates<'_>) -> TaskWait {
    let (workers, requirements) = (candidates.cluster_view().workers, class.requirements);
    // `unserved` is the fallback if no worker can run the task at all. `collecting` applies only at the worker where
    // the task's earmark has collected all its resources. `ordinary` applies at all other workers.
    let unserved = PlacementRequest {
        class,
        blame: Blame::unserved(class, candidates.cluster_view()),
        purpose: GrantPurpose::Ordinary,
    };
    let (ordinary, collecting) = (
        PlacementRequest::new(class, None, candidates).unwrap_or(unserved),
        PlacementRequest::collecting(id, requirements, candidates),
    );
    let collected = workers.collected().find(|(_, task)| task.id == id).map(|(node, _)| node);
    let earmarked = workers.earmarks().workers_of(id).to_vec();
    let mut wait = TaskWait::new(id, requirements.kind.clone());
    (wait.is_from_master, wait.earmarked) = (true, earmarked);
    for (&node, worker) in workers.iter() {
        let Some(offer) = worker.session.as_ref().map(|session| &session.offer) else { continue };
        let request = if collected == Some(node) { &collecting } else { &ordinary };
        let unfit = candidates.admit(request, node).err().filter(|it| it.is_never() || !is_on(Bug::WaitsWithoutReason));
        let group = wait.group(unfit, requirements);
        // `add` returns an entry if the group lists this worker as an example. Only such workers get details.
        if let (Some(example), Some(unfit)) = (group.add(node, offer), unfit) {
            example.end = candidates.end_of(unfit, id, request, node);
            if matches!(unfit, Unfit::AVOIDED | Unfit::FAILING) {
                example.gpus = request.blame.barred_gpus(candidates.examine(node));
            }
        }
        match unfit {
            Some(Unfit::IN_USE) => group.note_amounts(requirements, &candidates.examine(node).free),
            Some(Unfit::PARENTS) => group.note_amounts(requirements, &offer.attainable()),
            _ => group.note_amounts(requirements, &offer.resources),
        }
    }
    wait
}

/// Adds the facts that only the master knows to the holds that the replicated state has reported.
fn with_own_holds(
    mut holds: Vec<TaskHold>,
    id: TaskId,
    class: TaskClassRef<'_>,
    cluster: ClusterView<'_>,
) -> Vec<TaskHold> {
    let ClusterView { live_tasks, workers, now, .. } = cluster;
    if live_tasks.reserved_for(id).is_some() {
        return vec![TaskHold::new(HoldCode::STARTING)];
    }
    let mut take = |code| holds.extract_if(.., |hold| hold.code == code).next();
    // Both the state and the master may know of a start time or a full job. Remove the state's hold, and add one that
    // combines the two.
    let due = take(HoldCode::NOT_DUE).and_then(|hold| hold.end.time).max(live_tasks.due_at(id));
    let is_job_full = take(HoldCode::JOB).is_some() || !live_tasks.job_room().has(class.requirements.job);
    if is_job_full {
        let all = workers.values().flat_map(|worker| worker.ledger.iter());
        let members = all.filter(|holding| class.requirements.job.is_some_and(|job| holding.is_member_of(job)));
        holds.push(TaskHold::until(HoldCode::JOB, WaitEnd::after(members.filter_map(LedgerEntry::blocker))));
    }
    if due > Some(now) {
        holds.push(TaskHold::until(HoldCode::NOT_DUE, WaitEnd::at(due)));
    }
    if class.is_isolated {
        holds.push(TaskHold::until(HoldCode::SUSPECT, WaitEnd::at(live_tasks.avoidance_end(id, now))));
    }
    holds
}
