//! Tests of fault schedules on a cluster in one process.

use super::*;
use crate::testing::Chaos;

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
