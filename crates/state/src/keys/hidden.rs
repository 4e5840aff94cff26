//! Hidden keys: keys whose ZooKeeper access lists forbid plain reads. All other keys are *open*.
//!
//! A list of keys must not scan a million hidden keys to find the next open one. So this index stores each open key
//! that directly follows a hidden key, and a list skips any number of hidden keys with one search.

use std::ops::Bound;
use std::sync::Arc;

use imbl::OrdSet;

use super::{Keys, StoredValue};

/// The index of hidden keys.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Hidden {
    /// The number of hidden keys. While there are none, a write needs no search.
    pub(super) count: usize,
    /// The open keys that directly follow a hidden one.
    successors: OrdSet<Arc<str>>,
}

impl Keys {
    /// Returns the keys that plain reads may see, in their order.
    pub(super) fn open_keys_from<'a>(
        &'a self,
        from: Bound<&str>,
    ) -> impl Iterator<Item = (&'a Arc<str>, &'a StoredValue)> + use<'a> {
        let mut rest = self.keys_from(from);
        std::iter::from_fn(move || {
            let (key, stored) = rest.next()?;
            if stored.is_open() {
                return Some((key, stored));
            }
            let successor: &str = self.hidden.successors.range(key.clone()..).next()?;
            rest = self.keys_from(Bound::Included(successor));
            rest.next()
        })
    }

    /// Updates the index after this key was set or removed.
    pub(super) fn index_hidden(&mut self, key: &Arc<str>) {
        let Hidden { count, successors } = &mut self.hidden;
        if *count == 0 && successors.is_empty() {
            return;
        }
        successors.remove(key);
        let previous = self.values.range(..key.clone()).next_back();
        let mut follows_hidden = previous.is_some_and(|(_, stored)| !stored.is_open());
        // The change can affect only this key and the one after it.
        for (key, stored) in self.values.range(key.clone()..).take(2) {
            let is_open = stored.is_open();
            if follows_hidden && is_open {
                successors.insert(key.clone());
            } else {
                successors.remove(key);
            }
            follows_hidden = !is_open;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::keys::{Attributes, KeyEnd, PathWrite, Value};
    use crate::types::{ClusterTime, Revision};
    use crate::{AccessList, AccessRule, Permissions, Principal};

    #[test]
    fn the_index_finds_the_same_keys_as_a_walk() {
        let closed = AccessList(vec![AccessRule { principal: Principal::Anyone, permissions: Permissions::WRITE }]);
        let mut keys = Keys::default();
        for step in 0..2_000_u32 {
            let (key, value) = (Arc::<str>::from((step * 37 % 211).to_string()), Value::empty(Revision(1)));
            let writing = &mut PathWrite { revision: Revision(1), time: ClusterTime(0), changes: &mut Vec::new() };
            match step * step / 7 % 4 {
                0 => keys.remove(&key, KeyEnd::Deleted, writing),
                1 => keys.set(key, value, None),
                _ => keys.set(key, value, Some(Attributes { access: closed.clone(), ..Attributes::default() })),
            }
            let walk = keys.values.iter().filter(|(_, stored)| stored.is_open());
            assert!(keys.open_keys_from(Bound::Unbounded).eq(walk), "after step {step}");
        }
    }
}
