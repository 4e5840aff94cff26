//! A test of a job in a backup.

use std::fs;

use futures_util::TryStreamExt as _;
use serde_json::json;
use tenure::{Client, Hook, JobOptions, Submit};

use super::held_tasks::{path, run, start};
use crate::support::TestCluster;

#[test]
#[ignore = "slow"]
fn a_restored_job_keeps_its_results_takes_the_rest_and_fires_its_hook() {
    let mut cluster = TestCluster::with(|settings| settings.nodes = 1);
    let [data, backup, ledger, fixed] = ["n1", "backup", "ledger", "fixed"].map(|name| path(&cluster, name));
    let scripts = [format!("echo first >> {ledger}"), format!("test -e {fixed}"), format!("echo third >> {ledger}")];
    let hook = Hook::command(["sh", "-c", &format!("echo $TENURE_FAILED_JOB >> {ledger}")]);

    let client = cluster.library();
    let mut job = client.job("nightly").options(JobOptions::default().max_running(1).on_failure(hook));
    cluster.wait(job.add(commands(&client, &scripts[..2]))).expect("there is room");
    cluster.until("two tasks end", || cluster.wait(job.status()).is_ok_and(|job| job.counts.unfinished() == 0));
    run(&cluster, &["backup", "save", &backup]);
    drop((job, client));

    cluster.processes.kill_all();
    fs::remove_dir_all(&data).expect("its data is there");
    run(&cluster, &["backup", "restore", &backup, "--data", &data]);
    start(&mut cluster);

    let client = cluster.library();
    let mut job = client.job("nightly");
    cluster.wait(job.add(commands(&client, &scripts))).expect("the first tasks are the same");
    cluster.wait(job.close()).expect("it has three tasks");
    let successes = job.results_raw().map_ok(|result| result.output.is_ok()).try_collect::<Vec<_>>();
    assert_eq!(cluster.wait(successes), Ok(vec![true, false, true]));
    let failed = cluster.wait(job.wait()).expect("it ends");
    assert_eq!(failed.settings.max_running, Some(1));
    cluster.ended(&failed.hook_task.expect("the job has failed").to_string());

    fs::write(&fixed, "").expect("the folder is there");
    assert_eq!(cluster.wait(job.retry()), Ok(1));
    let done = cluster.wait(job.wait()).expect("it ends again");
    assert_eq!((done.counts.done, done.hook_task), (3, failed.hook_task));
    assert_eq!(fs::read_to_string(&ledger).expect("it was written"), "first\nthird\nnightly\n");
}

fn commands(client: &Client, scripts: &[String]) -> Vec<Submit<bytes::Bytes>> {
    let inputs = scripts.iter().map(|script| json!({ "command": ["sh", "-c", script] }).to_string());
    inputs.map(|input| client.submit_raw("exec", input).retries(0)).collect()
}
