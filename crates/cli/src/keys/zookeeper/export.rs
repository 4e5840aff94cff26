//! The export to ZooKeeper: it copies a subtree of Tenure's keys into znodes, parents before their children. Ephemeral
//! keys are left out.
//!
//! A znode that exists already keeps its type, and gets the data and the access list of its key. ZooKeeper's protocol
//! cannot set versions, dates or sequence numbers. The sequence number can be raised indirectly, by creating and
//! removing children, and the export does that at the end.

use bytes::Bytes;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use tenure_api::client::Cluster;
use tenure_api::diagnostic::{Code, Diagnostic};
use tenure_api::keys::tree;
use tenure_api::types::{TreeKey, TreePath, TreeQuery, decoded};
use tenure_state::is_own;
use tenure_zookeeper::wire::{self, Acl, Create, Reply, Request, op};

use super::{CopySummary, WINDOW, keys_below, refused};
use crate::keys::zookeeper::client::{ZooKeeper, create};

/// Copies the subtree at a key.
pub(super) async fn run(cluster: &Cluster, top: &str, target: &mut ZooKeeper) -> Result<CopySummary, Diagnostic> {
    // A missing subtree is an error before anything is written. Below, a key that is gone is skipped.
    read(cluster, top).await?;
    // Create the ancestors of the subtree.
    for (end, _) in top.match_indices('/') {
        match target.call(&Request::Create(create(format!("/{}", &top[..end]), Some(Bytes::new())))).await? {
            Ok(_) | Err(wire::Code::NODE_EXISTS) => {}
            Err(code) => return Err(refused("create", &top[..end], code)),
        }
    }
    // `unread` has the keys that remain to be copied. `parents` has the keys that have ever had children, with the
    // number of these, from which ZooKeeper derives the next sequence number.
    let (mut copied, mut unread, mut parents) = (CopySummary::default(), vec![top.to_owned()], Vec::new());
    while !unread.is_empty() {
        // Take up to `WINDOW` keys from the end of the list.
        let batch = unread.split_off(unread.len().saturating_sub(WINDOW));
        let read = async |key: String| match read(cluster, &key).await {
            Err(error) if error.code == Code::NotFound => Ok(None),
            found => found.map(Some),
        };
        let found: Vec<_> = stream::iter(batch).map(read).buffered(READS).try_collect().await?;
        let (ephemeral, lasting): (Vec<_>, Vec<_>) =
            found.into_iter().flatten().partition(|path| path.session.is_some());
        copied.ephemerals_left_out += ephemeral.len() as u64;
        write(target, &lasting, &mut copied).await?;
        for TreePath { path, children, .. } in lasting {
            // `is_own` is true for the keys in which Tenure stores its own data. They are not exported.
            unread.extend(keys_below(&path.key, &children).filter(|key| !is_own(&format!("{key}/"))));
            parents.extend((path.children_created > 0).then_some((path.key, path.children_created)));
        }
    }
    for (key, children_created) in parents {
        advance_numbers(target, &key, children_created).await?;
    }
    Ok(copied)
}

/// Reads a path with all its children.
async fn read(cluster: &Cluster, key: &str) -> Result<TreePath, Diagnostic> {
    let query = |after| TreeQuery { key: Some(key.to_owned()), after, admin: true };
    let mut path = cluster.call(tree::READ, (), &query(None)).await?;
    while let Some(after) = path.next.take() {
        let mut page = cluster.call(tree::READ, (), &query(Some(after))).await?;
        path.children.append(&mut page.children);
        path.next = page.next;
    }
    Ok(path)
}

/// Creates the znodes for these keys, with pipelined requests. Then overwrites those that existed already.
async fn write(target: &mut ZooKeeper, paths: &[TreePath], copied: &mut CopySummary) -> Result<(), Diagnostic> {
    // If the root was never changed in this cluster, the root in ZooKeeper keeps its data and its access list.
    let needs_writing =
        |path: &&TreePath| !path.path.key.is_empty() || path.path.version > 0 || path.path.access_version > 0;
    let creates: Vec<Create> =
        paths.iter().filter(needs_writing).map(|path| create_request(&path.path)).collect::<Result<_, _>>()?;
    creates.iter().for_each(|create| target.send(&Request::Create(create.clone())));
    let mut existing = Vec::new();
    for create in creates {
        copied.count(
            create.data.as_ref().map_or(0, Bytes::len),
            create.op == op::CREATE_CONTAINER,
            create.ttl_ms.is_some(),
        );
        match target.receive().await? {
            Ok(_) => {}
            Err(wire::Code::NODE_EXISTS) => existing.push(create),
            Err(code) => return Err(refused("create", &create.path[1..], code)),
        }
    }
    for Create { path, data, acl, .. } in existing {
        let set_data = Request::SetData { path: path.clone(), data, version: -1 };
        for request in [set_data, Request::SetAcl { path: path.clone(), acl, version: -1 }] {
            target.call(&request).await?.map_err(|code| refused("set", &path[1..], code))?;
        }
    }
    Ok(())
}

/// Returns the request that creates the znode for a key, with its data, access list and type.
fn create_request(key: &TreeKey) -> Result<Create, Diagnostic> {
    let rules = key.access.iter().flatten().map(|rule| rule.parse::<Acl>());
    let acl = rules.collect::<Result<_, _>>().map_err(|code| refused("create", &key.key, code))?;
    let data = decoded(key.value.as_deref(), key.value_encoding.as_ref()).map(Bytes::from);
    let create = Create { acl, ..create(format!("/{}", key.key), data) };
    // The flags are ZooKeeper's `CreateMode`: 5 is `PERSISTENT_WITH_TTL`, and 4 is `CONTAINER`.
    Ok(match key.idle_ms {
        Some(idle_ms) => Create { op: op::CREATE_TTL, flags: 5, ttl_ms: Some(idle_ms.cast_signed()), ..create },
        None if key.container => Create { op: op::CREATE_CONTAINER, flags: 4, ..create },
        None => create,
    })
}

/// Creates and removes a child until the next sequential one gets at least this number.
async fn advance_numbers(target: &mut ZooKeeper, key: &str, wanted: u64) -> Result<(), Diagnostic> {
    let Ok(Reply::Stat(stat)) = target.call(&Request::Exists { path: format!("/{key}"), watch: false }).await? else {
        // A container or a TTL znode has ended already.
        return Ok(());
    };
    let path = format!("/{key}/{FILLER}").replace("//", "/");
    let pair = [Request::Create(create(path.clone(), None)), Request::Delete { path, version: -1 }];
    // The number of pairs in one `multi` transaction. It keeps the request well below the maximum size of a frame.
    let per_multi = (wire::FRAME_MAX / (4 * (key.len() + 100))) as u64;
    // ZooKeeper's numbers end at 2^31.
    let mut missing = wanted.min(i32::MAX as u64).saturating_sub(stat.children_created().into());
    while missing > 0 {
        let count = missing.min(per_multi);
        let parts = pair.iter().cycle().take(2 * count as usize).cloned().collect();
        // In a failed `multi`, the operations that were only rolled back report the code `OK`.
        let failure = match target.call(&Request::Multi(parts)).await? {
            Ok(Reply::Multi(parts)) => parts.into_iter().filter_map(Result::err).find(|code| *code != wire::Code::OK),
            other => other.err(),
        };
        failure.map_or(Ok(()), |code| Err(refused("advance the sequence numbers of", key, code)))?;
        missing -= count;
    }
    Ok(())
}

/// The number of concurrent reads of the cluster.
const READS: usize = 16;

/// The name of the child that exists only within a `multi`.
const FILLER: &str = "tenure-export-filler";
