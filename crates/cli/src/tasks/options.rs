//! The flags for tasks that `submit`, `map` and `schedule` have in common.

pub(crate) mod changes;
mod commands;
mod exported;
pub(super) mod headings;
mod retries;

use std::collections::BTreeMap;
use std::time::Duration;

use jiff::Timestamp;
use tenure_api::diagnostic::{Code, Diagnostic};
use tenure_api::parse;
use tenure_api::types::{Delivery, Encoding, NewTask, TaskOptions, millis};
use tenure_protocol::UnixTime;
use tenure_sdk::error::Error;
use tenure_state::bounds::MIN_KEEP;
use tenure_state::{Resources, When};

pub(crate) use self::commands::{CommandOptions, command_task, folder, real_folder};
use self::retries::RetryFlags;
use crate::shell::output::Output;
use crate::shell::times;
use crate::shell::value::shown;

/// The settings of new tasks. A command with another default changes the flag with `mut_arg`.
#[derive(Debug, clap::Args)]
pub(crate) struct TaskOptionArgs {
    #[command(flatten)]
    retry: RetryFlags,
    /// Run each task at most once. If its worker dies, the task ends as `lost` instead of running again
    #[arg(long, help_heading = headings::RETRIES)]
    at_most_once: bool,
    /// Accept the task even if no worker handles its type yet, and let it wait for one. This is a switch, not the name
    /// of a queue: tasks are routed by their type and by --needs
    #[arg(long, help_heading = headings::SCHEDULING)]
    queue: bool,
    /// Do not start a task before this time: `02:00`, `2026-12-24 02:00`, or a time with a UTC offset
    #[arg(long, value_parser = parse::date, value_name = "DATE", conflicts_with = "start_in")]
    #[arg(help_heading = headings::SCHEDULING)]
    at: Option<UnixTime>,
    /// Do not start a task until this long after its submission
    #[arg(long = "in", value_parser = parse::duration, value_name = "TIME")]
    #[arg(visible_alias = "delay", help_heading = headings::SCHEDULING)]
    start_in: Option<Duration>,
    /// Fail a task if it has not finished by this time, or this long after its submission
    #[arg(long, value_parser = parse::when, value_name = "DATE|TIME", help_heading = headings::SCHEDULING)]
    deadline: Option<When>,
    /// Priority; tasks with a higher priority start first
    #[arg(long, allow_negative_numbers = true, help_heading = headings::SCHEDULING)]
    priority: Option<i32>,
    /// Run only on nodes with this label; may be repeated
    #[arg(long, value_parser = parse::label, value_name = "KEY=VALUE", help_heading = headings::RESOURCES)]
    needs: Vec<(String, String)>,
    #[command(flatten)]
    pub(crate) resources: AskedResources,
    /// Apply this concurrency or rate limit, which you create with `tenure limit set`; may be repeated
    #[arg(long = "limit", value_name = "NAME", help_heading = headings::SCHEDULING)]
    limits: Vec<String>,
    /// Run only one task at a time with this key, such as `customer-17`, including tasks that other programs submit
    #[arg(long, value_name = "KEY", help_heading = headings::SCHEDULING)]
    one_per: Option<String>,
    /// Let an attempt keep running for this long while the cluster has no master, at most 24h. Two attempts of the task
    /// may then overlap
    #[arg(long, value_parser = parse::duration, value_name = "TIME", conflicts_with_all = ["limits", "one_per"])]
    #[arg(help_heading = headings::RETRIES)]
    survive_outage: Option<Duration>,
    /// Tenant (customer or team) of the task. At equal priority, the tenant that currently uses the least capacity goes
    /// first
    #[arg(long, value_name = "NAME", help_heading = headings::SCHEDULING)]
    tenant: Option<String>,
    /// Header that each attempt receives along with its input, such as a request ID; may be repeated
    #[arg(long = "task-header", value_parser = header, value_name = "NAME=VALUE", help_heading = headings::RECORD)]
    headers: Vec<(String, String)>,
    /// Exact retention period of the result, the steps and the key of a finished task, from 10s to 30d [default: 1h
    /// for the key, up to 7d for the rest, or 4d for a dead task]
    #[arg(long, value_parser = parse::duration, value_name = "TIME")]
    #[arg(visible_alias = "retention", help_heading = headings::RECORD)]
    pub(crate) keep: Option<Duration>,
}

impl TaskOptionArgs {
    /// Returns a task with these settings, to which the command adds the task type and the payload.
    pub(crate) fn task(&self) -> Result<NewTask, Diagnostic> {
        check_needs(&self.needs)?;
        let (deadline_in_ms, deadline_at) = match self.deadline {
            Some(When::In(span)) => (Some(millis(span)), None),
            Some(When::At(date)) => (None, Some(date_text(date))),
            None => (None, None),
        };
        Ok(NewTask {
            delivery: self.at_most_once.then_some(Delivery::AtMostOnce),
            queue: self.queue,
            start_in_ms: self.start_in.map(millis),
            start_at: self.at.map(date_text),
            deadline_in_ms,
            deadline_at,
            priority: self.priority,
            needs: self.needs.iter().cloned().collect(),
            resources: self.resources.amounts()?.into_iter().filter(|(_, amount)| *amount > 0).collect(),
            limits: self.limits.clone(),
            one_per: self.one_per.clone(),
            survive_outage_ms: self.survive_outage.map(millis),
            tenant: self.tenant.clone(),
            headers: self.headers.iter().cloned().collect(),
            keep_ms: self.keep.map(millis),
            ..NewTask::from(self.retry.settings())
        })
    }
}

/// Returns the options that are shown only if they are set. Each has its flag, the phrase with which `task get` and
/// `schedule get` introduce it, and its value.
pub(super) fn shown_if_set(options: &TaskOptions) -> Vec<(&'static str, &'static str, Option<String>)> {
    vec![
        ("--one-per", "one per", options.one_per.clone()),
        ("--survive-outage", "survives outage", options.survive_outage_ms.map(times::exact)),
    ]
}

/// Tells the user if the cluster retains tasks for longer than `--keep` says.
pub(crate) fn note_short_keep(keep: Option<Duration>, output: &Output) {
    if keep.is_some_and(|keep| keep < MIN_KEEP) {
        output.note(format!("--keep is raised to its minimum of {MIN_KEEP:?}"));
    }
}

/// The amounts that tasks ask for.
#[derive(Debug, clap::Args)]
pub(crate) struct AskedResources {
    /// Number of CPUs that each task reserves on its worker
    #[arg(long, value_parser = whole_number, value_name = "N")]
    #[arg(help_heading = headings::RESOURCES)]
    cpus: Option<u64>,
    /// Memory that each task reserves on its worker, such as 8GiB; a command that uses more is stopped
    #[arg(long, value_parser = parse::memory, value_name = "SIZE", help_heading = headings::RESOURCES)]
    memory: Option<u64>,
    /// Number of GPUs that each task gets for its exclusive use
    #[arg(long, value_parser = whole_number, value_name = "N")]
    #[arg(help_heading = headings::RESOURCES)]
    gpus: Option<u64>,
    /// Amount of a custom resource that each task reserves on its worker, such as `licence=1`; may be repeated
    #[arg(long, value_parser = parse::resource, value_name = "NAME=N", help_heading = headings::RESOURCES)]
    resource: Vec<(String, u64)>,
}

impl AskedResources {
    /// Returns the amounts that the user has named, also those that are zero.
    pub(crate) fn amounts(&self) -> Result<BTreeMap<String, u64>, Diagnostic> {
        let standard = [("cpus", self.cpus), ("memory", self.memory), ("gpus", self.gpus)];
        let mut named = self.resource.clone();
        named.extend(standard.into_iter().filter_map(|(name, amount)| Some((name.to_owned(), amount?))));
        checked_amounts(&named)
    }
}

/// Returns resource amounts by name. Refuses two amounts for one resource, and amounts that the cluster would refuse.
pub(crate) fn checked_amounts(named: &[(String, u64)]) -> Result<BTreeMap<String, u64>, Diagnostic> {
    let amounts = parse::amounts_by_name(named).map_err(|why| Diagnostic::new(Code::Usage, why))?;
    Resources::from_iter(named.iter().cloned()).check().map_err(Error::from)?;
    Ok(amounts)
}

/// Returns a task with these settings that has exactly these bytes as its input.
pub(crate) fn payload_task(payload: &[u8], settings: NewTask) -> NewTask {
    match shown(payload) {
        (payload_base64, Some(Encoding::Base64)) => NewTask { payload_base64, ..settings },
        (payload_text, _) => NewTask { payload_text, ..settings },
    }
}

/// Returns a date as an RFC 3339 timestamp, the form that a node accepts.
fn date_text(date: UnixTime) -> String {
    let date = i64::try_from(date.0).ok().and_then(|date| Timestamp::from_millisecond(date).ok());
    date.unwrap_or(Timestamp::MAX).to_string()
}

fn whole_number(text: &str) -> Result<u64, String> {
    text.parse().map_err(|_| "a whole number is needed, such as 1 or 2".to_owned())
}

fn header(text: &str) -> Result<(String, String), String> {
    parse::label(text).map_err(|_| format!("`{text}` is not a header; use NAME=VALUE"))
}

/// Refuses two values of `--needs` for one label. No node has both, and a task can store only one.
fn check_needs(needs: &[(String, String)]) -> Result<(), Diagnostic> {
    for (key, value) in needs {
        if let Some((_, other)) = needs.iter().find(|(name, other)| name == key && other != value) {
            let why = format!("--needs {key}={value} and --needs {key}={other} exclude each other");
            return Err(Diagnostic::new(Code::Usage, why).hint("give the nodes that may run the task a common label"));
        }
    }
    Ok(())
}
