//! The limit on tests that run processes at the same time.
//!
//! Most tests wait for timers, so several of them share a CPU. But no cluster keeps its timeouts on a machine with much
//! more work than CPUs. So a test begins only when CPU time is left, whichever program uses the rest.
//!
//! A heavy test keeps two CPUs busy. Heavy tests have a queue of their own, so that a waiting one holds up no light
//! test.

use std::num::NonZero;
use std::sync::LazyLock;
use std::time::{Duration, Instant};

use nix::time::{ClockId, clock_gettime};
use parking_lot::Mutex;
use tokio::sync::{Semaphore, SemaphorePermit};

/// The permission to run processes. It is returned when it is dropped, also by a test that fails.
pub struct Turn {
    _permit: SemaphorePermit<'static>,
}

impl Turn {
    /// Waits for the turn of a test that mostly waits.
    pub fn take() -> Self {
        static ENTRANCE: Mutex<()> = Mutex::new(());
        // One test enters at a time, so that the next one sees its load.
        let _entrance = ENTRANCE.lock();
        let turn = Self::from_queue(&LIGHT);
        // One test always runs, however busy other programs are.
        while light_tests() > 1 && is_machine_full() {
            std::thread::sleep(PAUSE);
        }
        std::thread::sleep(PAUSE / processors() as u32);
        turn
    }

    /// Waits for the turn of a test that mostly computes.
    pub fn take_heavy() -> Self {
        Self::from_queue(&HEAVY)
    }

    fn from_queue(queue: &'static Semaphore) -> Self {
        let runtime = tokio::runtime::Builder::new_current_thread().build().expect("a runtime");
        Self { _permit: runtime.block_on(queue.acquire()).expect("it is never closed") }
    }
}

/// Returns the number of light tests that run or enter.
fn light_tests() -> usize {
    LIGHT_PER_PROCESSOR * processors() - LIGHT.available_permits()
}

/// Returns true if this thread gets too small a share of a CPU while it computes for a moment.
fn is_machine_full() -> bool {
    let used = || Duration::from(clock_gettime(ClockId::CLOCK_THREAD_CPUTIME_ID).expect("every thread has this clock"));
    let (begin, before) = (Instant::now(), used());
    while used() - before < SAMPLE {}
    begin.elapsed() > SAMPLE * SLOWDOWN_MAX
}

fn processors() -> usize {
    std::thread::available_parallelism().map_or(1, NonZero::get)
}

static LIGHT: LazyLock<Semaphore> = LazyLock::new(|| Semaphore::new(LIGHT_PER_PROCESSOR * processors()));

static HEAVY: LazyLock<Semaphore> = LazyLock::new(|| Semaphore::new(processors().div_ceil(2)));

/// The limit for tests that all wait now, and may all compute later.
const LIGHT_PER_PROCESSOR: usize = 3;

/// CPU time of one measurement. It spans several time slices of the scheduler.
const SAMPLE: Duration = Duration::from_millis(15);

/// The machine is full if a computation takes this many times as long as on an idle one.
const SLOWDOWN_MAX: u32 = 4;

/// Pause between two measurements.
const PAUSE: Duration = Duration::from_millis(400);
