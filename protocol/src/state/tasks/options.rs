//! The options of a task: facts for which [`TaskSpec`](super::TaskSpec) has no field, because its form never changes.
//!
//! The next such fact is one more variant of [`TaskOption`].
//!
//! # Invariants
//!
//! * A task has at most one option of each variant.
//! * Since version 4, a new record has its options here, even if its submitter wrote them into labels (`encodings`).

use std::mem::discriminant;

use serde::{Deserialize, Serialize};

use super::encodings::attached_to;
use crate::state::Refused;
use crate::state::bounds::{MAX_KIND, MAX_TRACE_STATE, check_size};
use crate::types::{SessionId, TaskId};

/// One option of a task.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum TaskOption {
    /// Its tenant. Ready tasks of equal priority are taken in turns between tenants.
    Tenant(String),
    /// The trace of its submission, as the header `traceparent` has it.
    Trace(String),
    /// The session with which it ends.
    AttachedTo(SessionId),
    /// The dead task that it replays.
    ReplayOf(TaskId),
    /// The header `tracestate` of its trace. Since [`Version::V5`](crate::version::Version::V5).
    TraceState(String),
    /// It ends with no session, whatever its once key says. Since [`Version::V8`](crate::version::Version::V8).
    Detached,
}

/// The options of one task.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Options(Vec<TaskOption>);

impl TaskOption {
    fn text(&self) -> &str {
        match self {
            Self::Tenant(text) | Self::Trace(text) | Self::TraceState(text) => text,
            Self::AttachedTo(_) | Self::ReplayOf(_) | Self::Detached => "",
        }
    }
}

impl Options {
    /// Adds an option, unless there is one of this variant.
    pub fn add(&mut self, option: TaskOption) {
        if !self.0.iter().any(|known| discriminant(known) == discriminant(&option)) {
            self.0.push(option);
        }
    }

    /// Returns true if there are none.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the tenant, if there is one.
    #[must_use]
    pub fn tenant(&self) -> Option<&str> {
        self.0.iter().find_map(|option| if let TaskOption::Tenant(tenant) = option { Some(&**tenant) } else { None })
    }

    /// Returns the trace, if there is one.
    #[must_use]
    pub fn trace(&self) -> Option<&str> {
        self.0.iter().find_map(|option| if let TaskOption::Trace(trace) = option { Some(&**trace) } else { None })
    }

    /// Returns the state of the trace, if it has one.
    #[must_use]
    pub fn trace_state(&self) -> Option<&str> {
        self.0.iter().find_map(|option| if let TaskOption::TraceState(state) = option { Some(&**state) } else { None })
    }

    /// Returns the session with which the task ends, if there is one.
    #[must_use]
    pub fn attached_to(&self) -> Option<SessionId> {
        self.0.iter().find_map(|option| if let TaskOption::AttachedTo(id) = option { Some(*id) } else { None })
    }

    /// Returns the session with which the task ends. Records from before version 4 name it only in their once key.
    #[must_use]
    pub fn owner(&self, once_key: Option<&str>) -> Option<SessionId> {
        self.attached_to().or_else(|| attached_to(once_key?)).filter(|_| !self.is_detached())
    }

    /// Returns true if the task no longer ends with its session.
    pub(crate) fn is_detached(&self) -> bool {
        self.0.contains(&TaskOption::Detached)
    }

    /// Returns the dead task that this one replays, if there is one.
    #[must_use]
    pub fn replay_of(&self) -> Option<TaskId> {
        self.0.iter().find_map(|option| if let TaskOption::ReplayOf(dead) = option { Some(*dead) } else { None })
    }

    /// Returns an upper bound of the encoded size, in bytes.
    #[must_use]
    pub fn size(&self) -> usize {
        self.0.iter().map(|option| OPTION_BYTES + option.text().len()).sum()
    }

    /// Refuses options that repeat a variant, or whose texts are empty or too long.
    pub(crate) fn check(&self) -> Result<(), Refused> {
        let mut distinct = Self::default();
        for option in &self.0 {
            let limit = if matches!(option, TaskOption::TraceState(_)) { MAX_TRACE_STATE } else { MAX_KIND };
            check_size(option.text().len(), limit)?;
            distinct.add(option.clone());
        }
        if distinct != *self || self.tenant() == Some("") {
            return Err(Refused::Invalid("a task has each option once, and a tenant has a name".into()));
        }
        Ok(())
    }
}

impl Extend<TaskOption> for Options {
    fn extend<I: IntoIterator<Item = TaskOption>>(&mut self, options: I) {
        options.into_iter().for_each(|option| self.add(option));
    }
}

/// The size of an option without its text, including its share of the list, in bytes.
const OPTION_BYTES: usize = 16;
