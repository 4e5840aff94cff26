//! Pauses and drains: an operator's orders to start no attempts of some kinds of task, or on some workers.
//!
//! For example, `tenure kind pause mail` lets the tasks of the type `mail` wait while the mail server is down, and
//! `tenure node drain` keeps new attempts off a worker before its maintenance.
//!
//! The master gets these orders together with the queues of waiting tasks, after each log entry. So it can skip the
//! queues of paused kinds without looking at their tasks.
//!
//! A branch under `is_on(Bug::…)` is a deliberate bug for the simulator to find, and is never taken in the product.
//!
//! # Invariants
//!
//! * No attempt of a paused kind is granted, and none to a drained worker. Attempts that were granted before continue.
//! * A waiting task of a paused kind has no permits, so other kinds with the same limits continue.
//! * A draining kind accepts no new tasks. A submission that finds its task by an idempotency key is answered as usual.
//! * A worker stays drained when its process restarts, until an operator ends that.
//! * Draining a node also drains the external workers that fetch their tasks through it, but only those that cannot
//!   move to another node.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use imbl::{OrdMap, OrdSet};
use serde::{Deserialize, Serialize};

use crate::bounds::{MAX_KIND, MAX_NODES, MAX_OUTSIDE, MAX_PAUSED, check_size};
use crate::digest::{Sum, Tag, fingerprint};
use crate::image::Item;
use crate::mutants::{Bug, is_on};
use crate::outside::Outside;
use crate::roster::reserve::MAX_NODE_SESSIONS;
use crate::tasks::Tasks;
use crate::types::{NodeId, Revision, TaskId};
use crate::{Answer, Refused, TaskSpec};

/// An order of an operator. Repeating one has no further effect. Each is answered with [`Answer::Ok`].
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum PauseOperation {
    /// No attempt of this kind of task starts. Tasks are accepted.
    PauseKind(String),
    /// No task of this kind is accepted. Those that exist continue.
    DrainKind(String),
    /// Ends the pause or the drain of this kind of task.
    ResumeKind(String),
    /// The worker on this node and the external workers there get no attempts. The id may also name one external
    /// worker.
    DrainWorker(NodeId),
    /// The worker on this node gets attempts again.
    ResumeWorker(NodeId),
}

/// The order for a kind of task.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum KindPause {
    /// No attempt starts. Tasks are accepted.
    Paused,
    /// No task is accepted. Those that exist continue.
    Draining,
}

/// The orders, as users see them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct PauseView {
    /// The kinds of task that are paused or draining.
    pub kinds: BTreeMap<String, KindPause>,
    /// The nodes whose workers get no attempts.
    pub workers: BTreeSet<NodeId>,
}

/// All orders. A copy is cheap.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Pauses {
    kinds: OrdMap<Arc<str>, KindPause>,
    workers: OrdSet<NodeId>,
    /// The prefixes whose tasks get no attempts, because they are too far over their quotas. Only the master's copy has
    /// them.
    halted: Vec<Arc<str>>,
    /// The sum of the hashes of all orders, which is updated with each change.
    digest: Sum,
}

impl PauseOperation {
    /// Returns the kind of task, if the order is about one.
    pub(crate) fn kind(&self) -> Option<&str> {
        match self {
            Self::PauseKind(kind) | Self::DrainKind(kind) | Self::ResumeKind(kind) => Some(kind),
            Self::DrainWorker(_) | Self::ResumeWorker(_) => None,
        }
    }

    /// Returns an upper bound of the encoded size, in bytes.
    pub(crate) fn size(&self) -> usize {
        match self {
            Self::PauseKind(kind) | Self::DrainKind(kind) | Self::ResumeKind(kind) => 10 + kind.len(),
            Self::DrainWorker(_) | Self::ResumeWorker(_) => 10,
        }
    }
}

impl Pauses {
    /// Returns true if no attempt of this kind of task may start.
    #[must_use]
    pub fn is_paused(&self, kind: &str) -> bool {
        self.kinds.get(kind) == Some(&KindPause::Paused) || self.halted.iter().any(|prefix| kind.starts_with(&**prefix))
    }

    /// Adds the prefixes whose tasks get no attempts, for the master.
    #[must_use]
    pub(crate) fn with_halted(self, halted: Vec<Arc<str>>) -> Self {
        Self { halted, ..self }
    }

    /// Returns true if no new task of this kind is accepted.
    pub(crate) fn is_draining(&self, kind: &str) -> bool {
        self.kinds.get(kind) == Some(&KindPause::Draining)
    }

    /// Returns true if the worker on this node gets no attempts.
    #[must_use]
    pub fn is_drained(&self, node: NodeId) -> bool {
        self.workers.contains(&node)
    }

    /// Returns true if a worker gets no attempts, because of an order for itself or for its node. `outside` is set for
    /// an external worker, and names the node through which it fetches tasks. A worker that cannot move would lose its
    /// attempts when that node stops.
    #[doc(hidden)]
    #[must_use]
    pub fn drains(&self, worker: NodeId, outside: Option<&Outside>) -> bool {
        self.is_drained(worker) || outside.is_some_and(|it| self.is_drained(it.via) && !it.program.can_move)
    }

    /// Returns the order for a kind of task, if there is one.
    pub(crate) fn of_kind(&self, kind: &str) -> Option<KindPause> {
        self.kinds.get(kind).copied()
    }

    /// Returns the kinds of task with an order, in the order of their names.
    pub(crate) fn kinds(&self) -> impl Iterator<Item = &Arc<str>> {
        self.kinds.keys()
    }

    /// Returns the orders as users see them.
    pub fn view(&self) -> PauseView {
        let kinds = self.kinds.iter().map(|(kind, pause)| (kind.to_string(), *pause)).collect();
        PauseView { kinds, workers: self.workers.iter().copied().collect() }
    }

    /// Executes an order. `has_session` returns true if a node has a session.
    pub fn execute(
        &mut self,
        operation: &PauseOperation,
        has_session: impl Fn(NodeId) -> bool,
    ) -> Result<Answer, Refused> {
        match operation {
            PauseOperation::PauseKind(kind) => self.set_kind(kind, Some(KindPause::Paused))?,
            PauseOperation::DrainKind(kind) => self.set_kind(kind, Some(KindPause::Draining))?,
            PauseOperation::ResumeKind(kind) => self.set_kind(kind, None)?,
            PauseOperation::DrainWorker(node) => {
                if self.workers.len() >= MAX_NODES {
                    // A cluster rarely has more nodes than this, so some of the drained ones have probably left. Drop
                    // those without a session, to keep the list bounded.
                    self.retain_workers(has_session);
                }
                self.insert_worker(*node);
            }
            PauseOperation::ResumeWorker(node) => self.retain_workers(|other| other != *node),
        }
        Ok(Answer::Ok)
    }

    /// Refuses the grant of an attempt that an order forbids. This happens if the master has decided before it knew of
    /// the order. `is_drained` is true if the chosen worker is drained.
    pub(crate) fn check_grant(&self, task: TaskId, is_drained: bool, tasks: &Tasks) -> Result<(), Refused> {
        let is_drained = is_drained && !is_on(Bug::GrantsToDrained);
        let is_paused = || tasks.kind_of(task).is_some_and(|kind| self.is_paused(&kind));
        if is_drained || (!self.kinds.is_empty() && is_paused() && !is_on(Bug::GrantsPausedKinds)) {
            return Err(Refused::Conflict { current: Revision(0) });
        }
        Ok(())
    }

    /// Refuses a submission with a new task of a draining kind.
    pub(crate) fn check_submission(&self, specs: &[TaskSpec], tasks: &Tasks) -> Result<(), Refused> {
        if self.kinds.is_empty() || is_on(Bug::AcceptsWhileDraining) {
            return Ok(());
        }
        let is_refused = |spec: &&TaskSpec| self.is_draining(&spec.kind) && tasks.is_fresh(spec);
        specs.iter().find(is_refused).map_or(Ok(()), |spec| {
            let kind = spec.kind.escape_debug();
            let why = "is draining and accepts no new tasks";
            Err(Refused::Invalid(format!("the kind `{kind}` {why}; `tenure kind resume` ends that")))
        })
    }

    /// Forgets an external worker whose session has ended, because its id is not used again.
    pub(crate) fn forget_worker(&mut self, worker: NodeId) {
        self.retain_workers(|other| other != worker);
    }

    /// Forgets all drained workers after a restore or a recovery, because the new cluster has other nodes.
    pub(crate) fn forget_workers(&mut self) {
        self.retain_workers(|_| false);
    }

    /// Returns the hash of all orders. It is zero if there are none, as in builds that know no orders.
    pub(crate) fn digest(&self) -> u64 {
        self.digest.value()
    }

    /// Returns all orders as records of a snapshot image.
    pub(crate) fn into_items(self) -> impl Iterator<Item = Item> {
        let kinds = self.kinds.into_iter().map(|(kind, pause)| Item::PausedKind(kind, pause));
        kinds.chain(self.workers.into_iter().map(Item::DrainedWorker))
    }

    /// Adds the order for a kind from a snapshot image. Returns false if it is invalid or a duplicate.
    pub(crate) fn restore_kind(&mut self, kind: &str, pause: KindPause) -> bool {
        !self.kinds.contains_key(kind) && self.set_kind(kind, Some(pause)).is_ok()
    }

    /// Adds a drained worker from a snapshot image. Returns false if it is a duplicate, or if there are too many.
    pub fn restore_worker(&mut self, node: NodeId) -> bool {
        // Every worker with a session can be drained, and one more.
        self.insert_worker(node) && self.workers.len() <= MAX_NODE_SESSIONS + MAX_OUTSIDE + 1
    }

    fn set_kind(&mut self, kind: &str, pause: Option<KindPause>) -> Result<(), Refused> {
        if kind.is_empty() {
            return Err(Refused::Invalid("a kind of task has a name".into()));
        }
        check_size(kind.len(), MAX_KIND)?;
        if pause.is_some() && !self.kinds.contains_key(kind) && self.kinds.len() >= MAX_PAUSED {
            let why = format!("{MAX_PAUSED} kinds of task are paused or draining, and no more are allowed");
            return Err(Refused::Quota(why));
        }
        if let Some(before) = self.kinds.remove(kind) {
            self.digest.remove(fingerprint(Tag::PausedKind, &(kind, before)));
        }
        if let Some(pause) = pause {
            self.digest.add(fingerprint(Tag::PausedKind, &(kind, pause)));
            self.kinds.insert(kind.into(), pause);
        }
        Ok(())
    }

    /// Adds a drained worker. Returns false if it was drained already.
    fn insert_worker(&mut self, node: NodeId) -> bool {
        let is_new = self.workers.insert(node).is_none();
        if is_new {
            self.digest.add(fingerprint(Tag::DrainedWorker, &node));
        }
        is_new
    }

    fn retain_workers(&mut self, stays: impl Fn(NodeId) -> bool) {
        let ended: Vec<NodeId> = self.workers.iter().copied().filter(|node| !stays(*node)).collect();
        for node in ended {
            self.workers.remove(&node);
            self.digest.remove(fingerprint(Tag::DrainedWorker, &node));
        }
    }
}

impl Pauses {
    /// Rebuilds the orders and their hash from scratch, and panics if the result differs.
    #[inline]
    pub(crate) fn assert_coherent(&self) {
        let mut fresh = Self::default();
        assert!(self.kinds.iter().all(|(kind, pause)| fresh.restore_kind(kind, *pause)));
        assert!(self.workers.iter().all(|node| fresh.restore_worker(*node)));
        assert_eq!(&fresh, self, "the hash of the pauses drifted");
    }
}
