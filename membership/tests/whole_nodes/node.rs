//! One node. It connects gossip, the plan of links and the state machines, as the actors of a real node do.

use std::collections::{BTreeMap, BTreeSet};
use std::mem::take;

use tenure_membership::engine::{self, CheckedTags, Engine, InternPool, Setup};
use tenure_membership::{GossipTiming, LOG_TAG, Member, Tags, VOTER};
use tenure_protocol::effects::{Event, LocalInput, Part, Role};
use tenure_protocol::link_plan::LinkPlan;
use tenure_protocol::{Fence, Nanos, NodeId, TaskId, replica, route, worker};
use tenure_state::Outcome;

use crate::machines::{INCARNATION, Machines};
use crate::network::{Packet, Traffic, VOTERS, address_of, index_of, join_list, node_at};

pub struct Node {
    pub id: NodeId,
    pub gossip: Engine,
    pub machines: Machines,
    plan: LinkPlan,
    pub links: BTreeSet<NodeId>,
    /// Packets with their senders.
    pub inbox: Vec<(NodeId, Packet)>,
    /// Packets with their receivers.
    pub outbox: Vec<(NodeId, Packet)>,
    pub traffic: Traffic,
    /// The number of links that it has had.
    pub opened_links: usize,
    /// Its attempts. They run until the node leaves.
    pub running: BTreeMap<Fence, TaskId>,
    /// The members that it has declared dead in this round.
    pub declared_dead: Vec<NodeId>,
    pub is_leaving: bool,
    pub part: Part,
    redial_at: Nanos,
    wake_at: Nanos,
}

impl Node {
    pub fn new(id: NodeId, seed: u64, pool: &InternPool, now: Nanos) -> Self {
        let setup = Setup {
            node: id,
            incarnation: INCARNATION,
            cluster: "fleet".into(),
            addr: address_of(id),
            link: address_of(id),
            seeds: join_list().collect(),
            timing: GossipTiming::LAN,
            tags: tags(id, None),
            insecure: false,
            seed,
        };
        let mut plan = LinkPlan::default();
        plan.set_join_list(join_list());
        let mut node = Self {
            id,
            gossip: Engine::new(setup, now).with_pool(pool),
            machines: Machines::new(id, may_vote(id), seed, now),
            plan,
            links: BTreeSet::new(),
            inbox: Vec::new(),
            outbox: Vec::new(),
            traffic: Traffic::default(),
            opened_links: 0,
            running: BTreeMap::new(),
            declared_dead: Vec::new(),
            is_leaving: false,
            part: Part::Outside,
            redial_at: now,
            wake_at: now,
        };
        node.identify(id);
        node
    }

    /// Handles the packets that have arrived and the deadlines that have passed.
    pub fn run_round(&mut self, now: Nanos) {
        if self.inbox.is_empty() && now < self.wake_at {
            return;
        }
        for (from, packet) in take(&mut self.inbox) {
            self.traffic.count(&packet);
            self.receive(now, from, packet);
        }
        if self.gossip.next_deadline() <= now {
            self.step_gossip(now, engine::Input::Time);
        }
        self.run_machines(now);
        self.follow_plan(now);
        self.outbox.iter().for_each(|(_, packet)| self.traffic.count(packet));
        self.wake_at = self.redial_at.min(self.gossip.next_deadline()).min(self.machines.next_deadline());
    }

    pub fn tell(&mut self, input: LocalInput) {
        self.machines.inputs.push_back(input);
        self.wake_at = Nanos(0);
    }

    /// Begins a graceful shutdown, in which the attempts succeed.
    pub fn leave(&mut self) {
        self.is_leaving = true;
        self.tell(LocalInput::Worker(worker::Input::Drain));
        for fence in take(&mut self.running).into_keys() {
            let outcome = Outcome::Done { output: "done".into(), effects: Vec::new() };
            self.tell(LocalInput::Worker(worker::Input::Finished { fence, outcome }));
        }
    }

    fn receive(&mut self, now: Nanos, from: NodeId, packet: Packet) {
        match packet {
            Packet::Datagram(bytes) => {
                self.step_gossip(now, engine::Input::Datagram { from: address_of(from), bytes: &bytes });
            }
            Packet::Dial => {
                self.outbox.push((from, Packet::Accept));
                self.link_up(from);
            }
            Packet::Accept => self.link_up(from),
            Packet::Message(body) if self.links.contains(&from) => {
                self.tell(route::receive(from, INCARNATION, self.id, *body));
            }
            Packet::Message(_) => {}
            Packet::Close => self.link_down(from),
            Packet::Reset => {
                self.link_down(from);
                self.machines.inputs.extend(route::evidence(from, INCARNATION));
            }
        }
    }

    fn run_machines(&mut self, now: Nanos) {
        self.machines.begin_round(now);
        while !self.machines.inputs.is_empty() {
            self.machines.run(now);
            for outgoing in take(&mut self.machines.sends) {
                if outgoing.to == self.id {
                    self.tell(route::receive(self.id, INCARNATION, self.id, outgoing.body));
                } else if self.links.contains(&outgoing.to) {
                    self.outbox.push((outgoing.to, Packet::Message(Box::new(outgoing.body))));
                }
            }
            take(&mut self.machines.events).into_iter().for_each(|event| self.on_event(now, event));
        }
    }

    fn on_event(&mut self, now: Nanos, event: Event) {
        match event {
            Event::Founded(_) => self.set_part(now, self.part),
            Event::Part(part) => self.set_part(now, part),
            Event::Role { role: Role::Leader, epoch, .. } => {
                self.step_gossip(now, engine::Input::Master { epoch, node: self.id });
            }
            Event::Start(run) => {
                let attempt = run.grant.attempt;
                assert!(attempt.number <= 2, "D27 {attempt:?} has gone from one lost worker to another");
                self.running.insert(run.grant.fence, attempt.task);
            }
            Event::Drained => self.step_gossip(now, engine::Input::Leave),
            Event::Abort { .. } | Event::Completed { result: Err(_), .. } | Event::Fatal(_) | Event::Violation(_) => {
                panic!("node {} at {now:?}: {event:?}", index_of(self.id))
            }
            _ => {}
        }
    }

    fn set_part(&mut self, now: Nanos, part: Part) {
        self.part = part;
        self.plan.set_part(part);
        self.step_gossip(now, engine::Input::Tags(tags(self.id, Some(part))));
    }

    fn step_gossip(&mut self, now: Nanos, input: engine::Input<'_>) {
        use tenure_membership::ViewEvent::{Failed, Forgotten, Joined, Left, Rejoined, Suspected, TagsChanged};

        let mut effects = engine::GossipEffects::default();
        self.gossip.step(now, input, &mut effects);
        self.outbox.extend(effects.sends.into_iter().map(|(to, bytes)| (node_at(to), Packet::Datagram(bytes))));
        for event in effects.events {
            match event {
                Joined(member) | Rejoined(member) | TagsChanged(member) | Left(member) => self.note_member(&member),
                Failed(member) => {
                    self.declared_dead.push(member.node);
                    self.note_member(&member);
                    self.link_down(member.node);
                }
                Suspected(node) => self.tell(LocalInput::Replica(replica::Input::Suspected { node })),
                Forgotten(node) => self.tell(LocalInput::Replica(replica::Input::Forgotten { node })),
                _ => {}
            }
        }
    }

    fn note_member(&mut self, member: &Member) {
        let (node, address, is_alive) = (member.node, member.link, member.state.is_active());
        if node == self.id {
            return;
        }
        if is_alive {
            self.plan.note_member(node, address, part_in(&member.tags));
        } else {
            self.plan.remove_member(node);
        }
        // The replica of a worker only counts the members, up to 1,024. To tell it all would double the memory of a
        // run.
        if may_vote(self.id) || index_of(node) <= 1_024 {
            let (name, is_ephemeral) = (node.0, !may_vote(node));
            let input = replica::Input::Member { node, address, name, is_alive, is_ephemeral, is_observer: false };
            self.tell(LocalInput::Replica(input));
        }
    }

    fn follow_plan(&mut self, now: Nanos) {
        let is_due = self.redial_at <= now;
        if is_due {
            self.redial_at = now + LinkPlan::ROUND;
            self.plan.next_round();
        }
        if self.plan.take_targets().is_some() || is_due {
            let targets = self.plan.targets().into_keys().map(node_at);
            let unlinked = targets.filter(|node| *node != self.id && !self.links.contains(node));
            self.outbox.extend(unlinked.map(|node| (node, Packet::Dial)));
        }
        for node in self.plan.take_needless() {
            self.outbox.push((node, Packet::Close));
            self.link_down(node);
        }
    }

    fn link_up(&mut self, node: NodeId) {
        if self.links.insert(node) {
            self.opened_links += 1;
            self.plan.link_up(node);
            self.identify(node);
            self.machines.inputs.extend(route::link_up(node, INCARNATION, true));
        }
    }

    fn link_down(&mut self, node: NodeId) {
        if self.links.remove(&node) {
            self.plan.link_down(node);
            self.machines.inputs.extend(route::link_down(node, INCARNATION, true));
        }
    }

    /// Tells the replica if this node is at an address of the join list.
    fn identify(&mut self, node: NodeId) {
        if index_of(node) < VOTERS {
            self.tell(LocalInput::Replica(replica::Input::Resolved { place: index_of(node), node }));
        }
    }
}

/// Returns true for the first voters and for one spare node.
pub fn may_vote(node: NodeId) -> bool {
    index_of(node) <= VOTERS
}

/// Returns the tags of a node. `part` is `None` until it is in a cluster.
fn tags(node: NodeId, part: Option<Part>) -> CheckedTags {
    let mut tags = Tags::from([("name".into(), node.to_string()), ("http".into(), address_of(node).to_string())]);
    tags.extend(part.map(|_| (CLUSTER_TAG.into(), "0".repeat(32))));
    match part {
        Some(Part::Voter) => tags.insert(LOG_TAG.into(), VOTER.into()),
        Some(Part::Learner) => tags.insert(LOG_TAG.into(), "learner".into()),
        Some(Part::Outside) | None => None,
    };
    tags.try_into().expect("the tags are short")
}

fn part_in(tags: &Tags) -> Option<Part> {
    tags.contains_key(CLUSTER_TAG).then(|| match tags.get(LOG_TAG) {
        Some(part) if part == VOTER => Part::Voter,
        Some(_) => Part::Learner,
        None => Part::Outside,
    })
}

const CLUSTER_TAG: &str = "cluster";
