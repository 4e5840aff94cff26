//! The binary of release 0.1.0, for tests of upgrades.
//!
//! The binary is not a part of this repository. `TENURE_FIRST_RELEASE` names it, plain or packed by `xz`, and
//! `tests/build-first-release` builds it. Without the variable, a packed one is looked for beside the repository.

use std::path::{Path, PathBuf};
use std::process::Command;

use tempfile::TempDir;

use super::skipped;

/// A copy of the binary. It is removed when this is dropped.
pub struct FirstRelease(TempDir);

impl FirstRelease {
    /// Unpacks or copies the binary. If there is none, reports that the test is left out, but fails if the variable is
    /// set.
    pub fn unpack() -> Option<Self> {
        let Some(source) = source() else {
            skipped("it needs release 0.1.0; set TENURE_FIRST_RELEASE=$(tests/build-first-release)");
            return None;
        };
        assert!(source.is_file(), "TENURE_FIRST_RELEASE names {}, which is not a file", source.display());
        let folder = tempfile::tempdir().expect("there is a folder for temporary files");
        // The shell opens the file. If this process did, a child of another test could inherit it and keep it open for
        // writing, and Linux does not start such a file.
        let read = if source.extension().is_some_and(|ending| ending == "xz") { "xz -dc" } else { "cat" };
        let script = format!(r#"{read} "$0" > "$1" && chmod +x "$1""#);
        let status = Command::new("sh").args(["-c", &script]).arg(source).arg(folder.path().join(NAME)).status();
        assert!(status.expect("there is a shell").success(), "`{read}` has failed");
        Some(Self(folder))
    }

    /// Returns the path of the binary.
    pub fn path(&self) -> PathBuf {
        self.0.path().join(NAME)
    }
}

/// Returns the path of the plain or packed binary. A relative path starts at the root of the repository.
fn source() -> Option<PathBuf> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    match std::env::var_os("TENURE_FIRST_RELEASE") {
        Some(path) => Some(root.join(path)),
        None => Some(root.join("../shared/compat/tenure-2e8e93a.xz")).filter(|beside| beside.is_file()),
    }
}

const NAME: &str = "tenure";
