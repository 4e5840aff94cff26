//! Singletons: the order of messages and of instances, under a drain, a panic, a cut and a kill.

use std::assert_matches;
use std::sync::Arc;
use std::time::Duration;

use futures_util::{FutureExt as _, future};
use parking_lot::Mutex;
use ractor::{Actor, ActorProcessingErr, ActorRef, RpcReplyPort, call, cast};
use ractor_cluster::RactorClusterMessage;
use tenure::actor::{ActorFailure, Singleton};
use tenure::prelude::*;
use tenure_protocol::client::CallWork;
use tenure_protocol::effects::Part;
use tenure_sdk::client::ClientInternals as _;
use tenure_state::{ActorAction, ActorOperation, Operation, Query, Stalls, StuckCause};

use super::{LONG, hosts, index_of, until, with_cluster};

/// An actor that writes down each of its steps, with its fence. It also works without messages.
#[derive(Clone, Default)]
struct Scribe {
    steps: Arc<Mutex<Vec<Fence>>>,
    notes: Arc<Mutex<Vec<u32>>>,
    stops: Arc<Mutex<u32>>,
    forgotten: Arc<Mutex<Option<Forgotten>>>,
}

/// An instance, and a call that it has not answered.
type Forgotten = (ActorRef<Request>, RpcReplyPort<u64>);

#[derive(RactorClusterMessage)]
enum Request {
    Tick,
    Note(u32),
    Nap,
    Poll,
    #[rpc]
    Large(RpcReplyPort<String>),
    #[rpc]
    Fence(RpcReplyPort<u64>),
    #[rpc]
    Panic(RpcReplyPort<u64>),
    /// Keeps the port, so that the host waits for this reply after the end of the instance.
    #[rpc]
    Forget(RpcReplyPort<u64>),
}

impl Actor for Scribe {
    type Msg = Request;
    type State = Fence;
    type Arguments = Fence;

    async fn pre_start(&self, myself: ActorRef<Request>, fence: Fence) -> Result<Fence, ActorProcessingErr> {
        self.steps.lock().push(fence);
        myself.send_interval(Duration::from_millis(10), || Request::Tick);
        Ok(fence)
    }

    async fn handle(
        &self,
        myself: ActorRef<Request>,
        request: Request,
        fence: &mut Fence,
    ) -> Result<(), ActorProcessingErr> {
        self.steps.lock().push(*fence);
        match request {
            Request::Tick => {}
            Request::Poll => {
                tokio::time::sleep(Duration::from_millis(20)).await;
                myself.cast(Request::Poll)?;
            }
            Request::Large(reply) => reply.send("x".repeat(200_000))?,
            Request::Nap => {
                tokio::time::sleep(Duration::from_millis(60)).await;
                self.notes.lock().push(0);
            }
            Request::Note(number) => self.notes.lock().push(number),
            Request::Fence(reply) => reply.send(fence.0)?,
            Request::Panic(_) => panic!("on purpose"),
            Request::Forget(reply) => *self.forgotten.lock() = Some((myself, reply)),
        }
        Ok(())
    }

    async fn post_stop(&self, _: ActorRef<Request>, fence: &mut Fence) -> Result<(), ActorProcessingErr> {
        *self.stops.lock() += 1;
        // A slow stop gives an early successor the time to show.
        tokio::time::sleep(Duration::from_millis(200)).await;
        self.steps.lock().push(*fence);
        Ok(())
    }
}

#[test]
#[ignore = "slow"]
fn one_instance_runs_at_a_time_and_a_drain_loses_no_message() {
    let scribe = Scribe::default();
    let Scribe { steps, notes, .. } = scribe.clone();
    with_cluster(
        |nodes| nodes.singleton("scribe", move |fence| (scribe.clone(), fence)),
        async |mut cluster| {
            for fault in ["drain", "panic", "cut", "kill"] {
                let client = cluster.client(0).timeout(LONG);
                until(async || client.singletons("", 1).await.unwrap().iter().any(|found| found.hosts == 3)).await;
                let (host, fence) = client.inspect_singleton("scribe").await.unwrap().host.unwrap();
                let host = index_of(&host);
                let scribe = cluster.client((host + 1) % 3).timeout(LONG).singleton::<Request>("scribe").await.unwrap();
                assert_eq!(call!(scribe, Request::Fence).unwrap(), fence.0);
                match fault {
                    "drain" => {
                        (0..10_000).for_each(|number| cast!(scribe, Request::Note(number)).unwrap());
                        cluster.shutdown(host, LONG).await;
                        cluster.restart(host).await.unwrap();
                    }
                    "panic" => assert!(call!(scribe, Request::Panic).is_err()),
                    "cut" => cluster.partition([&[host], &[(host + 1) % 3, (host + 2) % 3]]),
                    _ => {
                        cluster.kill(host);
                        cluster.restart(host).await.unwrap();
                    }
                }
                assert!(call!(scribe, Request::Fence).unwrap() > fence.0, "{fault}");
                cluster.heal();
            }
        },
    );
    assert!(steps.lock().is_sorted());
    assert!(notes.lock().iter().copied().eq(0..10_000));
}

#[test]
#[ignore = "slow"]
fn the_backlog_of_a_slow_singleton_stays_in_the_log() {
    let scribe = Scribe::default();
    let notes = scribe.notes.clone();
    with_cluster(
        |nodes| nodes.nodes(1).singleton("scribe", move |fence| (scribe.clone(), fence)),
        async |cluster| {
            let (client, naps) = (cluster.client(0).timeout(LONG), || notes.lock().len());
            let scribe = client.singleton::<Request>("scribe").await.unwrap();
            (0..400).for_each(|_| cast!(scribe, Request::Nap).unwrap());
            scribe.drain_and_wait(None).await.unwrap();
            until(async || naps() >= 10).await;
            let waiting = client.inspect_singleton("scribe").await.unwrap().waiting as usize;
            assert!(waiting + naps() >= 399, "only {waiting} are in the log");
        },
    );
}

#[test]
#[ignore = "slow"]
fn an_instance_that_has_failed_takes_no_further_message() {
    let scribe = Scribe::default();
    let forgotten = scribe.forgotten.clone();
    with_cluster(
        |nodes| nodes.nodes(1).singleton("scribe", move |fence| (scribe.clone(), fence)),
        async |cluster| {
            let scribe = cluster.client(0).timeout(LONG).singleton::<Request>("scribe").await.unwrap();
            cast!(scribe, Request::Forget(tokio::sync::oneshot::channel().0.into())).unwrap();
            let first = call!(scribe, Request::Fence).unwrap();
            let (instance, _port) = forgotten.lock().take().unwrap();
            assert!(call!(instance, Request::Panic).is_err());
            instance.wait(None).await.unwrap();
            assert!(call!(scribe, Request::Fence).unwrap() > first);
        },
    );
}

#[test]
#[ignore = "slow"]
fn a_caller_learns_why_its_call_failed_and_a_polling_singleton_stops_in_order() {
    let scribe = Scribe::default();
    let stops = scribe.stops.clone();
    with_cluster(
        |nodes| nodes.nodes(1).singleton("scribe", move |fence| (scribe.clone(), fence)),
        async |mut cluster| {
            let client = cluster.client(0).timeout(LONG);
            let large = client.call_singleton("scribe", Request::Large).await;
            assert_matches!(
                &large, Err(Error::Actor(ActorFailure::Unanswered(why))) if why.ends_with("has handled the call")
            );
            assert!(large.unwrap_err().maybe_applied());
            let panic = ActorFailure::Unanswered("the actor has failed: it panicked: on purpose".into());
            assert_eq!(client.call_singleton("scribe", Request::Panic).await, Err(Error::Actor(panic)));

            let scribe = client.singleton::<Request>("scribe").await.unwrap();
            cast!(scribe, Request::Poll).unwrap();
            call!(scribe, Request::Fence).unwrap();
            cluster.shutdown(0, LONG).await;
            assert_eq!(*stops.lock(), 1);
        },
    );
}

#[test]
#[ignore = "slow"]
fn the_cluster_learns_why_a_singleton_does_not_start() {
    with_cluster(
        |nodes| nodes.nodes(1).singleton::<Scribe>("scribe", |_| panic!("no device")),
        async |cluster| {
            let client = cluster.client(0).timeout(LONG);
            let why = StuckCause::NotStarted("its closure panicked: no device".into());
            let stalls = async || Stalls::try_from(client.read(Query::Stalls { prefix: "".into() }).await.unwrap());
            until(async || stalls().await.unwrap().actors.iter().any(|stuck| stuck.cause == why)).await;
        },
    );
}

#[test]
#[ignore = "slow"]
fn a_singleton_works_while_the_note_of_its_start_is_pending() {
    with_cluster(
        |nodes| nodes.nodes(1),
        async |cluster| {
            let client = cluster.client(0).timeout(LONG);
            let scribe = tenure_sdk::actors::singleton::hosted("scribe".into(), |cx| (Scribe::default(), cx.fence()));
            let _hosts = hosts::host(&client, scribe, |work| {
                let CallWork::Write(Operation::Actors(ActorOperation { action, .. })) = work else { return None };
                matches!(action, ActorAction::NoteStart { .. }).then(|| future::pending().boxed())
            });
            client.call_singleton("scribe", Request::Fence).await.unwrap();
        },
    );
}

#[test]
fn a_singleton_has_a_client_and_refuses_another_version() {
    const SCRIBE: Singleton = Singleton::new("scribe").version(2);
    let contexts = Arc::new(Mutex::new(Vec::new()));
    let seen = contexts.clone();
    let make = move |cx: tenure::actor::ActorCx| {
        seen.lock().push(cx.clone());
        (Scribe::default(), cx.fence())
    };
    with_cluster(
        |builder| builder.singleton_with(SCRIBE, make),
        async |cluster| {
            let client = cluster.client(0).timeout(LONG);
            let scribe = client.singleton_with::<Request>(SCRIBE).await.unwrap();
            let fence = Fence(call!(scribe, Request::Fence).unwrap());
            let cx = contexts.lock().pop().unwrap();
            assert_eq!((cx.key(), cx.fence()), ("scribe", fence));
            assert_eq!(cx.client().kv().get("absent").await, Ok(None));
            let old = client.call_singleton("scribe", Request::Fence).await.unwrap_err();
            assert!(old.to_string().contains("version 0, but the actor has version 2"), "{old}");
        },
    );
}

#[test]
#[ignore = "slow"]
fn singletons_spread_over_the_nodes() {
    let names = ["a", "b", "c", "d", "e", "f"];
    let offer = |builder: tenure::testing::Builder, name| builder.singleton(name, |fence| (Scribe::default(), fence));
    with_cluster(
        |builder| names.into_iter().fold(builder, offer),
        async |mut cluster| {
            // The node that returns begins without any.
            cluster.shutdown(1, LONG).await;
            cluster.restart(1).await.unwrap();
            let client = cluster.client(0).timeout(LONG);
            until(async || {
                let mut counts = [0; 3];
                for name in names {
                    let host = client.inspect_singleton(name).await.unwrap().host;
                    host.into_iter().for_each(|(node, _)| counts[index_of(&node)] += 1);
                }
                counts == [2; 3]
            })
            .await;
        },
    );
}

/// An actor whose `post_stop` outlasts the session of its host, if no session is renewed.
struct Journal(Arc<Mutex<bool>>);

impl Actor for Journal {
    type Msg = Request;
    type State = Session;
    type Arguments = Client;

    async fn pre_start(&self, _: ActorRef<Request>, client: Client) -> Result<Session, ActorProcessingErr> {
        Ok(client.session(Profile::LAN.application_session() * 3 / 2).await?)
    }

    async fn post_stop(&self, _: ActorRef<Request>, session: &mut Session) -> Result<(), ActorProcessingErr> {
        session.lost().await;
        *self.0.lock() = true;
        Ok(())
    }
}

#[test]
#[ignore = "slow"]
fn post_stop_gets_its_drain_time_when_the_other_voters_have_none() {
    assert!(is_flushed_when_all_stop(3));
}

#[test]
#[ignore = "slow"]
fn post_stop_gets_its_drain_time_on_a_non_voter_when_the_voters_have_none() {
    assert!(is_flushed_when_all_stop(4));
}

/// Returns true if `post_stop` finishes. The first three nodes are the voters. The last node runs the singleton, and
/// only that node has a drain time, so the quorum ends first.
fn is_flushed_when_all_stop(nodes: usize) -> bool {
    let host = nodes - 1;
    let (_turn, home) = (crate::support::Turn::take(), tempfile::tempdir().unwrap());
    let ports = tenure_harness::reserve_ports(4).unwrap();
    let addresses = Vec::from_iter(ports.iter().map(|port| port.address.to_string()));
    let is_flushed = Arc::new(Mutex::new(false));
    let start = |index: usize| {
        let (is_flushed, address) = (is_flushed.clone(), &addresses[index]);
        let mut node =
            Node::builder("journal").data_dir(home.path().join(address)).listen(address).join(&addresses[..3]);
        if index == host {
            node = node.singleton_with("journal", move |cx| (Journal(is_flushed.clone()), cx.client().clone()));
        }
        node.start()
    };
    crate::support::runtime().block_on(async {
        let nodes = future::try_join_all((0..nodes).map(start)).await.unwrap();
        future::join_all(nodes.iter().map(Node::seated)).await;
        // The default handler drops the call, which shows that the instance runs.
        let dropped = nodes[0].client().timeout(LONG).call_singleton("journal", Request::Fence).await;
        assert_matches!(dropped, Err(Error::Actor(_)));
        let voters = |node: &Node| node.members().snapshot().iter().filter(|it| it.part == Part::Voter).count();
        until(async || nodes.iter().all(|node| voters(node) == 3)).await;
        let drain = |index| if index == host { LONG } else { Duration::ZERO };
        future::join_all(nodes.into_iter().enumerate().map(|(index, node)| node.shutdown(drain(index)))).await;
    });
    *is_flushed.lock()
}

/// An actor that stops itself at a tick, and whose `post_stop` never returns.
struct Hanging;

impl Actor for Hanging {
    type Msg = Request;
    type State = Fence;
    type Arguments = Fence;

    async fn pre_start(&self, _: ActorRef<Request>, fence: Fence) -> Result<Fence, ActorProcessingErr> {
        Ok(fence)
    }

    async fn handle(
        &self,
        myself: ActorRef<Request>,
        request: Request,
        fence: &mut Fence,
    ) -> Result<(), ActorProcessingErr> {
        match request {
            Request::Fence(reply) => reply.send(fence.0)?,
            _ => myself.stop(None),
        }
        Ok(())
    }

    async fn post_stop(&self, _: ActorRef<Request>, _: &mut Fence) -> Result<(), ActorProcessingErr> {
        future::pending().await
    }
}

#[test]
#[ignore = "slow"]
fn an_instance_whose_post_stop_hangs_is_killed_and_replaced() {
    with_cluster(
        |nodes| nodes.nodes(1).singleton("hanging", |fence| (Hanging, fence)),
        async |cluster| {
            let client = cluster.client(0).timeout(LONG);
            let first = client.call_singleton("hanging", Request::Fence).await.unwrap();
            let hanging = client.singleton::<Request>("hanging").await.unwrap();
            cast!(hanging, Request::Tick).unwrap();
            until(async || client.call_singleton("hanging", Request::Fence).await.is_ok_and(|fence| fence > first))
                .await;
        },
    );
}
