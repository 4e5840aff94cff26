//! The index of the directory of `--results`: one JSON object for each stdout file, with the input line that has
//! produced it.
//!
//! An entry is appended as soon as its file is saved, so the index also covers an invocation that is killed. The last
//! entry for a file counts. At the end of an invocation, the index is sorted, and outdated entries are removed.
//!
//! The file is hidden, because a script may read the outputs with `cat DIR/*`.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, Write as _};
use std::path::Path;

use serde::{Deserialize, Serialize};
use tempfile::NamedTempFile;
use tenure_api::types::{Encoding, encoded};

use super::results_directory::ResultFileName;

#[derive(Serialize, Deserialize)]
struct ResultsIndexLine {
    line: u64,
    file: String,
    input: Option<String>,
    input_encoding: Option<Encoding>,
}

/// Appends the entry for a file.
pub(super) fn add(directory: &Path, name: ResultFileName, input: &[u8]) -> io::Result<()> {
    let (input, input_encoding) = encoded(input);
    let mut text =
        serde_json::to_vec(&ResultsIndexLine { line: name.line, file: name.to_string(), input, input_encoding })?;
    text.push(b'\n');
    File::options().create(true).append(true).open(directory.join(NAME))?.write_all(&text)
}

/// Replaces the index with the last entry for each existing file, in the order of the lines. The new index is written
/// to the temporary file `draft` first.
pub(super) fn sort(directory: &Path, mut draft: NamedTempFile) -> io::Result<()> {
    let path = directory.join(NAME);
    if fs::metadata(&path)?.len() > SORTED_MAX {
        return Ok(());
    }
    let (old, mut entries) = (fs::read(&path)?, BTreeMap::new());
    for text in old.split_inclusive(|byte| *byte == b'\n') {
        if let Ok(ResultsIndexLine { line, file, .. }) = serde_json::from_slice(text) {
            entries.insert((line, file), text);
        }
    }
    entries.retain(|(_, file), _| directory.join(file).exists());
    draft.write_all(&Vec::from_iter(entries.into_values()).concat())?;
    draft.persist(path)?;
    Ok(())
}

pub(super) const NAME: &str = ".index.jsonl";

/// Maximum size of an index that is sorted, in bytes. Sorting needs the whole index in memory.
const SORTED_MAX: u64 = 64 << 20;
