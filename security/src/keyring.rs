//! The keys of a cluster. All nodes derive the same ones from the same secret.
//!
//! HKDF-SHA256 gives each purpose its own key. The cluster's name is a part of the input, so two clusters with the same
//! secret have different keys.
//!
//! # Invariants
//!
//! * The derivation never changes, because nodes of all releases must get the same keys.
//! * [`Keyring::reload`] replaces all keys at once, or none.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use aws_lc_rs::hkdf::{HKDF_SHA256, Prk, Salt};
use aws_lc_rs::hmac;
use tokio::sync::watch;
use tokio_rustls::rustls::pki_types::pem::{self, PemObject};
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer};
use zeroize::Zeroizing;

use crate::authority::{Authority, Certified};
use crate::file::{self, FileError};
use crate::join_token::JoinToken;
use crate::secret::Secret;
use crate::tls::{self, CLOCK_ERROR, Name, VALID};
use crate::worker::{BadCredentials, Grant, KeyPair, fingerprint};

/// The keys of this process for one cluster, with their source.
pub struct Keyring {
    cluster: String,
    source: Source,
    keys: watch::Sender<Arc<Keys>>,
}

/// The source of the keys.
enum Source {
    /// The process has the secret.
    Files(Files),
    /// The process is a worker, and a member has given it the keys.
    Worker(KeyPair),
}

/// The files of a keyring.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Files {
    /// The file with the secrets.
    pub secret: PathBuf,
    /// The certificates of an organisation, which replace the derived ones.
    pub tls: Option<TlsFiles>,
}

/// Certificates of an organisation, as PEM files.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TlsFiles {
    /// The certificate of this node, and those between it and the authority.
    pub certificate: PathBuf,
    /// The private key of the certificate.
    pub key: PathBuf,
    /// The authorities whose certificates are accepted.
    pub authority: PathBuf,
}

/// The keys at one moment.
pub struct Keys {
    /// The keys of each secret. The first one is for sending, all are accepted.
    pub(crate) all: Vec<Key>,
    /// The certificates that replace the derived ones, if there are some.
    pub(crate) given: Option<Given>,
}

/// The keys that follow from one secret.
pub(crate) struct Key {
    /// A public name of the secret.
    pub(crate) id: [u8; 4],
    /// The key from which the keys for datagrams are derived.
    pub(crate) gossip: Prk,
    /// The same key, for workers.
    shared: Zeroizing<[u8; 32]>,
    /// The authority for the certificates of nodes. A worker has none.
    pub(crate) authority: Option<Authority>,
    /// The key with which HTTP clients prove that they have the secret. A worker has none.
    pub(crate) proof: Option<hmac::Key>,
}

/// Certificates that this process did not issue: the content of [`TlsFiles`], or those of a worker.
pub(crate) struct Given {
    pub(crate) own: Certified,
    pub(crate) authorities: Vec<CertificateDer<'static>>,
    /// True if the authority belongs to an organisation. Its certificates need not name a process.
    pub(crate) is_foreign: bool,
}

impl Keyring {
    /// Reads the files and derives the keys for the cluster with this name.
    ///
    /// # Errors
    ///
    /// [`FileError`] if a file cannot be used.
    pub fn open(cluster: &str, files: Files) -> Result<Arc<Self>, FileError> {
        let keys = watch::Sender::new(Arc::new(Keys::read(cluster, &files)?));
        Ok(Arc::new(Self { cluster: cluster.to_owned(), source: Source::Files(files), keys }))
    }

    /// Creates the keyring of a worker, which has its credentials from a member of the cluster.
    ///
    /// # Errors
    ///
    /// [`BadCredentials`] if the certificate does not belong to the key pair.
    pub fn of_worker(cluster: &str, pair: KeyPair, grant: &Grant) -> Result<Arc<Self>, BadCredentials> {
        let keys = watch::Sender::new(Arc::new(Keys::of_worker(&pair, grant)?));
        Ok(Arc::new(Self { cluster: cluster.to_owned(), source: Source::Worker(pair), keys }))
    }

    /// Reads the files again. New connections and datagrams use the new keys, and links stay open. A worker has no
    /// files, so nothing changes there.
    ///
    /// # Errors
    ///
    /// [`FileError`] if a file cannot be used. Then the old keys stay in use.
    pub fn reload(&self) -> Result<(), FileError> {
        if let Source::Files(files) = &self.source {
            self.keys.send_replace(Arc::new(Keys::read(&self.cluster, files)?));
        }
        Ok(())
    }

    /// Uses the new credentials of a worker.
    ///
    /// # Errors
    ///
    /// [`BadCredentials`] if the certificate does not belong to the key pair. Then the old keys stay in use.
    pub fn renew(&self, grant: &Grant) -> Result<(), BadCredentials> {
        if let Source::Worker(pair) = &self.source {
            self.keys.send_replace(Arc::new(Keys::of_worker(pair, grant)?));
        }
        Ok(())
    }

    /// Returns the node id of this process if it is a worker without the secret.
    #[must_use]
    pub fn worker(&self) -> Option<u64> {
        match &self.source {
            Source::Files(_) => None,
            Source::Worker(pair) => Some(pair.node()),
        }
    }

    /// Returns a new join token that names these members. `None` if this process cannot issue certificates, because it
    /// is a worker, or because the certificates come from another authority.
    #[must_use]
    pub fn join_token(&self, addresses: Vec<String>) -> Option<JoinToken> {
        let authority = fingerprint(&self.keys().issuer()?.certificate())?;
        Some(JoinToken::generate(authority, addresses))
    }

    /// Returns the credentials of a worker with this public key and name. `since` is the time at which its certificate
    /// begins, in seconds since 1970. The same arguments and secrets give the same credentials. `None` as for
    /// [`Keyring::join_token`].
    #[must_use]
    pub fn grant(&self, key: [u8; 32], name: &Name, since: u64) -> Option<Grant> {
        let keys = self.keys();
        let (from, until) = (since.saturating_sub(CLOCK_ERROR), since.saturating_add(VALID));
        let certificate = keys.issuer()?.certify(key, name.as_str(), from, until).ok()?;
        let authorities = keys.all.iter().filter_map(|key| key.authority.as_ref()).map(Authority::certificate);
        let gossip = keys.all.iter().map(|key| (key.id, key.shared.clone())).collect();
        Some(Grant { certificate, since, authorities: authorities.collect(), gossip })
    }

    /// Returns the reason why other nodes refuse the certificate of this process at this time, in seconds since 1970.
    /// `None` if they accept it, or if this process issues its own certificates.
    #[must_use]
    pub fn refusal(&self, at: u64) -> Option<String> {
        self.keys().given.as_ref().and_then(|given| tls::refusal(given, at))
    }

    /// Returns the present keys.
    #[must_use]
    pub fn keys(&self) -> Arc<Keys> {
        self.keys.borrow().clone()
    }

    /// Returns a watch of the keys.
    #[must_use]
    pub fn subscribe(&self) -> watch::Receiver<Arc<Keys>> {
        self.keys.subscribe()
    }

    /// Returns the cluster's name.
    #[must_use]
    pub fn cluster(&self) -> &str {
        &self.cluster
    }
}

impl std::fmt::Debug for Keyring {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let mut shown = f.debug_struct("Keyring");
        match &self.source {
            Source::Files(files) => shown.field("files", files),
            Source::Worker(pair) => shown.field("worker", pair),
        };
        shown.field("ids", &self.keys().ids()).finish_non_exhaustive()
    }
}

impl Keys {
    /// Returns a public name for each secret, in the order of the file. Nodes compare these names to find out if all of
    /// them know a new secret.
    #[must_use]
    pub fn ids(&self) -> Vec<String> {
        self.all.iter().map(|key| name(key.id)).collect()
    }

    /// Returns the keys of the secret that is for sending.
    pub(crate) fn first(&self) -> &Key {
        self.all.first().expect("a file or grant without secrets is refused")
    }

    /// Returns the authority with which this process issues certificates, if other nodes accept them.
    pub(crate) fn issuer(&self) -> Option<&Authority> {
        self.first().authority.as_ref().filter(|_| self.given.is_none())
    }

    /// Returns true if certificates need not name a process.
    pub(crate) fn are_nameless(&self) -> bool {
        self.given.as_ref().is_some_and(|given| given.is_foreign)
    }

    fn read(cluster: &str, files: &Files) -> Result<Self, FileError> {
        let all = file::read(&files.secret)?.iter().map(|secret| Key::derive(secret, cluster)).collect();
        let given = files.tls.as_ref().map(Given::read).transpose()?;
        Ok(Self { all, given })
    }

    fn of_worker(pair: &KeyPair, grant: &Grant) -> Result<Self, BadCredentials> {
        let (own, authorities) = (pair.with(grant.certificate.clone()), grant.authorities.clone());
        let given = Given { own, authorities, is_foreign: false };
        tls::check(&given).map_err(|_| BadCredentials("certificate"))?;
        let key = |(id, key): &([u8; 4], Zeroizing<[u8; 32]>)| Key::new(*id, key.clone(), None);
        Ok(Self { all: grant.gossip.iter().map(key).collect(), given: Some(given) })
    }
}

impl Key {
    fn new(id: [u8; 4], shared: Zeroizing<[u8; 32]>, authority: Option<Authority>) -> Self {
        Self { id, gossip: Prk::new_less_safe(HKDF_SHA256, shared.as_slice()), shared, authority, proof: None }
    }

    fn derive(secret: &Secret, cluster: &str) -> Self {
        let root = Salt::new(HKDF_SHA256, SALT).extract(secret.bytes());
        let derive = |purpose: &str| {
            let mut key = Zeroizing::new([0_u8; 32]);
            let info = [purpose.as_bytes(), b"\0", cluster.as_bytes()];
            let derived = root.expand(&info, HKDF_SHA256).and_then(|derived| derived.fill(key.as_mut_slice()));
            derived.expect("one block of the hash is not too long");
            key
        };
        let [a, b, c, d, ..] = *derive("id");
        let id = [a, b, c, d];
        let authority = Authority::new(&derive("authority"), &name(id));
        let proof = hmac::Key::new(hmac::HMAC_SHA256, derive("proof").as_slice());
        Self { proof: Some(proof), ..Self::new(id, derive("gossip"), Some(authority)) }
    }
}

impl Given {
    fn read(files: &TlsFiles) -> Result<Self, FileError> {
        let file = File::open(&files.key).map_err(|error| FileError::Io { path: files.key.clone(), error })?;
        file::check_private(&files.key, &file)?;
        let key = PrivateKeyDer::from_pem_file(&files.key).map_err(|error| unusable(&files.key, error))?;
        let given = Self {
            own: Certified { chain: chain(&files.certificate)?, key },
            authorities: chain(&files.authority)?,
            is_foreign: true,
        };
        // A certificate that does not belong to the key must be noticed here, and not at the next connection.
        tls::check(&given)
            .map_err(|why| FileError::Certificate { path: files.certificate.clone(), why: why.to_string() })?;
        Ok(given)
    }
}

/// Reads all certificates of a PEM file.
fn chain(path: &Path) -> Result<Vec<CertificateDer<'static>>, FileError> {
    let all: Result<Vec<_>, _> = CertificateDer::pem_file_iter(path).and_then(Iterator::collect);
    match all {
        Ok(all) if all.is_empty() => Err(unusable(path, pem::Error::NoItemsFound)),
        Ok(all) => Ok(all),
        Err(error) => Err(unusable(path, error)),
    }
}

/// Converts an error of the PEM reader. Its own text could show a part of a private key.
fn unusable(path: &Path, error: pem::Error) -> FileError {
    let path = path.to_owned();
    match error {
        pem::Error::Io(error) => FileError::Io { path, error },
        pem::Error::NoItemsFound => FileError::Certificate { path, why: "it has no PEM block of this kind".into() },
        _ => FileError::Certificate { path, why: "it is not a valid PEM file".into() },
    }
}

/// Returns the public name of a secret as text.
pub(crate) fn name(id: [u8; 4]) -> String {
    format!("{:08x}", u32::from_be_bytes(id))
}

/// Keeps the derivation apart from those of other programs.
const SALT: &[u8] = b"tenure secret 1";

#[cfg(test)]
pub(crate) mod tests {
    use std::fs::{Permissions, set_permissions, write};
    use std::os::unix::fs::PermissionsExt as _;

    use base64::Engine as _;
    use base64::engine::general_purpose::STANDARD;

    use super::*;

    /// The secret with the bytes 0 to 31.
    pub(crate) const FIXED: &str = "tenure-secret-AAECAwQFBgcICQoLDA0ODxAREhMUFRYXGBkaGxwdHh9jDc0p";

    /// Writes a file that only its owner can read.
    pub(crate) fn file(folder: &Path, name: &str, lines: &[&str]) -> PathBuf {
        let path = folder.join(name);
        write(&path, lines.join("\n")).unwrap();
        set_permissions(&path, Permissions::from_mode(0o600)).unwrap();
        path
    }

    pub(crate) fn keyring(cluster: &str, secret: PathBuf) -> Arc<Keyring> {
        Keyring::open(cluster, Files { secret, tls: None }).unwrap()
    }

    /// Writes the certificates of an organisation for a process with this URI.
    pub(crate) fn given(folder: &Path, uri: &str) -> TlsFiles {
        let pem = |kind: &str, der: &[u8]| {
            [format!("-----BEGIN {kind}-----"), STANDARD.encode(der), format!("-----END {kind}-----\n")].join("\n")
        };
        let authority = Authority::new(&[7; 32], "organisation");
        let own = authority.issue(uri, 0, 4_000_000_000).unwrap();
        TlsFiles {
            certificate: file(folder, "certificate", &[&pem("CERTIFICATE", &own.chain[0])]),
            key: file(folder, "key", &[&pem("PRIVATE KEY", own.key.secret_der())]),
            authority: file(folder, "authority", &[&pem("CERTIFICATE", &authority.certificate())]),
        }
    }

    /// The expected key was computed by another program. Nodes of all releases must agree on it.
    #[test]
    fn the_authority_is_the_same_on_every_node() {
        let authority = |cluster| Key::derive(&FIXED.parse().unwrap(), cluster).authority.unwrap().certificate();
        let certificate = authority("photos");
        let public = "83c58817e691bb704cb509919f15932eab4c121b052160d29834b22da58014e3";
        let hex: String = certificate.iter().map(|byte| format!("{byte:02x}")).collect();
        assert!(hex.contains(public), "{hex}");
        assert_eq!(authority("photos"), certificate);
        assert_ne!(authority("videos"), certificate);
    }

    #[test]
    fn certificates_that_do_not_fit_are_refused_with_the_name_of_the_file() {
        let folder = tempfile::tempdir().unwrap();
        let secret = file(folder.path(), "secret", &[FIXED]);
        let tls = given(folder.path(), "tenure://photos/1?role=member");
        let open = |tls: TlsFiles| Keyring::open("photos", Files { secret: secret.clone(), tls: Some(tls) });
        let keyring = open(tls.clone()).unwrap();
        assert_eq!([1_000, 5_000_000_000].map(|at| keyring.refusal(at).is_some()), [false, true]);
        for (wrong, named) in [
            (TlsFiles { certificate: tls.authority.clone(), ..tls.clone() }, "/authority"),
            (TlsFiles { key: secret.clone(), ..tls.clone() }, "/secret"),
            (TlsFiles { authority: folder.path().join("missing"), ..tls.clone() }, "/missing"),
        ] {
            let error = open(wrong).unwrap_err().to_string();
            assert!(error.contains(named) && !error.contains(&FIXED[20..40]), "{error}");
        }
        set_permissions(&tls.key, Permissions::from_mode(0o644)).unwrap();
        assert!(matches!(open(tls.clone()), Err(FileError::Open { path, .. }) if path == tls.key));
    }
}
