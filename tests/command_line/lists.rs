//! Tests of the words that people guess, and of the lists and errors that they get.

use tenure_api::types::{NewTask, Tasks};

use crate::command_line::{ask, err, out};
use crate::support::{BINARY, TestCluster, shell, tenure};

/// Runs a command that must succeed. Returns its lines, with one blank between their columns.
#[track_caller]
fn lines(cluster: &TestCluster, command: &str) -> Vec<String> {
    let output = ask(cluster, &command.split(' ').collect::<Vec<_>>());
    assert!(output.status.success(), "{command}: {}", err(&output));
    out(&output).lines().map(|line| line.split_whitespace().collect::<Vec<_>>().join(" ")).collect()
}

#[test]
#[ignore = "slow"]
fn tasks_are_waiting_or_running_and_have_an_age() {
    let cluster = TestCluster::of_any_size();
    let waiting = lines(&cluster, "submit resize --queue --keep 7d").concat();
    let running = cluster.submit_script("sleep 600");
    cluster.worker_of(&running);
    for (task, word, in_json) in [(&waiting, "waiting", "pending"), (&running, "running", "assigned")] {
        let table = lines(&cluster, &format!("task ls --state {word} --since 1d"));
        let row: Vec<&str> = table[1].split(' ').collect();
        assert_eq!((table.len(), row[0], row[2]), (2, task.as_str(), word));
        assert_eq!([row[4], row[5]].map(|time| tenure_api::parse::duration(time).is_ok()), [true, word == "running"]);
        assert!(lines(&cluster, &format!("task ls --state {in_json} -o jsonl"))[0].contains(in_json));
        assert!(lines(&cluster, &format!("explain {task}"))[0].ends_with(word));
    }
    assert!(lines(&cluster, &format!("task get {waiting}")).concat().contains("keep 7d"));
}

#[test]
fn lists_show_the_command_and_the_origin_and_filter_by_them() {
    let cluster = TestCluster::of_any_size();
    lines(&cluster, "submit exec --key order --wait -- echo packed");
    let done = lines(&cluster, "task ls -o name").concat();
    lines(&cluster, "kind pause exec");
    lines(&cluster, "schedule add nightly --cron @yearly -- echo saved");
    let run = lines(&cluster, "schedule run nightly").concat();
    let table = lines(&cluster, "ps -a");
    assert!(table[1].ends_with("echo saved schedule nightly") && table[2].ends_with("echo packed -"), "{table:?}");
    let wide = lines(&cluster, "task ls -o wide").concat();
    assert_eq!(["echo saved", "echo packed"].map(|command| wide.matches(command).count()), [1, 1], "{wide}");
    assert!(lines(&cluster, "task get order").concat().contains("command: echo packed"));
    let since = format!("task ls --since {}", cluster.task(&run).submitted_at.expect("the cluster has dates"));
    for (command, task) in [
        ("ps", run.as_str()),
        ("task ls --schedule nightly", run.as_str()),
        (since.as_str(), run.as_str()),
        ("task ls --command packed", done.as_str()),
        ("task ls --key order", done.as_str()),
        ("task ls --key order --state waiting", ""),
    ] {
        assert_eq!(lines(&cluster, &format!("{command} -o name")).concat(), task, "{command}");
    }
    cluster.until("the history has it", || {
        lines(&cluster, "task history --command packed").concat().ends_with("echo packed")
    });
    assert!(err(&ask(&cluster, &["task", "ls", "--state=failed"])).ends_with("tenure task history --state failed"));
}

#[test]
#[ignore = "slow"]
fn tasks_from_before_a_date_do_not_count_for_the_limit() {
    let cluster = TestCluster::of_any_size();
    let [_, _, first, second] = [(); 4].map(|()| lines(&cluster, "submit resize --queue").concat());
    let date = cluster.task(&first).submitted_at.expect("the cluster has dates");
    for (flags, tasks, next) in [
        ("--limit 1", vec![&second], Some(&second)),
        ("--limit 2", vec![&second, &first], None),
        ("--limit 3", vec![&second, &first], None),
        ("--after t0 --limit 1", vec![&first], Some(&first)),
        ("--after t0 --limit 2", vec![&first, &second], None),
    ] {
        let json = lines(&cluster, &format!("task ls --since {date} {flags} -o json")).concat();
        let page: Tasks = serde_json::from_str(&json).expect("it is a list");
        let listed = Vec::from_iter(page.tasks.iter().map(|task| &task.id));
        assert_eq!((listed, page.next.as_ref()), (tasks, next), "{flags}");
    }
}

#[test]
#[ignore = "slow"]
fn a_list_searches_as_much_of_an_input_as_its_help_says() {
    let cluster = TestCluster::of_any_size();
    let task = lines(&cluster, &format!("submit resize --queue {}yz", "x".repeat(249)));
    assert_eq!(lines(&cluster, "task ls --command xy -o name"), task);
    assert!(lines(&cluster, "task ls --command xyz -o name").is_empty());
    for verb in ["task ls", "task held ls"] {
        let help = lines(&cluster, &format!("{verb} --help")).join(" ");
        assert!(Vec::from_iter(help.split_whitespace()).join(" ").contains("250 bytes"), "{verb}");
    }
}

#[test]
#[ignore = "slow"]
fn conditions_cancel_only_their_tasks_and_let_no_follower_fail() {
    let cluster = TestCluster::of_any_size();
    let first = lines(&cluster, "submit resize --queue").concat();
    let follower = lines(&cluster, &format!("submit resize --queue --after {first}")).concat();
    assert!(lines(&cluster, "ps -o jsonl")[0].contains(&format!(r#""after":["{first}"]"#)));
    lines(&cluster, "submit report --queue");
    lines(&cluster, "schedule add nightly --cron @yearly --kind report --queue");
    let run = lines(&cluster, "schedule run nightly");
    for slip in [&["cancel"][..], &["cancel", "--kind="], &["cancel", "--all", "t1"]] {
        assert_eq!(ask(&cluster, slip).status.code(), Some(2), "{slip:?}");
    }
    for (slip, code, said) in [
        (["cancel", "--job=typo"], 5, "no job"),
        (["cancel", "--schedule=typo"], 5, "no schedule"),
        (["cancel", "--kind=typo"], 0, "tenure ps"),
        (["ps", "--job=typo"], 0, "no job"),
    ] {
        let answer = ask(&cluster, &slip);
        assert!(answer.status.code() == Some(code) && err(&answer).contains(said), "{answer:?}");
    }
    assert_eq!(lines(&cluster, "cancel --kind resize -o name"), [follower, first]);
    assert_eq!(lines(&cluster, "cancel --schedule nightly -o name"), run);
    assert_eq!(lines(&cluster, "cancel --all"), ["cancelled tasks: 1"]);
}

#[test]
#[ignore = "slow"]
fn conditions_spare_hooks_and_undo_tasks() {
    let cluster = TestCluster::of_any_size();
    lines(&cluster, "submit exec --retries 0 --queue --on-failure-kind notify -- false");
    cluster.until("the hook waits", || lines(&cluster, "ps --kind notify -o name").len() == 1);
    let script = format!("'{BINARY}' step pay --undo 'exec sleep 600' -- true; exit 3");
    cluster.ended(&cluster.submit(NewTask { retries: Some(0), ..shell(&script) }));
    cluster.until("the undo task exists", || lines(&cluster, "ps -o name").len() == 2);
    let answer = ask(&cluster, &["cancel", "--all"]);
    assert!(out(&answer) == "cancelled tasks: 0" && err(&answer).contains("were not cancelled: 2"), "{answer:?}");
    lines(&cluster, &format!("cancel {}", lines(&cluster, "ps -o name").join(" ")));
}

#[test]
fn dead_tasks_are_reported_grouped_shown_and_retried() {
    let cluster = TestCluster::of_any_size();
    let failing = |script| NewTask { retries: Some(1), backoff_ms: Some(1), ..shell(script) };
    let dead = ["exit 7", "true; exit 7"].map(|script| cluster.submit(failing(script)));
    dead.iter().for_each(|task| drop(cluster.ended(task)));
    for view in ["status", "top"] {
        cluster.until("the view names the problem", || {
            lines(&cluster, view).iter().any(|line| line.starts_with("warning") && line.contains("2 recent dead tasks"))
        });
    }
    assert_eq!(lines(&cluster, "task dead ls --by-error")[1..], [format!("2 exec failed {} exit code 7", dead[1])]);
    assert_eq!(lines(&cluster, "task dead ls --by-error -o name"), dead);
    let wide = lines(&cluster, "task dead ls -o wide");
    assert!(wide[0].ends_with("DETAIL INPUT FROM KEY") && wide[1].contains("sh -c 'true; exit 7' - test-"), "{wide:?}");
    let shown = lines(&cluster, &format!("task show {}", dead[0])).join("\n");
    assert_eq!(shown.matches("exit code 7").count(), 1, "{shown}");
    let replay = lines(&cluster, &format!("task retry {} -o name", dead[0])).concat();
    assert_eq!(cluster.task(&replay).replay_of.as_ref(), Some(&dead[0]));
}

#[test]
#[ignore = "slow"]
fn the_retry_of_a_cancelled_task_points_to_a_new_submission() {
    let cluster = TestCluster::of_any_size();
    let task = lines(&cluster, "submit resize --queue --key order").concat();
    let has_hint = |name: &str| err(&ask(&cluster, &["task", "retry", name])).contains("tenure submit --key");
    assert!(!has_hint(&task));
    lines(&cluster, "cancel order");
    assert!(has_hint(&task) && has_hint("order"));
}

#[test]
fn nodes_queues_counters_and_folders_are_listed() {
    let cluster = TestCluster::of_any_size();
    for command in ["queue push jobs a", "counter add a 5", "counter add b", "kv put a/b/c 1", "kv put a/d 1"] {
        lines(&cluster, command);
    }
    assert_eq!(lines(&cluster, "node ls -o name"), lines(&cluster, "members -o name"));
    assert_eq!(lines(&cluster, "master"), lines(&cluster, "master show"));
    let master = cluster.processes.http(cluster.master_after(0).0).to_string();
    let status = out(&tenure(&["status", "--node", &master], cluster.processes.folder()));
    assert!(status.lines().any(|line| line.starts_with("node ") && line.contains(" master ")), "{status}");
    assert_eq!(lines(&cluster, "queue ls"), ["QUEUE ITEMS TAKEN WAITING", "jobs 1 0 0"]);
    assert_eq!(lines(&cluster, "counter ls"), ["COUNTER VALUE", "a 5", "b 1"]);
    assert_eq!(lines(&cluster, "counter list b -o name"), ["b"]);
    assert_eq!(lines(&cluster, "kv ls --folders"), ["NAME KEYS", "a/ 2"]);
    assert_eq!(lines(&cluster, "kv ls --folders a/"), ["NAME KEYS", "a/b/ 1", "a/d -"]);
}

#[test]
#[ignore = "slow"]
fn errors_name_the_lock_and_its_holder() {
    let cluster = TestCluster::of_any_size();
    let inner = format!("'{BINARY}' --node {}", cluster.processes.http(0));
    let holding = |script: String| ask(&cluster, &["lock", "ls", "--wait", "--", "sh", "-c", &script]);
    for wait in ["", "--wait=50ms"] {
        let refused =
            holding(format!("echo session $TENURE_SESSION, fence $TENURE_FENCE; {inner} lock ls {wait} -- true"));
        let (holder, error) = (out(&refused), err(&refused));
        assert!(error.contains("the lock `ls` is held by ") && error.contains(&holder), "{error}");
    }
    let lost = err(&holding(format!("{inner} session kill $TENURE_SESSION; sleep 600")));
    assert!(lost.contains("the lock `ls` was lost"), "{lost}");
}

#[test]
#[ignore = "slow"]
fn removing_the_chosen_context_chooses_no_other() {
    let folder = tempfile::tempdir().expect("a temporary folder");
    let context = |args: &[&str]| tenure(&[&["context"], args].concat(), folder.path());
    for name in ["staging", "production"] {
        assert!(context(&["add", name, "--node", "127.0.0.1:1"]).status.success());
    }
    assert!(err(&context(&["rm", "staging"])).contains("no context is selected"));
    let left: serde_json::Value = serde_json::from_slice(&context(&["ls", "-o", "jsonl"]).stdout).expect("one is left");
    assert!(left["name"] == "production" && left["is_current"] == false, "{left}");
    assert_eq!(context(&["rm", "staging"]).status.code(), Some(2));
}

#[test]
#[ignore = "slow"]
fn a_removed_schedule_names_its_waiting_tasks_in_a_command_that_cancels_them() {
    let cluster = TestCluster::of_any_size();
    let waiting = || lines(&cluster, "task ls --state waiting -o name");
    lines(&cluster, "schedule add job/other --every 1d --kind report --queue");
    let other = lines(&cluster, "schedule run job/other");
    lines(&cluster, "schedule add job --every 1s --overlap queue --kind report --queue");
    lines(&cluster, "schedule run job");
    let earlier = waiting().len();
    cluster.until("dates queue up behind the run by hand", || waiting().len() >= earlier + 2);
    let said = err(&ask(&cluster, &["schedule", "rm", "job"]));
    lines(&cluster, said.split_once(": tenure ").expect("it names a command").1.trim());
    assert_eq!(waiting(), other);
}

#[test]
#[ignore = "slow"]
fn a_keep_below_the_minimum_gets_a_note() {
    let cluster = TestCluster::of_any_size();
    for line in ["submit resize --queue", "schedule add nightly --every 1h --kind tenure.noop", "schedule set nightly"]
    {
        for (keep, is_noted) in [("1s", true), ("10s", false)] {
            let output = ask(&cluster, &Vec::from_iter(line.split(' ').chain(["--keep", keep])));
            let said = err(&output);
            assert!(output.status.success(), "{line}: {said}");
            assert_eq!(said.contains("--keep is raised to its minimum of 10s"), is_noted, "{line}: {said}");
        }
    }
}
