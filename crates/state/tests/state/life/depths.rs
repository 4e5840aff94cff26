//! The depths of tasks with many ancestors.

use super::*;
use tenure_state::Parent;

/// Starts tasks of these kinds, each as the child of the one before. Returns their depths.
fn depths(kinds: &[&str], do_parents_end: bool) -> Vec<usize> {
    let mut world = World::dated();
    let (mut parent, mut depths) = (None::<Parent>, Vec::new());
    for (&kind, task) in kinds.iter().zip((1..).map(TaskId)) {
        let mut child = TaskDefinition::from(TaskSpec::new(kind, ""));
        child.options.parent = parent;
        world.client(Operation::submit(vec![child]));
        if let Some(parent) = parent.filter(|_| do_parents_end) {
            world.finish(parent.task, parent.fence, done(""));
        }
        parent = Some(Parent { task, fence: world.assign(task, 1) });
        depths.push(world.details(task).definition.options.facts.depth.index());
    }
    depths
}

#[test]
fn successors_leave_depths_for_their_children() {
    for mut kinds in [vec!["a"; 40], ["a", "b"].repeat(20)] {
        kinds.push("child");
        assert_eq!(depths(&kinds, true)[38..], [9, 9, 10]);
    }
    assert_eq!(depths(&["a", "b", "c", "d", "e"].repeat(8), true)[39], 17);
}

#[test]
fn each_open_ancestor_counts() {
    assert_eq!(depths(&["a"; 33], false), (0..=31).chain([31]).collect::<Vec<usize>>());
}
