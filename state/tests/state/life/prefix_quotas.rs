//! The quotas of prefixes. [`World`] computes their sums again after each command.

use super::*;
use state::dice::Dice;

fn quota_of(prefix: &str, bytes: Option<u64>) -> Operation {
    Operation::SetPrefixQuota { prefix: prefix.into(), bytes }
}

#[test]
fn the_sums_follow_any_work() {
    for seed in 0..20 {
        let (mut world, mut dice) = (World::with_version(Version::NEWEST), Dice(seed));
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
fn a_full_prefix_takes_effects_but_no_replays_and_no_runs() {
    let mut world = World::with_version(Version::NEWEST);
    let [dead, running] = [(); 2].map(|()| world.submit(task()));
    let fences = [dead, running].map(|id| world.assign(id, 1));
    world.client(quota_of("a", Some(0)));
    world.finish(dead, fences[0], failed("no", false));
    let effects = vec![TaskEffect::Put { key: "a".into(), value: "1".into() }];
    world.finish(running, fences[1], Outcome::Done { output: Bytes::new(), effects });
    assert_eq!(world.state.task_stage(running), Some(TaskStage::Done));

    let schedule = Box::new(ScheduleDefinition::new(Timing::Every(Duration::from_secs(3600)), task().into()));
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
    let mut world = World::with_version(Version::NEWEST);
    for invalid in [quota_of("", Some(1)), quota_of("a", Some(u64::MAX))] {
        assert_eq!(code_of(world.client(invalid)), RefusalCode::PREFIX_SETTING);
    }
    for number in (0..bounds::MAX_PREFIX_QUOTAS).chain([0]) {
        assert_eq!(world.client(quota_of(&format!("{number}/"), Some(1))), Answer::Ok);
    }
    assert_eq!(code_of(world.client(quota_of("a", Some(1)))), RefusalCode::MANY_PREFIXES);
}
