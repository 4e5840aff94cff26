//! Random client calls about rights and counters, and the checks of their responses.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use tenure_protocol::client::{CallWork, Consistency};
use tenure_protocol::{ClaimId, Fence, Revision, SessionId};
use tenure_state::dice::Dice;
use tenure_state::{
    Add, Answer, Claim, ClaimState, CounterOperation, Mode, Operation, Query, Refused, RightId, RightKind,
    RightOperation,
};

use crate::checks::check::Verdict;
use crate::checks::oracle::Oracle;

/// The knowledge of all clients about rights.
#[derive(Default)]
pub struct Claims {
    /// Claims that were acknowledged, newest last.
    made: Vec<(RightId, ClaimId)>,
    /// Grants that a client was told of, newest last.
    granted: Vec<(RightId, Fence)>,
    /// The newest revision of each coordination primitive that a client has seen.
    shown: BTreeMap<RightId, Revision>,
    /// Revisions of acknowledged additions.
    added: BTreeSet<Revision>,
}

/// The content of a call, as far as the check of its response needs it.
#[derive(Clone)]
pub enum Asked {
    /// A claim to a coordination primitive.
    Claim(Claim),
    /// The release of a claim.
    Release {
        /// The primitive.
        right: RightId,
        /// The claim.
        claim: ClaimId,
    },
    /// Another change of a primitive, or an addition with a mark, which an earlier call may have made.
    Other,
    /// An addition without a mark.
    Add,
    /// A wait for the grant of a claim.
    Await(RightId, ClaimId),
    /// A wait for the end of any of these claims of a session.
    AwaitEnd(SessionId, Vec<ClaimId>),
    /// A read of a primitive. The revision is the newest one that a client had seen before.
    View(RightId, Revision),
}

impl Asked {
    /// Returns the primitive that the call is about, if there is one.
    pub fn right(&self) -> Option<&RightId> {
        match self {
            Self::Claim(claim) => Some(&claim.right),
            Self::Release { right, .. } | Self::Await(right, _) | Self::View(right, _) => Some(right),
            Self::Other | Self::Add | Self::AwaitEnd(..) => None,
        }
    }
}

impl Claims {
    /// Draws the next call. `own` are the sessions on which the caller's application relies.
    pub fn draw(
        &mut self,
        call: u64,
        own: &BTreeSet<SessionId>,
        oracle: &Oracle,
        dice: &mut Dice,
    ) -> (Asked, CallWork) {
        let right = RightId::new(dice.pick(&KINDS), format!("r{}", dice.between(1, 2)));
        let known = self.made.len() as u64;
        let of_right = self.made.iter().rev().take(30).find(|(other, _)| *other == right).map(|(_, claim)| *claim);
        let any = (known > 0).then(|| self.made[dice.between(known.saturating_sub(10), known - 1) as usize].clone());
        let (place, claim) = match of_right {
            Some(claim) if dice.happens(700) => (right.clone(), claim),
            _ => any.unwrap_or_else(|| (right.clone(), ClaimId(call))),
        };
        let value = Bytes::copy_from_slice(&call.to_be_bytes());
        let owner = oracle.rights.owner(claim).filter(|_| dice.happens(850));
        let session = owner.or_else(|| pick(&oracle.rights.sessions, dice)).unwrap_or(SessionId(0));
        let operation = match dice.between(0, 99) {
            0..30 => {
                let own = pick(own, dice).filter(|_| dice.happens(600));
                let Some(session) = own.or_else(|| pick(&oracle.rights.sessions, dice)) else {
                    return count(call, dice);
                };
                let mode = mode(right.kind, dice);
                let claim = Claim { right, session, mode, value, wait: dice.happens(800) };
                return (Asked::Claim(claim.clone()), CallWork::Write(Operation::Right(RightOperation::Claim(claim))));
            }
            30..45 => {
                let operation = RightOperation::Release { right: place.clone(), session, claim };
                return (Asked::Release { right: place, claim }, CallWork::Write(Operation::Right(operation)));
            }
            45..50 => RightOperation::SetValue { right: place, session, claim, value },
            50..58 => {
                let outcome = if place.kind == RightKind::Queue { Bytes::new() } else { value };
                RightOperation::Settle { right: place, session, claim, outcome }
            }
            58..66 => RightOperation::Push { queue: right.name, value, priority: dice.between(0, 1) as i32 },
            66..68 => RightOperation::Forget(right),
            68..72 => {
                let claims: Vec<_> = self.made.iter().rev().take(8).map(|(_, claim)| *claim).collect();
                let claims: Vec<_> =
                    claims.into_iter().filter(|claim| oracle.rights.owner(*claim) == Some(session)).collect();
                let query = Query::AwaitEnd { session, claims: claims.clone() };
                return (Asked::AwaitEnd(session, claims), CallWork::Read(query, Consistency::Linearizable));
            }
            72..80 => {
                let query = Query::AwaitClaim { right: place.clone(), claim };
                return (Asked::Await(place, claim), CallWork::Read(query, Consistency::Linearizable));
            }
            80..90 => {
                let floor = self.shown.get(&right).copied().unwrap_or_default();
                let query = Query::Right { right: right.clone(), after: Fence(0) };
                return (Asked::View(right, floor), CallWork::Read(query, Consistency::Linearizable));
            }
            _ => return count(call, dice),
        };
        (Asked::Other, CallWork::Write(Operation::Right(operation)))
    }

    /// Returns a recent grant, which may have ended.
    pub fn grant(&self, dice: &mut Dice) -> Option<(RightId, Fence)> {
        let last = self.granted.len().checked_sub(1)?;
        Some(self.granted[dice.between(last.saturating_sub(4) as u64, last as u64) as usize].clone())
    }

    /// Checks a response.
    pub fn judge(&mut self, asked: Asked, answer: &Answer, oracle: &mut Oracle, is_read_safe: bool) -> Verdict {
        let rights = &oracle.rights;
        match (asked, answer) {
            (Asked::Claim(_), Answer::Claimed(claimed)) => {
                let right =
                    rights.right(claimed.claim).ok_or_else(|| format!("I5 {} is not in the log", claimed.claim))?;
                let granted = rights.grant(claimed.claim).flatten();
                if claimed.fence.is_some() && claimed.fence != granted {
                    return Err(format!("I5 {} was granted {granted:?} and told {:?}", claimed.claim, claimed.fence));
                }
                self.granted.extend(claimed.fence.map(|fence| (right.clone(), fence)));
                self.made.push((right, claimed.claim));
                Ok(())
            }
            (Asked::Await(right, claim), Answer::Claim(state)) => {
                let is_true = match state {
                    ClaimState::Held(grant) => {
                        self.granted.push((right.clone(), grant.fence));
                        rights.grant(claim) == Some(Some(grant.fence))
                    }
                    ClaimState::Settled(_) => rights.was_settled(&right),
                    // The call may have guessed the id of a claim that was made later, for another right.
                    ClaimState::Gone => {
                        !rights.stands(claim) || rights.right(claim).as_ref() != Some(&right) || !is_read_safe
                    }
                    ClaimState::Waiting => false,
                };
                if is_true { Ok(()) } else { Err(format!("I5 {claim} to the {right} was said to be {state:?}")) }
            }
            (Asked::AwaitEnd(session, claims), Answer::Ended(ended)) => {
                let is_over = |claim: &ClaimId| {
                    claims.contains(claim) && (rights.owner(*claim) != Some(session) || !is_read_safe)
                };
                if !ended.is_empty() && ended.iter().all(is_over) {
                    return Ok(());
                }
                Err(format!("I5 of {claims:?} of {session}, {ended:?} were said to be over"))
            }
            (Asked::View(right, floor), Answer::Right(view)) => {
                if view.revision != Revision(0) && view.revision < floor && is_read_safe {
                    return Err(format!("I3 the {right} was shown as of {}, after {floor}", view.revision));
                }
                for holder in &view.holders {
                    if rights.grant(holder.claim) != Some(Some(holder.fence)) {
                        return Err(format!("I5 the {right} was shown with {holder:?}"));
                    }
                }
                let shown = self.shown.entry(right).or_default();
                *shown = view.revision.max(*shown);
                Ok(())
            }
            (Asked::Add, Answer::Counted(counted)) => {
                if !self.added.insert(counted.revision) {
                    return Err(format!("I3 two additions were answered with that of {}", counted.revision));
                }
                match oracle.additions.get(&counted.revision) {
                    Some(value) if *value == counted.value => Ok(()),
                    other => Err(format!("I3 an addition was answered with {counted:?}, in the log is {other:?}")),
                }
            }
            (Asked::Other, Answer::Counted(counted)) => match oracle.additions.get(&counted.revision) {
                Some(value) if *value == counted.value => Ok(()),
                other => Err(format!("I3 a counter was shown as {counted:?}, in the log is {other:?}")),
            },
            (Asked::Release { .. }, Answer::Ok) | (Asked::Other, Answer::Written(_)) => Ok(()),
            (_, Answer::Refused(refused)) if !matches!(refused, Refused::Conflict { .. }) => Ok(()),
            (_, answer) => Err(format!("I3 a call about rights was answered with {answer:?}")),
        }
    }
}

fn count(call: u64, dice: &mut Dice) -> (Asked, CallWork) {
    let counter = format!("n{}", dice.between(1, 2)).into();
    let by = dice.pick(&[1, 5, -2]);
    let marked = dice.happens(400).then(|| format!("m{}", call / 4).into());
    let asked = if marked.is_some() { Asked::Other } else { Asked::Add };
    (asked, CallWork::Write(Operation::Counter(CounterOperation::Add(Add { counter, by, once: marked }))))
}

fn mode(kind: RightKind, dice: &mut Dice) -> Mode {
    match kind {
        RightKind::Lock if dice.happens(500) => Mode::Shared,
        RightKind::Semaphore => Mode::Permits { count: dice.between(1, 2) as u32, limit: 3 },
        RightKind::Group => Mode::Member,
        RightKind::Barrier => Mode::Party { parties: 3 },
        _ => Mode::Exclusive,
    }
}

fn pick<T: Copy>(of: &BTreeSet<T>, dice: &mut Dice) -> Option<T> {
    let place = dice.between(0, (of.len() as u64).checked_sub(1)?);
    of.iter().nth(place as usize).copied()
}

/// The kinds of rights for random calls. Locks are twice as likely as others.
const KINDS: [RightKind; 8] = [
    RightKind::Lock,
    RightKind::Lock,
    RightKind::Election,
    RightKind::Semaphore,
    RightKind::Group,
    RightKind::Barrier,
    RightKind::Once,
    RightKind::Queue,
];
