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

use crate::{Listener, Segments};

/// Makes the kernel send lost data again soon, and close the connection if data stays unacknowledged for `limit`.
pub(super) fn tune_retransmission(stream: &TcpStream, limit: Duration) -> io::Result<()> {
    // The errors of the next two options are ignored, because they only make retransmissions faster. The first option
    // exists since Linux 6.15.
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

/// Reads the counters of a connection: `TCP_INFO` in tcp(7). Returns `None` before Linux 4.19, which lacks one of them.
#[expect(unsafe_code, reason = "no crate in use has a safe interface for this")]
pub(super) fn segments(stream: &TcpStream) -> Option<Segments> {
    let mut info = [0u32; DSACK_DUPS + 1];
    let size = libc::socklen_t::try_from(size_of_val(&info)).ok()?;
    let mut length = size;
    // SAFETY: The descriptor is open, and the call writes at most `length` bytes to the array.
    let result = unsafe {
        libc::getsockopt(
            stream.as_raw_fd(),
            libc::IPPROTO_TCP,
            libc::TCP_INFO,
            info.as_mut_ptr().cast(),
            &raw mut length,
        )
    };
    // A retransmission that the other end has reported as a duplicate (D-SACK) was needless, so it shows no loss.
    let lost = info[TOTAL_RETRANS].saturating_sub(info[DSACK_DUPS]);
    (result == 0 && length == size).then_some(Segments { sent: info[DATA_SEGS_OUT], lost })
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
    let [_, local, _, LISTEN_STATE, _, _, _, user, ..] = fields[..] else { return None };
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
    RtoMinUs,
    SetOnly,
    libc::IPPROTO_TCP,
    TCP_RTO_MIN_US,
    usize
);

const TCP_RTO_MIN_US: libc::c_int = 45;

// The positions of three fields of `struct tcp_info`, in words of 32 bits. The structure in `libc` ends too early.
const TOTAL_RETRANS: usize = 25;
const DATA_SEGS_OUT: usize = 39;
const DSACK_DUPS: usize = 54;

/// The value for `RtoMinUs`, in microseconds. It is longer than most commits of the store, so that the kernel can send
/// its acknowledgement together with our reply. If the round trip takes longer, the kernel waits for the round trip
/// before it sends data again.
const RESEND_MIN_US: usize = 20_000;

/// The state of a listener in `/proc/net/tcp`.
const LISTEN_STATE: &str = "0A";
