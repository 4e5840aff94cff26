//! The quotas of prefixes. [`World`] computes their sums again after each command.

use super::*;
use tenure_state::dice::Dice;

fn quota_of(prefix: &str, bytes: Option<u64>) -> Operation {
    Operation::SetPrefixQuota { prefix: prefix.into(), bytes }
}

fn prefix_quota(state: &State) -> PrefixQuota {
    Vec::<PrefixQuota>::try_from(state.query(&Query::PrefixQuotas)).unwrap().remove(0)
}

/// Returns the bytes that the prefix `a` takes, or would take if it had a quota.
fn taken(state: &State) -> u64 {
    let mut copy = World::new();
    (copy.state, copy.now) = (state.clone(), state.time());
    let session = copy.register(Duration::from_secs(1));
    copy.request(session, Seq(1), Seq(1), quota_of("a", Some(1 << 20)));
    prefix_quota(&copy.state).taken
}

/// Returns an operation for each type of data with a name, except for tasks, jobs and keys.
fn named_data(world: &mut World) -> Vec<Operation> {
    let (session, value) = (world.register(Duration::from_mins(10)), Bytes::from(vec![0; 5_000]));
    let join = |set, count| {
        let action = ShardAction::Join { count, value: "n".into(), version: 1 };
        Operation::Shards(ShardOperation { set, session, action })
    };
    let kind = SetId::new(SetPurpose::Actors, "a");
    assert_eq!(world.client(join(kind.clone(), 64)), Answer::Ok);
    let message = NewMessage { body: value.clone(), is_call: false, once: None, keep: Duration::ZERO };
    let schedule = Box::new(ScheduleDefinition::new(Timing::Every(Duration::from_hours(1)), task().into()));
    let task = world.submit(task());
    let fence = world.assign(task, 1);
    vec![
        Operation::Right(RightOperation::Push { queue: "a".into(), value: value.clone(), priority: 0 }),
        Operation::Counter(CounterOperation::Add(Add { counter: "a".into(), by: 1, once: Some("once".into()) })),
        join(SetId::new(SetPurpose::Application, "a"), 4),
        Operation::Actors(ActorOperation {
            kind,
            action: ActorAction::Send { key: "k".into(), messages: vec![message], received: Vec::new() },
        }),
        Operation::Schedule(ScheduleOperation::Define { name: "a".into(), schedule, next: UnixTime(DATE + HOUR) }),
        Operation::Limit(LimitOperation::Set { name: "a".into(), limit: Limit { at_once: Some(1), rate: None } }),
        Operation::Report { task, fence, report: AttemptReport::Checkpoint(value.clone()) },
        Operation::Step { task, name: "signal".into(), action: StepAction::Signal(value) },
    ]
}

#[test]
fn the_sums_follow_any_work() {
    for seed in 0..20 {
        let (mut world, mut dice) = (World::dated(), Dice(seed));
        world.client(quota_of("a", Some(50_000)));
        world.start_job(JobSetting::Keep(Some(Duration::ZERO)), vec![TaskPlan::default(); 3]);
        for _ in 0..150 {
            let (id, name) = (TaskId(1 + dice.below(10)), ["a", "b", "j"][dice.below(3) as usize]);
            let value = vec![0_u8; dice.below(6_000) as usize];
            let spec = TaskSpec { retries: 0, ..TaskSpec::new(name, value.clone()) };
            match (dice.below(12), world.state.task_state(id)) {
                (0, _) => _ = world.client(quota_of(name, (dice.below(3) > 0).then_some(50_000))),
                (1, _) => _ = world.client(Operation::Put(Put::new(name, value))),
                (2, _) => _ = world.client(Operation::Submit(vec![spec])),
                (3, _) => {
                    let plan = TaskPlan { after: [id].into(), ..TaskPlan::default() };
                    world.client(Operation::SubmitPlanned { tasks: vec![spec], plans: [(0, plan)].into() });
                }
                (4, _) => world.pass(Duration::from_secs(5)),
                (5 | 6, Some(TaskState::Assigned { fence, .. })) => _ = world.finish(id, fence, failed("no", false)),
                (_, Some(TaskState::Assigned { fence, .. })) => _ = world.finish(id, fence, Outcome::done(value)),
                (_, Some(TaskState::Pending { .. })) => _ = world.assign_raw(id, 1, world.worker),
                _ => _ = world.client(Operation::Acknowledge(vec![id])),
            }
        }
        world.reload();
        world.pass(2 * bounds::STANDARD_KEEP);
        world.reload();
    }
}

#[test]
fn all_data_with_a_name_counts_whenever_the_quota_is_set() {
    for is_set_first in [true, false] {
        let mut world = World::dated();
        if is_set_first {
            world.client(quota_of("a", Some(1 << 20)));
        }
        for operation in named_data(&mut world) {
            let before = (world.state.bytes(), world.state.clone());
            assert!(!matches!(world.client(operation.clone()), Answer::Refused(_)), "{operation:?}");
            let growth = taken(&world.state) - taken(&before.1);
            assert!(growth > 0 && 2 * growth > world.state.bytes() - before.0, "{operation:?} counts {growth} bytes");
        }
        world.client(quota_of("a", Some(1 << 20)));
        world.reload();
        world.pass(2 * bounds::STANDARD_KEEP);
        world.reload();
    }
}

#[test]
fn a_full_prefix_refuses_named_data_since_version_10() {
    for version in [Version::V9, Version::V10] {
        let mut world = World::with_version(version);
        let operations = named_data(&mut world);
        world.client(quota_of("a", Some(0)));
        for operation in operations {
            let is_accepted_work = matches!(operation, Operation::Report { .. } | Operation::Step { .. });
            let answer = world.client(operation.clone());
            if version == Version::V9 || is_accepted_work {
                assert!(!matches!(answer, Answer::Refused(_)), "{operation:?}: {answer:?}");
            } else {
                assert_eq!(code_of(answer), RefusalCode::PREFIX_QUOTA, "{operation:?}");
            }
        }
        let before = prefix_quota(&world.state).taken;
        world.apply(Command::Raise { version: Version::V10 });
        assert_eq!(prefix_quota(&world.state).taken > before, version == Version::V9);
        world.reload();
    }
}

#[test]
fn running_attempts_cannot_fill_the_cluster() {
    let (mut world, large) = (World::dated(), Bytes::from(vec![0; MAX_VALUE]));
    world.client(Operation::SetQuota(Quota(64 << 20)));
    world.client(quota_of("a", Some(1 << 20)));
    let tasks = Vec::from_iter((0..80).map(|_| world.submit(task())));
    let attempts = Vec::from_iter(tasks.into_iter().map(|task| (task, world.assign(task, 1))));
    let checkpoint = |&(task, fence): &(TaskId, Fence)| {
        world.client(Operation::Report { task, fence, report: AttemptReport::Checkpoint(large.clone()) })
    };
    let refusal = attempts[40..].iter().map(checkpoint).find(|answer| *answer != Answer::Ok);
    assert_eq!(code_of(refusal.unwrap()), RefusalCode::PREFIX_QUOTA);

    for &(task, fence) in &attempts[..40] {
        world.finish(task, fence, Outcome::done(large.clone()));
    }
    assert_eq!(world.state.task_stage(attempts[0].0), Some(TaskStage::Done));
    assert_eq!(world.state.task_stage(attempts[39].0), Some(TaskStage::Failed));
    world.submit(TaskSpec::new("b", large));
}

#[test]
fn the_work_that_a_task_causes_has_its_submitter() {
    let mut world = World::dated();
    let mut parent = TaskDefinition::from(TaskSpec { retries: 0, ..task() });
    parent.options.on_failure = Some(TaskDefinition::from(task()).into());
    let open = Operation::Job(JobRef::new("job", None), JobAction::Open(Box::new(NewJob::new())));
    for mut operation in [Operation::submit(vec![parent]), open] {
        operation.set_submitter("ada");
        assert_eq!(operation.since(), Version::FLOOR);
        world.client(operation);
    }
    let job = world.change_job(JobAction::Add { first: 1, tasks: vec![JobTask::new(task().into(), "")] });
    assert_eq!(JobView::try_from(job).unwrap().submitter.as_deref(), Some("ada"));
    let (parent, mut child) = (TaskId(1), TaskDefinition::from(task()));
    let fence = world.assign(parent, 1);
    child.options.parent = Some(Parent { task: parent, fence });
    world.client(Operation::submit(vec![child]));
    world.client(Operation::Undo { task: parent, fence, by: Box::new(task()) });
    world.finish(parent, fence, failed("no", false));
    world.client(Operation::Replay(Box::new(Replay::new(vec![parent], ["a".to_owned()].into(), ReplayChoice::Named))));
    // The parent, a member, a child, a hook, an undo task and a replay.
    for id in 1..=6 {
        assert_eq!(world.details(TaskId(id)).definition.options.submitter.as_deref(), Some("ada"), "t{id}");
    }
}

#[test]
fn a_full_prefix_takes_effects_but_no_replays_and_no_runs() {
    let mut world = World::dated();
    let [dead, running] = [(); 2].map(|()| world.submit(task()));
    let fences = [dead, running].map(|id| world.assign(id, 1));
    world.client(quota_of("a", Some(0)));
    world.finish(dead, fences[0], failed("no", false));
    let effects = vec![TaskEffect::Put { key: "a".into(), value: "1".into() }];
    world.finish(running, fences[1], Outcome::Done { output: Bytes::new(), effects });
    assert_eq!(world.state.task_stage(running), Some(TaskStage::Done));

    let schedule = Box::new(ScheduleDefinition::new(Timing::Every(Duration::from_hours(1)), task().into()));
    world.client(Operation::Schedule(ScheduleOperation::Define {
        name: "s".into(),
        schedule,
        next: UnixTime(DATE + HOUR),
    }));
    let replay = Replay::new(vec![dead], ["a".to_owned()].into(), ReplayChoice::Named);
    for operation in [Operation::Replay(Box::new(replay)), Operation::Schedule(ScheduleOperation::Run("s".into()))] {
        assert_eq!(code_of(world.client(operation)), RefusalCode::PREFIX_QUOTA);
    }
}

#[test]
fn the_quotas_are_bounded() {
    let mut world = World::dated();
    for invalid in [quota_of("", Some(1)), quota_of("a", Some(u64::MAX))] {
        assert_eq!(code_of(world.client(invalid)), RefusalCode::PREFIX_SETTING);
    }
    for number in (0..bounds::MAX_PREFIX_QUOTAS).chain([0]) {
        assert_eq!(world.client(quota_of(&format!("{number}/"), Some(1))), Answer::Ok);
    }
    assert_eq!(code_of(world.client(quota_of("a", Some(1)))), RefusalCode::MANY_PREFIXES);
}
