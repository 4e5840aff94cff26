//! The record of all actors. It follows the commands of the log, and decides by itself which reports count.
//!
//! It takes only the ids of messages from the state. After each command about actors, the two must agree.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use protocol::state::bounds::MAX_TAKEOVERS;
use protocol::state::{
    ActorAction, ActorAnswer, ActorFailure, ActorId, ActorOperation, ActorQuery, ActorView, Answer, ClusterChange,
    Command, DeadLetter, HostReport, HostWork, Operation, Query, ReplyState, Sent, SetPurpose, State, TurnEffect,
    TurnResult, Turns,
};
use protocol::{ClusterTime, Fence, MessageId, Revision, SessionId};

use super::bank::account;
use super::holders::Holders;
use super::mailbox::{Letter, Mailbox, same};
use super::set_of;
use crate::checks::check::Verdict;
use crate::naive_tree::Applied;

/// The shards and actors after the latest command.
#[derive(Default)]
pub struct Ledger {
    holders: Holders,
    actors: BTreeMap<ActorId, Mailbox>,
    /// The messages without a once key that clients have sent. Each has another text.
    sent: BTreeSet<Bytes>,
    /// The fence under which each message of the singleton was taken.
    taken: BTreeMap<MessageId, Fence>,
    /// The dead letters at the last comparison, with their ids.
    dead: Vec<DeadLetter>,
    /// The time of the command, and the newest revision before it.
    time: ClusterTime,
    before: Revision,
    /// The number of tasks that the command must submit.
    tasks: usize,
}

impl Ledger {
    /// Follows a command that is no repetition of an answered request.
    pub fn follow(&mut self, &Applied { command, before, answer, changes, state }: &Applied<'_>) -> Verdict {
        (self.time, self.before, self.tasks) = (state.time(), before, 0);
        match command {
            Command::Client { operation: Operation::Shards(operation), .. } if *answer == Answer::Ok => {
                return self.holders.follow(Some(operation), before, state);
            }
            Command::Client { operation: Operation::Actors(operation), .. } => {
                self.execute(operation, answer)?;
                let submitted = changes.iter().filter(|change| matches!(change, ClusterChange::Submitted(_)));
                same("H6", "number of new tasks", submitted.count(), self.tasks)?;
                self.compare(state)?;
            }
            Command::Expire { before } => {
                self.actors.values_mut().for_each(|mailbox| mailbox.expire(self.time.min(*before)));
                self.compare(state)?;
            }
            _ => {}
        }
        self.holders.follow(None, before, state)
    }

    /// Returns the state of a call.
    pub(super) fn reply(&self, actor: &ActorId, id: MessageId) -> ReplyState {
        let mailbox = &self.actors[actor];
        let is_owed = self.holders.host_of(actor).is_some_and(|(_, fence)| self.taker_of(id) == Some(fence));
        match (mailbox.stored.contains_key(&id), mailbox.results.get(&id)) {
            (true, Some(result)) => ReplyState::Done(result.clone()),
            (true, None) if is_owed => ReplyState::Pending,
            _ if mailbox.letters.iter().any(|letter| letter.id == Some(id)) => ReplyState::Pending,
            _ => ReplyState::Unknown,
        }
    }

    /// Returns true if a message has ended with this result. The text of a refusal is left to the state.
    pub(super) fn has_had_result(&self, actor: &ActorId, id: MessageId, result: &TurnResult) -> bool {
        let expected = self.actors[actor].results.get(&id);
        expected == Some(result) || (expected == Some(&refused()) && matches!(result, Err(ActorFailure::Refused(_))))
    }

    /// Returns the fence of the singleton that has taken a message.
    pub(super) fn taker_of(&self, id: MessageId) -> Option<Fence> {
        self.taken.get(&id).copied()
    }

    /// Returns an actor that has a letter or a timer.
    pub(super) fn busy_actor(&self) -> Option<&ActorId> {
        self.actors.iter().find(|(_, it)| !it.letters.is_empty() || it.timer.is_some()).map(|(actor, _)| actor)
    }

    /// Returns the actors that have letters, each with the revision before its last turn.
    pub(super) fn with_letters(&self) -> impl Iterator<Item = (&ActorId, Revision)> {
        self.actors.iter().filter(|(_, it)| !it.letters.is_empty()).map(|(actor, it)| (actor, it.outdated))
    }

    fn execute(&mut self, ActorOperation { kind, action }: &ActorOperation, answer: &Answer) -> Verdict {
        let actor = |key: &str| ActorId { kind: kind.clone(), key: key.into() };
        match (action, answer) {
            (ActorAction::Send { key, messages, received }, Answer::Actors(ActorAnswer::Sent(sent))) => {
                for mailbox in self.actors.values_mut() {
                    mailbox.stored.retain(|id, (_, once)| once.is_some() || !received.contains(id));
                }
                let Sent::Accepted(ids) = sent else {
                    return same("H5", "host of a refused message", self.holders.host_of(&actor(key)), None);
                };
                for (message, id) in messages.iter().zip(ids) {
                    if message.once.is_none() && !self.sent.insert(message.body.clone()) {
                        return Err(format!("H4 {message:?} was appended twice"));
                    }
                    self.actors.entry(actor(key)).or_default().accept(message, *id, self.before)?;
                }
            }
            (ActorAction::Report { session, reports }, Answer::Actors(ActorAnswer::Judged(verdicts))) => {
                for (report, verdict) in reports.iter().zip(verdicts) {
                    let (rule, is_accepted) = self.judge(&actor(&report.key), *session, report)?;
                    same(rule, "verdict", *verdict, is_accepted).map_err(|why| format!("{why}, on {report:?}"))?;
                }
            }
            (ActorAction::Remove(key), Answer::Ok) => {
                self.actors.entry(actor(key)).or_default().remove(self.before, self.time);
            }
            (ActorAction::RetryDead(ids) | ActorAction::RemoveDead(ids), Answer::Count(_)) => {
                for DeadLetter { key, body, .. } in self.dead.iter().filter(|letter| ids.contains(&letter.id)) {
                    let mailbox = self.actors.entry(account(key)).or_default();
                    let index = mailbox.dead.iter().position(|dead| dead == body).expect("they were compared");
                    let letter = Letter::one_way(mailbox.dead.remove(index));
                    mailbox.letters.extend(matches!(action, ActorAction::RetryDead(_)).then_some(letter));
                }
            }
            _ => {}
        }
        Ok(())
    }

    /// Follows a report. Returns the rule that decides about it, and true if it must be accepted.
    fn judge(
        &mut self,
        actor: &ActorId,
        session: SessionId,
        report: &HostReport,
    ) -> Result<(&'static str, bool), String> {
        let (mailbox, fence) = (self.actors.entry(actor.clone()).or_default(), report.fence);
        Ok(match &report.work {
            _ if self.holders.host_of(actor) != Some((session, fence)) => ("H3", false),
            HostWork::Reply(id, result) => {
                let is_open = mailbox.stored.contains_key(id) && !mailbox.results.contains_key(id);
                let is_owed = is_open && self.taken.get(id) == Some(&fence);
                mailbox.results.extend(is_owed.then(|| (*id, result.clone())));
                ("H9", is_owed)
            }
            _ if report.stamp <= mailbox.outdated => ("H4", false),
            HostWork::Begin => {
                mailbox.letters[0].takeovers.insert(fence);
                let may_run = mailbox.letters[0].takeovers.len() <= MAX_TAKEOVERS as usize;
                if !may_run {
                    mailbox.outdated = self.before;
                    mailbox.finish(Err(ActorFailure::KillsHosts), self.time);
                }
                ("H7", may_run)
            }
            HostWork::Take(last) => {
                mailbox.outdated = self.before;
                while mailbox.letters.front().is_some_and(|letter| letter.id <= Some(*last)) {
                    self.taken.extend(mailbox.take(self.time).id.map(|id| (id, fence)));
                }
                ("H10", true)
            }
            HostWork::Turns(turns) => ("H6", self.record(actor, turns)?),
        })
    }

    /// Follows current turns. Returns false if one of them has an effect that must be refused.
    fn record(&mut self, actor: &ActorId, turns: &Turns) -> Result<bool, String> {
        let (time, mailbox) = (self.time, self.actors.entry(actor.clone()).or_default());
        let state = mailbox.replay(turns)?;
        mailbox.outdated = self.before;
        if turns.effects.iter().any(|effect| matches!(effect, TurnEffect::Send(to, _) if to.key.is_empty())) {
            if turns.results.len() == 1 {
                mailbox.turn(refused(), time);
            }
            return Ok(false);
        }
        mailbox.state = state;
        turns.results.iter().for_each(|result| mailbox.turn(result.clone(), time));
        for effect in turns.effects.iter().cloned() {
            match effect {
                TurnEffect::Send(to, body) => self.mailbox(&to).letters.push_back(Letter::one_way(body)),
                TurnEffect::Submit(_) => self.tasks += 1,
                TurnEffect::SetTimer { after, body, .. } => self.mailbox(actor).set_timer(Some((time + after, body))),
                TurnEffect::CancelTimer(_) | TurnEffect::CancelTimers => self.mailbox(actor).set_timer(None),
            }
        }
        Ok(true)
    }

    fn compare(&mut self, state: &State) -> Verdict {
        self.dead = dead_letters(state);
        self.actors.iter_mut().try_for_each(|(actor, mailbox)| {
            let dead = self.dead.iter().filter(|letter| letter.key == actor.key).map(|letter| letter.body.clone());
            mailbox.compare(&view(state, actor), dead.collect()).map_err(|why| format!("{why}, in {actor:?}"))
        })
    }

    fn mailbox(&mut self, actor: &ActorId) -> &mut Mailbox {
        self.actors.entry(actor.clone()).or_default()
    }
}

/// Returns an actor, as the state has it.
pub fn view(state: &State, actor: &ActorId) -> ActorView {
    state.query(&Query::Actors(ActorQuery::Actor(actor.clone()))).try_into().expect("an actor")
}

/// Returns the dead letters of the bank, as the state has them.
pub fn dead_letters(state: &State) -> Vec<DeadLetter> {
    let query = ActorQuery::DeadLetters { kind: set_of(SetPurpose::Actors), after: MessageId(0), limit: u32::MAX };
    state.query(&Query::Actors(query)).try_into().expect("dead letters")
}

fn refused() -> TurnResult {
    Err(ActorFailure::Refused(String::new()))
}
