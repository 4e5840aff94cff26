//! Long turns and tasks while their host shuts down.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use tenure::{TaskCx, TaskError};
use tokio::sync::Semaphore;

use super::{LONG, index_of, until, with_cluster};

/// An actor whose long turns end when the test opens its gate.
#[derive(Clone)]
struct Sleeper {
    begun: Arc<AtomicUsize>,
    gate: Arc<Semaphore>,
}

#[tenure::actor]
impl Sleeper {
    const KIND: &str = "sleeper";
    const TIMEOUT: Duration = Duration::from_hours(1);
    type State = u32;

    pub async fn sleep(&self, count: &mut u32) {
        self.begun.fetch_add(1, Ordering::SeqCst);
        let _ = self.gate.acquire().await;
        *count += 1;
    }

    pub fn count(&self, count: &u32) -> u32 {
        *count
    }

    fn new() -> Self {
        Self { begun: Arc::default(), gate: Arc::new(Semaphore::new(0)) }
    }

    async fn has_begun(&self, turns: usize) {
        until(async || self.begun.load(Ordering::SeqCst) >= turns).await;
    }
}

#[test]
#[ignore = "slow"]
fn a_shard_moves_while_a_long_turn_ends_at_its_old_host() {
    let sleeper = Sleeper::new();
    with_cluster(
        |nodes| nodes.actor(sleeper.clone()),
        async |mut cluster| {
            let kind = cluster.client(0).timeout(LONG).actors("sleeper");
            let (slow, neighbour) = ("a", "k3");
            kind.send(slow, r#""sleep""#).await.unwrap();
            sleeper.has_begun(1).await;
            let view = kind.inspect(slow).await.unwrap();
            assert_eq!(view.shard, kind.inspect(neighbour).await.unwrap().shard);
            let host = index_of(&view.host.as_ref().unwrap().0);
            let client = cluster.client((host + 1) % 3).timeout(LONG);
            tokio::join!(cluster.shutdown(host, 3 * LONG), async {
                until(async || client.actors("sleeper").inspect(neighbour).await.unwrap().host != view.host).await;
                assert_eq!(client.to::<Sleeper>(neighbour).count().await, Ok(0));
                sleeper.gate.close();
            });
            assert_eq!(client.to::<Sleeper>(slow).count().await, Ok(1));
            assert_eq!(sleeper.begun.load(Ordering::SeqCst), 1);
        },
    );
}

#[test]
#[ignore = "slow"]
fn shutdowns_without_drain_time_make_no_suspects() {
    let sleeper = Sleeper::new();
    with_cluster(
        |nodes| nodes.nodes(1).actor(sleeper.clone()),
        async |mut cluster| {
            for key in ["a", "b", "c"] {
                cluster.client(0).timeout(LONG).to::<Sleeper>(key).sleep().send().await.unwrap();
            }
            for round in 1..=3 {
                sleeper.has_begun(3 * round).await;
                cluster.shutdown(0, Duration::ZERO).await;
                cluster.restart(0).await.unwrap();
            }
        },
    );
}

#[tenure::task]
async fn visit(cx: &TaskCx, key: String) -> Result<(), TaskError> {
    let client = cx.client().clone().timeout(LONG);
    // A host that leaves would serve only the first turns.
    for _ in 0..20 {
        client.to::<Sleeper>(key.as_str()).sleep().await?;
    }
    Ok(())
}

#[test]
#[ignore = "slow"]
fn the_only_host_serves_its_actors_until_its_tasks_have_ended() {
    let sleeper = Sleeper::new();
    with_cluster(
        |nodes| nodes.nodes(1).task::<visit>().actor(sleeper.clone()),
        async |mut cluster| {
            cluster.client(0).timeout(LONG).submit::<visit>("a".to_owned()).await.unwrap();
            sleeper.has_begun(1).await;
            tokio::join!(cluster.shutdown(0, LONG), async { sleeper.gate.close() });
            assert_eq!(sleeper.begun.load(Ordering::SeqCst), 20);
        },
    );
}
