//! Random operations on steps, also those that no handler would send, beside the other operations on tasks.
//!
//! After each command, all indexes must follow from the records. In the end, no task and no step may be left.

use super::*;
use tenure_state::bounds::{MIN_KEEP, NEED_BYTES};
use tenure_state::coverage::sized;
use tenure_state::dice::Dice;

#[test]
fn no_order_of_operations_breaks_an_index_or_leaves_a_row() {
    for seed in 0..sized(10, 40) {
        let (mut world, dice) = (limited(), &mut Dice(seed));
        let empty = world.state.parts().tasks.bytes();
        (0..200).for_each(|_| act(&mut world, dice));
        for _ in 0..100 {
            for view in all_tasks(&world) {
                end(&mut world, &view);
            }
            world.pass(MIN_KEEP);
        }
        let left = world.state.parts().tasks.bytes() - world.state.erased_ranges() * NEED_BYTES;
        assert_eq!((all_tasks(&world), left), (Vec::new(), empty), "seed {seed}");
    }
}

fn all_tasks(world: &World) -> Vec<TaskView> {
    world.state.parts().tasks.page(TaskId(0), 1_000)
}

fn end(world: &mut World, view: &TaskView) {
    if !view.state.is_final() {
        world.cancel(view.id);
    }
    if let Some(fence) = world.state.parts().tasks.running_fence(view.id) {
        world.master(MasterCommand::Stopped { task: view.id, fence });
    }
}

fn act(world: &mut World, dice: &mut Dice) {
    let mut all = all_tasks(world);
    if dice.below(6) > 0 {
        all.retain(|view| !view.state.is_final());
    }
    let view = all.get(dice.below(all.len().max(1) as u64) as usize);
    match (dice.below(40), view) {
        (0, _) => world.reload(),
        (1, _) => world.succeed_from(world.state.clone()),
        (2..=5, _) => {
            world.advance(Duration::from_millis(dice.below(3_000)));
            world.expire();
        }
        (6, _) | (_, None) => drop(world.client(Operation::submit(vec![draw_task(dice)]))),
        (7..=13, Some(view)) => {
            let order = draw_order(world, view.id, dice);
            world.client(order);
        }
        (_, Some(view)) => work(world, view, dice),
    }
}

/// Draws an operation of a client about a task.
fn draw_order(world: &World, id: TaskId, dice: &mut Dice) -> Operation {
    let step = |name: &str, action| Operation::Step { task: id, name: name.into(), action };
    match dice.below(12) {
        0 => Operation::Cancel { task: id, reason: String::new() },
        1 if id.0.is_multiple_of(2) => Operation::Erase(vec![id]),
        1 => Operation::ForgetTasks(vec![id]),
        2 if id.0.is_multiple_of(2) => {
            let mut task = draw_task(dice);
            task.spec.once_key = Some(format!("user-{}", dice.below(2)));
            let (name, signal) = (draw_name(dice).into(), dice.below(9).to_string());
            Operation::SignalWithStart(Box::new(tenure_state::SignalWithStart::new(task, name, signal, "value".into())))
        }
        2 => step(draw_name(dice), StepAction::Skip),
        3 => step(draw_name(dice), StepAction::Signal(draw_name(dice).into())),
        4..=5 => step(draw_name(dice), sending(dice.below(4), "yes")),
        6..=9 => Operation::Remedy { task: id, remedy: draw_remedy(dice) },
        _ => {
            let found =
                world.state.parts().tasks.details(&[id], TaskPart::Input, world.state.time()).remove(0).unwrap();
            Operation::submit(vec![found.definition.into_replay(id)])
        }
    }
}

fn draw_remedy(dice: &mut Dice) -> Remedy {
    let step = draw_name(dice).to_owned();
    match dice.below(6) {
        0 => Remedy::Retry,
        1 => Remedy::Value { step, value: "given".into() },
        2 => Remedy::Rerun { step },
        3 => Remedy::Input("mended".into()),
        4 => Remedy::Restart(None),
        _ => Remedy::Finish("given".into()),
    }
}

/// Lets the master or the worker take the next step of a task.
fn work(world: &mut World, view: &TaskView, dice: &mut Dice) {
    let (id, name) = (view.id, draw_name(dice));
    let Some(fence) = world.state.parts().tasks.running_fence(id) else {
        world.assign_raw(id, view.attempts + 1, world.worker);
        return;
    };
    let decision = match dice.below(20) {
        _ if view.state.stage() != TaskStage::Assigned => MasterCommand::Stopped { task: id, fence },
        0 => MasterCommand::Release { task: id, fence, cause: ReleaseCause::Evidence },
        1..=6 => MasterCommand::Finish { task: id, fence, outcome: draw_outcome(name, dice) },
        7 => {
            world.client(Operation::AddUndo { task: id, fence, by: Box::new(brief().into()) });
            return;
        }
        _ => {
            world.try_step(id, name, draw_action(fence, dice));
            return;
        }
    };
    world.master(decision);
}

fn draw_outcome(name: &str, dice: &mut Dice) -> Outcome {
    match dice.below(15) {
        0..=1 => done(""),
        2..=4 => failed("no", dice.below(2) == 0),
        5 => Outcome::Suspended(Suspension::pause(name, "unreadable")),
        6 => Outcome::Suspended(Suspension::hold(name, "unreadable")),
        7..=8 => restarting(Restart::new(vec![7; 100 * dice.below(2) as usize].into())),
        9..=10 => Outcome::Suspended(Suspension::any(vec![name.into(), draw_name(dice).into()])),
        _ => waiting_for(name),
    }
}

fn draw_action(fence: Fence, dice: &mut Dice) -> StepAction {
    let until = When::In(Duration::from_millis(dice.below(4_000)));
    match dice.below(11) {
        0..=1 => undoing(fence, brief()),
        2 => storing(fence, "value"),
        3 => StepAction::Fail { fence, message: "no".into(), took: SECOND },
        4 => StepAction::Sleep { fence, until },
        5 => StepAction::AwaitSignal { fence, until },
        6..=7 => racing(fence, &[draw_name(dice), "other"]),
        8 => retrying(fence, 1 + dice.below(2) as u32, Duration::from_secs(dice.below(3))),
        _ => {
            let tasks = (0..dice.below(3)).map(|_| JobTask::new(draw_task(dice), "")).collect();
            let undo = (dice.below(3) == 0).then(|| brief().into());
            children(fence, with_fields!(NewChildren { undo, ..NewChildren::new(2, 1 + dice.below(2), tasks) }))
        }
    }
}

fn draw_task(dice: &mut Dice) -> TaskDefinition {
    let plan = match dice.below(6) {
        0 => under(&["one"]),
        1 => keyed(),
        2 => TaskPlan { deadline: Some(When::In(5 * SECOND)), ..TaskPlan::default() },
        _ => TaskPlan::default(),
    };
    TaskDefinition::new(brief(), plan)
}

fn draw_name(dice: &mut Dice) -> &'static str {
    ["a", "b", "c"][dice.below(3) as usize]
}

fn brief() -> TaskSpec {
    TaskSpec { keep: MIN_KEEP, backoff: Duration::ZERO, ..task() }
}
