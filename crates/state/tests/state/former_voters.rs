//! Tests of the voters that stand in for others, and of promotions.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tenure_state::configuration::ConfState;
use tenure_state::types::{ClusterTime, Incarnation, NodeId, Seq};
use tenure_state::version::{Build, Version};
use tenure_state::{Answer, Command, ImageRestorer, MasterCommand, Operation, RosterChange, State, WorkerOffer};

/// Changes the roster as a client would.
fn change(state: &mut State, change: RosterChange) -> Answer {
    let mut apply = |command| state.apply(ClusterTime(1), &command, &mut Vec::new());
    let Answer::Registered(session) = apply(Command::Register { ttl: Duration::from_mins(1) }) else {
        panic!("no session")
    };
    apply(Command::Client { session, seq: Seq(1), first_incomplete: Seq(1), operation: Operation::Roster(change) })
}

/// Returns the state after the voters 1, 2 and 3 have changed to these.
fn after(version: Version, steps: &[[u64; 3]]) -> State {
    let mut state = State::default();
    state.found(&[1, 2, 3].map(NodeId), 3);
    for version in (2..=version.0).map(Version) {
        state.apply(ClusterTime(1), &Command::Raise { version }, &mut Vec::new());
    }
    for voters in steps {
        let conf = ConfState { voters: voters.map(NodeId).to_vec(), ..ConfState::default() };
        state.configure(ClusterTime(1), &conf, &mut Vec::new());
    }
    state
}

#[test]
fn a_voter_that_fills_another_gap_takes_its_own_seat_and_its_stand_in_moves_on() {
    let state = after(Version::V8, &[[1, 2, 4], [1, 3, 4]]);
    assert_eq!(*state.former_voters(), BTreeMap::from([(NodeId(4), vec![NodeId(2)])]));
}

#[test]
fn f35_the_state_refuses_to_promote_a_node_that_never_votes() {
    for (version, is_refused) in [(Version::V7, false), (Version::V8, true)] {
        let (mut state, node, ttl) = (after(version, &[]), NodeId(4), Duration::from_secs(3));
        let build = Some(Build { speaks: Version::NEWEST, release: "1".into() });
        let offer = Box::new(WorkerOffer { never_votes: true, build, ..WorkerOffer::default() });
        let open = MasterCommand::OpenNode { node, incarnation: Incarnation(1), offer, ttl };
        state.apply(ClusterTime(1), &Command::Master(open), &mut Vec::new());
        assert_eq!(change(&mut state, RosterChange::Promote(node)) != Answer::Ok, is_refused);
        assert!(state.promoted_voters().is_empty());
    }
}

#[test]
fn a_promotion_survives_a_snapshot_and_ends_with_a_demotion() {
    let mut state = after(Version::V8, &[]);
    assert_eq!(change(&mut state, RosterChange::Promote(NodeId(2))), Answer::Ok);
    let mut restore = ImageRestorer::default();
    state.image().for_each(|chunk| restore.take(&chunk).unwrap());
    assert_eq!(*restore.finish().unwrap().promoted_voters(), BTreeSet::from([NodeId(2)]));
    assert_eq!(change(&mut state, RosterChange::Demote(NodeId(2))), Answer::Ok);
    assert!(state.promoted_voters().is_empty());
}

#[test]
fn a_line_is_bounded_and_survives_a_snapshot() {
    let steps: Vec<[u64; 3]> = (4..=20).map(|node| [1, 2, node]).collect();
    let state = after(Version::V8, &steps);
    assert_eq!(state.former_voters()[&NodeId(20)], (12..20).map(NodeId).collect::<Vec<_>>());
    let mut restore = ImageRestorer::default();
    state.image().for_each(|chunk| restore.take(&chunk).unwrap());
    assert_eq!(restore.finish().unwrap().former_voters(), state.former_voters());
    assert!(after(Version::V7, &steps).former_voters().is_empty());
}
