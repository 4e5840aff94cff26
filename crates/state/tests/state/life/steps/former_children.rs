//! The edges of the children that a replay continues.

use std::assert_matches;

use super::*;
use tenure_state::bounds::MIN_KEEP;

impl World {
    /// Submits a part of the step `pack` with these inputs, and returns the new children.
    fn pack(&mut self, (id, fence): Live, (total, first): (u64, u64), inputs: &[&'static str]) -> Vec<TaskId> {
        let tasks = inputs.iter().map(|input| JobTask::new(TaskSpec::new("a", *input).into(), "")).collect();
        self.step(id, "pack", children(fence, NewChildren::new(total, first, tasks)));
        self.submitted()
    }

    fn end(&mut self, id: TaskId, outcome: Outcome) {
        let (_, fence) = self.grant_next(id);
        self.finish(id, fence, outcome);
    }

    /// Returns a dead task whose children `tea` and `cups` are done, and whose child `pot` has failed in its second round.
    fn half_packed(&mut self) -> TaskId {
        let dead = self.submit(TaskSpec { keep: MIN_KEEP, ..task() });
        let live = self.grant_next(dead);
        let children = self.pack(live, (3, 1), &["tea", "pot", "cups"]);
        self.end(children[0], done("packed"));
        self.end(children[2], done("packed"));
        let pot = self.grant_next(children[1]);
        let pot = self.begin_round(pot, "page 2");
        self.store(pot, "wrap");
        self.finish(pot.0, pot.1, failed("no", false));
        self.finish(dead, live.1, failed("no", false));
        dead
    }

    fn stages(&self, tasks: &[TaskId]) -> Vec<TaskStage> {
        tasks.iter().map(|id| self.state.task_stage(*id).unwrap()).collect()
    }
}

#[test]
fn a_child_continues_also_in_a_later_part() {
    let mut world = limited();
    let dead = world.half_packed();
    let replay = world.replay(dead);
    let live = world.grant_next(replay);
    let mut children = world.pack(live, (4, 1), &["tea"]);
    world.reload();
    children.extend(world.pack(live, (4, 1), &["tea", "pot", "cups", "coffee"]));
    assert_eq!(world.stages(&children), [TaskStage::Done, TaskStage::Pending, TaskStage::Done, TaskStage::Pending]);
    assert_matches!(world.view(children[2]).state, TaskState::Done { output, .. } if output == "packed");
    let pot = world.details(children[1]);
    assert_eq!((pot.steps, pot.definition.options.facts.restarts), (1, 1));
}

#[test]
fn the_former_children_outlast_their_parent_and_a_replay_that_submits_only_some() {
    let mut world = limited();
    let empty = world.state.parts().tasks.bytes();
    let dead = world.half_packed();
    let second = world.replay(dead);
    let live = world.grant_next(second);
    world.pack(live, (3, 1), &["tea"]);
    world.pass(MIN_KEEP / 2);
    world.finish(second, live.1, failed("no", false));
    let third = world.replay(second);
    assert_eq!(world.client(Operation::ForgetTasks(vec![dead, second])), Answer::Count(2));
    world.pass(Duration::ZERO);
    world.reload();

    let live = world.grant_next(third);
    let children = world.pack(live, (3, 1), &["tea", "pot", "cups"]);
    assert_eq!(world.stages(&children), [TaskStage::Done, TaskStage::Pending, TaskStage::Done]);
    world.end(children[1], done(""));
    world.finish(third, live.1, done(""));
    world.pass(MIN_KEEP);
    world.pass(Duration::ZERO);
    assert_eq!(world.state.parts().tasks.bytes(), empty);
}

#[test]
fn a_replay_from_the_step_repeats_all_its_children() {
    let mut world = limited();
    let dead = world.half_packed();
    let second = world.replay(dead);
    world.end(second, failed("no", false));
    let third = world.replay_from(second, "pack");
    let live = world.grant_next(third);
    let children = world.pack(live, (3, 1), &["tea", "pot", "cups"]);
    assert_eq!((world.stages(&children), world.details(children[1]).steps), (vec![TaskStage::Pending; 3], 0));
}

#[test]
fn the_repeated_and_the_kept_steps_of_descendants_are_named() {
    let mut world = limited();
    let root = world.start();
    let child = world.spawn(root, 1)[0];
    let child = world.grant_next(child);
    let grandchild = world.spawn(child, 1)[0];
    let live @ (_, fence) = world.grant_next(grandchild);
    world.store(live, "quote");
    world.step(grandchild, "reserve", undoing(fence, task()));
    world.store(live, "payout");
    world.finish(grandchild, fence, failed("no", false));
    let undo = world.submitted()[0];
    world.end(undo, done(""));
    for (id, fence) in [child, root] {
        world.finish(id, fence, failed("no", false));
    }
    assert_eq!(world.steps(root.0)[0].repeated_in_children, ["pack/pack/payout"]);
    assert_eq!(world.steps(root.0)[0].kept_in_children, ["pack/pack/quote"]);
    let replay = world.replay(root.0);
    world.end(replay, failed("no", false));
    assert_eq!(world.steps(replay)[0].repeated_in_children, ["pack/pack/payout"]);
}

#[test]
fn a_child_that_outlasts_its_job_cannot_be_replayed() {
    let mut world = limited();
    let root = world.start();
    let child = world.spawn(root, 1)[0];
    let (_, fence) = world.grant_next(child);
    world.step(child, "reserve", undoing(fence, task()));
    world.finish(child, fence, failed("no", false));
    let undo = world.submitted()[0];
    world.end(undo, failed("no", false));
    world.begin_round(root, "next");
    world.pass(Duration::ZERO);
    world.pass(Duration::ZERO);
    assert_eq!(code_of(world.try_replay(child)), RefusalCode::REPLAYED_CHILD);
}

#[test]
fn the_failed_undo_task_of_a_descendant_is_named_until_its_replay_is_done() {
    let mut world = limited();
    let root = world.start();
    let child = world.spawn(root, 1)[0];
    let child = world.grant_next(child);
    let grandchild = world.spawn(child, 1)[0];
    let (_, fence) = world.grant_next(grandchild);
    world.step(grandchild, "reserve", undoing(fence, task()));
    world.finish(grandchild, fence, failed("no", false));
    let undo = world.submitted()[0];
    world.end(undo, failed("no", false));
    world.finish(child.0, child.1, done("the failure was caught"));
    world.finish(root.0, root.1, failed("no", false));
    let named = |world: &World| {
        let listed = world.steps(root.0).remove(0).failed_undos_in_children;
        Vec::from_iter(listed.into_iter().map(|(step, by)| (step.task, step.name, by)))
    };
    assert_eq!(named(&world), [(grandchild, "reserve".to_owned(), undo)]);
    let replay = world.replay(undo);
    assert_eq!(named(&world), [(grandchild, "reserve".to_owned(), replay)]);
    world.end(replay, done(""));
    assert_eq!(named(&world), []);
}

#[test]
fn failed_children_that_the_task_has_handled_continue_only_if_the_replay_names_their_step() {
    let mut world = limited();
    let live @ (dead, fence) = world.start();
    let children = world.pack(live, (2, 1), &["tea", "pot"]);
    world.end(children[0], done("packed"));
    world.end(children[1], failed("no", false));
    world.store(live, "alert");
    world.finish(dead, fence, failed("no", false));
    assert!(!world.steps(dead)[0].is_discarded_failure);
    let second = world.replay(dead);
    world.end(second, failed("no", false));

    let mut request = tenure_state::Replay::new(vec![second], [task().kind].into(), tenure_state::ReplayChoice::Named);
    request.kept_steps.push("pack".into());
    world.client(Operation::Replay(Box::new(request)));
    let third = world.submitted()[0];
    world.reload();
    assert_eq!(world.steps(third)[1].after_failure_of.as_deref(), Some("pack"));
    let live = world.grant_next(third);
    let children = world.pack(live, (2, 1), &["tea", "pot"]);
    assert_eq!(world.stages(&children), [TaskStage::Done, TaskStage::Pending]);
}

#[test]
fn a_replay_cannot_leave_out_finished_work_until_an_operator_reruns_the_step() {
    let mut world = limited();
    let dead = world.half_packed();
    let former = world.steps(dead).remove(0).children;
    let replay = world.replay(dead);
    assert_eq!(world.steps(replay)[0].former_job.as_deref(), former.as_ref());
    let (_, fence) = world.grant_next(replay);
    for inputs in [&["coffee", "pot", "cups"][..], &["tea", "pan", "cups"], &["cups", "pot", "tea"], &["tea", "pot"]] {
        let tasks = inputs.iter().map(|input| JobTask::new(TaskSpec::new("a", *input).into(), "")).collect();
        let action = children(fence, NewChildren::new(inputs.len() as u64, 1, tasks));
        assert_eq!(code_of(world.try_step(replay, "pack", action)), RefusalCode::FORMER_CHILD);
        assert!(world.submitted().is_empty());
    }

    world.finish(replay, fence, Outcome::Suspended(Suspension::pause("pack", "other children")));
    let rerun = Operation::Remedy { task: replay, remedy: Remedy::Rerun { step: "pack".into() } };
    assert_eq!(world.client(rerun), Answer::Ok);
    let live = world.grant_next(replay);
    let children = world.pack(live, (2, 1), &["tea", "pot"]);
    assert_eq!(world.stages(&children), [TaskStage::Pending; 2]);
}

#[test]
fn a_replay_may_replace_or_leave_out_a_child_without_finished_work() {
    let mut world = limited();
    let live @ (dead, fence) = world.start();
    let former = world.pack(live, (3, 1), &["tea", "pott", "cups"]);
    world.end(former[0], done("packed"));
    let (pot, pot_fence) = world.grant_next(former[1]);
    world.step(pot, "wrap", StepAction::Fail { fence: pot_fence, message: "no".into(), took: Duration::ZERO });
    world.finish(pot, pot_fence, failed("no", false));
    world.end(former[2], failed("no", false));
    world.finish(dead, fence, failed("no", false));
    let replay = world.replay(dead);
    let live = world.grant_next(replay);
    let children = world.pack(live, (2, 1), &["tea", "pot"]);
    assert_eq!(world.stages(&children), [TaskStage::Done, TaskStage::Pending]);
}

#[test]
fn a_child_may_be_replaced_unless_one_of_its_descendants_has_finished_work() {
    for has_finished in [false, true] {
        let mut world = limited();
        let live @ (dead, fence) = world.start();
        let child = world.pack(live, (1, 1), &["pott"])[0];
        let child = world.grant_next(child);
        let grandchild = world.pack(child, (1, 1), &["lid"])[0];
        let grandchild = world.grant_next(grandchild);
        if has_finished {
            world.store(grandchild, "measure");
        }
        let failure = StepAction::Fail { fence: grandchild.1, message: "no".into(), took: Duration::ZERO };
        world.step(grandchild.0, "wrap", failure);
        for (task, fence) in [grandchild, child, (dead, fence)] {
            world.finish(task, fence, failed("no", false));
        }
        let replay = world.replay(dead);
        let live @ (_, fence) = world.grant_next(replay);
        if has_finished {
            let tasks = vec![JobTask::new(TaskSpec::new("a", "pot").into(), "")];
            let action = children(fence, NewChildren::new(1, 1, tasks));
            assert_eq!(code_of(world.try_step(replay, "pack", action)), RefusalCode::FORMER_CHILD);
        } else {
            let children = world.pack(live, (1, 1), &["pot"]);
            assert_eq!(world.stages(&children), [TaskStage::Pending]);
        }
    }
}
