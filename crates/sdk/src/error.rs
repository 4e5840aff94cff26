//! Errors, grouped by the reaction that the caller can choose.
//!
//! The conversions in this file follow the path of a failure. `CallError` comes from the client's state machine, if a
//! call gets no answer, and `Refused` is a refusal by the replicated state. Both become an `Error`. For HTTP and the
//! command line, an `Error` becomes a `Diagnostic`, which has a stable code, a message and a hint.
//!
//! # Invariants
//!
//! * [`Error::maybe_applied`] returns false only if the call certainly had no effect.

use std::fmt;
use std::time::Duration;

use tenure_actors::links::cluster::StoredAnswer;
use tenure_api::diagnostic::{Code, Diagnostic, ErrorReason, RETRY_AFTER};
use tenure_protocol::client::{CALLS_MAX, CallError, Denied, PUT_OFF_MAX};
use tenure_protocol::replica::WAITING_MAX;
use tenure_protocol::text::{MAX_REFUSAL, abridged};
use tenure_protocol::{Fence, NodeId, Revision, SessionId, TaskId};
use tenure_state::bounds::{MAX_CLAIM_VALUE, MAX_IMPORTED_PARENTS, MAX_MAILBOX, MAX_REPLY_BYTES, unit_of};
use tenure_state::{ActorFailure, RefusalCode, Refused, Room, Submitted, UnexpectedAnswer};

use crate::job_refusal::JobRefusal;
use crate::migration::remedies::{has_remedy, is_cluster_full};
use crate::migration::wording::reworded;
use crate::refusal::{hint_for_full_task_share, in_words};
use crate::step_refusal::StepRefusal;

/// The reason why a call to the cluster failed.
///
/// ```no_run
/// # use tenure::prelude::*;
/// # async fn example(client: Client) -> Result<(), Error> {
/// match client.counter("orders").add(1).await {
///     Ok(sum) => println!("{sum} orders"),
///     Err(error) if error.maybe_applied() => println!("maybe counted: check, or add under a key with `once`"),
///     Err(error) if error.is_retryable() => println!("not counted, and a retry may succeed: {error}"),
///     Err(error) => return Err(error),
/// }
/// # Ok(())
/// # }
/// ```
#[derive(Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// No node could respond in time: there was no quorum or no master. The client has already retried the call until
    /// its deadline.
    #[error("{}", no_answer(*waited))]
    NoQuorum {
        /// True if the call may have been executed.
        maybe_applied: bool,
        /// The time that the client waited.
        waited: Duration,
        /// The last known master.
        master: Option<NodeId>,
    },
    /// No node accepted this client: the cluster's name is wrong, or the addresses belong to another cluster.
    #[error("no node accepts this client: {0}")]
    NotLetIn(String),
    /// The precondition of the write is not met. For example, another client has changed the key since it was read.
    #[error("conflict: the key is at revision {current}")]
    Conflict {
        /// The current revision of the key; zero if there is no such key.
        current: Revision,
    },
    /// The idempotency key of a submission belongs to a task with another type or input. Nothing was submitted.
    #[error("the idempotency key belongs to {0}, which has another task type or input")]
    KeyInUse(TaskId),
    /// The idempotency key of a submission belonged to a dead task with signals that only its replay can receive.
    /// Nothing was submitted.
    #[error("the idempotency key belongs to the dead task {0}, which has accepted signals and not received them")]
    KeyHasSignals(TaskId),
    /// The changes after the given revision are no longer stored. Read the current keys, and watch from their revision.
    #[error("changes up to revision {oldest} are no longer stored")]
    Compacted {
        /// The oldest revision after which a watch can begin.
        oldest: Revision,
    },
    /// The client's session ended while the call was in progress.
    #[error("the session has expired")]
    SessionExpired {
        /// True if the call may have been executed.
        maybe_applied: bool,
    },
    /// There is no such session: it has ended, or never existed.
    #[error("there is no session {0}")]
    NoSession(SessionId),
    /// The task or key does not exist.
    #[error("not found")]
    NotFound,
    /// The task has already finished.
    #[error("the task has ended already")]
    Ended,
    /// The lock or other primitive is held by another claim, or other clients are waiting for it.
    #[error("the lock or other primitive is not free: {}", newest_holder(*fence))]
    Held {
        /// The fencing token of the newest grant, or zero if there is no holder.
        fence: Fence,
    },
    /// This claim does not hold the lock or other primitive: it has not been granted yet, or it was released or lost.
    #[error("this client does not hold the lock or other primitive: {}", newest_holder(*current))]
    NotHeld {
        /// The fencing token of the newest grant, or zero if there is no holder.
        current: Fence,
    },
    /// The `Once` is settled, which means that its outcome is recorded and will not change.
    #[error("the outcome is recorded already")]
    Settled,
    /// Too many calls are in progress, or too many tasks are unfinished. Retry when some of them have finished.
    /// [`Client::explain`](crate::client::Client::explain) says how many there are.
    #[error("too many calls or tasks are in progress: {}", limits_of_calls())]
    Busy,
    /// The request or a part of it is larger than allowed. Store large values elsewhere and send a reference.
    #[error("{len} {} exceed the limit of {limit}", unit_of(*limit))]
    TooLarge {
        /// The actual size, in bytes, or the number of tasks, labels or steps.
        len: u64,
        /// The maximum that is allowed, in the same unit.
        limit: u64,
    },
    /// The request has invalid values, so a retry would fail, too.
    #[error("{}", abridged(.0, MAX_REFUSAL))]
    Invalid(String),
    /// The cluster has reached its quota or another limit. The message names the limit.
    #[error("{}", abridged(.0, MAX_REFUSAL))]
    Quota(String),
    /// The task finished without a result: it failed, was cancelled or was lost.
    #[error("the task {0}")]
    Task(TaskEnd),
    /// A value could not be encoded or decoded.
    #[error("{}", abridged(.0, MAX_REFUSAL))]
    Codec(String),
    /// Only the first tasks of a long list are recorded. The next task failed with the error `why`, and
    /// [`Error::maybe_applied`] refers to that task.
    #[error("only the first {} tasks are recorded: {why}", recorded.len())]
    Partly {
        /// The tasks that are recorded, in order.
        recorded: Vec<Submitted>,
        /// The reason why the other tasks are not recorded.
        why: Box<Error>,
    },
    /// The client is not allowed to do this. The message says which role is needed, or which names are allowed.
    #[error("{}", abridged(.0, MAX_REFUSAL))]
    Denied(String),
    /// The actor did not handle the message, or failed while it did. Only with [`ActorFailure::Unanswered`] can the
    /// message have had an effect.
    #[error("{0}")]
    Actor(ActorFailure),
    /// The actor's mailbox is full. The message was not stored.
    #[error("the actor is busy: {} messages wait in its mailbox", grouped(MAX_MAILBOX.into()))]
    MailboxFull,
    /// No node hosts the actor type with this name. The message was not sent.
    #[error("no node hosts actors of the kind `{}`", .0.escape_debug())]
    NoHost(String),
    /// The cluster accepted the message, but no reply arrived. A durable actor has handled the message or will handle
    /// it later. A singleton may have stopped before it replied.
    #[error("the message was accepted, but no reply has come")]
    NoReply {
        /// The time that the client waited.
        waited: Duration,
    },
    /// The actor has handled the message, but this code cannot decode the reply.
    #[error("the actor has handled the message, but its reply cannot be read: {}", abridged(.0, MAX_REFUSAL))]
    UnreadableReply(String),
    /// The node or the store that has the output of a command does not respond. The output can be read again if that
    /// node or the store returns.
    #[error("{}", abridged(.0, MAX_REFUSAL))]
    OutputUnavailable(String),
    /// The complete output of a command is not available: its file was removed or damaged, or the worker truncated it.
    #[error("{}", abridged(.0, MAX_REFUSAL))]
    OutputLost(String),
    /// The task has finished and was archived, but no voter has an intact copy of its record.
    #[error("the result of {0} is lost: no voter has an intact copy of it in its archive")]
    ResultLost(TaskId),
    /// The request conflicts with the current state of the job.
    #[error("{0}")]
    Job(JobRefusal),
    /// The retry of a job failed midway. Retrying the job again covers the remaining tasks, and the tasks that have
    /// failed again in the meantime.
    #[error("the retry was interrupted after {count} tasks: {why}")]
    PartlyRetried {
        /// The number of tasks that certainly run again.
        count: u64,
        /// The reason for the interruption.
        why: Box<Error>,
    },
    /// The step or the signal conflicts with a stored one, or exceeds a limit.
    #[error("{0}")]
    Step(StepRefusal),
    /// The message has not reached its sharded actor, because the actor was busy, starting, moving or out of reach, or
    /// because the cluster had no quorum.
    #[error(
        "the sharded actor did not accept the message within {waited:.1?}; the log of this process names its key, \
         and `tenure status` shows a stuck actor or a missing quorum"
    )]
    ActorUnavailable {
        /// The time that the message waited.
        waited: Duration,
    },
    /// A sharded actor or a singleton had taken the call and kept its reply port, and then stopped in order to move to
    /// another node. Nothing has failed, and a new call reaches the next instance.
    #[error("the actor has moved to another node before it replied")]
    ActorMoved,
}

/// The reason why a task finished without a result.
///
/// ```no_run
/// # use tenure::prelude::*;
/// # async fn example(client: Client) -> Result<(), Error> {
/// # use tenure::TaskEnd;
/// match client.task(TaskId(42)).result().await {
///     Err(Error::Task(TaskEnd::Lost)) => println!("its worker was lost, and it must not run twice"),
///     Err(Error::Task(end)) => println!("the task {end}"),
///     other => drop(other?),
/// }
/// # Ok(()) }
/// ```
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum TaskEnd {
    /// The task failed permanently, and will not be retried.
    #[error("failed: {0}")]
    Failed(String),
    /// A client cancelled the task.
    #[error("was cancelled: {0}")]
    Cancelled(String),
    /// The worker of an at-most-once task was lost. The task may or may not have run, and it is not retried.
    #[error("is lost: its worker was lost, and it must not run twice")]
    Lost,
}

/// The reason why a node did not start, or a client did not connect.
///
/// ```
/// # use tenure::prelude::*;
/// # #[tokio::main] async fn main() {
/// let error = Node::builder("orders").ephemeral().listen("no address").start().await.expect_err("it cannot listen there");
/// println!("{error}");                        // the failure
/// println!("{:?}", error.diagnostic().hint);  // the remedy
/// println!("{error:?}");                      // everything, as printed for an error that `main` returns
/// # }
/// ```
#[derive(thiserror::Error)]
#[error("{}", .0.message)]
pub struct StartError(pub(crate) Box<Diagnostic>);

impl Error {
    /// Returns true if the call may have been executed in spite of the error.
    #[must_use]
    pub fn maybe_applied(&self) -> bool {
        match self {
            Self::NoQuorum { maybe_applied, .. } | Self::SessionExpired { maybe_applied } => *maybe_applied,
            Self::Partly { why, .. } => why.maybe_applied(),
            Self::NoReply { .. } | Self::ActorMoved | Self::UnreadableReply(_) | Self::PartlyRetried { .. } => true,
            Self::Actor(failure) => matches!(failure, ActorFailure::Unanswered(_)),
            _ => false,
        }
    }

    /// Returns true if the same call may succeed later.
    #[must_use]
    pub fn is_retryable(&self) -> bool {
        matches!(
            self,
            Self::NoQuorum { .. }
                | Self::SessionExpired { .. }
                | Self::Busy
                | Self::MailboxFull
                | Self::ActorUnavailable { .. }
                | Self::ActorMoved
                | Self::Job(JobRefusal::Busy)
                | Self::NoHost(_)
                | Self::NoReply { .. }
        )
    }

    /// Returns the time to wait before a retry. Returns `None` if a retry cannot help or could execute the call twice.
    /// HTTP sends the same value in `Retry-After`.
    #[must_use]
    pub fn retry_after(&self) -> Option<Duration> {
        (self.is_retryable() && !self.maybe_applied()).then_some(RETRY_AFTER)
    }

    fn reason(&self) -> Option<ErrorReason> {
        match self {
            Self::Quota(why) if is_cluster_full(why) => Some(ErrorReason::ClusterFull),
            Self::Step(StepRefusal::ManySteps) => Some(ErrorReason::TooManySteps),
            Self::Partly { why, .. } | Self::PartlyRetried { why, .. } => why.reason(),
            _ => None,
        }
    }
}

impl StartError {
    #[doc(hidden)]
    pub fn new(diagnostic: Diagnostic) -> Self {
        Self(Box::new(diagnostic))
    }

    /// Returns the full description: the failure, its causes and a hint.
    #[must_use]
    pub fn diagnostic(&self) -> &Diagnostic {
        &self.0
    }
}

/// Prints a readable message, because `main` shows a returned error with `Debug`.
impl fmt::Debug for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let note = if self.maybe_applied() { "; the call may have been executed nevertheless" } else { "" };
        write!(f, "{self}{note}")
    }
}

/// Prints a readable message, because `main` shows a returned error with `Debug`.
impl fmt::Debug for StartError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Diagnostic { message, causes, hint, .. } = self.diagnostic();
        f.write_str(message)?;
        causes.iter().try_for_each(|cause| write!(f, "\n  {cause}"))?;
        let Some(hint) = hint else { return Ok(()) };
        let hint = METHODS.iter().fold(hint.clone(), |hint, (flag, method)| hint.replace(flag, method));
        write!(f, "\nhint: {hint}")
    }
}

impl From<CallError> for Error {
    fn from(error: CallError) -> Self {
        match error {
            CallError::Deadline { maybe_applied: false, last: Some(Denied::Busy), .. } => Self::Busy,
            CallError::Deadline { maybe_applied, waited, leader, .. } => {
                Self::NoQuorum { maybe_applied, waited, master: leader }
            }
            CallError::SessionExpired { maybe_applied } => Self::SessionExpired { maybe_applied },
            CallError::Busy => Self::Busy,
        }
    }
}

impl From<Refused> for Error {
    fn from(refused: Refused) -> Self {
        match refused {
            Refused::NotFound => Self::NotFound,
            Refused::Conflict { current } => Self::Conflict { current },
            Refused::Compacted { oldest } => Self::Compacted { oldest },
            Refused::SessionExpired => Self::SessionExpired { maybe_applied: false },
            Refused::NoSession(session) => Self::NoSession(session),
            Refused::Busy => Self::Busy,
            Refused::TooLarge { len, limit } => Self::TooLarge { len, limit },
            Refused::Invalid(why) => Self::Invalid(reworded(&why)),
            Refused::Quota(why) => Self::Quota(reworded(&why)),
            Refused::Ended => Self::Ended,
            Refused::Held { fence } => Self::Held { fence },
            Refused::NotHeld { current } => Self::NotHeld { current },
            // These refusals carry a numeric code, for which `in_words` has the message.
            Refused::Coded(refusal) => match JobRefusal::of(&refusal) {
                Some(refusal) => Self::Job(refusal),
                None if matches!(refusal.code, RefusalCode::JOB_QUOTA | RefusalCode::PREFIX_QUOTA) => {
                    Self::Quota(in_words(&refusal))
                }
                None if refusal.code == RefusalCode::RESULT_LOST => Self::ResultLost(TaskId(refusal.number)),
                None if refusal.code == RefusalCode::KEY_OF_OTHER_WORK && refusal.number > 0 => {
                    Self::KeyInUse(TaskId(refusal.number))
                }
                None if refusal.code == RefusalCode::KEY_WITH_SIGNALS => Self::KeyHasSignals(TaskId(refusal.number)),
                None if refusal.code == RefusalCode::SCHEDULE_CHANGED => Self::Conflict { current: Revision(0) },
                None if refusal.code == RefusalCode::REPLAYED_FOREIGN => Self::Denied(in_words(&refusal)),
                None => StepRefusal::of(&refusal).map_or_else(|| Self::Invalid(in_words(&refusal)), Self::Step),
            },
            Refused::Settled => Self::Settled,
            // The cluster refuses a call as stale only after the client has dropped its response. So the caller does
            // not know the outcome.
            Refused::Stale(_) => Self::SessionExpired { maybe_applied: true },
        }
    }
}

impl From<UnexpectedAnswer> for Error {
    fn from(answer: UnexpectedAnswer) -> Self {
        Self::Codec(answer.to_string())
    }
}

impl From<Error> for Diagnostic {
    fn from(error: Error) -> Self {
        let code = match &error {
            Error::NoQuorum { .. } => Code::NoQuorum,
            Error::NotLetIn(_) => Code::WrongCluster,
            Error::Conflict { .. } | Error::KeyInUse(_) | Error::KeyHasSignals(_) => Code::Conflict,
            Error::Compacted { .. } => Code::Compacted,
            Error::SessionExpired { .. } => Code::SessionExpired,
            Error::NoSession(_) => Code::NoSession,
            Error::NotFound => Code::NotFound,
            Error::Ended => Code::Ended,
            Error::Held { .. } => Code::Held,
            Error::NotHeld { .. } => Code::Fenced,
            Error::Settled => Code::Settled,
            Error::Busy | Error::MailboxFull | Error::ActorUnavailable { .. } | Error::Job(JobRefusal::Busy) => {
                Code::Busy
            }
            Error::Job(_) => Code::Conflict,
            Error::Step(refusal) => refusal.code(),
            Error::TooLarge { .. } => Code::TooLarge,
            Error::Invalid(_) | Error::Codec(_) | Error::UnreadableReply(_) => Code::Invalid,
            Error::Quota(_) => Code::Quota,
            Error::Task(_) | Error::Actor(_) => Code::TaskFailed,
            Error::NoHost(_) => Code::UnknownKind,
            Error::NoReply { .. } | Error::ActorMoved => Code::Deadline,
            Error::Partly { why, .. } | Error::PartlyRetried { why, .. } => Self::from((**why).clone()).code,
            Error::Denied(_) => Code::Forbidden,
            // The command line of every release takes `NotFound` for a loss, and runs the command again.
            Error::OutputUnavailable(why) if StoredAnswer::is_store_outage(why) => Code::Busy,
            Error::OutputUnavailable(_) => Code::NotFound,
            Error::OutputLost(_) | Error::ResultLost(_) => Code::Compacted,
        };
        let diagnostic =
            Self { reason: error.reason(), ..Self::new(code, error.to_string()) }.maybe_applied(error.maybe_applied());
        match error {
            Error::NoQuorum { master, maybe_applied, .. } => {
                diagnostic.master(master.map(|node| node.to_string())).hint(if maybe_applied {
                    "check the result before you try again, or retry with the same Idempotency-Key"
                } else {
                    "the request was not executed; try again when a majority of the voters answers"
                })
            }
            // The error does not say what was too large, so the hint is chosen by the value of the limit.
            Error::TooLarge { limit, .. } if limit == MAX_IMPORTED_PARENTS as u64 => {
                diagnostic.hint("import fewer keys at a time")
            }
            Error::TooLarge { limit, .. } if limit >= MAX_CLAIM_VALUE as u64 => {
                diagnostic.hint("store it elsewhere and pass a reference")
            }
            Error::Quota(why) if !has_remedy(&why) => {
                diagnostic.hint("remove what is no longer needed, or wait until it expires; then try again")
            }
            Error::Quota(why) => match hint_for_full_task_share(&why) {
                Some(hint) => diagnostic.hint(hint),
                None => diagnostic,
            },
            Error::Denied(_) => diagnostic.hint("use a token that allows this; `tenure token new` creates one"),
            Error::Held { .. } => {
                diagnostic.hint("wait longer, or try again later; `tenure right ls` shows the holders")
            }
            Error::Compacted { .. } => diagnostic.hint("list the keys again, and watch from the revision of that list"),
            Error::OutputUnavailable(_) if code == Code::Busy => {
                diagnostic.hint("try again when the store is back; `tenure status` shows its fault")
            }
            Error::OutputUnavailable(_) => diagnostic.hint("try again when the node is back, or run the task again"),
            Error::OutputLost(_) => diagnostic.hint("run the task again"),
            Error::ResultLost(_) => diagnostic.hint(
                "the task has finished, so submit it again, with another idempotency key, only if it may run twice; \
                 `tenure status` names the files",
            ),
            Error::NoSession(_) => diagnostic.hint("its ephemeral keys and locks ended with it; open a new session"),
            Error::NoHost(_) => {
                diagnostic.hint("start a node of the application that has this kind; `tenure actor ls` lists the kinds")
            }
            Error::NoReply { .. } => diagnostic
                .hint("repeat the call only with the same idempotency key (over HTTP, the same Idempotency-Key)"),
            Error::Busy | Error::MailboxFull => diagnostic.hint("try again when some of them have ended"),
            Error::Conflict { current } if current.0 == 0 => {
                diagnostic.hint("revision 0 means that there is no such key")
            }
            Error::Conflict { .. } => diagnostic.hint("read the key again before you retry"),
            Error::KeyInUse(task) => diagnostic.hint(format!(
                "all task types share their keys, so give this task its own; `tenure task get {task}` shows the other"
            )),
            Error::KeyHasSignals(task) => diagnostic.hint(format!(
                "`tenure task replay {task}` delivers the signals, and `tenure task dead drop {task}` discards them"
            )),
            Error::Job(refusal) => diagnostic.hint(refusal.hint()),
            Error::Step(refusal) if refusal.code() == Code::Conflict => {
                diagnostic.hint("`tenure task steps TASK` shows the steps and their values")
            }
            Error::PartlyRetried { .. } => diagnostic.hint("retry the job again for the remaining tasks"),
            _ => diagnostic,
        }
    }
}

fn no_answer(waited: Duration) -> String {
    if waited.is_zero() {
        return "no answer: the node of this client has stopped, or the timeout is zero".into();
    }
    format!("no answer within {waited:.1?}: no quorum, or no master at the moment")
}

fn newest_holder(fence: Fence) -> String {
    if fence.0 == 0 { "no holder is known".into() } else { format!("its newest holder has fence {fence}") }
}

/// Returns the limits of calls, for users. [`full`] describes a cluster whose quota allows no further tasks.
fn limits_of_calls() -> String {
    let (calls, writes, replies) = (grouped(CALLS_MAX as u64), WAITING_MAX >> 20, MAX_REPLY_BYTES >> 20);
    format!(
        "the limits are {calls} calls in progress and {PUT_OFF_MAX} submissions waiting for capacity per client \
         process, and {writes} MiB of waiting writes and {replies} MiB of replies not yet delivered on the master"
    )
}

/// Returns the diagnostic for a submission that did not fit into the quota, while `waiting` tasks wait. Returns `None`
/// if the cluster is not full, so that the submission has failed for another reason.
pub(crate) fn full(room: &Room, waiting: u64) -> Option<Diagnostic> {
    // `backlog` is the size of the unfinished and just finished tasks, in bytes.
    if room.backlog + LARGE_SUBMISSION < room.backlog_limit {
        return None;
    }
    let mib = |bytes: u64| grouped(bytes.div_ceil(1024 * 1024));
    let (waiting, taken, limit) = (grouped(waiting), mib(room.backlog), mib(room.backlog_limit));
    let message = format!("the cluster is full: {waiting} tasks wait and take {taken} of {limit} MiB");
    Some(Diagnostic::new(Code::Busy, message).because(ErrorReason::ClusterFull).hint(
        "try again when some of them have ended; more workers help, `tenure task purge` removes waiting tasks, and \
         an operator can raise the limit with `tenure quota SIZE`",
    ))
}

/// Returns a number with commas between groups of three digits: `1,048,576`.
fn grouped(number: u64) -> String {
    let digits = number.to_string();
    let mut text = String::new();
    for (place, digit) in digits.chars().enumerate() {
        if place > 0 && (digits.len() - place).is_multiple_of(3) {
            text.push(',');
        }
        text.push(digit);
    }
    text
}

/// The free quota that a large submission needs, in bytes. If less is left, the cluster counts as full.
const LARGE_SUBMISSION: u64 = 4 * 1024 * 1024;

/// Flags of `tenure node` that appear in hints, with the equivalent methods of `tenure::Builder`.
const METHODS: [(&str, &str); 10] = [
    ("`tenure node --secret NAME.secret …`", "`secret_file(..)`"),
    ("--secret", "`secret_file(..)`"),
    ("--listen", "`listen(..)`"),
    ("--advertise", "`advertise(..)`"),
    ("--http-socket", "`http_socket(..)`"),
    ("--http", "`http(..)`"),
    ("--data", "`data_dir(..)`"),
    ("--join", "`join(..)`"),
    ("--insecure", "`insecure()`"),
    ("--cluster", "the name in `Node::builder(..)`"),
];

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use tenure_state::bounds::{MAX_FORGOTTEN, MAX_KEY, MAX_LABELS, MAX_TASK_LIMITS};

    use super::*;

    #[test]
    fn errors_with_the_same_code_have_different_reasons() {
        let reason = |error: Error| Diagnostic::from(error).reason;
        let quota = |text: &str| Error::from(Refused::Quota(text.into()));
        assert_eq!(reason(quota("the cluster is full: it has 9 nodes")), Some(ErrorReason::ClusterFull));
        assert_eq!(reason(quota("the kind `a` is draining")), None);
        assert_eq!(reason(Error::Step(StepRefusal::ManySteps)), Some(ErrorReason::TooManySteps));
        assert_eq!(reason(Error::Step(StepRefusal::ManyUndos)), None);
    }

    #[test]
    fn a_long_quotation_is_cut_and_the_reason_stays() {
        let text = format!("cannot read `{}`: it is closed", "x".repeat(1 << 20));
        let Error::Invalid(cut) = Refused::Invalid(text.clone()).into() else { panic!("it is invalid") };
        assert!(cut.len() <= MAX_REFUSAL && cut.starts_with("cannot read") && cut.ends_with("it is closed"));
        assert_eq!(Error::Denied(text).to_string(), cut);
    }

    #[test]
    fn what_may_have_been_done_is_not_to_be_repeated_unasked() {
        let error = |maybe_applied| Error::NoQuorum { maybe_applied, waited: RETRY_AFTER, master: None };
        assert_eq!((error(false).retry_after(), error(true).retry_after()), (Some(RETRY_AFTER), None));
        assert_eq!(Error::NotFound.retry_after(), None);
    }

    #[test]
    fn an_error_that_main_returns_reads_like_a_message() {
        let taken = Diagnostic::new(Code::PortInUse, "cannot listen at 127.0.0.1:7001: the address is in use")
            .cause("another process has it")
            .hint("choose another address with --listen");
        let shown = format!("{:?}", Box::<dyn std::error::Error>::from(StartError::new(taken)));
        assert_eq!(
            shown,
            "cannot listen at 127.0.0.1:7001: the address is in use\n  another process has it\n\
             hint: choose another address with `listen(..)`"
        );
        let unknown = Error::SessionExpired { maybe_applied: true };
        assert_eq!(format!("{unknown:?}"), "the session has expired; the call may have been executed nevertheless");
    }

    #[test]
    fn a_refusal_has_one_next_step() {
        let has_hint = |error: Error| Diagnostic::from(error).hint.is_some();
        assert!(has_hint(Error::Quota("there are too many tokens".into())));
        assert!(has_hint(Error::Denied("this needs the role operator".into())));
        assert!(!has_hint(Error::Quota("the kind is draining; resume it".into())));
    }

    #[test]
    fn a_full_cluster_is_described_with_its_figures() {
        let mib = |count: u64| count * 1024 * 1024;
        let room = Room { taken: mib(460), backlog: mib(448) - 7, backlog_limit: mib(448), ..Room::default() };
        let why = full(&room, 1_048_576).expect("there is no room");
        assert_eq!(why.message, "the cluster is full: 1,048,576 tasks wait and take 448 of 448 MiB");
        assert_eq!((why.code, why.is_retryable()), (Code::Busy, true));
        assert_eq!(full(&Room { backlog: mib(400), ..room }, 7), None, "there is room");
        assert_eq!([0, 999, 1_000, 12_345_678].map(grouped), ["0", "999", "1,000", "12,345,678"]);
    }

    #[test]
    fn a_full_cluster_blames_finished_tasks_only_if_there_are_some() {
        let hint = |finished: u32| {
            let stored = format!(
                "the cluster is full: tasks and the once keys of counters take 57 of 56 MiB, and {finished} of the \
                 tasks have ended; keep tasks for a shorter time, or set a higher quota"
            );
            let why = Diagnostic::from(Error::from(Refused::Quota(stored.clone())));
            assert_eq!((why.code, why.message == stored), (Code::Quota, finished > 0));
            assert!(!why.message.contains("and 0 of the tasks"), "{}", why.message);
            why.hint.expect("the refusal has a hint")
        };
        let (some, none) = (hint(50), hint(0));
        assert!(some.starts_with("finished tasks fill the quota"), "{some}");
        for remedy in ["tenure task purge --ended", "--keep", "tenure quota"] {
            assert!(some.contains(remedy), "{some}");
        }
        assert!(none.contains("tenure job rm") && !none.contains("--ended"), "{none}");
    }

    #[test]
    fn a_refusal_names_the_limit_and_its_value() {
        let busy = Error::Busy.to_string();
        for limit in ["65,536 calls", "512 submissions", "8 MiB of waiting writes", "64 MiB of replies"] {
            assert!(busy.contains(limit), "{busy}");
        }
        let large = |len, limit: usize| Error::TooLarge { len, limit: limit as u64 }.to_string();
        assert_eq!(large(513, MAX_KEY), "513 bytes of a key or name exceed the limit of 512");
        assert_eq!(large(65, MAX_LABELS), "65 labels exceed the limit of 64");
        assert_eq!(large(17, MAX_TASK_LIMITS), "17 names of limits for one task exceed the limit of 16");
        assert!(large(1_025, MAX_FORGOTTEN).starts_with("1025 tasks"));
        assert_eq!(large(1_048_577, tenure_protocol::wire::MAX_VALUE), "1048577 bytes exceed the limit of 1048576");
    }

    #[test]
    fn a_call_that_was_put_off_to_its_end_was_busy() {
        let call = |maybe_applied, last| {
            let (waited, leader) = (RETRY_AFTER, None);
            Error::from(CallError::Deadline { maybe_applied, waited, leader, last: Some(last) })
        };
        assert_eq!(call(false, Denied::Busy), Error::Busy);
        assert_matches!(
            call(true, Denied::Busy),
            Error::NoQuorum { maybe_applied: true, .. },
            "an earlier try may be done"
        );
        assert_matches!(call(false, Denied::NotMaster), Error::NoQuorum { maybe_applied: false, .. });
    }
}
