//! The TCP options of Linux, and its tables of sockets.

use std::fs::File;
use std::io::{self, BufRead as _, BufReader};
use std::net::{IpAddr, SocketAddr};
use std::os::fd::AsRawFd as _;
use std::time::Duration;

use nix::sys::socket::setsockopt;
use nix::{libc, setsockopt_impl, sockopt_impl};
use socket2::SockRef;
use tokio::net::TcpStream;

use crate::Listener;

/// Makes the kernel send lost data again soon, and close the connection if data stays unacknowledged for `limit`.
pub(super) fn tune_retransmission(stream: &TcpStream, limit: Duration) -> io::Result<()> {
    // Errors are ignored, because these two options only make it faster. The first one exists since Linux 6.15.
    let _ = setsockopt(stream, RtoMinUs, &RESEND_MIN_US);
    let socket = SockRef::from(stream);
    // While little data is in flight, the timeout is not doubled each time.
    let _ = socket.set_tcp_thin_linear_timeouts(true);
    socket.set_tcp_user_timeout(Some(limit))
}

/// Returns the number of bytes in the send queue: `SIOCOUTQ` in tcp(7).
#[expect(unsafe_code, reason = "no crate in use has a safe interface for this")]
pub(super) fn unacknowledged(stream: &TcpStream) -> Option<u64> {
    let mut bytes: libc::c_int = 0;
    // SAFETY: The descriptor is open, and the call writes one `int` to the pointer.
    let result = unsafe { libc::ioctl(stream.as_raw_fd(), libc::TIOCOUTQ, &raw mut bytes) };
    u64::try_from(bytes).ok().filter(|_| result == 0)
}

/// Returns the listeners of this machine that have this port.
pub(super) fn listeners(port: u16) -> Vec<Listener> {
    let tables = ["/proc/net/tcp", "/proc/net/tcp6"].into_iter().filter_map(|table| File::open(table).ok());
    // The kernel lists the listeners first, below one line of headings.
    let rows = |table| BufReader::new(table).lines().skip(1).map_while(|row| listener(&row.ok()?));
    tables.flat_map(rows).filter(|listener| listener.address.port() == port).collect()
}

/// Reads a row of `/proc/net/tcp` or `/proc/net/tcp6`. Returns `None` unless it describes a listener.
fn listener(row: &str) -> Option<Listener> {
    let fields: Vec<&str> = row.split_whitespace().collect();
    let [_, local, _, LISTENS, _, _, _, user, ..] = fields[..] else { return None };
    let (digits, port) = local.split_once(':')?;
    // Each eight digits are four bytes of the address, in the byte order of this machine.
    let word = |index: usize| u32::from_str_radix(digits.get(index..index + 8)?, 16).ok().map(u32::to_ne_bytes);
    let bytes = (0..digits.len()).step_by(8).map(word).collect::<Option<Vec<_>>>()?.concat();
    let v4 = <[u8; 4]>::try_from(&bytes[..]).map(IpAddr::from);
    let ip = v4.or_else(|_| <[u8; 16]>::try_from(&bytes[..]).map(IpAddr::from)).ok()?;
    Some(Listener::new(SocketAddr::new(ip, u16::from_str_radix(port, 16).ok()?), user.parse().ok()?))
}

sockopt_impl!(
    /// The shortest timeout, in microseconds, after which the kernel sends unacknowledged data again. It also limits
    /// how long the kernel may delay an acknowledgement. `libc` has no name for this option.
    RtoMinUs, SetOnly, libc::IPPROTO_TCP, TCP_RTO_MIN_US, usize
);

const TCP_RTO_MIN_US: libc::c_int = 45;

/// Longer than most commits of the store, so that the kernel can send its acknowledgement together with our reply. If
/// the round trip takes longer, the kernel waits for as long as that.
const RESEND_MIN_US: usize = 20_000;

/// The state of a listener in `/proc/net/tcp`.
const LISTENS: &str = "0A";
