//! Tests of the routes for shards.

use tenure_api::coordination::shards::{self, NewShardMember, ReleaseShards, ShardsQuery};
use tenure_protocol::Revision;

use super::*;

const SET: &str = "eu/50%.ü";

#[tokio::test]
async fn a_shard_moves_when_its_holder_has_released_it() {
    let fixture = fixture();
    let (cluster, old, new) = (&fixture.cluster, fixture.session().await, fixture.session().await);
    let join = |session: &str, count| {
        cluster.fetch(shards::JOIN.request((SET, session), &NewShardMember { count, value: "a:1".into() }))
    };
    let after = |revision, ms| ShardsQuery { after: Some(Revision(revision)), wait: Some(Duration::from_millis(ms)) };
    let is_held = async |fence: u64| {
        let when = json!({ "when": [{ "held": format!("group {SET}"), "fence": fence }] });
        fixture.post("/v1/txn", when).await.unwrap()["held"] == true
    };

    let first = join(&old, 2).await.unwrap();
    assert_eq!((&*first.name, first.grants.len()), (SET, 2));
    assert_eq!(join(&old, 2).await.unwrap(), first);
    assert_eq!(join(&new, 3).await.unwrap_err().code, Code::Invalid);
    assert_eq!(join("s999", 2).await.unwrap_err().code, Code::NoSession);
    assert_eq!(cluster.call(shards::GET_MEMBER, (SET, &old), &after(first.revision, 10)).await.unwrap(), first);

    let told = cluster.call(shards::GET_MEMBER, (SET, &old), &after(first.revision, 60_000));
    let (told, joined) = tokio::join!(told, join(&new, 2));
    let revoked = told.unwrap().grants.into_iter().find(|grant| grant.is_revoked).unwrap();
    assert!(joined.unwrap().grants.is_empty() && is_held(revoked.fence).await);
    let row = json!({ "name": SET, "count": 2, "members": 2, "held": 2, "revoked": 1 });
    assert_eq!(fixture.get("/v1/shards").await["sets"], json!([row]));
    assert!(fixture.metrics().await.contains(&format!("tenure_shards_revoked{{set=\"{SET}\"}} 1\n")));

    let before = cluster.call(shards::GET, SET, &ShardsQuery::default()).await.unwrap();
    let (set, kept) = tokio::join!(
        cluster.call(shards::GET, SET, &after(before.revision, 60_000)),
        cluster.call(shards::RELEASE, (SET, &old), &ReleaseShards { fences: vec![revoked.fence] }),
    );
    let moved = &set.unwrap().members[1].grants[0];
    assert!(moved.shard == revoked.shard && moved.fence > revoked.fence && !is_held(revoked.fence).await);
    assert_eq!(kept.unwrap().grants.len(), 1);

    assert!(cluster.call(shards::DRAIN, (SET, &old), &()).await.unwrap().grants[0].is_revoked);
    for _ in 0..2 {
        assert!(!cluster.call(shards::LEAVE, (SET, &old), &()).await.unwrap().is_member);
    }
}
