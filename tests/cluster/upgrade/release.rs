//! The binaries of releases.
//!
//! They are not a part of this repository. Maintainers keep them in the directory `shared` beside it, as `.ci/run`
//! describes.

use std::path::{Path, PathBuf};
use std::process::Command;

use tempfile::TempDir;

use crate::support::skipped;

/// A released version of Tenure.
pub struct Release {
    pub number: &'static str,
    commit: &'static str,
}

/// A copy of a release's binary. It is removed when this is dropped.
pub struct Unpacked(TempDir);

impl Release {
    /// The release from which a cluster is upgraded node by node.
    pub const PREVIOUS: Self = Self { number: "0.11.0", commit: "eb54a07" };

    /// The release before the previous one. Its nodes do not work with nodes of this build.
    pub const OLDER: Self = Self { number: "0.10.0", commit: "9f27904" };

    /// Unpacks the binary. Without the maintainers' directory, reports that the test is left out.
    pub fn unpack(&self) -> Option<Unpacked> {
        let shared = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../shared");
        if !shared.is_dir() {
            skipped(&format!("it needs the binary of release {}", self.number));
            return None;
        }
        let packed = shared.join(format!("compat/tenure-{}.xz", self.commit));
        let unpacked = Unpacked(tempfile::tempdir().expect("there is a directory for temporary files"));
        // The shell opens the file. If this process did, a child of another test could inherit it and keep it open for
        // writing, and Linux does not start such a file.
        let script = r#"xz -dc "$0" > "$1" && chmod +x "$1""#;
        let status = Command::new("sh").args(["-c", script]).arg(&packed).arg(unpacked.path()).status();
        assert!(status.expect("there is a shell").success(), "cannot unpack {}", packed.display());
        Some(unpacked)
    }
}

impl Unpacked {
    /// Returns the path of the binary.
    pub fn path(&self) -> PathBuf {
        self.0.path().join("tenure")
    }
}
