//! A simple second implementation of the tree: one map, in which children and directories are found by scanning.
//!
//! It follows the commands of the log, and compares their answers and changes with its own. The simulator of whole
//! nodes includes this module, too. It knows no limits of size, and no preconditions of plain writes.

mod nodes;
mod steps;

use std::collections::{BTreeMap, BTreeSet};

use self::nodes::Node;
use tenure_state::types::{ClusterTime, Revision, SessionId, UnixTime};
use tenure_state::{
    Answer, ClusterChange, Command, Connect, Connection, KeyChange, KeyEnd, KeyEvent, Life, Operation, Refused, State,
    TokenHash, TreeBatch, TreeChange, TreeOperation, TreeResults, is_path,
};

/// The keys with one prefix, and the sessions that have a password.
#[derive(Clone, Default)]
pub struct NaiveTree {
    /// The prefix of the keys that are followed. The root is compared only if it is empty.
    pub prefix: &'static str,
    /// The changes of the last command, each with its revision.
    pub events: Vec<(Revision, TreeChange)>,
    /// The revision of the last change, or the one before the last command.
    pub revision: Revision,
    /// The tree after each transaction of the last command, if that was a batch.
    pub between: Vec<Self>,
    nodes: BTreeMap<String, Node>,
    sessions: BTreeMap<SessionId, (Connection, TokenHash)>,
    date_ahead_ms: Option<u64>,
    time: ClusterTime,
    /// The changes of the last command, as plain watches see them.
    reported: Vec<KeyChange>,
    /// The keys that plain watches may have to learn of at the present revision.
    touched: BTreeSet<String>,
}

/// A command that the state has executed, and its outcome.
pub struct Applied<'a> {
    /// The command. It is not a repetition.
    pub command: &'a Command,
    /// The revision before it.
    pub before: Revision,
    /// Its answer.
    pub answer: &'a Answer,
    /// Its changes.
    pub changes: &'a [ClusterChange],
    /// The state after it.
    pub state: &'a State,
}

impl NaiveTree {
    /// Returns an empty tree that follows the keys with this prefix.
    pub fn below(prefix: &'static str) -> Self {
        Self { prefix, ..Self::default() }
    }

    /// Executes a command, too, and compares the outcomes. Returns true if the command concerns this tree.
    pub fn follow(&mut self, applied: &Applied<'_>) -> Result<bool, String> {
        let &Applied { command, answer, changes, state, .. } = applied;
        (self.revision, self.time) = (applied.before, state.time());
        self.events.clear();
        self.between.clear();
        self.reported.clear();
        let expected = match command {
            Command::Client { operation, .. } => self.execute(operation),
            _ => None,
        };
        if let Some(expected) = &expected
            && *expected != without_words(answer)
        {
            let rule = match expected {
                Answer::Refused(Refused::NoSession(_)) => "K4",
                Answer::Refused(_) => "K5",
                _ => "K1 or K2",
            };
            return Err(format!("{rule} {command:?} came to {answer:?}, and should have come to {expected:?}"));
        }
        for change in changes {
            if let ClusterChange::ClientEnded { session, .. } = change {
                self.end_session(*session, changes);
            }
        }
        if let Command::Expire { before } = command {
            self.expire(self.time.min(*before), changes);
        }
        let rule = if matches!(command, Command::Expire { .. }) { "K3" } else { "K2" };
        self.compare_changes(changes).map_err(|why| format!("{rule} {command:?} {why}"))?;
        let is_concerned = expected.is_some() || !self.events.is_empty();
        if is_concerned {
            self.compare(state).map_err(|why| format!("K1 or K2 {why} after {command:?}"))?;
        }
        Ok(is_concerned)
    }

    /// Returns the current connection of a session.
    pub fn connection(&self, session: SessionId) -> Option<Connection> {
        self.sessions.get(&session).map(|(connection, _)| *connection)
    }

    /// Returns the answer to an operation, if it is about this tree.
    fn execute(&mut self, operation: &Operation) -> Option<Answer> {
        let result = match operation {
            Operation::Tree(TreeOperation::Connect(connect) | TreeOperation::ConnectFor(_, connect)) => {
                self.connect(connect).map(Answer::Connected)
            }
            Operation::Tree(TreeOperation::Close(connection)) => {
                self.require_current(*connection).map(|()| Answer::Written(self.revision.next()))
            }
            Operation::Tree(TreeOperation::Change(batch)) => self.change(batch).map(Answer::TreeChanged),
            Operation::Tree(TreeOperation::Import(import)) => {
                self.plant(import.date);
                let revision = self.revision.max(import.above).next();
                let done = self.atomically(revision, KeyEnd::Deleted, |tree| {
                    import.keys.iter().try_for_each(|key| tree.import(key))
                });
                done.map(|()| Answer::Written(revision)).map_err(|_| invalid())
            }
            Operation::Put(put) if put.key.starts_with(self.prefix) => {
                self.next(|tree| tree.put(put)).map(|()| Answer::Written(self.revision))
            }
            Operation::Delete(delete) if delete.key.starts_with(self.prefix) => {
                self.next(|tree| tree.delete(&delete.key)).map(|()| Answer::Written(self.revision))
            }
            Operation::Transact(plain) if self.prefix.is_empty() => self.transact_plainly(&plain.then),
            _ => return None,
        };
        Some(result.unwrap_or_else(Answer::Refused))
    }

    fn connect(&mut self, connect: &Connect) -> Result<Connection, Refused> {
        let since = self.revision.next();
        if let Some(session) = connect.resumes {
            let has_password = self.sessions.get(&session).is_some_and(|(_, hash)| *hash == connect.password);
            has_password.then_some(()).ok_or(Refused::NoSession(session))?;
            self.events.push((since, TreeChange::Disconnected(session)));
        }
        self.plant(connect.date);
        let connection = Connection { session: connect.resumes.unwrap_or(SessionId(since.0)), since };
        self.sessions.insert(connection.session, (connection, connect.password));
        self.revision = since;
        Ok(connection)
    }

    fn require_current(&self, connection: Connection) -> Result<(), Refused> {
        let is_current = self.connection(connection.session) == Some(connection);
        is_current.then_some(()).ok_or(Refused::NoSession(connection.session))
    }

    fn change(&mut self, batch: &TreeBatch) -> Result<TreeResults, Refused> {
        batch.connection.map_or(Ok(()), |connection| self.require_current(connection))?;
        self.plant(batch.date);
        let transact = |steps: &Vec<_>| (self.transact(steps, &batch.caller), self.clone());
        let (results, between) = batch.transactions.iter().map(transact).unzip();
        self.between = between;
        Ok(TreeResults { results, revision: self.revision })
    }

    fn plant(&mut self, date: UnixTime) {
        if self.date_ahead_ms.replace(date.0.wrapping_sub(self.time.0)).is_none() {
            let root = Node { is_recorded: true, ..self.node("") };
            self.nodes.insert(String::new(), root);
        }
    }

    fn end_session(&mut self, session: SessionId, changes: &[ClusterChange]) {
        let keys = self.nodes.iter().filter(|(_, node)| node.stat.life == Life::Session(session));
        let keys: Vec<String> = keys.map(|(key, _)| key.clone()).collect();
        if self.sessions.remove(&session).is_some() {
            self.events.push((self.revision, TreeChange::Disconnected(session)));
        }
        self.remove_all(&keys, KeyEnd::SessionEnded, changes);
    }

    fn expire(&mut self, time: ClusterTime, changes: &[ClusterChange]) {
        loop {
            let first = self.nodes.iter().filter_map(|(key, node)| Some((node.expires?, key.clone()))).min();
            let Some((_, key)) = first.filter(|(expires, _)| *expires <= time) else { return };
            self.remove_all(&[key], KeyEnd::Expired, changes);
        }
    }

    /// Removes keys under one revision. Other parts of the state may take revisions in between, so the changes may name
    /// a later one than the next.
    fn remove_all(&mut self, keys: &[String], why: KeyEnd, changes: &[ClusterChange]) {
        let told = plain_changes(changes).find(|change| keys.iter().any(|key| **key == *change.key));
        let revision = self.revision.next().max(told.map_or(Revision(0), |change| change.revision));
        let _ = self.atomically(revision, why, |tree| {
            keys.iter().for_each(|key| tree.write(key, None));
            Ok::<(), ()>(())
        });
    }

    /// Makes changes under the next revision, or none.
    fn next<T, E>(&mut self, change: impl FnOnce(&mut Self) -> Result<T, E>) -> Result<T, E> {
        self.atomically(self.revision.next(), KeyEnd::Deleted, change)
    }

    /// Makes changes under one revision, or none. Plain watches see the difference between before and after.
    fn atomically<T, E>(
        &mut self,
        revision: Revision,
        why: KeyEnd,
        change: impl FnOnce(&mut Self) -> Result<T, E>,
    ) -> Result<T, E> {
        let mut draft = Self { revision, ..self.clone() };
        let result = change(&mut draft)?;
        for key in std::mem::take(&mut draft.touched) {
            let what = draft.plain(&key).map(KeyEvent::Put).or(self.plain(&key).map(|_| KeyEvent::Deleted(why)));
            draft.reported.extend(what.map(|what| KeyChange { revision, key: key.into(), what }));
        }
        *self = draft;
        Ok(result)
    }

    fn compare_changes(&self, changes: &[ClusterChange]) -> Result<(), String> {
        let told = changes.iter().filter_map(|change| match change {
            ClusterChange::Tree(TreeChange::Path { key, .. }) if !key.starts_with(self.prefix) => None,
            ClusterChange::Tree(TreeChange::ReadPoint { .. }) => None,
            ClusterChange::Tree(change) => Some(change),
            _ => None,
        });
        let (told, expected): (Vec<_>, Vec<_>) = (told.collect(), self.events.iter().map(|(_, event)| event).collect());
        if told != expected {
            return Err(format!("changed {told:?}, and should have changed {expected:?}"));
        }
        let told = comparable(plain_changes(changes).filter(|change| change.key.starts_with(self.prefix)));
        let expected = comparable(self.reported.iter());
        if told == expected { Ok(()) } else { Err(format!("showed plain watches {told:?} instead of {expected:?}")) }
    }

    fn compare(&self, state: &State) -> Result<(), String> {
        let tree = state.tree();
        for key in self.paths().into_iter().filter(|key| is_path(key) && key.starts_with(self.prefix)) {
            let mut children: Vec<&str> = tree.children(key).collect();
            children.sort_unstable();
            let found = (tree.stat(key), tree.value(key), tree.access(key), children);
            let node = self.node(key);
            let expected = (Some(node.stat), node.value, &node.access, self.children(key));
            if found != expected {
                return Err(format!("{key:?} is {found:?} instead of {expected:?}"));
            }
        }
        let connections = tree.sessions().map(|session| tree.connection(session));
        let is_equal = connections.eq(self.sessions.keys().map(|session| self.connection(*session)));
        is_equal.then_some(()).ok_or_else(|| "the connections differ".to_owned())
    }
}

fn plain_changes(changes: &[ClusterChange]) -> impl Iterator<Item = &KeyChange> {
    changes.iter().filter_map(|change| if let ClusterChange::Key(change) = change { Some(change) } else { None })
}

/// Returns changes by revision and key, without expiries. A later step of a transaction can move an expiry unreported.
fn comparable<'a>(changes: impl Iterator<Item = &'a KeyChange>) -> Vec<KeyChange> {
    let mut changes: Vec<KeyChange> = changes.cloned().collect();
    changes.sort_by_key(|change| (change.revision, change.key.clone()));
    for change in &mut changes {
        if let KeyEvent::Put(value) = &mut change.what {
            value.expires = None;
        }
    }
    changes
}

fn without_words(answer: &Answer) -> Answer {
    if matches!(answer, Answer::Refused(Refused::Invalid(_))) { Answer::Refused(invalid()) } else { answer.clone() }
}

fn invalid() -> Refused {
    Refused::Invalid(String::new())
}
