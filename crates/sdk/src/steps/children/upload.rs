//! The upload of the children of a step, in parts. An attempt continues the upload of an earlier one.
//!
//! Suppose that a `map` has 50,000 inputs. They do not fit into one command of the log, so they are encoded and sent
//! part by part. If the worker dies in between, the next attempt sends only the children that the step lacks. This
//! upload is unrelated to the upload of files.
//!
//! The cluster keeps the children of a step as the members of a job. `complete` compares that job with this attempt's
//! inputs to find the missing children, and `send` submits them in the parts that `next_part` builds.
//!
//! Children are encoded lazily: `next_part` normally takes them straight from the iterator `tasks`. If they must be
//! compared or reordered first, all are encoded into the queue `unsent`, and `next_part` takes them from there.
//!
//! `active` is the step that is being run. `active.value_or_halt(result)` unwraps a result. After an error it never
//! returns, because the attempt ends there.

use std::collections::{HashSet, VecDeque};

use tenure_api::trace_context::Span;
use tenure_state::{JobTask, NewChildren, StepAction, StepRecord, TaskDefinition};

use super::inputs::ChildInputs;
use super::stored::{self, StoredChildren};
use super::{call_indexes, other_children};
use crate::error::Error;
use crate::handler::task_cx::TaskCxInternals as _;
use crate::steps::active_step::{ActiveStep, is_finished};
use crate::tasks::jobs::member_of;
use crate::tasks::submission::traced;
use crate::tasks::submit::{PART, Submit};

/// The children of a step, while they are being submitted.
pub(super) struct ChildUpload<'a, T> {
    total: u64,
    /// The children that are not encoded yet.
    pub(super) tasks: Box<dyn Iterator<Item = Submit<T>> + Send + 'a>,
    /// The inputs of the children that are encoded.
    inputs: ChildInputs,
    /// The children that are encoded, but not sent.
    unsent: VecDeque<TaskDefinition>,
    /// True if the inputs come from a hash collection, so that each attempt gives them in another order. They are then
    /// sorted, because the idempotency key of a child includes its position.
    pub(super) needs_sorting: bool,
    /// The undo task of the step, or the error from building it, until the first part takes it.
    pub(super) undo: Option<Result<TaskDefinition, Error>>,
}

impl<'a, T> ChildUpload<'a, T> {
    pub(super) fn new(tasks: impl ExactSizeIterator<Item = Submit<T>> + Send + 'a, inputs: ChildInputs) -> Self {
        Self {
            total: tasks.len() as u64,
            tasks: Box::new(tasks),
            inputs,
            unsent: VecDeque::new(),
            needs_sorting: false,
            undo: None,
        }
    }

    /// Submits the children that the stored step lacks, and returns the step's record. `known` is the record that an
    /// earlier attempt has left, if there is one.
    pub(super) async fn complete(&mut self, active: &ActiveStep<'_>, known: Option<StepRecord>) -> StepRecord {
        // Without a record or a job, no earlier attempt has sent a part.
        let Some(record) = known else { return self.send(active, 0).await };
        let Some(job) = &record.children else { return self.send(active, 0).await };
        if job.total != self.total {
            let difference = format!("{} children, and the code now gives {}", job.total, self.total);
            // This pauses the task, because each attempt must give the step the same children.
            return other_children(active, &difference).await;
        }
        let sent = record.counts.map_or(0, |counts| counts.total());
        if is_finished(&record) || sent == job.total {
            return record;
        }

        // An earlier attempt has sent only some children, perhaps in another order. Send the inputs that match none of
        // them.
        let stored = StoredChildren::of(active.value_or_halt(stored::read(active.cx.client(), job, sent).await).await);
        let all = active.value_or_halt(self.encode_rest()).await;
        // `call_indexes` returns, for each stored child, the position of the input that it matches, so these inputs are
        // submitted already. It pauses the task if a stored child matches no input.
        let submitted: HashSet<usize> = call_indexes(active, &self.inputs, &stored).await.into_iter().collect();
        self.unsent = (0..).zip(all).filter(|(index, _)| !submitted.contains(index)).map(|(_, task)| task).collect();
        self.send(active, submitted.len() as u64).await
    }

    /// Returns the inputs of all children.
    pub(super) fn into_inputs(mut self) -> Result<ChildInputs, Error> {
        while self.encode_next().transpose()?.is_some() {}
        Ok(self.inputs)
    }

    /// Sends the remaining children in parts, and returns the step's record. The cluster already has `sent` children.
    async fn send(&mut self, active: &ActiveStep<'_>, mut sent: u64) -> StepRecord {
        // In a replay, `former_job` has the children that this step had in the replayed task. Sorting the new children,
        // or matching them with the former ones, requires that all of them are encoded first.
        let former_job = active.former_job.get();
        if self.needs_sorting || former_job.is_some() {
            let rest = active.value_or_halt(self.encode_rest()).await;
            self.unsent.extend(rest);
        }
        if self.needs_sorting {
            self.unsent.make_contiguous().sort_by(|one, other| one.spec.payload.cmp(&other.spec.payload));
        }
        // A new child inherits the result or the steps of a former child only at the same position. So `continuing`
        // moves each new child to the position of the former child with the same input, and fills the gaps with the
        // others. The first `sent` positions are taken already, so the former children there are left out.
        if let Some(job) = former_job {
            let members = active.value_or_halt(stored::read(active.cx.client(), job, job.total).await).await;
            let former = StoredChildren::of(members).inputs;
            let unsent = Vec::from(std::mem::take(&mut self.unsent));
            self.unsent = self.inputs.continuing(unsent, former.get(sent as usize..).unwrap_or_default()).into();
        }

        // Send the parts. Each response has the step's record, and the last one is returned.
        loop {
            let part = self.next_part(sent + 1, active.cx.span());
            let part = Box::new(active.value_or_halt(part).await);
            sent += part.tasks.len() as u64;
            let is_last = sent >= self.total || part.tasks.is_empty();
            let record = active.send(StepAction::Children { fence: active.cx.fence(), part }).await;
            if is_last {
                return record;
            }
        }
    }

    fn encode_rest(&mut self) -> Result<Vec<TaskDefinition>, Error> {
        std::iter::from_fn(|| self.encode_next()).collect()
    }

    /// Encodes the next child, and adds its input to `inputs`. Returns `None` after the last child.
    fn encode_next(&mut self) -> Option<Result<TaskDefinition, Error>> {
        Some(self.tasks.next()?.into_definition().inspect(|task| self.inputs.push(&task.spec)))
    }

    /// Returns the next part, whose children belong to the trace of their parent. `first` is the number of its first
    /// child, counted from 1. The first part also has the undo task.
    fn next_part(&mut self, first: u64, span: Option<&Span>) -> Result<NewChildren, Error> {
        let (mut part, mut bytes) = (NewChildren::new(self.total, first, Vec::new()), 0);
        part.undo = self.undo.take().transpose()?;
        while part.tasks.len() < PART
            && bytes < PART_BYTES
            && let Some(task) = self.unsent.pop_front().map(Ok).or_else(|| self.encode_next())
        {
            let task = traced_member(task?, span);
            bytes += task.size();
            part.tasks.push(task);
        }
        Ok(part)
    }
}

/// Converts a task into a member of a job, within the trace of `span` if there is one.
fn traced_member(task: TaskDefinition, span: Option<&Span>) -> JobTask {
    member_of(match span {
        Some(span) => traced(task, span),
        None => task,
    })
}

/// A part ends with the task that brings it to this size, in bytes. This size plus the largest task fits into one
/// command of the log.
const PART_BYTES: usize = 256 * 1024;
