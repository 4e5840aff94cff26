//! Tests of schedules, and of tasks that start later, with real processes.

use std::collections::BTreeSet;
use std::process::Stdio;

use jiff::{SignedDuration, Timestamp};
use tenure_api::types::{Task, Tasks};

use crate::command_line::{ask, err, out};
use crate::support::{Running, TestCluster, Turn, comes_true, command, has_context, tenure};

#[test]
#[ignore = "slow"]
fn each_date_submits_one_task_although_the_master_dies() {
    let mut cluster = TestCluster::start();
    let add = ["schedule", "add", "tick", "--every", "1s", "--overlap", "parallel", "--missed", "all", "--", "true"];
    let added = ask(&cluster, &add);
    assert!(added.status.success(), "{}", err(&added));
    let dates = |cluster: &TestCluster| -> Vec<u64> {
        let Ok(Tasks::<Task> { tasks, .. }) = cluster.wait(cluster.client.get("/v1/tasks?kind=exec&limit=1000")) else {
            return Vec::new();
        };
        let keys = tasks.into_iter().filter_map(|task| task.once_key);
        keys.filter_map(|key| key.strip_prefix("schedule/tick/")?.parse().ok()).collect()
    };
    cluster.until("the schedule submits tasks", || dates(&cluster).len() >= 2);
    let (master, epoch) = cluster.master_after(0);
    cluster.processes.kill(master);
    cluster.master_after(epoch);
    let before = dates(&cluster).len();
    cluster.until("it goes on", || dates(&cluster).len() >= before + 3);
    let dates = dates(&cluster);
    assert_eq!(dates.iter().collect::<BTreeSet<_>>().len(), dates.len(), "no date comes twice: {dates:?}");
    assert!(dates.windows(2).all(|pair| pair[1] == pair[0] + 1_000), "no date is missing: {dates:?}");
    let removed = ask(&cluster, &["schedule", "rm", "tick"]);
    assert!(removed.status.success(), "{}", err(&removed));
}

#[test]
fn set_keeps_the_other_settings_and_add_names_those_that_it_drops() {
    let cluster = TestCluster::of_any_size();
    let schedule = |line: &str| {
        let ended = ask(&cluster, &Vec::from_iter(["schedule"].into_iter().chain(line.split(' '))));
        assert!(ended.status.success(), "{line}: {}", err(&ended));
        ended
    };
    schedule("add report --cron @yearly --tz Asia/Tokyo --retries 7 --env A=1 --folder / -- false");
    let told = err(&schedule("set report --cron @monthly --env B=2 -- printenv A B"));
    assert!(told.contains("to @monthly Asia/Tokyo") && told.contains("--env from A to A,B"), "{told}");
    assert!(ask(&cluster, &["task", "wait", &out(&schedule("run report"))]).status.success());
    cluster.until("the run has both variables", || out(&schedule("logs report")) == "1\n2");

    let told = err(&schedule("add report --cron @yearly --tz UTC -- true"));
    let folder = format!("--folder from / to {}", std::env::current_dir().expect("it exists").display());
    for part in ["--retries from 7 to 3", folder.as_str(), "tenure schedule set"] {
        assert!(told.contains(part), "{told}");
    }
    schedule("rm report");
}

#[test]
#[ignore = "slow"]
fn a_node_knows_the_zones_that_its_machine_lacks() {
    let (_turn, home) = (Turn::take(), tempfile::tempdir().expect("a temporary folder"));
    // A directory without any zone would be ignored.
    let zones = home.path().join("zones");
    std::fs::create_dir(&zones).and_then(|()| std::fs::write(zones.join("Other"), "TZif")).expect("there is room");
    let mut dev = command(&["dev", "-n", "1"], home.path());
    dev.env("TZDIR", zones).stdout(Stdio::null()).stderr(Stdio::null());
    let _dev = Running(dev.spawn().expect("the binary is there"));
    assert!(comes_true(|| has_context(home.path())), "it does not become ready");
    let add = ["schedule", "add", "new-year", "--cron", "@yearly", "--tz", "US/Eastern", "-o", "json", "--", "true"];
    let added = tenure(&add, home.path());
    assert!(out(&added).contains("-01-01T00:00:00-05:00"), "{}{}", out(&added), err(&added));
}

#[test]
fn a_submitted_task_waits_for_its_time_and_for_others() {
    let cluster = TestCluster::of_any_size();
    let submit = |flags: &[&str]| out(&ask(&cluster, &[&["submit", "tenure.echo", "1"], flags].concat()));
    let date = Timestamp::now() + SignedDuration::from_secs(1);
    let first = submit(&["--at", &date.to_string()]);
    assert_eq!(submit(&["--after", &first, "--in", "100ms", "--wait"]), "1");
    assert!(Timestamp::now() >= date, "it did not wait for the first one");
    let late = submit(&["--in", "1h", "--deadline", "200ms"]);
    let end = ask(&cluster, &["task", "wait", &late]);
    assert!(err(&end).contains("deadline"), "{}", err(&end));
}
