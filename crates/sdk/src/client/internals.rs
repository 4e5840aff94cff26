//! The methods of [`Client`] that the node and the command line need, and applications do not.

use std::sync::Arc;
use std::time::Duration;

use tenure_api::diagnostic::Diagnostic;
use tenure_protocol::access::Access;
use tenure_protocol::client::{CallWork, Consistency};
use tenure_protocol::events::{EventId, EventPage, EventsAfter};
use tenure_protocol::version::Version;
use tenure_protocol::{Epoch, Fence, NodeId, Profile, Revision, SessionId, TaskId};
use tenure_security::{Token, audit};
use tenure_state::{
    Answer, Changes, ClientProcess, NewToken, OpenSession, Operation, Query, Submitted, TaskDefinition, TaskDetails,
    TaskOutcome, TaskPart, TaskView, TokenHash, TokenOperation, TokenView, UnexpectedAnswer, Watch,
};
use tokio::time::Instant;

use super::{Backend, Client, Witness, unexpected, version};
use crate::error::Error;
use crate::handler::traces::SubmitSpan;
use crate::tasks::{details, submission};

/// The private methods of [`Client`]. `tenure` does not re-export this trait, so its methods cannot clash with the
/// methods that an application adds to the client.
#[doc(hidden)]
#[expect(async_fn_in_trait, reason = "callers use only `Client`, so they see that its futures are `Send`")]
pub trait ClientInternals {
    /// Returns the transport of the calls.
    fn backend(&self) -> &dyn Backend;

    /// Returns the timeout of each call.
    fn call_timeout(&self) -> Duration;

    /// Returns the timers of the cluster.
    fn profile(&self) -> Profile;

    /// Sends a query with the consistency of this client. A refusal is an error.
    async fn read(&self, query: Query) -> Result<Answer, Error>;

    /// Sends a query that the contacted node serves from its own state.
    async fn read_stale(&self, query: Query) -> Result<Answer, Error>;

    /// Executes an operation once. A refusal is an error.
    async fn write(&self, operation: Operation) -> Result<Answer, Error>;

    /// Does the same as [`Self::read`], and converts the answer to the expected type.
    async fn read_as<T>(&self, query: Query) -> Result<T, Error>
    where
        T: TryFrom<Answer, Error = UnexpectedAnswer>;

    /// Returns the version of the cluster, which is below the newest one until an upgrade has finished.
    async fn version(&self) -> Result<Version, Error>;

    /// Returns the last version that this process has learned, without a request.
    fn seen_version(&self) -> Option<Version>;

    /// Returns a new client that uses `backend`, and shares this client's caches. `backend` must pass its calls on to
    /// the same cluster, for example after it has checked permissions.
    fn behind(&self, backend: Arc<dyn Backend>) -> Client;

    /// Returns a client that shows each of its calls to this function.
    #[must_use]
    fn witnessed_by(self, witness: Witness) -> Client;

    /// Returns the report about too many calls, with the number of calls that this process makes.
    fn busy(&self) -> Diagnostic;

    /// Opens a session that the caller must renew. A cluster below version 12 does not record the process.
    async fn open_session(&self, opening: OpenSession, process: Option<ClientProcess>) -> Result<SessionId, Error>;

    /// Renews a session that was opened with [`Self::open_session`].
    async fn renew_session(&self, session: SessionId) -> Result<(), Error>;

    /// Waits for changes of keys after a revision. If there are none for some time, returns the revision that the
    /// contacted node has reached.
    async fn changes(&self, prefix: &str, after: Revision, timeout: Duration) -> Result<Changes, Error>;

    /// Returns the first acknowledged changes after a revision, even if there are none.
    async fn changes_so_far(&self, prefix: &str, after: Revision) -> Result<Changes, Error>;

    /// Asks the master of this epoch to transfer the leadership, to the best voter if `to` is `None`.
    async fn hand_over(&self, to: Option<NodeId>, epoch: Epoch) -> Result<Answer, Error>;

    /// Returns the task as soon as it has ended, or its current state after `timeout`.
    async fn wait(&self, task: TaskId, timeout: Duration) -> Result<TaskView, Error>;

    /// Does the same as `wait`, and adds the remarks about the result, such as a warning.
    async fn wait_for_outcome(&self, task: TaskId, timeout: Duration) -> Result<TaskOutcome, Error>;

    /// Creates a token. `by` is the name of the caller's own token, if it has one, for the audit log.
    async fn create_token_by(
        &self,
        by: Option<String>,
        name: String,
        access: Access,
        ttl: Option<Duration>,
    ) -> Result<Token, Error>;

    /// Revokes a token. `by` is the name of the caller's own token, if it has one, for the audit log.
    async fn revoke_token_by(&self, by: Option<String>, name: String) -> Result<(), Error>;

    /// Returns the valid token with this hash, or all tokens.
    async fn tokens_with(&self, with: Option<TokenHash>) -> Result<Vec<TokenView>, Error>;

    /// Does the same as [`Client::events`] for the events that a client with this prefix may see.
    async fn events_of(&self, prefix: &str, after: EventId, wait: Duration) -> Result<EventPage, Error>;

    /// Registers `by` as an undo task of the running attempt that has this fencing token.
    async fn undo_attempt(&self, task: TaskId, fence: Fence, by: TaskDefinition) -> Result<(), Error>;

    /// Returns the brief details of tasks, in the same order.
    async fn describe(&self, tasks: &[TaskId]) -> Result<Vec<Option<TaskDetails>>, Error>;

    /// Records tasks that fit into one log entry, all or none.
    async fn record(&self, tasks: Vec<TaskDefinition>) -> Result<Vec<Submitted>, Error>;
}

impl ClientInternals for Client {
    fn backend(&self) -> &dyn Backend {
        &*self.backend
    }

    fn call_timeout(&self) -> Duration {
        self.timeout
    }

    fn profile(&self) -> Profile {
        self.profile
    }

    async fn read(&self, query: Query) -> Result<Answer, Error> {
        self.call(CallWork::Read(query, self.consistency), self.timeout).await
    }

    async fn read_stale(&self, query: Query) -> Result<Answer, Error> {
        self.call(CallWork::Read(query, Consistency::Stale), self.timeout).await
    }

    async fn write(&self, operation: Operation) -> Result<Answer, Error> {
        if self.consistency == Consistency::Stale {
            return Err(Error::Invalid("a client for stale reads cannot write".into()));
        }
        self.call(CallWork::Write(operation), self.timeout).await
    }

    async fn read_as<T>(&self, query: Query) -> Result<T, Error>
    where
        T: TryFrom<Answer, Error = UnexpectedAnswer>,
    {
        Ok(self.read(query).await?.try_into()?)
    }

    async fn version(&self) -> Result<Version, Error> {
        version::read(self, self.consistency, self.timeout).await
    }

    fn seen_version(&self) -> Option<Version> {
        self.memo.version.get()
    }

    fn behind(&self, backend: Arc<dyn Backend>) -> Client {
        Client { memo: self.memo.clone(), ..Client::new(backend, self.profile) }
    }

    fn witnessed_by(self, witness: Witness) -> Client {
        Client { witness: Some(witness), ..self }
    }

    fn busy(&self) -> Diagnostic {
        let calls = self.backend.calls();
        Diagnostic::from(Error::Busy).cause(format!("this process has {calls} calls in progress"))
    }

    async fn open_session(&self, opening: OpenSession, process: Option<ClientProcess>) -> Result<SessionId, Error> {
        let operation = match process {
            Some(process) if self.version().await? >= Version::V12 => Operation::OpenSessionFor(process, opening),
            _ => Operation::OpenSession(opening),
        };
        Ok(self.write(operation).await?.try_into()?)
    }

    async fn renew_session(&self, session: SessionId) -> Result<(), Error> {
        match self.call(CallWork::Renew(session), self.timeout).await? {
            Answer::Renewed { ended } if ended.is_empty() => Ok(()),
            Answer::Renewed { .. } => Err(Error::NoSession(session)),
            other => Err(unexpected(&other)),
        }
    }

    async fn changes(&self, prefix: &str, after: Revision, timeout: Duration) -> Result<Changes, Error> {
        let query = Query::Watch(Watch { prefix: prefix.into(), after });
        Ok(self.call(CallWork::Read(query, Consistency::Stale), timeout).await?.try_into()?)
    }

    async fn changes_so_far(&self, prefix: &str, after: Revision) -> Result<Changes, Error> {
        let query = Query::Watch(Watch { prefix: prefix.into(), after });
        Ok(self.call(CallWork::Read(query, Consistency::Linearizable), self.timeout).await?.try_into()?)
    }

    async fn hand_over(&self, to: Option<NodeId>, epoch: Epoch) -> Result<Answer, Error> {
        self.call(CallWork::HandOver { to, epoch }, self.timeout).await
    }

    async fn wait(&self, task: TaskId, timeout: Duration) -> Result<TaskView, Error> {
        let query = |waits| if waits { Query::Await(task) } else { Query::Task(task) };
        Ok(wait_or_read(self, query, timeout).await?.try_into()?)
    }

    async fn wait_for_outcome(&self, task: TaskId, timeout: Duration) -> Result<TaskOutcome, Error> {
        Ok(wait_or_read(self, |waits| Query::TaskOutcome { task, waits }, timeout).await?.try_into()?)
    }

    async fn create_token_by(
        &self,
        by: Option<String>,
        name: String,
        access: Access,
        ttl: Option<Duration>,
    ) -> Result<Token, Error> {
        let token = Token::generate();
        let (role, prefix) = (access.role.to_string(), access.prefix.clone());
        let new = NewToken { name: name.clone(), hash: TokenHash(Token::hash(token.as_str())), access, ttl };
        let () = self.write(Operation::Token(TokenOperation::Create(new))).await?.try_into()?;
        audit::record(&audit::AuditEvent::ClientTokenCreated { name, role, prefix, by });
        Ok(token)
    }

    async fn revoke_token_by(&self, by: Option<String>, name: String) -> Result<(), Error> {
        let () = self.write(Operation::Token(TokenOperation::Revoke(name.clone()))).await?.try_into()?;
        audit::record(&audit::AuditEvent::ClientTokenRevoked { name, by });
        Ok(())
    }

    async fn tokens_with(&self, with: Option<TokenHash>) -> Result<Vec<TokenView>, Error> {
        Ok(self.read(Query::Tokens { with }).await?.try_into()?)
    }

    async fn events_of(&self, prefix: &str, mut after: EventId, wait: Duration) -> Result<EventPage, Error> {
        let began = Instant::now();
        loop {
            let left = wait.saturating_sub(began.elapsed());
            let waits = !left.is_zero();
            let query = Query::Events(EventsAfter { after, prefix: prefix.to_owned(), waits });
            let timeout = if waits { left } else { self.call_timeout() };
            match self.call(CallWork::Read(query, Consistency::Stale), timeout).await {
                // No event has arrived and none was lost, so the wait continues at the next position.
                Ok(Answer::Events(page)) if waits && page.events.is_empty() && page.missing_up_to.is_none() => {
                    after = page.next;
                }
                Ok(Answer::Events(page)) => return Ok(*page),
                Ok(other) => return Err(unexpected(&other)),
                // The wait has expired. The last query, which does not wait, reports any real problem.
                Err(Error::NoQuorum { .. }) if waits => {}
                Err(error) => return Err(error),
            }
        }
    }

    async fn undo_attempt(&self, task: TaskId, fence: Fence, by: TaskDefinition) -> Result<(), Error> {
        Ok(self.write(Operation::AddUndo { task, fence, by: Box::new(by) }).await?.try_into()?)
    }

    async fn describe(&self, tasks: &[TaskId]) -> Result<Vec<Option<TaskDetails>>, Error> {
        details::all(self, tasks, TaskPart::Brief).await
    }

    async fn record(&self, mut tasks: Vec<TaskDefinition>) -> Result<Vec<Submitted>, Error> {
        // If a handler submits these tasks, they name its attempt as their parent.
        let parent = submission::submitting_attempt(self, &tasks, TaskDefinition::size);
        tasks.iter_mut().for_each(|task| task.options.parent = parent);
        let span = SubmitSpan::begin(&tasks);
        let operation = submission::operation_for(tasks, span.exported());
        let result = async { Ok(self.write(operation).await?.try_into()?) }.await;
        span.end(&result);
        result
    }
}

/// Sends `query(true)`, which waits. If it has no answer within `timeout`, sends `query(false)`, which does not wait.
async fn wait_or_read(client: &Client, query: impl Fn(bool) -> Query, timeout: Duration) -> Result<Answer, Error> {
    if !timeout.is_zero() {
        match client.call(CallWork::Read(query(true), client.consistency), timeout).await {
            // A task that takes longer is no error. The query below reports any real problem.
            Err(Error::NoQuorum { .. }) => {}
            result => return result,
        }
    }
    client.read(query(false)).await
}
