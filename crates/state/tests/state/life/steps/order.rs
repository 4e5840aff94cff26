//! Tests of the query for the steps that a worker lacks.

use tenure_state::{NewSteps, StepCursor};

use super::*;

fn read(world: &World, id: TaskId, known: StepCursor) -> (Vec<String>, NewSteps) {
    let new = NewSteps::try_from(world.state.query(&Query::NewSteps(StepQuery::new(id), known))).unwrap();
    (new.page.steps.iter().map(|step| step.name.clone()).collect(), new)
}

#[test]
fn a_cursor_leaves_out_only_the_steps_that_are_unchanged() {
    let mut world = limited();
    let live @ (id, fence) = world.start();
    world.store(live, "quote");
    world.step(id, "rest", StepAction::Sleep { fence, until: When::In(SECOND) });
    let (names, first) = read(&world, id, StepCursor::default());
    assert_eq!((names, first.is_partial), (vec!["quote".into(), "rest".into()], false));
    assert_eq!(StepCursor::parse(&first.cursor.to_string()), Some(first.cursor));

    world.store(live, "charge");
    let (names, second) = read(&world, id, first.cursor);
    assert_eq!((names, second.is_partial), (vec!["charge".into(), "rest".into()], true));

    world.finish(id, fence, Outcome::Suspended(Suspension::pause("quote", "unreadable")));
    world.client(Operation::Remedy { task: id, remedy: Remedy::Value { step: "quote".into(), value: "eulav".into() } });
    let (names, third) = read(&world, id, second.cursor);
    assert_eq!((names.len(), third.is_partial), (3, false));

    let live = world.grant_next(id);
    let live = world.begin_round(live, "next");
    world.store(live, "quote");
    assert!(!read(&world, id, third.cursor).1.is_partial);
}

#[test]
fn small_children_come_with_their_step() {
    for (bytes, shown) in [(1_000, 2), (40_000, 0)] {
        let mut world = limited();
        let live = world.start();
        for child in world.spawn(live, 2) {
            assert_eq!(read(&world, live.0, StepCursor::default()).1.page.steps[0].small_children, []);
            let (_, fence) = world.grant_next(child);
            world.finish(child, fence, Outcome::done(vec![0; bytes]));
        }
        let children = read(&world, live.0, StepCursor::default()).1.page.steps.remove(0).small_children;
        assert_eq!(children.len(), shown);
        assert!(children.iter().all(|child| child.input == Some(task().payload)));
    }
}

#[test]
fn no_text_makes_the_parser_of_cursors_panic() {
    let dice = &mut tenure_state::dice::Dice(7);
    for _ in 0..2_000 {
        let text: String =
            (0..dice.below(24)).map(|_| ['0', '9', 'f', '-', '+', 'é'][dice.below(6) as usize]).collect();
        if let Some(cursor) = StepCursor::parse(&text) {
            assert_eq!(StepCursor::parse(&cursor.to_string()), Some(cursor), "{text}");
        }
    }
}
