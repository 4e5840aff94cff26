//! Encoding of the headers and members in the packets of foca, the library that implements SWIM.
//!
//! A packet has a header, then a count and that many members, and then broadcast *items*, each after its length. An
//! item is a fact of our own that gossip spreads, such as the current master. foca calls `Codec`. The free functions
//! `scan`, `with_members` and `compose` let the rest of this crate inspect, change and create
//! packets.
//!
//! The encoding is written by hand for two reasons. A packet is a sequence of parts, and each must be read from the
//! front of the remaining bytes. And a full packet holds about 35 identities, so every byte of an identity counts.
//! An IPv4 member takes 30 bytes if its links and its gossip share one IP address.
//!
//! An `Identity` has a node's id and incarnation, its gossip address `addr`, its address for links `link`, and a
//! counter `bump`, which grows when the node joins again after it was declared down. foca's own `incarnation` is a
//! different, 16-bit number, with which a member refutes a suspicion.
//!
//! # Invariants
//!
//! * Arbitrary bytes never cause a panic or a large allocation.
//! * Flags and tags without a meaning are refused, so that a later version can give them one.
//! * A member that does not fit is not written in part: the space is checked first.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use bytes::{Buf, BufMut};
use foca::{Header, Member, Message, State};
use tenure_protocol::{Incarnation, NodeId};

use crate::identity::Identity;

/// The codec that foca uses for its packets.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Codec;

/// The reason why a header or member could not be read or written.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum CodecError {
    /// The packet ends in the middle of a value.
    #[error("the packet is cut short")]
    Short,
    /// A tag or flag has no meaning.
    #[error("byte {0} has no meaning here")]
    Unknown(u8),
    /// The packet has no space left for the value.
    #[error("the packet is full")]
    Full,
}

impl From<bytes::TryGetError> for CodecError {
    fn from(_: bytes::TryGetError) -> Self {
        Self::Short
    }
}

impl foca::Codec<Identity> for Codec {
    type Error = CodecError;

    fn encode_header(&mut self, header: &Header<Identity>, mut buf: impl BufMut) -> Result<(), CodecError> {
        // The longest header: sender, receiver and probed member, two bytes of counter, a tag and a probe number.
        if buf.remaining_mut() < 3 * MAX_IDENTITY + 4 {
            return Err(CodecError::Full);
        }
        put_identity(&header.src, &mut buf);
        buf.put_u16(header.src_incarnation);
        put_identity(&header.dst, &mut buf);
        put_message(&header.message, &mut buf);
        Ok(())
    }

    fn decode_header(&mut self, mut buf: impl Buf) -> Result<Header<Identity>, CodecError> {
        Ok(Header {
            src: take_identity(&mut buf)?,
            src_incarnation: buf.try_get_u16()?,
            dst: take_identity(&mut buf)?,
            message: take_message(&mut buf)?,
        })
    }

    fn encode_member(&mut self, member: &Member<Identity>, mut buf: impl BufMut) -> Result<(), CodecError> {
        // An identity, two bytes of foca's incarnation, and one byte of state.
        if buf.remaining_mut() < MAX_IDENTITY + 3 {
            return Err(CodecError::Full);
        }
        put_identity(member.id(), &mut buf);
        buf.put_u16(member.incarnation());
        buf.put_u8(state_tag(member.state()));
        Ok(())
    }

    fn decode_member(&mut self, mut buf: impl Buf) -> Result<Member<Identity>, CodecError> {
        let id = take_identity(&mut buf)?;
        let generation = buf.try_get_u16()?;
        Ok(Member::new(id, generation, tagged_state(buf.try_get_u8()?)?))
    }
}

/// Decodes the header and the members of a packet before foca handles it.
///
/// # Errors
///
/// [`CodecError`] if foca would not be able to read it.
pub(crate) fn scan(mut packet: &[u8]) -> Result<(Header<Identity>, Vec<Member<Identity>>), CodecError> {
    use foca::Codec as _;
    let header = Codec.decode_header(&mut packet)?;
    let members = take_members(&header.message, &mut packet)?;
    Ok((header, members))
}

/// Returns the packet with `members` in place of its own.
///
/// # Errors
///
/// [`CodecError`] if the packet cannot be read.
pub(crate) fn with_members(mut packet: &[u8], members: &[Member<Identity>]) -> Result<Vec<u8>, CodecError> {
    use foca::Codec as _;
    let whole = packet;
    let header = Codec.decode_header(&mut packet)?;
    if packet.is_empty() || header.message == Message::Broadcast {
        return Ok(whole.to_vec());
    }
    for _ in 0..packet.try_get_u16()? {
        Codec.decode_member(&mut packet)?;
    }
    let mut changed = compose(&header, members)?;
    changed.extend_from_slice(packet);
    Ok(changed)
}

/// Returns a packet of foca without items.
///
/// # Errors
///
/// [`CodecError::Full`] if there are too many members.
pub(crate) fn compose(header: &Header<Identity>, members: &[Member<Identity>]) -> Result<Vec<u8>, CodecError> {
    use foca::Codec as _;
    let mut packet: Vec<u8> = Vec::new();
    Codec.encode_header(header, &mut packet)?;
    packet.put_u16(u16::try_from(members.len()).map_err(|_| CodecError::Full)?);
    for member in members {
        Codec.encode_member(member, &mut packet)?;
    }
    Ok(packet)
}

fn take_members(message: &Message<Identity>, packet: &mut &[u8]) -> Result<Vec<Member<Identity>>, CodecError> {
    use foca::Codec as _;
    let mut members = Vec::new();
    if !packet.is_empty() && *message != Message::Broadcast {
        // No capacity is reserved from this number, because it may be wrong. The length of the packet limits the loop.
        for _ in 0..packet.try_get_u16()? {
            members.push(Codec.decode_member(&mut *packet)?);
        }
    }
    Ok(members)
}

fn put_message(message: &Message<Identity>, buf: &mut impl BufMut) {
    match message {
        Message::Ping(number) => buf.put_slice(&[0, *number]),
        Message::Ack(number) => buf.put_slice(&[1, *number]),
        Message::PingReq { target, probe_number } => put_indirect(2, target, *probe_number, buf),
        Message::IndirectPing { origin, probe_number } => put_indirect(3, origin, *probe_number, buf),
        Message::IndirectAck { target, probe_number } => put_indirect(4, target, *probe_number, buf),
        Message::ForwardedAck { origin, probe_number } => put_indirect(5, origin, *probe_number, buf),
        Message::Announce => buf.put_u8(6),
        Message::Feed => buf.put_u8(7),
        Message::Gossip => buf.put_u8(8),
        Message::Broadcast => buf.put_u8(9),
        Message::TurnUndead => buf.put_u8(10),
    }
}

fn put_indirect(tag: u8, third: &Identity, number: u8, buf: &mut impl BufMut) {
    buf.put_slice(&[tag, number]);
    put_identity(third, buf);
}

fn take_message(buf: &mut impl Buf) -> Result<Message<Identity>, CodecError> {
    Ok(match buf.try_get_u8()? {
        0 => Message::Ping(buf.try_get_u8()?),
        1 => Message::Ack(buf.try_get_u8()?),
        2 => {
            let probe_number = buf.try_get_u8()?;
            Message::PingReq { target: take_identity(buf)?, probe_number }
        }
        3 => {
            let probe_number = buf.try_get_u8()?;
            Message::IndirectPing { origin: take_identity(buf)?, probe_number }
        }
        4 => {
            let probe_number = buf.try_get_u8()?;
            Message::IndirectAck { target: take_identity(buf)?, probe_number }
        }
        5 => {
            let probe_number = buf.try_get_u8()?;
            Message::ForwardedAck { origin: take_identity(buf)?, probe_number }
        }
        6 => Message::Announce,
        7 => Message::Feed,
        8 => Message::Gossip,
        9 => Message::Broadcast,
        10 => Message::TurnUndead,
        other => return Err(CodecError::Unknown(other)),
    })
}

fn put_identity(id: &Identity, buf: &mut impl BufMut) {
    let shares_ip = id.addr.ip() == id.link.ip();
    let mut flags = 0;
    flags |= if id.addr.is_ipv6() { ADDR_V6 } else { 0 };
    flags |= if id.link.is_ipv6() { LINK_V6 } else { 0 };
    flags |= if shares_ip { LINK_SHARES_IP } else { 0 };
    flags |= if id.bump > 0 { HAS_BUMP } else { 0 };
    buf.put_u8(flags);
    buf.put_u64(id.node.0);
    buf.put_u64(id.incarnation.0);
    if id.bump > 0 {
        buf.put_u32(id.bump);
    }
    put_ip(id.addr.ip(), buf);
    buf.put_u16(id.addr.port());
    if !shares_ip {
        put_ip(id.link.ip(), buf);
    }
    buf.put_u16(id.link.port());
}

fn take_identity(buf: &mut impl Buf) -> Result<Identity, CodecError> {
    let flags = buf.try_get_u8()?;
    if flags & !(ADDR_V6 | LINK_V6 | LINK_SHARES_IP | HAS_BUMP) != 0 {
        return Err(CodecError::Unknown(flags));
    }
    let node = NodeId(buf.try_get_u64()?);
    let incarnation = Incarnation(buf.try_get_u64()?);
    let bump = if flags & HAS_BUMP != 0 { buf.try_get_u32()? } else { 0 };
    let ip = take_ip(flags & ADDR_V6 != 0, buf)?;
    let addr = SocketAddr::new(ip, buf.try_get_u16()?);
    let link_ip = if flags & LINK_SHARES_IP != 0 { ip } else { take_ip(flags & LINK_V6 != 0, buf)? };
    let link = SocketAddr::new(link_ip, buf.try_get_u16()?);
    Ok(Identity { node, incarnation, bump, addr, link })
}

fn put_ip(ip: IpAddr, buf: &mut impl BufMut) {
    match ip {
        IpAddr::V4(ip) => buf.put_slice(&ip.octets()),
        IpAddr::V6(ip) => buf.put_slice(&ip.octets()),
    }
}

fn take_ip(is_v6: bool, buf: &mut impl Buf) -> Result<IpAddr, CodecError> {
    Ok(if is_v6 {
        Ipv6Addr::from_bits(buf.try_get_u128()?).into()
    } else {
        Ipv4Addr::from_bits(buf.try_get_u32()?).into()
    })
}

fn state_tag(state: State) -> u8 {
    match state {
        State::Alive => 0,
        State::Suspect => 1,
        State::Down => 2,
    }
}

fn tagged_state(tag: u8) -> Result<State, CodecError> {
    match tag {
        0 => Ok(State::Alive),
        1 => Ok(State::Suspect),
        2 => Ok(State::Down),
        other => Err(CodecError::Unknown(other)),
    }
}

// The flags in the first byte of an encoded identity.
const ADDR_V6: u8 = 1;
const LINK_V6: u8 = 2;
const LINK_SHARES_IP: u8 = 4;
const HAS_BUMP: u8 = 8;

/// Maximum length of an encoded identity in bytes: flags, node, incarnation, bump, two IPv6 addresses and ports.
const MAX_IDENTITY: usize = 1 + 8 + 8 + 4 + 18 + 18;

#[cfg(test)]
mod tests {
    use foca::Codec as _;
    use rand::rngs::SmallRng;
    use rand::{RngExt, SeedableRng};

    use super::*;
    use crate::identity::tests::drawn;

    fn drawn_message(rng: &mut SmallRng) -> Message<Identity> {
        let (number, third) = (rng.random(), drawn(rng));
        match rng.random_range(0..11u8) {
            0 => Message::Ping(number),
            1 => Message::Ack(number),
            2 => Message::PingReq { target: third, probe_number: number },
            3 => Message::IndirectPing { origin: third, probe_number: number },
            4 => Message::IndirectAck { target: third, probe_number: number },
            5 => Message::ForwardedAck { origin: third, probe_number: number },
            6 => Message::Announce,
            7 => Message::Feed,
            8 => Message::Gossip,
            9 => Message::Broadcast,
            _ => Message::TurnUndead,
        }
    }

    fn drawn_member(rng: &mut SmallRng) -> Member<Identity> {
        let state = [State::Alive, State::Suspect, State::Down][rng.random_range(0..3)];
        Member::new(drawn(rng), rng.random(), state)
    }

    #[test]
    fn headers_and_members_come_back_as_they_were() {
        let mut rng = SmallRng::seed_from_u64(3);
        for _ in 0..5_000 {
            let header = Header {
                src: drawn(&mut rng),
                src_incarnation: rng.random(),
                dst: drawn(&mut rng),
                message: drawn_message(&mut rng),
            };
            let member = drawn_member(&mut rng);
            let mut bytes = Vec::new();
            Codec.encode_header(&header, &mut bytes).unwrap();
            Codec.encode_member(&member, &mut bytes).unwrap();
            let mut rest = bytes.as_slice();
            assert_eq!(Codec.decode_header(&mut rest).unwrap(), header);
            assert_eq!(Codec.decode_member(&mut rest).unwrap(), member);
            assert!(rest.is_empty());
        }
    }

    #[test]
    fn a_packet_cut_anywhere_is_refused() {
        let mut rng = SmallRng::seed_from_u64(4);
        for _ in 0..500 {
            let member = drawn_member(&mut rng);
            let mut bytes = Vec::new();
            Codec.encode_member(&member, &mut bytes).unwrap();
            for end in 0..bytes.len() {
                assert!(Codec.decode_member(&bytes[..end]).is_err());
            }
        }
    }

    #[test]
    fn arbitrary_bytes_never_panic() {
        let mut rng = SmallRng::seed_from_u64(5);
        for _ in 0..50_000 {
            let length = rng.random_range(0..200);
            let bytes: Vec<u8> = (0..length).map(|_| if rng.random_bool(0.7) { 0 } else { rng.random() }).collect();
            let _ = scan(&bytes);
        }
    }

    #[test]
    fn a_full_buffer_is_left_clean() {
        let mut rng = SmallRng::seed_from_u64(6);
        let member = drawn_member(&mut rng);
        let mut bytes = Vec::new();
        let mut limited = (&mut bytes).limit(MAX_IDENTITY);
        assert_eq!(Codec.encode_member(&member, &mut limited), Err(CodecError::Full));
        assert!(bytes.is_empty());
    }
}
