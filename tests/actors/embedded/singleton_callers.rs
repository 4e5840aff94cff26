//! A singleton and the callers that stop waiting for it.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use ractor::{Actor, ActorProcessingErr, ActorRef, RpcReplyPort, call, call_t, cast};
use tenure::prelude::*;
use tenure::testing::TestCluster;
use tokio::sync::Notify;

use super::{LONG, index_of, until, with_cluster};

/// An actor that keeps reply ports where the test can see them.
#[derive(Clone, Default)]
struct Lobby {
    ports: Arc<Mutex<Vec<RpcReplyPort<u64>>>>,
    gate: Arc<Notify>,
}

#[derive(tenure::actor::Message)]
enum Request {
    #[rpc]
    Wait(RpcReplyPort<u64>),
    /// Keeps the port in the actor's state, so that it is dropped with the actor. Then opens the gate.
    #[rpc]
    Queue(RpcReplyPort<u64>),
    /// Replies with the number of calls of this variant so far.
    #[rpc]
    Count(RpcReplyPort<u64>),
    /// Keeps the actor busy until the test opens the gate.
    Block,
}

#[derive(Default)]
struct State {
    counted: u64,
    queue: Vec<RpcReplyPort<u64>>,
}

impl Actor for Lobby {
    type Msg = Request;
    type State = State;
    type Arguments = ();

    async fn pre_start(&self, _: ActorRef<Request>, (): ()) -> Result<State, ActorProcessingErr> {
        Ok(State::default())
    }

    async fn handle(
        &self,
        _: ActorRef<Request>,
        request: Request,
        state: &mut State,
    ) -> Result<(), ActorProcessingErr> {
        match request {
            Request::Wait(reply) => self.ports.lock().push(reply),
            Request::Queue(reply) => {
                state.queue.push(reply);
                self.gate.notify_one();
            }
            Request::Count(reply) => {
                state.counted += 1;
                let _ = reply.send(state.counted);
            }
            Request::Block => self.gate.notified().await,
        }
        Ok(())
    }
}

/// The same with ractor's derive macro, whose ports close only at their timeouts.
struct PlainLobby(Lobby);

#[derive(ractor_cluster::RactorClusterMessage)]
enum PlainRequest {
    #[rpc]
    Wait(RpcReplyPort<u64>),
}

impl Actor for PlainLobby {
    type Msg = PlainRequest;
    type State = ();
    type Arguments = ();

    async fn pre_start(&self, _: ActorRef<PlainRequest>, (): ()) -> Result<(), ActorProcessingErr> {
        Ok(())
    }

    async fn handle(
        &self,
        _: ActorRef<PlainRequest>,
        request: PlainRequest,
        (): &mut (),
    ) -> Result<(), ActorProcessingErr> {
        let PlainRequest::Wait(reply) = request;
        self.0.ports.lock().push(reply);
        Ok(())
    }
}

impl Lobby {
    /// Waits until the actor has kept a port, and takes it.
    async fn next_port(&self) -> RpcReplyPort<u64> {
        until(async || !self.ports.lock().is_empty()).await;
        self.ports.lock().remove(0)
    }
}

fn with_lobby(nodes: usize, test: impl AsyncFnOnce(TestCluster, Lobby)) {
    let lobby = Lobby::default();
    let (first, second) = (lobby.clone(), lobby.clone());
    with_cluster(
        |builder| {
            let builder = builder.nodes(nodes).singleton("lobby", move |_| (first.clone(), ()));
            if nodes == 1 { builder.singleton("plain", move |_| (PlainLobby(second.clone()), ())) } else { builder }
        },
        async |cluster| {
            assert_eq!(cluster.client(0).timeout(LONG).call_singleton("lobby", Request::Count).await, Ok(1));
            test(cluster, lobby).await;
        },
    );
}

#[test]
#[ignore = "slow"]
fn a_port_closes_at_the_timeout_of_its_call() {
    with_lobby(1, async |cluster, lobby| {
        // On a slow machine, a call may time out before the singleton has got it.
        while lobby.ports.lock().is_empty() {
            let call = cluster.client(0).timeout(BRIEF).call_singleton("plain", PlainRequest::Wait).await;
            assert!(!matches!(call, Ok(_) | Err(Error::Actor(_))), "{call:?}");
        }
        let port = lobby.next_port().await;
        until(async || port.is_closed()).await;
    });
}

#[test]
#[ignore = "slow"]
fn a_port_closes_when_its_call_is_dropped() {
    with_lobby(1, async |cluster, lobby| {
        let client = cluster.client(0).timeout(10 * LONG);
        let reference = client.singleton::<Request>("lobby").await.unwrap();
        let direct = tokio::spawn(async move { client.call_singleton("lobby", Request::Wait).await.is_ok() });
        let of_direct = lobby.next_port().await;
        let by_reference = tokio::spawn(async move { call!(reference, Request::Wait).is_ok() });
        let of_reference = lobby.next_port().await;

        direct.abort();
        until(async || of_direct.is_closed()).await;
        assert!(!of_reference.is_closed());
        by_reference.abort();
        until(async || of_reference.is_closed()).await;
    });
}

#[test]
#[ignore = "slow"]
fn a_call_that_has_timed_out_or_was_dropped_leaves_the_log() {
    with_lobby(1, async |cluster, lobby| {
        let client = cluster.client(0).timeout(10 * LONG);
        let waiting = async || client.inspect_singleton("lobby").await.unwrap().waiting;
        let reference = client.singleton::<Request>("lobby").await.unwrap();
        cast!(reference, Request::Block).unwrap();
        reference.drain_and_wait(None).await.unwrap();
        until(async || waiting().await == 0).await;

        assert!(client.clone().timeout(BRIEF).call_singleton("lobby", Request::Count).await.is_err());
        until(async || waiting().await == 0).await;
        tokio::select! {
            reply = client.call_singleton("lobby", Request::Count) => panic!("{reply:?}"),
            () = until(async || waiting().await == 1) => {}
        }
        until(async || waiting().await == 0).await;

        lobby.gate.notify_one();
        assert_eq!(client.call_singleton("lobby", Request::Count).await, Ok(2));
    });
}

#[test]
#[ignore = "slow"]
fn a_call_that_times_out_behind_a_slow_message_of_its_batch_is_not_handled() {
    with_lobby(1, async |cluster, lobby| {
        let client = cluster.client(0).timeout(LONG);
        let reference = client.singleton::<Request>("lobby").await.unwrap();
        // The host's batches grow while the actor is fast. The first port shows when the later call has timed out.
        let counts = futures_util::future::join_all((0..20).map(|_| async { call!(reference, Request::Count) })).await;
        assert!(counts.iter().all(Result::is_ok));
        let (sender, _receiver) = tokio::sync::oneshot::channel();
        cast!(reference, Request::Wait((sender, 3 * BRIEF).into())).unwrap();
        cast!(reference, Request::Block).unwrap();
        assert!(call_t!(reference, Request::Count, 1_000).is_err());
        until(async || lobby.ports.lock().iter().all(RpcReplyPort::is_closed)).await;

        lobby.gate.notify_one();
        assert_eq!(call!(reference, Request::Count).unwrap(), 22);
    });
}

#[test]
#[ignore = "slow"]
fn a_caller_learns_that_the_singleton_has_moved() {
    with_lobby(3, async |mut cluster, lobby| {
        let (host, _) = cluster.client(0).timeout(LONG).inspect_singleton("lobby").await.unwrap().host.unwrap();
        let client = cluster.client((index_of(&host) + 1) % 3).timeout(LONG);
        let shut_down = async {
            lobby.gate.notified().await;
            cluster.shutdown(index_of(&host), LONG).await;
        };
        let (call, ()) = tokio::join!(client.call_singleton("lobby", Request::Queue), shut_down);
        assert_eq!(call, Err(Error::ActorMoved));
        assert_eq!(client.call_singleton("lobby", Request::Count).await, Ok(1));
    });
}

const BRIEF: Duration = Duration::from_secs(1);
