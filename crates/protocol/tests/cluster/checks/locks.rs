//! A record of everything that clients can see of locks, for a check that does not use the log
//! (`tenure_protocol::linearizability::Lock`).
//!
//! If a lock is granted to one session while another still relies on it, no order of the calls is valid. So the check
//! covers mutual exclusion by the clocks of the holders.
//!
//! # Invariants
//!
//! * A session may have ended from the time on at which its application no longer relied on it, or a client asked for
//!   its end. A session on which no application ever relied may have ended at any time.

use std::collections::{BTreeMap, BTreeSet};

use tenure_protocol::linearizability::{Lock, LockAct, ObservedHistory, Timed};
use tenure_protocol::{ClaimId, Fence, SessionId};
use tenure_state::{Answer, Claim, ClaimState, Mode, Refused, RightId, RightKind};

use crate::calls::claims::Asked;

/// The record of a run.
#[derive(Default)]
pub struct Locks {
    acts: ObservedHistory<String, LockAct>,
    claims: BTreeMap<ClaimId, Seen>,
    /// Claims whose id no client was told.
    unnamed: Vec<Seen>,
    /// Claims that may have been released, each with the earliest time of the release.
    given_back: Vec<(ClaimId, u64)>,
    relied_on: BTreeSet<SessionId>,
    /// The earliest possible end of each session.
    over: BTreeMap<SessionId, u64>,
}

/// A claim to a lock.
struct Seen {
    name: String,
    session: SessionId,
    is_shared: bool,
    /// The time of the call that made the claim, or a little earlier.
    begin: u64,
    /// Its fence, and the time at which a client first knew it.
    granted: Option<(Fence, u64)>,
}

impl Locks {
    /// Records an answered call. `is_read_safe` is true if a read must include everything that was acknowledged before.
    pub fn answered(&mut self, (begin, end): (u64, u64), asked: &Asked, answer: &Answer, is_read_safe: bool) {
        if asked.right().is_none_or(|right| right.kind != RightKind::Lock) {
            return;
        }
        let timed = |act| Timed { begin, end: Some(end), act };
        match (asked, answer) {
            (Asked::Claim(claim), Answer::Claimed(claimed)) => {
                let seen = self.claims.entry(claimed.claim).or_insert_with(|| Seen::of(claim, begin));
                seen.begin = seen.begin.max(begin);
                if let Some(fence) = claimed.fence {
                    seen.note(fence, end);
                }
            }
            (Asked::Claim(claim), Answer::Refused(Refused::Held { fence })) => {
                self.acts.add(claim.right.name.to_string(), timed(LockAct::Refuse(*fence)));
            }
            (Asked::Release { right, claim }, Answer::Ok) => {
                self.acts.add(right.name.to_string(), timed(LockAct::End(*claim)));
            }
            (Asked::Await(_, claim), Answer::Claim(ClaimState::Held(grant))) => {
                if let Some(seen) = self.claims.get_mut(claim) {
                    seen.note(grant.fence, end);
                }
            }
            (Asked::View(right, _), Answer::Right(view)) => {
                for holder in &view.holders {
                    let claim = Seen {
                        name: right.name.to_string(),
                        session: holder.session,
                        is_shared: holder.mode == Mode::Shared,
                        begin: 0,
                        granted: None,
                    };
                    self.claims.entry(holder.claim).or_insert(claim).note(holder.fence, end);
                }
                if is_read_safe && !view.has_more {
                    let holders = view.holders.iter().map(|holder| (holder.claim, holder.fence)).collect();
                    self.acts.add(right.name.to_string(), timed(LockAct::Look(holders)));
                }
            }
            _ => {}
        }
    }

    /// Records a call of unknown outcome. It may have been done, or may still be.
    pub fn in_doubt(&mut self, begin: u64, asked: &Asked) {
        match asked {
            Asked::Claim(claim) if claim.right.kind == RightKind::Lock => self.unnamed.push(Seen::of(claim, begin)),
            Asked::Release { claim, .. } => self.given_back.push((*claim, begin)),
            _ => {}
        }
    }

    /// Records that an application relies on a session.
    pub fn is_relied_on(&mut self, session: SessionId) {
        self.relied_on.insert(session);
    }

    /// Records that a session may have ended at this time or later.
    pub fn may_be_over(&mut self, session: SessionId, since: u64) {
        let known = self.over.entry(session).or_insert(since);
        *known = since.min(*known);
    }

    /// Returns the number of grants that a client was told of.
    pub fn grants(&self) -> usize {
        self.claims.values().filter(|seen| seen.granted.is_some()).count()
    }

    /// Checks that one lock per name could have given all answers. Returns the number of histories that were too
    /// complex to check. Without a bound on clocks, any session may have ended at any time.
    pub fn unjudged(&mut self, is_clock_bound_kept: bool) -> Result<usize, String> {
        let mut acts = self.acts.clone();
        let names = (0..).map(|number| ClaimId(u64::MAX - number));
        let unnamed = names.zip(&self.unnamed);
        let all = || self.claims.iter().map(|(claim, seen)| (*claim, seen)).chain(unnamed.clone());
        for (claim, seen) in all() {
            let fence = seen.granted.map(|(fence, _)| fence);
            let act = LockAct::Grant { claim, fence, is_shared: seen.is_shared };
            let end = seen.granted.map(|(_, end)| end);
            acts.add(seen.name.clone(), Timed { begin: seen.begin, end, act });
            let is_bound = is_clock_bound_kept && self.relied_on.contains(&seen.session);
            let over = if is_bound { self.over.get(&seen.session).copied() } else { Some(0) };
            let given_back = self.given_back.iter().filter(|(other, _)| *other == claim).map(|(_, begin)| *begin);
            for begin in given_back.chain(over) {
                acts.add(seen.name.clone(), Timed { begin, end: None, act: LockAct::End(claim) });
            }
        }
        acts.check(Lock::of).map_err(|why| format!("I5 no lock answers so: {why}"))
    }
}

impl Seen {
    fn of(claim: &Claim, begin: u64) -> Self {
        let Claim { right: RightId { name, .. }, session, mode, .. } = claim;
        Self { name: name.to_string(), session: *session, is_shared: *mode == Mode::Shared, begin, granted: None }
    }

    fn note(&mut self, fence: Fence, end: u64) {
        let first = self.granted.map_or(end, |(_, known)| known.min(end));
        self.granted = Some((fence, first));
    }
}
