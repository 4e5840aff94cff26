//! The fencing tokens that a holder takes under a grant, after the grant's own token.
//!
//! When a sharded actor fails, its next instance needs a greater token, although the shard's grant stays the same. The
//! other actors of the shard keep running with their earlier tokens. A transaction can require that a token is still
//! valid (`Condition::Held`), and that check must accept all of these tokens until the grant ends.
//!
//! A list of tokens would grow with every failure. A grant therefore reserves *blocks* of consecutive revisions, each
//! twice as long as the previous one, and takes its tokens from the last block. For example, the blocks may be 500,
//! 730 to 731, and 900 to 903. A million tokens need 20 blocks.
//!
//! # Invariants
//!
//! * A reserved revision is used for nothing else, so a token belongs to one grant.
//! * A token is greater than the earlier tokens of its grant, and less than the token of every later grant (H19 in
//!   `docs/internals/rules.md`).
//! * A grant reserves fewer than twice as many revisions as it has taken tokens, so no client can exhaust them.
//! * Only live grants have a record.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::{SetId, ShardSet, Shards};
use crate::digest::Tag;
use crate::sorting::CollectTree as _;
use crate::table::Row;
use crate::types::{Fence, SessionId};
use crate::{Refused, Step};

/// The later tokens of one grant: for each block, the first and the last token that was taken from it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct LaterTokens(Vec<(Fence, Fence)>);

impl Shards {
    /// Takes the next token of a grant that this session holds, unless its shard already has a later grant.
    pub(super) fn next_token(
        &mut self,
        id: &SetId,
        session: SessionId,
        grant: Fence,
        step: &mut Step<'_>,
    ) -> Result<Fence, Refused> {
        let grants = || self.sets.get(id).into_iter().flat_map(|set| set.grants());
        let (_, own) =
            grants().find(|(member, it)| (member.session, it.fence) == (session, grant)).ok_or(Refused::NotFound)?;
        if grants().any(|(_, it)| it.shard == own.shard && it.fence > grant) {
            return Err(Refused::NotFound);
        }
        let key = (id.clone(), grant);
        let mut tokens = self.later_tokens.remove(&key).unwrap_or_default();
        let token = tokens.take_next(step);
        self.later_tokens.insert(&key, tokens);
        // Like every change, this one needs a new revision, even if its token was reserved earlier. `change`
        // records that revision in the member, which needs no other edit.
        self.change(id, session, step, |_| {})?;
        Ok(token)
    }

    /// Returns the fence of the live grant under which this later token was taken.
    pub(super) fn grant_of(&self, id: &SetId, token: Fence) -> Option<Fence> {
        let mut earlier_grants = self.later_tokens.range((id.clone(), Fence(0))..=(id.clone(), token));
        earlier_grants.find(|(_, tokens)| tokens.contains(token)).map(|(key, _)| key.1)
    }

    /// Removes the tokens of the grants that have ended, after a change of a set.
    pub(super) fn forget_ended_tokens(&mut self, id: &SetId, set: &ShardSet) {
        let records = self.later_tokens.range((id.clone(), Fence(0))..=(id.clone(), Fence(u64::MAX)));
        let mut ended: BTreeSet<Fence> = records.map(|(key, _)| key.1).collect_tree();
        for (_, grant) in set.grants() {
            ended.remove(&grant.fence);
        }
        for grant in ended {
            self.later_tokens.remove(&(id.clone(), grant));
        }
    }

    /// Adds the tokens of a grant from a snapshot image. Returns false if they are invalid or a duplicate.
    pub(crate) fn restore_later_tokens(&mut self, id: SetId, grant: Fence, tokens: LaterTokens) -> bool {
        self.sets.get(&id).is_some_and(|set| set.grants().any(|(_, it)| it.fence == grant))
            && (1..=BLOCKS_MAX).contains(&tokens.0.len())
            && tokens.0.iter().all(|&(first, last)| grant < first && first <= last && last.0 < u64::MAX)
            && self.later_tokens.insert(&(id, grant), tokens).is_none()
    }
}

impl LaterTokens {
    fn contains(&self, token: Fence) -> bool {
        self.0.iter().any(|&(first, last)| (first..=last).contains(&token))
    }

    /// Takes the next token of the last block, or reserves a new block if that one is used up.
    fn take_next(&mut self, step: &mut Step<'_>) -> Fence {
        // The block at index `i` has `2^i` revisions, so the last block is half as long as the next one.
        let next_length = 1_u64 << self.0.len();
        if let Some((first, last)) = self.0.last_mut()
            && last.0 - first.0 + 1 < next_length / 2
        {
            last.0 += 1;
            return *last;
        }
        // `grant` takes the cluster's next revision. Advancing the counter further reserves the rest of the block.
        let first = Fence::from(step.grant());
        step.revision.0 += next_length - 1;
        self.0.push((first, first));
        first
    }
}

impl Row for LaterTokens {
    type Key = (SetId, Fence);

    const TAG: Tag = Tag::LaterTokens;

    /// A token is never refused for lack of space, because a failed actor could not start again without it. The number
    /// of records is bounded by the number of shards, which do count for the quota.
    fn weight(&self, _: &(SetId, Fence)) -> u64 {
        0
    }
}

/// The greatest number of blocks that is accepted from an image. No grant reaches it, because that takes 2^59 writes.
const BLOCKS_MAX: usize = 60;
