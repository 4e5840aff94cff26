//! Distributes the shards of a set evenly over its members. For example, when a third member joins a set of 12 shards,
//! each of the other two gives up 2 of its 6.
//!
//! A shard moves in two steps. First its grant is revoked, which tells the holder to stop. When the holder has released
//! the shard or handed it over (see `handovers`), or its session has ended, the next member gets it.
//!
//! A member's *share* is the number of shards that it should hold. Draining members get no shards. Of the others, only
//! those with the newest version of the application's code are *eligible* for shards. A cordoned member keeps the shards
//! that it had, and has a part of the others only if all eligible members are cordoned (see `cordons`).
//!
//! # Invariants
//!
//! * A shard has at most one grant that is not handed over (H1 in `docs/internals/rules.md`). A revocation is never
//!   taken back.
//! * When all revoked shards are released, the shares of the eligible members differ by at most one, apart from the
//!   shards that cordoned members keep.
//! * A grant is revoked only if its holder has more than its share. The larger shares go to the members that hold the
//!   most shards already, so no other even distribution needs fewer moves.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use super::handovers::GRANTS_MAX;
use super::{Cordon, ShardGrant, ShardMember, ShardSet};
use crate::Step;
use crate::migration::Rules;
use crate::mutants::{Bug, is_on};
use crate::sorting::OrderBy as _;
use crate::types::{Fence, SessionId};

impl ShardSet {
    /// Revokes the grants above each member's share, and grants the free shards to the members below theirs.
    pub(super) fn balance(
        &mut self,
        rules: Rules,
        handed_over: &BTreeSet<Fence>,
        cordon_of: impl Fn(SessionId) -> Option<Cordon>,
        step: &mut Step<'_>,
    ) {
        let shares = self.shares(&cordon_of);
        // The sorts are stable, so equal ranks leave the order as it is.
        let rank = |shard| if rules.scatters_shards() { scattered_rank(shard) } else { 0 };
        for (member, &share) in self.members.iter_mut().zip(&shares) {
            if member.unrevoked_count() <= share {
                continue;
            }
            let cordon = cordon_of(member.session);
            let mut unrevoked = Vec::from_iter(member.holding.grants.iter_mut().filter(|grant| !grant.is_revoked));
            unrevoked.order_by_key(|grant| (!cordon.is_some_and(|it| it.covers(grant)), rank(grant.shard)));
            for grant in unrevoked.into_iter().skip(share) {
                grant.is_revoked = true;
                member.holding.revision = *step.revision;
            }
        }
        let mut free = Vec::from_iter(self.free(handed_over));
        free.order_by_key(|shard| rank(*shard));
        let mut free = free.into_iter();
        for (member, share) in self.members.iter_mut().zip(shares) {
            let mut received = Vec::from_iter(free.by_ref().take(share - member.unrevoked_count()));
            received.order_by_key(|shard| *shard);
            for shard in received {
                member.holding.revision = step.grant();
                let fence = member.holding.revision.into();
                member.holding.grants.push(ShardGrant { shard, fence, is_revoked: false });
            }
        }
    }

    /// Returns the number of shards that each member should hold, in the order of `members`.
    fn shares(&self, cordon_of: impl Fn(SessionId) -> Option<Cordon>) -> Vec<usize> {
        let staying = self.members.iter().enumerate().filter(|(_, member)| !member.is_draining);
        let newest = self.version();
        let mut eligible: Vec<_> = staying.filter(|(_, member)| Some(member.version) == newest).collect();

        // The cordoned members keep their shards, and `count` others remain.
        let (mut count, mut shares) = (self.count as usize, vec![0; self.members.len()]);
        for (index, member) in &eligible {
            if let Some(cordon) = cordon_of(member.session) {
                shares[*index] = member.holding.grants.iter().filter(|it| !it.is_revoked && cordon.covers(it)).count();
                count -= shares[*index];
            }
        }
        let is_open = |(_, member): &(usize, &ShardMember)| cordon_of(member.session).is_none();
        if eligible.iter().any(is_open) && !is_on(Bug::IgnoresCordons) {
            eligible.retain(is_open);
        }

        eligible.order_by_key(|(index, member)| Reverse(member.unrevoked_count() - shares[*index]));
        if is_on(Bug::MovesShardsInVain) {
            eligible.reverse();
        }
        // If the shards do not divide evenly, the members that hold the most already get one more each.
        for (rank, (index, _)) in eligible.iter().enumerate() {
            shares[*index] += count / eligible.len() + usize::from(rank < count % eligible.len());
        }
        shares
    }

    /// Returns the shards that need a holder: those without a grant, and those whose grants are all handed over.
    fn free(&self, handed_over: &BTreeSet<Fence>) -> impl Iterator<Item = u32> + use<> {
        // The number of further grants that each shard may get.
        let mut room = vec![GRANTS_MAX; self.count as usize];
        for (_, grant) in self.grants() {
            let admits_next =
                grant.is_revoked && (handed_over.contains(&grant.fence) || is_on(Bug::GrantsRevokedShards));
            let room = &mut room[grant.shard as usize];
            *room = if admits_next { room.saturating_sub(1) } else { 0 };
        }
        (0..self.count).filter(move |shard| room[*shard as usize] > 0)
    }

    /// Returns true if every grant is for a shard of this set, and no shard has two grants that are not revoked.
    pub(super) fn has_distinct_grants(&self) -> bool {
        let mut held = BTreeSet::new();
        self.grants().all(|(_, grant)| grant.shard < self.count && (grant.is_revoked || held.insert(grant.shard)))
    }
}

impl ShardMember {
    /// Returns the number of its grants that are not revoked.
    fn unrevoked_count(&self) -> usize {
        self.holding.grants.iter().filter(|grant| !grant.is_revoked).count()
    }
}

/// Returns the position of a shard in the order in which members keep and receive shards.
///
/// The CRCs of similar keys, such as `m0` to `m7`, lie close together and share their low bits, so neither ranges nor
/// remainders of the shard numbers would separate them. Multiplying by the golden ratio does (Fibonacci hashing).
fn scattered_rank(shard: u32) -> u32 {
    shard.wrapping_mul(0x9e37_79b9)
}
