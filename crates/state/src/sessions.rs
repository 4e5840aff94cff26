//! Sessions with a deadline, which end unless they are renewed.
//!
//! Clients and nodes use the same kind of session with different contents (`clients`, `nodes`). Deadlines are in
//! cluster time. A session is never ended by a local clock, but only by a log entry that carries the time.
//!
//! This module does not know what belongs to a session. `State::end_client` also ends the keys and coordination
//! primitives of a client, and `State::end_node` takes back the attempts of a node.
//!
//! All maps of the state are persistent data structures: a copy is cheap and shares the unchanged parts. Therefore a
//! snapshot can be written from a copy while the state continues to change (F28 in `docs/internals/rules.md`).
//!
//! # Invariants
//!
//! * A deadline only moves to a later time.
//! * `deadlines` contains every live session once, under its current deadline.

use std::ops::Bound;
use std::sync::Arc;
use std::time::Duration;

use imbl::{OrdMap, OrdSet};

use super::digest::{Sum, Tag, fingerprint};
use crate::types::{ClusterTime, SessionId};

/// The live sessions of one kind (client or node), each with its content.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Sessions<T> {
    live: OrdMap<SessionId, Arc<Session<T>>>,
    deadlines: OrdSet<(ClusterTime, SessionId)>,
    digest: Sum,
}

/// One live session.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Session<T> {
    /// Time to live without a renewal.
    pub(super) ttl: Duration,
    /// The time at which the session expires unless it is renewed.
    pub(super) deadline: ClusterTime,
    /// The content of the session, which differs between clients and nodes.
    pub(super) holder: T,
}

impl<T: Clone> Sessions<T> {
    /// Opens a session.
    pub(super) fn open(&mut self, id: SessionId, ttl: Duration, now: ClusterTime, holder: T) {
        let is_new = self.restore(id, Session { ttl, deadline: now + ttl, holder });
        assert!(is_new, "session {id} was handed out twice");
    }

    /// Adds a session with a given deadline, for example from a snapshot image. Returns false if the id is in use.
    pub(super) fn restore(&mut self, id: SessionId, session: Session<T>) -> bool {
        if self.live.contains_key(&id) {
            return false;
        }
        self.digest.add(session.fingerprint(id));
        self.deadlines.insert((session.deadline, id));
        self.live.insert(id, Arc::new(session));
        true
    }

    /// Ends a session and returns it.
    pub(super) fn close(&mut self, id: SessionId) -> Option<Session<T>> {
        let session = Arc::unwrap_or_clone(self.live.remove(&id)?);
        self.deadlines.remove(&(session.deadline, id));
        self.digest.remove(session.fingerprint(id));
        Some(session)
    }

    /// Moves a session's deadline to its full time to live from now, unless the deadline is later already. Returns the
    /// deadline.
    pub(super) fn renew(&mut self, id: SessionId, now: ClusterTime) -> Option<ClusterTime> {
        let ttl = self.live.get(&id)?.ttl;
        self.revive(id, ttl, now)
    }

    /// Renews a session with a new time to live. Returns the deadline.
    pub(super) fn revive(&mut self, id: SessionId, ttl: Duration, now: ClusterTime) -> Option<ClusterTime> {
        let session = Arc::make_mut(self.live.get_mut(&id)?);
        let deadline = session.deadline.max(now + ttl);
        if deadline == session.deadline && ttl == session.ttl {
            return Some(deadline);
        }
        self.digest.remove(session.fingerprint(id));
        self.deadlines.remove(&(session.deadline, id));
        (session.ttl, session.deadline) = (ttl, deadline);
        self.deadlines.insert((deadline, id));
        self.digest.add(session.fingerprint(id));
        Some(deadline)
    }

    /// Returns the content of a session for a change.
    pub(super) fn holder_mut(&mut self, id: SessionId) -> Option<&mut T> {
        self.live.get_mut(&id).map(|session| &mut Arc::make_mut(session).holder)
    }

    /// Returns a live session.
    pub(super) fn get(&self, id: SessionId) -> Option<&Session<T>> {
        self.live.get(&id).map(Arc::as_ref)
    }

    /// Returns all live sessions, oldest first.
    pub(super) fn iter(&self) -> impl Iterator<Item = (SessionId, &Session<T>)> {
        self.live.iter().map(|(&id, session)| (id, session.as_ref()))
    }

    /// Returns the live sessions with greater ids than this, oldest first.
    pub(super) fn after(&self, id: SessionId) -> impl Iterator<Item = (SessionId, &Session<T>)> {
        self.live.range((Bound::Excluded(id), Bound::Unbounded)).map(|(&id, session)| (id, session.as_ref()))
    }

    /// Returns all live sessions, oldest first, and consumes the collection.
    pub(super) fn into_iter(self) -> impl Iterator<Item = (SessionId, Arc<Session<T>>)> {
        self.live.into_iter()
    }

    /// Returns the ids of all live sessions, oldest first.
    pub(super) fn ids(&self) -> Vec<SessionId> {
        self.live.keys().copied().collect()
    }

    /// Returns the session with the earliest deadline, if that deadline is not after `time`.
    pub(super) fn due(&self, time: ClusterTime) -> Option<SessionId> {
        self.deadlines.get_min().filter(|(deadline, _)| *deadline <= time).map(|&(_, id)| id)
    }

    /// Returns the sessions whose deadline is not after `time`, earliest first.
    pub(super) fn all_due(&self, time: ClusterTime) -> impl Iterator<Item = SessionId> {
        self.deadlines.iter().take_while(move |(deadline, _)| *deadline <= time).map(|&(_, id)| id)
    }

    /// Returns the earliest deadline of a session.
    pub(super) fn next_expiry(&self) -> Option<ClusterTime> {
        self.deadlines.get_min().map(|&(deadline, _)| deadline)
    }

    /// Returns the number of live sessions.
    pub(super) fn len(&self) -> usize {
        self.live.len()
    }

    /// Returns the hash of all times to live and deadlines. The contents of the sessions are hashed by `clients` and
    /// `nodes`.
    pub(super) fn digest(&self) -> Sum {
        self.digest
    }
}

impl<T> Default for Sessions<T> {
    fn default() -> Self {
        Self { live: OrdMap::new(), deadlines: OrdSet::new(), digest: Sum::default() }
    }
}

impl<T> Session<T> {
    fn fingerprint(&self, id: SessionId) -> u64 {
        fingerprint(Tag::Session, &(id, self.ttl, self.deadline))
    }
}

impl<T: Clone> Sessions<T> {
    /// Computes the hash and the index again from the sessions, and compares them.
    #[inline]
    pub(super) fn assert_coherent(&self) {
        let mut digest = Sum::default();
        let mut deadlines = OrdSet::new();
        for (id, session) in self.iter() {
            digest.add(session.fingerprint(id));
            deadlines.insert((session.deadline, id));
        }
        assert_eq!(digest, self.digest, "the digest of the sessions drifted");
        assert_eq!(deadlines, self.deadlines, "the index of deadlines drifted");
    }
}
