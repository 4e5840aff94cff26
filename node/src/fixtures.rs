//! Values that the unit tests of several modules need.

use std::os::unix::fs::PermissionsExt as _;
use std::sync::Arc;

pub(crate) use tenure_sdk::fixtures::idle_client;
use tenure_security::Keyring;

/// Returns the keys of a new secret.
pub(crate) fn keyring(cluster: &str) -> Arc<Keyring> {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("secret");
    std::fs::write(&path, &**tenure_security::Secret::generate().to_text()).unwrap();
    std::fs::set_permissions(&path, std::fs::Permissions::from_mode(0o600)).unwrap();
    tenure_api::secret_files::open(cluster, Some(path), None).unwrap().unwrap()
}
