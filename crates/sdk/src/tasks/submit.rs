//! Submission of a task, and the handle that waits for its result.
//!
//! A `TaskDefinition` has three parts: the `spec` with the task type and the input, the `plan` with the start time, the
//! deadline and the dependencies, and further `options`. `task.choose(..)` sets an option and records that the caller
//! has chosen it, so that a default of the task type does not replace it. `Client::record` sends definitions to the
//! cluster.

use std::future::{Future, IntoFuture};
use std::pin::Pin;
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tenure_api::tasks::signals::random_signal_id;
use tenure_protocol::TaskId;
use tenure_state::bounds::{check_tasks, fitting};
use tenure_state::{
    Delivery, Jitter, Operation, SignalWithStart, Submitted, TaskDefinition, TaskPlan, TaskSpec, TaskState, TaskView,
    When,
};

use crate::client::{Client, ClientInternals as _};
use crate::error::{Error, TaskEnd};
use crate::handler::task;
use crate::handler::task::TaskHandler;
use crate::tasks::details;
use crate::tasks::hooks::Hook;
use crate::tasks::output_reader::whole_outcome;
use crate::tasks::schedules::unix_time;
use crate::tasks::signals::{encode_signal, signal_with_start};

/// A builder for a task submission. Set the task's options, and then await the builder to submit the task. Created by
/// [`Client::submit`] and [`Client::submit_raw`].
///
/// ```no_run
/// # use std::time::Duration;
/// # use tenure::prelude::*;
/// # async fn example(client: Client) -> Result<(), Error> {
/// let handle = client
///     .submit_raw("exec", r#"{"command":["true"]}"#)
///     .key("nightly-2026-11-28")           // a second submission with this key returns the same task
///     .retries(5)
///     .backoff(Duration::from_millis(200)) // doubles with every further retry
///     .await?;
/// println!("{} is recorded", handle.id());
/// # Ok(())
/// # }
/// ```
#[must_use = "a task is recorded when this is awaited"]
pub struct Submit<T> {
    client: Client,
    /// The task, or the error from encoding its input. That error is returned when the builder is awaited.
    task: Result<TaskDefinition, Error>,
    decode: Decode<T>,
}

/// A handle to a submitted task. Use it to wait for the result, inspect the task or cancel it.
///
/// ```no_run
/// # use tenure::prelude::*;
/// # async fn example(client: Client) -> Result<(), Error> {
/// let handle = client.task(TaskId(42));
/// println!("{:?}", handle.view().await?.state); // the current state
/// match handle.result().await {                 // waits for the end, also across a change of the master
///     Ok(bytes) => println!("{} bytes", bytes.len()),
///     Err(Error::Task(end)) => println!("the task {end}"),
///     Err(error) => return Err(error),
/// }
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Debug)]
pub struct Handle<T> {
    client: Client,
    task: TaskId,
    /// True if the submission that returned this handle has created the task.
    is_fresh: bool,
    /// The task type that the caller has named, with [`Client::task_of`].
    expected: Option<&'static str>,
    decode: Decode<T>,
}

/// A function that converts the output of a task into the type that the caller expects.
pub(crate) type Decode<T> = fn(Bytes) -> Result<T, Error>;

/// # Submitting tasks
impl Client {
    /// Prepares a task for the handler `H`. Await the returned builder to submit the task.
    ///
    /// ```no_run
    /// # use tenure::prelude::*;
    /// # #[task] async fn greet(name: String) -> Result<String, TaskError> { Ok(format!("hello, {name}")) }
    /// # async fn example(client: Client) -> Result<(), Error> {
    /// let handle = client.submit::<greet>("Ada".to_owned()).key("greet-ada").await?;
    /// assert_eq!(handle.result().await?, "hello, Ada");
    /// # Ok(())
    /// # }
    /// ```
    pub fn submit<H>(&self, input: H::Input) -> Submit<H::Output>
    where
        H: TaskHandler<Input: serde::Serialize, Output: serde::de::DeserializeOwned>,
    {
        Submit::typed::<H>(self.clone(), &input)
    }

    /// Prepares a task of the task type `kind`, with raw bytes as its input and output. Await the returned builder to
    /// submit the task.
    pub fn submit_raw(&self, kind: impl Into<String>, payload: impl Into<Bytes>) -> Submit<Bytes> {
        Submit::raw(self.clone(), TaskSpec::new(kind, payload))
    }

    /// Submits any number of tasks, in order.
    ///
    /// A list of up to 8,192 tasks and 1 MiB in total is recorded atomically: either all tasks are recorded, or none. A
    /// longer list is first validated as a whole, and then recorded in several consecutive batches. If that fails
    /// midway, [`Error::Partly`] lists the tasks that were recorded. If every [`TaskSpec`] has an idempotency key, you
    /// can submit the same list again, and no task is recorded twice.
    ///
    /// During an upgrade of the cluster, a list that is close to these limits may also be recorded in several batches.
    ///
    /// ```no_run
    /// # use tenure::prelude::*;
    /// # async fn example(client: Client) -> Result<(), Error> {
    /// use tenure::TaskSpec;
    /// let frames = (0..48).map(|frame| TaskSpec::new("tenure.render", frame.to_string())).collect();
    /// for submitted in client.submit_all(frames).await? {
    ///     println!("{} is recorded", submitted.task);
    /// }
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    ///
    /// See [`Error`].
    pub async fn submit_all(&self, mut tasks: Vec<TaskSpec>) -> Result<Vec<Submitted>, Error> {
        // If the whole list fits into one command, it is recorded atomically.
        if fitting(&tasks) == tasks.len() {
            return self.submit_part(tasks).await;
        }
        check_tasks(&tasks)?;
        let mut recorded = Vec::with_capacity(tasks.len());
        while !tasks.is_empty() {
            let rest = tasks.split_off(fitting(&tasks).min(PART));
            match self.submit_part(std::mem::replace(&mut tasks, rest)).await {
                Ok(submitted) => recorded.extend(submitted),
                Err(why) if recorded.is_empty() => return Err(why),
                Err(why) => return Err(Error::Partly { recorded, why: Box::new(why) }),
            }
        }
        Ok(recorded)
    }

    /// Records tasks that fit into one log entry, all or none.
    pub(crate) async fn submit_part(&self, tasks: Vec<TaskSpec>) -> Result<Vec<Submitted>, Error> {
        self.record(tasks.into_iter().map(TaskDefinition::from).collect()).await
    }

    /// Submits tasks that have a start time, dependencies or a deadline. The list can have up to 8,192 tasks and 1 MiB
    /// in total, and is recorded atomically.
    ///
    /// ```no_run
    /// # use tenure::prelude::*;
    /// # async fn example(client: Client) -> Result<(), Error> {
    /// use std::time::Duration;
    /// use tenure::{TaskPlan, TaskSpec, When};
    ///
    /// let in_an_hour = TaskPlan { start: Some(When::In(Duration::from_secs(3600))), ..TaskPlan::default() };
    /// let tasks = vec![
    ///     (TaskSpec::new("report", "today"), TaskPlan::default()),
    ///     (TaskSpec::new("report", "later"), in_an_hour),
    /// ];
    /// println!("{} tasks are recorded", client.submit_planned(tasks).await?.len());
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    ///
    /// [`Error::Invalid`] if a task depends on a task that does not exist; see [`Error`].
    pub async fn submit_planned(&self, tasks: Vec<(TaskSpec, TaskPlan)>) -> Result<Vec<Submitted>, Error> {
        self.record(tasks.into_iter().map(|(spec, plan)| TaskDefinition::new(spec, plan)).collect()).await
    }

    /// Returns a handle to an existing task, which may have been submitted by another process. The handle returns the
    /// output as bytes.
    #[must_use]
    pub fn task(&self, task: TaskId) -> Handle<Bytes> {
        Handle { client: self.clone(), task, is_fresh: false, expected: None, decode: Ok }
    }

    /// Like [`Self::task`], but for a task of the handler `H`, so that the handle decodes the output. If the task has a
    /// different task type, [`Handle::result`] returns an error.
    #[must_use]
    pub fn task_of<H: TaskHandler<Output: DeserializeOwned>>(&self, task: TaskId) -> Handle<H::Output> {
        Handle { client: self.clone(), task, is_fresh: false, expected: Some(H::NAME), decode: from_json }
    }
}

impl<T> Submit<T> {
    pub(crate) fn typed<H>(client: Client, input: &impl Serialize) -> Self
    where
        H: TaskHandler<Output = T>,
        T: DeserializeOwned,
    {
        // A repeated submission must have the same bytes, so hash maps are sorted.
        let task = serde_json::to_vec(&crate::canonical::Sorted(input))
            .map(|payload| TaskSpec::new(H::NAME, payload).into())
            .map_err(|error| Error::Codec(format!("cannot convert the input to JSON: {error}")));
        Self { client, task, decode: from_json }
    }

    /// Sets an idempotency key, which makes it safe to repeat the submission. A second submission with the same key
    /// returns the first task instead of creating a new task, or fails with [`Error::KeyInUse`] if its type or input
    /// differs. The key stays in effect until an hour after the task has finished, or for the retention period that you
    /// set with [`keep`](Self::keep).
    ///
    /// All task types share their keys, so begin a key with its purpose, as in `charge-7` and `ship-7`.
    pub fn key(self, key: impl Into<String>) -> Self {
        self.with(|task| task.spec.once_key = Some(key.into()))
    }

    /// Sets the number of retries after failed attempts. The default is three, and `u32::MAX` retries without limit. An
    /// attempt does not count as failed if its worker died or handed it back to the cluster.
    pub fn retries(self, retries: u32) -> Self {
        self.with(|task| task.choose(|chosen| chosen.retries = Some(retries)))
    }

    /// Sets the delay before the first retry. The default is one second. The delay doubles with every further retry.
    pub fn backoff(self, backoff: Duration) -> Self {
        self.with(|task| task.choose(|chosen| chosen.backoff = Some(backoff)))
    }

    /// Sets the maximum retry delay, which can be up to 30 days. By default, the delay stops doubling at one hour. For
    /// a constant delay, pass the same value as to [`backoff`](Self::backoff).
    pub fn backoff_max(self, longest: Duration) -> Self {
        self.with(|task| task.choose(|chosen| chosen.backoff_max = Some(longest)))
    }

    /// Sets the random part of the delay before a retry. The default is [`Jitter::Quarter`].
    pub fn jitter(self, jitter: Jitter) -> Self {
        self.with(|task| task.choose(|chosen| chosen.jitter = Some(jitter)))
    }

    /// Sets the time limit of one attempt. By default, there is no limit.
    pub fn attempt_timeout(self, timeout: Duration) -> Self {
        self.with(|task| task.choose(|chosen| chosen.timeout = Some(timeout)))
    }

    /// Sets the priority. Tasks with a higher priority start first. The default is zero.
    pub fn priority(self, priority: i32) -> Self {
        self.with(|task| task.spec.priority = priority)
    }

    /// Runs the task at most once, without retries. If its worker dies, the task finishes as *lost*: it may or may not
    /// have run.
    ///
    /// ```no_run
    /// # use tenure::prelude::*;
    /// # async fn example(client: Client) -> Result<(), Error> {
    /// # use tenure::TaskEnd;
    /// let handle = client.submit_raw("pay", "42").at_most_once().await?;
    /// if handle.result().await == Err(Error::Task(TaskEnd::Lost)) {
    ///     println!("it may have been paid, and is not paid again");
    /// }
    /// # Ok(()) }
    /// ```
    pub fn at_most_once(self) -> Self {
        self.with(|task| {
            task.spec.delivery = Delivery::AtMostOnce;
            task.spec.retries = 0;
        })
    }

    /// Runs the task only on nodes with this label.
    pub fn needs(self, key: impl Into<String>, value: impl Into<String>) -> Self {
        self.with(|task| drop(task.spec.needs.insert(key.into(), value.into())))
    }

    /// Requests a number of CPU cores. See [`Self::resource`].
    pub fn cpus(self, cpus: u64) -> Self {
        self.with(|task| task.options.resources.cpus = cpus)
    }

    /// Requests memory, in bytes. A command that uses more than this amount is killed. See [`Self::resource`].
    pub fn memory(self, bytes: u64) -> Self {
        self.with(|task| task.options.resources.memory = bytes)
    }

    /// Requests a number of GPUs, which each attempt has for its exclusive use. See [`Self::resource`].
    pub fn gpus(self, gpus: u64) -> Self {
        self.with(|task| task.options.resources.gpus = gpus)
    }

    /// Requests an amount of a resource that workers offer. The task waits until all of its requested resources are
    /// free on a single worker.
    ///
    /// ```no_run
    /// # async fn example(client: tenure::Client) -> Result<(), tenure::Error> {
    /// client.submit_raw("render", "scene 7").cpus(4).memory(8 << 30).resource("licence", 1).await?;
    /// # Ok(()) }
    /// ```
    pub fn resource(self, name: impl AsRef<str>, amount: u64) -> Self {
        self.with(|task| task.options.resources.set(name.as_ref(), amount))
    }

    /// Sets the tenant: the customer or team that the task belongs to. Among tasks of equal priority, the tenant that
    /// is currently using the least goes first, so a tenant with many tasks does not hold up the other tenants.
    pub fn tenant(self, tenant: impl Into<String>) -> Self {
        self.with(|task| task.options.tenant = Some(tenant.into()).filter(|tenant| !tenant.is_empty()))
    }

    /// Sets the retention period: how long the task's record, including its output and its idempotency key, is kept
    /// after the task has finished. The period can be between ten seconds and 30 days. The default is one hour, or four
    /// days for a dead task (a task that failed permanently or was lost).
    pub fn keep(self, keep: Duration) -> Self {
        self.with(|task| task.choose_keep(keep))
    }

    /// Delays the start of the task by at least this duration. The delay is measured in cluster time, which does not
    /// advance while the cluster has no master.
    pub fn start_in(self, span: Duration) -> Self {
        self.with(|task| task.plan.start = Some(When::In(span)))
    }

    /// Sets the earliest time at which the task may start, according to the master's wall clock.
    pub fn start_at(self, date: SystemTime) -> Self {
        self.with(|task| task.plan.start = Some(When::At(unix_time(date))))
    }

    /// Sets a deadline: the task fails if it has not finished within this duration. A worker that is still running the
    /// task is told to stop, and a late result is ignored.
    pub fn deadline_in(self, span: Duration) -> Self {
        self.with(|task| task.plan.deadline = Some(When::In(span)))
    }

    /// Like [`deadline_in`](Self::deadline_in), but sets the deadline as a point in time.
    pub fn deadline_at(self, date: SystemTime) -> Self {
        self.with(|task| task.plan.deadline = Some(When::At(unix_time(date))))
    }

    /// Makes the task depend on up to 1,000 other tasks. It starts when all of them have succeeded, and it fails if any
    /// of them finishes without a result.
    pub fn after(self, tasks: impl IntoIterator<Item = TaskId>) -> Self {
        self.with(|task| task.plan.after.extend(tasks))
    }

    /// Lets the task start when all of its [dependencies](Self::after) have finished, whether or not they succeeded.
    ///
    /// ```no_run
    /// # use tenure::prelude::*;
    /// # async fn example(client: Client) -> Result<(), Error> {
    /// let work = client.submit_raw("work", "42").await?;
    /// let cleanup = client.submit_raw("cleanup", "42").after([work.id()]).any_end().await?;
    /// # drop(cleanup);
    /// # Ok(()) }
    /// ```
    pub fn any_end(self) -> Self {
        self.with(|task| task.plan.any_end = true)
    }

    /// Applies the limit with this name to the task. The submission fails unless [`Client::set_limit`] has set it. A
    /// task that is waiting for a limit does not occupy a worker's slot. Call this method repeatedly to apply up to
    /// 16 limits.
    pub fn limit(self, name: impl Into<String>) -> Self {
        self.with(|task| {
            task.plan.limits.names.insert(name.into());
        })
    }

    /// Sets a header, such as a request id, which every attempt can read with `cx.headers()`. A task can have up to 32
    /// headers, with 16 KiB in total.
    pub fn header(self, name: impl Into<String>, value: impl Into<String>) -> Self {
        self.with(|task| {
            task.options.headers.insert(name.into(), value.into());
        })
    }

    /// Sets a concurrency key: of all tasks with this key, only one runs at a time. For example, use a customer's id to
    /// keep that customer's tasks from overlapping.
    pub fn one_per(self, key: impl Into<String>) -> Self {
        self.with(|task| task.plan.limits.one_per = Some(key.into()))
    }

    /// Lets an attempt keep running for this duration, at most a day, after its worker has lost contact with the
    /// master. The next master adopts the attempt, unless the task has been assigned to another worker or has finished
    /// in the meantime.
    ///
    /// With this option, two attempts of the task may run concurrently. The task therefore cannot have limits,
    /// [`Self::one_per`] or undo tasks, and it cannot be an at-most-once task.
    pub fn survive_outage(self, outage: Duration) -> Self {
        self.with(|task| task.options.survive_outage = outage)
    }

    /// Sets the failure hook: a task that the cluster submits once if this task fails permanently or is lost.
    ///
    /// ```no_run
    /// # async fn example(client: tenure::Client) -> Result<(), tenure::Error> {
    /// client.submit_raw("pay", "42").on_failure(tenure::Hook::kind("alert")).await?;
    /// let urgent = client.submit_raw("alert", "").priority(9).into_hook()?;
    /// client.submit_raw("pay", "43").on_failure(urgent).await?;
    /// # Ok(()) }
    /// ```
    pub fn on_failure(self, hook: Hook) -> Self {
        self.with(|task| task.options.on_failure = Some(hook.0.into()))
    }

    /// Converts this task, with all of its options, into a failure hook for a task, a schedule or a job. If the input
    /// of this task is empty, the hook receives the [`Failure`](super::hooks::Failure) as its input.
    ///
    /// # Errors
    ///
    /// [`Error::Codec`] if the input cannot be serialized as JSON.
    pub fn into_hook(self) -> Result<Hook, Error> {
        self.task.map(Hook)
    }

    /// Sends a [queued signal](Client::send_signal) to the unfinished task with this task's [key](Self::key), and
    /// starts this task if there is none. Both happen in one atomic request, which other systems call
    /// signal-with-start.
    ///
    /// ```no_run
    /// # async fn example(client: tenure::Client) -> Result<(), tenure::Error> {
    /// let digest = client.submit_raw("digest", "7").key("user-7").with_signal("event", "logged in").await?;
    /// println!("{} has the event", digest.id());
    /// # Ok(()) }
    /// ```
    ///
    /// If the task returns its result before it has received the signal, the cluster starts the next task with the key,
    /// and moves the signal there. So a task for each customer can end whenever it is idle.
    ///
    /// # Errors
    ///
    /// [`Error::Invalid`] if the task has no key, has dependencies or runs at most once, or if the key belongs to a
    /// task of another type. The errors of [`Client::send_signal`] also apply.
    pub fn with_signal(
        self,
        name: &str,
        value: &(impl Serialize + ?Sized),
    ) -> Pin<Box<dyn Future<Output = Result<Handle<T>, Error>> + Send>>
    where
        T: 'static,
    {
        match encode_signal(value) {
            Ok(value) => self.with_signal_raw(name, &random_signal_id(), value),
            Err(error) => Box::pin(async { Err(error) }),
        }
    }

    /// Like [`Self::with_signal`], but takes the value as raw bytes, and an id for deduplication, as
    /// [`Client::send_signal_raw`] does.
    ///
    /// # Errors
    ///
    /// See [`Self::with_signal`].
    pub fn with_signal_raw(
        self,
        name: &str,
        id: &str,
        value: impl Into<Bytes>,
    ) -> Pin<Box<dyn Future<Output = Result<Handle<T>, Error>> + Send>>
    where
        T: 'static,
    {
        let Self { client, task, decode } = self;
        let request = task.map(|task| SignalWithStart::new(task, name.into(), id.into(), value.into()));
        Box::pin(async move {
            let Submitted { task, fresh } = signal_with_start(&client, request?).await?;
            Ok(Handle { client, task, is_fresh: fresh, expected: None, decode })
        })
    }

    pub(crate) fn into_definition(self) -> Result<TaskDefinition, Error> {
        self.task
    }

    fn with(mut self, change: impl FnOnce(&mut TaskDefinition)) -> Self {
        if let Ok(task) = &mut self.task {
            change(task);
        }
        self
    }
}

impl Submit<Bytes> {
    fn raw(client: Client, spec: TaskSpec) -> Self {
        Self { client, task: Ok(spec.into()), decode: Ok }
    }
}

impl<T: 'static> IntoFuture for Submit<T> {
    type Output = Result<Handle<T>, Error>;
    type IntoFuture = Pin<Box<dyn Future<Output = Self::Output> + Send>>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(async move {
            let Self { client, task, decode } = self;
            let submitted = client.record(vec![task?]).await?;
            let first = submitted
                .first()
                .ok_or_else(|| Error::Codec("the cluster's response to the submission contains no task".into()))?;
            Ok(Handle { client, task: first.task, is_fresh: first.fresh, expected: None, decode })
        })
    }
}

impl<T> Handle<T> {
    /// Returns the task's id.
    #[must_use]
    pub fn id(&self) -> TaskId {
        self.task
    }

    /// Returns true if this submission created the task, and false if its idempotency key belonged to an existing task.
    #[must_use]
    pub fn is_fresh(&self) -> bool {
        self.is_fresh
    }

    /// Waits until the task has finished, and returns its output. The wait has no time limit, and continues when the
    /// master changes or the cluster has no quorum. This method is cancellation safe: dropping the future does not
    /// affect the task.
    ///
    /// While a task handler waits here, its worker can use the handler's slot for another task. The awaited task can
    /// therefore run even if all other slots are taken.
    ///
    /// # Errors
    ///
    /// [`Error::Task`] if the task finished without a result. [`Error::Invalid`], without waiting, if the idempotency
    /// key of the submission or the id that was passed to [`Client::task_of`] belongs to a task of a different type.
    /// See [`Error`] for the other errors.
    pub async fn result(&self) -> Result<T, Error> {
        self.client.slot.lend_during(Some(self.task), self.await_output()).await
    }

    /// Waits until the task has finished, and decodes its output. If a task type is expected, the first query does not
    /// wait, so that a task of another type is reported immediately.
    async fn await_output(&self) -> Result<T, Error> {
        let mut unchecked = self.expected;
        loop {
            match self.client.wait(self.task, if unchecked.is_some() { Duration::ZERO } else { SLICE }).await {
                Ok(task) => match unchecked.take().filter(|expected| *expected != task.kind) {
                    Some(kind) => {
                        return Err(Error::Invalid(format!("{} has the kind `{}`, not `{kind}`", task.id, task.kind)));
                    }
                    None if task.state.is_final() => {
                        return whole_outcome(&self.client, task).await.and_then(self.decode);
                    }
                    None => {}
                },
                Err(error) if error.is_retryable() => tokio::time::sleep(PAUSE).await,
                Err(error) => return Err(error),
            }
        }
    }

    /// Waits up to `timeout` for the task to finish, and returns its state. If the timeout expires first, returns the
    /// state of the unfinished task.
    ///
    /// # Errors
    ///
    /// See [`Error`].
    pub async fn wait(&self, timeout: Duration) -> Result<TaskView, Error> {
        let wait = self.client.wait(self.task, timeout);
        if timeout.is_zero() { wait.await } else { self.client.slot.lend_during(Some(self.task), wait).await }
    }

    /// Returns the current state of the task.
    ///
    /// # Errors
    ///
    /// See [`Error`].
    pub async fn view(&self) -> Result<TaskView, Error> {
        self.wait(Duration::ZERO).await
    }

    /// Returns the worker's warning about the result of a successful task, for example that the end of the output may
    /// be missing. Only external workers report warnings.
    ///
    /// # Errors
    ///
    /// See [`Error`].
    pub async fn warning(&self) -> Result<Option<String>, Error> {
        Ok(details::remarks(&self.client, &[self.task]).await?.remove(&self.task).and_then(|it| it.warning))
    }

    /// Cancels the task if it has not finished.
    ///
    /// # Errors
    ///
    /// [`Error::Ended`] if the task has already finished; see [`Error`].
    pub async fn cancel(&self, reason: impl Into<String>) -> Result<(), Error> {
        self.client.write(Operation::Cancel { task: self.task, reason: reason.into() }).await.map(drop)
    }
}

/// Returns the output of an ended task, or the reason why it has none.
pub(crate) fn outcome(state: TaskState) -> Result<Bytes, Error> {
    match state {
        TaskState::Done { output, .. } => Ok(output),
        TaskState::Failed { message, .. } => Err(Error::Task(TaskEnd::Failed(message))),
        TaskState::Cancelled { reason, .. } => Err(Error::Task(TaskEnd::Cancelled(reason))),
        TaskState::Lost { .. } => Err(Error::Task(TaskEnd::Lost)),
        TaskState::Pending { .. } | TaskState::Assigned { .. } => Err(Error::Codec("the task has not ended".into())),
    }
}

pub(crate) fn from_json<T: DeserializeOwned>(output: Bytes) -> Result<T, Error> {
    task::decode(&output).map_err(|error| Error::Codec(format!("cannot decode the output: {error}")))
}

/// Time limit of one query. The next query continues the wait.
pub(super) const SLICE: Duration = Duration::from_secs(20);

/// Pause between two queries while the cluster is unavailable.
pub(crate) const PAUSE: Duration = Duration::from_millis(200);

/// Number of tasks in one part of a list that is too long for one log entry. Small parts leave the master time for
/// other clients.
pub(crate) const PART: usize = 512;
