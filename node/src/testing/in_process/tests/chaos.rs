//! Tests of fault schedules on a cluster in one process.

use super::*;
use crate::testing::{Chaos, Fault, Situation};

#[tokio::test]
async fn every_acknowledged_task_outlasts_a_schedule_with_all_faults() {
    let mut cluster = TestCluster::builder().register(Double).start().await.unwrap();
    let (client, mut tasks) = (cluster.connect().await.unwrap(), Vec::new());
    let short = Duration::from_millis(100)..=Duration::from_millis(200);
    let submit = async |number| {
        tasks.extend(client.submit::<Double>(number as u32).await.map(|task| (number as u32, task)));
        tokio::time::sleep(Duration::from_millis(20)).await;
    };
    cluster.run(Chaos::lasting(Duration::from_secs(4)).fault_duration(short), submit).await.unwrap();
    assert!(!tasks.is_empty());
    for (number, task) in tasks {
        assert_eq!(task.result().await.unwrap(), 2 * number);
    }
    cluster.history().await.unwrap().assert_single_master_per_epoch().assert_no_task_lost().assert_linearizable();
}

#[tokio::test]
async fn the_first_pause_hits_the_node_of_the_leader() {
    let mut cluster = TestCluster::builder().start().await.unwrap();
    let leadership = cluster.client(1).election("boss").campaign("").await.unwrap();
    let idle = async |_| tokio::time::sleep(Duration::from_millis(20)).await;
    cluster.run(Chaos::lasting(Duration::ZERO).faults([Fault::Pause]).seed(0), idle).await.unwrap();
    assert_eq!(Vec::from_iter(cluster.timeline().faults().into_iter().map(|fault| fault.nodes)), [[1]]);
    leadership.lost().await;
    assert_eq!(cluster.timeline().situations(), [Situation::PausedHolder]);
}

#[tokio::test]
async fn a_long_partition_loses_responses_and_makes_a_watch_miss_changes() {
    let mut cluster = TestCluster::builder().start().await.unwrap();
    let (victim, outside) = (cluster.client(1), cluster.connect().await.unwrap());
    let _leadership = victim.election("boss").campaign("").await.unwrap();
    let mut watch = victim.kv().watch("orders/").await.unwrap();
    let resync = tokio::spawn(async move {
        while !matches!(watch.next().await.unwrap().unwrap(), tenure_sdk::keys::kv::WatchEvent::Resync { .. }) {}
    });

    // Every other call goes through the node that is cut off.
    let clients = [victim.timeout(Duration::from_millis(500)), outside.clone()];
    let order = async |number: u64| {
        tokio::time::sleep(Duration::from_millis(50)).await;
        clients[number as usize % 2].kv().put(format!("orders/{number}"), "paid").await.is_ok()
    };
    let beyond_session = Duration::from_secs(7)..=Duration::from_secs(7);
    let chaos = Chaos::lasting(Duration::ZERO).faults([Fault::Partition]).fault_duration(beyond_session);
    let accepted = cluster.run_concurrently(chaos, 8, order).await.unwrap();

    tokio::time::timeout(Duration::from_mins(1), resync).await.expect("the watch reports a gap").unwrap();
    assert!(cluster.timeline().situations().contains(&Situation::UnknownOutcome));
    let mut applied_failures = 0;
    for (number, is_accepted) in accepted.into_iter().enumerate() {
        let is_stored = outside.kv().get(format!("orders/{number}")).await.unwrap().is_some();
        assert!(is_stored || !is_accepted, "order {number} is lost");
        applied_failures += usize::from(is_stored && !is_accepted);
    }
    assert!(applied_failures > 0);
}

#[tokio::test]
async fn a_panic_in_a_spawned_task_fails_the_test_on_request() {
    for is_requested in [false, true] {
        let builder = TestCluster::builder().nodes(1);
        let cluster = if is_requested { builder.fail_on_panic() } else { builder }.start().await.unwrap();
        assert!(cluster.spawn(0, async { panic!("an invariant is broken") }).await.is_err());
        assert_eq!(std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| drop(cluster))).is_err(), is_requested);
    }
}
