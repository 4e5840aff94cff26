//! The measurements of the benchmark that compares Tenure's gateway with ZooKeeper. Each returns one number:
//! milliseconds, or requests per second.
//!
//! A *load* repeats one operation on a *znode*, which is a node of ZooKeeper's tree. `Roles` has the addresses of the
//! leader and of the followers among the servers under test. On a client, `send` and `receive` are the two halves of a
//! request, so several can be in flight. `require` does both, and fails if the server refuses the request.

use std::time::{Duration, Instant};

use bytes::Bytes;
use futures_util::future::try_join_all;
use tenure_api::diagnostic::{Code, Diagnostic};
use tenure_cli::keys::zookeeper::client::{ZooKeeper, create};
use tenure_cli::shell::output::ms;
use tenure_lab::bench::figure::median;
use tenure_zookeeper::wire::{ConnectRequest, Create, Request};

use super::servers::{Roles, Servers};

/// The operation of a load.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum LoadOperation {
    Create,
    Set,
    Get,
    /// A read of a client that accepts stale data. In ZooKeeper, every read may be stale.
    GetOld,
    /// Writes and reads of one znode in turns.
    Mixed,
}

/// A connection with a znode of its own.
struct LoadConnection {
    client: ZooKeeper,
    path: String,
    kind: LoadOperation,
    sent: u64,
}

/// Returns the median time of one request at a time.
pub(super) async fn latency(address: &str, kind: LoadOperation, duration: Duration) -> Result<f64, Diagnostic> {
    let mut load = LoadConnection::begin(address, kind).await?;
    let (begin, mut times) = (Instant::now(), Vec::new());
    while begin.elapsed() < duration {
        let sent = Instant::now();
        load.send();
        load.receive().await?;
        times.push(ms(sent.elapsed()));
    }
    load.end().await.map(|()| median(times))
}

/// Returns the requests per second of several connections, each with many in flight.
pub(super) async fn rate(roles: &Roles, kind: LoadOperation, duration: Duration) -> Result<f64, Diagnostic> {
    let addresses = roles.followers.iter().chain([&roles.leader]).cycle().take(CONNECTIONS);
    let mut loads = try_join_all(addresses.map(|address| LoadConnection::begin(address, kind))).await?;
    let begin = Instant::now();
    let run = async |load: &mut LoadConnection| {
        (0..IN_FLIGHT).for_each(|_| load.send());
        while begin.elapsed() < duration {
            load.receive().await?;
            load.send();
        }
        for _ in 0..IN_FLIGHT {
            load.receive().await?;
        }
        Ok::<_, Diagnostic>(load.sent)
    };
    let rate =
        try_join_all(loads.iter_mut().map(run)).await?.iter().sum::<u64>() as f64 / begin.elapsed().as_secs_f64();
    try_join_all(loads.into_iter().map(LoadConnection::end)).await.map(|_| rate)
}

/// Returns the median time from a write at one follower to its event at the other.
pub(super) async fn watch(roles: &Roles, duration: Duration) -> Result<f64, Diagnostic> {
    let mut writer = LoadConnection::begin(&roles.followers[0], LoadOperation::Set).await?;
    let mut watcher = ZooKeeper::open(&roles.followers[1], SESSION_TIMEOUT).await?;
    watcher.require(&Request::Sync { path: "/".into() }).await?;
    let (begin, mut times) = (Instant::now(), Vec::new());
    while begin.elapsed() < duration {
        watcher.require(&Request::GetData { path: writer.path.clone(), watch: true }).await?;
        let sent = Instant::now();
        writer.send();
        // The time is taken when the event arrives, even if the response to the write comes later.
        let notified = async { watcher.event().await.map(|_| sent.elapsed()) };
        let ((), event_delay) = tokio::try_join!(writer.receive(), notified)?;
        times.push(ms(event_delay));
    }
    watcher.require(&Request::CloseSession).await?;
    writer.end().await.map(|()| median(times))
}

/// Returns the time by which an ephemeral znode outlives the timeout of its session, counted from the last request.
pub(super) async fn expiry(roles: &Roles) -> Result<f64, Diagnostic> {
    let mut owner = ZooKeeper::open(&roles.followers[0], SHORT_SESSION_TIMEOUT).await?;
    let mut watcher = ZooKeeper::open(&roles.followers[1], SESSION_TIMEOUT).await?;
    let path = new_path();
    // The flag 1 makes the znode ephemeral.
    owner.require(&Request::Create(Create { flags: 1, ..create(path.clone(), None) })).await?;
    watcher.require(&Request::Sync { path: "/".into() }).await?;
    watcher.require(&Request::Exists { path: path.clone(), watch: true }).await?;
    // ZooKeeper expires sessions only at its ticks. The random pause puts the last request anywhere between two ticks.
    tokio::time::sleep((SHORT_SESSION_TIMEOUT / 2).mul_f64(rand::random())).await;
    let last = Instant::now();
    owner.require(&Request::Exists { path, watch: false }).await?;
    let timeout_ms = owner.session.timeout_ms;
    drop(owner);
    watcher.event().await?;
    let late = ms(last.elapsed()) - f64::from(timeout_ms);
    watcher.require(&Request::CloseSession).await.map(|_| late)
}

/// Kills the leader, and returns the time until a write is acknowledged. The client resumes its session immediately
/// whenever it loses its connection. Real clients wait up to a second before that.
pub(super) async fn failover(servers: &mut Servers) -> Result<f64, Diagnostic> {
    let roles = servers.roles().await?;
    let mut load = LoadConnection::begin(&roles.followers[0], LoadOperation::Set).await?;
    let killed = Instant::now();
    servers.kill(roles.leader_at);
    load.send();
    let mut addresses = roles.followers.iter().cycle();
    while let Err(error) = load.receive().await {
        if killed.elapsed() > SESSION_TIMEOUT {
            return Err(error);
        }
        tokio::time::sleep(RETRY_PAUSE).await;
        if let Ok(client) = ZooKeeper::connect(addresses.next().expect("a cycle has no end"), load.client.hello()).await
        {
            load.client = client;
            load.send();
        }
    }
    let gap = ms(killed.elapsed());
    load.end().await?;
    servers.restart(roles.leader_at)?;
    servers.roles().await?;
    tokio::time::sleep(RESTART_PAUSE).await;
    Ok(gap)
}

impl LoadConnection {
    async fn begin(address: &str, kind: LoadOperation) -> Result<Self, Diagnostic> {
        let hello = ConnectRequest {
            timeout_ms: SESSION_TIMEOUT.as_millis() as i32,
            read_only: Some(kind == LoadOperation::GetOld),
            ..ConnectRequest::default()
        };
        let (mut client, path) = (ZooKeeper::connect(address, hello).await?, new_path());
        client.require(&Request::Create(create(path.clone(), DATA))).await?;
        Ok(Self { client, path, kind, sent: 0 })
    }

    fn send(&mut self) {
        let path = self.path.clone();
        self.client.send(&match self.kind {
            LoadOperation::Create => Request::Create(create(format!("{path}/{}", self.sent), DATA)),
            LoadOperation::Get | LoadOperation::GetOld => Request::GetData { path, watch: false },
            LoadOperation::Mixed if self.sent % 2 == 1 => Request::GetData { path, watch: false },
            // The version -1 matches any version of the znode.
            LoadOperation::Set | LoadOperation::Mixed => Request::SetData { path, data: DATA, version: -1 },
        });
        self.sent += 1;
    }

    async fn receive(&mut self) -> Result<(), Diagnostic> {
        let refused = |code| Diagnostic::new(Code::Invalid, format!("a request of the benchmark was refused: {code}"));
        self.client.receive().await?.map(drop).map_err(refused)
    }

    /// Removes the znodes, so that each load finds the same tree, and ends the session.
    async fn end(mut self) -> Result<(), Diagnostic> {
        let child_count = if self.kind == LoadOperation::Create { self.sent } else { 0 };
        let children = (0..child_count).map(|number| format!("{}/{number}", self.path));
        let deletes: Vec<_> =
            children.chain([self.path.clone()]).map(|path| Request::Delete { path, version: -1 }).collect();
        for part in deletes.chunks(1_000) {
            self.client.require(&Request::Multi(part.to_vec())).await?;
        }
        self.client.require(&Request::CloseSession).await.map(drop)
    }
}

fn new_path() -> String {
    format!("/bench-{:016x}", rand::random::<u64>())
}

const DATA: Option<Bytes> = Some(Bytes::from_static(&[b'x'; 100]));
const CONNECTIONS: usize = 6;
const IN_FLIGHT: usize = 32;
const SESSION_TIMEOUT: Duration = Duration::from_secs(30);

/// The shortest timeout that both systems allow by default.
const SHORT_SESSION_TIMEOUT: Duration = Duration::from_secs(4);

const RETRY_PAUSE: Duration = Duration::from_millis(5);

/// The pause after a restart, in which the server catches up and a JVM ends its start.
const RESTART_PAUSE: Duration = Duration::from_secs(2);
