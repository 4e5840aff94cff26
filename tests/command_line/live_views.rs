//! Tests of the commands that keep a view up to date: `top`, and those with `--watch`.

use std::fs::File;
use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::process::Stdio;
use std::sync::{Arc, mpsc};
use std::time::{Duration, Instant};

use nix::sys::signal::Signal;
use parking_lot::Mutex;
use serde_json::{Value, json};
use tenure_api::types::{NewTask, NewTasks, RecordedTasks};
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpSocket};

use crate::command_line::{ask, err, out};
use crate::support::{Running, TIMEOUT, Terminal, TestCluster, Turn, command, runtime};

/// A command with a terminal of its own.
struct OnTerminal {
    running: Running,
    keys: File,
    shown: Arc<Mutex<Vec<u8>>>,
}

impl OnTerminal {
    fn start(cluster: &TestCluster, args: &[&str]) -> Self {
        let terminal = Terminal::open();
        let end = || Stdio::from(terminal.command.try_clone().expect("a descriptor"));
        let mut command = command(args, cluster.processes.folder());
        command.env("TERM", "xterm").stdin(end()).stdout(end()).stderr(Stdio::null());
        let running = Running(command.spawn().expect("the binary is there"));
        let keys = terminal.user;
        let (mut screen, shown) = (keys.try_clone().expect("a descriptor"), Arc::<Mutex<Vec<u8>>>::default());
        let written = shown.clone();
        std::thread::spawn(move || {
            let mut bytes = [0; 4096];
            // Reading fails when the last process has closed the terminal.
            while let Ok(count @ 1..) = screen.read(&mut bytes) {
                written.lock().extend_from_slice(&bytes[..count]);
            }
        });
        Self { running, keys, shown }
    }

    fn text(&self) -> String {
        String::from_utf8_lossy(&self.shown.lock()).into_owned()
    }

    fn until(&self, cluster: &TestCluster, said: &str) {
        cluster.until(&format!("`{said}` is shown"), || self.text().contains(said));
    }

    fn press(&mut self, keys: &str) {
        self.keys.write_all(keys.as_bytes()).expect("the terminal is open");
    }
}

#[test]
#[ignore = "slow"]
fn top_shows_what_runs_explains_it_and_survives_the_node_that_it_asks() {
    let mut cluster = TestCluster::start();
    let id = cluster.submit_script("echo '0.42 frame 42' > $TENURE_PROGRESS; exec sleep 600");
    let worker = cluster.worker_of(&id);
    let asked = (0..3).find(|index| *index != worker).expect("there are three");
    // Only one address is named. The others come from the list of members.
    let address = cluster.processes.https()[asked].clone();
    let mut top = OnTerminal::start(&cluster, &["--node", &address, "top"]);
    top.until(&cluster, &id);
    top.press("\x1b[B\r");
    top.until(&cluster, "any other key");
    top.press("x");
    cluster.processes.kill(asked);
    top.until(&cluster, &format!("{address} did not answer"));
    top.press("q");
    assert_eq!(top.running.code(), Some(0));
    top.until(&cluster, "\x1b[?1049l");
}

#[test]
fn without_a_terminal_top_prints_one_table() {
    let cluster = TestCluster::start();
    let id = cluster.submit_script("exec sleep 600");
    cluster.worker_of(&id);
    cluster.until("the task is listed", || out(&ask(&cluster, &["top", "-o", "name"])) == id);
    let output = ask(&cluster, &["top"]);
    assert_eq!(output.status.code(), Some(0), "{}", err(&output));
    for part in ["NODE", "n3", "KIND", "exec", "TASK", "exec sleep 600", &id] {
        assert!(out(&output).contains(part), "{part} is not in {}", out(&output));
    }
    assert!(!out(&output).contains('\x1b'), "{}", out(&output));
    let document: Value = serde_json::from_slice(&ask(&cluster, &["top", "-o", "json"]).stdout).expect("one document");
    assert_eq!(document["members"].as_array().map(Vec::len), Some(3), "{document}");
    for field in ["status", "kinds", "limits", "problems", "omitted", "unchecked"] {
        assert!(!document[field].is_null(), "{field}: {document}");
    }
    assert_eq!((&document["schema"], &document["running"][0]["id"]), (&"tenure/v1".into(), &id.as_str().into()));
}

#[test]
#[ignore = "slow"]
fn top_lists_the_first_300_running_tasks_and_reads_once_a_second() {
    let cluster = TestCluster::with(|settings| (settings.nodes, settings.slots) = (1, 301));
    let tasks = (0..301).map(|_| NewTask::new("tenure.sleep", &json!({ "ms": 600_000 }))).collect();
    let batch = NewTasks { tasks };
    let recorded: RecordedTasks = cluster.wait(cluster.client.post("/v1/tasks:batch", &batch)).expect("it is recorded");
    cluster.until("all run", || cluster.answer(0).tasks.is_some_and(|tasks| tasks.assigned == 301));
    let first: Vec<&str> = recorded.tasks[..300].iter().map(|task| task.id.as_str()).collect();
    cluster.until("the first 300 are listed", || out(&ask(&cluster, &["top", "-o", "name"])) == first.join("\n"));

    let begin = Instant::now();
    let top = OnTerminal::start(&cluster, &["--node", &cluster.processes.http(0).to_string(), "top"]);
    // The first two readings and the age of the epoch are drawn without a pause.
    cluster.until("it has drawn three more views", || top.text().matches("\x1b[H").count() >= 3 + 3);
    assert!(begin.elapsed() >= Duration::from_secs(3), "it took {:?}", begin.elapsed());
}

#[test]
#[ignore = "slow"]
fn a_watched_status_changes_in_place_on_a_terminal_and_line_by_line_elsewhere() {
    let mut cluster = TestCluster::start();
    let (master, epoch) = cluster.master_after(0);
    let nodes = cluster.processes.https().join(",");
    let file = cluster.processes.folder().join("status");
    let args = ["--node", &nodes, "status", "--watch"];
    let mut lines = command(&args, cluster.processes.folder());
    let lines = lines.stdout(File::create(&file).expect("the folder is there")).spawn();
    let mut lines = Running(lines.expect("the binary is there"));
    let mut terminal = OnTerminal::start(&cluster, &args);
    terminal.until(&cluster, &format!("epoch {epoch}"));
    let has_line = |part: &str| {
        let text = std::fs::read_to_string(&file).unwrap_or_default();
        text.lines().any(|line| line.contains("  master ") && line.contains(part))
    };
    cluster.until("a line is printed", || has_line(&format!("epoch {epoch}")));
    cluster.processes.kill(master);
    let (_, next) = cluster.master_after(epoch);
    terminal.until(&cluster, &format!("epoch {next}"));
    cluster.until("another line is printed", || has_line(&format!("epoch {next}")));
    assert!(terminal.text().contains("A\r\x1b[J"), "the cursor goes back to the first line");
    for running in [&mut lines, &mut terminal.running] {
        running.signal(Signal::SIGINT);
        assert_eq!(running.code(), Some(130));
    }
}

#[test]
#[ignore = "slow"]
fn a_watched_status_prints_documents_until_no_node_answers() {
    let mut cluster = TestCluster::with(|settings| settings.nodes = 1);
    let (printed, node) = (cluster.ledger("printed"), cluster.processes.http(0).to_string());
    let args = ["--node", &node, "status", "--watch", "-o", "json", "--timeout=5s"];
    let file = File::create(printed.path()).expect("the folder is there");
    let mut watch = Running(command(&args, cluster.processes.folder()).stdout(file).spawn().expect("it starts"));
    cluster.until("a document is printed", || printed.lines().iter().any(|line| line.starts_with('{')));
    let begin = Instant::now();
    let mut by_default = OnTerminal::start(&cluster, &["--node", &node, "status", "--watch", "-o", "json"]);
    by_default.until(&cluster, "epoch");
    cluster.processes.kill_all();
    assert_eq!(watch.code(), Some(3));
    cluster.until("the default timeout ends the other one", || matches!(by_default.running.0.try_wait(), Ok(Some(_))));
    assert_eq!(by_default.running.code(), Some(3));
    // The last retry comes a little before the ten seconds have passed.
    assert!(begin.elapsed() >= Duration::from_secs(9), "it ended after {:?}", begin.elapsed());
}

#[test]
#[ignore = "slow"]
fn a_watched_election_prints_each_leader_once_and_outlasts_the_master() {
    let mut cluster = TestCluster::start();
    let (master, _) = cluster.master_after(0);
    let printed = cluster.ledger("printed");
    let nodes: Vec<String> = (1..=3).map(|step| cluster.processes.http((master + step) % 3).to_string()).collect();
    let start = |cluster: &TestCluster, nodes: &[String], line: &str, stdout: Stdio| {
        let nodes = format!("--node={}", nodes.join(","));
        let args: Vec<&str> = std::iter::once(nodes.as_str()).chain(line.split(' ')).collect();
        Running(command(&args, cluster.processes.folder()).stdout(stdout).spawn().expect("it starts"))
    };
    let campaign = |cluster: &TestCluster, value: &str| {
        start(cluster, &nodes[..2], &format!("elect chief --value {value} -- sleep 600"), Stdio::null())
    };
    let shown = || {
        let documents = printed.lines().into_iter().filter_map(|line| serde_json::from_str::<Value>(&line).ok());
        documents.map(|right| right["holders"][0]["value"].as_str().unwrap_or("nobody").to_owned()).collect::<Vec<_>>()
    };
    let file = File::create(printed.path()).expect("the folder is there");
    let master_first = [&nodes[2..], &nodes[..2]].concat();
    let mut watch = start(&cluster, &master_first, "right show election chief --watch -o json", file.into());
    cluster.until("the unused election is shown", || shown() == ["nobody"]);
    cluster.processes.kill(master);
    let first = campaign(&cluster, "a");
    cluster.until("the first leader is shown", || shown() == ["nobody", "a"]);
    let second = campaign(&cluster, "b");
    let has_waiter = || err(&ask(&cluster, &["right", "show", "election", "chief"])).contains("waiting clients: 1");
    cluster.until("the second candidate waits", has_waiter);
    first.signal(Signal::SIGTERM);
    cluster.until("the second leader is shown", || shown() == ["nobody", "a", "b"]);
    second.signal(Signal::SIGTERM);
    cluster.until("the end is shown", || shown() == ["nobody", "a", "b", "nobody"]);
    watch.signal(Signal::SIGINT);
    assert_eq!(watch.code(), Some(130));
}

#[test]
#[ignore = "slow"]
fn a_watched_group_prints_a_table_after_each_change() {
    let cluster = TestCluster::with(|settings| settings.nodes = 1);
    let node = cluster.processes.http(0).to_string();
    let watch = OnTerminal::start(&cluster, &["--node", &node, "group", "ls", "web", "--watch"]);
    watch.until(&cluster, "SESSION");
    let join = ["--node", &node, "group", "join", "web", "--value", "host-a", "--", "sleep", "600"];
    let _member = Running(command(&join, cluster.processes.folder()).stderr(Stdio::null()).spawn().expect("it starts"));
    watch.until(&cluster, "host-a");
    assert_eq!(watch.text().matches("SESSION").count(), 2);
}

#[test]
#[ignore = "slow"]
fn a_watch_of_unchanged_holders_treats_each_outage_as_a_new_one() {
    let _turn = Turn::take();
    let (runtime, folder) = (runtime(), tempfile::tempdir().expect("a temporary folder"));
    let bind = |address| {
        let socket = TcpSocket::new_v4().expect("a socket");
        socket.set_reuseaddr(true).and_then(|()| socket.bind(address)).expect("the port is free");
        socket
    };
    // While nobody listens, this socket keeps the port, and connections are refused.
    let reserved = bind(([127, 0, 0, 1], 0).into());
    let address = reserved.local_addr().expect("it is bound");
    let _context = runtime.enter();
    let listen = || bind(address).listen(1).expect("it listens");

    let mut first = Some(listen());
    let mut command = command(&["--node", &address.to_string(), "group", "ls", "web", "--watch"], folder.path());
    let mut watch = Running(command.stdout(Stdio::null()).stderr(Stdio::piped()).spawn().expect("it starts"));
    let stderr = watch.0.stderr.take().expect("it is a pipe");
    let (sender, notes) = mpsc::channel();
    std::thread::spawn(move || BufReader::new(stderr).lines().map_while(Result::ok).try_for_each(|it| sender.send(it)));
    for outage in ["first", "second"] {
        runtime.block_on(answer_once(first.take().unwrap_or_else(listen)));
        let mut notes = std::iter::from_fn(|| notes.recv_timeout(TIMEOUT).ok());
        assert!(notes.any(|note| note.contains("retrying until a node answers")), "the {outage} outage gets no note");
    }
}

/// Answers one request with a group that has no members, and stops listening.
async fn answer_once(listener: TcpListener) {
    let accepted = tokio::time::timeout(TIMEOUT, listener.accept()).await.expect("the command connects");
    drop(listener);
    let mut stream = tokio::io::BufReader::new(accepted.expect("it is accepted").0).lines();
    while stream.next_line().await.expect("the request is text").is_some_and(|line| !line.is_empty()) {}
    let body = json!({ "schema": "tenure/v1", "right": "group web", "revision": 1, "holders": [] }).to_string();
    let head = "HTTP/1.1 200 OK\r\ncontent-type: application/json\r\nconnection: close";
    let response = format!("{head}\r\ncontent-length: {}\r\n\r\n{body}", body.len());
    stream.get_mut().write_all(response.as_bytes()).await.expect("it is sent");
}
