//! The files that the directory of `--results` contained before a run. The user is warned of them, because a script
//! that reads `*.out` would mistake them for results of this run.
//!
//! With `tenure map --results DIR`, the output of input line 7 is saved as `7.out`, or as `7.failed` if its command has
//! failed, and its stderr as `7.err`. A *run* is one invocation of `tenure map`.

use std::collections::BTreeSet;
use std::path::Path;
use std::{fmt, fs, io};

use api::text::counted;
use sdk::handler::outputs::OutputStream;

/// The files of earlier runs, without those that this run has confirmed as its own.
#[derive(Debug, Default)]
pub(super) struct EarlierFiles {
    /// The earlier files that this run has not written, removed or confirmed.
    remaining: BTreeSet<ResultFileName>,
    /// The files `N.out` that this run has replaced with different content.
    replaced: BTreeSet<ResultFileName>,
}

/// A name such as `7.out`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct ResultFileName {
    pub(super) line: u64,
    pub(super) ending: Ending,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Ending {
    Out,
    Failed,
    Err,
}

impl EarlierFiles {
    pub(super) fn list(directory: &Path) -> io::Result<Self> {
        let mut files = Self::default();
        for entry in fs::read_dir(directory)? {
            files.remaining.extend(entry?.file_name().to_str().and_then(ResultFileName::parse));
        }
        Ok(files)
    }

    pub(super) fn note_written(&mut self, name: ResultFileName) {
        if self.remaining.remove(&name) && name.ending == Ending::Out {
            self.replaced.insert(name);
        }
    }

    /// Forgets a file that was removed, or that belongs to this run.
    pub(super) fn forget(&mut self, name: ResultFileName) {
        self.remaining.remove(&name);
    }

    /// Names the files that were replaced, and those from `first_line` on that are left.
    pub(super) fn warnings(&self, directory: &Path, first_line: u64) -> Vec<String> {
        let directory = directory.display();
        let replaced = summary(self.replaced.iter())
            .map(|(files, names)| format!("replaced {files} with different content in `{directory}`: {names}"));
        let left = summary(self.remaining.iter().filter(|name| name.line >= first_line))
            .map(|(files, names)| format!("`{directory}` still has {files} of another job or run: {names}"));
        replaced.into_iter().chain(left).collect()
    }
}

impl ResultFileName {
    fn parse(text: &str) -> Option<Self> {
        let line = text.split_once('.')?.0.parse().ok()?;
        let names = [Ending::Out, Ending::Failed, Ending::Err].map(|ending| Self { line, ending });
        names.into_iter().find(|name| name.to_string() == text)
    }

    pub(super) fn stream(self) -> OutputStream {
        if self.ending == Ending::Err { OutputStream::Stderr } else { OutputStream::Stdout }
    }
}

impl fmt::Display for ResultFileName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let ending = match self.ending {
            Ending::Out => "out",
            Ending::Failed => "failed",
            Ending::Err => "err",
        };
        write!(f, "{}.{ending}", self.line)
    }
}

/// Returns the number of files in words, and their first names. Returns `None` if there are none.
fn summary<'a>(mut names: impl Iterator<Item = &'a ResultFileName>) -> Option<(String, String)> {
    let first: Vec<String> = names.by_ref().take(NAMED_MAX).map(ResultFileName::to_string).collect();
    let others = names.count();
    let more = if others > 0 { ", ..." } else { "" };
    (!first.is_empty()).then(|| (counted(first.len() + others, "file"), first.join(", ") + more))
}

/// Maximum number of names in a warning.
const NAMED_MAX: usize = 10;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_results_of_wanted_lines_are_named() {
        let place = tempfile::tempdir().unwrap();
        for name in ["1.out", "10.err", "9.failed", "07.out", "7.out.gz", "a.out"] {
            fs::write(place.path().join(name), "").unwrap();
        }
        let warnings = EarlierFiles::list(place.path()).unwrap().warnings(Path::new("out"), 2);
        assert_eq!(warnings, ["`out` still has 2 files of another job or run: 9.failed, 10.err"]);
    }
}
