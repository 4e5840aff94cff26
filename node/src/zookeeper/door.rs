//! Admission to the ZooKeeper port: the networks from which clients may connect, and the TLS handshake if the port has
//! TLS.

use std::io;
use std::net::IpAddr;
use std::time::Duration;

use tenure_api::stream::Stream;
use tenure_platform::local_users::{LocalUsers, PeerUser};
use tenure_security::{HttpsServer, PortServer};
use tenure_state::Network;
use tokio::net::TcpStream;

/// The conditions under which a connection reaches the gateway.
#[derive(Debug)]
pub(super) struct PortAdmission {
    /// The networks of the clients. If there are none, all are allowed.
    pub(super) allowed: Vec<Network>,
    /// Set if only the node's user and root may connect.
    pub(super) local_users: Option<LocalUsers>,
    pub(super) tls: Option<PortServer>,
    /// The certificate of the node, if the port has none of its own.
    pub(super) node: Option<HttpsServer>,
    /// True if a port with TLS also takes connections without it.
    pub(super) takes_plain: bool,
}

impl PortAdmission {
    pub(super) fn allows(&self, peer: IpAddr) -> bool {
        self.allowed.is_empty() || self.allowed.iter().any(|network| network.contains(peer))
    }

    /// Returns the stream for the gateway, and the subject of the client's certificate. `None` if the client has
    /// disconnected without sending anything, as the probe of a load balancer does.
    pub(super) async fn open(&self, stream: TcpStream) -> io::Result<Option<(Box<dyn Stream>, Option<String>)>> {
        let opened = tokio::time::timeout(HANDSHAKE, self.handshake(stream)).await;
        opened.map_err(|_| io::Error::other("its handshake takes too long"))?
    }

    async fn handshake(&self, stream: TcpStream) -> io::Result<Option<(Box<dyn Stream>, Option<String>)>> {
        match self.local_users.as_ref().map(|users| users.caller(&stream)) {
            None | Some(PeerUser::Trusted) => {}
            Some(PeerUser::Unknown) if stream.peek(&mut [0]).await? == 0 => return Ok(None),
            Some(user) => {
                let why =
                    format!("it belongs to {user}; `--zookeeper-allow 127.0.0.1` admits every user of this machine");
                return Err(io::Error::other(why));
            }
        }
        // If this fails, the connection still works, but is slower.
        let _ = stream.set_nodelay(true);
        let Some(tls) = &self.tls else { return Ok(Some((Box::new(stream), None))) };
        let mut first = [0];
        match (stream.peek(&mut first).await?, first) {
            (0, _) => Ok(None),
            (_, [TLS_HANDSHAKE]) => {
                let (stream, subject) = tls.accept(self.node.as_ref(), stream).await?;
                Ok(Some((Box::new(stream), subject)))
            }
            _ if self.takes_plain => Ok(Some((Box::new(stream), None))),
            _ => Err(io::Error::other("it does not speak TLS; `--zookeeper-tls optional` admits such clients")),
        }
    }
}

/// The first byte of TLS. A frame of ZooKeeper begins with zero, and one of its four-letter admin commands, such as
/// `ruok`, with a letter.
const TLS_HANDSHAKE: u8 = 22;

/// The time that a client has for its handshake. ZooKeeper allows as much.
const HANDSHAKE: Duration = Duration::from_secs(10);
