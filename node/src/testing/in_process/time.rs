//! Skips the time between the timers of a test cluster, so that a test of a workflow that sleeps for a month ends in
//! seconds. `advance` alternates between waiting for the work that is due and skipping to the next timer.
//!
//! The master's `Outlook` tells which work is *due*, such as a task that can run, and when the next timer expires. Due
//! work that makes no progress is *stuck*, and does not hold the time back.

use std::collections::BTreeSet;
use std::time::{Duration, Instant, SystemTime};

use tenure_actors::StatusReader;
use tenure_state::{DueWork, Outlook};

use super::{POLL, TestCluster};
use crate::tasks::registry::warn;

impl TestCluster {
    /// Moves the time of the cluster forward, without waiting for it.
    ///
    /// The timers in between expire in their order, and the work that each one starts finishes before the time moves
    /// on. So a day lets an hourly schedule run 24 times, and a workflow can sleep again and again.
    ///
    /// ```
    /// # use std::time::Duration;
    /// # use tenure::prelude::*;
    /// # use tenure::testing::TestCluster;
    /// const DAY: Duration = Duration::from_secs(24 * 3600);
    ///
    /// #[task]
    /// async fn trial(cx: &TaskCx) -> Result<String, TaskError> {
    ///     cx.sleep("free month", 30 * DAY).await?;
    ///     Ok("charged".into())
    /// }
    ///
    /// # #[tokio::main] async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// let cluster = TestCluster::builder().task::<trial>().start().await?;
    /// let task = cluster.client(0).submit::<trial>(()).await?;
    /// cluster.advance(30 * DAY).await;
    /// assert_eq!(task.result().await?, "charged");
    /// # Ok(()) }
    /// ```
    ///
    /// This moves the sleeps and timeouts of workflows, the timers of durable actors, schedules, retry delays, start
    /// times, deadlines and the lifetimes of keys. The result of a task stays readable, unless the task has its own
    /// `keep` time.
    ///
    /// Sessions and elections keep real time, so no lock is lost. So do `tokio::time` and `SystemTime::now()`: use
    /// [`now`](Self::now) for dates. Work that makes no progress for five seconds is left behind, with a warning.
    ///
    /// # Panics
    ///
    /// If the duration is longer than 100 years, or if the cluster has no master for a minute.
    pub async fn advance(&self, duration: Duration) {
        assert!(duration <= ADVANCE_MAX, "a test cluster advances by at most 100 years, not by {duration:?}");
        self.timeline.note(format_args!("advance the time by {}", tenure_api::parse::duration_text(duration)));
        let (mut remaining, mut stuck) = (duration, BTreeSet::new());
        let (mut master, mut outlook) = self.finish_due_work(&mut stuck).await;
        // A skip moves both the date and the cluster time. If the master is deposed before the skip is committed, only
        // the date has moved. `uncommitted` is the length of such a skip. The next iteration repeats the skip without
        // moving the date again.
        let mut uncommitted = Duration::ZERO;
        while !remaining.is_zero() {
            let until_timer = outlook.next_timer.map_or(remaining, |next| next.min(remaining));
            // A long skip stops shortly before the timer (see `APPROACH`).
            let planned = if until_timer > 2 * APPROACH { until_timer - APPROACH } else { until_timer };
            let step = if uncommitted.is_zero() { planned } else { uncommitted };
            let date_step = step - uncommitted;
            let is_skipped = master.skip_time(step, date_step).await;
            let target = outlook.time + step;
            (master, outlook) = self.finish_due_work(&mut stuck).await;
            if is_skipped && outlook.time >= target {
                (remaining, uncommitted) = (remaining - step, Duration::ZERO);
            } else if is_skipped {
                uncommitted = step;
            }
        }
    }

    /// Returns the date in the cluster: the real one, plus all the time that was [advanced](Self::advance).
    #[must_use]
    pub fn now(&self) -> SystemTime {
        SystemTime::UNIX_EPOCH + Duration::from_millis(self.clock.date().0)
    }

    /// Waits until no work is due, except for work that is stuck. Returns the master and its outlook: the cluster time,
    /// the due work, and the time until the next timer.
    async fn finish_due_work(&self, stuck: &mut BTreeSet<DueWork>) -> (StatusReader, Outlook) {
        // `seen` is the due work of the last poll, and `changed` is the time at which that set last changed.
        let (began, mut changed, mut seen) = (Instant::now(), Instant::now(), BTreeSet::new());
        loop {
            let master = self.members[self.connected_master().await].running().expect("the master runs").probe();
            if let Some(outlook) = master.outlook().await {
                if outlook.due != seen {
                    (changed, seen) = (Instant::now(), outlook.due.clone());
                }
                if !seen.is_subset(stuck) && (changed.elapsed() > STALL || began.elapsed() > BUSY_MAX) {
                    warn(&format!("the time of the test cluster advances beside unfinished work: {}", describe(&seen)));
                    stuck.clone_from(&seen);
                }
                if seen.is_subset(stuck) {
                    return (master, outlook);
                }
            }
            assert!(began.elapsed() < 2 * BUSY_MAX, "the time cannot advance, because the log is never at rest");
            tokio::time::sleep(POLL / 5).await;
        }
    }
}

fn describe(work: &BTreeSet<DueWork>) -> String {
    let described = work.iter().take(5).map(|work| match work {
        DueWork::Task(task, _) => format!("task {task}"),
        DueWork::Mailbox(_) => "a message for an actor".to_owned(),
        DueWork::Timer(_) => "an expired timer".to_owned(),
    });
    Vec::from_iter(described).join(", ")
}

/// The last second before a timer, which is skipped in a step of its own. The cluster mistakes a long step for an
/// outage, so a scheduled time at the end of that step would count as missed.
const APPROACH: Duration = Duration::from_secs(1);

/// The time without progress after which work counts as stuck.
const STALL: Duration = Duration::from_secs(5);

/// The longest wait for a cluster that never runs out of work.
const BUSY_MAX: Duration = Duration::from_mins(1);

const ADVANCE_MAX: Duration = Duration::from_hours(100 * 365 * 24);
