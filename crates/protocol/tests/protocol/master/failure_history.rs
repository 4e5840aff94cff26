//! Tests of tasks that have failed or whose workers have died: on which workers they run next.

use std::assert_matches;

use tenure_protocol::master::inspection::TIMEOUT;
use tenure_state::{
    Failing, GpuOffer, GpuSet, Limit, LimitOperation, LiveTask, PolicyChoices, Query, TaskDefinition, TaskLimits,
    TaskPlan, WorkerOffer,
};

use super::*;

const NODES: [NodeId; 3] = [OWN, B, C];

fn failed() -> Outcome {
    Outcome::Failed { message: "no such file".into(), retry: true, output: Bytes::new() }
}

/// Returns a task whose retries follow immediately.
fn eager() -> TaskSpec {
    TaskSpec { backoff: Duration::ZERO, ..echo() }
}

impl Bench {
    fn finish(&mut self, task: TaskId, outcome: Outcome) -> NodeId {
        let (node, held) = self.grant(task);
        let message = ToMaster::Finish { task, fence: held.fence, outcome };
        self.step(Input::Message { from: node, incarnation: self.incarnation(node), message });
        self.settle();
        node
    }

    /// Lets time pass while the workers of these nodes renew their sessions.
    pub(super) fn live(&mut self, nodes: &[NodeId], span: Duration) {
        let end = self.now + span;
        while self.now < end {
            self.wait(LAN.renewal.min(end.since(self.now)));
            for &node in nodes {
                let view = self.state.master_view(self.epoch);
                let session = view.nodes.iter().find(|session| session.node == node).expect("it is here").clone();
                let held = self.held(node);
                let seen = held.iter().map(|held| held.fence).max().unwrap_or(Fence(0));
                let (epoch, sent) = (self.epoch, self.now);
                let message = ToMaster::Renew { epoch, session: session.session, held, seen, sent };
                self.step(Input::Message { from: node, incarnation: session.incarnation, message });
            }
            self.settle();
        }
    }

    fn held(&self, node: NodeId) -> Vec<HeldGrant> {
        let tasks = self.state.master_view(self.epoch).tasks;
        let grants = tasks.iter().filter_map(|task| Some((task.id, task.assigned?)));
        let own = grants.filter(|(_, grant)| grant.node == node);
        own.map(|(task, grant)| HeldGrant { attempt: Attempt { task, number: grant.number }, fence: grant.fence })
            .collect()
    }

    fn tasks_on(&self, node: NodeId) -> Vec<TaskId> {
        self.held(node).iter().map(|held| held.attempt.task).collect()
    }

    fn incarnation(&self, node: NodeId) -> Incarnation {
        let view = self.state.master_view(self.epoch);
        view.nodes.iter().find(|session| session.node == node).expect("it is here").incarnation
    }

    /// Kills the process of a node and starts it again with this number of slots.
    fn kill(&mut self, node: NodeId, slots: u32) {
        let incarnation = self.incarnation(node);
        if node != OWN {
            self.step(Input::LinkDown { node, incarnation });
            self.step(Input::Evidence { node, incarnation });
            self.settle();
            self.step(Input::LinkUp { node, incarnation: incarnation.next() });
        }
        let (epoch, sent) = (self.epoch, self.now);
        let message = ToMaster::Hello { epoch, offer: Offer { slots, ..offer() }.into(), held: Vec::new(), sent };
        self.step(Input::Message { from: node, incarnation: incarnation.next(), message });
        self.settle();
    }

    /// Lets B and C offer four slots each.
    fn greet_both(&mut self) {
        let offer = Offer::from(WorkerOffer { slots: 4, ..offer().into() });
        for node in [B, C] {
            self.hello_offering(node, offer.clone(), &[]);
        }
        self.settle();
    }

    fn failing(&self, node: NodeId) -> Option<Failing> {
        let Answer::Nodes(nodes) = self.state.query(&Query::Nodes) else { panic!("no nodes") };
        nodes.iter().find(|view| view.node == node).expect("it is here").offer.failing.as_deref().cloned()
    }
}

#[test]
fn a_retry_waits_for_a_node_on_which_the_task_has_not_failed() {
    let mut bench = Bench::with_workers(&[(B, 1), (C, 1)]);
    let [first, other] = bench.submit_all(vec![eager(); 2])[..] else { panic!("two tasks") };
    bench.settle();
    assert_eq!((bench.grant(first).0, bench.grant(other).0), (B, C));
    bench.finish(first, failed());
    assert!(!bench.is_granted(first), "B has room, and it has failed there");
    bench.finish(other, done());
    assert_eq!(bench.grant(first).0, C);
}

#[test]
fn a_retry_does_not_wait_for_ever() {
    let mut bench = Bench::with_workers(&[(B, 1), (C, 1)]);
    let [first, _] = bench.submit_all(vec![eager(); 2])[..] else { panic!("two tasks") };
    bench.settle();
    bench.finish(first, failed());
    bench.live(&[B, C], TIMEOUT - MS);
    assert!(!bench.is_granted(first));
    let wait = bench.mastership.next_deadline().since(bench.now);
    assert!(wait <= MS, "it wakes by itself, in {wait:?}");
    bench.live(&[B, C], MS);
    assert_eq!(bench.grant(first).0, B);
}

#[test]
fn beside_other_work_the_only_task_that_fails_waits_once() {
    let (mut bench, mut other) = (Bench::with_workers(&[(B, 1), (C, 1)]), echo());
    let task = bench.submit(TaskSpec { retries: 2, ..eager() });
    bench.settle();
    other.needs.insert(tenure_state::migration::TENANT_LABEL.into(), "other".into());
    bench.submit(other);
    bench.settle();
    bench.finish(task, failed());
    bench.live(&[B, C], TIMEOUT);
    assert_eq!([failed(), done()].map(|outcome| bench.finish(task, outcome)), [B, B]);
}

#[test]
fn last_tries_wait_five_minutes_for_a_worker_with_other_work_or_a_waiting_parent() {
    for (tenant, memory) in [("other", 0), ("own", 1)] {
        let spec = |tenant: &str| {
            let mut spec = TaskSpec { retries: 1, ..eager() };
            spec.needs.insert(tenure_state::migration::TENANT_LABEL.into(), tenant.into());
            spec
        };
        let mut bench = Bench::new();
        let offer = WorkerOffer { slots: 1, ..offer().into() };
        let held_by_parents = [("memory", memory)].into_iter().collect();
        bench.hello_offering(C, WorkerOffer { held_by_parents, ..offer.clone() }.into(), &[]);
        bench.submit(spec(tenant));
        bench.settle();
        bench.hello_offering(B, offer.into(), &[]);
        let tasks = bench.submit_all(vec![spec("own"); 2]);
        bench.settle();
        assert!(tasks.iter().all(|&task| bench.finish(task, failed()) == B));
        bench.live(&[B, C], 9 * TIMEOUT);
        assert!(bench.tasks_on(B).is_empty());
        bench.live(&[B, C], 2 * TIMEOUT);
        assert!(tasks.iter().all(|&task| bench.finish(task, failed()) == B), "a return prolongs nothing");
    }
}

#[test]
fn tasks_without_retries_prefer_other_workers_and_stay_away_after_a_success_there() {
    let mut bench = Bench::with_workers(&[(B, 1), (C, 1)]);
    let submit = |bench: &mut Bench| {
        let task = bench.submit(TaskSpec { retries: 0, ..echo() });
        bench.settle();
        task
    };
    let first = submit(&mut bench);
    assert_eq!(bench.finish(first, failed()), B);
    let long = submit(&mut bench);
    for _ in 0..2 {
        let task = submit(&mut bench);
        assert_eq!(bench.finish(task, failed()), B);
    }
    assert_eq!(bench.finish(long, done()), C);
    let [_, last] = [(); 2].map(|()| submit(&mut bench));
    assert!(!bench.is_granted(last) && bench.tasks_on(B).is_empty());
}

#[test]
fn a_retry_goes_to_the_same_node_at_once_if_no_other_one_can_run_it() {
    let mut bench = Bench::new();
    let gpu = [("gpu".to_owned(), "yes".to_owned())];
    bench.hello_offering(B, Offer { labels: gpu.clone().into(), ..offer() }, &[]);
    bench.hello_offering(C, offer(), &[]);
    bench.settle();
    let task = bench.submit(TaskSpec { needs: gpu.into(), ..eager() });
    bench.settle();
    for _ in 0..3 {
        assert_eq!(bench.finish(task, failed()), B);
    }
    bench.finish(task, done());
    assert_matches!(bench.state.task_state(task), Some(TaskState::Done { .. }));
}

/// Submits `count` tasks one after the other and runs them; on `sick` they fail. Returns how many attempts ran there.
fn run_tasks(bench: &mut Bench, count: usize, spec: &TaskSpec, sick: NodeId) -> usize {
    run_tasks_of(None, bench, count, spec, sick)
}

/// Does the same for tasks with a submitter.
fn run_tasks_of(submitter: Option<&str>, bench: &mut Bench, count: usize, spec: &TaskSpec, sick: NodeId) -> usize {
    let (mut submission, mut on_sick) = (Operation::Submit(vec![spec.clone()]), 0);
    submitter.into_iter().for_each(|name| submission.set_submitter(name));
    for _ in 0..count {
        let Answer::Submitted(submitted) = bench.operate(submission.clone()) else { panic!("it was refused") };
        let task = submitted[0].task;
        bench.settle();
        while bench.is_granted(task) {
            let is_sick = bench.grant(task).0 == sick;
            on_sick += usize::from(is_sick);
            bench.finish(task, if is_sick { failed() } else { done() });
        }
        assert_matches!(bench.state.task_state(task), Some(TaskState::Done { .. }));
    }
    on_sick
}

#[test]
fn the_failures_of_one_submitter_bar_no_node_for_another_even_under_a_new_master() {
    let (mut bench, last_try) = (Bench::new(), TaskSpec { retries: 0, ..echo() });
    bench.greet_both();
    assert_eq!(run_tasks_of(Some("ada"), &mut bench, 3, &eager(), B), 3);
    bench.live(&[B, C], LAN.renewal);
    let report = bench.state.master_view(bench.epoch).nodes.iter().find_map(|it| it.offer.failing_in_words());
    assert!(report.unwrap().starts_with("tasks of kind `echo` that `ada` submits fail on"));
    for epoch in [2, 3] {
        assert_eq!(run_tasks_of(Some("ada"), &mut bench, 5, &last_try, B), 0);
        for other in [Some("bob"), None] {
            let mut submission = Operation::Submit(vec![last_try.clone(); 2]);
            other.into_iter().for_each(|name| submission.set_submitter(name));
            bench.operate(submission);
            bench.settle();
            let running = [B, C].map(|node| bench.tasks_on(node));
            assert_eq!(running.each_ref().map(Vec::len), [1, 1], "{other:?} uses both nodes");
            running.into_iter().flatten().for_each(|task| _ = bench.finish(task, done()));
        }
        bench.begin(epoch);
        bench.greet_both();
    }
}

#[test]
fn a_node_on_which_everything_fails_gets_only_probes_until_one_succeeds() {
    let mut bench = Bench::new();
    bench.greet_both();
    assert_eq!(run_tasks(&mut bench, 3, &eager(), B), 3, "on a tie B comes first");
    bench.live(&[B, C], LAN.renewal);
    let failing = bench.failing(B).expect("it is noted in the log");
    assert_eq!((failing.kind.as_str(), failing.why.as_str()), ("echo", "no such file"));
    assert_eq!(bench.failing(C), None);

    bench.live(&[B, C], TIMEOUT);
    assert_eq!(run_tasks(&mut bench, 20, &eager(), B), 1, "one of them is a probe");
    let last_try = TaskSpec { retries: 0, ..echo() };
    bench.live(&[B, C], TIMEOUT);
    assert_eq!(run_tasks(&mut bench, 20, &last_try, B), 0, "no task is a probe that may not fail");

    bench.begin(2);
    bench.greet_both();
    assert_eq!(run_tasks(&mut bench, 20, &last_try, B), 0, "a new master knows it");

    bench.live(&[B, C], TIMEOUT);
    let probe = bench.submit(eager());
    bench.settle();
    assert_eq!(bench.finish(probe, done()), B, "it works again");
    bench.live(&[B, C], LAN.renewal);
    assert_eq!(bench.failing(B), None);
    assert!(run_tasks(&mut bench, 3, &eager(), B) > 0);
}

#[test]
fn the_failures_of_one_tenant_bar_no_other() {
    let mut bench = Bench::with_workers(&[(B, 4), (C, 1)]);
    run_tasks(&mut bench, 3, &eager(), B);
    let own = TaskSpec { retries: 0, ..echo() };
    let mut other = own.clone();
    other.needs.insert(tenure_state::migration::TENANT_LABEL.into(), "other".into());
    let tasks = bench.submit_all(vec![own.clone(), own, other.clone(), other]);
    bench.settle();
    assert_eq!(bench.tasks_on(B), tasks[2..]);
    bench.live(&[B, C], 11 * TIMEOUT);
    assert!(bench.is_granted(tasks[1]) && bench.failing(B).is_none(), "the blame has lapsed");
}

#[test]
fn a_new_master_does_not_blame_other_work_for_the_failures_of_a_tenant() {
    let (mut bench, mut broken) = (Bench::new(), eager());
    bench.greet_both();
    broken.needs.insert(tenure_state::migration::TENANT_LABEL.into(), "other".into());
    run_tasks(&mut bench, 3, &broken, B);
    bench.live(&[B, C], LAN.renewal);
    assert!(bench.failing(B).is_some());
    bench.begin(2);
    bench.greet_both();
    bench.submit_all(vec![TaskSpec { retries: 0, ..echo() }; 8]);
    bench.settle();
    assert_eq!(bench.tasks_on(B).len(), 4);
}

/// Lets B offer the GPUs 4 to 7, and submits tasks that each have three tries and need one GPU.
fn on_four_gpus(tasks: usize) -> (Bench, Offer) {
    let mut bench = Bench::new();
    let offer = Offer::from(WorkerOffer {
        label: "n2".into(),
        slots: 8,
        resources: [("gpus", 4)].into_iter().collect(),
        gpus: GpuOffer::new(&["4", "5", "6", "7"].map(String::from), GpuSet::NONE),
        ..offer().into()
    });
    bench.hello_offering(B, offer.clone(), &[]);
    bench.settle();
    let mut task = TaskDefinition::from(TaskSpec { retries: 2, ..eager() });
    task.options.resources.gpus = 1;
    bench.operate(Operation::submit(vec![task; tasks]));
    (bench, offer)
}

#[test]
fn the_only_task_on_a_broken_gpu_keeps_its_last_try_for_another_one() {
    let ((mut bench, _), task) = (on_four_gpus(4), TaskId(3));
    bench.settle();
    bench.finish(task, failed());
    bench.live(&[B], TIMEOUT);
    assert!(bench.is_granted(task), "its second try is a probe");
    bench.finish(task, failed());
    bench.live(&[B], 22 * TIMEOUT);
    assert!(!bench.is_granted(task));
    let avoided = bench.why(task).workers.remove(0).examples.remove(0);
    assert_eq!(avoided.gpus, ["GPU 6"]);
    assert_eq!((avoided.end.time, avoided.end.tasks.len()), (None, 1));
    bench.finish(TaskId(1), done());
    let last = bench.state.master_view(bench.epoch).tasks.into_iter().find(|it| it.id == task).unwrap();
    assert_eq!(last.options.gpus_of(3), GpuSet::from_iter([0]));
}

#[test]
fn a_broken_gpu_fails_no_long_task_even_under_a_new_master() {
    let (mut bench, offer) = on_four_gpus(12);
    let is_broken = |task: &&LiveTask| task.options.gpus_of(task.attempts) == GpuSet::from_iter([2]);
    let mut reports = Vec::new();
    // The third round outlasts every pause and lapse.
    for (round, seconds) in [(1, 20), (2, 60), (3, 700), (4, 60)] {
        for _ in 0..seconds {
            bench.live(&[B], Duration::from_secs(1));
            let view = bench.state.master_view(bench.epoch);
            view.tasks.iter().filter(is_broken).for_each(|task| _ = bench.finish(task.id, failed()));
            reports.extend(view.nodes[0].offer.failing_in_words());
        }
        if round == 3 {
            bench.begin(2);
            bench.hello_offering(B, offer.clone(), &bench.held(B));
            bench.settle();
        }
        let running = bench.state.master_view(bench.epoch).tasks;
        running.iter().filter(|task| !is_broken(task)).for_each(|task| _ = bench.finish(task.id, done()));
    }
    assert!((1..=12).all(|id| matches!(bench.state.task_state(TaskId(id)), Some(TaskState::Done { .. }))));
    let expected = "tasks of kind `echo` fail on GPU 6 of n2 and succeed elsewhere: no such file";
    assert_eq!(reports.first().map(String::as_str), Some(expected));
}

#[test]
fn a_worker_whose_default_is_no_retries_gets_no_probes() {
    let mut bench = Bench::new();
    bench.greet_both();
    let defaults =
        [(echo().kind, tenure_state::with_fields!(PolicyChoices { retries: Some(0), ..PolicyChoices::new() }))].into();
    assert_eq!(bench.operate(Operation::DeclareDefaults(B, defaults)), Answer::Ok);
    assert_eq!(run_tasks(&mut bench, 3, &TaskSpec { retries: 1, ..eager() }, B), 3);
    bench.live(&[B, C], TIMEOUT);
    assert_eq!(run_tasks(&mut bench, 20, &eager(), B), 0);
}

#[test]
fn a_kind_that_fails_everywhere_keeps_no_node_from_its_work() {
    let mut bench = Bench::with_workers(&[(OWN, 2), (B, 2), (C, 2)]);
    for _ in 0..10 {
        let tasks = bench.submit_all(vec![eager(); 6]);
        bench.settle();
        assert!(tasks.iter().all(|&task| bench.is_granted(task)), "all slots are in use");
        for _ in 0..4 {
            for &task in &tasks {
                if bench.is_granted(task) {
                    bench.finish(task, failed());
                }
            }
        }
        assert!(tasks.iter().all(|&task| matches!(bench.state.task_state(task), Some(TaskState::Failed { .. }))));
    }
    bench.live(&NODES, LAN.renewal);
    assert!(NODES.iter().all(|&node| bench.failing(node).is_none()));
}

#[test]
fn of_the_tasks_that_ran_where_workers_died_only_the_culprit_fails() {
    let mut bench = Bench::with_workers(&[(B, 4), (C, 4)]);
    let tasks = bench.submit_all(vec![echo(); 8]);
    bench.settle();
    let culprit = tasks[5];
    let mut deaths = 0;
    while bench.is_granted(culprit) {
        let (worker, _) = bench.grant(culprit);
        bench.live(&[B, C], 100 * MS);
        bench.kill(worker, 4);
        deaths += 1;
        for _ in 0..4 * TIMEOUT.as_secs() {
            if bench.is_granted(culprit) {
                break;
            }
            // The other tasks run for longer than the workers live, but not longer than it takes to find the culprit.
            bench.live(&[B, C], Duration::from_secs(1));
        }
    }
    assert_matches!(bench.state.task_state(culprit), Some(TaskState::Failed { .. }));
    assert!((3..=6).contains(&deaths), "{deaths} workers died");
    for _ in 0..20 {
        bench.live(&[B, C], TIMEOUT / 5);
        for &task in &tasks {
            if bench.is_granted(task) {
                bench.finish(task, done());
            }
        }
    }
    for task in tasks.into_iter().filter(|&task| task != culprit) {
        let Answer::Task(view) = bench.state.query(&Query::Task(task)) else { panic!("it is kept") };
        assert_matches!(view.state, TaskState::Done { .. }, "{task} is innocent: {view:?}");
    }
}

#[test]
fn where_a_task_begins_under_which_two_workers_died_nothing_else_does() {
    let mut bench = Bench::with_workers(&[(B, 4), (C, 4)]);
    let suspect = bench.submit(echo());
    bench.settle();
    for _ in 0..2 {
        let (worker, _) = bench.grant(suspect);
        bench.kill(worker, 4);
    }
    let (worker, _) = bench.grant(suspect);
    let tasks = bench.submit_all(vec![echo(); 8]);
    bench.settle();
    assert_eq!(bench.tasks_on(worker), [suspect]);
    assert_eq!(tasks.iter().filter(|&&task| bench.is_granted(task)).count(), 4, "the other worker goes on");
    bench.live(&[B, C], Duration::from_secs(3));
    assert_eq!(bench.tasks_on(worker).len(), 4, "not for ever");
}

#[test]
fn a_suspect_that_has_waited_for_a_permit_still_begins_where_nothing_else_does() {
    let mut bench = Bench::with_workers(&[(B, 4), (C, 4)]);
    let limit = Limit { at_once: Some(1), rate: None };
    bench.operate(Operation::Limit(LimitOperation::Set { name: "ceph".into(), limit }));
    let submit = |bench: &mut Bench, priority| {
        let limits = TaskLimits { names: ["ceph".to_owned()].into(), one_per: None };
        let plans = [(0, TaskPlan { limits, ..TaskPlan::default() })].into();
        let tasks = vec![TaskSpec { priority, ..echo() }];
        match bench.operate(Operation::SubmitPlanned { tasks, plans }) {
            Answer::Submitted(tasks) => tasks[0].task,
            other => panic!("{other:?}"),
        }
    };
    let suspect = submit(&mut bench, 0);
    bench.settle();
    let (worker, _) = bench.grant(suspect);
    bench.kill(worker, 4);
    let (worker, _) = bench.grant(suspect);
    let urgent = submit(&mut bench, 1);
    bench.kill(worker, 4);
    assert!(bench.is_granted(urgent) && !bench.is_granted(suspect));
    bench.live(&[B, C], 4 * TIMEOUT);
    bench.submit_all(vec![echo(); 6]);
    bench.settle();
    bench.finish(urgent, done());
    assert!(!bench.is_granted(suspect), "other tasks have just begun on both workers");
    bench.live(&[B, C], Duration::from_secs(5));
    assert!(bench.is_granted(suspect));
}

#[test]
fn a_worker_that_is_killed_again_and_again_fails_none_of_its_tasks() {
    let mut bench = Bench::with_workers(&[(B, 4), (C, 1)]);
    let tasks = bench.submit_all(vec![echo(); 5]);
    for _ in 0..4 {
        bench.settle();
        bench.live(&[B, C], 2 * TIMEOUT);
        bench.kill(B, 4);
    }
    bench.live(&[B, C], 10 * TIMEOUT);
    assert!(tasks.iter().all(|&task| bench.is_granted(task)));
}

#[test]
fn one_death_keeps_nothing_waiting() {
    let mut bench = Bench::with_workers(&[(B, 4), (C, 4)]);
    let tasks = bench.submit_all(vec![echo(); 8]);
    bench.settle();
    bench.kill(B, 4);
    assert!(tasks.iter().all(|&task| bench.is_granted(task)));
}
