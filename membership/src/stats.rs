//! Counters of a membership.

/// Counters since the start. They only grow.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct GossipStats {
    /// Datagrams sent.
    pub sent: u64,
    /// Bytes in them, without UDP and IP headers.
    pub sent_bytes: u64,
    /// Datagrams received.
    pub received: u64,
    /// Bytes in them.
    pub received_bytes: u64,
    /// Datagrams with another cluster name, dropped.
    pub foreign: u64,
    /// Datagrams or parts of them that could not be decoded, dropped.
    pub malformed: u64,
    /// Datagrams that were not sealed with a secret of this node, or arrived twice, dropped.
    pub unsealed: u64,
    /// Datagrams that a rule forbids to receive or send, for example because of an address outside loopback or a full
    /// member table.
    pub refused: u64,
    /// Probes without a response in time.
    pub failed_probes: u64,
    /// Suspicions that were refuted before they expired.
    pub stale_suspicions: u64,
    /// Suspicions that were prolonged because this node heard too few other members.
    pub held_suspicions: u64,
    /// Number of times that this node was declared down and renewed its identity.
    pub renewals: u64,
    /// Detected stalls of this process.
    pub stalls: u64,
    /// Calls that foca refused, and messages that were too long for a datagram.
    pub errors: u64,
    /// Events that a slow reader missed. It got a snapshot instead.
    pub dropped_events: u64,
    /// Datagrams that the socket failed to send.
    pub unsent: u64,
}
