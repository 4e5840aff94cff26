//! `tenure submit`: submits a task, and with `--wait` waits for its result.
//!
//! Every submission has an idempotency key, so that its request can be repeated. There are three cases:
//!
//! * With `--key`, it is the user's key. The task outlives this program, even with `--wait`.
//! * With `--wait` and no `--key`, the key names a session of this program (`WaitingSession`). The task is then
//!   *attached*: the nodes cancel it when that session ends. See `submit_attached`.
//! * Otherwise the key is random, and the program exits when the task is recorded.
//!
//! In each case, `record` sends the request.

use std::ffi::OsString;
use std::io::IsTerminal as _;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use serde::de::IgnoredAny;
use serde_json::Value;
use tenure_api::client::Cluster;
use tenure_api::diagnostic::{Code, Diagnostic};
use tenure_api::parse;
use tenure_api::tasks::description::INPUT;
use tenure_api::tasks::task::{CANCEL, GET, SUBMIT};
use tenure_api::text::quoted;
use tenure_api::types::{CancelTask, Delivery, Document, NewTask, Recorded, TaskState};
use tenure_protocol::TaskId;
use tenure_sdk::handler::exec;

use crate::shell::exit::Exit;
use crate::shell::frame::CommandFrame;
use crate::shell::output::{Format, Output};
use crate::shell::signals::{interrupted, unread};
use crate::shell::value::{ByteSource, ShortForms};
use crate::tasks::attached::WaitingSession;
use crate::tasks::attached::is_given_up;
use crate::tasks::hooks::HookArgs;
use crate::tasks::options::{CommandOptions, TaskOptionArgs, command_task, headings, note_short_keep, payload_task};
use crate::tasks::outputs::{CommandOutput, OutputFetcher};
use crate::tasks::task::{self, ReturnedFiles};
use crate::tasks::task_name::{TaskName, parse_response_id};

/// Flags of `submit`.
#[derive(Debug, clap::Args)]
pub struct Args {
    /// Task type, which selects the handler that runs the task
    kind: String,
    /// Input of the task: JSON or any other bytes. `-` reads stdin and `@FILE` reads a file, except after `--`
    ///
    /// A task has one input, so pass several values as JSON, such as '[1, 2]'. For the task type `exec`, the input is a
    /// command after `--`, or JSON that names a command: {"command": ["echo", "hello"]}
    #[arg(conflicts_with = "file")]
    payload: Option<OsString>,
    /// Arguments of the command, for the task type `exec`
    #[arg(value_name = "ARG")]
    arguments: Vec<OsString>,
    /// Read the input from this file, or from stdin with `-`
    #[arg(short, long, value_name = "FILE")]
    file: Option<PathBuf>,
    #[command(flatten)]
    submission: SubmissionArgs,
    /// Wait until the task has finished, and print its output. If this program exits first, the task is cancelled,
    /// unless it has stored a step or has a --key (other clients may then be waiting for it)
    #[arg(long)]
    wait: bool,
}

/// The flags that `submit` and `run` have in common.
#[derive(Debug, clap::Args)]
pub(super) struct SubmissionArgs {
    /// Idempotency key: a second submission with the same key returns the first task, or fails if its type or input
    /// differs
    #[arg(long, visible_alias = "idempotency-key")]
    pub(super) key: Option<String>,
    #[command(flatten)]
    options: TaskOptionArgs,
    #[command(flatten)]
    pub(super) command_options: CommandOptions,
    #[command(flatten)]
    hook: HookArgs,
    /// Start the task when these tasks have succeeded; it fails if one of them finishes without a result
    #[arg(long, value_delimiter = ',', value_name = "TASK[,TASK]")]
    #[arg(help_heading = headings::SCHEDULING)]
    after: Vec<TaskName>,
    /// Start the task when these tasks have finished, whether or not they succeeded
    #[arg(long, value_delimiter = ',', value_name = "TASK[,TASK]", conflicts_with = "after")]
    #[arg(help_heading = headings::SCHEDULING)]
    after_any: Vec<TaskName>,
}

impl SubmissionArgs {
    /// Returns a task with these settings, to which the command adds the input and the idempotency key.
    pub(super) async fn settings(&self, kind: &str, cluster: &Cluster, output: &Output) -> Result<NewTask, Diagnostic> {
        let task = self.options.task()?;
        note_short_keep(self.options.keep, output);
        let on_failure = self.hook.task_for(&task, &self.command_options)?.map(Box::new);
        let mut after = Vec::new();
        for needed in &self.after {
            after.extend(still_needed(needed, cluster).await?.map(|id| id.to_string()));
        }
        for awaited in &self.after_any {
            after.push(awaited.id(cluster).await?.to_string());
        }
        if !self.command_options.files.send.is_empty() {
            for id in &after {
                check_returns_no_files(id, cluster).await?;
            }
        }
        Ok(NewTask { kind: kind.to_owned(), on_failure, after, any_end: !self.after_any.is_empty(), ..task })
    }
}

impl Args {
    /// Returns the words of `submit exec -- COMMAND`, or `None` if the arguments are a plain input. `is_literal` is
    /// true if they come after `--`. Even there, an argument that begins like JSON is an input, and not a program.
    fn command(&self, is_literal: bool) -> Result<Option<Vec<OsString>>, Diagnostic> {
        let is_program = |word: &OsString| {
            // `[` alone is a program.
            !matches!(parse::text_of_file(word.as_encoded_bytes()).trim_ascii_start(), [b'{', ..] | [b'[', _, ..])
        };
        if is_literal && self.kind == exec::KIND && self.payload.as_ref().is_some_and(is_program) {
            return Ok(Some(self.payload.iter().chain(&self.arguments).cloned().collect()));
        }
        if self.submission.command_options != CommandOptions::default() {
            return Err(Diagnostic::new(
                Code::Usage,
                "flags such as --folder, --env and --send need a command, and cannot change the input of a task",
            )
            .hint("use `tenure submit exec -- COMMAND`, or put the values into the input"));
        }
        let Some(extra) = self.arguments.first() else { return Ok(None) };
        let program = "to run a program, use `tenure run -- COMMAND` or `tenure submit exec -- COMMAND`";
        let hint = if self.kind == exec::KIND {
            program.to_owned()
        } else {
            let array = json_array(self.payload.iter().chain(&self.arguments));
            format!("pass several values as one JSON array, {}, or quote a string; {program}", quoted(&array))
        };
        Err(Diagnostic::new(Code::Usage, format!("unexpected argument `{}`: a task has one input", extra.display()))
            .hint(hint))
    }

    fn read_payload(&self, is_literal: bool) -> Result<Option<Vec<u8>>, Diagnostic> {
        let short_forms = if is_literal { ShortForms::None } else { ShortForms::StdinAndFile };
        let payload = ByteSource::of(self.payload.as_deref(), self.file.as_deref(), short_forms)
            .map(ByteSource::read)
            .transpose();
        payload.map_err(|error| {
            if self.payload.is_none() || error.hint.is_some() {
                return error;
            }
            error.hint("to pass text that begins with `@`, put it after `--`: `tenure submit KIND -- @text`")
        })
    }
}

/// Returns the words as a JSON array. A word that is not JSON becomes a string, so `1 a` gives `[1, "a"]`.
fn json_array<'a>(words: impl Iterator<Item = &'a OsString>) -> String {
    let element = |word: &OsString| {
        let text = word.to_string_lossy().into_owned();
        if serde_json::from_str::<IgnoredAny>(&text).is_ok() { text } else { Value::String(text).to_string() }
    };
    format!("[{}]", Vec::from_iter(words.map(element)).join(", "))
}

pub(crate) async fn run(args: Args, frame: &CommandFrame) -> Result<Exit, Diagnostic> {
    let may_be_program = frame.is_last_literal && args.kind != exec::KIND;
    submit(args, frame).await.map_err(|error| match (error.code, error.hint.clone()) {
        (Code::UnknownKind, Some(hint)) if may_be_program => error.hint(format!(
            "for a program, use `tenure run -- COMMAND` or `tenure submit exec -- COMMAND`; for a task type, {hint}"
        )),
        _ => error,
    })
}

async fn submit(args: Args, frame: &CommandFrame) -> Result<Exit, Diagnostic> {
    let command = args.command(frame.is_last_literal)?;
    let cluster = frame.cluster()?;
    let settings = args.submission.settings(&args.kind, &cluster, &frame.output).await?;

    // Build the task from a command, from a plain input, or without any input.
    let task = if let Some(command) = command {
        if has_piped_data() && !frame.output.is_quiet() {
            frame.output.warning("the command does not get the data on stdin; `tenure run -- COMMAND` passes it on");
        }
        let command_options = &args.submission.command_options;
        let payload = command_options.complete(command_options.base_payload(command)?, &settings);
        let payload = command_options.files.upload(None, &cluster, &frame.output).await?.add_to(payload);
        command_task(&exec::ExecPayload { short_result: true, ..payload }, &settings)
    } else if let Some(payload) = args.read_payload(frame.is_last_literal)? {
        payload_task(&payload, settings)
    } else {
        settings
    };

    // Choose the idempotency key, and submit the task.
    let key = match &args.submission.key {
        Some(key) => key.clone(),
        None if args.wait => return submit_attached(&task, frame, cluster).await,
        None => new_key(&args.kind),
    };
    let mut recorded = record(&cluster, &NewTask { once_key: Some(key), ..task }).await?;
    let node_note = recorded.note.clone();
    if args.wait {
        node_note.inspect(|note| frame.output.note(note));
        return task::wait(&[TaskName::Id(parse_response_id(&recorded.id)?)], ReturnedFiles::Fetch, frame).await;
    }

    // Without `--wait`, print the task's id.
    let has_user_key = args.submission.key.is_some();
    match frame.output.format() {
        Format::Json | Format::Jsonl => {
            // This program made the key up, so it is of no use to the user.
            if !has_user_key {
                recorded.json.as_object_mut().and_then(|object| object.remove("once_key"));
            }
            frame.output.json(recorded);
        }
        _ => frame.output.line(&recorded.id),
    }
    // Printed after the result, for scripts that read both streams as one.
    node_note.inspect(|note| frame.output.note(note));
    Ok(Exit::OK)
}

/// Returns the id of a dependency, or `None` if that task is done and only the history still knows it. A done task that
/// has a record remains a dependency, so that the cluster keeps its result.
async fn still_needed(name: &TaskName, cluster: &Cluster) -> Result<Option<TaskId>, Diagnostic> {
    let (id, state) = name.find(cluster).await?;
    let is_only_in_history = state == Some(TaskState::Done)
        && cluster.fetch(GET.at(&id)).await.is_err_and(|error| error.code == Code::NotFound);
    Ok((!is_only_in_history).then_some(id))
}

/// Refuses to await a task that returns files, for a command that might send an old version of them. The paths are not
/// compared: a done task has dropped its input, and a refusal must not depend on how fast the task is.
async fn check_returns_no_files(id: &str, cluster: &Cluster) -> Result<(), Diagnostic> {
    // The input is read first, so that the result is there if the input has been dropped.
    let input = match cluster.fetch(INPUT.at(id)).await {
        Err(error) if error.code == Code::Ended => None,
        found => found?.input,
    };
    let task = cluster.fetch(GET.at(id)).await?;
    let command = input.and_then(|input| exec::ExecPayload::of_task(&task.kind, input.as_bytes()));
    if command.is_some_and(|command| !command.returned.is_empty()) || CommandOutput::of(&task).has_returned_files() {
        let why = format!("cannot use --send while waiting for {id}: it returns files, and only a client gets them");
        let hint = format!("fetch them with `tenure task wait --fetch {id}`, and then submit without waiting for {id}");
        return Err(Diagnostic::new(Code::Usage, why).hint(hint));
    }
    Ok(())
}

/// Returns true if stdin is a pipe or a file with data that is meant for this process. That is not the case in a `while
/// read` loop, where the shell has the same stdin and the data is for the shell. This function neither waits nor reads.
fn has_piped_data() -> bool {
    let stdin = std::io::stdin();
    !stdin.is_terminal()
        && rustix::io::ioctl_fionread(stdin).is_ok_and(|bytes| bytes > 0)
        && tenure_platform::system().has_own_stdin()
}

/// Records a task that only this program waits for, and waits for its end. If this program ends first, the task is
/// cancelled, unless it has stored a step.
async fn submit_attached(task: &NewTask, frame: &CommandFrame, cluster: Cluster) -> Result<Exit, Diagnostic> {
    let session = WaitingSession::new(cluster.clone(), "submit --wait", Duration::ZERO).for_task(task);
    let mut unfinished = None;
    let result = tokio::select! {
        result = submit_and_wait(task, (&cluster, &session), &mut unfinished, frame) => result,
        exit = interrupted() => Ok(exit),
        // The reader of our stdout has closed the pipe, as `head` does.
        exit = unread() => Ok(exit),
    };
    let mut keeps_running = false;
    if let Some(id) = unfinished {
        // If a request fails, the nodes cancel the task when the session has ended.
        let fate = abandon(id, &cluster.timeout(ABANDON_TIMEOUT)).await.ok();
        keeps_running = fate == Some(AbandonedTask::KeepsRunning);
        if keeps_running {
            frame
                .output
                .note(format!("{id} keeps running, because it has steps; `tenure task cancel {id}` cancels it"));
        } else if fate.is_some() && !matches!(result, Ok(Exit::UNREAD)) {
            frame.output.note(format!("{id} was cancelled, because this program stopped waiting for it"));
        }
    }
    session.end().await;
    result.map_err(|error| match error.code {
        Code::Timeout if !keeps_running => {
            error.hint("to let the task continue, leave out --wait or add a --key; to limit it, use --attempt-timeout")
        }
        _ => error,
    })
}

/// The outcome for a task for which this program has stopped waiting.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum AbandonedTask {
    Cancelled,
    KeepsRunning,
}

/// Cancels a task, unless it is *detached*: once it has stored a step, it does not end with its client. Such a task may
/// sleep for days, and a cancellation would undo its steps.
async fn abandon(id: TaskId, cluster: &Cluster) -> Result<AbandonedTask, Diagnostic> {
    let known = cluster.fetch(GET.at(&id)).await?;
    if known.is_detached && known.step_count.is_some() && !known.is_final {
        return Ok(AbandonedTask::KeepsRunning);
    }
    let reason = CancelTask { reason: "`tenure submit --wait` stopped waiting for it".to_owned() };
    cluster.call(CANCEL, &id, &reason).await.map(|_| AbandonedTask::Cancelled)
}

/// Records a task and waits for its end. As long as the task may run, `unfinished` holds its id.
async fn submit_and_wait(
    task: &NewTask,
    (cluster, session): (&Cluster, &WaitingSession),
    unfinished: &mut Option<TaskId>,
    frame: &CommandFrame,
) -> Result<Exit, Diagnostic> {
    let mut wait_state = task::WaitState { begin: Instant::now(), has_responded: true };
    let outputs = OutputFetcher::new(cluster.clone(), &frame.output, frame.timeout);
    // The idempotency key names the session. That is how the nodes know to cancel the task when the session ends.
    let mut key = session.prefix().await?;
    let mut recorded = record(cluster, &NewTask { once_key: Some(key.clone()), ..task.clone() }).await?;
    loop {
        recorded.note.iter().for_each(|note| frame.output.note(note));
        let id = parse_response_id(&recorded.id)?;
        *unfinished = Some(id);
        let end = task::end_of(id, &mut wait_state, frame).await;
        if !matches!(&end, Err(error) if error.code == Code::Timeout || error.code.is_retryable()) {
            *unfinished = None;
        }
        let end = end?;
        // The nodes cancel ("give up") the task if this client's session has expired. The client is still running, so
        // it submits the task again under a new session.
        if is_given_up(&end) && task.delivery != Some(Delivery::AtMostOnce) {
            frame.output.note(format!(
                "{id} was cancelled, because this program lost contact with the cluster; submitting the task again"
            ));
            session.was_missed(&key).await;
            key = wait_state.with_retries(frame, || session.prefix()).await?;
            let again = NewTask { once_key: Some(key.clone()), ..task.clone() };
            recorded = wait_state.with_retries(frame, || record(cluster, &again)).await?;
            continue;
        }
        let is_one_of_several = false;
        let is_whole = task::print_end(&end, is_one_of_several, ReturnedFiles::Fetch, &outputs, &frame.output).await?;
        return Ok(if is_whole { Exit::OK } else { Exit::FAILED });
    }
}

/// Submits a task. The idempotency key is in the body, because a header can hold little more than ASCII. With the key,
/// a repeated request cannot create two tasks.
pub(super) async fn record(cluster: &Cluster, task: &NewTask) -> Result<Document<Recorded>, Diagnostic> {
    cluster.fetch(SUBMIT.document().request((), task).repeatable()).await
}

/// Returns a new idempotency key. It begins with the task type, so a token that may use the type may use the key.
fn new_key(kind: &str) -> String {
    format!("{kind}#auto-{:032x}", rand::random::<u128>())
}

/// Time limit for each request about a task that this program abandons.
const ABANDON_TIMEOUT: Duration = Duration::from_secs(5);

#[cfg(test)]
mod tests {
    use tenure_protocol::access::{self, Access, ClientRole, judge};
    use tenure_state::{Operation, TaskSpec};

    use super::*;

    #[test]
    fn several_inputs_get_a_hint_with_their_json_array() {
        use clap::{Args as _, FromArgMatches as _};
        for (line, expected) in [
            ("submit add 1 2", "JSON array, '[1, 2]'"),
            ("submit greet world true", r#"'["world", true]'"#),
            ("submit exec echo hi", "to run a program"),
        ] {
            let matches = Args::augment_args(clap::Command::new("submit")).get_matches_from(line.split(' '));
            let hint = Args::from_arg_matches(&matches).unwrap().command(false).unwrap_err().hint.unwrap();
            assert!(hint.contains(expected), "{line}: {hint}");
        }
    }

    #[test]
    fn a_token_with_a_prefix_may_use_the_key_that_this_program_makes_up() {
        let team = Access { role: ClientRole::Submitter, prefix: "photos/".into() };
        let task = TaskSpec { once_key: Some(new_key("photos/resize")), ..TaskSpec::new("photos/resize", "") };
        assert_eq!(judge(&team, access::AccessRequest::Write(&Operation::Submit(vec![task]))), Ok(Vec::new()));
    }
}
