//! The files with the secret and the certificate of a node.

use tenure_security::{FileError, Keyring, KeyringFiles, unix_time};

use super::finding::{Finding, FindingLevel};

/// Reads the files as a node does when it starts.
pub(super) fn check(files: KeyringFiles) -> Vec<Finding> {
    let secret = files.secret.display().to_string();
    let certificate = files.tls.as_ref().map(|tls| tls.certificate.display().to_string());
    // Any cluster name works here: the name only affects the derived keys, not whether the files are usable.
    let keyring = match Keyring::open("tenure", files) {
        Ok(keyring) => keyring,
        Err(error) => return vec![unusable(&error)],
    };
    let mut findings = vec![Finding::new(FindingLevel::Ok, "secret", format!("secret in {secret}"), "usable")];
    findings.extend(certificate.map(|file| judge_certificate(&file, |at| keyring.refusal(at))));
    findings
}

fn unusable(error: &FileError) -> Finding {
    let finding = Finding::new(FindingLevel::Fault, "secret", "secret and certificates", error.to_string());
    finding.should_be("usable").remedy(error.remedy().unwrap_or_else(|| "replace the file".to_owned()))
}

/// Judges a certificate. `refusal` returns the reason why other nodes refuse it at a time, in seconds since 1970.
fn judge_certificate(file: &str, refusal: impl Fn(u64) -> Option<String>) -> Finding {
    let now = unix_time();
    let (level, value) = match (refusal(now), refusal(now + VALID_S)) {
        (Some(why), _) => (FindingLevel::Fault, why),
        (None, Some(_)) => (FindingLevel::Warning, "expires soon".to_owned()),
        (None, None) => (FindingLevel::Ok, "valid".to_owned()),
    };
    Finding::new(level, "certificate", format!("certificate in {file}"), value)
        .should_be("valid for two more weeks")
        .remedy("get a new certificate from the CA in --tls-ca, and send SIGHUP to reload it")
}

/// Time for which a certificate should still be valid, in seconds.
const VALID_S: u64 = 14 * 24 * 3600;

#[cfg(test)]
mod tests {
    use std::fs::{Permissions, set_permissions, write};
    use std::os::unix::fs::PermissionsExt as _;

    use tenure_security::Secret;

    use super::*;

    #[test]
    fn a_secret_that_others_can_read_is_a_fault_with_its_remedy() {
        let file = tempfile::NamedTempFile::new().unwrap();
        write(file.path(), &**Secret::generate().to_text()).unwrap();
        let level = |mode| {
            set_permissions(file.path(), Permissions::from_mode(mode)).unwrap();
            check(KeyringFiles { secret: file.path().to_owned(), tls: None })[0].level
        };
        assert_eq!([level(0o600), level(0o644)], [FindingLevel::Ok, FindingLevel::Fault]);
    }

    #[test]
    fn a_certificate_is_replaced_before_it_expires() {
        let level = |left: u64| {
            let end = unix_time() + left;
            judge_certificate("file", |at| (at > end).then(|| "expired".to_owned())).level
        };
        assert_eq!([level(VALID_S / 2), level(VALID_S * 2)], [FindingLevel::Warning, FindingLevel::Ok]);
        assert_eq!(judge_certificate("file", |_| Some("expired".to_owned())).level, FindingLevel::Fault);
    }
}
