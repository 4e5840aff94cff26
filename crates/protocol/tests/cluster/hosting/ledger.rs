//! The record of all actors. It follows the commands of the log, and decides independently which reports count.
//!
//! It takes only the ids of messages from the state. After each command about actors, the two must agree.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use bytes::Bytes;
use tenure_protocol::version::Version;
use tenure_protocol::{ClusterTime, Fence, MessageId, Revision, SessionId, TaskId};
use tenure_state::bounds::{MAX_MAILBOX, MAX_TAKEOVERS};
use tenure_state::{
    ActorAction, ActorAnswer, ActorFailure, ActorId, ActorOperation, ActorQuery, ActorRetry, ActorView, Answer,
    AwaitedOutcome, ClusterChange, Command, DeadLetter, HostReport, HostWork, MessageOrigin, NewMessage, Operation,
    Query, Refused, ReplyState, Room, Sent, SetPurpose, ShardAction, ShardOperation, State, StateChange, TaskState,
    TurnEffect, TurnResult, Turns,
};

use super::bank::account;
use super::holders::Holders;
use super::mailbox::{Host, Mailbox, same};
use super::set_of;
use crate::checks::check::Verdict;
use crate::naive_tree::Applied;

/// The shards and actors after the latest command.
#[derive(Default)]
pub struct Ledger {
    holders: Holders,
    actors: BTreeMap<ActorId, Mailbox>,
    /// The messages without an idempotency key that clients have sent. Each has a different content.
    sent: BTreeSet<Bytes>,
    /// The fence under which each message of the singleton was taken.
    taken: BTreeMap<MessageId, Fence>,
    /// The calls among them that had timed out.
    overdue: BTreeSet<MessageId>,
    /// True if the calls of the singleton end with the waits of their callers.
    limits_calls: bool,
    /// The dead letters at the last comparison, with their ids.
    dead: Vec<DeadLetter>,
    /// The time of the command, and the newest revision before it.
    time: ClusterTime,
    before: Revision,
    /// The tasks that the command has submitted, and that no turn accounts for yet.
    tasks: VecDeque<TaskId>,
    /// The actor and the message of each wait, until it ends.
    waits: Vec<Option<(ActorId, Bytes)>>,
    /// The numbers of the waits for tasks.
    awaited: BTreeMap<TaskId, usize>,
    /// The part of the quota that is taken.
    fill: f64,
}

impl Ledger {
    /// Follows a command that is no repetition of an answered request.
    pub fn follow(&mut self, &Applied { command, before, answer, changes, state }: &Applied<'_>) -> Verdict {
        (self.time, self.before, self.limits_calls) = (state.time(), before, state.version() >= Version::V12);
        for mailbox in self.actors.values_mut() {
            mailbox.holdover.take_if(|(host, _)| !state.has_session(host.session));
        }
        let mut change = None;
        match command {
            Command::Client { operation: Operation::Shards(operation), .. }
                if matches!(answer, Answer::Ok | Answer::Written(_)) =>
            {
                change = Some(operation.clone());
            }
            Command::Client { operation: Operation::Actors(operation), .. } => {
                let new = |change: &ClusterChange| {
                    if let ClusterChange::Submitted(task) = change { Some(*task) } else { None }
                };
                self.tasks = changes.iter().filter_map(new).collect();
                let Room { quota, taken, .. } = state.query(&Query::Room).try_into().expect("the room");
                self.fill = taken as f64 / quota.0 as f64;
                change = self.execute(operation, answer)?;
                same("H6", "number of tasks without a turn", self.tasks.len(), 0)?;
            }
            Command::Expire { before } => {
                let time = self.time.min(*before);
                for mailbox in self.actors.values_mut() {
                    mailbox.withdraw_calls(self.before, |_, deadline| deadline <= time);
                    mailbox.expire(time);
                }
            }
            _ => {}
        }
        if self.follow_tasks(changes, state)
            || matches!(command, Command::Client { operation: Operation::Actors(_), .. } | Command::Expire { .. })
        {
            self.compare(state)?;
        }
        self.holders.follow(change.as_ref(), before, state)
    }

    /// Returns the state of a call.
    pub(super) fn reply(&self, actor: &ActorId, id: MessageId) -> ReplyState {
        let mailbox = &self.actors[actor];
        let is_owed = self.holders.host_of(actor).is_some_and(|(_, grant)| self.taker_of(id) == Some(grant.fence));
        match (mailbox.stored.contains_key(&id), mailbox.results.get(&id)) {
            (true, Some(result)) => ReplyState::Done(result.clone()),
            (true, None) if is_owed => ReplyState::Pending,
            _ if mailbox.letters.iter().any(|letter| letter.id == Some(id)) => ReplyState::Pending,
            _ => ReplyState::Unknown,
        }
    }

    /// Returns true if a message has ended with this result. The text of a refusal is left to the state.
    pub(super) fn has_had_result(&self, actor: &ActorId, id: MessageId, result: &TurnResult) -> bool {
        let Mailbox { results, replaced, .. } = &self.actors[actor];
        let result = if matches!(result, Err(ActorFailure::Refused(_))) { refused() } else { result.clone() };
        results.get(&id) == Some(&result) || replaced.contains(&(id, result))
    }

    /// Returns the fence of the singleton that has taken a message.
    pub(super) fn taker_of(&self, id: MessageId) -> Option<Fence> {
        self.taken.get(&id).copied()
    }

    /// Returns true if a call had timed out when it was taken.
    pub(super) fn was_overdue(&self, id: MessageId) -> bool {
        self.overdue.contains(&id)
    }

    /// Returns an actor that has a letter or a timer.
    pub(super) fn busy_actor(&self) -> Option<&ActorId> {
        self.actors.iter().find(|(_, it)| !it.letters.is_empty() || it.timer.is_some()).map(|(actor, _)| actor)
    }

    /// Returns the actors that have letters, each with the revision before its last turn.
    pub(super) fn with_letters(&self) -> impl Iterator<Item = (&ActorId, Revision)> {
        self.actors.iter().filter(|(_, it)| !it.letters.is_empty()).map(|(actor, it)| (actor, it.outdated))
    }

    /// Follows an operation. Returns the release that its reports contain.
    fn execute(
        &mut self,
        ActorOperation { kind, action }: &ActorOperation,
        answer: &Answer,
    ) -> Result<Option<ShardOperation>, String> {
        let actor = |key: &str| ActorId { kind: kind.clone(), key: key.into() };
        if let ActorAction::Send { received, .. } | ActorAction::SendEach { received, .. } = action
            && matches!(answer, Answer::Actors(_) | Answer::Refused(Refused::Quota(_)))
        {
            for mailbox in self.actors.values_mut() {
                mailbox.withdraw_calls(self.before, |id, _| received.contains(&id));
                mailbox.confirm(received, kind.purpose == SetPurpose::Actors);
            }
        }
        match (action, answer) {
            (ActorAction::Send { key, messages, .. }, Answer::Actors(ActorAnswer::Sent(Sent::Accepted(ids)))) => {
                messages.iter().zip(ids).try_for_each(|(message, id)| self.accept(&actor(key), message, *id))?;
            }
            (ActorAction::Send { key, messages, .. }, Answer::Actors(_) | Answer::Refused(Refused::Quota(_))) => {
                self.check_refusal(&actor(key), messages.len())?;
            }
            (ActorAction::SendEach { messages, .. }, Answer::Actors(ActorAnswer::SentEach(results))) => {
                messages.iter().zip(results).try_for_each(|((key, message), sent)| match sent {
                    Ok(Sent::Accepted(ids)) => self.accept(&actor(key), message, ids[0]),
                    _ => self.check_refusal(&actor(key), 1),
                })?;
            }
            (
                ActorAction::Report { session, reports },
                Answer::Actors(ActorAnswer::Judged(verdicts) | ActorAnswer::Taken(verdicts, _)),
            ) => {
                let mut released = Vec::new();
                for (report, &verdict) in reports.iter().zip(verdicts) {
                    let (rule, is_accepted) = self.judge(&actor(&report.key), *session, report, verdict)?;
                    same(rule, "verdict", verdict, is_accepted).map_err(|why| format!("{why}, on {report:?}"))?;
                    self.pass_answers(&actor(&report.key));
                    released.extend((verdict && matches!(report.work, HostWork::Release(_))).then_some(report.fence));
                }
                let action = (!released.is_empty()).then_some(ShardAction::Release(released));
                return Ok(action.map(|action| ShardOperation { set: kind.clone(), session: *session, action }));
            }
            (ActorAction::Remove(key), Answer::Ok) => self.remove(&actor(key)),
            (ActorAction::RetryDead(ids) | ActorAction::RemoveDead(ids), Answer::Count(_)) => {
                for DeadLetter { id, key, .. } in self.dead.iter().filter(|letter| ids.contains(&letter.id)) {
                    let mailbox = self.actors.entry(account(key)).or_default();
                    mailbox.take_dead(*id, matches!(action, ActorAction::RetryDead(_)), self.time);
                }
            }
            _ => {}
        }
        Ok(None)
    }

    fn accept(&mut self, actor: &ActorId, message: &NewMessage, id: MessageId) -> Verdict {
        if message.once.is_none() && !self.sent.insert(message.body.clone()) {
            return Err(format!("H4 {message:?} was appended twice"));
        }
        let revoked = self.holders.host_of(actor).and_then(|(_, grant)| grant.is_revoked.then_some(grant.fence));
        let is_limited = self.limits_calls && actor.kind.purpose == SetPurpose::Singleton;
        let deadline = (is_limited && message.is_call && message.once.is_none()).then(|| self.time + message.keep);
        let (before, mailbox) = (self.before, self.mailbox(actor));
        if id.0 > before.0 && message.once.is_none() && mailbox.letters.len() >= MAX_MAILBOX as usize {
            return Err(format!("H5 {message:?} was appended to a full mailbox"));
        }
        mailbox.accept(message, id, before, revoked)?;
        if let Some(letter) = mailbox.letters.back_mut().filter(|_| deadline.is_some()) {
            letter.deadline = deadline;
        }
        Ok(())
    }

    /// Checks that so many messages had no host or no room.
    fn check_refusal(&mut self, actor: &ActorId, count: usize) -> Verdict {
        let is_full = self.mailbox(actor).letters.len() + count > MAX_MAILBOX as usize || self.fill > NEARLY_FULL;
        same("H5", "need for a refusal", is_full || self.holders.host_of(actor).is_none(), true)
    }

    fn remove(&mut self, actor: &ActorId) {
        self.waits.iter_mut().for_each(|wait| drop(wait.take_if(|(asker, _)| asker == actor)));
        for letter in self.actors.values_mut().flat_map(|mailbox| &mut mailbox.letters) {
            letter.wait.take_if(|wait| self.waits[*wait].is_none());
        }
        let (before, time) = (self.before, self.time);
        self.mailbox(actor).remove(before, time);
        self.pass_answers(actor);
    }

    /// Delivers the responses that an actor has given.
    fn pass_answers(&mut self, from: &ActorId) {
        std::mem::take(&mut self.mailbox(from).answers).into_iter().for_each(|(wait, it)| self.deliver(wait, it));
    }

    /// Delivers the results of the tasks that have ended. Returns true if one was awaited.
    fn follow_tasks(&mut self, changes: &[ClusterChange], state: &State) -> bool {
        let awaited = self.awaited.len();
        for change in changes {
            if let ClusterChange::Ended { task, .. } = change
                && let Some(wait) = self.awaited.remove(task)
            {
                match state.task_state(*task) {
                    Some(TaskState::Done { output, .. }) => self.deliver(wait, AwaitedOutcome::Value(output)),
                    _ => self.deliver(wait, AwaitedOutcome::TaskLost),
                }
            }
        }
        self.awaited.len() < awaited
    }

    fn deliver(&mut self, wait: usize, answered: AwaitedOutcome) {
        if let Some((actor, body)) = self.waits[wait].take() {
            self.mailbox(&actor).receive(body).origin = MessageOrigin::Answer(answered.into());
        }
    }

    /// Returns the host of a report, if it may report on this actor (H3, H11).
    fn reporter(&mut self, actor: &ActorId, session: SessionId, report: &HostReport) -> Option<Host> {
        let is_it = |host: &Host| (host.session, host.fence) == (session, report.fence);
        if let holdover @ Some(_) = &mut self.mailbox(actor).holdover {
            let ended = holdover
                .take_if(|(host, stamp)| is_it(host) && *stamp == report.stamp && report.work.turns().is_some());
            return ended.map(|(host, _)| host);
        }
        let (member, grant) = self.holders.host_of(actor)?;
        Some(Host { session: member.session, fence: grant.fence, version: member.version }).filter(is_it)
    }

    /// Follows a report. Returns the rule that decides about it, and true if it must be accepted.
    fn judge(
        &mut self,
        actor: &ActorId,
        session: SessionId,
        report: &HostReport,
        verdict: bool,
    ) -> Result<(&'static str, bool), String> {
        let Some(host) = self.reporter(actor, session, report) else {
            let is_holder = self.holders.host_of(actor).is_some_and(|(_, grant)| grant.fence == report.fence);
            return same("H11", "presence of a held-over batch at the holder", is_holder, false)
                .map(|()| ("H3", false));
        };
        let (mailbox, fence) = (self.actors.entry(actor.clone()).or_default(), report.fence);
        Ok(match &report.work {
            HostWork::Release(running) => {
                for (key, stamp) in running {
                    let mailbox = self.mailbox(&account(key));
                    mailbox.holdover = Some((host, *stamp));
                    mailbox.letters.front_mut().map(|first| first.takeovers.remove(&fence));
                }
                ("H11", true)
            }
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
                    let letter = mailbox.take(self.time);
                    self.taken.extend(letter.id.map(|id| (id, fence)));
                    self.overdue.extend(letter.id.filter(|_| letter.deadline.is_some_and(|end| end <= self.time)));
                }
                ("H10", true)
            }
            HostWork::Turns(turns) => ("H6", self.record(actor, host, (turns, ActorRetry::DEFAULT), verdict)?),
            HostWork::TurnsUnder(retry, turns) => ("H6", self.record(actor, host, (turns, *retry), verdict)?),
        })
    }

    /// Follows current turns. Returns false if they must be refused. Near the limits of the quota, `verdict` decides.
    fn record(
        &mut self,
        actor: &ActorId,
        host: Host,
        (turns, retry): (&Turns, ActorRetry),
        verdict: bool,
    ) -> Result<bool, String> {
        let (time, mailbox) = (self.time, self.actors.entry(actor.clone()).or_default());
        let state = mailbox.replay(host, turns, retry)?;
        mailbox.outdated = self.before;
        let has_task = turns.effects.iter().any(|effect| matches!(effect, TurnEffect::Submit(_)));
        let lacks_room = !verdict && self.fill > if has_task { NEARLY_FULL } else { OVERFULL };
        if lacks_room
            || turns.effects.iter().any(|effect| matches!(effect, TurnEffect::Send(to, _) if to.key.is_empty()))
        {
            if turns.results.len() == 1 {
                mailbox.turn(refused(), retry, time);
            }
            return Ok(false);
        }
        if turns.state != StateChange::Keep {
            (mailbox.state, mailbox.version) = (state, host.version);
        }
        turns.results.iter().for_each(|result| mailbox.turn(result.clone(), retry, time));
        self.pass_answers(actor);
        let mut effects = turns.effects.iter().cloned().peekable();
        while let Some(effect) = effects.next() {
            let wait = matches!(effects.peek(), Some(TurnEffect::Await(_))).then_some(self.waits.len());
            match effect {
                TurnEffect::Send(to, body) => self.mailbox(&to).receive(body).wait = wait,
                TurnEffect::Submit(_) => {
                    let task = self.tasks.pop_front().ok_or("H6 the task of a turn is missing")?;
                    self.awaited.extend(wait.map(|wait| (task, wait)));
                }
                TurnEffect::Await(body) => self.waits.push(Some((actor.clone(), body))),
                TurnEffect::SetTimer { after, body, .. } => self.mailbox(actor).set_timer(Some((time + after, body))),
                TurnEffect::CancelTimer(_) | TurnEffect::CancelTimers => self.mailbox(actor).set_timer(None),
            }
        }
        Ok(true)
    }

    fn compare(&mut self, state: &State) -> Verdict {
        self.dead = dead_letters(state);
        for (actor, mailbox) in &self.actors {
            let Some(&(id, _)) = mailbox.replaced.last() else { continue };
            let found = state.query(&Query::Actors(ActorQuery::Reply(actor.clone(), id))).try_into();
            let waits = self.reply(actor, id) == ReplyState::Pending;
            same("H12", "wait of a replayed message", found == Ok(ReplyState::Pending), waits)?;
        }
        self.actors.iter_mut().try_for_each(|(actor, mailbox)| {
            let dead: Vec<_> = self.dead.iter().filter(|letter| letter.key == actor.key).collect();
            mailbox.compare(&view(state, actor), &dead).map_err(|why| format!("{why}, in {actor:?}"))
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

/// The parts of the quota above which messages and tasks, and above which turns, may find no room.
const NEARLY_FULL: f64 = 0.85;
const OVERFULL: f64 = 1.12;
