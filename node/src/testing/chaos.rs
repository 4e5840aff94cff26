//! Runs a workload beside a schedule of faults, on a test cluster that runs in this process or in child processes.
//!
//! The schedule has a thread of its own, because a workload may block the test's thread in a call to a frozen node.
//! That thread owns the cluster until the run ends. The two threads end a run in three steps:
//!
//! 1. When the last fault has healed, the schedule sets `is_over`.
//! 2. The workload finishes its current call, and then drops `end_workload`, for which the schedule waits.
//! 3. The schedule sends its result through `report`, and the test's thread receives it as `verdict`.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;

use api::diagnostic::{Code, Diagnostic};
use harness::chaos::{self, Chaos, Target};
use sdk::error::StartError;
use tokio::sync::oneshot;

/// Calls the workload again and again until the last fault has healed, and lets its last call finish. The cluster is
/// passed to `give_back` when this future ends or is dropped.
pub(super) async fn run<T: Target + Send + 'static>(
    mut cluster: T,
    give_back: impl FnOnce(T),
    chaos: Chaos,
    mut workload: impl AsyncFnMut(u64),
) -> Result<(), StartError> {
    let (timeline, is_over) = (cluster.timeline().clone(), Arc::new(AtomicBool::new(false)));
    let (report, mut verdict) = oneshot::channel();
    // Dropping `cancel` stops the thread.
    let (cancel, cancelled) = oneshot::channel();
    let (end_workload, workload_ended) = oneshot::channel::<()>();
    let is_over_flag = is_over.clone();
    // The timeline is the log of the faults. It is told which call of the workload is running.
    timeline.set_call(0);

    let thread = std::thread::spawn(move || {
        harness::runtime().block_on(async {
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
        for number in (0..).take_while(|_| !is_over.load(Ordering::Relaxed)) {
            timeline.set_call(number);
            workload(number).await;
            // A workload that fails without waiting must not starve the other tasks of the test.
            tokio::task::yield_now().await;
        }
        drop(end_workload);
    };
    // The verdict comes first only if the schedule has failed, or has given up waiting for the workload.
    let verdict = tokio::select! {
        verdict = &mut verdict => verdict,
        () = work => verdict.await,
    };
    // There is no verdict only if the thread has panicked, and joining it passes the panic on.
    verdict.unwrap_or(Ok(())).map_err(StartError::new)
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
const LAST_CALL_TIMEOUT: Duration = Duration::from_secs(120);
