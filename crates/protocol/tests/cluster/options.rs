//! The settings of a run, drawn from the seed. Every run has its own mix of faults, because a fixed mix could hide some
//! bugs.
//!
//! # Invariants
//!
//! * All settings follow from the seed alone.

use tenure_protocol::replica::Compaction;
use tenure_protocol::version::Version;
use tenure_state::dice::Dice;

use crate::files::FileLoad;
use crate::hosting::ActorLoad;
use crate::load::{Backlog, SlowDisks, Starvation};

/// One millisecond.
pub const MS: u64 = 1_000_000;

/// One second.
pub const SECOND: u64 = 1_000 * MS;

/// A fault: another node is started at the address of an existing one. The old node keeps its data and still runs,
/// perhaps after a pause or a disconnection.
#[derive(Clone, Copy, Debug)]
pub struct Replacement {
    /// The node that is replaced.
    pub at: usize,
    /// The time of the replacement.
    pub when: u64,
    /// Duration of a pause of the old node.
    pub pause: u64,
    /// True if the old node is disconnected at first.
    pub is_cut: bool,
}

/// The settings of one run. Times are in nanoseconds, and rates are in parts per thousand unless a comment says
/// otherwise.
#[derive(Clone, Debug)]
pub struct Options {
    /// Number of nodes. All are in the join list.
    pub nodes: usize,
    /// The wanted number of voters. `None` means as many as possible.
    pub voters: Option<u8>,
    /// Number of clients outside the cluster.
    pub outside: usize,
    /// Lost messages, of those that may be lost.
    pub loss: u64,
    /// Repeated messages, of those that may be repeated.
    pub twice: u64,
    /// Minimum and maximum of the usual message delay.
    pub delay: (u64, u64),
    /// Messages with a long delay.
    pub slow: u64,
    /// Maximum of the long message delay.
    pub slow_delay: u64,
    /// Messages of masters and workers that find a full send window.
    pub busy: u64,
    /// Results that find a full send window, whose link then always reports that it has room again.
    pub refused_results: u64,
    /// Inputs between parts of a node that take longer.
    pub slow_hop: u64,
    /// Maximum delay of these inputs.
    pub slow_hop_delay: u64,
    /// Syncs that take longer.
    pub slow_sync: u64,
    /// Maximum duration of these syncs.
    pub slow_sync_delay: u64,
    /// Time between two strikes. At a strike, random faults begin.
    pub strike: u64,
    /// At a strike, for every node that is up: it crashes.
    pub crash: u64,
    /// At a strike: all nodes crash together.
    pub crash_all: u64,
    /// At a strike, for every node: it is paused.
    pub pause: u64,
    /// At a strike: links are cut.
    pub cut: u64,
    /// At a strike: cut links heal.
    pub heal: u64,
    /// At a strike, for every node: it is asked to drain, and stops when it has.
    pub leave: u64,
    /// At a strike: one node is told that a live one is dead, or suspected.
    pub false_evidence: u64,
    /// At a strike, for every node: its next sync fails, and it stops.
    pub disk_fails: u64,
    /// At a strike, for every node: its disk takes up to half a second for every sync, for some seconds.
    pub slow_disk: u64,
    /// At a strike, for every node: it loses its disk, if the cluster tolerates the loss.
    pub disk_loss: u64,
    /// Time after which a silent voter is replaced.
    pub replace_after: u64,
    /// True if a spare node never votes, and the nodes have zones.
    pub has_spot_node: bool,
    /// Calls that change the roster.
    pub roster: u64,
    /// Calls that open and end sessions.
    pub sessions: u64,
    /// Calls about rights and counters.
    pub rights: u64,
    /// A node that loses its disk while the cluster is created, and the time of the loss.
    pub lost_at_founding: Option<(usize, u64)>,
    /// A node that is replaced at its address while the cluster is created.
    pub replaced_at_founding: Option<Replacement>,
    /// A node that is started with the first two places of the join list exchanged.
    pub exchanges_list: Option<usize>,
    /// Maximum delay of the messages that create the cluster.
    pub slow_founding: u64,
    /// Starts after which the node's clock shows another time. Only the rate of a clock may matter.
    pub reboot: u64,
    /// At a strike: the leader is asked to transfer its leadership, to a certain node or to any.
    pub transfer: u64,
    /// True if the clock rates keep their bound. Otherwise nothing that depends on clocks is checked (F26).
    pub is_clock_bound_kept: bool,
    /// Lowest and highest clock rate, in parts per million.
    pub rates: (u64, u64),
    /// Average time between two calls of a client.
    pub pace: u64,
    /// Maximum number of tasks in one submission.
    pub batch: u64,
    /// Number of keys.
    pub keys: u64,
    /// Tasks with at-most-once delivery.
    pub at_most_once: u64,
    /// Handlers that fail, that are slow, and that hang.
    pub handlers: [u64; 3],
    /// Possible time limits of an attempt, in milliseconds.
    pub limits: [u64; 2],
    /// Number of attempts that a node runs at the same time.
    pub slots: u32,
    /// The thresholds for snapshots. They are low, so that every run has some.
    pub compaction: Compaction,
    /// Maximum duration of an operation on a snapshot.
    pub slow_image: u64,
    /// The newest cluster version that the builds speak at the beginning.
    pub speaks: Version,
    /// The version of the log with which the voters begin, if an earlier release has written one.
    pub old_log: Option<Version>,
    /// At a strike: an operator starts another build on one node.
    pub upgrade: u64,
    /// Disks that are slow for long.
    pub slow_disks: Option<SlowDisks>,
    /// True if they are the only fault. No new epoch may begin then.
    pub has_only_slow_disks: bool,
    /// Nodes that rarely get the CPU.
    pub starvation: Option<Starvation>,
    /// Submissions of more tasks than the workers take.
    pub backlog: Option<Backlog>,
    /// Calls about tasks that wait for a time, for others or for limits, about schedules, and orders of operators. With
    /// them, handlers also add undo records.
    pub plans: u64,
    /// The number of external workers.
    pub programs: usize,
    /// Welcomes of the master before which a handler begins or ceases to wait, and attempts that a program polls for
    /// too late.
    pub offers: u64,
    /// True if crowds of further nodes come and go.
    pub has_crowds: bool,
    /// True if clients use named jobs.
    pub has_jobs: bool,
    /// True if submitters, workers and attempts make choices about retries.
    pub has_policies: bool,
    /// True if programs are fast and prefetch, and get bursts of tasks.
    pub has_prefetch: bool,
    /// True if workers offer resources, and tasks ask for them.
    pub has_resources: bool,
    /// The number of further GPUs of each external worker.
    pub spare_gpus: u64,
    /// True if nodes run commands, which run until they are stopped.
    pub has_commands: bool,
    /// True if the handlers of nodes return no effects, so that their results refill their slots.
    pub has_plain_results: bool,
    /// The number of ZooKeeper's clients that make random requests. Without it, the nodes have no gateway.
    pub zookeeper: Option<usize>,
    /// The load on shards, a singleton and durable actors. Without it, the run has none of them.
    pub actors: Option<ActorLoad>,
    /// Attempts of workflows whose code cannot read their steps. Without it, the run has no workflows.
    pub workflows: Option<u64>,
    /// The cost above which an errand applies an entry. Without it, the replicas apply all entries themselves.
    pub heavy: Option<usize>,
    /// True if every finished task is archived.
    pub has_archive: bool,
    /// The faults of files. Without it, attempts write no files.
    pub files: Option<FileLoad>,
    /// Maximum duration of the few errands that take long.
    pub slow_errand: u64,
    /// The end of the faults.
    pub faults: u64,
    /// The end of the run.
    pub end: u64,
}

impl Options {
    /// Returns settings without faults.
    pub fn calm(nodes: usize) -> Self {
        Self {
            nodes,
            voters: None,
            outside: 1,
            loss: 0,
            twice: 0,
            delay: (MS / 20, MS / 2),
            slow: 0,
            slow_delay: MS,
            busy: 0,
            refused_results: 0,
            slow_hop: 0,
            slow_hop_delay: MS,
            slow_sync: 0,
            slow_sync_delay: 2 * MS,
            strike: 100 * MS,
            crash: 0,
            crash_all: 0,
            pause: 0,
            cut: 0,
            heal: 0,
            leave: 0,
            false_evidence: 0,
            disk_fails: 0,
            slow_disk: 0,
            disk_loss: 0,
            replace_after: 300 * SECOND,
            has_spot_node: false,
            roster: 0,
            sessions: 0,
            rights: 250,
            lost_at_founding: None,
            replaced_at_founding: None,
            exchanges_list: None,
            slow_founding: 0,
            reboot: 0,
            transfer: 0,
            is_clock_bound_kept: true,
            rates: (1_000_000, 1_000_000),
            pace: 200 * MS,
            batch: 4,
            keys: 3,
            at_most_once: 300,
            handlers: [100, 50, 20],
            limits: [700, 2_000],
            slots: 4,
            compaction: Compaction { entries: 50, bytes: 1 << 20, trailing: 10 },
            slow_image: 5 * MS,
            old_log: None,
            speaks: Version::NEWEST,
            upgrade: 0,
            slow_disks: None,
            has_only_slow_disks: false,
            starvation: None,
            backlog: None,
            plans: 0,
            programs: 0,
            offers: 0,
            has_crowds: false,
            has_jobs: false,
            has_policies: false,
            has_prefetch: false,
            has_resources: false,
            spare_gpus: 0,
            has_commands: false,
            has_plain_results: false,
            zookeeper: None,
            actors: None,
            workflows: None,
            heavy: None,
            has_archive: false,
            files: None,
            slow_errand: MS,
            faults: 10 * SECOND,
            end: 40 * SECOND,
        }
    }

    /// Draws the settings of `seed`.
    pub fn draw(seed: u64) -> Self {
        let mut dice = Dice(seed ^ 0x5eed_0f07_1500_0000);
        let is_clock_bound_kept = !dice.happens(150);
        let half = dice.pick(&[0, 10_000, 45_000]);
        let rates = if is_clock_bound_kept { (1_000_000 - half, 1_000_000 + half) } else { (800_000, 1_250_000) };
        let nodes = dice.pick(&[1, 3, 3, 3, 3, 4, 4, 5]);
        let drawn = Self {
            nodes,
            programs: 1 + seed as usize % 2,
            has_plain_results: seed % 5 == 1,
            voters: dice.pick(&[None, None, Some(3)]),
            outside: dice.between(1, 2) as usize,
            loss: dice.pick(&[0, 0, 20, 100, 300]),
            twice: dice.pick(&[0, 0, 20, 200]),
            delay: dice.pick(&[(MS / 20, MS / 5), (MS / 20, 2 * MS), (MS, 20 * MS)]),
            slow: dice.pick(&[0, 0, 5, 50, 200]),
            slow_delay: dice.pick(&[20, 100, 800]) * MS,
            busy: dice.pick(&[0, 0, 5, 50]),
            slow_hop: dice.pick(&[0, 10, 100]),
            slow_hop_delay: dice.pick(&[1, 10, 80]) * MS,
            slow_sync: dice.pick(&[0, 0, 10, 100]),
            slow_sync_delay: dice.pick(&[20, 200, 1500]) * MS,
            strike: dice.pick(&[50, 100, 400]) * MS,
            crash: dice.pick(&[0, 0, 1, 4, 15]),
            crash_all: dice.pick(&[0, 0, 0, 2]),
            pause: dice.pick(&[0, 0, 1, 5, 15]),
            cut: dice.pick(&[0, 0, 10, 40]),
            heal: dice.pick(&[10, 30, 100]),
            false_evidence: dice.pick(&[0, 0, 10, 100]),
            is_clock_bound_kept,
            rates,
            pace: dice.pick(&[150, 400, 1000, 1500]) * MS,
            batch: dice.pick(&[1, 3, 10]),
            keys: dice.pick(&[1, 3, 6]),
            at_most_once: dice.pick(&[0, 200, 600]),
            handlers: dice.pick(&[[0, 0, 0], [100, 100, 0], [200, 300, 60], [400, 0, 100]]),
            slots: dice.pick(&[1, 3, 8]),
            leave: dice.pick(&[0, 0, 0, 2, 8]),
            disk_fails: dice.pick(&[0, 0, 1, 4]),
            slow_disk: dice.pick(&[0, 0, 2, 10]),
            disk_loss: dice.pick(&[0, 0, 1, 4]),
            replace_after: dice.pick(&[4, 15, 300, 300]) * SECOND,
            has_spot_node: seed % 3 == 2,
            roster: dice.pick(&[0, 0, 5, 30]),
            rights: dice.pick(&[0, 200, 600]),
            lost_at_founding: dice
                .happens(250)
                .then(|| (dice.between(0, nodes as u64 - 1) as usize, dice.between(1, 600) * MS)),
            reboot: dice.pick(&[0, 300]),
            transfer: dice.pick(&[0, 0, 2, 10]),
            compaction: Compaction {
                entries: dice.pick(&[3, 200, 200, 1000, 1000]),
                bytes: dice.pick(&[30_000, 1 << 30, 1 << 30]),
                trailing: dice.pick(&[0, 1, 10, 50]),
            },
            slow_image: dice.pick(&[1, 5, 50, 400]) * MS,
            sessions: dice.pick(&[0, 30, 150]),
            faults: 85 * SECOND,
            end: 120 * SECOND,
            ..Self::calm(nodes)
        };
        drawn
            .draw_beginning(&mut dice)
            .draw_long_attempts(&mut dice)
            .draw_upgrades(&mut dice)
            .draw_loads(seed)
            .draw_plans(seed)
            .draw_old_log(seed)
    }

    /// Draws the settings of `seed` for a run with one main load, which the caller adds. All builds are the newest, and
    /// the other loads are small.
    pub fn draw_with_small_loads(seed: u64) -> Self {
        let drawn = Self::draw(seed);
        Self {
            speaks: Version::NEWEST,
            upgrade: 0,
            backlog: None,
            plans: 0,
            programs: 0,
            sessions: 0,
            rights: 0,
            has_only_slow_disks: false,
            pace: drawn.pace.max(SECOND),
            ..drawn
        }
    }

    /// For some seeds, draws attempts and disconnections that last longer than a session. A disconnected worker must
    /// stop by its own clock (D5).
    fn draw_long_attempts(mut self, dice: &mut Dice) -> Self {
        if self.nodes > 2 && dice.happens(80) {
            (self.handlers, self.limits, self.slots) = ([100, 100, 300], [2_000, 5_000], 8);
            (self.strike, self.cut, self.heal) = (100 * MS, 20, 20);
            (self.crash, self.crash_all) = (dice.pick(&[0, 1]), 0);
        }
        self
    }

    /// Draws the builds that the nodes begin with, and how often an operator starts others.
    fn draw_upgrades(mut self, dice: &mut Dice) -> Self {
        self.speaks = dice.pick(&[Version::FLOOR, Version::FLOOR, Version::NEWEST]);
        self.upgrade = dice.pick(&[2, 5, 20]);
        self
    }

    /// Draws faults for the creation of the cluster, in addition to a lost disk. They are drawn late, so that older
    /// seeds keep the faults that they had.
    fn draw_beginning(mut self, dice: &mut Dice) -> Self {
        let last = self.nodes as u64 - 1;
        if self.nodes > 1 && dice.happens(200) {
            self.replaced_at_founding = Some(Replacement {
                at: if dice.happens(600) { 0 } else { dice.between(0, last) as usize },
                when: dice.between(50, 2_000) * MS,
                pause: dice.pick(&[0, 300, 1_500, 6_000]) * MS,
                is_cut: self.cut > 0 && dice.happens(300),
            });
        }
        if self.nodes > 1 && dice.happens(50) {
            self.exchanges_list = Some(dice.between(0, last) as usize);
        }
        if self.lost_at_founding.is_some() || self.replaced_at_founding.is_some() {
            self.slow_founding = dice.pick(&[0, 300, 1_500, 4_000]) * MS;
        }
        self
    }
}
