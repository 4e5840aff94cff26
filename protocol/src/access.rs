//! Authorization: the requests that a client may make.
//!
//! [`judge`] decides for all of them, whether they arrive over HTTP or over a link. A client has a role, and its names
//! may be limited to a prefix. Both come from its token. Clients that need no token have [`Access::all`].
//!
//! # Invariants
//!
//! * Every request type is matched without a wildcard. So a new request does not compile before it has a role.
//! * Batches and transactions are judged item by item.
//! * With a prefix, a client neither changes nor reads the objects of other names, and no answer has such a name
//!   ([`Access::visible`]). Its lists have its own objects ([`Reading`]). It sees the nodes and the counts of the whole
//!   cluster.
//! * The changes that a client causes are judged like its requests: the effects of its results ([`judge_effects`]), and
//!   the tasks of the schedules that it starts ([`judge_schedule`]).
//! * With a prefix, a client attaches tasks, keys and claims only to sessions whose labels begin with it.

mod reading;
mod reserved;
mod visible;

use serde::{Deserialize, Serialize};

pub use self::reading::Reading;
pub use self::visible::HIDDEN;
use crate::client::{RequestBody, Work};
use crate::state::compat::schedule_of;
pub use crate::state::compat::{ATTACHED, attached_to};
use crate::state::{
    ActorAction, ActorOperation, ActorQuery, Add, Caller, ClientEnd, Condition, CounterOperation, HeldQuery,
    HostReport, JobAction, JobRef, JobSetting, KeyOperation, Life, OpenSession, Operation, Options, PackedHook,
    PauseOperation, Put, Query, RightOperation, RosterChange, ScheduleDefinition, ScheduleOperation, ScheduleRange,
    Submission, TaskDefinition, TaskEffect, TaskLimits, TaskPart, TaskSpec, TokenOperation, Transaction, TreeOperation,
    TreeStep, TurnEffect,
};
use crate::types::{SessionId, TaskId};

/// The role of a client. Each role may also do everything that the roles before it may do.
///
/// ```
/// use protocol::access::ClientRole;
///
/// assert!(ClientRole::Operator > ClientRole::Submitter);
/// assert_eq!("admin".parse(), Ok(ClientRole::Admin));
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum ClientRole {
    /// Reads tasks, keys, rights and counters, and sees the state of the cluster.
    Observer,
    /// Submits and cancels tasks, and changes keys, sessions, rights and counters.
    Submitter,
    /// Runs commands on the nodes (tasks of kind `exec`), and changes the voters, the master and the quota.
    Operator,
    /// Creates and revokes tokens, and makes backups, which contain all data.
    Admin,
}

/// The permissions of a client.
///
/// ```
/// use protocol::access::{Access, ClientRole};
///
/// let photos = Access { role: ClientRole::Submitter, prefix: "photos/".into() };
/// assert_ne!(photos, Access::all());
/// ```
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Access {
    /// The role.
    pub role: ClientRole,
    /// The beginning of all names that the client may use: of keys, kinds of task, once keys, limits, rights, sets of
    /// shards, jobs, kinds of actor and counters. If it is empty, the client may use all names.
    pub prefix: String,
}

/// A request, in the form in which it is judged.
#[derive(Clone, Copy, Debug)]
pub enum Request<'a> {
    /// Changes the replicated state.
    Write(&'a Operation),
    /// Reads the replicated state.
    Read(&'a Query),
    /// Transfers the leadership.
    HandOver,
    /// Opens a session for the requests of the client.
    Register,
    /// Opens a session that can own keys and rights.
    Open(&'a OpenSession),
    /// Renews sessions.
    Renew(&'a [SessionId]),
    /// Concerns only the node that receives it.
    Node(NodeRequest),
}

/// A request that concerns only the node that receives it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NodeRequest {
    /// Reads the status, the members or the metrics.
    Status,
    /// Creates the cluster without some addresses of the join list.
    Found,
}

/// An object that a request names only by its id, so that its name is not known here.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Unnamed {
    /// The kind of this task must begin with the prefix.
    Task(TaskId),
    /// The label of this session must begin with the prefix.
    Session(SessionId),
}

/// The reason why a client may not make a request.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Forbidden {
    /// The role is too low.
    #[error("this needs the role {needed}, and the token has the role {found}")]
    Role {
        /// The lowest role that may do it.
        needed: ClientRole,
        /// The role of the client.
        found: ClientRole,
    },
    /// The name does not begin with the prefix.
    #[error("the token is only for names that begin with `{}`, and `{}` does not", prefix.escape_debug(), name.escape_debug())]
    Name {
        /// The name.
        name: String,
        /// The prefix of the client.
        prefix: String,
    },
    /// The request concerns the whole cluster or all names.
    #[error("this needs a token without a prefix, and this token is only for names that begin with `{}`", prefix.escape_debug())]
    Everything {
        /// The prefix of the client.
        prefix: String,
    },
}

/// Decides if a client may make a request.
///
/// Returns the objects whose names the caller must still check with [`Access::covers`]. There are none for a client
/// without a prefix.
///
/// # Errors
///
/// [`Forbidden`] if the client may not make the request.
pub fn judge(access: &Access, request: Request<'_>) -> Result<Vec<Unnamed>, Forbidden> {
    let mut judge = Judge { access, unnamed: Vec::new() };
    let judged = match request {
        Request::Write(operation) => judge.operation(operation),
        Request::Read(query) => judge.query(query),
        Request::HandOver => judge.need(ClientRole::Operator, Scope::Everything),
        Request::Register => judge.need(ClientRole::Submitter, Scope::Common),
        Request::Open(opening) => judge.need(ClientRole::Submitter, Scope::Name(&opening.about.label)),
        Request::Renew(sessions) => sessions.iter().try_for_each(|session| judge.session(*session)),
        Request::Node(NodeRequest::Status) => judge.need(ClientRole::Observer, Scope::Common),
        Request::Node(NodeRequest::Found) => judge.need(ClientRole::Admin, Scope::Everything),
    };
    judged.map(|()| judge.unnamed)
}

/// Decides if a client may send a result with these effects. It may if it may make the same changes itself.
///
/// # Errors
///
/// [`Forbidden`] for the first effect that the client may not cause.
pub fn judge_effects(access: &Access, effects: &[TaskEffect]) -> Result<(), Forbidden> {
    let judge = Judge { access, unnamed: Vec::new() };
    effects.iter().try_for_each(|effect| match effect {
        TaskEffect::Put { key, .. } | TaskEffect::Delete(key) => judge.need(ClientRole::Submitter, Scope::Key(key)),
        TaskEffect::Add { counter, .. } => judge.need(ClientRole::Submitter, Scope::Name(counter)),
    })
}

/// Returns the stored schedule whose task an operation submits, at once or at the next date. Another client may have
/// set it, so the caller must pass it to [`judge_schedule`].
#[must_use]
pub fn started_schedule(operation: &Operation) -> Option<&str> {
    let Operation::Schedule(operation) = operation else { return None };
    match operation {
        ScheduleOperation::Run(name) | ScheduleOperation::Resume { name, .. } => Some(name),
        ScheduleOperation::Define { .. }
        | ScheduleOperation::Set { .. }
        | ScheduleOperation::Remove(_)
        | ScheduleOperation::Pause(_)
        | ScheduleOperation::Tick { .. } => None,
    }
}

/// Decides if a client may submit the task and the hook of a stored schedule.
///
/// # Errors
///
/// [`Forbidden`] if the client may not use their kinds or limits.
pub fn judge_schedule(access: &Access, schedule: &ScheduleDefinition) -> Result<(), Forbidden> {
    // A stored schedule has no once key, so it names no session.
    Judge { access, unnamed: Vec::new() }.schedule(schedule)
}

impl Unnamed {
    /// Returns the reason for a refusal. It does not contain the name of the object, which the client may not see.
    #[must_use]
    pub fn refusal(self, access: &Access) -> String {
        let name = match self {
            Self::Task(task) => format!("the kind of {task}"),
            Self::Session(session) => format!("the label of {session}"),
        };
        format!("the token is only for names that begin with `{}`, and {name} does not", access.prefix.escape_debug())
    }
}

struct Judge<'a> {
    access: &'a Access,
    unnamed: Vec<Unnamed>,
}

/// The objects that a part of a request concerns.
enum Scope<'a> {
    /// Nothing that belongs to a name, such as the list of nodes.
    Common,
    /// The objects with this name or prefix.
    Name(&'a str),
    /// One key.
    Key(&'a str),
    /// The whole cluster, or the objects of all names.
    Everything,
}

impl Judge<'_> {
    fn need(&self, needed: ClientRole, scope: Scope<'_>) -> Result<(), Forbidden> {
        let Access { role, prefix } = self.access;
        if *role < needed {
            return Err(Forbidden::Role { needed, found: *role });
        }
        match scope {
            Scope::Name(name) | Scope::Key(name) if !self.access.covers(name) => {
                Err(Forbidden::Name { name: name.to_owned(), prefix: prefix.clone() })
            }
            Scope::Key(key) if !self.access.covers_key(key) => Err(Forbidden::Everything { prefix: prefix.clone() }),
            Scope::Everything if !prefix.is_empty() => Err(Forbidden::Everything { prefix: prefix.clone() }),
            Scope::Common | Scope::Name(_) | Scope::Key(_) | Scope::Everything => Ok(()),
        }
    }

    fn operation(&mut self, operation: &Operation) -> Result<(), Forbidden> {
        use ClientRole::{Admin, Observer, Operator, Submitter};
        match operation {
            Operation::Submit(_) | Operation::SubmitPlanned { .. } | Operation::SubmitWith { .. } => {
                let Submission { tasks, plans, options } = operation.submission().unwrap_or(Submission::NONE);
                self.need(Submitter, Scope::Common)?;
                options.values().try_for_each(|options| self.task_options(&options.unpack()))?;
                tasks.iter().try_for_each(|task| self.task_spec(task))?;
                plans.values().try_for_each(|plan| self.task_limits(&plan.limits))?;
                // The end of a task shows if it was successful.
                plans.values().flat_map(|plan| &plan.after).try_for_each(|task| self.task(Observer, *task))
            }
            Operation::Cancel { task, .. } | Operation::Report { task, .. } => self.task(Submitter, *task),
            // The state gives no other input to a command, which only an operator may choose.
            Operation::Remedy { task, .. } => self.task(Submitter, *task),
            Operation::AddUndo { task, by, .. } => self.task(Submitter, *task).and_then(|()| self.stored_task(by)),
            Operation::Undo { task, by, .. } => {
                self.task(Submitter, *task)?;
                self.task_spec(by)
            }
            Operation::Step { task, action, .. } => {
                self.task(Submitter, *task)?;
                action.tasks().into_iter().try_for_each(|task| self.stored_task(task))?;
                judge_effects(self.access, action.effects())
            }
            Operation::Put(put) => self.put(put),
            Operation::Delete(delete) => self.need(Submitter, Scope::Key(&delete.key)),
            Operation::Transact(transaction) => self.transaction(transaction),
            Operation::Tree(operation) => self.tree(operation),
            Operation::Close => self.need(Submitter, Scope::Common),
            Operation::OpenSession(opening) => self.need(Submitter, Scope::Name(&opening.about.label)),
            Operation::EndSession { session, cause: ClientEnd::Closed | ClientEnd::Killed } => self.session(*session),
            // Only nodes know that a process is dead, or that time has passed.
            Operation::EndSession { cause: ClientEnd::Expired | ClientEnd::Proven | ClientEnd::Evidence, .. } => {
                self.need(Admin, Scope::Everything)
            }
            Operation::Right(
                operation @ (RightOperation::Claim(_)
                | RightOperation::Release { .. }
                | RightOperation::SetValue { .. }
                | RightOperation::Settle { .. }
                | RightOperation::Push { .. }
                | RightOperation::Forget(_)),
            ) => {
                self.need(Submitter, Scope::Name(&operation.right().name))?;
                // The other operations need a claim that the session has already.
                if let RightOperation::Claim(claim) = operation { self.session(claim.session) } else { Ok(()) }
            }
            Operation::Shards(operation) => {
                self.need(Submitter, Scope::Name(&operation.set.name))?;
                self.session(operation.session)
            }
            // The state checks that the tasks have no other kinds, and no names outside the prefix.
            Operation::Replay(replay) => {
                self.kinds(replay.kinds.iter()).and(self.need(Submitter, Scope::Name(&replay.prefix)))
            }
            Operation::Job(job, action) => self.job(job, action),
            Operation::Actors(operation) => self.actors(operation),
            Operation::Counter(CounterOperation::Add(Add { counter, .. }) | CounterOperation::Remove(counter)) => {
                self.need(Submitter, Scope::Name(counter))
            }
            Operation::Roster(RosterChange::Promote(_) | RosterChange::Demote(_) | RosterChange::Remove(_)) => {
                self.need(Operator, Scope::Everything)
            }
            Operation::Purge(purge) | Operation::RemoveEnded(purge) => {
                self.need(Operator, purge.filter.kind.as_deref().map_or(Scope::Everything, Scope::Name))
            }
            Operation::SetQuota(_)
            | Operation::Pause(PauseOperation::DrainWorker(_) | PauseOperation::ResumeWorker(_)) => {
                self.need(Operator, Scope::Everything)
            }
            Operation::Pause(
                PauseOperation::PauseKind(kind) | PauseOperation::DrainKind(kind) | PauseOperation::ResumeKind(kind),
            ) => self.need(Operator, Scope::Name(kind)),
            Operation::DecideHeld(_, tasks) => self.tasks(Operator, &Vec::from_iter(tasks.iter().copied())),
            Operation::DeclareDefaults(_, defaults) => self.kinds(defaults.keys()),
            Operation::Acknowledge(tasks) => self.tasks(Submitter, tasks),
            Operation::ForgetTasks(tasks) | Operation::Erase(tasks) => self.tasks(Operator, tasks),
            // Only nodes know the date.
            Operation::Schedule(ScheduleOperation::Tick { .. }) => self.need(Admin, Scope::Everything),
            Operation::Schedule(operation) => {
                self.need(Operator, Scope::Name(operation.name()))?;
                match operation {
                    ScheduleOperation::Set { schedule, .. } => {
                        self.stored_task(&ScheduleDefinition::verbatim(schedule).task)
                    }
                    ScheduleOperation::Define { schedule, .. } => self.schedule(schedule),
                    ScheduleOperation::Remove(_)
                    | ScheduleOperation::Pause(_)
                    | ScheduleOperation::Resume { .. }
                    | ScheduleOperation::Run(_)
                    | ScheduleOperation::Tick { .. } => Ok(()),
                }
            }
            Operation::Limit(operation) => self.need(Operator, Scope::Name(operation.name())),
            // Only nodes with the secret of the cluster admit workers, or report the date.
            Operation::CreateJoinToken(_)
            | Operation::SetDate(_)
            | Operation::Join(_)
            | Operation::Token(TokenOperation::Create(_) | TokenOperation::Revoke(_)) => {
                self.need(Admin, Scope::Everything)
            }
        }
    }

    fn query(&mut self, query: &Query) -> Result<(), Forbidden> {
        use ClientRole::{Admin, Observer};
        match query {
            Query::Task(task)
            | Query::Await(task)
            | Query::Plan(task)
            | Query::LimitWait(task)
            | Query::Unmet(task)
            | Query::Stopping(task)
            | Query::Runners(task)
            | Query::Checkpoint(task) => self.task(Observer, *task),
            Query::Steps(query) => self.task(Observer, query.task),
            Query::Tasks { .. } | Query::NewestTasks { .. } => self.need(Observer, Scope::Everything),
            Query::FindTasks { filter, .. } => {
                self.need(Observer, filter.kind.as_deref().map_or(Scope::Everything, Scope::Name))
            }
            Query::Progress(tasks) | Query::Details(tasks, TaskPart::Brief | TaskPart::View | TaskPart::Notable) => {
                self.tasks(Observer, tasks)
            }
            Query::Waits(tasks) => self.tasks(Observer, tasks),
            // The inputs are for clients that may submit such tasks again.
            Query::Details(tasks, TaskPart::Input) => self.tasks(ClientRole::Submitter, tasks),
            // The node that runs the hook asks this.
            Query::FailedTask { .. } => self.need(ClientRole::Submitter, Scope::Everything),
            Query::Describe { tasks, with_input } => {
                self.tasks(if *with_input { ClientRole::Submitter } else { Observer }, tasks)
            }
            Query::Get(key) => self.need(Observer, Scope::Key(key)),
            Query::Path(read) => {
                self.caller(&read.caller)?;
                self.need(Observer, Scope::Key(&read.key))
            }
            Query::ScheduleDetails(ScheduleRange::Named(name) | ScheduleRange::Page { prefix: name, .. })
            | Query::Schedule(name)
            | Query::Limit(name) => self.need(Observer, Scope::Name(name)),
            Query::Skips(names) => {
                self.need(Observer, Scope::Common)?;
                names.iter().try_for_each(|name| self.need(Observer, Scope::Name(name)))
            }
            Query::Schedules { .. } | Query::Agenda | Query::Limits { .. } | Query::Kinds { .. } => {
                self.need(Observer, Scope::Everything)
            }
            Query::List(list) => self.need(Observer, Scope::Name(&list.prefix)),
            Query::Watch(watch) => self.need(Observer, Scope::Name(&watch.prefix)),
            Query::Events(events) => self.need(Observer, Scope::Name(&events.prefix)),
            Query::Right { right, .. }
            | Query::Waiters(right)
            | Query::AwaitRight { right, .. }
            | Query::Claim { right, .. }
            | Query::AwaitClaim { right, .. } => self.need(Observer, Scope::Name(&right.name)),
            Query::Rights { .. } | Query::Erasures { .. } => self.need(Observer, Scope::Everything),
            Query::Jobs(query) => self.need(Observer, Scope::Name(query.name())),
            Query::Shards(query) => self.need(Observer, Scope::Name(query.name())),
            // Like the inputs of tasks, the messages are for clients that may send them.
            Query::Actors(query @ (ActorQuery::Mail(_) | ActorQuery::Reply(..) | ActorQuery::DeadLetters { .. })) => {
                self.need(ClientRole::Submitter, Scope::Name(query.name()))
            }
            Query::Actors(query @ (ActorQuery::Actor(_) | ActorQuery::Actors { .. } | ActorQuery::Kinds(_))) => {
                self.need(Observer, Scope::Name(query.name()))
            }
            Query::Counters { prefix, .. }
            | Query::ScheduleRuns { prefix }
            | Query::FailedHooks { prefix }
            | Query::Survey { prefix }
            | Query::Stalls { prefix }
            | Query::ResourceDemands { prefix }
            | Query::LaterDemands { prefix }
            | Query::Held(HeldQuery::Count(prefix)) => self.need(Observer, Scope::Name(prefix)),
            // The tasks of others are left out of the answer.
            Query::Held(HeldQuery::Find { .. }) => self.need(Observer, Scope::Common),
            Query::TaskHistory(search) => {
                let key = search.key.as_deref().map(|key| schedule_of(key).unwrap_or(key));
                let mut names = search.names().map(String::as_str).chain(key);
                names.try_for_each(|name| self.need(Observer, Scope::Name(name)))
            }
            // A task of another client's kind is left out of the answer.
            Query::TaskWithKey(key) | Query::NewestWithKey(key) => {
                self.need(Observer, Scope::Name(schedule_of(key).unwrap_or(key)))
            }
            Query::Offering(kind) => self.need(Observer, Scope::Name(kind)),
            Query::Counter(counter) => self.need(Observer, Scope::Name(counter)),
            Query::Nodes
            | Query::AwaitNodes { .. }
            | Query::Sessions { .. }
            | Query::AwaitEnd { .. }
            | Query::Summary
            | Query::Totals
            | Query::Cancelled
            | Query::Roster
            | Query::Workers
            | Query::Pauses
            | Query::Room
            | Query::Capacities
            | Query::UsedResources { .. }
            | Query::BareNodes
            | Query::VoterNodes
            | Query::Calendar
            | Query::Version
            | Query::OutsideWorkers { .. }
            | Query::OutsideAttempts(_)
            // The hash proves that its sender knows the token.
            | Query::Tokens { with: Some(_) } => self.need(Observer, Scope::Common),
            Query::Freeze { .. } | Query::FrozenChunk { .. } | Query::Tokens { with: None } => {
                self.need(Admin, Scope::Everything)
            }
        }
    }

    fn actors(&mut self, ActorOperation { kind, action }: &ActorOperation) -> Result<(), Forbidden> {
        match action {
            ActorAction::Send { .. } | ActorAction::SendEach { .. } | ActorAction::NoteStart { .. } => {
                self.need(ClientRole::Submitter, Scope::Name(&kind.name))
            }
            ActorAction::Report { session, reports } => {
                self.need(ClientRole::Submitter, Scope::Name(&kind.name))?;
                self.session(*session)?;
                reports.iter().flat_map(HostReport::effects).try_for_each(|effect| match effect {
                    TurnEffect::Send(to, _) => self.need(ClientRole::Submitter, Scope::Name(&to.kind.name)),
                    TurnEffect::Submit(task) => self.task_spec(task),
                    TurnEffect::SetTimer { .. }
                    | TurnEffect::CancelTimer(_)
                    | TurnEffect::CancelTimers
                    | TurnEffect::Await(_) => Ok(()),
                })
            }
            ActorAction::Remove(_) | ActorAction::RetryDead(_) | ActorAction::RemoveDead(_) => {
                self.need(ClientRole::Operator, Scope::Name(&kind.name))
            }
        }
    }

    fn job(&mut self, job: &JobRef, action: &JobAction) -> Result<(), Forbidden> {
        self.need(ClientRole::Submitter, Scope::Name(&job.name))?;
        match action {
            JobAction::Open(new) => self.job_settings(&new.settings),
            JobAction::Configure(settings) => self.job_settings(settings),
            JobAction::Add { tasks, .. } => tasks.iter().try_for_each(|task| self.stored_task(&task.definition)),
            // Another client may have added the members. The state checks that they have no other kinds.
            JobAction::Retry(retry) => self.kinds(retry.kinds.iter()),
            JobAction::Close { .. } | JobAction::Cancel | JobAction::Remove | JobAction::Deliver(_) => Ok(()),
        }
    }

    fn job_settings(&mut self, settings: &[JobSetting]) -> Result<(), Forbidden> {
        settings.iter().filter_map(JobSetting::hook).try_for_each(|hook| self.stored_task(&hook.task))
    }

    fn kinds<'k>(&mut self, mut kinds: impl Iterator<Item = &'k String>) -> Result<(), Forbidden> {
        self.need(ClientRole::Submitter, Scope::Common)?;
        kinds.try_for_each(|kind| self.task_spec(&TaskSpec::new(kind, "")))
    }

    fn task_spec(&mut self, task: &TaskSpec) -> Result<(), Forbidden> {
        let role = if task.kind == EXEC { ClientRole::Operator } else { ClientRole::Submitter };
        self.need(role, Scope::Name(&task.kind))?;
        // A command reaches all names through its node. A prefix such as `e` must not allow that by chance.
        if task.kind == EXEC && self.access.prefix != EXEC {
            self.need(role, Scope::Everything)?;
        }
        let Some(key) = &task.once_key else { return Ok(()) };
        match attached_to(key) {
            Some(session) => self.session(session),
            // The date of a schedule would submit nothing if its key were taken.
            None if schedule_of(key).is_some_and(|name| !self.access.covers(name)) => {
                self.need(role, Scope::Name(key)).and(self.need(role, Scope::Everything))
            }
            None => self.need(role, Scope::Name(key)),
        }
    }

    fn schedule(&mut self, schedule: &ScheduleDefinition) -> Result<(), Forbidden> {
        self.stored_task(&schedule.task)?;
        schedule.on_failure.iter().try_for_each(|hook| self.stored_task(&hook.task))
    }

    /// Judges the task of a schedule, a hook or an undo record, which waits for no other task.
    fn stored_task(&mut self, task: &TaskDefinition) -> Result<(), Forbidden> {
        self.task_spec(&task.spec)?;
        self.task_limits(&task.plan.limits)?;
        self.task_options(&task.options)
    }

    fn task_options(&mut self, options: &Options) -> Result<(), Forbidden> {
        // The failure of a run starts the hook of its schedule, which may be any task.
        if options.schedule.is_some() {
            self.need(ClientRole::Operator, Scope::Everything)?;
        }
        // A notice can name any task.
        if options.hook_for.as_ref().is_some_and(|notice| notice.may_read) {
            self.need(ClientRole::Submitter, Scope::Everything)?;
        }
        for name in options.hook_for.iter().flat_map(|notice| notice.names()) {
            self.need(ClientRole::Submitter, Scope::Name(name))?;
        }
        if let Some(mut hook) = options.on_failure.as_ref().and_then(PackedHook::unpack) {
            // The state refuses a further level.
            hook.task.options.on_failure = None;
            self.stored_task(&hook.task)?;
        }
        options.attached_to.map_or(Ok(()), |session| self.session(session))
    }

    fn task_limits(&self, TaskLimits { names, one_per }: &TaskLimits) -> Result<(), Forbidden> {
        names.iter().chain(one_per).try_for_each(|name| self.need(ClientRole::Submitter, Scope::Name(name)))
    }

    fn put(&mut self, put: &Put) -> Result<(), Forbidden> {
        self.need(ClientRole::Submitter, Scope::Key(&put.key))?;
        put.owner.map_or(Ok(()), |owner| self.session(owner))
    }

    fn transaction(&mut self, transaction: &Transaction) -> Result<(), Forbidden> {
        // A transaction takes room in the log, even if it only reads.
        self.need(ClientRole::Submitter, Scope::Common)?;
        for condition in &transaction.when {
            let scope = match condition {
                Condition::Key { key, .. } | Condition::Value { key, .. } => Scope::Key(key),
                Condition::Lives(_) => Scope::Common,
                Condition::Held { right, .. } => Scope::Name(&right.name),
            };
            self.need(ClientRole::Observer, scope)?;
        }
        for step in transaction.then.iter().chain(&transaction.or_else) {
            match step {
                KeyOperation::Get(key) => self.need(ClientRole::Observer, Scope::Key(key))?,
                KeyOperation::Put(put) => self.put(put)?,
                KeyOperation::Delete(delete) => self.need(ClientRole::Submitter, Scope::Key(&delete.key))?,
            }
        }
        Ok(())
    }

    fn tree(&mut self, operation: &TreeOperation) -> Result<(), Forbidden> {
        let batch = match operation {
            TreeOperation::Change(batch) => batch,
            TreeOperation::Connect(_) | TreeOperation::Close(_) | TreeOperation::Import(_) => {
                return self.need(ClientRole::Admin, Scope::Everything);
            }
        };
        self.caller(&batch.caller)?;
        self.need(ClientRole::Submitter, Scope::Common)?;
        for step in batch.transactions.iter().flatten() {
            self.need(ClientRole::Submitter, Scope::Key(step.key()))?;
            if let TreeStep::Create { life: Life::Session(owner), .. } = step {
                self.session(*owner)?;
            }
        }
        Ok(())
    }

    /// Only a node can prove an identity, so a client that claims one must be allowed to pass every access list anyway.
    fn caller(&self, caller: &Caller) -> Result<(), Forbidden> {
        if *caller == Caller::ANYONE { Ok(()) } else { self.need(ClientRole::Admin, Scope::Everything) }
    }

    fn task(&mut self, role: ClientRole, task: TaskId) -> Result<(), Forbidden> {
        self.unnamed(role, Unnamed::Task(task))
    }

    fn tasks(&mut self, role: ClientRole, tasks: &[TaskId]) -> Result<(), Forbidden> {
        self.need(role, Scope::Common)?;
        tasks.iter().try_for_each(|task| self.task(role, *task))
    }

    fn session(&mut self, session: SessionId) -> Result<(), Forbidden> {
        self.unnamed(ClientRole::Submitter, Unnamed::Session(session))
    }

    fn unnamed(&mut self, role: ClientRole, object: Unnamed) -> Result<(), Forbidden> {
        self.need(role, Scope::Common)?;
        // The items of a batch often belong to the same session.
        if !self.access.prefix.is_empty() && self.unnamed.last() != Some(&object) {
            self.unnamed.push(object);
        }
        Ok(())
    }
}

impl Access {
    /// Returns the permissions of a client that may do everything.
    #[must_use]
    pub fn all() -> Self {
        Self { role: ClientRole::Admin, prefix: String::new() }
    }

    /// Returns true if the client may use this name.
    #[must_use]
    pub fn covers(&self, name: &str) -> bool {
        name.starts_with(&self.prefix)
    }
}

impl ClientRole {
    /// All roles, the lowest first.
    pub const ALL: [Self; 4] = [Self::Observer, Self::Submitter, Self::Operator, Self::Admin];

    /// Returns the role as one word.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Observer => "observer",
            Self::Submitter => "submitter",
            Self::Operator => "operator",
            Self::Admin => "admin",
        }
    }
}

impl std::fmt::Display for ClientRole {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.pad(self.as_str())
    }
}

impl std::str::FromStr for ClientRole {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        Self::ALL.into_iter().find(|role| role.as_str() == text).ok_or_else(|| {
            let known = Self::ALL.map(Self::as_str).join(", ");
            format!("`{}` is not a role; use one of: {known}", text.escape_debug())
        })
    }
}

impl<'a> From<&'a Work> for Request<'a> {
    fn from(work: &'a Work) -> Self {
        match work {
            Work::Write(operation) => Self::Write(operation),
            Work::Read(query, _) => Self::Read(query),
            Work::HandOver { .. } => Self::HandOver,
            Work::Keep(opening) => Self::Open(opening),
            Work::Renew(session) => Self::Renew(std::slice::from_ref(session)),
            Work::RenewAll(sessions) => Self::Renew(sessions),
        }
    }
}

impl<'a> From<&'a RequestBody> for Request<'a> {
    fn from(request: &'a RequestBody) -> Self {
        match request {
            RequestBody::Register { .. } => Self::Register,
            RequestBody::Renew { sessions, .. } => Self::Renew(sessions),
            RequestBody::Write { operation, .. } => Self::Write(operation),
            RequestBody::Read { query, .. } => Self::Read(query),
            RequestBody::HandOver { .. } => Self::HandOver,
        }
    }
}

/// The kind of tasks that run any command with the rights of the node.
pub const EXEC: &str = "exec";

#[cfg(test)]
mod job_tests;
#[cfg(test)]
mod team_tests;
#[cfg(test)]
mod tests;
