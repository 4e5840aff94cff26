//! Clients that write and read a few keys all the time, and record the answers.
//!
//! The answers must be linearizable: one register per key could have given them, no matter what happened to the
//! cluster.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use axum::http::Method;
use parking_lot::Mutex;
use tenure::diagnostic::{Code, Diagnostic};
use tenure_api::client::{Cluster, Request};
use tenure_protocol::Revision;
use tenure_protocol::linearizability::{ObservedHistory, RegisterAct, RegisterModel, Timed, WriteAnswer};
use tenure_state::Expect;
use tokio::task::JoinHandle;

use super::{TestCluster, sized};

/// Running clients. Each asks another node first.
pub struct Clients {
    clock: Arc<Clock>,
    clients: Vec<JoinHandle<Notes>>,
}

/// Operations, each with the number of its key.
type Notes = Vec<(usize, Timed<RegisterAct>)>;

/// The data that all clients share.
struct Clock {
    begin: Instant,
    /// The next value. Every write has a value of its own.
    values: AtomicU64,
    /// Number of operations with a known outcome.
    answers: AtomicU64,
    /// Errors of operations that failed or have an unknown outcome.
    failures: Mutex<Vec<String>>,
    is_over: AtomicBool,
}

impl Clients {
    /// Starts the clients. They give up on a request after two seconds.
    pub fn start(cluster: &TestCluster) -> Self {
        Self::with_timeout(cluster, TRY)
    }

    /// Starts the clients with another time limit for a request.
    pub fn with_timeout(cluster: &TestCluster, timeout: Duration) -> Self {
        let clock = Arc::new(Clock {
            begin: Instant::now(),
            values: AtomicU64::new(1),
            answers: AtomicU64::new(0),
            failures: Mutex::default(),
            is_over: AtomicBool::new(false),
        });
        let clients = (0..)
            .zip(cluster.spread(CLIENTS))
            .map(|(client, nodes)| {
                let clock = clock.clone();
                cluster.spawn(async move { drive(nodes.timeout(timeout), &clock, client).await })
            })
            .collect();
        Self { clock, clients }
    }

    /// Waits for `answers` more operations with a known outcome.
    pub fn go_on(&self, cluster: &TestCluster, answers: u64) {
        let before = self.clock.answers.load(Ordering::SeqCst);
        cluster.until("clients get answers", || self.clock.answers.load(Ordering::SeqCst) >= before + answers);
    }

    /// Returns the errors of all requests that failed or have an unknown outcome so far.
    pub fn failures(&self) -> Vec<String> {
        self.clock.failures.lock().clone()
    }

    /// Waits for more answers, twenty for each key on average. Then stops the clients and checks their records.
    pub fn check(self, cluster: &TestCluster) {
        self.go_on(cluster, 20 * KEYS as u64);
        self.clock.is_over.store(true, Ordering::SeqCst);
        let mut history = ObservedHistory::default();
        for client in self.clients {
            for (key, act) in cluster.wait(client).expect("a client does not panic") {
                history.add(key, act);
            }
        }
        let unknown = history.iter().flat_map(|(_, acts)| acts).filter(|act| act.end.is_none()).count();
        eprintln!("{} acts, {unknown} of unknown outcome", history.len());
        assert!(history.iter().all(|(_, acts)| acts.len() > 10), "each key was used");
        assert_eq!(history.check(RegisterModel::of), Ok(0), "every key has an order");
    }
}

impl Clock {
    fn now(&self) -> u64 {
        u64::try_from(self.begin.elapsed().as_nanos()).expect("a test is short")
    }

    fn fail(&self, error: &Diagnostic) {
        self.failures.lock().push(format!("{error:?}"));
    }
}

async fn drive(cluster: Cluster, clock: &Clock, seed: u64) -> Notes {
    let mut notes = Vec::new();
    let mut last_seen = [None; KEYS];
    let mut step = seed * 7;
    while !clock.is_over.load(Ordering::SeqCst) {
        step += 1;
        let key = (step % KEYS as u64) as usize;
        let value = clock.values.fetch_add(1, Ordering::SeqCst);
        let begin = clock.now();
        let seen = match (step / KEYS as u64 % 3, last_seen[key]) {
            (0, _) => put(&cluster, clock, key, value).await,
            (1, Some(expect)) => cas(&cluster, clock, key, value, expect).await,
            _ => get(&cluster, clock, key).await,
        };
        let end = clock.now();
        if let Some((act, is_known)) = seen {
            if let RegisterAct::Read(Some((_, revision))) = act {
                last_seen[key] = Some(revision);
            }
            clock.answers.fetch_add(u64::from(is_known), Ordering::SeqCst);
            notes.push((key, Timed { begin, end: is_known.then_some(end), act }));
        }
        // The pause keeps the history short.
        tokio::time::sleep(Duration::from_millis(sized(80, 5))).await;
    }
    notes
}

fn path(key: usize) -> String {
    format!("/v1/kv/register-{key}")
}

/// Returns the operation and whether its outcome is known. Returns `None` if it was certainly not done.
async fn put(cluster: &Cluster, clock: &Clock, key: usize, value: u64) -> Option<(RegisterAct, bool)> {
    let request = Request::new(Method::PUT, path(key)).bytes(value.to_string());
    write(cluster, clock, request, value, Expect::Any).await
}

async fn cas(
    cluster: &Cluster,
    clock: &Clock,
    key: usize,
    value: u64,
    expect: Revision,
) -> Option<(RegisterAct, bool)> {
    let request = Request::new(Method::PUT, path(key)).bytes(value.to_string());
    let request = request.header("if-match", &expect.0.to_string());
    write(cluster, clock, request, value, Expect::Revision(expect)).await
}

async fn write(
    cluster: &Cluster,
    clock: &Clock,
    request: Request,
    value: u64,
    expect: Expect,
) -> Option<(RegisterAct, bool)> {
    let answer = match cluster.send(request).await {
        Ok(reply) => WriteAnswer::Done(revision(&reply)?),
        Err(error) if error.maybe_applied => {
            clock.fail(&error);
            WriteAnswer::Unknown
        }
        Err(error) if error.code == Code::Conflict => WriteAnswer::Conflict(None),
        Err(error) => {
            clock.fail(&error);
            return None;
        }
    };
    Some((RegisterAct::Write { value: Some(value), expect, answer }, answer != WriteAnswer::Unknown))
}

async fn get(cluster: &Cluster, clock: &Clock, key: usize) -> Option<(RegisterAct, bool)> {
    match cluster.send(Request::get(path(key))).await {
        Ok(reply) => {
            let value = std::str::from_utf8(&reply.body).ok()?.parse().ok()?;
            Some((RegisterAct::Read(Some((value, revision(&reply)?))), true))
        }
        Err(error) if error.code == Code::NotFound => Some((RegisterAct::Read(None), true)),
        Err(error) => {
            clock.fail(&error);
            None
        }
    }
}

fn revision(reply: &tenure_api::client::Reply) -> Option<Revision> {
    reply.headers.get("x-revision")?.to_str().ok()?.parse().ok().map(Revision)
}

const CLIENTS: usize = 4;

const KEYS: usize = 8;

const TRY: Duration = Duration::from_secs(2);
