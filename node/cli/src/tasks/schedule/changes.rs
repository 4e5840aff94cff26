//! The differences between the schedule that an earlier import has made of a job, and the one that it gets.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::{self, Display};

use api::types::{NewSchedule, NewTask, Schedule, TaskOptions, millis};
use protocol::state::TaskSpec;
use serde::Serialize;

use super::jobs::Planned;
use crate::shell::times;

/// A flag that gets another value.
#[derive(Debug, Serialize)]
pub(super) struct Change {
    flag: &'static str,
    from: Option<String>,
    to: Option<String>,
}

impl Change {
    fn of(flag: &'static str, from: Option<impl Display>, to: Option<impl Display>) -> Option<Self> {
        let (from, to) = (from.map(|from| from.to_string()), to.map(|to| to.to_string()));
        (from != to).then_some(Self { flag, from, to })
    }
}

impl Display for Change {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [from, to] = [&self.from, &self.to].map(|value| value.as_deref().unwrap_or("none"));
        write!(f, "{} from {from} to {to}", self.flag)
    }
}

/// Returns the schedule that a job has from an earlier import. With other needs, that schedule has another name.
pub(super) fn earlier<'a>(
    job: &Planned,
    new: &NewSchedule,
    present: &'a BTreeMap<String, Schedule>,
) -> Option<&'a Schedule> {
    present.get(&job.name).or_else(|| present.get(&job.former_name)).or_else(|| {
        let command = Some(Schedule::command_line(job.order.command.iter().map(|word| &word.0)));
        present.values().find(|known| {
            let has_other_needs = known.options.as_ref().is_some_and(|options| options.needs != new.task.needs);
            has_other_needs && known.command == command && known.cron == new.cron && known.crontab == job.order.crontab
        })
    })
}

/// Returns the changes. A node of an earlier release does not show the options of the task, so these are left out.
pub(super) fn between(old: &Schedule, new: &NewSchedule) -> Vec<Change> {
    let mut all = vec![
        Change::of("--tz", old.zone.as_ref(), new.zone.as_ref()),
        Change::of("--overlap", Some(&old.overlap), new.overlap.as_ref()),
        Change::of("--missed", Some(&old.missed), new.missed.as_ref()),
    ];
    if let Some(options) = &old.options {
        all.extend(of_options(options, &new.task));
        all.push(Change::of("--tenant", old.tenant.as_ref(), new.task.tenant.as_ref().filter(|name| !name.is_empty())));
    }
    all.into_iter().flatten().collect()
}

fn of_options(old: &TaskOptions, new: &NewTask) -> [Option<Change>; 7] {
    let default = TaskSpec::new("", "");
    let (keep_ms, timeout_ms) =
        (new.keep_ms.unwrap_or(millis(default.keep)), new.timeout_ms.unwrap_or(millis(default.timeout)));
    let timeout = |ms: u64| (ms > 0).then(|| times::exact(ms));
    let needs = |needs: &BTreeMap<String, String>| listed(needs.iter().map(|(key, value)| format!("{key}={value}")));
    [
        Change::of("--keep", Some(times::exact(old.keep_ms)), Some(times::exact(keep_ms))),
        Change::of("--needs", needs(&old.needs), needs(&new.needs)),
        Change::of("--retries", Some(old.retries), new.retries),
        Change::of("--attempt-timeout", timeout(old.timeout_ms), timeout(timeout_ms)),
        Change::of("--priority", Some(old.priority), new.priority.or(Some(default.priority))),
        Change::of("--limit", listed(old.limits.iter().cloned()), listed(new.limits.iter().cloned())),
        Change::of("--one-per", old.one_per.as_ref(), new.one_per.as_ref()),
    ]
}

/// Returns the values of a repeated flag, whose order has no meaning.
fn listed(values: impl Iterator<Item = String>) -> Option<String> {
    values.collect::<BTreeSet<_>>().into_iter().reduce(|all, value| format!("{all},{value}"))
}
