//! The context that a handler gets for one attempt.
//!
//! The worker creates a `TaskCx` when it starts an attempt, from the `RunOrder` that describes the attempt.
//! Applications use the public methods. `TaskCxInternals` has the methods for our own code that runs handlers. The
//! *journal* is the attempt's view of the task's stored steps, and its *reports* are its log, progress and checkpoint.
//!
//! `StopSignal` tells a handler to stop. The handler then has a grace period in which to return (see `grace`). That is
//! the short `GRACE`, unless two conditions hold: the stop allows more time (`begin`), and the handler has asked for it
//! (`need_time`). Then it is the longer `LAST_WORDS`.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant, SystemTime};

use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tenure_actors::WorkerLease;
use tenure_api::trace_context::Span;
use tenure_api::types::TaskProgress;
use tenure_protocol::worker::{Allocation, GRACE, LAST_WORDS, RunOrder};
use tenure_protocol::{Attempt, Fence, TaskId, UnixTime};
use tenure_state::{Delivery, Resources, TaskEffect, UndoneStep};
use tokio::runtime::Handle;
use tokio_util::sync::{CancellationToken, DropGuard, WaitForCancellationFuture};

use crate::client::Client;
use crate::error::Error;
use crate::handler::effects::Effects;
use crate::handler::journal::StepJournal;
use crate::handler::lease::SharedLease;
use crate::handler::reports::{CHECKPOINT_MAX, Reports};
use crate::handler::slot::Slot;
use crate::handler::task_error::TaskError;

/// The context that is passed to a task handler. It provides the ids of the task and the attempt, the attempt's
/// effects, [steps](Self::step), and a client for the cluster.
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
    headers: BTreeMap<String, String>,
    planned_at: Option<UnixTime>,
    parent: Option<TaskId>,
    survive_outage: Duration,
    allocation: Allocation,
    /// True if the task is a member of a job, so that its command must keep its result small. The children of a step
    /// also form a job, but this is false for the first few of them; see `CHILDREN_WITH_LARGE_RESULTS`.
    pub(crate) is_member: bool,
    has_steps: bool,
    is_child: bool,
    /// True if the task is the undo task of a step, or replays such a task.
    undoes_step: bool,
    was_paused: bool,
    /// True if the process of an earlier attempt has crashed.
    has_crashed: bool,
    undone_step: Option<Box<UndoneStep>>,
    /// The end of the time limit of the attempt.
    time_limit: Option<Instant>,
    /// False if the task runs at most once.
    pub(crate) may_repeat: bool,
    /// True if the handler may decline the attempt in favour of another worker, even though it could run the attempt.
    pub(crate) may_pass_on: bool,
    /// The hashes of the uploads that are sent with the task's command.
    pub(crate) uploads: Vec<tenure_state::UploadHash>,
    restarts: u32,
    /// The lease of the worker that runs the attempt.
    lease: Option<SharedLease>,
    /// The signal that tells the handler to stop.
    ending: StopSignal,
    shared: Arc<SharedTaskCx>,
    client: Client,
    reports: Reports,
    /// The span of the attempt, if its task has a trace.
    span: Option<Span>,
    /// The runtime on which the handler was started.
    runtime: Option<Handle>,
}

/// The parts of a context that its clones share.
#[derive(Debug)]
struct SharedTaskCx {
    cluster: Arc<str>,
    /// The idempotency key. A [`default_key`] is computed only at its first use, because few handlers read it.
    once_key: OnceLock<String>,
    effects: Effects,
    /// The prefix of the idempotency keys of the steps, if it differs from the task's own key. That is so if the task
    /// is a replay, has restarted, or reuses the key of an earlier task whose steps were undone.
    step_key_prefix: Option<String>,
    journal: OnceLock<Box<StepJournal>>,
    pauses_on_errors: AtomicBool,
    /// True if a command runs the task's steps, so that the journal does not see them.
    has_script: AtomicBool,
    /// True if the handler has called [`TaskCx::cancelled`].
    watches_cancellation: AtomicBool,
    /// Cancelled when the processes of the attempt have freed its resources.
    freed: OnceLock<CancellationToken>,
}

/// The signal that an attempt must stop.
#[derive(Clone, Debug)]
pub struct StopSignal(Arc<StopState>);

#[derive(Debug)]
struct StopState {
    cancel: CancellationToken,
    /// True if the stop allows the longer grace period, [`LAST_WORDS`], instead of only [`GRACE`].
    has_time: AtomicBool,
    /// True if the handler has asked for the longer time.
    needs_time: AtomicBool,
}

impl From<CancellationToken> for StopSignal {
    fn from(cancel: CancellationToken) -> Self {
        Self(Arc::new(StopState { cancel, has_time: false.into(), needs_time: false.into() }))
    }
}

impl StopSignal {
    /// Cancels the attempt. `has_time` allows the longer grace period. The caller passes true if no other attempt waits
    /// for the end of this one.
    pub fn begin(&self, has_time: bool) {
        self.0.has_time.store(has_time, Ordering::SeqCst);
        self.0.cancel.cancel();
    }

    /// Returns the token that [`Self::begin`] cancels.
    pub fn token(&self) -> &CancellationToken {
        &self.0.cancel
    }
}

impl TaskCx {
    /// Creates the context of the attempt that `run` describes.
    #[doc(hidden)]
    pub fn new(run: &RunOrder, cluster: impl Into<Arc<str>>, ending: impl Into<StopSignal>, client: Client) -> Self {
        let grant = &run.grant;
        let cluster: Arc<str> = cluster.into();

        // The idempotency key of the task is derived from its parent's step, or chosen by the submitter.
        let child_key = run.options.facts.child_key.as_ref().map(|child| child.text(&cluster));
        let key_or_default =
            |given: Option<&str>, task| given.map_or_else(|| default_key(&cluster, task), str::to_owned);
        // A replay has the key of its original, unless steps were undone.
        let original = run.options.facts.resumes.as_ref().filter(|_| run.options.facts.inherits_key);
        let inherited_key = original.map(|first| key_or_default(first.once_key.as_deref(), first.task));
        let given_key = child_key.or(inherited_key).or_else(|| grant.once_key.clone());

        // `resumes` names an earlier task whose step keys this task reuses, for example the original of a replay.
        // `key_round` counts the earlier tasks with this key whose steps were undone. Undone work must be done again,
        // and so must the work of a restarted task, so in both cases a suffix makes the keys of the steps new.
        let inherited_prefix = run.options.facts.resumes.as_ref().map(|earlier| {
            let key = key_or_default(earlier.once_key.as_deref(), earlier.task);
            match run.options.facts.key_round {
                0 => key,
                round => format!("{key}/redo-{round}"),
            }
        });
        let step_key_prefix = match run.options.facts.restarts {
            0 => inherited_prefix,
            restarts => {
                let key = inherited_prefix.unwrap_or_else(|| key_or_default(given_key.as_deref(), grant.attempt.task));
                Some(format!("{key}/round-{restarts}"))
            }
        };

        let once_key = given_key.map_or_else(OnceLock::new, OnceLock::from);
        let (effects, journal, pauses_on_errors, watches_cancellation, freed) = Default::default();
        let shared = Arc::new(SharedTaskCx {
            cluster,
            once_key,
            effects,
            step_key_prefix,
            journal,
            pauses_on_errors,
            has_script: AtomicBool::new(false),
            watches_cancellation,
            freed,
        });

        let (reports, runtime) = (Reports::default(), Handle::try_current().ok());
        Self {
            attempt: grant.attempt,
            fence: grant.fence,
            headers: run.options.headers.clone(),
            planned_at: run.options.planned_at,
            parent: run.options.parent.map(|parent| parent.task),
            survive_outage: run.options.survive_outage,
            allocation: Allocation::clone(&run.allocation),
            is_member: run
                .options
                .facts
                .job
                .as_ref()
                .is_some_and(|job| !run.options.facts.is_child || job.number > CHILDREN_WITH_LARGE_RESULTS),
            has_steps: run.options.facts.has_steps,
            is_child: run.options.facts.is_child,
            undoes_step: run.options.facts.undoes_step,
            was_paused: run.options.facts.was_paused,
            has_crashed: run.options.facts.has_crashed,
            undone_step: run.options.facts.undone_step.clone(),
            // A timeout of zero means that there is no limit.
            time_limit: Some(grant.timeout).filter(|it| !it.is_zero()).and_then(|it| Instant::now().checked_add(it)),
            may_repeat: grant.delivery != Delivery::AtMostOnce,
            may_pass_on: run.options.may_be_passed_on(grant.session),
            uploads: run.options.uploads.clone(),
            restarts: run.options.facts.restarts,
            lease: None,
            ending: ending.into(),
            shared,
            client,
            reports,
            span: None,
            runtime,
        }
    }

    pub(crate) fn runtime(&self) -> Option<&Handle> {
        self.runtime.as_ref()
    }

    pub(crate) fn journal(&self) -> &StepJournal {
        self.shared.journal.get_or_init(Box::default)
    }

    /// Returns the journal if the attempt has reached a step.
    pub(crate) fn begun_journal(&self) -> Option<&StepJournal> {
        self.shared.journal.get().map(Box::as_ref)
    }

    pub(crate) fn lease(&self) -> Option<WorkerLease> {
        self.lease.as_ref()?.get()
    }

    /// Returns the time until the attempt reaches its time limit, if it has one.
    pub(crate) fn time_left(&self) -> Option<Duration> {
        Some(self.time_limit?.saturating_duration_since(Instant::now()))
    }

    pub(crate) fn is_watching_cancellation(&self) -> bool {
        self.shared.watches_cancellation.load(Ordering::Relaxed)
    }

    pub(crate) fn pauses_on_errors(&self) -> bool {
        self.shared.pauses_on_errors.load(Ordering::SeqCst)
    }

    /// Notes that a command runs the task's steps, with `tenure step`.
    pub(crate) fn note_script(&self) {
        self.shared.has_script.store(true, Ordering::SeqCst);
    }

    pub(crate) fn has_script(&self) -> bool {
        self.shared.has_script.load(Ordering::SeqCst)
    }

    /// Makes a panic or a retryable error in this attempt [pause](TaskError::pause) the task, so that the task never
    /// runs out of retries. This does not affect [`TaskError::fatal`], [`TaskError::retry_after`] or the retries of a
    /// step.
    pub fn pause_on_errors(&self) {
        self.shared.pauses_on_errors.store(true, Ordering::SeqCst);
    }

    /// Returns the number of times that the task has been [restarted](Self::restart).
    #[must_use]
    pub fn restarts(&self) -> u32 {
        self.restarts
    }

    /// Returns true if the caller is the future of this attempt's handler, and not a task that it has spawned.
    pub(crate) fn is_in_handler(&self) -> bool {
        // `current_holder` reads a task-local value, which a spawned Tokio task does not inherit.
        Slot::current_holder().is_some_and(|holder| (holder.task, holder.fence) == (self.task(), self.fence))
    }

    /// Returns the id of this attempt, which consists of the task's id and the attempt's number. It is displayed as
    /// `t42#2`.
    #[must_use]
    pub fn attempt(&self) -> Attempt {
        self.attempt
    }

    /// Returns the task's id.
    #[must_use]
    pub fn task(&self) -> TaskId {
        self.attempt.task
    }

    /// Returns the id of the parent task, if this task was submitted by another task.
    #[must_use]
    pub fn parent(&self) -> Option<TaskId> {
        self.parent
    }

    /// Returns the fencing token of this attempt: a number that increases whenever the cluster grants an attempt, a
    /// lock or any other primitive. If a storage system remembers the highest token that it has seen and rejects lower
    /// tokens, an attempt that has been replaced cannot write to it.
    #[must_use]
    pub fn fence(&self) -> Fence {
        self.fence
    }

    /// Returns an idempotency key that is the same in all attempts of this task. You can send it in the
    /// `Idempotency-Key` header of a payment request, for example. It is the key that the submitter set or, if there is
    /// none, a combination of the cluster's name and the task's id. A replay has the key of the task that it replays,
    /// unless steps of that task were undone.
    ///
    /// The key of a child task is derived from the parent's step, the child's position and the child's input. It stays
    /// the same when the parent is replayed, unless steps of the child or of one of its ancestors were undone.
    #[must_use]
    pub fn once_key(&self) -> &str {
        self.shared.once_key.get_or_init(|| default_key(&self.shared.cluster, self.task()))
    }

    /// Returns the headers that the submitter set on the task, such as a request id.
    #[must_use]
    pub fn headers(&self) -> &BTreeMap<String, String> {
        &self.headers
    }

    /// Returns the resources that are reserved for this attempt. They are empty if the task requested no resources.
    #[must_use]
    pub fn resources(&self) -> &Resources {
        &self.allocation.resources
    }

    /// Returns the ids of the GPUs that are assigned to this attempt. The node does not assign them to another attempt
    /// until the handler has finished.
    #[must_use]
    pub fn gpu_ids(&self) -> &[String] {
        self.allocation.gpu_ids.as_deref().unwrap_or_default()
    }

    /// Returns the scheduled time of this run, no matter how late the attempt begins. Returns `None` if the task was
    /// not submitted by a schedule, or if an operator started the run manually.
    #[must_use]
    pub fn planned_at(&self) -> Option<SystemTime> {
        SystemTime::UNIX_EPOCH.checked_add(Duration::from_millis(self.planned_at?.0))
    }

    /// Returns the attempt's effects: changes that are committed together with the result, exactly once per task.
    ///
    /// Anything else that a handler does may be repeated by another attempt, unless the target system deduplicates
    /// requests by [`TaskCx::once_key`].
    ///
    /// An attempt that is suspended at a wait, such as a [sleep](Self::sleep), has no result, so its effects are
    /// discarded. Effects that are added by the code of a [step](Self::step) belong to that step, and are committed
    /// with the step's value. The same applies to effects that a thread or a spawned task adds while the step runs,
    /// provided that only one step is running.
    #[must_use]
    pub fn effects(&self) -> &Effects {
        &self.shared.effects
    }

    /// Returns a client that reaches the cluster through the node that runs this attempt. Use it to access keys, to
    /// acquire locks and other primitives, or to submit more tasks.
    ///
    /// A write through the client takes effect immediately, even if the attempt later fails or is repeated. Use
    /// [`TaskCx::effects`] for changes that must happen once per task, and set an idempotency key on the tasks that you
    /// submit.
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

    /// Waits until the attempt must stop, for example because it was cancelled, timed out or was cut off from the
    /// cluster. This method is cancellation safe.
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
        // Records that the handler itself watches for the stop. Other callers do not count, because the executor waits
        // for the same event beside each handler.
        if self.is_in_handler() {
            self.shared.watches_cancellation.store(true, Ordering::Relaxed);
        }
        self.stop_requested()
    }

    /// Like [`Self::cancelled`], but does not record that the handler watches for the stop. It is for the SDK's own
    /// waits, which end before the handler continues.
    pub(crate) fn stop_requested(&self) -> WaitForCancellationFuture<'_> {
        self.ending.token().cancelled()
    }

    /// Returns true if the attempt must stop. See [`Self::cancelled`].
    #[must_use]
    pub fn is_cancelled(&self) -> bool {
        self.ending.token().is_cancelled()
    }

    /// Writes a line to the log of this attempt. The line appears in `tenure task logs` immediately. The node keeps the
    /// log up to the size that is set with [`Builder::task_logs`](struct.Builder.html#method.task_logs).
    pub fn log(&self, line: impl AsRef<str>) {
        self.reports.log().write_now(format!("{}\n", line.as_ref()).as_bytes());
    }

    /// Reports the progress of this attempt as a fraction between 0 and 1, with a short description. `tenure task ls`
    /// and `tenure task get` show the progress. It is stored at most once per second, so you can call this method
    /// often.
    pub fn progress(&self, fraction: f64, text: impl Into<String>) {
        self.report_progress(TaskProgress::new(Some(fraction), text.into()));
    }

    /// Stores a checkpoint of the work. If this attempt fails or is lost, the next attempt can read the checkpoint with
    /// [`TaskCx::resume`] and continue from there. The state is serialized as JSON, of at most 256 KiB, and is removed
    /// when the task succeeds.
    ///
    /// ```no_run
    /// # use tenure::prelude::*;
    /// # async fn example(cx: &TaskCx) -> Result<(), TaskError> {
    /// let begin: u64 = cx.resume().await?.unwrap_or(0);
    /// for row in begin..1_000_000 {
    ///     if row % 10_000 == 0 {
    ///         cx.checkpoint(&row).await?; // the rows before this one are done
    ///     }
    /// }
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    ///
    /// Fails if the state is too large, if the attempt must stop, or if the cluster does not respond. When the attempt
    /// must stop, the state is still stored, unless another attempt may already have begun.
    ///
    /// If the task was submitted with `survive_outage`, the call waits for the cluster for as long as the attempt is
    /// allowed to keep running.
    pub async fn checkpoint(&self, state: &(impl Serialize + Sync + ?Sized)) -> Result<(), TaskError> {
        let state = serde_json::to_vec(state)
            .map_err(|error| TaskError::fatal(format!("cannot convert the checkpoint to JSON: {error}")))?;
        if state.len() > CHECKPOINT_MAX {
            // A `mistake` pauses a task with steps, and fails any other task permanently.
            let why = format!("the checkpoint has {} bytes, more than the {CHECKPOINT_MAX} allowed", state.len());
            return Err(TaskError::mistake(why));
        }
        let state = Bytes::from(state);
        let mut stored = self.store_checkpoint(state.clone()).await;
        let begin = tokio::time::Instant::now();
        while stored.as_ref().is_err_and(Error::is_retryable)
            && begin.elapsed() < self.survive_outage
            && !self.is_cancelled()
        {
            tokio::time::sleep(CHECKPOINT_PAUSE).await;
            stored = self.store_checkpoint(state.clone()).await;
        }
        if self.is_cancelled() || matches!(stored, Err(Error::NotHeld { .. })) {
            return Err(TaskError::retry("the attempt was revoked and must stop"));
        }
        stored.map_err(TaskError::from)
    }

    /// Returns the state that was last stored for this task with [`TaskCx::checkpoint`], or `None` if there is no
    /// checkpoint.
    ///
    /// # Errors
    ///
    /// Fails if the state cannot be deserialized as a `T`, or if the cluster does not respond.
    pub async fn resume<T: DeserializeOwned>(&self) -> Result<Option<T>, TaskError> {
        let Some(state) = self.stored_checkpoint(self.client()).await? else { return Ok(None) };
        let state = serde_json::from_slice(&state);
        state.map(Some).map_err(|error| TaskError::fatal(format!("cannot decode the checkpoint: {error}")))
    }

    /// Reads the checkpoint of an earlier attempt.
    pub(crate) async fn stored_checkpoint(&self, client: &Client) -> Result<Option<Bytes>, Error> {
        self.reports.stored_checkpoint(client, self.attempt).await
    }

    /// Returns true if the handler may skip stored steps because of a checkpoint.
    pub(crate) fn has_checkpoint(&self) -> bool {
        self.reports.has_checkpoint()
    }
}

/// The methods of [`TaskCx`] for the code that runs handlers. `tenure` does not re-export this trait.
#[doc(hidden)]
#[expect(async_fn_in_trait, reason = "callers use only `TaskCx`, so they see that its futures are `Send`")]
pub trait TaskCxInternals {
    /// Sets the destination of the attempt's reports. Without a destination, its log is discarded.
    fn reporting_to(self, reports: Reports) -> Self;

    /// Sets the lease of the worker.
    fn under(self, lease: SharedLease) -> Self;

    /// Sets the span of the attempt.
    fn in_trace(self, span: Option<Span>) -> Self;

    /// Returns the span of the attempt, if its task has a trace.
    fn span(&self) -> Option<&Span>;

    /// Returns [`TaskCx::planned_at`] in the form of RFC 3339.
    fn planned_at_text(&self) -> Option<String>;

    /// Returns the time for which the attempt continues without a master.
    fn survive_outage(&self) -> Duration;

    /// Returns true if the task had steps when this attempt was granted. Otherwise the attempt need not read any.
    fn has_steps(&self) -> bool;

    /// Returns true if a step of its parent has submitted the task.
    fn is_child(&self) -> bool;

    /// Returns true if the task is the undo task of a step, or replays one.
    fn undoes_step(&self) -> bool;

    /// Returns true if the cluster has recorded a pause of the task.
    fn was_paused(&self) -> bool;

    /// Returns true if the process of an earlier attempt has crashed.
    fn has_crashed(&self) -> bool;

    /// Returns the step that this task undoes, if the cluster knows it.
    fn undone_step(&self) -> Option<&UndoneStep>;

    /// Returns the prefix of the idempotency keys of the task's steps. A replay keeps it if it takes the steps over.
    fn step_key(&self) -> &str;

    /// Returns the resources and the GPUs of the attempt.
    fn allocation(&self) -> &Allocation;

    /// Returns the log, progress and checkpoint of the attempt.
    fn reports(&self) -> &Reports;

    /// Returns the signal that ends the attempt.
    fn ending(&self) -> &StopSignal;

    /// Asks for a longer grace period after a stop, if that is possible. Processes need longer to end than futures.
    fn need_time(&self);

    /// Returns the time that the handler has to end after the attempt was told to stop.
    fn grace(&self) -> Duration;

    /// Returns a guard that keeps the attempt's resources reserved until it is dropped, even after the handler has
    /// ended. Call this once.
    fn hold_resources(&self) -> DropGuard;

    /// Waits until the guard of [`Self::hold_resources`] is dropped, if there is one.
    async fn resources_freed(&self);

    /// Stores the progress in the background.
    fn report_progress(&self, progress: TaskProgress);

    /// Stores a checkpoint in any form. The caller checks its size.
    async fn store_checkpoint(&self, state: Bytes) -> Result<(), Error>;

    /// Returns the effects of a successful attempt. They include the removal of the checkpoint.
    fn take_effects(&self) -> Vec<TaskEffect>;
}

impl TaskCxInternals for TaskCx {
    #[inline]
    fn reporting_to(mut self, reports: Reports) -> Self {
        self.reports = reports;
        self
    }

    #[inline]
    fn under(mut self, lease: SharedLease) -> Self {
        self.lease = Some(lease);
        self
    }

    #[inline]
    fn in_trace(mut self, span: Option<Span>) -> Self {
        self.span = span;
        self
    }

    fn span(&self) -> Option<&Span> {
        self.span.as_ref()
    }

    fn planned_at_text(&self) -> Option<String> {
        self.planned_at.and_then(tenure_api::parse::date_text)
    }

    fn survive_outage(&self) -> Duration {
        self.survive_outage
    }

    fn has_steps(&self) -> bool {
        self.has_steps
    }

    fn is_child(&self) -> bool {
        self.is_child
    }

    fn undoes_step(&self) -> bool {
        self.undoes_step
    }

    fn was_paused(&self) -> bool {
        self.was_paused
    }

    fn has_crashed(&self) -> bool {
        self.has_crashed
    }

    fn undone_step(&self) -> Option<&UndoneStep> {
        self.undone_step.as_deref()
    }

    fn step_key(&self) -> &str {
        self.shared.step_key_prefix.as_deref().unwrap_or_else(|| self.once_key())
    }

    fn allocation(&self) -> &Allocation {
        &self.allocation
    }

    fn reports(&self) -> &Reports {
        &self.reports
    }

    fn ending(&self) -> &StopSignal {
        &self.ending
    }

    fn need_time(&self) {
        self.ending.0.needs_time.store(true, Ordering::SeqCst);
    }

    fn grace(&self) -> Duration {
        let StopState { has_time, needs_time, .. } = &*self.ending.0;
        if has_time.load(Ordering::SeqCst) && needs_time.load(Ordering::SeqCst) { LAST_WORDS } else { GRACE }
    }

    fn hold_resources(&self) -> DropGuard {
        self.shared.freed.get_or_init(CancellationToken::new).clone().drop_guard()
    }

    async fn resources_freed(&self) {
        if let Some(freed) = self.shared.freed.get() {
            freed.cancelled().await;
        }
    }

    fn report_progress(&self, progress: TaskProgress) {
        // Without a runtime, the future that stores the progress cannot be started.
        let Some(runtime) = self.runtime() else { return };
        self.reports.set_progress(&self.client, (self.attempt, self.fence), runtime, progress);
    }

    async fn store_checkpoint(&self, state: Bytes) -> Result<(), Error> {
        self.reports.store_checkpoint(self, state).await
    }

    fn take_effects(&self) -> Vec<TaskEffect> {
        self.effects().take()
    }
}

/// Returns the idempotency key of a task that was submitted without one.
fn default_key(cluster: &str, task: TaskId) -> String {
    format!("{cluster}/{task}")
}

/// Pause before a checkpoint is sent again in an outage.
const CHECKPOINT_PAUSE: Duration = Duration::from_millis(200);

/// The number of a step's children whose commands may have results as large as a single task's. Later children must
/// keep their results small, like the members of a job. So a small step seldom depends on output files, and a large
/// step does not fill the cluster.
const CHILDREN_WITH_LARGE_RESULTS: u64 = 16;
