//! The stream on which two processes exchange hellos: TCP, or TLS over TCP if this process has a secret.
//!
//! Every new connection between two processes begins as a `HelloStream`. If both sides agree after their hellos,
//! `into_link` turns it into a link. Connections for credentials and files use the same type for their own messages.
//! The *guard* is our wrapper around the socket, which notices its end (see `stream.rs`). A *newcomer* is a worker that
//! asks a member for credentials.
//!
//! A `PartitionGate` lets a test simulate a network partition: it holds back reads and writes while the partition
//! lasts. Otherwise it is always open.
//!
//! # Invariants
//!
//! * A process with a secret exchanges hellos only after a handshake in which both sides have shown a certificate.
//! * If the stream becomes a link, no byte is lost that was read too early.

use std::io::{self, ErrorKind};
use std::sync::Arc;

use ractor_cluster::NetworkStream;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tenure_platform::partition::PartitionGate;
use tenure_protocol::wire;
use tenure_security::{Newcomer, Tls};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, BufReader, Join};
use tokio::net::TcpStream;
use tokio::sync::mpsc;

use super::announcements::AnnouncementFilter;
use super::gateway::PeerGateway;
use super::hello::Hello;
use super::stream::{StreamEnd, StreamGuard, StreamReader, StreamWriter};
use crate::links::Refusal;

/// A stream that is not a link yet.
pub(super) enum HelloStream {
    Plain(TcpStream),
    Secure(Box<Secure>),
}

/// An encrypted stream. Its [`StreamGuard`] is below TLS, so it is in use before the stream becomes a link.
pub(super) struct Secure {
    tls: tenure_security::Stream<GuardedStream>,
    guard: Arc<StreamGuard>,
    ended: mpsc::Receiver<StreamEnd>,
}

type GuardedStream = Join<BufReader<StreamReader>, StreamWriter>;

/// The parts of a stream that has become a link.
pub(super) struct LinkStream {
    pub guard: Arc<StreamGuard>,
    /// Gets the reason why the stream ended, once.
    pub ended: mpsc::Receiver<StreamEnd>,
    /// The halves for ractor_cluster.
    pub halves: NetworkStream,
}

impl HelloStream {
    /// Sets up the stream on the side that was dialled.
    pub(super) async fn accept(tls: Option<&Tls>, stream: TcpStream) -> io::Result<Self> {
        match tls {
            Some(tls) => Self::secure(stream, |stream| tls.accept(stream)).await,
            None => Ok(Self::Plain(stream)),
        }
    }

    /// Sets up the stream on the side that has dialled.
    pub(super) async fn connect(tls: Option<&Tls>, stream: TcpStream) -> io::Result<Self> {
        match tls {
            Some(tls) => Self::secure(stream, |stream| tls.connect(stream)).await,
            None => Ok(Self::Plain(stream)),
        }
    }

    /// Sets up the stream from a worker that requests credentials, on the member's side.
    pub(super) async fn accept_newcomer(tls: &Tls, stream: TcpStream) -> io::Result<Self> {
        Self::secure(stream, |stream| tls.accept_newcomer(stream)).await
    }

    /// Sets up the stream to a member, on the side of a worker that requests credentials.
    pub(super) async fn connect_newcomer(newcomer: &Newcomer, stream: TcpStream) -> io::Result<Self> {
        Self::secure(stream, |stream| newcomer.connect(stream)).await
    }

    /// Wraps the socket in its guard, and runs this TLS handshake on it.
    async fn secure<F>(stream: TcpStream, handshake: impl FnOnce(GuardedStream) -> F) -> io::Result<Self>
    where
        F: Future<Output = io::Result<tenure_security::Stream<GuardedStream>>>,
    {
        let (guard, reader, writer, mut ended) = StreamGuard::new(stream);
        // TLS reads in small portions, so a buffer saves system calls.
        let stream = tokio::io::join(BufReader::with_capacity(READ_BUFFER, reader), writer);
        let tls = or_end(&mut ended, handshake(stream)).await?;
        Ok(Self::Secure(Box::new(Secure { tls, guard, ended })))
    }

    pub(super) async fn read_exact(&mut self, bytes: &mut [u8]) -> io::Result<()> {
        match self {
            Self::Plain(stream) => {
                stream.read_exact(bytes).await?;
                PartitionGate::of(stream).opened().await;
                Ok(())
            }
            Self::Secure(secure) => or_end(&mut secure.ended, secure.tls.read_exact(bytes)).await.map(drop),
        }
    }

    pub(super) async fn write_all(&mut self, bytes: &[u8]) -> io::Result<()> {
        match self {
            Self::Plain(stream) => {
                PartitionGate::of(stream).opened().await;
                stream.write_all(bytes).await
            }
            Self::Secure(secure) => {
                secure.tls.write_all(bytes).await?;
                secure.tls.flush().await
            }
        }
    }

    /// Writes a message of at most `limit` bytes, after its length in four bytes. So it can be longer than a hello.
    pub(super) async fn write_long(&mut self, message: &(impl Serialize + Sync), limit: usize) -> io::Result<()> {
        let frame = long_frame(message, limit)?;
        self.write_all(&frame).await
    }

    /// Reads a message that [`HelloStream::write_long`] has written.
    pub(super) async fn read_long<T: DeserializeOwned>(&mut self, limit: usize) -> io::Result<T> {
        let length = self.read_length(limit).await?;
        self.read_body(length).await
    }

    /// Reads only the length of such a message.
    pub(super) async fn read_length(&mut self, limit: usize) -> io::Result<usize> {
        let mut length = [0; 4];
        self.read_exact(&mut length).await?;
        let length = u32::from_be_bytes(length) as usize;
        if length > limit {
            return Err(io::Error::new(ErrorKind::InvalidData, "the message is too long"));
        }
        Ok(length)
    }

    /// Reads the message after its length.
    pub(super) async fn read_body<T: DeserializeOwned>(&mut self, length: usize) -> io::Result<T> {
        let mut body = vec![0; length];
        self.read_exact(&mut body).await?;
        wire::decode(&body, length).map_err(|error| io::Error::new(ErrorKind::InvalidData, error))
    }

    /// Reads and discards `length` bytes.
    pub(super) async fn skip(&mut self, length: usize) -> io::Result<()> {
        let mut buffer = vec![0; READ_BUFFER];
        for done in (0..length).step_by(READ_BUFFER) {
            self.read_exact(&mut buffer[..READ_BUFFER.min(length - done)]).await?;
        }
        Ok(())
    }

    /// Returns the public key that the other side has proved to have, if it is a worker's key.
    pub(super) fn key(&self) -> Option<[u8; 32]> {
        match self {
            Self::Plain(_) => None,
            Self::Secure(secure) => secure.tls.key(),
        }
    }

    /// Returns a refusal if the certificate of the other side belongs to another process than its hello.
    pub(super) fn contradicts(&self, theirs: &Hello) -> Option<Refusal> {
        match self {
            Self::Plain(_) => None,
            Self::Secure(secure) => secure.tls.contradicts(&theirs.name()).map(|why| Refusal::Untrusted { why }),
        }
    }

    /// Converts this into the stream of a link.
    pub(super) fn into_link(self, peer: Arc<PeerGateway>) -> LinkStream {
        match self {
            Self::Plain(stream) => {
                let (guard, reader, writer, ended) = StreamGuard::new(stream);
                let reader = BufReader::with_capacity(READ_BUFFER, reader);
                LinkStream { guard, ended, halves: halves(AnnouncementFilter::new(reader, peer), writer) }
            }
            Self::Secure(secure) => {
                let Secure { tls, guard, ended } = *secure;
                let (reader, writer) = tokio::io::split(tls);
                LinkStream { guard, ended, halves: halves(AnnouncementFilter::new(reader, peer), writer) }
            }
        }
    }
}

/// Returns the bytes that [`HelloStream::write_long`] writes.
pub(super) fn long_frame(message: &impl Serialize, limit: usize) -> io::Result<Vec<u8>> {
    let body = wire::encode(message, limit).map_err(|error| io::Error::new(ErrorKind::InvalidInput, error))?;
    let length = u32::try_from(body.len()).expect("all limits are lower");
    Ok([&length.to_be_bytes()[..], &body].concat())
}

fn halves(
    reader: impl AsyncRead + Send + Unpin + 'static,
    writer: impl AsyncWrite + Send + Unpin + 'static,
) -> NetworkStream {
    let (reader, writer) = (Box::new(reader), Box::new(writer));
    NetworkStream::External { peer_label: None, local_label: None, reader, writer }
}

/// Does some work on a guarded stream. The guard does not report the end of the stream to its reader, so this function
/// waits for the end as well.
async fn or_end<T>(ended: &mut mpsc::Receiver<StreamEnd>, work: impl Future<Output = io::Result<T>>) -> io::Result<T> {
    tokio::select! {
        // Data that arrived before the end still counts.
        biased;
        done = work => done,
        _ = ended.recv() => Err(ErrorKind::UnexpectedEof.into()),
    }
}

/// Size of the read buffer, in bytes. ractor_cluster reads eight bytes first and then the rest.
const READ_BUFFER: usize = 16 * 1024;
