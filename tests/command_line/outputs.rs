//! Tests of the command line: outputs, errors and exit codes.

use std::fs::File;
use std::future::IntoFuture as _;
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::{Output, Stdio};

use nix::sys::signal::Signal;
use serde_json::Value;
use tenure_api::types::{Document, Status, Task, TaskState};

use crate::support::{BINARY, Running, TestCluster, Turn, command, lan, tenure};

/// Runs a command against a cluster.
pub fn ask(cluster: &TestCluster, args: &[&str]) -> Output {
    let context = tempfile::tempdir().expect("a temporary folder");
    let nodes = cluster.processes.https().join(",");
    tenure(&[&["--node", &nodes], args].concat(), context.path())
}

/// Runs a command without a cluster.
fn alone(args: &[&str]) -> Output {
    let context = tempfile::tempdir().expect("a temporary folder");
    tenure(args, context.path())
}

pub fn out(output: &Output) -> String {
    String::from_utf8_lossy(&output.stdout).trim_end().to_owned()
}

pub fn err(output: &Output) -> String {
    String::from_utf8_lossy(&output.stderr).trim_end().to_owned()
}

/// Checks the exit code. If it is wrong, shows everything that was printed.
#[track_caller]
fn expect(output: &Output, code: i32) {
    assert_eq!(output.status.code(), Some(code), "stdout: {}\nstderr: {}", out(output), err(output));
}

#[test]
fn without_a_cluster_the_error_names_the_address_and_what_to_do() {
    let _turn = Turn::take();
    // The port is bound but does not listen, so that no other process can take it.
    let socket = tokio::net::TcpSocket::new_v4().expect("a socket");
    socket.bind("127.0.0.1:0".parse().expect("an address")).expect("a free port");
    let address = socket.local_addr().expect("it is bound").to_string();
    let output = alone(&["--node", &address, "status"]);
    expect(&output, 3);
    for part in ["error:", &address, "connection refused", "hint:", "code: unreachable (exit 3)"] {
        assert!(err(&output).contains(part), "{part} is not in {}", err(&output));
    }
    assert_eq!(out(&output), "");
    let output = alone(&["--node", &address, "-o", "json", "status"]);
    let problem: Value = serde_json::from_slice(&output.stderr).expect("one line of JSON");
    assert_eq!((&problem["code"], &problem["maybe_applied"]), (&"unreachable".into(), &false.into()));
}

#[test]
fn a_fenced_file_refuses_a_holder_who_was_replaced() {
    let folder = tempfile::tempdir().expect("a temporary folder");
    let file = folder.path().join("stock.json");
    let file = file.to_str().expect("a plain path");
    expect(&alone(&["fence", "show", file]), 5);
    let write = |fence: &str, content: &str| {
        let mut command = command(&["fence", "write", file], folder.path());
        let mut child = command.env("TENURE_FENCE", fence).stdin(Stdio::piped()).stderr(Stdio::piped()).spawn();
        let child = child.as_mut().expect("the binary is there");
        child.stdin.take().expect("it is piped").write_all(content.as_bytes()).expect("it reads");
        child.wait().expect("it ends").code()
    };
    assert_eq!(write("7", "first"), Some(0));
    expect(&alone(&["fence", "check", file, "--fence", "12"]), 0);
    assert_eq!(write("7", "late"), Some(6));
    let refused = alone(&["fence", "check", file, "--fence", "7"]);
    expect(&refused, 6);
    assert!(err(&refused).contains("fence 7 was replaced by fence 12"), "{}", err(&refused));
    assert_eq!(std::fs::read_to_string(file).expect("it is there"), "first");
    assert_eq!(out(&alone(&["fence", "show", file])), "12");
    expect(&alone(&["fence", "check", file, "--fence", "seven"]), 2);
}

#[test]
#[ignore = "slow"]
fn words_that_make_no_sense_are_usage_errors() {
    for args in [&["frobnicate"][..], &["task", "get", "42"], &["map"], &["dev", "-n", "0"], &["bench", "nothing"]] {
        expect(&alone(args), 2);
    }
    // Durations that are too long to be represented are refused.
    for args in [&["lock", "a", "--wait=1e19", "--", "true"][..], &["barrier", "b", "2", "--timeout=1e19"]] {
        expect(&alone(args), 2);
    }
    for (args, said) in [
        (&["--node", "localhost:99999", "status"][..], "`99999` is not a port"),
        (&["--node", "localhost", "status"], "`localhost` of --node cannot be used: it has no port"),
        (
            &["node", "--ephemeral", "--join", "127.0.0.1:7400,nonsense"],
            "`nonsense` of the join list cannot be used: it has no port",
        ),
        (&["schedule", "add", "a", "--every=1h", "--tz=UTC", "--", "true"], "cannot be used with '--tz"),
        (&["schedule", "add", "a", "--every=1h", "--payload=1", "--", "true"], "'--payload <TEXT>' cannot be used"),
        (&["schedule", "add", "a", "--every=1h", "--needs=a=1", "--needs=a=2", "--", "true"], "exclude each other"),
        (&["lock", "a", "--wait", "5s", "--", "true"], "to give '--wait' a value, write '--wait=5s'"),
        (&["lock", "--wait", "5s", "a", "--", "true"], "to give '--wait' a value, write '--wait=5s'"),
    ] {
        let output = alone(args);
        expect(&output, 2);
        assert!(err(&output).contains(said), "{said} is not in {}", err(&output));
    }
    let output = alone(&["help", "exit-codes"]);
    expect(&output, 0);
    assert!(out(&output).contains("130"));
    expect(&alone(&["completions", "bash"]), 0);
}

#[test]
fn a_session_at_the_terminal() {
    let cluster = TestCluster::start();

    let status = ask(&cluster, &["-o", "json", "status"]);
    expect(&status, 0);
    let status: Document<Status> = serde_json::from_slice(&status.stdout).expect("one document");
    assert_eq!((&status.json["schema"], status.cluster.as_str()), (&"tenure/v1".into(), "test"));
    assert_eq!(status.voters.len(), 3);
    let members = ask(&cluster, &["members"]);
    expect(&members, 0);
    for label in ["n1", "n2", "n3", "master"] {
        assert!(out(&members).contains(label), "{label} is not in {}", out(&members));
    }

    // Keys: the revision grows, and a write with an old revision is a conflict.
    let first = ask(&cluster, &["kv", "put", "colour", "red"]);
    expect(&first, 0);
    expect(&ask(&cluster, &["kv", "cas", "colour", &out(&first), "blue"]), 0);
    let refused = ask(&cluster, &["kv", "cas", "colour", &out(&first), "green"]);
    expect(&refused, 6);
    assert!(err(&refused).contains("code: conflict (exit 6)"), "{}", err(&refused));
    assert_eq!(out(&ask(&cluster, &["kv", "get", "colour"])), "blue");
    expect(&ask(&cluster, &["kv", "rm", "colour"]), 0);
    expect(&ask(&cluster, &["kv", "get", "colour"]), 5);

    // Sessions: the list shows which ones only number requests and which ones own something.
    let nodes = cluster.processes.https().join(",");
    let listed = ask(&cluster, &["lock", "a", "--", BINARY, "--node", &nodes, "session", "ls"]);
    expect(&listed, 0);
    let line = |kind: &str, label: &str| {
        out(&listed).lines().any(|line| line.split_whitespace().skip(1).take(2).eq([kind, label]))
    };
    assert!(line("owner", "/v1/locks/a"), "{}", out(&listed));
    assert!(out(&listed).lines().any(|line| line.split_whitespace().nth(1) == Some("requests")), "{}", out(&listed));

    // Tasks: a printed id can be used as an argument. A failed task gives exit code 1, an unknown one 5.
    let id = ask(&cluster, &["submit", "tenure.echo", "{\"n\":1}", "--key", "same"]);
    expect(&id, 0);
    assert_eq!(out(&ask(&cluster, &["submit", "tenure.echo", "{\"n\":1}", "--key", "same"])), out(&id), "a once key");
    let newer = out(&ask(&cluster, &["submit", "tenure.noop"]));
    let ids = |args: &[&str]| out(&ask(&cluster, &[&["task", "ls", "-o", "name"], args].concat()));
    assert_eq!(ids(&[]), format!("{newer}\n{}", out(&id)), "newest first");
    assert_eq!(ids(&["--before", &newer]), out(&id));
    assert_eq!(ids(&["--after", "t0"]), format!("{}\n{newer}", out(&id)));
    let done = ask(&cluster, &["task", "wait", &out(&id)]);
    expect(&done, 0);
    assert_eq!(out(&done), "{\"n\":1}");
    let fails = r#"{"command":["sh","-c","echo because >&2; exit 7"]}"#;
    let failed = ask(&cluster, &["submit", "exec", fails, "--retries", "0", "--wait"]);
    expect(&failed, 1);
    assert!(err(&failed).contains("exit code 7: because"), "{}", err(&failed));
    expect(&ask(&cluster, &["task", "get", "t999999"]), 5);
    let sleeping = ask(&cluster, &["submit", "tenure.sleep", "{\"ms\":600000}"]);
    expect(&ask(&cluster, &["--timeout", "100ms", "task", "wait", &out(&sleeping)]), 124);
    expect(&ask(&cluster, &["task", "cancel", &out(&sleeping)]), 0);
    let cancelled = ask(&cluster, &["-o", "json", "task", "get", &out(&sleeping)]);
    let cancelled: Task = serde_json::from_slice(&cancelled.stdout).expect("one document");
    assert_eq!(cancelled.state, TaskState::Cancelled);

    // Mistakes: nothing is recorded, and the error names the valid values.
    let unknown = ask(&cluster, &["submit", "no.such.kind", "1"]);
    expect(&unknown, 2);
    assert!(err(&unknown).contains("tenure.echo"), "it names what there is: {}", err(&unknown));
    let folder = tempfile::tempdir().expect("a temporary folder");
    let large = folder.path().join("large");
    std::fs::write(&large, vec![b'x'; 1024 * 1024 + 1]).expect("the folder is there");
    let large = format!("@{}", large.display());
    let refused = ask(&cluster, &["submit", "tenure.echo", &large]);
    expect(&refused, 2);
    assert!(err(&refused).contains("code: too-large"), "{}", err(&refused));
}

#[test]
#[ignore = "slow"]
fn bytes_arrive_as_they_were_given() {
    let cluster = TestCluster::with(|settings| settings.nodes = 1);
    let folder = tempfile::tempdir().expect("a temporary folder");
    let file = folder.path().join("value");
    let odd = b" \xff\0 1.0\r\n";
    std::fs::write(&file, odd).expect("the folder is there");
    let file = file.to_str().expect("a plain path");
    let at = format!("@{file}");

    // After `--`, every word is taken literally. Negative numbers need no `--`.
    for (given, value) in [(&["--", "-"][..], "-"), (&["-5"], "-5"), (&["-1.5e3"], "-1.5e3"), (&["@x"], "@x")] {
        expect(&ask(&cluster, &[&["kv", "put", "a"], given].concat()), 0);
        assert_eq!(ask(&cluster, &["kv", "get", "a"]).stdout, value.as_bytes());
    }
    expect(&ask(&cluster, &["kv", "put", "a", "--file", file]), 0);
    assert_eq!(ask(&cluster, &["kv", "get", "a"]).stdout, odd);
    for (given, payload) in [
        (&["--", &at][..], at.as_bytes()),
        (&[&at], odd),
        (&["--file", file], odd),
        (&["-7"], b"-7"),
        (&["null"], b"null"),
    ] {
        let echo = ask(&cluster, &[&["submit", "--wait", "tenure.echo"], given].concat());
        expect(&echo, 0);
        assert_eq!(echo.stdout, payload, "nothing is added");
    }

    // An item of a queue, and an idempotency key with characters outside of ASCII.
    expect(&ask(&cluster, &["queue", "push", "q", "--file", file]), 0);
    let nodes = cluster.processes.https().join(",");
    let pop = ["--node", &nodes, "queue", "pop", "q", "--", "sh", "-c", "cat \"$TENURE_ITEM_FILE\""];
    assert_eq!(tenure(&pop, folder.path()).stdout, odd);
    let submit = |payload| ask(&cluster, &["submit", "--key", "Zürich 7", "tenure.echo", payload]);
    let (first, same, other) = (submit("1"), submit("1"), submit("2"));
    expect(&first, 0);
    assert_eq!((&same.stdout, err(&same)), (&first.stdout, String::new()));
    for refused in [other, ask(&cluster, &["submit", "--key", "Zürich 7", "--queue", "ship"])] {
        expect(&refused, 6);
        assert!(err(&refused).contains("which has another task type or input"), "{}", err(&refused));
    }

    // An unknown task does not end the wait for another one, and a hint repeats the given options.
    let waited = ask(&cluster, &["task", "wait", "t999999", &out(&first)]);
    expect(&waited, 5);
    assert_eq!(waited.stdout, b"1\n");
    let listed = ask(&cluster, &["task", "ls", "--state", "done, lost", "--kind", "tenure.echo", "--limit", "1"]);
    assert!(err(&listed).ends_with(" --state done,lost --kind tenure.echo --limit 1"), "{}", err(&listed));

    // The port for links between nodes tells that it is not an HTTP port.
    let link = cluster.processes.link(0).to_string();
    let wrong = alone(&["--node", &link, "status"]);
    expect(&wrong, 2);
    assert!(err(&wrong).contains("not an HTTP port"), "{}", err(&wrong));
}

#[test]
#[ignore = "slow"]
fn a_node_ends_well_when_its_terminal_is_closed() {
    let mut cluster = TestCluster::with(|settings| settings.nodes = 1);
    let pid = cluster.processes.pid(0).and_then(|pid| i32::try_from(pid).ok()).expect("it runs");
    // The shell and the kernel may both send the signal.
    for _ in 0..2 {
        nix::sys::signal::kill(nix::unistd::Pid::from_raw(pid), Signal::SIGHUP).expect("it runs");
    }
    let ended = cluster.until_ended(0);
    assert!(ended.0.contains("exit status: 0"), "{ended:?}");
}

#[test]
#[ignore = "slow"]
fn without_a_quorum_it_is_said_what_is_known_and_no_command_waits_beyond_its_time() {
    let mut cluster = TestCluster::start();
    for index in [1, 2] {
        cluster.processes.kill(index);
    }
    cluster.until("the quorum is missed", || {
        let waits_for = cluster.status(0).and_then(|status| status.waits_for);
        waits_for.is_some_and(|waits| waits.why.contains("no quorum: 1 of 3 voters answer (n1); need 2"))
    });
    let status = ask(&cluster, &["status"]);
    expect(&status, 4);
    assert!(out(&status).contains("cluster    test") && out(&status).contains("revision"), "{}", out(&status));
    for part in ["no quorum: 1 of 3 voters answer", "n2", "n3", "hint:", "code: no-quorum (exit 4)"] {
        assert!(err(&status).contains(part), "{part} is not in {}", err(&status));
    }
    let status = ask(&cluster, &["status", "-o", "json"]);
    expect(&status, 4);
    let status: Status = serde_json::from_slice(&status.stdout).expect("one document");
    assert_eq!(status.waits_for.map(|waits| waits.causes.len()), Some(2));

    let lock = ask(&cluster, &["lock", "a", "--wait=100ms", "--timeout=5s", "--", "true"]);
    expect(&lock, 4);
    assert!(err(&lock).contains("no quorum: 1 of 3 voters answer"), "{}", err(&lock));
}

#[test]
#[ignore = "slow"]
fn a_command_has_as_long_to_end_as_its_session_allows() {
    let cluster = TestCluster::with(lan);
    let lock =
        |args: &[&str]| ask(&cluster, &[&["lock", "a"], args, &["--", "sh", "-c", "sleep 1.2; echo done"]].concat());
    let output = lock(&[]);
    expect(&output, 0);
    assert_eq!(out(&output), "done");
    let refused = lock(&["--grace=10s"]);
    expect(&refused, 2);
    for part in ["a session TTL of 6s is too short for a grace period of 10s", "--grace=1900ms", "--ttl=30.3s"] {
        assert!(err(&refused).contains(part), "{part} is not in {}", err(&refused));
    }
    expect(&lock(&["--ttl=200ms"]), 2);
    expect(&lock(&["--grace=1e19"]), 2);
    let nameless = ask(&cluster, &["lock", "", "--", "true"]);
    expect(&nameless, 2);
    assert!(err(&nameless).contains("a name must not be empty"), "{}", err(&nameless));
    expect(&ask(&cluster, &["session", "open", "--ttl=1s", "--grace=1s", "--", "true"]), 2);
}

#[test]
#[ignore = "slow"]
fn an_item_reaches_its_command_whatever_is_in_it() {
    let cluster = TestCluster::of_any_size();
    let (long, library) = (vec![b'x'; 200 * 1024], cluster.library());
    let nodes = cluster.processes.https().join(",");
    let pop = |script: &str| {
        let args = ["--node", &nodes, "queue", "pop", "q", "--", "sh", "-c", script];
        // The variable is set as if this were the command of another item.
        command(&args, cluster.processes.folder()).env("TENURE_ITEM", "another").output().expect("the binary is there")
    };
    let word = "printf %s \"${TENURE_ITEM-none}\"; echo \"$TENURE_ITEM_FILE\" >&2";
    for (item, in_word) in
        [(&b"img-42"[..], &b"img-42"[..]), (b"a\xffb\n", b"a\xffb\n"), (b"a\0b", b"none"), (&long, b"none"), (b"", b"")]
    {
        let push = || cluster.wait(library.queue("q").push(item.to_vec()).into_future()).expect("it is taken");
        push();
        let output = pop("cat \"$TENURE_ITEM_FILE\"");
        expect(&output, 0);
        assert!(output.stdout == item, "{} bytes arrived as {}", item.len(), output.stdout.len());
        push();
        let output = pop(word);
        expect(&output, 0);
        assert_eq!(output.stdout, in_word);
        assert!(!Path::new(&err(&output)).exists(), "the file goes with its command");
    }
    assert_eq!(cluster.wait(library.queue("q").waiting_items()), Ok(0));
}

/// A running `tenure members --watch`.
struct Watch {
    running: Running,
    lines: PathBuf,
    errors: PathBuf,
}

impl Watch {
    fn start(cluster: &TestCluster, name: &str, args: &[&str]) -> Self {
        let folder = cluster.processes.folder();
        let (lines, errors) = (folder.join(format!("{name}.out")), folder.join(format!("{name}.err")));
        let nodes = cluster.processes.https().join(",");
        let mut command = command(&[&["--node", &nodes, "members", "--watch"], args].concat(), folder);
        let file = |path: &Path| File::create(path).expect("the folder is there");
        let child = command.stdout(file(&lines)).stderr(file(&errors)).spawn();
        Self { running: Running(child.expect("the binary is there")), lines, errors }
    }

    fn until(&self, cluster: &TestCluster, said: &[&str]) {
        let text = || std::fs::read_to_string(&self.lines).unwrap_or_default();
        let is_said = || text().lines().any(|line| said.iter().all(|word| line.contains(word)));
        cluster.until(&format!("{said:?} is said"), is_said);
    }

    /// Waits for its end, and returns the exit code and the errors.
    fn end(mut self) -> (Option<i32>, String) {
        (self.running.code(), std::fs::read_to_string(&self.errors).expect("it was made"))
    }
}

#[test]
#[ignore = "slow"]
fn members_are_followed_when_the_node_that_is_asked_dies_and_until_nobody_answers() {
    let mut cluster = TestCluster::with(lan);
    let people = Watch::start(&cluster, "people", &[]);
    let program = Watch::start(&cluster, "program", &["-o", "json", "--timeout", "5s"]);
    people.until(&cluster, &["n3", "alive"]);
    program.until(&cluster, &[r#""event":"snapshot""#, r#""label":"n3""#, r#""schema":"tenure/v1""#]);

    // The first node is the one that answers the watch.
    for (index, label) in [(2, "n3"), (0, "n1")] {
        cluster.processes.kill(index);
        people.until(&cluster, &[&format!("{label} does not answer")]);
        program.until(&cluster, &[r#""event":"down""#, &format!(r#""label":"{label}""#)]);
        cluster.processes.restart(index).expect("it starts again");
        people.until(&cluster, &[&format!("{label} has restarted")]);
        program.until(&cluster, &[r#""event":"up""#, &format!(r#""label":"{label}""#)]);
    }
    cluster.ready();
    cluster.processes.ask_to_end(1);
    people.until(&cluster, &["n2 left the cluster"]);
    program.until(&cluster, &[r#""event":"left""#, r#""label":"n2""#]);

    people.running.signal(Signal::SIGINT);
    assert_eq!(people.end(), (Some(130), String::new()));
    cluster.processes.kill_all();
    let (code, said) = program.end();
    assert_eq!(code, Some(3), "{said}");
    let problem: Value = serde_json::from_str(&said).expect("one line of JSON");
    assert_eq!((&problem["code"], problem["causes"].as_array().map(Vec::len)), (&"unreachable".into(), Some(3)));
}

#[test]
#[ignore = "slow"]
fn a_body_that_is_not_json_is_refused_and_the_node_lives_on() {
    let cluster = TestCluster::of_any_size();
    let post = |body: &str| {
        let request = tenure_api::client::Request::post("/v1/tasks").bytes(body.to_owned());
        cluster.wait(cluster.http().send(request)).expect_err("it is wrong").code.as_str()
    };
    assert_eq!(post("{\"kind\": "), "malformed-json");
    assert_eq!(post("{\"kind\": 7}"), "invalid");
    assert_eq!(post("{\"kind\": \"tenure.echo\", \"retires\": 1}"), "invalid", "a misspelt word is not passed over");
    cluster.put("still", "here").expect("nothing happened");
}

#[test]
#[ignore = "slow"]
fn a_node_that_cannot_start_says_why() {
    let cluster = TestCluster::of_any_size();
    let folder = tempfile::tempdir().expect("a temporary folder");
    let data = folder.path().join("data").display().to_string();
    let any = "127.0.0.1:0";
    let taken = cluster.processes.link(0).to_string();
    let output = alone(&["node", "--data", &data, "--listen", &taken, "--http", any]);
    expect(&output, 1);
    assert!(err(&output).contains("code: port-in-use") && err(&output).contains(&taken), "{}", err(&output));

    let http = cluster.processes.http(0).to_string();
    let output = alone(&["node", "--data", &data, "--listen", any, "--http", &http]);
    expect(&output, 1);
    assert!(err(&output).contains("code: port-in-use") && err(&output).contains(&http), "{}", err(&output));

    let file = folder.path().join("file");
    std::fs::write(&file, "not a folder").expect("the folder is there");
    let output = alone(&["node", "--data", &file.display().to_string(), "--listen", any, "--http", any]);
    expect(&output, 1);
    assert!(err(&output).contains("code: data-folder"), "{}", err(&output));

    // The directory belongs to a running node.
    let busy = cluster.processes.folder().join("n1").display().to_string();
    let output = alone(&["node", "--cluster", "test", "--data", &busy, "--listen", any, "--http", any]);
    expect(&output, 1);
    assert!(err(&output).contains("code: data-folder"), "{}", err(&output));
}
