//! Connections of the HTTP client: over TCP, with and without encryption, and to Unix sockets.

use std::error::Error;
use std::task::{Context, Poll};
use std::time::Duration;

use axum::http::Uri;
use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use hyper_util::client::legacy::connect::{Connected, Connection, HttpConnector};
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::UnixStream;
use tower_service::Service;

use super::trust::Trust;
use crate::address::{UNIX, is_local};
use crate::{address, paths};

/// Opens connections. Cheap to clone.
#[derive(Clone)]
pub(super) struct Connector {
    tcp: HttpConnector,
    trust: Option<Trust>,
}

/// A connection of any kind.
pub(super) trait Stream: AsyncRead + AsyncWrite + Unpin + Send {}

impl<T: AsyncRead + AsyncWrite + Unpin + Send> Stream for T {}

type BoxError = Box<dyn Error + Send + Sync>;

impl Connector {
    /// Creates a connector that accepts only the certificates of these authorities.
    pub(super) fn new(trust: Option<Trust>) -> Self {
        let mut tcp = HttpConnector::new();
        tcp.set_connect_timeout(Some(CONNECT_TIMEOUT));
        tcp.set_nodelay(true);
        tcp.enforce_http(false);
        Self { tcp, trust }
    }

    async fn open(mut self, uri: Uri) -> Result<Box<dyn Stream>, BoxError> {
        let host = uri.host().unwrap_or_default().to_owned();
        match uri.scheme_str() {
            Some("unix") => Ok(Box::new(UnixStream::connect(paths::meant(decoded(&host)?)?).await?)),
            Some("https") => {
                let https = self.trust.as_ref().ok_or(super::trust::NO_AUTHORITY)?.client()?;
                let stream = self.tcp.call(uri).await?.into_inner();
                let handshake = https.connect(host.trim_start_matches('[').trim_end_matches(']'), stream);
                let stream = tokio::time::timeout(HANDSHAKE_TIMEOUT, handshake).await;
                Ok(Box::new(stream.map_err(|_| "it did not answer the TLS handshake in time")??))
            }
            _ => Ok(Box::new(self.tcp.call(uri).await?.into_inner())),
        }
    }
}

impl Service<Uri> for Connector {
    type Response = TokioIo<Box<dyn Stream>>;
    type Error = BoxError;
    type Future = BoxFuture<'static, Result<Self::Response, BoxError>>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), BoxError>> {
        self.tcp.poll_ready(context).map_err(BoxError::from)
    }

    fn call(&mut self, uri: Uri) -> Self::Future {
        let connector = self.clone();
        async move { Ok(TokioIo::new(connector.open(uri).await?)) }.boxed()
    }
}

impl Connection for Box<dyn Stream> {
    fn connected(&self) -> Connected {
        Connected::new()
    }
}

/// Returns the beginning of the URIs for a node. Its address is `host:port`, `https://host:port` or `unix:PATH`. If the
/// authority is known, `host:port` stands for HTTPS, unless the host is this machine.
pub(super) fn origin(node: &str, knows_authority: bool) -> String {
    if let Some(path) = node.strip_prefix(UNIX) {
        // A path may contain characters that the host of a URI cannot contain.
        let digits: String = path.bytes().map(|byte| format!("{byte:02x}")).collect();
        return format!("unix://{digits}");
    }
    if node.starts_with(HTTPS) {
        return node.to_owned();
    }
    let is_encrypted = knows_authority && !is_local(address::host(node));
    format!("{}{node}", if is_encrypted { HTTPS } else { "http://" })
}

/// Returns true if no other machine can read a request to this address.
pub(super) fn is_private(uri: &Uri) -> bool {
    uri.scheme_str() != Some("http") || uri.host().is_some_and(is_local)
}

/// Checks the address of a node, as a user has written it.
pub(super) fn check(node: &str) -> Result<(), String> {
    match node.strip_prefix(UNIX) {
        Some("") => Err("the socket path after `unix:` is missing".into()),
        Some(_) => Ok(()),
        None => address::check(node.strip_prefix(HTTPS).unwrap_or(node)),
    }
}

/// Returns the path that [`origin`] has encoded.
fn decoded(digits: &str) -> Result<String, BoxError> {
    let byte = |place| u8::from_str_radix(digits.get(place..place + 2).unwrap_or_default(), 16);
    let bytes = (0..digits.len()).step_by(2).map(byte).collect::<Result<Vec<u8>, _>>()?;
    Ok(String::from_utf8(bytes)?)
}

/// The beginning of an address that is reached with HTTPS.
pub(super) const HTTPS: &str = "https://";

const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);

const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(3);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn other_machines_are_asked_with_https_if_the_authority_is_known() {
        for (node, without, with) in [
            ("10.0.0.1:7480", "http://10.0.0.1:7480", "https://10.0.0.1:7480"),
            ("localhost:7480", "http://localhost:7480", "http://localhost:7480"),
            ("[::1]:7480", "http://[::1]:7480", "http://[::1]:7480"),
            ("https://127.0.0.1:7480", "https://127.0.0.1:7480", "https://127.0.0.1:7480"),
            ("unix:/a", "unix://2f61", "unix://2f61"),
        ] {
            assert_eq!((&*origin(node, false), &*origin(node, true)), (without, with));
        }
        assert_eq!(decoded("2f61").unwrap(), "/a");
        assert!(decoded("2f6").is_err() && decoded("xy").is_err());
    }

    #[test]
    fn an_address_has_a_port_or_a_path() {
        for right in ["a:1", "https://a:1", "unix:/run/a.sock"] {
            assert_eq!(check(right), Ok(()));
        }
        for wrong in ["a", "https://a", "unix:"] {
            assert!(check(wrong).is_err(), "{wrong}");
        }
    }
}
