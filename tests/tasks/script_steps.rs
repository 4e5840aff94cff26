//! A test of steps at the command line: `tenure step` in real scripts, and the verbs that show and wake tasks.

use std::path::Path;
use std::process::Stdio;

use serde_json::{Value, json};
use tenure_api::client::Cluster;
use tenure_api::types::{NewTask, TaskState};

use crate::command_line::{ask, err, out};
use crate::support::{BINARY, Running, TIMEOUT, TestCluster, command, shell};

#[test]
#[ignore = "slow"]
fn scripts_go_on_at_their_steps_and_sleepers_are_woken() {
    let cluster = TestCluster::of_any_size();
    a_script_that_is_killed_repeats_no_stored_step(&cluster);
    retries_and_replays_repeat_all_failed_steps_but_those_that_are_kept(&cluster);
    an_operator_is_told_of_a_kept_failure_and_runs_its_step_again(&cluster);
    a_script_that_misses_a_stored_step_pauses(&cluster);
    the_script_of_an_outside_worker_pauses_too(&cluster);
    a_skipped_step_fails_a_task_that_returns_files(&cluster);
    the_step_of_an_outside_worker_is_undone(&cluster);
    an_undo_command_has_the_variables_of_its_task_and_fails_at_others(&cluster);
    the_command_of_a_step_gets_a_signal_once(&cluster);
    for (call, flag) in [("setpgrp", "--queue"), ("setsid", "--queue"), ("setsid", "--cpus=1")] {
        a_command_that_leaves_its_group_gets_the_signal_of_a_stop_once(&cluster, call, flag);
    }
    a_sleeper_is_shown_and_gets_its_signal_by_its_once_key(&cluster);
    a_task_begins_anew_with_its_queue_and_is_resumed_after_a_mistake(&cluster);
}

/// A script whose first attempt is killed in its last step. Each `exit` is a mistake of `tenure step`.
const SCRIPT: &str = r#"
set -eu
export SCRIPT=$$
fetched=$(echo in | "$TENURE" step fetch -- sh -c '
    echo fetch >> "$RUNS"
    echo "{\"put\":\"fetched\",\"value\":\"$TENURE_ATTEMPT\"}" > "$TENURE_EFFECTS"
    cat; printf "\377"')
"$TENURE" step flaky -- sh -c 'exit 7' || { [ $? = 7 ] && "$TENURE" step flaky -- true; } || exit 10
"$TENURE" step flaky -- true && exit 11
"$TENURE" step outer -- "$TENURE" step inner -- true && exit 12
"$TENURE" step stopped -- sh -c 'trap "exit 0" TERM; kill $PPID; while :; do sleep 0.05; done' && exit 13
"$TENURE" step large -- sh -c 'echo large >> "$RUNS"; head -c 300000 /dev/zero' > /dev/null && exit 14
"$TENURE" step unread -- sh -c 'echo unread >> "$RUNS"; seq 40000' | head -n 1
"$TENURE" step load -- sh -c 'echo load >> "$RUNS"; [ "${TENURE_ATTEMPT#*#}" != 1 ] || kill -s KILL -- -$SCRIPT'
printf %s "$fetched"
"#;

fn a_script_that_is_killed_repeats_no_stored_step(cluster: &TestCluster) {
    let runs = cluster.ledger("runs");
    let task = cluster.submit_script(&format!("export TENURE='{BINARY}' RUNS='{}'{SCRIPT}", runs.path().display()));
    let waited = ask(cluster, &["task", "wait", &task]);
    assert_eq!(waited.stdout, b"1\nin\n\xff", "{}", err(&waited));
    for words in
        ["number them", "`outer` has failed permanently: its command has exited with 2", "more than the 256 KiB"]
    {
        assert!(err(&waited).contains(words), "{}", err(&waited));
    }
    // The failure of `outer` is stored, so only the first attempt has tried `inner`.
    let first = out(&ask(cluster, &["task", "logs", &task, "--attempt", "1"]));
    assert!(first.contains("a step cannot run inside another one, here `outer`"), "{first}");
    assert_eq!(runs.lines(), ["fetch", "large", "unread", "load", "load"]);
    assert_eq!(cluster.get("fetched"), Some(format!("{task}#1")));
    let names = out(&ask(cluster, &["task", "steps", &task, "-o", "name"]));
    assert_eq!(names, "fetch\nflaky\nouter\nstopped\nlarge\nunread\nload");
    let shown = out(&ask(cluster, &["task", "get", &task]));
    assert!(shown.contains("\nsteps\n") && shown.contains("base64:aW4K/w=="), "{shown}");

    for (name, cause) in [("a", "part of a task"), ("", "1 to 128 bytes")] {
        let outside = command(&["step", name, "--", "true"], cluster.processes.folder())
            .env_remove("TENURE_PARENT")
            .output()
            .expect("the binary is there");
        let is_named = err(&outside).lines().last().is_some_and(|line| line.contains(cause));
        assert!(outside.status.code() == Some(2) && is_named, "{}", err(&outside));
    }
}

/// Returns a script in which the command of `step NAME N [FLAG]` succeeds from its run N on.
fn with_flaky_steps(runs: &Path, script: &str) -> NewTask {
    let flaky = r#"echo $0 | tee -a "$RUNS"; [ $(grep -cx $0 "$RUNS") -ge $1 ] || exit 7"#;
    let step = format!("step() {{ '{BINARY}' step $1 $3 -- sh -c '{flaky}' $1 $2; }}");
    shell(&format!("export TENURE='{BINARY}' RUNS='{}'; {step}; {script}", runs.display()))
}

/// Scripts, the commands that they run in two attempts and a replay, and the output of that replay.
const FALLBACKS: [(&str, &str, &str); 6] = [
    ("step a 3 --rerun || rc=1; step b 1; exit $rc", "a b a a", "a b"),
    ("step card 2 --keep-failure", "card card", "card"),
    ("step card 2 || { echo $?; step wallet 3; }", "card wallet wallet wallet", "card 7 wallet"),
    ("step card 2 --keep-failure || step wallet 2 --keep-failure", "card wallet wallet", "card wallet"),
    // The script dies during `wallet`.
    (
        r#"step card 2 || "$TENURE" step wallet -- sh -c '
            echo wallet >> "$RUNS"; [ $(grep -cx wallet "$RUNS") = 3 ] || kill -s KILL -- -$0' $$"#,
        "card wallet wallet wallet",
        "card",
    ),
    // The first run of `large` prints more than a step keeps.
    (
        r#""$TENURE" step large -- sh -c 'grep -qs large "$RUNS" || seq 90000; echo large >> "$RUNS"' > /dev/null"#,
        "large large",
        "",
    ),
];

fn retries_and_replays_repeat_all_failed_steps_but_those_that_are_kept(cluster: &TestCluster) {
    for (number, (script, commands, printed)) in FALLBACKS.into_iter().enumerate() {
        let runs = cluster.ledger(&format!("fallbacks-{number}"));
        let task = cluster.submit(NewTask { retries: Some(1), ..with_flaky_steps(runs.path(), script) });
        assert_eq!(cluster.ended(&task).state, TaskState::Failed, "{script}");
        let replay = out(&ask(cluster, &["task", "replay", &task, "-o", "name"]));
        assert_eq!(out(&ask(cluster, &["task", "wait", &replay])).replace('\n', " "), printed, "{script}");
        assert_eq!(runs.lines().join(" "), commands, "{script}");
    }
}

fn an_operator_is_told_of_a_kept_failure_and_runs_its_step_again(cluster: &TestCluster) {
    let runs = cluster.ledger("alerts");
    let script = "step dump 2 || { step alert 1; exit 1; }";
    let task = cluster.submit(NewTask { retries: Some(0), ..with_flaky_steps(runs.path(), script) });
    assert_eq!(cluster.ended(&task).state, TaskState::Failed);
    let kept = ask(cluster, &["task", "replay", &task, "-o", "name"]);
    assert!(err(&kept).contains("keeps the failure of `dump`"), "{}", err(&kept));
    assert_eq!(cluster.ended(&out(&kept)).state, TaskState::Failed);
    let again = ask(cluster, &["task", "replay", &out(&kept), "--from-step", "dump", "-o", "name"]);
    assert_eq!(cluster.ended(&out(&again)).state, TaskState::Done);
    assert_eq!(runs.lines(), ["dump", "alert", "dump"]);
}

/// Returns a script that orders, pays by cheque and fails, runs `changed` in its second attempt, and then succeeds.
fn changed_in_second_attempt(changed: &str) -> String {
    format!("case $TENURE_ATTEMPT in *#2) {changed};; *) step order 1; step cheque 1;; esac")
        + r#"; [ "${TENURE_ATTEMPT#*#}" != 1 ]"#
}

fn pause_of(cluster: &TestCluster, task: &str) -> String {
    let why = || {
        let found: Value = serde_json::from_str(&out(&ask(cluster, &["task", "get", task, "-o", "json"]))).ok()?;
        found["pause"]["why"].as_str().map(str::to_owned)
    };
    cluster.until("the task pauses", || why().is_some());
    why().expect("it pauses for a minute")
}

fn a_script_that_misses_a_stored_step_pauses(cluster: &TestCluster) {
    let changes = [
        (r#"step order 1; step transfer 1 || echo fallback >> "$RUNS""#, "begins the step `transfer`", "cheque"),
        ("step order 1; exit 0", "ends", "cheque"),
        ("step order 1; exit 1", "fails", "cheque"),
        ("exit 0", "ends", "order"),
    ];
    for (number, (changed, event, missed)) in changes.into_iter().enumerate() {
        let runs = cluster.ledger(&format!("changed-{number}"));
        let script = with_flaky_steps(runs.path(), &changed_in_second_attempt(changed));
        let task = cluster.submit(NewTask { retries: Some(1), ..script });
        let why = pause_of(cluster, &task);
        assert!(why.contains(&format!("the script {event} without reaching the stored step `{missed}`")), "{why}");
        assert!(ask(cluster, &["task", "resume", &task]).status.success());
        assert_eq!(cluster.ended(&task).state, TaskState::Done);
        assert_eq!(runs.lines(), ["order", "cheque"]);
    }
}

fn the_script_of_an_outside_worker_pauses_too(cluster: &TestCluster) {
    let script = format!(r#"step() {{ "$0" step $1 -- true; }}; {}"#, changed_in_second_attempt("exit 0"));
    let mut worker = command(&["worker", "exec", "pay", "--", "sh", "-c", &script, BINARY], cluster.processes.folder());
    worker.env("TENURE_NODES", cluster.processes.https().join(",")).stdin(Stdio::null());
    let _worker = Running(worker.spawn().expect("the binary is there"));
    let task = cluster.submit(NewTask { queue: true, ..NewTask::new("pay", &()) });
    assert!(pause_of(cluster, &task).contains("ends without reaching the stored step `order`"));
    assert!(ask(cluster, &["task", "resume", &task]).status.success());
    assert_eq!(cluster.ended(&task).state, TaskState::Done);
}

fn a_skipped_step_fails_a_task_that_returns_files(cluster: &TestCluster) {
    let script = r#""$0" step align -- touch aligned; touch summary; [ -n "$TENURE_PREVIOUS" ]"#;
    let order = json!({ "command": ["sh", "-c", script, BINARY], "return": ["."] });
    let ended = cluster.ended(&cluster.submit(NewTask::new("exec", &order)));
    assert_eq!(ended.state, TaskState::Failed);
    assert!(ended.message.as_deref().is_some_and(|why| why.contains("`align` was skipped")), "{:?}", ended.message);
}

fn the_step_of_an_outside_worker_is_undone(cluster: &TestCluster) {
    let payments = cluster.ledger("payments");
    let [pay, refund] = ["pay", "refund"].map(|word| payments.append(&format!("{word} $TENURE_STEP_KEY")));
    // The step replaces the early skip.
    let script = r#""$0" task skip "${TENURE_ATTEMPT%#*}" pay && "$0" step pay --undo "$2" -- sh -c "$1"; exit 3"#;
    let words = ["worker", "exec", "book", "--", "sh", "-c", script, BINARY, pay.as_str(), refund.as_str()];
    let mut worker = command(&words, cluster.processes.folder());
    worker.env("TENURE_NODES", cluster.processes.https().join(",")).stdin(Stdio::null());
    let _worker = Running(worker.spawn().expect("the binary is there"));
    let task = cluster.submit(NewTask { queue: true, retries: Some(0), ..NewTask::new("book", &()) });
    let ended = cluster.ended(&task);
    assert_eq!(ended.state, TaskState::Failed);
    cluster.until("the step is undone", || payments.lines().len() == 2);
    let key = ended.once_key.expect("the test has set one");
    assert_eq!(payments.lines(), [format!("pay {key}/pay"), format!("refund {key}/pay")]);
    assert!(out(&ask(cluster, &["task", "steps", &task])).contains("undo task t"));
}

fn an_undo_command_has_the_variables_of_its_task_and_fails_at_others(cluster: &TestCluster) {
    let undone = cluster.ledger("undone");
    let undo = format!("({}); {}", undone.append("/srv/$OF_SCRIPT"), undone.append("/srv/$OF_TASK"));
    let script = r#"OF_SCRIPT=secret "$0" step create --undo "$1" -- true; exit 3"#;
    let order = json!({ "command": ["sh", "-c", script, BINARY, undo], "env": { "OF_TASK": "staging" } });
    cluster.submit(NewTask { retries: Some(0), ..NewTask::new("exec", &order) });
    cluster.until("the step is undone", || !undone.lines().is_empty());
    assert_eq!(undone.lines(), ["/srv/staging"]);
}

/// A command that sends SIGTERM to its group or its parent, and prints those that it gets. The parent is stopped
/// meanwhile, so that two signals cannot merge. A full pipe blocks until the parent has begun to watch the command.
const SIGNALLED: &str = r#"
trap 'echo "$0" >&3; got=1' TERM
head -c 200000 /dev/zero; sleep 0.5
kill -s STOP $PPID
if [ "$0" = group ]; then kill 0; else kill $PPID; fi
kill -s CONT $PPID
until [ "$got" ]; do sleep 0.05; done
sleep 0.5
"#;

fn the_command_of_a_step_gets_a_signal_once(cluster: &TestCluster) {
    let script =
        r#"trap : TERM; for to in group parent; do "$0" step $to -- sh -c "$1" $to 3>&1 >/dev/null; done; true"#;
    let order = json!({ "command": ["sh", "-c", script, BINARY, SIGNALLED] });
    let task = cluster.submit(NewTask::new("exec", &order));
    assert_eq!(out(&ask(cluster, &["task", "wait", &task])), "group\nparent");
}

/// A command that runs its three arguments: when its parent watches it, at each SIGTERM, and at its end.
const STOPPED: &str = r#"
trap 'eval "$1"; got=1' TERM
head -c 200000 /dev/zero; sleep 0.5
eval "$0"
until [ "$got" ]; do sleep 0.05; done
sleep 0.5
eval "$2"
"#;

fn a_command_that_leaves_its_group_gets_the_signal_of_a_stop_once(cluster: &TestCluster, call: &str, flag: &str) {
    let events = cluster.ledger(&format!("{call}{flag}"));
    let [ready, signal, end] = ["ready", "signal", "end"].map(|event| events.append(event));
    let script = format!(r#"exec "$0" step apart -- perl -MPOSIX -e '{call}; exec @ARGV' sh -c "$@" >/dev/null"#);
    let order = json!({ "command": ["sh", "-c", script, BINARY, STOPPED, ready, signal, end] });
    let task = out(&ask(cluster, &["submit", "exec", flag, &order.to_string()]));
    cluster.until("the command runs", || !events.lines().is_empty());
    ask(cluster, &["task", "cancel", &task]);
    cluster.until("the command has ended", || events.lines().len() >= 3);
    assert_eq!(events.lines(), ["ready", "signal", "end"], "{call} {flag}");
}

/// An HTTP worker, with the last attempt that it has fetched.
struct Worker<'a> {
    cluster: &'a TestCluster,
    path: String,
    polled: Value,
}

impl<'a> Worker<'a> {
    fn register(cluster: &'a TestCluster, kind: &str) -> Self {
        let mut worker = Self { cluster, path: "/v1/workers".to_owned(), polled: Value::Null };
        let new = json!({ "kinds": [kind], "name": kind, "ttl_ms": 60_000 });
        let registered = worker.post(worker.path.clone(), &new);
        worker.path = format!("/v1/workers/{}", registered["worker"].as_str().expect("it has an id"));
        worker
    }

    fn poll(&mut self) {
        let polled = self.post(format!("{}/poll", self.path), &json!({ "wait_ms": 30_000 }));
        self.polled = polled["tasks"][0].clone();
    }

    fn step(&self, verb: &str, mut body: Value) -> Value {
        body["fence"] = self.polled["fence"].clone();
        let path = format!("/v1/tasks/{}/steps/{verb}", self.polled["id"].as_str().expect("it has an attempt"));
        self.post(path, &body)["step"].clone()
    }

    fn suspend(&self, mut body: Value) {
        (body["attempt"], body["fence"]) = (self.polled["attempt"].clone(), self.polled["fence"].clone());
        self.post(format!("{}/suspend", self.path), &body);
    }

    fn post(&self, path: String, body: &Value) -> Value {
        let node = Cluster::new([self.cluster.processes.https()[0].clone()]).timeout(TIMEOUT);
        self.cluster.wait(node.post(path, body)).expect("the node accepts it")
    }
}

fn a_sleeper_is_shown_and_gets_its_signal_by_its_once_key(cluster: &TestCluster) {
    let run = |words: &[&str]| out(&ask(cluster, words));
    let mut worker = Worker::register(cluster, "order");
    let task = run(&["submit", "order", "1", "--key", "order-17", "--queue"]);
    worker.poll();
    worker.step("wait", json!({ "name": "approval", "for": "signal" }));
    worker.suspend(json!({ "name": "approval", "progress": { "text": "asks a person" } }));

    for words in [&["task", "get", task.as_str()][..], &["task", "ls", "--kind", "order"]] {
        let shown = run(words);
        assert!(shown.contains("sleeps until the signal `approval`") && shown.contains("asks a person"), "{shown}");
    }
    assert!(run(&["task", "get", &task]).contains("; suspended to wait"));
    assert!(err(&ask(cluster, &["task", "skip", &task, "rest"])).contains("not reached"));
    let signal = |value: &str| ask(cluster, &["task", "signal", "order-17", "approval", value]).status.code();
    assert_eq!(["yes", "\"yes\"", "no"].map(signal), [Some(0), Some(0), Some(6)]);
    let listed: Value = serde_json::from_str(&run(&["task", "steps", &task, "-o", "json"])).expect("it is JSON");
    assert_eq!((&listed["steps"][0]["output"], &listed["steps"][1]["state"]), (&json!("\"yes\""), &json!("elapsed")));
}

fn a_task_begins_anew_with_its_queue_and_is_resumed_after_a_mistake(cluster: &TestCluster) {
    let run = |line: &str| ask(cluster, &Vec::from_iter(line.split(' ')));
    let mut worker = Worker::register(cluster, "cart");
    let task = out(&run("submit cart 1 --key cart-7 --queue"));
    for item in ["tea --id a", "tea --id a", "cups"] {
        assert!(run(&format!("task signal cart-7 item {item} --queue")).status.success());
    }
    let next = json!({ "name": "next", "for": "signal", "of": ["item"] });
    let restart = |effect: Value| json!({ "name": "", "restart": { "payload": "2", "effects": [effect] } });
    worker.poll();
    assert_eq!(worker.step("wait", next.clone())["output"], r#""tea""#);
    worker.suspend(restart(json!({ "put": "cart" })));
    assert!(out(&run("task get cart-7")).contains("pauses: effect 0"));
    assert!(run("task resume cart-7").status.success());

    worker.poll();
    worker.suspend(restart(json!({ "put": "cart", "value": "tea" })));
    worker.poll();
    assert_eq!((&worker.polled["payload"], &worker.polled["restarts"]), (&json!("2"), &json!(1)));
    assert_eq!(cluster.get("cart").as_deref(), Some("tea"));
    worker.post("/v1/nodes/cart/drain".to_owned(), &json!({}));
    let taken = worker.step("wait", next);
    assert_eq!((&taken["output"], &taken["is_draining"]), (&json!(r#""cups""#), &json!(true)));

    worker.step("wait", json!({ "name": "answer", "for": "signal", "of": ["approve"] }));
    assert!(run("task skip cart-7 answer").status.success());
    let late = err(&run("task signal cart-7 approve true"));
    assert!(late.contains("the wait `answer` for it has ended") && !late.contains("not reached"), "{late}");

    worker.suspend(json!({ "name": "", "pause": "no price", "needs_resume": true }));
    for flags in ["--step a", "--rerun", "--step a --rerun --value 1", "--restart --result 1"] {
        assert_eq!(run(&format!("task resume cart-7 {flags}")).status.code(), Some(2), "{flags}");
    }
    assert!(!run("task resume order-17 cart-7 --result sold").status.success(), "the first one is not paused");
    assert_eq!(cluster.ended(&task).output.as_deref(), Some(r#""sold""#));
}
