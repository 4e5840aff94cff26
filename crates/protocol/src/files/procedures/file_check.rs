//! Compares some files on the disk with the records of their tasks, and decides what happens to each file.
//!
//! Suppose that a node has the outputs of three finished tasks:
//!
//! * The record of the first task has expired. Its file is needless, and is deleted.
//! * The record of the second task allows eviction. Its file becomes *spare*: it moves to the directory from which any
//!   writer may evict files when the disk gets short. Unless a client has received it, it also stays in the ledger.
//! * The result of the third task names its file. The file enters the *ledger*, the node's list of the files that it
//!   must keep, each with its *partner*, the location of its second copy.
//!
//! A sweep of the disk and a repair each call this check for a batch of files. The check is a `Procedure`, which
//! performs no I/O itself: it returns a request (`Next::Ask`), and `resume` gets the response. It passes the stages of
//! `CheckStage` in their order.
//!
//! A file is the output of an attempt, the log of what an attempt has printed, or an upload. The *store* is the output
//! store. An *erasure* is an order to delete the files of a task, and `cx.erasures` has these tasks.
//!
//! # Invariants
//!
//! * A file is deleted only after a linearizable read or an erasure, so a node that is behind or cut off deletes
//!   nothing (O5 in `docs/internals/rules.md`).
//! * A file becomes spare only if the store has it, or if the record of its task allows its eviction (O6).

use super::{Next, Procedure, StepContext};
use crate::files::{DiskFile, FileId, FileKind, FileRecords, FileRef, OutputDir, Request, Response, TaskResults};
use crate::mutants::{self, Bug};
use tenure_state::TaskStage;

/// The reason for checking files.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(in crate::files) enum Occasion {
    /// The periodic sweep. It pauses between pages, and also asks the partners to confirm their copies.
    Routine,
    /// Other work waits for the ledger.
    Urgent,
    /// A hand-over waits for the ledger, and must not miss a file.
    HandOver,
    /// A writer waits for disk space.
    Shortage,
}

/// Brings the disk and the ledger up to date for some files. Ends with the files that stay, as [`Response::Files`].
pub(super) struct FileCheck {
    ids: Vec<FileId>,
    occasion: Occasion,
    stage: CheckStage,
    /// The files that are on the disk.
    files: Vec<DiskFile>,
    records: FileRecords,
    /// The files to delete.
    needless: Vec<FileId>,
    /// The outputs of finished tasks whose results this node has not seen.
    unmatched: Vec<DiskFile>,
    /// The files whose length on the disk differs from their record. They may be intact all the same, if the last write
    /// came after the listing.
    doubtful: Vec<FileRef>,
}

#[derive(Clone, Copy)]
enum CheckStage {
    /// Looks for the files on the disk.
    Finding,
    /// Hashes the logs that are not in the ledger yet.
    HashingLogs,
    /// Reads the records of the tasks and uploads, and then the results that name the `unmatched` files.
    ReadingRecords,
    /// Hashes the `doubtful` files, to tell whether they are damaged.
    Verifying,
    /// Moves and deletes files.
    Changing,
}

impl Procedure for FileCheck {
    fn begin(&mut self, _: &mut StepContext<'_>) -> Next {
        Next::Ask(Request::Find(self.ids.clone()))
    }

    fn resume(&mut self, response: Response, cx: &mut StepContext<'_>) -> Next {
        let (stage, next) = match (self.stage, response) {
            (CheckStage::Finding, Response::Files(found)) => {
                // A needed output that is not on the disk may be lost.
                cx.note_vanished(&self.ids, &found);
                self.files = found;
                (CheckStage::HashingLogs, Next::Ask(Request::Hash(self.new_logs(cx))))
            }
            (CheckStage::HashingLogs, Response::Hashes(logs)) => {
                logs.into_iter().for_each(|log| cx.ledger.enter(log, cx.now));
                let outputs = self.files.iter().map(|file| file.id).filter(|id| !id.is_log());
                (CheckStage::ReadingRecords, Next::Ask(FileRecords::request(outputs)))
            }
            (CheckStage::ReadingRecords, Response::Failed(_)) if mutants::is_on(Bug::TakesSilenceForRemoval) => {
                (CheckStage::ReadingRecords, Next::Resume(Response::Records(FileRecords::default())))
            }
            (CheckStage::ReadingRecords, Response::Records(records)) => {
                self.records = records;
                self.files.clone().into_iter().for_each(|file| self.compare_with_record(file, cx));
                // The stage stays the same for its second read.
                let tasks = self.unmatched.iter().map(|file| file.id.task()).collect();
                (CheckStage::ReadingRecords, Next::Ask(Request::ReadResults(tasks)))
            }
            (CheckStage::ReadingRecords, Response::Results(results)) => {
                self.compare_with_results(&results, cx);
                (CheckStage::Verifying, Next::Ask(Request::Hash(self.doubtful.iter().map(|file| file.id).collect())))
            }
            (CheckStage::Verifying, Response::Hashes(actual)) => {
                self.compare_with_hashes(&actual, cx);
                (CheckStage::Changing, Next::Ask(self.changes(cx)))
            }
            // The next sweep repeats a change that has failed.
            (CheckStage::Changing, _) => return Next::End(Response::Files(std::mem::take(&mut self.files))),
            (_, failure) => return Next::give_up(failure),
        };
        self.stage = stage;
        next
    }
}

impl FileCheck {
    pub(super) fn new(ids: Vec<FileId>, occasion: Occasion) -> Self {
        Self {
            ids,
            occasion,
            stage: CheckStage::Finding,
            files: Vec::new(),
            records: FileRecords::default(),
            needless: Vec::new(),
            unmatched: Vec::new(),
            doubtful: Vec::new(),
        }
    }

    /// Returns the logs that are not in the ledger. No record names a log, so its hash comes from the disk.
    fn new_logs(&self, cx: &StepContext<'_>) -> Vec<FileId> {
        let logs = self.files.iter().map(|file| file.id).filter(|id| id.is_log());
        logs.filter(|id| cx.ledger.file(*id).is_none() && !cx.erasures.contains(id.task())).collect()
    }

    /// Decides what happens to a file, as far as the record of its task or upload tells. A file without a record is
    /// needless. Only the result of a finished task says which outputs are needed, so an output that was not compared
    /// with the result yet goes to `unmatched`.
    fn compare_with_record(&mut self, file: DiskFile, cx: &mut StepContext<'_>) {
        // For an upload, this is the id of the upload, which comes from the same sequence as the ids of tasks.
        let task = file.id.task();
        match file.id.kind {
            FileKind::Log if cx.erasures.contains(task) => self.needless.push(file.id),
            FileKind::Log => {}
            FileKind::Upload => match self.records.uploads.get(&task) {
                None => self.needless.push(file.id),
                // A cached copy enters the ledger only when another node chooses it as its partner.
                Some(_) if file.dir == OutputDir::Spare => {}
                Some(&recorded) => self.enter_if_complete(file, recorded, cx),
            },
            _ => match self.records.tasks.get(&task) {
                None => self.needless.push(file.id),
                // The file stays on the disk, but needs no partner, so `release` takes it out of the ledger. If the
                // task is waiting, the file is from an earlier attempt.
                Some(record) if record.is_received || record.stage == TaskStage::Pending => cx.ledger.release(file.id),
                Some(record) => {
                    cx.ledger.set_evictable(file.id, record.is_evictable);
                    // The attempt of a running task may still write, or its outcome may be in flight. `is_in_result` is
                    // true if an earlier check has already found the file in the result.
                    if record.stage.is_final() && !cx.ledger.is_in_result(file.id) {
                        self.unmatched.push(file);
                    }
                }
            },
        }
    }

    /// Enters the outputs that the results name. The outputs of other attempts are needless.
    fn compare_with_results(&mut self, results: &TaskResults, cx: &mut StepContext<'_>) {
        for file in std::mem::take(&mut self.unmatched) {
            // A cancelled task without a result may still get one, so its file is not deleted.
            let Some(named) = results.get(&file.id.task()) else {
                cx.ledger.release(file.id);
                continue;
            };
            match named.iter().find(|(_, named)| named.id == file.id) {
                Some(&(_, recorded)) => self.enter_if_complete(file, recorded, cx),
                None => self.needless.push(file.id),
            }
        }
    }

    /// Enters a file into the ledger if it has the recorded length. Otherwise it is hashed later, unless it is known to
    /// be damaged.
    fn enter_if_complete(&mut self, file: DiskFile, recorded: FileRef, cx: &mut StepContext<'_>) {
        if file.bytes == recorded.bytes {
            self.enter(recorded, cx);
        } else if !cx.ledger.is_damaged(file.id) {
            self.doubtful.push(recorded);
        }
    }

    fn enter(&self, file: FileRef, cx: &mut StepContext<'_>) {
        cx.ledger.enter_from_result(file, cx.now);
        if self.records.tasks.get(&file.id.task()).is_some_and(|record| record.is_evictable) {
            cx.ledger.set_evictable(file.id, true);
        }
    }

    fn compare_with_hashes(&self, actual: &[FileRef], cx: &mut StepContext<'_>) {
        for &file in actual {
            // `doubtful` has the files as they were recorded, so this compares the actual length and hash with the
            // recorded ones.
            let is_intact = self.doubtful.contains(&file);
            cx.note_verified(file.id, is_intact);
            if is_intact {
                self.enter(file, cx);
            }
        }
    }

    /// Returns the request that deletes the needless files, and moves files into or out of the spare directory.
    fn changes(&mut self, cx: &mut StepContext<'_>) -> Request {
        let deletions = std::mem::take(&mut self.needless);
        self.files.retain(|file| !deletions.contains(&file.id));
        let moves = Vec::from_iter(self.files.iter().filter_map(|it| Some((it.id, self.new_directory(it, cx)?))));
        deletions.iter().for_each(|id| cx.ledger.forget(*id));
        Request::Change { moves, deletions }
    }

    /// Returns the directory to which a file moves, if it becomes spare or ceases to be so.
    fn new_directory(&self, file: &DiskFile, cx: &StepContext<'_>) -> Option<OutputDir> {
        let was_spare = file.dir == OutputDir::Spare;
        let (is_evictable, regular_dir) = match file.id.kind {
            FileKind::Log => return None,
            // A cached upload stays spare until it enters the ledger.
            FileKind::Upload => (was_spare && cx.ledger.file(file.id).is_none(), OutputDir::Copies),
            _ => (self.records.tasks.get(&file.id.task())?.is_evictable, OutputDir::Own),
        };
        // A file that the output store has (`is_stored`) is spare, too.
        let is_spare = is_evictable
            || cx.ledger.is_stored(file.id)
            || (self.occasion == Occasion::Shortage && mutants::is_on(Bug::EvictsOnlyCopies));
        (is_spare != was_spare).then_some(if is_spare { OutputDir::Spare } else { regular_dir })
    }
}
