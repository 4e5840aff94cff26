//! Test of creating a cluster when some nodes of the join list are lost, and of the remains of the cluster before it.

use tenure_api::types::{Members, RosterStatus};

use crate::support::{TestCluster, command};

#[test]
#[ignore = "slow"]
fn an_operator_founds_without_those_who_are_lost_and_what_is_left_of_the_old_cluster_is_refused() {
    let mut cluster = TestCluster::start();
    cluster.put("old", "1").expect("a whole cluster acknowledges");
    let old = cluster.answer(0).cluster_id;
    cluster.processes.kill_all();
    // For the operator, two of three disks are lost permanently. The data of the third node is given up too.
    std::fs::remove_dir_all(cluster.processes.folder().join("n1")).expect("its data is there");
    let links: Vec<String> = cluster.processes.links().iter().map(ToString::to_string).collect();
    let (context, node) = (cluster.processes.folder().join("context"), cluster.processes.http(0).to_string());
    let found = || {
        command(&["node", "found", "--without", &links[1], "--without", &links[2]], &context)
            .env("TENURE_NODES", &node)
            .output()
            .expect("the binary is there")
    };

    // A node that hears of the old cluster does not create a new one, and says so.
    cluster.processes.restart(0).expect("it starts again");
    cluster.processes.restart(1).expect("it starts again");
    cluster.until("it has heard of a cluster", || waits(&cluster).contains("exists already"));
    let refused = found();
    assert_eq!(refused.status.code(), Some(6), "{refused:?}");
    assert!(String::from_utf8_lossy(&refused.stderr).contains("stop this node"), "{refused:?}");

    // After a restart, the node has forgotten the old cluster, because the node that told it is dead.
    cluster.processes.kill(1);
    cluster.processes.restart(0).expect("it starts again");
    cluster.until("it waits", || waits(&cluster).contains(&format!("no answer yet from {}, {}", links[1], links[2])));
    assert!(!cluster.is_ready(0), "a list that is not complete founds nothing");
    let log = || std::fs::read_to_string(cluster.processes.log(0)).unwrap_or_default();
    cluster.until("the log says so", || log().contains("not ready: waiting to create the cluster"));
    let output = found();
    assert!(output.status.success(), "{output:?}");
    cluster.until("it serves alone", || cluster.is_ready(0));
    let new = cluster.answer(0).cluster_id;
    assert_ne!(new, old);
    cluster.put_at(0, "new", "1").expect("one of one is a quorum");

    // A node that seemed lost comes back with its data. It belongs to the old cluster and joins no other.
    cluster.processes.restart(1).expect("it starts again");
    cluster.until("it answers", || cluster.status(1).is_some());
    for number in 0..20 {
        cluster.put_at(0, "new", &number.to_string()).expect("the new cluster is not disturbed");
    }
    assert_eq!(cluster.answer(1).cluster_id, old);
    assert!(!cluster.is_ready(1), "one of three is no quorum");
    assert_eq!(members(&cluster), 1, "it is no member of the new one");
    // Gossip knows a cluster only by its name, so it may show the old node. But the node is marked, and no command
    // accepts it.
    let foreign = || -> Option<String> {
        let answer: Members = cluster.wait(cluster.processes.get(0, "/v1/members")).unwrap_or_default();
        answer.members.into_iter().find(|member| member.label == "n2")?.foreign_cluster?
    };
    cluster.until("the old node is marked", || foreign().as_ref() == Some(&old));
    for verb in [&["node", "promote", "n2"], &["master", "transfer", "n2"]] {
        let refused = command(verb, &context).env("TENURE_NODES", &node).output().expect("the binary is there");
        let said = String::from_utf8_lossy(&refused.stderr).into_owned();
        assert!(!refused.status.success() && said.contains(&old) && said.contains(&new), "{said}");
    }
    assert_eq!(cluster.get("old"), None);

    // With empty disks they are new nodes and join. One alone would wait for the other, because two voters are worse
    // than one.
    for index in [1, 2] {
        cluster.processes.kill(index);
        std::fs::remove_dir_all(cluster.processes.folder().join(format!("n{}", index + 1))).expect("its data is there");
        cluster.processes.restart(index).expect("it starts again");
    }
    cluster.until("they have joined", || cluster.is_ready(1) && cluster.is_ready(2));
    assert_eq!(cluster.answer(1).cluster_id, new);
    cluster.put_at(1, "through", "1").expect("any node takes a write");
}

/// Returns the reason why the first node is waiting.
fn waits(cluster: &TestCluster) -> String {
    cluster.status(0).and_then(|status| status.waits_for).unwrap_or_default().why
}

/// Returns the number of nodes that are voters or learners.
fn members(cluster: &TestCluster) -> usize {
    let roster: RosterStatus = cluster.wait(cluster.processes.get(0, "/v1/roster")).expect("it answers");
    roster.voters.len() + roster.learners.len()
}
