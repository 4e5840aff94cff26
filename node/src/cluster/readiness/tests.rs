use std::collections::BTreeSet;

use tenure_protocol::Incarnation;
use tenure_state::{PeerView, Roster};

use super::*;

fn own(is_ephemeral: bool) -> NodeIdentity {
    NodeIdentity {
        node: NodeId(9),
        incarnation: Incarnation(1),
        cluster: "toy".into(),
        name: "n9".into(),
        link: "127.0.0.1:7409".parse().unwrap(),
        http: None,
        kinds: BTreeSet::new(),
        is_ephemeral,
        never_votes: false,
        is_observer: false,
    }
}

fn nodes(list: &[u64]) -> BTreeSet<NodeId> {
    list.iter().copied().map(NodeId).collect()
}

/// Three voters are wanted.
fn view(voters: &[u64], here: &[u64]) -> RosterView {
    let seat = |&node: &u64| PeerView { node: NodeId(node), is_here: here.contains(&node), is_caught_up: true };
    RosterView {
        roster: Roster { target: 3, voters: nodes(voters), ..Roster::default() },
        seats: voters.iter().map(seat).collect(),
        waits_for: None,
    }
}

/// The hint for a plain member, if it is not ready.
fn hint(view: &RosterView, is_ephemeral: bool, ephemeral: &[u64]) -> Option<String> {
    vacancy(view, &own(is_ephemeral), &nodes(ephemeral), &[]).map(|wait| wait.hint.expect("something helps"))
}

#[test]
fn a_plain_member_is_ready_where_all_voters_are_there() {
    assert_eq!(hint(&view(&[1, 2, 3], &[1, 2, 3]), false, &[]), None);
}

#[test]
fn a_member_waits_while_a_voter_is_silent_or_missing() {
    let silent = hint(&view(&[1, 2, 3], &[1, 3]), false, &[]).expect("it may be meant for this seat");
    assert!(silent.contains("tenure node remove 000000"), "{silent}");
    assert!(hint(&view(&[1, 2], &[1, 2]), false, &[]).is_some());
    let mut leaving = view(&[1, 2, 3], &[1, 2, 3]);
    leaving.roster.excluded = nodes(&[3]);
    assert!(hint(&leaving, false, &[]).is_some(), "its seat is free in a moment");
}

#[test]
fn a_member_that_is_not_called_by_itself_waits_for_no_seat() {
    let empty = view(&[1, 2], &[1, 2]);
    assert_eq!(hint(&empty, true, &[]), None, "all voters remember, and this node does not");
    assert!(hint(&empty, true, &[2]).is_some(), "it is among its like");
    let mut roster = empty.clone();
    roster.roster.excluded = nodes(&[9]);
    assert_eq!(hint(&roster, false, &[]), None, "an operator does not want its vote");
    let mut roster = empty;
    roster.roster.preferred = nodes(&[8]);
    assert_eq!(hint(&roster, false, &[]), None, "the seat is promised to another node");
    roster.roster.preferred = nodes(&[9]);
    assert!(hint(&roster, true, &[]).is_some(), "the seat is promised to this node");
}
