//! The recorder of a test cluster. It records every call of a client, every start of an attempt, and every report about
//! the master. The test cluster later checks these records against the cluster's guarantees.
//!
//! In all records, `index` is the number of the node in the test cluster.
//!
//! # Invariants
//!
//! * A call is recorded once, when it has ended, even if its caller did not wait for the end.

use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use tenure_actors::{Executor, KeptSession, KnownMaster, ResultReporter, WorkerLease};
use tenure_protocol::client::{CallWork, Consistency};
use tenure_protocol::version::Version;
use tenure_protocol::worker::{AbortCause, RunOrder};
use tenure_protocol::{Attempt, Fence, SessionId};
use tenure_sdk::client::Backend;
use tenure_sdk::coordination::pause::Pause;
use tenure_sdk::error::Error;
use tenure_sdk::handler::slot::Slot;
use tenure_state::{Answer, OpenSession, Operation, Outcome, Query, StepAction};
use tokio::sync::watch;

use crate::tasks::executor::Handlers;

/// The records of all nodes and clients of a cluster.
pub(super) struct CallRecorder {
    begin: Instant,
    seen: Mutex<Recordings>,
}

/// All records, in the order in which they were made. Times are in nanoseconds since the start of the cluster.
#[derive(Clone, Default)]
pub(super) struct Recordings {
    pub(super) calls: Vec<CheckedCall>,
    pub(super) starts: Vec<AttemptStart>,
    pub(super) finishes: Vec<Finish>,
    pub(super) views: Vec<MasterSighting>,
}

/// A call about keys or tasks, of a kind that the checks can use (see `is_checkable`).
#[derive(Clone, Debug)]
pub(super) struct CheckedCall {
    /// The number of the node that executed the call. It is `usize::MAX` for an external client.
    pub(super) index: usize,
    pub(super) begin: u64,
    pub(super) end: u64,
    pub(super) work: CallWork,
    /// The response. It is `None` if the call may have been executed, or may still be executed.
    pub(super) answer: Option<Answer>,
}

/// The start of an attempt.
#[derive(Clone, Debug)]
pub(super) struct AttemptStart {
    pub(super) index: usize,
    pub(super) at: u64,
    pub(super) run: RunOrder,
}

/// The end of an attempt that ended without being stopped. The log decides if its outcome counts.
#[derive(Clone, Debug)]
pub(super) struct Finish {
    pub(super) index: usize,
    pub(super) at: u64,
    pub(super) attempt: Attempt,
    pub(super) outcome: Outcome,
}

/// The report of a node about the current master.
#[derive(Clone, Debug)]
pub(super) struct MasterSighting {
    pub(super) index: usize,
    pub(super) at: u64,
    pub(super) mastership: KnownMaster,
}

impl Default for CallRecorder {
    fn default() -> Self {
        Self { begin: Instant::now(), seen: Mutex::default() }
    }
}

impl CallRecorder {
    /// Returns all records so far.
    pub(super) fn so_far(&self) -> Recordings {
        self.seen.lock().clone()
    }

    /// Returns the current time, in nanoseconds since the start of the cluster.
    pub(super) fn now(&self) -> u64 {
        u64::try_from(self.begin.elapsed().as_nanos()).unwrap_or(u64::MAX)
    }

    /// Records the reports of a node about the master until the node has stopped.
    pub(super) async fn follow(self: Arc<Self>, index: usize, mut masterships: watch::Receiver<KnownMaster>) {
        loop {
            let mastership = *masterships.borrow_and_update();
            self.seen.lock().views.push(MasterSighting { index, at: self.now(), mastership });
            if masterships.changed().await.is_err() {
                return;
            }
        }
    }
}

/// A wrapper around a node's client backend or executor that records its calls.
pub(super) struct Recording<T> {
    inner: T,
    index: usize,
    recorder: Arc<CallRecorder>,
}

impl<T> Recording<T> {
    pub(super) fn new(inner: T, index: usize, recorder: &Arc<CallRecorder>) -> Self {
        Self { inner, index, recorder: recorder.clone() }
    }
}

impl<B: Backend> Backend for Recording<B> {
    fn call(&self, work: CallWork, timeout: Duration) -> BoxFuture<'_, Result<Answer, Error>> {
        async move {
            let begin = self.recorder.now();
            let call = is_checkable(&work).then(|| CheckedCall {
                index: self.index,
                begin,
                end: begin,
                work: work.clone(),
                answer: None,
            });
            let mut pending = UnfinishedCall { recorder: &self.recorder, call };
            let result = self.inner.call(work, timeout).await;
            pending.end(&result);
            result
        }
        .boxed()
    }

    fn keep(&self, opening: OpenSession, timeout: Duration) -> BoxFuture<'_, Result<KeptSession, Error>> {
        self.inner.keep(opening, timeout)
    }

    fn end(&self, session: SessionId) {
        self.inner.end(session);
    }

    fn host(&self) -> Option<tenure_state::Host> {
        self.inner.host()
    }

    fn router(&self) -> Option<tenure_actors::router::Router> {
        self.inner.router()
    }

    fn calls(&self) -> usize {
        self.inner.calls()
    }

    fn cluster(&self) -> Option<tenure_protocol::ClusterId> {
        self.inner.cluster()
    }

    fn version(&self) -> BoxFuture<'_, Option<Version>> {
        self.inner.version()
    }

    fn date(&self) -> tenure_protocol::UnixTime {
        self.inner.date()
    }

    fn pause(&self) -> Option<&Pause> {
        self.inner.pause()
    }
}

impl Executor for Recording<Handlers> {
    fn start(&self, run: RunOrder, done: ResultReporter) {
        let (index, attempt, recorder) = (self.index, run.grant.attempt, self.recorder.clone());
        recorder.seen.lock().starts.push(AttemptStart { index, at: recorder.now(), run: run.clone() });
        Handlers::start(&self.inner, run, Slot::new(done.lender()), move |outcome| {
            let finish = Finish { index, at: recorder.now(), attempt, outcome: outcome.clone() };
            recorder.seen.lock().finishes.push(finish);
            done.finish(outcome);
        });
    }

    fn note_lease(&self, lease: WorkerLease) {
        self.inner.note_lease(lease);
    }

    fn abort(&self, fence: Fence, why: AbortCause) {
        Executor::abort(&self.inner, fence, why);
    }
}

/// A call in progress. If it is dropped before it has ended, its outcome is unknown.
struct UnfinishedCall<'a> {
    recorder: &'a CallRecorder,
    call: Option<CheckedCall>,
}

impl UnfinishedCall<'_> {
    fn end(&mut self, result: &Result<Answer, Error>) {
        match (&mut self.call, result) {
            (Some(call), Ok(answer)) => call.answer = Some(answer.clone()),
            (_, Err(error)) if error.maybe_applied() => {}
            // The call was certainly not executed.
            _ => self.call = None,
        }
    }
}

impl Drop for UnfinishedCall<'_> {
    fn drop(&mut self) {
        if let Some(call) = self.call.take() {
            let end = self.recorder.now();
            self.recorder.seen.lock().calls.push(CheckedCall { end, ..call });
        }
    }
}

/// Returns true if the checks can use this call.
fn is_checkable(work: &CallWork) -> bool {
    match work {
        CallWork::Write(operation) => matches!(
            operation,
            Operation::Put(_)
                | Operation::Delete(_)
                | Operation::Transact(_)
                | Operation::Submit(_)
                | Operation::Cancel { .. }
                | Operation::Step { action: StepAction::Store { .. }, .. }
        ),
        CallWork::Read(query, Consistency::Linearizable) => {
            matches!(query, Query::Get(_) | Query::Task(_) | Query::Await(_))
        }
        _ => false,
    }
}
