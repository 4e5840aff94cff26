//! The gossip tag with the public ids of a node's secrets. While a secret is being replaced, a node has several, and
//! the tags show an operator which members know each of them.

use std::sync::Arc;

use tenure_api::types::Secret;
use tenure_membership::{MemberState, View};
use tenure_protocol::ClusterId;
use tenure_security::{KeySet, Keyring};
use tokio::sync::watch;

use crate::cluster::member_tags;

/// Returns the secrets of this node, each with the members that do not know it.
pub(crate) fn known(keyring: &Keyring, view: &View, cluster: ClusterId) -> Vec<Secret> {
    let others = view
        .members
        .values()
        .filter(|member| member.state != MemberState::Left && member_tags::foreign_cluster(member, cluster).is_none());
    let others: Vec<&tenure_membership::Member> = others.collect();
    let ids = keyring.keys().ids().into_iter().enumerate();
    let describe = |(position, id): (usize, String)| {
        let has_secret = |member: &tenure_membership::Member| {
            member.tags.get(TAG).is_some_and(|tag| tag.split(',').any(|listed| listed == id))
        };
        let unknown_to: Vec<String> =
            others.iter().filter(|member| !has_secret(member)).map(|member| member_tags::row(member).name).collect();
        // A node sends with its first secret, and only accepts the others. The `+ 1` counts this node.
        Secret { is_sending: position == 0, known_by: others.len() + 1 - unknown_to.len(), unknown_to, id }
    };
    ids.map(describe).collect()
}

/// Returns the value of the tag that names the secrets of this node, if it has some.
pub(crate) fn tag(keys: Option<&mut watch::Receiver<Arc<KeySet>>>) -> Option<String> {
    keys.map(|keys| keys.borrow_and_update().ids().join(","))
}

/// Waits until the secrets of this node have changed.
pub(crate) async fn changed(keys: Option<&mut watch::Receiver<Arc<KeySet>>>) {
    let will_never_change = match keys {
        Some(keys) => keys.changed().await.is_err(),
        None => true,
    };
    if will_never_change {
        std::future::pending().await
    }
}

/// The tag with which nodes tell each other the public ids of their secrets.
pub(crate) const TAG: &str = "secrets";
