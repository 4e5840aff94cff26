//! Network ports: `listen` binds a given address, and `hold` and `reserve` search for free ports.
//!
//! A node has one port number: TCP for its links and UDP for its gossip. If a whole cluster is started together, each
//! node needs all addresses before it starts, and keeps its address after a crash. Therefore these ports lie outside
//! the range that the kernel uses for outgoing connections. Otherwise a connection of another program could take the
//! port while the node is down.
//!
//! Clusters on one machine must not take each other's ports either. So only even ports are chosen, and the UDP port
//! after each of them is its marker: a port counts as free only if its marker can be bound, too.
//!
//! # Invariants
//!
//! * No search, in any process, returns a port while a [`Reserved`] for it exists.
//! * Other programs do not know the markers. If one takes a port, the start of a cluster is repeated with other ports.

use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr, TcpListener, UdpSocket};

use tenure_actors::links::rebind::retry_while_in_use;

/// A bound port, which no other program can take.
pub struct BoundPort {
    /// The address of both sockets.
    pub address: SocketAddr,
    /// The socket for UDP. While it is open, other searches cannot take the port, even if the rest of this value is
    /// dropped.
    pub datagrams: UdpSocket,
    _stream: TcpListener,
    marker: UdpSocket,
}

/// A port for a server that starts later, or several times. The server can bind it, but no search finds it.
#[derive(Debug)]
pub struct Reserved {
    /// The address for the server.
    pub address: SocketAddr,
    _marker: UdpSocket,
}

/// Finds a free port and binds it.
pub fn hold(ip: IpAddr) -> io::Result<BoundPort> {
    // The search stays below the kernel's range for outgoing connections, but has at least 1,000 ports to choose from.
    let search_end =
        tenure_platform::system().first_ephemeral_port().unwrap_or(USUAL_EPHEMERAL).clamp(FIRST + 1000, 60_000);
    for _ in 0..TRIES {
        let port = 2 * rand::random_range(FIRST / 2..search_end / 2);
        let address = SocketAddr::from((ip, port));
        let Ok(marker) = UdpSocket::bind((ip, port + 1)) else { continue };
        let Ok(stream) = TcpListener::bind(address) else { continue };
        let Ok(datagrams) = UdpSocket::bind(address) else { continue };
        return Ok(BoundPort { address, datagrams, _stream: stream, marker });
    }
    Err(io::Error::new(io::ErrorKind::AddrInUse, format!("no free ports at {ip}")))
}

/// Reserves `count` different free ports of the loopback address.
///
/// # Errors
///
/// If there are not so many.
pub fn reserve(count: usize) -> io::Result<Vec<Reserved>> {
    let reserved = |BoundPort { address, marker, .. }| Reserved { address, _marker: marker };
    (0..count).map(|_| hold(Ipv4Addr::LOCALHOST.into()).map(reserved)).collect()
}

/// The lowest port that a search returns.
const FIRST: u16 = 10_000;

/// The first port for outgoing connections, if the system does not tell it.
const USUAL_EPHEMERAL: u16 = 32_768;

const TRIES: usize = 10_000;

/// Listens at an address. `[::]` stands for all addresses of IPv6 and IPv4, also on a machine that has only one of
/// them.
///
/// # Errors
///
/// If the system refuses the address.
pub fn listen(address: SocketAddr) -> io::Result<TcpListener> {
    bind(address).inspect(|listener| tenure_platform::segment_size::limit(listener, address))
}

fn bind(address: SocketAddr) -> io::Result<TcpListener> {
    use rustix::net::{AddressFamily, SocketType, sockopt};

    if address.ip() != std::net::Ipv6Addr::UNSPECIFIED {
        return retry_while_in_use(|| TcpListener::bind(address));
    }
    let socket = match rustix::net::socket(AddressFamily::INET6, SocketType::STREAM, None) {
        Err(rustix::io::Errno::AFNOSUPPORT) => return bind(([0; 4], address.port()).into()),
        socket => socket?,
    };
    rustix::io::fcntl_setfd(&socket, rustix::io::FdFlags::CLOEXEC)?;
    sockopt::set_socket_reuseaddr(&socket, true)?;
    sockopt::set_ipv6_v6only(&socket, false)?;
    retry_while_in_use(|| rustix::net::bind(&socket, &address).map_err(io::Error::from))?;
    rustix::net::listen(&socket, 128)?;
    Ok(socket.into())
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn a_reserved_port_is_not_found_again() {
        // Without the markers, about ten of the later searches would find a reserved port.
        let reserved = reserve(120).expect("there are free ports");
        let ports: BTreeSet<_> = reserved.iter().map(|port| port.address).collect();
        assert_eq!(ports.len(), reserved.len());
        assert!((0..1_000).all(|_| !ports.contains(&hold(Ipv4Addr::LOCALHOST.into()).unwrap().address)));
    }

    #[test]
    fn a_node_that_takes_any_port_has_the_same_one_for_links_and_gossip() {
        let BoundPort { address, datagrams, .. } = hold(Ipv4Addr::LOCALHOST.into()).unwrap();
        let links = listen(address).unwrap();
        assert!(UdpSocket::bind(address).is_err(), "nobody else takes it meanwhile");
        drop(datagrams);
        assert!(retry_while_in_use(|| UdpSocket::bind(address)).is_ok() && links.local_addr().unwrap() == address);
    }
}
