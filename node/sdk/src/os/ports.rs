//! Search for free ports.
//!
//! A node has one port number: TCP for its links and UDP for its gossip. If a whole cluster is started at once, each
//! node needs all addresses before it starts, and keeps its address after a crash. Therefore these ports lie outside
//! the range that the kernel uses for outgoing connections. Otherwise a connection of another program could take the
//! port while the node is down.
//!
//! # Invariants
//!
//! * A returned port is free for TCP and UDP while it is held. Afterwards, another program may take it. The start of a
//!   cluster is then repeated with other ports.

use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr, TcpListener, UdpSocket};

/// A reserved port, which no other program can take.
pub struct Held {
    pub address: SocketAddr,
    pub datagrams: UdpSocket,
    _stream: TcpListener,
}

/// Finds a free port and reserves it.
pub fn hold(ip: IpAddr) -> io::Result<Held> {
    let low = ephemeral_low().clamp(FIRST + 1000, 60_000);
    for _ in 0..TRIES {
        let address = SocketAddr::from((ip, rand::random_range(FIRST..low)));
        let Ok(stream) = TcpListener::bind(address) else { continue };
        let Ok(datagrams) = UdpSocket::bind(address) else { continue };
        return Ok(Held { address, datagrams, _stream: stream });
    }
    Err(io::Error::new(io::ErrorKind::AddrInUse, format!("no free ports at {ip}")))
}

/// Finds `count` loopback addresses with different free ports.
pub fn free(count: usize) -> io::Result<Vec<SocketAddr>> {
    // All ports stay reserved until the last one is found, so that none is found twice.
    let held: Vec<Held> = (0..count).map(|_| hold(Ipv4Addr::LOCALHOST.into())).collect::<io::Result<_>>()?;
    Ok(held.iter().map(|held| held.address).collect())
}

/// Returns the first port of the range for outgoing connections.
fn ephemeral_low() -> u16 {
    std::fs::read_to_string("/proc/sys/net/ipv4/ip_local_port_range")
        .ok()
        .and_then(|text| text.split_whitespace().next()?.parse().ok())
        .unwrap_or(32_768)
}

const FIRST: u16 = 10_000;

const TRIES: usize = 10_000;

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn ports_are_free_and_different() {
        let ports: BTreeSet<_> = free(12).expect("there are free ports").into_iter().collect();
        assert_eq!(ports.len(), 12);
        assert!(ports.iter().all(|address| address.ip().is_loopback()));
    }

    #[test]
    fn a_node_that_takes_any_port_has_the_same_one_for_links_and_gossip() {
        let Held { address, datagrams, .. } = hold(Ipv4Addr::LOCALHOST.into()).unwrap();
        let links = TcpListener::bind(address).unwrap();
        assert!(UdpSocket::bind(address).is_err(), "nobody else takes it meanwhile");
        drop(datagrams);
        assert!(UdpSocket::bind(address).is_ok() && links.local_addr().unwrap() == address);
    }
}
