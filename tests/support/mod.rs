//! A cluster for tests with faults, and the tools that check what happened to it.

mod brake;
mod clients;
mod conditions;
mod files;
mod ledger;
mod lockers;
mod machine;
#[path = "../../node/src/http/tests/views/metric_labels.rs"]
mod metric_labels;
mod privileges;
pub mod sockets;
mod submitters;
mod turn;
mod writer;

use std::future::Future;
use std::panic::Location;
use std::path::Path;
use std::process::{Child, Command, Output, Stdio};
use std::time::{Duration, Instant};

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use tenure::builtin::exec::{self, Exec};
use tenure::diagnostic::Diagnostic;
use tenure::http::monitoring::catalog::Metric;
use tenure_api::client::{Cluster, Request};
use tenure_api::types::{
    Claim, ClusterProblems, NewClaim, NewSession, NewTask, NewTasks, OpenedSession, ProblemCode, RecordedTasks, Role,
    Session, Sessions, Status, Task, TaskEventKind, TaskState,
};
use tenure_harness::{Processes, Settings, StartError};

pub use brake::Brake;
pub use clients::Clients;
pub use files::{Terminal, write_script};
pub use ledger::Ledger;
pub use lockers::Lockers;
pub use machine::Machine;
use privileges::Privileges;
pub use privileges::do_permissions_apply;
pub use submitters::Submitters;
pub use tenure_protocol::coverage::{is_long, sized, skipped};
pub use turn::Turn;
pub use writer::Writer;

/// A running cluster, normally of three nodes. It is stopped and removed when it is dropped.
///
/// In the tests of files, its nodes run without root's capabilities (see [`privileges`]).
pub struct TestCluster {
    pub processes: Processes,
    /// A client that tries again until [`TIMEOUT`] is over.
    pub client: Cluster,
    /// Holds up the clients that write in the background.
    pub brake: Brake,
    runtime: tokio::runtime::Runtime,
    _privileges: Privileges,
    // Must be the last field, so that the turn ends only after the cluster has been removed.
    _turn: Turn,
}

impl TestCluster {
    /// Starts three nodes with one slot each and waits until they are ready and have the newest cluster version.
    #[track_caller]
    pub fn start() -> Self {
        Self::with(|_| {})
    }

    /// Starts a cluster with three slots, for a test that harms no node. The quick test has one node instead of three.
    #[track_caller]
    pub fn of_any_size() -> Self {
        Self::with(|settings| (settings.nodes, settings.slots) = sized((1, 3), (3, 1)))
    }

    /// Starts three nodes with other settings.
    #[track_caller]
    pub fn with(change: impl FnOnce(&mut Settings)) -> Self {
        Self::ready_in(Turn::take(), change)
    }

    /// Does the same for a test whose load keeps two CPUs busy.
    #[track_caller]
    pub fn heavy(change: impl FnOnce(&mut Settings)) -> Self {
        Self::ready_in(Turn::take_heavy(), change)
    }

    /// Starts three nodes and does not wait for them.
    #[track_caller]
    pub fn unready(change: impl FnOnce(&mut Settings)) -> Self {
        Self::begin(Turn::take(), change, |_, settings| Processes::spawn(settings))
    }

    #[track_caller]
    fn ready_in(turn: Turn, change: impl FnOnce(&mut Settings)) -> Self {
        Self::begin(turn, change, |runtime, settings| runtime.block_on(Processes::start(settings, TIMEOUT)))
    }

    #[track_caller]
    fn begin(
        turn: Turn,
        change: impl FnOnce(&mut Settings),
        start: impl FnOnce(&tokio::runtime::Runtime, Settings) -> Result<Processes, StartError>,
    ) -> Self {
        let mut settings = Settings::new("test", 3).expect("the test's program has a path");
        settings.program = BINARY.into();
        settings.allow_exec = true;
        settings.profile = "wan".into();
        settings.has_conditions = true;
        let privileges = Privileges::of(Location::caller());
        settings.wrapper = privileges::wrapper().iter().map(ToString::to_string).collect();
        change(&mut settings);
        let runtime = runtime();
        let processes = start(&runtime, settings).unwrap_or_else(|error| panic!("{error:#?}"));
        let client = Cluster::new(processes.https()).timeout(TIMEOUT).patient();
        Self { processes, client, brake: Brake::default(), runtime, _privileges: privileges, _turn: turn }
    }

    pub fn wait<F: Future>(&self, future: F) -> F::Output {
        self.runtime.block_on(future)
    }

    /// Runs a future in the background.
    pub fn spawn<F>(&self, future: F) -> tokio::task::JoinHandle<F::Output>
    where
        F: Future<Output: Send> + Send + 'static,
    {
        self.runtime.spawn(future)
    }

    /// Returns an empty ledger in the cluster's directory.
    pub fn ledger(&self, name: &str) -> Ledger {
        Ledger::new(self.processes.folder().join(name))
    }

    /// Records a task exactly once, even if the request must be repeated.
    pub fn submit(&self, task: NewTask) -> String {
        let once_key = Some(format!("test-{:032x}", rand::random::<u128>()));
        let batch = NewTasks { tasks: vec![NewTask { once_key, ..task }] };
        let recorded: RecordedTasks = self.wait(self.client.post("/v1/tasks:batch", &batch)).expect("it is recorded");
        recorded.tasks[0].id.clone()
    }

    /// Records a task that runs a shell script.
    pub fn submit_script(&self, script: &str) -> String {
        self.submit(NewTask { retries: Some(3), backoff_ms: Some(50), ..shell(script) })
    }

    pub fn task(&self, id: &str) -> Task {
        self.wait(self.client.get(format!("/v1/tasks/{id}"))).expect("the task is known")
    }

    /// Waits until the task has ended, and returns it.
    pub fn ended(&self, id: &str) -> Task {
        self.wait(self.client.ended(id)).expect("the task ends").into_answer()
    }

    /// Returns how often this event is in the history of a task.
    pub fn count(&self, id: &str, event: TaskEventKind) -> usize {
        self.task(id).history.iter().filter(|line| line.event == event).count()
    }

    /// Waits until a node runs the task, and returns the node's place.
    pub fn worker_of(&self, id: &str) -> usize {
        let mut index = None;
        self.until("the task runs", || {
            let task = self.task(id);
            index = (0..self.processes.len()).find(|index| {
                let status = self.status(*index);
                status.is_some_and(|status| task.state == TaskState::Assigned && task.node == Some(status.node))
            });
            index.is_some()
        });
        index.expect("waited for it")
    }

    /// Returns the status of this node, if it answers soon.
    pub fn status(&self, index: usize) -> Option<Status> {
        self.wait(self.processes.get(index, "/v1/status"))
    }

    /// Waits until this node answers, and returns its status.
    pub fn answer(&self, index: usize) -> Status {
        let mut status = None;
        self.until("it answers", || {
            status = self.status(index);
            status.is_some()
        });
        status.expect("waited for it")
    }

    /// Waits for a working master with an epoch greater than `epoch`. Returns its place and its epoch.
    pub fn master_after(&self, epoch: u64) -> (usize, u64) {
        let mut found = None;
        self.until("there is a master", || {
            found = (0..self.processes.len()).find_map(|index| {
                let status = self.status(index)?;
                let leads = status.role == Role::Leader && status.master_is_fresh;
                (leads && status.epoch > epoch).then_some((index, status.epoch))
            });
            found.is_some()
        });
        found.expect("waited for it")
    }

    /// Returns true if this node answers and is the leader.
    pub fn is_leader(&self, index: usize) -> bool {
        self.status(index).is_some_and(|status| status.role == Role::Leader)
    }

    /// Returns the metrics of this node, if it answers. Their labels must match the catalog.
    pub fn metrics(&self, index: usize) -> Option<String> {
        let node = Cluster::new([self.processes.http(index).to_string()]);
        let reply = self.wait(node.send(Request::get("/metrics"))).ok()?;
        let page = String::from_utf8_lossy(&reply.body).into_owned();
        metric_labels::check(&page);
        Some(page)
    }

    /// Returns the value of one series at this node, if the node answers and has the series.
    pub fn metric(&self, index: usize, series: &str) -> Option<u64> {
        let page = self.metrics(index)?;
        page.lines().find_map(|line| line.strip_prefix(series)?.strip_prefix(' ')?.parse().ok())
    }

    /// Returns the problems with this code, each as `SEVERITY: MESSAGE`.
    pub fn problems(&self, code: &ProblemCode) -> Vec<String> {
        let mut all = ClusterProblems::default();
        self.until("no check runs out of time", || {
            all = self.wait(self.client.get("/v1/problems")).expect("a node answers");
            !all.unchecked.concat().contains("no answer within")
        });
        let found = all.problems.iter().filter(|problem| problem.code == *code);
        found.map(|problem| format!("{}: {}", problem.severity, problem.message)).collect()
    }

    /// Returns true if the first node answers and knows no unfinished task.
    pub fn is_idle(&self) -> bool {
        let tasks = self.status(0).and_then(|status| status.tasks);
        tasks.is_some_and(|tasks| tasks.pending == 0 && tasks.assigned == 0)
    }

    /// Opens a session that lasts for the whole test, and returns its id.
    pub fn open_session(&self, label: &str) -> String {
        let session = NewSession { ttl_ms: Some(600_000), label: label.to_owned(), process: None };
        let reply = self.wait(self.http().patient().send(Request::post("/v1/sessions").json(&session)));
        let opened: OpenedSession = reply.and_then(|reply| reply.json()).expect("it is opened");
        opened.session
    }

    /// Takes a lock with a new session that lasts for the whole test, and returns its fencing token.
    pub fn take_lock(&self, name: &str) -> u64 {
        let claim = NewClaim { session: self.open_session(name), ..NewClaim::default() };
        let request = Request::post(format!("/v1/locks/{name}")).json(&claim);
        let claim: Claim =
            self.wait(self.http().patient().send(request)).and_then(|reply| reply.json()).expect("it is done");
        claim.fence.expect("it is granted")
    }

    /// Returns the sessions with this label.
    pub fn sessions(&self, label: &str) -> Vec<Session> {
        let all: Sessions = self.wait(self.client.get("/v1/sessions")).expect("they are listed");
        all.sessions.into_iter().filter(|session| session.label == label).collect()
    }

    /// Returns true if this node reports that it is ready.
    pub fn is_ready(&self, index: usize) -> bool {
        self.wait(self.processes.is_ready(index))
    }

    /// Waits until all running nodes are ready.
    pub fn ready(&mut self) {
        self.runtime.block_on(self.processes.ready(TIMEOUT)).unwrap_or_else(|error| panic!("{error:#?}"));
    }

    /// Waits until a condition is true.
    #[track_caller]
    pub fn until(&self, what: &str, is_so: impl FnMut() -> bool) {
        assert!(comes_true(is_so), "{what}: not within {TIMEOUT:?}\n{}", self.logs());
    }

    /// Waits until the process with this id has ended.
    pub fn until_gone(&self, what: &str, pid: &str) {
        self.until(what, || {
            let stat = std::fs::read_to_string(format!("/proc/{pid}/stat")).unwrap_or_default();
            stat.rsplit_once(") ").is_none_or(|(_, rest)| rest.starts_with('Z'))
        });
    }

    /// Waits until the process of a node has ended, and returns its exit status and its last lines.
    #[track_caller]
    pub fn until_ended(&mut self, index: usize) -> (String, Vec<String>) {
        comes_true(|| !self.processes.is_alive(index));
        let Some(ended) = self.processes.ended(index) else { panic!("n{} does not end\n{}", index + 1, self.logs()) };
        ended
    }

    /// Stops a node as a service manager does. It must end without an error.
    #[track_caller]
    pub fn stop(&mut self, index: usize) {
        self.processes.ask_to_end(index);
        let (status, log) = self.until_ended(index);
        assert_eq!(status, "exit status: 0", "{log:#?}");
        self.processes.kill(index);
    }

    /// Writes a key. An error tells if the write may have been done.
    pub fn put(&self, key: &str, value: &str) -> Result<(), Diagnostic> {
        self.wait(self.http().send(put(key, value))).map(drop)
    }

    /// Writes a key through this node. Another node could be frozen, and then the outcome would be unknown.
    pub fn put_at(&self, index: usize, key: &str, value: &str) -> Result<(), Diagnostic> {
        let cluster = Cluster::new(vec![self.processes.https()[index].clone()]).timeout(TIMEOUT);
        self.wait(cluster.send(put(key, value))).map(drop)
    }

    pub fn get(&self, key: &str) -> Option<String> {
        let cluster = self.http().patient();
        match self.wait(cluster.send(Request::get(format!("/v1/kv/{key}")))) {
            Ok(reply) => Some(String::from_utf8(reply.body.to_vec()).expect("only text is written")),
            Err(error) if error.code.exit() == 5 => None,
            Err(error) => panic!("{key} is not readable: {error:?}"),
        }
    }

    /// Returns a client of the library, which uses the links.
    pub fn library(&self) -> tenure::Client {
        let links = self.processes.links().into_iter().map(|link| link.to_string());
        self.wait(tenure::Client::connect("test", links)).expect("the addresses make sense").timeout(TIMEOUT)
    }

    /// Returns `count` clients over HTTP. Each asks another node first.
    pub fn spread(&self, count: usize) -> impl Iterator<Item = Cluster> {
        let nodes = self.processes.https();
        (0..count).map(move |client| {
            let mut nodes = nodes.clone();
            let len = nodes.len();
            nodes.rotate_left(client % len);
            Cluster::new(nodes)
        })
    }

    /// Returns a client that fails immediately if no node listens.
    pub fn http(&self) -> Cluster {
        Cluster::new(self.processes.https()).timeout(TIMEOUT)
    }

    /// Returns the last log lines of all nodes, for the message of a failed test.
    fn logs(&self) -> String {
        let mut text = String::new();
        for index in 0..self.processes.len() {
            let log = std::fs::read_to_string(self.processes.log(index)).unwrap_or_default();
            let lines: Vec<&str> = log.lines().collect();
            text.push_str(&format!(
                "---- {}\n{}\n",
                self.processes.label(index),
                lines[lines.len().saturating_sub(25)..].join("\n")
            ));
        }
        text
    }
}

/// Selects the short timeouts of the default profile, for a test that waits for them or wants many elections.
pub fn lan(settings: &mut Settings) {
    settings.profile = "lan".into();
}

/// Waits until a condition is true. Returns false if that takes longer than [`TIMEOUT`].
pub fn comes_true(is_so: impl FnMut() -> bool) -> bool {
    comes_true_within(TIMEOUT, is_so)
}

/// Does the same with another time limit.
pub fn comes_true_within(limit: Duration, mut is_so: impl FnMut() -> bool) -> bool {
    let begin = Instant::now();
    while !is_so() {
        if begin.elapsed() > limit {
            return false;
        }
        // A check costs CPU time, which the other tests need. So a long wait checks less often.
        std::thread::sleep((begin.elapsed() / 10).clamp(Duration::from_millis(10), Duration::from_millis(200)));
    }
    true
}

/// The id of a user without any rights.
pub const NOBODY: u32 = 65_534;

/// Returns the resident memory of a process, in KiB.
pub fn resident(pid: u32) -> u64 {
    memory(pid, "VmRSS:")
}

/// Returns the most memory that a process has had resident, in KiB.
pub fn peak_resident(pid: u32) -> u64 {
    memory(pid, "VmHWM:")
}

fn memory(pid: u32, field: &str) -> u64 {
    let status = std::fs::read_to_string(format!("/proc/{pid}/status")).expect("it runs");
    let line = status.lines().find_map(|line| line.strip_prefix(field)).expect("Linux says so");
    line.trim().trim_end_matches(" kB").parse().expect("it is a number")
}

/// Returns the number in an environment variable, or the default if the variable is not set.
pub fn number_from(variable: &str, default: u64) -> u64 {
    let parse = |text: String| text.parse().unwrap_or_else(|_| panic!("{variable} is not a number: {text}"));
    std::env::var(variable).map_or(default, parse)
}

pub fn put(key: &str, value: &str) -> Request {
    Request::new(axum::http::Method::PUT, format!("/v1/kv/{key}")).bytes(value.to_owned())
}

/// Returns a task that runs a shell script.
pub fn shell(script: &str) -> NewTask {
    let command = ["sh", "-c", script].map(str::to_owned).into();
    NewTask::new(exec::KIND, &Exec { command, ..Exec::default() })
}

pub fn runtime() -> tokio::runtime::Runtime {
    tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build().expect("a runtime")
}

/// A process of the binary. It is killed when this is dropped, so also when a test fails.
pub struct Running(pub Child);

impl Drop for Running {
    fn drop(&mut self) {
        // It may have ended already.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

impl Running {
    /// Starts `tenure dev` and waits until its context file exists.
    pub fn dev(args: &[&str], context: &Path) -> Self {
        let dev = command(&[&["dev"], args].concat(), context).stdout(Stdio::null()).stderr(Stdio::null()).spawn();
        let dev = Self(dev.expect("the binary is there"));
        assert!(comes_true(|| has_context(context)), "it does not become ready");
        dev
    }

    pub fn pid(&self) -> Pid {
        Pid::from_raw(i32::try_from(self.0.id()).expect("process numbers are small"))
    }

    pub fn signal(&self, signal: Signal) {
        kill(self.pid(), signal).expect("it runs");
    }

    /// Waits for the end of the process. Returns the exit code, or `None` if a signal ended it.
    #[track_caller]
    pub fn code(&mut self) -> Option<i32> {
        drop(self.0.stdin.take());
        // Some processes run a whole job, so they get several timeouts.
        let has_ended = (0..5).any(|_| comes_true(|| self.0.try_wait().expect("it is our child").is_some()));
        assert!(has_ended, "the process does not end");
        self.0.wait().expect("it ends").code()
    }
}

/// Returns true if a context directory names a cluster on this machine.
pub fn has_context(folder: &Path) -> bool {
    let files = std::fs::read_dir(folder).into_iter().flatten().flatten();
    files.map(|file| file.file_name()).any(|name| {
        let name = name.to_string_lossy();
        name.starts_with("context-") && name.ends_with(".json")
    })
}

/// Runs the binary to its end, with a context directory of its own.
pub fn tenure(args: &[&str], context: &Path) -> Output {
    command(args, context).output().expect("the binary is there")
}

/// Returns a command for the binary that ignores the settings of this machine.
pub fn command(args: &[&str], context: &Path) -> Command {
    command_of(Path::new(BINARY), args, context)
}

/// Returns the same command for a binary of another release.
pub fn command_of(program: &Path, args: &[&str], context: &Path) -> Command {
    let mut command = privileges::command(program);
    command
        .args(args)
        .env("TENURE_CONTEXT", context)
        .env("NO_COLOR", "1")
        .env_remove("TENURE_NODES")
        .env_remove("TENURE_TOKEN")
        .env_remove("TENURE_CA")
        .env_remove("TENURE_CONFIG");
    command
}

pub const BINARY: &str = env!("CARGO_BIN_EXE_tenure");

/// The limit for all waits. A busy machine may need this long for a step that takes a second on an idle one.
pub const TIMEOUT: Duration = Duration::from_mins(1);
