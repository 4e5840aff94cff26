//! Explains why tasks wait, for example for `tenure explain`. It makes no decision.
//!
//! For one task, the result may be that three workers lack its handler, and that a fourth has no free slot until a
//! certain task ends. Such a result, a `TaskWait`, has two parts:
//!
//! * `judge_workers` finds the reason why each worker cannot take the task, an `Unfit`. It asks the same *filter* that
//!   a real placement asks (`Candidates::admit`), so the explanation agrees with the master's decisions.
//! * `with_own_holds` lists the *holds*, the reasons that depend on no worker, such as the limit of the task's job.
//!
//! Where possible, a reason has a `WaitEnd`, which says that it ends at a time, or when certain tasks (*blockers*) have
//! ended.
//!
//! The filter judges a task by its *class*: its requirements, and the workers that it avoids after failures. A
//! `PlacementRequest` adds a `Blame` to the class, which records the workers and GPUs at which similar tasks have
//! failed.
//!
//! A task that needs many resources, such as eight GPUs, may have an *earmark*: a worker sets these resources aside for
//! it as they become free. Once the worker has *collected* all eight, the filter judges the task differently there.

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
    /// Returns the reasons why each of these tasks waits. A task comes with the holds that the replicated state knows.
    pub(super) fn explain(&mut self, now: Nanos, tasks: Vec<PendingTask>) -> Vec<TaskWait> {
        // Update the indexes of the workers, as a placement would. The index of resources is built only on demand.
        let time = self.clock.time(now);
        if tasks.iter().any(|pending| pending.task.options.resources().is_some()) {
            self.workers.index_resources();
        }
        self.workers.refresh(time);
        let cluster = self.cluster_view(time);
        let mut candidates = Candidates::new(cluster);
        // A task that may have killed workers must run in isolation, so some workers get no new tasks. Mark these
        // workers in `candidates`. With a limit of zero, no task is placed.
        placement::isolate(cluster, &mut candidates, /* limit */ 0);

        // Suppose that a job may start one more member, and that its next member waits for eight GPUs. The job can keep
        // that place for it, so smaller members wait although a worker is free. `kept_places` maps each such job to the
        // larger member. Only a dry run of a placement can tell, so one is made if a task below needs it. It works on a
        // copy of `turns`, the state of fair scheduling.
        let kept_places =
            LazyCell::new(|| placement::place(cluster, &mut self.turns.clone(), UNDER_WAY_MAX).kept_places);

        let explain = |PendingTask { task, holds }| {
            let class = cluster.live_tasks.class_of(&task, time);
            let time_limit = class.to_ref().requirements.time_limit(&task.spec);
            let mut wait = judge_workers(task.id, TaskClassRef { time_limit, ..class.to_ref() }, &mut candidates);
            wait.holds = with_own_holds(holds, task.id, class.to_ref(), cluster);
            // If nothing else keeps the task from starting, its job may be waiting for a larger member.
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

    // Build the request for the filter. `new` returns `None` if no worker can run the task at all. The user still needs
    // each worker's reason, so a request that compares no workers is used then.
    let without_suitable_worker = PlacementRequest {
        class,
        blame: Blame::unserved(class, candidates.cluster_view()),
        purpose: GrantPurpose::Ordinary,
    };
    let ordinary = PlacementRequest::new(class, None, candidates).unwrap_or(without_suitable_worker);

    // If a worker has collected all resources of the task's earmark, that worker is asked with another request.
    let collecting = PlacementRequest::collecting(id, requirements, candidates);
    let worker_with_resources = workers.collected().find(|(_, task)| task.id == id).map(|(node, _)| node);

    let earmarked = workers.earmarks().workers_of(id).to_vec();
    let mut wait = TaskWait::new(id, requirements.kind.clone());
    (wait.is_from_master, wait.earmarked) = (true, earmarked);

    // Put each worker that has a session into the group of its reason. The reason is `None` if it could take the task.
    for (&node, worker) in workers.iter() {
        let Some(offer) = worker.session.as_ref().map(|session| &session.offer) else { continue };
        let request = if worker_with_resources == Some(node) { &collecting } else { &ordinary };
        // Only a deliberate bug drops a reason here. It keeps just the permanent ones (`is_never`).
        let unfit = candidates.admit(request, node).err().filter(|it| it.is_never() || !is_on(Bug::WaitsWithoutReason));
        let group = wait.group(unfit, requirements);
        // `add` returns an entry if the group lists this worker as an example. Only such workers get details.
        if let (Some(example), Some(unfit)) = (group.add(node, offer), unfit) {
            example.end = candidates.end_of(unfit, id, request, node);
            // This task (`AVOIDED`) or similar ones (`FAILING`) have failed there, so name the GPUs that it may not
            // use.
            if matches!(unfit, Unfit::AVOIDED | Unfit::FAILING) {
                example.gpus = request.blame.barred_gpus(candidates.examine(node));
            }
        }
        // The group reports the largest amounts of resources that one of its workers has for the task.
        match unfit {
            // Running attempts hold the resources, so report what is free.
            Some(Unfit::IN_USE) => group.note_amounts(requirements, &candidates.examine(node).free),
            // Parents hold them while they wait for their children, so report what can become free without them.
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
    // If a grant of the task is already in flight through the log, no other reason applies.
    if live_tasks.reserved_for(id).is_some() {
        return vec![TaskHold::new(HoldCode::STARTING)];
    }

    let mut remove_hold = |code| holds.extract_if(.., |hold| hold.code == code).next();
    // Both the state and the master may know of a start time or a full job. Remove the state's hold, and add one that
    // combines the two.
    let due = remove_hold(HoldCode::NOT_DUE).and_then(|hold| hold.end.time).max(live_tasks.due_at(id));
    let is_job_full = remove_hold(HoldCode::JOB).is_some() || !live_tasks.job_room().has(class.requirements.job);
    if is_job_full {
        // The task waits for the running members of its job. A worker's `ledger` lists its attempts.
        let all = workers.values().flat_map(|worker| worker.ledger.iter());
        let members = all.filter(|holding| class.requirements.job.is_some_and(|job| holding.is_member_of(job)));
        holds.push(TaskHold::until(HoldCode::JOB, WaitEnd::after(members.filter_map(LedgerEntry::blocker))));
    }
    if due > Some(now) {
        holds.push(TaskHold::until(HoldCode::NOT_DUE, WaitEnd::at(due)));
    }
    // The task may have killed workers, so it waits for a worker on which nothing else is starting.
    if class.is_isolated {
        holds.push(TaskHold::until(HoldCode::SUSPECT, WaitEnd::at(live_tasks.avoidance_end(id, now))));
    }
    holds
}
