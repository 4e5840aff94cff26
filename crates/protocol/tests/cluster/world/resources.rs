//! Tasks that ask for resources, on workers whose offers grow and shrink (M1).

use std::time::Duration;

use tenure_protocol::Epoch;
use tenure_protocol::client::CallWork;
use tenure_state::{Operation, Resources, TaskDefinition, TaskSpec};

use super::World;
use crate::calls::work::value;
use crate::checks::check::Verdict;
use crate::checks::resources::ready_with_resources;
use crate::host::KINDS;
use crate::options::{MS, Options, SECOND};

impl Options {
    /// Draws the settings of `seed` with resources. In every third run, handlers lend their slots.
    pub fn draw_with_resources(seed: u64) -> Self {
        let offers = u64::from(seed.is_multiple_of(3)) * 100;
        Self { has_resources: true, slots: 6, offers, ..Self::draw_with_offers(seed) }
    }
}

impl World {
    /// Draws some tasks of one size. Those that hang are stopped at their time limit.
    pub(super) fn draw_sized_tasks(&mut self, at: usize, is_full: bool) -> Option<(u64, CallWork, Duration)> {
        if !self.has_resources() || is_full || !self.dice.happens(300) {
            return None;
        }
        let asked = [("cpus", 4), ("memory", 8), ("gpus", 2), ("seats", 1)];
        let asked = asked.map(|(name, most)| (name, self.dice.between(0, most))).into_iter().collect();
        let kind = self.dice.pick(&[KINDS[0], KINDS[0], KINDS[2], KINDS[3]]);
        Some(self.sized_tasks(at, 2, kind, &asked))
    }

    /// Keeps all workers busy with small tasks, and checks that a large one starts among them.
    pub fn large_task_starts_amid_small_ones(&mut self, client: usize) -> Verdict {
        if !self.has_resources() {
            return Ok(());
        }
        let (small, large) = (Resources::from_iter([("cpus", 1)]), Resources::from_iter([("cpus", 4), ("gpus", 2)]));
        let mut has_waited = false;
        for step in 0..FLOOD_STEPS {
            let view = self.check.oracle.state.master_view(Epoch(0));
            let is_waiting = ready_with_resources(&view).any(|need| need.resources == large);
            if has_waited && !is_waiting {
                return Ok(());
            }
            has_waited |= is_waiting || step > 2 * WARM_STEPS;
            if step == WARM_STEPS || view.waiting.len() < 20 {
                let (count, asked) = if step == WARM_STEPS { (1, &large) } else { (8, &small) };
                let (call, work, timeout) = self.sized_tasks(client, count, KINDS[2], asked);
                self.call(client, call, work, timeout);
            }
            self.run_until(self.time + STEP)?;
        }
        Err("M3 small tasks starve a large one".into())
    }

    fn has_resources(&self) -> bool {
        self.options.has_resources
    }

    fn sized_tasks(&mut self, at: usize, count: u64, kind: &str, asked: &Resources) -> (u64, CallWork, Duration) {
        let timeout = Duration::from_secs((kind == KINDS[3]).into());
        let specs = |call| {
            (0..count).map(|n| TaskSpec { retries: 0, timeout, ..TaskSpec::new(kind, value(call, n)) }).collect()
        };
        let (call, _, timeout) = self.history.submission((at, self.time), specs);
        let mut tasks: Vec<TaskDefinition> = specs(call).into_iter().map(TaskDefinition::from).collect();
        tasks.iter_mut().for_each(|task| task.options.resources.clone_from(asked));
        (call, CallWork::Write(Operation::submit(tasks)), timeout)
    }
}

/// Returns the resources and the GPUs of a worker. They change with each restart of a node, and each move of a program.
pub fn offered(has_resources: bool, changes: u64, spare_gpus: u64) -> (Resources, Vec<String>) {
    if !has_resources {
        return Default::default();
    }
    let gpus = spare_gpus + if changes.is_multiple_of(2) { 3 } else { 2 };
    let resources = [("cpus", 2 * gpus), ("memory", 4 * gpus), ("gpus", gpus), ("seats", 2)].into_iter().collect();
    (resources, (0..gpus).map(|number| format!("gpu{number}")).collect())
}

/// The time between two submissions of the flood.
const STEP: u64 = 100 * MS;

/// The steps before the large task comes, and the steps after which it has starved.
const WARM_STEPS: u64 = 2 * SECOND / STEP;
const FLOOD_STEPS: u64 = 30 * SECOND / STEP;
