//! Messages for durable actors that were set aside: `/v1/dead-letters`.

use protocol::state;
use serde::{Deserialize, Serialize};

use crate::endpoint::{Body, Name};
use crate::pages::PageQuery;
use crate::types::{ActorFailure, JsonText, Schema};

endpoints! {
    group "actors";

    /// List the dead letters of a kind, oldest first.
    LIST: Endpoint<Name, PageQuery, DeadLetters> = GET "/v1/dead-letters/{kind}", "listDeadLetters";

    /// Append dead letters to their mailboxes again, with their ids and once keys.
    RETRY: Endpoint<Name, Body<WantedDeadLetters>, ChangedDeadLetters> =
        POST "/v1/dead-letters/{kind}/retry", "retryDeadLetters";

    /// Remove dead letters.
    REMOVE: Endpoint<Name, Body<WantedDeadLetters>, ChangedDeadLetters> =
        POST "/v1/dead-letters/{kind}/remove", "removeDeadLetters";
}

rows!(DeadLetters<DeadLetter> in dead_letters, next |page, _| page.next.as_deref());

/// One page of the dead letters of a kind, oldest first.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(bound = "T: Default + Serialize + schemars::JsonSchema"))]
#[serde(default)]
pub struct DeadLetters<T = DeadLetter> {
    /// The schema of this document.
    pub schema: Schema,
    /// The name of the kind.
    pub kind: String,
    /// The dead letters.
    pub dead_letters: Vec<T>,
    /// The value of `after` for the next page, if there may be one.
    pub next: Option<String>,
}

/// A message that was set aside, because it failed several times and had no caller to tell.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct DeadLetter {
    /// The id of the message, such as `m42`.
    pub id: String,
    /// The key of its actor.
    pub key: String,
    /// The message, as any JSON value.
    pub message: JsonText,
    /// The last failure.
    pub failure: ActorFailure,
}

/// The dead letters to retry or remove.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct WantedDeadLetters {
    /// At most 4,096 ids, such as `m42`. An id that is no dead letter of the kind is ignored.
    pub ids: Vec<String>,
}

/// The result of retrying or removing dead letters.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct ChangedDeadLetters {
    /// The schema of this document.
    pub schema: Schema,
    /// The number of dead letters that this request has retried or removed. One whose mailbox is full is not retried.
    pub count: u64,
}

impl From<state::DeadLetter> for DeadLetter {
    fn from(state::DeadLetter { id, key, body, failure, .. }: state::DeadLetter) -> Self {
        Self { id: id.to_string(), key: key.to_string(), message: JsonText::stored(&body), failure: failure.into() }
    }
}
