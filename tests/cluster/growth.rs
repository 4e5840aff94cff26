//! Tests of clusters that grow, shrink, replace nodes and transfer leadership during writes.

use std::collections::BTreeSet;

use serde::Serialize;
use serde::de::DeserializeOwned;
use tenure_api::client::{Cluster, Request};
use tenure_api::types::{Part, RosterStatus, Seat, Task, TaskState, TransferTarget, Transferred};

use crate::support::sockets::links;
use crate::support::{TIMEOUT, TestCluster, Writer, sized};

/// Starts a cluster in which the first `voters` nodes vote.
fn cluster(nodes: usize, voters: u8, flags: &[&str]) -> TestCluster {
    TestCluster::with(|settings| {
        settings.nodes = nodes;
        settings.flags = vec![format!("--voters={voters}")];
        settings.flags.extend(flags.iter().map(|flag| (*flag).to_owned()));
    })
}

fn post<T: DeserializeOwned>(cluster: &TestCluster, path: &str, body: &impl Serialize) -> T {
    let http = cluster.http().patient();
    cluster.wait(http.post(path, body)).unwrap_or_else(|error| panic!("{path}: {error:?}"))
}

/// Asks for a change of the voters: `promote`, `demote` or `remove`.
fn change(cluster: &TestCluster, node: &str, verb: &str) {
    post::<RosterStatus>(cluster, &format!("/v1/nodes/{node}/{verb}"), &());
}

pub(super) fn roster(cluster: &TestCluster) -> RosterStatus {
    let http = cluster.http().patient();
    cluster.wait(http.get("/v1/roster")).expect("somebody answers")
}

/// Returns the names in one list of the roster, sorted.
fn names(list: Vec<Seat>) -> Vec<String> {
    let mut names: Vec<String> = list.into_iter().map(|seat| seat.label).collect();
    names.sort();
    names
}

pub(super) fn until_voters(cluster: &TestCluster, wanted: &[&str]) {
    cluster.until(&format!("{wanted:?} vote"), || {
        let seen = roster(cluster);
        names(seen.voters) == wanted && seen.learners.is_empty()
    });
}

#[test]
#[ignore = "slow"]
fn a_cluster_grows_from_one_to_three_to_five_and_back_and_loses_nothing() {
    let mut cluster = cluster(5, 1, &[]);
    let writer = Writer::start(&cluster);
    for node in ["n2", "n3"] {
        change(&cluster, node, "promote");
    }
    until_voters(&cluster, &["n1", "n2", "n3"]);
    writer.goes_on(&cluster);
    for node in ["n4", "n5"] {
        change(&cluster, node, "promote");
    }
    until_voters(&cluster, &["n1", "n2", "n3", "n4", "n5"]);
    writer.goes_on(&cluster);
    // The first node can be demoted as well. A leader transfers its leadership before it loses its vote.
    for node in ["n1", "n2"] {
        change(&cluster, node, "demote");
    }
    until_voters(&cluster, &["n3", "n4", "n5"]);
    writer.goes_on(&cluster);
    cluster.ready();
    // The demoted nodes are still members, and every node answers.
    for index in 0..5 {
        cluster.put_at(index, &format!("through-{index}"), "yes").expect("any node takes a write");
    }
    writer.finish(&cluster);
}

#[test]
#[ignore = "slow"]
fn plain_members_are_linked_to_voters_only() {
    let cluster = cluster(6, 3, &[]);
    // While the cluster was created, every node dialled the whole join list.
    let holders = |voters: &[usize]| -> Vec<BTreeSet<usize>> {
        let wanted =
            |node| (0..6).filter(move |&other| other != node && (voters.contains(&node) || voters.contains(&other)));
        (0..6).map(|node| wanted(node).collect()).collect()
    };
    let until_linked = |voters: &[usize]| {
        let mut seen = Vec::new();
        cluster.until(&format!("members keep links to {voters:?} only"), || {
            seen = links(&cluster);
            seen == holders(voters)
        });
    };
    until_linked(&[0, 1, 2]);
    // All other nodes find a new voter, and a demoted node keeps the links that it needs.
    change(&cluster, "n4", "promote");
    change(&cluster, "n1", "demote");
    until_voters(&cluster, &["n2", "n3", "n4"]);
    until_linked(&[1, 2, 3]);
    for index in 0..6 {
        cluster.put_at(index, &format!("through-{index}"), "yes").expect("any node takes a write");
    }
}

#[test]
#[ignore = "slow"]
fn a_voter_that_is_killed_for_good_is_replaced() {
    let mut cluster = cluster(4, 3, &["--replace-after=2s"]);
    let writer = Writer::start(&cluster);
    writer.goes_on(&cluster);
    let (master, _) = cluster.master_after(0);
    let victim = (0..3).find(|index| *index != master).expect("there are three");
    cluster.processes.kill(victim);
    let wanted: Vec<String> = (0..4).filter(|index| *index != victim).map(|index| format!("n{}", index + 1)).collect();
    until_voters(&cluster, &wanted.iter().map(String::as_str).collect::<Vec<_>>());
    writer.goes_on(&cluster);
    // A promoted stand-in remains a voter. So the voter comes back with its data, and becomes a normal member.
    change(&cluster, "n4", "promote");
    cluster.processes.restart(victim).expect("it starts again");
    cluster.ready();
    until_voters(&cluster, &wanted.iter().map(String::as_str).collect::<Vec<_>>());
    cluster.put_at(victim, "late", "yes").expect("any node takes a write");
    writer.finish(&cluster);
}

#[test]
#[ignore = "slow"]
fn the_roster_says_that_the_seat_of_a_lost_voter_waits_for_a_member() {
    let mut cluster = cluster(3, 3, &["--replace-after=2s"]);
    until_voters(&cluster, &["n1", "n2", "n3"]);
    cluster.processes.kill(2);
    cluster.until("the change waits", || roster(&cluster).waits_for.is_some_and(|what| what.contains("1 more member")));
    cluster.processes.restart(2).expect("it starts again");
    cluster.until("no change waits", || roster(&cluster).waits_for.is_none());
}

#[test]
#[ignore = "slow"]
fn a_node_whose_disk_was_wiped_comes_back_as_another_one_and_votes_again() {
    let mut cluster = cluster(3, 3, &[]);
    let writer = Writer::start(&cluster);
    writer.goes_on(&cluster);
    // The first node of the join list creates the cluster. With an empty disk it must find that cluster and not create
    // another one.
    let before = cluster.answer(0);
    cluster.processes.kill(0);
    std::fs::remove_dir_all(cluster.processes.folder().join("n1")).expect("its data is there");
    cluster.processes.restart(0).expect("it starts again");
    cluster.ready();
    let after = cluster.answer(0);
    assert_eq!(after.cluster_id, before.cluster_id);
    assert_ne!(after.node, before.node, "a node that lost its disk is another one");
    cluster.until("the new node votes in place of the old one", || {
        let voters: Vec<String> = roster(&cluster).voters.into_iter().map(|seat| seat.node).collect();
        voters.len() == 3 && voters.contains(&after.node) && !voters.contains(&before.node)
    });
    writer.goes_on(&cluster);
    writer.finish(&cluster);
}

#[test]
#[ignore = "slow"]
fn three_machines_are_replaced_one_after_the_other_and_nothing_is_lost() {
    let mut cluster = cluster(3, 3, &[]);
    cluster.put("first", "1").expect("a whole cluster acknowledges");
    // Enough data that its transfer takes a moment.
    let page = "x".repeat(700_000);
    for number in (0..sized(3, 10)).rev() {
        cluster.put(&format!("page{number}"), &page).expect("a whole cluster acknowledges");
    }
    for index in 0..3 {
        cluster.processes.kill(index);
        let folder = cluster.processes.folder().join(format!("n{}", index + 1));
        std::fs::remove_dir_all(folder).expect("its data is there");
        cluster.processes.restart(index).expect("it starts again");
        cluster.until("the new node is in its seat", || cluster.is_ready(index));
        assert_eq!(cluster.answer(index).part, Part::Voter);
    }
    assert_eq!(cluster.get("first").as_deref(), Some("1"));
    assert_eq!(cluster.get("page0").map(|value| value.len()), Some(page.len()));
}

#[test]
#[ignore = "slow"]
fn a_removed_voter_makes_room_for_another_member_and_ends() {
    let cluster = cluster(4, 3, &[]);
    let writer = Writer::start(&cluster);
    change(&cluster, "n2", "remove");
    until_voters(&cluster, &["n1", "n3", "n4"]);
    writer.goes_on(&cluster);
    let log = cluster.processes.log(1);
    cluster.until("the removed node is told so and ends", || {
        let text = std::fs::read_to_string(&log).unwrap_or_default();
        text.contains("removed this node") && text.trim_end().ends_with("stopped")
    });
    assert_eq!(cluster.status(1), None);
    let mistake = cluster.wait(cluster.http().send(Request::post("/v1/nodes/nobody/remove")));
    assert_eq!(mistake.expect_err("nobody has that name").code.exit(), 5);
    writer.finish(&cluster);
}

#[test]
#[ignore = "slow"]
fn mastership_is_handed_to_the_heir_that_was_named() {
    let cluster = cluster(3, 3, &[]);
    let writer = Writer::start(&cluster);
    for _ in 0..3 {
        let (master, epoch) = cluster.master_after(0);
        let transfer_target = (master + 1) % 3;
        let name = format!("n{}", transfer_target + 1);
        let target = TransferTarget { to: Some(name.clone()) };
        let answer: Transferred = post(&cluster, "/v1/master/transfer", &target);
        assert_eq!(answer.master_label, name);
        assert!(answer.epoch > epoch);
        writer.goes_on(&cluster);
    }
    writer.finish(&cluster);
}

#[test]
fn a_master_that_is_told_to_stop_hands_over_first() {
    let mut cluster = TestCluster::start();
    let writer = Writer::start(&cluster);
    writer.goes_on(&cluster);
    let (master, epoch) = cluster.master_after(0);
    cluster.processes.ask_to_end(master);
    let (successor, _) = cluster.master_after(epoch);
    assert_ne!(successor, master);
    cluster.until("it ends", || cluster_ended(&cluster, master));
    let log = std::fs::read_to_string(cluster.processes.log(master)).expect("it wrote a log");
    assert!(!log.contains("not transferred"), "{log}");
    writer.goes_on(&cluster);
    cluster.processes.restart(master).expect("it starts again");
    cluster.ready();
    writer.finish(&cluster);
}

fn cluster_ended(cluster: &TestCluster, index: usize) -> bool {
    cluster.status(index).is_none()
}

#[test]
fn members_beyond_the_voters_run_tasks_and_serve_whoever_asks_them() {
    let cluster = cluster(5, 3, &[]);
    let members: Vec<usize> = (0..5).filter(|index| cluster.answer(*index).part == Part::Member).collect();
    assert_eq!(members.len(), 2, "three of five vote");
    // Each node has one slot, so all of them get a task.
    let ledger = cluster.ledger("ledger");
    let tasks: Vec<String> = (0..5).map(|_| cluster.submit_script(&ledger.until_open())).collect();
    let nodes: Vec<String> = members.iter().map(|index| cluster.answer(*index).node).collect();
    cluster.until("the members run some of them", || {
        let views: Vec<Task> = tasks.iter().map(|task| cluster.task(task)).collect();
        let runs_one = |node: &String| {
            views.iter().any(|view| view.state == TaskState::Assigned && view.node.as_ref() == Some(node))
        };
        nodes.iter().all(runs_one)
    });
    ledger.open();
    for task in &tasks {
        assert_eq!(cluster.ended(task).state, TaskState::Done);
    }
    for index in members {
        let key = format!("through-{index}");
        cluster.put_at(index, &key, "yes").expect("any node takes a write");
        let alone = Cluster::new([cluster.processes.http(index).to_string()]).timeout(TIMEOUT);
        let roster: RosterStatus = cluster.wait(alone.patient().get("/v1/roster")).expect("any node answers");
        assert_eq!(roster.voters.len(), 3);
    }
}

#[test]
fn a_whole_cluster_starts_again_with_nothing_but_its_data_folders() {
    let mut cluster = cluster(3, 3, &[]);
    cluster.put("before", "1").expect("a whole cluster acknowledges");
    let member_file = |index: usize| cluster.processes.folder().join(format!("n{}", index + 1)).join("members");
    cluster.until("every node has written down where the others are", || {
        (0..3).all(|index| std::fs::read_to_string(member_file(index)).is_ok_and(|text| text.lines().count() == 2))
    });
    cluster.processes.kill_all();
    // A node that finds no others at their old addresses tells what helps if they have moved.
    cluster.processes.restart_alone(0).expect("it starts again");
    let log = |cluster: &TestCluster| std::fs::read_to_string(cluster.processes.log(0)).unwrap_or_default();
    cluster.until("the log names `--join`", || log(&cluster).contains("start this node again with `--join`"));
    let waits_for = cluster.answer(0).waits_for.unwrap_or_default();
    assert!(waits_for.hint.as_ref().is_some_and(|hint| hint.contains("`--join`")), "{waits_for:?}");
    for index in 1..3 {
        cluster.processes.restart_alone(index).expect("it starts again");
    }
    cluster.ready();
    assert_eq!(cluster.get("before").as_deref(), Some("1"));
    cluster.put("after", "1").expect("a whole cluster acknowledges");
}
