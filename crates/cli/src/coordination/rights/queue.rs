//! `tenure queue`: adds items to a queue, runs a command for the first one, and lists queues.

use std::ffi::OsString;
use std::path::PathBuf;

use serde_json::json;
use tenure_api::coordination::rights;
use tenure_api::diagnostic::Diagnostic;
use tenure_api::parse;
use tenure_api::types::{Encoding, NewClaim, NewItem, RightRow, RightsQuery};
use tenure_state::{RightId, RightKind};

use super::claim::FOREVER;
use super::under::{OnSuccess, Under, run_under};
use crate::shell::exit::Exit;
use crate::shell::frame::CommandFrame;
use crate::shell::output::Format;
use crate::shell::value::{ByteSource, ShortForms, shown};

/// The verbs under `queue`.
#[derive(Debug, clap::Subcommand)]
pub enum Verb {
    /// Add an item to a queue
    Push {
        /// Name of the queue
        #[arg(value_parser = parse::name)]
        name: String,
        /// Item to add, taken literally: `-` does not mean stdin here
        #[arg(required_unless_present = "file", conflicts_with = "file")]
        value: Option<OsString>,
        /// Read the item from this file, `-` for stdin
        #[arg(short, long, value_name = "FILE")]
        file: Option<PathBuf>,
        /// Priority of the item; items with a higher priority are taken first
        #[arg(long, default_value_t = 0, allow_negative_numbers = true)]
        priority: i32,
    },
    /// Take the first item of a queue and run a command for it
    ///
    /// If the queue is empty, this command waits for an item; --timeout does not limit the wait. The item is removed if
    /// the command exits with 0. Otherwise it returns to its position in the queue.
    ///
    /// The environment variable TENURE_ITEM_FILE holds the path of a file with the item. TENURE_ITEM holds the item
    /// itself, unless the item contains a NUL byte or is longer than 128 KiB.
    Pop {
        /// Name of the queue
        #[arg(value_parser = parse::name)]
        name: String,
        #[command(flatten)]
        under: Under,
    },
    /// List the queues that have items or clients
    ///
    /// ITEMS is the number of available items, TAKEN the number of items that clients are working on, and WAITING the
    /// number of clients that are waiting for an item. These queues do not hold tasks; to count tasks, use `tenure kind
    /// ls`.
    Ls,
}

pub(crate) async fn run(verb: Verb, frame: &CommandFrame) -> Result<Exit, Diagnostic> {
    match verb {
        Verb::Push { name, value, file, priority } => {
            let item = ByteSource::of(value.as_deref(), file.as_deref(), ShortForms::None)
                .map_or(Ok(Vec::new()), ByteSource::read)?;
            let request = rights::PUSH.document().request(&name, &new_item(&item, priority));
            let pushed = frame.cluster()?.fetch(request.with_random_key()).await?;
            match frame.output.format() {
                Format::Json | Format::Jsonl => frame.output.json(pushed),
                Format::Name => frame.output.line(pushed.revision.to_string()),
                Format::Table | Format::Wide => frame.output.revision(pushed.revision),
            }
            Ok(Exit::OK)
        }
        Verb::Ls => list(frame).await,
        // Settling the claim removes the item from the queue. An item has no outcome, so the string is empty.
        Verb::Pop { name, under } => {
            run_under(
                frame,
                RightId::new(RightKind::Queue, name),
                NewClaim::default(),
                FOREVER,
                under,
                &OnSuccess::Settle(""),
            )
            .await
        }
    }
}

async fn list(frame: &CommandFrame) -> Result<Exit, Diagnostic> {
    let cluster = frame.cluster()?;
    let mut list = frame.output.list("queues", &["QUEUE", "ITEMS", "TAKEN", "WAITING"]);
    let query = RightsQuery { kind: Some(RightKind::Queue.to_string()), ..RightsQuery::default() };
    let mut pages = cluster.pages(rights::LIST.rows(), query, u32::MAX);
    while let Some(page) = pages.next().await? {
        list.page(&page.rights, |queue| &queue.name, |queue| row(queue));
    }
    list.end(json!({}));
    Ok(Exit::OK)
}

fn row(queue: &RightRow) -> Vec<String> {
    vec![queue.name.clone(), queue.items.to_string(), queue.holders.to_string(), queue.waiting.to_string()]
}

/// Returns the request for a new item. Text has no encoding there, because nodes of the first release refuse
/// that field.
fn new_item(item: &[u8], priority: i32) -> NewItem {
    let (value, encoding) = shown(item);
    let value_encoding = encoding.filter(|encoding| *encoding != Encoding::Utf8);
    NewItem { value: value.unwrap_or_default(), value_encoding, priority }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_items_that_are_not_text_name_their_encoding() {
        let sent = |item: &[u8]| serde_json::to_value(new_item(item, 1)).unwrap();
        assert_eq!(sent(b"a"), json!({ "value": "a", "priority": 1 }));
        assert_eq!(sent(b"\xff"), json!({ "value": "/w==", "value_encoding": "base64", "priority": 1 }));
    }
}
