//! The replica's use of the log: commands become entries, and committed entries change the state.
//!
//! On the leader, the writes of clients and the decisions of the master collect as commands in `batch`, and
//! `propose_batch` turns them into entries. On every node with a log, `apply` executes the committed entries, responds
//! to the clients that wait for them, and passes the resulting changes on.
//!
//! A *heavy* entry takes so long that another thread applies it. An *early grant* assigns a task in the entry that
//! records it. A *date* is the wall-clock time, with which each entry begins. A *context* is a number that
//! ties a response of consensus to its request. `mastering` is the epoch in which this node's master works.
//!
//! A client's request waits in `batch`, then in `proposed` under the context of its proposal, and then in `placed`
//! under the index of its entry. A `Placed` is such a request, with the position of its command in the entry.
//! `answer_commands` finally responds to it. `gathering` decides whether the next entry waits briefly for the commit of
//! the previous one. `renewals` has the session renewals that the leader has confirmed without the log, and that the
//! next entry records. `event_history` is the list of recent cluster events.
//!
//! # Invariants
//!
//! * A decision of the master enters the log only in the epoch in which it was made (F7 in `docs/internals/rules.md`).
//! * If this node has proposed an entry at some index, and an entry of another epoch is applied at that index, then the
//!   proposed entry is certainly not in the log (F30).

use std::collections::BTreeSet;
use std::ops::RangeInclusive;

use super::Replica;
use super::batch::{self, EntryContents, Placed};
use super::blocking_queries::Subject;
use super::history::events::derive_events;
use super::requests::UnconfirmedRead;
use super::{too_new, upgrade};
use crate::client::Denied;
use crate::consensus;
use crate::durable::{Entry, Payload};
use crate::effects::{Effects, Event, LocalInput};
use crate::master;
use crate::types::{Epoch, Index, Nanos};
use tenure_state::{Answer, ClusterChange, Command, Operation};

impl Replica {
    /// Hands the gathered commands to consensus, unless the next entry has to wait for one of these reasons:
    ///
    /// * The last entry is still being stored, and more commands fit into the next one.
    /// * Too many entries wait for their commit, for this node's disk or for a heavy entry.
    /// * The master is being asked for early grants.
    pub(super) fn propose_batch(&mut self, now: Nanos, effects: &mut Effects) {
        self.gathering.expire(now, self.consensus.commit());
        // True if the last entry has taken nothing from the batch. Its first command may be too large to fit beside the
        // renewals, and must then follow immediately. Otherwise new renewals could displace it from every entry.
        let mut was_batch_left_out = false;
        loop {
            let log_has_room = self.consensus.has_room() && !self.consensus.is_applying_paused();
            let is_on_no_disk = self.consensus.last().index > self.consensus.durable_anywhere();
            // The next entry waits until the last one is on some disk, and under load briefly for its commit.
            let is_store_busy = (is_on_no_disk || self.gathering.is_waiting()) && !was_batch_left_out;
            // Session renewals that the log does not record yet justify an entry even if there are no other commands.
            let are_renewals_due = self.renewals.has_unrecorded() && !is_store_busy;
            if !are_renewals_due && !self.batch.is_ready(is_store_busy, log_has_room) {
                return;
            }

            // While the log is full, an entry contains no submissions, so it needs no early grants.
            if log_has_room {
                if let (Some(epoch), Some(tasks)) = (self.mastering, self.early_grants.ask(now)) {
                    effects.local.push(LocalInput::Master(master::Input::Submitting { epoch, tasks }));
                }
                if self.early_grants.is_waiting() {
                    return;
                }
            }

            // Propose one entry.
            let waiting_before = self.batch.len();
            let EntryContents { payload, commands, proposed, ttls } =
                self.batch.take(self.date_command(), self.renewals.command(), log_has_room);
            was_batch_left_out = self.batch.len() == waiting_before;
            let context = self.context();
            self.proposed.insert(context, proposed);
            let (epoch, index_before) = (self.consensus.epoch(), self.consensus.last().index);
            self.step_consensus(now, consensus::Input::Propose { context, epoch, payload }, effects);

            // Consensus has accepted the entry if the log has grown.
            let index_after = self.consensus.last().index;
            if index_after > index_before {
                self.renewals.on_appended(index_after, ttls, self.consensus.applied(), &self.state);
            } else if was_batch_left_out {
                // The refused renewals are still unrecorded, so another pass would propose the same entry again.
                return;
            }
            self.gathering.on_proposed(now, index_after, commands);
        }
    }

    /// Adds decisions of the master to the batch, or tells the master that they were dropped.
    pub(super) fn on_propose(&mut self, epoch: Epoch, commands: Vec<Command>, effects: &mut Effects) {
        if self.mastering != Some(epoch) {
            effects.local.push(LocalInput::Master(master::Input::Dropped { epoch }));
            return;
        }
        for command in commands {
            if let Command::Expire { before } = command {
                self.renewals.note_expiry(before);
            }
            if let Command::Renew { sessions } = command {
                self.prolong_sessions(sessions);
            } else if self.batch.push(command, None).is_err() {
                // The order of the master's decisions matters, so those after this one are dropped, too.
                return effects.local.push(LocalInput::Master(master::Input::Dropped { epoch }));
            }
        }
    }

    /// Handles a proposal or read that consensus has refused: tells the clients that wait for it, and the master if the
    /// proposal contained its decisions.
    pub(super) fn on_dropped(&mut self, context: u64, why: consensus::Drop, effects: &mut Effects) {
        if let consensus::Drop::Change(refusal) = why {
            effects.note(format!("the voters were not changed: {refusal}"));
        }
        let denied = match why {
            consensus::Drop::NotLeader | consensus::Drop::Epoch | consensus::Drop::Behind => Denied::NotMaster,
            consensus::Drop::Busy
            | consensus::Drop::HandOver
            | consensus::Drop::NoVoter
            | consensus::Drop::Change(_) => Denied::Busy,
        };
        if let Some(UnconfirmedRead { waiter, .. }) = self.reads.remove(&context) {
            self.respond(waiter, Err(denied), effects);
        }
        if let Some(proposed) = self.proposed.remove(&context) {
            for Placed { waiter, .. } in proposed.waiters {
                self.respond(waiter, Err(denied), effects);
            }
            if let Some(epoch) = self.mastering.filter(|_| proposed.has_decisions) {
                effects.local.push(LocalInput::Master(master::Input::Dropped { epoch }));
            }
        }
    }

    /// Applies committed entries, answers the requests that waited for them, and tells the master. It ends early at a
    /// heavy entry.
    pub(super) fn apply(&mut self, range: RangeInclusive<Index>, effects: &mut Effects) {
        let mut changes = Vec::new();
        let (first, last) = (range.start().0, range.end().0);
        let mut cost = 0;
        for index in first..=last {
            // Cloning an entry copies no payload: it is a counted reference.
            let entry = self.consensus.entries(Index(index)..=Index(index))[0].clone();
            self.event_history.reach(Index(index));
            // If this entry is heavy, the other thread has applied it since the last call, and its result is used.
            if let Some(applied) = self.heavy.take_applied() {
                self.adopt_applied(&entry, applied, effects);
                continue;
            }
            // An *ending* is a task that finishes. This entry's endings are collected for the task history, until
            // `note_endings` passes them on.
            self.expect_endings();
            match &entry.payload {
                Payload::Noop | Payload::Opening(_) => {
                    self.state.begin_epoch(entry.time, &mut changes);
                    self.note_master(&entry);
                }
                Payload::Config(conf) => {
                    let before = self.state.roster().voters.clone();
                    self.state.configure(entry.time, conf, &mut changes);
                    self.note_voters(&entry, &before);
                    self.known_nodes.check_soon();
                }
                Payload::Commands(bytes) => match batch::decode(bytes.as_ref()) {
                    Ok(commands) => {
                        // A command of a later cluster version than this build supports cannot be applied.
                        if let Some(version) =
                            commands.iter().map(Command::since).max().filter(|since| *since > self.speaks)
                        {
                            return self.stop(upgrade::too_old(version, self.speaks), effects);
                        }
                        cost += self.cost_of(&entry, &commands);
                        if self.heavy.is_exceeded_by(cost) {
                            // Hand the entry to the other thread. A later call continues with its result.
                            return self.apply_in_errand(&entry, commands);
                        }
                        self.apply_commands(&entry, &commands, &mut changes, effects);
                    }
                    Err(error) => return self.stop(format!("entry {} cannot be read: {error}", entry.id), effects),
                },
            }
            self.monitor.follow(&entry, &changes, effects);
            self.publish_changes(&entry, &mut changes, effects);
        }
    }

    /// Passes the changes of an applied entry on to the tree, the waiting queries and the master.
    pub(super) fn publish_changes(&mut self, entry: &Entry, changes: &mut Vec<ClusterChange>, effects: &mut Effects) {
        self.state.note_entry(entry.id, entry.payload.nonce());
        self.local_snapshots.note_applied(entry.payload.command_bytes());
        self.erasure_cut.note_applied(self.now, entry.id.index, self.state.erased_ranges());
        if self.mastering.is_some() {
            self.task_times.follow(entry.time, changes, &self.state);
        }
        // A leader starts its master when it has applied an entry of its own epoch and has reached the floor. The
        // master begins with a copy of the state, which already includes this entry's changes.
        if entry.id.epoch == self.consensus.epoch() && self.may_begin_mastering() {
            changes.clear();
            self.begin_mastering(effects);
        }
        self.note_endings();
        self.note_tree_changes(changes);
        self.answer_watching(changes, effects);
        self.answer_changed(changes, effects);
        self.tell_master(changes, entry, effects);
        self.event_history.obey_erasures(&self.state);
        self.event_history.reach(entry.id.index.next());
    }

    /// Ends this replica. Later entries would be applied to an incomplete state, and no response may come from that.
    pub(super) fn stop(&mut self, why: String, effects: &mut Effects) {
        self.is_broken = true;
        effects.publish.push(Event::Fatal(why));
    }

    /// Applies the commands of one entry to the state, records their events, and answers the waiting requests.
    pub(super) fn apply_commands(
        &mut self,
        entry: &Entry,
        commands: &[Command],
        changes: &mut Vec<ClusterChange>,
        effects: &mut Effects,
    ) {
        // Most commands make at most two changes, and an entry has a few more about deadlines. Reserve the space,
        // because a growing vector would copy them all.
        changes.reserve(2 * (commands.len() + 1));
        self.answer_commands(entry, commands, effects, |replica, command| {
            let Self { state, event_history, now, .. } = replica;
            let (first_new, before) = (changes.len(), (state.revision(), state.version()));
            let answer = state.apply(entry.time, command, changes);
            let record = |fact| event_history.record(*now, entry.time, fact);
            derive_events(state, command, &answer, &changes[first_new..], before, record);
            answer
        });
    }

    /// Answers the requests that wait for an entry. `answer_to` is called once for each command, in order.
    pub(super) fn answer_commands(
        &mut self,
        entry: &Entry,
        commands: &[Command],
        effects: &mut Effects,
        mut answer_to: impl FnMut(&mut Self, &Command) -> Answer,
    ) {
        let waiters = self.placed.remove(&entry.id.index);
        // An index and an epoch identify an entry, so the same epoch means that this is the entry that was proposed
        // here.
        let is_proposed_entry = waiters.as_ref().is_some_and(|(epoch, _)| *epoch == entry.id.epoch);
        let mut waiters = waiters.map(|(_, waiters)| waiters).unwrap_or_default().into_iter().peekable();
        for (place, command) in commands.iter().enumerate() {
            let answer = answer_to(self, command);
            self.note_dates(entry.id.epoch, command, &answer);
            if matches!(command, Command::Client { operation: Operation::Roster(_), .. }) {
                self.known_nodes.check_soon();
            }
            while let Some(Placed { waiter, .. }) =
                waiters.next_if(|waiting| is_proposed_entry && waiting.place == place)
            {
                self.respond(waiter, Ok(too_new::explain(command, &answer, waiter.too_new)), effects);
            }
        }
        // Requests are left only if an entry of another leader has taken this index. Their commands are then certainly
        // not in the log.
        for Placed { waiter, .. } in waiters {
            self.respond(waiter, Err(Denied::NotMaster), effects);
        }
    }

    /// Repeats the waiting queries whose responses may have changed.
    fn answer_changed(&mut self, changes: &[ClusterChange], effects: &mut Effects) {
        if self.blocking_queries.is_empty() {
            return;
        }
        // Each repetition lists all nodes, and an entry may change a thousand of them.
        if changes.iter().any(|it| matches!(it, ClusterChange::NodeOpened(_) | ClusterChange::NodeEnded { .. })) {
            self.answer_waiting(&Subject::Nodes, effects);
        }
        for change in changes {
            match change {
                ClusterChange::Ended { task, .. } => self.answer_waiting(&Subject::Task(*task), effects),
                ClusterChange::Right(change) => {
                    let granted = change.granted.iter().map(|(claim, _)| claim);
                    for &claim in granted.chain(change.ended.iter().map(|(claim, _)| claim)) {
                        self.answer_waiting(&Subject::Claim(claim), effects);
                    }
                    for session in change.ended.iter().map(|(_, session)| *session).collect::<BTreeSet<_>>() {
                        self.answer_waiting(&Subject::Claims(session), effects);
                    }
                    self.answer_waiting(&Subject::Right(change.right.clone()), effects);
                }
                ClusterChange::Shards(change) => {
                    for &member in &change.members {
                        self.answer_waiting(&Subject::Member(member), effects);
                    }
                    self.answer_waiting(&Subject::Shards(change.set.clone()), effects);
                }
                ClusterChange::Mail { kind, shard } => {
                    if let Some(host) = self.state.holder_of(kind, *shard) {
                        self.answer_waiting(&Subject::Member(host), effects);
                    }
                }
                ClusterChange::Job(job) => self.answer_waiting(&Subject::Job(*job), effects),
                ClusterChange::Replied(id) => self.answer_waiting(&Subject::Reply(*id), effects),
                _ => {}
            }
        }
    }

    /// Passes the changes of an entry to this node's master, if it has one. `changes` is empty afterwards in either
    /// case.
    pub(super) fn tell_master(&self, changes: &mut Vec<ClusterChange>, entry: &Entry, effects: &mut Effects) {
        let changes = std::mem::take(changes);
        if let Some(epoch) = self.mastering {
            let (time, waiting) = (entry.time, self.state.waiting_tasks());
            effects.local.push(LocalInput::Master(master::Input::Applied {
                epoch,
                time,
                waiting: Box::new(waiting),
                changes,
            }));
        }
    }
}
