//! The permissions of a client, which the state stores with its token, and the filter that removes from an answer
//! everything that the client may not see.

mod reserved;
mod role;
mod visible;

use serde::{Deserialize, Serialize};

pub use self::role::ClientRole;
pub use self::visible::HIDDEN;

/// The permissions of a client.
///
/// ```
/// use tenure_state::access::{Access, ClientRole};
///
/// let photos = Access { role: ClientRole::Submitter, prefix: "photos/".into() };
/// assert_ne!(photos, Access::all());
/// ```
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Access {
    /// The role.
    pub role: ClientRole,
    /// The prefix of all names that the client may use: of keys, kinds of task, idempotency keys, limits, coordination
    /// primitives, sets of shards, jobs, kinds of actor and counters. If it is empty, the client may use all names.
    pub prefix: String,
}

impl Access {
    /// Returns the permissions of a client that may do everything.
    #[must_use]
    pub fn all() -> Self {
        Self { role: ClientRole::Admin, prefix: String::new() }
    }

    /// Returns true if the client may use this name.
    #[must_use]
    pub fn covers(&self, name: &str) -> bool {
        name.starts_with(&self.prefix)
    }
}

/// The kind of the tasks that run any command with the permissions of the node's process.
pub const EXEC: &str = "exec";
