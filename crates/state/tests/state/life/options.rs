//! The options of tasks, as they are given and as earlier releases write them.

use std::assert_matches;

use super::*;

fn of_tenant(tenant: &str) -> Options {
    with_fields!(Options { tenant: Some(tenant.into()), ..Options::new() })
}

/// Returns options that no old form can hold.
fn numbered() -> Options {
    with_fields!(Options { is_detached: true, ..of_tenant("ada") })
}

/// Returns each operation that carries a definition.
fn carriers(options: Options, plan: TaskPlan, fence: Fence) -> [Operation; 3] {
    let definition = with_fields!(TaskDefinition { plan, options, ..task().into() });
    let schedule = Box::new(ScheduleDefinition::new(Timing::Every(Duration::from_mins(1)), definition.clone()));
    [
        Operation::submit(vec![definition.clone()]),
        Operation::Schedule(ScheduleOperation::Define { name: "s".into(), schedule, next: UnixTime(u64::MAX / 2) }),
        Operation::AddUndo { task: TaskId(1), fence, by: Box::new(definition) },
    ]
}

/// Returns the options of the three tasks that come from the carriers.
fn carried(options: Options) -> [Options; 3] {
    let mut world = World::dated();
    let first = world.submit(task());
    let fence = world.assign(first, 1);
    for operation in carriers(options, TaskPlan::default(), fence) {
        world.client(operation);
    }
    world.reload();
    world.client(Operation::Schedule(ScheduleOperation::Run("s".into())));
    world.finish(first, fence, failed("no", false));
    world.reload();
    [2, 3, 4].map(|task| world.details(TaskId(task)).definition.options)
}

fn submit(world: &mut World, spec: TaskSpec, place: u32, options: Options) -> Answer {
    world.client(Operation::SubmitWith {
        tasks: vec![spec],
        plans: [].into(),
        options: [(place, options.into())].into(),
    })
}

/// Returns the task as the master gets it with its first grant.
fn granted(world: &mut World, task: TaskId) -> LiveTask {
    world.assign(task, 1);
    world.state.master_view(Epoch(1)).tasks.into_iter().find(|live| live.id == task).unwrap()
}

#[test]
fn options_outlast_a_snapshot_and_reach_the_master_whatever_the_size_of_the_input() {
    let given = with_fields!(Options { trace: Some("00-1".into()), replay_of: Some(TaskId(9)), ..numbered() });
    for size in [0, tenure_state::wire::MAX_VALUE] {
        let mut world = World::dated();
        submit(&mut world, TaskSpec::new("a", vec![7; size]), 0, given.clone());
        world.reload();
        let need = Requirements::of(&task()).for_tenant(Some("ada"));
        assert_eq!(world.state.waiting_tasks().queue(&need).map(|queue| queue.len()), Some(1));
        assert_eq!(granted(&mut world, TaskId(1)).options.unpack(), given);
        world.reload();
    }
}

#[test]
fn a_module_has_its_own_entry_which_is_not_sent_to_the_worker() {
    let options = with_fields!(Options { module: Some("shop".into()), ..Options::new() });
    assert_eq!(
        tenure_state::wire::encode(&PackedOptions::from(options.clone()), MAX_VALUE).unwrap(),
        b"\x01\x01\x06\x04shop"
    );
    assert_eq!(
        Operation::submit(vec![with_fields!(TaskDefinition { options: options.clone(), ..task().into() })]).since(),
        Version::V12
    );
    let mut world = World::dated();
    submit(&mut world, task(), 0, options.clone());
    world.reload();
    let live = granted(&mut world, TaskId(1));
    assert_eq!(
        (live.options.unpack(), tenure_state::migration::dispatched(&live)),
        (options, PackedOptions::default())
    );
}

#[test]
fn the_labels_and_once_keys_of_earlier_releases_become_options() {
    let mut world = World::dated();
    let mut spec = TaskSpec { once_key: Some(migration::attached_key("s7", 1)), ..task() };
    spec.needs.insert(tenure_state::migration::TENANT_LABEL.into(), "ada".into());
    spec.needs.insert(migration::TRACE_LABEL.into(), "00-1".into());
    let id = world.submit(spec);
    let LiveTask { spec, options, .. } = granted(&mut world, id);
    assert_eq!(
        options.unpack(),
        with_fields!(Options { trace: Some("00-1".into()), attached_to: Some(SessionId(7)), ..of_tenant("ada") })
    );
    assert!(spec.needs.is_empty());
}

#[test]
fn options_without_a_task_or_with_a_bad_text_are_refused() {
    let mut world = World::dated();
    for (place, tenant) in [(1, "ada".to_owned()), (0, String::new()), (0, "a".repeat(257))] {
        let answer = submit(&mut world, task(), place, of_tenant(&tenant));
        assert_matches!(answer, Answer::Refused(_));
    }
}

#[test]
fn submissions_schedules_and_undo_records_carry_all_options() {
    let scheduled = with_fields!(Options { schedule: Some("s".into()), ..numbered() });
    assert_eq!(carried(numbered()), [numbered(), scheduled, numbered()]);
}

#[test]
fn options_of_a_later_release_and_misplaced_plans_are_refused_with_codes() {
    let mut world = World::dated();
    let mut code = |operation| match world.client(operation) {
        Answer::Refused(Refused::Coded(refusal)) => Some(refusal.code),
        _ => None,
    };
    let later = {
        let unknown_field = vec![(999_u16, wire::encode(&true, 10).unwrap())];
        wire::decode::<Options>(&wire::encode(&unknown_field, 100).unwrap(), 100).unwrap()
    };
    for operation in carriers(later, TaskPlan::default(), Fence(1)) {
        assert!(operation.since() > Version::NEWEST);
        assert_eq!(code(operation), Some(RefusalCode::UNKNOWN_FIELD));
    }
    let plan = TaskPlan { start: Some(When::At(UnixTime(DATE))), ..TaskPlan::default() };
    let codes = carriers(Options::new(), plan, Fence(1)).map(code);
    assert_eq!(codes, [None, Some(RefusalCode::PLANNED_SCHEDULE), Some(RefusalCode::PLANNED_UNDO)]);
}

#[test]
fn a_task_that_survives_outages_has_nothing_that_relies_on_its_stop() {
    let surviving =
        |hours: u64| with_fields!(Options { survive_outage: Duration::from_secs(hours * 3600), ..Options::new() });
    let refused = |code| Answer::Refused(tenure_state::Refusal::new(code).into());
    let mut world = World::dated();
    assert_matches!(submit(&mut world, task(), 0, surviving(24)), Answer::Submitted(_));
    assert_eq!(submit(&mut world, task(), 0, surviving(25)), refused(RefusalCode::LONG_OUTAGE));
    let once = TaskSpec { delivery: tenure_state::Delivery::AtMostOnce, retries: 0, ..task() };
    assert_eq!(submit(&mut world, once, 0, surviving(1)), refused(RefusalCode::EXCLUSIVE_SURVIVOR));

    let fence = world.assign(TaskId(1), 1);
    let (mut keyed, mut limited) = (TaskPlan::default(), TaskPlan::default());
    keyed.limits.one_per = Some("key".into());
    limited.limits.names.insert("db".into());
    world.allow("db", 1);
    for operation in [keyed, limited].into_iter().flat_map(|plan| carriers(surviving(1), plan, fence)) {
        assert_eq!(world.client(operation), refused(RefusalCode::EXCLUSIVE_SURVIVOR));
    }
    let [.., undo] = carriers(Options::new(), TaskPlan::default(), fence);
    assert_eq!(world.client(undo), refused(RefusalCode::UNDONE_SURVIVOR));
}

#[test]
fn no_operation_defines_a_task_with_an_unknown_limit() {
    let mut world = World::dated();
    let (_, fence) = world.begin(TaskPlan::default());
    let mut plan = TaskPlan::default();
    plan.limits.names.insert("bnak".into());
    let limited = TaskDefinition::new(task(), plan.clone());
    let hooked = with_fields!(Options { on_failure: Some(limited.clone().into()), ..Options::new() });
    let member = JobAction::Add { first: 1, tasks: vec![JobTask::new(limited, "")] };
    let operations = [carriers(Options::new(), plan, fence), carriers(hooked, TaskPlan::default(), fence)];
    let refusal = with_fields!(Refusal { limit: "bnak".into(), ..Refusal::new(RefusalCode::UNKNOWN_LIMIT) });
    for operation in operations.into_iter().flatten().chain([Operation::Job(JobRef::new("j", None), member)]) {
        assert_eq!(world.client(operation), Answer::Refused(refusal.clone().into()));
    }
}

#[test]
fn a_schedule_of_survivors_is_accepted_only_if_it_can_submit() {
    let mut world = World::dated();
    let mut survivor = TaskDefinition::from(task());
    survivor.options.survive_outage = Duration::from_mins(1);
    let refused = || Answer::Refused(tenure_state::Refusal::new(RefusalCode::SERIAL_SURVIVOR).into());
    for (overlap, answer) in [(Overlap::Skip, refused()), (Overlap::Queue, refused()), (Overlap::Parallel, Answer::Ok)]
    {
        let mut schedule = Box::new(ScheduleDefinition::new(Timing::Every(Duration::from_mins(1)), survivor.clone()));
        schedule.overlap = overlap;
        let define = ScheduleOperation::Define { name: "s".into(), schedule, next: UnixTime(u64::MAX / 2) };
        assert_eq!(world.client(Operation::Schedule(define)), answer);
    }
    assert_matches!(world.client(Operation::Schedule(ScheduleOperation::Run("s".into()))), Answer::Submitted(_));
}
