//! Tests of the diagnosis of faults that leave all processes running.

use std::fs::OpenOptions;
use std::io::{Read as _, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::time::Duration;

use nix::sys::stat::Mode;
use tenure_api::types::{ClusterProblem, ClusterProblems, ProblemCode, Severity};

use crate::support::{TestCluster, comes_true, lan};

/// Returns the problems with this code that one node reports.
fn problems_at(cluster: &TestCluster, index: usize, code: &ProblemCode) -> Vec<ClusterProblem> {
    let found: ClusterProblems = cluster.wait(cluster.processes.get(index, "/v1/problems")).unwrap_or_default();
    found.problems.into_iter().filter(|problem| problem.code == *code).collect()
}

fn with_partitions() -> TestCluster {
    TestCluster::with(|settings| {
        lan(settings);
        settings.has_partitions = true;
    })
}

#[test]
#[ignore = "slow"]
fn a_slow_disk_and_a_hung_one_are_named_until_they_recover() {
    let cluster = TestCluster::with(|settings| settings.nodes = 1);
    let shows = |severity: Severity, parts: [&str; 2]| {
        cluster.until(&format!("the node reports {parts:?}"), || {
            let found = problems_at(&cluster, 0, &ProblemCode::SlowDisk);
            found.iter().any(|it| it.severity == severity && parts.iter().all(|part| it.message.contains(part)))
        });
    };
    cluster.delay_syncs(0, Duration::from_millis(400));
    cluster.put("colour", "green").expect("the disk works");
    shows(Severity::Warning, ["the disk of n1 is slow", "all writes are slow"]);
    cluster.stall_log(0);
    shows(Severity::Critical, ["the disk of n1 hangs", "cannot commit writes"]);
    cluster.delay_syncs(0, Duration::ZERO);
    cluster.resume_log(0);
    cluster.until("the problem ends", || problems_at(&cluster, 0, &ProblemCode::SlowDisk).is_empty());
}

#[test]
#[ignore = "slow"]
fn every_node_names_a_worker_that_is_cut_off_from_the_master_only() {
    let mut cluster = with_partitions();
    let worker = cluster.processes.add_worker(1).expect("the worker starts");
    cluster.ready();
    let mut cut = None;
    let is_named = comes_true(|| {
        // A busy machine may change the master.
        let (master, _) = cluster.master_after(0);
        if cut.replace(master) != Some(master) {
            cluster.processes.heal().expect("the files can be removed");
            cluster.processes.partition(&[&[master], &[worker]]).expect("the files can be written");
        }
        let master = cluster.processes.label(master);
        let names_both = |index| {
            let message = format!("n4 cannot reach the master {master},");
            problems_at(&cluster, index, &ProblemCode::CutOff)
                .iter()
                .any(|problem| problem.message.starts_with(&message) && problem.hint.contains("master transfer"))
        };
        let error = cluster.answer(worker).waits_for.unwrap_or_default();
        error.why.starts_with(&format!("this node cannot reach the master {master},")) && (0..4).all(names_both)
    });
    assert!(is_named, "{:?}", cluster.answer(worker).waits_for);

    cluster.processes.heal().expect("the files can be removed");
    cluster.until("the problem ends", || {
        (0..4).all(|index| problems_at(&cluster, index, &ProblemCode::CutOff).is_empty())
    });
}

#[test]
#[ignore = "slow"]
fn an_isolated_voter_says_that_it_may_be_cut_off_and_suggests_no_recovery() {
    let mut cluster = with_partitions();
    cluster.processes.partition(&[&[0], &[1, 2]]).expect("the files can be written");
    let mut hint = String::new();
    cluster.until("the node misses the other voters", || {
        let error = cluster.answer(0).waits_for.unwrap_or_default();
        hint = error.hint.unwrap_or_default();
        error.why.starts_with("no quorum: 1 of 3 voters")
    });
    assert!(hint.contains("may be the one that is cut off") && !hint.contains("recover"), "{hint}");
    cluster.until("the node does not call them down", || {
        let found = problems_at(&cluster, 0, &ProblemCode::VoterDown);
        found.iter().filter(|problem| problem.message.ends_with("cannot be reached from this node")).count() == 2
    });
}

#[test]
#[ignore = "slow"]
fn a_node_whose_log_is_not_read_works_and_stops() {
    let mut cluster = TestCluster::with(|settings| settings.nodes = 1);
    cluster.stop(0);
    let log = cluster.processes.log(0);
    std::fs::remove_file(&log).expect("the node has a log");
    nix::unistd::mkfifo(&log, Mode::S_IRWXU).expect("there is room");
    let mut pipe =
        OpenOptions::new().read(true).write(true).custom_flags(nix::libc::O_NONBLOCK).open(&log).expect("it exists");
    while pipe.write(b"\n").is_ok() {}
    cluster.processes.restart(0).expect("the node starts");
    // The report of a failed test must not wait for the pipe.
    std::fs::remove_file(&log).expect("it exists");
    cluster.ready();
    cluster.put("colour", "green").expect("the node works");

    let mut text = Vec::new();
    cluster.until("the waiting lines are written when the pipe is read again", || {
        // The read ends with an error when the pipe is empty.
        let _ = pipe.read_to_end(&mut text);
        String::from_utf8_lossy(&text).contains("started as n1")
    });
    assert_eq!(cluster.metric(0, "tenure_log_lines_dropped_total"), Some(0));

    while pipe.write(b"\n").is_ok() {}
    cluster.stop(0);
}
