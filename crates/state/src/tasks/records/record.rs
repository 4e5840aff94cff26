//! The record of one task: its description, its state, and the history of its attempts.
//!
//! Replicas compare their states by a hash. Each record has its own hash (`digest`), and the hashes of all records are
//! added up, so that a change only has to replace one term of the sum. The methods that change a record update only the
//! hashes of its parts. The caller then calls `seal`, which updates the record's hash and the sum.
//!
//! To save memory, most records are *packed*: they are kept in their encoded form. A `Record` is the unpacked form. One
//! that was just unpacked can be read, but needs `reopen` before it is changed.
//!
//! The *spec* is the task as it was submitted: its type, its input (`payload`), its idempotency key (`once_key`) and
//! its basic settings. The *options* hold further settings and facts. The *history* is the list of events that users
//! see, one *line* for each. `past` is a separate list, in which the verdict of a recent attempt is found by its
//! fencing token. A task of the kind `EXEC` runs a command. The history names only the node of each attempt, so some
//! methods take `runners`, which knows the external worker behind that node.
//!
//! Each part is hashed together with a `Tag`, which keeps different parts with equal bytes apart. `Tag::Standing` is
//! the tag of the task's state.
//!
//! # Invariants
//!
//! * The outcome of an attempt is decided once. After that, the attempt's fencing token has no effect.
//! * History, stored attempts and messages are bounded, however many attempts a task has.

mod command;
pub(in crate::tasks) mod endings;

use std::cmp::Reverse;
use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::access::EXEC;
use crate::bounds::{DEAD_KEEP, MAX_HISTORY, MAX_LINE, MAX_PAST, MAX_TEXT, MIN_KEEP, STANDARD_KEEP, TASK_BYTES, cut};
use crate::digest::{Sum, Tag, fingerprint};
use crate::migration::Rules;
use crate::tasks::definition::policy::AttemptPolicy;
use crate::tasks::features::runners::Runners;
use crate::types::{Attempt, ClusterTime, Fence, Revision, TaskId};
use crate::wire::MAX_VALUE;
use crate::{
    Assigned, FailureHistory, HistoryEvent, HistoryLine, LiveTask, Options, PackedOptions, QueuePosition, Requirements,
    Site, TaskSpec, TaskState, TaskView,
};

/// The record of one task.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Record {
    id: TaskId,
    spec: Arc<TaskSpec>,
    state: TaskState,
    /// The revision of its submission.
    recorded: Revision,
    submitted: ClusterTime,
    /// Number of attempts granted.
    pub(in crate::tasks) attempts: u32,
    /// Attempts that failed or timed out. They count as used retries.
    pub(in crate::tasks) failures: u32,
    /// Attempts whose worker died. From the third on, they are failures, too.
    pub(in crate::tasks) deaths: u32,
    /// The last attempts, oldest first.
    past: VecDeque<Past>,
    history: VecDeque<HistoryLine>,
    /// Number of history lines ever written, including removed ones.
    lines: u64,
    /// The options. They are encoded after the record, and only if there are any, so that other records keep their
    /// encoding.
    #[serde(skip)]
    pub(in crate::tasks) options: PackedOptions,
    // Hashes of the parts that are long or rarely change, so that a change does not hash the whole record again.
    #[serde(skip)]
    spec_digest: u64,
    #[serde(skip)]
    state_digest: u64,
    #[serde(skip)]
    history_digest: Sum,
    #[serde(skip)]
    digest: u64,
}

/// An attempt that the record remembers. It is found by its fencing token.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Past {
    number: u32,
    fence: Fence,
    fate: AttemptVerdict,
}

/// The status of an attempt's outcome. Fields and methods call it the attempt's `fate`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::tasks) enum AttemptVerdict {
    /// The attempt is live: its worker may run it and report an outcome.
    Held,
    /// Its outcome was recorded.
    Judged,
    /// The attempt was taken back, and no outcome has arrived since.
    TakenBack,
    /// The attempt was taken back, and a later outcome was refused.
    Refused,
}

impl Record {
    /// Returns the record of a new task, which is pending.
    pub(in crate::tasks) fn new(
        id: TaskId,
        spec: &TaskSpec,
        options: PackedOptions,
        recorded: Revision,
        now: ClusterTime,
    ) -> Self {
        let state = TaskState::Pending { not_before: now };
        Self {
            id,
            spec: Arc::new(spec.clone()),
            spec_digest: fingerprint(Tag::Spec, spec),
            state_digest: fingerprint(Tag::Standing, &state),
            state,
            recorded,
            submitted: now,
            attempts: 0,
            failures: 0,
            deaths: 0,
            past: VecDeque::new(),
            history: VecDeque::new(),
            lines: 0,
            options,
            history_digest: Sum::default(),
            digest: 0,
        }
    }

    /// Sets the state of the task and returns the previous one.
    pub(in crate::tasks) fn set_state(&mut self, state: TaskState, rules: Rules) -> TaskState {
        if matches!(state, TaskState::Done { .. }) && self.options.job().is_none() {
            if self.spec.kind == EXEC && rules.keeps_start_of_commands() {
                self.keep_input_start();
            }
            // The input of a successful task is never needed again. The input of a failed task is kept, because the
            // task may be replayed. So is the input of a job's member, for a retry, and for comparison if a client
            // sends that member again.
            self.set_input(Bytes::new());
            self.options.clear_headers();
        }
        self.state_digest = fingerprint(Tag::Standing, &state);
        std::mem::replace(&mut self.state, state)
    }

    /// Replaces the input.
    pub(in crate::tasks) fn set_input(&mut self, input: Bytes) {
        Arc::make_mut(&mut self.spec).payload = input;
        self.spec_digest = fingerprint(Tag::Spec, &*self.spec);
    }

    /// Sets the retention period: the time for which the record stays after the task has finished.
    pub(in crate::tasks) fn keep_for(&mut self, keep: Duration) {
        let spec = Arc::make_mut(&mut self.spec);
        spec.keep = keep;
        self.spec_digest = fingerprint(Tag::Spec, spec);
    }

    /// Makes it an at-most-once task, which has no retries.
    pub(in crate::tasks) fn set_at_most_once(&mut self) {
        let spec = Arc::make_mut(&mut self.spec);
        (spec.delivery, spec.retries) = (crate::Delivery::AtMostOnce, 0);
        self.spec_digest = fingerprint(Tag::Spec, spec);
    }

    /// Replaces the priority.
    pub(in crate::tasks) fn set_priority(&mut self, priority: i32) {
        Arc::make_mut(&mut self.spec).priority = priority;
        self.spec_digest = fingerprint(Tag::Spec, &*self.spec);
    }

    /// Stores a new attempt.
    pub(in crate::tasks) fn remember(&mut self, number: u32, fence: Fence) {
        if self.past.len() == MAX_PAST {
            self.past.pop_front();
        }
        self.past.push_back(Past { number, fence, fate: AttemptVerdict::Held });
    }

    /// Sets the verdict of an attempt.
    pub(in crate::tasks) fn set_fate(&mut self, fence: Fence, fate: AttemptVerdict) {
        if let Some(past) = self.past.iter_mut().rev().find(|past| past.fence == fence) {
            past.fate = fate;
        }
    }

    /// Adds a line to the history.
    pub(in crate::tasks) fn note(&mut self, at: ClusterTime, attempt: u32, what: HistoryEvent) {
        if self.history.len() == MAX_HISTORY
            && let Some(oldest) = self.history.pop_front()
        {
            self.history_digest.remove(self.line_digest(self.lines - MAX_HISTORY as u64, &oldest));
        }
        let line = HistoryLine { at, attempt, what };
        self.history_digest.add(self.line_digest(self.lines, &line));
        self.history.push_back(line);
        self.lines += 1;
    }

    /// Returns the position of the history line that blames the loss of an attempt on the death of its worker.
    pub(in crate::tasks) fn death_line(&self, fence: Fence) -> Option<usize> {
        use crate::ReleaseCause::{Evidence, SessionEnded};
        let (number, _) = self.fate(fence)?;
        let is_death = |line: &HistoryLine| matches!(line.what, HistoryEvent::Released(Evidence | SessionEnded));
        self.history.iter().rposition(|line| line.attempt == number && is_death(line))
    }

    /// Replaces the event of the history line at this position.
    pub(in crate::tasks) fn correct_line(&mut self, position: usize, what: HistoryEvent) {
        self.history[position].what = what;
        let digest = self.digest;
        self.reopen();
        // `reopen` has also replaced the record's hash. The old one is put back, because `seal` must subtract it from
        // the sum of all records.
        self.digest = digest;
    }

    /// Updates the record's hash after a change, in the record and in the sum.
    pub(in crate::tasks) fn seal(&mut self, sum: &mut Sum) {
        sum.remove(self.digest);
        self.digest = self.fingerprint();
        sum.add(self.digest);
    }

    /// Sets the hash of a record that was unpacked. The hashes of its parts are still missing; `reopen` computes them
    /// before a change.
    pub(in crate::tasks) fn sealed(self, digest: u64) -> Self {
        Self { digest, ..self }
    }

    /// Prepares an unpacked record for a change: computes the hashes of its parts.
    pub(in crate::tasks) fn reopen(&mut self) {
        self.rehash(self.lines - self.history.len() as u64);
    }

    /// Completes a record from a snapshot image: adds its options and its input, if that was a separate record, and
    /// computes the hashes of its parts. Returns `None` if the record is invalid.
    pub(in crate::tasks) fn restored(
        record: Arc<Self>,
        options: PackedOptions,
        payload: Option<Bytes>,
    ) -> Option<Self> {
        let mut record = Self { options, ..Arc::unwrap_or_clone(record) };
        if let Some(payload) = payload {
            Arc::make_mut(&mut record.spec).payload = payload;
        }
        record.rehash(record.lines.checked_sub(record.history.len() as u64)?);
        // The record is not part of the sum yet, so the next `seal` must subtract nothing.
        record.digest = 0;
        let is_sound = (record.state.is_final() || !record.options.is_retained_for_replay())
            && record.history.len() <= MAX_HISTORY
            && record.past.len() <= MAX_PAST
            && record.options.check().is_ok();
        is_sound.then_some(record)
    }

    /// Returns the record for a snapshot image. The input is separate if the record would be too large for a message.
    pub(in crate::tasks) fn parts(self: Arc<Self>) -> (Option<Bytes>, Arc<Self>) {
        if self.content_bytes() <= MAX_VALUE {
            return (None, self);
        }
        let mut rest = Arc::unwrap_or_clone(self);
        let payload = std::mem::take(&mut Arc::make_mut(&mut rest.spec).payload);
        (Some(payload), Arc::new(rest))
    }

    /// Returns the task's id.
    pub(in crate::tasks) fn id(&self) -> TaskId {
        self.id
    }

    /// Returns the task as its submitter described it.
    pub(in crate::tasks) fn spec(&self) -> &TaskSpec {
        &self.spec
    }

    /// Returns the part of its input that lists show.
    pub(in crate::tasks) fn input_start(&self) -> Option<Box<[u8]>> {
        let input = &self.spec.payload[..];
        let shown = if self.spec.kind == EXEC { command::words(input)? } else { input };
        shown.chunks(MAX_LINE).next().map(Box::from)
    }

    /// Returns the schedule that has submitted it.
    pub(in crate::tasks) fn schedule(&self) -> Option<&str> {
        self.options.schedule_for(self.spec.once_key.as_deref())
    }

    /// Returns its idempotency key, unless the key is free again. That is the case once a record is *retained for
    /// replay*, which means that it stays beyond its retention period (see `life/expiry`).
    pub(in crate::tasks) fn taken_key(&self) -> Option<&str> {
        self.spec.once_key.as_deref().filter(|_| !self.options.is_retained_for_replay())
    }

    /// Returns the idempotency key of the original submission. For a replay or a retry, this is the key of the first
    /// task.
    pub(in crate::tasks) fn key_of_work(&self) -> Option<&str> {
        // `origin` describes the first task, and is set only in a replay or a retry.
        self.options.origin().map_or(&self.spec.once_key, |first| &first.once_key).as_deref()
    }

    /// Returns true if the task has the same kind and the same input as `other`.
    pub(in crate::tasks) fn has_work_of(&self, other: &TaskSpec) -> bool {
        self.spec.kind == other.kind && self.spec.payload == other.payload
    }

    /// Returns the options of the task.
    pub(in crate::tasks) fn options(&self) -> Options {
        self.options.unpack_for(&self.spec.kind, self.spec.once_key.as_deref())
    }

    /// Returns the policy for its attempts.
    pub(in crate::tasks) fn policy(&self) -> AttemptPolicy {
        AttemptPolicy::of(&self.spec, &self.options.unpack())
    }

    /// Returns the tenant of the task, if it has one. An old record has it in a label.
    pub(in crate::tasks) fn tenant(&self) -> Option<&str> {
        self.options.tenant().or_else(|| crate::migration::labelled_tenant(&self.spec))
    }

    /// Returns what the task needs for its first attempt.
    pub(in crate::tasks) fn requirements(&self) -> Requirements {
        Requirements::of(&self.spec).with_options(&self.options)
    }

    /// Returns its position in the queue for its requirements.
    pub(in crate::tasks) fn queue_position(&self) -> QueuePosition {
        (Reverse(self.spec.priority), self.id)
    }

    /// Returns the time of its submission.
    pub(in crate::tasks) fn submitted(&self) -> ClusterTime {
        self.submitted
    }

    /// Returns the state of the task.
    pub(in crate::tasks) fn state(&self) -> &TaskState {
        &self.state
    }

    /// Returns the time at which the task ended, if it has.
    pub(in crate::tasks) fn ended(&self) -> Option<ClusterTime> {
        match self.state {
            TaskState::Pending { .. } | TaskState::Assigned { .. } => None,
            TaskState::Done { at, .. }
            | TaskState::Failed { at, .. }
            | TaskState::Cancelled { at, .. }
            | TaskState::Lost { at } => Some(at),
        }
    }

    /// Returns the time at which the record expires, if the task has ended.
    pub(in crate::tasks) fn expires_at(&self) -> Option<ClusterTime> {
        let ended = self.ended()?;
        let retention = if self.options.is_retained_for_replay() { DEAD_KEEP } else { self.spec.keep.max(MIN_KEEP) };
        Some(ended + retention)
    }

    /// Returns true unless its submitter has chosen a retention period.
    pub(in crate::tasks) fn has_default_keep(&self) -> bool {
        // A submitter may have chosen exactly the standard period, which only the option `has_chosen_keep` shows.
        self.spec.keep == STANDARD_KEEP && !self.options.has_chosen_keep()
    }

    /// Returns the number and the verdict of the attempt with this fencing token, if it is still stored.
    pub(in crate::tasks) fn fate(&self, fence: Fence) -> Option<(u32, AttemptVerdict)> {
        self.past.iter().rev().find(|past| past.fence == fence).map(|past| (past.number, past.fate))
    }

    /// Returns the live grant, if there is one.
    pub(in crate::tasks) fn grant(&self) -> Option<Assigned> {
        match self.state {
            TaskState::Assigned { number, fence, node, session, since } => {
                Some(Assigned { number, fence, node, session, since })
            }
            _ => None,
        }
    }

    /// Returns the attempt that belongs to a grant of this task.
    pub(in crate::tasks) fn attempt(&self, grant: &Assigned) -> Attempt {
        Attempt { task: self.id, number: grant.number }
    }

    /// Returns the record's hash after its last change.
    pub(in crate::tasks) fn digest(&self) -> u64 {
        self.digest
    }

    /// Returns the size that the record counts for while it is not packed, in bytes.
    pub(in crate::tasks) fn weight(&self) -> u64 {
        spec_weight(&self.spec) + (self.options.size() + self.outcome_bytes()) as u64
    }

    /// Returns the size of its input and outcome, in bytes.
    pub(in crate::tasks) fn content_bytes(&self) -> usize {
        self.spec.payload.len() + self.outcome_bytes()
    }

    /// Returns true if the task belongs to the backlog: it has not ended, or its record is stored only for the minimum
    /// time. See the [module](super).
    pub(in crate::tasks) fn is_backlog(&self) -> bool {
        !self.state.is_final() || self.spec.keep <= MIN_KEEP
    }

    /// Returns an upper bound of the task's size in an answer, in bytes; never zero.
    pub(in crate::tasks) fn shown_bytes(&self) -> usize {
        let line = |line: &HistoryLine| match &line.what {
            HistoryEvent::Failed(why) => LINE_BYTES + why.len(),
            _ => LINE_BYTES,
        };
        let names = self.spec.kind.len() + self.spec.once_key.as_ref().map_or(0, String::len);
        TASK_BYTES as usize + names + self.outcome_bytes() + self.history.iter().map(line).sum::<usize>()
    }

    /// Returns the earliest time of the next attempt, if the task is pending.
    pub(in crate::tasks) fn not_before(&self) -> ClusterTime {
        match self.state {
            TaskState::Pending { not_before } => not_before,
            _ => ClusterTime(0),
        }
    }

    /// Returns the task as the master sees it.
    pub(in crate::tasks) fn for_master(&self, runners: &Runners) -> LiveTask {
        LiveTask {
            id: self.id,
            spec: self.spec_in_force(),
            options: self.options.clone(),
            attempts: self.attempts,
            not_before: self.not_before(),
            assigned: self.grant(),
            failure_history: self.failure_history(runners),
        }
    }

    /// Returns true if the master has revoked the last attempt at its time limit.
    pub(in crate::tasks) fn has_timed_out(&self) -> bool {
        let last = self.history.iter().rfind(|line| !matches!(line.what, HistoryEvent::LateResultRefused(_)));
        last.is_some_and(|line| line.what == HistoryEvent::Released(crate::ReleaseCause::TimedOut))
    }

    /// Returns the declines and failures of earlier attempts, if there were any.
    pub(in crate::tasks) fn failure_history(&self, runners: &Runners) -> Option<Box<FailureHistory>> {
        let mut failure_history = self.recent_failures(runners);
        if !self.options.declines().is_empty() {
            let failure_history = failure_history.get_or_insert_default();
            failure_history.declines = self.options.declines().to_vec();
            failure_history.was_suspended = self.was_suspended();
        }
        failure_history
    }

    /// Returns true if the last attempt that has ended was suspended.
    fn was_suspended(&self) -> bool {
        let live = self.grant().map(|grant| grant.number);
        let mut lines = self.history.iter().filter(|line| Some(line.attempt) != live);
        // A suspension writes no history line, so the attempt's grant is then its last line.
        let last = lines.rfind(|line| !matches!(line.what, HistoryEvent::LateResultRefused(_)));
        last.is_some_and(|line| matches!(line.what, HistoryEvent::Assigned(_)))
    }

    /// Returns the failures of earlier attempts, if there were any since the last stored step.
    fn recent_failures(&self, runners: &Runners) -> Option<Box<FailureHistory>> {
        // A task with steps whose counts are both zero has not failed since its last stored step, so older failures in
        // its history do not count.
        let has_progressed = self.options.has_steps() && (self.failures, self.deaths) == (0, 0);
        if self.attempts == 0 || has_progressed {
            return None;
        }
        FailureHistory::of(self.failures, self.deaths, &self.history, |attempt, node| Site {
            worker: runners.worker_of(self.id, attempt).unwrap_or(node),
            gpus: self.options.gpus_of(attempt),
        })
    }

    /// Returns true if the attempt before the live one was suspended.
    pub(in crate::tasks) fn has_woken(&self) -> bool {
        let mut lines =
            self.history.iter().rev().filter(|line| !matches!(line.what, HistoryEvent::LateResultRefused(_)));
        // A suspension writes no history line. So the line before the live attempt's grant is then another grant.
        lines.nth(1).is_some_and(|line| matches!(line.what, HistoryEvent::Assigned(_)))
    }

    /// Returns the task as users see it.
    pub(in crate::tasks) fn view(&self) -> TaskView {
        TaskView {
            id: self.id,
            kind: self.spec.kind.clone(),
            state: self.state.clone(),
            attempts: self.attempts,
            once_key: self.spec.once_key.clone(),
            submitted: self.submitted,
            history: self.history.iter().cloned().collect(),
        }
    }

    /// Returns the spec with the retries, the timeout and the backoff that actually apply. They can differ from the
    /// submitted ones if the last worker has declared defaults, or if this is the undo task of a step.
    fn spec_in_force(&self) -> Arc<TaskSpec> {
        if self.options.defaults().is_none() && !self.options.undoes_step() {
            return self.spec.clone();
        }
        let AttemptPolicy { retries, timeout, backoff, .. } = self.policy();
        Arc::new(TaskSpec { retries, timeout, backoff, ..self.spec().clone() })
    }

    /// Copies the beginning of a command line to the options before the input is dropped. All commands have the same
    /// task type, so lists could otherwise not show what has run.
    fn keep_input_start(&mut self) {
        self.options = self.options.with_facts(|facts| facts.input_start = self.input_start());
    }

    fn outcome_bytes(&self) -> usize {
        match &self.state {
            TaskState::Done { output, .. } => output.len(),
            TaskState::Failed { message, output, .. } => message.len() + output.len(),
            TaskState::Cancelled { reason, .. } => reason.len(),
            TaskState::Pending { .. } | TaskState::Assigned { .. } | TaskState::Lost { .. } => 0,
        }
    }

    fn fingerprint(&self) -> u64 {
        let counts = (self.attempts, self.failures, self.deaths, self.lines);
        let parts = (self.spec_digest, self.state_digest, self.history_digest.value());
        let options = if self.options.is_empty() { 0 } else { fingerprint(Tag::Options, &(self.id, &self.options)) };
        fingerprint(Tag::Task, &(self.id, self.recorded, self.submitted, counts, &self.past, parts))
            .wrapping_add(options)
    }

    /// Computes every hash again. `first` is the number of the oldest stored line of the history.
    fn rehash(&mut self, first: u64) {
        self.spec_digest = fingerprint(Tag::Spec, &*self.spec);
        self.state_digest = fingerprint(Tag::Standing, &self.state);
        self.history_digest = Sum::default();
        for (number, line) in (first..).zip(&self.history) {
            self.history_digest.add(self.line_digest(number, line));
        }
        self.digest = self.fingerprint();
    }

    fn line_digest(&self, number: u64, line: &HistoryLine) -> u64 {
        fingerprint(Tag::Line, &(number, line))
    }
}

/// Returns the size that an unpacked task without an outcome counts for, in bytes.
pub(in crate::tasks) fn spec_weight(spec: &TaskSpec) -> u64 {
    // The idempotency key counts twice, because the index of idempotency keys has a copy.
    let once = spec.once_key.as_ref().map_or(0, |key| 2 * key.len());
    let needs: usize = spec.needs.iter().map(|(name, value)| name.len() + value.len()).sum();
    TASK_BYTES + (spec.kind.len() + spec.payload.len() + once + needs) as u64
}

/// The greatest size of a history line in addition to its text, in bytes.
const LINE_BYTES: usize = 40;

/// Truncates the text of a message or reason to the length that a record can store.
pub(in crate::tasks) fn kept_text(text: &str) -> String {
    cut(text, MAX_TEXT).into()
}

/// Truncates a string to the length that a history line can store.
pub(in crate::tasks) fn kept_line(text: &str) -> String {
    cut(text, MAX_LINE).into()
}

impl Record {
    /// Returns the same record with all hashes computed again from the content.
    #[inline]
    pub(in crate::tasks) fn rehashed(&self) -> Self {
        assert!(self.history.len() <= MAX_HISTORY && self.past.len() <= MAX_PAST);
        let mut fresh = self.clone();
        fresh.reopen();
        fresh
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wire;

    #[test]
    fn a_task_takes_no_more_room_where_it_is_shown_than_is_reckoned_with() {
        let spec = TaskSpec { once_key: Some("k".repeat(300)), ..TaskSpec::new("kind".repeat(60), "input") };
        let far = ClusterTime(u64::MAX);
        let mut record = Record::new(TaskId(u64::MAX), &spec, PackedOptions::default(), Revision(1), far);
        for number in 0..MAX_HISTORY as u32 {
            let why = HistoryEvent::Failed("w".repeat(MAX_LINE));
            record.note(
                far,
                u32::MAX - number,
                if number % 2 == 0 { why } else { HistoryEvent::LateResultRefused(Fence(u64::MAX)) },
            );
            let shown = wire::encode(&record.view(), wire::MAX_MESSAGE).unwrap();
            assert!(shown.len() <= record.shown_bytes());
        }
    }
}
