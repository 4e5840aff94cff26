//! The real replicated state, which places the shards for the simulation and the scripts.

use std::time::Duration;

use crate::sharding::{Endpoint, HostSettings, ShardPlacement};
use crate::types::{ClusterTime, Fence, NodeId, Seq, SessionId};
use tenure_state::{
    Answer, ClientEnd, Command, Operation, Query, SetId, SetPurpose, ShardAction, ShardOperation, ShardQuery, ShardSet,
    State,
};

/// The state of a cluster with one set of shards.
#[derive(Default)]
pub(super) struct Cluster {
    state: State,
    seq: Seq,
}

impl Cluster {
    /// Opens a session, and makes it a member.
    pub(super) fn join(&mut self) -> SessionId {
        let Answer::Registered(session) = self.apply(&Command::Register { ttl: TIMEOUT }) else { panic!("no session") };
        self.change(session, ShardAction::Join { count: SETTINGS.shards, value: "".into(), version: 0 });
        session
    }

    pub(super) fn change(&mut self, session: SessionId, action: ShardAction) {
        self.execute(session, Operation::Shards(ShardOperation { set: rooms(), session, action }));
    }

    /// Takes the next token of a grant. `None` if the session does not hold the grant.
    pub(super) fn next_token(&mut self, session: SessionId, grant: Fence) -> Option<Fence> {
        let operation = ShardOperation { set: rooms(), session, action: ShardAction::NextToken(grant) };
        let Answer::Written(token) = self.execute(session, Operation::Shards(operation)) else { return None };
        Some(token.into())
    }

    /// Returns true if the condition `held` accepts this token.
    pub(super) fn is_held(&self, token: Fence) -> bool {
        self.state.is_held(&rooms().right(), token)
    }

    /// Returns the live grant of a shard under which this token was taken.
    pub(super) fn grant_of(&self, shard: u32, token: Fence) -> Option<Fence> {
        let set = self.set();
        set.grants().filter(|(_, it)| it.shard == shard && it.fence <= token).map(|(_, it)| it.fence).max()
    }

    pub(super) fn set(&self) -> ShardSet {
        self.state.query(&Query::Shards(ShardQuery::Grants { set: rooms(), known: None })).try_into().expect("a set")
    }

    pub(super) fn end(&mut self, session: SessionId) {
        self.execute(session, Operation::EndSession { session, cause: ClientEnd::Killed });
    }

    fn execute(&mut self, session: SessionId, operation: Operation) -> Answer {
        self.seq = self.seq.next();
        self.apply(&Command::Client { session, seq: self.seq, first_incomplete: self.seq, operation })
    }

    fn apply(&mut self, command: &Command) -> Answer {
        self.state.apply(ClusterTime(0), command, &mut Vec::new())
    }
}

pub(super) fn placement(set: &ShardSet) -> ShardPlacement {
    ShardPlacement::of(set, |session| Some(address(session)))
}

pub(super) fn address(session: SessionId) -> Endpoint {
    Endpoint { node: NodeId(session.0), port: session.0 }
}

fn rooms() -> SetId {
    SetId::new(SetPurpose::Application, "rooms")
}

pub(super) const SETTINGS: HostSettings = HostSettings {
    shards: 4,
    version: 0,
    idle_timeout: Duration::from_millis(200),
    stop_timeout: TIMEOUT,
    max_actors: 100,
};

pub(super) const TIMEOUT: Duration = Duration::from_secs(30);
