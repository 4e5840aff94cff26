//! HTTPS for a node's HTTP server and for its clients. Only the server presents a certificate. A client identifies
//! itself with a token instead.
//!
//! A node issues its own certificate, with a certificate authority that is derived from the cluster's secret, or it
//! uses a certificate that the operator's organisation has issued. The certificate has the host names and addresses of
//! the node, so that every HTTP client can check it.
//!
//! Browsers do not accept Ed25519 certificates. So two authorities are derived from a secret, and a node has a
//! certificate from each. The signature algorithms in a client's TLS `ClientHello` decide which certificate it gets:
//!
//! | client | certificate | the client may trust |
//! |---|---|---|
//! | offers Ed25519, like `tenure`, curl and Python | of the [`CertificateAuthority`], endorsed by the other one | either authority |
//! | does not, like browsers | of the [`BrowserAuthority`] | that authority |
//!
//! *Endorsed* means that the chain also has a certificate that the `BrowserAuthority` has issued for the
//! `CertificateAuthority`. A client that knows only the `CertificateAuthority`, as the clients of release 0.3.0 do, is
//! served, too.
//!
//! The `Keyring` has the process's current `KeySet`, and replaces it when its files are reloaded. While the secret is
//! being rotated, that set has the `DerivedKeys` of several secrets. The node issues certificates with the first, and
//! `authorities` lists the CAs of all. If the set has `given` certificates, such as an organisation's, these are used
//! instead.
//!
//! # Invariants
//!
//! * A certificate is replaced like the certificates of the links (see [`tls`](crate::tls)).
//! * A client trusts only the authorities that it was given. It never sends a byte of a request to another server.

use std::fmt;
use std::io;
use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_rustls::rustls::crypto::CryptoProvider;
use tokio_rustls::rustls::crypto::aws_lc_rs::{default_provider, kx_group};
use tokio_rustls::rustls::pki_types::pem::PemObject as _;
use tokio_rustls::rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use tokio_rustls::rustls::server::{ClientHello, ResolvesServerCert};
use tokio_rustls::rustls::sign::CertifiedKey;
use tokio_rustls::rustls::version::{TLS12, TLS13};
use tokio_rustls::rustls::{CertificateError, ClientConfig, Error, RootCertStore, ServerConfig, SignatureScheme};
use tokio_rustls::{TlsAcceptor, TlsConnector, TlsStream};

use crate::authority::{CertificateAuthority, Certified};
use crate::browser_authority::BrowserAuthority;
use crate::clock::utc;
use crate::keyring::{DerivedKeys, KeySet, Keyring};
use crate::provided_certificates::flaw;
use crate::tls::{CLOCK_ERROR, RENEW_AFTER, VALID, unix_time};

/// An encrypted stream, after the handshake.
pub type HttpsStream<S> = TlsStream<S>;

/// Encrypts the HTTP connections of a node.
pub struct HttpsServer {
    keyring: Arc<Keyring>,
    names: Vec<String>,
    /// The certificate in use. It is replaced when it is old or the keys have changed.
    issued: Mutex<Option<IssuedAcceptor>>,
}

/// An acceptor with the current certificates, and the keys from which it was made.
struct IssuedAcceptor {
    keys: Arc<KeySet>,
    /// The time at which it was issued, in seconds since 1970.
    issued_at: u64,
    acceptor: TlsAcceptor,
}

/// The certificates of a server.
#[derive(Debug)]
struct Certificates {
    /// The certificate for clients that offer Ed25519.
    usual: Arc<CertifiedKey>,
    /// The certificate for clients that do not offer Ed25519.
    for_browsers: Arc<CertifiedKey>,
}

/// The reason why a client did not accept the certificate of a node. It is the content of an [`io::Error`].
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Rejection {
    /// The client does not know the authority.
    #[error("its certificate comes from a CA that this client does not know")]
    Authority,
    /// The certificate is not valid by the clock of the client. The text gives both times.
    #[error("its certificate {0}")]
    Dates(String),
    /// The certificate is for these names, and not for the one that the client has dialled.
    #[error("its certificate is for other names: {0}")]
    Names(String),
    /// The certificate is invalid for this reason.
    #[error("its certificate cannot be used: {0}")]
    Invalid(String),
}

/// Opens encrypted HTTP connections to nodes.
#[derive(Clone)]
pub struct HttpsClient(TlsConnector);

impl HttpsServer {
    /// Creates the settings of a node that clients reach at these host names and addresses.
    #[must_use]
    pub fn new(keyring: Arc<Keyring>, names: Vec<String>) -> Self {
        // On a reload, the keyring checks a new certificate of an organisation against these names.
        keyring.names().hosts.clone_from(&names);
        Self { keyring, names, issued: Mutex::default() }
    }

    /// Does the handshake with a client.
    ///
    /// # Errors
    ///
    /// If the stream ends, or if the client does not accept the certificate.
    pub async fn accept<S: AsyncRead + AsyncWrite + Unpin>(&self, stream: S) -> io::Result<HttpsStream<S>> {
        let acceptor = self.acceptor()?;
        Ok(acceptor.accept(stream).await?.into())
    }

    /// Returns the current certificates of the node, so that another TLS server of the node can present them, too.
    pub(crate) fn certificates(&self) -> io::Result<Arc<dyn ResolvesServerCert>> {
        Ok(self.acceptor()?.config().cert_resolver.clone())
    }

    /// Returns the cached acceptor, or makes a new one if its certificates are due for renewal or the keys have
    /// changed. It issues certificates only if none were `given` to the process.
    fn acceptor(&self) -> io::Result<TlsAcceptor> {
        let (keys, now) = (self.keyring.keys(), unix_time());
        let mut issued = self.issued.lock();
        if let Some(issued) = &*issued
            && Arc::ptr_eq(&issued.keys, &keys)
            && (issued.issued_at..issued.issued_at + RENEW_AFTER).contains(&now)
        {
            return Ok(issued.acceptor.clone());
        }
        let certificates = match (&keys.given, keys.first()) {
            (Some(given), _) => Certificates::only(&given.own)?,
            (None, DerivedKeys { authority: Some(authority), browsers: Some(browsers), .. }) => {
                Certificates::issue(authority, browsers, &self.names, now)?
            }
            (None, _) => return Err(io::Error::other("this process has no certificate")),
        };
        let acceptor = TlsAcceptor::from(Arc::new(server_config(certificates).map_err(io::Error::other)?));
        *issued = Some(IssuedAcceptor { keys, issued_at: now, acceptor: acceptor.clone() });
        Ok(acceptor)
    }
}

impl Certificates {
    /// Shows one certificate to all clients.
    fn only(own: &Certified) -> io::Result<Self> {
        let usual = certified_key(own)?;
        Ok(Self { for_browsers: usual.clone(), usual })
    }

    /// Issues a certificate of each authority, at this time in seconds since 1970.
    fn issue(
        authority: &CertificateAuthority,
        browsers: &BrowserAuthority,
        names: &[String],
        now: u64,
    ) -> io::Result<Self> {
        // The certificates are backdated, for clients whose clocks are behind.
        let (from, until) = (now.saturating_sub(CLOCK_ERROR), now + VALID);
        let mut usual = authority.issue_server(names, from, until).map_err(io::Error::other)?;
        usual.chain.push(browsers.endorse(authority).map_err(io::Error::other)?);
        let for_browsers = browsers.issue_server(names, from, until).map_err(io::Error::other)?;
        Ok(Self { usual: certified_key(&usual)?, for_browsers: certified_key(&for_browsers)? })
    }
}

impl ResolvesServerCert for Certificates {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        let knows_ed25519 = hello.signature_schemes().contains(&SignatureScheme::ED25519);
        Some(if knows_ed25519 { &self.usual } else { &self.for_browsers }.clone())
    }
}

impl HttpsClient {
    /// Creates a client that trusts the authorities in this PEM text.
    ///
    /// # Errors
    ///
    /// The reason why the text has no usable authority.
    pub fn new(authorities: &str) -> Result<Self, String> {
        let mut roots = RootCertStore::empty();
        for authority in CertificateDer::pem_slice_iter(authorities.as_bytes()) {
            let authority = authority.map_err(|_| "it is not valid PEM".to_owned())?;
            roots.add(authority).map_err(|error| format!("a certificate in it cannot be used: {error}"))?;
        }
        if roots.is_empty() {
            return Err("it has no certificate in PEM format".to_owned());
        }
        let config = ClientConfig::builder_with_provider(provider()).with_protocol_versions(&[&TLS13]);
        let config = config.map_err(|error| error.to_string())?.with_root_certificates(roots).with_no_client_auth();
        Ok(Self(Arc::new(config).into()))
    }

    /// Does the handshake with the node that has this host name or address.
    ///
    /// # Errors
    ///
    /// If the stream ends, or if the certificate of the node is not accepted. The error gives the reason.
    pub async fn connect<S: AsyncRead + AsyncWrite + Unpin>(
        &self,
        host: &str,
        stream: S,
    ) -> io::Result<HttpsStream<S>> {
        let name = ServerName::try_from(host.to_owned())
            .map_err(|error| io::Error::new(io::ErrorKind::InvalidInput, error))?;
        Ok(self.0.connect(name, stream).await.map_err(explained)?.into())
    }
}

impl Keyring {
    /// Returns the authorities that issue the certificates for HTTPS, as PEM text. Clients need them. The authorities
    /// for browsers come first, because some programs import only the first certificate of a file.
    #[must_use]
    pub fn authorities(&self) -> String {
        let keys = self.keys();
        let pem = |certificate: &CertificateDer<'_>| pem_block("CERTIFICATE", certificate);
        if let Some(given) = &keys.given {
            return given.authorities.iter().map(pem).collect();
        }
        let for_browsers = keys.all.iter().filter_map(|key| key.browsers.as_ref()).map(BrowserAuthority::certificate);
        let usual = keys.all.iter().filter_map(|key| key.authority.as_ref()).map(CertificateAuthority::certificate);
        for_browsers.chain(usual).map(|certificate| pem(&certificate)).collect()
    }
}

impl fmt::Debug for HttpsServer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("HttpsServer").field("names", &self.names).finish_non_exhaustive()
    }
}

impl fmt::Debug for HttpsClient {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("HttpsClient(..)")
    }
}

/// Returns true if a certificate can have this text as a name: it is a host name or an IP address.
#[must_use]
pub fn is_host(text: &str) -> bool {
    ServerName::try_from(text).is_ok()
}

/// Converts a certificate and its key to the form with which rustls signs handshakes.
fn certified_key(own: &Certified) -> io::Result<Arc<CertifiedKey>> {
    CertifiedKey::from_der(own.chain.clone(), own.key.clone_key(), &provider()).map(Arc::new).map_err(io::Error::other)
}

fn server_config(certificates: Certificates) -> Result<ServerConfig, Error> {
    let mut config = ServerConfig::builder_with_provider(provider())
        .with_protocol_versions(&[&TLS13, &TLS12])?
        .with_no_client_auth()
        .with_cert_resolver(Arc::new(certificates));
    config.alpn_protocols = vec![b"http/1.1".to_vec()];
    config.send_tls13_tickets = 0;
    Ok(config)
}

pub(crate) fn provider() -> Arc<CryptoProvider> {
    // The first key exchange group protects recorded traffic also against later quantum computers. Some clients know
    // only the last.
    let kx_groups = vec![kx_group::X25519MLKEM768, kx_group::X25519, kx_group::SECP256R1];
    Arc::new(CryptoProvider { kx_groups, ..default_provider() })
}

/// Replaces the error of a handshake with a readable explanation.
pub(crate) fn explained(error: io::Error) -> io::Error {
    let Some(why) = error.get_ref().and_then(|inside| inside.downcast_ref::<Error>()) else { return error };
    match why {
        Error::InvalidMessage(_) => io::Error::other("it does not speak HTTPS"),
        Error::InvalidCertificate(why) => io::Error::other(Rejection::of(why)),
        error => io::Error::other(format!("the TLS handshake failed: {error}")),
    }
}

impl Rejection {
    fn of(error: &CertificateError) -> Self {
        let dates = |fact: &str, limit: &UnixTime, now: &UnixTime| {
            let (limit, now) = (utc(limit.as_secs()), utc(now.as_secs()));
            Self::Dates(format!("{fact} {limit}, and the clock of this machine shows {now}"))
        };
        match error {
            CertificateError::UnknownIssuer | CertificateError::BadSignature => Self::Authority,
            CertificateError::ExpiredContext { time, not_after } => dates("expired at", not_after, time),
            CertificateError::NotValidYetContext { time, not_before } => dates("is not valid before", not_before, time),
            CertificateError::NotValidForNameContext { presented, .. } => Self::Names(presented.join(", ")),
            CertificateError::InvalidPurposeContext { .. } => Self::Invalid("it is not made for servers".into()),
            other => Self::Invalid(flaw(&other.clone().into())),
        }
    }
}

/// Returns a certificate or a key as PEM text.
pub(crate) fn pem_block(kind: &str, der: &[u8]) -> String {
    let encoded = STANDARD.encode(der);
    let mut text = format!("-----BEGIN {kind}-----\n");
    for line in encoded.as_bytes().chunks(PEM_LINE) {
        text.extend(line.iter().copied().map(char::from));
        text.push('\n');
    }
    text + &format!("-----END {kind}-----\n")
}

/// Length of a line in a PEM text (RFC 7468).
const PEM_LINE: usize = 64;

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, duplex};
    use tokio_rustls::rustls::crypto::WebPkiSupportedAlgorithms;

    use super::*;
    use crate::keyring::KeyringFiles;
    use crate::keyring::tests::{FIXED, file, given, keyring};
    use crate::secret::Secret;
    use crate::tls::{UnixClock, roots};

    /// Connects a client to a server, and sends a byte back. Returns the reason why the client refused.
    async fn handshake(server: &HttpsServer, client: &HttpsClient, host: &str) -> Result<(), String> {
        let (near, far) = duplex(64 * 1024);
        let accept = async {
            let mut stream = server.accept(near).await?;
            stream.write_all(b"x").await?;
            stream.flush().await
        };
        let connect = async {
            let mut stream = client.connect(host, far).await?;
            stream.read_u8().await
        };
        let (accepted, connected) = tokio::join!(accept, connect);
        connected.map_err(|error| error.to_string())?;
        accepted.map_err(|error| error.to_string())
    }

    #[tokio::test]
    async fn a_client_accepts_the_names_of_the_node_and_no_others() {
        let directory = tempfile::tempdir().unwrap();
        let photos = keyring("photos", file(directory.path(), "secret", &[FIXED]));
        let names = ["n1.example", "10.0.0.1", "::1", "no name!"].map(str::to_owned).to_vec();
        let (server, client) =
            (HttpsServer::new(photos.clone(), names), HttpsClient::new(&photos.authorities()).unwrap());
        for host in ["n1.example", "10.0.0.1", "::1"] {
            assert_eq!(handshake(&server, &client, host).await, Ok(()), "{host}");
        }
        let why = handshake(&server, &client, "n2.example").await.unwrap_err();
        assert!(why.contains("is for other names") && why.contains("n1.example"), "{why}");
        let other = file(directory.path(), "other", &[&Secret::generate().to_text()]);
        let stranger = HttpsClient::new(&keyring("photos", other).authorities()).unwrap();
        let why = handshake(&server, &stranger, "10.0.0.1").await.unwrap_err();
        assert!(why.contains("a CA that this client does not know"), "{why}");
    }

    #[tokio::test]
    async fn a_client_with_both_authorities_continues_while_the_secret_is_replaced() {
        let directory = tempfile::tempdir().unwrap();
        let new = Secret::generate().to_text();
        let path = file(directory.path(), "secret", &[FIXED, &new]);
        let photos = keyring("photos", path);
        let (server, client) =
            (HttpsServer::new(photos.clone(), vec!["n1".into()]), HttpsClient::new(&photos.authorities()).unwrap());
        assert_eq!(handshake(&server, &client, "n1").await, Ok(()));
        file(directory.path(), "secret", &[&new]);
        photos.reload().unwrap();
        assert_eq!(handshake(&server, &client, "n1").await, Ok(()));
    }

    #[tokio::test]
    async fn the_certificate_of_an_organisation_is_shown_if_there_is_one() {
        let directory = tempfile::tempdir().unwrap();
        let secret = file(directory.path(), "secret", &[FIXED]);
        let files =
            KeyringFiles { secret: secret.clone(), tls: Some(given(directory.path(), "https://photos.example")) };
        let own = Keyring::open("photos", files).unwrap();
        let server = HttpsServer::new(own.clone(), vec!["n1".into()]);
        let derived = HttpsClient::new(&keyring("photos", secret).authorities()).unwrap();
        assert!(handshake(&server, &derived, "n1").await.unwrap_err().contains("does not know"));
        let client = HttpsClient::new(&own.authorities()).unwrap();
        assert!(handshake(&server, &client, "n1").await.unwrap_err().contains("other names"), "it has no host name");
    }

    #[test]
    fn a_text_without_a_certificate_is_no_authority() {
        assert!(HttpsClient::new("").unwrap_err().contains("no certificate"));
        assert!(HttpsClient::new("-----BEGIN CERTIFICATE-----\n?\n").is_err());
        assert!(HttpsClient::new("-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n").is_err());
    }

    /// Returns a client with these algorithms and this clock that trusts only the first authority of a keyring.
    fn client_with(keyring: &Keyring, algorithms: WebPkiSupportedAlgorithms, clock: fn() -> u64) -> HttpsClient {
        let first = CertificateDer::from_pem_slice(keyring.authorities().as_bytes()).unwrap();
        let provider = CryptoProvider { signature_verification_algorithms: algorithms, ..default_provider() };
        let config = ClientConfig::builder_with_details(Arc::new(provider), Arc::new(UnixClock(clock)));
        let config = config.with_protocol_versions(&[&TLS13]).unwrap().with_root_certificates(roots(&[first]).unwrap());
        HttpsClient(Arc::new(config.with_no_client_auth()).into())
    }

    #[tokio::test]
    async fn the_first_authority_is_enough_for_clients_with_and_without_ed25519() {
        let directory = tempfile::tempdir().unwrap();
        let photos = keyring("photos", file(directory.path(), "secret", &[FIXED]));
        let server = HttpsServer::new(photos.clone(), vec!["n1".into()]);
        let usual = provider().signature_verification_algorithms;
        let p256 = usual.mapping.iter().find(|(scheme, _)| *scheme == SignatureScheme::ECDSA_NISTP256_SHA256).unwrap();
        let of_browsers = WebPkiSupportedAlgorithms { all: p256.1, mapping: std::slice::from_ref(p256) };
        for algorithms in [of_browsers, usual] {
            assert_eq!(handshake(&server, &client_with(&photos, algorithms, unix_time), "n1").await, Ok(()));
        }
    }

    #[tokio::test]
    async fn a_client_with_a_wrong_clock_is_told_what_its_clock_shows() {
        let directory = tempfile::tempdir().unwrap();
        let photos = keyring("photos", file(directory.path(), "secret", &[FIXED]));
        let server = HttpsServer::new(photos.clone(), vec!["n1".into()]);
        let clocks = [(UnixClock(|| 1_000_000_000), "not valid before"), (UnixClock(|| 5_000_000_000), "expired")];
        for (UnixClock(clock), fact) in clocks {
            let client = client_with(&photos, provider().signature_verification_algorithms, clock);
            let why = handshake(&server, &client, "n1").await.unwrap_err();
            assert!(why.contains(fact) && why.ends_with(&format!("this machine shows {}", utc(clock()))), "{why}");
        }
    }
}
