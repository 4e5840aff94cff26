//! Deliberate bugs in the consensus core, which the simulator and the model checker must find.
//!
//! The bugs show that these tests are strong enough: each one breaks a rule, and a test that misses it has a gap. The
//! code in parentheses, such as R7, names that rule in `docs/internals/rules.md`.
//!
//! A test switches one bug on, and the code asks for it with `is_on`. Without the feature `mutants`, all bugs are off.

#[cfg(feature = "mutants")]
use crate::durable::ConfState;
#[cfg(feature = "mutants")]
use crate::types::NodeId;

crate::deliberate_bugs! {
    if feature = "mutants";

    /// Lets a leader commit entries of older epochs by counting replicas (R7 in `docs/internals/rules.md`).
    CommitsOldEpochs,
    /// Lets a restarted node vote immediately, although it may have made a promise before it stopped (E5).
    VotesAtBoot,
    /// Lets a follower commit up to the end of its log, beyond the last entry that the leader has confirmed (R4).
    CommitsUnverified,
    /// Loses the vote of a node when it restarts (E4).
    ForgetsVote,
    /// Truncates the log at every append, also where the entries match (R3).
    TruncatesAlways,
    /// Clears the vote of a node that steps down in the same epoch (E1).
    ClearsVote,
    /// Counts the lease from the arrival of an acknowledgement instead of from the time when the message was sent (L1).
    LeaseFromReceipt,
    /// Counts a won election as an acknowledgement by every follower, and begins the lease immediately (L2, L3). The
    /// lease must begin before the no-op is applied, or the bug would hardly show: by then a quorum has acknowledged a
    /// message of this epoch.
    LeaseFromWinning,
    /// Lets evidence of death end the promise too (F4).
    EvidenceWaivesPromise,
    /// Lets a node that is bound to a leader count its own pre-vote and start an election (F3).
    BreaksOwnPromise,
    /// Lets the leader count its own log entries before they are durable.
    CountsUnsynced,
    /// Lets a follower acknowledge entries before they are durable (R5).
    AcksUnsynced,
    /// Sends the response to a vote request before the vote is durable (E4).
    TellsUnsyncedVotes,
    /// Counts entries as durable that were truncated and written again, when only the first version was durable.
    CountsTruncated,
    /// Confirms a read by the response to a message that was sent before the read came (F24).
    ReadsByOldRounds,
    /// Lets a follower accept entries without comparing the epoch of the previous entry (R2).
    TrustsPlaces,
    /// Lets a follower refuse an append whose previous entry is covered by its snapshot, as if it never had that entry
    /// (R1).
    DeniesForgotten,
    /// Uses a new configuration when it is committed instead of when it is appended (C1).
    ConfiguresLate,
    /// Lets a leader change one voter in a single step, and before an entry of its own epoch is committed (C2). Raft
    /// had this bug until 2015. The bug needs both parts. If every change goes through a joint configuration, an early
    /// change does no harm, because each joint configuration still needs a quorum of the committed configuration.
    ChangesTooEarly,
    /// Lets the new voters of a joint configuration decide alone (C3).
    NewHalfDecides,
    /// Lets a node that has given up its log start again with its old identity (F2). This is a bug of the simulated
    /// disk, because the core cannot know about it. In a real node the store prevents it.
    RetiredVotes,
    /// Lets a follower take the response to an older request for the response to its current one (F24).
    ReadsByOldAnswers,
    /// Keeps the lease valid during a leadership transfer (L4).
    TransferKeepsLease,
    /// Tells the transfer target to start an election before it holds the whole log (T1).
    TransferSkipsMatch,
    /// Ignores the higher epoch in a rejected pre-vote (E3).
    IgnoresHigherEpochs,
    /// Lets a leader count itself although it has no vote (C4).
    CountsItself,
    /// Keeps the log entries after an installed snapshot, although they conflict with it (S3).
    KeepsConflicts,
    /// Removes the log entries after an installed snapshot, although they match (S3).
    DropsSuffix,
    /// Keeps the configurations of a log that an installed snapshot has replaced (F16).
    ForgetsConfs,
    /// Labels a snapshot with the commit index instead of the applied index (S1).
    NamesCommit,
    /// Removes log entries up to the applied index instead of the end of the durable snapshot (F16).
    CutsUnsaved,
    /// Lets a node vote for a log that cannot hold an entry of which a leader has said that it is committed (E10).
    ForgetsCommits,
    /// Trusts the acknowledgements of a follower for uncommitted entries after its link broke (R10).
    TrustsLostLinks,
}

/// Returns true if a bug in votes is switched on. Asserts about votes are then skipped, so that the simulator finds the
/// bug.
pub(super) fn is_on_for_votes() -> bool {
    is_on(Bug::ForgetsVote) || is_on(Bug::ClearsVote)
}

#[cfg(feature = "mutants")]
impl super::Consensus {
    /// Returns the configuration by which this core counts quorums: `conf`, distorted by the bug that is switched on.
    pub(super) fn bent(&self, conf: &ConfState) -> ConfState {
        let mut bent = conf.clone();
        if is_on(Bug::NewHalfDecides) {
            bent.outgoing.clear();
        }
        if is_on(Bug::CountsItself) && !conf.voters.contains(&self.node) && self.role == crate::effects::Role::Leader {
            bent.voters.push(self.node);
        }
        bent
    }

    /// Returns the configuration that this core enters. With `ChangesTooEarly`, a change of one voter skips the joint
    /// configuration.
    pub(super) fn unjoined(&self, joint: ConfState) -> ConfState {
        let count_only_in_first =
            |one: &[NodeId], other: &[NodeId]| one.iter().filter(|node| !other.contains(node)).count();
        let changed_voters =
            count_only_in_first(&joint.voters, &joint.outgoing) + count_only_in_first(&joint.outgoing, &joint.voters);
        if is_on(Bug::ChangesTooEarly) && changed_voters <= 1 { super::change::leave(&joint) } else { joint }
    }
}
