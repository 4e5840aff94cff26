//! Erasures: a node follows the cluster's list of erased tasks, and deletes their outputs, logs and history.
//!
//! When an operator erases a task, the replicated state adds it to this list, but its files are still on the nodes. So
//! each node runs an `ErasureCheck`, which reads the new part of the list page by page, and then has the files deleted.
//! The check is a `Procedure`, which performs no I/O: `begin` returns a request in `Next::Ask`, the driver carries it
//! out, and `resume` gets the response and returns the next request.
//!
//! A *routine* check runs periodically, with a stale read. An *ordered* check runs at the request of a node, and must
//! cover all erasures so far, so it reads linearizably.

use super::{Next, Procedure, StepContext};
use crate::TaskId;
use crate::client::Consistency;
use crate::effects::Part;
use crate::erasure::TaskSet;
use crate::files::{Request, Response};
use crate::mutants::{self, Bug};

/// The part of the list that this process has read. The list consists of ranges of task ids, and only grows.
#[derive(Default)]
pub(in crate::files) struct KnownErasures {
    tasks: TaskSet,
    /// The number of ranges that any check has read into `tasks`.
    read: u64,
    /// The number of ranges whose outputs and task logs were deleted. It lags behind `read` until a deletion succeeds.
    applied: u64,
    /// True if this node has had the replicated log, or any output, task log or history. Other nodes have nothing to
    /// erase, so their routine checks do not read the list.
    may_hold_data: bool,
}

impl KnownErasures {
    pub(in crate::files) fn contains(&self, task: TaskId) -> bool {
        self.tasks.contains(task) && !mutants::is_on(Bug::TakesErasedFiles)
    }
}

/// Reads the rest of the list, and deletes the data of the erased tasks.
pub(in crate::files) struct ErasureCheck {
    consistency: Consistency,
    /// The value of `KnownErasures::read` when this check sent its latest request. It is the offset of the requested
    /// page, or the number of ranges that `Erase` covers. It is kept here because a concurrent check may advance `read`
    /// before the response arrives.
    position: u64,
}

impl ErasureCheck {
    pub(in crate::files) fn routine() -> Self {
        Self { consistency: Consistency::Stale, position: 0 }
    }

    /// Returns a check that covers all tasks that were erased before it has begun.
    pub(super) fn ordered() -> Self {
        Self { consistency: Consistency::Linearizable, position: 0 }
    }

    fn is_ordered(&self) -> bool {
        self.consistency == Consistency::Linearizable
    }

    fn read_next_page(&mut self, cx: &StepContext<'_>) -> Next {
        self.position = cx.erasures.read;
        Next::Ask(Request::ReadErasures { after: self.position, consistency: self.consistency })
    }
}

impl Procedure for ErasureCheck {
    fn begin(&mut self, cx: &mut StepContext<'_>) -> Next {
        // `Part::Outside` is the role of a node that does not store the replicated log.
        cx.erasures.may_hold_data |= cx.environment.part() != Part::Outside;
        if self.is_ordered() || cx.erasures.may_hold_data {
            self.read_next_page(cx)
        } else {
            Next::Ask(Request::HasAnyData)
        }
    }

    fn resume(&mut self, response: Response, cx: &mut StepContext<'_>) -> Next {
        match response {
            // These two are the responses to `HasAnyData`.
            Response::Answer(false) => Next::DONE,
            Response::Answer(true) => {
                cx.erasures.may_hold_data = true;
                self.read_next_page(cx)
            }
            Response::Erasures(page) if !page.ranges.is_empty() => {
                cx.erasures.read = cx.erasures.read.max(self.position + page.ranges.len() as u64);
                page.ranges.into_iter().for_each(|(first, last)| cx.erasures.tasks.insert(first, last));
                self.read_next_page(cx)
            }
            // An empty page marks the end of the list.
            Response::Erasures(end) => {
                self.position = cx.erasures.read;
                // A routine check deletes files only if the list has new ranges. An ordered check does so whenever the
                // list is not empty, so that repeating an erasure also deletes a task log that was still open the first
                // time.
                let skipped_ranges = if self.is_ordered() { 0 } else { cx.erasures.applied };
                let includes_files = self.position > skipped_ranges;
                if includes_files {
                    // The ledger lists the files that this node must keep and copy, so the erased files leave it.
                    let erased = cx.ledger.ids().into_iter().filter(|id| cx.erasures.tasks.contains(id.task()));
                    erased.for_each(|id| cx.ledger.forget(id));
                }
                // The request is sent even without new ranges, because it also passes the cluster time to the task
                // history. A former voter has no other source for that time.
                Next::Ask(Request::Erase { tasks: cx.erasures.tasks.clone(), time: end.time, includes_files })
            }
            // The response to `Erase`.
            Response::Done => {
                cx.erasures.applied = cx.erasures.applied.max(self.position);
                Next::DONE
            }
            failure => Next::give_up(failure),
        }
    }
}
