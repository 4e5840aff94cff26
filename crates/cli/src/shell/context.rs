//! Context files: they name the clusters that were started on this machine, so that a second terminal needs no flags.
//!
//! `tenure dev` and `tenure demo` write one file each. Every other command contacts the cluster that was started last
//! and still runs, unless the user has chosen a saved context (see [`contexts`](crate::shell::contexts)).
//!
//! # Invariants
//!
//! * A file is written under another name and then renamed, so a reader never sees a partial file.
//! * The process that wrote a file removes it. If it could not, the next process that writes a context file does.

use std::io::Write as _;
use std::path::{Path, PathBuf};

use nix::errno::Errno;
use nix::sys::signal::kill;
use nix::unistd::Pid;
use serde::{Deserialize, Serialize};
use tenure_api::diagnostic::{Code, Diagnostic};
use tenure_platform::files::{Draft, USUAL};

/// The name and the addresses of a cluster on this machine.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Context {
    /// The cluster's name.
    pub cluster: String,
    /// The HTTP addresses of its nodes.
    pub nodes: Vec<String>,
    /// The id of the process that wrote the context.
    pub pid: u32,
}

impl Context {
    /// Creates the context of a cluster that this process has started.
    #[must_use]
    pub fn new(cluster: impl Into<String>, nodes: Vec<String>) -> Self {
        Self { cluster: cluster.into(), nodes, pid: std::process::id() }
    }

    /// Returns the newest context. Clusters that still run come before those that have ended.
    ///
    /// # Errors
    ///
    /// If no context was found, and at least one file cannot be read or parsed.
    pub fn load() -> Result<Option<Self>, Diagnostic> {
        directory().map_or(Ok(None), |directory| Self::newest(&directory))
    }

    fn newest(directory: &Path) -> Result<Option<Self>, Diagnostic> {
        let (mut found, mut unreadable) = (Vec::new(), None);
        for path in files(directory) {
            let read = std::fs::metadata(&path).and_then(|about| Ok((about.modified()?, std::fs::read(&path)?)));
            let (written, text) = match read {
                Ok(read) => read,
                // The cluster has ended since the directory was listed.
                Err(error) if error.kind() == std::io::ErrorKind::NotFound => continue,
                Err(error) => {
                    unreadable = Some(unusable(&path, &error.to_string()));
                    continue;
                }
            };
            if has_lost_content(&text) {
                continue;
            }
            match serde_json::from_slice::<Self>(&text) {
                Ok(context) => found.push((context.is_running(), written, context)),
                Err(error) => unreadable = Some(unusable(&path, &error.to_string())),
            }
        }
        // An unusable file does not hide a cluster that another file names.
        let newest = found.into_iter().max_by_key(|(is_running, written, _)| (*is_running, *written));
        match (newest, unreadable) {
            (None, Some(why)) => Err(why),
            (newest, _) => Ok(newest.map(|(_, _, context)| context)),
        }
    }

    /// Returns true if the process that wrote this context still runs.
    fn is_running(&self) -> bool {
        let pid = i32::try_from(self.pid).map(Pid::from_raw);
        // Without a signal, `kill` only checks whether the process exists.
        pid.is_ok_and(|pid| kill(pid, None) != Err(Errno::ESRCH))
    }

    /// Writes the context file, and removes the files of clusters that have ended.
    ///
    /// # Errors
    ///
    /// If the directory cannot be created or written.
    pub fn save(&self) -> Result<(), Diagnostic> {
        let directory = directory().ok_or_else(|| {
            Diagnostic::new(Code::Config, "no directory for the context file: the home directory is unknown")
                .hint("set TENURE_CONTEXT to a directory")
        })?;
        remove_if(&directory, |context| !context.is_running());
        let path = directory.join(format!("{PREFIX}{}{SUFFIX}", self.pid));
        let text = serde_json::to_vec_pretty(self).expect("a context has a text");
        let write = || {
            std::fs::create_dir_all(&directory)?;
            let mut draft = Draft::at(path.with_extension("new"), USUAL)?;
            draft.write_all(&text)?;
            draft.replace(&path)
        };
        write().map_err(|error| unusable(&path, &error.to_string()))
    }

    /// Writes the context file again if it is missing. A cleaner of temporary files may have removed it.
    pub fn keep(&self) {
        let path = directory().map(|directory| directory.join(format!("{PREFIX}{}{SUFFIX}", self.pid)));
        if path.is_some_and(|path| !path.exists()) {
            // Without the file, the cluster works, but other commands need `--node`.
            let _ = self.save();
        }
    }

    /// Removes the file that this process wrote.
    pub fn remove_own() {
        if let Some(directory) = directory() {
            remove_if(&directory, |context| context.pid == std::process::id());
        }
    }
}

/// Removes the files whose context fulfils `should_remove`, and the files that lost their content.
fn remove_if(directory: &Path, should_remove: impl Fn(&Context) -> bool) {
    for path in files(directory) {
        let Ok(text) = std::fs::read(&path) else { continue };
        let context = serde_json::from_slice(&text).ok();
        if has_lost_content(&text) || context.is_some_and(|context| should_remove(&context)) {
            // Another process may have removed it already.
            let _ = std::fs::remove_file(path);
        }
    }
}

/// Returns true if a file is empty or holds only zeros: the power failed before its content was durable. The process
/// that wrote it has then ended, too.
fn has_lost_content(text: &[u8]) -> bool {
    text.iter().all(|byte| *byte == 0)
}

/// Returns the paths of the context files in a directory. The list is empty if there is no such directory.
fn files(directory: &Path) -> Vec<PathBuf> {
    let entries = std::fs::read_dir(directory).into_iter().flatten().flatten().map(|entry| entry.path());
    let is_context = |path: &PathBuf| {
        let name = path.file_name().and_then(|name| name.to_str());
        name.is_some_and(|name| name.starts_with(PREFIX) && name.ends_with(SUFFIX))
    };
    entries.filter(is_context).collect()
}

/// Returns the directory of the context files: `TENURE_CONTEXT`, or `tenure` in `XDG_STATE_HOME`, or
/// `.local/state/tenure` in the home directory. If `HOME` is not set, the system's user database names the home
/// directory.
fn directory() -> Option<PathBuf> {
    set("TENURE_CONTEXT")
        .or_else(|| set("XDG_STATE_HOME").map(|state| state.join("tenure")))
        .or_else(|| std::env::home_dir().filter(|home| !home.is_empty()).map(|home| home.join(".local/state/tenure")))
}

/// Returns the path in an environment variable, unless it is empty. `~` stands for the home directory.
pub(crate) fn set(name: &str) -> Option<PathBuf> {
    let written = std::env::var_os(name).filter(|value| !value.is_empty())?;
    Some(tenure_api::paths::expand_home(&written).unwrap_or_else(|_| written.into()))
}

fn unusable(path: &Path, why: &str) -> Diagnostic {
    Diagnostic::new(Code::Config, format!("cannot use the context file {}: {why}", path.display()))
        .hint("delete the file, or give the address of a node with --node")
}

/// The file name contains the id of the process that wrote the file: `context-4711.json`.
const PREFIX: &str = "context-";
const SUFFIX: &str = ".json";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_that_lost_its_content_with_the_power_is_no_context_and_is_removed() {
        let directory = tempfile::tempdir().unwrap();
        let path = |name: &str| directory.path().join(name);
        std::fs::write(path("context-1.json"), "").unwrap();
        std::fs::write(path("context-2.json"), [0; 80]).unwrap();
        assert_eq!(Context::newest(directory.path()), Ok(None));
        let context = Context::new("photos", vec!["127.0.0.1:1".into()]);
        std::fs::write(path("context-3.json"), serde_json::to_string(&context).unwrap()).unwrap();
        assert_eq!(Context::newest(directory.path()), Ok(Some(context.clone())));
        remove_if(directory.path(), |_| false);
        assert_eq!(files(directory.path()), [path("context-3.json")]);
        std::fs::write(path("context-4.json"), "{").unwrap();
        assert_eq!(Context::newest(directory.path()), Ok(Some(context)), "it hides no other");
        std::fs::remove_file(path("context-3.json")).unwrap();
        assert!(Context::newest(directory.path()).is_err(), "somebody has changed it");
    }
}
