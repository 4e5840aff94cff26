//! `tenure actor dead`: lists dead letters, sends them again, or removes them.
//!
//! A *dead letter* is a message for a durable actor that has failed permanently, and was set aside.

use std::collections::BTreeSet;

use serde_json::json;
use tenure_api::actors::dead_letters::{LIST, REMOVE, RETRY};
use tenure_api::client::Cluster;
use tenure_api::diagnostic::{Code, Diagnostic};
use tenure_api::endpoint::{Endpoint, Name, UnparsedBody};
use tenure_api::pages::PageQuery;
use tenure_api::parse;
use tenure_api::types::{ChangedDeadLetters, DeadLetter, WantedDeadLetters};
use tenure_protocol::MessageId;

use crate::shell::frame::CommandFrame;
use crate::shell::output::{Format, Output, json_in_a_line};

/// The verbs under `actor dead`.
#[derive(Debug, clap::Subcommand)]
pub enum Verb {
    /// List the dead letters of an actor type, oldest first; `-o wide` shows long messages in full
    Ls(DeadLetterListArgs),
    /// Put dead letters back at the end of their mailboxes, oldest first
    Replay(DeadLetterSelection),
    /// Remove dead letters
    #[command(alias = "rm")]
    Drop(DeadLetterSelection),
}

/// The dead letters to list.
#[derive(Debug, clap::Args)]
pub struct DeadLetterListArgs {
    /// Actor type
    #[arg(value_parser = parse::name)]
    kind: String,
    /// List only the dead letters after this id
    #[arg(long, value_parser = message_id, value_name = "ID")]
    after: Option<MessageId>,
    /// Maximum number of dead letters to list [default: all]
    #[arg(long, default_value_t = u32::MAX, hide_default_value = true)]
    limit: u32,
}

/// The dead letters to replay or to drop.
#[derive(Debug, clap::Args)]
pub struct DeadLetterSelection {
    /// Actor type
    #[arg(value_parser = parse::name)]
    kind: String,
    /// Ids of the dead letters, such as m42
    #[arg(value_parser = message_id, required_unless_present = "all", conflicts_with = "all")]
    ids: Vec<MessageId>,
    /// Select all dead letters of the actor type
    #[arg(long)]
    all: bool,
}

type DeadLetterChange = Endpoint<Name, UnparsedBody<WantedDeadLetters>, ChangedDeadLetters>;

pub(super) async fn run(verb: Verb, frame: &CommandFrame) -> Result<(), Diagnostic> {
    match verb {
        Verb::Ls(listed) => list(listed, frame).await,
        Verb::Replay(chosen) => {
            change(RETRY, &chosen, ("replayed", "no such dead letter, or its actor's mailbox is full"), frame).await
        }
        Verb::Drop(chosen) => change(REMOVE, &chosen, ("removed", "not found"), frame).await,
    }
}

async fn list(
    DeadLetterListArgs { kind, after, limit }: DeadLetterListArgs,
    frame: &CommandFrame,
) -> Result<(), Diagnostic> {
    let (cluster, output) = (frame.cluster()?, &frame.output);
    let mut list = output.list("dead_letters", &["ID", "KEY", "MESSAGE", "FAILURE"]);
    let query = PageQuery { after: after.map(|id| id.to_string()), limit: None };
    let mut pages = cluster.pages_of(LIST, &kind, query, limit);
    while let Some(mut page) = pages.next().await? {
        for letter in &mut page.dead_letters {
            letter.message = json_in_a_line(letter.message.as_str()).parse().expect("only the layout has changed");
        }
        match output.format() {
            Format::Jsonl => page.dead_letters.iter().for_each(|letter| output.exact_json(letter)),
            _ => list.page(&page.dead_letters, |letter| &letter.id, |letter| row(letter, output)),
        }
    }
    list.end(json!({ "kind": kind }));
    Ok(())
}

fn row(letter: &DeadLetter, output: &Output) -> Vec<String> {
    let mut message = letter.message.to_string();
    if let (Format::Table, Some((end, _))) = (output.format(), message.char_indices().nth(MESSAGE_CHARS_SHOWN)) {
        message.replace_range(end.., output.symbol("…"));
    }
    vec![letter.id.clone(), letter.key.clone(), message, letter.failure.detail.clone()]
}

/// Replays or drops dead letters. Both strings are for messages: `done` is "replayed" or "removed", and `reason` says
/// why the cluster may have skipped a dead letter.
async fn change(
    endpoint: DeadLetterChange,
    chosen: &DeadLetterSelection,
    (done, reason): (&str, &str),
    frame: &CommandFrame,
) -> Result<(), Diagnostic> {
    let (cluster, output) = (frame.cluster()?, &frame.output);
    let (ids, mut changed) = (chosen.ids(&cluster).await?, ChangedDeadLetters::default());
    for part in ids.chunks(IDS_PER_REQUEST) {
        changed.count += cluster.call(endpoint, &chosen.kind, &WantedDeadLetters { ids: part.to_vec() }).await?.count;
    }
    let left_out = (ids.len() as u64).saturating_sub(changed.count);
    if changed.count == 0 && left_out > 0 {
        return Err(Diagnostic::new(Code::NotFound, format!("no dead letter was {done}: {reason}"))
            .hint("`tenure actor dead ls KIND` lists the dead letters of an actor type"));
    }
    match output.format() {
        Format::Json | Format::Jsonl => output.json(changed),
        Format::Name => output.line(changed.count.to_string()),
        Format::Table | Format::Wide => output.line(format!("{done} dead letters: {}", changed.count)),
    }
    if left_out > 0 {
        output.note(format!("left out: {left_out} ({reason})"));
    }
    Ok(())
}

impl DeadLetterSelection {
    /// Returns the ids, oldest first. All are read before any is replayed, so one that fails again is not replayed
    /// twice.
    async fn ids(&self, cluster: &Cluster) -> Result<Vec<String>, Diagnostic> {
        if !self.all {
            return Ok(BTreeSet::from_iter(&self.ids).into_iter().map(MessageId::to_string).collect());
        }
        let (mut pages, mut ids) = (cluster.pages_of(LIST, &self.kind, PageQuery::default(), u32::MAX), Vec::new());
        while let Some(page) = pages.next().await? {
            ids.extend(page.dead_letters.into_iter().map(|letter| letter.id));
        }
        Ok(ids)
    }
}

fn message_id(text: &str) -> Result<MessageId, String> {
    let number = text.strip_prefix('m').and_then(|digits| digits.parse().ok());
    number.map(MessageId).ok_or_else(|| format!("`{text}` is not a message id; use for example m42"))
}

/// Number of dead letters that one request names.
const IDS_PER_REQUEST: usize = 1_000;

/// Number of characters of a message that a table shows.
const MESSAGE_CHARS_SHOWN: usize = 48;
