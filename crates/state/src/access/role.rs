//! The roles of clients.

use std::cmp::Ordering;

use serde::{Deserialize, Serialize};

/// The role of a client. Roles are ordered as in [`ClientRole::ALL`], and each may also do what the lower roles may do.
/// The exception is a backup, which needs the role `Backup` or `Admin`.
///
/// ```
/// use tenure_state::access::ClientRole;
///
/// assert!(ClientRole::Operator > ClientRole::Submitter);
/// assert_eq!("admin".parse(), Ok(ClientRole::Admin));
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum ClientRole {
    /// Reads tasks, keys, coordination primitives and counters, and sees the state of the cluster.
    Observer,
    /// Submits, signals and cancels tasks, runs jobs, and changes keys, sessions, primitives and counters.
    Submitter,
    /// Runs commands on the nodes (tasks of kind `exec`), and changes the voters, the master and the quota.
    Operator,
    /// Creates and revokes tokens, and makes backups, which contain all data.
    Admin,
    /// Makes backups, and otherwise does only what an observer may do.
    Backup,
}

// The order of the variants is the stored encoding, so the order of the roles cannot be derived from it.
impl Ord for ClientRole {
    fn cmp(&self, other: &Self) -> Ordering {
        let rank = |role: &Self| Self::ALL.iter().position(|listed| listed == role);
        rank(self).cmp(&rank(other))
    }
}

impl PartialOrd for ClientRole {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl ClientRole {
    /// All roles, the lowest first.
    pub const ALL: [Self; 5] = [Self::Observer, Self::Backup, Self::Submitter, Self::Operator, Self::Admin];

    /// Returns the role as one word.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Observer => "observer",
            Self::Backup => "backup",
            Self::Submitter => "submitter",
            Self::Operator => "operator",
            Self::Admin => "admin",
        }
    }
}

impl std::fmt::Display for ClientRole {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.pad(self.as_str())
    }
}

impl std::str::FromStr for ClientRole {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        Self::ALL.into_iter().find(|role| role.as_str() == text).ok_or_else(|| {
            let known = Self::ALL.map(Self::as_str).join(", ");
            format!("`{}` is not a role; use one of: {known}", text.escape_debug())
        })
    }
}
