//! Tests of changes of the voters, with replicas whose disks and links answer immediately.

use std::assert_matches;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::net::SocketAddr;
use std::time::Duration;

use tenure_protocol::client::{Consistency, Denied, Origin, Request, RequestBody, Response};
use tenure_protocol::durable::Durable;
use tenure_protocol::effects::{Effects, Event, LocalInput, OutgoingMessage, Part};
use tenure_protocol::message::Body;
use tenure_protocol::profile::Profile;
use tenure_protocol::replica::{Compaction, Config, Input, Replica, inspection};
use tenure_protocol::types::{ClusterId, Epoch, Incarnation, Nanos, NodeId, Seq, SessionId};
use tenure_protocol::version::Version;
use tenure_protocol::{founding, master};
use tenure_state::{Answer, Command, MasterCommand, Operation, Query, Roster, RosterChange};

struct Town {
    now: Nanos,
    nodes: BTreeMap<u64, Replica>,
    dead: BTreeSet<u64>,
    /// Nodes whose disks do not answer.
    stuck: BTreeSet<u64>,
    /// Ephemeral nodes, which lose their data when they restart.
    ephemeral: BTreeSet<u64>,
    /// Nodes that open no session.
    unannounced: BTreeSet<u64>,
    /// Names of nodes that differ from their numbers.
    names: BTreeMap<u64, u64>,
    wires: VecDeque<(u64, u64, Body)>,
    responses: Vec<Response>,
    /// Nodes that were told that they are removed.
    removed: BTreeSet<u64>,
    session: Option<SessionId>,
    asked: u64,
}

impl Town {
    /// Creates a cluster of the first nodes of a join list, with a leader.
    fn founded(count: u64) -> Self {
        Self::with(count, &[])
    }

    /// Does the same with some ephemeral nodes.
    fn with(count: u64, ephemeral: &[u64]) -> Self {
        let mut town = Self {
            now: Nanos(1),
            nodes: BTreeMap::new(),
            dead: BTreeSet::new(),
            stuck: BTreeSet::new(),
            ephemeral: ephemeral.iter().copied().collect(),
            unannounced: BTreeSet::new(),
            names: BTreeMap::new(),
            wires: VecDeque::new(),
            responses: Vec::new(),
            removed: BTreeSet::new(),
            session: None,
            asked: 0,
        };
        let join: Vec<String> = (1..=count).map(|node| format!("host{node}:7400")).collect();
        for node in 1..=count {
            town.start(node, 7400 + node, join.clone());
        }
        for node in 1..=count {
            for other in 1..=count {
                let place = usize::try_from(other - 1).unwrap();
                town.step(node, Input::Resolved { place, node: NodeId(other) });
            }
        }
        town.run(Duration::from_secs(5));
        assert_eq!(town.roster().voters.len() as u64, count);
        town
    }

    /// Starts a node at an address, with an empty disk. All living nodes hear of it.
    fn start(&mut self, node: u64, port: u64, join: Vec<String>) {
        let config = Config {
            node: NodeId(node),
            profile: Profile::LAN,
            name: "town".into(),
            join,
            voters: None,
            seed: node,
            cluster: ClusterId(u128::from(node)),
            replace_after: Duration::from_secs(20),
            is_ephemeral: self.ephemeral.contains(&node),
            compaction: Compaction::default(),
            speaks: Version::NEWEST,
        };
        let replica = Replica::new(config, Durable::fresh(NodeId(node), Incarnation(1)), self.now);
        self.nodes.insert(node, replica);
        let address = SocketAddr::from(([127, 0, 0, 1], u16::try_from(port).unwrap()));
        for other in self.living().into_iter().filter(|other| *other != node) {
            let there = SocketAddr::from(([127, 0, 0, 1], u16::try_from(7400 + other).unwrap()));
            let forgets = |node| self.ephemeral.contains(&node);
            let (is_here, is_there) = (forgets(node), forgets(other));
            let member = |node, address, is_ephemeral| Input::Member {
                node: NodeId(node),
                address,
                name: self.names.get(&node).copied().unwrap_or(node),
                is_alive: true,
                is_ephemeral,
                is_observer: false,
            };
            let (newcomer, old) = (member(node, address, is_here), member(other, there, is_there));
            self.step(other, newcomer);
            self.step(node, old);
            self.step(other, Input::LinkUp { node: NodeId(node), incarnation: Incarnation(1) });
            self.step(node, Input::LinkUp { node: NodeId(other), incarnation: Incarnation(1) });
        }
    }

    fn kill(&mut self, node: u64) {
        self.dead.insert(node);
        for other in self.living() {
            self.step(other, Input::LinkDown { node: NodeId(node) });
        }
    }

    fn revive(&mut self, node: u64) {
        self.dead.remove(&node);
        for other in self.living().into_iter().filter(|other| *other != node) {
            self.step(other, Input::LinkUp { node: NodeId(node), incarnation: Incarnation(1) });
            self.step(node, Input::LinkUp { node: NodeId(other), incarnation: Incarnation(1) });
        }
    }

    fn living(&self) -> Vec<u64> {
        self.nodes.keys().filter(|node| !self.dead.contains(node)).copied().collect()
    }

    fn run(&mut self, span: Duration) {
        let end = self.now + span;
        while self.now < end {
            self.now = self.now + Duration::from_millis(10);
            for node in self.living() {
                self.step(node, Input::Tick);
                self.open_sessions(node);
            }
        }
    }

    /// Opens the missing sessions of the living nodes, if this node leads.
    fn open_sessions(&mut self, at: u64) {
        let replica = &self.nodes[&at];
        if !replica.consensus().is_at_work() {
            return;
        }
        let (epoch, incarnation, ttl) = (replica.consensus().epoch(), Incarnation(1), Duration::from_hours(1));
        let lacks =
            |node: &NodeId| !self.unannounced.contains(&node.0) && replica.state().session_incarnation(*node).is_none();
        let open = |node| MasterCommand::OpenNode { node, incarnation, offer: super::newest_offer().into(), ttl };
        let commands: Vec<_> =
            self.living().into_iter().map(NodeId).filter(lacks).map(open).map(Command::Master).collect();
        if !commands.is_empty() {
            self.step(at, Input::Propose { epoch, commands });
        }
    }

    fn step(&mut self, node: u64, input: Input) {
        self.handle(node, input);
        while let Some((from, to, body)) = self.wires.pop_front() {
            if self.dead.contains(&from) || self.dead.contains(&to) {
                continue;
            }
            match body {
                Body::Response(response) if response.origin.node == CLIENT => self.responses.push(response),
                Body::Response(response) => self.handle(to, Input::Response(response)),
                Body::Consensus(message) => self.handle(to, Input::Consensus { from: NodeId(from), message }),
                Body::Founding(message) => self.handle(to, Input::Founding { from: NodeId(from), message }),
                Body::Leads(span) => self.handle(to, Input::Leads { from: NodeId(from), span }),
                Body::Request(request) => self.handle(to, Input::Request { from: NodeId(from), request }),
                _ => {}
            }
        }
    }

    fn handle(&mut self, node: u64, input: Input) {
        let mut inputs = VecDeque::from([input]);
        while let Some(input) = inputs.pop_front() {
            let Some(replica) = self.nodes.get_mut(&node) else { return };
            let mut effects = Effects::new();
            replica.step(self.now, input, &mut effects);
            let hangs = self.stuck.contains(&node);
            if !hangs {
                inputs.extend(effects.persist.iter().map(|batch| Input::Persisted { seq: batch.seq }));
            }
            for local in effects.local {
                match local {
                    LocalInput::Replica(input) => inputs.push_back(input),
                    LocalInput::Master(master::Input::Surrender { epoch }) => {
                        inputs.push_back(Input::Surrendered { epoch })
                    }
                    _ => {}
                }
            }
            for event in effects.publish {
                match event {
                    Event::Removed => drop(self.removed.insert(node)),
                    Event::Fatal(why) => panic!("{node} must stop: {why}"),
                    _ => {}
                }
            }
            let leaves = effects.send.into_iter().filter(|outgoing| !hangs || outgoing.after.is_none());
            self.wires.extend(leaves.map(|OutgoingMessage { to, body, .. }| (node, to.0, body)));
        }
    }

    fn leader(&self) -> u64 {
        let leads = |node: &u64| self.nodes[node].consensus().is_at_work();
        self.living().into_iter().find(leads).expect("somebody leads")
    }

    fn roster(&self) -> Roster {
        self.nodes[&self.leader()].state().roster().clone()
    }

    fn voters(&self) -> Vec<u64> {
        self.roster().voters.iter().map(|node| node.0).collect()
    }

    /// Sends a request to this node once. Returns the response, which must come within a second.
    fn ask(&mut self, node: u64, body: RequestBody) -> Result<Answer, Denied> {
        let origin = self.begin_to_ask(node, body);
        self.run(Duration::from_secs(1));
        let found = self.responses.iter().position(|response| response.origin == origin);
        self.responses.swap_remove(found.expect("there is an answer")).result
    }

    fn begin_to_ask(&mut self, node: u64, body: RequestBody) -> Origin {
        self.asked += 1;
        let origin = Origin { node: CLIENT, number: self.asked, turn: 1 };
        self.step(node, Input::Request { from: CLIENT, request: Request { origin, forwarded: false, body } });
        origin
    }

    fn write(&mut self, node: u64, operation: Operation) -> Answer {
        let body = self.writing(node, operation);
        self.ask(node, body).expect("it is written")
    }

    fn writing(&mut self, node: u64, operation: Operation) -> RequestBody {
        let session = self.session.unwrap_or_else(|| {
            let ttl = Duration::from_hours(1);
            let Ok(Answer::Registered(session)) = self.ask(node, RequestBody::Register { ttl }) else {
                panic!("a session opens")
            };
            session
        });
        self.session = Some(session);
        let seq = Seq(self.asked + 1);
        RequestBody::Write { session, seq, first_incomplete: seq, operation }
    }

    fn change(&mut self, change: RosterChange) {
        let leader = self.leader();
        assert_eq!(self.write(leader, Operation::Roster(change)), Answer::Ok);
        self.run(Duration::from_secs(5));
    }
}

#[test]
fn d4_a_newcomer_joins_without_a_vote_and_is_served_through_the_master() {
    let mut town = Town::founded(3);
    town.start(4, 7404, vec!["host1:7400".into()]);
    town.run(Duration::from_secs(1));
    let status = town.nodes[&4].status(town.now);
    assert_eq!((status.part, status.leader), (Part::Outside, Some(NodeId(town.leader()))));
    assert!(status.cluster != ClusterId::NONE && status.master_fresh);
    assert_eq!(town.voters(), [1, 2, 3]);
    let put = Operation::Put(tenure_state::Put::new("k", "v"));
    assert_matches!(town.write(4, put), Answer::Written(_));
    for consistency in [Consistency::Linearizable, Consistency::Stale] {
        let answer = town.ask(4, RequestBody::Read { query: Query::Get("k".into()), consistency });
        assert_matches!(answer, Ok(Answer::Value { found: Some(_), .. }), "its own state is empty: {answer:?}");
    }
    assert_eq!(town.nodes[&4].state().revision().0, 0, "it holds no log");
}

#[test]
fn d4_a_promoted_newcomer_votes_and_a_demoted_voter_is_a_member() {
    let mut town = Town::founded(3);
    town.start(4, 7404, vec!["host1:7400".into()]);
    town.change(RosterChange::Promote(NodeId(4)));
    assert_eq!(town.voters(), [1, 2, 3, 4]);
    let leader = town.leader();
    town.change(RosterChange::Demote(NodeId(leader)));
    assert!(!town.voters().contains(&leader), "it handed over and went");
    assert_eq!(town.nodes[&leader].status(town.now).part, Part::Outside);
    assert!(town.nodes[&leader].status(town.now).master_fresh);
    assert!(town.removed.is_empty());
}

#[test]
fn d4_a_removed_node_is_told_when_its_seat_is_free() {
    let mut town = Town::founded(3);
    town.start(4, 7404, vec!["host1:7400".into()]);
    let victim = if town.leader() == 3 { 2 } else { 3 };
    town.change(RosterChange::Remove(NodeId(victim)));
    assert!(town.voters().contains(&4) && !town.voters().contains(&victim));
    assert_eq!(town.removed, BTreeSet::from([victim]));
}

#[test]
fn d4_a_word_of_removal_that_was_taken_back_while_its_reader_was_frozen_ends_nothing() {
    let mut town = Town::founded(3);
    town.start(4, 7404, vec!["host1:7400".into()]);
    let from = NodeId(town.leader());
    for node in [if from == NodeId(3) { 2 } else { 3 }, 4] {
        for _ in 0..2 {
            // The process reads all waiting messages in one go, and then the current ones.
            for _ in 0..20 {
                town.handle(node, Input::Founding { from, message: founding::Message::Removed });
            }
            town.run(Duration::from_secs(5));
        }
    }
    assert!(town.removed.is_empty());
}

#[test]
fn f27_a_voter_that_stays_silent_is_replaced_and_not_before() {
    let mut town = Town::founded(3);
    town.start(4, 7404, vec!["host1:7400".into()]);
    let victim = if town.leader() == 3 { 2 } else { 3 };
    town.kill(victim);
    town.run(Duration::from_secs(15));
    assert_eq!(town.voters(), [1, 2, 3]);
    town.run(Duration::from_secs(15));
    assert!(town.voters().contains(&4) && !town.voters().contains(&victim), "{:?}", town.voters());
}

#[test]
fn f35_a_node_gets_no_vote_before_its_session_says_that_it_may() {
    let mut town = Town::founded(3);
    town.unannounced.insert(4);
    town.start(4, 7404, vec!["host1:7400".into()]);
    town.change(RosterChange::Promote(NodeId(4)));
    assert_eq!(town.voters(), [1, 2, 3]);
    town.unannounced.clear();
    town.run(Duration::from_secs(5));
    assert_eq!(town.voters(), [1, 2, 3, 4]);
}

#[test]
fn f27_a_voter_whose_disk_hangs_is_replaced_like_a_silent_one() {
    let mut town = Town::founded(3);
    town.start(4, 7404, vec!["host1:7400".into()]);
    let leader = town.leader();
    let victim = if leader == 3 { 2 } else { 3 };
    town.stuck.insert(victim);
    let put = Operation::Put(tenure_state::Put::new("k", "v"));
    assert_matches!(town.write(leader, put), Answer::Written(_));
    let here = |town: &mut Town| match town.ask(leader, RequestBody::Read { query: Query::Roster, consistency: STALE })
    {
        Ok(Answer::Roster(view)) => view.seats.iter().any(|seat| seat.node == NodeId(victim) && seat.is_here),
        other => panic!("no roster: {other:?}"),
    };
    assert!(!here(&mut town), "it answers heartbeats, and nothing counts on it");
    assert_eq!(town.nodes[&leader].status(town.now).heard.len(), 2);
    town.run(Duration::from_secs(15));
    assert_eq!(town.voters(), [1, 2, 3]);
    town.run(Duration::from_secs(15));
    assert!(town.voters().contains(&4) && !town.voters().contains(&victim), "{:?}", town.voters());
}

#[test]
fn d4_a_node_that_forgets_takes_a_seat_by_itself_only_among_its_like() {
    for (ephemeral, is_called) in [(&[4][..], false), (&[1, 2, 3, 4], true), (&[3, 4], true)] {
        let mut town = Town::with(3, ephemeral);
        town.start(4, 7404, vec!["host1:7400".into()]);
        let victim = if town.leader() == 3 { 2 } else { 3 };
        town.kill(victim);
        town.run(Duration::from_secs(30));
        assert_eq!(town.voters().contains(&4), is_called, "{ephemeral:?}");
    }
}

#[test]
fn f27_a_voter_whose_address_holds_another_node_is_replaced_at_once() {
    let mut town = Town::founded(3);
    let victim = if town.leader() == 3 { 2 } else { 3 };
    town.kill(victim);
    town.start(9, 7400 + victim, vec!["host1:7400".into()]);
    town.run(Duration::from_secs(5));
    assert!(town.voters().contains(&9) && !town.voters().contains(&victim), "{:?}", town.voters());
}

#[test]
fn f27_a_voter_whose_name_a_newcomer_has_is_replaced_at_once_and_not_for_an_old_member() {
    for is_old in [false, true] {
        let mut town = Town::founded(3);
        let victim = if town.leader() == 3 { 2 } else { 3 };
        town.names.insert(9, victim);
        if is_old {
            town.start(9, 7409, vec!["host1:7400".into()]);
            town.run(Duration::from_secs(1));
        }
        town.kill(victim);
        town.run(Duration::from_secs(1));
        if !is_old {
            town.start(9, 7409, vec!["host1:7400".into()]);
        }
        town.run(Duration::from_secs(3));
        assert_eq!(town.voters().contains(&9), !is_old, "{:?}", town.voters());
    }
}

#[test]
fn f27_a_seat_that_was_promised_to_a_dead_node_is_for_its_successor() {
    let mut town = Town::founded(3);
    town.start(4, 7404, vec!["host1:7400".into()]);
    town.kill(4);
    town.change(RosterChange::Promote(NodeId(4)));
    assert_eq!(town.voters(), [1, 2, 3]);
    town.start(9, 7404, vec!["host1:7400".into()]);
    town.start(5, 7405, vec!["host1:7400".into()]);
    town.run(Duration::from_secs(5));
    assert_eq!(town.voters(), [1, 2, 3, 9]);
    town.run(Duration::from_secs(5));
    assert_eq!(town.voters(), [1, 2, 3, 9], "the promise was kept once");
}

#[test]
fn f27_a_newcomer_reads_in_the_roster_that_a_seat_is_promised_to_it() {
    let mut town = Town::founded(3);
    town.start(4, 7404, vec!["host1:7400".into()]);
    town.kill(4);
    town.change(RosterChange::Promote(NodeId(4)));
    town.start(9, 7404, vec!["host1:7400".into()]);
    let leader = town.leader();
    let body = RequestBody::Read { query: Query::Roster, consistency: Consistency::Linearizable };
    town.begin_to_ask(leader, body);
    while town.responses.is_empty() {
        town.run(Duration::from_millis(10));
    }
    let Some(Ok(Answer::Roster(view))) = town.responses.pop().map(|response| response.result) else {
        panic!("no roster")
    };
    let Roster { voters, learners, preferred, .. } = &view.roster;
    assert!([voters, learners, preferred].iter().any(|nodes| nodes.contains(&NodeId(9))), "{:?}", view.roster);
}

/// After a move of all nodes, a node may have the earlier address of another one that is still starting.
#[test]
fn f27_a_voter_that_moved_to_the_address_of_another_does_not_cost_that_one_its_seat() {
    let mut town = Town::founded(3);
    town.start(4, 7404, vec!["host1:7400".into()]);
    town.run(Duration::from_secs(1));
    let leader = town.leader();
    let mut others = (1..=3).filter(|node| *node != leader);
    let (late, moved) = (others.next().unwrap(), others.next().unwrap());
    town.kill(late);
    let address = SocketAddr::from(([127, 0, 0, 1], u16::try_from(7400 + late).unwrap()));
    let member = Input::Member {
        node: NodeId(moved),
        address,
        name: moved,
        is_alive: true,
        is_ephemeral: false,
        is_observer: false,
    };
    town.step(leader, member);
    town.run(Duration::from_secs(5));
    assert_eq!(town.voters(), [1, 2, 3]);
}

#[test]
fn f27_a_newcomer_takes_the_seat_of_a_silent_voter_soon_and_an_old_member_later() {
    for (is_old, is_replaced) in [(false, true), (true, false)] {
        let mut town = Town::founded(3);
        if is_old {
            town.start(9, 7409, vec!["host1:7400".into()]);
            town.run(Duration::from_secs(1));
        }
        let victim = if town.leader() == 3 { 2 } else { 3 };
        town.kill(victim);
        town.run(Duration::from_secs(1));
        if !is_old {
            town.start(9, 7409, vec!["host1:7400".into()]);
        }
        town.run(Duration::from_secs(10));
        assert_eq!(town.voters().contains(&9), is_replaced);
        town.run(Duration::from_secs(15));
        assert!(town.voters().contains(&9) && !town.voters().contains(&victim), "{:?}", town.voters());
    }
}

#[test]
fn c2_no_voter_whose_vote_is_needed_goes_right_after_others_have_died() {
    for (count, is_needed) in [(3, true), (4, false), (5, true)] {
        let mut town = Town::founded(3);
        (4..=count).for_each(|node| town.start(node, 7400 + node, vec!["host1:7400".into()]));
        (4..=count).for_each(|node| town.change(RosterChange::Promote(NodeId(node))));
        let leader = town.leader();
        let mut others = (1..=count).filter(|node| *node != leader).collect::<Vec<_>>();
        let removed = others.pop().unwrap();
        let removal = town.writing(leader, Operation::Roster(RosterChange::Remove(NodeId(removed))));
        // As many voters die as the cluster tolerates. With four voters, one more can leave then, because two of the
        // other three answer.
        others.drain(..(count as usize - 1) / 2).for_each(|node| town.kill(node));
        town.begin_to_ask(leader, removal);
        town.run(Duration::from_secs(3));
        let put = |key: &str| Operation::Put(tenure_state::Put::new(key, "v"));
        assert_matches!(town.write(leader, put("k")), Answer::Written(_), "{count} voters");
        assert_eq!(town.voters().contains(&removed), is_needed, "{count} voters");
        // The removal can be revoked, and does no harm until then.
        town.change(RosterChange::Promote(NodeId(removed)));
        assert!(town.roster().excluded.is_empty());
        assert_matches!(town.write(leader, put("l")), Answer::Written(_), "{count} voters");
    }
}

#[test]
fn a_voter_that_has_just_died_is_not_here_for_whoever_asks_for_the_roster() {
    let mut town = Town::founded(3);
    let leader = town.leader();
    let victim = if leader == 3 { 2 } else { 3 };
    town.kill(victim);
    let Ok(Answer::Roster(view)) =
        town.ask(leader, RequestBody::Read { query: Query::Roster, consistency: Consistency::Linearizable })
    else {
        panic!("no roster")
    };
    let here: Vec<u64> = view.seats.iter().filter(|seat| seat.is_here).map(|seat| seat.node.0).collect();
    assert_eq!(here, (1..=3).filter(|node| *node != victim).collect::<Vec<_>>());
}

#[test]
fn a_node_is_seated_when_it_votes_and_holds_what_was_committed() {
    let mut town = Town::founded(3);
    let leader = town.leader();
    assert!((1..=3).all(|node| town.nodes[&node].status(town.now).is_seated));
    let victim = if leader == 3 { 2 } else { 3 };
    town.kill(victim);
    for key in 0..200 {
        let body = town.writing(leader, Operation::Put(tenure_state::Put::new(format!("k{key}"), "v")));
        town.begin_to_ask(leader, body);
    }
    town.start(9, 7400 + victim, vec!["host1:7400".into()]);
    let mut before = None;
    while !town.nodes[&9].status(town.now).is_seated {
        before = Some(town.nodes[&9].status(town.now).part);
        town.run(Duration::from_millis(10));
        assert!(town.now < Nanos(60_000_000_000), "it never gets its seat");
    }
    assert!(before.is_some(), "it began without a seat");
    assert!(town.voters().contains(&9));
    assert_eq!(town.nodes[&9].state().revision(), town.nodes[&leader].state().revision());
}

#[test]
fn a_node_is_seated_only_when_its_disk_holds_what_was_committed() {
    let mut town = Town::founded(3);
    let leader = town.leader();
    let victim = if leader == 3 { 2 } else { 3 };
    let put = || Operation::Put(tenure_state::Put::new("k", "v"));
    town.stuck.insert(victim);
    town.write(leader, put());
    // The node has to catch up, as after a restart.
    inspection::restart_catch_up(town.nodes.get_mut(&victim).expect("it lives"));
    town.run(Duration::from_secs(1));
    let status = |town: &Town, node| town.nodes[&node].status(town.now);
    assert_eq!(status(&town, victim).applied, status(&town, leader).applied);
    assert!(!status(&town, victim).is_seated, "a crash would lose the write here");
    town.stuck.remove(&victim);
    town.write(leader, put());
    assert!(status(&town, victim).is_seated);
}

#[test]
fn f27_a_failover_in_the_middle_loses_nothing_of_an_operation() {
    let mut town = Town::founded(5);
    town.start(6, 7406, vec!["host1:7400".into()]);
    let leader = town.leader();
    assert_eq!(town.write(leader, Operation::Roster(RosterChange::Promote(NodeId(6)))), Answer::Ok);
    town.kill(leader);
    town.run(Duration::from_secs(10));
    assert_eq!(town.voters(), [1, 2, 3, 4, 5, 6]);
}

#[test]
fn c6_a_learner_that_was_dropped_while_it_was_cut_off_is_told_when_it_is_back() {
    let mut town = Town::founded(3);
    town.start(4, 7404, vec!["host1:7400".into()]);
    town.run(Duration::from_secs(1));
    let leader = town.leader();
    let promote = town.writing(leader, Operation::Roster(RosterChange::Promote(NodeId(4))));
    town.begin_to_ask(leader, promote);
    while inspection::part(&town.nodes[&4]) != Part::Learner {
        town.run(Duration::from_millis(10));
    }
    town.kill(4);
    town.change(RosterChange::Demote(NodeId(4)));
    assert!(town.roster().learners.is_empty(), "nobody waits for it");

    town.revive(4);
    town.run(Duration::from_secs(2));
    assert_eq!(town.leader(), leader, "no election tells it");
    assert_eq!(town.nodes[&4].status(town.now).part, Part::Outside);
    let query = Query::Get("k".into());
    let answer = town.ask(4, RequestBody::Read { query, consistency: Consistency::Linearizable });
    assert_matches!(answer, Ok(Answer::Value { found: None, .. }));
}

const STALE: Consistency = Consistency::Stale;

/// A client outside of the cluster.
const CLIENT: NodeId = NodeId(99);

#[test]
fn c6_a_false_master_is_believed_by_nobody_who_is_led_and_elsewhere_only_while_it_speaks() {
    let mut town = Town::founded(3);
    town.start(4, 7404, vec!["host1:7400".into()]);
    town.run(Duration::from_secs(1));
    let leader = town.leader();
    let mut others = (1..=3).filter(|node| *node != leader);
    let (liar, voter) = (others.next().unwrap(), others.next().unwrap());
    let leads =
        |epoch| Input::Founding { from: NodeId(liar), message: founding::Message::Leads { epoch: Epoch(epoch) } };
    for node in [voter, 4] {
        town.step(node, leads(u64::MAX));
        assert_eq!(town.nodes[&node].status(town.now).leader, Some(NodeId(leader)), "nobody lives to see that epoch");
        town.step(node, leads(99));
    }
    let heeded = |town: &Town, node| town.nodes[&node].status(town.now).leader;
    assert_eq!(heeded(&town, voter), Some(NodeId(leader)));
    assert_eq!(heeded(&town, 4), Some(NodeId(liar)));
    town.run(Duration::from_secs(5));
    assert_eq!(heeded(&town, 4), Some(NodeId(leader)));
}

#[test]
fn r22_a_log_without_room_refuses_clients_and_still_carries_what_keeps_nodes_alive() {
    let mut town = Town::founded(3);
    let leader = town.leader();
    let put = |town: &mut Town| town.writing(leader, Operation::Put(tenure_state::Put::new("k", vec![7; 1 << 20])));
    put(&mut town);
    // From here on, no node answers the leader, and no time passes. So nothing is committed, and the leader keeps its
    // role.
    town.dead.extend((1..=3).filter(|node| *node != leader));
    let refused = |town: &mut Town| {
        let body = put(town);
        town.begin_to_ask(leader, body);
        town.responses.pop().map(|response| response.result)
    };
    let first = (0..64).find_map(|_| refused(&mut town)).expect("there is an end to it");
    assert_eq!(first, Err(Denied::Busy));
    let replica = town.nodes.get_mut(&leader).expect("it leads");
    let epoch = replica.consensus().epoch();
    for round in 0..4 {
        let before = replica.consensus().last().index;
        let commands = vec![Command::Renew { sessions: Vec::from_iter(town.session) }];
        let mut effects = Effects::new();
        replica.step(town.now, Input::Propose { epoch, commands }, &mut effects);
        assert_eq!(replica.consensus().last().index, before.next(), "renewal {round} is an entry at once");
        assert!(effects.local.is_empty(), "nothing of the master's was dropped: {effects:?}");
        for batch in effects.persist {
            replica.step(town.now, Input::Persisted { seq: batch.seq }, &mut Effects::new());
        }
    }
}
