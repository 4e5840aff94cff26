//! Calls between sharded actors and durable actors or tasks, during a move and a shutdown.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures_util::future::join_all;
use tenure::actor::{ActorError, DurableActor, Turn};
use tenure::testing::TestCluster;

use super::diary::{Diary, Entry, Request};
use super::{LONG, diaries, host_of, remind, until, with_cluster};

/// A durable actor that waits until the test opens the gate, and then calls the diary that its message names.
#[derive(Clone, Default)]
pub(super) struct Relay {
    diary: Diary,
    has_begun: Arc<AtomicBool>,
}

impl DurableActor for Relay {
    const KIND: &'static str = "relay";
    type State = u64;
    type Message = Option<String>;
    type Reply = u64;

    async fn handle(&self, turn: &mut Turn<Self>, key: Option<String>, _: &mut u64) -> Result<u64, ActorError> {
        let Some(key) = key else { return Ok(0) };
        self.has_begun.store(true, Ordering::SeqCst);
        drop(self.diary.gate.lock().await);
        let diaries = diaries(turn.client());
        Ok(diaries.call(key, Request::Fence).await?)
    }
}

fn with_relay(nodes: usize, test: impl AsyncFnOnce(TestCluster, Relay)) {
    let relay = Relay::default();
    let (hosted, diary) = (relay.clone(), relay.diary.clone());
    with_cluster(
        |builder| builder.nodes(nodes).sharded("diary", move |cx| (diary.clone(), cx)).actor(hosted).task::<remind>(),
        async |cluster| test(cluster, relay).await,
    );
}

#[test]
#[ignore = "slow"]
fn a_moving_shard_serves_a_call_that_returns_through_a_durable_actor_or_a_task() {
    for request in [Request::AskByTurn, Request::AskByTask] {
        with_relay(3, async |mut cluster, relay| {
            let (client, diary) = (cluster.client(0), relay.diary);
            cluster.shutdown(1, LONG).await;
            host_of(&client, 2, "").await;
            let (diaries, shards, closed) = (diaries(&client), client.shards("diary", 256), diary.gate.lock().await);
            let keys = Vec::from_iter((0..40).map(|number| format!("k{number}")));
            let neighbour = |key: &str| {
                let mut others = (0..).map(|number| format!("x{number}"));
                others.find(|other| shards.shard_of(other.as_str()) == shards.shard_of(key)).unwrap()
            };
            let calls = join_all(keys.iter().map(|key| diaries.call(key, |reply| request(neighbour(key), reply))));
            let join = async {
                until(async || keys.iter().all(|key| diary.of(key).contains(&Entry::Waiting))).await;
                cluster.restart(1).await.unwrap();
                until(async || {
                    let set = shards.holders().await.unwrap();
                    keys.iter().filter_map(|key| set.holder(shards.shard_of(key.as_str()))).any(|it| it.1.is_revoked)
                })
                .await;
                drop(closed);
            };
            let (replies, ()) = tokio::join!(calls, join);
            assert_eq!(replies.into_iter().find(Result::is_err), None);
        });
    }
}

#[test]
#[ignore = "slow"]
fn the_last_node_serves_the_calls_of_a_running_turn() {
    with_relay(1, async |mut cluster, relay| {
        let (client, closed) = (cluster.connect().await.unwrap(), relay.diary.gate.lock().await);
        host_of(&client, 1, "").await;
        client.actor::<Relay>("ada").send(Some("bob".into())).await.unwrap();
        until(async || relay.has_begun.load(Ordering::SeqCst)).await;
        let open_late = async {
            let probe = client.clone().timeout(Duration::from_millis(500)).sharded::<Request>("diary").unwrap();
            until(async || probe.call("probe", Request::Fence).await.is_err()).await;
            drop(closed);
        };
        tokio::join!(cluster.shutdown(0, LONG), open_late);
        assert_eq!(relay.diary.of("bob").last(), Some(&Entry::Stop));
    });
}

#[test]
#[ignore = "slow"]
fn post_stop_reaches_a_durable_actor_on_the_last_node() {
    with_relay(1, async |mut cluster, relay| {
        diaries(&cluster.client(0)).call("saver", Request::Fence).await.unwrap();
        cluster.shutdown(0, LONG).await;
        assert_eq!(relay.diary.of("saver").last(), Some(&Entry::Stop));
    });
}
