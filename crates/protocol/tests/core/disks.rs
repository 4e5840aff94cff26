//! Clusters with slow disks: one, several or all of them. That is no reason for another leader, a leader's own disk
//! delays no write (R9a), and a leader that dies is replaced (E12).

use tenure_protocol::consensus::Input;
use tenure_protocol::effects::Role;
use tenure_protocol::{Epoch, Incarnation, NodeId, Profile};
use tenure_state::dice::Dice;

use crate::laws::Laws;
use crate::swarm::seeds;
use crate::world::{MS, World};

#[test]
fn slow_disks_alone_lead_to_no_new_epoch() {
    for seed in seeds(0..15) {
        let mut dice = Dice(seed ^ 0xd15c);
        let count = dice.pick(&[1, 3, 3, 4, 5]);
        let (mut world, mut laws) = (World::new(count, dice.any()), Laws::default());
        world.net.delay = dice.pick(&[(MS / 10, MS), (MS, 10 * MS)]);
        pass(&mut world, &mut laws, 5_000 * MS);
        let epochs = |world: &World| -> Vec<Epoch> { (0..count).map(|at| world.core(at).epoch()).collect() };
        let before = epochs(&world);
        let longest = 2 * Profile::LAN.election_timeout.as_nanos() as u64;
        let is_slow: Vec<bool> = (0..count).map(|_| dice.happens(600)).collect();
        for (node, _) in world.nodes.iter_mut().zip(&is_slow).filter(|(_, is_slow)| **is_slow) {
            node.sync = dice.pick(&[(MS, 50 * MS), (50 * MS, longest / 2), (longest / 2, longest)]);
        }
        let pause = dice.pick(&[5, 50, 300]) * MS;
        for context in 0..20_000 * MS / pause {
            let leader = world.leader().unwrap_or_else(|| panic!("seed {seed}: no leader is left"));
            world.propose(leader, context);
            pass(&mut world, &mut laws, pause);
            assert_eq!(epochs(&world), before, "seed {seed}: slow disks led to a new epoch, {is_slow:?}");
            let core = world.core(leader);
            let lags = core.last().index.0 - core.applied().0;
            let is_quorum_quick = is_slow.iter().filter(|is_slow| !**is_slow).count() * 2 > count;
            // A write needs a round trip and the sync of a quick disk, and may wait for an earlier one.
            let most = 2 + 80 * MS / pause;
            assert!(!is_quorum_quick || lags <= most, "seed {seed}: {lags} writes wait, though a quorum is quick");
            assert_eq!(core.role(), Role::Leader, "seed {seed}");
        }
    }
}

#[test]
fn slow_disks_elect_a_successor() {
    for seed in seeds(0..60) {
        let mut dice = Dice(seed ^ 0xe1ec);
        let count = dice.pick(&[3, 3, 5]);
        let (mut world, mut laws) = (World::new(count, dice.any()), Laws::default());
        pass(&mut world, &mut laws, 5_000 * MS);
        let old = world.leader().expect("a calm cluster has a leader");
        let sync = dice.pick(&[250, 400, 700, 1_200, 3_000]) * MS;
        let share = dice.pick(&[500, 1_000]);
        world.nodes.iter_mut().filter(|_| dice.happens(share)).for_each(|node| node.sync = (sync, sync));
        world.crash(old, 0);
        if dice.happens(500) {
            for at in (0..count).filter(|at| *at != old) {
                world.step(at, Input::Evidence { node: NodeId(old as u64 + 1), incarnation: Incarnation(1) });
            }
        }
        pass(&mut world, &mut laws, 3_000 * MS + 8 * sync);
        assert!(world.leader().is_some(), "seed {seed}: no leader with syncs of {} ms", sync / MS);
    }
}

#[test]
fn a_large_entry_is_seldom_repeated_to_a_slow_disk() {
    let (mut world, mut laws) = (World::new(3, 1), Laws::default());
    pass(&mut world, &mut laws, 5_000 * MS);
    let leader = world.leader().expect("a calm cluster has a leader");
    let follower = (leader + 1) % 3;
    world.nodes[follower].sync = (5_000 * MS, 5_000 * MS);
    let (epoch, payload) = (world.core(leader).epoch(), vec![0; 512 * 1024].into());
    world.step(leader, Input::Propose { context: 1, epoch, payload });
    let before = world.entries_sent;
    pass(&mut world, &mut laws, 4_000 * MS);
    assert_eq!(world.entries_sent - before, 2, "it is repeated every 32 heartbeats");
}

fn pass(world: &mut World, laws: &mut Laws, span: u64) {
    let until = world.time + span;
    while world.advance(until) {
        laws.check(world);
    }
    laws.check(world);
}
