//! `tenure node --audit-log`: writes the audit log to a file of its own.
//!
//! The audit log has one line of JSON for each event that matters for security, such as a node that joins or leaves.
//! To rotate the file, an operator moves it and sends SIGHUP, which makes the node open the path again.
//!
//! # Invariants
//!
//! * Only the owner can read a file that this process creates.
//! * A slow disk does not delay the node. A thread writes the lines, and the node does not wait for it. Lines that do
//!   not fit into its queue are counted. SIGHUP and the end of the node wait for the file only briefly.

use std::fs::{File, OpenOptions};
use std::io::{self, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::mpsc::{Receiver, RecvTimeoutError, channel};
use std::time::Duration;

use nix::unistd::AccessFlags;
use parking_lot::Mutex;
use tenure_api::diagnostic::{Code, Diagnostic};
use tenure_api::escaping;
use tenure_security::audit;

use super::log::wait_briefly;

/// The file. Dropping it writes the lines that wait.
pub(crate) struct AuditLog {
    path: PathBuf,
    /// The open file, which `reopen` replaces. The writer clones the inner `Arc`, so the lock is not held during a
    /// write.
    file: Arc<Mutex<Arc<File>>>,
    /// A channel without messages, which closes when the writing thread has ended.
    writer: Mutex<Receiver<()>>,
}

impl AuditLog {
    /// Opens or creates the file, and begins to write.
    pub(crate) fn start(path: PathBuf) -> Result<Self, Diagnostic> {
        let unusable = |error| unusable(&path, &error);
        let file = Arc::new(Mutex::new(Arc::new(open(&path).map_err(unusable)?)));
        let (lines, target) = (audit::follow(), file.clone());
        let (running, writer) = channel();
        let spawned = std::thread::Builder::new().name("tenure-audit".into()).spawn(move || {
            let _running = running;
            // True if the last write failed. Only the first failure of a series is logged.
            let mut is_failing = false;
            for line in lines {
                let file = Arc::clone(&target.lock());
                let written = (&*file).write_all(format!("{}\n", escaping::json(&line)).as_bytes());
                if let Err(error) = &written
                    && !is_failing
                {
                    tracing::error!(%error, "the audit log cannot be written; lines are lost");
                }
                is_failing = written.is_err();
                if is_failing {
                    audit::note_dropped();
                }
            }
        });
        spawned.map_err(unusable)?;
        Ok(Self { path, file, writer: Mutex::new(writer) })
    }

    /// Returns the error that [`AuditLog::start`] would return, without creating the file.
    pub(crate) fn rehearse(path: &Path) -> Result<(), Diagnostic> {
        let allowed = match path.metadata() {
            Ok(file) if file.is_dir() => Err(nix::Error::EISDIR.into()),
            Ok(_) => tenure_platform::system().check_access(path, AccessFlags::W_OK),
            Err(_) => tenure_platform::system().check_access(&path.with_file_name("."), AccessFlags::W_OK),
        };
        allowed.map_err(|error| unusable(path, &error))
    }

    /// Opens the file again, because another program may have moved it.
    pub(crate) fn reopen(&self) {
        let (path, target) = (self.path.clone(), Arc::clone(&self.file));
        wait_briefly(move || match open(&path) {
            Ok(file) => {
                // Closing the old file may block, so it is dropped after the lock.
                let _old = std::mem::replace(&mut *target.lock(), Arc::new(file));
            }
            Err(error) => {
                let path = path.display();
                tracing::error!(%error, "cannot open the audit log {path} again; the old file stays in use");
            }
        });
    }
}

impl Drop for AuditLog {
    fn drop(&mut self) {
        audit::end();
        let writer = self.writer.get_mut();
        if writer.recv_timeout(LAST_LINES_MAX) == Err(RecvTimeoutError::Timeout) {
            tracing::error!("the audit log does not take its last lines, so they are lost");
        }
    }
}

/// The longest wait for the last lines.
const LAST_LINES_MAX: Duration = Duration::from_secs(5);

fn unusable(path: &Path, error: &io::Error) -> Diagnostic {
    Diagnostic::new(Code::Config, format!("cannot write the audit log {}: {error}", path.display()))
}

fn open(path: &Path) -> io::Result<File> {
    OpenOptions::new().append(true).create(true).mode(0o600).open(path)
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::MetadataExt as _;

    use super::*;

    #[test]
    fn lines_are_appended_and_the_file_can_be_moved() {
        let folder = tempfile::tempdir().unwrap();
        let (path, moved) = (folder.path().join("audit.log"), folder.path().join("audit.log.1"));
        std::fs::write(&path, "earlier\n").unwrap();
        let log = AuditLog::start(path.clone()).unwrap();
        let event = |node: &str| audit::AuditEvent::NodeLeft { node: node.into(), name: "n1".into() };
        audit::record(&event("first"));
        let has = |path: &Path, text: &str| std::fs::read_to_string(path).unwrap_or_default().contains(text);
        while !has(&path, "first") {
            std::thread::yield_now();
        }
        std::fs::rename(&path, &moved).unwrap();
        log.reopen();
        audit::record(&event("second"));
        drop(log);
        assert!(has(&moved, "earlier") && has(&moved, "first") && !has(&moved, "second"));
        assert!(has(&path, "second"));
        assert_eq!(std::fs::metadata(&path).unwrap().mode() & 0o777, 0o600);
    }
}
