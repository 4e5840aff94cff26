//! The use of ractor_cluster: one session per link, and one gateway actor per node that all peers write to.
//!
//! We start each [`NodeSession`] ourselves, with a registrar of its own, and do not run a `NodeServer`, for three
//! reasons. Its listener cannot be turned off and would accept connections without a hello. It chooses between sessions
//! by name, so a half-open session can block its successor. And its single mailbox delays handshakes. The hello has
//! already decided which link stays.
//!
//! # Invariants
//!
//! * The gateway's message is the only one that peers can send. It has no name and is raw bytes, so nothing is decoded
//!   in a place where an error would cause a panic.
//! * A peer's gateway is found by its group, which the hello named, and by the number of *our* session to it. So a
//!   proxy never outlives its link, and two nodes in one process never confuse their gateways.
//! * We only send messages to a proxy. Stopping it would end its session.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use protocol::{Incarnation, NodeId};
use ractor::message::{BoxedDowncastErr, SerializedMessage};
use ractor::{Actor, ActorCell, ActorId, ActorProcessingErr, ActorRef, SpawnErr, SupervisionEvent, pg};
use ractor_cluster::node::{NodeConnectionMode, SessionCheckReply};
use ractor_cluster::{NetworkStream, NodeServerMessage, NodeSession, NodeSessionMessage};

use super::compat;
use super::stream::{Ending, Guard};
use crate::fatal::Fatal;
use crate::links::link::{Link, Wire};
use crate::links::table::Table;

/// One encoded envelope for a gateway.
pub(super) struct Frame(Vec<u8>);

/// The actor that all peers of this node write to.
pub(super) struct LinkGateway {
    table: Arc<Table>,
}

/// Takes the place of a `NodeServer` for one session: answers its questions and notices its end.
struct Registrar {
    fatal: Fatal,
    link: Arc<Link>,
    guard: Arc<Guard>,
    peers_gateway: String,
}

/// The connection of a link: the proxy of the peer's gateway, as soon as the session has created it.
pub(super) struct GatewayWire {
    generation: u64,
    peers_gateway: String,
    proxy: OnceLock<ActorCell>,
    /// Found out with the first message. A session knows all groups of its peer before it carries any.
    takes_bundles: OnceLock<bool>,
    guard: Arc<Guard>,
}

/// A running session.
pub(super) struct Session {
    session: ActorRef<NodeSessionMessage>,
    registrar: ActorRef<NodeServerMessage>,
}

/// The arguments for opening a session.
pub(super) struct Opening<'a> {
    pub link: &'a Arc<Link>,
    pub guard: &'a Arc<Guard>,
    pub fatal: Fatal,
    pub our_gateway: String,
    pub peers_gateway: String,
    pub cookie: &'a str,
    pub is_dialled_by_us: bool,
}

impl LinkGateway {
    /// Starts the gateway, which ends with its supervisor. Peers find it in the group `name`. The actor itself has no
    /// name, because ractor_cluster would send it to every peer.
    pub(super) async fn spawn(table: Arc<Table>, name: String, supervisor: ActorCell) -> Result<(), SpawnErr> {
        let (gateway, _) = Actor::spawn_linked(None, Self { table }, (), supervisor).await?;
        compat::announce_bundles(&name, gateway.get_cell());
        pg::join(name, vec![gateway.get_cell()]);
        Ok(())
    }
}

impl Session {
    pub(super) async fn open(opening: Opening<'_>, stream: NetworkStream) -> Result<Self, SpawnErr> {
        let Opening { link, guard, fatal, our_gateway, peers_gateway, cookie, is_dialled_by_us } = opening;
        let registrar = Registrar { fatal, link: link.clone(), guard: guard.clone(), peers_gateway };
        let (registrar, _) = Actor::spawn(None, registrar, ()).await?;
        let session = node_session(link.peer.generation, !is_dialled_by_us, cookie, &registrar, our_gateway);
        match Actor::spawn_linked(None, session, stream, registrar.get_cell()).await {
            Ok((session, _)) => Ok(Self { session, registrar }),
            Err(error) => {
                registrar.stop(None);
                Err(error)
            }
        }
    }

    /// Ends the session and waits until its tasks have released the socket.
    pub(super) async fn stop(self) {
        if self.session.stop_and_wait(None, Some(STOP_DEADLINE)).await.is_err() {
            self.session.kill();
        }
        self.registrar.stop(None);
    }
}

impl GatewayWire {
    pub(super) fn new(generation: u64, peers_gateway: String, guard: Arc<Guard>) -> Self {
        Self { generation, peers_gateway, proxy: OnceLock::new(), takes_bundles: OnceLock::new(), guard }
    }

    fn is_ours(&self, cell: &ActorCell) -> bool {
        matches!(cell.get_id(), ActorId::Remote { node_id, .. } if node_id == self.generation)
    }
}

impl Wire for GatewayWire {
    fn is_ready(&self) -> bool {
        if self.proxy.get().is_none()
            && let Some(proxy) = pg::get_members(&self.peers_gateway).into_iter().find(|cell| self.is_ours(cell))
        {
            let _ = self.proxy.set(proxy);
        }
        self.proxy.get().is_some()
    }

    fn takes_bundles(&self) -> bool {
        let Some(proxy) = self.proxy.get() else { return false };
        *self.takes_bundles.get_or_init(|| compat::takes_bundles(&self.peers_gateway, proxy))
    }

    fn put(&self, frame: Vec<u8>) {
        if let Some(proxy) = self.proxy.get() {
            let cast = SerializedMessage::Cast { variant: String::new(), args: frame, metadata: None };
            // If the proxy has ended, so has the session, and the registrar knows.
            let _ = proxy.send_serialized(cast);
        }
    }

    fn cut(&self) {
        self.guard.end(Ending::Cut);
    }

    fn silent_for(&self) -> Duration {
        self.guard.silent_for()
    }
}

impl ractor::Message for Frame {
    fn serializable() -> bool {
        true
    }

    fn serialize(self) -> Result<SerializedMessage, BoxedDowncastErr> {
        Ok(SerializedMessage::Cast { variant: String::new(), args: self.0, metadata: None })
    }

    fn deserialize(message: SerializedMessage) -> Result<Self, BoxedDowncastErr> {
        match message {
            SerializedMessage::Cast { args, .. } => Ok(Self(args)),
            _ => Err(BoxedDowncastErr),
        }
    }
}

impl Actor for LinkGateway {
    type Msg = Frame;
    type State = ();
    type Arguments = ();

    async fn pre_start(&self, _: ActorRef<Frame>, (): ()) -> Result<(), ActorProcessingErr> {
        Ok(())
    }

    async fn handle(&self, _: ActorRef<Frame>, frame: Frame, (): &mut ()) -> Result<(), ActorProcessingErr> {
        self.table.receive(&frame.0);
        Ok(())
    }
}

impl Actor for Registrar {
    type Msg = NodeServerMessage;
    type State = ();
    type Arguments = ();

    async fn pre_start(&self, _: ActorRef<Self::Msg>, (): ()) -> Result<(), ActorProcessingErr> {
        Ok(())
    }

    async fn handle(&self, _: ActorRef<Self::Msg>, message: Self::Msg, (): &mut ()) -> Result<(), ActorProcessingErr> {
        match message {
            NodeServerMessage::CheckSession { reply, .. } => {
                let _ = reply.send(SessionCheckReply::NoOtherConnection);
            }
            // The session must be with the process that sent the hello.
            NodeServerMessage::UpdateSession { name, .. } if name.name != self.peers_gateway => {
                self.guard.end(Ending::Session);
            }
            NodeServerMessage::ConnectionReady(_) => {
                self.fatal.catch("the start of a link", || self.link.raise());
            }
            NodeServerMessage::GetSessions(reply) => {
                let _ = reply.send(std::collections::HashMap::new());
            }
            _ => {}
        }
        Ok(())
    }

    async fn handle_supervisor_evt(
        &self,
        _: ActorRef<Self::Msg>,
        event: SupervisionEvent,
        (): &mut (),
    ) -> Result<(), ActorProcessingErr> {
        if matches!(event, SupervisionEvent::ActorTerminated(..) | SupervisionEvent::ActorFailed(..)) {
            self.guard.end(Ending::Session);
        }
        Ok(())
    }
}

/// Returns the name of a gateway. It is the name of the group in which the gateway is the only member, and the node's
/// name in sessions.
pub(super) fn gateway_name(node: NodeId, incarnation: Incarnation, random: u64) -> String {
    format!("tenure.gateway/{node}.{incarnation}.{random:016x}")
}

/// Creates a session with our own number. ractor_cluster does not export the type of a node name, so one is taken from
/// a message that contains it.
fn node_session(
    generation: u64,
    is_server: bool,
    cookie: &str,
    registrar: &ActorRef<NodeServerMessage>,
    own_name: String,
) -> NodeSession {
    let carrier = NodeServerMessage::UpdateSession { actor_id: registrar.get_id(), name: Default::default() };
    let NodeServerMessage::UpdateSession { mut name, .. } = carrier else { unreachable!("it was just made") };
    name.connection_string = own_name.clone();
    name.name = own_name;
    let mode = NodeConnectionMode::Isolated;
    NodeSession::new(generation, is_server, cookie.into(), registrar.clone(), name, mode)
        .with_max_inbound_frame_size(MAX_FRAME)
}

/// The longest frame of ractor_cluster that is accepted, in bytes. An envelope with its header is far shorter.
const MAX_FRAME: u64 = 1024 * 1024;

/// Time after which a session that does not stop is killed.
const STOP_DEADLINE: Duration = Duration::from_secs(2);
