//! `tenure task resume`: lets a paused workflow continue.
//!
//! A workflow pauses if its code cannot continue, for example because it cannot read the stored value of a step. The
//! operator can resume it unchanged, replace or discard the outcome of a step, replace its input, or end it with a
//! result.

use std::ffi::OsString;

use tenure_api::client::Cluster;
use tenure_api::diagnostic::{Code, Diagnostic};
use tenure_api::tasks::signals;
use tenure_api::types::ResumeTask;
use tenure_protocol::wire::MAX_VALUE;

use super::may_proceed;
use super::signals::{confirm, read_value};
use crate::shell::frame::CommandFrame;
use crate::shell::output::Output;
use crate::shell::value::ShortForms;
use crate::tasks::task_name::TaskName;
use crate::tasks::task_name::misses::Misses;

/// `tenure task resume TASK...`
#[derive(Debug, clap::Args)]
#[command(group = clap::ArgGroup::new("change").requires("step").conflicts_with_all(["input", "restart", "result"]))]
pub struct Args {
    /// IDs or idempotency keys of the tasks
    #[arg(required = true, value_name = "TASK")]
    tasks: Vec<TaskName>,
    /// The step to which --value or --rerun applies
    #[arg(long, value_name = "NAME", value_parser = super::parse_name, requires = "change")]
    step: Option<String>,
    /// Store this value as the outcome of the step, so that its code does not run
    #[arg(long, group = "change")]
    value: Option<OsString>,
    /// Discard the stored outcome of the step, so that it runs again. Nothing is undone: the step keeps its idempotency
    /// key and its undo task, and later steps keep their outcomes
    #[arg(long, group = "change")]
    rerun: bool,
    /// Replace the input of the task
    #[arg(long, value_name = "VALUE")]
    input: Option<OsString>,
    /// For a task that has reached the maximum number of steps: run every step again with new keys, without undoing any
    /// step
    #[arg(long)]
    restart: bool,
    /// Finish the task with this result, without undoing any step
    #[arg(long, value_name = "VALUE", conflicts_with_all = ["input", "restart"])]
    result: Option<OsString>,
}

impl Args {
    fn request(&self) -> Result<ResumeTask, Diagnostic> {
        let mut request = ResumeTask::default();
        (request.step, request.rerun, request.restart) = (self.step.clone(), self.rerun, self.restart);
        for (argument, field) in
            [(&self.value, &mut request.value), (&self.input, &mut request.input), (&self.result, &mut request.result)]
        {
            if argument.is_some() {
                (*field, request.encoding) = read_value(argument.as_deref(), ShortForms::StdinAndFile, MAX_VALUE)?;
            }
        }
        Ok(request)
    }
}

/// Resumes the tasks one by one. A task that is not paused is an error, but the others are still resumed.
pub(crate) async fn run(args: &Args, frame: &CommandFrame) -> Result<(), Diagnostic> {
    // `misses` collects the errors about tasks that are unknown or not paused. The last one becomes the result.
    let (request, cluster, mut misses) = (args.request()?, frame.cluster()?, Misses::default());
    let fact = if args.result.is_some() { "is done" } else { "is resumed" };
    for task in &args.tasks {
        let resumed = async {
            let id = task.id(&cluster).await?;
            if args.rerun {
                announce_rerun(&cluster, &id.to_string(), &request, &frame.output).await?;
            }
            cluster.call(signals::RESUME.document(), &id, &request).await
        };
        match resumed.await {
            // `confirm` prints the response. It asks no question.
            Ok(resumed) => confirm(&resumed.task, &resumed, fact, &frame.output),
            Err(error) => misses.add(error, &frame.output)?,
        }
    }
    misses.end()
}

/// Prints the cluster's warning about a rerun, if it has one. In a terminal, then fails unless the operator agrees.
async fn announce_rerun(cluster: &Cluster, id: &str, request: &ResumeTask, output: &Output) -> Result<(), Diagnostic> {
    let mut preview = request.clone();
    preview.preview = true;
    let Some(warning) = cluster.call(signals::RESUME, id, &preview).await?.warning else { return Ok(()) };
    output.warning(&warning);
    if may_proceed("Run this step again?").await {
        Ok(())
    } else {
        Err(Diagnostic::new(Code::Usage, format!("{id} was not resumed")))
    }
}
