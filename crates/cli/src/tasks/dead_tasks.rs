//! `tenure task dead`: lists dead tasks, submits them again, or removes their records.
//!
//! Most of this file serves the function `replay`. A *replay* is the new task that runs a dead task again.
//!
//! Suppose that a user runs `tenure task replay order-7` twice. The second time, the idempotency key `order-7` may name
//! the replay that the first command has created. So a task that the user names by its key is not replayed if it is
//! *alive*, which means waiting, running or done. It is only listed (see `take_alive`).

use std::collections::BTreeSet;

use serde_json::json;
use tenure_api::client::Cluster;
use tenure_api::diagnostic::{Code, Diagnostic};
use tenure_api::parse;
use tenure_api::tasks::{dead_tasks, task};
use tenure_api::types::{DroppedTasks, LeftOutTask, ReplayedTask, Task, TaskState, WantedDeadTasks, millis};
use tenure_protocol::TaskId;

use crate::shell::exit::Exit;
use crate::shell::frame::CommandFrame;
use crate::shell::output::{Format, Output, or_dash};
use crate::tasks::options::changes::OptionChanges;
use crate::tasks::options::{headings, note_short_keep};
use crate::tasks::task::{TaskConditionArgs, get};
use crate::tasks::task_list::{self, TaskSelection};
use crate::tasks::task_name::TaskName;
use crate::tasks::{dead_groups, steps};

/// The verbs under `task dead`.
#[derive(Debug, clap::Subcommand)]
pub enum Verb {
    /// List dead tasks, newest first, except those that have been replayed
    Ls(DeadTaskListArgs),
    /// Show a dead task with all its attempts
    Show {
        /// ID or idempotency key of the task
        task: TaskName,
    },
    /// Submit dead tasks again
    ///
    /// A replay is a new task with the same input, settings and idempotency key. Each dead task is replayed only once,
    /// however often you run this command. If a task died while it was waiting for other tasks, its replay waits for
    /// the replays of those tasks, and is refused if one of them has none.
    ///
    /// Flags such as --attempt-timeout or --memory replace that setting in the new tasks; all other settings are kept.
    /// An amount of 0 removes a resource request.
    ///
    /// If a step of a workflow was undone, the replay runs that step and all later steps again, with new idempotency
    /// keys. It is refused until each of them that was not undone is named with --keep-step or --repeat-step.
    Replay(ReplayArgs),
    /// Remove the records of dead tasks immediately
    ///
    /// If a task is a replay, the dead task that it replays is removed as well.
    #[command(alias = "rm")]
    Drop(DeadTaskSelection),
}

/// Conditions for the dead tasks to list.
#[derive(Debug, clap::Args)]
#[command(mut_arg("state", |flag| flag.help("Only tasks in this state: failed, lost")))]
pub struct DeadTaskListArgs {
    #[command(flatten)]
    list: task_list::Args,
    /// Group the tasks by type and error, and print one line for each group. Errors that differ only in numbers, paths
    /// and quoted strings count as the same error
    #[arg(long, conflicts_with_all = ["before", "job", "schedule", "parent", "command", "key"])]
    by_error: bool,
}

/// Flags of `task replay`.
#[derive(Debug, clap::Args)]
pub struct ReplayArgs {
    #[command(flatten)]
    chosen: DeadTaskSelection,
    /// Run this step and all later steps again, regardless of their stored outcomes
    #[arg(long, value_name = "STEP")]
    from_step: Option<String>,
    /// Keep the value of this finished step, although an earlier step was undone or is tried again. For a step with
    /// failed children, keep the results so far and run only the other children again. Can be repeated
    #[arg(long, value_name = "STEP")]
    keep_step: Vec<String>,
    /// Run this step again with a new idempotency key, although it was not undone. Can be repeated
    #[arg(long, value_name = "STEP")]
    repeat_step: Vec<String>,
    #[command(flatten)]
    changes: Box<OptionChanges>,
}

/// The dead tasks to replay or to drop.
#[derive(Debug, clap::Args)]
pub struct DeadTaskSelection {
    /// IDs or idempotency keys of the tasks
    #[arg(
        required_unless_present_any = ["kind", "since", "before", "after", "all"],
        conflicts_with_all = ["kind", "since", "before", "after", "all", "lost"]
    )]
    tasks: Vec<TaskName>,
    #[command(flatten)]
    conditions: TaskConditionArgs,
    /// Include lost tasks. These are at-most-once tasks that may already have run
    #[arg(long, help_heading = headings::SELECTION)]
    lost: bool,
    /// Select all tasks that have failed permanently
    #[arg(long, conflicts_with_all = ["kind", "since", "before", "after"], help_heading = headings::SELECTION)]
    all: bool,
}

pub(crate) async fn run(verb: Verb, frame: &CommandFrame) -> Result<Exit, Diagnostic> {
    match verb {
        Verb::Ls(DeadTaskListArgs { list, by_error: true }) => dead_groups::list(list.filter, frame).await?,
        Verb::Ls(DeadTaskListArgs { list, by_error: false }) => {
            task_list::list(TaskSelection::Dead, list, frame).await?
        }
        Verb::Show { task } => get(&task, frame).await?,
        Verb::Replay(args) => replay(args, frame).await?,
        Verb::Drop(chosen) => drop_tasks(chosen, frame).await?,
    }
    Ok(Exit::OK)
}

/// Replays the selected tasks page by page. Prints a row for each task,
/// and a note for each task that the cluster has left out.
pub(super) async fn replay(mut args: ReplayArgs, frame: &CommandFrame) -> Result<(), Diagnostic> {
    let (resource_amounts, changes) = (args.changes.resources.amounts()?, args.changes.options()?);
    note_short_keep(args.changes.keep, &frame.output);
    let (cluster, output) = (frame.cluster()?, &frame.output);

    // Build the requests.
    let alive = args.chosen.take_alive(&cluster).await?;
    let has_step_flags = args.from_step.is_some() || !args.keep_step.is_empty() || !args.repeat_step.is_empty();
    if has_step_flags {
        refuse_step_flags(&cluster, &alive).await?;
    }
    let has_nothing_to_replay = !alive.is_empty() && args.chosen.tasks.is_empty();
    let mut requests = if has_nothing_to_replay { Vec::new() } else { args.chosen.requests(&cluster).await? };
    for request in &mut requests {
        request.from_step.clone_from(&args.from_step);
        request.keep_steps.clone_from(&args.keep_step);
        request.repeat_steps.clone_from(&args.repeat_step);
    }
    if let Err(error) = steps::replays::announce(&cluster, &requests, output).await {
        let named_tasks = Vec::from_iter(requests.into_iter().flat_map(|request| request.tasks));
        return Err(with_hint(error, &cluster, &named_tasks).await);
    }

    // Send the requests, and print each page of the responses.
    // `first_replays` are the first few replays that this command has created. `has_unchanged_tasks` is true if a
    // selected task gets no new replay, so that the changed options do not reach it.
    let (mut first_replays, mut has_unchanged_tasks) = (Vec::new(), !alive.is_empty());
    let mut listing = output.list("tasks", &["TASK", "REPLAY", "NOTE", "KEY"]);
    if !alive.is_empty() {
        listing.page(&alive, |task| &task.replay, row);
    }
    for mut request in requests {
        request.resources.clone_from(&resource_amounts);
        request.changes.clone_from(&changes);
        loop {
            let page = match cluster.call(dead_tasks::REPLAY, (), &request).await {
                Ok(page) => page,
                Err(error) => return Err(with_hint(error, &cluster, &request.tasks).await),
            };
            has_unchanged_tasks |= page.tasks.iter().any(|task| !task.fresh);
            let room_left = INSPECTED_REPLAYS_MAX - first_replays.len();
            first_replays.extend(page.tasks.iter().filter(|task| task.fresh).take(room_left).cloned());
            listing.page(&page.tasks, |task| &task.replay, row);
            page.tasks.iter().filter_map(|task| task.warning.as_deref()).for_each(|text| output.warning(text));

            // `needs` is the other task that keeps this one from being replayed. It is a *rival* if it is unfinished
            // and has the same idempotency key.
            for LeftOutTask { id, needs, is_child, is_closing, is_rival } in &page.left_out {
                output.note(if *is_child {
                    format!("{id} is left out: it is a child of {needs}, and runs again only if that task is replayed")
                } else if *is_closing {
                    format!(
                        "{id} is left out: its children or its undo tasks have not finished; replay it when they have"
                    )
                } else if *is_rival {
                    format!("{id} is left out: {needs} has its key and has not finished; replay it when that has")
                } else {
                    format!("{id} is left out: it needs {needs}, which has no result; replay {needs} first")
                });
            }

            // Continue after this page. The `before` of the response keeps later pages from selecting tasks that were
            // submitted meanwhile, in particular the replays themselves.
            let Some(next) = page.next else { break };
            (request.after, request.before) = (Some(next), page.before.or(request.before));
        }
    }
    listing.end(json!({}));

    // Tell the user which failed steps the new replays have kept.
    for task in &first_replays {
        steps::replays::comment(&cluster, task, output).await;
    }
    note_followers(&cluster, &first_replays, output).await;
    let has_changes = changes.is_some() || !resource_amounts.is_empty() || has_step_flags;
    if has_unchanged_tasks && has_changes {
        output.warning(
            "the changes were not applied to a task that is not dead or was replayed before; replay its latest \
             task when that has failed or was cancelled",
        );
    }
    Ok(())
}

/// Refuses the flags about steps for a task that is alive, unless that task is itself a replay. In that case,
/// the user has probably just repeated the command.
async fn refuse_step_flags(cluster: &Cluster, alive: &[ReplayedTask]) -> Result<(), Diagnostic> {
    for ReplayedTask { id, .. } in alive {
        if cluster.fetch(task::GET.at(id)).await?.replay_of.is_none() {
            let why = format!("{id} has not failed, so none of its steps can be replayed");
            return Err(Diagnostic::new(Code::Invalid, why).hint("to run the work again, submit a new task"));
        }
    }
    Ok(())
}

/// Adds a hint to the error if the replay was refused and one of these tasks was cancelled. An existing hint stays.
async fn with_hint(error: Diagnostic, cluster: &Cluster, tasks: &[String]) -> Diagnostic {
    if error.code != Code::Invalid || error.hint.is_some() {
        return error;
    }
    Diagnostic { hint: hint_if_cancelled(cluster, tasks).await, ..error }
}

/// Returns a hint for the first of these tasks that was cancelled, and that only a new submission runs again.
async fn hint_if_cancelled(cluster: &Cluster, tasks: &[String]) -> Option<String> {
    for id in tasks {
        let found = cluster.fetch(task::GET.at(id)).await.ok()?;
        if matches!(found, Task { state: TaskState::Cancelled, replay_of: None, parent: None, job: None, .. }) {
            return Some(format!(
                "{id} was cancelled; use `tenure submit`, or `tenure submit --key ANOTHER` if it has a key"
            ));
        }
    }
    None
}

/// Names the tasks that died because they depended on the replayed tasks. The replays are already recorded, so a failed
/// read is ignored.
async fn note_followers(cluster: &Cluster, replays: &[ReplayedTask], output: &Output) {
    let mut followers = BTreeSet::new();
    for ReplayedTask { id, .. } in replays {
        let found = cluster.fetch(task::GET.at(id)).await.map(|task| task.dead_followers).unwrap_or_default();
        followers.extend(found.iter().filter_map(|id| parse::task(id).ok()));
    }
    if !followers.is_empty() {
        let ids = Vec::from_iter(followers.iter().take(TASKS_PER_REQUEST).map(TaskId::to_string)).join(" ");
        output.note(format!("tasks that waited for this work stay dead; replay them with `tenure task replay {ids}`"));
    }
}

fn row(task: &ReplayedTask) -> Vec<String> {
    // `fresh` is true if this command has created the replay. `take_alive` gives a task that is alive its own id as its
    // replay.
    let note = if task.fresh {
        "-"
    } else if task.id == task.replay {
        "not dead"
    } else {
        "replayed before"
    };
    vec![task.id.clone(), task.replay.clone(), note.to_owned(), or_dash(task.key.as_ref())]
}

async fn drop_tasks(chosen: DeadTaskSelection, frame: &CommandFrame) -> Result<(), Diagnostic> {
    let (cluster, output) = (frame.cluster()?, &frame.output);
    let mut dropped = DroppedTasks::default();
    for mut request in chosen.requests(&cluster).await? {
        loop {
            let part = cluster.call(dead_tasks::DROP, (), &request).await?;
            dropped.dropped += part.dropped;
            if let Some(more) = part.in_jobs {
                *dropped.in_jobs.get_or_insert(0) += more;
            }
            if let Some(more) = part.closing {
                *dropped.closing.get_or_insert(0) += more;
            }
            let Some(next) = part.next else { break };
            request.after = Some(next);
        }
    }
    if let Some(count) = dropped.in_jobs {
        let hint = "`tenure job rm NAME` removes a job, but a child task is removed only with its parent";
        output.note(format!("tasks that stay with their jobs: {count}; {hint}"));
    }
    if let Some(count) = dropped.closing {
        output.note(format!(
            "tasks that stay while they are closing: {count}; `tenure explain` shows what they wait for"
        ));
    }
    match output.format() {
        Format::Json | Format::Jsonl => output.json(dropped),
        Format::Name => output.line(dropped.dropped.to_string()),
        Format::Table | Format::Wide => output.line(format!("removed dead tasks: {}", dropped.dropped)),
    }
    Ok(())
}

impl DeadTaskSelection {
    /// Resolves the idempotency keys, and removes and returns those whose task is waiting, running or done. This is how
    /// a repeated command finds its own earlier replay.
    async fn take_alive(&mut self, cluster: &Cluster) -> Result<Vec<ReplayedTask>, Diagnostic> {
        let mut alive = Vec::new();
        for name in std::mem::take(&mut self.tasks) {
            match name.find(cluster).await? {
                (id, Some(TaskState::Pending | TaskState::Assigned | TaskState::Done)) => {
                    let key = if let TaskName::Key(key) = name { Some(key) } else { None };
                    alive.push(ReplayedTask { id: id.to_string(), replay: id.to_string(), key, ..Default::default() });
                }
                (id, _) => self.tasks.push(TaskName::Id(id)),
            }
        }
        Ok(alive)
    }

    /// Returns the requests for these tasks. A request names a limited number of them, so that it does not take long.
    async fn requests(self, cluster: &Cluster) -> Result<Vec<WantedDeadTasks>, Diagnostic> {
        let Self { tasks, conditions: TaskConditionArgs { kind, since, before, after }, lost, all } = self;
        if !tasks.is_empty() {
            let named = |part: &[TaskId]| WantedDeadTasks {
                tasks: part.iter().map(TaskId::to_string).collect(),
                ..WantedDeadTasks::default()
            };
            return Ok(TaskName::ids(&tasks, cluster).await?.chunks(TASKS_PER_REQUEST).map(named).collect());
        }
        Ok(vec![WantedDeadTasks {
            kind,
            since_ms: since.map(millis),
            after: TaskName::optional_id(after.as_ref(), cluster).await?.map(|task| task.to_string()),
            before: TaskName::optional_id(before.as_ref(), cluster).await?.map(|task| task.to_string()),
            lost,
            all,
            ..WantedDeadTasks::default()
        }])
    }
}

/// Number of tasks that one request names.
const TASKS_PER_REQUEST: usize = 100;

/// The number of replays whose steps and followers one command reads.
const INSPECTED_REPLAYS_MAX: usize = 10;
