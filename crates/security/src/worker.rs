//! The credentials of a worker, which is a node that has joined with a token and does not know the secret.
//!
//! The worker makes its own key pair. A *member*, here a node that knows the secret, gives it a certificate for this
//! key, the certificates of the *authority* (the cluster's CA), and the keys for gossip. With these, the worker can
//! read and send gossip, but cannot issue certificates.
//!
//! The code also calls these credentials a *grant*. They are stored as text with one entry per line. A reader ignores
//! entries that it does not know.
//!
//! # Invariants
//!
//! * The private key never leaves the worker.
//! * The id of a worker is derived from its public key, so it cannot take the id of another node.

use std::fmt;

use aws_lc_rs::digest;
use aws_lc_rs::signature::{Ed25519KeyPair, KeyPair as _};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivatePkcs8KeyDer};
use tokio_rustls::rustls::server::ParsedCertificate;
use zeroize::Zeroizing;

use crate::authority::Certified;
use crate::join_token::JoinToken;
use crate::tls::{CLOCK_ERROR, RENEW_AFTER};

/// The key pair of a worker.
#[derive(Clone)]
pub struct KeyPair {
    /// The private key in PKCS#8 form.
    document: Zeroizing<Vec<u8>>,
    public: [u8; 32],
}

/// The credentials that a member gives to a worker.
#[derive(Clone)]
pub struct IssuedCredentials {
    pub(crate) certificate: CertificateDer<'static>,
    /// The time at which the certificate was issued, in seconds since 1970.
    pub(crate) since: u64,
    /// The certificates of the authorities whose nodes the worker accepts, at least one.
    pub(crate) authorities: Vec<CertificateDer<'static>>,
    /// The public name of each secret, and the key for gossip that is derived from it, at least one.
    pub(crate) gossip: Vec<([u8; 4], Zeroizing<[u8; 32]>)>,
}

/// The credentials cannot be read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the credentials of the worker are damaged: the entry `{0}` is missing or invalid")]
pub struct BadCredentials(pub(crate) &'static str);

impl KeyPair {
    /// Creates a random key pair.
    ///
    /// # Panics
    ///
    /// Panics if the operating system has no random numbers.
    #[must_use]
    pub fn generate() -> Self {
        let pair = Ed25519KeyPair::generate().expect("the operating system has random numbers");
        let document = pair.to_pkcs8v1().expect("every key pair has this form");
        Self { document: Zeroizing::new(document.as_ref().to_vec()), public: public_key_of(&pair) }
    }

    /// Returns the id of the worker with this key pair.
    #[must_use]
    pub fn node(&self) -> u64 {
        worker_id(&self.public)
    }

    /// Returns the text of the key pair, and of its credentials if there are some.
    #[must_use]
    pub fn to_text(&self, grant: Option<&IssuedCredentials>) -> Zeroizing<String> {
        let mut text = Zeroizing::new(String::with_capacity(TEXT_MAX));
        append_entry(&mut text, KEY, &self.document);
        if let Some(grant) = grant {
            text.push_str(&grant.to_text());
        }
        text
    }

    /// Parses the output of [`KeyPair::to_text`].
    ///
    /// # Errors
    ///
    /// [`BadCredentials`] with the first entry that is missing or invalid.
    pub fn parse(text: &str) -> Result<(Self, Option<IssuedCredentials>), BadCredentials> {
        let document = entries(text, KEY).next().and_then(decoded).ok_or(BadCredentials(KEY))?;
        let pair = Ed25519KeyPair::from_pkcs8(&document).map_err(|_| BadCredentials(KEY))?;
        let has_grant = entries(text, CERTIFICATE).next().is_some();
        let grant = has_grant.then(|| IssuedCredentials::parse(text)).transpose()?;
        Ok((Self { document, public: public_key_of(&pair) }, grant))
    }

    pub(crate) fn pair(&self) -> Ed25519KeyPair {
        Ed25519KeyPair::from_pkcs8(&self.document).expect("it was a key pair before")
    }

    /// Returns the key pair with a certificate for it.
    pub(crate) fn with(&self, certificate: CertificateDer<'static>) -> Certified {
        let key = PrivatePkcs8KeyDer::from(self.document.to_vec());
        Certified { chain: vec![certificate], key: key.into() }
    }
}

impl IssuedCredentials {
    /// Returns the text of the credentials.
    #[must_use]
    pub fn to_text(&self) -> Zeroizing<String> {
        let mut text = Zeroizing::new(String::with_capacity(TEXT_MAX));
        text.push_str(&format!("{SINCE} {}\n", self.since));
        append_entry(&mut text, CERTIFICATE, &self.certificate);
        self.authorities.iter().for_each(|authority| append_entry(&mut text, AUTHORITY, authority));
        for (id, key) in &self.gossip {
            let mut bytes = Zeroizing::new([0_u8; 36]);
            bytes[..4].copy_from_slice(id);
            bytes[4..].copy_from_slice(key.as_slice());
            append_entry(&mut text, GOSSIP, bytes.as_slice());
        }
        text
    }

    /// Parses the output of [`IssuedCredentials::to_text`].
    ///
    /// # Errors
    ///
    /// [`BadCredentials`] with the first entry that is missing or invalid.
    pub fn parse(text: &str) -> Result<Self, BadCredentials> {
        let certificates = |name: &'static str| -> Result<Vec<CertificateDer<'static>>, BadCredentials> {
            let certificate = |value| Some(CertificateDer::from(decoded(value)?.to_vec()));
            let all: Option<Vec<_>> = entries(text, name).map(certificate).collect();
            all.filter(|all| !all.is_empty()).ok_or(BadCredentials(name))
        };
        let gossip = |value| {
            let bytes = decoded(value)?;
            let (id, key) = bytes.split_first_chunk::<4>()?;
            let key: &[u8; 32] = key.try_into().ok()?;
            Some((*id, Zeroizing::new(*key)))
        };
        let gossip: Option<Vec<_>> = entries(text, GOSSIP).map(gossip).collect();
        let since = entries(text, SINCE).next().and_then(|since| since.parse().ok());
        Ok(Self {
            certificate: certificates(CERTIFICATE)?.swap_remove(0),
            since: since.ok_or(BadCredentials(SINCE))?,
            authorities: certificates(AUTHORITY)?,
            gossip: gossip.filter(|keys| !keys.is_empty()).ok_or(BadCredentials(GOSSIP))?,
        })
    }

    /// Returns true if the certificate should be renewed at this time, in seconds since 1970.
    #[must_use]
    pub fn is_due(&self, now: u64) -> bool {
        // If the clock was set back, the certificate may not be valid yet.
        !(self.since.saturating_sub(CLOCK_ERROR)..self.since.saturating_add(RENEW_AFTER)).contains(&now)
    }

    /// Returns true if the worker trusts the authority of this token already.
    #[must_use]
    pub fn knows(&self, token: &JoinToken) -> bool {
        self.fingerprints().contains(&token.authority)
    }

    /// Returns the fingerprints of the authorities.
    pub(crate) fn fingerprints(&self) -> Vec<[u8; 32]> {
        self.authorities.iter().filter_map(fingerprint).collect()
    }
}

impl fmt::Debug for KeyPair {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("KeyPair").field("node", &format_args!("{:016x}", self.node())).finish_non_exhaustive()
    }
}

impl fmt::Debug for IssuedCredentials {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("IssuedCredentials").field("since", &self.since).finish_non_exhaustive()
    }
}

/// Returns the id of the worker with this public key. It is never zero.
#[must_use]
pub fn worker_id(key: &[u8; 32]) -> u64 {
    let hash = digest::digest(&digest::SHA256, &[&b"tenure worker\0"[..], key].concat());
    let first = hash.as_ref().first_chunk().expect("the hash has 32 bytes");
    u64::from_be_bytes(*first).max(1)
}

/// Returns the hash of the public key in a certificate.
pub(crate) fn fingerprint(certificate: &CertificateDer<'_>) -> Option<[u8; 32]> {
    let key = ParsedCertificate::try_from(certificate).ok()?.subject_public_key_info();
    digest::digest(&digest::SHA256, key.as_ref()).as_ref().try_into().ok()
}

fn public_key_of(pair: &Ed25519KeyPair) -> [u8; 32] {
    pair.public_key().as_ref().try_into().expect("a public key has 32 bytes")
}

/// Appends an entry to the text of the credentials: a line with its name and its value in base64.
fn append_entry(text: &mut String, name: &str, value: &[u8]) {
    text.push_str(name);
    text.push(' ');
    URL_SAFE_NO_PAD.encode_string(value, text);
    text.push('\n');
}

/// Returns the values of the entries with this name.
fn entries<'a>(text: &'a str, name: &'static str) -> impl Iterator<Item = &'a str> {
    text.lines().filter_map(move |line| line.strip_prefix(name)?.strip_prefix(' '))
}

fn decoded(value: &str) -> Option<Zeroizing<Vec<u8>>> {
    URL_SAFE_NO_PAD.decode(value).ok().map(Zeroizing::new)
}

// The names of the entries in the text.
const KEY: &str = "key";
const SINCE: &str = "since";
const CERTIFICATE: &str = "certificate";
const AUTHORITY: &str = "authority";
const GOSSIP: &str = "gossip";

/// Capacity of the buffer for credentials, in bytes. It is enough for eight secrets, so the buffer never grows and
/// leaves no copy in memory.
const TEXT_MAX: usize = 8 * 1024;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::keyring::tests::{FIXED, file, keyring};
    use crate::tls::CertificateName;

    #[test]
    fn credentials_come_back_from_their_text() {
        let directory = tempfile::tempdir().unwrap();
        let photos = keyring("photos", file(directory.path(), "secret", &[FIXED]));
        let pair = KeyPair::generate();
        let (again, none) = KeyPair::parse(&pair.to_text(None)).unwrap();
        assert!(none.is_none());
        assert_eq!((again.node(), again.public), (pair.node(), pair.public));
        assert_ne!(KeyPair::generate().node(), pair.node());

        let name = CertificateName::new("photos", "0000000000000007", "worker");
        let grant = photos.grant(pair.public, &name, 1_000).unwrap();
        let text = pair.to_text(Some(&grant));
        assert!(text.len() < TEXT_MAX / 4, "{}", text.len());
        let (_, found) = KeyPair::parse(&text).unwrap();
        assert_eq!(*found.unwrap().to_text(), *grant.to_text());
        let repeated = photos.grant(pair.public, &name, 1_000).unwrap();
        assert_eq!(*repeated.to_text(), *grant.to_text(), "the same request gets the same certificate");
        for name in [KEY, SINCE, AUTHORITY, GOSSIP] {
            let damaged: String = text.lines().filter(|line| !line.starts_with(name)).collect::<Vec<_>>().join("\n");
            assert_eq!(KeyPair::parse(&damaged).unwrap_err(), BadCredentials(name));
        }
        assert!(!format!("{pair:?} {grant:?}").contains(&text[20..40]));
    }

    #[test]
    fn a_certificate_is_renewed_after_two_thirds_of_its_time() {
        let grant = IssuedCredentials {
            certificate: Vec::<u8>::new().into(),
            since: 1_000_000,
            authorities: vec![],
            gossip: vec![],
        };
        assert!(!grant.is_due(1_000_000 + RENEW_AFTER - 1));
        assert!(grant.is_due(1_000_000 + RENEW_AFTER));
        assert!(grant.is_due(1_000), "the clock was wrong");
    }
}
