//! The election actor. It drives the replica: votes, the lease, the log and the replicated state.
//!
//! These share one actor because a vote depends on the end of the log, and the response to an append renews the lease.
//!
//! Suppose that an append arrives from the leader. `step` passes it to the `MachineDriver`, which owns the replica
//! (`driver.machine`) and carries out its effects, such as writes and messages. Events, such as a change of this node's
//! role, go to `Views::publish`, which makes them known to the rest of the process, mostly as the [`KnownMaster`].
//! After a series of such messages, `end_batch` does the work that they can share.
//!
//! Other threads ask this actor for the [`Status`]. The ZooKeeper gateway and the task history receive the replica's
//! changes through *feeds*. An *errand* is a long computation, such as applying a heavy entry, that runs on another
//! thread.

use std::collections::BTreeSet;
use std::sync::{Arc, mpsc};
use std::thread;
use std::time::Duration;

use tenure_protocol::effects::{Event, LocalInput, MasterAuthority, Part, Role};
use tenure_protocol::history::History;
use tenure_protocol::replica::{Errand, HEAVY_COST, Input, Replica, Stats, Status};
use tenure_protocol::{ClusterId, Epoch, Nanos, NodeId};
use tenure_security::audit;
use tenure_state::{Calendar, Outlook, State, WorkerList};
use tokio::sync::{oneshot, watch};

use crate::archive::ArchiveHandle;
use crate::clock;
use crate::fatal::Fatal;
use crate::links::{Credit, Links};
use crate::machine_driver::MachineDriver;
use crate::mailbox::Recipient;
use crate::status_sampler::StatusSampler;
use crate::task_history::HistoryFeed;
use crate::tree_feed::TreeFeed;
use crate::violations::Violations;
use crate::yield_note::YieldNote;

/// A message to the actor.
pub(crate) enum Message {
    /// An input for the state machine. If it came from a peer, it holds flow-control credit of the link, which the
    /// peer gets back when the input has been handled.
    Step(Input, Credit),
    /// Reads the status in one step.
    Status(oneshot::Sender<Status>),
    /// Starts to take samples of the status, for as long as this node leads.
    SampleStatus(StatusSampler),
    /// Reads the history that the links compare with the histories of other nodes.
    History(oneshot::Sender<History>),
    /// Reads the numbers for the metrics in one step. `None` if this node does not hold the log.
    Stats(oneshot::Sender<Option<Stats>>),
    /// Runs an inspection in one step. Drops it if this node does not hold the log.
    Inspect(Inspection),
    /// Starts to send the changes of the ZooKeeper tree to this feed.
    FollowTree(TreeFeed),
    /// Reads the work that is due and the next timer, for a test cluster.
    Outlook(oneshot::Sender<Option<Outlook>>),
    /// Moves the time of a test cluster forward by `duration`, and its date by `date`. The reply is true if that was
    /// done.
    SkipTime { duration: Duration, date: Duration, reply: oneshot::Sender<bool> },
}

/// A function that reads the applied state. It runs on the thread that all actors of the node share, so it must be
/// short and must not panic.
pub type Inspection = Box<dyn FnOnce(&State) + Send>;

/// The channels and handles through which the actor publishes its events.
#[derive(Clone)]
pub(crate) struct Views {
    pub(crate) mastership: watch::Sender<KnownMaster>,
    pub(crate) links: Arc<dyn Links>,
    pub(crate) fatal: Fatal,
    /// The workers that have joined with a token, or `None` while this node does not hold the log.
    pub(crate) workers: watch::Sender<Option<Arc<WorkerList>>>,
    /// The voters according to the applied state.
    pub(crate) voters: watch::Sender<BTreeSet<NodeId>>,
    /// The calendar of the state that stale reads see, or `None` while this node does not hold the log.
    pub(crate) calendar: watch::Sender<Option<Calendar>>,
    pub(crate) violations: Violations,
    pub(crate) yield_note: YieldNote,
}

/// The current leader and the role of this node, as far as this node knows.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct KnownMaster {
    /// The role of this node.
    pub role: Role,
    /// The epoch of this role.
    pub epoch: Epoch,
    /// The leader of the epoch, if it is known.
    pub leader: Option<NodeId>,
    /// On the master: the time until which no other node can be master.
    pub authority: Option<MasterAuthority>,
    /// The cluster of this node.
    pub cluster: ClusterId,
    /// The role of this node in the log: voter, learner or none.
    pub part: Part,
    /// True if an operator removed this node from the cluster, so that it must stop.
    pub is_removed: bool,
}

impl KnownMaster {
    /// Returns true if this node, whose id is `node`, is the master.
    #[must_use]
    pub fn is_master(&self, node: NodeId) -> bool {
        self.role == Role::Leader && self.leader == Some(node)
    }
}

/// The actor.
pub(crate) struct ElectionActor {
    driver: MachineDriver<Replica>,
    views: Views,
    /// The voters after the previous step, so that a change can be recorded in the audit log.
    voters: BTreeSet<NodeId>,
    /// The digest of the published calendar.
    calendar_digest: Option<u64>,
    /// True if the replica has made a step in the current batch. Other messages only read it.
    has_stepped: bool,
    sampler: Option<StatusSampler>,
    tree_feed: Option<TreeFeed>,
    history_feed: Option<HistoryFeed>,
    archive: ArchiveHandle,
}

impl Recipient for ElectionActor {
    type Message = Message;
    const NAME: &'static str = "election";

    fn handle(&mut self, message: Message) {
        match message {
            Message::Step(input, _credit) => self.step(input),
            // The caller may have stopped waiting.
            Message::Status(reply) => drop(reply.send(self.driver.machine.status(self.driver.outbound.clock().now()))),
            Message::SampleStatus(sampler) => {
                self.sampler = Some(sampler);
                self.sample_status(self.driver.outbound.clock().now());
            }
            Message::History(reply) => drop(reply.send(self.driver.machine.history())),
            Message::Stats(reply) => drop(reply.send(self.driver.machine.stats())),
            Message::Inspect(inspection) => {
                if let Some(state) = self.driver.machine.readable_state() {
                    inspection(state);
                }
            }
            Message::FollowTree(feed) => {
                // The replica begins to collect the changes of the tree, and the tick below gives the feed its first
                // look at them. With `false`, the leader is not asked to report each commit immediately.
                self.driver.machine.follow_tree(false);
                self.tree_feed = Some(feed);
                self.step(Input::Tick);
            }
            Message::Outlook(reply) => {
                let _ = reply.send(self.driver.machine.outlook(self.driver.outbound.clock().now()));
            }
            Message::SkipTime { duration, date, reply } => {
                let is_skipped = self.driver.machine.skip_time(duration);
                if is_skipped {
                    self.driver.outbound.clock().skip_date(date);
                    self.step(Input::Tick);
                }
                let _ = reply.send(is_skipped);
            }
        }
    }

    fn end_batch(&mut self) {
        if !std::mem::take(&mut self.has_stepped) {
            return;
        }
        // This comes first, so that the receiver of a response finds the dates of its times.
        self.publish_calendar();
        // Send the messages that the steps have gathered, and set the timer.
        self.driver.end_batch();
        // Pass on what the steps have produced for the task history, the archive, and the links' list of workers.
        if let Some(feed) = &self.history_feed {
            feed.fill(&mut self.driver.machine);
        }
        self.archive.push(self.driver.machine.take_archive_work(), &self.driver.outbound);
        self.views.publish_workers(self.driver.machine.workers());
    }
}

impl ElectionActor {
    pub(crate) fn new(
        mut driver: MachineDriver<Replica>,
        views: Views,
        history_feed: Option<HistoryFeed>,
        archive: ArchiveHandle,
    ) -> Self {
        // The `follow_` methods make the replica collect the changes that the archive and the task history need.
        driver.machine.follow_archive();
        if history_feed.is_some() {
            driver.machine.follow_tasks();
        }
        // The replica returns heavy entries as errands, so that they do not block this thread.
        driver.machine.offload_above(HEAVY_COST);
        // Registers the counter with the value zero, so that monitoring sees the first won election as an increase.
        metrics::counter!("tenure_elections_won_total").increment(0);
        Self {
            driver,
            views,
            voters: BTreeSet::new(),
            calendar_digest: None,
            has_stepped: false,
            sampler: None,
            tree_feed: None,
            history_feed,
            archive,
        }
    }

    fn step(&mut self, input: Input) {
        self.has_stepped = true;
        if let Input::Persisted { seq } = input {
            // Releases the messages that had to wait until this write was durable.
            self.driver.open_gate(seq);
        }
        let views = &self.views;
        let mut stepped_at = Nanos(0);
        // `feed_tree` runs right after the step, before any of its effects is carried out.
        let feed_tree = |replica: &mut Replica, now| {
            stepped_at = now;
            self.tree_feed.iter().for_each(|feed| feed.fill(replica, now));
        };
        let mut has_won = false;
        self.driver.step_and_look(input, feed_tree, |event| {
            has_won |= matches!(event, Event::Role { role: Role::Leader, .. });
            views.publish(event);
        });
        if has_won && !self.driver.machine.follows_transfer() {
            metrics::counter!("tenure_elections_won_total").increment(1);
        }
        for line in self.driver.machine.take_warnings() {
            tracing::warn!("{line}");
        }
        for node in self.driver.machine.take_other_histories() {
            self.views.links.refuse_history(node);
        }
        while let Some(errand) = self.driver.machine.take_errand() {
            self.start_errand(errand);
        }
        self.note_voters();
        self.sample_status(stepped_at);
    }

    fn sample_status(&mut self, now: Nanos) {
        drop(self.sampler.take_if(|sampler| !sampler.sample(&self.driver.machine, now)));
    }

    /// Runs an errand, a long computation of the replica, on a new thread. Errands are rare, so no thread is kept for
    /// them.
    fn start_errand(&self, errand: Errand) {
        let (outbound, fatal) = (self.driver.outbound.clone(), self.views.fatal.clone());
        let run = move |errand: Errand| {
            if let Some(applied) = fatal.catch("the thread for a heavy entry", || errand.run()).flatten() {
                outbound.deliver(LocalInput::Replica(Input::Applied(applied)));
            }
        };
        // If a thread cannot start, its closure is dropped, and an errand inside it would be lost. So the errand is
        // sent through a channel after the start, and can otherwise still run here.
        let (sender, receiver) = mpsc::channel::<Errand>();
        let run_in_thread = run.clone();
        let builder = thread::Builder::new().name("tenure-apply".into());
        match builder.spawn(move || receiver.into_iter().for_each(run_in_thread)) {
            Ok(_) => assert!(sender.send(errand).is_ok(), "the thread waits for its errand"),
            Err(error) => {
                tracing::warn!(%error, "no thread for a heavy entry: heartbeats wait for it");
                run(errand);
            }
        }
    }

    fn publish_calendar(&mut self) {
        let calendar = self.driver.machine.readable_state().map(State::calendar);
        let digest = calendar.map(Calendar::digest);
        if digest != self.calendar_digest {
            self.calendar_digest = digest;
            self.views.calendar.send_replace(calendar.cloned());
        }
    }

    /// Publishes a change of the voters, and records it in the audit log if this node is the leader.
    fn note_voters(&mut self) {
        let voters = &self.driver.machine.state().roster().voters;
        if *voters == self.voters {
            return;
        }
        self.views.voters.send_replace(voters.clone());
        // A node that starts applies old changes from its log again, and must not record them a second time. So the
        // first set of voters is skipped, and so is every change while this node is not the leader.
        let is_first = std::mem::replace(&mut self.voters, voters.clone()).is_empty();
        if !is_first && self.views.mastership.borrow().role == Role::Leader {
            let voters = self.voters.iter().map(ToString::to_string).collect();
            audit::record(&audit::AuditEvent::VotersChanged { voters });
        }
    }
}

impl Views {
    fn publish_workers(&self, workers: Option<&Arc<WorkerList>>) {
        self.workers.send_if_modified(|published| {
            // The list is shared until it changes.
            let is_same = match (&*published, workers) {
                (Some(published), Some(workers)) => Arc::ptr_eq(published, workers),
                (None, None) => true,
                _ => false,
            };
            if !is_same {
                *published = workers.cloned();
            }
            !is_same
        });
    }

    fn publish(&self, event: Event) {
        match event {
            Event::Role { role, epoch, leader } => {
                tracing::info!(
                    ?role, %epoch, leader = leader.map(tracing::field::display),
                    "role changed"
                );
                metrics::gauge!("tenure_epoch").set(epoch.0 as f64);
                if self.mastership.borrow().epoch != epoch {
                    metrics::gauge!("tenure_epoch_since_seconds").set(clock::unix_ms() as f64 / 1000.0);
                }
                metrics::gauge!("tenure_is_master").set(if role == Role::Leader { 1.0 } else { 0.0 });
                self.mastership.send_modify(|view| *view = KnownMaster { role, epoch, leader, ..*view });
            }
            Event::Founded(genesis) => {
                tracing::info!(
                    cluster = %genesis.cluster, voters = genesis.voters.len(),
                    "in a cluster"
                );
                self.links.set_cluster(genesis.cluster);
                self.mastership.send_modify(|view| view.cluster = genesis.cluster);
            }
            Event::Removed => self.mastership.send_modify(|view| view.is_removed = true),
            Event::Part(part) => {
                tracing::info!(?part, "place in the log changed");
                self.mastership.send_modify(|view| view.part = part);
            }
            Event::Authority(authority) => {
                // The lease is extended with every heartbeat. Watchers are woken only when it begins or ends.
                self.mastership.send_if_modified(|view| {
                    let has_begun_or_ended = view.authority.is_some() != authority.is_some();
                    view.authority = authority;
                    has_begun_or_ended
                });
            }
            Event::Warning(line) => tracing::warn!("{line}"),
            Event::Note(line) => tracing::info!("{line}"),
            Event::Fatal(why) => self.fatal.raise(why),
            Event::Yielded { cluster } => self.fatal.raise(self.yield_note.write(cluster)),
            Event::Violation(violation) => self.violations.report(*violation),
            Event::Start(_)
            | Event::Abort { .. }
            | Event::Drained
            | Event::Outside(..)
            | Event::Completed { .. }
            | Event::Kept { .. }
            | Event::Ended { .. } => {
                unreachable!("a replica neither runs attempts nor answers calls of its own")
            }
        }
    }
}
