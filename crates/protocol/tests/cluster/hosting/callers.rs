//! The callers of actors, and an operator who removes an account and looks after dead letters.
//!
//! A caller must get the result that the ledger has for its message. The turn lies between the call and its reply in
//! the order of the log, so the calls of one actor are linearizable.

use std::time::Duration;

use tenure_protocol::MessageId;
use tenure_protocol::client::{CallWork, Consistency};
use tenure_state::{
    ActorAction, ActorFailure, ActorId, ActorOperation, ActorQuery, Answer, NewMessage, Operation, Query, ReplyState,
    Sent, SetPurpose,
};

use super::bank::{ACCOUNTS, SPARE, account, words};
use super::ledger::dead_letters;
use super::{Purpose, set_of, singleton};
use crate::world::World;

impl World {
    /// Draws the next request of a process, unless many are pending.
    pub(super) fn draw_messages(&mut self, at: usize) {
        if self.is_calm || self.calls_of(at) >= CALLS_MAX {
            return;
        }
        let key = if self.dice.happens(150) { SPARE } else { self.dice.pick(&ACCOUNTS) };
        let (actor, is_call) = (account(key), self.dice.happens(600));
        let once = self.dice.happens(300).then(|| self.dice.between(0, 8).to_string());
        let remind = format!("remind {}", self.dice.pick(&[0, 30, 300, 3_000]));
        let cancel = self.dice.pick(&["cancel", "cancel-all", "remind 100"]);
        let transfer = format!("transfer {} {}", self.dice.pick(&ACCOUNTS), self.dice.between(1, 40));
        let ask = format!("ask {} {}", self.dice.pick(&["a", "b", SPARE]), self.dice.pick(&["origin", "fail", "slow"]));
        let lines: &[&str] = match self.dice.between(0, 999) {
            0..30 => return self.draw_repair(at),
            30..200 => return self.send_messages(at, singleton(), &["one", "two"], is_call, None),
            200..600 if key != SPARE => &[&transfer],
            600..680 => &[&remind],
            680..740 => &["slow", cancel],
            740..770 => &[&remind, "slow", "slow", cancel],
            770..810 => &["task"],
            810..840 => &["balance", "fail", "task"],
            840..865 => &["task", "misdirect", "balance"],
            865..868 => &["balance", "poison"],
            868..930 => &[&ask, "await", "origin"],
            _ => &["balance"],
        };
        self.send_messages(at, actor, lines, is_call, once.as_deref());
    }

    fn draw_repair(&mut self, at: usize) {
        let dead = dead_letters(&self.check.oracle.state);
        let failing = dead.iter().filter(|letter| words(&letter.body)[0] != "deposit");
        let action = match self.dice.between(0, 2) {
            0 => ActorAction::RetryDead(dead.iter().take(1).map(|letter| letter.id).collect()),
            1 => ActorAction::RemoveDead(failing.take(2).map(|letter| letter.id).collect()),
            _ => ActorAction::Remove(SPARE.into()),
        };
        self.repair(at, action);
    }

    pub(super) fn repair(&mut self, at: usize, action: ActorAction) {
        self.write_unheeded(at, Operation::Actors(ActorOperation { kind: set_of(SetPurpose::Actors), action }));
    }

    /// Sends messages in one request. With `once`, each has an idempotency key that begins with it.
    pub(super) fn send_messages(
        &mut self,
        at: usize,
        actor: ActorId,
        lines: &[&str],
        is_call: bool,
        once: Option<&str>,
    ) {
        let is_brief = self.by_chance(200) || lines == ["brief"];
        let keep = Duration::from_millis(if is_brief { 300 } else { 20_000 });
        let message = |(index, line)| NewMessage {
            body: format!("{} {line}", self.history.number()).into(),
            is_call,
            once: once.map(|once| format!("{once}/{index}").into()),
            keep,
        };
        let messages = lines.iter().enumerate().map(message).collect();
        let received = self.hosting.received.remove(&actor.kind).unwrap_or_default();
        let action = ActorAction::Send { key: actor.key.clone(), messages, received };
        let work = CallWork::Write(Operation::Actors(ActorOperation { kind: actor.kind.clone(), action }));
        self.request(at, Purpose::Send { actor, is_call, has_once_key: once.is_some() }, work);
    }

    pub(super) fn on_sent(&mut self, at: usize, actor: &ActorId, is_call: bool, answer: Answer) {
        let Sent::Accepted(ids) = answer.try_into().expect("the messages are valid") else {
            return self.show(at, || "finds no host".into());
        };
        for id in ids.into_iter().filter(|_| is_call) {
            if *actor == singleton() && self.by_chance(150) {
                self.withdraw(at, vec![id]);
            }
            let query = Query::Actors(ActorQuery::Reply(actor.clone(), id));
            self.request(at, Purpose::Reply(actor.clone(), id), CallWork::Read(query, Consistency::Linearizable));
        }
    }

    /// Withdraws the calls of the singleton for which a process waits.
    pub(super) fn withdraw_all(&mut self, at: usize) {
        let own = self.hosting.requests.values().filter(|request| request.at == at);
        let ids = own.filter_map(|request| match &request.purpose {
            Purpose::Reply(actor, id) if *actor == singleton() => Some(*id),
            _ => None,
        });
        let ids = ids.collect();
        self.withdraw(at, ids);
    }

    fn withdraw(&mut self, at: usize, received: Vec<MessageId>) {
        let ActorId { kind, key } = singleton();
        let action = ActorAction::Send { key, messages: Vec::new(), received };
        self.write_unheeded(at, Operation::Actors(ActorOperation { kind, action }));
    }

    pub(super) fn on_reply(&mut self, at: usize, actor: ActorId, id: MessageId, answer: Answer) {
        let reply: ReplyState = answer.try_into().expect("the query is valid");
        let is_right = match &reply {
            ReplyState::Done(result) => self.ledger().has_had_result(&actor, id, result),
            // If clocks break their bound, a former leader may answer that has not got the message.
            ReplyState::Unknown => !self.options.is_clock_bound_kept || self.ledger().reply(&actor, id) == reply,
            ReplyState::Pending => false,
        };
        if !is_right {
            self.judge(Err(format!("H9 the caller of {id} gets {reply:?}, not {:?}", self.ledger().reply(&actor, id))));
        }
        self.show(at, || in_words(&reply));
        if reply != ReplyState::Unknown {
            self.hosting.replies += 1;
            self.hosting.received.entry(actor.kind).or_default().push(id);
        }
    }

    /// Returns the number of the pending requests of the callers in one process.
    pub(super) fn calls_of(&self, at: usize) -> usize {
        let own = self.hosting.requests.values().filter(|request| request.at == at);
        own.filter(|request| matches!(request.purpose, Purpose::Send { .. } | Purpose::Reply(..))).count()
    }
}

fn in_words(reply: &ReplyState) -> String {
    match reply {
        ReplyState::Done(Ok(reply)) => format!("gets the reply `{}`", words(reply).join(" ")),
        ReplyState::Done(Err(ActorFailure::Failed(why) | ActorFailure::Rejected { text: why, .. })) => {
            format!("gets a failure: {}", words(why.as_bytes()).join(" "))
        }
        ReplyState::Done(Err(failure)) => format!("gets a failure: {failure}"),
        ReplyState::Pending | ReplyState::Unknown => "gets no reply".into(),
    }
}

/// The number of pending requests at which a process sends no further message.
const CALLS_MAX: usize = 12;
