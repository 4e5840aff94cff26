//! The order under a limit, and the permits of tasks that cannot start (D13).

use super::*;

fn limited(world: &mut World, spec: TaskSpec) -> TaskId {
    let limits = TaskLimits { names: ["one".to_owned()].into(), one_per: None };
    world.submit_with(spec, TaskPlan { limits, ..TaskPlan::default() })
}

fn one_at_once() -> World {
    let mut world = World::dated();
    let limit = Limit { at_once: Some(1), rate: None };
    world.client(Operation::Limit(LimitOperation::Set { name: "one".into(), limit }));
    world
}

/// Runs the task that has the permit, and returns it.
fn run_next(world: &mut World) -> TaskId {
    let id = world.state.waiting_tasks().ids().next().expect("a task has the permit");
    let fence = world.assign(id, 1);
    world.finish(id, fence, done(""));
    id
}

#[test]
fn tenants_take_turns_and_each_has_its_oldest_task_first() {
    let mut world = one_at_once();
    for tenant in [["large"; 8].as_slice(), &["small"; 2]].concat() {
        let mut spec = task();
        spec.needs.insert(tenure_state::migration::TENANT_LABEL.into(), tenant.into());
        limited(&mut world, spec);
    }
    world.reload();
    let order: Vec<u64> = (0..10).map(|_| run_next(&mut world).0).collect();
    assert_eq!(order, [1, 2, 3, 9, 4, 10, 5, 6, 7, 8]);
}

#[test]
fn an_old_task_runs_although_higher_priorities_never_cease() {
    let mut world = one_at_once();
    let urgent = || TaskSpec { priority: 5, ..task() };
    limited(&mut world, urgent());
    let old = limited(&mut world, task());
    let passed = (0..100).position(|_| {
        limited(&mut world, urgent());
        world.reload();
        run_next(&mut world) == old
    });
    assert!(passed.is_some_and(|passed| passed > 0), "{passed:?}");
}

#[test]
fn a_task_that_no_worker_can_run_holds_no_permit() {
    let mut world = one_at_once();
    let far = TaskSpec { needs: [("zone".to_owned(), "far".to_owned())].into(), ..task() };
    let tasks = [TaskSpec::new("b", ""), far, task()].map(|spec| limited(&mut world, spec));
    let admitted = |world: &World| tasks.map(|task| world.state.is_queued(task));
    assert_eq!(admitted(&world), [false, false, true]);

    world.offer(2, &["b"]);
    world.client(Operation::Pause(PauseOperation::DrainWorker(NodeId(1))));
    world.expire();
    world.reload();
    assert_eq!(admitted(&world), [true, false, false]);
}

#[test]
fn no_command_does_work_for_the_whole_backlog_of_a_resumed_kind() {
    let mut world = World::dated();
    world.client(Operation::Pause(PauseOperation::PauseKind("a".into())));
    let plan = |place: u32| {
        let limits = TaskLimits { one_per: Some(format!("k{place}")), ..TaskLimits::default() };
        (place, TaskPlan { limits, ..TaskPlan::default() })
    };
    world.client(Operation::SubmitPlanned { tasks: vec![task(); 600], plans: (0..600).map(plan).collect() });
    world.client(Operation::Pause(PauseOperation::ResumeKind("a".into())));
    (0..10).for_each(|_| drop(world.client(put("k", "v", Expect::Any))));
    let counts = [(); 3].map(|()| {
        let before = world.state.waiting_tasks().len();
        world.expire();
        world.state.waiting_tasks().len() - before
    });
    assert!(counts.iter().all(|count| *count < 600) && counts.iter().sum::<usize>() == 600, "{counts:?}");
}
