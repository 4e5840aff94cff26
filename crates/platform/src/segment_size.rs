//! Connections between machines whose packets fit through every path with an MTU of at least 1,280 bytes.
//!
//! A tunnel or a VPN often carries smaller packets than the machines at its ends can send. If it also drops the ICMP
//! messages that report this, a connection opens and carries heartbeats, but hangs at its first large message. Like
//! QUIC, we avoid such a black hole by never sending large packets. Each side announces its maximum segment size when
//! the connection opens, so the limit of one side applies in both directions.

use std::io;
use std::net::SocketAddr;
use std::os::fd::AsFd;

use socket2::SockRef;
use tokio::net::{TcpSocket, TcpStream};

/// Opens a connection, with small segments unless it stays on this machine.
pub(crate) async fn connect(address: SocketAddr) -> io::Result<TcpStream> {
    let socket = if address.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
    limit(&socket, address);
    socket.connect(address).await
}

/// Limits the segments of a socket that connects to this address or listens at it, unless that is a loopback address.
pub fn limit(socket: &impl AsFd, address: SocketAddr) {
    if !address.ip().to_canonical().is_loopback() {
        // Some systems refuse this option before a connection is open. The connection then uses their default.
        let _ = SockRef::from(socket).set_tcp_mss(SEGMENT_MAX);
    }
}

/// The maximum segment size in bytes: the smallest MTU of IPv6, minus the headers of IPv6 and TCP.
const SEGMENT_MAX: u32 = 1280 - 40 - 20;
