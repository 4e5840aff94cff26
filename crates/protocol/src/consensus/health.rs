//! Detection of a slow leader.
//!
//! If the disk, the links or the event loop of a leader become slow, the leader is not dead, so no node suspects it.
//! But the whole cluster is slow, until the leader stalls for an election timeout and an election follows. The leader
//! notices the problem earlier than the others, and transfers its leadership while it still can.
//!
//! It measures three *signs* of slowness (`Symptom` in the code) as durations, and the worst one counts. Start reading
//! at `check_health`.
//!
//! * Disk: the age of the oldest write that is not durable (`pending_for`), minus four election timeouts. This
//!   allowance is large for two reasons: the leader's disk delays no commit while a quorum of other disks works, and
//!   another leader would not help if the disks of all nodes are slow.
//! * Links: the age of the latest message that a quorum has answered (`quorum_contact`), minus one heartbeat interval.
//! * Event loop: the delay of the node's own timer.
//!
//! A slow disk needs special care, because the election that follows a transfer must write to the voters' disks. If
//! they are slow too, the election takes long, and no session can be renewed meanwhile. So the leader first wants proof
//! that the other disks work: a quorum must have quickly committed entries that its own disk still lacks.
//!
//! That proof may never come if the leader has no link to some of the voters, because it may then need its own disk for
//! every commit. So once its disk has hung for a long time, it transfers without the proof, in case the target reaches
//! more voters. It still stays if the voters that it does reach show that no quorum has working disks.
//!
//! # Invariants
//!
//! * A short problem has no effect. A sign must be bad for a while, and it must become clearly good before a new
//!   problem is counted.
//! * Transfers for this reason are rare, so that two slow nodes do not pass the leadership back and forth.
//! * The transfer target has answered recently and holds the whole log. If the leader's disk is the problem, the target
//!   holds entries that this disk lacks. If there is no such node, the leader keeps its role.

use std::time::Duration;

use crate::mutants;
use crate::profile::Profile;
use crate::types::Nanos;

use super::progress::FollowerProgress;
use super::{Consensus, Effect, HandOverCause, Symptom};

/// The recent health of a leader.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct LeaderHealth {
    /// The time since which the worst sign is bad.
    bad_since: Option<Nanos>,
    /// The time of the last transfer because of bad health.
    last_transfer_at: Option<Nanos>,
    /// The last delay of the timer, and the time of its measurement.
    lag: Option<(Nanos, Duration)>,
    /// The duration of the last commit that the followers' disks completed without the leader's disk, measured from the
    /// creation of its oldest entry. It shows how fast the other disks are.
    pub(super) commit_time: Duration,
    /// The duration of the last commit, with or without the leader's disk.
    pub(super) last_commit_time: Duration,
}

impl LeaderHealth {
    /// Forgets the measurements, but not the time of the last transfer.
    pub(super) fn reset(&mut self) {
        (self.bad_since, self.lag) = (None, None);
    }

    /// Notes a delay of the timer.
    pub(super) fn note_lag(&mut self, now: Nanos, span: Duration) {
        self.lag = Some((now, span));
    }

    /// Notes the worst sign. Returns true if it has been bad for long enough to start a transfer now.
    fn judge(&mut self, now: Nanos, worst: Duration, profile: &Profile) -> bool {
        // A sign is bad from this threshold on, and good again only below half of it. It must stay bad for as long as
        // the threshold.
        let threshold = profile.election_timeout / 4;
        if worst < threshold / 2 {
            self.bad_since = None;
        } else if worst >= threshold {
            self.bad_since.get_or_insert(now);
        }
        let is_slow = self.bad_since.is_some_and(|since| now >= since + threshold);
        is_slow && self.last_transfer_at.is_none_or(|at| now >= at + profile.election_timeout * TRANSFER_PAUSE_TIMEOUTS)
    }

    /// Returns the recent delay of the timer. A single delay is forgotten before it could cause a transfer.
    fn recent_lag(&self, now: Nanos, profile: &Profile) -> Duration {
        let recent = self.lag.filter(|(at, _)| now < *at + profile.election_timeout / 4);
        recent.map_or(Duration::ZERO, |(_, span)| span)
    }
}

impl Consensus {
    /// Starts a leadership transfer if this leader is slow and another node can take over. Called with every heartbeat.
    pub(super) fn check_health(&mut self, effects: &mut Vec<Effect>) {
        let profile = self.profile;

        // Measure the three signs, and judge the worst one.
        let disk_timeouts = if mutants::is_on(mutants::Bug::SlowDiskDeposes) { 0 } else { DISK_TIMEOUTS };
        let disk = self.pending_for().saturating_sub(profile.election_timeout * disk_timeouts);
        let links = self.now.since(self.quorum_contact()).saturating_sub(profile.heartbeat);
        let timer = self.health.recent_lag(self.now, &profile);
        let signs = [(disk, Symptom::Disk), (links, Symptom::Links), (timer, Symptom::Timer)];
        let (worst, symptom) = signs.into_iter().max_by_key(|(span, _)| *span).expect("there are three");
        // `may_hand_over` is false while an earlier transfer is unfinished.
        if !self.health.judge(self.now, worst, &profile) || !self.may_hand_over() {
            return;
        }

        // Three positions in the leader's log: its end, the end of the part on its own disk, and the last committed
        // entry. A follower's `matched` is the end of the part that is on that follower's disk.
        let (last, durable, commit) = (self.log.last().index, self.log.durable(), self.commit.index);
        // An election takes three disk syncs, during which no session is renewed. So the leader starts one only if the
        // other disks are fast, or if its own disk has hung for so long that it must give up its role anyway.
        let is_quorum_fast =
            self.health.commit_time <= profile.election_timeout / 2 || mutants::is_on(mutants::Bug::LeavesSlowQuorum);
        let is_disk_hung = self.pending_for() >= profile.election_timeout * HUNG_DISK_TIMEOUTS;
        let others_commit_alone = commit > durable;
        let can_elect = (is_quorum_fast && others_commit_alone) || (is_disk_hung && self.may_others_form_quorum());

        // The symptom decides which followers may take over, and which delay is reported as the cause.
        let (may_take_over, delay): (&dyn Fn(&FollowerProgress) -> bool, _) = match symptom {
            // The target needs a disk that works, and so do its voters: they hold entries that this disk lacks.
            Symptom::Disk => (&|peer| can_elect && peer.matched > durable, self.pending_for()),
            Symptom::Links | Symptom::Timer => (&|peer| peer.matched == last, worst),
        };
        if let Some(transfer_target) = self.transfer_target_among(may_take_over) {
            self.health.last_transfer_at = Some(self.now);
            self.begin_transfer(transfer_target, HandOverCause::Slow(symptom, delay), effects);
        }
    }

    /// Returns true if a quorum with working disks may exist without this leader. A voter counts if it holds entries
    /// that the leader's disk lacks, or if it is silent, because only its link to the leader may be broken.
    fn may_others_form_quorum(&self) -> bool {
        let (durable, timeout) = (self.log.durable(), self.profile.election_timeout);
        let may_work = |peer: &FollowerProgress| peer.matched > durable || !peer.was_heard(self.now, timeout);
        // A commit beyond the leader's disk proves that such a quorum exists. Otherwise each voter that may work counts
        // as 1 and the leader as 0, and `reached` returns the greatest value that a quorum has.
        self.commit.index > durable || self.reached(0, |peer| u64::from(may_work(peer))) == 1
    }
}

/// The time in election timeouts for which a leader's disk may be silent without being a sign of bad health.
const DISK_TIMEOUTS: u32 = 4;

/// The time in election timeouts after which a leader with a silent disk transfers its leadership even if the other
/// disks are slow, or if it reaches too few of them to commit.
const HUNG_DISK_TIMEOUTS: u32 = 40;

/// The least time between two transfers for bad health, in election timeouts.
const TRANSFER_PAUSE_TIMEOUTS: u32 = 10;

#[cfg(test)]
mod tests {
    use super::*;

    const BAD: Duration = Duration::from_millis(125);
    const MIDDLING: Duration = Duration::from_millis(100);
    const GOOD: Duration = Duration::from_millis(20);

    fn at(ms: u64) -> Nanos {
        Nanos(ms * 1_000_000)
    }

    /// Judges the signs in order, 50 ms apart. Returns the position of the first one that causes a transfer.
    fn judged(signs: &[Duration]) -> Option<usize> {
        let mut health = LeaderHealth::default();
        signs.iter().enumerate().position(|(place, sign)| health.judge(at(place as u64 * 50), *sign, &Profile::LAN))
    }

    #[test]
    fn what_is_bad_for_a_while_is_sick() {
        assert_eq!(judged(&[GOOD, BAD, BAD, BAD, BAD, BAD]), Some(4));
    }

    #[test]
    fn a_bad_moment_is_forgotten_when_it_is_clearly_good_again() {
        assert_eq!(judged(&[BAD, BAD, GOOD, BAD, BAD, GOOD, BAD, BAD]), None);
        assert_eq!(judged(&[BAD, MIDDLING, MIDDLING, MIDDLING]), Some(3));
        assert_eq!(judged(&[MIDDLING; 20]), None);
    }

    #[test]
    fn the_next_try_waits() {
        let mut health = LeaderHealth { last_transfer_at: Some(at(0)), ..LeaderHealth::default() };
        let tries: Vec<u64> = (1..200).filter(|beat| health.judge(at(beat * 50), BAD, &Profile::LAN)).collect();
        assert_eq!(tries[0], 100);
    }

    #[test]
    fn old_lateness_does_not_count() {
        let mut health = LeaderHealth::default();
        health.note_lag(at(100), BAD);
        assert_eq!(health.recent_lag(at(224), &Profile::LAN), BAD);
        assert_eq!(health.recent_lag(at(225), &Profile::LAN), Duration::ZERO);
    }
}
