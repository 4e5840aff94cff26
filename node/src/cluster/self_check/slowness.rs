//! The check for a slow or hung disk, and for a process that gets too little CPU time.
//!
//! A node with a slow disk or a throttled process still responds, but delays the cluster. So the node checks itself
//! periodically, and each *check* looks at two delays: how long the store's last *commit*, a write with its fsync, has
//! taken, and how late the timer of the check has fired. A delay is reported only if most of the recent checks have
//! found one, so that a single spike raises no alarm.

use std::time::Duration;

use tenure_actors::store::CommitTimes;
use tenure_protocol::Profile;

use super::with_hysteresis;
use crate::cluster::symptoms::SlowDisk;

/// The state between two checks.
pub(super) struct SlownessCheck {
    /// The delay of a timer from which it counts as late.
    late_from: Duration,
    commits: Delays,
    timers: Delays,
    /// The commit times that the previous check saw.
    times: CommitTimes,
    /// The number of checks in a row that have found the same commit in progress.
    stuck_checks: u32,
    /// The number of checks in a row that have found the store idle.
    idle_checks: u32,
    needs_commit: bool,
}

/// The delays that the last [`WINDOW`] checks have found.
#[derive(Default)]
struct Delays {
    /// The newest one is last. `None` stands for a check without a delay.
    recent: [Option<Duration>; WINDOW],
    reported_ms: Option<u32>,
}

impl SlownessCheck {
    pub(super) fn new(profile: &Profile) -> Self {
        Self {
            late_from: (profile.election_timeout * 2 / 5).max(LATE_MIN),
            commits: Delays::default(),
            timers: Delays::default(),
            times: CommitTimes::default(),
            stuck_checks: 0,
            idle_checks: 0,
            needs_commit: false,
        }
    }

    /// Records the commit times, and the delay of the timer of this check. Returns the state of the disk, and the delay
    /// of the timers in milliseconds, each only if it is a symptom.
    pub(super) fn update(&mut self, times: CommitTimes, lateness: Duration) -> (Option<SlowDisk>, Option<u32>) {
        // `times` has the number of `finished` commits, the duration of the `last` one, and the age of the `pending`
        // one. If no commit has finished since the previous check, the store is either stuck or idle.
        let has_finished = std::mem::replace(&mut self.times, times).finished != times.finished;
        self.stuck_checks =
            if times.pending.is_some() && !has_finished { self.stuck_checks.saturating_add(1) } else { 0 };
        self.idle_checks =
            if times.pending.is_none() && !has_finished { self.idle_checks.saturating_add(1) } else { 0 };

        let is_late = lateness >= self.late_from;
        let commit = times.last.max(times.pending.unwrap_or_default());
        // A pause of the process also prolongs its commits, so the disk is not blamed if the timer was late.
        let is_slow = commit >= SLOW_FROM && !is_late;
        self.needs_commit = is_slow && !has_finished && times.pending.is_none();

        let slow = self.commits.update(is_slow.then_some(commit)).map(SlowDisk::Takes);
        let disk = if self.stuck_checks >= HUNG_CHECKS { Some(SlowDisk::Hangs) } else { slow };
        (disk, self.timers.update(is_late.then_some(lateness)))
    }

    /// Returns true if the last commit was slow and the store is idle. Only another commit shows if the disk still is.
    pub(super) fn needs_commit(&self) -> bool {
        self.needs_commit
    }

    /// Returns true if the store has been idle for so long that its disk may hang unnoticed.
    pub(super) fn needs_probe(&self) -> bool {
        self.idle_checks >= IDLE_CHECKS
    }

    /// Returns true if the disk has hung for so long that the node should take no tasks that run programs.
    pub(super) fn stops_commands(&self) -> bool {
        self.stuck_checks >= NO_COMMANDS_CHECKS
    }
}

impl Delays {
    /// Records the result of a check. Returns the median delay in milliseconds if enough recent checks have found a
    /// delay.
    fn update(&mut self, delay: Option<Duration>) -> Option<u32> {
        self.recent.rotate_left(1);
        self.recent[WINDOW - 1] = delay;
        let mut delays: Vec<Duration> = self.recent.iter().flatten().copied().collect();
        delays.sort_unstable();
        let needed = if self.reported_ms.is_some() { KEPT_FROM } else { REPORTED_FROM };
        self.reported_ms = (delays.len() >= needed).then(|| {
            let median = u32::try_from(delays[delays.len() / 2].as_millis()).unwrap_or(u32::MAX);
            // Gossip spreads this value, so it should change rarely. It is rounded down to a multiple of 50 ms, and
            // `with_hysteresis` keeps the earlier value if the new one is close to it.
            with_hysteresis(self.reported_ms, median / 50 * 50)
        });
        self.reported_ms
    }
}

/// The number of recent checks that are considered.
const WINDOW: usize = 12;

/// The number of those checks that must have found a delay to raise an alarm, and to keep it.
const REPORTED_FROM: usize = 9;
const KEPT_FROM: usize = 5;

/// The duration from which a commit is slow. A write may wait for two commits, and healthy disks take milliseconds.
const SLOW_FROM: Duration = Duration::from_millis(250);

/// The number of checks after which a commit that is still in progress hangs.
const HUNG_CHECKS: u32 = 5;

/// The number of checks after which a commit that is still in progress stops new commands. A commit may need several
/// fsyncs, and disks that are only slow must not stop the work.
const NO_COMMANDS_CHECKS: u32 = 10;

/// The number of checks after which an idle store makes an empty commit.
const IDLE_CHECKS: u32 = 5;

/// The smallest delay that counts as late in any profile. A machine that is only busy stays below it.
const LATE_MIN: Duration = Duration::from_millis(200);

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the findings of checks that each see a new commit. The pairs are its duration and the timer's delay.
    fn findings(checks: impl IntoIterator<Item = (u64, u64)>) -> Vec<(Option<SlowDisk>, Option<u32>)> {
        let mut check = SlownessCheck::new(&Profile::LAN);
        let step = |(finished, (commit_ms, late_ms))| {
            let times = CommitTimes { finished, last: Duration::from_millis(commit_ms), pending: None };
            check.update(times, Duration::from_millis(late_ms))
        };
        (1..).zip(checks).map(step).collect()
    }

    #[test]
    fn a_slow_disk_is_reported_with_a_steady_figure_until_it_recovers() {
        let found = findings((0..20).map(|check| (700 + check * 9, 1)).chain([(2, 1); 8]));
        assert_eq!((found[7], found[27]), ((None, None), (None, None)));
        assert!(found[8..27].iter().all(|found| *found == (Some(SlowDisk::Takes(700)), None)), "{found:?}");
    }

    #[test]
    fn occasional_delays_are_not_reported() {
        let found = findings([(900, 0), (2, 900), (900, 50), (240, 190)].into_iter().cycle().take(100));
        assert!(found.iter().all(|found| *found == (None, None)), "{found:?}");
    }

    #[test]
    fn a_throttled_process_is_not_taken_for_a_slow_disk() {
        assert_eq!(findings([(400, 300); 20])[19], (None, Some(300)));
    }

    #[test]
    fn a_commit_hangs_after_five_checks() {
        let mut check = SlownessCheck::new(&Profile::LAN);
        let times = CommitTimes { pending: Some(Duration::from_mins(1)), ..CommitTimes::default() };
        let found = [(); 5].map(|()| check.update(times, Duration::ZERO).0);
        assert_eq!(found, [None, None, None, None, Some(SlowDisk::Hangs)]);
        assert!(!check.needs_commit());
    }

    #[test]
    fn only_an_idle_store_whose_last_commit_was_slow_needs_another_one() {
        let mut check = SlownessCheck::new(&Profile::LAN);
        let needs = [(1, 700), (1, 700), (2, 3), (2, 3)].map(|(finished, ms)| {
            check.update(CommitTimes { finished, last: Duration::from_millis(ms), pending: None }, Duration::ZERO);
            check.needs_commit()
        });
        assert_eq!(needs, [false, true, false, false]);
    }
}
