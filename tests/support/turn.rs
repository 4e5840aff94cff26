//! The limit on tests that run processes at the same time.
//!
//! Most tests wait for timers, so several of them share a processor. A heavy test keeps two processors busy. Heavy
//! tests have a queue of their own, so that a waiting one holds up no light test.

use std::num::NonZero;
use std::sync::LazyLock;

use tokio::sync::{Semaphore, SemaphorePermit};

/// The permission to run processes. It is returned when it is dropped, also by a test that fails.
pub struct Turn {
    _permit: SemaphorePermit<'static>,
}

impl Turn {
    /// Waits for the turn of a test that mostly waits.
    pub fn take() -> Self {
        static LIGHT: LazyLock<Semaphore> = LazyLock::new(|| Semaphore::new(LIGHT_PER_PROCESSOR * processors()));
        Self::from_queue(&LIGHT)
    }

    /// Waits for the turn of a test that mostly computes.
    pub fn take_heavy() -> Self {
        static HEAVY: LazyLock<Semaphore> = LazyLock::new(|| Semaphore::new(processors().div_ceil(2)));
        Self::from_queue(&HEAVY)
    }

    fn from_queue(queue: &'static Semaphore) -> Self {
        let runtime = tokio::runtime::Builder::new_current_thread().build().expect("a runtime");
        Self { _permit: runtime.block_on(queue.acquire()).expect("it is never closed") }
    }
}

fn processors() -> usize {
    std::thread::available_parallelism().map_or(1, NonZero::get)
}

/// With more, the clusters of a busy machine begin to miss their timeouts.
const LIGHT_PER_PROCESSOR: usize = 4;
