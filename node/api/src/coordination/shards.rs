//! Sets of shards: `/v1/shards`.
//!
//! A client joins a set with a session, and then follows its membership with long polls. It starts work for each new
//! fence. When a grant is revoked, it stops that work and releases the fence. It works only while its session is valid.

use std::time::Duration;

use protocol::{Revision, state};
use serde::{Deserialize, Serialize};

use crate::endpoint::{Body, Name};
use crate::pages::PageQuery;
use crate::types::Schema;

endpoints! {
    group "shards";

    /// List the sets of shards that have members.
    LIST: Endpoint<(), PageQuery, ShardSets> = GET "/v1/shards", "listShardSets";

    /// Read the members of a set and their shards, or wait for a change.
    GET: Endpoint<Name, ShardsQuery, ShardSet> = GET "/v1/shards/{name}", "getShardSet";

    /// Make a session a member of a set.
    JOIN: Endpoint<(Name, Name), Body<NewShardMember>, ShardMembership> =
        PUT "/v1/shards/{name}/members/{session}", "joinShardSet", repeatable;

    /// Read the shards of a member, or wait for a change.
    GET_MEMBER: Endpoint<(Name, Name), ShardsQuery, ShardMembership> =
        GET "/v1/shards/{name}/members/{session}", "getShardMembership";

    /// Release all shards of a member that has stopped its work, and remove it.
    LEAVE: Endpoint<(Name, Name), (), ShardMembership> =
        DELETE "/v1/shards/{name}/members/{session}", "leaveShardSet", repeatable;

    /// Release the shards on which a member has stopped its work.
    RELEASE: Endpoint<(Name, Name), Body<ReleaseShards>, ShardMembership> =
        POST "/v1/shards/{name}/members/{session}/release", "releaseShards", repeatable;

    /// Revoke all shards of a member, which leaves when it has released them.
    DRAIN: Endpoint<(Name, Name), (), ShardMembership> =
        POST "/v1/shards/{name}/members/{session}/drain", "drainShardMember", repeatable;
}

query! {
    /// The query of [`GET`] and [`GET_MEMBER`].
    ShardsQuery {
        /// With `wait`: the answer comes when its `revision` differs from this one.
        after: Option<Revision>,
        /// The time to wait for a change, at most two minutes. Then the answer is the present state.
        wait: Option<Duration>,
    }
}

rows!(ShardSets<ShardSetRow> in sets, next |page, _| page.next.as_deref());

/// Joins a set: `PUT /v1/shards/{name}/members/{session}`.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct NewShardMember {
    /// The number of shards, 1 to 4,096. All members must give the same number.
    pub count: u32,
    /// A text that other clients see next to the member, for example its address. At most 256 bytes.
    #[serde(default)]
    pub value: String,
}

/// Releases shards: `POST /v1/shards/{name}/members/{session}/release`.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct ReleaseShards {
    /// The fences of the grants. A fence that the member does not hold is ignored.
    pub fences: Vec<u64>,
}

/// The shards that one session holds in a set.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct ShardMembership {
    /// The schema of this document.
    pub schema: Schema,
    /// The name of the set.
    pub name: String,
    /// The id of the session, such as `s42`.
    pub session: String,
    /// False if the session has left the set, has ended or has never joined.
    pub is_member: bool,
    /// The revision of the last change of the grants. Zero if the session is no member.
    pub revision: u64,
    /// The grants, oldest first.
    pub grants: Vec<ShardGrant>,
}

/// The grant of a shard to a member.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct ShardGrant {
    /// The number of the shard, counted from zero.
    pub shard: u32,
    /// The fence, which is greater than that of every earlier holder. A transaction checks it with the right `group NAME`.
    pub fence: u64,
    /// True if the member must stop its work and release the shard. It holds the shard until then.
    pub is_revoked: bool,
}

/// A set of shards with its members.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct ShardSet {
    /// The schema of this document.
    pub schema: Schema,
    /// The name of the set.
    pub name: String,
    /// The revision of the last change. Zero if the set has no members.
    pub revision: u64,
    /// The number of shards. Zero if the set has no members.
    pub count: u32,
    /// The members, in the order in which they joined.
    pub members: Vec<ShardMember>,
}

/// A member of a set of shards.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct ShardMember {
    /// The id of its session, such as `s42`.
    pub session: String,
    /// The text that the member has published.
    pub value: String,
    /// True if the member gets no more shards.
    pub is_draining: bool,
    /// The grants, oldest first.
    pub grants: Vec<ShardGrant>,
}

/// One page of the sets of shards, in the order of their names.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(bound = "T: Default + Serialize + schemars::JsonSchema"))]
#[serde(default)]
pub struct ShardSets<T = ShardSetRow> {
    /// The schema of this document.
    pub schema: Schema,
    /// The sets.
    pub sets: Vec<T>,
    /// The value of `after` for the next page, if there may be one.
    pub next: Option<String>,
}

/// A set of shards in a list.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct ShardSetRow {
    /// The name of the set.
    pub name: String,
    /// The number of shards.
    pub count: u32,
    /// The number of members.
    pub members: u32,
    /// The number of shards that have a holder.
    pub held: u32,
    /// The number of those that are revoked, and not released yet.
    pub revoked: u32,
}

impl From<state::ShardGrant> for ShardGrant {
    fn from(grant: state::ShardGrant) -> Self {
        Self { shard: grant.shard, fence: grant.fence.0, is_revoked: grant.is_revoked }
    }
}

impl From<state::ShardMember> for ShardMember {
    fn from(member: state::ShardMember) -> Self {
        Self {
            session: member.session.to_string(),
            value: member.value.to_string(),
            is_draining: member.is_draining,
            grants: member.holding.grants.into_iter().map(ShardGrant::from).collect(),
        }
    }
}

impl From<state::SetLine> for ShardSetRow {
    fn from(state::SetLine { name, count, members, held, revoked, .. }: state::SetLine) -> Self {
        Self { name: name.to_string(), count, members, held, revoked }
    }
}
