//! Transactions: reads and writes of several keys in one step.
//!
//! A transaction works on a copy of the keys, which is cheap. The copy replaces the original if no operation was refused.

use std::collections::BTreeSet;

use super::{Keys, WriteContext, expected};
use crate::mutants::{Bug, is_on};
use crate::state::bounds::{MAX_STEPS, MAX_TRANSACTION_READ, check_key, check_size};
use crate::state::{ClusterChange, Condition, KeyOperation, KeyResult, Refused, Step, Transacted, Transaction};
use crate::types::Revision;
use crate::wire::MAX_VALUE;

impl Keys {
    /// Executes one of the two branches completely, or changes nothing.
    pub(in crate::state) fn transact(
        &mut self,
        transaction: &Transaction,
        context: &WriteContext<'_>,
        step: &mut Step<'_>,
    ) -> Result<Transacted, Refused> {
        transaction.check()?;
        let held = transaction.when.iter().all(|condition| self.holds(condition, context));
        let branch = if held { &transaction.then } else { &transaction.or_else };
        let (revision, mut draft) = (step.upcoming(), self.clone());
        let mut changes = Vec::new();
        let results = draft.perform(self, branch, revision, context, &mut changes)?;
        let revision = if changes.is_empty() { *step.revision } else { step.grant() };
        *self = draft;
        step.changes.append(&mut changes);
        Ok(Transacted { held, results, revision })
    }

    fn perform(
        &mut self,
        before: &Self,
        branch: &[KeyOperation],
        revision: Revision,
        context: &WriteContext<'_>,
        changes: &mut Vec<ClusterChange>,
    ) -> Result<Vec<KeyResult>, Refused> {
        let mut written = BTreeSet::new();
        let mut read = 0;
        let mut results = Vec::with_capacity(branch.len());
        for operation in branch {
            results.push(match operation {
                KeyOperation::Get(key) => {
                    let keys = if is_on(Bug::TransactionReadsOld) { before } else { &*self };
                    let found = keys.read(key)?;
                    read += found.as_ref().map_or(0, |value| value.value.len());
                    check_size(read, MAX_TRANSACTION_READ)?;
                    KeyResult::Found(found)
                }
                KeyOperation::Put(put) => {
                    let key = put.key_at(revision);
                    write_once(&mut written, &key)?;
                    self.put(put, revision, context, changes)?;
                    KeyResult::Written(key)
                }
                KeyOperation::Delete(delete) => {
                    write_once(&mut written, &delete.key)?;
                    match self.delete(delete, revision, context, changes) {
                        Err(Refused::NotFound) => KeyResult::Deleted(false),
                        done => done.map(|()| KeyResult::Deleted(true))?,
                    }
                }
            });
        }
        Ok(results)
    }

    fn holds(&self, condition: &Condition, context: &WriteContext<'_>) -> bool {
        match condition {
            Condition::Key { key, expect } => expected(*expect, self.revision_of(key)).is_ok(),
            Condition::Value { key, value } => self.readable(key).is_some_and(|found| found.value == *value),
            Condition::Lives(session) => context.clients.require(*session).is_ok(),
            Condition::Held { right, fence } => context.rights.is_held(right, *fence),
        }
    }
}

impl Transaction {
    /// Refuses a transaction if one of its branches is invalid, even if the other one would be executed.
    fn check(&self) -> Result<(), Refused> {
        check_size(self.when.len(), MAX_STEPS)?;
        for condition in &self.when {
            match condition {
                Condition::Key { key, .. } => check_key(key)?,
                Condition::Value { key, value } => {
                    check_key(key)?;
                    check_size(value.len(), MAX_VALUE)?;
                }
                Condition::Held { right, .. } => check_key(&right.name)?,
                Condition::Lives(_) => {}
            }
        }
        check_branch(&self.then)?;
        check_branch(&self.or_else)
    }
}

fn check_branch(branch: &[KeyOperation]) -> Result<(), Refused> {
    check_size(branch.len(), MAX_STEPS)?;
    let mut written = BTreeSet::new();
    let mut bytes = 0;
    for operation in branch {
        match operation {
            KeyOperation::Get(key) => check_key(key)?,
            KeyOperation::Put(put) => {
                check_key(&put.key)?;
                bytes += put.value.len();
                if !put.sequence {
                    write_once(&mut written, &put.key)?;
                }
            }
            KeyOperation::Delete(delete) => {
                check_key(&delete.key)?;
                write_once(&mut written, &delete.key)?;
            }
        }
    }
    check_size(bytes, MAX_VALUE)
}

/// Refuses a second write to the same key, because two writes under one revision could not be distinguished.
fn write_once(written: &mut BTreeSet<String>, key: &str) -> Result<(), Refused> {
    if written.insert(key.into()) {
        return Ok(());
    }
    Err(Refused::Invalid(format!("a branch of a transaction writes the key {key:?} twice")))
}
