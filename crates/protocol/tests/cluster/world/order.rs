//! Submitters and tenants with tasks of mixed sizes and time limits, under the laws of the order of starts.

use std::collections::BTreeMap;

use tenure_protocol::Epoch;
use tenure_state::dice::Dice;

use super::World;
use crate::checks::backfill::LatestStarts;
use crate::checks::starvation::OldestTask;
use crate::script::play;

/// The records of these laws.
#[derive(Default)]
pub struct OrderLaws {
    latest_starts: LatestStarts,
    oldest: OldestTask,
}

impl World {
    /// Checks the waiting tasks, if a script has asked for these laws.
    pub fn check_order(&mut self) {
        let Some(mut laws) = self.check.oracle.order.take() else { return };
        let view = self.check.oracle.state.master_view(Epoch(0));
        let mut asked = BTreeMap::new();
        for (need, queue) in view.waiting.for_workers(view.nodes.iter().map(|it| &it.offer), "") {
            asked.extend(queue.iter().map(|place| (place.1, need.resources.clone())));
        }
        let tasks = Vec::from_iter(asked.keys().copied());
        let waits = self.ask_master(&tasks);
        self.judge(laws.latest_starts.follow(&asked, &waits, &view));
        self.judge(laws.oldest.follow(tasks.first().copied(), self.time));
        self.check.oracle.order = Some(laws);
    }
}

#[test]
fn random_arrivals_keep_the_laws_of_the_order() {
    for seed in 0..9 {
        let mut dice = Dice(seed);
        let (nodes, has_submitters) = (1 + seed % 2 * 2, seed >= 6);
        let mut lines = vec![format!("cluster nodes={nodes} seed={seed} resources\ncheck-order")];
        for _ in 0..25 {
            let (tenant, cpus) = (dice.between(1, 3), dice.pick(&[0, 0, 1, 1, 2, 3, 4]));
            let (memory, limit) = (cpus * dice.between(0, 2), dice.pick(&[0, 3_200, 3_200, 6_000]));
            let by = if has_submitters { format!(" by=u{}", dice.between(1, 2)) } else { String::new() };
            lines.push(format!(
                "submit c a b kind=slow{by} tenant=t{tenant} cpus={cpus} memory={memory} timeout={limit}"
            ));
            lines.push(format!("advance {}ms", dice.between(1, 500)));
        }
        println!("seed {seed}");
        play(&(lines.join("\n") + "\nadvance 40s"));
    }
}
