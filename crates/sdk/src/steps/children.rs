//! Children: the tasks that a step submits and waits for.
//!
//! `map` prepares many children and `call` prepares one. Both return a builder, and nothing is submitted until it is
//! awaited. The children of one step are the members of a job that belongs to the step. The module `upload` submits
//! them, `stored` reads them back, `inputs` matches them with the inputs of this attempt, and `outcomes` decodes their
//! results. The word *upload* here means the submission of the children, and has nothing to do with files.
//!
//! A later attempt runs the handler again and reaches the same step, of which an earlier attempt may have submitted
//! some or all children. So awaiting a builder opens the step (an `ActiveStep`), submits only the missing children
//! (`submit`), and then waits for all of them.

mod fingerprint;
mod inputs;
mod outcomes;
mod stored;
mod upload;

use std::future::{IntoFuture, Pending};

use bytes::Bytes;
use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use serde::Serialize;
use serde::de::DeserializeOwned;
use sha2::{Digest as _, Sha256};
use tenure_protocol::TaskId;
use tenure_state::bounds::MAX_KEY;
use tenure_state::{StepKind, StepRecord};

use self::inputs::ChildInputs;
pub use self::outcomes::ChildError;
pub(super) use self::outcomes::ChildOutcomeReader;
use self::stored::StoredChildren;
pub(super) use self::stored::only_output;
use self::upload::ChildUpload;
use super::active_step::{ActiveStep, undo_task};
use super::hashed;
use super::started::Started;
use crate::canonical::{Sorted, has_hash_order};
use crate::client::ClientInternals as _;
use crate::handler::journal::StepCx;
use crate::handler::task::TaskHandler;
use crate::handler::task_cx::TaskCx;
use crate::handler::task_error::TaskError;
use crate::tasks::submit::{Decode, Submit, from_json};

/// A builder for a set of child tasks. Await it to submit the children and get their outcomes. Created by
/// [`TaskCx::map`] and [`TaskCx::map_raw`].
///
/// ```no_run
/// # use tenure::prelude::*;
/// # #[task] async fn pack(item: String) -> Result<u32, TaskError> { Ok(item.len() as u32) }
/// # #[task] async fn unpack(order: String) -> Result<(), TaskError> { drop(order); Ok(()) }
/// # async fn example(cx: &TaskCx, items: Vec<String>) -> Result<(), TaskError> {
/// let outcomes = cx
///     .map::<pack>("pack", items)
///     .options(|child| child.retries(10).limit("warehouse"))
///     .undo::<unpack>(cx.once_key_of("pack"))
///     .await?;
/// let parcels = outcomes.into_iter().collect::<Result<Vec<u32>, _>>()?; // fails if a child has failed
/// # Ok(()) }
/// ```
#[must_use = "children are submitted when this is awaited"]
pub struct Children<'a, T> {
    cx: &'a TaskCx,
    name: String,
    upload: ChildUpload<'a, T>,
    decode: Decode<T>,
    /// Returns true if an output contains a `HashMap` or a `HashSet`, whose order differs in each attempt.
    is_reordered: fn(&[u8]) -> bool,
}

/// A builder for one child task. Await it to submit the child and get its output. Created by [`TaskCx::call`] and
/// [`TaskCx::call_raw`].
///
/// ```no_run
/// # use tenure::prelude::*;
/// # async fn example(cx: &TaskCx) -> Result<(), TaskError> {
/// let model = cx.call_raw("training", "train", r#"{"epochs": 3}"#).options(|child| child.gpus(1)).await?;
/// # Ok(()) }
/// ```
#[must_use = "a child is submitted when this is awaited"]
pub struct Child<'a, T>(Children<'a, T>);

impl TaskCx {
    /// Prepares one child task for each input, up to 100,000. Together, the children form a single [step](Self::step).
    /// When all of them have finished, the step returns their outcomes in the order of the inputs. While it waits, this
    /// task is suspended and occupies no slot, as in a [sleep](Self::sleep). If this task finishes before its children,
    /// they are cancelled.
    ///
    /// ```no_run
    /// # use tenure::prelude::*;
    /// # #[task] async fn count_words(page: String) -> Result<u64, TaskError> { Ok(page.len() as u64) }
    /// #[task]
    /// async fn count_all(cx: &TaskCx, pages: Vec<String>) -> Result<u64, TaskError> {
    ///     let mut sum = 0;
    ///     for outcome in cx.map::<count_words>("count", pages).await? {
    ///         match outcome {
    ///             Ok(words) => sum += words,
    ///             Err(error) => cx.log(error.to_string()),
    ///         }
    ///     }
    ///     Ok(sum)
    /// }
    /// ```
    ///
    /// Every attempt must pass the same inputs, or the task pauses. Derive them from the task's input or from the
    /// values of earlier steps. The order of the inputs may differ between attempts, because each input is matched with
    /// the outcome of its own child. The order of a map or a `HashSet` inside an input may differ, too.
    ///
    /// The [idempotency key](Self::once_key) of a child depends on its position and on its input as JSON. Tenure makes
    /// both deterministic for a `HashMap`, a `HashSet` and iterators over them. If you collect such a collection into a
    /// list or box its iterator, sort it first.
    ///
    /// # Errors
    ///
    /// Fails only if it is awaited in a spawned task instead of the handler. A child that finishes without a result
    /// does not make the step fail; its outcome is a [`ChildError`].
    pub fn map<H>(&self, name: impl Into<String>, inputs: impl IntoIterator<Item = H::Input>) -> Children<'_, H::Output>
    where
        H: TaskHandler<Input: Serialize, Output: DeserializeOwned>,
    {
        let inputs = inputs.into_iter();
        let needs_sorting = has_hash_order(&inputs);
        typed::<H>(self, name.into(), inputs.collect()).sorted_if(needs_sorting)
    }

    /// Like [`Self::map`], but for tasks of any type, with raw bytes as their inputs and outputs. Two JSON inputs that
    /// differ only in the order of their keys count as the same input.
    pub fn map_raw(
        &self,
        name: impl Into<String>,
        kind: impl Into<String>,
        payloads: impl IntoIterator<Item = impl Into<Bytes>>,
    ) -> Children<'_, Bytes> {
        let payloads = payloads.into_iter();
        let needs_sorting = has_hash_order(&payloads);
        raw(self, name.into(), kind.into(), payloads.map(Into::into).collect()).sorted_if(needs_sorting)
    }

    /// Prepares a single child task, as a step that returns the child's output. The rules of [`Self::map`] apply,
    /// except that a changed input does not pause the task: if a later attempt passes a different input, it receives
    /// the output of the original child, and a warning is written to its log.
    ///
    /// ```no_run
    /// # use tenure::prelude::*;
    /// # #[task] async fn quote(item: String) -> Result<u64, TaskError> { Ok(item.len() as u64) }
    /// # async fn example(cx: &TaskCx) -> Result<(), TaskError> {
    /// let cents = cx.call::<quote>("quote", "lamp".into()).await?;
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    ///
    /// A fatal error if the child finishes without a result. The handler may catch this error.
    pub fn call<H>(&self, name: impl Into<String>, input: H::Input) -> Child<'_, H::Output>
    where
        H: TaskHandler<Input: Serialize, Output: DeserializeOwned>,
    {
        Child(typed::<H>(self, name.into(), vec![input]))
    }

    /// Like [`Self::call`], but for a task of any type, with raw bytes as its input and output.
    pub fn call_raw(
        &self,
        name: impl Into<String>,
        kind: impl Into<String>,
        payload: impl Into<Bytes>,
    ) -> Child<'_, Bytes> {
        Child(raw(self, name.into(), kind.into(), vec![payload.into()]))
    }
}

impl<'a, T: Send + 'a> Children<'a, T> {
    /// Sets the options of each child, such as its retries, limits or resources. A child cannot have an
    /// [idempotency key](Submit::key) or [dependencies](Submit::after).
    pub fn options(mut self, change: impl FnMut(Submit<T>) -> Submit<T> + Send + 'a) -> Self {
        self.upload.tasks = Box::new(self.upload.tasks.map(change));
        self
    }

    /// Sets an undo task that compensates for the work of all of these children, as in
    /// [`Step::undo`](super::Step::undo). It runs after the children have stopped. A child undoes its own steps only if
    /// it finishes without a result, so a child that succeeded does not undo its own work.
    pub fn undo<H: TaskHandler<Input: Serialize>>(mut self, input: H::Input) -> Self {
        self.upload.undo = Some(undo_task::<H>(&input));
        self
    }

    /// Like [`Self::undo`], but for an undo task of any type, with options.
    pub fn undo_with<U>(mut self, task: Submit<U>) -> Self {
        self.upload.undo = Some(task.into_definition());
        self
    }

    /// Sets whether the children are sorted before they are submitted. That is needed if the inputs come from a hash
    /// collection.
    fn sorted_if(mut self, needs_sorting: bool) -> Self {
        self.upload.needs_sorting = needs_sorting;
        self
    }

    fn open(&self) -> Result<ActiveStep<'a>, TaskError> {
        ActiveStep::open(self.cx, self.name.clone(), StepKind::Children)
    }

    /// Submits the children that are missing. Returns the step, and the reader of their outcomes.
    async fn submit(self, active: &ActiveStep<'_>) -> (StepRecord, ChildOutcomeReader<T>) {
        let Self { mut upload, decode, is_reordered, .. } = self;
        // `known` is the record that an earlier attempt has stored for this step, if there is one.
        let known = active.claim_record().await;
        let record = upload.complete(active, known).await;
        // An error here halts the handler, and is not returned to it.
        let inputs = active.value_or_halt(upload.into_inputs()).await;
        (record, ChildOutcomeReader { inputs, decode, is_reordered })
    }
}

impl<'a, T: Send + 'a> IntoFuture for Children<'a, T> {
    type Output = Result<Vec<Result<T, ChildError>>, TaskError>;
    type IntoFuture = BoxFuture<'a, Result<Vec<Result<T, ChildError>>, TaskError>>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(async move {
            let active = self.open()?;
            let outcomes = async {
                let (record, reader) = self.submit(&active).await;
                reader.all(&active, record).await
            };
            Ok(active.run(outcomes.boxed()).await)
        })
    }
}

impl<'a, T: Send + 'a> Child<'a, T> {
    /// Sets the options of the child. See [`Children::options`].
    pub fn options(self, change: impl FnMut(Submit<T>) -> Submit<T> + Send + 'a) -> Self {
        Self(self.0.options(change))
    }

    /// Sets the task that undoes the work of the child. See [`Children::undo`].
    pub fn undo<H: TaskHandler<Input: Serialize>>(self, input: H::Input) -> Self {
        Self(self.0.undo::<H>(input))
    }

    /// Like [`Self::undo`], but for an undo task of any type, with options.
    pub fn undo_with<U>(self, task: Submit<U>) -> Self {
        Self(self.0.undo_with(task))
    }

    /// Submits the child as an independent task, and returns its id. Unlike a child that is [started](Self::start), it
    /// keeps running when this task finishes, restarts or is cancelled, and its failure makes it a dead task.
    ///
    /// ```no_run
    /// # use tenure::prelude::*;
    /// # async fn example(cx: &TaskCx) -> Result<(), TaskError> {
    /// let survey = cx.call_raw("survey", "send-survey", "7").detach().await?;
    /// cx.log(format!("{survey} sends the survey"));
    /// # Ok(()) }
    /// ```
    ///
    /// The submission is a [step](TaskCx::step), and the task's idempotency key is derived from the key of that step.
    ///
    /// # Errors
    ///
    /// A fatal error if the task is invalid.
    pub fn detach(self) -> BoxFuture<'a, Result<TaskId, TaskError>> {
        let Children { cx, name, upload: ChildUpload { mut tasks, undo, .. }, .. } = self.0;
        let task = tasks.next().expect("a call has one child").into_definition();
        let submit = move |step: &'a StepCx| async move {
            let mut task = task?;
            task.spec.once_key.get_or_insert_with(|| key_of_detached(&task.spec.kind, step.once_key()));
            // `record` submits task definitions, and returns their ids.
            let submitted = cx.client().record(vec![task]).await?;
            let first = submitted.first().ok_or_else(|| TaskError::retry("the cluster has recorded no task"))?;
            Ok::<_, TaskError>(first.task)
        };
        cx.step(name, submit).undone_by(undo).into_future()
    }

    /// Submits the child without waiting for it. The child is cancelled if this task finishes or restarts first. Use
    /// [`Self::detach`] for a child that must outlive this task.
    ///
    /// # Errors
    ///
    /// Fails only if it is awaited in a spawned task instead of the handler.
    pub fn start(self) -> BoxFuture<'a, Result<Started<'a, T>, TaskError>> {
        Box::pin(async move {
            let active = ActiveStep::open_start(self.0.cx, self.0.name.clone(), StepKind::Children)?;
            let (record, reader) = active.run(self.0.submit(&active).boxed()).await;
            Ok(Started::child(active.cx, record, reader))
        })
    }
}

impl<'a, T: Send + 'a> IntoFuture for Child<'a, T> {
    type Output = Result<T, TaskError>;
    type IntoFuture = BoxFuture<'a, Result<T, TaskError>>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(async move {
            let active = self.0.open()?;
            let outcome = async {
                let (record, reader) = self.0.submit(&active).await;
                reader.only(&active, record).await
            };
            active.run(outcome.boxed()).await
        })
    }
}

/// Returns the key of a detached task. It begins with the task type, so that a token with a prefix may use it. A key
/// that would be too long is hashed, because each key contains the key of its parent, and so grows along a chain of
/// tasks that each detach the next.
fn key_of_detached(kind: &str, step_key: &str) -> String {
    let key = format!("{kind}/{step_key}");
    if key.len() <= MAX_KEY {
        return key;
    }
    Sha256::digest(step_key).iter().fold(format!("{kind}/"), |key, byte| format!("{key}{byte:02x}"))
}

/// Prepares children of the handler `H`, whose inputs and outputs are JSON.
fn typed<H>(cx: &TaskCx, name: String, inputs: Vec<H::Input>) -> Children<'_, H::Output>
where
    H: TaskHandler<Input: Serialize, Output: DeserializeOwned>,
{
    let tasks = inputs.into_iter().map(move |input| Submit::typed::<H>(cx.client().clone(), &Sorted(input)));
    let upload = ChildUpload::new(tasks, ChildInputs::new(fingerprint::of::<H::Input>));
    Children { cx, name, upload, decode: from_json, is_reordered: hashed::fills_hash_collection::<H::Output> }
}

/// Prepares children of the task type `kind`, whose inputs and outputs are raw bytes.
fn raw(cx: &TaskCx, name: String, kind: String, payloads: Vec<Bytes>) -> Children<'_, Bytes> {
    let tasks = payloads.into_iter().map(move |payload| cx.client().submit_raw(kind.as_str(), payload));
    let upload = ChildUpload::new(tasks, ChildInputs::new(fingerprint::of::<serde_json::Value>));
    Children { cx, name, upload, decode: Ok, is_reordered: |_| false }
}

/// Returns, for each stored child, the position of its input among this attempt's inputs. Pauses the task if a child
/// matches no input.
async fn call_indexes(active: &ActiveStep<'_>, inputs: &ChildInputs, stored: &StoredChildren) -> Vec<usize> {
    match inputs.call_indexes_of(&stored.inputs) {
        Ok(call_indexes) => call_indexes,
        Err(child) => other_children(active, &format!("a child that the code no longer gives: {child}")).await,
    }
}

/// Pauses the task, because this attempt gives the step other children than an earlier one did.
fn other_children<T>(active: &ActiveStep<'_>, difference: &str) -> Pending<T> {
    let remedy = "give it the same inputs in each attempt, and submit any further children in a step with another name";
    active.pause(&format!("the step has begun with {difference}; {remedy}"))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn a_chain_of_detached_tasks_has_distinct_keys_that_fit() {
        let next = |key: &String| Some(key_of_detached("report", &format!("{key}/next-run")));
        let keys = Vec::from_iter(std::iter::successors(Some("daily".to_owned()), next).take(500));
        assert_eq!(keys[1], "report/daily/next-run");
        assert!(keys.iter().all(|key| key.len() <= MAX_KEY));
        assert_eq!(BTreeSet::from_iter(&keys).len(), keys.len());
    }
}
