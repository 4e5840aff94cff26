//! The actors that the benchmark calls, and the process that hosts them.

use std::error::Error;
use std::time::Duration;

use ractor::{Actor, ActorProcessingErr, ActorRef, RpcReplyPort};
use ractor_cluster::NodeServer;
use tenure::actor::Sharded;
use tenure::prelude::*;

pub const ECHOES: Sharded = Sharded::new("echo").fast_release();

/// The process group in which plain ractor_cluster finds its actors.
pub const GROUP: &str = "echoes";

pub const CALLERS: usize = 64;

/// The same actor serves as a sharded one and as one of plain ractor_cluster.
pub struct Echo;

#[derive(ractor_cluster::RactorClusterMessage)]
pub enum Message {
    #[rpc]
    Echo(Vec<u8>, RpcReplyPort<Vec<u8>>),
    /// Takes ten milliseconds.
    Slow(Vec<u8>),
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
pub async fn host(index: usize, addresses: &[String]) -> Result<(), Box<dyn Error>> {
    let node = node(index, addresses).sharded(ECHOES, |_| (Echo, ())).actor(DurableEcho).start().await?;
    Err(node.fatal().await.into())
}

/// Runs a server of plain ractor_cluster with one actor for each caller, until the process is killed.
pub async fn plain_host(port: u16) -> Result<(), Box<dyn Error>> {
    for _ in 0..CALLERS {
        ractor::pg::join(GROUP.into(), vec![Actor::spawn(None, Echo, ()).await?.0.get_cell()]);
    }
    Ok(Actor::spawn(None, plain_server("host", port), ()).await?.1.await?)
}

pub fn plain_server(name: &str, port: u16) -> NodeServer {
    NodeServer::new(port, "cookie".into(), name.into(), "localhost".into(), None, None)
        .with_listen_addr([127, 0, 0, 1].into())
}
