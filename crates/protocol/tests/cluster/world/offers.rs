//! Offers that change: handlers that lend their slots, and programs that poll too late.

use tenure_protocol::client::CallWork;
use tenure_protocol::effects::LocalInput;
use tenure_protocol::master::ToWorker;
use tenure_protocol::version::Version;
use tenure_protocol::worker::{Input, Loan, OutsideInput};
use tenure_protocol::{Epoch, Fence};
use tenure_state::dice::Dice;
use tenure_state::{Operation, Parent, TaskDefinition, TaskSpec};

use super::World;
use super::programs::SLOTS;
use crate::calls::work::value;
use crate::checks::check::Verdict;
use crate::host::KINDS;
use crate::options::{MS, Options, SECOND};

impl Options {
    /// Draws the settings of `seed` with offers that change. All builds have external workers.
    pub fn draw_with_offers(seed: u64) -> Self {
        Self {
            offers: Dice(seed ^ 0x0ffe_0ffe_0ffe_0ffe).pick(&[100, 300, 500]),
            speaks: Version::NEWEST,
            upgrade: 0,
            backlog: None,
            has_only_slow_disks: false,
            faults: 40 * SECOND,
            end: 75 * SECOND,
            ..Self::draw(seed)
        }
    }
}

impl World {
    /// Fills the workers with tasks that never end, and lets their offers change in short bursts. After each burst, no
    /// further change and no end of a task repairs what the master has missed (I13).
    pub fn changed_offers_are_used(&mut self, operator: usize) -> Verdict {
        let Options { offers: rate @ 1.., nodes, slots, programs, .. } = self.options else { return Ok(()) };
        let count = nodes as u64 * u64::from(slots) + programs as u64 * u64::from(SLOTS);
        for _ in 0..BURSTS {
            let specs = |call| (0..count.div_ceil(3)).map(|n| TaskSpec::new(KINDS[3], value(call, n))).collect();
            let (call, work, timeout) = self.history.submission((operator, self.time), specs);
            let work = self.with_parents(work);
            self.call(operator, call, work, timeout);
            self.options.offers = rate;
            self.run_until(self.time + SECOND)?;
            self.options.offers = 0;
            self.run_while_stalled()?;
        }
        Ok(())
    }

    /// Makes every second task of a submission the child of a running attempt.
    fn with_parents(&self, work: CallWork) -> CallWork {
        let CallWork::Write(Operation::Submit(specs)) = work else { return work };
        let view = self.check.oracle.state.master_view(Epoch(0));
        let running = view.tasks.iter().rev();
        let mut tasks: Vec<TaskDefinition> = specs.into_iter().map(TaskDefinition::from).collect();
        for (child, parent) in tasks.iter_mut().step_by(2).zip(running) {
            child.options.parent = parent.assigned.map(|grant| Parent { task: parent.id, fence: grant.fence });
        }
        CallWork::Write(Operation::submit(tasks))
    }

    /// Lets a handler begin or cease to wait just before a `Welcome`, which thus answers an older offer.
    pub(super) fn draw_lending(&mut self, at: usize, next: &LocalInput) {
        let LocalInput::Worker(
            Input::Message { message, .. } | Input::Outside(_, OutsideInput::Message { message, .. }),
        ) = next
        else {
            return;
        };
        if !matches!(message, ToWorker::Welcome { .. }) || !self.draws_change() {
            return;
        }
        let host = &self.hosts[at];
        let relayed = host.relayed.iter().filter(|(_, relayed)| relayed.is_running()).map(|(fence, _)| fence);
        let running: Vec<Fence> = host.running.keys().chain(relayed).copied().collect();
        if !running.is_empty() {
            let fence = self.dice.pick(&running);
            self.toggle_lending(at, fence, if fence.0.is_multiple_of(3) { Loan::ToAny } else { Loan::ToChildren });
        }
    }

    /// Lets a handler begin to wait for another task, or cease to if it waits.
    pub fn toggle_lending(&mut self, at: usize, fence: Fence, loan: Loan) {
        self.hosts[at].has_lent = true;
        let outside = self.programs.iter_mut().filter_map(|program| program.holder(fence));
        outside.chain(self.hosts[at].holders.get_mut(&fence)).for_each(|holder| holder.has_lent = true);
        let lenders = &mut self.hosts[at].lenders;
        let loan = if lenders.remove(&fence).is_some() { Loan::None } else { *lenders.entry(fence).or_insert(loan) };
        self.step(at, LocalInput::Worker(Input::Lend { fence, loan }));
    }

    /// Ends the wait of a handler that must stop.
    pub(super) fn stop_lending(&mut self, at: usize, fence: Fence) {
        if self.hosts[at].lenders.remove(&fence).is_some() {
            self.tell_worker(at, Input::Lend { fence, loan: Loan::None });
        }
    }

    /// Returns the time by which a poll is too late, if it is. Often that is less than the log needs for an entry.
    pub(super) fn draw_late_poll(&mut self) -> Option<u64> {
        self.draws_change().then(|| self.dice.pick(&[MS / 10, MS, 20 * MS, 400 * MS]))
    }

    fn draws_change(&mut self) -> bool {
        self.options.offers > 0 && self.dice.happens(self.options.offers)
    }
}

/// The number of bursts. Three of them fill all slots, and the tasks of the others wait for lent ones.
const BURSTS: usize = 8;
