//! Runs a workload beside a schedule of faults, on either kind of test cluster.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use api::diagnostic::{Code, Diagnostic};
use harness::chaos::{Round, Schedule};
use sdk::error::StartError;
use tokio::time::{sleep, timeout};

use super::timeline::Timeline;

/// A cluster into which a schedule injects its faults.
pub(super) trait Target {
    fn timeline(&self) -> &Timeline;

    async fn inject(&mut self, round: &Round) -> Result<(), StartError>;

    /// Ends all faults, and waits until all nodes work.
    async fn recover(&mut self) -> Result<(), StartError>;
}

/// Calls the workload again and again until the last fault has healed, and lets its last call finish.
pub(super) async fn run(
    target: &mut impl Target,
    schedule: Schedule,
    mut workload: impl AsyncFnMut(u64),
) -> Result<(), StartError> {
    let is_over = AtomicBool::new(false);
    let mut work = std::pin::pin!(async {
        for number in (0..).take_while(|_| !is_over.load(Ordering::Relaxed)) {
            workload(number).await;
            // A workload that fails without waiting must not starve the schedule.
            tokio::task::yield_now().await;
        }
    });
    tokio::select! {
        injected = inject_all(target, schedule) => injected?,
        () = &mut work => unreachable!("the workload ends only after the schedule"),
    }
    is_over.store(true, Ordering::Relaxed);
    timeout(LAST_CALL, work).await.map_err(|_| {
        let why = format!("a call of the workload has not returned within {LAST_CALL:?} after the last fault");
        StartError::new(Diagnostic::new(Code::Fatal, why))
    })
}

async fn inject_all(target: &mut impl Target, mut schedule: Schedule) -> Result<(), StartError> {
    target.timeline().note_seed(schedule.seed);
    target.recover().await?;
    sleep(WARM_UP).await;
    for round in &mut schedule {
        sleep(round.calm).await;
        target.timeline().note(&round);
        target.inject(&round).await?;
        sleep(round.duration).await;
        target.recover().await?;
        target.timeline().note("recovered");
    }
    // Time is left only if no fault is possible.
    sleep(schedule.time_left).await;
    Ok(())
}

/// The time for which the workload runs before the schedule begins. A fault shows bugs only while work is under way.
const WARM_UP: Duration = Duration::from_secs(2);

const LAST_CALL: Duration = Duration::from_secs(120);
