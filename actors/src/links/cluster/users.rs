//! The rule for links without a secret: only the node's own user and root take part.
//!
//! A link gives its peer the rights of a node. With a secret, a certificate proves that the peer may have them. Without
//! one, links stay on loopback, and the kernel tells which user is at the other end. `insecure` switches the rule off.

use std::net::SocketAddr;

use tenure_platform::local_users::PeerUser;
use tokio::net::TcpStream;

use super::SharedLinkState;
use crate::links::Refusal;

impl SharedLinkState {
    /// Returns the user of an accepted connection, if that user may not connect.
    pub(super) fn unwelcome_caller(&self, stream: &TcpStream) -> Option<PeerUser> {
        Some(self.local_users.as_ref()?.caller(stream)).filter(|user| *user != PeerUser::Trusted)
    }

    /// Returns the user that listens at an address, if this process may not connect to that user. Any user can take a
    /// free port, and announce it by gossip.
    pub(super) fn unwelcome_listener(&self, addr: SocketAddr) -> Option<PeerUser> {
        Some(self.local_users.as_ref()?.listener(addr)).filter(|user| *user != PeerUser::Trusted)
    }
}

/// Returns the refusal of a process of this user.
pub(super) fn refusal(user: PeerUser) -> Refusal {
    let why = format!(
        "a node without a secret admits only its own user and root, and not {user}; run both sides as one user, or \
         give both the same secret"
    );
    Refusal::Untrusted { why }
}
