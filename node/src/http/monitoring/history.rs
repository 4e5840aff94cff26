//! `GET /v1/history`: the activity of the last hour, for charts.
//!
//! Each node reads the totals of the replicated state at intervals, and keeps them in memory. So every node can show
//! the whole cluster, also without a quorum, and nothing is written to the log for it. Counts such as the number of
//! attempts so far only grow, so the activity in an interval is the difference between two readings. This module is
//! unrelated to the task history.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use axum::http::HeaderMap;
use parking_lot::Mutex;
use tenure_api::cluster::history;
use tenure_api::types::{Activity, ActivitySample, Schema, millis};
use tenure_protocol::access::NodeRequest;
use tenure_protocol::effects::Part;
use tenure_sdk::client::{ClientInternals as _, polling};
use tenure_state::{Query, Summary};

use crate::http::HttpState;
use crate::http::access::admission;
use crate::http::cluster::status::TIMEOUT;
use crate::http::server::routes::{HandlerResult, Routes};

pub(crate) fn routes(routes: &mut Routes) {
    routes.add(history::GET, show);
}

/// The readings of the last hour, oldest first.
#[derive(Default)]
pub(crate) struct MetricsHistory(Mutex<VecDeque<MetricsSample>>);

/// The totals of the cluster at one moment.
#[derive(Clone)]
struct MetricsSample {
    at: Instant,
    /// Its `attempts` leave out the suspended ones, which have not failed.
    totals: Summary,
}

async fn show(state: HttpState, _: HeaderMap, (): (), (): ()) -> HandlerResult<Activity> {
    admission::allow(NodeRequest::Status)?;
    let present = totals(&state).await;
    Ok(Activity { schema: Schema, samples: state.history.samples(Instant::now(), present) })
}

/// Records the totals at intervals. It never returns.
pub(crate) async fn record(state: HttpState) {
    let began = Instant::now();
    // A node that replays its log at the start would record old activity as new.
    while !state.node.status().await.is_some_and(|status| status.has_caught_up || is_worker(&status)) {
        polling::pause(began.elapsed(), START_POLL).await;
    }
    loop {
        // Only a node that stores the log has its own statistics. Any other node asks a voter.
        let (totals, interval) = match state.node.stats().await {
            Some(stats) => (Some(without_suspensions(stats.state.summary, stats.state.suspensions)), INTERVAL),
            None => (totals(&state).await, REMOTE_INTERVAL),
        };
        if let Some(totals) = totals {
            state.history.note(MetricsSample { at: Instant::now(), totals });
        }
        tokio::time::sleep(interval).await;
    }
}

/// Returns the totals for a [`MetricsSample`]. Like the status, they need no quorum.
async fn totals(state: &HttpState) -> Option<Summary> {
    match state.node.client().timeout(TIMEOUT).read_stale(Query::Totals).await {
        Ok(tenure_state::Answer::Totals { summary, suspensions }) => Some(without_suspensions(summary, suspensions)),
        _ => None,
    }
}

fn without_suspensions(summary: Summary, suspensions: u64) -> Summary {
    Summary { attempts: summary.attempts.saturating_sub(suspensions), ..summary }
}

/// Returns true if the node has a master, and no log of its own.
fn is_worker(status: &tenure_protocol::replica::Status) -> bool {
    status.part == Part::Outside && status.master_fresh
}

impl MetricsHistory {
    fn note(&self, reading: MetricsSample) {
        let mut readings = self.0.lock();
        readings.retain(|old| reading.at.duration_since(old.at) <= RETENTION);
        // A node that has just begun to hold the log may have older totals than the voters that it asked before.
        if readings.back().is_none_or(|last| last.totals.revision <= reading.totals.revision) {
            readings.push_back(reading);
        }
    }

    fn samples(&self, now: Instant, present: Option<Summary>) -> Vec<ActivitySample> {
        let present = present.map(|totals| MetricsSample { at: now, totals });
        let readings: Vec<MetricsSample> = self.0.lock().iter().cloned().chain(present).collect();
        readings.windows(2).map(|pair| pair[1].since(&pair[0], now)).filter(|sample| sample.length_ms > 0).collect()
    }
}

impl MetricsSample {
    fn since(&self, earlier: &Self, now: Instant) -> ActivitySample {
        let growth = |total: fn(&Summary) -> u64| total(&self.totals).saturating_sub(total(&earlier.totals));
        ActivitySample {
            ago_ms: millis(now.duration_since(self.at)),
            length_ms: millis(self.at.duration_since(earlier.at)),
            waiting: self.totals.pending,
            running: self.totals.assigned,
            done: growth(|totals| totals.results_recorded),
            // Every attempt that is neither running nor has recorded a result counts as failed.
            failed_attempts: growth(|totals| totals.attempts.saturating_sub(totals.assigned + totals.results_recorded)),
            writes: growth(|totals| totals.revision.0),
        }
    }
}

const RETENTION: Duration = Duration::from_hours(1);

const INTERVAL: Duration = Duration::from_secs(5);

/// The interval of a node without the log. It asks a voter, and there may be thousands of such nodes.
const REMOTE_INTERVAL: Duration = Duration::from_secs(15);

/// Interval between two checks until the node has the data.
const START_POLL: Duration = Duration::from_millis(100);

#[cfg(test)]
mod tests {
    use tenure_protocol::Revision;

    use super::*;

    #[test]
    fn the_last_hour_is_kept_with_the_growth_of_each_interval() {
        let (history, begin) = (MetricsHistory::default(), Instant::now());
        let totals = |step: u64| {
            let (revision, attempts, results_recorded) = (Revision(10 * step), 6 * step, 3 * step);
            Summary { revision, attempts, results_recorded, assigned: step, pending: 7, ..Summary::default() }
        };
        for step in 0..1_000 {
            history.note(MetricsSample { at: begin + INTERVAL * step, totals: totals(step.into()) });
        }
        let now = begin + INTERVAL * 1_000;
        history.note(MetricsSample { at: now, totals: totals(5) });

        let samples = history.samples(now, Some(totals(1_000)));
        assert_eq!(samples[0].ago_ms + samples[0].length_ms, 3_600_000);
        let last = ActivitySample {
            ago_ms: 0,
            length_ms: 5_000,
            waiting: 7,
            running: 1_000,
            done: 3,
            failed_attempts: 2,
            writes: 10,
        };
        assert_eq!(samples.last(), Some(&last));
    }
}
