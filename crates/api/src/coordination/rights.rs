//! Requests and responses for counters and coordination primitives. In the API, a primitive is called a `right`.
//!
//! A session makes a *claim* on a primitive, and holds the primitive once the claim is granted. A *once* is a primitive
//! for work that must be completed one time: it has one holder at a time, until a holder records the outcome.

use std::fmt;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tenure_protocol::{Fence, Revision};
use tenure_state::{Mode, RightId, RightLine};

use crate::diagnostic::Diagnostic;
pub use crate::endpoint::KINDS;
use crate::endpoint::query::QueryParameter;
use crate::endpoint::{Name, UnparsedBody, Upload};
#[cfg(test)]
use crate::keys::idempotency;
use crate::types::{ClientProcess, Encoding, Schema, decoded, encoded};

// Each line has the types of the path, of the query or body, and of the response; then the method, the path and the id
// of the operation. The calls in braces only add details to `openapi.json`. In the first group, `{kinds}` stands for
// `locks`, `elections` and so on, and `{kind}` for `lock`, `election` and so on.
endpoints! {
    group "{kinds}";

    /// Read or watch the {kind}.
    GET: Endpoint<RightId, RightQuery, Right> = GET "/v1/{kinds}/{name}", "get{Kind}" { .with(describe_read) };

    /// Claim the {kind} for a session.
    CLAIM: Endpoint<RightId, UnparsedBody<NewClaim>, Claim> = POST "/v1/{kinds}/{name}", "claim{Kind}" {
        .with(describe_claim)
    };

    /// Remove the stored data of the {kind}.
    FORGET: Endpoint<RightId, (), Changed> = DELETE "/v1/{kinds}/{name}", "forget{Kind}";

    /// Read a claim.
    GET_CLAIM: Endpoint<(RightId, Name), ClaimQuery, Claim> = GET "/v1/{kinds}/{name}/claims/{claim}", "get{Kind}Claim";

    /// Replace the value of a claim.
    SET_VALUE: Endpoint<(RightId, Name), Upload<OwnerQuery>, Changed> =
        PUT "/v1/{kinds}/{name}/claims/{claim}", "set{Kind}Value" {
            .with(idempotency::headers)
            .required("session")
            .bytes("The value.")
        };

    /// Release a claim.
    RELEASE: Endpoint<(RightId, Name), OwnerQuery, Claim> =
        DELETE "/v1/{kinds}/{name}/claims/{claim}", "release{Kind}" { .required("session") };

    /// Settle a claim: record the outcome of a once, or finish a queue item.
    SETTLE: Endpoint<(RightId, Name), Upload<OwnerQuery>, Changed> =
        POST "/v1/{kinds}/{name}/claims/{claim}/settle", "settle{Kind}" {
            .with(idempotency::headers)
            .required("session")
            .bytes("The outcome. Only a once and a queue can be settled.")
        };

    group "elections";

    /// Claim the election for a session.
    CAMPAIGN: Endpoint<Name, UnparsedBody<NewClaim>, Claim> =
        POST "/v1/elections/{name}/campaign", "campaign" { .with(describe_claim) };

    /// Read or watch the election.
    LEADER: Endpoint<Name, RightQuery, Right> = GET "/v1/elections/{name}/leader", "getLeader" { .with(describe_read) };

    group "queues";

    /// Add an item to a queue.
    PUSH: Endpoint<Name, UnparsedBody<NewItem>, Changed> = POST "/v1/queues/{name}/items", "pushItem" {
        .with(idempotency::headers)
        .status(201, "The item is in the queue.")
    };

    group "rights";

    /// List the locks and other coordination primitives that are in use.
    LIST: Endpoint<(), RightsQuery, Rights> = GET "/v1/rights", "listRights";

    group "counters";

    /// Read a counter.
    GET_COUNTER: Endpoint<Name, (), Counter> = GET "/v1/counters/{name}", "getCounter";

    /// Add to a counter.
    ADD: Endpoint<Name, UnparsedBody<Addition>, Counter> = POST "/v1/counters/{name}", "addToCounter" {
        .header("Idempotency-Key", "A repeated addition with the same key has no effect.")
    };

    /// Remove a counter.
    REMOVE_COUNTER: Endpoint<Name, (), Changed> = DELETE "/v1/counters/{name}", "removeCounter";
}

#[cfg(test)]
fn describe_read(operation: &mut crate::openapi::OpenApiOperation<'_>) {
    operation
        .order(&["after", "wait", "after_fence", "waiters", "watch"])
        .status(200, "The primitive, with a page of its holders.")
        .events("With `watch`: the events `right` (`Right`), `changed` (`RightChanges`), and `problem`.")
        .event::<RightChanges>();
}

#[cfg(test)]
fn describe_claim(operation: &mut crate::openapi::OpenApiOperation<'_>) {
    operation
        .with(idempotency::headers)
        .status(201, "The claim is granted.")
        .status(202, "With `stay`: the claim is granted or is waiting.");
}

// In these declarations, `as …` gives the format of a string in `openapi.json`. `ignores` lists the parameters that
// have no meaning in a given query, so that an invalid value is not an error.
query! {
    /// The query of [`GET`].
    RightQuery {
        /// The `next` of the previous page. Or, with `wait`, a revision: the node then responds as soon as the
        /// primitive has changed after it.
        after: Option<RightPosition>,
        /// Deprecated: use `after`. Returns the holders after this fencing token.
        after_fence: Option<Fence>,
        /// The maximum time to wait for a change, up to two minutes.
        wait: Option<Duration>,
        /// Returns a stream of the complete state of the primitive (`true`), or of its changes (`changes`).
        watch: Option<String> as Word(&["true", "changes"]),
        /// Includes the first 1,000 waiting claims.
        waiters: bool,
    }
    ignores |query| if query.watched().is_some() { &["after", "after_fence", "wait"] } else { &[] }
}

impl RightQuery {
    /// Returns the value of `watch`, unless it says that the request is not a watch.
    #[must_use]
    pub fn watched(&self) -> Option<&str> {
        self.watch.as_deref().filter(|word| !["false", "0"].contains(word))
    }
}

/// The parameter `after` of a [`RightQuery`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RightPosition {
    /// A state of the primitive, written as `17`.
    Revision(Revision),
    /// The last holder of a page, written as `f17`.
    Holder(Fence),
}

impl fmt::Display for RightPosition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Revision(revision) => write!(f, "{}", revision.0),
            Self::Holder(fence) => write!(f, "f{}", fence.0),
        }
    }
}

impl QueryParameter for Option<RightPosition> {
    fn read(text: &str) -> Result<Self, Diagnostic> {
        Ok(match text.strip_prefix('f') {
            Some(fence) => <Option<Fence> as QueryParameter>::read(fence)?.map(RightPosition::Holder),
            None if text.is_empty() => None,
            None => <Option<Revision> as QueryParameter>::read(text)?.map(RightPosition::Revision),
        })
    }

    fn write(&self) -> Option<String> {
        self.map(|position| position.to_string())
    }
}

// Declares that the rows of this response are its holders.
rows!(Right<Holder>);

query! {
    /// The query of [`GET_CLAIM`].
    ClaimQuery {
        /// The maximum time to wait for the claim to leave the state `waiting`, up to two minutes.
        wait: Option<Duration>,
        /// The session that holds the claim. If it is given, the request waits for the claim to end instead.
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
        /// Selects only primitives of this type.
        kind: Option<String> as Word(RightKind::WORDS),
        /// Returns the items after this one.
        after: Option<String>,
        /// The maximum number of items to return.
        limit: Option<u32>,
    }
}

paged!(RightsQuery);
rows!(Rights<RightRow> in rights, partial |page, limit| page.rights.len() >= limit);

/// A session's request for a lock or another coordination primitive, for example the body of `POST /v1/locks/{name}`.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct NewClaim {
    /// The id of the session, such as `s42`. The claim ends when the session ends.
    pub session: String,
    /// The value that other clients see next to the holder.
    #[serde(default)]
    pub value: String,
    /// The encoding of `value`. It can be omitted for text.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub value_encoding: Option<Encoding>,
    /// True for a shared (read) lock.
    #[serde(default)]
    pub shared: bool,
    /// The number of permits to acquire from a semaphore. The default is one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub count: Option<u32>,
    /// The total number of permits of a semaphore. Required for a semaphore.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub limit: Option<u32>,
    /// The number of clients that must arrive at a barrier before it opens. Required for a barrier.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub parties: Option<u32>,
    /// The maximum time to wait for the grant, in milliseconds. By default, the request does not wait.
    #[serde(default)]
    pub wait_ms: u64,
    /// Responds immediately, and leaves the claim waiting. Use `GET …/claims/{claim}?wait=` to receive the grant later.
    #[serde(default)]
    pub stay: bool,
}

/// A claim on a coordination primitive, with its state.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Claim {
    /// The name and version of the response format, always `tenure/v1`.
    pub schema: Schema,
    /// The type and name of the primitive, such as `lock stock`.
    pub right: String,
    /// The id of the claim, such as `c42`.
    pub claim: String,
    /// The id of the session that made the claim. Included only in the response to a new claim.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub session: Option<String>,
    /// The state of the claim.
    pub state: ClaimState,
    /// If the claim is held: its fencing token, which is greater than the token of every earlier holder.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub fence: Option<u64>,
    /// If the claim is held: true if it is the first of several claims that were granted together, for example at a
    /// barrier.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub leads: Option<bool>,
    /// If the claim holds a queue item: the id of the item.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub item: Option<u64>,
    /// If the claim holds a queue item: the content of the item.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub value: Option<String>,
    /// The encoding of the item.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub value_encoding: Option<Encoding>,
    /// If the primitive is settled: its outcome.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub outcome: Option<String>,
    /// The encoding of the outcome.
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
        /// The claim is waiting to be granted.
        Waiting = "waiting",
        /// The claim holds the primitive.
        Held = "held",
        /// The primitive was settled with an outcome, by this claim or another one.
        Settled = "settled",
        /// The claim was released, has ended with its session, or never existed.
        Gone = "gone",
    }
}

/// A lock or another coordination primitive, with a page of its holders.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(bound = "H: Default + Serialize + schemars::JsonSchema"))]
#[serde(default)]
pub struct Right<H = Holder> {
    /// The name and version of the response format, always `tenure/v1`.
    pub schema: Schema,
    /// The type and name of the primitive, such as `lock stock`.
    pub right: String,
    /// The revision of the last change. Zero if the primitive is not in use.
    pub revision: u64,
    /// The holders, sorted by fencing token.
    pub holders: Vec<H>,
    /// The value of `after` for the next page, if there may be more holders.
    pub next: Option<String>,
    /// Deprecated: use `next`. True if there is a next page.
    pub more: bool,
    /// The number of waiting claims.
    pub waiting: u64,
    /// The first waiting claims, in order. Included only if the request has `waiters`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub waiters: Vec<Waiter>,
    /// The number of items in a queue that no client holds.
    pub items: u64,
    /// If the primitive is settled: its outcome.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub outcome: Option<String>,
    /// The encoding of the outcome.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub outcome_encoding: Option<Encoding>,
}

/// A claim that is waiting for a coordination primitive.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Waiter {
    /// The id of the claim, such as `c42`.
    pub claim: String,
    /// The id of its session, such as `s42`.
    pub session: String,
    /// The process of the session's client, if the client has named it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub process: Option<ClientProcess>,
    /// A lower bound of the time for which the claim has been waiting. The responding node counts from the moment at
    /// which it first saw the claim.
    pub waited_ms: u64,
}

impl<H> Right<H> {
    /// Returns the bytes of the outcome, if there is one.
    #[must_use]
    pub fn outcome(&self) -> Option<Vec<u8>> {
        decoded(self.outcome.as_deref(), self.outcome_encoding.as_ref())
    }
}

/// A holder of a coordination primitive.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Holder {
    /// The id of the claim, such as `c42`.
    pub claim: String,
    /// The id of the session that made the claim.
    pub session: String,
    /// The process of the session's client, if the client has named it. Not included in the events of a watch.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub process: Option<ClientProcess>,
    /// The fencing token, which is greater than the token of every earlier holder.
    pub fence: u64,
    /// The lowest fencing token among the claims that were granted together with this claim.
    pub round: u64,
    /// True for a shared (read) lock.
    pub shared: bool,
    /// The number of permits of a semaphore that the claim holds.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub count: Option<u32>,
    /// The total number of permits of the semaphore.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub limit: Option<u32>,
    /// The value that the holder has published.
    pub value: Option<String>,
    /// The encoding of the value.
    pub value_encoding: Option<Encoding>,
}

impl Holder {
    /// Returns the bytes of the value.
    #[must_use]
    pub fn value(&self) -> Option<Vec<u8>> {
        decoded(self.value.as_deref(), self.value_encoding.as_ref())
    }
}

/// The changes to a primitive since an earlier state. This is the data of the `changed` event of `?watch=changes`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(bound = "H: Default + Serialize + schemars::JsonSchema"))]
#[serde(default)]
pub struct RightChanges<H = Holder> {
    /// The name and version of the response format, always `tenure/v1`.
    pub schema: Schema,
    /// The type and name of the primitive, such as `lock stock`.
    pub right: String,
    /// The revision of the last change. Zero if the primitive is not in use.
    pub revision: u64,
    /// The new holders, sorted by fencing token. Their tokens are greater than the tokens of all other holders.
    pub joined: Vec<H>,
    /// The holders that have published a new value.
    pub updated: Vec<H>,
    /// The former holders, with their last known values.
    pub left: Vec<H>,
    /// The number of waiting claims.
    pub waiting: u64,
    /// The number of items in a queue that no client holds.
    pub items: u64,
    /// If the primitive is settled: its outcome.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub outcome: Option<String>,
    /// The encoding of the outcome.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub outcome_encoding: Option<Encoding>,
}

/// A page of the coordination primitives that are in use, sorted by type and name.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(bound = "T: Default + Serialize + schemars::JsonSchema"))]
#[serde(default)]
pub struct Rights<T = RightRow> {
    /// The name and version of the response format, always `tenure/v1`.
    pub schema: Schema,
    /// The primitives.
    pub rights: Vec<T>,
    /// The value of `after` for the next page, if there may be more primitives.
    pub next: Option<String>,
}

/// A coordination primitive in a list.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct RightRow {
    /// The type and name of the primitive, such as `lock stock`.
    pub right: String,
    /// The type of the primitive.
    pub kind: RightKind,
    /// The name of the primitive.
    pub name: String,
    /// The revision of the last change.
    pub revision: u64,
    /// The number of holders.
    pub holders: u64,
    /// The id of the session that has held the primitive the longest, if it is held.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub session: Option<String>,
    /// The fencing token of that session.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub fence: Option<u64>,
    /// The number of waiting claims.
    pub waiting: u64,
    /// The number of items in a queue that no client holds.
    pub items: u64,
    /// True if the primitive is settled.
    pub settled: bool,
}

words! {
    /// The type of a coordination primitive.
    RightKind {
        /// A lock, which has one exclusive holder or any number of shared holders.
        Lock = "lock",
        /// A leader election. It has one leader, which can publish a value.
        Election = "election",
        /// A semaphore, whose holders share a limited number of permits.
        Semaphore = "semaphore",
        /// A group, which has any number of members, each with a value.
        Group = "group",
        /// A barrier, which opens for all waiting clients when the required number of clients has claimed it.
        Barrier = "barrier",
        /// A once, which has one holder at a time until a holder settles it with a final outcome.
        Once = "once",
        /// A queue, in which each item has at most one holder.
        Queue = "queue",
    }
}

/// The result of changing a coordination primitive or a counter.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Changed {
    /// The name and version of the response format, always `tenure/v1`.
    pub schema: Schema,
    /// The type and name of the primitive, such as `lock stock`. Missing if a counter was removed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub right: Option<String>,
    /// The revision of the change.
    pub revision: u64,
}

/// The body of `POST /v1/queues/{name}/items`, which adds an item to a queue.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct NewItem {
    /// The item.
    pub value: String,
    /// The encoding of `value`. It can be omitted for text.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub value_encoding: Option<Encoding>,
    /// Items with a higher priority come first. The default is zero.
    #[serde(default)]
    pub priority: i32,
}

/// The body of `POST /v1/counters/{name}`, which adds to a counter.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct Addition {
    /// The number to add. It may be negative.
    pub by: i64,
    /// An idempotency key. If the same key was used within the last hour, nothing is added. You can also send the key
    /// in the header `Idempotency-Key`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub once: Option<String>,
}

/// A counter.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Counter {
    /// The name and version of the response format, always `tenure/v1`.
    pub schema: Schema,
    /// The name of the counter.
    pub counter: String,
    /// The value of the counter, after the addition if there was one.
    pub value: i64,
    /// The revision of the last addition. Zero if there was none.
    pub revision: u64,
}

impl From<tenure_state::Holder> for Holder {
    fn from(holder: tenure_state::Holder) -> Self {
        let (count, limit) = match holder.mode {
            Mode::Permits { count, limit } => (Some(count), Some(limit)),
            _ => (None, None),
        };
        let (value, value_encoding) = encoded(&holder.value);
        Self {
            claim: holder.claim.to_string(),
            session: holder.session.to_string(),
            process: None,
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
