//! Tests of the commands for clusters with many waiting tasks: the quota, and the removal of tasks.

use futures_util::future::join_all;
use serde_json::Value;
use tenure::{Error, Purge, TaskSpec};

use crate::command_line::{ask, err, out};
use crate::support::{TestCluster, sized};

#[test]
#[ignore = "slow"]
fn an_operator_sets_the_quota_and_removes_waiting_tasks() {
    let cluster = TestCluster::start();
    let shown = out(&ask(&cluster, &["quota"]));
    assert!(shown.contains("512.0 MiB") && shown.contains("448.0 MiB"), "{shown}");
    assert_eq!(out(&ask(&cluster, &["quota", "1GiB", "-o", "name"])), "1073741824");
    for (size, said) in [("1GB", "`1GB` is not a size"), ("1MiB", "a quota is between 64 MiB and")] {
        let refused = ask(&cluster, &["quota", size]);
        assert_eq!(refused.status.code(), Some(2));
        assert!(err(&refused).contains(said), "{}", err(&refused));
    }

    for (size, limit) in [("1MiB", " 1.0 MiB"), ("20KiB", " 20.0 KiB"), ("0", " 0 B")] {
        let shown = out(&ask(&cluster, &["quota", "--prefix", "photos/", size]));
        assert!(shown.contains("prefix photos/") && shown.ends_with(limit), "{shown}");
    }
    assert_eq!(ask(&cluster, &["kv", "put", "photos/a", "1"]).status.code(), Some(6));
    assert!(!out(&ask(&cluster, &["quota", "--prefix", "photos/", "--clear"])).contains("photos/"));
    assert!(ask(&cluster, &["kv", "put", "photos/a", "1"]).status.success());

    // No node runs tasks of this kind.
    let submit = || out(&ask(&cluster, &["submit", "later", "--queue"]));
    let tasks = [(); 4].map(|()| submit());
    let hasty = ask(&cluster, &["task", "purge"]);
    assert_eq!(hasty.status.code(), Some(2));
    assert!(err(&hasty).contains("--all"), "{}", err(&hasty));
    assert_eq!(out(&ask(&cluster, &["task", "purge", "--kind", "later", "--before", &tasks[1], "-o", "name"])), "1");
    let purged = ask(&cluster, &["task", "purge", "--all", "--reason", "no need", "-o", "json"]);
    let purged: Value = serde_json::from_slice(&purged.stdout).expect("one document");
    assert_eq!(purged["purged"], 3);
    assert_eq!(purged["schema"], "tenure/v1");
    let end = ask(&cluster, &["task", "wait", &tasks[3]]);
    assert!(err(&end).contains("cancelled: no need"), "{}", err(&end));

    // A client outside the nodes does not know the version, but the builds of the nodes.
    let library = cluster.library();
    assert_eq!(cluster.wait(library.quota()).expect("it is known").quota.0, 1 << 30);
    submit();
    assert_eq!(cluster.wait(library.purge_tasks(Purge::default())), Ok(1));
}

#[test]
#[ignore = "slow"]
fn a_long_list_is_recorded_in_parts_until_the_cluster_is_full() {
    let cluster = TestCluster::heavy(|_| {});
    let (library, before) = (cluster.library(), cluster.master_after(0));
    // No node runs tasks of this kind.
    let tasks = |count, size| vec![TaskSpec::new("later", vec![b'x'; size]); count];
    let recorded = cluster.wait(library.submit_all(tasks(10_000, 10))).expect("there is room");
    assert!(recorded.len() == 10_000 && recorded.is_sorted_by_key(|one| one.task));
    let single = (0..sized(1_500, 5_000)).map(|_| library.submit_raw("later", "").into_future());
    assert!(cluster.wait(join_all(single)).iter().all(Result::is_ok));
    assert_eq!(cluster.master_after(0), before, "the submissions caused no election");

    cluster.wait(library.set_quota(64 << 20)).expect("it is set");
    match cluster.wait(library.submit_all(tasks(200, 500_000))) {
        Err(Error::Partly { recorded, .. }) => assert!((50..200).contains(&recorded.len()), "{}", recorded.len()),
        other => panic!("{:?}", other.map(|recorded| recorded.len())),
    }
}
