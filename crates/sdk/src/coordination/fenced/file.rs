//! A file that rejects writers with an outdated fencing token.
//!
//! A second file next to it (`stock.json.fence`) stores the highest token, which the code calls the fence, and writers
//! lock it. A write first raises the fence and then replaces the file. So a crash between the two steps can leave a
//! fence that is too high, but never one that is too low. The same holder can then write again.
//!
//! If the path is a symbolic link, there are two fence files: one next to the link, and one next to its target.
//! `check_and_lock` locks both, and the higher fence counts. It is the first step of `open`, `write` and `append`.

use std::fs::{self, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use tenure_platform::files::{Draft, PRIVATE, USUAL, copy_access, directory_of};
use tenure_protocol::Fence;

use super::Error;
use super::fence_file::{self, FenceFile};
use super::paths::{failed, sync_parent_directory, target};

/// A file that rejects the writes of a former lock holder.
///
/// ```no_run
/// use tenure::{LockGuard, fenced};
///
/// fn save(guard: &LockGuard) -> Result<(), fenced::Error> {
///     let stock = fenced::File::open("stock.json", guard)?; // refuses earlier holders from here on
///     stock.write(b"{\"apples\": 3}") // fails if a later holder has opened the file
/// }
/// ```
///
/// Every write checks the fencing token again. This works between all processes that use the type, on file systems that
/// support `flock`: local ones, and some network file systems. The calls block. In async code, use
/// `tokio::task::spawn_blocking` for large files.
///
/// A symbolic link stays a link: its target is written, and the same token protects the file under every name. A file
/// with several hard links is rejected, because the tokens that are stored for its other names cannot be found.
#[derive(Clone, Debug)]
pub struct File {
    path: PathBuf,
    fence: Fence,
}

impl File {
    /// Opens a file with the fencing token of a guard. The token is stored immediately, and lower tokens are rejected
    /// from then on. Neither the file nor a stored token has to exist yet.
    ///
    /// # Errors
    ///
    /// [`Error::Stale`] if a later holder has opened the file, [`Error::HardLinks`], or an error of the file system.
    pub fn open(path: impl Into<PathBuf>, fence: impl Into<Fence>) -> Result<Self, Error> {
        let path = path.into();
        // The process may change its working directory later.
        let path = std::path::absolute(&path).map_err(failed("find", &path))?;
        let file = Self { path, fence: fence.into() };
        let (_, mut locks) = file.check_and_lock()?;
        // If the stored fence was already ours, its writer may have died before the sync. `confirm` makes it durable.
        locks.iter_mut().try_for_each(FenceFile::confirm)?;
        Ok(file)
    }

    /// Replaces the content of the file durably. Readers see the old content or the new one, never a part.
    ///
    /// The mode of the file stays the same. Its owner, its group and, on Linux, its ACL also stay the same if this
    /// process may set them. Other attributes are not kept. After a crash, the new content may remain in a file of the
    /// same directory whose name begins with `.tenure-new-`.
    ///
    /// # Errors
    ///
    /// See [`File::open`].
    pub fn write(&self, content: &[u8]) -> Result<(), Error> {
        let (path, _locks) = self.check_and_lock()?;
        if path.exists() && !path.is_file() {
            return Err(failed("replace", &path)(io::Error::other("it is not a regular file")));
        }
        // The new file has a unique name. If it replaces a file, it is private until it has the permissions of that
        // file. If not, it has the usual permissions of this process.
        let mode = if path.exists() { PRIVATE } else { USUAL };
        // A `Draft` is a temporary file that `replace` renames to the final path.
        let mut new = Draft::beside(&path, mode).map_err(failed("create a file in", directory_of(&path)))?;
        let written = copy_permissions(new.file(), &path).and_then(|()| {
            new.write_all(content)?;
            new.file().sync_all()
        });
        written.map_err(failed("write", new.path()))?;
        // Each step has its own error, which tells the caller whether the file was replaced.
        new.replace(&path).map_err(failed("replace", &path))?;
        sync_parent_directory(&path)
    }

    /// Appends to the file durably. After a crash, only a part may be written.
    ///
    /// ```
    /// # use tenure::fenced;
    /// # use tenure::Fence;
    /// # let folder = tempfile::tempdir()?;
    /// # let log = fenced::File::open(folder.path().join("log"), Fence(7))?;
    /// log.append(b"one\n")?;
    /// log.append(b"two\n")?;
    /// assert_eq!(log.read()?, b"one\ntwo\n");
    /// # Ok::<_, Box<dyn std::error::Error>>(())
    /// ```
    ///
    /// # Errors
    ///
    /// See [`File::open`].
    pub fn append(&self, content: &[u8]) -> Result<(), Error> {
        let (path, _locks) = self.check_and_lock()?;
        let is_new = !path.exists();
        let appended = OpenOptions::new().append(true).create(true).open(&path).and_then(|mut file| {
            file.write_all(content)?;
            file.sync_all()
        });
        appended.map_err(failed("append to", &path))?;
        if is_new { sync_parent_directory(&path) } else { Ok(()) }
    }

    /// Returns the content of the file. It is empty if the file does not exist.
    ///
    /// # Errors
    ///
    /// An error of the file system.
    pub fn read(&self) -> Result<Vec<u8>, Error> {
        match fs::read(&self.path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
            other => other.map_err(failed("read", &self.path)),
        }
    }

    /// Returns the highest fencing token that was stored for the file at this path, if there is one.
    ///
    /// ```
    /// # use tenure::fenced;
    /// # use tenure::Fence;
    /// # let folder = tempfile::tempdir()?;
    /// # let path = folder.path().join("stock.json");
    /// assert_eq!(fenced::File::current(&path)?, None);
    /// fenced::File::open(&path, Fence(7))?;
    /// assert_eq!(fenced::File::current(&path)?, Some(Fence(7)));
    /// # Ok::<_, Box<dyn std::error::Error>>(())
    /// ```
    ///
    /// # Errors
    ///
    /// If the stored token cannot be read.
    pub fn current(path: impl AsRef<Path>) -> Result<Option<Fence>, Error> {
        let name = path.as_ref();
        Ok(fence_file::read(name)?.max(fence_file::read(&target(name)?)?))
    }

    /// Checks the fence and raises it durably. Returns the path behind all links. No other process can write there
    /// while the returned files are open.
    fn check_and_lock(&self) -> Result<(PathBuf, Vec<FenceFile>), Error> {
        let target = target(&self.path)?;
        if let Some(found) = fs::metadata(&target).ok().filter(|found| found.is_file() && found.nlink() > 1) {
            return Err(Error::HardLinks { path: target, links: found.nlink() });
        }
        let mut locks = fence_file::lock(&self.path, &target)?;
        // Even a writer that is rejected copies the highest token to the fence file that lacks it.
        let current = locks.iter().filter_map(FenceFile::fence).fold(self.fence, Fence::max);
        locks.iter_mut().try_for_each(|lock| lock.raise(current))?;
        if current > self.fence {
            return Err(Error::Stale { held: self.fence, current });
        }
        Ok((target, locks))
    }
}

/// Gives the new file the mode of the file that it replaces, and its owner, group and ACL if that is allowed.
fn copy_permissions(new: &fs::File, path: &Path) -> io::Result<()> {
    let old = match fs::metadata(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        other => other?,
    };
    copy_access(path, &old, new, old.mode() & 0o7777).map(drop)
}

#[cfg(test)]
mod tests {
    use std::assert_matches;
    use std::os::unix::fs::{PermissionsExt as _, symlink};

    use super::*;

    #[test]
    fn a_replaced_holder_writes_nothing() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("stock.json");
        let first = File::open(&path, Fence(7)).unwrap();
        first.write(b"first").unwrap();
        let second = File::open(&path, Fence(12)).unwrap();
        let refused = first.write(b"late").unwrap_err();
        assert_matches!(refused, Error::Stale { held: Fence(7), current: Fence(12) }, "{refused}");
        assert!(first.append(b"late").unwrap_err().is_stale());
        assert!(File::open(&path, Fence(11)).unwrap_err().is_stale());
        assert_eq!(second.read().unwrap(), b"first", "opening changes nothing but the fence");
        second.write(b"second").unwrap();
        second.append(b" and more").unwrap();
        assert_eq!(second.read().unwrap(), b"second and more");
        assert_eq!(File::current(&path).unwrap(), Some(Fence(12)));
    }

    #[test]
    fn a_file_has_one_content_and_one_fence_under_all_its_names() {
        let folder = tempfile::tempdir().unwrap();
        let at = |name: &str| folder.path().join(name);
        fs::create_dir(at("releases")).unwrap();
        for (link, to) in [("current", "releases/7"), ("latest", "current"), ("all", "releases")] {
            symlink(to, at(link)).unwrap();
        }
        // The first write goes through two links to a file that does not exist yet.
        let names = ["latest", "releases/7", "current", "all/7", "all/../current"].map(at);
        for (fence, name) in (1..).map(Fence).zip(&names) {
            File::open(name, fence).unwrap().write(fence.to_string().as_bytes()).unwrap();
            for other in &names {
                assert_eq!(fs::read_to_string(other).unwrap(), fence.to_string(), "{name:?} and {other:?}");
                assert_eq!(File::current(other).unwrap(), Some(fence));
                assert!(File::open(other, Fence(fence.0 - 1)).unwrap_err().is_stale(), "{name:?} and {other:?}");
            }
        }
        File::open(at("all"), Fence(9)).unwrap();
        assert!(File::open(at("releases/"), Fence(8)).unwrap_err().is_stale(), "a folder can have a fence, too");
    }

    #[test]
    fn a_link_keeps_its_fence_when_it_leads_to_another_file() {
        let folder = tempfile::tempdir().unwrap();
        let link = folder.path().join("current");
        symlink("7", &link).unwrap();
        let replaced = File::open(&link, Fence(1)).unwrap();
        File::open(&link, Fence(2)).unwrap();
        fs::remove_file(&link).unwrap();
        symlink("8", &link).unwrap();
        assert!(replaced.write(b"late").unwrap_err().is_stale());
        assert_eq!(File::current(folder.path().join("8")).unwrap(), Some(Fence(2)));
    }

    #[test]
    fn names_that_cannot_be_fenced_are_refused() {
        let folder = tempfile::tempdir().unwrap();
        let at = |name: &str| folder.path().join(name);
        let file = File::open(at("one"), Fence(1)).unwrap();
        file.write(b"old").unwrap();
        fs::hard_link(at("one"), at("other")).unwrap();
        for refused in [file.write(b"new"), file.append(b"new"), File::open(at("other"), Fence(0)).map(drop)] {
            assert_matches!(refused, Err(Error::HardLinks { links: 2, .. }));
        }
        assert_eq!(file.read().unwrap(), b"old");
        symlink("circle", at("circle")).unwrap();
        assert_matches!(File::open(at("circle"), Fence(1)), Err(Error::Io { .. }));
        let _socket = std::os::unix::net::UnixListener::bind(at("socket")).unwrap();
        assert_matches!(File::open(at("socket"), Fence(1)).unwrap().write(b"new"), Err(Error::Io { .. }));
    }

    #[test]
    fn a_file_that_is_replaced_stays_as_private_as_it_was() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("secret");
        let neighbour = folder.path().join("secret.new");
        fs::write(&neighbour, "somebody else's").unwrap();
        let file = File::open(&path, Fence(1)).unwrap();
        file.write(b"first").unwrap();
        let mode = || fs::metadata(&path).unwrap().mode() & 0o7777;
        let as_others = folder.path().join("other");
        fs::write(&as_others, "").unwrap();
        assert_eq!(mode(), fs::metadata(as_others).unwrap().mode() & 0o7777, "as the process makes files");
        for private in [0o600, 0o640, 0o755] {
            fs::set_permissions(&path, fs::Permissions::from_mode(private)).unwrap();
            file.write(b"second").unwrap();
            assert_eq!((mode(), &file.read().unwrap()[..]), (private, &b"second"[..]));
        }
        assert_eq!(fs::read_to_string(neighbour).unwrap(), "somebody else's");
        let names = fs::read_dir(folder.path()).unwrap().count();
        assert_eq!(names, 4, "the file, its fence, and two of others: nothing is left");
    }

    #[test]
    fn a_file_that_is_not_there_has_no_fence_and_no_content() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("new");
        assert_eq!(File::current(&path).unwrap(), None);
        let file = File::open(&path, Fence(1)).unwrap();
        assert_eq!(file.read().unwrap(), b"");
        file.append(b"a").unwrap();
        assert_eq!(file.read().unwrap(), b"a");
    }

    #[test]
    fn a_fence_that_cannot_be_read_lets_nobody_in() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("file");
        for rot in [&b"seven"[..], &[0xff, 0xfe], &[b'9'; 1000]] {
            fs::write(path.with_extension("fence"), rot).unwrap();
            assert_matches!(File::open(&path, Fence(u64::MAX)), Err(Error::Unreadable(_)));
        }
    }

    #[test]
    fn writers_of_one_fence_do_not_come_between_one_another() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("log");
        std::thread::scope(|scope| {
            for _ in 0..4 {
                scope.spawn(|| {
                    let file = File::open(&path, Fence(3)).unwrap();
                    (0..8).for_each(|_| file.append(b"line\n").unwrap());
                });
            }
        });
        assert_eq!(fs::read_to_string(&path).unwrap(), "line\n".repeat(32));
    }
}
