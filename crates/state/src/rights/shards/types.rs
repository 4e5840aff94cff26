//! Requests, answers and views for shards.
//!
//! A *set* has a fixed number of shards, which the cluster divides among its *members*: the sessions that have joined
//! it. Each held shard is a *grant* with a fencing token, and a member's *holding* is the list of its grants. To move a
//! shard, the cluster revokes its grant, and waits until the member has released it.

use std::fmt;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::bounds::{MAX_KEY, MAX_KIND, check_size, page_len};
use crate::types::{Fence, Revision, SessionId};
use crate::{Refused, RightId, RightKind};

/// The purpose and name of a set of shards. Sets with different purposes are independent, even if they have one name.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct SetId {
    /// The purpose.
    pub purpose: SetPurpose,
    /// The name.
    pub name: Arc<str>,
}

/// The purpose of a set of shards.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum SetPurpose {
    /// An application gives the shards their meaning.
    Application,
    /// The holder of the only shard runs a singleton.
    Singleton,
    /// The holder of a shard hosts the durable actors of one kind whose keys belong to it.
    Actors,
}

/// A change of one member of a set of shards. A repetition does no harm.
///
/// Answered with [`Answer::Ok`](crate::Answer::Ok) unless the action names another answer, or with
/// [`Refused::NotFound`] if the session is no member.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct ShardOperation {
    /// The set.
    pub set: SetId,
    /// The member. It leaves the set when this session ends.
    pub session: SessionId,
    /// The change.
    pub action: ShardAction,
}

/// The change that a [`ShardOperation`] makes.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum ShardAction {
    /// Makes the session a member.
    Join {
        /// The number of shards. All members of a set must give the same number.
        count: u32,
        /// A string that is shown with the member, for example its address. At most [`MAX_KIND`] bytes.
        value: Arc<str>,
        /// The version of the member's code. Only the members with the highest one get shards.
        version: u32,
    },
    /// Ends these grants, because the member has stopped its work under them. Other fencing tokens are ignored.
    Release(Vec<Fence>),
    /// Revokes all grants of the member, and gives it no more. It leaves when it has released the last one.
    Drain,
    /// Releases all grants of the member, and removes it.
    Leave,
    /// Takes a greater fencing token under the grant with this fence. The condition `held` accepts all tokens of a
    /// grant until the grant ends.
    ///
    /// Answered with [`Answer::Written`](crate::Answer::Written), whose revision is the token, or with
    /// [`Refused::NotFound`] if the member does not hold the grant, or the shard already has a later one.
    NextToken(Fence),
    /// Lets the next members have the shards of these revoked grants, which stay valid until they are released. Only for
    /// hosts of sharded actors, whose senders keep the two holders apart. Other fencing tokens are ignored.
    HandOver(Vec<Fence>),
    /// Lets the member keep its grants, but gives it further ones only if all other members are cordoned or draining.
    /// Since version 12.
    ///
    /// Answered with [`Answer::Written`](crate::Answer::Written). Only the further grants have fencing tokens above
    /// that revision.
    Cordon,
}

/// A query about shards.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum ShardQuery {
    /// One set, with the oldest grant of each shard. Answered with [`ShardAnswer::Set`].
    Set {
        /// The set.
        set: SetId,
        /// If given, the replica waits until the set has another revision than this.
        known: Option<Revision>,
    },
    /// The grants of one member. Answered with [`ShardAnswer::Holding`].
    Holding {
        /// The set.
        set: SetId,
        /// The member.
        session: SessionId,
        /// The replica waits while the holding has this revision. No holding has the revision zero.
        known: Revision,
    },
    /// The sets of one purpose that have members. Answered with [`ShardAnswer::Sets`].
    Sets(SetRange),
    /// The same as [`Self::Set`], but with all grants of the shards that are [handed over](ShardAction::HandOver).
    Grants {
        /// The set.
        set: SetId,
        /// If given, the replica waits until the set has another revision than this.
        known: Option<Revision>,
    },
}

/// A page of the names of one purpose, in their order. A page is shorter than its limit only at the end.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct SetRange {
    /// The purpose.
    pub purpose: SetPurpose,
    /// Only names that begin with this.
    pub prefix: String,
    /// Only names after this one.
    pub after: String,
    /// The greatest number of names, at most 1,000.
    pub limit: u32,
}

/// The answer to a [`ShardQuery`].
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum ShardAnswer {
    /// One set. It is empty if it has no members.
    Set(ShardSet),
    /// The grants of a member. `None` if the session is no member.
    Holding(Option<Holding>),
    /// Some sets.
    Sets(Vec<SetLine>),
}

/// A set of shards, with its members and their grants.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub struct ShardSet {
    /// The revision of the last change. Zero if the set has no members.
    pub revision: Revision,
    /// The number of shards. Zero if the set has no members.
    pub count: u32,
    /// The members, in the order in which they joined.
    pub members: Vec<ShardMember>,
}

/// A member of a set of shards.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub struct ShardMember {
    /// The member's session.
    pub session: SessionId,
    /// The text that the member has published. For the host of an actor, it is the name of its node.
    pub value: Arc<str>,
    /// The version of the member's code.
    pub version: u32,
    /// True if the member is about to leave. The answer to a query also has this for a cordoned member.
    pub is_draining: bool,
    /// The shards that it holds.
    pub holding: Holding,
}

/// The shards that one member holds.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Holding {
    /// The revision of the last change.
    pub revision: Revision,
    /// The grants, oldest first.
    pub grants: Vec<ShardGrant>,
}

/// The grant of a shard to a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub struct ShardGrant {
    /// The number of the shard, counted from zero.
    pub shard: u32,
    /// The fencing token of the grant.
    pub fence: Fence,
    /// True if the member must stop its work and release the shard. It holds the shard until then.
    pub is_revoked: bool,
}

/// A set of shards, as it is shown in a list.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub struct SetLine {
    /// The name.
    pub name: Arc<str>,
    /// The number of shards.
    pub count: u32,
    /// The number of members.
    pub members: u32,
    /// The number of shards that have a holder.
    pub held: u32,
    /// The number of those that are revoked, and not released yet.
    pub revoked: u32,
}

/// A change of a set of shards, reported to clients that wait for it.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct ShardChange {
    /// The set.
    pub set: SetId,
    /// The members that have joined or left, or whose holdings have changed.
    pub members: Vec<SessionId>,
}

impl SetId {
    /// Returns the id of the set with this purpose and name.
    #[must_use]
    pub fn new(purpose: SetPurpose, name: impl Into<Arc<str>>) -> Self {
        Self { purpose, name: name.into() }
    }

    /// Returns the id by which the condition of a transaction names a grant of this set. It treats the members as a
    /// group. No two grants in a cluster have the same fencing token, so a real group with this name does no harm.
    #[must_use]
    pub fn right(&self) -> RightId {
        RightId::new(RightKind::Group, self.name.clone())
    }

    /// Refuses a name that is empty or too long.
    ///
    /// # Errors
    ///
    /// [`Refused::Invalid`] or [`Refused::TooLarge`].
    pub fn check(&self) -> Result<(), Refused> {
        if self.name.is_empty() {
            return Err(Refused::Invalid("a name must not be empty".into()));
        }
        check_size(self.name.len(), MAX_KIND)
    }
}

impl fmt::Display for SetId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let purpose = match self.purpose {
            SetPurpose::Application => "the set of shards",
            SetPurpose::Singleton => "the singleton",
            SetPurpose::Actors => "the kind of actor",
        };
        write!(f, "{purpose} `{}`", self.name)
    }
}

impl SetPurpose {
    /// Every purpose, in order.
    pub const ALL: [Self; 3] = [Self::Application, Self::Singleton, Self::Actors];

    /// Returns the number of shards, unless the application chooses it. These numbers never change.
    #[must_use]
    pub fn count(self) -> Option<u32> {
        match self {
            Self::Application => None,
            Self::Singleton => Some(1),
            Self::Actors => Some(64),
        }
    }
}

impl ShardOperation {
    /// Returns an upper bound of the encoded size, in bytes.
    pub(crate) fn size(&self) -> usize {
        let content = match &self.action {
            ShardAction::Join { value, .. } => value.len(),
            ShardAction::Release(fences) | ShardAction::HandOver(fences) => 9 * fences.len(),
            ShardAction::NextToken(_) => 9,
            ShardAction::Drain | ShardAction::Leave | ShardAction::Cordon => 0,
        };
        40 + self.set.name.len() + content
    }
}

impl ShardQuery {
    /// Returns the name that the query is about, or the prefix of the names.
    pub fn name(&self) -> &str {
        match self {
            Self::Set { set, .. } | Self::Grants { set, .. } | Self::Holding { set, .. } => &set.name,
            Self::Sets(range) => &range.prefix,
        }
    }

    /// Refuses names that are too long.
    pub(crate) fn check(&self) -> Result<(), Refused> {
        match self {
            Self::Set { set, .. } | Self::Grants { set, .. } | Self::Holding { set, .. } => set.check(),
            Self::Sets(range) => range.check(),
        }
    }
}

impl SetRange {
    /// Returns a page of at most `limit` names after this one.
    #[must_use]
    pub fn new(purpose: SetPurpose, after: impl Into<String>, limit: u32) -> Self {
        Self { purpose, prefix: String::new(), after: after.into(), limit }
    }

    /// Returns the entries of a map that are on this page.
    pub(crate) fn entries_in<'a, V: Clone>(
        &'a self,
        map: &'a imbl::OrdMap<SetId, V>,
    ) -> impl Iterator<Item = (&'a SetId, &'a V)> {
        map.range(SetId::new(self.purpose, self.prefix.as_str().max(&self.after))..)
            .take_while(|(set, _)| set.purpose == self.purpose && set.name.starts_with(&self.prefix))
            .filter(|(set, _)| *set.name != self.after)
            .take(page_len(self.limit))
    }

    pub(crate) fn check(&self) -> Result<(), Refused> {
        check_size(self.prefix.len().max(self.after.len()), MAX_KEY)
    }
}

impl ShardSet {
    /// Returns the member that holds a shard, with its grant.
    #[must_use]
    pub fn holder(&self, shard: u32) -> Option<(&ShardMember, ShardGrant)> {
        self.grants().find(|(_, grant)| grant.shard == shard)
    }

    /// Returns all grants, each with its member.
    pub fn grants(&self) -> impl Iterator<Item = (&ShardMember, ShardGrant)> {
        self.members.iter().flat_map(|member| member.holding.grants.iter().map(move |grant| (member, *grant)))
    }
}

/// Returns the shard to which a key belongs: its CRC-32C, modulo the number of shards. This function never changes.
#[must_use]
pub fn shard_of(key: &[u8], count: u32) -> u32 {
    crc32c::crc32c(key) % count.max(1)
}
