//! Tests of commands that run under Tenure: their output, their signals, and how they end.

use std::io::Write as _;
use std::os::unix::ffi::OsStrExt as _;
use std::process::{Child, Command, Output, Stdio};
use std::time::Duration;

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde_json::json;
use tenure_api::types::{CancelTask, Task, TaskEventKind};

use crate::command_line::{ask, err, out};
use crate::support::{BINARY, TestCluster, command, skipped};

/// Starts a command against a cluster.
fn start(cluster: &TestCluster, args: &[&str]) -> Child {
    let nodes = cluster.processes.https().join(",");
    let mut command = command(&[&["--node", &nodes], args].concat(), cluster.processes.folder());
    let command = command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    command.spawn().expect("the binary is there")
}

fn signal(child: &Child, signal: Signal) {
    kill(Pid::from_raw(i32::try_from(child.id()).expect("process numbers are small")), signal).expect("it runs");
}

/// Runs `map` with this input.
fn map(cluster: &TestCluster, args: &[&str], input: &[u8]) -> Output {
    let mut child = start(cluster, args);
    child.stdin.take().expect("it is a pipe").write_all(input).expect("it reads");
    child.wait_with_output().expect("it ends")
}

#[test]
#[ignore = "slow"]
fn what_a_command_wrote_arrives_as_it_is_however_it_ended() {
    let cluster = TestCluster::of_any_size();
    let script = r#"printf 'caf\351 %s' "$0"; printf 'caf\351 why\n' >&2; case $0 in late) exec sleep 600;; *) exit "$0";; esac"#;
    for (line, limit, said) in [("0", "1h", ""), ("3", "1h", "exit code 3"), ("late", "3s", "timed out after 3s")] {
        let args = ["-q", "map", "--retries=0", "--attempt-timeout", limit, "--", "sh", "-c", script];
        let output = map(&cluster, &args, line.as_bytes());
        assert_eq!(output.stdout, [b"caf\xe9 ", line.as_bytes()].concat());
        assert_eq!(output.stderr, b"caf\xe9 why\n", "{line}");
        let noted = map(&cluster, &args[1..], line.as_bytes());
        assert!(noted.stderr.starts_with(b"caf\xe9 why\n") && err(&noted).contains(said), "{}", err(&noted));
    }

    // The log has no place for the output of a cancelled command. It is kept separately.
    let begun = cluster.ledger("begun");
    let script = format!("echo half; echo why >&2; {}; sleep 600", begun.append("$$"));
    let id = cluster.submit_script(&script);
    cluster.until("it has begun", || begun.lines().len() == 1);
    let waits = start(&cluster, &["task", "wait", &id]);
    assert_eq!(ask(&cluster, &["task", "cancel", &id]).status.code(), Some(0));
    let output = waits.wait_with_output().expect("it ends");
    assert!(err(&output).contains(&format!("{id} cancelled")), "{}", err(&output));
    cluster.until("its output is there", || out(&ask(&cluster, &["task", "get", &id])).ends_with("output\nhalf"));
}

#[test]
#[ignore = "slow"]
fn one_odd_entry_does_not_end_the_others() {
    let cluster = TestCluster::of_any_size();
    let folder = cluster.processes.folder().join("files");
    std::fs::create_dir(&folder).expect("the folder is there");
    for name in [&b"a b"[..], b"caf\xe9", b"c"] {
        std::fs::write(folder.join(std::ffi::OsStr::from_bytes(name)), [b"<", name, b">\n"].concat()).expect("a file");
    }
    let folder = folder.to_str().expect("a plain path");
    let args = ["map", "--retries=0", "--folder", folder, "--", "cat"];
    let output = map(&cluster, &args, b"\xef\xbb\xbfa b\r\n\r\ncaf\xe9\r\nno\0such\r\nc\r\n");
    assert_eq!(output.stdout, b"<a b>\n<caf\xe9>\n<c>\n", "{}", err(&output));
    assert!(err(&output).contains("line 4 `no?such`: cannot run: it contains a NUL byte"), "{}", err(&output));
    assert_eq!(output.status.code(), Some(1));
    let missing = map(&cluster, &["map", "--retries=0", "--folder", "nowhere", "--", "cat"], b"x");
    assert!(err(&missing).contains("/nowhere` cannot be used on any node"), "{}", err(&missing));
}

#[test]
#[ignore = "slow"]
fn a_command_ends_with_whoever_waits_for_it() {
    let mut cluster = TestCluster::start();
    let begun = cluster.ledger("begun");
    // The child of the shell ignores the request to end.
    let script = format!("(trap '' TERM; {}; exec sleep 600) & wait", begun.append("$(exec sh -c 'echo $PPID')"));
    let exec = json!({ "command": ["sh", "-c", script] }).to_string();
    let submit = ["submit", "--wait", "exec", &exec];
    let mapped = ["map", "--", "sh", "-c", &script];
    // With the fallback, the session of a killed client lasts for another minute.
    let abrupt = if tenure_platform::is_portable() { Signal::SIGTERM } else { Signal::SIGKILL };
    let ends = [(&submit[..], abrupt), (&submit, Signal::SIGHUP), (&mapped, abrupt), (&mapped, Signal::SIGTERM)];
    for (count, (args, end)) in ends.into_iter().enumerate() {
        let mut child = start(&cluster, args);
        child.stdin.take().expect("it is a pipe").write_all(b"x\n").expect("it reads");
        cluster.until("it has begun", || begun.lines().len() > count);
        signal(&child, end);
        child.wait().expect("it ends");
        cluster.until_gone(&format!("{args:?} got {end}"), &begun.lines()[count]);
    }

    // The reader of the pipe closes it, and the next output would come much later.
    let mut child = start(&cluster, &mapped);
    child.stdin.take().expect("it is a pipe").write_all(b"x\n").expect("it reads");
    cluster.until("it has begun", || begun.lines().len() > 4);
    drop(child.stdout.take());
    assert_eq!(child.wait().expect("it ends").code(), Some(141));
    cluster.until_gone("nobody reads", &begun.lines()[4]);

    // If a node is killed, everything that its commands have started ends too.
    let id = cluster.submit_script(&script);
    cluster.until("it has begun", || begun.lines().len() > 5);
    let worker = cluster.worker_of(&id);
    cluster.processes.kill(worker);
    cluster.until_gone("its node was killed", &begun.lines()[5]);
    cancel(&cluster, &id);
}

#[test]
#[ignore = "slow"]
fn a_command_under_a_right_gets_the_signals_and_has_time_for_them() {
    let cluster = TestCluster::of_any_size();
    let heard = cluster.ledger("heard");
    for (count, passed) in ["TERM", "HUP", "USR1"].into_iter().enumerate() {
        // The shell ends immediately, and the program that it has started cleans up. (Shells let such a program ignore
        // Ctrl-C.)
        let cleans = format!(
            "trap 'sleep 0.3; {}; exit' {passed}; {}; while :; do sleep 0.05; done",
            heard.append(passed),
            heard.append("begun")
        );
        let script = format!("trap 'exit 7' {passed}; sh -c \"$0\" & wait");
        let child =
            start(&cluster, &["lock", "a", "--wait", "--ttl=60s", "--grace=10s", "--", "sh", "-c", &script, &cleans]);
        cluster.until("it has begun", || heard.lines().len() > 2 * count);
        signal(&child, format!("SIG{passed}").parse().expect("a signal"));
        let output = child.wait_with_output().expect("it ends");
        assert_eq!(output.status.code(), Some(7), "{}", err(&output));
        assert_eq!(heard.lines().last().map(String::as_str), Some(passed));
    }
}

#[test]
#[ignore = "slow"]
fn an_ignored_sigchld_changes_nothing() {
    let cluster = TestCluster::of_any_size();
    let done = cluster.ledger("done");
    let nodes = cluster.processes.https().join(",");
    let run = |args: &str| {
        // A trap in a shell cannot ignore SIGCHLD in this way.
        let script = format!("exec env --ignore-signal=CHLD \"$0\" --node {nodes} {args}");
        let mut shell = Command::new("sh");
        shell.args(["-c", &script, BINARY]).env("TENURE_CONTEXT", cluster.processes.folder());
        shell.output().expect("there is a shell")
    };
    assert_eq!(run("lock a -- sh -c 'exit 3'").status.code(), Some(3));
    for _ in 0..2 {
        let once = run(&format!("once b -- sh -c 'echo done >> {}'", done.path().display()));
        assert_eq!(once.status.code(), Some(0), "{}", err(&once));
    }
    assert_eq!(done.lines().len(), 1);
}

#[test]
#[ignore = "slow"]
fn what_a_command_was_started_to_ignore_does_not_end_it() {
    let cluster = TestCluster::of_any_size();
    let (begun, done) = (cluster.ledger("begun"), cluster.ledger("done"));
    let nodes = cluster.processes.https().join(",");
    // `nohup` and shells without job control start programs like this.
    let ignores = format!("trap '' HUP INT QUIT; exec {BINARY} --node {nodes} lock a -- sh -c \"$0\"");
    let script = format!("{}; until [ -e {} ]; do sleep 0.05; done; exit 7", begun.append("x"), done.path().display());
    let mut child = Command::new("sh").args(["-c", &ignores, &script]).spawn().expect("there is a shell");
    cluster.until("it has begun", || begun.lines().len() == 1);
    [Signal::SIGHUP, Signal::SIGINT, Signal::SIGQUIT].into_iter().for_each(|ignored| signal(&child, ignored));
    std::thread::sleep(Duration::from_millis(300)); // by now, the signals would have arrived
    done.write("x");
    assert_eq!(child.wait().expect("it ends").code(), Some(7));
}

/// The program `script` gives a shell a terminal.
#[test]
#[ignore = "slow"]
fn a_command_in_a_pipeline_leaves_the_terminal_to_the_others() {
    if Command::new("script").arg("--version").output().is_err() {
        return skipped("there is no program `script`");
    }
    let cluster = TestCluster::of_any_size();
    let begun = cluster.ledger("begun");
    let nodes = cluster.processes.https().join(",");
    let lock = format!("{BINARY} --node {nodes} lock a -- sh -c '{}; exec wc -l'", begun.append("x"));
    for (count, pipeline, counted) in [(1, format!("cat | {lock}"), "2"), (2, lock, "2")] {
        let mut script = Command::new("script");
        script.args(["-qec", &format!("set -m; {pipeline}"), "/dev/null"]).env("SHELL", "/bin/sh");
        let mut child = script.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().expect("it was there before");
        cluster.until("it has begun", || begun.lines().len() == count);
        let mut types = child.stdin.take().expect("it is a pipe");
        for typed in ["a\n", "b\n", "\x04"] {
            std::thread::sleep(Duration::from_millis(200)); // each is read separately, as if a person types
            types.write_all(typed.as_bytes()).expect("it reads");
        }
        cluster.until("it ends", || child.try_wait().expect("it is ours").is_some());
        let output = child.wait_with_output().expect("it has ended");
        assert_eq!(out(&output).lines().last().map(str::trim), Some(counted), "{}", out(&output));
    }
}

/// The test needs a process with the id 1 in a namespace of its own, which only root can create.
#[test]
#[ignore = "slow"]
fn the_first_process_of_a_container_ends_though_sigchld_was_ignored() {
    let first = |args: &[&str]| {
        let mut command = Command::new("timeout");
        command.args(["-s", "KILL", "60", "unshare", "--pid", "--fork", "--kill-child", "--mount-proc"]).args(args);
        command.output().expect("both are there")
    };
    if !first(&["true"]).status.success() {
        return skipped("a new process namespace needs root");
    }
    let output = first(&["env", "--ignore-signal=CHLD", BINARY, "help", "nothing"]);
    assert_eq!(output.status.code(), Some(2), "{}", err(&output));
}

#[test]
#[ignore = "slow"]
fn a_client_that_was_taken_for_gone_has_its_task_done_all_the_same() {
    let cluster = TestCluster::of_any_size();
    let begun = cluster.ledger("begun");
    // The first attempt waits forever.
    let script =
        format!("{}; [ $(wc -l < {}) = 2 ] || exec sleep 600; echo done", begun.append("x"), begun.path().display());
    let exec = json!({ "command": ["sh", "-c", script] }).to_string();
    let waits = start(&cluster, &["submit", "--wait", "exec", &exec]);
    cluster.until("it has begun", || begun.lines().len() == 1);
    end_session_of_client(&cluster);
    let output = waits.wait_with_output().expect("it ends");
    assert_eq!((output.status.code(), out(&output).as_str()), (Some(0), "done"), "{}", err(&output));

    let waits = start(&cluster, &["submit", "--wait", "--at-most-once", "exec", &exec]);
    cluster.until("it has begun", || begun.lines().len() == 3);
    end_session_of_client(&cluster);
    let output = waits.wait_with_output().expect("it ends");
    assert!(err(&output).contains("the client that waited for it has gone"), "{}", err(&output));
    assert_eq!((output.status.code(), begun.lines().len()), (Some(1), 3));
}

/// Cancels a task that has not ended.
fn cancel(cluster: &TestCluster, id: &str) {
    let path = format!("/v1/tasks/{id}/cancel");
    cluster.wait(cluster.client.post::<Task>(path, &CancelTask::default())).expect("it runs elsewhere");
}

/// Ends the session of the client, as the cluster does when it has heard nothing of the client for a while.
fn end_session_of_client(cluster: &TestCluster) {
    let sessions = cluster.sessions("submit --wait");
    let session = sessions.first().expect("it has one");
    let ended = ask(cluster, &["session", "kill", &session.session]);
    assert_eq!(ended.status.code(), Some(0), "{}", err(&ended));
}

#[test]
#[ignore = "slow"]
fn a_command_has_time_to_end_with_its_node_before_another_node_begins_it() {
    let mut cluster = TestCluster::with(|settings| settings.flags.push("--drain=0s".into()));
    let said = cluster.ledger("said");
    let script = format!(
        "trap 'sleep 1; {}; exit 1' TERM; {}; while :; do sleep 0.05; done",
        said.append("ended"),
        said.append("begun")
    );
    let id = cluster.submit_script(&script);
    cluster.until("it has begun", || said.lines().len() == 1);
    let worker = cluster.worker_of(&id);
    cluster.processes.ask_to_end(worker);
    cluster.until("it has begun again", || said.lines().len() >= 3);
    assert_eq!(said.lines()[..3], ["begun", "ended", "begun"]);
    assert_eq!(cluster.count(&id, TaskEventKind::Failed), 0);
    cancel(&cluster, &id);
}

#[test]
#[ignore = "slow"]
fn whoever_follows_ends_with_its_reader() {
    let cluster = TestCluster::of_any_size();
    let id = cluster.submit_script("exec sleep 600");
    for args in [&["kv", "watch", "w/"][..], &["members", "--watch"], &["status", "--watch"], &["task", "wait", &id]] {
        let mut child = start(&cluster, args);
        drop(child.stdout.take());
        cluster.until("it ends", || child.try_wait().expect("it is ours").is_some());
        assert_eq!(child.wait().expect("it has ended").code(), Some(141), "{args:?}");
    }
}

#[test]
#[ignore = "slow"]
fn a_command_needs_no_home_folder_and_no_view_of_other_processes() {
    let cluster = TestCluster::with(|settings| (settings.nodes, settings.flags) = (1, vec!["--insecure".into()]));
    let node = cluster.processes.http(0);
    let run = |wrapper: &str| {
        // The binary is passed as an open file, because another user may not reach its directory.
        let lock = format!("/proc/self/fd/3 --node {node} lock a --wait -- sh -c 'exit 3'");
        let script = format!("cd / && {wrapper} timeout 60 {lock} 3<\"$0\"");
        let mut shell = Command::new("unshare");
        shell.args(["-m", "sh", "-c", &script, BINARY]).env_clear().env("PATH", "/usr/bin:/bin:/usr/sbin:/sbin");
        shell.output().expect("it is a part of every system")
    };
    if !Command::new("unshare").args(["-m", "true"]).status().is_ok_and(|status| status.success()) {
        return crate::support::skipped("mounting /proc needs root");
    }
    for wrapper in ["", "mount -t proc -o hidepid=2 proc /proc && setpriv --reuid 65534 --regid 65534 --clear-groups"] {
        let output = run(wrapper);
        assert_eq!(output.status.code(), Some(3), "{wrapper}: {}", err(&output));
    }
}
