//! `tenure counter`: changes, prints, lists and removes counters.

use serde_json::json;
use tenure_api::coordination::{counters, rights};
use tenure_api::diagnostic::Diagnostic;
use tenure_api::parse;
use tenure_api::types::{Addition, CountersQuery};

use crate::shell::exit::Exit;
use crate::shell::frame::CommandFrame;
use crate::shell::output::Format;

/// The verbs under `counter`.
#[derive(Debug, clap::Subcommand)]
pub enum Verb {
    /// Add to a counter, and print its new value
    Add {
        /// Name of the counter
        #[arg(value_parser = parse::name)]
        name: String,
        /// Amount to add, which may be negative
        #[arg(default_value_t = 1, allow_negative_numbers = true)]
        by: i64,
        /// Idempotency key: nothing is added if this key was already used within the last hour
        #[arg(long, visible_alias = "idempotency-key", value_name = "KEY")]
        once: Option<String>,
    },
    /// Print the value of a counter
    Get {
        /// Name of the counter
        #[arg(value_parser = parse::name)]
        name: String,
    },
    /// List counters with their values
    Ls {
        /// List only the counters whose names begin with this prefix
        prefix: Option<String>,
        /// List only the counters after this name
        #[arg(long, value_name = "NAME")]
        after: Option<String>,
        /// Maximum number of counters to list [default: all]
        #[arg(long, default_value_t = u32::MAX, hide_default_value = true)]
        limit: u32,
    },
    /// Remove a counter
    Rm {
        /// Name of the counter
        #[arg(value_parser = parse::name)]
        name: String,
    },
}

pub(crate) async fn run(verb: Verb, frame: &CommandFrame) -> Result<Exit, Diagnostic> {
    let request = match verb {
        Verb::Add { name, by, once } => {
            let addition = Addition { by, once };
            let request = rights::ADD.document().request(&name, &addition);
            if addition.once.is_some() { request.repeatable() } else { request }
        }
        Verb::Get { name } => rights::GET_COUNTER.document().at(&name),
        Verb::Ls { prefix, after, limit } => {
            return list(CountersQuery { prefix, after, limit: None }, limit, frame).await;
        }
        Verb::Rm { name } => {
            let removed = frame.cluster()?.fetch(rights::REMOVE_COUNTER.document().at(&name)).await?;
            if frame.output.is_json() {
                frame.output.json(removed);
            }
            return Ok(Exit::OK);
        }
    };
    let counter = frame.cluster()?.fetch(request).await?;
    match frame.output.format() {
        Format::Json | Format::Jsonl => frame.output.json(counter),
        Format::Name | Format::Table | Format::Wide => frame.output.line(counter.value.to_string()),
    }
    Ok(Exit::OK)
}

async fn list(query: CountersQuery, limit: u32, frame: &CommandFrame) -> Result<Exit, Diagnostic> {
    let cluster = frame.cluster()?;
    let mut list = frame.output.list("counters", &["COUNTER", "VALUE"]);
    let mut pages = cluster.pages(counters::LIST.rows(), query, limit);
    while let Some(page) = pages.next().await? {
        list.page(&page.counters, |row| &row.counter, |row| vec![row.counter.clone(), row.value.to_string()]);
    }
    list.end(json!({}));
    Ok(Exit::OK)
}
