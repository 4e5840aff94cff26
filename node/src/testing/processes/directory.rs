//! The directory with the logs and the data of a cluster of processes.
//!
//! A cluster cannot know if its test will fail, because the test may return an error after the cluster was dropped. So
//! the logs always stay, under Cargo's target directory, until the same test runs again.

use std::io;
use std::path::{Path, PathBuf};

use nix::errno::Errno;
use nix::sys::signal::kill;
use nix::unistd::Pid;

/// Creates a directory that is named after the running test, and removes the directories of its earlier runs.
pub(super) fn create() -> io::Result<PathBuf> {
    let is_plain = |letter: char| letter.is_ascii_alphanumeric() || letter == '_';
    let test = std::thread::current().name().unwrap_or("test").replace(|letter| !is_plain(letter), "_");
    let prefix = format!("tenure-{}-", &test[test.len().saturating_sub(NAME_MAX)..]);
    let create_in = |parent: PathBuf| {
        std::fs::create_dir_all(&parent)?;
        remove_earlier(&parent, &prefix);
        tempfile::Builder::new().prefix(&format!("{prefix}{}-", std::process::id())).tempdir_in(parent)
    };
    let in_target = target_directory().and_then(|target| create_in(target.join("tmp")).ok());
    Ok(in_target.map_or_else(|| create_in(std::env::temp_dir()), Ok)?.keep())
}

fn target_directory() -> Option<PathBuf> {
    let program = std::env::current_exe().ok()?;
    program.ancestors().find(|directory| directory.join("CACHEDIR.TAG").is_file()).map(Path::to_owned)
}

/// Removes the directories with this prefix whose process has ended.
fn remove_earlier(parent: &Path, prefix: &str) {
    for entry in std::fs::read_dir(parent).into_iter().flatten().flatten() {
        let name = entry.file_name();
        let pid = name.to_str().and_then(|name| name.strip_prefix(prefix)?.split_once('-')?.0.parse().ok());
        if pid.is_some_and(|pid| kill(Pid::from_raw(pid), None) == Err(Errno::ESRCH)) {
            let _ = std::fs::remove_dir_all(entry.path());
        }
    }
}

/// The most bytes of a test's name that are used. The path of a Unix socket in a data directory must stay short.
const NAME_MAX: usize = 32;
