//! The steps that a handler awaits concurrently, and the order in which they return.
//!
//! Suppose that a handler races a signal against a timer, and the timer wins. Later the signal arrives, too, and the
//! task runs again. Now both steps have a stored outcome, but the timer must win again, or the handler would take
//! another branch. So the cluster numbers the steps in the order in which they end (the *number* of a step is its
//! `end_order`), and each attempt returns them in that order.
//!
//! `OpenSteps` keeps the books for that, and the driver (`steps::driver`), which polls the handler, acts on them:
//!
//! 1. The handler reaches a step. `enter` *opens* it, and gives it a ticket that identifies it within the attempt.
//! 2. Even if the step has its outcome, it does not return yet. The driver waits until the handler is *at rest*: it has
//!    reacted to the last outcome, and only waits.
//! 3. `next` chooses the open step that has ended first, and `proceed` wakes it. It is now this step's *turn*.
//! 4. The step returns to the handler, and `leave` removes it.
//!
//! New work begins only when no open step has an outcome, so the loser of a race is dropped before it can run again.
//! A *start* is a step that only returns a handle, for example to a timer. It has no outcome to order, so it returns
//! ahead of all others.
//!
//! Read `StepPhase` and `next` first. The methods above `next` mostly record or report the facts that it uses.
//!
//! # Three complications
//!
//! **Added steps.** Suppose that the code was `a; b` when both steps were stored, and is `a; patched; b` after a
//! deployment. `b` is next in the stored order, but the handler can reach it only through the new patch. So the patch
//! goes first, although it has no outcome or a newer one. Otherwise a concurrent branch would overtake `b`.
//! `is_added_before` recognises this.
//!
//! **Held steps.** A step that has lost a race in an earlier attempt is *held*: it may neither begin nor return, so
//! that it loses again. `races` knows the losers.
//!
//! **Steps that are not polled.** A handler may keep a step's future without polling it, as a buffered stream does.
//! Giving the turn to such a step would block all others. So a *roll call* wakes the steps, and counts for each one the
//! wake-ups that no poll has followed.
//!
//! # Invariants
//!
//! * Waits for the same signal begin one after the other, so they take the signals in the order of their opening.
//! * The first attempt follows the same rule as all later ones.
//! * A step that the handler keeps without polling it blocks no other step's turn.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::task::Waker;

use tenure_protocol::ClusterTime;
use tenure_state::StepRecord;

use crate::handler::races::Races;

/// The steps that have begun in an attempt and have not returned.
#[derive(Default)]
pub(crate) struct OpenSteps {
    steps: BTreeMap<StepTicket, OpenStep>,
    /// The ticket of the step that was opened last.
    newest: StepTicket,
    /// The value of `newest` when a step last returned. If a step up to this ticket is still open, another step has
    /// returned while it was open.
    newest_at_return: StepTicket,
    /// Like `newest_at_return`, but the return of a start does not count. Only the steps up to this ticket can have
    /// lost a race to the last outcome.
    newest_at_outcome: StepTicket,
    /// True if the order of the step that returned last is stored.
    is_order_stored: bool,
    /// True from the return of a step until the handler is at rest.
    is_reacting: bool,
    /// The number of times that a step has been opened or has returned. It shows whether the handler has made progress.
    changes: u64,
    /// The number of the last step that has returned in the stored order.
    last_end: u32,
    /// The stored order of the ends.
    ends: EndOrder,
    /// The winners and losers of races, in earlier attempts and in this one.
    pub(crate) races: Races,
}

/// The [`StepRecord::end_order`] of the steps, as far as the attempt knows them.
#[derive(Default)]
struct EndOrder {
    /// The end of each step that has a number, by the step's name.
    by_name: HashMap<String, StepEndMark>,
    /// The numbers of the stored steps that the attempt has not reached.
    unreached: BTreeSet<u32>,
    /// True if the handler may skip stored steps because of a checkpoint, so that an unreached step does not indicate
    /// an added step.
    has_checkpoint: bool,
    /// The attempt knows the steps with all numbers up to this one. For example, if it knows the numbers 1, 2 and 4,
    /// this is 2, and `scattered` contains 4.
    complete: u32,
    /// The known numbers above `complete`. A number that is still unknown separates them from it.
    scattered: BTreeSet<u32>,
}

/// The number and the time of the end of a step.
#[derive(Clone, Copy, Default)]
struct StepEndMark {
    order: u32,
    time: Option<ClusterTime>,
}

/// The position of a step in the order in which the steps of an attempt began, counted from 1.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct StepTicket(u64);

struct OpenStep {
    name: String,
    phase: StepPhase,
    /// True if the step returns without an outcome, like the start of a timer. Such steps go first.
    is_start: bool,
    /// The number of the last step that had returned in the stored order when this one was opened.
    opened_after: u32,
    /// The time at which an earlier attempt began the step. It is `NEVER` if no attempt did, and zero if the time is
    /// unknown.
    began: ClusterTime,
    /// The names of the events, such as signals, for which the step will wait. The list is emptied when the cluster has
    /// recorded the wait.
    unsent_sources: Vec<String>,
    waker: Waker,
    /// The step's record from the read that has ended its wait, until `take_ready` takes it.
    ready: Option<Box<StepRecord>>,
    /// The number of roll calls since the handler last polled it.
    missed_roll_calls: u8,
    /// The value of `changes` when the step was last woken because other steps were waiting for it.
    woken_at_change: u64,
}

/// The state of an open step.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum StepPhase {
    /// Its code or a request runs.
    Active,
    /// It has no outcome, and waits for the permission to begin.
    Beginning,
    /// It has its outcome, and waits for its turn.
    Returning,
    /// It waits until a read shows that it has ended in the cluster, like a sleep or a wait for a signal.
    Parked,
    /// Its code has failed, and it waits for the next try. That needs a new attempt, because the code is an `FnOnce`.
    Deferred,
    /// The attempt has been halted, so it is about to end, and need not wait for this step.
    Halted,
}

/// The action that the driver takes next for a handler that is at rest.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum NextStepEvent {
    /// This step returns. The number is its position in the stored order, or zero if its order is not stored or the
    /// step was added.
    Return(StepTicket, u32),
    /// The steps without an outcome begin.
    Begin,
    /// This step goes first, but still has work to do.
    Await(StepTicket),
    /// Another step has ended before the one that could return, and the attempt must learn which one.
    Read,
    /// This step is held, and nothing but waits can come before it.
    Held(StepTicket),
    /// No step waits for its turn.
    Nothing,
}

impl OpenSteps {
    /// Opens a step, and returns its ticket.
    pub(crate) fn enter(&mut self, name: &str, is_start: bool) -> StepTicket {
        self.newest.0 += 1;
        self.changes += 1;
        let (name, waker, phase) = (name.to_owned(), Waker::noop().clone(), StepPhase::Active);
        let (opened_after, began) = (self.last_end, ClusterTime::NEVER);
        let step = OpenStep {
            name,
            phase,
            is_start,
            opened_after,
            began,
            unsent_sources: Vec::new(),
            waker,
            ready: None,
            missed_roll_calls: 0,
            woken_at_change: 0,
        };
        self.steps.insert(self.newest, step);
        self.newest
    }

    /// Notes the steps that were stored before this attempt.
    pub(crate) fn note_unreached<'a>(&mut self, stored: impl Iterator<Item = &'a StepRecord>) {
        self.ends.unreached = stored.map(|record| record.end_order).filter(|order| *order > 0).collect();
    }

    /// Notes that the handler has reached a stored step.
    pub(crate) fn note_reached(&mut self, ticket: StepTicket, stored: &StepRecord) {
        self.ends.unreached.remove(&stored.end_order);
        // If an attempt has changed the step but no time is stored, the step began at an unknown time, which is zero.
        let began = stored.began.or((stored.attempt > 0).then_some(ClusterTime(0)));
        self.steps.entry(ticket).and_modify(|step| step.began = began.unwrap_or(ClusterTime::NEVER));
    }

    /// Sets the names for which a step is about to wait. The list is empty once the wait has begun.
    pub(crate) fn set_unsent_sources(&mut self, ticket: StepTicket, sources: Vec<String>) {
        self.steps.entry(ticket).and_modify(|step| step.unsent_sources = sources);
    }

    /// Notes whether the handler has read or stored a checkpoint.
    pub(crate) fn note_checkpoint(&mut self, has_checkpoint: bool) {
        self.ends.has_checkpoint = has_checkpoint;
        self.races.note_checkpoint(has_checkpoint);
    }

    /// Forgets the end of a wait that is withdrawn, which means that it gives its signal back.
    pub(crate) fn forget_end(&mut self, name: &str) {
        if let Some(end) = self.ends.by_name.remove(name) {
            self.ends.unreached.remove(&end.order);
        }
    }

    /// Returns true if a stored step that the attempt has not reached has ended before the step with this number.
    pub(crate) fn lacks_end_before(&self, order: u32) -> bool {
        self.ends.unreached.first().is_some_and(|first| *first < order)
    }

    /// Removes a step that returns to the handler.
    pub(crate) fn leave(&mut self, ticket: StepTicket) {
        match self.steps.remove(&ticket) {
            Some(step) if step.is_start => self.races.note_start(step.name),
            Some(step) => {
                (self.is_order_stored, self.newest_at_outcome) =
                    (self.ends.by_name.contains_key(&step.name), self.newest);
                self.races.note_return(step.name);
            }
            None => {}
        }
        (self.newest_at_return, self.is_reacting) = (self.newest, true);
        self.changes += 1;
    }

    /// Notes that the handler has dropped this step in reaction to the last outcome.
    pub(crate) fn note_loser(&mut self, ticket: StepTicket) {
        if let Some(step) = self.steps.get(&ticket).filter(|step| ticket <= self.newest_at_outcome && !step.is_start) {
            self.races.note_loser(&step.name);
        }
    }

    /// Notes that this step returns to a handler that may be busy outside of steps. Suppose that the step has won a
    /// race in an earlier attempt, and the loser's branch is still doing other work before its step. If the loser is
    /// not open, the handler is not required to repeat that race.
    pub(crate) fn note_busy_return(&mut self, ticket: StepTicket) {
        let steps = &self.steps;
        if let Some(winner) = steps.get(&ticket) {
            self.races.waive_unless_open(&winner.name, |loser| steps.values().any(|step| step.name == loser));
        }
    }

    /// Removes a step without counting that as a return, unlike `leave`.
    pub(crate) fn remove(&mut self, ticket: StepTicket) {
        self.steps.remove(&ticket);
    }

    pub(crate) fn newest(&self) -> StepTicket {
        self.newest
    }

    pub(crate) fn changes(&self) -> u64 {
        self.changes
    }

    /// Returns true if the handler drops this step because of the outcome of another one, and not because a timeout
    /// outside of the steps has expired.
    pub(crate) fn has_lost_race(&self, ticket: StepTicket) -> bool {
        let was_overtaken = ticket <= self.newest_at_return;
        was_overtaken && (self.is_reacting || self.steps.get(&ticket).is_some_and(|it| !it.is_polled()))
    }

    /// Returns true if the cluster has stored the order of the step that returned last, so that every attempt gets its
    /// outcome at the same point.
    pub(crate) fn is_order_stored(&self) -> bool {
        self.is_order_stored
    }

    pub(crate) fn name(&self, ticket: StepTicket) -> String {
        self.steps.get(&ticket).map(|step| step.name.clone()).unwrap_or_default()
    }

    /// Returns the name of another open step.
    pub(crate) fn sibling_of(&self, ticket: StepTicket) -> Option<String> {
        self.steps.iter().find(|(other, _)| **other != ticket).map(|(_, step)| step.name.clone())
    }

    pub(crate) fn phase(&self, ticket: StepTicket) -> Option<StepPhase> {
        self.steps.get(&ticket).map(|step| step.phase)
    }

    pub(crate) fn set_phase(&mut self, ticket: StepTicket, phase: StepPhase) {
        self.steps.entry(ticket).and_modify(|step| step.phase = phase);
    }

    /// Notes that the handler has polled a step, which answers all roll calls so far.
    pub(crate) fn note_poll(&mut self, ticket: StepTicket, waker: &Waker) {
        if let Some(step) = self.steps.get_mut(&ticket) {
            step.waker.clone_from(waker);
            step.missed_roll_calls = 0;
        }
    }

    /// Wakes all steps, to find those that the handler keeps without polling them, as in a buffered stream.
    pub(crate) fn call_roll(&mut self) {
        self.steps.values_mut().for_each(OpenStep::wake_for_roll_call);
    }

    /// Returns true if a step is active, and the handler polls it.
    pub(crate) fn has_active(&self) -> bool {
        self.steps
            .values()
            .any(|step| step.phase == StepPhase::Active && step.missed_roll_calls < MISSED_ROLL_CALLS_MAX)
    }

    pub(crate) fn has(&self, phase: StepPhase) -> bool {
        self.steps.values().any(|step| step.phase == phase)
    }

    /// Returns the names of the steps that wait.
    pub(crate) fn awaited(&self) -> Vec<String> {
        let waiting = self.steps.values().filter(|step| matches!(step.phase, StepPhase::Parked | StepPhase::Deferred));
        waiting.map(|step| step.name.clone()).collect()
    }

    /// Counts the open steps that hold a clone of this waker, and the open steps that hold another waker. The driver
    /// passes the handler's waker. If that has further clones, the handler awaits something other than steps.
    pub(crate) fn holders_of(&self, waker: &Waker) -> (usize, usize) {
        let holders = self.steps.values().filter(|step| step.waker.data() == waker.data()).count();
        (holders, self.steps.len() - holders)
    }

    /// Notes the cluster's response to a change of a step.
    pub(crate) fn note_end(&mut self, record: &StepRecord) {
        let ends = &mut self.ends;
        if record.end_order > 0 {
            ends.by_name.insert(record.name.clone(), StepEndMark { order: record.end_order, time: record.ended });
            ends.scattered.extend((record.end_order > ends.complete).then_some(record.end_order));
        }
        // Advance `complete` over the numbers that follow it without a gap.
        while ends.scattered.remove(&ends.complete.saturating_add(1)) {
            ends.complete += 1;
        }
    }

    /// Notes the steps that a read has returned, and wakes the parked ones whose records are ready.
    pub(crate) fn note_read<'a>(&mut self, records: impl Iterator<Item = &'a StepRecord>) {
        let ready: BTreeMap<&str, &StepRecord> =
            records.filter(|record| is_ready(record)).map(|record| (record.name.as_str(), record)).collect();
        // A read returns all steps, so every end up to the greatest number counts as known. The numbers may have gaps,
        // because a replay lacks the steps that it has not inherited.
        self.ends.complete = ready.values().map(|record| record.end_order).fold(self.ends.complete, u32::max);
        ready.values().for_each(|record| self.note_end(record));
        for step in self.steps.values_mut().filter(|step| step.phase == StepPhase::Parked) {
            if let Some(&record) = ready.get(step.name.as_str()) {
                (step.phase, step.ready) = (StepPhase::Active, Some(Box::new(record.clone())));
                step.waker.wake_by_ref();
            }
        }
    }

    pub(crate) fn take_ready(&mut self, ticket: StepTicket) -> Option<StepRecord> {
        self.steps.get_mut(&ticket)?.ready.take().map(|record| *record)
    }

    /// Notes that the handler is at rest.
    pub(crate) fn note_rest(&mut self) {
        self.is_reacting = false;
    }

    /// Returns the next event of a handler that is at rest. Only the steps that the handler polls are considered, and
    /// a held step only if no other step can proceed.
    ///
    /// 1. If no step has a `rank`, its position among the steps that return, the steps without an outcome may begin.
    /// 2. Otherwise the step with the lowest rank is the candidate, but a step that was added before it goes first.
    /// 3. The candidate returns, unless it is still working, or the attempt must first read the steps again.
    pub(crate) fn next(&self) -> NextStepEvent {
        let live = || self.steps.iter().filter(|(_, step)| step.is_polled() && step.phase != StepPhase::Halted);
        let eligible = || live().filter(|(_, step)| !self.is_held(step));

        // Choose the candidate. A start that waits for the permission to begin comes after the other starts.
        let is_beginning = |step: &OpenStep| step.phase == StepPhase::Beginning;
        let ranked = eligible().filter_map(|(ticket, step)| Some((self.rank(step)?, is_beginning(step), *ticket)));
        let Some((rank, _, candidate)) = ranked.min() else {
            return if eligible().any(|(_, step)| is_beginning(step)) {
                NextStepEvent::Begin
            } else {
                let held = live().find(|(_, step)| self.is_held(step)).filter(|_| !self.has_active());
                held.map_or(NextStepEvent::Nothing, |(ticket, _)| NextStepEvent::Held(*ticket))
            };
        };

        // A step that was added before the candidate goes first.
        let candidate_end =
            self.ends.by_name.get(&self.steps[&candidate].name).filter(|_| rank > 0).copied().unwrap_or_default();
        let can_finish = |step: &OpenStep| !matches!(step.phase, StepPhase::Parked | StepPhase::Deferred);
        let mut others = eligible().filter(|(other, step)| **other != candidate && can_finish(step));
        if let Some((&added, step)) = others.find(|(_, step)| self.is_added_before(step, candidate_end)) {
            return if step.phase == StepPhase::Active {
                NextStepEvent::Await(added)
            } else {
                NextStepEvent::Return(added, 0)
            };
        }

        // Otherwise the candidate's phase decides.
        let may_have_ended = |step: &OpenStep| self.rank(step).is_none();
        match self.steps[&candidate].phase {
            // An end with a lower number is still unknown, and it may belong to another open step.
            StepPhase::Returning if rank > self.ends.complete && eligible().any(|(_, it)| may_have_ended(it)) => {
                NextStepEvent::Read
            }
            StepPhase::Returning | StepPhase::Beginning => NextStepEvent::Return(candidate, rank),
            // The step is known to have ended, but it still waits for its record, which a read delivers.
            StepPhase::Parked | StepPhase::Deferred => NextStepEvent::Read,
            StepPhase::Active | StepPhase::Halted => NextStepEvent::Await(candidate),
        }
    }

    /// Carries out a decision of `next`, by waking the steps that it concerns. Returns false if there are none.
    pub(crate) fn proceed(&mut self, next: NextStepEvent) -> bool {
        // A position above zero means that the step returns in the stored order.
        if let NextStepEvent::Return(ticket, 1..) = next {
            self.last_end = self.ends.by_name[&self.steps[&ticket].name].order;
        }
        let (changes, mut has_woken) = (self.changes, false);
        // The names, such as signals, for which earlier steps are about to wait.
        let mut claimed = BTreeSet::<String>::new();
        for (ticket, step) in &mut self.steps {
            // The loser of an earlier race does not begin.
            if next == NextStepEvent::Begin && !step.is_start && self.races.winner_over(&step.name).is_some() {
                continue;
            }
            // A step does not begin yet if an earlier step is about to wait for one of the same names.
            let is_queued = step.unsent_sources.iter().any(|source| claimed.contains(source));
            if next == NextStepEvent::Begin && step.is_polled() {
                claimed.extend(step.unsent_sources.iter().cloned());
            }
            match next {
                NextStepEvent::Return(chosen, _) if chosen == *ticket => step.phase = StepPhase::Active,
                NextStepEvent::Begin if step.phase == StepPhase::Beginning && !is_queued => {
                    step.phase = StepPhase::Active;
                }
                // The wake-up shows whether the handler still polls the step.
                NextStepEvent::Await(first) if first == *ticket && step.woken_at_change < changes => {
                    step.woken_at_change = changes;
                }
                _ => continue,
            }
            step.wake_for_roll_call();
            has_woken = true;
        }
        has_woken
    }

    /// Returns true if a step has lost a pending race, and would otherwise return or begin.
    fn is_held(&self, step: &OpenStep) -> bool {
        let is_ready = || step.phase == StepPhase::Beginning || self.ends.by_name.contains_key(&step.name);
        !step.is_start && self.races.winner_over(&step.name).is_some() && is_ready()
    }

    /// Returns true if a deployment has added this step, and it must go before the step that has ended at `end`. Two
    /// facts show that:
    ///
    /// * A stored step is due before `end`, and the handler has not reached it, so it may be waiting behind this step.
    ///   Only stored steps that have ended since this step was opened count.
    /// * This step had not begun before `end`, so it was not part of the code that produced that order.
    fn is_added_before(&self, step: &OpenStep, end: StepEndMark) -> bool {
        let missing = self.ends.unreached.range(step.opened_after..).next();
        let is_stored_step_due = missing.is_some_and(|order| *order < end.order);
        // `None` sorts first, so this is also true if the time of the end is unknown.
        let had_not_begun = Some(step.began) >= end.time;
        !self.ends.has_checkpoint && is_stored_step_due && had_not_begun
    }

    /// Returns the position of a step among those that return, if it is known. It is the step's stored number. It is
    /// zero, which goes first, for a start and for a step that has an outcome without a stored number.
    fn rank(&self, step: &OpenStep) -> Option<u32> {
        let stored = self.ends.by_name.get(&step.name).map(|end| end.order).filter(|_| !step.is_start);
        stored.or((step.is_start || step.phase == StepPhase::Returning).then_some(0))
    }
}

impl OpenStep {
    /// Wakes the step for a roll call. The call counts as missed until the handler polls the step.
    fn wake_for_roll_call(&mut self) {
        self.missed_roll_calls = self.missed_roll_calls.saturating_add(1);
        self.waker.wake_by_ref();
    }

    /// Returns true if the handler has polled it since the last roll call. That is certain only while the handler is at
    /// rest.
    fn is_polled(&self) -> bool {
        self.missed_roll_calls == 0
    }
}

/// Returns true if a step has ended, or its next try is due.
fn is_ready(record: &StepRecord) -> bool {
    // `is_resting` is true during the delay between a failed try and the next one.
    record.began.is_some() && (record.outcome.is_some() || (record.tries > 0 && !record.is_resting))
}

/// The number of missed roll calls after which a step does not count as active. Otherwise it would keep its attempt
/// from ever ending.
const MISSED_ROLL_CALLS_MAX: u8 = 3;
