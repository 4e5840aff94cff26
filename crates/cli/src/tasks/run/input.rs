//! Forwards the stdin of `tenure run` to its remote command. Stdin is not streamed: it is read to its end before the
//! task is submitted, and becomes a part of the task's payload.

use std::io::IsTerminal as _;
use std::time::Duration;

use serde_json::json;
use tenure_api::diagnostic::{Code, Diagnostic};
use tenure_api::types::base64;
use tenure_sdk::handler::exec::ExecPayload;

use crate::shell::output::Output;
use crate::shell::value::ByteSource;

/// Adds all of stdin, unless it is a terminal.
pub(super) async fn add_stdin(payload: &mut ExecPayload, output: &Output) -> Result<(), Diagnostic> {
    if std::io::stdin().is_terminal() {
        return Ok(());
    }
    let bytes = read_stdin(output).await?;
    match str::from_utf8(&bytes) {
        Ok("") => {}
        // Escapes can make text much longer in JSON. Such text is sent as base64, like binary data.
        Ok(text) if json!(text).to_string().len() <= STDIN_MAX => payload.stdin = Some(text.to_owned()),
        _ => payload.stdin_base64 = Some(base64(&bytes)),
    }
    Ok(())
}

async fn read_stdin(output: &Output) -> Result<Vec<u8>, Diagnostic> {
    let mut reading = tokio::task::spawn_blocking(|| ByteSource::Stdin.read_within(STDIN_MAX));
    let read = match tokio::time::timeout(NOTE_AFTER, &mut reading).await {
        Ok(read) => read,
        Err(_) => {
            output.note("waiting for the end of stdin; with -n, the command starts without it");
            reading.await
        }
    };
    let read = read.map_err(|error| Diagnostic::new(Code::Internal, error.to_string()))?;
    read.map_err(|error| error.hint("let the command read a file on its node, or use -n to ignore stdin"))
}

/// Maximum length of stdin, in bytes. As base64, it leaves 90 KiB of a task's input for the command line and the
/// environment variables.
const STDIN_MAX: usize = 700 << 10;

/// Time without the end of stdin after which the user is told.
const NOTE_AFTER: Duration = Duration::from_secs(1);
