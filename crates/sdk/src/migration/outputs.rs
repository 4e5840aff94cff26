//! Outputs of cancelled commands that releases before 0.8.0 have stored in ordinary keys.

use bytes::Bytes;
use tenure_protocol::TaskId;
use tenure_state::migration::output_key;

use crate::client::Client;

/// Returns the output of a cancelled command from its key. A client whose token is restricted to a prefix cannot read
/// that key, and gets `None`.
pub(crate) async fn in_key(client: &Client, task: TaskId) -> Option<Bytes> {
    Some(client.kv().get(output_key(task)).await.ok()??.value)
}
