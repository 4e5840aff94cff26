//! The users behind the TCP connections within this machine.
//!
//! Every user of a machine can connect to a loopback address, or listen at one. Both ends of such a connection are
//! sockets of the same kernel, so the kernel can tell who owns the other end.

use std::fmt;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use tokio::net::TcpStream;

use crate::{SocketTable, system};

/// A source of the users at the other ends of loopback connections. It knows the network namespace of the thread that
/// has opened it, and keeps one file descriptor, so that it also works when the process has none left.
pub struct LocalUsers(Option<Box<dyn SocketTable>>);

/// The user at the other end of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PeerUser {
    /// The user of this process, or root.
    Trusted,
    /// Another user of this machine, with this id.
    Other(u32),
    /// The other end is on another machine or is closed, or the system cannot tell.
    Unknown,
}

impl LocalUsers {
    /// Opens the system's table of sockets. Without one, every user is [`PeerUser::Unknown`].
    #[must_use]
    pub fn open() -> Self {
        Self(system().socket_table().ok())
    }

    /// Returns the user that has opened an accepted connection.
    #[must_use]
    pub fn caller(&self, stream: &TcpStream) -> PeerUser {
        let (Ok(theirs), Ok(ours)) = (stream.peer_addr(), stream.local_addr()) else { return PeerUser::Unknown };
        let user = self.owner(theirs, ours);
        // If the caller has reset the connection, the socket that was found may be a later one with the same port.
        if stream.peer_addr().is_ok() { user } else { PeerUser::Unknown }
    }

    /// Returns the user that listens at an address.
    #[must_use]
    pub fn listener(&self, address: SocketAddr) -> PeerUser {
        let any: IpAddr = if address.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
        self.owner(address, SocketAddr::new(any, 0))
    }

    fn owner(&self, local: SocketAddr, remote: SocketAddr) -> PeerUser {
        let table = self.0.as_ref().filter(|_| local.ip().to_canonical().is_loopback());
        match table.and_then(|table| table.owner(local, remote)) {
            Some(user) if is_trusted(user) => PeerUser::Trusted,
            Some(user) => PeerUser::Other(user),
            None => PeerUser::Unknown,
        }
    }
}

impl fmt::Debug for LocalUsers {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("LocalUsers")
    }
}

impl fmt::Display for PeerUser {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Trusted => f.write_str("the node's user or root"),
            Self::Other(user) => write!(f, "the user {user}"),
            Self::Unknown => f.write_str("a user that the system cannot identify"),
        }
    }
}

/// Returns true if a user is the user of this process, or root. Both can read the files of this process anyway.
#[must_use]
pub fn is_trusted(user: u32) -> bool {
    user == nix::unistd::getuid().as_raw() || user == 0
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use tokio::io::AsyncReadExt as _;
    use tokio::net::TcpListener;

    use super::*;

    #[tokio::test]
    async fn a_caller_is_known_only_while_it_holds_its_socket() {
        let users = LocalUsers::open();
        // Java connects to an IPv4 address through an IPv6 socket.
        for (listen, dial) in [("127.0.0.2", "127.0.0.2"), ("::1", "::1"), ("127.0.0.1", "::ffff:127.0.0.1")] {
            let Ok(listener) = TcpListener::bind((listen, 0)).await else { continue };
            let address = listener.local_addr().unwrap();
            let Ok(caller) = TcpStream::connect((dial, address.port())).await else { continue };
            let (mut accepted, _) = listener.accept().await.unwrap();
            assert_eq!(users.listener(address), PeerUser::Trusted, "{listen}");
            assert_eq!(users.caller(&accepted), PeerUser::Trusted, "{dial}");
            assert_eq!(LocalUsers(None).caller(&accepted), PeerUser::Unknown);

            // The kernel reports the remains of a closed socket as root's.
            drop(caller);
            assert_eq!(accepted.read(&mut [0]).await.unwrap(), 0);
            assert_eq!(users.caller(&accepted), PeerUser::Unknown, "{dial}");
        }
    }
}
