//! A cluster of a release before the previous one, which is upgraded only with all nodes together.

use std::path::Path;

use super::release::Release;
use super::{FLOOR, NEWEST, cluster_of, until_version};
use crate::support::BINARY;

#[test]
#[ignore = "slow"]
fn a_new_node_among_older_voters_changes_nothing_and_says_how_to_upgrade() {
    let Some(older) = Release::OLDER.unpack() else { return };
    let mut cluster = cluster_of(&older.path(), FLOOR - 1);
    cluster.put("colour", "red").expect("it is written");

    // The first node to be replaced is a follower, and the second one is the leader.
    for is_leader in [false, true] {
        let (leader, _) = cluster.master_after(0);
        let index = if is_leader { leader } else { (leader + 1) % 3 };
        cluster.stop(index);
        cluster.processes.restart_as(index, Path::new(BINARY)).expect("it starts");
        let (status, log) = cluster.until_ended(index);
        assert_eq!(status, "exit status: 1", "{log:#?}");
        assert!(log.iter().any(|line| line.contains("stop all nodes and upgrade them together")), "{log:#?}");

        // The older binary would refuse data of a later format.
        cluster.processes.restart(index).expect("it starts");
        cluster.ready();
        until_version(&cluster, FLOOR - 1);
        assert_eq!(cluster.get("colour").as_deref(), Some("red"));
    }

    for index in 0..3 {
        cluster.stop(index);
    }
    for index in 0..3 {
        cluster.processes.restart_as(index, Path::new(BINARY)).expect("it starts");
    }
    cluster.ready();
    until_version(&cluster, NEWEST);
    assert_eq!(cluster.get("colour").as_deref(), Some("red"));
}
