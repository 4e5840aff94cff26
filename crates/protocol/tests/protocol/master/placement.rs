//! Tests of the placement of tasks on workers.

use std::assert_matches;

use tenure_state::{TaskLimits, TaskPlan};

use super::*;

/// Returns a submission of this many tasks that is about to become an entry, and the request to the master about it.
fn incoming(bench: &mut Bench, count: usize) -> (Command, Vec<IncomingTask>) {
    incoming_as(bench, vec![echo(); count])
}

fn incoming_as(bench: &mut Bench, specs: Vec<TaskSpec>) -> (Command, Vec<IncomingTask>) {
    bench.client.1 = bench.client.1.next();
    let (session, seq) = bench.client;
    let incoming = specs.iter().zip(0..).map(|(spec, place)| IncomingTask {
        ticket: Ticket { client: session, seq, place },
        requirements: tenure_state::Requirements::of(spec),
        priority: spec.priority,
    });
    let tasks = incoming.collect();
    (Command::Client { session, seq, first_incomplete: seq, operation: Operation::Submit(specs) }, tasks)
}

#[test]
fn what_is_about_to_be_recorded_is_granted_in_the_same_entry_as_far_as_there_is_room() {
    let mut bench = Bench::with_workers(&[(B, 1), (C, 1)]);
    let (submission, tasks) = incoming(&mut bench, 3);
    let epoch = bench.epoch;
    bench.step(Input::Submitting { epoch, tasks: tasks.clone() });
    let mut entry = vec![submission];
    entry.extend(bench.proposed());
    assert_eq!(entry.len(), 3, "two of them have room");
    bench.step(Input::Submitting { epoch, tasks });
    assert_eq!(bench.proposed(), [], "a request that comes twice asks for no more");
    bench.commit(&entry);
    let ids = [TaskId(1), TaskId(2)];
    assert_eq!(bench.dispatched(), [(B, ids[0]), (C, ids[1])]);
    assert_eq!(bench.proposed(), [], "the third waits for a slot");
    let (node, held) = bench.grant(ids[0]);
    let outcome = Outcome::done(Bytes::new());
    bench.hear(node, ToMaster::Finish { task: ids[0], fence: held.fence, outcome });
    bench.settle();
    assert_eq!(bench.dispatched(), [(B, TaskId(3))]);
}

#[test]
fn of_what_is_about_to_be_recorded_the_highest_priority_is_granted_first() {
    let mut bench = Bench::with_workers(&[(B, 1), (C, 1)]);
    let specs = [0, 100, 0, 100].map(|priority| TaskSpec { priority, ..echo() });
    let (submission, tasks) = incoming_as(&mut bench, specs.to_vec());
    let epoch = bench.epoch;
    bench.step(Input::Submitting { epoch, tasks });
    let mut entry = vec![submission];
    entry.extend(bench.proposed());
    bench.commit(&entry);
    assert_eq!(bench.dispatched(), [(B, TaskId(2)), (C, TaskId(4))]);
}

#[test]
fn a_late_early_grant_takes_room_at_two_workers_until_the_log_has_answered() {
    let mut bench = Bench::with_workers(&[(B, 2), (C, 2)]);
    let (submission, tasks) = incoming(&mut bench, 1);
    let epoch = bench.epoch;
    bench.step(Input::Submitting { epoch, tasks });
    let mut late = bench.proposed();
    bench.commit(&[submission]);
    late.extend(bench.proposed());
    let (second, tasks) = incoming(&mut bench, 1);
    bench.step(Input::Submitting { epoch, tasks });
    late.push(second);
    late.extend(bench.proposed());
    bench.commit(&late);
    assert_eq!(bench.dispatched(), [(B, TaskId(1)), (B, TaskId(2))], "C looked as busy as B");
    let third = bench.submit(echo());
    bench.settle();
    assert_eq!(bench.dispatched(), [(C, third)]);
}

#[test]
fn a_grant_whose_submission_was_refused_takes_no_room() {
    let mut bench = Bench::with_workers(&[(B, 1)]);
    let (_, tasks) = incoming(&mut bench, 1);
    let epoch = bench.epoch;
    bench.step(Input::Submitting { epoch, tasks });
    let grant = bench.proposed();
    assert_eq!(grant.len(), 1);
    assert_eq!(bench.commit(&grant), [Answer::Refused(Refused::NotFound)]);
    let task = bench.submit(echo());
    bench.settle();
    assert_eq!(bench.dispatched(), [(B, task)]);
}

#[test]
fn a_request_that_is_twice_in_one_entry_takes_one_slot() {
    let mut bench = Bench::with_workers(&[(B, 2)]);
    let (submission, tasks) = incoming(&mut bench, 1);
    bench.step(Input::Submitting { epoch: bench.epoch, tasks: [tasks.clone(), tasks].concat() });
    let mut entry = vec![submission.clone(), submission];
    entry.extend(bench.proposed());
    bench.commit(&entry);
    let next = bench.submit(echo());
    bench.settle();
    assert_eq!(bench.dispatched(), [(B, TaskId(1)), (B, next)]);
}

#[test]
fn what_comes_does_not_overtake_what_waits() {
    let mut bench = Bench::with_workers(&[(B, 1)]);
    let first = bench.submit_all(vec![echo(); 2])[0];
    let commands = bench.proposed();
    bench.commit(&commands);
    let (_, held) = bench.grant(first);
    let outcome = Outcome::done(Bytes::new());
    bench.hear(B, ToMaster::Finish { task: first, fence: held.fence, outcome });
    let finish = bench.proposed();
    let (_, tasks) = incoming(&mut bench, 1);
    let epoch = bench.epoch;
    bench.step(Input::Submitting { epoch, tasks });
    assert_eq!(bench.proposed(), []);
    bench.commit(&finish);
    assert!(bench.is_granted(TaskId(2)), "the oldest is next");
}

#[test]
fn nothing_is_dispatched_before_its_grant_is_applied() {
    let mut bench = Bench::with_workers(&[(B, 1)]);
    let task = bench.submit(echo());
    let commands = bench.proposed();
    assert_matches!(commands[..], [Command::Master(MasterCommand::Assign { .. })]);
    assert_eq!(bench.dispatched(), []);
    bench.wait(LAN.heartbeat);
    assert_eq!(bench.proposed(), [], "and nothing is proposed twice");
    bench.commit(&commands);
    assert_eq!(bench.dispatched(), [(B, task)]);
}

#[test]
fn the_least_loaded_worker_gets_it_and_never_more_than_it_has_slots() {
    let mut bench = Bench::with_workers(&[(OWN, 2), (B, 2), (C, 4)]);
    let tasks = bench.submit_all(vec![echo(); 9]);
    bench.settle();
    let mut counts = std::collections::BTreeMap::new();
    for (node, _) in bench.dispatched() {
        *counts.entry(node).or_insert(0) += 1;
    }
    assert_eq!(counts, [(OWN, 2), (B, 2), (C, 4)].into());
    assert!(!bench.is_granted(tasks[8]));
    let (node, held) = bench.grant(tasks[0]);
    bench.hear(node, ToMaster::Finish { task: tasks[0], fence: held.fence, outcome: done() });
    bench.settle();
    assert_eq!(bench.grant(tasks[8]).0, node);
}

#[test]
fn on_a_tie_the_masters_own_worker_comes_last() {
    let mut bench = Bench::with_workers(&[(OWN, 1), (B, 1), (C, 1)]);
    let tasks = bench.submit_all(vec![echo(); 3]);
    bench.settle();
    let order: Vec<NodeId> = tasks.iter().map(|&task| bench.grant(task).0).collect();
    assert_eq!(order, [B, C, OWN]);
}

#[test]
fn only_a_worker_with_the_handler_and_the_labels_gets_it() {
    let mut bench = Bench::new();
    let gpu = [("gpu".to_owned(), "yes".to_owned())];
    bench.hello_offering(B, Offer { slots: 9, ..offer() }, &[]);
    bench.hello_offering(C, Offer { slots: 9, labels: gpu.clone().into(), ..offer() }, &[]);
    bench.settle();
    let labelled = bench.submit_all(vec![TaskSpec { needs: gpu.into(), ..echo() }; 3]);
    let foreign = bench.submit(TaskSpec::new("paint", Bytes::new()));
    bench.settle();
    assert!(labelled.iter().all(|&task| bench.grant(task).0 == C));
    assert!(!bench.is_granted(foreign));
    bench.hello_offering(B, Offer { slots: 9, kinds: ["paint".to_owned()].into(), ..offer() }, &[]);
    bench.settle();
    assert_eq!(bench.grant(foreign).0, B, "until somebody says that it can");
}

#[test]
fn the_highest_priority_goes_first_then_the_oldest() {
    let mut bench = Bench::new();
    let specs = [0, 5, 5].map(|priority| TaskSpec { priority, ..echo() });
    let tasks = bench.submit_all(specs.to_vec());
    bench.hello(B, 1, &[]);
    bench.settle();
    let mut order = Vec::new();
    for _ in 0..3 {
        let task = tasks.iter().copied().find(|&task| bench.is_granted(task)).expect("one is granted");
        let (node, held) = bench.grant(task);
        bench.hear(node, ToMaster::Finish { task, fence: held.fence, outcome: done() });
        bench.settle();
        order.push(task);
    }
    assert_eq!(order, [tasks[1], tasks[2], tasks[0]]);
}

#[test]
fn a_task_that_failed_waits_out_its_backoff() {
    let mut bench = Bench::with_workers(&[(B, 1)]);
    let task = bench.submit(TaskSpec { backoff: 200 * MS, ..echo() });
    bench.settle();
    let (node, held) = bench.grant(task);
    let outcome = Outcome::Failed { message: "no".into(), retry: true, output: Bytes::new() };
    bench.hear(node, ToMaster::Finish { task, fence: held.fence, outcome });
    bench.settle();
    bench.wait(199 * MS);
    bench.settle();
    assert!(!bench.is_granted(task));
    let wait = bench.mastership.next_deadline().since(bench.now);
    assert!(wait <= 52 * MS, "it wakes by itself, in {wait:?}");
    bench.wait(wait);
    bench.settle();
    assert!(bench.is_granted(task));
}

#[test]
fn what_was_handed_back_goes_elsewhere_and_nothing_more_comes_until_the_next_report() {
    let mut bench = Bench::with_workers(&[(B, 2), (C, 1)]);
    let tasks = bench.submit_all(vec![echo(); 2]);
    bench.settle();
    let (_, held) = bench.grant(tasks[0]);
    assert_eq!((bench.grant(tasks[0]).0, bench.grant(tasks[1]).0), (B, C));
    bench.said();
    bench.hear(B, ToMaster::HandBack { task: tasks[0], fence: held.fence, never_started: true });
    bench.settle();
    assert!(!bench.is_granted(tasks[0]), "C is full and B said that it has no room");
    assert_eq!(bench.cancelled(), []);
    bench.renew(B, &[], 99);
    bench.settle();
    assert_eq!(bench.grant(tasks[0]).0, B);
}

#[test]
fn what_was_on_its_way_to_a_worker_that_says_goodbye_goes_to_another_one() {
    let mut bench = Bench::with_workers(&[(B, 1)]);
    let task = bench.submit(once());
    let session = bench.session(B);
    bench.hear(B, ToMaster::Goodbye { session, begun: Begun::default() });
    bench.settle();
    assert!(!bench.is_granted(task), "the grant was in the log before the goodbye");
    bench.hello(C, 1, &[]);
    bench.settle();
    assert_eq!(bench.grant(task).0, C);
}

#[test]
fn no_more_than_a_bounded_number_of_decisions_is_under_way() {
    let mut bench = Bench::with_workers(&[(B, 10_000)]);
    let mut tasks = Vec::new();
    for _ in 0..2 {
        tasks.extend(bench.submit_all(vec![echo(); UNDER_WAY_MAX]));
    }
    let first = bench.proposed();
    assert_eq!(first.len(), UNDER_WAY_MAX);
    bench.commit(&first);
    bench.settle();
    assert!(tasks.iter().all(|task| bench.is_granted(*task)), "the others follow as soon as there is room for them");
}

#[test]
fn decisions_that_were_dropped_are_made_again_a_heartbeat_later() {
    let mut bench = Bench::with_workers(&[(B, 1)]);
    let task = bench.submit(echo());
    let first = bench.proposed();
    bench.step(Input::Dropped { epoch: Epoch(1) });
    assert_eq!(bench.proposed(), []);
    assert_eq!(bench.mastership.next_deadline(), bench.now + LAN.heartbeat);
    bench.wait(LAN.heartbeat);
    let second = bench.proposed();
    assert_eq!(first, second);
    bench.commit(&[first, second].concat());
    assert_eq!(bench.dispatched(), [(B, task)], "even if they were not dropped after all");
}

#[test]
fn what_was_decided_or_applied_in_another_epoch_changes_nothing() {
    let mut bench = Bench::with_workers(&[(B, 1)]);
    let task = bench.submit(echo());
    let old = bench.proposed();
    bench.step(Input::End { epoch: Epoch(1) });
    bench.begin(3);
    bench.said();
    let mut changes = Vec::new();
    bench.state.clone().apply(time(bench.now), &old[0], &mut changes);
    let (time, waiting) = (time(bench.now), bench.state.waiting_tasks());
    bench.step(Input::Applied { epoch: Epoch(1), time, waiting: Box::new(waiting), changes });
    bench.step(Input::End { epoch: Epoch(1) });
    assert_eq!(bench.mastership.epoch(), Some(Epoch(3)));
    assert_eq!(bench.dispatched(), []);
    bench.hello(B, 1, &[]);
    bench.settle();
    assert_eq!(bench.dispatched(), [(B, task)]);
}

#[test]
fn a_paused_kind_starts_nothing_until_it_is_resumed() {
    let mut bench = Bench::with_workers(&[(B, 1)]);
    let backoff = TaskSpec { backoff: MS, ..echo() };
    let task = bench.submit(backoff);
    bench.settle();
    let (node, held) = bench.grant(task);
    bench.pause(PauseOperation::PauseKind("echo".into()));
    let outcome = Outcome::Failed { message: "no".into(), retry: true, output: Bytes::new() };
    bench.hear(node, ToMaster::Finish { task, fence: held.fence, outcome });
    bench.settle();
    bench.wait(LAN.renewal);
    let fresh = bench.submit(echo());
    bench.settle();
    assert!(![task, fresh].iter().any(|&task| bench.is_granted(task)), "neither a retry nor a new task");
    let (_, tasks) = incoming(&mut bench, 1);
    bench.step(Input::Submitting { epoch: bench.epoch, tasks });
    assert_eq!(bench.proposed(), [], "nothing is granted with its submission either");
    // The next master knows of it, too.
    bench.step(Input::End { epoch: Epoch(1) });
    bench.begin(2);
    bench.hello(B, 1, &[]);
    bench.settle();
    assert!(!bench.is_granted(task) && !bench.is_granted(fresh));
    bench.pause(PauseOperation::ResumeKind("echo".into()));
    bench.settle();
    assert!(bench.is_granted(task), "the oldest begins at once");
}

#[test]
fn a_task_that_loses_its_permits_takes_no_slot() {
    let mut bench = Bench::new();
    bench.hello_offering(B, Offer { kinds: ["echo".to_owned(), "other".to_owned()].into(), ..offer() }, &[]);
    bench.settle();
    let limits = TaskLimits { one_per: Some("customer-17".into()), ..TaskLimits::default() };
    let plans = [(0, TaskPlan { limits, ..TaskPlan::default() })].into();
    let tasks = vec![TaskSpec { backoff: Duration::ZERO, ..echo() }];
    bench.operate(Operation::SubmitPlanned { tasks, plans });
    bench.settle();
    let task = TaskId(1);
    let (_, held) = bench.grant(task);
    let outcome = Outcome::Failed { message: "no".into(), retry: true, output: Bytes::new() };
    bench.hear(B, ToMaster::Finish { task, fence: held.fence, outcome });
    let finish = bench.proposed();
    bench.commit(&finish);
    let retry = bench.proposed();
    let is_grant = |command: &Command| matches!(command, Command::Master(MasterCommand::Assign { .. }));
    assert!(retry.iter().any(is_grant), "{retry:?}");
    bench.pause(PauseOperation::PauseKind("echo".into()));
    let other = bench.submit(TaskSpec::new("other", ""));
    bench.commit(&retry);
    bench.settle();
    assert!(bench.is_granted(other) && !bench.is_granted(task));
    let (_, held) = bench.grant(other);
    bench.hear(B, ToMaster::Finish { task: other, fence: held.fence, outcome: done() });
    bench.pause(PauseOperation::ResumeKind("echo".into()));
    bench.settle();
    assert!(bench.is_granted(task));
}

#[test]
fn a_drained_worker_finishes_its_attempts_and_gets_no_more() {
    let mut bench = Bench::with_workers(&[(B, 2), (C, 1)]);
    let first = bench.submit(echo());
    bench.settle();
    let (node, held) = bench.grant(first);
    assert_eq!(node, B);
    bench.pause(PauseOperation::DrainWorker(B));
    let tasks = bench.submit_all(vec![echo(); 2]);
    bench.settle();
    assert_eq!((bench.grant(tasks[0]).0, bench.is_granted(tasks[1])), (C, false));
    bench.hear(B, ToMaster::Finish { task: first, fence: held.fence, outcome: done() });
    bench.settle();
    assert!(!bench.is_granted(tasks[1]));
    bench.pause(PauseOperation::ResumeWorker(B));
    bench.settle();
    assert_eq!(bench.grant(tasks[1]).0, B);
}

/// Returns tasks of these priorities that wait for a worker, in the order of their submission.
fn waiting(bench: &mut Bench, priorities: &[(i32, usize)]) -> Vec<TaskId> {
    let specs = priorities.iter().flat_map(|&(priority, count)| vec![TaskSpec { priority, ..echo() }; count]);
    bench.submit_all(specs.collect())
}

/// Lets one task after the other run to its end, and returns the first ones in the order in which they began.
fn run_one_by_one(bench: &mut Bench, tasks: &[TaskId], count: usize) -> Vec<TaskId> {
    let run = |_| {
        let task = tasks.iter().copied().find(|&task| bench.is_granted(task)).expect("one is granted");
        let (node, held) = bench.grant(task);
        bench.hear(node, ToMaster::Finish { task, fence: held.fence, outcome: done() });
        bench.settle();
        task
    };
    (0..count).map(run).collect()
}

#[test]
fn one_of_eight_placements_is_for_the_oldest_task() {
    let mut bench = Bench::new();
    let tasks = waiting(&mut bench, &[(-5, 1), (-3, 1), (5, 20)]);
    bench.hello(B, 1, &[]);
    bench.settle();
    let order = run_one_by_one(&mut bench, &tasks, 17);
    assert_eq!((order[7], order[15]), (tasks[0], tasks[1]));
    assert_eq!((order[0], order[6], order[8], order[16]), (tasks[2], tasks[8], tasks[9], tasks[16]));
}

#[test]
fn old_tasks_have_their_turns_within_one_placement_too() {
    let mut bench = Bench::new();
    let tasks = waiting(&mut bench, &[(0, 3), (1, 3), (5, 40)]);
    bench.hello(B, 24, &[]);
    bench.settle();
    let granted: Vec<bool> = tasks[..6].iter().map(|&task| bench.is_granted(task)).collect();
    assert_eq!(granted, [true, true, true, false, false, false]);
}

/// Returns a task of this tenant.
fn of_tenant(tenant: &str) -> TaskSpec {
    let mut spec = echo();
    spec.needs.insert(tenure_state::migration::TENANT_LABEL.into(), tenant.into());
    spec
}

#[test]
fn tenants_take_turns_however_many_tasks_each_has() {
    let mut bench = Bench::new();
    let mut specs = vec![of_tenant("large"); 20];
    specs.extend(vec![of_tenant("small"); 2]);
    specs.extend([echo(), TaskSpec { priority: 1, ..of_tenant("large") }]);
    let tasks = bench.submit_all(specs);
    bench.hello(B, 1, &[]);
    bench.settle();
    let order = run_one_by_one(&mut bench, &tasks, 7);
    // The priority comes first. Then those come first that have had no turn.
    let expected = [23, 20, 22, 0, 21, 1, 2].map(|place: usize| tasks[place]);
    assert_eq!(order, expected);
}

#[test]
fn tenants_share_the_slots_of_one_placement() {
    let mut bench = Bench::new();
    let large = bench.submit_all(vec![of_tenant("large"); 20]);
    let small = bench.submit_all(vec![of_tenant("small"); 3]);
    bench.hello(B, 8, &[]);
    bench.settle();
    let count = |tasks: &[TaskId]| tasks.iter().filter(|&&task| bench.is_granted(task)).count();
    assert_eq!((count(&large), count(&small)), (5, 3));
}

#[test]
fn neither_early_grants_nor_prefetching_decide_between_tenants() {
    let mut bench = with_prefetching(1);
    let (submission, tasks) = incoming_as(&mut bench, ["a", "a", "b", "b"].map(of_tenant).to_vec());
    bench.step(Input::Submitting { epoch: bench.epoch, tasks });
    assert_eq!(bench.proposed(), []);
    bench.commit(&[submission]);
    bench.settle();
    assert_eq!([1, 2, 3, 4].map(|id| bench.is_granted(TaskId(id))), [true, false, true, false]);
}

/// Returns a master at which `B` prefetches two attempts beyond its one slot, and `C` has these slots.
fn with_prefetching(slots: u32) -> Bench {
    let mut bench = Bench::with_workers(&[(B, 1), (C, slots)]);
    let prefetching = tenure_state::WorkerOffer { slots: 1, prefetch: 2, ..offer().into() };
    bench.hello_offering(B, prefetching.into(), &[]);
    bench.settle();
    bench
}

#[test]
fn a_task_is_prefetched_only_if_no_slot_is_free() {
    let mut bench = with_prefetching(3);
    let tasks = bench.submit_all(vec![echo(); 7]);
    bench.settle();
    assert_eq!(tasks[..6].iter().map(|&task| bench.grant(task).0).collect::<Vec<_>>(), [B, C, C, C, B, B]);
    assert!(!bench.is_granted(tasks[6]));
}

#[test]
fn a_later_attempt_is_neither_prefetched_nor_starved() {
    let mut bench = with_prefetching(0);
    let tasks = bench.submit_all(vec![echo(); 6]);
    bench.settle();
    let [first, second, third] = [0, 1, 2].map(|at| bench.grant(tasks[at]).1);
    bench.hear(B, ToMaster::HandBack { task: tasks[2], fence: third.fence, never_started: true });
    bench.settle();
    bench.renew(B, &[first, second], 0);
    for held in [first, second] {
        bench.settle();
        assert!(!tasks[2..].iter().any(|&task| bench.is_granted(task)));
        bench.hear(B, ToMaster::Finish { task: held.attempt.task, fence: held.fence, outcome: done() });
    }
    bench.settle();
    assert!(tasks[2..5].iter().all(|&task| bench.is_granted(task)));
}

#[test]
fn a_task_whose_grant_counts_as_its_start_waits_for_a_slot() {
    let limits = TaskLimits { one_per: Some("customer-17".into()), ..TaskLimits::default() };
    let deadline = Some(tenure_state::When::In(Duration::from_mins(1)));
    for (spec, plan) in [
        (once(), None),
        (echo(), Some(TaskPlan { limits, ..TaskPlan::default() })),
        (echo(), Some(TaskPlan { deadline, ..TaskPlan::default() })),
    ] {
        let mut bench = with_prefetching(0);
        let plans = plan.into_iter().map(|plan| (2, plan)).collect();
        bench.operate(Operation::SubmitPlanned { tasks: vec![echo(), echo(), spec, echo()], plans });
        bench.settle();
        assert_eq!([1, 2, 3, 4].map(|id| bench.is_granted(TaskId(id))), [true, true, false, false]);
    }
}
