//! Simulation of whole nodes: every state machine, the real routing, and faults of the network, the disks and the
//! clocks. All invariants are checked after every step.
//!
//! `TENURE_SEEDS=500 cargo test -p tenure-protocol --test cluster swarm -- --nocapture` runs that many seeds. The
//! default is a quick part of what `.ci/run all` asks for.
//! `TENURE_SEED=123 cargo test -p tenure-protocol --test cluster replay -- --nocapture` prints the events of one seed.
//! With `TENURE_TRACE=1` the output includes every heartbeat.
//! `TENURE_ZOOKEEPER=1` replays a seed with ZooKeeper's clients, `TENURE_ACTORS=1` one with shards and actors, and
//! `TENURE_OFFERS=1` one with offers that change. `TENURE_HEAVY=1` replays one with heavy entries.
//! `TENURE_CROWDS=1` replays one with stretched sessions. `TENURE_JOBS=1` replays one with jobs.
//! `TENURE_POLICIES=1` replays one with choices about retries, and `TENURE_PREFETCH=1` one with programs that prefetch.
//! `TENURE_RESOURCES=1` replays one with resources, and `TENURE_WORKFLOWS=1` one with workflows.
//! `TENURE_ARCHIVE=1` replays one with an archive, and `TENURE_FILES=1` one with outputs and uploads.

#![allow(clippy::disallowed_methods)] // The state machines use no environment and no threads, but this test does.

mod bare_state;
mod beginning;
mod calls;
mod checks;
mod faults;
mod files;
mod gateway;
mod gray;
mod histories;
mod host;
mod hosting;
mod jobs;
mod load;
#[cfg(feature = "mutants")]
mod mutants;
#[path = "../../../state/tests/state/naive_tree/mod.rs"]
mod naive_tree;
mod net;
mod old_log;
mod options;
#[path = "../support/queue.rs"]
mod queue;
mod released_logs;
mod run;
mod script;
mod swarm;
mod travel;
mod upgrades;
mod workflows;
mod world;

use options::{Options, SECOND};

#[test]
fn a_calm_cluster_elects_replicates_and_runs_tasks() {
    for nodes in [1, 3, 5] {
        let report = run::run(nodes as u64, Options::calm(nodes), false).expect("nothing goes wrong in calm weather");
        assert!(report.tasks > 10 && report.answered > 10 * report.unanswered, "{report:?}");
    }
}

#[test]
fn a_calm_cluster_wakes_and_undoes_workflows() {
    let options = Options { workflows: Some(0), faults: 20 * SECOND, end: 50 * SECOND, ..Options::calm(3) };
    let report = run::run(1, options, false).expect("nothing goes wrong in calm weather");
    assert!(report.woken > 5 && report.undone > 0, "{report:?}");
}

#[test]
fn replay() {
    let Some(seed) = number("TENURE_SEED") else { return };
    #[cfg(feature = "mutants")]
    mutants::set(mutants::asked());
    let draw = match (number("TENURE_ZOOKEEPER"), number("TENURE_ACTORS"), number("TENURE_OFFERS")) {
        _ if number("TENURE_ARCHIVE").is_some() => Options::draw_with_archive,
        _ if number("TENURE_FILES").is_some() => Options::draw_with_files,
        _ if number("TENURE_JOBS").is_some() => Options::draw_with_jobs,
        _ if number("TENURE_WORKFLOWS").is_some() => Options::draw_with_workflows,
        _ if number("TENURE_POLICIES").is_some() => Options::draw_with_policies,
        _ if number("TENURE_PREFETCH").is_some() => Options::draw_with_prefetch,
        _ if number("TENURE_RESOURCES").is_some() => Options::draw_with_resources,
        _ if number("TENURE_CROWDS").is_some() => Options::draw_with_crowds,
        _ if number("TENURE_HEAVY").is_some() => Options::draw_with_heavy_entries,
        (Some(_), ..) => Options::draw_with_zookeeper,
        (_, Some(_), _) => Options::draw_with_actors,
        (.., Some(_)) => Options::draw_with_offers,
        _ => Options::draw,
    };
    let report = run::run(seed, draw(seed), true);
    println!("{:#?}", draw(seed));
    println!("{:#?}", report.unwrap_or_else(|why| panic!("seed {seed} {why}")));
}

fn number(name: &str) -> Option<u64> {
    std::env::var(name).ok().map(|text| text.parse().unwrap_or_else(|_| panic!("{name}={text} is no number")))
}

#[test]
fn swarm() {
    let count = swarm_size();
    let first = number("TENURE_FIRST_SEED").unwrap_or(0);
    swarm::run_all(first..first + count, Options::draw);
}

#[test]
fn swarm_with_zookeeper_clients() {
    let count = swarm_size().div_ceil(3);
    let first = number("TENURE_FIRST_SEED").unwrap_or(0);
    swarm::run_all(first..first + count, Options::draw_with_zookeeper);
}

#[test]
fn swarm_with_shards_and_actors() {
    let count = swarm_size().div_ceil(10);
    let first = number("TENURE_FIRST_SEED").unwrap_or(0);
    swarm::run_all(first..first + count, Options::draw_with_actors);
}

#[test]
fn swarm_of_actors_under_pressure() {
    let first = number("TENURE_FIRST_SEED").unwrap_or(0);
    hosting::run_under_pressure(first..first + swarm_size().div_ceil(4));
}

#[test]
fn swarm_with_an_archive() {
    let count = swarm_size().div_ceil(4);
    let first = number("TENURE_FIRST_SEED").unwrap_or(0);
    swarm::run_all(first..first + count, Options::draw_with_archive);
}

#[test]
fn swarm_with_files() {
    let count = swarm_size().div_ceil(3);
    let first = number("TENURE_FIRST_SEED").unwrap_or(0);
    swarm::run_all(first..first + count, Options::draw_with_files);
}

#[test]
fn swarm_with_changing_offers() {
    let count = swarm_size().div_ceil(8);
    let first = number("TENURE_FIRST_SEED").unwrap_or(0);
    swarm::run_all(first..first + count, Options::draw_with_offers);
}

#[test]
fn swarm_with_heavy_entries() {
    let count = swarm_size().div_ceil(4);
    let first = number("TENURE_FIRST_SEED").unwrap_or(0);
    swarm::run_all(first..first + count, Options::draw_with_heavy_entries);
}

#[test]
fn swarm_with_stretched_sessions() {
    let count = swarm_size().div_ceil(8);
    let first = number("TENURE_FIRST_SEED").unwrap_or(0);
    swarm::run_all(first..first + count, Options::draw_with_crowds);
}

#[test]
fn swarm_with_jobs() {
    let count = swarm_size().div_ceil(6);
    let first = number("TENURE_FIRST_SEED").unwrap_or(0);
    swarm::run_all(first..first + count, Options::draw_with_jobs);
}

#[test]
fn swarm_with_policies() {
    let count = swarm_size().div_ceil(8);
    let first = number("TENURE_FIRST_SEED").unwrap_or(0);
    swarm::run_all(first..first + count, Options::draw_with_policies);
}

#[test]
fn swarm_with_prefetch() {
    let count = swarm_size().div_ceil(12);
    let first = number("TENURE_FIRST_SEED").unwrap_or(0);
    swarm::run_all(first..first + count, Options::draw_with_prefetch);
}

#[test]
fn swarm_with_resources() {
    let count = swarm_size().div_ceil(6);
    let first = number("TENURE_FIRST_SEED").unwrap_or(0);
    swarm::run_all(first..first + count, Options::draw_with_resources);
}

#[test]
fn swarm_with_workflows() {
    let count = swarm_size().div_ceil(4);
    let first = number("TENURE_FIRST_SEED").unwrap_or(0);
    swarm::run_all(first..first + count, Options::draw_with_workflows);
}

fn swarm_size() -> u64 {
    number("TENURE_SEEDS").unwrap_or(12)
}

#[test]
fn a_seed_replays_exactly() {
    for seed in [3, 17] {
        let once = run::run(seed, Options::draw(seed), false);
        assert_eq!(once, run::run(seed, Options::draw(seed), false));
    }
}

#[test]
fn seeds_that_failed_once_pass() {
    let text = include_str!("seeds.txt");
    let lines = text.lines().filter(|line| !line.starts_with('#'));
    let words = lines.filter_map(|line| line.split_whitespace().next());
    swarm::run_all(words.map(|seed| seed.parse().expect("a line of seeds.txt begins with a seed")), Options::draw);
}
