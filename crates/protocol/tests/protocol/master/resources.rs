//! Tests of the placement by resources. The golden scripts about resources show whole nodes.

use std::assert_matches;
use std::collections::VecDeque;

use tenure_state::{
    Depth, JobAction, JobRef, JobSetting, JobTask, KeeperRoom, NewJob, Parent, Resources, TaskDefinition, WorkerOffer,
};

use super::*;

#[test]
fn a_task_takes_the_tightest_fit_and_leaves_the_gpus() {
    let mut bench = with_offers(&[("cpus", 2), ("gpus", 1)], &[("cpus", 4), ("seats", 1)]);
    let tasks = [("cpus", 2), ("cpus", 2), ("cpus", 2), ("cpus", 1), ("seats", 1), ("seats", 1), ("gpus", 1)];
    let tasks = tasks.map(|asked| bench.ask(asked, 0));
    assert_eq!(tasks.map(|task| bench.worker(task)), [Some(C), Some(C), Some(B), None, Some(C), None, Some(B)]);
}

#[test]
fn a_task_that_is_too_large_for_all_workers_earmarks_none() {
    let mut bench = with_offers(&[("cpus", 2)], &[]);
    let tasks = [3, 1, 1].map(|cpus| bench.ask(("cpus", cpus), 0));
    assert_eq!(tasks.map(|task| bench.worker(task)), [None, Some(B), Some(B)]);
}

#[test]
fn large_tasks_earmark_one_worker_at_a_time() {
    for priority in [0, 1] {
        let mut bench = nearly_full();
        bench.ask(("cpus", 4), priority);
        bench.ask(("cpus", 4), priority);
        let small = bench.ask(("cpus", 1), 0);
        assert_eq!(bench.worker(small), Some(C));
    }
}

#[test]
fn a_task_earmarks_a_second_worker_after_ten_minutes() {
    let mut bench = nearly_full();
    let [large, first, second] = [4, 1, 1].map(|cpus| bench.ask(("cpus", cpus), 0));
    bench.keep_offering(601, 4, 4);
    bench.complete(first);
    assert_eq!(bench.worker(second), None);
    bench.complete(TaskId(2));
    assert_eq!([large, second].map(|task| bench.worker(task)), [Some(C), Some(B)]);
}

#[test]
fn a_task_that_loses_one_worker_keeps_its_other_earmark_and_its_time() {
    let mut bench = nearly_full();
    let [_large, first, second] = [4, 1, 1].map(|cpus| bench.ask(("cpus", cpus), 0));
    bench.keep_offering(601, 4, 4);
    bench.complete(first);
    bench.keep_offering(5, 3, 4);
    bench.keep_offering(1, 4, 4);
    assert_eq!(bench.worker(second), None);
}

#[test]
fn a_large_member_keeps_a_place_in_its_job_while_a_worker_is_large_enough() {
    let (mut bench, next) = behind_a_large_member();
    bench.hello_with(B, &[("cpus", 3)]);
    assert_eq!(bench.worker(next), Some(C));
}

#[test]
fn the_place_of_a_large_member_is_filled_when_the_session_of_its_only_worker_ends() {
    let (mut bench, next) = behind_a_large_member();
    // An attempt that ends with the session would cause a placement anyway. So B has none, and yet no room.
    let task = TaskId(1);
    let fence = bench.grant(task).1.fence;
    bench.hear(B, ToMaster::HandBack { task, fence, never_started: true });
    bench.settle();
    assert_eq!([task, TaskId(2), next].map(|task| bench.worker(task)), [None; 3]);
    let session = bench.session(B);
    bench.hear(B, ToMaster::Goodbye { session, begun: Begun::default() });
    bench.settle();
    assert_eq!(bench.worker(next), Some(C));
}

#[test]
fn ten_thousand_tasks_of_several_sizes_all_run_within_the_offers() {
    let mut bench = with_offers(&[("cpus", 4)], &[("cpus", 7)]);
    let cpus = |id: u64| 1 + id % 5;
    for first in (1..=10_000).step_by(1_000) {
        let tasks = (first..first + 1_000).map(|id| asking(("cpus", cpus(id)), 0)).collect();
        assert_matches!(bench.operate(Operation::submit(tasks)), Answer::Submitted(_));
    }
    bench.settle();
    let mut running: VecDeque<(NodeId, TaskId)> = VecDeque::new();
    for _ in 0..10_000 {
        running.extend(bench.dispatched());
        for (worker, offered) in [(B, 4), (C, 7)] {
            let used: u64 = running.iter().filter(|(node, _)| *node == worker).map(|(_, task)| cpus(task.0)).sum();
            assert!(used <= offered, "{running:?}");
        }
        bench.complete(running.pop_front().expect("a task runs while others wait").1);
    }
    assert!(bench.state.waiting_tasks().is_empty());
}

#[test]
fn a_task_that_has_waited_for_a_month_is_not_overtaken_and_starts() {
    let mut bench = with_offers(&[("cpus", 4)], &[]);
    let [first, large, small] = [3, 4, 1].map(|cpus| bench.ask(("cpus", cpus), 0));
    for _ in 0..31 {
        // A tick before the hello would end the worker's session.
        bench.now = bench.now + Duration::from_hours(24);
        bench.hello_with(B, &[("cpus", 4)]);
        assert_eq!([first, large, small].map(|task| bench.worker(task)), [Some(B), None, None]);
    }
    bench.complete(first);
    assert_eq!([large, small].map(|task| bench.worker(task)), [Some(B), None]);
}

#[test]
fn the_loan_of_a_parent_with_memory_goes_to_its_child_and_not_to_the_next_parent() {
    for (slots, cpus) in [(8, 3), (1, 0)] {
        let mut bench = with_waiting_holder(slots, (cpus, 1));
        let tasks = [None, Some(HOLDER)].map(|parent| bench.ask_as_holder((cpus, 1), parent));
        assert_eq!(tasks.map(|task| bench.is_granted(task)), [false, true], "{slots} slots");
    }
}

#[test]
fn a_large_parent_borrows_nothing_from_a_small_one_and_only_children_overtake_it() {
    let mut bench = with_waiting_holder(8, (1, 2));
    let [large, small] = [(4, 14), (1, 2)].map(|size| bench.ask_as_holder(size, None));
    let child = bench.ask_as_holder((1, 2), Some(HOLDER));
    assert_eq!([large, small, child].map(|task| bench.is_granted(task)), [false, false, true]);
    bench.complete(child);
    bench.complete(HOLDER);
    assert!(bench.is_granted(large));
}

#[test]
fn a_long_stall_opens_one_further_parent() {
    let mut bench = with_waiting_holder(8, (4, 2));
    let parents = [(2, 12), (2, 2)].map(|size| bench.ask_as_holder(size, None));
    for is_overdue in [false, true] {
        bench.offer_loan((4, 2), KeeperRoom { stalled: Some(1), is_overdue, ..ROOM });
        assert_eq!(parents.map(|task| bench.is_granted(task)), [is_overdue, false]);
    }
}

#[test]
fn the_end_of_a_long_child_opens_no_further_parent() {
    let mut bench = with_waiting_holder(8, (4, 2));
    let [parent, first, second] = [None, Some(HOLDER), Some(HOLDER)].map(|it| bench.ask_as_holder((4, 14), it));
    bench.offer_loan((4, 2), KeeperRoom { stalled: Some(2), is_overdue: true, ..ROOM });
    bench.complete(first);
    assert_eq!([parent, second].map(|task| bench.is_granted(task)), [false, true]);
}

#[test]
fn a_further_child_leaves_no_more_memory_than_the_parents_hold_and_only_if_it_borrows() {
    for (parent, memory, starts) in [((4, 2), 6, true), ((4, 2), 7, false), ((0, 2), 7, true)] {
        let mut bench = with_waiting_holder(8, parent);
        let children = [(); 2].map(|()| bench.ask_as_holder((2, memory), Some(HOLDER)));
        assert_eq!(children.map(|task| bench.is_granted(task)), [true, starts], "{memory} bytes below {parent:?}");
    }
}

#[test]
fn a_child_without_its_permits_has_its_depth_for_an_earmark() {
    let mut bench = with_offers(&[("memory", 4)], &[]);
    let task = bench.ask(("memory", 1), 0);
    let offer = WorkerOffer { held_by_parents: Resources::from_iter([("memory", 1)]), ..offering(&[("memory", 4)]) };
    bench.hello_offering(B, offer.into(), &[]);
    bench.settle();
    let mut child = asking(("memory", 4), 0);
    child.options.parent = Some(Parent { task, fence: bench.grant(task).1.fence });
    child.plan.limits.one_per = Some("key".into());
    bench.operate(Operation::submit(vec![child]));
    let depths: Vec<Depth> =
        bench.state.waiting_tasks().blocked().map(|(_, requirements)| requirements.depth).collect();
    assert_eq!(depths, [Depth::TOP.below()]);
}

#[test]
fn a_large_task_starts_amid_small_ones_of_a_higher_priority() {
    let mut bench = with_offers(&[("cpus", 2)], &[]);
    let mut running = VecDeque::from([1; 3].map(|cpus| bench.ask(("cpus", cpus), 1)));
    let large = bench.ask(("cpus", 2), 0);
    let starts = (0..40).any(|_| {
        running.push_back(bench.ask(("cpus", 1), 1));
        bench.complete(running.pop_front().unwrap());
        bench.is_granted(large)
    });
    assert!(starts);
}

#[test]
fn an_earmark_behind_a_parent_is_suspended_after_ten_minutes() {
    let mut bench = with_offers(&[("memory", 4)], &[]);
    let [_parent, _large, small] = [1, 4, 1].map(|bytes| bench.ask(("memory", bytes), 0));
    let offer = WorkerOffer { held_by_parents: Resources::from_iter([("memory", 1)]), ..offering(&[("memory", 4)]) };
    let waited = (1..700).find(|_| {
        bench.wait(Duration::from_secs(1));
        bench.hello_offering(B, offer.clone().into(), &[]);
        bench.settle();
        bench.is_granted(small)
    });
    assert_eq!(waited, Some(600));
}

#[test]
fn neither_the_next_master_nor_the_log_grants_the_gpu_of_a_stopping_attempt() {
    let mut bench = with_offers(&[("gpus", 1)], &[]);
    let [first, task] = [1; 2].map(|gpus| bench.ask(("gpus", gpus), 0));
    bench.operate(Operation::Cancel { task: first, reason: String::new() });
    bench.begin(2);
    bench.hello_with(B, &[("gpus", 1)]);
    bench.wait(Duration::from_secs(1));
    let (attempt, session) = (Attempt { task, number: 1 }, bench.session(B));
    let grant = Command::Master(MasterCommand::Assign { attempt, session });
    assert!(!bench.proposed().contains(&grant));
    bench.commit(&[grant]);
    assert!(!bench.is_granted(task));
}

/// Returns a master and a small member that waits. Its job keeps its one place for a member that only B can run.
pub(super) fn behind_a_large_member() -> (Bench, TaskId) {
    let mut bench = with_offers(&[("cpus", 4)], &[("cpus", 1)]);
    bench.ask(("cpus", 4), 0);
    let job = || JobRef::new("job", None);
    let limited =
        tenure_state::with_fields!(NewJob { settings: vec![JobSetting::MaxRunning(Some(1))], ..NewJob::new() });
    bench.operate(Operation::Job(job(), JobAction::Open(Box::new(limited))));
    let sizes = std::iter::once(4).chain([1; 70]);
    let tasks = sizes.map(|cpus| JobTask::new(asking(("cpus", cpus), 0), "")).collect();
    bench.operate(Operation::Job(job(), JobAction::Add { first: 1, tasks }));
    bench.settle();
    let large = TaskId(2);
    (1..=64).for_each(|later| bench.complete(TaskId(large.0 + later)));
    let next = TaskId(large.0 + 65);
    assert_eq!(bench.worker(next), None);
    (bench, next)
}

/// Returns a master whose worker has 4 CPUs and 16 bytes. [`HOLDER`] waits there with these amounts.
fn with_waiting_holder(slots: u32, held: (u64, u64)) -> Bench {
    let mut bench = with_offers(&[("cpus", 4), ("memory", 16)], &[]);
    bench.ask_as_holder(held, None);
    bench.offer_loan(held, KeeperRoom { slots, ..ROOM });
    bench
}

/// Returns a master whose two workers have one of four CPUs free.
fn nearly_full() -> Bench {
    let mut bench = with_offers(&[("cpus", 4)], &[("cpus", 4)]);
    bench.ask(("cpus", 3), 0);
    bench.ask(("cpus", 3), 0);
    bench
}

pub(super) fn with_offers(of_b: &[(&str, u64)], of_c: &[(&str, u64)]) -> Bench {
    let mut bench = Bench::new();
    bench.hello_with(B, of_b);
    bench.hello_with(C, of_c);
    bench
}

fn offering(offered: &[(&str, u64)]) -> WorkerOffer {
    WorkerOffer { slots: 8, resources: offered.iter().copied().collect(), ..offer().into() }
}

pub(super) fn asking(asked: (&str, u64), priority: i32) -> TaskDefinition {
    let mut task = TaskDefinition::from(TaskSpec { priority, ..echo() });
    task.options.resources = Resources::from_iter([asked]);
    task
}

impl Bench {
    fn hello_with(&mut self, node: NodeId, offered: &[(&str, u64)]) {
        self.hello_offering(node, offering(offered).into(), &[]);
        self.settle();
    }

    fn offer_loan(&mut self, (cpus, memory): (u64, u64), room: KeeperRoom) {
        let own = offering(&[("cpus", 4), ("memory", 16)]);
        let held_by_parents = Resources::from_iter([("cpus", cpus), ("memory", memory)]);
        let offer = WorkerOffer { slots: room.slots + 1, held_by_parents, keeper_room: Some(room), ..own };
        self.hello_offering(B, offer.into(), &[]);
        self.settle();
    }

    /// Lets the two workers offer so many CPUs for some seconds.
    pub(super) fn keep_offering(&mut self, seconds: u32, of_b: u64, of_c: u64) {
        for _ in 0..seconds {
            self.wait(Duration::from_secs(1));
            self.hello_with(B, &[("cpus", of_b)]);
            self.hello_with(C, &[("cpus", of_c)]);
        }
    }

    pub(super) fn ask(&mut self, asked: (&str, u64), priority: i32) -> TaskId {
        self.submit_definition(asking(asked, priority))
    }

    fn ask_as_holder(&mut self, (cpus, memory): (u64, u64), parent: Option<TaskId>) -> TaskId {
        let mut task = asking(("memory", memory), 0);
        task.options.resources.cpus = cpus;
        task.options.parent = parent.map(|task| Parent { task, fence: self.grant(task).1.fence });
        self.submit_definition(task)
    }

    pub(super) fn submit_definition(&mut self, task: TaskDefinition) -> TaskId {
        let Answer::Submitted(submitted) = self.operate(Operation::submit(vec![task])) else {
            panic!("it was refused")
        };
        self.settle();
        submitted[0].task
    }

    pub(super) fn complete(&mut self, task: TaskId) {
        let (node, HeldGrant { fence, .. }) = self.grant(task);
        self.hear(node, ToMaster::Finish { task, fence, outcome: done() });
        self.settle();
    }

    fn worker(&self, task: TaskId) -> Option<NodeId> {
        self.is_granted(task).then(|| self.grant(task).0)
    }
}

const HOLDER: TaskId = TaskId(1);
const ROOM: KeeperRoom = KeeperRoom { deepest: Depth::TOP, slots: 8, cpus: 4, stalled: None, is_overdue: false };
