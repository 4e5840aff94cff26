//! Benchmark of keys over HTTP, at the master.
//!
//! The client shares the machine with the nodes. So it sends the same bytes repeatedly, and reads only as much of a
//! response as it needs to find its end.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use tenure_api::diagnostic::{Code, Diagnostic};
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::TcpStream;
use tokio::sync::Mutex;

use super::figure::Figure;
use super::load::Load;
use super::rig::Rig;

/// Measures writes of one key, and then linearizable reads of it.
pub(super) async fn measure(rig: &Rig, length: Duration) -> Result<Vec<Figure>, Diagnostic> {
    let address = rig.own()?.http(rig.master().await?);
    let failed = |error| Diagnostic::new(Code::Unreachable, format!("a request to {address} has failed: {error}"));
    let mut connections = Vec::new();
    for _ in 0..CONNECTIONS {
        connections.push(Mutex::new(KeepAliveConnection::open(address).await.map_err(failed)?));
    }
    let mut figures = Vec::new();
    for (name, method, body) in [("write", "PUT", "v".repeat(VALUE_BYTES)), ("read_lin", "GET", String::new())] {
        let head = format!("{method} /v1/kv/bench/http HTTP/1.1\r\nhost: {address}\r\ncontent-length: {}", body.len());
        let request = format!("{head}\r\n\r\n{body}");
        let once = async |index: usize| connections[index].lock().await.ask(&request).await.map_err(failed);
        for width in [1, CONNECTIONS] {
            figures.extend(Load { name: &format!("http.{name}_{width}"), width, length }.run(rig, once).await?);
        }
    }
    Ok(figures)
}

/// A connection that stays open.
struct KeepAliveConnection {
    stream: BufReader<TcpStream>,
    line: String,
}

impl KeepAliveConnection {
    async fn open(address: SocketAddr) -> io::Result<Self> {
        Ok(Self { stream: BufReader::new(TcpStream::connect(address).await?), line: String::new() })
    }

    /// Sends a request and reads its response. Returns an error unless that reports success.
    async fn ask(&mut self, request: &str) -> io::Result<()> {
        self.stream.write_all(request.as_bytes()).await?;
        let status = self.next_line().await?;
        if !status.starts_with("HTTP/1.1 2") {
            return Err(io::Error::other(format!("the answer is `{}`", status.escape_debug())));
        }
        let mut length = 0;
        while !self.next_line().await?.is_empty() {
            if let Some(number) = self.line.strip_prefix("content-length:") {
                length = number.trim().parse().map_err(io::Error::other)?;
            }
        }
        tokio::io::copy_buf(&mut (&mut self.stream).take(length), &mut tokio::io::sink()).await.map(drop)
    }

    async fn next_line(&mut self) -> io::Result<&str> {
        self.line.clear();
        self.stream.read_line(&mut self.line).await?;
        Ok(self.line.trim_end())
    }
}

const CONNECTIONS: usize = 128;

/// The size of a small record.
const VALUE_BYTES: usize = 256;
