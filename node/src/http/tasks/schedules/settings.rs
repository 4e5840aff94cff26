//! Changes some settings of a stored schedule, and keeps the others.
//!
//! This serves `POST /v1/schedules/{name}/settings`, which `tenure schedule set` calls. Suppose that a user changes
//! only the time zone of a nightly job. The handler reads the schedule, applies an `Edit` to it, and stores it again.
//! An edit first resets the settings in `clear` to their defaults, and then applies the values in `set`.
//!
//! `Edit::apply_to` does that in three parts: the times, the task's options, and the command. A *command* is a task
//! that runs a program. Its input is an `ExecPayload`, with the program's arguments, directory, variables and files, so
//! `edit_command` decodes that input, changes it and encodes it again. The schedule's *hook*, the task that a failed
//! run submits, may be a command, too.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::Deserialize;
use tenure_api::diagnostic::{Code, Diagnostic};
use tenure_api::types::{ConfigureSchedule, NewTask, ScheduleSetting, ScheduleSettings};
use tenure_sdk::handler::exec::{self, ExecPayload, SentName};
use tenure_sdk::handler::word::Word;
use tenure_state::{Delivery, Hook, ScheduleDefinition, TaskChanges, TaskDefinition, TaskSpec, Timing, When};

use super::{missed, overlap, timing, unknown};
use crate::http::HttpState;

/// A request to change a schedule, with its values checked and converted. If another client changes the schedule
/// concurrently, the same edit is applied to the newer definition.
pub(super) struct Edit {
    set: ScheduleSettings,
    clear: Vec<ScheduleSetting>,
    /// The kind, the input and the delivery from `set`, converted. Only the ones that `set` names are used.
    given: TaskSpec,
    /// The changes to options such as the retries, the priority and the resources.
    options: TaskChanges,
    exec: Option<CommandChanges>,
    hook: Option<Hook>,
}

/// The changes to a schedule's command, parsed from [`ScheduleSettings::exec`]. `send` and `returned` are the files
/// that are sent with the command and returned from it.
#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct CommandChanges {
    command: Vec<Word>,
    folder: Option<Word>,
    env: BTreeMap<String, Word>,
    send: Option<Vec<String>>,
    send_names: Vec<SentName>,
    #[serde(rename = "return")]
    returned: Option<Vec<Word>>,
}

impl Edit {
    pub(super) async fn new(state: &HttpState, request: ConfigureSchedule) -> Result<Self, Diagnostic> {
        let ConfigureSchedule { set, clear } = request;
        let ScheduleSettings { kind, payload, payload_text, delivery, options, resources, .. } = set.clone();
        // A dummy task converts the kind, the input and the delivery. `queue` skips the check that a worker runs the
        // kind, which would fail for an empty kind.
        let queue = set.queue || kind.is_none();
        let task =
            NewTask { kind: kind.unwrap_or_default(), payload, payload_text, delivery, queue, ..NewTask::default() };
        let given = state.definition(&task).await?.spec;
        let hook = match &set.on_failure {
            Some(task) => Some(state.hook(task).await?),
            None => None,
        };
        let options = options.unwrap_or_default().with_resources(resources)?;
        let exec = set.exec.as_ref().map(|parts| serde_json::from_str::<CommandChanges>(parts.get())).transpose();
        let exec = exec.map_err(|error| Diagnostic::new(Code::Invalid, format!("`exec`: {error}")))?;
        Ok(Self { set, clear, given, options, exec, hook })
    }

    pub(super) fn apply_to(&self, schedule: &mut ScheduleDefinition) -> Result<(), Diagnostic> {
        self.clear.iter().try_for_each(|setting| reset(setting, schedule))?;
        self.set_timing(schedule)?;
        self.set_task(&mut schedule.task)?;
        self.set_commands(schedule)?;
        let task = &mut schedule.task;
        // The input may have changed, so list the uploaded files that it names again.
        task.options.uploads = tenure_api::tasks::uploads::named_in(&task.spec.kind, &task.spec.payload)?;
        Ok(())
    }

    /// Changes the times of the schedule. A cron schedule keeps its expression or its zone if only the other one is
    /// given.
    fn set_timing(&self, schedule: &mut ScheduleDefinition) -> Result<(), Diagnostic> {
        let (cron, zone, every_ms) = (self.set.cron.clone(), self.set.zone.clone(), self.set.every_ms);
        schedule.timing = match schedule.timing.clone() {
            old if cron.is_none() && zone.is_none() && every_ms.is_none() => old,
            Timing::Cron { expression, zone: old } if every_ms.is_none() => {
                timing(cron.or(Some(expression)), zone.or(Some(old)), None)?
            }
            _ => timing(cron, zone, every_ms)?,
        };
        if self.set.overlap.is_some() {
            schedule.overlap = overlap(self.set.overlap.clone())?;
        }
        if self.set.missed.is_some() {
            schedule.missed = missed(self.set.missed.clone())?;
        }
        Ok(())
    }

    fn set_task(&self, task: &mut TaskDefinition) -> Result<(), Diagnostic> {
        let Self { set, given, options, .. } = self;
        // If a command becomes another task type, its old input is useless, so it is replaced even without a new one.
        let stops_being_command =
            task.spec.kind == exec::KIND && set.kind.as_ref().is_some_and(|kind| kind != exec::KIND);
        if stops_being_command || set.payload.is_some() || set.payload_text.is_some() {
            task.spec.payload = given.payload.clone();
        }
        if set.kind.is_some() {
            task.options.module.take_if(|_| task.spec.kind != given.kind);
            task.spec.kind.clone_from(&given.kind);
        }
        if set.delivery.is_some() {
            set_delivery(task, given.delivery);
        }
        let after = |span_ms: u64| When::In(Duration::from_millis(span_ms));
        task.plan.start = set.start_in_ms.map(after).or(task.plan.start);
        task.plan.deadline = set.deadline_in_ms.map(after).or(task.plan.deadline);
        task.plan.limits.names.extend(set.limits.iter().cloned());
        task.plan.limits.one_per = set.one_per.clone().or(task.plan.limits.one_per.take());
        options.apply_to(task);
        set.set_plain_options(&mut task.options)
    }

    /// Changes the command and the hook, which share their environment variables.
    fn set_commands(&self, schedule: &mut ScheduleDefinition) -> Result<(), Diagnostic> {
        if let Some(CommandChanges { command, folder, env, send, send_names, returned }) = &self.exec {
            edit_command(&mut schedule.task, |input| {
                if !command.is_empty() {
                    input.command.clone_from(command);
                }
                // A command runs either in a given directory, or in a private *workspace* with sent and returned files.
                // So a new directory removes these files. `real_folder` is the old directory with its links resolved.
                if folder.is_some() {
                    (input.folder, input.real_folder) = (folder.clone(), None);
                    (input.send, input.send_names, input.returned) = (Vec::new(), Vec::new(), Vec::new());
                }
                if let Some(send) = send {
                    (input.send, input.send_names) = (send.clone(), send_names.clone());
                }
                returned.iter().for_each(|returned| input.returned.clone_from(returned));
                // Conversely, sent or returned files remove the directory.
                if input.has_workspace() {
                    *input = std::mem::take(input).without_directory();
                }
            });
            edit_variables(schedule, |all| all.extend(env.clone()));
        }

        // `of_task` returns `None` unless the task is a command with a valid input.
        let input = ExecPayload::of_task(&schedule.task.spec.kind, &schedule.task.spec.payload);
        if input.is_none() && (self.exec.is_some() || schedule.task.spec.kind == exec::KIND) {
            return Err(Diagnostic::new(
                Code::Invalid,
                "these settings need a command, and the schedule would have none",
            )
            .hint("give one with `tenure schedule set NAME -- COMMAND`"));
        }
        if let Some(mut hook) = self.hook.clone() {
            let inherited = input.unwrap_or_default().env;
            // The hook inherits the command's variables, and its own variables take precedence.
            edit_command(&mut hook.task, |own| {
                let mut named = std::mem::replace(&mut own.env, inherited);
                own.env.append(&mut named);
            });
            schedule.on_failure = Some(Box::new(hook));
        }
        Ok(())
    }
}

/// Gives a setting the value that it has in a new schedule.
fn reset(setting: &ScheduleSetting, schedule: &mut ScheduleDefinition) -> Result<(), Diagnostic> {
    let (task, defaults) = (&mut schedule.task, TaskSpec::new("", ""));
    match setting {
        ScheduleSetting::Overlap => schedule.overlap = overlap(None)?,
        ScheduleSetting::Missed => schedule.missed = missed(None)?,
        ScheduleSetting::Payload => task.spec.payload.clear(),
        ScheduleSetting::Folder => edit_command(task, |input| {
            (input.folder, input.real_folder) = (None, None);
        }),
        ScheduleSetting::Env => edit_variables(schedule, BTreeMap::clear),
        ScheduleSetting::Send => edit_command(task, |input| (input.send, input.send_names) = (Vec::new(), Vec::new())),
        ScheduleSetting::Return => edit_command(task, |input| input.returned.clear()),
        ScheduleSetting::Delivery => set_delivery(task, defaults.delivery),
        ScheduleSetting::Retries => reset_retries(task),
        ScheduleSetting::Start => task.plan.start = None,
        ScheduleSetting::Deadline => task.plan.deadline = None,
        ScheduleSetting::Priority => task.spec.priority = defaults.priority,
        ScheduleSetting::Needs => task.spec.needs.clear(),
        ScheduleSetting::Cpus | ScheduleSetting::Memory | ScheduleSetting::Gpus => {
            task.options.resources.set(setting.as_str(), 0)
        }
        ScheduleSetting::OtherResources => {
            let all = task.options.resources.to_map().into_iter();
            task.options.resources =
                all.filter(|(name, _)| matches!(name.as_str(), "cpus" | "memory" | "gpus")).collect();
        }
        ScheduleSetting::Limits => task.plan.limits.names.clear(),
        ScheduleSetting::OnePer => task.plan.limits.one_per = None,
        ScheduleSetting::Tenant => task.options.tenant = None,
        ScheduleSetting::Headers => task.options.headers.clear(),
        ScheduleSetting::Keep => (task.spec.keep, task.options.has_chosen_keep) = (defaults.keep, false),
        ScheduleSetting::OnFailure => schedule.on_failure = None,
        other => {
            let is_known = other.reset_option(task);
            return if is_known { Ok(()) } else { Err(unknown("clear", other.as_str(), ScheduleSetting::WORDS)) };
        }
    }
    Ok(())
}

/// Sets the delivery guarantee. If it changes, the retries are reset, because an at-most-once task must have none.
fn set_delivery(task: &mut TaskDefinition, delivery: Delivery) {
    if std::mem::replace(&mut task.spec.delivery, delivery) != delivery {
        reset_retries(task);
    }
}

fn reset_retries(task: &mut TaskDefinition) {
    task.withdraw(|chosen| chosen.retries = None);
    if task.spec.delivery == Delivery::AtMostOnce {
        task.spec.retries = 0;
    }
}

/// Changes the environment variables of the schedule's task and of its hook, as far as they are commands.
fn edit_variables(schedule: &mut ScheduleDefinition, edit: impl Fn(&mut BTreeMap<String, Word>)) {
    for task in schedule.on_failure.iter_mut().map(|hook| &mut hook.task).chain([&mut schedule.task]) {
        edit_command(task, |input| edit(&mut input.env));
    }
}

/// Changes the input of a task, if it is a command.
fn edit_command(task: &mut TaskDefinition, edit: impl FnOnce(&mut ExecPayload)) {
    let Some(mut input) = ExecPayload::of_task(&task.spec.kind, &task.spec.payload) else { return };
    edit(&mut input);
    task.spec.payload = serde_json::to_vec(&input).expect("the input of a command is plain data").into();
}
