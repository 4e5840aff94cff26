//! A timer of the kernel (`timerfd`), used in place of Tokio's timers. It calls `ring` when it expires. Its clock also
//! runs while the machine sleeps.
//!
//! Tokio wakes its thread twice for most timers of more than a few milliseconds, and once more whenever a timer becomes
//! the earliest one. Those wake-ups would be most of the cost of an idle leader.

use std::io;
use std::os::fd::OwnedFd;
use std::sync::Arc;
use std::time::Duration;

use rustix::time::{
    Itimerspec, TimerfdClockId, TimerfdFlags, TimerfdTimerFlags, Timespec, timerfd_create, timerfd_settime,
};
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;
use tokio::task::AbortHandle;

use crate::SleepAwareTimer;

/// A timer descriptor, and the task that waits for it.
pub(super) struct KernelTimer {
    fd: Arc<AsyncFd<OwnedFd>>,
    ringer: AbortHandle,
}

impl KernelTimer {
    pub(super) fn new(ring: Box<dyn Fn() + Send>) -> io::Result<Self> {
        let fd = timerfd_create(TimerfdClockId::Boottime, TimerfdFlags::NONBLOCK | TimerfdFlags::CLOEXEC)?;
        #[expect(
            deprecated,
            reason = "its successor is unsafe; the timer is owned by what waits for it and never lent"
        )]
        let fd = Arc::new(AsyncFd::with_interest(fd, Interest::READABLE)?);
        let ringer = tokio::spawn({
            let fd = fd.clone();
            async move {
                // Tokio learns of each expiry, so nothing needs to be read.
                while let Ok(mut due) = fd.readable().await {
                    due.clear_ready();
                    ring();
                }
            }
        });
        Ok(Self { fd, ringer: ringer.abort_handle() })
    }
}

impl SleepAwareTimer for KernelTimer {
    fn set(&self, wait: Duration) {
        let once = Itimerspec {
            it_interval: Timespec::default(),
            it_value: Timespec::try_from(wait).expect("the longest wait is within what a timer takes"),
        };
        timerfd_settime(&*self.fd, TimerfdTimerFlags::empty(), &once).expect("a timer of ours takes any valid time");
    }
}

impl Drop for KernelTimer {
    fn drop(&mut self) {
        self.ringer.abort();
    }
}
