//! Warns when the stored value of a step contains a collection whose order changes between attempts.
//!
//! Suppose that a step returns a `HashSet`, and that the handler then runs a further step for each item. A later
//! attempt decodes the stored set instead of running the first step again. Each `HashSet` and `HashMap` has its own
//! random order, which no decoder can set, so that attempt reaches the further steps in a different order. Most
//! handlers do not depend on that order, so such a value causes only a warning.

use serde::Serialize;

use super::active_step::{ActiveStep, quoted};

/// Warns in the log of the task if `is_reordered` says that the step's value was decoded in a different order than it
/// was stored. It warns at most once per attempt.
pub(super) fn warn_if_reordered(active: &ActiveStep<'_>, is_reordered: impl FnOnce() -> bool) {
    // The attempt sets this cell when it warns.
    let warned = &active.cx.journal().order_warning;
    if warned.get().is_none() && is_reordered() && warned.set(()).is_ok() {
        active.cx.log(format!(
            "warning: the value of the step {} is read in a different order than it was stored; if later code relies \
             on the order, use a BTreeSet or a BTreeMap instead of a HashSet or a HashMap",
            quoted(&active.name)
        ));
    }
}

/// Returns true if the JSON of the value has the stored bytes in another order: the two differ, but contain each byte
/// equally often.
pub(super) fn is_reordered(value: &impl Serialize, stored: &[u8]) -> bool {
    serde_json::to_vec(value).is_ok_and(|read| read != stored && histogram(&read) == histogram(stored))
}

fn histogram(bytes: &[u8]) -> [usize; 256] {
    let mut counts = [0; 256];
    bytes.iter().for_each(|byte| counts[usize::from(*byte)] += 1);
    counts
}

#[cfg(test)]
mod tests {
    use std::collections::{BTreeSet, HashSet};

    use super::*;

    #[test]
    fn only_another_order_is_reported() {
        let stored = serde_json::to_vec(&Vec::from_iter(0..50)).unwrap();
        assert!(is_reordered(&(0..50).collect::<HashSet<_>>(), &stored));
        assert!(!is_reordered(&BTreeSet::from_iter(0..50), &stored));
        assert!(!is_reordered(&BTreeSet::from_iter(0..51), &stored), "new code may add to a value");
    }
}
