//! Effects: changes of keys and counters that a task makes together with its result.
//!
//! For example, a task that imports a file returns its result and adds 1 to the counter `imported`.
//!
//! An attempt reports its effects with its result, and both are accepted if the fencing token is the task's current one
//! (F13 in `docs/internals/rules.md`). The effects are applied by the same command that records the result. That
//! happens at most once per task, so the effects are applied once even if several attempts ran to completion. If one
//! effect is refused, none is applied and the task fails without a retry, because another attempt would produce the
//! same effects (F9). A task with steps pauses instead.
//!
//! `check_result` makes the checks that need no state, and `Metadata::perform` applies the effects. Its parameter
//! `step` is the context of the log entry that is being applied, and not a step of a workflow.
//!
//! # Invariants
//!
//! * All effects of a result are applied under one revision, or none. They are never applied without the result.
//! * Repeated and late results, and results of replaced attempts, change no key and no counter.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::bounds::{MAX_EFFECTS, NO_ROOM_FOR_RESULT, Quota, check_key};
use crate::clients::Clients;
use crate::counters::Counters;
use crate::keys::{Keys, WriteContext};
use crate::migration::Rules;
use crate::prefix_quotas::Ceilings;
use crate::rights::Rights;
use crate::wire::MAX_VALUE;
use crate::{Delete, Expect, Put, Refused, Step};

/// One change that a task makes together with its result.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum TaskEffect {
    /// Sets a key without an expiry, whatever its present value is. Refused if the key belongs to a session.
    Put {
        /// The key.
        key: String,
        /// The value.
        value: Bytes,
    },
    /// Removes a key, if it exists. Refused if the key belongs to a session.
    Delete(String),
    /// Adds to a counter. Refused if the sum leaves the range of 64-bit integers.
    Add {
        /// The counter's name.
        counter: Arc<str>,
        /// The number to add, which may be negative.
        by: i64,
    },
}

impl TaskEffect {
    /// Returns an upper bound of the encoded size, in bytes.
    #[must_use]
    pub fn size(&self) -> usize {
        20 + match self {
            Self::Put { key, value } => key.len() + value.len(),
            Self::Delete(key) => key.len(),
            Self::Add { counter, .. } => counter.len(),
        }
    }

    /// Returns the key that it sets or removes.
    #[must_use]
    pub fn key(&self) -> Option<&str> {
        match self {
            Self::Put { key, .. } | Self::Delete(key) => Some(key),
            Self::Add { .. } => None,
        }
    }

    /// Returns the name of the key or counter that it changes.
    #[must_use]
    pub fn name(&self) -> &str {
        match self {
            Self::Add { counter, .. } => counter,
            Self::Put { key, .. } | Self::Delete(key) => key,
        }
    }
}

/// Refuses a result that can never be recorded: one that is too large, has too many effects or an invalid name, or
/// writes a key twice. The error is a message for people.
pub fn check_result(output: &[u8], effects: &[TaskEffect]) -> Result<(), String> {
    let bytes = output.len() + effects.iter().map(TaskEffect::size).sum::<usize>();
    if bytes > MAX_VALUE {
        let what = if effects.is_empty() { "the result has" } else { "the result and its effects have" };
        return Err(format!("{what} {bytes} bytes, more than the limit of {MAX_VALUE}"));
    }
    if effects.len() > MAX_EFFECTS {
        return Err(format!("the result has {} effects, more than the limit of {MAX_EFFECTS}", effects.len()));
    }
    let mut written = BTreeSet::new();
    for effect in effects {
        check_key(effect.name()).map_err(|why| format!("an effect was refused: {why}"))?;
        if let Some(key) = effect.key().filter(|key| !written.insert(*key)) {
            return Err(format!("its effects write the key {key:?} twice"));
        }
    }
    Ok(())
}

/// The parts of the state that effects need, borrowed while a result is recorded: the keys and counters that they
/// change, and the data that they are checked against.
pub(crate) struct Metadata<'a> {
    pub(crate) keys: &'a mut Keys,
    pub(crate) counters: &'a mut Counters,
    /// The sessions. Like `rights`, the coordination primitives, they are only passed on to the writes of keys.
    pub(crate) clients: &'a Clients,
    pub(crate) rights: &'a Rights,
    pub(crate) quota: Quota,
    /// Size of everything except keys and counters, in bytes.
    pub(crate) others: u64,
    /// True if the task's prefix is so far over its quota that the result cannot be stored.
    pub(crate) is_overdrawn: bool,
}

impl Metadata<'_> {
    /// Applies effects like [`Self::perform`], at the end of an attempt. The error message becomes part of the
    /// replicated state, which must be equal on nodes of different releases. So its wording must never change.
    pub(crate) fn perform_at_end(&mut self, effects: &[TaskEffect], step: &mut Step<'_>) -> Result<(), String> {
        if self.is_overdrawn && !effects.iter().all(|effect| matches!(effect, TaskEffect::Delete(_))) {
            return Err(NO_ROOM_FOR_RESULT.into());
        }
        self.perform(effects, step).map_err(|why| format!("an effect was refused: {}", self.quota.named_in(why)))
    }

    /// Applies all effects or none. The caller has checked them with [`check_result`].
    pub(crate) fn perform(&mut self, effects: &[TaskEffect], step: &mut Step<'_>) -> Result<(), Refused> {
        if effects.is_empty() {
            return Ok(());
        }
        // The effects are applied to copies, which are cheap. The copies replace the originals if no effect is refused.
        let (mut keys, mut counters) = (self.keys.clone(), self.counters.clone());
        let (revision, mut changes) = (step.upcoming(), Vec::new());
        for effect in effects {
            // The size that all keys together may reach. Only the cluster's quota applies here (`Ceilings::NONE`),
            // because the task was already accepted and must be able to finish.
            let limit = self.quota.left(self.others + counters.bytes());
            // The rules only matter for the conditions of transactions, and effects have no conditions.
            let (clients, rights, rules) = (self.clients, self.rights, Rules::default());
            let context = WriteContext { time: step.time, limit, ceilings: Ceilings::NONE, clients, rights, rules };
            match effect {
                TaskEffect::Put { key, value } => {
                    keys.require_unowned(key)?;
                    keys.put(&Put::new(key.as_str(), value.clone()), revision, &context, &mut changes)?;
                }
                TaskEffect::Delete(key) => {
                    keys.require_unowned(key)?;
                    let delete = Delete { key: key.clone(), expect: Expect::Any };
                    match keys.delete(&delete, revision, &context, &mut changes) {
                        Ok(()) | Err(Refused::NotFound) => {}
                        Err(refused) => return Err(refused),
                    }
                }
                TaskEffect::Add { counter, by } => {
                    // The counters may grow by as much as the keys leave of that limit.
                    counters.increase(counter, *by, limit.saturating_sub(keys.bytes()), revision)?;
                }
            }
        }

        // The effects have used the next revision without taking it, because they might have been refused. `grant`
        // takes it. The record of the result changes too, so everything is under this revision.
        step.grant();
        (*self.keys, *self.counters) = (keys, counters);
        step.changes.append(&mut changes);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;
    use crate::{State, bounds};

    fn set(key: &str, value: &'static str) -> TaskEffect {
        TaskEffect::Put { key: key.into(), value: value.into() }
    }

    fn add(counter: &str, by: i64) -> TaskEffect {
        TaskEffect::Add { counter: counter.into(), by }
    }

    #[test]
    fn a_full_cluster_refuses_effects_that_would_grow_it() {
        let mut state = State::default();
        let (mut perform, room) = (
            |others, effect: &[TaskEffect]| {
                let State { time, revision, keys, counters, clients, rights, .. } = &mut state;
                let step = &mut Step { time: *time, revision, changes: &mut Vec::new() };
                let quota = bounds::Quota::default();
                Metadata { keys, counters, clients, rights, quota, others, is_overdrawn: false }.perform(effect, step)
            },
            bounds::MAX_BYTES - 1_000,
        );
        let [more, less] = [1_001, 100].map(|len| TaskEffect::Put { key: "k".into(), value: vec![7; len].into() });
        assert_matches!(perform(room, &[more]), Err(Refused::Quota(_)));
        assert_matches!(perform(bounds::MAX_BYTES, &[add("n", 1)]), Err(Refused::Quota(_)));
        assert_eq!(perform(room, &[less, add("n", 1)]), Ok(()));
        assert_matches!(
            perform(bounds::MAX_BYTES, &[set("k", "longer"), add("n", 1)]),
            Ok(()),
            "what is there may change"
        );
    }
}
