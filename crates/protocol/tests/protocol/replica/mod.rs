//! Tests of the requests that a replica keeps for clients and other nodes, and for how long.

mod fleet;
mod floor;
mod heavy_entries;
mod images;
mod recovery;
mod renewals;
mod restoration;
mod upgrade;
mod voters;

use std::assert_matches;
use std::collections::BTreeMap;
use std::time::Duration;

use tenure_protocol::client::{Consistency, Denied, Origin, Request, RequestBody, Response};
use tenure_protocol::durable::Durable;
use tenure_protocol::effects::{Effects, LocalInput};
use tenure_protocol::events::{EventId, EventPage, EventsAfter};
use tenure_protocol::profile::Profile;
use tenure_protocol::replica::inspection::{self, HOLD, WATCH_TIMEOUT};
use tenure_protocol::replica::{Compaction, Config, Input, REPLACE_AFTER, Replica};
use tenure_protocol::types::{Attempt, ClusterId, Incarnation, Nanos, NodeId, Revision, Seq, SessionId, TaskId};
use tenure_protocol::version::{Build, Version};
use tenure_protocol::waits::TaskWait;
use tenure_protocol::{master, wire};
use tenure_state::{
    Answer, Claim, ClaimState, Command, ImageRestorer, Join, KeyOperation, MasterCommand, Mode, NewJoinToken,
    Operation, Outcome, PauseOperation, Put, Query, Refused, ReleaseCause, RightId, RightKind, RightOperation,
    TaskSpec, TaskState, TokenHash, Transaction, Watch, WorkerKey, WorkerView,
};

/// Returns the settings of a node that bootstraps a cluster alone.
fn default_config(node: NodeId) -> Config {
    Config {
        node,
        profile: Profile::LAN,
        name: "test".into(),
        join: Vec::new(),
        voters: None,
        seed: 1,
        cluster: ClusterId(7),
        replace_after: REPLACE_AFTER,
        is_ephemeral: false,
        speaks: Version::NEWEST,
        compaction: Compaction::default(),
    }
}

/// Returns the offer of a node with this build and no slots.
fn newest_offer() -> tenure_state::Offer {
    let build = Build { speaks: Version::NEWEST, release: "test".into() };
    tenure_state::Offer { labels: [(Build::LABEL.into(), build.to_label())].into(), ..Default::default() }
}

/// Handles an input and all inputs that follow from it, and returns the responses to clients. The disk syncs each batch
/// immediately, and `react` stands in for the other state machines of the node.
fn step_until_idle(
    replica: &mut Replica,
    now: Nanos,
    input: Input,
    react: fn(LocalInput) -> Option<Input>,
) -> Vec<Response> {
    let mut inputs = vec![input];
    let mut responses = Vec::new();
    while let Some(input) = inputs.pop() {
        let mut effects = Effects::new();
        replica.step(now, input, &mut effects);
        inputs.extend(effects.persist.iter().map(|batch| Input::Persisted { seq: batch.seq }));
        inputs.extend(effects.local.into_iter().filter_map(react));
        responses.extend(effects.send.into_iter().filter_map(|outgoing| match outgoing.body {
            tenure_protocol::message::Body::Response(response) => Some(response),
            _ => None,
        }));
    }
    responses
}

/// A cluster of one node, with a virtual disk that answers immediately.
struct Alone {
    replica: Replica,
    now: Nanos,
}

impl Alone {
    fn new() -> Self {
        let node = NodeId(1);
        let replica = Replica::new(default_config(node), Durable::fresh(node, Incarnation(1)), Nanos(1));
        let mut alone = Self { replica, now: Nanos(1) };
        for _ in 0..5 {
            alone.pass(Duration::from_secs(1));
        }
        alone
    }

    /// Lets time pass and handles all that is due.
    fn pass(&mut self, span: Duration) {
        self.now = self.now + span;
        self.step(Input::Tick);
    }

    /// Handles one input and the responses of the disk. Returns the responses to clients.
    fn step(&mut self, input: Input) -> Vec<Response> {
        step_until_idle(&mut self.replica, self.now, input, |local| match local {
            LocalInput::Master(master::Input::Explain { context, .. }) => {
                Some(Input::Explained { context, waits: Some(vec![of_master()]) })
            }
            // No worker has room.
            LocalInput::Master(master::Input::Submitting { epoch, .. }) => {
                Some(Input::Placed { epoch, commands: Vec::new() })
            }
            _ => None,
        })
    }

    /// Registers a client with request 1.
    fn open_session(&mut self) -> SessionId {
        let ttl = Duration::from_mins(10);
        let answer = self.ask(1, RequestBody::Register { ttl });
        let Some(Answer::Registered(session)) = answer else { panic!("a session opens: {answer:?}") };
        session
    }

    /// Opens the session of a node with this number of slots, or changes the number. Returns the responses to clients.
    fn open_node(&mut self, node: NodeId, slots: u32) -> Vec<Response> {
        let (epoch, ttl) = (self.replica.consensus().epoch(), Duration::from_mins(10));
        let offer = tenure_state::Offer { slots, ..newest_offer() };
        let open = MasterCommand::OpenNode { node, incarnation: Incarnation(1), offer: offer.into(), ttl };
        self.step(Input::Propose { epoch, commands: vec![Command::Master(open)] })
    }

    fn ask(&mut self, number: u64, body: RequestBody) -> Option<Answer> {
        let origin = Origin { node: NodeId(9), number, turn: 0 };
        let request = Request { origin, forwarded: false, body };
        let response = self.step(Input::Request { from: NodeId(9), request }).pop();
        response.map(|response| response.result.expect("this node leads"))
    }
}

#[test]
fn a_task_is_granted_in_the_entry_that_records_it() {
    let mut alone = Alone::new();
    let client = alone.open_session();
    let epoch = alone.replica.consensus().epoch();
    alone.open_node(NodeId(1), 1);
    let session = alone.replica.state().master_view(epoch).nodes[0].session;

    let operation = Operation::Submit(vec![TaskSpec::new("echo", "x")]);
    let body = RequestBody::Write { session: client, seq: Seq(1), first_incomplete: Seq(1), operation };
    let request = Request { origin: Origin { node: NodeId(9), number: 2, turn: 0 }, forwarded: false, body };
    let mut effects = Effects::new();
    alone.replica.step(alone.now, Input::Request { from: NodeId(9), request }, &mut effects);
    assert!(effects.persist.is_empty(), "the entry waits for the master's word");
    let [LocalInput::Master(master::Input::Submitting { tasks, .. })] = &effects.local[..] else {
        panic!("{effects:?}")
    };
    let grant = MasterCommand::AssignSubmitted { ticket: tasks[0].ticket, session };

    let before = alone.replica.consensus().last().index;
    alone.step(Input::Placed { epoch, commands: vec![Command::Master(grant)] });
    assert_eq!(alone.replica.consensus().applied(), before.next(), "one entry");
    assert_matches!(alone.replica.state().task_state(TaskId(1)), Some(TaskState::Assigned { .. }));
}

#[test]
fn the_master_answers_why_a_bounded_number_of_tasks_wait() {
    let mut alone = Alone::new();
    let read = |tasks| RequestBody::Read {
        query: Query::Waits(vec![TaskId(1); tasks]),
        consistency: Consistency::Linearizable,
    };
    for number in 1..20 {
        assert_eq!(alone.ask(number, read(1)), Some(Answer::Waits(vec![of_master()])));
    }
    assert_matches!(alone.ask(20, read(TaskWait::MAX_TASKS + 1)), Some(Answer::Refused(_)));
}

fn of_master() -> TaskWait {
    tenure_state::with_fields!(TaskWait { is_from_master: true, ..TaskWait::new(TaskId(1), "echo".into()) })
}

#[test]
fn a_master_that_says_nothing_delays_an_entry_for_a_moment_only() {
    let mut alone = Alone::new();
    let session = alone.open_session();
    let operation = Operation::Submit(vec![TaskSpec::new("echo", "x")]);
    let body = RequestBody::Write { session, seq: Seq(1), first_incomplete: Seq(1), operation };
    let request = Request { origin: Origin { node: NodeId(9), number: 2, turn: 0 }, forwarded: false, body };
    alone.replica.step(alone.now, Input::Request { from: NodeId(9), request }, &mut Effects::new());
    let due = alone.replica.next_deadline().since(alone.now);
    alone.pass(due);
    assert_matches!(alone.replica.state().task_state(TaskId(1)), Some(TaskState::Pending { .. }));
}

#[test]
fn a_submission_that_finds_no_room_makes_no_entry() {
    let mut alone = Alone::new();
    let session = alone.open_session();
    let submit = |seq| {
        let operation = Operation::Submit(vec![TaskSpec::new("echo", vec![0; wire::MAX_VALUE])]);
        let body = RequestBody::Write { session, seq: Seq(seq), first_incomplete: Seq(1), operation };
        Request { origin: Origin { node: NodeId(9), number: 1 + seq, turn: 0 }, forwarded: false, body }
    };
    let mut ask = |seq| {
        let responses = alone.step(Input::Request { from: NodeId(9), request: submit(seq) });
        (responses.into_iter().next().expect("it is answered").result, alone.replica.consensus().last().index)
    };
    let recorded = (1..).take_while(|&seq| ask(seq).0.is_ok()).count() as u64;
    let last = ask(recorded + 1).1;
    assert_eq!(ask(recorded + 1), (Err(Denied::Busy), last));
    let (answer, now) = ask(recorded);
    assert!(matches!(answer, Ok(Answer::Submitted(_))) && now > last, "what was done is answered: {answer:?}");
}

#[test]
fn an_operation_whose_refusal_would_be_long_does_not_reach_the_log() {
    use tenure_protocol::types::UnixTime;
    use tenure_state::{AccessList, ImportedKey, ScheduleOperation, Stat, TreeImport, TreeOperation};

    let mut alone = Alone::new();
    let (session, date) = (alone.open_session(), UnixTime(u64::MAX));
    let import = |key: String| {
        let keys = vec![ImportedKey { key, value: None, access: AccessList::OPEN, stat: Stat::default() }];
        Operation::Tree(TreeOperation::Import(TreeImport { above: Revision(0), date, keys }))
    };
    let tick = ScheduleOperation::Tick { name: "a".into(), expected: date, ticks: vec![date; 100_000], next: date };
    let reasons = ["600000 bytes", "not a valid path", "limit of 100"];
    let operations = [import("\u{1}".repeat(600_000)), import("\u{1}".repeat(4_000)), Operation::Schedule(tick)];
    for (operation, reason) in operations.into_iter().zip(reasons) {
        let answer = alone.ask(2, RequestBody::Write { session, seq: Seq(1), first_incomplete: Seq(1), operation });
        let Some(Answer::Refused(why)) = answer else { panic!("{answer:?}") };
        assert!(why.to_string().contains(reason) && format!("{why:?}").len() < 2_000, "{why}");
        assert!(!alone.replica.state().has_answered(session, Seq(1)));
    }
}

#[test]
fn a_question_about_what_no_name_can_be_is_not_held() {
    let mut alone = Alone::new();
    let right = RightId { kind: RightKind::Election, name: "x".repeat(1 << 20).into() };
    let query = Query::AwaitRight { right, after: Revision(0) };
    let answer = alone.ask(2, RequestBody::Read { query, consistency: Consistency::Linearizable });
    assert_matches!(answer, Some(Answer::Refused(Refused::TooLarge { .. })));
}

#[test]
fn a_nodes_session_is_renewed_by_its_master_alone() {
    let mut alone = Alone::new();
    alone.open_node(NodeId(1), 1);
    let epoch = alone.replica.consensus().epoch();
    let view = |alone: &Alone| alone.replica.state().master_view(epoch).nodes[0].clone();
    let before = view(&alone);
    alone.pass(Duration::from_secs(1));
    let answer = alone.ask(2, RequestBody::Renew { sessions: vec![before.session], heard: None });
    assert_eq!(answer, Some(Answer::Renewed { ended: vec![] }));
    assert_eq!(view(&alone).deadline, before.deadline);
}

#[test]
fn a_worker_with_a_join_token_sends_requests_only_under_its_own_session() {
    let mut alone = Alone::new();
    let other = alone.open_session();
    let (hash, ttl, epoch) = (TokenHash([1; 32]), Duration::from_mins(10), alone.replica.consensus().epoch());
    let join = Join { node: NodeId(9), key: WorkerKey([9; 32]), name: "w".into(), token: Some(hash), at: 1 };
    let joining = [Operation::CreateJoinToken(NewJoinToken { hash, ttl }), Operation::Join(join)];
    let joining = (1..).zip(joining).map(|(seq, operation)| Command::Client {
        session: other,
        seq: Seq(seq),
        first_incomplete: Seq(1),
        operation,
    });
    alone.step(Input::Propose { epoch, commands: joining.into_iter().collect() });
    assert!(alone.replica.state().is_worker(NodeId(9)));

    let write = |session| {
        let operation = Operation::Put(Put::new("a", "1"));
        RequestBody::Write { session, seq: Seq(3), first_incomplete: Seq(3), operation }
    };
    assert_eq!(alone.ask(2, write(other)), Some(Answer::Refused(Refused::SessionExpired)));
    let renew = RequestBody::Renew { sessions: vec![other], heard: Some((other, Seq(3))) };
    assert_eq!(alone.ask(3, renew), Some(Answer::Renewed { ended: vec![] }), "HTTP clients renew at any node");
    assert!(alone.replica.state().has_answered(other, Seq(1)), "the other client may still need the reply");
    let Some(Answer::Registered(own)) = alone.ask(4, RequestBody::Register { ttl }) else { panic!("no session") };
    let written = alone.ask(5, write(own));
    assert_matches!(written, Some(Answer::Written(_)));
}

#[test]
fn what_stands_behind_a_decision_without_room_does_not_overtake_it() {
    let mut alone = Alone::new();
    let client = alone.open_session();
    alone.open_node(NodeId(1), 1);
    let epoch = alone.replica.consensus().epoch();
    let session = alone.replica.state().master_view(epoch).nodes[0].session;
    let operation = Operation::Submit(vec![TaskSpec::new("echo", "")]);
    alone.ask(2, RequestBody::Write { session: client, seq: Seq(1), first_incomplete: Seq(1), operation });
    let assign = MasterCommand::Assign { attempt: Attempt { task: TaskId(1), number: 1 }, session };
    alone.step(Input::Propose { epoch, commands: vec![Command::Master(assign)] });
    let Some(TaskState::Assigned { fence, .. }) = alone.replica.state().task_state(TaskId(1)) else {
        panic!("granted")
    };

    let result = |task| {
        let outcome = Outcome::done(vec![7; wire::MAX_VALUE]);
        Command::Master(MasterCommand::Finish { task: TaskId(task), fence, outcome })
    };
    let release = MasterCommand::Release { task: TaskId(1), fence, cause: ReleaseCause::Evidence };
    // The last result belongs to the task that is released, and there is room for the release.
    let mut commands: Vec<Command> = (2..10).chain([1]).map(result).collect();
    commands.push(Command::Master(release));
    let mut effects = Effects::new();
    alone.replica.step(alone.now, Input::Propose { epoch, commands }, &mut effects);
    assert!(effects.local.contains(&LocalInput::Master(master::Input::Dropped { epoch })), "the master decides again");
    alone.replica.step(alone.now, Input::Tick, &mut Effects::new());
    for batch in effects.persist {
        alone.step(Input::Persisted { seq: batch.seq });
    }
    let state = alone.replica.state().task_state(TaskId(1));
    assert_matches!(state, Some(TaskState::Assigned { .. }), "nothing took its right away: {state:?}");
}

#[test]
fn a_wait_that_was_given_up_holds_no_place() {
    let mut alone = Alone::new();
    let session = alone.open_session();
    let operation = Operation::Submit(vec![TaskSpec::new("echo", "x")]);
    let write = RequestBody::Write { session, seq: Seq(1), first_incomplete: Seq(1), operation };
    let Some(Answer::Submitted(tasks)) = alone.ask(2, write) else { panic!("a task is recorded") };
    let wait = RequestBody::Read { query: Query::Await(tasks[0].task), consistency: Consistency::Linearizable };

    for number in 3..103 {
        assert_eq!(alone.ask(number, wait.clone()), None, "the task has not ended");
    }
    assert_eq!(inspection::blocking_queries(&alone.replica), 100);
    assert!(inspection::wants_commits(&alone.replica));
    alone.pass(HOLD / 2);
    assert_eq!(alone.ask(3, wait), None, "this one still waits and asks again");
    alone.pass(HOLD * 3 / 4);
    assert_eq!(inspection::blocking_queries(&alone.replica), 1);
    alone.pass(HOLD);
    assert_eq!(inspection::blocking_queries(&alone.replica), 0);
    assert_eq!(inspection::next_sweep(&alone.replica), Nanos::NEVER);
}

#[test]
fn a_query_for_an_outcome_waits_only_if_it_says_so() {
    let mut alone = Alone::new();
    let session = alone.open_session();
    let write = |seq, operation| RequestBody::Write { session, seq: Seq(seq), first_incomplete: Seq(seq), operation };
    alone.ask(2, write(1, Operation::Submit(vec![TaskSpec::new("echo", "x")])));
    let task = TaskId(1);
    let read =
        |waits| RequestBody::Read { query: Query::TaskOutcome { task, waits }, consistency: Consistency::Linearizable };
    assert_matches!(alone.ask(3, read(false)), Some(Answer::TaskOutcome(now)) if !now.view.state.is_final());
    assert_eq!(alone.ask(4, read(true)), None);

    let body = write(2, Operation::Cancel { task, reason: String::new() });
    let request = Request { origin: Origin { node: NodeId(9), number: 5, turn: 0 }, forwarded: false, body };
    let responses = alone.step(Input::Request { from: NodeId(9), request });
    let woken = responses.into_iter().find(|response| response.origin.number == 4).map(|response| response.result);
    assert_matches!(woken, Some(Ok(Answer::TaskOutcome(end))) if end.view.state.is_final());
}

#[test]
fn a_client_reads_the_state_of_one_moment_in_chunks() {
    let mut alone = Alone::new();
    let session = alone.open_session();
    alone.write(session, 2, Operation::Put(Put::new("a", "before")));
    let body = RequestBody::Read { query: Query::Freeze { number: 7 }, consistency: Consistency::Linearizable };
    let Some(Answer::Frozen(frozen)) = alone.ask(3, body) else { panic!("it is frozen") };
    assert_eq!(frozen.meta.last.index, alone.replica.consensus().applied());
    let before = alone.replica.state().clone();
    alone.write(session, 4, Operation::Put(Put::new("a", "after")));

    let mut restore = ImageRestorer::default();
    for place in 0.. {
        let query = Query::FrozenChunk { of: frozen.id, place };
        match alone.ask(5 + u64::from(place), RequestBody::Read { query, consistency: Consistency::Stale }) {
            Some(Answer::FrozenChunk(Some(chunk))) => restore.take(&chunk).unwrap(),
            Some(Answer::FrozenChunk(None)) => break,
            other => panic!("no chunk: {other:?}"),
        }
    }
    assert_eq!(restore.finish().unwrap(), before);
}

fn watch(prefix: &str, after: Revision) -> RequestBody {
    let query = Query::Watch(Watch { prefix: prefix.into(), after });
    RequestBody::Read { query, consistency: Consistency::Stale }
}

impl Alone {
    /// Executes the operation as the request with this number. Returns all responses to clients.
    fn write(&mut self, session: SessionId, number: u64, operation: Operation) -> Vec<(u64, Answer)> {
        let (seq, first_incomplete) = (Seq(number), Seq(number));
        let body = RequestBody::Write { session, seq, first_incomplete, operation };
        let request = Request { origin: Origin { node: NodeId(9), number, turn: 0 }, forwarded: false, body };
        let responses = self.step(Input::Request { from: NodeId(9), request });
        responses.into_iter().map(|response| (response.origin.number, response.result.expect("answered"))).collect()
    }
}

fn told(answer: &Answer) -> (Vec<String>, Revision) {
    match answer {
        Answer::Changes(told) => (told.changes.iter().map(|change| change.key.to_string()).collect(), told.next),
        other => panic!("not told: {other:?}"),
    }
}

#[test]
fn a_watch_is_told_at_once_what_it_missed_and_later_what_happens() {
    let mut alone = Alone::new();
    let session = alone.open_session();
    let begin = alone.replica.state().revision();
    alone.write(session, 2, Operation::Put(Put::new("a/1", "v")));
    let missed = alone.ask(3, watch("a/", begin)).expect("it is told");
    let (keys, next) = told(&missed);
    assert_eq!((keys, next), (vec!["a/1".into()], alone.replica.state().revision()));

    assert_eq!(alone.ask(4, watch("a/", next)), None);
    assert_eq!(alone.ask(5, watch("", next)), None);
    let other = alone.write(session, 6, Operation::Put(Put::new("b", "v")));
    assert_eq!(other.iter().map(|(number, _)| *number).collect::<Vec<_>>(), [6, 5], "only who watches it is told");
    let both = Operation::Transact(Transaction {
        then: ["a/2", "a/3", "c"].map(|key| KeyOperation::Put(Put::new(key, "v"))).to_vec(),
        ..Transaction::default()
    });
    let answers = alone.write(session, 7, both);
    assert_eq!(answers[1].0, 4);
    assert_eq!(told(&answers[1].1).0, ["a/2", "a/3"], "a transaction is told whole");
}

/// Returns a write of the largest value, to a key that no test watches.
fn large_write() -> Operation {
    Operation::Put(Put::new("busy", vec![7; wire::MAX_VALUE]))
}

#[test]
fn a_waiting_watch_needs_no_history() {
    let mut alone = Alone::new();
    let session = alone.open_session();
    let begin = alone.replica.state().revision();
    assert_eq!(alone.ask(2, watch("quiet/", begin)), None);
    for number in 3..20 {
        assert_eq!(alone.write(session, number, large_write()).len(), 1, "only the writer is answered");
    }
    let late = alone.ask(20, watch("busy", begin));
    assert_matches!(late, Some(Answer::Refused(Refused::Compacted { .. })), "the history begins later");

    let answers = alone.write(session, 21, Operation::Put(Put::new("quiet/a", "v")));
    let [(21, _), (2, answer)] = &answers[..] else { panic!("both are answered: {answers:?}") };
    assert_eq!(told(answer), (vec!["quiet/a".into()], alone.replica.state().revision()));
}

#[test]
fn a_waiting_watch_is_told_all_changes_of_the_entry_that_ends_its_wait() {
    let mut alone = Alone::new();
    let session = alone.open_session();
    let begin = alone.replica.state().revision();
    assert_eq!(alone.ask(2, watch("a/", begin)), None);
    // The store is busy with the first write, so the others share an entry.
    let before = alone.replica.consensus().last().index;
    let mut effects = Effects::new();
    for (number, key) in [(3, "b"), (4, "a/1"), (5, "b"), (6, "a/2")] {
        let operation = Operation::Put(Put::new(key, "v"));
        let body = RequestBody::Write { session, seq: Seq(number), first_incomplete: Seq(3), operation };
        let request = Request { origin: Origin { node: NodeId(9), number, turn: 0 }, forwarded: false, body };
        alone.replica.step(alone.now, Input::Request { from: NodeId(9), request }, &mut effects);
    }
    let mut responses = Vec::new();
    for batch in effects.persist {
        responses.extend(alone.step(Input::Persisted { seq: batch.seq }));
    }
    assert_eq!(alone.replica.consensus().applied(), before.next().next(), "two entries");
    let response = responses.into_iter().find(|response| response.origin.number == 2).expect("the watch is answered");
    assert_eq!(told(&response.result.expect("this node leads")).0, ["a/1", "a/2"]);
}

#[test]
fn a_watch_from_far_back_is_told_at_once_where_to_continue() {
    let mut alone = Alone::new();
    let session = alone.open_session();
    let begin = alone.replica.state().revision();
    for number in 2..8 {
        alone.write(session, number, large_write());
    }
    let (keys, next) = told(&alone.ask(8, watch("quiet/", begin)).expect("the history soon begins later"));
    assert_eq!((keys, next), (vec![], alone.replica.state().revision()));
    assert_eq!(alone.ask(9, watch("quiet/", next)), None);
}

#[test]
fn a_watch_from_before_the_history_continues_if_its_prefix_has_not_changed_since() {
    let mut alone = Alone::new();
    let session = alone.open_session();
    let begin = alone.replica.state().revision();
    alone.write(session, 2, Operation::Put(Put::new("quiet/a", "v")));
    let after = alone.replica.state().revision();
    for number in 3..20 {
        alone.write(session, number, large_write());
    }
    let (keys, next) = told(&alone.ask(20, watch("quiet/", after)).expect("the history has moved on"));
    assert_eq!((keys, next), (vec![], alone.replica.state().revision()));
    let missed = alone.ask(21, watch("quiet/", begin));
    assert_matches!(missed, Some(Answer::Refused(Refused::Compacted { .. })));
}

#[test]
fn a_watch_of_which_nothing_comes_is_told_how_far_it_is() {
    let mut alone = Alone::new();
    let session = alone.open_session();
    let begin = alone.replica.state().revision();
    assert_eq!(alone.ask(2, watch("a/", begin)), None);
    alone.write(session, 3, Operation::Put(Put::new("b", "v")));
    let mut answers = Vec::new();
    for _ in 0..HOLD.as_secs() * 2 {
        alone.now = alone.now + Duration::from_secs(1);
        answers.extend(alone.step(Input::Tick));
    }
    let [answer] = &answers[..] else { panic!("one answer: {answers:?}") };
    let (keys, next) = told(answer.result.as_ref().expect("a leader is here"));
    assert!(keys.is_empty() && next > begin, "it goes on behind what it need not look at again");
    assert_eq!(inspection::blocking_queries(&alone.replica), 0);
}

#[test]
fn a_watch_is_answered_before_its_client_takes_silence_for_a_failure() {
    let mut alone = Alone::new();
    let begin = alone.replica.state().revision();
    let step = Duration::from_millis(50);
    let mut asked = BTreeMap::new();
    // Each watch begins at another time between two sweeps.
    for tick in 0..400 {
        alone.now = alone.now + step;
        for response in alone.step(Input::Tick) {
            let at = asked.remove(&response.origin.number).expect("it was asked, once");
            assert!(alone.now.since(at) + Duration::from_secs(1) <= WATCH_TIMEOUT, "after {:?}", alone.now.since(at));
        }
        if tick % 7 == 0 {
            assert_eq!(alone.ask(2 + tick, watch("a/", begin)), None);
            asked.insert(2 + tick, alone.now);
        }
    }
    assert!(asked.len() < 400 / 7, "most were answered");
}

#[test]
fn a_watch_from_before_the_history_is_told_so() {
    let mut alone = Alone::new();
    inspection::begin_change_history_at(&mut alone.replica, Revision(50));
    let answer = alone.ask(2, watch("", Revision(49)));
    assert_eq!(answer, Some(Answer::Refused(Refused::Compacted { oldest: Revision(50) })));
    assert_eq!(alone.ask(3, watch("", Revision(50))), None, "a node that is behind waits");
    let long = watch(&"k".repeat(tenure_state::bounds::MAX_KEY + 1), Revision(50));
    assert_matches!(alone.ask(4, long), Some(Answer::Refused(Refused::TooLarge { .. })));
}

#[test]
fn a_place_that_is_taken_again_is_one_place() {
    let mut alone = Alone::new();
    let begin = alone.replica.state().revision();
    for _ in 0..3 {
        assert_eq!(alone.ask(2, watch("a", begin)), None);
    }
    assert_eq!(inspection::blocking_queries(&alone.replica), 1);
    alone.step(Input::LinkDown { node: NodeId(9) });
    assert!(inspection::blocking_queries(&alone.replica) == 0 && !inspection::wants_commits(&alone.replica));
}

#[test]
fn whoever_waits_for_a_right_hears_when_it_is_granted_and_whoever_watches_it_hears_of_every_change() {
    let mut alone = Alone::new();
    let session = alone.open_session();
    let right = RightId::new(RightKind::Lock, "a");
    let mut seq = Seq(0);
    let mut write = |operation| {
        seq = seq.next();
        RequestBody::Write { session, seq, first_incomplete: seq, operation: Operation::Right(operation) }
    };
    let claim = RightOperation::Claim(Claim {
        right: right.clone(),
        session,
        mode: Mode::Exclusive,
        value: bytes::Bytes::new(),
        wait: true,
    });
    let Some(Answer::Claimed(first)) = alone.ask(2, write(claim.clone())) else { panic!("it is free") };
    let Some(Answer::Claimed(second)) = alone.ask(3, write(claim)) else { panic!("it stands in line") };
    let read = |query| RequestBody::Read { query, consistency: Consistency::Linearizable };
    let wait = read(Query::AwaitClaim { right: right.clone(), claim: second.claim });
    assert_eq!(alone.ask(4, wait), None);
    let shown = alone.ask(5, read(Query::Right { right: right.clone(), after: tenure_protocol::types::Fence(0) }));
    let Some(Answer::Right(view)) = shown else { panic!("it is shown: {shown:?}") };
    assert_eq!(alone.ask(6, read(Query::AwaitRight { right: right.clone(), after: view.revision })), None);

    let claims = vec![first.claim, second.claim];
    assert_eq!(alone.ask(9, read(Query::AwaitEnd { session, claims })), None);

    let release = write(RightOperation::Release { right: right.clone(), session, claim: first.claim });
    let request = Request { origin: Origin { node: NodeId(9), number: 7, turn: 0 }, forwarded: false, body: release };
    let heard = alone.step(Input::Request { from: NodeId(9), request });
    let mut answers: Vec<_> = heard.into_iter().map(|response| (response.origin.number, response.result)).collect();
    answers.sort_by_key(|(number, _)| *number);
    let [
        (4, Ok(Answer::Claim(ClaimState::Held(grant)))),
        (6, Ok(Answer::Right(after))),
        (7, Ok(Answer::Ok)),
        (9, Ok(Answer::Ended(ended))),
    ] = &answers[..]
    else {
        panic!("all hear of it: {answers:?}")
    };
    assert_eq!(*ended, [first.claim]);
    assert_eq!(after.holders[0].fence, grant.fence);
    assert!(after.revision > view.revision && inspection::blocking_queries(&alone.replica) == 0);
    let gone = read(Query::AwaitClaim { right, claim: first.claim });
    assert_eq!(alone.ask(8, gone), Some(Answer::Claim(ClaimState::Gone)));
}

#[test]
fn whoever_waits_for_other_nodes_hears_of_one_that_comes_or_changes_and_not_of_one_that_is_renewed() {
    let mut alone = Alone::new();
    alone.open_node(NodeId(1), 1);
    let read = |query| RequestBody::Read { query, consistency: Consistency::Linearizable };
    let Some(Answer::Nodes(mut nodes)) = alone.ask(2, read(Query::Nodes)) else { panic!("they are shown") };
    for (number, node, slots) in [(3, NodeId(2), 1), (4, NodeId(1), 5)] {
        assert_eq!(alone.ask(number, read(Query::AwaitNodes { known: WorkerView::sum(&nodes) })), None);
        let (same, offered) = (nodes[0].node, nodes[0].offer.slots);
        assert_eq!(alone.open_node(same, offered), [], "nothing is new");
        let heard = alone.open_node(node, slots);
        let [Response { result: Ok(Answer::Nodes(now)), .. }] = &heard[..] else { panic!("it hears of it: {heard:?}") };
        assert!(now.iter().any(|view| view.node == node && view.offer.slots == slots), "{now:?}");
        nodes.clone_from(now);
    }
    nodes.reverse();
    assert_eq!(
        alone.ask(5, read(Query::AwaitNodes { known: WorkerView::sum(&nodes) })),
        None,
        "their order says nothing"
    );
    assert!(alone.ask(6, read(Query::AwaitNodes { known: WorkerView::sum(&nodes[1..]) })).is_some());
}

#[test]
fn events_follow_from_the_log_and_a_client_can_wait_for_the_next_one() {
    let mut alone = Alone::new();
    let client = alone.open_session();
    alone.open_node(NodeId(2), 1);
    alone.open_node(NodeId(2), 5);
    let events = |after, waits, prefix: &str| {
        let query = Query::Events(EventsAfter { after, prefix: prefix.into(), waits });
        RequestBody::Read { query, consistency: Consistency::Stale }
    };
    let names = |page: &EventPage| -> Vec<String> { page.events.iter().map(|event| event.name.clone()).collect() };
    let Some(Answer::Events(page)) = alone.ask(2, events(EventId::default(), true, "")) else { panic!("told") };
    let expected = ["master.elected", "cluster.upgraded", "cluster.upgraded", "node.joined"];
    assert_eq!(names(&page), expected, "a changed offer is no event");
    assert_eq!((page.events[0].node, page.missing_up_to), (Some(NodeId(1)), None));

    let epoch = alone.replica.consensus().epoch();
    let session = alone.replica.state().master_view(epoch).nodes[0].session;
    let decide =
        |alone: &mut Alone, decision| alone.step(Input::Propose { epoch, commands: vec![Command::Master(decision)] });
    for (number, outcome) in [
        (1, Outcome::done("")),
        (2, Outcome::Failed { message: "no disk\nat all".into(), retry: false, output: bytes::Bytes::new() }),
    ] {
        alone.write(client, number, Operation::Submit(vec![TaskSpec::new("photos/resize", "")]));
        let task = TaskId(number);
        decide(&mut alone, MasterCommand::Assign { attempt: Attempt { task, number: 1 }, session });
        let Some(TaskState::Assigned { fence, .. }) = alone.replica.state().task_state(task) else { panic!("granted") };
        decide(&mut alone, MasterCommand::Finish { task, fence, outcome });
    }
    let Some(Answer::Events(failed)) = alone.ask(3, events(page.next, true, "photos/")) else { panic!("told") };
    assert_eq!(names(&failed), ["task.failed"], "a successful task makes none");
    assert_eq!(failed.events[0].to_string(), "t2 (photos/resize) failed: no disk");

    assert_eq!(alone.ask(4, events(page.next, true, "videos/")), None, "this client may not see the task");
    let heard = decide(&mut alone, MasterCommand::EndNode { session, begun: Default::default() });
    let [Response { result: Ok(Answer::Events(left)), .. }] = &heard[..] else { panic!("it hears of it: {heard:?}") };
    assert_eq!(names(left), ["node.left"]);
    alone.step(Input::Suspected { node: NodeId(2) });
    let Some(Answer::Events(seen)) = alone.ask(5, events(left.next, false, "")) else { panic!("told") };
    assert_eq!(names(&seen), ["node.suspected"]);
    assert!(seen.events[0].id > left.events[0].id && seen.events[0].id.place == 0);

    assert_eq!(alone.ask(6, events(seen.next, true, "")), None);
    alone.now = alone.now + HOLD;
    let heard = alone.step(Input::Tick);
    let [Response { result: Ok(Answer::Events(none)), .. }] = &heard[..] else { panic!("it is answered: {heard:?}") };
    assert_eq!((names(none), none.next >= seen.next), (vec![], true));
}

#[test]
fn events_that_a_client_may_not_see_do_not_prolong_its_wait() {
    let mut alone = Alone::new();
    let client = alone.open_session();
    let query = EventsAfter { after: EventId::default(), prefix: "videos/".into(), waits: true };
    let ask = |query| RequestBody::Read { query: Query::Events(query), consistency: Consistency::Stale };
    let Some(Answer::Events(page)) = alone.ask(2, ask(query.clone())) else { panic!("it begins with the election") };
    assert_eq!(alone.ask(3, ask(EventsAfter { after: page.next, ..query })), None);
    let mut answers = Vec::new();
    for number in 4..10 {
        alone.now = alone.now + HOLD / 4;
        answers.extend(alone.step(Input::Tick));
        let pause = PauseOperation::PauseKind(format!("photos/{number}"));
        assert_eq!(alone.write(client, number, Operation::Pause(pause)), [(number, Answer::Ok)]);
    }
    let [Response { result: Ok(Answer::Events(none)), .. }] = &answers[..] else { panic!("one answer: {answers:?}") };
    assert!(none.events.is_empty() && none.next > page.next);
    assert_eq!(inspection::blocking_queries(&alone.replica), 0);
}
