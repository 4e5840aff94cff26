//! A test cluster of real processes, each of which runs the application's binary.
//!
//! The *testbed* of the crate `harness` owns the processes and carries out the faults. It is wrapped in `Supervised`,
//! from which each method of `ProcessCluster` borrows it.

mod builder;
mod directory;
mod supervised;

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use tenure_api::cluster::status;
use tenure_api::types::{Role, Status};
use tenure_harness::ProxyState;
use tenure_harness::chaos::{Chaos, Target as _, Timeline, names};
use tenure_protocol::Profile;
use tenure_sdk::client::Client;
use tenure_sdk::error::StartError;
use tenure_sdk::remote::ClientSettings;

pub use self::builder::ProcessBuilder;
use self::supervised::{Borrowed, RETURNED, Supervised};
use super::chaos::{self, Caller};

/// A cluster of copies of your program, which a test can kill, freeze and partition.
///
/// The program calls [`configure_from_env`](crate::Builder::configure_from_env) on the builder of its node, which picks
/// up its addresses and its data directory. Nodes are numbered from zero, and node 0 is named `n1`.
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
/// A copy that exits because of a fault, such as a leader that has lost its leadership, is restarted, with a warning
/// if it has exited with a failure. Any other exit fails the test, and so does an abort, an uncaught assertion or an
/// exit that follows a panic, even during a fault. A fault explains an exit if it freezes the copy, disturbs its
/// proxies or leaves it without a quorum, and for six seconds afterwards, or 30 with `Profile::WAN`. Panics and
/// assertions are recognised in the log, by the standard messages of Rust, Go, Python, Java and Node.js.
///
/// A test that fails shows the faults in their order, and the directory with the logs. The logs stay under
/// `target/tmp` until the test runs again. After a panic, the data directories stay, too.
///
/// # Panics
///
/// A method panics if no node has the given number. Dropping the cluster panics if a copy has failed, and the test has
/// neither got an error about that nor killed or restarted that node since.
pub struct ProcessCluster {
    testbed: Supervised,
    timeline: Timeline,
    client: Client,
    secret_file: Option<PathBuf>,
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
        let (links, profile) = self.testbed.with(|testbed| (testbed.processes.links(), testbed.rules.profile));
        connect(&links, profile, self.secret_file.as_deref()).await
    }

    /// Returns the number of nodes, including stopped ones.
    #[must_use]
    pub fn nodes(&self) -> usize {
        self.testbed.with(|testbed| testbed.processes.len())
    }

    /// Waits until a running node is master, and returns its number. Cancellation safe.
    ///
    /// # Panics
    ///
    /// If there is none within the [timeout](ProcessBuilder::timeout), for example without a quorum.
    pub async fn master(&self) -> usize {
        let timeout = self.testbed.with(|testbed| testbed.rules.timeout);
        let deadline = tokio::time::Instant::now() + timeout;
        loop {
            assert!(tokio::time::Instant::now() < deadline, "no node has become master within {timeout:?}");
            for index in self.testbed.with(|testbed| testbed.running()) {
                let status = tenure_harness::ask::<Status>(self.http_address(index), &status::STATUS.path(())).await;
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
        let address = self.testbed.with(|testbed| testbed.ports(index).get(variable).copied());
        address.unwrap_or_else(|| panic!("the cluster was started without `.port({variable:?})`"))
    }

    /// Returns the address of a node's HTTP API and web UI.
    #[must_use]
    pub fn http_address(&self, index: usize) -> SocketAddr {
        self.testbed.with(|testbed| testbed.processes.http(index))
    }

    /// Returns the process id of a node, or `None` if the test has stopped it.
    #[must_use]
    pub fn pid(&self, index: usize) -> Option<u32> {
        self.testbed.with(|testbed| testbed.processes.pid(index))
    }

    /// Returns the file with all that a node has written to stdout and stderr, also before restarts.
    #[must_use]
    pub fn log_file(&self, index: usize) -> PathBuf {
        self.testbed.with(|testbed| testbed.processes.log(index))
    }

    /// Returns the data directory of a node.
    #[must_use]
    pub fn data_dir(&self, index: usize) -> PathBuf {
        self.testbed.with(|testbed| testbed.processes.data_directory(index))
    }

    /// Returns the record of the faults that schedules inject. Get it before [`run`](Self::run) if the workload reads
    /// it.
    ///
    /// ```no_run
    /// # use tenure::testing::ProcessCluster;
    /// # fn example(cluster: ProcessCluster, mut dropped_calls: Vec<u64>) {
    /// // A crash may cut a request off, but a deployment must not.
    /// let faults = cluster.timeline().faults();
    /// dropped_calls.retain(|call| !faults.iter().any(|it| it.fault.is_crash() && it.calls.contains(call)));
    /// assert!(dropped_calls.is_empty());
    /// # }
    /// ```
    #[must_use]
    pub fn timeline(&self) -> Timeline {
        self.timeline.clone()
    }
}

/// # Inject faults
impl ProcessCluster {
    /// Runs a workload under a schedule of faults, and returns when the cluster has recovered from the last one.
    ///
    /// `workload` is called again and again, with the numbers 0, 1, 2 and so on, and its last call may finish. It
    /// should do one operation and note the outcome. Errors are normal during faults, so check the outcomes afterwards.
    /// The schedule runs on its own thread, so the workload may block.
    ///
    /// Faults that the test has injected by hand remain, and the schedule leaves stopped and paused nodes alone.
    ///
    /// # Errors
    ///
    /// [`StartError`] if a process crashes, exits without a fault or fails to shut down, if the cluster does not
    /// recover in time, if the workload hangs, or if none of the schedule's faults is possible.
    pub async fn run(&mut self, chaos: Chaos, workload: impl AsyncFnMut(u64)) -> Result<(), StartError> {
        self.run_beside(chaos, |caller| caller.repeat(workload)).await
    }

    /// Does the same as [`run`](Self::run), but keeps `concurrency` calls in progress, so that work continues while
    /// some calls wait for the victim of a fault. Returns the outcomes of all calls, each at the index of its number.
    /// The calls share one task, so they must not block.
    ///
    /// # Errors
    ///
    /// See [`run`](Self::run).
    ///
    /// # Panics
    ///
    /// If `concurrency` is zero.
    pub async fn run_concurrently<O>(
        &mut self,
        chaos: Chaos,
        concurrency: usize,
        workload: impl AsyncFn(u64) -> O,
    ) -> Result<Vec<O>, StartError> {
        assert!(concurrency > 0, "a workload needs a concurrency of at least 1");
        self.run_beside(chaos, |caller| caller.repeat_concurrently(concurrency, workload)).await
    }

    async fn run_beside<F: Future>(
        &mut self,
        chaos: Chaos,
        work: impl FnOnce(Caller) -> F,
    ) -> Result<F::Output, StartError> {
        let testbed = self.testbed.take().expect(RETURNED);
        chaos::run(testbed, |testbed| self.testbed.put_back(testbed), chaos, work).await
    }

    /// Kills a node with SIGKILL, and waits until its process has ended.
    pub fn kill(&mut self, index: usize) {
        self.note_and_borrow("kill", index).get().kill(&[index]);
    }

    /// Sends SIGTERM to a node, and waits until its process has ended.
    ///
    /// # Errors
    ///
    /// [`StartError`] if the process panics or exits with an error. Also if it takes longer than the
    /// [timeout](ProcessBuilder::timeout), and then it is killed.
    #[doc(alias = "stop")]
    pub async fn shutdown(&mut self, index: usize) -> Result<(), StartError> {
        self.note_and_borrow("shut down", index).get().shutdown(index).await.map_err(StartError::new)
    }

    /// Freezes a node with SIGSTOP, until it is [resumed](Self::resume).
    #[doc(alias = "freeze")]
    pub fn pause(&mut self, index: usize) {
        self.note_and_borrow("pause", index).get().pause(index);
    }

    /// Lets a paused node continue.
    pub fn resume(&mut self, index: usize) {
        self.note_and_borrow("resume", index).get().resume(index);
    }

    /// Kills a node and deletes its data directory, as if its machine were lost. After a [restart](Self::restart), it
    /// joins as a new node.
    ///
    /// # Errors
    ///
    /// [`StartError`] if the directory cannot be deleted.
    pub fn wipe(&mut self, index: usize) -> Result<(), StartError> {
        self.note_and_borrow("wipe", index).get().kill(&[index]);
        self.testbed.borrow().get().processes.wipe(index).map_err(failed)
    }

    /// Starts a node again, with its addresses and its data. A node that is running is [shut down](Self::shutdown)
    /// first.
    ///
    /// If no other fault is left, this waits until all nodes are ready. Otherwise it waits until this node responds.
    ///
    /// # Errors
    ///
    /// [`StartError`] if the shutdown fails, if a process exits, or if the wait takes too long.
    pub async fn restart(&mut self, index: usize) -> Result<(), StartError> {
        self.note_and_borrow("restart", index).get().restart(index).await.map_err(StartError::new)
    }

    /// [Restarts](Self::restart) a node with another binary, to rehearse a deployment. Later restarts use it, too. It
    /// returns when the new process has stayed up for three seconds.
    ///
    /// # Errors
    ///
    /// See [`restart`](Self::restart).
    pub async fn restart_with(&mut self, index: usize, program: impl Into<PathBuf>) -> Result<(), StartError> {
        let program = located(program.into());
        self.note_and_borrow(&format!("deploy {} to", program.display()), index)
            .get()
            .processes
            .set_program(index, program);
        self.restart(index).await?;
        self.testbed.borrow().get().await_stability().await.map_err(StartError::new)
    }

    /// Starts one more copy of the original program, and returns its number. It waits like [`restart`](Self::restart).
    ///
    /// # Errors
    ///
    /// See [`restart`](Self::restart).
    pub async fn add_node(&mut self) -> Result<usize, StartError> {
        self.note_and_borrow("add", self.nodes()).get().add_node().await.map_err(StartError::new)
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
        self.testbed.borrow().get().partition(&groups).unwrap_or_else(|error| panic!("{}", error.message));
    }

    /// Ends all partitions.
    ///
    /// # Panics
    ///
    /// If the directory of the test cannot be written.
    pub fn heal(&mut self) {
        self.timeline.note("heal");
        self.testbed.borrow().get().heal().unwrap_or_else(|error| panic!("{}", error.message));
    }

    /// Disturbs or restores the connections of one copy through its [proxies](ProcessBuilder::proxy).
    ///
    /// # Panics
    ///
    /// If the cluster has no proxy.
    #[track_caller]
    pub fn set_proxies(&mut self, index: usize, state: ProxyState) {
        assert!(self.testbed.with(|testbed| testbed.has_proxies()), "the cluster was started without `.proxy(..)`");
        self.note_and_borrow(&format!("set to {state:?} the proxies of"), index).get().set_proxies(index, state);
    }

    /// Ends all faults: heals partitions, opens proxies, resumes paused nodes and restarts stopped ones. Waits until
    /// all are ready.
    ///
    /// # Errors
    ///
    /// [`StartError`] if a process has crashed or has exited without a fault, or if the wait takes too long.
    pub async fn recover(&mut self) -> Result<(), StartError> {
        self.timeline.note("recover");
        self.testbed.borrow().get().recover().await.map_err(StartError::new)
    }

    /// Notes an action in the timeline, and returns the testbed that carries it out.
    fn note_and_borrow(&mut self, action: &str, index: usize) -> Borrowed<'_> {
        self.timeline.note(format_args!("{action} {}", names(&[index])));
        self.testbed.borrow()
    }
}

impl Drop for ProcessCluster {
    fn drop(&mut self) {
        let Some(mut testbed) = self.testbed.take() else { return };
        let panic = testbed.final_failure().filter(|_| !std::thread::panicking());
        let processes = &mut testbed.processes;
        processes.kill_all();
        if !std::thread::panicking() && panic.is_none() {
            (0..processes.len()).for_each(|index| drop(processes.wipe(index)));
        }
        testbed.timeline.print_seed();
        print_logs(processes.folder());
        if let Some(panic) = panic {
            panic!("{panic}");
        }
    }
}

impl std::fmt::Debug for ProcessCluster {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ProcessCluster").field("nodes", &self.nodes()).finish_non_exhaustive()
    }
}

async fn connect(links: &[SocketAddr], profile: Profile, secret_file: Option<&Path>) -> Result<Client, StartError> {
    let nodes = links.iter().map(ToString::to_string).collect();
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

fn failed(error: tenure_harness::StartError) -> StartError {
    StartError::new(error.into())
}

const CLUSTER: &str = "test";

/// Interval between two checks for a master.
const POLL: Duration = Duration::from_millis(10);
