//! The requests that a node sends to other nodes and to the store, to give them files or to ask which they have.
//!
//! Suppose that a command has left a large output on this node. The state machine for files decides that a voter should
//! get a copy, and emits the request `Put`. `Files`, the service around that state machine, carries it out with `put`.
//! Likewise, `have`, `probe` and `upload` carry out the requests of those names. Here, *upload* means to put any file
//! into the output store.
//!
//! A request to a node has an `Intent`: `Look` only counts copies, `Pair` asks the other node to be the second location
//! of the files, and `Leave` hands them over.
//!
//! During a transfer, `Input::Progressed` tells the state machine that the transfer has not stalled. After a failure,
//! `verify` checks the local file against its hash, in case the fault lies here.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use futures_util::StreamExt as _;
use futures_util::stream::iter;
use tenure_actors::links::cluster::{FileAnswer, FileQuestion, PUT_MAX};
use tenure_protocol::files::{FileCaller, FileLocation, FileRef, Input, Intent};
use tenure_protocol::{Incarnation, NodeId};
use tokio::time::{sleep, timeout};

use super::store::Store;
use super::{CONCURRENT_NODES, Files};

impl Files {
    /// Asks a node which of these files it has. This node can be asked only with [`Intent::Look`].
    pub(super) async fn have(
        &self,
        node: NodeId,
        files: Vec<FileRef>,
        intent: Intent,
    ) -> Result<Vec<FileLocation>, String> {
        if node == self.peers.me {
            // Ask the local state machine directly. The caller is only a placeholder, because a look pairs no files.
            let caller = FileCaller { node, incarnation: Incarnation(0), is_member: true };
            return self.confirm(caller, files, Intent::Look).await;
        }
        let count = files.len();
        match self.peers.ask(node, &FileQuestion::Have { files, intent }).await? {
            FileAnswer::Held(locations) if locations.len() == count => Ok(locations),
            other => Err(self.peers.refusal(node, other)),
        }
    }

    /// Returns the nodes that respond and are not leaving. It offers each node an empty list of files, which a leaving
    /// node refuses.
    pub(super) async fn probe(&self, nodes: Vec<NodeId>, stops_at_first: bool) -> BTreeSet<NodeId> {
        let probe = |node| async move { self.have(node, Vec::new(), Intent::Pair).await.is_ok().then_some(node) };
        let probes = Vec::from_iter(nodes.into_iter().map(probe));
        let (mut responses, mut staying) = (iter(probes).buffer_unordered(CONCURRENT_NODES), BTreeSet::new());
        while let Some(node) = responses.next().await {
            staying.extend(node);
            if stops_at_first && !staying.is_empty() {
                break;
            }
        }
        staying
    }

    /// Sends a file to a voter, part by part. `age` is the time since the file was written.
    pub(super) async fn put(
        &self,
        voter: NodeId,
        file: FileRef,
        age: Duration,
        intent: Intent,
    ) -> Result<FileLocation, String> {
        let (mut offset, mut last_progress) = (0_u64, Instant::now());
        loop {
            let part = self.on_disk(move |disk| disk.read(file.id, offset, PUT_MAX)).await;
            let part = part.map_err(|error| format!("cannot read {}: {error}", file.id))?;
            let end = offset + part.len() as u64;
            let is_last = part.is_empty() || end >= file.bytes;
            let answer = self.peers.ask(voter, &FileQuestion::Put { file, age, intent, offset, part }).await?;
            self.step(Input::Progressed);
            // `Taken` acknowledges a part, and `Held` says that the voter has the whole file.
            match answer {
                FileAnswer::Held(locations) if locations.len() == 1 => return Ok(locations[0]),
                FileAnswer::Taken if !is_last => (offset, last_progress) = (end, Instant::now()),
                FileAnswer::Busy if last_progress.elapsed() < BUSY_MAX => sleep(BUSY_PAUSE).await,
                other => {
                    // The voter checks the hash with the last part, so the fault may be on this disk.
                    if is_last {
                        let _ = self.verify(file).await;
                    }
                    return Err(self.peers.refusal(voter, other));
                }
            }
        }
    }

    /// Puts a file into the store, unless it is there.
    pub(super) async fn upload(&self, store: &Store, file: FileRef) -> Result<(), String> {
        let mut upload = Box::pin(async {
            if store.has_own_copy(self.cluster(), file).await == Ok(true) {
                return Ok(());
            }
            let local = self.on_disk(move |disk| disk.find(file.id)).await;
            let path = local.ok_or_else(|| format!("{} is not on the disk", file.id))?.path;
            let stored = store.put(self.cluster(), file, path).await;
            if stored.is_err() && store.fault().is_none() {
                // The store works, so the fault is on this disk. If the file is damaged, it is not retried.
                let _ = self.verify(file).await;
            }
            stored.map_err(|fault| format!("the store cannot be used ({})", fault.as_str()))
        });
        loop {
            // The store has its own timeouts, so an upload that is still running counts as progress.
            self.step(Input::Progressed);
            if let Ok(stored) = timeout(UPLOAD_TICK, &mut upload).await {
                return stored;
            }
        }
    }
}

/// Time for which a part is resent to a busy voter.
const BUSY_MAX: Duration = Duration::from_secs(30);

/// Delay before a part is resent to a busy voter.
const BUSY_PAUSE: Duration = Duration::from_millis(50);

/// Interval at which an upload counts as progress.
const UPLOAD_TICK: Duration = Duration::from_secs(1);
