//! Tests of clusters with three voters and many workers: churn, size, overload and firewalls.

use std::time::Duration;

use rand::RngExt;
use tenure_membership::{GossipTiming, LOG_TAG, MemberState, ViewEvent};

use crate::world::{World, id};
use crate::{SECOND, count};

/// Timers with which a test need not simulate an hour.
const FORGETFUL: GossipTiming =
    GossipTiming { forget_left: Duration::from_secs(5), forget_down: Duration::from_secs(20), ..GossipTiming::LAN };

#[test]
fn a_cluster_rests_after_1150_departures() {
    let mut world = settled(GossipTiming::LAN, 10);
    let before = idle_bytes(&mut world);
    for _ in 0..230 {
        let workers: Vec<usize> = (0..5).map(|_| world.add()).collect();
        world.run(SECOND / 5);
        workers.into_iter().for_each(|worker| world.leave(worker));
    }
    world.run(15 * SECOND);
    world.history.clear();
    let after = idle_bytes(&mut world);
    assert!(after * 10 <= before * 13, "{before} bytes before, and {after} after");
    assert!(world.history.is_empty(), "{:?}", world.history);
    let newcomer = world.add();
    meet(&mut world);
    assert_eq!(world.view(newcomer).members.len(), 10);
}

#[test]
fn absent_workers_are_forgotten_and_a_frozen_node_does_not_bring_them_back() {
    let mut world = settled(FORGETFUL, 8);
    world.stall(7, 40 * SECOND);
    world.nodes[7].side = 1;
    world.crash(2);
    world.crash(3);
    world.leave(4);
    world.run(15 * SECOND);
    assert_eq!((world.state(0, 3), world.state(0, 4)), (Some(MemberState::Unreachable), None));
    world.run(24 * SECOND);
    assert_eq!((world.state(0, 3), world.state(0, 7)), (None, None));
    world.history.clear();
    world.nodes[7].side = 0;
    meet(&mut world);
    assert_eq!(count(&world, |event| matches!(event, ViewEvent::Joined(member) if member.node != id(7))), 0);
    assert_eq!((world.state(0, 3), world.state(0, 4)), (None, None));
    assert_eq!(world.state(0, 2), Some(MemberState::Unreachable), "a voter stays listed");
}

#[test]
fn a_removed_member_is_forgotten_as_soon_as_it_is_absent() {
    let mut world = settled(GossipTiming::LAN, 6);
    world.crash(2);
    meet(&mut world);
    world.remove(0, 2);
    world.remove(0, 5);
    world.run(SECOND);
    assert_eq!((world.state(1, 2), world.state(1, 5)), (None, Some(MemberState::Alive)));
    world.leave(5);
    for span in [SECOND, 30 * SECOND] {
        world.run(span);
        assert!([0, 1, 3, 4].into_iter().all(|at| world.view(at).members.len() == 3));
    }
}

#[test]
fn a_partition_heals_after_the_sides_have_forgotten_each_other() {
    let mut world = settled(FORGETFUL, 40);
    world.nodes.iter_mut().skip(20).for_each(|node| node.side = 1);
    world.run(50 * SECOND);
    assert_eq!((world.view(0).members.len(), world.view(39).members.len()), (19, 22));
    world.nodes.iter_mut().for_each(|node| node.side = 0);
    meet(&mut world);
}

#[test]
fn a_large_cluster_idles_like_a_small_one_and_notices_changes() {
    let small = idle_bytes(&mut settled(GossipTiming::LAN, 10)) / 10;
    let mut world = settled(GossipTiming::LAN, 80);
    let large = idle_bytes(&mut world) / 80;
    assert!(large * 10 <= small * 13, "{small} bytes for each of 10 nodes, and {large} for each of 80");

    let newcomer = world.add();
    world.run(SECOND / 100);
    assert_eq!(world.view(newcomer).active().filter(|member| member.tags.contains_key(LOG_TAG)).count(), 3);

    (3..30).for_each(|worker| world.crash(worker));
    meet(&mut world);
    assert_eq!(count(&world, |event| matches!(event, ViewEvent::Failed(m) if !(id(3)..id(30)).contains(&m.node))), 0);
}

#[test]
fn nodes_that_start_on_an_overloaded_machine_declare_no_member_down() {
    let mut world = started(GossipTiming::LAN, 64);
    world.loss = 0.05;
    world.run(SECOND / 10);
    for _ in 0..150 {
        for index in 0..64 {
            if world.nodes[index].stalled < world.now {
                let span = Duration::from_millis(world.rng.random_range(0..1_500));
                world.stall(index, span);
            }
        }
        world.run(SECOND / 10);
    }
    world.loss = 0.0;
    meet(&mut world);
    assert_eq!(count(&world, |event| matches!(event, ViewEvent::Failed(_))), 0);
}

#[test]
fn workers_that_reach_only_the_voters_stay_alive() {
    for size in [10, 40] {
        let mut world = started(GossipTiming::LAN, size);
        world.has_firewall = true;
        meet(&mut world);
        let suspicions = |world: &World| count(world, |event| matches!(event, ViewEvent::Suspected(_)));
        let at_start = suspicions(&world);
        world.run(15 * SECOND);
        assert_eq!(suspicions(&world), at_start, "{size} nodes");
        world.loss = 0.01;
        world.run(15 * SECOND);
        world.loss = 0.0;
        world.crash(2);
        world.crash(5);
        meet(&mut world);
        let is_false = |event: &ViewEvent| matches!(event, ViewEvent::Failed(m) if m.node != id(2) && m.node != id(5));
        assert_eq!(count(&world, is_false), 0, "{size} nodes");
    }
}

fn started(timing: GossipTiming, size: usize) -> World {
    let mut world = World::new(1, timing);
    world.voters = 3;
    for _ in 0..size {
        world.add();
    }
    world
}

fn settled(timing: GossipTiming, size: usize) -> World {
    let mut world = started(timing, size);
    meet(&mut world);
    world.run(15 * SECOND);
    world
}

/// Runs until all tables are exact. A check after every event would take too long with many nodes.
fn meet(world: &mut World) {
    for _ in 0..90 {
        world.run(SECOND);
        if world.is_exact() {
            return world.check_replay();
        }
    }
    panic!("the tables are not exact after 90 s");
}

/// Returns the bytes that all nodes send in half a minute.
fn idle_bytes(world: &mut World) -> u64 {
    world.bytes = 0;
    world.run(30 * SECOND);
    world.bytes
}
