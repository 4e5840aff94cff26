//! Tests of writes with an idempotency key.

use std::assert_matches;

use super::*;

fn keyed(scope: &str, key: &str, since: Option<Revision>, write: IdempotentWrite) -> Operation {
    let mut request = Idempotent::new(scope.into(), key.into(), write);
    request.since = since;
    Operation::Idempotent(Box::new(request))
}

fn set(value: &'static str, expect: Expect) -> IdempotentWrite {
    IdempotentWrite::Put(Put { expect, ..Put::new("a", value) })
}

fn assert_restores(world: &World) {
    let mut restore = ImageRestorer::default();
    world.state.image().for_each(|chunk| restore.take(&chunk).unwrap());
    assert!(restore.finish().unwrap() == world.state);
}

#[test]
fn a_repeated_write_gets_its_first_answer_and_changes_nothing() {
    let mut world = World::new();
    let first = keyed("", "k1", None, set("1", Expect::Any));
    let answer = world.client(first.clone());
    assert_matches!(answer, Answer::Created(_));
    let newer = written(world.client(keyed("", "k2", None, set("2", Expect::Any))));
    assert_eq!(world.client(first), answer);
    written(world.client(put("a", "3", Expect::Revision(newer))));
    let other = world.client(keyed("", "k1", None, set("4", Expect::Any)));
    assert_eq!(other, Answer::Refused(Refusal::new(RefusalCode::KEY_OF_OTHER_WRITE).into()));
    written(world.client(keyed("team/", "k1", None, set("4", Expect::Any))));
    assert_restores(&world);
}

#[test]
fn a_late_copy_of_a_refused_write_is_refused_again() {
    let mut world = World::new();
    let revision = written(world.client(put("a", "1", Expect::Any)));
    let create = keyed("", "k", None, set("2", Expect::Absent));
    assert_eq!(world.client(create.clone()), conflict(revision));
    written(world.client(delete("a", Expect::Any)));
    assert_eq!(world.client(create), conflict(revision));
}

#[test]
fn a_copy_that_outlasts_its_key_is_refused_if_it_has_a_revision() {
    let mut world = World::new();
    let strict = keyed("", "strict", Some(world.state.revision()), set("1", Expect::Any));
    let plain = keyed("", "plain", None, set("2", Expect::Any));
    world.client(strict.clone());
    let first = written(world.client(plain.clone()));
    world.advance(IDEMPOTENCY_RETENTION - Duration::from_millis(1));
    world.expire();
    assert_eq!(written(world.client(plain.clone())), first);
    world.advance(Duration::from_millis(1));
    world.expire();
    assert_matches!(world.client(strict), Answer::Refused(Refused::Compacted { .. }));
    assert_restores(&world);
    assert!(written(world.client(plain)) > first);
    written(world.client(keyed("", "new", Some(world.state.revision()), set("3", Expect::Any))));
    let future = keyed("", "future", Some(Revision(u64::MAX)), set("4", Expect::Any));
    assert_matches!(world.client(future), Answer::Refused(Refused::Compacted { .. }));
}

#[test]
fn a_flood_of_keys_displaces_only_those_of_its_own_scope() {
    let mut world = World::new();
    let size = 200_000;
    let before = Some(world.state.revision());
    let (quiet, loud) =
        (keyed("q/", "k", before, set("1", Expect::Any)), keyed("l/", "k", before, set("2", Expect::Any)));
    let answer = world.client(quiet.clone());
    written(world.client(loud.clone()));
    written(world.client(Operation::Put(Put::new("big", vec![7; size]))));
    let then = vec![KeyOperation::Get("big".into()), KeyOperation::Put(Put::new("b", ""))];
    let large = IdempotentWrite::Transact(Transaction { then, ..Transaction::default() });
    for number in 0..=MAX_IDEMPOTENCY_BYTES / size as u64 {
        world.advance(Duration::from_millis(1));
        // Without the checks of `World`, which would hash all answers again each time.
        let (operation, seq) = (keyed("l/", &number.to_string(), None, large.clone()), Seq(100 + number));
        let command = Command::Client { session: world.client, seq, first_incomplete: seq, operation };
        assert_matches!(world.state.apply(world.now, &command, &mut Vec::new()), Answer::Transacted(_));
    }
    world.replace_client();
    assert_matches!(world.client(loud), Answer::Refused(Refused::Compacted { .. }));
    assert_eq!(world.client(quiet), answer);
    written(world.client(keyed("q/", "another", before, set("3", Expect::Any))));
    assert_restores(&world);
}

#[test]
fn a_repeated_claim_shows_its_present_state_and_only_a_waiting_claim_is_withdrawn() {
    let mut world = World::new();
    let (right, session) = (RightId::new(RightKind::Lock, "x"), world.register(Duration::from_mins(1)));
    let claim = |key| {
        let claim = Claim { right: right.clone(), session, mode: Mode::Exclusive, value: Bytes::new(), wait: true };
        keyed("", key, None, IdempotentWrite::Right(RightOperation::Claim(claim)))
    };
    let [first, second, third] =
        ["1", "2", "3"].map(|key| Claimed::try_from(world.client(claim(key))).expect("it is accepted"));
    assert_eq!((world.client(claim("2")), second.fence), (Answer::Claimed(second), None));
    world.client(Operation::Right(RightOperation::Release { right: right.clone(), session, claim: first.claim }));
    let gone = Answer::Refused(Refused::NotHeld { current: Fence(0) });
    assert_eq!(world.client(claim("1")), gone);
    let withdraw = |claim| Operation::Withdraw { right: right.clone(), session, claim };
    assert_matches!(world.client(withdraw(second.claim)), Answer::Claim(ClaimState::Held(_)));
    assert_matches!(world.client(claim("2")), Answer::Claimed(it) if it.claim == second.claim && it.fence.is_some());
    assert_eq!(world.client(withdraw(third.claim)), Answer::Claim(ClaimState::Gone));
    assert_eq!(world.client(claim("3")), gone);
}

#[test]
fn a_restored_cluster_trusts_neither_an_old_revision_nor_an_old_fencing_token() {
    let mut world = World::new();
    let (right, session) = (RightId::new(RightKind::Election, "controller"), world.register(Duration::from_mins(1)));
    let claim = Claim { right: right.clone(), session, mode: Mode::Exclusive, value: Bytes::new(), wait: false };
    let claimed = Claimed::try_from(world.client(Operation::Right(RightOperation::Claim(claim)))).unwrap();
    let (fence, since) = (claimed.fence.expect("it is free"), world.state.revision());
    let is_held = |world: &mut World| {
        let when = vec![Condition::Held { right: right.clone(), fence }];
        let answer = world.client(Operation::Transact(Transaction { when, then: Vec::new(), or_else: Vec::new() }));
        Transacted::try_from(answer).unwrap().held
    };
    assert!(is_held(&mut world));

    world.state.succeed(NodeId(9), |last| last + 1_000);
    world.replace_client();
    assert!(world.state.is_held(&right, fence), "others wait until the holder has certainly stopped");
    assert!(!is_held(&mut world));
    let repeated = world.client(keyed("", "k", Some(since), set("1", Expect::Any)));
    assert_matches!(repeated, Answer::Refused(Refused::Compacted { .. }));
}
