//! The state machine that decides about the files of tasks on one node: outputs, uploads and the logs of failed
//! attempts.
//!
//! Suppose that a command on node A prints more than fits into its result. The output becomes a file on A's disk, and
//! the replicated state knows only its length and its hash. If A were lost, the output would be lost with it. So A
//! sends the file to a second location before it reports the result: to the shared store if there is one, or else to a
//! voter. That location is the file's *partner*. Each of the two nodes then watches the other, and finds a new partner
//! if the other one is lost. When the record of the task expires, both delete the file.
//!
//! [`FileReplica`] makes all of these decisions: what to copy and where, what to repair, what to hand over before the
//! node leaves, what may be evicted or deleted, and what is lost. It never sees the bytes of a file. It emits a
//! [`Request`] for each disk operation, transfer and read of the cluster, and gets a [`Response`] as an input.
//!
//! The work is divided into activities, such as the transfer of one file, or a *sweep*, the periodic check which files
//! are still needed. Each activity runs a short procedure, which waits for one response at a time. All activities share
//! the *ledger*, which lists the needed files with their partners.
//!
//! A *call* is an input for which the driver awaits a reply, such as `Written` for the new output in the example. A
//! *pass* is a run over all files that a node has ordered, such as the *hand-over*, in which a leaving node gives its
//! files to others. The order has a random number, its `round`, by which that node later asks for the result.
//!
//! Read `step` first. `handle` starts the activity for an input, and `finish` passes on an activity's result. `cx`
//! gives them access to the ledger and the other shared state. The methods from `admit` on answer the driver's
//! questions.
//!
//! The rules are O1 to O6 and O9 in `docs/internals/rules.md`.
//!
//! # Invariants
//!
//! * Each call gets exactly one [`Effect::Reply`], provided that each request gets a response.

mod activities;
mod interface;
mod ledger;
mod passes;
mod procedures;
mod records;
mod step_context;
mod timetable;
mod transfer_queue;
mod types;
mod voters;

use std::collections::BTreeMap;
use std::time::Duration;

use self::activities::{FileActivities, FileActivity};
pub use self::interface::{CallId, Effect, Environment, Input, PeerProcess, Request, RequestId, Response, StoreStatus};
use self::ledger::SOLE_AFTER;
pub use self::procedures::LostOutputs;
use self::procedures::{FileConfirmation, LastProbe, NewFiles};
pub use self::records::{FileRecords, FileRetention, TaskResults};
use self::step_context::Knowledge;
use self::timetable::{Routine, Timetable};
pub use self::types::{
    Backlog, DiskFile, FileCaller, FileId, FileKind, FileLocation, FileRef, Intent, MaintenancePass, OutputDir,
    StoredObject,
};
pub use self::voters::{VoterDetails, VoterFacts};
use crate::{Nanos, NodeId, TaskId};

/// The files of one node, and their copies at other locations.
pub struct FileReplica {
    /// The state that all activities share, such as the ledger.
    knowledge: Knowledge,
    activities: FileActivities,
    /// The times of the periodic activities.
    timetable: Timetable,
    /// The calls that wait for the copies of new files.
    awaited_copies: BTreeMap<CallId, StallCheck>,
    /// The number of times that any transfer has advanced.
    progress: u64,
    /// The call of `Input::FinishShutdown` while it waits for its reply, and the stage that the shutdown has reached.
    shutdown: Option<(CallId, ShutdownStage)>,
}

/// The time at which a call stops waiting for its copies, unless a transfer has advanced by then.
#[derive(Clone, Copy)]
struct StallCheck {
    due: Nanos,
    /// The value of `FileReplica::progress` when `due` was set.
    progress: u64,
}

/// The stages of [`Input::FinishShutdown`].
#[derive(Clone, Copy)]
enum ShutdownStage {
    /// Looks for another voter that stays in the cluster. Without one, the hand-over is skipped.
    SeekingVoter,
    /// Waits until the files of the last attempts and uploads are copied.
    AwaitingNewFiles,
    /// The hand-over with this number is the last one.
    HandingOver(u64),
}

impl FileReplica {
    /// Creates the machine of a process that has just started. Its first sweep finds the files on the disk. A log
    /// may expire when it is older than `log_retention`.
    #[must_use]
    pub fn new(node: NodeId, zone: Option<String>, log_retention: Duration, now: Nanos) -> Self {
        Self {
            knowledge: Knowledge::new(node, zone),
            activities: FileActivities::default(),
            timetable: Timetable::new(log_retention, now),
            awaited_copies: BTreeMap::new(),
            progress: 0,
            shutdown: None,
        }
    }

    /// Handles an input, and starts the work that is due.
    pub fn step(&mut self, now: Nanos, environment: &dyn Environment, input: Input, effects: &mut Vec<Effect>) {
        self.handle(now, environment, input, effects);
        // The end of one activity may make further work due, so repeat until all activities wait.
        loop {
            self.start_due_work(now, environment, effects);
            let ended = self.activities.run(&mut self.knowledge.context(now, environment, effects));
            if ended.is_empty() {
                return;
            }
            ended.into_iter().for_each(|(activity, response)| self.finish(now, activity, response, effects));
        }
    }

    /// Returns the time at which the machine needs [`Input::Tick`].
    #[must_use]
    pub fn next_deadline(&self) -> Nanos {
        let stall_checks = self.awaited_copies.values().map(|check| check.due);
        stall_checks.fold(self.activities.next_deadline().min(self.timetable.next_deadline()), Nanos::min)
    }

    fn handle(&mut self, now: Nanos, environment: &dyn Environment, input: Input, effects: &mut Vec<Effect>) {
        let cx = &mut self.knowledge.context(now, environment, effects);
        match input {
            Input::Tick => {}
            Input::Response { request, response } => {
                if let Response::Voters(facts) = &response {
                    cx.voters.update(facts, now);
                }
                self.activities.deliver(request, response);
            }
            // An attempt or an upload has left new files. The call is answered when they have partners.
            Input::Written { call, files, failed_log } => {
                self.activities.start(FileActivity::NewFiles(call), NewFiles::new(files, failed_log, cx));
                self.awaited_copies.insert(call, StallCheck { due: now + STALL_TIMEOUT, progress: self.progress });
            }
            // A node asks which of these files this node has, or has just sent one.
            Input::Have { call, caller, files, intent } => {
                self.activities.start(FileActivity::Call(call), FileConfirmation::new(caller, files, intent));
            }
            // A transfer has advanced.
            Input::Progressed => self.progress += 1,
            Input::Verified { file, is_intact } => cx.note_verified(file, is_intact),
            Input::Deleted(id) => cx.ledger.forget(id),
            // A reader has found an output nowhere. `suspects` are the tasks whose outputs may be lost, and are
            // unrelated to the scheduler's suspects.
            Input::Missed(task) => cx.suspects.add(task),
            // An output or a copy lacks disk space.
            Input::Shortage => self.timetable.note_shortage(),
            // This node has begun to store the replicated log, so it needs the list of erased tasks immediately.
            Input::JoinedLog => self.timetable.bring_forward(Routine::Erasure, now),
            Input::OrderPass { pass, round } => cx.passes.get_mut(pass).order_round(round),
            Input::SweepAll { call } => self.activities.start(FileActivity::Call(call), procedures::sweep_all(cx)),
            // A shutdown has two hand-overs: one while the attempts end, and a last one after `FinishShutdown`.
            Input::BeginShutdown => {
                cx.departure.is_shutting_down = true;
                cx.passes.get_mut(MaintenancePass::HandOver).order();
            }
            Input::FinishShutdown { call } => {
                self.shutdown = Some((call, ShutdownStage::SeekingVoter));
                // The last probe looks for another voter that stays in the cluster.
                self.activities.start(FileActivity::LastProbe, LastProbe);
            }
        }
    }

    fn start_due_work(&mut self, now: Nanos, environment: &dyn Environment, effects: &mut Vec<Effect>) {
        self.release_stalled_calls(now, effects);
        self.advance_shutdown(effects);
        let cx = &mut self.knowledge.context(now, environment, effects);
        while let Some(routine) = self.timetable.take_due(now) {
            self.activities.start_boxed(FileActivity::Routine(routine), routine.procedure(cx));
        }
        for pass in MaintenancePass::ALL {
            if cx.passes.get_mut(pass).begin() {
                self.activities.start_boxed(FileActivity::Pass(pass), procedures::for_pass(pass, cx));
            }
        }
    }

    /// Passes the result of an activity that has ended to the timetable, the pass or the call that waits for it.
    fn finish(&mut self, now: Nanos, activity: FileActivity, response: Response, effects: &mut Vec<Effect>) {
        match activity {
            FileActivity::Routine(routine) => self.timetable.finish(routine, response.is_success(), now),
            FileActivity::Pass(pass) => {
                self.knowledge.passes.get_mut(pass).end(response.into_failure());
                effects.push(Effect::PassEnded);
            }
            FileActivity::Call(call) => effects.push(Effect::Reply { call, response }),
            FileActivity::NewFiles(call) => {
                // If the transfers have stalled, `release_stalled_calls` has already replied.
                if self.awaited_copies.remove(&call).is_some() {
                    effects.push(Effect::Reply { call, response });
                }
            }
            FileActivity::LastProbe => match self.shutdown.take() {
                Some((call, _)) if response.is_success() => {
                    self.shutdown = Some((call, ShutdownStage::AwaitingNewFiles));
                }
                Some((call, _)) => effects.push(Effect::Reply { call, response }),
                None => {}
            },
            FileActivity::Transfer(_) => unreachable!("the activity that has ordered a transfer gets its result"),
        }
    }

    /// Lets an outcome be reported without its copies if no transfer advances. The transfers continue (O1).
    fn release_stalled_calls(&mut self, now: Nanos, effects: &mut Vec<Effect>) {
        self.awaited_copies.retain(|&call, check| {
            // If a transfer has advanced since the last check, the call waits for another period.
            if check.due <= now && check.progress != self.progress {
                *check = StallCheck { due: now + STALL_TIMEOUT, progress: self.progress };
            }
            if check.due <= now {
                effects.push(Effect::Reply { call, response: Response::Failed("no transfer advances".into()) });
            }
            check.due > now
        });
    }

    /// Moves a shutdown to its next stage. The last hand-over of files begins only after the files of all ended
    /// attempts are known, so that it covers them.
    fn advance_shutdown(&mut self, effects: &mut Vec<Effect>) {
        let awaits_new_files = self.shutdown.is_some() && self.has_new_files();
        let hand_overs = self.knowledge.passes.get_mut(MaintenancePass::HandOver);
        match self.shutdown {
            Some((call, ShutdownStage::AwaitingNewFiles)) if !awaits_new_files => {
                self.shutdown = Some((call, ShutdownStage::HandingOver(hand_overs.order())));
            }
            Some((call, ShutdownStage::HandingOver(number))) => {
                // `obstacle` is the reason why some files could not be handed over.
                if let Some(backlog) = hand_overs.result(number) {
                    let response = backlog.obstacle.clone().map_or(Response::Done, Response::Failed);
                    effects.push(Effect::Reply { call, response });
                    self.shutdown = None;
                }
            }
            _ => {}
        }
    }

    /// Decides if this node takes a part of a file from another node. After the last part, the driver gives
    /// [`Input::Have`] for the file.
    ///
    /// # Errors
    ///
    /// The reason for a refusal, as the sender shall read it.
    pub fn admit(&self, environment: &dyn Environment, file: FileRef) -> Result<(), String> {
        procedures::admit(&self.knowledge, environment, file)
    }

    /// Returns true if the driver must delete a file before it writes another copy of it. Only a file that is known to
    /// be damaged is ever replaced. The machine forgets the file, so only one writer deletes it.
    pub fn discard_if_damaged(&mut self, id: FileId) -> bool {
        let is_damaged = self.is_damaged(id);
        if is_damaged {
            self.knowledge.ledger.forget(id);
        }
        is_damaged
    }

    /// Returns the result of an ordered pass, or its progress while it has not ended.
    #[must_use]
    pub fn backlog(&self, pass: MaintenancePass, round: u64) -> Backlog {
        self.knowledge.passes.get(pass).backlog(round)
    }

    /// Returns the length and the hash of a file that this node must keep.
    #[must_use]
    pub fn needed_file(&self, id: FileId) -> Option<FileRef> {
        self.knowledge.ledger.file(id)
    }

    /// Returns true if a file on this disk does not match its hash.
    #[must_use]
    pub fn is_damaged(&self, id: FileId) -> bool {
        self.knowledge.ledger.is_damaged(id)
    }

    /// Returns true if a file is needed and has no second location.
    #[must_use]
    pub fn lacks_partner(&self, id: FileId) -> bool {
        self.knowledge.ledger.lacks_partner(id, Intent::Pair)
    }

    /// Returns true if this process is the second location of a file.
    #[must_use]
    pub fn is_partner(&self, id: FileId, process: PeerProcess) -> bool {
        self.knowledge.ledger.partner(id) == Some(ledger::Partner::Node(process))
    }

    /// Returns true if a transfer of this file is running or waits for its turn.
    #[must_use]
    pub fn is_transferring(&self, id: FileId) -> bool {
        self.activities.is_transferring(id)
    }

    /// Returns true if the files of an ended attempt or of an upload are still being copied.
    #[must_use]
    pub fn has_new_files(&self) -> bool {
        self.activities.any(|activity| matches!(activity, FileActivity::NewFiles(_)))
    }

    /// Returns true if this node is shutting down or was removed from the cluster.
    #[must_use]
    pub fn is_leaving(&self, environment: &dyn Environment) -> bool {
        self.knowledge.departure.is_leaving(environment)
    }

    /// Returns the number of needed outputs that only this node has. A new one counts after its first failed copy.
    #[must_use]
    pub fn sole_outputs(&self, now: Nanos) -> usize {
        self.knowledge.ledger.sole_outputs(now)
    }

    /// Returns the number of needed outputs that would be unavailable if this node stopped now. Unlike
    /// [`Self::sole_outputs`], it counts a new output immediately.
    #[must_use]
    pub fn outputs_without_partner(&self, now: Nanos) -> usize {
        self.sole_outputs(now + SOLE_AFTER)
    }

    /// Returns the losses that this node has confirmed, if there are any.
    #[must_use]
    pub fn lost_outputs(&self) -> Option<LostOutputs> {
        self.knowledge.suspects.lost_outputs()
    }

    /// Returns true if this node has confirmed that the output of a task is lost.
    #[must_use]
    pub fn has_lost(&self, task: TaskId) -> bool {
        self.knowledge.suspects.is_confirmed(task)
    }

    /// Returns true if this node's store is probably not shared: for a long time, the other voters have not seen the
    /// files that this node has put there.
    #[must_use]
    pub fn is_store_unshared(&self, now: Nanos) -> bool {
        self.knowledge.unseen_since.is_some_and(|since| now.since(since) >= UNSHARED_AFTER)
    }
}

/// The length above which a file is large, in bytes. A node sends few large files at a time, and leaves the check of
/// their hashes to their readers.
pub const LARGE_FILE: u64 = 16 << 20;

/// Maximum number of files in one request to another node.
pub const BATCH: usize = 100;

/// Time without any progress after which an outcome is reported without its copies.
const STALL_TIMEOUT: Duration = Duration::from_secs(10);

/// Time after which a store counts as not shared. NFS may hide a new file from other machines for so long.
const UNSHARED_AFTER: Duration = Duration::from_mins(1);
