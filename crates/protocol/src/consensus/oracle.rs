//! The location of the test data from etcd-io/raft (Apache-2.0). Tests compare the results of this crate with it.

use std::path::{Path, PathBuf};

use crate::coverage::skipped;

/// Returns the directory `name` of the test data. It is below `TENURE_ORACLES` if that environment variable is set, and
/// the directory must then exist. Otherwise it is searched beside the repository. If there is none, the test is
/// reported as left out.
#[allow(clippy::disallowed_methods, reason = "a test may ask its environment where its data is")]
pub(super) fn folder(name: &str) -> Option<PathBuf> {
    if let Some(asked) = std::env::var_os("TENURE_ORACLES") {
        let folder = Path::new(&asked).join(name);
        assert!(folder.is_dir(), "TENURE_ORACLES names no folder that holds {name}");
        return Some(folder);
    }
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let found = root.ancestors().map(|above| above.join("shared/oracles/etcd-raft").join(name)).find(|it| it.is_dir());
    if found.is_none() {
        skipped("it needs the test data of etcd-io/raft, in the folder that TENURE_ORACLES names");
    }
    found
}
