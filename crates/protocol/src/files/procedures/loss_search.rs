//! The search for lost outputs: needed outputs that no running node and no output store has.
//!
//! A *command* is a task that runs a program. A large output of a command is a file on the node that wrote it, with a
//! copy on a voter or in the output store (here simply *the store*). The output is *needed* unless it may be evicted.
//!
//! The replicated state does not know where files are, so a loss must be found. A task becomes a *suspect* when a
//! reader misses its output, when its file vanishes from this disk or is damaged, or in an *audit*. The master audits
//! all finished commands after its election, and whenever the process of a node has ended.
//!
//! An audit only adds suspects. A separate, regular search checks each suspect again, and confirms or drops it.
//!
//! Both searches are a `LossSearch`. It is a `Procedure`, a hand-written coroutine: each call returns the next request,
//! and `resume` receives the response. For each batch of tasks, it reads the voters (`begin`), the records of the
//! tasks, and the results that name their files (`resume`). It then asks one node after another for the files that are
//! still missing (`ask_next_node`), and updates the suspects (`end_batch`). After a pause, `begin` starts the next
//! batch.
//!
//! # Invariants
//!
//! * A suspect is reported only after a check of its own, and only until its output is found or is not needed any more.
//! * A node that is cut off confirms no suspect, because the check begins with a linearizable read (O9 in
//!   `docs/internals/rules.md`).
//! * A node whose store is failing confirms no suspect, because the store may have the output (O9).
//! * A suspect is not confirmed if the lookup of its output in the store has failed or timed out. A node that has no
//!   store relies on the lookups of the other nodes (O9).

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use super::{Next, Procedure, StepContext, take_front};
use crate::files::{BATCH, FileId, FileLocation, FileRef, Intent, PeerProcess, Request, Response, StoreStatus};
use crate::mutants::{self, Bug};
use crate::{Nanos, NodeId, TaskId};

/// The tasks whose outputs may be lost.
#[derive(Default)]
pub(in crate::files) struct LossSuspects {
    /// Each suspect, with true if its last check has confirmed the loss.
    tasks: BTreeMap<TaskId, bool>,
    /// The running processes of other nodes that the last audit accounts for. When one of them has ended, its files may
    /// be lost, so the next audit is due. Until then, `LossSearch::audit` adds the processes that have started since.
    /// `None` until this master has completed an audit.
    audited: Option<BTreeSet<PeerProcess>>,
}

/// The tasks whose outputs a node has found to be lost.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct LostOutputs {
    /// Their number, at most 10,000.
    pub count: u32,
    /// The oldest of them.
    pub first: TaskId,
}

impl LossSuspects {
    /// Makes a task a suspect, so that the next search checks its output.
    pub(in crate::files) fn add(&mut self, task: TaskId) {
        if self.tasks.len() < SUSPECTS_MAX {
            self.tasks.entry(task).or_insert(false);
        }
    }

    pub(in crate::files) fn is_confirmed(&self, task: TaskId) -> bool {
        self.tasks.get(&task) == Some(&true)
    }

    pub(in crate::files) fn lost_outputs(&self) -> Option<LostOutputs> {
        let mut lost = self.tasks.iter().filter(|(_, is_lost)| **is_lost);
        let (&first, _) = lost.next()?;
        Some(LostOutputs { count: 1 + lost.count() as u32, first })
    }
}

/// Looks for the needed files of some tasks, batch by batch and at a slow pace.
pub(in crate::files) struct LossSearch {
    scope: Scope,
    /// The tasks of the present batch.
    batch: Vec<TaskId>,
    /// The time at which the batch began.
    began: Nanos,
    /// The needed files of the batch that have not been found yet, each with the node that has written it.
    missing: Vec<(NodeId, FileRef)>,
    /// The files of the batch that may be in the store, because their lookups have failed.
    unknown: BTreeSet<FileId>,
    /// The nodes that have not been asked, each with true if it may have the files of other nodes.
    nodes: VecDeque<(NodeId, bool)>,
    /// The remaining requests to the node that is being asked. The first one is in flight.
    lookups: VecDeque<(NodeId, Vec<FileRef>)>,
}

/// The tasks that a search covers.
enum Scope {
    /// The suspects that are still to be checked.
    Suspects(VecDeque<TaskId>),
    /// All finished commands with an id after this one; `None` if no command is left to check. The set has the other
    /// processes that ran at the start of the audit.
    Audit(Option<TaskId>, BTreeSet<PeerProcess>),
}

impl Procedure for LossSearch {
    fn begin(&mut self, cx: &mut StepContext<'_>) -> Next {
        self.began = cx.now;
        match &mut self.scope {
            Scope::Suspects(remaining) if remaining.is_empty() => Next::DONE,
            Scope::Audit(..) if !cx.environment.is_master() => {
                cx.suspects.audited = None;
                Next::DONE
            }
            Scope::Audit(None, running) => {
                cx.suspects.audited = Some(std::mem::take(running));
                Next::DONE
            }
            _ => cx.read_voters(),
        }
    }

    fn resume(&mut self, response: Response, cx: &mut StepContext<'_>) -> Next {
        // While a lookup is in flight, the response belongs to it.
        if let Some((node, files)) = self.lookups.pop_front() {
            let relies_on_store_lookup = node == cx.node || cx.environment.store() == StoreStatus::Absent;
            self.note_lookup(&files, response, relies_on_store_lookup);
            return self.ask_next_node(cx);
        }
        match (&mut self.scope, response) {
            (_, Response::Voters(_)) if cx.voters.others().is_none() => Next::fail("the places of files are not known"),
            (Scope::Suspects(remaining), Response::Voters(_)) => {
                self.batch = take_front(remaining, BATCH);
                self.read_records()
            }
            (Scope::Audit(Some(after), _), Response::Voters(_)) => Next::Ask(Request::ListCommands { after: *after }),
            (Scope::Audit(after, _), Response::Commands { tasks, next }) => {
                (self.batch, *after) = (tasks, next);
                self.read_records()
            }
            (_, Response::Records(records)) => {
                let needed = records.tasks.into_iter().filter(|(_, task)| task.is_command && !task.is_evictable);
                Next::Ask(Request::ReadResults(needed.map(|(id, _)| id).collect()))
            }
            (_, Response::Results(results)) => {
                self.missing = results.into_values().flatten().collect();
                self.unknown.clear();
                self.choose_nodes(cx);
                self.ask_next_node(cx)
            }
            (_, failure) => Next::give_up(failure),
        }
    }
}

impl LossSearch {
    pub(in crate::files) fn among_suspects(cx: &StepContext<'_>) -> Self {
        Self::new(Scope::Suspects(cx.suspects.tasks.keys().copied().collect()))
    }

    /// Returns an audit, which checks nothing unless one is due.
    pub(in crate::files) fn audit(cx: &StepContext<'_>) -> Self {
        let running = if cx.environment.is_master() { cx.environment.processes() } else { BTreeSet::new() };
        let is_due = cx.suspects.audited.as_ref().is_none_or(|before| !before.is_subset(&running));
        // An audit starts at the lowest id. With `None` in its place, it ends immediately.
        Self::new(Scope::Audit((is_due && !mutants::is_on(Bug::NeverAudits)).then_some(TaskId(0)), running))
    }

    fn new(scope: Scope) -> Self {
        let (nodes, lookups) = (VecDeque::new(), VecDeque::new());
        Self {
            scope,
            batch: Vec::new(),
            began: Nanos::NEVER,
            missing: Vec::new(),
            unknown: BTreeSet::new(),
            nodes,
            lookups,
        }
    }

    fn read_records(&self) -> Next {
        Next::Ask(Request::ReadRecords { tasks: self.batch.clone(), uploads: Vec::new() })
    }

    /// Lists the nodes to ask: this node, the other voters, and then the remaining nodes that wrote a missing file.
    /// Every node also looks in the store, and this node comes first, so a file in the store costs one lookup.
    fn choose_nodes(&mut self, cx: &StepContext<'_>) {
        let holders = Vec::from_iter([cx.node].iter().chain(cx.voters.others().unwrap_or_default()).copied());
        let writers = self.missing.iter().map(|(writer, _)| *writer).filter(|writer| !holders.contains(writer));
        let writers = BTreeSet::from_iter(writers).into_iter().map(|writer| (writer, false));
        self.nodes = holders.iter().map(|holder| (*holder, true)).chain(writers).collect();
    }

    fn ask_next_node(&mut self, cx: &mut StepContext<'_>) -> Next {
        while self.lookups.is_empty() {
            let Some((node, may_have_copies)) = self.nodes.pop_front() else { return self.end_batch(cx) };
            let sought = self.missing.iter().filter(|(writer, _)| may_have_copies || *writer == node);
            let files = Vec::from_iter(sought.map(|(_, file)| *file));
            self.lookups = files.chunks(BATCH).map(|batch| (node, batch.to_vec())).collect();
        }
        let (node, files) = self.lookups[0].clone();
        Next::Ask(Request::Have { node, files, intent: Intent::Look })
    }

    /// Notes a node's response. If the node has not responded, its remaining lookups are skipped.
    ///
    /// `relies_on_store_lookup` is true if this node relies on the responder's lookups in the store, so that a failed
    /// lookup leaves the file's fate unknown. That holds for its own response, and for all responses if it has no
    /// store.
    fn note_lookup(&mut self, files: &[FileRef], response: Response, relies_on_store_lookup: bool) {
        let Response::Locations(locations) = response else { return self.lookups.clear() };
        for (sought, location) in files.iter().zip(locations) {
            match location {
                FileLocation::Here | FileLocation::Stored => self.missing.retain(|(_, file)| file.id != sought.id),
                FileLocation::Unknown if relies_on_store_lookup => _ = self.unknown.insert(sought.id),
                FileLocation::No | FileLocation::Unknown => {}
            }
        }
    }

    /// Updates the suspects with the result of a batch, and pauses. A file that was not found counts as lost only if
    /// the store cannot have it.
    fn end_batch(&mut self, cx: &mut StepContext<'_>) -> Next {
        let ids = || self.missing.iter().map(|(_, file)| file.id);
        let not_found = BTreeSet::from_iter(ids().map(FileId::task));
        let is_store_failing = cx.environment.store() == StoreStatus::Failing;
        let lost =
            BTreeSet::from_iter(ids().filter(|id| !is_store_failing && !self.unknown.contains(id)).map(FileId::task));
        for &task in &self.batch {
            match (&self.scope, not_found.contains(&task)) {
                (Scope::Audit(..), true) => cx.suspects.add(task),
                (Scope::Audit(..), false) => {}
                (Scope::Suspects(_), true) => _ = cx.suspects.tasks.insert(task, lost.contains(&task)),
                (Scope::Suspects(_), false) => _ = cx.suspects.tasks.remove(&task),
            }
        }
        Next::Sleep(cx.now.since(self.began) * PAUSE_FACTOR)
    }
}

/// The pause after a batch, as a multiple of the time that the batch took. So the search works a tenth of the time.
const PAUSE_FACTOR: u32 = 9;

/// Maximum number of suspects of a node.
const SUSPECTS_MAX: usize = 10_000;
