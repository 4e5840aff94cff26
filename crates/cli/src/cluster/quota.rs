//! `tenure quota`: shows or sets the limit on the memory that the replicated data may take, in total or for a prefix.

use clap::builder::NonEmptyStringValueParser;
use tenure_api::cluster::status;
use tenure_api::diagnostic::Diagnostic;
use tenure_api::parse;
use tenure_api::types::{NewQuota, PrefixQuota};

use crate::shell::exit::Exit;
use crate::shell::frame::CommandFrame;
use crate::shell::output::Format;

/// Flags of `quota`.
#[derive(Debug, clap::Args)]
pub struct Args {
    /// New quota, such as 4GiB. The maximum is 1TiB, and the minimum for the whole cluster is 64MiB [default: show the
    /// quota without changing it]
    #[arg(value_parser = parse::size, value_name = "SIZE")]
    size: Option<u64>,
    /// Show or set the quota for the tasks, jobs and keys whose names begin with this prefix, such as photos/
    #[arg(long, value_parser = NonEmptyStringValueParser::new(), value_name = "PREFIX")]
    prefix: Option<String>,
    /// Remove the quota of the prefix
    #[arg(long, requires = "prefix", conflicts_with = "size")]
    clear: bool,
}

pub(crate) async fn run(args: Args, frame: &CommandFrame) -> Result<Exit, Diagnostic> {
    let (cluster, output) = (frame.cluster()?, &frame.output);
    // Each of the four requests returns all quotas with their usage. `document` keeps the JSON for `-o json`.
    let quotas = match (&args.prefix, args.size.map(|quota_bytes| NewQuota { quota_bytes })) {
        (None, Some(new)) => cluster.call(status::SET_QUOTA.document(), (), &new).await,
        (Some(prefix), Some(new)) => cluster.call(status::SET_PREFIX_QUOTA.document(), prefix, &new).await,
        (Some(prefix), None) if args.clear => cluster.fetch(status::CLEAR_PREFIX_QUOTA.document().at(prefix)).await,
        (_, None) => cluster.fetch(status::QUOTA.document().at(())).await,
    }?;
    let is_wanted = |row: &&PrefixQuota| args.prefix.as_ref().is_none_or(|prefix| *prefix == row.prefix);

    // If the quota of a prefix was just set, warn about values that the cluster accepts but that may be mistakes.
    let has_set_prefix_quota = args.prefix.is_some() && args.size.is_some();
    if let Some(just_set) = quotas.prefixes.iter().filter(|_| has_set_prefix_quota).find(is_wanted) {
        if just_set.taken_bytes > just_set.quota_bytes {
            output.warning(&format!(
                "the prefix already takes {}, so its new requests are refused",
                size(just_set.taken_bytes)
            ));
        }
        let prefixes_total: u64 = quotas.prefixes.iter().map(|row| row.quota_bytes).sum();
        if prefixes_total > quotas.quota_bytes {
            output.warning("the quotas of all prefixes together exceed that of the cluster, so not every team is safe");
        }
    }

    match output.format() {
        Format::Json | Format::Jsonl => output.json(quotas),
        Format::Name if args.prefix.is_some() => {
            quotas
                .prefixes
                .iter()
                .filter(is_wanted)
                .for_each(|prefix_quota| output.line(prefix_quota.quota_bytes.to_string()));
        }
        Format::Name => output.line(quotas.quota_bytes.to_string()),
        Format::Table | Format::Wide => {
            let mib_row = |data: &str, taken, limit| vec![data.to_owned(), mib(taken), mib(limit)];
            let all = mib_row("all", quotas.taken_bytes, quotas.quota_bytes);
            let tasks = mib_row("unfinished tasks", quotas.backlog_bytes, quotas.backlog_max_bytes);
            let mut rows = vec![all, tasks];
            if quotas.steps_bytes > 0 {
                rows.push(mib_row("steps of tasks", quotas.steps_bytes, quotas.steps_max_bytes));
            }
            for prefix_quota in quotas.prefixes.iter().filter(is_wanted) {
                rows.push(vec![
                    format!("prefix {}", prefix_quota.prefix),
                    size(prefix_quota.taken_bytes),
                    size(prefix_quota.quota_bytes),
                ]);
            }
            output.table(&["DATA", "TAKEN", "LIMIT"], &rows);
        }
    }
    Ok(Exit::OK)
}

/// Returns a size in a unit that fits it. Unlike the cluster, a prefix can have a very small quota.
pub(super) fn size(bytes: u64) -> String {
    match bytes {
        0..1024 => format!("{bytes} B"),
        1024..1_048_576 => format!("{:.1} KiB", bytes as f64 / 1024.0),
        1_048_576..1_073_741_824 => mib(bytes),
        _ => format!("{:.1} GiB", bytes as f64 / f64::from(1 << 30)),
    }
}

fn mib(bytes: u64) -> String {
    format!("{:.1} MiB", bytes as f64 / f64::from(1 << 20))
}
