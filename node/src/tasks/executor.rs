//! Runs the attempts that the worker was granted, on the application's runtime.
//!
//! The worker state machine decides which attempt runs and when it loses its grant, for example because its task was
//! cancelled or the worker's session was lost. This file only starts and stops handlers.
//!
//! Suppose that this node is granted `t42#1`. The worker actor calls `start` with a `RunOrder`, and `spawn` creates a
//! Tokio task in which `supervise_handler` runs the handler. If a client now cancels `t42`, the worker calls `abort`
//! with the attempt's fencing token. The handler is told to stop, and has a *grace period* in which to return. After
//! that, its future is dropped.
//!
//! An attempt of an external worker (the *program*) is *relayed*: it takes the same path from `relay` on, but its
//! handler only waits for that program. All calls come from the *control plane*, the thread of the node's own actors.
//!
//! Read `spawn` and `supervise_handler` first. Both use the attempt's `TaskCx`, the context that its handler gets. Its
//! `cancelled` resolves when the attempt is told to stop, for whatever reason, and `grace` is the grace period from
//! then on. `GRACE` is the short grace period that applies if another node may begin the task.
//!
//! # Invariants
//!
//! * Every attempt that ends without being stopped is reported exactly once. That includes a panic.
//! * An attempt that lost its grant is first cancelled and dropped a moment later. If it still succeeds, the success is
//!   reported, and the log decides on it. A failure is not reported, because the cancellation caused it.
//! * A command gets more time to stop, unless another node may begin the task in that time. During a graceful shutdown,
//!   no other node may begin it, because the worker keeps the attempt until it has ended here.
//! * An attempt that exceeds its time limit is stopped in the same way and counts as failed. Its return value is stored
//!   as its output.
//! * For an external worker, the time limit begins when the program has fetched the attempt, and the grace period
//!   begins when the program knows that it must stop. An attempt with resources has no such deadline: it lasts until
//!   the program or its session has ended.
//! * The worker learns of the end of a command with resources only when its processes have ended.
//! * If a step ends an attempt, the handler is dropped before the suspension or the failure is reported.
//! * An outcome waits until its files have been copied, but not beyond the attempt's time limit or the loss of its
//!   grant. An external worker's outcome does not wait, because the program may end its session right after it.
//! * No attempt outlives the node. When the control plane has stopped, all attempts are stopped.
//! * No function here blocks the caller, which is the control plane.

use std::collections::{BTreeMap, HashMap};
use std::pin::pin;
use std::sync::{Arc, OnceLock, Weak};
use std::time::{Duration, Instant};

use bytes::Bytes;
use parking_lot::Mutex;
use tenure_protocol::Fence;
use tenure_protocol::wire::MAX_VALUE;
use tenure_protocol::worker::{AbortCause, Address, ExternalWorkerEvent, GRACE, RunOrder};
use tenure_sdk::client::Client;
use tenure_sdk::handler::exec;
use tenure_sdk::handler::lease::SharedLease;
use tenure_sdk::handler::reports::{Reports, store_delay};
use tenure_sdk::handler::slot::Slot;
use tenure_sdk::handler::task::RawHandler;
use tenure_sdk::handler::task_cx::{StopSignal, TaskCx, TaskCxInternals as _};
use tenure_sdk::handler::task_error::TaskError;
use tenure_sdk::handler::task_logs::{LogOwner, TaskLogs};
use tenure_sdk::handler::traces::AttemptSpan;
use tenure_sdk::handler::waits;
use tenure_sdk::tasks::attached::SessionWatcher;
use tenure_sdk::tasks::hooks;
use tenure_state::{FailureCause, Outcome, Parent};
use tokio::runtime::Handle;
use tokio::sync::SetOnce;
use tokio_util::sync::CancellationToken;

use crate::files::{AttemptFiles, Files};
use crate::tasks::http_workers::{HttpWorkers, RelayTiming};

/// The handlers of a node and its running attempts.
pub(crate) struct Handlers {
    cluster: Arc<str>,
    by_kind: BTreeMap<String, Arc<dyn RawHandler>>,
    runtime: Handle,
    /// The runtime for the attempts of external workers. On the thread that serves their requests, no attempt wakes
    /// another thread, and the results of one request reach the master together.
    relay_runtime: Handle,
    running: Arc<RunningHandlers>,
    /// The parent of the cancellation tokens of all attempts.
    cancel: CancellationToken,
    client: ClientPlace,
    files: FilesPlace,
    /// The worker's lease, which is passed to the context of each attempt.
    lease: SharedLease,
    /// Watches the clients of attached tasks, which end when their client's session ends.
    attachments: Option<Arc<SessionWatcher>>,
    /// The external workers, which run all other task types.
    http_workers: Option<Arc<HttpWorkers>>,
    /// Stores the output of the attempts.
    logs: Option<TaskLogs>,
    /// True if attempts are added to the traces of their tasks.
    is_tracing: bool,
}

/// The client for the handlers. It is set when the node is running, and attempts wait for it.
pub(crate) type ClientPlace = Arc<SetOnce<Client>>;

/// The files of the node. They are set before the client.
pub(crate) type FilesPlace = Arc<OnceLock<Weak<Files>>>;

type RunningHandlers = Mutex<HashMap<Fence, StopSignals>>;

/// The handler of an attempt, with its slot and, if an external worker runs it, the facts about that worker.
struct HandlerRun {
    handler: Arc<dyn RawHandler>,
    slot: Slot,
    /// The signals that say when the external worker has fetched the attempt, and when it knows of a stop. `None`
    /// unless the attempt came through `relay`.
    timing: Option<Arc<RelayTiming>>,
    /// True if that worker has *brought* the attempt: it began the attempt while it was connected to another node.
    is_brought: bool,
}

/// The signals that stop an attempt.
#[derive(Clone)]
struct StopSignals {
    /// Tells the handler that it must stop. The argument of its `begin` is true for the longer grace period.
    ending: StopSignal,
    /// Cancelled if another node may begin the task. The attempt then ends within [`GRACE`], even if it was given more
    /// time before.
    stop_immediately: CancellationToken,
}

impl Handlers {
    /// Creates the executor. Handlers run on `runtime`.
    pub(crate) fn new(cluster: String, by_kind: BTreeMap<String, Arc<dyn RawHandler>>, runtime: Handle) -> Self {
        let (running, cancel, client) = (Arc::default(), CancellationToken::new(), Arc::new(SetOnce::new()));
        Self {
            cluster: cluster.into(),
            by_kind,
            relay_runtime: runtime.clone(),
            runtime,
            running,
            cancel,
            client,
            files: Arc::default(),
            lease: SharedLease::default(),
            attachments: None,
            http_workers: None,
            logs: None,
            is_tracing: false,
        }
    }

    /// Enables tasks that end with their client.
    pub(crate) fn attached(mut self, attachments: SessionWatcher) -> Self {
        self.attachments = Some(Arc::new(attachments));
        self
    }

    /// Relays the attempts for which this node has no handler to these external workers. `runtime` is the runtime that
    /// serves their HTTP requests.
    pub(crate) fn relaying_to(mut self, http_workers: Arc<HttpWorkers>, runtime: Handle) -> Self {
        self.relay_runtime = runtime;
        self.http_workers = Some(http_workers);
        self
    }

    /// Stores the output of the attempts here.
    pub(crate) fn logging_to(mut self, logs: TaskLogs) -> Self {
        self.logs = Some(logs);
        self
    }

    /// Adds attempts to the traces of their tasks, or not.
    pub(crate) fn tracing(mut self, is_tracing: bool) -> Self {
        self.is_tracing = is_tracing;
        self
    }

    /// Returns the cell in which the node stores its client once it is running.
    pub(crate) fn client(&self) -> ClientPlace {
        Arc::clone(&self.client)
    }

    /// Returns the cell in which the node stores its file service.
    pub(crate) fn files(&self) -> FilesPlace {
        Arc::clone(&self.files)
    }

    /// Starts an attempt. `finish` is called when the attempt ends without being stopped.
    pub(crate) fn start(&self, run: RunOrder, slot: Slot, finish: impl FnOnce(Outcome) + Send + 'static) {
        let Some(handler) = self.by_kind.get(&run.grant.kind).cloned() else {
            // This should not happen, because the worker offers exactly these kinds.
            finish(failed(TaskError::fatal(format!("this node has no handler for `{}`", run.grant.kind))));
            return;
        };
        self.spawn(run, HandlerRun { handler, slot, timing: None, is_brought: false }, finish);
    }

    /// Spawns the Tokio task of one attempt. The task waits for the node's client, runs the handler, waits until the
    /// resources are free and the files have been copied, and then passes the outcome to `finish`.
    fn spawn(&self, run: RunOrder, mut work: HandlerRun, finish: impl FnOnce(Outcome) + Send + 'static) {
        // Wrap the handler of a hook, so that it is told about the failure that has caused it. A brought attempt is
        // running already.
        if let Some(notice) = run.options.hook_for.as_ref().filter(|_| !work.is_brought) {
            work.handler = hooks::informed(work.handler, &run.grant.kind, notice);
        }

        // The slot names its attempt, which is the parent of any tasks that the handler submits.
        let fence = run.grant.fence;
        work.slot = work.slot.held_by(Some(Parent { task: run.grant.attempt.task, fence }));

        // Register the attempt with the signals that stop it.
        let ending = StopSignal::from(self.cancel.child_token());
        let signals = StopSignals { ending: ending.clone(), stop_immediately: self.cancel.child_token() };
        let stop_immediately = signals.stop_immediately.clone();
        self.running.lock().insert(fence, signals);
        // The attempt stays in `running`, and can be aborted, until this guard is dropped.
        let registration = RemoveAttemptOnDrop { fence, running: self.running.clone() };

        // Collect what the Tokio task needs, because it cannot borrow `self`.
        let attachments = self.attachments.clone();
        let attached_to = run.options.attached_to.zip(attachments.clone());
        let (cluster, client, is_tracing) = (self.cluster.clone(), Arc::clone(&self.client), self.is_tracing);
        let log_owner = LogOwner::new(&run.grant.kind, run.options.tenant.as_deref());
        let log = self.logs.as_ref().map(|logs| logs.begin_for(run.grant.attempt, log_owner));
        let reports = Reports::new(log.unwrap_or_default());
        // A guard that closes the attempt's log and reports when it is dropped.
        let log_guard = reports.until_end();
        let (files, began, is_relayed) = (self.files(), Instant::now(), work.timing.is_some());
        let lease = self.lease.clone();

        // The future is large, and without the box tokio would copy it several times.
        let attempt = Box::pin(async move {
            // An external worker may already be running the attempt, and only its handler can tell it to stop. So an
            // ordinary stop does not keep that handler from starting; only `stop_immediately` does.
            let prevents_start = if is_relayed { &stop_immediately } else { ending.token() };
            // The client is missing only if the node has stopped. Then the outcome cannot be reported.
            let Some(client) = prevents_start.run_until_cancelled(client.wait()).await.cloned() else { return };
            // While the handler waits for other tasks through this client, the worker may use its slot.
            let client = client.lending(work.slot.clone());
            let span = if is_tracing { AttemptSpan::begin(&run) } else { AttemptSpan::default() };

            // Build the handler's context, with the worker's lease, the attempt's reports and its trace. Then run the
            // handler within the span.
            let cx =
                TaskCx::new(&run, cluster, ending, client).under(lease).reporting_to(reports).in_trace(span.exported());
            let end = {
                let is_brought = work.is_brought;
                // Each future that takes the work by value would make this task larger by the size of the work.
                let supervised =
                    pin!(supervise_handler(work, &cx, run.grant.payload, run.grant.timeout, stop_immediately));
                // An attached task runs only while its client's session is alive. If that session has already
                // ended, the handler may not run at all, and the end is `None`.
                match attached_to {
                    // The external worker is already running this attempt, so the handler must start in any case.
                    Some((session, attachments)) if is_brought => {
                        Some(Box::pin(attachments.resume((session, cx.task()), span.around(supervised))).await)
                    }
                    Some((session, attachments)) => {
                        Box::pin(attachments.run((session, cx.task()), cx.cancelled(), span.around(supervised))).await
                    }
                    None => Some(span.around(supervised).await),
                }
            };

            // Release what the attempt held. The processes of a command may hold its resources for longer than its
            // handler runs.
            cx.resources_freed().await;
            // Closes the attempt's log and reports, so that the log is complete when the cluster learns of the end.
            drop(log_guard);
            span.end(cx.client(), end.as_ref().and_then(HandlerEnd::outcome));

            // Give the attempt's files a second copy. An external worker's outcome does not wait for it.
            let is_command = !is_relayed && run.grant.kind == exec::KIND;
            if let Some(written) = end.as_ref().and_then(|end| end.written_files(&cx, is_command))
                && let Some(files) = files.get().and_then(Weak::upgrade)
            {
                let copies = files.replicate(written);
                if !is_relayed {
                    Box::pin(await_copies(copies, &cx, began, run.grant.timeout)).await;
                }
            }

            // Report the end.
            drop(registration);
            match (end, attachments) {
                (Some(HandlerEnd::Reported(outcome)), _) => finish(outcome),
                // A stopped attempt reports no outcome, but a cancelled task retains its output so far.
                (Some(HandlerEnd::Stopped(output)), Some(attachments)) => attachments.keep(cx.task(), fence, output),
                _ => {}
            }
        });
        let runtime = if is_relayed { &self.relay_runtime } else { &self.runtime };
        runtime.spawn(attempt);
    }

    /// Stops an attempt that has lost its grant.
    pub(crate) fn abort(&self, fence: Fence, why: AbortCause) {
        if let Some(StopSignals { ending, stop_immediately }) = self.running.lock().get(&fence) {
            let has_grace_period = match why {
                AbortCause::Cancelled | AbortCause::TimedOut | AbortCause::Leaving => true,
                AbortCause::SessionLost => false,
            };
            ending.begin(has_grace_period);
            if !has_grace_period {
                stop_immediately.cancel();
            }
        }
    }
}

impl Drop for Handlers {
    fn drop(&mut self) {
        self.cancel.cancel();
    }
}

/// Runs the handler until it returns, or until shortly after it lost its grant or exceeded its time limit.
async fn supervise_handler(
    HandlerRun { handler, slot, timing, .. }: HandlerRun,
    cx: &TaskCx,
    payload: Bytes,
    limit: Duration,
    stop_immediately: CancellationToken,
) -> HandlerEnd {
    // The handler's future. Within `scope`, its waits for other tasks lend this slot. `timing` is set only if the
    // attempt is relayed.
    let work = slot.clone().scope(tenure_sdk::steps::run_handler(&*handler, cx, payload, timing.is_some()));

    // Resolves when the handler must be dropped: the attempt was cancelled, and its grace period has passed.
    let grace_over = async {
        cx.cancelled().await;
        let forced_stop = async {
            stop_immediately.cancelled().await;
            tokio::time::sleep(GRACE).await;
        };
        let grace = async {
            if let Some(timing) = &timing {
                if !cx.resources().is_empty() {
                    // Dropping the handler would free the resources, but would not end the program.
                    std::future::pending::<()>().await;
                }
                // Waits until the program knows that it must stop, or cannot be told.
                timing.is_told.cancelled().await;
            }
            tokio::time::sleep(cx.grace()).await;
        };
        tokio::select! {
            () = grace => {}
            () = forced_stop => {}
        }
    };

    // Resolves at the attempt's time limit, and cancels the attempt with a grace period.
    let time_limit = async {
        // A relayed attempt begins when the program has it, and may have run at another node before.
        let already_run = match &timing {
            Some(timing) => *timing.began.wait().await,
            None => Duration::ZERO,
        };
        tokio::time::sleep(limit.saturating_sub(already_run)).await;
        // An attempt that was cancelled before does not count as timed out.
        let was_still_running = !cx.is_cancelled();
        if was_still_running {
            cx.ending().begin(true);
        }
        was_still_running
    };

    // Wait for the handler. The result is `None` if the grace period ends first.
    let (mut is_limit_pending, mut has_timed_out) = (!limit.is_zero(), false);
    let (mut work, mut grace_over, mut time_limit) = (pin!(work), pin!(grace_over), pin!(time_limit));
    // Reports to the cluster for which other task the handler is waiting. It never resolves.
    let mut waits = pin!(waits::follow_in(cx, || slot.awaited()));
    let result = loop {
        tokio::select! {
            biased;
            result = &mut work => break Some(result),
            () = &mut grace_over => break None,
            was_still_running = &mut time_limit, if is_limit_pending => {
                (is_limit_pending, has_timed_out) = (false, was_still_running);
            }
            never = &mut waits => match never {},
        }
    };

    // A timeout is a failure, whatever the handler has returned.
    if has_timed_out {
        let output = match result {
            Some(Ok(output)) => output,
            Some(Err(error)) => error.into_output(),
            None => Bytes::new(),
        };
        let error = TaskError::retry(format!("timed out after {limit:?}")).because(FailureCause::TimedOut);
        return HandlerEnd::Reported(failed(error.with_output(output)));
    }

    // Otherwise the handler's own result counts. A failure after a cancellation is not reported, but a success is.
    HandlerEnd::Reported(match result {
        None => return HandlerEnd::Stopped(Bytes::new()),
        Some(Err(error)) if cx.is_cancelled() => return HandlerEnd::Stopped(error.into_output()),
        Some(Ok(output)) => Outcome::Done { output, effects: cx.take_effects() },
        Some(Err(error)) => {
            // The encoding of an outcome has no field for the retry delay, so the delay is written to the log first.
            if let Some(delay) = error.delay() {
                Box::pin(store_delay(cx, delay)).await;
            }
            failed(error)
        }
    })
}

/// Waits for the copies of an attempt's files, as long as the attempt may run. A `limit` of zero means no limit.
async fn await_copies(copies: impl Future<Output = ()>, cx: &TaskCx, began: Instant, limit: Duration) {
    tokio::select! {
        () = copies => {}
        () = cx.cancelled() => {}
        () = tokio::time::sleep(limit.saturating_sub(began.elapsed())), if !limit.is_zero() => {}
    }
}

/// The end of an attempt.
enum HandlerEnd {
    /// The attempt ended without being stopped. The log decides on this outcome.
    Reported(Outcome),
    /// The attempt lost its grant before it could finish. This is its output so far.
    Stopped(Bytes),
}

impl HandlerEnd {
    fn outcome(&self) -> Option<&Outcome> {
        match self {
            Self::Reported(outcome) => Some(outcome),
            Self::Stopped(_) => None,
        }
    }

    /// Returns the files that need a second copy, if there are any: the outputs that a command's result names, and the
    /// log of an attempt that has failed or was stopped.
    fn written_files(&self, cx: &TaskCx, is_command: bool) -> Option<AttemptFiles> {
        let (output, has_failed) = match self {
            Self::Reported(Outcome::Done { output, .. }) => (output, false),
            Self::Reported(Outcome::Failed { output, .. } | Outcome::Faulted { output, .. })
            | Self::Stopped(output) => (output, true),
            Self::Reported(_) => return None,
        };
        AttemptFiles::from_result(
            cx.attempt(),
            is_command.then_some(&output[..]),
            has_failed && cx.reports().log().has_output(),
        )
    }
}

/// Removes the attempt from the table when it is dropped.
struct RemoveAttemptOnDrop {
    fence: Fence,
    running: Arc<RunningHandlers>,
}

impl Drop for RemoveAttemptOnDrop {
    fn drop(&mut self) {
        self.running.lock().remove(&self.fence);
    }
}

impl tenure_actors::Executor for Handlers {
    fn start(&self, run: RunOrder, done: tenure_actors::ResultReporter) {
        Self::start(self, run, Slot::new(done.lender()), move |outcome| done.finish(outcome));
    }

    fn relay(&self, worker: Address, run: RunOrder, done: tenure_actors::ResultReporter) {
        let Some(workers) = &self.http_workers else { return };
        let (handler, timing) = workers.handler(&run.grant, worker);
        let is_brought = workers.is_brought(worker, run.grant.fence);
        let work = HandlerRun { handler, slot: Slot::default(), timing: Some(timing), is_brought };
        self.spawn(run, work, move |outcome| done.finish(outcome));
    }

    fn hear(&self, worker: Address, news: ExternalWorkerEvent) {
        self.http_workers.iter().for_each(|workers| workers.hear(worker, news.clone()));
    }

    fn note_lease(&self, lease: tenure_actors::WorkerLease) {
        self.lease.set(lease);
    }

    fn abort(&self, fence: Fence, why: AbortCause) {
        Self::abort(self, fence, why);
    }
}

/// Returns the outcome of an attempt without a result.
fn failed(error: TaskError) -> Outcome {
    if let Some(suspension) = error.suspension() {
        return Outcome::Suspended(suspension.clone());
    }
    let message = error.message().chars().take(MESSAGE_MAX).collect();
    let (retry, decline, cause) = (error.is_retryable(), error.decline(), error.failure_cause());
    let mut output = error.into_output();
    output.truncate(MAX_VALUE);
    // If the handler has declined the attempt, `could_run` is true if this worker would run the task the next time.
    match decline {
        Some(could_run) => Outcome::Declined { message, output, could_run, cause },
        None => Outcome::failed(cause, message, retry, output),
    }
}

/// Maximum length of a failure's message, in characters.
const MESSAGE_MAX: usize = 8 * 1024;

#[cfg(test)]
mod tests {
    use std::assert_matches;
    use std::sync::atomic::{AtomicBool, Ordering};

    use futures_util::FutureExt as _;
    use futures_util::future::BoxFuture;
    use tenure_protocol::master::Grant;
    use tenure_protocol::worker::LAST_WORDS;
    use tenure_protocol::{Attempt, Epoch, SessionId, TaskId};
    use tenure_state::{Delivery, TaskEffect};
    use tokio::sync::{Notify, oneshot};

    use super::*;

    /// A handler that calls a closure.
    struct Closure<F>(F);

    impl<F> RawHandler for Closure<F>
    where
        F: Fn(TaskCx, Bytes) -> BoxFuture<'static, Result<Bytes, TaskError>> + Send + Sync + 'static,
    {
        fn run<'a>(&'a self, cx: &'a TaskCx, payload: Bytes) -> BoxFuture<'a, Result<Bytes, TaskError>> {
            (self.0)(cx.clone(), payload)
        }
    }

    fn handlers<F>(handler: F) -> Handlers
    where
        F: Fn(TaskCx, Bytes) -> BoxFuture<'static, Result<Bytes, TaskError>> + Send + Sync + 'static,
    {
        let handler: Arc<dyn RawHandler> = Arc::new(Closure(handler));
        let handlers = Handlers::new("test".into(), [("job".to_owned(), handler)].into(), Handle::current());
        handlers.client.set(crate::fixtures::idle_client()).expect("it is set once");
        handlers
    }

    fn run(kind: &str) -> RunOrder {
        RunOrder {
            grant: Grant {
                attempt: Attempt { task: TaskId(42), number: 2 },
                fence: Fence(7),
                session: SessionId(3),
                kind: kind.into(),
                payload: Bytes::from_static(b"in"),
                delivery: Delivery::AtLeastOnce,
                timeout: Duration::ZERO,
                once_key: None,
            },
            epoch: Epoch(1),
            options: Default::default(),
            allocation: Box::default(),
        }
    }

    /// Starts an attempt and waits until its handler has notified `begun`.
    async fn begin(handlers: &Handlers, begun: &Notify) -> oneshot::Receiver<Outcome> {
        let outcome = start(handlers, "job");
        begun.notified().await;
        outcome
    }

    /// Creates a handler from a closure, and a signal that is notified when an attempt has begun.
    fn ringing<F>(work: F) -> (Handlers, Arc<Notify>)
    where
        F: Fn(TaskCx) -> BoxFuture<'static, Result<Bytes, TaskError>> + Send + Sync + 'static,
    {
        let begun = Arc::new(Notify::new());
        let bell = begun.clone();
        let handlers = handlers(move |cx, _| {
            let (bell, work) = (bell.clone(), work(cx));
            async move {
                bell.notify_one();
                work.await
            }
            .boxed()
        });
        (handlers, begun)
    }

    fn start(handlers: &Handlers, kind: &str) -> oneshot::Receiver<Outcome> {
        start_run(handlers, run(kind))
    }

    /// Starts an attempt that may run for this long.
    fn start_limited(handlers: &Handlers, limit: Duration) -> oneshot::Receiver<Outcome> {
        let mut run = run("job");
        run.grant.timeout = limit;
        start_run(handlers, run)
    }

    fn start_run(handlers: &Handlers, run: RunOrder) -> oneshot::Receiver<Outcome> {
        let (sender, receiver) = oneshot::channel();
        handlers.start(run, Slot::default(), move |outcome| drop(sender.send(outcome)));
        receiver
    }

    #[tokio::test]
    async fn an_attempt_reports_what_its_handler_returned() {
        let handlers = handlers(|cx, payload| {
            async move {
                assert_eq!(cx.once_key(), "test/t42");
                Ok(payload)
            }
            .boxed()
        });
        assert_eq!(start(&handlers, "job").await, Ok(Outcome::done(Bytes::from_static(b"in"))));
        assert!(handlers.running.lock().is_empty());
    }

    #[tokio::test]
    async fn effects_go_with_a_success_and_with_nothing_else() {
        let handlers = handlers(|cx, _| {
            async move {
                cx.effects().add("n", 1)?;
                Ok(Bytes::new())
            }
            .boxed()
        });
        let effects = vec![TaskEffect::Add { counter: "n".into(), by: 1 }];
        assert_eq!(start(&handlers, "job").await, Ok(Outcome::Done { output: Bytes::new(), effects }));
        let handlers = self::handlers(|cx, _| {
            async move {
                cx.effects().add("n", 1)?.add("", 1)?;
                Ok(Bytes::new())
            }
            .boxed()
        });
        let Ok(Outcome::Failed { message, retry, .. }) = start(&handlers, "job").await else { panic!("not failed") };
        assert_eq!((message.as_str(), retry), ("the name of a key or counter must not be empty", false));
    }

    #[tokio::test]
    async fn a_panicking_handler_is_a_failed_attempt() {
        let handlers = handlers(|_, _| async { panic!("no {}", "luck") }.boxed());
        let Ok(Outcome::Failed { message, retry, .. }) = start(&handlers, "job").await else { panic!("not failed") };
        assert_eq!((message.as_str(), retry), ("the handler panicked: no luck", true));
    }

    #[tokio::test]
    async fn an_unknown_kind_is_a_final_failure() {
        let handlers = handlers(|_, payload| async { Ok(payload) }.boxed());
        assert_matches!(start(&handlers, "else").await, Ok(Outcome::Failed { retry: false, .. }));
    }

    #[tokio::test]
    async fn a_cancelled_attempt_is_told_then_dropped_and_reports_nothing() {
        struct Told(Arc<AtomicBool>);
        impl Drop for Told {
            fn drop(&mut self) {
                self.0.store(true, Ordering::SeqCst);
            }
        }
        let (dropped, begun) = (Arc::new(AtomicBool::new(false)), Arc::new(Notify::new()));
        let (flag, bell) = (dropped.clone(), begun.clone());
        let handlers = handlers(move |_, _| {
            let (told, bell) = (Told(flag.clone()), bell.clone());
            async move {
                let _told = told;
                bell.notify_one();
                std::future::pending::<()>().await; // ignores its cancellation
                Ok(Bytes::new())
            }
            .boxed()
        });
        let outcome = begin(&handlers, &begun).await;
        handlers.abort(Fence(7), AbortCause::SessionLost);
        assert!(outcome.await.is_err(), "nothing is reported");
        assert!(dropped.load(Ordering::SeqCst));
    }

    #[tokio::test]
    async fn a_command_has_time_to_end_with_its_node_but_not_when_another_node_may_begin() {
        let (handlers, begun) = ringing(|cx| {
            cx.need_time(); // as commands do
            std::future::pending().boxed()
        });
        for (causes, has_grace_period) in [
            (&[AbortCause::Leaving][..], true),
            (&[AbortCause::SessionLost], false),
            (&[AbortCause::Leaving, AbortCause::SessionLost], false),
        ] {
            let outcome = begin(&handlers, &begun).await;
            let start = std::time::Instant::now();
            causes.iter().for_each(|why| handlers.abort(Fence(7), *why));
            assert!(outcome.await.is_err(), "nothing is reported");
            assert_eq!(start.elapsed() >= LAST_WORDS, has_grace_period, "{causes:?}");
        }
    }

    #[tokio::test]
    async fn an_attempt_that_runs_too_long_is_told_so_and_keeps_its_output() {
        let handlers = handlers(|cx, _| {
            async move {
                cx.cancelled().await;
                Err(TaskError::fatal("stopped").with_output("half"))
            }
            .boxed()
        });
        let outcome = start_limited(&handlers, Duration::from_millis(20));
        let (message, output) = ("timed out after 20ms".to_owned(), Bytes::from_static(b"half"));
        assert_eq!(outcome.await, Ok(Outcome::Faulted { cause: FailureCause::TimedOut, message, retry: true, output }));
    }

    #[tokio::test]
    async fn the_time_limit_of_a_cancelled_attempt_is_no_failure() {
        let (handlers, begun) = ringing(|cx| {
            async move {
                cx.cancelled().await;
                tokio::time::sleep(Duration::from_millis(1200)).await;
                Err(TaskError::fatal("stopped"))
            }
            .boxed()
        });
        let outcome = start_limited(&handlers, Duration::from_secs(1));
        begun.notified().await;
        handlers.abort(Fence(7), AbortCause::Cancelled);
        assert!(outcome.await.is_err(), "nothing is reported");
    }

    #[tokio::test]
    async fn no_attempt_outlives_what_started_it() {
        let (handlers, begun) = ringing(|cx| {
            async move {
                cx.cancelled().await;
                std::future::pending().await // ignores it
            }
            .boxed()
        });
        let outcome = begin(&handlers, &begun).await;
        drop(handlers);
        assert!(outcome.await.is_err(), "the handler is dropped, and nothing is reported");
    }

    #[tokio::test]
    async fn a_success_reached_in_spite_of_the_cancellation_is_still_reported() {
        let (handlers, begun) = ringing(|cx| {
            async move {
                cx.cancelled().await;
                Ok(Bytes::from_static(b"done"))
            }
            .boxed()
        });
        let outcome = begin(&handlers, &begun).await;
        handlers.abort(Fence(7), AbortCause::Cancelled);
        assert_eq!(outcome.await, Ok(Outcome::done(Bytes::from_static(b"done"))));
    }

    #[tokio::test]
    async fn an_output_larger_than_allowed_is_a_final_failure() {
        let handlers = handlers(|_, _| async { Ok(Bytes::from(vec![0; MAX_VALUE + 1])) }.boxed());
        assert_matches!(start(&handlers, "job").await, Ok(Outcome::Failed { retry: false, .. }));
    }
}
