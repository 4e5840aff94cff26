//! Matches the inputs that an attempt gives to a step with the children that the step has already submitted.
//!
//! For example, one attempt may pass `tea, cups`, and the next one `cups, tea`. Each input still gets the outcome of
//! its own child.
//!
//! # Invariants
//!
//! * A child belongs to one input with the same task type and value, at any position.
//! * Equal inputs get their children in the order of the submission.

use std::collections::HashMap;
use std::fmt;
use std::hash::Hash;

use bytes::Bytes;
use tenure_protocol::text::abridged;
use tenure_state::{TaskDefinition, TaskSpec};

use super::fingerprint::Fingerprint;

/// The inputs of a step, in the order of this attempt.
pub(super) struct ChildInputs {
    given: Vec<Input>,
    /// Returns a value by which inputs are compared, and which ignores the order in maps and hash sets. Returns `None`
    /// for an input that cannot be decoded.
    fingerprint: fn(&[u8]) -> Option<Fingerprint>,
}

/// The task type and the input of a child.
#[derive(Debug, PartialEq, Eq, Hash)]
pub(super) struct Input {
    pub(super) kind: String,
    pub(super) payload: Bytes,
}

impl ChildInputs {
    pub(super) fn new(fingerprint: fn(&[u8]) -> Option<Fingerprint>) -> Self {
        Self { given: Vec::new(), fingerprint }
    }

    pub(super) fn push(&mut self, spec: &TaskSpec) {
        self.given.push(Input { kind: spec.kind.clone(), payload: spec.payload.clone() });
    }

    /// Returns the position of the input of each stored child, or the first child that has none.
    pub(super) fn call_indexes_of<'a>(&'a self, stored: &'a [Input]) -> Result<Vec<usize>, &'a Input> {
        self.matches(stored).into_iter().zip(stored).map(|(call_index, child)| call_index.ok_or(child)).collect()
    }

    /// Returns the tasks in the order in which a replay submits them. A task that matches one of the `former` children
    /// gets the position and the stored input of that child, so that the cluster continues it. The other tasks fill the
    /// gaps.
    pub(super) fn continuing(&self, tasks: Vec<TaskDefinition>, former: &[Input]) -> Vec<TaskDefinition> {
        let mut inputs = Self::new(self.fingerprint);
        for task in &tasks {
            inputs.push(&task.spec);
        }
        let call_indexes = inputs.matches(&former[..former.len().min(tasks.len())]);
        let mut tasks: Vec<Option<TaskDefinition>> = tasks.into_iter().map(Some).collect();
        let mut arranged = Vec::new();
        for (call_index, child) in call_indexes.into_iter().zip(former) {
            let mut task = call_index.and_then(|call_index| tasks[call_index].take());
            if let Some(task) = &mut task {
                task.spec.payload = child.payload.clone();
            }
            arranged.push(task);
        }
        arranged.resize(tasks.len(), None);
        let mut others = tasks.into_iter().flatten();
        arranged.into_iter().filter_map(|task| task.or_else(|| others.next())).collect()
    }

    /// Returns for each stored child the position of its input, if it has one.
    fn matches<'a>(&'a self, stored: &'a [Input]) -> Vec<Option<usize>> {
        // An input is compared by its fingerprint, or by its bytes if it cannot be decoded.
        let value = |input: &'a Input| (&input.kind, (self.fingerprint)(&input.payload).ok_or(&input.payload));
        // Most inputs have the same bytes in each attempt, and need no decoding.
        let call_indexes = self.call_indexes_by(stored, |input| input);
        if call_indexes.contains(&None) { self.call_indexes_by(stored, value) } else { call_indexes }
    }

    /// Like `matches`, but two inputs count as equal if they have the same `key`.
    fn call_indexes_by<'a, K: Hash + Eq>(
        &'a self,
        stored: &'a [Input],
        key: impl Fn(&'a Input) -> K,
    ) -> Vec<Option<usize>> {
        let mut unmatched_positions: HashMap<K, Vec<usize>> = HashMap::new();
        // In reverse, so that `pop` returns the positions of equal inputs in ascending order.
        for (call_index, input) in self.given.iter().enumerate().rev() {
            unmatched_positions.entry(key(input)).or_default().push(call_index);
        }
        stored.iter().map(|child| unmatched_positions.get_mut(&key(child)).and_then(Vec::pop)).collect()
    }
}

impl fmt::Display for Input {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "`{}` with the input {}", self.kind, abridged(&String::from_utf8_lossy(&self.payload), SHOWN_MAX))
    }
}

/// The length of an input in a message, in bytes.
const SHOWN_MAX: usize = 200;

#[cfg(test)]
mod tests {
    use super::super::fingerprint;
    use super::*;

    fn call_indexes(given: &[&'static str], stored_kind: &str, stored: &[&'static str]) -> Option<Vec<usize>> {
        let all = |kind: &str, texts: &[&'static str]| {
            Vec::from_iter(texts.iter().map(|text| Input { kind: kind.into(), payload: Bytes::from(*text) }))
        };
        let inputs = ChildInputs { given: all("pack", given), fingerprint: fingerprint::of::<serde_json::Value> };
        inputs.call_indexes_of(&all(stored_kind, stored)).ok()
    }

    #[test]
    fn each_child_has_an_input_of_its_own() {
        assert_eq!(call_indexes(&["1", "2", "1", "1"], "pack", &["2", "1", "1"]), Some(vec![1, 0, 2]));
        assert_eq!(call_indexes(&["tea", r#"{"a":1,"b":2}"#], "pack", &[r#"{"b":2,"a":1}"#, "tea"]), Some(vec![1, 0]));
        assert_eq!(call_indexes(&["1", "2"], "pack", &["1", "1"]), None);
        assert_eq!(call_indexes(&["tea"], "pack", &["milk"]), None);
        assert_eq!(call_indexes(&["1"], "ship", &["1"]), None);
    }
}
