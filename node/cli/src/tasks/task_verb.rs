//! `tenure task`: the verbs for tasks.

pub mod cancel;

use api::diagnostic::Diagnostic;

use crate::shell::exit::Exit;
use crate::shell::frame::Frame;
use crate::shell::signals::unread;
use crate::tasks::outputs::erase;
use crate::tasks::steps::{resume, signals, timeline};
use crate::tasks::task::{Purge, get, purge, wait};
use crate::tasks::task_list::{self, Selection};
use crate::tasks::task_name::TaskName;
use crate::tasks::{dead_tasks, held_tasks, past_tasks, task_logs};

/// The verbs under `task`.
#[derive(Debug, clap::Subcommand)]
pub enum Verb {
    /// Show one task with its history, steps, options, input, and result or error
    Get {
        /// The id of the task, or its once key
        task: TaskName,
    },
    /// List tasks, newest first
    ///
    /// AGE is the time since the task was submitted. DURATION is the time of its last attempt. COMMAND is the
    /// beginning of its command or input, and FROM its job, schedule or parent. `-o wide` has the longer INPUT in
    /// place of COMMAND.
    Ls(task_list::Args),
    /// List ended tasks of the last 30 days, the last end first
    ///
    /// The history has tasks whose records have expired, too. A warning names each period of which the cluster
    /// lacks tasks. `-o wide` adds the worker, more of the command or input, and the once key.
    History(past_tasks::Search),
    /// Print the output of a task, also while it runs
    ///
    /// This is all that its command has written to stdout and stderr, or what its handler has logged. The node that ran the
    /// task keeps it, and the end of a failure's log outlives that node. `tenure task get` shows the result.
    #[command(alias = "log")]
    Logs(task_logs::Args),
    /// Wait until tasks have ended, and print their results; with several tasks, each result ends with a newline
    Wait {
        /// The ids of the tasks, or their once keys
        #[arg(required = true)]
        tasks: Vec<TaskName>,
    },
    /// List the steps of a task in their order, with their times, values and children
    ///
    /// `-o wide` shows more of each value or error, and `-o json` all of it.
    Steps(signals::NamedTask),
    /// Send a signal to a task, also before it waits for it
    ///
    /// The same signal may be sent again. One with another value, or one after the timeout of its wait, is refused.
    /// Only a signal at which the task is paused, because it cannot read the value, can be replaced.
    Signal(signals::SignalArgs),
    /// End a sleep or the rest before a retry of a step, or let a wait for a signal time out; also before the wait has begun
    Skip(signals::SkipArgs),
    /// Let paused tasks go on at once, if necessary with another value, input or result
    ///
    /// A value is JSON, or a text, which is sent as a JSON string. `-` reads stdin and `@FILE` a file. `tenure explain`
    /// says why a task is paused.
    Resume(resume::Args),
    /// Cancel tasks that have not ended
    Cancel(cancel::Args),
    /// Submit dead tasks again; short for `tenure task dead replay`
    #[command(visible_alias = "retry")]
    Replay(dead_tasks::Replayed),
    /// Remove tasks that wait for a worker, or the records of ended ones
    ///
    /// Without --ended, only waiting tasks are removed, so there is no --state. Tasks that run continue. A client that waits for a
    /// removed task sees it as cancelled.
    Purge(Purge),
    /// Erase ended tasks with their outputs, logs and history, on all nodes
    ///
    /// This cannot be undone, and it frees their once keys. Exits with 1 if a task is unknown or must stay.
    Erase {
        /// The ids of the tasks, or their once keys
        #[arg(required = true, value_name = "TASK")]
        tasks: Vec<TaskName>,
    },
    /// List, replay and drop dead tasks: those that failed for good or were lost
    #[command(subcommand)]
    Dead(dead_tasks::Verb),
    /// List, release and drop the at-most-once tasks and undo tasks that wait after a restore or a recovery
    #[command(subcommand)]
    Held(held_tasks::Verb),
}

pub async fn run(verb: Verb, frame: &Frame) -> Result<Exit, Diagnostic> {
    match verb {
        Verb::Get { task } => get(&task, frame).await?,
        Verb::Ls(args) => task_list::list(Selection::All, args, frame).await?,
        Verb::History(search) => past_tasks::list(search, frame).await?,
        Verb::Logs(args) => return task_logs::run(args, frame).await,
        Verb::Wait { tasks } => {
            return tokio::select! {
                result = wait(&tasks, frame) => result,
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
