//! Tests of join tokens: each admits one worker, which can be removed and never votes.

use super::*;
use crate::version::Version;

const TTL: Duration = Duration::from_secs(600);

fn create(world: &mut World, token: u8) -> Answer {
    world.client(Operation::CreateJoinToken(NewJoinToken { hash: TokenHash([token; 32]), ttl: TTL }))
}

/// Lets a worker join at this wall clock time, with a token or without.
fn join(world: &mut World, node: u8, token: Option<u8>, at: u64) -> Answer {
    let (key, name) = (WorkerKey([node; 32]), format!("w{node}"));
    let token = token.map(|token| TokenHash([token; 32]));
    world.client(Operation::Join(Join { node: NodeId(node.into()), key, name, token, at }))
}

fn joined(since: u64) -> Answer {
    Answer::Joined { since }
}

fn refusal(answer: Answer) -> String {
    match answer {
        Answer::Refused(refused) => refused.to_string(),
        other => panic!("not refused: {other:?}"),
    }
}

fn list(world: &World) -> (Vec<u64>, Vec<u64>) {
    let numbers = |nodes: &imbl::OrdSet<NodeId>| nodes.iter().map(|node| node.0).collect();
    let list = world.state.workers();
    (numbers(&list.admitted), numbers(&list.removed))
}

#[test]
fn one_of_twenty_workers_gets_the_certificate_of_a_token() {
    let mut world = World::with_worker();
    assert_eq!(create(&mut world, 1), Answer::Ok);
    assert_eq!(create(&mut world, 1), Answer::Ok, "a repetition changes nothing");
    assert_eq!(world.state.workers().tokens, imbl::OrdSet::unit(TokenHash([1; 32])), "the links know it");
    let answers: Vec<Answer> = (100..120).map(|node| join(&mut world, node, Some(1), 5)).collect();
    assert_eq!(answers[0], joined(5));
    for answer in &answers[1..] {
        assert!(refusal(answer.clone()).contains("another worker has used"), "{answer:?}");
    }
    assert_eq!(list(&world), (vec![100], vec![]));
    assert!(world.state.workers().tokens.is_empty(), "the links treat other workers with it as strangers");
    assert_eq!(join(&mut world, 100, Some(1), 9), joined(5), "the first answer was lost");
}

#[test]
fn a_token_expires_and_an_unknown_one_admits_no_worker() {
    let mut world = World::with_worker();
    create(&mut world, 1);
    assert!(refusal(join(&mut world, 100, Some(2), 5)).contains("was never valid"));
    assert!(refusal(join(&mut world, 100, None, 5)).contains("has not joined"));
    assert_eq!(world.state.next_expiry(), world.now + Duration::from_secs(3), "the session of the node is first");
    world.advance(TTL);
    assert!(refusal(join(&mut world, 100, Some(1), 5)).contains("has expired"), "also before it is deleted");
    while world.state.next_expiry() <= world.now {
        world.expire();
    }
    assert_eq!(world.state.joins, Joins::default());
    for ttl in [Duration::ZERO, TOKEN_TTL_MAX + Duration::from_secs(1)] {
        let token = NewJoinToken { hash: TokenHash([3; 32]), ttl };
        assert!(refusal(world.client(Operation::CreateJoinToken(token))).contains("1 s to 12 h"));
    }
}

#[test]
fn a_worker_renews_its_certificate_until_it_was_away_for_a_month() {
    let mut world = World::with_worker();
    create(&mut world, 1);
    join(&mut world, 100, Some(1), 5);
    let day = Duration::from_secs(24 * 3600);
    for days in 1..=60 {
        world.advance(day);
        assert_eq!(join(&mut world, 100, None, days), joined(days));
    }
    let thief = Join { node: NodeId(100), key: WorkerKey([7; 32]), name: String::new(), token: None, at: 9 };
    assert!(refusal(world.client(Operation::Join(thief))).contains("has not joined"), "the key counts");
    world.advance(34 * day);
    while world.state.next_expiry() <= world.now {
        world.expire();
    }
    world.client = world.register(TTL);
    assert!(refusal(join(&mut world, 100, None, 5)).contains("has not joined"));
    assert_eq!(list(&world), (vec![], vec![]));
}

#[test]
fn a_removed_worker_loses_its_sessions_and_gets_no_new_ones() {
    let mut world = World::with_worker();
    create(&mut world, 1);
    join(&mut world, 100, Some(1), 5);
    world.worker = world.open(100, 1);
    let task = world.submit(TaskSpec::new("a", ""));
    world.assign(task, 1);
    let host = Some(Host { node: NodeId(100), incarnation: Incarnation(1) });
    let opening = OpenSession { ttl: TTL, about: About { host, ..About::default() } };
    let Answer::Registered(hosted) = world.client(Operation::OpenSession(opening)) else { panic!("no session") };

    let remove = Operation::Roster(RosterChange::Remove(NodeId(100)));
    assert_eq!(world.client(remove.clone()), Answer::Ok);
    assert_eq!(list(&world), (vec![], vec![100]));
    assert!(!world.state.has_session(world.worker) && !world.state.has_session(hosted));
    assert!(matches!(world.state.task_state(task), Some(TaskState::Pending { .. })), "another worker gets the task");
    assert!(refusal(world.open_raw(100, 1)).contains("has removed this worker"));
    for token in [None, Some(1)] {
        assert!(refusal(join(&mut world, 100, token, 9)).contains("has removed this worker"));
    }
    let before = list(&world);
    assert_eq!(world.client(remove), Answer::Ok);
    assert_eq!(list(&world), before, "a verb that is repeated changes nothing");

    create(&mut world, 2);
    let (key, token) = (WorkerKey([7; 32]), Some(TokenHash([2; 32])));
    let thief = Join { node: NodeId(100), key, name: String::new(), token, at: 9 };
    assert!(refusal(world.client(Operation::Join(thief))).contains("another worker has the same id"));
    assert_eq!(join(&mut world, 100, Some(2), 9), joined(9), "another token admits it again");
    assert_eq!(list(&world), (vec![100], vec![]));
}

#[test]
fn a_worker_gets_no_vote() {
    let mut world = World::with_worker();
    world.state.found(&[NodeId(1)], 3);
    create(&mut world, 1);
    join(&mut world, 100, Some(1), 5);
    for change in [RosterChange::Promote(NodeId(100)), RosterChange::Demote(NodeId(100))] {
        assert!(refusal(world.client(Operation::Roster(change))).contains("has no vote"));
    }
    assert_eq!(world.state.roster().wished(), [NodeId(1)].into());
}

#[test]
fn tokens_and_workers_are_in_snapshots_and_bounded() {
    let mut world = World::with_worker();
    let empty = world.state.joins.digest();
    assert_eq!(empty, 0, "a state without them has the digest of earlier releases");
    create(&mut world, 1);
    create(&mut world, 2);
    join(&mut world, 100, Some(1), 5);
    let mut restore = Restore::default();
    world.state.image().for_each(|chunk| restore.take(&chunk).unwrap());
    assert!(restore.finish().unwrap() == world.state);

    let now = Calendar::default().now(ClusterTime(0));
    for (version, most) in [(Version::V7, 1_024), (Version::V8, bounds::MAX_JOIN_TOKENS)] {
        let mut joins = Joins::default();
        let fits = (0..).take_while(|&number| joins.create(numbered_token(number), now, version).is_ok()).count();
        assert_eq!(fits, most);
    }
}

fn numbered_token(number: u64) -> NewJoinToken {
    let mut hash = [0; 32];
    hash[..8].copy_from_slice(&number.to_le_bytes());
    NewJoinToken { hash: TokenHash(hash), ttl: TTL }
}

#[test]
fn absent_workers_give_way_to_new_ones_and_a_removed_one_stays_out() {
    let (present, restarting, removed) = (NodeId(1), NodeId(2), NodeId(3));
    let has_session = |node: NodeId| node == present;
    let request = |node, token| Join { node, key: WorkerKey([1; 32]), name: String::new(), token, at: 5 };
    // Before V8, only the removed worker gives way.
    for (version, expected) in [(Version::V7, 4_097), (Version::V8, 10_000)] {
        let (mut joins, mut time, mut admitted) = (Joins::default(), ClusterTime(0), 0);
        for number in 1..=10_000 {
            time = time + Duration::from_secs(8);
            while joins.forget_one(time) {}
            let (token, now) = (numbered_token(number), Calendar::default().now(time));
            joins.create(token, now, version).unwrap();
            let join = request(NodeId(number), Some(token.hash));
            admitted += usize::from(joins.admit(&join, now, version, has_session).is_ok());
            match number {
                10 => joins.remove(removed, time),
                6_000 => joins.note_absence(restarting, time, version),
                _ => {}
            }
        }
        assert_eq!(admitted, expected);
        assert!(joins.has(present) && joins.has(restarting) && !joins.has(removed));
        for token in [None, Some(numbered_token(removed.0).hash)] {
            assert!(
                joins.admit(&request(removed, token), Calendar::default().now(time), version, has_session).is_err()
            );
        }
        joins.assert_coherent();
    }
}

/// Admits a worker while no worker has a session.
fn admit_numbered(joins: &mut Joins, number: u64, time: ClusterTime) {
    let (token, now) = (numbered_token(number), Calendar::default().now(time));
    joins.create(token, now, Version::V8).unwrap();
    let join =
        Join { node: NodeId(number), key: WorkerKey([1; 32]), name: String::new(), token: Some(token.hash), at: 5 };
    joins.admit(&join, now, Version::V8, |_| false).unwrap();
}

#[test]
fn a_worker_that_has_served_a_day_outlasts_a_weekend_of_short_lived_ones() {
    let (mut joins, mut time) = (Joins::default(), ClusterTime(0) + Duration::from_secs(8 * 3600));
    admit_numbered(&mut joins, 1, ClusterTime(0));
    joins.note_absence(NodeId(1), time, Version::V8);
    for number in 2..8_000 {
        admit_numbered(&mut joins, number, time);
        time = time + Duration::from_secs(30);
        joins.note_absence(NodeId(number), time, Version::V8);
        while joins.forget_one(time) {}
    }
    assert!(joins.has(NodeId(1)) && !joins.has(NodeId(2)));
    joins.assert_coherent();
}

#[test]
fn a_worker_that_has_just_joined_does_not_give_way_to_the_next_one() {
    let (mut joins, evening) = (Joins::default(), ClusterTime(0) + Duration::from_secs(8 * 3600));
    let most = bounds::MAX_WORKERS as u64;
    (1..=most).for_each(|number| admit_numbered(&mut joins, number, ClusterTime(0)));
    (1..=most).for_each(|number| joins.note_absence(NodeId(number), evening, Version::V8));
    admit_numbered(&mut joins, most + 1, evening);
    admit_numbered(&mut joins, most + 2, evening);
    assert!(joins.has(NodeId(most + 1)) && !joins.has(NodeId(2)));
}

#[test]
fn a_forgotten_worker_is_a_loss_for_the_links_and_a_new_one_is_not() {
    let mut joins = Joins::default();
    admit_numbered(&mut joins, 1, ClusterTime(0));
    let before = joins.list().clone();
    admit_numbered(&mut joins, 2, ClusterTime(0));
    assert!(!joins.list().has_losses_since(&before));
    while joins.forget_one(ClusterTime(0) + Duration::from_secs(31 * 24 * 3600)) {}
    assert!(joins.list().has_losses_since(&before));
}
