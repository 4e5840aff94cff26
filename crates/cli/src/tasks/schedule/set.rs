//! `tenure schedule set`: changes some settings of a schedule.
//!
//! The request has only the settings to `set` and to `clear`, and the node merges them into the stored schedule. The
//! command reads the schedule first, because some defaults depend on it, and so that it can print what has changed.
//!
//! Most flags are shared with `schedule add`. `ScheduleFlags` has the options of the schedule and of its task.
//! `CommandOptions` has the directory, the environment and the files of a task that runs a command.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::time::Duration;

use clap::builder::PossibleValuesParser;
use serde_json::json;
use serde_json::value::to_raw_value;
use tenure_api::client::Cluster;
use tenure_api::diagnostic::{Code, Diagnostic};
use tenure_api::parse;
use tenure_api::tasks::schedules;
use tenure_api::text::listed;
use tenure_api::types::{
    AttemptSettings, ChangedOptions, ConfigureSchedule, NewSchedule, Schedule, ScheduleSetting, ScheduleSettings,
    millis,
};
use tenure_sdk::handler::exec;
use tenure_sdk::handler::word::Word;
use tenure_state::bounds::STANDARD_KEEP;

use super::view::show;
use super::{RETURNED_KEEP, ScheduleFlags, changes, given_or_local_zone};
use crate::shell::frame::CommandFrame;
use crate::tasks::options::{CommandOptions, command_task, headings, note_short_keep};
use crate::tasks::sending::CommandFiles;

/// Flags of `schedule set`.
#[derive(Debug, clap::Args)]
#[command(mut_args = without_default)]
pub struct Args {
    /// Name of the schedule
    name: String,
    /// New cron expression; the time zone is kept
    #[arg(long, value_parser = parse::cron, value_name = "EXPRESSION", help_heading = headings::TIMES)]
    cron: Option<String>,
    /// New time zone of the cron expression
    #[arg(long, value_name = "ZONE", conflicts_with = "every")]
    #[arg(visible_alias = "timezone", help_heading = headings::TIMES)]
    tz: Option<String>,
    /// New fixed interval between runs
    #[arg(long, value_parser = parse::duration, value_name = "TIME", conflicts_with = "cron")]
    #[arg(help_heading = headings::TIMES)]
    every: Option<Duration>,
    /// Remove these settings, which are named after their flags, such as `on-failure` or `retries`
    #[arg(long, value_parser = PossibleValuesParser::new(clearable().map(|(flag, _)| flag)))]
    #[arg(value_delimiter = ',', value_name = "SETTING[,SETTING]", hide_possible_values = true)]
    clear: Vec<String>,
    #[command(flatten)]
    flags: ScheduleFlags,
    /// New task type
    #[arg(long, value_name = "KIND", visible_alias = "type")]
    #[arg(conflicts_with_all = ["command", "folder", "env", "send", "returned"])]
    kind: Option<String>,
    /// New input of the task
    #[arg(long, value_name = "TEXT", conflicts_with = "command")]
    payload: Option<String>,
    #[command(flatten)]
    command_options: CommandOptions,
    /// New command; the directory and the environment variables are kept
    #[arg(last = true, value_name = "CMD")]
    command: Vec<OsString>,
}

pub(super) async fn run(args: Args, cluster: &Cluster, frame: &CommandFrame) -> Result<(), Diagnostic> {
    let old = cluster.fetch(schedules::GET.at(&args.name)).await?;
    note_short_keep(args.flags.task_options.keep, &frame.output);
    let clear = clearable().filter(|(flag, _)| args.clear.contains(flag)).map(|(_, setting)| setting).collect();
    let files = args.command_options.files.upload(Some(&args.name), cluster, &frame.output).await?;
    let request = ConfigureSchedule { set: args.settings(&old, files)?, clear };
    if json!(request) == json!(ConfigureSchedule::default()) {
        return Err(Diagnostic::new(Code::Usage, "no setting was given")
            .hint("give a flag such as --cron, --retries or --clear"));
    }
    let new = cluster.call(schedules::CONFIGURE.document(), &args.name, &request).await?;
    show(&new, frame);
    let changes = changes::shown(&old, &new);
    changes.iter().for_each(|change| frame.output.note(format!("changed {change}")));
    // `--send` replaces the whole list of sent paths, which may surprise a user who wanted to add one.
    let dropped = Vec::from_iter(old.send.iter().filter(|name| !new.send.contains(name)).cloned());
    if !dropped.is_empty() && !args.command_options.files.send.is_empty() {
        let (name, dropped) = (&args.name, listed(&dropped));
        frame.output.warning(&format!("{name} no longer sends {dropped}; repeat --send for each path that it needs"));
    }
    // The response does not show the values of these flags, because they may be secrets. So they are confirmed
    // separately.
    let has_headers = request.set.options.is_some_and(|changed| !changed.headers.is_empty());
    let has_env = !args.command_options.env().is_empty();
    let given = [
        ("--payload", args.payload.is_some()),
        ("--env", has_env),
        ("--task-header", has_headers),
        ("--send", !args.command_options.files.send.is_empty()),
        ("--return", !args.command_options.files.returned.is_empty()),
    ];
    for (flag, is_given) in given {
        if is_given && changes.iter().all(|change| change.flag != flag) {
            frame.output.note(format!("set {flag}"));
        }
    }
    Ok(())
}

impl Args {
    /// Returns the settings that the user has given. If a schedule gets its first cron expression or command, the
    /// defaults of `schedule add` apply.
    fn settings(&self, old: &Schedule, files: CommandFiles) -> Result<ScheduleSettings, Diagnostic> {
        let needs_zone = self.tz.is_some() || (self.cron.is_some() && old.cron.is_none());
        let mut set = ScheduleSettings {
            cron: self.cron.clone(),
            zone: needs_zone.then(|| given_or_local_zone(self.tz.as_deref())).transpose()?,
            every_ms: self.every.map(millis),
            kind: self.kind.clone(),
            payload_text: self.payload.clone(),
            ..self.flags.settings()?
        };
        // A schedule that begins to return files gets a longer retention period, unless the user has chosen one.
        let begins_to_return_files = old.returned.is_empty() && !self.command_options.files.returned.is_empty();
        if begins_to_return_files && has_default_retention(old) {
            set.options.get_or_insert_default().keep_ms.get_or_insert(millis(RETURNED_KEEP));
        }
        self.add_command(&mut set, old, files)?;
        Ok(set)
    }

    /// Adds the changes of the command, its directory, its environment and its files to `set`.
    fn add_command(&self, set: &mut ScheduleSettings, old: &Schedule, files: CommandFiles) -> Result<(), Diagnostic> {
        let (command_options, has_command) = (&self.command_options, !self.command.is_empty());
        // The variables of `--env`, and with `--export-all` also the variables of this process.
        let env = command_options.env_with_exported(&self.flags.task_options.task()?.resources);
        // A schedule of another task type needs a complete new payload. One that already runs a command gets only the
        // parts that change.
        if has_command && old.kind != exec::KIND {
            let base = command_options.base_payload(self.command.clone())?;
            let task = command_task(&files.add_to(exec::ExecPayload { env, ..base }), &Default::default());
            (set.kind, set.payload) = (Some(task.kind), task.payload);
        } else if has_command || *command_options != CommandOptions::default() {
            let command = Vec::from_iter(self.command.iter().cloned().map(Word));
            let folder = command_options.named_directory()?;
            // The node keeps the stored command if `command` is empty, and the stored directory if `folder` is null. It
            // also keeps the variables that `env` does not list.
            let mut parts = json!({ "command": command, "folder": folder, "env": env });
            files.add_to_json(&mut parts);
            set.exec = Some(to_raw_value(&parts).expect("it is JSON already"));
        }
        Ok(())
    }
}

impl ScheduleFlags {
    /// Returns the settings for the flags that this command shares with `schedule add`.
    fn settings(&self) -> Result<ScheduleSettings, Diagnostic> {
        // Convert the flags as `schedule add` would, and then pick the settings out of the result.
        let NewSchedule { overlap, missed, task, on_failure, .. } =
            self.schedule(self.task_options.task()?, &CommandOptions::default())?;
        if task.start_at.is_some() {
            return Err(Diagnostic::new(Code::Usage, "--at cannot be used with a recurring schedule")
                .hint("change the scheduled times with --cron"));
        }
        let (attempts, plain) = (AttemptSettings::from(&task), ScheduleSettings::with_plain_options(&task));
        let changed = ChangedOptions {
            priority: task.priority,
            needs: additions(task.needs),
            headers: additions(task.headers),
            tenant: task.tenant,
            keep_ms: task.keep_ms,
            ..ChangedOptions::from(attempts)
        };
        Ok(ScheduleSettings {
            overlap,
            missed,
            on_failure,
            delivery: task.delivery,
            start_in_ms: task.start_in_ms,
            deadline_in_ms: task.deadline_in_ms,
            one_per: task.one_per,
            limits: task.limits,
            queue: task.queue,
            resources: self.task_options.resources.amounts()?,
            options: (changed != ChangedOptions::default()).then_some(changed),
            ..plain
        })
    }
}

fn has_default_retention(schedule: &Schedule) -> bool {
    schedule.options.as_ref().is_some_and(|stored| stored.keep_ms == millis(STANDARD_KEEP))
}

/// Removes the default of `schedule add` from the help of a flag.
fn without_default(flag: clap::Arg) -> clap::Arg {
    let help = flag.get_help().map(ToString::to_string).unwrap_or_default();
    match help.split_once(" [default: ") {
        // The flags of the hook keep their defaults, because a new hook replaces the old one as a whole.
        Some((text, _)) if !flag.get_id().as_str().starts_with("on_failure") => flag.help(text.to_owned()),
        _ => flag,
    }
}

/// Converts labels or headers into changes that set them. In a change, `None` would remove the name.
fn additions(texts: BTreeMap<String, String>) -> BTreeMap<String, Option<String>> {
    texts.into_iter().map(|(name, text)| (name, Some(text))).collect()
}

/// Returns the values of `--clear`, each with its setting. A value is the name of the setting's flag.
fn clearable() -> impl Iterator<Item = (String, ScheduleSetting)> {
    ScheduleSetting::WORDS.iter().map(|&word| {
        let setting = ScheduleSetting::from(word);
        let name = match setting {
            ScheduleSetting::Delivery => "at-most-once",
            ScheduleSetting::Timeout => "attempt-timeout",
            ScheduleSetting::Start => "in",
            ScheduleSetting::Deadline => "deadline",
            ScheduleSetting::OtherResources => "resource",
            ScheduleSetting::Limits => "limit",
            ScheduleSetting::Headers => "task-header",
            _ => word.trim_end_matches("_ms"),
        };
        (name.replace('_', "-"), setting)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_new_hook_has_a_default() {
        let help = <Args as clap::Args>::augment_args(clap::Command::new("set")).render_help().to_string();
        assert_eq!(help.matches("[default:").count(), 1, "{help}");
    }

    #[test]
    fn each_flag_of_add_can_be_set_and_each_option_cleared() {
        let flags = |command: clap::Command| {
            Vec::from_iter(command.get_arguments().filter_map(|flag| flag.get_long().map(str::to_owned)))
        };
        let own = flags(<Args as clap::Args>::augment_args(clap::Command::new("set")));
        for flag in flags(<super::super::AddScheduleArgs as clap::Args>::augment_args(clap::Command::new("add"))) {
            let is_option = !["cron", "tz", "every", "kind", "queue", "at", "export-all"].contains(&flag.as_str())
                && !flag.starts_with("on-failure-");
            assert!(own.contains(&flag) && clearable().any(|(name, _)| name == flag) == is_option, "{flag}");
        }
    }
}
