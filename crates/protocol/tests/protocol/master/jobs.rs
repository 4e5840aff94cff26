//! Tests of jobs whose settings change.

use tenure_state::{JobAction, JobRef, JobSetting, JobTask, WorkerOffer};

use super::*;

#[test]
fn a_retry_has_the_priority_that_its_job_has_got_during_or_after_the_attempt() {
    for is_running in [true, false] {
        let mut bench = with_two_slots();
        let member = JobTask::new(TaskSpec { backoff: Duration::ZERO, priority: 2, ..echo() }.into(), "");
        change(&mut bench, JobAction::Open(Box::default()));
        change(&mut bench, JobAction::Add { first: 1, tasks: vec![member] });
        let others = bench.submit_all(vec![TaskSpec { priority: 1, ..echo() }; 3]);
        let first = JobSetting::Priority(if is_running { 0 } else { 2 });
        change(&mut bench, JobAction::Configure(vec![JobSetting::Paused(true), first]));

        let (node, HeldGrant { fence, .. }) = bench.grant(TaskId(1));
        let outcome = Outcome::Failed { message: "no".into(), retry: true, output: Bytes::new() };
        bench.hear(node, ToMaster::Finish { task: TaskId(1), fence, outcome });
        bench.settle();
        change(&mut bench, JobAction::Configure(vec![JobSetting::Paused(false), JobSetting::Priority(0)]));
        bench.complete(others[0]);
        assert!(bench.is_granted(others[2]) && !bench.is_granted(TaskId(1)));
    }
}

fn with_two_slots() -> Bench {
    let mut bench = Bench::new();
    for node in [B, C] {
        let offer = WorkerOffer::from(offer());
        bench.hello_offering(node, offer.into(), &[]);
    }
    bench.settle();
    bench
}

fn change(bench: &mut Bench, action: JobAction) {
    bench.operate(Operation::Job(JobRef::new("job", None), action));
    bench.settle();
}
