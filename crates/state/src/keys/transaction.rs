//! Transactions: reads and writes of several keys in one step.
//!
//! A transaction has conditions (`when`) and two *branches*, which are lists of operations. It executes `then` if all
//! conditions hold, and `or_else` otherwise.
//!
//! A transaction changes the keys in place. It saves each key before it writes it (the *savepoint*), and restores these
//! keys if a later operation is refused.

use std::borrow::Cow;
use std::collections::BTreeSet;

use super::{Keys, Savepoint, WriteContext, expected};
use crate::bounds::{MAX_STEPS, MAX_TRANSACTION_READ, check_key, check_size};
use crate::mutants::{Bug, is_on};
use crate::types::Revision;
use crate::wire::MAX_VALUE;
use crate::{ClusterChange, Condition, KeyOperation, KeyResult, Refused, Step, Transacted, Transaction};

impl Keys {
    /// Executes one of the two branches completely, or changes nothing. `step` is the context of the command that is
    /// being applied: it has the cluster's revision, and collects the changes.
    pub(crate) fn transact(
        &mut self,
        transaction: &Transaction,
        context: &WriteContext<'_>,
        step: &mut Step<'_>,
    ) -> Result<Transacted, Refused> {
        transaction.check()?;
        let held = transaction.when.iter().all(|condition| self.holds(condition, context));
        let branch = if held { &transaction.then } else { &transaction.or_else };

        // The writes use the next revision (`upcoming`), without taking it yet.
        let (changes_before, mut savepoint) = (step.changes.len(), Savepoint::default());
        let results =
            self.perform(branch, step.upcoming(), context, &mut savepoint, step.changes).inspect_err(|_| {
                self.roll_back(savepoint);
                step.changes.truncate(changes_before);
            })?;
        // Only a transaction that has changed something takes that revision (`grant`).
        let revision = if step.changes.len() == changes_before { *step.revision } else { step.grant() };
        Ok(Transacted { held, results, revision })
    }

    /// Executes the operations of a branch in order. After an error, the caller must roll back to `savepoint`.
    fn perform(
        &mut self,
        branch: &[KeyOperation],
        revision: Revision,
        context: &WriteContext<'_>,
        savepoint: &mut Savepoint,
        changes: &mut Vec<ClusterChange>,
    ) -> Result<Vec<KeyResult>, Refused> {
        // This is `None` in the product, so a read sees the earlier writes of its branch.
        let stale = is_on(Bug::TransactionReadsOld).then(|| self.clone());
        let mut written = BTreeSet::new();
        let mut bytes_read = 0;
        let mut results = Vec::with_capacity(branch.len());
        for operation in branch {
            results.push(match operation {
                KeyOperation::Get(key) => {
                    let found = stale.as_ref().unwrap_or(self).read(key)?;
                    bytes_read += found.as_ref().map_or(0, |value| value.value.len());
                    check_size(bytes_read, MAX_TRANSACTION_READ)?;
                    KeyResult::Found(found)
                }
                KeyOperation::Put(put) => {
                    let key = put.written_key(revision);
                    write_once(&mut written, key.clone())?;
                    self.save(&key, savepoint);
                    self.put(put, revision, context, changes)?;
                    KeyResult::Written(key.into_owned())
                }
                KeyOperation::Delete(delete) => {
                    write_once(&mut written, Cow::from(&delete.key))?;
                    self.save(&delete.key, savepoint);
                    match self.delete(delete, revision, context, changes) {
                        Err(Refused::NotFound) => KeyResult::Deleted(false),
                        done => done.map(|()| KeyResult::Deleted(true))?,
                    }
                }
                KeyOperation::Update(update) => {
                    write_once(&mut written, Cow::from(&update.key))?;
                    self.save(&update.key, savepoint);
                    self.update(update, revision, context, changes)?;
                    KeyResult::Written(update.key.clone())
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
            Condition::Held { right, fence } => {
                // A grant from before a restore or a recovery does not count, because the lost cluster may have
                // replaced its holder.
                let is_inherited =
                    || context.rules.rejects_inherited_grants() && context.rights.is_inherited(right, *fence);
                context.rights.is_held(right, *fence) && !is_inherited()
            }
        }
    }
}

impl Transaction {
    /// Refuses a transaction if one of its branches is invalid, even if the other one would be executed.
    fn check(&self) -> Result<(), Refused> {
        // `MAX_STEPS` limits the conditions, and the operations of each branch. It is unrelated to the steps of tasks.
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
                // A put with `sequence` gets its final key only from the revision, so `perform` checks that key.
                if !put.sequence {
                    write_once(&mut written, Cow::from(&put.key))?;
                }
            }
            KeyOperation::Delete(delete) => {
                check_key(&delete.key)?;
                write_once(&mut written, Cow::from(&delete.key))?;
            }
            KeyOperation::Update(update) => {
                check_key(&update.key)?;
                bytes += update.value.len();
                write_once(&mut written, Cow::from(&update.key))?;
            }
        }
    }
    check_size(bytes, MAX_VALUE)
}

/// Refuses a second write to the same key, because two writes under one revision could not be distinguished.
fn write_once<'a>(written: &mut BTreeSet<Cow<'a, str>>, key: Cow<'a, str>) -> Result<(), Refused> {
    let Some(key) = written.replace(key) else { return Ok(()) };
    Err(Refused::Invalid(format!("a branch of a transaction writes the key {key:?} twice")))
}
