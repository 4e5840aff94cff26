//! Programs that prefetch: bursts of short tasks, and the check of the attempts that wait at a node.

use std::time::Duration;

use tenure_protocol::client::CallWork;
use tenure_protocol::worker::{Address, HandoutInput, PREFETCH_WAIT};
use tenure_protocol::{Epoch, Fence};
use tenure_state::{Delivery, TaskSpec};

use super::World;
use super::programs::{Relayed, SLOTS};
use crate::calls::work::value;
use crate::checks::check::Verdict;
use crate::host::KINDS;
use crate::options::{MS, Options, SECOND};

impl Options {
    /// Draws the settings of `seed` with programs that prefetch, if it has programs.
    pub fn draw_with_prefetch(seed: u64) -> Self {
        let drawn = Self::draw_with_offers(seed);
        Self { has_prefetch: drawn.programs > 0, offers: u64::from(seed.is_multiple_of(3)) * 5, ..drawn }
    }
}

impl World {
    /// Draws a burst of short tasks for the programs. Slow ones or at-most-once ones may be among them.
    pub(super) fn draw_short_tasks(&mut self, at: usize, is_full: bool) -> Option<(u64, CallWork, Duration)> {
        if !self.options.has_prefetch || is_full || !self.dice.happens(100) {
            return None;
        }
        let (kind, delivery) = self.dice.pick(&[
            (KINDS[0], Delivery::AtLeastOnce),
            (KINDS[2], Delivery::AtLeastOnce),
            (KINDS[0], Delivery::AtMostOnce),
        ]);
        Some(self.history.submission((at, self.time), |call| {
            let mut specs = short_tasks(call);
            for spec in &mut specs[50..54] {
                (spec.kind, spec.delivery) = (kind.to_owned(), delivery);
            }
            specs
        }))
    }

    /// Runs a burst of short tasks, which a script does not show. Right after it, the program prefetches.
    pub fn warm_up(&mut self, client: usize) -> Verdict {
        self.options.has_prefetch = true;
        let seen = self.seen.replace(Vec::new());
        self.run_until(self.time + SECOND)?;
        let (call, work, timeout) = self.history.submission((client, self.time), short_tasks);
        self.call(client, call, work, timeout);
        let is_warm = self.run_while(self.time + SECOND, |world| {
            let oracle = &world.check.oracle;
            oracle.unfinished == 0 && oracle.state.master_view(Epoch(0)).nodes.iter().any(|it| it.offer.prefetch > 0)
        })?;
        // Repeated results are still in flight.
        self.run_until(self.time + 10 * MS)?;
        self.seen = seen;
        if is_warm { Ok(()) } else { Err("D43 a fast program does not prefetch".into()) }
    }

    /// Returns true if a program that prefetches runs as many attempts as it has slots.
    pub(super) fn lacks_slot(&self, at: usize, address: Address) -> bool {
        let host = &self.hosts[at];
        let running = host.relayed.iter().filter(|(_, it)| it.address == address && it.is_running());
        self.options.has_prefetch
            && running.filter(|(fence, _)| !host.lenders.contains_key(fence)).count() >= SLOTS as usize
    }

    /// Hands back the attempts up to a fence that a program has not fetched.
    pub(super) fn recall(&mut self, at: usize, address: Address, through: Fence) {
        let own =
            self.hosts[at].relayed.range(..=through).filter(|(_, it)| it.address == address && it.handout.is_queued());
        for fence in own.map(|(&fence, _)| fence).collect::<Vec<_>>() {
            self.step_handout(at, fence, HandoutInput::Abandoned);
        }
    }

    /// Checks that no attempt has waited for a slot for long, and no at-most-once attempt at all.
    pub(super) fn check_prefetched(&mut self) {
        // The clock of a node may be slow.
        let longest = 2 * PREFETCH_WAIT.as_nanos() as u64;
        // An attempt may also wait for a slot that was lent until a moment ago.
        let wrong = self.hosts.iter().filter(|host| self.options.has_prefetch && !host.has_lent).find_map(|host| {
            let is_wrong = |it: &&Relayed| {
                let is_late = |at: u64| it.handout.is_queued() && at.max(host.paused_until) + longest < self.time;
                it.queued_at.is_some_and(|at| is_late(at) || it.run.grant.delivery == Delivery::AtMostOnce)
            };
            host.relayed
                .values()
                .find(is_wrong)
                .map(|it| format!("D43, D44 {} waits at {}", it.run.grant.attempt, host.id))
        });
        self.judge(wrong.map_or(Ok(()), Err));
    }
}

fn short_tasks(call: u64) -> Vec<TaskSpec> {
    let needs = || [("at".to_owned(), "outside".to_owned())].into();
    (0..64).map(|place| TaskSpec { needs: needs(), ..TaskSpec::new(KINDS[0], value(call, place)) }).collect()
}
