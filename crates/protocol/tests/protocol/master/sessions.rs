//! Tests of worker sessions: hello, renewal, expiry and goodbye.

use std::assert_matches;

use tenure_protocol::master::inspection::{READ_MAX, has_unread_tasks};

use super::*;

#[test]
fn a_master_says_so_at_once_on_every_new_link_and_again_to_whoever_is_silent() {
    let mut bench = Bench::new();
    assert_eq!(heres(&bench.said()), [OWN, B, C]);
    bench.hello(B, 1, &[]);
    bench.wait(LAN.renewal);
    assert_eq!(heres(&bench.said()), [OWN, C]);
    bench.link_down(B);
    bench.link_up(B);
    assert_eq!(heres(&bench.said()), [B]);
}

#[test]
fn a_worker_that_says_hello_is_welcome_when_its_session_is_in_the_log() {
    let mut bench = Bench::new();
    bench.said();
    let sent = bench.now;
    bench.hello(B, 1, &[]);
    bench.hello(B, 1, &[]);
    assert_eq!(bench.said(), []);
    let commands = bench.proposed();
    assert_matches!(commands[..], [Command::Master(MasterCommand::OpenNode { node: B, .. })]);
    bench.now = bench.now + 5 * MS;
    bench.commit(&commands);
    let session = bench.session(B);
    assert_eq!(
        bench.said(),
        [(B, ToWorker::Welcome { epoch: Epoch(1), incarnation: Incarnation(1), session, ttl: LAN.session, sent })]
    );
}

#[test]
fn renewals_are_gathered_for_a_heartbeat_and_count_when_the_replica_confirms_them() {
    let mut bench = Bench::with_workers(&[(B, 1), (C, 1)]);
    bench.wait(LAN.renewal);
    bench.said();
    let sent = bench.now;
    bench.renew(B, &[], 0);
    bench.wait(10 * MS);
    bench.renew(C, &[], 0);
    assert_eq!(bench.proposed(), []);
    bench.wait(LAN.heartbeat - 10 * MS);
    let sessions = vec![bench.session(B), bench.session(C)];
    let commands = bench.proposed();
    assert_eq!(commands, [Command::Renew { sessions }]);
    assert_eq!(bench.said(), []);
    bench.confirm_renewals();
    let welcomed = bench.said();
    assert_matches!(
        welcomed[..], [(B, ToWorker::Welcome { sent: first, .. }), (C, ToWorker::Welcome { .. })] if first == sent
    );
}

#[test]
fn a_renewal_is_not_answered_by_an_entry_or_a_confirmation_that_is_older_than_its_request() {
    let mut bench = Bench::with_workers(&[(B, 1)]);
    let request_renewal = |bench: &mut Bench| {
        bench.wait(LAN.renewal);
        bench.hello(B, 1, &[]);
        bench.proposed()
    };
    let first = request_renewal(&mut bench);
    let older = std::mem::take(&mut bench.renewals);
    bench.link_down(B);
    bench.link_up(B);
    request_renewal(&mut bench);
    let newer = std::mem::replace(&mut bench.renewals, older);
    bench.said();
    bench.commit(&first);
    assert_eq!(bench.said(), []);
    bench.renewals = newer;
    bench.confirm_renewals();
    assert_matches!(bench.said()[..], [(B, ToWorker::Welcome { sent, .. })] if sent == bench.now);
}

#[test]
fn whoever_renews_a_session_that_does_not_live_is_told_so() {
    let mut bench = Bench::with_workers(&[(B, 1)]);
    let (epoch, sent) = (Epoch(1), bench.now);
    let renew = ToMaster::Renew { epoch, session: SessionId(99), held: Vec::new(), seen: Fence(0), sent };
    bench.hear(B, renew);
    assert_eq!(bench.said(), [(B, ToWorker::Unknown { epoch })]);
}

#[test]
fn a_session_that_nobody_renews_ends_by_an_entry_and_its_attempts_go_again() {
    let mut bench = Bench::with_workers(&[(B, 1), (C, 1)]);
    let task = bench.submit(echo());
    bench.settle();
    let (holder, held) = bench.grant(task);
    let other = if holder == B { C } else { B };
    bench.link_down(holder);
    for _ in 0..6 {
        bench.wait(LAN.renewal);
        bench.renew(other, &[], 0);
        bench.wait(LAN.heartbeat);
        bench.settle();
    }
    let (now_holder, now_held) = bench.grant(task);
    assert_eq!((now_holder, now_held.attempt.number), (other, held.attempt.number + 1));
}

#[test]
fn what_is_heard_in_time_does_not_expire_in_the_same_entry() {
    let mut bench = Bench::with_workers(&[(B, 1)]);
    bench.wait(LAN.session - LAN.heartbeat);
    bench.renew(B, &[], 0);
    bench.wait(2 * LAN.heartbeat);
    let commands = bench.proposed();
    assert_matches!(commands[0], Command::Renew { .. }, "{commands:?}");
    bench.commit(&commands);
    bench.session(B);
}

#[test]
fn a_worker_whose_offer_changes_while_its_session_opens_is_asked_for_again() {
    let mut bench = Bench::new();
    bench.hello(B, 3, &[]);
    let first = bench.proposed();
    bench.hello(B, 0, &[]);
    bench.commit(&first);
    bench.settle();
    bench.submit(echo());
    assert_eq!(bench.proposed(), [], "it has no slots any more");
    let view = bench.state.master_view(Epoch(1));
    assert_eq!(view.nodes[0].offer.slots, 0);
}

#[test]
fn goodbye_ends_the_session_and_moves_what_was_on_its_way() {
    let mut bench = Bench::with_workers(&[(B, 1), (C, 1)]);
    let task = bench.submit(echo());
    bench.settle();
    let (holder, _) = bench.grant(task);
    let session = bench.session(holder);
    bench.hear(holder, ToMaster::Goodbye { session, begun: Begun::default() });
    bench.settle();
    assert!(!bench.state.has_session(session));
    assert_ne!(bench.grant(task).0, holder);
}

#[test]
fn evidence_behind_a_goodbye_counts_no_death() {
    let mut bench = Bench::with_workers(&[(B, 1)]);
    let task = bench.submit(echo());
    bench.settle();
    let (_, held) = bench.grant(task);
    let (session, begun) = (bench.session(B), Begun { fences: vec![held.fence], ..Begun::default() });
    bench.hear(B, ToMaster::Goodbye { session, begun });
    bench.step(Input::LinkDown { node: B, incarnation: Incarnation(1) });
    bench.step(Input::Evidence { node: B, incarnation: Incarnation(1) });
    let is_release = |command: &Command| matches!(command, Command::Master(MasterCommand::Release { .. }));
    assert!(!bench.proposed().iter().any(is_release));
}

#[test]
fn an_offer_that_no_session_can_have_is_refused_at_once() {
    let mut bench = Bench::new();
    bench.said();
    let kinds = (0..100_000).map(|kind| format!("kind-{kind}")).collect();
    bench.hello_offering(B, Offer { kinds, ..offer() }, &[]);
    assert_matches!(bench.said()[..], [(B, ToWorker::Refused { .. })]);
    assert_eq!(bench.proposed(), []);
}

#[test]
fn what_a_node_asked_for_is_forgotten_with_its_link() {
    let mut bench = Bench::new();
    bench.hello(B, 1, &[]);
    assert_eq!(bench.proposed().len(), 1, "its session");
    bench.link_down(B);
    bench.step(Input::Dropped { epoch: bench.epoch });
    bench.wait(LAN.heartbeat);
    assert_eq!(bench.proposed(), [], "if it is still there, it asks again");
}

#[test]
fn a_new_master_works_while_it_reads_the_tasks_that_had_an_attempt_before() {
    let each = READ_MAX + 1;
    let count = 2 * each;
    let mut bench = Bench::with_workers(&[(B, each as u32), (C, each as u32)]);
    let tasks = bench.submit_all(vec![echo(); count]);
    bench.settle();
    for node in [B, C] {
        let session = bench.session(node);
        bench.hear(node, ToMaster::Goodbye { session, begun: Begun::default() });
        bench.settle();
    }

    bench.begin(2);
    assert!(has_unread_tasks(&bench.mastership));
    let cancelled = tasks[count - 1];
    bench.operate(Operation::Cancel { task: cancelled, reason: String::new() });
    assert!(has_unread_tasks(&bench.mastership), "it reads a part of them in each step");
    assert!(bench.mastership.next_deadline() <= bench.now, "it continues by itself");
    bench.wait(Duration::ZERO);
    assert!(!has_unread_tasks(&bench.mastership));

    bench.link_up(D);
    bench.hello(D, count as u32, &[]);
    bench.settle();
    let granted = tasks.iter().filter(|task| bench.is_granted(**task)).count();
    assert_eq!(granted, count - 1, "all but the cancelled one");
}

#[test]
fn v3_a_node_below_the_floor_is_told_to_upgrade_although_it_has_a_session() {
    let mut bench = Bench::with_workers(&[(B, 1)]);
    let labels = [(Build::LABEL.into(), build(Version::default()))].into();
    bench.hello_offering(B, Offer { labels, ..offer() }, &[]);
    let why = Refused::Invalid("this node's release 1 is too old for the cluster: upgrade it".into());
    assert_eq!(bench.said(), [(B, ToWorker::Refused { epoch: bench.epoch, why })]);
}
