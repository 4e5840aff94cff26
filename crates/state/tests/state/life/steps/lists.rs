//! Parents and children in the search for tasks, and in the history.

use super::*;
use tenure_state::task_history::HistorySearch;

/// Reads all pages of a search, each with one task.
fn all_found(world: &World, search: TaskSearch) -> Vec<TaskId> {
    let (mut ids, mut after) = (Vec::new(), Some(TaskId(0)));
    while let Some(last) = after {
        let query = Query::SearchTasks { search: Box::new(search.clone()), range: TaskRange::After(last), limit: 1 };
        let Answer::Found { tasks, next, .. } = world.state.query(&query) else { panic!("no tasks") };
        ids.extend(tasks.iter().map(|view| view.id));
        after = next;
    }
    ids
}

#[test]
fn children_are_listed_under_their_parent_and_its_replay() {
    let mut world = limited();
    let (parent, fence) = world.start();
    let packers = world.spawn((parent, fence), 2);
    let mut other = TaskDefinition::from(task());
    other.options.parent = Some(Parent { task: parent, fence });
    world.client(Operation::submit(vec![other]));
    let other = world.submitted()[0];
    for &child in &packers {
        let (_, fence) = world.grant_next(child);
        world.finish(child, fence, done(""));
    }
    world.finish(parent, fence, failed("no", false));
    let replay = world.replay(parent);
    world.reload();

    assert_eq!(
        all_found(&world, with_fields!(TaskSearch { roots: true, ..TaskSearch::default() })),
        [parent, other, replay]
    );
    for (id, expected) in [(parent, packers.clone()), (replay, packers), (other, Vec::new())] {
        assert_eq!(all_found(&world, with_fields!(TaskSearch { parent: Some(id), ..TaskSearch::default() })), expected);
        assert_eq!(world.details(id).has_children, !expected.is_empty());
    }
}

#[test]
fn the_history_knows_parents_and_children() {
    let mut world = limited();
    let parent = world.start();
    let child = world.spawn(parent, 1)[0];
    let child = world.grant_next(child);
    world.state.collect_endings();
    for (task, fence) in [child, parent] {
        world.apply_unchecked(&Command::Master(MasterCommand::Finish { task, fence, outcome: done("") }));
    }
    let ends = Vec::from_iter(world.state.take_endings().map(|ending| ending.task));
    let found = |search: HistorySearch| {
        Vec::from_iter(ends.iter().filter(|end| search.accepts(end)).map(|end| (end.id, end.has_children)))
    };
    assert_eq!(found(with_fields!(HistorySearch { roots: true, ..HistorySearch::new(9) })), [(parent.0, true)]);
    assert_eq!(
        found(with_fields!(HistorySearch { parent: Some(parent.0), ..HistorySearch::new(9) })),
        [(child.0, false)]
    );
}
