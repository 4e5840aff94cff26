//! Process watch: a node detects the death of a process on its own machine, and reports it to the cluster.
//!
//! A client process tells every node on its machine which sessions it owns, over a local socket. A process that
//! contains a node does the same, and also names the session under which the node runs attempts. The node asks the
//! kernel for the process at the other end, and holds a handle of it. When the process has ended, the node ends these
//! sessions in the cluster. This is proof of death (F12 in `docs/internals/rules.md`). Without it, the sessions would
//! last until their time to live has expired.
//!
//! The socket has a name in the kernel's abstract namespace, which contains the node's id. The client knows this id
//! from its link. So no path must be configured, and a crash leaves no file. Such a socket has no file mode. Instead,
//! each side checks the user id of the other. Only Linux has such sockets. Elsewhere, no process is watched.
//!
//! # Invariants
//!
//! * A closed or silent socket is no proof. Only the kernel's report about the process is.
//! * A handle belongs to the process that opened the socket. The process must answer on the socket after the handle was
//!   taken, so its id cannot have been reused before.
//! * If a process names other processes, its sessions end only when all of them have ended.
//! * The load that clients can cause is limited: `CONNECTIONS_MAX` sockets, and `NAMED_MAX` sessions for each. A
//!   session beyond this limit ends by its time to live.

mod client;
mod server;

use std::os::unix::net::SocketAddr;

pub use client::{Look, WatchClient, WatchedSession, be_watched};
pub use server::{WatchServer, WatchedProcess};
use tenure_protocol::{NodeId, SessionId};

/// A message from a client process to a node on the same machine. Encoded as one byte for the kind and eight for the
/// number.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WatchMessage {
    /// This process owns the session.
    Mine(SessionId),
    /// This process no longer owns the session.
    NotMine(SessionId),
    /// The sessions of this process end only when the process with this id has ended, too.
    With(u32),
}

impl WatchMessage {
    /// Returns the bytes of the message.
    pub fn encode(self) -> [u8; MESSAGE] {
        let (kind, number) = match self {
            Self::Mine(session) => (1, session.0),
            Self::NotMine(session) => (0, session.0),
            Self::With(process) => (2, u64::from(process)),
        };
        let mut bytes = [kind; MESSAGE];
        bytes[1..].copy_from_slice(&number.to_be_bytes());
        bytes
    }

    /// Reads a message. Returns `None` if the bytes are invalid.
    pub fn decode(bytes: [u8; MESSAGE]) -> Option<Self> {
        let (&kind, number) = bytes.split_first()?;
        let number = u64::from_be_bytes(number.try_into().ok()?);
        match kind {
            1 => Some(Self::Mine(SessionId(number))),
            0 => Some(Self::NotMine(SessionId(number))),
            2 => u32::try_from(number).ok().map(Self::With),
            _ => None,
        }
    }
}

/// Returns the address of a node's watch socket.
fn address(node: NodeId) -> std::io::Result<SocketAddr> {
    tenure_platform::system().abstract_address(format!("tenure-witness-{:016x}", node.0).as_bytes())
}

/// The length of a message, in bytes.
const MESSAGE: usize = 9;

/// The length of the node's first message on a socket, in bytes. The client must send it back, which shows that the
/// client is still alive after the node has taken the handle.
const GREETING: usize = 16;

/// Maximum number of processes that a node watches.
const CONNECTIONS_MAX: usize = 1_024;

/// Maximum number of watched sessions of one process: the same as the limit for the whole cluster.
const NAMED_MAX: usize = tenure_state::bounds::MAX_SESSIONS;

/// Maximum number of other processes that one process may name.
const OTHERS_MAX: usize = 16;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_are_read_as_they_were_said_and_nonsense_is_none() {
        for message in
            [WatchMessage::Mine(SessionId(7)), WatchMessage::NotMine(SessionId(u64::MAX)), WatchMessage::With(42)]
        {
            assert_eq!(WatchMessage::decode(message.encode()), Some(message));
        }
        for kind in 3..=u8::MAX {
            assert_eq!(WatchMessage::decode([kind; MESSAGE]), None);
        }
    }
}
