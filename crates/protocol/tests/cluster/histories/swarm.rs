//! Random runs with one fault of disks or clocks each, under the usual load of clients.
//!
//! `TENURE_SEED=123 cargo test -p tenure-protocol --test cluster histories::swarm::replay -- --nocapture` prints the
//! events of a seed.

use tenure_protocol::effects::LocalInput;
use tenure_protocol::{Profile, replica};

use crate::checks::check::Verdict;
use crate::host::Part;
use crate::options::{MS, Options, SECOND};
use crate::world::World;

#[test]
fn swarm_with_restored_disks_clones_and_wrong_clocks() {
    let first = crate::number("TENURE_FIRST_SEED").unwrap_or(0);
    for seed in first..first + (crate::swarm_size() / 4).max(2 * FAULTS) {
        assert_eq!(run(seed, false), Ok(()), "seed {seed}");
    }
}

#[test]
fn replay() {
    if let Some(seed) = crate::number("TENURE_SEED") {
        assert_eq!(run(seed, true), Ok(()));
    }
}

/// Runs one seed. Consecutive seeds have different kinds of fault.
pub fn run(seed: u64, is_told: bool) -> Verdict {
    let mut world = World::new(seed, Options { voters: Some(3), ..Options::calm(WORKER + 1) }, Profile::LAN);
    (world.is_told, world.histories.checks_dates) = (is_told, true);
    world.start_all();
    pass(&mut world, 3_000, 6_000)?;
    VOTERS.into_iter().for_each(|at| world.copy_disk(at));
    for _ in 0..world.histories.dice.between(0, 3) {
        let to = world.histories.dice.pick(&VOTERS);
        transfer(&mut world, to)?;
    }
    // The worker hears of entries that the copies lack.
    pass(&mut world, 1_500, 4_000)?;

    let master = world.leader().ok_or("I11 a calm cluster has no master")?;
    let victim = world.histories.dice.pick(&VOTERS);
    match seed % FAULTS {
        0 => restore(&mut world, |at| at == victim),
        1 => restore(&mut world, |at| at != master),
        2 => {
            restore(&mut world, |_| true);
            pass(&mut world, 8_000, 8_000)?;
            return all_voters_know_that_they_have_gone_back(&world);
        }
        3 => {
            world.run_drill()?;
            for at in VOTERS {
                world.start_clone(at);
                pass(&mut world, 500, 6_000)?;
                world.end_clone(at);
                pass(&mut world, 500, 3_000)?;
            }
        }
        4 => {
            world.isolate(victim);
            world.rebuild(victim);
            pass(&mut world, 0, 1_500)?;
            world.heal();
        }
        _ => {
            let dice = &mut world.histories.dice;
            let error_ms = dice.pick(&[600_000, 86_400_000]) * dice.pick(&[1, -1]);
            world.hosts[victim].wrong_clock = Some((error_ms, u64::MAX));
            transfer(&mut world, victim)?;
            // The two remaining voters disagree.
            world.crash((victim + 1) % VOTERS.len());
        }
    }
    pass(&mut world, 4_000, 6_000)?;
    a_write_is_served(&mut world)
}

/// Restores the chosen voters together, and starts them one by one.
fn restore(world: &mut World, is_chosen: impl Fn(usize) -> bool) {
    for at in VOTERS.into_iter().filter(|at| is_chosen(*at)) {
        world.restore_disk(at);
        let wait = world.histories.dice.between(MS, 2 * SECOND);
        world.restart_in(at, wait);
    }
}

fn transfer(world: &mut World, to: usize) -> Verdict {
    let (master, to) = (world.leader().ok_or("I11 a calm cluster has no master")?, Some(world.hosts[to].id));
    world.hand_on(master, Part::Application, LocalInput::Replica(replica::Input::Transfer { to }));
    pass(world, 300, 1_500)
}

fn pass(world: &mut World, least_ms: u64, most_ms: u64) -> Verdict {
    let until = world.time + world.histories.dice.between(least_ms, most_ms) * MS;
    world.run_until(until)
}

fn all_voters_know_that_they_have_gone_back(world: &World) -> Verdict {
    let knows = |at: &usize| {
        let host = &world.hosts[*at];
        host.replica().is_some_and(|replica| replica.status(host.local(world.time)).gone_back.is_some())
    };
    if VOTERS.iter().all(knows) { Ok(()) } else { Err("I15 a voter does not report that it has gone back".into()) }
}

fn a_write_is_served(world: &mut World) -> Verdict {
    let (call, work, timeout) = world.history.fresh_write(WORKER, world.time);
    world.call(WORKER, call, work, timeout);
    let is_answered = world.run_while(world.time + 6 * SECOND, |world| !world.history.is_pending(call))?;
    if is_answered && !world.history.is_given_up(call) { Ok(()) } else { Err("I15 the cluster has given up".into()) }
}

/// The number of kinds of fault.
pub const FAULTS: u64 = 6;

const VOTERS: [usize; 3] = [0, 1, 2];

/// The node without the log.
const WORKER: usize = 3;
