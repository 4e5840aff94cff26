//! Singletons that hang in their start or in a handler.

use futures_util::future;
use ractor::{Actor, ActorProcessingErr, ActorRef, RpcReplyPort, cast};
use ractor_cluster::RactorClusterMessage;
use tenure::actor::Singleton;
use tenure_sdk::actors::host::ActorHosts;
use tenure_sdk::client::ClientInternals as _;
use tenure_state::{Query, Stalls};

use super::{LONG, until, with_cluster};

#[derive(Clone, Copy)]
struct Sleeper {
    hangs_in_start: bool,
}

#[derive(RactorClusterMessage)]
enum Request {
    Hang,
    #[rpc]
    Ping(RpcReplyPort<bool>),
}

impl Actor for Sleeper {
    type Msg = Request;
    type State = ();
    type Arguments = ();

    async fn pre_start(&self, _: ActorRef<Request>, (): ()) -> Result<(), ActorProcessingErr> {
        if self.hangs_in_start {
            future::pending::<()>().await;
        }
        Ok(())
    }

    async fn handle(&self, _: ActorRef<Request>, request: Request, (): &mut ()) -> Result<(), ActorProcessingErr> {
        match request {
            Request::Hang => future::pending::<()>().await,
            Request::Ping(reply) => reply.send(true)?,
        }
        Ok(())
    }
}

#[test]
#[ignore = "slow"]
fn a_singleton_that_hangs_is_reported_and_makes_way_for_a_newer_version() {
    with_cluster(
        |nodes| nodes.nodes(1),
        async |cluster| {
            let client = cluster.client(0).timeout(LONG);
            let host = |singleton: Singleton, hangs_in_start: bool| {
                let hosted =
                    tenure_sdk::actors::singleton::hosted(singleton, move |_| (Sleeper { hangs_in_start }, ()));
                ActorHosts::start(&client, "n1", [hosted])
            };
            let problems = async || {
                Stalls::try_from(client.read(Query::Stalls { prefix: "".into() }).await.unwrap()).unwrap().actors.len()
            };
            let _old = [host(Singleton::new("start"), true), host(Singleton::new("handler"), false)];
            let handler = client.singleton::<Request>("handler").await.unwrap();
            cast!(handler, Request::Hang).unwrap();
            until(async || problems().await == 2).await;

            let newer = [Singleton::new("start").version(2), Singleton::new("handler").version(2)];
            let _new = newer.clone().map(|singleton| host(singleton, false));
            for singleton in newer {
                until(async || client.call_singleton_with(singleton.clone(), Request::Ping).await.is_ok()).await;
            }
            until(async || problems().await == 0).await;
        },
    );
}
