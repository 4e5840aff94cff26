//! ZooKeeper's gateway on the simulated nodes, and the clients that speak its protocol.
//!
//! This file drives the gateways as a node does. Only runs with [`Options::zookeeper`] have them.
//!
//! # Invariants
//!
//! * The news of a step of the replica is in the feed before its messages leave. The gateway takes it before each
//!   input.
//! * The bytes of a connection keep their order. Cuts between nodes do not affect them.

mod client;
mod ideas;
mod record;
mod replies;
mod script;

use std::net::SocketAddr;

use bytes::Bytes;
use tenure_protocol::client::CallError;
use tenure_protocol::effects::Part;
use tenure_protocol::replica::TreeNews;
use tenure_protocol::version::Version;
use tenure_protocol::{Nanos, UnixTime};
use tenure_state::Answer;
use tenure_state::dice::Dice;
use tenure_zookeeper::{Config, ConnectionId, Effect, EnsembleView, Gateway, Input, Service};

pub use self::client::{Clients, ToClient};
pub use self::record::{PREFIX, TreeRecord};
use crate::options::{MS, Options, SECOND};
use crate::world::{Happening, World};

/// The gateway of one process, with its feed.
pub struct Server {
    gateway: Gateway,
    feed: Option<TreeNews>,
    /// The time of the next wake-up.
    wake: u64,
    /// The last time at which the node had a master.
    led_at: Option<u64>,
}

/// An event of a gateway.
pub enum ToServer {
    /// A client has connected.
    Opened(ConnectionId),
    /// Bytes arrive.
    Received(ConnectionId, Bytes),
    /// So many bytes have left the process.
    Sent(ConnectionId, usize),
    /// A client has closed its connection.
    Closed(ConnectionId),
    /// A call has ended.
    Answered(u64, Option<Answer>),
    /// The feed has a new tree.
    News,
    /// The deadline passes, if it is still this one.
    Wake(u64),
    /// The node looks at its place in the cluster.
    Look,
}

impl Options {
    /// Draws the settings of `seed` with ZooKeeper's clients. All builds have the tree, and no backlog takes its room.
    pub fn draw_with_zookeeper(seed: u64) -> Self {
        let drawn = Self::draw(seed);
        Self {
            zookeeper: Some(Dice(seed ^ 0x2181_2181_2181_2181).between(2, 5) as usize),
            speaks: Version::NEWEST,
            upgrade: 0,
            backlog: None,
            plans: 0,
            has_only_slow_disks: false,
            pace: drawn.pace.max(SECOND),
            faults: 50 * SECOND,
            end: 85 * SECOND,
            ..drawn
        }
    }
}

impl World {
    /// Starts the gateway of a node that has just started, if the run has gateways.
    pub fn start_gateway(&mut self, at: usize) {
        let Some(machines) = self.hosts[at].machines.as_mut().filter(|_| self.options.zookeeper.is_some()) else {
            return;
        };
        let Some(replica) = &mut machines.replica else { return };
        replica.follow_tree(false);
        let gateway = Gateway::new(Config::default());
        machines.server = Some(Box::new(Server { gateway, feed: None, wake: u64::MAX, led_at: None }));
        self.send_to_server(at, self.time + LOOK, ToServer::Look);
    }

    /// Moves the news of the last step of a replica to the feed of its gateway.
    pub fn feed_gateway(&mut self, at: usize, now: Nanos) {
        let Some(machines) = &mut self.hosts[at].machines else { return };
        let (Some(server), Some(replica)) = (&mut machines.server, &mut machines.replica) else { return };
        let news = replica.take_tree_news(now).expect("the tree is followed");
        replica.follow_tree(server.gateway.is_eager());
        let has_changed = news.tree.is_some();
        server.feed.get_or_insert_default().append(news);
        if has_changed {
            let due = self.time + self.thread_delay();
            self.send_to_server(at, due, ToServer::News);
        }
    }

    /// Takes the end of a call, and returns true, if the gateway or one of its clients has made it.
    pub fn complete_for_gateway(&mut self, at: usize, call: u64, result: &Result<Answer, CallError>) -> bool {
        if call & GATEWAY_CALL != 0 {
            let due = self.time + self.thread_delay();
            self.send_to_server(at, due, ToServer::Answered(call ^ GATEWAY_CALL, result.clone().ok()));
        } else if let (true, Ok(answer)) = (call & PLAIN_CALL != 0, result) {
            let verdict = self.record().judge_plain_read(ideas::SECRET, answer);
            self.judge(verdict);
        }
        call & (GATEWAY_CALL | PLAIN_CALL) != 0
    }

    /// Handles an event of a gateway.
    pub fn serve(&mut self, at: usize, what: ToServer) {
        let Some(server) = self.server(at) else { return };
        match what {
            ToServer::Opened(id) => {
                let password = u128::from(self.dice.any()).to_be_bytes();
                self.step_gateway(at, Input::Opened { id, peer: peer_of(id), password, subject: None });
            }
            ToServer::Received(id, bytes) => self.step_gateway(at, Input::Received(id, &bytes)),
            ToServer::Sent(id, bytes) => self.step_gateway(at, Input::Sent(id, bytes)),
            ToServer::Closed(id) => self.step_gateway(at, Input::Closed(id)),
            ToServer::Answered(call, answer) => self.step_gateway(at, Input::Answered(call, answer)),
            ToServer::News => self.step_gateway(at, Input::Tick),
            ToServer::Wake(due) if due == server.wake => {
                server.wake = u64::MAX;
                self.step_gateway(at, Input::Tick);
            }
            ToServer::Wake(_) => {}
            ToServer::Look => {
                let service = self.service(at);
                let host = &self.hosts[at];
                let version = host.replica().expect("a gateway runs on a node").status(host.local(self.time)).version;
                self.step_gateway(at, Input::Ensemble(EnsembleView { service, version, ..EnsembleView::default() }));
                self.send_to_server(at, self.time + LOOK, ToServer::Look);
            }
        }
    }

    /// Returns the requests that a node can serve. No guarantee may depend on it, so in runs with an even number of
    /// clients a node that has lost its master keeps its clients.
    fn service(&mut self, at: usize) -> Service {
        let (time, host) = (self.time, &self.hosts[at]);
        let status = host.replica().expect("a gateway runs on a node").status(host.local(time));
        let is_stubborn = self.zookeeper.len().is_multiple_of(2) && !self.is_calm;
        let server = self.server(at).expect("it has just looked");
        server.led_at = if status.master_fresh { Some(time) } else { server.led_at };
        match server.led_at {
            _ if status.part == Part::Outside || status.version < Version::FLOOR => Service::None,
            Some(led_at) if is_stubborn || time - led_at <= 2 * SECOND => Service::Full,
            _ => Service::ReadOnly,
        }
    }

    fn step_gateway(&mut self, at: usize, input: Input<'_>) {
        let (time, now) = (self.time, self.hosts[at].local(self.time));
        // The wall clocks of the nodes differ by up to an hour.
        let date = UnixTime(1_700_000_000_000 + now.0 / MS);
        let Some(server) = self.server(at) else { return };
        let mut effects = Vec::new();
        for input in server.feed.take().map(Input::News).into_iter().chain([input]) {
            server.gateway.step(now, date, input, &mut effects);
        }
        let deadline = server.gateway.next_deadline();
        let due = self.hosts[at].global(deadline).max(time + 1_000);
        if let Some(server) = self.server(at).filter(|server| due < server.wake) {
            server.wake = due;
            self.send_to_server(at, due, ToServer::Wake(due));
        }
        for effect in effects {
            self.tell(at, || format!("gateway -> {effect:?}"));
            match effect {
                Effect::Send(id, bytes) => {
                    self.send_to_server(at, time, ToServer::Sent(id, bytes.len()));
                    self.send_to_client(id, ToClient::Received { id, sent: time, bytes });
                }
                Effect::Close(id) => self.send_to_client(id, ToClient::Closed(id)),
                Effect::Call { call, work, timeout } => self.call(at, GATEWAY_CALL | call, work, timeout),
                Effect::Pause(_) | Effect::Resume(_) | Effect::Note(_) => {}
            }
        }
    }

    fn send_to_server(&mut self, at: usize, due: u64, what: ToServer) {
        self.queue.add(due, Happening::Server { at, run: self.hosts[at].run, what });
    }

    /// Draws the time that the thread of a gateway needs to notice an input from the same process.
    fn thread_delay(&mut self) -> u64 {
        let is_slow = self.options.slow_hop > 0 && self.dice.happens(self.options.slow_hop);
        self.dice.between(1_000, if is_slow { self.options.slow_hop_delay } else { 200_000 })
    }

    fn server(&mut self, at: usize) -> Option<&mut Server> {
        self.hosts[at].machines.as_mut()?.server.as_deref_mut()
    }

    fn record(&self) -> &TreeRecord {
        self.check.oracle.tree.as_ref().expect("a run with gateways has a record of the tree")
    }
}

/// Returns the address of a connection. The label of its `Connect` in the log has it, too.
fn peer_of(id: ConnectionId) -> SocketAddr {
    SocketAddr::from(((id.0 as u32).to_be_bytes(), 2181))
}

/// The bit in the numbers of the calls of a gateway.
const GATEWAY_CALL: u64 = 1 << 48;

/// The bit in the numbers of plain calls about the keys of the tree.
const PLAIN_CALL: u64 = 1 << 49;

/// The time between two looks of a node at its place in the cluster.
const LOOK: u64 = 200 * MS;
