//! The resources that the attempts of one worker hold.

use std::collections::BTreeMap;

use crate::state::Resources;
use crate::types::{Fence, TaskId};

/// The resources by their holders, and their sum.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(in crate::master) struct Holdings {
    held: BTreeMap<Holder, Resources>,
    sum: Resources,
}

/// A holder of resources.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(in crate::master) enum Holder {
    /// A task whose grant is in flight through the log.
    Reserved(TaskId),
    /// A live or stopping attempt.
    Attempt(Fence),
}

impl Holdings {
    pub(in crate::master) fn insert(&mut self, holder: Holder, resources: Resources) {
        if !resources.is_empty() && !self.held.contains_key(&holder) {
            self.sum += &resources;
            self.held.insert(holder, resources);
        }
    }

    /// Returns true if the holder had resources.
    pub(in crate::master) fn remove(&mut self, holder: Holder) -> bool {
        self.held.remove(&holder).inspect(|held| self.sum -= held).is_some()
    }

    pub(in crate::master) fn sum(&self) -> &Resources {
        &self.sum
    }
}
