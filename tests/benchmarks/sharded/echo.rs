//! The actors that the benchmark calls, and the process that hosts them.

use std::error::Error;
use std::time::Duration;

use ractor::{Actor, ActorProcessingErr, ActorRef, RpcReplyPort};
use ractor_cluster::NodeServer;
use tenure::actor::{ActorCx, Sharded};
use tenure::prelude::*;

pub const ECHOES: Sharded = Sharded::new("echo").fast_release();

/// The process group in which plain ractor_cluster finds its actors.
pub const GROUP: &str = "echoes";

pub const CALLERS: usize = 64;

/// The same actor serves as a sharded one and as one of plain ractor_cluster, which has no context.
pub struct Echo(Option<ActorCx>);

#[derive(ractor_cluster::RactorClusterMessage)]
pub enum Message {
    #[rpc]
    Echo(Vec<u8>, RpcReplyPort<Vec<u8>>),
    /// Takes ten milliseconds.
    Slow(Vec<u8>),
    /// Publishes so many events.
    #[rpc]
    Publish(u32, RpcReplyPort<bool>),
}

impl Actor for Echo {
    type Msg = Message;
    type State = ();
    type Arguments = ();

    async fn pre_start(&self, _: ActorRef<Message>, _: ()) -> Result<(), ActorProcessingErr> {
        Ok(())
    }

    async fn handle(&self, _: ActorRef<Message>, message: Message, _: &mut ()) -> Result<(), ActorProcessingErr> {
        match message {
            Message::Echo(bytes, reply) => drop(reply.send(bytes)),
            Message::Slow(_) => tokio::time::sleep(Duration::from_millis(10)).await,
            Message::Publish(count, reply) => {
                super::audience::publish(self.0.as_ref().ok_or("the actor is not sharded")?, count)?;
                let _ = reply.send(true);
            }
        }
        Ok(())
    }
}

pub struct DurableEcho;

#[tenure::actor]
impl DurableEcho {
    const KIND: &str = "durable-echo";
    type State = u64;

    pub fn echo(&self, calls: &mut u64, text: String) -> String {
        *calls += 1;
        text
    }
}

/// Returns a node of the benchmark's cluster.
pub fn node(index: usize, addresses: &[String]) -> tenure::Builder {
    let name = format!("n{index}");
    Node::builder("speed").label("name", &name).data_dir(&name).listen(&addresses[index]).join(addresses)
}

/// Runs a node that hosts sharded and durable actors, until the process is killed.
pub async fn host(index: usize, addresses: &[String], subscribers: bool) -> Result<(), Box<dyn Error>> {
    let node = node(index, addresses).sharded(ECHOES, |cx| (Echo(Some(cx)), ())).actor(DurableEcho).start().await?;
    if subscribers {
        super::balanced(&node).await?;
        super::audience::subscribe(&node.client(), index).await?;
    }
    Err(node.fatal().await.into())
}

/// Runs a server of plain ractor_cluster with one actor for each caller, until the process is killed.
pub async fn plain_host(port: u16) -> Result<(), Box<dyn Error>> {
    for _ in 0..CALLERS {
        ractor::pg::join(GROUP.into(), vec![Actor::spawn(None, Echo(None), ()).await?.0.get_cell()]);
    }
    Ok(Actor::spawn(None, plain_server("host", port), ()).await?.1.await?)
}

pub fn plain_server(name: &str, port: u16) -> NodeServer {
    NodeServer::new(port, "cookie".into(), name.into(), "localhost".into(), None, None)
        .with_listen_addr([127, 0, 0, 1].into())
}
