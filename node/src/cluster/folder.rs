//! The file `cluster` in the data directory, which holds the cluster's name.
//!
//! The log identifies its cluster by a number, but users know the name. If a node is started with the data directory of
//! another cluster by mistake, its peers refuse it, and it would wait forever. Therefore the name is compared before
//! anything starts.
//!
//! # Invariants
//!
//! * The name is written only when the node is in a cluster. A failed start with a wrong name leaves no file.
//! * The name is durable before the node reports that it is in a cluster.
//! * An empty or torn file contains no name. It is written again after the node has heard from a master, which proves
//!   that the name is correct.

use std::path::{Path, PathBuf};

use tenure_actors::store::NoteFile;
use tenure_api::diagnostic::{Code, Diagnostic};

/// The path of the file.
#[derive(Clone, Debug)]
pub struct NameFile(PathBuf);

impl NameFile {
    /// Returns the path in this directory. The directory need not exist yet.
    pub fn new(directory: &Path) -> Self {
        Self(directory.join("cluster"))
    }

    /// Refuses a directory that belongs to a cluster of another name.
    pub fn check(&self, cluster: &str) -> Result<(), Diagnostic> {
        let Some(found) = self.read().filter(|found| found != cluster) else { return Ok(()) };
        let directory = self.0.parent().unwrap_or(&self.0).display();
        Err(Diagnostic::new(
            Code::WrongCluster,
            format!(
                "the data directory {directory} belongs to the cluster named `{}`, not `{cluster}`",
                found.escape_debug()
            ),
        )
        .hint(format!(
            "to use this directory, set --cluster to {}; for another cluster, choose another directory with --data",
            found.escape_debug()
        )))
    }

    /// Returns the file with its content, ready to be written.
    pub fn note(&self, cluster: &str) -> NoteFile {
        NoteFile { path: self.0.clone(), text: format!("{cluster}\n") }
    }

    /// Writes the name if the file is missing or contains no name.
    pub fn restore(&self, cluster: &str) {
        if self.read().is_none()
            && let Err(error) = self.note(cluster).write()
        {
            // The file is needed only for the comparison at the next start.
            tracing::warn!(%error, "cannot write the cluster's name into the data directory");
        }
    }

    /// Returns the name, if the file is complete. A read error is ignored here, because the store reports an unusable
    /// directory when it opens it.
    pub fn read(&self) -> Option<String> {
        let text = std::fs::read_to_string(&self.0).ok()?;
        let name = text.strip_suffix('\n')?;
        (!name.is_empty() && !name.contains('\0')).then(|| name.to_owned())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_folder_belongs_to_one_cluster() {
        let directory = tempfile::tempdir().unwrap();
        let file = NameFile::new(directory.path());
        assert_eq!(file.check("photos"), Ok(()), "nobody's yet");
        file.note("photos").write().unwrap();
        file.restore("music");
        assert_eq!(file.check("photos"), Ok(()));
        let error = file.check("music").unwrap_err();
        assert_eq!(error.code, Code::WrongCluster);
        assert!(error.message.contains("`photos`, not `music`"), "{}", error.message);
    }

    #[test]
    fn a_torn_name_is_nobodys_and_is_written_again() {
        let directory = tempfile::tempdir().unwrap();
        let file = NameFile::new(directory.path());
        for torn in ["", "\0\0\0\0\0\0\0", "pho", "\n"] {
            std::fs::write(directory.path().join("cluster"), torn).unwrap();
            assert_eq!(file.check("photos"), Ok(()), "{torn:?}");
            file.restore("photos");
            assert_eq!(std::fs::read_to_string(directory.path().join("cluster")).unwrap(), "photos\n");
        }
    }
}
