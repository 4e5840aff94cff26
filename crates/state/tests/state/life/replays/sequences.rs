//! All sequences of five operations on a work and its follower. The kind of a task names its work.
//!
//! Sequences share their beginnings. One that has an operation without effect is covered by a shorter one.

use std::collections::BTreeSet;

use super::*;

#[test]
fn no_five_operations_run_a_task_twice() {
    let mut world = newest();
    world.submit(nightly());
    explore(world);
}

#[test]
fn no_five_operations_run_a_line_of_a_job_twice() {
    explore(with_job());
}

fn explore(mut world: World) {
    world.submit_follower(&[TaskId(1)]);
    let count = Sequence { world, moves: Vec::new(), finished: BTreeSet::new() }.extend();
    assert!(count > 1_000, "only {count} sequences have an effect");
}

#[derive(Clone, Copy, Debug)]
enum Move {
    Fail(TaskId),
    Succeed(TaskId),
    Cancel(TaskId),
    Replay(TaskId),
    SubmitReplay(TaskId),
    Drop(TaskId),
    Retry,
    Purge,
    CleanUp,
    Expire(Duration),
}

#[derive(Clone)]
struct Sequence {
    world: World,
    moves: Vec<Move>,
    /// The works that have had a result.
    finished: BTreeSet<String>,
}

impl Sequence {
    /// Checks this sequence and all that begin with it. Returns their number.
    fn extend(self) -> usize {
        self.check();
        if self.moves.len() == 5 {
            return 1;
        }
        let mut seen = BTreeSet::from([self.world.state.parts().tasks.digest()]);
        let longer = self.next_moves().into_iter().map(|next| self.clone().with(next));
        1 + longer.filter(|it| seen.insert(it.world.state.parts().tasks.digest())).map(Self::extend).sum::<usize>()
    }

    fn next_moves(&self) -> Vec<Move> {
        let mut moves = vec![Move::Retry, Move::Purge, Move::CleanUp];
        moves.extend([MIN_KEEP, STANDARD_KEEP, DEAD_KEEP].map(Move::Expire));
        for details @ &TaskDetails { task, stage, .. } in &self.tasks() {
            if self.world.state.is_queued(task) {
                moves.extend([Move::Fail(task), Move::Succeed(task)]);
            }
            if stage.is_final() {
                moves.extend([Move::Replay(task), Move::Drop(task)]);
            } else {
                moves.push(Move::Cancel(task));
            }
            // A client of version 8 checks this itself.
            moves.extend(is_replayable(details).then_some(Move::SubmitReplay(task)));
        }
        moves
    }

    fn with(mut self, next: Move) -> Self {
        let world = &mut self.world;
        match next {
            Move::Fail(task) => _ = world.kill(task),
            Move::Succeed(task) => {
                world.end_with(task, done(""));
                self.finished.insert(world.view(task).kind);
            }
            Move::Cancel(task) => world.cancel(task),
            Move::Replay(task) => _ = world.try_replays(found(&[task])),
            Move::SubmitReplay(task) => _ = world.submit_replay(task),
            Move::Drop(task) => _ = world.client(Operation::ForgetTasks(vec![task])),
            Move::Retry => _ = world.retry_job(all_failures()),
            Move::Purge => _ = world.client(Operation::Purge(all_tasks())),
            Move::CleanUp => _ = world.client(Operation::RemoveEnded(all_tasks())),
            Move::Expire(span) => world.idle(span),
        }
        if world.state.next_expiry() <= world.now {
            world.pass(Duration::ZERO);
        }
        self.moves.push(next);
        self
    }

    /// Checks that at most one task of each work lives or awaits its replay, and none after a result.
    fn check(&self) {
        let mut works = self.finished.clone();
        for it in self.tasks() {
            let is_open = !it.stage.is_final() || (is_replayable(&it) && it.replay.is_none());
            assert!(
                !is_open || works.insert(it.definition.spec.kind),
                "{} repeats work after {:?}",
                it.task,
                self.moves
            );
        }
    }

    fn tasks(&self) -> Vec<TaskDetails> {
        let tasks = self.world.state.parts().tasks;
        let ids = Vec::from_iter((1..=2 + self.moves.len() as u64).map(TaskId));
        tasks.details(&ids, TaskPart::Brief, self.world.now).into_iter().flatten().collect()
    }
}

fn is_replayable(task: &TaskDetails) -> bool {
    task.stage.is_dead() || (task.stage == TaskStage::Cancelled && task.definition.options.is_replayable_if_cancelled())
}
