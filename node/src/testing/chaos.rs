//! Runs a workload beside a schedule of faults, on a test cluster that runs in this process or in child processes.
//!
//! The schedule has a thread of its own, because a workload may block the test's thread in a call to a frozen node.
//! That thread owns the cluster until the run ends. The two threads end a run in three steps:
//!
//! 1. When the last fault has healed, the schedule sets `is_over`.
//! 2. The workload finishes its current calls, and then drops `end_workload`, for which the schedule waits.
//! 3. The schedule sends its result through `report`, and the test's thread receives it as `verdict`.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;

use futures_util::future::join_all;
use tenure_api::diagnostic::{Code, Diagnostic};
use tenure_harness::chaos::{self, Chaos, Target, Timeline};
use tenure_sdk::error::StartError;
use tokio::sync::oneshot;

/// Calls a workload again and again, until the last fault has healed.
pub(super) struct Caller {
    timeline: Timeline,
    is_over: Arc<AtomicBool>,
}

impl Caller {
    /// Makes one call at a time.
    pub(super) async fn repeat(self, mut workload: impl AsyncFnMut(u64)) {
        while let Some(number) = self.begin_call() {
            workload(number).await;
            self.end_call(number).await;
        }
    }

    /// Keeps this number of calls in progress, and returns their outcomes in the order of their numbers.
    pub(super) async fn repeat_concurrently<O>(self, concurrency: usize, workload: impl AsyncFn(u64) -> O) -> Vec<O> {
        let lanes = Vec::from_iter((0..concurrency).map(|_| self.collect(&workload)));
        let mut outcomes = Vec::from_iter(join_all(lanes).await.into_iter().flatten());
        outcomes.sort_by_key(|(number, _)| *number);
        outcomes.into_iter().map(|(_, outcome)| outcome).collect()
    }

    /// Makes one call at a time, and returns the outcomes with their numbers.
    async fn collect<O>(&self, workload: &impl AsyncFn(u64) -> O) -> Vec<(u64, O)> {
        let mut outcomes = Vec::new();
        while let Some(number) = self.begin_call() {
            outcomes.push((number, workload(number).await));
            self.end_call(number).await;
        }
        outcomes
    }

    fn begin_call(&self) -> Option<u64> {
        (!self.is_over.load(Ordering::Relaxed)).then(|| self.timeline.begin_call())
    }

    async fn end_call(&self, number: u64) {
        self.timeline.end_call(number);
        // A workload that fails without waiting must not starve the other tasks of the test.
        tokio::task::yield_now().await;
    }
}

/// Injects the faults while `work` calls the workload, and returns its result. The cluster is passed to `give_back`
/// when this future ends or is dropped.
pub(super) async fn run<T: Target + Send + 'static, F: Future>(
    mut cluster: T,
    give_back: impl FnOnce(T),
    chaos: Chaos,
    work: impl FnOnce(Caller) -> F,
) -> Result<F::Output, StartError> {
    let (timeline, is_over) = (cluster.timeline().clone(), Arc::new(AtomicBool::new(false)));
    let (report, mut verdict) = oneshot::channel();
    // Dropping `cancel` stops the thread.
    let (cancel, cancelled) = oneshot::channel();
    let (end_workload, workload_ended) = oneshot::channel::<()>();
    let is_over_flag = is_over.clone();
    timeline.begin_workload();

    let thread = std::thread::spawn(move || {
        tenure_harness::runtime().block_on(async {
            tokio::select! {
                outcome = inject(&mut cluster, &chaos, &is_over_flag, workload_ended) => drop(report.send(outcome)),
                _ = cancelled => {}
            }
        });
        cluster
    });
    // However this future ends, the guard stops the thread and gives the cluster back.
    let _schedule = ScheduleThread(Some((thread, cancel, give_back)));

    let work = async {
        let outcome = work(Caller { timeline, is_over }).await;
        drop(end_workload);
        outcome
    };
    // The verdict comes first only if the schedule has failed, or has given up waiting for the workload.
    let (verdict, outcome) = tokio::select! {
        verdict = &mut verdict => (verdict, None),
        outcome = work => (verdict.await, Some(outcome)),
    };
    match (verdict, outcome) {
        (Ok(Ok(())), Some(outcome)) => Ok(outcome),
        (Ok(Err(error)), _) => Err(StartError::new(error)),
        // The guard joins the thread, and passes its panic on.
        _ => Err(StartError::new(Diagnostic::new(Code::Fatal, "the schedule has panicked"))),
    }
}

/// Injects the faults, and waits for the last call of the workload.
async fn inject(
    cluster: &mut impl Target,
    chaos: &Chaos,
    is_over: &AtomicBool,
    workload_ended: oneshot::Receiver<()>,
) -> Result<(), Diagnostic> {
    let injected = chaos::run(cluster, chaos, Duration::ZERO).await;
    injected.inspect_err(|error| cluster.timeline().note(format_args!("the schedule fails: {}", error.message)))?;
    is_over.store(true, Ordering::Relaxed);
    if tokio::time::timeout(LAST_CALL_TIMEOUT, workload_ended).await.is_ok() {
        return Ok(());
    }
    let why = format!("a call of the workload has not returned within {LAST_CALL_TIMEOUT:?} after the last fault");
    cluster.timeline().note(format_args!("{why}; all nodes are killed, to end a blocking call"));
    cluster.kill(&cluster.running());
    Err(Diagnostic::new(Code::Fatal, why))
}

/// The thread of a schedule, the signal that cancels it, and the function that takes its cluster back.
struct ScheduleThread<T, F: FnOnce(T)>(Option<(JoinHandle<T>, oneshot::Sender<()>, F)>);

impl<T, F: FnOnce(T)> Drop for ScheduleThread<T, F> {
    fn drop(&mut self) {
        let Some((thread, cancel, give_back)) = self.0.take() else { return };
        drop(cancel);
        match thread.join() {
            Ok(cluster) => give_back(cluster),
            Err(panic) if !std::thread::panicking() => std::panic::resume_unwind(panic),
            Err(_) => {}
        }
    }
}

/// Time limit for the workload's last call, after the last fault has healed.
const LAST_CALL_TIMEOUT: Duration = Duration::from_mins(2);
