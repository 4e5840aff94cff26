//! The renewals of workers' sessions in entries that are committed and not applied yet.
//!
//! # Invariants
//!
//! * A reported renewal succeeds when its entry is applied, with at least the reported deadline. If an earlier command
//!   may end a session or shorten its time to live, nothing more is reported about that session.

use std::hash::{Hash, Hasher};
use std::time::Duration;

use super::client_renewals::ClientRenewals;
use crate::nodes::Nodes;
use crate::types::{ClusterTime, Incarnation, NodeId, SessionId};
use crate::{Answer, Command, MasterCommand, Operation, RosterChange, State};

/// A copy of the workers' sessions that runs ahead of the state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Renewals {
    nodes: Nodes,
    /// The same for clients.
    clients: ClientRenewals,
}

/// The certain results of the renewals in one entry.
#[derive(Debug, Default)]
pub struct Confirmed {
    /// The renewed sessions of workers, with their deadlines.
    pub workers: Vec<(SessionId, ClusterTime)>,
    /// For each command, the answer to its client if that is known.
    pub answers: Vec<Option<Answer>>,
}

impl Renewals {
    /// Begins with the sessions of this state.
    pub fn after(state: &State) -> Self {
        Self { nodes: state.nodes.clone(), clients: ClientRenewals::after(state) }
    }

    /// Returns true if the state has a client's session that this copy lacks.
    pub fn lacks_session_of(&self, state: &State) -> bool {
        self.clients.lacks_session_of(state)
    }

    /// Follows the commands of the next entry, which was written at `time`.
    pub fn follow(&mut self, time: ClusterTime, commands: &[Command]) -> Confirmed {
        let mut confirmed = Confirmed::default();
        for command in commands {
            confirmed.workers.extend(self.follow_workers(time, command));
            confirmed.answers.push(self.clients.follow(time, command));
        }
        confirmed
    }

    /// Returns the sessions of workers that a command renews, with their deadlines.
    fn follow_workers(&mut self, time: ClusterTime, command: &Command) -> Vec<(SessionId, ClusterTime)> {
        let doubtful = match command {
            Command::Renew { sessions } => {
                return sessions.iter().filter_map(|&session| Some((session, self.renew(session, time)?))).collect();
            }
            Command::Master(
                MasterCommand::OpenNode { node, incarnation, ttl, .. }
                | MasterCommand::OpenOutside { worker: node, moves: incarnation, ttl, .. },
            ) => self.replaced_by(*node, *incarnation, *ttl),
            Command::Master(MasterCommand::EndNode { session, .. }) => Some(*session),
            Command::Client { operation: Operation::Roster(RosterChange::Remove(node)), .. } => {
                self.nodes.of_node(*node).map(|(session, _)| session)
            }
            _ => None,
        };
        if let Some(session) = doubtful {
            self.nodes.close(session);
        }
        Vec::new()
    }

    /// Renews a session whose deadline lies ahead. No earlier `Expire` can have ended such a session.
    fn renew(&mut self, session: SessionId, time: ClusterTime) -> Option<ClusterTime> {
        let is_live = self.nodes.sessions().get(session)?.deadline > time;
        if is_live { self.nodes.renew(session, time) } else { None }
    }

    /// Returns the session of a worker, if an opening with these values changes more than its offer.
    fn replaced_by(&self, node: NodeId, incarnation: Incarnation, ttl: Duration) -> Option<SessionId> {
        let (session, known) = self.nodes.of_node(node)?;
        (known != incarnation || self.nodes.sessions().get(session)?.ttl != ttl).then_some(session)
    }
}

impl Hash for Renewals {
    fn hash<H: Hasher>(&self, state: &mut H) {
        (self.nodes.digest(), &self.clients).hash(state);
    }
}
