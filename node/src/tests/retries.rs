//! The defaults and the delays of an HTTP worker.

use serde_json::json;
use tenure_api::client::Cluster;
use tenure_api::tasks::workers;
use tenure_api::types::{FailAttempt, NewWorker, PollTasks, TaskState as Shown};

use super::*;

#[tokio::test(flavor = "multi_thread")]
async fn a_worker_sets_the_policy_of_a_task_that_has_waited_for_it() {
    let node = single().http("127.0.0.1:0").start().await.unwrap();
    node.ready().await;
    let (client, http) = (node.client(), Cluster::new([node.http_address().unwrap().to_string()]));
    client.submit_raw("mail", "").await.unwrap();

    let register = async |defaults: serde_json::Value| {
        let new: NewWorker = serde_json::from_value(json!({ "kinds": ["mail"], "defaults": defaults })).unwrap();
        http.call(workers::REGISTER, (), &new).await
    };
    for wrong in
        [json!({ "fax": {} }), json!({ "mail": { "jitter": "x" } }), json!({ "mail": { "timeout_ms": u64::MAX } })]
    {
        assert_eq!(register(wrong).await.unwrap_err().code, Code::Invalid);
    }
    let defaults = json!({ "mail": { "retries": 1, "timeout_ms": 90_000, "backoff_ms": 3_600_000 } });
    let worker = register(defaults).await.unwrap().worker;

    let poll = PollTasks { wait_ms: Some(1_000), ..PollTasks::default() };
    let next = async || loop {
        if let Some(task) = http.call(workers::POLL, &worker, &poll).await.unwrap().tasks.pop() {
            break task;
        }
    };
    for is_last in [false, true] {
        let task = tokio::time::timeout(Duration::from_mins(1), next()).await.expect("the delay replaces the backoff");
        assert_eq!(task.timeout_ms, 90_000);
        let failure =
            FailAttempt { attempt: task.attempt, fence: task.fence, retry_after_ms: Some(1), ..FailAttempt::default() };
        let recorded = http.call(workers::FAIL, &worker, &failure).await.unwrap();
        assert_eq!(recorded.state == Shown::Failed, is_last);
    }
    http.fetch(workers::REMOVE.at(&worker)).await.unwrap();
    node.shutdown(Duration::from_secs(20)).await;
}
