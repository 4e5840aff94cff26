//! Network partitions for tests, which need neither root nor a firewall.
//!
//! The program that starts a test cluster names a directory in the environment variable [`VARIABLE`] of each node.
//! While that directory has a file with the number of a port as its name, the node cannot reach this port: its
//! datagrams are dropped, and its connections stall in both directions, as they do behind a broken cable.
//!
//! # Invariants
//!
//! * Only the environment at the start of the process switches this on. No message of a peer or a client can.
//! * Only loopback addresses are affected, so a variable that is set by mistake cannot split a cluster of machines.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::pin::Pin;
use std::sync::LazyLock;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use tokio::net::TcpStream;
use tokio::time::{Sleep, sleep};

/// The environment variable that names the directory of unreachable ports.
pub const VARIABLE: &str = "TENURE_TEST_PARTITIONS";

/// Returns true if this process was started by a test that can partition it.
#[must_use]
pub fn is_possible() -> bool {
    DIRECTORY.is_some()
}

/// Returns true if a partition separates this process from the address.
#[must_use]
pub fn is_cut(address: SocketAddr) -> bool {
    let has_file = |directory: &PathBuf| directory.join(address.port().to_string()).exists();
    DIRECTORY.as_ref().is_some_and(|directory| address.ip().to_canonical().is_loopback() && has_file(directory))
}

/// Opens a connection. Behind a partition, it neither succeeds nor is refused.
pub async fn connect(address: SocketAddr) -> std::io::Result<TcpStream> {
    PartitionGate { peer: Some(address), delay: None }.opened().await;
    crate::segment_size::connect(address).await
}

/// The gate of a connection, which is closed during a partition. Only the side that has dialled knows the port of the
/// other node, so that side stops both reading and writing.
#[derive(Debug)]
pub struct PartitionGate {
    /// `None` if the gate is always open.
    peer: Option<SocketAddr>,
    delay: Option<Pin<Box<Sleep>>>,
}

impl PartitionGate {
    /// Returns the gate of a connection.
    #[must_use]
    pub fn of(stream: &TcpStream) -> Self {
        Self { peer: is_possible().then(|| stream.peer_addr().ok()).flatten(), delay: None }
    }

    /// Waits until the gate is open.
    pub async fn opened(mut self) {
        std::future::poll_fn(|cx| self.poll_open(cx)).await;
    }

    /// Returns `Ready` if the gate is open.
    #[inline]
    pub fn poll_open(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        while self.peer.is_some_and(is_cut) {
            ready!(self.delay.get_or_insert_with(|| Box::pin(sleep(POLL))).as_mut().poll(cx));
            self.delay = None;
        }
        Poll::Ready(())
    }
}

pub(crate) static DIRECTORY: LazyLock<Option<PathBuf>> =
    LazyLock::new(|| std::env::var_os(VARIABLE).filter(|path| !path.is_empty()).map(PathBuf::from));

/// The interval at which a closed gate looks for the end of the partition.
const POLL: Duration = Duration::from_millis(10);
