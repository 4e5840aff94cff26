//! `tenure task signal` and `tenure task skip`: the subcommands that end the wait of a step.
//!
//! A signal is sent in one of three ways. A plain signal is stored as the step of the same name, even before the task
//! reaches that step. With `--queue`, it joins a queue from which waits take one signal each. With `--start`, it is
//! queued, too, and a task is started if none is unfinished.

use std::ffi::{OsStr, OsString};

use serde::Serialize;
use serde::de::IgnoredAny;
use serde_json::Value;
use tenure_api::client::Cluster;
use tenure_api::diagnostic::{Code, Diagnostic};
use tenure_api::parse;
use tenure_api::tasks::{signals, steps};
use tenure_api::types::{
    ChangedStep, Document, Encoded, NewSignal, QueueSignal, SignalWithStart, SkipStep, Step, StepKind, StepState,
};
use tenure_state::bounds::MAX_STEP_VALUE;

use super::timeline::read_without_values;
use crate::shell::frame::CommandFrame;
use crate::shell::output::{Format, Output};
use crate::shell::value::{ByteSource, ShortForms, shown};
use crate::tasks::task_name::TaskName;

/// A task, identified by its ID or its idempotency key.
#[derive(Debug, clap::Args)]
pub struct NamedTask {
    /// ID or idempotency key of the task
    #[arg(value_parser = parse::name)]
    task: String,
    /// Treat TASK as an idempotency key, even if it looks like an ID
    #[arg(long, visible_alias = "idempotency-key")]
    key: bool,
}

/// `tenure task signal TASK NAME [VALUE]`
#[derive(Debug, clap::Args)]
#[command(group(clap::ArgGroup::new("queued").multiple(true)))]
pub struct SignalArgs {
    #[command(flatten)]
    task: NamedTask,
    /// Name of the signal
    #[arg(value_parser = super::parse_name)]
    name: String,
    /// Value of the signal: JSON, or plain text, which is sent as a JSON string. `-` reads stdin and `@FILE` reads a
    /// file, except after `--` [default: null]
    value: Option<OsString>,
    /// Append the signal to a queue in the task, which receives the signals of each name in order, and each of them
    /// once
    #[arg(long, group = "queued")]
    queue: bool,
    /// ID of the queued signal, so that repeating the command does not add it twice [default: a random ID]
    #[arg(long, requires = "queued")]
    id: Option<String>,
    /// Queue the signal, and start a task of this type if no unfinished task has the idempotency key TASK. With
    /// --queue, the task is started even if no worker handles its type yet
    #[arg(long, value_name = "TYPE", value_parser = parse::name, group = "queued")]
    start: Option<String>,
    /// Input of the task that --start starts: JSON, or plain text, which is sent as a JSON string [default: none]
    #[arg(long, value_name = "VALUE", requires = "start")]
    input: Option<String>,
}

/// `tenure task skip TASK NAME`
#[derive(Debug, clap::Args)]
pub struct SkipArgs {
    #[command(flatten)]
    task: NamedTask,
    /// Name of the step
    #[arg(value_parser = super::parse_name)]
    name: String,
}

impl NamedTask {
    /// Returns the id of the task.
    ///
    /// Other commands read `key:x` as the idempotency key `x`. Here, the key `key:x` is tried first, because scripts
    /// rely on that, and `x` only if that finds no task. With `--key`, the argument is always taken literally.
    pub(super) async fn id(&self, cluster: &Cluster) -> Result<String, Diagnostic> {
        let literal = TaskName::Key(self.task.clone());
        let id = match self.task.parse::<TaskName>().ok().filter(|name| !self.key && *name != literal) {
            None => literal.id(cluster).await?,
            Some(TaskName::Id(id)) => id,
            Some(without_prefix) => match literal.id(cluster).await {
                Err(error) if matches!(error.code, Code::NotFound | Code::Forbidden) => {
                    without_prefix.id(cluster).await?
                }
                id => id?,
            },
        };
        Ok(id.to_string())
    }
}

pub(crate) async fn signal(args: &SignalArgs, frame: &CommandFrame) -> Result<(), Diagnostic> {
    // After `--`, the values `-` and `@FILE` are meant literally.
    let short_forms = if frame.is_last_literal { ShortForms::None } else { ShortForms::StdinAndFile };
    let (text, encoding) = read_value(args.value.as_deref(), short_forms, MAX_STEP_VALUE)?;
    let (text, cluster, name) = (text.unwrap_or_default(), frame.cluster()?, &args.name);
    if let Some(kind) = &args.start {
        let mut signal = SignalWithStart::default();
        (signal.value, signal.value_encoding) = (text, encoding);
        return signal_with_start(args, kind, signal, &cluster, &frame.output).await;
    }
    let id = args.task.id(&cluster).await?;
    if args.queue {
        let mut signal = QueueSignal::default();
        (signal.value, signal.value_encoding, signal.id) = (text, encoding, args.id.clone());
        signal.identify();
        // The signal has an id by which the cluster recognises a duplicate, so the request may be retried.
        let queued = cluster.fetch(signals::QUEUE.document().request((&id, name), &signal).repeatable()).await?;
        confirm(&id, &queued, &format!("has accepted the signal `{name}`"), &frame.output);
    } else {
        let mut signal = NewSignal::default();
        (signal.value, signal.value_encoding) = (text, encoding);
        let changed = cluster.call(signals::SIGNAL.document(), (&id, name), &signal).await?;
        let fact = format!("has the signal `{name}`");
        if let Some(wait) = missed_wait(&cluster, &id, &changed.step).await {
            confirm(&id, &changed, &fact, &frame.output);
            frame.output.warning(&format!("the wait `{wait}` for it has ended; only a later wait can take the signal"));
        } else {
            confirm_step(&id, &changed, &fact, &frame.output);
        }
    }
    Ok(())
}

async fn signal_with_start(
    args: &SignalArgs,
    kind: &str,
    mut signal: SignalWithStart,
    cluster: &Cluster,
    output: &Output,
) -> Result<(), Diagnostic> {
    if !args.task.key && matches!(args.task.task.parse(), Ok(TaskName::Id(_))) {
        let why = format!("--start needs an idempotency key, but `{}` looks like the ID of a task", args.task.task);
        return Err(Diagnostic::new(Code::Usage, why).hint("use --queue for an existing task, or add --key"));
    }
    let input = args.input.as_ref().map(|input| as_json(input.as_bytes())).transpose()?;
    signal.task.payload_text = input.map(|json| String::from_utf8_lossy(&json).into_owned());
    (signal.task.kind, signal.task.once_key) = (kind.to_owned(), Some(args.task.task.clone()));
    (signal.name, signal.id, signal.task.queue) = (args.name.clone(), args.id.clone(), args.queue);
    signal.identify();
    let accepted = cluster.fetch(signals::START.document().request((), &signal).repeatable()).await?;
    let fact = if accepted.is_started { "was started with" } else { "has accepted" };
    confirm(&accepted.task, &accepted, &format!("{fact} the signal `{}`", args.name), output);
    Ok(())
}

/// Detects a signal that has come too late. Suppose that a task waited for the first of `approve` and `reject`, and
/// that wait has ended before `approve` arrives. The name of that wait is then returned.
///
/// The result only serves a warning, and the signal is stored in any case, so a failed read is ignored.
async fn missed_wait(cluster: &Cluster, task: &str, signal: &Step) -> Option<String> {
    let is_taken = |step: &Step| step.is_reached || step.taken_by.is_some();
    if is_taken(signal) {
        return None;
    }
    let steps = read_without_values(cluster, task).await.ok()?;
    // `of` lists the names for which a step waits, if it waits for the first of several.
    let wait = steps.iter().rfind(|step| step.of.contains(&signal.name))?;
    let was_taken_since = steps.iter().any(|step| step.name == signal.name && is_taken(step));
    (wait.state != StepState::Pending && !was_taken_since).then(|| wait.name.clone())
}

pub(crate) async fn skip(args: &SkipArgs, frame: &CommandFrame) -> Result<(), Diagnostic> {
    let (cluster, mut skip) = (frame.cluster()?, SkipStep::default());
    skip.name.clone_from(&args.name);
    let id = args.task.id(&cluster).await?;
    let changed = cluster.call(steps::SKIP.document(), &id, &skip).await?;
    let has_signal_already = changed.step.kind == StepKind::Signal && changed.step.state != StepState::Elapsed;
    let fact = if has_signal_already { "already has the signal" } else { "does not wait at" };
    confirm_step(&id, &changed, &format!("{fact} `{}`", args.name), &frame.output);
    Ok(())
}

/// Confirms the change of a step. The note about a step that is not reached is the only sign of a misspelled name.
fn confirm_step(id: &str, changed: &Document<ChangedStep>, fact: &str, output: &Output) {
    let note = match &changed.step.taken_by {
        Some(wait) => format!("; its wait `{wait}` has taken it"),
        None if changed.step.is_reached => String::new(),
        None => "; it has not reached a step of this name yet".to_owned(),
    };
    confirm(id, changed, &format!("{fact}{note}"), output);
}

/// Confirms the change of the task with this id. `fact` completes a sentence that begins with the id.
pub(super) fn confirm(id: &str, response: &impl Serialize, fact: &str, output: &Output) {
    match output.format() {
        Format::Json | Format::Jsonl => output.json(response),
        Format::Name => output.line(id),
        Format::Table | Format::Wide => output.note(format!("{id} {fact}")),
    }
}

/// Reads a value of at most `limit` bytes for a handler, and encodes it for a request. The default is `null`.
pub(super) fn read_value(word: Option<&OsStr>, short: ShortForms, limit: usize) -> Result<Encoded, Diagnostic> {
    Ok(match ByteSource::of(word, None, short) {
        Some(source) => shown(&as_json(&source.read_within(limit)?)?),
        None => shown(b"null"),
    })
}

/// Returns a value as handlers read it: JSON stays, and other text becomes a JSON string without its last line end.
///
/// The task may act on it immediately, so text that begins like JSON must be JSON. Bytes that are not text stay as they
/// are.
fn as_json(bytes: &[u8]) -> Result<Vec<u8>, Diagnostic> {
    let converted = parse::text_of_file(bytes);
    let Ok(text) = std::str::from_utf8(&converted) else { return Ok(bytes.to_vec()) };
    match serde_json::from_str::<IgnoredAny>(text) {
        Ok(_) => Ok(text.trim().as_bytes().to_vec()),
        Err(error) if text.trim_start().starts_with(['{', '[', '"']) => {
            Err(Diagnostic::new(Code::MalformedJson, format!("the value begins like JSON, but is invalid: {error}"))
                .hint("correct it, or write the text as a JSON string"))
        }
        Err(_) => {
            let line = text.strip_suffix("\r\n").or_else(|| text.strip_suffix('\n')).unwrap_or(text);
            Ok(Value::from(line).to_string().into_bytes())
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_value_is_json_or_becomes_a_string() {
        for (given, sent) in [
            ("yes", r#""yes""#),
            ("yes\r\n", r#""yes""#),
            (r#""yes""#, r#""yes""#),
            ("", r#""""#),
            ("it's \"ü\"", r#""it's \"ü\"""#),
            ("true", "true"),
            ("007", r#""007""#),
            ("\u{feff}{\"by\": 12345678901234567890123}\n", r#"{"by": 12345678901234567890123}"#),
        ] {
            assert_eq!(String::from_utf8(as_json(given.as_bytes()).unwrap()).unwrap(), sent);
        }
        assert_eq!(as_json(&[0xff]).unwrap(), [0xff]);
        assert_eq!(as_json(b"{by: 1}").unwrap_err().code, Code::MalformedJson);
    }
}
