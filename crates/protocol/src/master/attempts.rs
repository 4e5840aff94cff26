//! The master's handling of task attempts: grants, dispatches, and attempts that are taken back.
//!
//! An ordinary attempt passes four stages. Read the three functions that are named here first.
//!
//! 1. The master chooses a worker, and proposes a *grant* to the log. Meanwhile, it reserves a slot in the worker's
//!    *ledger*, the list of the attempts that occupy that worker. This happens in other modules.
//! 2. The log applies the grant, and gives it a fencing token (`fence`) that identifies it. `on_assigned` replaces the
//!    reservation in the ledger with the attempt.
//! 3. `dispatch` sends the attempt to the worker.
//! 4. When the log has applied the worker's result, `end_grant` frees the slot.
//!
//! `live_tasks` is the master's view of the unfinished tasks. Its `granted(task)` returns the task's record, its grant
//! and its `DispatchState`. The rest of the file handles two kinds of trouble.
//!
//! # The dispatch is lost
//!
//! A worker begins each link with a *hello*, which the master confirms with a *welcome*. The hello and each renewal of
//! the worker's session are *reports*: they list the attempts that the worker holds. `reconcile` compares each report
//! with the grants. For that, each grant has a `DispatchState`:
//!
//! | state | meaning |
//! |---|---|
//! | `Never` | It has not been dispatched, so the attempt has certainly not started. |
//! | `Earlier` | The worker may have heard of it, but it must be dispatched again, for example on a new link. |
//! | `OnThisLink` | It was dispatched on the present link, or the worker reports it. |
//! | `Missing` | One report lacked it, or the link was too congested to send it. |
//! | `Again` | It was dispatched again, because reports lacked it. |
//! | `Judged` | The log has accepted or rejected its result. |
//!
//! # The worker dies, gives up or exceeds the time limit
//!
//! The master then *takes the attempt back*, so that the task can run again. Like every decision, this goes through the
//! log, and waits in one of these fields until the log has applied it:
//!
//! | field | pending decision |
//! |---|---|
//! | `releases` | Take an attempt back, with a `ReleaseCause`. |
//! | `finishes` | Record the result that a worker has reported. |
//! | `endings` | End the session of a worker, and with it all its grants. |
//! | `releasing` | End the client sessions of a dead process. |
//! | `excuses` | Do not count an earlier release as a death, because the worker was alive. |
//!
//! The `ReleaseCause` decides what a release costs the task. `HandedBack` says that the attempt never started.
//! `NotHeld` says that it may have started, but the task is not to blame. `Evidence` counts the worker's death against
//! the task. A task fails after too many deaths, and is a *suspect* when one more could fail it.
//!
//! The master learns of a death from *evidence*, a closed link and a refused connection, which can mislead
//! (`on_evidence`), or from *proof* that the process has ended, which cannot (`on_proof`). On evidence, each attempt of
//! the worker goes to `take_back_from_the_dead`, and the first of these cases applies:
//!
//! 1. It was never dispatched. It is released as `HandedBack` (`take_back_unheard`).
//! 2. Its task may survive outages, and the cluster has just had one. It stays, because the worker may return.
//! 3. It runs at most once. It stays until the worker's session ends, because it may still be running.
//! 4. Otherwise it is released as `Evidence`, or as `NotHeld` if its task is spared (`take_back_for_death`).
//!
//! # Invariants
//!
//! * An attempt is taken back for one reason at a time, and only by an entry in the log.
//! * A worker that may still run an attempt whose grant has ended is told to stop it. A worker that has reported the
//!   result is not.

use std::collections::BTreeMap;
use std::time::Duration;

use super::decisions::UNDER_WAY_MAX;
use super::ledger::{LedgerEntry, LedgerKey, LedgerStage};
use super::live_tasks::{DispatchState, is_suspect, trial};
use super::machine::Master;
use super::message::{Grant, ToWorker};
use super::worker_state::WorkerReport;
use crate::effects::Effects;
use crate::message::DATA_WINDOW;
use crate::mutants::{Bug, is_on};
use crate::profile::stretch;
use crate::sorting::CollectTree as _;
use crate::types::{Attempt, ClusterTime, Fence, Incarnation, Nanos, NodeId, SessionId, TaskId};
use crate::worker::LAST_WORDS;
use tenure_state::migration;
use tenure_state::{Assigned, Begun, Delivery, FailureHistory, Host, LiveTask, ReleaseCause};

impl Master {
    /// Handles evidence that a process is dead. Its at-least-once attempts are taken back immediately and granted again
    /// (D5 in `docs/internals/rules.md`). The client sessions in this process end, unless they require proof, which
    /// only the kernel of its machine can give (F12).
    pub(super) fn on_evidence(&mut self, now: Nanos, node: NodeId, incarnation: Incarnation, effects: &mut Effects) {
        let session = self.workers.get(&node).and_then(|worker| worker.session.as_ref());
        let session_incarnation = session.map(|session| session.incarnation);
        // The evidence is about an earlier process, and the node has restarted since.
        if session_incarnation.is_some_and(|current| current > incarnation) {
            return;
        }
        // End the client sessions of the process. That is needed even if the node's own session has ended already, for
        // example after a goodbye.
        self.releasing.insert(Host { node, incarnation }, ());
        // The external workers that cannot move to another node are lost with this one.
        self.lose_outside_at(now, node);

        let Some(worker) = self.workers.get_mut(&node).filter(|worker| worker.session.is_some()) else { return };
        worker.is_dead = true;
        // Forget the hello, so that the worker must send a new one if it is alive after all.
        worker.greeted = None;
        // A worker that has said goodbye did not die. The end of its session is in flight and takes back its grants.
        let has_left = worker.session.as_ref().is_some_and(|session| self.endings.get(&session.session).is_some());
        let held = if has_left { Vec::new() } else { self.grants_of(node) };
        if !held.is_empty() {
            effects.note(format!("{node} seems to be dead: {} attempts were granted to it", held.len()));
        }
        for (fence, task) in held {
            self.take_back_from_the_dead(now, task, fence);
        }
    }

    /// Handles the proof that the process of a session has ended. All its attempts are taken back immediately;
    /// at-most-once attempts end as lost.
    pub(super) fn on_proof(&mut self, now: Nanos, session: SessionId, effects: &mut Effects) {
        let Some(&node) = self.sessions.get(&session) else { return };
        let incarnation = self.workers.get(&node).and_then(|worker| worker.session.as_ref()).map(|own| own.incarnation);
        let Some(incarnation) = incarnation else { return };
        // First take back the attempts that are granted again. That counts the death against their tasks, which the end
        // of the session below would not do.
        self.on_evidence(now, node, incarnation, effects);
        for (fence, task) in self.grants_of(node) {
            // `on_evidence` has skipped these tasks, because their worker might have returned from an outage. The proof
            // rules that out.
            if self.awaits_return(now, task) && self.endings.get(&session).is_none() {
                self.take_back_for_death(now, task, fence);
            }
        }
        // End the session. `Begun` says which of its attempts may have started; the highest fence includes them all.
        self.endings.insert(session, Begun { through: Fence(u64::MAX), fences: Vec::new() });
    }

    /// Handles an attempt that a worker gives up. If it has been taken back already, the message proves that the worker
    /// did not die. The master then *excuses* the attempt, so that no death counts against its task.
    pub(super) fn on_hand_back(&mut self, node: NodeId, task: TaskId, fence: Fence, never_started: bool) {
        if let Some(worker) = self.workers.get_mut(&node)
            && worker.ledger.granted(fence) == Some(task)
        {
            let cause = if never_started { ReleaseCause::HandedBack } else { ReleaseCause::NotHeld };
            // A worker that refuses to start an attempt counts as full until its next report.
            worker.is_full = never_started;
            // It has lost an attempt if it gives up one that may have started.
            worker.has_lost_attempt |= !never_started;
            self.releases.insert((task, fence), cause);
        } else if !never_started && self.excuses.len() < UNDER_WAY_MAX && !is_on(Bug::BlamesTasksForLostContact) {
            // The attempt was taken back already.
            self.excuses.insert((task, fence));
        }
    }

    /// Handles a grant that the log has applied. Dispatches the attempt, unless its worker has died or lost its link
    /// meanwhile.
    pub(super) fn on_assigned(&mut self, granted: LiveTask, effects: &mut Effects) {
        // For an external worker, the log names only its node. From here on, the grant names the worker itself.
        let granted = self.with_worker(granted);
        let task = granted.id;
        // In the worker's ledger, the attempt replaces the slot that was reserved while the grant was in flight.
        let reserved = self.unreserve(task);
        let Some(grant) = granted.assigned else { return };
        self.hold(&granted, &grant, reserved);
        self.live_tasks.grant(granted, grant);
        if self.workers.get(&grant.node).is_some_and(|worker| worker.is_dead || !worker.is_linked) {
            self.take_back_unheard(task, grant.fence);
        } else {
            self.dispatch(task, effects);
        }
    }

    /// Handles a decision that the log has rejected because its preconditions no longer held. If the decision was to
    /// take an attempt back, `released` is the fence of that attempt. Otherwise it was a grant, and the task is placed
    /// again after a heartbeat interval, so that repeated rejections cost little.
    pub(super) fn on_void(&mut self, now: Nanos, task: Option<TaskId>, released: Option<Fence>) {
        let Some(task) = task else { return };
        if let Some(fence) = released {
            self.releases.remove(&(task, fence));
        } else if self.unreserve(task).is_some() {
            let time = self.clock.time(now);
            self.live_tasks.put_back(task, time + self.profile.heartbeat, time);
            self.needs_placement = true;
        }
    }

    /// Compares the attempts that a worker holds with its grants (F11), and dispatches the missing ones again. If the
    /// first dispatch was lost, the worker then starts the attempt. Otherwise it recognises the fence, and hands the
    /// attempt back.
    ///
    /// `seen` is the highest fence that the worker has seen. It is `None` if the report is a hello.
    pub(super) fn reconcile(&mut self, report: &WorkerReport, seen: Option<Fence>, effects: &mut Effects) {
        let node = report.node;
        // An earlier request to stop an attempt, or the worker's response to it, may have been lost.
        self.repeat_stops(node, effects);
        let held: BTreeMap<Fence, Attempt> = report.held.iter().map(|held| (held.fence, held.attempt)).collect_tree();
        let grants = self.grants_of(node);
        for &(fence, task) in &grants {
            let Some((_, _, dispatch)) = self.live_tasks.granted(task) else { continue };
            if held.contains_key(&fence) {
                self.live_tasks.set_dispatch(task, DispatchState::OnThisLink);
                continue;
            }
            // The worker lacks this attempt. If it has seen this fence or a later one, the dispatch is not in flight.
            let is_seen = seen.is_some_and(|seen| fence <= seen);
            match dispatch {
                _ if is_on(Bug::NeverReconciles) => {}
                // The attempt is not expected at the worker: it still has to be dispatched on this link, or its result
                // was handled.
                DispatchState::Never | DispatchState::Earlier | DispatchState::Judged => {}
                // After a hello, the dispatch waits for the welcome.
                _ if seen.is_none() => self.live_tasks.set_dispatch(task, DispatchState::Earlier),
                // The dispatch may still be in flight, so it is repeated only if a second report lacks it.
                DispatchState::OnThisLink if !is_seen => self.live_tasks.set_dispatch(task, DispatchState::Missing),
                DispatchState::OnThisLink | DispatchState::Missing | DispatchState::Again => {
                    self.dispatch_again(task, effects)
                }
            }
        }
        // Stop the attempts that the worker holds without a grant, unless their result is in flight to the log.
        for (fence, attempt) in held {
            let is_granted = grants.binary_search(&(fence, attempt.task)).is_ok();
            if !is_granted && self.finishes.get(&(attempt.task, fence)).is_none() {
                self.send(node, ToWorker::Cancel { epoch: self.epoch, attempt, fence }, effects);
            }
        }
    }

    /// Takes back attempts that have exceeded their timeout and were not reported.
    pub(super) fn take_back_overdue(&mut self, now: Nanos) {
        let time = self.clock.time(now);
        while let Some(&(due, task, fence)) = self.due.first()
            && due <= time
        {
            self.due.pop_first();
            let is_granted = self.live_tasks.granted(task).is_some_and(|(_, grant, _)| grant.fence == fence);
            if !is_granted || self.finishes.get(&(task, fence)).is_some() {
                continue;
            }
            self.releases.insert((task, fence), ReleaseCause::TimedOut);
            if self.releases.get(&(task, fence)).is_none() {
                // Too many decisions are pending. Try again after a heartbeat interval.
                self.due.insert((time + self.profile.heartbeat, task, fence));
            }
        }
    }

    /// Dispatches a granted attempt if its worker has been welcomed on its current link. Otherwise, the attempt is
    /// dispatched after the welcome.
    pub(super) fn dispatch(&mut self, task: TaskId, effects: &mut Effects) {
        let Some((record, grant, dispatch)) = self.live_tasks.granted(task) else { return };
        if !self.workers.get(&grant.node).is_some_and(|it| it.may_dispatch_under(grant.session)) {
            return;
        }
        let is_taken_back = self.releases.get(&(task, grant.fence)).is_some();
        if is_taken_back || !matches!(dispatch, DispatchState::Never | DispatchState::Earlier) {
            return;
        }
        let spec = &record.spec;
        let dispatched_grant = Grant {
            attempt: Attempt { task, number: grant.number },
            fence: grant.fence,
            session: grant.session,
            kind: spec.kind.clone(),
            payload: spec.payload.clone(),
            delivery: spec.delivery,
            timeout: spec.timeout,
            once_key: spec.once_key.clone(),
        };
        // `migration::dispatched` returns the options of the task, even if an old record has them in its labels.
        let message = match migration::dispatched(record) {
            options if options.is_empty() => ToWorker::Dispatch { epoch: self.epoch, grant: dispatched_grant },
            options => ToWorker::DispatchWith { epoch: self.epoch, grant: dispatched_grant, options },
        };
        self.live_tasks.set_dispatch(task, DispatchState::OnThisLink);
        self.send(grant.node, message, effects);
    }

    /// Records that a dispatch was not sent. If the link never reports that it is writable again, the worker's next
    /// report shows that the attempt is missing.
    pub(super) fn on_unsent(&mut self, node: NodeId, task: TaskId, fence: Fence) {
        let Some((_, grant, dispatch)) = self.live_tasks.granted(task) else { return };
        if (grant.node, grant.fence) == (node, fence)
            && matches!(dispatch, DispatchState::OnThisLink | DispatchState::Again)
            && let Some(worker) = self.workers.get_mut(&node).filter(|worker| worker.is_linked)
        {
            worker.unsent.insert(fence);
            self.live_tasks.set_dispatch(task, DispatchState::Missing);
        }
    }

    /// Dispatches the attempts that did not fit on a congested link, oldest grant first. It sends until their inputs
    /// exceed the link's window, and then one more. The link rejects that last dispatch, so it will report again when
    /// it is writable.
    pub(super) fn on_writable(&mut self, node: NodeId, effects: &mut Effects) {
        let (mut bytes, mut is_full) = (0, false);
        while !is_full
            && let Some(worker) = self.workers.get_mut(&node)
            && let Some(fence) = worker.unsent.pop_first()
        {
            let Some(task) = worker.ledger.granted(fence) else { continue };
            if let Some((record, _, DispatchState::Missing)) = self.live_tasks.granted(task) {
                is_full = bytes > DATA_WINDOW;
                bytes += record.spec.payload.len();
                self.live_tasks.set_dispatch(task, DispatchState::Earlier);
                self.dispatch(task, effects);
            }
        }
    }

    /// Repeats a dispatch. The state is reset first, because `dispatch` skips an attempt that it has sent on this link.
    fn dispatch_again(&mut self, task: TaskId, effects: &mut Effects) {
        self.live_tasks.set_dispatch(task, DispatchState::Earlier);
        self.dispatch(task, effects);
        self.live_tasks.set_dispatch(task, DispatchState::Again);
    }

    /// Ends the grant of a task. Its slot becomes free, and a worker that may still run the attempt is told to stop.
    pub(super) fn end_grant(&mut self, task: TaskId, effects: &mut Effects) {
        // If the task is a member of a job, its result is not in flight any more.
        self.live_tasks.members.finishing.remove(&task);
        let Some((record, grant, dispatch)) = self.live_tasks.granted(task) else {
            self.unreserve(task);
            return;
        };
        // `due` has the times at which attempts exceed their time limits.
        if !self.due.is_empty() {
            self.due.remove(&(self.due_time(&grant, record.spec.timeout), task, grant.fence));
        }
        if let Some(worker) = self.workers.get_mut(&grant.node) {
            // `stopping` has the attempts that have lost their grant and may still run. Unless such an attempt has
            // reported its result, it keeps its place in the ledger.
            let may_run = self.stopping.contains_key(&grant.fence)
                && worker.ledger.stage(grant.fence) != Some(LedgerStage::Finishing);
            if may_run && !tenure_state::mutants::is_on(tenure_state::mutants::Bug::GrantsWhileStopping) {
                worker.ledger.advance(grant.fence, LedgerStage::Stopping);
            } else {
                worker.ledger.remove(LedgerKey::Attempt(grant.fence));
            }
        }

        // Tell the worker to stop the attempt. That is needless if the attempt was given up, for example by the worker
        // itself, if it was never dispatched, or if it has reported its result.
        let cause = self.releases.remove(&(task, grant.fence));
        let is_given_up = matches!(cause, Some(ReleaseCause::HandedBack | ReleaseCause::NotHeld));
        if !is_given_up && !matches!(dispatch, DispatchState::Never | DispatchState::Judged) {
            let attempt = Attempt { task, number: grant.number };
            self.send_if_linked(
                grant.node,
                ToWorker::Cancel { epoch: self.epoch, attempt, fence: grant.fence },
                effects,
            );
        }
    }

    /// Records a grant in its worker's ledger, and the time at which the attempt will have run for too long. `reserved`
    /// is the entry that the ledger had while the grant was in flight.
    pub(super) fn hold(&mut self, granted: &LiveTask, grant: &Assigned, reserved: Option<Box<LedgerEntry>>) {
        let (task, timeout) = (granted.id, granted.spec.timeout);
        let worker = self.workers.entry(grant.node).or_default();
        worker.ledger.insert(LedgerKey::Attempt(grant.fence), LedgerEntry::running(granted, grant.since, reserved));
        // Only an external worker has a route. Its node watches the time limit, which begins with the fetch.
        if !timeout.is_zero() && worker.route.is_none() {
            self.due.insert((self.due_time(grant, timeout), task, grant.fence));
        }
    }

    /// Returns the grants of a node, in the order of their fences.
    pub(super) fn grants_of(&self, node: NodeId) -> Vec<(Fence, TaskId)> {
        self.workers.get(&node).into_iter().flat_map(|worker| worker.ledger.grants()).collect()
    }

    /// Takes back an attempt that was certainly never dispatched. That is safe even for an at-most-once task, because
    /// the attempt has not started.
    pub(super) fn take_back_unheard(&mut self, task: TaskId, fence: Fence) {
        if let Some((_, _, DispatchState::Never)) = self.live_tasks.granted(task) {
            self.releases.insert((task, fence), ReleaseCause::HandedBack);
        }
    }

    /// Takes back an attempt on evidence of its worker's death, unless the worker may still return with it (D26).
    ///
    /// `awaits_return` is true shortly after an outage of the cluster, for a task with `survive_outage`. The outage may
    /// then have caused the evidence, so the attempt is taken back only if it was never dispatched.
    pub(super) fn take_back_from_the_dead(&mut self, now: Nanos, task: TaskId, fence: Fence) {
        if self.awaits_return(now, task) {
            self.take_back_unheard(task, fence);
        } else {
            self.take_back_for_death(now, task, fence);
        }
    }

    /// Takes back an attempt of a dead worker, even if its task may survive outages. An at-most-once attempt that may
    /// have started is left alone.
    fn take_back_for_death(&mut self, now: Nanos, task: TaskId, fence: Fence) {
        let Some((record, _, dispatch)) = self.live_tasks.granted(task) else { return };
        if dispatch == DispatchState::Never {
            // The worker had not heard of the task, so the task did not cause its death.
            self.take_back_unheard(task, fence);
        } else if record.spec.delivery == Delivery::AtLeastOnce
            || tenure_state::mutants::is_on(tenure_state::mutants::Bug::EvidenceMovesAll)
        {
            let cause = if self.is_spared(now, task) { ReleaseCause::NotHeld } else { ReleaseCause::Evidence };
            self.releases.insert((task, fence), cause);
        }
    }

    /// Takes back the [spared](Self::is_spared) attempts of a worker that has died. The end of its session follows in
    /// the same entry, and counts the death against every task that still has a grant there.
    pub(super) fn take_back_spared(&mut self, now: Nanos, node: NodeId) {
        for (fence, task) in self.grants_of(node) {
            if self.is_spared(now, task) {
                self.releases.insert((task, fence), ReleaseCause::NotHeld);
            }
        }
    }

    /// Sets the time for which a lost task is not placed again, in a cluster with `nodes` nodes.
    ///
    /// In a large cluster, workers die together, and the master learns of one after the other: their sessions expire
    /// over one renewal period. A task that moved immediately could go from one dead worker to the next, and fail as
    /// the cause of their deaths.
    pub(super) fn scale_loss_pause(&mut self, nodes: usize) {
        // `stretch` is the factor by which a large cluster lengthens the renewal period, so this is two such periods.
        let renewals = if nodes <= FEW_NODES { 0 } else { 2 * stretch(nodes) };
        self.live_tasks.loss_pause = self.profile.renewal * renewals;
    }

    /// Returns true if a task is *spared*: the death of its worker does not count against it.
    ///
    /// Suppose that a harmless task has run beside one that crashes its workers. Both become suspects, and the next
    /// death would fail both. The likely cause is an attempt that began shortly before the death, so a suspect is
    /// blamed only if it was the only such attempt. It is spared at most [`SPARED_MAX`] times, because it may be the
    /// cause nevertheless.
    fn is_spared(&self, now: Nanos, task: TaskId) -> bool {
        let Some((record, grant, _)) = self.live_tasks.granted(task) else { return false };
        let may_be_spared =
            |failure_history: &&FailureHistory| is_suspect(failure_history) && failure_history.spared < SPARED_MAX;
        if record.spec.delivery != Delivery::AtLeastOnce
            || record.failure_history.as_deref().filter(may_be_spared).is_none()
        {
            return false;
        }
        let time = self.clock.time(now);
        // An attempt is on trial while it is young enough to be the cause. `trial` returns that time: a second, and for
        // a suspect also twice as long as it has run before earlier deaths.
        let is_on_trial = |task: &TaskId| {
            let granted = self.live_tasks.granted(*task).filter(|(_, _, dispatch)| *dispatch != DispatchState::Never);
            granted.is_some_and(|(record, grant, _)| {
                let suspect = record.failure_history.as_deref().filter(|failure_history| is_suspect(failure_history));
                grant.since + trial(suspect) > time
            })
        };
        // The task is spared unless it is the only one on trial at this worker.
        let on_trial = self.grants_of(grant.node).into_iter().map(|(_, task)| task).filter(is_on_trial);
        !on_trial.eq([task])
    }

    /// Returns the time at which an attempt has run for too long. The worker stops the attempt at its timeout, and
    /// waits up to `LAST_WORDS` for the handler's result. The master allows one more heartbeat interval for that result
    /// to arrive.
    fn due_time(&self, grant: &Assigned, timeout: Duration) -> ClusterTime {
        grant.since + timeout + LAST_WORDS + self.profile.heartbeat
    }

    /// Removes the ledger entry that has reserved a slot for a task while its grant was in flight, and returns it.
    fn unreserve(&mut self, task: TaskId) -> Option<Box<LedgerEntry>> {
        // If the task is a member of a job, it stops counting as a member that is about to start.
        self.live_tasks.members.starting.remove(&task);
        let node = self.live_tasks.reserved_for(task)?;
        self.workers.get_mut(&node)?.ledger.remove(LedgerKey::Reserved(task))
    }
}

/// The largest cluster in which the tasks of a dead worker move without a delay, in nodes.
const FEW_NODES: usize = 16;

/// The number of times that a suspect may be lost with its worker before that counts against it in any case.
const SPARED_MAX: u32 = 3;
