//! Passwords of sessions, with which a client resumes its session at another node.
//!
//! A ZooKeeper client gets a password when it opens a session. If its node dies, it connects to another node and shows
//! that password, and keeps its session and its ephemeral keys. Each such resumption begins a new *connection*, so the
//! state can tell whether a request comes from the current connection.

use imbl::OrdMap;
use serde::{Deserialize, Serialize};

use super::Connection;
use crate::TokenHash;
use crate::digest::{Sum, Tag, fingerprint};
use crate::image::Item;
use crate::types::{Revision, SessionId};

/// The sessions that have a password.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Passwords {
    sessions: OrdMap<SessionId, Password>,
    digest: Sum,
}

/// The password of a session, and its current connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Password {
    /// Only the hash is stored, so a backup gives no access to sessions.
    pub(super) hash: TokenHash,
    /// The revision at which the session was last opened or resumed. It identifies the current connection.
    pub(super) since: Revision,
}

impl Passwords {
    /// Sets the password and the connection of a session. Returns true if it had none.
    pub(crate) fn set(&mut self, session: SessionId, password: Password) -> bool {
        let is_new = !self.remove(session);
        self.digest.add(fingerprint(Tag::Password, &(session, password)));
        self.sessions.insert(session, password);
        is_new
    }

    /// Removes the password of a session. Returns true if it had one.
    pub(crate) fn remove(&mut self, session: SessionId) -> bool {
        let Some(password) = self.sessions.remove(&session) else { return false };
        self.digest.remove(fingerprint(Tag::Password, &(session, password)));
        true
    }

    /// Returns the current connection of a session, if this is its password.
    pub(crate) fn admit(&self, session: SessionId, hash: &TokenHash) -> Option<Connection> {
        self.sessions.get(&session).filter(|password| password.hash == *hash).and(self.connection(session))
    }

    /// Returns the current connection of a session.
    pub(crate) fn connection(&self, session: SessionId) -> Option<Connection> {
        self.sessions.get(&session).map(|password| Connection { session, since: password.since })
    }

    /// Returns the sessions that have a password.
    pub(crate) fn sessions(&self) -> impl Iterator<Item = SessionId> {
        self.sessions.keys().copied()
    }

    /// Returns all passwords as records of a snapshot image.
    pub(crate) fn into_items(self) -> impl Iterator<Item = Item> {
        self.sessions.into_iter().map(|(session, password)| Item::Password(session, password))
    }

    /// Returns the hash of all passwords and connections.
    pub fn digest(&self) -> u64 {
        self.digest.value()
    }
}
