//! Protects the keys that Tenure generates for the objects of all clients, such as `tenure.progress/t42`. A token's
//! prefix, such as `t` or `schedule/`, may match them by chance, and must not give access to them.

use super::Access;
use crate::migration::{FOLDERS, attached_to, schedule_of};

impl Access {
    /// Returns true if the client may use this key. Tenure's own keys need a prefix that includes their whole
    /// directory.
    #[doc(hidden)]
    #[must_use]
    pub fn covers_key(&self, key: &str) -> bool {
        let is_foreign = |folder: &&str| key.starts_with(folder) && !self.prefix.starts_with(folder);
        self.covers(key) && (self.prefix.is_empty() || !FOLDERS.iter().any(is_foreign))
    }

    /// Returns true if an idempotency key contains no name that belongs to another client.
    pub(super) fn may_see_once_key(&self, key: &str) -> bool {
        attached_to(key).is_some() || self.covers(schedule_of(key).unwrap_or(key))
    }
}
