//! The form in which a message of ractor is stored in a mailbox. It never changes, because nodes of two releases read it.

use std::panic::{AssertUnwindSafe, catch_unwind};

use bytes::Bytes;
use protocol::state::ActorFailure;
use protocol::wire;
use ractor::message::SerializedMessage;
use ractor::{Message, RpcReplyPort};

use crate::actors::call::checked;
use crate::error::Error;

/// The way back of the encoded reply to a call.
pub(super) type Port = RpcReplyPort<Vec<u8>>;

/// The variant, the arguments and the metadata.
type Envelope = (String, Vec<u8>, Option<Vec<u8>>);

/// Returns the stored form of a message, and its port if it is a call.
pub(super) fn seal<M: Message>(message: M) -> Result<(Bytes, Option<Port>), Error> {
    let (envelope, port): (Envelope, _) = match catch_unwind(AssertUnwindSafe(|| message.serialize())) {
        Ok(Ok(SerializedMessage::Cast { variant, args, metadata })) => ((variant, args, metadata), None),
        Ok(Ok(SerializedMessage::Call { variant, args, metadata, reply })) => ((variant, args, metadata), Some(reply)),
        _ => return Err(Error::Codec("ractor cannot serialize the message".into())),
    };
    let body = wire::encode(&envelope, wire::MAX_MESSAGE).map_err(|error| Error::Codec(error.to_string()))?;
    Ok((checked(body.into())?, port))
}

/// Returns the message of a stored form.
pub(super) fn open<M: Message>(body: &[u8], port: Option<Port>) -> Result<M, ActorFailure> {
    let unreadable = || ActorFailure::UnreadableMessage(format!("it is no `{}`", std::any::type_name::<M>()));
    let (variant, args, metadata): Envelope = wire::decode(body, wire::MAX_MESSAGE).map_err(|_| unreadable())?;
    let serialized = match port {
        Some(reply) => SerializedMessage::Call { variant, args, metadata, reply },
        None => SerializedMessage::Cast { variant, args, metadata },
    };
    decode(serialized).ok_or_else(unreadable)
}

/// Returns a call without a variant. `None` if `M` has a decoder of its own that accepts even that.
pub(super) fn undecodable<M: Message>(port: Port) -> Option<SerializedMessage> {
    let call = |reply| SerializedMessage::Call { variant: String::new(), args: Vec::new(), metadata: None, reply };
    decode::<M>(call(tokio::sync::oneshot::channel().0.into())).is_none().then(|| call(port))
}

/// ractor's decoders panic on bytes of another type.
fn decode<M: Message>(serialized: SerializedMessage) -> Option<M> {
    catch_unwind(AssertUnwindSafe(|| M::deserialize(serialized).ok())).ok().flatten()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_stored_form_stays_and_other_bytes_are_refused() {
        let (body, _) = seal(258u16).unwrap();
        assert_eq!(body[..], [1, 0, 2, 1, 2, 0]);
        assert_eq!(open(&body, None), Ok(258u16));
        assert!(open::<u64>(&body, None).is_err());
        assert!((0..body.len()).all(|len| open::<u16>(&body[..len], None).is_err()));
    }
}
