//! The gateway: the one actor of a process to which its peers send frames, and our view of a peer's gateway. It is
//! unrelated to the ZooKeeper gateway.
//!
//! ractor_cluster represents a remote actor by a local *mirror*. To send a frame to a peer, we send a message to the
//! mirror of that peer's gateway.
//!
//! The link's session of ractor_cluster announces the gateway as the only member of a few process groups. One group has
//! the name that the hello gave. Each further group says that the gateway can read a certain kind of message, because
//! the hello has no field for that.
//!
//! # Invariants
//!
//! * The gateway's message is raw bytes, so nothing is decoded in a place where an error would cause a panic.
//! * The groups exist only on the wire. Neither a gateway nor its mirror has a name or joins a group of ractor, so a
//!   `NodeServer` of the application finds no group of ours to export.
//! * We only send messages to a mirror. Stopping it would end its session.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use protocol::{Incarnation, NodeId};
use ractor::message::{BoxedDowncastErr, SerializedMessage};
use ractor::{Actor, ActorCell, ActorProcessingErr, ActorRef, SpawnErr};

use super::stream::{StreamEnd, StreamGuard};
use crate::links::link::Wire;
use crate::links::table::LinkTable;

/// One encoded envelope for a gateway.
pub(super) struct GatewayFrame(Vec<u8>);

/// The actor that all peers of this process write to.
pub(super) struct LinkGateway {
    table: Arc<LinkTable>,
}

/// The gateway at the other end of one link.
pub(super) struct PeerGateway {
    pub(super) name: String,
    /// The local actor that stands for the gateway, as soon as the session has created it.
    pub(super) mirror: OnceLock<ActorCell>,
    takes_bundles: AtomicBool,
    takes_application: AtomicBool,
}

/// The connection of a link.
pub(super) struct GatewayWire {
    pub(super) peer: Arc<PeerGateway>,
    pub(super) guard: Arc<StreamGuard>,
}

impl LinkGateway {
    /// Starts the gateway, which ends with its supervisor.
    pub(super) async fn spawn(table: Arc<LinkTable>, supervisor: ActorCell) -> Result<ActorCell, SpawnErr> {
        Ok(Actor::spawn_linked(None, Self { table }, (), supervisor).await?.0.get_cell())
    }
}

impl PeerGateway {
    pub(super) fn new(name: String) -> Self {
        Self { name, mirror: OnceLock::new(), takes_bundles: false.into(), takes_application: false.into() }
    }

    /// Notes a group that the peer has announced.
    pub(super) fn note_group(&self, group: &[u8]) {
        match group.strip_prefix(self.name.as_bytes()).map(str::from_utf8) {
            Some(Ok(BUNDLES)) => self.takes_bundles.store(true, Ordering::Relaxed),
            Some(Ok(APPLICATION)) => self.takes_application.store(true, Ordering::Relaxed),
            _ => {}
        }
    }

    pub(super) fn takes_bundles(&self) -> bool {
        self.takes_bundles.load(Ordering::Relaxed)
    }

    pub(super) fn takes_application(&self) -> bool {
        self.takes_application.load(Ordering::Relaxed)
    }
}

impl Wire for GatewayWire {
    fn is_ready(&self) -> bool {
        self.peer.mirror.get().is_some()
    }

    fn takes_bundles(&self) -> bool {
        self.peer.takes_bundles()
    }

    fn takes_application(&self) -> bool {
        self.peer.takes_application()
    }

    fn put(&self, frame: Vec<u8>) {
        if let Some(mirror) = self.peer.mirror.get() {
            let cast = SerializedMessage::Cast { variant: String::new(), args: frame, metadata: None };
            // If the mirror has ended, so has the session, and its registrar (`session.rs`) closes the link.
            let _ = mirror.send_serialized(cast);
        }
    }

    fn cut(&self) {
        self.guard.end(StreamEnd::Cut);
    }

    fn silent_for(&self) -> Duration {
        self.guard.silent_for()
    }

    fn first_unacknowledged(&self) -> Option<u64> {
        self.guard.first_unacknowledged()
    }
}

impl ractor::Message for GatewayFrame {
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

#[cfg_attr(feature = "async-trait", ractor::async_trait)]
impl Actor for LinkGateway {
    type Msg = GatewayFrame;
    type State = ();
    type Arguments = ();

    async fn pre_start(&self, _: ActorRef<GatewayFrame>, _: ()) -> Result<(), ActorProcessingErr> {
        Ok(())
    }

    async fn handle(
        &self,
        _: ActorRef<GatewayFrame>,
        frame: GatewayFrame,
        _: &mut (),
    ) -> Result<(), ActorProcessingErr> {
        self.table.receive(&frame.0);
        Ok(())
    }
}

/// Returns the name of a gateway. It is also the name of the node in its sessions.
pub(super) fn gateway_name(node: NodeId, incarnation: Incarnation, random: u64) -> String {
    format!("tenure.gateway/{node}.{incarnation}.{random:016x}")
}

/// Returns the groups of our gateway. The group with the plain name comes last, because its announcement brings the
/// link up. By then the peer knows which kinds of message the gateway reads.
pub(super) fn groups(name: &str) -> [String; 3] {
    [BUNDLES, APPLICATION, ""].map(|ability| format!("{name}{ability}"))
}

/// The suffix of the group of a gateway that reads bundles, which are several messages in one envelope.
const BUNDLES: &str = "/bundles";

/// The suffix of the group of a gateway that reads messages of the application class, which carries the frames of
/// sharded actors.
const APPLICATION: &str = "/application";
