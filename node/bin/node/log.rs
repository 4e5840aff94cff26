//! Logging on stderr, with one line per change of state. Control characters in a line are escaped, and secrets hidden.

use std::{fmt, io};

use api::diagnostic::{Code, Diagnostic};
use api::escaping;
use cli::shell::output::Output;
use cli::shell::words;
use security::without_secrets;
use tracing::level_filters::LevelFilter;
use tracing_subscriber::EnvFilter;
use tracing_subscriber::field::RecordFields;
use tracing_subscriber::fmt::FormatFields;
use tracing_subscriber::fmt::format::{DefaultFields, Writer};

/// The format of log lines.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum Format {
    /// Plain text.
    Pretty,
    /// One JSON object per line.
    Json,
}

/// Starts logging.
pub(crate) fn start(format: Format, output: &Output) -> Result<(), Diagnostic> {
    let filter = filter(if output.is_quiet() { "warn" } else { "info" })?;
    // A line that cannot be written is lost, because the terminal is closed or the disk is full. A report of that on
    // stderr would panic.
    let builder =
        tracing_subscriber::fmt().with_env_filter(filter).with_ansi(output.has_color_err()).log_internal_errors(false);
    // A subscriber that is already installed stays.
    let _ = match format {
        Format::Pretty => builder.with_target(false).fmt_fields(EscapedFields).with_writer(io::stderr).try_init(),
        Format::Json => builder.json().flatten_event(true).with_writer(|| JsonLines).try_init(),
    };
    Ok(())
}

/// Returns the filter in `TENURE_LOG`, for example `info,actors=debug`, or else the default.
pub(crate) fn filter(default: &str) -> Result<EnvFilter, Diagnostic> {
    let set = std::env::var("TENURE_LOG").unwrap_or_default();
    let entries = words::list(&set);
    let given = if entries.is_empty() { default } else { &entries };
    let invalid = |why: String| {
        Diagnostic::new(Code::Usage, format!("TENURE_LOG: `{given}` is not a valid filter: {why}"))
            .hint("use for example `info` or `info,actors=debug`")
    };
    if let Some(word) = given.split(',').find(|entry| is_unknown_level(entry)) {
        return Err(invalid(format!("`{word}` is none of the levels off, error, warn, info, debug and trace")));
    }
    // The spans that the actor library opens around every message do not help an operator. The events of `membership`
    // are logged by `gossip`, under the names of the members. ractor_cluster warns of a single late ping, and of a write to
    // a peer that has just left. The links judge both themselves, and log the reason when one goes down.
    // object_store logs each retry, and the store logs a fault once.
    EnvFilter::try_new(format!("ractor=warn,ractor_cluster=error,membership=error,object_store=warn,{given}"))
        .map_err(|error| invalid(error.to_string()))
}

/// Returns true for a word like `warning`. The filter would take it for a package, and hide the errors of all others.
fn is_unknown_level(entry: &str) -> bool {
    let is_package =
        ["tenure", "actors", "membership", "security", "ractor"].iter().any(|name| entry.starts_with(name));
    !entry.contains(['=', ':', '[', ']']) && !is_package && entry.parse::<LevelFilter>().is_err()
}

/// The format of the message and the fields in a line of text.
struct EscapedFields;

impl<'writer> FormatFields<'writer> for EscapedFields {
    fn format_fields<R: RecordFields>(&self, mut writer: Writer<'writer>, fields: R) -> fmt::Result {
        let mut text = String::new();
        DefaultFields::new().format_fields(Writer::new(&mut text), fields)?;
        writer.write_str(&escaping::line(&without_secrets(&text)))
    }
}

/// The writer of JSON lines. The subscriber writes each line at once.
struct JsonLines;

impl io::Write for JsonLines {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        let text = without_secrets(&String::from_utf8_lossy(line));
        io::stderr().write_all(escaping::json(&text).as_bytes()).map(|()| line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
