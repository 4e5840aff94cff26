//! The driver of a workflow's handler: the loop that polls the handler's future for one attempt.
//!
//! An ordinary executor would not do, for two reasons.
//!
//! # Every attempt must take the same branches
//!
//! Suppose that a handler races a signal against a timer with `select!`, and the timer wins. The signal arrives later.
//! The next attempt then finds both outcomes stored, but the timer must win again. So a step does not begin or return
//! until the driver allows it, and steps return in the order in which the cluster saw them end. A step's position in
//! that order is its *end number*. The losers of each race are stored too, and a later attempt does not let them
//! return. Such a step is *held*.
//!
//! The driver lets a step proceed only while the handler is *at rest*: its last poll has not woken it again, so it has
//! finished reacting to the previous step.
//!
//! # An attempt that only waits must end
//!
//! Suppose that a handler sleeps for a day. Such a step, which only waits for the cluster, is called a *wait*. If all
//! steps in progress are waits, the driver suspends the attempt, which frees the worker's slot.
//!
//! Now suppose that the handler joins that sleep with an HTTP request outside of any step. Such a handler is *busy*,
//! and a suspension would drop its request. The driver cannot look into a future, but a pending future keeps a clone of
//! its waker. So each poll gets a new waker, and each clone of it that no step holds stands for other work.
//!
//! # Reading order
//!
//! The driver and the steps communicate through the attempt's *journal*. `journal.open()` is its table of the *open*
//! steps, which have begun and not yet returned. `journal.halt(error)` *halts* the handler: the attempt will end with
//! that error, whatever the handler returns.
//!
//! 1. `drive` polls the handler directly until it reaches a step, and cleans up after the handler has ended.
//! 2. In between, each wake-up calls `poll_parked_steps`, which looks for waits that have ended, and `poll_handler`.
//! 3. If the handler is at rest, `poll_next_step` lets the next step proceed.
//! 4. If there is no such step, `poll_suspension` decides whether the attempt ends.
//!
//! # Invariants
//!
//! * Steps return one at a time, and only while the handler is at rest.
//! * Steps whose code or request is running finish before a halt or a suspension, unless the attempt must stop.
//! * A handler that awaits nothing but waits is suspended without a delay.
//! * A handler that is certainly busy either finishes its other work in time, or its task pauses. It is suspended only
//!   if one of its steps needs the next attempt for a retry.

use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Wake, Waker, ready};
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use tenure_state::Suspension;
use tokio::time::{Instant, Sleep, sleep};

use super::active_step::{pause_beside_wait, quoted, warn_of_other_work};
use super::missed::{check_ending, pause_at_loser};
use super::withdrawals::withdraw_waits;
use crate::handler::open_steps::{NextStepEvent, StepPhase};
use crate::handler::slot::{Slot, SlotWait};
use crate::handler::task::RawHandler;
use crate::handler::task_cx::{TaskCx, TaskCxInternals as _};
use crate::handler::task_error::TaskError;
use crate::tasks::submit::PAUSE;

/// Runs a handler for one attempt, and returns its result or the error that ends the attempt. The handler's future is
/// dropped before this returns. `is_relayed` is true if an external worker runs the steps.
pub(super) async fn drive(
    handler: &dyn RawHandler,
    cx: &TaskCx,
    payload: Bytes,
    is_relayed: bool,
) -> Result<Bytes, TaskError> {
    let mut handler = handler.run(cx, payload);
    // The first step creates the journal. Until then, the handler is polled like any other future.
    let before_steps = poll_fn(|context| match handler.as_mut().poll(context) {
        Poll::Pending if cx.begun_journal().is_none() => Poll::Pending,
        polled => Poll::Ready(polled),
    });
    let returned = match before_steps.await {
        Poll::Ready(returned) => returned,
        // Boxed, because every attempt pays for the size of this future, and few have steps.
        Poll::Pending => Box::pin(WorkflowDriver::new(cx, handler).run()).await,
    };
    let runs_stored_steps = cx.has_steps() && !is_relayed && !cx.has_script();
    if cx.begun_journal().is_none() && !runs_stored_steps {
        return returned;
    }

    // The handler may have dropped the losers of a race just before it returned.
    let journal = cx.journal();
    journal.open().races.decide();

    // Choose how the attempt ends. The error of a halt replaces whatever the handler has returned. `lost_race` is set
    // if the handler has acted on a race whose order the cluster has not stored, so that the next attempt may decide it
    // differently. That error replaces a result, but not an error of the handler.
    let unrepeatable_race = journal.lost_race.get().filter(|_| returned.is_ok());
    let mut ending = journal.halted_by().or(unrepeatable_race).cloned().map_or(returned, Err);
    if cx.has_steps() && !cx.is_cancelled() {
        ending = Box::pin(check_ending(cx, ending)).await;
    }

    // If the task is done, or is suspended to wait or to restart, tell the cluster which waits the handler has dropped,
    // so that they take no further signal.
    let waits_or_restarts = |error: &TaskError| {
        matches!(error.suspension(), Some(Suspension::Wait(_) | Suspension::Any(_) | Suspension::Restart(_)))
    };
    if ending.as_ref().err().is_none_or(waits_or_restarts) {
        Box::pin(withdraw_waits(cx)).await;
    }

    if ending.as_ref().is_err_and(|error| error.suspension().is_some() || error.is_retryable()) {
        // Another attempt follows, so leave the steps in the worker's cache for it.
        journal.hand_on(cx.client(), cx.task());
    }
    ending
}

/// The driver of a handler that has reached a step.
struct WorkflowDriver<'a> {
    cx: &'a TaskCx,
    handler: BoxFuture<'a, Result<Bytes, TaskError>>,
    /// The number of consecutive polls in which the handler has woken itself, and so was not at rest.
    self_woken_polls: u32,
    /// The timer for the periodic work of `poll_parked_steps`.
    tick: WorkflowTimer,
    /// The read of the task's steps that is in flight.
    reading: Option<BoxFuture<'a, ()>>,
    /// The timer that runs while the next step is delayed, so that a busy handler can first reach the stored steps that
    /// ended before it.
    catching_up: Option<WorkflowTimer>,
    /// The current period in which all steps wait, if the handler may be busy.
    standstill: Option<Standstill>,
}

type WorkflowTimer = Pin<Box<Sleep>>;

/// A period in which all steps wait, but the handler may be busy.
struct Standstill {
    /// The number of times that a step had begun or returned when the period began. A further change ends the period.
    changes: u64,
    began: Instant,
    timer: WorkflowTimer,
    /// Set once the attempt has offered its slot to other tasks, because the awaited children may need it. The inner
    /// value is `None` if there was no slot to lend.
    slot_loan: Option<Option<SlotWait>>,
}

/// The work that a handler awaits beside its steps.
#[derive(Clone, Copy, PartialEq, Eq)]
enum OtherWork {
    None,
    /// Unknown, because a set of futures with its own wakers, such as a large `join_all`, hides what it awaits. It may
    /// contain only steps.
    Hidden,
    /// Exactly one other future. It may be just [`TaskCx::cancelled`], which is no real work.
    Doubtful,
    /// At least one future that is neither a step nor the wait for a cancellation.
    Certain,
}

impl<'a> WorkflowDriver<'a> {
    fn new(cx: &'a TaskCx, handler: BoxFuture<'a, Result<Bytes, TaskError>>) -> Self {
        let tick = Box::pin(sleep(TICK));
        Self { cx, handler, self_woken_polls: 0, tick, reading: None, catching_up: None, standstill: None }
    }

    async fn run(mut self) -> Result<Bytes, TaskError> {
        poll_fn(|context| {
            self.poll_parked_steps(context);
            self.poll_handler(context)
        })
        .await
    }

    /// Reads the task's steps from the cluster once per `TICK` while a step is *parked*, that is, waits for its stored
    /// record to change. Also advances the read that is in flight, which wakes the parked steps that can continue.
    fn poll_parked_steps(&mut self, context: &mut Context<'_>) {
        while self.tick.as_mut().poll(context).is_ready() {
            self.tick.as_mut().reset(Instant::now() + TICK);
            // `call_roll` wakes all steps, to see which of them the handler then polls. The handler may keep a step
            // without awaiting it, as a buffered stream does, and such a step must not block the others.
            self.cx.journal().open().call_roll();
            if self.cx.journal().open().has(StepPhase::Parked) {
                self.begin_read(Duration::ZERO, |_| true);
            }
        }
        if self.reading.as_mut().is_some_and(|reading| reading.as_mut().poll(context).is_ready()) {
            self.reading = None;
        }
    }

    /// Starts a read of the task's steps from the cluster, unless one is in flight. The read is skipped if, after
    /// `delay`, `is_needed` returns false for the next event of the open steps.
    fn begin_read(&mut self, delay: Duration, is_needed: fn(NextStepEvent) -> bool) {
        let cx = self.cx;
        let read = async move {
            sleep(delay).await;
            let next = cx.journal().open().next();
            if is_needed(next) && cx.journal().read(cx.client(), cx.task()).await.is_err() {
                sleep(PAUSE).await;
            }
        };
        self.reading.get_or_insert_with(|| read.boxed());
    }

    /// Polls the handler once. If it is then at rest, lets the next step proceed, or suspends the attempt if all steps
    /// wait.
    fn poll_handler(&mut self, context: &mut Context<'_>) -> Poll<Result<Bytes, TaskError>> {
        let poll_waker = Arc::new(PollWaker { task: context.waker().clone(), is_woken: AtomicBool::new(false) });
        let waker = Waker::from(Arc::clone(&poll_waker));
        if let Poll::Ready(returned) = self.handler.as_mut().poll(&mut Context::from_waker(&waker)) {
            return Poll::Ready(returned);
        }

        let journal = self.cx.journal();
        // After a halt, the active steps, whose code or request is running, may finish first.
        if let Some(error) = journal.halted_by() {
            let has_active = journal.open().has_active();
            return if has_active && !self.cx.is_cancelled() { Poll::Pending } else { Poll::Ready(Err(error.clone())) };
        }

        // A handler that has woken itself is not at rest yet, and will be polled again.
        let is_woken = poll_waker.is_woken.load(Ordering::SeqCst);
        if is_woken && self.self_woken_polls < SELF_WOKEN_POLLS_MAX {
            self.self_woken_polls += 1;
            return Poll::Pending;
        }

        // The handler is at rest, so it has dropped all losers of a race.
        self.self_woken_polls = 0;
        journal.open().note_rest();
        journal.open().races.decide();

        // Count the clones of the waker that the handler has kept. The variables `poll_waker` and `waker` hold two of
        // the references. A handler that keeps waking itself counts as one further clone.
        let clones = Arc::strong_count(&poll_waker) - 2 + usize::from(is_woken);
        let other_work = self.other_work(&waker, clones);

        // Each of these returns `Pending` as long as the attempt continues.
        ready!(self.poll_next_step(other_work, context));
        let ending = ready!(self.poll_suspension(other_work, context));
        journal.halt(ending.clone());
        Poll::Ready(Err(ending))
    }

    /// Tells what the handler awaits beside its steps, from the number of clones of the last poll's waker.
    fn other_work(&self, waker: &Waker, clones: usize) -> OtherWork {
        // `direct` steps hold a clone of this waker. `indirect` steps hold another waker, so a combinator polls them.
        let (direct, indirect) = self.cx.journal().open().holders_of(waker);
        match clones.saturating_sub(direct) {
            0 => OtherWork::None,
            _ if indirect > 0 => OtherWork::Hidden,
            1 if self.cx.is_watching_cancellation() => OtherWork::Doubtful,
            _ => OtherWork::Certain,
        }
    }

    /// Lets the next step begin or return. Returns `Ready` only if no step is waiting for that permission.
    fn poll_next_step(&mut self, other_work: OtherWork, context: &mut Context<'_>) -> Poll<()> {
        let journal = self.cx.journal();
        let next = journal.open().next();

        // Find the position of the next event in the stored order.
        let end_number = match next {
            NextStepEvent::Nothing => return Poll::Ready(()),
            // A step can return its outcome to the handler.
            NextStepEvent::Return(_, end_number) => end_number,
            // Steps without an outcome can begin, or only the loser of a stored race is left.
            NextStepEvent::Begin | NextStepEvent::Held(_) => AFTER_STORED_STEPS,
            // The step that goes first still has work to do.
            NextStepEvent::Await(_) => UNORDERED,
            // Another step has ended before the one that could return, and only the cluster knows which.
            NextStepEvent::Read => {
                if self.reading.is_none() {
                    // The response to another step's request may be about to bring the missing end number.
                    self.begin_read(ANSWER_DELAY, |next| next == NextStepEvent::Read);
                    context.waker().wake_by_ref();
                }
                return Poll::Pending;
            }
        };

        // The handler is *behind* if it has not reached a stored step that must return before this event. Suppose that
        // one branch makes an HTTP request before its step `a`, and another branch has already reached `b`, which ended
        // after `a`. Then `b` is delayed, so that the first branch can reach `a`.
        let is_behind = other_work == OtherWork::Certain && {
            let open = journal.open();
            !open.has_active() && open.lacks_end_before(end_number)
        };
        // The loser of a stored race would pause the task, and so would new work if a step is missed. To avoid that
        // pause, the handler gets more time, even if it is not certain that it is busy.
        let may_pause = || match next {
            NextStepEvent::Held(_) => true,
            NextStepEvent::Begin => journal.missed().is_some(),
            NextStepEvent::Return(ticket, _) => {
                let is_new = journal.open().phase(ticket) == Some(StepPhase::Beginning);
                is_new && journal.missed().is_some()
            }
            _ => false,
        };
        if is_behind || (other_work != OtherWork::None && may_pause()) {
            let limit = if may_pause() || journal.missed().is_some() { BUSY_MAX } else { CATCH_UP };
            ready!(self.catching_up.get_or_insert_with(|| Box::pin(sleep(limit))).as_mut().poll(context));
        } else if end_number != UNORDERED {
            // No delay is needed, so cancel a running timer. An elapsed timer stays: the code may skip the missing
            // step, and the attempt must not wait for it again before each later step.
            self.catching_up.take_if(|timer| !timer.is_elapsed());
        }

        // Handle the effects of races, and then let the step proceed. A `ticket` identifies an open step.
        match next {
            NextStepEvent::Held(ticket) => {
                // Only the loser of a stored race can proceed, so the code contradicts that race.
                let open = journal.open();
                let loser = open.name(ticket);
                journal.halt(pause_at_loser(&loser, open.races.winner_over(&loser).unwrap_or_default()));
                context.waker().wake_by_ref();
            }
            // This step may have won a race in an earlier attempt. If the loser's branch is still busy outside of
            // steps, it has not reached its step yet, so the journal must not insist that the race is repeated.
            NextStepEvent::Return(ticket, _) if other_work != OtherWork::None => {
                journal.open().note_busy_return(ticket)
            }
            _ => {}
        }
        // `proceed` wakes the chosen steps, and returns true if there were any.
        if journal.open().proceed(next) {
            // The handler may hold the step without polling it, and then the next one needs its turn.
            context.waker().wake_by_ref();
        }
        Poll::Pending
    }

    /// Returns the error that suspends or pauses an attempt whose steps all wait.
    fn poll_suspension(&mut self, other_work: OtherWork, context: &mut Context<'_>) -> Poll<TaskError> {
        // `awaited` has the names of the waiting steps, or none while another step is active. `changes` counts how
        // often a step has begun or returned. A *deferred* step waits for its retry, which only the next attempt runs.
        let (awaited, changes, is_deferred) = {
            let open = self.cx.journal().open();
            (if open.has_active() { Vec::new() } else { open.awaited() }, open.changes(), open.has(StepPhase::Deferred))
        };
        // Any progress of the steps ends a standstill.
        self.standstill.take_if(|standstill| awaited.is_empty() || standstill.changes != changes);
        let Some(first) = awaited.first() else { return Poll::Pending };

        // All steps wait. If the handler may be busy, its other work gets some time to finish.
        if other_work != OtherWork::None {
            let standstill = self.standstill.get_or_insert_with(|| {
                // The waker's clone may be left over from work that has just ended, which a further poll will show.
                context.waker().wake_by_ref();
                Standstill { changes, began: Instant::now(), timer: Box::pin(sleep(SUSPENSION_DELAY)), slot_loan: None }
            });
            ready!(standstill.timer.as_mut().poll(context));
            // A handler that is certainly busy gets still more time, and then its task pauses. With a deferred step,
            // the attempt is suspended nevertheless, because that step needs the next attempt.
            if other_work == OtherWork::Certain && !is_deferred {
                ready!(standstill.poll_extension(self.cx, context));
                let wait = quoted(first);
                return Poll::Ready(pause_beside_wait(&format!(
                    "a timeout or other work goes on beside the wait {wait}"
                )));
            }
            if other_work != OtherWork::Hidden {
                warn_of_other_work(self.cx, first);
            }
        }
        Poll::Ready(TaskError::suspended(Suspension::any(awaited)))
    }
}

impl Standstill {
    /// Gives a busy handler more time, and lets the worker use its slot meanwhile. The wait takes at most half of the
    /// attempt's remaining time, so that the attempt does not reach its time limit.
    fn poll_extension(&mut self, cx: &TaskCx, context: &mut Context<'_>) -> Poll<()> {
        if self.slot_loan.is_none() {
            self.slot_loan = Some(Slot::lend_current(None));
            self.timer.as_mut().reset(self.began + cx.time_left().map_or(BUSY_MAX, |left| BUSY_MAX.min(left / 2)));
        }
        self.timer.as_mut().poll(context)
    }
}

/// The waker of one poll of the handler. It records the wake-up, and passes it on to the Tokio task.
struct PollWaker {
    task: Waker,
    is_woken: AtomicBool,
}

impl Wake for PollWaker {
    fn wake(self: Arc<Self>) {
        self.is_woken.store(true, Ordering::SeqCst);
        self.task.wake_by_ref();
    }
}

/// The end number of an event that has no position in the stored order. `NextStepEvent::Return` uses it, too.
const UNORDERED: u32 = 0;

/// The end number of an event that comes after all stored steps.
const AFTER_STORED_STEPS: u32 = u32::MAX;

/// The longest time for which possible work outside of steps delays a suspension.
const SUSPENSION_DELAY: Duration = Duration::from_secs(1);

/// The time after which a task pauses if its handler is busy beside waits, or on its way to a required step.
const BUSY_MAX: Duration = Duration::from_secs(30);

/// The longest time for which a busy handler delays an outcome because it has not reached an earlier step that
/// it may skip. An attempt waits this long only once.
const CATCH_UP: Duration = Duration::from_secs(10);

/// The time between two reads for parked steps.
const TICK: Duration = Duration::from_secs(1);

/// The time to wait for a missing end number to arrive in another response, before the steps are read.
const ANSWER_DELAY: Duration = Duration::from_millis(2);

/// A handler that wakes itself so often counts as being at rest. Otherwise a loop that yields would stop all steps.
const SELF_WOKEN_POLLS_MAX: u32 = 64;
