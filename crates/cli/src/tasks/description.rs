//! The input and the options of a task, as `tenure task get` and `ls` show them.

use tenure_api::client::Cluster;
use tenure_api::diagnostic::{Code, Diagnostic};
use tenure_api::escaping;
use tenure_api::tasks::description;
use tenure_api::text::truncated;
use tenure_api::types::{Document, Encoding, Task, TaskInput, TaskState};
use tenure_sdk::handler::exec;

use crate::shell::output::{Format, Output, Paint};
use crate::shell::value::{cell, quoted};

/// Reads the input of a task. Returns `None` if it is no longer stored, or if the client may not read it.
pub(super) async fn read_input(
    cluster: &Cluster,
    task: &Task,
    output: &Output,
) -> Result<Option<TaskInput>, Diagnostic> {
    // The input of a done task is kept only in a job. `-o name` does not print the input.
    if (task.state == TaskState::Done && task.job.is_none()) || output.format() == Format::Name {
        return Ok(None);
    }
    match cluster.fetch(description::INPUT.at(&task.id)).await {
        Ok(input) => Ok(Some(input)),
        // The task has ended or expired since it was read.
        Err(error) if matches!(error.code, Code::Ended | Code::NotFound) => Ok(None),
        Err(error) if error.code == Code::Forbidden => {
            output.note("the input is shown only to a token with the role `submitter` or a higher one");
            Ok(None)
        }
        Err(error) => Err(error),
    }
}

/// Reads the beginning of an input for a table, if it is stored and visible. For an `exec` task, it is the command.
pub(super) async fn input_cell(cluster: &Cluster, task: &Task) -> Result<Option<String>, Diagnostic> {
    let input = match cluster.fetch(description::INPUT.at(&task.id)).await {
        Err(error) if matches!(error.code, Code::Ended | Code::NotFound | Code::Forbidden) => return Ok(None),
        input => input?,
    };
    let command = input.input.as_deref().filter(|_| task.kind == exec::KIND).and_then(command);
    let text = cell(command.or(input.input).as_deref(), input.input_encoding.as_ref());
    Ok(Some(truncated(&text, CELL_MAX)))
}

/// Returns the command in the input of an `exec` task, if all its words are text.
fn command(input: &str) -> Option<String> {
    let payload: serde_json::Value = serde_json::from_str(input).ok()?;
    let words: Option<Vec<String>> =
        payload["command"].as_array()?.iter().map(|word| word.as_str().map(quoted)).collect();
    Some(words?.join(" "))
}

/// Returns the JSON of a task, extended by its input and its headers.
pub(super) fn with_input(task: &Document<Task>, input: Option<&TaskInput>) -> serde_json::Value {
    let mut json = task.json.clone();
    if let (Some(fields), Some(input)) = (json.as_object_mut(), input) {
        fields.insert("input".into(), serde_json::json!(input.input));
        fields.insert("input_encoding".into(), serde_json::json!(input.input_encoding));
        if !input.headers.is_empty() {
            fields.insert("headers".into(), serde_json::json!(input.headers));
        }
    }
    json
}

pub(super) fn print_headers(input: &TaskInput, output: &Output) {
    for (name, value) in &input.headers {
        output.line(escaping::line(&format!("  header: {name}={value}")));
    }
}

/// Prints the names of the files that a command receives and returns.
pub(super) fn print_files(task: &Task, input: &TaskInput, output: &Output) {
    let command = input.input.as_ref().and_then(|text| exec::ExecPayload::of_task(&task.kind, text.as_bytes()));
    for (what, names) in command.iter().flat_map(|it| [("sends", it.shown_sent()), ("returns", it.shown_returned())]) {
        if !names.is_empty() {
            output.line(escaping::line(&format!("  {what}: {}", names.join(", "))));
        }
    }
}

/// Prints the input line by line. Only the format `wide` prints all of a long input.
pub(super) fn print_input(input: &TaskInput, output: &Output) {
    let Some(text) = input.input.as_deref().filter(|text| !text.is_empty()) else { return };
    let is_binary = input.input_encoding == Some(Encoding::Base64);
    output.line(output.paint(Paint::Dim, if is_binary { "input (base64)" } else { "input" }));
    let shown = if output.format() == Format::Wide { text } else { beginning(text) };
    shown.lines().for_each(|line| output.line(line.replace('\t', "    ")));
    if shown.len() < text.len() {
        let more = format!("... {} more bytes; `-o wide` shows them", text.len() - shown.len());
        output.line(output.paint(Paint::Dim, &more));
    }
}

/// Returns as much of `text` as fits on a screen beside the rest of a task.
fn beginning(text: &str) -> &str {
    let lines: usize = text.split_inclusive('\n').take(LINES_MAX).map(str::len).sum();
    &text[..text.floor_char_boundary(lines.min(BYTES_MAX))]
}

/// Maximum length of an input in a list, in bytes.
const CELL_MAX: usize = 300;

/// Maximum number of lines of an input in the format `table`.
const LINES_MAX: usize = 20;

/// Maximum length of an input in the format `table`, in bytes.
const BYTES_MAX: usize = 2_000;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_input_is_cut_between_characters() {
        assert_eq!(beginning("a\nb"), "a\nb");
        assert_eq!(beginning(&"a\n".repeat(100)), "a\n".repeat(LINES_MAX));
        assert_eq!(beginning(&"€".repeat(BYTES_MAX)), "€".repeat(BYTES_MAX / 3));
    }
}
