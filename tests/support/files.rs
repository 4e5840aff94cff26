//! Files that the child processes of other tests must not inherit.
//!
//! All tests are threads of one process. A child has a copy of every open file of that process until it starts its
//! program, and afterwards of those without `O_CLOEXEC`.

use std::fs::File;
use std::os::fd::OwnedFd;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use nix::fcntl::OFlag;
use nix::pty::{grantpt, posix_openpt, ptsname_r, unlockpt};

/// Creates a shell script in a directory, and returns its path.
pub fn write_script(folder: &Path, body: &str) -> PathBuf {
    // A shell writes the file, because Linux starts no file that some process has open for writing.
    let (path, write) = (folder.join("script"), r#"printf '#!/bin/sh\n%s\n' "$1" > "$0" && chmod 755 "$0""#);
    let status = Command::new("sh").args(["-c", write]).arg(&path).arg(body).status();
    assert!(status.expect("there is a shell").success(), "{} cannot be written", path.display());
    path
}

/// A pseudo-terminal. Unlike a terminal from `openpty`, it is closed as soon as its own test and command have closed
/// it.
pub struct Terminal {
    /// The end that shows the output and takes keys.
    pub user: File,
    /// The end for a command.
    pub command: File,
}

impl Terminal {
    pub fn open() -> Self {
        let user = posix_openpt(OFlag::O_RDWR | OFlag::O_NOCTTY | OFlag::O_CLOEXEC).expect("a terminal");
        let name = grantpt(&user).and_then(|()| unlockpt(&user)).and_then(|()| ptsname_r(&user)).expect("it is ours");
        let command = File::options().read(true).write(true).custom_flags(OFlag::O_NOCTTY.bits()).open(name);
        Self { user: OwnedFd::from(user).into(), command: command.expect("it is unlocked") }
    }
}
