//! Certificates that this process did not issue: the files of an organisation, and the certificate that a member has
//! issued for a worker.
//!
//! The files can be replaced and reloaded while the node runs. A wrong file must not cut the node off from its peers
//! and clients, so `may_replace` checks the new certificate as they would.
//!
//! It looks for three kinds of defect: a name that the new certificate lacks (`lost_name`), a certificate that is
//! invalid as such (`fault`), and a CA that the peers do not trust yet (`unknown_to`). An *authority* is a CA
//! certificate. The second half of the file reads PEM files, and turns the errors of the TLS libraries into advice.
//!
//! # Invariants
//!
//! * A certificate that peers or clients would refuse never replaces one that they accept.
//! * No error shows a part of a private key.

use std::fs::File;
use std::io::Read as _;
use std::path::Path;

use tokio_rustls::rustls::pki_types::pem::{self, PemObject};
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use tokio_rustls::rustls::{CertificateError, Error};
use webpki::EndEntityCert;
use zeroize::Zeroizing;

use crate::authority::Certified;
use crate::clock::{is_about_dates, utc};
use crate::file::{self, FileError};
use crate::keyring::TlsFiles;
use crate::tls::{self, CertificateName, SCHEME};

/// The content of [`TlsFiles`], or the certificates of a worker.
pub(crate) struct ProvidedCertificates {
    /// The certificate chain and the private key of this process.
    pub(crate) own: Certified,
    pub(crate) authorities: Vec<CertificateDer<'static>>,
    /// True if the authority belongs to an organisation. Its certificates need not name a process.
    pub(crate) is_foreign: bool,
}

/// The names under which a process shows its certificate.
#[derive(Default)]
pub(crate) struct CertificateNames {
    /// The name of the process on its links.
    pub(crate) process: Option<CertificateName>,
    /// The host names and addresses of its HTTPS server.
    pub(crate) hosts: Vec<String>,
}

/// The reason why others refuse a certificate. Times are in seconds since 1970.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum CertificateDefect {
    #[error("it expired at {}, and the clock of this machine shows {}", utc(*.end), utc(*.now))]
    Expired { end: u64, now: u64 },
    #[error("it is not valid before {}, and the clock of this machine shows {}", utc(*.begin), utc(*.now))]
    Early { begin: u64, now: u64 },
    #[error("another CA issued it, or an intermediate certificate is missing")]
    OtherAuthority,
    #[error("its CA is new, so the other nodes would refuse it; first add that CA to --tls-ca on all nodes")]
    NewAuthority,
    #[error("its CA certificate has expired, or is not valid yet")]
    AuthorityDates,
    #[error("it lacks the extended key usage serverAuth; it needs both serverAuth and clientAuth")]
    NotForServers,
    #[error("it lacks the extended key usage clientAuth; it needs both serverAuth and clientAuth")]
    NotForClients,
    #[error("it names another node")]
    OtherNode,
    #[error("it is for none of the host names and addresses of this node")]
    OtherHosts,
    #[error("{0}")]
    Other(String),
}

impl ProvidedCertificates {
    /// Reads the files, and checks that the key belongs to the certificate.
    pub(crate) fn read(files: &TlsFiles) -> Result<Self, FileError> {
        let own = Certified { key: private_key(&files.key)?, chain: chain(&files.certificate)? };
        let given = Self { own, authorities: chain(&files.authority)?, is_foreign: true };
        tls::roots(&given.authorities).map_err(|error| unusable(&files.authority, flaw(&error)))?;
        tls::check(&given).map_err(|error| match error {
            Error::InconsistentKeys(_) => {
                unusable(&files.certificate, format!("it does not belong to the key in {}", files.key.display()))
            }
            Error::InvalidCertificate(_) => unusable(&files.certificate, flaw(&error)),
            _ => unusable(&files.key, "the key is damaged, or is none of RSA, ECDSA and Ed25519"),
        })?;
        Ok(given)
    }

    /// Returns the reason why others refuse the certificate at this time, in seconds since 1970.
    pub(crate) fn fault(&self, now: u64) -> Option<CertificateDefect> {
        let chain = &self.own.chain;
        if let Err(error) = tls::verify_server(chain, &self.authorities, now) {
            return Some(CertificateDefect::of(&error, CertificateDefect::NotForServers));
        }
        // rustls ignores the dates of an authority, but other HTTPS clients do not.
        let mut current_authorities = self.authorities.clone();
        current_authorities.retain(|authority| {
            // The authority is verified against itself, only to learn if its dates are valid.
            let alone = std::slice::from_ref(authority);
            !tls::verify_server(alone, alone, now).is_err_and(|error| is_about_dates(&error))
        });
        if tls::verify_server(chain, &current_authorities, now).is_err() {
            return Some(CertificateDefect::AuthorityDates);
        }
        tls::verify_client(chain, &self.authorities, now)
            .err()
            .map(|error| CertificateDefect::of(&error, CertificateDefect::NotForClients))
    }

    /// Returns an error if these certificates must not take the place of the `old` ones.
    pub(crate) fn may_replace(&self, old: &Self, names: &CertificateNames, now: u64) -> Result<(), CertificateDefect> {
        let is_same = self.own.chain == old.own.chain;
        let name_defect = if is_same { None } else { self.lost_name(old, names) };
        let defect = name_defect.or_else(|| self.fault(now)).or_else(|| self.unknown_to(old, now));
        let Some(defect) = defect else { return Ok(()) };
        // If the old certificate has a defect, too, the replacement is allowed in two cases:
        // * The certificate is unchanged. Its defect must not prevent the reload of a new secret.
        // * The new certificate lacks only clientAuth. A single node never connects to peers, so it works without that.
        let is_no_worse = (is_same || defect == CertificateDefect::NotForClients) && old.fault(now).is_some();
        if is_no_worse { Ok(()) } else { Err(defect) }
    }

    /// Returns a defect if peers that still trust only the authorities of `old` would accept the old certificate, but
    /// refuse the new one.
    fn unknown_to(&self, old: &Self, now: u64) -> Option<CertificateDefect> {
        let is_accepted = |given: &Self| tls::verify_server(&given.own.chain, &old.authorities, now).is_ok();
        (is_accepted(old) && !is_accepted(self)).then_some(CertificateDefect::NewAuthority)
    }

    /// Returns a defect if the certificate names another process, or if it is valid for none of this node's hosts
    /// although the old certificate was.
    fn lost_name(&self, old: &Self, names: &CertificateNames) -> Option<CertificateDefect> {
        if names.process.as_ref().is_some_and(|name| self.names_another(name)) {
            return Some(CertificateDefect::OtherNode);
        }
        (old.is_for_any(&names.hosts) && !self.is_for_any(&names.hosts)).then_some(CertificateDefect::OtherHosts)
    }

    fn names_another(&self, name: &CertificateName) -> bool {
        let Some(certificate) = self.certificate() else { return false };
        let named: Vec<&str> = certificate.valid_uri_names().filter(|uri| uri.starts_with(SCHEME)).collect();
        !named.is_empty() && !named.contains(&name.as_str())
    }

    fn is_for_any(&self, hosts: &[String]) -> bool {
        let mut hosts = hosts.iter().filter_map(|host| ServerName::try_from(host.as_str()).ok());
        self.certificate().is_some_and(|own| hosts.any(|host| own.verify_is_valid_for_subject_name(&host).is_ok()))
    }

    fn certificate(&self) -> Option<EndEntityCert<'_>> {
        self.own.chain.first()?.try_into().ok()
    }
}

impl CertificateDefect {
    /// Converts the error of a check. `usage` is returned if the certificate lacks the extended key usage that was
    /// checked, for servers or for clients.
    fn of(error: &Error, usage: Self) -> Self {
        let Error::InvalidCertificate(why) = error else { return Self::Other(flaw(error)) };
        match why {
            CertificateError::ExpiredContext { time, not_after } => {
                Self::Expired { end: not_after.as_secs(), now: time.as_secs() }
            }
            CertificateError::NotValidYetContext { time, not_before } => {
                Self::Early { begin: not_before.as_secs(), now: time.as_secs() }
            }
            CertificateError::UnknownIssuer | CertificateError::BadSignature => Self::OtherAuthority,
            CertificateError::InvalidPurposeContext { .. } => usage,
            _ => Self::Other(flaw(error)),
        }
    }
}

/// Describes a certificate that is invalid at any time and for any authority. The sentence begins with "it".
pub(crate) fn flaw(error: &Error) -> String {
    let inner = match error {
        Error::InvalidCertificate(CertificateError::BadEncoding) => return "it is damaged".into(),
        Error::InvalidCertificate(CertificateError::UnsupportedSignatureAlgorithmContext { .. }) => {
            return "it is signed with a weak or unknown algorithm, such as SHA-1, SHA-224 or a rare form of RSA-PSS; \
                    sign it with SHA-256 and the usual padding"
                .into();
        }
        Error::InvalidCertificate(CertificateError::UnsupportedSignatureAlgorithmForPublicKeyContext { .. }) => {
            return "it or its CA has an unsupported type of key; use RSA, P-256, P-384 or Ed25519".into();
        }
        Error::InvalidCertificate(CertificateError::Other(other)) => other.0.downcast_ref::<webpki::Error>(),
        _ => None,
    };
    match inner {
        Some(webpki::Error::CaUsedAsEndEntity) => {
            "it is a CA certificate (CA:TRUE); use a certificate that a CA has issued".into()
        }
        Some(webpki::Error::UnsupportedCertVersion) => {
            "it has version 1 of X.509; issue it with extensions, such as subjectAltName".into()
        }
        Some(webpki::Error::UnsupportedCriticalExtension) => {
            "it has a critical extension that is not checked, such as a policy; issue it without `critical`".into()
        }
        Some(webpki::Error::EndEntityUsedAsCa) => "it was issued with a certificate that lacks CA:TRUE".into(),
        Some(webpki::Error::NameConstraintViolation | webpki::Error::PathLenConstraintViolated) => {
            "it breaks its CA's constraints on names or on the length of the chain".into()
        }
        _ => format!("it is not valid ({error})"),
    }
}

/// Reads the private key of a PEM file that only its owner can read.
pub(crate) fn private_key(path: &Path) -> Result<PrivateKeyDer<'static>, FileError> {
    let failed = |error| FileError::Io { path: path.to_owned(), error };
    let file = File::open(path).map_err(failed)?;
    file::check_private(path, &file)?;
    // The buffer never grows, because that would leave copies in memory.
    let mut text = Zeroizing::new(Vec::with_capacity(KEY_FILE_MAX + 1));
    file.take(KEY_FILE_MAX as u64).read_to_end(&mut text).map_err(failed)?;
    PrivateKeyDer::from_pem_slice(&normalize_pem(&text)).map_err(|error| {
        if find(&text, ENCRYPTED).is_some() {
            return unusable(path, "the key is encrypted; `openssl pkey` writes it without its password");
        }
        unreadable(path, error, "private key")
    })
}

/// Reads all certificates of a PEM file.
pub(crate) fn chain(path: &Path) -> Result<Vec<CertificateDer<'static>>, FileError> {
    // The file may contain the private key, too.
    let text = Zeroizing::new(std::fs::read(path).map_err(|error| FileError::Io { path: path.to_owned(), error })?);
    let text = normalize_pem(&text);
    if find(&text, TRUSTED).is_some() {
        return Err(unusable(path, "it has a TRUSTED CERTIFICATE; `openssl x509` writes it as a plain one"));
    }
    let all: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(&text).collect();
    let all = all.and_then(|all| if all.is_empty() { Err(pem::Error::NoItemsFound) } else { Ok(all) });
    all.map_err(|error| unreadable(path, error, "certificate"))
}

/// Returns a PEM file with each `-----BEGIN` and `-----END` marker at the beginning of a line, because the PEM reader
/// overlooks any other block. Files that were joined by `cat` may have a byte order mark in the middle, or no line end
/// between them.
fn normalize_pem(text: &[u8]) -> Zeroizing<Vec<u8>> {
    // The buffer never grows, because that would leave copies in memory.
    let mut normalized = Zeroizing::new(Vec::with_capacity(2 * text.len() + 2));
    for line in text.split(|byte| b"\r\n".contains(byte)) {
        let second_marker = find(line, b"-----BEGIN").filter(|_| line.trim_ascii_start().starts_with(b"-----END"));
        let (first, second) = line.split_at(second_marker.unwrap_or(line.len()));
        for part in [first, second].map(trim_line).into_iter().filter(|part| !part.is_empty()) {
            normalized.push(b'\n');
            normalized.extend_from_slice(part);
        }
    }
    normalized.push(b'\n');
    normalized
}

/// Removes white space and byte order marks from both ends of a line.
fn trim_line(line: &[u8]) -> &[u8] {
    str::from_utf8(line)
        .map_or(line, |line| line.trim_matches(|c: char| c.is_whitespace() || c == '\u{feff}').as_bytes())
}

fn find(text: &[u8], word: &[u8]) -> Option<usize> {
    text.windows(word.len()).position(|part| part == word)
}

/// Converts an error of the PEM reader. Its own text could show a part of a private key.
fn unreadable(path: &Path, error: pem::Error, wanted: &str) -> FileError {
    match error {
        pem::Error::Io(error) => FileError::Io { path: path.to_owned(), error },
        pem::Error::NoItemsFound => unusable(path, format!("the file has no {wanted} in PEM format")),
        pem::Error::MissingSectionEnd { .. } => unusable(path, "the file is incomplete: its line END is missing"),
        _ => unusable(path, "the file is incomplete, or is not in PEM format"),
    }
}

pub(crate) fn unusable(path: &Path, why: impl ToString) -> FileError {
    FileError::Certificate { path: path.to_owned(), why: why.to_string() }
}

/// The word in both PEM forms of a key with a password.
const ENCRYPTED: &[u8] = b"ENCRYPTED";

/// The beginning of a certificate with OpenSSL's settings for trust, which may also forbid its use.
const TRUSTED: &[u8] = b"\n-----BEGIN TRUSTED CERTIFICATE";

/// Number of bytes that are read of the file with a key. The file may contain the certificates, too.
const KEY_FILE_MAX: usize = 256 * 1024;

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use rcgen::ExtendedKeyUsagePurpose::{ClientAuth, ServerAuth};
    use rcgen::{BasicConstraints, CertificateParams, IsCa, Issuer, KeyPair, SanType};

    use super::*;
    use crate::authority::{authority_params, date, end_params, server_names};
    use crate::https::{HttpsServer, pem_block};
    use crate::keyring::tests::{FIXED, file};
    use crate::keyring::{Keyring, KeyringFiles};
    use crate::secret::Secret;
    use crate::tls::{Tls, unix_time};

    /// An organisation that writes the files of one node.
    struct Organisation {
        directory: tempfile::TempDir,
        key: KeyPair,
        params: CertificateParams,
    }

    impl Organisation {
        fn new() -> Self {
            let (directory, key) = (tempfile::tempdir().unwrap(), KeyPair::generate().unwrap());
            Self { directory, key, params: authority_params("organisation", 0) }
        }

        fn write(&self, name: &str, text: &str) {
            file(self.directory.path(), name, &[text]);
        }

        fn read(&self, name: &str) -> String {
            std::fs::read_to_string(self.directory.path().join(name)).unwrap()
        }

        fn write_authority(&self, params: &CertificateParams) {
            self.write("authority", &pem_block("CERTIFICATE", params.self_signed(&self.key).unwrap().der()));
        }

        /// Writes all files, with a certificate that is good unless `change` spoils it.
        fn issue(&self, change: impl FnOnce(&mut CertificateParams)) {
            let mut params = end_params(server_names(&["n1.example".into()]), unix_time() - DAY, unix_time() + DAY);
            change(&mut params);
            let key = KeyPair::generate().unwrap();
            let certificate = params.signed_by(&key, &Issuer::from_params(&self.params, &self.key)).unwrap();
            self.write("certificate", &pem_block("CERTIFICATE", certificate.der()));
            self.write("key", &pem_block("PRIVATE KEY", key.serialized_der()));
            self.write("secret", FIXED);
            self.write_authority(&self.params);
        }

        /// Returns the keyring of node 1, which serves HTTPS as `n1.example`.
        fn open(&self) -> Arc<Keyring> {
            let [secret, certificate, key, authority] =
                ["secret", "certificate", "key", "authority"].map(|name| self.directory.path().join(name));
            let tls = Some(TlsFiles { certificate, key, authority });
            let keyring = Keyring::open("photos", KeyringFiles { secret, tls }).unwrap();
            drop(Tls::new(keyring.clone(), CertificateName::new("photos", 1, "member"), unix_time));
            drop(HttpsServer::new(keyring.clone(), vec!["localhost".into(), "n1.example".into()]));
            keyring
        }
    }

    type Change = fn(&mut CertificateParams);

    const DAY: u64 = 24 * 3600;

    fn named(node: u64) -> SanType {
        SanType::URI(CertificateName::new("photos", node, "member").as_str().try_into().unwrap())
    }

    #[test]
    fn a_certificate_that_cannot_be_used_never_replaces_a_good_one() {
        let ours = Organisation::new();
        ours.issue(|_| {});
        let keyring = ours.open();
        let good = keyring.keys();
        let refuses = |words: &str| {
            let why = keyring.reload().expect_err(words).to_string();
            assert!(why.contains(words) && Arc::ptr_eq(&good, &keyring.keys()), "{words}: {why}");
            ours.issue(|_| {});
        };
        let changes: [(&str, Change); 7] = [
            ("it expired at", |params| params.not_after = date(unix_time() - 60)),
            ("it is not valid before", |params| params.not_before = date(unix_time() + 600)),
            ("lacks the extended key usage clientAuth", |params| params.extended_key_usages = vec![ServerAuth]),
            ("lacks the extended key usage serverAuth", |params| params.extended_key_usages = vec![ClientAuth]),
            ("it is a CA certificate", |params| params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained)),
            ("names another node", |params| params.subject_alt_names.push(named(2))),
            ("none of the host names", |params| params.subject_alt_names = server_names(&["n2.example".into()])),
        ];
        for (words, change) in changes {
            ours.issue(change);
            refuses(words);
        }

        let theirs = Organisation::new();
        theirs.issue(|_| {});
        for (name, words) in [("authority", "another CA"), ("key", "does not belong to the key")] {
            ours.write(name, &theirs.read(name));
            refuses(words);
        }
        let mut expired = ours.params.clone();
        expired.not_after = date(unix_time() - 60);
        ours.write_authority(&expired);
        refuses("its CA certificate has expired");
        for name in ["certificate", "key", "authority"] {
            ours.write(name, &ours.read(name)[..100]);
            refuses(&format!("/{name}: the file is incomplete"));
            ours.write(name, "");
            refuses(&format!("/{name}: the file has no"));
        }
        ours.write("key", &pem_block("ENCRYPTED PRIVATE KEY", &[7; 90]));
        refuses("the key is encrypted");

        ours.issue(|params| params.subject_alt_names.push(named(1)));
        keyring.reload().unwrap();
        assert!(!Arc::ptr_eq(&good, &keyring.keys()));
    }

    #[test]
    fn a_new_authority_must_be_trusted_before_its_certificate_is_shown() {
        let (ours, next) = (Organisation::new(), Organisation::new());
        ours.issue(|_| {});
        next.issue(|_| {});
        let keyring = ours.open();
        let take = |names: &[&str]| names.iter().for_each(|name| ours.write(name, &next.read(name)));
        take(&["certificate", "key", "authority"]);
        assert!(keyring.reload().unwrap_err().to_string().contains("its CA is new"));

        ours.issue(|_| {});
        ours.write("authority", &(ours.read("authority") + &next.read("authority")));
        keyring.reload().unwrap();
        for step in [&["certificate", "key"][..], &["authority"]] {
            take(step);
            keyring.reload().unwrap();
        }
    }

    #[test]
    fn a_faulty_certificate_blocks_neither_a_new_secret_nor_its_own_renewal() {
        let ours = Organisation::new();
        ours.issue(|params| params.not_after = date(unix_time() - 60));
        let keyring = ours.open();
        ours.write("secret", &format!("{FIXED}\n{}", *Secret::generate().to_text()));
        keyring.reload().unwrap();
        assert_eq!(keyring.keys().ids().len(), 2);
        for _ in 0..2 {
            ours.issue(|params| params.extended_key_usages = vec![ServerAuth]);
            keyring.reload().unwrap();
        }
        ours.issue(|params| params.not_after = date(unix_time() - 60));
        assert!(keyring.reload().is_err(), "the one for servers is still of use");
    }

    #[test]
    fn no_certificate_is_overlooked_however_an_editor_has_saved_the_file() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let read = |text: String| {
            std::fs::write(file.path(), text).unwrap();
            chain(file.path()).map(|all| all.len()).map_err(|error| error.to_string())
        };
        let plain = pem_block("CERTIFICATE", b"content");
        for end in ["\n", "\r\n", "\r", "\n    "] {
            for mark in ["", "\u{feff}"] {
                let one = format!("{mark}{}", plain.replace('\n', end));
                assert_eq!(read(one.repeat(2)), Ok(2), "{one:?}");
                assert_eq!(read(one.trim_end().repeat(3)), Ok(3), "{one:?}");
            }
        }
        assert_eq!(read(format!("{plain}# {}", plain.replace('\n', "\n# "))), Ok(1));
        assert!(read(pem_block("TRUSTED CERTIFICATE", b"content") + &plain).unwrap_err().contains("TRUSTED"));
    }
}
