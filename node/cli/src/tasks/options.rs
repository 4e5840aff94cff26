//! The flags for tasks that `submit`, `map` and `schedule` have in common.

pub(crate) mod changes;
mod commands;

use std::collections::BTreeMap;
use std::time::Duration;

use api::diagnostic::{Code, Diagnostic};
use api::parse;
use api::types::{Delivery, Encoding, Jitter, NewTask, millis};
use jiff::Timestamp;
use protocol::UnixTime;
use protocol::state::{Resources, When};
use sdk::error::Error;

pub(crate) use self::commands::{CommandOptions, command_task, folder};
use crate::shell::value::shown;

/// The settings of new tasks. A command with another default changes the flag with `mut_arg`.
#[derive(Debug, clap::Args)]
pub(crate) struct TaskOptions {
    /// Number of retries after failed attempts [default: 3, or 0 with --at-most-once]
    #[arg(long, value_name = "N")]
    retries: Option<u32>,
    /// Wait before the first retry; it doubles with every further one
    #[arg(long, value_parser = parse::duration, value_name = "TIME")]
    backoff: Option<Duration>,
    /// Longest wait before a retry; with the value of --backoff, the wait does not grow
    #[arg(long, value_parser = parse::duration, value_name = "TIME")]
    backoff_max: Option<Duration>,
    /// Random part of that wait: up to a quarter more, any part of the whole, or none [default: quarter]
    #[arg(long, value_parser = ["quarter", "full", "none"], value_name = "CHOICE")]
    jitter: Option<String>,
    /// Time limit for one attempt. A command then gets SIGTERM, and SIGKILL at most two seconds later
    #[arg(long, value_parser = parse::duration, value_name = "TIME")]
    attempt_timeout: Option<Duration>,
    /// Run each task at most once; it ends as `lost` if its worker dies
    #[arg(long)]
    at_most_once: bool,
    /// Accept a task even if no worker has a handler for its kind; it waits for one
    #[arg(long)]
    queue: bool,
    /// Start each task on this date at the earliest: `02:00`, `2026-12-24 02:00`, or with an offset
    #[arg(long, value_parser = parse::date, value_name = "DATE", conflicts_with = "start_in")]
    at: Option<UnixTime>,
    /// Start each task this long after its submission at the earliest
    #[arg(long = "in", value_parser = parse::duration, value_name = "TIME")]
    start_in: Option<Duration>,
    /// Let a task fail if it has not ended by this date, or this long after its submission
    #[arg(long, value_parser = parse::when, value_name = "DATE|TIME")]
    deadline: Option<When>,
    /// Tasks with a higher priority come first
    #[arg(long, allow_negative_numbers = true)]
    priority: Option<i32>,
    /// Run only on nodes with this label; repeat the flag for further labels
    #[arg(long, value_parser = parse::label, value_name = "KEY=VALUE")]
    needs: Vec<(String, String)>,
    #[command(flatten)]
    pub(crate) resources: AskedResources,
    /// Run only under this limit, which `tenure limit set` sets; repeat the flag for further limits
    #[arg(long = "limit", value_name = "NAME")]
    limits: Vec<String>,
    /// Run only one task at a time for this key, such as `customer-17`, also if other programs name it
    #[arg(long, value_name = "KEY")]
    one_per: Option<String>,
    /// Let an attempt go on for this long without a master, at most 24h; two attempts may then overlap
    #[arg(long, value_parser = parse::duration, value_name = "TIME", conflicts_with_all = ["limits", "one_per"])]
    survive_outage: Option<Duration>,
    /// Tenant of the task; at equal priority, the tenant that holds least goes first
    #[arg(long, value_name = "NAME")]
    tenant: Option<String>,
    /// Text that each attempt gets beside its input, such as a request id; repeat the flag for further headers
    #[arg(long = "task-header", value_parser = header, value_name = "NAME=VALUE")]
    headers: Vec<(String, String)>,
    /// Time that the record of a task is kept after its end [default: 1h, if dead 4d]
    #[arg(long, value_parser = parse::duration, value_name = "TIME")]
    keep: Option<Duration>,
}

impl TaskOptions {
    /// Returns a task with these settings, to which the command adds the kind and the payload.
    pub(crate) fn task(&self) -> Result<NewTask, Diagnostic> {
        check_needs(&self.needs)?;
        let (deadline_in_ms, deadline_at) = match self.deadline {
            Some(When::In(span)) => (Some(millis(span)), None),
            Some(When::At(date)) => (None, Some(in_words(date))),
            None => (None, None),
        };
        Ok(NewTask {
            delivery: self.at_most_once.then_some(Delivery::AtMostOnce),
            queue: self.queue,
            start_in_ms: self.start_in.map(millis),
            start_at: self.at.map(in_words),
            deadline_in_ms,
            deadline_at,
            retries: self.retries,
            backoff_ms: self.backoff.map(millis),
            backoff_max_ms: self.backoff_max.map(millis),
            jitter: self.jitter.as_deref().map(Jitter::from),
            timeout_ms: self.attempt_timeout.map(millis),
            priority: self.priority,
            needs: self.needs.iter().cloned().collect(),
            resources: self.resources.amounts()?.into_iter().filter(|(_, amount)| *amount > 0).collect(),
            limits: self.limits.clone(),
            one_per: self.one_per.clone(),
            survive_outage_ms: self.survive_outage.map(millis),
            tenant: self.tenant.clone(),
            headers: self.headers.iter().cloned().collect(),
            keep_ms: self.keep.map(millis),
            ..NewTask::default()
        })
    }
}

/// The amounts that tasks ask for.
#[derive(Debug, clap::Args)]
pub(crate) struct AskedResources {
    /// Number of processors that each task takes of its worker
    #[arg(long, value_parser = whole_number, value_name = "N")]
    cpus: Option<u64>,
    /// Memory that each task takes of its worker, such as 8GiB; a command that uses more is stopped
    #[arg(long, value_parser = parse::memory, value_name = "SIZE")]
    memory: Option<u64>,
    /// Number of GPUs that each task gets for itself
    #[arg(long, value_parser = whole_number, value_name = "N")]
    gpus: Option<u64>,
    /// Amount that each task takes of another resource that workers offer; repeat the flag for further resources
    #[arg(long, value_parser = parse::resource, value_name = "NAME=N")]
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

/// Returns amounts by name. Refuses two for one name, and those that the cluster would refuse for each task.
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

/// Returns a date as a node accepts it.
fn in_words(date: UnixTime) -> String {
    let date = i64::try_from(date.0).ok().and_then(|date| Timestamp::from_millisecond(date).ok());
    date.unwrap_or(Timestamp::MAX).to_string()
}

fn whole_number(text: &str) -> Result<u64, String> {
    text.parse().map_err(|_| "a whole number is needed, such as 1 or 2".to_owned())
}

fn header(text: &str) -> Result<(String, String), String> {
    parse::label(text).map_err(|_| format!("`{text}` is not a header; use NAME=VALUE"))
}

/// Refuses two values of `--needs` for one label. No node has both, and a task has room for only one.
fn check_needs(needs: &[(String, String)]) -> Result<(), Diagnostic> {
    for (key, value) in needs {
        if let Some((_, other)) = needs.iter().find(|(name, other)| name == key && other != value) {
            let why = format!("--needs {key}={value} and --needs {key}={other} exclude each other");
            return Err(Diagnostic::new(Code::Usage, why).hint("give the nodes that may run the task a common label"));
        }
    }
    Ok(())
}
