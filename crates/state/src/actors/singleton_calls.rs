//! The calls of a singleton, which last only as long as their callers wait.
//!
//! A call gets the record of its reply as soon as it is appended. That record ends when the caller's timeout has passed,
//! or when the caller withdraws the call by confirming its reply early. If the call is still in the mailbox, it is
//! removed with the record. Otherwise the host learns that the record has ended, and closes the reply port.
//!
//! The removal leaves the stamp of the mailbox as it is, because a stream of timeouts would otherwise outdate every
//! batch before its host could take it. So the answer to a host names the messages that it may pass on.

use std::time::Duration;

use super::bounds::MAX_BATCH_MESSAGES;
use super::records::{Actors, LetterContent, Mailbox, Reply};
use super::{ActorId, NewMessage};
use crate::mutants::{Bug, is_on};
use crate::types::{ClusterTime, MessageId};
use crate::{ClusterChange, SetPurpose};

/// The messages that a host has taken for its singleton. A call has the time for which its caller still waits.
pub type TakenMessages = Vec<(MessageId, Option<Duration>)>;

impl Actors {
    /// Records the end of the caller's wait, if a message that was just appended is a call of a singleton.
    pub(super) fn limit_call(&mut self, actor: &ActorId, id: MessageId, message: &NewMessage, now: ClusterTime) {
        if self.limits_calls_of(actor) && message.is_call && message.once.is_none() {
            let (content, until) = (LetterContent::Waiting, now + message.keep);
            self.add_reply(id, Reply { actor: actor.clone(), once: None, content, until });
        }
    }

    /// Removes a reply for which no caller waits any more. If its call is unanswered, that call ends too.
    pub(super) fn end_reply(&mut self, id: MessageId, changes: &mut Vec<ClusterChange>) {
        let Some(Reply { actor, content, .. }) = self.take_reply(id) else { return };
        if content == LetterContent::Waiting
            && !is_on(Bug::KeepsAbandonedCalls)
            && self.take_letter(&actor, id).is_some()
        {
            let mailbox = self.mailboxes[&actor];
            self.set_mailbox(&actor, Mailbox { len: mailbox.len - 1, ..mailbox });
        }
        if self.limits_calls_of(&actor) && !matches!(content, LetterContent::Done(_)) {
            changes.push(ClusterChange::Replied(id));
        }
    }

    /// Returns the letters up to `last` that a singleton may get. It leaves out the calls that are about to expire.
    pub(super) fn live_letters(&self, actor: &ActorId, last: MessageId, now: ClusterTime) -> TakenMessages {
        let ids = self.letters_of(actor).take(MAX_BATCH_MESSAGES).map(|(id, _)| id).take_while(|id| *id <= last);
        let with_time_left = ids.map(|id| (id, self.replies.get(&id).map(|reply| reply.until.since(now))));
        with_time_left.filter(|(_, time_left)| *time_left != Some(Duration::ZERO)).collect()
    }

    pub(super) fn limits_calls_of(&self, actor: &ActorId) -> bool {
        actor.kind.purpose == SetPurpose::Singleton && self.rules.ends_abandoned_calls()
    }
}
