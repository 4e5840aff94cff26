//! Clusters whose only fault is slow disks: one, several or all of them, up to twice the election timeout for a sync.
//! That is no reason for another leader (E8), and a leader's own disk delays no write (R9a).

use protocol::effects::Role;
use protocol::{Epoch, Profile};

use crate::dice::Dice;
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

fn pass(world: &mut World, laws: &mut Laws, span: u64) {
    let until = world.time + span;
    while world.advance(until) {
        laws.check(world);
    }
    laws.check(world);
}
