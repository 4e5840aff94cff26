//! `tenure kind`: lists the kinds of task, pauses and drains them.

use api::client::{Cluster, Request, escape};
use api::diagnostic::Diagnostic;
use api::types::{ChangedKind, Document, Kind, Kinds};
use serde_json::json;

use crate::shell::exit::Exit;
use crate::shell::frame::Frame;
use crate::shell::output::Format;

/// The verbs under `kind`.
#[derive(Debug, clap::Subcommand)]
pub enum Verb {
    /// List the kinds with their state, their unfinished tasks, and the number of nodes that run them
    #[command(alias = "list")]
    Ls,
    /// Start no task of a kind until it is resumed; those that run go on, and new ones wait
    Pause {
        /// The kind of task
        kind: String,
    },
    /// Accept no new task of a kind until it is resumed; those that exist go on
    Drain {
        /// The kind of task
        kind: String,
    },
    /// Accept and start tasks of a kind again
    Resume {
        /// The kind of task
        kind: String,
    },
}

pub async fn run(verb: Verb, frame: &Frame) -> Result<Exit, Diagnostic> {
    let cluster = frame.cluster()?;
    let (verb, kind) = match verb {
        Verb::Ls => return list(&cluster, frame).await,
        Verb::Pause { kind } => ("pause", kind),
        Verb::Drain { kind } => ("drain", kind),
        Verb::Resume { kind } => ("resume", kind),
    };
    // A second request has no further effect.
    let request = Request::post(format!("/v1/kinds/{}/{verb}", escape(&kind))).repeatable();
    let changed: Document<ChangedKind> = cluster.send(request).await?.json()?;
    let output = &frame.output;
    match output.format() {
        Format::Json | Format::Jsonl => output.json(changed),
        Format::Name => output.line(&changed.kind),
        Format::Table | Format::Wide => output.line(format!("{}  {}", changed.kind, changed.state)),
    }
    Ok(Exit::OK)
}

async fn list(cluster: &Cluster, frame: &Frame) -> Result<Exit, Diagnostic> {
    let mut list = frame.output.list("kinds", &["KIND", "STATE", "PENDING", "RUNNING", "NODES"]);
    let mut after = String::new();
    loop {
        let page: Kinds<Document<Kind>> = cluster.get(format!("/v1/kinds?after={}", escape(&after))).await?;
        list.page(&page.kinds, |kind| &kind.kind, |kind| cells(kind));
        let Some(next) = page.next else { break };
        after = next;
    }
    list.end(json!({}));
    Ok(Exit::OK)
}

fn cells(kind: &Kind) -> Vec<String> {
    let Kind { kind, state, pending, assigned, nodes } = kind;
    vec![kind.clone(), state.to_string(), pending.to_string(), assigned.to_string(), nodes.to_string()]
}
