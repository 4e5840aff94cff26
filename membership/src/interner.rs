//! Immutable values that several engines in one process share.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;

/// One value for each key. Nothing is ever removed, so only simulations use an interner.
#[derive(Debug)]
pub(crate) struct Interner<K, V>(Mutex<BTreeMap<K, Arc<V>>>);

impl<K, V> Default for Interner<K, V> {
    fn default() -> Self {
        Self(Mutex::new(BTreeMap::new()))
    }
}

/// Returns the value that `interner` has for `key`, or else `value`.
pub(crate) fn intern<K: Ord, V>(interner: Option<&Interner<K, V>>, key: K, value: V) -> Arc<V> {
    let Some(interner) = interner else { return Arc::new(value) };
    let mut values = interner.0.lock();
    values.entry(key).or_insert_with(|| Arc::new(value)).clone()
}
