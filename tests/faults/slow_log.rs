//! Tests of a log whose fsyncs are slow or do not return.

use std::time::{Duration, Instant};

use futures_util::future::join_all;
use tenure::Error;
use tenure_api::client::Cluster;
use tenure_api::types::Keys;
use tenure_state::bounds::WINDOW;

use crate::support::TestCluster;

#[test]
fn a_write_is_acknowledged_only_after_its_slow_fsync() {
    let cluster = TestCluster::with(|settings| settings.nodes = 1);
    cluster.put("k", "opens the session").expect("the node is ready");
    let (delay, begin) = (Duration::from_millis(500), Instant::now());
    cluster.delay_syncs(0, delay);
    cluster.put("k", "slow").expect("the disk works");
    assert!(begin.elapsed() >= delay, "it took {:?}", begin.elapsed());
}

#[test]
#[ignore = "slow"]
fn a_stalled_log_acknowledges_nothing_and_the_submissions_that_were_refused_are_never_recorded() {
    let cluster = TestCluster::with(|settings| settings.nodes = 1);
    let client = cluster.library();
    cluster.wait(client.pause_kind(NOOP)).expect("it opens the session");

    cluster.stall_log(0);
    let hasty = client.clone().timeout(Duration::from_secs(1));
    let submissions = (0..4 * WINDOW).map(|_| hasty.submit_raw(NOOP, "").into_future());
    let (mut busy, mut doubtful) = (0, 0);
    for result in cluster.wait(join_all(submissions)) {
        match result.map(drop) {
            Err(Error::Busy) => busy += 1,
            Err(Error::NoQuorum { maybe_applied, .. }) => doubtful += u64::from(maybe_applied),
            other => panic!("nothing is durable: {other:?}"),
        }
    }
    assert!(busy > 0 && doubtful < 4 * WINDOW, "{busy} refused as busy, {doubtful} in doubt");

    cluster.resume_log(0);
    cluster.wait(client.submit_raw(NOOP, "").into_future()).expect("the log goes on");
    let recorded = cluster.answer(0).tasks.expect("it has counted").pending;
    assert!(recorded <= doubtful + 1, "{recorded} recorded, {doubtful} in doubt");
}

#[test]
#[ignore = "slow"]
fn a_master_that_stops_keeps_voting_until_a_slow_voter_has_stored_the_next_epoch() {
    let mut cluster = TestCluster::start();
    let (old, epoch) = cluster.master_after(0);
    let (fast, slow) = ((old + 1) % 3, (old + 2) % 3);
    cluster.stall_log(slow);
    cluster.put_at(fast, "k", "only the fast follower has this").expect("two disks work");
    cluster.processes.ask_to_end(old);
    assert_eq!(cluster.master_after(epoch), (fast, epoch + 1));

    // Without the wait, the former master would be gone long before this has ended.
    let begin = Instant::now();
    while begin.elapsed() < Duration::from_secs(1) {
        cluster.put_at(fast, "k", "needs the former master").expect("it still votes");
    }
    cluster.resume_log(slow);
    cluster.until("the former master has stopped", || cluster.status(old).is_none());
    cluster.put_at(fast, "k", "needs the slow voter").expect("its disk works again");
}

#[test]
#[ignore = "slow"]
fn a_follower_whose_disk_hangs_passes_reads_on() {
    let cluster = TestCluster::start();
    let (master, _) = cluster.master_after(0);
    let follower = (master + 1) % 3;
    cluster.stall_log(follower);
    cluster.put_at(master, "k", "new").expect("two disks work");
    // Otherwise a read would wait for an election timeout of two seconds.
    let node = Cluster::new([cluster.processes.http(follower).to_string()]).timeout(Duration::from_millis(1500));
    cluster.until("a read does not wait for the disk", || cluster.wait(node.get::<Keys>("/v1/kv?prefix=k")).is_ok());
}

const NOOP: &str = "tenure.noop";
