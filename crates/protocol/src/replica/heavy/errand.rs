//! Errands: the long computations of a replica. Each one owns its data, so any thread can run it.
//!
//! Suppose that one entry ends a session that owns very many keys. Applying it on the replica's thread would delay
//! heartbeats, so the replica hands it out as an errand. The caller runs the errand on another thread, and returns the
//! result as an input. Freeing a large state is an errand, too.

use std::sync::Arc;

use crate::durable::Entry;
use crate::replica::history::change_history::ChangeHistory;
use crate::replica::history::event_history::Fact;
use crate::replica::history::events::derive_events;
use crate::types::{ClusterTime, LogId};
use tenure_state::{Answer, ClusterChange, Command, State};

/// A computation that would delay the heartbeats of a replica.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Errand(pub(super) ErrandWork);

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) enum ErrandWork {
    /// Applies the commands, which were written at this time, and fills in the results.
    Apply(ClusterTime, Box<AppliedEntry>),
    /// Frees the changes of an entry, and the records that only the state before it had.
    FreeEntry(Box<AppliedEntry>),
    /// Frees a whole state.
    FreeState(Box<State>),
}

/// A heavy entry (one that takes long to apply), with the new state and the other results of applying it.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct AppliedEntry {
    pub(super) id: LogId,
    pub(super) commands: Vec<Command>,
    pub(super) state: State,
    pub(super) history: ChangeHistory,
    /// One response for each command.
    pub(super) answers: Vec<Answer>,
    /// The events for the event history.
    pub(super) events: Vec<Fact>,
    /// All changes in their order, for the monitor that checks the cluster's invariants.
    pub(super) changes: Vec<ClusterChange>,
    /// The changes other than key changes. The key changes go to `history` instead.
    pub(super) changes_beside_keys: Vec<ClusterChange>,
    /// The changed keys, sorted.
    pub(super) keys: Vec<Arc<str>>,
}

impl Errand {
    /// Creates the errand that applies an entry to copies of the state and of the history before it.
    pub(super) fn apply(entry: &Entry, commands: Vec<Command>, state: State, history: ChangeHistory) -> Self {
        let unapplied = AppliedEntry {
            id: entry.id,
            commands,
            state,
            history,
            answers: Vec::new(),
            events: Vec::new(),
            changes: Vec::new(),
            changes_beside_keys: Vec::new(),
            keys: Vec::new(),
        };
        Self(ErrandWork::Apply(entry.time, Box::new(unapplied)))
    }

    /// Does the work. An errand that applies an entry returns it, and the caller must pass it to the replica as
    /// [`Input::Applied`](crate::replica::Input::Applied). An errand that only frees memory returns `None`.
    #[must_use]
    pub fn run(self) -> Option<Box<AppliedEntry>> {
        match self.0 {
            ErrandWork::Apply(time, mut entry) => {
                entry.apply_commands(time);
                entry.separate_key_changes();
                return Some(entry);
            }
            ErrandWork::FreeEntry(entry) => drop(entry),
            ErrandWork::FreeState(state) => drop(state),
        }
        None
    }
}

impl AppliedEntry {
    fn apply_commands(&mut self, time: ClusterTime) {
        for command in &self.commands {
            let (first_change, before) = (self.changes.len(), (self.state.revision(), self.state.version()));
            let answer = self.state.apply(time, command, &mut self.changes);
            derive_events(&self.state, command, &answer, &self.changes[first_change..], before, |fact| {
                self.events.push(fact)
            });
            self.answers.push(answer);
        }
    }

    fn separate_key_changes(&mut self) {
        for change in &self.changes {
            if let ClusterChange::Key(change) = change {
                self.keys.push(change.key.clone());
                self.history.note(change.clone());
            } else {
                self.changes_beside_keys.push(change.clone());
            }
        }
        self.keys.sort_unstable();
    }
}
