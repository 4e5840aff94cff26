//! The state machine of the master in one epoch.
//!
//! Every handler only records facts. [`Master::decide`] runs at the end of every step and turns them into one proposal.
//! The module `sessions` records facts about nodes, and `attempts` records facts about tasks.
//!
//! A *decision* is a command that the master wants in the log. A *placement* is one pass that assigns ready tasks to
//! workers, and a *fence* is the fencing token that identifies a grant. A *fault* is the record of failures at a worker
//! (`faults`). A *suspect* is a task that may have killed its workers, and its *trial* is the first part of its next
//! run, in isolation.
//!
//! A decision is *fresh* until it is proposed. A *ticket* identifies a submitted task that has no id yet, because its
//! entry is not applied. A worker's *ledger* lists the attempts that take its slots. An *earmark* sets free resources
//! of a worker aside for a waiting task, and is *complete* when it has collected all that the task needs. An *outside*
//! worker is an external worker. `now` is this node's clock, and `time` is cluster time.
//!
//! The `on_` methods receive the facts: messages from workers, and the `ClusterChange`s of applied entries. The
//! proposal is built from three sources: `propose_decisions` adds results and changes of sessions, `propose_expiry`
//! adds the expiry of whatever is overdue, and `propose_placements` adds new grants.
//!
//! # Invariants
//!
//! * A decision is not proposed again while its proposal may be in flight, unless that proposal was dropped.
//! * After a dropped proposal, the master proposes nothing for one heartbeat interval, because the log may be full.
//!   Further drops do not prolong this time. Otherwise, a log that stays full would silence the master.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::adoption::Adoption;
use super::candidates::ClusterView;
use super::clock::ClusterClock;
use super::decisions::{Decisions, UNDER_WAY_MAX};
use super::faults::{FaultReport, Faults};
use super::ledger::{LedgerEntry, LedgerKey, LedgerStage};
use super::live_tasks::{DispatchState, LiveTasks, is_suspect};
use super::message::{IncomingTask, ToWorker};
use super::placement::hooks::{self, HookSlot};
use super::placement::{self, PlacementPlan, TaskPlacement};
use super::resources::PassedOver;
use super::turns::FairTurns;
use super::worker_state::{SessionChange, WorkerReport};
use super::worker_table::WorkerTable;
use crate::effects::{Effects, Event, LocalInput};
use crate::profile::{Profile, stretch};
use crate::replica;
use crate::state::bounds::COMMAND_BYTES;
use crate::state::{
    Begun, ClusterChange, Command, GpuSet, Host, MasterCommand, MasterView, Outcome, ReleaseCause, Site,
    StoppingAttempt, Ticket, WaitingTasks,
};
use crate::types::{Attempt, ClusterTime, Epoch, Fence, Incarnation, Nanos, NodeId, SessionId, TaskId};
use crate::wire::MAX_COMMAND;
use crate::worker::ToMaster;

/// The master of one epoch.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Master {
    pub(super) node: NodeId,
    pub(super) profile: Profile,
    pub(super) epoch: Epoch,
    pub(super) clock: ClusterClock,
    /// The period after an outage in which workers may return with their attempts.
    pub(super) adoption: Adoption,
    pub(super) live_tasks: LiveTasks,
    pub(super) workers: WorkerTable,
    pub(super) faults: Faults,
    pub(super) sessions: BTreeMap<SessionId, NodeId>,
    /// Sessions to open or to change.
    pub(super) openings: Decisions<NodeId, SessionChange>,
    /// Attempts to take back.
    pub(super) releases: Decisions<(TaskId, Fence), ReleaseCause>,
    /// Lost attempts whose workers have proved to be alive. The master proposes to *excuse* them, so that no death
    /// counts against their tasks. That proposal is made only once.
    pub(super) excuses: BTreeSet<(TaskId, Fence)>,
    /// Results that the log has yet to accept or reject, and the nodes that reported them.
    pub(super) finishes: Decisions<(TaskId, Fence), (NodeId, Outcome)>,
    /// Attempts that have lost their grant and may still run.
    pub(super) stopping: BTreeMap<Fence, StoppingAttempt>,
    /// The same attempts, by their workers.
    pub(super) stopping_at: BTreeSet<(NodeId, Fence)>,
    /// The stopping attempts whose workers have confirmed that they have ended.
    pub(super) stops: Decisions<(TaskId, Fence), ()>,
    /// Sessions of workers that have left, and the attempts that may have started under them.
    pub(super) endings: Decisions<SessionId, Begun>,
    /// Processes that seem to be dead, and whose client sessions may have to end. Despite the similar name, this is
    /// unrelated to `releases`, the attempts to take back.
    pub(super) releasing: Decisions<Host, ()>,
    /// Grants in flight for tasks that have no id yet, and the chosen nodes.
    pub(super) tickets: BTreeMap<Ticket, NodeId>,
    /// The tasks that have found no worker, and whose permits are to be passed on to other tasks.
    pub(super) passed_over: PassedOver,
    /// The times at which attempts have run for too long.
    pub(super) due: BTreeSet<(ClusterTime, TaskId, Fence)>,
    /// The next time at which something in the replicated state expires, such as a session.
    pub(super) next_expiry: ClusterTime,
    /// No `Expire` is proposed before this time, because one is in flight.
    pub(super) expire_after: Nanos,
    /// The time at which collected renewals are passed to the replica together.
    pub(super) renew_at: Option<Nanos>,
    /// The time at which the master announces itself again to nodes that have not responded.
    pub(super) here_at: Nanos,
    /// The time of the next periodic upkeep. It runs once per renewal period, whatever the size of the cluster.
    upkeep_at: Nanos,
    /// Nothing is proposed before this time.
    pub(super) hold_until: Nanos,
    /// The state of fair scheduling: which submitter, tenant or long-waiting task is served next.
    pub(super) turns: FairTurns,
    /// True if a task or a slot has become free since the last placement.
    pub(super) needs_placement: bool,
    /// True if the last placement reached the limit of grants in flight. More grants may follow when one of them is
    /// applied.
    was_at_grant_limit: bool,
    /// True if the log may have to record that a node has begun or ceased to fail. `note_faults_at` is the earliest
    /// time for that.
    pub(super) has_faults_to_note: bool,
    pub(super) note_faults_at: Nanos,
    /// The time of the next placement if nothing else causes one. It is set while tasks wait for a fault to lapse or a
    /// trial to end.
    pub(super) review_at: Nanos,
}

impl Master {
    /// Begins an epoch with a copy of the state, and announces the master to this node's own worker.
    pub(super) fn new(node: NodeId, profile: Profile, now: Nanos, view: MasterView, effects: &mut Effects) -> Self {
        let mut master = Self {
            node,
            profile,
            epoch: view.epoch,
            clock: ClusterClock::new(now, view.time),
            adoption: Adoption::new(now, &profile, view.nodes.len()),
            live_tasks: LiveTasks::default(),
            workers: WorkerTable::new(node),
            faults: Faults::default(),
            sessions: BTreeMap::new(),
            openings: Decisions::default(),
            releases: Decisions::default(),
            excuses: BTreeSet::new(),
            finishes: Decisions::default(),
            stopping: BTreeMap::new(),
            stopping_at: BTreeSet::new(),
            stops: Decisions::default(),
            endings: Decisions::default(),
            releasing: Decisions::default(),
            tickets: BTreeMap::new(),
            passed_over: PassedOver::default(),
            due: BTreeSet::new(),
            next_expiry: view.next_expiry,
            expire_after: now,
            renew_at: None,
            here_at: now + profile.renewal * stretch(view.nodes.len()),
            upkeep_at: now + profile.renewal,
            hold_until: now,
            turns: FairTurns::default(),
            needs_placement: true,
            was_at_grant_limit: false,
            has_faults_to_note: true,
            note_faults_at: now,
            review_at: Nanos::NEVER,
        };
        let (tasks, nodes) = (view.tasks.len() + view.returned.len() + view.waiting.len(), view.nodes.len());
        master.workers.set_pauses(view.waiting.pauses(), view.waiting.version());
        master.live_tasks.renew_fresh(view.waiting);
        master.live_tasks.take_over(view.returned);
        master.scale_loss_pause(view.nodes.iter().filter(|session| session.outside.is_none()).count());
        for session in view.nodes {
            // A report that does not name its job or tenant would blame the wrong work.
            if master.records_scopes()
                && let Some(failing) = session.offer.failing.clone().filter(|it| session.offer.kinds.contains(&it.kind))
            {
                let scope = *session.offer.failing_scope.clone().unwrap_or_default();
                let submitter = session.offer.failing_submitter.clone();
                master.faults.inherit(session.node, FaultReport { failing: *failing, scope, submitter }, view.time);
            }
            master.open(session);
        }
        for stopping in view.stopping {
            master.on_stopping(stopping, effects);
            let held = view.stopping_resources.get(&stopping.fence).cloned().unwrap_or_default();
            master.hold_stopping(stopping.fence, held, view.time);
        }
        for task in view.tasks {
            let task = master.with_worker(task);
            if let Some(grant) = task.assigned {
                master.hold(&task, &grant, None);
            }
            master.faults.recall(&task, view.time);
            master.live_tasks.insert(task, view.time);
        }
        effects.note(format!("master in epoch {}: {tasks} tasks, {nodes} nodes", master.epoch));
        master.on_link_up(node, effects);
        master
    }

    /// Handles a message from a worker.
    pub(super) fn on_message(
        &mut self,
        now: Nanos,
        node: NodeId,
        incarnation: Incarnation,
        message: ToMaster,
        effects: &mut Effects,
    ) {
        match message {
            ToMaster::Hello { epoch, offer, held, sent } if epoch == self.epoch => {
                self.on_hello(now, &WorkerReport { node, incarnation, held, sent }, *offer, effects);
            }
            ToMaster::Renew { epoch, session, held, seen, sent } if epoch == self.epoch => {
                self.on_renew(now, &WorkerReport { node, incarnation, held, sent }, session, seen, effects);
            }
            ToMaster::Hello { .. } | ToMaster::Renew { .. } => {}
            ToMaster::Finish { task, fence, outcome } => {
                let outcome = outcome.for_version(self.live_tasks.version());
                let bytes = outcome.size();
                // Our own workers never send a larger outcome.
                if bytes <= MAX_RESULT {
                    self.finishes.insert_sized((task, fence), (node, outcome), bytes);
                }
            }
            ToMaster::HandBack { task, fence, never_started } => self.on_hand_back(node, task, fence, never_started),
            ToMaster::Stopped { task, fence } => self.on_confirmed(node, task, fence),
            ToMaster::Goodbye { session, begun } => self.on_goodbye(node, session, begun),
        }
    }

    /// Handles the changes that applied entries have made.
    pub(super) fn on_applied(
        &mut self,
        now: Nanos,
        time: ClusterTime,
        waiting: WaitingTasks,
        changes: Vec<ClusterChange>,
        effects: &mut Effects,
    ) {
        self.clock.observe(now, time);
        self.passed_over.is_current = false;
        if self.live_tasks.renew_fresh(waiting) {
            self.workers.set_pauses(self.live_tasks.pauses(), self.live_tasks.version());
            self.needs_placement = true;
        }
        for change in changes {
            self.on_change(now, change, effects);
        }
    }

    /// Grants tasks that are about to be recorded, as far as workers have free slots. The entry waits for the response,
    /// even if there are no grants.
    pub(super) fn on_submitting(&mut self, now: Nanos, mut incoming: Vec<IncomingTask>, effects: &mut Effects) {
        let mut commands = Vec::new();
        // A repeated request is in the entry twice and counts once.
        if !incoming.is_sorted_by(|task, next| task.ticket < next.ticket) {
            let mut seen = BTreeSet::new();
            incoming.retain(|task| seen.insert(task.ticket));
        }
        incoming.retain(|task| !self.tickets.contains_key(&task.ticket));
        incoming.sort_by_key(|task| Reverse(task.priority));
        incoming.truncate(UNDER_WAY_MAX.saturating_sub(self.tickets.len()));
        if now >= self.hold_until {
            let time = self.clock.time(now);
            self.workers.refresh(time);
            let placements = placement::place_incoming(self.cluster_view(time), &incoming);
            commands.reserve(placements.len());
            for (index, node, session) in placements {
                let (ticket, requirements) =
                    (incoming[index].ticket, std::mem::take(&mut incoming[index].requirements));
                self.faults.on_placed(&requirements, None, node.into(), &[], time);
                self.tickets.insert(ticket, node);
                let holding = LedgerEntry::new(LedgerStage::Expected, None, requirements, time);
                self.workers.entry(node).or_default().ledger.insert(LedgerKey::Ticket(ticket), holding);
                commands.push(Command::Master(MasterCommand::AssignSubmitted { ticket, session }));
            }
        }
        effects.local.push(LocalInput::Replica(replica::Input::Placed { epoch: self.epoch, commands }));
    }

    /// Handles dropped proposals: all pending decisions are proposed again, a little later.
    pub(super) fn on_dropped(&mut self, now: Nanos) {
        if now >= self.hold_until {
            self.hold_until = now + self.profile.heartbeat;
        }
        self.openings.forget_proposals();
        self.releases.forget_proposals();
        self.finishes.forget_proposals();
        self.stops.forget_proposals();
        self.endings.forget_proposals();
        self.releasing.forget_proposals();
        self.expire_after = now;
        self.tickets.clear();
        self.live_tasks.members.starting.clear();
        let time = self.clock.time(now);
        let in_flight = self.workers.iter().filter(|(_, it)| it.ledger.in_flight() > 0);
        let in_flight: Vec<NodeId> = in_flight.map(|(&node, _)| node).collect();
        for node in in_flight {
            let worker = self.workers.entry(node).or_default();
            for task in worker.ledger.drop_in_flight() {
                self.live_tasks.put_back(task, time, time);
            }
        }
        self.needs_placement = true;
    }

    /// Turns the recorded facts into one proposal, and sends the messages that are due.
    pub(super) fn decide(&mut self, now: Nanos, effects: &mut Effects) {
        self.workers.refresh(self.clock.time(now));
        self.scale_loss_pause(self.workers.nodes());
        self.run_upkeep(now, effects);
        self.needs_placement |= self.live_tasks.read(&mut self.faults, self.clock.time(now));
        self.survey_faults();
        // Renewals come first, so that a session that was renewed in time does not expire in the same step.
        self.request_renewals(now, effects);
        if now < self.hold_until {
            return;
        }
        let mut commands = Vec::new();
        self.take_back_overdue(now);
        self.take_back_spared_of_expired(now);
        self.record_failing(now, effects);
        self.propose_decisions(now, &mut commands);
        self.propose_expiry(now, &mut commands);
        self.free_finished_slots(&commands);
        self.propose_placements(now, &mut commands);
        // A task that has found no worker may have to pass its permits on to other tasks. If the placement stopped at
        // the limit of grants, it is not known yet which tasks find no worker.
        if !self.was_at_grant_limit {
            self.propose_passing_over(&mut commands);
        }
        if !commands.is_empty() {
            effects.local.push(LocalInput::Replica(replica::Input::Propose { epoch: self.epoch, commands }));
        }
    }

    /// Returns the time at which [`Master::decide`] has something to do without further inputs.
    pub(super) fn next_deadline(&self) -> Nanos {
        let first_timeout = self.due.first().map_or(ClusterTime::NEVER, |&(time, ..)| time);
        let expiry = self.clock.local(self.next_expiry + TICK).max(self.expire_after);
        let next = self.clock.local(self.live_tasks.next_wake()).min(self.clock.local(first_timeout)).min(expiry);
        let next = next.min(self.review_at);
        let next = if self.has_immediate_work() { Nanos(0) } else { next };
        let next = if self.has_faults_to_note { next.min(self.note_faults_at) } else { next };
        next.max(self.hold_until).min(self.upkeep_at).min(self.renew_at.unwrap_or(Nanos::NEVER))
    }

    /// Returns the epoch of this leadership.
    pub(super) fn epoch(&self) -> Epoch {
        self.epoch
    }

    fn on_change(&mut self, now: Nanos, change: ClusterChange, effects: &mut Effects) {
        match change {
            ClusterChange::Submitted(_) | ClusterChange::Job(_) => self.needs_placement = true,
            // The plan or the limits of the task have stopped holding it back.
            ClusterChange::Due(task) => {
                self.workers.set_lacks_permits(task, false);
                self.needs_placement = true;
            }
            ClusterChange::Assigned(task) => {
                self.on_assigned(*task, effects);
                self.needs_placement |= self.was_at_grant_limit;
            }
            ClusterChange::Pending { attempt, fence, not_before, failure_history } => {
                self.learn_timeout(attempt.task, fence, self.clock.time(now));
                self.end_grant(attempt.task, effects);
                self.live_tasks.note_failure_history(attempt.task, failure_history);
                self.live_tasks.queue(attempt.task, not_before, self.clock.time(now));
                self.needs_placement = true;
            }
            ClusterChange::HeldBack(task) => {
                // The task sleeps, or a limit holds it back. A grant may be in flight, and the log will refuse it. If
                // the task is next in line for the permits, it keeps the resources of that grant as an earmark.
                self.earmark_for_claim(task);
                self.end_grant(task, effects);
                self.live_tasks.remove(task);
                self.needs_placement = true;
            }
            ClusterChange::Readmitted(mut task) => {
                self.workers.set_lacks_permits(task.id, false);
                let time = self.clock.time(now);
                // A suspect waits for a worker where nothing else begins, however long it has waited for its permits.
                if task.failure_history.as_deref().is_some_and(is_suspect) {
                    task.not_before = time;
                }
                self.faults.recall(&task, time);
                self.live_tasks.insert(*task, time);
                self.needs_placement = true;
            }
            ClusterChange::Prioritized(task) => {
                // The task has earned its earmarks with the old priority.
                self.workers.end_earmarks(task.id);
                self.live_tasks.follow_priority(*task, &mut self.faults, self.clock.time(now));
                self.needs_placement = true;
            }
            ClusterChange::Excused(task) => {
                self.live_tasks.follow_failure_history(*task, &mut self.faults, self.clock.time(now));
                self.needs_placement = true;
            }
            ClusterChange::Ended { task, .. } => {
                self.needs_placement |= !self.has_freed_resources_of(task);
                self.end_grant(task, effects);
                self.live_tasks.remove(task);
            }
            // The time of the next attempt has changed: the previous attempt has stopped, or the undo tasks or the
            // pause of the task have ended.
            ClusterChange::Undone(task) => {
                // A grant may be in flight if a client ends a pause just before its time.
                self.end_grant(task.id, effects);
                // A new master may not have read the task yet, and would then find its old record.
                self.live_tasks.remove(task.id);
                self.faults.recall(&task, self.clock.time(now));
                self.live_tasks.insert(*task, self.clock.time(now));
                self.needs_placement = true;
            }
            ClusterChange::Judged { task, fence, recorded } => {
                let finish = self.finishes.remove(&(task, fence));
                if self.live_tasks.granted(task).is_some_and(|(_, grant, _)| grant.fence == fence) {
                    self.live_tasks.set_dispatch(task, DispatchState::Judged);
                    if let Some((_, outcome)) = &finish {
                        self.learn(task, outcome, self.clock.time(now));
                    }
                }
                if let Some((node, _)) = finish {
                    self.send_if_linked(
                        node,
                        ToWorker::FinishAck { epoch: self.epoch, task, fence, recorded },
                        effects,
                    );
                }
            }
            ClusterChange::Stopping(stopping) => self.on_stopping(stopping, effects),
            ClusterChange::Stopped { task, fence } => self.on_stopped(task, fence),
            ClusterChange::Void { task, released } => self.on_void(now, task, released),
            // The entry that recorded the task was applied, so its ticket needs no slot any more.
            ClusterChange::Redeemed { ticket } => {
                if let Some(node) = self.tickets.remove(&ticket)
                    && let Some(worker) = self.workers.get_mut(&node)
                {
                    worker.ledger.remove(LedgerKey::Ticket(ticket));
                    self.needs_placement = true;
                    self.forget_if_unused(node);
                }
            }
            ClusterChange::NodeOpened(session) => {
                let node = session.node;
                self.on_node_opened(now, *session, effects);
                self.correct_offer(now, node);
            }
            ClusterChange::NotOpened { node, why } => {
                self.send_if_linked(node, ToWorker::Refused { epoch: self.epoch, why }, effects);
                if self.openings.get(&node).is_some_and(|opening| opening.outside.is_some()) {
                    self.openings.remove(&node);
                }
            }
            ClusterChange::Renewed(renewed) => {
                for (session, deadline) in renewed {
                    self.extend_session(now, session, deadline);
                }
            }
            ClusterChange::NodeEnded { session, .. } => self.on_node_ended(now, session),
            ClusterChange::ClientEnded { .. } | ClusterChange::Key(_) | ClusterChange::Tree(_) => {}
            ClusterChange::Released { host } => drop(self.releasing.remove(&host)),
            ClusterChange::Right(_)
            | ClusterChange::Shards(_)
            | ClusterChange::Mail { .. }
            | ClusterChange::Replied(_) => {}
            ClusterChange::DeadLetter(dead) => effects.publish.push(Event::Warning(dead.1.in_words(&dead.0))),
            ClusterChange::NextExpiry(time) => {
                self.next_expiry = time;
                self.expire_after = now;
            }
        }
    }

    /// Adds the commands for the pending decisions that have not been proposed yet.
    fn propose_decisions(&mut self, now: Nanos, commands: &mut Vec<Command>) {
        // Before an expiry, results may have to be proposed even beyond the limit of bytes in flight.
        if !self.has_unproposed() && !self.is_expiry_due(now) {
            return;
        }
        // Results come first, before commands in the same entry that end the grants of these attempts. If there may be
        // such commands, all results must be in this entry.
        let finish = |((task, fence), (_, outcome)): (_, &(NodeId, Outcome))| {
            Command::Master(MasterCommand::Finish { task, fence, outcome: outcome.clone() })
        };
        if self.may_end_grants(now) {
            commands.extend(self.finishes.take_all_fresh().map(finish));
        } else {
            commands.extend(self.finishes.take_fresh().map(finish));
        }
        commands.extend(
            self.releases
                .take_fresh()
                .map(|((task, fence), &cause)| Command::Master(MasterCommand::Release { task, fence, cause })),
        );
        let excuses = std::mem::take(&mut self.excuses).into_iter();
        commands.extend(excuses.map(|(task, fence)| Command::Master(MasterCommand::Excuse { task, fence })));
        let stops = self.stops.take_fresh();
        commands.extend(stops.map(|((task, fence), ())| Command::Master(MasterCommand::Stopped { task, fence })));
        commands.extend(
            self.endings
                .take_fresh()
                .map(|(session, begun)| Command::Master(MasterCommand::EndNode { session, begun: begun.clone() })),
        );
        commands
            .extend(self.releasing.take_fresh().map(|(host, ())| Command::Master(MasterCommand::EndReleased(host))));
        let ttl = self.node_ttl(self.workers.nodes());
        commands.extend(self.openings.take_fresh().map(|(node, opening)| {
            let SessionChange { incarnation, offer, outside, .. } = opening.clone();
            let offer = Box::new(offer);
            Command::Master(match outside.map(Box::new) {
                None => MasterCommand::OpenNode { node, incarnation, offer, ttl },
                Some(outside) => {
                    let ttl = outside.program.session_ttl(&self.profile);
                    MasterCommand::OpenOutside { worker: node, moves: incarnation, offer, ttl, outside }
                }
            })
        }));
    }

    /// Returns true if the next proposal may end grants whose results have already arrived.
    fn may_end_grants(&self, now: Nanos) -> bool {
        self.releases.has_fresh()
            || self.endings.has_fresh()
            || self.releasing.has_fresh()
            || self.openings.has_fresh()
            || (self.is_expiry_due(now) && self.workers.expired().next().is_some())
    }

    /// Takes back the *spared* attempts of workers whose sessions have ended, before these sessions expire in the log.
    /// An attempt is spared if the death of its worker must not count against its task, as the expiry would.
    fn take_back_spared_of_expired(&mut self, now: Nanos) {
        if !self.is_expiry_due(now) {
            return;
        }
        // Skip the workers whose renewal awaits confirmation (`proposed`), and those whose session is prolonged because
        // one of their attempts may survive outages.
        let expired: Vec<NodeId> =
            self.workers.expired().filter(|node| self.workers[node].proposed.is_none()).collect();
        for node in expired {
            if !self.is_prolonged(now, &self.workers[&node]) {
                self.take_back_spared(now, node);
            }
        }
    }

    fn propose_expiry(&mut self, now: Nanos, commands: &mut Vec<Command>) {
        if self.is_expiry_due(now) {
            self.expire_after = now + self.profile.election_timeout;
            self.prolong_sessions(now, commands);
            commands.push(Command::Expire { before: self.clock.time(now) });
        }
    }

    fn is_expiry_due(&self, now: Nanos) -> bool {
        self.clock.time(now) > self.next_expiry && now >= self.expire_after
    }

    /// Places ready tasks, if anything has changed. Tasks with a complete earmark go first, then hooks that take the
    /// next free slot, then all other tasks, and last the hooks that run beyond the slots.
    fn propose_placements(&mut self, now: Nanos, commands: &mut Vec<Command>) {
        let time = self.clock.time(now);
        // `wake` makes the tasks ready whose start time has come. The `|` has no short circuit.
        self.needs_placement |= self.live_tasks.wake(time) | (now >= self.review_at);
        if !std::mem::take(&mut self.needs_placement) {
            return;
        }
        // The worker table builds each of these indexes only if some task needs it.
        if self.live_tasks.has_resources() {
            self.workers.index_resources();
            self.end_blamed_earmarks(time);
        }
        if self.live_tasks.has_time_limits() {
            self.workers.index_earmarked();
        }
        if self.live_tasks.has_tenants() {
            self.workers.index_tenants();
        }
        let limit = self.remaining_grants(time);
        for placement in placement::place_earmarked(self.cluster_view(time), limit) {
            self.turns.take(&placement.requirements);
            self.reserve(placement, time, commands);
        }
        self.place_hooks(HookSlot::Next, time, commands);
        let limit = self.remaining_grants(time);
        // The placement below uses what the ended earmarks have freed. Another one is needed only if a further earmark
        // is complete.
        self.needs_placement &= self.workers.collected().next().is_some();
        let mut turns = std::mem::take(&mut self.turns);
        let PlacementPlan { placements, earmarks, .. } = placement::place(self.cluster_view(time), &mut turns, limit);
        self.turns = turns;
        self.was_at_grant_limit = placements.len() == limit;
        earmarks.into_iter().for_each(|(node, task, kept)| self.workers.earmark(node, task, kept));
        placements.into_iter().for_each(|placement| self.reserve(placement, time, commands));
        self.place_hooks(HookSlot::Extra, time, commands);
        let changes_with_time = !self.faults.is_empty() || !self.live_tasks.suspects().is_empty();
        self.review_at =
            if changes_with_time && self.live_tasks.has_any_ready() { now + REVIEW_INTERVAL } else { Nanos::NEVER };
    }

    /// Places the waiting hooks, either in a worker's next free slot or beyond its slots.
    fn place_hooks(&mut self, slot: HookSlot, time: ClusterTime, commands: &mut Vec<Command>) {
        if self.live_tasks.has_hooks() {
            self.workers.index_extra_slots();
            let limit = self.remaining_grants(time);
            let placements = hooks::place(self.cluster_view(time), slot, limit);
            self.was_at_grant_limit |= placements.len() == limit;
            placements.into_iter().for_each(|placement| self.reserve(placement, time, commands));
        }
    }

    /// Refreshes the table of workers, and returns the number of further grants that may be in flight.
    fn remaining_grants(&mut self, time: ClusterTime) -> usize {
        self.workers.refresh(time);
        UNDER_WAY_MAX.saturating_sub(self.workers.grants_in_flight())
    }

    /// Proposes a grant, and counts it until the log has accepted or rejected it.
    fn reserve(&mut self, placement: TaskPlacement, time: ClusterTime, commands: &mut Vec<Command>) {
        let TaskPlacement { node: worker, session, gpus, .. } = placement;
        let item = self.live_tasks.item(placement.task);
        let (attempts, failed_on) = item.map(|item| (item.task.attempts, item.task.failed_on())).unwrap_or_default();
        self.faults.on_placed(&placement.requirements, Some(placement.task), Site { worker, gpus }, failed_on, time);
        let attempt = Attempt { task: placement.task, number: attempts.saturating_add(1) };
        self.live_tasks.reserve(placement.task, placement.node);
        self.live_tasks.members.starting.extend(placement.requirements.job.map(|job| (placement.task, job)));
        self.needs_placement |= self.workers.end_earmarks(placement.task);
        let worker = self.workers.entry(placement.node).or_default();
        worker.count_grant(&placement.requirements);
        let holding = LedgerEntry::new(LedgerStage::Reserved, Some(placement.task), placement.requirements, time);
        worker
            .ledger
            .insert(LedgerKey::Reserved(placement.task), LedgerEntry { gpus, limit: placement.time_limit, ..holding });
        commands.push(Command::Master(match gpus {
            GpuSet::NONE => MasterCommand::Assign { attempt, session },
            _ => MasterCommand::AssignGpus { attempt, session, gpus },
        }));
    }

    pub(super) fn cluster_view(&self, time: ClusterTime) -> ClusterView<'_> {
        ClusterView {
            live_tasks: &self.live_tasks,
            workers: &self.workers,
            faults: &self.faults,
            own: self.node,
            now: time,
        }
    }

    fn run_upkeep(&mut self, now: Nanos, effects: &mut Effects) {
        if now >= self.upkeep_at {
            self.upkeep_at = now + self.profile.renewal;
            self.review_earmarks(self.clock.time(now));
            self.forget_outside();
            self.needs_placement |= self.workers.flapping.expire(self.clock.time(now));
            self.review_faults(self.clock.time(now));
            self.passed_over = PassedOver::default();
            self.announce_again(now, effects);
        }
    }

    /// Repeats the master's announcement (`Here`) to the linked workers that have not sent a hello.
    fn announce_again(&mut self, now: Nanos, effects: &mut Effects) {
        if now < self.here_at {
            return;
        }
        self.here_at = now + self.profile.renewal * stretch(self.workers.nodes());
        for (&node, worker) in self.workers.iter() {
            if worker.is_linked && worker.greeted.is_none() {
                self.send(node, ToWorker::Here { epoch: self.epoch }, effects);
            }
        }
    }

    /// Returns true if `decide` has work to do immediately.
    fn has_immediate_work(&self) -> bool {
        self.needs_placement || self.live_tasks.has_unread() || self.has_unproposed()
    }

    /// Returns true if a decision must be proposed and it fits within the limit of bytes in flight.
    fn has_unproposed(&self) -> bool {
        self.openings.has_fresh()
            || self.releases.has_fresh()
            || !self.excuses.is_empty()
            || self.finishes.has_fresh()
            || self.stops.has_fresh()
            || self.endings.has_fresh()
            || self.releasing.has_fresh()
    }
}

/// The maximum size of an outcome that the log can carry, in bytes.
const MAX_RESULT: usize = MAX_COMMAND - COMMAND_BYTES;

/// The time after which tasks are placed again, if they wait for a worker for a reason that ends with time, such as a
/// fault or a trial.
const REVIEW_INTERVAL: Duration = Duration::from_secs(1);

/// The granularity of cluster time. A session expires only when the clock shows a later time than its deadline.
const TICK: Duration = Duration::from_millis(1);
