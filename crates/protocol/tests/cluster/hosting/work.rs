//! The work of members under their grants: on a shard, as the singleton, or in the turns of an account.
//!
//! These checks need the processes, because the log does not show them:
//!
//! * Work on a shard begins only when no other process may take a step on it (H1).
//! * The singleton gets a message at most once, after the log has taken it for this instance (H10).
//! * It gets no call that had timed out or was withdrawn by then.
//! * An account has one turn at a time among the hosts with live sessions (H11).

use tenure_protocol::hosting::{BatchRun, HostInput};
use tenure_protocol::{Fence, SessionId};
use tenure_state::{
    ActorAction, ActorOperation, HostReport, MessageBatch, MessageOrigin, Operation, SetPurpose, ShardAction,
};

use super::members::{Member, MemberId};
use super::{ToHosting, bank, set_of};
use crate::checks::check::Verdict;
use crate::options::MS;
use crate::world::World;

/// The end of some work.
pub enum Progress {
    /// The singleton with this fence has started, or has handled a batch.
    Singleton(Fence, Vec<HostInput>),
    /// The work under this fence has stopped.
    Stopped(Fence),
    /// An account has taken its turns in the host with this session.
    Ran(SessionId, HostReport),
    /// A message ends the host.
    Poisoned,
}

impl World {
    pub(super) fn on_progress(&mut self, at: usize, id: MemberId, progress: Progress) {
        let member = self.hosting.members.get(&id);
        let is_working = |fence| member.is_some_and(|member| member.working.contains_key(&fence));
        match progress {
            Progress::Singleton(fence, inputs) if is_working(fence) => self.drive(id, inputs),
            Progress::Stopped(fence) if is_working(fence) => self.on_stopped(id, fence),
            Progress::Singleton(..) | Progress::Stopped(_) => {}
            Progress::Ran(_, HostReport { key, fence, stamp, work }) if member.is_some() => {
                self.member(id).running.remove(&key);
                self.drive(id, [HostInput::Ran { fence, stamp, turns: Some(work) }]);
            }
            // A former host reports as if it had not noticed its end.
            Progress::Ran(session, report) => {
                let action = ActorAction::Report { session, reports: vec![report] };
                self.write_unheeded(at, Operation::Actors(ActorOperation { kind: set_of(SetPurpose::Actors), action }));
            }
            Progress::Poisoned => self.end_member(id),
        }
    }

    pub(super) fn begin_shard(&mut self, id: MemberId, shard: u32, fence: Fence) {
        let verdict = self.is_alone_on(&self.hosting.members[&id], shard);
        self.judge(verdict);
        let Member { at, purpose, ref mut working, .. } = *self.member(id);
        working.insert(fence, shard);
        self.show(at, || format!("starts {}", name_of(purpose, shard)));
    }

    /// Checks that the guards of two members never allow steps on one shard at the same time. If clocks break their
    /// bound, that holds only between live sessions (H1).
    fn is_alone_on(&self, member: &Member, shard: u32) -> Verdict {
        let may_step = |Member { at, session, .. }: &Member| {
            self.hosts[*at].guards.allows_step(*session, self.hosts[*at].local(self.time))
                && (self.options.is_clock_bound_kept || self.check.oracle.state.has_session(*session))
        };
        let is_on_it =
            |other: &&Member| other.purpose == member.purpose && other.working.values().any(|it| *it == shard);
        match self.hosting.members.values().filter(is_on_it).find(|other| may_step(other) && may_step(member)) {
            Some(other) => {
                let work = name_of(member.purpose, shard);
                Err(format!("H1 n{} starts {work}, and n{} has not stopped", member.at + 1, other.at + 1))
            }
            None => Ok(()),
        }
    }

    pub(super) fn stop_shard(&mut self, id: MemberId, fence: Fence) {
        let Member { stop_takes, busy_until, .. } = *self.member(id);
        self.progress_in(busy_until.saturating_sub(self.time) + stop_takes, id, Progress::Stopped(fence));
    }

    pub(super) fn on_stopped(&mut self, id: MemberId, fence: Fence) {
        let Member { at, purpose, ref mut working, .. } = *self.member(id);
        let shard = working.remove(&fence).expect("only running work stops");
        self.show(at, || format!("has stopped {}", name_of(purpose, shard)));
        match purpose {
            SetPurpose::Singleton => self.drive(id, [HostInput::Stopped(fence)]),
            _ => self.change_membership(id, ShardAction::Release(vec![fence])),
        }
    }

    pub(super) fn start_singleton(&mut self, id: MemberId, fence: Fence) {
        self.begin_shard(id, 0, fence);
        let takes = self.duration_of(b"");
        self.occupy_singleton(id, takes, Progress::Singleton(fence, vec![HostInput::Started(fence)]));
    }

    pub(super) fn pass_to_singleton(&mut self, id: MemberId, batch: &MessageBatch) {
        let (at, fence, mut takes, mut inputs) = (self.member(id).at, batch.fence, 0, Vec::new());
        for message in &batch.messages {
            if self.ledger().taker_of(message.id) != Some(fence) {
                self.judge(Err(format!("H10 the singleton gets {}, which was not taken under {fence}", message.id)));
            }
            if self.ledger().was_overdue(message.id) {
                self.judge(Err(format!("H21 the singleton gets {}, which had timed out", message.id)));
            }
            if !self.hosting.passed.insert(message.id) {
                self.judge(Err(format!("H10 the singleton gets {} twice", message.id)));
            }
            self.show(at, || format!("passes `{}` to the singleton", bank::words(&message.body).join(" ")));
            takes += self.duration_of(&message.body);
            inputs.extend(message.is_call.then(|| HostInput::Reply(fence, message.id, Ok(message.body.clone()))));
        }
        inputs.push(HostInput::Ran { fence, stamp: batch.stamp, turns: None });
        self.occupy_singleton(id, takes, Progress::Singleton(fence, inputs));
    }

    fn occupy_singleton(&mut self, id: MemberId, takes: u64, progress: Progress) {
        self.member(id).busy_until = self.time + takes;
        self.progress_in(takes, id, progress);
    }

    /// Runs the first messages of a batch. As in the library, no turn follows a slow one in the same report.
    pub(super) fn run_account(&mut self, id: MemberId, batch: MessageBatch) {
        let Member { at, session, version, .. } = *self.member(id);
        let (key, fence, stamp) = (batch.key.clone(), batch.fence, batch.stamp);
        let lives = |session| self.check.oracle.state.has_session(session);
        if lives(session) && self.hosting.members.values().any(|it| it.running.contains(&key) && lives(it.session)) {
            self.judge(Err(format!("H11 n{} begins a turn of {key}, and an earlier one has not ended", at + 1)));
        }
        self.member(id).running.insert(key.clone());
        let (mut run, mut takes) = (BatchRun::new(batch, version, bank::retry_of(version)), 0);
        while let Some(message) = run.message().filter(|_| takes < 10 * MS) {
            let words = bank::words(&message.body);
            self.show(at, || format!("runs `{}` for {key}", words.join(" ")));
            if let MessageOrigin::Answer(_) = message.origin {
                self.show(at, || format!("gives {key} {}", bank::origin_in_words(&message.origin)));
            }
            takes += self.duration_of(&message.body);
            if words == ["poison"] {
                return self.progress_in(takes, id, Progress::Poisoned);
            }
            bank::take_turn(&mut run);
        }
        // The next host needs as long for this batch, so only the fence speaks against the report of this one.
        if takes >= SLOW && self.by_chance(100) {
            self.upset(id);
        }
        let report = HostReport { key, fence, stamp, work: run.finish() };
        self.progress_in(takes, id, Progress::Ran(session, report));
    }

    /// Draws the time that a handler takes for a message.
    fn duration_of(&mut self, message: &[u8]) -> u64 {
        if bank::words(message) == ["slow"] {
            return SLOW;
        }
        if self.by_chance(100) { self.dice.between(MS, 200 * MS) } else { MS / 10 }
    }

    fn progress_in(&mut self, wait: u64, id: MemberId, progress: Progress) {
        let at = self.member(id).at;
        self.after(wait, at, ToHosting::Progress(id, Box::new(progress)));
    }
}

fn name_of(purpose: SetPurpose, shard: u32) -> String {
    if purpose == SetPurpose::Singleton { "the singleton".into() } else { format!("shard {shard}") }
}

/// The time that the message `slow` takes.
const SLOW: u64 = 500 * MS;
