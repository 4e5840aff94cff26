//! The permits of tasks that find no worker, or that wait for another limit.

use std::assert_matches;

use super::deadlocks::{limited, under};
use super::*;
use tenure_state::dice::Dice;

impl World {
    fn queued(&mut self) -> Vec<TaskId> {
        self.pass(Duration::ZERO);
        (1..=40).map(TaskId).filter(|id| self.state.is_queued(*id)).collect()
    }

    fn contested(&self) -> Vec<TaskId> {
        self.state.waiting_tasks().contested().into_iter().flatten().collect()
    }

    fn pass_over(&mut self, task: TaskId) {
        self.master(MasterCommand::PassOver { task });
    }

    fn submit_under(&mut self, kind: &str, names: &[&str]) -> TaskId {
        self.submit_with(TaskSpec::new(kind, ""), under(names))
    }

    fn set_rate(&mut self, name: &str, starts: u32) {
        let limit = Limit { at_once: None, rate: Some(Rate { starts, per: Duration::from_secs(1) }) };
        self.client(Operation::Limit(LimitOperation::Set { name: name.into(), limit }));
    }
}

/// Returns a task on standby, and one of another kind that has passed its whole lane.
fn passed() -> (World, TaskId, TaskId) {
    let mut world = limited();
    world.offer(1, &["a", "b"]);
    let [scarce, ..] = [(); 20].map(|()| world.submit_under("b", &["one"]));
    assert_eq!(world.contested(), []);
    let other = world.submit_under("a", &["one"]);
    assert_eq!(world.contested(), [scarce]);
    world.pass_over(scarce);
    assert!(world.changes.contains(&ClusterChange::Due(other)));
    assert_eq!(world.queued(), [scarce, other]);
    world.reload();
    (world, scarce, other)
}

#[test]
fn a_grant_takes_the_permit_of_a_later_task_that_has_not_started() {
    let (mut world, scarce, _) = passed();
    let taken = |world: &World| world.state.parts().tasks.limit("one", world.now).map(|it| (it.taken, it.waiting));
    assert_eq!(taken(&world), Some((0, 21)));
    world.assign(scarce, 1);
    assert_eq!((world.queued(), taken(&world)), (vec![], Some((1, 20))));
}

#[test]
fn another_tenant_or_time_limit_passes_a_task_without_a_worker() {
    let mut of_tenant = task();
    of_tenant.needs.insert(tenure_state::migration::TENANT_LABEL.into(), "other".into());
    for rival in [of_tenant, TaskSpec { timeout: Duration::from_secs(7), ..task() }] {
        let mut world = limited();
        let offer = Offer::from(WorkerOffer {
            slots: 1,
            kinds: [task().kind].into(),
            resources: [("gpus", 1)].into_iter().collect(),
            build: Some(Build { speaks: Version::NEWEST, release: "1".into() }),
            ..WorkerOffer::default()
        });
        let (incarnation, ttl) = (Incarnation(1), Duration::from_mins(10));
        world.master(MasterCommand::OpenNode { node: NodeId(2), incarnation, offer: offer.into(), ttl });
        for spec in [task(), task(), rival] {
            let mut task = with_fields!(TaskDefinition { plan: under(&["one"]), ..spec.into() });
            task.options.resources.gpus = 1;
            world.client(Operation::submit(vec![task]));
        }
        assert_eq!((world.queued(), world.contested()), (vec![TaskId(1)], vec![TaskId(1)]));
        world.pass_over(TaskId(1));
        assert_eq!(world.queued(), [1, 3].map(TaskId));
    }
}

#[test]
fn a_task_that_has_missed_a_worker_keeps_the_next_permit() {
    let (mut world, scarce, other) = passed();
    let fence = world.assign(other, 1);
    world.submit_under("a", &["one"]);
    assert_matches!(world.assign_raw(scarce, 1, world.worker), Answer::Refused(_));
    world.reload();
    world.finish(other, fence, done(""));
    world.pass_over(scarce);
    assert_eq!((world.queued(), world.contested()), (vec![scarce], vec![]));
}

#[test]
fn a_task_that_waits_for_one_limit_is_passed_at_another_until_its_turn() {
    let mut world = limited();
    let (holder, fence) = world.begin(under(&["one"]));
    let both = world.submit_under("a", &["one", "two"]);
    let [first, _] = [(); 2].map(|()| world.begin(under(&["two"])));
    world.submit_under("a", &["one"]);
    world.submit_under("a", &["two"]);
    world.finish(holder, fence, done(""));
    assert_eq!(world.queued(), []);
    world.finish(first.0, first.1, done(""));
    assert_eq!(world.queued(), [both]);
}

#[test]
fn a_limit_keeps_one_permit_however_many_tasks_wait_for_another() {
    let mut world = limited();
    world.offer(1, &["a", "b"]);
    let holders = [(); 2].map(|()| world.begin(under(&["two"])));
    let [oldest, _] = ["a", "b"].map(|kind| world.submit_under(kind, &["one", "two"]));
    let (long, fence) = world.begin(under(&["one"]));
    let [scarce, other] = ["b", "a"].map(|kind| world.submit_under(kind, &["two"]));
    for (task, fence) in holders {
        world.finish(task, fence, done(""));
    }
    assert_eq!((world.queued(), world.contested()), (vec![scarce], vec![scarce]));
    world.pass_over(scarce);
    world.assign(other, 1);
    assert_matches!(world.assign_raw(scarce, 1, world.worker), Answer::Refused(_));
    world.reload();
    world.finish(long, fence, done(""));
    assert_eq!(world.queued(), [oldest]);
    world.pass_over(oldest);
    assert!(world.state.is_on_standby(oldest), "it has missed no worker");
}

#[test]
fn a_window_ends_although_its_last_start_is_kept() {
    let mut world = limited();
    world.set_rate("rate", 2);
    for _ in 0..2 {
        world.begin(under(&["rate"]));
    }
    world.submit_under("a", &["one", "rate"]);
    world.begin(under(&["one"]));
    for task in [(); 2].map(|()| world.submit_under("a", &["rate"])) {
        world.pass(Duration::from_secs(2));
        assert_eq!(world.queued(), [task]);
        world.assign(task, 1);
    }
}

#[test]
fn any_number_of_tasks_are_passed_and_few_refusals_bring_them_back() {
    let mut world = limited();
    let tasks = Vec::from_iter((0..100).map(|tenant| {
        let mut spec = task();
        spec.needs.insert(tenure_state::migration::TENANT_LABEL.into(), format!("t{tenant}"));
        world.submit_with(spec, under(&["one"]))
    }));
    let last = world.submit_under("a", &["one"]);
    for &task in &tasks {
        assert_eq!(world.contested(), [task]);
        world.pass_over(task);
    }
    world.assign(last, 1);
    for refused in [0, 1, 65] {
        world.assign_raw(tasks[refused], 1, world.worker);
    }
    assert!(!tasks.iter().any(|task| world.state.is_queued(*task)));
}

#[test]
fn a_task_that_has_missed_a_worker_does_not_wait_for_its_lane() {
    let mut world = limited();
    world.offer(1, &["a", "b"]);
    let scarce = [(); 2].map(|()| world.submit_under("b", &["two"]));
    scarce.into_iter().for_each(|task| world.pass_over(task));
    let [(other, fence), _] = [(); 2].map(|()| world.begin(under(&["two"])));
    world.assign_raw(scarce[0], 1, world.worker);
    world.finish(other, fence, done(""));
    assert_eq!(world.queued(), scarce);
}

#[test]
fn a_used_up_rate_holds_up_no_other_limit() {
    let mut world = limited();
    world.set_rate("rate", 1);
    let (holder, fence) = world.begin(under(&["one"]));
    world.submit_under("a", &["one", "rate"]);
    world.begin(under(&["rate"]));
    let other = world.submit_under("a", &["one"]);
    world.finish(holder, fence, done(""));
    assert_eq!(world.queued(), [other]);
}

#[test]
fn any_tasks_end_within_their_limits_across_the_raise() {
    let draw = |dice: &mut Dice| {
        let mut plan = under(&[(); 2].map(|()| ["one", "two", "rate", "free"][dice.below(4) as usize]));
        plan.limits.one_per = (dice.below(4) == 0).then(|| "k".into());
        plan
    };
    for seed in 0..12 {
        let (mut world, mut dice) = (World::with_version(Version::V8), Dice(seed));
        world.allow("one", 1);
        world.allow("two", 2);
        world.set_rate("rate", 2);
        world.start_job(JobSetting::MaxRunning(Some(2)), (0..8).map(|_| draw(&mut dice)).collect());
        for _ in 0..12 {
            let spec = TaskSpec { priority: dice.below(2) as i32, backoff: Duration::ZERO, ..task() };
            world.submit_with(spec, draw(&mut dice));
        }
        let has_ended = (0..1_000).any(|round| {
            if round == seed {
                world.upgrade();
            }
            take_any_step(&mut world, &mut dice);
            for (name, most) in [("one", 1), ("two", 2), ("rate", u64::MAX)] {
                let view = world.state.parts().tasks.limit(name, world.now).unwrap();
                assert!(view.taken <= most && view.started <= 2, "seed {seed}: {view:?}");
            }
            world.summary().pending + world.summary().assigned == 0
        });
        assert!(has_ended, "seed {seed}");
    }
}

fn take_any_step(world: &mut World, dice: &mut Dice) {
    world.advance(Duration::from_millis(200));
    let mut active = world.queued();
    active.extend(world.state.parts().tasks.assigned().iter().map(|task| task.id));
    let Some(&task) = active.get(dice.below(active.len().max(1) as u64) as usize) else { return };
    if let Some(fence) = world.state.parts().tasks.running_fence(task) {
        world.finish(task, fence, if dice.below(4) == 0 { failed("no", true) } else { done("") });
    } else if world.contested().contains(&task) && dice.below(4) > 0 {
        world.pass_over(task);
    } else {
        world.assign_raw(task, world.view(task).attempts + 1, world.worker);
    }
}
