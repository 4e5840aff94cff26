//! The errands of replicas. Their results arrive late, so that every fault can strike during a heavy entry.

use super::*;

impl Options {
    /// Draws the settings of `seed` with a limit that makes many entries heavy. Every third run has ZooKeeper's
    /// clients.
    pub fn draw_with_heavy_entries(seed: u64) -> Self {
        let mut dice = Dice(seed ^ 0x4ea7_4ea7_4ea7_4ea7);
        let drawn = if seed.is_multiple_of(3) { Self::draw_with_zookeeper(seed) } else { Self::draw(seed) };
        Self {
            heavy: Some(dice.pick(&[2, 5, 20])),
            slow_errand: dice.pick(&[50, 700, 4_000]) * MS,
            has_only_slow_disks: false,
            ..drawn
        }
    }
}

impl World {
    /// Tells the replica of a host that has just started which entries are heavy.
    pub(super) fn use_errands(&mut self, at: usize) {
        if let Some(cost) = self.options.heavy
            && let Some(replica) = self.hosts[at].replica_mut()
        {
            replica.offload_above(cost);
        }
    }

    /// Runs the errands of the last step, and schedules their results. A crash loses them.
    pub(super) fn run_errands(&mut self, at: usize) {
        while let Some(errand) = self.hosts[at].replica_mut().and_then(replica::Replica::take_errand) {
            let Some(applied) = errand.run() else { continue };
            let span = self.next_errands.remove(&at).unwrap_or_else(|| self.draw_errand());
            let (run, local) = (self.hosts[at].run, LocalInput::Replica(replica::Input::Applied(applied)));
            self.queue.add(self.time + span, Happening::Input { at, run, local });
        }
    }

    /// Draws the duration of an errand. A long one is a fault, and ends with the other faults.
    fn draw_errand(&mut self) -> u64 {
        let left = self.options.faults.saturating_sub(self.time);
        let longest = if self.dice.happens(20) { self.options.slow_errand.min(left) } else { 0 };
        self.dice.between(MS / 10, longest.max(MS))
    }
}
