//! The idempotency keys of children (W12), and the keys of undone work (W14).

use super::*;
use tenure_state::bounds::{MIN_KEEP, RETIRED_KEY_KEEP};

impl World {
    fn child_key(&self, id: TaskId) -> String {
        self.details(id).definition.options.facts.child_key.unwrap().text("tenure")
    }

    /// Runs a tree in which each parent has two children and fails. The tasks at these positions in preorder have an undo
    /// task, and a leaf at an odd one is done. Appends the keys of the descendants.
    fn fail_tree(&mut self, id: TaskId, levels: u8, with_undo: &[usize], keys: &mut Vec<String>) {
        // A replay keeps the result of a child.
        if self.state.task_stage(id) == Some(TaskStage::Done) {
            return;
        }
        let (live, position) = (self.grant_next(id), keys.len());
        if with_undo.contains(&position) {
            self.step(id, "charge", undoing(live.1, task()));
        }
        if levels > 0 {
            for child in self.spawn(live, 2) {
                keys.push(self.child_key(child));
                self.fail_tree(child, levels - 1, with_undo, keys);
            }
        }
        self.finish(id, live.1, if levels == 0 && position % 2 == 1 { done("") } else { failed("no", false) });
        for by in self.submitted() {
            let (_, fence) = self.grant_next(by);
            self.finish(by, fence, done(""));
        }
    }

    /// Does so with the children 1 and 4, and their children 2, 3, 5 and 6. Returns their keys.
    fn keys_of_tree(&mut self, root: TaskId, with_undo: &[usize]) -> Vec<String> {
        let mut keys = Vec::new();
        self.fail_tree(root, 2, with_undo, &mut keys);
        self.reload();
        keys
    }
}

/// Returns the positions of the keys that are not among the known ones.
fn renewed(keys: &[String], known: &[String]) -> Vec<usize> {
    (1..).zip(keys).filter(|(_, key)| !known.contains(key)).map(|(position, _)| position).collect()
}

#[test]
fn a_replay_renews_only_the_keys_at_and_below_an_undone_task() {
    let cases: [(&[usize], &[usize]); 4] =
        [(&[], &[]), (&[2, 3], &[2]), (&[4], &[4, 5, 6]), (&[0], &[1, 2, 3, 4, 5, 6])];
    for (with_undo, expected) in cases {
        let mut world = limited();
        let mut root = world.submit(task());
        let mut known = world.keys_of_tree(root, with_undo);
        assert!((1..6).all(|index| !known[..index].contains(&known[index])));
        for _ in 0..2 {
            root = world.replay(root);
            let keys = world.keys_of_tree(root, with_undo);
            assert_eq!(renewed(&keys, &known), expected);
            known.extend(keys);
        }
    }
}

#[test]
fn a_continued_child_keeps_its_key_although_its_parent_was_undone() {
    let mut world = limited();
    let (mut root, mut keys) = (world.submit(task()), Vec::new());
    // The child is undone in the third run.
    for is_undone in [false, false, true, false] {
        let live = world.grant_next(root);
        let child = world.spawn(live, 1)[0];
        world.step(root, "lock", undoing(live.1, task()));
        let of_child = world.grant_next(child);
        let grandchild = world.spawn(of_child, 1)[0];
        keys.push([world.child_key(child), world.child_key(grandchild)]);
        if is_undone {
            world.step(child, "lock", undoing(of_child.1, task()));
        }
        // A step that begins in the millisecond in which a child fails might be a reaction to that failure.
        world.pass(SECOND);
        for (id, fence) in [world.grant_next(grandchild), of_child, live] {
            world.finish(id, fence, failed("no", false));
            for by in world.submitted() {
                let (_, fence) = world.grant_next(by);
                world.finish(by, fence, done(""));
            }
        }
        world.reload();
        root = world.replay(root);
    }
    assert!(keys[1] == keys[0] && keys[2] == keys[0], "{keys:?}");
    assert!(keys[3][0] != keys[0][0] && keys[3][1] == keys[0][1], "{keys:?}");
}

#[test]
fn an_undone_key_stays_retired_until_the_last_replay_is_removed() {
    let generations = |world: &World| format!("{:?}", world.state.parts().tasks).matches("Generation(").count();
    let mut world = limited();
    let first = world.submit(TaskSpec { keep: MIN_KEEP, ..task() });
    let known = world.keys_of_tree(first, &[2]);
    let second = world.replay(first);
    world.pass(MIN_KEEP);
    world.reload();
    assert_eq!((world.state.task_stage(first), generations(&world)), (None, 1));

    // This replay does not come to its children.
    world.fail_tree(second, 0, &[], &mut Vec::new());
    let third = world.replay(second);
    assert_eq!(renewed(&world.keys_of_tree(third, &[]), &known), [2]);
    let last = world.replay(third);
    world.cancel(last);
    world.pass(MIN_KEEP);
    world.reload();
    assert_eq!((world.state.task_stage(last), generations(&world)), (None, 0));
}

#[test]
fn a_once_key_that_comes_again_renews_the_keys_of_undone_work_until_it_is_forgotten() {
    let order = || TaskSpec { once_key: Some("order".into()), keep: MIN_KEEP, ..task() };
    let cases: [(&[usize], &[usize]); 3] = [(&[], &[]), (&[4], &[4, 5, 6]), (&[0], &[1, 2, 3, 4, 5, 6])];
    for (with_undo, expected) in cases {
        let mut world = limited();
        let mut root = world.submit(order());
        let mut known = world.keys_of_tree(root, with_undo);
        for _ in 0..2 {
            world.pass(MIN_KEEP);
            world.reload();
            root = world.submit(order());
            let keys = world.keys_of_tree(root, with_undo);
            assert_eq!(renewed(&keys, &known), expected);
            known.extend(keys);
        }
        let has = |world: &World, row: &str| format!("{:?}", world.state.parts().tasks).contains(row);
        world.pass(RETIRED_KEY_KEEP);
        assert_eq!(has(&world, "RetiredKey {"), !with_undo.is_empty());
        world.pass(MIN_KEEP);
        assert!(!has(&world, "RetiredKey {") && !has(&world, "Generation("));
    }
}

#[test]
fn only_a_key_that_a_client_has_drawn_is_not_retired() {
    let md5 = "d41d8cd98f00b204e9800998ecf8427e";
    for (prefix, is_retired) in [("a#auto-", false), ("a#", true), ("order#", true)] {
        let mut world = limited();
        let root = world.submit(TaskSpec { once_key: Some(format!("{prefix}{md5}")), ..task() });
        world.keys_of_tree(root, &[0]);
        assert_eq!(format!("{:?}", world.state.parts().tasks).contains("RetiredKey {"), is_retired, "{prefix}");
    }
}

#[test]
fn a_key_follows_from_the_parent_the_step_and_the_work_but_from_no_id() {
    let key = |earlier_tasks: u8, [order, name, kind, input]: [&'static str; 4]| {
        let mut world = limited();
        for _ in 0..earlier_tasks {
            world.submit(task());
        }
        let id = world.submit(TaskSpec { once_key: Some(order.into()), ..task() });
        let (_, fence) = world.grant_next(id);
        let tasks = vec![JobTask::new(TaskSpec::new(kind, input).into(), "")];
        world.step(id, name, children(fence, NewChildren::new(1, 1, tasks)));
        world.child_key(world.submitted()[0])
    };
    let facts = ["order", "pack", "a", "tea"];
    assert_eq!(key(0, facts), key(3, facts));
    for index in 0..4 {
        let mut changed = facts;
        changed[index] = "other";
        assert_ne!(key(0, facts), key(0, changed));
    }
}

#[test]
fn no_client_gives_a_task_the_key_of_a_child() {
    let mut world = limited();
    let live = world.start();
    let child = world.spawn(live, 1)[0];
    let mut forged = TaskDefinition::from(task());
    forged.options.facts.child_key = world.details(child).definition.options.facts.child_key;
    assert_eq!(code_of(world.client(Operation::submit(vec![forged]))), RefusalCode::CLAIMED_STEPS);
}
