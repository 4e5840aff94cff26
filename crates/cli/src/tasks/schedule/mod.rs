//! `tenure schedule`: tasks that the cluster submits repeatedly, like cron jobs.
//!
//! This file defines the subcommands and dispatches them. A *run* of a schedule is the task that it submits for one
//! scheduled time, and its *hook* is the task that is submitted if a run fails.

mod changes;
mod crontab;
mod import;
mod jobs;
mod set;
mod sources;
mod view;

use std::ffi::OsString;
use std::time::Duration;

use tenure_api::diagnostic::{Code, Diagnostic};
use tenure_api::parse;
use tenure_api::tasks::schedules;
use tenure_api::types::{Missed, NewSchedule, NewTask, Overlap, Schedule, ScheduleQuery, millis};
use tenure_state::{JobSettings, When};

use self::view::{list, show, show_details};
use crate::shell::exit::Exit;
use crate::shell::frame::CommandFrame;
use crate::shell::output::Output;
use crate::tasks::hooks::HookArgs;
use crate::tasks::options::{CommandOptions, TaskOptionArgs, command_task, headings, note_short_keep};
use crate::tasks::sending::CommandFiles;
use crate::tasks::task_logs::{self, LogSelection, LogSubject};

/// The verbs under `schedule`.
#[derive(Debug, clap::Subcommand)]
pub enum Verb {
    /// Add a schedule, or replace the schedule with this name
    ///
    /// At each scheduled time, the cluster submits one task, even if the master fails at that moment. Like any task, it
    /// runs at least once: a command that fails is retried three times by default, and a command whose node dies runs
    /// again on another node. Use --retries to change the number of retries, or --at-most-once if the command must
    /// never run twice.
    Add(Box<AddScheduleArgs>),
    /// Change some settings of a schedule, and keep the others
    ///
    /// A setting whose flag you omit keeps its value. --send and --return replace the existing paths, and other
    /// repeatable flags add to the existing values. --on-failure replaces the hook together with all its options. Runs
    /// that have already been submitted do not change.
    Set(Box<set::Args>),
    /// List the schedules
    Ls,
    /// Show a schedule with its command, its options and the state of its last task
    Get {
        /// Name of the schedule
        name: String,
    },
    /// Print the output of the last run of a schedule
    Logs(ScheduleLogsArgs),
    /// Show the next scheduled times of a schedule
    Next {
        /// Name of the schedule
        name: String,
        /// Number of scheduled times to show
        #[arg(long, short = 'n', default_value_t = 5, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=100))]
        count: u32,
    },
    /// Start a run of a schedule immediately, and print its task
    Run {
        /// Name of the schedule
        name: String,
    },
    /// Stop submitting runs of a schedule until it is resumed
    Pause {
        /// Name of the schedule
        name: String,
    },
    /// Resume a paused schedule at its next scheduled time
    Resume {
        /// Name of the schedule
        name: String,
    },
    /// Remove a schedule; tasks that it has already submitted still run, and the waiting tasks are listed
    Rm {
        /// Name of the schedule
        name: String,
    },
    /// Add a schedule for each job in a crontab
    ///
    /// As with cron, a job runs in the home directory, and is not retried if it fails. Each schedule is named after its
    /// program and a hash of the job, so you can import the same file again, with the same flags, without creating
    /// duplicates. If any line is invalid, nothing is added.
    ///
    /// A repeated import removes the schedules of lines that were changed or deleted. `SHELL` and `CRON_TZ` work as in
    /// cron, and text after an unescaped `%` becomes the stdin of the command. `@reboot` is not supported.
    Import(Box<import::Args>),
}

/// Flags of `schedule add`.
#[derive(Debug, clap::Args)]
pub struct AddScheduleArgs {
    /// Name of the schedule
    name: String,
    /// Cron expression with five fields (minute, hour, day of the month, month, day of the week), or a shortcut such as
    /// `@daily`
    #[arg(long, value_parser = parse::cron, value_name = "EXPRESSION", required_unless_present = "every")]
    #[arg(help_heading = headings::TIMES)]
    cron: Option<String>,
    /// Time zone of the cron expression [default: this machine's time zone]
    #[arg(long, value_name = "ZONE", conflicts_with = "every")]
    #[arg(visible_alias = "timezone", help_heading = headings::TIMES)]
    tz: Option<String>,
    /// Run at this fixed interval instead of following a cron expression
    #[arg(long, value_parser = parse::duration, value_name = "TIME", conflicts_with = "cron")]
    #[arg(help_heading = headings::TIMES)]
    every: Option<Duration>,
    #[command(flatten)]
    flags: ScheduleFlags,
    /// Submit a task of this type instead of running a command
    #[arg(long, value_name = "KIND", visible_alias = "type")]
    #[arg(conflicts_with_all = ["command", "folder", "env", "send", "returned"])]
    kind: Option<String>,
    /// Input of the task, with --kind
    #[arg(long, value_name = "TEXT", requires = "kind", conflicts_with = "command")]
    payload: Option<String>,
    #[command(flatten)]
    command_options: CommandOptions,
    /// Command to run
    #[arg(last = true, value_name = "CMD", required_unless_present = "kind")]
    command: Vec<OsString>,
}

/// Flags of `schedule logs`.
#[derive(Debug, clap::Args)]
pub struct ScheduleLogsArgs {
    /// Name of the schedule
    name: String,
    #[command(flatten)]
    reading: LogSelection,
}

/// Flags for all new schedules.
#[derive(Debug, clap::Args)]
#[command(
    // A single start time cannot apply to all runs. The node rejects it and explains why.
    mut_arg("at", |flag| flag.hide(true)),
    mut_arg("deadline", |flag| flag
        .value_parser(|text: &str| parse::duration(text).map(When::In))
        .value_name("TIME")
        .help("Fail a run if it has not finished this long after its submission")),
)]
pub struct ScheduleFlags {
    /// Action when a run is due before the previous run has finished: skip the new run, queue it behind the previous
    /// run, or run both in parallel [default: skip]
    #[arg(long, value_parser = ["skip", "queue", "parallel"], value_name = "CHOICE", help_heading = headings::TIMES)]
    overlap: Option<String>,
    /// Action for runs that were missed while the cluster had no master: run once for all of them, skip them, or run
    /// them all [default: once]
    #[arg(long, value_parser = ["once", "skip", "all"], value_name = "CHOICE", help_heading = headings::TIMES)]
    missed: Option<String>,
    #[command(flatten)]
    task_options: TaskOptionArgs,
    #[command(flatten)]
    hook: HookArgs,
}

pub(crate) async fn run(verb: Verb, frame: &CommandFrame) -> Result<Exit, Diagnostic> {
    let (cluster, output) = (frame.cluster()?, &frame.output);
    match verb {
        Verb::Add(add) => {
            // Invalid flags are reported even if no node responds.
            add.flags.task_options.task()?;
            add.flags.hook.task()?;
            note_short_keep(add.flags.task_options.keep, output);
            let files = add.command_options.files.upload(Some(&add.name), &cluster, output).await?;
            let (name, schedule) = add.schedule(files)?;
            let earlier = cluster.fetch(schedules::GET.at(&name)).await.ok();
            let added = cluster.call(schedules::SET.document(), &name, &schedule).await?;
            show(&added, frame);
            if let Some(earlier) = earlier {
                warn_of_losses(&earlier, &added, output);
            }
        }
        Verb::Set(args) => set::run(*args, &cluster, frame).await?,
        Verb::Logs(ScheduleLogsArgs { name, reading }) => {
            return task_logs::print(LogSubject::Schedule(name), reading, frame).await;
        }
        Verb::Ls => list(&cluster, frame).await?,
        Verb::Get { name } => {
            show_details(&cluster, &cluster.fetch(schedules::GET.document().at(&name)).await?, output).await;
        }
        Verb::Next { name, count } => {
            let schedule = cluster.call(schedules::GET.document(), &name, &ScheduleQuery { next: Some(count) }).await?;
            if output.is_json() {
                output.json(schedule);
            } else {
                schedule.next.iter().for_each(|date| output.line(date));
                if schedule.is_paused {
                    output.note(format!("{name} is paused; `tenure schedule resume` resumes it"));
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
                view::note_removal(&removed, output);
            }
        }
        Verb::Import(args) => import::run(*args, &cluster, frame).await?,
    }
    Ok(Exit::OK)
}

impl AddScheduleArgs {
    /// Returns the name and the request for the new schedule. `files` are the uploads of its command.
    fn schedule(self, files: CommandFiles) -> Result<(String, NewSchedule), Diagnostic> {
        let Self { name, cron, tz, every, flags, kind, payload, command_options, command } = self;
        let mut settings = flags.task_options.task()?;
        if !command_options.files.returned.is_empty() {
            settings.keep_ms.get_or_insert(millis(RETURNED_KEEP));
        }
        let task = match kind {
            Some(kind) => NewTask { kind, payload_text: payload, ..settings },
            None => {
                let base = command_options.base_payload(command)?;
                command_task(&files.add_to(command_options.complete(base, &settings)), &settings)
            }
        };
        let zone = cron.is_some().then(|| given_or_local_zone(tz.as_deref())).transpose()?;
        Ok((name, NewSchedule { cron, zone, every_ms: every.map(millis), ..flags.schedule(task, &command_options)? }))
    }
}

impl ScheduleFlags {
    fn schedule(&self, task: NewTask, command: &CommandOptions) -> Result<NewSchedule, Diagnostic> {
        let overlap = self.overlap.as_deref().map(Overlap::from);
        let missed = self.missed.as_deref().map(Missed::from);
        let on_failure = self.hook.task_for(&task, command)?;
        Ok(NewSchedule { overlap, missed, task, on_failure, ..NewSchedule::default() })
    }
}

/// Names the settings that a schedule has lost, because it was added again without them.
fn warn_of_losses(old: &Schedule, new: &Schedule, output: &Output) {
    let (name, resets) = (&new.name, changes::resets(old, new));
    let hook = old.on_failure.as_ref().filter(|_| new.on_failure.is_none());
    if let Some(hook) = hook {
        output.warning(&format!("the hook of {name} is removed, because --on-failure is missing: {hook}"));
    }
    resets.iter().for_each(|reset| output.warning(&format!("adding {name} again has reset {reset}")));
    if hook.is_some() || !resets.is_empty() {
        output.note("`tenure schedule set` changes some settings and keeps the others");
    }
}

/// Returns the name of the time zone that the user has given, or else of this machine's time zone.
fn given_or_local_zone(given: Option<&str>) -> Result<String, Diagnostic> {
    let refusal = |why: String| Diagnostic::new(Code::Invalid, why).hint("name a zone, for example --tz Asia/Tokyo");
    match given {
        Some(name) if tenure_api::zones::find(name).is_some() => Ok(name.to_owned()),
        Some(name) => Err(refusal(format!("`{}` is not a time zone", name.escape_debug()))),
        None => tenure_api::zones::of_this_machine()
            .ok_or_else(|| refusal("cannot find the IANA name of this machine's time zone".to_owned())),
    }
}

/// The default retention period of a run that returns files. No client waits to fetch the files, so they are kept as
/// long as the results of a detached job.
const RETURNED_KEEP: Duration = JobSettings::KEEP;

#[cfg(test)]
mod tests {
    use clap::{Args as _, Command, FromArgMatches as _};

    use super::*;

    #[test]
    fn the_flags_for_tasks_are_in_the_schedule() {
        let words = ["add", "nightly", "--cron", "@daily", "--priority", "-5", "--keep", "48h", "--", "true"];
        let matches =
            AddScheduleArgs::augment_args(Command::new("add")).try_get_matches_from(words).expect("valid flags");
        let add = AddScheduleArgs::from_arg_matches(&matches).expect("the flags are complete");
        let (name, schedule) = add.schedule(CommandFiles::default()).unwrap();
        assert_eq!((name.as_str(), schedule.cron.as_deref()), ("nightly", Some("@daily")));
        assert_eq!((schedule.task.priority, schedule.task.keep_ms), (Some(-5), Some(48 * 3_600_000)));
    }
}
