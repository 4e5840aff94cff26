//! The form in which a message of ractor is stored or sent. It never changes, because nodes of two releases read it.
//!
//! ractor serializes a message into the name of its enum variant, its arguments and optional metadata. The *envelope*
//! is these three in one byte string: `seal` makes it, and `open` turns it back into a message. A *call* is a message
//! with a port for its reply. The port cannot be encoded, so both functions pass it beside the bytes.

use std::panic::{AssertUnwindSafe, catch_unwind};

use bytes::Bytes;
use ractor::message::SerializedMessage;
use ractor::{Message, RpcReplyPort};
use tenure_protocol::wire;
use tenure_state::ActorFailure;

use crate::error::Error;

/// The port that receives the encoded reply to a call.
pub(in crate::actors) type EncodedReplyPort = RpcReplyPort<Vec<u8>>;

/// The variant, the arguments and the metadata. A version other than zero follows them.
type MessageEnvelope = (String, Vec<u8>, Option<Vec<u8>>);

/// Encodes a message in at most `limit` bytes. Also returns its reply port if it is a call. `version` is the
/// application's version of the actor type.
pub(in crate::actors) fn seal<M: Message>(
    message: M,
    version: u32,
    limit: usize,
) -> Result<(Bytes, Option<EncodedReplyPort>), Error> {
    encode(catch_unwind(AssertUnwindSafe(|| message.serialize().ok())).ok().flatten(), version, limit)
}

fn encode(
    message: Option<SerializedMessage>,
    version: u32,
    limit: usize,
) -> Result<(Bytes, Option<EncodedReplyPort>), Error> {
    let (envelope, port): (MessageEnvelope, _) = match message {
        Some(SerializedMessage::Cast { variant, args, metadata }) => ((variant, args, metadata), None),
        Some(SerializedMessage::Call { variant, args, metadata, reply }) => ((variant, args, metadata), Some(reply)),
        _ => return Err(Error::Codec("ractor cannot serialize the message".into())),
    };
    // `Bytes` has the same encoding as `Vec<u8>`, but is copied in one piece.
    let envelope = (envelope.0, Bytes::from(envelope.1), envelope.2);
    // Senders limit their buffers by the length of the messages, so a message must not take more memory than that.
    let mut body = Vec::with_capacity(wire::encoded_len(&(&envelope, version)));
    let encoded = match version {
        0 => wire::encode_into(&envelope, &mut body, usize::MAX),
        _ => wire::encode_into(&(envelope, version), &mut body, usize::MAX),
    };
    encoded.map_err(|error| Error::Codec(error.to_string()))?;
    if body.len() > limit {
        return Err(Error::TooLarge { len: body.len() as u64, limit: limit as u64 });
    }
    Ok((body.into(), port))
}

/// Returns the message of an encoded form, if it has this version.
pub(in crate::actors) fn open<M: Message>(
    body: &[u8],
    version: u32,
    port: Option<EncodedReplyPort>,
) -> Result<M, ActorFailure> {
    let unreadable = || ActorFailure::UnreadableMessage(format!("it is not a `{}`", std::any::type_name::<M>()));
    let (serialized, found) = parse(body, port).ok_or_else(unreadable)?;
    if found != version {
        return Err(other_version(found, version));
    }
    decode(serialized).ok_or_else(unreadable)
}

/// Decodes the envelope and its version. An envelope without a version has version zero.
fn parse(body: &[u8], port: Option<EncodedReplyPort>) -> Option<(SerializedMessage, u32)> {
    let ((variant, args, metadata), version): ((String, Bytes, Option<Vec<u8>>), u32) =
        wire::decode(body, wire::MAX_MESSAGE)
            .map(|it| (it, 0))
            .or_else(|_| wire::decode(body, wire::MAX_MESSAGE))
            .ok()?;
    let serialized = match port {
        Some(reply) => SerializedMessage::Call { variant, args: args.into(), metadata, reply },
        None => SerializedMessage::Cast { variant, args: args.into(), metadata },
    };
    Some((serialized, version))
}

/// Refuses a message type that cannot leave its process.
pub(in crate::actors) fn check_serializable<M: Message>() -> Result<(), Error> {
    let (found, remedy) = (std::any::type_name::<M>(), "derive `tenure::actor::Message` for it");
    M::serializable()
        .then_some(())
        .ok_or_else(|| Error::Invalid(format!("`{found}` cannot be sent to another node; {remedy}")))
}

/// Returns the failure for a message whose version, `sender`, differs from the version of the actor.
pub(in crate::actors) fn other_version(sender: u32, actor: u32) -> ActorFailure {
    ActorFailure::UnreadableMessage(format!("the message has version {sender}, but the actor has version {actor}"))
}

pub(in crate::actors) fn no_call() -> Error {
    Error::Invalid("the message is not a call; mark its variant with `#[rpc]`".into())
}

pub(in crate::actors) fn unreadable_reply<R>() -> Error {
    Error::UnreadableReply(format!("it is not a `{}`", std::any::type_name::<R>()))
}

/// Returns a call that `M` cannot decode, because it names no variant. The actor drops such a call and its `port`
/// without running a handler, so the call can mark a position in the mailbox. Returns `None` if `M` has its own decoder
/// that accepts even this call.
pub(super) fn undecodable<M: Message>(port: EncodedReplyPort) -> Option<SerializedMessage> {
    let call = |reply| SerializedMessage::Call { variant: String::new(), args: Vec::new(), metadata: None, reply };
    decode::<M>(call(tokio::sync::oneshot::channel().0.into())).is_none().then(|| call(port))
}

/// Decodes a message, and catches the panic of ractor's decoders on bytes of another type.
fn decode<M: Message>(serialized: SerializedMessage) -> Option<M> {
    catch_unwind(AssertUnwindSafe(|| M::deserialize(serialized).ok())).ok().flatten()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_stored_form_stays_and_other_bytes_are_refused() {
        let (body, _) = seal(258u16, 0, 6).unwrap();
        assert_eq!(body[..], [1, 0, 2, 1, 2, 0]);
        assert_eq!(open(&body, 0, None), Ok(258u16));
        assert!(open::<u64>(&body, 0, None).is_err());
        assert!((0..body.len()).all(|len| open::<u16>(&body[..len], 0, None).is_err()));
    }

    #[test]
    fn a_message_of_another_version_is_refused() {
        let [(plain, _), (second, _)] = [0, 2].map(|version| seal(258u16, version, 100).unwrap());
        assert_eq!(second[..], [1, 0, 2, 1, 2, 0, 2]);
        assert_eq!(open(&second, 2, None), Ok(258u16));
        assert_eq!(open::<u16>(&second, 0, None), Err(other_version(2, 0)));
        assert_eq!(open::<u16>(&plain, 2, None), Err(other_version(0, 2)));
    }

    #[test]
    fn an_encoded_message_has_no_spare_capacity() {
        let message = SerializedMessage::Cast { variant: "Say".into(), args: vec![7; 1024], metadata: None };
        let body = Vec::from(encode(Some(message), 0, usize::MAX).unwrap().0);
        assert!(body.capacity() <= body.len() + 1, "{} bytes take {}", body.len(), body.capacity());
    }
}
