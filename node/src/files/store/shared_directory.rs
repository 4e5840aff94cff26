//! An output store in a directory that several machines have mounted, for example over NFS. The output store keeps a
//! second copy of the files of tasks outside the nodes. The *root* is the mounted directory, and the *key* of a file is
//! its path below the root.
//!
//! # Invariants
//!
//! * The root is never created. Without its mount, the files would go to the local disk.
//! * A mount that hangs blocks at most [`THREADS_MAX`] threads.
//! * Only the users who may write to the root can use the files and directories in it, whatever the umask is. These are
//!   the users of the nodes, which may differ. If the root has the setgid bit, the files get its group, too.

use std::fs::{self, DirEntry, File, Permissions, ReadDir};
use std::io::{self, ErrorKind, Write as _};
use std::ops::Range;
use std::os::unix::fs::{FileExt as _, MetadataExt as _, PermissionsExt as _, fchown};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::StreamExt as _;
use futures_util::stream;
use rustix::io::Errno;
use tokio::sync::Semaphore;
use tokio::task::spawn_blocking;

use super::backend::{Chunks, KeyPages, PAGE, StoreBackend, StoreFuture};
use super::downloads::PART_MAX;
use super::source::CheckedSource;

/// The backend for a shared directory. Each object is a file below `root`.
#[derive(Clone)]
pub(super) struct SharedDirectory {
    root: PathBuf,
    threads: Arc<Semaphore>,
}

impl SharedDirectory {
    pub(super) fn new(root: PathBuf) -> Self {
        Self { root, threads: Arc::new(Semaphore::new(THREADS_MAX)) }
    }

    /// Calls `work` with the root on another thread, if the root exists.
    fn run<T: Send + 'static>(&self, work: impl FnOnce(&Path) -> io::Result<T> + Send + 'static) -> StoreFuture<T> {
        let (root, threads) = (self.root.clone(), Arc::clone(&self.threads));
        Box::pin(async move {
            let permit = threads.acquire_owned().await;
            let done = spawn_blocking(move || -> io::Result<T> {
                let _permit = permit;
                if !root.try_exists()? {
                    return Err(io::Error::other(format!("the directory {} does not exist", root.display())));
                }
                work(&root)
            });
            done.await?
        })
    }
}

impl StoreBackend for SharedDirectory {
    fn put(&self, key: String, source: CheckedSource) -> StoreFuture<()> {
        self.run(move |root| write(root, &root.join(key), source))
    }

    fn length(&self, key: String) -> StoreFuture<u64> {
        // Opening proves that this user may read the file, and makes NFS ask its server.
        self.run(move |root| Ok(File::open(root.join(key))?.metadata()?.len()))
    }

    fn read(&self, key: String, range: Range<u64>) -> Chunks {
        // Each chunk opens the file. Closing a file can block on a mount that hangs, so a stream must not own one.
        let (directory, end) = (self.clone(), range.end);
        let chunks = stream::iter(range.step_by(PART_MAX as usize)).then(move |start| {
            let key = key.clone();
            directory.run(move |root| {
                let mut chunk = vec![0_u8; PART_MAX.min(end - start) as usize];
                File::open(root.join(key))?.read_exact_at(&mut chunk, start)?;
                Ok(Bytes::from(chunk))
            })
        });
        chunks.boxed()
    }

    fn delete(&self, keys: Vec<String>) -> StoreFuture<()> {
        self.run(move |root| {
            keys.iter().try_for_each(|key| tolerate(ErrorKind::NotFound, fs::remove_file(root.join(key))))
        })
    }

    fn list(self: Arc<Self>, directory: String) -> KeyPages {
        // Each step reads one page of names. The first step opens the directory, and each step passes the open listing
        // on to the next. The stream ends at an empty page, or if the directory does not exist.
        let next = move |open_listing: Option<ReadDir>| {
            let directory = directory.clone();
            self.run(move |root| match open_listing.map_or_else(|| fs::read_dir(root.join(directory)), Ok) {
                Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
                entries => {
                    let mut entries = entries?;
                    let names = next_page(&mut entries)?;
                    Ok((!names.is_empty()).then_some((names, Some(entries))))
                }
            })
        };
        stream::try_unfold(None, next).boxed()
    }

    fn directories(&self) -> StoreFuture<Vec<String>> {
        self.run(|root| {
            let entries = fs::read_dir(root)?.take(PAGE).collect::<io::Result<Vec<_>>>()?;
            Ok(entries.iter().filter(|entry| entry.path().is_dir()).map(name_of).collect())
        })
    }
}

/// Writes a temporary file, the *draft*, and renames it to `path`. Errors from setting permissions are ignored, because
/// some file systems have none.
fn write(root: &Path, path: &Path, mut source: CheckedSource) -> io::Result<()> {
    let (directory, root_metadata) = (path.parent().unwrap_or(root), root.metadata()?);
    let mode = mode_for_writers(root_metadata.mode());

    // Create the file's directory, or restrict one that admits more users. That also protects the files in it.
    let set_mode = |mode: u32| fs::set_permissions(directory, Permissions::from_mode(mode));
    // A sandbox may refuse every mode with the setgid bit, as systemd's `RestrictSUIDSGID` does.
    let restrict = || drop(set_mode(mode).or_else(|_| set_mode(mode & !SETGID)));
    match directory.metadata() {
        Ok(found) if directory != root && found.mode() & 0o077 & !mode != 0 => restrict(),
        Ok(_) => {}
        Err(_) => {
            tolerate(ErrorKind::AlreadyExists, fs::create_dir(directory))?;
            restrict();
            sync_directory(root)?;
        }
    }

    // Give the draft the group of the root, and the directory's permissions without the bits for execution.
    let mut draft = tempfile::Builder::new().prefix(DRAFT).tempfile_in(directory)?;
    if root_metadata.mode() & SETGID != 0 && draft.as_file().metadata()?.gid() != root_metadata.gid() {
        let _ = fchown(draft.as_file(), None, Some(root_metadata.gid()));
    }
    let _ = draft.as_file().set_permissions(Permissions::from_mode(mode & 0o666));

    // Write the content, and make it durable before the file gets its name.
    let mut part = Vec::new();
    while source.remaining() > 0 {
        source.read_part(&mut part, WRITE_MAX)?;
        draft.write_all(&part)?;
    }
    sync(draft.as_file())?;
    draft.persist(path)?;
    sync_directory(directory)
}

/// Returns the mode of a directory in a root with this mode. For example, 0755 gives 0700, and 2775 gives 2770. The
/// sticky bit is left out, because with it the master could not delete the files of other users.
fn mode_for_writers(root: u32) -> u32 {
    let of_class = |class: u32| if root & class & 0o222 == 0 { 0 } else { root & class };
    (root & SETGID) | 0o700 | of_class(0o070) | of_class(0o007)
}

/// Makes the names in a directory durable. Some network file systems refuse the call, because their server does that.
fn sync_directory(directory: &Path) -> io::Result<()> {
    let synced = sync(&File::open(directory)?);
    if synced.as_ref().is_err_and(is_unsupported) { Ok(()) } else { synced }
}

/// Makes a file durable. On macOS, `sync_all` uses `F_FULLFSYNC`, which SMB mounts lack (golang/go#64215).
fn sync(file: &File) -> io::Result<()> {
    match file.sync_all() {
        Err(error) if is_unsupported(&error) => Ok(rustix::fs::fsync(file)?),
        synced => synced,
    }
}

/// Returns true if the file system lacks a call. After any other error, a second sync could succeed without the data.
pub(super) fn is_unsupported(error: &io::Error) -> bool {
    let unsupported = [Errno::INVAL, Errno::NOTSUP, Errno::OPNOTSUPP, Errno::NOTTY];
    Errno::from_io_error(error).is_some_and(|errno| unsupported.contains(&errno))
}

/// Returns the next page of names in a directory. Removes the drafts among them that a dead writer has left.
fn next_page(entries: &mut ReadDir) -> io::Result<Vec<String>> {
    let page = entries.take(PAGE).collect::<io::Result<Vec<_>>>()?;
    let age = |entry: &DirEntry| entry.metadata().ok()?.modified().ok()?.elapsed().ok();
    for draft in page.iter().filter(|entry| name_of(entry).starts_with(DRAFT)) {
        if age(draft).is_some_and(|age| age > DRAFT_AGE_MAX) {
            let _ = fs::remove_file(draft.path());
        }
    }
    Ok(page.iter().map(name_of).collect())
}

fn name_of(entry: &DirEntry) -> String {
    entry.file_name().to_string_lossy().into_owned()
}

/// Treats an error of this kind as a success.
fn tolerate(kind: ErrorKind, result: io::Result<()>) -> io::Result<()> {
    result.or_else(|error| if error.kind() == kind { Ok(()) } else { Err(error) })
}

/// Maximum number of threads that block on the shared directory.
const THREADS_MAX: usize = 32;

/// Maximum number of bytes that are written at a time.
const WRITE_MAX: u64 = 256 << 10;

/// The bit in the mode of a directory that gives its group to new files.
const SETGID: u32 = 0o2000;

/// The name prefix of an incomplete file.
const DRAFT: &str = ".draft-";

/// Time without a write after which a draft is removed. It is long because the file server's clock may differ from the
/// node's.
const DRAFT_AGE_MAX: Duration = Duration::from_hours(1);
