//! The order of the steps of a script, which shows the failures that a step is built on.
//!
//! A step is built on each failure that came before it, as in `tenure step card … || tenure step wallet …`. But among
//! steps that run side by side, that order is chance. There a failure counts only for the later steps of its own shell,
//! and only if that shell has run no other step beside it, unlike `xargs -P` or a loop with `&`.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

/// An event of the step with a name.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub(super) enum Event {
    Began(Process),
    /// The run has ended with a failure that is not stored.
    Failed,
    /// The run has ended in another way.
    Ended,
    /// Another step has stored the failure.
    Kept,
}

/// A process of `tenure step`.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub(super) struct Process {
    pub(super) id: i32,
    pub(super) parent: i32,
}

/// The steps of an attempt that run, and those whose failures are not stored.
#[derive(Default)]
pub(super) struct Order {
    running: BTreeMap<String, Run>,
    /// In the order of the failures, which `--from-step` relies on.
    failed: Vec<(String, Run)>,
}

struct Run {
    process: Process,
    /// The parents of the steps that have run beside it.
    beside: BTreeSet<i32>,
}

impl Order {
    pub(super) fn apply(&mut self, name: &str, event: Event) {
        self.failed.retain(|(failed, _)| failed != name);
        match event {
            Event::Began(process) => {
                let mut beside = BTreeSet::new();
                for other in self.running.values_mut() {
                    other.beside.insert(process.parent);
                    beside.insert(other.process.parent);
                }
                self.running.insert(name.to_owned(), Run { process, beside });
            }
            Event::Failed => self.failed.extend(self.running.remove_entry(name)),
            Event::Ended => drop(self.running.remove(name)),
            Event::Kept => {}
        }
    }

    pub(super) fn running(&self) -> impl Iterator<Item = (&str, Process)> {
        self.running.iter().map(|(name, run)| (name.as_str(), run.process))
    }

    /// Returns the names of the failures that a step is built on if it begins now.
    pub(super) fn failures_before(&self, next: Process) -> impl Iterator<Item = &str> {
        self.failed.iter().filter(move |(_, run)| run.leads_to(next)).map(|(name, _)| name.as_str())
    }
}

impl Run {
    fn leads_to(&self, next: Process) -> bool {
        let shell = self.process.parent;
        // A shell may replace itself with its last command.
        self.beside.is_empty() || (!self.beside.contains(&shell) && [next.parent, next.id].contains(&shell))
    }
}

#[cfg(test)]
mod tests {
    use super::Event::{Ended, Failed, Kept};
    use super::*;

    fn began(parent: i32) -> Event {
        Event::Began(Process { id: 0, parent })
    }

    fn failures(events: &[(&str, Event)], id: i32, parent: i32) -> String {
        let mut order = Order::default();
        events.iter().for_each(|(name, event)| order.apply(name, *event));
        order.failures_before(Process { id, parent }).collect()
    }

    #[test]
    fn a_failure_counts_until_it_is_stored_or_its_step_succeeds() {
        assert_eq!(failures(&[("b", began(1)), ("b", Failed), ("a", began(1)), ("a", Failed)], 9, 2), "ba");
        assert_eq!(failures(&[("a", began(1)), ("a", Failed), ("a", Kept)], 9, 1), "");
        assert_eq!(failures(&[("a", began(1)), ("a", Failed), ("a", began(1)), ("a", Ended)], 9, 1), "");
    }

    #[test]
    fn side_by_side_a_failure_counts_only_in_a_shell_of_its_own() {
        let beside = |shell| [("a", began(1)), ("b", began(shell)), ("a", Failed), ("b", Failed)];
        assert_eq!(failures(&beside(1), 9, 1), "");
        assert_eq!([(9, 1), (2, 7), (9, 3)].map(|(id, parent)| failures(&beside(2), id, parent)), ["a", "b", ""]);
    }
}
