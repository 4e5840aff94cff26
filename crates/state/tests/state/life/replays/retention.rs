//! The records that outlast their retention period.

use super::*;
use tenure_state::bounds::Quota;

const MOMENT: Duration = Duration::from_millis(1);

#[test]
fn a_dead_task_frees_its_key_after_an_hour_and_goes_after_days() {
    let mut world = newest();
    let dead = world.submit_dead(nightly());
    world.idle(STANDARD_KEEP - MOMENT);
    assert_eq!(world.submit(nightly()), dead);
    world.idle(MOMENT);
    let next = world.submit(nightly());
    assert_ne!(next, dead);
    world.reload();
    world.idle(DEAD_KEEP - STANDARD_KEEP - MOMENT);
    assert!(world.has_record(dead));
    world.idle(MOMENT);
    assert!(!world.has_record(dead));
    assert_eq!(world.submit(nightly()), next, "the key stays with its new task");
}

#[test]
fn only_dead_tasks_without_a_chosen_keep_are_retained_and_only_since_version_9() {
    let mut world = newest();
    let chosen = [MIN_KEEP, STANDARD_KEEP].map(|keep| {
        let mut task = TaskDefinition::from(task());
        task.choose_keep(keep);
        world.submit_dead(task)
    });
    let replay = world.successor(chosen[1]);
    world.kill(replay);
    let [finished, cancelled] = [(); 2].map(|()| world.submit(task()));
    world.end_with(finished, done(""));
    world.cancel(cancelled);

    let mut old = World::with_version(Version::V8);
    old.submit_dead(task());
    for mut world in [world, old] {
        world.idle(STANDARD_KEEP);
        assert_eq!(world.state.parts().tasks.page(TaskId(0), 10), []);
    }
}

#[test]
fn retained_records_take_no_quota_and_the_oldest_unpinned_one_is_evicted() {
    let mut world = newest();
    let dead = [(); 3].map(|()| world.submit_dead(TaskSpec::new("a", vec![0; 100_000])));
    assert_eq!(world.state.parts().tasks.next_to_evict(Quota(0), 0), None, "their first hour is certain");
    world.idle(STANDARD_KEEP);
    assert_eq!(world.state.parts().tasks.bytes(), 0);

    world.submit_with(task(), TaskPlan { after: [dead[0]].into(), any_end: true, ..TaskPlan::default() });
    world.reload();
    for (others, kept) in [(400_000, [true; 3]), (500_000, [true, false, true]), (900_000, [true, false, false])] {
        world.state.parts_mut().tasks.evict_early(Quota(1_000_000), others, world.now);
        world.state.parts().tasks.assert_coherent();
        assert_eq!(dead.map(|task| world.has_record(task)), kept);
    }
}

#[test]
fn the_steps_of_a_record_that_gives_way_count_before_they_are_removed() {
    let mut world = newest();
    let dead = [(); 3].map(|()| {
        let id = world.submit(task());
        let fence = world.assign(id, 1);
        let action =
            StepAction::Store { fence, value: vec![0; 100_000].into(), effects: Vec::new(), took: Duration::ZERO };
        world.client(Operation::Step { task: id, name: "load".into(), action });
        world.finish(id, fence, failed("no", false));
        id
    });
    world.idle(STANDARD_KEEP);
    let (quota, others) = (Quota(1_000_000), 500_000);
    world.state.parts_mut().tasks.evict_early(quota, others, world.now);
    assert_eq!(dead.map(|task| world.has_record(task)), [false, true, true]);
    world.state.parts_mut().tasks.discard_steps();
    assert_eq!(world.state.parts().tasks.next_to_evict(quota, others), None, "one was enough");
}

#[test]
fn the_failures_of_one_team_do_not_evict_the_dead_tasks_of_another() {
    let mut world = newest();
    for prefix in ["a", "b"] {
        world.client(Operation::SetPrefixQuota { prefix: prefix.into(), bytes: Some(400_000) });
    }
    let dead = ["b", "a", "a", "a"].map(|kind| world.submit_dead(TaskSpec::new(kind, vec![0; 100_000])));
    world.idle(STANDARD_KEEP);
    world.reload();
    let stats: tenure_state::archive::ArchiveStats = world.state.query(&Query::Archive).try_into().unwrap();
    assert!(stats.dead_task_bytes > 400_000, "{stats:?}");

    world.state.parts_mut().tasks.evict_early(Quota(1_000_000), 500_000, world.now);
    world.state.parts().tasks.assert_coherent();
    assert_eq!(dead.map(|task| world.has_record(task)), [true, false, false, true]);
}

#[test]
fn the_acknowledged_tasks_of_one_team_do_not_evict_the_records_of_another() {
    for (is_dead, is_other_retained, others) in [(true, false, 500_000), (true, true, 500_000), (false, false, 250_000)]
    {
        let mut world = newest();
        for prefix in ["a", "b"] {
            world.client(Operation::SetPrefixQuota { prefix: prefix.into(), bytes: Some(400_000) });
        }
        let tasks = ["b", "a", "a", "a"].map(|kind| {
            let spec = TaskSpec::new(kind, vec![0; 100_000]);
            let id = if is_dead { world.submit_dead(spec) } else { world.submit(spec) };
            if !is_dead {
                world.cancel(id);
            }
            if kind == "b" && is_other_retained {
                world.idle(STANDARD_KEEP);
            } else {
                world.client(Operation::Acknowledge(vec![id]));
            }
            id
        });
        world.reload();
        world.state.parts_mut().tasks.evict_early(Quota(1_000_000), others, world.now);
        world.state.parts().tasks.assert_coherent();
        assert_eq!(
            tasks.map(|task| world.has_record(task)),
            [true, false, false, true],
            "{is_dead} {is_other_retained}"
        );
    }
}

#[test]
fn a_follower_is_replayed_in_the_morning_after_the_tasks_that_it_needs() {
    let mut world = newest();
    let (dead, slow) = (world.submit_dead(task()), world.submit(task()));
    let follower = world.submit_follower(&[dead, slow]);
    world.end_with(slow, done(""));
    world.idle(8 * STANDARD_KEEP);
    world.reload();
    assert_eq!(world.replays(found(&[follower])), [Replayed::Needs(dead)]);

    let mut together = world.clone();
    assert_eq!(together.replays(found(&[dead, follower])), [fresh(4), fresh(5)]);
    assert_eq!(together.details(TaskId(5)).plan.unwrap().after, [TaskId(4)]);

    let replay = world.successor(dead);
    world.end_with(replay, done(""));
    world.idle(STANDARD_KEEP);
    let late = world.successor(follower);
    assert!(!world.has_record(replay) && world.state.is_queued(late));
}

#[test]
fn the_same_kind_under_the_freed_key_takes_the_place_of_a_replay() {
    for (kind, input, is_same) in [("a", "", true), ("a", "mended", true), ("b", "", false)] {
        let mut world = newest();
        let dead = world.submit_dead(nightly());
        world.idle(STANDARD_KEEP);
        let next = world.submit(TaskSpec { kind: kind.into(), payload: input.into(), ..nightly() });
        if is_same {
            world.end_with(next, done(""));
        }
        world.idle(STANDARD_KEEP);
        assert_eq!(world.successor(dead) == next, is_same);
    }
}
