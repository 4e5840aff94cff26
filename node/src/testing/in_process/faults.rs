//! The methods of `TestCluster` that inject faults. All its nodes run in the test's own process, and `hub` is the
//! in-memory network between them.
//!
//! A test calls the public methods by hand, and each notes its fault in the timeline. A random schedule of faults
//! injects the same ones through the trait `Target`, and writes the timeline itself. The *timeline* is the test's log
//! of events. `common` has the settings of all nodes, and `own` has the additional settings of each node.

use std::time::Duration;

use tenure_api::diagnostic::{Code, Diagnostic};
use tenure_harness::chaos::{Chaos, Holder, ProcessId, Target, Timeline, holders, names, pairs_across};
use tenure_platform::switches::Switches;
use tenure_protocol::{Profile, Revision};
use tenure_sdk::client::Client;
use tenure_sdk::error::{Error, StartError};

use super::{InProcessNode, NodeSettings, TIMEOUT, TestCluster, check_size};
use crate::testing::chaos::{self, Caller};

/// # Inject faults
impl TestCluster {
    /// Runs a workload under a schedule of faults, and returns when the cluster has recovered from the last one.
    ///
    /// `workload` is called again and again, with the numbers 0, 1, 2 and so on, and its last call may finish. It
    /// should do one operation with a client from [`connect`](Self::connect), and note the outcome. Errors are normal
    /// during faults, so check the outcomes afterwards.
    ///
    /// Faults that the test has injected by hand remain, and the schedule leaves stopped and paused nodes alone.
    ///
    /// # Errors
    ///
    /// [`StartError`] if the cluster does not recover within a minute, if the workload hangs, or if none of the
    /// schedule's faults is possible.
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
        // The schedule runs on a thread of its own, which must own the cluster. A placeholder stands in until it is
        // returned.
        let cluster = Scheduled(std::mem::replace(self, self.placeholder()));
        chaos::run(cluster, |Scheduled(cluster)| *self = cluster, chaos, work).await
    }

    /// Kills a node. Data that was not durable is lost, and the other nodes see its connections close. Its tasks,
    /// actors and application code are dropped where they wait.
    pub fn kill(&mut self, index: usize) {
        self.note("kill", index);
        self.crash(index);
    }

    /// Shuts a node down gracefully, like [`Node::shutdown`](crate::Node::shutdown). A paused node is resumed for that.
    #[doc(alias = "stop")]
    pub async fn shutdown(&mut self, index: usize, drain: Duration) {
        self.note("shut down", index);
        self.shut_down(index, drain).await;
    }

    /// Starts a node again. A node that is running is shut down first.
    ///
    /// # Errors
    ///
    /// [`StartError`] if the node does not start.
    pub async fn restart(&mut self, index: usize) -> Result<(), StartError> {
        self.note("restart", index);
        if self.members[index].runtime().is_some() {
            self.shut_down(index, DRAIN).await;
        }
        self.start_again(index).await
    }

    /// Restarts a node with other code or settings, to rehearse a deployment. They replace the node's
    /// [own settings](super::Builder::node), also for later restarts. A node that is running is shut down first.
    ///
    /// # Errors
    ///
    /// [`StartError`] if the node does not start.
    pub async fn restart_with(
        &mut self,
        index: usize,
        change: impl FnOnce(NodeSettings) -> NodeSettings,
    ) -> Result<(), StartError> {
        self.note("deploy to", index);
        self.own[index] = change(self.common.without_code());
        self.shut_down(index, DRAIN).await;
        self.start_again(index).await
    }

    /// Starts one more node, and returns its number. It runs tasks and actors, but does not become a voter. Pass
    /// `|node| node` for a node like the others.
    ///
    /// # Errors
    ///
    /// [`StartError`] if the node does not start.
    pub async fn add_node(&mut self, change: impl FnOnce(NodeSettings) -> NodeSettings) -> Result<usize, StartError> {
        let (index, own) = (self.nodes(), change(self.common.without_code()));
        check_size(index + 1)?;
        self.note("add", index);
        let member = InProcessNode::start(self, index, &own).await?;
        self.own.push(own);
        self.members.push(member);
        self.introduce(index);
        Ok(index)
    }

    /// Pauses a node until it is [resumed](Self::resume), like a process that the operating system has stopped.
    ///
    /// Its tasks, its actors and its [application code](super::Builder::application) stand still at their next `await`.
    /// So do the guards of its client, even if the test itself holds them: `run` does not poll its work, and `lost`
    /// does not return. A thread of `spawn_blocking` cannot be stopped.
    ///
    /// A real process can freeze just after it has checked its guard. To show that, the work under a guard is polled
    /// once more after the pause, before it learns that the guard is lost. Only a fencing token stops such a late
    /// write.
    #[doc(alias = "freeze")]
    pub fn pause(&mut self, index: usize) {
        self.note("pause", index);
        self.members[index].pause();
    }

    /// Resumes a paused node.
    pub fn resume(&mut self, index: usize) {
        self.note("resume", index);
        self.members[index].resume();
    }

    /// Simulates a network partition: interrupts all links between these groups of nodes, without closing them. Nodes
    /// in no group keep all their links.
    ///
    /// ```no_run
    /// # use tenure::testing::TestCluster;
    /// # async fn example(mut cluster: TestCluster) -> Result<(), Box<dyn std::error::Error>> {
    /// cluster.partition([&[0], &[1, 2]]);
    /// assert!(cluster.client(0).kv().put("a", "1").await.is_err(), "no quorum");
    /// # Ok(()) }
    /// ```
    pub fn partition<const GROUPS: usize>(&self, groups: [&[usize]; GROUPS]) {
        self.timeline.note(format_args!("partition {}", groups.map(names).join(" | ")));
        pairs_across(&groups).for_each(|(one, other)| self.hub.cut(self.members[one].node, self.members[other].node));
    }

    /// Restores all links.
    pub fn heal(&self) {
        self.timeline.note("heal");
        self.hub.heal_all();
    }

    /// Ends all faults: heals partitions, resumes paused nodes and restarts stopped ones. Waits until each node knows a
    /// working master. Delays and the rates of clocks stay.
    ///
    /// # Errors
    ///
    /// [`StartError`] if a node does not start, or if the wait takes a minute.
    pub async fn recover(&mut self) -> Result<(), StartError> {
        self.timeline.note("recover");
        self.hub.heal_all();
        for index in 0..self.nodes() {
            self.members[index].resume();
            if self.members[index].runtime().is_none() {
                self.start_again(index).await?;
            }
        }
        self.all_know_a_master().await.map_err(StartError::new)
    }

    /// Delays all messages between this node and the others by this time, in each direction.
    pub fn lag(&self, index: usize, span: Duration) {
        self.note(&format!("delay by {span:?} the messages of"), index);
        for other in (0..self.members.len()).filter(|other| *other != index) {
            self.hub.lag(self.members[index].node, self.members[other].node, span);
        }
    }

    /// Changes the rate of a node's clock. At 1.02, it gains 20 ms per second. The rate affects all timers of the node
    /// and the sessions of its clients, from the next time that they are set. The cluster tolerates rates from 0.9 to
    /// 1.1. A restarted node has a correct clock.
    ///
    /// # Panics
    ///
    /// If the rate is not within 0.1 to 10.
    pub fn skew(&self, index: usize, rate: f64) {
        self.note(&format!("run at the rate {rate} the clock of"), index);
        self.members[index].clock.set_rate(rate);
    }

    async fn shut_down(&mut self, index: usize, drain: Duration) {
        self.members[index].shut_down(drain).await;
        self.crash(index);
    }

    fn crash(&mut self, index: usize) {
        self.hub.kill(self.members[index].node);
        self.members[index].kill();
    }

    async fn start_again(&mut self, index: usize) -> Result<(), StartError> {
        self.members[index].ended().await;
        self.members[index] = InProcessNode::start(self, index, &self.own[index]).await?;
        self.introduce(index);
        Ok(())
    }

    async fn all_know_a_master(&self) -> Result<(), Diagnostic> {
        let wait = async {
            for node in self.members.iter().filter_map(InProcessNode::running) {
                while !node.status().await.is_some_and(|status| status.master_fresh) {
                    tokio::time::sleep(super::POLL).await;
                }
            }
        };
        let late = |_| Diagnostic::new(Code::Fatal, format!("the cluster has not recovered within {TIMEOUT:?}"));
        tokio::time::timeout(TIMEOUT, wait).await.map_err(late)
    }

    /// Returns the switches of a node's client, which outlast its restarts.
    pub(super) fn switches(&self, index: usize) -> Switches {
        Switches::new(self.folder.path().join(format!("switches-{index}")))
    }

    fn note(&self, fault: &str, index: usize) {
        self.timeline.note(format_args!("{fault} {}", names(&[index])));
    }
}

/// A cluster while the thread of a fault schedule owns it.
struct Scheduled(TestCluster);

impl Scheduled {
    /// Returns the client of a running node that reaches the most other nodes, because some may be cut off.
    fn best_client(&self) -> Result<Client, Error> {
        let (TestCluster { members, hub, .. }, running) = (&self.0, self.running());
        let reach = |one: &&usize| {
            running.iter().filter(|other| !hub.is_cut(members[**one].node, members[**other].node)).count()
        };
        let none_runs = Error::NoQuorum { maybe_applied: false, waited: Duration::ZERO, master: None };
        let index = running.iter().max_by_key(reach).ok_or(none_runs)?;
        Ok(members[*index].client.clone().timeout(QUERY_TIMEOUT))
    }
}

impl Target for Scheduled {
    fn timeline(&self) -> &Timeline {
        &self.0.timeline
    }

    fn profile(&self) -> Profile {
        self.0.profile
    }

    fn running(&self) -> Vec<usize> {
        (0..self.0.nodes()).filter(|index| self.0.members[*index].running().is_some()).collect()
    }

    async fn voters(&self) -> Vec<usize> {
        let members = &self.0.members;
        for member in members {
            if let Some(node) = member.running()
                && let Some(status) = node.status().await
                && (status.master_fresh && status.voters.contains(&member.node))
            {
                return (0..members.len()).filter(|index| status.voters.contains(&members[*index].node)).collect();
            }
        }
        Vec::new()
    }

    async fn holders(&self) -> Result<Vec<Holder>, Error> {
        let mut found = holders(&self.best_client()?).await?;
        found.retain_mut(|holder| {
            let ProcessId::Node(host) = holder.process else { return false };
            holder.node = self.0.members.iter().position(|member| member.node == host.node);
            holder.node.is_some()
        });
        Ok(found)
    }

    async fn revision(&self) -> Result<Revision, Error> {
        Ok(self.best_client()?.status().await?.revision)
    }

    fn switches(&self, node: usize) -> Switches {
        self.0.switches(node)
    }

    fn kill(&mut self, nodes: &[usize]) {
        nodes.iter().for_each(|&index| self.0.crash(index));
    }

    async fn shutdown(&mut self, node: usize) -> Result<(), Diagnostic> {
        self.0.shut_down(node, DRAIN).await;
        Ok(())
    }

    async fn start(&mut self, nodes: &[usize]) -> Result<(), Diagnostic> {
        for &index in nodes {
            self.0.start_again(index).await.map_err(|error| Diagnostic::new(Code::Fatal, error.to_string()))?;
        }
        Ok(())
    }

    fn pause(&mut self, node: usize) {
        self.0.members[node].pause();
    }

    fn resume(&mut self, node: usize) {
        self.0.members[node].resume();
    }

    fn set_cut(&mut self, (one, other): (usize, usize), is_cut: bool) -> Result<bool, Diagnostic> {
        let (hub, one, other) = (&self.0.hub, self.0.members[one].node, self.0.members[other].node);
        let was_cut = hub.is_cut(one, other);
        if is_cut {
            hub.cut(one, other)
        } else {
            hub.heal(one, other)
        }
        Ok(was_cut)
    }

    async fn wait(&mut self, duration: Duration) -> Result<(), Diagnostic> {
        tokio::time::sleep(duration).await;
        Ok(())
    }

    async fn settle(&mut self) -> Result<(), Diagnostic> {
        let TestCluster { members, hub, .. } = &self.0;
        let is_healthy = |one: &InProcessNode| {
            one.running().is_some() && members.iter().all(|other| !hub.is_cut(one.node, other.node))
        };
        // If a fault that the test has injected by hand remains, the cluster may never have a master, so do not wait.
        if members.iter().all(is_healthy) { self.0.all_know_a_master().await } else { Ok(()) }
    }
}

/// The time that the tasks of a node get when a schedule or a deployment shuts it down.
const DRAIN: Duration = Duration::from_secs(5);

/// The time limit for each query about the holders of locks.
const QUERY_TIMEOUT: Duration = Duration::from_secs(3);
