//! Two gateways on one replicated state. The test decides when time passes, calls are answered and news arrive.
//!
//! # Invariants
//!
//! These are checked after every step of a gateway:
//!
//! * Its memory is within [`Config::max_bytes`].
//! * Its next deadline lies in the future, so its driver does not spin.
//! * It has no effect for a connection that it has closed.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use bytes::BytesMut;
use tenure_protocol::client::CallWork;
use tenure_protocol::replica::TreeNews;
use tenure_protocol::version::Version;
use tenure_protocol::{ClusterTime, Nanos, Seq, SessionId, UnixTime};
use tenure_state::{Answer, ClusterChange, Command, State, TreeChange};
use tenure_zookeeper::wire::{
    Code, ConnectRequest, EVENT_XID, Header, PING_XID, Reply, Request, WatchNotification, Welcome, op, take_frame,
};
use tenure_zookeeper::{Config, ConnectionId, Effect, EnsembleView, Gateway, Input, Service};

/// The state, the gateways and their clients.
pub struct Cluster {
    pub state: State,
    pub now: Nanos,
    /// The calls that have not been executed, oldest first.
    pub calls: VecDeque<Call>,
    /// The lines for the log.
    pub notes: Vec<String>,
    nodes: [Node; 2],
    sockets: BTreeMap<ConnectionId, Socket>,
    max_bytes: usize,
    /// The session under which the nodes write, and the number of its last request.
    writer: (SessionId, u64),
}

/// A call of a gateway.
#[derive(Debug)]
pub struct Call {
    pub work: CallWork,
    node: usize,
    number: u64,
}

/// A client's end of a connection.
#[derive(Default)]
pub struct Socket {
    pub received: BytesMut,
    pub is_closed: bool,
    pub is_paused: bool,
    /// The bytes that have not left the gateway's process, if the client has stopped reading.
    unread: Option<usize>,
    node: usize,
    /// The operation of each request. The first has the xid 1.
    ops: Vec<i32>,
}

/// A frame that a client has received.
#[derive(Debug, PartialEq, Eq)]
pub enum Seen {
    Reply(i32, Result<Reply, Code>),
    Event(WatchNotification),
    Pong,
}

struct Node {
    gateway: Gateway,
    untold: Vec<TreeChange>,
}

impl Cluster {
    pub fn new() -> Self {
        Self::with(Config::default())
    }

    pub fn with(config: Config) -> Self {
        let mut state = State::default();
        let register = Command::Register { ttl: Duration::from_hours(1) };
        let Answer::Registered(writer) = state.apply(ClusterTime(0), &register, &mut Vec::new()) else { panic!() };
        for version in (2..=Version::NEWEST.0).map(Version) {
            state.apply(ClusterTime(0), &Command::Raise { version }, &mut Vec::new());
        }
        let mut cluster = Self {
            state,
            now: Nanos(1),
            calls: VecDeque::new(),
            notes: Vec::new(),
            nodes: [(); 2].map(|()| Node { gateway: Gateway::new(config.clone()), untold: Vec::new() }),
            sockets: BTreeMap::new(),
            max_bytes: config.max_bytes,
            writer: (writer, 0),
        };
        (0..2).for_each(|node| cluster.serve(node, Service::Full));
        cluster.settle();
        cluster
    }

    pub fn gateway(&self, node: usize) -> &Gateway {
        &self.nodes[node].gateway
    }

    pub fn socket(&mut self, id: ConnectionId) -> &mut Socket {
        self.sockets.get_mut(&id).unwrap()
    }

    pub fn is_closed(&self, id: ConnectionId) -> bool {
        self.sockets[&id].is_closed
    }

    pub fn has_note(&self, part: &str) -> bool {
        self.notes.iter().any(|note| note.contains(part))
    }

    pub fn serve(&mut self, node: usize, service: Service) {
        let version = self.state.version();
        self.step(node, Input::Ensemble(EnsembleView { service, version, ..EnsembleView::default() }));
    }

    /// Opens a connection, and sends nothing.
    pub fn open(&mut self, node: usize) -> ConnectionId {
        self.open_as(node, None)
    }

    /// Does the same for a client with a certificate.
    pub fn open_as(&mut self, node: usize, subject: Option<String>) -> ConnectionId {
        let id = ConnectionId(self.sockets.len() as u64 + 1);
        self.sockets.insert(id, Socket { node, ..Socket::default() });
        let (peer, password) = (([127, 0, 0, 1], id.0 as u16).into(), u128::from(id.0).to_be_bytes());
        self.step(node, Input::Opened { id, peer, password, subject });
        id
    }

    /// Opens a connection, and sends its first frame.
    pub fn greet(&mut self, node: usize, hello: ConnectRequest) -> ConnectionId {
        let (id, mut frame) = (self.open(node), BytesMut::new());
        hello.encode(&mut frame);
        self.send_bytes(id, &frame);
        id
    }

    /// Completes a handshake.
    pub fn connect_with(&mut self, node: usize, hello: ConnectRequest) -> (ConnectionId, Welcome) {
        let id = self.greet(node, hello);
        self.settle();
        (id, self.welcome(id).expect("the gateway answers the first frame"))
    }

    /// Opens a session with the timeout [`TIMEOUT`].
    pub fn connect(&mut self, node: usize) -> ConnectionId {
        self.connect_with(node, HELLO).0
    }

    pub fn welcome(&mut self, id: ConnectionId) -> Option<Welcome> {
        take_frame(&mut self.socket(id).received, 37).unwrap().map(|frame| Welcome::decode(&frame).unwrap())
    }

    /// Closes a connection from the client's end.
    pub fn close(&mut self, id: ConnectionId) {
        self.step(self.sockets[&id].node, Input::Closed(id));
    }

    pub fn send_bytes(&mut self, id: ConnectionId, bytes: &[u8]) {
        self.step(self.sockets[&id].node, Input::Received(id, bytes));
    }

    /// Sends requests in one piece.
    pub fn send(&mut self, id: ConnectionId, requests: &[Request]) {
        let (ops, mut bytes) = (&mut self.socket(id).ops, BytesMut::new());
        for request in requests {
            ops.extend((*request != Request::Ping).then(|| request.op()));
            request.encode(if request.op() == op::PING { PING_XID } else { ops.len() as i32 }, &mut bytes);
        }
        self.send_bytes(id, &bytes);
    }

    /// Sends a request, and returns its reply, which must be the only frame.
    #[track_caller]
    pub fn ask(&mut self, id: ConnectionId, request: Request) -> Result<Reply, Code> {
        self.send(id, &[request]);
        self.settle();
        match &self.take(id)[..] {
            [Seen::Reply(_, result)] => result.clone(),
            other => panic!("expected one reply, got {other:?}"),
        }
    }

    /// Removes the frames that a client has received.
    pub fn take(&mut self, id: ConnectionId) -> Vec<Seen> {
        self.take_with_zxids(id).into_iter().map(|(seen, _)| seen).collect()
    }

    pub fn take_with_zxids(&mut self, id: ConnectionId) -> Vec<(Seen, i64)> {
        let Socket { received, ops, .. } = self.socket(id);
        let decode = |frame: bytes::Bytes| {
            let (Header { xid, zxid, code }, body) = Header::decode(&frame).unwrap();
            let seen = match (xid, code) {
                (EVENT_XID, _) => Seen::Event(WatchNotification::decode(body).unwrap()),
                (PING_XID, _) => Seen::Pong,
                (_, Code::OK) => Seen::Reply(xid, Ok(Reply::decode(ops[xid as usize - 1], body).unwrap())),
                _ => Seen::Reply(xid, Err(code)),
            };
            (seen, zxid)
        };
        std::iter::from_fn(|| take_frame(received, usize::MAX).unwrap()).map(decode).collect()
    }

    /// Removes the frames that a client has received, and returns their xids.
    pub fn take_xids(&mut self, id: ConnectionId) -> Vec<i32> {
        let xid = |seen| match seen {
            Seen::Reply(xid, _) => xid,
            Seen::Event(_) => EVENT_XID,
            Seen::Pong => PING_XID,
        };
        self.take(id).into_iter().map(xid).collect()
    }

    /// Keeps all further bytes for a client in the gateway's process.
    pub fn stop_reading(&mut self, id: ConnectionId) {
        self.socket(id).unread = Some(0);
    }

    pub fn resume_reading(&mut self, id: ConnectionId) {
        let unread = self.socket(id).unread.take().unwrap();
        self.step(self.sockets[&id].node, Input::Sent(id, unread));
    }

    /// Removes the oldest call.
    #[track_caller]
    pub fn next_call(&mut self) -> Call {
        self.calls.pop_front().expect("a gateway has made a call")
    }

    /// Executes a call. No gateway learns of it.
    pub fn execute(&mut self, call: &Call) -> Answer {
        match call.work.clone() {
            CallWork::Read(query, _) => self.state.query(&query),
            CallWork::RenewAll(sessions) => self.apply(&Command::Renew { sessions }),
            CallWork::Write(operation) => {
                self.writer.1 += 1;
                let (session, seq) = (self.writer.0, Seq(self.writer.1));
                self.apply(&Command::Client { session, seq, first_incomplete: seq, operation })
            }
            other => panic!("a gateway has asked for {other:?}"),
        }
    }

    pub fn answer(&mut self, call: &Call, answer: Option<Answer>) {
        self.step(call.node, Input::Answered(call.number, answer));
    }

    /// Executes and answers all calls, also those that follow from the answers. No news arrive.
    pub fn answer_all(&mut self) {
        for _ in 0..ROUNDS_MAX {
            let Some(call) = self.calls.pop_front() else { return };
            let answer = self.execute(&call);
            self.answer(&call, Some(answer));
        }
        panic!("the gateways make calls without end");
    }

    /// Brings a gateway the news of a follower.
    pub fn tell(&mut self, node: usize) {
        self.tell_with(node, TreeNews::default());
    }

    /// Brings a gateway the tree and its changes, and the other fields of `news`.
    pub fn tell_with(&mut self, node: usize, news: TreeNews) {
        let changes = std::mem::take(&mut self.nodes[node].untold);
        let changes = if news.has_gap { Vec::new() } else { changes };
        self.step(node, Input::News(TreeNews { tree: Some(self.state.tree()), changes, ..news }));
    }

    /// Answers calls and brings news until no call is left.
    pub fn settle(&mut self) {
        for _ in 0..ROUNDS_MAX {
            self.answer_all();
            (0..2).for_each(|node| self.tell(node));
            if self.calls.is_empty() {
                return;
            }
        }
        panic!("the gateways make calls without end");
    }

    /// Lets time pass, and wakes the gateways at their deadlines only. Sessions expire. Calls stay unanswered.
    pub fn pass(&mut self, time: Duration) {
        let end = self.now + time;
        loop {
            let (deadline, node) = (0..2).map(|node| (self.gateway(node).next_deadline(), node)).min().unwrap();
            if deadline > end {
                break;
            }
            self.now = deadline;
            self.step(node, Input::Tick);
        }
        self.now = end;
        self.apply(&Command::Expire { before: self.time() });
    }

    fn time(&self) -> ClusterTime {
        ClusterTime(0) + self.now.since(Nanos(0))
    }

    fn apply(&mut self, command: &Command) -> Answer {
        let mut changes = Vec::new();
        let answer = self.state.apply(self.time(), command, &mut changes);
        for change in changes {
            if let ClusterChange::Tree(change) = change {
                self.nodes.iter_mut().for_each(|node| node.untold.push(change.clone()));
            }
        }
        answer
    }

    pub fn step(&mut self, node: usize, input: Input<'_>) {
        let (mut inputs, mut effects) = (VecDeque::from([input]), Vec::new());
        while let Some(input) = inputs.pop_front() {
            let gateway = &mut self.nodes[node].gateway;
            gateway.step(self.now, DATE, input, &mut effects);
            assert!(gateway.bytes() <= self.max_bytes, "the gateway holds {} bytes", gateway.bytes());
            assert!(gateway.next_deadline() > self.now, "the gateway has a deadline that has passed");
            inputs.extend(effects.drain(..).filter_map(|effect| self.carry_out(node, effect)));
        }
    }

    fn carry_out(&mut self, node: usize, effect: Effect) -> Option<Input<'static>> {
        if let Effect::Send(id, _) | Effect::Pause(id) | Effect::Resume(id) | Effect::Close(id) = effect {
            assert!(!self.is_closed(id), "{effect:?} follows the end of the connection");
        }
        match effect {
            Effect::Send(id, bytes) => {
                let socket = self.socket(id);
                socket.received.extend_from_slice(&bytes);
                let Some(unread) = &mut socket.unread else { return Some(Input::Sent(id, bytes.len())) };
                *unread += bytes.len();
            }
            Effect::Pause(id) => self.socket(id).is_paused = true,
            Effect::Resume(id) => self.socket(id).is_paused = false,
            Effect::Close(id) => self.socket(id).is_closed = true,
            Effect::Call { call, work, .. } => self.calls.push_back(Call { work, node, number: call }),
            Effect::Note(line) => self.notes.push(line),
        }
        None
    }
}

/// The session timeout of [`HELLO`].
pub const TIMEOUT: Duration = Duration::from_secs(6);

/// The first frame of an ordinary client.
pub const HELLO: ConnectRequest =
    ConnectRequest { last_zxid: 0, timeout_ms: 6000, session: 0, password: [0; 16], read_only: Some(false) };

/// The first frame of a client that accepts old data.
pub const READER: ConnectRequest = ConnectRequest { read_only: Some(true), ..HELLO };

/// Returns the first frame that resumes a session.
pub fn resume(welcome: Welcome) -> ConnectRequest {
    ConnectRequest { session: welcome.session, password: welcome.password, ..HELLO }
}

const DATE: UnixTime = UnixTime(1_700_000_000_000);

const ROUNDS_MAX: usize = 10_000;
