//! A sharded consumer: processes share the partitions of a stream, and each record counts once.
//!
//! ```text
//! cargo run --example shards
//! ```

use std::future::ready;
use std::pin::pin;
use std::time::Duration;

use futures_util::TryStreamExt as _;
use tenure::kv::{WatchEvent, put};
use tenure::prelude::*;
use tenure::{Shard, ShardSet, Shards};

const PARTITIONS: u32 = 6;
const RECORDS: usize = 20;

/// Consumes every shard that this member gets. It leaves the set when the future is dropped.
async fn consumer(client: Client, name: &str) -> Result<(), Error> {
    let mut member = client.shards("orders", PARTITIONS).value(name).join().await?;
    while let Ok(shard) = member.next().await {
        tokio::spawn(consume(client.kv(), shard));
    }
    Ok(())
}

/// Consumes one shard, starting where its last holder has stopped.
///
/// The output has one byte for each record, so its length is the offset.
async fn consume(kv: Kv, shard: Shard) -> Result<(), Error> {
    let key = format!("output/{}", shard.number());
    let mut output = kv.get(&key).await?.map_or_else(Vec::new, |found| found.value.to_vec());
    while output.len() < RECORDS && !shard.is_revoked() {
        output.push(output.len() as u8);
        // The cluster refuses this write if the shard has another holder.
        kv.txn().when(shard.condition()).then(put(&key, output.clone())).await?;
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    shard.revoked().await;
    Ok(())
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let node = Node::builder("shards").ephemeral().start().await?;
    let orders = node.client().shards("orders", PARTITIONS);
    let changes = node.client().kv().watch("output/").await?;
    let mut written = pin!(changes.try_filter(|change| ready(matches!(change, WatchEvent::Put { .. }))));

    let first = tokio::spawn(consumer(node.client(), "a"));
    show(&orders, &[6]).await?;
    tokio::spawn(consumer(node.client(), "b"));
    show(&orders, &[3, 3]).await?;
    tokio::spawn(consumer(node.client(), "c"));
    show(&orders, &[2, 2, 2]).await?;
    first.abort();
    show(&orders, &[3, 3]).await?;

    // After one write for each record, every partition is complete. So no record was written twice.
    for _ in 0..RECORDS * PARTITIONS as usize {
        written.try_next().await?;
    }
    for partition in 0..PARTITIONS {
        let output = node.client().kv().get(format!("output/{partition}")).await?;
        assert_eq!(output.map(|found| found.value.len()), Some(RECORDS));
    }
    println!("each record was consumed once");
    node.shutdown(Duration::from_secs(5)).await;
    Ok(())
}

/// Waits until the members hold these numbers of shards, and prints the holder of each shard.
async fn show(shards: &Shards, shares: &[usize]) -> Result<(), Error> {
    let has_shares = |set: &ShardSet| set.members.iter().map(|it| it.holding.grants.len()).eq(shares.iter().copied());
    let mut sets = pin!(shards.watch().try_filter(|set| ready(has_shares(set))));
    let set = sets.try_next().await?.unwrap_or_default();
    let holders: Vec<&str> = (0..set.count).filter_map(|shard| Some(&*set.holder(shard)?.0.value)).collect();
    println!("holders: {}", holders.join(" "));
    Ok(())
}
