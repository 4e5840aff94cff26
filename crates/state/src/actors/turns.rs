//! Checks the turns that the host of a durable actor reports, and applies them: the new state, the replies, and effects
//! such as messages, tasks and timers.
//!
//! A message in a mailbox is called a *letter*. The *stamp* of a mailbox identifies its current batch of letters, and a
//! host fetches a mailbox again only when it has a new stamp.
//!
//! A *turn* is the handling of one message. A host runs a batch of turns and reports them together as `Turns`: one
//! result for each letter, the final state, and all effects. `step` is the context of the command that is being
//! applied.
//!
//! `record_turns` first runs all checks and submits the tasks. It then calls `apply_turns`, or `refuse_turns` if
//! anything was refused. An `Await` effect asks for a message to the actor when the task or message of the preceding
//! effect has its outcome. `room` is the number of bytes that the quota still allows, and a *weight* is a size in these
//! bytes.
//!
//! # Invariants
//!
//! * Turns are checked as a whole before anything changes (H6 in `docs/internals/rules.md`).
//! * A valid report always gives the mailbox a new stamp, even if its turns are refused. So its host gets the next
//!   batch.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;

use super::answers::{AnswerSource, Awaited, Wait};
use super::bounds::{MAX_ACTOR_VALUE, MAX_MAILBOX_FOR_ACTORS, MAX_TASK_WAITS, MAX_TIMERS, check_count};
use super::mailbox::stamp;
use super::records::{Actors, Letter, LetterContent, Mailbox, Timer, weight};
use super::{ActorFailure, ActorId, ActorRetry, ActorState, MessageOrigin, StateChange, TurnEffect, TurnResult, Turns};
use crate::bounds::{check_size, full};
use crate::mutants::{Bug, is_on};
use crate::sorting::CollectTree as _;
use crate::types::MessageId;
use crate::{ClusterChange, Refused, SetPurpose, State, Step, Submission, Submitted, TaskSpec};

/// The version and the retry policy of a host's code.
#[derive(Clone, Copy)]
pub(super) struct HostCode {
    pub(super) version: u32,
    pub(super) retry: ActorRetry,
}

impl State {
    /// Records turns, or their refusal. Returns true if they were recorded.
    pub(super) fn record_turns(
        &mut self,
        actor: &ActorId,
        code: HostCode,
        turns: &Turns,
        changes: &mut Vec<ClusterChange>,
    ) -> bool {
        // Run all checks. `room` is the space that the quotas leave for actors of this type.
        let room = self.room_for_hosts(&actor.kind);
        let checked = self.actors.check_turns(actor, code, turns, room.bytes);
        let checked = checked.and_then(|()| self.check_waits(&turns.effects));
        // The submission comes last, because nothing may be refused after it.
        let accepted = checked.and_then(|()| self.submit_tasks_of(turns, room.bytes, changes));

        // For each submitted task, find what an `Await` after it would wait for. The list is empty after a refusal.
        let submitted = tasks_of(turns).zip(accepted.iter().flatten());
        let sources: Vec<_> = submitted.map(|(spec, task)| self.source_of(spec, *task)).collect();
        let step = &mut Step { time: self.time, revision: &mut self.revision, changes };
        match accepted {
            Ok(tasks) => {
                self.actors.apply_turns(actor, code, turns, &sources, step);
                // An idempotency key may have matched a task that has already finished. The waits that have just begun
                // then get its result immediately.
                tasks.iter().filter(|it| !it.fresh).for_each(|it| self.deliver_result(it.task, changes));
                true
            }
            Err(why) => {
                if is_on(Bug::KeepsHalfATurn) {
                    self.actors.change_state(actor, code.version, &turns.state, step);
                }
                // If the reason is a lack of space, name the quota that is full: a prefix's or the cluster's.
                let why = self.quota.named_in(room.explain_in_words(why));
                self.actors.refuse_turns(actor, turns.results.len(), &why, code.retry, step);
                false
            }
        }
    }

    /// Checks each `Await` against the effect before it, which is the task or message that it waits for. Refuses a wait
    /// that could get no answer, and a wait for a task that too many actors await already.
    fn check_waits(&self, effects: &[TurnEffect]) -> Result<(), Refused> {
        let mut waits = (0..effects.len()).filter(|index| effects[*index].is_wait());
        waits.try_for_each(|index| match effects[..index].last() {
            Some(TurnEffect::Send(to, _)) if to.kind.purpose == SetPurpose::Actors => Ok(()),
            Some(TurnEffect::Submit(spec)) => {
                // With an idempotency key, the submission may match an existing task, which other actors await already.
                let earlier =
                    self.tasks.earlier(spec).map_or(0, |task| self.actors.waits.ids(Awaited::Task(task)).count());
                check_count(earlier + 1, MAX_TASK_WAITS, "waits for one task")
            }
            _ => Err(Refused::Invalid("only a task or a message to a durable actor has an answer".into())),
        })
    }

    /// Submits the tasks of all `Submit` effects, or none of them.
    fn submit_tasks_of(
        &mut self,
        turns: &Turns,
        room: u64,
        changes: &mut Vec<ClusterChange>,
    ) -> Result<Vec<Submitted>, Refused> {
        let tasks: Vec<TaskSpec> = tasks_of(turns).cloned().collect();
        if tasks.is_empty() {
            return Ok(Vec::new());
        }
        let submission = Submission { tasks: &tasks, ..Submission::NONE };
        // Refuse a task whose type is draining.
        self.pauses.check_submission(&tasks, &self.tasks)?;
        if !self.tasks.has_room(submission, self.quota) {
            return Err(full());
        }
        // The part of the quota that tasks may take.
        let share = self.share_of_tasks();
        let step = &mut Step { time: self.time, revision: &mut self.revision, changes };
        self.tasks.submit(submission, room, share, step)
    }
}

impl Actors {
    /// Refuses turns that do not fit the mailbox, exceed a limit, or add more than `room` bytes.
    fn check_turns(
        &self,
        actor: &ActorId,
        HostCode { version, retry }: HostCode,
        turns: &Turns,
        room: u64,
    ) -> Result<(), Refused> {
        let Turns { results, state, effects } = turns;
        let stored = self.states.get(actor);
        // There must be at least one result, and at most one for each letter. Some failures are simply returned to
        // the caller as its reply. Any other failure ends the batch, so no result may follow it.
        let is_final_failure = |(result, (_, letter)): (&TurnResult, (_, &Letter))| {
            result.as_ref().is_err_and(|failure| !retry.is_reply(letter.message.is_call, failure))
        };
        let failure_index = results.iter().zip(self.letters_of(actor)).position(is_final_failure);
        let results_max = failure_index.map_or(self.waiting(actor) as usize, |failure_index| failure_index + 1);
        if !(1..=results_max).contains(&results.len()) {
            return Err(Refused::Invalid("the turns do not fit the mailbox".into()));
        }
        // A host with older code must not change a state that newer code has written.
        if let Some(newer) = stored.filter(|stored| stored.version > version && *state != StateChange::Keep) {
            return Err(Refused::Invalid(format!("the state has version {}, and the host {version}", newer.version)));
        }

        // Check the sizes of the replies and of the new state, and the limits on effects.
        let new_state = if let StateChange::Set(state) = state { Some(state) } else { None };
        results
            .iter()
            .filter_map(value_of)
            .chain(new_state)
            .try_for_each(|value| check_size(value.len(), MAX_ACTOR_VALUE))?;
        effects.iter().try_for_each(TurnEffect::check)?;
        self.check_receivers(effects)?;
        self.check_timers(actor, effects)?;

        // The turns need space for the growth of the state, for their replies and for their effects.
        let old = stored.map_or(0, |stored| weight(actor, stored.value.len()));
        let growth = new_state.map_or(0, |state| weight(actor, state.len()).saturating_sub(old));
        let replies = results.iter().filter_map(value_of).map(|reply| reply.len() as u64);
        check_room(growth + replies.chain(effects.iter().map(|effect| weight(actor, effect.size()))).sum::<u64>(), room)
    }

    /// Refuses effects that send more messages to an actor than its mailbox takes.
    fn check_receivers(&self, effects: &[TurnEffect]) -> Result<(), Refused> {
        let mut waiting = BTreeMap::new();
        for effect in effects {
            let TurnEffect::Send(to, _) = effect else { continue };
            let len = waiting.entry(to).or_insert_with(|| self.waiting(to));
            *len += 1;
            check_count(*len as usize, MAX_MAILBOX_FOR_ACTORS as usize, "messages in the mailbox of a receiver")?;
        }
        Ok(())
    }

    /// Refuses effects after which the actor has too many timers.
    fn check_timers(&self, actor: &ActorId, effects: &[TurnEffect]) -> Result<(), Refused> {
        if !effects.iter().any(|effect| matches!(effect, TurnEffect::SetTimer { .. })) {
            return Ok(());
        }
        // If a timer has sent the first letter, this turn uses that timer up, so it does not count.
        let fired_timer = self.letters_of(actor).next().and_then(|(_, letter)| letter.timer.as_ref());
        let mut names: BTreeSet<_> = self.timers_of(actor).map(|(name, _)| name).collect_tree();
        names.retain(|name| Some(*name) != fired_timer);
        for effect in effects {
            match effect {
                TurnEffect::SetTimer { name, .. } => drop(names.insert(name)),
                TurnEffect::CancelTimer(name) => drop(names.remove(name)),
                TurnEffect::CancelTimers => names.clear(),
                TurnEffect::Send(..) | TurnEffect::Submit(_) | TurnEffect::Await(_) => {}
            }
        }
        check_count(names.len(), MAX_TIMERS, "timers of one actor")
    }

    /// Applies turns that have passed all checks. `tasks` has one element for each `Submit` effect: the task that an
    /// `Await` would wait for, or its outcome if that is known already.
    fn apply_turns(
        &mut self,
        actor: &ActorId,
        code: HostCode,
        turns: &Turns,
        tasks: &[AnswerSource],
        step: &mut Step<'_>,
    ) {
        // `complete` stores the results of the first letters. A failure in the last turn goes to `fail_first`, which
        // applies the retry policy to the letter that is first by then.
        match &turns.results[..] {
            [Err(failure)] => return self.fail_first(actor, failure.clone(), code.retry, step),
            [earlier @ .., Err(failure)] => {
                self.complete(actor, earlier.iter().map(done), step);
                self.fail_first(actor, failure.clone(), code.retry, step);
            }
            all => self.complete(actor, all.iter().map(done), step),
        }
        self.change_state(actor, code.version, &turns.state, step);
        self.apply_effects(actor, &turns.effects, tasks, step);
    }

    /// Applies the effects of turns. Their tasks were submitted before.
    fn apply_effects(&mut self, actor: &ActorId, effects: &[TurnEffect], tasks: &[AnswerSource], step: &mut Step<'_>) {
        // `source` is the last task or message, which an `Await` after it waits for. It is `Ok` with the thing to wait
        // for, or `Err` with the outcome if that is known already.
        let (mut tasks, mut source) = (tasks.iter(), None);
        for effect in effects {
            match effect {
                TurnEffect::Send(to, body) => {
                    let id = self.append_from(MessageOrigin::Actor, to, Letter::one_way(body.clone()), step);
                    source = Some(Ok(Awaited::Message(id)));
                }
                TurnEffect::SetTimer { name, after, body } => {
                    self.cancel_timer(actor, name);
                    self.add_timer(actor, name, Timer::Set(step.time + *after, body.clone()));
                }
                TurnEffect::CancelTimer(name) => self.cancel_timer(actor, name),
                TurnEffect::CancelTimers => self.cancel_timers(actor),
                TurnEffect::Submit(_) => source = tasks.next().cloned(),
                TurnEffect::Await(body) => {
                    let wait = Wait { actor: actor.clone(), body: body.clone() };
                    self.begin_wait(source.take().expect("the waits were checked"), wait, step);
                }
            }
        }
    }

    fn change_state(&mut self, actor: &ActorId, version: u32, change: &StateChange, step: &mut Step<'_>) {
        match change {
            StateChange::Keep => {}
            StateChange::Set(value) => {
                self.set_state(actor, ActorState { value: value.clone(), version, modified: step.grant() });
            }
            StateChange::Delete => self.take_state(actor),
        }
    }

    /// Handles `count` turns that were refused. A single turn fails. If there are several, it is unknown which one is
    /// at fault, so their letters are delivered again one by one.
    fn refuse_turns(&mut self, actor: &ActorId, count: usize, why: &Refused, retry: ActorRetry, step: &mut Step<'_>) {
        if count <= 1 {
            return self.fail_first(actor, ActorFailure::Refused(why.to_string()), retry, step);
        }
        // `stamp` returns the mailbox's new phase with a new stamp, which makes the host fetch the letters again. Up to
        // the letter `singly_through`, each letter then forms a batch of its own.
        let (phase, singly_through) = (stamp(actor, step), self.last_of_first(actor, count));
        self.set_mailbox(actor, Mailbox { phase, singly_through, ..self.mailboxes[actor] });
    }

    /// Returns the id of the last of the first `count` letters.
    pub(super) fn last_of_first(&self, actor: &ActorId, count: usize) -> MessageId {
        self.letters_of(actor).take(count).last().map(|(id, _)| id).unwrap_or_default()
    }
}

fn tasks_of(turns: &Turns) -> impl Iterator<Item = &TaskSpec> {
    turns.effects.iter().filter_map(|effect| if let TurnEffect::Submit(task) = effect { Some(&**task) } else { None })
}

/// Returns the content of a letter whose turn has ended with this result.
pub(super) fn done(result: &TurnResult) -> LetterContent {
    LetterContent::Done(result.clone().map_err(ActorFailure::shortened))
}

/// Returns the reply, or the reason of a rejection.
pub(super) fn value_of(result: &TurnResult) -> Option<&Bytes> {
    match result {
        Ok(value) | Err(ActorFailure::Rejected { reason: value, .. }) => Some(value),
        Err(_) => None,
    }
}

pub(super) fn check_room(bytes: u64, room: u64) -> Result<(), Refused> {
    if bytes > room { Err(full()) } else { Ok(()) }
}
