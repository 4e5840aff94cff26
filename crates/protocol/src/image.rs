//! Images of the replicated state: the content of snapshots, and its transfer between nodes.
//!
//! An image is the state after one log entry, cut into chunks. The store writes the node's own image chunk by chunk
//! between its commits, and keeps it beside the log. It reads single chunks for the nodes that ask for them. It also
//! keeps the previous snapshot while another node fetches that one. A *batch* is a set of changes to the log that the
//! store makes durable together.
//!
//! A follower that needs an image *stages* each chunk that it receives: it stores the chunk without using it yet. It
//! asks for the next chunk when an earlier one is staged. At most [`WANTED_MAX`] chunks are requested at a time. A
//! broken link loses only these, and the sender need not keep any state about the transfer.
//!
//! # Invariants
//!
//! * Equal states have equal images, chunk by chunk. Chunks of two nodes are never mixed: a transfer names its source.
//! * A staged image has no effect until a batch installs it (`Persist::install`). A store may drop it at a restart.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::durable::SnapMeta;
use crate::types::{LogId, NodeId};
use crate::version::Version;
pub use tenure_state::CHUNK_BYTES;
use tenure_state::State;

/// A request to the store about images. The store handles these requests in order with its batches.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum ImageWork {
    /// Write the image of this state as the node's own snapshot. The store writes the chunks between commits, so that
    /// no batch waits for more than one chunk. The new snapshot replaces the earlier one when it is complete and
    /// durable, and the store answers then. The earlier one can still be read until it is dropped or the next snapshot
    /// is complete.
    Save {
        /// The description of the snapshot.
        meta: SnapMeta,
        /// A frozen copy of the state. It shares all unchanged parts with the live state.
        state: Box<State>,
    },
    /// Drop the previous snapshot, because no node reads it any more. This request has no response.
    Forget {
        /// The last entry of that snapshot. If the store does not hold it, there is nothing to do.
        last: LogId,
    },
    /// Note the version of the cluster beside the data, so that a build that does not support this version refuses the
    /// data. This request has no response.
    Version(Version),
    /// Read one chunk of the current or the previous snapshot.
    Read {
        /// The node that asked for the chunk. It is repeated in the response.
        to: NodeId,
        /// The last entry of the snapshot.
        last: LogId,
        /// The number of the chunk, counted from zero.
        place: u32,
    },
    /// Store one chunk of an image that the node is receiving. Chunk zero drops everything that was staged before.
    Stage {
        /// The last entry of the snapshot that the chunk belongs to.
        last: LogId,
        /// The number of the transfer that the chunk belongs to. It is repeated in the response.
        turn: u64,
        /// The number of the chunk, counted from zero and without gaps.
        place: u32,
        /// The chunk.
        chunk: Bytes,
    },
}

/// The response of the store to a piece of [`ImageWork`]. There is no variant for errors: any failure is reported as a
/// failure of the whole store.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum ImageWorkDone {
    /// The node's own snapshot is durable.
    Saved {
        /// The last entry that the snapshot covers.
        last: LogId,
    },
    /// A chunk was read.
    Read {
        /// The node that asked for the chunk.
        to: NodeId,
        /// The last entry of the snapshot.
        last: LogId,
        /// The number of the chunk.
        place: u32,
        /// The number of chunks in the snapshot, and this chunk. `None` if the store has no such snapshot or chunk.
        found: Option<(u32, Bytes)>,
    },
    /// A chunk is staged. It need not be durable before the batch that installs the image.
    Staged {
        /// The number of the transfer.
        turn: u64,
        /// The number of the chunk.
        place: u32,
    },
}

/// A message between two replicas about an image.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Message {
    /// Asks for a chunk of the receiver's snapshot. If lost, the sender asks again. If repeated, the chunk is sent
    /// again.
    Want {
        /// The last entry of the snapshot.
        last: LogId,
        /// The number of the chunk, counted from zero.
        place: u32,
    },
    /// One chunk. If lost, the receiver asks for it again. If repeated, it is ignored.
    Chunk {
        /// The last entry of the snapshot.
        last: LogId,
        /// The number of the chunk.
        place: u32,
        /// The number of chunks in the snapshot.
        count: u32,
        /// The CRC-32C of `chunk`.
        crc: u32,
        /// The chunk.
        chunk: Bytes,
    },
    /// Reports that the sender no longer has that snapshot, so the receiver should fetch a newer one. If lost, the
    /// receiver asks again.
    Gone {
        /// The last entry of the snapshot that was asked for.
        last: LogId,
    },
}

/// The number of chunks that one receiver requests at a time. Together they have 512 KiB, the size of the bulk window
/// of a link.
pub const WANTED_MAX: u32 = 2;
