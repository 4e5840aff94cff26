//! The timer of a driver, for the next deadline of its state machine.
//!
//! After each step, a state machine names the time at which it must be woken, and `MachineDriver` passes that time to
//! this timer. The deadline changes often, and each change of the system's timer is a system call. So this type skips
//! the changes that can wait.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tenure_platform::SleepAwareTimer;
use tenure_protocol::Nanos;

use crate::clock::Clock;

/// A timer that is reset only if it would fire too late, or too early by [`EARLY_TOLERANCE`] or more. If it fires a
/// little early, the state machine finds nothing due, and the timer is set again. That costs less than resetting it for
/// each input.
///
/// Under load, each request adds a deadline in the near future and removes it again. So the timer is postponed at most
/// once per [`EARLY_TOLERANCE`], which saves up to three system calls per write.
pub(crate) struct DeadlineTimer {
    /// The time for which the timer is set, if it is.
    fires_at: Option<Nanos>,
    /// The time before which the timer is not postponed again.
    stays_until: Nanos,
    timer: Box<dyn SleepAwareTimer>,
    /// True if the timer has fired since the last call of `set`.
    has_fired: Arc<AtomicBool>,
}

impl DeadlineTimer {
    /// Creates a timer that is not set yet. `ring` is called each time it expires. Must be called on a tokio runtime.
    ///
    /// # Errors
    ///
    /// The system has no timer left.
    pub(crate) fn new(ring: impl Fn() + Send + 'static) -> io::Result<Self> {
        let has_fired = Arc::new(AtomicBool::new(false));
        let fired_flag = has_fired.clone();
        let timer = tenure_platform::system().timer(Box::new(move || {
            fired_flag.store(true, Ordering::Relaxed);
            ring();
        }))?;
        Ok(Self { fires_at: None, stays_until: Nanos(0), timer, has_fired })
    }

    /// Sets the timer for `deadline`. It may fire earlier, and must then be set again. A deadline in the past is due in
    /// a millisecond.
    pub(crate) fn set(&mut self, deadline: Nanos, clock: &Clock) {
        if self.has_fired.swap(false, Ordering::Relaxed) {
            self.fires_at = None;
        }
        if deadline == Nanos::NEVER {
            return;
        }
        // A timer that fires no later than the deadline is correct already, so postponing it is optional.
        if let Some(at) = self.fires_at.filter(|at| *at <= deadline) {
            if deadline.since(at) < EARLY_TOLERANCE {
                return;
            }
            let now = clock.now();
            // A timer that is due is about to fire. If it were postponed each time, it would never fire.
            if at <= now || now < self.stays_until {
                return;
            }
            self.stays_until = now + EARLY_TOLERANCE;
        }
        self.fires_at = Some(deadline);
        self.timer.set(clock.until(deadline).clamp(WAIT_MIN, WAIT_MAX));
    }
}

/// A timer that is early by less than this is not moved.
const EARLY_TOLERANCE: Duration = Duration::from_millis(5);

/// The shortest wait. A state machine that always has something due must leave time for others.
const WAIT_MIN: Duration = Duration::from_millis(1);

/// The longest wait. A later deadline is checked again then.
const WAIT_MAX: Duration = Duration::from_hours(1);

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use super::*;
    use crate::clock::now;

    /// Returns a timer and the times at which it rings.
    fn timer() -> (DeadlineTimer, mpsc::Receiver<Nanos>) {
        let (rung, heard) = mpsc::channel();
        (DeadlineTimer::new(move || rung.send(now()).expect("the test listens")).expect("a timer"), heard)
    }

    async fn next(heard: &mpsc::Receiver<Nanos>) -> Nanos {
        loop {
            match heard.try_recv() {
                Ok(at) => return at,
                Err(_) => tokio::task::yield_now().await,
            }
        }
    }

    #[tokio::test]
    async fn it_rings_once_for_each_time_it_is_set_and_never_early() {
        let clock = Clock::default();
        let (mut timer, heard) = timer();
        for _ in 0..5 {
            let deadline = clock.now() + Duration::from_millis(3);
            timer.set(deadline, &clock);
            assert!(next(&heard).await >= deadline);
            assert!(heard.try_recv().is_err());
        }
    }

    /// Sets one timer to these moments, one after another, and returns the time from the start until it rings. On a
    /// busy machine the first moment may come before all are set; then it tries again.
    async fn rings_after(moments: &[Duration]) -> Duration {
        let clock = Clock::default();
        let first = moments.iter().min().expect("it is set to something");
        loop {
            let (mut timer, heard) = timer();
            let start = clock.now();
            moments.iter().for_each(|&moment| timer.set(start + moment, &clock));
            if clock.now() < start + *first {
                return next(&heard).await.since(start);
            }
        }
    }

    #[tokio::test]
    async fn it_is_advanced_immediately_and_postponed_only_by_a_large_step() {
        let soon = Duration::from_millis(30);
        assert!(rings_after(&[WAIT_MAX, soon, soon + EARLY_TOLERANCE / 2, Duration::MAX]).await >= soon);
        assert!(rings_after(&[soon, soon + 3 * EARLY_TOLERANCE]).await >= soon + 3 * EARLY_TOLERANCE);
    }

    #[tokio::test]
    async fn a_deadline_that_comes_and_goes_postpones_it_once() {
        let clock = Clock::default();
        // On a busy machine, the four calls may take too long; then the test tries again.
        loop {
            let (mut timer, _heard) = timer();
            let start = clock.now();
            let (near, far) = (start + WAIT_MAX / 2, start + WAIT_MAX);
            let set = [near, far, near, far].map(|deadline| {
                timer.set(deadline, &clock);
                timer.fires_at
            });
            if clock.now() < start + EARLY_TOLERANCE {
                return assert_eq!(set, [near, far, near, near].map(Some));
            }
        }
    }

    #[tokio::test]
    async fn a_deadline_of_the_past_is_due_now_whatever_is_set_behind_it() {
        let clock = Clock::default();
        let (mut timer, heard) = timer();
        for _ in 0..3 {
            timer.set(Nanos(0), &clock);
            next(&heard).await;
        }
    }
}
