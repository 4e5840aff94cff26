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
//! # Invariants
//!
//! * The result of a handler counts only if the log accepts it under the attempt's fence. This happens at most once per
//!   task.
//! * The effects in `effects()` are written together with that result, or not at all.
//! * All attempts of a task have the same `once_key()`, so a system that remembers these keys sees one effect.

use std::future::Future;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use protocol::worker::{GRACE, LAST_WORDS, Run};
use protocol::{Attempt, Fence, TaskId};
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::runtime::Handle;
use tokio_util::sync::{CancellationToken, WaitForCancellationFuture};

use crate::client::Client;
use crate::effects::Effects;
use crate::lost_attempt::LostAttempt;
use crate::reports::Reports;

/// A handler for one kind of task.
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
/// [`#[task]`](macro@crate::task) creates a handler from a function. Implement this trait for a handler that has state.
///
/// Input and output are sent as JSON. For plain bytes, implement [`RawHandler`].
#[diagnostic::on_unimplemented(
    message = "`{Self}` is not a task handler",
    note = "write a `#[task]` function as a type parameter: `.task::<greet>()` or `.submit::<greet>(input)`"
)]
pub trait TaskHandler: Send + Sync + 'static {
    /// The name of the kind of task, unique in the cluster.
    const NAME: &'static str;
    /// The input that the submitter sends.
    type Input: DeserializeOwned + Send;
    /// The output that the submitter receives.
    type Output: Serialize + Send;

    /// Runs one attempt.
    ///
    /// An attempt loses its right to run when it is cancelled, times out, is cut off from the cluster, or when its node
    /// stops. Then [`TaskCx::cancelled`] resolves at once, and the future is dropped shortly after. A handler that
    /// blocks should poll [`TaskCx::is_cancelled`]. The cluster refuses the result of a handler that continues.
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

    /// Cleans up after the previous attempt, before [`TaskHandler::run`] is called for the next one. It is not called
    /// if no attempt may have begun before. By default, it does nothing. If it fails, the attempt fails.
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

/// The context of an attempt: its ids, its effects and a client of the cluster.
///
/// ```no_run
/// use tenure::prelude::*;
///
/// #[task]
/// async fn report(cx: &TaskCx, month: u32) -> Result<(), TaskError> {
///     println!("{} runs under fence {}", cx.attempt(), cx.fence());
///     cx.effects().put(format!("reports/{month}"), "done")?; // written together with the result
///     Ok(())
/// }
/// ```
#[derive(Clone, Debug)]
pub struct TaskCx {
    attempt: Attempt,
    fence: Fence,
    once_key: String,
    ending: Ending,
    effects: Arc<Effects>,
    client: Client,
    reports: Reports,
    /// The span of the attempt, if its task has a trace.
    traceparent: Option<String>,
    /// The runtime on which the handler was started.
    runtime: Option<Handle>,
}

/// The signal that an attempt has lost its right to run.
#[derive(Clone, Debug)]
pub(crate) struct Ending {
    cancel: CancellationToken,
    /// True if the handler then has [`LAST_WORDS`] to end, instead of only [`GRACE`].
    has_time: Arc<AtomicBool>,
    /// True if the handler has asked for the longer time.
    needs_time: Arc<AtomicBool>,
}

impl From<CancellationToken> for Ending {
    fn from(cancel: CancellationToken) -> Self {
        Self { cancel, has_time: Arc::default(), needs_time: Arc::default() }
    }
}

impl Ending {
    /// Cancels the attempt. The handler gets more time if no other attempt waits for its end.
    pub(crate) fn begin(&self, has_time: bool) {
        self.has_time.store(has_time, Ordering::SeqCst);
        self.cancel.cancel();
    }
}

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
/// Any error type converts into a retryable failure, so `?` works in handlers. For a permanent failure, use
/// [`TaskError::fatal`]. `TaskError` itself does not implement `Error`, because this conversion would then be
/// ambiguous.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TaskError {
    message: String,
    is_retryable: bool,
    output: Bytes,
}

impl TaskCx {
    pub(crate) fn new(run: &Run, cluster: &str, ending: impl Into<Ending>, client: Client) -> Self {
        let grant = &run.grant;
        let once_key = grant.once_key.clone().unwrap_or_else(|| format!("{cluster}/{}", grant.attempt.task));
        let ending = ending.into();
        let (effects, reports, runtime) = (Arc::default(), Reports::default(), Handle::try_current().ok());
        Self {
            attempt: grant.attempt,
            fence: grant.fence,
            once_key,
            ending,
            effects,
            client,
            reports,
            traceparent: None,
            runtime,
        }
    }

    /// Sets the place for the reports of the attempt. Without it, its log is dropped.
    pub(crate) fn reporting_to(mut self, reports: Reports) -> Self {
        self.reports = reports;
        self
    }

    pub(crate) fn in_trace(self, traceparent: Option<String>) -> Self {
        Self { traceparent, ..self }
    }

    pub(crate) fn traceparent(&self) -> Option<&str> {
        self.traceparent.as_deref()
    }

    pub(crate) fn reports(&self) -> &Reports {
        &self.reports
    }

    pub(crate) fn runtime(&self) -> Option<&Handle> {
        self.runtime.as_ref()
    }

    /// Returns the signal that ends the attempt.
    pub(crate) fn ending(&self) -> &Ending {
        &self.ending
    }

    /// Asks for more time to end, if that is possible. Processes need longer than futures.
    pub(crate) fn need_time(&self) {
        self.ending.needs_time.store(true, Ordering::SeqCst);
    }

    /// Returns the time that the handler has to end after it lost its right to run.
    pub(crate) fn grace(&self) -> Duration {
        let Ending { has_time, needs_time, .. } = &self.ending;
        if has_time.load(Ordering::SeqCst) && needs_time.load(Ordering::SeqCst) { LAST_WORDS } else { GRACE }
    }

    /// Returns the attempt: the task and the number of its run, displayed as `t42#2`.
    ///
    /// ```no_run
    /// # use tenure::prelude::*;
    /// # async fn example(cx: &TaskCx) -> Result<(), TaskError> {
    /// println!("{} begins", cx.attempt()); // t42#1 begins
    /// # Ok(()) }
    /// ```
    #[must_use]
    pub fn attempt(&self) -> Attempt {
        self.attempt
    }

    /// Returns the task's id.
    ///
    /// ```no_run
    /// # use tenure::prelude::*;
    /// # async fn example(cx: &TaskCx) -> Result<(), TaskError> {
    /// let folder = format!("results/{}", cx.task());
    /// # drop(folder);
    /// # Ok(()) }
    /// ```
    #[must_use]
    pub fn task(&self) -> TaskId {
        self.attempt.task
    }

    /// Returns the fence of this attempt. It is a number that grows with every grant of any right in the cluster. A
    /// storage system can remember the highest fence and refuse lower ones. Then an attempt that was replaced cannot
    /// write there.
    ///
    /// ```no_run
    /// # use tenure::prelude::*;
    /// # async fn example(cx: &TaskCx) -> Result<(), TaskError> {
    /// use tenure::fenced;
    /// fenced::File::open("report.html", cx.fence())?.write(b"...")?; // fails if this attempt was replaced
    /// # Ok(()) }
    /// ```
    #[must_use]
    pub fn fence(&self) -> Fence {
        self.fence
    }

    /// Returns a key that is the same in all attempts of this task. It is the submitter's key, or else the cluster's
    /// name with the task's id.
    ///
    /// ```no_run
    /// # use tenure::prelude::*;
    /// # async fn example(cx: &TaskCx) -> Result<(), TaskError> {
    /// let key = cx.once_key().to_owned(); // for the header `Idempotency-Key` of a payment, say
    /// # drop(key);
    /// # Ok(()) }
    /// ```
    #[must_use]
    pub fn once_key(&self) -> &str {
        &self.once_key
    }

    /// Returns the effects: changes that are written together with the result, exactly once per task.
    ///
    /// Any other action of a handler may be repeated by another attempt, unless the target system remembers
    /// [`TaskCx::once_key`].
    ///
    /// ```no_run
    /// # use tenure::prelude::*;
    /// # async fn example(cx: &TaskCx) -> Result<(), TaskError> {
    /// cx.effects().put("report", "done")?.add("reports", 1)?;
    /// # Ok(()) }
    /// ```
    #[must_use]
    pub fn effects(&self) -> &Effects {
        &self.effects
    }

    /// Returns a client that calls the cluster through the node of this attempt, for keys, rights or further tasks.
    ///
    /// A write through the client takes effect at once, even if the attempt fails later or is repeated. Use
    /// [`TaskCx::effects`] for changes that must happen once per task, and submit further tasks with a key.
    ///
    /// ```no_run
    /// # use tenure::prelude::*;
    /// # async fn example(cx: &TaskCx) -> Result<(), TaskError> {
    /// let permit = cx.client().semaphore("printer", 2).acquire(1).await?;
    /// println!("{} prints", cx.task());
    /// permit.release().await?;
    /// cx.client().submit_raw("notify", "42").key(format!("notify after {}", cx.once_key())).await?;
    /// # Ok(()) }
    /// ```
    #[must_use]
    pub fn client(&self) -> &Client {
        &self.client
    }

    /// Waits until the attempt has lost its right to run. Cancellation safe.
    ///
    /// ```no_run
    /// # use tenure::prelude::*;
    /// # async fn example(cx: &TaskCx) -> Result<(), TaskError> {
    /// # use std::time::Duration;
    /// tokio::select! {
    ///     () = cx.cancelled() => return Err(TaskError::retry("stopped")),
    ///     () = tokio::time::sleep(Duration::from_secs(10)) => {}
    /// }
    /// # Ok(()) }
    /// ```
    pub fn cancelled(&self) -> WaitForCancellationFuture<'_> {
        self.ending.cancel.cancelled()
    }

    /// Returns true if the attempt has lost its right to run.
    ///
    /// ```no_run
    /// # use tenure::prelude::*;
    /// # async fn example(cx: &TaskCx) -> Result<(), TaskError> {
    /// for row in 0..1_000_000 {
    ///     if row % 1_000 == 0 && cx.is_cancelled() {
    ///         return Err(TaskError::retry("stopped"));
    ///     }
    /// }
    /// # Ok(()) }
    /// ```
    #[must_use]
    pub fn is_cancelled(&self) -> bool {
        self.ending.cancel.is_cancelled()
    }
}

impl TaskError {
    /// Creates a retryable failure: another attempt may succeed.
    ///
    /// ```
    /// # use tenure::TaskError;
    /// assert!(TaskError::retry("the printer is out of paper").is_retryable());
    /// ```
    #[must_use]
    pub fn retry(message: impl Into<String>) -> Self {
        Self { message: message.into(), is_retryable: true, output: Bytes::new() }
    }

    /// Creates a permanent failure: another attempt would fail, too.
    ///
    /// ```
    /// # use tenure::TaskError;
    /// assert!(!TaskError::fatal("no such customer").is_retryable());
    /// ```
    #[must_use]
    pub fn fatal(message: impl Into<String>) -> Self {
        Self { is_retryable: false, ..Self::retry(message) }
    }

    /// Adds output that the attempt produced before it failed.
    ///
    /// ```
    /// # use tenure::TaskError;
    /// let error = TaskError::fatal("3 of 48 frames are missing").with_output("45 frames");
    /// # drop(error);
    /// ```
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

    /// Returns true if another attempt may succeed.
    ///
    /// ```
    /// # use tenure::TaskError;
    /// assert!(TaskError::from(std::io::Error::other("no route")).is_retryable(), "as every error that comes by `?`");
    /// ```
    #[must_use]
    pub fn is_retryable(&self) -> bool {
        self.is_retryable
    }

    pub(crate) fn into_output(self) -> Bytes {
        self.output
    }
}

impl<E: std::error::Error> From<E> for TaskError {
    fn from(error: E) -> Self {
        Self::retry(error.to_string())
    }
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

    /// Converts the error into a [`TaskError`].
    fn returned(self) -> Result<Self::Output, TaskError>;
}

impl<T, E: Into<TaskError>> Returned for Result<T, E> {
    type Output = T;

    fn returned(self) -> Result<T, TaskError> {
        self.map_err(Into::into)
    }
}

/// Adapts a typed handler to [`RawHandler`]: converts its input and output from and to JSON.
pub(crate) struct Typed<H>(pub(crate) H);

impl<H: TaskHandler> RawHandler for Typed<H> {
    fn run<'a>(&'a self, cx: &'a TaskCx, payload: Bytes) -> BoxFuture<'a, Result<Bytes, TaskError>> {
        async move {
            let input =
                decode(&payload).map_err(|error| TaskError::fatal(format!("cannot decode the payload: {error}")))?;
            if let Some(previous) = cx.previous().await {
                self.0.recover(cx, &previous).await?;
            }
            let output = self.0.run(cx, input).await?;
            let output = serde_json::to_vec(&output)
                .map_err(|error| TaskError::fatal(format!("cannot convert the output to JSON: {error}")))?;
            // An empty output is sent as no bytes, so readers need not know the JSON word `null`.
            Ok(if output == b"null" { Bytes::new() } else { output.into() })
        }
        .boxed()
    }
}

/// Decodes JSON, also with the additions of text editors. Empty input counts as `null`, so a task without input needs
/// no payload.
pub(crate) fn decode<T: DeserializeOwned>(payload: &[u8]) -> Result<T, serde_json::Error> {
    let text = crate::parse::text_of_file(payload);
    serde_json::from_slice(if text.is_empty() { b"null" } else { &text })
}
