//! The limits of steps, and the other refusals. A refused operation changes no task.

use std::assert_matches;

use super::*;
use tenure_state::bounds::{
    MAX_CHILDREN, MAX_STEP_NAME, MAX_STEP_VALUE, MAX_STEP_VALUES, MAX_TASK_STEPS, MAX_TREE_LEVELS, MAX_UNDO, MAX_WAIT,
};

impl World {
    /// Returns the refusal of an operation, and checks that it has changed no task.
    #[track_caller]
    fn refusal(&mut self, id: TaskId, name: &str, action: StepAction) -> Refused {
        let before = self.state.parts().tasks.clone();
        let Answer::Refused(why) = self.try_step(id, name, action) else { panic!("the operation is accepted") };
        assert!(self.state.parts().tasks == &before, "a task has changed, although the answer is {why:?}");
        why
    }

    #[track_caller]
    pub(super) fn refusal_code(&mut self, id: TaskId, name: &str, action: StepAction) -> RefusalCode {
        code_of(Answer::Refused(self.refusal(id, name, action)))
    }
}

/// Returns each action of an attempt that begins a wait.
fn waits(fence: Fence) -> [StepAction; 4] {
    let until = When::In(SECOND);
    [
        StepAction::Sleep { fence, until },
        StepAction::AwaitSignal { fence, until },
        racing(fence, &["item"]),
        children(fence, part(1, 1, 1)),
    ]
}

/// Returns each action of a client that ends a wait.
fn signals() -> [StepAction; 2] {
    [StepAction::Signal("yes".into()), StepAction::Skip]
}

#[test]
fn only_the_live_attempt_changes_a_step() {
    let mut world = limited();
    let (id, fence) = world.start();
    world.release(id, fence, ReleaseCause::NotHeld);
    let (_, current) = world.grant_next(id);
    let error = StepAction::Fail { fence, message: "no".into(), took: Duration::ZERO };
    for action in
        waits(fence).into_iter().chain([storing(fence, ""), undoing(fence, task()), retrying(fence, 1, SECOND), error])
    {
        assert_eq!(world.refusal(id, "a", action), Refused::NotHeld { current });
    }
}

#[test]
fn a_name_is_short_and_has_no_control_character() {
    let mut world = limited();
    let (id, fence) = world.start();
    for name in [String::new(), "n".repeat(MAX_STEP_NAME + 1), "a\nb".to_owned()] {
        assert_eq!(world.refusal_code(id, &name, storing(fence, "")), RefusalCode::STEP_NAME);
    }
    world.store((id, fence), &"n".repeat(MAX_STEP_NAME));
}

#[test]
fn a_step_keeps_its_kind_and_only_an_early_signal_gives_way() {
    let mut world = limited();
    let (id, fence) = world.start();
    world.store((id, fence), "a");
    for action in waits(fence).into_iter().chain(signals()) {
        assert_eq!(world.refusal_code(id, "a", action), RefusalCode::STEP_KIND);
    }
    world.step(id, "b", StepAction::Signal("early".into()));
    let StepRecord { kind, number, outcome, .. } = world.step(id, "b", storing(fence, "own"));
    assert_eq!((kind, number, outcome), (StepKind::Run, 2, Some(StepOutcome::Value("own".into()))));
}

#[test]
fn the_number_of_steps_is_bounded_and_the_stored_ones_stay() {
    let mut world = limited();
    let ((id, fence), session) = (world.start(), world.register(60 * SECOND));
    for number in 0..MAX_TASK_STEPS {
        let action = storing(fence, "");
        world.write_unchecked(session, Operation::Step { task: id, name: number.to_string(), action });
    }
    for action in waits(fence).into_iter().chain(signals()).chain([storing(fence, "")]) {
        assert_eq!(world.refusal_code(id, "more", action), RefusalCode::MANY_STEPS);
    }
    world.store((id, fence), "0");
    world.reload();
    assert_eq!(world.details(id).steps, MAX_TASK_STEPS);
}

#[test]
fn values_are_bounded_and_read_in_pages() {
    let mut world = limited();
    let (id, fence) = world.start();
    let (large, count) = (Bytes::from(vec![7; MAX_STEP_VALUE + 1]), MAX_STEP_VALUES / MAX_STEP_VALUE);
    for action in [storing(fence, large.clone()), StepAction::Signal(large.clone())] {
        assert_eq!(world.refusal_code(id, "a", action), RefusalCode::LARGE_STEP);
    }
    for number in 0..count {
        world.step(id, &number.to_string(), storing(fence, large.slice(1..)));
    }
    assert_eq!(world.refusal_code(id, "a", storing(fence, "1")), RefusalCode::LARGE_STEPS);
    world.reload();

    let read = |query| StepPage::try_from(world.state.query(&Query::Steps(query))).unwrap();
    let pages: Vec<StepPage> = std::iter::successors(Some(read(StepQuery::new(id))), |page| {
        let after = page.steps.last().filter(|_| page.has_more)?.name.clone();
        Some(read(with_fields!(StepQuery { after, ..StepQuery::new(id) })))
    })
    .collect();
    assert!(pages.len() > 1);
    assert_eq!(pages.iter().map(|page| page.steps.len()).sum::<usize>(), count);
    let sizes = read(with_fields!(StepQuery { with_values: false, ..StepQuery::new(id) })).steps;
    assert_eq!((sizes.len(), sizes[0].value_bytes), (count, MAX_STEP_VALUE as u64));
    assert_eq!(read(with_fields!(StepQuery { only: Some("3".into()), ..StepQuery::new(id) })).steps[0].number, 4);
}

#[test]
fn a_step_is_stored_with_all_its_effects_or_not_at_all() {
    let mut world = limited();
    let (id, fence) = world.start();
    let writing = |value: &'static str| {
        let put = TaskEffect::Put { key: "k".into(), value: value.into() };
        let effects = vec![put, TaskEffect::Add { counter: "c".into(), by: i64::MAX }];
        StepAction::Store { fence, value: value.into(), effects, took: Duration::ZERO }
    };
    world.step(id, "a", writing("first"));
    world.step(id, "a", writing("again"));
    world.refusal(id, "b", writing("overflow"));
    let found = Option::<Value>::try_from(world.state.query(&Query::Get("k".into()))).unwrap();
    assert_eq!(found.unwrap().value, "first");
}

#[test]
fn the_number_of_undo_tasks_is_bounded() {
    let mut world = limited();
    let (id, fence) = world.start();
    for number in 0..MAX_UNDO {
        world.step(id, &number.to_string(), undoing(fence, task()));
    }
    let undone = with_fields!(NewChildren { undo: Some(task().into()), ..part(1, 1, 1) });
    for action in [undoing(fence, task()), children(fence, undone)] {
        assert_eq!(world.refusal_code(id, "more", action), RefusalCode::MANY_STEP_UNDOS);
    }
    world.step(id, "0", undoing(fence, task()));
}

#[test]
fn an_undo_task_waits_for_nothing_and_is_not_undone() {
    let mut world = limited();
    let (id, fence) = world.start();
    let by = Box::new(TaskDefinition::new(task(), under(&["one"])));
    assert_eq!(world.refusal_code(id, "a", StepAction::Undo { fence, by }), RefusalCode::PLANNED_UNDO);
    world.step(id, "a", undoing(fence, task()));

    let mut survivor = part(1, 1, 1);
    survivor.tasks[0].definition.options.survive_outage = SECOND;
    assert_eq!(world.refusal_code(id, "b", children(fence, survivor)), RefusalCode::UNDONE_SURVIVOR);

    world.finish(id, fence, failed("no", false));
    let (by, fence) = world.grant_next(world.submitted()[0]);
    assert_matches!(world.refusal(by, "a", undoing(fence, task())), Refused::Invalid(_));
}

#[test]
fn no_step_follows_an_undo_record_of_the_attempt() {
    let mut world = limited();
    let (id, fence) = world.start();
    assert_eq!(world.client(Operation::AddUndo { task: id, fence, by: Box::new(task().into()) }), Answer::Ok);
    for action in waits(fence).into_iter().chain([storing(fence, "")]) {
        assert_eq!(world.refusal_code(id, "a", action), RefusalCode::STEP_AFTER_UNDO);
    }
}

#[test]
fn a_wait_lasts_a_year_at_most() {
    let mut world = limited();
    let (id, fence) = world.start();
    for until in [When::In(MAX_WAIT + SECOND), When::In(Duration::MAX), When::At(UnixTime(DATE + 9_000 * HOUR))] {
        assert_eq!(world.refusal_code(id, "a", StepAction::Sleep { fence, until }), RefusalCode::LONG_WAIT);
    }
    world.sleep((id, fence), When::In(MAX_WAIT));
    assert!(world.is_asleep(id));
}

#[test]
fn a_task_that_runs_at_most_once_stores_steps_but_never_waits() {
    let mut world = limited();
    let id = world.submit(once("a"));
    let (_, fence) = world.grant_next(id);
    world.store((id, fence), "a");
    for action in waits(fence).into_iter().chain(signals()).chain([sending(1, ""), retrying(fence, 1, SECOND)]) {
        assert_eq!(world.refusal_code(id, "b", action), RefusalCode::WAITING_ONCE);
    }
    world.finish(id, fence, Outcome::Suspended(Suspension::pause("a", "unreadable")));
    assert_matches!(world.view(id).state, TaskState::Failed { message, .. } if message == "unreadable");
}

#[test]
fn a_signal_is_refused_if_it_differs_or_is_late() {
    let mut world = limited();
    let (id, fence) = world.start();
    let signal = |value: &'static str| StepAction::Signal(value.into());
    world.step(id, "a", signal("yes"));
    assert_eq!(world.refusal_code(id, "a", signal("no")), RefusalCode::SIGNAL_DIFFERS);

    // The time decides, although no `Expire` has come.
    world.step(id, "b", StepAction::AwaitSignal { fence, until: When::In(SECOND) });
    world.advance(SECOND);
    assert_eq!(world.refusal_code(id, "b", signal("yes")), RefusalCode::SIGNAL_LATE);

    world.finish(id, fence, done(""));
    world.step(id, "a", signal("yes"));
    for action in signals() {
        assert_eq!(world.refusal(id, "c", action.clone()), Refused::Ended);
        assert_eq!(world.refusal(id.next(), "c", action), Refused::NotFound);
    }
}

#[test]
fn the_parts_of_children_must_fit_together() {
    let mut world = limited();
    let (id, fence) = world.start();
    let mut refuse = |part| world.refusal_code(id, "pack", children(fence, part));
    assert_eq!(refuse(part(MAX_CHILDREN + 1, 1, 1)), RefusalCode::MANY_CHILDREN);
    assert_eq!(refuse(part(3, 2, 1)), RefusalCode::JOB_GAP);
    assert_eq!(refuse(part(1, 1, 2)), RefusalCode::JOB_TOTAL);

    world.step(id, "pack", children(fence, part(3, 1, 1)));
    let single = |first, spec: TaskSpec| NewChildren::new(3, first, vec![JobTask::new(spec.into(), "")]);
    for (part, code) in [
        (part(4, 2, 1), RefusalCode::JOB_TOTAL),
        (part(3, 2, 3), RefusalCode::JOB_TOTAL),
        (part(3, 3, 1), RefusalCode::JOB_GAP),
        (single(1, TaskSpec::new("a", "other")), RefusalCode::JOB_MEMBER_DIFFERS),
        (single(2, TaskSpec { once_key: Some("key".into()), ..task() }), RefusalCode::JOB_TASK),
    ] {
        assert_eq!(world.refusal_code(id, "pack", children(fence, part)), code);
    }
}

#[test]
fn no_client_changes_or_lists_the_job_of_a_step() {
    let mut world = limited();
    let live = world.start();
    world.spawn(live, 2);
    let StepChildren { job, name, .. } = world.steps(live.0).remove(0).children.unwrap();
    let job = JobRef::new(name, Some(job));
    for action in [JobAction::Cancel, JobAction::Remove, JobAction::Close { total: 2 }] {
        assert_eq!(code_of(world.client(Operation::Job(job.clone(), action))), RefusalCode::JOB_OWNED);
    }
    assert_eq!(JobView::try_from(world.state.query(&Query::Jobs(JobQuery::Job(job)))).unwrap().owner, Some(live.0));
    let all = JobQuery::Jobs { prefix: String::new(), after: String::new(), limit: 10 };
    assert!(Vec::<JobView>::try_from(world.state.query(&Query::Jobs(all))).unwrap().is_empty());
}

#[test]
fn the_depth_of_a_tree_is_bounded() {
    let mut world = limited();
    let mut live = world.start();
    for _ in 1..MAX_TREE_LEVELS {
        let child = world.spawn(live, 1)[0];
        live = world.grant_next(child);
    }
    assert_eq!(world.refusal_code(live.0, "pack", children(live.1, part(1, 1, 1))), RefusalCode::DEEP_TREE);
}

#[test]
fn a_step_needs_room_for_all_its_children_at_once() {
    let mut world = limited();
    let (id, fence) = world.start();
    let large = JobTask::new(TaskSpec::new("a", vec![7; 20_000]).into(), "");
    let first = NewChildren::new(MAX_CHILDREN, 1, vec![large]);
    assert_matches!(world.refusal(id, "pack", children(fence, first)), Refused::Quota(_));
}

#[test]
fn accepted_work_goes_on_in_a_full_cluster_up_to_twice_the_quota() {
    let mut world = limited();
    let ((id, fence), session) = (world.start(), world.register(60 * SECOND));
    let large = TaskSpec::new("a", vec![7; MAX_VALUE]);
    let fill = |world: &mut World, mebibytes: u32| {
        world.write_unchecked(session, Operation::SetQuota(bounds::Quota::default()));
        for _ in 0..mebibytes {
            world.write_unchecked(session, Operation::Submit(vec![large.clone()]));
        }
        world.write_unchecked(session, Operation::SetQuota(bounds::Quota(64 << 20)));
    };
    fill(&mut world, 70);
    assert_matches!(world.client(Operation::Submit(vec![task()])), Answer::Refused(_));
    world.spawn((id, fence), 1);

    // No further tree begins, so that the others can end.
    fill(&mut world, 25);
    assert_matches!(world.try_step(id, "b", children(fence, part(1, 1, 1))), Answer::Refused(Refused::Quota(_)));
    world.store((id, fence), "b");
    let steps = world.state.capacity_for_steps();
    assert!((1..10_000).contains(&steps.taken) && !steps.is_exhausted(), "{steps:?}");

    fill(&mut world, 25);
    assert!(world.state.capacity_for_steps().is_exhausted());
    assert_matches!(world.try_step(id, "c", storing(fence, "")), Answer::Refused(Refused::Quota(_)));
    assert_matches!(world.try_step(id, "c", sending(1, "")), Answer::Refused(Refused::Quota(_)));
    fill(&mut world, 10);
    world.finish(id, fence, restarting(Restart::new(large.payload.clone())));
    assert!(world.details(id).pause.is_some());
}
