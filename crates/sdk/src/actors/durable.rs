//! The trait of durable actors.

use std::time::Duration;

use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tenure_protocol::hosting::check_readable;
use tenure_state::{ActorFailure, ActorRetry};

use super::{ActorError, Turn};

/// A durable actor type. There is one actor for each key, and the cluster stores its state. An actor handles one
/// message at a time, and the handling of one message is called a *turn*.
///
/// The attribute `#[tenure::actor]` implements this trait from the methods of an `impl` block. A manual implementation
/// has one message type and one reply type:
///
/// ```
/// use tenure::actor::{ActorError, DurableActor, Turn};
///
/// struct Visits;
///
/// impl DurableActor for Visits {
///     const KIND: &'static str = "visits";
///     type State = u64;
///     type Message = u64;
///     type Reply = u64;
///
///     async fn handle(&self, _: &mut Turn<Self>, more: u64, count: &mut u64) -> Result<u64, ActorError> {
///         *count += more;
///         Ok(*count)
///     }
/// }
///
/// # #[tokio::main] async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// let node = tenure::Node::builder("shop").ephemeral().actor(Visits).start().await?;
/// assert_eq!(node.client().actor::<Visits>("home").call(2).await?, 2);
/// # Ok(()) }
/// ```
///
/// States, messages and replies are stored as JSON, with at most 128 KiB each.
pub trait DurableActor: Sized + Send + Sync + 'static {
    /// The name of the actor type. It must be unique in the cluster.
    const KIND: &'static str;
    /// The version of the state. Raise it when you add, remove or rename a field. While a node with a higher version
    /// runs, no node with a lower version hosts this actor type. Code with the same version does not touch a state that
    /// has a field that it would drop.
    const VERSION: u32 = 1;
    /// The time after which a handler is dropped, and its turn fails.
    const TIMEOUT: Duration = Duration::from_secs(30);
    /// The retry policy for a message whose turn fails.
    const RETRY: ActorRetry = ActorRetry::DEFAULT;

    /// The state of one actor. An actor without a stored state has the default.
    type State: Default + Serialize + DeserializeOwned + Send;
    /// The type of the messages that the actor handles.
    type Message: Serialize + DeserializeOwned + Send;
    /// The type of the actor's reply to a call.
    type Reply: Serialize + DeserializeOwned + Send;

    /// Handles one message. The changes of `state` and `turn` are committed atomically, and only if the handler returns
    /// `Ok`.
    ///
    /// After a fault, the handler may run again for the same message, but only one run is committed. Therefore, put
    /// side effects outside the cluster into [a task](Turn::submit), or deduplicate them by [the id of the
    /// message](Turn::id).
    fn handle(
        &self,
        turn: &mut Turn<Self>,
        message: Self::Message,
        state: &mut Self::State,
    ) -> impl Future<Output = Result<Self::Reply, ActorError>> + Send;

    /// Migrates a state that code with a lower [`VERSION`](Self::VERSION) has stored. By default, the state is decoded
    /// as if it had the current version.
    ///
    /// # Errors
    ///
    /// If the state cannot be read. It then stays as it is. Calls of its actor fail, and other messages wait.
    fn upgrade(version: u32, json: &[u8]) -> Result<Self::State, ActorError> {
        let _ = version;
        Ok(serde_json::from_slice(json)?)
    }
}

/// Reads a state that code of this version has stored.
pub(super) fn decode_state<A: DurableActor>(json: &[u8], version: u32) -> Result<A::State, ActorFailure> {
    check_readable(version, A::VERSION)?;
    let decoded =
        if version < A::VERSION { A::upgrade(version, json) } else { serde_json::from_slice(json).map_err(Into::into) };
    decoded.map_err(|error| ActorFailure::UnreadableState(error.to_string()))
}

/// Returns a value as JSON. `name` stands for it in the error.
pub(super) fn encode(name: &str, value: &impl Serialize) -> Result<Bytes, String> {
    serde_json::to_vec(value).map(Bytes::from).map_err(|error| format!("cannot convert the {name} to JSON: {error}"))
}
