//! The search for another process with the identity of this node. If there is one, one of the two runs on a copy of the
//! data directory, such as a cloned disk image.
//!
//! A starting node collects the addresses of other nodes (`addresses_to_ask`), and asks them before it opens its links
//! (`refuse_copy`). It then keeps asking in the background until it has a link (`look_for_original`). The probe itself
//! is in `links/cluster/copies`.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use tenure_protocol::history::History;
use tenure_protocol::sorting::CollectTree as _;
use tenure_security::Tls;
use tokio::task::JoinSet;

use super::settings::{Settings, StartError, Storage, Transport};
use crate::fatal::Fatal;
use crate::links::cluster::HistorySource;
use crate::links::{self, Links, cluster};

/// Returns the addresses of other nodes, from the join list and from before the restart. Leaves out those to which this
/// node must not connect.
pub(super) async fn addresses_to_ask(settings: &Settings) -> BTreeSet<SocketAddr> {
    let Transport::Tcp { insecure, keyring, .. } = &settings.transport else { return BTreeSet::new() };
    // A node without a directory has a new identity, so it cannot be a copy.
    if matches!(settings.storage, Storage::Memory) {
        return BTreeSet::new();
    }
    let mut known: BTreeSet<SocketAddr> = settings.known.iter().take(KNOWN_MAX).copied().collect_tree();
    let mut lookups: JoinSet<Option<SocketAddr>> = settings
        .join
        .iter()
        .cloned()
        .map(|name| async move { tokio::net::lookup_host(name).await.ok()?.next() })
        .collect();
    // A name that cannot be resolved yet delays the start by at most `LOOKUP_MAX`. A copy is also noticed when the node
    // connects later.
    let lookup = async {
        while let Some(found) = lookups.join_next().await {
            known.extend(found.ok().flatten());
        }
    };
    let _ = tokio::time::timeout(LOOKUP_MAX, lookup).await;
    // Without a secret, a node connects only to its own machine, unless it was started as insecure.
    known.retain(|addr| *insecure || keyring.is_some() || addr.ip().is_loopback());
    known
}

/// Returns an error if the other nodes know of another process with the identity of this node.
pub(super) async fn refuse_copy(
    settings: &Settings,
    identity: &links::LinkIdentity,
    history: &History,
    tls: Option<&Arc<Tls>>,
    known: &BTreeSet<SocketAddr>,
) -> Result<(), StartError> {
    let Transport::Tcp { listen, advertise, insecure, .. } = settings.transport else { return Ok(()) };
    let own = advertise.unwrap_or(listen);
    match cluster::find_original(identity, history, own, tls, insecure, known.iter().copied()).await {
        Some(at) => Err(StartError::Copy { node: identity.node, at }),
        None => Ok(()),
    }
}

/// Repeats the search for another process with this identity until another node is linked.
///
/// At the start, no node may have been reachable. Gossip does not respond to a copy, so without this search the copy
/// would wait forever and not report why.
pub(super) async fn look_for_original(
    identity: links::LinkIdentity,
    history: HistorySource,
    tls: Option<Arc<Tls>>,
    insecure: bool,
    known: BTreeSet<SocketAddr>,
    links: Arc<dyn Links>,
    fatal: Fatal,
) {
    loop {
        tokio::time::sleep(SEARCH_INTERVAL).await;
        if known.is_empty() || links.peers().iter().any(|peer| peer.role == links::LinkRole::Node) {
            return;
        }
        let Some(history) = history.get().await else { return };
        let (own, known) = (links.address(), known.iter().copied());
        if let Some(at) = cluster::find_original(&identity, &history, own, tls.as_ref(), insecure, known).await {
            let node = identity.node;
            return fatal.raise(StartError::Copy { node, at }.to_string());
        }
    }
}

/// Pause between two searches for another process with this identity, while no node is linked.
const SEARCH_INTERVAL: Duration = Duration::from_secs(5);

/// The maximum number of members from before the restart that are asked. The first ones hold the log, so they have
/// links to all nodes.
const KNOWN_MAX: usize = 8;

/// Limit for resolving the join list before the node starts.
const LOOKUP_MAX: Duration = Duration::from_secs(1);
