//! The driver of a handler: it polls the handler until it returns, a step halts it, or all its steps wait.
//!
//! The driver cannot look into a handler. So each poll gets a new waker, whose clones show what the handler awaits.
//!
//! # Invariants
//!
//! * Active steps finish before a halt or a suspension, unless the attempt must stop.
//! * A handler that awaits nothing but waits is suspended without a delay.

use std::convert::Infallible;
use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Wake, Waker, ready};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use protocol::state::Suspension;
use tokio::time::{Sleep, sleep};

use super::turn::warn_of_other_work;
use crate::handler::task::RawHandler;
use crate::handler::task_cx::TaskCx;
use crate::handler::task_error::TaskError;

/// Runs a handler, and drops its future.
pub(super) async fn drive(handler: &dyn RawHandler, cx: &TaskCx, payload: Bytes) -> Result<Bytes, TaskError> {
    let mut handler = handler.run(cx, payload);
    let before_steps = poll_fn(|context| match handler.as_mut().poll(context) {
        Poll::Pending if cx.begun_journal().is_none() => Poll::Pending,
        polled => Poll::Ready(polled),
    });
    let returned = match before_steps.await {
        Poll::Ready(returned) => returned,
        // All attempts have this future, and few have steps.
        Poll::Pending => Box::pin(Driver { cx, handler, reprieve: None }.run()).await,
    };
    let Some(journal) = cx.begun_journal() else { return returned };
    let lost_race = journal.lost_race.get().filter(|_| returned.is_ok());
    journal.halted_by().or(lost_race).cloned().map_or(returned, Err)
}

/// The driver of a handler that has come to a step.
struct Driver<'a> {
    cx: &'a TaskCx,
    handler: BoxFuture<'a, Result<Bytes, TaskError>>,
    /// The time that is left for other work of the handler, while all its steps wait.
    reprieve: Option<Pin<Box<Sleep>>>,
}

impl Driver<'_> {
    async fn run(mut self) -> Result<Bytes, TaskError> {
        let mut watch = pin!(watch(self.cx));
        poll_fn(|context| {
            let _ = watch.as_mut().poll(context);
            self.poll_handler(context)
        })
        .await
    }

    fn poll_handler(&mut self, context: &mut Context<'_>) -> Poll<Result<Bytes, TaskError>> {
        let probe = Arc::new(Probe { task: context.waker().clone(), is_woken: AtomicBool::new(false) });
        let waker = Waker::from(Arc::clone(&probe));
        if let Poll::Ready(returned) = self.handler.as_mut().poll(&mut Context::from_waker(&waker)) {
            return Poll::Ready(returned);
        }
        let journal = self.cx.journal();
        let has_active = journal.open().has_active();
        if let Some(error) = journal.halted_by() {
            return if has_active && !self.cx.is_cancelled() { Poll::Pending } else { Poll::Ready(Err(error.clone())) };
        }
        let awaited = if has_active { Vec::new() } else { journal.open().awaited() };
        let Some(first) = awaited.first() else {
            self.reprieve = None;
            return Poll::Pending;
        };
        let (direct, indirect) = journal.open().holders_of(&waker);
        // `probe` and `waker` count, too.
        if Arc::strong_count(&probe) > direct + 2 || probe.is_woken.load(Ordering::SeqCst) {
            ready!(self.poll_reprieve(context));
            // A set of futures with wakers of its own, such as a large `join_all`, may hold nothing but steps.
            if indirect == 0 {
                warn_of_other_work(self.cx, first);
            }
        }
        let suspended = TaskError::suspended(Suspension::any(awaited));
        journal.halt(suspended.clone());
        Poll::Ready(Err(suspended))
    }

    fn poll_reprieve(&mut self, context: &mut Context<'_>) -> Poll<()> {
        if self.reprieve.is_none() {
            // The clone may be left from work that has just ended. A further poll tells.
            context.waker().wake_by_ref();
        }
        self.reprieve.get_or_insert_with(|| Box::pin(sleep(REPRIEVE))).as_mut().poll(context)
    }
}

/// The waker of one poll.
struct Probe {
    task: Waker,
    is_woken: AtomicBool,
}

impl Wake for Probe {
    fn wake(self: Arc<Self>) {
        self.is_woken.store(true, Ordering::SeqCst);
        self.task.wake_by_ref();
    }
}

/// Lets parked steps continue while others keep the attempt running.
async fn watch(cx: &TaskCx) -> Infallible {
    let journal = cx.journal();
    loop {
        sleep(WATCH_EVERY).await;
        journal.open().call_roll();
        let has_parked = journal.open().has_parked();
        if has_parked && let Ok(records) = cx.client().steps(cx.task()).await {
            journal.open().release(&records);
        }
    }
}

/// The longest time for which work outside of steps delays a suspension.
const REPRIEVE: Duration = Duration::from_secs(1);

/// The time between two reads for parked steps.
const WATCH_EVERY: Duration = Duration::from_secs(1);
