//! Tests of the end of a command under a node, `worker exec` and `shards`: its output is whole, and its processes stop.

use std::fs::{self, File};
use std::process::{Command, Stdio};

use nix::sys::signal::Signal;
use nix::unistd::Pid;
use serde_json::{Value, json};
use tenure::builtin::exec::Cut;
use tenure_api::types::TaskState;

use crate::command_line::{ask, err, out};
use crate::support::{BINARY, Ledger, Running, TestCluster, command, command_of};

#[test]
#[ignore = "slow"]
fn a_filter_passes_on_all_output_after_its_command_has_ended() {
    let cluster = TestCluster::of_any_size();
    let script = |pause| format!("exec > >(text=$(cat); sleep {pause}; echo $text); echo whole");
    let _worker = start(&cluster, &["worker", "exec", "filtered", "--", "bash", "-c", &script("0.1")]);
    // Only a filter has more than one second.
    for task in
        [submit(&cluster, &["bash", "-c", &script("1.2")]), out(&ask(&cluster, &["submit", "filtered", "--queue"]))]
    {
        let ended = ask(&cluster, &["task", "wait", &task]);
        assert_eq!((out(&ended), err(&ended)), ("whole".into(), String::new()));
    }
    let _holder = start(&cluster, &["shards", "set", "--count=1", "--", "bash", "-c", &script("2.5")]);
    cluster.until("the shard's output is there", || cluster.ledger("shards").lines().contains(&"whole".into()));
}

#[test]
#[ignore = "slow"]
fn a_filter_is_awaited_also_if_it_writes_to_a_file_or_reads_a_named_pipe() {
    let cluster = TestCluster::of_any_size();
    let written = cluster.ledger("written");
    let filter = format!("exec >/dev/null 2>&1; read text; sleep 1.2; {}", written.append("$text"));
    let pipe = format!("'{}.pipe'", written.path().display());
    let endless = submit(&cluster, &["bash", "-c", "exec > >(exec sleep 600 >/dev/null 2>&1)"]);
    for script in [format!("exec > >({filter}); echo a"), format!("mkfifo {pipe}; ({filter}) <{pipe} & echo b >{pipe}")]
    {
        cluster.ended(&submit(&cluster, &["bash", "-c", &script]));
    }
    assert_eq!(written.lines(), ["a", "b"]);
    assert!(Cut::parse(&cluster.ended(&endless).output().unwrap()).is_some_and(|cut| cut.filter_killed));
}

#[test]
#[ignore = "slow"]
fn a_program_that_is_not_seen_as_a_filter_has_a_moment_and_is_not_killed_in_silence() {
    let cluster = TestCluster::of_any_size();
    let written = cluster.ledger("written");
    let filter = format!("exec >/dev/null 2>&1; read text; exec <&-; sleep 0.05; {}", written.append("$text"));
    cluster.ended(&submit(&cluster, &["bash", "-c", &format!("exec > >({filter}); echo a")]));
    assert_eq!(written.lines(), ["a"]);
    let leaving = cluster.ended(&submit(&cluster, &["sh", "-c", "exec >/dev/null 2>&1; sleep 600 &"]));
    assert!(out(&ask(&cluster, &["task", "logs", &leaving.id])).contains("they were killed"));
}

#[test]
#[ignore = "slow"]
fn a_command_fails_if_the_end_of_its_output_may_be_missing() {
    let cluster = TestCluster::of_any_size();
    let _worker = start(&cluster, &["worker", "exec", "script", "--slots=2", "--", "bash", "-c", "eval \"$(cat)\""]);
    let scripts = ["exec > >(exec sleep 600 >/dev/null 2>&1)", "sleep 600 >/dev/null &"];
    let tasks = scripts.map(|script| {
        let payload = json!({ "command": ["bash", "-c", script] }).to_string();
        [("script", script), ("exec", payload.as_str())]
            .map(|(kind, input)| out(&ask(&cluster, &["submit", kind, input, "--queue", "--retries=0"])))
    });
    for task in tasks.as_flattened().iter().map(|task| cluster.ended(task)) {
        assert!(task.state == TaskState::Failed && task.message.unwrap().starts_with("the output is cut"));
    }
}

#[test]
#[ignore = "slow"]
fn a_command_that_is_told_to_end_can_still_write_through_its_filters() {
    let cluster = TestCluster::of_any_size();
    let logs = ["of-node", "of-shard"].map(|name| cluster.ledger(name));
    // The command is stopped, so it also needs SIGCONT.
    let [of_node, of_shard] = logs.each_ref().map(|log| {
        let (log, last_words) = (log.path().display(), "sleep 0.1; echo saved; exit");
        format!("exec > >(cat | tee '{log}'); trap '{last_words}' TERM; echo $$; kill -STOP $$; sleep 600")
    });
    let task = submit(&cluster, &["sh", "-c", "bash -c \"$0\"; echo wrapper", &of_node]);
    let holder =
        start(&cluster, &["shards", "set", "--count=1", "--ttl=1m", "--grace=9s", "--", "bash", "-c", &of_shard]);
    let is_stopped =
        |id: &String| fs::read_to_string(format!("/proc/{id}/stat")).is_ok_and(|stat| stat.contains(") T"));
    cluster.until("both are stopped", || logs.iter().all(|log| log.lines().iter().any(is_stopped)));
    cancel(&cluster, &task);
    holder.signal(Signal::SIGTERM);
    cluster.until("both have saved", || logs.iter().all(|log| log.lines()[1..] == ["saved"]));
}

#[test]
#[ignore = "slow"]
fn a_signal_for_a_lock_spares_the_filters_of_its_command() {
    let cluster = TestCluster::of_any_size();
    let others = [Signal::SIGTERM, Signal::SIGUSR1].map(|signal| (signal, false));
    for (signal, has_terminal) in others.into_iter().chain([(Signal::SIGTERM, true)]) {
        let log = cluster.ledger(&format!("log-{signal}-{has_terminal}"));
        let (path, last_words) = (log.path().display(), "sleep 0.1; echo saved; exit 3");
        let script = format!("exec > >(tee '{path}'); trap '{last_words}' {signal}; echo up; {}", log.until_open());
        let mut holder = under_lock(&cluster, has_terminal, &script);
        cluster.until("the command runs", || !log.lines().is_empty());
        holder.signal(signal);
        assert_eq!(holder.code(), Some(3), "{signal}, terminal: {has_terminal}");
        assert_eq!(log.lines(), ["up", "saved"]);
    }
}

#[test]
#[ignore = "slow"]
fn a_lock_waits_for_a_slow_filter_whatever_the_exit_code() {
    let cluster = TestCluster::of_any_size();
    for code in [0, 3] {
        let script = format!("exec > >(read text; sleep 1.5; echo $text); echo whole; exit {code}");
        let args = ["lock", "door", "--grace=100ms", "--", "bash", "-c", &script];
        for mut lock in [at(&cluster, &args), in_terminal(&cluster, &args)] {
            let ended = lock.output().unwrap();
            assert_eq!(ended.status.code(), Some(code), "{}", err(&ended));
            assert_eq!(ended.stdout, b"whole\n");
        }
    }
}

#[test]
#[ignore = "slow"]
fn a_program_that_is_left_under_a_lock_can_write_its_last_words_through_a_filter() {
    let cluster = TestCluster::of_any_size();
    let log = cluster.ledger("log");
    let (path, waits) = (log.path().display(), log.until_open());
    let left = "trap 'sleep 0.1; echo saved; exit' TERM; echo up; while :; do sleep 0.05; done";
    let mut holder = under_lock(&cluster, false, &format!("exec > >(tee '{path}'); ({left}) & {waits}; exit 3"));
    cluster.until("the program runs", || !log.lines().is_empty());
    log.open();
    assert_eq!(holder.code(), Some(3));
    assert_eq!(log.lines(), ["up", "saved"]);
}

#[test]
#[ignore = "slow"]
fn a_filter_does_not_outlive_the_lock() {
    let cluster = TestCluster::of_any_size();
    let filter = cluster.ledger("filter");
    let script = format!("exec > >(trap '' TERM; cat; {}; exec sleep 600)", filter.append("$BASHPID"));
    let holder = start(&cluster, &["lock", "door", "--ttl=4s", "--", "bash", "-c", &script]);
    cluster.until("only the filter is left", || !filter.lines().is_empty());
    holder.signal(Signal::SIGSTOP);
    let next = ask(&cluster, &["lock", "door", "--wait", "--", "true"]);
    let has_survived = runs(Pid::from_raw(filter.lines()[0].parse().unwrap()));
    holder.signal(Signal::SIGCONT);
    assert!(next.status.success() && !has_survived, "{}", err(&next));
}

#[test]
#[ignore = "slow"]
fn a_command_that_was_stopped_for_a_late_renewal_is_reported_even_if_the_renewal_succeeds() {
    let cluster = TestCluster::of_any_size();
    let (steps, said) = (cluster.ledger("steps"), cluster.ledger("said"));
    let script =
        format!("trap \"{}; sleep 1; exit\" TERM; {}; sleep 600 & wait", steps.append("told"), steps.append("up"));
    let mut lock = at(&cluster, &["lock", "door", "--ttl=6s", "--grace=1900ms", "--", "sh", "-c", &script]);
    let mut holder = Running(lock.stdin(Stdio::null()).stderr(File::create(said.path()).unwrap()).spawn().unwrap());
    cluster.until("the command runs", || !steps.lines().is_empty());
    holder.signal(Signal::SIGSTOP);
    cluster.until("it is told to end", || steps.lines().len() == 2);
    holder.signal(Signal::SIGCONT);
    assert_eq!(holder.0.wait().unwrap().code(), Some(75));
    assert!(said.lines().concat().contains("the command was stopped"), "{:?}", said.lines());
}

#[test]
#[ignore = "slow"]
fn every_command_that_prints_a_cut_output_says_so() {
    let cluster = TestCluster::of_any_size();
    let lines = cluster.ledger("lines");
    lines.write("1");
    let script = "seq 200000 >&2";
    let payload = json!({ "command": ["sh", "-c", script] }).to_string();
    let waited = ask(&cluster, &["submit", "exec", &payload, "--wait", "--quiet", "-o", "name"]);
    let mut map = at(&cluster, &["map", "-o", "jsonl", "--", "sh", "-c", script]);
    let map = map.stdin(File::open(lines.path()).unwrap()).output().unwrap();
    for told in [&waited, &ask(&cluster, &["task", "get", &out(&waited)]), &map] {
        assert!(err(told).contains("is cut: ") && err(told).contains("bytes of stderr are missing"), "{}", err(told));
    }
    let cut = Cut::parse(&cluster.task(&out(&waited)).output().unwrap()).expect("it is cut");
    assert_eq!(serde_json::from_slice::<Value>(&map.stdout).unwrap()["cut"], json!(cut));

    let _worker = start(&cluster, &["worker", "exec", "long", "--", "seq", "200000"]);
    let task = cluster.ended(&out(&ask(&cluster, &["submit", "long", "--queue"])));
    assert_eq!((&task.state, task.attempts), (&TaskState::Failed, 1));
    assert!(Cut::parse(&task.output().unwrap()).is_some_and(|cut| cut.stdout_bytes > 0));
}

#[test]
#[ignore = "slow"]
fn a_program_in_another_process_group_gets_sigterm_time_and_sigkill() {
    let cluster = TestCluster::of_any_size();
    let [of_node, of_worker, of_shard] = ["a", "b", "c"].map(|name| Job::new(&cluster, name));
    let _worker = start(&cluster, &["worker", "exec", "job", "--", "bash", "-c", &of_worker.script("wait")]);
    let tasks = [
        submit(&cluster, &["bash", "-c", &of_node.script("wait")]),
        out(&ask(&cluster, &["submit", "job", "--queue"])),
    ];
    // This shell stays, so its job is never an orphan.
    let script = of_shard.script("trap '' TERM; wait");
    let holder =
        start(&cluster, &["shards", "set", "--count=1", "--ttl=1m", "--grace=2s", "--", "bash", "-c", &script]);
    let jobs = [of_node, of_worker, of_shard];
    jobs.iter().for_each(Job::until_it_runs);
    tasks.iter().for_each(|task| cancel(&cluster, task));
    holder.signal(Signal::SIGTERM);
    for job in jobs {
        job.until_gone();
        assert_eq!(job.ledger.lines()[1..], ["told"], "{:?}", job.ledger.path());
    }
}

#[test]
#[ignore = "slow"]
fn a_program_in_another_process_group_ends_with_its_command_node_or_worker() {
    let mut cluster = TestCluster::with(|settings| settings.nodes = 1);
    let [left, of_worker, kept] = ["a", "b", "c"].map(|name| Job::new(&cluster, name));
    let until_it_runs = |job: &Job| job.script(r#"until [ -s "$LEDGER" ]; do sleep 0.01; done"#);
    let payload = json!({ "command": ["bash", "-c", until_it_runs(&kept)], "keep_background": true });
    cluster.ended(&out(&ask(&cluster, &["submit", "exec", &payload.to_string()])));
    cluster.ended(&submit(&cluster, &["bash", "-c", &until_it_runs(&left)]));
    left.until_gone();

    let worker = start(&cluster, &["worker", "exec", "job", "--", "bash", "-c", &of_worker.script("wait")]);
    ask(&cluster, &["submit", "job", "--queue"]);
    of_worker.until_it_runs();
    worker.signal(Signal::SIGKILL);
    of_worker.until_gone();

    let kept = kept.id();
    assert!(runs(kept));
    cluster.processes.kill(0);
    cluster.until("the janitor has killed the kept job", || !runs(kept));
}

#[test]
#[ignore = "slow"]
fn a_command_has_no_terminal_but_the_other_files_of_its_worker() {
    let cluster = TestCluster::of_any_size();
    let script = "if (: </dev/tty) 2>&-; then echo terminal; else echo none; fi >&9";
    ask(&cluster, &["submit", "asks", "--queue"]);
    for verb in [["worker", "exec", "asks"], ["shards", "set", "--count=1"]] {
        let seen = cluster.ledger(verb[0]);
        let mut python = in_terminal(&cluster, &verb);
        python.args(["--", "sh", "-c", script]);
        let _running =
            Running(python.stdout(File::create(seen.path()).unwrap()).stderr(Stdio::null()).spawn().unwrap());
        cluster.until("the command has run", || !seen.lines().is_empty());
        assert_eq!(seen.lines()[0], "none");
    }
}

#[test]
#[ignore = "slow"]
fn a_start_that_hangs_delays_no_other_command_and_ends_with_its_attempt() {
    let cluster = TestCluster::with(|settings| (settings.nodes, settings.slots) = (1, 3));
    let [ran, lease, other, program] = ["ran", "lease", "other", "program"].map(|name| cluster.ledger(name));
    let program = program.path().to_str().unwrap();
    // While a process has a lease on a file, each `execve` of it waits.
    let holds = "import fcntl, os, signal, sys
with open(sys.argv[1], 'w') as file:
    file.write('#!/bin/sh\\n' + sys.argv[2])
os.chmod(sys.argv[1], 0o755)
signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGIO])
fcntl.fcntl(os.open(sys.argv[1], os.O_RDONLY), fcntl.F_SETLEASE, fcntl.F_WRLCK)
print('held')
signal.sigwait([signal.SIGIO])
print('wanted')
signal.pause()";
    let mut python = Command::new("python3");
    python.args(["-uc", holds, program, &ran.append("$1")]).stdout(File::create(lease.path()).unwrap());
    let holder = Running(python.spawn().expect("python3 is there"));

    // The input is larger than a pipe, so the node still has its end open when the next command starts.
    let script = format!("{}; {}; wc -c; {}; sleep 600", other.append("$$"), other.until_open(), other.append("read"));
    let payload = json!({ "command": ["sh", "-c", script], "stdin": "x".repeat(100_000) });
    let reader = out(&ask(&cluster, &["submit", "exec", &payload.to_string()]));
    cluster.until("both run", || lease.lines().len() == 1 && other.lines().len() == 1);
    let hanging = submit(&cluster, &[program, "cancelled"]);
    cluster.until("the start hangs", || lease.lines().len() == 2);
    other.open();
    cluster.until("the input of the other command ends", || other.lines().len() == 2);
    cancel(&cluster, &reader);
    cluster.until_gone("the other command is stopped", &other.lines()[0]);
    assert_eq!(cluster.ended(&submit(&cluster, &["true"])).state, TaskState::Done);

    cancel(&cluster, &hanging);
    cluster
        .until("the start is aborted", || out(&ask(&cluster, &["task", "logs", &hanging])).contains("still starting"));
    drop(holder);
    cluster.ended(&submit(&cluster, &[program, "later"]));
    assert_eq!(ran.lines(), ["later"]);
}

/// A program in a process group of its own, whose name is not UTF-8. It notes its id, and SIGTERM, which it survives.
struct Job<'a> {
    cluster: &'a TestCluster,
    ledger: Ledger,
}

impl<'a> Job<'a> {
    fn new(cluster: &'a TestCluster, name: &str) -> Self {
        Self { cluster, ledger: cluster.ledger(name) }
    }

    /// Returns a script for bash that starts the job, and continues with `rest`.
    fn script(&self, rest: &str) -> String {
        let job = r#"printf "\377" > /proc/$$/comm; told() { sleep 0.1; echo told >> "$LEDGER"; }; trap told TERM
            sleep 600 & echo $$ >> "$LEDGER"; wait; sleep 600"#;
        format!("export LEDGER='{}'; set -m; sh -c '{job}' >/dev/null 2>&1 & {rest}", self.ledger.path().display())
    }

    fn id(&self) -> Pid {
        Pid::from_raw(self.ledger.lines()[0].parse().unwrap())
    }

    fn until_it_runs(&self) {
        self.cluster.until("the job runs", || !self.ledger.lines().is_empty());
    }

    fn until_gone(&self) {
        self.cluster.until("the job has ended", || !runs(self.id()));
    }
}

fn runs(id: Pid) -> bool {
    fs::read(format!("/proc/{id}/stat")).is_ok_and(|stat| !String::from_utf8_lossy(&stat).contains(") Z"))
}

fn submit(cluster: &TestCluster, words: &[&str]) -> String {
    out(&ask(cluster, &["submit", "exec", &json!({ "command": words }).to_string()]))
}

fn cancel(cluster: &TestCluster, task: &str) {
    let cancelled = ask(cluster, &["task", "cancel", task]);
    assert!(cancelled.status.success(), "{}", err(&cancelled));
}

fn at(cluster: &TestCluster, args: &[&str]) -> Command {
    command(&[&["--node", &cluster.processes.https().join(",")], args].concat(), cluster.processes.folder())
}

/// Returns a command like [`at`], whose process has a new terminal. Its descriptor 9 is a copy of its stdout.
fn in_terminal(cluster: &TestCluster, args: &[&str]) -> Command {
    let script = "import os, sys
screen, terminal = os.openpty()
os.set_inheritable(screen, True)
os.setsid()
os.set_inheritable(os.open(os.ttyname(terminal), os.O_RDWR), True)
open('/dev/tty').close()
os.dup2(1, 9)
os.execv(sys.argv[1], sys.argv[1:])";
    let mut python = command_of("python3".as_ref(), &["-c", script, BINARY], cluster.processes.folder());
    python.args(["--node", &cluster.processes.https().join(",")]).args(args);
    python
}

/// Starts a script for bash under a lock, with a long grace.
fn under_lock(cluster: &TestCluster, has_terminal: bool, script: &str) -> Running {
    let args = ["lock", "door", "--ttl=1m", "--grace=9s", "--", "bash", "-c", script];
    let mut lock = if has_terminal { in_terminal(cluster, &args) } else { at(cluster, &args) };
    Running(lock.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap())
}

/// Starts the binary. Its stdout goes to the ledger with the name of its verb.
fn start(cluster: &TestCluster, args: &[&str]) -> Running {
    let file = File::create(cluster.ledger(args[0]).path()).unwrap();
    Running(at(cluster, args).stdout(file).stderr(Stdio::null()).spawn().expect("the binary is there"))
}
