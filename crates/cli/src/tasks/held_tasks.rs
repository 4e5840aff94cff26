//! `tenure task held`: lists, releases and drops the tasks that may have run before a restore or a recovery.

use std::collections::BTreeSet;

use tenure_api::diagnostic::{Code, Diagnostic};
use tenure_api::endpoint::{Endpoint, UnparsedBody};
use tenure_api::tasks::held_tasks;
use tenure_api::types::{DecidedTasks, WantedHeldTasks};
use tenure_protocol::TaskId;

use crate::shell::frame::CommandFrame;
use crate::shell::output::Format;
use crate::tasks::options::headings;
use crate::tasks::task_list::origin::OriginArgs;
use crate::tasks::task_list::{Args, TaskFilterArgs, TaskSelection, list};
use crate::tasks::task_name::TaskName;

/// The verbs under `task held`.
#[derive(Debug, clap::Subcommand)]
#[non_exhaustive]
pub enum Verb {
    /// List the held tasks, oldest first; `-o wide` shows more of their inputs
    Ls {
        /// Only tasks of this type
        #[arg(long, visible_alias = "type", help_heading = headings::FILTERS)]
        kind: Option<String>,
        #[command(flatten)]
        origin: OriginArgs,
        /// Only tasks with this string in about the first 250 bytes of their command or input
        #[arg(long, value_name = "TEXT", help_heading = headings::FILTERS)]
        command: Option<String>,
        /// Only tasks submitted after this task
        #[arg(long, value_name = "TASK", help_heading = headings::PAGING)]
        after: Option<TaskName>,
        /// Maximum number of tasks to list
        #[arg(long, default_value_t = 100, help_heading = headings::PAGING)]
        limit: u32,
    },
    /// Allow held tasks to run
    ///
    /// If the cluster had already run a task before the restore or recovery, that task runs a second time. Start times,
    /// limits and dependencies still apply.
    Release(HeldTaskSelection),
    /// Cancel held tasks
    ///
    /// Tasks that depend on their results do not run either.
    Drop(HeldTaskSelection),
}

/// The held tasks to release or to drop.
#[derive(Debug, clap::Args)]
pub struct HeldTaskSelection {
    /// IDs or idempotency keys of the tasks
    #[arg(required_unless_present_any = ["kind", "all"], conflicts_with_all = ["kind", "all"])]
    tasks: Vec<TaskName>,
    /// Select all held tasks of this type
    #[arg(long, visible_alias = "type")]
    kind: Option<String>,
    /// Select all held tasks
    #[arg(long, conflicts_with = "kind")]
    all: bool,
}

pub(crate) async fn run(verb: Verb, frame: &CommandFrame) -> Result<(), Diagnostic> {
    match verb {
        Verb::Ls { kind, origin, command, after, limit } => {
            // A list that starts after a task is ordered oldest first, and every task comes after the id 0.
            let after = after.or(Some(TaskName::Id(TaskId(0))));
            let filter = TaskFilterArgs { kind, command, after, limit, ..TaskFilterArgs::default() };
            list(TaskSelection::Held, Args { origin, filter }, frame).await
        }
        Verb::Release(chosen) => decide(held_tasks::RELEASE, "released", chosen, frame).await,
        Verb::Drop(chosen) => decide(held_tasks::DROP, "dropped", chosen, frame).await,
    }
}

/// Releases or drops the chosen tasks, with as many calls of `endpoint` as it takes. `done` is the word for the
/// messages: "released" or "dropped". Fails at the end if a named task was not held.
async fn decide(
    endpoint: Endpoint<(), UnparsedBody<WantedHeldTasks>, DecidedTasks>,
    done: &str,
    HeldTaskSelection { tasks, kind, all }: HeldTaskSelection,
    frame: &CommandFrame,
) -> Result<(), Diagnostic> {
    let (cluster, output) = (frame.cluster()?, &frame.output);
    let named = BTreeSet::from_iter(TaskName::ids(&tasks, &cluster).await?);
    let mut rest = named.iter().map(TaskId::to_string);
    let (mut request, mut total) = (WantedHeldTasks::default(), DecidedTasks::default());
    (request.kind, request.all) = (kind, all);
    loop {
        request.tasks = rest.by_ref().take(NAMED_MAX).collect();
        let part = cluster.call(endpoint, (), &request).await.map_err(|error| match total.count {
            0 => error,
            count => error.cause(format!("{count} tasks were {done} before this error")),
        })?;
        total.count += part.count;
        request.after = part.next;
        if request.after.is_none() && rest.len() == 0 {
            break;
        }
        output.status(&format!("{} tasks {done} so far", total.count));
    }
    match output.format() {
        Format::Json | Format::Jsonl => output.json(&total),
        Format::Name => output.line(total.count.to_string()),
        Format::Table | Format::Wide => output.line(format!("{done} tasks: {}", total.count)),
    }
    if total.count > 0 {
        output.note("check `tenure task held ls` again: the next undo task or scheduled run may be held, too");
    }
    match (named.len() as u64).saturating_sub(total.count) {
        0 => Ok(()),
        others => Err(Diagnostic::new(Code::Conflict, format!("named tasks that were not held: {others}"))
            .hint("`tenure task get TASK` shows the state of a task")),
    }
}

/// Maximum number of tasks that one request names.
const NAMED_MAX: usize = 1_000;
