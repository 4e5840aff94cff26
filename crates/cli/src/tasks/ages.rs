//! The age of a task, and the duration of its last attempt.
//!
//! Both are computed from wall-clock dates, because cluster time stands still without a master. Tasks from before
//! release 0.4.0 have no dates, so cluster time takes their place.

use std::time::Duration;

use jiff::Timestamp;
use tenure_api::client::Cluster;
use tenure_api::cluster::status;
use tenure_api::types::{Task, TaskEventKind, TaskState};

use crate::shell::times;

/// The current time, by the clock of this machine and in cluster time.
#[derive(Clone, Copy, Debug)]
pub(super) struct CurrentTime {
    date: Timestamp,
    cluster_ms: Option<u64>,
}

impl CurrentTime {
    pub(super) fn local() -> Self {
        Self { date: Timestamp::now(), cluster_ms: None }
    }

    /// Also asks a node for the cluster time. A list is useful without ages, so a failure is no error.
    pub(super) async fn with_cluster_time(cluster: &Cluster) -> Self {
        let status = cluster.clone().timeout(TIMEOUT).fetch(status::STATUS.at(())).await;
        Self { cluster_ms: status.ok().and_then(|status| status.tasks).map(|tasks| tasks.time_ms), ..Self::local() }
    }

    /// Returns the time since a task was submitted.
    pub(super) fn age_ms(self, task: &Task) -> Option<u64> {
        self.since_ms(task.submitted_at.as_deref(), task.submitted_ms)
    }

    /// Returns the time that the last attempt took, or has taken so far.
    pub(super) fn duration_ms(self, task: &Task) -> Option<u64> {
        let start = task.history.iter().rposition(|event| event.event == TaskEventKind::Assigned)?;
        let (start, later) = task.history[start..].split_first()?;
        if task.state == TaskState::Assigned {
            return self.since_ms(start.date.as_deref(), start.at_ms);
        }
        // Find the event that has ended the attempt. A suspended attempt has none, so its duration is unknown.
        let end = later
            .iter()
            .find(|event| event.event != TaskEventKind::LateResultRefused && event.attempt == start.attempt)?;
        Some(end.duration_ms.unwrap_or(end.at_ms.saturating_sub(start.at_ms)))
    }

    /// Returns the time since a date, or else since a cluster time.
    fn since_ms(self, date: Option<&str>, cluster_ms: u64) -> Option<u64> {
        match date.and_then(|date| date.parse().ok()) {
            Some(date) => Some(times::between(date, self.date)),
            None => Some(self.cluster_ms?.saturating_sub(cluster_ms)),
        }
    }
}

/// Time limit for reading the cluster time.
const TIMEOUT: Duration = Duration::from_secs(2);

#[cfg(test)]
mod tests {
    use tenure_api::types::TaskEvent;

    use super::*;

    fn now() -> CurrentTime {
        CurrentTime { date: "2026-12-24T12:00Z".parse().unwrap(), cluster_ms: Some(9_000) }
    }

    #[test]
    fn an_age_comes_from_the_date_or_else_from_cluster_time() {
        assert_eq!(now().since_ms(Some("2026-12-24T11:59Z"), 2_000), Some(60_000));
        assert_eq!(now().since_ms(Some("2026-12-24T12:01Z"), 2_000), Some(0), "this machine's clock is late");
        assert_eq!(now().since_ms(None, 2_000), Some(7_000));
        assert_eq!(CurrentTime::local().since_ms(None, 2_000), None);
    }

    #[test]
    fn the_duration_is_that_of_the_last_attempt() {
        use TaskEventKind::{Assigned, Done, LateResultRefused, Released};
        let events = [(Assigned, 0), (Released, 10), (Assigned, 1_000), (LateResultRefused, 1_100), (Done, 1_500)];
        let events = events.map(|(event, at_ms)| TaskEvent { event, at_ms, ..TaskEvent::default() });
        let duration = |state, count: usize| {
            now().duration_ms(&Task { state, history: events[..count].to_vec(), ..Task::default() })
        };
        assert_eq!(duration(TaskState::Pending, 0), None);
        assert_eq!(duration(TaskState::Assigned, 4), Some(8_000));
        assert_eq!(duration(TaskState::Done, 5), Some(500));
    }
}
