//! Tests of entries that an errand applies.

use std::assert_matches;

use tenure_protocol::consensus::{Append, Message};
use tenure_protocol::durable::{Entry, Payload};
use tenure_protocol::effects::Event;
use tenure_protocol::replica::Errand;
use tenure_protocol::replica::inspection::UNAPPLIED_MAX;
use tenure_protocol::types::{ClusterTime, Epoch, Index, LogId};
use tenure_state::ClientEnd;

use super::*;

fn write(session: SessionId, seq: u64, operation: Operation) -> RequestBody {
    RequestBody::Write { session, seq: Seq(seq), first_incomplete: Seq(1), operation }
}

/// Returns a node with a session that owns more keys than one step may remove.
fn with_owner() -> (Alone, SessionId) {
    let mut alone = Alone::new();
    alone.replica.offload_above(100);
    let owner = alone.open_session();
    for seq in 1..=100 {
        let put = Put { owner: Some(owner), ..Put::new(format!("k/{seq}"), "v") };
        let answer = alone.ask(2, write(owner, seq, Operation::Put(put)));
        assert_matches!(answer, Some(Answer::Written(_)), "an ordinary entry needs no errand: {answer:?}");
    }
    (alone, owner)
}

#[test]
fn the_end_of_a_large_session_shows_at_once_and_as_without_an_errand() {
    let (mut alone, owner) = with_owner();
    let operator = alone.open_session();
    let before = alone.replica.state().clone();
    let read = |query| RequestBody::Read { query, consistency: Consistency::Linearizable };
    let query = Query::Watch(Watch { prefix: "k/7".into(), after: before.revision() });
    assert_eq!(alone.ask(3, RequestBody::Read { query, consistency: Consistency::Stale }), None);
    let mut direct = Alone { replica: alone.replica.clone(), now: alone.now };
    direct.replica.offload_above(usize::MAX);

    let end = write(operator, 1, Operation::EndSession { session: owner, cause: ClientEnd::Killed });
    let mut expected = Vec::new();
    for (number, body) in [(4, end), (5, read(Query::Get("k/1".into())))] {
        let request = Request { origin: Origin { node: NodeId(9), number, turn: 0 }, forwarded: false, body };
        let input = Input::Request { from: NodeId(9), request };
        expected.extend(direct.step(input.clone()));
        assert!(alone.step(input).is_empty());
    }
    assert_eq!(expected.len(), 3, "the write, the watch and the read");
    assert_eq!(alone.replica.state(), &before);
    assert!(alone.replica.next_deadline() > alone.now, "the replica does not poll");

    let applied = alone.replica.take_errand().and_then(Errand::run).expect("the entry is heavy");
    assert_eq!(alone.step(Input::Applied(applied)), expected);
    assert_eq!(alone.replica.state(), direct.replica.state());
    inspection::assert_same_histories(&alone.replica, &direct.replica);
}

#[test]
fn a_renewal_is_answered_once_and_early_even_if_the_heavy_entry_ends_one_of_its_sessions() {
    let (mut alone, owner) = with_owner();
    let other = alone.open_session();
    let end = write(other, 1, Operation::EndSession { session: owner, cause: ClientEnd::Killed });
    assert_eq!(alone.ask(3, end), None);
    let renew = RequestBody::Renew { sessions: vec![owner, other], heard: None };
    assert_eq!(alone.ask(4, renew), Some(Answer::Renewed { ended: vec![] }), "it precedes the end");
    let applied = run_errand(&mut alone);
    assert_eq!(alone.step(applied).iter().map(|response| response.origin.number).collect::<Vec<_>>(), [3]);
}

#[test]
fn an_expiry_costs_as_much_as_its_sessions_own() {
    let (alone, _) = with_owner();
    let cost = |before| alone.replica.state().cost(&Command::Expire { before });
    assert_eq!(cost(ClusterTime::NEVER) - cost(ClusterTime(0)), 101);
}

#[test]
fn a_release_costs_as_much_as_it_grants() {
    for (waiting, granted) in [(Mode::Shared, 100), (Mode::Exclusive, 1)] {
        let mut alone = Alone::new();
        let (holder, other) = (alone.open_session(), alone.open_session());
        let right = RightId::new(RightKind::Lock, "stock");
        let mut claim = |session, seq, mode| {
            let claim = Claim { right: right.clone(), session, mode, value: bytes::Bytes::new(), wait: true };
            let answer = alone.ask(2, write(session, seq, Operation::Right(RightOperation::Claim(claim))));
            let Some(Answer::Claimed(claimed)) = answer else { panic!("{answer:?}") };
            claimed.claim
        };
        let held = claim(holder, 1, Mode::Exclusive);
        for seq in 1..=100 {
            claim(other, seq, waiting);
        }
        let state = alone.replica.state();
        let cost = |operation| {
            state.cost(&Command::Client { session: holder, seq: Seq(2), first_incomplete: Seq(2), operation })
        };
        assert_eq!(
            cost(Operation::Right(RightOperation::Release { right, session: holder, claim: held })),
            1 + granted
        );
        assert_eq!(cost(Operation::Close), 3 + granted);
    }
}

/// Returns a node that follows another leader, and for which every further entry is heavy.
fn follower() -> Alone {
    let mut alone = Alone::new();
    alone.replica.offload_above(0);
    append(&mut alone, 0, true);
    alone
}

/// Sends entries as the other leader.
fn append(alone: &mut Alone, count: usize, are_committed: bool) {
    let (epoch, prev, time) = (Epoch(9), alone.replica.consensus().last(), alone.replica.state().time());
    let mut bytes = Vec::new();
    wire::encode_into(&vec![Command::Renew { sessions: Vec::new() }], &mut bytes, wire::MAX_ENCODED).expect("it fits");
    let (payload, last) = (Payload::Commands(bytes.into()), prev.index.0 + count as u64);
    let entry = |index| Entry { id: LogId { epoch, index: Index(index) }, time, payload: payload.clone() };
    let entries = (prev.index.next().0..=last).map(entry).collect();
    let commit = if are_committed { Index(last) } else { prev.index };
    let message = Message::Append(Append { epoch, prev, entries, commit, sent: alone.now });
    alone.step(Input::Consensus { from: NodeId(2), message });
}

fn run_errand(alone: &mut Alone) -> Input {
    Input::Applied(alone.replica.take_errand().and_then(Errand::run).expect("an entry is heavy"))
}

#[test]
fn a_follower_far_behind_takes_only_heartbeats_until_it_has_caught_up() {
    let mut alone = follower();
    append(&mut alone, UNAPPLIED_MAX + 1, true);
    let last = alone.replica.consensus().last().index;
    append(&mut alone, 1, true);
    assert_eq!(alone.replica.consensus().last().index, last);
    for _ in 0..100 {
        append(&mut alone, 0, true);
        alone.pass(Profile::LAN.heartbeat);
    }
    assert_eq!(alone.replica.consensus().leader(), Some(NodeId(2)));

    let applied = run_errand(&mut alone);
    alone.step(applied);
    append(&mut alone, 1, true);
    assert_eq!(alone.replica.consensus().last().index, last.next());
}

#[test]
fn a_follower_holds_a_read_for_one_heavy_entry_only() {
    let mut alone = follower();
    let read = RequestBody::Read { query: Query::Get("k".into()), consistency: Consistency::Linearizable };
    assert_eq!(alone.ask(1, read), None);
    append(&mut alone, 2, true);
    inspection::hold_latest_read(&mut alone.replica);
    let applied = run_errand(&mut alone);
    assert_eq!(alone.step(applied).pop().map(|response| response.result), Some(Err(Denied::NotMaster)));
}

#[test]
fn a_new_leader_shows_no_lease_before_an_inherited_heavy_entry_is_applied() {
    let shows_lease = |alone: &mut Alone, input: Input| {
        let (mut inputs, mut is_shown) = (vec![input], false);
        while let Some(input) = inputs.pop() {
            let mut effects = Effects::new();
            alone.replica.step(alone.now, input, &mut effects);
            inputs.extend(effects.persist.iter().map(|batch| Input::Persisted { seq: batch.seq }));
            is_shown |= effects.publish.iter().any(|event| matches!(event, Event::Authority(Some(_))));
        }
        is_shown
    };
    let mut alone = follower();
    append(&mut alone, 1, false);
    alone.now = alone.now + Duration::from_secs(5);
    assert!(!shows_lease(&mut alone, Input::Tick));
    let applied = run_errand(&mut alone);
    assert!(shows_lease(&mut alone, applied));
}
