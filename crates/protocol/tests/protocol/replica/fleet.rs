//! A cluster of replicas whose disks and links answer immediately.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::net::SocketAddr;
use std::time::Duration;

use tenure_protocol::client::{Denied, Origin, Request, RequestBody, Response};
use tenure_protocol::durable::{Ballot, Durable, Genesis, Persist};
use tenure_protocol::effects::{Effects, Event, LocalInput, OutgoingMessage};
use tenure_protocol::image::ImageWork;
use tenure_protocol::master;
use tenure_protocol::message::Body;
use tenure_protocol::profile::Profile;
use tenure_protocol::replica::{Compaction, Config, Input, REPLACE_AFTER, Replica};
use tenure_protocol::types::{ClusterId, Incarnation, Nanos, NodeId, Seq, SessionId};
use tenure_protocol::version::{Build, Version};
use tenure_state::{Answer, Command, MasterCommand, Offer, Operation};

/// Three voters and the nodes that join them, each with a build of its own.
#[derive(Clone)]
pub(super) struct Fleet {
    pub(super) now: Nanos,
    pub(super) nodes: BTreeMap<u64, Replica>,
    pub(super) disks: BTreeMap<u64, Durable>,
    pub(super) builds: BTreeMap<u64, Version>,
    /// Nodes whose messages are lost, although their links seem to be up.
    pub(super) unheard: BTreeSet<u64>,
    wires: VecDeque<(u64, u64, Body)>,
    /// The number of messages that are still delivered. All later ones are lost.
    pub(super) messages_left: u64,
    pub(super) responses: Vec<Response>,
    /// The fatal errors of the nodes that have stopped.
    pub(super) stopped: BTreeMap<u64, String>,
    /// The version that each node has told its store.
    pub(super) stored: BTreeMap<u64, Version>,
    pub(super) client: SessionId,
    pub(super) asked: u64,
}

impl Fleet {
    /// Returns the disks of three voters that have accepted a genesis. No node runs.
    pub(super) fn founded() -> Self {
        let mut fleet = Self {
            now: Nanos(1),
            nodes: BTreeMap::new(),
            disks: BTreeMap::new(),
            builds: BTreeMap::new(),
            unheard: BTreeSet::new(),
            wires: VecDeque::new(),
            messages_left: u64::MAX,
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
        }
        fleet
    }

    /// Starts three voters with the newest build in a cluster at the floor, but opens no sessions for them. So the
    /// cluster stays there. Returns their numbers too, with the leader first.
    pub(super) fn new() -> (Self, [u64; 3]) {
        let mut fleet = Self::founded();
        for speaks in [Version::FLOOR, Version::NEWEST] {
            (1..=3).for_each(|node| fleet.start(node, speaks));
            fleet.pass(5_000);
        }
        let Ok(Answer::Registered(client)) = fleet.ask(RequestBody::Register { ttl: HOUR }) else {
            panic!("no session")
        };
        fleet.client = client;
        let leader = fleet.leader();
        let others: Vec<u64> = (1..=3).filter(|node| *node != leader).collect();
        (fleet, [leader, others[0], others[1]])
    }

    /// Does the same and opens the sessions. The version rises as soon as time passes.
    pub(super) fn complete() -> (Self, [u64; 3]) {
        let (mut fleet, nodes) = Self::new();
        nodes.into_iter().for_each(|node| fleet.open(node));
        (fleet, nodes)
    }

    /// Starts a process of this node with another build, on the data of its last process.
    pub(super) fn start(&mut self, node: u64, speaks: Version) {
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
            speaks,
        };
        let replica = Replica::new(config, disk.clone(), self.now);
        self.nodes.insert(node, replica);
        self.builds.insert(node, speaks);
        self.link(node);
    }

    /// Ends the process of a node. The others notice it unless its messages are lost.
    pub(super) fn stop(&mut self, node: u64) {
        self.nodes.remove(&node);
        if !self.unheard.contains(&node) {
            self.unlink(node);
        }
    }

    pub(super) fn unlink(&mut self, node: u64) {
        for other in self.others(node) {
            self.step(other, Input::LinkDown { node: NodeId(node) });
            self.step(node, Input::LinkDown { node: NodeId(other) });
        }
    }

    /// Connects a node with all others.
    pub(super) fn link(&mut self, node: u64) {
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

    /// Lets the master open a session for the present process of a node.
    pub(super) fn open(&mut self, node: u64) {
        let (leader, speaks) = (self.leader(), self.builds[&node]);
        let mut offer = Offer { label: format!("n{node}"), slots: 1, ..Offer::default() };
        let build = Build { speaks, release: "test".into() };
        offer.labels.insert(Build::LABEL.into(), build.to_label());
        let (node, incarnation) = (NodeId(node), self.disks[&node].incarnation);
        let open = MasterCommand::OpenNode { node, incarnation, offer: offer.into(), ttl: HOUR };
        let epoch = self.nodes[&leader].consensus().epoch();
        self.step(leader, Input::Propose { epoch, commands: vec![Command::Master(open)] });
    }

    pub(super) fn pass(&mut self, millis: u64) {
        let end = self.now + Duration::from_millis(millis);
        while self.now < end {
            self.now = self.now + Duration::from_millis(10);
            for node in self.nodes.keys().copied().collect::<Vec<_>>() {
                self.step(node, Input::Tick);
            }
        }
    }

    pub(super) fn step(&mut self, node: u64, input: Input) {
        self.handle(node, input);
        while let Some((from, to, body)) = self.wires.pop_front() {
            let Some(left) = self.messages_left.checked_sub(1) else { continue };
            self.messages_left = left;
            let from_id = NodeId(from);
            match body {
                Body::Response(response) if to == CLIENT.0 => self.responses.push(response),
                _ if self.unheard.contains(&from) || self.unheard.contains(&to) => {}
                Body::Consensus(message) => self.handle(to, Input::Consensus { from: from_id, message }),
                Body::Founding(message) => self.handle(to, Input::Founding { from: from_id, message }),
                Body::Leads(span) => self.handle(to, Input::Leads { from: from_id, span }),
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

    pub(super) fn leader(&self) -> u64 {
        let leads = |node: &&u64| self.nodes[node].consensus().is_at_work();
        *self.nodes.keys().find(leads).expect("one node leads")
    }

    /// Sends a request to the leader and returns its response.
    pub(super) fn ask(&mut self, body: RequestBody) -> Result<Answer, Denied> {
        self.ask_at(self.leader(), body)
    }

    /// Sends a request to this node and returns its response.
    pub(super) fn ask_at(&mut self, node: u64, body: RequestBody) -> Result<Answer, Denied> {
        self.asked += 1;
        let origin = Origin { node: CLIENT, number: self.asked, turn: 1 };
        self.step(node, Input::Request { from: CLIENT, request: Request { origin, forwarded: false, body } });
        self.responses.pop().expect("it is answered at once").result
    }

    pub(super) fn write(&mut self, operation: Operation) -> Answer {
        self.write_as(Seq(self.asked), operation)
    }

    /// Sends a write with this sequence number, which may be another copy of an earlier write.
    pub(super) fn write_as(&mut self, seq: Seq, operation: Operation) -> Answer {
        let body = RequestBody::Write { session: self.client, seq, first_incomplete: seq, operation };
        self.ask(body).expect("a leader answers")
    }

    /// Returns the version of the cluster.
    pub(super) fn version(&self) -> Version {
        self.nodes[&self.leader()].state().version()
    }
}

/// A client outside of the cluster.
pub(super) const CLIENT: NodeId = NodeId(99);
pub(super) const HOUR: Duration = Duration::from_hours(1);
