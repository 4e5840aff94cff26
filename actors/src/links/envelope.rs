//! The envelope: the only kind of frame on a link. It names the sender, the receiver and the link.
//!
//! A link is the connection between two processes. Each message on it has a *class*, such as control or bulk, with flow
//! control of its own: the sender needs *credit*, which the receiver returns when it has handled earlier messages.
//!
//! # Invariants
//!
//! * Every field is mandatory (F8 in `docs/internals/rules.md`). So neither another node at the same address nor an
//!   earlier process of the same node can respond in place of the receiver.
//! * `link` is a random number that the receiver chose and told only this peer in its hello. The envelopes of all peers
//!   arrive at the same actor, the gateway, and this number shows over which connection each one came.
//! * An envelope has at most [`MAX_ENVELOPE`] bytes. Longer messages are sent in pieces.

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use tenure_protocol::{ClusterId, Incarnation, NodeId, wire};

use super::MessageClass;
use super::window::Total;

/// One frame of a link.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Envelope {
    /// The format version, [`VERSION`].
    pub version: u8,
    /// The sender's cluster, zero if it is in none.
    pub cluster: ClusterId,
    /// The sender.
    pub from: NodeId,
    /// The sender's incarnation.
    pub from_incarnation: Incarnation,
    /// The receiver.
    pub to: NodeId,
    /// The receiver's incarnation.
    pub to_incarnation: Incarnation,
    /// The receiver's number for the link.
    pub link: u64,
    /// The content.
    pub body: EnvelopeBody,
}

/// The content of an envelope.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum EnvelopeBody {
    /// A whole message. If it is lost, the state machines send what matters again.
    Whole { class: MessageClass, bytes: Bytes },
    /// A piece of a longer message, in order. The first piece contains the length of the whole message.
    Piece { class: MessageClass, total: Option<u32>, is_last: bool, bytes: Bytes },
    /// Flow control: the totals of messages and bytes that the sender of this frame has handled so far, for the
    /// control, data and bulk classes. They allow its peer to send more. This frame needs no credit itself. The totals
    /// are cumulative, so a lost or repeated frame does no harm.
    Credit([Total; 3]),
    /// The sender closes the link on purpose. This is its last frame.
    Bye,
    /// Several whole messages of the data class, in order. Each needs credit of its own.
    Bundle(Vec<Bytes>),
    /// Like [`EnvelopeBody::Credit`], for the application class. Only a peer that has sent messages of that class gets
    /// it.
    ApplicationCredit(Total),
}

impl Envelope {
    pub(super) fn encode(&self) -> Vec<u8> {
        let content = match &self.body {
            EnvelopeBody::Whole { bytes, .. } | EnvelopeBody::Piece { bytes, .. } => bytes.len(),
            // The length of a message takes up to three bytes.
            EnvelopeBody::Bundle(messages) => messages.iter().map(|bytes| bytes.len() + 3).sum(),
            EnvelopeBody::Credit(_) | EnvelopeBody::ApplicationCredit(_) | EnvelopeBody::Bye => 0,
        };
        let mut frame = Vec::with_capacity(content + MAX_ENVELOPE - MAX_PIECE);
        wire::encode_into(self, &mut frame, MAX_ENVELOPE).expect("a piece and its header fit into an envelope");
        frame
    }

    pub(super) fn decode(bytes: &[u8]) -> Result<Self, wire::WireError> {
        wire::decode(bytes, MAX_ENVELOPE)
    }
}

/// The version of the envelope alone. The messages in it are covered by the version in the hello (`cluster/hello.rs`).
pub(super) const VERSION: u8 = 1;

/// The longest envelope, in bytes.
pub(super) const MAX_ENVELOPE: usize = 64 * 1024;

/// The longest piece of a message in one envelope, in bytes. The remaining 256 bytes are enough for the longest header.
pub(super) const MAX_PIECE: usize = MAX_ENVELOPE - 256;

#[cfg(test)]
mod tests {
    use super::*;

    fn envelope(body: EnvelopeBody) -> Envelope {
        Envelope {
            version: VERSION,
            cluster: ClusterId(u128::MAX),
            from: NodeId(u64::MAX),
            from_incarnation: Incarnation(u64::MAX),
            to: NodeId(u64::MAX - 1),
            to_incarnation: Incarnation(u64::MAX),
            link: u64::MAX,
            body,
        }
    }

    #[test]
    fn the_longest_piece_and_the_longest_header_fit() {
        let bytes = Bytes::from(vec![7; MAX_PIECE]);
        let longest =
            envelope(EnvelopeBody::Piece { class: MessageClass::Bulk, total: Some(u32::MAX), is_last: true, bytes });
        assert_eq!(Envelope::decode(&longest.encode()), Ok(longest));
    }

    #[test]
    fn the_layout_is_what_it_was() {
        let mut small = envelope(EnvelopeBody::Whole { class: MessageClass::Data, bytes: Bytes::from_static(b"hi") });
        small.cluster = ClusterId(1);
        small.from = NodeId(2);
        small.from_incarnation = Incarnation(3);
        small.to = NodeId(4);
        small.to_incarnation = Incarnation(5);
        small.link = 6;
        assert_eq!(small.encode(), [1, 1, 1, 2, 3, 4, 5, 6, 0, 1, 2, b'h', b'i']);
    }

    #[test]
    fn any_damage_is_an_error_and_never_a_panic() {
        let good = envelope(EnvelopeBody::Credit([Total { messages: 1, bytes: 2 }; 3])).encode();
        for cut in 0..good.len() {
            assert!(Envelope::decode(&good[..cut]).is_err());
            let mut bad = good.clone();
            bad[cut] ^= 0xff;
            let _ = Envelope::decode(&bad);
        }
    }
}
