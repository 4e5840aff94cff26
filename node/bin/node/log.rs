//! Logging on stderr, with one line per change of state. Control characters in a line are escaped, and secrets hidden.
//!
//! A write to stderr blocks if its reader, such as a pipe to a log collector, stops reading. So the node's threads only
//! add their lines to a queue, and a separate thread writes them. If the queue is full, lines are dropped and counted.
//!
//! # Invariants
//!
//! * A reader of stderr that stalls delays no thread of the node. Lines and panics go through a [`LineQueue`].
//! * A process that ends or panics waits for its last lines, but for at most [`WAIT_MAX`] each time.

use std::backtrace::{Backtrace, BacktraceStatus};
use std::panic::PanicHookInfo;
use std::sync::{Arc, OnceLock, mpsc};
use std::time::Duration;
use std::{fmt, io, thread};

use tenure_api::diagnostic::{Code, Diagnostic};
use tenure_api::escaping;
use tenure_cli::shell::line_queue::LineQueue;
use tenure_cli::shell::output::Output;
use tenure_cli::shell::words;
use tenure_security::without_secrets;
use tracing::level_filters::LevelFilter;
use tracing_subscriber::EnvFilter;
use tracing_subscriber::field::RecordFields;
use tracing_subscriber::fmt::FormatFields;
use tracing_subscriber::fmt::format::{DefaultFields, Writer};

/// The format of log lines.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum LogFormat {
    /// Plain text.
    Pretty,
    /// One JSON object per line.
    Json,
}

/// Starts logging.
pub(crate) fn start(format: LogFormat, output: &Output) -> Result<(), Diagnostic> {
    let filter = filter(if output.is_quiet() { "warn" } else { "info" })?;
    let report = |count: u64| tracing::warn!(count, "lines of this log were dropped, because stderr did not take them");
    let queue = LineQueue::start(io::stderr(), || metrics::counter!(DROPPED).increment(1), report)
        .map_err(|error| Diagnostic::new(Code::Internal, format!("cannot start the thread of the log: {error}")))?;
    QUEUE.get_or_init(|| queue);
    std::panic::set_hook(Box::new(log_panic));
    // The subscriber would print its own errors directly to stderr.
    let builder =
        tracing_subscriber::fmt().with_env_filter(filter).with_ansi(output.has_color_err()).log_internal_errors(false);
    let builder = builder.with_writer(move || LineWriter(format));
    // A subscriber that is already installed stays.
    let _ = match format {
        LogFormat::Pretty => builder.with_target(false).fmt_fields(EscapedFields).try_init(),
        LogFormat::Json => builder.json().flatten_event(true).try_init(),
    };
    Ok(())
}

/// Waits until the lines so far are written. Returns false if stderr does not take them in time.
pub(crate) fn flush() -> bool {
    QUEUE.get().is_none_or(|queue| queue.flush(WAIT_MAX))
}

/// Prints the error with which the node ends, after the lines of its log.
pub(crate) fn print_error(output: &Output, error: Diagnostic) {
    let output = output.clone();
    if flush() {
        wait_briefly(move || output.error(&error));
    }
}

/// Runs work that may block forever on a thread of its own, and waits for at most [`WAIT_MAX`].
pub(crate) fn wait_briefly(work: impl FnOnce() + Clone + Send + 'static) {
    // Nothing is sent on this channel. Dropping `done` ends the wait below.
    let (done, is_done) = mpsc::channel::<()>();
    let copy = work.clone();
    let spawned = thread::Builder::new().spawn(move || {
        copy();
        drop(done);
    });
    match spawned {
        Ok(_) => _ = is_done.recv_timeout(WAIT_MAX),
        // The lack of threads may be the very error that the work prints.
        Err(_) => work(),
    }
}

/// Replaces the default report of a panic, which would wait for stderr. The panicking thread could then never stop the
/// node.
fn log_panic(panic: &PanicHookInfo<'_>) {
    let backtrace = Backtrace::capture();
    let frames = if backtrace.status() == BacktraceStatus::Captured { backtrace.to_string() } else { String::new() };
    let text = format!("thread '{}' {panic}\n{frames}", thread::current().name().unwrap_or("<unnamed>"));
    push(without_secrets(&text).into_bytes());
    flush();
}

fn push(line: Vec<u8>) {
    if let Some(queue) = QUEUE.get() {
        queue.push(line);
    }
}

/// Returns the filter in `TENURE_LOG`, for example `info,tenure_actors=debug`, or else the default.
pub(crate) fn filter(default: &str) -> Result<EnvFilter, Diagnostic> {
    let set = std::env::var("TENURE_LOG").unwrap_or_default();
    let entries = words::list(&set);
    let given = if entries.is_empty() { default } else { &entries };
    let invalid = |why: String| {
        Diagnostic::new(Code::Usage, format!("TENURE_LOG: `{given}` is not a valid filter: {why}"))
            .hint("use for example `info` or `info,tenure_actors=debug`")
    };
    if let Some(word) = given.split(',').find(|entry| is_unknown_level(entry)) {
        return Err(invalid(format!("`{word}` is none of the levels off, error, warn, info, debug and trace")));
    }
    // Some crates are quieter by default:
    // * ractor opens a span around every message, which does not help an operator.
    // * ractor_cluster warns of a single late ping, and of a write to a peer that has just left. Our links judge both
    //   themselves, and log the reason when a link goes down.
    // * The events of `membership` are also logged by the module `gossip`, with the names of the members.
    // * object_store logs each retry, whereas our output store logs a fault once.
    EnvFilter::try_new(format!("ractor=warn,ractor_cluster=error,tenure_membership=error,object_store=warn,{given}"))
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

/// The writer of the subscriber, which writes each line in a single call.
struct LineWriter(LogFormat);

impl io::Write for LineWriter {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        push(match self.0 {
            LogFormat::Pretty => line.to_vec(),
            LogFormat::Json => escaping::json(&without_secrets(&String::from_utf8_lossy(line))).as_bytes().to_vec(),
        });
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// The metric for the dropped lines.
pub(crate) const DROPPED: &str = "tenure_log_lines_dropped_total";

static QUEUE: OnceLock<Arc<LineQueue>> = OnceLock::new();

/// The longest wait for an output that may be stalled.
const WAIT_MAX: Duration = Duration::from_secs(2);
