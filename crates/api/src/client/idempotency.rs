//! Writes that are repeated at another node under a random idempotency key.
//!
//! Suppose that a node fails while it handles a write. The client cannot know if the write was executed, so it is *in
//! doubt*. With an idempotency key, the client can safely try again at another node.
//!
//! A cluster forgets old keys, however. So each try also carries `since`, a revision that the cluster had reached
//! before the write could have been executed, in the header `Idempotency-Since`. If the cluster may have forgotten keys
//! that were used after that revision, it rejects the write with `compacted` instead of executing it a second time.
//!
//! `recent_revision` asks a node for this revision before the write is sent. The response also shows that the node is
//! alive and has a quorum. A proxy may not pass that request on, and the write is then sent without a key.
//!
//! `ask_with_key` makes one try, and `left` is the time that remains for the whole request. The failure `Final` ends
//! the request, whereas `Later` and `Unreached` allow another try.
//!
//! # Invariants
//!
//! * Once a try may have been executed, all further tries have its key and its revision.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

use super::exchange::{NodeFailure, Unreached};
use super::{Cluster, Reply, Request, proxies};
use crate::diagnostic::{Code, Diagnostic};
use crate::keys::idempotency::{self, Idempotency, KEY, SINCE};

/// The revisions that nodes have recently returned, by their addresses. `None` if a proxy hides the path.
#[derive(Debug, Default)]
pub(super) struct RecentRevisions(Mutex<BTreeMap<String, (Option<u64>, Instant)>>);

/// The identity that all tries of one write share.
pub(super) struct WriteIdentity {
    key: String,
    /// The revision that was sent with a try that may have been executed. `None` if there was no such try with a key.
    revision_in_doubt: Option<u64>,
}

impl WriteIdentity {
    pub(super) fn random() -> Self {
        Self { key: format!("{:032x}", rand::random::<u128>()), revision_in_doubt: None }
    }

    /// Adds to the last error of a write that it may have been executed, if an earlier try has left it in doubt.
    pub(super) fn explain(&self, error: Diagnostic) -> Diagnostic {
        match error.code {
            _ if self.revision_in_doubt.is_none() => error,
            // The replicated state returns these codes only after it has looked up the idempotency key, so they are the
            // outcome of the write itself and leave no doubt.
            Code::Conflict | Code::NotFound | Code::Held | Code::Fenced | Code::Settled => error,
            // The client could not learn the outcome before its time ran out, or before the key was forgotten.
            Code::Unreachable | Code::Deadline | Code::Compacted => {
                Diagnostic { code: Code::Deadline, ..error }.hint(CHECK_FIRST_HINT).maybe_applied(true)
            }
            Code::NoQuorum if !error.maybe_applied => error.hint(CHECK_FIRST_HINT).maybe_applied(true),
            _ => error.maybe_applied(true),
        }
    }
}

impl Cluster {
    /// Sends one try of a write to the node with this index. Sets `is_repeatable` to false if no further try may follow
    /// it.
    pub(super) async fn ask_with_key(
        &self,
        index: usize,
        (request, identity): (&Request, &mut WriteIdentity),
        left: Duration,
        is_repeatable: &mut bool,
    ) -> Result<Reply, NodeFailure> {
        let (node, begin) = (&self.nodes[index], Instant::now());
        // After a try in doubt, keep its revision.
        let since = self.recent_revision(node, left).await?.map(|recent| identity.revision_in_doubt.unwrap_or(recent));
        let request = match since {
            Some(since) => request.clone().header(KEY, &identity.key).header(SINCE, &since.to_string()).repeatable(),
            None if identity.revision_in_doubt.is_some() => {
                return Err(NodeFailure::Unreached(Unreached::new("its proxy hides /v1/idempotency".into(), false)));
            }
            None => request.clone(),
        };
        // Without a revision, the request was not given the key, and is only as repeatable as it was before.
        *is_repeatable = request.is_repeatable;

        // With `awaits_commit`, the client keeps waiting at this node as long as the node reaches the master.
        let client = Self { awaits_commit: since.is_some(), ..self.clone() };
        let failure = match client.ask_if_up(index, &request, left.saturating_sub(begin.elapsed())).await {
            Ok(reply) => return Ok(reply),
            // No try was executed, so the write can begin again with a newer revision.
            Err(NodeFailure::Final(why)) if why.code == Code::Compacted && identity.revision_in_doubt.is_none() => {
                NodeFailure::Later(why)
            }
            Err(NodeFailure::Final(why)) => return Err(NodeFailure::Final(why)),
            Err(failure) => failure,
        };

        // Prepare the next try. It asks this node for a fresh revision, and so checks the node again.
        if failure.maybe_applied() {
            identity.revision_in_doubt = since;
        }
        self.revisions.0.lock().remove(node);
        Err(failure)
    }

    /// Repeats a write whose last try may only have needed more time. A fresh read of the revision first checks that
    /// the node reaches the master. If it returns a revision, the node gets all the remaining time for the write.
    pub(super) async fn ask_patiently(
        &self,
        node: &str,
        request: &Request,
        left: Duration,
    ) -> Result<Reply, NodeFailure> {
        let begin = Instant::now();
        self.revisions.0.lock().remove(node);
        let awaits_commit = match self.recent_revision(node, left).await {
            Ok(since) => since.is_some(),
            Err(NodeFailure::Final(_)) => false,
            Err(failure) => return Err(failure),
        };
        let client = Self { awaits_commit, ..self.clone() };
        client.ask(node, request, left.saturating_sub(begin.elapsed())).await
    }

    /// Returns a recent revision of the cluster, or `None` if a proxy hides it.
    async fn recent_revision(&self, node: &str, left: Duration) -> Result<Option<u64>, NodeFailure> {
        let known = self.revisions.0.lock().get(node).copied();
        if let Some((since, _)) = known.filter(|(_, at)| at.elapsed() < REVISION_AGE_MAX) {
            return Ok(since);
        }
        let since = match self.ask(node, &Request::get(idempotency::GET.path(())), left).await {
            Ok(reply) => reply.json::<Idempotency>().map_err(NodeFailure::Final)?.since,
            // A proxy may pass on only certain paths.
            Err(NodeFailure::Final(why)) if why.code == Code::NotFound => None,
            Err(NodeFailure::Unreached(why)) if why.remedy == Some(proxies::REMEDY) => None,
            // Only this read was sent, not the write, so its failure puts nothing in doubt.
            Err(NodeFailure::Unreached(why)) => return Err(NodeFailure::Unreached(Unreached { sent: false, ..why })),
            Err(failure) => return Err(failure),
        };
        self.revisions.0.lock().insert(node.to_owned(), (since, Instant::now()));
        Ok(since)
    }
}

/// The time for which a revision is used. A busy cluster forgets keys, and then refuses older revisions.
const REVISION_AGE_MAX: Duration = Duration::from_secs(3);

const CHECK_FIRST_HINT: &str = "check if it was done before you repeat it";

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use axum::Router;
    use axum::http::{HeaderMap, StatusCode};
    use axum::routing::{get, post};
    use serde_json::json;

    use super::*;
    use crate::client::tests::{DOCUMENT, serve};

    /// The key and the revision of each write that has arrived.
    type Writes = Arc<Mutex<Vec<[Option<String>; 2]>>>;

    /// Starts a node that returns this revision, and responds to writes with this status.
    async fn node(writes: &Writes, since: Option<u64>, status: StatusCode) -> String {
        let writes = writes.clone();
        let write = move |headers: HeaderMap| {
            let text = |name| headers.get(name).map(|value| value.to_str().unwrap().to_owned());
            writes.lock().push([KEY, SINCE].map(text));
            std::future::ready((status, DOCUMENT))
        };
        let support = json!({ "schema": "tenure/v1", "since": since }).to_string();
        let router = Router::new().route("/v1/idempotency", get(move || std::future::ready(support.clone())));
        serve(router.route("/livez", get(async || "ok\n")).route("/v1/txn", post(write))).await
    }

    async fn write(nodes: Vec<String>) -> Result<Reply, Diagnostic> {
        Cluster::new(nodes).timeout(Duration::from_mins(1)).send(Request::post("/v1/txn").with_random_key()).await
    }

    #[tokio::test]
    async fn a_write_in_doubt_keeps_its_identity_and_passes_by_a_node_without_a_revision() {
        let writes = Writes::default();
        let broken = node(&writes, Some(7), StatusCode::BAD_GATEWAY).await;
        let (bare, new) = (node(&writes, None, StatusCode::OK).await, node(&writes, Some(9), StatusCode::OK).await);
        assert_eq!(write(vec![broken, bare, new.clone()]).await.unwrap().node, new);
        let writes = writes.lock();
        assert!(writes.len() == 2 && writes[0] == writes[1] && writes[0][1].as_deref() == Some("7"), "{writes:?}");
    }

    #[tokio::test]
    async fn a_write_without_a_key_that_may_have_been_executed_is_not_repeated() {
        let writes = Writes::default();
        let (bare, new) = (node(&writes, None, StatusCode::BAD_GATEWAY), node(&writes, Some(9), StatusCode::OK));
        assert!(write(vec![bare.await, new.await]).await.unwrap_err().maybe_applied);
        assert_eq!(*writes.lock(), [[None, None]]);
    }
}
