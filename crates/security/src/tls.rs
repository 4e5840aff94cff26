//! TLS 1.3 for links. Both sides show a certificate.
//!
//! Usually, each node derives a certificate authority from the cluster's secret, and issues its own certificate.
//! Alternatively, an organisation provides the certificates (`given` in the code). A *newcomer* is a worker that joins
//! with a token, and has no certificate yet.
//!
//! A certificate names its process in a URI, such as `tenure://photos/00000000000000a1?role=member`. After the
//! handshake, a peer introduces itself in a hello message, and the link checks that claim against the URI
//! ([`Stream::contradicts`]).
//!
//! The `Keyring` holds the current keys of the process, a `KeySet`. While the secret is being replaced, that set has
//! several secrets: the first one issues the certificate, and all of them are trusted. The keyring also records the
//! handshakes that fail because of a wrong clock (`date_failures`) or another secret (`secret_failures`).
//!
//! # Invariants
//!
//! * A certificate is valid for a day, and a new one is issued after two thirds of that time. Its validity begins an
//!   hour before it is issued, so clocks may be wrong by an hour.
//! * Each handshake uses the current keys and certificate. Open streams are not affected when these change.
//! * No TLS session is resumed, because that would skip the check of the certificate.

use std::fmt;
use std::io;
use std::net::Ipv4Addr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio_rustls::rustls::client::danger::{ServerCertVerified, ServerCertVerifier};
use tokio_rustls::rustls::client::{Resumption, verify_server_cert_signed_by_trust_anchor};
use tokio_rustls::rustls::crypto::aws_lc_rs::{default_provider, kx_group};
use tokio_rustls::rustls::crypto::{CryptoProvider, WebPkiSupportedAlgorithms};
use tokio_rustls::rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use tokio_rustls::rustls::server::danger::ClientCertVerifier;
use tokio_rustls::rustls::server::{ParsedCertificate, WebPkiClientVerifier};
use tokio_rustls::rustls::time_provider::TimeProvider;
use tokio_rustls::rustls::version::TLS13;
use tokio_rustls::rustls::{AlertDescription, CertificateError, ClientConfig, Error, RootCertStore, ServerConfig};
use tokio_rustls::{TlsAcceptor, TlsConnector, TlsStream, rustls};

use crate::authority::{CertificateAuthority, Certified};
use crate::keyring::{KeySet, Keyring};
use crate::newcomer;
use crate::provided_certificates::{ProvidedCertificates, flaw};

/// The name of a process in its certificate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CertificateName(String);

/// Encrypts the streams of one process.
pub struct Tls {
    keyring: Arc<Keyring>,
    name: CertificateName,
    clock: UnixClock,
    /// The certificate in use. It is replaced when it is old or the keys have changed.
    issued: Mutex<Option<Arc<IssuedTlsSettings>>>,
}

/// An encrypted stream, after the handshake.
pub struct Stream<S> {
    inner: TlsStream<S>,
    /// True if the certificates of an organisation are in use. They need not name a process.
    may_lack_name: bool,
    /// On the side that has opened the connection: its keyring, and the keys of the handshake. In TLS 1.3, this side
    /// learns only from a later read that its certificate was refused, and then tells the keyring.
    dialled_with: Option<(Arc<Keyring>, Arc<KeySet>)>,
}

/// A certificate with the settings that contain it.
struct IssuedTlsSettings {
    keys: Arc<KeySet>,
    /// The time at which it was issued, in seconds since 1970.
    at: u64,
    acceptor: TlsAcceptor,
    connector: TlsConnector,
    /// Accepts workers that have no certificate yet. `None` if this process cannot issue one.
    newcomers: Option<TlsAcceptor>,
}

/// A function that returns the time in seconds since 1970.
#[derive(Clone, Copy, Debug)]
pub(crate) struct UnixClock(pub(crate) fn() -> u64);

/// Accepts the certificates of an authority, for any address. The name is compared later.
#[derive(Debug)]
struct Verifier {
    roots: Arc<RootCertStore>,
    algorithms: WebPkiSupportedAlgorithms,
}

impl CertificateName {
    /// Returns the name of a process. `role` is a word that needs no escaping in a URI, such as `member`.
    #[must_use]
    pub fn new(cluster: &str, node: impl fmt::Display, role: &str) -> Self {
        let mut uri = SCHEME.to_owned();
        for byte in cluster.bytes() {
            if byte.is_ascii_alphanumeric() || b"-._~".contains(&byte) {
                uri.push(byte.into());
            } else {
                uri.push_str(&format!("%{byte:02X}"));
            }
        }
        Self(format!("{uri}/{node}?role={role}"))
    }

    pub(crate) fn as_str(&self) -> &str {
        &self.0
    }
}

impl Tls {
    /// Creates the settings of the process with this name. `clock` returns the time in seconds since 1970, see
    /// [`unix_time`].
    #[must_use]
    pub fn new(keyring: Arc<Keyring>, name: CertificateName, clock: fn() -> u64) -> Self {
        // On a reload, the keyring checks a new certificate of an organisation against this name.
        keyring.names().process = Some(name.clone());
        Self { keyring, name, clock: UnixClock(clock), issued: Mutex::default() }
    }

    /// Does the handshake of the side that was dialled.
    ///
    /// # Errors
    ///
    /// If the stream ends, or if one side does not accept the other; see [`distrust`].
    pub async fn accept<S: AsyncRead + AsyncWrite + Unpin>(&self, stream: S) -> io::Result<Stream<S>> {
        let issued = self.issued()?;
        let inner = issued.acceptor.accept(stream).await.inspect_err(|error| self.keyring.date_failures.note(error))?;
        Ok(Stream { inner: inner.into(), may_lack_name: issued.keys.are_nameless(), dialled_with: None })
    }

    /// Does the handshake with a worker that has no valid certificate. The other side proves only that it has the
    /// private key of [`Stream::key`].
    ///
    /// # Errors
    ///
    /// See [`Tls::accept`]. Also if this process cannot issue certificates.
    pub async fn accept_newcomer<S: AsyncRead + AsyncWrite + Unpin>(&self, stream: S) -> io::Result<Stream<S>> {
        let issued = self.issued()?;
        let acceptor = issued.newcomers.as_ref().ok_or_else(|| io::Error::from(io::ErrorKind::Unsupported))?;
        Ok(Stream::of_member(acceptor.accept(stream).await?.into()))
    }

    /// Does the handshake of the side that has dialled.
    ///
    /// # Errors
    ///
    /// See [`Tls::accept`]. If the other side does not accept this one, the next read reports it.
    pub async fn connect<S: AsyncRead + AsyncWrite + Unpin>(&self, stream: S) -> io::Result<Stream<S>> {
        let issued = self.issued()?;
        // rustls requires a server name, but it is neither sent nor checked.
        let unused = ServerName::from(std::net::IpAddr::from(Ipv4Addr::UNSPECIFIED));
        let inner = issued.connector.connect(unused, stream).await;
        let inner = inner.inspect_err(|error| self.keyring.secret_failures.note(error));
        let inner = inner.inspect_err(|error| self.keyring.date_failures.note(error))?.into();
        let dialled_with = Some((self.keyring.clone(), issued.keys.clone()));
        Ok(Stream { inner, may_lack_name: issued.keys.are_nameless(), dialled_with })
    }

    /// Returns the current certificate. Issues a new one if that is necessary.
    fn issued(&self) -> io::Result<Arc<IssuedTlsSettings>> {
        let (keys, now) = (self.keyring.keys(), (self.clock.0)());
        let mut issued = self.issued.lock();
        if let Some(issued) = &*issued
            && Arc::ptr_eq(&issued.keys, &keys)
            // If the clock was set back, the certificate may not be valid yet.
            && (issued.at..issued.at + RENEW_AFTER).contains(&now)
        {
            return Ok(issued.clone());
        }
        let new = Arc::new(IssuedTlsSettings::new(keys, &self.name, now, self.clock)?);
        *issued = Some(new.clone());
        Ok(new)
    }
}

impl fmt::Debug for Tls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Tls").field("name", &self.name).finish_non_exhaustive()
    }
}

impl<S> Stream<S> {
    /// Wraps either end of a stream between a member and a worker that asks for credentials.
    pub(crate) fn of_member(inner: TlsStream<S>) -> Self {
        Self { inner, may_lack_name: false, dialled_with: None }
    }

    /// Tells the keyring if a read has failed because the other side has refused the certificate of this one.
    fn report_refusal(&self, error: &io::Error) {
        let Some((keyring, keys)) = &self.dialled_with else { return };
        keyring.date_failures.note(error);
        keyring.secret_failures.note(error);
        let error = error.get_ref().and_then(|inside| inside.downcast_ref());
        if matches!(error, Some(Error::AlertReceived(AlertDescription::UnknownCA))) {
            // The peer does not know this secret. A client then tries the next one in its file.
            keyring.try_next_secret(keys);
        }
    }

    /// Returns the public key of the other side, if it is an Ed25519 key, as the keys of workers are.
    pub fn key(&self) -> Option<[u8; 32]> {
        let certificate = self.inner.get_ref().1.peer_certificates()?.first()?;
        let key = ParsedCertificate::try_from(certificate).ok()?.subject_public_key_info();
        key.strip_prefix(&ED25519_PREFIX)?.try_into().ok()
    }

    /// Returns true if the certificate of the other side has this role in this cluster.
    pub fn has_role(&self, cluster: &str, role: &str) -> bool {
        // With an empty node id, the name splits into `tenure://CLUSTER/` and `role=ROLE`. Any id may be between them.
        let name = CertificateName::new(cluster, "", role);
        let Some((start, end)) = name.0.split_once('?') else { return false };
        let certificates = self.inner.get_ref().1.peer_certificates().unwrap_or_default();
        let certificate = certificates.first().and_then(|der| webpki::EndEntityCert::try_from(der).ok());
        let has_name = |uri: &str| uri.starts_with(start) && uri.split_once('?').is_some_and(|(_, query)| query == end);
        certificate.is_some_and(|certificate| certificate.valid_uri_names().any(has_name))
    }

    /// Returns `None` if the certificate of the other side belongs to the process with this name, and otherwise the
    /// reason why it does not.
    pub fn contradicts(&self, name: &CertificateName) -> Option<String> {
        let certificates = self.inner.get_ref().1.peer_certificates().unwrap_or_default();
        let certificate = certificates.first().and_then(|der| webpki::EndEntityCert::try_from(der).ok());
        let names: Vec<&str> = certificate.iter().flat_map(|certificate| certificate.valid_uri_names()).collect();
        let ours: Vec<&str> = names.into_iter().filter(|uri| uri.starts_with(SCHEME)).collect();
        let is_proven = ours.contains(&name.0.as_str()) || (self.may_lack_name && ours.is_empty());
        let found: String = ours.first().unwrap_or(&"no node").escape_default().take(SHOWN_NAME_MAX).collect();
        (!is_proven).then(|| format!("it shows the certificate of {found}"))
    }
}

impl IssuedTlsSettings {
    fn new(keys: Arc<KeySet>, name: &CertificateName, now: u64, clock: UnixClock) -> io::Result<Self> {
        let (configs, newcomers) = match (&keys.given, &keys.first().authority) {
            (None, Some(authority)) => {
                let own = authority.issue(&name.0, now.saturating_sub(CLOCK_ERROR), now + VALID);
                let own = own.map_err(io::Error::other)?;
                let authorities = keys.all.iter().filter_map(|key| key.authority.as_ref());
                let authorities = authorities.map(CertificateAuthority::certificate).collect();
                (configs(&own, authorities, clock), Some(newcomer::server(&own, authority.certificate(), clock)))
            }
            (Some(given), _) => (configs(&given.own, given.authorities.clone(), clock), None),
            (None, None) => unreachable!("a process without an authority has a certificate"),
        };
        let (server, client) = configs.map_err(io::Error::other)?;
        let newcomers = newcomers.transpose().map_err(io::Error::other)?.map(|server| Arc::new(server).into());
        Ok(Self { keys, at: now, acceptor: Arc::new(server).into(), connector: Arc::new(client).into(), newcomers })
    }
}

/// Returns an error if certificates that this process did not issue cannot be used.
pub(crate) fn check(given: &ProvidedCertificates) -> Result<(), Error> {
    configs(&given.own, given.authorities.clone(), UnixClock(unix_time)).map(drop)
}

/// Checks a chain of certificates as a TLS client would check its server's chain, but ignores the names. `at` is the
/// time in seconds since 1970.
pub(crate) fn verify_server(
    chain: &[CertificateDer<'static>],
    authorities: &[CertificateDer<'static>],
    at: u64,
) -> Result<(), Error> {
    let (own, others) = chain.split_first().ok_or(Error::NoCertificatesPresented)?;
    let (own, now) = (ParsedCertificate::try_from(own)?, UnixTime::since_unix_epoch(Duration::from_secs(at)));
    let algorithms = provider().signature_verification_algorithms.all;
    verify_server_cert_signed_by_trust_anchor(&own, &roots(authorities)?, others, now, algorithms)
}

/// Checks a chain of certificates as a TLS server would check its client's chain. `at` is the time in seconds since
/// 1970.
pub(crate) fn verify_client(
    chain: &[CertificateDer<'static>],
    authorities: &[CertificateDer<'static>],
    at: u64,
) -> Result<(), Error> {
    let (own, others) = chain.split_first().ok_or(Error::NoCertificatesPresented)?;
    let now = UnixTime::since_unix_epoch(Duration::from_secs(at));
    client_verifier(Arc::new(roots(authorities)?))?.verify_client_cert(own, others, now).map(drop)
}

pub(crate) fn roots(authorities: &[CertificateDer<'static>]) -> Result<RootCertStore, Error> {
    let mut roots = RootCertStore::empty();
    authorities.iter().try_for_each(|authority| roots.add(authority.clone()))?;
    Ok(roots)
}

/// Returns the check for the certificates of processes that dial.
fn client_verifier(roots: Arc<RootCertStore>) -> Result<Arc<dyn ClientCertVerifier>, Error> {
    let builder = WebPkiClientVerifier::builder_with_provider(roots, provider()).clear_root_hint_subjects();
    builder.build().map_err(|error| Error::General(error.to_string()))
}

/// Returns the settings for both sides of a handshake.
fn configs(
    own: &Certified,
    authorities: Vec<CertificateDer<'static>>,
    clock: UnixClock,
) -> Result<(ServerConfig, ClientConfig), Error> {
    let roots = Arc::new(roots(&authorities)?);
    let provider = provider();
    let algorithms = provider.signature_verification_algorithms;

    let mut server = ServerConfig::builder_with_details(provider.clone(), Arc::new(clock))
        .with_protocol_versions(&[&TLS13])?
        .with_client_cert_verifier(client_verifier(roots.clone())?)
        .with_single_cert(own.chain.clone(), own.key.clone_key())?;
    server.send_tls13_tickets = 0;

    let mut client = ClientConfig::builder_with_details(provider, Arc::new(clock))
        .with_protocol_versions(&[&TLS13])?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(Verifier { roots, algorithms }))
        .with_client_auth_cert(own.chain.clone(), own.key.clone_key())?;
    client.resumption = Resumption::disabled();
    client.enable_sni = false;
    Ok((server, client))
}

/// Returns the algorithms of all handshakes.
pub(crate) fn provider() -> Arc<CryptoProvider> {
    // The first key exchange group protects recorded traffic also against later quantum computers.
    let groups = vec![kx_group::X25519MLKEM768, kx_group::X25519];
    Arc::new(CryptoProvider { kx_groups: groups, ..default_provider() })
}

/// Returns a description of why one side of a handshake did not accept the other. `None` if the error has another
/// cause, for example the end of the stream.
#[must_use]
pub fn distrust(error: &io::Error) -> Option<String> {
    Some(match error.get_ref()?.downcast_ref::<Error>()? {
        Error::InvalidMessage(_) => "it does not encrypt: it was started without a secret, or is not a node".to_owned(),
        Error::InvalidCertificate(CertificateError::UnknownIssuer | CertificateError::BadSignature) => {
            "its certificate comes from another secret, or from another cluster name".to_owned()
        }
        // The message of rustls contains the current time, so each attempt would look like a new reason.
        Error::InvalidCertificate(CertificateError::ExpiredContext { .. }) => {
            "its certificate has expired; check the clocks".to_owned()
        }
        Error::InvalidCertificate(CertificateError::NotValidYetContext { .. }) => {
            "its certificate is not valid yet; check the clocks".to_owned()
        }
        Error::InvalidCertificate(CertificateError::InvalidPurposeContext { .. }) => {
            format!("its certificate {MISSING_KEY_USAGE}")
        }
        error @ Error::InvalidCertificate(_) => format!("its certificate cannot be used: {}", flaw(error)),
        Error::AlertReceived(AlertDescription::UnknownCA | AlertDescription::DecryptError) => {
            "it has another secret, or another cluster name".to_owned()
        }
        Error::AlertReceived(AlertDescription::CertificateExpired) => {
            "by its clock, the certificate of this node is not valid; check the clocks".to_owned()
        }
        error => format!("the TLS handshake failed: {error}"),
    })
}

/// Returns true if a handshake has failed because a certificate is not valid at the time that one side's clock shows.
#[must_use]
pub fn is_clock_error(error: &io::Error) -> bool {
    matches!(
        error.get_ref().and_then(|inside| inside.downcast_ref::<Error>()),
        Some(
            Error::InvalidCertificate(
                CertificateError::ExpiredContext { .. } | CertificateError::NotValidYetContext { .. }
            ) | Error::AlertReceived(AlertDescription::CertificateExpired)
        )
    )
}

/// Returns the time of the system in seconds since 1970.
#[must_use]
pub fn unix_time() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |since| since.as_secs())
}

impl TimeProvider for UnixClock {
    fn current_time(&self) -> Option<UnixTime> {
        Some(UnixTime::since_unix_epoch(Duration::from_secs((self.0)())))
    }
}

/// Implements the three methods with which a certificate verifier checks the signature of a handshake. The argument
/// names the field that holds the verifier's algorithms. The caller imports `rustls`.
macro_rules! verify_signatures_with {
    ($algorithms:tt) => {
        fn verify_tls12_signature(
            &self,
            message: &[u8],
            certificate: &rustls::pki_types::CertificateDer<'_>,
            signature: &rustls::DigitallySignedStruct,
        ) -> Result<rustls::client::danger::HandshakeSignatureValid, rustls::Error> {
            rustls::crypto::verify_tls12_signature(message, certificate, signature, &self.$algorithms)
        }

        fn verify_tls13_signature(
            &self,
            message: &[u8],
            certificate: &rustls::pki_types::CertificateDer<'_>,
            signature: &rustls::DigitallySignedStruct,
        ) -> Result<rustls::client::danger::HandshakeSignatureValid, rustls::Error> {
            rustls::crypto::verify_tls13_signature(message, certificate, signature, &self.$algorithms)
        }

        fn supported_verify_schemes(&self) -> Vec<rustls::SignatureScheme> {
            self.$algorithms.supported_schemes()
        }
    };
}
pub(crate) use verify_signatures_with;

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        others: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let certificate = ParsedCertificate::try_from(certificate)?;
        verify_server_cert_signed_by_trust_anchor(&certificate, &self.roots, others, now, self.algorithms.all)?;
        Ok(ServerCertVerified::assertion())
    }

    verify_signatures_with!(algorithms);
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncRead for Stream<S> {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let read = ready!(Pin::new(&mut self.inner).poll_read(cx, buf));
        Poll::Ready(read.inspect_err(|error| self.report_refusal(error)))
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncWrite for Stream<S> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.inner).poll_write(cx, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_shutdown(cx)
    }
}

/// The beginning of every name.
pub(crate) const SCHEME: &str = "tenure://";

/// The problem of a certificate that is only for servers or only for clients.
const MISSING_KEY_USAGE: &str = "needs both extended key usages, serverAuth and clientAuth";

/// Maximum number of characters that an error shows of a name.
const SHOWN_NAME_MAX: usize = 200;

/// The beginning of an Ed25519 public key in a certificate: its type and length.
const ED25519_PREFIX: [u8; 12] = [0x30, 0x2a, 0x30, 5, 6, 3, 0x2b, 0x65, 0x70, 3, 0x21, 0];

/// Time for which a certificate is valid, in seconds.
pub(crate) const VALID: u64 = 24 * 3600;

/// Age at which a certificate is replaced, in seconds.
pub(crate) const RENEW_AFTER: u64 = VALID * 2 / 3;

/// Largest error of a clock that does no harm, in seconds.
pub(crate) const CLOCK_ERROR: u64 = 3600;

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU64, Ordering};

    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, DuplexStream, duplex, split};

    use super::*;
    use crate::keyring::KeyringFiles;
    use crate::keyring::tests::{FIXED, file, given, keyring};
    use crate::secret::Secret;

    type Handshake = io::Result<Stream<DuplexStream>>;

    /// Connects two processes, and sends a byte so that each learns the decision of the other.
    async fn meet(server: &Tls, client: &Tls) -> (Handshake, Handshake) {
        let (near, far) = duplex(64 * 1024);
        let accept = async {
            let mut stream = server.accept(near).await?;
            stream.write_all(b"x").await?;
            stream.flush().await?;
            Ok::<_, io::Error>(stream)
        };
        let connect = async {
            let mut stream = client.connect(far).await?;
            stream.read_u8().await?;
            Ok::<_, io::Error>(stream)
        };
        tokio::join!(accept, connect)
    }

    fn why(met: Handshake) -> String {
        distrust(&met.err().expect("it is refused")).expect("it has a reason")
    }

    fn member(node: u64) -> CertificateName {
        CertificateName::new("photos", node, "member")
    }

    #[tokio::test]
    async fn nodes_with_one_secret_trust_each_other_and_name_themselves() {
        let directory = tempfile::tempdir().unwrap();
        let photos = keyring("photos", file(directory.path(), "secret", &[FIXED]));
        let (one, two) = (Tls::new(photos.clone(), member(1), unix_time), Tls::new(photos, member(2), unix_time));
        let (server, client) = meet(&one, &two).await;
        let (server, client) = (server.unwrap_or_else(|error| panic!("{error}")), client.unwrap());
        assert_eq!(server.contradicts(&member(2)), None);
        assert_eq!(client.contradicts(&member(1)), None);
        let why = "it shows the certificate of tenure://photos/1?role=member";
        assert_eq!(client.contradicts(&member(3)).as_deref(), Some(why));
        assert!(server.contradicts(&CertificateName::new("photos", 2, "client")).is_some(), "the role counts");
    }

    #[tokio::test]
    async fn another_secret_or_cluster_is_refused_by_both_sides() {
        let directory = tempfile::tempdir().unwrap();
        let path = file(directory.path(), "secret", &[FIXED]);
        let other = file(directory.path(), "other", &[&Secret::generate().to_text()]);
        let photos = Tls::new(keyring("photos", path.clone()), member(1), unix_time);
        for stranger in [keyring("photos", other), keyring("videos", path)] {
            let (server, client) = meet(&photos, &Tls::new(stranger.clone(), member(2), unix_time)).await;
            assert!(
                stranger.suspects_wrong_secret() && !photos.keyring.suspects_wrong_secret(),
                "only the side that dials doubts"
            );
            assert!(why(client).contains("comes from another secret"));
            assert!(why(server).contains("has another secret"));
        }
    }

    #[tokio::test]
    async fn a_clock_may_be_wrong_by_an_hour_and_not_by_a_day() {
        let directory = tempfile::tempdir().unwrap();
        let photos = keyring("photos", file(directory.path(), "secret", &[FIXED]));
        let right = Tls::new(photos.clone(), member(1), unix_time);
        for clock in [|| unix_time() - 59 * 60, || unix_time() + 59 * 60] {
            let wrong = Tls::new(photos.clone(), member(2), clock);
            let (server, client) = meet(&right, &wrong).await;
            assert!(server.is_ok() && client.is_ok());
        }
        let expired = Tls::new(photos, member(2), || unix_time() - 30 * 3600);
        let (_, client) = meet(&expired, &right).await;
        assert!(why(client).contains("check the clocks"));
    }

    #[test]
    fn a_certificate_is_replaced_in_time_and_with_the_secret() {
        static NOW: AtomicU64 = AtomicU64::new(1_000_000);
        let directory = tempfile::tempdir().unwrap();
        let photos = keyring("photos", file(directory.path(), "secret", &[FIXED]));
        let tls = Tls::new(photos.clone(), member(1), || NOW.load(Ordering::Relaxed));
        let first = tls.issued().unwrap();
        let is_same = |now| {
            NOW.store(now, Ordering::Relaxed);
            Arc::ptr_eq(&first, &tls.issued().unwrap())
        };
        assert!(is_same(1_000_000 + RENEW_AFTER - 1));
        assert!(!is_same(1_000_000 + RENEW_AFTER));
        let second = tls.issued().unwrap();
        photos.reload().unwrap();
        assert!(!Arc::ptr_eq(&second, &tls.issued().unwrap()));
    }

    #[tokio::test]
    async fn certificates_of_an_organisation_replace_the_derived_ones() {
        let directory = tempfile::tempdir().unwrap();
        let secret = file(directory.path(), "secret", &[FIXED]);
        let derived = Tls::new(keyring("photos", secret.clone()), member(1), unix_time);
        for (uri, is_bound) in [("tenure://photos/2?role=member", true), ("https://photos.example", false)] {
            let files = KeyringFiles { secret: secret.clone(), tls: Some(given(directory.path(), uri)) };
            let own = Tls::new(Keyring::open("photos", files).unwrap(), member(2), unix_time);
            let (_, client) = meet(&own, &own).await;
            let client = client.unwrap_or_else(|error| panic!("{error}"));
            assert_eq!(client.contradicts(&member(2)), None);
            assert_eq!(client.contradicts(&member(3)).is_some(), is_bound, "{uri}");
            let (server, client) = meet(&own, &derived).await;
            assert!(server.is_err() && client.is_err());
        }
    }

    fn photos(clock: fn() -> u64) -> Tls {
        let directory = tempfile::tempdir().unwrap();
        Tls::new(keyring("photos", file(directory.path(), "secret", &[FIXED])), member(1), clock)
    }

    #[tokio::test]
    async fn the_reason_for_a_wrong_date_is_the_same_at_every_attempt() {
        let now = photos(unix_time);
        let (behind, ahead) = (photos(|| unix_time() - 2 * VALID), photos(|| unix_time() + 2 * CLOCK_ERROR));
        assert_eq!(why(meet(&behind, &now).await.1), "its certificate has expired; check the clocks");
        assert_eq!(why(meet(&ahead, &now).await.1), "its certificate is not valid yet; check the clocks");
    }

    #[tokio::test]
    async fn both_sides_doubt_the_clocks_whichever_has_dialled() {
        for wrong in [|| unix_time() - 2 * CLOCK_ERROR, || unix_time() + 2 * CLOCK_ERROR, || unix_time() + 2 * VALID] {
            for [server, client] in [[photos(wrong), photos(unix_time)], [photos(unix_time), photos(wrong)]] {
                assert!(!server.keyring.suspects_clock_skew() && meet(&server, &client).await.1.is_err());
                assert!(server.keyring.suspects_clock_skew() && client.keyring.suspects_clock_skew());
            }
        }
    }

    #[tokio::test]
    async fn a_client_that_got_both_secrets_finds_the_one_that_is_left() {
        let directory = tempfile::tempdir().unwrap();
        let new = Secret::generate().to_text();
        let client = Keyring::of_client("photos", &file(directory.path(), "client", &[FIXED])).unwrap();
        let client = Tls::new(client, CertificateName::new("photos", 2, "client"), unix_time);
        let node = Tls::new(keyring("photos", file(directory.path(), "node", &[&new])), member(1), unix_time);
        assert!(meet(&node, &client).await.1.is_err() && !client.keyring.suspects_clock_skew());
        file(directory.path(), "client", &[FIXED, &new]);
        assert!(meet(&node, &client).await.1.is_err(), "it begins with the first secret");
        assert!(meet(&node, &client).await.1.is_ok());
    }

    #[tokio::test]
    async fn a_caller_without_a_certificate_or_with_an_older_protocol_is_refused() {
        let server = photos(unix_time);
        let mut roots = RootCertStore::empty();
        roots.add(server.keyring.keys().first().authority.as_ref().unwrap().certificate()).unwrap();
        let verifier = Verifier { roots: Arc::new(roots), algorithms: provider().signature_verification_algorithms };
        let config = ClientConfig::builder_with_provider(provider()).with_protocol_versions(&[&TLS13]).unwrap();
        let config = config.dangerous().with_custom_certificate_verifier(Arc::new(verifier)).with_no_client_auth();
        let (near, far) = duplex(64 * 1024);
        let connect = TlsConnector::from(Arc::new(config)).connect("photos".try_into().unwrap(), far);
        assert!(why(tokio::join!(server.accept(near), connect).0).contains("no certificates"));

        // A hello of TLS 1.2: no session, one cipher suite, no compression, and one kind of signature.
        let rest = [0, 0, 2, 0xc0, 0x2b, 1, 0, 0, 8, 0, 13, 0, 4, 0, 2, 8, 7];
        let hello = [&[0x16, 3, 1, 0, 55, 1, 0, 0, 51, 3, 3][..], &[7; 32], &rest].concat();
        let (near, mut far) = duplex(64 * 1024);
        far.write_all(&hello).await.unwrap();
        assert!(why(server.accept(near).await).contains("incompatible"));
    }

    #[tokio::test]
    async fn a_recorded_or_reflected_handshake_is_refused() {
        let tls = photos(unix_time);
        let ((server, to_server), (client, to_client)) = (duplex(64 * 1024), duplex(64 * 1024));
        let mut recorded = Vec::new();
        let ((mut from_client, mut to_client), (mut from_server, mut to_server)) = (split(to_client), split(to_server));
        let record = async {
            let mut part = [0; 1024];
            while let Ok(count @ 1..) = from_client.read(&mut part).await {
                recorded.extend_from_slice(&part[..count]);
                to_server.write_all(&part[..count]).await.unwrap();
            }
        };
        tokio::select! {
            met = async { tokio::try_join!(tls.accept(server), tls.connect(client)) } => assert!(met.is_ok()),
            _ = async { tokio::join!(record, tokio::io::copy(&mut from_server, &mut to_client)) } => unreachable!(),
        }
        let (server, mut again) = duplex(64 * 1024);
        again.write_all(&recorded).await.unwrap();
        assert!(why(tls.accept(server).await).contains("decrypt"));

        let (client, mirror) = duplex(64 * 1024);
        let (mut from, mut to) = split(mirror);
        let (met, _) = tokio::join!(tls.connect(client), tokio::io::copy(&mut from, &mut to));
        assert!(why(met).contains("unexpected"));
    }

    #[test]
    fn any_cluster_name_fits_into_a_certificate() {
        assert_eq!(CertificateName::new("Ä b/c", 7, "client").0, "tenure://%C3%84%20b%2Fc/7?role=client");
    }
}
