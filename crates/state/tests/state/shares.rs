//! Tests of the shares of the quota: data that is stored only for a time leaves space for other data.

use std::assert_matches;

use super::*;
use tenure_protocol::hosting::{ActorHost, HostOrder};
use tenure_state::bounds::{MAX_KEY, PLAN_BYTES, QUOTAS};
use tenure_state::types::UnixTime;
use tenure_state::version::Build;

/// The date on which the tests of schedules begin.
const BEGIN: UnixTime = UnixTime(1_780_000_000_000);

/// A state with the smallest quota and one client session. The checks of [`World`] would read all data after each
/// command.
#[derive(Clone)]
struct Small {
    state: State,
    now: ClusterTime,
    session: SessionId,
    seq: Seq,
}

impl Small {
    fn in_version(version: u16) -> Self {
        let mut small = Self { state: State::default(), now: ClusterTime(1), session: SessionId(0), seq: Seq(0) };
        let opened = small.apply(&Command::Register { ttl: 24 * MARK_KEEP });
        let Answer::Registered(session) = opened else { panic!("no session: {opened:?}") };
        small.session = session;
        small.raise(version);
        assert_eq!(small.ask(Operation::SetQuota(Quota(*QUOTAS.start()))), Answer::Ok);
        small
    }

    /// Returns a state in version 3, and the session of a node.
    fn with_worker() -> (Self, SessionId) {
        let mut small = Self::in_version(1);
        // The offer names no build, so the node must come before the version rises.
        let (node, incarnation, offer) = (NodeId(1), Incarnation(1), Offer::default());
        let open = MasterCommand::OpenNode { node, incarnation, offer: offer.into(), ttl: MARK_KEEP };
        let Answer::Registered(session) = small.apply(&Command::Master(open)) else { panic!("no session") };
        small.raise(3);
        (small, session)
    }

    /// Grants the first attempt of a task.
    fn assign(&mut self, task: TaskId, session: SessionId) -> Fence {
        self.apply(&Command::Master(MasterCommand::Assign { attempt: Attempt { task, number: 1 }, session }));
        match self.state.task_state(task) {
            Some(TaskState::Assigned { fence, .. }) => fence,
            other => panic!("not granted: {other:?}"),
        }
    }

    fn raise(&mut self, version: u16) {
        while self.state.version() < Version(version) {
            let version = self.state.version().next();
            assert_eq!(self.apply(&Command::Raise { version }), Answer::Ok);
        }
    }

    fn apply(&mut self, command: &Command) -> Answer {
        self.state.apply(self.now, command, &mut Vec::new())
    }

    fn ask(&mut self, operation: Operation) -> Answer {
        self.seq = self.seq.next();
        let (session, seq) = (self.session, self.seq);
        self.apply(&Command::Client { session, seq, first_incomplete: seq, operation })
    }

    /// Submits a task with a large input, and cancels it. Returns the reason if it is refused.
    fn end_task(&mut self, number: usize) -> Option<String> {
        let task = match self.ask(submission(number)) {
            Answer::Submitted(submitted) => submitted[0].task,
            refused => return Some(why(refused)),
        };
        let answer = self.ask(Operation::Cancel { task, reason: String::new() });
        assert_matches!(answer, Answer::Task(_));
        None
    }

    /// Ends tasks until one is refused. Returns their number and the reason.
    fn end_tasks(&mut self) -> (usize, String) {
        until_refused(|number| self.end_task(number))
    }

    fn add(&mut self, once: Option<usize>) -> Answer {
        let once = once.map(|number| format!("{number:0MAX_KEY$}").into());
        self.ask(Operation::Counter(CounterOperation::Add(Add { counter: "n".into(), by: 1, once })))
    }

    /// Adds to a counter, each time with another idempotency key, until one is refused. Returns their number and the
    /// reason.
    fn add_once(&mut self) -> (usize, String) {
        until_refused(|number| match self.add(Some(number)) {
            Answer::Counted(_) => None,
            refused => Some(why(refused)),
        })
    }

    /// Sets a schedule with an input of this length, and with its first tick at this time after [`BEGIN`].
    fn set_schedule(&mut self, first: Duration, every: Duration, len: usize) -> Answer {
        let next = UnixTime(BEGIN.0 + first.as_secs() * 1_000);
        let (timing, task) = (Timing::Every(every), TaskSpec::new("report", vec![0; len]));
        let schedule = Box::new(Schedule {
            timing,
            task,
            overlap: Overlap::Parallel,
            missed: Missed::All,
            limits: TaskLimits::default(),
        });
        self.ask(Operation::Schedule(ScheduleOperation::Set { name: "s".into(), schedule, next }))
    }

    /// Proposes the ticks that are due at this time after [`BEGIN`].
    fn tick(&mut self, later: Duration) -> Answer {
        let now = UnixTime(BEGIN.0 + later.as_secs() * 1_000);
        let due = due_ticks(&self.state, "s", now);
        self.ask(Operation::Schedule(due.expect("ticks are due")))
    }

    /// Submits all tasks, and then ends each with a result of the greatest size.
    fn run(&mut self, specs: impl IntoIterator<Item = TaskSpec>, session: SessionId) -> Vec<TaskId> {
        let submitted: Vec<Submitted> = self.ask(Operation::Submit(specs.into_iter().collect())).try_into().unwrap();
        let outcome = Outcome::Done { output: vec![0; MAX_VALUE].into(), effects: Vec::new() };
        submitted.iter().for_each(|submitted| self.finish(submitted.task, session, outcome.clone()));
        submitted.iter().map(|submitted| submitted.task).collect()
    }

    fn finish(&mut self, task: TaskId, session: SessionId, outcome: Outcome) {
        let fence = self.assign(task, session);
        self.apply(&Command::Master(MasterCommand::Finish { task, fence, outcome }));
    }

    /// Proposes the expiries that a master would propose after this time.
    fn pass(&mut self, time: Duration) {
        self.now = self.now + time;
        while self.state.next_expiry() <= self.now {
            self.apply(&Command::Expire { before: self.now });
        }
    }

    fn submit(&mut self, spec: TaskSpec) -> Submitted {
        Vec::<Submitted>::try_from(self.ask(Operation::Submit(vec![spec]))).unwrap()[0]
    }

    fn has(&self, task: TaskId) -> bool {
        self.state.task_stage(task).is_some()
    }

    /// Changes the session's membership in the set `k`.
    fn change_set(&mut self, purpose: SetPurpose, action: ShardAction) -> Answer {
        self.ask(Operation::Shards(ShardOperation { set: SetId::new(purpose, "k"), session: self.session, action }))
    }

    /// Writes keys until not even an empty one fits.
    fn fill(&mut self) {
        for size in [MAX_VALUE, 1_000, 0] {
            while let Answer::Written(_) = self.ask(Operation::Put(Put::new(self.seq.0.to_string(), vec![0; size]))) {}
        }
    }

    fn put_large(&mut self) -> Answer {
        self.ask(Operation::Put(Put::new("k", vec![0; MAX_VALUE])))
    }
}

fn submission(number: usize) -> Operation {
    let once_key = Some(format!("report-{number}"));
    Operation::Submit(vec![TaskSpec { once_key, ..TaskSpec::new("report", vec![0; MAX_VALUE]) }])
}

fn line(number: usize) -> TaskSpec {
    TaskSpec { once_key: Some(format!("line-{number}")), ..TaskSpec::new("line", "") }
}

/// Returns a state of this version, and the session of a node.
fn with_worker_in(version: Version) -> (Small, SessionId) {
    let mut small = Small::in_version(version.0);
    let build = Build { speaks: Version::NEWEST, release: "1".into() };
    let offer = Offer { labels: [(Build::LABEL.to_owned(), build.to_label())].into(), ..Offer::default() };
    let open =
        MasterCommand::OpenNode { node: NodeId(1), incarnation: Incarnation(1), offer: offer.into(), ttl: MARK_KEEP };
    let session = small.apply(&Command::Master(open)).try_into().unwrap();
    (small, session)
}

fn until_refused(mut ask: impl FnMut(usize) -> Option<String>) -> (usize, String) {
    (0..).find_map(|number| Some((number, ask(number)?))).expect("there is a limit")
}

fn why(answer: Answer) -> String {
    match answer {
        Answer::Refused(Refused::Quota(why)) => why,
        other => panic!("not refused for lack of room: {other:?}"),
    }
}

fn restored(state: &State) -> State {
    let mut restore = ImageRestorer::default();
    state.image().for_each(|chunk| restore.take(&chunk).unwrap());
    restore.finish().unwrap()
}

#[test]
fn ended_tasks_and_once_keys_leave_room_for_other_data_until_they_expire() {
    let mut small = Small::in_version(3);
    let (tasks, why) = small.end_tasks();
    assert_eq!(tasks, 55);
    assert!(why.contains("take 56 of 56 MiB, and 55 of the tasks have ended"), "{why}");
    let first = small.add(Some(0));
    let (keys, why) = small.add_once();
    assert!(keys > 5_000, "{keys}");
    assert!(why.contains("take 5 of 5 MiB"), "{why}");

    written(small.put_large());
    assert_matches!(small.add(None), Answer::Counted(_));
    assert_eq!(small.add(Some(0)), first, "no key is forgotten early");
    let again = small.ask(submission(0));
    assert_matches!(&again, Answer::Submitted(tasks) if !tasks[0].fresh);

    small.now = small.now + MARK_KEEP;
    while small.state.next_expiry() <= small.now {
        small.apply(&Command::Expire { before: small.now });
    }
    assert_matches!(small.add(Some(keys)), Answer::Counted(_));
    assert_eq!(small.end_tasks().0, tasks);
}

#[test]
fn before_version_3_ended_tasks_and_once_keys_may_fill_the_quota() {
    let full = "the cluster is full: all that is kept may take 64 MiB together";
    for version in [1, 2] {
        let mut small = Small::in_version(version);
        assert_eq!(small.end_tasks(), (63, full.to_owned()));
        assert_eq!(small.add_once().1, full);
        assert_eq!(why(small.put_large()), full);
    }
}

#[test]
fn a_state_from_a_snapshot_of_an_earlier_version_refuses_the_same() {
    let mut small = Small::in_version(2);
    for number in 1_000..1_010 {
        assert_eq!(small.end_task(number), None);
        assert_matches!(small.add(Some(number)), Answer::Counted(_));
    }
    let mut other = Small { state: restored(&small.state), ..small.clone() };
    small.raise(3);
    other.raise(3);
    assert_eq!(small.end_tasks(), other.end_tasks());
    assert_eq!(small.add_once(), other.add_once());
    assert!(small.state == other.state);
    assert!(small.state == restored(&small.state));
}

#[test]
fn a_snapshot_of_more_than_the_quota_allows_is_restored() {
    let mut small = Small::in_version(3);
    let least = Quota(*QUOTAS.start());
    assert_eq!(small.ask(Operation::SetQuota(Quota::default())), Answer::Ok);
    let value = Bytes::from(vec![0; MAX_VALUE]);
    while small.state.bytes() <= 4 * least.0 {
        written(small.ask(Operation::Put(Put::new(small.seq.0.to_string(), value.clone()))));
    }
    assert_eq!(small.ask(Operation::SetQuota(least)), Answer::Ok);
    assert!(small.state == restored(&small.state));
}

#[test]
fn a_queue_that_has_filled_the_quota_can_be_consumed() {
    let consume = |version| {
        let mut small = Small::in_version(version);
        let push = |size| RightOperation::Push { queue: "inbox".into(), value: vec![0; size].into(), priority: 0 };
        for size in [MAX_VALUE, 1_000, 0] {
            while let Answer::Written(_) = small.ask(Operation::Right(push(size))) {}
        }
        let (right, session, value) = (push(0).right(), small.session, Bytes::from(vec![0; 1_000]));
        let claim = Claim { right: right.clone(), session, mode: Mode::Exclusive, value, wait: false };
        let Answer::Claimed(Claimed { claim, .. }) = small.ask(Operation::Right(RightOperation::Claim(claim))) else {
            return false;
        };
        why(small.ask(Operation::Right(push(0))));
        written(small.ask(Operation::Right(RightOperation::Settle { right, session, claim, outcome: Bytes::new() })));
        written(small.ask(Operation::Right(push(0))));
        true
    };
    assert!(consume(11));
    assert!(!consume(10), "replicas of the previous release must reach the same decision");
}

#[test]
fn a_member_of_a_shard_set_can_restart_while_the_cluster_is_full() {
    let restart = |version| {
        let mut small = Small::in_version(version);
        assert_eq!(small.change_set(SetPurpose::Application, join(256)), Answer::Ok);
        small.fill();
        assert_eq!(small.change_set(SetPurpose::Application, ShardAction::Leave), Answer::Ok);
        // Other writers take the space that the member has freed.
        small.fill();
        small.change_set(SetPurpose::Application, join(256))
    };
    assert_eq!(restart(11), Answer::Ok);
    assert!(why(restart(10)).contains("full"), "replicas of the previous release must reach the same decision");
}

fn join(count: u32) -> ShardAction {
    ShardAction::Join { count, value: "n".into(), version: 0 }
}

#[test]
fn a_refused_effect_names_the_present_quota() {
    let (mut small, session) = Small::with_worker();
    let value = Bytes::from(vec![0; MAX_VALUE]);
    while let Answer::Written(_) = small.ask(Operation::Put(Put::new(small.seq.0.to_string(), value.clone()))) {}

    let submitted = small.ask(Operation::Submit(vec![TaskSpec::new("report", "")]));
    let Answer::Submitted(tasks) = &submitted else { panic!("not submitted: {submitted:?}") };
    let task = tasks[0].task;
    let fence = small.assign(task, session);
    let effects = vec![TaskEffect::Put { key: "k".into(), value: value.slice(100..) }];
    let outcome = Outcome::Done { output: Bytes::new(), effects };
    small.apply(&Command::Master(MasterCommand::Finish { task, fence, outcome }));
    let Some(TaskState::Failed { message, .. }) = small.state.task_state(task) else { panic!("not refused") };
    assert!(message.ends_with("may take 64 MiB together"), "{message}");
}

#[test]
fn a_refused_call_or_reply_of_an_actor_names_the_present_quota_since_version_11() {
    for (version, mib) in [(10, 512), (11, 64)] {
        let (mut small, kind) = (Small::in_version(version), SetId::new(SetPurpose::Singleton, "k"));
        let full = Refused::Quota(format!("the cluster is full: all that is kept may take {mib} MiB together"));
        let act =
            |small: &mut Small, action| small.ask(Operation::Actors(ActorOperation { kind: kind.clone(), action }));
        let call = |small: &mut Small| -> Result<Sent, Refused> {
            let message = NewMessage { body: "m".into(), is_call: true, once: None, keep: MARK_KEEP };
            let action = ActorAction::SendEach { messages: vec![("".into(), message)], received: Vec::new() };
            Vec::<Result<Sent, Refused>>::try_from(act(small, action)).unwrap().remove(0)
        };
        assert_eq!(small.change_set(SetPurpose::Singleton, join(1)), Answer::Ok);
        let Ok(Sent::Accepted(ids)) = call(&mut small) else { panic!("not accepted") };

        // The keys also take the reserve of the hosts.
        assert_eq!(small.ask(Operation::SetQuota(Quota(80 << 20))), Answer::Ok);
        small.fill();
        assert_eq!(small.ask(Operation::SetQuota(Quota(*QUOTAS.start()))), Answer::Ok);
        assert_eq!(call(&mut small), Err(full.clone()));

        let mut host = ActorHost::new(kind.clone(), small.session, 0);
        let Some(HostOrder::Fetch(fetch)) = host.take_orders().next() else { panic!("no fetch") };
        let mail: Option<Mail> = small.state.query(&Query::Actors(ActorQuery::Mail(fetch))).try_into().unwrap();
        let MessageBatch { key, fence, stamp, .. } = mail.unwrap().batches.remove(0);
        let works = [HostWork::Take(ids[0]), HostWork::Reply(ids[0], Ok("r".into()))];
        let reports = works.map(|work| HostReport { key: key.clone(), fence, stamp, work }).to_vec();
        let report = ActorAction::Report { session: small.session, reports };
        assert_eq!(act(&mut small, report).try_into(), Ok(vec![true, true]));
        let query = Query::Actors(ActorQuery::Reply(ActorId { kind: kind.clone(), key }, ids[0]));
        let reply: ReplyState = small.state.query(&query).try_into().unwrap();
        assert_eq!(reply, ReplyState::Done(Err(ActorFailure::Refused(full.to_string()))));
    }
}

#[test]
fn the_ticks_of_a_schedule_leave_room_for_other_data() {
    let mut small = Small::in_version(3);
    assert_eq!(small.set_schedule(Duration::ZERO, Duration::from_mins(1), MAX_VALUE), Answer::Ok);
    let tick = |small: &mut Small| small.tick(Duration::from_mins(99));
    let Answer::Submitted(tasks) = tick(&mut small) else { panic!("there is room for some") };
    assert_eq!(tasks.len(), 55, "tasks may take 56 of 64 MiB");
    let refused = why(tick(&mut small));
    assert!(refused.contains("take 56 of 56 MiB"), "{refused}");
    written(small.put_large());
}

#[test]
fn a_tick_without_room_is_refused_even_if_a_later_one_came_before() {
    let (mut small, minute) = (Small::in_version(3), Duration::from_mins(1));
    small.set_schedule(9 * minute, minute, 0);
    assert_matches!(small.tick(9 * minute), Answer::Submitted(_));
    // The clock was ahead, and the schedule has got other dates since.
    small.set_schedule(Duration::ZERO, 2 * minute, MAX_VALUE);
    while let Answer::Written(_) = small.ask(Operation::Put(Put::new(small.seq.0.to_string(), vec![0; MAX_VALUE]))) {}
    assert!(why(small.tick(Duration::ZERO)).contains("the cluster is full"));
}

#[test]
fn a_schedule_can_be_replaced_by_a_smaller_one_while_the_cluster_is_full() {
    let mut small = Small::in_version(3);
    let set = |small: &mut Small, len| small.set_schedule(Duration::ZERO, Duration::from_mins(1), len);
    assert_eq!(set(&mut small, MAX_VALUE / 2), Answer::Ok);
    while let Answer::Written(_) = small.ask(Operation::Put(Put::new(small.seq.0.to_string(), vec![0; MAX_VALUE]))) {}
    while let Answer::Written(_) = small.ask(Operation::Put(Put::new(small.seq.0.to_string(), vec![0; 1_000]))) {}
    assert!(why(set(&mut small, MAX_VALUE)).contains("full"));
    assert_eq!(set(&mut small, MAX_VALUE / 2 - 1), Answer::Ok);
}

/// Returns tasks that need a label with so many different values.
fn zoned(count: usize, values: usize) -> Operation {
    let task = |number: usize| {
        let needs = [("zone".to_owned(), format!("{:04}", number % values))].into();
        TaskSpec { needs, ..TaskSpec::new("a", "") }
    };
    Operation::Submit((0..count).map(task).collect())
}

#[test]
fn each_set_of_labels_that_waiting_tasks_need_counts_once() {
    for version in [2, 3] {
        let mut small = Small::in_version(version);
        let mut added = |operation| {
            let before = small.state.bytes();
            let answer = small.ask(operation);
            assert_matches!(answer, Answer::Submitted(_));
            small.state.bytes() - before
        };
        let (first, second) = (added(zoned(1, 1)), added(zoned(1, 1)));
        assert_eq!(first > second + 1_000, version == 3, "in version {version}: {first}, then {second}");
        let others = added(zoned(100, 100));
        assert_eq!(others > 99 * (second + 1_000), version == 3, "in version {version}: {others}");
    }
}

#[test]
fn tasks_with_many_different_labels_are_refused_before_they_exceed_the_backlog() {
    let mut small = Small::in_version(3);
    for number in 0..55 {
        assert_matches!(small.ask(submission(number)), Answer::Submitted(_));
    }
    assert_matches!(small.ask(zoned(1_000, 1_000)), Answer::Refused(_));
    assert_matches!(small.ask(zoned(1_000, 1)), Answer::Submitted(_));
}

#[test]
fn a_submission_whose_plans_find_no_room_can_be_repeated_later() {
    let mut small = Small::in_version(3);
    for number in 0..55 {
        assert_matches!(small.ask(submission(number)), Answer::Submitted(_));
    }
    let tasks = vec![TaskSpec::new("a", ""); 2_000];
    let plan = TaskPlan { start: Some(When::In(Duration::from_secs(1))), ..TaskPlan::default() };
    let plans = (0..2_000).map(|place| (place, plan.clone())).collect();
    assert_eq!(small.ask(Operation::SubmitPlanned { tasks: tasks.clone(), plans }), Answer::Refused(Refused::Busy));
    assert_matches!(small.ask(Operation::Submit(tasks)), Answer::Submitted(_), "without plans there is room");
}

#[test]
fn tasks_that_are_held_back_count_with_the_queues_that_their_release_needs() {
    let mut small = Small::in_version(3);
    let Operation::Submit(tasks) = zoned(100, 100) else { unreachable!("these are tasks") };
    let plan = TaskPlan { start: Some(When::In(Duration::from_secs(1))), ..TaskPlan::default() };
    let plans = (0..100).map(|place| (place, plan.clone())).collect();
    let before = small.state.bytes();
    assert_matches!(small.ask(Operation::SubmitPlanned { tasks, plans }), Answer::Submitted(_));
    let held_back = small.state.bytes();
    assert!(held_back > before + 100 * 1_000, "{before}, then {held_back}");

    small.now = small.now + Duration::from_secs(1);
    small.apply(&Command::Expire { before: small.now });
    assert_eq!(small.state.waiting_tasks().len(), 100);
    assert_eq!(small.state.bytes(), held_back - 100 * PLAN_BYTES);
}

#[test]
fn a_task_that_waits_for_another_attempt_counts_with_the_copy_of_the_master() {
    let (mut small, session) = Small::with_worker();
    let submitted = small.ask(zoned(2, 1));
    let Answer::Submitted(tasks) = &submitted else { panic!("not submitted: {submitted:?}") };
    let (task, before) = (tasks[0].task, small.state.bytes());
    let fence = small.assign(task, session);
    small.apply(&Command::Master(MasterCommand::Finish { task, fence, outcome: failed("no", true) }));
    assert_matches!(small.state.task_state(task), Some(TaskState::Pending { .. }));
    let more = small.state.bytes() - before;
    assert!((800..1_200).contains(&more), "{more}");
}

#[test]
fn only_acknowledged_records_give_way_and_those_of_dead_tasks_last() {
    let (mut small, session) = with_worker_in(Version::V8);
    let [dead, waiting] = [100, 101].map(|number| small.submit(line(number)).task);
    small.finish(dead, session, Outcome::Failed { message: "no".into(), retry: false, output: Bytes::new() });
    let done = small.run((0..10).map(line), session);
    let named = [&done[1..], &[dead, dead, waiting, TaskId(999)]].concat();
    assert_eq!(small.ask(Operation::Acknowledge(named)), Answer::Count(10));
    small.pass(Duration::ZERO);
    assert!(done.iter().all(|task| small.has(*task)), "there is room");

    small.run((10..35).map(line), session);
    small.pass(Duration::ZERO);
    assert_eq!([done[0], done[1], done[9], dead].map(|task| small.has(task)), [true, false, true, true]);
    small.state.parts().tasks.assert_coherent();
    assert!(small.state == restored(&small.state));

    small.run((35..60).map(line), session);
    small.pass(Duration::ZERO);
    assert_eq!([done[0], waiting, done[9], dead].map(|task| small.has(task)), [true, true, false, false]);
}

#[test]
fn a_once_key_outlasts_a_record_that_has_given_way() {
    let (mut small, session) = with_worker_in(Version::V8);
    let specs = [line(0), TaskSpec { delivery: Delivery::AtMostOnce, retries: 0, ..line(1) }];
    let tasks = small.run(specs.clone(), session);
    small.ask(Operation::Acknowledge(tasks.clone()));
    small.run((2..35).map(line), session);
    for (minutes, fresh) in [(0, [false, false]), (1, [false, false]), (1, [true, false]), (58, [true, true])] {
        small.pass(Duration::from_secs(60 * minutes));
        assert!(!tasks.iter().any(|task| small.has(*task)));
        assert_eq!(specs.clone().map(|spec| small.clone().submit(spec).fresh), fresh);
    }
    assert_eq!(small.state.bytes(), 0);
}

#[test]
fn results_of_accepted_tasks_block_no_other_data_since_version_8() {
    let (mut small, session) = with_worker_in(Version::V7);
    let put = |small: &mut Small| small.ask(Operation::Put(Put::new(small.seq.0.to_string(), vec![0; MAX_VALUE])));
    for _ in 0..16 {
        written(put(&mut small));
    }
    small.run((0..50).map(line), session);
    why(put(&mut small));
    small.raise(Version::V8.0);
    written(put(&mut small));
    assert_matches!(small.add(Some(0)), Answer::Counted(_));
    why(small.ask(submission(0)));
    let more = (0..64).take_while(|_| matches!(put(&mut small), Answer::Written(_))).count();
    assert!(17 + more < 64, "the keys alone stay within the quota");
}

#[test]
fn a_capacity_is_exhausted_when_its_rule_refuses() {
    let exhausted_by = |fill: fn(&mut Small)| -> Vec<Resource> {
        let mut small = Small::in_version(Version::NEWEST.0);
        fill(&mut small);
        small.state.capacities().into_iter().filter(Capacity::is_exhausted).map(|full| full.resource).collect()
    };
    assert_eq!(exhausted_by(|_| ()), []);
    assert_eq!(exhausted_by(|small| drop(small.end_tasks())), [Resource::Tasks]);
    let both = exhausted_by(|small| drop((small.end_tasks(), small.add_once())));
    assert_eq!(both, [Resource::Data, Resource::Tasks, Resource::OnceKeys]);
}
