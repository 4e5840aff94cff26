//! The sequential model of a key with conditional writes, removals and reads.
//!
//! Tests record what clients did with a key and what they were told. The linearizability checker then searches for an
//! order of these calls, called *acts*, that explains all responses. This model tells the search whether an act is
//! possible in a state, and which state follows. For example, a read cannot return the value 1 after the value 2 has
//! replaced it.
//!
//! A write that has timed out may or may not have taken effect. The model always assumes that it has, because the
//! search also tries the orders that leave it out. Its revision is unknown, so the state only records that it is later
//! than the previous one (`KnownRevision::After`), until a response reveals the exact number (`at_revision`).
//!
//! Two measures keep the search small. `RegisterModel::of` looks at all reads in advance to learn the revisions of such
//! writes. And values that no read has seen all count as `Unseen`, so orders that differ only in them reach the same
//! state.
//!
//! # Invariants
//!
//! * The revision of a write is greater than the revisions of all earlier writes, even if no client has learned it.

use std::collections::{BTreeMap, BTreeSet};

use super::{Model, Timed};
use crate::types::Revision;
use tenure_state::Expect;

/// The model of a key that has no value at the beginning.
#[derive(Clone, Debug, Default)]
pub struct RegisterModel {
    /// The revisions of values that only one act has written and that a read has seen. So the revision of a write with
    /// an unknown outcome is known from the start of the search.
    known_revisions: BTreeMap<u64, Revision>,
    /// All values that a read has seen.
    read_values: BTreeSet<u64>,
}

/// An act on a key, with its response. Values are represented by numbers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RegisterAct {
    /// A write or a removal, if the key is as expected.
    Write {
        /// The new value. `None` removes the key.
        value: Option<u64>,
        /// The condition.
        expect: Expect,
        /// The response.
        answer: WriteAnswer,
    },
    /// A read that returned this value with its revision, or no value.
    Read(Option<(u64, Revision)>),
}

/// The response to a write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WriteAnswer {
    /// The write was done at this revision.
    Done(Revision),
    /// The key was not as expected. The response may contain its revision, which is zero if the key has no value.
    Conflict(Option<Revision>),
    /// There was no value to remove.
    NotFound,
    /// The outcome is unknown.
    Unknown,
}

/// The state of a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct RegisterState {
    /// The value, if there is one.
    pub value: Option<ModelValue>,
    /// The revision at which it was written or removed.
    pub since: KnownRevision,
}

/// A value, as far as the search must distinguish it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ModelValue {
    /// This value.
    Value(u64),
    /// A value that no read has seen. All such values are treated as equal.
    Unseen,
}

/// A revision, as far as responses have revealed it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum KnownRevision {
    /// This revision.
    At(Revision),
    /// A revision later than this one.
    After(Revision),
}

impl RegisterModel {
    /// Creates the model for these acts.
    #[must_use]
    pub fn of(acts: &[Timed<RegisterAct>]) -> Self {
        // Count the writes of each value, and note the revision at which each value was read.
        let mut writes: BTreeMap<u64, usize> = BTreeMap::new();
        let mut known_revisions = BTreeMap::new();
        for timed in acts {
            match timed.act {
                RegisterAct::Write { value: Some(value), .. } => *writes.entry(value).or_default() += 1,
                RegisterAct::Read(Some((value, revision))) => {
                    known_revisions.insert(value, revision);
                }
                _ => {}
            }
        }
        let read_values = known_revisions.keys().copied().collect();
        // If several acts have written a value, a read does not show to which of them its revision belongs.
        known_revisions.retain(|value, _| writes.get(value) == Some(&1));
        Self { known_revisions, read_values }
    }

    fn model_value(&self, value: u64) -> ModelValue {
        if self.read_values.contains(&value) { ModelValue::Value(value) } else { ModelValue::Unseen }
    }

    /// Returns the response to a write. If the outcome was unknown, a read may have revealed it.
    fn known_answer(&self, value: Option<u64>, answer: WriteAnswer) -> WriteAnswer {
        match value.and_then(|value| self.known_revisions.get(&value)) {
            Some(revision) if answer == WriteAnswer::Unknown => WriteAnswer::Done(*revision),
            _ => answer,
        }
    }
}

impl Model for RegisterModel {
    type State = RegisterState;
    type Act = RegisterAct;

    fn initial(&self) -> RegisterState {
        RegisterState { value: None, since: KnownRevision::At(Revision(0)) }
    }

    /// Returns the state after an act, or `None` if its response is impossible in this state.
    fn after(&self, state: &RegisterState, act: &RegisterAct) -> Option<RegisterState> {
        match act {
            RegisterAct::Write { value, expect, answer } => {
                state.write(value.map(|value| self.model_value(value)), *expect, self.known_answer(*value, *answer))
            }
            RegisterAct::Read(None) => state.value.is_none().then_some(*state),
            RegisterAct::Read(Some((value, revision))) => {
                state.at_revision(*revision).filter(|_| state.value == Some(self.model_value(*value)))
            }
        }
    }

    /// Returns true if two acts have the same effect in every state, for example if they differ only in unseen values.
    fn is_same(&self, one: &RegisterAct, other: &RegisterAct) -> bool {
        match (one, other) {
            (
                RegisterAct::Write { value: Some(one), expect, answer },
                RegisterAct::Write { value: Some(other), expect: other_expect, answer: other_answer },
            ) => self.model_value(*one) == self.model_value(*other) && (expect, answer) == (other_expect, other_answer),
            _ => one == other,
        }
    }

    /// Returns the revision that an act's response reveals. The search tries such acts only in this order.
    fn rank(&self, act: &RegisterAct) -> Option<u64> {
        let revision = match act {
            RegisterAct::Write { value, answer, .. } => match self.known_answer(*value, *answer) {
                WriteAnswer::Done(revision) | WriteAnswer::Conflict(Some(revision)) => revision,
                WriteAnswer::Conflict(None) | WriteAnswer::NotFound | WriteAnswer::Unknown => return None,
            },
            RegisterAct::Read(found) => found.as_ref()?.1,
        };
        (revision != Revision(0)).then_some(revision.0)
    }
}

impl RegisterState {
    /// Returns the state after a write with this response, or `None` if the response is impossible in this state.
    fn write(self, value: Option<ModelValue>, expect: Expect, answer: WriteAnswer) -> Option<Self> {
        match answer {
            WriteAnswer::Done(revision) => {
                let before = self.as_expected(expect)?;
                let is_done = before.may_be_written(value) && before.since.may_precede(revision);
                is_done.then_some(Self { value, since: KnownRevision::At(revision) })
            }
            WriteAnswer::Unknown => {
                let before = self.as_expected(expect)?;
                let (KnownRevision::At(last) | KnownRevision::After(last)) = before.since;
                before.may_be_written(value).then_some(Self { value, since: KnownRevision::After(last) })
            }
            WriteAnswer::Conflict(None) => self.may_differ(expect).then_some(self),
            WriteAnswer::Conflict(Some(current)) => {
                let found = self.at_revision(current)?;
                found.as_expected(expect).is_none().then_some(found)
            }
            WriteAnswer::NotFound => {
                // A removal that expects a certain revision of a missing key gets `Conflict` instead.
                let is_conflict = matches!(expect, Expect::Revision(wanted) if wanted != Revision(0));
                (self.value.is_none() && !is_conflict).then_some(self)
            }
        }
    }

    /// Returns the state in which the key is as expected, if that is possible.
    fn as_expected(self, expect: Expect) -> Option<Self> {
        match expect {
            Expect::Any => Some(self),
            Expect::Absent => self.value.is_none().then_some(self),
            Expect::Present => self.value.is_some().then_some(self),
            Expect::Revision(wanted) => self.at_revision(wanted),
        }
    }

    /// Returns true if the key may differ from the expectation.
    fn may_differ(self, expect: Expect) -> bool {
        match (expect, self.since) {
            // The exact revision of the value is unknown, so it may be any other than the expected one.
            (Expect::Revision(_), KnownRevision::After(_)) if self.value.is_some() => true,
            _ => self.as_expected(expect).is_none(),
        }
    }

    /// Returns the state in which the key has this revision, if that is possible. Revision zero means that the key has
    /// no value.
    fn at_revision(self, revision: Revision) -> Option<Self> {
        if revision == Revision(0) || self.value.is_none() {
            return (revision == Revision(0) && self.value.is_none()).then_some(self);
        }
        let is_possible = match self.since {
            KnownRevision::At(known) => known == revision,
            KnownRevision::After(last) => last < revision,
        };
        is_possible.then_some(Self { since: KnownRevision::At(revision), ..self })
    }

    /// Returns true if this write is possible. A key without a value cannot be removed.
    fn may_be_written(self, value: Option<ModelValue>) -> bool {
        value.is_some() || self.value.is_some()
    }
}

impl KnownRevision {
    /// Returns true if this revision may be lower than `revision`.
    fn may_precede(self, revision: Revision) -> bool {
        let (Self::At(last) | Self::After(last)) = self;
        last < revision
    }
}
