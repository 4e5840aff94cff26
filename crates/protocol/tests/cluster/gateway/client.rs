//! ZooKeeper's clients: their connections and their sessions. They behave like the Java client.
//!
//! # Invariants
//!
//! * A client believes in its session for two thirds of the timeout after a reply was sent, by the slowest clock. The
//!   session must not expire in the log before that (K7). The delay of a reply does not count, because no server knows
//!   it.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use bytes::{Bytes, BytesMut};
use tenure_protocol::{Revision, SessionId};
use tenure_state::ClientEnd;
use tenure_zookeeper::ConnectionId;
use tenure_zookeeper::wire::{
    AUTH_XID, ConnectRequest, FRAME_MAX, PING_XID, Password, Request, Watches, Welcome, take_frame,
};

use super::ToServer;
use crate::checks::check::Verdict;
use crate::options::{MS, SECOND};
use crate::world::{Happening, Seen, World};

/// All clients.
#[derive(Default)]
pub struct Clients {
    /// The number of replies and events that were checked.
    pub frames: u64,
    /// The number of times that a client has taken the lock.
    pub locked: u64,
    pub(super) all: Vec<Client>,
    /// The last number of a connection or of a plain call.
    pub(super) last_number: u64,
    /// The time until which a client believes in each session.
    beliefs: BTreeMap<SessionId, u64>,
    /// The time at which each session has expired in the log.
    expiries: BTreeMap<SessionId, u64>,
}

/// One client.
#[derive(Default)]
pub(super) struct Client {
    /// Its name in a script. A client with a name only pings, unless the script tells it to do more.
    pub(super) name: Option<String>,
    /// True if it shows the password of [`USER`].
    pub(super) is_user: bool,
    pub(super) session: Option<Session>,
    pub(super) link: Option<Link>,
    /// The time until which it only pings. If it loses its connection, it opens no other one before.
    pub(super) quiet_until: u64,
    /// The session timeout, in nanoseconds.
    timeout: u64,
}

/// The session of a client, and everything that ends with it.
#[derive(Default)]
pub(super) struct Session {
    pub(super) id: SessionId,
    password: Password,
    /// The newest revision in a reply.
    pub(super) seen: Revision,
    /// The watches that fire once, by key, each with the revision at which it was set.
    pub(super) watches: BTreeMap<(String, Watch), Revision>,
    /// The name of the child with which it holds the lock.
    pub(super) holds: Option<String>,
    /// The children of the lock that it has begun to remove.
    pub(super) released: BTreeSet<String>,
    /// True if the client has asked to end the session. It takes no lock afterwards.
    pub(super) is_closing: bool,
}

/// The kind of a watch that fires once.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Watch {
    Data,
    Absent,
    Children,
}

/// A connection, as its client sees it.
pub(super) struct Link {
    pub(super) id: ConnectionId,
    pub(super) is_welcomed: bool,
    /// The requests without a reply, each with its number and the newest revision that any client knew before.
    pub(super) pending: VecDeque<(i32, Request, Revision)>,
    /// The number of writes with a reply.
    pub(super) writes: usize,
    /// The revision at which a recursive watch was set, and the number of its events.
    pub(super) recursive: Option<(Revision, usize)>,
    /// The node and its process.
    to: (usize, u64),
    last_xid: i32,
    received: BytesMut,
    /// The last times at which the client has received and sent bytes.
    heard: u64,
    spoke: u64,
    /// The arrival times of the last bytes at the server and at the client.
    up: u64,
    down: u64,
}

/// An event of a client.
pub enum ToClient {
    /// Bytes arrive that the server has sent at the time `sent`.
    Received { id: ConnectionId, sent: u64, bytes: Bytes },
    /// The server has closed a connection.
    Closed(ConnectionId),
    /// The client looks at its timers, and may make requests.
    Tick,
}

impl Clients {
    /// Returns the number of clients.
    pub fn len(&self) -> usize {
        self.all.len()
    }

    /// Returns true if the client of a session believes in it at this time.
    pub(super) fn believes(&self, session: SessionId, time: u64) -> bool {
        self.beliefs.get(&session).is_some_and(|until| *until > time)
    }
}

impl World {
    /// Starts the clients that make random requests.
    pub fn start_zookeeper_clients(&mut self) {
        for client in 0..self.options.zookeeper.unwrap_or(0) {
            let timeout = self.dice.pick(&[4, 4, 9]) * SECOND;
            self.add_zookeeper_client(None, client.is_multiple_of(2), timeout);
        }
    }

    /// Handles an event of a client.
    pub fn step_zookeeper_client(&mut self, client: usize, what: ToClient) {
        let current = self.zookeeper.all[client].link.as_ref().map(|link| link.id);
        match what {
            ToClient::Received { id, sent, bytes } if Some(id) == current => {
                let verdict = self.receive(client, sent, &bytes);
                self.judge(verdict.map_err(|why| format!("{why} (client {client}, {id:?})")));
            }
            ToClient::Closed(id) if Some(id) == current => self.lose_link(client),
            ToClient::Received { .. } | ToClient::Closed(_) => {}
            ToClient::Tick => self.tick_client(client),
        }
    }

    /// Checks a session that has ended in the log (K7).
    pub fn note_end_for_zookeeper(&mut self, session: SessionId, cause: ClientEnd) -> Verdict {
        let has_it = |client: &Client| client.session.as_ref().is_some_and(|own| own.id == session);
        if let Some(client) = self.zookeeper.all.iter().position(has_it) {
            self.say(client, || format!("the session ends in the log: {cause:?}"));
        }
        if cause == ClientEnd::Expired {
            self.zookeeper.expiries.insert(session, self.time);
        }
        self.ends_for_its_owner_first(session)
    }

    /// Checks that every client has a connection and all its replies, long after the faults (I11).
    pub fn zookeeper_clients_are_served(&mut self) -> Verdict {
        let is_served =
            |client: &Client| client.link.as_ref().is_some_and(|it| it.is_welcomed && it.pending.is_empty());
        let are_served = self.run_while(self.time + 20 * SECOND, |world| world.zookeeper.all.iter().all(is_served))?;
        if are_served { Ok(()) } else { Err("I11 a client of a gateway is not served".into()) }
    }

    pub(super) fn add_zookeeper_client(&mut self, name: Option<String>, is_user: bool, timeout: u64) -> usize {
        let client = self.zookeeper.len();
        self.zookeeper.all.push(Client { name, is_user, timeout, ..Client::default() });
        self.queue.add(self.time, Happening::Client { client, what: ToClient::Tick });
        client
    }

    /// Opens a connection, and resumes the session if there is one. The last server is not told.
    pub(super) fn dial(&mut self, client: usize, at: usize) {
        self.zookeeper.last_number += 1;
        let (id, time) = (ConnectionId(self.zookeeper.last_number << 8 | client as u64), self.time);
        let own = &mut self.zookeeper.all[client];
        own.link = Some(Link {
            id,
            is_welcomed: false,
            pending: VecDeque::new(),
            writes: 0,
            recursive: None,
            to: (at, self.hosts[at].run),
            last_xid: 0,
            received: BytesMut::new(),
            heard: time,
            spoke: time,
            up: time,
            down: time,
        });
        let mut hello = ConnectRequest {
            timeout_ms: (own.timeout / MS) as i32,
            read_only: Some(false),
            ..ConnectRequest::default()
        };
        if let Some(session) = &own.session {
            (hello.session, hello.password) = (session.id.0 as i64, session.password);
            hello.last_zxid = session.seen.0 as i64;
        }
        let mut bytes = BytesMut::new();
        hello.encode(&mut bytes);
        self.send_up(client, ToServer::Opened(id));
        self.send_up(client, ToServer::Received(id, bytes.freeze()));
    }

    /// Sends a request, if the client has a connection.
    pub(super) fn send_request(&mut self, client: usize, request: Request) {
        let Some(link) = self.zookeeper.all[client].link.as_mut().filter(|link| link.is_welcomed) else { return };
        link.last_xid += 1;
        let xid = match request {
            Request::Ping => PING_XID,
            Request::Auth { .. } => AUTH_XID,
            _ => link.last_xid,
        };
        let (id, mut bytes) = (link.id, BytesMut::new());
        request.encode(xid, &mut bytes);
        link.spoke = self.time;
        if xid != PING_XID {
            link.pending.push_back((xid, request, self.history.frontier));
        }
        if self.dice.happens(100) {
            let first = bytes.split_to(self.dice.between(1, bytes.len() as u64 - 1) as usize);
            self.send_up(client, ToServer::Received(id, first.freeze()));
        }
        self.send_up(client, ToServer::Received(id, bytes.freeze()));
    }

    /// Closes the connection of a client.
    pub(super) fn lose_link(&mut self, client: usize) {
        let Some(id) = self.zookeeper.all[client].link.as_ref().map(|link| link.id) else { return };
        self.send_up(client, ToServer::Closed(id));
        self.zookeeper.all[client].link = None;
        self.say(client, || "the connection is lost".into());
    }

    pub(super) fn send_to_client(&mut self, id: ConnectionId, what: ToClient) {
        let (client, arrival) = ((id.0 & 0xff) as usize, self.time + self.way());
        if let Some(link) = self.zookeeper.all[client].link.as_mut().filter(|link| link.id == id) {
            link.down = link.down.max(arrival);
            self.queue.add(link.down, Happening::Client { client, what });
        }
    }

    /// Adds a line to the output of a script or of a replay.
    pub(super) fn say(&mut self, client: usize, line: impl Fn() -> String) {
        if let (Some(seen), Some(name)) = (&mut self.seen, &self.zookeeper.all[client].name) {
            seen.push(Seen::Line(format!("{name}: {}", line())));
        }
        if self.is_told {
            println!("{:>10.4} client {client}: {}", self.time as f64 / SECOND as f64, line());
        }
    }

    fn send_up(&mut self, client: usize, what: ToServer) {
        let arrival = self.time + self.way();
        let Some(link) = &mut self.zookeeper.all[client].link else { return };
        link.up = link.up.max(arrival);
        self.queue.add(link.up, Happening::Server { at: link.to.0, run: link.to.1, what });
    }

    fn tick_client(&mut self, client: usize) {
        let wait = self.dice.between(50 * MS, 600 * MS);
        self.queue.add(self.time + wait, Happening::Client { client, what: ToClient::Tick });
        let own = &self.zookeeper.all[client];
        let is_free = own.name.is_none() && own.quiet_until <= self.time;
        let Some(link) = &own.link else {
            return if is_free {
                self.dial_any(client)
            };
        };
        let host = &self.hosts[link.to.0];
        if host.run != link.to.1 || host.machines.is_none() || self.time - link.heard > own.timeout * 2 / 3 {
            self.lose_link(client);
        } else if self.time - link.spoke > own.timeout / 4 {
            self.send_request(client, Request::Ping);
        } else if is_free && link.is_welcomed && link.pending.len() < 16 && !self.is_idle {
            self.have_zookeeper_idea(client);
        }
    }

    pub(super) fn dial_any(&mut self, client: usize) {
        let nodes: Vec<usize> = (0..self.hosts.len()).filter(|at| self.hosts[*at].is_node).collect();
        let at = self.dice.pick(&nodes);
        self.dial(client, at);
    }

    fn receive(&mut self, client: usize, sent: u64, bytes: &[u8]) -> Verdict {
        let link = self.zookeeper.all[client].link.as_mut().expect("the caller has checked it");
        link.received.extend_from_slice(bytes);
        link.heard = self.time;
        while let Some(link) = &mut self.zookeeper.all[client].link
            && let Some(frame) = take_frame(&mut link.received, FRAME_MAX).map_err(|error| error.to_string())?
        {
            self.zookeeper.frames += 1;
            if link.is_welcomed {
                self.on_frame(client, sent, &frame)?;
            } else {
                self.on_welcome(client, sent, Welcome::decode(&frame).map_err(|error| error.to_string())?)?;
            }
        }
        Ok(())
    }

    fn on_welcome(&mut self, client: usize, sent: u64, welcome: Welcome) -> Verdict {
        let (id, own) = (SessionId(welcome.session as u64), &self.zookeeper.all[client]);
        let (link, asked) = (own.link.as_ref().expect("it has a frame").id, own.session.as_ref().map(|own| own.id));
        if welcome.timeout_ms == 0 {
            if asked.is_none_or(|asked| self.record().newest.connection(asked).is_some()) {
                return Err(format!("K4 the session {asked:?} was said to have expired, and has not"));
            }
            self.say(client, || "the session has expired".into());
            self.zookeeper.all[client].session = None;
            self.zookeeper.all[client].link = None;
            return Ok(());
        }
        if self.record().connection(link).is_none_or(|it| it.session != id) || asked.is_some_and(|asked| asked != id) {
            return Err(format!("K4 a client asked for {asked:?}, and was welcomed with {id}"));
        }
        self.say(client, || if asked.is_some() { "the session is resumed" } else { "a session is opened" }.into());
        let own = &mut self.zookeeper.all[client];
        own.link.as_mut().expect("it has a frame").is_welcomed = true;
        let session = own.session.get_or_insert(Session { id, password: welcome.password, ..Session::default() });
        let paths = |kind| {
            let watches = session.watches.keys().filter(|(_, watch)| *watch == kind);
            watches.map(|(key, _)| format!("/{key}")).collect()
        };
        let (data, absent, children) = (paths(Watch::Data), paths(Watch::Absent), paths(Watch::Children));
        let watches = Watches { zxid: session.seen.0 as i64, data, absent, children, ..Watches::default() };
        let restoring = (!session.watches.is_empty()).then_some(Request::SetWatches(watches));
        let auth = own.is_user.then(|| Request::Auth { scheme: "digest".into(), secret: USER.into() });
        auth.into_iter().chain(restoring).for_each(|request| self.send_request(client, request));
        self.believe(client, sent)
    }

    /// Records that a client has a reply that was sent at this time.
    pub(super) fn believe(&mut self, client: usize, sent: u64) -> Verdict {
        let own = &self.zookeeper.all[client];
        let session = own.session.as_ref().expect("a client with a reply has a session").id;
        let until = sent + own.timeout * 2 / 3 * 1_000_000 / self.options.rates.0;
        let belief = self.zookeeper.beliefs.entry(session).or_default();
        *belief = until.max(*belief);
        self.ends_for_its_owner_first(session)
    }

    fn ends_for_its_owner_first(&self, session: SessionId) -> Verdict {
        match self.zookeeper.expiries.get(&session) {
            Some(&expiry) if self.options.is_clock_bound_kept && self.zookeeper.believes(session, expiry) => {
                Err(format!("K7 {session} has expired while its client believed in it"))
            }
            _ => Ok(()),
        }
    }
}

/// The name and the password of the only user.
pub(super) const USER: &str = "ada:secret";
