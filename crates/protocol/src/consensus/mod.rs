//! The consensus core: a replicated log with at most one leader per epoch.
//!
//! This is Raft with the extensions that etcd uses: pre-vote, check-quorum, a lease that a quorum acknowledges, joint
//! configurations and learners. The core is a pure state machine. The caller, which is the replica, gives it the
//! current time and an [`Input`], and it returns [`Effect`]s. It never reads a clock, and its random numbers come from
//! a seed in its own state. It can be cloned, compared and hashed, so that a simulator and a model checker can run it.
//!
//! A *batch* is the data that one step asks the caller to write to disk. Batches are numbered, and the caller reports
//! which of them are durable. Codes such as C1 or E12 are rules in `docs/internals/rules.md`. Fields that begin with
//! `told_` remember what was last reported, so that only changes are reported.
//!
//! A *configuration* (`conf`) is a set of voters and learners, as an entry of the log records it. A follower that hears
//! from a leader *promises* to help no other node get elected for a short time, and the leader's lease rests on these
//! promises. `is_on(Bug::…)` is true only in tests that inject a bug.
//!
//! For example, a leader handles a write in two steps or more. `Input::Propose` appends the entry, and returns the
//! effects that write it to disk and send it to the followers. When `Input::Persisted` and the followers' messages show
//! that a quorum has the entry, that step returns `Effect::Apply`.
//!
//! This file has the state of the core, `step` and the accessors. Each step calls `begin`, then the handler of its
//! input in one of the modules below, and then `finish`.
//!
//! # Invariants
//!
//! * At most one node is elected in any epoch. A vote is durable before it is sent.
//! * A committed entry is on the disks of a quorum, and every later leader has it.
//! * An entry is applied only if it is committed. This node's own disk may get it later.
//! * At most one lease is valid at any time, if the clock rates differ by less than the bound. Writes do not depend on
//!   leases.
//! * `now` strictly grows from input to input. So a message that was sent before a read can never confirm it (F24 in
//!   `docs/internals/rules.md`).
//!
//! # Modules
//!
//! * `election`: elections and stepping down.
//! * `leader` and `follower`: replication of the log.
//! * `snapshot`: removal of old log entries, and snapshots for followers that need them.
//! * `lease`: the lease, and linearizable reads on the leader.
//! * `follower_reads`: linearizable reads on followers.
//! * `change`: changes of voters and learners.
//! * `transfer`: leadership transfer.
//! * `witness`: committed entries that peers have seen, for disks that have gone back in time.
//! * `health`: detection of a slow leader.
//! * `disk`: numbering of the batches that must become durable.
//! * `log`, `progress` and `quorum`: plain data structures without effects.

mod change;
mod disk;
mod election;
mod follower;
mod follower_reads;
mod health;
mod input;
mod leader;
mod lease;
mod log;
mod message;
#[doc(hidden)]
pub mod mutants;
#[cfg(test)]
mod oracle;
mod progress;
mod quorum;
mod snapshot;
#[cfg(feature = "mutants")]
mod timeless;
mod transfer;
mod witness;

use std::collections::VecDeque;
use std::time::Duration;

pub use change::{ChangeRefusal, FollowerStatus, TargetConfig};
pub(crate) use election::EPOCH_MAX;
pub(crate) use follower::INDEX_MAX;
pub use input::{Drop, Effect, HandOverCause, Input, ReadMode, Symptom};
pub use message::{Append, AppendReply, AppendVerdict, Message, Snapshot, SnapshotReply};

use crate::durable::{ConfState, Durable, Entry, GENESIS, Genesis, HardState, Payload, SnapMeta};
use crate::effects::{MasterAuthority, Role};
use crate::profile::Profile;
use crate::types::{ClusterTime, Epoch, Index, LogId, Nanos, NodeId};

use disk::PendingBatch;
use follower_reads::FollowerReads;
use health::LeaderHealth;
use lease::PendingRead;
use log::Log;
use mutants::{Bug, is_on, is_on_for_votes};
use progress::FollowerProgress;
use snapshot::Installing;
use transfer::LeadershipTransfer;
use witness::Witnessed;

/// The settings of a consensus core.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Config {
    /// This node.
    pub node: NodeId,
    /// The timers.
    pub profile: Profile,
    /// The seed of its random numbers. Equal seeds and inputs give equal outputs.
    pub seed: u64,
}

/// The consensus core of one node.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Consensus {
    node: NodeId,
    profile: Profile,
    /// The state of the random number generator.
    random: u64,
    now: Nanos,

    // Durable data. Some of it may still be in a batch that the disk has not confirmed.
    /// The epoch and the vote.
    hard: HardState,
    log: Log,
    /// The configurations in the log, each with the index where it begins. The last one is in force (C1). Empty before
    /// the genesis.
    confs: Vec<(Index, ConfState)>,
    /// The number of the last batch that was created.
    seq: u64,
    /// The number of the last batch that is durable.
    durable_seq: u64,
    /// The number of the last batch that changed the epoch or the vote.
    hard_seq: u64,
    /// The batches that are not durable yet, oldest first.
    pending: VecDeque<PendingBatch>,
    /// The size of the commands in these batches, in bytes.
    unsaved: usize,
    /// The position of this step's batch in the caller's effects. `None` until the step has something to write.
    open: Option<usize>,
    /// The commit index that was last written to a batch, as a hint for the next start.
    hinted: Index,

    commit: LogId,
    applied: Index,
    /// True while the caller needs more time for the entry after `applied`.
    is_applying_paused: bool,
    /// The durable snapshot of this node.
    snapshot: Option<SnapMeta>,
    /// A snapshot that is being installed, until that is durable.
    installing: Option<Installing>,
    /// The last offer of a snapshot to this node: the leader that sent it, its epoch, and the time by its clock.
    fetching: Option<(NodeId, Epoch, Nanos)>,

    role: Role,
    leader: Option<NodeId>,
    /// The time at which this node started with an existing log. It may have made a promise before that, which it does
    /// not remember.
    boot: Option<Nanos>,
    /// The time of the last message from a leader of this epoch, and that leader.
    contact: Option<(Nanos, NodeId)>,
    /// True if the last leader is probably dead. This node then helps with an election as soon as its promise has
    /// ended, without waiting any longer for that leader. Reset by the next message of a leader (F4).
    waived: bool,
    /// The time at which this node starts an election, unless it hears from a leader before.
    deadline: Nanos,
    /// The additional time that an election gets because votes are slow to become durable (E12). Reset when a leader is
    /// known.
    election_grace: Duration,
    /// The index of a configuration that does not include this node, according to a leader. If it is newer than all
    /// configurations in `confs`, this node has been removed (`is_dismissed`).
    excluded_at: Index,
    /// The responses in the current election or pre-vote. True means that the voter has granted its vote.
    votes: Vec<(NodeId, bool)>,
    /// Normally, a node votes for a candidate whose log is at least as recent as its own. That is too weak while this
    /// node lacks entries that a leader has called committed. A candidate's last entry must then also reach this epoch
    /// and this index (E10). Both are zero otherwise.
    required: LogId,
    /// The newest committed entry that a peer has named when its link opened (E13).
    witnessed: Witnessed,
    /// The random number with which this node begins its epochs. `None` below version 12.
    nonce: Option<u64>,

    /// Linearizable reads for which this node asks the leader.
    follower_reads: FollowerReads,
    /// A client of this node waits for a commit, so the leader should report commits immediately.
    is_eager: bool,

    // Used only on a leader, except `is_leaving`.
    elected_at: Nanos,
    /// The cluster time at `elected_at`.
    time_base: ClusterTime,
    /// The index of the empty entry with which this leader has begun its epoch.
    noop: Index,
    /// The progress of replication to each follower and learner.
    peers: Vec<FollowerProgress>,
    heartbeat_due: Nanos,
    /// The time at which the leader reports the commit index to followers that have not received it with an append.
    tell_at: Nanos,
    /// The size of the commands of this epoch that are not committed yet, in bytes.
    uncommitted: usize,
    health: LeaderHealth,
    transfer: Option<LeadershipTransfer>,
    /// This node is about to stop.
    is_leaving: bool,
    /// The last transfer target that did not become leader, and the epoch of that transfer.
    unwilling: Option<(Epoch, NodeId)>,
    /// A leadership transfer has begun in this epoch, so its lease has ended permanently (L4).
    is_lease_off: bool,
    /// A leadership transfer has asked this node's master, the state machine that assigns tasks, to stop. True until
    /// `Input::Surrendered` confirms that it has.
    owes_surrender: bool,
    /// The index of the newest configuration whose removed nodes were told of their removal.
    told_leavers: Index,
    /// The linearizable reads that this leader has not answered yet.
    reads: VecDeque<PendingRead>,
    /// The start of the last round of heartbeats for reads.
    read_round: Nanos,

    /// The role, the epoch and the leader that were last reported to the caller.
    told_role: (Role, Epoch, Option<NodeId>),
    /// The lease that was last reported to the caller. Its epoch and its end are called the master's *authority*.
    told_authority: Option<MasterAuthority>,
}

impl Consensus {
    /// Creates a core that continues from the data in `durable`.
    #[must_use]
    pub fn new(config: Config, durable: Durable, now: Nanos) -> Self {
        let Durable { genesis, hard_state, snapshot, base, entries, commit_hint, .. } = durable;
        // `entries` are the stored entries after `base`. The log may begin before the end of the snapshot.
        let snapshot = snapshot.map(|snapshot| snapshot.meta);
        let snapshot_end = snapshot.as_ref().map_or(base, |meta| meta.last);
        let log = Log::after(base, snapshot.as_ref().map_or(ClusterTime(0), |meta| meta.time), entries);
        let mut confs = Vec::new();
        // The configuration of the snapshot, and those that begin after it (F16).
        if let Some(meta) = &snapshot {
            confs.push((meta.last.index, meta.conf.clone()));
        } else if let Some(genesis) = &genesis {
            confs.push((base.index, ConfState { voters: genesis.voters.clone(), ..ConfState::default() }));
        }
        for entry in log.from(snapshot_end.index.next()) {
            if let Payload::Config(conf) = &entry.payload {
                confs.push((entry.id.index, conf.clone()));
            }
        }
        let commit = commit_hint.clamp(snapshot_end.index, log.last().index);
        let mut core = Self {
            node: config.node,
            profile: config.profile,
            random: config.seed,
            now,
            hard: hard_state,
            commit: log.id_at(commit).expect("the commit hint was clamped to the log"),
            log,
            confs,
            seq: 0,
            durable_seq: 0,
            hard_seq: 0,
            pending: VecDeque::new(),
            unsaved: 0,
            open: None,
            hinted: commit,
            applied: snapshot_end.index,
            is_applying_paused: false,
            snapshot,
            installing: None,
            fetching: None,
            role: Role::Follower,
            leader: None,
            boot: None,
            contact: None,
            waived: false,
            election_grace: Duration::ZERO,
            deadline: now,
            excluded_at: Index(0),
            votes: Vec::new(),
            required: LogId::default(),
            witnessed: Witnessed::default(),
            nonce: None,
            follower_reads: FollowerReads::default(),
            is_eager: false,
            elected_at: Nanos(0),
            time_base: ClusterTime(0),
            noop: Index(0),
            peers: Vec::new(),
            heartbeat_due: Nanos::NEVER,
            tell_at: Nanos::NEVER,
            uncommitted: 0,
            health: LeaderHealth::default(),
            transfer: None,
            is_leaving: false,
            unwilling: None,
            is_lease_off: false,
            owes_surrender: false,
            told_leavers: Index(0),
            reads: VecDeque::new(),
            read_round: Nanos(0),
            told_role: (Role::Follower, hard_state.epoch, None),
            told_authority: None,
        };
        // A sole voter may start an election immediately. Any other node waits for a random timeout first.
        if !core.is_alone() {
            // Before its restart, a member of a cluster may have made a promise that it must still keep.
            core.boot = core.is_founded().then_some(now);
            core.deadline = core.draw_deadline();
        }
        if is_on(Bug::VotesAtBoot) {
            core.boot = None;
        }
        if is_on(Bug::ForgetsVote) {
            core.hard.vote = None;
        }
        core
    }

    /// Joins a new cluster with its genesis (F1). Returns the number of the batch with which the genesis becomes
    /// durable. Returns `None` if this node is in a cluster already or has halted. A node that is not among the voters
    /// starts no election, but responds to vote requests.
    pub fn adopt_genesis(&mut self, now: Nanos, genesis: &Genesis, effects: &mut Vec<Effect>) -> Option<u64> {
        if self.is_founded() || self.role == Role::Halted {
            return None;
        }
        self.begin(now);
        self.batch(effects).genesis = Some(genesis.clone());
        self.hard = HardState { epoch: GENESIS.epoch, vote: None };
        self.hard_seq = self.seq;
        self.log = Log::new(GENESIS, Vec::new());
        self.confs = vec![(GENESIS.index, ConfState { voters: genesis.voters.clone(), ..ConfState::default() })];
        self.commit = GENESIS;
        self.applied = GENESIS.index;
        self.hinted = GENESIS.index;
        self.deadline = self.draw_deadline();
        self.finish(effects);
        Some(self.seq)
    }

    /// Starts a pre-vote now instead of at the next deadline, for example on the founder of a new cluster. Does nothing
    /// while this node is in touch with a leader.
    pub fn campaign_now(&mut self, now: Nanos, effects: &mut Vec<Effect>) {
        self.begin(now);
        // A node is *sticky* while it refuses to help with an election, because a leader was heard recently.
        let is_led = self.leader.is_some() && self.is_sticky();
        if matches!(self.role, Role::Follower | Role::PreCandidate) && !is_led && self.may_campaign() {
            self.pre_campaign(effects);
        }
        self.finish(effects);
    }

    /// Handles one input and adds everything that follows from it to `effects`.
    pub fn step(&mut self, now: Nanos, input: Input, effects: &mut Vec<Effect>) {
        self.begin(now);
        // Timeouts come before the input: a leader steps down if it has lost its quorum, and gives up a leadership
        // transfer that has taken too long.
        self.check_leadership(effects);
        self.check_transfer(effects);
        match input {
            Input::Tick => self.on_tick(effects),
            Input::Message { from, message } => self.on_message(from, message, effects),
            Input::Propose { context, epoch, payload } => self.on_propose(context, epoch, payload, effects),
            Input::ProposeConf { context, epoch, target } => self.on_propose_conf(context, epoch, &target, effects),
            Input::Transfer { context, to } => self.on_transfer(context, to, effects),
            Input::Surrendered { epoch } => self.on_surrendered(epoch, effects),
            Input::Read { context, mode } => self.on_read(context, mode, effects),
            Input::Saved { meta, trailing } => self.on_saved(meta, trailing, effects),
            Input::Staged { meta } => self.on_staged(meta, effects),
            Input::Persisted { seq } => self.on_persisted(seq, effects),
            Input::StorageFailed { why } => self.fail(why, effects),
            Input::Evidence { node, .. } => self.on_evidence(node),
            Input::Unreachable { node } => self.on_unreachable(node),
            Input::Witnessed { by, entry } => self.on_witnessed(by, entry, effects),
            Input::Suspected { node } => self.on_suspected(node, effects),
        }
        self.finish(effects);
    }

    /// Sets whether a client of this node waits for commits. If so, the leader reports each commit immediately instead
    /// of with the next append. The leader learns this from the node's next reply.
    pub fn want_commits(&mut self, is_eager: bool) {
        self.is_eager = is_eager;
    }

    /// Sets the random number for the first entry of each further epoch that this node leads.
    pub fn use_nonce(&mut self, nonce: u64) {
        self.nonce = Some(nonce);
    }

    /// Pauses the applying of entries, because the caller needs more time for the entry `from`.
    ///
    /// This takes back the last [`Effect::Apply`] from that entry on, and applies nothing until
    /// [`Consensus::resume_applying`]. The caller must not answer reads of the same step that need these entries, or
    /// show a lease that needs them. It must not install a snapshot during the pause.
    pub(crate) fn pause_applying(&mut self, from: Index) {
        assert!(self.log.base().index < from && from <= self.applied, "a pause at an entry that was not handed out");
        self.applied = Index(from.0 - 1);
        self.is_applying_paused = true;
        // The caller ignores a lease that needs the paused entries, so the lease has to be reported again later.
        if self.applied < self.noop {
            self.told_authority = None;
        }
    }

    /// Lets the next step apply all committed entries.
    pub(crate) fn resume_applying(&mut self) {
        self.is_applying_paused = false;
    }

    /// Returns true if committed entries wait for the caller.
    pub(crate) fn is_applying_paused(&self) -> bool {
        self.is_applying_paused
    }

    /// Notes that this node is about to stop. It then refuses to be a transfer target, and it starts an election only
    /// if the cluster has had no leader for long.
    pub fn leave(&mut self) {
        self.is_leaving = true;
    }

    /// Returns the time at which [`Consensus::step`] must be called with [`Input::Tick`] if there is no other input
    /// before.
    #[must_use]
    pub fn next_deadline(&self) -> Nanos {
        if self.role == Role::Halted || !self.is_founded() {
            return Nanos::NEVER;
        }
        if self.applicable() > self.applied {
            return self.now;
        }
        if self.role != Role::Leader {
            let election = if self.may_campaign() { self.deadline } else { Nanos::NEVER };
            return election.min(self.follower_reads.due(self.profile.heartbeat));
        }
        let lease_end = self.told_authority.map_or(Nanos::NEVER, |authority| authority.until);
        // Check-quorum fails when more than an election timeout has passed, so one nanosecond later.
        let quorum_lost_at = (self.quorum_contact() + self.profile.election_timeout).next();
        let transfer_end = self.transfer.as_ref().map_or(Nanos::NEVER, |transfer| transfer.until);
        self.heartbeat_due.min(self.tell_at).min(quorum_lost_at).min(lease_end).min(transfer_end)
    }

    /// Returns the role of this node.
    #[must_use]
    pub fn role(&self) -> Role {
        self.role
    }

    /// Returns the highest epoch that this node has seen.
    #[must_use]
    pub fn epoch(&self) -> Epoch {
        self.hard.epoch
    }

    /// Returns the leader, if this node knows it.
    #[must_use]
    pub fn leader(&self) -> Option<NodeId> {
        self.leader
    }

    /// Returns the index up to which the log is known to be committed.
    #[must_use]
    pub fn commit(&self) -> Index {
        self.commit.index
    }

    /// Returns the index up to which the caller was told to apply entries.
    #[must_use]
    pub fn applied(&self) -> Index {
        self.applied
    }

    /// Returns true if everything up to `index` is applied and on this node's own disk, and also an entry of the
    /// current epoch. Then the same holds for everything that was committed in earlier epochs.
    #[must_use]
    pub fn holds(&self, index: Index) -> bool {
        let held = self.applied.min(self.log.durable());
        held >= index && self.log.epoch_at(held) == Some(self.hard.epoch)
    }

    /// Returns the last entry of the log.
    #[must_use]
    pub fn last(&self) -> LogId {
        self.log.last()
    }

    /// Returns the entry before the first one that the log holds.
    #[must_use]
    pub fn base(&self) -> LogId {
        self.log.base()
    }

    /// Returns the index up to which the log is on this node's own disk.
    #[must_use]
    pub fn durable(&self) -> Index {
        self.log.durable()
    }

    /// Returns the index up to which the log is on at least one disk. On a leader, this can be the disk of a follower.
    #[must_use]
    pub fn durable_anywhere(&self) -> Index {
        self.peers.iter().map(|peer| peer.matched).fold(self.log.durable(), Index::max)
    }

    /// Returns the epoch and the vote. They may not be durable yet.
    #[must_use]
    pub fn hard_state(&self) -> HardState {
        self.hard
    }

    /// Returns the entries of a range, as far as the log holds them. Both ends are included.
    #[must_use]
    pub fn entries(&self, range: std::ops::RangeInclusive<Index>) -> &[Entry] {
        self.log.range(*range.start(), *range.end())
    }

    /// Returns the configuration in force, or `None` before a genesis is accepted.
    #[must_use]
    pub fn conf(&self) -> Option<&ConfState> {
        if is_on(Bug::ConfiguresLate) {
            return self.confs.iter().rev().find(|(since, _)| *since <= self.commit.index).map(|(_, conf)| conf);
        }
        self.confs.last().map(|(_, conf)| conf)
    }

    /// Returns true if this node is a voter or learner in the newest configuration that it knows.
    #[must_use]
    pub fn is_member(&self) -> bool {
        !self.is_dismissed() && self.has_member(self.node)
    }

    /// Returns true if a node is a voter or learner in the configuration in force.
    pub(crate) fn has_member(&self, node: NodeId) -> bool {
        self.conf().is_some_and(|conf| quorum::holds(conf, node))
    }

    /// Returns true if the voters that meet a condition are a quorum of the configuration in force.
    pub(crate) fn is_quorum(&self, is_met: impl Fn(NodeId) -> bool) -> bool {
        self.conf().is_some_and(|conf| quorum::reached(conf, |voter| u64::from(is_met(voter))) == 1)
    }

    /// Returns true if this node has accepted a genesis.
    #[must_use]
    pub fn is_founded(&self) -> bool {
        !self.confs.is_empty()
    }

    /// Begins a step. Time strictly grows from step to step (F24).
    fn begin(&mut self, now: Nanos) {
        self.now = now.max(Nanos(self.now.0.saturating_add(1)));
        self.open = None;
    }

    /// Ends a step: applies entries, answers reads, reports changes of role and lease, and checks the invariants.
    fn finish(&mut self, effects: &mut Vec<Effect>) {
        let to = self.applicable();
        if to > self.applied {
            effects.push(Effect::Apply { from: self.applied.next(), to });
            self.applied = to;
        }
        if self.role == Role::Leader {
            self.answer_reads(effects);
        }
        self.advance_follower_reads(effects);
        self.tell(effects);
        // The commit index is only a hint for the next start, so it is stored only if this step writes anyway.
        if self.open.is_some() && self.commit.index > self.hinted {
            self.hinted = self.commit.index;
            self.batch(effects).commit_hint = Some(self.hinted);
        }
        self.open = None;
        self.check();
    }

    /// Reports the role and the lease if they have changed. An extension of the lease is reported only if it is at
    /// least a quarter of a heartbeat interval long, or if the reported lease has ended.
    fn tell(&mut self, effects: &mut Vec<Effect>) {
        let role = (self.role, self.hard.epoch, self.leader);
        if role != self.told_role {
            self.told_role = role;
            effects.push(Effect::Role { role: self.role, epoch: self.hard.epoch, leader: self.leader });
        }
        let lease = self.lease_until(self.now).map(|until| MasterAuthority { epoch: self.hard.epoch, until });
        let is_news = match (self.told_authority, lease) {
            (None, None) => false,
            (Some(old), Some(new)) => {
                let grown = new.until.since(old.until);
                old.epoch != new.epoch || old.until <= self.now || grown * 4 >= self.profile.heartbeat
            }
            _ => true,
        };
        if is_news {
            self.told_authority = lease;
            effects.push(Effect::Authority(lease));
        }
    }

    /// Checks the invariants that must hold after every step, also in release builds.
    fn check(&self) {
        assert!(
            self.log.epoch_at(self.commit.index) == Some(self.commit.epoch),
            "a committed entry changed or vanished"
        );
        assert!(self.applied <= self.commit.index, "applied what is not committed");
        assert!(self.log.last().epoch <= self.hard.epoch, "an entry of an epoch that has not begun");
        if self.role == Role::Leader {
            assert!(self.hard.vote == Some(self.node) || is_on_for_votes(), "a leader voted for itself");
            let is_noop_of_this_epoch = self.log.epoch_at(self.noop).is_none_or(|epoch| epoch == self.hard.epoch);
            let is_noop_in_log = self.noop > self.log.base().index && self.noop <= self.log.last().index;
            assert!(
                is_noop_of_this_epoch && (is_noop_in_log || self.noop <= self.applied),
                "a leader's epoch begins with its no-op"
            );
        }
    }

    /// Returns the index up to which entries may be applied: all that are committed. A quorum of disks has them, so
    /// this node's own disk may be slower (R9a). Nothing is applied during a pause or the installation of a snapshot.
    fn applicable(&self) -> Index {
        if crate::mutants::is_on(crate::mutants::Bug::AwaitsOwnDisk) && self.commit.index > self.log.durable() {
            return self.applied;
        }
        if self.installing.is_some() || self.is_applying_paused { self.applied } else { self.commit.index }
    }

    /// Returns a pseudo-random number below `bound` (splitmix64).
    fn draw(&mut self, bound: u64) -> u64 {
        crate::split_mix::next(&mut self.random) % bound.max(1)
    }
}
