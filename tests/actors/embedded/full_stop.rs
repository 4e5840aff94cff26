//! All nodes of a cluster shut down together, while some of them still work.

use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::{FutureExt as _, future};
use parking_lot::Mutex;
use ractor::{Actor, ActorProcessingErr, ActorRef, RpcReplyPort};
use tenure::actor::ActorCx;
use tenure::prelude::*;
use tenure_state::{SetId, SetPurpose};

use super::{LONG, until, with_cluster};

/// An actor that counts its moves, and saves the count only when it stops.
struct Match(ActorCx, Log);

/// The keys of the actors that have started and of those that have saved, on one node.
#[derive(Clone, Default)]
struct Log {
    started: Arc<Mutex<Vec<String>>>,
    saved: Arc<Mutex<Vec<(String, Instant)>>>,
}

#[derive(ractor_cluster::RactorClusterMessage)]
enum Request {
    #[rpc]
    Play(RpcReplyPort<u64>),
}

impl Actor for Match {
    type Msg = Request;
    type State = u64;
    type Arguments = ();

    async fn pre_start(&self, _: ActorRef<Request>, (): ()) -> Result<u64, ActorProcessingErr> {
        self.1.started.lock().push(self.0.key().to_owned());
        let stored = self.0.client().kv().get(format!("moves/{}", self.0.key())).await?;
        Ok(stored.map_or(Ok(0), |entry| String::from_utf8_lossy(&entry.value).parse::<u64>())?)
    }

    async fn handle(&self, _: ActorRef<Request>, request: Request, moves: &mut u64) -> Result<(), ActorProcessingErr> {
        let Request::Play(reply) = request;
        *moves += 1;
        Ok(reply.send(*moves)?)
    }

    async fn post_stop(&self, _: ActorRef<Request>, moves: &mut u64) -> Result<(), ActorProcessingErr> {
        let save = tenure::kv::put(format!("moves/{}", self.0.key()), moves.to_string());
        assert!(self.0.client().kv().txn().when(self.0.condition()).then(save).await?.held);
        self.1.saved.lock().push((self.0.key().to_owned(), Instant::now()));
        Ok(())
    }
}

/// Waits for the key `go`, and then makes a move in every match.
#[task]
async fn last_round(cx: &TaskCx, matches: u64) -> Result<(), TaskError> {
    let client = await_go(cx).await?;
    for key in 0..matches {
        client.sharded::<Request>("match")?.call(key.to_string(), Request::Play).await?;
    }
    Ok(())
}

async fn await_go(cx: &TaskCx) -> Result<Client, TaskError> {
    let client = cx.client().clone().timeout(LONG);
    client.kv().put("begun", "").await?;
    while client.kv().get("go").await?.is_none() {
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    Ok(client)
}

#[test]
#[ignore = "slow"]
fn a_full_stop_loses_nothing_while_a_voter_runs_a_task() {
    stop_all_and_restart(3);
}

#[test]
#[ignore = "slow"]
fn a_full_stop_loses_nothing_while_a_non_voter_runs_a_task() {
    stop_all_and_restart(4);
}

/// The first three nodes are the voters, and the last node runs the task.
fn stop_all_and_restart(count: usize) {
    let (_turn, home) = (crate::support::Turn::take(), tempfile::tempdir().unwrap());
    let ports = tenure_harness::reserve_ports(count).unwrap();
    let addresses = Vec::from_iter(ports.iter().map(|port| port.address.to_string()));
    let logs = Vec::from_iter((0..count).map(|_| Log::default()));
    let start = |index: usize, runs_tasks: bool| {
        let (address, of_matches, of_lobby) = (&addresses[index], logs[index].clone(), logs[index].clone());
        let node = Node::builder("arena").data_dir(home.path().join(address)).listen(address).join(&addresses[..3]);
        let node = node
            .sharded("match", move |cx| (Match(cx, of_matches.clone()), ()))
            .singleton_with("lobby", move |cx| (Match(cx, of_lobby.clone()), ()));
        (if runs_tasks { node.task::<last_round>() } else { node }).start()
    };
    let test = async {
        let mut nodes = future::try_join_all((0..count).map(|index| start(index, index + 1 == count))).await.unwrap();
        future::join_all(nodes.iter().map(Node::seated)).await;
        let (last, last_log) = (nodes.pop().unwrap(), &logs[count - 1]);
        let client = last.client().timeout(LONG);
        for key in 0..MATCHES {
            assert_eq!(client.sharded::<Request>("match").unwrap().call(key.to_string(), Request::Play).await, Ok(1));
        }
        assert_eq!(client.call_singleton("lobby", Request::Play).await, Ok(1));
        let task = client.submit::<last_round>(MATCHES).await.unwrap().id();
        until(async || client.kv().get("begun").await.unwrap().is_some()).await;

        // The last node is cordoned, and then the others.
        let sets = [SetId::new(SetPurpose::Application, "match"), SetId::new(SetPurpose::Singleton, "lobby")];
        let members =
            async |set: &SetId| tenure_sdk::coordination::shards::look(&client, set, None).await.unwrap().members;
        let last = tokio::spawn(last.shutdown(3 * LONG));
        for set in &sets {
            until(async || members(set).await.iter().any(|member| member.is_draining)).await;
        }
        let started = last_log.started.lock().len();
        let mut others = tokio::spawn(future::join_all(nodes.into_iter().map(|node| node.shutdown(3 * LONG))));
        for set in &sets {
            until(async || members(set).await.iter().all(|member| member.is_draining)).await;
        }
        assert!(tokio::time::timeout(Duration::from_secs(2), &mut others).await.is_err(), "the voters have left");
        assert_eq!(last_log.started.lock().len(), started, "no message has asked for an actor");

        // The response may be lost to the shutdown that this write lets end.
        let _ = client.kv().put("go", "").await;
        last.await.unwrap();
        others.await.unwrap();

        // No node can run the task again.
        let nodes = future::try_join_all((0..3).map(|index| start(index, false))).await.unwrap();
        let client = nodes[0].client().timeout(LONG);
        client.task(task).result().await.unwrap();
        for key in 0..MATCHES {
            assert_eq!(client.kv().get(format!("moves/{key}")).await.unwrap().unwrap().value, "2");
        }
        assert_eq!(client.kv().get("moves/lobby").await.unwrap().unwrap().value, "1");
    };
    // The limit is below the drain time, so no node may wait until that has passed.
    crate::support::runtime().block_on(async { tokio::time::timeout(2 * LONG, test).await }).expect("the test ends");
}

/// An actor that notes each hop of a message, and sends the message on to the other kind.
struct Relay(ActorCx, Hops);

type Hops = Arc<Mutex<Vec<u64>>>;

#[derive(tenure::actor::Message)]
enum Hop {
    /// The number of the hops that follow.
    Left(u64),
}

impl Actor for Relay {
    type Msg = Hop;
    type State = ();
    type Arguments = ();

    async fn pre_start(&self, _: ActorRef<Hop>, (): ()) -> Result<(), ActorProcessingErr> {
        Ok(())
    }

    async fn handle(&self, _: ActorRef<Hop>, Hop::Left(left): Hop, (): &mut ()) -> Result<(), ActorProcessingErr> {
        tokio::time::sleep(Duration::from_millis(10)).await;
        self.1.lock().push(left);
        if left > 0 {
            send_hop(self.0.client(), left - 1).await?;
        }
        Ok(())
    }
}

async fn send_hop(client: &Client, left: u64) -> Result<(), Error> {
    client.clone().timeout(LONG).sharded::<Hop>(RELAYS[left as usize % 2])?.send("key", Hop::Left(left)).await
}

/// Waits for the key `go`, and then begins chains of messages.
#[task]
async fn last_chains(cx: &TaskCx, count: u64) -> Result<(), TaskError> {
    await_go(cx).await?;
    for _ in 0..count {
        send_hop(cx.client(), 3).await?;
    }
    Ok(())
}

#[test]
#[ignore = "slow"]
fn a_full_stop_delivers_the_messages_of_nodes_that_do_not_host_their_kind() {
    let (_turn, home, hops) = (crate::support::Turn::take(), tempfile::tempdir().unwrap(), Hops::default());
    let ports = tenure_harness::reserve_ports(5).unwrap();
    let addresses = Vec::from_iter(ports.iter().map(|port| port.address.to_string()));
    // Two voters only vote. The third and a non-voter host one kind each, and the last node only runs a task.
    let start = |index: usize| {
        let (address, hops) = (&addresses[index], hops.clone());
        let node = Node::builder("arena").data_dir(home.path().join(address)).listen(address).join(&addresses[..3]);
        let node = match index {
            0 | 1 => node,
            2 | 3 => node.sharded(RELAYS[index - 2], move |cx| (Relay(cx, hops.clone()), ())),
            _ => node.task::<last_chains>(),
        };
        node.start()
    };
    let test = async {
        let mut nodes = future::try_join_all((0..5).map(start)).await.unwrap();
        future::join_all(nodes.iter().map(Node::seated)).await;
        let front = nodes.pop().unwrap();
        let client = front.client().timeout(LONG);
        client.submit::<last_chains>(20).await.unwrap();
        until(async || client.kv().get("begun").await.unwrap().is_some()).await;

        // The first poll announces the shutdown, and the write follows that announcement.
        let mut front = Box::pin(front.shutdown(6 * LONG));
        assert!((&mut front).now_or_never().is_none());
        let front = tokio::spawn(front);
        client.kv().put("leaving", "").await.unwrap();
        let mut others = tokio::spawn(future::join_all(nodes.into_iter().map(|node| node.shutdown(6 * LONG))));
        assert!(tokio::time::timeout(Duration::from_secs(2), &mut others).await.is_err(), "the hosts have left");
        let _ = client.kv().put("go", "").await;
        front.await.unwrap();
        others.await.unwrap();
    };
    // The limit is below half the drain time, so no host may wait until that has passed.
    crate::support::runtime().block_on(async { tokio::time::timeout(2 * LONG, test).await }).expect("the test ends");
    assert_eq!([3, 2, 1, 0].map(|left| hops.lock().iter().filter(|hop| **hop == left).count()), [20; 4]);
}

#[test]
#[ignore = "slow"]
fn actors_stop_within_the_drain_time_even_if_a_task_outlasts_it() {
    let log = Log::default();
    let saved = log.saved.clone();
    with_cluster(
        |nodes| nodes.nodes(1).task::<last_round>().sharded("match", move |cx| (Match(cx, log.clone()), ())),
        async |mut cluster| {
            let (client, drain) = (cluster.client(0).timeout(LONG), Duration::from_secs(4));
            client.sharded::<Request>("match").unwrap().call("0", Request::Play).await.unwrap();
            client.submit::<last_round>(0).await.unwrap();
            until(async || client.kv().get("begun").await.unwrap().is_some()).await;
            let began = Instant::now();
            cluster.shutdown(0, drain).await;
            let (_, saved_at) = saved.lock().pop().unwrap();
            assert!(saved_at < began + drain && began.elapsed() >= drain);
        },
    );
}

const MATCHES: u64 = 18;
const RELAYS: [&str; 2] = ["even", "odd"];
