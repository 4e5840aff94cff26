//! `map --dry-run`: prints each task as a command for a shell.

use std::os::unix::ffi::OsStrExt as _;

use serde::Deserialize;
use serde_json::json;
use tenure_api::diagnostic::Diagnostic;
use tenure_api::escaping::is_control;
use tenure_api::text::quoted;
use tenure_api::types::encoded;
use tenure_sdk::handler::word::Word;

use super::{Input, InputItem};
use crate::shell::exit::Exit;
use crate::shell::output::Output;

impl Input {
    /// Prints the tasks. Lines that cannot run make the exit code 1.
    pub(crate) fn dry_run(self) -> Result<Exit, Diagnostic> {
        let (kind, output, mut exit) = (self.args.kind.clone(), self.output.clone(), Exit::OK);
        self.for_each(|item| {
            show(&item, kind.as_deref(), &output);
            if item.refusal.is_some() {
                exit = Exit::FAILED;
            }
            true
        })?;
        Ok(exit)
    }
}

fn show(item: &InputItem, kind: Option<&str>, output: &Output) {
    let command = item.refusal.is_none().then(|| command(&item.payload, kind));
    if output.is_json() {
        let (input, encoding) = encoded(&item.text);
        output.json(json!({
            "line": item.number, "input": input, "input_encoding": encoding, "command": command, "error": item.refusal,
        }));
    } else if let Some(command) = command {
        output.line(command);
    }
    if let Some(why) = &item.refusal {
        output.warning(&format!("line {} cannot run: {why}", item.number));
    }
}

/// Returns the shell command for a task's input. Without a task type (`--kind`), the input contains that command. With
/// one, it is the `tenure submit` that would submit the input.
pub(super) fn command(payload: &[u8], kind: Option<&str>) -> String {
    #[derive(Deserialize)]
    struct Payload {
        command: Vec<Word>,
    }

    if let Some(kind) = kind {
        return format!("tenure submit {} -- {}", shell_word(kind.as_bytes()), shell_word(payload));
    }
    let Payload { command } = serde_json::from_slice(payload).expect("this program has written it");
    command.iter().map(|word| shell_word(word.0.as_bytes())).collect::<Vec<_>>().join(" ")
}

/// Quotes any bytes for a shell, on one line and without characters that control a terminal.
fn shell_word(word: &[u8]) -> String {
    if let Some(text) = str::from_utf8(word).ok().filter(|text| !text.contains(is_control)) {
        return quoted(text);
    }
    // A shell without `$'…'` would end the word at `\'`, and run the rest. So a quote is written as a number, too.
    let escape = |&byte: &u8| match byte {
        b'\n' | b'\r' | b'\t' | b'\\' => byte.escape_ascii().to_string(),
        b' '..=b'~' if byte != b'\'' => char::from(byte).to_string(),
        _ => format!("\\{byte:03o}"),
    };
    format!("$'{}'", word.iter().map(escape).collect::<String>())
}
