//! The workflows of a restored cluster.

use super::*;

impl World {
    /// Grants an attempt that submits a plain child and one that runs at most once. Returns the two.
    fn spawn_both(&mut self, parent: TaskId) -> [TaskId; 2] {
        let (_, fence) = self.grant_next(parent);
        let tasks = [task(), once("a")].map(|spec| JobTask::new(spec.into(), "")).into();
        self.step(parent, "pack", children(fence, NewChildren::new(2, 1, tasks)));
        self.submitted().try_into().unwrap()
    }
}

#[test]
fn each_undo_task_is_held_whether_its_task_ends_before_or_after_the_backup() {
    for ends_before in [false, true] {
        let mut world = limited();
        let (id, fence) = world.start();
        world.step(id, "book", undoing(fence, once("a")));
        world.step(id, "charge", undoing(fence, task()));
        world.sleep((id, fence), When::In(SECOND));
        if ends_before {
            world.cancel(id);
        }
        assert_eq!(world.state.workflows_in_doubt(), Some([("a".to_owned(), 1)].into()));
        world.succeed_from(world.state.clone());
        world.cancel(id);
        for (step, verdict) in [(1, HeldVerdict::Drop), (0, HeldVerdict::Release)] {
            world.reload();
            let by = world.steps(id)[step].undone_by.unwrap();
            assert_eq!(world.held(), [by]);
            assert!(world.decide(verdict, by));
            assert_eq!(world.state.is_queued(by), verdict == HeldVerdict::Release);
        }
        let (by, fence) = world.grant_next(world.steps(id)[0].undone_by.unwrap());
        world.finish(by, fence, done(""));
        let replay = world.replay(id);
        assert_eq!(world.held(), [replay], "the charge was not refunded");
    }
}

#[test]
fn at_most_once_descendants_are_held_unless_their_root_is_new() {
    let mut world = limited();
    let (dead, fence) = world.start();
    world.finish(dead, fence, failed("no", false));
    let waiting = world.submit(task());
    world.succeed_from(world.state.clone());

    let [plain, child] = world.spawn_both(waiting);
    let [_, grandchild] = world.spawn_both(plain);
    let replay = world.replay(dead);
    let [_, of_replay] = world.spawn_both(replay);
    let new = world.submit(task());
    world.spawn_both(new);
    world.reload();
    assert_eq!(world.held(), [child, grandchild, of_replay]);
}
