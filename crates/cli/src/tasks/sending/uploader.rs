//! Uploads the tar archives of the paths that the user has given with `--send`.
//!
//! These *archives* are unrelated to the archive of finished tasks. The client first *announces* the hashes of its
//! archives. The cluster responds with the hashes that it lacks, and keeps each announced archive for a *lease*, during
//! which the client can submit the tasks that need it.
//!
//! A `SentPath` is one of the user's paths, with the hash and the length of its archive. `ensure` announces the
//! archives, and calls `send` for each missing one. `send` repeats `transfer` after errors, and `transfer` sends the
//! archive part by part.
//!
//! # Invariants
//!
//! * Only an archive that the cluster lacks is transferred, and at most a few parts of it are in memory.
//! * When [`Uploader::ensure`] returns, the lease of each archive has at least half of its time left. That time is read
//!   from the wall clock, because the monotonic one stands still while the machine sleeps.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, HashMap};
use std::fs::File;
use std::io::{self, BufWriter, Write};
use std::os::unix::fs::FileExt as _;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use futures_util::stream::{self, StreamExt as _, TryStreamExt as _};
use sha2::{Digest as _, Sha256};
use tenure_api::client::Cluster;
use tenure_api::diagnostic::{Code, Diagnostic};
use tenure_api::tasks::uploads::{ANNOUNCE, SEND, UploadQuery};
use tenure_api::types::{NewUpload, NewUploads, UploadProgress};
use tenure_state::{Upload, UploadHash};
use tokio::sync::mpsc;
use tokio::time::sleep;

use super::packed::Packed;
use super::sent_path::{SentPath, unreadable};
use super::shown;
use crate::shell::output::Output;
use crate::shell::progress_line::ProgressLine;

/// The sender of the archives of one run.
pub(crate) struct Uploader {
    cluster: RefCell<Cluster>,
    owner: Option<String>,
    /// The archives that are already stored in a local file. Any other one is packed from its path while it is sent.
    packed: Packed,
    output: Output,
    /// The archives that the cluster has, each with the time of its last announcement.
    announced: RefCell<HashMap<UploadHash, SystemTime>>,
    line: RefCell<ProgressLine>,
    /// The length of all archives that the cluster has lacked so far.
    bytes_to_send: Cell<u64>,
    bytes_sent: Cell<u64>,
    has_warned: Cell<bool>,
}

/// A writer that passes parts to the async task that sends them. It blocks until that task has taken the previous part.
struct PartWriter(mpsc::Sender<Result<Bytes, Diagnostic>>);

impl Uploader {
    /// Creates an uploader whose archives count against the quota of the prefix to which the name `owner` belongs.
    pub(crate) fn new(cluster: Cluster, owner: Option<&str>, packed: Packed, output: &Output) -> Self {
        Self {
            cluster: RefCell::new(cluster.waiting(COPY_WAIT)),
            owner: owner.map(str::to_owned),
            packed,
            output: output.clone(),
            announced: RefCell::default(),
            line: RefCell::default(),
            bytes_to_send: Cell::new(0),
            bytes_sent: Cell::new(0),
            has_warned: Cell::new(false),
        }
    }

    /// Makes sure that the cluster has these archives, for tasks that are submitted next.
    pub(crate) async fn ensure(&self, paths: &[&SentPath]) -> Result<(), Diagnostic> {
        // Of the lines that send one archive, the first has the list of its files.
        let distinct = BTreeMap::from_iter(paths.iter().rev().map(|path| (path.sha256, *path)));
        let paths = Vec::from_iter(distinct.into_values());
        // One round is usually enough. But after a long transfer, or a sleep of this machine, the announcement may be
        // too old, and the round is repeated.
        for _ in 0..=RESTARTS_MAX {
            // Announce the archives that have no recent announcement.
            self.announced.borrow_mut().retain(|_, time| !is_older(*time, RENEW_INTERVAL));
            let mut unannounced = paths.clone();
            unannounced.retain(|path| !self.announced.borrow().contains_key(&path.sha256));
            let began = SystemTime::now();
            let missing = self.announce(&unannounced).await?;
            self.bytes_to_send.set(self.bytes_to_send.get() + missing.iter().map(|path| path.bytes).sum::<u64>());

            // Send the missing archives, and renew the leases of all archives meanwhile.
            let transfers = stream::iter(missing).map(|path| self.send(path)).buffer_unordered(TRANSFERS_MAX);
            tokio::select! {
                biased;
                sent = transfers.try_collect::<()>() => sent?,
                never = self.renew_regularly(&paths) => match never {},
            }
            self.announced.borrow_mut().extend(unannounced.iter().map(|path| (path.sha256, began)));
            if !is_older(began, RENEW_INTERVAL) {
                break;
            }
        }
        Ok(())
    }

    /// Announces archives, and returns those that the cluster lacks.
    async fn announce<'a>(&self, paths: &[&'a SentPath]) -> Result<Vec<&'a SentPath>, Diagnostic> {
        let mut missing = Vec::new();
        for batch in paths.chunks(Upload::MAX_PER_REQUEST) {
            let mut request = NewUploads::default();
            request.uploads = batch.iter().map(|path| NewUpload::new(path.hash(), path.bytes)).collect();
            request.owner.clone_from(&self.owner);
            let response = self.cluster().call(ANNOUNCE, (), &request).await?;
            missing.extend(batch.iter().filter(|path| response.missing.contains(&path.hash())));
        }
        Ok(missing)
    }

    async fn renew_regularly(&self, paths: &[&SentPath]) -> ! {
        loop {
            sleep(RENEW_INTERVAL).await;
            // If the cluster does not respond, the transfers report that.
            let _ = self.announce(paths).await;
        }
    }

    /// Transfers an archive. Begins again after a failover or a long pause, and at another node if one has no disk
    /// space.
    async fn send(&self, path: &SentPath) -> Result<(), Diagnostic> {
        let (mut cluster, mut restarts, mut full_nodes) = (self.cluster(), 0, 0);
        let progress = loop {
            let (began, mut offset) = (SystemTime::now(), 0);
            let error = match self.transfer(&cluster, path, &mut offset).await {
                Ok(progress) => break progress,
                Err(error) if error.code == Code::Usage => return Err(error),
                Err(error) => error,
            };
            // The next transfer begins at zero, so the progress bar goes back.
            self.bytes_sent.set(self.bytes_sent.get() - offset);
            let has_outlasted_lease = error.code.is_retryable() && is_older(began, Upload::LEASE);
            let is_disk_full = error.code == Code::DataFolder;
            // `Conflict` means that a part has reached a node that lacks the earlier parts.
            let must_begin_again = has_outlasted_lease || matches!(error.code, Code::Conflict | Code::NotFound);
            if is_disk_full && full_nodes < cluster.nodes().len() {
                // Try the addresses of the nodes one after the other.
                cluster = cluster.beginning_at(full_nodes);
                full_nodes += 1;
            } else if must_begin_again && restarts < RESTARTS_MAX {
                restarts += 1;
                // After `NotFound` or the end of the lease, the archive must be announced again.
                if error.code != Code::Conflict {
                    self.announce(&[path]).await?;
                }
            } else {
                return Err(error.cause(format!("`{}` was not sent", shown(path.source.path()))));
            }
        };
        // Later requests begin with the address that had disk space.
        self.cluster.replace(cluster);
        if progress.lacks_copy && !self.has_warned.replace(true) {
            self.output.warning("the sent files have only one copy, because no other voter has accepted them");
        }
        Ok(())
    }

    /// Sends the parts of an archive, counts their bytes in `offset`, and waits until the node has copied the archive
    /// to a second node. The error is a conflict if a request reaches a node that lacks the earlier parts.
    async fn transfer(
        &self,
        cluster: &Cluster,
        path: &SentPath,
        offset: &mut u64,
    ) -> Result<UploadProgress, Diagnostic> {
        let (source, mut parts) = (shown(path.source.path()), read_parts(path.clone(), self.packed.find(path)));
        let (transfer_id, mut hash) = (rand::random(), Sha256::new());
        while let Some(part) = parts.recv().await.transpose()? {
            let end = *offset + part.len() as u64;
            hash.update(&part);
            // The last part is held back if the content differs from the announced hash.
            if end >= path.bytes && UploadHash::from(hash.clone().finalize()) != path.sha256 {
                break;
            }
            let mut progress = send_part(cluster, path, (transfer_id, *offset), part).await?;
            // If the node reports the archive as complete, the remaining bytes count as sent.
            let end = if progress.is_complete { path.bytes } else { end };
            let previous_end = std::mem::replace(offset, end);
            self.count_sent(end - previous_end);
            if progress.is_complete {
                while progress.is_copying {
                    self.show(&format!("copying `{source}` to a second node"));
                    // An empty part at the end of the archive only asks for the progress.
                    progress = send_part(cluster, path, (0, path.bytes), Bytes::new()).await?;
                }
                return Ok(progress);
            }
        }
        Err(Diagnostic::new(Code::Usage, format!("`{source}` has changed while it was being sent")).hint(
            "a file may grow, but not be rewritten; if `map` returns files over it, use `tenure map --job NAME`, \
             which sends all files first",
        ))
    }

    fn cluster(&self) -> Cluster {
        self.cluster.borrow().clone()
    }

    fn count_sent(&self, bytes: u64) {
        self.bytes_sent.set(self.bytes_sent.get() + bytes);
        self.show(&progress_bar(self.bytes_sent.get(), self.bytes_to_send.get()));
    }

    fn show(&self, text: &str) {
        self.line.borrow_mut().show(text, &self.output);
    }
}

/// Sends one part of an archive. `transfer` is the random number that all parts of one transfer share.
async fn send_part(
    cluster: &Cluster,
    path: &SentPath,
    (transfer, offset): (u64, u64),
    part: Bytes,
) -> Result<UploadProgress, Diagnostic> {
    let query = UploadQuery { transfer: Some(transfer), offset: Some(offset) };
    cluster.call(SEND, path.hash().as_str(), &(query, part)).await
}

/// Returns true if a time is at least `age` ago, or if the clock has been set back since.
fn is_older(time: SystemTime, age: Duration) -> bool {
    !time.elapsed().is_ok_and(|elapsed| elapsed < age)
}

/// Reads an archive on another thread, from its place in a file or else from its path. An error is the last message.
fn read_parts(path: SentPath, stored: Option<(Arc<File>, u64)>) -> mpsc::Receiver<Result<Bytes, Diagnostic>> {
    let (sender, parts) = mpsc::channel(1);
    tokio::task::spawn_blocking(move || {
        let (mut out, failed) = (PartWriter(sender.clone()), |error: io::Error| unreadable(path.source.path(), &error));
        let read = match stored {
            Some((file, start)) => (0..path.bytes).step_by(PART_BYTES).try_for_each(|offset| {
                let mut part = vec![0; PART_BYTES.min((path.bytes - offset) as usize)];
                file.read_exact_at(&mut part, start + offset).and_then(|()| out.write_all(&part)).map_err(failed)
            }),
            None => path.list_again().and_then(|listing| {
                let mut writer = BufWriter::with_capacity(PART_BYTES, out);
                let packed = listing.write(&mut writer);
                // After an error, the buffered bytes are not sent.
                drop(writer.into_parts());
                packed.map_err(failed)
            }),
        };
        if let Err(error) = read {
            let _ = sender.blocking_send(Err(error));
        }
    });
    parts
}

impl Write for PartWriter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.blocking_send(Ok(Bytes::copy_from_slice(bytes))).map_err(|_| io::ErrorKind::BrokenPipe)?;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

fn progress_bar(sent: u64, due: u64) -> String {
    let (sent, mib) = (sent.min(due), |bytes: u64| bytes as f64 / f64::from(1 << 20));
    let bar = "#".repeat((sent * BAR_WIDTH as u64 / due.max(1)) as usize);
    format!("sending files [{bar:-<BAR_WIDTH$}] {:.1} of {:.1} MiB", mib(sent), mib(due))
}

/// Maximum length of a part, in bytes.
const PART_BYTES: usize = 1 << 20;

/// Maximum number of archives in flight.
const TRANSFERS_MAX: usize = 8;

/// Maximum number of times that a transfer begins again, and that `ensure` repeats an announcement that is too old.
const RESTARTS_MAX: u32 = 5;

/// Time after which a lease is renewed: a quarter of [`Upload::LEASE`].
const RENEW_INTERVAL: Duration = Duration::from_secs(Upload::LEASE.as_secs() / 4);

/// Time for which a node may wait for its disk and for the copy before it responds.
const COPY_WAIT: Duration = Duration::from_secs(10);

const BAR_WIDTH: usize = 20;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::shell::output::{Color, Format};
    use crate::tasks::mock_node::MockNode;
    use crate::tasks::sending::UnreadPath;

    #[tokio::test]
    async fn an_upload_is_announced_again_after_its_lease_and_moves_on_from_a_full_node() {
        let (file, [full, other]) = (tempfile::NamedTempFile::new().unwrap(), [(); 2].map(|()| MockNode::bind()));
        let (paths, packed) = Packed::read(vec![UnreadPath::new(file.path()).unwrap()]).unwrap();
        drop(file);
        let cluster = Cluster::new([full.address(), other.address()]).timeout(Duration::from_mins(1));
        let missing = format!(r#"{{"schema":"tenure/v1","missing":["{}"]}}"#, paths[0].hash());
        let nodes = std::thread::spawn(move || {
            let (end, refusal) = ("\0".repeat(1024), |code| Diagnostic::new(code, "no").to_problem().to_string());
            full.receive("]}").answer("200 OK", &missing);
            full.receive(&end).answer("404 Not Found", &refusal(Code::NotFound));
            full.receive("]}").answer("200 OK", &missing);
            for _ in 0..2 {
                full.receive(&end).answer("500 Internal Server Error", &refusal(Code::DataFolder));
            }
            other.receive(&end).answer("200 OK", r#"{"schema":"tenure/v1","is_complete":true}"#);
        });
        let uploader = Uploader::new(cluster, None, packed, &Output::new(Format::Table, Color::Never, true, true));
        uploader.announce(&[&paths[0]]).await.unwrap();
        uploader.send(&paths[0]).await.unwrap();
        nodes.join().unwrap();
    }

    #[test]
    fn the_bar_shows_the_part_that_is_sent() {
        assert_eq!(progress_bar(50 << 20, 200 << 20), "sending files [#####---------------] 50.0 of 200.0 MiB");
        assert_eq!(progress_bar(1, 0), "sending files [--------------------] 0.0 of 0.0 MiB");
    }
}
