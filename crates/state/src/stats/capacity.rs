//! Capacities: the cluster-wide limits at which the state refuses work, and how much of each is used.
//!
//! For example, the state refuses a new client session when it has `MAX_SESSIONS`. `State::capacities` lists all such
//! limits, so that a node can warn an operator before one is reached.
//!
//! # Invariants
//!
//! * A capacity has the same two numbers as the check that refuses requests. So it is exhausted exactly when that check
//!   refuses a request of a usual size.

use serde::{Deserialize, Serialize};

use crate::Room;
use crate::State;
use crate::bounds::{MAX_ACTOR_VALUE, MAX_BATCH, MAX_HOSTED, MAX_REPLY_BYTES, MAX_SESSIONS, QUEUED_BYTES};
use crate::wire::MAX_COMMAND;

/// A limited resource of the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Resource {
    /// The bytes of all data, as they count against new tasks and schedules.
    Data,
    /// The bytes of unfinished tasks.
    Backlog,
    /// The bytes of all tasks, and of the idempotency keys of counters.
    Tasks,
    /// The bytes of all data, as they count against keys, coordination primitives, counters and actors. This can be
    /// less than `Data`, because tasks are counted only up to their share of the quota.
    Keys,
    /// The bytes of the idempotency keys of counters.
    OnceKeys,
    /// The bytes of messages and replies of actors.
    Messages,
    /// The bytes of the replies that clients have not confirmed.
    Replies,
    /// The client sessions.
    Sessions,
    /// The client sessions of the node that hosts the most.
    HostedSessions,
    /// The node sessions.
    Nodes,
    /// The bytes of the kinds and labels of all nodes.
    NodeOffers,
    /// The external workers.
    Workers,
    /// The bytes of the kinds and labels of all external workers.
    WorkerOffers,
    /// The bytes of the steps of all tasks. They also count as [`Self::Tasks`].
    Steps,
}

/// The bound of a resource, and its use.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Capacity {
    /// The resource, which also tells the unit.
    pub resource: Resource,
    /// The amount in use. It may exceed the limit.
    pub taken: u64,
    /// The amount above which requests are refused.
    pub limit: u64,
}

impl Resource {
    pub(crate) fn at(self, taken: u64, limit: u64) -> Capacity {
        Capacity { resource: self, taken, limit }
    }

    /// Returns the amount that one large request needs. A request is refused as a whole, so that much may stay unused.
    fn of_one_request(self) -> u64 {
        match self {
            Self::Data | Self::Backlog | Self::Tasks => MAX_COMMAND as u64 + MAX_BATCH as u64 * QUEUED_BYTES,
            Self::Keys | Self::Steps => MAX_COMMAND as u64,
            Self::Messages => MAX_ACTOR_VALUE as u64 + NAMES_BYTES,
            Self::OnceKeys | Self::NodeOffers | Self::WorkerOffers => NAMES_BYTES,
            Self::Replies | Self::Sessions | Self::HostedSessions | Self::Nodes | Self::Workers => 1,
        }
    }
}

impl Capacity {
    /// Returns the capacities that can be derived from the quota.
    fn of_room(room: Room) -> Vec<Self> {
        vec![Resource::Data.at(room.taken, room.quota.0), Resource::Backlog.at(room.backlog, room.backlog_limit)]
    }

    /// Returns true if a large request is refused.
    #[must_use]
    pub fn is_exhausted(&self) -> bool {
        self.limit.saturating_sub(self.taken) < self.resource.of_one_request()
    }

    /// Returns the part that is taken, in percent.
    #[must_use]
    pub fn percent(&self) -> u64 {
        self.taken.saturating_mul(100).checked_div(self.limit).unwrap_or(100)
    }
}

impl State {
    /// Returns the capacity of each resource.
    #[doc(hidden)]
    pub fn capacities(&self) -> Vec<Capacity> {
        let hosted = self.nodes.sessions().iter().map(|(_, node)| self.clients.hosted(node.holder.node).len());
        let mut all = Capacity::of_room(self.room());
        all.extend([
            self.share_of_tasks().capacity(Resource::Tasks),
            Resource::Keys.at(self.charged_bytes(), self.quota.0),
            self.share_of_marks().capacity(Resource::OnceKeys),
            self.capacity_for_messages(),
            self.capacity_for_steps(),
            Resource::Replies.at(self.clients.bytes(), MAX_REPLY_BYTES),
            Resource::Sessions.at(self.clients.sessions().len() as u64, MAX_SESSIONS as u64),
            Resource::HostedSessions.at(hosted.max().unwrap_or(0) as u64, MAX_HOSTED as u64),
        ]);
        all.extend(self.nodes.capacities(self.rules().max_offered()));
        all
    }
}

/// A generous size of the names in one request, in bytes.
const NAMES_BYTES: u64 = 16 * 1024;
