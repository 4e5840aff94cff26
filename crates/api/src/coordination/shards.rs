//! Shard sets: `/v1/shards`.
//!
//! A client joins a set with a session, and then follows its membership with long polls. It starts work for each new
//! grant, which has its own fencing token. When a grant is revoked, the client stops that work and releases the grant.
//! The client works only while its session is valid.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use tenure_protocol::Revision;

use crate::endpoint::{Name, UnparsedBody};
use crate::pages::PageQuery;
use crate::types::Schema;

endpoints! {
    group "shards";

    /// List the shard sets that have members.
    LIST: Endpoint<(), PageQuery, ShardSets> = GET "/v1/shards", "listShardSets";

    /// Read the members of a set and their shards, or wait for a change.
    GET: Endpoint<Name, ShardsQuery, ShardSet> = GET "/v1/shards/{name}", "getShardSet";

    /// Add a session to a shard set as a member.
    JOIN: Endpoint<(Name, Name), UnparsedBody<NewShardMember>, ShardMembership> =
        PUT "/v1/shards/{name}/members/{session}", "joinShardSet", repeatable;

    /// Read the shards of a member, or wait for a change.
    GET_MEMBER: Endpoint<(Name, Name), ShardsQuery, ShardMembership> =
        GET "/v1/shards/{name}/members/{session}", "getShardMembership";

    /// Remove a member that has stopped its work, and release all its shards.
    LEAVE: Endpoint<(Name, Name), (), ShardMembership> =
        DELETE "/v1/shards/{name}/members/{session}", "leaveShardSet", repeatable;

    /// Release the shards on which a member has stopped its work.
    RELEASE: Endpoint<(Name, Name), UnparsedBody<ReleaseShards>, ShardMembership> =
        POST "/v1/shards/{name}/members/{session}/release", "releaseShards", repeatable;

    /// Drain a member by revoking all its shards. The member leaves the set when it has released them.
    DRAIN: Endpoint<(Name, Name), (), ShardMembership> =
        POST "/v1/shards/{name}/members/{session}/drain", "drainShardMember", repeatable;
}

query! {
    /// The query of [`GET`] and [`GET_MEMBER`].
    ShardsQuery {
        /// With `wait`: responds as soon as `revision` differs from this value.
        after: Option<Revision>,
        /// The maximum time to wait for a change, up to two minutes. If nothing changes, the response contains the
        /// current state.
        wait: Option<Duration>,
    }
}

rows!(ShardSets<ShardSetRow> in sets);

/// The body of `PUT /v1/shards/{name}/members/{session}`, which joins a shard set.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct NewShardMember {
    /// The number of shards, 1 to 4,096. All members must give the same number.
    pub count: u32,
    /// A string that other clients see next to the member, for example its address. At most 256 bytes.
    #[serde(default)]
    pub value: String,
}

/// The body of `POST /v1/shards/{name}/members/{session}/release`, which releases shards.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct ReleaseShards {
    /// The fencing tokens of the grants to release. A token that the member does not hold is ignored.
    pub fences: Vec<u64>,
}

/// The shards that one session holds in a set.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct ShardMembership {
    /// The name and version of the response format, always `tenure/v1`.
    pub schema: Schema,
    /// The name of the set.
    pub name: String,
    /// The id of the session, such as `s42`.
    pub session: String,
    /// False if the session has left the set, has ended or has never joined.
    pub is_member: bool,
    /// The revision at which the grants last changed. Zero if the session is not a member.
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
    /// The fencing token, which is greater than the token of every earlier holder. To check it in a transaction, use a
    /// condition whose `held` is `group NAME`.
    pub fence: u64,
    /// True if the member must stop its work and release the shard. It holds the shard until then.
    pub is_revoked: bool,
}

/// A shard set with its members.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct ShardSet {
    /// The name and version of the response format, always `tenure/v1`.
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

/// A member of a shard set.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct ShardMember {
    /// The id of its session, such as `s42`.
    pub session: String,
    /// The value that the member has published.
    pub value: String,
    /// True if the member is draining, so that it gets no more shards.
    pub is_draining: bool,
    /// The grants, oldest first.
    pub grants: Vec<ShardGrant>,
}

/// One page of the shard sets, sorted by name.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(bound = "T: Default + Serialize + schemars::JsonSchema"))]
#[serde(default)]
pub struct ShardSets<T = ShardSetRow> {
    /// The name and version of the response format, always `tenure/v1`.
    pub schema: Schema,
    /// The sets.
    pub sets: Vec<T>,
    /// The value of `after` for the next page, if there may be more items.
    pub next: Option<String>,
}

/// A shard set in a list.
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
    /// The number of held shards that have been revoked but not released yet.
    pub revoked: u32,
}

impl From<tenure_state::ShardGrant> for ShardGrant {
    fn from(grant: tenure_state::ShardGrant) -> Self {
        Self { shard: grant.shard, fence: grant.fence.0, is_revoked: grant.is_revoked }
    }
}

impl From<tenure_state::ShardMember> for ShardMember {
    fn from(member: tenure_state::ShardMember) -> Self {
        Self {
            session: member.session.to_string(),
            value: member.value.to_string(),
            is_draining: member.is_draining,
            grants: member.holding.grants.into_iter().map(ShardGrant::from).collect(),
        }
    }
}

impl From<tenure_state::SetLine> for ShardSetRow {
    fn from(tenure_state::SetLine { name, count, members, held, revoked, .. }: tenure_state::SetLine) -> Self {
        Self { name: name.to_string(), count, members, held, revoked }
    }
}
