//! The output store: a shared directory or a bucket that holds outputs of any size.
//!
//! An object has a key such as `CLUSTER/t42-1.stdout.SHA256`. A restored cluster has a new id, so a reader also looks
//! in the directories of other clusters. The hash in the name makes that safe.
//!
//! # Invariants
//!
//! * An object appears atomically, and only if its content has the hash in its name.
//! * A node writes and deletes only in the directory of its own cluster.
//! * After a failure, `put` fails immediately until a probe, the write of a test object, succeeds. A faulty store
//!   therefore delays the outcomes of only a few attempts.

mod backend;
mod downloads;
mod fault;
mod listings;
mod probes;
#[cfg(feature = "s3")]
mod s3;
#[cfg(any(feature = "s3", test))]
mod settings;
mod shared_directory;
mod source;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use tenure_api::diagnostic::{Code, Diagnostic};
use tenure_api::paths;
use tenure_protocol::ClusterId;
use tenure_protocol::files::{FileId, FileRef, StoredObject};
use tenure_protocol::text::{from_hex, hex};
use tokio::sync::watch;

use self::backend::{KeyPages, StoreBackend, StoreFuture};
use self::downloads::{Downloads, StoreDownload};
pub(crate) use self::fault::StoreFault;
use self::shared_directory::SharedDirectory;
use self::source::CheckedSource;

/// The store of a node. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Store {
    backend: Arc<dyn StoreBackend>,
    downloads: Arc<Downloads>,
    /// The last failure of the store, until a probe succeeds.
    fault: watch::Sender<Option<StoreFault>>,
    /// The directories of other clusters, if they were listed since the last probe.
    other_clusters: Arc<Mutex<Option<Vec<String>>>>,
    /// The listings that have further pages, by their numbers.
    listings: Arc<Mutex<BTreeMap<u64, KeyPages>>>,
}

impl Store {
    /// Checks the settings of a store. Does not use the store, because a faulty one must not prevent a start.
    pub(crate) fn new(place: &str, config: Option<&Path>) -> Result<Self, Diagnostic> {
        let config_error =
            |why: String| Diagnostic::new(Code::Config, format!("cannot use the store `{place}`: {why}"));
        let backend: Arc<dyn StoreBackend> = match (place.split_once("://"), config) {
            (None, _) => {
                let root = std::path::absolute(paths::expand_home(place).map_err(config_error)?);
                Arc::new(SharedDirectory::new(root.map_err(|error| config_error(error.to_string()))?))
            }
            #[cfg(feature = "s3")]
            (Some(("s3", path)), Some(config)) => {
                let variables = settings::variables(|name| std::env::var(name).ok());
                Arc::new(s3::Bucket::new(path, config, variables).map_err(config_error)?)
            }
            (Some(("s3", _)), None) if cfg!(feature = "s3") => {
                return Err(
                    config_error("a bucket needs keys".into()).hint("name the file that has them with --store-config")
                );
            }
            (Some(("s3", _)), _) => {
                return Err(config_error("this build lacks the feature `s3`".into())
                    .hint("in a clone of Tenure, run `cargo install --locked --path node --features s3`"));
            }
            (Some((scheme, _)), _) => {
                return Err(config_error(format!("`{scheme}` is not a known kind of store"))
                    .hint("name a directory, or a bucket as s3://BUCKET/PREFIX"));
            }
        };
        Ok(Self::with_backend(backend))
    }

    fn with_backend(backend: Arc<dyn StoreBackend>) -> Self {
        Self {
            backend,
            downloads: Arc::new(Downloads::new()),
            fault: watch::Sender::new(None),
            other_clusters: Arc::default(),
            listings: Arc::default(),
        }
    }

    /// Returns the reason why the store currently accepts no files. It is never `Unshared`, which means that another
    /// voter does not see the same store, because one node alone cannot detect that.
    pub(crate) fn fault(&self) -> Option<StoreFault> {
        *self.fault.borrow()
    }

    /// Stores a local file durably. If that file is missing or damaged, the error is `Away` (unreachable), but no fault
    /// of the store is recorded.
    pub(crate) async fn put(&self, cluster: ClusterId, file: FileRef, from: PathBuf) -> Result<(), StoreFault> {
        self.fault().map_or(Ok(()), Err)?;
        let key = format!("{cluster}/{}", name_of(file));
        let upload = async { self.backend.put(key, CheckedSource::open(from, file).await?).await };
        match with_timeout(TIMEOUT + Duration::from_secs(file.bytes / RATE_MIN), upload).await {
            Err(error) if error.kind() == source::UNUSABLE => {
                tracing::debug!(file = %file.id, %error, "a local file cannot be stored");
                Err(StoreFault::Away)
            }
            stored => stored.map_err(|error| self.record_fault(&error)),
        }
    }

    /// Returns true if the directory of this cluster has the file. Only that counts as a second copy: if another
    /// cluster has an object with the same bytes, it deletes that object together with its own task.
    pub(crate) async fn has_own_copy(&self, cluster: ClusterId, file: FileRef) -> Result<bool, StoreFault> {
        match with_timeout(TIMEOUT, self.backend.length(format!("{cluster}/{}", name_of(file)))).await {
            Ok(length) => Ok(length == file.bytes),
            Err(error) if is_absent(&error) => Ok(false),
            Err(error) => Err(self.record_fault(&error)),
        }
    }

    /// Returns true if a reader can find the file, at its full length, in the directory of any cluster.
    pub(crate) async fn has(&self, cluster: ClusterId, file: FileRef) -> Result<bool, StoreFault> {
        Ok(self.find(cluster, file, |key| self.backend.length(key)).await? == Some(file.bytes))
    }

    /// Returns the next part of a file, which is empty at its end. `None` if the store lacks the file.
    pub(crate) async fn read(
        &self,
        cluster: ClusterId,
        file: FileRef,
        offset: u64,
    ) -> Result<Option<Bytes>, StoreFault> {
        if offset >= file.bytes {
            return Ok(self.has(cluster, file).await?.then(Bytes::new));
        }
        let found = match self.resume(file, offset).await {
            None => self.find(cluster, file, |key| self.downloads.open(&*self.backend, key, file, offset)).await?,
            resumed => resumed,
        };
        let Some((part, rest)) = found else { return Ok(None) };
        self.downloads.keep(rest);
        Ok(Some(part))
    }

    /// Reads the next part from an open download. A failure does not count as a fault of the store, which may have
    /// closed the idle connection.
    async fn resume(&self, file: FileRef, offset: u64) -> Option<(Bytes, StoreDownload)> {
        with_timeout(TIMEOUT, self.downloads.take(file, offset)?.read_part()).await.ok()
    }

    /// Tries a request with the file's key in this cluster's directory, and then in the other clusters' directories.
    async fn find<T>(
        &self,
        cluster: ClusterId,
        file: FileRef,
        request: impl Fn(String) -> StoreFuture<T>,
    ) -> Result<Option<T>, StoreFault> {
        let name = name_of(file);
        let search = async {
            match request(format!("{cluster}/{name}")).await {
                Err(error) if is_absent(&error) => {}
                found => return found.map(Some),
            }
            for other_cluster in self.other_cluster_directories(cluster).await? {
                match request(format!("{other_cluster}/{name}")).await {
                    // The other cluster may belong to another user.
                    Err(error) if is_absent(&error) || error.kind() == ErrorKind::PermissionDenied => {}
                    found => return found.map(Some),
                }
            }
            Ok(None)
        };
        with_timeout(TIMEOUT, search).await.map_err(|error| self.record_fault(&error))
    }

    /// Returns the directories of the other clusters in the store.
    async fn other_cluster_directories(&self, cluster: ClusterId) -> io::Result<Vec<String>> {
        if let Some(known) = self.other_clusters.lock().clone() {
            return Ok(known);
        }
        let (own, mut directories) = (cluster.to_string(), self.backend.directories().await?);
        directories.retain(|name| *name != own && is_hex(name, size_of::<ClusterId>()));
        directories.truncate(OTHER_CLUSTERS_MAX);
        *self.other_clusters.lock() = Some(directories.clone());
        Ok(directories)
    }

    /// Records the fault behind an error, and logs it if it is new.
    fn record_fault(&self, error: &io::Error) -> StoreFault {
        let fault = StoreFault::from_error(error);
        if self.fault.send_replace(Some(fault)) != Some(fault) {
            tracing::warn!(fault = fault.as_str(), %error, "the store cannot be used: outputs stay on the nodes");
        }
        fault
    }
}

/// Returns the name of a file's object.
fn name_of(FileRef { id, sha256, .. }: FileRef) -> String {
    object_name(StoredObject { id, sha256 })
}

fn object_name(object: StoredObject) -> String {
    format!("{}.{}", object.id, hex(&object.sha256))
}

/// Returns the object with this name, or `None` for any other name.
fn parse_object_name(name: &str) -> Option<StoredObject> {
    let (id, hash) = name.rsplit_once('.')?;
    Some(StoredObject { id: FileId::parse(id)?, sha256: from_hex(hash)?.try_into().ok()? })
}

fn is_hex(text: &str, bytes: usize) -> bool {
    from_hex(text).is_some_and(|decoded| decoded.len() == bytes)
}

/// Returns true if an object is missing or truncated.
fn is_absent(error: &io::Error) -> bool {
    matches!(error.kind(), ErrorKind::NotFound | ErrorKind::UnexpectedEof)
}

async fn with_timeout<T>(limit: Duration, request: impl Future<Output = io::Result<T>>) -> io::Result<T> {
    tokio::time::timeout(limit, request).await?
}

/// Time limit of a request.
const TIMEOUT: Duration = Duration::from_secs(15);

/// The lowest upload rate that does not time out, in bytes per second.
const RATE_MIN: u64 = 256 << 10;

/// Maximum number of other clusters in whose directories a reader looks.
const OTHER_CLUSTERS_MAX: usize = 16;
