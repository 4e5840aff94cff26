//! The holders of shards in the log. The checks compare each set before and after a command, and spread no shards
//! themselves.

use std::collections::{BTreeMap, BTreeSet};

use protocol::state::{
    ActorId, Query, SetPurpose, ShardAction, ShardGrant, ShardMember, ShardOperation, ShardQuery, ShardSet, State,
};
use protocol::{Fence, Revision, SessionId};

use super::set_of;
use crate::checks::check::Verdict;

/// The sets after the latest command.
#[derive(Default)]
pub struct Holders(BTreeMap<SetPurpose, ShardSet>);

impl Holders {
    /// Checks the sets after a command, which may be this operation. `before` is the newest revision before it.
    pub fn follow(&mut self, operation: Option<&ShardOperation>, before: Revision, state: &State) -> Verdict {
        for purpose in SetPurpose::ALL {
            let (old, new) = (self.0.entry(purpose).or_default(), shard_set(state, purpose));
            let operation = operation.filter(|operation| operation.set.purpose == purpose);
            if operation.is_some() || *old != new || old.members.iter().any(|member| !state.has_session(member.session))
            {
                grants_are_exclusive(old, &new, before)
                    .and_then(|()| grants_end_with_a_reason(old, &new, operation, state))
                    .and_then(|()| shares_are_even(&new))
                    .and_then(|()| few_shards_move(old, &new))
                    .map_err(|why| format!("{why}, in {}", set_of(purpose)))?;
                *old = new;
            }
        }
        Ok(())
    }

    /// Returns the holder of an actor's shard, with its grant.
    pub fn host_of(&self, actor: &ActorId) -> Option<(&ShardMember, ShardGrant)> {
        self.0.get(&actor.kind.purpose)?.holder(actor.shard())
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

/// Checks that the eligible members hold all shards in even shares, unless some shards are moving (H2).
fn shares_are_even(set: &ShardSet) -> Verdict {
    let shares: Vec<usize> = eligible(set).map(|member| member.holding.grants.len()).collect();
    let (Some(least), Some(most)) = (shares.iter().min(), shares.iter().max()) else { return Ok(()) };
    let is_even = most - least <= 1 && shares.iter().sum::<usize>() == set.count as usize;
    if is_even || set.grants().any(|(_, grant)| grant.is_revoked) {
        return Ok(());
    }
    Err(format!("H2 the shares of {} shards are {shares:?}", set.count))
}

/// Checks that the members keep as many of their grants as an even spread allows (H2).
fn few_shards_move(old: &ShardSet, new: &ShardSet) -> Verdict {
    let known = by_fence(old);
    let was_kept = |grant: &&ShardGrant| known.get(&grant.fence).is_some_and(|(_, was)| !was.is_revoked);
    let had: Vec<usize> = eligible(new).map(|member| member.holding.grants.iter().filter(was_kept).count()).collect();
    let (count, members) = (new.count as usize, had.len().max(1));
    let (share, larger_shares) = (count / members, count % members);
    let possible = had.iter().map(|had| share.min(*had)).sum::<usize>()
        + had.iter().filter(|had| **had > share).count().min(larger_shares);
    let kept = new.grants().filter(|(_, grant)| was_kept(&grant) && !grant.is_revoked).count();
    if kept == possible { Ok(()) } else { Err(format!("H2 members with {had:?} shards keep {kept}, not {possible}")) }
}

/// Returns the members that may get shards: of those that do not drain, the ones with the highest version.
fn eligible(set: &ShardSet) -> impl Iterator<Item = &ShardMember> {
    let staying = || set.members.iter().filter(|member| !member.is_draining);
    staying().filter(move |member| staying().all(|other| other.version <= member.version))
}

fn by_fence(set: &ShardSet) -> BTreeMap<Fence, (SessionId, ShardGrant)> {
    set.grants().map(|(member, grant)| (grant.fence, (member.session, grant))).collect()
}
