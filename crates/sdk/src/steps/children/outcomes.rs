//! The outcomes of children that have ended.
//!
//! When a step such as `map` or `call` has ended, each attempt reads its children from the cluster, matches them with
//! the inputs that the handler has given, and decodes their results.
//!
//! An `ActiveStep` is the step that the handler is awaiting. If a result cannot be read, its methods `pause` and
//! `pause_at_unreadable` pause the task, and return a future that never completes. Its method `value_or_halt` similarly
//! halts the handler if a request to the cluster has failed. That is why such errors are missing from the return types
//! here.

use std::fmt;

use tenure_protocol::TaskId;
use tenure_state::{StepRecord, TaskView};

use super::call_indexes;
use super::inputs::ChildInputs;
use super::stored::{self, StoredChildren};
use crate::error::{Error, TaskEnd};
use crate::handler::conversions::wrappable;
use crate::handler::task_error::TaskError;
use crate::steps::active_step::{ActiveStep, quoted};
use crate::steps::order;
use crate::tasks::output_reader::commands::Commands;
use crate::tasks::submit::{Decode, outcome};

/// The outcome of a child task that finished without a result.
///
/// If a handler returns this error, the failure is [permanent](TaskError::fatal), because every attempt sees the same
/// outcomes. Like [`TaskError`], this type does not implement `Error`, because `?` would then convert it into a
/// retryable failure.
///
/// ```no_run
/// # use tenure::prelude::*;
/// # async fn example(cx: &TaskCx) -> Result<(), TaskError> {
/// for outcome in cx.map_raw("mails", "mail", ["ada", "bob"]).await? {
///     match outcome {
///         Err(error) if matches!(error.end, TaskEnd::Cancelled(_)) => println!("{} is not needed", error.task),
///         other => println!("{} bytes", other?.len()),
///     }
/// }
/// # Ok(()) }
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ChildError {
    /// The id of the child.
    pub task: TaskId,
    /// The reason why the child has no result.
    pub end: TaskEnd,
    step: String,
}

impl fmt::Display for ChildError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "the child {} {}", self.task, self.end)
    }
}

impl From<ChildError> for TaskError {
    fn from(error: ChildError) -> Self {
        Self::stored(&error.step, error.to_string())
    }
}

wrappable!(ChildError);

/// The reader of the outcomes of one step's children.
pub(in crate::steps) struct ChildOutcomeReader<T> {
    pub(super) inputs: ChildInputs,
    pub(super) decode: Decode<T>,
    /// Returns true if an output contains a hash collection, whose order differs in each attempt.
    pub(super) is_reordered: fn(&[u8]) -> bool,
}

impl<T: Send> ChildOutcomeReader<T> {
    /// Waits for all children, and returns their outcomes in the order of the inputs.
    pub(super) async fn all(&self, active: &ActiveStep<'_>, record: StepRecord) -> Vec<Result<T, ChildError>> {
        let stored = stored_children(active, active.wait_for_outcome(record).await).await;
        // For each stored child, the position of its input among the inputs of this attempt.
        let call_indexes = call_indexes(active, &self.inputs, &stored).await;
        let outcomes = self.read(active, stored.tasks).await;
        let mut indexed: Vec<_> = call_indexes.into_iter().zip(outcomes).collect();
        indexed.sort_unstable_by_key(|(call_index, _)| *call_index);
        indexed.into_iter().map(|(_, outcome)| outcome).collect()
    }

    /// Waits for the only child of a `call`, and returns its outcome. The name of the step identifies the child, so its
    /// input may differ between attempts, for example if it contains the current time.
    pub(in crate::steps) async fn only(&self, active: &ActiveStep<'_>, record: StepRecord) -> Result<T, TaskError> {
        let mut record = active.wait_for_outcome(record).await;
        // The step's record may embed the child in two fields, which saves a request. `only_child` is used only if
        // `small_children` is empty, because `small_children` always has the child's input.
        let stored = match record.only_child.take().filter(|_| record.small_children.is_empty()) {
            Some(member) => StoredChildren::only(*member),
            None => stored_children(active, record).await,
        };
        // `call_indexes_of` fails with a description of the stored child if it matches no input of this attempt.
        if let Err(child) = self.inputs.call_indexes_of(&stored.inputs) {
            let name = quoted(&active.name);
            active.cx.log(format!(
                "the step {name} returns the outcome of {child}, although the code now gives another child"
            ));
        }
        self.read(active, stored.tasks).await.pop().expect("the step has one child").map_err(TaskError::from)
    }

    /// Returns the outcomes of these children, in their order.
    async fn read(&self, active: &ActiveStep<'_>, children: Vec<TaskView>) -> Vec<Result<T, ChildError>> {
        let Self { decode, is_reordered, .. } = *self;
        let (mut outcomes, mut commands) = (Vec::new(), Commands::new(active.cx.client()));
        for mut child in children {
            let task = child.id;
            // If the child has run a command whose output is in files, this loads them into its result.
            if let Err(error) = commands.complete(&mut child).await {
                let remedy = format!("start the node that has it, or use {}", active.rerun_advice());
                return active
                    .pause(&format!("the output of the child {task} cannot be read: {error}; {remedy}"))
                    .await;
            }
            let decoded = outcome(child.state)
                .inspect(|output| order::warn_if_reordered(active, || is_reordered(output)))
                .and_then(decode);
            let ended = match decoded {
                Ok(output) => Ok(output),
                Err(Error::Task(end)) => Err(ChildError { task, end, step: active.name.clone() }),
                Err(error) => active.pause_at_unreadable(&format!("the result of the child {task}"), &error).await,
            };
            outcomes.push(ended);
        }
        outcomes
    }
}

/// Returns the children of a step that has ended. They are read from the cluster unless the record includes them.
async fn stored_children(active: &ActiveStep<'_>, record: StepRecord) -> StoredChildren {
    let Some(job) = &record.children else {
        return active.pause_at_unreadable("the stored step", &"it has no children").await;
    };
    if record.small_children.len() as u64 == job.total {
        return StoredChildren::of(record.small_children);
    }
    let members = active.value_or_halt(stored::read(active.cx.client(), job, job.total).await).await;
    // This caches the children for later attempts on this worker.
    active.cx.journal().keep_children(&record, &members);
    StoredChildren::of(members)
}
