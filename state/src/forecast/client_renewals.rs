//! The answers to clients' renewals in entries that are committed and not applied yet.
//!
//! One renewal names many sessions, and the heavy entry may be the end of one of them. So the forecast must name the
//! ended sessions, too. Otherwise the others would wait.
//!
//! # Invariants
//!
//! * A session that is reported as renewed is renewed when the entry is applied.
//! * A session that is reported as ended does not exist, or a committed command has ordered its end. The state may put
//!   that end off, if too much expires at once or if it has no room for a reply. The client then stops early, which is safe.

use std::collections::BTreeSet;
use std::hash::{Hash, Hasher};

use crate::clients::{Admission, Clients};
use crate::tree::Passwords;
use crate::types::{ClusterTime, Incarnation, NodeId, SessionId};
use crate::{Answer, Command, Connect, MasterCommand, Operation, RosterChange, State, TreeOperation};

/// A copy of the clients' sessions that runs ahead of the state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ClientRenewals {
    /// No deadline here is later than it will be in the state.
    clients: Clients,
    passwords: Passwords,
    /// Sessions with greater ids were opened after the copy was made.
    newest: SessionId,
    /// Sessions with deadlines up to this time have expired.
    expired: ClusterTime,
    /// Sessions that may live longer in the state than here.
    doubtful: BTreeSet<SessionId>,
}

impl ClientRenewals {
    /// Begins with the sessions of this state.
    pub fn after(state: &State) -> Self {
        Self {
            clients: state.clients.clone(),
            passwords: state.passwords.clone(),
            newest: SessionId::from(state.revision),
            expired: ClusterTime(0),
            doubtful: BTreeSet::new(),
        }
    }

    /// Returns true if this later state has a session that the copy lacks.
    pub fn lacks_session_of(&self, state: &State) -> bool {
        state.clients.sessions().after(self.newest).next().is_some()
    }

    /// Follows the next command, of an entry written at `time`. Returns the answer to a client's renewal, unless one
    /// of its sessions is in doubt.
    pub fn follow(&mut self, time: ClusterTime, command: &Command) -> Option<Answer> {
        match command {
            Command::Renew { sessions } => return self.renew(sessions, time),
            Command::Expire { before } => self.expired = self.expired.max(time.min(*before)),
            Command::Client { session, seq, first_incomplete, operation } => {
                let admission = self.clients.admit(*session, *seq, *first_incomplete);
                self.execute(*session, operation, admission == Admission::Execute && self.is_live(*session));
            }
            Command::Master(MasterCommand::EndReleased(host)) => {
                for (run, session) in self.clients.hosted(host.node) {
                    if run <= host.incarnation && self.clients.is_fast_released(session) {
                        self.end(session, true);
                    }
                }
            }
            Command::Master(MasterCommand::OpenNode { node, incarnation, .. }) => {
                self.doubt_hosted(*node, |run| run < *incarnation);
            }
            _ => {}
        }
        None
    }

    fn renew(&mut self, sessions: &[SessionId], time: ClusterTime) -> Option<Answer> {
        let mut ended = Vec::new();
        for &session in sessions {
            if self.is_live(session) {
                self.clients.renew(session, time);
            } else {
                ended.push(session);
            }
        }
        let is_known = ended.iter().all(|session| *session <= self.newest && !self.doubtful.contains(session));
        is_known.then_some(Answer::Renewed { ended })
    }

    fn execute(&mut self, sender: SessionId, operation: &Operation, is_admitted: bool) {
        match operation {
            Operation::Close => self.end(sender, is_admitted),
            Operation::EndSession { session, .. } => self.end(*session, is_admitted),
            Operation::Tree(TreeOperation::Close(connection)) => {
                let current = self.passwords.connection(connection.session);
                if current.is_some_and(|current| current.since <= connection.since) {
                    self.end(connection.session, is_admitted && current == Some(*connection));
                }
            }
            Operation::Tree(TreeOperation::Connect(connect)) => self.resume(connect),
            Operation::Roster(RosterChange::Remove(node)) => self.doubt_hosted(*node, |_| true),
            _ => {}
        }
    }

    /// Follows a resumption, which the state may refuse. So the shorter time to live counts, and the deadline stays.
    fn resume(&mut self, connect: &Connect) {
        if let Some(session) = connect.resumes
            && self.passwords.admit(session, &connect.password).is_some()
            && let Some(ttl) = self.clients.sessions().get(session).map(|known| known.ttl)
        {
            self.clients.revive(session, ttl.min(connect.ttl), ClusterTime(0));
            self.doubtful.insert(session);
        }
    }

    fn doubt_hosted(&mut self, node: NodeId, may_end: impl Fn(Incarnation) -> bool) {
        for (run, session) in self.clients.hosted(node) {
            if may_end(run) {
                self.end(session, false);
            }
        }
    }

    fn end(&mut self, session: SessionId, is_certain: bool) {
        if self.clients.close(session) && !is_certain {
            self.doubtful.insert(session);
        }
    }

    fn is_live(&self, session: SessionId) -> bool {
        self.clients.sessions().get(session).is_some_and(|known| known.deadline > self.expired)
    }
}

impl Hash for ClientRenewals {
    fn hash<H: Hasher>(&self, state: &mut H) {
        (self.clients.digest(), self.newest, self.expired, &self.doubtful).hash(state);
    }
}
