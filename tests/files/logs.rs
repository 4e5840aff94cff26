//! Tests of logs that outlive their record or their node.

use std::fs;
use std::process::Stdio;

use nix::sys::signal::Signal;
use tenure_api::types::NewTask;

use crate::command_line::{ask, err, out};
use crate::support::{Running, TestCluster, command, shell};

#[test]
#[ignore = "slow"]
fn the_log_of_a_failure_outlives_its_record_and_its_end_outlives_its_node() {
    let mut cluster = TestCluster::start();
    // Keys in the history need the same cluster version as copies.
    cluster.until("the cluster copies files", || ask(&cluster, &["task", "history", "--key=a"]).status.success());
    let [recorded, expired, silent] = ["seq 60000; exit 3", "seq 60000; exit 3", "exit 3"].map(|script| {
        let needs = [("name".to_owned(), "n3".to_owned())].into();
        cluster.ended(&cluster.submit(NewTask { needs, queue: true, retries: Some(0), ..shell(script) })).id
    });
    for task in [&expired, &silent] {
        assert_eq!(out(&ask(&cluster, &["task", "dead", "drop", task, "-o", "name"])), "1");
    }
    let whole: String = (1..=60_000).map(|number| format!("{number}\n")).collect();
    let followed = ask(&cluster, &["task", "logs", "--follow", &expired]);
    assert!(followed.status.success() && followed.stdout == whole.as_bytes(), "{}", err(&followed));
    for (task, words) in [(silent.as_str(), "has printed nothing"), ("t99", "no task t99")] {
        let missing = ask(&cluster, &["task", "logs", task]);
        assert!(missing.status.code() == Some(5) && err(&missing).contains(words), "{}", err(&missing));
    }

    cluster.processes.kill(2);
    let end = &whole.as_bytes()[whole.len() - (256 << 10)..];
    for task in [&recorded, &expired] {
        cluster.until("another node has the end", || ask(&cluster, &["task", "logs", task]).stdout == end);
    }
}

#[test]
#[ignore = "slow"]
fn an_ephemeral_worker_leaves_its_files_only_at_the_voters() {
    let cluster = TestCluster::of_any_size();
    cluster.until("the cluster copies files", || ask(&cluster, &["task", "history", "--key=a"]).status.success());
    let temporary = tempfile::tempdir().unwrap();
    let has_folder = || {
        fs::read_dir(temporary.path())
            .unwrap()
            .flatten()
            .any(|entry| entry.file_name().to_string_lossy().starts_with("tenure-outputs-"))
    };
    let start = |name: &str| {
        let args = ["node", "--ephemeral", "--cluster=test", "--listen=127.0.0.1:0", "--http=127.0.0.1:0"];
        let mut node = command(&args, cluster.processes.folder());
        node.args(["--profile=wan", "--allow-exec", &format!("--label=name={name}")]);
        node.arg(format!("--join={}", cluster.processes.link(0)));
        node.env("TMPDIR", temporary.path()).env_remove("TENURE_SECRET_FILE");
        Running(node.stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap())
    };
    let run = |name: &str, script: &str| {
        let needs = [("name".to_owned(), name.to_owned())].into();
        cluster.ended(&cluster.submit(NewTask { needs, queue: true, retries: Some(0), ..shell(script) })).id
    };

    let frozen = start("w1");
    let failed = run("w1", "echo the reason; exit 3");
    frozen.signal(Signal::SIGSTOP);
    let log = ask(&cluster, &["task", "logs", &failed]);
    assert_eq!(out(&log), "the reason", "{}", err(&log));
    drop(frozen);
    assert!(has_folder());

    let mut next = start("w2");
    cluster.until("a start removes the folder of the killed worker", || !has_folder());
    let done = run("w2", "seq 200000");
    assert!(has_folder());
    next.signal(Signal::SIGTERM);
    assert_eq!(next.code(), Some(0));
    assert!(!has_folder());

    let error = err(&ask(&cluster, &["task", "logs", &done]));
    assert!(error.contains("the log of") && error.contains(&format!("`tenure task wait {done}`")), "{error}");
    assert!(out(&ask(&cluster, &["task", "wait", &done])).ends_with("\n200000"));
}

#[test]
#[ignore = "slow"]
fn a_flood_removes_the_logs_of_its_own_tenant_and_a_removed_log_says_so() {
    let cluster = TestCluster::with(|it| (it.nodes, it.flags) = (1, vec!["--all-task-logs=1MiB".into()]));
    let run = |tenant: &str, script: &str| {
        cluster.ended(&cluster.submit(NewTask { tenant: Some(tenant.to_owned()), ..shell(script) })).id
    };
    let [quiet, silent, first] = [("billing", "echo checked"), ("photos", "true"), ("photos", "echo first")]
        .map(|(who, script)| run(who, script));
    for _ in 0..4 {
        run("photos", "seq 80000 >&2");
    }
    cluster.until("the flood removes a log", || !ask(&cluster, &["task", "logs", &first]).status.success());
    for flags in [&[][..], &["--tail=1"]] {
        let removed = ask(&cluster, &[&["task", "logs", &first], flags].concat());
        assert!(removed.status.code() == Some(5) && err(&removed).contains("was removed"), "{}", err(&removed));
    }
    assert!(err(&ask(&cluster, &["task", "logs", "--follow", &first])).contains("was removed"));
    for (task, text) in [(quiet, "checked"), (silent, "")] {
        let log = ask(&cluster, &["task", "logs", &task]);
        assert_eq!((log.status.code(), out(&log).as_str()), (Some(0), text), "{}", err(&log));
    }
}

#[test]
#[ignore = "slow"]
fn a_chosen_keep_also_bounds_the_log_and_the_copies_in_the_history() {
    let mut cluster = TestCluster::with(|settings| settings.nodes = 1);
    let [plain, chosen] = [("plain", None), ("private", Some(10_000))].map(|(word, keep_ms)| {
        let script = format!("echo {word} >&2; echo failed >&2; exit 3");
        cluster.ended(&cluster.submit(NewTask { keep_ms, retries: Some(0), ..shell(&script) })).id
    });
    let history = || out(&ask(&cluster, &["task", "history", "-o", "jsonl"]));
    cluster.until("the history has both", || history().matches(r#""exit_code":3"#).count() == 2);
    assert!(history().contains("plain") && !history().contains("private"), "{}", history());

    ask(&cluster, &["task", "dead", "drop", &plain]);
    cluster.until("the log is refused", || err(&ask(&cluster, &["task", "logs", &chosen])).contains("with its record"));
    // A node looks for expired logs soon after its start, and then once an hour.
    cluster.stop(0);
    cluster.processes.restart(0).expect("it starts again");
    cluster.ready();
    let data = cluster.processes.data_directory(0);
    let files_with = |word: &str| {
        let files = ["task-logs", "failed-logs"].into_iter().flat_map(|name| fs::read_dir(data.join(name)).unwrap());
        let logs = files.flatten().filter(|file| file.file_name() != "index").flat_map(|file| fs::read(file.path()));
        logs.filter(|log| String::from_utf8_lossy(log).contains(word)).count()
    };
    cluster.until("its logs are deleted", || files_with("private") == 0);
    assert_eq!(files_with("plain"), 2);
}
