//! `tenure task signal` and `tenure task skip`: the verbs that end the wait of a step.

use std::ffi::OsString;

use api::client::Cluster;
use api::diagnostic::{Code, Diagnostic};
use api::parse;
use api::tasks::steps;
use api::types::{ChangedStep, Document, NewSignal, SkipStep, StepState};
use protocol::state::bounds::MAX_STEP_VALUE;
use serde::de::IgnoredAny;
use serde_json::Value;

use crate::shell::frame::Frame;
use crate::shell::output::{Format, Output};
use crate::shell::value::{Short, Source, shown};
use crate::tasks::task_name::TaskName;

/// A task, by its id or its once key.
#[derive(Debug, clap::Args)]
pub struct NamedTask {
    /// The id of the task, or its once key
    #[arg(value_parser = parse::name)]
    task: String,
    /// Take TASK for a once key, even if it looks like an id
    #[arg(long)]
    key: bool,
}

/// `tenure task signal TASK NAME [VALUE]`
#[derive(Debug, clap::Args)]
pub struct SignalArgs {
    #[command(flatten)]
    task: NamedTask,
    /// Name of the signal
    #[arg(value_parser = super::parse_name)]
    name: String,
    /// JSON, or a text, which is sent as a JSON string. `-` reads stdin and `@FILE` a file, except after `--` [default:
    /// null]
    value: Option<OsString>,
}

/// `tenure task skip TASK NAME`
#[derive(Debug, clap::Args)]
pub struct SkipArgs {
    #[command(flatten)]
    task: NamedTask,
    /// Name of the sleep or the signal
    #[arg(value_parser = super::parse_name)]
    name: String,
}

impl NamedTask {
    /// Returns the id of the task. Scripts rely on these commands to take any other text for a key as it stands.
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

pub(crate) async fn signal(args: &SignalArgs, frame: &Frame) -> Result<(), Diagnostic> {
    let short = if frame.is_last_literal { Short::None } else { Short::StdinAndFile };
    let value = match Source::of(args.value.as_deref(), None, short) {
        Some(source) => as_json(&source.read_within(MAX_STEP_VALUE)?)?,
        None => b"null".to_vec(),
    };
    let ((text, encoding), mut signal) = (shown(&value), NewSignal::default());
    (signal.value, signal.value_encoding) = (text.unwrap_or_default(), encoding);
    let cluster = frame.cluster()?;
    let id = args.task.id(&cluster).await?;
    let changed = cluster.call(steps::SIGNAL.document(), (&id, &args.name), &signal).await?;
    confirm(&id, &changed, &format!("has the signal `{}`", args.name), &frame.output);
    Ok(())
}

pub(crate) async fn skip(args: &SkipArgs, frame: &Frame) -> Result<(), Diagnostic> {
    let (cluster, mut skip) = (frame.cluster()?, SkipStep::default());
    skip.name.clone_from(&args.name);
    let id = args.task.id(&cluster).await?;
    let changed = cluster.call(steps::SKIP.document(), &id, &skip).await?;
    let fact = if changed.step.state == StepState::Elapsed { "does not wait at" } else { "already has the signal" };
    confirm(&id, &changed, &format!("{fact} `{}`", args.name), &frame.output);
    Ok(())
}

/// Confirms a change. The note about a step that is not reached is the only sign of a misspelled name.
fn confirm(id: &str, changed: &Document<ChangedStep>, fact: &str, output: &Output) {
    match output.format() {
        Format::Json | Format::Jsonl => output.json(changed),
        Format::Name => output.line(id),
        Format::Table | Format::Wide => {
            let early = if changed.step.is_reached { "" } else { "; it has not reached a step of this name yet" };
            output.note(format!("{id} {fact}{early}"));
        }
    }
}

/// Returns a value as handlers read it: JSON stays, and other text becomes a JSON string without its last line end.
///
/// A signal cannot be changed, so text that begins like JSON must be JSON. Bytes that are not text stay as they are.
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
