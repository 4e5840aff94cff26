//! The keys of a cluster. All nodes derive the same ones from the same secret.
//!
//! The secret file may list several secrets while one replaces another. A `KeySet` has the `DerivedKeys` of each of
//! them, and the `Keyring` holds the current set. *Certificates of an organisation* are those that the operator
//! provides from their own certificate authority, in place of the derived ones.
//!
//! HKDF-SHA256 gives each purpose its own key. The cluster's name is a part of the input, so two clusters with the same
//! secret have different keys.
//!
//! A node derives the keys from its secret file. A worker that has joined with a join token has no secret. It gets a
//! certificate and the gossip keys from a member, and the code calls these credentials a *grant*.
//!
//! # Invariants
//!
//! * The derivation never changes, because nodes of all releases must get the same keys.
//! * [`Keyring::reload`] replaces the keys atomically.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use aws_lc_rs::hkdf::{HKDF_SHA256, Prk, Salt};
use aws_lc_rs::hmac;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::watch;
use zeroize::Zeroizing;

use crate::authority::CertificateAuthority;
use crate::browser_authority::BrowserAuthority;
use crate::failures::HandshakeFailures;
use crate::file::{self, FileError};
use crate::join_token::JoinToken;
use crate::provided_certificates::{CertificateNames, ProvidedCertificates, unusable};
use crate::secret::Secret;
use crate::stamp::FileStamp;
use crate::tls::{self, CLOCK_ERROR, CertificateName, VALID, unix_time};
use crate::worker::{BadCredentials, IssuedCredentials, KeyPair, fingerprint};

/// The keys of this process for one cluster, with their source.
pub struct Keyring {
    cluster: String,
    source: KeySource,
    keys: watch::Sender<Arc<KeySet>>,
    /// The names under which this process shows its certificate. A reload checks a new certificate against them.
    names: Mutex<CertificateNames>,
    /// Recent handshakes that failed because a certificate had expired or was not valid yet.
    pub(crate) date_failures: HandshakeFailures,
    /// Recent handshakes that failed because the two sides have different secrets. Only outgoing connections count,
    /// because any stranger can connect to this process.
    pub(crate) secret_failures: HandshakeFailures,
}

/// The source of the keys.
enum KeySource {
    /// The process is a node with the secret. It reads the files again only in `reload`.
    Files(KeyringFiles),
    /// The process is a client with the secret. It reads the file again when that has changed.
    Client(FileStamp),
    /// The process is a worker, and a member has given it the keys.
    Worker(KeyPair),
}

/// The files of a keyring.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeyringFiles {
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
pub struct KeySet {
    /// The keys of each secret. The first one is for sending, all are accepted.
    pub(crate) all: Vec<Arc<DerivedKeys>>,
    /// The certificates that this process uses instead of issuing its own: the files of an organisation, or the
    /// credentials of a worker.
    pub(crate) given: Option<ProvidedCertificates>,
}

/// The keys that are derived from one secret.
pub(crate) struct DerivedKeys {
    /// The public name of the secret: a short id that is derived from it, and is safe to send and to show.
    pub(crate) id: [u8; 4],
    /// The key from which the keys for datagrams are derived.
    pub(crate) gossip: Prk,
    /// The raw bytes of `gossip`. Workers get them with their credentials, because they cannot derive them.
    gossip_bytes: Zeroizing<[u8; 32]>,
    /// The authority for the certificates of nodes. A worker has none.
    pub(crate) authority: Option<CertificateAuthority>,
    /// The authority for the certificates that browsers get. A worker has none.
    pub(crate) browsers: Option<BrowserAuthority>,
    /// The key with which HTTP clients prove that they have the secret. A worker has none.
    pub(crate) proof: Option<hmac::Key>,
}

impl Keyring {
    /// Reads the files and derives the keys for the cluster with this name.
    ///
    /// # Errors
    ///
    /// [`FileError`] if a file cannot be used.
    pub fn open(cluster: &str, files: KeyringFiles) -> Result<Arc<Self>, FileError> {
        let keys = KeySet::read(cluster, &files.secret, files.tls.as_ref())?;
        Ok(Self::new(cluster, KeySource::Files(files), keys))
    }

    /// Creates the keyring of a client that has the secret. A client gets no signal when the secret is replaced, so its
    /// keyring reloads the file automatically when it changes. While the file cannot be used, the last keys stay in
    /// use.
    ///
    /// # Errors
    ///
    /// [`FileError`] if the file cannot be used.
    pub fn of_client(cluster: &str, secret: &Path) -> Result<Arc<Self>, FileError> {
        let source = KeySource::Client(FileStamp::new(secret));
        Ok(Self::new(cluster, source, KeySet::read(cluster, secret, None)?))
    }

    /// Creates the keyring of a worker, which has its credentials from a member of the cluster.
    ///
    /// # Errors
    ///
    /// [`BadCredentials`] if the certificate does not belong to the key pair.
    pub fn of_worker(cluster: &str, pair: KeyPair, grant: &IssuedCredentials) -> Result<Arc<Self>, BadCredentials> {
        let keys = KeySet::of_worker(&pair, grant)?;
        Ok(Self::new(cluster, KeySource::Worker(pair), keys))
    }

    fn new(cluster: &str, source: KeySource, keys: KeySet) -> Arc<Self> {
        let (cluster, keys) = (cluster.to_owned(), watch::Sender::new(Arc::new(keys)));
        Arc::new(Self {
            cluster,
            source,
            keys,
            names: Mutex::default(),
            date_failures: HandshakeFailures::of_dates(),
            secret_failures: HandshakeFailures::of_secrets(),
        })
    }

    /// Reads the files again. New connections and datagrams use the new keys, and links stay open. A worker has no
    /// files, so nothing changes there.
    ///
    /// # Errors
    ///
    /// [`FileError`] if a file cannot be used, or if others would refuse the new certificate. Then the old keys stay in
    /// use.
    pub fn reload(&self) -> Result<(), FileError> {
        let KeySource::Files(files) = &self.source else { return Ok(()) };
        let keys = KeySet::read(&self.cluster, &files.secret, files.tls.as_ref())?;
        if let (Some(new), Some(old), Some(tls)) = (&keys.given, &self.keys().given, &files.tls) {
            new.may_replace(old, &self.names(), unix_time()).map_err(|fault| unusable(&tls.certificate, fault))?;
        }
        self.keys.send_replace(Arc::new(keys));
        Ok(())
    }

    /// Lets a client continue with the next secret of its file, after a node has refused the current one. `refused` is
    /// the key set with which the client made that request. While the secret is replaced, the file of a client may be a
    /// step ahead of the nodes, or behind them. A node always keeps the order of its file.
    pub fn try_next_secret(&self, refused: &Arc<KeySet>) {
        self.keys.send_if_modified(|keys| {
            // Another request may have chosen the next secret already.
            let should_rotate =
                matches!(self.source, KeySource::Client(_)) && keys.all.len() > 1 && Arc::ptr_eq(keys, refused);
            if should_rotate {
                let mut all = keys.all.clone();
                all.rotate_left(1);
                *keys = Arc::new(KeySet { all, given: None });
            }
            should_rotate
        });
    }

    /// Uses the new credentials of a worker.
    ///
    /// # Errors
    ///
    /// [`BadCredentials`] if the certificate does not belong to the key pair. Then the old keys stay in use.
    pub fn renew(&self, grant: &IssuedCredentials) -> Result<(), BadCredentials> {
        if let KeySource::Worker(pair) = &self.source {
            self.keys.send_replace(Arc::new(KeySet::of_worker(pair, grant)?));
        }
        Ok(())
    }

    /// Returns the node id of this process if it is a worker without the secret.
    #[must_use]
    pub fn worker(&self) -> Option<u64> {
        match &self.source {
            KeySource::Files(_) | KeySource::Client(_) => None,
            KeySource::Worker(pair) => Some(pair.node()),
        }
    }

    /// Returns a new join token that contains these addresses of members. `None` if this process cannot issue
    /// certificates, because it is a worker, or because the certificates come from another authority.
    #[must_use]
    pub fn join_token(&self, addresses: Vec<String>) -> Option<JoinToken> {
        let authority = fingerprint(&self.keys().issuer()?.certificate())?;
        Some(JoinToken::generate(authority, addresses))
    }

    /// Returns the credentials of a worker with this public key and name. `since` is the time at which its certificate
    /// begins, in seconds since 1970. The same arguments and secrets give the same credentials. `None` as for
    /// [`Keyring::join_token`].
    #[must_use]
    pub fn grant(&self, key: [u8; 32], name: &CertificateName, since: u64) -> Option<IssuedCredentials> {
        let keys = self.keys();
        let (from, until) = (since.saturating_sub(CLOCK_ERROR), since.saturating_add(VALID));
        let certificate = keys.issuer()?.certify(key, name.as_str(), from, until).ok()?;
        let authorities =
            keys.all.iter().filter_map(|key| key.authority.as_ref()).map(CertificateAuthority::certificate);
        let gossip = keys.all.iter().map(|key| (key.id, key.gossip_bytes.clone())).collect();
        Some(IssuedCredentials { certificate, since, authorities: authorities.collect(), gossip })
    }

    /// Returns the reason why other nodes refuse the certificate of this process at this time, in seconds since 1970.
    /// `None` if they accept it, or if this process issues its own certificates.
    #[must_use]
    pub fn refusal(&self, at: u64) -> Option<String> {
        self.keys().given.as_ref().and_then(|given| given.fault(at)).map(|fault| fault.to_string())
    }

    /// Returns true if a link has failed in the last seconds because a certificate was not valid at that time. Then the
    /// clock of one side is wrong, or the certificate of an organisation has expired.
    #[must_use]
    pub fn suspects_clock_skew(&self) -> bool {
        self.date_failures.are_recent()
    }

    /// Returns true if this process has dialled a node with another secret or cluster name in the last seconds.
    #[must_use]
    pub fn suspects_wrong_secret(&self) -> bool {
        self.secret_failures.are_recent()
    }

    /// Returns the current keys.
    #[must_use]
    pub fn keys(&self) -> Arc<KeySet> {
        if let KeySource::Client(stamp) = &self.source {
            stamp.if_changed(|secret| match KeySet::read(&self.cluster, secret, None) {
                Ok(keys) => drop(self.keys.send_replace(Arc::new(keys))),
                Err(error) => tracing::warn!("the old secret stays in use: {error}"),
            });
        }
        self.keys.borrow().clone()
    }

    pub(crate) fn names(&self) -> MutexGuard<'_, CertificateNames> {
        self.names.lock()
    }

    /// Returns a watch of the keys.
    #[must_use]
    pub fn subscribe(&self) -> watch::Receiver<Arc<KeySet>> {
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
            KeySource::Files(files) => shown.field("files", files),
            KeySource::Client(stamp) => shown.field("file", stamp),
            KeySource::Worker(pair) => shown.field("worker", pair),
        };
        shown.field("ids", &self.keys().ids()).finish_non_exhaustive()
    }
}

impl KeySet {
    /// Returns a public name for each secret, in the order of the file. Nodes compare these names to find out if all of
    /// them know a new secret.
    #[must_use]
    pub fn ids(&self) -> Vec<String> {
        self.all.iter().map(|key| name(key.id)).collect()
    }

    /// Returns the keys of the secret that is for sending.
    pub(crate) fn first(&self) -> &DerivedKeys {
        self.all.first().expect("a file or grant without secrets is refused")
    }

    /// Returns the authority with which this process issues certificates, if other nodes accept them.
    pub(crate) fn issuer(&self) -> Option<&CertificateAuthority> {
        self.first().authority.as_ref().filter(|_| self.given.is_none())
    }

    /// Returns true if the certificates come from an organisation's authority. Such a certificate need not contain the
    /// name of the process that presents it.
    pub(crate) fn are_nameless(&self) -> bool {
        self.given.as_ref().is_some_and(|given| given.is_foreign)
    }

    fn read(cluster: &str, secret: &Path, tls: Option<&TlsFiles>) -> Result<Self, FileError> {
        let all = file::read(secret)?.iter().map(|secret| Arc::new(DerivedKeys::derive(secret, cluster))).collect();
        let given = tls.map(ProvidedCertificates::read).transpose()?;
        Ok(Self { all, given })
    }

    fn of_worker(pair: &KeyPair, grant: &IssuedCredentials) -> Result<Self, BadCredentials> {
        let (own, authorities) = (pair.with(grant.certificate.clone()), grant.authorities.clone());
        let given = ProvidedCertificates { own, authorities, is_foreign: false };
        tls::check(&given).map_err(|_| BadCredentials("certificate"))?;
        let key = |(id, key): &([u8; 4], Zeroizing<[u8; 32]>)| Arc::new(DerivedKeys::new(*id, key.clone()));
        Ok(Self { all: grant.gossip.iter().map(key).collect(), given: Some(given) })
    }
}

impl DerivedKeys {
    fn new(id: [u8; 4], gossip_bytes: Zeroizing<[u8; 32]>) -> Self {
        let gossip = Prk::new_less_safe(HKDF_SHA256, gossip_bytes.as_slice());
        Self { id, gossip, gossip_bytes, authority: None, browsers: None, proof: None }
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
        let authority = Some(CertificateAuthority::new(&derive("authority"), &name(id)));
        let browsers = Some(BrowserAuthority::new(&derive("browser authority"), &name(id)));
        let proof = Some(hmac::Key::new(hmac::HMAC_SHA256, derive("proof").as_slice()));
        Self { authority, browsers, proof, ..Self::new(id, derive("gossip")) }
    }
}

/// Returns the public name of a secret as text.
pub(crate) fn name(id: [u8; 4]) -> String {
    format!("{:08x}", u32::from_be_bytes(id))
}

/// Separates this derivation from the derivations of other programs.
const SALT: &[u8] = b"tenure secret 1";

#[cfg(test)]
pub(crate) mod tests {
    use std::assert_matches;
    use std::fs::{Permissions, set_permissions, write};
    use std::os::unix::fs::PermissionsExt as _;

    use super::*;
    use crate::https::pem_block as pem;

    /// The secret with the bytes 0 to 31.
    pub(crate) const FIXED: &str = "tenure-secret-AAECAwQFBgcICQoLDA0ODxAREhMUFRYXGBkaGxwdHh9jDc0p";

    /// Writes a file that only its owner can read.
    pub(crate) fn file(directory: &Path, name: &str, lines: &[&str]) -> PathBuf {
        let path = directory.join(name);
        write(&path, lines.join("\n")).unwrap();
        set_permissions(&path, Permissions::from_mode(0o600)).unwrap();
        path
    }

    pub(crate) fn keyring(cluster: &str, secret: PathBuf) -> Arc<Keyring> {
        Keyring::open(cluster, KeyringFiles { secret, tls: None }).unwrap()
    }

    /// Writes the certificates of an organisation for a process with this URI.
    pub(crate) fn given(directory: &Path, uri: &str) -> TlsFiles {
        let authority = CertificateAuthority::new(&[7; 32], "organisation");
        let own = authority.issue(uri, 0, 4_000_000_000).unwrap();
        TlsFiles {
            certificate: file(directory, "certificate", &[&pem("CERTIFICATE", &own.chain[0])]),
            key: file(directory, "key", &[&pem("PRIVATE KEY", own.key.secret_der())]),
            authority: file(directory, "authority", &[&pem("CERTIFICATE", &authority.certificate())]),
        }
    }

    /// The expected key was computed by another program. Nodes of all releases must agree on it.
    #[test]
    fn the_authority_is_the_same_on_every_node() {
        let authority =
            |cluster| DerivedKeys::derive(&FIXED.parse().unwrap(), cluster).authority.unwrap().certificate();
        let certificate = authority("photos");
        let public = "83c58817e691bb704cb509919f15932eab4c121b052160d29834b22da58014e3";
        let hex: String = certificate.iter().map(|byte| format!("{byte:02x}")).collect();
        assert!(hex.contains(public), "{hex}");
        assert_eq!(authority("photos"), certificate);
        assert_ne!(authority("videos"), certificate);
    }

    /// The expected key was computed by another program. Browsers keep the authority, so it must never change.
    #[test]
    fn the_authority_for_browsers_is_the_same_on_every_node() {
        let certificate = DerivedKeys::derive(&FIXED.parse().unwrap(), "photos").browsers.unwrap().certificate();
        let hex: String = certificate.iter().map(|byte| format!("{byte:02x}")).collect();
        assert!(hex.contains("17e86bbbd249d30147b665d4e31fca61a3c5a68184f76c118e14981caa9fbc85"), "{hex}");
    }

    #[test]
    fn a_client_follows_its_file_and_keeps_its_keys_while_the_file_is_half_written() {
        let directory = tempfile::tempdir().unwrap();
        let new = Secret::generate().to_text();
        let path = file(directory.path(), "secret", &[FIXED]);
        let (client, node) = (Keyring::of_client("photos", &path).unwrap(), keyring("photos", path));
        let old = client.keys().ids();
        file(directory.path(), "secret", &[FIXED, &new[..30]]);
        assert_eq!(client.keys().ids(), old);
        file(directory.path(), "secret", &[FIXED, &new]);
        let both = client.keys();
        assert_eq!((both.ids().len(), node.keys().ids()), (2, old));

        node.reload().unwrap();
        node.try_next_secret(&node.keys());
        assert_eq!(node.keys().ids(), both.ids());
        for _ in 0..2 {
            client.try_next_secret(&both);
            assert_eq!(client.keys().ids()[0], both.ids()[1], "two refusals of one secret count once");
        }
    }

    #[test]
    fn certificates_that_do_not_fit_are_refused_with_the_name_of_the_file() {
        let directory = tempfile::tempdir().unwrap();
        let secret = file(directory.path(), "secret", &[FIXED]);
        let tls = given(directory.path(), "tenure://photos/1?role=member");
        let open = |tls: TlsFiles| Keyring::open("photos", KeyringFiles { secret: secret.clone(), tls: Some(tls) });
        let keyring = open(tls.clone()).unwrap();
        assert_eq!([1_000_000_000, 5_000_000_000].map(|at| keyring.refusal(at).is_some()), [false, true]);
        for (wrong, named) in [
            (TlsFiles { certificate: tls.authority.clone(), ..tls.clone() }, "/authority"),
            (TlsFiles { key: secret.clone(), ..tls.clone() }, "/secret"),
            (TlsFiles { authority: directory.path().join("missing"), ..tls.clone() }, "/missing"),
        ] {
            let error = open(wrong).unwrap_err().to_string();
            assert!(error.contains(named) && !error.contains(&FIXED[20..40]), "{error}");
        }
        set_permissions(&tls.key, Permissions::from_mode(0o644)).unwrap();
        assert_matches!(open(tls.clone()), Err(FileError::Open { path, .. }) if path == tls.key);
    }
}
