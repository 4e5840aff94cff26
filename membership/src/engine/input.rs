//! The input and the effects of the [`Engine`](super::Engine), the state machine of gossip.
//!
//! *Seeds* are the addresses that a node contacts to join. *Tags* are the key-value pairs that it gossips about itself.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;

use bytes::Bytes;
use tenure_protocol::{Epoch, Incarnation, NodeId};

use crate::broadcasts::{self, Tagged};
use crate::identity::Identity;
use crate::interner::Interner;
use crate::member::{MAX_TAGS, Tags, ViewEvent};
use crate::timing::GossipTiming;

/// The initial settings of an engine.
#[derive(Clone, Debug)]
pub struct Setup {
    /// This node.
    pub node: NodeId,
    /// The number of this process. It must be greater than the number of every earlier process of the node.
    pub incarnation: Incarnation,
    /// The cluster's name.
    pub cluster: String,
    /// The address at which other nodes send gossip to this node.
    pub addr: SocketAddr,
    /// The address at which this node accepts links.
    pub link: SocketAddr,
    /// Gossip addresses of other nodes, to join the cluster.
    pub seeds: Vec<SocketAddr>,
    /// The timers.
    pub timing: GossipTiming,
    /// The tags of this node.
    pub tags: CheckedTags,
    /// Allows sending to addresses outside loopback.
    pub insecure: bool,
    /// The seed of the engine's random choices.
    pub seed: u64,
}

/// Identities and tags that the engines of a simulation store only once. A pool never shrinks.
#[derive(Clone, Debug, Default)]
pub struct InternPool {
    pub(super) identities: Arc<Interner<Identity, Identity>>,
    pub(super) tags: Arc<Interner<Bytes, Tagged>>,
}

/// Tags of at most [`MAX_TAGS`] bytes when encoded.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CheckedTags {
    pub(super) tags: Arc<Tags>,
    pub(super) encoded: Bytes,
}

/// The tags take more than [`MAX_TAGS`] bytes when encoded.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the tags take more than {MAX_TAGS} bytes")]
pub struct TagsTooLong;

impl TryFrom<Tags> for CheckedTags {
    type Error = TagsTooLong;

    fn try_from(tags: Tags) -> Result<Self, TagsTooLong> {
        let encoded = broadcasts::encode_tags(&tags).map_err(|_| TagsTooLong)?;
        Ok(Self { tags: Arc::new(tags), encoded })
    }
}

/// An input of the engine.
#[derive(Clone, Debug)]
pub enum Input<'a> {
    /// A datagram arrived.
    Datagram {
        /// The address of the sender.
        from: SocketAddr,
        /// Its bytes.
        bytes: &'a [u8],
    },
    /// Time has passed. The caller must first pass every datagram that has already arrived. Otherwise the engine would
    /// suspect other members after a stall of its own process.
    Time,
    /// The new tags of this node.
    Tags(CheckedTags),
    /// The new seeds. Those that were known before are forgotten.
    Seeds(Vec<SocketAddr>),
    /// The processes that have another history of the cluster. Those that were known before are forgotten.
    OtherHistories(BTreeSet<(NodeId, Incarnation)>),
    /// A master was elected.
    Master {
        /// Its epoch.
        epoch: Epoch,
        /// The master.
        node: NodeId,
    },
    /// An operator has removed this member. All nodes forget it as soon as it is absent.
    Remove(NodeId),
    /// Send leave messages and stop.
    Leave,
}

/// The results of a step, which the caller carries out.
#[derive(Debug, Default)]
pub struct GossipEffects {
    /// Datagrams to send.
    pub sends: Vec<(SocketAddr, Vec<u8>)>,
    /// Events for the application, in order.
    pub events: Vec<ViewEvent>,
}
