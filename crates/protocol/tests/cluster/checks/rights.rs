//! A record of all coordination primitives, made only from the commands, responses and changes of the log. It is
//! compared with the state.
//!
//! # Invariants
//!
//! * A claim is added once, and removed when a change reports its end.

use std::collections::{BTreeMap, BTreeSet};

use tenure_protocol::{ClaimId, Fence, Revision, SessionId};
use tenure_state::{
    Answer, Claim, Claimed, ClientEnd, ClusterChange, Command, KeyChange, KeyEvent, Mode, Operation, Query,
    RightChange, RightId, RightKind, RightOperation, State,
};

use crate::calls::guards::fence_of;

/// The record of all primitives.
#[derive(Default)]
pub struct Rights {
    /// Client sessions that live.
    pub sessions: BTreeSet<SessionId>,
    /// Claims that have not ended.
    claims: BTreeMap<ClaimId, Entry>,
    /// All claims ever made, with the primitive and the fence of the grant.
    grants: BTreeMap<ClaimId, (RightId, Option<Fence>)>,
    /// Rights that were ever settled.
    settled: BTreeSet<RightId>,
    /// Claims that ended because their session expired or its process was proven dead.
    expired: BTreeSet<ClaimId>,
    /// For each key that is written under a primitive, the fence of the latest write.
    written: BTreeMap<String, Fence>,
    last_fence: Fence,
}

struct Entry {
    right: RightId,
    session: SessionId,
    mode: Mode,
    fence: Option<Fence>,
}

impl Rights {
    /// Follows a command that was applied to a state at revision `before`.
    pub fn follow(
        &mut self,
        command: &Command,
        answer: &Answer,
        changes: &[ClusterChange],
        (before, after): (Revision, &State),
    ) -> Result<(), String> {
        if let Answer::Registered(session) = answer
            && session.0 > before.0
            && !matches!(command, Command::Master(_))
        {
            self.sessions.insert(*session);
        }
        if let Command::Client { operation: Operation::Right(operation), .. } = command {
            self.enter(operation, answer, before)?;
        }
        for change in changes {
            if let ClusterChange::ClientEnded { session, .. } = change {
                self.sessions.remove(session);
            }
        }
        let mut changed = BTreeSet::new();
        for change in changes {
            if let ClusterChange::Right(change) = change {
                self.follow_change(change, changes)?;
                changed.insert(&change.right);
            }
        }
        changed.into_iter().try_for_each(|right| self.compare(right, after))?;
        for change in changes {
            if let ClusterChange::ClientEnded { session, .. } = change
                && let Some((claim, entry)) = self.claims.iter().find(|(_, entry)| entry.session == *session)
            {
                return Err(format!("I6 {session} has ended, and its claim {claim} to the {} has not", entry.right));
            }
        }
        Ok(())
    }

    /// Returns the grant of a claim that was ever made.
    pub fn grant(&self, claim: ClaimId) -> Option<Option<Fence>> {
        self.grants.get(&claim).map(|(_, fence)| *fence)
    }

    /// Returns the primitive of a claim that was ever made.
    pub fn right(&self, claim: ClaimId) -> Option<RightId> {
        self.grants.get(&claim).map(|(right, _)| right.clone())
    }

    /// Returns true if this fence holds the primitive.
    pub fn holds(&self, right: &RightId, fence: Fence) -> bool {
        self.claims.values().any(|entry| entry.right == *right && entry.fence == Some(fence))
    }

    /// Returns the session of a claim that has not ended.
    pub fn owner(&self, claim: ClaimId) -> Option<SessionId> {
        self.claims.get(&claim).map(|entry| entry.session)
    }

    /// Returns true if a claim has not ended.
    pub fn stands(&self, claim: ClaimId) -> bool {
        self.claims.contains_key(&claim)
    }

    /// Returns the claims that are first in their lines, and have nothing to wait for.
    pub fn grantable(&self, state: &State) -> impl Iterator<Item = ClaimId> {
        let mut lines: BTreeMap<&RightId, Vec<ClaimId>> = BTreeMap::new();
        for (claim, entry) in self.claims.iter().filter(|(_, entry)| entry.fence.is_none()) {
            lines.entry(&entry.right).or_default().push(*claim);
        }
        let is_grantable = |(right, line): &(&RightId, Vec<ClaimId>)| {
            let Answer::Right(view) = state.query(&Query::Right { right: (*right).clone(), after: Fence(0) }) else {
                return false;
            };
            match self.claims[&line[0]].mode {
                Mode::Party { parties } => line.len() >= parties as usize,
                _ if right.kind == RightKind::Queue => view.items > 0,
                _ => self.fits(right, line[0]).is_ok(),
            }
        };
        lines.into_iter().filter(is_grantable).map(|(_, line)| line[0])
    }

    /// Returns true if a primitive was ever settled.
    pub fn was_settled(&self, right: &RightId) -> bool {
        self.settled.contains(right)
    }

    /// Returns true if a claim ended because its session expired or its process was proven dead.
    pub fn has_expired(&self, claim: ClaimId) -> bool {
        self.expired.contains(&claim)
    }

    /// Checks that keys under an exclusive right are written in the order of fences (I5).
    pub fn follow_write(&mut self, change: &KeyChange) -> Result<(), String> {
        let KeyEvent::Put(value) = &change.what else { return Ok(()) };
        let Some(fence) = fence_of(&change.key, &value.value) else { return Ok(()) };
        let last = self.written.entry(change.key.to_string()).or_insert(fence);
        if *last > fence {
            return Err(format!("I5 {} was written under {fence} after {last}", change.key));
        }
        *last = fence;
        Ok(())
    }

    fn enter(&mut self, operation: &RightOperation, answer: &Answer, before: Revision) -> Result<(), String> {
        match (operation, answer) {
            (RightOperation::Claim(claim), Answer::Claimed(Claimed { claim: id, .. })) if id.0 > before.0 => {
                let Claim { right, session, mode, .. } = claim.clone();
                if !self.sessions.contains(&session) {
                    return Err(format!("I6 {session} claims the {right} and does not live"));
                }
                self.grants.insert(*id, (right.clone(), None));
                self.claims.insert(*id, Entry { right, session, mode, fence: None });
            }
            (RightOperation::Settle { right, session, claim, .. }, Answer::Written(revision)) if *revision > before => {
                self.holds_by(right, *session, *claim)?;
                self.settled.insert(right.clone());
            }
            (RightOperation::SetValue { right, session, claim, .. }, Answer::Written(revision))
                if *revision > before =>
            {
                self.holds_by(right, *session, *claim)?;
            }
            // A repeated request gets the stored answer, although the claim has already ended.
            (RightOperation::Release { right, session, claim }, Answer::Ok) => match self.owner(*claim) {
                Some(owner) if owner != *session => {
                    return Err(format!("I5 {session} released the claim {claim} of {owner} to the {right}"));
                }
                _ => {}
            },
            _ => {}
        }
        Ok(())
    }

    /// Checks that a claim that changes or settles a primitive holds it.
    fn holds_by(&self, right: &RightId, session: SessionId, claim: ClaimId) -> Result<(), String> {
        let is_held = self
            .claims
            .get(&claim)
            .is_some_and(|entry| entry.fence.is_some() && entry.right == *right && entry.session == session);
        if is_held { Ok(()) } else { Err(format!("I5 {claim} changed the {right} for {session} and did not hold it")) }
    }

    fn follow_change(&mut self, change: &RightChange, all: &[ClusterChange]) -> Result<(), String> {
        let right = &change.right;
        for (claim, session) in &change.ended {
            let entry = self.claims.remove(claim).ok_or_else(|| format!("I5 {claim} to the {right} ended twice"))?;
            if entry.session != *session {
                return Err(format!(
                    "I5 {claim} to the {right} was {}'s, and ended as that of {session}",
                    entry.session
                ));
            }
            let outlived = |change: &ClusterChange| matches!(change, ClusterChange::ClientEnded { session: ended, cause: ClientEnd::Expired | ClientEnd::Proven } if ended == session);
            if entry.fence.is_some() && all.iter().any(outlived) {
                self.expired.insert(*claim);
            }
        }
        for (claim, fence) in &change.granted {
            if *fence <= self.last_fence {
                return Err(format!("I5 the {right} was granted under {fence} after {}", self.last_fence));
            }
            self.last_fence = *fence;
            let mut line = self.claims.iter().filter(|(_, entry)| entry.right == *right && entry.fence.is_none());
            match line.next() {
                Some((first, _)) if first == claim => {}
                first => {
                    let first = first.map(|(claim, _)| claim);
                    return Err(format!("I5 the {right} was granted to {claim}, and first in line was {first:?}"));
                }
            }
            self.fits(right, *claim)?;
            let entry = self.claims.get_mut(claim).expect("seen above");
            // Several sessions may end in one command. One of them may first be granted the primitive that another one
            // has lost.
            let ends = |change: &ClusterChange| matches!(change, ClusterChange::ClientEnded { session, .. } if *session == entry.session);
            if !self.sessions.contains(&entry.session) && !all.iter().any(ends) {
                return Err(format!("I6 the {right} was granted to {}, which does not live", entry.session));
            }
            entry.fence = Some(*fence);
            self.grants.insert(*claim, (right.clone(), Some(*fence)));
        }
        Ok(())
    }

    /// Checks that a new grant is compatible with the present holders.
    fn fits(&self, right: &RightId, claim: ClaimId) -> Result<(), String> {
        let holders = || self.claims.values().filter(|entry| entry.right == *right && entry.fence.is_some());
        let permits = |entry: &Entry| if let Mode::Permits { count, .. } = entry.mode { u64::from(count) } else { 0 };
        let entry = &self.claims[&claim];
        let fits = match entry.mode {
            Mode::Exclusive => right.kind == RightKind::Queue || holders().count() == 0,
            Mode::Shared => holders().all(|holder| holder.mode == Mode::Shared),
            Mode::Permits { limit, .. } => holders().map(permits).sum::<u64>() + permits(entry) <= u64::from(limit),
            Mode::Member | Mode::Party { .. } => true,
        };
        if fits { Ok(()) } else { Err(format!("I5 {claim} was granted the {right} beside others that exclude it")) }
    }

    /// Checks that the state has the same holders as this record.
    fn compare(&self, right: &RightId, state: &State) -> Result<(), String> {
        let Answer::Right(view) = state.query(&Query::Right { right: right.clone(), after: Fence(0) }) else {
            return Err(format!("I12 the {right} is not shown"));
        };
        let mut held: Vec<_> = self
            .claims
            .iter()
            .filter_map(|(claim, entry)| Some((entry.fence.filter(|_| entry.right == *right)?, *claim)))
            .collect();
        held.sort_unstable();
        let shown: Vec<_> = view.holders.iter().map(|holder| (holder.fence, holder.claim)).collect();
        let is_last = !view.has_more && shown != held;
        if is_last { Err(format!("I12 the {right} is held by {held:?}, and shown is {shown:?}")) } else { Ok(()) }
    }
}
