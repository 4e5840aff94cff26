//! The gateway: the one actor of a process to which its peers send frames, and our view of a peer's gateway. It is
//! unrelated to the ZooKeeper gateway.
//!
//! ractor_cluster represents a remote actor by a local *mirror*. To send a frame to a peer, we send a message to the
//! mirror of that peer's gateway.
//!
//! The link's session of ractor_cluster announces the gateway as the only member of a few process groups. One group has
//! the name that the hello gave. The further groups tell which cluster version the process speaks, because the hello
//! has no field for that.
//!
//! # Invariants
//!
//! * The gateway's message is raw bytes, so nothing is decoded in a place where an error would cause a panic.
//! * The groups exist only on the wire. Neither a gateway nor its mirror has a name or joins a group of ractor, so a
//!   `NodeServer` of the application finds no group of ours to export.
//! * We only send messages to a mirror. Stopping it would end its session.

use std::sync::atomic::{AtomicU16, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use ractor::message::{BoxedDowncastErr, SerializedMessage};
use ractor::{Actor, ActorCell, ActorProcessingErr, ActorRef, SpawnErr};
use tenure_protocol::version::Version;
use tenure_protocol::{Incarnation, NodeId};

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
    /// The newest cluster version that the peer may speak, or zero if its groups name none.
    speaks: AtomicU16,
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
        Self { name, mirror: OnceLock::new(), speaks: 0.into() }
    }

    /// Notes a group that the peer has announced.
    pub(super) fn note_group(&self, group: &[u8]) {
        let speaks = match group.strip_prefix(self.name.as_bytes()).map(str::from_utf8) {
            Some(Ok(APPLICATION)) => Some(Version::FLOOR.0),
            Some(Ok(suffix)) => suffix.strip_prefix(SPEAKS).and_then(|number| number.parse().ok()),
            _ => None,
        };
        self.speaks.fetch_max(speaks.unwrap_or(0), Ordering::Relaxed);
    }

    /// Returns the newest cluster version that the peer may speak.
    pub(super) fn speaks(&self) -> Version {
        Version(self.speaks.load(Ordering::Relaxed))
    }
}

impl Wire for GatewayWire {
    fn is_ready(&self) -> bool {
        self.peer.mirror.get().is_some()
    }

    fn peer_speaks(&self) -> Version {
        self.peer.speaks()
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
/// link up. By then the peer knows which version this process speaks.
pub(super) fn groups(name: &str) -> [String; 4] {
    [BUNDLES, APPLICATION, &format!("{SPEAKS}{}", Version::NEWEST), ""].map(|suffix| format!("{name}{suffix}"))
}

/// The start of the suffix that names the newest cluster version of the build, as in `/speaks/12`.
const SPEAKS: &str = "/speaks/";

/// The suffix without which release 0.11.0 sends no bundles, which are several messages in one envelope.
const BUNDLES: &str = "/bundles";

/// The suffix without which release 0.11.0 sends no frames of sharded actors. That release names no version, so a peer
/// with only this suffix speaks at most [`Version::FLOOR`].
const APPLICATION: &str = "/application";
