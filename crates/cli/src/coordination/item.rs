//! Passes an item of a queue to the command that `tenure queue pop` starts for it.
//!
//! The item is in a file. For convenience, it is also in an environment variable, if a variable can hold it. No command
//! can be started with a variable that contains NUL or is longer than [`WORD_MAX`], and an item for which no command
//! can be started would stay first in the queue for ever. If no file can be written, the variable alone must be enough.

use std::ffi::OsString;
use std::io::{self, Write as _};
use std::os::unix::ffi::OsStringExt as _;
use std::path::Path;

use tempfile::NamedTempFile;
use tenure_api::diagnostic::{Code, Diagnostic};
use tenure_api::types::Claim;

use crate::coordination::guardian::Variable;

/// An item of a queue. Its file is removed when this value is dropped.
pub(crate) struct QueueItemFile {
    file: io::Result<NamedTempFile>,
    value: Vec<u8>,
}

impl QueueItemFile {
    /// Writes the item of a granted claim to a file. Returns `None` if the claim is not for an item of a queue.
    pub(crate) fn of(grant: &Claim) -> Result<Option<Self>, Diagnostic> {
        if grant.item.is_none() {
            return Ok(None);
        }
        let value = grant
            .value()
            .ok_or_else(|| Diagnostic::new(Code::Internal, "the node sent an item that cannot be decoded"))?;
        Self::within(&std::env::temp_dir(), value).map(Some)
    }

    /// Creates an item in a file of this directory. Fails if the file cannot be written and no variable can hold the
    /// item.
    fn within(directory: &Path, value: Vec<u8>) -> Result<Self, Diagnostic> {
        let written = || {
            let mut file = tempfile::Builder::new().prefix("tenure-item-").tempfile_in(directory)?;
            file.write_all(&value)?;
            Ok(file)
        };
        let item = Self { file: written(), value };
        match item.without_file() {
            Some(why) if item.variable_value().is_none() => {
                Err(Diagnostic::new(Code::Internal, why).hint("set TMPDIR to a writable directory"))
            }
            _ => Ok(item),
        }
    }

    /// Returns the reason why the item is in no file, if that is so.
    pub(crate) fn without_file(&self) -> Option<String> {
        self.file.as_ref().err().map(|error| format!("cannot write the item to a file: {error}"))
    }

    /// Returns the value of `TENURE_ITEM`, if a variable can hold the item.
    fn variable_value(&self) -> Option<OsString> {
        let fits = !self.value.contains(&0) && ITEM.len() + "=".len() + self.value.len() <= WORD_MAX;
        fits.then(|| OsString::from_vec(self.value.clone()))
    }

    pub(crate) fn environment(&self) -> [Variable; 2] {
        let file = self.file.as_ref().ok().map(|file| file.path().into());
        [(ITEM, self.variable_value()), ("TENURE_ITEM_FILE", file)]
    }
}

const ITEM: &str = "TENURE_ITEM";

/// Number of bytes that Linux allows for one argument of a program, or for one variable with its name, without the
/// NUL that ends it.
pub(crate) const WORD_MAX: usize = 128 * 1024 - 1;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn where_no_file_can_be_written_the_variable_must_do() {
        let directory = tempfile::tempdir().unwrap();
        let both = QueueItemFile::within(directory.path(), b"a".to_vec()).unwrap();
        assert!(both.without_file().is_none());
        assert!(both.environment().iter().all(|(_, value)| value.is_some()));
        let nowhere = directory.path().join("nowhere");
        let word = QueueItemFile::within(&nowhere, b"a".to_vec()).unwrap();
        assert!(word.without_file().is_some());
        assert_eq!(word.environment(), [(ITEM, Some("a".into())), ("TENURE_ITEM_FILE", None)]);
        assert!(QueueItemFile::within(&nowhere, b"a\0b".to_vec()).is_err(), "it would reach nobody");
    }
}
