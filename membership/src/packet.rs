//! The format of gossip's UDP datagrams.
//!
//! Every datagram begins with an envelope: two magic bytes, the version, the hash of the cluster's name, and the kind
//! of the content. The content is a packet of foca, the library that implements SWIM, or a [`Message`] of this crate.
//! Most of these messages serve *push-pull*, in which two nodes exchange their member tables.
//!
//! The hash keeps two clusters apart that share addresses by accident. It is no protection against attackers. For that,
//! a node with a secret encrypts the whole datagram (see `sealing`). [`SEAL_ROOM`] bytes are reserved for that.
//!
//! # Invariants
//!
//! * A node neither sends nor accepts a datagram longer than [`MAX_DATAGRAM`].
//! * Arbitrary bytes never cause a panic, and never an allocation that is larger than the datagram allows.

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use tenure_protocol::NodeId;
use tenure_protocol::wire::{self, WireError};

use crate::identity::Identity;

/// A message between nodes, in addition to foca's own packets.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Message {
    /// Push-pull: entries of the sender's member table, in one or more datagrams. A node also sends it to a seed as its
    /// first message, because foca can only contact members that it knows. If lost, the next round repeats it. A
    /// repetition changes nothing.
    Sync(Sync),
    /// Tells the receiver that its identity was declared down, so that it renews the identity. If lost, the next
    /// push-pull leads to the same message. A repetition names an old identity and is ignored.
    SeenDown {
        /// The identity that is down.
        name: Identity,
    },
    /// Asks for the tags of these nodes. If lost, the node asks again. A repetition costs a second answer.
    WantTags {
        /// The nodes that the tags describe.
        nodes: Vec<NodeId>,
    },
    /// Items that gossip carries too: the response to [`Message::WantTags`], or a leave message. If lost, gossip
    /// delivers the same items. A repetition is recognised by its version.
    Items {
        /// The items, each encoded on its own.
        items: Vec<Bytes>,
    },
    /// Begins a comparison of large tables. A receiver with another checksum answers with [`Message::Parts`]. If lost,
    /// the next round repeats it.
    Digest {
        /// The checksum of all active members and of the master's epoch.
        sum: u32,
    },
    /// Asks for the entries of the parts that differ. If lost, the next round repeats it. A repetition costs a second
    /// answer.
    Parts {
        /// The checksums of equal parts of the table. Their number is a power of two, at most 256.
        sums: Vec<u32>,
        /// True if the receiver should also send its own checksums.
        wants_reply: bool,
    },
}

/// One datagram of a push-pull.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Sync {
    /// The sender.
    pub(crate) from: Identity,
    /// The sender's own refutation counter, which it increases to refute a suspicion. SWIM calls it the incarnation.
    pub(crate) generation: u16,
    /// True if the receiver should answer with its own table.
    pub(crate) wants_reply: bool,
    /// The sender's tags and the current master, as broadcast items.
    pub(crate) items: Vec<Bytes>,
    /// Members that the sender knows.
    pub(crate) entries: Vec<Entry>,
}

/// A member as the sender of a push-pull sees it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Entry {
    /// Its identity.
    pub(crate) id: Identity,
    /// Its refutation counter.
    pub(crate) generation: u16,
    /// Its state.
    pub(crate) state: EntryState,
    /// The version of its tags that the sender holds, or zero.
    pub(crate) tags_version: u64,
}

/// The state of a member in a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum EntryState {
    /// The member answers probes.
    Alive,
    /// A node got no response from the member.
    Suspect,
    /// The member was declared down.
    Down,
    /// The member sent a leave message.
    Left,
}

/// The content of a datagram.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum OpenedDatagram<'a> {
    /// A packet of foca.
    Gossip(&'a [u8]),
    /// A message of this crate.
    Message(Message),
}

/// The reason why a datagram was dropped.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum DropReason {
    /// The datagram has another format or version, or cannot be decoded.
    Malformed,
    /// The datagram has another cluster name.
    Foreign,
}

/// Puts a packet of foca into its envelope.
pub(crate) fn wrap_gossip(cluster: u64, packet: &[u8]) -> Vec<u8> {
    wrap(cluster, GOSSIP, packet)
}

/// Puts a message of this crate into its envelope.
///
/// # Errors
///
/// [`WireError::TooLong`] if it does not fit a datagram.
pub(crate) fn wrap_message(cluster: u64, message: &Message) -> Result<Vec<u8>, WireError> {
    Ok(wrap(cluster, MESSAGE, &wire::encode(message, MAX_BODY)?))
}

/// Checks the envelope of a datagram and returns the content. `cluster` is the hash of the cluster's name.
///
/// # Errors
///
/// [`DropReason`], which the caller counts.
pub(crate) fn open(cluster: u64, datagram: &[u8]) -> Result<OpenedDatagram<'_>, DropReason> {
    if datagram.len() > MAX_DATAGRAM {
        return Err(DropReason::Malformed);
    }
    let Some((envelope, body)) = datagram.split_first_chunk::<ENVELOPE>() else {
        return Err(DropReason::Malformed);
    };
    let (head, [kind]) = envelope.split_at(ENVELOPE - 1) else {
        return Err(DropReason::Malformed);
    };
    if head[..3] != [MAGIC[0], MAGIC[1], VERSION] {
        return Err(DropReason::Malformed);
    }
    if head[3..] != cluster.to_be_bytes() {
        return Err(DropReason::Foreign);
    }
    match *kind {
        GOSSIP => Ok(OpenedDatagram::Gossip(body)),
        MESSAGE => wire::decode(body, MAX_DATAGRAM).map(OpenedDatagram::Message).map_err(|_| DropReason::Malformed),
        _ => Err(DropReason::Malformed),
    }
}

/// Returns the hash of a cluster's name: FNV-1a. All versions of the program must compute the same hash, and this
/// algorithm never changes.
pub(crate) fn cluster_hash(name: &str) -> u64 {
    name.bytes().fold(0xcbf2_9ce4_8422_2325, |hash, byte| (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3))
}

fn wrap(cluster: u64, kind: u8, body: &[u8]) -> Vec<u8> {
    let mut datagram = Vec::with_capacity(ENVELOPE + body.len());
    datagram.extend_from_slice(&MAGIC);
    datagram.push(VERSION);
    datagram.extend_from_slice(&cluster.to_be_bytes());
    datagram.push(kind);
    datagram.extend_from_slice(body);
    datagram
}

const MAGIC: [u8; 2] = *b"Tn";
const VERSION: u8 = 1;
const GOSSIP: u8 = 0;
const MESSAGE: u8 = 1;

/// Length of the envelope in bytes: magic, version, cluster, kind.
const ENVELOPE: usize = 2 + 1 + 8 + 1;

/// Maximum length of a datagram in bytes. With IPv6 and UDP headers it has 1,280, the least MTU of IPv6, which
/// some VPNs use.
pub(crate) const MAX_DATAGRAM: usize = 1232;

/// Bytes that are reserved for the header and tag of an encrypted datagram.
pub(crate) const SEAL_ROOM: usize = 48;

const _: () = assert!(tenure_security::OVERHEAD <= SEAL_ROOM);

/// Maximum length of the content of a datagram, in bytes.
pub(crate) const MAX_BODY: usize = MAX_DATAGRAM - ENVELOPE - SEAL_ROOM;

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use rand::rngs::SmallRng;
    use rand::{RngExt, SeedableRng};

    use super::*;
    use crate::identity::tests::drawn;

    fn message() -> Message {
        let id = drawn(&mut SmallRng::seed_from_u64(1));
        let entry = Entry { id, generation: 3, state: EntryState::Left, tags_version: 7 };
        Message::Sync(Sync {
            from: id,
            generation: 1,
            wants_reply: true,
            items: vec![Bytes::from_static(b"item")],
            entries: vec![entry, entry],
        })
    }

    #[test]
    fn a_message_comes_back_as_it_was() {
        let datagram = wrap_message(7, &message()).unwrap();
        assert_eq!(open(7, &datagram), Ok(OpenedDatagram::Message(message())));
        assert_eq!(open(7, &wrap_gossip(7, b"xyz")), Ok(OpenedDatagram::Gossip(b"xyz")));
    }

    #[test]
    fn another_cluster_is_told_apart_from_noise() {
        let datagram = wrap_message(7, &message()).unwrap();
        assert_eq!(open(8, &datagram), Err(DropReason::Foreign));
        assert_eq!(open(7, b"GET / HTTP/1.1\r\n\r\n"), Err(DropReason::Malformed));
        assert_eq!(open(7, &[]), Err(DropReason::Malformed));
        assert_ne!(cluster_hash("photos"), cluster_hash("videos"));
    }

    #[test]
    fn a_damaged_message_never_panics() {
        let mut rng = SmallRng::seed_from_u64(2);
        let datagram = wrap_message(7, &message()).unwrap();
        for _ in 0..20_000 {
            let mut damaged = datagram.clone();
            for _ in 0..rng.random_range(1..4) {
                let at = rng.random_range(0..damaged.len());
                damaged[at] = rng.random();
            }
            damaged.truncate(rng.random_range(0..=damaged.len()));
            let _ = open(7, &damaged);
        }
    }

    #[test]
    fn what_does_not_fit_a_datagram_is_refused() {
        let items = vec![Bytes::from(vec![0; MAX_BODY])];
        assert_matches!(wrap_message(7, &Message::Items { items }), Err(WireError::TooLong { .. }));
    }
}
