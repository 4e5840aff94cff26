//! The dates and durations in the response for a task.
//!
//! The cluster records times in cluster time. The replicated `Calendar` converts them into wall-clock dates.

use std::time::Duration;

use tenure_api::parse::date_text;
use tenure_api::types::{Task, TaskEventKind};
use tenure_protocol::ClusterTime;
use tenure_sdk::client::ClientInternals as _;
use tenure_state::{Calendar, Query};

use crate::http::HttpState;

impl HttpState {
    /// Returns the dates of cluster times, as this node knows them. A response is useful without dates, so the calendar
    /// is empty if it cannot be read.
    pub(super) async fn calendar(&self) -> Calendar {
        match self.node.calendar() {
            Some(calendar) => calendar,
            None => Box::pin(self.ask_for_calendar()).await,
        }
    }

    /// Like [`Self::calendar`], but with a query, which also works on a node that does not hold the log.
    async fn ask_for_calendar(&self) -> Calendar {
        let client = self.node.client().timeout(TIMEOUT).stale();
        client.read(Query::Calendar).await.ok().and_then(|answer| answer.try_into().ok()).unwrap_or_default()
    }
}

/// Adds the dates of all times in a task, and the durations of its attempts.
pub(super) fn add_dates(task: &mut Task, calendar: &Calendar) {
    let date_ms = |time_ms: u64| calendar.date_of(ClusterTime(time_ms)).map(|date| date.0);
    let date = |time_ms: u64| date_of(ClusterTime(time_ms), calendar);
    task.submitted_at = date(task.submitted_ms);
    task.not_before_at = task.not_before_ms.and_then(date);
    task.deadline_at = task.deadline_ms.and_then(date);
    task.ended_at = task.ended_ms.and_then(date);
    // The difference of dates includes the time without a master. Times from before release 0.4.0 have no date, so
    // their cluster times are subtracted instead.
    let between = |from_ms: u64, to_ms: u64| {
        let (from_ms, to_ms) = date_ms(from_ms).zip(date_ms(to_ms)).unwrap_or((from_ms, to_ms));
        to_ms.saturating_sub(from_ms)
    };
    let mut running_attempt = None;
    for event in &mut task.history {
        event.date = date(event.at_ms);
        let at_ms = event.at_ms;
        match event.event {
            TaskEventKind::Assigned => running_attempt = Some((event.attempt, at_ms)),
            TaskEventKind::LateResultRefused => {}
            _ => {
                let begin = running_attempt.take_if(|(attempt, _)| *attempt == event.attempt);
                event.duration_ms = begin.map(|(_, since_ms)| between(since_ms, at_ms));
            }
        }
    }
}

/// Returns the date of a time in the format of responses, if the calendar knows it.
pub(super) fn date_of(time: ClusterTime, calendar: &Calendar) -> Option<String> {
    calendar.date_of(time).and_then(date_text)
}

/// Time limit for reading the calendar, on a node that does not hold the log.
const TIMEOUT: Duration = Duration::from_secs(1);

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;

    #[test]
    fn an_attempt_that_began_before_the_first_date_has_its_true_duration() {
        let spans = json!([{ "since": 2_000, "ahead_ms": 1_800_000_000_000_u64 }]);
        let calendar = from_value(json!({ "spans": spans, "resumed": 0 })).unwrap();
        let event = |event, at_ms| tenure_api::types::TaskEvent { event, at_ms, ..Default::default() };
        let history = vec![event(TaskEventKind::Assigned, 1_000), event(TaskEventKind::Done, 4_000)];
        let mut task = Task { history, ..Task::default() };
        add_dates(&mut task, &calendar);
        assert_eq!(task.history[1].duration_ms, Some(3_000));
    }
}
