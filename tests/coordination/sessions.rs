//! Tests of sessions whose processes are killed, frozen or lose their node, or that an operator ends.

use std::io::{BufRead as _, BufReader};
use std::process::{ChildStdout, Command, Stdio};
use std::time::{Duration, Instant};

use nix::sys::signal::Signal;
use tenure::{ClientSettings, Lost, Profile};

use crate::support::{Running, TIMEOUT, TestCluster, command, runtime, tenure};

/// Another process that opens a session and reports when it is lost.
pub struct Holder {
    pub process: Running,
    lines: std::io::Lines<BufReader<ChildStdout>>,
}

impl Holder {
    fn start(cluster: &TestCluster, label: &str, ttl: Duration) -> Self {
        Self::start_with(cluster, label, ttl, &["env".to_owned()])
    }

    /// Starts a holder through a command such as `env` or `ip netns exec`.
    pub fn start_with(cluster: &TestCluster, label: &str, ttl: Duration, wrapper: &[String]) -> Self {
        let links: Vec<String> = cluster.processes.links().iter().map(ToString::to_string).collect();
        let mut child = Command::new(&wrapper[0])
            .args(&wrapper[1..])
            .arg(std::env::current_exe().expect("a test knows its program"))
            .args(["--exact", "coordination::sessions::a_process_that_holds_a_session", "--nocapture"])
            .env(HOLD, format!("{label} {} {}", ttl.as_millis(), links.join(",")))
            .stdout(Stdio::piped())
            .spawn()
            .expect("this program starts again");
        let lines = BufReader::new(child.stdout.take().expect("it is piped")).lines();
        let mut holder = Self { process: Running(child), lines };
        holder.line("held");
        holder
    }

    /// Waits for a line that begins with this word, and returns the rest of it.
    fn line(&mut self, word: &str) -> String {
        let found = self.lines.find_map(|line| Some(line.ok()?.strip_prefix(word)?.trim().to_owned()));
        found.unwrap_or_else(|| panic!("the holder never said {word}"))
    }
}

#[test]
fn a_process_that_holds_a_session() {
    let Ok(wish) = std::env::var(HOLD) else { return };
    let [label, ttl, links] = wish.split(' ').collect::<Vec<_>>()[..] else { panic!("{wish}") };
    let ttl = Duration::from_millis(ttl.parse().expect("a number"));
    runtime().block_on(async {
        let nodes = links.split(',').map(str::to_owned).collect();
        let settings = ClientSettings { cluster: "test".into(), nodes, profile: Profile::LAN, insecure: true };
        let client = tenure::Client::connect_with(settings).await.expect("the addresses are valid");
        let session = client.timeout(TIMEOUT).session(ttl).label(label).await.expect("it is opened");
        println!("\nheld {}", session.id());
        println!("\nlost {}", session.lost().await);
    });
}

/// Returns the number of sessions on this machine that the nodes watch.
pub fn witnessed(cluster: &TestCluster) -> u64 {
    (0..cluster.processes.len()).filter_map(|index| cluster.metric(index, "tenure_sessions_witnessed")).sum()
}

#[test]
fn a_killed_process_loses_its_session_at_once_and_not_when_its_time_is_over() {
    let cluster = TestCluster::start();
    let mut holder = Holder::start(&cluster, "killed", Duration::from_hours(1));
    // Each node also watches the sessions under which the other two run attempts.
    cluster.until("all nodes watch it", || witnessed(&cluster) == 3 * 3);
    assert_eq!(cluster.sessions("killed").len(), 1);
    holder.process.signal(Signal::SIGKILL);
    holder.process.code();
    cluster.until("its session is gone", || cluster.sessions("killed").is_empty());
    cluster.until("no node watches it", || witnessed(&cluster) == 3 * 2);
}

#[test]
#[ignore = "slow"]
fn with_the_portable_fallback_a_killed_process_loses_its_session_when_its_time_is_over() {
    let cluster = TestCluster::start();
    let ttl = Duration::from_secs(8);
    let begin = Instant::now();
    let mut holder =
        Holder::start_with(&cluster, "portable", ttl, &["env".to_owned(), format!("{}=1", tenure_platform::SWITCH)]);
    holder.process.signal(Signal::SIGKILL);
    holder.process.code();
    cluster.until("its session has expired", || cluster.sessions("portable").is_empty());
    assert!(begin.elapsed() >= ttl, "it ended after {:?}", begin.elapsed());
}

#[test]
#[ignore = "slow"]
fn a_process_that_was_frozen_for_too_long_hears_first_that_its_session_is_lost() {
    let cluster = TestCluster::start();
    let mut holder = Holder::start(&cluster, "frozen", Duration::from_secs(3));
    holder.process.signal(Signal::SIGSTOP);
    cluster.until("its session has expired", || cluster.sessions("frozen").is_empty());
    holder.process.signal(Signal::SIGCONT);
    assert!(!holder.line("lost").is_empty());
}

#[test]
#[ignore = "slow"]
fn a_session_outlives_the_node_that_carried_it_and_the_master() {
    let mut cluster = TestCluster::start();
    let client = cluster.library();
    let session = cluster.wait(async { client.session(Duration::from_secs(12)).label("roams").await }).expect("opened");
    let (master, epoch) = cluster.master_after(0);
    cluster.processes.kill(master);
    cluster.master_after(epoch);
    let end = Instant::now() + session.expires_in();
    cluster.until("it is renewed through others", || {
        Instant::now() + session.expires_in() > end + Duration::from_secs(1) && !session.is_lost()
    });
    assert_eq!(cluster.sessions("roams").len(), 1);
    cluster.wait(session.close()).expect("it is closed");
    assert!(cluster.sessions("roams").is_empty());
}

#[test]
fn a_session_that_an_operator_ends_is_lost_to_its_owner() {
    let cluster = TestCluster::start();
    let client = cluster.library();
    let session = cluster.wait(async { client.session(Duration::from_secs(9)).label("killed").await }).expect("opened");
    let nodes = cluster.processes.https().join(",");
    let folder = tempfile::tempdir().expect("a temporary folder");
    let ask = |args: &[&str]| {
        let output = command(&[&["--node", &nodes, "session"], args].concat(), folder.path()).output();
        output.expect("the binary is there")
    };
    let id = session.id().to_string();
    let shown = String::from_utf8_lossy(&ask(&["ls"]).stdout).into_owned();
    assert!(shown.lines().any(|line| line.contains(&id) && line.contains("killed")), "{shown}");
    assert_eq!(ask(&["kill", &id]).status.code(), Some(0));
    assert_eq!(cluster.wait(session.lost()), Lost::Gone);
    assert_eq!(ask(&["kill", &id]).status.code(), Some(5), "there is no such session any more");
}

#[test]
#[ignore = "slow"]
fn the_library_and_the_command_line_name_their_processes() {
    let cluster = TestCluster::start();
    let (client, own) = (cluster.library(), tenure_api::types::ClientProcess::own());
    let _guard = cluster.wait(async { client.lock("stock").await }).expect("it is free");
    let (nodes, context) = (cluster.processes.https().join(","), cluster.processes.folder().join("context"));
    let waiter = Running(
        command(&["--node", &nodes, "lock", "stock", "--wait", "--", "true"], &context).spawn().expect("it starts"),
    );
    let waiter_process = format!("{}:{}", own.host, waiter.0.id());

    // Returns the last column of a table, without its heading.
    let processes = |args: &[&str]| {
        let table = String::from_utf8(tenure(&[&["--node", &nodes], args].concat(), &context).stdout).expect("text");
        Vec::from_iter(table.lines().skip(1).filter_map(|line| Some(line.split_whitespace().last()?.to_owned())))
    };
    let expected = [own.to_string(), waiter_process];
    cluster.until("the waiter follows the holder", || processes(&["right", "show", "lock", "stock"]) == expected);
    let listed = processes(&["session", "ls"]);
    assert!(expected.iter().all(|process| listed.contains(process)), "{listed:?}");
}

#[test]
#[ignore = "slow"]
fn a_session_that_nobody_holds_any_more_is_ended_in_the_background() {
    let cluster = TestCluster::start();
    let client = cluster.library();
    let hour = Duration::from_hours(1);
    let session = cluster.wait(async { client.session(hour).label("dropped").await }).expect("opened");
    let clone = session.clone();
    drop(session);
    assert_eq!(cluster.sessions("dropped").len(), 1);
    drop(clone);
    cluster.until("it is gone", || cluster.sessions("dropped").is_empty());
}

const HOLD: &str = "TENURE_TEST_HOLD";

#[test]
#[ignore = "slow"]
fn survivors_of_a_rebuilt_cluster_leave_the_sessions_of_others_alone() {
    let mut cluster = TestCluster::with(|settings| settings.nodes = 1);
    let number = |session: &str| session.trim().trim_start_matches('s').parse::<u64>().expect("it is a session id");
    // The new cluster needs some revisions for itself, which must not be the ids of the survivors.
    while number(&cluster.open_session("filler")) < 30 {}
    let mut library = Holder::start(&cluster, "library", Duration::from_hours(1));
    let (node, context) = (cluster.processes.https()[0].clone(), cluster.processes.folder().join("context"));
    let args = ["--node", &node, "session", "open", "--ttl=1h", "--", "sh", "-c", "echo $TENURE_SESSION; cat"];
    let child = command(&args, &context).stdin(Stdio::piped()).stdout(Stdio::piped()).spawn();
    let mut shell = Running(child.expect("the binary starts"));
    let mut session = String::new();
    BufReader::new(shell.0.stdout.as_mut().expect("it is piped")).read_line(&mut session).expect("it prints its id");

    cluster.processes.wipe(0).expect("the data is removed");
    cluster.processes.restart(0).expect("it starts again");
    cluster.ready();
    while number(&cluster.open_session("other")) < number(&session) {}
    let others = cluster.sessions("other").len();

    assert_eq!(library.line("lost"), Lost::Gone.to_string());
    drop(shell.0.stdin.take());
    shell.code();
    assert_eq!(cluster.sessions("other").len(), others);
}
