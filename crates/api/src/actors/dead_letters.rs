//! Messages for durable actors that were set aside: `/v1/dead-letters`.

use serde::{Deserialize, Serialize};

use crate::endpoint::{Name, UnparsedBody};
use crate::pages::PageQuery;
use crate::types::{ActorFailure, JsonText, Schema};

endpoints! {
    group "actors";

    /// List the dead letters of an actor type, oldest first.
    LIST: Endpoint<Name, PageQuery, DeadLetters> = GET "/v1/dead-letters/{kind}", "listDeadLetters";

    /// Retry dead letters by appending them to their mailboxes again, with their original ids and idempotency keys.
    RETRY: Endpoint<Name, UnparsedBody<WantedDeadLetters>, ChangedDeadLetters> =
        POST "/v1/dead-letters/{kind}/retry", "retryDeadLetters";

    /// Remove dead letters.
    REMOVE: Endpoint<Name, UnparsedBody<WantedDeadLetters>, ChangedDeadLetters> =
        POST "/v1/dead-letters/{kind}/remove", "removeDeadLetters";
}

rows!(DeadLetters<DeadLetter> in dead_letters);

/// One page of the dead letters of an actor type, oldest first.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(bound = "T: Default + Serialize + schemars::JsonSchema"))]
#[serde(default)]
pub struct DeadLetters<T = DeadLetter> {
    /// The name and version of the response format, always `tenure/v1`.
    pub schema: Schema,
    /// The name of the actor type.
    pub kind: String,
    /// The dead letters.
    pub dead_letters: Vec<T>,
    /// The value of `after` for the next page, if there may be more items.
    pub next: Option<String>,
}

/// A dead letter: a message that was set aside because it failed several times and no caller was waiting for the error.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct DeadLetter {
    /// The id of the message, such as `m42`.
    pub id: String,
    /// The key of the actor to which the message was sent.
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
    /// The ids of up to 4,096 messages, such as `m42`. An id that is not a dead letter of this actor type is ignored.
    pub ids: Vec<String>,
}

/// The result of retrying or removing dead letters.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct ChangedDeadLetters {
    /// The name and version of the response format, always `tenure/v1`.
    pub schema: Schema,
    /// The number of dead letters that this request has retried or removed. A dead letter is not retried if its actor's
    /// mailbox is full.
    pub count: u64,
}

impl From<tenure_state::DeadLetter> for DeadLetter {
    fn from(tenure_state::DeadLetter { id, key, body, failure, .. }: tenure_state::DeadLetter) -> Self {
        Self { id: id.to_string(), key: key.to_string(), message: JsonText::stored(&body), failure: failure.into() }
    }
}
