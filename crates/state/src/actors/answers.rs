//! Answers: the result of a task or the reply of an actor, delivered to the actor that has requested it.
//!
//! Suppose that an `order` actor submits a `charge` task in one turn. A turn cannot block, so the actor registers a
//! *wait*, with a message for itself. When the task finishes, the state appends that message to the actor's mailbox,
//! together with the task's outcome.
//!
//! `begin_wait` registers a wait. `State::answer_actors` looks for the tasks that a command has ended, and `deliver`
//! turns their waits into messages. A `Step` is the context of the command that is being applied, not a step of a
//! workflow.
//!
//! # Invariants
//!
//! * The command that finishes an awaited task or call also turns each wait for it into a message in the waiting
//!   actor's mailbox. So an answer arrives exactly once, even if the mailbox or the cluster is full.
//! * Only the removal of its actor by an operator ends a wait without an answer.

use bytes::Bytes;
use imbl::OrdSet;
use serde::{Deserialize, Serialize};

use super::bounds::{MAX_ACTOR_VALUE, MAX_FAILURE, shortened};
use super::records::{Actors, Letter, weight};
use super::{ActorFailure, ActorId, MessageOrigin};
use crate::digest::Tag;
use crate::mutants::{Bug, is_on};
use crate::prefix_quotas::Growth;
use crate::table::{Row, Table};
use crate::types::{MessageId, Revision, TaskId};
use crate::{ClusterChange, State, Step, Submitted, TaskSpec, TaskState};

/// The end of a task or a message that an actor has awaited.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum AwaitedOutcome {
    /// The result or the reply.
    Value(Bytes),
    /// The other actor has not handled the message.
    ActorFailed(ActorFailure),
    /// The task has failed with this message.
    TaskFailed(String),
    /// The task was cancelled for this reason.
    TaskCancelled(String),
    /// The task is lost.
    TaskLost,
    /// The task is done, but its result has this many bytes, which is too large for a message.
    TooLarge(u64),
    /// The task is done, but the cluster has no space for a copy of its result.
    NoRoom,
    /// The task has ended, and its record is removed.
    Expired,
}

/// The source of an answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) enum Awaited {
    Message(MessageId),
    Task(TaskId),
}

/// `Ok` with the source to wait for, or `Err` with the answer itself if it is known already.
pub(super) type AnswerSource = Result<Awaited, AwaitedOutcome>;

/// The id of a wait: its source, and the revision at which it began. The source alone is not unique, because several
/// actors may await the same task by submitting it with the same idempotency key.
pub(super) type WaitId = (Awaited, Revision);

/// An actor that waits for an answer, and the message with which the answer is delivered.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Wait {
    pub(super) actor: ActorId,
    pub(super) body: Bytes,
}

/// All waits.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct ActorWaits {
    pub(super) rows: Table<Wait>,
    by_actor: OrdSet<(ActorId, WaitId)>,
}

impl State {
    /// Delivers the outcomes of the tasks that the current command has ended. The command's changes begin at the index
    /// `first`.
    pub(crate) fn answer_actors(&mut self, first: usize, changes: &mut Vec<ClusterChange>) {
        for index in first..changes.len() {
            if let ClusterChange::Ended { task, .. } = changes[index] {
                self.deliver_result(task, changes);
            }
        }
    }

    /// Returns the source of the answer to a submitted task, or a failure if its idempotency key belongs to another
    /// kind. The failure does not name that kind, because the token of the actor's host may not be allowed to see it.
    pub(super) fn source_of(&self, spec: &TaskSpec, Submitted { task, fresh }: Submitted) -> AnswerSource {
        let has_other_kind = || self.tasks.view(task).is_some_and(|first| first.kind != spec.kind);
        match &spec.once_key {
            Some(key) if !fresh && self.rules().checks_kinds_of_awaited_tasks() && has_other_kind() => {
                Err(AwaitedOutcome::TaskFailed(shortened(&format!(
                    "the once key `{key}` belongs to {task}, which is not of the kind `{}`",
                    spec.kind
                ))))
            }
            _ => Ok(Awaited::Task(task)),
        }
    }

    /// Ends the waits for a task if it has ended.
    pub(super) fn deliver_result(&mut self, task: TaskId, changes: &mut Vec<ClusterChange>) {
        let waits = &self.actors.waits;
        let copies = if waits.rows.is_empty() { 0 } else { waits.ids(Awaited::Task(task)).count() };
        if copies == 0 {
            return;
        }
        // The number of bytes that the quotas still allow.
        let room = || self.room_for_task(task, Growth::Accepted, self.room_for_all_hosts()).bytes;
        let answered = match self.tasks.state(task) {
            Some(TaskState::Pending { .. } | TaskState::Assigned { .. }) => return,
            Some(TaskState::Done { output, .. }) => match output.len() {
                len if len > MAX_ACTOR_VALUE => AwaitedOutcome::TooLarge(len as u64),
                // Each waiting actor gets a copy. A result that is no larger than an error message is always delivered,
                // because the error in its place could be as large.
                len if len > MAX_FAILURE && (len * copies) as u64 > room() => AwaitedOutcome::NoRoom,
                _ => AwaitedOutcome::Value(output),
            },
            Some(TaskState::Failed { message, .. }) => AwaitedOutcome::TaskFailed(shortened(&message)),
            Some(TaskState::Cancelled { reason, .. }) => AwaitedOutcome::TaskCancelled(shortened(&reason)),
            Some(TaskState::Lost { .. }) => AwaitedOutcome::TaskLost,
            None => AwaitedOutcome::Expired,
        };
        let step = &mut Step { time: self.time, revision: &mut self.revision, changes };
        self.actors.deliver(Awaited::Task(task), &answered, step);
    }
}

impl Actors {
    /// Lets an actor wait for an answer, or delivers one that is known already.
    pub(super) fn begin_wait(&mut self, source: AnswerSource, wait: Wait, step: &mut Step<'_>) {
        match source {
            // `grant` takes the next revision.
            Ok(awaited) => self.waits.add((awaited, step.grant()), wait),
            Err(answered) => self.append_answer(wait, answered, step),
        }
    }

    /// Delivers an outcome to all actors that wait for this source, and removes their waits.
    pub(super) fn deliver(&mut self, source: Awaited, answered: &AwaitedOutcome, step: &mut Step<'_>) {
        for id in self.waits.ids(source).collect::<Vec<_>>() {
            let wait = self.waits.take(id);
            if matches!(answered, AwaitedOutcome::Value(_)) || !is_on(Bug::AnswersOnlySuccess) {
                self.append_answer(wait, answered.clone(), step);
            }
        }
    }

    fn append_answer(&mut self, Wait { actor, body }: Wait, answered: AwaitedOutcome, step: &mut Step<'_>) {
        self.append_from(MessageOrigin::Answer(Box::new(answered)), &actor, Letter::one_way(body), step);
    }
}

impl ActorWaits {
    pub(super) fn add(&mut self, id: WaitId, wait: Wait) {
        self.by_actor.insert((wait.actor.clone(), id));
        self.rows.insert(&id, wait);
    }

    /// Removes the waits of an actor. Returns false if it had none.
    pub(super) fn cancel(&mut self, actor: &ActorId) -> bool {
        // The index is sorted by actor, so its waits are a contiguous range that begins at the smallest possible id.
        let later = self.by_actor.range((actor.clone(), (Awaited::Message(MessageId(0)), Revision(0)))..);
        let own: Vec<_> = later.map_while(|(of, id)| (of == actor).then_some(*id)).collect();
        own.iter().for_each(|id| drop(self.take(*id)));
        !own.is_empty()
    }

    /// Returns true if an actor awaits the reply to this message.
    pub(super) fn awaits_reply(&self, id: MessageId) -> bool {
        self.ids(Awaited::Message(id)).next().is_some()
    }

    /// Returns the waits for a source, oldest first.
    pub(super) fn ids(&self, source: Awaited) -> impl Iterator<Item = WaitId> {
        self.rows.range((source, Revision(0))..=(source, Revision(u64::MAX))).map(|(id, _)| *id)
    }

    fn take(&mut self, id: WaitId) -> Wait {
        let wait = self.rows.remove(&id).expect("the caller has found it");
        self.by_actor.remove(&(wait.actor.clone(), id));
        wait
    }
}

impl AwaitedOutcome {
    pub(super) fn size(&self) -> usize {
        match self {
            Self::Value(value) => value.len(),
            Self::ActorFailed(failure) => failure.size(),
            Self::TaskFailed(text) | Self::TaskCancelled(text) => text.len(),
            Self::TaskLost | Self::TooLarge(_) | Self::NoRoom | Self::Expired => 0,
        }
    }
}

impl Row for Wait {
    type Key = WaitId;

    const TAG: Tag = Tag::ActorWait;

    fn weight(&self, _: &WaitId) -> u64 {
        weight(&self.actor, self.body.len())
    }

    fn name<'a>(&'a self, _: &'a Self::Key) -> Option<&'a str> {
        Some(&self.actor.kind.name)
    }
}
