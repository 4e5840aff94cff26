//! Tests of join tokens: each admits one worker, which can be removed and never votes.

use std::assert_matches;

use super::*;

const TTL: Duration = Duration::from_mins(10);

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
    assert_eq!(world.state.parts().joins, &Default::default());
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
    let day = Duration::from_hours(24);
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
    assert_matches!(world.state.task_state(task), Some(TaskState::Pending { .. }), "another worker gets the task");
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
fn tokens_and_workers_are_in_snapshots() {
    let mut world = World::with_worker();
    let empty = world.state.parts().joins.digest();
    assert_eq!(empty, 0, "a state without them has the digest of earlier releases");
    create(&mut world, 1);
    create(&mut world, 2);
    join(&mut world, 100, Some(1), 5);
    let mut restore = ImageRestorer::default();
    world.state.image().for_each(|chunk| restore.take(&chunk).unwrap());
    assert!(restore.finish().unwrap() == world.state);
}
