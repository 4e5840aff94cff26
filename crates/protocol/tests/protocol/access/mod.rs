//! Tests of the decisions: a table of all requests and roles, and the limits of a prefix.

mod jobs;
mod teams;

use std::assert_matches;
use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use tenure_protocol::access::*;
use tenure_protocol::client::{CallWork, RequestBody};
use tenure_protocol::forms::samples;
use tenure_protocol::types::{ClaimId, Revision, SessionId, UnixTime};
use tenure_state::{
    About, AccessList, Caller, Claim, Condition, CounterOperation, Delete, Expect, KeyOperation, Life, List, Mode,
    OpenSession, Operation, Put, Query, ReadPath, RightId, RightKind, RightOperation, TaskFilter, TaskLimits, TaskPlan,
    TaskRange, TaskSpec, Transaction, TreeBatch, TreeOperation, TreeStep, Update,
};

/// The effect of a prefix on a request that names nothing with this prefix.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Prefixed {
    /// The request is allowed.
    Allowed,
    /// The request is refused.
    Refused,
    /// The name of the object must be looked up.
    LookedUp,
}

use ClientRole::{Admin, Backup, Observer, Operator, Submitter};
use Prefixed::{Allowed, LookedUp, Refused};

/// The lowest role for each request. A row also holds for all variants below it, unless they have rows of their own.
const REQUESTS: [(&str, ClientRole, Prefixed); 150] = [
    ("RequestBody::Register", Submitter, Allowed),
    ("RequestBody::Renew", Submitter, LookedUp),
    ("RequestBody::HandOver", Operator, Refused),
    ("RequestBody::Write::Submit", Submitter, Refused),
    ("RequestBody::Write::Cancel", Submitter, LookedUp),
    ("RequestBody::Write::Put", Submitter, Refused),
    ("RequestBody::Write::Delete", Submitter, Refused),
    ("RequestBody::Write::Transact", Submitter, Refused),
    // The samples claim an identity.
    ("RequestBody::Write::Tree", Admin, Refused),
    ("RequestBody::Read::Path", Admin, Refused),
    ("RequestBody::Write::Close", Submitter, Allowed),
    ("RequestBody::Write::OpenSession", Submitter, Refused),
    ("RequestBody::Write::OpenSessionFor", Submitter, Refused),
    ("RequestBody::Write::EndSession", Submitter, LookedUp),
    ("RequestBody::Write::EndSession::Expired", Admin, Refused),
    ("RequestBody::Write::EndSession::Proven", Admin, Refused),
    ("RequestBody::Write::EndSession::Evidence", Admin, Refused),
    ("RequestBody::Write::Right", Submitter, Refused),
    ("RequestBody::Write::Counter", Submitter, Refused),
    ("RequestBody::Write::Roster", Operator, Refused),
    ("RequestBody::Write::Acknowledge", Submitter, LookedUp),
    ("RequestBody::Write::DecideHeld", Operator, LookedUp),
    ("RequestBody::Write::Purge", Operator, Refused),
    ("RequestBody::Write::RemoveEnded", Operator, Refused),
    ("RequestBody::Write::Report", Submitter, LookedUp),
    ("RequestBody::Write::SetQuota", Operator, Refused),
    ("RequestBody::Write::SetPrefixQuota", Operator, Refused),
    ("RequestBody::Write::CreateJoinToken", Admin, Refused),
    ("RequestBody::Write::Join", Admin, Refused),
    ("RequestBody::Write::Token", Admin, Refused),
    ("RequestBody::Write::ForgetTasks", Operator, LookedUp),
    ("RequestBody::Write::RemoveArchived", Operator, LookedUp),
    ("RequestBody::Write::Idempotent", Submitter, Refused),
    ("RequestBody::Write::Withdraw", Submitter, Refused),
    ("RequestBody::Write::Announce", Operator, Refused),
    ("RequestBody::Write::Erase", Operator, LookedUp),
    ("RequestBody::Write::SubmitPlanned", Submitter, Refused),
    ("RequestBody::Write::SubmitWith", Submitter, Refused),
    ("RequestBody::Write::SetDate", Admin, Refused),
    ("RequestBody::Write::AddUndo", Submitter, Refused),
    ("RequestBody::Write::Undo", Submitter, Refused),
    ("RequestBody::Write::DeclareDefaults", Submitter, Refused),
    ("RequestBody::Write::Replay", Submitter, Refused),
    ("RequestBody::Write::Job", Submitter, Refused),
    // The samples of the other actions have a task or an effect.
    ("RequestBody::Write::Step", Submitter, Refused),
    ("RequestBody::Write::Step::Fail", Submitter, LookedUp),
    ("RequestBody::Write::Step::FailWithDetail", Submitter, LookedUp),
    ("RequestBody::Write::Step::Blame", Submitter, LookedUp),
    ("RequestBody::Write::Step::Sleep", Submitter, LookedUp),
    ("RequestBody::Write::Step::AwaitSignal", Submitter, LookedUp),
    ("RequestBody::Write::Step::Signal", Submitter, LookedUp),
    ("RequestBody::Write::Step::Skip", Submitter, LookedUp),
    ("RequestBody::Write::Step::First", Submitter, LookedUp),
    ("RequestBody::Write::Step::Send", Submitter, LookedUp),
    ("RequestBody::Write::Step::Retry", Submitter, LookedUp),
    ("RequestBody::Write::Step::Patch", Submitter, LookedUp),
    ("RequestBody::Write::Step::Withdraw", Submitter, LookedUp),
    ("RequestBody::Write::Step::Win", Submitter, LookedUp),
    ("RequestBody::Write::Remedy", Submitter, LookedUp),
    ("RequestBody::Write::SignalWithStart", Submitter, Refused),
    ("RequestBody::Write::Schedule", Operator, Refused),
    ("RequestBody::Write::Schedule::Tick", Admin, Refused),
    ("RequestBody::Write::Limit", Operator, Refused),
    ("RequestBody::Write::Pause", Operator, Refused),
    ("RequestBody::Write::Shards", Submitter, Refused),
    ("RequestBody::Write::Actors", Submitter, Refused),
    ("RequestBody::Write::Actors::Remove", Operator, Refused),
    ("RequestBody::Write::Actors::RemoveEdition", Operator, Refused),
    ("RequestBody::Write::Actors::RetryDead", Operator, Refused),
    ("RequestBody::Write::Actors::RemoveDead", Operator, Refused),
    ("RequestBody::Read::Shards", Observer, Refused),
    ("RequestBody::Read::Actors", Submitter, Refused),
    ("RequestBody::Read::Actors::Actor", Observer, Refused),
    ("RequestBody::Read::Actors::Actors", Observer, Refused),
    ("RequestBody::Read::Actors::Kinds", Observer, Refused),
    ("RequestBody::Read::Counters", Observer, Refused),
    ("RequestBody::Read::Survey", Observer, Refused),
    ("RequestBody::Read::TaskHistory", Observer, Refused),
    ("RequestBody::Read::Erasures", Observer, Refused),
    ("RequestBody::Read::Processes", Observer, Refused),
    ("RequestBody::Read::Uploads", Submitter, Refused),
    ("RequestBody::Read::TaskWithKey", Observer, Refused),
    ("RequestBody::Read::NewestWithKey", Observer, Refused),
    ("RequestBody::Read::Stalls", Observer, Refused),
    ("RequestBody::Read::ResourceDemands", Observer, Refused),
    ("RequestBody::Read::LaterDemands", Observer, Refused),
    ("RequestBody::Read::Jobs", Observer, Refused),
    ("RequestBody::Read::Steps", Observer, LookedUp),
    ("RequestBody::Read::NewSteps", Observer, LookedUp),
    ("RequestBody::Read::UndeliveredSignals", Observer, Refused),
    ("RequestBody::Read::ScheduleRuns", Observer, Refused),
    ("RequestBody::Read::FailedHooks", Observer, Refused),
    ("RequestBody::Read::Waits", Observer, LookedUp),
    ("RequestBody::Read::FailedTask", Submitter, Refused),
    ("RequestBody::Read::Details", Observer, LookedUp),
    ("RequestBody::Read::Held", Observer, Refused),
    ("RequestBody::Read::Held::Find", Observer, Allowed),
    ("RequestBody::Read::Details::Input", Submitter, LookedUp),
    ("RequestBody::Read::ScheduleDetails", Observer, Refused),
    ("RequestBody::Read::Version", Observer, Allowed),
    ("RequestBody::Read::Task", Observer, LookedUp),
    ("RequestBody::Read::Await", Observer, LookedUp),
    ("RequestBody::Read::TaskOutcome", Observer, LookedUp),
    ("RequestBody::Read::Limits", Observer, Refused),
    ("RequestBody::Read::Limit", Observer, Refused),
    ("RequestBody::Read::Runners", Observer, LookedUp),
    ("RequestBody::Read::Checkpoint", Observer, LookedUp),
    ("RequestBody::Read::Calendar", Observer, Allowed),
    ("RequestBody::Read::OutsideWorkers", Observer, Allowed),
    ("RequestBody::Read::OutsideAttempts", Observer, Allowed),
    ("RequestBody::Read::Kinds", Observer, Refused),
    ("RequestBody::Read::Pauses", Observer, Allowed),
    ("RequestBody::Read::Tasks", Observer, Refused),
    ("RequestBody::Read::NewestTasks", Observer, Refused),
    ("RequestBody::Read::FindTasks", Observer, Refused),
    ("RequestBody::Read::SearchTasks", Observer, Refused),
    ("RequestBody::Read::Get", Observer, Refused),
    ("RequestBody::Read::List", Observer, Refused),
    ("RequestBody::Read::Watch", Observer, Refused),
    ("RequestBody::Read::Events", Observer, Refused),
    ("RequestBody::Read::Nodes", Observer, Allowed),
    ("RequestBody::Read::AwaitNodes", Observer, Allowed),
    ("RequestBody::Read::Sessions", Observer, Allowed),
    ("RequestBody::Read::Summary", Observer, Allowed),
    ("RequestBody::Read::Totals", Observer, Allowed),
    ("RequestBody::Read::Cancelled", Observer, Allowed),
    ("RequestBody::Read::Room", Observer, Allowed),
    ("RequestBody::Read::Archive", Observer, Allowed),
    ("RequestBody::Read::PrefixQuotas", Observer, Allowed),
    ("RequestBody::Read::Capacities", Observer, Allowed),
    ("RequestBody::Read::UsedResources", Observer, Allowed),
    ("RequestBody::Read::BareNodes", Observer, Allowed),
    ("RequestBody::Read::VoterNodes", Observer, Allowed),
    ("RequestBody::Read::Offering", Observer, Refused),
    ("RequestBody::Read::Roster", Observer, Allowed),
    ("RequestBody::Read::Right", Observer, Refused),
    ("RequestBody::Read::Waiters", Observer, Refused),
    ("RequestBody::Read::AwaitRight", Observer, Refused),
    ("RequestBody::Read::Claim", Observer, Refused),
    ("RequestBody::Read::AwaitClaim", Observer, Refused),
    ("RequestBody::Read::AwaitEnd", Observer, Allowed),
    ("RequestBody::Read::Rights", Observer, Refused),
    ("RequestBody::Read::Counter", Observer, Refused),
    ("RequestBody::Read::Freeze", Backup, Refused),
    ("RequestBody::Read::FrozenChunk", Backup, Refused),
    ("RequestBody::Read::ArchiveFile", Backup, Refused),
    ("RequestBody::Read::Workers", Observer, Allowed),
    // Only the token with this hash. All tokens need an admin.
    ("RequestBody::Read::Tokens", Observer, Allowed),
    // With the inputs of the tasks.
    // The consistency of a read makes no difference. These read a task.
    ("RequestBody::Read::Linearizable", Observer, LookedUp),
    ("RequestBody::Read::Stale", Observer, LookedUp),
];

/// The requests that carry an operation or a query. Each of these has a row of its own.
const CARRIERS: [&str; 2] = ["RequestBody::Write", "RequestBody::Read"];

fn access(role: ClientRole, prefix: &str) -> Access {
    Access { role, prefix: prefix.into() }
}

#[test]
fn every_request_needs_the_role_in_the_table() {
    let mut used = BTreeSet::new();
    for (name, request) in samples::<RequestBody>("RequestBody") {
        if CARRIERS.contains(&name.as_str()) {
            continue;
        }
        let is_meant = |row: &&(&str, ClientRole, Prefixed)| {
            name.strip_prefix(row.0).is_some_and(|rest| rest.is_empty() || rest.starts_with("::"))
        };
        let row = REQUESTS.iter().filter(is_meant).max_by_key(|row| row.0.len());
        let Some((row, needed, prefixed)) = row else { panic!("{name} has no role in the table") };
        used.insert(*row);
        for role in ClientRole::ALL {
            let is_enough = if *needed == Backup { matches!(role, Backup | Admin) } else { role >= *needed };
            let judged = judge(&access(role, ""), (&request).into());
            let expected =
                if is_enough { Ok(Vec::new()) } else { Err(Forbidden::Role { needed: *needed, found: role }) };
            assert_eq!(judged, expected, "{name} as {role}");
            let judged = judge(&access(role, "photos/"), (&request).into());
            let effect = match &judged {
                Ok(unnamed) if unnamed.is_empty() => Allowed,
                Ok(_) => LookedUp,
                Err(_) => Refused,
            };
            assert_eq!(effect, if is_enough { *prefixed } else { Refused }, "{name} as {role}: {judged:?}");
        }
    }
    let unused: Vec<&str> = REQUESTS.iter().map(|row| row.0).filter(|row| !used.contains(row)).collect();
    assert_eq!(unused, [""; 0], "there are no such requests");
}

#[test]
fn a_node_is_asked_by_observers_and_creates_a_cluster_only_for_admins() {
    for role in ClientRole::ALL {
        assert!(judge(&access(role, "photos/"), AccessRequest::Node(NodeRequest::Status)).is_ok());
        assert_eq!(judge(&access(role, ""), AccessRequest::Node(NodeRequest::Found)).is_ok(), role == Admin);
    }
}

#[test]
fn the_library_and_the_links_are_judged_alike() {
    let opening = OpenSession { ttl: Duration::from_secs(1), about: About::default() };
    let (to, epoch, consistency) =
        (None, tenure_protocol::types::Epoch(1), tenure_protocol::client::Consistency::Stale);
    for (work, needed) in [
        (CallWork::Write(Operation::Close), Submitter),
        (CallWork::Read(Query::Nodes, consistency), Observer),
        (CallWork::HandOver { to, epoch }, Operator),
        (CallWork::Keep(opening), Submitter),
        (CallWork::Renew(SessionId(1)), Submitter),
    ] {
        for role in ClientRole::ALL {
            assert_eq!(judge(&access(role, ""), (&work).into()).is_ok(), role >= needed, "{work:?} as {role}");
        }
    }
}

#[test]
fn commands_need_an_operator_also_within_a_batch() {
    let batch = Operation::Submit(vec![TaskSpec::new("resize", ""), TaskSpec::new(EXEC, "")]);
    let judged = |role| judge(&access(role, ""), AccessRequest::Write(&batch));
    assert_eq!(judged(Submitter), Err(Forbidden::Role { needed: Operator, found: Submitter }));
    assert_eq!(judged(Operator), Ok(Vec::new()));
}

#[test]
fn a_prefix_holds_for_every_name_of_a_request() {
    let access = access(Admin, "photos/");
    let writes = |operation: Operation| judge(&access, AccessRequest::Write(&operation)).is_ok();
    let reads = |query: Query| judge(&access, AccessRequest::Read(&query)).is_ok();
    let right = |name: &str| RightId::new(RightKind::Lock, name);
    let task = |kind: &str, key: &str| TaskSpec { once_key: Some(key.into()), ..TaskSpec::new(kind, "") };
    for (name, is_covered) in [("photos/a", true), ("photos/", true), ("photos", false), ("videos/photos/", false)] {
        let (condition, put) = (Condition::Key { key: name.into(), expect: Expect::Any }, Put::new(name, "v"));
        let delete = Delete { key: name.into(), expect: Expect::Any };
        let update = KeyOperation::Update(Update { key: name.into(), value: Bytes::new(), expect: Expect::Any });
        let inside = || vec![KeyOperation::Get("photos/b".into())];
        let claim = Claim {
            right: right(name),
            session: SessionId(1),
            mode: Mode::Exclusive,
            value: Bytes::new(),
            wait: false,
        };
        let allowed = [
            writes(Operation::Submit(vec![task("photos/a", "photos/a"), task(name, "photos/a")])),
            writes(Operation::Submit(vec![task("photos/a", name)])),
            writes(Operation::Put(put.clone())),
            writes(Operation::Delete(delete.clone())),
            writes(Operation::Transact(Transaction { when: vec![condition], then: inside(), or_else: inside() })),
            writes(Operation::Transact(Transaction { then: vec![KeyOperation::Put(put)], ..Transaction::default() })),
            writes(Operation::Transact(Transaction {
                then: inside(),
                or_else: vec![KeyOperation::Delete(delete)],
                ..Transaction::default()
            })),
            writes(Operation::Transact(Transaction { then: vec![update], ..Transaction::default() })),
            writes(Operation::Right(RightOperation::Claim(claim))),
            writes(Operation::Counter(CounterOperation::Remove(name.into()))),
            reads(Query::Get(name.into())),
            reads(Query::List(List { prefix: name.into(), ..List::default() })),
            reads(Query::AwaitRight { right: right(name), after: Revision(0) }),
            reads(Query::Claim { right: right(name), claim: ClaimId(1) }),
            reads(Query::Waiters(right(name))),
            reads(Query::FindTasks {
                filter: TaskFilter { kind: Some(name.into()), ..TaskFilter::default() },
                range: TaskRange::Before(None),
                limit: 1,
            }),
        ];
        assert_eq!(allowed, [is_covered; 16], "{name}");
    }
    assert!(!reads(Query::FindTasks { filter: TaskFilter::default(), range: TaskRange::Before(None), limit: 1 }));
}

#[test]
fn a_prefix_also_holds_for_limits() {
    let judged = |names: &[&str], one_per: Option<&str>| {
        let names = names.iter().copied().map(str::to_owned).collect();
        let limits = TaskLimits { names, one_per: one_per.map(str::to_owned) };
        let plans = [(0, TaskPlan { limits, ..TaskPlan::default() })].into();
        let operation = Operation::SubmitPlanned { tasks: vec![TaskSpec::new("photos/a", "")], plans };
        judge(&access(Submitter, "photos/"), AccessRequest::Write(&operation)).is_ok()
    };
    assert!(judged(&["photos/gpu"], Some("photos/7")));
    assert!(!judged(&["photos/gpu", "ceph"], None));
    assert!(!judged(&[], Some("customer-7")));
}

#[test]
fn a_prefix_also_holds_for_the_sessions_to_which_a_client_attaches_something() {
    let access = access(Submitter, "photos/");
    let judged = |operation: Operation| judge(&access, AccessRequest::Write(&operation));
    let task = |key: String| TaskSpec { once_key: Some(key), ..TaskSpec::new("photos/a", "") };
    let key = |number: u32| format!("while-s42-{number:032x}");
    let (session, put) = (SessionId(42), Put { owner: Some(SessionId(42)), ..Put::new("photos/a", "v") });
    let right = RightId::new(RightKind::Lock, "photos/a");
    let claim = Claim { right, session, mode: Mode::Exclusive, value: Bytes::new(), wait: false };
    for operation in [
        Operation::Submit(vec![task(key(1)), task(key(2))]),
        Operation::Put(put.clone()),
        Operation::Transact(Transaction { then: vec![KeyOperation::Put(put)], ..Transaction::default() }),
        Operation::Right(RightOperation::Claim(claim)),
    ] {
        assert_eq!(judged(operation.clone()), Ok(vec![Unnamed::Session(session)]), "{operation:?}");
    }
    for key in ["while-", "while-videos", "while-s42-0123"] {
        let judged = judged(Operation::Submit(vec![task(key.into())]));
        assert_matches!(judged, Err(Forbidden::Name { .. }), "{key} names no session: {judged:?}");
    }
}

#[test]
fn a_prefix_holds_for_every_step_in_the_tree_and_for_the_owner_of_a_new_key() {
    let judged = |step: TreeStep| {
        let inside = TreeStep::Check { key: "photos/a".into(), version: None };
        let operation = tree_batch(Caller::ANYONE, vec![vec![inside.clone()], vec![inside, step]]);
        judge(&access(Submitter, "photos/"), AccessRequest::Write(&operation))
    };
    let create = |key: &str, life| TreeStep::Create {
        key: key.into(),
        value: None,
        access: AccessList::OPEN,
        life,
        is_numbered: true,
    };
    for (key, is_covered) in [("photos/a", true), ("photos/", true), ("photos", false), ("", false)] {
        let steps = [
            create(key, Life::Lasting),
            TreeStep::Set { key: key.into(), value: None, version: None },
            TreeStep::SetAccess { key: key.into(), access: AccessList::OPEN, version: None },
            TreeStep::Delete { key: key.into(), version: None },
            TreeStep::Check { key: key.into(), version: None },
        ];
        assert_eq!(steps.map(|step| judged(step).is_ok()), [is_covered; 5], "{key}");
        let read = Query::Path(ReadPath { key: key.into(), caller: Caller::ANYONE, after: String::new() });
        assert_eq!(judge(&access(Observer, "photos/"), AccessRequest::Read(&read)).is_ok(), is_covered, "{key}");
    }
    assert_eq!(judged(create("photos/a", Life::Session(SessionId(42)))), Ok(vec![Unnamed::Session(SessionId(42))]));
}

#[test]
fn only_an_admin_without_a_prefix_claims_an_identity_in_the_tree() {
    let user = Caller { digests: vec!["ada:x".into()], ..Caller::ANYONE };
    for caller in [Caller::ANYONE, Caller::ADMIN, Caller::at([10, 0, 0, 1].into()), user] {
        let is_anyone = caller == Caller::ANYONE;
        let read = Query::Path(ReadPath { key: "photos/a".into(), caller: caller.clone(), after: String::new() });
        let write = tree_batch(caller, vec![vec![TreeStep::Delete { key: "photos/a".into(), version: None }]]);
        for (role, prefix) in ClientRole::ALL.into_iter().flat_map(|role| [(role, ""), (role, "photos/")]) {
            let (access, passes) = (access(role, prefix), is_anyone || (role == Admin && prefix.is_empty()));
            assert_eq!(judge(&access, AccessRequest::Read(&read)).is_ok(), passes, "{read:?} as {access:?}");
            let may_write = passes && role >= Submitter;
            assert_eq!(judge(&access, AccessRequest::Write(&write)).is_ok(), may_write, "{write:?} as {access:?}");
        }
    }
}

fn tree_batch(caller: Caller, transactions: Vec<Vec<TreeStep>>) -> Operation {
    Operation::Tree(TreeOperation::Change(TreeBatch { caller, connection: None, date: UnixTime(0), transactions }))
}

#[test]
fn a_refusal_names_the_role_or_the_prefix() {
    let why = |access: Access, query: Query| judge(&access, AccessRequest::Read(&query)).unwrap_err().to_string();
    let role = why(access(Observer, ""), Query::Tokens { with: None });
    assert_eq!(role, "this needs the role admin, and the token has the role observer");
    let name = why(access(Admin, "photos/"), Query::Get("a\n".into()));
    assert_eq!(name, "the token is only for names that begin with `photos/`, and `a\\n` does not");
    assert!(why(access(Admin, "photos/"), Query::Rights { after: None, limit: 1 }).contains("without a prefix"));
}

#[test]
fn roles_come_back_from_their_names() {
    for role in ClientRole::ALL {
        assert_eq!(role.to_string().parse(), Ok(role));
    }
    assert!("root".parse::<ClientRole>().unwrap_err().contains("observer, backup, submitter, operator, admin"));
}
