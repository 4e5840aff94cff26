//! Simulates a large cluster of whole nodes: the gossip engine, the plan of links, and all state machines.
//!
//! `TENURE_NODES_SIMULATED` sets the size, and `TENURE_SEED` the seed. CPU time, handshakes and lost packets are not
//! simulated.

mod costs;
mod fleet;
mod machines;
mod network;
mod node;

use std::time::Duration;

use costs::Costs;
use fleet::Fleet;
use network::{VOTERS, id_of};
use tenure_protocol::Epoch;
use tenure_protocol::effects::Part;

#[test]
fn the_costs_of_a_worker_grow_with_log_n_and_those_of_the_master_with_n() {
    let setting = |name| std::env::var(name).ok().map(|value| value.parse::<usize>().expect("a number"));
    let (nodes, seed) = (setting("TENURE_NODES_SIMULATED").unwrap_or(64), setting("TENURE_SEED").unwrap_or(0) as u64);
    for (small, large) in run((nodes / 2).min(64), seed).iter().zip(run(nodes, seed)) {
        large.assert_growth_from(small);
    }
}

#[test]
fn f38_more_workers_without_a_master_do_not_send_the_voters_more_requests() {
    let [few, many] = [36, 72].map(|nodes| {
        let mut fleet = Fleet::new(0);
        fleet.start(nodes);
        fleet.settle();
        let last = fleet.leader().expect("there is a master").id;
        (0..VOTERS).map(id_of).filter(|voter| *voter != last).for_each(|voter| fleet.kill(voter));
        fleet.submit(nodes);
        fleet.run_for(Duration::from_secs(4));
        let before = fleet.node_mut(last).traffic.messages;
        fleet.run_for(Duration::from_secs(4));
        fleet.node_mut(last).traffic.messages - before
    });
    assert!(many * 2 < few * 3, "{few} messages among 36 nodes, and {many} among 72");
}

/// Runs all phases. Half of the nodes have a task, which must run again only if its node is lost.
fn run(nodes: usize, seed: u64) -> Vec<Costs> {
    let (fleet, tasks) = (&mut Fleet::new(seed), nodes / 2);
    let mut costs = vec![Costs::of(fleet, nodes, "start", |fleet| start(fleet, nodes, tasks))];
    let first_epoch = fleet.epoch();
    costs.push(Costs::of(fleet, nodes, "rest", rest));
    costs.push(Costs::of(fleet, nodes, "master killed", kill_master));
    costs.push(Costs::of(fleet, nodes, "a third lost", |fleet| lose_a_third(fleet, tasks)));
    costs.push(Costs::of(fleet, nodes, "churn", |fleet| replace_all_workers(fleet, nodes, tasks)));
    costs.push(Costs::of(fleet, nodes, "rest after churn", rest));
    assert_eq!(fleet.epoch(), first_epoch.map(Epoch::next), "only the killed master causes an election");
    costs
}

fn start(fleet: &mut Fleet, nodes: usize, tasks: usize) -> usize {
    fleet.start(nodes);
    fleet.settle();
    fleet.submit(tasks);
    fleet.run_until("all tasks run", |fleet| fleet.running_tasks() == tasks);
    fleet.run_until_quiet();
    nodes
}

fn rest(fleet: &mut Fleet) -> usize {
    fleet.run_for(Duration::from_secs(5));
    0
}

fn kill_master(fleet: &mut Fleet) -> usize {
    fleet.kill(fleet.leader().expect("there is a master").id);
    fleet.run_until("the spare node votes", |fleet| {
        fleet.nodes().filter(|node| node.part == Part::Voter).count() == VOTERS
    });
    fleet.settle();
    1
}

fn lose_a_third(fleet: &mut Fleet, tasks: usize) -> usize {
    let lost: Vec<_> = fleet.workers().into_iter().step_by(3).collect();
    lost.iter().for_each(|node| fleet.switch_off(*node));
    fleet.settle();
    fleet.run_until("the lost tasks run again", |fleet| fleet.running_tasks() == tasks);
    lost.len()
}

/// Replaces a tenth of the workers each second, and then the lost ones.
fn replace_all_workers(fleet: &mut Fleet, nodes: usize, tasks: usize) -> usize {
    let (old, missing) = (fleet.workers(), nodes - fleet.nodes().count());
    for wave in old.chunks(old.len().div_ceil(10)) {
        wave.iter().for_each(|node| fleet.node_mut(*node).leave());
        fleet.start(wave.len());
        fleet.run_for(Duration::from_secs(1));
    }
    fleet.run_until("the old workers have left", |fleet| fleet.nodes().all(|node| !node.is_leaving));
    assert_eq!(fleet.running_tasks(), 0, "a task that has ended runs again");
    2 * old.len() + start(fleet, missing, tasks)
}
