//! The search for tasks that wait for each other.

use std::assert_matches;
use std::collections::BTreeMap;

use super::*;
use tenure_state::coverage::sized;
use tenure_state::dice::Dice;

/// Returns a cluster with the limits `one` and `two`, which let this many tasks run concurrently.
pub(super) fn limited() -> World {
    let mut world = World::dated();
    world.upgrade();
    world.allow("one", 1);
    world.allow("two", 2);
    world
}

pub(super) fn under(names: &[&str]) -> TaskPlan {
    let names = names.iter().map(|name| (*name).to_owned()).collect();
    TaskPlan { limits: TaskLimits { names, one_per: None }, ..TaskPlan::default() }
}

impl World {
    pub(super) fn allow(&mut self, name: &str, at_once: u32) {
        let limit = Limit { at_once: Some(at_once), rate: None };
        self.client(Operation::Limit(LimitOperation::Set { name: name.into(), limit }));
    }

    pub(super) fn begin(&mut self, plan: TaskPlan) -> (TaskId, Fence) {
        let task = self.submit_with(task(), plan);
        (task, self.assign(task, 1))
    }

    pub(super) fn wait_for(&mut self, (task, fence): (TaskId, Fence), other: Option<TaskId>) {
        assert_eq!(self.client(Operation::Report { task, fence, report: AttemptReport::Awaits(other) }), Answer::Ok);
    }

    fn wait_for_child(&mut self, parent: (TaskId, Fence), plan: TaskPlan) {
        let child = self.submit_with(task(), plan);
        self.wait_for(parent, Some(child));
    }

    pub(super) fn causes(&self) -> Vec<DeadlockCause> {
        self.state.stalls("").deadlocks.into_iter().map(|found| found.cause).collect()
    }
}

#[test]
fn a_limit_is_deadlocked_only_while_all_its_holders_wait_for_it() {
    let mut world = limited();
    let [first, second] = [(); 2].map(|()| world.begin(under(&["two"])));
    world.wait_for_child(first, under(&["two"]));
    world.wait_for_child(second, under(&["one"]));
    assert_eq!(world.causes(), []);
    world.wait_for_child(second, under(&["two"]));
    world.reload();
    assert_eq!(world.causes(), [DeadlockCause::Limit("two".into())]);
    assert_eq!(world.state.stalls("b"), Stalls::default());
    world.allow("two", 3);
    assert_eq!(world.causes(), []);
}

#[test]
fn a_wait_ends_when_it_is_given_up_and_with_its_attempt() {
    let mut world = limited();
    let parent = world.begin(keyed());
    world.wait_for_child(parent, keyed());
    assert_eq!(world.causes(), [DeadlockCause::OnePer("k".into())]);
    world.wait_for(parent, None);
    assert_eq!(world.causes(), []);
    world.wait_for_child(parent, TaskPlan { after: [parent.0].into(), ..TaskPlan::default() });
    assert_eq!(world.causes(), [DeadlockCause::Ends]);
    world.release(parent.0, parent.1, ReleaseCause::HandedBack);
    assert_eq!(world.causes(), []);
}

#[test]
fn a_child_is_stuck_only_behind_a_task_that_collects_the_permit_of_its_parent() {
    let mut world = limited();
    let [(holder, fence), other] = [(); 2].map(|()| world.begin(under(&["two"])));
    world.submit_with(task(), under(&["one", "two"]));
    let parent = world.begin(under(&["one"]));
    world.wait_for_child(parent, under(&["two"]));
    assert_eq!(world.causes(), []);
    world.finish(holder, fence, done(""));
    assert_eq!(world.causes(), [], "the child gets the second permit");
    world.wait_for(other, Some(parent.0));
    assert_matches!(world.causes()[..], [DeadlockCause::Limit(_), ..]);
}

#[test]
fn a_prefix_learns_of_its_own_task_behind_the_deadlock_of_another() {
    let mut world = limited();
    world.worker = world.offer(2, &["a", "line", "plan", "runs", "free"]);
    let parent = world.begin(under(&["one"]));
    world.wait_for_child(parent, under(&["one"]));
    let after = TaskPlan { after: [parent.0].into(), ..TaskPlan::default() };
    let stuck = [("runs", TaskPlan::default()), ("line", under(&["one"])), ("plan", after)]
        .map(|(kind, plan)| (world.submit_with(TaskSpec::new(kind, ""), plan), kind));
    let fence = world.assign(stuck[0].0, 1);
    world.wait_for((stuck[0].0, fence), Some(parent.0));
    world.submit_with(TaskSpec::new("free", ""), under(&["two"]));

    for (task, kind) in stuck {
        assert_eq!(
            world.state.stalls(kind),
            with_fields!(Stalls { blocked: Some((task, kind.into())), ..Stalls::default() })
        );
    }
    assert_eq!(world.state.stalls("free"), Stalls::default());
    assert_eq!((world.causes().len(), world.state.stalls("").blocked), (1, None));
    world.wait_for(parent, None);
    assert!(stuck.iter().all(|(_, kind)| world.state.stalls(kind) == Stalls::default()));
}

#[test]
fn a_reported_deadlock_lasts_and_work_that_has_stopped_is_reported() {
    let mut stopped = 0;
    let (seeds, some) = sized((90, 15..75), (300, 50..250));
    for seed in 0..seeds {
        let (mut world, mut dice) = (limited(), Dice(seed));
        let mut open = Vec::new();
        for _ in 0..8 {
            let mut plan = under(&Vec::from_iter(["one", "two"].into_iter().filter(|_| dice.below(3) == 0)));
            plan.limits.one_per = (dice.below(4) == 0).then(|| "k".into());
            plan.after = open.iter().copied().filter(|_| dice.below(12) == 0).collect();
            open.push(world.submit_with(task(), plan));
        }
        let waits: BTreeMap<_, _> =
            open.iter().map(|task| (*task, open.get(dice.below(24) as usize).copied())).collect();
        let mut reported = Vec::new();
        // Each task takes two steps, and each round makes at least one that is possible.
        for _ in 0..2 * open.len() {
            for task in open.clone() {
                let is_free = waits[&task].is_none_or(|other| !open.contains(&other));
                if world.state.is_queued(task) {
                    let fence = world.assign(task, 1);
                    world.wait_for((task, fence), waits[&task]);
                } else if let Some(fence) = world.state.parts().tasks.running_fence(task).filter(|_| is_free) {
                    world.finish(task, fence, done(""));
                    world.expire();
                    open.retain(|other| *other != task);
                }
                reported.extend(world.state.stalls("").deadlocks.iter().map(|found| found.task));
            }
        }
        assert!(reported.iter().all(|task| open.contains(task)), "seed {seed}: {reported:?} went on");
        assert_eq!(world.causes().is_empty(), open.is_empty(), "seed {seed}: {open:?} are left");
        stopped += u32::from(!open.is_empty());
    }
    assert!(some.contains(&stopped), "{stopped}");
}
