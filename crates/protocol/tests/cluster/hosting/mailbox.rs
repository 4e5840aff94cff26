//! A simple second implementation of one actor in the log: a queue of letters, a state, a timer and the replies.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tenure_protocol::{ClusterTime, Fence, MessageId, Revision, SessionId};
use tenure_state::bounds::MAX_TRIES;
use tenure_state::{
    ActorFailure, ActorRetry, ActorView, AwaitedOutcome, DeadLetter, MessageOrigin, NewMessage, StateChange,
    TurnResult, Turns,
};

use super::bank;
use crate::checks::check::Verdict;

/// The record of one actor.
#[derive(Default)]
pub struct Mailbox {
    pub state: Option<Bytes>,
    /// The version of the code that has written the state.
    pub version: u32,
    /// The former host that still runs a batch, and the stamp of that.
    pub holdover: Option<(Host, Revision)>,
    /// The responses that are due, each with the number of its wait.
    pub answers: Vec<(usize, AwaitedOutcome)>,
    pub letters: VecDeque<Letter>,
    /// The time and the message of the timer, until it fires.
    pub timer: Option<(ClusterTime, Bytes)>,
    /// The replies that must be stored, each with its expiry and its idempotency key.
    pub stored: BTreeMap<MessageId, (ClusterTime, Option<Arc<str>>)>,
    /// The results of all messages of clients.
    pub results: BTreeMap<MessageId, TurnResult>,
    /// The failures that replays have replaced. A caller may have got them before.
    pub replaced: Vec<(MessageId, TurnResult)>,
    /// The messages that were set aside.
    dead: Vec<Letter>,
    /// The revision before the last turn or removal. Batches with a stamp up to it are outdated.
    pub outdated: Revision,
    /// The rule by which a letter was withdrawn since the last comparison.
    withdrawn_by: Option<&'static str>,
}

/// A host under one grant.
#[derive(Clone, Copy)]
pub struct Host {
    pub session: SessionId,
    pub fence: Fence,
    pub version: u32,
}

/// A waiting message.
pub struct Letter {
    /// The id, if a client was told one.
    pub id: Option<MessageId>,
    pub message: NewMessage,
    /// The hosts that have taken it over since its last turn.
    pub takeovers: BTreeSet<Fence>,
    pub origin: MessageOrigin,
    /// The number of the wait for its reply.
    pub wait: Option<usize>,
    /// The grant that was revoked already when it came.
    revoked: Option<Fence>,
    /// For a call of the singleton, the end of its caller's wait.
    pub deadline: Option<ClusterTime>,
    is_of_timer: bool,
    failures: u32,
}

impl Letter {
    pub fn new(id: Option<MessageId>, message: NewMessage) -> Self {
        let (takeovers, origin) = Default::default();
        Self {
            id,
            message,
            takeovers,
            origin,
            wait: None,
            revoked: None,
            deadline: None,
            is_of_timer: false,
            failures: 0,
        }
    }

    pub fn one_way(body: Bytes, origin: MessageOrigin) -> Self {
        Self { origin, ..Self::new(None, NewMessage { body, is_call: false, once: None, keep: Duration::ZERO }) }
    }
}

impl Mailbox {
    /// Follows a message that a client has sent. It has a new id, unless its idempotency key is known.
    pub fn accept(&mut self, message: &NewMessage, id: MessageId, before: Revision, revoked: Option<Fence>) -> Verdict {
        let waiting = self.letters.iter().filter_map(|letter| Some((letter.id?, &letter.message.once)));
        let mut known = waiting.chain(self.stored.iter().map(|(id, (_, once))| (*id, once)));
        match message
            .once
            .as_ref()
            .and_then(|_| known.find(|(_, once)| **once == message.once))
            .map(|(earlier, _)| earlier)
        {
            Some(earlier) if earlier == id => {}
            None if id.0 > before.0 => {
                self.letters.push_back(Letter { revoked, ..Letter::new(Some(id), message.clone()) })
            }
            earlier => return Err(format!("H9 {message:?} has become {id}, and its once key names {earlier:?}")),
        }
        Ok(())
    }

    /// Follows a caller that confirms these replies.
    pub fn confirm(&mut self, received: &[MessageId], frees_keys: bool) {
        use ActorFailure::{Failed, Refused, UnreadableMessage, UnreadableState};
        let is_freed = |id: &MessageId| {
            let failure = self.results.get(id).and_then(|result| result.as_ref().err());
            frees_keys
                && matches!(failure, Some(Failed(_) | Refused(_) | UnreadableMessage(_) | UnreadableState(_)))
                && self.dead.iter().all(|letter| letter.id != Some(*id))
        };
        self.stored.retain(|id, (_, once)| !received.contains(id) || (once.is_some() && !is_freed(id)));
    }

    /// Removes the calls of the singleton whose callers have stopped waiting. `before` is the newest revision before
    /// the command.
    pub fn withdraw_calls(&mut self, before: Revision, is_abandoned: impl Fn(MessageId, ClusterTime) -> bool) {
        let count = self.letters.len();
        self.letters.retain(|letter| letter.id.zip(letter.deadline).is_none_or(|(id, end)| !is_abandoned(id, end)));
        if self.letters.len() < count {
            self.withdrawn_by = Some("H21");
            if self.letters.is_empty() {
                self.outdated = before;
            }
        }
    }

    /// Runs the first letters one by one, and checks that a host has reported the same (H5, H6). Returns the new state.
    pub fn replay(&self, host: Host, turns: &Turns, retry: ActorRetry) -> Result<Option<Bytes>, String> {
        let (mut state, mut results, mut effects) = (self.state.clone(), Vec::new(), Vec::new());
        for Letter { message, origin, revoked, .. } in self.letters.iter().take(turns.results.len()) {
            let is_too_old = self.state.is_some() && self.version > host.version;
            if *revoked == Some(host.fence) || (is_too_old && !message.is_call) {
                return Err(format!("H14 {message:?} has reached a host that must leave it to another"));
            }
            let outcome = if is_too_old {
                Err(ActorFailure::UnreadableState(String::new()))
            } else {
                bank::handle(state.as_ref(), &message.body, origin)
            };
            results.push(outcome.clone().map(|handled| handled.reply));
            match outcome {
                Ok(handled) => {
                    state = handled.state;
                    effects.extend(handled.effects);
                }
                Err(failure) if message.is_call && tries(retry, true, &failure) == 1 => {}
                Err(_) => break,
            }
        }
        if !results.iter().map(gist).eq(turns.results.iter().map(gist)) {
            return Err(format!("H5 a host reports {:?}, and the mailbox gives {results:?}", turns.results));
        }
        let reported = match &turns.state {
            StateChange::Keep => self.state.as_ref(),
            StateChange::Set(state) => Some(state),
            StateChange::Delete => None,
        };
        if reported != state.as_ref() || effects != turns.effects {
            return Err(format!("H6 a host reports {turns:?}, and the mailbox gives {state:?} and {effects:?}"));
        }
        Ok(state)
    }

    /// Follows a turn of the first letter. One that fails stays until its last try.
    pub fn turn(&mut self, result: TurnResult, retry: ActorRetry, time: ClusterTime) {
        let first = &mut self.letters[0];
        first.failures += u32::from(result.is_err());
        first.takeovers.clear();
        if result.as_ref().err().is_none_or(|failure| first.failures >= tries(retry, first.message.is_call, failure)) {
            self.finish(result, time);
        }
    }

    /// Takes the first letter out with its final result.
    pub fn finish(&mut self, result: TurnResult, time: ClusterTime) {
        let letter = self.take(time);
        self.results.extend(letter.id.map(|id| (id, result.clone())));
        if let Some(wait) = letter.wait {
            self.answers.push((wait, result.map_or_else(AwaitedOutcome::ActorFailed, AwaitedOutcome::Value)));
        } else if !letter.message.is_call && result.is_err_and(|failure| failure != ActorFailure::Removed) {
            if let Some((until, _)) = letter.id.and_then(|id| self.stored.get_mut(&id)) {
                *until = ClusterTime::NEVER;
            }
            self.dead.push(letter);
        }
    }

    /// Follows the removal of a dead letter, or its replay with the same id and idempotency key.
    pub fn take_dead(&mut self, id: MessageId, is_replayed: bool, time: ClusterTime) {
        let index = self.dead.iter().position(|letter| letter.id == Some(id)).expect("they were compared");
        let Letter { mut message, origin, .. } = self.dead.remove(index);
        if let Some((until, _)) = self.stored.get_mut(&id).filter(|(until, _)| *until == ClusterTime::NEVER) {
            *until = time + message.keep;
        }
        if is_replayed {
            let (until, once) = self.stored.remove(&id).unwrap_or((time, None));
            (message.keep, message.once) = (until.since(time), once);
            self.replaced.extend(self.results.remove_entry(&id));
            self.letters.push_back(Letter { origin, ..Letter::new(Some(id), message) });
        }
    }

    /// Appends the message of an actor or a timer.
    pub fn receive(&mut self, body: Bytes) -> &mut Letter {
        self.letters.push_back(Letter::one_way(body, MessageOrigin::Actor));
        self.letters.back_mut().expect("it was just added")
    }

    /// Takes the first letter out. The time for which its reply is stored begins.
    pub fn take(&mut self, time: ClusterTime) -> Letter {
        let letter = self.letters.pop_front().expect("a current batch has a letter");
        let NewMessage { is_call, once, keep, .. } = &letter.message;
        self.stored.extend(
            letter
                .id
                .filter(|_| *is_call || once.is_some())
                .map(|id| (id, (letter.deadline.unwrap_or(time + *keep), once.clone()))),
        );
        letter
    }

    /// Replaces or cancels the timer, also if it has fired.
    pub fn set_timer(&mut self, timer: Option<(ClusterTime, Bytes)>) {
        self.withdrawn_by = self.withdrawn_by.or(self.has_fired().then_some("H8"));
        self.letters.retain(|letter| !letter.is_of_timer);
        self.timer = timer;
    }

    pub fn expire(&mut self, time: ClusterTime) {
        self.stored.retain(|_, (until, _)| *until > time);
        if let Some((_, body)) = self.timer.take_if(|(due, _)| *due <= time) {
            self.receive(body).is_of_timer = true;
        }
    }

    /// Follows the removal of the actor by an operator.
    pub fn remove(&mut self, before: Revision, time: ClusterTime) {
        (self.state, self.outdated) = (None, before);
        self.set_timer(None);
        while !self.letters.is_empty() {
            self.finish(Err(ActorFailure::Removed), time);
        }
    }

    /// Compares this record with the actor and its dead letters in the state.
    pub fn compare(&mut self, view: &ActorView, dead: &[&DeadLetter]) -> Verdict {
        let rule_of_letters = self.withdrawn_by.take().unwrap_or("H5");
        // The id of a letter that no client has sent is learnt here.
        for found in dead {
            if self.dead.iter().all(|letter| letter.id != Some(found.id)) {
                let new = self.dead.iter_mut().find(|letter| letter.id.is_none() && letter.message.body == found.body);
                new.ok_or_else(|| format!("H12 {found:?} is no message that has failed"))?.id = Some(found.id);
            }
        }
        same("H6", "state", view.state.as_ref().map(|state| &state.value), self.state.as_ref())?;
        same("H8", "number of timers", view.timers.len(), usize::from(self.timer.is_some() || self.has_fired()))?;
        same("H7", "number of dead letters", dead.len(), self.dead.len())?;
        same(rule_of_letters, "number of letters", view.waiting as usize, self.letters.len())
    }

    fn has_fired(&self) -> bool {
        self.letters.iter().any(|letter| letter.is_of_timer)
    }
}

/// Returns the number of tries of a message that fails in this way.
fn tries(retry: ActorRetry, is_call: bool, failure: &ActorFailure) -> u32 {
    match (retry == ActorRetry::DEFAULT, is_call, failure) {
        (_, _, ActorFailure::Rejected { .. }) => 1,
        (true, false, _) => MAX_TRIES,
        (false, false, _) | (false, true, ActorFailure::Failed(_)) => bank::NEW_TRIES,
        (_, true, _) => 1,
    }
}

/// Returns the part of a result that the bank decides. In an old cluster, a rejection is a failure with the same text.
fn gist(result: &TurnResult) -> Result<&Bytes, &str> {
    result.as_ref().map_err(|failure| match failure {
        ActorFailure::Failed(text) | ActorFailure::Rejected { text, .. } => text.as_str(),
        _ => "",
    })
}

/// Checks that the state has the value that a rule demands.
pub fn same<T: PartialEq + std::fmt::Debug>(rule: &str, name: &str, found: T, expected: T) -> Verdict {
    if found == expected { Ok(()) } else { Err(format!("{rule} the {name} is {found:?}, not {expected:?}")) }
}
