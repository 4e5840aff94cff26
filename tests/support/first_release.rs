//! The binary of release 0.1.0, for tests of upgrades.
//!
//! The packed binary is not a part of this repository. It is in the folder `shared` beside it, or at the path in
//! `TENURE_FIRST_RELEASE`.

use std::path::{Path, PathBuf};
use std::process::Command;

use tempfile::TempDir;

use super::skipped;

/// The unpacked binary. It is removed when this is dropped.
pub struct FirstRelease(TempDir);

impl FirstRelease {
    /// Unpacks the binary. If it is missing, reports that the test is left out, but fails if the variable is set.
    pub fn unpack() -> Option<Self> {
        let told = std::env::var_os("TENURE_FIRST_RELEASE").map(PathBuf::from);
        let beside = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../shared/compat/tenure-2e8e93a.xz");
        let packed = told.clone().unwrap_or(beside);
        if !packed.is_file() {
            let lacks = format!("there is no {}", packed.display());
            assert!(told.is_none(), "{lacks}");
            skipped(&lacks);
            return None;
        }
        let folder = tempfile::tempdir().expect("there is a folder for temporary files");
        // The shell opens the file. If this process did, a child of another test could inherit it and keep it open for
        // writing, and Linux does not start such a file.
        let unpack = r#"xz -dc "$0" > "$1" && chmod +x "$1""#;
        let status = Command::new("sh").args(["-c", unpack]).arg(packed).arg(folder.path().join(NAME)).status();
        assert!(status.expect("there is a shell").success(), "it is unpacked, which needs `xz`");
        Some(Self(folder))
    }

    /// Returns the path of the binary.
    pub fn path(&self) -> PathBuf {
        self.0.path().join(NAME)
    }
}

const NAME: &str = "tenure";
