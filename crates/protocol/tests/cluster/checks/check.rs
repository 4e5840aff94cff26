//! The invariants that are checked after every step, each in a function of its own.
//!
//! The checks are incremental: each one looks only at the data that the step has changed.
//!
//! # Invariants
//!
//! * A check never changes the state that it checks.

use std::collections::{BTreeMap, BTreeSet};

use tenure_protocol::consensus::{Consensus, Message};
use tenure_protocol::durable::{ConfState, Durable, Entry, GENESIS, Genesis, HardState, Payload, Persist};
use tenure_protocol::effects::Role;
use tenure_protocol::message::Body;
use tenure_protocol::replica::Replica;
use tenure_protocol::worker::RunOrder;
use tenure_protocol::{ClusterId, Epoch, Fence, Index, LogId, Nanos, NodeId, Profile};
use tenure_state::Delivery;

use crate::checks::oracle::{Oracle, room};

/// The result of a check. The error describes the violation.
pub type Verdict = Result<(), String>;

/// The data that the checks keep during a run.
pub struct Checker {
    /// The committed log and its meaning.
    pub oracle: Oracle,
    /// The cluster under whose genesis the first entry was committed.
    cluster: Option<ClusterId>,
    /// For each cluster, the initial voters that have ever accepted its genesis.
    accepted: BTreeMap<ClusterId, BTreeSet<NodeId>>,
    /// The id and the hash of each committed entry, beginning with the first after the genesis.
    pub committed: Vec<(LogId, u64)>,
    /// For each committed entry, the epoch of the node that committed it first. It never decreases.
    committers: Vec<Epoch>,
    /// The elected leader of each epoch.
    leaders: BTreeMap<Epoch, NodeId>,
    /// The vote of each node in each epoch.
    votes: BTreeMap<(NodeId, Epoch), NodeId>,
    /// Entries that were ever written anywhere, by index: epoch, content, epoch of the entry before.
    written: Vec<Vec<(Epoch, u64, Epoch)>>,
    /// Attempts that were started, anywhere.
    started: BTreeMap<Fence, NodeId>,
    /// The epoch in which the disks of a cluster became slow, if that is its only fault.
    steady: Option<Epoch>,
    /// The data about each host.
    nodes: Vec<Seen>,
    /// True if clocks keep their bound.
    is_clock_bound_kept: bool,
    profile: Profile,
}

/// The data about one node.
#[derive(Clone, Default)]
struct Seen {
    commit: u64,
    applied: u64,
    lease: Option<(Epoch, u64)>,
    leads: Option<Epoch>,
    elected_at: Nanos,
    contacts: Vec<(NodeId, Nanos)>,
}

impl Checker {
    /// Creates the checks for a new run.
    pub fn new(hosts: usize, is_clock_bound_kept: bool, profile: Profile) -> Self {
        Self {
            oracle: Oracle::default(),
            cluster: None,
            accepted: BTreeMap::new(),
            committed: Vec::new(),
            committers: Vec::new(),
            leaders: BTreeMap::new(),
            votes: BTreeMap::new(),
            written: Vec::new(),
            started: BTreeMap::new(),
            steady: None,
            nodes: vec![Seen::default(); hosts],
            is_clock_bound_kept,
            profile,
        }
    }

    /// Returns the number of epochs with a leader.
    pub fn leaders(&self) -> usize {
        self.leaders.len()
    }

    /// Forgets the data about a crashed node.
    pub fn forget(&mut self, at: usize) {
        self.nodes[at] = Seen::default();
    }

    /// Checks that the epoch on a disk never decreases, and that a vote never changes within its epoch (I2).
    pub fn hard_state_only_grows(&self, old: HardState, new: HardState) -> Verdict {
        let grows = new.epoch > old.epoch || (new.epoch == old.epoch && (old.vote.is_none() || old.vote == new.vote));
        if grows { Ok(()) } else { Err(format!("I2 the disk went from {old:?} to {new:?}")) }
    }

    /// Checks that a node votes for only one candidate per epoch, also after restarts (I2).
    pub fn a_node_votes_once(&mut self, from: NodeId, to: NodeId, body: &Body) -> Verdict {
        let (epoch, candidate) = match body {
            Body::Consensus(Message::VoteReply { epoch, granted: true }) => (*epoch, to),
            Body::Consensus(Message::Vote { epoch, .. }) => (*epoch, from),
            _ => return Ok(()),
        };
        let earlier = *self.votes.entry((from, epoch)).or_insert(candidate);
        if earlier == candidate {
            return Ok(());
        }
        Err(format!("I2 {from} voted in epoch {epoch} for {earlier} and for {candidate}"))
    }

    /// Checks log matching: two entries with the same index and epoch are equal, and so are all entries before them.
    pub fn logs_match(&mut self, core: &Consensus, batch: &Persist) -> Verdict {
        for entry in &batch.append {
            let LogId { epoch, index } = entry.id;
            let before = match core.entries(Index(index.0 - 1)..=Index(index.0 - 1)) {
                [before] => before.id.epoch,
                _ => core.base().epoch,
            };
            let content = fingerprint(entry);
            let place = index.0 as usize;
            if self.written.len() <= place {
                self.written.resize(place + 1, Vec::new());
            }
            match self.written[place].iter().find(|(known, ..)| *known == epoch) {
                None => self.written[place].push((epoch, content, before)),
                Some(&known) if known == (epoch, content, before) => {}
                Some(_) => return Err(format!("I1 two different entries at {}", entry.id)),
            }
        }
        Ok(())
    }

    /// Checks that there is at most one leader per epoch, and that it holds every entry that was committed in an
    /// earlier epoch (I1). A leader that wins an old epoch late need not hold the entries that a newer leader has
    /// committed.
    pub fn one_complete_leader_per_epoch(&mut self, at: usize, node: NodeId, now: Nanos, core: &Consensus) -> Verdict {
        let seen = &mut self.nodes[at];
        if core.role() != Role::Leader {
            seen.leads = None;
            return Ok(());
        }
        let epoch = core.epoch();
        if seen.leads == Some(epoch) {
            return Ok(());
        }
        (seen.leads, seen.elected_at) = (Some(epoch), now);
        seen.contacts.clear();
        let other = *self.leaders.entry(epoch).or_insert(node);
        if other != node {
            return Err(format!("I1 {other} and {node} both lead in epoch {epoch}"));
        }
        let earlier = self.committers.partition_point(|committer| *committer < epoch);
        if let Some(&(last, _)) = self.committed[..earlier].last()
            && core.entries(last.index..=last.index).first().map(|entry| entry.id) != Some(last)
            && core.base().index < last.index
        {
            return Err(format!("I1 {node} leads in epoch {epoch} without the committed entry {last}"));
        }
        Ok(())
    }

    /// Records a response of a peer, for [`Self::a_leader_alone_steps_down`].
    pub fn note_contact(&mut self, at: usize, now: Nanos, from: NodeId, message: &Message) {
        let seen = &mut self.nodes[at];
        let is_answer = matches!(message, Message::AppendReply(_) | Message::SnapshotReply(_));
        if is_answer && seen.leads == Some(message.epoch()) {
            seen.contacts.retain(|(node, _)| *node != from);
            seen.contacts.push((from, now));
        }
    }

    /// Checks that a leader has stepped down after its next step if it heard from no quorum for an election timeout
    /// (I7).
    pub fn a_leader_alone_steps_down(&self, at: usize, own: NodeId, now: Nanos, core: &Consensus) -> Verdict {
        let seen = &self.nodes[at];
        let Some(conf) = core.conf().filter(|_| core.role() == Role::Leader) else { return Ok(()) };
        let least = now - self.profile.election_timeout - SLACK;
        let heard = |node: NodeId| seen.contacts.iter().any(|(peer, contact)| *peer == node && *contact >= least);
        if seen.elected_at >= least || has_quorum(conf, |node| node == own || heard(node)) {
            return Ok(());
        }
        Err(format!("I7 a leader in epoch {} has not heard from a quorum of {conf:?}", core.epoch()))
    }

    /// Checks that no new epoch begins, because slow disks are the only fault.
    pub fn slow_disks_lead_to_no_new_epoch(&mut self, node: NodeId, core: &Consensus) -> Verdict {
        let newest = self.leaders.last_key_value().map_or(Epoch(0), |(epoch, _)| *epoch);
        let steady = *self.steady.get_or_insert(newest);
        if core.epoch() <= steady {
            return Ok(());
        }
        Err(format!("E8 slow disks alone led {node} from epoch {steady} to {}", core.epoch()))
    }

    /// Checks that at most one lease is valid at any time, if clocks keep their bound (I7). `until` is in global time.
    pub fn one_valid_lease(&mut self, at: usize, time: u64, lease: Option<(Epoch, u64)>) -> Verdict {
        self.nodes[at].lease = lease;
        let Some((epoch, _)) = lease.filter(|_| self.is_clock_bound_kept) else { return Ok(()) };
        for (other, seen) in self.nodes.iter().enumerate() {
            if let Some((rival, until)) = seen.lease
                && other != at
                && until > time
            {
                let left = (until - time) / 1000;
                return Err(format!("I7 a lease in epoch {epoch} while that of epoch {rival} lasts for {left} us"));
            }
        }
        Ok(())
    }

    /// Checks that at most one genesis ever reaches a majority of its voters (F1).
    pub fn one_genesis_has_a_majority(&mut self, node: NodeId, genesis: &Genesis) -> Verdict {
        if !genesis.voters.contains(&node) || !self.accepted.entry(genesis.cluster).or_default().insert(node) {
            return Ok(());
        }
        let has_majority = |nodes: &BTreeSet<NodeId>| nodes.len() * 2 > genesis.voters.len();
        let chosen: Vec<_> = self.accepted.iter().filter(|(_, nodes)| has_majority(nodes)).collect();
        if chosen.len() <= 1 { Ok(()) } else { Err(format!("I1 two geneses have a majority: {chosen:?}")) }
    }

    /// Checks that entries are committed under only one genesis, whatever was lost while the cluster was created (F1).
    pub fn one_cluster(&mut self, replica: &Replica) -> Verdict {
        let Some(genesis) = replica.founding().genesis().filter(|_| replica.consensus().commit() > GENESIS.index)
        else {
            return Ok(());
        };
        match self.cluster {
            Some(cluster) if cluster == genesis.cluster => Ok(()),
            Some(cluster) => Err(format!("I1 {} commits beside {cluster}", genesis.cluster)),
            None => {
                self.cluster = Some(genesis.cluster);
                self.oracle.found(genesis);
                Ok(())
            }
        }
    }

    /// Records that a node was recovered. All entries that it `held` count as committed, and the log of the new cluster
    /// continues after them.
    pub fn recovered(&mut self, held: &[Entry], new: &Durable) -> Verdict {
        let is_new = |entry: &&Entry| entry.id.index.0 >= self.committed.len() as u64 + 2;
        let uncommitted: Vec<&Entry> = held.iter().filter(is_new).collect();
        for entry in uncommitted {
            self.committed.push((entry.id, fingerprint(entry)));
            self.committers.push(entry.id.epoch);
            self.oracle.apply(entry)?;
        }
        let snapshot = new.snapshot.as_ref().ok_or("I1 a recovered node holds no state")?;
        let last = snapshot.meta.last;
        if last.index.0 != self.committed.len() as u64 + 2 {
            return Err(format!("I1 the recovered log ends with {last}, and {} were committed", self.committed.len()));
        }
        self.committed.push((last, 0));
        self.committers.push(last.epoch);
        self.cluster = Some(new.cluster());
        self.accepted.clear();
        self.oracle.succeed(snapshot)
    }

    /// Checks that an entry which a node holds to be committed is on the disks of a quorum, and that no node commits
    /// another entry at the same index (I7). `holds` returns true if the disk of a node holds an entry.
    pub fn commits_are_durable_and_agree(
        &mut self,
        at: usize,
        core: &Consensus,
        holds: impl Fn(NodeId, LogId) -> bool,
    ) -> Verdict {
        let commit = core.commit().0;
        let seen = self.nodes[at].commit;
        if commit <= seen {
            return Ok(());
        }
        self.nodes[at].commit = commit;
        let known = self.committed.len() as u64 + 1;
        for entry in core.entries(Index(seen.max(1) + 1)..=Index(commit.min(known))) {
            let (id, content) = self.committed[entry.id.index.0 as usize - 2];
            if id != entry.id || content != fingerprint(entry) {
                return Err(format!("I1 committed {} where {id} was committed", entry.id));
            }
        }
        for entry in core.entries(Index(known + 1)..=Index(commit)) {
            if entry.id.index.0 != self.committed.len() as u64 + 2 {
                return Err(format!("I1 committed {} and holds nothing before it", entry.id));
            }
            self.committed.push((entry.id, fingerprint(entry)));
            let newest = self.committers.last().copied().unwrap_or_default();
            self.committers.push(core.epoch().max(newest));
            self.oracle.apply(entry)?;
        }
        if commit <= known {
            return Ok(());
        }
        let last = self.committed.last().ok_or("I1 something was committed, and nobody holds it")?.0;
        let conf = core.conf().ok_or("I1 something was committed where nobody votes")?;
        if has_quorum(conf, |node| holds(node, last)) {
            return Ok(());
        }
        Err(format!("I7 {last} is committed, but not on the disks of a quorum of {conf:?}"))
    }

    /// Checks that replicas with the same applied entries have the same state, which is also the result of a replay of
    /// the log (I9, I12).
    pub fn equal_state_at_equal_index(&mut self, at: usize, replica: &Replica) -> Verdict {
        let applied = replica.consensus().applied().0;
        let seen = &mut self.nodes[at].applied;
        if applied == *seen {
            return Ok(());
        }
        if applied < *seen {
            return Err(format!("I9 applied index went from {seen} to {applied}"));
        }
        *seen = applied;
        let Some(place) = applied.checked_sub(2) else { return Ok(()) };
        let Some(&expected) = self.oracle.digests.get(place as usize) else {
            return Err(format!("I9 applied {applied}, which is not committed"));
        };
        let found = replica.state().digest();
        let (room, expected_room) = (room(replica.state()), self.oracle.rooms[place as usize]);
        if found == expected && room != expected_room {
            return Err(format!("I9 the state at {applied} has {room:?}, and by the log {expected_room:?}"));
        }
        if found == expected {
            return Ok(());
        }
        Err(format!("I9 the state at {applied} has digest {found:x}, the log means {expected:x}"))
    }

    /// Checks that an attempt is started once, after its grant is committed and with the fence of that grant. An
    /// at-most-once task is started once in the whole cluster (I5).
    pub fn an_attempt_starts_once(&mut self, node: NodeId, run: &RunOrder) -> Verdict {
        let (attempt, fence) = (run.grant.attempt, run.grant.fence);
        if let Some(other) = self.started.insert(fence, node) {
            return Err(format!("I5 {attempt} under {fence} was started by {other} and by {node}"));
        }
        let task =
            self.oracle.task(attempt.task).ok_or_else(|| format!("I5 {attempt} was started and never recorded"))?;
        if task.fences.get(attempt.number as usize - 1) != Some(&fence) {
            return Err(format!("I5 {attempt} was started under {fence}, which was not granted for it"));
        }
        task.starts += 1;
        if task.delivery == Delivery::AtMostOnce && task.starts > 1 {
            return Err(format!("I5 {attempt} may run only once and was started {} times", task.starts));
        }
        Ok(())
    }
}

/// Returns the hash of an entry's content.
pub fn fingerprint(entry: &Entry) -> u64 {
    let payload = match &entry.payload {
        Payload::Commands(bytes) => {
            let (words, rest) = bytes.as_chunks::<8>();
            let begin = mix(bytes.len() as u64, 3);
            let all = words.iter().fold(begin, |sum, word| mix(sum, u64::from_le_bytes(*word)));
            rest.iter().fold(all, |sum, byte| mix(sum, u64::from(*byte)))
        }
        Payload::Noop => 1,
        Payload::Opening(nonce) => *nonce,
        Payload::Config(ConfState { voters, outgoing, learners, learners_next }) => {
            let lists = [voters, outgoing, learners, learners_next];
            let add =
                |sum, list: &Vec<NodeId>| list.iter().fold(mix(sum, list.len() as u64), |sum, node| mix(sum, node.0));
            lists.into_iter().fold(2, add)
        }
    };
    mix(mix(payload, entry.id.epoch.0), entry.time.0)
}

/// Adds a number to a hash.
pub fn mix(sum: u64, number: u64) -> u64 {
    let mixed = (sum ^ number).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    mixed ^ (mixed >> 29)
}

/// Returns true if a majority of the voters agrees. A joint configuration needs a majority in both halves.
pub fn has_quorum(conf: &ConfState, agrees: impl Fn(NodeId) -> bool) -> bool {
    let is_most = |voters: &[NodeId]| voters.iter().filter(|node| agrees(**node)).count() * 2 > voters.len();
    is_most(&conf.voters) && (conf.outgoing.is_empty() || is_most(&conf.outgoing))
}

/// Tolerance for rounding between clocks.
const SLACK: std::time::Duration = std::time::Duration::from_micros(10);
