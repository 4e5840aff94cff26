//! The differences between a schedule and the one that replaces it, so that the CLI can tell the user what changes.
//! Each difference is named by the flag that sets it, as in `--overlap from skip to parallel`.
//!
//! There are two cases:
//!
//! * `schedule import` turns each job of a crontab into a request for a schedule (`NewSchedule`). `earlier` finds the
//!   schedule that a previous import has created for that job, and `between` compares it with the request.
//! * Other commands have the schedule as a node has reported it before and after a change. `shown` lists all
//!   differences, and `resets` only the flags that have gone back to their defaults.

use std::collections::BTreeMap;
use std::fmt::{self, Display};

use serde::Serialize;
use tenure_api::types::{Delivery, Missed, NewSchedule, Overlap, Schedule, TaskOptions};
use tenure_sdk::tasks::hooks::described;
use tenure_state::{TaskDefinition, TaskSpec};

use super::jobs::Planned;
use super::view::dates;
use crate::tasks::shown_options::as_flags;

/// A flag that gets another value.
#[derive(Debug, Serialize)]
pub(super) struct FlagChange {
    pub(super) flag: &'static str,
    from: Option<String>,
    to: Option<String>,
}

impl FlagChange {
    fn of(flag: &'static str, from: Option<impl Display>, to: Option<impl Display>) -> Option<Self> {
        let (from, to) = (from.map(|from| from.to_string()), to.map(|to| to.to_string()));
        (from != to).then_some(Self { flag, from, to })
    }
}

impl Display for FlagChange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [from, to] = [&self.from, &self.to].map(|value| value.as_deref().unwrap_or("none"));
        write!(f, "{} from {from} to {to}", self.flag)
    }
}

/// Returns the schedule that an earlier `schedule import` has created for this crontab job. It is looked up by its
/// name, then by the name that earlier releases gave it, and then by its content, because an import with other
/// `--needs` gives the same job another name.
pub(super) fn earlier<'a>(
    job: &Planned,
    new: &NewSchedule,
    present: &'a BTreeMap<String, Schedule>,
) -> Option<&'a Schedule> {
    present.get(&job.name).or_else(|| present.get(&job.former_name)).or_else(|| {
        // `job.order` is the input of the schedule's tasks: the command, and the name of the crontab that it is from.
        let command = Some(Schedule::command_line(job.order.command.iter().map(|word| &word.0)));
        present.values().find(|known| {
            let has_other_needs = known.options.as_ref().is_some_and(|options| options.needs != new.task.needs);
            has_other_needs && known.command == command && known.cron == new.cron && known.crontab == job.order.crontab
        })
    })
}

/// Returns the flags in which a schedule to import differs from the existing one.
pub(super) fn between(old: &Schedule, new: &NewSchedule) -> Vec<FlagChange> {
    // `definition` converts a task of the request into the cluster's form, and `described` puts a hook into words.
    let hook = new.on_failure.as_ref().and_then(|task| task.definition().ok());
    let mut all = vec![
        FlagChange::of("--tz", old.zone.as_ref(), new.zone.as_ref()),
        FlagChange::of("--overlap", Some(&old.overlap), new.overlap.as_ref()),
        FlagChange::of("--missed", Some(&old.missed), new.missed.as_ref()),
        FlagChange::of("--on-failure", old.on_failure.as_ref(), hook.map(|task| described(&task))),
    ];
    if let (Some(options), Ok(task)) = (&old.options, new.task.definition()) {
        // `as_flags` always lists the same flags in the same order, so the two lists can be compared pairwise.
        let flags = as_flags(options).into_iter().zip(as_flags(&TaskOptions::from(&task)));
        all.extend(flags.map(|((flag, from), (_, to))| FlagChange::of(flag, from, to)));
        all.push(FlagChange::of("--tenant", old.tenant.as_ref(), task.options.tenant));
    }
    all.into_iter().flatten().collect()
}

/// Returns the differences between two schedules as a node reports them, before and after `schedule set`.
pub(super) fn shown(old: &Schedule, new: &Schedule) -> Vec<FlagChange> {
    // These settings are not among `flags`. `dates` describes the timing: the cron expression or the interval.
    let work = [
        FlagChange::of("dates", dates(old), dates(new)),
        FlagChange::of("--kind", Some(&old.kind), Some(&new.kind)),
        FlagChange::of("command", old.command.as_ref(), new.command.as_ref()),
        FlagChange::of("--on-failure", old.on_failure.as_ref(), new.on_failure.as_ref()),
    ];
    work.into_iter().flatten().chain(changed_flags(old, new)).collect()
}

/// Returns the flags that have gone back to their defaults.
pub(super) fn resets(old: &Schedule, new: &Schedule) -> Vec<FlagChange> {
    // The defaults are the flags of a schedule in which nothing is set, not even the type or input of its task.
    let options = Some(TaskOptions::from(&TaskDefinition::from(TaskSpec::new("", ""))));
    let defaults = flags(&Schedule { options, overlap: Overlap::Skip, missed: Missed::Once, ..Schedule::default() });
    // The default of `--folder` is the directory of the caller, so any change of it may be unintended.
    let is_reset =
        |change: &FlagChange| change.flag == "--folder" || defaults.contains(&(change.flag, change.to.clone()));
    changed_flags(old, new).filter(is_reset).collect()
}

fn changed_flags(old: &Schedule, new: &Schedule) -> impl Iterator<Item = FlagChange> {
    flags(old).into_iter().zip(flags(new)).filter_map(|((flag, from), (_, to))| FlagChange::of(flag, from, to))
}

/// Returns the flags that have a default, with their values.
fn flags(schedule: &Schedule) -> Vec<(&'static str, Option<String>)> {
    let listed = |names: &[String]| (!names.is_empty()).then(|| names.join(","));
    let is_at_most_once = schedule.options.as_ref().is_some_and(|options| options.delivery == Delivery::AtMostOnce);
    let own = [
        ("--overlap", Some(schedule.overlap.to_string())),
        ("--missed", Some(schedule.missed.to_string())),
        ("--folder", schedule.folder.clone()),
        ("--send", listed(&schedule.send)),
        ("--return", listed(&schedule.returned)),
        ("--env", listed(&schedule.env)),
        ("--task-header", listed(&schedule.headers)),
        ("--tenant", schedule.tenant.clone()),
        ("--at-most-once", Some(is_at_most_once.to_string())),
    ];
    own.into_iter().chain(schedule.options.iter().flat_map(as_flags)).collect()
}
