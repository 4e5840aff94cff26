//! Tests of the placement of tasks that workers have declined.

use std::assert_matches;

use tenure_state::{Suspension, WorkerOffer};

use super::*;

fn bench_with(workers: &[(NodeId, u32)]) -> Bench {
    let mut bench = Bench::new();
    for &(node, slots) in workers {
        bench.hello_offering(node, WorkerOffer { slots, ..offer().into() }.into(), &[]);
    }
    bench.settle();
    bench
}

impl Bench {
    fn start(&mut self, spec: TaskSpec) -> TaskId {
        let task = self.submit(spec);
        self.settle();
        task
    }

    /// Ends the live attempt of a task, and returns its worker.
    fn end_with(&mut self, task: TaskId, outcome: Outcome) -> NodeId {
        let (node, held) = self.grant(task);
        self.hear(node, ToMaster::Finish { task, fence: held.fence, outcome });
        self.settle();
        node
    }

    /// Pauses a task, and lets time pass until its next attempt. Returns the worker that has paused it.
    fn pause_until_granted(&mut self, task: TaskId, workers: &[NodeId]) -> NodeId {
        let node = self.end_with(task, Outcome::Suspended(Suspension::pause("", "the input does not fit")));
        let end = self.now + Duration::from_mins(2);
        while !self.is_granted(task) {
            assert!(self.now < end, "the pause has not ended");
            self.live(workers, LAN.renewal);
        }
        node
    }
}

fn failed() -> Outcome {
    Outcome::Failed { message: "too many requests".into(), retry: true, output: Bytes::new() }
}

fn declined(could_run: bool) -> Outcome {
    Outcome::Declined { message: "no folder".into(), output: Bytes::new(), could_run, cause: None }
}

#[test]
fn a_declined_task_waits_for_a_busy_worker_even_if_it_may_run_only_once() {
    let mut bench = bench_with(&[(B, 1), (C, 1)]);
    let (other, task) = (bench.start(echo()), bench.start(once()));
    bench.end_with(task, declined(false));
    assert_matches!(bench.state.task_state(task), Some(TaskState::Pending { .. }));
    let freed = bench.end_with(other, done());
    assert_eq!(bench.grant(task).0, freed);
}

#[test]
fn a_declined_task_fails_when_the_last_other_worker_has_left() {
    let mut bench = bench_with(&[(B, 1), (C, 1)]);
    let (other, task) = (bench.start(once()), bench.start(echo()));
    let declining = bench.end_with(task, declined(false));
    let session = bench.session(bench.grant(other).0);
    let begun = Begun { through: Fence(u64::MAX), fences: Vec::new() };
    bench.commit(&[Command::Master(MasterCommand::EndNode { session, begun })]);
    bench.settle();
    assert_eq!(bench.end_with(task, declined(false)), declining);
    assert_matches!(bench.state.task_state(task), Some(TaskState::Failed { .. }));
}

#[test]
fn a_task_that_is_passed_on_prefers_another_worker_but_does_not_wait_for_it() {
    let mut bench = bench_with(&[(B, 1), (C, 1)]);
    let task = bench.start(echo());
    let first = bench.end_with(task, declined(true));
    assert_ne!(bench.grant(task).0, first);
    let task = bench.start(echo());
    assert_eq!((bench.end_with(task, declined(true)), bench.grant(task).0), (first, first));
}

#[test]
fn a_paused_task_tries_all_workers_in_turn() {
    let mut bench = bench_with(&[(B, 1), (C, 1)]);
    let task = bench.start(echo());
    let workers = [1, 2, 4, 8].map(|seconds| {
        let pause = Suspension::pause("", "the input does not fit");
        let worker = bench.end_with(task, Outcome::Suspended(pause));
        bench.live(&[B, C], Duration::from_secs(seconds) + LAN.renewal);
        worker
    });
    assert!(workers[0] != workers[1] && workers[2] != workers[3], "{workers:?}");
}

#[test]
fn a_paused_task_returns_to_the_worker_at_which_it_has_failed() {
    // Each worker has the matching code once, so that the order of equally good workers cannot decide the test.
    for updated in [B, C] {
        let mut bench = bench_with(&[(B, 1), (C, 1)]);
        let task = bench.start(TaskSpec { backoff: Duration::ZERO, ..echo() });
        for _ in 0..3 {
            if bench.grant(task).0 != updated {
                bench.pause_until_granted(task, &[B, C]);
            }
            assert_eq!(bench.end_with(task, failed()), updated);
        }
    }
}

#[test]
fn a_retry_avoids_both_the_worker_of_its_failure_and_the_worker_of_an_earlier_pause() {
    let mut bench = bench_with(&[(OWN, 1), (B, 1), (C, 1)]);
    let task = bench.start(TaskSpec { backoff: Duration::ZERO, ..echo() });
    let pausing = bench.pause_until_granted(task, &[OWN, B, C]);
    let failing = bench.end_with(task, failed());
    assert!(![pausing, failing].contains(&bench.grant(task).0));
}

#[test]
fn declines_put_no_blame_on_a_worker() {
    let mut bench = bench_with(&[(B, 8), (C, 1)]);
    for _ in 0..5 {
        let task = bench.start(echo());
        if bench.grant(task).0 == B {
            bench.end_with(task, declined(false));
        }
        assert_eq!(bench.end_with(task, done()), C);
    }
    let tasks = [(); 9].map(|()| bench.start(once()));
    assert!(tasks.into_iter().all(|task| bench.is_granted(task)));
}
