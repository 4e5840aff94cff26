//! The lookup of one TCP socket by its addresses, with sock_diag(7). Unlike `/proc/net/tcp`, it takes the same time
//! however many sockets the machine has.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::os::fd::OwnedFd;

use parking_lot::Mutex;
use rustix::net::{AddressFamily, RecvFlags, SendFlags, SocketFlags, SocketType, netlink, recv, send, socket_with};

use crate::SocketTable;

/// A netlink socket. The lock keeps each reply with its request.
pub(super) struct SockDiag(Mutex<OwnedFd>);

impl SockDiag {
    pub(super) fn open() -> io::Result<Self> {
        let flags = SocketFlags::CLOEXEC | SocketFlags::NONBLOCK;
        Ok(Self(Mutex::new(socket_with(AddressFamily::NETLINK, SocketType::DGRAM, flags, Some(netlink::SOCK_DIAG))?)))
    }
}

impl SocketTable for SockDiag {
    fn owner(&self, local: SocketAddr, remote: SocketAddr) -> Option<u32> {
        let mut reply = [0; REPLY_LEN];
        let socket = self.0.lock();
        // The kernel has queued its one reply when `send` returns.
        send(&*socket, &request(local, remote), SendFlags::empty()).ok()?;
        let (len, _) = recv(&*socket, &mut reply[..], RecvFlags::empty()).ok()?;

        let number = |at: usize| u32::from_ne_bytes([reply[at], reply[at + 1], reply[at + 2], reply[at + 3]]);
        let is_found = len == REPLY_LEN && reply[TYPE..][..2] == SOCK_DIAG_BY_FAMILY.to_ne_bytes();
        // If there is no such connection, the kernel reports a listener at the same address.
        let is_same = reply[REMOTE_PORT..][..2] == remote.port().to_be_bytes();
        // A socket that its process has closed has no inode, and may be reported as root's.
        (is_found && is_same && number(INODE) != 0).then(|| number(USER))
    }
}

/// Encodes a `struct nlmsghdr` and a `struct inet_diag_req_v2`.
fn request(local: SocketAddr, remote: SocketAddr) -> Vec<u8> {
    let family = if local.is_ipv4() { nix::libc::AF_INET } else { nix::libc::AF_INET6 };
    let fields: [&[u8]; _] = [
        &REQUEST_LEN.to_ne_bytes(),
        &SOCK_DIAG_BY_FAMILY.to_ne_bytes(),
        &NLM_F_REQUEST.to_ne_bytes(),
        &[0; 8], // The sequence number and the sender.
        &[family as u8, nix::libc::IPPROTO_TCP as u8, 0, 0],
        &[0xff; 4], // Every state.
        &local.port().to_be_bytes(),
        &remote.port().to_be_bytes(),
        &padded(local.ip()),
        &padded(remote.ip()),
        &LOOPBACK_INTERFACE.to_ne_bytes(),
        &[0xff; 8], // No cookie.
    ];
    fields.concat()
}

fn padded(address: IpAddr) -> [u8; 16] {
    match address {
        IpAddr::V4(address) => (u128::from(address.to_bits()) << 96).to_be_bytes(),
        IpAddr::V6(address) => address.octets(),
    }
}

const SOCK_DIAG_BY_FAMILY: u16 = 20;
const NLM_F_REQUEST: u16 = 1;
const LOOPBACK_INTERFACE: u32 = 1;
const REQUEST_LEN: u32 = 72;

// The length of a `struct nlmsghdr` with a `struct inet_diag_msg`, and the offsets of four of their fields, in bytes.
const REPLY_LEN: usize = 88;
const TYPE: usize = 4;
const REMOTE_PORT: usize = 22;
const USER: usize = 80;
const INODE: usize = 84;
