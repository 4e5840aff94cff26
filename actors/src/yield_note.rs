//! The file `yielded` in the data directory of a node that has given up the cluster that it created alone (F44 in
//! `docs/internals/rules.md`).
//!
//! A service manager restarts a node that has stopped. Without this file, the node would serve its cluster again until
//! the other cluster next reaches it.

use std::path::{Path, PathBuf};

use tenure_protocol::ClusterId;

use crate::store::NoteFile;

/// The path of the file, if the node has a data directory.
#[derive(Clone)]
pub(crate) struct YieldNote(Option<PathBuf>);

impl YieldNote {
    pub(crate) fn new(directory: Option<&Path>) -> Self {
        Self(directory.map(|directory| directory.join("yielded")))
    }

    /// Returns the reason why the node has yielded in an earlier process, if it has.
    pub(crate) fn read(&self) -> Option<String> {
        std::fs::read_to_string(self.0.as_ref()?).ok().map(|why| why.trim_end().to_owned())
    }

    /// Records durably that the node yields to `cluster`. Returns the reason, with the remedies.
    pub(crate) fn write(&self, cluster: ClusterId) -> String {
        let why = format!(
            "this node has created a second cluster at the address of a voter of the cluster {cluster}; to join that \
             cluster, move the data directory aside, and start the node with --join; if that cluster is obsolete, stop \
             its nodes, and delete the file `yielded` in the data directory"
        );
        if let Some(path) = self.0.clone()
            && let Err(error) = (NoteFile { path, text: format!("{why}\n") }).write()
        {
            tracing::error!(%error, "the next start of this node is not prevented");
        }
        why
    }
}
