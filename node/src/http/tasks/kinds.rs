//! The check of the task type (`kind`) when a task is submitted over HTTP.
//!
//! The cluster accepts every kind, because a worker for it may start later. But if no worker has a handler, the name
//! is nearly always wrong. So a submission over HTTP is then refused, unless the request says `"queue": true`.
//!
//! # Invariants
//!
//! * The kinds found since the last refusal are remembered, so the check costs nothing in the common case.
//! * If the check cannot be done, the task is accepted. The check is only a help for users.

use std::collections::BTreeSet;
use std::time::Duration;

use parking_lot::Mutex;
use tenure_api::diagnostic::{Code, Diagnostic};
use tenure_sdk::client::{Client, ClientInternals as _};
use tenure_sdk::error::Error;
use tenure_state::{Query, WorkerView};

use crate::cluster::node_access::NodeAccess;
use crate::http::access::admission;

/// A cache of the kinds that workers have been found to offer.
#[derive(Default)]
pub(crate) struct KnownKinds(Mutex<BTreeSet<String>>);

impl KnownKinds {
    /// Returns an error if no worker runs this kind.
    pub(crate) async fn check(&self, node: &dyn NodeAccess, kind: &str) -> Result<(), Diagnostic> {
        // `covers` is false for a kind outside the prefix of the caller's token. Such a submission is refused later, so
        // that the response does not reveal whether any worker runs that kind.
        if node.identity().kinds.contains(kind) || self.0.lock().contains(kind) || !admission::covers(kind) {
            return Ok(());
        }
        Box::pin(self.look_up(node, kind)).await
    }

    /// Checks a kind that is not known yet, and remembers the kinds that it finds.
    async fn look_up(&self, node: &dyn NodeAccess, kind: &str) -> Result<(), Diagnostic> {
        // The state of this node is nearly always sufficient, and is read immediately. The master is asked only if the
        // kind is missing there.
        let client = node.client().timeout(TIMEOUT);
        let mut offered = offered_kinds(&client.clone().stale(), kind).await.unwrap_or_default();
        if !offered.contains(kind) {
            match offered_kinds(&client, kind).await {
                Ok(found) => offered = found,
                Err(_) => return Ok(()),
            }
        }
        offered.extend(node.identity().kinds.iter().cloned());
        let is_known = offered.contains(kind);
        let shown: Vec<&str> =
            offered.iter().map(String::as_str).filter(|kind| admission::covers(kind)).take(SHOWN_MAX).collect();
        let list = if shown.is_empty() { "none".to_owned() } else { shown.join(", ") };
        let mut known = self.0.lock();
        // Forgetting removes the kinds whose workers have left, and bounds the memory.
        if !is_known || known.len() > KNOWN_MAX {
            known.clear();
        }
        known.extend(offered);
        if is_known {
            return Ok(());
        }
        let diagnostic = Diagnostic::new(
            Code::UnknownKind,
            format!("no worker has a handler for kind `{}`; known: {list}", kind.escape_debug()),
        );
        Err(match kind {
            tenure_sdk::handler::exec::KIND => diagnostic.hint("start a node with `tenure node --allow-exec`"),
            _ => diagnostic
                .hint("start a node that has a handler for it, or wait for one, as `tenure submit --queue` does (`\"queue\": true`)"),
        })
    }
}

/// Returns some kinds that workers offer. They include `wanted` if any worker offers it.
async fn offered_kinds(client: &Client, wanted: &str) -> Result<BTreeSet<String>, Error> {
    let workers: Vec<WorkerView> = client.read_as(Query::Offering(wanted.to_owned())).await?;
    Ok(workers.into_iter().flat_map(|worker| worker.offer.kinds).collect())
}

/// The number of remembered kinds above which all are forgotten.
const KNOWN_MAX: usize = 16_384;

/// Time limit for the check. It is long enough for an election.
const TIMEOUT: Duration = Duration::from_secs(2);

/// Maximum number of kinds in the error message.
const SHOWN_MAX: usize = 20;
