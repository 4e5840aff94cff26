//! The requests of the state machine, carried out on the disk, in the store, at other nodes and in the cluster.
//!
//! The machine (`tenure_protocol::files`) performs no I/O. It emits a `Request`, whose variants are documented there,
//! and `driver` calls `perform` and gives the response back to the machine.
//!
//! For example, to copy an output to a voter, the machine emits `Have`, which asks the voter if it has the file, and
//! then `Put`, which sends it. `perform` is one large `match`, whose arms are grouped by the place that they reach:
//!
//! * This node's disk, which the type `OutputStore` represents in spite of its name. `on_disk` runs a closure with it
//!   on a thread that may block.
//! * Other nodes.
//! * The output store (`Store`), a shared directory or a bucket, whose files are called *objects*.
//! * The replicated state and the task history.
//!
//! What an attempt has printed is kept in two forms. Its *whole log* is in `self.logs`, where `tasks(age)` lists the
//! tasks that do not run here and whose whole log is at least that old. For a failed attempt, the end of its log is
//! also kept as a separate file, which is copied like an output.

use std::time::Duration;

use tenure_protocol::client::Consistency;
use tenure_protocol::erasure::{Erasures, TaskSet};
use tenure_protocol::files::{DiskFile, FileId, FileKind, FileRef, OutputDir, Request, Response};
use tenure_protocol::{Attempt, ClusterTime, TaskId};
use tenure_sdk::client::{Client, ClientInternals as _};
use tenure_sdk::handler::outputs::{LocalFile, OutputStore};
use tenure_state::Query;
use tokio::time::{Instant, timeout_at};

use super::store::Store;
use super::{Files, join_limited, records};

impl Files {
    /// Performs a request, and returns its response or the reason for its failure.
    pub(super) async fn perform(&self, request: Request) -> Result<Response, String> {
        let (client, logs) = (&self.peers.client, || self.logs.clone());
        Ok(match request {
            // Requests for this node's disk.
            Request::List { must_be_complete } => {
                let files = if must_be_complete { self.list_all().await? } else { self.list_readable().await };
                Response::Files(files.iter().map(describe).collect())
            }
            Request::Find(ids) => {
                Response::Files(self.for_each_file(ids, |disk, id| Some(describe(&disk.find(id)?))).await)
            }
            Request::Hash(ids) => Response::Hashes(self.for_each_file(ids, |disk, id| disk.hash(id).ok()).await),
            Request::Change { moves, deletions } => self.change_disk(moves, deletions).await.into(),
            Request::Sync(ids) => self
                .on_disk(move |disk| disk.sync(&ids))
                .await
                .map_err(|why| format!("cannot sync files: {why}"))
                .into(),
            Request::KeepLog(attempt) => Response::Hashes(Vec::from_iter(self.keep_log(attempt).await)),
            Request::IsDiskShort => Response::Answer(self.on_disk(OutputStore::is_short).await),
            Request::HasAnyData => {
                let logs = logs();
                Response::Answer(
                    self.has_files().await || self.on_disk(move |_| !logs.tasks(Duration::ZERO).is_empty()).await,
                )
            }
            Request::ListOldLogs => self.expiring_logs().await,
            Request::DeleteWholeLogs(tasks) => {
                let logs = logs();
                self.on_disk(move |_| logs.remove(&tasks)).await;
                Response::Done
            }
            Request::Erase { tasks, time, includes_files } => {
                let erased = self.erase(tasks, time, includes_files).await;
                erased.inspect_err(|error| tracing::debug!("the files of erased tasks may remain: {error}")).into()
            }
            Request::AwaitArchiveErasure => self.archive.await_erasures().await.into(),

            // Requests to other nodes. `intent` tells the other node why this one asks: only to find the files, to keep
            // a second copy there, or because it leaves. `Probe` finds the nodes that respond and are not leaving.
            Request::Have { node, files, intent } => Response::Locations(self.have(node, files, intent).await?),
            Request::Put { node, file, age, intent } => {
                Response::Locations(vec![self.put(node, file, age, intent).await?])
            }
            Request::Probe { nodes, stops_at_first } => Response::Staying(self.probe(nodes, stops_at_first).await),
            Request::HandOverHistory => self.history.hand_over().await.into(),

            // Requests to the output store.
            Request::Upload(file) => self.upload(self.configured_store()?, file).await.into(),
            Request::FindInStore { files, in_any_cluster } => {
                self.find_in_store(self.configured_store()?, files, in_any_cluster).await
            }
            Request::ListObjects { listing, is_first } => {
                Response::Objects(self.configured_store()?.list_page(self.cluster(), listing, is_first).await?)
            }
            Request::DeleteObjects(objects) => self.configured_store()?.delete(self.cluster(), &objects).await.into(),

            // Reads of the replicated state and the task history.
            Request::ReadVoters(consistency) => {
                Response::Voters(self.peers.voter_facts(self.client(consistency)).await)
            }
            Request::ReadRecords { tasks, uploads } => {
                Response::Records(records::retention(client, &tasks, &uploads).await.map_err(|it| it.to_string())?)
            }
            Request::ReadResults(tasks) => {
                Response::Results(records::results(client, &tasks).await.map_err(|it| it.to_string())?)
            }
            Request::ReadErasures { after, consistency } => {
                Response::Erasures(self.erasures(after, consistency).await?)
            }
            Request::ListCommands { after } => {
                let page = records::finished_commands(&self.client(Consistency::Stale), after).await;
                page.map(|(tasks, next)| Response::Commands { tasks, next }).map_err(|it| it.to_string())?
            }
            Request::IsInHistory(task) => {
                // The history does not prolong the logs of a task with a chosen `keep`.
                let past = records::past_task(client, task).await.map_err(|it| it.to_string())?;
                Response::Answer(past.is_some_and(|past| !past.has_chosen_keep))
            }
        })
    }

    /// Returns true if this node has an output, the end of a log, or a part of the history.
    pub(super) async fn has_files(&self) -> bool {
        self.history.has_files() || self.on_disk(|disk| disk.list().next().is_some()).await
    }

    /// Lists the files on this node, and skips the directories that cannot be read.
    pub(super) async fn list_readable(&self) -> Vec<LocalFile> {
        self.on_disk(|disk| disk.list().collect()).await
    }

    /// Lists the files on this node, and fails if a directory cannot be read.
    async fn list_all(&self) -> Result<Vec<LocalFile>, String> {
        let listed = self.on_disk(OutputStore::list_all).await;
        listed.map_err(|error| format!("cannot list the stored outputs: {error}"))
    }

    /// Calls `read` for each file, and leaves out the files for which it returns `None`.
    async fn for_each_file<T: Send + 'static>(
        &self,
        ids: Vec<FileId>,
        read: fn(&OutputStore, FileId) -> Option<T>,
    ) -> Vec<T> {
        self.on_disk(move |disk| ids.into_iter().filter_map(|id| read(disk, id)).collect()).await
    }

    /// Makes as many of the changes as it can, and returns the last error.
    async fn change_disk(&self, moves: Vec<(FileId, OutputDir)>, deletions: Vec<FileId>) -> Result<(), String> {
        let failure = self.on_disk(move |disk| {
            let moved = moves.into_iter().map(|(id, dir)| disk.move_to(id, dir).map_err(|why| ("move", id, why)));
            let deleted = deletions.into_iter().map(|id| disk.delete(id).map_err(|why| ("remove", id, why)));
            moved.chain(deleted).fold(None, |last, result| result.err().or(last))
        });
        failure.await.map_or(Ok(()), |(verb, id, why)| Err(format!("cannot {verb} {id}: {why}")))
    }

    /// Writes the end of an attempt's log to a file of its own.
    async fn keep_log(&self, attempt: Attempt) -> Option<FileRef> {
        let tail = self.logs.tail(attempt).await?;
        let kept = self.on_disk(move |disk| disk.keep_log(attempt, &tail)).await;
        kept.inspect_err(|error| tracing::debug!(%attempt, %error, "the end of a log is not kept")).ok()
    }

    /// Removes erased tasks from the history. With `includes_files`, also deletes their logs and outputs, even if the
    /// history has failed.
    async fn erase(&self, tasks: TaskSet, time: ClusterTime, includes_files: bool) -> Result<(), String> {
        let history_result = self.history.erase(tasks.clone(), time).await;
        if includes_files {
            let (logs, erased) = (self.logs.clone(), tasks.clone());
            let is_erased = move |task: &TaskId| erased.contains(*task);
            self.on_disk(move |_| {
                logs.remove(&Vec::from_iter(logs.tasks(Duration::ZERO).into_iter().filter(is_erased)))
            })
            .await;
            // An unreadable directory fails the erasure, but the files in the other ones are deleted.
            let (files, failure) = match self.list_all().await {
                Ok(files) => (files, None),
                Err(failure) => (self.list_readable().await, Some(failure)),
            };
            let erased = files.into_iter().map(|file| file.id).filter(|id| tasks.contains(id.task()));
            self.change_disk(Vec::new(), erased.collect()).await?;
            failure.map_or(Ok(()), Err)?;
        }
        history_result
    }

    /// Reads the cluster's list of erased tasks.
    async fn erasures(&self, after: u64, consistency: Consistency) -> Result<Erasures, String> {
        let answer = self.client(consistency).read(Query::Erasures { after }).await.map_err(|it| it.to_string())?;
        Erasures::try_from(answer).map_err(|error| tenure_sdk::error::Error::from(error).to_string())
    }

    /// Looks for files in the output store. A lookup that has not succeeded within [`STORE_TIMEOUT`] proves nothing.
    /// With `in_any_cluster`, the directories of other clusters count, too, such as the one from before a restore.
    /// They never count for an upload, or new work would depend on a directory that the operator may delete.
    async fn find_in_store(&self, store: &Store, files: Vec<FileRef>, in_any_cluster: bool) -> Response {
        let (cluster, deadline) = (self.cluster(), Instant::now() + STORE_TIMEOUT);
        let look_up = |file: FileRef| async move {
            let in_any_cluster = in_any_cluster && file.id.kind != FileKind::Upload;
            let found = async {
                if in_any_cluster { store.has(cluster, file).await } else { store.has_own_copy(cluster, file).await }
            };
            (file, timeout_at(deadline, Box::pin(found)).await)
        };
        let lookups = Vec::from_iter(files.into_iter().map(look_up));
        let (mut found, mut unknown) = (Vec::new(), Vec::new());
        for (file, result) in join_limited(CONCURRENT_LOOKUPS, lookups).await {
            match result {
                Ok(Ok(true)) => found.push(file),
                Ok(Ok(false)) => {}
                Ok(Err(_)) | Err(_) => unknown.push(file),
            }
        }
        Response::InStore { found, unknown }
    }

    fn configured_store(&self) -> Result<&Store, String> {
        self.store.as_ref().ok_or_else(|| "this node has no store".into())
    }

    fn client(&self, consistency: Consistency) -> Client {
        let client = self.peers.client.clone();
        if consistency == Consistency::Stale { client.stale() } else { client }
    }
}

fn describe(&LocalFile { id, dir, bytes, age, .. }: &LocalFile) -> DiskFile {
    DiskFile { id, dir, bytes, age }
}

/// Timeout for finding the files of one request in the store. The requesting node waits for five seconds.
const STORE_TIMEOUT: Duration = Duration::from_secs(3);

/// Maximum number of files that one request looks up in the store concurrently.
const CONCURRENT_LOOKUPS: usize = 16;
