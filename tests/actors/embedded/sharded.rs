//! Sharded actors as an application uses them: keys, moves, idle actors, failures, versions and a flood.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use ractor::{Actor, ActorProcessingErr, ActorRef, RpcReplyPort, call, cast};
use ractor_cluster::RactorClusterMessage;
use tenure::actor::{ActorCx, ActorFailure, Sharded};
use tenure::prelude::*;
use tenure::testing::TestCluster;

use super::{LONG, index_of, until, with_cluster};

/// An actor that writes down what happens to each key.
#[derive(Clone, Default)]
struct Diary {
    entries: Arc<Mutex<BTreeMap<String, Vec<Entry>>>>,
    gate: Arc<tokio::sync::Mutex<()>>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Entry {
    Start(Fence),
    Note(u32),
    Stop,
}

#[derive(RactorClusterMessage)]
enum Request {
    Note(u32),
    /// Waits until the test opens the gate.
    Wait(Vec<u8>),
    #[rpc]
    Fence(RpcReplyPort<u64>),
    /// Reads the key of the cluster that has the actor's name.
    #[rpc]
    Read(RpcReplyPort<Vec<u8>>),
    #[rpc]
    Panic(RpcReplyPort<u64>),
}

impl Actor for Diary {
    type Msg = Request;
    type State = ActorCx;
    type Arguments = ActorCx;

    async fn pre_start(&self, _: ActorRef<Request>, cx: ActorCx) -> Result<ActorCx, ActorProcessingErr> {
        if cx.key() == "broken" {
            return Err("no database".into());
        }
        self.write(&cx, Entry::Start(cx.fence()));
        Ok(cx)
    }

    async fn handle(&self, _: ActorRef<Request>, request: Request, cx: &mut ActorCx) -> Result<(), ActorProcessingErr> {
        match request {
            Request::Note(number) => self.write(cx, Entry::Note(number)),
            Request::Wait(_) => drop(self.gate.lock().await),
            Request::Fence(reply) => reply.send(cx.fence().0)?,
            Request::Read(reply) => reply.send(cx.client().kv().get(cx.key()).await?.ok_or("no key")?.value.into())?,
            Request::Panic(_reply) => panic!("on purpose"),
        }
        Ok(())
    }

    async fn post_stop(&self, _: ActorRef<Request>, cx: &mut ActorCx) -> Result<(), ActorProcessingErr> {
        self.write(cx, Entry::Stop);
        Ok(())
    }
}

impl Diary {
    fn write(&self, cx: &ActorCx, entry: Entry) {
        self.entries.lock().unwrap().entry(cx.key().to_owned()).or_default().push(entry);
    }

    fn of(&self, key: &str) -> Vec<Entry> {
        self.entries.lock().unwrap().get(key).cloned().unwrap_or_default()
    }
}

fn with_diaries(kind: Sharded, test: impl AsyncFnOnce(TestCluster, Diary)) {
    let diary = Diary::default();
    let hosted = diary.clone();
    let make = move |cx: ActorCx| if cx.key() == "unmade" { panic!("no actor") } else { (hosted.clone(), cx) };
    with_cluster(|builder| builder.sharded(kind, make), async |cluster| test(cluster, diary).await);
}

/// Waits until all three nodes have their share of the shards, and returns the index of the host of a key.
async fn host_of(client: &Client, key: &str) -> usize {
    let shards = client.shards("diary", 256);
    let is_even =
        |set: tenure::ShardSet| set.members.iter().filter(|it| matches!(it.holding.grants.len(), 85 | 86)).count() == 3;
    until(async || is_even(shards.holders().await.unwrap())).await;
    index_of(&shards.holders().await.unwrap().holder(shards.shard_of(key)).unwrap().0.value)
}

#[test]
fn each_key_has_one_actor_and_a_rolling_restart_loses_no_message() {
    with_diaries("diary".into(), async |mut cluster, diary| {
        let keys = Vec::from_iter((0..30).map(|key| key.to_string()));
        let mut sent = 0;
        for index in 0..3 {
            let client = cluster.client((index + 1) % 3);
            let diaries = client.sharded::<Request>("diary").unwrap();
            let references = Vec::from_iter(keys.iter().map(|key| diaries.actor(key).unwrap()));
            host_of(&client, "").await;
            let send = async {
                loop {
                    references.iter().for_each(|reference| cast!(reference, Request::Note(sent)).unwrap());
                    sent += 1;
                    tokio::time::sleep(Duration::from_millis(10)).await;
                }
            };
            let restart = async {
                cluster.shutdown(index, LONG).await;
                cluster.restart(index).await.unwrap();
                host_of(&client, "").await;
            };
            tokio::select! {
                biased;
                () = send => {}
                () = restart => {}
            }
            for reference in references {
                reference.drain_and_wait(None).await.unwrap();
            }
            assert_eq!(diaries.dropped(), 0);
        }
        let mut moves = 0;
        for key in keys {
            let (mut notes, mut running, mut last) = (0, false, Fence(0));
            for entry in diary.of(&key) {
                match entry {
                    Entry::Start(fence) if !running && fence > last => (running, last) = (true, fence),
                    Entry::Note(note) if running && note == notes => notes += 1,
                    Entry::Stop if running => (running, moves) = (false, moves + 1),
                    _ => panic!("{entry:?} is out of order for {key}: {:?}", diary.of(&key)),
                }
            }
            assert_eq!(notes, sent, "{key}");
        }
        assert!(moves > 0);
    });
}

#[test]
fn an_actor_starts_on_demand_with_a_client_and_stops_when_idle() {
    with_diaries(Sharded::new("diary").idle_timeout(Duration::from_millis(50)), async |cluster, diary| {
        let client = cluster.client(0);
        client.kv().put("ada", "hello").await.unwrap();
        host_of(&client, "ada").await;
        let ada = client.sharded::<Request>("diary").unwrap().actor("ada").unwrap();
        assert_eq!(diary.of("ada"), []);
        for starts in 1..=2 {
            assert_eq!(call!(ada, Request::Read).unwrap(), b"hello");
            until(async || diary.of("ada").len() == 2 * starts).await;
            assert_eq!(diary.of("ada").last(), Some(&Entry::Stop));
        }
    });
}

#[test]
fn the_actors_of_a_killed_host_start_elsewhere_with_a_greater_fence() {
    with_diaries(Sharded::new("diary").fast_release(), async |mut cluster, _| {
        let host = host_of(&cluster.client(0), "ada").await;
        let diaries = cluster.client((host + 1) % 3).timeout(LONG).sharded::<Request>("diary").unwrap();
        let before = diaries.call("ada", Request::Fence).await.unwrap();
        cluster.kill(host);
        loop {
            match diaries.call("ada", Request::Fence).await {
                Ok(after) => return assert!(after > before),
                Err(why) => assert!(matches!(why, Error::NoReply { .. }) && why.maybe_applied(), "{why}"),
            }
        }
    });
}

#[test]
fn a_caller_learns_why_its_call_failed() {
    with_diaries(Sharded::new("diary").version(2), async |cluster, _| {
        let client = cluster.client(0).timeout(LONG);
        let diaries = client.sharded::<Request>(Sharded::new("diary").version(2)).unwrap();
        let failed = |why: &str| Err(Error::Actor(ActorFailure::Failed(format!("the actor has failed: {why}"))));
        assert_eq!(diaries.call("ada", Request::Panic).await, failed("it panicked: on purpose"));
        assert_eq!(diaries.call("broken", Request::Fence).await, failed("no database"));
        assert_eq!(diaries.call("unmade", Request::Fence).await, failed("its closure panicked: no actor"));
        assert!(diaries.call("ada", Request::Fence).await.is_ok(), "the next message starts it again");
        assert!(matches!(diaries.send("ada", Request::Wait(vec![0; 2 << 20])).await, Err(Error::TooLarge { .. })));

        let old = client.sharded::<Request>("diary").unwrap().call("ada", Request::Fence).await.unwrap_err();
        assert!(old.to_string().contains("version 0, but the actor has version 2"), "{old}");
        let misspelt = client.timeout(Duration::from_secs(2)).sharded::<Request>("dairy").unwrap();
        assert_eq!(misspelt.call("ada", Request::Fence).await, Err(Error::NoHost("dairy".into())));
    });
}

#[test]
fn a_slow_actor_slows_down_only_its_own_senders() {
    with_diaries("diary".into(), async |cluster, diary| {
        let client = cluster.client((host_of(&cluster.client(0), "slow").await + 1) % 3);
        let closed = diary.gate.lock().await;
        let impatient = client.clone().timeout(Duration::from_millis(100)).sharded::<Request>("diary").unwrap();
        let mut accepted = 0;
        while impatient.send("slow", Request::Wait(vec![0; 1 << 19])).await.is_ok() {
            accepted += 1;
            assert!(accepted <= 64, "the buffer of one key has 32 MiB");
        }
        let diaries = client.timeout(LONG).sharded::<Request>("diary").unwrap();
        assert!(diaries.call("other", Request::Fence).await.is_ok());
        cast!(diaries.actor("slow").unwrap(), Request::Note(1)).unwrap();
        until(async || diaries.dropped() == 1).await;

        drop(closed);
        diaries.send("slow", Request::Note(2)).await.unwrap();
        diaries.flush().await;
        assert_eq!(diary.of("slow")[1..], [Entry::Note(2)]);
    });
}
