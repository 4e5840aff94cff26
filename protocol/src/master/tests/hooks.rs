//! Tests of the placement of failure hooks (M13).

use super::*;
use crate::access::EXEC;
use crate::state::{TaskDefinition, WorkerOffer};
use crate::version::{Build, Version};

#[test]
fn commands_of_hooks_use_one_extra_slot_in_turn() {
    let (mut bench, hooks) = behind_urgent_work(EXEC, 2);
    assert_eq!([RUNNING, hooks[0], hooks[1]].map(|task| bench.is_granted(task)), [true, true, false]);
    bench.complete(hooks[0]);
    assert_eq!([hooks[1], QUEUED].map(|task| bench.is_granted(task)), [true, false]);
}

#[test]
fn other_hooks_get_the_next_free_slot_but_not_eight_times_in_a_row() {
    let (mut bench, hooks) = behind_urgent_work("echo", 8);
    assert!(!bench.is_granted(hooks[0]));
    bench.complete(RUNNING);
    hooks[..7].iter().for_each(|&hook| bench.complete(hook));
    assert_eq!([hooks[7], QUEUED].map(|task| bench.is_granted(task)), [false, true]);
}

/// Returns a master and some hooks of this kind. Their only worker has one slot, and two urgent tasks.
fn behind_urgent_work(kind: &str, count: u64) -> (Bench, Vec<TaskId>) {
    let mut bench = Bench::with_version(Version::V9);
    for (node, kinds) in [(B, &["echo", EXEC][..]), (C, &["broken"])] {
        let build = Some(Build { speaks: Version::V9, release: "1".into() });
        let kinds = kinds.iter().map(|&kind| kind.to_owned()).collect();
        bench.hello_offering(node, WorkerOffer { build, kinds, ..offer().into() }.into(), &[]);
    }
    bench.submit_all(vec![TaskSpec { priority: 1, ..echo() }; 2]);
    let mut broken = TaskDefinition::from(TaskSpec::new("broken", ""));
    broken.options.on_failure = Some(TaskDefinition::from(TaskSpec::new(kind, "")).into());
    let mut hooks = Vec::new();
    for _ in 0..count {
        bench.operate(Operation::submit(vec![broken.clone()]));
        bench.settle();
        let task = hooks.last().unwrap_or(&QUEUED).next();
        let outcome = Outcome::Failed { message: "broken".into(), retry: false, output: Bytes::new() };
        bench.hear(C, ToMaster::Finish { task, fence: bench.grant(task).1.fence, outcome });
        bench.settle();
        hooks.push(task.next());
    }
    (bench, hooks)
}

const RUNNING: TaskId = TaskId(1);
const QUEUED: TaskId = TaskId(2);
