//! The answers of a node on the exchange of files, above all to nodes that look for a partner.
//!
//! # Invariants
//!
//! * A leaving node is no partner: it takes no file and confirms none (O3).
//! * A worker that has joined with a token sends, and learns of, only the files of its own attempts. They get only the
//!   room of ordinary copies, also when it leaves.
//! * Only a file that this node has found to be damaged is replaced.

use std::collections::BTreeSet;
use std::io::ErrorKind;
use std::time::{Duration, Instant};

use actors::links::cluster::{Caller, FileAnswer, FileKind, FileLocation, FileQuestion, FileRef, Intent};
use actors::task_history::HistoryRequest;
use bytes::Bytes;
use protocol::Attempt;
use protocol::effects::Part;
use sdk::handler::outputs::OutputStore;
use tokio::sync::{Notify, Semaphore};
use tokio::time::{timeout, timeout_at};

use super::ledger::Partner;
use super::{BATCH, COPY_MAX, DISK_CALLS_MAX, Files, at_most, records};

/// The state of the transfers from other nodes.
pub(super) struct Incoming {
    /// The parts that wait for the disk. They leave threads for readers.
    writes: Semaphore,
    /// Notified when a copy lacks room.
    pub(super) shortage: Notify,
}

impl Default for Incoming {
    fn default() -> Self {
        Self { writes: Semaphore::new(DISK_CALLS_MAX / 2), shortage: Notify::new() }
    }
}

impl Files {
    /// Answers another node.
    pub(super) async fn answer(&self, caller: Caller, question: FileQuestion) -> FileAnswer {
        let answer = match question {
            FileQuestion::Put { file, age, intent, offset, part } => {
                self.answer_put(caller, file, age, intent, (offset, part)).await
            }
            FileQuestion::Have { files, intent } => {
                self.answer_have(caller, &files, intent).await.map(FileAnswer::Held)
            }
            FileQuestion::Read { file, offset } => {
                self.read_here(file, offset).await.map(|part| part.map_or(FileAnswer::NoFile, FileAnswer::Part))
            }
            FileQuestion::Tend { chore, round } => Ok(FileAnswer::Backlog(self.chores.of(chore).poll(round).await)),
            FileQuestion::History(HistoryRequest::Fill) if self.is_leaving() => Err(LEAVING.into()),
            FileQuestion::History(request) => Ok(FileAnswer::History(self.history.answer(caller.node, request).await)),
        };
        answer.unwrap_or_else(FileAnswer::Refused)
    }

    async fn answer_put(
        &self,
        caller: Caller,
        file: FileRef,
        age: Duration,
        intent: Intent,
        (offset, part): (u64, Bytes),
    ) -> Result<FileAnswer, String> {
        self.admit(file, intent)?;
        if !self.foreign_attempts(caller, &[file]).await?.is_empty() {
            return Err(format!("the attempt {} has not run on the sender", file.id.attempt));
        }
        let Ok(_write) = timeout(TURN_TIMEOUT, self.incoming.writes.acquire()).await else {
            return Ok(FileAnswer::Busy);
        };
        if self.ledger().is_damaged(file.id) {
            self.delete(vec![file.id]).await.map_err(|error| format!("cannot replace {}: {error}", file.id))?;
        }
        let granted = if caller.is_member { intent } else { Intent::Pair };
        let receive = move |disk: &OutputStore| match disk.receive(caller.node, file, age, granted, offset, &part) {
            Ok(true) if granted != intent => disk.sync(&[file.id]).map(|()| true),
            received => received,
        };
        match self.on_disk(receive).await {
            Ok(false) => Ok(FileAnswer::Taken),
            Ok(true) => self.note_shared(caller, file, intent).map(|()| FileAnswer::Held(vec![FileLocation::Here])),
            Err(error) if error.kind() == ErrorKind::WouldBlock => Ok(FileAnswer::Busy),
            Err(error) if error.kind() == ErrorKind::StorageFull => {
                self.incoming.shortage.notify_one();
                Err("its disk has no space for copies".into())
            }
            Err(error) => Err(format!("cannot write {}: {error}", file.id)),
        }
    }

    /// Returns the reason why this node does not take a file, if there is one.
    fn admit(&self, file: FileRef, intent: Intent) -> Result<(), String> {
        let limit = match file.id.kind {
            FileKind::Log => LOG_MAX,
            FileKind::Upload => u64::MAX,
            _ if intent == Intent::Leave || self.store_for(file).is_some() => u64::MAX,
            _ => COPY_MAX,
        };
        if self.is_leaving() {
            Err(LEAVING.into())
        } else if self.part() == Part::Outside {
            Err("it is not a voter".into())
        } else if self.erasures.contains(file.id.attempt.task) {
            Err(format!("{} is erased", file.id.attempt.task))
        } else if file.bytes > limit {
            Err(format!("{} has {} bytes, and a copy may have {limit}", file.id, file.bytes))
        } else {
            Ok(())
        }
    }

    async fn answer_have(
        &self,
        caller: Caller,
        files: &[FileRef],
        intent: Intent,
    ) -> Result<Vec<FileLocation>, String> {
        if files.len() > BATCH {
            return Err(format!("a question may name {BATCH} files, not {}", files.len()));
        }
        if intent != Intent::Look && self.is_leaving() {
            return Err(LEAVING.into());
        }
        let foreign = self.foreign_attempts(caller, files).await?;
        let (mut answers, mut shared) = (self.held(files, intent).await, Vec::new());
        for (file, held) in files.iter().zip(&mut answers) {
            if foreign.contains(&file.id.attempt) {
                *held = FileLocation::No;
            } else if *held == FileLocation::Here && intent != Intent::Look {
                self.note_shared(caller, *file, intent)?;
                shared.push(file.id);
            }
        }
        if intent == Intent::Leave {
            self.on_disk(move |disk| disk.sync(&shared))
                .await
                .map_err(|error| format!("cannot sync files: {error}"))?;
        }
        Ok(answers)
    }

    /// Returns the place of each file. The disk comes first: a file stays there until another voter has seen it in the
    /// store, so this node never vouches for its own upload.
    pub(super) async fn held(&self, files: &[FileRef], intent: Intent) -> Vec<FileLocation> {
        let ids = Vec::from_iter(files.iter().map(|file| file.id));
        let measure = move |disk: &OutputStore| Vec::from_iter(ids.into_iter().map(|id| Some(disk.find(id)?.bytes)));
        let lengths = self.on_disk(measure).await;
        let deadline = Instant::now() + STORE_TIMEOUT;
        let places = Vec::from_iter(
            files.iter().zip(lengths).map(|(file, length)| self.place_of(*file, length, intent, deadline)),
        );
        at_most(LOOKUPS_AT_ONCE, places).await
    }

    async fn place_of(
        &self,
        file: FileRef,
        length_on_disk: Option<u64>,
        intent: Intent,
        deadline: Instant,
    ) -> FileLocation {
        if length_on_disk == Some(file.bytes) {
            let ledger = self.ledger();
            if !ledger.is_damaged(file.id) && ledger.file(file.id).is_none_or(|known| known == file) {
                return if ledger.is_stored(file.id) { FileLocation::Stored } else { FileLocation::Here };
            }
        }
        let Some(store) = self.store.as_ref().filter(|_| file.id.kind != FileKind::Log) else {
            return FileLocation::No;
        };
        let cluster = self.cluster();
        let lookup = async {
            if intent == Intent::Look { store.has(cluster, file).await } else { store.keeps(cluster, file).await }
        };
        let found = timeout_at(deadline.into(), Box::pin(lookup)).await;
        if matches!(found, Ok(Ok(true))) { FileLocation::Stored } else { FileLocation::No }
    }

    /// Notes that both the caller and this node have a file. Fails if this node has begun to leave meanwhile, because its
    /// last transfers may miss the file.
    fn note_shared(&self, caller: Caller, file: FileRef, intent: Intent) -> Result<(), String> {
        let (mut ledger, partner, now) =
            (self.ledger(), Partner::Node(caller.node, caller.incarnation), Instant::now());
        ledger.enter(file, now);
        match intent {
            Intent::Pair => ledger.pair(file.id, partner, intent),
            Intent::Leave | Intent::Look => ledger.unpair(file.id, partner, now),
        }
        if self.store_for(file).is_some() {
            ledger.schedule(file.id, now, Duration::ZERO);
        }
        if self.is_leaving() { Err(LEAVING.into()) } else { Ok(()) }
    }

    /// Returns the attempts of those files that the caller has no right to. A partner has proved its right before.
    async fn foreign_attempts(&self, caller: Caller, files: &[FileRef]) -> Result<BTreeSet<Attempt>, String> {
        if caller.is_member {
            return Ok(BTreeSet::new());
        }
        let partner = Some(Partner::Node(caller.node, caller.incarnation));
        let unproved = BTreeSet::from_iter(
            files.iter().filter(|file| self.ledger().partner(file.id) != partner).map(|file| file.id.attempt),
        );
        Box::pin(records::foreign(&self.peers.client, caller.node, unproved)).await.map_err(|error| error.to_string())
    }
}

const LEAVING: &str = "it is shutting down";

/// Maximum length of the file with the end of a log, in bytes. It begins with the position of that end.
const LOG_MAX: u64 = (256 << 10) + 8;

/// Time for which a part waits for the disk, before its sender learns that this node is busy.
const TURN_TIMEOUT: Duration = Duration::from_secs(1);

/// Time in which the store must show the files of one question. The caller waits for five seconds.
const STORE_TIMEOUT: Duration = Duration::from_secs(3);

/// Maximum number of files that one question looks up in the store at a time.
const LOOKUPS_AT_ONCE: usize = 16;
