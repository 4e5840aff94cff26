//! The TLS handshakes of new HTTP connections.
//!
//! A node with HTTPS passes each accepted TCP connection to `TlsHandshakes::accept` before it reads a request. A client
//! has proved nothing at that point, so the number and the duration of handshakes are limited.
//!
//! # Invariants
//!
//! * A handshake must finish within [`TIMEOUT`]. If there are too many at the same time, the oldest one is ended. So
//!   silent connections cannot keep other clients out.
//! * A client that sends plain HTTP gets a response that it can read.

use std::collections::VecDeque;
use std::io;
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use tenure_api::diagnostic::{Code, Diagnostic, ErrorReason};
use tenure_api::problem;
use tenure_api::problem::ONLY_HTTPS;
use tenure_security::{HttpsServer, HttpsStream};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::sync::Notify;

/// The handshakes of a listener.
pub(crate) struct TlsHandshakes {
    https: Arc<HttpsServer>,
    /// Maximum number of concurrent handshakes.
    max: usize,
    /// The handshakes in progress, oldest first. Notifying an entry aborts its handshake. The entry of a finished
    /// handshake has no strong reference.
    pending: Mutex<VecDeque<Weak<Notify>>>,
}

impl TlsHandshakes {
    /// Allows a quarter of the connections to be in a handshake.
    pub(crate) fn new(https: Arc<HttpsServer>, connections: usize) -> Self {
        Self { https, max: (connections / 4).clamp(1, PENDING_MAX), pending: Mutex::default() }
    }

    /// Does the handshake with a client.
    pub(crate) async fn accept(&self, stream: TcpStream) -> io::Result<HttpsStream<TcpStream>> {
        let end = self.begin();
        tokio::select! {
            done = tokio::time::timeout(TIMEOUT, self.handshake(stream)) => done?,
            () = end.notified() => Err(io::Error::other("there were too many concurrent handshakes")),
        }
    }

    /// Registers a handshake, and ends the oldest one if there are too many. Returns the signal that ends this one.
    fn begin(&self) -> Arc<Notify> {
        let end = Arc::new(Notify::new());
        let mut pending = self.pending.lock();
        pending.retain(|end| end.strong_count() > 0);
        if pending.len() >= self.max
            && let Some(oldest) = pending.pop_front().and_then(|end| end.upgrade())
        {
            oldest.notify_one();
        }
        pending.push_back(Arc::downgrade(&end));
        end
    }

    async fn handshake(&self, mut stream: TcpStream) -> io::Result<HttpsStream<TcpStream>> {
        let mut first = [0];
        if stream.peek(&mut first).await? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        if first == TLS_HANDSHAKE {
            return self.https.accept(stream).await;
        }
        let why = Diagnostic::new(Code::Usage, ONLY_HTTPS).because(ErrorReason::HttpsRequired).hint(
            "use an address that begins with `https://`, and trust the certificate that `tenure secret authority` \
             prints; on the node's machine, root and the node's user can also use `--node unix:PATH`, where PATH is \
             `http.sock` in the data directory or the value of `tenure node --http-socket`",
        );
        stream.write_all(problem::unread(&why).as_bytes()).await?;
        stream.shutdown().await?;
        // If unread bytes were left, the kernel would reset the connection, and the client might not get the response.
        tokio::io::copy(&mut stream.take(REQUEST_MAX), &mut tokio::io::sink()).await?;
        Err(io::Error::other("the client does not speak HTTPS"))
    }
}

/// Time limit of a handshake.
const TIMEOUT: Duration = Duration::from_secs(5);

/// Maximum number of concurrent handshakes. One takes about a millisecond of CPU time, so this many take less than
/// [`TIMEOUT`].
const PENDING_MAX: usize = 256;

/// The first byte of a TLS client.
const TLS_HANDSHAKE: [u8; 1] = [0x16];

/// Maximum number of bytes that are read of a plain request.
const REQUEST_MAX: u64 = 64 * 1024;

#[cfg(test)]
mod tests {
    use tenure_security::HttpsClient;

    use super::*;
    use crate::fixtures::keyring;

    /// Returns a listener that allows one handshake, and a client that trusts it.
    async fn listener() -> (tokio::net::TcpListener, TlsHandshakes, HttpsClient) {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let keyring = keyring("photos");
        let client = HttpsClient::new(&keyring.authorities()).unwrap();
        let https = HttpsServer::new(keyring, vec!["127.0.0.1".into()]);
        (listener, TlsHandshakes::new(Arc::new(https), 1), client)
    }

    #[tokio::test]
    async fn a_silent_client_makes_room_for_the_next_one() {
        let (listener, handshakes, client) = listener().await;
        let address = listener.local_addr().unwrap();
        let _silent = TcpStream::connect(address).await.unwrap();
        let (silent, _) = listener.accept().await.unwrap();
        let next = TcpStream::connect(address).await.unwrap();
        let (accepted, _) = listener.accept().await.unwrap();
        let (silent, accepted, connected) =
            tokio::join!(handshakes.accept(silent), handshakes.accept(accepted), client.connect("127.0.0.1", next));
        assert!(silent.err().unwrap().to_string().contains("too many concurrent handshakes"));
        assert!(accepted.is_ok() && connected.is_ok());
    }

    #[tokio::test]
    async fn a_client_with_plain_http_is_told_to_use_https() {
        let (listener, handshakes, _) = listener().await;
        let mut plain = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        plain.write_all(b"GET / HTTP/1.1\r\n\r\n").await.unwrap();
        let (accepted, _) = listener.accept().await.unwrap();
        let read = async {
            let mut answer = String::new();
            plain.read_to_string(&mut answer).await.unwrap();
            drop(plain);
            answer
        };
        let (refused, answer) = tokio::join!(handshakes.accept(accepted), read);
        assert!(refused.is_err());
        assert!(answer.starts_with("HTTP/1.1 400") && answer.contains("only HTTPS"), "{answer}");
    }
}
