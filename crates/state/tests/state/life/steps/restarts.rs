//! The edges of restarts, and the pauses that take the place of failures.

use std::assert_matches;

use super::*;

fn adding(by: i64) -> Vec<TaskEffect> {
    vec![TaskEffect::Add { counter: "c".into(), by }]
}

#[test]
fn a_restart_applies_its_effects_and_the_next_grant_has_its_input_and_headers() {
    let mut world = limited();
    let (id, fence) = world.start();
    world.client(Operation::Report { task: id, fence, report: AttemptReport::Checkpoint("row 1".into()) });
    world.client(Operation::AddUndo { task: id, fence, by: Box::new(task().into()) });
    let headers = Some([("month".to_owned(), "2".to_owned())].into());
    let outcome = restarting(with_fields!(Restart { headers, effects: adding(1), ..Restart::new("next".into()) }));
    for _ in 0..2 {
        world.finish(id, fence, outcome.clone());
        assert!(world.submitted().is_empty());
    }
    world.reload();
    assert_eq!(Counted::try_from(world.state.query(&Query::Counter("c".into()))).unwrap().value, 1);
    assert!(Option::<Value>::try_from(world.state.query(&Query::Checkpoint(id))).unwrap().is_none());

    world.grant_next(id);
    let granted =
        world.changes.iter().find_map(|it| if let ClusterChange::Assigned(task) = it { Some(task) } else { None });
    let (spec, options) = granted.map(|it| (&it.spec, it.options.unpack())).unwrap();
    assert_eq!(spec.payload, "next");
    assert_eq!((options.facts.restarts, options.headers["month"].as_str()), (1, "2"));
}

#[test]
fn a_refused_restart_or_result_pauses_and_undoes_nothing() {
    for outcome in [
        restarting(Restart::new(vec![7; MAX_VALUE + 1].into())),
        restarting(with_fields!(Restart { effects: adding(1), ..Restart::new("next".into()) })),
        Outcome::Done { output: Bytes::new(), effects: adding(1) },
    ] {
        let mut world = limited();
        let (id, steps) = finish_after_charge(&mut world, outcome);
        assert!(world.details(id).pause.is_some() && world.input_of(id).is_empty());
        assert_eq!(world.steps(id), steps);
    }
}

#[test]
fn a_refused_result_fails_its_task_in_version_8() {
    let mut world = World::with_version(Version::V8);
    let (id, _) = finish_after_charge(&mut world, Outcome::Done { output: Bytes::new(), effects: adding(1) });
    assert_eq!(world.state.task_stage(id), Some(TaskStage::Failed));
    assert!(!world.details(world.steps(id)[0].undone_by.unwrap()).definition.options.facts.is_patient);
}

/// Ends an attempt whose step has an undo task and has filled the counter. Returns the task and its steps before that.
fn finish_after_charge(world: &mut World, outcome: Outcome) -> (TaskId, Vec<StepRecord>) {
    let (id, fence) = world.start();
    world.step(id, "charge", undoing(fence, task()));
    world.step(
        id,
        "charge",
        StepAction::Store { fence, value: "paid".into(), effects: adding(i64::MAX), took: SECOND },
    );
    let steps = world.steps(id);
    world.finish(id, fence, outcome);
    world.reload();
    (id, steps)
}

#[test]
fn the_children_of_earlier_rounds_leave_nothing() {
    let mut world = limited();
    let mut live = world.start();
    let mut all = Vec::new();
    for _ in 0..3 {
        let pair = world.spawn(live, 2);
        let (child, fence) = world.grant_next(pair[0]);
        world.finish(child, fence, done(""));
        all.extend(pair);
        live = world.begin_round(live, "");
        world.reload();
    }
    world.pass(Duration::ZERO);
    assert!(all.iter().all(|child| world.state.task_stage(*child).is_none()));
}

#[test]
fn children_are_run_again_only_after_their_end() {
    let mut world = limited();
    let (id, fence) = world.start();
    let child = world.spawn((id, fence), 1)[0];
    world.finish(id, fence, Outcome::Suspended(Suspension::hold("pack", "unreadable")));
    assert!(world.details(id).needs_resume);
    let rerun = Operation::Remedy { task: id, remedy: Remedy::Rerun { step: "pack".into() } };
    assert_eq!(code_of(world.client(rerun.clone())), RefusalCode::UNFIT_REMEDY);
    world.cancel(child);
    assert_eq!(world.client(rerun), Answer::Ok);
    world.reload();
    let live = world.grant_next(id);
    assert_eq!(world.spawn(live, 2).len(), 2);
    world.reload();
}

#[test]
fn progress_outlasts_a_wait_and_a_restart_but_no_failure() {
    let mut world = limited();
    let (id, fence) = world.start();
    let is_shown = |world: &mut World| {
        world.reload();
        world.details(id).progress.is_some()
    };
    world.client(Operation::Report { task: id, fence, report: AttemptReport::Progress(Progress::new(None, "paid")) });
    world.sleep((id, fence), When::In(SECOND));
    assert!(is_shown(&mut world));
    world.pass(SECOND);
    let live = world.grant_next(id);
    let (_, fence) = world.begin_round(live, "");
    assert!(is_shown(&mut world));
    world.finish(id, fence, failed("no", true));
    assert!(!is_shown(&mut world));
}

#[test]
fn a_child_says_that_a_restart_has_cancelled_it() {
    let mut world = limited();
    let live = world.start();
    let child = world.spawn(live, 1)[0];
    world.grant_next(child);
    world.begin_round(live, "");
    world.pass(Duration::ZERO);
    let state = world.view(child).state;
    assert_matches!(&state, TaskState::Cancelled { reason, .. } if reason == "its parent has restarted");
}

#[test]
fn a_task_gets_no_result_after_its_deadline() {
    let mut world = limited();
    let (id, fence) = world.begin(TaskPlan { deadline: Some(When::In(SECOND)), ..TaskPlan::default() });
    world.finish(id, fence, Outcome::Suspended(Suspension::hold("", "why")));
    world.advance(SECOND);
    let answer = world.client(Operation::Remedy { task: id, remedy: Remedy::Finish("late".into()) });
    assert_eq!(answer, Answer::Refused(Refused::Ended));
    world.pass(Duration::ZERO);
    assert_eq!(world.state.task_stage(id), Some(TaskStage::Failed));
}

#[test]
fn a_step_that_runs_again_comes_after_all_others() {
    let mut world = limited();
    let (id, mut fence) = world.start();
    world.store((id, fence), "a");
    world.store((id, fence), "b");
    for name in ["b", "a"] {
        world.finish(id, fence, Outcome::Suspended(Suspension::hold(name, "why")));
        world.client(Operation::Remedy { task: id, remedy: Remedy::Rerun { step: name.into() } });
        fence = world.grant_next(id).1;
        world.store((id, fence), name);
    }
    world.finish(id, fence, failed("no", false));
    let replay = world.replay_from(id, "a");
    assert_eq!(Vec::from_iter(world.steps(replay).into_iter().map(|step| step.name)), ["b"]);
}
