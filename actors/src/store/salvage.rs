//! Salvage: reads the undamaged parts of damaged logs, for a recovery that has nothing better.
//!
//! Suppose that the only surviving node of a cluster has found its log damaged, and has set the files aside under new
//! names. The module `recovery` then calls this one, to save as much as possible.
//!
//! A log is a redb file and a journal of the commits after it. The redb file is read as a whole or not at all. The
//! journal is read up to the first damaged record. Each of its records names its node, its offset and its *round*, the
//! series of commits between two writes of the redb file. So every journal in the directory can be tried, and only the
//! records that continue the redb file count.
//!
//! # Invariants
//!
//! * Only copies are opened, so nothing in the data directory changes.
//! * The result is a state that the node's disk has had. No commit is skipped, and none is applied in part.

use std::fs;
use std::path::{Path, PathBuf};

use super::StoreError;
use super::disk::{self, DAMAGED, FILE, JOURNAL, JOURNAL_DAMAGED};
use super::journal::Journal;
use super::tables::{self, TableReader};

/// Returns the redb files in a data directory that may hold data: first its own, then those that were moved away, the
/// newest first.
pub(super) fn databases(directory: &Path) -> Vec<PathBuf> {
    files(directory, FILE, DAMAGED)
}

/// Repairs the copy of a damaged log in the scratch directory `draft`, so that it can be opened. Combines the redb file
/// there with the journal in the data directory `directory` that continues it furthest, and returns the path of that
/// journal, if there is one.
pub(super) fn mend(draft: &Path, directory: &Path) -> Result<Option<PathBuf>, StoreError> {
    let database = draft.join(FILE);
    let (node, round) = disk::guarded(&database, || {
        let engine = disk::reopen(&database)?;
        let rows = TableReader::new(engine.db(), &database)?;
        rows.check_format()?;
        // A log is marked as retired when it is set aside, and could then not be opened. The mark is cleared in the
        // copy.
        if rows.row(tables::RETIRED)? {
            tables::transaction(engine.db(), &database, |rows| rows.put(tables::RETIRED, &false))?;
        }
        Ok((rows.row(tables::NODE)?, rows.row(tables::ROUND)?))
    })?;
    let (mut records, mut source) = (Vec::new(), None);
    for journal in files(directory, JOURNAL, JOURNAL_DAMAGED) {
        disk::check_journal(&journal, &database, true)?;
        let image = fs::read(&journal).map_err(|cause| StoreError::io("read", &journal, cause))?;
        let found = Journal::readable(&image, node, round);
        if found.len() > records.len() {
            (records, source) = (found.to_vec(), Some(journal));
        }
    }
    let journal = draft.join(JOURNAL);
    fs::write(&journal, Journal::image(node, &records)).map_err(|cause| StoreError::io("write", &journal, cause))?;
    Ok(source)
}

/// Returns the file `current`, if it exists, and those that were moved away under `aside_prefix` and a number, the
/// highest number first.
fn files(directory: &Path, current: &str, aside_prefix: &str) -> Vec<PathBuf> {
    let names = fs::read_dir(directory).into_iter().flatten().flatten().map(|entry| entry.file_name());
    let number = |file: &std::ffi::OsStr| file.to_str()?.strip_prefix(aside_prefix)?.parse::<u64>().ok();
    let mut numbers: Vec<u64> = names.filter_map(|file| number(&file)).collect();
    numbers.sort_unstable_by(|a, b| b.cmp(a));
    let aside = numbers.into_iter().map(|number| directory.join(format!("{aside_prefix}{number}")));
    Some(directory.join(current)).filter(|current| current.exists()).into_iter().chain(aside).collect()
}
