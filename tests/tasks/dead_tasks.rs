//! Tests of `tenure task get`, `tenure task dead` and `tenure explain`.

use tenure_api::types::{NewTask, TaskState};

use crate::command_line::{ask, err, out};
use crate::support::{TestCluster, shell};

#[test]
fn a_task_that_failed_is_explained_and_succeeds_when_it_is_replayed() {
    let mut cluster = TestCluster::start();
    let needs = [("gpu".to_owned(), "1".to_owned())].into();
    let waiting = cluster.submit(NewTask { needs, ..shell("true") });
    let why = out(&ask(&cluster, &["explain", &waiting]));
    assert!(why.contains("no worker that runs `exec` has the label gpu=1"), "{why}");

    // The first worker dies, and the second attempt lacks a file.
    let file = cluster.processes.folder().join("input");
    let script = format!("case $TENURE_ATTEMPT in *#1) [ -e '{0}' ] || sleep 600;; esac; cat '{0}'", file.display());
    let dead = cluster.submit(NewTask { retries: Some(0), ..shell(&script) });
    let worker = cluster.worker_of(&dead);
    cluster.processes.kill(worker);
    assert_eq!(cluster.ended(&dead).state, TaskState::Failed);
    let why = out(&ask(&cluster, &["explain", &dead]));
    for part in ["it failed permanently", "attempt 1", "; attempt 2 went to", "dead workers: "] {
        assert!(why.contains(part), "`{part}` is not in {why}");
    }

    assert_eq!(out(&ask(&cluster, &["task", "dead", "ls", "-o", "name"])), dead);
    let hasty = ask(&cluster, &["task", "dead", "replay"]);
    assert_eq!(hasty.status.code(), Some(2), "{}", err(&hasty));
    std::fs::write(&file, "saved").expect("the folder is writable");
    let replay = out(&ask(&cluster, &["task", "dead", "replay", "--all", "-o", "name"]));
    assert_eq!(out(&ask(&cluster, &["task", "wait", &replay])), "saved");
    assert_eq!(out(&ask(&cluster, &["task", "dead", "replay", &dead, "-o", "name"])), replay);
    assert_eq!(out(&ask(&cluster, &["task", "dead", "ls", "-o", "name"])), "");
    assert_eq!(out(&ask(&cluster, &["task", "dead", "drop", &dead, &waiting, "-o", "name"])), "1");
}

#[test]
#[ignore = "slow"]
fn replays_keep_the_order_of_the_dead_tasks() {
    let cluster = TestCluster::of_any_size();
    let [mended, passed] = ["mended", "passed"].map(|name| cluster.processes.folder().join(name));
    let once = |script: String| NewTask { retries: Some(0), ..shell(&script) };
    let test =
        cluster.submit(once(format!("[ -e '{}' ] && sleep 0.3 && touch '{}'", mended.display(), passed.display())));
    let deployment =
        cluster.submit(NewTask { after: vec![test.clone()], ..once(format!("[ -e '{}' ]", passed.display())) });
    assert_eq!(cluster.ended(&deployment).state, TaskState::Failed);

    let alone = ask(&cluster, &["task", "dead", "replay", "--after", &test, "-o", "name"]);
    assert_eq!(out(&alone), "");
    assert!(err(&alone).contains(&format!("{deployment} is left out: it needs {test}")), "{}", err(&alone));

    let replay_all = || {
        let replays = out(&ask(&cluster, &["task", "dead", "replay", "--all", "-o", "name"]));
        let ended = replays.lines().map(|replay| cluster.ended(replay));
        ended.map(|task| (task.state, task.attempts)).collect::<Vec<_>>()
    };
    assert_eq!(replay_all(), [(TaskState::Failed, 1), (TaskState::Failed, 0)]);
    std::fs::write(&mended, "").expect("the folder is writable");
    assert_eq!(replay_all(), [(TaskState::Done, 1), (TaskState::Done, 1)]);
}

#[test]
#[ignore = "slow"]
fn replaying_all_takes_each_dead_task_once_and_ended_tasks_can_be_removed() {
    let cluster = TestCluster::of_any_size();
    let library = cluster.library();
    let tasks: Vec<_> = (0..120).map(|_| cluster.submit(NewTask { retries: Some(0), ..shell("false") })).collect();
    let done = cluster.submit_script("true");
    tasks.iter().chain([&done]).for_each(|task| drop(cluster.ended(task)));
    assert_eq!(out(&ask(&cluster, &["task", "dead", "replay", "--all", "-o", "name"])).lines().count(), tasks.len());

    assert_eq!(out(&ask(&cluster, &["task", "purge", "--ended", "--all", "-o", "name"])), "1");
    assert_eq!(cluster.wait(library.status()).expect("the cluster answers").done, 0);
}

#[test]
#[ignore = "slow"]
fn a_task_is_shown_with_its_options_and_its_input() {
    let cluster = TestCluster::of_any_size();
    let input = format!("order A-1234 \x1b]0;title\x07\n{}end", "line\n".repeat(30));
    let flags = ["--queue", "--priority", "5", "--attempt-timeout", "90s", "--needs", "gpu=1", "--tenant", "acme"];
    let task = out(&ask(&cluster, &[&["submit", "charge", &input], &flags[..]].concat()));
    let get = |format| out(&ask(&cluster, &["task", "get", &task, "-o", format]));

    let table = get("table");
    for part in ["attempt timeout 1m30s, priority 5, needs gpu=1, tenant acme", "\norder A-1234", "`-o wide`"] {
        assert!(table.contains(part), "`{part}` is not in {table}");
    }
    assert!(!table.contains(['\x1b', '\x07']), "{table:?}");
    assert!(get("wide").ends_with("line\nend"));
    let document: serde_json::Value = serde_json::from_str(&get("json")).expect("one document");
    assert_eq!(document["input"], input);
}

#[test]
fn the_commands_lead_through_the_repair_of_a_pipeline() {
    let cluster = TestCluster::of_any_size();
    let run = |line: &str| ask(&cluster, &Vec::from_iter(line.split(' ')));
    let has = |text: String, part: &str| assert!(text.contains(part), "`{part}` is not in {text}");
    let submit = || run("submit exec --key conv --retries 0 -- false");
    let conv = cluster.ended(&out(&submit())).id;
    let [report, hasty] = [(); 2].map(|()| cluster.ended(&out(&run("submit exec --after conv -- true"))).id);
    let listed = out(&run("task dead ls"));
    assert_eq!(
        Vec::from_iter(listed.lines().filter_map(|line| line.split_whitespace().last())),
        ["KEY", "-", "-", "conv"]
    );
    has(err(&submit()), &format!("has failed; `tenure task replay {conv}`"));
    has(err(&run(&format!("task replay {hasty}"))), &format!("the task needs {conv}, which has no result"));

    let (replayed, hint) = (run("task replay conv"), format!("`tenure task replay {report}`"));
    has(out(&replayed), "conv");
    has(err(&replayed), &format!("`tenure task replay {report} {hasty}`"));
    has(out(&run(&format!("explain {report}"))), &hint);
    has(out(&run(&format!("task get {report}"))), &hint);
    has(err(&submit()), "it was replayed as");
}
