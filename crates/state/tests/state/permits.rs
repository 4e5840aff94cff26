//! Tests of limits by name: which tasks may run, in which order, and that none is forgotten in line.
//! `life/turns` and `life/standby` have further rules for the order.

use std::assert_matches;
use std::collections::{BTreeMap, BTreeSet};

use super::random::Chance;
use super::*;
use tenure_state::coverage::{run_seeds, sized};
use tenure_state::types::Fence;

const SECOND: Duration = Duration::from_secs(1);

/// Returns a state whose worker runs the kinds `a` and `b`. A task gets permits only if a worker can run it.
fn served() -> World {
    let mut world = World::new();
    world.worker = world.offer(1, &["a", "b"]);
    world
}

fn limits(names: &[&str], one_per: Option<&str>) -> TaskLimits {
    TaskLimits { names: names.iter().copied().map(str::to_owned).collect(), one_per: one_per.map(str::to_owned) }
}

fn try_submit(world: &mut World, spec: TaskSpec, plan: TaskPlan) -> Answer {
    world.client(Operation::SubmitPlanned { tasks: vec![spec], plans: [(0, plan)].into() })
}

fn submit(world: &mut World, spec: TaskSpec, plan: TaskPlan) -> TaskId {
    match try_submit(world, spec, plan) {
        Answer::Submitted(tasks) => tasks[0].task,
        other => panic!("not submitted: {other:?}"),
    }
}

/// Submits a task that names limits.
fn limited(world: &mut World, names: &[&str], one_per: Option<&str>) -> TaskId {
    submit(world, TaskSpec::new("a", ""), TaskPlan { limits: limits(names, one_per), ..TaskPlan::default() })
}

fn set(world: &mut World, name: &str, limit: Limit) {
    let set = LimitOperation::Set { name: name.into(), limit };
    assert_eq!(world.client(Operation::Limit(set)), Answer::Ok);
}

fn remove(world: &mut World, name: &str) {
    assert_eq!(world.client(Operation::Limit(LimitOperation::Remove(name.into()))), Answer::Ok);
}

fn at_once(count: u32) -> Limit {
    Limit { at_once: Some(count), rate: None }
}

fn per_minute(starts: u32) -> Limit {
    Limit { at_once: None, rate: Some(Rate { starts, per: 60 * SECOND }) }
}

/// Returns the tasks that the master can place.
fn ready(world: &World) -> BTreeSet<TaskId> {
    let MasterView { waiting, returned, .. } = world.state.master_view(Epoch(1));
    waiting.ids().chain(returned.map(|task| task.id)).collect()
}

fn pass(world: &mut World, span: Duration) {
    world.advance(span);
    world.apply(Command::Renew { sessions: vec![world.worker] });
    world.expire();
}

/// Checks that a snapshot image restores the same state.
fn check_image(world: &World) {
    let mut restore = ImageRestorer::default();
    world.state.image().for_each(|chunk| restore.take(&chunk).unwrap());
    assert_eq!(restore.finish().unwrap(), world.state);
}

fn view(world: &World, name: &str) -> LimitView {
    match world.state.query(&Query::Limit(name.into())) {
        Answer::Limits(limits) => limits[0].clone(),
        other => panic!("no limit: {other:?}"),
    }
}

#[test]
fn so_many_tasks_run_at_once_and_the_next_follows_in_the_same_entry() {
    let mut world = served();
    set(&mut world, "ceph", at_once(2));
    let [one, two, three] = [0; 3].map(|_| limited(&mut world, &["ceph"], None));
    assert_eq!(ready(&world), [one, two].into());
    assert_matches!(world.assign_raw(three, 1, world.worker), Answer::Refused(Refused::Conflict { .. }));
    let fence = world.assign(one, 1);
    let wait = world.details(three).limit_wait.unwrap();
    assert_eq!((wait.limits[0].taken, wait.limits[0].waiting), (1, 2));
    world.finish(one, fence, done("out"));
    assert!(world.changes.contains(&ClusterChange::Due(three)));
    assert_eq!(ready(&world), [two, three].into());
    assert_eq!(world.details(three).limit_wait, None);
}

#[test]
fn the_highest_priority_comes_first_then_the_oldest() {
    let mut world = served();
    set(&mut world, "ceph", at_once(1));
    let mut submit = |priority| {
        let plan = TaskPlan { limits: limits(&["ceph"], None), ..TaskPlan::default() };
        submit(&mut world, TaskSpec { priority, ..TaskSpec::new("a", "") }, plan)
    };
    let [first, old, young, urgent] = [0, 0, 0, 5].map(&mut submit);
    for task in [urgent, first, old, young] {
        assert_eq!(ready(&world), [task].into());
        world.client(Operation::Cancel { task, reason: String::new() });
    }
}

#[test]
fn an_urgent_task_takes_the_permit_of_one_that_still_waits_for_a_worker() {
    let mut world = served();
    set(&mut world, "ceph", at_once(1));
    for limits in [limits(&["ceph"], None), limits(&[], Some("customer-17"))] {
        let mut submit = |priority| {
            let plan = TaskPlan { limits: limits.clone(), ..TaskPlan::default() };
            submit(&mut world, TaskSpec { priority, backoff: Duration::ZERO, ..TaskSpec::new("a", "") }, plan)
        };
        let [slow, urgent] = [0, 5].map(&mut submit);
        assert_eq!(ready(&world), [urgent].into());
        assert_matches!(world.assign_raw(slow, 1, world.worker), Answer::Refused(Refused::Conflict { .. }));
        world.client(Operation::Cancel { task: urgent, reason: String::new() });
        let fence = world.assign(slow, 1);
        world.finish(slow, fence, failed("no", true));
        assert_eq!(ready(&world), [slow].into());
        let plan = TaskPlan { limits: limits.clone(), ..TaskPlan::default() };
        let next = self::submit(&mut world, TaskSpec { priority: 1, ..TaskSpec::new("a", "") }, plan.clone());
        assert!(world.changes.contains(&ClusterChange::HeldBack(slow)), "the master knows it already");
        world.assign(next, 1);
        let last = self::submit(&mut world, TaskSpec { priority: 9, ..TaskSpec::new("a", "") }, plan);
        assert_eq!(ready(&world), BTreeSet::new(), "a task that runs keeps its permit");
        for task in [slow, next, last] {
            world.client(Operation::Cancel { task, reason: String::new() });
        }
    }
}

#[test]
fn a_paused_kind_leaves_its_permits_to_others() {
    let mut world = served();
    set(&mut world, "ceph", at_once(1));
    let plan = TaskPlan { limits: limits(&["ceph"], Some("customer-17")), ..TaskPlan::default() };
    let [first, second, other] = ["a", "a", "b"]
        .map(|kind| submit(&mut world, TaskSpec { backoff: Duration::ZERO, ..TaskSpec::new(kind, "") }, plan.clone()));
    let fence = world.assign(first, 1);
    world.finish(first, fence, failed("no", true));
    assert_eq!(ready(&world), [first].into());
    assert_eq!(world.client(Operation::Pause(PauseOperation::PauseKind("a".into()))), Answer::Ok);
    assert!(world.changes.contains(&ClusterChange::HeldBack(first)));
    // Other commands move only a few tasks.
    world.expire();
    assert_eq!(ready(&world), [other].into());
    check_image(&world);
    let fence = world.assign(other, 1);
    assert_eq!(world.client(Operation::Pause(PauseOperation::DrainKind("a".into()))), Answer::Ok);
    world.expire();
    assert_eq!(ready(&world), BTreeSet::new(), "its permit is taken now");
    world.finish(other, fence, done("out"));
    assert_eq!(ready(&world), [first].into());
    world.client(Operation::Cancel { task: first, reason: String::new() });
    assert_eq!(ready(&world), [second].into());
}

#[test]
fn a_pause_of_very_many_tasks_takes_several_steps() {
    let mut world = served();
    set(&mut world, "removed", at_once(1));
    let plan = TaskPlan { limits: limits(&["removed"], None), ..TaskPlan::default() };
    let count: usize = 600;
    let plans = (0..count as u32).map(|place| (place, plan.clone())).collect();
    world.client(Operation::SubmitPlanned { tasks: vec![TaskSpec::new("a", ""); count], plans });
    remove(&mut world, "removed");
    let settle = |world: &mut World| {
        (0..4).for_each(|_| drop(world.expire()));
        ready(world).len()
    };
    assert_eq!(settle(&mut world), count);
    world.client(Operation::Pause(PauseOperation::PauseKind("a".into())));
    assert!((1..count).contains(&ready(&world).len()));
    assert_eq!(world.state.next_expiry(), ClusterTime(0), "the master proposes the next step at once");
    check_image(&world);
    assert_eq!(settle(&mut world), 0);
    world.client(Operation::Pause(PauseOperation::ResumeKind("a".into())));
    check_image(&world);
    assert_eq!(settle(&mut world), count);
}

#[test]
fn one_task_runs_for_each_key_and_holds_up_no_other() {
    let mut world = served();
    set(&mut world, "ceph", at_once(2));
    let [first, second] = [0; 2].map(|_| limited(&mut world, &["ceph"], Some("customer-17")));
    let other = limited(&mut world, &["ceph"], Some("customer-18"));
    assert_eq!(ready(&world), [first, other].into());
    let wait = world.details(second).limit_wait.unwrap();
    assert_eq!((wait.one_per.as_deref(), wait.running), (Some("customer-17"), Some(first)));
    let fence = world.assign(first, 1);
    world.finish(first, fence, done("out"));
    assert_eq!(ready(&world), [second, other].into());
}

#[test]
fn a_retry_lines_up_again_and_lets_others_pass_meanwhile() {
    let mut world = served();
    set(&mut world, "ceph", at_once(1));
    let [failing, other] = [0; 2].map(|_| limited(&mut world, &["ceph"], None));
    let fence = world.assign(failing, 1);
    world.finish(failing, fence, failed("no", true));
    assert!(world.changes.contains(&ClusterChange::HeldBack(failing)));
    assert_eq!(ready(&world), [other].into());
    let fence = world.assign(other, 1);
    pass(&mut world, 2 * SECOND);
    assert_eq!(ready(&world), BTreeSet::new());
    assert_matches!(world.assign_raw(failing, 2, world.worker), Answer::Refused(_));
    world.finish(other, fence, done("out"));
    let is_back = |change: &ClusterChange| matches!(change, ClusterChange::Readmitted(task) if task.id == failing);
    assert!(world.changes.iter().any(is_back));
    assert_eq!(ready(&world), [failing].into());
    world.assign(failing, 2);
}

#[test]
fn a_rate_counts_starts_and_not_permits() {
    let mut world = served();
    set(&mut world, "mailer", per_minute(2));
    let tasks: Vec<TaskId> = (0..5).map(|_| limited(&mut world, &["mailer"], None)).collect();
    // Without a worker, no more tasks get a permit, however much time passes. Otherwise all would start together.
    pass(&mut world, 300 * SECOND);
    assert_eq!(ready(&world), tasks[..2].iter().copied().collect());
    for &task in &tasks[..2] {
        let fence = world.assign(task, 1);
        world.finish(task, fence, done("out"));
    }
    assert_eq!((ready(&world), view(&world, "mailer").started), (BTreeSet::new(), 2));
    pass(&mut world, 60 * SECOND);
    assert_eq!(ready(&world), tasks[2..4].iter().copied().collect());
}

#[test]
fn a_limit_counts_from_the_moment_it_is_set_and_stops_nothing() {
    let mut world = served();
    set(&mut world, "ceph", at_once(2));
    let [one, two] = [0; 2].map(|_| limited(&mut world, &["ceph"], None));
    remove(&mut world, "ceph");
    assert_eq!((ready(&world), view(&world, "ceph").limit), ([one, two].into(), None));
    world.assign(one, 1);
    set(&mut world, "ceph", at_once(1));
    let three = limited(&mut world, &["ceph"], None);
    assert_eq!(ready(&world), [two].into(), "it has its permit already");
    world.client(Operation::Cancel { task: two, reason: String::new() });
    assert_eq!(ready(&world), BTreeSet::new());
    remove(&mut world, "ceph");
    assert_eq!(ready(&world), [three].into());
    let again = world.client(Operation::Limit(LimitOperation::Remove("ceph".into())));
    assert_eq!(again, Answer::Refused(Refused::NotFound));
}

#[test]
fn a_task_lines_up_when_its_plan_is_fulfilled() {
    let mut world = served();
    set(&mut world, "ceph", at_once(1));
    let plan = TaskPlan { start: Some(When::In(SECOND)), limits: limits(&["ceph"], None), ..TaskPlan::default() };
    let late = submit(&mut world, TaskSpec::new("a", ""), plan);
    let early = limited(&mut world, &["ceph"], None);
    assert_eq!(ready(&world), [early].into());
    pass(&mut world, SECOND);
    assert_eq!(ready(&world), [early].into());
    world.client(Operation::Cancel { task: early, reason: String::new() });
    assert_eq!(ready(&world), [late].into());
}

#[test]
fn a_dead_task_keeps_the_names_of_its_limits_for_a_replay() {
    let mut world = served();
    set(&mut world, "ceph", at_once(2));
    let [dead, success] = [0; 2].map(|_| limited(&mut world, &["ceph"], None));
    remove(&mut world, "ceph");
    for (task, outcome) in [(dead, failed("no", false)), (success, done("out"))] {
        let fence = world.assign(task, 1);
        world.finish(task, fence, outcome);
    }
    let known = [dead, success].map(|task| world.details(task).definition.plan.limits);
    assert_eq!(known, [limits(&["ceph"], None), TaskLimits::default()]);
    world.client(Operation::ForgetTasks(vec![dead]));
    assert_eq!(world.state.query(&Query::Limits { after: None, limit: 9 }), Answer::Limits(Vec::new()));
}

#[test]
fn limits_that_make_no_sense_are_refused() {
    let mut world = World::new();
    for limit in [Limit::default(), at_once(0), per_minute(0)] {
        let set = LimitOperation::Set { name: "a".into(), limit };
        assert_matches!(world.client(Operation::Limit(set)), Answer::Refused(Refused::Invalid(_)), "{limit:?}");
    }
    let many: Vec<String> = (0..=bounds::MAX_TASK_LIMITS).map(|number| number.to_string()).collect();
    many.iter().for_each(|name| set(&mut world, name, at_once(1)));
    let long = "x".repeat(bounds::MAX_KIND + 1);
    for names in [many.iter().map(String::as_str).collect(), vec![""], vec![long.as_str()]] {
        let plan = TaskPlan { limits: limits(&names, None), ..TaskPlan::default() };
        assert_matches!(try_submit(&mut world, TaskSpec::new("a", ""), plan), Answer::Refused(_), "{names:?}");
    }
}

#[test]
fn no_limit_is_exceeded_and_no_task_is_forgotten() {
    run_seeds(0..sized(3, 15), |seed| {
        let mut run = Run::new(seed);
        (0..150).for_each(|_| run.step());
        run.finish_all();
    });
}

/// A state with random tasks under limits, modules and safeguards, and a simple model of what runs.
struct Run {
    world: World,
    chance: Chance,
    tasks: BTreeMap<TaskId, TaskLimits>,
    /// The session of a second worker, which has the kind `a` from the module `other`.
    other: SessionId,
    /// The modules that tasks name. No worker has the module `gone`.
    modules: BTreeMap<TaskId, &'static str>,
    /// The tasks of the kind `c` that have not got the safeguards of its worker yet.
    unguarded: BTreeSet<TaskId>,
    /// The tasks that run, with their fencing tokens.
    running: BTreeMap<TaskId, Fence>,
    /// The end of the present window of `rate`, and the starts in it.
    window: (ClusterTime, u32),
}

/// The greatest number of tasks that name each limit and run concurrently. There are four starts in ten seconds for
/// `rate`.
const AT_ONCE: [(&str, usize); 3] = [("one", 1), ("two", 2), ("rate", 3)];

/// Opens the session of a worker that has the kind `a` from this module.
fn with_module(world: &mut World, node: u64, kinds: &[&str], module: &str) -> SessionId {
    let (kinds, modules) =
        (kinds.iter().map(|kind| (*kind).to_owned()).collect(), [("a".into(), module.into())].into());
    let offer = Box::new(WorkerOffer { slots: 4, kinds, modules, ..newest_offer().into() });
    let (node, incarnation, ttl) = (NodeId(node), Incarnation(1), 600 * SECOND);
    world.master(MasterCommand::OpenNode { node, incarnation, offer, ttl }).try_into().unwrap()
}

impl Run {
    fn pass(&mut self, span: Duration) {
        self.world.apply(Command::Renew { sessions: vec![self.other] });
        pass(&mut self.world, span);
    }

    fn new(seed: u64) -> Self {
        let mut world = World::new();
        world.worker = with_module(&mut world, 1, &["a", "b", "c"], "shop");
        let other = with_module(&mut world, 2, &["a"], "other");
        let mut choices = PolicyChoices::new();
        choices.safeguards = Some(Box::new(Safeguards { is_at_most_once: true, limits: limits(&["two"], Some("y")) }));
        assert_eq!(world.client(Operation::DeclareDefaults(NodeId(1), [("c".to_owned(), choices)].into())), Answer::Ok);
        for (name, count) in AT_ONCE {
            let rate = (name == "rate").then_some(Rate { starts: 4, per: 10 * SECOND });
            set(&mut world, name, Limit { at_once: Some(count as u32), rate });
        }
        let (tasks, modules, unguarded, running) = Default::default();
        Self {
            world,
            chance: Chance::new(seed),
            tasks,
            other,
            modules,
            unguarded,
            running,
            window: (ClusterTime(0), 0),
        }
    }

    fn step(&mut self) {
        let some = self.chance.pick(&self.tasks.keys().copied().collect::<Vec<_>>());
        let running = self.chance.pick(&self.running.iter().map(|(&task, &fence)| (task, fence)).collect::<Vec<_>>());
        match (self.chance.below(10), some, running) {
            (0..=2, ..) => self.submit(),
            (3..=5, ..) => self.assign(),
            (6, _, Some((task, fence))) => self.end(task, fence, done("out")),
            (7, _, Some((task, fence))) => {
                let retry = !self.chance.one_in(3);
                self.end(task, fence, failed("no", retry));
            }
            (8, Some(task), _) if self.chance.one_in(3) => {
                self.world.client(Operation::Cancel { task, reason: String::new() });
                if let Some(fence) = self.running.remove(&task) {
                    self.world.master(MasterCommand::Stopped { task, fence });
                }
            }
            (8, _, Some((task, fence))) => {
                self.world.release(task, fence, ReleaseCause::HandedBack);
                self.running.remove(&task);
            }
            _ => {
                let span = Duration::from_millis([0, 100, 1_000, 2_500][self.chance.below(4)]);
                self.pass(span);
            }
        }
        if self.chance.one_in(15) {
            let is_paused = self.chance.one_in(2);
            self.pause(is_paused);
        }
        if self.chance.one_in(20) {
            check_image(&self.world);
        }
    }

    fn submit(&mut self) {
        let names: Vec<&str> =
            AT_ONCE.iter().map(|(name, _)| *name).filter(|_| self.chance.one_in(2)).chain(["removed"]).collect();
        let one_per = self.chance.one_in(2).then(|| ["x", "y"][self.chance.below(2)]);
        let limits = limits(&names, one_per);
        let start = self.chance.one_in(5).then_some(When::In(SECOND));
        let kind = ["a", "b", "c"][self.chance.below(3)];
        let spec = TaskSpec { priority: self.chance.below(3) as i32, ..TaskSpec::new(kind, "") };
        set(&mut self.world, "removed", at_once(1));
        let module = [None, Some("shop"), Some("other"), Some("gone")][self.chance.below(4)].filter(|_| kind == "a");
        let mut task = TaskDefinition::new(spec, TaskPlan { start, limits: limits.clone(), ..TaskPlan::default() });
        task.options.module = module.map(str::to_owned);
        let task = Vec::<Submitted>::try_from(self.world.client(Operation::submit(vec![task]))).unwrap()[0].task;
        self.modules.extend(module.map(|module| (task, module)));
        self.unguarded.extend((kind == "c").then_some(task));
        remove(&mut self.world, "removed");
        self.tasks.insert(task, limits);
    }

    /// Pauses the kind `b` or resumes it. None of its tasks can be placed meanwhile, so `assign` finds none.
    fn pause(&mut self, is_paused: bool) {
        let operation = if is_paused { PauseOperation::PauseKind } else { PauseOperation::ResumeKind };
        assert_eq!(self.world.client(Operation::Pause(operation("b".into()))), Answer::Ok);
    }

    /// Grants one of the tasks that the master could place.
    fn assign(&mut self) {
        let ready: Vec<TaskId> = ready(&self.world).into_iter().collect();
        let Some(task) = self.chance.pick(&ready) else { return };
        let number = self.world.view(task).attempts + 1;
        let (fit, unfit) = match self.modules.get(&task) {
            Some(&"gone") => panic!("{task} has permits, and no worker"),
            Some(&"other") => (self.other, Some(self.world.worker)),
            Some(_) => (self.world.worker, Some(self.other)),
            None => (self.world.worker, None),
        };
        if let Some(unfit) = unfit {
            assert_matches!(self.world.assign_raw(task, number, unfit), Answer::Refused(Refused::Conflict { .. }));
        }
        let answer = self.world.assign_raw(task, number, fit);
        if self.unguarded.remove(&task) {
            // The task lines up again, with the safeguards.
            assert_matches!(answer, Answer::Refused(Refused::Conflict { .. }));
            let limits = self.tasks.get_mut(&task).unwrap();
            limits.names.insert("two".into());
            limits.one_per.get_or_insert_with(|| "y".into());
            let TaskDefinition { spec, plan, .. } = self.world.details(task).definition;
            assert_eq!((spec.delivery, &plan.limits), (Delivery::AtMostOnce, &*limits));
            return;
        }
        let Some(TaskState::Assigned { fence, .. }) = self.world.state.task_state(task) else { panic!("{answer:?}") };
        self.running.insert(task, fence);
        for (name, most) in AT_ONCE {
            let count = self.running.keys().filter(|task| self.tasks[*task].names.contains(name)).count();
            assert!(count <= most, "{count} tasks run under `{name}`");
        }
        let keys: Vec<&String> = self.running.keys().filter_map(|task| self.tasks[task].one_per.as_ref()).collect();
        assert_eq!(keys.iter().collect::<BTreeSet<_>>().len(), keys.len(), "two tasks run for one key: {keys:?}");
        if self.tasks[&task].names.contains("rate") {
            if self.world.now >= self.window.0 {
                self.window = (self.world.now + 10 * SECOND, 0);
            }
            self.window.1 += 1;
            assert!(self.window.1 <= 4, "too many starts in ten seconds");
        }
    }

    fn end(&mut self, task: TaskId, fence: Fence, outcome: Outcome) {
        assert_eq!(self.world.finish(task, fence, outcome), Answer::Ok);
        self.running.remove(&task);
    }

    /// Lets all tasks end, one after the other.
    fn finish_all(&mut self) {
        self.pause(false);
        for _ in 0..20 * self.tasks.len() {
            if let Some((&task, &fence)) = self.running.first_key_value() {
                self.end(task, fence, done("out"));
            } else if ready(&self.world).is_empty() {
                self.pass(2 * SECOND);
            } else {
                self.assign();
            }
        }
        let served = self.tasks.keys().copied().filter(|task| self.modules.get(task) != Some(&"gone"));
        let left: Vec<TaskId> = served.filter(|task| !self.world.view(*task).state.is_final()).collect();
        assert!(left.is_empty(), "these tasks were forgotten: {left:?}");
    }
}
