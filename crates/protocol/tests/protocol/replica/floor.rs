//! Tests of the rise to the floor, with replicas whose disks and links answer immediately.

use tenure_protocol::consensus::{Append, Message};
use tenure_protocol::durable::{Entry, GENESIS, Payload};
use tenure_protocol::replica::mixed_releases;
use tenure_protocol::types::{ClusterTime, Epoch, Index, LogId};
use tenure_state::State;

use super::fleet::{Fleet, HOUR};
use super::*;

/// Returns three stopped voters below the floor. Node 1 has a write that the others lack.
fn old_fleet() -> Fleet {
    let opening = [Command::Raise { version: Version::default().next() }, Command::Register { ttl: HOUR }];
    let mut state = State::default();
    let answers = opening.each_ref().map(|command| state.apply(ClusterTime(1), command, &mut Vec::new()));
    let [_, Answer::Registered(session)] = answers else { panic!("no session") };
    let operation = Operation::Put(Put::new("tail", "1"));
    let write = Command::Client { session, seq: Seq(1), first_incomplete: Seq(1), operation };

    let mut fleet = Fleet::founded();
    for (&node, disk) in &mut fleet.disks {
        let log = [&opening[..], std::slice::from_ref(&write)].into_iter().take(if node == 1 { 2 } else { 1 });
        let entry = |(index, commands): (u64, &[Command])| Entry {
            id: LogId { index: Index(index), ..GENESIS },
            time: ClusterTime(1),
            payload: Payload::Commands(wire::encode(&commands, wire::MAX_ENCODED).unwrap().into()),
        };
        disk.entries = (GENESIS.index.0 + 1..).zip(log).map(entry).collect();
    }
    fleet
}

#[test]
fn v6_a_new_cluster_begins_at_the_newest_version_although_a_voter_is_absent() {
    let mut fleet = Fleet::founded();
    [1, 2].into_iter().for_each(|node| fleet.start(node, Version::NEWEST));
    fleet.pass(5_000);
    assert_eq!(fleet.version(), Version::NEWEST);
}

#[test]
fn v6_all_voters_reach_the_same_state_wherever_a_crash_interrupts_the_rise() {
    for victims in [&[1][..], &[2], &[3], &[1, 2], &[1, 2, 3]] {
        let (mut messages, mut has_risen) = (0, false);
        while !has_risen {
            let mut fleet = old_fleet();
            (1..=3).for_each(|node| fleet.start(node, Version::NEWEST));
            fleet.messages_left = messages;
            while fleet.messages_left > 0 {
                fleet.pass(10);
            }
            has_risen = fleet.nodes.values().all(|node| node.state().version() == Version::FLOOR);

            fleet.messages_left = u64::MAX;
            victims.iter().for_each(|&node| fleet.start(node, Version::NEWEST));
            fleet.pass(5_000);
            assert_eq!(fleet.version(), Version::FLOOR, "{victims:?} after {messages} messages");
            assert!(fleet.nodes.values().all(|node| node.state() == fleet.nodes[&1].state()));
            assert_eq!(fleet.nodes.len(), 3, "{:?}", fleet.stopped);
            messages += 1;
        }
    }
}

#[test]
fn v6_a_node_below_the_floor_serves_no_data_and_writes_no_snapshot() {
    let mut fleet = old_fleet();
    fleet.disks.get_mut(&1).unwrap().commit_hint = Index(GENESIS.index.0 + 2);
    fleet.start(1, Version::NEWEST);
    tenure_protocol::replica::inspection::compaction(fleet.nodes.get_mut(&1).unwrap()).entries = 1;
    fleet.pass(5_000);
    let mut read = |query| fleet.ask_at(1, RequestBody::Read { query, consistency: Consistency::Stale });
    assert_eq!(read(Query::Get("tail".into())), Err(Denied::NotMaster));
    assert!(read(Query::Tokens { with: None }).is_ok());
    assert_eq!(fleet.nodes[&1].consensus().applied(), fleet.nodes[&1].consensus().last().index);
    assert!(fleet.disks[&1].snapshot.is_none());
}

#[test]
fn v7_a_follower_of_an_unsupported_release_stops() {
    let mut fleet = old_fleet();
    fleet.start(2, Version::NEWEST);
    fleet.step(2, Input::OlderPeer { node: NodeId(1), speaks: Version::default() });
    assert!(fleet.stopped.is_empty(), "a link alone stops no node");
    let append = Append { epoch: Epoch(2), prev: GENESIS, entries: Vec::new(), commit: GENESIS.index, sent: fleet.now };
    fleet.step(2, Input::Consensus { from: NodeId(1), message: Message::Append(append) });
    assert_eq!(fleet.stopped, [(2, mixed_releases(format!("the voter {}", NodeId(1))))].into());
}
