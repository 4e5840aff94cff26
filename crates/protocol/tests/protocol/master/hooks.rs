//! Tests of the placement of failure hooks.

use tenure_protocol::access::EXEC;
use tenure_state::{Resources, TaskDefinition, WorkerOffer};

use super::*;

#[test]
fn commands_of_hooks_use_one_extra_slot_in_turn() {
    for cpus in [0, 1] {
        let (mut bench, hooks) = behind_urgent_work(EXEC, cpus, 2);
        assert_eq!([RUNNING, hooks[0], hooks[1]].map(|task| bench.is_granted(task)), [true, true, false]);
        bench.complete(hooks[0]);
        assert_eq!([hooks[1], QUEUED].map(|task| bench.is_granted(task)), [true, false]);
    }
}

#[test]
fn a_command_whose_resources_are_in_use_gets_them_before_urgent_work() {
    let (mut bench, hooks) = behind_urgent_work(EXEC, 3, 1);
    assert!(!bench.is_granted(hooks[0]));
    bench.complete(RUNNING);
    assert_eq!([hooks[0], QUEUED].map(|task| bench.is_granted(task)), [true, false]);
}

#[test]
fn a_replayed_hook_gets_the_extra_slot() {
    let (mut bench, hooks) = behind_urgent_work(EXEC, 0, 1);
    fail_for_good(&mut bench, hooks[0]);
    let replay = bench.submit_definition(TaskDefinition::from(TaskSpec::new(EXEC, "")).into_replay(hooks[0]));
    assert_eq!([replay, QUEUED].map(|task| bench.is_granted(task)), [true, false]);
}

#[test]
fn other_hooks_get_the_next_free_slot_but_not_eight_times_in_a_row() {
    let (mut bench, hooks) = behind_urgent_work("echo", 0, 8);
    assert!(!bench.is_granted(hooks[0]));
    bench.complete(RUNNING);
    hooks[..7].iter().for_each(|&hook| bench.complete(hook));
    assert_eq!([hooks[7], QUEUED].map(|task| bench.is_granted(task)), [false, true]);
}

/// Returns a master and some hooks. Their only worker has one slot and three CPUs. Two urgent tasks ask for one each.
fn behind_urgent_work(kind: &str, cpus: u64, count: u64) -> (Bench, Vec<TaskId>) {
    let mut bench = Bench::new();
    for (node, kinds) in [(B, &["echo", EXEC][..]), (C, &["broken"])] {
        let kinds = kinds.iter().map(|&kind| kind.to_owned()).collect();
        let resources = Resources::from_iter([("cpus", 3)]);
        bench.hello_offering(node, WorkerOffer { kinds, resources, ..offer().into() }.into(), &[]);
    }
    assert_eq!([1; 2].map(|priority| bench.ask(("cpus", 1), priority)), [RUNNING, QUEUED]);
    let [mut broken, mut hook] = ["broken", kind].map(|kind| TaskDefinition::from(TaskSpec::new(kind, "")));
    hook.options.resources.cpus = cpus;
    broken.options.on_failure = Some(hook.into());
    let mut hooks = Vec::new();
    for _ in 0..count {
        let task = bench.submit_definition(broken.clone());
        fail_for_good(&mut bench, task);
        hooks.push(task.next());
    }
    (bench, hooks)
}

fn fail_for_good(bench: &mut Bench, task: TaskId) {
    let (node, HeldGrant { fence, .. }) = bench.grant(task);
    let outcome = Outcome::Failed { message: "broken".into(), retry: false, output: Bytes::new() };
    bench.hear(node, ToMaster::Finish { task, fence, outcome });
    bench.settle();
}

const RUNNING: TaskId = TaskId(1);
const QUEUED: TaskId = TaskId(2);
