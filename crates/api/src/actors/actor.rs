//! The durable actor types, and the stored data of each actor: `/v1/actors`.

use serde::{Deserialize, Serialize};
use tenure_state::{ActorCounts, ActorKindView, ActorLine};

use crate::endpoint::Name;
use crate::pages::PageQuery;
use crate::types::{JsonText, Schema};

endpoints! {
    group "actors";

    /// List the durable actor types that have hosts or stored data.
    LIST_KINDS: Endpoint<(), PageQuery, ActorKinds> = GET "/v1/actors", "listActorKinds";

    /// List the actors of one type that have stored state, messages or timers.
    LIST: Endpoint<Name, PageQuery, Actors> = GET "/v1/actors/{kind}", "listActors";

    /// Read an actor. This succeeds even if nothing is stored for it.
    GET: Endpoint<(Name, Name), (), Actor> = GET "/v1/actors/{kind}/{key}", "getActor";

    /// Remove the state, the timers and the waiting messages of an actor.
    REMOVE: Endpoint<(Name, Name), (), RemovedActor> = DELETE "/v1/actors/{kind}/{key}", "removeActor" {
        .header("If-Match", "The `edition` that the actor must have.")
    };
}

rows!(ActorKinds<ActorKind> in kinds);
rows!(Actors<ActorRow> in actors);

/// One page of the durable actor types, sorted by name.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(bound = "T: Default + Serialize + schemars::JsonSchema"))]
#[serde(default)]
pub struct ActorKinds<T = ActorKind> {
    /// The name and version of the response format, always `tenure/v1`.
    pub schema: Schema,
    /// The actor types.
    pub kinds: Vec<T>,
    /// The value of `after` for the next page, if there may be more items.
    pub next: Option<String>,
}

/// A type of durable actor. The API calls it a kind.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct ActorKind {
    /// The name of the actor type.
    pub kind: String,
    /// The number of nodes that offer to host actors of this type.
    pub hosts: u32,
    /// The number of actors with a stored state.
    pub actors: u64,
    /// The number of messages in mailboxes.
    pub waiting: u64,
    /// The number of timers.
    pub timers: u64,
    /// The number of dead letters.
    pub dead_letters: u64,
}

/// One page of the actors of one type, sorted by key.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(bound = "T: Default + Serialize + schemars::JsonSchema"))]
#[serde(default)]
pub struct Actors<T = ActorRow> {
    /// The name and version of the response format, always `tenure/v1`.
    pub schema: Schema,
    /// The name of the actor type.
    pub kind: String,
    /// The actors.
    pub actors: Vec<T>,
    /// The value of `after` for the next page, if there may be more items.
    pub next: Option<String>,
}

/// A durable actor in a list.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct ActorRow {
    /// The key of the actor.
    pub key: String,
    /// The size of the stored state, or zero if the actor has no state.
    pub state_bytes: u32,
    /// The revision at which the state last changed, or zero if the actor has no state.
    pub revision: u64,
    /// The number of messages in the mailbox.
    pub waiting: u32,
}

/// A durable actor.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Actor {
    /// The name and version of the response format, always `tenure/v1`.
    pub schema: Schema,
    /// The name of the actor type.
    pub kind: String,
    /// The key of the actor.
    pub key: String,
    /// The stored state, as any JSON value. Absent if the actor has no state.
    #[serde(deserialize_with = "JsonText::present", skip_serializing_if = "Option::is_none")]
    pub state: Option<JsonText>,
    /// The version of the code that wrote the state.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub version: Option<u32>,
    /// The revision at which the state last changed, or zero if the actor has no state.
    pub revision: u64,
    /// The number of messages in the mailbox.
    pub waiting: u32,
    /// A string that changes with `revision`, `waiting` and the names of the timers, for the header `If-Match`.
    pub edition: String,
    /// The timers, sorted by name.
    pub timers: Vec<ActorTimer>,
    /// The shard to which the key belongs.
    pub shard: u32,
    /// The name of the node that hosts the actor, if there is one.
    pub node: Option<String>,
    /// The fencing token of that node.
    pub fence: Option<u64>,
}

/// A timer of a durable actor.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct ActorTimer {
    /// The name of the timer.
    pub name: String,
    /// The time until the timer fires. Zero if its message is already in the mailbox.
    pub left_ms: u64,
}

/// A durable actor that was removed.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct RemovedActor {
    /// The name and version of the response format, always `tenure/v1`.
    pub schema: Schema,
    /// The name of the actor type.
    pub kind: String,
    /// The key of the actor.
    pub key: String,
}

impl From<ActorKindView> for ActorKind {
    fn from(view: ActorKindView) -> Self {
        let ActorCounts { actors, waiting, timers, dead, .. } = view.counts;
        Self { kind: view.name.to_string(), hosts: view.hosts, actors, waiting, timers, dead_letters: dead }
    }
}

impl From<ActorLine> for ActorRow {
    fn from(ActorLine { key, state_bytes, modified, waiting, .. }: ActorLine) -> Self {
        Self { key: key.to_string(), state_bytes, revision: modified.0, waiting }
    }
}
