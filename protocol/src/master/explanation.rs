//! The master's answer to the question why tasks wait. It asks the filter about every worker, and decides nothing.

use std::cell::LazyCell;

use super::candidates::{Candidates, Ground};
use super::decisions::UNDER_WAY_MAX;
use super::filter::{Applicant, Blame, Purpose};
use super::ledger::Holding;
use super::live_tasks::Wish;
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
        let ground = self.ground(time);
        let mut candidates = Candidates::new(ground);
        placement::isolate(ground, &mut candidates, 0);
        // The places that a job keeps depend on the order of its members, so only a placement finds them.
        let kept = LazyCell::new(|| placement::place(ground, &mut self.turns.clone(), UNDER_WAY_MAX).kept_places);
        let explain = |PendingTask { task, holds }| {
            let demand = ground.live_tasks.demand_of(&task, time);
            let time_limit = demand.wish().need.time_limit(&task.spec);
            let mut wait = judge_workers(task.id, Wish { time_limit, ..demand.wish() }, &mut candidates);
            wait.holds = with_own_holds(holds, task.id, demand.wish(), ground);
            if wait.may_start()
                && let Some(&(larger, need)) = demand.wish().need.job.and_then(|job| kept.get(&job))
            {
                let end = WaitEnd::after([Blocker::new(larger, need.kind.clone())]);
                wait.holds.push(TaskHold::until(HoldCode::JOB_KEPT, end));
            }
            wait
        };
        tasks.into_iter().map(explain).collect()
    }
}

/// Counts all workers by the answers of the filter.
fn judge_workers(id: TaskId, wish: Wish<'_>, candidates: &mut Candidates<'_>) -> TaskWait {
    let (workers, need) = (candidates.ground().workers, wish.need);
    let unserved = Applicant { wish, blame: Blame::unserved(wish, candidates.ground()), purpose: Purpose::Ordinary };
    let (ordinary, collecting) =
        (Applicant::new(wish, None, candidates).unwrap_or(unserved), Applicant::collecting(id, need, candidates));
    let collected = workers.collected().find(|(_, task)| task.id == id).map(|(node, _)| node);
    let earmarked = workers.earmarks().workers_of(id).to_vec();
    let mut wait = TaskWait { is_from_master: true, earmarked, ..TaskWait::new(id, need.kind.clone()) };
    for (&node, worker) in workers.iter() {
        let Some(offer) = worker.session.as_ref().map(|session| &session.offer) else { continue };
        let task = if collected == Some(node) { &collecting } else { &ordinary };
        let unfit = candidates.admit(task, node).err().filter(|it| it.is_never() || !is_on(Bug::WaitsWithoutReason));
        let group = wait.group(unfit, need);
        if let (Some(example), Some(unfit)) = (group.add(node, offer), unfit) {
            example.end = candidates.end_of(unfit, id, task, node);
            if matches!(unfit, Unfit::AVOIDED | Unfit::FAILING) {
                example.gpus = task.blame.barred_gpus(candidates.meet(node));
            }
        }
        match unfit {
            Some(Unfit::IN_USE) => group.note_amounts(need, &candidates.meet(node).free),
            Some(Unfit::PARENTS) => group.note_amounts(need, &offer.attainable()),
            _ => group.note_amounts(need, &offer.resources),
        }
    }
    wait
}

/// Completes the holds of the state with the facts that only the master has.
fn with_own_holds(mut holds: Vec<TaskHold>, id: TaskId, wish: Wish<'_>, ground: Ground<'_>) -> Vec<TaskHold> {
    let Ground { live_tasks, workers, now, .. } = ground;
    if live_tasks.reserved_for(id).is_some() {
        return vec![TaskHold::new(HoldCode::STARTING)];
    }
    let mut take = |code| holds.extract_if(.., |hold| hold.code == code).next();
    let due = take(HoldCode::NOT_DUE).and_then(|hold| hold.end.time).max(live_tasks.due_at(id));
    let is_job_full = take(HoldCode::JOB).is_some() || !live_tasks.job_room().has(wish.need.job);
    if is_job_full {
        let all = workers.values().flat_map(|worker| worker.ledger.iter());
        let members = all.filter(|holding| wish.need.job.is_some_and(|job| holding.is_member_of(job)));
        holds.push(TaskHold::until(HoldCode::JOB, WaitEnd::after(members.filter_map(Holding::blocker))));
    }
    if due > Some(now) {
        holds.push(TaskHold::until(HoldCode::NOT_DUE, WaitEnd::at(due)));
    }
    if wish.is_isolated {
        holds.push(TaskHold::until(HoldCode::SUSPECT, WaitEnd::at(live_tasks.patient_until(id, now))));
    }
    holds
}
