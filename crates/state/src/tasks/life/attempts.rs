//! The state changes of a task: an attempt is granted, reports its outcome or is revoked, or the task is cancelled.
//!
//! Only the task and the fencing token decide whether an outcome is accepted (F13 in `docs/internals/rules.md`). If the
//! token belongs to the task's live grant, the outcome counts, even if it is late or was sent through a new master. A
//! duplicate of the recorded outcome is acknowledged again. All other outcomes are refused permanently.
//!
//! An attempt begins in `assign`. It ends in `judge` if its worker reports an outcome, or in `take_back` if the cluster
//! revokes it. From there, the task becomes pending again (`wait`) or gets its final state (`end`). After a failure,
//! `fail` chooses between these two.
//!
//! A *grant* gives one attempt to one worker. It is stored as an `Assigned`, and its fencing token is called `fence`.
//! The parameter `step` is not a step of a workflow. It is the context of the command that is being applied: its time,
//! the revision counter, and the list of `changes` that tell the master what has happened. `metadata` has the keys and
//! counters that a result's effects change.
//!
//! A task's record is stored in a packed form. `records.open` unpacks it for a change, and `transit` completes the
//! change by setting the task's new state. The record has a history, to which `note` adds a line. It also keeps the
//! *fate* of recent attempts: a worker still has the grant (`Held`), the outcome was recorded (`Judged`), or the
//! attempt was revoked (`TakenBack`, and `Refused` once a late outcome has arrived).
//!
//! # Invariants
//!
//! * A task has at most one live grant. Each grant has its own fencing token, greater than all earlier ones.
//! * A task that may run only once is granted again only if the last attempt certainly never started (F8).
//! * A task that has ended never changes its state.

use std::borrow::Cow;
use std::time::Duration;

use bytes::Bytes;

use super::losses::{AttemptLoss, is_poisonous};
use crate::access::EXEC;
use crate::bounds::{MAX_PAST, NO_ROOM_FOR_RESULT};
use crate::mutants::{Bug, is_on};
use crate::tasks::features::effects::{Metadata, check_result};
use crate::tasks::features::stopping::ProcessStatus;
use crate::tasks::features::undo::UNDO_PAUSE;
use crate::tasks::records::record::{AttemptVerdict, Record, kept_line, kept_text};
use crate::tasks::{InDoubtMark, Tasks};
use crate::types::{Attempt, ClusterTime, Fence, NodeId, Revision, SessionId, TaskId};
use crate::wire::MAX_VALUE;
use crate::{
    Answer, Assigned, ClusterChange, Delivery, FailureCause, GpuSet, HistoryEvent, KindDefaults, Outcome, Refused,
    ReleaseCause, Step, StepPause, Suspension, TaskState, WorkerOffer,
};

/// The party that ends an attempt.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Ender {
    /// The worker has reported its outcome, so the handler has returned.
    Worker,
    /// The cluster has taken the attempt from its worker. The status says whether the handler may still be running.
    Cluster(ProcessStatus),
}

impl Ender {
    /// Returns whether the attempt's process has ended (`Over`) or may still run (`MayRun`).
    fn process(self) -> ProcessStatus {
        match self {
            Self::Worker => ProcessStatus::Over,
            Self::Cluster(process) => process,
        }
    }
}

impl Tasks {
    /// Grants an attempt, if the task is pending and this is its next attempt. The caller has checked that the worker's
    /// session exists. `declared` has the worker's default retries and time limits for each task kind.
    pub(crate) fn assign(
        &mut self,
        (attempt, gpus): (Attempt, GpuSet),
        session: SessionId,
        node: NodeId,
        offer: &WorkerOffer,
        declared: Option<&KindDefaults>,
        step: &mut Step<'_>,
    ) -> Result<(), Refused> {
        // Check that this attempt may start now, on this worker.
        let record = self.live_record(attempt.task)?;
        match *record.state() {
            TaskState::Pending { not_before }
                if not_before <= step.time && record.attempts.checked_add(1) == Some(attempt.number) => {}
            TaskState::Pending { .. } | TaskState::Assigned { .. } if is_on(Bug::AssignsBlindly) => {}
            _ => return Err(stale_attempt_refusal(&record)),
        }
        // The task may still wait for something else, such as a permit or another task.
        let must_wait = self.hold(attempt.task).is_some();
        if must_wait || (self.plans.is_overdue(attempt.task, step.time) && !is_on(Bug::StartsAfterDeadline)) {
            return Err(stale_attempt_refusal(&record));
        }
        if let Some(required_resources) = record.options.resources() {
            self.check_resources(&required_resources, session, offer)?;
        }

        // The master has checked the module, but the worker may have changed its offer since.
        if !offer.has_module(&record.spec().kind, record.options.module()) {
            return Err(stale_attempt_refusal(&record));
        }

        let mut defaults = declared.and_then(|declared| declared.get(&record.spec().kind)).cloned();
        let safeguards = defaults.as_mut().and_then(|defaults| defaults.safeguards.take());
        let changes_defaults = record.options.defaults() != defaults.as_ref();
        // Reading a packed record has made an unpacked copy. To save unpacking it again, the first call of `open` below
        // takes that copy. The record then stays open, so a second call needs no copy and sees the changes.
        let mut unpacked_copy = if let Cow::Owned(record) = record { Some(record) } else { None };
        if let Some(safeguards) = safeguards {
            unpacked_copy = None;
            self.add_safeguards(attempt.task, &safeguards, step)?;
        }

        // A task is on *standby* if it has returned its permits because it found no worker. It must take them again.
        // This changes the permits, but not the task's record, so the copy stays valid.
        if self.is_on_standby(attempt.task) {
            self.end_standby(attempt.task, step)?;
        }
        // The record stores this worker's defaults, and the GPUs of the last few attempts.
        if changes_defaults || !gpus.is_empty() {
            let mut options = self.records.open(attempt.task, unpacked_copy.take())?.options.unpack();
            options.facts.granted_gpus.extend((!gpus.is_empty()).then_some((attempt.number, gpus)));
            if options.facts.granted_gpus.len() > MAX_PAST {
                options.facts.granted_gpus.pop_first();
            }
            options.facts.defaults = defaults.map(Box::new);
            self.records.set_options(attempt.task, options.into());
        }

        // Record the grant, and tell the master.
        let record = self.records.open(attempt.task, unpacked_copy)?;
        let (number, fence, since) = (attempt.number, Fence::from(step.grant()), step.time);
        record.attempts = number;
        // The fate of the new attempt begins as `Held`.
        record.remember(number, fence);
        record.note(since, number, HistoryEvent::Assigned(node));
        // A paused workflow stops being paused when it gets a new attempt.
        self.workflows.on_grant(attempt.task);
        self.transit(attempt.task, TaskState::Assigned { number, fence, node, session, since });
        // A workflow that has restarted itself gets the input of its latest restart instead of its original input.
        let assigned = self.with_round_input(self.records[&attempt.task].record().for_master(&self.runners));
        step.changes.push(ClusterChange::Assigned(Box::new(assigned)));
        Ok(())
    }

    /// Takes an attempt back by a decision of the master, if the attempt has this fencing token and the cause is
    /// sufficient.
    ///
    /// The cause `SessionEnded` is never sufficient here. The end of a session takes back its attempts in the same
    /// entry (see [`Tasks::end_session`]), so an attempt that is still live belongs to a live session.
    pub(crate) fn release(
        &mut self,
        id: TaskId,
        fence: Fence,
        cause: ReleaseCause,
        step: &mut Step<'_>,
    ) -> Result<(), Refused> {
        let record = self.live_record(id)?;
        let Some(grant) = record.grant().filter(|grant| grant.fence == fence) else {
            return Err(stale_attempt_refusal(&record));
        };
        let may_end_it = match cause {
            // Evidence of death is not proof, so an at-most-once attempt is not taken back for it.
            ReleaseCause::Evidence => record.spec().delivery == Delivery::AtLeastOnce || is_on(Bug::EvidenceMovesAll),
            ReleaseCause::SessionEnded => false,
            ReleaseCause::NotHeld | ReleaseCause::TimedOut | ReleaseCause::HandedBack => true,
        };
        if !may_end_it {
            return Err(stale_attempt_refusal(&record));
        }
        // `process_after` decides whether the handler counts as still running, so that the task must wait for its stop.
        self.take_back(id, grant, cause, self.process_after(id, cause), step);
        Ok(())
    }

    /// Takes back all attempts of a session that has just ended.
    pub(crate) fn end_session(
        &mut self,
        session: SessionId,
        cause: impl Fn(Fence) -> ReleaseCause,
        step: &mut Step<'_>,
    ) {
        for id in self.queues.granted().get(&session).cloned().unwrap_or_default() {
            let grant = self.live_record(id).ok().and_then(|record| record.grant()).expect("a held task has a grant");
            self.take_back(id, grant, cause(grant.fence), ProcessStatus::Over, step);
        }
        // The session's end also proves that its attempts which were revoked earlier have stopped.
        self.end_stops(session, step);
    }

    /// Accepts or refuses the outcome of an attempt. Its effects are applied only if this report is the one that
    /// records the result.
    pub(crate) fn finish(
        &mut self,
        (id, fence): (TaskId, Fence),
        outcome: &Outcome,
        metadata: &mut Metadata<'_>,
        step: &mut Step<'_>,
    ) -> Answer {
        let Some(stored) = self.records.get(&id) else {
            report_verdict(id, fence, false, step);
            return Answer::Refused(Refused::NotFound);
        };
        let (grant, fate, refusal) = {
            let record = stored.record();
            let refusal = if record.state().is_final() { Refused::Ended } else { stale_attempt_refusal(&record) };
            (record.grant(), record.fate(fence), refusal)
        };
        if let Some(grant) = grant.filter(|_| is_on(Bug::JudgesWithoutFence)) {
            self.judge(id, Assigned { fence, ..grant }, outcome, metadata, step);
            return Answer::Ok;
        }
        match fate {
            Some((_, AttemptVerdict::Held)) => {
                let grant = grant.filter(|grant| grant.fence == fence).expect("a held fence is that of the grant");
                self.judge(id, grant, outcome, metadata, step);
                return Answer::Ok;
            }
            // The outcome was recorded before, but the worker has not received the acknowledgement.
            Some((_, AttemptVerdict::Judged)) => {
                report_verdict(id, fence, true, step);
                return Answer::Ok;
            }
            Some((number, AttemptVerdict::TakenBack)) => {
                if let (Outcome::Done { effects, .. }, true) = (outcome, is_on(Bug::EffectsOfTheFenced)) {
                    let _ = metadata.perform(effects, step);
                }
                self.note_late(Attempt { task: id, number }, fence, step.time);
            }
            Some((_, AttemptVerdict::Refused)) | None => {}
        }
        report_verdict(id, fence, false, step);
        Answer::Refused(refusal)
    }

    /// Ends a task at the request of a client.
    pub(crate) fn cancel(&mut self, id: TaskId, reason: &str, step: &mut Step<'_>) -> Result<Answer, Refused> {
        let record = self.records.open(id, None)?;
        let grant = record.grant();
        if let Some(grant) = grant {
            record.set_fate(grant.fence, AttemptVerdict::TakenBack);
        }
        record.note(step.time, grant.map_or(0, |grant| grant.number), HistoryEvent::Cancelled);
        let state = TaskState::Cancelled { reason: kept_text(reason), at: step.time };
        let is_in_doubt = self.is_in_doubt(id);
        self.end(id, grant, state, Ender::Cluster(ProcessStatus::MayRun), step);
        // Retrying the job would submit this task again, although it may already have run. The mark `Replay` makes any
        // new task that repeats this one, as a replay or as a job's retry, wait for an operator's decision.
        if is_in_doubt && self.jobs.has(id) {
            self.mark_in_doubt(id, InDoubtMark::Replay);
        }
        self.view(id).map(|view| Answer::Task(Box::new(view))).ok_or(Refused::NotFound)
    }

    /// Ends a task that cannot succeed any more. If a worker runs it, it is told to stop.
    pub(in crate::tasks) fn give_up(&mut self, id: TaskId, message: String, step: &mut Step<'_>) {
        let record = self.records.open(id, None).expect("a plan belongs to a task that has not ended");
        let grant = record.grant();
        if let Some(grant) = grant {
            record.set_fate(grant.fence, AttemptVerdict::TakenBack);
        }
        record.note(step.time, grant.map_or(0, |grant| grant.number), HistoryEvent::Failed(kept_line(&message)));
        let state = if self.is_in_doubt(id) {
            TaskState::Lost { at: step.time }
        } else {
            TaskState::Failed { message, output: Bytes::new(), at: step.time }
        };
        self.end(id, grant, state, Ender::Cluster(ProcessStatus::MayRun), step);
    }

    /// Ends a pending task with a result that no attempt has returned.
    pub(in crate::tasks) fn end_with_result(&mut self, id: TaskId, output: Bytes, step: &mut Step<'_>) {
        self.records.open(id, None).expect("the task is pending").note(step.time, 0, HistoryEvent::Done);
        self.end(id, None, TaskState::Done { output, at: step.time }, Ender::Cluster(ProcessStatus::Over), step);
    }

    /// Returns true if the cluster, or the prefix of the task whose attempt ends, is too full to store a result.
    pub(in crate::tasks) fn lacks_room_for_results(&self, metadata: &Metadata<'_>) -> bool {
        self.records.sizes().charged > metadata.quota.with_results() || metadata.is_overdrawn
    }

    /// Returns true if the task is *in doubt*: it may have run in the original cluster, before a restore or a recovery.
    fn is_in_doubt(&self, id: TaskId) -> bool {
        let awaits_operator = self.in_doubt.is_held(id);
        awaits_operator || self.in_doubt.has(InDoubtMark::Attempt, id)
    }

    /// Applies the outcome of a live attempt: the task ends, waits for a retry, is suspended, or goes to another
    /// worker.
    fn judge(
        &mut self,
        id: TaskId,
        grant: Assigned,
        outcome: &Outcome,
        metadata: &mut Metadata<'_>,
        step: &mut Step<'_>,
    ) {
        report_verdict(id, grant.fence, true, step);
        let is_full = self.lacks_room_for_results(metadata);
        let is_overdue = self.plans.is_overdue(id, step.time);
        let record = self.records.open(id, None).expect("the caller has found it");
        record.set_fate(grant.fence, AttemptVerdict::Judged);

        // A success, a suspension and a decline return from inside this match. All other cases are failures, for which
        // it yields the error message, whether a retry is allowed, and the output to keep. A result that cannot be
        // stored allows no retry, because another attempt would produce the same result.
        let (message, retry, output) = match outcome {
            _ if is_overdue => ("its deadline has passed".into(), false, Bytes::new()),
            Outcome::Done { output, effects } => {
                let performed = if is_full && !output.is_empty() {
                    Err(NO_ROOM_FOR_RESULT.into())
                } else {
                    check_result(output, effects).and_then(|()| metadata.perform_at_end(effects, step))
                };
                let may_pause = record.options.has_steps() && record.spec().delivery != Delivery::AtMostOnce;
                match performed {
                    Ok(()) => {
                        record.note(step.time, grant.number, HistoryEvent::Done);
                        let state = TaskState::Done { output: output.clone(), at: step.time };
                        return self.end(id, Some(grant), state, Ender::Worker, step);
                    }
                    // The result cannot be stored, but the task is paused instead of failed. A failure would undo the
                    // steps of work that has succeeded.
                    Err(why) if may_pause && self.rules.pauses_at_refused_results() => {
                        return self.suspend(id, grant, &Suspension::Pause(StepPause::at_result(&why)), metadata, step);
                    }
                    Err(why) => (kept_text(&why), false, Bytes::new()),
                }
            }
            // An at-most-once task gets no further attempt in which it could resume.
            Outcome::Suspended(suspension) if record.spec().delivery == Delivery::AtMostOnce => {
                (kept_text(suspension.failure()), false, Bytes::new())
            }
            Outcome::Suspended(suspension) => {
                record.failures += u32::from(is_on(Bug::SuspensionsUseRetries));
                return self.suspend(id, grant, suspension, metadata, step);
            }
            Outcome::Declined { could_run, .. } => return self.decline(id, grant, *could_run, step),
            Outcome::Failed { message, retry, output } | Outcome::Faulted { message, retry, output, .. } => {
                let room = if is_full { 0 } else { MAX_VALUE };
                (kept_text(message), *retry, output.slice(..output.len().min(room)))
            }
        };

        // Record the failure. `kept_line` and `kept_text` shorten a message to the size that is stored.
        record.note(step.time, grant.number, HistoryEvent::Failed(kept_line(&message)));
        if let (Outcome::Faulted { cause, .. }, false) = (outcome, is_overdue) {
            // A command always ends with its process. For any other task, that is a crash.
            if *cause == FailureCause::Exited && record.spec().kind != EXEC && self.rules.records_crashes() {
                let options = record.options.with_facts(|facts| facts.has_crashed = true);
                self.records.set_options(id, options);
            }
            self.reports.note_failure(id, *cause);
        }
        self.fail(id, grant, retry, TaskState::Failed { message, output, at: step.time }, Ender::Worker, step);
    }

    /// Records that an outcome was refused because its attempt had been taken back. The task may have ended since then.
    fn note_late(&mut self, attempt: Attempt, fence: Fence, now: ClusterTime) {
        self.records.edit(attempt.task, |record| {
            record.set_fate(fence, AttemptVerdict::Refused);
            record.note(now, attempt.number, HistoryEvent::LateResultRefused(fence));
        });
        self.records.count_refused_result();
    }

    /// Returns the record of a task that has not ended.
    fn live_record(&self, id: TaskId) -> Result<Cow<'_, Record>, Refused> {
        let record = self.records.read(id).ok_or(Refused::NotFound)?;
        if record.state().is_final() { Err(Refused::Ended) } else { Ok(record) }
    }

    /// Revokes a live attempt. Depending on the cause and the delivery guarantee, the task runs again, fails or is
    /// lost.
    fn take_back(
        &mut self,
        id: TaskId,
        grant: Assigned,
        cause: ReleaseCause,
        process: ProcessStatus,
        step: &mut Step<'_>,
    ) {
        let is_in_doubt = self.in_doubt.has(InDoubtMark::Attempt, id);
        let record = self.records.open(id, None).expect("the caller has found it");
        record.set_fate(grant.fence, AttemptVerdict::TakenBack);
        record.note(step.time, grant.number, HistoryEvent::Released(cause));
        let (at, ender) = (step.time, Ender::Cluster(process));
        match (cause, record.spec().delivery) {
            // After a restore or a recovery, the original cluster may already have run the next attempt.
            _ if is_in_doubt => self.end(id, Some(grant), TaskState::Lost { at }, ender, step),
            (ReleaseCause::TimedOut, _) => {
                let message = format!("attempt {} ran longer than it may", record.attempt(&grant));
                self.fail(id, grant, true, TaskState::Failed { message, output: Bytes::new(), at }, ender, step);
            }
            // These causes count neither as a failure nor as a worker death, so the task is due again immediately.
            (ReleaseCause::HandedBack, _) | (ReleaseCause::NotHeld, Delivery::AtLeastOnce) => {
                self.wait(id, grant, at, process, step);
            }
            (_, Delivery::AtMostOnce) => self.end(id, Some(grant), TaskState::Lost { at }, ender, step),
            (ReleaseCause::Evidence | ReleaseCause::SessionEnded, Delivery::AtLeastOnce) => {
                record.deaths += 1;
                let deaths = record.deaths;
                // Workers die for many reasons, so the first few deaths use none of the task's retries.
                let costs_no_retry = AttemptLoss::Machine { deaths }.is_free();
                if costs_no_retry {
                    return self.wait(id, grant, at, process, step);
                }
                let message = format!("its worker died in {deaths} attempts");
                let state = TaskState::Failed { message, output: Bytes::new(), at };
                // A task that seems to kill its workers fails even if it has retries left.
                if is_poisonous(deaths, self.rules) {
                    return self.end(id, Some(grant), state, ender, step);
                }
                self.fail(id, grant, true, state, ender, step);
            }
        }
    }

    /// Handles a failed attempt: the task waits for its next attempt, or ends with `final_state`.
    fn fail(
        &mut self,
        id: TaskId,
        grant: Assigned,
        retry: bool,
        final_state: TaskState,
        ender: Ender,
        step: &mut Step<'_>,
    ) {
        let record = self.records.open(id, None).expect("the caller has found it");
        record.failures += 1;
        let policy = record.policy();
        if !retry || record.failures > policy.retries {
            return self.end(id, Some(grant), final_state, ender, step);
        }
        let backoff = policy.pause(record.attempt(&grant), record.failures);
        // The failed attempt may have asked for a specific delay.
        let wait = self.reports.notes_of(id).retry_after.unwrap_or(backoff);
        self.wait(id, grant, step.time + wait, ender.process(), step);
    }

    /// Makes a task pending after an attempt.
    pub(in crate::tasks) fn wait(
        &mut self,
        id: TaskId,
        grant: Assigned,
        not_before: ClusterTime,
        process: ProcessStatus,
        step: &mut Step<'_>,
    ) {
        // While the old attempt may still run, or is being undone, the next one has no start time (`NEVER`).
        let is_stopping = self.begin_stop((id, grant), process, not_before, step);
        let not_before = if is_stopping { ClusterTime::NEVER } else { self.undo_before_retry(id, not_before, step) };
        self.transit(id, TaskState::Pending { not_before });
        let failure_history = self.live_record(id).ok().and_then(|record| record.failure_history(&self.runners));
        let attempt = Attempt { task: id, number: grant.number };
        step.changes.push(ClusterChange::Pending { attempt, fence: grant.fence, not_before, failure_history });
        // `transit` has put the task into `returned`, the queue for further attempts, unless something holds it back,
        // such as a permit that it must take again. In that case, `HeldBack` tells the master not to place it yet.
        if !self.queues.returned().contains(&id) {
            step.changes.push(ClusterChange::HeldBack(id));
        }
    }

    /// Gives a task its final state, and starts everything that follows from that: its hook, its undo tasks and the
    /// cancellation of its children. `grant` is its live attempt, if it has one. `ClusterTime::NEVER` is passed
    /// wherever a function asks for the start time of the next attempt, because there will be none.
    pub(super) fn end(
        &mut self,
        id: TaskId,
        grant: Option<Assigned>,
        state: TaskState,
        ender: Ender,
        step: &mut Step<'_>,
    ) {
        let (has_result, is_dead) = (matches!(state, TaskState::Done { .. }), state.stage().is_dead());
        let by_worker = ender == Ender::Worker;
        // If workers do not confirm their stops, the first undo task of a revoked attempt is delayed by a fixed time.
        let needs_fixed_pause = !self.rules.awaits_stops() && !by_worker && !matches!(state, TaskState::Lost { .. });
        let undo_pause = if needs_fixed_pause { UNDO_PAUSE } else { Duration::ZERO };

        if let Some(grant) = grant {
            // If the handler may still run, the attempt enters `self.stopping` until it is known to have stopped.
            self.begin_stop((id, grant), ender.process(), ClusterTime::NEVER, step);
        }
        // Cancel the task's children, and mark it as closing if it must wait for them or for its undo tasks.
        self.begin_closing(id, has_result);
        self.transit(id, state);
        // If the task's steps are about to be undone, they need new idempotency keys for the case that they run again.
        self.retire_keys(id, step.time);
        let fence = grant.map(|grant| (grant.node, Attempt { task: id, number: grant.number }, grant.fence));
        step.changes.push(ClusterChange::Ended { task: id, fence, by_worker });

        // Start the tasks that follow from the outcome.
        if has_result {
            // Signals that are still queued start the next task with the same key.
            self.pass_on_signals(id, step);
        }
        if is_dead {
            // A *replay* runs a failed or lost task again. Suppose that this task is one, and that a client has
            // meanwhile submitted the same work under the original's idempotency key. That newer task is recorded as
            // the replay of this one, so that replaying this one does not run the work a second time.
            self.yield_to_resubmission(id);
            // Submit the task's failure hook, if it has one.
            self.report_death(id, step);
        }

        // Undo tasks must not start while the attempt is stopping. In that case they are submitted when it has stopped.
        if !self.stopping.has(id) {
            self.start_undo_after_end(id, has_result, grant.is_some(), undo_pause, step);
        }
    }

    /// Submits the undo task that is due after a task has ended, if there is one. `had_attempt` is true if the task had
    /// a live attempt when it ended. The first undo task of that attempt starts after `pause`.
    fn start_undo_after_end(
        &mut self,
        id: TaskId,
        has_result: bool,
        had_attempt: bool,
        pause: Duration,
        step: &mut Step<'_>,
    ) {
        // *Undo records* are the definitions of the undo tasks that the attempt has registered.
        if has_result && !is_on(Bug::UndoesResults) {
            // Nothing needs to be undone after a success, so drop the undo records and their in-doubt mark.
            self.undo.forget(id);
            self.in_doubt.settle_undo(id);
        } else if had_attempt && !self.workflows.is_closing(id) {
            // Case 1: the task has no result and is not closing. Submit its attempt's last undo record as a task.
            self.undo_next(id, ClusterTime::NEVER, pause, step);
        }
        // Case 2: the task is closing, which it may also be after a success. Once its children have stopped, this call
        // submits its next undo task or ends the closing. It does nothing for a task that is not closing.
        self.continue_closing(id, step);
        // Case 3, which can coincide with the others: the task is itself an undo task. The task whose work it undoes
        // gets its next undo task or attempt. This call does nothing for other tasks.
        self.follow_undo(id, step);
    }
}

/// Returns the refusal of a decision about an attempt that is not the current one.
fn stale_attempt_refusal(record: &Record) -> Refused {
    Refused::Conflict { current: Revision(record.grant().map_or(0, |grant| grant.fence.0)) }
}

/// Tells the master whether the outcome of an attempt was recorded or refused.
fn report_verdict(task: TaskId, fence: Fence, recorded: bool, step: &mut Step<'_>) {
    step.changes.push(ClusterChange::Judged { task, fence, recorded });
}
