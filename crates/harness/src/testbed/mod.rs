//! A cluster of processes with the user's program in it, and the operations that inject faults into both.
//!
//! The user's program runs in one of two ways. Either it embeds the nodes, as in `ProcessCluster`, or one instance of
//! it runs beside each node, as in `tenure dev -- COMMAND`. Such an instance is a *sidecar*, which the public names
//! call a *copy*. It knows only its own node, and shares all faults with it, as if the two were on one machine. A
//! *plain node* is a `tenure node` process, which does not embed the user's program. A node and its sidecar have the
//! same index.
//!
//! Besides killing, freezing and partitioning processes, a test can disturb the *proxies* through which a program
//! reaches other services, such as its database. The `Wiring` of a program has these proxies, and the ports at which
//! the program listens.
//!
//! A *schedule* is a random series of faults (see `chaos`). It injects them through the trait `Target`, and tests that
//! inject faults by hand use the same operations.
//!
//! A program may exit because of a fault, for example when it loses its quorum, but any other exit fails the test. So
//! each operation that begins or ends a fault runs inside `changing`, which notes the programs that the fault affects.
//! Each wait calls `supervise`, which restarts those programs if they have exited, and returns an error for any other
//! exit. Both functions are in `supervisor`.
//!
//! The file has the public operations first, then the waits for readiness (`await_ready`), and then the single faults,
//! in the implementation of `Target`.

mod copies;
mod panics;
mod supervisor;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use nix::sys::signal::Signal;
use tenure_api::diagnostic::{Code, Diagnostic};
use tenure_platform::switches::Switches;
use tenure_protocol::{Profile, Revision};
use tenure_sdk::client::Client;
use tenure_sdk::error::Error;

use self::copies::Sidecar;
use self::supervisor::Supervision;
use crate::chaos::{self, Holder, ProcessId, Target, Timeline};
use crate::child::Child;
use crate::processes::{POLL, Processes};
use crate::wiring::Wiring;
use crate::{Application, ProxyState};

/// A cluster of processes under test.
#[derive(Debug)]
pub struct Testbed {
    /// The copies that run beside the nodes. This field comes first, so that they are dropped before `processes`, which
    /// may remove the directory of their logs.
    sidecars: Vec<Sidecar>,
    /// The nodes.
    pub processes: Processes,
    /// The settings.
    pub rules: Rules,
    /// The record of the faults.
    pub timeline: Timeline,
    /// The client with which a schedule finds the holders of locks.
    client: Option<Client>,
    /// The state that `supervise` keeps for each node.
    supervised: Vec<Supervision>,
    /// The nodes that were voters when the cluster was last seen ready.
    voters: Vec<usize>,
    /// The index of each node that has reported its id.
    index_by_node_id: BTreeMap<String, usize>,
    /// The time at which a program was last started after a fault.
    last_start: Option<Instant>,
    /// The first panic or assertion that must fail the test, until it is reported.
    panic: Option<String>,
}

/// The settings of a [`Testbed`].
#[derive(Clone, Copy, Debug)]
pub struct Rules {
    /// The timing profile of the nodes.
    pub profile: Profile,
    /// The time that a process may take to start, to recover or to shut down.
    pub timeout: Duration,
    /// True if a panic fails the test even if the program survives it.
    pub fails_on_panic: bool,
    /// True if a `tenure node` that has ended is started again.
    pub restarts_nodes: bool,
}

impl Testbed {
    /// Takes over nodes that are ready. To aim its faults at the holders of locks, a schedule needs a client that
    /// reaches all nodes.
    pub async fn new(processes: Processes, client: Option<Client>, rules: Rules, timeline: Timeline) -> Self {
        let (sidecars, supervised, client) = (Vec::new(), Vec::new(), client.map(|it| it.timeout(QUERY_TIMEOUT)));
        let (voters, index_by_node_id) = (Vec::from_iter(0..processes.settings.nodes), BTreeMap::new());
        let mut testbed = Self {
            sidecars,
            processes,
            rules,
            timeline,
            client,
            supervised,
            voters,
            index_by_node_id,
            last_start: None,
            panic: None,
        };
        testbed.supervise_new_nodes();
        testbed.learn_voters().await;
        testbed
    }

    /// Starts a copy of a program beside each node, and waits until all listen at their ports.
    ///
    /// # Errors
    ///
    /// If a copy cannot be started, exits, or takes too long.
    pub async fn start_copies(&mut self, program: PathBuf, application: &Application) -> Result<(), Diagnostic> {
        for index in 0..self.processes.len() {
            let mut sidecar = Sidecar::new(program.clone(), application.clone(), &self.processes, index)?;
            sidecar.start()?;
            // Write each later fault into the sidecar's log, too, where it appears between the program's own lines.
            self.timeline.mark_in(sidecar.log.clone());
            self.sidecars.push(sidecar);
        }
        self.await_ready().await
    }

    /// Starts one more node with the original program, and returns its index. It waits like [`Self::restart`].
    ///
    /// # Errors
    ///
    /// See [`Self::restart`].
    pub async fn add_node(&mut self) -> Result<usize, Diagnostic> {
        let index = self.processes.add_node()?;
        self.supervise_new_nodes();
        self.await_answer(index).await?;
        self.await_ready().await.map(|()| index)
    }

    /// Starts a node again, after shutting it down if it runs. Without other faults, waits until all nodes are ready.
    ///
    /// # Errors
    ///
    /// If the shutdown fails, if a process exits without a reason, or if the wait takes too long.
    pub async fn restart(&mut self, index: usize) -> Result<(), Diagnostic> {
        self.shutdown(index).await?;
        self.start(&[index]).await?;
        self.await_ready().await
    }

    /// Waits until the restarted programs have stayed up for a while.
    ///
    /// # Errors
    ///
    /// If a process exits without a reason, or does not become ready.
    pub async fn await_stability(&mut self) -> Result<(), Diagnostic> {
        while self.has_program()
            && let Some(left) = self.last_start.and_then(|start| STABLE_AFTER.checked_sub(start.elapsed()))
        {
            self.wait(left).await?;
            self.await_ready().await?;
        }
        Ok(())
    }

    /// Interrupts the network between these groups of nodes, in addition to earlier partitions.
    ///
    /// # Errors
    ///
    /// If the files that tell the nodes cannot be written.
    pub fn partition(&mut self, groups: &[&[usize]]) -> Result<(), Diagnostic> {
        Ok(self.changing(|testbed| testbed.processes.partition(groups))?)
    }

    /// Ends all partitions.
    ///
    /// # Errors
    ///
    /// If the files that tell the nodes cannot be removed.
    pub fn heal(&mut self) -> Result<(), Diagnostic> {
        Ok(self.changing(|testbed| testbed.processes.heal())?)
    }

    /// Ends all faults, and waits until all nodes are ready.
    ///
    /// # Errors
    ///
    /// If a process has exited without a reason, or if the wait takes too long.
    pub async fn recover(&mut self) -> Result<(), Diagnostic> {
        self.supervise()?;
        self.heal()?;
        let nodes = 0..self.processes.len();
        for index in nodes.clone() {
            // The test may have cancelled an operation in the middle of a shutdown.
            if self.is_shutting_down(index) {
                self.shutdown(index).await?;
            }
            self.set_proxies(index, ProxyState::Open);
            self.resume(index);
        }
        self.start(&Vec::from_iter(nodes.filter(|index| self.is_stopped(*index)))).await?;
        self.await_ready().await
    }

    /// Shuts down the copies that run beside the nodes, all together. It also ends the partitions and opens the
    /// proxies, because an interrupted schedule leaves its fault in place, and a correct copy may wait for its end.
    ///
    /// # Errors
    ///
    /// If one of them has failed before, or now hangs, panics or fails.
    pub async fn shut_down_copies(&mut self) -> Result<(), Diagnostic> {
        // An earlier failure is returned only at the end, so that the copies are shut down in any case.
        let (earlier, copies) = (self.supervise(), Vec::from_iter(0..self.sidecars.len()));
        self.begin_shutdowns(&copies);
        for sidecar in &self.sidecars {
            sidecar.wiring.proxy_state.send_replace(ProxyState::Open);
        }
        let healed = self.processes.heal().map_err(Diagnostic::from);
        let verdict = self.await_shutdowns(&copies).await;
        // Record that the test has stopped these programs, so that `supervise` does not take that for an exit.
        copies.into_iter().for_each(|index| self.forget_program(index));
        earlier.and(verdict).and(healed)
    }

    /// Returns the address of each port of a node's program, by its environment variable.
    #[must_use]
    pub fn ports(&self, index: usize) -> BTreeMap<&str, SocketAddr> {
        self.wiring(index).ports().collect()
    }

    /// Returns the file with the output of a node's program.
    #[must_use]
    pub fn program_log(&self, index: usize) -> PathBuf {
        self.sidecars.get(index).map_or_else(|| self.processes.log(index), |sidecar| sidecar.log.clone())
    }

    /// Returns true unless the cluster consists of plain nodes.
    #[must_use]
    pub fn has_program(&self) -> bool {
        !self.sidecars.is_empty() || self.processes.settings.application.is_some()
    }

    /// Returns the process of the user's program at a node. It is `None` while the test has stopped it.
    fn program(&mut self, index: usize) -> Option<&mut Child> {
        match self.sidecars.get_mut(index) {
            Some(sidecar) => sidecar.child.as_mut(),
            None => {
                self.processes.nodes[index].child.as_mut().filter(|_| self.processes.settings.application.is_some())
            }
        }
    }

    /// Returns the ports and the proxies of a node's program.
    fn wiring(&self, index: usize) -> &Wiring {
        self.sidecars.get(index).map_or(&self.processes.nodes[index].wiring, |sidecar| &sidecar.wiring)
    }

    fn is_stopped(&self, index: usize) -> bool {
        self.processes.nodes[index].child.is_none()
    }

    /// Waits until all running nodes are ready. While another fault lasts, they only have to respond.
    async fn await_ready(&mut self) -> Result<(), Diagnostic> {
        let began = Instant::now();
        loop {
            self.supervise()?;
            let Some(index) = self.first_unready().await else {
                self.learn_voters().await;
                return self.supervise();
            };
            if began.elapsed() > self.rules.timeout {
                return Err(self.not_ready(index).await);
            }
            tokio::time::sleep(POLL).await;
        }
    }

    /// Asks the nodes for their ids and for the voters, which change when the cluster replaces a lost one.
    async fn learn_voters(&mut self) {
        let mut voter_ids = None;
        for index in self.running() {
            if self.has_quorum(index)
                && let Some(status) = self.processes.status(index).await
            {
                if status.master_is_fresh && status.voters.contains(&status.node) {
                    voter_ids = Some(status.voters);
                }
                self.index_by_node_id.insert(status.node, index);
            }
        }
        let indexes = |ids: Vec<String>| -> Option<Vec<usize>> {
            ids.iter().map(|id| self.index_by_node_id.get(id).copied()).collect()
        };
        // Keep the previous voters unless a voter has responded, and the index of every voter is known.
        if let Some(voters) = voter_ids.and_then(indexes) {
            self.voters = voters;
        }
    }

    /// Returns the first running node that `await_ready` must still wait for.
    async fn first_unready(&mut self) -> Option<usize> {
        let has_fault = self.processes.has_fault();
        for index in self.running() {
            // Skip a node without a quorum, because its program may be unable to start. Also skip a plain node that has
            // ended and will not be restarted.
            if !self.has_quorum(index) || self.is_left_down(index) {
                continue;
            }
            let is_node_up = match has_fault {
                true => self.processes.status(index).await.is_some(),
                false => self.processes.is_ready(index).await,
            };
            // The program must be running, too, and must listen at all its ports.
            if !is_node_up || self.is_restarting(index) || self.wiring(index).closed_port().await.is_some() {
                return Some(index);
            }
        }
        None
    }

    /// Returns the error for a node that has not become ready in time, or whose sidecar does not listen at a port.
    async fn not_ready(&mut self, index: usize) -> Diagnostic {
        let port = self.wiring(index).closed_port().await.filter(|_| !self.sidecars.is_empty());
        let Some(port) = port else { return self.processes.not_ready(index, self.rules.timeout).await.into() };
        let why = format!("does not listen at its port {port} after {:?}", self.rules.timeout);
        self.failure(index, &why)
    }

    /// Gives a node that was just started some time to respond, and then starts the copy beside it. If the node has no
    /// quorum, `await_ready` skips it, so this also waits for the program's ports.
    async fn await_answer(&mut self, index: usize) -> Result<(), Diagnostic> {
        let began = Instant::now();
        let is_in_time = || began.elapsed() < FIRST_RESPONSE_TIMEOUT;
        let has_answered = async |testbed: &Self| {
            let status = testbed.processes.status(index).await;
            // Without sidecars, any response is enough. A sidecar should not start before its node has found the
            // master, unless the faults leave the node without a quorum.
            status.is_some_and(|it| it.master_is_fresh || testbed.sidecars.is_empty() || !testbed.has_quorum(index))
        };
        while is_in_time() && !has_answered(self).await {
            self.supervise()?;
            tokio::time::sleep(POLL).await;
        }
        if let Some(sidecar) = self.sidecars.get_mut(index) {
            sidecar.start()?;
        }
        while is_in_time() && !self.has_quorum(index) && self.wiring(index).closed_port().await.is_some() {
            self.supervise()?;
            tokio::time::sleep(POLL).await;
        }
        Ok(())
    }

    /// Finds the nodes of holders, and removes those that cannot be the user's program.
    fn locate(&self, holders: &mut Vec<Holder>) {
        // Finding the sidecar of a process reads the table of all processes, so it is done once for each.
        let mut sidecars = BTreeMap::new();
        holders.retain_mut(|holder| match holder.process {
            ProcessId::Node(host) => {
                holder.node = self.index_by_node_id.get(&host.node.to_string()).copied();
                holder.node.is_some()
            }
            ProcessId::Client(pid) => {
                let find = |pid| self.sidecars.iter().position(|sidecar| sidecar.includes(pid));
                holder.node = *sidecars.entry(pid).or_insert_with(|| pid.and_then(find));
                !self.sidecars.is_empty()
            }
        });
    }

    /// Returns an error about the program of a node, with the end of its log.
    fn failure(&mut self, index: usize, what: &str) -> Diagnostic {
        let error = Diagnostic::new(Code::Fatal, format!("{} {what}", self.program_name(index)));
        let log = self.program(index).map(|child| child.last_lines()).unwrap_or_default();
        log.into_iter().fold(error, Diagnostic::cause)
    }

    /// Returns a text about the program of a node, followed by the end of its log.
    fn with_log(&mut self, index: usize, what: &str) -> String {
        let failure = self.failure(index, what);
        failure.causes.iter().fold(failure.message.clone(), |text, line| format!("{text}\n    {line}"))
    }

    fn program_name(&self, index: usize) -> String {
        let label = self.processes.label(index);
        if self.sidecars.is_empty() { label.to_owned() } else { format!("the program on {label}") }
    }
}

impl Target for Testbed {
    fn timeline(&self) -> &Timeline {
        &self.timeline
    }

    fn profile(&self) -> Profile {
        self.rules.profile
    }

    fn running(&self) -> Vec<usize> {
        (0..self.processes.len())
            .filter(|index| !self.is_stopped(*index) && !self.processes.is_paused(*index))
            .collect()
    }

    async fn voters(&self) -> Vec<usize> {
        self.voters.clone()
    }

    async fn holders(&self) -> Result<Vec<Holder>, Error> {
        let Some(client) = &self.client else { return Ok(Vec::new()) };
        let mut holders = chaos::holders(client).await?;
        self.locate(&mut holders);
        Ok(holders)
    }

    async fn revision(&self) -> Result<Revision, Error> {
        let Some(client) = &self.client else { return Ok(Revision(0)) };
        Ok(client.status().await?.revision)
    }

    fn switches(&self, node: usize) -> Switches {
        Switches::new(self.processes.partition_directory(node))
    }

    fn kill(&mut self, nodes: &[usize]) {
        self.changing(|testbed| {
            for &index in nodes {
                // If the program has exited already, record that in the timeline before the kill hides it.
                testbed.note_missed_exit(index);
                testbed.program(index).into_iter().for_each(|child| child.signal(Signal::SIGKILL));
            }
            testbed.processes.kill_together(nodes);
            nodes.iter().for_each(|&index| testbed.forget_program(index));
        });
    }

    async fn shutdown(&mut self, node: usize) -> Result<(), Diagnostic> {
        // Stop the user's program with SIGTERM, and then the node. `kill` ends whatever is left, and records the stop.
        self.begin_shutdowns(&[node]);
        let verdict = self.await_shutdowns(&[node]).await;
        self.processes.shut_down(node, self.rules.timeout).await;
        self.kill(&[node]);
        verdict
    }

    async fn start(&mut self, nodes: &[usize]) -> Result<(), Diagnostic> {
        self.changing(|testbed| nodes.iter().try_for_each(|&index| testbed.processes.restart(index)))?;
        for &index in nodes {
            self.await_answer(index).await?;
            self.note_start(index);
        }
        Ok(())
    }

    fn pause(&mut self, node: usize) {
        self.changing(|testbed| {
            testbed.program(node).into_iter().for_each(Child::freeze_all);
            testbed.processes.pause(node);
        });
    }

    fn resume(&mut self, node: usize) {
        self.changing(|testbed| {
            testbed.program(node).into_iter().for_each(Child::resume_all);
            testbed.processes.resume(node);
        });
    }

    /// Interrupts or restores the network between two nodes.
    fn set_cut(&mut self, pair: (usize, usize), is_cut: bool) -> Result<bool, Diagnostic> {
        Ok(self.changing(|testbed| testbed.processes.set_cut(pair, is_cut))?)
    }

    fn has_proxies(&self) -> bool {
        self.wiring(0).has_proxies()
    }

    /// Returns the environment variable of a proxy to which the program has not connected at any node.
    fn unused_proxy(&self) -> Option<String> {
        let mut unused = self.wiring(0).unused_proxies();
        for index in 1..self.processes.len() {
            let also_unused = self.wiring(index).unused_proxies();
            unused.retain(|variable| also_unused.contains(variable));
        }
        unused.first().map(|variable| (*variable).to_owned())
    }

    fn set_proxies(&mut self, node: usize, state: ProxyState) -> ProxyState {
        self.changing(|testbed| testbed.wiring(node).proxy_state.send_replace(state))
    }

    async fn wait(&mut self, duration: Duration) -> Result<(), Diagnostic> {
        let began = Instant::now();
        while let Some(left) = duration.checked_sub(began.elapsed()) {
            tokio::time::sleep(left.min(SUPERVISE_EVERY)).await;
            self.supervise()?;
        }
        Ok(())
    }

    /// Keeps watching after the last fault. A program that the fault has broken may exit only some time after its
    /// restart, so it is *on probation* for a while. This waits until no program is on probation any more.
    async fn await_probation(&mut self) -> Result<(), Diagnostic> {
        while (0..self.supervised.len()).any(|index| self.is_on_probation(index)) {
            self.wait(SUPERVISE_EVERY).await?;
        }
        self.settle().await
    }

    /// Waits until the running nodes work, as far as the remaining faults allow. A timeout fails only a test that has a
    /// program.
    async fn settle(&mut self) -> Result<(), Diagnostic> {
        match self.await_ready().await {
            // The user of `tenure dev` may have frozen a node from another terminal.
            Err(error) if !self.has_program() && self.supervise().is_ok() => {
                self.timeline.note(error.message);
                Ok(())
            }
            outcome => outcome,
        }
    }
}

/// The longest wait for the first response of a node, after which the fault or the test continues.
const FIRST_RESPONSE_TIMEOUT: Duration = Duration::from_secs(10);

/// The time for which each program must have run when a deployment counts as successful.
const STABLE_AFTER: Duration = Duration::from_secs(3);

const SUPERVISE_EVERY: Duration = Duration::from_millis(50);

/// The time limit for each query about the holders of locks.
const QUERY_TIMEOUT: Duration = Duration::from_secs(3);
