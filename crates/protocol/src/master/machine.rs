//! The state machine of the master in one epoch.
//!
//! Suppose that a worker reports the result of an attempt. `on_message` only records that result. At the end of the
//! step, [`Master::decide`] proposes it to the log, together with a grant that refills the worker's slot. When the
//! entry is applied, `on_applied` learns of both changes, acknowledges the result, and handles the new grant.
//!
//! All work follows this cycle, and the file can be read in the same order:
//!
//! 1. The `on_` methods record facts. Facts about nodes are handled in the module `sessions`, and facts about tasks in
//!    `attempts`. A command that the master wants in the log is a *decision*. It is kept in one of the `Decisions`
//!    fields, where it waits until it is proposed.
//! 2. `decide` builds one proposal. `propose_decisions` adds the unproposed decisions, and `propose_expiry` adds the
//!    expiry of whatever is overdue. `propose_placements` adds new grants: a *placement* is one pass that assigns ready
//!    tasks to workers.
//! 3. `on_change` handles each change that the log has applied. `on_dropped` handles a proposal that was not appended.
//!
//! The one shortcut is `on_submitting`, which grants a new task in the same entry that records it.
//!
//! Throughout the file, `now` is this node's clock, and `time` is cluster time. An attempt is identified by its task
//! and its fencing token (`Fence`). To *take back* an attempt is to propose the end of its grant, a `Release`.
//!
//! # Features that interrupt the cycle
//!
//! Other modules implement these features, and this file only calls them when they are needed:
//!
//! * **Earmarks.** A task that needs eight GPUs would starve if small tasks took each GPU that becomes free. So a
//!   worker sets free resources aside for it. The earmark is *complete* when it has collected them all.
//! * **Faults.** A fault records that tasks of one sort keep failing at a worker or a GPU, so that they go elsewhere.
//! * **Suspects.** A task that may have killed its workers begins its next attempt in isolation, which is its *trial*.
//! * **Passing over.** A task that has the permits of its limits but finds no worker leaves them to other tasks.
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
use crate::types::{Attempt, ClusterTime, Epoch, Fence, Incarnation, Nanos, NodeId, SessionId, TaskId};
use crate::wire::MAX_COMMAND;
use crate::worker::ToMaster;
use tenure_state::bounds::COMMAND_BYTES;
use tenure_state::{
    Begun, ClusterChange, Command, GpuSet, Host, MasterCommand, MasterView, Outcome, ReleaseCause, Site,
    StoppingAttempt, Ticket, WaitingTasks,
};

/// The master of one epoch.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Master {
    pub(super) node: NodeId,
    pub(super) profile: Profile,
    pub(super) epoch: Epoch,
    pub(super) clock: ClusterClock,
    /// The period after an outage in which workers may return with their attempts.
    pub(super) adoption: Adoption,
    /// The unfinished tasks, and the queues in which they wait for a worker.
    pub(super) live_tasks: LiveTasks,
    /// The workers. Each has a *ledger*, which lists the attempts and the proposed grants that take its slots.
    pub(super) workers: WorkerTable,
    /// The records of tasks that have failed at a worker or a GPU, so that similar tasks can avoid it.
    pub(super) faults: Faults,
    /// The worker that owns each session.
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
    /// Grants in flight for tasks that have no id yet, and the chosen nodes. A *ticket* identifies such a task until
    /// the entry that records it is applied.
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
            // `stretch` is a factor that lengthens the period in a large cluster.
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

        // Take over the pauses and the queues of waiting tasks. `waiting` has the tasks without an attempt so far.
        // `returned` has the others, which `decide` reads in batches.
        master.workers.set_pauses(view.waiting.pauses());
        master.live_tasks.renew_unattempted(view.waiting);
        master.live_tasks.take_over(view.returned);

        // Take over the workers, and the failures that earlier masters have recorded in their offers.
        // The delay before a lost task moves to another worker depends on the number of nodes, which excludes external
        // (`outside`) workers.
        master.scale_loss_pause(view.nodes.iter().filter(|session| session.outside.is_none()).count());
        for session in view.nodes {
            if let Some(failing) = session.offer.failing.clone().filter(|it| session.offer.kinds.contains(&it.kind)) {
                let scope = *session.offer.failing_scope.clone().unwrap_or_default();
                let submitter = session.offer.failing_submitter.clone();
                master.faults.inherit(session.node, FaultReport { failing: *failing, scope, submitter }, view.time);
            }
            // Register the session and its worker.
            master.open(session);
        }

        // The resources of stopping attempts still count as taken.
        for stopping in view.stopping {
            master.on_stopping(stopping, effects);
            let held = view.stopping_resources.get(&stopping.fence).cloned().unwrap_or_default();
            master.hold_stopping(stopping.fence, held, view.time);
        }

        // Take over the running tasks: enter each grant into its worker's ledger, and note where the task has failed.
        for task in view.tasks {
            let task = master.with_worker(task);
            if let Some(grant) = task.assigned {
                master.hold(&task, &grant, /* reserved */ None);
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
            // These were meant for the master of another epoch.
            ToMaster::Hello { .. } | ToMaster::Renew { .. } => {}
            ToMaster::Finish { task, fence, outcome } => {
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
        // The entry may have changed which tasks hold permits, so `propose_passing_over` must look again.
        self.passed_over.is_current = false;
        // Replace the queues of the tasks without an attempt. The call returns true if a pause or the cluster version
        // has changed.
        if self.live_tasks.renew_unattempted(waiting) {
            self.workers.set_pauses(self.live_tasks.pauses());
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
        // A repeated request is in the entry twice and counts once. Strictly ascending tickets have no duplicates.
        if !incoming.is_sorted_by(|task, next| task.ticket < next.ticket) {
            let mut seen = BTreeSet::new();
            incoming.retain(|task| seen.insert(task.ticket));
        }
        incoming.retain(|task| !self.tickets.contains_key(&task.ticket));

        // The number of grants in flight is limited, so prefer the tasks with the highest priority.
        incoming.sort_by_key(|task| Reverse(task.priority));
        incoming.truncate(UNDER_WAY_MAX.saturating_sub(self.tickets.len()));

        // Choose the workers. Each grant takes a slot in its worker's ledger, under its ticket.
        if now >= self.hold_until {
            let time = self.clock.time(now);
            self.workers.refresh(time);
            let placements = placement::place_incoming(self.cluster_view(time), &incoming);
            commands.reserve(placements.len());
            for (index, node, session) in placements {
                let (ticket, requirements) =
                    (incoming[index].ticket, std::mem::take(&mut incoming[index].requirements));
                // If such tasks have been failing at this worker, the grant may count as a probe of it.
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

        // Forget the grants in flight. They stop counting against their jobs, their slots become free, and their tasks
        // return to the queues.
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
        // Bring the indexes, the delay before a lost task moves to another worker, and the periodic work up to date.
        self.workers.refresh(self.clock.time(now));
        self.scale_loss_pause(self.workers.nodes());
        self.run_upkeep(now, effects);
        // Read the next batch of tasks that had an attempt under an earlier master.
        self.needs_placement |= self.live_tasks.read(&mut self.faults, self.clock.time(now));
        // Find out where tasks with recorded failures are running, so that the placement need not search for them.
        self.survey_faults();
        // Renewals come first, so that a session that was renewed in time does not expire in the same step.
        self.request_renewals(now, effects);
        if now < self.hold_until {
            return;
        }

        // Make the decisions that depend on time: take attempts back, and record the workers at which tasks keep
        // failing.
        let mut commands = Vec::new();
        self.take_back_overdue(now);
        self.take_back_spared_of_expired(now);
        self.record_failing(now, effects);

        // Build the proposal. Its results free their slots first, so that its grants can refill them.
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
        // First find the next reason for a proposal. `clock.local` converts a cluster time to this node's clock.
        let first_timeout = self.due.first().map_or(ClusterTime::NEVER, |&(time, ..)| time);
        let expiry = self.clock.local(self.next_expiry + TICK).max(self.expire_after);
        let next = self.clock.local(self.live_tasks.next_wake()).min(self.clock.local(first_timeout)).min(expiry);
        let next = next.min(self.review_at);
        let next = if self.has_immediate_work() { Nanos(0) } else { next };
        let next = if self.has_faults_to_note { next.min(self.note_faults_at) } else { next };
        // Proposals must wait for `hold_until`, whereas the upkeep and the renewals need not.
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
                // If the task has earmarks that were kept while it waited for permits, they are ordinary ones again.
                self.workers.set_lacks_permits(task, false);
                self.needs_placement = true;
            }
            ClusterChange::Assigned(task) => {
                self.on_assigned(*task, effects);
                // One grant fewer is in flight, so a placement that stopped at that limit can continue.
                self.needs_placement |= self.was_at_grant_limit;
            }
            // An attempt has ended, and its task waits for another one.
            ClusterChange::Pending { attempt, fence, not_before, failure_history } => {
                // If it has exceeded its time limit, that counts as a failure at its worker.
                self.learn_timeout(attempt.task, fence, self.clock.time(now));
                self.end_grant(attempt.task, effects);
                self.live_tasks.note_failure_history(attempt.task, failure_history);
                self.live_tasks.queue(attempt.task, not_before, self.clock.time(now));
                self.needs_placement = true;
            }
            ClusterChange::HeldBack(task) => {
                // The task sleeps, or a limit holds it back. A grant may be in flight, and the log will refuse it. If
                // the task is next in line for the permits, the resources of that grant stay reserved (earmarked) for
                // it.
                self.earmark_for_reservation(task);
                self.end_grant(task, effects);
                self.live_tasks.remove(task);
                self.needs_placement = true;
            }
            // A task that was held back may start again.
            ClusterChange::Readmitted(mut task) => {
                self.workers.set_lacks_permits(task.id, false);
                let time = self.clock.time(now);
                // A suspect waits for a worker where nothing else begins. Start that wait anew, however long it has
                // waited for its permits.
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
            // A lost attempt has stopped counting against the task, so its failure history has changed.
            ClusterChange::Excused(task) => {
                self.live_tasks.follow_failure_history(*task, &mut self.faults, self.clock.time(now));
                self.needs_placement = true;
            }
            ClusterChange::Ended { task, .. } => {
                // If the task's resources were freed when its result was proposed, a placement has already seen them.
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
            // The log has accepted or refused a reported result. Count it as a success or failure of its worker, and
            // tell the worker that it may forget the result.
            ClusterChange::Judged { task, fence, recorded } => {
                // The worker and the outcome, if the result was reported to this master.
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
            // A grant or a release changed nothing, because its preconditions did not hold when it was applied.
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
                // The session may still differ from the worker's latest offer, and then needs another change.
                self.correct_offer(now, node);
            }
            ClusterChange::NotOpened { node, why } => {
                self.send_if_linked(node, ToWorker::Refused { epoch: self.epoch, why }, effects);
                // The refused session of an external worker is not proposed again.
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
            // The client sessions of a dead process have ended, so that decision is complete.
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
            commands.extend(self.finishes.take_all_unproposed().map(finish));
        } else {
            commands.extend(self.finishes.take_unproposed().map(finish));
        }
        commands.extend(
            self.releases
                .take_unproposed()
                .map(|((task, fence), &cause)| Command::Master(MasterCommand::Release { task, fence, cause })),
        );

        let excuses = std::mem::take(&mut self.excuses).into_iter();
        commands.extend(excuses.map(|(task, fence)| Command::Master(MasterCommand::Excuse { task, fence })));
        let stops = self.stops.take_unproposed();
        commands.extend(stops.map(|((task, fence), ())| Command::Master(MasterCommand::Stopped { task, fence })));
        commands.extend(
            self.endings
                .take_unproposed()
                .map(|(session, begun)| Command::Master(MasterCommand::EndNode { session, begun: begun.clone() })),
        );
        commands.extend(
            self.releasing.take_unproposed().map(|(host, ())| Command::Master(MasterCommand::EndReleased(host))),
        );

        // Open or change the sessions of nodes and of external (`outside`) workers.
        let ttl = self.node_ttl(self.workers.nodes());
        commands.extend(self.openings.take_unproposed().map(|(node, opening)| {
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
        self.releases.has_unproposed()
            || self.endings.has_unproposed()
            || self.releasing.has_unproposed()
            || self.openings.has_unproposed()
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

    /// Places ready tasks, if anything has changed. Tasks with a complete earmark go first. Then come the failure hooks
    /// that take the next free slot, then all other tasks, and last the hooks that run beyond the slots.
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
            // End the earmarks at workers that their tasks have come to avoid because of failures.
            self.end_blamed_earmarks(time);
        }
        if self.live_tasks.has_time_limits() {
            self.workers.index_earmarked();
        }
        if self.live_tasks.has_tenants() {
            self.workers.index_tenants();
        }

        // Place the tasks with a complete earmark. Each counts as a turn in fair scheduling.
        let limit = self.remaining_grants(time);
        for placement in placement::place_earmarked(self.cluster_view(time), limit) {
            self.turns.take(&placement.requirements);
            self.reserve(placement, time, commands);
        }
        self.place_hooks(HookSlot::Next, time, commands);

        // Place all other tasks. This may also create earmarks for tasks that do not fit yet.
        let limit = self.remaining_grants(time);
        // If a grant above has ended an earmark, `reserve` has set `needs_placement` to reuse the freed resources. The
        // placement below does that already. So keep the flag only if a further earmark is complete (`collected`).
        self.needs_placement &= self.workers.collected().next().is_some();
        let mut turns = std::mem::take(&mut self.turns);
        let PlacementPlan { placements, earmarks, .. } = placement::place(self.cluster_view(time), &mut turns, limit);
        self.turns = turns;
        self.was_at_grant_limit = placements.len() == limit;
        earmarks.into_iter().for_each(|(node, task, kept)| self.workers.earmark(node, task, kept));
        placements.into_iter().for_each(|placement| self.reserve(placement, time, commands));
        self.place_hooks(HookSlot::Extra, time, commands);

        // Faults lapse and the isolation of a suspect ends without any event, so try again later if tasks still wait.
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
        // If such tasks have been failing at this worker or GPU, the grant may count as a probe of it.
        self.faults.on_placed(&placement.requirements, Some(placement.task), Site { worker, gpus }, failed_on, time);
        let attempt = Attempt { task: placement.task, number: attempts.saturating_add(1) };

        // Mark the task as granted, also for its job, and end its earmarks.
        self.live_tasks.reserve(placement.task, placement.node);
        self.live_tasks.members.starting.extend(placement.requirements.job.map(|job| (placement.task, job)));
        self.needs_placement |= self.workers.end_earmarks(placement.task);

        // Take the slot and the resources in the worker's ledger.
        let worker = self.workers.entry(placement.node).or_default();
        // `count_grant` only tracks how many hooks the worker has got in a row.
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

    /// Once per renewal period, drops outdated records about earmarks, external workers, lost contacts and faults.
    fn run_upkeep(&mut self, now: Nanos, effects: &mut Effects) {
        if now >= self.upkeep_at {
            self.upkeep_at = now + self.profile.renewal;
            self.review_earmarks(self.clock.time(now));
            self.forget_outside();
            // `flapping` records the workers that keep losing contact.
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
        self.openings.has_unproposed()
            || self.releases.has_unproposed()
            || !self.excuses.is_empty()
            || self.finishes.has_unproposed()
            || self.stops.has_unproposed()
            || self.endings.has_unproposed()
            || self.releasing.has_unproposed()
    }
}

/// The maximum size of an outcome that the log can carry, in bytes.
const MAX_RESULT: usize = MAX_COMMAND - COMMAND_BYTES;

/// The time after which tasks are placed again, if they wait for a worker for a reason that ends with time, such as a
/// fault or a trial.
const REVIEW_INTERVAL: Duration = Duration::from_secs(1);

/// The granularity of cluster time. A session expires only when the clock shows a later time than its deadline.
const TICK: Duration = Duration::from_millis(1);
