//! The history of the tree in the committed log, as its simple second implementation has it (K2, K4, K5).

use std::collections::BTreeMap;
use std::sync::Arc;

use tenure_protocol::Revision;
use tenure_state::{
    Answer, Command, Connection, Operation, PathEvent, Permissions, TreeChange, TreeOperation, TreeResult, parent_of,
};
use tenure_zookeeper::ConnectionId;
use tenure_zookeeper::wire::EventKind;

use super::peer_of;
use crate::checks::check::Verdict;
use crate::naive_tree::{Applied, NaiveTree};

/// The beginning of all keys that ZooKeeper's clients use. Other clients leave them alone.
pub const PREFIX: &str = "zk";

/// The tree at every revision, its events, and the writes of each connection.
pub struct TreeRecord {
    /// The tree after the last command.
    pub newest: NaiveTree,
    /// The tree after each command that concerned it, and after each transaction of a batch.
    trees: Vec<NaiveTree>,
    /// The events, each with its revision and its key.
    events: Vec<(Revision, Arc<str>, EventKind)>,
    /// The connections by their labels.
    connections: BTreeMap<String, Connection>,
    /// The transactions of each connection, by the revision at which it began.
    writes: BTreeMap<Revision, Vec<Written>>,
}

/// A transaction in the log.
#[derive(Debug)]
pub struct Written {
    /// The key of each step.
    pub keys: Vec<String>,
    /// The result.
    pub result: TreeResult,
    /// The revision after it.
    pub revision: Revision,
}

impl TreeRecord {
    /// Creates the record of an empty log.
    pub fn new() -> Self {
        let newest = NaiveTree::below(PREFIX);
        let (connections, writes) = Default::default();
        Self { trees: vec![newest.clone()], newest, events: Vec::new(), connections, writes }
    }

    /// Follows a command of the log that is no repetition, and checks its response and its changes.
    pub fn follow(&mut self, applied: &Applied<'_>) -> Verdict {
        let is_turned_away = matches!(applied.command, Command::Client { session, seq, .. }
            if !applied.state.has_answered(*session, *seq));
        if is_turned_away || !self.newest.follow(applied)? {
            return Ok(());
        }
        let between = std::mem::take(&mut self.newest.between);
        let revisions: Vec<_> = between.iter().map(|tree| tree.revision).collect();
        self.trees.extend(between.into_iter().chain([self.newest.clone()]));
        for (revision, change) in &self.newest.events {
            let TreeChange::Path { key, event, .. } = change else { continue };
            let kind = match event {
                PathEvent::Created => EventKind::Created,
                PathEvent::Changed => EventKind::DataChanged,
                PathEvent::Deleted => EventKind::Deleted,
            };
            self.events.push((*revision, key.clone(), kind));
            if kind != EventKind::DataChanged {
                self.events.push((*revision, parent_of(key).into(), EventKind::ChildrenChanged));
            }
        }
        let Command::Client { operation: Operation::Tree(operation), .. } = applied.command else { return Ok(()) };
        match (operation, applied.answer) {
            (
                TreeOperation::Connect(connect) | TreeOperation::ConnectFor(_, connect),
                Answer::Connected(connection),
            ) => {
                self.connections.insert(connect.label.clone(), *connection);
            }
            (TreeOperation::Change(batch), Answer::TreeChanged(done)) => {
                let since = batch.connection.ok_or("K4 a gateway wrote without a connection")?.since;
                let all = batch.transactions.iter().zip(done.results.clone()).zip(revisions);
                // A transaction without steps is a read point.
                for ((steps, result), revision) in all.filter(|((steps, _), _)| !steps.is_empty()) {
                    let keys = steps.iter().map(|step| step.key().to_owned()).collect();
                    self.writes.entry(since).or_default().push(Written { keys, result, revision });
                }
            }
            _ => {}
        }
        Ok(())
    }

    /// Returns the tree at a revision.
    pub fn at(&self, revision: Revision) -> &NaiveTree {
        &self.trees[self.trees.partition_point(|tree| tree.revision <= revision) - 1]
    }

    /// Returns the events after a revision, oldest first.
    pub fn events_after(&self, after: Revision) -> &[(Revision, Arc<str>, EventKind)] {
        &self.events[self.events.partition_point(|(revision, ..)| *revision <= after)..]
    }

    /// Returns a connection as the log has it.
    pub fn connection(&self, id: ConnectionId) -> Option<Connection> {
        self.connections.get(&format!("zookeeper {}", peer_of(id))).copied()
    }

    /// Returns one of the transactions of a connection, counted from zero.
    pub fn written(&self, id: ConnectionId, place: usize) -> Option<&Written> {
        self.writes.get(&self.connection(id)?.since)?.get(place)
    }

    /// Checks that a plain read of this key has shown only what its access list allows to anyone (K5).
    pub fn judge_plain_read(&self, key: &str, answer: &Answer) -> Verdict {
        let Answer::Value { found, at } = answer else { return Ok(()) };
        let tree = self.at(*at);
        let is_right = tree.is_open(key, Permissions::READ) && *found == tree.plain(key);
        if is_right { Ok(()) } else { Err(format!("K5 a plain read of {key} at {at} has shown {found:?}")) }
    }
}
