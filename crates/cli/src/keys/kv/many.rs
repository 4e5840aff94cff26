//! The subcommands of `tenure kv` for many keys: listing them, and changing them in one transaction.

use std::path::Path;

use serde_json::{Value, json};
use tenure_api::diagnostic::{Code, Diagnostic};
use tenure_api::keys::{folders, kv};
use tenure_api::types::{Document, FoldersQuery, Key, KeysQuery, LevelEntry, TransactionAnswer};
use tenure_api::{escaping, parse};

use crate::shell::exit::Exit;
use crate::shell::frame::CommandFrame;
use crate::shell::output::{Format, or_dash};
use crate::shell::value::{ByteSource, ShortForms, cell};

/// Flags of `kv ls`.
#[derive(Debug, clap::Args)]
pub struct Ls {
    /// List only the keys that begin with this prefix
    #[arg(default_value = "", hide_default_value = true)]
    prefix: String,
    /// List only the keys after this key
    #[arg(long, value_name = "KEY", default_value = "", hide_default_value = true)]
    after: String,
    /// Maximum number of keys to list [default: all]
    #[arg(long, default_value_t = u32::MAX, hide_default_value = true)]
    limit: u32,
    /// List one level, like a directory: its keys, and each prefix up to the next `/` with the number of keys below it
    #[arg(long)]
    folders: bool,
}

pub(super) async fn list(args: Ls, frame: &CommandFrame) -> Result<Exit, Diagnostic> {
    if args.folders {
        return list_level(args, frame).await;
    }
    let output = &frame.output;
    let has_values = matches!(output.format(), Format::Wide | Format::Json | Format::Jsonl);
    // Without `-o wide`, a table has only the names.
    let columns: &[&str] = if has_values { &["KEY", "REVISION", "SESSION", "VALUE"] } else { &[] };
    // The list is printed page by page. In JSON, its rows are in the field `keys`.
    let mut list = output.list("keys", columns);
    let (cluster, prefix, after) = (frame.cluster()?, Some(args.prefix), Some(args.after));
    let query = KeysQuery { prefix, after, keys_only: !has_values, ..KeysQuery::default() };
    let mut pages = cluster.pages(kv::LIST.rows(), query, args.limit);
    while let Some(page) = pages.next().await? {
        // The two closures give the name of a key, and its cells in a table.
        list.page(&page.keys, |key| &key.key, |key| row(key));
    }
    // The JSON document has no other fields.
    list.end(json!({}));
    Ok(Exit::OK)
}

/// Lists one level of keys like a directory, for `--folders`.
async fn list_level(args: Ls, frame: &CommandFrame) -> Result<Exit, Diagnostic> {
    let cluster = frame.cluster()?;
    let mut list = frame.output.list("entries", &["NAME", "KEYS"]);
    let after = Some(args.after).filter(|after| !after.is_empty());
    let query = FoldersQuery { prefix: Some(args.prefix), after, ..FoldersQuery::default() };
    let mut pages = cluster.pages(folders::LIST.rows(), query, args.limit);
    while let Some(page) = pages.next().await? {
        list.page(&page.entries, |entry| &entry.name, |entry| level_row(entry));
    }
    list.end(json!({}));
    Ok(Exit::OK)
}

/// Returns the row of a key or a prefix. Only a prefix has a count of keys.
fn level_row(entry: &LevelEntry) -> Vec<String> {
    let more = if entry.is_lower_bound { " or more" } else { "" };
    vec![entry.name.clone(), or_dash(entry.key.is_none().then(|| format!("{}{more}", entry.keys)))]
}

/// Carries out a transaction from a file. Exits with 6 if the conditions did not hold.
pub(super) async fn transact(file: &Path, frame: &CommandFrame) -> Result<Exit, Diagnostic> {
    // The source is always the file, never a value on the command line.
    let source = ByteSource::of(None, Some(file), ShortForms::None).expect("a file was named");
    let body = source.read_within(tenure_api::types::BODY_MAX)?;
    let request =
        kv::TRANSACT.at(()).bytes(parse::text_of_file(&body).into_owned()).header("content-type", "application/json");
    // The random key is an idempotency key, which lets the client retry the request safely.
    let response: Document<TransactionAnswer<Value>> =
        frame.cluster()?.send(request.with_random_key()).await?.json()?;
    let conditions_held = response.held;
    match frame.output.format() {
        Format::Json | Format::Jsonl => frame.output.json(response),
        Format::Name => frame.output.line(response.revision.to_string()),
        Format::Table | Format::Wide => {
            let verdict = if conditions_held { "the conditions held" } else { "a condition did not hold" };
            frame.output.line(format!("{verdict}; revision {}", response.revision));
            response.results.iter().for_each(|result| frame.output.line(escaping::json(&result.to_string())));
        }
    }
    Ok(if conditions_held { Exit::OK } else { Code::Conflict.into() })
}

fn row(key: &Key) -> Vec<String> {
    let value = cell(key.value.as_deref(), key.value_encoding.as_ref());
    vec![key.key.clone(), key.revision.to_string(), or_dash(key.session.as_ref()), value]
}
