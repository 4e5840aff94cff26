//! `tenure schedule`: tasks that the cluster submits again and again.

mod crontab;

use std::path::PathBuf;
use std::time::Duration;

use api::client::Cluster;
use api::diagnostic::{Code, Diagnostic};
use api::parse;
use api::tasks::schedules;
use api::types::{Document, Missed, NewSchedule, NewTask, Overlap, PageQuery, Schedule, ScheduleQuery, millis};
use jiff::tz::TimeZone;
use sdk::handler::exec::Exec;
use serde_json::json;

use self::crontab::{Crontab, Job};
use crate::shell::exit::Exit;
use crate::shell::frame::Frame;
use crate::shell::output::or_dash;
use crate::shell::value::{Short, Source};
use crate::tasks::options::{TaskOptions, command_task};

/// The verbs under `schedule`.
#[derive(Debug, clap::Subcommand)]
pub enum Verb {
    /// Add a schedule, or replace the one with this name
    ///
    /// Each date runs the command once, on one node, also if the master fails at that moment.
    Add(Box<Add>),
    /// List the schedules
    #[command(alias = "list")]
    Ls,
    /// Show the next dates of a schedule
    Next {
        /// Name of the schedule
        name: String,
        /// Number of dates
        #[arg(long, short = 'n', default_value_t = 5, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=100))]
        count: u32,
    },
    /// Run the command of a schedule at once, and print the task
    Run {
        /// Name of the schedule
        name: String,
    },
    /// Stop a schedule until it is resumed
    Pause {
        /// Name of the schedule
        name: String,
    },
    /// Let a paused schedule continue with its next date
    Resume {
        /// Name of the schedule
        name: String,
    },
    /// Remove a schedule; a command that runs goes on
    #[command(aliases = ["remove", "delete"])]
    Rm {
        /// Name of the schedule
        name: String,
    },
    /// Add a schedule for each line of a crontab, as `crontab -l` prints it
    ///
    /// A schedule has the name of its program and a hash of its line, so the same file can be imported again. If a line
    /// is invalid, nothing is added.
    Import {
        /// The file, or `-` for stdin
        file: PathBuf,
        /// Time zone of the dates, unless the file sets `CRON_TZ` [default: that of this machine]
        #[arg(long, value_name = "ZONE")]
        tz: Option<String>,
        /// Leave out lines that cannot become a schedule
        #[arg(long)]
        skip_invalid: bool,
        #[command(flatten)]
        choices: Box<Choices>,
    },
}

/// Flags of `schedule add`.
#[derive(Debug, clap::Args)]
pub struct Add {
    /// Name of the schedule
    name: String,
    /// Dates as a cron expression: minute, hour, day, month and day of the week, or `@daily`
    #[arg(long, value_parser = parse::cron, value_name = "EXPRESSION", required_unless_present = "every")]
    cron: Option<String>,
    /// Time zone of the expression [default: that of this machine]
    #[arg(long, value_name = "ZONE", conflicts_with = "every")]
    tz: Option<String>,
    /// Time between two dates
    #[arg(long, value_parser = parse::duration, value_name = "TIME", conflicts_with = "cron")]
    every: Option<Duration>,
    #[command(flatten)]
    choices: Choices,
    /// Submit a task of this kind instead of running a command
    #[arg(long, value_name = "KIND", conflicts_with = "command")]
    kind: Option<String>,
    /// Input of the task of this kind
    #[arg(long, value_name = "TEXT", requires = "kind", conflicts_with = "command")]
    payload: Option<String>,
    /// Command to run
    #[arg(last = true, value_name = "CMD", required_unless_present = "kind")]
    command: Vec<String>,
}

/// Flags for all new schedules.
#[derive(Debug, clap::Args)]
pub struct Choices {
    /// Effect of a date while the command of an earlier one still runs [default: skip]
    #[arg(long, value_parser = ["skip", "queue", "parallel"], value_name = "CHOICE")]
    overlap: Option<String>,
    /// Effect of dates that were missed because there was no master: one run for all of them, none, or all [default: once]
    #[arg(long, value_parser = ["once", "skip", "all"], value_name = "CHOICE")]
    missed: Option<String>,
    #[command(flatten)]
    options: TaskOptions,
}

pub async fn run(verb: Verb, frame: &Frame) -> Result<Exit, Diagnostic> {
    let (cluster, output) = (frame.cluster()?, &frame.output);
    match verb {
        Verb::Add(add) => {
            let (name, schedule) = add.schedule()?;
            let added = cluster.call(schedules::SET.document(), &name, &schedule).await?;
            show(&added, frame);
        }
        Verb::Ls => list(&cluster, frame).await?,
        Verb::Next { name, count } => {
            let schedule = cluster.call(schedules::GET.document(), &name, &ScheduleQuery { next: Some(count) }).await?;
            if output.is_json() {
                output.json(schedule);
            } else {
                schedule.next.iter().for_each(|date| output.line(date));
                if schedule.is_paused {
                    output.note(format!("{name} is paused; `tenure schedule resume` lets it continue"));
                }
            }
        }
        Verb::Run { name } => {
            let started = cluster.fetch(schedules::RUN.document().at(&name)).await?;
            if output.is_json() {
                output.json(started);
            } else {
                output.line(&started.id);
            }
        }
        Verb::Pause { name } => show(&cluster.fetch(schedules::PAUSE.document().at(&name)).await?, frame),
        Verb::Resume { name } => show(&cluster.fetch(schedules::RESUME.document().at(&name)).await?, frame),
        Verb::Rm { name } => {
            let removed = cluster.fetch(schedules::REMOVE.document().at(&name)).await?;
            if output.is_json() {
                output.json(removed);
            } else {
                output.note(format!("{name} is removed"));
            }
        }
        Verb::Import { file, tz, skip_invalid, choices } => {
            let settings = choices.options.task()?;
            let text = Source::of(None, Some(&file), Short::None).map_or(Ok(Vec::new()), Source::read)?;
            let Crontab { jobs, problems } = crontab::read(&String::from_utf8_lossy(&parse::text_of_file(&text)));
            if !problems.is_empty() && !skip_invalid {
                let error = Diagnostic::new(Code::Invalid, "the crontab has lines that cannot become a schedule")
                    .hint("correct them, or leave them out with --skip-invalid");
                return Err(problems.into_iter().fold(error, |error, problem| error.cause(problem)));
            }
            problems.iter().for_each(|problem| output.note(format!("left out: {problem}")));
            let zone = tz.unwrap_or_else(own_zone);
            for Job { line, name, cron, zone: of_job, exec } in jobs {
                let zone = Some(of_job.unwrap_or_else(|| zone.clone()));
                let task = command_task(&exec, &settings);
                let schedule = NewSchedule { cron: Some(cron), zone, ..choices.schedule(task) };
                let added = cluster.call(schedules::SET.document(), &name, &schedule).await;
                show(&added.map_err(|error| error.cause(format!("line {line} of the crontab")))?, frame);
            }
        }
    }
    Ok(Exit::OK)
}

impl Add {
    fn schedule(self) -> Result<(String, NewSchedule), Diagnostic> {
        let Self { name, cron, tz, every, choices, kind, payload, command } = self;
        let settings = choices.options.task()?;
        let task = match kind {
            Some(kind) => NewTask { kind, payload_text: payload, ..settings },
            None => command_task(&Exec { command, ..Exec::default() }, &settings),
        };
        let zone = cron.is_some().then(|| tz.unwrap_or_else(own_zone));
        Ok((name, NewSchedule { cron, zone, every_ms: every.map(millis), ..choices.schedule(task) }))
    }
}

impl Choices {
    fn schedule(&self, task: NewTask) -> NewSchedule {
        let overlap = self.overlap.as_deref().map(Overlap::from);
        let missed = self.missed.as_deref().map(Missed::from);
        NewSchedule { overlap, missed, task, ..NewSchedule::default() }
    }
}

async fn list(cluster: &Cluster, frame: &Frame) -> Result<(), Diagnostic> {
    let mut list = frame.output.list("schedules", &["SCHEDULE", "DATES", "KIND", "NEXT", "LAST TASK", "SKIPPED"]);
    let mut pages = cluster.pages(schedules::LIST.rows(), PageQuery::default(), u32::MAX);
    while let Some(page) = pages.next().await? {
        list.page(&page.schedules, |schedule| &schedule.name, |schedule| cells(schedule));
    }
    list.end(json!({}));
    Ok(())
}

fn show(schedule: &Document<Schedule>, frame: &Frame) {
    let output = &frame.output;
    if output.is_json() {
        return output.json(schedule);
    }
    match schedule.next.first() {
        Some(next) => output.line(format!("{}  next: {next}", schedule.name)),
        None => output.line(format!("{}  paused", schedule.name)),
    }
}

fn cells(schedule: &Schedule) -> Vec<String> {
    let every = schedule.every_ms.map(|every| format!("every {:?}", Duration::from_millis(every)));
    let zone = schedule.zone.as_deref().unwrap_or_default();
    let dates = schedule.cron.as_ref().map(|cron| format!("{cron} {zone}")).or(every);
    let next = if schedule.is_paused { Some("paused") } else { schedule.next.first().map(String::as_str) };
    vec![
        schedule.name.clone(),
        or_dash(dates),
        schedule.kind.clone(),
        or_dash(next),
        or_dash(schedule.last_task.as_ref()),
        skipped(schedule),
    ]
}

/// Returns the number of skipped dates with their reasons, such as `3 (2 overlap, 1 missed)`.
fn skipped(schedule: &Schedule) -> String {
    let by = schedule.skipped_by.unwrap_or_default();
    let counts = [(by.overlap, "overlap"), (by.missed, "missed"), (by.draining, "draining")];
    let reasons = counts.iter().filter(|(count, _)| *count > 0).map(|(count, reason)| format!("{count} {reason}"));
    match reasons.collect::<Vec<_>>().join(", ") {
        reasons if reasons.is_empty() => schedule.skipped.to_string(),
        reasons => format!("{} ({reasons})", schedule.skipped),
    }
}

/// Returns the name of this machine's time zone.
fn own_zone() -> String {
    TimeZone::system().iana_name().unwrap_or("UTC").to_owned()
}

#[cfg(test)]
mod tests {
    use clap::{Args as _, Command, FromArgMatches as _};

    use super::*;

    #[test]
    fn the_flags_for_tasks_are_in_the_schedule() {
        let words = ["add", "nightly", "--cron", "@daily", "--priority", "-5", "--keep", "48h", "--", "true"];
        let matches = Add::augment_args(Command::new("add")).try_get_matches_from(words).expect("valid flags");
        let (name, schedule) = Add::from_arg_matches(&matches).expect("the flags are complete").schedule().unwrap();
        assert_eq!((name.as_str(), schedule.cron.as_deref()), ("nightly", Some("@daily")));
        assert_eq!((schedule.task.priority, schedule.task.keep_ms), (Some(-5), Some(48 * 3_600_000)));
    }
}
