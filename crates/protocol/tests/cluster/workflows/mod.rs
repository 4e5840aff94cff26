//! Workflows in the simulated processes. Only runs with [`Options::workflows`] have them.
//!
//! Nodes run `handlers` that follow `programs`, and every process has `callers` that submit, signal, cancel and replay.
//! A second implementation (`model`) follows the log, and `laws` compares the state with it. `bare` checks the same
//! laws in scripts without nodes.
//!
//! Only scripts have the runs of a schedule, a restore, unread signals, new inputs and reopened steps, and the replay
//! of an undo task. Waits until a date and full clusters have tests on one state.

mod bare;
mod callers;
mod handlers;
mod laws;
mod model;
mod programs;

use std::collections::BTreeMap;
use std::time::Duration;

use tenure_protocol::Fence;
use tenure_protocol::client::{CallError, CallWork};
use tenure_state::{Answer, Refused};

pub use self::bare::BareWorkflows;
use self::handlers::Handler;
pub use self::laws::Laws;
pub use self::programs::{KIND, program_header, undo_of_step};
use crate::checks::check::Verdict;
use crate::options::{MS, Options, SECOND};
use crate::world::{Happening, World};

/// The handlers and the callers of all processes.
#[derive(Default)]
pub struct Workflows {
    handlers: BTreeMap<Fence, Handler>,
    /// The calls without an answer, by number.
    requests: BTreeMap<u64, Request>,
}

/// An event of the application in one process.
pub enum ToWorkflows {
    /// The process draws its next call.
    Tick,
    /// The code of a step returns.
    Returns(Fence),
    /// A request is sent late, or again. The handler with the fence waits for the answer.
    Request(Option<Fence>, Box<CallWork>),
}

struct Request {
    at: usize,
    /// The handler that waits for the answer. Without one, only the laws check it.
    fence: Option<Fence>,
    work: CallWork,
}

impl Options {
    /// Draws the settings of `seed` with workflows. All builds have them, and other loads are small.
    pub fn draw_with_workflows(seed: u64) -> Self {
        Self {
            // A pause makes a run a minute longer.
            workflows: Some(if seed.is_multiple_of(3) { 30 } else { 0 }),
            has_archive: seed % 4 == 1,
            faults: 30 * SECOND,
            end: 65 * SECOND,
            ..Self::draw_with_small_loads(seed)
        }
    }
}

impl Workflows {
    /// Drops the handlers and calls of a process that has crashed.
    pub fn forget(&mut self, at: usize) {
        self.handlers.retain(|_, handler| handler.at != at);
        self.requests.retain(|_, request| request.at != at);
    }
}

impl World {
    /// Schedules the next random call of a process, if the run has workflows and the faults have not ended.
    pub fn plan_workflows(&mut self, at: usize) {
        if self.options.workflows.is_some() && self.is_stormy() {
            let wait = self.dice.between(MS, 500 * MS);
            self.workflows_after(wait, at, ToWorkflows::Tick);
        }
    }

    /// Handles an event of a running process.
    pub fn step_workflows(&mut self, at: usize, what: ToWorkflows) {
        match what {
            ToWorkflows::Tick => {
                self.plan_workflows(at);
                self.draw_workflow_call(at);
            }
            ToWorkflows::Returns(fence) => self.end_code(fence),
            ToWorkflows::Request(fence, work) => self.call_for_workflow(at, fence, *work),
        }
    }

    /// Takes the end of a call, and returns true, if a handler or a caller of workflows has made it.
    pub fn complete_for_workflows(&mut self, call: u64, result: &Result<Answer, CallError>) -> bool {
        let Some(Request { at, fence, work }) = self.workflows.requests.remove(&call) else { return false };
        let Some(fence) = fence.filter(|fence| self.running_handler(*fence).is_some()) else { return true };
        match result {
            Err(_) | Ok(Answer::Refused(Refused::Busy)) => {
                self.workflows_after(RETRY_PAUSE, at, ToWorkflows::Request(Some(fence), Box::new(work)));
            }
            Ok(answer) => self.answer_handler(fence, answer),
        }
        true
    }

    /// Checks that all workflows end, and that their records and the jobs of their steps expire (I11).
    pub fn workflows_leave_nothing(&mut self) -> Verdict {
        let until = self.time + 240 * SECOND;
        while let Some(left) = self.leftover_of_workflows() {
            if self.time > until {
                return Err(format!("I11 the workflows have left {left}"));
            }
            self.run_until(self.time + SECOND)?;
        }
        Ok(())
    }

    fn leftover_of_workflows(&self) -> Option<String> {
        self.check.oracle.workflows.as_ref()?.leftover(&self.check.oracle.state)
    }

    /// Makes a call. Some have a short timeout, so that they are repeated although they were executed.
    fn call_for_workflow(&mut self, at: usize, fence: Option<Fence>, work: CallWork) {
        let (call, timeout_ms) = (self.history.number(), if self.is_unlucky(100) { 20 } else { 5_000 });
        self.workflows.requests.insert(call, Request { at, fence, work: work.clone() });
        self.call(at, call, work, Duration::from_millis(timeout_ms));
    }

    fn workflows_after(&mut self, wait: u64, at: usize, what: ToWorkflows) {
        self.queue.add(self.time + wait, Happening::Workflows { at, run: self.hosts[at].run, what });
    }

    /// Returns true with this chance in a thousand, but never in a script or after the faults.
    fn is_unlucky(&mut self, permille: u64) -> bool {
        self.is_stormy() && self.dice.happens(permille)
    }

    fn is_stormy(&self) -> bool {
        !self.is_calm && !self.is_idle
    }

    fn laws(&self) -> &Laws {
        self.check.oracle.workflows.as_ref().expect("a run with workflows has their laws")
    }
}

/// The pause before a request without an answer is sent again.
const RETRY_PAUSE: u64 = 50 * MS;
