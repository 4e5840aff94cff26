//! Connections of the HTTP client: over TCP, with and without encryption, and to Unix sockets.
//!
//! `origin` turns the address of a node into the beginning of a URI. The HTTP library passes that URI to
//! `NodeConnector` whenever it needs a new connection, and `open` chooses the kind of connection by the URI's scheme.

use std::error::Error;
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll};
use std::time::Duration;

use axum::http::Uri;
use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use hyper_util::client::legacy::connect::{Connected, Connection, HttpConnector};
use hyper_util::rt::TokioIo;
use tenure_protocol::text::{from_hex, hex};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::UnixStream;
use tower_service::Service;

use super::host_names::HostNames;
use super::meter::{MeteredStream, TrafficMeter};
use super::trust::Trust;
use crate::address::{UNIX, is_local};
use crate::stream::Stream;
use crate::{address, paths};

/// Opens connections. Cheap to clone.
#[derive(Clone)]
pub(super) struct NodeConnector {
    tcp: HttpConnector<HostNames>,
    /// The CA certificates for HTTPS, if any are known.
    trust: Option<Trust>,
    /// True once a request has failed because connections took too long. Later connections get more time.
    is_far: Arc<AtomicBool>,
}

/// A connection of any kind.
pub(super) struct AnyConnection {
    stream: Box<dyn Stream>,
    /// The record of the connection's traffic. It stays empty for a Unix socket.
    meter: TrafficMeter,
}

type BoxError = Box<dyn Error + Send + Sync>;

impl NodeConnector {
    /// Creates a connector that accepts only the certificates of these CAs.
    pub(super) fn new(trust: Option<Trust>, is_far: Arc<AtomicBool>, names: HostNames) -> Self {
        let mut tcp = HttpConnector::new_with_resolver(names);
        tcp.set_nodelay(true);
        tcp.enforce_http(false);
        Self { tcp, trust, is_far }
    }

    async fn open(mut self, uri: Uri) -> Result<AnyConnection, BoxError> {
        let host = uri.host().unwrap_or_default().to_owned();
        let https = match uri.scheme_str() {
            Some("unix") => {
                let stream = UnixStream::connect(paths::expand_home(decode_socket_path(&host)?)?).await?;
                return Ok(AnyConnection { stream: Box::new(stream), meter: TrafficMeter::default() });
            }
            Some("https") => Some(self.trust.as_ref().ok_or(super::trust::NoAuthority)?.client()?),
            _ => None,
        };
        let timeout = if self.is_far.load(Ordering::Relaxed) { FAR_CONNECT_TIMEOUT } else { CONNECT_TIMEOUT };
        self.tcp.set_connect_timeout(Some(timeout));
        let stream = MeteredStream::new(self.tcp.call(uri).await?.into_inner());
        let meter = stream.meter();
        let Some(https) = https else { return Ok(AnyConnection { stream: Box::new(stream), meter }) };
        let handshake = https.connect(host.trim_start_matches('[').trim_end_matches(']'), stream);
        let stream = tokio::time::timeout(HANDSHAKE_TIMEOUT, handshake).await;
        Ok(AnyConnection {
            stream: Box::new(stream.map_err(|_| "it did not answer the TLS handshake in time")??),
            meter,
        })
    }
}

impl Service<Uri> for NodeConnector {
    type Response = TokioIo<AnyConnection>;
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

impl Connection for AnyConnection {
    fn connected(&self) -> Connected {
        Connected::new().extra(self.meter.clone())
    }
}

impl AsyncRead for AnyConnection {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_read(context, buffer)
    }
}

impl AsyncWrite for AnyConnection {
    fn poll_write(mut self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(context, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        parts: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write_vectored(context, parts)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}

/// Returns the URI prefix for a node, whose address is `host:port`, `https://host:port` or `unix:PATH`. If a CA
/// certificate is known, `host:port` means HTTPS, unless the host is this machine.
pub(super) fn origin(node: &str, knows_authority: bool) -> String {
    if let Some(path) = node.strip_prefix(UNIX) {
        // A path may contain characters that the host of a URI cannot contain.
        return format!("unix://{}", hex(path.as_bytes()));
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

/// Returns the socket path that [`origin`] has encoded.
fn decode_socket_path(digits: &str) -> Result<String, BoxError> {
    let bytes = from_hex(digits).ok_or("the path of the socket is not hexadecimal")?;
    Ok(String::from_utf8(bytes)?)
}

/// The beginning of an address that is reached with HTTPS.
pub(super) const HTTPS: &str = "https://";

/// The connection timeout is short, because another node may be able to respond immediately.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);

/// Long enough for a congested network, and for the kernel to retransmit a lost packet, which it does after one second.
const FAR_CONNECT_TIMEOUT: Duration = Duration::from_secs(3);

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
        assert_eq!(decode_socket_path("2f61").unwrap(), "/a");
        assert!(decode_socket_path("2f6").is_err() && decode_socket_path("xy").is_err());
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
