//! Tests of writes and claims that need a long try, or more than one.

use std::fs::File;
use std::process::Stdio;
use std::time::Duration;

use nix::sys::signal::Signal;
use tenure_api::client::{Cluster, Request};
use tenure_api::diagnostic::Code;
use tenure_api::keys::idempotency::KEY;
use tenure_api::types::{NewClaim, Right};

use crate::command_line::{ask, err};
use crate::support::{Running, TestCluster, command, put};

#[test]
#[ignore = "slow"]
fn writes_wait_for_a_commit_that_takes_longer_than_the_usual_try() {
    let cluster = TestCluster::with(|settings| settings.nodes = 1);
    cluster.put("k", "fast").expect("the node is ready");
    cluster.delay_syncs(0, Duration::from_millis(3500));
    for args in [&["kv", "put", "k", "slow"][..], &["submit", "tenure.noop"], &["lock", "a", "--", "true"]] {
        let output = ask(&cluster, &[&["--timeout=60s"], args].concat());
        assert_eq!(output.status.code(), Some(0), "{args:?}: {}", err(&output));
    }
}

#[test]
#[ignore = "slow"]
fn a_write_leaves_a_node_that_has_just_frozen() {
    let mut cluster = TestCluster::start();
    let follower = (cluster.master_after(0).0 + 1) % 3;
    let client = Cluster::new(cluster.processes.https()).beginning_at(follower).timeout(Duration::from_mins(1));
    let first = cluster.wait(client.send(put("k", "1").with_random_key())).expect("the cluster is ready");
    let frozen = client.nodes().iter().position(|node| *node == first.node).expect("it is one of them");
    cluster.processes.pause(frozen);
    let second = cluster.wait(client.send(put("k", "2").with_random_key())).expect("another node takes it");
    assert_ne!(first.node, second.node);
}

#[test]
#[ignore = "slow"]
fn a_standby_claims_again_if_its_session_ends_before_its_command_has_started() {
    let cluster = TestCluster::of_any_size();
    let nodes = cluster.processes.https().join(",");
    for is_granted in [false, true] {
        let claim = NewClaim { session: cluster.open_session("holder"), ..NewClaim::default() };
        cluster.wait(cluster.client.send(Request::post("/v1/locks/a").json(&claim))).expect("it is free");
        let args = ["--node", &nodes, "lock", "a", "--wait", "--", "true"];
        let child = command(&args, cluster.processes.folder()).stdin(Stdio::null()).spawn();
        let mut standby = Running(child.expect("the binary starts"));
        let lock = || cluster.wait(cluster.client.get::<Right>("/v1/locks/a")).expect("the cluster works");
        let end = |session: &str| assert!(ask(&cluster, &["session", "kill", session]).status.success());
        cluster.until("the standby waits", || lock().waiting == 1);
        if is_granted {
            standby.signal(Signal::SIGSTOP);
            end(&claim.session);
            cluster.until("the session of the standby expires", || lock().holders.is_empty());
            standby.signal(Signal::SIGCONT);
        } else {
            end(&cluster.sessions("/v1/locks/a")[0].session);
            cluster.until("the standby waits again", || lock().waiting == 1);
            end(&claim.session);
        }
        assert_eq!(standby.code(), Some(0));
        cluster.until("the lock is free", || lock().holders.is_empty());
    }
}

#[test]
#[ignore = "slow"]
fn the_repetition_of_a_claim_that_timed_out_is_held() {
    let cluster = TestCluster::of_any_size();
    let send = |session: &str, wait_ms, key| {
        let claim = NewClaim { session: session.to_owned(), wait_ms, ..NewClaim::default() };
        cluster.client.send(Request::post("/v1/locks/a").json(&claim).header(KEY, key))
    };
    cluster.wait(send(&cluster.open_session("holder"), 0, "first")).expect("it is free");
    let waiter = cluster.open_session("waiter");
    let tries = futures_util::future::join(send(&waiter, 500, "second"), send(&waiter, 500, "second"));
    let (one, overlapping) = cluster.wait(tries);
    for result in [one, overlapping, cluster.wait(send(&waiter, 500, "second"))] {
        assert_eq!(result.expect_err("it is held").code, Code::Held);
    }
}

#[test]
#[ignore = "slow"]
fn a_lock_may_have_a_name_that_is_longer_than_a_label() {
    let cluster = TestCluster::of_any_size();
    let output = ask(&cluster, &["lock", &"я".repeat(200), "--", "true"]);
    assert_eq!(output.status.code(), Some(0), "{}", err(&output));
}

#[test]
#[ignore = "slow"]
fn a_limited_wait_ends_in_time_without_a_quorum() {
    let mut cluster = TestCluster::start();
    cluster.take_lock("a");
    let node = cluster.processes.https()[0].clone();
    let args = ["--node", &node, "--timeout=10m", "lock", "a", "--wait=10s", "--ttl=10m", "--", "true"];
    let mut waiter = Running(command(&args, cluster.processes.folder()).spawn().expect("the binary starts"));
    cluster.until("it waits", || {
        cluster.wait(cluster.client.get::<Right>("/v1/locks/a")).is_ok_and(|lock| lock.waiting == 1)
    });
    cluster.processes.kill(1);
    cluster.processes.kill(2);
    cluster.until("it gives up", || waiter.0.try_wait().expect("it is a child").is_some());
    assert_eq!(waiter.code(), Some(4));
}

#[test]
#[ignore = "slow"]
fn a_release_is_repeated_during_an_outage_and_warns_if_it_fails() {
    let mut cluster = TestCluster::with(|settings| settings.nodes = 1);
    let node = cluster.processes.https()[0].clone();
    let start = |cluster: &TestCluster, name: &str, verb: &[&str]| {
        let (work, messages) = (cluster.ledger(name), cluster.ledger(&format!("{name}-messages")));
        let script = format!("{}; {}", work.append("$$"), work.until_open());
        let args = [&["--node", &node], verb, &["--ttl=10m", "--", "sh", "-c", &script]].concat();
        let file = File::create(messages.path()).expect("the directory exists");
        let child = command(&args, cluster.processes.folder()).stdin(Stdio::null()).stderr(file).spawn();
        let running = Running(child.expect("the binary starts"));
        cluster.until("the command starts", || !work.lines().is_empty());
        (running, work, messages)
    };
    let holders = |cluster: &TestCluster, path: &str| {
        cluster.wait(cluster.client.get::<Right>(path)).expect("the cluster works").holders.len()
    };
    let (mut permit, permit_work, _) = start(&cluster, "permit", &["sem", "a", "1"]);
    let (mut member, member_work, _) = start(&cluster, "member", &["group", "join", "a", "--rejoin"]);
    let (mut impatient, impatient_work, messages) = start(&cluster, "impatient", &["lock", "a"]);
    cluster.until("the member is listed", || holders(&cluster, "/v1/groups/a") == 1);

    cluster.processes.kill_all();
    for work in [permit_work, member_work, impatient_work] {
        work.open();
        cluster.until_gone("the command ends", &work.lines()[0]);
    }
    cluster.until("a signal ends the retries", || {
        impatient.signal(Signal::SIGTERM);
        impatient.0.try_wait().expect("it is a child").is_some()
    });
    assert!(messages.lines().iter().any(|line| line.contains("cannot end the session")), "{:?}", messages.lines());

    cluster.processes.recover().expect("the node starts");
    assert_eq!((permit.code(), member.code()), (Some(0), Some(0)));
    assert_eq!((holders(&cluster, "/v1/semaphores/a"), holders(&cluster, "/v1/groups/a")), (0, 0));
}
