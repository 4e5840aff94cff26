//! The filter that hides a peer's actors and process groups from our session of ractor_cluster.
//!
//! Each link runs a *session* of the library ractor_cluster, which is unrelated to Tenure's sessions. Tenure needs only
//! one remote actor: the peer's *gateway*, which receives all messages for that process.
//!
//! But a session creates a local *mirror* of every actor that its peer announces, and adds the mirrors to the process
//! groups of this process. A peer can announce any number of actors, in one frame of any size. So the filter reads the
//! beginning of each frame and skips all announcements. From the groups of the peer's gateway, it takes the gateway's
//! id and the cluster version that the peer speaks (see `gateway.rs`).
//!
//! A frame of ractor_cluster is its length in eight bytes, followed by a message in Protocol Buffers. The
//! filter first reads the *head* of a frame, which is its length and just enough bytes to tell what it is. `classify`
//! then decides whether the head and the `rest` of the frame are passed on or skipped.
//!
//! Three kinds of control message pass unchanged: `Ping`, `Pong` and `Ready`. `Spawn` announces actors, and `PgJoin`
//! announces that actors have joined a group. The functions at the end parse and write only as much of Protocol Buffers
//! as these need: a field is a key byte, a length and the content.
//!
//! # Invariants
//!
//! * The session is told about one remote actor, the peer's gateway, and about no group.
//! * The filter holds at most [`HEAD_MAX`] bytes of a frame, however long the frame is.

use std::io::{self, ErrorKind};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncRead, ReadBuf};

use super::gateway::PeerGateway;

/// Reads the frames of a peer, without its announcements.
pub(super) struct AnnouncementFilter<R> {
    reader: R,
    gateway: Arc<PeerGateway>,
    has_found_gateway: bool,
    /// The beginning of the current frame, with its length.
    head: Vec<u8>,
    stage: AnnouncementStage,
}

#[derive(Clone, Copy)]
enum AnnouncementStage {
    ReadHead,
    /// Passes on the head from the position `from`, and then `rest` further bytes.
    Pass {
        from: usize,
        rest: u64,
    },
    /// Drops the head, and `rest` further bytes.
    Skip {
        rest: u64,
    },
}

impl<R: AsyncRead + Unpin> AnnouncementFilter<R> {
    pub(super) fn new(reader: R, gateway: Arc<PeerGateway>) -> Self {
        Self { reader, gateway, has_found_gateway: false, head: Vec::new(), stage: AnnouncementStage::ReadHead }
    }

    /// Returns the length that the head must have before the frame can be classified.
    fn head_len(&self) -> usize {
        let Some((length, message)) = self.head.split_first_chunk() else { return LENGTH_BYTES };
        // The first byte shows whether this is a control message. Only those can be announcements.
        let needed = if message.first() == Some(&field_key(CONTROL)) { HEAD_MAX } else { 1 };
        LENGTH_BYTES + at_most(needed, u64::from_be_bytes(*length))
    }

    /// Decides whether to pass on or skip the frame whose head is complete.
    fn classify(&mut self) -> AnnouncementStage {
        let (length, message) = self.head.split_first_chunk().expect("a complete head has the length");
        let rest = u64::from_be_bytes(*length) - message.len() as u64;

        // Messages for actors pass, and so do the control messages that announce nothing.
        let Some(control) = field_content(CONTROL, message) else { return AnnouncementStage::Pass { from: 0, rest } };
        if [PING, PONG, READY].iter().any(|field| field_content(*field, control).is_some()) {
            return AnnouncementStage::Pass { from: 0, rest };
        }

        // Of the others, only a `PgJoin` is of interest. The names of the gateway's groups say which version it speaks.
        let Some((group, actor)) = field_content(JOIN, control).and_then(first_member) else {
            return AnnouncementStage::Skip { rest };
        };
        self.gateway.note_group(group);
        // The frame in which the gateway joins its own group fits into the head, so a longer frame is not that one.
        if rest > 0 || self.has_found_gateway || group != self.gateway.name.as_bytes() {
            return AnnouncementStage::Skip { rest };
        }
        self.has_found_gateway = true;
        // The gateway has joined the group with its own name. This frame is replaced by one that announces only the
        // actor, so the session creates a mirror but adds it to no group.
        self.head = frame(&field(CONTROL, &field(SPAWN, &field(SPAWNED_ACTOR, actor))));
        AnnouncementStage::Pass { from: 0, rest }
    }
}

impl<R: AsyncRead + Unpin> AsyncRead for AnnouncementFilter<R> {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, out: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        loop {
            this.stage = match this.stage {
                AnnouncementStage::ReadHead if this.head.len() == this.head_len() => this.classify(),
                AnnouncementStage::ReadHead => {
                    let (mut buffer, missing) = ([0; HEAD_MAX], this.head_len() - this.head.len());
                    let count = ready!(read(&mut this.reader, cx, &mut buffer[..missing]))?;
                    this.head.extend_from_slice(&buffer[..count]);
                    AnnouncementStage::ReadHead
                }
                AnnouncementStage::Pass { from, rest } if from < this.head.len() => {
                    let end = this.head.len().min(from + out.remaining());
                    out.put_slice(&this.head[from..end]);
                    this.stage = AnnouncementStage::Pass { from: end, rest };
                    return Poll::Ready(Ok(()));
                }
                AnnouncementStage::Pass { rest: 0, .. } | AnnouncementStage::Skip { rest: 0 } => {
                    this.head.clear();
                    AnnouncementStage::ReadHead
                }
                AnnouncementStage::Pass { from, rest } => {
                    let buffer = out.initialize_unfilled_to(at_most(out.remaining(), rest));
                    let count = ready!(read(&mut this.reader, cx, buffer))?;
                    out.advance(count);
                    this.stage = AnnouncementStage::Pass { from, rest: rest - count as u64 };
                    return Poll::Ready(Ok(()));
                }
                AnnouncementStage::Skip { rest } => {
                    let mut buffer = [0; 4096];
                    let len = at_most(buffer.len(), rest);
                    AnnouncementStage::Skip {
                        rest: rest - ready!(read(&mut this.reader, cx, &mut buffer[..len]))? as u64,
                    }
                }
            };
        }
    }
}

/// Reads at least one byte, and returns their number.
fn read(reader: &mut (impl AsyncRead + Unpin), cx: &mut Context<'_>, buffer: &mut [u8]) -> Poll<io::Result<usize>> {
    let mut buffer = ReadBuf::new(buffer);
    ready!(Pin::new(reader).poll_read(cx, &mut buffer))?;
    Poll::Ready(Some(buffer.filled().len()).filter(|count| *count > 0).ok_or(ErrorKind::UnexpectedEof.into()))
}

fn at_most(len: usize, limit: u64) -> usize {
    usize::try_from(limit).map_or(len, |limit| limit.min(len))
}

/// Returns the name of the group that a `PgJoin` is about, and its first actor.
fn first_member(join: &[u8]) -> Option<(&[u8], &[u8])> {
    let (group, rest) = short_field(JOINED_GROUP, join)?;
    Some((group, short_field(JOINED_ACTOR, rest)?.0))
}

/// Returns all that follows the key and the length of the first field, if that field has this number.
fn field_content(number: u8, message: &[u8]) -> Option<&[u8]> {
    let rest = message.strip_prefix(&[field_key(number)])?;
    // The length is a varint, whose last byte is the only one without the high bit.
    let last_of_length = rest.iter().position(|byte| *byte < 0x80)?;
    Some(&rest[last_of_length + 1..])
}

/// Splits a field with this number and at most [`SHORT_MAX`] bytes off a message.
fn short_field(number: u8, message: &[u8]) -> Option<(&[u8], &[u8])> {
    let (len, rest) = message.strip_prefix(&[field_key(number)])?.split_first()?;
    rest.split_at_checked(usize::from(*len)).filter(|_| *len <= SHORT_MAX)
}

/// Encodes a field of less than 128 bytes.
fn field(number: u8, content: &[u8]) -> Vec<u8> {
    [&[field_key(number), content.len() as u8], content].concat()
}

fn frame(message: &[u8]) -> Vec<u8> {
    [&(message.len() as u64).to_be_bytes(), message].concat()
}

/// Returns the first byte of a field that has a length: a message, a string or bytes.
const fn field_key(number: u8) -> u8 {
    number << 3 | 2
}

/// The field of `NetworkMessage` with a `ControlMessage`.
const CONTROL: u8 = 3;

// The fields of `ControlMessage`.
const SPAWN: u8 = 1;
const PING: u8 = 3;
const PONG: u8 = 4;
const JOIN: u8 = 5;
const READY: u8 = 9;

// The fields of `Spawn` and `PgJoin`.
const SPAWNED_ACTOR: u8 = 1;
const JOINED_GROUP: u8 = 1;
const JOINED_ACTOR: u8 = 2;

/// The size of the length of a frame, in bytes.
const LENGTH_BYTES: usize = 8;

/// The part of a control message that is read, in bytes. The announcement of a gateway's group is shorter.
const HEAD_MAX: usize = 256;

/// The longest group name or actor that is read, in bytes. Wrapped in two more fields, its length still takes one byte.
const SHORT_MAX: u8 = 120;

#[cfg(test)]
mod tests {
    use rand::rngs::SmallRng;
    use rand::{RngExt as _, SeedableRng as _};
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

    use super::*;

    /// The actor with the id 7.
    const ACTOR: &[u8] = &[0x08, 7];

    fn join(group: &str) -> Vec<u8> {
        let join = [field(JOINED_GROUP, group.as_bytes()), field(JOINED_ACTOR, ACTOR), field(3, b"scope")].concat();
        frame(&field(CONTROL, &field(JOIN, &join)))
    }

    /// Returns what the filter passes on if the stream arrives in pieces of this size.
    async fn filtered(stream: Vec<u8>, piece: usize, gateway: &Arc<PeerGateway>) -> Vec<u8> {
        let (mut writer, reader) = tokio::io::duplex(piece);
        tokio::spawn(async move { writer.write_all(&stream).await });
        let mut passed = Vec::new();
        let end = AnnouncementFilter::new(reader, gateway.clone()).read_to_end(&mut passed).await;
        assert_eq!(end.unwrap_err().kind(), ErrorKind::UnexpectedEof);
        passed
    }

    #[tokio::test]
    async fn only_the_gateway_is_announced_however_the_stream_is_cut() {
        let (cast, ping) = (frame(&field(2, &[9; 100])), frame(&field(CONTROL, &field(PING, b"time"))));
        let long_spawn =
            frame(&[&[field_key(CONTROL), 0x84, 0x40, field_key(SPAWN), 0x81, 0x40][..], &[1; 8193]].concat());
        let spawn = frame(&field(CONTROL, &field(SPAWN, &field(SPAWNED_ACTOR, ACTOR))));
        let groups = ["workers", "g", "g/speaks/12", "g/application", "g"].map(join).concat();
        for piece in [1, 3, 8, 9, 5000] {
            let gateway = Arc::new(PeerGateway::new("g".into()));
            let stream = [&cast, &long_spawn, &groups, &ping, &frame(&[]), &cast].map(Vec::as_slice).concat();
            let expected = [&cast, &spawn, &ping, &frame(&[]), &cast].map(Vec::as_slice).concat();
            assert_eq!(filtered(stream, piece, &gateway).await, expected, "pieces of {piece}");
            assert_eq!(gateway.speaks().0, 12);
        }
    }

    #[tokio::test]
    async fn no_damage_causes_a_panic() {
        let mut rng = SmallRng::seed_from_u64(1);
        for _ in 0..2000 {
            let mut stream = [join("g"), join("g/speaks/12")].concat();
            for _ in 0..rng.random_range(1..4) {
                let index = rng.random_range(0..stream.len());
                stream[index] = rng.random();
            }
            let passed = filtered(stream.clone(), 64, &Arc::new(PeerGateway::new("g".into()))).await;
            assert!(passed.len() <= stream.len());
        }
    }
}
