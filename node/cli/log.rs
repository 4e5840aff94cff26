//! Logging on stderr, with one line per change of state.

use std::io::IsTerminal as _;

use tenure::diagnostic::{Code, Diagnostic};
use tracing_subscriber::EnvFilter;

use crate::output::Output;

/// The format of log lines.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(super) enum Format {
    /// Text.
    Pretty,
    /// One JSON object per line.
    Json,
}

/// Starts logging. `TENURE_LOG` chooses what is shown, for example `info,actors=debug`.
pub(super) fn start(format: Format, output: &Output) -> Result<(), Diagnostic> {
    let wish = std::env::var("TENURE_LOG").unwrap_or_default();
    let default = if output.is_quiet() { "warn" } else { "info" };
    // The spans that the actor library opens around every message do not help an operator. The events of `membership`
    // are logged by `gossip`, under the names of the members.
    let given = if wish.is_empty() { default } else { wish.as_str() };
    let filter = EnvFilter::try_new(format!("ractor=warn,ractor_cluster=warn,membership=error,{given}"));
    let filter = filter.map_err(|error| {
        Diagnostic::new(Code::Usage, format!("TENURE_LOG: `{wish}` is not a valid filter: {error}"))
            .hint("use for example `info` or `info,actors=debug`")
    })?;
    // The subscriber respects NO_COLOR, but does not check that stderr is a terminal.
    let has_color =
        std::io::stderr().is_terminal() && std::env::var_os("NO_COLOR").is_none_or(|value| value.is_empty());
    // A line that cannot be written is lost, because the terminal is closed or the disk is full. A report of that on
    // stderr would panic.
    let builder = tracing_subscriber::fmt()
        .with_env_filter(filter)
        .with_writer(std::io::stderr)
        .with_ansi(has_color)
        .log_internal_errors(false);
    // A subscriber that is already installed stays.
    let _ = match format {
        Format::Pretty => builder.with_target(false).try_init(),
        Format::Json => builder.json().flatten_event(true).try_init(),
    };
    Ok(())
}
