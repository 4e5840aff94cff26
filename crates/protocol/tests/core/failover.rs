//! Elections after the leader is killed, with many draws of the timers.

use tenure_protocol::consensus::Input;
use tenure_protocol::{Incarnation, NodeId, Profile};

use crate::world::{MS, World};

#[test]
fn a_killed_leader_is_replaced_by_one_election() {
    for (nodes, seed) in (0..100).flat_map(|seed| [(3, seed), (5, seed)]) {
        let mut world = after_kill(nodes, seed);
        let epoch = world.core(1).epoch();
        world.run_for(150 * MS);
        let led = world.leader().map(|leader| world.core(leader).epoch());
        assert_eq!(led, Some(epoch.next()), "{nodes} nodes, seed {seed}");
    }
}

#[test]
fn a_node_that_hears_no_answers_does_not_prevent_an_election() {
    for seed in 0..20 {
        let mut world = after_kill(5, seed);
        world.net.cut.extend((0..4).map(|from| (from, 4)));
        world.run_for(4000 * MS);
        assert!(world.leader().is_some(), "seed {seed}");
    }
}

/// Returns a cluster whose followers have evidence of the leader's death. Its delays let many pre-votes cross.
fn after_kill(nodes: usize, seed: u64) -> World {
    let mut world = World::with(nodes, nodes, seed, |_| Profile::LAN);
    world.found();
    world.run_for(MS);
    world.campaign(0);
    world.run_for(80 * MS);
    assert_eq!(world.leader(), Some(0));
    world.crash(0, 0);
    world.run_for(MS);
    world.net.delay = (2 * MS, 2 * MS);
    for at in 1..nodes {
        world.step(at, Input::Evidence { node: NodeId(1), incarnation: Incarnation(1) });
    }
    world
}
