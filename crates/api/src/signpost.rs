//! The signpost of a node whose HTTP port is protected. It tells commands on the same machine where the node's Unix
//! socket is, and if the port speaks HTTPS.
//!
//! Suppose that root runs `tenure status` on the machine of a node that requires HTTPS and tokens. The command has no
//! credentials, but it reads the signpost, and connects to the Unix socket instead.
//!
//! The signpost is a socket in the kernel's abstract namespace, named after the port. So a command finds it without any
//! setting, also from outside the sandbox of a service. If several nodes use one port at different addresses, only the
//! first has a signpost. Only Linux has such sockets.
//!
//! # Invariants
//!
//! * A signpost grants nothing. Its text is no secret, and the Unix socket decides whom it admits.
//! * Every user can take a free name in this namespace. So a command trusts a signpost only if its owner is the same
//!   Unix user as the owner of the TCP listener that the command would otherwise connect to.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::os::unix::net;
use std::path::PathBuf;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tenure_platform::Listener;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{UnixListener, UnixStream};

/// The text of a signpost.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Directions {
    /// The address at which the node listens for HTTP.
    pub listen: SocketAddr,
    /// The absolute path of its Unix socket.
    pub socket: PathBuf,
    /// True if the port speaks HTTPS.
    pub is_https: bool,
    /// True if the operator has asked for tokens on loopback, too.
    pub needs_token: bool,
}

/// A bound signpost.
pub struct Signpost {
    listener: net::UnixListener,
    text: Vec<u8>,
}

impl Signpost {
    /// Takes the name for the port of a node.
    pub fn bind(directions: &Directions) -> io::Result<Self> {
        let name = tenure_platform::system().abstract_address(name(directions.listen.port()).as_bytes())?;
        let listener = net::UnixListener::bind_addr(&name)?;
        listener.set_nonblocking(true)?;
        Ok(Self { listener, text: serde_json::to_vec(directions)? })
    }

    /// Sends the text to every process that connects, while this future is polled.
    pub async fn serve(self) {
        let Ok(listener) = UnixListener::from_std(self.listener) else { return };
        loop {
            match listener.accept().await {
                // The text fits the buffer of a new socket, so no reader can delay the others.
                Ok((mut stream, _)) => drop(stream.write_all(&self.text).await),
                Err(_) => tokio::time::sleep(PAUSE).await,
            }
        }
    }
}

/// Returns the directions of the node that listens at `dialled`, and the id of its Unix user. If no process is
/// listening there and `is_any_address` is true, a node that has this port at another address of the machine counts,
/// too.
pub(crate) async fn read(dialled: SocketAddr, is_any_address: bool) -> Option<(Directions, u32)> {
    // The portable fallback, which macOS uses, has no abstract sockets.
    if tenure_platform::is_portable() {
        return None;
    }
    let stream = UnixStream::connect(format!("\0{}", name(dialled.port()))).await.ok()?;
    let user = stream.peer_cred().ok()?.uid();
    let listeners = tenure_platform::system().listeners(dialled.port());
    let trusted_listeners = trusted_listeners(&listeners, dialled.ip(), is_any_address);
    if !trusted_listeners.iter().any(|listener| listener.user == user) {
        return None;
    }
    let mut text = Vec::new();
    tokio::time::timeout(TIMEOUT, stream.take(TEXT_MAX).read_to_end(&mut text)).await.ok()?.ok()?;
    let directions: Directions = serde_json::from_slice(&text).ok()?;
    let address = SocketAddr::new(directions.listen.ip(), dialled.port());
    trusted_listeners.contains(&Listener::new(address, user)).then_some((directions, user))
}

/// Returns the listeners whose users may own the signpost: normally only the listener that gets a connection to
/// `dialled`. If there is none and `is_any_address`, returns those that other machines can reach.
fn trusted_listeners(listeners: &[Listener], dialled: IpAddr, is_any_address: bool) -> Vec<Listener> {
    let at = |ip: IpAddr| listeners.iter().find(|listener| listener.address.ip() == ip);
    let any_v4 = at(Ipv4Addr::UNSPECIFIED.into()).filter(|_| dialled.is_ipv4());
    match at(dialled).or(any_v4).or(at(Ipv6Addr::UNSPECIFIED.into())) {
        Some(listener) => vec![*listener],
        None => listeners.iter().filter(|other| is_any_address && !other.address.ip().is_loopback()).copied().collect(),
    }
}

fn name(port: u16) -> String {
    format!("tenure-http-{port}")
}

/// Time limit for the text of a signpost.
const TIMEOUT: Duration = Duration::from_secs(1);

/// Maximum size of the text, in bytes.
const TEXT_MAX: u64 = 4096;

/// Pause after a connection could not be accepted.
const PAUSE: Duration = Duration::from_millis(100);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_listener_that_would_get_the_connection_is_believed() {
        let [node, v6, other] = [("127.0.0.1:7480", 1), ("[::]:7480", 2), ("10.0.0.1:7480", 3)]
            .map(|(address, user)| Listener::new(address.parse().unwrap(), user));
        let trusted_listeners =
            |listeners: &[Listener], is_any| trusted_listeners(listeners, node.address.ip(), is_any);
        assert_eq!(trusted_listeners(&[other, v6, node], true), [node]);
        assert_eq!(trusted_listeners(&[other, v6], true), [v6]);
        assert_eq!((trusted_listeners(&[other], true), trusted_listeners(&[other], false)), (vec![other], vec![]));
    }

    #[tokio::test]
    async fn a_signpost_counts_only_while_its_user_listens_at_the_address_that_it_names() {
        let port = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let listen = port.local_addr().unwrap();
        let directions = Directions { listen, socket: "/a".into(), is_https: true, needs_token: false };
        let elsewhere = Directions { listen: SocketAddr::from(([0, 0, 0, 0], listen.port())), ..directions.clone() };
        let user = nix::unistd::geteuid().as_raw();
        for (shown, found) in [(&elsewhere, None), (&directions, Some((directions.clone(), user)))] {
            tokio::select! {
                () = Signpost::bind(shown).unwrap().serve() => unreachable!("it never ends"),
                read = read(listen, true) => assert_eq!(read, found),
            }
        }
    }
}
