//! Messages for durable actors, and their replies.
//!
//! [`Cluster::deliver`](crate::client::Cluster::deliver) sends them so that they can be repeated at another node.

use serde::{Deserialize, Serialize};

use crate::endpoint::{Name, UnparsedBody};
use crate::types::{JsonText, Schema};

/// The header with which a call lets a failed turn free its idempotency key.
pub const FREE_KEY: &str = "tenure-free-key";

endpoints! {
    group "actors";

    /// Send a message to a durable actor, and wait for its reply.
    CALL: Endpoint<(Name, Name), UnparsedBody<NewMessage>, ActorReply> = POST "/v1/actors/{kind}/{key}/call", "callActor" {
        .header("Idempotency-Key", "The idempotency key of the message.")
        .header("Tenure-Free-Key", "With `1`, a transient failure frees the idempotency key. A rejection does not.")
        .status(200, "The turn has ended. `outcome` shows whether the actor replied or failed.")
    };

    /// Send a message to a durable actor, without waiting for a reply.
    SEND: Endpoint<(Name, Name), UnparsedBody<NewMessage>, SentMessage> = POST "/v1/actors/{kind}/{key}/send", "sendToActor" {
        .header("Idempotency-Key", "The idempotency key of the message.")
        .status(202, "The message is stored in the mailbox.")
    };
}

/// A message for a durable actor. The header `X-Timeout-Ms` limits the time to wait for the reply.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct NewMessage {
    /// The message as any JSON value, at most 128 KiB. The actor receives the JSON exactly as it was sent.
    pub message: JsonText,
    /// The idempotency key. A second message to this actor with the same key is not handled again, and receives the
    /// response to the first message. If the second message is for a different method, it is rejected. You can also
    /// send the key in the header `Idempotency-Key`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub once: Option<String>,
    /// The time for which the idempotency key is retained after the turn. The default is one hour, and the maximum is
    /// 30 days.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub keep_ms: Option<u64>,
}

/// The result of a call.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct ActorReply {
    /// The name and version of the response format, always `tenure/v1`.
    pub schema: Schema,
    /// The way in which the turn ended.
    pub outcome: TurnOutcome,
    /// If `outcome` is `replied`: the reply, as any JSON value.
    #[serde(deserialize_with = "JsonText::present", skip_serializing_if = "Option::is_none")]
    pub reply: Option<JsonText>,
    /// If `outcome` is `failed`: the details of the failure.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub failure: Option<ActorFailure>,
}

words! {
    /// The outcome of a turn, which is an actor's handling of one message.
    TurnOutcome {
        /// The actor has handled the message, and its changes are durable.
        Replied = "replied",
        /// The message has changed nothing, and will not be retried.
        Failed = "failed",
    }
}

/// The failure of a turn.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct ActorFailure {
    /// A machine-readable reason.
    pub reason: ActorFailureReason,
    /// A human-readable message. For `failed` and `rejected`, it comes from the handler.
    pub detail: String,
    /// If `reason` is `rejected`: the handler's reason, as any JSON value.
    #[serde(deserialize_with = "JsonText::present", skip_serializing_if = "Option::is_none")]
    pub rejection: Option<JsonText>,
}

words! {
    /// The reason why an actor did not handle a message.
    ActorFailureReason {
        /// The handler returned an error, panicked or took too long.
        Failed = "failed",
        /// The code on the actor's host cannot decode the message.
        UnreadableMessage = "unreadable-message",
        /// The code on the actor's host cannot decode the stored state, or the state has a newer version.
        UnreadableState = "unreadable-state",
        /// The cluster did not record the turn, because it exceeds a limit.
        Refused = "refused",
        /// Several hosts in a row terminated while they were handling the message.
        KillsHosts = "kills-hosts",
        /// An operator removed the actor while the message was waiting.
        Removed = "removed",
        /// The handler has rejected the message.
        Rejected = "rejected",
    }
}

/// A message that the cluster has stored.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct SentMessage {
    /// The name and version of the response format, always `tenure/v1`.
    pub schema: Schema,
    /// The id of the message, such as `m42`.
    pub id: String,
}

impl From<tenure_state::TurnResult> for ActorReply {
    fn from(result: tenure_state::TurnResult) -> Self {
        let (outcome, reply, failure) = match result {
            Ok(reply) => (TurnOutcome::Replied, Some(JsonText::stored(&reply)), None),
            Err(failure) => (TurnOutcome::Failed, None, Some(failure.into())),
        };
        Self { schema: Schema, outcome, reply, failure }
    }
}

impl From<tenure_state::ActorFailure> for ActorFailure {
    fn from(failure: tenure_state::ActorFailure) -> Self {
        let reason = match failure {
            tenure_state::ActorFailure::UnreadableMessage(_) => ActorFailureReason::UnreadableMessage,
            tenure_state::ActorFailure::UnreadableState(_) => ActorFailureReason::UnreadableState,
            tenure_state::ActorFailure::Refused(_) => ActorFailureReason::Refused,
            tenure_state::ActorFailure::KillsHosts => ActorFailureReason::KillsHosts,
            tenure_state::ActorFailure::Removed => ActorFailureReason::Removed,
            tenure_state::ActorFailure::Rejected { .. } => ActorFailureReason::Rejected,
            _ => ActorFailureReason::Failed,
        };
        let rejection = match &failure {
            tenure_state::ActorFailure::Rejected { reason, .. } => Some(JsonText::stored(reason)),
            _ => None,
        };
        Self { reason, detail: failure.to_string(), rejection }
    }
}
