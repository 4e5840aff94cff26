//! The responses of a node to other nodes that look for a partner or count copies.
//!
//! Suppose that node A has the output of a task, and wants node B to keep the second copy, as the file's *partner*. A
//! asks B whether it has the file. If B has it, B *confirms* the file, and A may rely on that copy from then on.
//! Otherwise A sends the file, and `admit` decides whether B takes it. This file is B's side, and A is the *caller*.
//!
//! The caller's `Intent` says what it wants: `Look` only counts copies, `Pair` makes the two nodes each other's
//! partner, and `Leave` hands the file over to this node because the caller is leaving.
//!
//! `FileConfirmation` is a `Procedure`: it returns one request for I/O at a time (`Next::Ask`), and is resumed with the
//! response. It makes these requests in order:
//!
//! * `Find` looks for the files on this disk.
//! * `FindInStore` looks for the remaining files in the output store, the shared directory or bucket. This file calls
//!   it *the store*.
//! * `Change` moves confirmed files out of the directory `Spare`, whose files may be evicted, and deletes erased files.
//! * `Sync` makes the confirmed files durable, if the caller is leaving.
//!
//! The *ledger* is this node's record of its files and their partners. The codes O3, O4 and O9 refer to
//! `docs/internals/rules.md`.
//!
//! # Invariants
//!
//! * A leaving node is no partner: it takes no file and confirms none (O3).
//! * A node confirms a needed file to a partner only when it cannot be evicted, and to a leaving node only when it is
//!   durable.
//! * A node neither takes nor confirms a file of a task that it knows to be erased.
//! * A caller that counts copies is told that a file is absent only if the store has responded (O9).

use std::time::Duration;

use super::{Next, Procedure, StepContext};
use crate::effects::Part;
use crate::files::ledger::Partner;
use crate::files::step_context::Knowledge;
use crate::files::{
    DiskFile, Environment, FileCaller, FileId, FileKind, FileLocation, FileRef, Intent, OutputDir, Request, Response,
    StoreStatus,
};
use crate::mutants::{self, Bug};

/// Returns the reason why this node does not take a file, if there is one. `knowledge` is this process's state about
/// files, and `environment` has the facts about its node.
pub(in crate::files) fn admit(
    knowledge: &Knowledge,
    environment: &dyn Environment,
    file: FileRef,
) -> Result<(), String> {
    if knowledge.departure.is_leaving(environment) {
        Err(LEAVING.into())
    } else if environment.part() == Part::Outside {
        // This node is neither a voter nor a learner.
        Err("it is not a voter".into())
    } else if knowledge.erasures.contains(file.id.task()) {
        Err(format!("{} is erased", file.id.task()))
    } else if file.id.is_log() && file.bytes > LOG_MAX {
        Err(format!("{} has {} bytes, and a log may have {LOG_MAX}", file.id, file.bytes))
    } else {
        Ok(())
    }
}

/// Tells a caller where this node has each of some files. Unless the caller only looks, this node then keeps them.
pub(in crate::files) struct FileConfirmation {
    caller: FileCaller,
    files: Vec<FileRef>,
    intent: Intent,
    /// The files that are on the disk with the correct length.
    on_disk: Vec<DiskFile>,
    /// The reply: the location of each file, in the order of the request.
    locations: Vec<FileLocation>,
    /// The confirmed files that are still to be made durable.
    unsynced: Vec<FileId>,
}

impl Procedure for FileConfirmation {
    fn begin(&mut self, cx: &mut StepContext<'_>) -> Next {
        if self.intent != Intent::Look && cx.is_leaving() {
            return Next::fail(LEAVING);
        }
        Next::Ask(Request::Find(self.files.iter().map(|file| file.id).collect()))
    }

    fn resume(&mut self, response: Response, cx: &mut StepContext<'_>) -> Next {
        match response {
            Response::Files(mut found) => {
                // A file with another length is not a copy of the caller's file.
                found.retain(|local| self.files.iter().any(|file| file.id == local.id && file.bytes == local.bytes));
                // A cached upload may be evicted, so it does not count as a copy. Otherwise a client could skip sending
                // the file.
                found.retain(|local| self.intent != Intent::Look || !is_cached_upload(local, cx));
                self.on_disk = found;

                // Search the store only for the files that are not on this disk. This also ensures that a file counts
                // as stored only when a second voter has seen it there (O4): the node that uploads a file keeps it on
                // its disk until then, so it never finds its own upload in this search. Logs are never in the store.
                let has_store = cx.environment.store() != StoreStatus::Absent;
                let mut files = self.files.clone();
                files.retain(|file| has_store && !file.id.is_log() && self.usable_copy(*file, cx).is_none());
                // Another cluster's object in the same store can be read, but that cluster may delete it. So it counts
                // only for a caller that does not rely on the copy.
                let in_any_cluster = self.intent == Intent::Look;
                Next::Ask(Request::FindInStore { files, in_any_cluster })
            }
            // This node may have begun to leave meanwhile. Its last hand-over might then miss the files.
            Response::InStore { .. } if self.intent != Intent::Look && cx.is_leaving() => Next::fail(LEAVING),
            Response::InStore { found, unknown } => self.confirm(&found, &unknown, cx),
            // The moves and deletions are done. For a leaving caller, the files are then synced before the reply.
            Response::Done if !self.unsynced.is_empty() => Next::Ask(Request::Sync(std::mem::take(&mut self.unsynced))),
            Response::Done => Next::End(Response::Locations(std::mem::take(&mut self.locations))),
            failure => Next::give_up(failure),
        }
    }
}

impl FileConfirmation {
    pub(in crate::files) fn new(caller: FileCaller, files: Vec<FileRef>, intent: Intent) -> Self {
        Self { caller, files, intent, on_disk: Vec::new(), locations: Vec::new(), unsynced: Vec::new() }
    }

    /// Returns the copy on this disk, unless it is known to be damaged or to have other content.
    fn usable_copy(&self, file: FileRef, cx: &StepContext<'_>) -> Option<DiskFile> {
        let is_usable = !cx.ledger.is_damaged(file.id) && cx.ledger.file(file.id).is_none_or(|known| known == file);
        self.on_disk.iter().find(|local| is_usable && local.id == file.id).copied()
    }

    /// Decides the location of each file, and returns the changes that the disk needs before the reply. `stored` has
    /// the files that were found in the store, and `unknown` those whose lookup there has failed.
    fn confirm(&mut self, stored: &[FileRef], unknown: &[FileRef], cx: &mut StepContext<'_>) -> Next {
        let (mut moves, mut deletions) = (Vec::new(), Vec::new());
        for file in std::mem::take(&mut self.files) {
            let location = match self.usable_copy(file, cx) {
                // The file was being written while this node deleted the files of its task.
                Some(_) if cx.erasures.contains(file.id.task()) => {
                    cx.ledger.forget(file.id);
                    deletions.push(file.id);
                    FileLocation::No
                }
                // The file is on this disk, but the ledger says that the output store has it, too.
                Some(_) if cx.ledger.is_stored(file.id) => FileLocation::Stored,
                Some(_) if self.intent == Intent::Look => FileLocation::Here,
                Some(local) => {
                    // The caller will rely on this copy, so it must leave the directory of evictable files. It is
                    // there, for example, if this node has cached an upload for its own commands.
                    let stays_spare = self.intent == Intent::Pair && cx.ledger.is_evictable(file.id);
                    if local.dir == OutputDir::Spare && !stays_spare && !mutants::is_on(Bug::ConfirmsEvictableCopies) {
                        moves.push((file.id, OutputDir::Copies));
                    }
                    self.keep(file, cx);
                    FileLocation::Here
                }
                None if stored.contains(&file) => FileLocation::Stored,
                // Only a caller that counts copies is told of a failed lookup. Any other caller gets `No`, and then
                // sends a copy, which is safe.
                None if self.intent == Intent::Look && unknown.contains(&file) => FileLocation::Unknown,
                None => FileLocation::No,
            };
            self.locations.push(location);
        }
        Next::Ask(Request::Change { moves, deletions })
    }

    /// Notes that both the caller and this node have a file.
    fn keep(&mut self, file: FileRef, cx: &mut StepContext<'_>) {
        let caller = Partner::Node(self.caller.process());
        cx.ledger.enter(file, cx.now);
        if self.intent == Intent::Leave {
            // The caller is leaving, so it cannot be the partner, and this copy must be durable.
            cx.ledger.unpair(file.id, caller, cx.now);
            self.unsynced.push(file.id);
        } else {
            cx.ledger.pair(file.id, caller, self.intent);
        }
        // Make the file due now, so that the background repair puts it into the store.
        if cx.belongs_in_store(file.id) {
            cx.ledger.schedule(file.id, cx.now, Duration::ZERO);
        }
    }
}

/// Returns true for an upload that this node keeps only for its own commands.
fn is_cached_upload(local: &DiskFile, cx: &StepContext<'_>) -> bool {
    local.id.kind == FileKind::Upload && local.dir == OutputDir::Spare && cx.ledger.file(local.id).is_none()
}

const LEAVING: &str = "it is shutting down";

/// Maximum length of the file with the end of a log, in bytes. The file has up to 256 KiB of the log, after 8 bytes
/// with the offset at which that part begins.
const LOG_MAX: u64 = (256 << 10) + 8;
