//! Shards: the order of a handover, and the loss of a holder.

use std::assert_matches;

use tenure::kv::put;
use tenure::prelude::*;

use super::{LONG, with_cluster};

#[test]
#[ignore = "slow"]
fn a_shard_moves_only_when_its_holder_has_stopped_or_is_lost() {
    with_cluster(
        |nodes| nodes,
        async |cluster| {
            let shards = |index, count| cluster.client(index).timeout(LONG).shards("regions", count);
            let kv = cluster.client(1).timeout(LONG).kv();
            let may_write = async |condition| kv.txn().when(condition).then(put("k", "v")).await.unwrap().held;
            let mut first = shards(0, 2).join().await.unwrap();
            let (stays, moves) = (first.next().await.unwrap(), first.next().await.unwrap());
            assert_matches!(shards(1, 3).join().await, Err(Error::Invalid(_)));

            let mut second = shards(1, 2).ttl(LONG).join().await.unwrap();
            assert_eq!(moves.until_revoked(std::future::pending::<()>()).await, None);
            let (number, fence, condition) = (moves.number(), moves.fence(), moves.condition());
            assert!(!stays.is_revoked() && may_write(condition.clone()).await);
            assert_eq!(shards(2, 2).holders().await.unwrap().holder(number).unwrap().1.fence, fence);
            drop(moves);
            let moved = second.next().await.unwrap();
            assert!(moved.number() == number && moved.fence() > fence && !may_write(condition).await);

            cluster.partition([&[0], &[1, 2]]);
            let taken = second.next().await.unwrap();
            assert!(stays.run(async {}).await.is_err() && !may_write(stays.condition()).await);
            assert!(first.next().await.is_err());

            drop((moved, taken));
            second.leave().await;
            assert_eq!(cluster.client(1).timeout(LONG).shard_sets("", 10).await, Ok(vec![]));
        },
    );
}
