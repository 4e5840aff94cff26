//! The handshake between a member and a worker that has no valid certificate yet, or needs a new one.
//!
//! Suppose that a worker starts with only a join token. It does not know the cluster's secret, so it cannot issue its
//! own certificate as a *member*, a node with the secret, does. It must ask a member for one, over a TLS connection
//! with the special checks in this module.
//!
//! The member shows its certificate together with the certificate of its authority. The worker knows the fingerprint of
//! the authority, from its join token or from its earlier credentials. The worker signs a certificate for itself, which
//! proves that it has the private key.
//!
//! Such a worker is called a *newcomer*, and the credentials that it gets are called a *grant*.
//!
//! # Invariants
//!
//! * The worker sends nothing before it has recognised a member. A certificate of another worker is not enough.

use std::io;
use std::net::Ipv4Addr;
use std::sync::Arc;

use tokio::io::{AsyncRead, AsyncWrite};
use tokio_rustls::rustls::client::danger::{ServerCertVerified, ServerCertVerifier};
use tokio_rustls::rustls::client::{Resumption, verify_server_cert_signed_by_trust_anchor};
use tokio_rustls::rustls::crypto::WebPkiSupportedAlgorithms;
use tokio_rustls::rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use tokio_rustls::rustls::server::ParsedCertificate;
use tokio_rustls::rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use tokio_rustls::rustls::version::TLS13;
use tokio_rustls::rustls::{CertificateError, ClientConfig, DistinguishedName, Error, RootCertStore, ServerConfig};
use tokio_rustls::{TlsConnector, rustls};

use crate::authority::{Certified, self_signed};
use crate::failures::HandshakeFailures;
use crate::join_token::JoinToken;
use crate::tls::{Stream, UnixClock, provider, unix_time, verify_signatures_with};
use crate::worker::{IssuedCredentials, KeyPair, fingerprint};

/// A worker that asks a member for credentials.
pub struct Newcomer {
    cluster: String,
    connector: TlsConnector,
    /// The last handshake that failed because a certificate had expired or was not valid yet.
    date_failures: HandshakeFailures,
}

/// Accepts every certificate whose private key the other side has.
#[derive(Debug)]
struct AnyKey(WebPkiSupportedAlgorithms);

/// Accepts the certificates of authorities with these fingerprints.
#[derive(Debug)]
struct Fingerprints {
    known: Vec<[u8; 32]>,
    algorithms: WebPkiSupportedAlgorithms,
}

impl Newcomer {
    /// Creates the settings for a worker with a join token.
    ///
    /// # Errors
    ///
    /// If the key pair cannot be used.
    pub fn with_token(cluster: &str, pair: &KeyPair, token: &JoinToken) -> io::Result<Self> {
        Self::new(cluster, pair, vec![token.authority])
    }

    /// Creates the settings for a worker that renews its credentials.
    ///
    /// # Errors
    ///
    /// If the key pair cannot be used.
    pub fn with_grant(cluster: &str, pair: &KeyPair, grant: &IssuedCredentials) -> io::Result<Self> {
        Self::new(cluster, pair, grant.fingerprints())
    }

    fn new(cluster: &str, pair: &KeyPair, known: Vec<[u8; 32]>) -> io::Result<Self> {
        let own = pair.with(self_signed(pair.pair()).map_err(io::Error::other)?);
        let client = client(own, known).map_err(io::Error::other)?;
        Ok(Self {
            cluster: cluster.to_owned(),
            connector: Arc::new(client).into(),
            date_failures: HandshakeFailures::of_dates(),
        })
    }

    /// Returns true if the certificate of a member was not valid by the clock of this machine, in the last seconds.
    #[must_use]
    pub fn suspects_clock_skew(&self) -> bool {
        self.date_failures.are_recent()
    }

    /// Returns the cluster's name.
    #[must_use]
    pub fn cluster(&self) -> &str {
        &self.cluster
    }

    /// Does the handshake with a member.
    ///
    /// # Errors
    ///
    /// If the stream ends, or if the other side is not a member of the cluster; see [`distrust`](crate::distrust).
    pub async fn connect<S: AsyncRead + AsyncWrite + Unpin>(&self, stream: S) -> io::Result<Stream<S>> {
        // rustls requires a server name, but it is neither sent nor checked.
        let unused = ServerName::from(std::net::IpAddr::from(Ipv4Addr::UNSPECIFIED));
        let stream =
            self.connector.connect(unused, stream).await.inspect_err(|error| self.date_failures.note(error))?;
        let stream = Stream::of_member(stream.into());
        if stream.has_role(&self.cluster, "member") {
            return Ok(stream);
        }
        Err(io::Error::new(io::ErrorKind::InvalidData, Error::InvalidCertificate(CertificateError::UnknownIssuer)))
    }
}

/// Returns the settings with which a newcomer connects. `known` has the fingerprints of the authorities that it trusts.
fn client(own: Certified, known: Vec<[u8; 32]>) -> Result<ClientConfig, Error> {
    let provider = provider();
    let algorithms = provider.signature_verification_algorithms;
    let mut client = ClientConfig::builder_with_details(provider, Arc::new(UnixClock(unix_time)))
        .with_protocol_versions(&[&TLS13])?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(Fingerprints { known, algorithms }))
        .with_client_auth_cert(own.chain, own.key)?;
    client.resumption = Resumption::disabled();
    client.enable_sni = false;
    Ok(client)
}

/// Returns the settings with which a member accepts newcomers. It shows its own certificate and the certificate of its
/// authority.
pub(crate) fn server(
    own: &Certified,
    authority: CertificateDer<'static>,
    clock: UnixClock,
) -> Result<ServerConfig, Error> {
    let provider = provider();
    let algorithms = provider.signature_verification_algorithms;
    let chain = own.chain.iter().cloned().chain([authority]).collect();
    let mut server = ServerConfig::builder_with_details(provider, Arc::new(clock))
        .with_protocol_versions(&[&TLS13])?
        .with_client_cert_verifier(Arc::new(AnyKey(algorithms)))
        .with_single_cert(chain, own.key.clone_key())?;
    server.send_tls13_tickets = 0;
    Ok(server)
}

impl ClientCertVerifier for AnyKey {
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &[]
    }

    fn verify_client_cert(
        &self,
        certificate: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        ParsedCertificate::try_from(certificate)?;
        Ok(ClientCertVerified::assertion())
    }

    // The argument names the field with the algorithms, here `self.0`.
    verify_signatures_with!(0);
}

impl ServerCertVerifier for Fingerprints {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        others: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let is_known =
            |other: &&CertificateDer<'_>| fingerprint(other).is_some_and(|found| self.known.contains(&found));
        let authority = others.iter().find(is_known);
        let authority = authority.ok_or(Error::InvalidCertificate(CertificateError::UnknownIssuer))?;
        let mut roots = RootCertStore::empty();
        roots.add(authority.clone())?;
        let certificate = ParsedCertificate::try_from(certificate)?;
        verify_server_cert_signed_by_trust_anchor(&certificate, &roots, &[], now, self.algorithms.all)?;
        Ok(ServerCertVerified::assertion())
    }

    verify_signatures_with!(algorithms);
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, duplex};

    use super::*;
    use crate::keyring::Keyring;
    use crate::keyring::tests::{FIXED, file, keyring};
    use crate::secret::Secret;
    use crate::tls::{CertificateName, Tls, distrust};

    fn member(keyring: Arc<Keyring>, node: u64) -> Tls {
        Tls::new(keyring, CertificateName::new("photos", node, "member"), unix_time)
    }

    /// Connects a worker to a process. Returns the key that the process has seen, and the refusal of the worker.
    async fn ask(newcomer: &Newcomer, server: &Tls) -> (Option<[u8; 32]>, Option<String>) {
        let (near, far) = duplex(64 * 1024);
        let accept = async {
            let mut stream = server.accept_newcomer(near).await.ok()?;
            stream.write_all(b"x").await.ok()?;
            stream.flush().await.ok()?;
            stream.key()
        };
        let connect = async {
            let met = match newcomer.connect(far).await {
                Ok(mut stream) => stream.read_u8().await.map(drop),
                Err(error) => Err(error),
            };
            met.err().map(|error| distrust(&error).expect("it has a reason"))
        };
        tokio::join!(accept, connect)
    }

    #[tokio::test]
    async fn a_newcomer_recognises_members_and_gets_a_certificate_for_its_key() {
        let directory = tempfile::tempdir().unwrap();
        let photos = keyring("photos", file(directory.path(), "secret", &[FIXED]));
        let one = member(photos.clone(), 1);
        let pair = KeyPair::generate();
        let token = photos.join_token(vec!["a:1".into()]).unwrap();
        let newcomer = Newcomer::with_token("photos", &pair, &token).unwrap();
        let (key, refusal) = ask(&newcomer, &one).await;
        assert_eq!(refusal, None);
        let key = key.expect("it is seen");
        assert_eq!(crate::worker_id(&key), pair.node());

        let name = CertificateName::new("photos", 7, "worker");
        let grant = photos.grant(key, &name, unix_time()).unwrap();
        let worker = Keyring::of_worker("photos", pair.clone(), &grant).unwrap();
        assert_eq!(worker.worker(), Some(pair.node()));
        assert_eq!(worker.keys().ids(), photos.keys().ids());
        assert!(worker.join_token(vec![]).is_none() && worker.grant(key, &name, 0).is_none(), "it issues nothing");
        let worker = Tls::new(worker, name.clone(), unix_time);
        let (near, far) = duplex(64 * 1024);
        let (server, client) = tokio::join!(one.accept(near), worker.connect(far));
        let (server, client) = (server.unwrap_or_else(|error| panic!("{error}")), client.unwrap());
        assert_eq!(server.contradicts(&name), None);
        assert!(server.contradicts(&CertificateName::new("photos", 7, "member")).is_some(), "the role counts");
        assert_eq!(client.contradicts(&CertificateName::new("photos", 1, "member")), None);

        let renewal = Newcomer::with_grant("photos", &pair, &grant).unwrap();
        assert_eq!(ask(&renewal, &one).await, (Some(key), None));
    }

    #[tokio::test]
    async fn a_newcomer_tells_strangers_nothing() {
        let directory = tempfile::tempdir().unwrap();
        let photos = keyring("photos", file(directory.path(), "secret", &[FIXED]));
        let other = keyring("photos", file(directory.path(), "other", &[&Secret::generate().to_text()]));
        let pair = KeyPair::generate();
        let newcomer = Newcomer::with_token("photos", &pair, &photos.join_token(vec![]).unwrap()).unwrap();
        let (_, refusal) = ask(&newcomer, &member(other, 1)).await;
        assert!(refusal.unwrap().contains("comes from another secret"));
        // A client with the secret is no member either.
        let client = Tls::new(photos, CertificateName::new("photos", 2, "client"), unix_time);
        let (_, refusal) = ask(&newcomer, &client).await;
        assert!(refusal.unwrap().contains("comes from another secret"));
    }

    #[tokio::test]
    async fn a_newcomer_doubts_the_clocks_if_the_certificate_of_a_member_is_not_valid_yet() {
        let directory = tempfile::tempdir().unwrap();
        let photos = keyring("photos", file(directory.path(), "secret", &[FIXED]));
        let token = photos.join_token(vec![]).unwrap();
        let newcomer = Newcomer::with_token("photos", &KeyPair::generate(), &token).unwrap();
        assert!(ask(&newcomer, &member(photos.clone(), 1)).await.1.is_none() && !newcomer.suspects_clock_skew());
        let ahead = Tls::new(photos, CertificateName::new("photos", 2, "member"), || unix_time() + 7_200);
        assert!(ask(&newcomer, &ahead).await.1.is_some() && newcomer.suspects_clock_skew());
    }
}
