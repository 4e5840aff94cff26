//! The client: access to the cluster, inside a node ([`crate::Node::client`]) or from another process
//! ([`Client::connect`]).
//!
//! # Invariants
//!
//! * A write is executed only once, even if it is sent several times: retries within the deadline carry the same
//!   number.
//! * A read sees everything that was acknowledged before it began, unless the method is called `stale`.
//! * Dropping a future of this module ends the wait, but does not cancel the write.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use actors::KeptSession;
use bytes::Bytes;
use futures_util::future::BoxFuture;
use protocol::client::{Consistency, Work};
use protocol::state::limits::{Quota, check_tasks, fitting};
use protocol::state::{
    Answer, Changes, ClientEnd, LimitWait, NodeView, OpenSession, Operation, PlanView, Query, RightId, RightLine, Room,
    SessionView, Submitted, Summary, TaskPlan, TaskRange, TaskSpec, TaskView, Watch,
};
use protocol::version::{Build, Version};
use protocol::{Epoch, NodeId, Profile, Revision, SessionId, TaskId};
use tokio::sync::{Mutex, OwnedSemaphorePermit, Semaphore};
use tokio::time::Instant;

use crate::diagnostic::Diagnostic;
use crate::error::{self, Error};
use crate::kv::Kv;
use crate::nodes::NodeSessions;
use crate::search::{Purge, Purged, Wanted, purge, search};
use crate::session::Session;
use crate::submit::{Handle, Submit};
use crate::task::TaskHandler;
use crate::traces::SubmitSpan;

/// A client of the cluster. Cheap to clone.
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
#[derive(Clone)]
pub struct Client {
    backend: Arc<dyn Backend>,
    timeout: Duration,
    /// The timers of the cluster, as far as the creator of this client knows them.
    profile: Profile,
    /// The session of all rights that name no other session. It is opened when it is first needed.
    shared: Arc<Mutex<Option<Session>>>,
    /// Consistency of reads: linearizable or stale.
    consistency: Consistency,
    /// Permits for requests that claim or release a right. Such a request continues after its caller has stopped
    /// waiting.
    ways: Arc<Semaphore>,
}

/// Transport of calls to the client state machine, which may run in this process or behind a connection.
pub(crate) trait Backend: Send + Sync + 'static {
    /// Executes the work, or returns an error after `timeout`.
    fn call(&self, work: Work, timeout: Duration) -> BoxFuture<'_, Result<Answer, Error>>;

    /// Opens a session and renews it until it is ended.
    fn keep(&self, opening: OpenSession, timeout: Duration) -> BoxFuture<'_, Result<KeptSession, Error>>;

    /// Ends a session that is kept, in the background.
    fn end(&self, session: SessionId);

    /// The node in whose process this client runs, with its incarnation, if there is one.
    fn host(&self) -> Option<protocol::state::Host>;

    /// Returns the number of calls of this process that are in progress.
    fn calls(&self) -> usize {
        0
    }

    /// Returns the version of the cluster, as far as this process has applied the log. A process without the log does
    /// not know the version.
    fn version(&self) -> BoxFuture<'_, Option<Version>> {
        Box::pin(std::future::ready(None))
    }
}

impl Client {
    pub(crate) fn new(backend: Arc<dyn Backend>, profile: Profile) -> Self {
        let (shared, ways) = (Arc::default(), Arc::new(Semaphore::new(WAYS)));
        Self { backend, timeout: TIMEOUT, profile, shared, consistency: Consistency::Linearizable, ways }
    }

    /// Returns a client that reads the state of the asked node, even if there is no quorum. Newer writes may be
    /// missing. This client cannot write, because a decision based on an old answer may be wrong.
    ///
    /// ```no_run
    /// # use tenure::prelude::*;
    /// # async fn example(client: Client) -> Result<(), Error> {
    /// let survivor = client.stale(); // works without a quorum
    /// println!("{} orders", survivor.counter("orders").get().await?);
    /// println!("{:?}", survivor.tasks(TaskId(0), 100).await?);
    /// # Ok(()) }
    /// ```
    #[must_use]
    pub fn stale(mut self) -> Self {
        self.consistency = Consistency::Stale;
        self
    }

    /// Sets the timeout of each call. The default is ten seconds.
    ///
    /// ```no_run
    /// # use tenure::prelude::*;
    /// # async fn example(client: Client) -> Result<(), Error> {
    /// # use std::time::Duration;
    /// let quick = client.timeout(Duration::from_millis(200));
    /// assert!(quick.kv().get("a").await.is_ok_and(|found| found.is_none()));
    /// # Ok(()) }
    /// ```
    #[must_use]
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.timeout = timeout;
        self
    }

    /// Prepares a task for a handler. Await the result to record the task.
    ///
    /// ```no_run
    /// # use tenure::prelude::*;
    /// # #[task] async fn greet(name: String) -> Result<String, TaskError> { Ok(format!("hello, {name}")) }
    /// # async fn example(client: Client) -> Result<(), Error> {
    /// let handle = client.submit::<greet>("Ada".to_owned()).key("greet-ada").await?;
    /// assert_eq!(handle.result().await?, "hello, Ada");
    /// # Ok(())
    /// # }
    /// ```
    pub fn submit<H>(&self, input: H::Input) -> Submit<H::Output>
    where
        H: TaskHandler<Input: serde::Serialize, Output: serde::de::DeserializeOwned>,
    {
        Submit::typed::<H>(self.clone(), &input)
    }

    /// Prepares a task whose input and output are bytes. Await the result to record the task.
    ///
    /// ```no_run
    /// # use tenure::prelude::*;
    /// # async fn example(client: Client) -> Result<(), Error> {
    /// let handle = client.submit_raw("tenure.echo", "hello").await?;
    /// assert_eq!(handle.result().await?, "hello");
    /// # Ok(()) }
    /// ```
    pub fn submit_raw(&self, kind: impl Into<String>, payload: impl Into<Bytes>) -> Submit<Bytes> {
        Submit::raw(self.clone(), TaskSpec::new(kind, payload))
    }

    /// Records any number of tasks, in order.
    ///
    /// Up to 8,192 tasks with 1 MiB in total are recorded all or none. A longer list is checked as a whole, and then
    /// recorded in several parts, one after the other. If that fails midway, [`Error::Partly`] lists the recorded
    /// tasks. If each [`TaskSpec`] has a key, the same list can be submitted again, and no task is recorded twice.
    ///
    /// As long as a node of release 0.1.0 is in the cluster, a list near the limit may also be recorded in parts.
    ///
    /// ```no_run
    /// # use tenure::prelude::*;
    /// # async fn example(client: Client) -> Result<(), Error> {
    /// use tenure::TaskSpec;
    /// let frames = (0..48).map(|frame| TaskSpec::new("tenure.render", frame.to_string())).collect();
    /// for submitted in client.submit_all(frames).await? {
    ///     println!("{} is recorded", submitted.task);
    /// }
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    ///
    /// See [`Error`].
    pub async fn submit_all(&self, mut tasks: Vec<TaskSpec>) -> Result<Vec<Submitted>, Error> {
        let is_one_part = |version| fitting(&tasks, version) == tasks.len();
        if is_one_part(Version::FIRST) {
            return self.submit_part(tasks).await;
        }
        if is_one_part(Version::NEWEST) {
            match self.submit_part(tasks.clone()).await {
                // The cluster has its first version, in which a submission is smaller.
                Err(Error::TooLarge { .. }) => {}
                result => return result,
            }
        }
        check_tasks(&tasks)?;
        let mut recorded = Vec::with_capacity(tasks.len());
        while !tasks.is_empty() {
            let rest = tasks.split_off(fitting(&tasks, Version::FIRST).min(PART));
            match self.submit_part(std::mem::replace(&mut tasks, rest)).await {
                Ok(submitted) => recorded.extend(submitted),
                Err(why) if recorded.is_empty() => return Err(why),
                Err(why) => return Err(Error::Partly { recorded, why: Box::new(why) }),
            }
        }
        Ok(recorded)
    }

    /// Records tasks that fit into one log entry, all or none.
    pub(crate) async fn submit_part(&self, tasks: Vec<TaskSpec>) -> Result<Vec<Submitted>, Error> {
        self.submit_planned_part(tasks, BTreeMap::new()).await
    }

    /// Records tasks that wait for a time or for other tasks, or have a deadline. All are recorded or none, up to 8,192
    /// tasks with 1 MiB in total.
    ///
    /// ```no_run
    /// # use tenure::prelude::*;
    /// # async fn example(client: Client) -> Result<(), Error> {
    /// use std::time::Duration;
    /// use tenure::{TaskPlan, TaskSpec, When};
    ///
    /// let in_an_hour = TaskPlan { start: Some(When::In(Duration::from_secs(3600))), ..TaskPlan::default() };
    /// let tasks = vec![
    ///     (TaskSpec::new("report", "today"), TaskPlan::default()),
    ///     (TaskSpec::new("report", "later"), in_an_hour),
    /// ];
    /// println!("{} tasks are recorded", client.submit_planned(tasks).await?.len());
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    ///
    /// [`Error::Invalid`] if a task waits for one that does not exist, or while a node of an earlier release is in the
    /// cluster; see [`Error`].
    pub async fn submit_planned(&self, tasks: Vec<(TaskSpec, TaskPlan)>) -> Result<Vec<Submitted>, Error> {
        let (tasks, plans): (Vec<_>, Vec<_>) = tasks.into_iter().unzip();
        let plans = (0..).zip(plans).filter(|(_, plan)| *plan != TaskPlan::default()).collect();
        self.submit_planned_part(tasks, plans).await
    }

    /// Does the same for tasks whose plans are listed by their places.
    pub(crate) async fn submit_planned_part(
        &self,
        mut tasks: Vec<TaskSpec>,
        plans: BTreeMap<u32, TaskPlan>,
    ) -> Result<Vec<Submitted>, Error> {
        if !plans.is_empty() || tasks.iter().any(|task| task.tenant().is_some()) {
            self.require(Version::LARGE_BACKLOG).await?;
        }
        let span = SubmitSpan::begin(self, &mut tasks).await;
        let operation =
            if plans.is_empty() { Operation::Submit(tasks) } else { Operation::SubmitPlanned { tasks, plans } };
        let result = self.write(operation).await.and_then(|answer| match answer {
            Answer::Submitted(submitted) => Ok(submitted),
            other => Err(unexpected(&other)),
        });
        span.end(&result);
        result
    }

    /// Returns the plan of a task, if it has one that is not fulfilled. The caller has checked the version of the
    /// cluster.
    pub(crate) async fn plan_of(&self, task: TaskId) -> Result<Option<PlanView>, Error> {
        match self.read(Query::Plan(task)).await? {
            Answer::Plan(plan) => Ok(plan),
            other => Err(unexpected(&other)),
        }
    }

    /// Returns the limits for which a task waits, if it waits for nothing else. The caller has checked the version of
    /// the cluster.
    pub(crate) async fn limit_wait(&self, task: TaskId) -> Result<Option<LimitWait>, Error> {
        match self.read(Query::LimitWait(task)).await? {
            Answer::LimitWait(wait) => Ok(wait),
            other => Err(unexpected(&other)),
        }
    }

    /// Returns a handle to a task that was recorded earlier. Its output is returned as bytes.
    ///
    /// ```no_run
    /// # use tenure::prelude::*;
    /// # async fn example(client: Client) -> Result<(), Error> {
    /// let handle = client.task(TaskId(42)); // from a process that did not submit it
    /// println!("{} bytes", handle.result().await?.len());
    /// # Ok(()) }
    /// ```
    #[must_use]
    pub fn task(&self, task: TaskId) -> Handle<Bytes> {
        Handle::raw(self.clone(), task)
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
        tasks(self.read(Query::Tasks { after, limit }).await?)
    }

    /// Lists tasks, at most `limit`, newest first. If `before` is given, only tasks with smaller ids are listed.
    ///
    /// ```no_run
    /// # use tenure::prelude::*;
    /// # async fn example(client: Client) -> Result<(), Error> {
    /// if let [newest] = &client.newest_tasks(None, 1).await?[..] {
    ///     println!("{} was submitted last", newest.id);
    /// }
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    ///
    /// See [`Error`].
    pub async fn newest_tasks(&self, before: Option<TaskId>, limit: u32) -> Result<Vec<TaskView>, Error> {
        tasks(self.read(Query::NewestTasks { before, limit }).await?)
    }

    /// Searches all stored tasks and returns the newest ones that match the condition, at most `limit`.
    ///
    /// ```no_run
    /// # use tenure::prelude::*;
    /// # async fn example(client: Client) -> Result<(), Error> {
    /// use tenure::TaskState;
    ///
    /// let failed = client.find_tasks(100, |task| matches!(task.state, TaskState::Failed { .. })).await?;
    /// println!("{} tasks have failed", failed.len());
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    ///
    /// See [`Error`].
    pub async fn find_tasks(&self, limit: u32, is_meant: impl Fn(&TaskView) -> bool) -> Result<Vec<TaskView>, Error> {
        let wanted = Wanted { range: TaskRange::Before(None), limit, since: None, is_rare: true };
        Ok(search(self, wanted, Duration::MAX, is_meant).await?.tasks)
    }

    /// Removes tasks that wait for a worker, and returns their number. Tasks that run continue.
    ///
    /// Clients that wait for a removed task see it as cancelled. Its record, and the room that it takes, last for
    /// another ten seconds. If the call fails midway, some tasks are removed already; call it again to remove the rest.
    ///
    /// ```no_run
    /// # use tenure::prelude::*;
    /// # async fn example(client: Client) -> Result<(), Error> {
    /// use tenure::Purge;
    ///
    /// let reports = Purge { kind: Some("report".into()), reason: "wrong month".into(), ..Purge::default() };
    /// println!("{} reports will not be made", client.purge_tasks(reports).await?);
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    ///
    /// [`Error::Invalid`] while a node of an earlier release is in the cluster; see [`Error`].
    pub async fn purge_tasks(&self, mut tasks: Purge) -> Result<u64, Error> {
        let mut all = 0;
        loop {
            let Purged { count, next } = purge(self, &tasks, Duration::MAX).await?;
            all += count;
            if next.is_none() {
                return Ok(all);
            }
            tasks.after = next;
        }
    }

    /// Returns the quota and how much of it is taken, in bytes. The quota limits the memory that tasks, keys, rights
    /// and counters may take together on every node that holds them.
    ///
    /// ```no_run
    /// # use tenure::prelude::*;
    /// # async fn example(client: Client) -> Result<(), Error> {
    /// let room = client.quota().await?;
    /// println!("{} of {} bytes are taken", room.taken, room.quota.0);
    /// println!("unfinished tasks take {} of {} bytes", room.backlog, room.backlog_limit);
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    ///
    /// [`Error::Invalid`] while a node of an earlier release is in the cluster; see [`Error`].
    pub async fn quota(&self) -> Result<Room, Error> {
        self.require(Version::LARGE_BACKLOG).await?;
        match self.read(Query::Room).await? {
            Answer::Room(room) => Ok(room),
            other => Err(unexpected(&other)),
        }
    }

    /// Sets the quota, in bytes: 64 MiB to 1 TiB. Every node that holds the data needs this much memory for it. If more
    /// is taken already, nothing is removed, but nothing can be added.
    ///
    /// ```no_run
    /// # use tenure::prelude::*;
    /// # async fn example(client: Client) -> Result<(), Error> {
    /// client.set_quota(4 << 30).await?; // 4 GiB
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    ///
    /// [`Error::Invalid`] if the quota is too small or too large, or while a node of an earlier release is in the
    /// cluster; see [`Error`].
    pub async fn set_quota(&self, bytes: u64) -> Result<(), Error> {
        self.require(Version::LARGE_BACKLOG).await?;
        match self.write(Operation::SetQuota(Quota(bytes))).await? {
            Answer::Ok => Ok(()),
            other => Err(unexpected(&other)),
        }
    }

    /// Returns a report about an error of this client, for users. If a submission failed with [`Error::Busy`] because
    /// the cluster is full, the report says how many tasks wait, and how much room they take. For this, the client must
    /// run in a node that holds the log.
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
        self.full().await.unwrap_or_else(|| self.busy())
    }

    /// Returns the report about too many calls, with the number of calls that this process makes.
    pub(crate) fn busy(&self) -> Diagnostic {
        let calls = self.backend.calls();
        Diagnostic::from(Error::Busy).cause(format!("this process has {calls} calls in progress"))
    }

    /// Returns the report about a cluster without room for further tasks. `None` if there is room, or if this process
    /// cannot know the figures.
    async fn full(&self) -> Option<Diagnostic> {
        let client = self.clone().timeout(FIGURES_PATIENCE);
        if !client.has_reached(Version::LARGE_BACKLOG).await {
            return None;
        }
        let Ok(Answer::Room(room)) = client.read(Query::Room).await else { return None };
        error::full(&room, client.status().await.ok()?.pending)
    }

    /// Returns true if the cluster has certainly reached this version. A process without the log does not know it.
    pub(crate) async fn has_reached(&self, version: Version) -> bool {
        self.backend.version().await.is_some_and(|reached| reached >= version)
    }

    /// Returns an error if the cluster does not understand the requests of this version. A node of an earlier release
    /// would drop them without an answer.
    pub(crate) async fn require(&self, version: Version) -> Result<(), Error> {
        let is_understood = match self.backend.version().await {
            Some(reached) => reached >= version,
            // A process without the log knows only the builds of the nodes. If all of them are new enough and the
            // version has not risen yet, the leader refuses what it must.
            None => self.nodes().await?.iter().all(|node| Build::of(&node.offer).speaks >= version),
        };
        if is_understood {
            return Ok(());
        }
        let why = format!("this needs cluster version {version}; the version rises when all nodes run this release");
        Err(Error::Invalid(why))
    }

    /// Returns the key-value store of the cluster.
    ///
    /// ```no_run
    /// # use tenure::prelude::*;
    /// # async fn example(client: Client) -> Result<(), Error> {
    /// client.kv().put("greeting", "hello").await?;
    /// # Ok(()) }
    /// ```
    #[must_use]
    pub fn kv(&self) -> Kv {
        Kv::new(self.clone())
    }

    /// Returns a stream of the nodes that have a session. The master gives work only to these nodes. The stream begins
    /// with all of them and then reports changes. [`Node::members`](crate::Node::members) lists the members that one
    /// node *sees*.
    ///
    /// ```no_run
    /// # use tenure::prelude::*;
    /// # async fn example(client: Client) -> Result<(), Error> {
    /// # use tenure::NodeEvent;
    /// let mut members = client.members();
    /// while let Some(event) = members.next().await {
    ///     if let NodeEvent::Down(node) = event? {
    ///         println!("{} is given no work any more", node.offer.label);
    ///     }
    /// }
    /// # Ok(()) }
    /// ```
    #[must_use]
    pub fn members(&self) -> NodeSessions {
        NodeSessions::new(self.clone())
    }

    /// Lists the nodes that have a session.
    ///
    /// ```no_run
    /// # use tenure::prelude::*;
    /// # async fn example(client: Client) -> Result<(), Error> {
    /// let busy: u32 = client.nodes().await?.iter().map(|node| node.assigned).sum();
    /// println!("{busy} attempts are under way");
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    ///
    /// See [`Error`].
    pub async fn nodes(&self) -> Result<Vec<NodeView>, Error> {
        nodes(self.read(Query::Nodes).await?)
    }

    /// Returns counts over the whole state, its revision and its hash.
    ///
    /// ```no_run
    /// # use tenure::prelude::*;
    /// # async fn example(client: Client) -> Result<(), Error> {
    /// let status = client.status().await?;
    /// println!("{} tasks wait, {} are done", status.pending, status.done);
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    ///
    /// See [`Error`].
    pub async fn status(&self) -> Result<Summary, Error> {
        match self.read(Query::Summary).await? {
            Answer::Summary(summary) => Ok(summary),
            other => Err(unexpected(&other)),
        }
    }

    /// Lists client sessions with ids greater than `after`, at most `limit`.
    ///
    /// ```no_run
    /// # use tenure::prelude::*;
    /// # async fn example(client: Client) -> Result<(), Error> {
    /// # use tenure::SessionId;
    /// for session in client.sessions(SessionId(0), 100).await? {
    ///     println!("{} owns {} keys", session.id, session.keys);
    /// }
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    ///
    /// See [`Error`].
    pub async fn sessions(&self, after: SessionId, limit: u32) -> Result<Vec<SessionView>, Error> {
        match self.read(Query::Sessions { after, limit }).await? {
            Answer::Sessions(sessions) => Ok(sessions),
            other => Err(unexpected(&other)),
        }
    }

    /// Lists the rights that are in use, ordered by kind and name, at most `limit`. If `after` is given, the list
    /// begins behind it.
    ///
    /// ```no_run
    /// # use tenure::prelude::*;
    /// # async fn example(client: Client) -> Result<(), Error> {
    /// for line in client.rights(None, 100).await? {
    ///     println!("{}: {} hold it, {} wait", line.right, line.holders, line.waiting);
    /// }
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    ///
    /// See [`Error`].
    pub async fn rights(&self, after: Option<RightId>, limit: u32) -> Result<Vec<RightLine>, Error> {
        match self.read(Query::Rights { after, limit }).await? {
            Answer::Rights(rights) => Ok(rights),
            other => Err(unexpected(&other)),
        }
    }

    /// Ends any client session at once, and with it everything that the session owns.
    ///
    /// ```no_run
    /// # use tenure::prelude::*;
    /// # async fn example(client: Client) -> Result<(), Error> {
    /// # use tenure::SessionId;
    /// client.end_session(SessionId(42)).await?; // removes its keys and rights, too
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    ///
    /// [`Error::NoSession`] if there is no such session; see [`Error`].
    pub async fn end_session(&self, session: SessionId) -> Result<(), Error> {
        match self.write(Operation::EndSession { session, cause: ClientEnd::Killed }).await? {
            Answer::Ok => Ok(()),
            other => Err(unexpected(&other)),
        }
    }

    /// Opens a session that the caller must renew.
    pub(crate) async fn open_session(&self, opening: OpenSession) -> Result<SessionId, Error> {
        match self.write(Operation::OpenSession(opening)).await? {
            Answer::Registered(session) => Ok(session),
            other => Err(unexpected(&other)),
        }
    }

    /// Renews a session that was opened with [`Client::open_session`].
    pub(crate) async fn renew_session(&self, session: SessionId) -> Result<(), Error> {
        match self.call(Work::Renew(session), self.timeout).await? {
            Answer::Renewed { ended } if ended.is_empty() => Ok(()),
            Answer::Renewed { .. } => Err(Error::NoSession(session)),
            other => Err(unexpected(&other)),
        }
    }

    pub(crate) fn backend(&self) -> &dyn Backend {
        &*self.backend
    }

    /// Waits for a permit to send a request that continues until its result is known. Calls without such a permit are
    /// not delayed.
    pub(crate) async fn way(&self) -> OwnedSemaphorePermit {
        Arc::clone(&self.ways).acquire_owned().await.expect("nobody closes it")
    }

    pub(crate) fn patience(&self) -> Duration {
        self.timeout
    }

    pub(crate) fn profile(&self) -> Profile {
        self.profile
    }

    /// Returns the session of all rights of this client that name no other session. A lost session is replaced by a new
    /// one. The function itself returns an error after `patience`, so the caller learns the reason.
    pub(crate) async fn shared_session(&self, patience: Duration) -> Result<Session, Error> {
        let nobody = |_| Error::NoQuorum { maybe_applied: false, waited: patience, master: None };
        let began = Instant::now();
        // Other callers may hold the lock, one after the other, while they wait for the same answer.
        let mut shared = tokio::time::timeout(patience, self.shared.lock()).await.map_err(nobody)?;
        if let Some(session) = shared.as_ref().filter(|session| !session.is_lost()) {
            return Ok(session.clone());
        }
        // The client inside the session gets an empty `shared`. Otherwise the session would own itself and would never
        // be dropped.
        let bare = Self { shared: Arc::default(), ..self.clone() };
        let opening = bare.session(self.profile.application_session()).label("rights");
        match opening.within(patience.saturating_sub(began.elapsed())).await {
            Ok(session) => Ok(shared.insert(session).clone()),
            // If the session was opened nevertheless, it owns nothing. So nothing was applied.
            Err(Error::NoQuorum { waited, master, .. }) => {
                Err(Error::NoQuorum { maybe_applied: false, waited, master })
            }
            Err(error) => Err(error),
        }
    }

    /// Forgets the shared session after the cluster has reported its end. The next caller opens another one.
    pub(crate) async fn forget_shared(&self, session: SessionId) {
        let mut shared = self.shared.lock().await;
        if shared.as_ref().is_some_and(|known| known.id() == session) {
            *shared = None;
        }
    }

    pub(crate) async fn write(&self, operation: Operation) -> Result<Answer, Error> {
        if self.consistency == Consistency::Stale {
            return Err(Error::Invalid("a client for stale reads cannot write".into()));
        }
        self.call(Work::Write(operation), self.timeout).await
    }

    pub(crate) async fn read(&self, query: Query) -> Result<Answer, Error> {
        self.call(Work::Read(query, self.consistency), self.timeout).await
    }

    /// Waits for changes of keys after a revision. If there are none for some time, returns the revision that the asked
    /// node has reached.
    pub(crate) async fn changes(&self, prefix: &str, after: Revision, patience: Duration) -> Result<Changes, Error> {
        let query = Query::Watch(Watch { prefix: prefix.into(), after });
        match self.call(Work::Read(query, Consistency::Stale), patience).await? {
            Answer::Changes(changes) => Ok(changes),
            other => Err(unexpected(&other)),
        }
    }

    pub(crate) async fn read_stale(&self, query: Query) -> Result<Answer, Error> {
        self.call(Work::Read(query, Consistency::Stale), self.timeout).await
    }

    /// Asks the master of this epoch to transfer the leadership, to the best voter if `to` is `None`.
    pub(crate) async fn hand_over(&self, to: Option<NodeId>, epoch: Epoch) -> Result<Answer, Error> {
        self.call(Work::HandOver { to, epoch }, self.timeout).await
    }

    /// Returns the task as soon as it has ended, or its current state after `patience`.
    pub(crate) async fn wait(&self, task: TaskId, patience: Duration) -> Result<TaskView, Error> {
        if !patience.is_zero() {
            match self.call(Work::Read(Query::Await(task), self.consistency), patience).await {
                Ok(answer) => return view(answer),
                // A task that takes longer is no error. The query below reports any real problem.
                Err(Error::NoQuorum { .. }) => {}
                Err(error) => return Err(error),
            }
        }
        view(self.read(Query::Task(task)).await?)
    }

    async fn call(&self, work: Work, timeout: Duration) -> Result<Answer, Error> {
        match self.backend.call(work, timeout).await? {
            Answer::Refused(refused) => Err(refused.into()),
            answer => Ok(answer),
        }
    }
}

impl std::fmt::Debug for Client {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Client").field("timeout", &self.timeout).finish_non_exhaustive()
    }
}

fn view(answer: Answer) -> Result<TaskView, Error> {
    match answer {
        Answer::Task(task) => Ok(*task),
        other => Err(unexpected(&other)),
    }
}

fn tasks(answer: Answer) -> Result<Vec<TaskView>, Error> {
    match answer {
        Answer::Tasks(tasks) => Ok(tasks),
        other => Err(unexpected(&other)),
    }
}

pub(crate) fn nodes(answer: Answer) -> Result<Vec<NodeView>, Error> {
    match answer {
        Answer::Nodes(nodes) => Ok(nodes),
        other => Err(unexpected(&other)),
    }
}

/// Returns the opened session, or the reason why there is none.
pub(crate) fn kept(opened: Result<KeptSession, Answer>) -> Result<KeptSession, Error> {
    opened.map_err(|answer| match answer {
        Answer::Refused(refused) => refused.into(),
        other => unexpected(&other),
    })
}

/// Returns the error for an answer that does not fit the question. The cluster is newer than this client, or there is a
/// bug.
pub(crate) fn unexpected(answer: &Answer) -> Error {
    let text: String = format!("{answer:?}").chars().take(80).collect();
    Error::Codec(format!("unexpected answer from the cluster: {text}"))
}

/// Number of claims and releases of one client that may be in flight. It is far below the limit for calls.
const WAYS: usize = 256;

/// Number of tasks in one part of a list that is too long for one log entry. Small parts leave the master time for
/// other clients.
const PART: usize = 512;

const TIMEOUT: Duration = Duration::from_secs(10);

/// Time limit for each figure in the report about a full cluster.
const FIGURES_PATIENCE: Duration = Duration::from_millis(500);

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;

    use super::*;

    /// A backend without a cluster: it refuses every call at once.
    struct Nowhere;

    impl Client {
        /// Returns a client for tests that send no calls.
        pub(crate) fn nowhere() -> Self {
            Self::new(Arc::new(Nowhere), Profile::DEV)
        }
    }

    impl Backend for Nowhere {
        fn call(&self, _: Work, _: Duration) -> BoxFuture<'_, Result<Answer, Error>> {
            std::future::ready(Err(Error::Busy)).boxed()
        }

        fn keep(&self, _: OpenSession, _: Duration) -> BoxFuture<'_, Result<KeptSession, Error>> {
            std::future::ready(Err(Error::Busy)).boxed()
        }

        fn end(&self, _: SessionId) {}

        fn host(&self) -> Option<protocol::state::Host> {
            None
        }
    }

    #[tokio::test]
    async fn a_busy_client_names_the_limits_and_the_number_of_its_calls() {
        let why = Client::nowhere().explain(Error::Busy).await;
        assert!(why.message.contains("65,536 calls"), "{}", why.message);
        assert_eq!(why.causes, ["this process has 0 calls in progress"]);
    }
}
