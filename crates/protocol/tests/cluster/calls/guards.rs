//! Simulated work under rights. A step of the work begins only when `GuardPolicy` allows it.
//!
//! These checks are the guarantees of `Guard`:
//!
//! * By the node's own clock, a step that takes no longer than the margin ends before its session. This also holds if
//!   the work or its timer wakes up late, after a pause, or after a sleep of the machine in which timers stood still.
//! * If clocks keep their bound, no step begins or continues after the log has let its session expire, and only frozen
//!   work is left at that time. So no other session holds a conflicting right (`rights`). There are exceptions: another
//!   client released the claim or ended the session, or there was evidence of death and the session allows it.
//! * No step begins after the application was told that its claim or its session has ended, and it is always told
//!   (I11).
//! * Whatever the clocks show, an external system that checks fences never refuses the session that holds the lock.
//!   Keys that are written under the condition `held` are written in the order of fences.
//!
//! # Invariants
//!
//! * Work waits for one event at a time: its timer or another event, whichever is earlier.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use tenure_protocol::client::{CallError, CallWork, Consistency, GuardPolicy, Validity};
use tenure_protocol::{ClaimId, Fence, Nanos, SessionId};
use tenure_state::{
    Answer, Claim, ClaimState, Condition, KeyOperation, Mode, Operation, Put, Query, RightId, RightKind,
    RightOperation, Transaction,
};

use crate::calls::claims::Asked;
use crate::calls::work::{History, Kind, value};
use crate::checks::check::Verdict;
use crate::host::Host;
use crate::options::MS;
use crate::world::{Happening, World};

/// The locks and other primitives of a host's application, as far as it knows them.
#[derive(Default)]
pub struct Guards {
    /// The state of its sessions, as its client reported it last.
    validity: BTreeMap<SessionId, Validity>,
    /// Claims that wait for their grant.
    wishes: BTreeMap<ClaimId, Wish>,
    /// Work under rights that were granted.
    works: BTreeMap<ClaimId, Guarded>,
    /// For each session, the pending call that returns its ended claims.
    asked: BTreeMap<SessionId, u64>,
}

/// A claim of the application.
#[derive(Clone)]
struct Wish {
    right: RightId,
    session: SessionId,
    /// True if only one session can hold the primitive at a time.
    is_exclusive: bool,
}

/// Work under a lock or another primitive.
struct Guarded {
    wish: Wish,
    fence: Fence,
    /// True if the cluster has reported the end of the claim.
    has_ended: bool,
    /// The time of its next wake-up.
    due: u64,
    /// True if it wakes up later than the margin allows for.
    is_late: bool,
    /// The end of its latest step.
    busy_until: u64,
}

impl Guards {
    /// Records the state of a session.
    pub fn note(&mut self, session: SessionId, validity: Validity) {
        self.validity.insert(session, validity);
    }

    /// Records that the process is paused. Nothing is guaranteed for the steps that have begun.
    pub fn freeze(&mut self) {
        self.works.values_mut().for_each(|work| work.busy_until = 0);
    }

    /// Returns true if a step of work under this session may begin.
    pub fn allows_step(&self, session: SessionId, now: Nanos) -> bool {
        self.validity.get(&session).is_some_and(|validity| GuardPolicy::WORK.step(*validity, now).is_ok())
    }

    /// Returns the claims for whose grants the application waits.
    pub fn awaited(&self) -> impl Iterator<Item = ClaimId> {
        self.wishes.iter().filter(|(_, wish)| self.lives(wish.session)).map(|(claim, _)| *claim)
    }

    fn of(&self, session: SessionId) -> impl Iterator<Item = (ClaimId, &Guarded)> {
        self.works.iter().filter(move |(_, work)| work.wish.session == session).map(|(claim, work)| (*claim, work))
    }

    fn lives(&self, session: SessionId) -> bool {
        matches!(self.validity.get(&session), Some(Validity::Until(_)))
    }

    fn step(&self, work: &Guarded, now: Nanos) -> Option<Nanos> {
        let validity = self.validity.get(&work.wish.session)?.of_claim(work.has_ended);
        GuardPolicy::WORK.step(validity, now).ok()
    }
}

impl World {
    /// Handles the result of a call about rights.
    pub(crate) fn heed(&mut self, at: usize, call: u64, asked: Asked, result: &Result<Answer, CallError>) {
        let guards = &mut self.hosts[at].guards;
        match (asked, result) {
            (Asked::Claim(Claim { right, session, mode, .. }), Ok(Answer::Claimed(claimed))) => {
                let is_exclusive = mode == Mode::Exclusive && right.kind != RightKind::Queue;
                let wish = Wish { right, session, is_exclusive };
                match claimed.fence {
                    _ if !guards.lives(session) => {}
                    Some(fence) => self.begin_work(at, claimed.claim, wish, fence),
                    None => {
                        guards.wishes.insert(claimed.claim, wish);
                        self.await_grant(at, claimed.claim);
                    }
                }
            }
            (Asked::Await(_, claim), Err(CallError::Deadline { .. })) => self.await_grant(at, claim),
            (Asked::Await(_, claim), result) => {
                let wish = guards.wishes.remove(&claim);
                if let (Some(wish), Ok(Answer::Claim(ClaimState::Held(grant)))) = (wish, result) {
                    self.begin_work(at, claim, wish, grant.fence);
                }
            }
            (Asked::AwaitEnd(session, _), result) => {
                if guards.asked.get(&session) == Some(&call) {
                    guards.asked.remove(&session);
                }
                let Ok(Answer::Ended(ended)) = result else { return };
                for claim in ended {
                    if let Some(work) = self.hosts[at].guards.works.get_mut(claim) {
                        work.has_ended = true;
                        self.step_under(at, *claim);
                    }
                }
            }
            _ => {}
        }
    }

    /// Wakes up all work under a session, because the client has reported its end.
    pub(crate) fn wake_works(&mut self, at: usize, session: SessionId) {
        let claims: Vec<ClaimId> = self.hosts[at].guards.of(session).map(|(claim, _)| claim).collect();
        claims.into_iter().for_each(|claim| self.step_under(at, claim));
    }

    /// Wakes up work, if this wake-up is still the next one.
    pub(crate) fn work(&mut self, at: usize, claim: ClaimId, due: u64) {
        if self.hosts[at].guards.works.get(&claim).is_some_and(|work| work.due == due) {
            self.step_under(at, claim);
        }
    }

    /// Delays the timers of all work by the time that the machine has slept. Some work is woken earlier by another
    /// event.
    pub(crate) fn timers_stood_still(&mut self, at: usize, span: u64) {
        let claims: Vec<(ClaimId, u64)> =
            self.hosts[at].guards.works.iter().map(|(claim, work)| (*claim, work.due)).collect();
        for (claim, due) in claims {
            let is_woken = self.dice.happens(500);
            let due = if is_woken { self.time + self.dice.between(0, 50 * MS) } else { due + span };
            self.wake_at(at, claim, due, true);
        }
    }

    /// Checks that work under an expired session has stopped, unless it is frozen or its timer is late (D5, F10).
    pub(crate) fn no_work_outlives_its_session(&self, session: SessionId) -> Verdict {
        for (at, host) in self.hosts.iter().enumerate() {
            let is_frozen = host.paused_until > self.time || !self.asleep[at].is_empty();
            let is_late = |work: &Guarded| work.is_late && work.busy_until <= self.time;
            if let Some((claim, work)) = host.guards.of(session).find(|(_, work)| !is_frozen && !is_late(work)) {
                let right = &work.wish.right;
                return Err(format!("I6 {} works under the {right} ({claim}), and {session} has expired", host.id));
            }
        }
        Ok(())
    }

    /// Checks that no work continues forever under a claim that has ended (I11).
    pub(crate) fn all_work_is_under_rights(&self) -> Verdict {
        for host in &self.hosts {
            if let Some((claim, work)) =
                host.guards.works.iter().find(|(claim, _)| !self.check.oracle.rights.stands(**claim))
            {
                let right = &work.wish.right;
                return Err(format!("I11 {claim} to the {right} is over, and {} was not told", host.id));
            }
        }
        Ok(())
    }

    fn await_grant(&mut self, at: usize, claim: ClaimId) {
        let guards = &mut self.hosts[at].guards;
        let Some(wish) = guards.wishes.get(&claim) else { return };
        let (right, session) = (wish.right.clone(), wish.session);
        if !guards.lives(session) {
            guards.wishes.remove(&claim);
            return;
        }
        let query = Query::AwaitClaim { right: right.clone(), claim };
        self.ask(at, Asked::Await(right, claim), CallWork::Read(query, Consistency::Linearizable));
    }

    fn begin_work(&mut self, at: usize, claim: ClaimId, wish: Wish, fence: Fence) {
        let session = wish.session;
        let work = Guarded { wish, fence, has_ended: false, due: 0, is_late: false, busy_until: 0 };
        if self.hosts[at].guards.works.insert(claim, work).is_none() {
            self.ask_for_ends(at, session);
            self.step_under(at, claim);
        }
    }

    /// Asks which claims of a session have ended. This call replaces the previous one.
    fn ask_for_ends(&mut self, at: usize, session: SessionId) {
        let works = self.hosts[at].guards.of(session);
        let claims: Vec<ClaimId> = works.filter(|(_, work)| !work.has_ended).map(|(claim, _)| claim).collect();
        if !claims.is_empty() {
            let query = Query::AwaitEnd { session, claims: claims.clone() };
            let work = CallWork::Read(query, Consistency::Linearizable);
            let call = self.ask(at, Asked::AwaitEnd(session, claims), work);
            self.hosts[at].guards.asked.insert(session, call);
        }
    }

    /// Begins the next step of work under a primitive, or stops the work.
    fn step_under(&mut self, at: usize, claim: ClaimId) {
        let (time, host) = (self.time, &mut self.hosts[at]);
        let now = host.local(time);
        let Some(work) = host.guards.works.get(&claim) else { return };
        let Some(look) = host.guards.step(work, now) else {
            host.guards.works.remove(&claim);
            return;
        };
        let (session, is_asked) = (work.wish.session, host.guards.asked.contains_key(&work.wish.session));
        let verdict = self.is_step_allowed(at, claim).and_then(|()| self.show_fence(at, claim));
        self.judge(verdict);
        self.worked += 1;
        if !is_asked {
            self.ask_for_ends(at, session);
        }
        if !self.act(at, claim) {
            return;
        }
        let takes = Duration::from_nanos(self.dice.between(0, GuardPolicy::WORK.margin.as_nanos() as u64));
        let host = &mut self.hosts[at];
        let busy_until = host.global(now + takes);
        if let Some(work) = host.guards.works.get_mut(&claim) {
            work.busy_until = busy_until;
        }
        let is_late = !self.is_calm && self.dice.happens(50);
        let late = self.dice.between(0, if is_late { 500 * MS } else { 10 * MS });
        let timer = self.hosts[at].global(look).saturating_add(late);
        let longest = self.dice.pick(&[20, 150, 2_000]) * MS;
        let other = time + self.dice.between(MS, longest);
        self.wake_at(at, claim, timer.min(other), is_late);
    }

    fn wake_at(&mut self, at: usize, claim: ClaimId, due: u64, is_late: bool) {
        let host = &mut self.hosts[at];
        let Some(work) = host.guards.works.get_mut(&claim) else { return };
        let due = due.max(self.time + 1_000);
        (work.due, work.is_late) = (due, is_late);
        let run = host.run;
        self.queue.add(due, Happening::Work { at, run, claim, due });
    }

    fn is_step_allowed(&self, at: usize, claim: ClaimId) -> Verdict {
        let host = &self.hosts[at];
        let Guarded { wish: Wish { right, session, .. }, has_ended, .. } = &host.guards.works[&claim];
        let works = || format!("I6 {} works under the {right} ({claim}) of {session}", host.id);
        if *has_ended {
            return Err(format!("{}, and was told that it is over", works()));
        }
        let Some(&until) = host.kept.get(session) else {
            return Err(format!("{}, and was told that this has ended", works()));
        };
        let end = host.global(host.local(self.time) + GuardPolicy::WORK.margin);
        if end > until {
            let late = (end - until) / 1_000;
            return Err(format!("{}, and by its own clock it may be at it for {late} us too long", works()));
        }
        if self.options.is_clock_bound_kept && self.check.oracle.rights.has_expired(claim) {
            return Err(format!("{}, which has expired", works()));
        }
        Ok(())
    }

    /// Shows the fence of a step to a simulated external system that checks fences.
    fn show_fence(&mut self, at: usize, claim: ClaimId) -> Verdict {
        let Guarded { wish: Wish { right, is_exclusive, .. }, fence, .. } = &self.hosts[at].guards.works[&claim];
        if !is_exclusive {
            return Ok(());
        }
        let shown = self.sinks.entry(right.clone()).or_default();
        if *fence < *shown && self.check.oracle.rights.stands(claim) {
            return Err(format!("I5 {claim} holds the {right} under {fence}, and a sink refuses it after {shown}"));
        }
        *shown = (*shown).max(*fence);
        Ok(())
    }

    /// Performs a step. It may write under the primitive, or release it. Returns false if this was the last step.
    fn act(&mut self, at: usize, claim: ClaimId) -> bool {
        let host = &mut self.hosts[at];
        let is_busy = is_busy(host);
        let Some(work) = host.guards.works.get(&claim) else { return false };
        let (Wish { right, session, is_exclusive }, fence) = (work.wish.clone(), work.fence);
        match self.dice.between(0, 999) {
            _ if is_busy => true,
            0..8 => {
                // The work ends with the release of the primitive.
                host.guards.works.remove(&claim);
                let asked = Asked::Release { right: right.clone(), claim };
                let operation = Operation::Right(RightOperation::Release { right, session, claim });
                self.ask(at, asked, CallWork::Write(operation));
                false
            }
            8..16 if is_exclusive => {
                let (call, work, timeout) = self.history.write_under((at, self.time), &right, fence);
                self.call(at, call, work, timeout);
                true
            }
            _ => true,
        }
    }

    fn ask(&mut self, at: usize, asked: Asked, work: CallWork) -> u64 {
        let call = self.history.number();
        self.history.expect_answer(call, (at, self.time), Kind::Right(asked));
        self.call(at, call, work, Duration::from_secs(10));
        call
    }
}

impl History {
    /// Creates a write that has an effect only while this grant is held.
    fn write_under(&mut self, (at, begin): (usize, u64), right: &RightId, fence: Fence) -> (u64, CallWork, Duration) {
        let call = self.number();
        let when = vec![Condition::Held { right: right.clone(), fence }];
        let token = value(call, 0);
        let written: Bytes = [&token[..], &fence.0.to_be_bytes()].concat().into();
        let put = Put::new(format!("{WRITTEN}{}/{}", right.kind, right.name), written);
        let transaction = Transaction { when, then: vec![KeyOperation::Put(put)], or_else: Vec::new() };
        let kind = Kind::Transaction { tokens: [vec![call << 16], Vec::new()], after: self.frontier };
        self.expect_answer(call, (at, begin), kind);
        (call, CallWork::Write(Operation::Transact(transaction)), Duration::from_secs(2))
    }
}

/// Returns the fence under which a key was written, if it was written under a primitive.
pub fn fence_of(key: &str, value: &[u8]) -> Option<Fence> {
    let fence = value.get(8..)?.first_chunk().filter(|_| key.starts_with(WRITTEN))?;
    Some(Fence(u64::from_be_bytes(*fence)))
}

fn is_busy(host: &Host) -> bool {
    host.machines.as_ref().is_none_or(|machines| machines.client.under_way() > 16)
}

/// Prefix of the keys that are written under an exclusive right.
const WRITTEN: &str = "under/";
