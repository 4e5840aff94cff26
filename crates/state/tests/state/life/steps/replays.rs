//! The steps that replays and the retries of jobs take over.

use super::*;
use tenure_state::bounds::MIN_KEEP;

impl World {
    pub(super) fn try_replay(&mut self, dead: TaskId) -> Answer {
        let found = self.state.parts().tasks.details(&[dead], TaskPart::Input, self.state.time()).remove(0).unwrap();
        self.client(Operation::submit(vec![found.definition.into_replay(dead)]))
    }

    pub(super) fn replay(&mut self, dead: TaskId) -> TaskId {
        Vec::<Submitted>::try_from(self.try_replay(dead)).unwrap()[0].task
    }

    pub(super) fn replay_from(&mut self, dead: TaskId, step: &str) -> TaskId {
        let found = self.state.parts().tasks.details(&[dead], TaskPart::Input, self.state.time()).remove(0).unwrap();
        let mut replay = found.definition.into_replay(dead);
        replay.options.from_step = Some(step.into());
        Vec::<Submitted>::try_from(self.client(Operation::submit(vec![replay]))).unwrap()[0].task
    }

    /// Returns the names of the steps of a task, and the task whose keys they have.
    fn inheritance(&self, id: TaskId) -> (Vec<String>, Option<TaskId>) {
        let (options, steps) = (self.details(id).definition.options, self.steps(id));
        assert_eq!(options.facts.has_steps, !steps.is_empty());
        (steps.into_iter().map(|step| step.name).collect(), options.facts.resumes.map(|first| first.task))
    }
}

#[test]
fn each_replay_of_a_line_has_the_keys_of_the_first_task() {
    let mut world = limited();
    let first = world.submit(TaskSpec { once_key: Some("order".into()), ..task() });
    let mut id = first;
    for name in ["b", "a"] {
        let live = world.grant_next(id);
        world.store(live, name);
        world.finish(id, live.1, failed("no", false));
        id = world.replay(id);
        world.reload();
    }
    assert_eq!(world.inheritance(id), (vec!["b".to_owned(), "a".to_owned()], Some(first)));
    assert_eq!(world.details(id).definition.options.facts.resumes.unwrap().once_key.as_deref(), Some("order"));
}

#[test]
fn only_the_steps_and_replays_after_an_upgrade_follow_its_rules() {
    let mut world = World::with_version(Version::V11);
    let live @ (first, fence) = world.start();
    world.store(live, "skipped");
    world.finish(first, fence, failed("no", false));
    let replay = world.replay(first);
    let live = world.grant_next(replay);
    world.step(replay, "interrupted", StepAction::Blame { fence: live.1 });

    world.apply(Command::Raise { version: Version::V12 });
    world.store(live, "interrupted");
    world.store(live, "new");
    world.reload();
    assert_eq!(Vec::from_iter(world.steps(replay).iter().map(|step| step.is_required)), [false, false, true]);
    assert!(!world.details(replay).definition.options.facts.inherits_key, "its attempts have used another key");
}

#[test]
fn a_task_with_other_work_takes_nothing_over_by_the_key_of_a_replay() {
    let mut world = limited();
    let live = world.start();
    world.store(live, "a");
    world.finish(live.0, live.1, failed("no", false));
    let id = world.submit(TaskSpec { once_key: Some(replay_key("a", live.0)), ..TaskSpec::new("a", "other") });
    assert_eq!(world.inheritance(id), (Vec::new(), None));
}

#[test]
fn the_children_that_a_replay_takes_over_outlast_their_first_parent() {
    let mut world = limited();
    let dead = world.submit(TaskSpec { keep: MIN_KEEP, ..task() });
    let live = world.grant_next(dead);
    let child = world.spawn(live, 1)[0];
    let (_, fence) = world.grant_next(child);
    world.finish(child, fence, done("parcel"));
    world.finish(dead, live.1, failed("no", false));
    let replay = world.replay(dead);

    world.pass(MIN_KEEP);
    world.reload();
    assert_eq!([dead, child].map(|id| world.state.task_stage(id)), [None, Some(TaskStage::Done)]);
    assert_eq!(world.steps(replay)[0].counts.unwrap().done, 1);
    world.cancel(replay);
    world.pass(MIN_KEEP);
    assert_eq!(world.state.task_stage(child), None);
}

#[test]
fn the_replay_of_a_child_is_refused() {
    let mut world = limited();
    let live = world.start();
    let child = world.spawn(live, 1)[0];
    let (_, fence) = world.grant_next(child);
    world.finish(child, fence, failed("no", false));
    assert_eq!(code_of(world.try_replay(child)), RefusalCode::REPLAYED_CHILD);
}

#[test]
fn the_retry_of_a_job_takes_steps_over_unless_they_are_undone_or_the_member_is_done() {
    let mut world = limited();
    let on_job = |action| Operation::Job(JobRef::new("j", None), action);
    world.client(on_job(JobAction::Open(Box::new(NewJob::new()))));
    world.client(on_job(JobAction::Add { first: 1, tasks: part(3, 1, 3).tasks }));
    let [resumed, undone, finished] = [1, 2, 3].map(|id| world.grant_next(TaskId(id)));
    world.step(undone.0, "a", undoing(undone.1, task()));
    for (live, outcome) in [(resumed, failed("no", false)), (finished, done("")), (undone, failed("no", false))] {
        world.store(live, "a");
        world.finish(live.0, live.1, outcome);
    }
    let by = world.submitted()[0];
    let mut retry = JobRetry::new(["a".to_owned()].into());
    retry.numbers = Some([1, 2, 3].into());
    let retry = on_job(JobAction::Retry(Box::new(retry)));

    // A member that is closing has not stopped.
    world.client(retry.clone());
    let mut new = world.submitted();
    assert_eq!(new.len(), 2);
    // A step whose undo task has no result needs a decision, which only a replay can make.
    world.cancel(by);
    assert_eq!(code_of(world.client(retry.clone())), RefusalCode::REPLAYED_UNDECIDED);
    let undo = world.replay(by);
    let (_, fence) = world.grant_next(undo);
    world.finish(undo, fence, done(""));
    world.client(retry);
    new.extend(world.submitted());
    world.reload();
    let found: Vec<_> = new.into_iter().map(|id| world.inheritance(id)).collect();
    assert_eq!(found, [(vec!["a".to_owned()], Some(resumed.0)), (Vec::new(), None), (Vec::new(), None)]);
}

#[test]
fn the_retry_of_a_member_with_a_follower_is_its_replay_and_takes_its_steps_over() {
    let mut world = limited();
    let on_job = |action| Operation::Job(JobRef::new("j", None), action);
    world.client(on_job(JobAction::Open(Box::new(NewJob::new()))));
    world.client(on_job(JobAction::Add { first: 1, tasks: part(1, 1, 1).tasks }));
    let live @ (dead, fence) = world.grant_next(TaskId(1));
    world.submit_with(task(), TaskPlan { after: [dead].into(), any_end: true, ..TaskPlan::default() });
    world.store(live, "a");
    world.finish(dead, fence, failed("no", false));
    world.client(on_job(JobAction::Retry(Box::new(JobRetry::new(["a".to_owned()].into())))));
    let retry = world.submitted()[0];
    world.reload();
    assert_eq!(world.replay(dead), retry);
    assert_eq!(world.inheritance(retry), (vec!["a".to_owned()], Some(dead)));
}

#[test]
fn a_task_is_not_replayed_beside_its_undo_task() {
    let mut world = limited();
    let (id, fence) = world.start();
    world.step(id, "charge", undoing(fence, task()));
    world.finish(id, fence, failed("no", false));
    let by = world.submitted()[0];
    assert_eq!(code_of(world.try_replay(id)), RefusalCode::REPLAYED_EARLY);
    let (_, fence) = world.grant_next(by);
    world.finish(by, fence, done(""));
    let replay = world.replay(id);
    assert_eq!(world.inheritance(replay), (Vec::new(), None));
}

#[test]
fn each_replay_of_an_undo_task_is_known_as_one() {
    let mut world = limited();
    let (id, fence) = world.start();
    world.step(id, "charge", undoing(fence, task()));
    world.finish(id, fence, failed("no", false));
    let mut undo = world.submitted()[0];
    for _ in 0..2 {
        let (_, fence) = world.grant_next(undo);
        world.finish(undo, fence, failed("no", false));
        undo = world.replay(undo);
        world.reload();
        assert!(world.details(undo).definition.options.facts.undoes_step);
    }
    let replay = world.replay(id);
    assert!(!world.details(replay).definition.options.facts.undoes_step);
}

#[test]
fn a_cancelled_replay_keeps_its_limits_and_the_tasks_that_it_waited_for() {
    let mut world = limited();
    let (dead, fence) = world.start();
    world.finish(dead, fence, failed("no", false));
    let need = world.submit(task());
    let plan = TaskPlan { after: [need].into(), ..under(&["one"]) };
    let mut replay = TaskDefinition::from(task()).into_replay(dead);
    replay.plan = plan.clone();
    world.client(Operation::submit(vec![replay]));
    let (replay, plain) = (world.submitted()[0], world.submit_with(task(), plan.clone()));
    for (id, kept) in [(replay, Some((vec![need], plan.limits))), (plain, None)] {
        world.cancel(id);
        world.reload();
        let found = world.details(id);
        assert_eq!(found.unmet.map(|unmet| (unmet.after, found.definition.plan.limits)), kept);
    }
}

#[test]
fn a_restored_cluster_holds_the_replay_of_a_cancelled_replay_that_runs_at_most_once() {
    let mut world = limited();
    let dead = world.submit(once("a"));
    let (_, fence) = world.grant_next(dead);
    world.finish(dead, fence, failed("no", false));
    let cancelled = world.replay(dead);
    world.cancel(cancelled);
    world.succeed_from(world.state.clone());
    let replay = world.replay(cancelled);
    assert_eq!(world.held(), [replay]);
}

#[test]
fn no_client_gives_a_task_the_keys_or_the_steps_of_another() {
    let mut world = limited();
    let resumes = Some(Box::new(Resumed { task: TaskId(1), once_key: None }));
    let plain = TaskFacts::default;
    for facts in [
        TaskFacts { resumes, ..plain() },
        TaskFacts { has_steps: true, ..plain() },
        TaskFacts { key_round: 1, ..plain() },
        TaskFacts { is_child: true, ..plain() },
        TaskFacts { undoes_step: true, ..plain() },
        TaskFacts { replayed_schedule: Some("s".into()), ..plain() },
    ] {
        let options = with_fields!(Options { facts, ..Options::new() });
        let forged = with_fields!(TaskDefinition { options, ..task().into() });
        assert_eq!(code_of(world.client(Operation::submit(vec![forged]))), RefusalCode::CLAIMED_STEPS);
    }
}

#[test]
fn a_replay_marks_the_steps_that_followed_the_failure_that_it_repeats() {
    let mut world = limited();
    let live @ (id, fence) = world.start();
    world.store(live, "open");
    world.step(id, "lookup", StepAction::Fail { fence, message: "no".into(), took: Duration::ZERO });
    world.store(live, "notify");
    world.step(id, "lookup", StepAction::Blame { fence });
    world.finish(id, fence, failed("no", false));
    assert_eq!(Vec::from_iter(world.steps(id).iter().map(|step| step.is_discarded_failure)), [false, true, false]);
    let replay = world.replay(id);
    world.reload();
    let marks = Vec::from_iter(world.steps(replay).into_iter().map(|step| (step.name, step.after_failure_of)));
    assert_eq!(marks, [("open".to_owned(), None), ("notify".to_owned(), Some("lookup".to_owned()))]);
}

#[test]
fn a_replay_reopens_an_interrupted_step_unless_it_starts_from_that_step() {
    let mut world = limited();
    let (mut id, fence) = world.start();
    world.step(id, "charge", retrying(fence, 1, SECOND));
    world.finish(id, fence, failed("no", false));
    for _ in 0..2 {
        id = world.replay(id);
        world.reload();
        assert_eq!(world.steps(id), [StepRecord::new("charge".into(), StepKind::Run, 1)]);
        let (_, fence) = world.grant_next(id);
        world.finish(id, fence, failed("no", false));
    }
    let replay = world.replay_from(id, "charge");
    assert!(world.steps(replay).is_empty());
}

#[test]
fn a_step_that_may_have_done_its_work_is_named_if_a_replay_gives_it_a_new_key() {
    let mut world = limited();
    let (id, fence) = world.start();
    let failing = StepAction::Fail { fence, message: "no".into(), took: Duration::ZERO };
    world.step(id, "beside", StepAction::Blame { fence });
    world.step(id, "reserve", undoing(fence, task()));
    world.step(id, "refused", failing.clone());
    world.step(id, "timed out", retrying(fence, 1, Duration::ZERO));
    world.step(id, "timed out", failing);
    world.step(id, "payout", StepAction::Blame { fence });
    world.finish(id, fence, failed("no", false));
    let repeated = world.steps(id).into_iter().filter(|step| step.is_repeated_by_replay);
    assert_eq!(Vec::from_iter(repeated.map(|step| step.name)), ["beside", "timed out", "payout"]);
}
