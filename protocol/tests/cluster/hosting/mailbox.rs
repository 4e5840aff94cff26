//! A simple second implementation of one actor in the log: a queue of letters, a state, a timer and the replies.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use protocol::state::bounds::MAX_TRIES;
use protocol::state::{ActorFailure, ActorView, NewMessage, StateChange, TurnResult, Turns};
use protocol::{ClusterTime, Fence, MessageId, Revision};

use super::bank;
use crate::checks::check::Verdict;

/// The record of one actor.
#[derive(Default)]
pub struct Mailbox {
    pub state: Option<Bytes>,
    pub letters: VecDeque<Letter>,
    /// The time and the message of the timer, until it fires.
    pub timer: Option<(ClusterTime, Bytes)>,
    /// The replies that must be stored, each with its expiry and its once key.
    pub stored: BTreeMap<MessageId, (ClusterTime, Option<Arc<str>>)>,
    /// The results of all messages of clients.
    pub results: BTreeMap<MessageId, TurnResult>,
    /// The messages that were set aside.
    pub dead: Vec<Bytes>,
    /// The revision before the last turn or removal. Batches with a stamp up to it are outdated.
    pub outdated: Revision,
    /// True if a letter of the timer was withdrawn since the last comparison.
    has_withdrawn: bool,
}

/// A waiting message.
pub struct Letter {
    /// The id, if a client was told one.
    pub id: Option<MessageId>,
    pub message: NewMessage,
    /// The hosts that have taken it over since its last turn.
    pub takeovers: BTreeSet<Fence>,
    is_of_timer: bool,
    failures: u32,
}

impl Letter {
    pub fn new(id: Option<MessageId>, message: NewMessage) -> Self {
        Self { id, message, takeovers: BTreeSet::new(), is_of_timer: false, failures: 0 }
    }

    pub fn one_way(body: Bytes) -> Self {
        Self::new(None, NewMessage { body, is_call: false, once: None, keep: Duration::ZERO })
    }
}

impl Mailbox {
    /// Follows a message that a client has sent. It has a new id, unless its once key is known (H9).
    pub fn accept(&mut self, message: &NewMessage, id: MessageId, before: Revision) -> Verdict {
        let waiting = self.letters.iter().filter_map(|letter| Some((letter.id?, &letter.message.once)));
        let mut known = waiting.chain(self.stored.iter().map(|(id, (_, once))| (*id, once)));
        match known.find(|(_, once)| once.is_some() && **once == message.once).map(|(earlier, _)| earlier) {
            Some(earlier) if earlier == id => {}
            None if id.0 > before.0 => self.letters.push_back(Letter::new(Some(id), message.clone())),
            earlier => return Err(format!("H9 {message:?} has become {id}, and its once key names {earlier:?}")),
        }
        Ok(())
    }

    /// Runs the first letters one by one, and checks that a host has reported the same (H5, H6). Returns the new state.
    pub fn replay(&self, turns: &Turns) -> Result<Option<Bytes>, String> {
        let (mut state, mut results, mut effects) = (self.state.clone(), Vec::new(), Vec::new());
        for Letter { message, .. } in self.letters.iter().take(turns.results.len()) {
            let outcome = bank::handle(state.as_ref(), &message.body);
            results.push(outcome.clone().map(|handled| handled.reply));
            match outcome {
                Ok(handled) => {
                    state = handled.state;
                    effects.extend(handled.effects);
                }
                Err(_) if message.is_call => {}
                Err(_) => break,
            }
        }
        if results != turns.results {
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

    /// Follows a turn of the first letter. One that fails without a caller stays until its last try (H7).
    pub fn turn(&mut self, result: TurnResult, time: ClusterTime) {
        let first = &mut self.letters[0];
        first.failures += u32::from(result.is_err());
        first.takeovers.clear();
        if result.is_ok() || first.message.is_call || first.failures == MAX_TRIES {
            self.finish(result, time);
        }
    }

    /// Takes the first letter out with its final result.
    pub fn finish(&mut self, result: TurnResult, time: ClusterTime) {
        let Letter { id, message, .. } = self.take(time);
        if !message.is_call && result.as_ref().is_err_and(|failure| *failure != ActorFailure::Removed) {
            self.dead.push(message.body);
        }
        self.results.extend(id.map(|id| (id, result)));
    }

    /// Takes the first letter out. The time for which its reply is stored begins.
    pub fn take(&mut self, time: ClusterTime) -> Letter {
        let letter = self.letters.pop_front().expect("a current batch has a letter");
        let NewMessage { is_call, once, keep, .. } = &letter.message;
        self.stored
            .extend(letter.id.filter(|_| *is_call || once.is_some()).map(|id| (id, (time + *keep, once.clone()))));
        letter
    }

    /// Replaces or cancels the timer, also if it has fired (H8).
    pub fn set_timer(&mut self, timer: Option<(ClusterTime, Bytes)>) {
        self.has_withdrawn |= self.has_fired();
        self.letters.retain(|letter| !letter.is_of_timer);
        self.timer = timer;
    }

    pub fn expire(&mut self, time: ClusterTime) {
        self.stored.retain(|_, (until, _)| *until > time);
        if let Some((_, body)) = self.timer.take_if(|(due, _)| *due <= time) {
            self.letters.push_back(Letter { is_of_timer: true, ..Letter::one_way(body) });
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
    pub fn compare(&mut self, view: &ActorView, mut dead: Vec<Bytes>) -> Verdict {
        let rule_of_letters = if std::mem::take(&mut self.has_withdrawn) { "H8" } else { "H5" };
        dead.sort();
        self.dead.sort();
        same("H6", "state", view.state.as_ref().map(|state| &state.value), self.state.as_ref())?;
        same("H8", "number of timers", view.timers.len(), usize::from(self.timer.is_some() || self.has_fired()))?;
        same("H7", "list of dead letters", &dead, &self.dead)?;
        same(rule_of_letters, "number of letters", view.waiting as usize, self.letters.len())
    }

    fn has_fired(&self) -> bool {
        self.letters.iter().any(|letter| letter.is_of_timer)
    }
}

/// Checks that the state has the value that a rule demands.
pub fn same<T: PartialEq + std::fmt::Debug>(rule: &str, name: &str, found: T, expected: T) -> Verdict {
    if found == expected { Ok(()) } else { Err(format!("{rule} the {name} is {found:?}, not {expected:?}")) }
}
