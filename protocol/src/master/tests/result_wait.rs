//! Tests of the wait in which the results of short members gather.

use super::*;
use crate::state::{JobAction, JobRef, JobTask, NewJob, TaskDefinition};
use crate::version::Version;

/// Returns a master whose only worker has just filled its slots with members of a job, and these members.
fn running(slots: u32) -> (Bench, Vec<TaskId>) {
    let mut bench = Bench::with_workers(&[(B, slots)]);
    bench.commit(&Vec::from_iter((2..=Version::V8.0).map(|next| Command::Raise { version: Version(next) })));
    let tasks = (0..20).map(|_| JobTask::new(TaskDefinition::from(echo()), "")).collect();
    for action in [JobAction::Open(Box::new(NewJob::new())), JobAction::Add { first: 1, tasks }] {
        bench.operate(Operation::Job(JobRef::new("a", None), action));
    }
    bench.settle();
    let members = bench.dispatched().into_iter().map(|(_, task)| task).collect();
    (bench, members)
}

/// Reports a result, and returns the number of results that are proposed.
fn report(bench: &mut Bench, task: TaskId, outcome: Outcome) -> usize {
    let fence = bench.grant(task).1.fence;
    bench.hear(B, ToMaster::Finish { task, fence, outcome });
    proposed_results(bench)
}

fn proposed_results(bench: &mut Bench) -> usize {
    bench.proposed().iter().filter(|command| matches!(command, Command::Master(MasterCommand::Finish { .. }))).count()
}

#[test]
fn results_wait_while_most_short_members_still_run() {
    for (slots, expected) in [(1, vec![1]), (2, vec![1, 1]), (6, vec![0, 0, 3, 0, 2, 1]), (12, vec![0, 0, 0, 4])] {
        let (mut bench, members) = running(slots);
        let proposed = members[..expected.len()].iter().map(|task| report(&mut bench, *task, done()));
        assert_eq!(Vec::from_iter(proposed), expected);
    }
}

#[test]
fn a_further_result_does_not_prolong_the_wait() {
    let (mut bench, members) = running(6);
    assert_eq!(report(&mut bench, members[0], done()), 0);
    bench.wait(MS * 2);
    assert_eq!(report(&mut bench, members[1], done()), 0);
    assert_eq!(bench.mastership.next_deadline(), bench.now + MS);
    bench.wait(MS);
    assert_eq!(proposed_results(&mut bench), 2);
}

#[test]
fn a_failure_and_a_longer_member_do_not_wait() {
    let (mut bench, members) = running(12);
    let failed = Outcome::Failed { message: "wrong".into(), retry: false, output: Bytes::new() };
    assert_eq!(report(&mut bench, members[0], done()), 0);
    assert_eq!(report(&mut bench, members[1], failed), 2);
    bench.wait(MS * 21);
    assert_eq!(report(&mut bench, members[2], done()), 1);
}

#[test]
fn a_task_without_a_job_does_not_wait() {
    let mut bench = Bench::with_workers(&[(B, 6)]);
    let tasks = bench.submit_all(vec![echo(); 6]);
    bench.settle();
    assert_eq!(report(&mut bench, tasks[0], done()), 1);
}
