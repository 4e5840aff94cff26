//! More sleepers and children than one command may handle (F28).

use super::*;
use tenure_state::bounds::MAX_EXPIRED_PER_COMMAND;

const COUNT: usize = 3_000;

#[test]
fn a_new_master_reads_no_sleeper_and_each_one_wakes_once() {
    let mut world = limited();
    let (worker, client) = (world.worker, world.register(60 * SECOND));
    let sleepers: Vec<TaskId> = world.submit_all(vec![task(); COUNT]).iter().map(|it| it.task).collect();
    for &id in &sleepers {
        let attempt = Attempt { task: id, number: 1 };
        world.apply_unchecked(&Command::Master(MasterCommand::Assign { attempt, session: worker }));
        let fence = world.state.parts().tasks.running_fence(id).unwrap();
        let action = StepAction::Sleep { fence, until: When::In(SECOND) };
        world.write_unchecked(client, Operation::Step { task: id, name: "rest".into(), action });
        let outcome = waiting_for("rest");
        world.apply_unchecked(&Command::Master(MasterCommand::Finish { task: id, fence, outcome }));
    }
    world.reload();
    let view = world.state.master_view(Epoch(1));
    assert_eq!((view.tasks.len(), view.returned.len(), view.waiting.len()), (0, 0, 0));
    assert_eq!(world.state.stats().asleep, COUNT as u64);

    world.advance(SECOND);
    let portions = [(); 3].map(|()| {
        world.expire();
        let woken = |it: &ClusterChange| if let ClusterChange::Readmitted(task) = it { Some(task.id) } else { None };
        Vec::from_iter(world.changes.iter().filter_map(woken))
    });
    assert_eq!(portions[0].len(), MAX_EXPIRED_PER_COMMAND);
    assert_eq!(portions.concat(), sleepers);
    assert_eq!((world.state.master_view(Epoch(1)).returned.len(), world.state.stats().asleep), (COUNT, 0));
}

#[test]
fn children_are_cancelled_in_portions_before_the_undo_of_their_parent() {
    let mut world = limited();
    let (id, fence) = world.start();
    world.step(id, "charge", undoing(fence, task()));
    for first in (1..COUNT as u64).step_by(1_000) {
        world.step(id, "pack", children(fence, part(COUNT as u64, first, 1_000)));
    }
    world.suspend((id, fence), "pack");
    world.cancel(id);
    assert_eq!(world.state.parts().tasks.cancelled(), 1);

    let portions = [(); 3].map(|()| {
        world.expire();
        world.reload();
        (world.state.parts().tasks.cancelled() - 1, world.steps(id)[0].undone_by.is_some())
    });
    assert_eq!(portions, [(1_024, false), (2_048, false), (COUNT as u64, true)]);
}
