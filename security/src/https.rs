//! HTTPS: the server shows a certificate, and the client sends a token instead of one.
//!
//! A node issues its certificate itself, with the authority that follows from the secret, or uses that of an
//! organisation. The certificate has the host names and addresses of the node, so that every HTTP client can check it.
//!
//! # Invariants
//!
//! * A certificate is replaced like those of the links (see [`tls`](crate::tls)).
//! * A client trusts only the authorities that it was given. It never sends a byte of a request to another server.

use std::fmt;
use std::io;
use std::sync::{Arc, Mutex};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_rustls::rustls::crypto::CryptoProvider;
use tokio_rustls::rustls::crypto::aws_lc_rs::{default_provider, kx_group};
use tokio_rustls::rustls::pki_types::pem::PemObject as _;
use tokio_rustls::rustls::pki_types::{CertificateDer, ServerName};
use tokio_rustls::rustls::version::TLS13;
use tokio_rustls::rustls::{CertificateError, ClientConfig, Error, RootCertStore, ServerConfig};
use tokio_rustls::{TlsAcceptor, TlsConnector, TlsStream};

use crate::authority::Certified;
use crate::keyring::{Keyring, Keys};
use crate::tls::{CLOCK_ERROR, RENEW_AFTER, VALID, unix_time};

/// An encrypted stream, after the handshake.
pub type HttpsStream<S> = TlsStream<S>;

/// Encrypts the HTTP connections of a node.
pub struct HttpsServer {
    keyring: Arc<Keyring>,
    names: Vec<String>,
    /// The certificate in use. It is replaced when it is old or the keys have changed.
    issued: Mutex<Option<Issued>>,
}

struct Issued {
    keys: Arc<Keys>,
    /// The time at which it was issued, in seconds since 1970.
    at: u64,
    acceptor: TlsAcceptor,
}

/// Opens encrypted HTTP connections to nodes.
#[derive(Clone)]
pub struct HttpsClient(TlsConnector);

impl HttpsServer {
    /// Creates the settings of a node that clients reach at these host names and addresses.
    #[must_use]
    pub fn new(keyring: Arc<Keyring>, names: Vec<String>) -> Self {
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

    fn acceptor(&self) -> io::Result<TlsAcceptor> {
        let (keys, now) = (self.keyring.keys(), unix_time());
        let mut issued = self.issued.lock().expect("nobody panics under this lock");
        if let Some(issued) = &*issued
            && Arc::ptr_eq(&issued.keys, &keys)
            && (issued.at..issued.at + RENEW_AFTER).contains(&now)
        {
            return Ok(issued.acceptor.clone());
        }
        let config = match (&keys.given, &keys.first().authority) {
            (Some(given), _) => server(&given.own),
            (None, Some(authority)) => {
                let own = authority.issue_server(&self.names, now.saturating_sub(CLOCK_ERROR), now + VALID);
                server(&own.map_err(io::Error::other)?)
            }
            (None, None) => return Err(io::Error::other("this process has no certificate")),
        };
        let acceptor = TlsAcceptor::from(Arc::new(config.map_err(io::Error::other)?));
        *issued = Some(Issued { keys, at: now, acceptor: acceptor.clone() });
        Ok(acceptor)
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
            let authority = authority.map_err(|_| "it is not a valid PEM text".to_owned())?;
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
    /// Returns the authorities that issue the certificates for HTTPS, as PEM text. Clients need them.
    #[must_use]
    pub fn authorities(&self) -> String {
        let keys = self.keys();
        match &keys.given {
            Some(given) => given.authorities.iter().map(pem).collect(),
            None => keys.all.iter().filter_map(|key| Some(pem(&key.authority.as_ref()?.certificate()))).collect(),
        }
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

fn server(own: &Certified) -> Result<ServerConfig, Error> {
    let mut config = ServerConfig::builder_with_provider(provider())
        .with_protocol_versions(&[&TLS13])?
        .with_no_client_auth()
        .with_single_cert(own.chain.clone(), own.key.clone_key())?;
    config.alpn_protocols = vec![b"http/1.1".to_vec()];
    config.send_tls13_tickets = 0;
    Ok(config)
}

fn provider() -> Arc<CryptoProvider> {
    // The first group protects recorded traffic also against later quantum computers. Some clients know only the last.
    let kx_groups = vec![kx_group::X25519MLKEM768, kx_group::X25519, kx_group::SECP256R1];
    Arc::new(CryptoProvider { kx_groups, ..default_provider() })
}

/// Puts the error of a handshake into words.
fn explained(error: io::Error) -> io::Error {
    let Some(why) = error.get_ref().and_then(|inside| inside.downcast_ref::<Error>()) else { return error };
    let why = match why {
        Error::InvalidMessage(_) => "it does not speak HTTPS".to_owned(),
        Error::InvalidCertificate(CertificateError::UnknownIssuer | CertificateError::BadSignature) => {
            "its certificate comes from an authority that this client does not know".to_owned()
        }
        Error::InvalidCertificate(CertificateError::NotValidForNameContext { presented, .. }) => {
            format!("its certificate is for other names: {}", presented.join(", "))
        }
        Error::InvalidCertificate(error) => format!("its certificate is not valid: {error}; check the clocks"),
        error => format!("the TLS handshake failed: {error}"),
    };
    io::Error::other(why)
}

/// Returns a certificate as PEM text.
fn pem(certificate: &CertificateDer<'static>) -> String {
    let encoded = STANDARD.encode(certificate);
    let mut text = "-----BEGIN CERTIFICATE-----\n".to_owned();
    for line in encoded.as_bytes().chunks(PEM_LINE) {
        text.extend(line.iter().copied().map(char::from));
        text.push('\n');
    }
    text + "-----END CERTIFICATE-----\n"
}

/// Length of a line in a PEM text (RFC 7468).
const PEM_LINE: usize = 64;

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, duplex};

    use super::*;
    use crate::keyring::Files;
    use crate::keyring::tests::{FIXED, file, given, keyring};
    use crate::secret::Secret;

    /// Connects a client to a server, and sends a byte back. Returns the reason why the client refused.
    async fn meet(server: &HttpsServer, client: &HttpsClient, host: &str) -> Result<(), String> {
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
        let folder = tempfile::tempdir().unwrap();
        let photos = keyring("photos", file(folder.path(), "secret", &[FIXED]));
        let names = ["n1.example", "10.0.0.1", "::1", "no name!"].map(str::to_owned).to_vec();
        let (server, client) =
            (HttpsServer::new(photos.clone(), names), HttpsClient::new(&photos.authorities()).unwrap());
        for host in ["n1.example", "10.0.0.1", "::1"] {
            assert_eq!(meet(&server, &client, host).await, Ok(()), "{host}");
        }
        let why = meet(&server, &client, "n2.example").await.unwrap_err();
        assert!(why.contains("is for other names") && why.contains("n1.example"), "{why}");
        let other = file(folder.path(), "other", &[&Secret::generate().to_text()]);
        let stranger = HttpsClient::new(&keyring("photos", other).authorities()).unwrap();
        let why = meet(&server, &stranger, "10.0.0.1").await.unwrap_err();
        assert!(why.contains("authority that this client does not know"), "{why}");
    }

    #[tokio::test]
    async fn a_client_with_both_authorities_goes_on_while_the_secret_is_replaced() {
        let folder = tempfile::tempdir().unwrap();
        let new = Secret::generate().to_text();
        let path = file(folder.path(), "secret", &[FIXED, &new]);
        let photos = keyring("photos", path);
        let (server, client) =
            (HttpsServer::new(photos.clone(), vec!["n1".into()]), HttpsClient::new(&photos.authorities()).unwrap());
        assert_eq!(meet(&server, &client, "n1").await, Ok(()));
        file(folder.path(), "secret", &[&new]);
        photos.reload().unwrap();
        assert_eq!(meet(&server, &client, "n1").await, Ok(()));
    }

    #[tokio::test]
    async fn the_certificate_of_an_organisation_is_shown_if_there_is_one() {
        let folder = tempfile::tempdir().unwrap();
        let secret = file(folder.path(), "secret", &[FIXED]);
        let files = Files { secret: secret.clone(), tls: Some(given(folder.path(), "https://photos.example")) };
        let own = Keyring::open("photos", files).unwrap();
        let server = HttpsServer::new(own.clone(), vec!["n1".into()]);
        let derived = HttpsClient::new(&keyring("photos", secret).authorities()).unwrap();
        assert!(meet(&server, &derived, "n1").await.unwrap_err().contains("does not know"));
        let client = HttpsClient::new(&own.authorities()).unwrap();
        assert!(meet(&server, &client, "n1").await.unwrap_err().contains("other names"), "it has no host name");
    }

    #[test]
    fn a_text_without_a_certificate_is_no_authority() {
        assert!(HttpsClient::new("").unwrap_err().contains("no certificate"));
        assert!(HttpsClient::new("-----BEGIN CERTIFICATE-----\n?\n").is_err());
        assert!(HttpsClient::new("-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n").is_err());
    }
}
