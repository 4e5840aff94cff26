//! Sets of shards: a fixed number of partitions, which the state distributes evenly over the sessions that have joined
//! the set. Each shard is granted with a fencing token, like a lock.
//!
//! Suppose that two processes join a set of eight shards, and hold four each. When a third joins, the state *revokes*
//! some grants. Their holders stop that work and release the shards, and only then does the new member get them. A
//! member that *drains* gives up all its shards in this way, and then leaves.
//!
//! Singletons and durable actors find their hosts in the same way, in sets with other purposes.
//!
//! `Step` is the context of the command that is being applied, and `step.grant()` takes the next revision. A *weight*
//! is the size that a record counts for in the quota.
//!
//! A member's `holding` lists its grants, with the revision of their last change. Every operation edits a copy of the
//! set, in `join` or `change`, and ends in `balance_and_store`, which redistributes the shards (see `balance`). In
//! identifiers, a *right* is a coordination primitive, such as a lock.
//!
//! # Invariants
//!
//! * Every member is a live session, and a set without members has no record.
//! * Every grant has its own revision as its fencing token, so the fencing tokens of a shard grow (F5).
//! * A grant ends only when its holder releases it or leaves, or with its session (H1 in `docs/internals/rules.md`).

mod balance;
mod cordons;
mod handovers;
mod later_tokens;
mod mismatches;
mod revocations;
mod types;

use std::collections::BTreeSet;
use std::sync::Arc;

use imbl::OrdMap;

pub(crate) use self::cordons::Cordon;
pub(crate) use self::handovers::Handovers;
pub(crate) use self::later_tokens::LaterTokens;
pub(crate) use self::mismatches::Mismatch;
pub use self::mismatches::{KindSettings, MISMATCH_KEEP};
pub(crate) use self::revocations::Revocations;
pub use self::revocations::StuckShards;
pub use self::types::*;
use crate::bounds::{
    CLAIM_BYTES, MAX_JOINED_SETS, MAX_KIND, MAX_SHARD_MEMBERS, MAX_SHARDS, RIGHT_BYTES, SHARD_BYTES, check_size, full,
};
use crate::digest::Tag;
use crate::image::Item;
use crate::migration::Rules;
use crate::sorting::CollectTree as _;
use crate::table::{Row, Table};
use crate::types::{Fence, Revision, SessionId};
use crate::{Answer, ClusterChange, Refused, RightId, RightKind, Step};

/// All sets of shards that have members.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Shards {
    pub(super) sets: Table<Arc<ShardSet>>,
    /// The sets of each session.
    joined: OrdMap<SessionId, BTreeSet<SetId>>,
    /// For each set, the times at which its grants were revoked. They show holders that are slow to release.
    revocations: Table<Revocations>,
    /// The further fencing tokens that holders have taken with [`ShardAction::NextToken`], by set and grant.
    later_tokens: Table<LaterTokens>,
    /// The members that take no further shards, by set and session.
    cordons: Table<Cordon>,
    /// For each set, the revoked grants whose shards may already be granted again.
    handovers: Table<Handovers>,
    /// For each kind of sharded actor, the last process that has reported other settings than its hosts have.
    mismatches: Table<Mismatch>,
    pub(super) rules: Rules,
}

impl Shards {
    /// Executes an operation of a live session. `room` is the number of bytes that may be added, and `members_max`
    /// limits the members of a set.
    pub(crate) fn execute(
        &mut self,
        ShardOperation { set: id, session, action }: &ShardOperation,
        (room, members_max): (u64, usize),
        step: &mut Step<'_>,
    ) -> Result<Answer, Refused> {
        id.check()?;
        let changed = match action {
            &ShardAction::Join { count, ref value, version } => {
                let (session, value, holding) = (*session, value.clone(), Holding::default());
                self.join(
                    id,
                    count,
                    ShardMember { session, value, version, is_draining: false, holding },
                    (room, members_max),
                    step,
                )
            }
            ShardAction::Release(fences) => {
                let fences: BTreeSet<_> = fences.iter().collect_tree();
                let is_kept = |grant: &ShardGrant| !fences.contains(&grant.fence);
                self.change(id, *session, step, |member| member.holding.grants.retain(is_kept))
            }
            ShardAction::HandOver(fences) => self.hand_over(id, *session, fences, step),
            ShardAction::Drain => self.change(id, *session, step, |member| member.is_draining = true),
            ShardAction::Leave => self.change(id, *session, step, ShardMember::leave),
            ShardAction::Cordon => {
                return self.cordon(id, *session, step).map(|Cordon(last)| Answer::Written(Revision(last.0)));
            }
            &ShardAction::NextToken(grant) => {
                return self.next_token(id, *session, grant, step).map(|token| Answer::Written(Revision(token.0)));
            }
        };
        changed.map(|()| Answer::Ok)
    }

    /// Removes a session from all its sets, and grants its shards to other members.
    pub(super) fn end_session(&mut self, session: SessionId, step: &mut Step<'_>) {
        for id in self.joined.get(&session).cloned().unwrap_or_default() {
            self.change(&id, session, step, ShardMember::leave).expect("the index lists only members");
        }
    }

    /// Gives the grants of a session to its successor after a restore or a recovery. The successor has no client, so it
    /// is marked as draining and gets no further shards.
    pub(super) fn transfer(&mut self, from: SessionId, to: SessionId, revision: Revision) {
        let Some(joined) = self.joined.remove(&from) else { return };
        for id in &joined {
            self.cordons.remove(&(id.clone(), from));
            let mut set = self.copy(id);
            for member in set.members.iter_mut().filter(|member| member.session == from) {
                (member.session, member.is_draining) = (to, true);
            }
            self.sets.insert(id, Arc::new(ShardSet { revision, ..set }));
        }
        self.joined.insert(to, joined);
    }

    fn join(
        &mut self,
        id: &SetId,
        count: u32,
        mut member: ShardMember,
        (room, members_max): (u64, usize),
        step: &mut Step<'_>,
    ) -> Result<(), Refused> {
        let (mut set, session) = (self.copy(id), member.session);
        check_count(id, count)?;
        check_size(member.value.len(), MAX_KIND)?;
        if !set.members.is_empty() && set.count != count {
            let (current, rule) = (set.count, "the number can change when all its members have left");
            return Err(Refused::Invalid(format!("{id} has {current} shards, not {count}; {rule}")));
        }
        if self.member(id, session).is_some() {
            return Ok(());
        }
        if set.members.len() >= members_max {
            return Err(Refused::Quota(format!("{id} has {members_max} members already")));
        }
        if self.joined_by(session) >= MAX_JOINED_SETS {
            return Err(Refused::Quota(format!("a session joins at most {MAX_JOINED_SETS} sets of shards")));
        }
        // The first member also creates the record of the set.
        let new_set_weight = if set.members.is_empty() { base_weight(id, count) } else { 0 };
        if member.weight() + new_set_weight > room {
            return Err(full());
        }
        member.holding.revision = step.grant();
        set.count = count;
        set.members.push(member);
        self.joined.entry(session).or_default().insert(id.clone());
        self.balance_and_store(id, set, session, step);
        Ok(())
    }

    /// Changes a member. It leaves if it drains and holds nothing.
    fn change(
        &mut self,
        id: &SetId,
        session: SessionId,
        step: &mut Step<'_>,
        change: impl FnOnce(&mut ShardMember),
    ) -> Result<(), Refused> {
        let mut set = self.copy(id);
        let index = set.members.iter().position(|member| member.session == session).ok_or(Refused::NotFound)?;
        let member = &mut set.members[index];
        change(member);
        member.holding.revision = step.grant();
        if member.is_draining {
            self.cordons.remove(&(id.clone(), session));
        }
        if member.is_draining && member.holding.grants.is_empty() {
            set.members.remove(index);
            // Remove the set from the session's index, and the session itself if that was its last set.
            if self.joined.get_mut(&session).is_some_and(|sets| sets.remove(id) && sets.is_empty()) {
                self.joined.remove(&session);
            }
        }
        self.balance_and_store(id, set, session, step);
        Ok(())
    }

    /// Balances, stores and reports a set after a change by this session, which has taken the newest revision.
    fn balance_and_store(&mut self, id: &SetId, mut set: ShardSet, session: SessionId, step: &mut Step<'_>) {
        let change_revision = *step.revision;
        let handed_over = self.live_handovers(id, &set);
        set.balance(self.rules, &handed_over, |member| self.cordon_of(id, member), step);
        self.note_revocations(id, &set, step.time);
        self.forget_ended_tokens(id, &set);
        // The change names this session, and every other member whose grants the balancing has changed.
        let others =
            set.members.iter().filter(|member| member.holding.revision >= change_revision && member.session != session);
        let members = others.map(|member| member.session).chain([session]).collect();
        step.changes.push(ClusterChange::Shards(Box::new(ShardChange { set: id.clone(), members })));
        if set.members.is_empty() {
            self.sets.remove(id);
            self.mismatches.remove(id);
        } else {
            self.sets.insert(id, Arc::new(ShardSet { revision: *step.revision, ..set }));
        }
    }

    /// Answers a query immediately.
    pub(crate) fn query(&self, query: &ShardQuery) -> ShardAnswer {
        match query {
            ShardQuery::Set { set, .. } => ShardAnswer::Set(self.view(set)),
            ShardQuery::Grants { set, .. } => ShardAnswer::Set(self.copy(set)),
            ShardQuery::Holding { set, session, .. } => {
                ShardAnswer::Holding(self.member(set, *session).map(|member| member.holding.clone()))
            }
            ShardQuery::Sets(range) => ShardAnswer::Sets(self.lines(range)),
        }
    }

    /// Returns a page of sets, as they are shown in a list.
    pub(crate) fn lines(&self, range: &SetRange) -> Vec<SetLine> {
        range.entries_in(&self.sets).map(|(id, _)| line(id, &self.without_later_grants(id))).collect()
    }

    /// Returns all sets.
    pub(crate) fn sets(&self) -> &Table<Arc<ShardSet>> {
        &self.sets
    }

    /// Returns the hash of all sets.
    pub(super) fn digest(&self) -> u64 {
        let Self { sets, revocations, later_tokens, handovers, mismatches, cordons, .. } = self;
        [revocations.digest(), later_tokens.digest(), handovers.digest(), mismatches.digest(), cordons.digest()]
            .into_iter()
            .fold(sets.digest(), u64::wrapping_add)
    }

    /// Returns a member of a set.
    pub(crate) fn member(&self, id: &SetId, session: SessionId) -> Option<&ShardMember> {
        self.sets.get(id)?.members.iter().find(|member| member.session == session)
    }

    /// Returns the member that holds a shard, with its grant.
    pub(crate) fn holder(&self, id: &SetId, shard: u32) -> Option<(&ShardMember, ShardGrant)> {
        self.sets.get(id)?.holder(shard)
    }

    /// Returns true if this token belongs to a live grant of the set that this [id](SetId::right) names.
    pub(super) fn is_held(&self, right: &RightId, fence: Fence) -> bool {
        self.session_with(right, fence).is_some()
    }

    /// Returns the session that holds the grant to which this fencing token belongs, in a set that `right` names.
    /// Conditions of transactions name a set as if it were a group with the same name.
    pub(super) fn session_with(&self, right: &RightId, token: Fence) -> Option<SessionId> {
        if right.kind != RightKind::Group {
            return None;
        }
        SetPurpose::ALL.into_iter().find_map(|purpose| {
            let id = SetId::new(purpose, right.name.clone());
            let set = self.sets.get(&id)?;
            // A holder may take further fencing tokens under its grant. `grant_of` maps them to the grant's own.
            let fence = self.grant_of(&id, token).unwrap_or(token);
            set.grants().find(|(_, grant)| grant.fence == fence).map(|(member, _)| member.session)
        })
    }

    /// Returns the number of members in all sets of a session. A change of a set visits all its members.
    pub(crate) fn members_beside(&self, session: SessionId) -> usize {
        let sets = self.joined.get(&session).into_iter().flatten().filter_map(|id| self.sets.get(id));
        sets.map(|set| set.members.len()).sum()
    }

    /// Returns the number of sets that a session has joined.
    pub(super) fn joined_by(&self, session: SessionId) -> usize {
        self.joined.get(&session).map_or(0, BTreeSet::len)
    }

    /// Returns a copy of a set, which is empty if the set has no members.
    fn copy(&self, id: &SetId) -> ShardSet {
        self.sets.get(id).map_or_else(ShardSet::default, |set| ShardSet::clone(set))
    }

    /// Returns all sets as records of a snapshot image.
    pub(super) fn into_items(self) -> impl Iterator<Item = Item> {
        let revocations = self.revocations.into_rows().map(|(id, times)| Item::Revocations(id, times));
        let tokens = self.later_tokens.into_rows().map(|((id, grant), tokens)| Item::LaterTokens(id, grant, tokens));
        let cordons = self.cordons.into_rows().map(|((id, session), cordon)| Item::Cordon(id, session, cordon));
        let mismatches = self.mismatches.into_rows().map(|(id, report)| Item::Mismatch(id, report));
        let handovers = self.handovers.into_rows().map(|(id, grants)| Item::Handovers(id, grants));
        self.sets
            .into_rows()
            .map(|(id, set)| Item::Shards(id, set))
            .chain(revocations)
            .chain(tokens)
            .chain(handovers)
            .chain(mismatches)
            .chain(cordons)
    }

    /// Adds a set from a snapshot image. Returns false if it is invalid or a duplicate.
    pub(crate) fn restore(&mut self, id: &SetId, set: Arc<ShardSet>) -> bool {
        id.check().and(check_count(id, set.count)).is_ok()
            && (1..=MAX_SHARD_MEMBERS).contains(&set.members.len())
            && set.has_distinct_grants()
            && set.members.iter().all(|member| self.joined.entry(member.session).or_default().insert(id.clone()))
            && self.sets.insert(id, set).is_none()
    }
}

impl ShardMember {
    fn leave(&mut self) {
        self.is_draining = true;
        self.holding.grants.clear();
    }

    fn weight(&self) -> u64 {
        CLAIM_BYTES + self.value.len() as u64
    }
}

impl Row for Arc<ShardSet> {
    type Key = SetId;

    const TAG: Tag = Tag::Shards;

    fn weight(&self, id: &SetId) -> u64 {
        base_weight(id, self.count) + self.members.iter().map(ShardMember::weight).sum::<u64>()
    }

    fn name<'a>(&'a self, id: &'a Self::Key) -> Option<&'a str> {
        Some(&id.name)
    }
}

/// Returns the size that a set counts for without its members, in bytes.
fn base_weight(id: &SetId, count: u32) -> u64 {
    RIGHT_BYTES + id.name.len() as u64 + SHARD_BYTES * u64::from(count)
}

fn check_count(id: &SetId, count: u32) -> Result<(), Refused> {
    match id.purpose.count() {
        Some(fixed) if count != fixed => Err(Refused::Invalid(format!("{id} has {fixed} shards, not {count}"))),
        _ if (1..=MAX_SHARDS).contains(&count) => Ok(()),
        _ => Err(Refused::Invalid(format!("a set has 1 to {MAX_SHARDS} shards, not {count}"))),
    }
}

fn line(id: &SetId, set: &ShardSet) -> SetLine {
    SetLine {
        name: id.name.clone(),
        count: set.count,
        members: set.members.len() as u32,
        held: set.grants().count() as u32,
        revoked: set.grants().filter(|(_, grant)| grant.is_revoked).count() as u32,
    }
}
