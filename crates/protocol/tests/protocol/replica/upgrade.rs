//! Tests of upgrades, with replicas whose disks and links answer immediately.

use std::assert_matches;

use tenure_protocol::replica::inspection::needed_version;
use tenure_protocol::wire;
use tenure_state::{Outside, Program, RosterChange, TaskDefinition};

use super::fleet::{Fleet, HOUR};
use super::*;

#[test]
fn v1_the_version_rises_when_all_nodes_speak_it_and_not_before() {
    let (mut fleet, [leader, x, y]) = Fleet::new();
    fleet.start(y, OLD);
    [leader, x, y].into_iter().for_each(|node| fleet.open(node));
    fleet.pass(5_000);
    assert_eq!((fleet.version(), fleet.stored[&leader]), (OLD, OLD));
    fleet.start(y, NEW);
    fleet.open(y);
    fleet.pass(5_000);
    for node in [leader, x, y] {
        assert_eq!((fleet.nodes[&node].state().version(), fleet.stored[&node]), (NEW, NEW));
    }
    // Nodes that skip a release pass through its version.
    for node in [x, y, leader] {
        assert_eq!(fleet.version(), NEW);
        fleet.start(node, AFTER_NEXT);
        fleet.pass(3_000);
        fleet.open(node);
    }
    fleet.pass(5_000);
    assert_eq!(fleet.version(), AFTER_NEXT);
}

#[test]
fn v1_one_node_that_may_not_speak_the_next_version_blocks_it() {
    type Deed = fn(&mut Fleet, u64);
    let cases: [(&str, Deed, Deed); 6] = [
        ("a voter without a session", |_, _| {}, Fleet::open),
        (
            "a voter with a broken link",
            |fleet, voter| {
                fleet.open(voter);
                fleet.unlink(voter);
            },
            Fleet::link,
        ),
        (
            "a voter with a session of its last process",
            |fleet, voter| {
                fleet.open(voter);
                fleet.start(voter, NEW);
            },
            Fleet::open,
        ),
        (
            "a voter that got an older build while its link seemed to be up",
            |fleet, voter| {
                fleet.open(voter);
                fleet.unheard.insert(voter);
                fleet.start(voter, OLD);
            },
            |fleet, voter| {
                fleet.unheard.remove(&voter);
                fleet.start(voter, NEW);
                fleet.open(voter);
            },
        ),
        (
            "an old worker without a place in the log",
            |fleet, voter| {
                fleet.open(voter);
                fleet.start(4, OLD);
                fleet.open(4);
            },
            |fleet, _| {
                fleet.start(4, NEW);
                fleet.open(4);
            },
        ),
        (
            "a worker that has just got an older build",
            |fleet, voter| {
                fleet.open(voter);
                fleet.start(4, NEW);
                fleet.open(4);
                fleet.start(4, OLD);
            },
            |fleet, _| {
                fleet.start(4, NEW);
                fleet.open(4);
            },
        ),
    ];
    for (blocker, begin, end) in cases {
        let (mut fleet, [leader, other, voter]) = Fleet::new();
        fleet.open(leader);
        fleet.open(other);
        begin(&mut fleet, voter);
        fleet.pass(5_000);
        assert_eq!(fleet.version(), OLD, "{blocker}");
        end(&mut fleet, voter);
        fleet.pass(5_000);
        assert_eq!((fleet.version(), fleet.stopped), (NEW, BTreeMap::new()), "{blocker}");
    }
}

#[test]
fn v1_an_old_node_without_a_session_blocks_the_rise_while_it_has_an_outside_worker() {
    let (mut fleet, voters) = Fleet::new();
    let upgrade = |fleet: &mut Fleet, nodes: &[u64], speaks: Version| {
        for &node in nodes {
            fleet.start(node, speaks);
            fleet.pass(3_000);
            fleet.open(node);
        }
        fleet.pass(5_000);
        fleet.version()
    };
    assert_eq!(upgrade(&mut fleet, &voters, NEW), NEW);
    let outside = Box::new(Outside { via: NodeId(4), program: Program::default() });
    let (worker, moves, leader) = (NodeId(77), Incarnation(0), fleet.leader());
    let open = MasterCommand::OpenOutside { worker, moves, offer: newest_offer().into(), ttl: HOUR, outside };
    let epoch = fleet.nodes[&leader].consensus().epoch();
    fleet.step(leader, Input::Propose { epoch, commands: vec![Command::Master(open)] });
    assert_eq!(upgrade(&mut fleet, &voters, NEXT), NEW);
    assert_eq!(upgrade(&mut fleet, &[4], NEXT), NEXT);
}

#[test]
fn v1_a_new_leader_continues_with_the_version_that_the_last_one_has_proposed() {
    let (mut fleet, [leader, x, y]) = Fleet::complete();
    let mut before = fleet.clone();
    while needed_version(&fleet.nodes[&leader]) == OLD {
        before = fleet.clone();
        fleet.pass(10);
    }
    // This time, the others do not hear the proposal.
    fleet = before;
    fleet.unheard.insert(leader);
    fleet.pass(10);
    let proposer = &fleet.nodes[&leader];
    assert_eq!((needed_version(proposer), proposer.state().version()), (NEW, OLD));
    fleet.stop(leader);
    fleet.unheard.clear();
    fleet.unlink(leader);
    fleet.pass(5_000);
    assert!([x, y].contains(&fleet.leader()));
    assert_eq!(fleet.version(), OLD, "the last leader may have an older build when it returns");
    fleet.start(leader, NEW);
    fleet.open(leader);
    fleet.pass(5_000);
    assert_eq!(fleet.version(), NEW);
}

#[test]
fn v3_a_node_that_speaks_less_gets_no_session_and_no_place_in_the_log_after_the_rise() {
    for (is_risen, builds, is_admitted) in
        [(false, &[OLD][..], true), (true, &[OLD], false), (true, &[NEW], true), (true, &[NEW, OLD], false)]
    {
        let (mut fleet, [leader, x, y]) = Fleet::new();
        let voters = if is_risen { vec![leader, x, y] } else { vec![leader, x] };
        voters.into_iter().for_each(|node| fleet.open(node));
        fleet.pass(5_000);
        for &speaks in builds {
            fleet.start(4, speaks);
            fleet.open(4);
        }
        assert_eq!(fleet.write(Operation::Roster(RosterChange::Promote(NodeId(4)))), Answer::Ok);
        fleet.pass(5_000);
        let state = fleet.nodes[&leader].state();
        assert_eq!(state.version(), if is_risen { NEW } else { OLD });
        let has_session = state.session_incarnation(NodeId(4)) == Some(fleet.disks[&4].incarnation);
        let found = (has_session, state.roster().voters.contains(&NodeId(4)));
        assert_eq!(found, (is_admitted, is_admitted), "risen: {is_risen}, builds: {builds:?}");
    }
}

#[test]
fn v4_a_node_that_speaks_less_stops_and_names_both_versions() {
    let (mut fleet, [leader, _, y]) = Fleet::complete();
    let old = fleet.disks[&y].clone();
    fleet.pass(5_000);
    let risen = fleet.disks[&y].clone();
    assert!(risen.snapshot.is_none(), "the log still holds the entry");
    let mut later = fleet.clone();
    while later.disks[&leader].snapshot.is_none() || later.disks[&y].snapshot.is_none() {
        later.ask(RequestBody::Renew { sessions: vec![later.client], heard: None }).unwrap();
    }
    let saved = later.disks[&y].clone();
    for (place, mut fleet, data) in [
        ("the leader's log", fleet.clone(), old.clone()),
        ("its own log", fleet, risen),
        ("the leader's snapshot", later.clone(), old),
        ("its own snapshot", later, saved),
    ] {
        fleet.stop(y);
        fleet.disks.insert(y, data);
        fleet.start(y, OLD);
        fleet.pass(5_000);
        let why = format!("the cluster has version {NEW}, and this build speaks only up to {OLD}: start a newer build");
        assert_eq!(fleet.stopped, BTreeMap::from([(y, why)]), "{place}");
        fleet.start(y, NEW);
        fleet.pass(5_000);
        assert_eq!(fleet.nodes[&y].state(), fleet.nodes[&leader].state(), "{place}: the newer build continues");
    }
}

/// Returns a submission with an option that only a later release knows.
fn of_the_next_release() -> Operation {
    let mut task = TaskDefinition::from(TaskSpec::new("resize", ""));
    let fields = wire::encode(&vec![(u16::MAX, vec![1_u8])], wire::MAX_ENCODED).unwrap();
    task.options = wire::decode(&fields, wire::MAX_ENCODED).unwrap();
    Operation::submit(vec![task])
}

#[test]
fn v5_a_delayed_copy_of_a_write_that_was_too_new_is_refused_after_the_upgrade() {
    let (mut fleet, voters) = Fleet::new();
    let seq = Seq(fleet.asked);
    let answer = fleet.write_as(seq, of_the_next_release());
    assert!(format!("{answer:?}").contains(&format!("this needs {NEXT}")), "{answer:?}");
    for node in voters {
        fleet.start(node, NEXT);
        fleet.pass(3_000);
        fleet.open(node);
    }
    fleet.pass(5_000);
    assert_eq!(fleet.version(), NEXT);

    let answer = fleet.write_as(seq, of_the_next_release());
    assert_matches!(&answer, Answer::Refused(Refused::Invalid(why)) if why.contains("has risen"));
}

/// The versions of the previous release, of this one, and of the next two.
const OLD: Version = Version::FLOOR;
const NEW: Version = Version::NEWEST;
const NEXT: Version = Version(NEW.0 + 1);
const AFTER_NEXT: Version = Version(NEW.0 + 2);
