//! Sharded actors as an application uses them. The files follow the sections of the guide.

mod callers;
mod diary;
mod faults;
mod guarantees;
mod references;
mod relays;
mod subscriptions;

use tenure::actor::{ActorCx, Sharded, ShardedActors};
use tenure::prelude::*;
use tenure::testing::TestCluster;

use self::diary::{Diary, Request};
use super::{LONG, index_of, until, with_cluster};

/// Runs a test in a cluster whose nodes all have their share of the shards.
fn with_diaries(nodes: usize, kind: Sharded, test: impl AsyncFnOnce(TestCluster, Diary)) {
    let diary = Diary::default();
    let hosted = diary.clone();
    let make = move |cx: ActorCx| if cx.key() == "unmade" { panic!("no actor") } else { (hosted.clone(), cx) };
    with_cluster(
        |builder| builder.nodes(nodes).sharded(kind, make).task::<remind>(),
        async |cluster| {
            host_of(&cluster.client(0), nodes, "").await;
            test(cluster, diary).await;
        },
    );
}

fn on_one_and_three_nodes(kind: Sharded, test: impl AsyncFn(TestCluster, Diary)) {
    with_diaries(1, kind.clone(), &test);
    with_diaries(3, kind, &test);
}

#[task]
async fn remind(cx: &TaskCx, key: String) -> Result<u64, TaskError> {
    Ok(diaries(cx.client()).call(key, Request::Fence).await?)
}

fn diaries(client: &Client) -> ShardedActors<Request> {
    client.clone().timeout(LONG).sharded("diary").unwrap()
}

/// Waits until this number of nodes have their share of the shards, and returns the index of the host of a key.
async fn host_of(client: &Client, nodes: usize, key: &str) -> usize {
    let shards = client.shards("diary", 256);
    let is_even = |set: tenure::ShardSet| {
        set.members.iter().filter(|it| it.holding.grants.len().abs_diff(256 / nodes) <= 1).count() == nodes
            && set.grants().all(|(_, grant)| !grant.is_revoked)
            && set.grants().count() == 256
    };
    until(async || is_even(shards.holders().await.unwrap())).await;
    index_of(&shards.holders().await.unwrap().holder(shards.shard_of(key)).unwrap().0.value)
}
