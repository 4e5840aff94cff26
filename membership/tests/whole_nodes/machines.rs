//! The state machines of one node, with a disk that syncs once per round.

use std::collections::VecDeque;
use std::time::Duration;

use tenure_protocol::durable::Durable;
use tenure_protocol::effects::{Effects, Event, LocalInput, OutgoingMessage};
use tenure_protocol::gate::DiskGate;
use tenure_protocol::master::Mastership;
use tenure_protocol::replica::{Compaction, Replica};
use tenure_protocol::version::{Build, Version};
use tenure_protocol::worker::Workers;
use tenure_protocol::{ClusterId, Incarnation, Nanos, NodeId, Profile, UnixTime, client, master, replica, worker};
use tenure_state::WorkerOffer;

use crate::network::join_list;

pub struct Machines {
    pub replica: Replica,
    mastership: Mastership,
    workers: Workers,
    client: client::Client,
    gate: DiskGate,
    disk: Durable,
    /// The responses that the disk gives in the next round.
    from_disk: Vec<replica::Input>,
    pub inputs: VecDeque<LocalInput>,
    pub sends: Vec<OutgoingMessage>,
    pub events: Vec<Event>,
}

impl Machines {
    /// Creates the machines of a node that may vote and has no slots, or of a worker with one slot that never votes.
    pub fn new(node: NodeId, may_vote: bool, seed: u64, now: Nanos) -> Self {
        let (profile, disk) = (Profile::LAN, Durable::fresh(node, INCARNATION));
        let config = replica::Config {
            node,
            profile,
            name: "fleet".into(),
            join: join_list().map(|address| address.to_string()).collect(),
            voters: None,
            seed,
            cluster: ClusterId(seed.into()),
            replace_after: Duration::from_secs(10),
            is_ephemeral: !may_vote,
            compaction: Compaction::default(),
            speaks: Version::NEWEST,
        };
        let mut replica = Replica::new(config, disk.clone(), now);
        if !may_vote {
            replica.never_vote();
        }
        let offer = WorkerOffer {
            label: node.to_string(),
            slots: u32::from(!may_vote),
            kinds: (0..KINDS).map(kind).collect(),
            build: Some(Build { speaks: Version::NEWEST, release: "simulated".into() }),
            never_votes: !may_vote,
            ..WorkerOffer::default()
        };
        let (ttl, timeout) = (profile.session * 10, profile.election_timeout * 2);
        Self {
            replica,
            mastership: Mastership::new(node, profile),
            workers: Workers::new(
                worker::Config { node, incarnation: INCARNATION, offer, gpu_ids: Vec::new(), profile },
                now,
            ),
            client: client::Client::new(client::Config {
                node,
                local_replica: true,
                ttl,
                timeout,
                first_number: 1,
                now,
            }),
            gate: DiskGate::default(),
            disk,
            from_disk: vec![replica::Input::Tick],
            inputs: VecDeque::new(),
            sends: Vec::new(),
            events: Vec::new(),
        }
    }

    pub fn next_deadline(&self) -> Nanos {
        let has_input = !self.from_disk.is_empty() || !self.inputs.is_empty();
        if has_input { Nanos(0) } else { self.ticks().iter().fold(Nanos::NEVER, |first, (at, _)| first.min(*at)) }
    }

    /// Adds the responses of the disk and the ticks that are due to the inputs.
    pub fn begin_round(&mut self, now: Nanos) {
        self.replica.set_date(UnixTime(FIRST_DATE_MS + now.0 / 1_000_000));
        self.inputs.extend(self.from_disk.drain(..).map(LocalInput::Replica));
        self.inputs.extend(self.ticks().into_iter().filter(|(at, _)| *at <= now).map(|(_, tick)| tick));
    }

    /// Handles all inputs, also those that the machines give each other.
    pub fn run(&mut self, now: Nanos) {
        while let Some(input) = self.inputs.pop_front() {
            if let LocalInput::Replica(replica::Input::Persisted { seq }) = input {
                self.sends.extend(self.gate.open(seq));
            }
            let mut effects = Effects::new();
            match input {
                LocalInput::Replica(input) => self.replica.step(now, input, &mut effects),
                LocalInput::Master(input) => self.mastership.step(now, input, &mut effects),
                LocalInput::Worker(input) => self.workers.step(now, input, &mut effects),
                LocalInput::Client(input) => self.client.step(now, input, &mut effects),
            }
            self.carry_out(effects);
        }
    }

    fn carry_out(&mut self, effects: Effects) {
        for batch in effects.persist {
            self.disk.apply(&batch);
            self.from_disk.push(replica::Input::Persisted { seq: batch.seq });
        }
        let done = effects.images.into_iter().filter_map(|work| self.disk.perform(work));
        self.from_disk.extend(done.map(replica::Input::ImageDone));
        self.sends.extend(effects.send.into_iter().filter_map(|outgoing| self.gate.pass(outgoing)));
        self.inputs.extend(effects.local);
        self.events.extend(effects.publish);
    }

    fn ticks(&self) -> [(Nanos, LocalInput); 4] {
        [
            (self.replica.next_deadline(), LocalInput::Replica(replica::Input::Tick)),
            (self.mastership.next_deadline(), LocalInput::Master(master::Input::Tick)),
            (self.workers.next_deadline(), LocalInput::Worker(worker::Input::Tick)),
            (self.client.next_deadline(), LocalInput::Client(client::Input::Tick)),
        ]
    }
}

/// Returns one of the kinds of task that every worker offers.
pub fn kind(number: usize) -> String {
    format!("shop.orders.tasks.step_{}", number % KINDS)
}

/// No node restarts.
pub const INCARNATION: Incarnation = Incarnation(1);

const KINDS: usize = 20;

const FIRST_DATE_MS: u64 = 1_780_000_000_000;
