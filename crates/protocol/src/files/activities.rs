//! The running activities of a node. An activity is a stack of [procedures](super::procedures), of which the top one
//! waits for one thing: a response, a time, or a group of transfers.
//!
//! For example, a sweep of the disk is an activity. Its procedure calls another one for each page of files, and
//! continues with that one's result, like a function call. A transfer of a file runs as an activity of its own.
//!
//! # Invariants
//!
//! * A waiting activity is stored under a number that is used only once. So a late response to an abandoned request
//!   finds no activity, and is ignored.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use super::procedures::{Next, Procedure};
use super::step_context::StepContext;
use super::timetable::Routine;
use super::transfer_queue::TransferQueue;
use super::{CallId, Effect, FileId, MaintenancePass, RequestId, Response};
use crate::Nanos;

/// The reason for which an activity runs. It decides what happens with the activity's result.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum FileActivity {
    /// Periodic work, which the timetable has started.
    Routine(Routine),
    /// A pass over all files that was ordered, for example the hand-over before a shutdown.
    Pass(MaintenancePass),
    /// A call that gets the result as its reply.
    Call(CallId),
    /// The copying of new files. Its call may get its reply earlier.
    NewFiles(CallId),
    /// The search, at the end of a shutdown, for a voter that stays in the cluster and can take this node's files.
    LastProbe,
    Transfer(FileId),
}

/// All running activities.
#[derive(Default)]
pub(super) struct FileActivities {
    /// The activities that can continue, each with its response. Without one, the top procedure begins.
    ready: VecDeque<(CallStack, Option<Response>)>,
    waiting: BTreeMap<RequestId, CallStack>,
    /// The waiting activities that wake up at a time.
    timers: BTreeSet<(Nanos, RequestId)>,
    transfers: TransferQueue,
    /// The number of the latest wait. Sleeps and waits for transfers get a `RequestId`, too, although they emit no
    /// request.
    last_wait_id: u64,
}

/// The procedures of one activity, the innermost last.
struct CallStack {
    activity: FileActivity,
    procedures: Vec<Box<dyn Procedure>>,
    /// The end of a sleep.
    wake_up: Option<Nanos>,
    /// The time limit of a called procedure, and the number of procedures below it.
    time_limit: Option<(Nanos, usize)>,
}

impl FileActivities {
    pub(super) fn start(&mut self, activity: FileActivity, procedure: impl Procedure) {
        self.start_boxed(activity, Box::new(procedure));
    }

    pub(super) fn start_boxed(&mut self, activity: FileActivity, procedure: Box<dyn Procedure>) {
        self.ready
            .push_back((CallStack { activity, procedures: vec![procedure], wake_up: None, time_limit: None }, None));
    }

    /// Gives a response to the activity that waits for it.
    pub(super) fn deliver(&mut self, wait: RequestId, response: Response) {
        if let Some(stack) = self.stop_waiting(wait) {
            self.ready.push_back((stack, Some(response)));
        }
    }

    /// Runs all activities until they wait. Returns those that have ended, with their results.
    pub(super) fn run(&mut self, cx: &mut StepContext<'_>) -> Vec<(FileActivity, Response)> {
        self.fire_timers(cx.now);
        let mut ended = Vec::new();
        while let Some((stack, response)) = self.ready.pop_front() {
            match self.advance(stack, response, cx) {
                // The activity that has ordered a group of transfers continues when the last of them has ended.
                Some((FileActivity::Transfer(id), response)) => {
                    if let Some((wait, response)) = self.transfers.finish(id, response) {
                        self.deliver(wait, response);
                    }
                }
                other => ended.extend(other),
            }
            while let Some(order) = self.transfers.start_next() {
                self.start_boxed(FileActivity::Transfer(order.file.id), order.into_procedure());
            }
        }
        ended
    }

    pub(super) fn next_deadline(&self) -> Nanos {
        self.timers.first().map_or(Nanos::NEVER, |(time, _)| *time)
    }

    pub(super) fn any(&self, condition: impl Fn(FileActivity) -> bool) -> bool {
        self.waiting.values().chain(self.ready.iter().map(|(stack, _)| stack)).any(|stack| condition(stack.activity))
    }

    pub(super) fn is_transferring(&self, id: FileId) -> bool {
        self.transfers.contains(id)
    }

    /// Runs one activity until it waits, or returns its result.
    fn advance(
        &mut self,
        mut stack: CallStack,
        mut response: Option<Response>,
        cx: &mut StepContext<'_>,
    ) -> Option<(FileActivity, Response)> {
        loop {
            let Some(procedure) = stack.procedures.last_mut() else {
                return Some((stack.activity, response.expect("the last procedure has ended with a response")));
            };
            let next = match response.take() {
                Some(response) => procedure.resume(response, cx),
                None => procedure.begin(cx),
            };
            match next {
                Next::Resume(immediate) => response = Some(immediate),
                Next::Ask(request) => {
                    response = request.trivial_response();
                    if response.is_none() {
                        cx.effects.push(Effect::Request(self.wait(stack), request));
                        return None;
                    }
                }
                Next::Transfer(orders) if orders.is_empty() => response = Some(Response::Done),
                Next::Transfer(orders) => {
                    let wait = self.wait(stack);
                    self.transfers.add(wait, orders);
                    return None;
                }
                Next::Sleep(duration) if duration.is_zero() => {}
                Next::Sleep(duration) => {
                    stack.wake_up = Some(cx.now + duration);
                    self.wait(stack);
                    return None;
                }
                Next::Call(inner) => stack.procedures.push(inner),
                Next::CallWithin(limit, inner) => {
                    stack.time_limit = Some((cx.now + limit, stack.procedures.len()));
                    stack.procedures.push(inner);
                }
                Next::End(result) => {
                    stack.procedures.pop();
                    stack.time_limit.take_if(|(_, depth)| *depth == stack.procedures.len());
                    response = Some(result);
                }
            }
        }
    }

    /// Stores an activity as waiting, and returns the new number under which it can be woken.
    fn wait(&mut self, stack: CallStack) -> RequestId {
        self.last_wait_id += 1;
        let wait = RequestId(self.last_wait_id);
        self.timers.extend(stack.deadline().map(|time| (time, wait)));
        self.waiting.insert(wait, stack);
        wait
    }

    fn stop_waiting(&mut self, wait: RequestId) -> Option<CallStack> {
        let mut stack = self.waiting.remove(&wait)?;
        if let Some(time) = stack.deadline() {
            self.timers.remove(&(time, wait));
        }
        stack.wake_up = None;
        Some(stack)
    }

    /// Wakes the activities whose sleep has ended. If a time limit has expired instead, the called procedure is
    /// abandoned, and its caller resumes with a failure.
    fn fire_timers(&mut self, now: Nanos) {
        while let Some(&(_, wait)) = self.timers.first().filter(|(time, _)| *time <= now) {
            let mut stack = self.stop_waiting(wait).expect("only a waiting activity has a timer");
            let response = stack.time_limit.take_if(|(time, _)| *time <= now).map(|(_, depth)| {
                stack.procedures.truncate(depth);
                Response::Failed("the cluster does not respond in time".into())
            });
            self.ready.push_back((stack, response));
        }
    }
}

impl CallStack {
    fn deadline(&self) -> Option<Nanos> {
        self.wake_up.into_iter().chain(self.time_limit.map(|(time, _)| time)).min()
    }
}
