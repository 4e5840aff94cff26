//! The actor that drives the worker's state machine (`tenure_protocol::worker`). That state machine decides which
//! attempts run on this node, and the application's [`Executor`] runs them. This actor passes the decisions to the
//! executor, and a `ResultReporter` brings each outcome back.

use std::sync::Arc;
use std::time::Duration;

use tenure_protocol::effects::{Event, LocalInput};
use tenure_protocol::worker::{AbortCause, Address, ExternalWorkerEvent, Input, Loan, RunOrder, Workers as Machine};
use tenure_protocol::{Fence, Nanos, SessionId};
use tenure_state::Outcome;
use tokio::sync::watch;

use crate::clock::Clock;
use crate::links::Credit;
use crate::machine_driver::MachineDriver;
use crate::mailbox::Recipient;
use crate::outbound::Outbound;

/// Runs attempts. All methods must return immediately and do the work elsewhere, because they run on the thread that
/// sends heartbeats.
pub trait Executor: Send + Sync + 'static {
    /// Starts an attempt and reports through `done` how it ended.
    fn start(&self, run: RunOrder, done: ResultReporter);
    /// Stops an attempt. A failure that it reports later is ignored. A success may still be recorded.
    fn abort(&self, fence: Fence, why: AbortCause);
    /// Passes an attempt on to an external worker. An executor without external workers need not implement this.
    fn relay(&self, _worker: Address, _run: RunOrder, _done: ResultReporter) {}
    /// Handles any other event of an external worker.
    fn hear(&self, _worker: Address, _news: ExternalWorkerEvent) {}
    /// Notes the current lease of the node's own worker.
    fn note_lease(&self, _lease: WorkerLease) {}
}

/// The lease under which a worker may run attempts. The executor needs it because a handler may resume, after the
/// process was frozen, before the worker can stop it.
#[derive(Clone, Debug)]
pub struct WorkerLease {
    clock: Clock,
    end: Nanos,
    /// True if the node shuts down.
    pub is_leaving: bool,
}

impl WorkerLease {
    /// Returns true if the lease has expired at least this long ago.
    #[must_use]
    pub fn is_expired_for(&self, time: Duration) -> bool {
        self.end + time <= self.clock.now()
    }
}

/// Reports the result of one attempt. If it is dropped without a result, the attempt has failed.
pub struct ResultReporter {
    fence: Fence,
    outbound: Option<Outbound>,
}

impl ResultReporter {
    /// Reports how the attempt ended.
    pub fn finish(mut self, outcome: Outcome) {
        self.report(|| outcome);
    }

    /// Returns a function that tells the worker whether the attempt is waiting for other tasks. While it waits, it
    /// lends its slot, so that the tasks that it waits for can run.
    pub fn lender(&self) -> impl Fn(bool) + Send + Sync + use<> {
        let (fence, outbound) = (self.fence, self.outbound.clone());
        move |is_waiting| {
            let loan = if is_waiting { Loan::ToChildren } else { Loan::None };
            outbound.iter().for_each(|outbound| outbound.deliver(LocalInput::Worker(Input::Lend { fence, loan })));
        }
    }

    fn report(&mut self, outcome: impl FnOnce() -> Outcome) {
        if let Some(outbound) = self.outbound.take() {
            outbound.deliver(LocalInput::Worker(Input::Finished { fence: self.fence, outcome: outcome() }));
        }
    }
}

impl Drop for ResultReporter {
    fn drop(&mut self) {
        self.report(|| Outcome::Failed {
            message: "the handler ended without a result".into(),
            retry: true,
            output: bytes::Bytes::new(),
        });
    }
}

/// An input for the state machine. If it came from a peer, it holds flow-control credit of the link, which the peer
/// gets back when the input has been handled.
pub(crate) struct Message(pub(crate) Input, pub(crate) Credit);

/// The actor.
pub(crate) struct WorkerActor {
    pub(crate) driver: MachineDriver<Machine>,
    pub(crate) executor: Arc<dyn Executor>,
    /// Becomes true when a drained worker holds no attempts and has sent its leave message.
    pub(crate) is_idle: watch::Sender<bool>,
    pub(crate) duty: watch::Sender<Duty>,
}

/// The current session and load of the worker.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Duty {
    /// The session under which attempts run here, if there is one.
    pub(crate) session: Option<SessionId>,
    /// The number of attempts that run.
    pub(crate) running: usize,
}

impl Recipient for WorkerActor {
    type Message = Message;
    const NAME: &'static str = "worker";

    fn handle(&mut self, Message(input, _credit): Message) {
        let (executor, outbound) = (&self.executor, self.driver.outbound.clone());
        self.driver.step(input, |event| match event {
            Event::Start(run) => {
                tracing::debug!(attempt = %run.grant.attempt, fence = %run.grant.fence, kind = run.grant.kind, "starts");
                let done = ResultReporter { fence: run.grant.fence, outbound: Some(outbound.clone()) };
                executor.start(run, done);
            }
            Event::Outside(worker, ExternalWorkerEvent::Start(run)) => {
                let done = ResultReporter { fence: run.grant.fence, outbound: Some(outbound.clone()) };
                executor.relay(worker, run, done);
            }
            Event::Outside(worker, news) => executor.hear(worker, news),
            Event::Abort { attempt, fence, why } => {
                tracing::info!(%attempt, %fence, ?why, "attempt stopped");
                executor.abort(fence, why);
            }
            Event::Drained => {
                // The node may stop as soon as it receives this, so the leave message goes first.
                outbound.links().flush();
                self.is_idle.send_replace(true);
            }
            Event::Warning(line) => tracing::warn!("{line}"),
            Event::Note(line) => tracing::info!("{line}"),
            other => tracing::debug!(?other, "event ignored"),
        });
    }

    fn end_batch(&mut self) {
        self.driver.end_batch();
        if let Some(end) = self.driver.machine.session_end() {
            let (clock, is_leaving) = (self.driver.outbound.clock().clone(), self.driver.machine.is_leaving());
            self.executor.note_lease(WorkerLease { clock, end, is_leaving });
        }
        let current = Duty { session: self.driver.machine.session(), running: self.driver.machine.running() };
        // The value is always stored, but the notification is skipped without a receiver. A receiver that subscribes
        // later reads the value before it waits.
        self.duty
            .send_if_modified(|known| std::mem::replace(known, current) != current && self.duty.receiver_count() > 0);
    }
}
