//! Tests of upgrades, with replicas whose disks and links answer immediately.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::net::SocketAddr;
use std::time::Duration;

use protocol::client::{Denied, Origin, Request, RequestBody, Response};
use protocol::durable::{Ballot, Durable, Genesis, Persist};
use protocol::effects::{Effects, Event, LocalInput, OutgoingMessage};
use protocol::image::ImageWork;
use protocol::message::Body;
use protocol::profile::Profile;
use protocol::replica::inspection::needed_version;
use protocol::replica::{Compaction, Config, Input, REPLACE_AFTER, Replica};
use protocol::state::{
    Answer, Command, MasterCommand, Offer, Operation, Outside, Program, Refused, RosterChange, TaskSpec,
};
use protocol::types::{ClusterId, Incarnation, Nanos, NodeId, Seq, SessionId};
use protocol::version::{Build, Version};
use protocol::{master, wire};

/// Three voters and the nodes that join them, each with a build of its own.
#[derive(Clone)]
struct Fleet {
    now: Nanos,
    nodes: BTreeMap<u64, Replica>,
    disks: BTreeMap<u64, Durable>,
    builds: BTreeMap<u64, Version>,
    /// Nodes whose messages are lost, although their links seem to be up.
    unheard: BTreeSet<u64>,
    wires: VecDeque<(u64, u64, Body)>,
    responses: Vec<Response>,
    /// The fatal errors of the nodes that have stopped.
    stopped: BTreeMap<u64, String>,
    /// The version that each node has told its store.
    stored: BTreeMap<u64, Version>,
    client: SessionId,
    asked: u64,
}

impl Fleet {
    /// Starts three voters with builds that speak version 2, but opens no sessions for them. So the cluster stays at
    /// version 1. Returns their numbers too, with the leader first.
    fn new() -> (Self, [u64; 3]) {
        let mut fleet = Self {
            now: Nanos(1),
            nodes: BTreeMap::new(),
            disks: BTreeMap::new(),
            builds: BTreeMap::new(),
            unheard: BTreeSet::new(),
            wires: VecDeque::new(),
            responses: Vec::new(),
            stopped: BTreeMap::new(),
            stored: BTreeMap::new(),
            client: SessionId(0),
            asked: 0,
        };
        for node in 1..=3 {
            let mut disk = Durable::fresh(NodeId(node), Incarnation(0));
            let voters = [1, 2, 3].map(NodeId).to_vec();
            let genesis = Genesis { cluster: ClusterId(7), ballot: Ballot::default(), voters, target: 3 };
            disk.apply(&Persist { genesis: Some(genesis), ..Persist::default() });
            fleet.disks.insert(node, disk);
            fleet.start(node, 2);
        }
        fleet.pass(5_000);
        let Ok(Answer::Registered(client)) = fleet.ask(RequestBody::Register { ttl: HOUR }) else {
            panic!("no session")
        };
        fleet.client = client;
        let leader = fleet.leader();
        let others: Vec<u64> = (1..=3).filter(|node| *node != leader).collect();
        (fleet, [leader, others[0], others[1]])
    }

    /// Does the same and opens the sessions. The version rises as soon as time passes.
    fn complete() -> (Self, [u64; 3]) {
        let (mut fleet, nodes) = Self::new();
        nodes.into_iter().for_each(|node| fleet.open(node));
        (fleet, nodes)
    }

    /// Starts a process of this node with another build, on the data of its last process.
    fn start(&mut self, node: u64, speaks: u16) {
        self.stop(node);
        let disk = self.disks.entry(node).or_insert_with(|| Durable::fresh(NodeId(node), Incarnation(0)));
        disk.incarnation = Incarnation(disk.incarnation.0 + 1);
        let config = Config {
            node: NodeId(node),
            profile: Profile::LAN,
            name: "fleet".into(),
            join: (1..=3).map(|node| format!("host{node}:7400")).collect(),
            voters: None,
            seed: node,
            cluster: ClusterId(7),
            replace_after: REPLACE_AFTER,
            is_ephemeral: false,
            compaction: Compaction { entries: 20, bytes: 1 << 30, trailing: 0 },
            speaks: Version(speaks),
        };
        let replica = Replica::new(config, disk.clone(), self.now);
        self.nodes.insert(node, replica);
        self.builds.insert(node, Version(speaks));
        self.link(node);
    }

    /// Ends the process of a node. The others notice it unless its messages are lost.
    fn stop(&mut self, node: u64) {
        self.nodes.remove(&node);
        if !self.unheard.contains(&node) {
            self.unlink(node);
        }
    }

    fn unlink(&mut self, node: u64) {
        for other in self.others(node) {
            self.step(other, Input::LinkDown { node: NodeId(node) });
            self.step(node, Input::LinkDown { node: NodeId(other) });
        }
    }

    /// Connects a node with all others.
    fn link(&mut self, node: u64) {
        for other in self.others(node) {
            for (at, peer) in [(node, other), (other, node)] {
                let (peer_id, incarnation) = (NodeId(peer), self.disks[&peer].incarnation);
                let address = SocketAddr::from(([127, 0, 0, 1], 7400 + u16::try_from(peer).unwrap()));
                let (name, is_alive, is_ephemeral) = (peer, true, false);
                self.step(
                    at,
                    Input::Member { node: peer_id, address, name, is_alive, is_ephemeral, is_observer: false },
                );
                self.step(at, Input::LinkUp { node: peer_id, incarnation });
            }
        }
    }

    /// Returns the running nodes that this one can reach.
    fn others(&self, node: u64) -> Vec<u64> {
        let is_reached = |other: &u64| *other != node && !self.unheard.contains(other) && !self.unheard.contains(&node);
        self.nodes.keys().copied().filter(is_reached).collect()
    }

    /// Lets the master open a session for the present process of a node. It announces its build as release 0.1.0 or
    /// this one does.
    fn open(&mut self, node: u64) {
        let (leader, speaks) = (self.leader(), self.builds[&node]);
        let mut offer = Offer { label: format!("n{node}"), slots: 1, ..Offer::default() };
        if speaks > Version::FIRST {
            let build = Build { speaks, release: "test".into() };
            offer.labels.insert(Build::LABEL.into(), build.to_label());
        }
        let (node, incarnation) = (NodeId(node), self.disks[&node].incarnation);
        let open = MasterCommand::OpenNode { node, incarnation, offer: offer.into(), ttl: HOUR };
        let epoch = self.nodes[&leader].consensus().epoch();
        self.step(leader, Input::Propose { epoch, commands: vec![Command::Master(open)] });
    }

    fn pass(&mut self, millis: u64) {
        let end = self.now + Duration::from_millis(millis);
        while self.now < end {
            self.now = self.now + Duration::from_millis(10);
            for node in self.nodes.keys().copied().collect::<Vec<_>>() {
                self.step(node, Input::Tick);
            }
        }
    }

    fn step(&mut self, node: u64, input: Input) {
        self.handle(node, input);
        while let Some((from, to, body)) = self.wires.pop_front() {
            let from_id = NodeId(from);
            match body {
                Body::Response(response) if to == CLIENT.0 => self.responses.push(response),
                _ if self.unheard.contains(&from) || self.unheard.contains(&to) => {}
                Body::Consensus(message) => self.handle(to, Input::Consensus { from: from_id, message }),
                Body::Founding(message) => self.handle(to, Input::Founding { from: from_id, message }),
                Body::Image(message) => self.handle(to, Input::Image { from: from_id, message }),
                _ => {}
            }
        }
    }

    fn handle(&mut self, node: u64, input: Input) {
        let mut inputs = VecDeque::from([input]);
        while let Some(input) = inputs.pop_front() {
            let (Some(replica), Some(disk)) = (self.nodes.get_mut(&node), self.disks.get_mut(&node)) else { return };
            let mut effects = Effects::new();
            replica.step(self.now, input, &mut effects);
            for batch in &effects.persist {
                disk.apply(batch);
                inputs.push_back(Input::Persisted { seq: batch.seq });
            }
            for work in effects.images {
                if let ImageWork::Version(version) = work {
                    self.stored.insert(node, version);
                }
                inputs.extend(disk.perform(work).map(Input::ImageDone));
            }
            inputs.extend(effects.local.into_iter().filter_map(|local| match local {
                LocalInput::Replica(input) => Some(input),
                LocalInput::Master(master::Input::Surrender { epoch }) => Some(Input::Surrendered { epoch }),
                // No worker has room.
                LocalInput::Master(master::Input::Submitting { epoch, .. }) => {
                    Some(Input::Placed { epoch, commands: Vec::new() })
                }
                _ => None,
            }));
            self.wires.extend(effects.send.into_iter().map(|OutgoingMessage { to, body, .. }| (node, to.0, body)));
            for event in effects.publish {
                if let Event::Fatal(why) = event {
                    self.stopped.insert(node, why);
                    return self.stop(node);
                }
            }
        }
    }

    fn leader(&self) -> u64 {
        let leads = |node: &&u64| self.nodes[node].consensus().is_at_work();
        *self.nodes.keys().find(leads).expect("one node leads")
    }

    /// Sends a request to the leader and returns its response.
    fn ask(&mut self, body: RequestBody) -> Result<Answer, Denied> {
        self.asked += 1;
        let origin = Origin { node: CLIENT, number: self.asked, turn: 1 };
        let leader = self.leader();
        self.step(leader, Input::Request { from: CLIENT, request: Request { origin, forwarded: false, body } });
        self.responses.pop().expect("it is answered at once").result
    }

    fn write(&mut self, operation: Operation) -> Answer {
        self.write_as(Seq(self.asked), operation)
    }

    /// Sends a write with this sequence number, which may be another copy of an earlier write.
    fn write_as(&mut self, seq: Seq, operation: Operation) -> Answer {
        let body = RequestBody::Write { session: self.client, seq, first_incomplete: seq, operation };
        self.ask(body).expect("a leader answers")
    }

    /// Returns the version of the cluster.
    fn version(&self) -> Version {
        self.nodes[&self.leader()].state().version()
    }
}

#[test]
fn v1_the_version_rises_when_all_nodes_speak_it_and_not_before() {
    let (mut fleet, [leader, x, y]) = Fleet::new();
    fleet.start(y, 1);
    [leader, x, y].into_iter().for_each(|node| fleet.open(node));
    fleet.pass(5_000);
    assert_eq!((fleet.version(), fleet.stored.len()), (Version(1), 0));
    fleet.start(y, 2);
    fleet.open(y);
    fleet.pass(5_000);
    for node in [leader, x, y] {
        assert_eq!((fleet.nodes[&node].state().version(), fleet.stored[&node]), (Version(2), Version(2)));
    }
    // Nodes that skip a release pass through its version.
    for node in [x, y, leader] {
        assert_eq!(fleet.version(), Version(2));
        fleet.start(node, 4);
        fleet.pass(3_000);
        fleet.open(node);
    }
    fleet.pass(5_000);
    assert_eq!(fleet.version(), Version(4));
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
                fleet.start(voter, 2);
            },
            Fleet::open,
        ),
        (
            "a voter that got an older build while its link seemed to be up",
            |fleet, voter| {
                fleet.open(voter);
                fleet.unheard.insert(voter);
                fleet.start(voter, 1);
            },
            |fleet, voter| {
                fleet.unheard.remove(&voter);
                fleet.start(voter, 2);
                fleet.open(voter);
            },
        ),
        (
            "an old worker without a place in the log",
            |fleet, voter| {
                fleet.open(voter);
                fleet.start(4, 1);
                fleet.open(4);
            },
            |fleet, _| {
                fleet.start(4, 2);
                fleet.open(4);
            },
        ),
        (
            "a worker that has just got an older build",
            |fleet, voter| {
                fleet.open(voter);
                fleet.start(4, 2);
                fleet.open(4);
                fleet.start(4, 1);
            },
            |fleet, _| {
                fleet.start(4, 2);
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
        assert_eq!(fleet.version(), Version(1), "{blocker}");
        end(&mut fleet, voter);
        fleet.pass(5_000);
        assert_eq!((fleet.version(), fleet.stopped), (Version(2), BTreeMap::new()), "{blocker}");
    }
}

#[test]
fn v1_an_old_node_without_a_session_blocks_the_rise_while_it_has_an_outside_worker() {
    let (mut fleet, voters) = Fleet::new();
    let upgrade = |fleet: &mut Fleet, nodes: &[u64], speaks: u16| {
        for &node in nodes {
            fleet.start(node, speaks);
            fleet.pass(3_000);
            fleet.open(node);
        }
        fleet.pass(5_000);
        fleet.version()
    };
    assert_eq!(upgrade(&mut fleet, &voters, 7), Version::V7);
    let outside = Box::new(Outside { via: NodeId(4), program: Program::default() });
    let (worker, moves, leader) = (NodeId(77), Incarnation(0), fleet.leader());
    let open = MasterCommand::OpenOutside { worker, moves, offer: Box::default(), ttl: HOUR, outside };
    let epoch = fleet.nodes[&leader].consensus().epoch();
    fleet.step(leader, Input::Propose { epoch, commands: vec![Command::Master(open)] });
    assert_eq!(upgrade(&mut fleet, &voters, 8), Version::V7);
    assert_eq!(upgrade(&mut fleet, &[4], 8), Version::V8);
}

#[test]
fn v1_a_new_leader_continues_with_the_version_that_the_last_one_has_proposed() {
    let (mut fleet, [leader, x, y]) = Fleet::complete();
    let mut before = fleet.clone();
    while needed_version(&fleet.nodes[&leader]) == Version(1) {
        before = fleet.clone();
        fleet.pass(10);
    }
    // This time, the others do not hear the proposal.
    fleet = before;
    fleet.unheard.insert(leader);
    fleet.pass(10);
    let proposer = &fleet.nodes[&leader];
    assert_eq!((needed_version(proposer), proposer.state().version()), (Version(2), Version(1)));
    fleet.stop(leader);
    fleet.unheard.clear();
    fleet.unlink(leader);
    fleet.pass(5_000);
    assert!([x, y].contains(&fleet.leader()));
    assert_eq!(fleet.version(), Version(1), "the last leader may have an older build when it returns");
    fleet.start(leader, 2);
    fleet.open(leader);
    fleet.pass(5_000);
    assert_eq!(fleet.version(), Version(2));
}

#[test]
fn v3_a_node_that_speaks_less_gets_no_session_and_no_place_in_the_log_after_the_rise() {
    for (is_risen, builds, is_admitted) in
        [(false, &[1][..], true), (true, &[1], false), (true, &[2], true), (true, &[2, 1], false)]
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
        assert_eq!(state.version(), if is_risen { Version(2) } else { Version(1) });
        let has_session = state.session_run(NodeId(4)) == Some(fleet.disks[&4].incarnation);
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
        fleet.start(y, 1);
        fleet.pass(5_000);
        let why = "the cluster has version 2, and this build speaks only up to 1: start a newer build";
        assert_eq!(fleet.stopped, BTreeMap::from([(y, why.to_owned())]), "{place}");
        fleet.start(y, 2);
        fleet.pass(5_000);
        assert_eq!(fleet.nodes[&y].state(), fleet.nodes[&leader].state(), "{place}: the newer build continues");
    }
}

/// Returns a submission that is too large for version 1, but not for version 2.
fn large_submission() -> Operation {
    let task = |number| TaskSpec {
        once_key: Some(format!("{number:0200}")),
        ..TaskSpec::new("resize", vec![7; wire::MAX_VALUE / 1_000])
    };
    Operation::Submit((0..1_000).map(task).collect())
}

#[test]
fn v2_a_command_that_the_first_release_cannot_read_waits_for_version_2() {
    let (mut fleet, [leader, x, y]) = Fleet::new();
    let large = large_submission();
    let answer = fleet.write(large.clone());
    let first = (wire::MAX_VALUE + 64 * 1024) as u64;
    assert!(matches!(answer, Answer::Refused(Refused::TooLarge { limit, .. }) if limit == first), "{answer:?}");
    [leader, x, y].into_iter().for_each(|node| fleet.open(node));
    fleet.pass(5_000);
    let answer = fleet.write(large);
    assert!(matches!(answer, Answer::Submitted(_)), "{answer:?}");
}

#[test]
fn v5_a_delayed_copy_of_a_write_that_was_too_new_is_refused_after_the_upgrade() {
    for (operation, reason) in [(Operation::ForgetTasks(Vec::new()), "this needs 3"), (large_submission(), "TooLarge")]
    {
        let (mut fleet, voters) = Fleet::new();
        let seq = Seq(fleet.asked);
        let answer = fleet.write_as(seq, operation.clone());
        assert!(format!("{answer:?}").contains(reason), "{answer:?}");
        for node in voters {
            fleet.start(node, 3);
            fleet.pass(3_000);
            fleet.open(node);
        }
        fleet.pass(5_000);
        assert_eq!(fleet.version(), Version(3));

        let answer = fleet.write_as(seq, operation.clone());
        assert!(matches!(&answer, Answer::Refused(Refused::Invalid(why)) if why.contains("has risen")), "{answer:?}");
        let answer = fleet.write(operation);
        assert!(!matches!(answer, Answer::Refused(_)), "a new write is executed: {answer:?}");
    }
}

/// A client outside of the cluster.
const CLIENT: NodeId = NodeId(99);
const HOUR: Duration = Duration::from_secs(3600);
