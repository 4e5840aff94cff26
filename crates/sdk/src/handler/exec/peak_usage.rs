//! The sampling of a running command's CPU time and memory, and the enforcement of its memory limit.
//!
//! Suppose that a task runs a command with `--memory 1GiB`. While it runs, the node *samples* its processes in `/proc`
//! at intervals, and `watch` returns when they exceed the limit, so that the caller can kill them. The *leader* is the
//! command's first process, which leads its Unix session. A *mark* is a number that all its descendants inherit.
//!
//! `watch` asks a `Pacer` for a turn, and the pacer runs `sampled` on another thread. Where
//! `tenure_platform::is_portable` is true, as on macOS, no samples are taken.
//!
//! # Invariants
//!
//! * A command is killed only for its own memory pages. Pages that its processes share are counted once.
//! * Samples are taken on threads for blocking work. A sample that hangs delays the others only once, and briefly.
//! * Each sample is followed by a pause in proportion to its cost. So with many commands, each one is sampled less
//!   often.

use std::fmt;
use std::time::{Duration, SystemTime};

use nix::time::ClockId;
use nix::unistd::Pid;
use tenure_platform::{ProcessMark, system};
use tenure_state::Resources;
use tokio::sync::Mutex;
use tokio::time::{Instant, sleep, sleep_until, timeout};

use super::Usage;
use crate::handler::task_logs::AttemptLog;

/// The highest values that the samples of a command have shown.
#[derive(Clone, Copy, Debug)]
pub(super) struct PeakUsage {
    /// The memory that the task requested, in bytes.
    limit: Option<u64>,
    /// `None` before the first sample.
    cpu_time: Option<Duration>,
    peak_memory: u64,
    /// A time just before the start of the command.
    begun: SystemTime,
    /// True if a sample has missed a process that `/proc` hides.
    has_hidden: bool,
}

impl PeakUsage {
    /// Begins the measurement for a task that requested these resources.
    pub(super) fn new(requested: &Resources) -> Self {
        let limit = (requested.memory > 0).then_some(requested.memory);
        Self { limit, cpu_time: None, peak_memory: 0, begun: SystemTime::now(), has_hidden: false }
    }

    /// Returns true if the command has a limit that this system cannot enforce.
    pub(super) fn ignores_limit(&self) -> bool {
        self.limit.is_some() && tenure_platform::is_portable()
    }

    /// Samples the Unix session of a command until it exceeds the limit. `mark` also finds processes that have left
    /// that session. Cancellation safe.
    pub(super) async fn watch(&mut self, leader: Pid, mark: Option<ProcessMark>, log: &AttemptLog) {
        if tenure_platform::is_portable() {
            return std::future::pending().await;
        }
        let pacer = if self.limit.is_some() { &LIMITED_PACER } else { &UNLIMITED_PACER };
        let mut pause = FIRST_PAUSE;
        while self.excess().is_none() {
            sleep(pause).await;
            let before = *self;
            let Some((after, cost)) = pacer.run(move || before.sampled(leader, mark)).await else { continue };
            *self = after;
            if self.limit.is_some() && after.has_hidden && !before.has_hidden {
                log.write_now(b"[tenure: /proc hides a process of this command, so its memory is not limited]\n");
            }
            // The pause grows to the pacer's usual interval. It is longer if the sample was expensive.
            pause = (pause * 3 / 2).min(pacer.interval).max(cost * pacer.pause_factor);
        }
    }

    /// Returns the peak and the limit if the command has exceeded its limit.
    pub(super) fn excess(&self) -> Option<MemoryExcess> {
        self.limit.filter(|limit| self.peak_memory > *limit).map(|limit| MemoryExcess { used: self.peak_memory, limit })
    }

    /// Returns the usage of a command whose leader has ended and has not been reaped yet.
    pub(super) fn usage(&self, leader: Pid) -> Usage {
        // Only the samples know the time of children that were killed together with their parent.
        let cpu_time = system().final_processor_time(leader).max(self.cpu_time);
        let exceeded_limit = self.excess().map(|excess| excess.limit);
        Usage { cpu_time, peak_memory: (self.peak_memory > 0).then_some(self.peak_memory), exceeded_limit }
    }

    /// Returns the highest values after one more sample. This may block.
    fn sampled(mut self, leader: Pid, mark: Option<ProcessMark>) -> Self {
        // The first sample also makes sure that the kernel kills the command before the node when memory runs out.
        if self.cpu_time.is_none() {
            system().raise_oom_scores(leader);
        }
        let Some(sample) = system().sample(leader, mark) else { return self };
        self.cpu_time = self.cpu_time.max(Some(sample.cpu_time));
        self.has_hidden |= sample.has_hidden;
        let limit = self.limit.unwrap_or(u64::MAX);
        // `memory_of_largest` is the kernel's cheap counter for the largest process. It is accurate enough to report a
        // peak, but not to justify a kill.
        if sample.memory_of_largest <= limit {
            self.peak_memory = self.peak_memory.max(sample.memory_of_largest);
        }
        // `memory_max` is an upper bound, which counts shared pages repeatedly. The exact amount is expensive to
        // measure, so that is done only if it may exceed the limit, or be more than about 3% above the peak.
        let threshold = (self.peak_memory + self.peak_memory / 32 + PEAK_TOLERANCE).min(limit);
        if sample.memory_max > threshold {
            let own = system().own_memory(&sample.processes, self.begun);
            self.peak_memory = self.peak_memory.max(own.unwrap_or_default());
        }
        self
    }
}

/// The memory of a command that has exceeded its limit, in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct MemoryExcess {
    used: u64,
    limit: u64,
}

impl fmt::Display for MemoryExcess {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [used, limit] = [self.used, self.limit].map(|bytes| Resources::amount_text("memory", bytes));
        write!(f, "out of memory: the task asked for {limit}, and was killed at {used}; ask for more memory")
    }
}

/// A queue in which commands take turns to be sampled.
struct Pacer {
    /// The earliest time for the next sample.
    next: Mutex<Option<Instant>>,
    /// The usual time between two samples of a command.
    interval: Duration,
    /// The pause after a sample, as a multiple of its CPU time.
    pause_factor: u32,
}

impl Pacer {
    /// Waits for a turn, and takes a sample on another thread. Returns its result and its CPU time.
    async fn run(&self, sample: impl FnOnce() -> PeakUsage + Send + 'static) -> Option<(PeakUsage, Duration)> {
        let mut next = self.next.lock().await;
        if let Some(next) = *next {
            sleep_until(next).await;
        }
        let mut work = tokio::task::spawn_blocking(move || {
            let begin = thread_time();
            (sample(), thread_time().saturating_sub(begin))
        });
        // A slow sample releases the lock, so that the other commands can be sampled meanwhile.
        let Ok(result) = timeout(SLOW_SAMPLE, &mut work).await else {
            drop(next);
            return work.await.ok();
        };
        result.ok().inspect(|(_, cost)| *next = Some(Instant::now() + *cost * self.pause_factor))
    }
}

/// Returns the CPU time that the calling thread has used.
fn thread_time() -> Duration {
    ClockId::CLOCK_THREAD_CPUTIME_ID.now().map(Duration::from).unwrap_or_default()
}

/// The queue of the commands with a limit.
static LIMITED_PACER: Pacer =
    Pacer { next: Mutex::const_new(None), interval: Duration::from_millis(100), pause_factor: 10 };

/// The queue of the other commands, whose samples are not urgent.
static UNLIMITED_PACER: Pacer =
    Pacer { next: Mutex::const_new(None), interval: Duration::from_secs(1), pause_factor: 100 };

/// Time before the first sample. A command that ends sooner is never sampled.
const FIRST_PAUSE: Duration = Duration::from_millis(100);

/// Time after which a slow sample stops blocking the queue.
const SLOW_SAMPLE: Duration = Duration::from_millis(100);

/// The amount by which a reported peak may be too low, in bytes. It covers a shell around the main program.
const PEAK_TOLERANCE: u64 = 2 << 20;
