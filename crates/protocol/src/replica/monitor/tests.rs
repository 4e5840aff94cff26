//! Right and wrong histories for the monitor.

use std::sync::Arc;
use std::time::Duration;

use super::*;
use crate::consensus::Append;
use crate::durable::Payload;
use crate::types::{Incarnation, Index, Nanos};
use tenure_state::{Assigned, ClientEnd, KeyChange, NodeSession, RightId, RightKind, TaskSpec, Value, WorkerOffer};

/// A monitor, and the number of entries that it has seen.
struct Bench {
    monitor: Monitor,
    entries: u64,
}

impl Bench {
    fn new() -> Self {
        Self { monitor: Monitor::new(Revision(10)), entries: 0 }
    }

    /// Applies the changes in one entry. Returns the violated rules.
    fn entry(&mut self, changes: &[ClusterChange]) -> Vec<Rule> {
        self.entries += 1;
        let id = LogId { epoch: Epoch(1), index: Index(self.entries) };
        let entry = Entry { id, time: ClusterTime(self.entries * 10), payload: Payload::Noop };
        let mut effects = Effects::new();
        self.monitor.follow(&entry, changes, &mut effects);
        violations(effects).into_iter().map(|violation| violation.rule).collect()
    }

    /// Hears a heartbeat of a leader.
    fn heartbeat(&mut self, epoch: u64, from: u64) -> Vec<Violation> {
        let (prev, entries) = (LogId::default(), Vec::new());
        let append = Append { epoch: Epoch(epoch), prev, entries, commit: Index(0), sent: Nanos(0) };
        let mut effects = Effects::new();
        self.monitor.hear(NodeId(from), &Message::Append(append), &mut effects);
        violations(effects)
    }
}

fn violations(effects: Effects) -> Vec<Violation> {
    let violation = |event: Event| match event {
        Event::Violation(violation) => *violation,
        other => panic!("only violations are published: {other:?}"),
    };
    effects.publish.into_iter().map(violation).collect()
}

fn granted(task: u64, number: u32, fence: u64, session: u64) -> ClusterChange {
    let (fence, session) = (Fence(fence), SessionId(session));
    let assigned = Assigned { number, fence, node: NodeId(1), session, since: ClusterTime(0) };
    ClusterChange::Assigned(Box::new(LiveTask {
        id: TaskId(task),
        spec: Arc::new(TaskSpec::new("echo", "x")),
        options: Default::default(),
        attempts: number,
        not_before: ClusterTime(0),
        assigned: Some(assigned),
        failure_history: None,
    }))
}

fn recorded(task: u64, fence: u64) -> ClusterChange {
    ClusterChange::Judged { task: TaskId(task), fence: Fence(fence), recorded: true }
}

fn returned(task: u64, number: u32, fence: u64) -> ClusterChange {
    let attempt = Attempt { task: TaskId(task), number };
    ClusterChange::Pending { attempt, fence: Fence(fence), not_before: ClusterTime(0), failure_history: None }
}

fn ended(task: u64) -> ClusterChange {
    ClusterChange::Ended { task: TaskId(task), fence: None, by_worker: true }
}

fn right(granted: &[(u64, u64)], ended: &[u64]) -> ClusterChange {
    ClusterChange::Right(Box::new(RightChange {
        right: RightId::new(RightKind::Lock, "door"),
        granted: granted.iter().map(|&(claim, fence)| (ClaimId(claim), Fence(fence))).collect(),
        ended: ended.iter().map(|&claim| (ClaimId(claim), SessionId(5))).collect(),
    }))
}

fn owned_key(session: u64) -> ClusterChange {
    let value = Value {
        value: "v".into(),
        created: Revision(1),
        modified: Revision(1),
        owner: Some(SessionId(session)),
        expires: None,
    };
    ClusterChange::Key(KeyChange { revision: Revision(1), key: "k".into(), what: KeyEvent::Put(value) })
}

fn opened(session: u64) -> ClusterChange {
    ClusterChange::NodeOpened(Box::new(NodeSession {
        outside: None,
        node: NodeId(1),
        incarnation: Incarnation(1),
        session: SessionId(session),
        offer: WorkerOffer::default(),
        ttl: Duration::from_secs(1),
        deadline: ClusterTime(0),
    }))
}

fn node_ended(session: u64) -> ClusterChange {
    ClusterChange::NodeEnded { session: SessionId(session), node: NodeId(1), via: None }
}

fn client_ended(session: u64) -> ClusterChange {
    ClusterChange::ClientEnded { session: SessionId(session), cause: ClientEnd::Closed }
}

#[test]
fn a_right_history_is_never_reported() {
    let mut bench = Bench::new();
    let history = [
        vec![opened(3), granted(1, 1, 11, 3)],
        // A failed attempt, whose report comes twice.
        vec![recorded(1, 11), returned(1, 1, 11)],
        vec![granted(1, 2, 12, 3), recorded(1, 11)],
        vec![right(&[(13, 14)], &[]), owned_key(5)],
        vec![recorded(1, 12), ended(1)],
        vec![recorded(1, 12)],
        vec![granted(2, 1, 16, 3), client_ended(5), right(&[(15, 18)], &[13])],
        // The attempt of a session that ends is granted to another one.
        vec![node_ended(3), returned(2, 1, 16), opened(19), granted(2, 2, 20, 19)],
        vec![ClusterChange::Judged { task: TaskId(2), fence: Fence(16), recorded: false }, recorded(2, 20), ended(2)],
    ];
    for (number, changes) in history.iter().enumerate() {
        assert_eq!(bench.entry(changes), [], "entry {number}");
    }
}

#[test]
fn an_epoch_has_one_master() {
    let mut bench = Bench::new();
    for (epoch, node) in [(1, 1), (2, 2), (1, 1), (3, 1), (2, 2)] {
        assert_eq!(bench.heartbeat(epoch, node), []);
    }
    assert_eq!([1, 2, 4].map(|epoch| bench.monitor.master_of(Epoch(epoch))), [Some(NodeId(1)), Some(NodeId(2)), None]);
    let found = bench.heartbeat(2, 3);
    assert_eq!(found.len(), 1);
    assert_eq!(found[0].rule, Rule::OneMaster);
    assert!(found[0].history.iter().any(|line| line.ends_with("is master of epoch 2")), "{found:?}");
    assert_eq!(bench.heartbeat(2, 3), [], "each epoch is reported once");
    assert_eq!(bench.heartbeat(u64::MAX, 1), [], "no leader has such an epoch");
    assert_eq!(bench.heartbeat(u64::MAX, 2), []);
}

#[test]
fn fences_only_grow() {
    let mut bench = Bench::new();
    assert_eq!(bench.entry(&[granted(1, 1, 10, 3)]), [Rule::FencesGrow], "the revision at the start counts");
    assert_eq!(bench.entry(&[right(&[(1, 12), (2, 13)], &[])]), []);
    assert_eq!(bench.entry(&[granted(2, 1, 13, 3)]), [Rule::FencesGrow], "tasks and rights share the counter");
    assert_eq!(bench.entry(&[right(&[(3, 15), (4, 14)], &[])]), [Rule::FencesGrow]);
    let mut effects = Effects::new();
    bench.monitor.skip_to(Revision(20), &mut effects);
    assert!(effects.publish.is_empty());
    bench.monitor.skip_to(Revision(19), &mut effects);
    assert_eq!(violations(effects)[0].rule, Rule::FencesGrow);
}

#[test]
fn a_task_has_one_result() {
    let mut bench = Bench::new();
    assert_eq!(bench.entry(&[granted(1, 1, 11, 3)]), []);
    assert_eq!(bench.entry(&[granted(1, 2, 12, 3)]), [Rule::OneResult], "two live grants");
    assert_eq!(bench.entry(&[returned(1, 2, 12)]), []);
    assert_eq!(bench.entry(&[recorded(1, 12)]), [Rule::OneResult], "it was taken back");
    assert_eq!(bench.entry(&[ended(1)]), []);
    assert_eq!(bench.entry(&[ended(1)]), [Rule::OneResult]);
    assert_eq!(bench.entry(&[granted(1, 3, 13, 3)]), [Rule::OneResult]);
}

#[test]
fn nothing_comes_back_after_its_end() {
    let mut bench = Bench::new();
    assert_eq!(bench.entry(&[granted(1, 1, 11, 3), node_ended(3), client_ended(5), right(&[], &[13])]), []);
    for change in [
        granted(2, 1, 12, 3),
        recorded(1, 11),
        opened(3),
        ClusterChange::Renewed(vec![(SessionId(3), ClusterTime(9))]),
        owned_key(5),
        right(&[(13, 14)], &[]),
    ] {
        assert_eq!(bench.entry(std::slice::from_ref(&change)), [Rule::EndIsFinal], "{change:?}");
    }
}

#[test]
fn the_memory_is_bounded() {
    let mut bench = Bench::new();
    for number in 1..=RECENT_MAX as u64 * 2 {
        let attempt = [granted(number, 1, 10 + number, 0), returned(number, 1, 10 + number)];
        assert_eq!(bench.entry(&attempt), []);
        assert_eq!(bench.entry(&[node_ended(number)]), []);
        assert_eq!(bench.entry(&[ended(number)]), []);
        assert_eq!(bench.heartbeat(number, 1), []);
    }
    let Monitor { masters, grants, taken_back, ended_tasks, ended_sessions, history, .. } = &bench.monitor;
    assert_eq!((masters.len(), grants.len(), history.len()), (MASTERS_MAX, 0, LINES_MAX));
    assert_eq!([taken_back.order.len(), taken_back.sorted.len()], [RECENT_MAX; 2]);
    assert_eq!([ended_tasks.sorted.len(), ended_sessions.sorted.len()], [RECENT_MAX; 2]);

    let mut with_history = Vec::new();
    for _ in 0..HISTORIES_MAX * 2 {
        let mut effects = Effects::new();
        bench.monitor.skip_to(Revision(1), &mut effects);
        with_history.extend(violations(effects).iter().map(|violation| !violation.history.is_empty()));
    }
    assert_eq!(with_history, [[true; 8], [false; 8]].concat());
}

#[test]
fn the_latest_values_are_known_in_whatever_order_they_came() {
    let mut dice = crate::dice::Dice(7);
    let (mut recent, mut added) = (RecentValues::<u64>::default(), Vec::<u64>::new());
    for step in 0..4 * RECENT_MAX as u64 {
        let value = step + dice.below(2 * RECENT_MAX as u64);
        let is_known = added[added.len().saturating_sub(RECENT_MAX)..].contains(&value);
        assert_eq!((recent.has(value), recent.add(value)), (is_known, !is_known), "step {step}");
        if !is_known {
            added.push(value);
        }
    }
    assert_eq!(recent.sorted.len(), RECENT_MAX);
}
