//! Tests of the HTTP routes over real sockets. One state machine in memory replaces the cluster.

mod access;
mod actors;
mod archived_tasks;
mod backup;
mod bounds;
mod cluster;
mod dead_tasks;
mod events;
mod floods;
mod jobs;
mod keys;
mod limits;
mod openapi;
mod page;
mod pages;
mod pauses;
mod revocation;
mod rights;
mod schedules;
mod sessions;
mod shards;
mod standards;
mod steps;
mod task_logs;
mod tasks;
mod teams;
mod tree;
mod two_teams;
mod views;
mod workers;

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use axum::http::Method;
use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use serde_json::{Value, json};
use tenure_actors::{Inspection, KeptSession};
use tenure_api::client::{Cluster, Request};
use tenure_api::diagnostic::{Code, Diagnostic};
use tenure_api::{client, types};
use tenure_protocol::client::{CallWork, Consistency};
use tenure_protocol::durable::{ConfState, GENESIS, SnapMeta};
use tenure_protocol::effects::Role;
use tenure_protocol::events::{ClusterEvent, EventId, EventPage, EventsAfter};
use tenure_protocol::replica::{Stats, Status, TaskTimes};
use tenure_protocol::version::{Build, Version};
use tenure_protocol::waits::TaskWait;
use tenure_protocol::{Attempt, ClusterId, ClusterTime, Epoch, Fence, Incarnation, NodeId, Seq, SessionId, TaskId};
use tenure_sdk::client::{Backend, Client};
use tenure_sdk::error::Error;
use tenure_sdk::handler::task_cx::{TaskCx, TaskCxInternals as _};
use tenure_sdk::handler::task_error::TaskError;
use tenure_sdk::handler::task_logs::{LogLimits, TaskLogs};
use tenure_state::archive::{ArchiveStats, BundleFiles, FileName, Unavailable};
use tenure_state::{
    ActorAnswer, Answer, ClaimState, ClusterChange, Command, FrozenId, FrozenState, JobAnswer, MasterCommand, Offer,
    OpenSession, Operation, Outcome, Query, ReplyState, ShardAnswer, ShardQuery, State, WorkerOffer, WorkerView,
};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

use super::*;
use crate::cluster::node_access::{Member, NodeIdentity, Presence};
use crate::cluster::readiness_state::Readiness;
use crate::tasks::http_workers::HttpWorkers;

/// A single state machine instead of a cluster. It applies commands immediately.
struct Toy {
    state: Mutex<(State, SessionId, u64)>,
    has_quorum: AtomicBool,
    /// True if the quorum is lost after each write.
    fails_after_write: AtomicBool,
    /// True if the quorum is lost after each read of a lock or another primitive.
    fails_after_right: AtomicBool,
    /// True if the quorum returns during the next stale read.
    recovers_during_read: AtomicBool,
    /// False if the node drops inspections.
    holds_log: AtomicBool,
    /// True if every query takes half a second.
    is_slow: AtomicBool,
    /// The number of pages of tasks or jobs that clients have read.
    pages: AtomicUsize,
    /// The number of chunks of a frozen state that can be read before an error.
    chunks: AtomicUsize,
    /// The events, oldest first. Clients see those whose subjects begin with their prefix.
    events: Mutex<Vec<ClusterEvent>>,
    /// The response of the master about waiting tasks. If it is empty, the state answers.
    waits: Mutex<Vec<TaskWait>>,
    /// The statistics of the archive. If there are none, the state answers.
    archive: Mutex<Option<ArchiveStats>>,
    /// The number of queries that have needed the archive.
    archive_reads: AtomicUsize,
}

/// The files of an archive whose bundles all stay in the state, because no node reports them as stored.
struct NoFiles;

impl BundleFiles for NoFiles {
    fn frames(&mut self, file: FileName, _: TaskId) -> Result<Option<Vec<bytes::Bytes>>, Unavailable> {
        Err(Unavailable(file))
    }
}

impl Toy {
    fn new() -> Arc<Self> {
        let mut state = State::default();
        while state.version() < Version::NEWEST {
            state.apply(ClusterTime(1), &Command::Raise { version: state.version().next() }, &mut Vec::new());
        }
        let ttl = Duration::from_hours(1);
        let answer = state.apply(ClusterTime(1), &Command::Register { ttl }, &mut Vec::new());
        let Answer::Registered(session) = answer else { panic!("no session: {answer:?}") };
        Arc::new(Self {
            state: Mutex::new((state, session, 0)),
            has_quorum: AtomicBool::new(true),
            fails_after_write: AtomicBool::new(false),
            fails_after_right: AtomicBool::new(false),
            recovers_during_read: AtomicBool::new(false),
            holds_log: AtomicBool::new(true),
            is_slow: AtomicBool::new(false),
            pages: AtomicUsize::new(0),
            chunks: AtomicUsize::new(usize::MAX),
            events: Mutex::default(),
            waits: Mutex::default(),
            archive: Mutex::default(),
            archive_reads: AtomicUsize::new(0),
        })
    }

    fn apply(&self, command: &Command) -> Answer {
        let mut guard = self.state.lock();
        let time = ClusterTime(guard.0.time().0 + 1);
        guard.0.apply(time, command, &mut Vec::new())
    }

    /// Answers a query from memory or from the archive, without waiting.
    fn read(&self, query: &Query) -> Answer {
        let state = &self.state.lock().0;
        let from_memory = state.query(query);
        let Some(read) = state.archive_read(query, &from_memory) else { return from_memory };
        self.archive_reads.fetch_add(1, Ordering::SeqCst);
        read.answer(&mut NoFiles).unwrap()
    }

    /// Lets cluster time pass, and removes what has expired by then.
    fn pass(&self, span: Duration) {
        let mut guard = self.state.lock();
        let time = guard.0.time() + span;
        guard.0.apply(time, &Command::Expire { before: time }, &mut Vec::new());
    }

    /// Opens the session of a node that runs `kind`.
    fn add_worker(&self, kind: &str) -> SessionId {
        self.add_worker_at(NodeId(2), kind)
    }

    /// Does the same for the node with this id.
    fn add_worker_at(&self, node: NodeId, kind: &str) -> SessionId {
        let build = Some(Build { speaks: Version::NEWEST, release: "test".into() });
        let kinds = [kind.to_owned()].into();
        let offer = WorkerOffer { label: "n2".into(), slots: 2, kinds, build, ..WorkerOffer::default() };
        let (incarnation, ttl) = (Incarnation(1), Duration::from_mins(1));
        self.apply(&Command::Master(MasterCommand::OpenNode { node, incarnation, offer: offer.into(), ttl }));
        let guard = self.state.lock();
        let Answer::Nodes(nodes) = guard.0.query(&Query::Nodes) else { panic!("no nodes") };
        nodes.iter().find(|view| view.node == node).expect("it was opened").session
    }

    fn finish(&self, session: SessionId, task: TaskId, outcome: Outcome) {
        self.grant_first(session, task);
        let fence = self.fence(task);
        self.apply(&Command::Master(MasterCommand::Finish { task, fence, outcome }));
    }

    /// Grants the first attempt of a task, unless it has had one.
    fn grant_first(&self, session: SessionId, task: TaskId) {
        self.apply(&Command::Master(MasterCommand::Assign { attempt: Attempt { task, number: 1 }, session }));
    }

    /// Returns the payloads of all waiting tasks, as their workers get them. The tasks continue waiting.
    fn payloads(&self) -> Vec<bytes::Bytes> {
        let copy = Self::new();
        copy.state.lock().0 = self.state.lock().0.clone();
        let session = copy.add_worker("tenure.echo");
        let mut changes = Vec::new();
        let state = &mut copy.state.lock().0;
        for task in (1..).map(TaskId).take_while(|task| state.task_state(*task).is_some()).collect::<Vec<_>>() {
            let assign = MasterCommand::Assign { attempt: Attempt { task, number: 1 }, session };
            state.apply(state.time(), &Command::Master(assign), &mut changes);
        }
        let assigned = changes.into_iter().filter_map(|change| match change {
            ClusterChange::Assigned(task) => Some(task.spec.payload.clone()),
            _ => None,
        });
        assigned.collect()
    }

    fn events_after(&self, query: &EventsAfter) -> EventPage {
        let is_visible =
            |event: &&ClusterEvent| event.subject.as_ref().is_none_or(|subject| subject.starts_with(&query.prefix));
        let events = self.events.lock();
        let events =
            events.iter().filter(|event| event.id > query.after).filter(is_visible).cloned().collect::<Vec<_>>();
        let next = events.last().map_or(query.after, |last| last.id);
        let missing_up_to = (query.after < EVENTS_BEGIN).then_some(EVENTS_BEGIN);
        EventPage { events, next, has_more: false, missing_up_to }
    }

    /// Answers a query about shards, actors or jobs when the change that it waits for has come.
    async fn awaited(&self, query: &Query) -> Answer {
        let known = match query {
            Query::Shards(ShardQuery::Set { known, .. }) => *known,
            Query::Shards(ShardQuery::Holding { known, .. }) => Some(*known),
            _ => None,
        };
        loop {
            let answer = self.state.lock().0.query(query);
            match &answer {
                Answer::Shards(ShardAnswer::Set(set)) if Some(set.revision) == known => {}
                Answer::Shards(ShardAnswer::Holding(Some(held))) if Some(held.revision) == known => {}
                Answer::Actors(ActorAnswer::Mail(Some(mail))) if mail.batches.is_empty() => {}
                Answer::Actors(ActorAnswer::Reply(ReplyState::Pending)) => {}
                Answer::Jobs(JobAnswer::Job(job)) if query.waits() && job.ended.is_none() => {}
                Answer::Jobs(JobAnswer::Members(job, page))
                    if query.waits() && job.ended.is_none() && page.is_empty() => {}
                _ => return answer,
            }
            tokio::task::yield_now().await;
        }
    }

    fn archive_stats(&self) -> ArchiveStats {
        let given = self.archive.lock().clone();
        given.unwrap_or_else(|| self.state.lock().0.stats().archive)
    }

    fn fence(&self, task: TaskId) -> Fence {
        match self.state.lock().0.task_state(task) {
            Some(tenure_state::TaskState::Assigned { fence, .. }) => fence,
            other => panic!("{task} is not assigned: {other:?}"),
        }
    }
}

impl Backend for Toy {
    fn call(&self, work: CallWork, timeout: Duration) -> BoxFuture<'_, Result<Answer, Error>> {
        async move {
            let needs_quorum = !matches!(work, CallWork::Read(_, Consistency::Stale));
            if needs_quorum && !self.has_quorum.load(Ordering::SeqCst) {
                let maybe_applied = matches!(work, CallWork::Write(Operation::Delete(_)));
                return Err(Error::NoQuorum { maybe_applied, waited: timeout, master: None });
            }
            if matches!(work, CallWork::Read(Query::Right { .. }, _)) && self.fails_after_right.load(Ordering::SeqCst) {
                self.has_quorum.store(false, Ordering::SeqCst);
            }
            if !needs_quorum && self.recovers_during_read.swap(false, Ordering::SeqCst) {
                self.has_quorum.store(true, Ordering::SeqCst);
            }
            if matches!(work, CallWork::Read(..)) && self.is_slow.load(Ordering::SeqCst) {
                tokio::time::sleep(Duration::from_millis(500)).await;
            }
            if matches!(work, CallWork::Read(Query::Tasks { .. } | Query::NewestTasks { .. } | Query::Jobs(_), _)) {
                self.pages.fetch_add(1, Ordering::SeqCst);
            }
            match work {
                CallWork::Write(operation) => {
                    if self.fails_after_write.load(Ordering::SeqCst) {
                        self.has_quorum.store(false, Ordering::SeqCst);
                    }
                    let (session, seq) = {
                        let mut guard = self.state.lock();
                        guard.2 += 1;
                        (guard.1, Seq(guard.2))
                    };
                    Ok(self.apply(&Command::Client { session, seq, first_incomplete: seq, operation }))
                }
                CallWork::Read(query @ (Query::Await(_) | Query::TaskOutcome { waits: true, .. }), _) => {
                    let end = async {
                        loop {
                            let answer = self.read(&query);
                            match &answer {
                                Answer::Task(view) if !view.state.is_final() => {}
                                Answer::TaskOutcome(outcome) if !outcome.view.state.is_final() => {}
                                _ => return answer,
                            }
                            tokio::task::yield_now().await;
                        }
                    };
                    let late = Error::NoQuorum { maybe_applied: false, waited: timeout, master: None };
                    tokio::time::timeout(timeout, end).await.map_err(|_| late)
                }
                // Keys never change here, so a watch lasts until its time limit, unless it is linearizable.
                CallWork::Read(Query::Watch(watch), Consistency::Linearizable) => {
                    Ok(Answer::Changes(tenure_state::Changes { changes: Vec::new(), next: watch.after }))
                }
                CallWork::Read(Query::Watch(_), _) => {
                    tokio::time::sleep(timeout).await;
                    Err(Error::NoQuorum { maybe_applied: false, waited: timeout, master: None })
                }
                CallWork::Read(Query::Events(query), _) => loop {
                    let page = self.events_after(&query);
                    if !query.waits || !page.events.is_empty() || page.missing_up_to.is_some() {
                        return Ok(Answer::Events(Box::new(page)));
                    }
                    tokio::task::yield_now().await;
                },
                CallWork::Read(query @ (Query::Shards(_) | Query::Actors(_) | Query::Jobs(_)), _) => {
                    let late = Error::NoQuorum { maybe_applied: false, waited: timeout, master: None };
                    tokio::time::timeout(timeout, self.awaited(&query)).await.map_err(|_| late)
                }
                CallWork::Read(query, _) if query.waits() => loop {
                    let answer = self.state.lock().0.query(&query);
                    match (&query, &answer) {
                        (_, Answer::Claim(ClaimState::Waiting)) => tokio::task::yield_now().await,
                        (Query::AwaitRight { after, .. }, Answer::Right(view)) if view.revision == *after => {
                            tokio::task::yield_now().await;
                        }
                        (Query::AwaitNodes { known }, Answer::Nodes(nodes)) if WorkerView::sum(nodes) == *known => {
                            tokio::task::yield_now().await;
                        }
                        _ => return Ok(answer),
                    }
                },
                // Nothing changes while a test reads the chunks.
                CallWork::Read(Query::Freeze { number }, _) => {
                    let guard = self.state.lock();
                    let state = &guard.0;
                    let meta = SnapMeta { last: GENESIS, time: state.time(), conf: ConfState::default() };
                    let (version, contents) = (state.version(), state.contents());
                    let id = FrozenId { node: NodeId(1), number };
                    Ok(Answer::Frozen(Box::new(FrozenState { id, meta, version, contents })))
                }
                CallWork::Read(Query::FrozenChunk { place, .. }, _) => {
                    if place as usize >= self.chunks.load(Ordering::SeqCst) {
                        return Err(Error::Busy);
                    }
                    Ok(Answer::FrozenChunk(self.state.lock().0.image().nth(place as usize)))
                }
                CallWork::Read(Query::Waits(_), _) if needs_quorum && !self.waits.lock().is_empty() => {
                    Ok(Answer::Waits(self.waits.lock().clone()))
                }
                CallWork::Read(Query::Archive, _) => Ok(Answer::Archive(Box::new(self.archive_stats()))),
                CallWork::HandOver { .. } => Ok(Answer::Ok),
                CallWork::Read(query, _) => Ok(self.read(&query)),
                CallWork::Renew(session) => Ok(self.apply(&Command::Renew { sessions: vec![session] })),
                CallWork::RenewAll(sessions) => Ok(self.apply(&Command::Renew { sessions })),
                CallWork::Keep(_) | CallWork::KeepFor(..) => panic!("nobody keeps sessions here"),
            }
        }
        .boxed()
    }

    fn keep(&self, _: OpenSession, _: Duration) -> BoxFuture<'_, Result<KeptSession, Error>> {
        panic!("nobody keeps sessions here")
    }

    fn end(&self, _: SessionId) {}

    fn host(&self) -> Option<tenure_state::Host> {
        None
    }

    fn version(&self) -> BoxFuture<'_, Option<Version>> {
        std::future::ready(Some(self.state.lock().0.version())).boxed()
    }
}

struct ToyNode {
    toy: Arc<Toy>,
    http_workers: Arc<HttpWorkers>,
    task_logs: TaskLogs,
    readiness: Readiness,
    identity: NodeIdentity,
}

impl NodeAccess for ToyNode {
    fn identity(&self) -> &NodeIdentity {
        &self.identity
    }

    fn client(&self) -> Client {
        Client::new(self.toy.clone(), tenure_protocol::Profile::WAN)
    }

    fn status(&self) -> BoxFuture<'_, Option<Status>> {
        let has_quorum = self.toy.has_quorum.load(Ordering::SeqCst);
        std::future::ready(Some(Status {
            cluster: ClusterId(7),
            role: Role::Follower,
            epoch: Epoch(3),
            leader: Some(NodeId(2)),
            master_fresh: has_quorum,
            part: tenure_protocol::effects::Part::Voter,
            is_seated: true,
            has_caught_up: true,
            voters: vec![NodeId(1), NodeId(2), NodeId(3)],
            ..Status::default()
        }))
        .boxed()
    }

    fn stats(&self) -> BoxFuture<'_, Option<Stats>> {
        let mut state = self.toy.state.lock().0.stats();
        state.archive = self.toy.archive_stats();
        std::future::ready(Some(Stats { state, tasks: TaskTimes::default() })).boxed()
    }

    fn inspect(&self, inspection: Inspection) {
        if self.toy.holds_log.load(Ordering::SeqCst) {
            inspection(&self.toy.state.lock().0);
        }
    }

    fn calendar(&self) -> Option<tenure_state::Calendar> {
        self.toy.holds_log.load(Ordering::SeqCst).then(|| self.toy.state.lock().0.calendar().clone())
    }

    fn members(&self) -> Vec<Member> {
        let member = |number: u64, presence| Member {
            node: NodeId(number),
            incarnation: Incarnation(1),
            name: format!("n{number}"),
            presence,
            link: format!("127.0.0.1:740{number}").parse().unwrap(),
            http: (number == 3).then(|| DEAD_HTTP.to_owned()),
            part: tenure_protocol::effects::Part::Voter,
            rtt: Some(Duration::from_micros(400)),
        };
        let second = if self.toy.has_quorum.load(Ordering::SeqCst) { Presence::Alive } else { Presence::Suspect };
        vec![member(1, Presence::Alive), member(2, second), member(3, Presence::Unreachable)]
    }

    fn ephemeral(&self) -> BTreeSet<NodeId> {
        BTreeSet::new()
    }

    fn readiness(&self) -> &Readiness {
        &self.readiness
    }

    fn http_workers(&self) -> &Arc<HttpWorkers> {
        &self.http_workers
    }

    fn task_logs(&self) -> &TaskLogs {
        &self.task_logs
    }

    fn is_leaving(&self) -> bool {
        false
    }

    fn found_without(&self, _: &[String]) -> Result<(), tenure_api::diagnostic::Diagnostic> {
        Ok(())
    }
}

/// The place in the log where the events of the test node begin.
const EVENTS_BEGIN: EventId = EventId { entry: 5, place: 0, seen: 0 };

/// The HTTP address of the third node, which has died.
const DEAD_HTTP: &str = "127.0.0.1:7483";

/// Maximum number of streams of the test node.
const STREAMS: usize = 16;

struct Fixture {
    toy: Arc<Toy>,
    http_workers: Arc<HttpWorkers>,
    task_logs: TaskLogs,
    server: HttpServer,
    cluster: Cluster,
    _service_thread: tenure_sdk::os::service_thread::ServiceThread,
}

fn fixture() -> Fixture {
    protected(None, |_| {})
}

/// Returns a fixture whose server has this secret and other settings.
fn protected(keyring: Option<Arc<Keyring>>, change: impl FnOnce(&mut protection::HttpSettings)) -> Fixture {
    let toy = Toy::new();
    let http_workers = HttpWorkers::renewing_all();
    let node = toy_node(&toy, &http_workers);
    let task_logs = node.task_logs.clone();
    let mut settings = protection::HttpSettings::new(std::net::TcpListener::bind("127.0.0.1:0").unwrap());
    change(&mut settings);
    let service_thread = tenure_sdk::os::service_thread::ServiceThread::start(tenure_actors::Fatal::default()).unwrap();
    let bounds = listening::ConnectionLimits { streams: STREAMS, ..listening::ConnectionLimits::of_this_process() };
    let server = HttpServer::start_with_limits(bounds, settings, node, keyring, service_thread.handle()).unwrap();
    let cluster = Cluster::new([server.address().to_string()]).timeout(Duration::from_secs(20));
    Fixture { toy, http_workers, task_logs, server, cluster, _service_thread: service_thread }
}

/// Returns a request after which the connection is closed.
fn asks(line: &str, headers: &str) -> String {
    format!("{line} HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\n{headers}\r\n")
}

/// The id of the node that serves the routes.
const TOY_NODE: NodeId = NodeId(1);

/// Returns a node whose cluster is `toy`.
fn toy_node(toy: &Arc<Toy>, http_workers: &Arc<HttpWorkers>) -> Arc<ToyNode> {
    let identity = NodeIdentity {
        node: TOY_NODE,
        incarnation: Incarnation(1),
        cluster: "toy".into(),
        name: "n1".into(),
        link: "127.0.0.1:7401".parse().unwrap(),
        http: None,
        kinds: BTreeSet::from(["tenure.echo".to_owned()]),
        is_ephemeral: false,
        never_votes: false,
        is_observer: false,
    };
    let (toy, http_workers, readiness) = (toy.clone(), http_workers.clone(), Readiness::new(None, None));
    let task_logs = TaskLogs::start(None, LogLimits::default(), tenure_actors::Fatal::default()).unwrap();
    Arc::new(ToyNode { toy, http_workers, task_logs, readiness, identity })
}

impl Fixture {
    async fn get(&self, path: &str) -> Value {
        self.cluster.get(path).await.unwrap()
    }

    async fn post(&self, path: &str, body: Value) -> Result<Value, Diagnostic> {
        self.cluster.send(Request::post(path).json(&body)).await?.json()
    }

    /// Reads a list with the loop of the HTTP reference. `path` has a query.
    async fn all_rows(&self, path: &str, field: &str) -> Vec<Value> {
        let (mut rows, mut request) = (Vec::new(), Request::get(path));
        for _ in 0..100 {
            let page: Value = self.cluster.send(request).await.unwrap().json().unwrap();
            rows.extend(page[field].as_array().unwrap().iter().cloned());
            let Some(next) = page.get("next").expect("every page has `next`").as_str() else { return rows };
            request = Request::get(format!("{path}&after={}", next.replace(' ', "%20")));
        }
        panic!("{path} has no last page")
    }

    /// Returns the first response, without retries.
    async fn once(&self, request: Request) -> Result<tenure_api::client::Reply, Diagnostic> {
        self.cluster.send_to(&self.server.address().to_string(), request).await
    }

    async fn echo(&self) -> String {
        let answer = self.post("/v1/tasks", json!({ "kind": "tenure.echo", "payload": { "a": 1 } })).await.unwrap();
        answer["id"].as_str().unwrap().to_owned()
    }
}

impl Fixture {
    /// Opens a session and returns its id.
    async fn session(&self) -> String {
        let opened = self.post("/v1/sessions", json!({ "ttl_ms": 60_000 })).await.unwrap();
        opened["session"].as_str().unwrap().to_owned()
    }

    /// Sends raw bytes, and reads until the node closes the connection.
    async fn raw(&self, request: impl AsRef<[u8]>) -> String {
        let mut connection = TcpStream::connect(self.server.address()).await.unwrap();
        connection.write_all(request.as_ref()).await.unwrap();
        let mut answer = Vec::new();
        connection.read_to_end(&mut answer).await.unwrap();
        String::from_utf8_lossy(&answer).into_owned()
    }

    /// Opens a stream, and waits until the node has accepted it.
    async fn stream(&self, path: &str) -> Listener {
        let address = self.server.address();
        let mut connection = TcpStream::connect(address).await.unwrap();
        let request = format!("GET {path} HTTP/1.1\r\nhost: {address}\r\n\r\n");
        connection.write_all(request.as_bytes()).await.unwrap();
        let mut listener = Listener { connection, heard: String::new() };
        listener.until("text/event-stream").await;
        listener
    }
}

/// A client that reads a stream.
struct Listener {
    connection: TcpStream,
    heard: String,
}

impl Listener {
    /// Reads until the stream contains `word`.
    async fn until(&mut self, word: &str) {
        let mut buffer = [0; 4096];
        while !self.heard.contains(word) {
            let read = self.connection.read(&mut buffer).await.unwrap();
            assert_ne!(read, 0, "it ended, and said no {word}: {}", self.heard);
            self.heard.push_str(&String::from_utf8_lossy(&buffer[..read]));
        }
    }
}

/// Returns the outcome that a node reports for the result of a handler.
fn outcome_of(cx: &TaskCx, result: Result<bytes::Bytes, TaskError>) -> Outcome {
    let error = match result {
        Ok(output) => return Outcome::Done { output, effects: cx.take_effects() },
        Err(error) => error,
    };
    match error.suspension() {
        Some(suspension) => Outcome::Suspended(suspension.clone()),
        None => Outcome::Failed { message: error.message().into(), retry: error.is_retryable(), output: "".into() },
    }
}

/// Returns the OpenAPI description.
fn description() -> Value {
    serde_json::from_str(tenure_api::openapi::TEXT).unwrap()
}
