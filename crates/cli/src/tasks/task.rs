//! The commands that wait for tasks (`wait`), remove them (`purge`) and show one of them (`get`).
//!
//! `wait` handles each task in two steps: `end_of` polls until the task has finished, and `print_end` prints its
//! output. `get` fetches a task with its input and its steps, and `show` prints that description.
//!
//! A `CommandFrame` holds the global flags, such as `--timeout`, and gives access to the cluster and to the terminal
//! (`frame.output`). A `Document` is a parsed response together with its original JSON. A `TaskName` is a task's id or
//! its idempotency key.

use std::time::{Duration, Instant};

use tenure_api::client::LONG_POLL;
use tenure_api::diagnostic::{Code, Diagnostic};
use tenure_api::parse;
use tenure_api::tasks::task;
use tenure_api::text::counted;
use tenure_api::types::{
    Budget, Document, PurgeTasks, PurgedTasks, Step, Task, TaskInput, TaskQuery, TaskState, millis,
};
use tenure_protocol::TaskId;
use tenure_sdk::handler::exec;
use tenure_sdk::handler::exec::{Report, Usage, WaitGuard};
use tenure_sdk::tasks::explanation::follower_hint;
use tenure_state::Resources;

use crate::shell::exit::Exit;
use crate::shell::frame::CommandFrame;
use crate::shell::output::{Format, Output, Paint, or_dash};
use crate::shell::retry::reconnecting;
use crate::shell::times;
use crate::tasks::options::headings;
use crate::tasks::outputs::{CommandOutput, CopiedPrefix, OutputError, OutputFetcher};
use crate::tasks::steps::{standing, timeline};
use crate::tasks::task_name::TaskName;
use crate::tasks::{cut, description, history, past_tasks, states};

/// Conditions by which operators choose tasks that they change together.
#[derive(Debug, clap::Args)]
pub(crate) struct TaskConditionArgs {
    /// Only tasks of this type
    #[arg(long, visible_alias = "type", help_heading = headings::SELECTION)]
    pub(crate) kind: Option<String>,
    /// Only tasks submitted within this period, such as 1h; time during which the cluster had no master does not count
    #[arg(long, value_parser = parse::duration, value_name = "TIME", help_heading = headings::SELECTION)]
    pub(crate) since: Option<Duration>,
    /// Only tasks submitted before this task
    #[arg(long, value_name = "TASK", help_heading = headings::SELECTION)]
    pub(crate) before: Option<TaskName>,
    /// Only tasks submitted after this task
    #[arg(long, value_name = "TASK", help_heading = headings::SELECTION)]
    pub(crate) after: Option<TaskName>,
}

/// The tasks to remove.
#[derive(Debug, clap::Args)]
pub struct PurgeArgs {
    #[command(flatten)]
    conditions: TaskConditionArgs,
    /// Instead of waiting tasks, remove the records of done and cancelled tasks, with their results and idempotency
    /// keys
    #[arg(long, conflicts_with = "reason")]
    ended: bool,
    /// Select all waiting tasks, or all done and cancelled tasks with --ended
    #[arg(
        long,
        required_unless_present_any = ["kind", "since", "before", "after"],
        conflicts_with_all = ["kind", "since", "before", "after"]
    )]
    #[arg(help_heading = headings::SELECTION)]
    all: bool,
    /// Reason to show with the removed tasks
    #[arg(long, default_value = "removed by an operator")]
    reason: String,
}

/// The treatment of the files that a command has returned.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum ReturnedFiles {
    Fetch,
    /// The user is only told that the files exist. The task may be another user's, so its files are written only on
    /// request.
    Mention,
}

/// Waits for the tasks in their order. Prints each output as soon as that task and all before it have ended. An
/// unknown task does not end the wait for the others.
pub(crate) async fn wait(tasks: &[TaskName], files: ReturnedFiles, frame: &CommandFrame) -> Result<Exit, Diagnostic> {
    let mut wait_state = WaitState { begin: Instant::now(), has_responded: false };
    let (cluster, mut ids) = (frame.cluster()?, Vec::new());
    // Resolve all keys first, because a key may refer to another task by the time that its turn comes.
    for task in tasks {
        match task.id(&cluster).await {
            Err(error) if error.code != Code::NotFound => return Err(error),
            id => ids.push(id),
        }
    }
    let outputs = OutputFetcher::new(cluster, &frame.output, frame.timeout);
    let mut exit = Exit::OK;
    for id in ids {
        let end = async { end_of(id?, &mut wait_state, frame).await };
        match end.await {
            Ok(task) => {
                if !print_end(&task, tasks.len() > 1, files, &outputs, &frame.output).await? {
                    exit = Exit::FAILED;
                }
            }
            Err(unknown) if unknown.code == Code::NotFound && tasks.len() > 1 => {
                frame.output.error(&unknown);
                exit = unknown.code.into();
            }
            Err(error) => return Err(error),
        }
    }
    Ok(exit)
}

/// The state of a wait for the ends of tasks.
pub(crate) struct WaitState {
    /// The time from which `--timeout` is counted.
    pub(crate) begin: Instant,
    /// True if the cluster has responded once. Only then is it worth waiting for a cluster that does not respond.
    pub(crate) has_responded: bool,
}

impl WaitState {
    /// Repeats a request until the cluster responds, or until `--timeout` has expired.
    pub(crate) async fn with_retries<T, F>(
        &self,
        frame: &CommandFrame,
        request: impl Fn() -> F,
    ) -> Result<T, Diagnostic>
    where
        F: Future<Output = Result<T, Diagnostic>>,
    {
        let response = reconnecting(None, &frame.output, request);
        let Some(timeout) = frame.timeout else { return response.await };
        let left = timeout.saturating_sub(self.begin.elapsed()).saturating_add(LAST_RESPONSE_WAIT);
        tokio::time::timeout(left, response).await.unwrap_or_else(|_| {
            let why = format!("not done within {}: the cluster does not respond", parse::duration_text(timeout));
            Err(Diagnostic::new(Code::Timeout, why).hint("the task may continue; check it with `tenure task get`"))
        })
    }
}

/// Waits until a task has ended, and returns it.
pub(crate) async fn end_of(
    id: TaskId,
    wait_state: &mut WaitState,
    frame: &CommandFrame,
) -> Result<Document<Task>, Diagnostic> {
    let cluster = frame.cluster()?.timeout(Duration::from_secs(10));
    // If this process is itself the command of a task, the guard tells its worker which task it waits for.
    let mut waiting = WaitGuard::begin();
    waiting.name(Some(id));
    let begin = wait_state.begin;
    let left = || frame.timeout.map_or(LONG_POLL, |timeout| timeout.saturating_sub(begin.elapsed()).min(LONG_POLL));
    let poll = |wait| cluster.poll(task::GET.document().request(&id, &TaskQuery { wait: Some(wait) }), wait);
    loop {
        // The first request does not wait, so that a later loss of contact is not mistaken for a wrong address.
        let task = if wait_state.has_responded {
            wait_state.with_retries(frame, || poll(left())).await?
        } else {
            poll(Duration::ZERO).await?
        };
        wait_state.has_responded = true;
        if task.is_final {
            return Ok(task);
        }
        if frame.timeout.is_some_and(|timeout| wait_state.begin.elapsed() >= timeout) {
            return Err(Diagnostic::new(Code::Timeout, format!("{id} is still {}", states::word(&task.state)))
                .hint(format!("the task continues; check it with `tenure task get {id}`")));
        }
    }
}

/// Prints the output of an ended task. Returns true if the task is done and its output is whole; otherwise prints the
/// reason as an error. `is_one_of_several` is true if the outputs of other tasks are printed too, so that this one must
/// end with a newline.
pub(crate) async fn print_end(
    task: &Document<Task>,
    is_one_of_several: bool,
    files: ReturnedFiles,
    outputs: &OutputFetcher,
    output: &Output,
) -> Result<bool, Diagnostic> {
    let task_output = CommandOutput::of(task);

    // An error in the transfer of stdout or of the returned files is reported last, after any failure of the task.
    let mut transfer_result = if matches!(output.format(), Format::Table | Format::Wide) {
        let mut copied = CopiedPrefix::default();
        let stdout_result = outputs.print_stdout(&task_output, &mut copied).await;
        // `is_in_line` is true if the last printed line has no newline.
        if copied.is_in_line && (is_one_of_several || output.has_terminal()) {
            output.bytes(b"\n");
        }
        outputs.print_stderr(&task_output).await?;
        // The module `cut` tells the user if the output was truncated.
        cut::check_with(task, task_output.cut(), output);
        stdout_result
    } else {
        show(task, None, &[], output);
        Ok(())
    };
    if files == ReturnedFiles::Fetch {
        // The 0 stands for a single task, as opposed to a numbered line of `tenure map`.
        transfer_result = transfer_result.and(outputs.fetch_returned(&task_output, 0).await);
    } else if task_output.has_returned_files() {
        cut::mention_returned_files(task, output);
    }

    let is_done = task.state == TaskState::Done;
    if !is_done {
        let Task { id, state, message, .. } = &**task;
        let attempts = history::tries(task);
        let was_retried = *state == TaskState::Failed && attempts > 1;
        let after_attempts = if was_retried { format!(" after {attempts} attempts") } else { String::new() };
        let what = format!("{id} {state}{after_attempts}: {}", or_dash(message.as_ref()));
        let hint = format!("see its history with `tenure task get {id}`");
        output.error(&Diagnostic::new(Code::TaskFailed, what).hint(hint));
    }

    // A truncated output is an error only for a task that is done. For a failed task, its message already says why.
    match transfer_result.and_then(|()| if is_done { task_output.check_whole() } else { Ok(()) }) {
        Ok(()) => Ok(is_done),
        Err(OutputError::Other(error)) => Err(error),
        Err(error) => {
            output.error(&error.into());
            Ok(false)
        }
    }
}

pub(crate) async fn purge(wanted: PurgeArgs, frame: &CommandFrame) -> Result<(), Diagnostic> {
    let (cluster, output) = (frame.cluster()?, &frame.output);
    let PurgeArgs { conditions: TaskConditionArgs { kind, since, before, after }, ended, all, reason } = wanted;
    let which = if ended { "ended" } else { "waiting" };
    let mut request = PurgeTasks {
        kind,
        since_ms: since.map(millis),
        after: TaskName::optional_id(after.as_ref(), &cluster).await?.map(|task| task.to_string()),
        before: TaskName::optional_id(before.as_ref(), &cluster).await?.map(|task| task.to_string()),
        ended,
        all,
        reason,
    };
    let mut removed = PurgedTasks::default();
    // A node limits the time of one request, so a large purge takes several. Each says where the next one continues.
    loop {
        let part = match cluster.call(task::PURGE, (), &request).await {
            Ok(part) => part,
            Err(error) if removed.purged == 0 => return Err(error),
            Err(error) => {
                return Err(error.cause(format!("{} {which} tasks were removed before this error", removed.purged)));
            }
        };
        removed.purged += part.purged;
        let Some(next) = part.next else { break };
        output.status(&format!("{} {which} tasks removed so far", removed.purged));
        request.after = Some(next);
    }
    match output.format() {
        Format::Json | Format::Jsonl => output.json(removed),
        Format::Name => output.line(removed.purged.to_string()),
        Format::Table | Format::Wide => output.line(format!("removed {which} tasks: {}", removed.purged)),
    }
    Ok(())
}

/// Shows a task with its input and its steps.
pub(crate) async fn get(task: &TaskName, frame: &CommandFrame) -> Result<(), Diagnostic> {
    let cluster = frame.cluster()?;
    let id = task.id(&cluster).await?;
    let task = match cluster.fetch(task::GET.document().at(&id)).await {
        Err(missing) if missing.code == Code::NotFound => {
            return past_tasks::show_expired(&cluster, id, missing, &frame.output).await;
        }
        task => task?,
    };
    let input = description::read_input(&cluster, &task, &frame.output).await?;
    let steps = timeline::of_task(&cluster, &task, &frame.output).await?;
    show(&task, input.as_ref(), &steps, &frame.output);
    Ok(())
}

pub(crate) fn show(task: &Document<Task>, input: Option<&TaskInput>, steps: &[Document<Step>], output: &Output) {
    match output.format() {
        Format::Json | Format::Jsonl => {
            let mut json = description::with_input(task, input);
            if let Some(fields) = json.as_object_mut().filter(|_| !steps.is_empty()) {
                fields.insert("steps".into(), serde_json::json!(steps));
            }
            output.json(json);
        }
        Format::Name => output.line(&task.id),
        Format::Table | Format::Wide => {
            output.line(format!("{}  {}  {}", task.id, task.kind, states::painted(&task.state, output)));
            print_facts(task, output);
            print_usage(task, output);

            // What the task was given, and its steps.
            if let Some(input) = input {
                description::print_headers(input, output);
                description::print_files(task, input, output);
            } else if let Some(command) = task.summary.as_ref().filter(|_| task.kind == exec::KIND) {
                output.line(format!("  command: {command}"));
            }
            timeline::lines(&task.id, steps, output).iter().for_each(|line| output.line(line));
            if let Some(input) = input {
                description::print_input(input, output);
            }

            // Its outcome.
            if let Some(error) = history::error(task) {
                output.line(output.paint(Paint::Dim, "error"));
                error.lines().for_each(|line| output.line(line.replace('\t', "    ")));
            }
            if task.output.as_ref().is_some_and(|text| !text.is_empty()) {
                let is_result = task.state == TaskState::Done && task.kind != exec::KIND;
                output.line(output.paint(Paint::Dim, if is_result { "result" } else { "output" }));
                if output.has_terminal() { quote_output(task, output) } else { print_output(task, output) }
            }
        }
    }
    // Warn if the stored result lacks a part of the output, and say how to get the rest.
    cut::check(task, output);
}

/// Prints the history of a task, and one indented line for each fact that applies to it.
fn print_facts(task: &Document<Task>, output: &Output) {
    if let Some(date) = &task.submitted_at {
        output.line(format!("  {date}  submitted"));
    }
    history::lines(task).iter().for_each(|line| output.line(format!("  {line}")));

    // Its current state, and what it waits for.
    if let Some(date) = &task.deadline_at {
        output.line(format!("  its deadline is {date}"));
    }
    if !task.after.is_empty() {
        output.line(format!("  waits for the end of {}", task.after.join(", ")));
    }
    if let Some(parent) = &task.parent {
        output.line(format!("  is a child of {parent}"));
    }
    if let Some(other) = &task.awaits {
        output.line(format!("  its attempt waits for {other}"));
    }
    if let Some(message) = task.message.as_ref().filter(|_| task.state != TaskState::Failed) {
        output.line(format!("  {message}"));
    }
    if let Some(standing) = standing::description(task) {
        output.line(format!("  {standing}"));
    }
    if let Some(restarts) = task.restarts {
        output.line(format!("  has been restarted {}", counted(restarts, "time")));
    }
    if let Some(signals) = task.queued_signals {
        output.line(format!("  has {} in its queue", counted(signals, "signal")));
    }
    if let Some(progress) = &task.progress {
        output.line(format!("  progress: {progress}"));
    }
    if let Some(budget) = task.budget.as_ref().filter(|_| task.state != TaskState::Done) {
        let backoff_max_ms = task.options.as_ref().and_then(|options| options.backoff_max_ms);
        output.line(format!("  {}", budget_in_words(budget, backoff_max_ms)));
    }

    // Its replays.
    if let Some(dead) = &task.replay_of {
        output.line(format!("  it replays {dead}"));
    }
    if let Some(key) = &task.first_key {
        output.line(format!("  its idempotency key is {key}"));
    }
    if let Some(replay) = &task.replay {
        output.line(format!("  it was replayed as {replay}"));
    } else if !task.unmet.is_empty() {
        // The task has died because tasks that it depends on (`unmet`) have no result.
        output.line(format!("  {}", follower_hint(&task.id)));
    }

    // Its settings.
    if let Some(options) = &task.options {
        output.line(format!("  options: {}", super::shown_options::options_in_words(task, options)));
    }
    if let Some(date) = &task.kept_until {
        output.line(format!("  it is kept until {date}, unless the cluster runs short of space"));
    }
}

/// Says how many retries are used, how long they wait, and how many workers have died.
pub(crate) fn budget_in_words(budget: &Budget, backoff_max_ms: Option<u64>) -> String {
    let Budget { retries, failures, backoff_ms, worker_deaths, worker_deaths_max } = *budget;
    let first_delay = times::exact(backoff_ms);
    let bound = backoff_max_ms.map(|max_ms| format!(", up to {}", times::exact(max_ms))).unwrap_or_default();
    let pause = match retries {
        0 => String::new(),
        1 => format!(", after {first_delay}"),
        _ => format!(", the first after {first_delay} and each later retry after twice the previous delay{bound}"),
    };
    let used = failures.min(retries);
    let deaths_limit =
        if worker_deaths > worker_deaths_max { String::new() } else { format!(" of {worker_deaths_max}") };
    let retries_limit =
        if retries == u32::MAX { "used, without limit".to_owned() } else { format!("of {retries} used") };
    format!("retries: {used} {retries_limit}{pause}; dead workers: {worker_deaths}{deaths_limit}")
}

/// Prints the CPU time and the peak memory of an ended command, as far as they are known.
fn print_usage(task: &Task, output: &Output) {
    let report = task.output().filter(|_| task.kind == exec::KIND);
    let Some(usage) = report.and_then(|report| Usage::parse(&report)) else { return };
    if let Some(time) = usage.cpu_time {
        output.line(format!("  CPU time: {}", times::rounded(millis(time))));
    }
    if let Some(bytes) = usage.peak_memory {
        output.line(format!("  peak memory: at least {}", Resources::amount_text("memory", bytes)));
    }
}

/// Prints the output in the result of a task, with a line end. For a command, its stderr goes to stderr.
fn print_output(task: &Task, output: &Output) {
    let Report { stdout, stderr, .. } = CommandOutput::of(task).report;
    output.bytes(&stdout);
    if !stdout.is_empty() && !stdout.ends_with(b"\n") {
        output.bytes(b"\n");
    }
    output.complaints(&stderr);
}

/// Prints the output of a task as a part of its description: line by line, with escapes for other control characters.
fn quote_output(task: &Task, output: &Output) {
    let Report { stdout, stderr, .. } = CommandOutput::of(task).report;
    for bytes in [stdout, stderr] {
        String::from_utf8_lossy(&bytes).lines().for_each(|line| output.line(line.replace('\t', "    ")));
    }
}

/// Time after `--timeout` in which the last response may arrive. It is enough to skip a frozen node.
const LAST_RESPONSE_WAIT: Duration = Duration::from_secs(6);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_budget_shows_failures_apart_from_dead_workers() {
        let budget = Budget { retries: 3, failures: 4, backoff_ms: 1_000, worker_deaths: 1, worker_deaths_max: 3 };
        let pause = "the first after 1s and each later retry after twice the previous delay";
        assert_eq!(budget_in_words(&budget, None), format!("retries: 3 of 3 used, {pause}; dead workers: 1 of 3"));
        assert!(budget_in_words(&budget, Some(5_000)).contains("delay, up to 5s;"));
        assert!(budget_in_words(&Budget { worker_deaths: 4, ..budget }, None).ends_with("dead workers: 4"));
        let endless = Budget { retries: u32::MAX, ..budget };
        assert!(budget_in_words(&endless, None).starts_with("retries: 4 used, without limit, the first"));
        let once = Budget { retries: 0, failures: 1, worker_deaths: 0, ..budget };
        assert_eq!(budget_in_words(&once, None), "retries: 0 of 0 used; dead workers: 0 of 3");
    }
}
