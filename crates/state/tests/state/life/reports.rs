//! The places of checkpoints and progress.

use std::assert_matches;

use super::*;

fn checkpoint(world: &World, task: TaskId) -> Option<Bytes> {
    let [typed, by_key] = [Query::Checkpoint(task), Query::Get(migration::checkpoint_key(task))];
    assert_eq!(world.state.query(&typed), world.state.query(&by_key));
    Option::<Value>::try_from(world.state.query(&typed)).unwrap().map(|found| found.value)
}

#[test]
fn a_checkpoint_is_no_key_and_stays_until_its_task_is_done() {
    let mut world = World::dated();
    let task = world.submit(task());
    let fence = world.assign(task, 1);
    let progress = Progress::new(Some(1.0 / 3.0), "row 1");
    for report in [AttemptReport::Checkpoint("row 1".into()), AttemptReport::Progress(progress.clone())] {
        assert_eq!(world.client(Operation::Report { task, fence, report }), Answer::Ok);
    }
    world.reload();
    assert_eq!(world.summary().keys, 0);
    let shown = |world: &World| world.details(task).progress;
    assert_eq!(shown(&world), Some((Attempt { task, number: 1 }, progress)));

    world.release(task, fence, ReleaseCause::NotHeld);
    let fence = world.assign(task, 2);
    assert_eq!((checkpoint(&world, task), shown(&world)), (Some("row 1".into()), None));
    world.finish(task, fence, Outcome::done(""));
    assert_eq!(checkpoint(&world, task), None);
}

#[test]
fn a_checkpoint_of_version_3_counts_until_a_newer_one_is_stored() {
    let mut world = World::dated();
    let task = world.submit(task());
    let fence = world.assign(task, 1);
    world.client(put(&migration::checkpoint_key(task), "old", Expect::Any));
    assert_eq!(checkpoint(&world, task), Some("old".into()));
    world.client(Operation::Report { task, fence, report: AttemptReport::Checkpoint("new".into()) });
    assert_eq!(checkpoint(&world, task), Some("new".into()));
}

#[test]
fn a_warning_stays_only_with_the_result_of_its_own_attempt() {
    let mut world = World::dated();
    world.upgrade();
    let [(kept, fence), (repeated, lost)] = [(); 2].map(|()| {
        let task = world.submit(task());
        let fence = world.assign(task, 1);
        world.client(Operation::Report { task, fence, report: AttemptReport::Warning("é".repeat(1_000)) });
        (task, fence)
    });
    let warning = |world: &World, task| world.details(task).warning;
    assert_eq!(warning(&world, kept), None);
    world.finish(kept, fence, done(""));
    world.release(repeated, lost, ReleaseCause::NotHeld);
    let fence = world.assign(repeated, 2);
    world.finish(repeated, fence, done(""));
    world.reload();
    assert_eq!((warning(&world, kept), warning(&world, repeated)), (Some("é".repeat(128)), None));
    let notable = world.state.parts().tasks.details(&[kept, repeated], TaskPart::Notable, world.state.time());
    assert_matches!(&notable[..], [Some(first), None] if first.warning.is_some());
    world.advance(Duration::from_millis(48 * HOUR));
    world.expire();
    assert_eq!(world.state.bytes(), 0);
}

#[test]
fn the_output_of_a_cancelled_task_needs_its_last_fence_and_ends_with_its_record() {
    let mut world = World::dated();
    world.upgrade();
    let task = world.submit(task());
    let stale = world.assign(task, 1);
    world.release(task, stale, ReleaseCause::NotHeld);
    let fence = world.assign(task, 2);
    let is_stored = |world: &mut World, fence: Fence, len: usize| {
        let report = AttemptReport::Output(vec![7_u8; len].into());
        world.client(Operation::Report { task, fence, report }) == Answer::Ok
    };
    assert!(!is_stored(&mut world, fence, 1), "the task still runs");
    world.client(Operation::Cancel { task, reason: String::new() });
    world.master(MasterCommand::Stopped { task, fence });

    let (before, most) = (world.state.bytes(), tenure_state::wire::MAX_VALUE);
    assert!(is_stored(&mut world, fence, most));
    assert!(!is_stored(&mut world, stale, 1) && !is_stored(&mut world, fence, most + 1));
    assert!(world.state.bytes() > before + most as u64);
    world.reload();
    assert_eq!(world.details(task).cancelled_output.map(|output| output.len()), Some(most));
    let brief = world.state.parts().tasks.details(&[task], TaskPart::Brief, world.state.time()).remove(0).unwrap();
    assert_eq!((brief.cancelled_output, world.summary().keys), (None, 0));
    world.advance(Duration::from_millis(48 * HOUR));
    world.expire();
    assert_eq!(world.state.bytes(), 0);
}
