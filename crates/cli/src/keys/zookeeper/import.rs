//! `tenure import zookeeper` copies a subtree of znodes, ZooKeeper's keys, into the cluster. It lists the whole subtree
//! first, and then copies it from the leaves to the top.
//!
//! So a znode that cannot be read, or whose access list the cluster could not enforce, stops the import before anything
//! is stored. And a parent is stored after its children, because each new child increments its parent's counter for
//! numbered children. In the other order, that counter would end up above its value in ZooKeeper.

use std::collections::BTreeSet;
use std::rc::Rc;

use tenure_api::client::Cluster;
use tenure_api::diagnostic::{Code, Diagnostic};
use tenure_api::keys::tree;
use tenure_api::types::{ImportedTreeKey, TreeImport, coded};
use tenure_protocol::wire::MAX_TREE_VALUE;
use tenure_state::Caller;
use tenure_state::bounds::{MAX_ACCESS_BYTES, MAX_PATH};
use tenure_zookeeper::acl;
use tenure_zookeeper::wire::{self, Acl, Reply, Request, Stat};

use super::kinds::{ZnodeKind, ZnodeKinds};
use super::{CopySummary, NEEDS_AUTH, WINDOW, keys_below, refused};
use crate::keys::zookeeper::client::ZooKeeper;

/// A znode that is not ephemeral. Most znodes share one of a few access lists.
struct ListedZnode {
    key: String,
    acl: Rc<Vec<Acl>>,
}

/// Copies the subtree at the key `top`. `kinds` tells which znodes are containers or have a TTL. Without a cluster,
/// this is a dry run that only reads.
pub(super) async fn run(
    source: &mut ZooKeeper,
    top: &str,
    kinds: &ZnodeKinds,
    cluster: Option<&Cluster>,
) -> Result<CopySummary, Diagnostic> {
    // The ZooKeeper server may be behind its leader, and `sync` makes it catch up.
    source.require(&Request::Sync { path: format!("/{top}") }).await?;
    let mut copied = CopySummary::default();
    let mut listed = list(source, top, &mut copied).await?;
    listed.reverse();
    let (mut batch, mut bytes) = (Vec::new(), 0);
    // The requests for `WINDOW` znodes are sent together, and their responses arrive in the same order.
    for window in listed.chunks(WINDOW) {
        window
            .iter()
            .for_each(|znode| source.send(&Request::GetData { path: format!("/{}", znode.key), watch: false }));
        for znode in window {
            let (data, stat) = match source.receive().await? {
                Ok(Reply::Data(data, stat)) => (data, stat),
                Ok(_) | Err(wire::Code::NO_NODE) => continue,
                Err(code) => return Err(refused("read", &znode.key, code)),
            };
            let len = data.as_ref().map_or(0, |data| data.len());
            // An estimate of the space that this znode takes in the request.
            let size = KEY_BYTES
                + 2 * znode.key.len()
                + len
                + znode.acl.iter().map(|rule| KEY_BYTES + rule.id.len()).sum::<usize>();
            if bytes + size > BATCH_BYTES && !batch.is_empty() {
                store(cluster, std::mem::take(&mut batch), source.zxid).await?;
                bytes = 0;
            }
            let key = imported_key(znode, data.as_deref(), &stat, kinds.kind_of(&znode.key, stat.czxid));
            copied.count(len, key.container, key.idle_ms.is_some());
            batch.push(key);
            bytes += size;
        }
    }
    store(cluster, batch, source.zxid).await.map(|()| copied)
}

/// Returns the znodes of a subtree, each parent before its children.
async fn list(source: &mut ZooKeeper, top: &str, copied: &mut CopySummary) -> Result<Vec<ListedZnode>, Diagnostic> {
    let (mut listed, mut unvisited, mut shared_acls) =
        (Vec::new(), vec![top.to_owned()], BTreeSet::<Rc<Vec<Acl>>>::new());
    while !unvisited.is_empty() {
        let window = unvisited.split_off(unvisited.len().saturating_sub(WINDOW));
        for path in window.iter().map(|key| format!("/{key}")) {
            source.send(&Request::GetAcl { path: path.clone() });
            source.send(&Request::GetChildren { path, watch: false, with_stat: false });
        }
        for key in window {
            match (source.receive().await?, source.receive().await?) {
                (Ok(Reply::Acl(_, stat)), _) if stat.ephemeral_owner != 0 => copied.ephemerals_left_out += 1,
                (Ok(Reply::Acl(acl, stat)), Ok(Reply::Names(names, _))) => {
                    check(&key, &acl, &stat)?;
                    unvisited.extend(keys_below(&key, &names));
                    let acl = shared_acls.get(&acl).cloned().unwrap_or_else(|| Rc::new(acl));
                    shared_acls.insert(acl.clone());
                    listed.push(ListedZnode { key, acl });
                }
                // The znode was deleted after its parent was listed.
                (Err(wire::Code::NO_NODE), _) | (_, Err(wire::Code::NO_NODE)) if key != top => {}
                (Err(code), _) | (_, Err(code)) => return Err(refused("read", &key, code)),
                (Ok(_), Ok(_)) => return Err(refused("read", &key, wire::Code::MARSHALLING)),
            }
        }
    }
    Ok(listed)
}

/// Refuses a znode that the cluster could not store as it is.
fn check(key: &str, acl: &[Acl], stat: &Stat) -> Result<(), Diagnostic> {
    let refusal = |code, why: String| Diagnostic::new(code, format!("cannot import {:?}: {why}", format!("/{key}")));
    if key.len() > MAX_PATH {
        return Err(refusal(Code::TooLarge, format!("its path is longer than {MAX_PATH} bytes")));
    }
    let is_acl_too_large = acl::to_list(acl, &Caller::ANYONE).is_ok_and(|list| list.size() > MAX_ACCESS_BYTES);
    if is_acl_too_large || stat.data_length > MAX_TREE_VALUE as i32 {
        return Err(refusal(
            Code::TooLarge,
            "its data is larger than 8 MiB, or its access list larger than 64 KiB".into(),
        ));
    }
    // ZooKeeper replaces the password hash with `x` for a client that may not administer the znode.
    if acl.iter().any(|rule| rule.scheme == "digest" && rule.id.ends_with(":x")) {
        return Err(
            refusal(Code::Forbidden, "ZooKeeper hides the passwords in its access list".into()).hint(NEEDS_AUTH)
        );
    }
    match acl.iter().find(|rule| acl::to_list(std::slice::from_ref(rule), &Caller::ANYONE).is_err()) {
        Some(rule) => Err(refusal(Code::Invalid, format!("the rule {:?} cannot be enforced", rule.to_string()))
            .hint("replace it in ZooKeeper with `setAcl`, by a rule of the scheme world, digest, ip, sasl or x509")),
        None => Ok(()),
    }
}

fn imported_key(znode: &ListedZnode, data: Option<&[u8]>, stat: &Stat, kind: Option<ZnodeKind>) -> ImportedTreeKey {
    let (value, value_encoding) = data.map(coded).unwrap_or_default();
    ImportedTreeKey {
        key: znode.key.clone(),
        value,
        value_encoding,
        // ZooKeeper reads an empty list as an open one.
        access: Some(znode.acl.iter().map(Acl::to_string).collect()).filter(|rules: &Vec<_>| !rules.is_empty()),
        container: kind == Some(ZnodeKind::Container),
        idle_ms: if let Some(ZnodeKind::Ttl(ms)) = kind { Some(ms) } else { None },
        version: stat.version.cast_unsigned(),
        access_version: stat.aversion.cast_unsigned(),
        children_created: stat.children_created().into(),
        created_unix_ms: stat.ctime.max(0).cast_unsigned(),
        modified_unix_ms: stat.mtime.max(0).cast_unsigned(),
    }
}

/// Stores a batch of keys, unless this is a dry run. The cluster's revisions then continue above `zxid`, the number of
/// ZooKeeper's newest change.
async fn store(cluster: Option<&Cluster>, keys: Vec<ImportedTreeKey>, zxid: i64) -> Result<(), Diagnostic> {
    let Some(cluster) = cluster else { return Ok(()) };
    let import = TreeImport { keys, above: zxid.max(0).cast_unsigned() };
    cluster.call(tree::IMPORT, (), &import).await.map(drop)
}

/// The size up to which further keys join a request, in bytes. A request is one entry of the log.
const BATCH_BYTES: usize = 256 * 1024;

/// The size of a key or a rule in the log, in addition to its strings.
const KEY_BYTES: usize = 128;
