//! Simulated process pauses, with which a test cluster freezes the guards of one client.
//!
//! Suppose that a test pauses a node while the test's own Tokio task holds a lock through that node's client. The test
//! cluster cannot stop that task. So the guard checks a switch before each poll, and polls no work while it is set.

use std::task::{Context, Poll, Waker};

use parking_lot::Mutex;

/// The switch that pauses all guards of one client.
#[derive(Debug, Default)]
pub struct Pause(Mutex<PauseState>);

#[derive(Debug, Default)]
struct PauseState {
    is_paused: bool,
    /// The number of pauses that have ended.
    ended: u64,
    wakers: Vec<Waker>,
}

impl Pause {
    /// Begins or ends a pause.
    pub fn set(&self, is_paused: bool) {
        let mut state = self.0.lock();
        if std::mem::replace(&mut state.is_paused, is_paused) && !is_paused {
            state.ended += 1;
            state.wakers.drain(..).for_each(Waker::wake);
        }
    }
}

/// The view that one future has of the pauses. Outside of a test cluster, there are none.
pub(crate) struct TestPauses<'a> {
    pause: Option<&'a Pause>,
    /// The number of pauses that had ended when the future was last polled.
    seen: Option<u64>,
}

impl<'a> TestPauses<'a> {
    pub(crate) fn new(pause: Option<&'a Pause>) -> Self {
        Self { pause, seen: None }
    }

    /// Returns `Pending` during a pause. Otherwise returns true if a pause has interrupted the future since its last
    /// poll.
    pub(crate) fn poll_running(&mut self, cx: &Context<'_>) -> Poll<bool> {
        let Some(pause) = self.pause else { return Poll::Ready(false) };
        let mut state = pause.0.lock();
        if !state.is_paused {
            return Poll::Ready(self.seen.replace(state.ended).is_some_and(|seen| seen != state.ended));
        }
        if !state.wakers.iter().any(|waker| waker.will_wake(cx.waker())) {
            state.wakers.push(cx.waker().clone());
        }
        Poll::Pending
    }
}
