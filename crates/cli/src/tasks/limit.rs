//! `tenure limit`: named limits on how many tasks run concurrently, and on how many start per period.

use serde_json::json;
use tenure_api::client::Cluster;
use tenure_api::diagnostic::Diagnostic;
use tenure_api::tasks::limits;
use tenure_api::types::{Limit, NewLimit, PageQuery};

use crate::shell::exit::Exit;
use crate::shell::frame::CommandFrame;
use crate::shell::output::or_dash;
use crate::shell::times::{self, HOUR_MS, MINUTE_MS, SECOND_MS};

/// The verbs under `limit`.
#[derive(Debug, clap::Subcommand)]
pub enum Verb {
    /// Create a concurrency or rate limit, or replace the limit with this name
    ///
    /// The limit applies to all tasks that name it with `--limit`. Tasks that are already running continue.
    Set(SetLimitArgs),
    /// List the limits, including names that tasks use but that have not been set
    Ls,
    /// Remove a limit, so that the tasks that wait for it can start
    Rm {
        /// Name of the limit
        name: String,
    },
}

/// Flags of `limit set`.
#[derive(Debug, clap::Args)]
pub struct SetLimitArgs {
    /// Name of the limit
    name: String,
    /// Maximum number of tasks that run concurrently
    #[arg(long, value_name = "N", required_unless_present_any = ["per_second", "per_minute", "per_hour"])]
    #[arg(visible_alias = "concurrency")]
    at_once: Option<u32>,
    /// Maximum number of tasks that start per second
    #[arg(long, value_name = "N", conflicts_with_all = ["per_minute", "per_hour"])]
    per_second: Option<u32>,
    /// Maximum number of tasks that start per minute
    #[arg(long, value_name = "N", conflicts_with = "per_hour")]
    per_minute: Option<u32>,
    /// Maximum number of tasks that start per hour
    #[arg(long, value_name = "N")]
    per_hour: Option<u32>,
}

pub(crate) async fn run(verb: Verb, frame: &CommandFrame) -> Result<Exit, Diagnostic> {
    let (cluster, output) = (frame.cluster()?, &frame.output);
    match verb {
        Verb::Set(set) => {
            let limit = cluster.call(limits::SET.document(), &set.name, &set.limit()).await?;
            if output.is_json() {
                output.json(limit);
            } else {
                output.line(format!("{}  {}", limit.name, in_words(&limit).join(", ")));
            }
        }
        Verb::Ls => list(&cluster, frame).await?,
        Verb::Rm { name } => {
            let removed = cluster.fetch(limits::REMOVE.document().at(&name)).await?;
            if output.is_json() {
                output.json(removed);
            } else {
                output.note(format!("{name} is removed"));
            }
        }
    }
    Ok(Exit::OK)
}

impl SetLimitArgs {
    fn limit(&self) -> NewLimit {
        let rates = [(self.per_second, SECOND_MS), (self.per_minute, MINUTE_MS), (self.per_hour, HOUR_MS)];
        let rate = rates.into_iter().find_map(|(starts, per_ms)| Some((starts?, per_ms)));
        NewLimit {
            at_once: self.at_once,
            starts: rate.map(|(starts, _)| starts),
            per_ms: rate.map(|(_, per_ms)| per_ms),
        }
    }
}

async fn list(cluster: &Cluster, frame: &CommandFrame) -> Result<(), Diagnostic> {
    let mut list = frame.output.list("limits", &["LIMIT", "AT ONCE", "RATE", "RUNNING", "WAITING"]);
    let mut pages = cluster.pages(limits::LIST.rows(), PageQuery::default(), u32::MAX);
    while let Some(page) = pages.next().await? {
        list.page(&page.limits, |limit| &limit.name, |limit| cells(limit));
    }
    list.end(json!({}));
    Ok(())
}

fn cells(limit: &Limit) -> Vec<String> {
    let at_once = if limit.is_set { limit.at_once.map(|count| count.to_string()) } else { Some("not set".to_owned()) };
    vec![
        limit.name.clone(),
        or_dash(at_once),
        or_dash(rate(limit)),
        limit.running.to_string(),
        limit.waiting.to_string(),
    ]
}

/// Returns the parts of a limit, such as `5 at a time` and `100 per minute`.
fn in_words(limit: &Limit) -> Vec<String> {
    limit.at_once.map(|count| format!("{count} at a time")).into_iter().chain(rate(limit)).collect()
}

fn rate(limit: &Limit) -> Option<String> {
    let (starts, per_ms) = (limit.starts?, limit.per_ms?);
    Some(match per_ms {
        SECOND_MS => format!("{starts} per second"),
        MINUTE_MS => format!("{starts} per minute"),
        HOUR_MS => format!("{starts} per hour"),
        _ => format!("{starts} per {}", times::exact(per_ms)),
    })
}
