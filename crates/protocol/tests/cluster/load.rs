//! Loads that last: slow disks, nodes that rarely get the CPU, and more tasks than the workers take.
//!
//! | load | drawn | checked |
//! |---|---|---|
//! | slow disks | one, several or all, with syncs of up to five election timeouts | without another fault, no new epoch begins, and one slow disk delays no write (R9a) |
//! | starved nodes | one, several or all | all invariants |
//! | backlog | up to 3,000 tasks that no worker serves, purges, small quotas | a purge removes exactly the tasks that it names; a full cluster refuses only tasks |
//!
//! # Invariants
//!
//! * A generator of their own draws the loads. So seeds without a load have the run that their other settings give.

use tenure_protocol::version::Version;
use tenure_state::dice::Dice;

use crate::checks::check::Verdict;
use crate::options::{MS, Options, SECOND};
use crate::world::{Happening, World};

/// Disks that need long for every sync.
#[derive(Clone, Copy, Debug)]
pub struct SlowDisks {
    /// The hosts with such a disk, one bit for each.
    hosts: u64,
    /// Begin and end of the load.
    pub during: (u64, u64),
    /// Minimum and maximum duration of a sync.
    pub sync: (u64, u64),
}

/// Nodes that get the CPU only for short turns, as on a machine with many busy processes.
#[derive(Clone, Copy, Debug)]
pub struct Starvation {
    /// The starved hosts, one bit for each.
    hosts: u64,
    /// Begin and end of the load.
    during: (u64, u64),
    /// Maximum duration of a turn.
    turn: u64,
    /// Maximum time between two turns. All events of that time are handled late.
    wait: u64,
}

/// Clients that submit more tasks than the workers take, and operators who remove them and change the quota.
#[derive(Clone, Copy, Debug)]
pub struct Backlog {
    /// Calls for this purpose, of a thousand.
    pub calls: u64,
    /// Maximum number of tasks in one submission.
    pub burst: u64,
    /// True if the tasks are so large that the cluster becomes full.
    pub fills: bool,
}

impl SlowDisks {
    /// Draws slow disks. Their syncs take at most `longest`.
    fn draw(options: &Options, longest: u64, dice: &mut Dice) -> Self {
        let sync = dice.pick(&[(2, 20), (20, 150), (100, 600), (300, 1_000), (800, 2_500)]);
        let sync = (sync.0 * MS, sync.1 * MS);
        Self {
            hosts: some_hosts(options.nodes, dice),
            during: span(options.faults, dice),
            sync: (sync.0.min(longest / 2), sync.1.min(longest)),
        }
    }

    /// Returns disks that are slow on all hosts and forever.
    pub fn everywhere(sync: (u64, u64)) -> Self {
        Self { hosts: u64::MAX, during: (0, u64::MAX), sync }
    }

    /// Returns true if the disk of this host is slow at this time.
    pub fn has(&self, at: usize, time: u64) -> bool {
        self.hosts >> at & 1 == 1 && (self.during.0..self.during.1).contains(&time)
    }
}

impl Options {
    /// Draws the loads of `seed`. About half of all seeds have none.
    pub fn draw_loads(self, seed: u64) -> Self {
        let mut dice = Dice(seed ^ 0x10ad_10ad_10ad_10ad);
        let dice = &mut dice;
        match dice.between(0, 99) {
            0..8 => Self::draw_slow_disks_alone(dice),
            8..18 => self.with_slow_disks(dice),
            18..28 => self.with_starvation(dice),
            28..42 => self.with_backlog(dice),
            42..48 => self.with_slow_disks(dice).with_starvation(dice).with_backlog(dice),
            _ => self,
        }
    }

    /// Draws a calm cluster whose only fault is slow disks. They begin when it has a leader, which then must stay.
    fn draw_slow_disks_alone(dice: &mut Dice) -> Self {
        let calm = Self {
            delay: dice.pick(&[(MS / 20, MS / 2), (MS, 5 * MS)]),
            pace: dice.pick(&[150, 400]) * MS,
            faults: 50 * SECOND,
            end: 75 * SECOND,
            has_only_slow_disks: true,
            ..Self::calm(dice.pick(&[3, 3, 4, 5]))
        };
        // A batch can wait for two syncs, and from four election timeouts on, the leader may give up its role.
        let mut disks = SlowDisks::draw(&calm, SECOND, dice);
        if dice.happens(400) {
            // One disk that is so slow that a write would show it.
            disks.hosts = 1 << dice.between(0, calm.nodes as u64 - 1);
            disks.sync = dice.pick(&[(100 * MS, 600 * MS), (300 * MS, SECOND)]);
        }
        let during = (disks.during.0.max(8 * SECOND), disks.during.1.max(20 * SECOND));
        Self { slow_disks: Some(SlowDisks { during, ..disks }), ..calm }
    }

    fn with_slow_disks(self, dice: &mut Dice) -> Self {
        Self { slow_disks: Some(SlowDisks::draw(&self, 10 * SECOND, dice)), ..self }
    }

    fn with_starvation(self, dice: &mut Dice) -> Self {
        let starvation = Starvation {
            hosts: some_hosts(self.nodes, dice),
            during: span(self.faults, dice),
            turn: dice.pick(&[1, 5, 20]) * MS,
            wait: dice.pick(&[10, 60, 400]) * MS,
        };
        Self { starvation: Some(starvation), ..self }
    }

    fn with_backlog(self, dice: &mut Dice) -> Self {
        let fills = dice.happens(200);
        let backlog = Backlog { calls: dice.pick(&[30, 100, 300]), burst: dice.pick(&[300, 1_000, 3_000]), fills };
        // Up to half of these clusters are upgraded under their backlog.
        let speaks = if fills || dice.happens(500) { Version::NEWEST } else { self.speaks };
        Self { backlog: Some(backlog), speaks, ..self }
    }
}

impl World {
    /// Schedules the loads.
    pub fn plan_loads(&mut self) {
        if let Some(load) = self.options.starvation {
            for at in (0..self.options.nodes).filter(|at| load.hosts >> at & 1 == 1) {
                self.queue.add(load.during.0, Happening::Starve { at });
            }
        }
        if self.options.has_only_slow_disks
            && let Some(disks) = self.options.slow_disks
        {
            self.history.timed_from = disks.during.0;
        }
    }

    /// Takes the CPU from a node until its next turn.
    pub fn starve(&mut self, at: usize) {
        let Some(load) = self.options.starvation.filter(|load| self.time < load.during.1) else { return };
        let (wait, turn) = (self.dice.between(MS, load.wait), self.dice.between(MS / 10, load.turn));
        self.pause(at, wait);
        self.queue.add(self.time + wait + turn, Happening::Starve { at });
    }

    /// Checks that a single slow disk has delayed no write, if there was no other fault: the other disks are enough
    /// (R9a).
    pub fn one_slow_disk_delays_no_write(&self) -> Verdict {
        let Some(disks) = self.options.slow_disks.filter(|_| self.options.has_only_slow_disks) else { return Ok(()) };
        // A write needs six messages of at most 5 ms and a fast sync. The slow sync takes at least twice the bound.
        let bound = disks.sync.0 / 2;
        if disks.hosts.count_ones() > 1 || bound < 50 * MS || self.history.slowest <= bound {
            return Ok(());
        }
        Err(format!("R9a a write took {} ms because of one slow disk", self.history.slowest / MS))
    }
}

/// Draws one host, several, or all.
fn some_hosts(nodes: usize, dice: &mut Dice) -> u64 {
    let one = 1 << dice.between(0, nodes as u64 - 1);
    let all = (1 << nodes) - 1;
    let several = one | (dice.any() & all);
    dice.pick(&[one, several, all])
}

/// Draws a part of the time with faults, or all of it.
fn span(faults: u64, dice: &mut Dice) -> (u64, u64) {
    let begin = dice.between(0, faults / 2);
    let end = begin + dice.between(2 * SECOND, 30 * SECOND);
    dice.pick(&[(0, faults), (begin, end.min(faults))])
}
