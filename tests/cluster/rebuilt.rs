//! Tests of a first node that comes back with an empty disk and without a join list.

use std::time::Duration;

use tenure_api::client::Request;
use tenure_api::diagnostic::Code;

use crate::support::{TestCluster, put};

#[test]
#[ignore = "slow"]
fn a_rebuilt_first_node_never_stays_a_second_cluster() {
    let mut cluster = TestCluster::start();
    cluster.put("colour", "blue").expect("a whole cluster acknowledges");
    let id = cluster.answer(1).cluster_id;
    cluster.processes.wipe(0).expect("its data is there");
    cluster.processes.restart_alone(0).expect("it starts again");
    // On a busy machine the others may call too late.
    let has_yielded = || cluster.processes.data_directory(0).join("yielded").exists();
    let has_joined = || cluster.status(0).is_some_and(|status| status.cluster_id == id);
    cluster.until("it joins or yields", || has_joined() || has_yielded());
    assert_eq!(cluster.get("colour").as_deref(), Some("blue"));
}

#[test]
#[ignore = "slow"]
fn a_client_that_has_started_before_its_cluster_stays_with_it() {
    let mut cluster = TestCluster::unready(|_| {});
    // The cluster is created only when all nodes run.
    cluster.processes.pause(2);
    cluster.until("they listen", || (0..2).all(|index| cluster.status(index).is_some()));
    let library = cluster.library();
    cluster.processes.resume(2);
    cluster.wait(async { library.kv().put("colour", "blue").await }).expect("the cluster is created");

    cluster.processes.kill_all();
    cluster.processes.wipe(0).expect("its data is there");
    cluster.processes.restart_alone(0).expect("it starts again");
    cluster.until("it has created a cluster", || cluster.is_ready(0));
    let answer = cluster.wait(async { library.clone().timeout(Duration::from_secs(3)).kv().get("colour").await });
    assert!(answer.is_err(), "{answer:?}");
}

#[test]
#[ignore = "slow"]
fn a_node_without_a_cluster_refuses_a_client_that_has_chosen_one() {
    let mut cluster = TestCluster::start();
    let http = cluster.http();
    cluster.wait(http.send(put("colour", "blue"))).expect("a whole cluster acknowledges");
    cluster.processes.kill_all();
    cluster.processes.wipe(0).expect("its data is there");
    // The client keeps trying while the node listens for other nodes, and then creates a cluster.
    let write =
        cluster.spawn(async move { http.patient().within(Duration::from_secs(10)).send(put("colour", "red")).await });
    cluster.processes.restart_alone(0).expect("it starts again");
    assert!(cluster.wait(write).expect("it does not panic").is_err());
}

#[test]
#[ignore = "slow"]
fn a_second_cluster_gets_no_clients_and_yields_when_the_voters_return() {
    let mut cluster = TestCluster::start();
    let (http, library) = (cluster.http(), cluster.library());
    let read = || Request::get("/v1/kv/colour");
    cluster.put("colour", "blue").expect("a whole cluster acknowledges");
    cluster.wait(http.send(read())).expect("the key exists");
    cluster.wait(async { library.kv().get("colour").await }).expect("the key exists");

    cluster.processes.pause(1);
    cluster.processes.pause(2);
    cluster.processes.wipe(0).expect("its data is there");
    cluster.processes.restart_alone(0).expect("it starts again");
    cluster.until("it has created a cluster", || cluster.is_ready(0));
    let short = Duration::from_secs(3);
    let error = cluster.wait(http.clone().beginning_at(0).within(short).send(read())).expect_err("no quorum is left");
    assert_ne!(error.code, Code::NotFound);
    let answer = cluster.wait(async { library.clone().timeout(short).kv().get("colour").await });
    assert!(answer.is_err(), "{answer:?}");

    cluster.processes.resume(1);
    cluster.processes.resume(2);
    for _ in 0..2 {
        let (_, log) = cluster.until_ended(0);
        assert!(log.concat().contains("has created a second cluster"), "{log:#?}");
        cluster.processes.restart_alone(0).expect("the binary is there");
    }
    assert_eq!(cluster.wait(http.send(read())).expect("two of three are a quorum").body, "blue");
}
