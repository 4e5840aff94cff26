//! `tenure kind`: lists the task types, pauses and drains them.

use serde_json::json;
use tenure_api::client::Cluster;
use tenure_api::diagnostic::Diagnostic;
use tenure_api::tasks::kinds;
use tenure_api::types::{Kind, PageQuery};

use crate::shell::exit::Exit;
use crate::shell::frame::CommandFrame;
use crate::shell::output::Format;

/// The verbs under `kind`.
#[derive(Debug, clap::Subcommand)]
pub enum Verb {
    /// List the task types with their state, their unfinished tasks, and the number of nodes that run them
    Ls,
    /// Stop starting tasks of a type until it is resumed; running tasks continue, and new tasks wait
    Pause {
        /// The task type
        kind: String,
    },
    /// Reject new tasks of a type until it is resumed; existing tasks still run
    Drain {
        /// The task type
        kind: String,
    },
    /// Accept and start tasks of a paused or draining type again
    Resume {
        /// The task type
        kind: String,
    },
}

pub(crate) async fn run(verb: Verb, frame: &CommandFrame) -> Result<Exit, Diagnostic> {
    let cluster = frame.cluster()?;
    let (change, kind) = match verb {
        Verb::Ls => return list(&cluster, frame).await,
        Verb::Pause { kind } => (kinds::PAUSE, kind),
        Verb::Drain { kind } => (kinds::DRAIN, kind),
        Verb::Resume { kind } => (kinds::RESUME, kind),
    };
    let changed = cluster.fetch(change.document().at(&kind)).await?;
    let output = &frame.output;
    match output.format() {
        Format::Json | Format::Jsonl => output.json(changed),
        Format::Name => output.line(&changed.kind),
        Format::Table | Format::Wide => output.line(format!("{}  {}", changed.kind, changed.state)),
    }
    Ok(Exit::OK)
}

async fn list(cluster: &Cluster, frame: &CommandFrame) -> Result<Exit, Diagnostic> {
    let mut list = frame.output.list("kinds", &["KIND", "STATE", "WAITING", "RUNNING", "NODES"]);
    let mut pages = cluster.pages(kinds::LIST.rows(), PageQuery::default(), u32::MAX);
    while let Some(page) = pages.next().await? {
        list.page(&page.kinds, |kind| &kind.kind, |kind| cells(kind));
    }
    list.end(json!({}));
    Ok(Exit::OK)
}

fn cells(kind: &Kind) -> Vec<String> {
    let Kind { kind, state, pending, assigned, nodes } = kind;
    vec![kind.clone(), state.to_string(), pending.to_string(), assigned.to_string(), nodes.to_string()]
}
