//! The error with which a handler ends an attempt.

use std::any::Any;
use std::fmt;
use std::time::Duration;

use bytes::Bytes;
use protocol::state::Suspension;

/// The failure of an attempt.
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
/// `?` turns any error type, an error of `anyhow`, a `Box<dyn Error>` or a text into a retryable failure, whose message
/// has the causes, too. For that, `TaskError` does not implement `Error` itself. For a permanent failure, use
/// [`TaskError::fatal`].
///
/// A `TaskError` keeps its meaning inside an `anyhow::Error` or a `Box<dyn Error + Send + Sync>`, if `?` or `into` has put
/// it there. `anyhow!` and `bail!` do the same.
#[derive(Clone, Debug, Eq)]
pub struct TaskError {
    message: String,
    next: Next,
    output: Bytes,
    /// The step that has stored or caused this error. Like the fault, it makes no difference to a comparison.
    step: Option<Box<str>>,
    fault: Fault,
}

/// The cause of an error. Only failed work is a reason to undo steps.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Fault {
    Work,
    /// A limit is exceeded, or a rule is broken.
    Rule,
    /// The same after the code of a step has run. Each further attempt would run it again.
    Outcome,
    /// The handler has panicked outside of steps, or its result cannot be sent.
    Bug,
}

/// The next attempt that an error asks for.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Next {
    None,
    AfterBackoff,
    After(Duration),
    /// The attempt has not failed, and the next one uses no retry.
    Resume(Box<Suspension>),
}

impl TaskError {
    /// Creates a retryable failure: another attempt may succeed.
    #[must_use]
    pub fn retry(message: impl Into<String>) -> Self {
        Self { message: message.into(), next: Next::AfterBackoff, output: Bytes::new(), step: None, fault: Fault::Work }
    }

    /// Creates a retryable failure whose next attempt waits for `delay`, at most 30 days, instead of the backoff. It
    /// uses a retry like any other failure. A cluster below version 8 waits for the backoff.
    #[must_use]
    pub fn retry_after(delay: Duration, message: impl Into<String>) -> Self {
        Self { next: Next::After(delay), ..Self::retry(message) }
    }

    /// Creates a permanent failure: another attempt would fail, too.
    #[must_use]
    pub fn fatal(message: impl Into<String>) -> Self {
        Self { next: Next::None, ..Self::retry(message) }
    }

    /// Creates an error that pauses the task instead of failing it. The task uses no retry, undoes no step, and is shown
    /// as a problem. It runs again within a minute, or at [`Client::resume_task`](crate::client::Client::resume_task).
    /// Before cluster version 8, the attempt waits for the upgrade, as it does at a step.
    #[must_use]
    pub fn pause(why: impl Into<String>) -> Self {
        let why: String = why.into();
        Self { next: Next::Resume(Box::new(Suspension::pause("", &why))), ..Self::retry(why) }
    }

    /// Creates the error for an exceeded limit or a broken rule. It pauses a task with steps, and fails others for good.
    #[doc(hidden)]
    #[must_use]
    pub fn mistake(why: impl Into<String>) -> Self {
        Self::fatal(why).caused_by(Fault::Rule)
    }

    /// Creates the end of an attempt that has stopped at a step. It is no failure.
    #[doc(hidden)]
    #[must_use]
    pub fn suspended(suspension: Suspension) -> Self {
        Self { next: Next::Resume(Box::new(suspension)), ..Self::retry("the attempt is suspended") }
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

    /// Returns true if another attempt may succeed. This holds for every error of another crate that `?` has converted.
    #[must_use]
    pub fn is_retryable(&self) -> bool {
        self.next != Next::None
    }

    /// Returns the delay of [`Self::retry_after`].
    #[must_use]
    pub fn delay(&self) -> Option<Duration> {
        if let Next::After(delay) = self.next { Some(delay) } else { None }
    }

    /// Returns the argument of [`Self::suspended`].
    #[doc(hidden)]
    #[must_use]
    pub fn suspension(&self) -> Option<&Suspension> {
        if let Next::Resume(suspension) = &self.next { Some(&**suspension) } else { None }
    }

    #[doc(hidden)]
    pub fn into_output(self) -> Bytes {
        self.output
    }

    /// Returns the stored error of a step.
    pub(crate) fn stored(step: &str, message: String) -> Self {
        Self::fatal(message).at(step)
    }

    pub(crate) fn panicked(panic: Box<dyn Any + Send>) -> Self {
        Self::retry(format!("the handler panicked: {}", actors::panic_message(&*panic)))
    }

    pub(super) fn with_message(self, message: String) -> Self {
        Self { message, ..self }
    }

    pub(crate) fn at(self, step: &str) -> Self {
        Self { step: Some(step.into()), ..self }
    }

    pub(crate) fn caused_by(self, fault: Fault) -> Self {
        Self { fault, ..self }
    }

    pub(crate) fn fault(&self) -> Fault {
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
