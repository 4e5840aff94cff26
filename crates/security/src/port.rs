//! TLS on the port for ZooKeeper's clients, which may show certificates of their own.
//!
//! This port has its own files, which an operator provides: optionally a certificate with its key, and the CA
//! certificates (*authorities*) that issue the clients' certificates. A `FileStamp` notices when a file changes, so
//! certificates can be renewed without a restart.
//!
//! `PortServer` is the node's side of a connection, and `PortClient` is the other side. Both report a bad file with two
//! helpers: `flaw` describes an error of rustls in words, and `unusable` makes a `FileError` from a path and a reason.
//!
//! # Invariants
//!
//! * A changed file counts from the next connection on. While it cannot be used, the last content stays in use.
//! * A client's identity, the subject of its certificate, is returned only if an authority for clients has issued that
//!   certificate.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::{Mutex, MutexGuard};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_rustls::rustls::client::WebPkiServerVerifier;
use tokio_rustls::rustls::pki_types::ServerName;
use tokio_rustls::rustls::server::WebPkiClientVerifier;
use tokio_rustls::rustls::server::danger::ClientCertVerifier;
use tokio_rustls::rustls::sign::{CertifiedKey, SingleCertAndKey};
use tokio_rustls::rustls::{CertificateError, ClientConfig, Error, RootCertStore, ServerConfig};
use tokio_rustls::{TlsAcceptor, TlsConnector};

use crate::clock::utc;
use crate::common_name::OrCommonName;
use crate::file::FileError;
use crate::https::{HttpsServer, HttpsStream, explained, provider};
use crate::provided_certificates::{chain, flaw, private_key, unusable};
use crate::stamp::FileStamp;
use crate::{subject, tls};

/// The PEM files of a certificate and its private key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeyFiles {
    /// The certificate, and those between it and the authority.
    pub certificate: PathBuf,
    /// The private key.
    pub key: PathBuf,
}

/// The settings of a port with TLS.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PortFiles {
    /// The certificate of the port. Without one, it shows the node's certificate.
    pub own: Option<KeyFiles>,
    /// The authorities of the clients' certificates. Without them, no client is asked for one.
    pub clients: Option<PathBuf>,
    /// True if clients without a certificate are admitted although there are such authorities.
    pub is_client_optional: bool,
}

/// Encrypts the connections of a port.
#[derive(Debug)]
pub struct PortServer {
    files: PortFiles,
    stamps: Vec<FileStamp>,
    content: Mutex<PortContent>,
}

/// The parsed content of the files: the port's own certificate, and the verifier for the clients' certificates.
#[derive(Clone, Debug)]
struct PortContent {
    own: Option<Arc<CertifiedKey>>,
    clients: Arc<dyn ClientCertVerifier>,
}

/// Opens encrypted connections to such ports, and to ZooKeeper's own TLS ports.
#[derive(Clone, Debug)]
pub struct PortClient(Arc<ClientConfig>);

impl PortServer {
    /// Reads the files.
    ///
    /// # Errors
    ///
    /// [`FileError`] if a file cannot be used.
    pub fn open(files: PortFiles) -> Result<Self, FileError> {
        let paths = files.own.iter().flat_map(|own| [&own.certificate, &own.key]).chain(&files.clients);
        let stamps = paths.map(|path| FileStamp::new(path)).collect();
        Ok(Self { content: Mutex::new(PortContent::read(&files)?), files, stamps })
    }

    /// Does the handshake with a client. Returns the stream, and the subject of the client's certificate. If the port
    /// has no certificate of its own, it shows the certificate of `node`, the node's HTTPS server.
    ///
    /// # Errors
    ///
    /// If the stream ends, or if one side does not accept the certificate of the other.
    pub async fn accept<S: AsyncRead + AsyncWrite + Unpin>(
        &self,
        node: Option<&HttpsServer>,
        stream: S,
    ) -> io::Result<(HttpsStream<S>, Option<String>)> {
        let PortContent { own, clients } = self.content().clone();
        let certificates = match (own, node) {
            (Some(own), _) => Arc::new(SingleCertAndKey::from(own)),
            (None, Some(node)) => node.certificates()?,
            (None, None) => return Err(io::Error::other("this process has no certificate")),
        };
        // The configuration is built for each connection, so that it has the current content of the files.
        let config = ServerConfig::builder_with_provider(provider()).with_safe_default_protocol_versions();
        let mut config =
            config.map_err(io::Error::other)?.with_client_cert_verifier(clients).with_cert_resolver(certificates);
        config.send_tls13_tickets = 0;
        let stream = TlsAcceptor::from(Arc::new(config)).accept(stream).await.map_err(with_remedy)?;
        let subject =
            stream.get_ref().1.peer_certificates().and_then(<[_]>::first).and_then(subject::distinguished_name);
        Ok((stream.into(), subject))
    }

    /// Returns the content of the files, after it has read the changed ones.
    fn content(&self) -> MutexGuard<'_, PortContent> {
        let mut content = self.content.lock();
        for stamp in &self.stamps {
            stamp.if_changed(|_| match PortContent::read(&self.files).and_then(|new| new.if_valid(&self.files)) {
                Ok(new) => *content = new,
                Err(error) => tracing::warn!("the old certificates stay in use: {error}"),
            });
        }
        content
    }
}

impl PortContent {
    fn read(files: &PortFiles) -> Result<Self, FileError> {
        let verifier = |path: &PathBuf| {
            let builder = WebPkiClientVerifier::builder_with_provider(roots(path)?, provider());
            let builder = if files.is_client_optional { builder.allow_unauthenticated() } else { builder };
            builder.build().map_err(|error| unusable(path, error))
        };
        let clients = files.clients.as_ref().map(verifier).transpose()?;
        let own = files.own.as_ref().map(read_certified_key).transpose()?;
        Ok(Self { own, clients: clients.unwrap_or_else(WebPkiClientVerifier::no_client_auth) })
    }

    /// Refuses a certificate that has expired or is not valid yet, because it would lock all clients out.
    fn if_valid(self, files: &PortFiles) -> Result<Self, FileError> {
        let Some((own, files)) = self.own.as_ref().zip(files.own.as_ref()) else { return Ok(self) };
        // The issuer is not known here, so the certificate stands in as its own authority. That check may fail for
        // other reasons, but the dates are checked first, and only errors about them count.
        match tls::verify_server(&own.cert, &own.cert, tls::unix_time()) {
            Err(error) if crate::clock::is_about_dates(&error) => Err(unusable(&files.certificate, flaw(&error))),
            _ => Ok(self),
        }
    }
}

impl PortClient {
    /// Creates a client that trusts the authorities in a PEM file, and may have a certificate.
    ///
    /// # Errors
    ///
    /// [`FileError`] if a file cannot be used.
    pub fn open(authorities: &Path, own: Option<&KeyFiles>) -> Result<Self, FileError> {
        let config = ClientConfig::builder_with_provider(provider()).with_safe_default_protocol_versions();
        let usual = WebPkiServerVerifier::builder_with_provider(roots(authorities)?, provider()).build();
        // `OrCommonName` makes the usual checks, but compares the host with the certificate's common name if there is
        // no subject alternative name. rustls calls every custom verifier `dangerous`.
        let verifier = Arc::new(OrCommonName(usual.map_err(|error| unusable(authorities, error))?));
        let config = config.map_err(|error| unusable(authorities, error))?;
        let config = config.dangerous().with_custom_certificate_verifier(verifier);
        Ok(Self(Arc::new(match own.map(read_certified_key).transpose()? {
            Some(own) => config.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(own))),
            None => config.with_no_client_auth(),
        })))
    }

    /// Does the handshake with the server that has this host name or address.
    ///
    /// # Errors
    ///
    /// If the stream ends, or if the certificate of the server is not accepted.
    pub async fn connect<S: AsyncRead + AsyncWrite + Unpin>(
        &self,
        host: &str,
        stream: S,
    ) -> io::Result<HttpsStream<S>> {
        let name = ServerName::try_from(host.to_owned()).map_err(io::Error::other)?;
        Ok(TlsConnector::from(self.0.clone()).connect(name, stream).await.map_err(explained)?.into())
    }
}

/// Adds an explanation and a remedy to an error about a client's certificate, for which rustls has only a name.
fn with_remedy(error: io::Error) -> io::Error {
    let Some(whole @ Error::InvalidCertificate(why)) = error.get_ref().and_then(|inside| inside.downcast_ref()) else {
        return error;
    };
    let words = match why {
        CertificateError::UnknownIssuer => "it was not issued by any of the CAs for clients".into(),
        // The library reports a short key in the same way as a wrong one.
        CertificateError::BadSignature => {
            "it or its CA has an RSA key of under 2,048 bits, or another key has signed it".into()
        }
        CertificateError::ExpiredContext { not_after, .. } => format!("it expired at {}", utc(not_after.as_secs())),
        CertificateError::NotValidYetContext { not_before, .. } => {
            format!("it is not valid before {}", utc(not_before.as_secs()))
        }
        CertificateError::InvalidPurposeContext { .. } => "its extendedKeyUsage lacks clientAuth".into(),
        _ => flaw(whole),
    };
    io::Error::other(format!("its certificate cannot be used: {words}"))
}

/// Reads all certificates of a PEM file (`chain`), and returns them as trusted authorities.
fn roots(path: &Path) -> Result<Arc<RootCertStore>, FileError> {
    tls::roots(&chain(path)?).map(Into::into).map_err(|error| unusable(path, flaw(&error)))
}

/// Reads a certificate chain and its private key, and checks that they belong together.
fn read_certified_key(KeyFiles { certificate, key }: &KeyFiles) -> Result<Arc<CertifiedKey>, FileError> {
    CertifiedKey::from_der(chain(certificate)?, private_key(key)?, &provider()).map(Arc::new).map_err(|error| {
        match error {
            Error::InconsistentKeys(_) => {
                unusable(certificate, format!("it does not belong to the key in {}", key.display()))
            }
            error => unusable(certificate, flaw(&error)),
        }
    })
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;
    use std::process::{Command, Stdio};

    use super::*;

    /// The client is OpenSSL, because our library would not use a weak key.
    #[tokio::test]
    async fn the_refusal_of_a_certificate_names_its_flaw() {
        // Neither LibreSSL nor an earlier OpenSSL has `req -CA`.
        let version = Command::new("openssl").arg("version").output().map(|output| output.stdout).unwrap_or_default();
        if !version.starts_with(b"OpenSSL ") || version.starts_with(b"OpenSSL 1.") {
            // The test harness would hide `eprintln!`.
            io::stderr().write_all(b"left out: the flaws of certificates: `openssl` 3 is needed\n").unwrap();
            return;
        }
        let directory = tempfile::tempdir().unwrap();
        let openssl = |args: String| {
            let mut command = Command::new("openssl");
            command.args(args.split_whitespace()).current_dir(&directory);
            command.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap()
        };
        let issue = |name: &str, rest: &str| {
            let args = format!("req -x509 -nodes -subj /CN={name} -keyout {name}.key -out {name}.pem -newkey {rest}");
            assert!(openssl(args).wait().unwrap().success(), "{rest}");
        };
        issue("ca", "rsa:2048");
        let [certificate, key] = ["ca.pem", "ca.key"].map(|name| directory.path().join(name));
        let (clients, own) = (Some(certificate.clone()), Some(KeyFiles { certificate, key }));
        let server = PortServer::open(PortFiles { own, clients, is_client_optional: false }).unwrap();
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        for (flawed, words) in [
            ("rsa:1024", "2,048 bits"),
            ("ed25519 -sha1", "SHA-1"),
            ("ed25519 -addext certificatePolicies=critical,2.5.29.32.0", "critical extension"),
            ("ed25519 -addext extendedKeyUsage=serverAuth", "lacks clientAuth"),
        ] {
            issue("ada", &format!("{flawed} -CA ca.pem -CAkey ca.key -addext basicConstraints=CA:FALSE"));
            let mut client = openssl(format!("s_client -cipher ALL@SECLEVEL=0 -cert ada.pem -key ada.key {address}"));
            let connected = tokio::time::timeout(std::time::Duration::from_mins(1), listener.accept()).await;
            let refusal = server.accept(None, connected.unwrap().unwrap().0).await.unwrap_err().to_string();
            client.wait().unwrap();
            assert!(refusal.contains(words), "{flawed}: {refusal}");
        }
    }
}
