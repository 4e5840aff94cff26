//! Deliberate bugs in the journal. They check that the tests of the store find them.

tenure_protocol::deliberate_bugs! {
    if test;

    /// Acknowledges a record after the write, without a sync.
    SkipsSync,
    /// Accepts a record with a wrong checksum.
    IgnoresChecksum,
    /// Never ends a round, so commits are copied to the redb file again.
    NeverEndsRound,
    /// Drops the last batch of the journal at the start.
    LosesLast,
}
