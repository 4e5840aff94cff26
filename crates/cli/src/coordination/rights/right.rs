//! `tenure right`: lists the locks and other coordination primitives in use, and shows their holders.

use serde_json::json;
use tenure_api::coordination::rights;
use tenure_api::diagnostic::{Code, Diagnostic};
use tenure_api::parse;
use tenure_api::types::{RightRow, RightsQuery};
use tenure_state::{RightId, RightKind};

use super::holders;
use crate::shell::exit::Exit;
use crate::shell::frame::CommandFrame;
use crate::shell::output::or_dash;

/// The verbs under `right`.
#[derive(Debug, clap::Subcommand)]
pub enum Verb {
    /// List the primitives in use: locks, elections, semaphores, groups, barriers, `once` keys and queues
    Ls {
        /// List only this type of primitive, such as `lock`
        kind: Option<RightKind>,
        /// List only the entries after this type and name, such as `lock stock`
        #[arg(long, value_name = "RIGHT")]
        after: Option<RightId>,
        /// Maximum number of primitives to list [default: all]
        #[arg(long, default_value_t = u32::MAX, hide_default_value = true)]
        limit: u32,
    },
    /// Show the holders and waiters of a lock or other primitive, with their processes
    Show {
        /// Type of the primitive, such as `lock`
        kind: RightKind,
        /// Name of the primitive
        #[arg(value_parser = parse::name)]
        name: String,
        /// Print the holders again whenever they change
        #[arg(long)]
        watch: bool,
    },
}

pub(crate) async fn run(verb: Verb, frame: &CommandFrame) -> Result<Exit, Diagnostic> {
    match verb {
        Verb::Ls { kind, after, limit } => list(frame, kind, after, limit).await,
        Verb::Show { kind, name, watch: true } => {
            holders::watch(&RightId::new(kind, name), holders::ALL_COLUMNS, frame).await
        }
        Verb::Show { kind, name, watch: false } => {
            let right = frame.cluster()?.holders(&RightId::new(kind, name.as_str())).await?;
            if right.revision == 0 {
                let why = format!("no client holds or waits for the {kind} `{}`", name.escape_debug());
                return Err(Diagnostic::new(Code::NotFound, why)
                    .hint("`tenure right ls` lists the locks and other primitives in use"));
            }
            holders::print(&right, holders::ALL_COLUMNS, &frame.output);
            Ok(Exit::OK)
        }
    }
}

async fn list(
    frame: &CommandFrame,
    kind: Option<RightKind>,
    after: Option<RightId>,
    limit: u32,
) -> Result<Exit, Diagnostic> {
    let (kind, after) = (kind.map(|kind| kind.to_string()), after.map(|right| right.to_string()));
    let columns = &["KIND", "NAME", "HOLDERS", "SESSION", "FENCE", "WAITING", "ITEMS", "SETTLED"];
    let mut list = frame.output.list("rights", columns);
    let cluster = frame.cluster()?;
    let mut pages = cluster.pages(rights::LIST.rows(), RightsQuery { kind, after, limit: None }, limit);
    while let Some(page) = pages.next().await? {
        list.page(&page.rights, |right| &right.right, |right| row(right));
    }
    list.end(json!({}));
    Ok(Exit::OK)
}

fn row(right: &RightRow) -> Vec<String> {
    vec![
        right.kind.to_string(),
        right.name.clone(),
        right.holders.to_string(),
        or_dash(right.session.as_ref()),
        or_dash(right.fence),
        right.waiting.to_string(),
        right.items.to_string(),
        right.settled.to_string(),
    ]
}
