//! Elections: pre-vote, vote, the promise to a leader, and stepping down.
//!
//! This is Raft's election with a pre-vote, and with one addition for the leader's lease: a node that has recently
//! heard from a leader is *sticky*, which means that it refuses to help elect any node. A leader in touch with its
//! quorum is sticky too. For a follower, the time since the leader's last message has three parts. The comments write P
//! for `Profile::promise`, and E for the longer `Profile::election_timeout`.
//!
//! | time since that message | sticky | reason |
//! |---|---|---|
//! | up to P | yes | it has promised so, and the leader's lease depends on this promise |
//! | from P to E | unless it has evidence that the leader is dead | a healthy leader should not be disturbed |
//! | after E | no | the leader seems to be gone |
//!
//! So after a crash that leaves such evidence, the election can begin at P instead of E (F4 in
//! `docs/internals/rules.md`). Only the leader itself can end the promise earlier, by a leadership transfer.
//!
//! A restarted node does not know when it made its last promise. So it behaves as if that was at its start, and uses
//! the P of its own profile. A node that is restarted with a shorter P must therefore stay down until the old promise
//! has ended. Only lease reads depend on that.
//!
//! An election takes this path on the candidate: `on_election_deadline`, `pre_campaign`, `count_pre_votes`, `campaign`,
//! `count_votes` and `win`. The voters respond in `on_pre_vote` and `on_vote`.
//!
//! The code uses these parts of `Consensus`:
//!
//! * `hard` is the epoch and the vote. They are written in a *batch*, which is one numbered write to the disk.
//!   `hard_pending()` returns that batch until it is durable. A message with `after` waits for the batch that it names.
//! * `contact` is the time and the sender of the last message from a leader, and `boot` is the time of a restart.
//! * `waived` is true while this node has evidence that the last leader is dead, and so waives the time from P to E.
//! * `election_grace` is additional time for each election, which grows while disks are slow to store votes.
//! * `deadline` is the time of this node's next pre-vote. The functions named `draw_*` return random times for it.
//! * `stalls_at()` is the time from which the disk counts as stalled, because a batch has waited for E.
//! * `conf()` is the set of voters and learners. While the voters change, `outgoing` has the old voters.
//!
//! Codes such as E3 name rules in `docs/internals/rules.md`. `is_on(Bug::…)` is true only in tests that inject a bug.
//!
//! # Invariants
//!
//! * A new epoch or vote is always part of a batch. No message reveals it before that batch is durable.
//! * A message with the same epoch never clears a vote.
//! * A sticky node neither counts its own pre-vote nor starts an election (F3).
//! * A pre-vote request changes neither the epoch nor the vote of its receiver. It delays the receiver's own pre-vote
//!   by at most a heartbeat interval, and not at all after four election timeouts without a leader.

use std::time::Duration;

use crate::durable::{ConfState, Payload};
use crate::effects::Role;
use crate::types::{Epoch, Index, LogId, Nanos, NodeId};

use super::lease::Asker;
use super::mutants::{Bug, is_on};
use super::quorum::{self, VoteTally};
use super::{Consensus, Drop, Effect, Message};

impl Consensus {
    /// Handles deadlines that have passed.
    pub(super) fn on_tick(&mut self, effects: &mut Vec<Effect>) {
        match self.role {
            Role::Leader if self.now >= self.heartbeat_due => self.on_heartbeat_due(effects),
            // Some followers may not have received the commit index with an append, so it is sent separately.
            Role::Leader if self.now >= self.tell_at => self.tell_commit(effects),
            Role::Leader | Role::Halted => {}
            // Any other node starts a pre-vote at its deadline, if it may stand for election.
            _ if self.now < self.deadline || !self.may_campaign() => {}
            _ => self.on_election_deadline(effects),
        }
    }

    /// Sends the heartbeats that are due. Their delay is one of the signs of a slow leader.
    fn on_heartbeat_due(&mut self, effects: &mut Vec<Effect>) {
        let late = self.now.since(self.heartbeat_due);
        if late >= self.profile.heartbeat {
            self.health.note_lag(self.now, late);
        }
        self.heartbeat_all(effects);
        self.check_health(effects);
    }

    /// Starts a pre-vote, because no leader was heard for a while (E3). A node with a stalled disk, or one that is
    /// about to stop, does so only if there was no leader for four election timeouts.
    fn on_election_deadline(&mut self, effects: &mut Vec<Effect>) {
        self.deadline = self.draw_deadline();
        // The disk is still writing this node's vote. Another election would only make that vote worthless (E12).
        if self.hard_pending().is_some() {
            return;
        }
        // If the election has timed out without any rejection, the voters' disks may be slow, so the next one gets
        // longer.
        let has_no_rejection = self.role == Role::Candidate && self.votes.iter().all(|(_, granted)| *granted);
        if has_no_rejection {
            self.extend_elections((self.election_grace * 2).max(self.profile.election_timeout));
        }
        let is_fit_to_lead = self.now < self.stalls_at() && !self.is_leaving;
        if is_fit_to_lead || self.is_long_without_leader() {
            self.pre_campaign(effects);
        }
    }

    /// Restarts the timeout of the current election if this disk took long to store the epoch and the vote. Other disks
    /// may be just as slow, and may have to finish an earlier write first (E12).
    pub(super) fn on_vote_durable(&mut self, took: Duration) {
        if self.leader.is_none() && took > self.profile.election_timeout / 4 {
            self.extend_elections(took * 2);
            self.deadline = self.deadline.max(self.draw_timeout());
        }
    }

    /// Gives elections at least this much additional time, up to `ELECTION_GRACE_MAX` election timeouts.
    fn extend_elections(&mut self, grace: Duration) {
        self.election_grace = self.election_grace.max(grace).min(self.profile.election_timeout * ELECTION_GRACE_MAX);
    }

    /// Returns true if this node has heard no leader for four election timeouts.
    fn is_long_without_leader(&self) -> bool {
        let heard = self.contact.map(|(at, _)| at).max(self.boot).unwrap_or(Nanos(0));
        self.now >= heard + self.profile.election_timeout * 4
    }

    /// Asks the voters if they would elect this node (E3).
    pub(super) fn pre_campaign(&mut self, effects: &mut Vec<Effect>) {
        self.role = Role::PreCandidate;
        if !self.is_sticky() {
            self.leader = None;
        }
        self.votes.clear();
        let message = Message::PreVote { epoch: self.hard.epoch.next(), last: self.log.last() };
        self.ask_voters(&message, None, effects);
        self.count_pre_votes(effects);
    }

    /// Starts an election and asks for votes (E4). `transfer` is true if the old leader has asked for it (T1).
    pub(super) fn campaign(&mut self, transfer: bool, effects: &mut Vec<Effect>) {
        let epoch = self.hard.epoch.next();
        self.role = Role::Candidate;
        self.leader = None;
        self.votes.clear();
        self.set_hard(epoch, Some(self.node), effects);
        self.deadline = self.draw_timeout();
        let message = Message::Vote { epoch, last: self.log.last(), transfer };
        // The requests leave only when the new epoch and this node's own vote are durable.
        self.ask_voters(&message, self.hard_pending(), effects);
    }

    fn ask_voters(&self, message: &Message, after: Option<u64>, effects: &mut Vec<Effect>) {
        let Some(conf) = self.conf() else { return };
        let outgoing = conf.outgoing.iter().filter(|node| !conf.voters.contains(node));
        for to in conf.voters.iter().chain(outgoing).filter(|node| **node != self.node) {
            effects.push(Effect::Send { to: *to, message: message.clone(), after });
        }
    }

    /// Handles a message from another node. Before this node has accepted a genesis, it ignores all of them.
    pub(super) fn on_message(&mut self, from: NodeId, message: Message, effects: &mut Vec<Effect>) {
        let is_epoch_invalid = message.epoch() > EPOCH_MAX;
        if matches!(message, Message::PreVote { .. } | Message::Vote { .. } | Message::AppendReply(_)) {
            // A leader tells a sender that was removed from the cluster, which would otherwise keep asking for votes.
            self.answer_outsider(from, effects);
        }
        if !self.is_founded() || from == self.node || self.role == Role::Halted || is_epoch_invalid {
            return;
        }
        match message {
            Message::PreVote { epoch, last } => self.on_pre_vote(from, epoch, last, effects),
            Message::PreVoteReply { epoch, granted } => self.on_pre_vote_reply(from, epoch, granted, effects),
            Message::Vote { epoch, last, transfer } => self.on_vote(from, epoch, last, transfer, effects),
            Message::VoteReply { epoch, granted } => self.on_vote_reply(from, epoch, granted, effects),
            Message::Append(append) => self.on_append(from, append, effects),
            Message::AppendReply(reply) => self.on_append_reply(from, &reply, effects),
            Message::Snapshot(snapshot) => self.on_snapshot(from, *snapshot, effects),
            Message::SnapshotReply(reply) => self.on_snapshot_reply(from, &reply, effects),
            Message::ReadIndex { epoch, number, may_lease } => {
                self.on_read_index(from, epoch, number, may_lease, effects);
            }
            Message::ReadIndexReply { epoch, number, index } => {
                self.on_read_index_reply(epoch, number, index, effects);
            }
            Message::TimeoutNow { epoch } => self.on_timeout_now(from, epoch, effects),
            Message::NotMember { epoch, config } => self.on_not_member(from, epoch, config, effects),
        }
    }

    fn on_pre_vote(&mut self, from: NodeId, epoch: Epoch, last: LogId, effects: &mut Vec<Effect>) {
        self.note_log_of(from, last);
        let granted = epoch > self.hard.epoch && self.is_electable(last) && !self.is_sticky();
        let reply_epoch = if granted { epoch } else { self.hard.epoch };
        // A rejection reveals this node's epoch, which may not be durable yet.
        let after = if granted { None } else { self.hard_pending() };
        effects.push(Effect::Send { to: from, message: Message::PreVoteReply { epoch: reply_epoch, granted }, after });
        // Give the asking node time to start its election, but not if there has long been no leader. A node that can
        // send but not receive asks forever, and would otherwise keep all others from an election.
        if granted && !self.is_long_without_leader() {
            self.yield_to(from, last);
        }
        if !granted && epoch == self.hard.epoch.next() {
            self.repeat_vote_request(from, effects);
        }
    }

    /// Asks a voter again that has timed out in this node's election. Its reply may have been lost, and an extended
    /// election would otherwise keep the cluster without a leader for up to 18 E (E12).
    fn repeat_vote_request(&self, voter: NodeId, effects: &mut Vec<Effect>) {
        let has_replied = self.votes.iter().any(|(node, _)| *node == voter);
        if self.role == Role::Candidate && !self.election_grace.is_zero() && !has_replied {
            let message = Message::Vote { epoch: self.hard.epoch, last: self.log.last(), transfer: false };
            effects.push(Effect::Send { to: voter, message, after: self.hard_pending() });
        }
    }

    /// Gives a node whose pre-vote this node has granted a heartbeat interval to ask for votes.
    ///
    /// Two nodes whose pre-votes cross would both become candidates, split the votes, and wait for E/2 or more. So only
    /// the one with the newer log continues, or with equal logs the one with the higher id. A link keeps the order of
    /// messages, so the other node gets the request of its rival before the rival's grant.
    fn yield_to(&mut self, rival: NodeId, last: LogId) {
        let until = self.now + self.profile.heartbeat;
        match self.role {
            Role::PreCandidate if (last, rival) > (self.log.last(), self.node) => {
                self.role = Role::Follower;
                self.deadline = until;
            }
            Role::PreCandidate | Role::Follower => self.deadline = self.deadline.max(until),
            Role::Candidate | Role::Leader | Role::Halted => {}
        }
    }

    fn on_pre_vote_reply(&mut self, from: NodeId, epoch: Epoch, granted: bool, effects: &mut Vec<Effect>) {
        if !granted && epoch > self.hard.epoch && !is_on(Bug::IgnoresHigherEpochs) {
            return self.follow(epoch, None, effects);
        }
        // A grant repeats the epoch that this node has asked for. A rejection has the voter's own epoch instead.
        let answers_our_request = if granted { epoch == self.hard.epoch.next() } else { epoch <= self.hard.epoch };
        if self.role == Role::PreCandidate && answers_our_request {
            self.note_vote(from, granted);
            self.count_pre_votes(effects);
        }
    }

    /// Starts the election if a quorum would vote for this node. A sticky node does not count its own pre-vote and
    /// never starts an election (F3). The same holds for a node that lacks a committed entry (E10).
    fn count_pre_votes(&mut self, effects: &mut Vec<Effect>) {
        let is_bound_by_promise = self.is_sticky() && !is_on(Bug::BreaksOwnPromise);
        let may_stand = !is_bound_by_promise && self.is_electable(self.log.last());
        let own_vote = may_stand.then_some(true);
        match self.tally(own_vote) {
            VoteTally::Won if may_stand => self.campaign(/* transfer */ false, effects),
            VoteTally::Lost => self.role = Role::Follower,
            VoteTally::Won | VoteTally::Pending => {}
        }
    }

    fn on_vote(&mut self, from: NodeId, epoch: Epoch, last: LogId, transfer: bool, effects: &mut Vec<Effect>) {
        if epoch < self.hard.epoch || (!transfer && self.is_sticky()) {
            return; // The message is ignored, and even its epoch is not adopted (E2, E5).
        }
        if epoch > self.hard.epoch {
            self.follow(epoch, None, effects);
        }
        let may_vote_for_sender = self.hard.vote.is_none() || self.hard.vote == Some(from);
        let follows_no_leader = matches!(self.role, Role::Follower | Role::PreCandidate) && self.leader.is_none();
        let granted = may_vote_for_sender && follows_no_leader && self.is_electable(last);
        if granted {
            if self.hard.vote.is_none() {
                self.set_hard(epoch, Some(from), effects);
            }
            self.role = Role::Follower;
            self.deadline = self.draw_timeout();
        }
        let message = Message::VoteReply { epoch: self.hard.epoch, granted };
        let after = if is_on(Bug::TellsUnsyncedVotes) { None } else { self.hard_pending() };
        effects.push(Effect::Send { to: from, message, after });
    }

    fn on_vote_reply(&mut self, from: NodeId, epoch: Epoch, granted: bool, effects: &mut Vec<Effect>) {
        if epoch > self.hard.epoch {
            self.follow(epoch, None, effects);
        } else if epoch == self.hard.epoch && self.role == Role::Candidate {
            if !granted {
                // The voter has probably voted for another node, so this epoch may have no winner. A whole timeout
                // would be too long to find out.
                self.deadline = self.deadline.min(self.draw_short_timeout());
            }
            self.note_vote(from, granted);
            self.count_votes(effects);
        }
    }

    /// Becomes leader if a quorum has voted for this node. Its own vote counts when it is durable (E6, F25).
    pub(super) fn count_votes(&mut self, effects: &mut Vec<Effect>) {
        let own_vote = self.hard_pending().is_none().then_some(true);
        match self.tally(own_vote) {
            VoteTally::Won => self.win(effects),
            VoteTally::Lost => self.role = Role::Follower,
            VoteTally::Pending => {}
        }
    }

    /// Becomes leader (E6). Earlier acknowledgements do not count for the lease (L2).
    fn win(&mut self, effects: &mut Vec<Effect>) {
        self.role = Role::Leader;
        self.leader = Some(self.node);
        self.votes.clear();
        (self.waived, self.election_grace) = (false, Duration::ZERO);
        // Reset the fields that only a leader uses.
        self.elected_at = self.now;
        // Cluster time continues from the last entry.
        self.time_base = self.log.last_time();
        // No bytes await their commit, no heartbeats were sent for reads, and no removed node was told of its removal.
        self.uncommitted = 0;
        self.read_round = Nanos(0);
        self.told_leavers = Index(0);
        self.health.reset();
        // No leadership transfer has begun in this epoch.
        (self.is_lease_off, self.owes_surrender) = (false, false);
        self.reset_peers();
        // The epoch begins with an empty entry, whose commit also commits the entries of earlier epochs.
        self.noop = self.write(self.nonce.map_or(Payload::Noop, Payload::Opening), effects).index;
        self.heartbeat_all(effects);
    }

    /// Becomes a follower of `leader` in `epoch`, or waits for a leader. A higher epoch clears the vote (E1). In the
    /// same epoch the vote is kept.
    pub(super) fn follow(&mut self, epoch: Epoch, leader: Option<NodeId>, effects: &mut Vec<Effect>) {
        assert!(epoch >= self.hard.epoch, "an epoch never falls");
        if epoch > self.hard.epoch && self.waived {
            // Another node has started an election. This node gives it time to succeed before it starts its own.
            self.deadline = self.deadline.max(self.draw_timeout());
        }
        if epoch > self.hard.epoch || (is_on(Bug::ClearsVote) && self.role != Role::Follower) {
            self.set_hard(epoch, None, effects);
        }
        if matches!(self.role, Role::Leader | Role::Candidate) {
            self.drop_reads(effects);
            self.peers.clear();
            self.transfer = None;
            self.deadline = self.draw_deadline();
        }
        self.role = Role::Follower;
        self.leader = leader;
    }

    /// Steps down if this leader has lost contact with its quorum (E7).
    pub(super) fn check_leadership(&mut self, effects: &mut Vec<Effect>) {
        if self.role != Role::Leader {
            return;
        }
        if self.now > self.quorum_contact() + self.profile.election_timeout {
            self.follow(self.hard.epoch, None, effects);
        }
    }

    /// Handles evidence that a node is dead (F4). If it is the last leader, this node may help to elect another one as
    /// soon as its promise has ended. That is safe even if the evidence is about an earlier process of that node, so
    /// the incarnation is not checked.
    pub(super) fn on_evidence(&mut self, node: NodeId) {
        if self.role == Role::Leader {
            // For a leader, the evidence only means that its messages to that follower are lost.
            return self.on_unreachable(node);
        }
        if self.contact.is_some_and(|(_, leader)| leader == node) && !self.waived {
            self.waived = true;
            // Move the next pre-vote forward to the end of the promise. The random delay keeps the followers from
            // starting together and splitting the votes.
            let jitter = self.draw(nanos(self.profile.heartbeat) / 4);
            let begin = self.promise_end().max(self.now);
            self.deadline = self.deadline.min(Nanos(begin.0.saturating_add(jitter)));
        }
    }

    /// Handles a suspicion from gossip. If the suspect is the leader, the next pre-vote starts sooner. A suspicion
    /// never ends a promise or a lease.
    ///
    /// All nodes learn of a suspicion at about the same time, and candidates that start at the same time split the
    /// votes. So each node waits for a random time before it starts an election. A node that is still sticky cannot
    /// win, so it asks the others immediately. Their responses tell it if there is a newer leader. It does not ask
    /// while the heartbeats arrive: on a long link, gossip suspects a healthy leader again and again, and only a
    /// follower serves its clients.
    pub(super) fn on_suspected(&mut self, node: NodeId, effects: &mut Vec<Effect>) {
        let suspects_leader = self.leader == Some(node) && node != self.node;
        if !suspects_leader || self.role != Role::Follower || !self.may_campaign() || self.now >= self.stalls_at() {
            return;
        }

        // Move the next pre-vote forward, to a random time within E/2 after this node stops being sticky.
        let timeout = self.profile.election_timeout;
        let sticky_until = self.contact.map_or(self.now, |(at, _)| self.now.max(at + timeout));
        let wait = self.draw(nanos(timeout) / 2);
        self.deadline = self.deadline.min(Nanos(sticky_until.0.saturating_add(wait)));

        // A sticky node that misses the heartbeats asks immediately, to learn of a newer leader.
        let hears_leader = self.contact.is_some_and(|(at, _)| self.now < at + self.profile.heartbeat * 2);
        if self.is_sticky() && (!hears_leader || is_on(Bug::BreaksOwnPromise)) {
            self.pre_campaign(effects);
        }
    }

    /// Returns a random time for the next election on this node: E to 2E from now, or less than a heartbeat interval if
    /// the leader is probably dead.
    pub(super) fn draw_deadline(&mut self) -> Nanos {
        let (least, spread) = match self.waived {
            true => (nanos(self.profile.heartbeat) / 4, nanos(self.profile.heartbeat) / 2),
            false => (nanos(self.profile.election_timeout), nanos(self.profile.election_timeout)),
        };
        Nanos(self.now.0.saturating_add(least).saturating_add(self.draw(spread)))
    }

    /// Returns a random time after which this node gives up the current election: E to 2E from now, or less on evidence
    /// of death. Slow disks add to it (E12).
    fn draw_timeout(&mut self) -> Nanos {
        if self.waived {
            return self.draw_short_timeout();
        }
        let timeout = nanos(self.profile.election_timeout);
        Nanos(self.now.0.saturating_add(timeout).saturating_add(self.draw(timeout))) + self.election_grace
    }

    /// Returns a shorter time to wait for the current election, used on evidence of death and for split votes: E/2 to E
    /// from now. It must be longer than the delay before a pre-vote, so that disks can answer. Otherwise elections
    /// could interrupt each other forever.
    fn draw_short_timeout(&mut self) -> Nanos {
        let half = nanos(self.profile.election_timeout) / 2;
        Nanos(self.now.0.saturating_add(half).saturating_add(self.draw(half))) + self.election_grace
    }

    /// Returns true if this node is a voter in the configuration in force or in the latest committed one (C5), and is
    /// not about to replace its log.
    pub(super) fn may_campaign(&self) -> bool {
        let votes = |conf: &ConfState| quorum::votes(conf, self.node);
        // `confs` has the configurations in the log, oldest first, each with the index at which it begins.
        let committed = || self.confs.iter().rev().find(|(index, _)| *index <= self.commit.index);
        // A node is dismissed if a leader has told it that it was removed. `installing` is a received snapshot that is
        // not durable yet.
        let is_available = !self.is_dismissed() && self.installing.is_none();
        is_available && (self.conf().is_some_and(votes) || committed().is_some_and(|(_, conf)| votes(conf)))
    }

    /// Returns true if a log that ends with `last` is at least as new as this node's log (E4), and may hold every entry
    /// of which a leader or another peer has told this node that it is committed (E10, E13).
    ///
    /// If no disk loses acknowledged entries, the second condition never refuses a candidate that could win: every log
    /// that a quorum elects holds all committed entries. The condition protects entries that another voter has
    /// acknowledged and then lost with its disk.
    pub(super) fn is_electable(&self, last: LogId) -> bool {
        // `required` is zero unless this node's own log lacks entries that a leader has called committed.
        let has_committed_entries = last.epoch >= self.required.epoch && last.index >= self.required.index;
        last >= self.log.last()
            && (has_committed_entries || is_on(Bug::ForgetsCommits))
            && self.may_hold_witnessed(last)
    }

    /// Returns the index up to which this node's log lacks committed entries, if it does.
    pub(crate) fn lacks(&self) -> Option<Index> {
        (!self.is_electable(self.log.last())).then_some(self.required.index.max(self.witnessed.entry.index))
    }

    /// Returns true if this node is certainly the only voter. Then no other node can lead, and this node has promised
    /// nothing to another leader (E5). An uncommitted configuration is not enough, because the leader that appended it
    /// may not be a member of it.
    pub(super) fn is_alone(&self) -> bool {
        let newest = self.confs.last().filter(|(since, _)| *since <= self.commit.index);
        newest.is_some_and(|(_, conf)| conf.outgoing.is_empty() && conf.voters == [self.node])
    }

    /// Returns true if this node must neither help with an election nor start one (E5).
    pub(super) fn is_sticky(&self) -> bool {
        let timeout = self.profile.election_timeout;
        if self.role == Role::Leader {
            // `quorum_contact` is the last time at which this leader is known to have reached a quorum.
            return self.now < self.lease_end() || self.now < self.quorum_contact() + timeout;
        }
        // During the first part, up to P, the promise holds whatever happens.
        if self.now < self.promise_end() && !(self.waived && is_on(Bug::EvidenceWaivesPromise)) {
            return true;
        }
        // The second part, up to E, ends early on evidence of the leader's death.
        let is_recent = |since: Option<Nanos>| since.is_some_and(|since| self.now < since + timeout);
        !self.waived && (is_recent(self.contact.map(|(at, _)| at)) || is_recent(self.boot))
    }

    /// Returns the end of the promise to the last leader. After a restart it counts from the start, because the node
    /// may have forgotten a promise. Evidence of death does not shorten it.
    fn promise_end(&self) -> Nanos {
        let since = self.contact.map(|(at, _)| at).max(self.boot);
        since.map_or(Nanos(0), |since| since + self.profile.promise)
    }

    /// Notes the response of a voter. A grant is final. A later grant replaces a rejection, because the voter may have
    /// been sticky before.
    fn note_vote(&mut self, from: NodeId, granted: bool) {
        if !self.conf().is_some_and(|conf| quorum::votes(conf, from)) {
            return;
        }
        match self.votes.iter_mut().find(|(node, _)| *node == from) {
            Some(vote) => vote.1 |= granted,
            None => self.votes.push((from, granted)),
        }
    }

    /// Counts the responses of the voters. `own_vote` is this node's vote, or `None` if it does not count yet.
    fn tally(&self, own_vote: Option<bool>) -> VoteTally {
        let vote = |voter: NodeId| {
            if voter == self.node {
                return own_vote;
            }
            self.votes.iter().find(|(node, _)| *node == voter).map(|(_, granted)| *granted)
        };
        let Some(conf) = self.conf() else { return VoteTally::Lost };
        // An injected bug may distort the configuration.
        #[cfg(feature = "mutants")]
        let conf = &self.bent(conf);
        quorum::tally(conf, vote)
    }

    /// Refuses all waiting reads. They are certainly not done.
    pub(super) fn drop_reads(&mut self, effects: &mut Vec<Effect>) {
        for read in self.reads.drain(..) {
            // A read of another node needs no response: that node notices the change of leader, or asks again.
            if let Asker::Here(context) = read.asker {
                effects.push(Effect::Dropped { context, why: Drop::NotLeader });
            }
        }
    }
}

/// The longest additional time that an election gets for slow disks, in election timeouts.
const ELECTION_GRACE_MAX: u32 = 16;

/// The highest valid epoch. A higher one in a message would leave no next epoch.
pub(crate) const EPOCH_MAX: Epoch = Epoch(1 << 62);

/// Returns a duration in nanoseconds.
pub(super) fn nanos(span: Duration) -> u64 {
    u64::try_from(span.as_nanos()).unwrap_or(u64::MAX)
}
