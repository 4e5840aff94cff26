//! Random histories in which clusters are lost, and restored from any earlier backup (F34).
//!
//! The master tries to grant every pending task. The operator knows what has run, and releases only the rest. Then no
//! at-most-once work runs twice in all clusters together, and in the end no task is left waiting.

use std::collections::BTreeSet;

use super::*;
use tenure_state::coverage::sized;
use tenure_state::dice::Dice;
use tenure_state::types::Fence;

#[test]
fn no_work_runs_twice_in_a_cluster_and_its_successors() {
    let (mut released, mut dropped) = (0, 0);
    let (seeds, least) = sized((36, 15), (120, 50));
    for seed in 0..seeds {
        let mut succession = Succession::new(seed);
        (0..120).for_each(|_| succession.step());
        succession.finish();
        (released, dropped) = (released + succession.released, dropped + succession.dropped);
    }
    assert!(released > least && dropped > least, "only {released} were released and {dropped} dropped");
}

/// A cluster, and the facts that outlast it.
struct Succession {
    seed: u64,
    dice: Dice,
    world: World,
    date: u64,
    backups: Vec<State>,
    /// The names of the at-most-once work that has begun.
    begun: BTreeSet<Vec<u8>>,
    /// The grants whose worker never reports an outcome.
    unheard: BTreeSet<Fence>,
    released: u64,
    dropped: u64,
}

impl Succession {
    fn new(seed: u64) -> Self {
        let (mut dice, mut world) = (Dice(seed), World::dated());
        if dice.below(2) == 0 {
            world.upgrade();
        }
        let overlap = [Overlap::Skip, Overlap::Queue, Overlap::Parallel][dice.below(3) as usize];
        world.schedule_once(overlap, [Missed::Once, Missed::Skip, Missed::All][dice.below(3) as usize]);
        let limit = Limit { at_once: Some(2), rate: None };
        world.client(Operation::Limit(LimitOperation::Set { name: "l".into(), limit }));
        let (backups, begun, unheard) = (vec![world.state.clone()], BTreeSet::new(), BTreeSet::new());
        Self { seed, dice, world, date: DATE, backups, begun, unheard, released: 0, dropped: 0 }
    }

    fn step(&mut self) {
        let live = self.live();
        let task = live.get(self.dice.below(live.len().max(1) as u64) as usize).copied();
        match (self.dice.below(24), task) {
            (0..=1, _) => self.backups.push(self.world.state.clone()),
            (2, _) => {
                let age = self.dice.below(self.backups.len().min(4) as u64) as usize;
                self.world.succeed_from(self.backups[self.backups.len() - 1 - age].clone());
                // The workers of the lost cluster report nothing to its successor.
                self.unheard
                    .extend(self.live().iter().filter_map(|task| self.world.state.parts().tasks.running_fence(*task)));
                self.date += self.dice.below(3_000);
                self.world.tell(self.date);
            }
            (3..=5, _) => self.pass(4_000),
            (6, _) => self.world.reload(),
            (7..=9, Some(task)) => self.judge(task),
            (10..=19, Some(task)) => self.work(task),
            (20, _) => self.replay(),
            _ => self.submit(task),
        }
        assert!(self.world.held().iter().all(|task| !self.world.state.is_queued(*task)), "seed {}", self.seed);
    }

    fn finish(&mut self) {
        self.world.client(Operation::Schedule(ScheduleOperation::Remove("s".into())));
        for _ in 0..200 {
            let live = self.live();
            if live.is_empty() {
                return;
            }
            for task in live {
                self.judge(task);
                if self.world.state.is_queued(task) || self.world.state.task_stage(task) == Some(TaskStage::Assigned) {
                    self.work(task);
                }
            }
            self.pass(2_000);
        }
        panic!("seed {}: {:?} never end", self.seed, self.live());
    }

    fn pass(&mut self, span_ms: u64) {
        self.world.advance(Duration::from_millis(span_ms));
        self.date += span_ms;
        self.world.tick_at(self.date);
        self.world.expire();
        for StoppingAttempt { attempt, fence, .. } in self.world.state.parts().tasks.all_stopping() {
            self.world.master(MasterCommand::Stopped { task: attempt.task, fence });
        }
    }

    fn spec(&mut self) -> TaskSpec {
        let payload = self.dice.any().to_string().into();
        TaskSpec { payload, ..if self.dice.below(4) == 0 { task() } else { once("a") } }
    }

    fn submit(&mut self, other: Option<TaskId>) {
        let spec = self.spec();
        let mut sometimes = || self.dice.below(4) == 0;
        let plan = TaskPlan {
            start: sometimes().then_some(When::At(UnixTime(self.date + 6_000))),
            deadline: sometimes().then_some(When::In(Duration::from_secs(30))),
            after: other.filter(|_| sometimes()).into_iter().collect(),
            any_end: sometimes(),
            limits: TaskLimits {
                names: sometimes().then(|| "l".into()).into_iter().collect(),
                one_per: sometimes().then(|| "k".into()),
            },
        };
        self.world.submit_with(spec, plan);
    }

    /// Lets the operator replay the at-most-once tasks that have run and failed. Lost ones are known to be in doubt.
    fn replay(&mut self) {
        for dead in self.world.state.parts().tasks.page(TaskId(0), 1_000) {
            if dead.state.stage() == TaskStage::Failed
                && self.name(dead.id).is_some_and(|name| self.begun.contains(&name))
            {
                self.world.submit(TaskSpec { once_key: Some(replay_key("a", dead.id)), ..once("a") });
            }
        }
    }

    /// Lets the master and the worker take the next step of a task.
    fn work(&mut self, task: TaskId) {
        let view = self.world.view(task);
        if let TaskState::Assigned { fence, .. } = view.state {
            if self.unheard.contains(&fence) {
                self.world.release(task, fence, ReleaseCause::HandedBack);
            } else {
                self.world.finish(task, fence, if self.dice.below(2) == 0 { failed("no", true) } else { done("") });
            }
        } else if self.world.assign_raw(task, view.attempts + 1, self.world.worker) == Answer::Ok {
            let fence = self.world.state.parts().tasks.running_fence(task).unwrap();
            if self.dice.below(4) == 0 {
                self.unheard.insert(fence);
            } else if let Some(name) = self.name(task) {
                assert!(self.begun.insert(name), "seed {}: {task} runs twice", self.seed);
            }
            while self.dice.below(3) == 0 {
                let by = self.spec().into();
                self.world.client(Operation::Undo { task, fence, by });
            }
        }
    }

    /// Lets the operator decide about a task, if it is held.
    fn judge(&mut self, task: TaskId) {
        if !self.world.held().contains(&task) {
            return;
        }
        let has_run = self.begun.contains(&self.name(task).expect("only at-most-once tasks are held"));
        assert!(self.world.decide(if has_run { HeldVerdict::Drop } else { HeldVerdict::Release }, task));
        *if has_run { &mut self.dropped } else { &mut self.released } += 1;
    }

    /// Returns the name that an at-most-once task has in every cluster: its date in the schedule, or its input.
    fn name(&self, task: TaskId) -> Option<Vec<u8>> {
        let spec = self.world.part_of(task, TaskPart::Input).unwrap().definition.spec;
        (spec.delivery == Delivery::AtMostOnce).then(|| spec.once_key.map_or(spec.payload.to_vec(), String::into_bytes))
    }

    fn live(&self) -> Vec<TaskId> {
        let all = self.world.state.parts().tasks.page(TaskId(0), 1_000);
        all.iter().filter(|task| !task.state.is_final()).map(|task| task.id).collect()
    }
}
