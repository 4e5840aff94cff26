//! `tenure actor ls`: the actor types and the singletons, or the actors of one type.

use serde_json::json;
use tenure_api::actors::{actor, singletons};
use tenure_api::client::Cluster;
use tenure_api::diagnostic::Diagnostic;
use tenure_api::pages::PageQuery;
use tenure_api::parse;
use tenure_api::types::{ActorKind, ActorRow, Document, Singleton};

use crate::shell::frame::CommandFrame;
use crate::shell::output::{Format, or_dash};

/// `tenure actor ls [KIND]`
#[derive(Debug, clap::Args)]
pub struct Args {
    /// List the actors of this type that have state, messages or timers
    #[arg(value_parser = parse::name)]
    kind: Option<String>,
    /// List only the actors after this key
    #[arg(long, value_name = "KEY", requires = "kind")]
    after: Option<String>,
    /// Maximum number of actors to list [default: all]
    #[arg(long, requires = "kind")]
    limit: Option<u32>,
}

pub(super) async fn run(Args { kind, after, limit }: Args, frame: &CommandFrame) -> Result<(), Diagnostic> {
    let Some(kind) = kind else { return list_kinds(frame).await };
    let (cluster, query) = (frame.cluster()?, PageQuery { after, limit: None });
    let mut list = frame.output.list("actors", &["KEY", "BYTES", "REVISION", "WAITING"]);
    let mut pages = cluster.pages_of(actor::LIST.rows(), &kind, query, limit.unwrap_or(u32::MAX));
    while let Some(page) = pages.next().await? {
        list.page(&page.actors, |actor| &actor.key, |actor| actor_row(actor));
    }
    list.end(json!({ "kind": kind }));
    Ok(())
}

/// Prints the actor types, and then the singletons. `-o name` prints only the types, because other commands accept only
/// them.
async fn list_kinds(frame: &CommandFrame) -> Result<(), Diagnostic> {
    let (cluster, output) = (frame.cluster()?, &frame.output);
    let singletons = all_singletons(&cluster).await?;
    let mut list = output.list("kinds", &["KIND", "HOSTS", "ACTORS", "WAITING", "TIMERS", "DEAD"]);
    let mut pages = cluster.pages(actor::LIST_KINDS.rows(), PageQuery::default(), u32::MAX);
    while let Some(page) = pages.next().await? {
        list.page(&page.kinds, |kind| &kind.kind, |kind| kind_row(kind));
    }
    list.end(json!({ "singletons": singletons }));
    match output.format() {
        Format::Jsonl => singletons.iter().for_each(|singleton| output.json_line(singleton)),
        Format::Table | Format::Wide if !singletons.is_empty() => {
            let rows: Vec<_> = singletons.iter().map(|singleton| singleton_row(singleton)).collect();
            output.line("");
            output.table(&["SINGLETON", "HOSTS", "NODE", "FENCE", "WAITING"], &rows);
        }
        _ => {}
    }
    Ok(())
}

async fn all_singletons(cluster: &Cluster) -> Result<Vec<Document<Singleton>>, Diagnostic> {
    let (mut pages, mut all) = (cluster.pages(singletons::LIST.rows(), PageQuery::default(), u32::MAX), Vec::new());
    while let Some(page) = pages.next().await? {
        all.extend(page.singletons);
    }
    Ok(all)
}

fn actor_row(ActorRow { key, state_bytes, revision, waiting, .. }: &ActorRow) -> Vec<String> {
    vec![key.clone(), state_bytes.to_string(), revision.to_string(), waiting.to_string()]
}

fn kind_row(kind: &ActorKind) -> Vec<String> {
    let counts = [kind.hosts.into(), kind.actors, kind.waiting, kind.timers, kind.dead_letters];
    std::iter::once(kind.kind.clone()).chain(counts.iter().map(u64::to_string)).collect()
}

fn singleton_row(Singleton { name, hosts, node, fence, waiting, .. }: &Singleton) -> Vec<String> {
    vec![name.clone(), hosts.to_string(), or_dash(node.as_ref()), or_dash(*fence), waiting.to_string()]
}
