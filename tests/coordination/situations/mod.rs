//! The table of situations: the guarantees of watches, locks, elections and groups, checked in every client.
//!
//! Each test is one row. It starts one cluster, attaches all clients concurrently, and gives each client all jobs.
//!
//! | situation | watches | holders | waiters | registrations |
//! |---|---|---|---|---|
//! | a node is frozen, killed or cut off | report each change once | keep what they hold | are served | unchanged |
//! | an outage | wait, then report each change once | report the loss | wait, then are served | unchanged |
//! | a gap in the history | keys: resync, then a snapshot | (1) | (1) | (1) |
//! | a restore, a rebuilt cluster | keys: resync; all show the new state | report the loss | are served or report the loss | join again |
//! | reuse | (2) | wait and acquire again | (3) | (4) |
//!
//! 1. Only a watch of keys reads the history. The other jobs, including the other watches, read the current state.
//! 2. A watch is an iterator, so it is used only once.
//! 3. A holder that is used again is a waiter.
//! 4. A registration cannot be entered again.
//!
//! A new client gets a variant of `Client` and a driver, and a new primitive gets a variant of `Job`. See `clients.rs`
//! for the protocol of the drivers, and for the jobs that a client cannot do.

mod clients;
mod rust_driver;
mod scene;

use tenure_api::types::Holder;

use self::clients::{HOLDERS, Job, WAITERS, WATCHES};
use self::scene::Scene;
use crate::command_line::{ask, err};
use crate::support::{TestCluster, is_long, skipped};

#[test]
#[ignore = "slow"]
fn the_master_is_frozen() {
    one_node_fails(0, |cluster, master, _| cluster.processes.pause(master));
}

#[test]
#[ignore = "slow"]
fn the_master_is_killed() {
    if !is_long() {
        return skipped(SIMILAR_ROW);
    }
    one_node_fails(0, |cluster, master, _| cluster.processes.kill(master));
}

#[test]
#[ignore = "slow"]
fn a_follower_is_frozen() {
    if !is_long() {
        return skipped(SIMILAR_ROW);
    }
    one_node_fails(1, |cluster, follower, _| cluster.processes.pause(follower));
}

#[test]
#[ignore = "slow"]
fn the_master_is_cut_off() {
    if !is_long() {
        return skipped(SIMILAR_ROW);
    }
    one_node_fails(0, |cluster, master, others| cluster.processes.partition(&[&[master], &others]).unwrap());
}

#[test]
#[ignore = "slow"]
fn a_follower_is_cut_off() {
    one_node_fails(1, |cluster, follower, others| cluster.processes.partition(&[&[follower], &others]).unwrap());
}

#[test]
#[ignore = "slow"]
fn a_follower_is_cut_only_from_the_master() {
    one_node_fails(1, |cluster, follower, [_, master]| cluster.processes.partition(&[&[follower], &[master]]).unwrap());
}

/// Harms the node that the clients use first, which is `offset` places after the master. `harm` gets this node and the
/// two that follow it.
fn one_node_fails(offset: usize, harm: impl FnOnce(&mut TestCluster, usize, [usize; 2])) {
    let mut scene = Scene::new(3, offset);
    scene.start_all();
    let (victim, registered) = (scene.first_node(), scene.registered());
    scene.avoid_first_node();
    harm(&mut scene.cluster, victim, [(victim + 1) % 3, (victim + 2) % 3]);
    scene.unblock_waiters();
    scene.change_and_see_it();
    scene.until_held(WAITERS);
    scene.outlast_ttl();
    scene.assert_each_change_was_reported_once();
    scene.until_held(HOLDERS);
    scene.until_held(WAITERS);
    scene.assert_still_registered(&registered);
}

#[test]
#[ignore = "slow"]
fn the_quorum_is_lost() {
    let mut scene = Scene::new(3, 0);
    scene.start_all();
    let (survivor, registered) = (scene.first_node(), scene.registered());
    scene.cluster.processes.kill_together(&[(survivor + 1) % 3, (survivor + 2) % 3]);
    // This takes one TTL, so the sessions of the waiters and registrations expire by their owners' clocks, too.
    scene.until_lost(HOLDERS);
    scene.cluster.processes.recover().unwrap();
    scene.change_and_see_it();
    scene.unblock_waiters();
    scene.outlast_ttl();
    scene.until_held(WAITERS);
    scene.assert_each_change_was_reported_once();
    scene.assert_still_registered(&registered);
}

#[test]
#[ignore = "slow"]
fn the_history_has_a_gap() {
    let mut scene = Scene::new(1, 0);
    let position = scene.change();
    scene.change();
    scene.overflow_history();
    scene.start(&[Job::KeyWatch], Some(position));
    scene.until_current(&[Job::KeyWatch]);
    scene.until(&[Job::KeyWatch], "the watch begins with a resync", |cell| cell.reports[0] == "resync");
    scene.change();
    scene.until_current(&[Job::KeyWatch]);
}

#[test]
#[ignore = "slow"]
fn the_cluster_is_restored() {
    let mut scene = Scene::new(1, 0);
    scene.start_all();
    let backup = scene.cluster.processes.folder().join("backup").display().to_string();
    let data = scene.cluster.processes.data_directory(0).display().to_string();
    succeed(&scene.cluster, &["backup", "save", &backup]);
    scene.change_and_see_it();
    let registered = scene.registered();
    scene.cluster.processes.wipe(0).unwrap();
    succeed(&scene.cluster, &["backup", "restore", &backup, "--data", &data]);
    another_cluster_starts(scene, &registered);
}

#[test]
#[ignore = "slow"]
fn the_cluster_is_rebuilt_from_empty_disks() {
    let mut scene = Scene::new(1, 0);
    // The positions of the watches are then ahead of the new cluster.
    scene.raise_revision();
    scene.start_all();
    scene.cluster.processes.wipe(0).unwrap();
    another_cluster_starts(scene, &[]);
}

fn another_cluster_starts(mut scene: Scene, registered: &[Holder]) {
    scene.cluster.processes.restart(0).unwrap();
    scene.cluster.ready();
    scene.end_restored_sessions();
    scene.take_observed_roles();
    scene.change_and_see_it();
    scene.until(&[Job::KeyWatch], "a resync is reported", |cell| cell.reports.iter().any(|it| it == "resync"));
    scene.until_lost(HOLDERS);
    scene.until(WAITERS, "the wait ends", |cell| cell.last() == "lost" || scene.holds(cell));
    scene.until_registered(registered);
    scene.change_and_see_it();
    scene.until(WATCHES, "no error is reported", |cell| !cell.reports.iter().any(|it| it.starts_with("error")));
}

#[test]
#[ignore = "slow"]
fn a_holder_is_used_again() {
    let scene = Scene::new(1, 0);
    scene.start(HOLDERS, None);
    scene.until_held(HOLDERS);
    scene.stop(HOLDERS);
    scene.until(HOLDERS, "it is released", |cell| cell.last() == "released" && scene.right(cell).holders.is_empty());
    let exclusive = &[Job::Lock, Job::Leadership];
    scene.block(exclusive);
    scene.start(HOLDERS, None);
    scene.until(exclusive, "it waits", |cell| cell.last() == "released" && scene.right(cell).waiting == 1);
    scene.unblock_waiters();
    scene.until_held(HOLDERS);
}

fn succeed(cluster: &TestCluster, args: &[&str]) {
    let output = ask(cluster, args);
    assert!(output.status.success(), "{}", err(&output));
}

const SIMILAR_ROW: &str = "a similar situation is always tested, and this one only with TENURE_LONG=1";
