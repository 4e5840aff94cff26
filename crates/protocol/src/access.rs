//! Authorization: the requests that a client may make.
//!
//! For example, a token with the role `submitter` and the prefix `photos/` may submit a task of the type
//! `photos/resize`, but may not read the key `billing/total`.
//!
//! [`judge`] decides about all requests, whether they arrive over HTTP or over a link. A client has a role, and its
//! names may be limited to a prefix. Both come from its token. Clients that need no token have [`Access::all`].
//!
//! `judge` cannot read the replicated state. If a request names an object only by its id, it returns that object as
//! `Unnamed`, and the caller finishes the check. All checks end in `Judge::need`, and the submodules say which role and
//! which scope each operation and query needs.
//!
//! # Invariants
//!
//! * Every request type is matched without a wildcard. So a new request does not compile before it has a role.
//! * Batches and transactions are judged item by item.
//! * With a prefix, a client neither changes nor reads the objects of other names, and no response has such a name
//!   ([`Access::visible`]). Its lists have its own objects ([`CheckedRead`]). It sees the nodes and the counts of the
//!   whole cluster.
//! * The changes that a client causes are judged like its requests: the effects of its results ([`judge_effects`]), and
//!   the tasks of the schedules that it starts ([`judge_schedule`]).
//! * With a prefix, a client attaches tasks, keys and claims only to sessions whose labels begin with it.

mod checked_read;
mod jobs;
mod operations;
mod queries;
mod request;

pub use tenure_state::access::{Access, ClientRole, EXEC, HIDDEN};

pub use self::checked_read::CheckedRead;
pub use self::jobs::{depends_on_job, judge_job};
pub use self::request::{AccessRequest, NodeRequest};
use crate::types::{SessionId, TaskId};
pub use tenure_state::migration::{ATTACHED, attached_to};
use tenure_state::{Caller, Operation, ScheduleDefinition, ScheduleOperation, ScheduleOrder, TaskEffect};

/// An object that a request names only by its id, so that its name is not known here. For example, a request to cancel
/// `t42` does not say the type of that task. The caller must look the name up, and check it against the prefix.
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
pub fn judge(access: &Access, request: AccessRequest<'_>) -> Result<Vec<Unnamed>, Forbidden> {
    let mut judge = Judge::new(access);
    let judged = match request {
        AccessRequest::Write(operation) => judge.operation(operation),
        AccessRequest::Read(query) => judge.query(query),
        // A leadership transfer.
        AccessRequest::HandOver => judge.need(ClientRole::Operator, AccessScope::Everything),
        // `Register` opens the session in which a client numbers its requests, and `Open` a session that can own keys
        // and locks. Only the latter has a label, which counts as its name.
        AccessRequest::Register => judge.need(ClientRole::Submitter, AccessScope::Common),
        AccessRequest::Open(opening) => judge.need(ClientRole::Submitter, AccessScope::Name(&opening.about.label)),
        AccessRequest::Renew(sessions) => sessions.iter().try_for_each(|session| judge.session(*session)),
        AccessRequest::Node(NodeRequest::Status) => judge.need(ClientRole::Observer, AccessScope::Common),
        // The bootstrap of the cluster.
        AccessRequest::Node(NodeRequest::Found) => judge.need(ClientRole::Admin, AccessScope::Everything),
    };
    judged.map(|()| judge.unnamed)
}

/// Returns true if an operation submits a shell command, or stores one that runs later.
#[must_use]
pub fn runs_commands(operation: &Operation) -> bool {
    // Judging visits every task in the operation. With full access it refuses nothing, and only sets `has_command`.
    let access = Access::all();
    let mut judge = Judge::new(&access);
    // A worker names the kinds of its defaults, but submits nothing.
    !matches!(operation, Operation::DeclareDefaults(..)) && judge.operation(operation).is_ok() && judge.has_command
}

/// Decides if a client may send a result with these effects. It may if it may make the same changes itself.
///
/// # Errors
///
/// [`Forbidden`] for the first effect that the client may not cause.
pub fn judge_effects(access: &Access, effects: &[TaskEffect]) -> Result<(), Forbidden> {
    let judge = Judge::new(access);
    effects.iter().try_for_each(|effect| match effect {
        TaskEffect::Put { key, .. } | TaskEffect::Delete(key) => {
            judge.need(ClientRole::Submitter, AccessScope::Key(key))
        }
        TaskEffect::Add { counter, .. } => judge.need(ClientRole::Submitter, AccessScope::Name(counter)),
    })
}

/// Returns the stored schedule whose task an operation submits, immediately or at its next scheduled time. Another
/// client may have set it, so the caller must pass it to [`judge_schedule`].
#[must_use]
pub fn started_schedule(operation: &Operation) -> Option<&str> {
    let Operation::Schedule(operation) = operation else { return None };
    match operation {
        ScheduleOperation::Run(name)
        | ScheduleOperation::Resume { name, .. }
        | ScheduleOperation::ResumeLocal { name, .. } => Some(name),
        ScheduleOperation::IfEdition { name, order, .. } => (*order != ScheduleOrder::Pause).then_some(name.as_str()),
        ScheduleOperation::Define { .. }
        | ScheduleOperation::Replace { .. }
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
    // No `Unnamed` object remains to be checked: a task names a session only in its idempotency key, and a stored
    // schedule has no such key.
    Judge::new(access).schedule(schedule)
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

/// The check of one request. It collects the objects whose names the caller must still look up.
struct Judge<'a> {
    access: &'a Access,
    unnamed: Vec<Unnamed>,
    /// True if one of the judged tasks is a shell command.
    has_command: bool,
}

/// The objects that a part of a request concerns.
enum AccessScope<'a> {
    /// Nothing that belongs to a name, such as the list of nodes.
    Common,
    /// The objects with this name or prefix.
    Name(&'a str),
    /// One key.
    Key(&'a str),
    /// The whole cluster, or the objects of all names.
    Everything,
}

impl<'a> Judge<'a> {
    fn new(access: &'a Access) -> Self {
        Self { access, unnamed: Vec::new(), has_command: false }
    }

    /// Fails unless the client has at least this role, and its prefix covers the scope.
    fn need(&self, needed: ClientRole, scope: AccessScope<'_>) -> Result<(), Forbidden> {
        let Access { role, prefix } = self.access;
        if *role < needed {
            return Err(Forbidden::Role { needed, found: *role });
        }
        match scope {
            AccessScope::Name(name) | AccessScope::Key(name) if !self.access.covers(name) => {
                Err(Forbidden::Name { name: name.to_owned(), prefix: prefix.clone() })
            }
            // Tenure's own keys need more than a matching prefix: it must include their whole directory.
            AccessScope::Key(key) if !self.access.covers_key(key) => {
                Err(Forbidden::Everything { prefix: prefix.clone() })
            }
            AccessScope::Everything if !prefix.is_empty() => Err(Forbidden::Everything { prefix: prefix.clone() }),
            AccessScope::Common | AccessScope::Name(_) | AccessScope::Key(_) | AccessScope::Everything => Ok(()),
        }
    }

    /// Only a node can prove a ZooKeeper identity. A client that claims one must therefore be an admin, who passes
    /// every access list anyway.
    fn caller(&self, caller: &Caller) -> Result<(), Forbidden> {
        if *caller == Caller::ANYONE { Ok(()) } else { self.need(ClientRole::Admin, AccessScope::Everything) }
    }

    /// Checks a request about a task that is given by its id.
    fn task(&mut self, role: ClientRole, task: TaskId) -> Result<(), Forbidden> {
        self.unnamed(role, Unnamed::Task(task))
    }

    /// Checks a request about several tasks. The role is needed even if the list is empty.
    fn tasks(&mut self, role: ClientRole, tasks: &[TaskId]) -> Result<(), Forbidden> {
        self.need(role, AccessScope::Common)?;
        tasks.iter().try_for_each(|task| self.task(role, *task))
    }

    /// Checks the use of a session that is given by its id.
    fn session(&mut self, session: SessionId) -> Result<(), Forbidden> {
        self.unnamed(ClientRole::Submitter, Unnamed::Session(session))
    }

    /// Checks the role. If the client has a prefix, the object is noted, so that the caller checks its name.
    fn unnamed(&mut self, role: ClientRole, object: Unnamed) -> Result<(), Forbidden> {
        self.need(role, AccessScope::Common)?;
        // The items of a batch often belong to the same session.
        if !self.access.prefix.is_empty() && self.unnamed.last() != Some(&object) {
            self.unnamed.push(object);
        }
        Ok(())
    }
}
