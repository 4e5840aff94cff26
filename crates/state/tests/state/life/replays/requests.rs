//! The changes, the refusals and the portions of replays and retries.

use std::assert_matches;

use super::*;
use tenure_state::bounds::{MAX_KEEP, MAX_KIND, MAX_PAGE_BYTES, Quota};

fn all_changes() -> TaskChanges {
    with_fields!(TaskChanges {
        resources: [("seats".into(), 2)].into(),
        policy: with_fields!(PolicyChoices { timeout: Some(MIN_KEEP), ..PolicyChoices::new() }),
        priority: Some(7),
        needs: [("zone".into(), Some("b".into()))].into(),
        headers: [("id".into(), Some("42".into()))].into(),
        tenant: Some("ada".into()),
        keep: Some(MAX_KEEP),
        ..TaskChanges::new()
    })
}

/// Asks for a new task of the job's member, in one of the two ways.
fn repeat(world: &mut World, old: TaskId, is_retry: bool, changes: TaskChanges) -> Answer {
    if is_retry {
        world.retry_job(with_fields!(JobRetry {
            changes,
            numbers: Some([1].into()),
            tasks: Some([old].into()),
            ..all_failures()
        }))
    } else {
        world.try_replays(with_fields!(Replay { changes, ..found(&[old]) }))
    }
}

#[test]
fn changes_last_until_they_are_changed_and_a_repeated_request_runs_nothing() {
    for is_retry in [false, true] {
        let mut world = with_job();
        let first = world.kill(TaskId(1));
        repeat(&mut world, first, is_retry, all_changes());
        assert_eq!(world.details(TaskId(2)).definition.spec.needs["zone"], "b");
        world.cancel(TaskId(2));
        repeat(&mut world, first, is_retry, all_changes());
        assert!(!world.has_record(TaskId(3)));

        repeat(
            &mut world,
            TaskId(2),
            is_retry,
            with_fields!(TaskChanges { needs: [("zone".into(), None)].into(), ..TaskChanges::new() }),
        );
        let last = world.state.parts().tasks.details(&[TaskId(3)], TaskPart::Input, world.now).remove(0).unwrap();
        let TaskDefinition { spec, options, .. } = last.definition;
        assert_eq!(
            spec,
            TaskSpec {
                timeout: MIN_KEEP,
                priority: 7,
                keep: MAX_KEEP,
                retries: 0,
                once_key: spec.once_key.clone(),
                ..task()
            }
        );
        assert_eq!((options.tenant.as_deref(), &*options.headers["id"]), (Some("ada"), "42"));
        assert_eq!(options.resources.to_map(), all_changes().resources);
    }
}

#[test]
fn an_invalid_change_is_refused_without_an_effect() {
    let (mut world, long) = (with_job(), "x".repeat(100 * MAX_KIND));
    let dead = world.kill(TaskId(1));
    let before = world.state.parts().tasks.clone();
    for changes in [
        with_fields!(TaskChanges { keep: Some(Duration::MAX), ..all_changes() }),
        with_fields!(TaskChanges {
            policy: with_fields!(PolicyChoices { timeout: Some(Duration::MAX), ..PolicyChoices::new() }),
            ..all_changes()
        }),
        with_fields!(TaskChanges { resources: [(long.clone(), u64::MAX)].into(), ..all_changes() }),
        with_fields!(TaskChanges { needs: [(long.clone(), Some(String::new()))].into(), ..all_changes() }),
        with_fields!(TaskChanges { headers: [(long.clone(), Some(String::new()))].into(), ..all_changes() }),
        with_fields!(TaskChanges { tenant: Some(long), ..all_changes() }),
    ] {
        for is_retry in [false, true] {
            assert_matches!(repeat(&mut world, dead, is_retry, changes.clone()), Answer::Refused(_));
            assert_eq!(world.state.parts().tasks, &before);
        }
    }
}

#[test]
fn a_request_names_only_dead_tasks_of_its_kinds() {
    let mut world = newest();
    let dead = world.submit_dead(task());
    for other in [world.submit(task()), world.submit_dead(TaskSpec::new("c", "")), TaskId(u64::MAX)] {
        assert_eq!(code_of(world.try_replays(found(&[dead, other]))), RefusalCode::NOT_DEAD);
    }
    assert_eq!(world.replays(with_fields!(Replay { answered: u32::MAX, ..found(&[dead]) })), []);
    assert_eq!(world.details(dead).replay, None);
}

#[test]
fn a_follower_is_not_replayed_without_its_dead_task() {
    let mut world = newest();
    let dead = world.submit_dead(task());
    let follower = world.submit_follower(&[dead]);
    let request = |choice| with_fields!(Replay { choice, ..found(&[follower]) });
    assert_eq!(code_of(world.try_replays(request(ReplayChoice::Named))), RefusalCode::REPLAYED_NEEDS);
    for choice in [ReplayChoice::Listed, ReplayChoice::Found] {
        assert_eq!(world.replays(request(choice)), [Replayed::Needs(dead)]);
    }
}

#[test]
fn a_portion_of_replays_ends_at_its_size_or_at_the_quota() {
    let mut world = newest();
    let dead = [(); 3].map(|()| world.submit_dead(TaskSpec::new("a", vec![0; MAX_PAGE_BYTES / 2])));
    let mut full = world.clone();
    assert_eq!(world.replays(found(&dead)), [fresh(4), fresh(5)]);
    assert_eq!(world.replays(with_fields!(Replay { answered: 2, ..found(&dead) })), [fresh(6)]);

    *full.state.parts_mut().quota = Quota(5 * MAX_PAGE_BYTES as u64 / 2);
    assert_eq!(full.replays(found(&dead)), [fresh(4)]);
    assert_matches!(full.try_replays(with_fields!(Replay { answered: 1, ..found(&dead) })), Answer::Refused(_));
}

#[test]
fn the_portion_of_a_retry_counts_the_options_of_the_old_tasks_as_release_0_8_does() {
    let retried = |input: usize| {
        let mut world = World::with_version(Version::V8);
        world.change_job(JobAction::Open(Box::new(NewJob::new())));
        for first in [1, 2] {
            let tasks = vec![JobTask::new(TaskSpec::new("a", vec![0; input]).into(), "")];
            world.change_job(JobAction::Add { first, tasks });
        }
        let size = world.details(TaskId(1)).definition.size();
        let counts = [(); 2].map(|()| {
            world.client(Operation::Purge(all_tasks()));
            Retried::try_from(world.retry_job(all_failures())).unwrap().count
        });
        (size, counts)
    };
    // Two members fill a portion exactly, until the first retry has added the keys of their steps.
    assert_eq!(retried(MAX_PAGE_BYTES / 2 - retried(0).0).1, [2, 1]);
}
