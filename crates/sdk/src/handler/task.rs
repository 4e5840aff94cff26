//! Tasks in an application: an async function with a name, an input and an output.
//!
//! ```
//! use tenure::prelude::*;
//!
//! #[task]
//! async fn greet(name: String) -> Result<String, TaskError> {
//!     if name.is_empty() {
//!         return Err(TaskError::fatal("nobody to greet")); // another attempt would not help
//!     }
//!     Ok(format!("hello, {name}"))
//! }
//! ```
//!
//! The application implements `TaskHandler`, usually through `#[task]`. The worker runs only a `RawHandler`, and
//! `Typed` adapts the first to the second. If `Typed` cannot decode an input, it either fails the task, or pauses it
//! until code that can read the input is deployed (see `waits_for_other_code`).
//!
//! # Invariants
//!
//! * The result of a handler counts only if the log accepts it under the attempt's fencing token. This happens at most
//!   once per task.
//! * The effects in `effects()` are written together with that result, or not at all.
//! * All attempts of a task have the same `once_key()`, so a system that remembers these keys sees one effect.

use std::fmt::Display;
use std::future::Future;

use bytes::Bytes;
use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
use tenure_protocol::text::abridged;
use tenure_state::Suspension;

use crate::handler::conversions::IntoTaskError;
use crate::handler::lost_attempt::LostAttempt;
use crate::handler::newer_input::is_newer;
use crate::handler::task_cx::{TaskCx, TaskCxInternals as _};
use crate::handler::task_error::{ErrorCause, TaskError};

/// A handler: the code that runs the tasks of one task type.
///
/// ```
/// use tenure::prelude::*;
///
/// struct Greet {
///     greeting: &'static str,
/// }
///
/// impl TaskHandler for Greet {
///     const NAME: &'static str = "greet";
///     type Input = String;
///     type Output = String;
///
///     async fn run(&self, cx: &TaskCx, name: String) -> Result<String, TaskError> {
///         if name.is_empty() {
///             return Err(TaskError::fatal("nobody to greet")); // another attempt would not help
///         }
///         Ok(format!("{}, {name}, says attempt {}", self.greeting, cx.attempt()))
///     }
/// }
///
/// let builder = Node::builder("orders").register(Greet { greeting: "hello" });
/// # drop(builder);
/// ```
///
/// The [`#[task]`](attr.task.html) attribute creates a handler from a function. Implement this trait yourself if the
/// handler is generic or needs a [`recover`](Self::recover) method.
///
/// The input and the output are serialized as JSON. To work with raw bytes, implement [`RawHandler`].
#[diagnostic::on_unimplemented(
    message = "`{Self}` is not a task handler",
    note = "write a `#[task]` function as a type parameter: `.task::<greet>()` or `.submit::<greet>(input)`"
)]
pub trait TaskHandler: Send + Sync + 'static {
    /// The name of the task type, which must be unique in the cluster.
    const NAME: &'static str;
    /// The input that the submitter sends.
    type Input: DeserializeOwned + Send;
    /// The output that the submitter receives.
    type Output: Serialize + Send;

    /// Runs one attempt.
    ///
    /// An attempt must stop when it is cancelled, times out or is cut off from the cluster, or when its node shuts
    /// down. In these cases, [`TaskCx::cancelled`] resolves immediately, and the future is dropped shortly afterwards.
    /// A handler that blocks should poll [`TaskCx::is_cancelled`]. If a handler keeps running anyway, the cluster
    /// rejects its result.
    ///
    /// ```
    /// # use std::time::Duration;
    /// # use tenure::prelude::*;
    /// # struct Nap;
    /// # impl TaskHandler for Nap {
    /// #     const NAME: &'static str = "nap";
    /// #     type Input = u64;
    /// #     type Output = ();
    /// async fn run(&self, cx: &TaskCx, seconds: u64) -> Result<(), TaskError> {
    ///     tokio::select! {
    ///         () = tokio::time::sleep(Duration::from_secs(seconds)) => Ok(()),
    ///         () = cx.cancelled() => Err(TaskError::retry("woken up")),
    ///     }
    /// }
    /// # }
    /// ```
    fn run(&self, cx: &TaskCx, input: Self::Input) -> impl Future<Output = Result<Self::Output, TaskError>> + Send;

    /// Cleans up after the previous attempt, before [`TaskHandler::run`] is called for the next attempt. If this method
    /// fails, the attempt fails. The default implementation does nothing.
    ///
    /// The method is not called if no earlier attempt can have begun, or if the previous attempt was suspended to wait
    /// at a [step](TaskCx::step).
    ///
    /// ```no_run
    /// # use tenure::prelude::*;
    /// # struct Render;
    /// # impl TaskHandler for Render {
    /// #     const NAME: &'static str = "render";
    /// #     type Input = u64;
    /// #     type Output = ();
    /// #     async fn run(&self, _: &TaskCx, _: u64) -> Result<(), TaskError> { Ok(()) }
    /// async fn recover(&self, cx: &TaskCx, previous: &LostAttempt) -> Result<(), TaskError> {
    ///     println!("removes what attempt {} left in scratch/{}", previous.number, cx.task());
    ///     Ok(())
    /// }
    /// # }
    /// ```
    fn recover(&self, cx: &TaskCx, previous: &LostAttempt) -> impl Future<Output = Result<(), TaskError>> + Send {
        let _ = (cx, previous);
        std::future::ready(Ok(()))
    }
}

/// A handler whose input and output are plain bytes.
///
/// ```
/// use bytes::Bytes;
/// use futures_util::future::BoxFuture;
/// use tenure::prelude::*;
///
/// struct Reverse;
///
/// impl RawHandler for Reverse {
///     fn run<'a>(&'a self, _cx: &'a TaskCx, payload: Bytes) -> BoxFuture<'a, Result<Bytes, TaskError>> {
///         Box::pin(async move { Ok(payload.iter().rev().copied().collect()) })
///     }
/// }
/// ```
pub trait RawHandler: Send + Sync + 'static {
    /// Runs one attempt. See [`TaskHandler::run`].
    fn run<'a>(&'a self, cx: &'a TaskCx, payload: Bytes) -> BoxFuture<'a, Result<Bytes, TaskError>>;
}

/// The return types that a function with `#[task]` may have. Only the macro uses this trait.
#[doc(hidden)]
#[diagnostic::on_unimplemented(
    message = "a task must return a `Result`, not `{Self}`",
    note = "its error must be a `TaskError`, or an error that `?` converts into a `TaskError`"
)]
pub trait Returned {
    /// The output that the submitter receives.
    type Output;
    /// The error of the function.
    type Error;

    /// Converts the error into a [`TaskError`].
    fn returned<Via>(self) -> Result<Self::Output, TaskError>
    where
        Self::Error: IntoTaskError<Via>;
}

impl<T, E> Returned for Result<T, E> {
    type Output = T;
    type Error = E;

    fn returned<Via>(self) -> Result<T, TaskError>
    where
        E: IntoTaskError<Via>,
    {
        self.map_err(E::into_task_error)
    }
}

/// Adapts a typed handler to [`RawHandler`]: converts its input and output from and to JSON.
pub struct Typed<H>(pub H);

impl<H: TaskHandler> RawHandler for Typed<H> {
    fn run<'a>(&'a self, cx: &'a TaskCx, payload: Bytes) -> BoxFuture<'a, Result<Bytes, TaskError>> {
        async move {
            let input = match decode::<H::Input>(&payload) {
                Ok(input) => Ok(input),
                Err(error) => {
                    let is_newer = decode::<Value>(&payload).is_ok_and(|input| is_newer::<H::Input>(&input, &error));
                    if !waits_for_other_code(cx, is_newer) {
                        return Err(TaskError::fatal(format!("cannot decode the payload: {error}")));
                    }
                    Err(error)
                }
            };
            // `recover` runs before an unreadable input pauses the task. After the pause, the next attempt would not
            // learn of the lost attempt, and could not clean up.
            if let Some(previous) = cx.previous().await {
                self.0.recover(cx, &previous).await?;
            }
            let input = input.map_err(|error| {
                let remedy = format!("`tenure task resume {} --input VALUE`", cx.task());
                unreadable("", "the input", &error, &remedy)
            })?;
            let output = self.0.run(cx, input).await?;
            let output = serde_json::to_vec(&output).map_err(|error| {
                TaskError::fatal(format!("cannot convert the output to JSON: {error}")).caused_by(ErrorCause::Bug)
            })?;
            // An empty output is sent as no bytes, so readers need not know the JSON word `null`.
            Ok(if output == b"null" { Bytes::new() } else { output.into() })
        }
        .boxed()
    }
}

/// Returns true if an input that cannot be decoded pauses its task instead of failing it. `is_newer` is true if the
/// input seems to come from newer code.
fn waits_for_other_code(cx: &TaskCx, is_newer: bool) -> bool {
    // In a workflow, a failure would undo the steps of the task or its parent, or would skip the undo of a step. A bad
    // deployment must not cause that.
    let is_in_workflow = cx.has_steps() || cx.is_child() || cx.undoes_step();
    // Outside a workflow, the task pauses only if it may run again.
    is_in_workflow || (is_newer && cx.may_repeat)
}

/// Returns the error that pauses a task whose code cannot read a stored value. `step` is the step that has the value,
/// or empty if the value is the task's input.
pub(crate) fn unreadable(step: &str, what: &str, error: &impl Display, remedy: &str) -> TaskError {
    let error = error.to_string();
    let error = abridged(&error, DECODE_ERROR_MAX);
    let why = format!("this code cannot read {what}: {error}; deploy code that can, or use {remedy}");
    TaskError::suspended(Suspension::pause(step, &why))
}

/// Decodes JSON, and tolerates what text editors add to a file. Empty input counts as `null`, so a task without input
/// needs no payload.
pub(crate) fn decode<T: DeserializeOwned>(payload: &[u8]) -> Result<T, serde_json::Error> {
    let text = tenure_api::parse::text_of_file(payload);
    serde_json::from_slice(if text.is_empty() { b"null" } else { &text })
}

/// The length of a decoder's error in a pause, in bytes. The error may quote the whole value.
const DECODE_ERROR_MAX: usize = 1_024;
