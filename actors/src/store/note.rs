//! Notes: small files in the data directory that the next start reads in addition to the log, such as the cluster's
//! name.
//!
//! # Invariants
//!
//! * After a crash, a note has its old text or its new one. After a write, its text and its name are durable.
//! * A file gets the name of a note only after its sync has succeeded. So a note never has text that the disk lacks.

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::path::PathBuf;

use bytes::Bytes;
use tenure_platform::files::{Draft, PRIVATE, directory_of, sync_directory};
use tenure_protocol::LogId;
use tenure_protocol::durable::Durable;

use super::{LogStore, StoreChange, StoreError};

/// A small file and its new text.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NoteFile {
    /// The file.
    pub path: PathBuf,
    /// The whole content.
    pub text: String,
}

impl NoteFile {
    /// Writes the text to the file, durably.
    ///
    /// # Errors
    ///
    /// [`StoreError`] with the path and the cause.
    pub fn write(&self) -> Result<(), StoreError> {
        let written = if fs::read(&self.path).is_ok_and(|found| found == self.text.as_bytes()) {
            // The file has this text already, but the process that wrote it may have ended before it could sync.
            File::open(&self.path)
                .and_then(|file| file.sync_all())
                .and_then(|()| sync_directory(directory_of(&self.path)))
        } else {
            self.replace()
        };
        written.map_err(|cause| StoreError::io("write", &self.path, cause))
    }

    fn replace(&self) -> io::Result<()> {
        let mut draft = Draft::at(self.path.with_extension("new"), PRIVATE)?;
        draft.write_all(self.text.as_bytes())?;
        draft.replace_durably(&self.path)
    }
}

/// A wrapper around a store that writes the notes at the moment at which the node becomes part of a cluster. That is
/// the commit that contains the cluster's genesis. The notes are durable before this commit is acknowledged.
pub(crate) struct NoteWritingStore {
    pub(crate) store: Box<dyn LogStore>,
    /// The notes to write after that commit.
    pub(crate) at_genesis: Vec<NoteFile>,
}

impl LogStore for NoteWritingStore {
    fn load(&mut self) -> Result<Durable, StoreError> {
        self.store.load()
    }

    fn commit(&mut self, changes: &[StoreChange]) -> Result<bool, StoreError> {
        let has_unneeded_data = self.store.commit(changes)?;
        if changes.iter().filter_map(StoreChange::batch).any(|batch| batch.genesis.is_some()) {
            self.at_genesis.iter().try_for_each(NoteFile::write)?;
        }
        Ok(has_unneeded_data)
    }

    fn read(&mut self, last: LogId, place: u32) -> Result<Option<(u32, Bytes)>, StoreError> {
        self.store.read(last, place)
    }
}
