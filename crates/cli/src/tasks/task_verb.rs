//! `tenure task`: the subcommands for tasks.

pub mod cancel;

use tenure_api::diagnostic::Diagnostic;

use crate::shell::exit::Exit;
use crate::shell::frame::CommandFrame;
use crate::shell::signals::unread;
use crate::tasks::outputs::erase;
use crate::tasks::steps::{resume, signals, timeline};
use crate::tasks::task::{PurgeArgs, ReturnedFiles, get, purge, wait};
use crate::tasks::task_list::{self, TaskSelection};
use crate::tasks::task_name::TaskName;
use crate::tasks::{dead_tasks, held_tasks, past_tasks, task_logs};

/// The verbs under `task`.
#[derive(Debug, clap::Subcommand)]
pub enum Verb {
    /// Show a task with its history, steps, options, input, and result or error
    Get {
        /// ID or idempotency key of the task
        task: TaskName,
    },
    /// List tasks, newest first
    ///
    /// KIND is the task type. AGE is the time since the task was submitted, and DURATION is the running time of its
    /// last attempt. COMMAND is the beginning of its command or input, and FROM is its job, schedule or parent. `-o
    /// wide` replaces COMMAND with the longer column INPUT.
    Ls(task_list::Args),
    /// List the tasks that finished in the last 30 days, most recent first
    ///
    /// The history includes tasks whose records have expired. If the history has a gap, a warning names the period. `-o
    /// wide` adds the worker, more of the command or input, and the idempotency key.
    History(past_tasks::HistorySearchArgs),
    /// Print the log of a running or finished task
    ///
    /// The log is everything that the task's command has written to stdout and stderr, or that its handler has logged.
    /// It is stored on the node that ran the task. For a failed task, the end of the log remains available even if that
    /// node is lost. To see the result of a task, use `tenure task get`.
    #[command(alias = "log")]
    Logs(task_logs::Args),
    /// Wait until tasks have finished, and print their results; with several tasks, each result ends with a newline
    Wait {
        /// IDs or idempotency keys of the tasks
        #[arg(required = true)]
        tasks: Vec<TaskName>,
        /// Write the files that the commands have returned into the current directory
        #[arg(long)]
        fetch: bool,
    },
    /// List the steps of a task in order, with their times, values and children
    ///
    /// `-o wide` shows more of each value or error, and `-o json` shows all of it. The steps expire together with the
    /// record of the task.
    Steps(signals::NamedTask),
    /// Send a signal to a task, even if the task is not waiting for it yet
    ///
    /// Sending the same signal again is allowed. A signal is rejected if it was already sent with a different value, or
    /// if the wait for it has timed out. A signal can be replaced only if the task is paused because it cannot read the
    /// value.
    Signal(signals::SignalArgs),
    /// End a sleep or a step's retry delay early, or make a wait for a signal time out, even before the wait has begun
    Skip(signals::SkipArgs),
    /// Resume paused tasks immediately, optionally with a different step value, input or result
    ///
    /// A value is JSON, or plain text, which is sent as a JSON string. `-` reads stdin and `@FILE` reads a file. To
    /// find out why a task is paused, use `tenure explain`.
    Resume(resume::Args),
    /// Cancel tasks that have not finished
    Cancel(cancel::Args),
    /// Submit dead tasks again; short for `tenure task dead replay`
    #[command(visible_alias = "retry")]
    Replay(dead_tasks::ReplayArgs),
    /// Remove waiting tasks, or the records of finished tasks
    ///
    /// Without --ended, only waiting tasks are removed, which is why there is no --state flag. Running tasks continue.
    /// A client that waits for a removed task sees it as cancelled.
    Purge(PurgeArgs),
    /// Erase finished tasks with their outputs, logs and history, on all nodes
    ///
    /// Their children, hooks, undo tasks and events are erased as well. An idempotency key selects all runs with that
    /// key, including replays. This cannot be undone. The idempotency keys of the tasks can then be used again. Exits
    /// with 1 if a task is unknown or cannot be erased yet.
    Erase {
        /// IDs or idempotency keys of the tasks
        #[arg(required = true, value_name = "TASK")]
        tasks: Vec<TaskName>,
    },
    /// Manage the dead-letter queue: list, replay and drop tasks that failed permanently or were lost
    #[command(subcommand)]
    Dead(dead_tasks::Verb),
    /// List, release and drop held tasks: at-most-once tasks and undo tasks that wait for an operator's approval after
    /// a restore or a recovery
    #[command(subcommand)]
    Held(held_tasks::Verb),
}

pub(crate) async fn run(verb: Verb, frame: &CommandFrame) -> Result<Exit, Diagnostic> {
    match verb {
        Verb::Get { task } => get(&task, frame).await?,
        Verb::Ls(args) => task_list::list(TaskSelection::All, args, frame).await?,
        Verb::History(search) => past_tasks::list(search, frame).await?,
        Verb::Logs(args) => return task_logs::run(args, frame).await,
        Verb::Wait { tasks, fetch } => {
            let files = if fetch { ReturnedFiles::Fetch } else { ReturnedFiles::Mention };
            return tokio::select! {
                result = wait(&tasks, files, frame) => result,
                exit = unread() => Ok(exit),
            };
        }
        Verb::Steps(task) => timeline::list(&task, frame).await?,
        Verb::Signal(args) => signals::signal(&args, frame).await?,
        Verb::Skip(args) => signals::skip(&args, frame).await?,
        Verb::Resume(args) => resume::run(&args, frame).await?,
        Verb::Cancel(args) => cancel::run(args, frame).await?,
        Verb::Replay(args) => dead_tasks::replay(args, frame).await?,
        Verb::Purge(conditions) => purge(conditions, frame).await?,
        Verb::Erase { tasks } => return erase::tasks(&tasks, frame).await,
        Verb::Held(verb) => held_tasks::run(verb, frame).await?,
        Verb::Dead(verb) => return dead_tasks::run(verb, frame).await,
    }
    Ok(Exit::OK)
}
