//! The replica: it combines consensus, bootstrap (`founding`) and the replicated state of one node.
//!
//! 1. Requests of clients and decisions of the master become commands.
//! 2. Commands are gathered into one entry until a disk has the previous one. So slow disks lead to larger entries, not
//!    to a longer queue. Under load, they are gathered until the previous entry is committed (`gathering`).
//! 3. A committed entry changes the state. Then the clients that wait for it are answered. Another thread applies an
//!    entry that would take long (`heavy`).
//!
//! An *image* is the encoded state, as in a snapshot. A *context* is a number that ties a response of consensus or of
//! the master to its request. A node's *part* is its role in the log: voter, learner, or `Outside` if it does not hold
//! the log.
//!
//! This file has the struct `Replica`, its `step` function, and the translation of the effects of consensus and
//! bootstrap. Most submodules add further methods to `Replica`, each for one subject.
//!
//! `step` passes each input to its handler, and then runs a fixed series of checks. Consensus and bootstrap are state
//! machines inside the replica: `step_consensus` and `step_founding` run them, and `carry_out` handles the effects of
//! consensus. A write moves through three fields. It waits in `batch` for its entry, in `proposed` until consensus has
//! assigned an index to that entry, and in `placed` until the entry is applied.
//!
//! # Invariants
//!
//! * The response to a write says what the log decided. It is sent only after the entry at its index was applied with
//!   the epoch in which it was proposed. An entry of another epoch there means "certainly not done". If leadership ends
//!   before that, the response is "maybe done" (F30 in `docs/internals/rules.md`).
//! * A decision of the master enters the log only in the epoch in which it was made (F7).
//! * The state and the applied index change in the same step, so no reader sees one without the other.

mod archiving;
mod batch;
mod blocking_queries;
mod early_grants;
mod floor;
mod freshness;
mod gathering;
mod heavy;
mod history;
mod input;
#[doc(hidden)]
pub mod inspection;
mod log;
mod mastership;
mod monitor;
mod numbering;
mod recovery;
mod renewals;
mod requests;
mod restoration;
mod snapshots;
mod task_times;
mod time_skips;
mod too_new;
mod upgrade;
mod voters;
mod waits;
mod wall_clock;
mod warnings;

pub use self::batch::WAITING_MAX;
pub use floor::mixed_releases;
pub use heavy::{AppliedEntry, Errand, HEAVY_COST};
pub use history::task_news::{HistoryQuestion, TaskNews};
pub use history::tree_news::TreeNews;
pub use input::{Fetching, Input, Status};
pub use monitor::{HISTORIES_MAX, Rule, Violation};
pub use numbering::is_clock_unfit;
pub use recovery::{RecoveredIdentity, Remembered, Unrecoverable};
pub use restoration::SavedState;
pub use task_times::{Durations, Stats, TaskTimes};
pub use voters::clocks::{ClockMessage, WrongClock};
pub use voters::departures::Departure;
pub use voters::reconcile::REPLACE_AFTER;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use crate::client::Origin;
use crate::consensus::{self, Consensus};
use crate::durable::{Durable, GENESIS, Genesis};
use crate::effects::{Effects, Event, LocalInput, OutgoingMessage, Part, Role};
use crate::founding::{self, Founding};
use crate::master;
use crate::mutants::{Bug, is_on};
use crate::profile::Profile;
use crate::types::{ClusterId, Epoch, Index, Nanos, NodeId};
use crate::version::Version;
use tenure_state::{Answer, Query, State, WorkerList};

use archiving::Archiving;
use batch::{CommandBatch, Placed, Proposed, WaitingRequest};
use blocking_queries::BlockingQueries;
use early_grants::EarlyGrants;
use freshness::Freshness;
use gathering::Gathering;
use heavy::Heavy;
use history::change_history::ChangeHistory;
use history::event_history::EventHistory;
use history::tree_news::PendingTreeChanges;
use monitor::Monitor;
use renewals::Renewals;
use requests::{Forwarded, UnconfirmedRead};
use snapshots::erasure_cut::ErasureCut;
pub use snapshots::frozen_states::FROZEN_STATE_TIMEOUT;
use snapshots::frozen_states::FrozenStates;
use snapshots::local_snapshots::LocalSnapshots;
use snapshots::snapshot_sender::SnapshotSender;
use upgrade::Raising;
use voters::catch_up::CatchUp;
use voters::clocks::Clocks;
use voters::departures::Departures;
use voters::histories::Histories;
use voters::known_nodes::{GossipMember, KnownNodes};
use voters::reconcile::AnnouncedMaster;
use voters::roll_call::RollCall;
use wall_clock::WallClock;

/// Settings of a replica.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Config {
    /// This node.
    pub node: NodeId,
    /// The timers.
    pub profile: Profile,
    /// The cluster's name.
    pub name: String,
    /// The join list, in order.
    pub join: Vec<String>,
    /// The wanted number of voters. With `None`, it follows from the length of the join list.
    pub voters: Option<u8>,
    /// The seed of the random timeouts. It differs in every process.
    pub seed: u64,
    /// The id of the cluster, if this node bootstraps one. It is random and differs in every process.
    pub cluster: ClusterId,
    /// The time after which the leader replaces a voter that does not answer or keep up.
    pub replace_after: Duration,
    /// True if this node is ephemeral: it loses its data when it restarts.
    pub is_ephemeral: bool,
    /// The thresholds for snapshots.
    pub compaction: Compaction,
    /// The newest cluster version that this node supports: [`Version::NEWEST`], except in tests.
    pub speaks: Version,
}

/// Thresholds for snapshots. A snapshot is written when one of them is reached, so the log and the disk stay bounded
/// under constant load. Both thresholds are higher in two cases:
///
/// * If a snapshot is more than [`REWRITTEN`](Compaction::REWRITTEN) times as large as `bytes`, they grow with it. So a
///   large state is not written again and again.
/// * While another node fetches a snapshot of this node, they are eight times as high, and at least the standard ones.
///   The log entries that the other node needs next are then kept, at most until the second snapshot after the one that
///   it fetches.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Compaction {
    /// The number of entries since the last snapshot.
    pub entries: u64,
    /// The number of bytes of commands since the last snapshot.
    pub bytes: u64,
    /// The number of entries before a snapshot that stay in the log, limited to half of `bytes`. A follower that lacks
    /// no more than these needs no snapshot.
    pub trailing: u64,
}

impl Compaction {
    /// The number of bytes of snapshots that may be written for each byte of the log. The log is held in memory,
    /// decoded, but a snapshot is not. So more writing means less memory under load.
    pub const REWRITTEN: u64 = 4;

    /// Returns the standard thresholds with a snapshot after this many entries. At most half of them stay in the log.
    #[must_use]
    pub fn every(entries: u64) -> Self {
        let standard = Self::default();
        Self { entries, trailing: standard.trailing.min(entries / 2), ..standard }
    }

    /// Returns the thresholds for a snapshot of this many bytes.
    fn for_image(self, bytes: u64) -> Self {
        let factor = (bytes / self.bytes.saturating_mul(Self::REWRITTEN).max(1)).max(1);
        Self { entries: self.entries.saturating_mul(factor), bytes: self.bytes.saturating_mul(factor), ..self }
    }

    /// Returns the thresholds while another node fetches the present snapshot, because a newer one can wait.
    fn while_served(self) -> Self {
        let standard = Self::default();
        let entries = self.entries.saturating_mul(8).max(standard.entries);
        let bytes = self.bytes.saturating_mul(8).max(standard.bytes);
        Self { entries, bytes, ..self }
    }
}

impl Default for Compaction {
    fn default() -> Self {
        Self { entries: 10_000, bytes: 4 * 1024 * 1024, trailing: 1024 }
    }
}

/// The replica of one node.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Replica {
    node: NodeId,
    profile: Profile,
    consensus: Consensus,
    founding: Founding,
    state: State,
    /// Commands that wait for their entry.
    batch: CommandBatch,
    /// Decides how long the batch waits for further commands.
    gathering: Gathering,
    /// The renewals of sessions that this node has accepted as the leader.
    renewals: Renewals,
    /// The state of applying a heavy entry on another thread.
    heavy: Heavy,
    /// Submitted tasks in the batch that the master may grant in the same entry.
    early_grants: EarlyGrants,
    /// The warnings that the caller has not taken yet.
    warnings: Vec<String>,
    /// Entries that were handed to consensus, by context, until it names their index.
    proposed: BTreeMap<u64, Proposed>,
    /// The clients that wait for the entry at an index, and the epoch that this entry must have.
    placed: BTreeMap<Index, (Epoch, Vec<Placed>)>,
    /// Reads that consensus has not confirmed yet.
    reads: BTreeMap<u64, UnconfirmedRead>,
    /// The clients that wait for the master to explain why their tasks wait, by context.
    explaining: BTreeMap<u64, WaitingRequest>,
    /// Queries that wait for a change.
    blocking_queries: BlockingQueries,
    /// The age of this node's copy of the state. Waiting queries are refused if it is too old.
    freshness: Freshness,
    /// Recent changes of keys, for watches.
    change_history: ChangeHistory,
    /// Changes of the tree for a server in this process, if one follows it.
    tree_changes: Option<PendingTreeChanges>,
    /// News for the task history, if this node keeps one.
    task_news: Option<Vec<TaskNews>>,
    /// The work for the archiver, and the reports of all archivers.
    archiving: Archiving,
    /// Recent events of the cluster, for clients that read them.
    event_history: EventHistory,
    /// Requests that were forwarded to the leader.
    forwarded: BTreeMap<Origin, Forwarded>,
    next_context: u64,
    /// The epoch in which this node's master works.
    mastering: Option<Epoch>,
    /// The last leader that was published.
    leader: Option<NodeId>,
    /// The master that has announced itself to this node. A node without the log learns of the master only in this way.
    known_master: Option<AnnouncedMaster>,
    /// The first and the last time at which a master said that this node is removed from the cluster. Cleared by any
    /// sign that the node still belongs to it.
    removed_since: Option<(Nanos, Nanos)>,
    known_nodes: KnownNodes,
    /// The factor by which this node's client lengthens its retry delays in a large cluster, as last passed to it; see
    /// `voters::crowd`.
    crowd: u32,
    /// The *roll calls*: queries about the roster that wait for responses from the voters.
    roll_calls: Vec<RollCall>,
    /// The progress of this process towards the commit index that a leader has told it.
    catch_up: CatchUp,
    /// The next time at which nodes without the log are told who leads.
    leads_at: Nanos,
    /// The last published role of this node in the log.
    told_part: Part,
    /// The newest epoch whose election a leadership transfer has started, as far as this node has taken part in it.
    transfer_epoch: Option<Epoch>,
    /// The number of the store's batch with the last bootstrap promise or accepted genesis. Bootstrap messages wait
    /// until it is durable.
    promised_seq: u64,
    /// True after a fatal error, for example an entry that cannot be read. The replica then ignores all inputs.
    is_broken: bool,
    /// The time of the current step.
    now: Nanos,
    /// The next time at which expired requests are removed; never while none waits.
    sweep_at: Nanos,
    /// The time until which this node asks for immediate commit notices, because a host of durable actors has just
    /// fetched their messages. A waiting query causes the same request, but a busy host is often between two queries.
    hosting_until: Nanos,
    /// An accepted genesis, with the number of the store's batch that contains it. It is published when that batch is
    /// durable.
    accepted: Option<(u64, Genesis)>,
    /// Checks the invariants of the cluster, such as one master per epoch.
    monitor: Monitor,
    /// The durations of tasks that this node has measured as master.
    task_times: TaskTimes,
    /// The node's own snapshot, and the image that it receives.
    local_snapshots: LocalSnapshots,
    /// Forces a snapshot after an erasure, so that the erased data leaves the log.
    erasure_cut: ErasureCut,
    /// Images that this node sends to others.
    snapshot_sender: SnapshotSender,
    /// States that clients read as a whole.
    frozen_states: FrozenStates,
    compaction: Compaction,
    /// The newest cluster version that this node supports.
    speaks: Version,
    /// The last version that the store was told.
    stored_version: Version,
    /// The steps of this node, as leader, to the next cluster version.
    raising: Raising,
    /// The nodes that this process has seen as voters while the cluster version was lower than `speaks`.
    upgrade_voters: BTreeSet<NodeId>,
    /// The linked nodes with an older build, and the newest version that each of them may speak.
    older_peers: BTreeMap<NodeId, Version>,
    /// The committed entries that peers have named, and the peers with another history.
    histories: Histories,
    /// The wall clocks of this node and its peers.
    clocks: Clocks,
    /// The shutdowns of this node and of its peers.
    departures: Departures,
    /// The progress of the work for schedules.
    wall_clock: WallClock,
    /// The reason why the node's own snapshot cannot be read, until it is published.
    unreadable: Option<String>,
    /// Consensus effects of the current step; kept for its capacity.
    scratch: Vec<consensus::Effect>,
}

impl Replica {
    /// Creates a replica from the durable data of its node.
    #[must_use]
    pub fn new(config: Config, mut durable: Durable, now: Nanos) -> Self {
        let known_nodes = KnownNodes::new(&config);
        let founding = Founding::new(
            founding::Config {
                node: config.node,
                name: config.name,
                voters: founding::voters_wanted(config.join.len(), config.voters),
                list: config.join,
                cluster: config.cluster,
                retry: config.profile.election_timeout / 2,
            },
            &durable,
            now,
        );
        let settings = consensus::Config { node: config.node, profile: config.profile, seed: config.seed };

        // The state begins with the genesis, unless a snapshot replaces it. The first step reports a bad snapshot.
        let mut state = State::default();
        if let Some(genesis) = founding.genesis() {
            state.found(&genesis.voters, genesis.target);
        }
        let mut unreadable = None;
        if let Some(snapshot) = &mut durable.snapshot {
            match snapshots::images::restored(&std::mem::take(&mut snapshot.chunks)) {
                Ok(restored) => state = restored,
                Err(why) => unreadable = Some(format!("the snapshot of {} cannot be read: {why}", snapshot.meta.last)),
            }
        }
        if state.version() > config.speaks {
            unreadable = Some(upgrade::too_old(state.version(), config.speaks));
        }

        let (change_history, monitor) = (ChangeHistory::from(state.revision()), Monitor::new(state.revision()));
        let event_history = EventHistory::new(durable.snapshot.as_ref().map(|snapshot| snapshot.meta.last.index));
        let is_new_cluster = durable.is_new_successor();
        let mut consensus = Consensus::new(settings, durable, now);
        let histories = Histories::new(config.seed, config.profile, &mut consensus, is_new_cluster, now);
        Self {
            node: config.node,
            profile: config.profile,
            consensus,
            founding,
            state,
            batch: CommandBatch::default(),
            gathering: Gathering::default(),
            renewals: Renewals::default(),
            heavy: Heavy::default(),
            early_grants: EarlyGrants::default(),
            warnings: Vec::new(),
            proposed: BTreeMap::new(),
            placed: BTreeMap::new(),
            reads: BTreeMap::new(),
            explaining: BTreeMap::new(),
            blocking_queries: BlockingQueries::default(),
            freshness: Freshness::new(now),
            change_history,
            tree_changes: None,
            task_news: None,
            archiving: Archiving::default(),
            event_history,
            forwarded: BTreeMap::new(),
            next_context: 0,
            mastering: None,
            leader: None,
            known_master: None,
            removed_since: None,
            known_nodes,
            roll_calls: Vec::new(),
            catch_up: CatchUp::default(),
            leads_at: Nanos(0),
            told_part: Part::Outside,
            transfer_epoch: None,
            promised_seq: 0,
            is_broken: false,
            now,
            sweep_at: Nanos::NEVER,
            hosting_until: Nanos(0),
            accepted: None,
            monitor,
            task_times: TaskTimes::default(),
            local_snapshots: LocalSnapshots::new(config.profile.election_timeout),
            erasure_cut: ErasureCut::default(),
            snapshot_sender: SnapshotSender::new(config.profile.election_timeout * 4),
            frozen_states: FrozenStates::default(),
            compaction: config.compaction,
            speaks: config.speaks,
            stored_version: Version::default(),
            crowd: 1,
            raising: Raising::default(),
            upgrade_voters: BTreeSet::new(),
            older_peers: BTreeMap::new(),
            histories,
            clocks: Clocks::default(),
            departures: Departures::default(),
            wall_clock: WallClock::default(),
            unreadable,
            scratch: Vec::new(),
        }
    }

    /// Handles one input and adds the resulting effects to `effects`.
    pub fn step(&mut self, now: Nanos, input: Input, effects: &mut Effects) {
        if self.is_broken {
            return;
        }
        if let Some(why) = self.unreadable.take() {
            self.is_broken = true;
            effects.publish.push(Event::Fatal(why));
            return;
        }
        self.now = now;
        self.early_grants.expire(now);
        match input {
            Input::Tick => self.tick(now, effects),
            // Further entries are dropped while too many wait to be applied. They count as lost messages.
            Input::Consensus { message, .. } if self.is_too_far_behind(&message) => {}
            Input::Consensus { from, message } => {
                // The monitor checks that an epoch has only one leader. Before bootstrap is complete, it is not told,
                // because a message may come from another cluster with the same name.
                if self.founding.genesis().is_some() {
                    self.monitor.hear(from, &message, effects);
                }
                let leader_commit = voters::catch_up::commit_told(&message);
                self.note_transfer(&message);
                self.step_consensus(now, consensus::Input::Message { from, message }, effects);
                // The commit index that a leader has sent is the goal of `catch_up`.
                self.note_goal(from, leader_commit);
            }
            // `Leads` and `Removed` are a master's announcements. They only share the message type of the bootstrap.
            Input::Founding { from, message: founding::Message::Leads { epoch } } => {
                if self.founding.genesis().is_some() {
                    self.monitor.lead(epoch, from, effects);
                }
                self.on_master_heard(now, from, epoch, effects);
            }
            Input::Founding { message: founding::Message::Removed, .. } => self.on_removed(now, effects),
            Input::Founding { from, message } => {
                self.step_founding(now, effects, |founding, out| founding.message(now, from, message, out));
            }
            // The node at the position `place` of the join list has become known.
            Input::Resolved { place, node } => {
                let leads = self.consensus.role() == Role::Leader;
                self.step_founding(now, effects, |founding, out| {
                    founding.resolved(now, place, node);
                    founding.tick(now, leads, out);
                });
            }
            Input::Leads { from, span } => self.on_leads(now, from, span, effects),
            Input::Clock { from, message } => self.on_clock(now, from, message, effects),
            Input::Departure { from, incarnation, departure } => {
                self.on_departure(from, incarnation, departure, effects);
            }
            Input::SlowestDeparture(departure) => self.departures.reported = Some(departure),
            Input::Image { from, message } => self.on_image(now, from, message, effects),
            Input::Archive { from, message } => self.on_archive(from, message),
            // The store has finished some work on an image.
            Input::ImageDone(done) => self.on_image_done(now, done, effects),
            // The other thread has applied a heavy entry.
            Input::Applied(applied) => self.on_applied(now, applied, effects),
            // A cluster with this name has been seen, so this node must never bootstrap another one.
            Input::ClusterExists => self.founding.cluster_exists(),
            Input::Claimed { cluster } => return self.on_claimed(cluster, effects),
            // An operator has ordered the bootstrap without these positions of the join list.
            Input::FoundWithout { places } => {
                let leads = self.consensus.role() == Role::Leader;
                self.step_founding(now, effects, |founding, out| {
                    founding.found_without(now, &places, out);
                    founding.tick(now, leads, out);
                });
            }
            // A client's request, and the leader's response to a request that this node has forwarded.
            Input::Request { from, request } => self.on_request(now, from, request, effects),
            Input::Response(response) => self.on_response(response, effects),
            // The master's decisions, and its request to renew the sessions of workers.
            Input::Propose { epoch, commands } => self.on_propose(epoch, commands, effects),
            Input::Renew { epoch, renewals } => self.renew_for_master(epoch, renewals),
            // The voters and learners change to `target`.
            Input::Configure { epoch, target } => {
                let context = self.context();
                self.step_consensus(now, consensus::Input::ProposeConf { context, epoch, target }, effects);
            }
            Input::Transfer { to } => self.on_transfer(now, to, effects),
            // This node is about to stop, so it should not become the leader.
            Input::Leave => self.consensus.leave(),
            Input::Depart(departure) => self.depart(departure),
            // The master has stopped, so a leadership transfer can continue.
            Input::Surrendered { epoch } => self.step_consensus(now, consensus::Input::Surrendered { epoch }, effects),
            // The master's grants for tasks whose submissions are still in the batch, so that both share one entry.
            Input::Placed { epoch, commands } => {
                self.early_grants.on_answer();
                self.on_propose(epoch, commands, effects);
            }
            Input::Explained { context, waits } => self.on_explained(context, waits, effects),
            Input::Persisted { seq } => self.on_persisted(now, seq, effects),
            Input::StorageFailed { why } => self.step_consensus(now, consensus::Input::StorageFailed { why }, effects),
            Input::Evidence { node, incarnation } => {
                self.step_consensus(now, consensus::Input::Evidence { node, incarnation }, effects);
            }
            Input::OlderPeer { node, speaks } => {
                self.older_peers.insert(node, speaks);
            }
            Input::PeerHistory { node, history } => self.on_peer_history(now, node, &history, effects),
            Input::LinkUp { node, incarnation } => {
                self.known_nodes.link_up(node, incarnation);
                self.departures.link_up(node, incarnation);
                self.announce_master(Some(node), effects);
                self.ask_for_date(now, node, effects);
                self.founding.link_up(now, node);
                self.local_snapshots.link_up(now, node, effects);
            }
            Input::LinkDown { node } => self.on_link_down(now, node, effects),
            // The last three inputs come from gossip.
            Input::Member { node, address, name, is_alive, is_ephemeral, is_observer } => {
                self.known_nodes.note_member(
                    now,
                    node,
                    GossipMember { address, name, is_alive, is_ephemeral, is_observer },
                );
            }
            Input::Forgotten { node } => self.known_nodes.forget(node, self.state.roster()),
            Input::Suspected { node } => {
                self.observe_suspicion(node);
                self.step_consensus(now, consensus::Input::Suspected { node }, effects);
            }
        }

        // Any input can make further work due, so each step ends with these checks. First, adapt the client's retry
        // delays to the size of the cluster, and install a snapshot that has been received.
        self.note_crowd(effects);
        self.install(now, effects);
        self.await_workers(now, effects);

        // Collect the commands that the replica adds itself, and propose the batch if it is ready.
        self.rise_to_floor(effects);
        self.compare_clocks(now, effects);
        self.propose_ticks(now);
        self.advance_archiving(now, effects);
        self.propose_batch(now, effects);

        // Confirm the session renewals that a quorum backs, and refuse waiting queries if this node's state is too old.
        self.confirm_renewals(effects);
        self.end_stale_waits(now, effects);

        // While something on this node waits for changes, the node asks the leader to report each commit immediately.
        let tree_wants_commits = self.tree_changes.as_ref().is_some_and(|tree_changes| tree_changes.is_eager);
        let wants_commits = self.blocking_queries.wants_commits() || tree_wants_commits || now < self.hosting_until;
        self.consensus.want_commits(wants_commits);

        // Report a shutdown, changes of this node's role in the log and of the cluster version, and answer roster
        // queries.
        self.announce_departure(now, effects);
        self.publish_part(effects);
        self.check_catch_up();
        self.end_roll_calls(now, effects);
        self.store_version(effects);

        // Write a snapshot if one is due, copy the state for clients that read all of it, and deliver cluster events.
        self.save(now, effects);
        self.freeze(now, effects);
        self.tell_events(effects);
    }

    /// Returns the time at which [`Input::Tick`] has something to do.
    #[must_use]
    pub fn next_deadline(&self) -> Nanos {
        self.consensus
            .next_deadline()
            .min(self.founding.next_deadline())
            .min(self.sweep_at)
            .min(self.waits_end_at())
            .min(self.roll_call_deadline())
            .min(self.early_grants.deadline())
            .min(self.gathering.deadline())
            .min(self.local_snapshots.next_deadline())
            .min(self.erasure_cut.next_deadline())
            .min(self.snapshot_sender.next_deadline())
            .min(self.frozen_states.next_deadline())
            .min(self.wall_clock.next_deadline())
            .min(self.departures.next_deadline())
    }

    /// Returns what this node knows of the cluster.
    #[must_use]
    pub fn status(&self, now: Nanos) -> Status {
        let conf = self.consensus.conf().filter(|_| self.part() != Part::Outside);
        let heard = self.consensus.heard(now);
        let may_succeed = |node: &NodeId| *node != self.node && self.departures.may_succeed(*node);
        Status {
            cluster: self.cluster(),
            role: self.consensus.role(),
            epoch: self.leader_epoch(),
            leader: self.leader(),
            follows_transfer: self.follows_transfer(),
            master_fresh: self.is_master_fresh(now) && (self.is_outside() || !self.is_below_floor()),
            lease_ms: self
                .consensus
                .lease_until(now)
                .map_or(0, |until| u64::try_from(until.since(now).as_millis()).unwrap_or(u64::MAX)),
            commit: self.consensus.commit().0,
            applied: self.consensus.applied().0,
            state_hash: self.state.digest(),
            revision: self.state.revision().0,
            part: self.part(),
            voters: conf.map_or_else(Vec::new, |conf| conf.voters.clone()),
            learners: conf.map_or_else(Vec::new, |conf| conf.learners.clone()),
            successors: heard.iter().copied().filter(may_succeed).collect(),
            heard,
            is_needed: self.is_needed(),
            slowest_departure: self.slowest_departure(),
            log_base: self.consensus.base().index.0,
            snapshot: self.consensus.snapshot().map_or(0, |last| last.index.0),
            fetching: self.local_snapshots.fetching(),
            waits_for: if self.has_begun() { None } else { self.founding.waits_for() },
            is_seated: self.is_seated(),
            has_caught_up: self.catch_up == CatchUp::Done,
            lacks: self.consensus.lacks().map(|index| index.0),
            gone_back: self.consensus.gone_back(),
            wrong_clocks: self.wrong_clocks(),
            version: self.state.version(),
        }
    }

    /// Returns true if the present epoch began with a leadership transfer instead of a timeout. Only the voters know.
    #[must_use]
    pub fn follows_transfer(&self) -> bool {
        self.transfer_epoch == Some(self.consensus.epoch())
    }

    /// Notes the epoch of a request for votes that this node sends or receives, if a transfer has caused it.
    fn note_transfer(&mut self, message: &consensus::Message) {
        if let consensus::Message::Vote { epoch, transfer: true, .. } = message {
            self.transfer_epoch = self.transfer_epoch.max(Some(*epoch));
        }
    }

    /// Returns the workers that have joined with a token, or `None` if this node does not hold the log.
    #[must_use]
    pub fn workers(&self) -> Option<&Arc<WorkerList>> {
        (self.told_part != Part::Outside).then(|| self.state.workers())
    }

    /// Returns true if this node has ever seen a working cluster, also before it was restarted.
    fn has_begun(&self) -> bool {
        self.leader().is_some() || self.consensus.last().index > GENESIS.index
    }

    /// Returns the consensus state.
    #[must_use]
    pub fn consensus(&self) -> &Consensus {
        &self.consensus
    }

    /// Returns the replicated state as far as it is applied.
    #[must_use]
    pub fn state(&self) -> &State {
        &self.state
    }

    /// Returns the state from which this node answers stale reads. `None` if it has no place in the log.
    #[must_use]
    pub fn readable_state(&self) -> Option<&State> {
        (!self.is_outside()).then_some(&self.state)
    }

    /// Returns the state of the bootstrap with the accepted genesis, for checks in tests.
    #[must_use]
    pub fn founding(&self) -> &Founding {
        &self.founding
    }

    fn tick(&mut self, now: Nanos, effects: &mut Effects) {
        if now >= self.sweep_at {
            self.sweep(effects);
        }
        if self.erasure_cut.tick(now) {
            self.local_snapshots.request_snapshot();
        }
        self.local_snapshots.tick(now, effects);
        self.snapshot_sender.tick(now, effects);
        self.frozen_states.tick(now);
        self.step_consensus(now, consensus::Input::Tick, effects);
        // A leader moves the voters towards the roster, and raises the cluster version if all nodes support a newer
        // one. These decisions need the roster and the sessions of all committed entries.
        if !self.consensus.is_applying_paused() && !self.is_below_floor() {
            self.reconcile_voters(now, effects);
            self.raise_version(now, effects);
        }
        // The nodes without the log are told regularly who the master is.
        self.repeat_announcement(now, effects);
        let leads = self.consensus.role() == Role::Leader;
        self.step_founding(now, effects, |founding, out| founding.tick(now, leads, out));
    }

    fn on_persisted(&mut self, now: Nanos, seq: u64, effects: &mut Effects) {
        if let Some((_, genesis)) = self.accepted.take_if(|(accepted, _)| *accepted <= seq) {
            effects.publish.push(Event::Founded(genesis));
        }
        self.step_consensus(now, consensus::Input::Persisted { seq }, effects);
    }

    fn on_link_down(&mut self, now: Nanos, node: NodeId, effects: &mut Effects) {
        self.observe_broken_link(node);
        self.older_peers.remove(&node);
        self.departures.forget(node);
        self.blocking_queries.forget(node);
        self.founding.link_down(node);
        self.known_nodes.link_down(now, node);
        self.forget_known_master(node);
        self.abandon_forwarded(|forwarded| forwarded.to == node, effects);
        self.step_consensus(now, consensus::Input::Unreachable { node }, effects);
    }

    /// Runs one step of consensus and carries out its effects.
    fn step_consensus(&mut self, now: Nanos, input: consensus::Input, effects: &mut Effects) {
        let mut out = std::mem::take(&mut self.scratch);
        self.consensus.step(now, input, &mut out);
        self.carry_out(&mut out, effects);
        self.scratch = out;
        self.note_upgrade_voters();
    }

    /// Runs one step of the bootstrap and carries out its effects.
    fn step_founding(
        &mut self,
        now: Nanos,
        effects: &mut Effects,
        step: impl FnOnce(&mut Founding, &mut Vec<founding::Effect>),
    ) {
        let mut out = Vec::new();
        step(&mut self.founding, &mut out);
        let mut consensus_effects = std::mem::take(&mut self.scratch);
        for effect in out {
            match effect {
                founding::Effect::Promise(ballot) => {
                    self.promised_seq =
                        self.consensus.persist(now, &mut consensus_effects, |batch| batch.promised = Some(ballot));
                }
                founding::Effect::Accept(genesis) => {
                    if let Some(seq) = self.consensus.adopt_genesis(now, &genesis, &mut consensus_effects) {
                        self.state.found(&genesis.voters, genesis.target);
                        self.promised_seq = seq;
                        self.accepted = Some((seq, genesis));
                    }
                }
                founding::Effect::Send(to, message) => {
                    let after = Some(self.promised_seq);
                    effects.send.push(OutgoingMessage { to, body: message.into(), after });
                }
                founding::Effect::Campaign => self.consensus.campaign_now(now, &mut consensus_effects),
                founding::Effect::Note(line) => effects.note(line),
                founding::Effect::Fatal(why) => effects.publish.push(Event::Fatal(why)),
            }
        }
        self.carry_out(&mut consensus_effects, effects);
        self.scratch = consensus_effects;
    }

    /// Turns the effects of consensus into the replica's own effects, or acts on them. Leaves `out` empty.
    fn carry_out(&mut self, out: &mut Vec<consensus::Effect>, effects: &mut Effects) {
        for effect in out.drain(..) {
            match effect {
                consensus::Effect::Persist(batch) => effects.persist.push(batch),
                consensus::Effect::Send { to, message, after } => {
                    self.note_transfer(&message);
                    effects.send.push(OutgoingMessage { to, body: message.into(), after });
                }
                consensus::Effect::Apply { from, to } => self.apply(from..=to, effects),
                // The leader has named a snapshot that this node must fetch.
                consensus::Effect::Fetch { from, meta } => self.local_snapshots.named(self.now, from, meta, effects),
                consensus::Effect::Installed { meta } => self.installed(&meta, effects),
                // The read needs an entry that another thread has not finished applying, so it waits.
                consensus::Effect::ReadReady { context, index } if index > self.consensus.applied() => {
                    self.heavy.hold_read(context);
                }
                consensus::Effect::ReadReady { context, .. } => match self.reads.remove(&context) {
                    Some(UnconfirmedRead { waiter, query: Query::Watch(watch) }) => {
                        self.answer_watch_immediately(waiter, &watch, effects);
                    }
                    Some(UnconfirmedRead { waiter, query }) => self.answer(waiter, &query, effects),
                    None => {}
                },
                // The entry has its index, so its clients move from `proposed` to `placed`.
                consensus::Effect::Accepted { context, id } => {
                    if let Some(Proposed { mut waiters, .. }) = self.proposed.remove(&context) {
                        if is_on(Bug::AnswersEarly) {
                            for Placed { waiter, .. } in waiters.drain(..) {
                                self.respond(waiter, Ok(Answer::Written(self.state.revision().next())), effects);
                            }
                        }
                        self.placed.insert(id.index, (id.epoch, waiters));
                    }
                }
                consensus::Effect::Dropped { context, why } => self.on_dropped(context, why, effects),
                consensus::Effect::Role { role, epoch, leader } => self.on_role(role, epoch, leader, effects),
                // The leader's lease begins only when the no-op, the first entry of its epoch, is applied (L3). A heavy
                // entry has paused applying before that, so the authority is not published yet.
                consensus::Effect::Authority(Some(_))
                    if self.consensus.is_applying_paused() && self.consensus.lease_until(self.now).is_none() => {}
                consensus::Effect::Authority(authority) => effects.publish.push(Event::Authority(authority)),
                // A leadership transfer begins, for which the master must stop.
                consensus::Effect::Surrender { epoch, transfer_target, why } => {
                    let line = format!("this node transfers leadership to {transfer_target}: {why}");
                    match why {
                        consensus::HandOverCause::Told => effects.note(line),
                        consensus::HandOverCause::Slow(..) => self.warn(line),
                    }
                    self.surrender(epoch, effects);
                }
                consensus::Effect::Resume { epoch } => {
                    effects.note(format!("leadership was not transferred: this node still leads epoch {epoch}"));
                    self.resume(effects);
                }
                consensus::Effect::OtherHistory { node, why } => self.refuse_history(node, &why),
                consensus::Effect::Fatal(why) => effects.publish.push(Event::Fatal(why)),
            }
        }
    }

    fn on_role(&mut self, role: Role, epoch: Epoch, leader: Option<NodeId>, effects: &mut Effects) {
        effects.publish.push(Event::Role { role, epoch, leader });
        // End the master if this node no longer leads the epoch in which that master works.
        if self.mastering.is_some_and(|mastered| role != Role::Leader || mastered != epoch) {
            let epoch = self.mastering.take().expect("checked above");
            self.early_grants.clear();
            effects.local.push(LocalInput::Master(master::Input::End { epoch }));
        }
        if role == Role::Leader {
            self.monitor.lead(epoch, self.node, effects);
            self.founding.lead(self.now);
            // Measure anew for how long other nodes are silent, because the times of an earlier leadership are too old.
            self.known_nodes.begin();
        } else {
            self.task_times.end();
            // Respond to the requests that have waited for this node as the leader.
            self.stop_leading(effects);
        }
        if leader != self.leader {
            self.observe_lost_master(leader);
            self.leader = leader;
            // Stop waiting for requests that were forwarded to a former leader.
            self.abandon_forwarded(|forwarded| Some(forwarded.to) != leader, effects);
        }
    }

    /// Returns a new number that identifies a request to consensus or to the master.
    fn context(&mut self) -> u64 {
        self.next_context += 1;
        self.next_context
    }
}
