//! Tests of two teams in one state: the changes that a client causes, and the names that it sees.

use std::assert_matches;
use std::time::Duration;

use tenure_protocol::access::*;
use tenure_protocol::task_history::{HistoryPage, HistorySearch, PastTask};
use tenure_protocol::types::{ClusterTime, Incarnation, NodeId, Seq, SessionId, TaskId};
use tenure_protocol::version::Version;
use tenure_state::{
    About, Answer, Command, Failing, Limit, LimitOperation, List, MasterCommand, Missed, Offer, OpenSession, Operation,
    Overlap, Put, Query, RightOperation, Schedule, State, TaskDefinition, TaskEffect, TaskFilter, TaskLimits, TaskPlan,
    TaskRange, TaskSearch, TaskSpec, Timing, WorkerView,
};

pub(super) fn team(prefix: &str) -> Access {
    Access { role: ClientRole::Operator, prefix: prefix.into() }
}

/// Returns the state of the newest version after these operations.
pub(super) fn state_after(operations: impl IntoIterator<Item = Operation>) -> State {
    let mut state = State::default();
    let mut apply = |command: Command| state.apply(ClusterTime(1), &command, &mut Vec::new());
    // Tasks of this kind line up for their permits, because a worker runs them.
    let offer = Offer { slots: 1, kinds: ["a/x".to_owned()].into(), ..Offer::default() };
    apply(Command::Master(MasterCommand::OpenNode {
        node: NodeId(1),
        incarnation: Incarnation(1),
        offer: offer.into(),
        ttl: HOUR,
    }));
    let mut version = Version::default();
    while version < Version::NEWEST {
        version = version.next();
        apply(Command::Raise { version });
    }
    let Answer::Registered(session) = apply(Command::Register { ttl: HOUR }) else { panic!("no session") };
    for (seq, operation) in (1..).map(Seq).zip(operations) {
        let answer = apply(Command::Client { session, seq, first_incomplete: seq, operation });
        assert!(!matches!(answer, Answer::Refused(_)), "{answer:?}");
    }
    state
}

/// Returns the response for a client, and the number of queries that it took.
pub(super) fn read(state: &State, access: &Access, query: Query) -> (Answer, usize) {
    let (mut reading, _) = CheckedRead::begin(access, query).unwrap();
    (1..=20).find_map(|count| Some((reading.take(state.query(reading.query()))?, count))).expect("it ends")
}

/// Returns names in their order: more than a page before those with `m/`, and more than a page behind them.
fn names() -> Vec<String> {
    let many = |prefix: &'static str| (0..1_100).map(move |number| format!("{prefix}{number:04}"));
    let near = ["m", "m.\u{10ffff}\u{10ffff}", "m/", "m/1", "m/2", "m0"].map(str::to_owned);
    many("b/").chain(near).chain(many("z/")).collect()
}

const OWN: [&str; 3] = ["m/", "m/1", "m/2"];
const HOUR: Duration = Duration::from_hours(1);

#[test]
fn a_prefix_does_not_reach_the_keys_of_tenure_by_chance() {
    let keys = ["tenure.checkpoints/t1", "tenure.progress/t1", "tenure/output/t1", "test"];
    let state = state_after(keys.map(|key| Operation::Put(Put::new(key, "v"))));
    for key in &keys[..3] {
        assert!(judge(&team("t"), AccessRequest::Read(&Query::Get((*key).into()))).is_err(), "{key}");
        assert!(judge_effects(&team("t"), &[TaskEffect::Delete((*key).into())]).is_err(), "{key}");
    }
    let first_key = |prefix| {
        let list = List { prefix: String::new(), after: String::new(), limit: 1, keys_only: true };
        let (Answer::Keys(page), _) = read(&state, &team(prefix), Query::List(list)) else { panic!("no keys") };
        page.entries.into_iter().next().map(|(key, _)| key)
    };
    let found = ["t", "tenure/", "tenure.progress/"].map(first_key);
    assert_eq!(found, [Some("test".into()), None, Some(keys[1].into())]);
}

#[test]
fn the_once_keys_of_others_are_neither_shown_nor_taken() {
    let task = |kind, key: &str| TaskSpec { once_key: Some(key.into()), ..TaskSpec::new(kind, "") };
    let keys = ["a/order", "schedule/a/nightly/7", "b/order", "schedule/b/nightly/7"];
    let state = state_after([Operation::Submit(keys.map(|key| task("a/job", key)).into())]);
    let shown = [1, 2, 3, 4].map(|id| match read(&state, &team("a/"), Query::Task(TaskId(id))) {
        (Answer::Task(view), _) => view.once_key.unwrap(),
        other => panic!("{other:?}"),
    });
    assert_eq!(shown, [keys[0], keys[1], "(hidden)", "(hidden)"]);
    let (outcome, _) = read(&state, &team("a/"), Query::TaskOutcome { task: TaskId(3), waits: true });
    assert_matches!(outcome, Answer::TaskOutcome(it) if it.view.once_key.as_deref() == Some("(hidden)"));

    let submit =
        |key| judge(&team("schedule/"), AccessRequest::Write(&Operation::Submit(vec![task("schedule/job", key)])));
    assert!(submit("schedule/order").is_ok() && submit(keys[3]).is_err());
}

#[test]
fn a_once_key_finds_only_a_task_of_the_team() {
    let tasks = [("a/job", "a/order"), ("a/job", "schedule/a/nightly/7"), ("b/job", "a/foreign")];
    let tasks = tasks.map(|(kind, key)| TaskSpec { once_key: Some(key.into()), ..TaskSpec::new(kind, "") });
    let state = state_after([Operation::Submit(tasks.into())]);
    let find = |key: &str| match read(&state, &team("a/"), Query::TaskWithKey(key.into())) {
        (Answer::Found { tasks, next: None, .. }, _) => tasks.first().map(|task| task.id.0),
        other => panic!("{other:?}"),
    };
    assert_eq!(["a/order", "schedule/a/nightly/7", "a/foreign", "a/ord"].map(find), [Some(1), Some(2), None, None]);
    assert!(CheckedRead::begin(&team("schedule/"), Query::TaskWithKey("schedule/a/nightly/7".into())).is_err());

    let own = team("a/");
    let (mut reading, _) = CheckedRead::begin(&own, Query::NewestWithKey("a/foreign".into())).unwrap();
    let expired = Answer::Found { tasks: Vec::new(), tenants: [].into(), next: Some(TaskId(4)) };
    assert_matches!(reading.take(expired), Some(Answer::Found { next: None, .. }));
}

#[test]
fn effects_need_the_names_that_they_change() {
    let effects = |name: &str| {
        let put = TaskEffect::Put { key: name.into(), value: "v".into() };
        [put, TaskEffect::Delete(name.into()), TaskEffect::Add { counter: name.into(), by: 1 }]
    };
    assert_eq!(judge_effects(&team("a/"), &effects("a/x")), Ok(()));
    for other in effects("b/x") {
        let judged = judge_effects(&team("a/"), &[TaskEffect::Delete("a/x".into()), other]);
        assert_eq!(judged, Err(Forbidden::Name { name: "b/x".into(), prefix: "a/".into() }));
    }
}

#[test]
fn a_schedule_is_started_only_by_a_client_that_may_submit_its_task() {
    let judged = |kind: &str, limit: &str| {
        let limits = TaskLimits { names: [limit.to_owned()].into(), one_per: None };
        let (timing, task) = (Timing::Every(HOUR), TaskSpec::new(kind, ""));
        judge_schedule(
            &team("a/"),
            &Schedule { timing, task, overlap: Overlap::Skip, missed: Missed::Once, limits }.into(),
        )
    };
    assert_eq!(judged("a/x", "a/db"), Ok(()));
    assert!(judged("b/x", "a/db").is_err() && judged(EXEC, "a/db").is_err() && judged("a/x", "b/db").is_err());
}

#[test]
fn a_team_cannot_pass_a_task_off_as_a_run_of_a_schedule() {
    let mut task = TaskDefinition::from(TaskSpec::new("a/x", ""));
    task.options.schedule = Some("a/nightly".into());
    assert!(judge(&team("a/"), AccessRequest::Write(&Operation::submit(vec![task]))).is_err());
}

#[test]
fn no_prefix_allows_commands_by_chance() {
    let command = Operation::Submit(vec![TaskSpec::new(EXEC, "")]);
    let allowed =
        ["", "e", "exe", EXEC, "a/"].map(|prefix| judge(&team(prefix), AccessRequest::Write(&command)).is_ok());
    assert_eq!(allowed, [true, false, false, true, false]);
}

#[test]
fn a_list_of_names_begins_at_the_prefix_and_ends_behind_it() {
    let limit = Limit { at_once: Some(1), rate: None };
    let state = state_after(names().into_iter().map(|name| Operation::Limit(LimitOperation::Set { name, limit })));
    let page = |after: Option<&str>, limit| {
        let query = Query::Limits { after: after.map(str::to_owned), limit };
        let (Answer::Limits(page), 1) = read(&state, &team("m/"), query) else { panic!("one query is enough") };
        page.into_iter().map(|view| view.name).collect::<Vec<_>>()
    };
    assert_eq!(page(None, 100), OWN);
    assert_eq!(page(Some("b/0500"), 2), OWN[..2]);
    assert_eq!(page(Some("m/1"), 2), OWN[2..]);
    assert_eq!(page(Some("m/2"), 2), [""; 0]);
}

#[test]
fn the_rights_and_sessions_of_others_make_no_page_shorter() {
    let open = |label| Operation::OpenSession(OpenSession { ttl: HOUR, about: About { label, ..About::default() } });
    let push =
        |name: String| Operation::Right(RightOperation::Push { queue: name.into(), value: "".into(), priority: 0 });
    let state = state_after(names().into_iter().flat_map(|name| [open(name.clone()), push(name)]));
    for limit in [2, 100] {
        let own = &OWN[..OWN.len().min(limit as usize)];
        let (sessions, _) = read(&state, &team("m/"), Query::Sessions { after: SessionId(0), limit });
        let Answer::Sessions(sessions) = sessions else { panic!("{sessions:?}") };
        assert_eq!(sessions.iter().map(|view| &*view.about.label).collect::<Vec<_>>(), own);
        let (rights, _) = read(&state, &team("m/"), Query::Rights { after: None, limit });
        let Answer::Rights(rights) = rights else { panic!("{rights:?}") };
        assert_eq!(rights.iter().map(|line| &*line.right.name).collect::<Vec<_>>(), own);
    }
}

#[test]
fn a_search_finds_each_own_task_once() {
    let state = state_after([Operation::Submit(names().into_iter().map(|kind| TaskSpec::new(kind, "")).collect())]);
    let (mut kinds, mut after) = (Vec::new(), Some(TaskId(0)));
    while let Some(last) = after {
        let query = Query::FindTasks { filter: TaskFilter::default(), range: TaskRange::After(last), limit: 2 };
        let (Answer::Found { tasks, next, .. }, _) = read(&state, &team("m/"), query) else { panic!("no tasks") };
        assert!(tasks.len() <= 2);
        kinds.extend(tasks.into_iter().map(|task| task.kind));
        after = next;
    }
    assert_eq!(kinds, OWN);
}

#[test]
fn conditions_reveal_neither_other_names_nor_inputs() {
    let state = state_after([Operation::Submit(vec![TaskSpec::new("a/x", "in"), TaskSpec::new("b/x", "in")])]);
    let query = |search| Query::SearchTasks { search: Box::new(search), range: TaskRange::Before(None), limit: 1 };
    let (own, _) = read(&state, &team("a/"), query(TaskSearch::default()));
    assert_matches!(&own, Answer::Found { tasks, next: None, .. } if tasks[0].kind == "a/x");
    for (job, schedule) in [(Some("b/frames".to_owned()), None), (None, Some("b/nightly".to_owned()))] {
        assert!(
            CheckedRead::begin(
                &team("a/"),
                query(tenure_state::with_fields!(TaskSearch { job, schedule, ..TaskSearch::default() }))
            )
            .is_err()
        );
    }
    for (role, is_allowed) in [(ClientRole::Observer, false), (ClientRole::Submitter, true)] {
        let search = tenure_state::with_fields!(HistorySearch { command: Some("in".into()), ..HistorySearch::new(1) });
        let access = Access { role, prefix: String::new() };
        assert_eq!(CheckedRead::begin(&access, Query::TaskHistory(Box::new(search))).is_ok(), is_allowed);
    }
}

#[test]
fn the_limits_of_others_are_hidden_in_an_own_task() {
    let limits = TaskLimits { names: ["b/bank".to_owned()].into(), one_per: Some("b/customer".into()) };
    let plans = (0..2).map(|place| (place, TaskPlan { limits: limits.clone(), ..TaskPlan::default() })).collect();
    let set = LimitOperation::Set { name: "b/bank".into(), limit: Limit { at_once: Some(9), rate: None } };
    let state = state_after([
        Operation::Limit(set),
        Operation::SubmitPlanned { tasks: vec![TaskSpec::new("a/x", ""); 2], plans },
    ]);
    let query = Query::Details(vec![TaskId(2)], tenure_state::TaskPart::View);
    assert!(format!("{:?}", read(&state, &team(""), query.clone())).contains("b/customer"));
    let shown = format!("{:?}", read(&state, &team("a/"), query));
    assert!(shown.contains("(hidden)") && !shown.contains("b/"), "{shown}");
}

#[test]
fn a_wait_for_the_nodes_outlasts_the_changes_of_other_kinds() {
    let nodes = |kinds: &[&str]| {
        let mut offer = Offer { kinds: kinds.iter().map(|&kind| kind.to_owned()).collect(), ..Offer::default() };
        for &kind in kinds {
            let failing = Failing { kind: kind.into(), since: ClusterTime(1), why: "no disk".into() };
            offer.labels.insert(Failing::LABEL.into(), failing.to_label());
        }
        let (node, incarnation, session) = (NodeId(1), Incarnation(1), SessionId(1));
        vec![WorkerView { node, incarnation, session, offer: offer.into(), ttl: HOUR, assigned: 0 }]
    };
    let access = team("a/");
    let (mut reading, _) =
        CheckedRead::begin(&access, Query::AwaitNodes { known: WorkerView::sum(&nodes(&[])) }).unwrap();
    assert_eq!(reading.take(Answer::Nodes(nodes(&["b/x"]))), None);
    assert_eq!(*reading.query(), Query::AwaitNodes { known: WorkerView::sum(&nodes(&["b/x"])) });
    assert_eq!(reading.take(Answer::Nodes(nodes(&["b/x", "a/x"]))), Some(Answer::Nodes(nodes(&["a/x"]))));
}

#[test]
fn the_task_history_shows_own_kinds_and_no_inputs_to_observers() {
    let task = |kind: &str| {
        tenure_state::with_fields!(PastTask {
            schedule: Some("b/nightly".into()),
            job: Some(("b/frames".into(), 1)),
            key: Some("b/order".into()),
            ..PastTask::new(
                1,
                TaskId(1),
                kind.into(),
                tenure_state::TaskStage::Done,
                1,
                None,
                None,
                None,
                None,
                "in".into(),
            )
        })
    };
    let seen_by = |access: Access| {
        let (mut reading, _) =
            CheckedRead::begin(&access, Query::TaskHistory(Box::new(HistorySearch::new(9)))).unwrap();
        assert_matches!(reading.query(), Query::TaskHistory(search) if search.prefix == access.prefix);
        let page = HistoryPage::new(vec![task("a/job"), task("b/job")], Vec::new(), None);
        HistoryPage::try_from(reading.take(Answer::TaskHistory(Box::new(page))).unwrap()).unwrap().tasks
    };
    let own = seen_by(team("a/"));
    assert!(own[0].input == "in" && !format!("{own:?}").contains("b/"), "{own:?}");
    let all = seen_by(Access { role: ClientRole::Observer, prefix: String::new() });
    assert!(all.len() == 2 && all.iter().all(|task| task.input.is_empty()), "{all:?}");
}
