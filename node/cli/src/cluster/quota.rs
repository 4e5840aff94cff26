//! `tenure quota`: shows or sets the memory that all kept data may take.

use api::cluster::status;
use api::diagnostic::Diagnostic;
use api::parse;
use api::types::NewQuota;

use crate::shell::exit::Exit;
use crate::shell::frame::Frame;
use crate::shell::output::Format;

/// Flags of `quota`.
#[derive(Debug, clap::Args)]
pub struct Args {
    /// New quota, from 64MiB to 1TiB, such as 4GiB [default: leave it as it is]
    #[arg(value_parser = parse::size, value_name = "SIZE")]
    size: Option<u64>,
}

pub async fn run(args: Args, frame: &Frame) -> Result<Exit, Diagnostic> {
    let (cluster, output) = (frame.cluster()?, &frame.output);
    let quota = match args.size {
        Some(quota_bytes) => cluster.call(status::SET_QUOTA.document(), (), &NewQuota { quota_bytes }).await?,
        None => cluster.fetch(status::QUOTA.document().at(())).await?,
    };
    match output.format() {
        Format::Json | Format::Jsonl => output.json(quota),
        Format::Name => output.line(quota.quota_bytes.to_string()),
        Format::Table | Format::Wide => {
            let row = |data: &str, taken, limit| vec![data.to_owned(), mib(taken), mib(limit)];
            let all = row("all", quota.taken_bytes, quota.quota_bytes);
            let tasks = row("unfinished tasks", quota.backlog_bytes, quota.backlog_max_bytes);
            let mut rows = vec![all, tasks];
            if quota.steps_bytes > 0 {
                rows.push(row("steps of tasks", quota.steps_bytes, quota.steps_max_bytes));
            }
            output.table(&["DATA", "TAKEN", "LIMIT"], &rows);
        }
    }
    Ok(Exit::OK)
}

fn mib(bytes: u64) -> String {
    format!("{:.1} MiB", bytes as f64 / f64::from(1 << 20))
}
