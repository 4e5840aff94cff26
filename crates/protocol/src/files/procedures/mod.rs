//! The procedures that manage the files of tasks on a node. Each piece of work, such as a sweep of the disk or the
//! transfer of one file, runs one procedure: a short sequence of requests, with the decisions between them. A file's
//! *second location*, or *partner*, is the other node or the output store that has a copy of it.
//!
//! A procedure performs no I/O. For example, `LogExpiry` first returns `Next::Ask` with a request to list the old logs.
//! The driver lists them, and `resume` gets the response. It then asks for the records of their tasks, and so on, until
//! it returns `Next::End`. Each call gets a `StepContext`, with the time and what the node knows about the cluster.
//!
//! | procedure | decision |
//! |---|---|
//! | [`NewFiles`] | when the outcome of an attempt may be reported |
//! | `PartnerTransfer`, `PartnerSearch` | where a file gets its second location |
//! | [`FileConfirmation`] | which files this node keeps for others |
//! | [`Repair`] | which files are copied again |
//! | [`FileHandOver`], [`LastProbe`] | what a leaving node gives to others |
//! | [`DiskSweep`], `FileCheck` | which files are needed, may be evicted, or are deleted |
//! | [`StoreSweep`], [`LogExpiry`], [`ErasureCheck`] | which objects, logs and erased files are deleted |
//! | [`LossSearch`] | which outputs are lost |

mod disk_sweep;
mod erasure_check;
mod extra_copies;
mod file_check;
mod file_confirmation;
mod file_hand_over;
mod log_expiry;
mod loss_search;
mod new_files;
mod partner_search;
mod partner_transfer;
mod repair;
mod store_sweep;

use std::collections::VecDeque;
use std::time::Duration;

pub(super) use self::disk_sweep::DiskSweep;
pub(super) use self::erasure_check::{ErasureCheck, KnownErasures};
pub(super) use self::file_check::Occasion;
pub(super) use self::file_confirmation::{FileConfirmation, admit};
use self::file_hand_over::FileHandOver;
pub(super) use self::file_hand_over::LastProbe;
pub(super) use self::log_expiry::LogExpiry;
pub use self::loss_search::LostOutputs;
pub(super) use self::loss_search::{LossSearch, LossSuspects};
pub(super) use self::new_files::NewFiles;
pub(super) use self::partner_transfer::TransferOrder;
pub(super) use self::repair::Repair;
pub(super) use self::store_sweep::StoreSweep;
use super::step_context::StepContext;
use super::{MaintenancePass, Request, Response};

/// A sequence of steps, each of which ends with the next thing to wait for. It is like an `async` function whose state
/// machine is written by hand. Its steps are unrelated to the steps of a workflow.
pub(super) trait Procedure: Send + 'static {
    /// Takes the first step, or the first one after a sleep.
    fn begin(&mut self, cx: &mut StepContext<'_>) -> Next;

    /// Takes the step that follows a response.
    fn resume(&mut self, response: Response, cx: &mut StepContext<'_>) -> Next;
}

/// The thing that a procedure waits for after a step.
pub(super) enum Next {
    /// Resumes with the response to this request.
    Ask(Request),
    /// Resumes immediately with this response.
    Resume(Response),
    /// Resumes when all of these transfers have ended, with the last failure among them.
    Transfer(Vec<TransferOrder>),
    /// Resumes with the result of another procedure.
    Call(Box<dyn Procedure>),
    /// Does the same, but abandons that procedure after this time and resumes with a failure.
    CallWithin(Duration, Box<dyn Procedure>),
    /// Begins again after this time.
    Sleep(Duration),
    /// Ends with this result.
    End(Response),
}

impl Next {
    const DONE: Self = Self::End(Response::Done);

    fn call(procedure: impl Procedure) -> Self {
        Self::Call(Box::new(procedure))
    }

    fn fail(reason: impl Into<String>) -> Self {
        Self::End(Response::Failed(reason.into()))
    }

    /// Ends the procedure with the failure of its last request. Procedures call this for every response that they do
    /// not handle, so a successful response here is a bug.
    fn give_up(response: Response) -> Self {
        assert!(!response.is_success(), "{response:?} does not fit its request");
        Self::End(response)
    }
}

/// Returns the procedure for a maintenance pass that another node has requested.
///
/// That node waits for the result. So the `ordered` procedures leave no work for later, and an `urgent` sweep makes no
/// pauses.
pub(super) fn for_pass(pass: MaintenancePass, cx: &mut StepContext<'_>) -> Box<dyn Procedure> {
    match pass {
        MaintenancePass::Repair => Box::new(Repair::ordered()),
        MaintenancePass::HandOver => Box::new(FileHandOver::default()),
        MaintenancePass::Erase => {
            // Delete this node's files of the erased tasks, and wait until the archive has erased them, too. The master
            // also sweeps the output store.
            let mut steps = vec![Next::call(ErasureCheck::ordered()), Next::Ask(Request::AwaitArchiveErasure)];
            steps.extend(cx.environment.is_master().then(|| Next::call(StoreSweep::urgent(cx))));
            Box::new(Sequence(steps.into()))
        }
    }
}

/// Returns the procedure that sweeps the disk, the logs and the store once.
pub(super) fn sweep_all(cx: &mut StepContext<'_>) -> impl Procedure + use<> {
    let sweep = DiskSweep::new(Occasion::Urgent);
    Sequence([Next::call(sweep), Next::call(LogExpiry::default()), Next::call(StoreSweep::urgent(cx))].into())
}

/// Steps that are taken in order, until one fails.
struct Sequence(VecDeque<Next>);

impl Procedure for Sequence {
    fn begin(&mut self, _: &mut StepContext<'_>) -> Next {
        self.0.pop_front().unwrap_or(Next::DONE)
    }

    fn resume(&mut self, response: Response, cx: &mut StepContext<'_>) -> Next {
        if response.is_success() { self.begin(cx) } else { Next::End(response) }
    }
}

/// Removes and returns the first `count` elements, or all if there are fewer.
fn take_front<T>(queue: &mut VecDeque<T>, count: usize) -> Vec<T> {
    queue.drain(..count.min(queue.len())).collect()
}

const NO_VOTER: &str = "no other voter is available";

/// Number of files whose records are read together.
const PAGE: usize = 500;

/// The pause that a periodic sweep adds for each file that it checks and does not delete. So the files of a retained
/// job cause few reads at the master, while the files of a removed job are deleted quickly.
const PAUSE_PER_KEPT: Duration = Duration::from_millis(10);
