//! Compatibility with clusters of an earlier version: the checks of whether the cluster version has a feature, and the
//! work that a node does in place of a cluster that lacks the feature.
//!
//! During an upgrade, a new node runs in a cluster that still has an old version. The rest of this crate asks by the
//! name of a feature, so the version numbers stay in this file.
//!
//! The client offers two checks. `has_reached` is true only if the cluster has certainly reached a version. `speaks` is
//! true if the cluster understands the requests of a version. The two differ if the nodes are too old to report the
//! cluster version, because `speaks` then judges by their builds.

pub(crate) mod schedule_ticker;

use api::diagnostic::{Code, Diagnostic};
use axum::http::{HeaderMap, HeaderName};
use protocol::replica::Status;
use protocol::version::Version;
use sdk::client::{Client, ClientInternals as _};
use sdk::error::Error;

/// Waits until a new cluster has version 4, from which the log records the wall-clock date. A new cluster begins at the
/// first version, and raises it just after its first election. A cluster that stays at an old version is no error.
pub(crate) async fn await_dates(client: &Client) {
    if client.has_reached(Version::V4).await == Ok(false) {
        let _ = client.await_newest_version().await;
    }
}

/// Returns true if a new external worker gets a session of its own. In version 3, the worker's node instead adds the
/// worker's slots to the node's own offer, as a *share*.
pub(crate) async fn worker_gets_session(client: &Client, has_labels: bool) -> Result<bool, Error> {
    // Such a share cannot have labels. Before version 3, a master would not know which slots belong to the worker.
    client.require(if has_labels { Version::V4 } else { Version::V3 }).await?;
    client.speaks(Version::V4).await
}

/// Returns true if the cluster records the default task options that workers declare.
pub(crate) async fn has_defaults(client: &Client) -> Result<bool, Error> {
    client.has_reached(Version::V8).await
}

/// Returns true if tasks can ask for resources. Waits for a version that is about to rise.
pub(crate) async fn has_resources(client: &Client) -> Result<bool, Error> {
    Ok(client.speaks(Version::V8).await? || client.await_newest_version().await.is_ok())
}

/// Returns true if the cluster can have singletons and durable actors.
pub(crate) async fn has_actors(client: &Client) -> Result<bool, Error> {
    client.speaks(Version::V6).await
}

/// Returns true if nodes exchange files. This needs no quorum.
pub(crate) async fn exchanges_files(client: &Client) -> Result<bool, Error> {
    client.clone().stale().has_reached(Version::V9).await
}

/// Returns true if all nodes understand the response that the location of a file is unknown. This needs no quorum.
pub(crate) async fn has_unknown_file_locations(client: &Client) -> Result<bool, Error> {
    client.clone().stale().has_reached(Version::V11).await
}

/// Returns true if tasks and jobs have submitters.
pub(crate) async fn has_submitters(client: &Client) -> Result<bool, Error> {
    client.has_reached(Version::V10).await
}

/// Returns true if the cluster stores the idempotency keys of claims and of writes to keys.
pub(crate) async fn has_idempotent_writes(client: &Client) -> Result<bool, Error> {
    client.has_reached(Version::V11).await
}

/// Returns true if the idempotency key of a claim or of a write to a key is ignored, as the older nodes of the cluster
/// do.
///
/// A new cluster has the first version until all its voters have been up together. That is no reason to ignore a key,
/// so the write waits for the version, or fails.
pub(crate) async fn ignores_idempotency_keys(client: &Client) -> Result<bool, Error> {
    if has_idempotent_writes(client).await? {
        return Ok(false);
    }
    // The key is honoured only in such a new cluster: it has the first version, and all its builds support version 11.
    Ok(client.seen_version() != Some(Version::FIRST) || !client.builds_speak(Version::V11).await?)
}

/// Returns true if a replica answers a linearizable query for changes without waiting for one.
pub(crate) async fn answers_changes_immediately(client: &Client) -> Result<bool, Error> {
    client.clone().stale().has_reached(Version::V11).await
}

/// Returns true if a cluster of this version can have an archive.
pub(crate) fn has_archive(version: Version) -> bool {
    version >= Version::V10
}

/// Returns true if this node's state is of a version without the tree view of keys, which ZooKeeper clients need.
pub(crate) fn lacks_tree(status: &Status) -> bool {
    status.version < Version::TREE
}

/// Returns the reason why a node that [lacks the tree](lacks_tree) is not ready.
pub(crate) fn no_tree() -> Diagnostic {
    Diagnostic::new(Code::NoQuorum, "ZooKeeper's clients are not served yet: the cluster version is below 3")
        .hint("upgrade all nodes to release 0.3.0 or later to raise the cluster version")
}

/// Refuses a backup to the command line of release 0.8.0, which would discard it and advise to try again.
///
/// That program does not identify itself. Any other client can save the file, so a request is refused only if it has
/// exactly that program's headers, in the same order.
pub(crate) fn check_backup_client(headers: &HeaderMap, version: Version) -> Result<(), Diagnostic> {
    let names = headers.keys().map(HeaderName::as_str).filter(|name| !matches!(*name, "authorization" | "x-stale"));
    if version < Version::V9 || names.ne(["x-timeout-ms", "accept-encoding", "host"]) {
        return Ok(());
    }
    Err(Diagnostic::new(
        Code::Invalid,
        format!("this program is too old to save a backup of cluster version {}", version.0),
    )
    .hint("upgrade `tenure` on this machine to release 0.9.0 or later"))
}
