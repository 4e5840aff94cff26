//! Tests of clusters that are restored from a backup.

use tenure_protocol::durable::{ConfState, GENESIS, SnapMeta};
use tenure_protocol::replica::{RecoveredIdentity, Remembered, SavedState, is_clock_unfit};
use tenure_protocol::types::{ClusterId, ClusterTime, Epoch, Index, LogId, NodeId, Seq};
use tenure_state::{Add, Answer, Command, CounterOperation, LEAP, Operation, State};

const YEAR: u64 = 365 * 24 * 3600 * 1000;
const NOW: u64 = 56 * YEAR;

fn saved(unix_ms: u64, state: State) -> SavedState {
    let meta = SnapMeta { last: GENESIS, time: ClusterTime(1), conf: ConfState::default() };
    SavedState::new(meta, unix_ms, state).unwrap()
}

/// Returns a state with a client session and a counter.
fn filled() -> State {
    let mut state = State::default();
    let mut apply = |command| state.apply(ClusterTime(1), &command, &mut Vec::new());
    let answer = apply(Command::Register { ttl: std::time::Duration::from_mins(1) });
    let Answer::Registered(session) = answer else { panic!("no session: {answer:?}") };
    let operation = Operation::Counter(CounterOperation::Add(Add { counter: "hits".into(), by: 5, once: None }));
    apply(Command::Client { session, seq: Seq(1), first_incomplete: Seq(1), operation });
    state
}

/// Restores a backup, and returns what the new node knows.
fn restored(saved: &SavedState, number: u64, unix_ms: u64) -> Remembered {
    let new = RecoveredIdentity { cluster: ClusterId(number.into()), node: NodeId(number) };
    Remembered::of(&saved.succeeded_by(new, unix_ms)).unwrap()
}

#[test]
fn a_restored_cluster_has_new_identities_and_the_old_content() {
    let backup = saved(NOW, filled());
    let found = restored(&backup, 9, NOW);
    assert_eq!((found.cluster, found.node, found.voters.clone()), (ClusterId(9), NodeId(9), vec![NodeId(9)]));
    assert_eq!(found.last.index, GENESIS.index.next(), "a node that joins gets the state as a snapshot");
    let (before, after) = (backup.state().contents(), found.state.contents());
    assert_eq!((after.counters, after.digest), (1, before.digest));
    assert_ne!(after.digest, 0);
    assert_ne!(after.summary.hash, before.summary.hash, "the voters differ");
}

#[test]
fn numbers_grow_across_every_sequence_of_restorations_and_recoveries() {
    // Each digit of a sequence chooses one of the earlier clusters, and its backup or its data directory.
    for sequence in 0..2 * 4 * 6 * 8 {
        let (mut choices, mut now) = (sequence, NOW);
        let mut clusters = vec![(restored(&saved(now, filled()), 1, now), now)];
        for number in 2..6 {
            let choice = choices % (2 * clusters.len());
            choices /= 2 * clusters.len();
            now += 1000;
            let (old, begun) = &clusters[choice / 2];
            let new = if choice % 2 == 0 {
                restored(&saved(begun + 1, old.state.clone()), number, now)
            } else {
                let new = RecoveredIdentity { cluster: ClusterId(number.into()), node: NodeId(number) };
                Remembered::of(&old.succeeded_by(new, now)).unwrap()
            };
            // The latest cluster was very busy for its second.
            let (latest, _) = clusters.last().unwrap();
            assert!(new.state.revision().0 > latest.state.revision().0 + 900_000, "sequence {sequence}");
            assert!(new.epoch.0 > latest.epoch.0 + 900, "sequence {sequence}");
            assert!(!is_clock_unfit(&old.state, now));
            clusters.push((new, now));
        }
    }
}

#[test]
fn numbers_are_above_the_successors_that_earlier_releases_made() {
    // These began at 100,000 per second since 1970, and up to a leap and a half higher with each generation.
    let found = restored(&saved(NOW, State::default()), 9, NOW);
    assert!(found.state.revision().0 > NOW * 100 + 100 * LEAP);
}

#[test]
fn a_wrong_clock_is_noticed_and_costs_only_the_order_of_successors() {
    let state = restored(&saved(NOW, State::default()), 9, NOW).state;
    let last = state.revision().0;
    for (then, now) in [(NOW, 0), (NOW, NOW - YEAR / 2), (u64::MAX, NOW - YEAR), (0, 0), (NOW, u64::MAX)] {
        let found = restored(&saved(then, state.clone()), 9, now);
        assert!((last + LEAP / 2..1 << 53).contains(&found.state.revision().0), "{then} and {now}");
        assert!(found.epoch.0 > 1_000_000, "{then} and {now}");
        assert!(is_clock_unfit(&state, now), "{now}");
    }
    let young = restored(&saved(NOW, filled()), 9, 0);
    assert!(young.state.revision().0 > LEAP, "in 1970, the numbers do not begin anew");
}

#[test]
fn a_clock_that_is_a_minute_behind_is_caught_up_within_minutes() {
    let backup = saved(NOW, restored(&saved(NOW, State::default()), 9, NOW).state);
    let early = restored(&backup, 10, NOW - 60_000).state.revision().0;
    assert!(early > backup.state().revision().0 + 100_000 * 3000);
    assert!(restored(&saved(NOW, State::default()), 11, NOW + 7 * 60_000).state.revision().0 > early);
}

#[test]
fn the_successors_of_a_backup_that_is_ahead_of_the_clock_grow() {
    let backup = saved(NOW, restored(&saved(NOW, State::default()), 9, NOW + YEAR).state);
    let [first, second] = [1000, 2000].map(|later| restored(&backup, 9, NOW + later).state.revision().0);
    assert!(first > backup.state().revision().0 + LEAP / 2 && second > first + 900_000);
}

#[test]
fn places_that_no_log_reaches_are_refused() {
    let place = |epoch, index| SnapMeta {
        last: LogId { epoch: Epoch(epoch), index: Index(index) },
        time: ClusterTime(1),
        conf: ConfState::default(),
    };
    for (epoch, index) in [(u64::MAX, 1), (1, u64::MAX)] {
        assert_eq!(SavedState::new(place(epoch, index), NOW, State::default()), None);
    }
}
