//! The metrics of schedules.

use tenure_state::ScheduleRuns;

use super::exposition::MetricsPage;

/// The name of a gauge, and its value for a schedule that has one.
type ScheduleGauge = (&'static str, fn(&ScheduleRuns) -> Option<u64>);

pub(super) fn add(page: &mut MetricsPage, schedules: &[ScheduleRuns]) {
    for (name, value_of) in GAUGES {
        if page.begin(name) {
            for (schedule, value) in schedules.iter().filter_map(|it| Some((it.name.as_str(), value_of(it)?))) {
                page.sample(name, &[("schedule", schedule)], value);
            }
        }
    }
}

/// The gauges of each schedule. A paused schedule has only the first gauge, so it raises no alert.
const GAUGES: [ScheduleGauge; 3] = [
    ("tenure_schedule_last_success_seconds", |it| it.runs.last_success.map(|date| date.0 / 1000)),
    ("tenure_schedule_last_due_seconds", |it| it.last_tick.filter(|_| !it.is_paused).map(|date| date.0 / 1000)),
    ("tenure_schedule_failures", |it| (!it.is_paused).then_some(it.runs.failures_in_a_row)),
];
