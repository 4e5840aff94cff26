//! The error with which a handler ends an attempt.
//!
//! A handler usually returns `TaskError::retry` or `TaskError::fatal`. But the library uses the same type whenever an
//! attempt ends without a result: it also pauses a task, suspends it at a step, or declines the attempt. The field
//! `next` says which of these the error asks for. The methods that are `doc(hidden)` are for Tenure's other crates.
//!
//! Two further fields classify the error, and are independent of each other despite their similar names:
//!
//! * `fault`, an `ErrorCause`, is internal. Suppose that a workflow has charged a card and then ends with an error. If
//!   its work has failed, the charge should be undone. If the code has only a bug or exceeds one of Tenure's limits,
//!   the task pauses instead, so that corrected code can continue it. `caused_by` sets this field.
//! * `cause`, a `FailureCause`, tells clients why the task has failed. `because` sets this field.

use std::any::Any;
use std::fmt;
use std::io::{self, ErrorKind};
use std::time::Duration;

use bytes::Bytes;
use tenure_state::{FailureCause, Suspension};

/// The error with which an attempt fails. It determines whether the task is retried.
///
/// ```
/// use tenure::TaskError;
///
/// fn parse(text: &str) -> Result<u32, TaskError> {
///     if text.is_empty() {
///         return Err(TaskError::fatal("nothing to parse")); // permanent: a retry would fail, too
///     }
///     Ok(text.parse()?) // any other error is retryable
/// }
/// # assert!(parse("7").is_ok());
/// ```
///
/// The `?` operator converts any error type, an `anyhow::Error`, a `Box<dyn Error>` or a string into a retryable
/// failure, whose message includes the chain of causes. To make this conversion possible, `TaskError` itself does not
/// implement `Error`. For a permanent failure, use [`TaskError::fatal`].
///
/// A `TaskError` keeps its meaning when `?`, `into`, `anyhow!` or `bail!` wraps it in an `anyhow::Error` or a
/// `Box<dyn Error + Send + Sync>`. For example, a permanent failure is still permanent after it has passed through a
/// function that returns `anyhow::Result`.
#[derive(Clone, Debug, Eq)]
pub struct TaskError {
    message: String,
    /// The retry that the error asks for.
    next: RetryRequest,
    output: Bytes,
    /// The step that has stored or caused this error. Comparisons ignore it, as they ignore `fault`.
    step: Option<Box<str>>,
    /// The internal classification, which decides whether steps are undone.
    fault: ErrorCause,
    /// The cause that clients see in the field `failure` of the task.
    cause: Option<FailureCause>,
    /// The reason for which the task pauses, if this error would otherwise end it.
    final_pause: Option<Box<str>>,
}

/// The cause of an error. Only failed work is a reason to undo steps.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ErrorCause {
    /// The work of the task has failed.
    Work,
    /// The code has exceeded one of Tenure's limits or broken one of its rules, such as the rules for steps.
    Rule,
    /// The code of a step has run, but its outcome cannot be stored. Each further attempt would run that code again, so
    /// a task that pauses for this reason waits until a client resumes it.
    Outcome,
    /// The handler has panicked outside of steps, or its result cannot be sent.
    Bug,
}

/// The kind of retry that an error asks for.
#[derive(Clone, Debug, PartialEq, Eq)]
enum RetryRequest {
    /// The failure is permanent.
    None,
    /// A retry after the task's usual delay.
    AfterBackoff,
    /// A retry after this delay.
    After(Duration),
    /// The attempt is suspended or paused. It has not failed, and the next one uses no retry.
    Resume(Box<Suspension>),
    /// The attempt is declined. It has not started, and the next one uses no retry. See `declining`.
    Elsewhere { could_run: bool },
}

impl TaskError {
    /// Creates a retryable failure: another attempt may succeed.
    #[must_use]
    pub fn retry(message: impl Into<String>) -> Self {
        Self {
            message: message.into(),
            next: RetryRequest::AfterBackoff,
            output: Bytes::new(),
            step: None,
            fault: ErrorCause::Work,
            cause: None,
            final_pause: None,
        }
    }

    /// Creates a retryable failure with its own retry delay, of at most 30 days, which replaces the task's backoff. The
    /// failure uses up a retry like any other failure.
    #[must_use]
    pub fn retry_after(delay: Duration, message: impl Into<String>) -> Self {
        Self { next: RetryRequest::After(delay), ..Self::retry(message) }
    }

    /// Creates a permanent failure: another attempt would fail, too.
    #[must_use]
    pub fn fatal(message: impl Into<String>) -> Self {
        Self { next: RetryRequest::None, ..Self::retry(message) }
    }

    /// Creates an error that pauses the task instead of failing it. The task does not use up a retry, none of its steps
    /// is undone, and it is listed among the cluster's problems. It runs again within a minute, or when you call
    /// [`Client::resume_task`](crate::client::Client::resume_task).
    #[must_use]
    pub fn pause(why: impl Into<String>) -> Self {
        let why: String = why.into();
        // The empty name means that no particular step has caused the pause.
        Self { next: RetryRequest::Resume(Box::new(Suspension::pause("", &why))), ..Self::retry(why) }
    }

    /// Creates the error for an exceeded limit or a broken rule. It pauses a task with steps, and fails others
    /// permanently.
    #[doc(hidden)]
    #[must_use]
    pub fn mistake(why: impl Into<String>) -> Self {
        Self::fatal(why).caused_by(ErrorCause::Rule)
    }

    /// Creates the outcome of an attempt that is suspended at a step. It is not a failure.
    #[doc(hidden)]
    #[must_use]
    pub fn suspended(suspension: Suspension) -> Self {
        Self { next: RetryRequest::Resume(Box::new(suspension)), ..Self::retry("the attempt is suspended") }
    }

    /// Adds output that the attempt produced before it failed.
    #[must_use]
    pub fn with_output(mut self, output: impl Into<Bytes>) -> Self {
        self.output = output.into();
        self
    }

    /// Returns the message.
    ///
    /// ```
    /// # use tenure::TaskError;
    /// let error = TaskError::from("seven".parse::<u32>().unwrap_err());
    /// assert_eq!(error.message(), "invalid digit found in string");
    /// ```
    #[must_use]
    pub fn message(&self) -> &str {
        &self.message
    }

    /// Returns true if another attempt may succeed. Errors of other crates that were converted by `?` are always
    /// retryable.
    #[must_use]
    pub fn is_retryable(&self) -> bool {
        self.next != RetryRequest::None
    }

    /// Returns the retry delay, if the error was created by [`Self::retry_after`].
    #[must_use]
    pub fn delay(&self) -> Option<Duration> {
        if let RetryRequest::After(delay) = self.next { Some(delay) } else { None }
    }

    /// Returns the argument of [`Self::suspended`].
    #[doc(hidden)]
    #[must_use]
    pub fn suspension(&self) -> Option<&Suspension> {
        if let RetryRequest::Resume(suspension) = &self.next { Some(&**suspension) } else { None }
    }

    #[doc(hidden)]
    pub fn into_output(self) -> Bytes {
        self.output
    }

    /// Turns the error into a decline: the attempt has not started, and should go to another worker. `could_run` is
    /// true if the decline is only a preference, so that this worker runs the task if it gets it again.
    pub(crate) fn declining(self, could_run: bool) -> Self {
        Self { next: RetryRequest::Elsewhere { could_run }, ..self }
    }

    /// Creates the error of a node that cannot store the files of a command. A node without disk space declines the
    /// attempt, so the command waits for another node.
    #[doc(hidden)]
    #[must_use]
    pub fn unstored(what: &str, error: &io::Error) -> Self {
        let failure = Self::retry(format!("{what}: {error}"));
        match error.kind() {
            ErrorKind::StorageFull | ErrorKind::QuotaExceeded | ErrorKind::ReadOnlyFilesystem => {
                failure.because(FailureCause::NotStarted).declining(false)
            }
            _ => failure,
        }
    }

    /// Creates the error of a worker that cannot start a command or reach its files at the moment. The worker declines
    /// the attempt, and tries again if it gets the task again, so the command waits without using a retry.
    #[doc(hidden)]
    #[must_use]
    pub fn postponed(why: impl Into<String>) -> Self {
        Self::retry(why).because(FailureCause::NotStarted).declining(true)
    }

    /// Returns `could_run` if the attempt was declined; see `declining`.
    #[doc(hidden)]
    #[must_use]
    pub fn decline(&self) -> Option<bool> {
        if let RetryRequest::Elsewhere { could_run } = self.next { Some(could_run) } else { None }
    }

    /// Adds the cause that clients see in the field `failure`, if this error fails the task.
    #[doc(hidden)]
    #[must_use]
    pub fn because(self, cause: FailureCause) -> Self {
        Self { cause: Some(cause), ..self }
    }

    /// Returns the argument of [`Self::because`].
    #[doc(hidden)]
    #[must_use]
    pub fn failure_cause(&self) -> Option<FailureCause> {
        self.cause
    }

    /// Makes the task pause for this reason, instead of failing permanently. Its retries are used first.
    #[doc(hidden)]
    #[must_use]
    pub fn pausing_if_final(self, why: String) -> Self {
        Self { final_pause: Some(why.into()), ..self }
    }

    /// Returns the argument of [`Self::pausing_if_final`].
    pub(crate) fn final_pause(&self) -> Option<&str> {
        self.final_pause.as_deref()
    }

    /// Creates the error that a step has stored as its outcome. It is permanent, because a retry would read it again.
    pub(crate) fn stored(step: &str, message: String) -> Self {
        Self::fatal(message).at(step)
    }

    pub(crate) fn panicked(panic: Box<dyn Any + Send>) -> Self {
        Self::retry(format!("the handler panicked: {}", tenure_actors::panic_message(&*panic)))
    }

    pub(super) fn with_message(self, message: String) -> Self {
        Self { message, ..self }
    }

    /// Names the step that has stored or caused this error.
    pub(crate) fn at(self, step: &str) -> Self {
        Self { step: Some(step.into()), ..self }
    }

    pub(crate) fn caused_by(self, fault: ErrorCause) -> Self {
        Self { fault, ..self }
    }

    pub(crate) fn fault(&self) -> ErrorCause {
        self.fault
    }

    pub(crate) fn step(&self) -> Option<&str> {
        self.step.as_deref()
    }
}

impl PartialEq for TaskError {
    fn eq(&self, other: &Self) -> bool {
        (&self.message, &self.next, &self.output) == (&other.message, &other.next, &other.output)
    }
}

impl fmt::Display for TaskError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)
    }
}
