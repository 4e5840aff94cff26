//! Clients that take and release a few locks, sometimes as readers, and record the answers.
//!
//! The answers must be linearizable: one lock per name could have given them.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use axum::http::Method;
use tenure::diagnostic::Code;
use tenure_api::client::{Cluster, Request};
use tenure_api::types::{Claim, NewClaim, NewSession, OpenedSession};
use tenure_protocol::linearizability::{Lock, LockAct, ObservedHistory, Timed};
use tenure_protocol::{ClaimId, Fence};
use tokio::task::JoinHandle;

use super::TestCluster;

/// Running clients. Each asks another node first.
pub struct Lockers {
    shared: Arc<Shared>,
    clients: Vec<JoinHandle<Notes>>,
}

/// Operations, each with the number of its lock.
type Notes = Vec<(usize, Timed<LockAct>)>;

/// The data that all clients share.
struct Shared {
    begin: Instant,
    /// Number of claims whose id no client was told.
    unnamed: AtomicU64,
    /// Number of grants that a client was told.
    grants: AtomicU64,
    is_over: AtomicBool,
}

impl Lockers {
    /// Starts the clients.
    pub fn start(cluster: &TestCluster) -> Self {
        let shared = Arc::new(Shared {
            begin: Instant::now(),
            unnamed: AtomicU64::new(0),
            grants: AtomicU64::new(0),
            is_over: AtomicBool::new(false),
        });
        let clients = (0..)
            .zip(cluster.spread(CLIENTS))
            .map(|(client, nodes)| {
                let shared = shared.clone();
                cluster.spawn(async move { drive(nodes.timeout(TRY), &shared, client).await })
            })
            .collect();
        Self { shared, clients }
    }

    /// Waits until the clients have got enough grants. Then stops them and checks their records.
    pub fn check(self, cluster: &TestCluster) {
        cluster.until("locks are granted", || self.shared.grants.load(Ordering::SeqCst) > 20);
        self.shared.is_over.store(true, Ordering::SeqCst);
        let mut history = ObservedHistory::default();
        for client in self.clients {
            for (lock, act) in cluster.wait(client).expect("a client does not panic") {
                history.add(lock, act);
            }
        }
        let unknown = history.iter().flat_map(|(_, acts)| acts).filter(|act| act.end.is_none()).count();
        eprintln!("{} grants, {unknown} acts of unknown outcome", self.shared.grants.load(Ordering::SeqCst));
        assert_eq!(history.check(Lock::of), Ok(0), "every lock has an order");
    }
}

impl Shared {
    fn now(&self) -> u64 {
        u64::try_from(self.begin.elapsed().as_nanos()).expect("a test is short")
    }
}

async fn drive(cluster: Cluster, shared: &Shared, client: usize) -> Notes {
    let mut notes = Vec::new();
    let mut session = None;
    for step in client.. {
        if shared.is_over.load(Ordering::SeqCst) {
            break;
        }
        let Some(owner) = open(&cluster, &mut session).await else { continue };
        let (lock, is_shared) = (step % LOCKS, step % 3 == 0);
        if !hold(&cluster, shared, &owner, (lock, is_shared), &mut notes).await {
            // A claim of unknown outcome ends with its session.
            session = None;
            end(&cluster, &owner).await;
        }
        // The pause keeps the history short.
        tokio::time::sleep(PAUSE).await;
    }
    notes
}

/// Returns the session for the claims, and opens one if there is none.
async fn open(cluster: &Cluster, session: &mut Option<String>) -> Option<String> {
    if session.is_none() {
        let request = Request::post("/v1/sessions").json(&NewSession { ttl_ms: Some(TTL_MS), ..NewSession::default() });
        let opened: OpenedSession = cluster.send(request).await.and_then(|reply| reply.json()).ok()?;
        *session = Some(opened.session);
    }
    session.clone()
}

async fn end(cluster: &Cluster, session: &str) {
    let cluster = cluster.clone().patient();
    let request = || Request::new(Method::DELETE, format!("/v1/sessions/{session}")).repeatable();
    while cluster.send(request()).await.is_err_and(|error| error.code != Code::NotFound) {
        tokio::time::sleep(PAUSE).await;
    }
}

/// Takes a lock and releases it. Returns true if the outcome of both is known.
async fn hold(
    cluster: &Cluster,
    shared: &Shared,
    session: &str,
    (lock, is_shared): (usize, bool),
    notes: &mut Notes,
) -> bool {
    let path = format!("/v1/locks/lock-{lock}");
    let begin = shared.now();
    let claim = NewClaim { session: session.to_owned(), shared: is_shared, wait_ms: WAIT_MS, ..NewClaim::default() };
    let answer = cluster.send(Request::post(&path).json(&claim)).await.and_then(|reply| reply.json());
    let Some((claim, fence)) = answer.ok().and_then(grant) else {
        // A node may have waited in line for this client, got the lock, and released it again.
        let claim = ClaimId(u64::MAX - shared.unnamed.fetch_add(1, Ordering::SeqCst));
        notes.push((lock, Timed { begin, end: None, act: LockAct::Grant { claim, fence: None, is_shared } }));
        notes.push((lock, Timed { begin, end: None, act: LockAct::End(claim) }));
        return false;
    };
    shared.grants.fetch_add(1, Ordering::SeqCst);
    let act = LockAct::Grant { claim, fence: Some(fence), is_shared };
    notes.push((lock, Timed { begin, end: Some(shared.now()), act }));
    tokio::time::sleep(PAUSE).await;

    let begin = shared.now();
    let request = Request::new(Method::DELETE, format!("{path}/claims/{claim}?session={session}")).repeatable();
    let is_known = cluster.clone().patient().send(request).await.is_ok();
    notes.push((lock, Timed { begin, end: is_known.then(|| shared.now()), act: LockAct::End(claim) }));
    is_known
}

fn grant(answer: Claim) -> Option<(ClaimId, Fence)> {
    let claim = answer.claim.trim_start_matches('c').parse().ok()?;
    Some((ClaimId(claim), Fence(answer.fence?)))
}

const CLIENTS: usize = 4;

const LOCKS: usize = 2;

const TRY: Duration = Duration::from_secs(3);

const WAIT_MS: u64 = 1_000;

/// Longer than a test takes, because the session is not renewed.
const TTL_MS: u64 = 600_000;

const PAUSE: Duration = Duration::from_millis(20);
