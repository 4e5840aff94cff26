//! The handlers for other nodes' requests about files. The state machine decides which files this node accepts and
//! confirms.
//!
//! Suppose that a command on node A has written a large output. A sends it to this node part by part (`answer_put`), so
//! that the file survives the loss of A. This node is then A's *partner* for that file. Nodes also ask which of their
//! files this node has (`answer_have`).
//!
//! Both requests state an `Intent`: `Look` only counts copies, `Pair` makes the two nodes partners, and `Leave` comes
//! from a node that hands over its files, which then get more disk space. A caller with `is_member` knows the cluster's
//! secret, and is trusted. Any other caller is a worker that has joined with a token.
//!
//! The state machine is the one in `tenure_protocol::files`. `self.machine()` gives direct access to it, `self.step`
//! sends it an input, and `self.call` sends an input and waits for the response.
//!
//! # Invariants
//!
//! * A worker that has joined with a token can send and query only the files of its own attempts. These files get only
//!   the disk space of ordinary copies, even when the worker is leaving.

use std::collections::BTreeSet;
use std::io::ErrorKind;
use std::time::Duration;

use bytes::Bytes;
use tenure_actors::links::cluster::{FileAnswer, FileQuestion};
use tenure_actors::task_history::HistoryRequest;
use tenure_protocol::Attempt;
use tenure_protocol::files::{BATCH, FileCaller, FileLocation, FileRef, Input, Intent, Response};
use tokio::time::timeout;

use super::{Files, records};

impl Files {
    /// Responds to another node. `Put` brings a part of a file, `Have` asks where this node has some files, `Read` asks
    /// for a part, and `Tend` starts or polls a maintenance pass.
    pub(super) async fn answer(&self, caller: FileCaller, question: FileQuestion) -> FileAnswer {
        let answer = match question {
            FileQuestion::Put { file, age, intent, offset, part } => {
                self.answer_put(caller, file, age, intent, (offset, part)).await
            }
            FileQuestion::Have { files, intent } => self.answer_have(caller, files, intent).await.map(FileAnswer::Held),
            FileQuestion::Read { file, offset } => {
                self.read_here(file, offset).await.map(|part| part.map_or(FileAnswer::NoFile, FileAnswer::Part))
            }
            FileQuestion::Tend { chore, round } => Ok(FileAnswer::Backlog(self.poll_own_pass(chore, round).await)),
            FileQuestion::History(HistoryRequest::Fill) if self.is_leaving() => Err("it is shutting down".into()),
            FileQuestion::History(request) => Ok(FileAnswer::History(self.history.answer(caller.node, request).await)),
        };
        answer.unwrap_or_else(FileAnswer::Refused)
    }

    /// Asks the machine where this node has each of these files.
    pub(super) async fn confirm(
        &self,
        caller: FileCaller,
        files: Vec<FileRef>,
        intent: Intent,
    ) -> Result<Vec<FileLocation>, String> {
        match self.call(|call| Input::Have { call, caller, files, intent }).await {
            Response::Locations(locations) => Ok(locations),
            refusal => Err(refusal.into_failure().expect("the machine names the locations, or refuses")),
        }
    }

    /// Stores one part of a file. The response is `Taken` if more parts must follow, and `Held` after the last one.
    async fn answer_put(
        &self,
        caller: FileCaller,
        file: FileRef,
        age: Duration,
        intent: Intent,
        (offset, part): (u64, Bytes),
    ) -> Result<FileAnswer, String> {
        // The state machine may refuse the file, for example because this node is leaving.
        self.machine().admit(self, file)?;
        if !self.foreign_attempts(caller, &[file]).await?.is_empty() {
            return Err(format!("the attempt {} has not run on the sender", file.id.attempt));
        }

        // Only a limited number of parts are written concurrently.
        let Ok(permit) = timeout(DISK_WAIT, self.incoming_writes.acquire()).await else {
            return Ok(FileAnswer::Busy);
        };
        self.delete_if_damaged(file.id).await.map_err(|error| format!("cannot replace {}: {error}", file.id))?;
        // A worker with a token must not get the larger disk space of `Leave`, so its files are stored as for `Pair`.
        let storage_intent = if caller.is_member { intent } else { Intent::Pair };
        let received =
            self.on_disk(move |disk| disk.receive(caller.node, file, age, storage_intent, offset, &part)).await;
        drop(permit);

        match received {
            // `receive` returns true when the file is complete.
            Ok(false) => Ok(FileAnswer::Taken),
            Ok(true) => self.confirm(caller, vec![file], intent).await.map(FileAnswer::Held),
            Err(error) if error.kind() == ErrorKind::WouldBlock => Ok(FileAnswer::Busy),
            Err(error) if error.kind() == ErrorKind::StorageFull => {
                self.step(Input::Shortage);
                Err("its disk has no space for copies".into())
            }
            Err(error) => Err(format!("cannot write {}: {error}", file.id)),
        }
    }

    /// Returns the location of each of these files at this node, in the same order.
    async fn answer_have(
        &self,
        caller: FileCaller,
        files: Vec<FileRef>,
        intent: Intent,
    ) -> Result<Vec<FileLocation>, String> {
        if files.len() > BATCH {
            return Err(format!("a question may name {BATCH} files, not {}", files.len()));
        }
        let foreign = self.foreign_attempts(caller, &files).await?;
        let is_permitted = |file: &FileRef| !foreign.contains(&file.id.attempt);
        let permitted = Vec::from_iter(files.iter().copied().filter(is_permitted));
        let mut locations = self.confirm(caller, permitted, intent).await?.into_iter();
        // The response has one location for each file in the request. A file that the caller may not access gets `No`.
        let location = |file| if is_permitted(file) { locations.next() } else { None }.unwrap_or(FileLocation::No);
        Ok(files.iter().map(location).collect())
    }

    /// Returns the attempts among these files that the caller may not access. A member may access all attempts, and a
    /// caller that is already the partner for a file has proved its permission before.
    async fn foreign_attempts(&self, caller: FileCaller, files: &[FileRef]) -> Result<BTreeSet<Attempt>, String> {
        if caller.is_member {
            return Ok(BTreeSet::new());
        }
        let unproved = files.iter().filter(|file| !self.machine().is_partner(file.id, caller.process()));
        let attempts = BTreeSet::from_iter(unproved.map(|file| file.id.attempt));
        Box::pin(records::foreign_attempts(&self.peers.client, caller.node, attempts))
            .await
            .map_err(|error| error.to_string())
    }
}

/// Time for which a part waits for the disk before the node responds with `Busy`.
const DISK_WAIT: Duration = Duration::from_secs(1);
