//! The targets of all figures, in one table.
//!
//! A *figure* is one number that `tenure bench` measures, such as `kv.write_1.p50`. Its target is the value that it
//! should reach.
//!
//! Most targets are goals for a fast, quiet machine. Only those that every machine must meet decide the exit code.

/// The target of a figure.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Target {
    /// The value should not be greater.
    AtMost(f64),
    /// The value should not be smaller.
    AtLeast(f64),
}

impl Target {
    /// Returns the target of the figure with this name, if it has one.
    pub(super) fn of(name: &str) -> Option<Self> {
        // Tenure shall be at least as fast as ZooKeeper in every row.
        let beside_zookeeper = (name.starts_with("zookeeper.") && name.ends_with(".ratio")).then_some(AtLeast(1.0));
        let listed = TARGETS.iter().find(|(named, _)| *named == name).map(|(_, target)| *target);
        listed.or(beside_zookeeper).or_else(|| Self::of_fleet(name))
    }

    /// Returns a target that holds for every size or phase of `fleet`.
    fn of_fleet(name: &str) -> Option<Self> {
        match name.strip_prefix("fleet.")?.rsplit_once('.')?.1 {
            "connections" => Some(AtMost(20.0)),
            "false_deaths" | "needless_epochs" | "needless_runs" => Some(AtMost(0.0)),
            _ => None,
        }
    }

    /// Returns true if a value meets the target. A value that was not measured (NaN) never does.
    pub(super) fn is_met_by(self, value: f64) -> bool {
        match self {
            Self::AtMost(limit) => value <= limit,
            Self::AtLeast(limit) => value >= limit,
        }
    }

    /// Returns the number of the target.
    pub(super) fn limit(self) -> f64 {
        match self {
            Self::AtMost(limit) | Self::AtLeast(limit) => limit,
        }
    }

    /// Returns the comparison operator that holds between a good value and the target.
    pub(super) fn sign(self) -> &'static str {
        match self {
            Self::AtMost(_) => "<=",
            Self::AtLeast(_) => ">=",
        }
    }
}

/// Returns true if the target of a figure does not depend on the speed, the load or the page size of the machine.
pub(super) fn is_required(name: &str) -> bool {
    matches!(name, "failover.netns.minority_acks" | "failover.netns.lost_acks" | "actors.rolling_restart.failed")
}

use Target::{AtLeast, AtMost};

/// All targets. Times are in milliseconds, or in microseconds for decisions, rates per second, memory in MiB, and CPU
/// time in percent of one CPU.
const TARGETS: [(&str, Target); 80] = [
    ("kv.write_1.p50", AtMost(0.5)),
    ("kv.write_128.per_s", AtLeast(20_000.0)),
    ("kv.write_512.per_s", AtLeast(30_000.0)),
    ("kv.read_lin_1.p50", AtMost(0.15)),
    ("kv.read_lin_128.per_s", AtLeast(50_000.0)),
    ("tasks.1.p50", AtMost(1.4)),
    ("tasks.256.per_s", AtLeast(10_000.0)),
    ("failover.master_killed.median", AtMost(150.0)),
    ("failover.master_killed.max", AtMost(1000.0)),
    ("failover.master_paused.median", AtMost(900.0)),
    ("failover.master_paused.max", AtMost(1500.0)),
    ("failover.graceful.median", AtMost(30.0)),
    ("failover.graceful.max", AtMost(150.0)),
    ("failover.worker_killed.median", AtMost(10.0)),
    ("failover.worker_killed.max", AtMost(500.0)),
    ("failover.both_killed.median", AtMost(1000.0)),
    ("failover.both_killed.max", AtMost(2000.0)),
    ("failover.master_killed_task.median", AtMost(200.0)),
    ("failover.netns.killed.median", AtMost(800.0)),
    ("failover.netns.killed.max", AtMost(1500.0)),
    ("failover.netns.frozen.median", AtMost(1000.0)),
    ("failover.netns.frozen.max", AtMost(2500.0)),
    ("failover.netns.cut_off.median", AtMost(1000.0)),
    ("failover.netns.cut_off.max", AtMost(2500.0)),
    ("failover.netns.deaf.median", AtMost(1000.0)),
    ("failover.netns.deaf.max", AtMost(2500.0)),
    ("failover.netns.mute.median", AtMost(1000.0)),
    ("failover.netns.mute.max", AtMost(2500.0)),
    ("failover.netns.all_killed.median", AtMost(1500.0)),
    ("failover.netns.all_killed.max", AtMost(2500.0)),
    ("failover.netns.quorum_regained.median", AtMost(1000.0)),
    ("failover.netns.quorum_regained.max", AtMost(2000.0)),
    ("failover.netns.minority_acks", AtMost(0.0)),
    ("failover.netns.lost_acks", AtMost(0.0)),
    ("failover.netns.healed.median", AtMost(1000.0)),
    ("failover.netns.healed.max", AtMost(2000.0)),
    ("failover.netns.healed_epochs", AtMost(0.0)),
    ("failover.netns.bridge.longest_gap", AtMost(300.0)),
    ("failover.netns.bridge.leader_changes", AtMost(1.0)),
    ("failover.netns.ring.longest_gap", AtMost(300.0)),
    ("failover.netns.ring.leader_changes", AtMost(1.0)),
    ("failover.netns.loss_5.rate_share", AtLeast(70.0)),
    ("failover.netns.loss_5.leader_changes", AtMost(1.0)),
    ("failover.netns.loss_10.rate_share", AtLeast(30.0)),
    ("failover.netns.loss_10.leader_changes", AtMost(1.0)),
    ("failover.netns.loss_20.rate_share", AtLeast(5.0)),
    ("failover.netns.loss_20.leader_changes", AtMost(1.0)),
    ("node.start_to_first_write.median", AtMost(400.0)),
    ("node.rss_own_idle", AtMost(20.0)),
    ("node.cpu_idle", AtMost(1.0)),
    ("watch.write_to_notify.p50", AtMost(0.8)),
    ("session.holder_killed.median", AtMost(100.0)),
    ("lock.handover.holder_killed.median", AtMost(100.0)),
    // The time to live of 2 s, plus a tenth of it.
    ("lock.handover.holder_frozen.max", AtMost(2200.0)),
    ("actors.call_1.p50.ratio", AtMost(2.0)),
    ("actors.many_128.per_s.ratio", AtLeast(0.8)),
    ("actors.one_128.per_s.ratio", AtLeast(0.7)),
    ("actors.host_killed.median", AtMost(50.0)),
    ("actors.master_killed.median", AtMost(250.0)),
    ("actors.rolling_restart.failed", AtMost(0.0)),
    ("actors.rolling_restart.slowest", AtMost(250.0)),
    // In bytes.
    ("actors.rss_each", AtMost(1024.0)),
    ("backlog.rss", AtMost(600.0)),
    ("backlog.master_killed_task.ratio", AtMost(3.0)),
    ("backlog.restart.median", AtMost(5000.0)),
    ("decisions.p50", AtMost(50.0)),
    ("decisions.sizes.ratio", AtMost(3.0)),
    // Encryption may cost 15 %.
    ("secure.kv.write_1.p50.ratio", AtMost(1.15)),
    ("secure.kv.write_128.per_s.ratio", AtLeast(0.85)),
    ("secure.tasks.256.per_s.ratio", AtLeast(0.85)),
    ("strangers.write.p50.ratio", AtMost(2.0)),
    ("strangers.write.p99.ratio", AtMost(2.0)),
    ("strangers.epochs", AtMost(0.0)),
    ("strangers.rss_growth", AtMost(32.0)),
    ("strangers.closed.max", AtMost(5000.0)),
    ("strangers.rejoin.median", AtMost(1000.0)),
    ("fleet.join.cpu.ratio", AtMost(2.0)),
    ("fleet.placement.ratio", AtMost(1.3)),
    ("fleet.churn.ratio", AtMost(1.3)),
    ("fleet.failover.ratio", AtMost(1.5)),
];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_was_not_measured_meets_no_target() {
        assert!(TARGETS.iter().all(|(_, target)| !target.is_met_by(f64::NAN)));
    }

    #[test]
    fn a_target_says_in_which_direction_it_lies() {
        assert!(AtLeast(10.0).is_met_by(11.0) && !AtLeast(10.0).is_met_by(9.0));
        assert!(AtMost(10.0).is_met_by(9.0) && !AtMost(10.0).is_met_by(11.0));
        assert_eq!(Target::of("kv.write_1.p50"), Some(AtMost(0.5)));
        assert_eq!(Target::of("kv.write_1.p99"), None);
    }
}
