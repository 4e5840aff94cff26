//! The flags for the hook of a task, a schedule or a job.
//!
//! A hook is a task that the cluster submits after a failure. For example, `--on-failure './alert.sh'` runs a shell
//! command, and `--on-failure-kind alert` submits a task of that type. The other flags are the options of that task.

use std::collections::BTreeMap;
use std::time::Duration;

use clap::builder::NonEmptyStringValueParser;
use tenure_api::diagnostic::{Code, Diagnostic};
use tenure_api::parse;
use tenure_api::types::{NewTask, millis};
use tenure_protocol::sorting::CollectTree as _;
use tenure_sdk::handler::exec::{self, ExecPayload};
use tenure_sdk::handler::word::Word;

use crate::tasks::options::{CommandOptions, checked_amounts, command_task, folder, headings, real_folder};

/// The task that a failure submits.
#[derive(Debug, clap::Args)]
pub(crate) struct HookArgs {
    /// Run this shell command once after a failure. It receives the failure as JSON on stdin, and as text in the
    /// environment variable TENURE_FAILED_TEXT
    #[arg(long, group = "hook", value_name = "COMMAND", value_parser = NonEmptyStringValueParser::new())]
    #[arg(help_heading = headings::HOOK)]
    on_failure: Option<String>,
    /// Submit one task of this type after a failure, with the failure as its input
    #[arg(long, group = "hook", value_name = "KIND", help_heading = headings::HOOK)]
    on_failure_kind: Option<String>,
    /// Run the hook only on nodes with this label; may be repeated
    #[arg(long, requires = "hook", value_parser = parse::label, value_name = "KEY=VALUE")]
    #[arg(help_heading = headings::HOOK)]
    on_failure_needs: Vec<(String, String)>,
    /// Resource that the hook requests, such as cpus=2 or memory=1GiB; may be repeated
    #[arg(long, requires = "hook", value_parser = parse::amount, value_name = "NAME=N", help_heading = headings::HOOK)]
    on_failure_resource: Vec<(String, u64)>,
    /// Time limit for each attempt of the hook
    #[arg(long, requires = "hook", value_parser = parse::duration, value_name = "TIME", help_heading = headings::HOOK)]
    on_failure_attempt_timeout: Option<Duration>,
    /// Number of retries of the hook [default: 3]
    #[arg(long, requires = "hook", value_name = "N", help_heading = headings::HOOK)]
    on_failure_retries: Option<u32>,
    /// Priority of the hook
    #[arg(long, requires = "hook", allow_negative_numbers = true, value_name = "PRIORITY")]
    #[arg(help_heading = headings::HOOK)]
    on_failure_priority: Option<i32>,
}

impl HookArgs {
    /// Returns the task of the hook, if the user has named one.
    pub(crate) fn task(&self) -> Result<Option<NewTask>, Diagnostic> {
        self.task_for(&NewTask::default(), &CommandOptions::default())
    }

    /// Returns the hook for `task`, if the user has named one. The hook inherits the task's `--queue` and `--env`. It
    /// runs in the current directory and not in `--folder`, because a missing `--folder` is one of the failures that it
    /// must report.
    pub(crate) fn task_for(&self, task: &NewTask, options: &CommandOptions) -> Result<Option<NewTask>, Diagnostic> {
        let needs: BTreeMap<_, _> = self.on_failure_needs.iter().cloned().collect_tree();
        if let Some((label, _)) = self.on_failure_needs.iter().find(|(label, value)| needs[label] != *value) {
            return Err(Diagnostic::new(Code::Usage, format!("--on-failure-needs has two values for `{label}`")));
        }
        if self.on_failure_kind.as_deref() == Some(exec::KIND) {
            let why = "a hook of type `exec` needs a command";
            return Err(Diagnostic::new(Code::Usage, why).hint("use --on-failure COMMAND"));
        }
        let resources = checked_amounts(&self.on_failure_resource)?;
        let settings = NewTask {
            needs,
            resources,
            timeout_ms: self.on_failure_attempt_timeout.map(millis),
            retries: self.on_failure_retries,
            priority: self.on_failure_priority,
            queue: task.queue,
            ..NewTask::default()
        };
        let Some(script) = &self.on_failure else {
            return Ok(self.on_failure_kind.clone().map(|kind| NewTask { kind, ..settings }));
        };
        let command = ["sh", "-c", script.as_str()].map(|word| Word(word.into())).into();
        let payload = ExecPayload { command, env: options.env(), ..ExecPayload::default() };
        // If the command has a private directory, the hook gets one, too, and returns whatever it writes there.
        let payload = if options.files.is_used() {
            ExecPayload { returned: vec![Word(".".into())], ..payload }
        } else {
            let folder = Word(folder(None)?.into());
            ExecPayload { real_folder: real_folder(&folder), folder: Some(folder), ..payload }
        };
        Ok(Some(command_task(&payload, &settings)))
    }
}
