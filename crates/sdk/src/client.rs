//! The client: access to the cluster, inside a node (`Node::client`) or from another process
//! ([`Client::connect`]).
//!
//! This file has the `Client` itself and its simplest queries. Each feature, such as `submit`, `kv` or `session`, adds
//! its own methods to [`Client`] in its own module.
//!
//! Take `client.quota()` as an example. It passes a `Query` to `read`, which, like `write`, is in the module
//! `internals`. The request becomes a `CallWork`, called *work* here. `call` checks that the cluster's version supports
//! the work, and `send` passes it to the `Backend`, which reaches the cluster. The `Answer` that comes back is an enum
//! of all possible responses, and `try_into` extracts the expected one.
//!
//! # Invariants
//!
//! * A write is executed only once, even if it is sent several times: retries within the deadline carry the same
//!   number.
//! * A read sees everything that was acknowledged before it began, unless the method is called `stale`.
//! * Dropping a future of a client ends the wait, but does not cancel the write.

mod internals;
pub mod polling;
mod version;

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use tenure_actors::KeptSession;
use tenure_api::diagnostic::Diagnostic;
use tenure_protocol::client::{CallWork, Consistency};
use tenure_protocol::version::Version;
use tenure_protocol::{NodeId, Profile, SessionId, TaskId};
use tenure_state::bounds::Quota;
use tenure_state::{
    Answer, ClientEnd, OpenSession, Operation, PrefixQuota, Query, RightId, RightLine, Room, SessionView, Summary,
    TaskView, UnexpectedAnswer, WorkerView,
};
use tokio::sync::{Mutex, OwnedSemaphorePermit, Semaphore};

pub use self::internals::ClientInternals;
use self::version::SeenVersion;
use crate::actors::{Outbox, Received};
use crate::coordination::pause::Pause;
use crate::coordination::session::Session;
use crate::error::{self, Error};
use crate::handler::outputs::{StoredAnswer, StoredQuestion};
use crate::handler::slot::Slot;
use crate::handler::task_error::TaskError;

/// A client of the cluster, through which an application submits tasks, coordinates processes and stores keys.
///
/// Inside a node, get a client from [`Node::client`](struct.Node.html#method.client). In any other process, use
/// [`Client::connect`]. A client is cheap to clone.
///
/// ```no_run
/// # use std::time::Duration;
/// # use tenure::prelude::*;
/// # async fn example(node: Node) -> Result<(), Box<dyn std::error::Error>> {
/// let client = node.client();                                                      // inside a node
/// let client = Client::connect("orders", ["127.0.0.1:7001", "127.0.0.1:7002"]).await?; // in any process
/// let quick = client.clone().timeout(Duration::from_millis(200));                  // with a shorter timeout
/// match quick.kv().get("config/limit").await {
///     Ok(found) => println!("{found:?}"),
///     Err(error) if error.is_retryable() => println!("not now: {error}"),
///     Err(error) => return Err(error.into()),
/// }
/// # Ok(())
/// # }
/// ```
///
/// # Methods by subject
///
/// | subject | main methods |
/// |---|---|
/// | connections | [`connect`](Self::connect), [`connect_with`](Self::connect_with), [`connect_with_secret`](Self::connect_with_secret), [`timeout`](Self::timeout), [`stale`](Self::stale) |
/// | leader election and locks | [`election`](Self::election), [`lock`](Self::lock), [`semaphore`](Self::semaphore) |
/// | membership and failure detection | [`group`](Self::group), [`session`](Self::session), [`members`](Self::members), [`shards`](Self::shards) |
/// | other coordination primitives | [`barrier`](Self::barrier), [`queue`](Self::queue), [`once`](Self::once) |
/// | keys and counters | [`kv`](Self::kv), [`tree`](Self::tree), [`counter`](Self::counter) |
/// | tasks | [`submit`](Self::submit), [`job`](Self::job), [`set_schedule`](Self::set_schedule), [`set_limit`](Self::set_limit), [`tasks`](Self::tasks) |
/// | actors | [`to`](Self::to), [`actor`](Self::actor), [`actors`](Self::actors), `sharded`, `singleton`, `call_singleton` |
/// | monitoring | [`status`](Self::status), [`events`](Self::events), [`nodes`](Self::nodes), [`sessions`](Self::sessions), [`rights`](Self::rights), [`explain`](Self::explain) |
/// | administration | [`quota`](Self::quota), [`set_quota`](Self::set_quota), [`create_token`](Self::create_token), [`revoke_token`](Self::revoke_token), [`end_session`](Self::end_session) |
#[derive(Clone)]
pub struct Client {
    backend: Arc<dyn Backend>,
    timeout: Duration,
    /// The timers of the cluster, as far as the creator of this client knows them.
    profile: Profile,
    /// The session that owns all claims for which the caller names no session. It is opened when it is first needed.
    shared: Arc<Mutex<Option<Session>>>,
    /// Consistency of reads: linearizable or stale.
    consistency: Consistency,
    /// Permits for requests that claim or release a coordination primitive. Such a request continues after its caller
    /// has stopped waiting.
    claim_permits: Arc<Semaphore>,
    /// If this client was given to a task's handler, the worker slot of that attempt. See `lending`.
    pub(crate) slot: Slot,
    /// The [depth](tenure_protocol::sharding::Callers::depth) of the actor to which this client was given: the number
    /// of handlers that wait for its current message in a chain of nested calls. It is zero for an attempt or a turn.
    #[cfg(feature = "ractor-0-16")]
    pub(crate) actor_depth: Option<Arc<std::sync::atomic::AtomicU8>>,
    /// The caches that all clients of this backend share.
    memo: Arc<SharedCaches>,
    /// Batches concurrent messages to actors into one request.
    outbox: Arc<Outbox>,
    /// An observer of all calls, if one was set.
    witness: Option<Witness>,
}

/// A function that sees each call before it is sent, and may ask for its result.
#[doc(hidden)]
pub type Witness = fn(&CallWork) -> Option<OnResult>;

/// The receiver of the result of a call. It is dropped without a result if the caller stops waiting.
#[doc(hidden)]
pub type OnResult = Box<dyn FnOnce(&Result<Answer, Error>) + Send>;

impl Client {
    /// Returns the steps of the tasks that the worker of this client's node has suspended.
    pub(crate) fn step_cache(&self) -> &crate::handler::known_steps::StepCache {
        &self.memo.steps
    }
}

/// The data that all clients of one backend share.
#[derive(Default)]
struct SharedCaches {
    /// The cluster version as far as it is known.
    version: SeenVersion,
    /// The replies of actors that this process has received and not yet confirmed.
    received: Received,
    steps: crate::handler::known_steps::StepCache,
    #[cfg(feature = "ractor-0-16")]
    proxies: crate::actors::singleton::Proxies,
    #[cfg(feature = "ractor-0-16")]
    sharded: crate::actors::sharded::ShardedKinds,
}

/// Transport of calls to the client state machine, which may run in this process or behind a connection.
pub trait Backend: Send + Sync + 'static {
    /// Executes the work, or returns an error after `timeout`.
    fn call(&self, work: CallWork, timeout: Duration) -> BoxFuture<'_, Result<Answer, Error>>;

    /// Opens a session and renews it until it is ended.
    fn keep(&self, opening: OpenSession, timeout: Duration) -> BoxFuture<'_, Result<KeptSession, Error>>;

    /// Ends a session that [`Self::keep`] has opened, in the background.
    fn end(&self, session: SessionId);

    /// The node in whose process this client runs, with its incarnation, if there is one.
    fn host(&self) -> Option<tenure_state::Host>;

    /// Returns the router for messages to sharded actors, if this transport has links.
    fn router(&self) -> Option<tenure_actors::router::Router> {
        None
    }

    /// Returns the number of calls of this process that are in progress.
    fn calls(&self) -> usize {
        0
    }

    /// Returns the cluster that has responded last, if the transport can outlive a cluster. A node cannot.
    fn cluster(&self) -> Option<tenure_protocol::ClusterId> {
        None
    }

    /// Returns the version of the cluster, as far as this process has applied the log. `None` if it has no log.
    fn version(&self) -> BoxFuture<'_, Option<Version>> {
        Box::pin(std::future::ready(None))
    }

    /// Sends a request to the node `holder` about the outputs of commands that it stores as files. The caller has
    /// checked that its user may read them.
    fn ask_stored(&self, _holder: NodeId, _question: StoredQuestion) -> BoxFuture<'_, StoredAnswer> {
        Box::pin(std::future::ready(StoredAnswer::Unavailable("this client reaches no files of nodes".into())))
    }

    /// Opens the content of an upload, for a command that runs on this node.
    fn open_upload(&self, _hash: tenure_state::UploadHash) -> BoxFuture<'_, Result<std::fs::File, TaskError>> {
        Box::pin(std::future::ready(Err(TaskError::fatal("this worker cannot receive files"))))
    }

    /// Returns the wall-clock time, from which the first run of a schedule is computed. A test cluster can move it
    /// forward.
    fn date(&self) -> tenure_protocol::UnixTime {
        tenure_protocol::UnixTime(tenure_actors::unix_ms())
    }

    /// Returns the switch with which a test cluster pauses the guards of this client.
    fn pause(&self) -> Option<&Pause> {
        None
    }

    /// Returns the prefix of all names that the calls may use. It is empty unless a token limits them.
    fn name_prefix(&self) -> &str {
        ""
    }
}

/// # Call options, cluster status and quotas
impl Client {
    #[doc(hidden)]
    pub fn new(backend: Arc<dyn Backend>, profile: Profile) -> Self {
        let (shared, claim_permits) = (Arc::default(), Arc::new(Semaphore::new(CLAIMS_IN_FLIGHT_MAX)));
        Self {
            backend,
            timeout: TIMEOUT,
            profile,
            shared,
            consistency: Consistency::Linearizable,
            claim_permits,
            slot: Slot::default(),
            #[cfg(feature = "ractor-0-16")]
            actor_depth: None,
            memo: Arc::default(),
            outbox: Arc::default(),
            witness: None,
        }
    }

    // Returns a client for the handler of an attempt. While the handler waits for other tasks through this client, it
    // lends its `slot` to the worker, which can run another attempt in it.
    #[doc(hidden)]
    #[must_use]
    pub fn lending(self, slot: Slot) -> Self {
        Self { slot, ..self.for_handler() }
    }

    /// Returns a client for the handler of a task or of a durable actor. A sharded actor may be waiting for that
    /// handler. So `actor_depth` is set, which marks the handler's calls to sharded actors as nested calls. A shard
    /// still accepts such calls while it is moving to another node.
    pub(crate) fn for_handler(self) -> Self {
        Self {
            #[cfg(feature = "ractor-0-16")]
            actor_depth: Some(Arc::default()),
            ..self
        }
    }

    /// Returns a client for stale reads: it reads the local state of the node that it contacts, even if there is no
    /// quorum. The newest writes may be missing. This client cannot write, because a decision based on stale data may
    /// be wrong.
    #[must_use]
    pub fn stale(mut self) -> Self {
        self.consistency = Consistency::Stale;
        self.outbox = Arc::default();
        self
    }

    /// Sets the timeout of each call. The default is ten seconds.
    #[must_use]
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.timeout = timeout;
        self
    }

    /// Lists tasks with ids greater than `after`, at most `limit`, oldest first.
    ///
    /// ```no_run
    /// # use tenure::prelude::*;
    /// # async fn example(client: Client) -> Result<(), Error> {
    /// let mut after = TaskId(0);
    /// loop {
    ///     let page = client.tasks(after, 100).await?;
    ///     let Some(last) = page.last() else { break };
    ///     after = last.id;
    ///     page.iter().for_each(|task| println!("{}: {:?}", task.id, task.state));
    /// }
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    ///
    /// See [`Error`].
    pub async fn tasks(&self, after: TaskId, limit: u32) -> Result<Vec<TaskView>, Error> {
        Ok(self.read(Query::Tasks { after, limit }).await?.try_into()?)
    }

    /// Lists tasks, at most `limit`, newest first. If `before` is given, only tasks with smaller ids are listed.
    ///
    /// # Errors
    ///
    /// See [`Error`].
    pub async fn newest_tasks(&self, before: Option<TaskId>, limit: u32) -> Result<Vec<TaskView>, Error> {
        Ok(self.read(Query::NewestTasks { before, limit }).await?.try_into()?)
    }

    /// Returns the quota and how much of it is in use, in bytes. The quota limits the total memory that tasks, keys,
    /// coordination primitives and counters may use on each node that stores them.
    ///
    /// # Errors
    ///
    /// See [`Error`].
    pub async fn quota(&self) -> Result<Room, Error> {
        Ok(self.read(Query::Room).await?.try_into()?)
    }

    /// Sets the quota, in bytes, from 64 MiB to 1 TiB. Every node that stores the data needs this much memory for it.
    /// If the data is already larger than the new quota, nothing is removed, but nothing can be added.
    ///
    /// # Errors
    ///
    /// [`Error::Invalid`] if the quota is out of range; see [`Error`].
    pub async fn set_quota(&self, bytes: u64) -> Result<(), Error> {
        Ok(self.write(Operation::SetQuota(Quota(bytes))).await?.try_into()?)
    }

    /// Lists the prefixes that have a quota of their own, and how much of each quota is in use.
    ///
    /// # Errors
    ///
    /// See [`Error`].
    pub async fn prefix_quotas(&self) -> Result<Vec<PrefixQuota>, Error> {
        self.read_as(Query::PrefixQuotas).await
    }

    /// Limits the total size, in bytes, of the tasks, jobs and keys whose names begin with a prefix. `None` clears the
    /// limit.
    ///
    /// # Errors
    ///
    /// [`Error::Invalid`] if the prefix is empty or overlaps another one with a quota, or if 256 prefixes already have
    /// a quota; see [`Error`].
    pub async fn set_prefix_quota(&self, prefix: impl Into<String>, bytes: Option<u64>) -> Result<(), Error> {
        Ok(self.write(Operation::SetPrefixQuota { prefix: prefix.into(), bytes }).await?.try_into()?)
    }

    /// Turns an error of this client into a diagnostic that can be shown to users. If a submission failed with
    /// [`Error::Busy`] because the cluster is full, the diagnostic says how many tasks are waiting and how much of the
    /// quota they use.
    ///
    /// ```no_run
    /// # use tenure::prelude::*;
    /// # async fn example(client: Client) {
    /// if let Err(error) = client.submit_raw("report", "42").await {
    ///     let why = client.explain(error).await;
    ///     eprintln!("{}; {}", why.message, why.hint.unwrap_or_default());
    /// }
    /// # }
    /// ```
    pub async fn explain(&self, error: Error) -> Diagnostic {
        if error != Error::Busy {
            return error.into();
        }
        self.diagnose_full_cluster().await.unwrap_or_else(|| self.busy())
    }

    /// Returns the diagnostic for a cluster whose quota allows no further tasks. Returns `None` if the cluster is not
    /// full, or if its usage cannot be read.
    async fn diagnose_full_cluster(&self) -> Option<Diagnostic> {
        let client = self.clone().timeout(STATS_TIMEOUT);
        let room = client.quota().await.ok()?;
        error::full(&room, client.status().await.ok()?.pending)
    }

    /// Lists the nodes that have a session.
    ///
    /// # Errors
    ///
    /// See [`Error`].
    pub async fn nodes(&self) -> Result<Vec<WorkerView>, Error> {
        Ok(self.read(Query::Nodes).await?.try_into()?)
    }

    /// Returns a summary of the replicated state: counts of its contents, its revision and its hash.
    ///
    /// # Errors
    ///
    /// See [`Error`].
    pub async fn status(&self) -> Result<Summary, Error> {
        Ok(self.read(Query::Summary).await?.try_into()?)
    }

    /// Lists client sessions with ids greater than `after`, at most `limit`.
    ///
    /// # Errors
    ///
    /// See [`Error`].
    pub async fn sessions(&self, after: SessionId, limit: u32) -> Result<Vec<SessionView>, Error> {
        Ok(self.read(Query::Sessions { after, limit }).await?.try_into()?)
    }

    /// Lists at most `limit` of the locks, elections and other coordination primitives that are in use, ordered by type
    /// and name. The API calls these primitives *rights*. To get the next page, pass the id of the last entry as
    /// `after`.
    ///
    /// # Errors
    ///
    /// See [`Error`].
    pub async fn rights(&self, after: Option<RightId>, limit: u32) -> Result<Vec<RightLine>, Error> {
        Ok(self.read(Query::Rights { after, limit }).await?.try_into()?)
    }

    /// Ends a client session immediately, even if it belongs to another process. This releases the session's locks and
    /// other primitives, and deletes its ephemeral keys.
    ///
    /// # Errors
    ///
    /// [`Error::NoSession`] if there is no such session; see [`Error`].
    pub async fn end_session(&self, session: SessionId) -> Result<(), Error> {
        Ok(self.write(Operation::EndSession { session, cause: ClientEnd::Killed }).await?.try_into()?)
    }

    /// Waits for a permit to send a claim or a release. Such a request continues until its result is known. The permits
    /// keep such requests from crowding out the client's other calls.
    pub(crate) async fn claim_permit(&self) -> OwnedSemaphorePermit {
        Arc::clone(&self.claim_permits).acquire_owned().await.expect("nobody closes it")
    }

    pub(crate) fn is_stale(&self) -> bool {
        self.consistency == Consistency::Stale
    }

    pub(crate) fn outbox(&self) -> &Outbox {
        &self.outbox
    }

    /// Returns the replies of actors that this process has received and not yet confirmed.
    pub(crate) fn received(&self) -> &Received {
        &self.memo.received
    }

    #[cfg(feature = "ractor-0-16")]
    pub(crate) fn proxies(&self) -> &crate::actors::singleton::Proxies {
        &self.memo.proxies
    }

    #[cfg(feature = "ractor-0-16")]
    pub(crate) fn sharded_kinds(&self) -> &crate::actors::sharded::ShardedKinds {
        &self.memo.sharded
    }

    /// Returns a new client with the same transport. A task that holds it keeps nothing of this client alive.
    #[cfg(feature = "ractor-0-16")]
    pub(crate) fn detached(&self) -> Self {
        Self::new(self.backend.clone(), self.profile)
    }

    /// Returns the session that owns all claims for which the caller names no session.
    pub(crate) fn shared(&self) -> &Mutex<Option<Session>> {
        &self.shared
    }

    /// Returns a clone that does not share the session of this client.
    pub(crate) fn unshared(&self) -> Self {
        Self { shared: Arc::default(), ..self.clone() }
    }

    /// Sends work, unless it needs an upgrade of the cluster that has not finished.
    async fn call(&self, work: CallWork, mut timeout: Duration) -> Result<Answer, Error> {
        if !self.memo.version.covers(version::needed_by(&work)) {
            let began = tokio::time::Instant::now();
            Box::pin(version::check(self, &work, timeout)).await?;
            timeout = timeout.saturating_sub(began.elapsed());
        }
        self.send(work, timeout).await
    }

    /// Sends work whatever the version of the cluster is. A refusal is an error.
    fn send(&self, work: CallWork, timeout: Duration) -> impl Future<Output = Result<Answer, Error>> + Send {
        let on_result = self.witness.and_then(|witness| witness(&work));
        let call = self.backend.call(work, timeout);
        async move {
            let result = match call.await {
                Ok(Answer::Refused(refused)) => Err(Error::from(refused)),
                result => result,
            };
            if let Some(on_result) = on_result {
                on_result(&result);
            }
            result
        }
    }
}

impl std::fmt::Debug for Client {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Client").field("timeout", &self.timeout).finish_non_exhaustive()
    }
}

/// Sends a long poll, a query that waits for a change, and repeats it while there is no quorum. Cancellation safe.
pub async fn long(client: &Client, query: Query) -> Result<Answer, Error> {
    let patient = client.clone().timeout(LONG_POLL_TIMEOUT);
    loop {
        match patient.read(query.clone()).await {
            // This error may come immediately if the client has stopped.
            Err(Error::NoQuorum { .. }) => tokio::time::sleep(PAUSE).await,
            answered => return answered,
        }
    }
}

/// Repeats a request until the cluster responds. A repetition must do no harm. Cancellation safe.
pub(crate) async fn until_answered(client: &Client, work: CallWork) -> Result<Answer, Error> {
    loop {
        match client.call(work.clone(), LONG_POLL_TIMEOUT).await {
            Err(error) if error.is_retryable() => tokio::time::sleep(PAUSE).await,
            answered => return answered,
        }
    }
}

/// Converts the outcome of opening a session for `Backend::keep`. If the cluster has answered with anything but a new
/// session, that answer becomes an error.
pub fn kept(opened: Result<KeptSession, Answer>) -> Result<KeptSession, Error> {
    opened.map_err(|answer| match answer {
        Answer::Refused(refused) => refused.into(),
        other => unexpected(&other),
    })
}

/// Returns the error for a response that does not fit its request. The cluster is newer than this client, or there is a
/// bug.
pub fn unexpected(answer: &Answer) -> Error {
    UnexpectedAnswer::from(answer.clone()).into()
}

/// Number of claims and releases of one client that may be in flight. It is far below the limit for calls.
const CLAIMS_IN_FLIGHT_MAX: usize = 256;

const TIMEOUT: Duration = Duration::from_secs(10);

/// Time limit of one query that waits for a change.
const LONG_POLL_TIMEOUT: Duration = Duration::from_hours(1);

/// Pause before an unanswered query is repeated.
pub(crate) const PAUSE: Duration = Duration::from_millis(100);

/// Time limit for each query for the diagnostic about a full cluster.
const STATS_TIMEOUT: Duration = Duration::from_millis(500);

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_busy_client_names_the_limits_and_the_number_of_its_calls() {
        let why = crate::fixtures::idle_client().explain(Error::Busy).await;
        assert!(why.message.contains("65,536 calls"), "{}", why.message);
        assert_eq!(why.causes, ["this process has 0 calls in progress"]);
    }
}
