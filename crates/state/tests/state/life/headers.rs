//! The headers of tasks.

use std::assert_matches;
use std::collections::BTreeMap;

use super::*;
use tenure_state::bounds::{MAX_HEADER_BYTES, MAX_HEADER_NAME, MAX_HEADERS};

fn with_header(name: &str, value: &str) -> TaskDefinition {
    let mut task = TaskDefinition::from(task());
    task.options.headers.insert(name.into(), value.into());
    task
}

fn stored(world: &World, task: TaskId) -> TaskDefinition {
    world.state.parts().tasks.details(&[task], TaskPart::Input, world.state.time()).remove(0).unwrap().definition
}

#[test]
fn headers_are_counted_shown_replayed_and_removed_like_the_input() {
    let mut world = World::dated();
    let (given, dead, replay) = (with_header("a", &"v".repeat(MAX_HEADER_BYTES - 1)), TaskId(1), TaskId(2));
    let copies = |world: &World| world.state.parts().tasks.bytes() / MAX_HEADER_BYTES as u64;
    world.client(Operation::submit(vec![given.clone()]));
    assert_eq!(world.details(dead).definition.options.headers, BTreeMap::new());
    let fence = world.assign(dead, 1);
    world.finish(dead, fence, failed("no", false));
    world.reload();

    let again = stored(&world, dead).into_replay(dead);
    world.client(Operation::submit(vec![again]));
    let fence = world.assign(replay, 1);
    assert_eq!(world.state.master_view(Epoch(1)).tasks[0].options.unpack().headers, given.options.headers);
    assert_eq!(copies(&world), 2);
    world.finish(replay, fence, done(""));
    world.reload();
    assert_eq!(copies(&world), 1);
}

#[test]
fn a_member_keeps_its_first_headers_in_a_resumed_upload_and_a_retry() {
    let mut world = World::dated();
    let on_job = |action| Operation::Job(JobRef::new("j", None), action);
    world.client(on_job(JobAction::Open(Box::new(NewJob::new()))));
    for value in ["first", "second"] {
        let tasks = vec![JobTask::new(with_header("a", value), "")];
        assert_matches!(world.client(on_job(JobAction::Add { first: 1, tasks })), Answer::Jobs(_));
    }
    let fence = world.assign(TaskId(1), 1);
    world.finish(TaskId(1), fence, failed("no", false));
    world.client(on_job(JobAction::Retry(Box::new(JobRetry::new(["a".to_owned()].into())))));
    assert_eq!(stored(&world, TaskId(2)).options.headers["a"], "first");
}

#[test]
fn headers_are_bounded() {
    let mut many = TaskDefinition::from(task());
    many.options.headers = (0..=MAX_HEADERS).map(|name| (name.to_string(), String::new())).collect();
    let mut world = World::dated();
    for (task, code) in [
        (many, RefusalCode::MANY_HEADERS),
        (with_header("", "v"), RefusalCode::HEADER_NAME),
        (with_header(&"a".repeat(MAX_HEADER_NAME + 1), "v"), RefusalCode::HEADER_NAME),
        (with_header("a", &"v".repeat(MAX_HEADER_BYTES)), RefusalCode::LARGE_HEADERS),
    ] {
        let answer = world.client(Operation::submit(vec![task]));
        assert_matches!(&answer, Answer::Refused(Refused::Coded(refusal)) if refusal.code == code);
    }
}
