//! Opens the files with a cluster's secret and certificates, and explains why that fails.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use tenure_security::{FileError, Keyring, KeyringFiles, TlsFiles, unix_time};

use crate::diagnostic::{Code, Diagnostic};
use crate::paths;

/// Reads the files with the secrets and certificates of a node. Returns `None` if it has no secret.
pub fn open(cluster: &str, secret: Option<PathBuf>, tls: Option<TlsFiles>) -> Result<Option<Arc<Keyring>>, Diagnostic> {
    match (secret, tls) {
        (Some(secret), tls) => {
            let keyring = Keyring::open(cluster, KeyringFiles { secret, tls }).map_err(|error| explain(&error))?;
            // `refusal` is the reason why other nodes would reject this node's certificate. It is only a warning: the
            // node may have no peers, or its clock may not be set yet.
            if let Some(why) = keyring.refusal(unix_time()) {
                tracing::warn!("other nodes refuse the certificate of --tls-cert: {why}");
            }
            Ok(Some(keyring))
        }
        (None, Some(_)) => Err(Diagnostic::new(Code::Config, "a node with certificates also needs a secret")
            .cause("gossip is encrypted with the secret, not with certificates")
            .hint("add --secret")),
        (None, None) => Ok(None),
    }
}

/// Reads the file with the secrets of a client. The keyring reloads the file when it changes.
pub fn of_client(cluster: &str, file: &Path) -> Result<Arc<Keyring>, Diagnostic> {
    let unusable = |why| Diagnostic::new(Code::Config, format!("the path of the secret cannot be used: {why}"));
    Keyring::of_client(cluster, &paths::expand_home(file).map_err(unusable)?).map_err(|error| explain(&error))
}

/// Converts the error of a file, with its remedy.
pub fn explain(error: &FileError) -> Diagnostic {
    let diagnostic = Diagnostic::new(Code::Config, error.to_string());
    match error.remedy() {
        Some(remedy) => diagnostic.hint(remedy),
        None => diagnostic,
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use std::os::unix::fs::PermissionsExt as _;

    use super::*;

    /// Returns the keys of a new secret.
    pub(crate) fn keyring(cluster: &str) -> Arc<Keyring> {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("secret");
        std::fs::write(&path, &**tenure_security::Secret::generate().to_text()).unwrap();
        std::fs::set_permissions(&path, std::fs::Permissions::from_mode(0o600)).unwrap();
        open(cluster, Some(path), None).unwrap().unwrap()
    }

    #[test]
    fn a_node_names_the_file_and_the_remedy() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("photos.secret");
        let error = open("photos", Some(path.clone()), None).unwrap_err();
        assert!(error.hint.unwrap().contains(&format!("tenure secret new > {}", path.display())));
        std::fs::write(&path, &**tenure_security::Secret::generate().to_text()).unwrap();
        std::fs::set_permissions(&path, std::fs::Permissions::from_mode(0o644)).unwrap();
        let error = open("photos", Some(path.clone()), None).unwrap_err();
        assert_eq!(error.hint.unwrap(), format!("run `chmod 600 {}`", path.display()));
        let given = TlsFiles { certificate: path.clone(), key: path.clone(), authority: path };
        assert!(open("photos", None, Some(given)).unwrap_err().hint.unwrap().contains("--secret"));
        assert!(open("photos", None, None).unwrap().is_none());
    }
}
