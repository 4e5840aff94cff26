//! The route from a command of the CLI to a protected node on its own machine: a node that requires HTTPS or a token.
//!
//! Suppose that an operator runs `tenure status` on the machine of such a node. A loopback address stands for plain
//! HTTP, which the node refuses. So the client first reads the node's [signpost](crate::signpost), a small local socket
//! that names two other ways: the node's Unix socket, and HTTPS.
//!
//! # Invariants
//!
//! * A client with a token never takes the socket automatically.
//! * If the operator has asked for tokens on loopback, a client that names the address of the node needs one.

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr};
use std::os::unix::fs::MetadataExt as _;

use nix::unistd::geteuid;
use parking_lot::Mutex;

use super::Credentials;
use super::connector::HTTPS;
use crate::address::UNIX;
use crate::signpost;
use crate::signpost::Directions;

/// The signposts that a client has read.
#[derive(Debug)]
pub(super) struct LocalNodes {
    /// True if the user has named no node. The default address then stands for the node of this machine.
    is_default: bool,
    /// The content of the signpost for each address, with the id of the Unix user that runs the node.
    known: Mutex<BTreeMap<String, (Directions, u32)>>,
}

impl LocalNodes {
    pub(super) fn new(is_default: bool) -> Self {
        Self { is_default, known: Mutex::default() }
    }

    /// Returns the address at which a client with these credentials reaches `node`, if that differs from `node`.
    pub(super) async fn way_to(&self, node: &str, credentials: &Credentials) -> Option<String> {
        let dialled = loopback(node)?;
        let known = self.known.lock().get(node).cloned();
        let (directions, user) = match known {
            Some(known) => known,
            None => {
                let read = signpost::read(dialled, self.is_default).await?;
                self.known.lock().insert(node.to_owned(), read.clone());
                read
            }
        };
        // These are the two invariants of this module.
        let must_use_token = credentials.has_token() || (directions.needs_token && !self.is_default);
        if !must_use_token && admits(&directions, user) {
            return Some(format!("{UNIX}{}", directions.socket.to_str()?));
        }
        // A node that listens at all addresses, such as `0.0.0.0`, is also reached at the loopback address.
        let address = if directions.listen.ip().is_unspecified() { dialled } else { directions.listen };
        (directions.is_https && credentials.trust().is_some()).then(|| format!("{HTTPS}{address}"))
    }

    /// Forgets the directions to a node that was not reached. It may come back with other settings.
    pub(super) fn forget(&self, node: &str) {
        self.known.lock().remove(node);
    }
}

/// Returns true if the socket belongs to the user of the node, and admits this process.
fn admits(directions: &Directions, user: u32) -> bool {
    let is_admitted = geteuid().is_root() || geteuid().as_raw() == user;
    is_admitted && directions.socket.symlink_metadata().is_ok_and(|socket| socket.uid() == user)
}

/// Returns the address of a node if it stands for plain HTTP on loopback.
fn loopback(node: &str) -> Option<SocketAddr> {
    match node.strip_prefix("localhost:") {
        Some(port) => Some((Ipv4Addr::LOCALHOST, port.parse().ok()?).into()),
        None => node.parse().ok().filter(|address: &SocketAddr| address.ip().is_loopback()),
    }
}

#[cfg(test)]
mod tests {
    use tenure_security::Token;

    use super::*;
    use crate::secret_files::tests::keyring;

    #[tokio::test]
    async fn the_socket_is_only_for_clients_without_a_token_and_of_the_user_of_the_node() {
        let socket = tempfile::NamedTempFile::new().unwrap();
        let way = async |is_default, needs_token, user, credentials: &Credentials| {
            let (listen, socket) = ("0.0.0.0:7480".parse().unwrap(), socket.path().to_owned());
            let local = LocalNodes::new(is_default);
            let directions = Directions { listen, socket, is_https: true, needs_token };
            local.known.lock().insert("127.0.0.1:7480".into(), (directions, user));
            local.way_to("127.0.0.1:7480", credentials).await
        };
        let (own, none, at_socket) = (geteuid().as_raw(), Credentials::default(), socket.path().display());
        assert_eq!(way(false, false, own, &none).await, Some(format!("unix:{at_socket}")));
        assert_eq!(way(true, true, own, &none).await, Some(format!("unix:{at_socket}")));
        assert_eq!(way(false, true, own, &none).await, None);
        assert_eq!(way(true, false, own + 1, &none).await, None);
        let token = none.token(Token::generate());
        assert_eq!(way(true, false, own, &token).await, None);
        let token = token.authorities(&keyring("photos").authorities(), "the test").unwrap();
        assert_eq!(way(true, false, own, &token).await.as_deref(), Some("https://127.0.0.1:7480"));
    }
}
