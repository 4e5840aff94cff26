//! Refusals as codes with values. The client puts them into words, so the words can change in any release.

use serde::{Deserialize, Serialize};

use super::Refused;
use crate::numbered::numbered;

numbered! {
    /// The reason for a refusal, and the values that caused it.
    #[derive(Clone, Debug, PartialEq, Eq, Hash)]
    pub struct Refusal {
        /// The reason.
        pub code: RefusalCode,
    } and {
        /// The number of a field.
        1, V8 => pub field: u16,
    }
}

/// The reason for a refusal. It is no enum, because a client must decode the codes of later releases.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct RefusalCode(u16);

impl RefusalCode {
    /// The request has a [`Refusal::field`] of a later release.
    pub const UNKNOWN_FIELD: Self = Self(1);
    /// The task of a schedule has a start, a deadline or dependencies.
    pub const PLANNED_SCHEDULE: Self = Self(2);
    /// An undo task has a start, a deadline, dependencies or limits.
    pub const PLANNED_UNDO: Self = Self(3);
    /// A task that survives outages has limits or `one_per`, or runs at most once.
    pub const EXCLUSIVE_SURVIVOR: Self = Self(4);
    /// A task that survives outages adds an undo record, or is an undo task.
    pub const UNDONE_SURVIVOR: Self = Self(5);
    /// A task asks to survive an outage of more than a day.
    pub const LONG_OUTAGE: Self = Self(6);
    /// The task of a schedule survives outages, but must not overlap with the next one.
    pub const SERIAL_SURVIVOR: Self = Self(7);
    /// A hook has a once key, a start, a deadline, dependencies or a session.
    pub const PLANNED_HOOK: Self = Self(8);
}

impl std::fmt::Display for RefusalCode {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.0.fmt(f)
    }
}

impl From<Refusal> for Refused {
    fn from(refusal: Refusal) -> Self {
        Self::Coded(Box::new(refusal))
    }
}
