//! The holders of shards in the log. The checks compare each set before and after a command, and spread no shards
//! themselves.

use std::collections::{BTreeMap, BTreeSet};

use tenure_protocol::{Fence, Revision, SessionId};
use tenure_state::{
    ActorId, Query, SetPurpose, ShardAction, ShardGrant, ShardMember, ShardOperation, ShardQuery, ShardSet, State,
};

use super::set_of;
use crate::checks::check::Verdict;

/// The sets after the latest command.
#[derive(Default)]
pub struct Holders {
    sets: BTreeMap<SetPurpose, ShardSet>,
    cordons: Cordons,
}

/// The cordoned members, each with the newest revision before its cordon. A session is a member of only one set.
type Cordons = BTreeMap<SessionId, Revision>;

impl Holders {
    /// Checks the sets after a command, which may be this operation. `before` is the newest revision before it.
    pub fn follow(&mut self, operation: Option<&ShardOperation>, before: Revision, state: &State) -> Verdict {
        for purpose in SetPurpose::ALL {
            let (old, new) = (self.sets.entry(purpose).or_default(), shard_set(state, purpose));
            let operation = operation.filter(|operation| operation.set.purpose == purpose);
            if let Some(&ShardOperation { session, ref action, .. }) = operation {
                let was_staying = old.members.iter().any(|member| member.session == session && !member.is_draining);
                match action {
                    ShardAction::Cordon if was_staying => drop(self.cordons.insert(session, before)),
                    ShardAction::Drain | ShardAction::Leave => drop(self.cordons.remove(&session)),
                    _ => {}
                }
            }
            if operation.is_some() || *old != new || old.members.iter().any(|member| !state.has_session(member.session))
            {
                grants_are_exclusive(old, &new, before)
                    .and_then(|()| grants_end_with_a_reason(old, &new, operation, state))
                    .and_then(|()| shares_are_even(&new, &self.cordons))
                    .and_then(|()| few_shards_move(old, &new, &self.cordons))
                    .map_err(|why| format!("{why}, in {}", set_of(purpose)))?;
                *old = new;
            }
        }
        Ok(())
    }

    /// Returns the holder of an actor's shard, with its grant.
    pub fn host_of(&self, actor: &ActorId) -> Option<(&ShardMember, ShardGrant)> {
        self.sets.get(&actor.kind.purpose)?.holder(actor.shard())
    }
}

/// Returns a set, as the state has it.
pub fn shard_set(state: &State, purpose: SetPurpose) -> ShardSet {
    state.query(&Query::Shards(ShardQuery::Set { set: set_of(purpose), known: None })).try_into().expect("a set")
}

/// Checks that a shard has one grant, that a new grant has a new fence, and that an old one is at most revoked (H1).
fn grants_are_exclusive(old: &ShardSet, new: &ShardSet, before: Revision) -> Verdict {
    let (known, mut shards, mut fences) = (by_fence(old), BTreeSet::new(), BTreeSet::new());
    for (member, grant) in new.grants() {
        if !shards.insert(grant.shard) || !fences.insert(grant.fence) {
            return Err(format!("H1 {grant:?} has the shard or the fence of another grant"));
        }
        let is_valid = known.get(&grant.fence).map_or(grant.fence.0 > before.0, |(session, was)| {
            (*session, was.shard) == (member.session, grant.shard) && (grant.is_revoked || !was.is_revoked)
        });
        if !is_valid {
            return Err(format!("H1 {} has {grant:?} after {:?}", member.session, known.get(&grant.fence)));
        }
    }
    Ok(())
}

/// Checks that a grant ends exactly if its holder releases it, leaves, or has lost its session (H1).
fn grants_end_with_a_reason(
    old: &ShardSet,
    new: &ShardSet,
    operation: Option<&ShardOperation>,
    state: &State,
) -> Verdict {
    let remaining = by_fence(new);
    for (member, grant) in old.grants() {
        let must_end = match operation.filter(|it| it.session == member.session).map(|it| &it.action) {
            Some(ShardAction::Release(fences)) => fences.contains(&grant.fence),
            Some(ShardAction::Leave) => true,
            _ => !state.has_session(member.session),
        };
        if must_end == remaining.contains_key(&grant.fence) {
            return Err(format!("H1 {grant:?} {} after {operation:?}", if must_end { "stays" } else { "has ended" }));
        }
    }
    Ok(())
}

/// Checks that only the eligible members hold shards that are not reserved, and that they hold all of these in even
/// shares, unless some shards are moving.
fn shares_are_even(set: &ShardSet, cordons: &Cordons) -> Verdict {
    let (eligible, reserved) = (eligible(set, cordons), reserved(set, cordons));
    let is_shared = |grant: &ShardGrant| !grant.is_revoked && !reserved.contains(&grant.fence);
    if let Some((member, _)) = set.grants().find(|(member, grant)| is_shared(grant) && !eligible.contains(member)) {
        return Err(format!("H2 {} has taken a shard, although it is not eligible", member.session));
    }
    let shares = Vec::from_iter(eligible.iter().map(|it| it.holding.grants.iter().filter(|it| is_shared(it)).count()));
    let (Some(least), Some(most)) = (shares.iter().min(), shares.iter().max()) else { return Ok(()) };
    let is_even = most - least <= 1 && shares.iter().sum::<usize>() + reserved.len() == set.count as usize;
    if is_even || set.grants().any(|(_, grant)| grant.is_revoked) {
        return Ok(());
    }
    Err(format!("H2 the shares of {} shards are {shares:?}", set.count))
}

/// Checks that the members keep their reserved grants, and as many others as an even spread allows.
fn few_shards_move(old: &ShardSet, new: &ShardSet, cordons: &Cordons) -> Verdict {
    let (known, reserved) = (by_fence(old), reserved(new, cordons));
    let was_kept = |grant: &ShardGrant| known.get(&grant.fence).is_some_and(|(_, was)| !was.is_revoked);
    let was_shared = |grant: &&ShardGrant| was_kept(grant) && !reserved.contains(&grant.fence);
    let had =
        Vec::from_iter(eligible(new, cordons).iter().map(|it| it.holding.grants.iter().filter(was_shared).count()));
    let fixed = new.grants().filter(|(_, grant)| was_kept(grant) && reserved.contains(&grant.fence)).count();
    let (count, members) = (new.count as usize - fixed, had.len().max(1));
    let (share, larger_shares) = (count / members, count % members);
    let possible = fixed
        + had.iter().map(|had| share.min(*had)).sum::<usize>()
        + had.iter().filter(|had| **had > share).count().min(larger_shares);
    let kept = new.grants().filter(|(_, grant)| was_kept(grant) && !grant.is_revoked).count();
    if kept == possible { Ok(()) } else { Err(format!("H2 members with {had:?} shards keep {kept}, not {possible}")) }
}

/// Returns the members with the highest version among those that do not drain. A query shows a cordon as a drain.
fn newest<'a>(set: &'a ShardSet, cordons: &Cordons) -> Vec<&'a ShardMember> {
    let staying = || set.members.iter().filter(|member| !member.is_draining || cordons.contains_key(&member.session));
    staying().filter(|member| staying().all(|other| other.version <= member.version)).collect()
}

/// Returns the members that may get shards. Cordoned members may only if there are no others.
fn eligible<'a>(set: &'a ShardSet, cordons: &Cordons) -> Vec<&'a ShardMember> {
    let (cordoned, others): (Vec<_>, Vec<_>) =
        newest(set, cordons).into_iter().partition(|member| cordons.contains_key(&member.session));
    if others.is_empty() { cordoned } else { others }
}

/// Returns the fences of the grants that the newest members had before their cordons.
fn reserved(set: &ShardSet, cordons: &Cordons) -> BTreeSet<Fence> {
    let grants =
        newest(set, cordons).into_iter().flat_map(|it| it.holding.grants.iter().map(move |grant| (it.session, grant)));
    let earlier =
        grants.filter(|(session, grant)| cordons.get(session).is_some_and(|cordon| grant.fence.0 <= cordon.0));
    earlier.map(|(_, grant)| grant.fence).collect()
}

fn by_fence(set: &ShardSet) -> BTreeMap<Fence, (SessionId, ShardGrant)> {
    set.grants().map(|(member, grant)| (grant.fence, (member.session, grant))).collect()
}
