//! Requests and answers of the routes for rights and counters.

use std::time::Duration;

use protocol::state::{Mode, RightId, RightLine};
use protocol::{Fence, Revision, state};
use serde::{Deserialize, Serialize};

pub use crate::endpoint::KINDS;
use crate::endpoint::{Body, Name, Upload};
use crate::types::{Encoding, Schema, decoded, encoded};

// `{kinds}` stands for `locks`, `elections` and so on, and `{kind}` for `lock`, `election` and so on.
endpoints! {
    group "{kinds}";

    /// Read or watch the {kind}.
    GET: Endpoint<RightId, RightQuery, Right> = GET "/v1/{kinds}/{name}", "get{Kind}" { .with(shown) };

    /// Claim the {kind} for a session.
    CLAIM: Endpoint<RightId, Body<NewClaim>, Claim> = POST "/v1/{kinds}/{name}", "claim{Kind}" { .with(claimed) };

    /// Remove what the {kind} has stored.
    FORGET: Endpoint<RightId, (), Changed> = DELETE "/v1/{kinds}/{name}", "forget{Kind}";

    /// Read a claim.
    GET_CLAIM: Endpoint<(RightId, Name), ClaimQuery, Claim> = GET "/v1/{kinds}/{name}/claims/{claim}", "get{Kind}Claim";

    /// Replace the value of a claim.
    SET_VALUE: Endpoint<(RightId, Name), Upload<OwnerQuery>, Changed> =
        PUT "/v1/{kinds}/{name}/claims/{claim}", "set{Kind}Value" { .required("session").bytes("The value.") };

    /// Release a claim.
    RELEASE: Endpoint<(RightId, Name), OwnerQuery, Claim> =
        DELETE "/v1/{kinds}/{name}/claims/{claim}", "release{Kind}" { .required("session") };

    /// Record the outcome of a once, or finish an item.
    SETTLE: Endpoint<(RightId, Name), Upload<OwnerQuery>, Changed> =
        POST "/v1/{kinds}/{name}/claims/{claim}/settle", "settle{Kind}" {
            .required("session")
            .bytes("The outcome. Only a once and a queue can be settled.")
        };

    group "elections";

    /// Claim the election for a session.
    CAMPAIGN: Endpoint<Name, Body<NewClaim>, Claim> =
        POST "/v1/elections/{name}/campaign", "campaign" { .with(claimed) };

    /// Read or watch the election.
    LEADER: Endpoint<Name, RightQuery, Right> = GET "/v1/elections/{name}/leader", "getLeader" { .with(shown) };

    group "queues";

    /// Add an item.
    PUSH: Endpoint<Name, Body<NewItem>, Changed> = POST "/v1/queues/{name}/items", "pushItem" {
        .status(201, "The item is in the queue.")
    };

    group "rights";

    /// List the rights that are in use.
    LIST: Endpoint<(), RightsQuery, Rights> = GET "/v1/rights", "listRights";

    group "counters";

    /// Read a counter.
    GET_COUNTER: Endpoint<Name, (), Counter> = GET "/v1/counters/{name}", "getCounter";

    /// Add to a counter.
    ADD: Endpoint<Name, Body<Addition>, Counter> = POST "/v1/counters/{name}", "addToCounter" {
        .header("Idempotency-Key", "A second addition with the same key changes nothing.")
    };

    /// Remove a counter.
    REMOVE_COUNTER: Endpoint<Name, (), Changed> = DELETE "/v1/counters/{name}", "removeCounter";
}

#[cfg(test)]
fn shown(operation: &mut crate::openapi::Operation<'_>) {
    operation
        .order(&["after", "wait", "after_fence", "waiters", "watch"])
        .status(200, "The right, with a page of its holders.")
        .events("With `watch`: the events `right` (`Right`), `changed` (`RightChanges`), and `problem`.")
        .event::<RightChanges>();
}

#[cfg(test)]
fn claimed(operation: &mut crate::openapi::Operation<'_>) {
    operation.status(201, "The claim is granted.").status(202, "With `stay`: the claim is granted or waits.");
}

query! {
    /// The query of [`GET`].
    RightQuery {
        /// With `wait`: the answer comes when the right has changed after this revision.
        after: Option<Revision>,
        /// The page of holders begins after this fence.
        after_fence: Option<Fence>,
        /// The time to wait for a change, at most two minutes.
        wait: Option<Duration>,
        /// A stream of the whole right, or of its changes.
        watch: Option<String> as Word(&["true", "changes"]),
        /// Also the first 1,000 claims that wait.
        waiters: bool,
    }
    ignores |query| if query.watched().is_some() { &["after", "after_fence", "wait"] } else { &[] }
}

impl RightQuery {
    /// Returns the value of `watch`, unless it says that the request is no watch.
    #[must_use]
    pub fn watched(&self) -> Option<&str> {
        self.watch.as_deref().filter(|word| !["false", "0"].contains(word))
    }
}

rows!(Right<Holder>);

query! {
    /// The query of [`GET_CLAIM`].
    ClaimQuery {
        /// The time to wait until the claim no longer waits, at most two minutes.
        wait: Option<Duration>,
        /// Wait for the end of the claim instead, which this session holds.
        held_by = "held-by": Option<String> as Id('s'),
    }
}

query! {
    /// The query of a request that changes or releases a claim.
    OwnerQuery {
        /// The session of the claim.
        session: Option<String> as Id('s'),
    }
}

query! {
    /// The query of [`LIST`].
    RightsQuery {
        /// Only rights of this kind.
        kind: Option<String> as Word(RightKind::WORDS),
        /// The page begins after this item.
        after: Option<String>,
        /// The maximum number of items.
        limit: Option<u32>,
    }
}

paged!(RightsQuery);
rows!(Rights<RightRow> in rights, next |page, limit| page.rights.get(limit - 1).map(|last| &*last.borrow().right));

/// Claims a right for a session, for example with `POST /v1/locks/{name}`.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct NewClaim {
    /// Id of the session, such as `s42`. The claim ends with it.
    pub session: String,
    /// Value that other clients see next to the holder.
    #[serde(default)]
    pub value: String,
    /// Encoding of the value. Text needs none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub value_encoding: Option<Encoding>,
    /// True for readers of a lock.
    #[serde(default)]
    pub shared: bool,
    /// Number of permits to acquire from a semaphore. The default is one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub count: Option<u32>,
    /// Number of all permits of a semaphore. A semaphore needs it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub limit: Option<u32>,
    /// Number of clients that must wait at a barrier. A barrier needs it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub parties: Option<u32>,
    /// Time to wait for the grant, in milliseconds. The default is not to wait.
    #[serde(default)]
    pub wait_ms: u64,
    /// Answers at once, and keeps the claim waiting. `GET …/claims/{claim}?wait=` returns the grant later.
    #[serde(default)]
    pub stay: bool,
}

/// A claim on a right, with its state.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Claim {
    /// Name and version of the format.
    pub schema: Schema,
    /// Kind and name of the right, such as `lock stock`.
    pub right: String,
    /// Id of the claim, such as `c42`.
    pub claim: String,
    /// Id of the session that made the claim. Only the answer to a new claim has it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub session: Option<String>,
    /// State of the claim.
    pub state: ClaimState,
    /// If held: the fence, a number that is greater than that of every earlier holder.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub fence: Option<u64>,
    /// If held: true if the claim is the first of those that were granted together, as at a barrier.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub leads: Option<bool>,
    /// If an item of a queue is held: the id of the item.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub item: Option<u64>,
    /// If an item of a queue is held: the item.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub value: Option<String>,
    /// Encoding of the item.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub value_encoding: Option<Encoding>,
    /// If settled: the outcome.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub outcome: Option<String>,
    /// Encoding of the outcome.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub outcome_encoding: Option<Encoding>,
}

impl Claim {
    /// Returns the bytes of the item, if there is one.
    #[must_use]
    pub fn value(&self) -> Option<Vec<u8>> {
        decoded(self.value.as_deref(), self.value_encoding.as_ref())
    }

    /// Returns the bytes of the outcome, if there is one.
    #[must_use]
    pub fn outcome(&self) -> Option<Vec<u8>> {
        decoded(self.outcome.as_deref(), self.outcome_encoding.as_ref())
    }
}

words! {
    /// The state of a claim.
    ClaimState {
        /// The claim waits for the right.
        Waiting = "waiting",
        /// The claim holds the right.
        Held = "held",
        /// The right was settled with an outcome, by this claim or another one.
        Settled = "settled",
        /// The claim was released, has ended with its session, or never existed.
        Gone = "gone",
    }
}

/// A right with a page of its holders.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(bound = "H: Default + Serialize + schemars::JsonSchema"))]
#[serde(default)]
pub struct Right<H = Holder> {
    /// Name and version of the format.
    pub schema: Schema,
    /// Kind and name of the right, such as `lock stock`.
    pub right: String,
    /// Revision of the last change. Zero if the right is not in use.
    pub revision: u64,
    /// The holders, in the order of their fences.
    pub holders: Vec<H>,
    /// True if there are more holders. The next page begins after the last fence: `after_fence=`.
    pub more: bool,
    /// Number of claims that wait.
    pub waiting: u64,
    /// The first of these claims, in their order. Only if the request asks for them.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub waiters: Vec<Waiter>,
    /// Number of items in a queue that no client holds.
    pub items: u64,
    /// If settled: the outcome.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub outcome: Option<String>,
    /// Encoding of the outcome.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub outcome_encoding: Option<Encoding>,
}

/// A claim that waits for a right.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Waiter {
    /// The id of the claim, such as `c42`.
    pub claim: String,
    /// The id of its session, such as `s42`.
    pub session: String,
    /// The least time for which it has waited. The node that answers counts from the moment at which it saw the claim.
    pub waited_ms: u64,
}

impl<H> Right<H> {
    /// Returns the bytes of the outcome, if there is one.
    #[must_use]
    pub fn outcome(&self) -> Option<Vec<u8>> {
        decoded(self.outcome.as_deref(), self.outcome_encoding.as_ref())
    }
}

/// A holder of a right.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Holder {
    /// Id of the claim, such as `c42`.
    pub claim: String,
    /// Id of the session that made the claim.
    pub session: String,
    /// The fence, a number that is greater than that of every earlier holder.
    pub fence: u64,
    /// The first fence of the claims that were granted together with this one.
    pub round: u64,
    /// True for readers of a lock.
    pub shared: bool,
    /// Number of permits of a semaphore that the claim holds.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub count: Option<u32>,
    /// Number of all permits of the semaphore.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub limit: Option<u32>,
    /// Value that the holder has published.
    pub value: Option<String>,
    /// Encoding of the value.
    pub value_encoding: Option<Encoding>,
}

impl Holder {
    /// Returns the bytes of the value.
    #[must_use]
    pub fn value(&self) -> Option<Vec<u8>> {
        decoded(self.value.as_deref(), self.value_encoding.as_ref())
    }
}

/// The differences from an earlier state of a right: the event `changed` of `?watch=changes`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(bound = "H: Default + Serialize + schemars::JsonSchema"))]
#[serde(default)]
pub struct RightChanges<H = Holder> {
    /// Name and version of the format.
    pub schema: Schema,
    /// Kind and name of the right, such as `lock stock`.
    pub right: String,
    /// Revision of the last change. Zero if the right is not in use.
    pub revision: u64,
    /// The new holders, in the order of their fences, which are greater than those of the other holders.
    pub joined: Vec<H>,
    /// The holders that have published another value.
    pub updated: Vec<H>,
    /// The former holders, with their last known values.
    pub left: Vec<H>,
    /// Number of claims that wait.
    pub waiting: u64,
    /// Number of items in a queue that no client holds.
    pub items: u64,
    /// If settled: the outcome.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub outcome: Option<String>,
    /// Encoding of the outcome.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub outcome_encoding: Option<Encoding>,
}

/// A page of the rights that are in use, ordered by kind and name.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(bound = "T: Default + Serialize + schemars::JsonSchema"))]
#[serde(default)]
pub struct Rights<T = RightRow> {
    /// Name and version of the format.
    pub schema: Schema,
    /// The rights.
    pub rights: Vec<T>,
}

/// A right in a list.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct RightRow {
    /// Kind and name of the right, such as `lock stock`.
    pub right: String,
    /// Kind of the right.
    pub kind: RightKind,
    /// Name of the right.
    pub name: String,
    /// Revision of the last change.
    pub revision: u64,
    /// Number of holders.
    pub holders: u64,
    /// Id of the session that has held the right for the longest time, if any holds it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub session: Option<String>,
    /// The fence of that session.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub fence: Option<u64>,
    /// Number of claims that wait.
    pub waiting: u64,
    /// Number of items in a queue that no client holds.
    pub items: u64,
    /// True if the right is settled.
    pub settled: bool,
}

words! {
    /// The kind of a right.
    RightKind {
        /// One exclusive holder, or any number of shared ones.
        Lock = "lock",
        /// One leader, which can publish a value.
        Election = "election",
        /// Holders of a limited number of permits.
        Semaphore = "semaphore",
        /// Any number of members, each with a value.
        Group = "group",
        /// Waits until the required number of clients has claimed it, and then opens for all of them.
        Barrier = "barrier",
        /// One holder at a time, until one of them settles it with a final outcome.
        Once = "once",
        /// One holder per item.
        Queue = "queue",
    }
}

/// A change of a right or counter.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Changed {
    /// Name and version of the format.
    pub schema: Schema,
    /// Kind and name of the right, such as `lock stock`. Missing if a counter was removed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub right: Option<String>,
    /// Revision of the change.
    pub revision: u64,
}

/// Adds an item to a queue: `POST /v1/queues/{name}/items`.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct NewItem {
    /// The item.
    pub value: String,
    /// Encoding of the item. Text needs none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub value_encoding: Option<Encoding>,
    /// Items with a higher priority come first. The default is zero.
    #[serde(default)]
    pub priority: i32,
}

/// Adds to a counter: `POST /v1/counters/{name}`.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct Addition {
    /// The number to add. It may be negative.
    pub by: i64,
    /// Adds nothing if this key was used within the last hour. The header `Idempotency-Key` does the same.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub once: Option<String>,
}

/// A counter.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Counter {
    /// Name and version of the format.
    pub schema: Schema,
    /// Name of the counter.
    pub counter: String,
    /// Value of the counter, after the addition if there was one.
    pub value: i64,
    /// Revision of the last addition. Zero if there was none.
    pub revision: u64,
}

impl From<state::Holder> for Holder {
    fn from(holder: state::Holder) -> Self {
        let (count, limit) = match holder.mode {
            Mode::Permits { count, limit } => (Some(count), Some(limit)),
            _ => (None, None),
        };
        let (value, value_encoding) = encoded(&holder.value);
        Self {
            claim: holder.claim.to_string(),
            session: holder.session.to_string(),
            fence: holder.fence.0,
            round: holder.round.0,
            shared: holder.mode == Mode::Shared,
            count,
            limit,
            value,
            value_encoding,
        }
    }
}

impl From<RightLine> for RightRow {
    fn from(line: RightLine) -> Self {
        let (session, fence) = line.first.map(|(session, fence)| (session.to_string(), fence.0)).unzip();
        Self {
            right: line.right.to_string(),
            kind: line.right.kind.to_string().as_str().into(),
            name: line.right.name.to_string(),
            revision: line.revision.0,
            holders: line.holders,
            session,
            fence,
            waiting: line.waiting,
            items: line.items,
            settled: line.is_settled,
        }
    }
}
