//! A test cluster of real processes, each of which runs the application's binary.

mod builder;
mod directory;

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use api::diagnostic::{Code, Diagnostic};
use api::types::Role;
use harness::Processes;
use harness::chaos::{Chaos, Round, names};
use protocol::Profile;
use sdk::client::Client;
use sdk::error::StartError;
use sdk::remote::ClientSettings;

pub use self::builder::ProcessBuilder;
use super::chaos::{self, Target};
use super::timeline::Timeline;

/// A cluster of copies of your program, which a test can kill, freeze and partition.
///
/// The program calls [`configure_from_env`](crate::Builder::configure_from_env) on the builder of its node, which picks up
/// its addresses and its data directory. Nodes are numbered from zero, and node 0 is named `n1`.
///
/// ```no_run
/// # use std::time::Duration;
/// use tenure::testing::{Chaos, ProcessCluster};
///
/// # async fn example() -> Result<(), Box<dyn std::error::Error>> {
/// let mut cluster = ProcessCluster::builder("target/debug/shop").start().await?;
/// let (client, mut orders) = (cluster.client(), Vec::new());
/// let place_order = async |number: u64| orders.extend(client.submit_raw("order", number.to_string()).await);
/// cluster.run(Chaos::lasting(Duration::from_secs(30)), place_order).await?;
/// for order in orders {
///     order.result().await?; // every acknowledged order is completed
/// }
/// # Ok(()) }
/// ```
///
/// The processes and their children end when the cluster is dropped, and also if the test process is interrupted or
/// killed. Only a process that leaves its process group, as a daemon does, can outlive the test.
///
/// A test that fails shows the faults in their order, and the directory with the logs. The logs stay under
/// `target/tmp` until the test runs again. After a panic, the data directories stay, too.
///
/// # Panics
///
/// A method panics if no node has the given number.
pub struct ProcessCluster {
    processes: Processes,
    client: Client,
    profile: Profile,
    secret_file: Option<PathBuf>,
    timeout: Duration,
    timeline: Timeline,
}

/// # Observe the cluster
impl ProcessCluster {
    /// Returns a client outside of the cluster. It reaches all nodes that the cluster was started with, whatever is
    /// partitioned, and keeps working when they restart.
    #[must_use]
    pub fn client(&self) -> Client {
        self.client.clone()
    }

    /// Connects another client, which has its own sessions and also reaches the nodes that were added so far.
    ///
    /// # Errors
    ///
    /// [`StartError`] if the secret cannot be read, or if the system has no thread left.
    pub async fn connect(&self) -> Result<Client, StartError> {
        connect(&self.processes, self.profile, self.secret_file.as_deref()).await
    }

    /// Returns the number of nodes, including stopped ones.
    #[must_use]
    pub fn nodes(&self) -> usize {
        self.processes.len()
    }

    /// Waits until a running node is master, and returns its number. Cancellation safe.
    ///
    /// # Panics
    ///
    /// If there is none within the [timeout](ProcessBuilder::timeout), for example without a quorum.
    pub async fn master(&self) -> usize {
        let deadline = tokio::time::Instant::now() + self.timeout;
        loop {
            assert!(tokio::time::Instant::now() < deadline, "no node has become master within {:?}", self.timeout);
            for index in (0..self.nodes()).filter(|index| !self.processes.is_paused(*index)) {
                let status = self.processes.status(index).await;
                if status.is_some_and(|status| status.role == Role::Leader && status.master_is_fresh) {
                    return index;
                }
            }
            tokio::time::sleep(POLL).await;
        }
    }

    /// Returns the address of the program's own server, whose port it gets in this environment variable.
    ///
    /// # Panics
    ///
    /// If the variable was not given to [`ProcessBuilder::port`].
    #[must_use]
    #[track_caller]
    pub fn address(&self, index: usize, variable: &str) -> SocketAddr {
        let address = self.processes.application_address(index, variable);
        address.unwrap_or_else(|| panic!("the cluster was started without `.port({variable:?})`"))
    }

    /// Returns the address of a node's HTTP API and web UI.
    #[must_use]
    pub fn http_address(&self, index: usize) -> SocketAddr {
        self.processes.http(index)
    }

    /// Returns the process id of a node, or `None` if the test has stopped it.
    #[must_use]
    pub fn pid(&self, index: usize) -> Option<u32> {
        self.processes.pid(index)
    }

    /// Returns the file with all that a node has written to stdout and stderr, also before restarts.
    #[must_use]
    pub fn log_file(&self, index: usize) -> PathBuf {
        self.processes.log(index)
    }

    /// Returns the data directory of a node.
    #[must_use]
    pub fn data_dir(&self, index: usize) -> PathBuf {
        self.processes.data_directory(index)
    }
}

/// # Inject faults
impl ProcessCluster {
    /// Runs a workload under a schedule of faults, and returns when the cluster has recovered from the last one.
    ///
    /// `workload` is called again and again, with the numbers 0, 1, 2 and so on, and its last call may finish. It should
    /// do one operation and note the outcome. Errors are normal during faults, so check the outcomes afterwards.
    ///
    /// # Errors
    ///
    /// [`StartError`] if a process exits by itself, if the cluster does not recover in time, or if the workload hangs.
    pub async fn run(&mut self, chaos: Chaos, workload: impl AsyncFnMut(u64)) -> Result<(), StartError> {
        let schedule = chaos.schedule(self.nodes(), self.profile);
        chaos::run(self, schedule, workload).await
    }

    /// Kills a node with SIGKILL, and waits until its process has ended.
    pub fn kill(&mut self, index: usize) {
        self.note("kill", index);
        self.processes.kill(index);
    }

    /// Sends SIGTERM to a node, and waits until its process has ended.
    ///
    /// # Errors
    ///
    /// [`StartError`] if that takes longer than the [timeout](ProcessBuilder::timeout). The process is then killed.
    #[doc(alias = "stop")]
    pub async fn shutdown(&mut self, index: usize) -> Result<(), StartError> {
        self.note("shut down", index);
        self.shut_down(index).await
    }

    /// Freezes a node with SIGSTOP, until it is [resumed](Self::resume).
    #[doc(alias = "freeze")]
    pub fn pause(&mut self, index: usize) {
        self.note("pause", index);
        self.processes.pause(index);
    }

    /// Lets a paused node continue.
    pub fn resume(&mut self, index: usize) {
        self.note("resume", index);
        self.processes.resume(index);
    }

    /// Kills a node and deletes its data directory, as if its machine were lost. After a [restart](Self::restart), it
    /// joins as a new node.
    ///
    /// # Errors
    ///
    /// [`StartError`] if the directory cannot be deleted.
    pub fn wipe(&mut self, index: usize) -> Result<(), StartError> {
        self.note("wipe", index);
        self.processes.wipe(index).map_err(failed)
    }

    /// Starts a node again, with its addresses and its data. A node that is running is [shut down](Self::shutdown) first.
    ///
    /// If no other fault is left, this waits until all nodes are ready. Otherwise it waits until this node answers.
    ///
    /// # Errors
    ///
    /// [`StartError`] if a process exits, or if the wait takes too long.
    pub async fn restart(&mut self, index: usize) -> Result<(), StartError> {
        self.note("restart", index);
        self.shut_down(index).await?;
        self.processes.restart(index).map_err(failed)?;
        self.processes.started(index, self.timeout).await.map_err(failed)
    }

    /// [Restarts](Self::restart) a node with another binary, to rehearse a deployment. Later restarts use it, too.
    ///
    /// # Errors
    ///
    /// See [`restart`](Self::restart).
    pub async fn restart_with(&mut self, index: usize, program: impl Into<PathBuf>) -> Result<(), StartError> {
        let program = located(program.into());
        self.note(&format!("deploy {} to", program.display()), index);
        self.processes.set_program(index, program);
        self.restart(index).await
    }

    /// Starts one more copy of the original program, and returns its number. It waits like [`restart`](Self::restart).
    ///
    /// # Errors
    ///
    /// See [`restart`](Self::restart).
    pub async fn add_node(&mut self) -> Result<usize, StartError> {
        self.note("add", self.nodes());
        let index = self.processes.add_node().map_err(failed)?;
        self.processes.started(index, self.timeout).await.map(|()| index).map_err(failed)
    }

    /// Interrupts all of Tenure's traffic between these groups of nodes, until [`heal`](Self::heal). Connections stall
    /// without an error, as they do behind a broken cable. Nodes in no group keep all their links.
    ///
    /// Clients, and connections that the program opens itself, such as to its database, are not affected.
    ///
    /// # Panics
    ///
    /// If the directory of the test cannot be written.
    pub fn partition<const GROUPS: usize>(&mut self, groups: [&[usize]; GROUPS]) {
        self.timeline.note(format_args!("partition {}", groups.map(names).join(" | ")));
        self.processes.partition(&groups).unwrap_or_else(|error| panic!("{error}"));
    }

    /// Ends all partitions.
    ///
    /// # Panics
    ///
    /// If the directory of the test cannot be written.
    pub fn heal(&mut self) {
        self.timeline.note("heal");
        self.processes.heal().unwrap_or_else(|error| panic!("{error}"));
    }

    /// Ends all faults: heals partitions, resumes paused nodes and restarts stopped ones. Waits until all are ready.
    ///
    /// # Errors
    ///
    /// [`StartError`] if a process has exited by itself, or if the wait takes too long.
    pub async fn recover(&mut self) -> Result<(), StartError> {
        self.timeline.note("recover");
        Target::recover(self).await
    }

    async fn shut_down(&mut self, index: usize) -> Result<(), StartError> {
        if self.processes.shut_down(index, self.timeout).await {
            return Ok(());
        }
        let why = format!("{} has not exited within {:?} after SIGTERM", names(&[index]), self.timeout);
        Err(StartError::new(Diagnostic::new(Code::Fatal, why)))
    }

    /// Fails if a process has exited without an order of the test.
    fn check_alive(&mut self) -> Result<(), StartError> {
        let ended = (0..self.nodes()).find_map(|index| Some((index, self.processes.ended(index)?)));
        let Some((index, (status, log))) = ended else { return Ok(()) };
        let why = format!("{} has exited by itself ({status})", names(&[index]));
        self.timeline.note(&why);
        Err(StartError::new(log.into_iter().fold(Diagnostic::new(Code::Fatal, why), Diagnostic::cause)))
    }

    fn note(&self, fault: &str, index: usize) {
        self.timeline.note(format_args!("{fault} {}", names(&[index])));
    }
}

impl Target for ProcessCluster {
    fn timeline(&self) -> &Timeline {
        &self.timeline
    }

    async fn inject(&mut self, round: &Round) -> Result<(), StartError> {
        self.check_alive()?;
        self.processes.inject(round, self.timeout).await.map_err(failed)
    }

    async fn recover(&mut self) -> Result<(), StartError> {
        self.check_alive()?;
        self.processes.recover().map_err(failed)?;
        self.processes.ready(self.timeout).await.map_err(failed)
    }
}

impl Drop for ProcessCluster {
    fn drop(&mut self) {
        self.processes.kill_all();
        if !std::thread::panicking() {
            (0..self.nodes()).for_each(|index| drop(self.processes.wipe(index)));
        }
        self.timeline.print();
        print_logs(self.processes.folder());
    }
}

impl std::fmt::Debug for ProcessCluster {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ProcessCluster").field("nodes", &self.nodes()).finish_non_exhaustive()
    }
}

async fn connect(processes: &Processes, profile: Profile, secret_file: Option<&Path>) -> Result<Client, StartError> {
    let nodes = processes.links().iter().map(ToString::to_string).collect();
    let settings = ClientSettings { cluster: CLUSTER.into(), nodes, profile, insecure: false };
    match secret_file {
        Some(file) => Client::connect_with_secret(settings, file).await,
        None => Client::connect_with(settings).await,
    }
}

fn print_logs(directory: &Path) {
    eprintln!("the logs of the nodes are in {}", directory.display());
}

/// Makes a relative path absolute, because the processes may have another working directory. A name that is no file
/// here is left to `PATH`.
fn located(program: PathBuf) -> PathBuf {
    if program.is_file() { std::path::absolute(&program).unwrap_or(program) } else { program }
}

fn failed(error: harness::StartError) -> StartError {
    StartError::new(error.into())
}

const CLUSTER: &str = "test";

/// Interval between two checks for a master.
const POLL: Duration = Duration::from_millis(10);
