//! The inputs and effects of [`FileReplica`](super::FileReplica).
//!
//! That state machine decides where a node's files are copied, and when they are deleted. It performs no I/O, so it
//! exchanges two kinds of messages with its *driver*, the code that does:
//!
//! * A *call* goes from the driver to the machine. It is an `Input` with a `CallId`, and ends with `Effect::Reply`.
//! * A *request* goes from the machine to the driver. It is an `Effect::Request`, and ends with `Input::Response`.
//!
//! For example, when an attempt has written an output, the driver calls with `Input::Written`. The machine requests
//! `Put` to copy the file to a voter, and replies to the call when that has succeeded. This second location of a file
//! is its *partner*: another node, or the *store*, the shared directory or bucket for outputs.
//!
//! A `FileId` is the name of a file, and a `FileRef` adds its length and hash. An `Intent` tells another node whether
//! the caller only looks for files, wants a partner for them, or is leaving. A node that leaves *hands over* its files:
//! it makes sure that they exist elsewhere. A *pass* is a run over all files of a node, for example to hand them over,
//! and a *sweep* is the periodic check of which files are still needed.
//!
//! A *command* is a task that runs a program. The *log* of an attempt or a task is what it has printed. Raft's log is
//! called the *replicated log* here.

use std::collections::BTreeSet;
use std::time::Duration;

use super::{
    DiskFile, FileCaller, FileId, FileLocation, FileRecords, FileRef, Intent, MaintenancePass, OutputDir, StoredObject,
    TaskResults, VoterFacts,
};
use crate::client::Consistency;
use crate::effects::Part;
use crate::erasure::{Erasures, TaskSet};
use crate::{Attempt, ClusterTime, Incarnation, NodeId, TaskId};

/// An event on the node, or a call that waits for a reply.
#[derive(Clone, Debug)]
pub enum Input {
    /// The deadline has passed.
    Tick,
    /// A request has ended.
    Response {
        /// The request.
        request: RequestId,
        /// Its result.
        response: Response,
    },
    /// An attempt has ended, or a client has completed an upload. The reply says that the outcome may be reported: each
    /// file has a second location, or none could be found (O1 in `docs/internals/rules.md`).
    Written {
        /// The call.
        call: CallId,
        /// The new files, which are durable on this disk.
        files: Vec<FileRef>,
        /// The attempt, if it has failed and the end of its log shall be kept.
        failed_log: Option<Attempt>,
    },
    /// A node asks which of these files this node has, or has just sent one. The reply is [`Response::Locations`].
    Have {
        /// The call.
        call: CallId,
        /// The asking node, which may be this one.
        caller: FileCaller,
        /// The files.
        files: Vec<FileRef>,
        /// The caller's purpose.
        intent: Intent,
    },
    /// A transfer has advanced.
    Progressed,
    /// A reader or a sender has compared a file on this disk with its length and hash.
    Verified {
        /// The file.
        file: FileId,
        /// True if it matches.
        is_intact: bool,
    },
    /// The driver has carried out an [`Effect::DeleteCopy`].
    Deleted(FileId),
    /// A reader has found no location that has an output of this task.
    Missed(TaskId),
    /// An output or a copy lacks disk space.
    Shortage,
    /// This node holds the replicated log and knows a leader, so it needs the list of erased tasks now.
    JoinedLog,
    /// A node orders a pass, or polls it. [`backlog`](super::FileReplica::backlog) has the result.
    OrderPass {
        /// The kind of pass.
        pass: MaintenancePass,
        /// A random number that names the order. A number that this node does not know orders a new pass.
        round: u64,
    },
    /// A test orders a sweep of the disk, the logs of tasks and the store. The reply says that it has ended.
    SweepAll {
        /// The call.
        call: CallId,
    },
    /// The node begins to shut down. It takes no more files, and hands over its own while its attempts end.
    BeginShutdown,
    /// All attempts have ended. The reply says that the remaining files are handed over, or why they are not.
    FinishShutdown {
        /// The call.
        call: CallId,
    },
}

/// An action that the driver carries out.
#[derive(Clone, Debug)]
pub enum Effect {
    /// Performs a request, and gives its result to the machine as [`Input::Response`]. Requests run concurrently.
    Request(RequestId, Request),
    /// Ends a call.
    Reply {
        /// The call.
        call: CallId,
        /// Its result.
        response: Response,
    },
    /// Deletes this node's copy of a file, because the store has the file. The driver does nothing unless the file is
    /// in [`OutputDir::Copies`], so a node's own output stays. [`Input::Deleted`] reports a deletion.
    DeleteCopy(FileId),
    /// A hand-over has dealt with the outputs, so the node's alarms should be updated before it stops.
    OutputsHandedOver,
    /// An ordered pass has ended.
    PassEnded,
}

/// An operation on the disk, another node, the store or the replicated state.
///
/// Each variant names its response. Any request may end with [`Response::Failed`] instead.
#[derive(Clone, Debug)]
pub enum Request {
    /// Lists the files on the disk: `Files`.
    List {
        /// True if a directory that cannot be read fails the request. Otherwise its files are left out.
        must_be_complete: bool,
    },
    /// Looks for these files on the disk: `Files`, with those that exist.
    Find(Vec<FileId>),
    /// Reads these files: `Hashes`, with those that could be read.
    Hash(Vec<FileId>),
    /// Moves and deletes as many of these files as possible: `Done`, if all moves and deletions have succeeded.
    Change {
        /// The files to move, each with its new directory.
        moves: Vec<(FileId, OutputDir)>,
        /// The files to delete.
        deletions: Vec<FileId>,
    },
    /// Makes these files and their names durable: `Done`, if all of them exist.
    Sync(Vec<FileId>),
    /// Writes the end of an attempt's log to a file of its own: `Hashes`, with that file.
    KeepLog(Attempt),
    /// Asks if the disk has less free space than is reserved for the replicated log: `Answer`.
    IsDiskShort,
    /// Asks if the disk has any output, log of a task, or task history: `Answer`.
    HasAnyData,
    /// Lists the logs that are older than the retention of the history, or whose tasks have finished with a chosen
    /// `keep`: `OldLogs`.
    ListOldLogs,
    /// Deletes the complete logs of these tasks, which only the node of an attempt has: `Done`.
    DeleteWholeLogs(Vec<TaskId>),
    /// Removes erased tasks from the history: `Done`.
    Erase {
        /// All erased tasks.
        tasks: TaskSet,
        /// The cluster time. A former voter does not apply the replicated log, so its history learns the time only from
        /// this.
        time: ClusterTime,
        /// True if all outputs and logs of these tasks shall be deleted, too.
        includes_files: bool,
    },
    /// Waits until the archive on this disk has none of the tasks that are erased so far: `Done`.
    AwaitArchiveErasure,

    /// Asks a node, which may be this one, which of these files it has: `Locations`, one for each file.
    Have {
        /// The node.
        node: NodeId,
        /// At most [`BATCH`](super::BATCH) files.
        files: Vec<FileRef>,
        /// The purpose.
        intent: Intent,
    },
    /// Sends a whole file to a node: `Locations`, with one element.
    Put {
        /// The node.
        node: NodeId,
        /// The file.
        file: FileRef,
        /// The time since its original was written.
        age: Duration,
        /// The purpose.
        intent: Intent,
    },
    /// Asks these nodes concurrently if they stay in the cluster: `Staying`.
    Probe {
        /// The nodes.
        nodes: Vec<NodeId>,
        /// True if the first node that stays is enough.
        stops_at_first: bool,
    },
    /// Waits until a voter has fetched the task history of this node: `Done`.
    HandOverHistory,

    /// Puts a file into the store, unless it is there: `Done`.
    Upload(FileRef),
    /// Looks for these files in the store: `InStore`.
    FindInStore {
        /// The files.
        files: Vec<FileRef>,
        /// True if the objects of other clusters count, too. They can be read, but their cluster may delete them.
        /// Another cluster's uploads never count, because a client can send an upload again.
        in_any_cluster: bool,
    },
    /// Returns the next page of this cluster's objects in the store: `Objects`.
    ListObjects {
        /// A number that names the listing.
        listing: u64,
        /// True if the listing begins with this request.
        is_first: bool,
    },
    /// Deletes objects from the store: `Done`.
    DeleteObjects(Vec<StoredObject>),

    /// Reads the cluster version, the voters, their zones and the drains: `Voters`. Only the drains and zones need the
    /// given consistency. This request never fails, but its response may be incomplete.
    ReadVoters(Consistency),
    /// Reads the records of tasks and uploads, linearizably: `Records`.
    ReadRecords {
        /// The tasks.
        tasks: Vec<TaskId>,
        /// The ids of the uploads. An upload takes its id from the same sequence as tasks.
        uploads: Vec<TaskId>,
    },
    /// Reads the results of these tasks, linearizably: `Results`.
    ReadResults(Vec<TaskId>),
    /// Reads the next page of the list of erased tasks: `Erasures`.
    ReadErasures {
        /// The number of ranges to skip.
        after: u64,
        /// The consistency of the read.
        consistency: Consistency,
    },
    /// Lists at most [`BATCH`](super::BATCH) finished commands after this id whose results may name files: `Commands`.
    ListCommands {
        /// The last id of the previous page.
        after: TaskId,
    },
    /// Asks if the task history lists this task, and without a chosen `keep`: `Answer`.
    IsInHistory(TaskId),
}

/// The result of a [`Request`], or the reply to a call.
#[derive(Clone, Debug)]
pub enum Response {
    /// The operation has succeeded.
    Done,
    /// The operation has failed, for this reason.
    Failed(String),
    /// The answer to a question that is true or false.
    Answer(bool),
    /// Files on the disk.
    Files(Vec<DiskFile>),
    /// Files with their lengths and hashes.
    Hashes(Vec<FileRef>),
    /// The logs that are old enough to expire.
    OldLogs {
        /// The tasks with complete logs.
        whole: Vec<TaskId>,
        /// The ends of the logs of failed attempts.
        failed: Vec<FileId>,
    },
    /// The location at which a node has each file.
    Locations(Vec<FileLocation>),
    /// The nodes that have responded and are not leaving.
    Staying(BTreeSet<NodeId>),
    /// The results of lookups in the store. The store lacks the files that are in neither list.
    InStore {
        /// The files that it has.
        found: Vec<FileRef>,
        /// The files whose lookups have failed or timed out.
        unknown: Vec<FileRef>,
    },
    /// A page of the objects in the store, or `None` after the last page.
    Objects(Option<Vec<StoredObject>>),
    /// The facts about the voters that could be read.
    Voters(VoterFacts),
    /// The records that exist.
    Records(FileRecords),
    /// The results that exist.
    Results(TaskResults),
    /// A page of the list of erased tasks.
    Erasures(Erasures),
    /// A page of finished commands.
    Commands {
        /// The commands.
        tasks: Vec<TaskId>,
        /// The id after which the next page begins, if there is one.
        next: Option<TaskId>,
    },
}

/// The facts that a node knows without waiting: from gossip, from its role in the replicated log, and from its last use
/// of the store.
pub trait Environment {
    /// Returns the current process of another node, if that node is up.
    fn process(&self, node: NodeId) -> Option<PeerProcess>;

    /// Returns the processes of all other nodes that are up.
    fn processes(&self) -> BTreeSet<PeerProcess>;

    /// Returns true if a node has recently failed to respond.
    fn has_failed(&self, node: NodeId) -> bool;

    /// Returns this node's role in the replicated log: voter, learner, or `Outside` if it stores no log.
    fn part(&self) -> Part;

    /// Returns true if this node is the master.
    fn is_master(&self) -> bool;

    /// Returns true if an operator has removed this node from the cluster.
    fn is_removed(&self) -> bool;

    /// Returns the state of the store.
    fn store(&self) -> StoreStatus;
}

/// The state of a node's access to the shared store.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StoreStatus {
    /// The node has no store.
    Absent,
    /// The last use of the store has failed.
    Failing,
    /// The store takes files.
    Working,
}

/// One process of a node. A file's partner is a process and not a node, because a restart may lose a copy that was not
/// synced.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct PeerProcess {
    /// The node.
    pub node: NodeId,
    /// The number of the process.
    pub incarnation: Incarnation,
}

/// The number by which the machine recognises the response to a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct RequestId(pub(super) u64);

/// The number by which the driver recognises the reply to a call.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct CallId(pub u64);

impl Request {
    /// Returns the response to a request whose list of files, tasks or nodes is empty. Such a request is never emitted.
    pub(super) fn trivial_response(&self) -> Option<Response> {
        Some(match self {
            Self::Find(ids) if ids.is_empty() => Response::Files(Vec::new()),
            Self::Hash(ids) if ids.is_empty() => Response::Hashes(Vec::new()),
            Self::Change { moves, deletions } if moves.is_empty() && deletions.is_empty() => Response::Done,
            Self::Sync(ids) if ids.is_empty() => Response::Done,
            Self::DeleteWholeLogs(tasks) if tasks.is_empty() => Response::Done,
            Self::Probe { nodes, .. } if nodes.is_empty() => Response::Staying(BTreeSet::new()),
            Self::FindInStore { files, .. } if files.is_empty() => {
                Response::InStore { found: Vec::new(), unknown: Vec::new() }
            }
            Self::DeleteObjects(objects) if objects.is_empty() => Response::Done,
            Self::ReadRecords { tasks, uploads } if tasks.is_empty() && uploads.is_empty() => {
                Response::Records(FileRecords::default())
            }
            Self::ReadResults(tasks) if tasks.is_empty() => Response::Results(TaskResults::new()),
            _ => return None,
        })
    }
}

impl Response {
    /// Returns true unless this is [`Self::Failed`].
    #[must_use]
    pub fn is_success(&self) -> bool {
        !matches!(self, Self::Failed(_))
    }

    /// Returns the reason of a failure.
    #[must_use]
    pub fn into_failure(self) -> Option<String> {
        if let Self::Failed(reason) = self { Some(reason) } else { None }
    }
}

impl<E: ToString> From<Result<(), E>> for Response {
    fn from(result: Result<(), E>) -> Self {
        result.map_or_else(|error| Self::Failed(error.to_string()), |()| Self::Done)
    }
}
