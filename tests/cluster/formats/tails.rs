//! Three voters of release 0.8.0 that were killed under load, so that their logs end at different entries.
//!
//! `tests/data/write_tails.py` has written the data. Two voters start first and convert it, and the third one follows.

use serde::Deserialize;
use tenure_api::types::{Counter, Status, TaskState};
use tenure_protocol::version::Version;

use super::unpacked;
use crate::support::TestCluster;

#[test]
#[ignore = "slow"]
fn the_longest_log_is_committed_and_a_late_voter_agrees() {
    assert!(open_with_late_voter(FOLLOWER), "the old leader's log has won");
}

#[test]
#[ignore = "slow"]
fn a_late_leader_drops_its_uncommitted_entries_and_agrees() {
    assert!(!open_with_late_voter(LEADER), "the follower's log has won");
}

/// The acknowledged writes of three clients. The key and the task at each position have that position as their value.
#[derive(Deserialize)]
struct Acknowledged {
    keys: Vec<String>,
    counts: Vec<i64>,
    tasks: Vec<String>,
}

/// Checks the data before and after this voter has returned. Returns true if the cluster has the write that only the
/// old leader has stored.
fn open_with_late_voter(late: usize) -> bool {
    let folder = unpacked("format-13-tails.tar.gz");
    let file = std::fs::read(folder.path().join("acknowledged.json")).expect("the sample has it");
    let acknowledged: Acknowledged = serde_json::from_slice(&file).expect("it is valid");

    let mut cluster = TestCluster::unready(|settings| settings.folder = Some(folder.path().to_owned()));
    cluster.processes.kill(late);
    cluster.ready();
    acknowledged.check(&cluster);

    cluster.processes.restart(late).expect("it starts");
    cluster.ready();
    cluster.put("new", "1").expect("the cluster accepts writes");
    until_all_agree(&cluster);
    acknowledged.check(&cluster);
    cluster.get("unacknowledged").is_some()
}

impl Acknowledged {
    fn check(&self, cluster: &TestCluster) {
        for (number, key) in self.keys.iter().enumerate() {
            assert_eq!(cluster.get(key), Some(number.to_string()), "{key}");
        }
        for (number, id) in self.tasks.iter().enumerate() {
            let task = cluster.ended(id);
            assert_eq!((task.state, task.output), (TaskState::Done, Some(number.to_string())), "{id}");
        }
        let visits: Counter = cluster.wait(cluster.client.get("/v1/counters/visits")).expect("it is there");
        let last = *self.counts.last().expect("some increments were acknowledged");
        // One more increment was in flight.
        assert!((last..=last + 1).contains(&visits.value), "{} after {last} increments", visits.value);
    }
}

/// Waits until all voters have applied the same entries at the newest version, and compares their states.
fn until_all_agree(cluster: &TestCluster) {
    let mut states: Vec<Status> = Vec::new();
    cluster.until("the voters have applied the same entries", || {
        states = (0..3).map(|index| cluster.answer(index)).collect();
        states.iter().all(|status| status.version == Some(Version::NEWEST.0) && status.applied == states[0].applied)
    });
    assert!(states.iter().all(|status| status.state_hash == states[0].state_hash), "{states:#?}");
}

const LEADER: usize = 0;
const FOLLOWER: usize = 1;
