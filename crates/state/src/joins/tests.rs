//! Tests of the bounds of the lists of join tokens and workers.

use super::*;
use crate::version::Version;
use crate::{Calendar, bounds};

const TTL: Duration = Duration::from_mins(10);

#[test]
fn tokens_are_bounded() {
    let now = Calendar::default().now(ClusterTime(0));
    for (rules, most) in [(Rules::of(Version::V7), 1_024), (Rules::of(Version::NEWEST), bounds::MAX_JOIN_TOKENS)] {
        let mut joins = Joins::default();
        let fits = (0..).take_while(|&number| joins.create(numbered_token(number), now, rules).is_ok()).count();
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
    // Before V8, only the removed worker is evicted.
    for (rules, expected) in [(Rules::of(Version::V7), 4_097), (Rules::of(Version::NEWEST), 10_000)] {
        let (mut joins, mut time, mut admitted) = (Joins::default(), ClusterTime(0), 0);
        for number in 1..=10_000 {
            time = time + Duration::from_secs(8);
            while joins.forget_one(time) {}
            let (token, now) = (numbered_token(number), Calendar::default().now(time));
            joins.create(token, now, rules).unwrap();
            let join = request(NodeId(number), Some(token.hash));
            admitted += usize::from(joins.admit(&join, now, rules, has_session).is_ok());
            match number {
                10 => joins.remove(removed, time),
                6_000 => joins.note_absence(restarting, time, rules),
                _ => {}
            }
        }
        assert_eq!(admitted, expected);
        assert!(joins.has(present) && joins.has(restarting) && !joins.has(removed));
        for token in [None, Some(numbered_token(removed.0).hash)] {
            assert!(joins.admit(&request(removed, token), Calendar::default().now(time), rules, has_session).is_err());
        }
        joins.assert_coherent();
    }
}

/// Admits a worker while no worker has a session.
fn admit_numbered(joins: &mut Joins, number: u64, time: ClusterTime) {
    let (token, now) = (numbered_token(number), Calendar::default().now(time));
    joins.create(token, now, Rules::of(Version::NEWEST)).unwrap();
    let join =
        Join { node: NodeId(number), key: WorkerKey([1; 32]), name: String::new(), token: Some(token.hash), at: 5 };
    joins.admit(&join, now, Rules::of(Version::NEWEST), |_| false).unwrap();
}

#[test]
fn a_worker_that_has_served_a_day_outlasts_a_weekend_of_short_lived_ones() {
    let (mut joins, mut time) = (Joins::default(), ClusterTime(0) + Duration::from_hours(8));
    admit_numbered(&mut joins, 1, ClusterTime(0));
    joins.note_absence(NodeId(1), time, Rules::of(Version::NEWEST));
    for number in 2..8_000 {
        admit_numbered(&mut joins, number, time);
        time = time + Duration::from_secs(30);
        joins.note_absence(NodeId(number), time, Rules::of(Version::NEWEST));
        while joins.forget_one(time) {}
    }
    assert!(joins.has(NodeId(1)) && !joins.has(NodeId(2)));
    joins.assert_coherent();
}

#[test]
fn a_worker_that_has_just_joined_does_not_give_way_to_the_next_one() {
    let (mut joins, evening) = (Joins::default(), ClusterTime(0) + Duration::from_hours(8));
    let most = bounds::MAX_WORKERS as u64;
    (1..=most).for_each(|number| admit_numbered(&mut joins, number, ClusterTime(0)));
    (1..=most).for_each(|number| joins.note_absence(NodeId(number), evening, Rules::of(Version::NEWEST)));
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
    while joins.forget_one(ClusterTime(0) + Duration::from_hours(31 * 24)) {}
    assert!(joins.list().has_losses_since(&before));
}
