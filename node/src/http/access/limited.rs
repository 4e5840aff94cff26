//! The backend of a client with a token. It passes only allowed requests to the cluster, and returns only the names
//! that the client may see. `tenure_protocol::access` decides both.
//!
//! Suppose that a token is restricted to the prefix `photos/`, and its client cancels `t42`. That request names no task
//! type, so this backend first reads the task's type, and passes the request on only if the type begins with `photos/`.
//! [`Unnamed`] stands for such an object, whose name must be looked up.
//!
//! A *backend* is the part of a `Client` that delivers its calls, and this one wraps the node's own backend. The
//! *holder* has the permissions of the token, and knows if the token has *ended*: expired, or been revoked (see
//! `holder`).
//!
//! `read` handles queries, `change` all other calls, and `keep` opens a session. Each takes the same steps:
//!
//! 1. It confirms that the token is valid. A node's own copy of the tokens may be outdated, and is enough only for a
//!    stale read. For all other requests, `confirm_by_cluster` requires that the cluster has confirmed the token.
//! 2. It refuses what the token forbids, as far as the request itself shows that. This is done by `judge`, or by
//!    `CheckedRead::begin` for a query. Both return the unnamed objects of the request.
//! 3. It looks up the name of each unnamed object, and compares it with the token's prefix (`check`).
//! 4. It passes the request on.

use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use tenure_actors::KeptSession;
use tenure_protocol::access::{
    AccessRequest, CheckedRead, Forbidden, Unnamed, depends_on_job, judge, judge_job, judge_schedule, started_schedule,
};
use tenure_protocol::client::{CallWork, Consistency};
use tenure_protocol::version::Version;
use tenure_protocol::{JobId, NodeId, SessionId, TaskId};
use tenure_sdk::client::{Backend, Client, ClientInternals as _};
use tenure_sdk::error::Error;
use tenure_sdk::handler::outputs::{StoredAnswer, StoredQuestion};
use tenure_sdk::tasks::{details, history};
use tenure_state::{
    Answer, JobAction, JobQuery, JobRef, JobView, OpenSession, Operation, Query, RightOperation, ScheduleDetails,
};

use super::holder::TokenHolder;

/// A backend that passes only allowed requests to the cluster.
pub(crate) struct Limited {
    /// The unrestricted client.
    client: Client,
    /// `None` if the request has passed without a token, as at a public endpoint. Its calls are then denied.
    holder: Option<Arc<TokenHolder>>,
}

impl Limited {
    pub(crate) fn new(client: Client, holder: Option<Arc<TokenHolder>>) -> Self {
        Self { client, holder }
    }

    /// Returns an error unless the name of this object begins with the prefix of the token.
    pub(crate) async fn check(&self, object: Unnamed, timeout: Duration) -> Result<(), Error> {
        self.check_with(object, Consistency::Linearizable, timeout).await
    }

    /// Like [`Self::check`], for a read with this consistency. For a stale read, this node alone decides that an object
    /// is missing, so no quorum is needed.
    async fn check_with(&self, object: Unnamed, consistency: Consistency, timeout: Duration) -> Result<(), Error> {
        let (access, client) = (&self.holder()?.access, self.client.clone().timeout(timeout));
        // The name of an object never changes, so a cheap stale read is tried first. If that does not find the object,
        // the object may be too new for this node, and a linearizable read decides.
        let name = match name_of(&client.clone().stale(), object).await {
            Err(Error::NotFound | Error::NoSession(_)) if consistency != Consistency::Stale => {
                name_of(&client, object).await?
            }
            found => found?,
        };
        if access.covers(&name) { Ok(()) } else { Err(Error::Denied(object.refusal(access))) }
    }

    /// Executes a read. It checks the token's permissions, and removes from the response what the token may not see.
    async fn read(&self, query: Query, consistency: Consistency, timeout: Duration) -> Result<Answer, Error> {
        let (holder, started_at) = (self.valid_holder()?, Instant::now());
        if consistency != Consistency::Stale {
            holder.confirm_by_cluster().await?;
        }
        let awaits_grant = matches!(query, Query::AwaitClaim { .. });
        // For this query, a missing task is no error. If the task is recorded meanwhile, the response is filtered.
        let may_be_missing = matches!(query, Query::Details(..));
        let (mut reading, unnamed) = CheckedRead::begin(&holder.access, query).map_err(denied)?;
        for object in unnamed {
            match self.check_with(object, consistency, timeout).await {
                Err(Error::NotFound) if may_be_missing => {}
                checked => checked?,
            }
        }
        // `reading` filters each response, and may need further queries before it has one for the client.
        let answer = loop {
            let work = CallWork::Read(reading.query().clone(), consistency);
            let answer = self.client.backend().call(work, timeout.saturating_sub(started_at.elapsed())).await?;
            if let Some(answer) = reading.take(answer) {
                break answer;
            }
        };
        if awaits_grant {
            // The token may have been revoked during the wait, so check it again. The client must not keep a lock or
            // another primitive that was granted after the revocation.
            holder.confirm_now().await?;
        }
        Ok(answer)
    }

    /// Executes any call that is not a read. It checks the token's permissions, looks up the names of the tasks,
    /// sessions, schedules and jobs that the call refers to, records the submitter, and passes the call on.
    async fn change(&self, mut work: CallWork, timeout: Duration) -> Result<Answer, Error> {
        // A request whose token has ended must still be able to withdraw its waiting claim.
        let is_release = matches!(work, CallWork::Write(Operation::Right(RightOperation::Release { .. })));
        let (holder, started_at) = (if is_release { self.holder()? } else { self.valid_holder()? }, Instant::now());
        holder.confirm_by_cluster().await?;
        let mut unnamed = judge(&holder.access, AccessRequest::from(&work)).map_err(denied)?;
        // An erasure also applies to tasks that are only in the history, so it has a look-up of its own.
        if let CallWork::Write(Operation::Erase(tasks)) = &mut work
            && !unnamed.is_empty()
        {
            *tasks = Box::pin(self.erasable(tasks, timeout)).await?;
            unnamed.clear();
        }
        for object in unnamed {
            match (self.check(object, timeout).await, &mut work) {
                (
                    Err(Error::NotFound),
                    CallWork::Write(
                        Operation::ForgetTasks(tasks)
                        | Operation::Acknowledge(tasks)
                        | Operation::RemoveArchived(tasks),
                    ),
                ) => {
                    // These operations ignore missing tasks. The task is left out, because its name could not be
                    // checked.
                    tasks.retain(|task| Unnamed::Task(*task) != object);
                }
                (checked, _) => checked?,
            }
        }
        // An operation that starts a schedule makes the cluster submit its task, so the token must allow that task.
        if let CallWork::Write(operation) = &work
            && let Some(name) = started_schedule(operation).filter(|_| !holder.access.prefix.is_empty())
        {
            self.check_schedule(name, timeout).await?;
        }
        if let CallWork::Write(Operation::Job(job, action)) = &mut work
            && depends_on_job(&holder.access, action)
        {
            // The permission depends on the job's tasks, so read the job and check it. Its id then keeps the request
            // from affecting a later job with the same name.
            job.id = Some(Box::pin(self.check_job(job.clone(), action, timeout)).await?);
        }
        // Record the token's name as the submitter.
        if let CallWork::Write(operation) = &mut work
            && operation.needs_submitter()
        {
            operation.set_submitter(&holder.name);
        }
        let answer = self.client.backend().call(work, timeout.saturating_sub(started_at.elapsed())).await?;
        Ok(holder.access.visible(answer))
    }

    /// Returns the given tasks that have a record or are in the history, or an error if one has another prefix.
    async fn erasable(&self, tasks: &[TaskId], timeout: Duration) -> Result<Vec<TaskId>, Error> {
        let (access, client) = (&self.holder()?.access, self.client.clone().timeout(timeout));
        let mut kinds = details::kinds(&client, tasks).await?;
        let expired = tasks.iter().copied().filter(|task| !kinds.contains_key(task)).collect();
        kinds.extend(history::kinds(&client, expired).await?);
        if let Some((task, _)) = kinds.iter().find(|(_, kind)| !access.covers(kind)) {
            return Err(Error::Denied(Unnamed::Task(*task).refusal(access)));
        }
        Ok(kinds.into_keys().collect())
    }

    /// Returns an error unless the token allows submitting the task of this schedule.
    async fn check_schedule(&self, name: &str, timeout: Duration) -> Result<(), Error> {
        let found = tenure_sdk::tasks::schedules::named(&self.client.clone().timeout(timeout), name).await?;
        let access = &self.holder()?.access;
        // The schedule is judged as the client sees it, so a refusal quotes no other name.
        let visible: Vec<ScheduleDetails> = access.visible(Answer::ScheduleDetails(vec![found])).try_into()?;
        visible.iter().try_for_each(|found| judge_schedule(access, &found.schedule)).map_err(denied)
    }

    /// Returns the id of a job, or an error unless the token allows this action on the job's tasks.
    async fn check_job(&self, job: JobRef, action: &JobAction, timeout: Duration) -> Result<JobId, Error> {
        let client = self.client.clone().timeout(timeout);
        let found: JobView = client.read(Query::Jobs(JobQuery::Job(job))).await?.try_into()?;
        judge_job(&self.holder()?.access, action, &found).map_err(denied)?;
        Ok(found.id)
    }

    fn holder(&self) -> Result<&TokenHolder, Error> {
        self.holder.as_deref().ok_or_else(no_token)
    }

    /// Returns the holder, or an error if this node knows that the token has ended.
    fn valid_holder(&self) -> Result<&TokenHolder, Error> {
        let holder = self.holder()?;
        holder.end().map_or(Ok(holder), Err)
    }
}

impl Backend for Limited {
    fn call(&self, work: CallWork, timeout: Duration) -> BoxFuture<'_, Result<Answer, Error>> {
        match work {
            CallWork::Read(query, consistency) => self.read(query, consistency, timeout).boxed(),
            work => self.change(work, timeout).boxed(),
        }
    }

    fn keep(&self, opening: OpenSession, timeout: Duration) -> BoxFuture<'_, Result<KeptSession, Error>> {
        async move {
            let holder = self.valid_holder()?;
            holder.confirm_by_cluster().await?;
            for object in judge(&holder.access, AccessRequest::Open(&opening)).map_err(denied)? {
                self.check(object, timeout).await?;
            }
            self.client.backend().keep(opening, timeout).await
        }
        .boxed()
    }

    fn end(&self, session: SessionId) {
        self.client.backend().end(session);
    }

    fn host(&self) -> Option<tenure_state::Host> {
        self.client.backend().host()
    }

    fn ask_stored(&self, node: NodeId, question: StoredQuestion) -> BoxFuture<'_, StoredAnswer> {
        self.client.backend().ask_stored(node, question)
    }

    fn calls(&self) -> usize {
        self.client.backend().calls()
    }

    fn version(&self) -> BoxFuture<'_, Option<Version>> {
        self.client.backend().version()
    }

    fn name_prefix(&self) -> &str {
        self.holder.as_ref().map_or("", |holder| &holder.access.prefix)
    }
}

/// Returns the name that decides about the access to this object.
async fn name_of(client: &Client, object: Unnamed) -> Result<String, Error> {
    match object {
        // A wait without any time returns the task as it is.
        Unnamed::Task(task) => Ok(client.wait(task, Duration::ZERO).await?.kind),
        Unnamed::Session(session) => {
            // Sessions can only be listed, so read a page of one session, beginning after the previous id.
            let found = client.sessions(SessionId(session.0.saturating_sub(1)), 1).await?;
            let view = found.into_iter().find(|view| view.id == session).ok_or(Error::NoSession(session))?;
            Ok(view.about.label)
        }
    }
}

pub(crate) fn denied(why: Forbidden) -> Error {
    Error::Denied(why.to_string())
}

pub(crate) fn no_token() -> Error {
    Error::Denied("this request needs a token".to_owned())
}
