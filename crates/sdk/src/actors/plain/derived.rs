//! The code behind `#[derive(tenure::actor::Message)]`.
//!
//! The encoding is the same as with ractor's `RactorClusterMessage`: the name of the variant, and then each field behind
//! its length as eight big-endian bytes. So a cluster can change from one macro to the other node by node.
//!
//! A call has a typed reply port, but ractor's serialized form needs a port for bytes. Both macros connect the two with
//! a task. The task of ractor's macro ends only with a reply or a timeout, and cannot be reached from outside, so its
//! port stays open when the caller stops waiting. The task here also ends when the port behind it has closed.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::Duration;

pub use ractor::Message;
pub use ractor::message::{BoxedDowncastErr, SerializedMessage};
use ractor::{BytesConvertable, RpcReplyPort};
use tokio::sync::oneshot;
use tokio::time::{Instant, timeout_at};

use super::envelope::EncodedReplyPort;

/// The result of encoding or decoding.
pub type Converted<T> = Result<T, BoxedDowncastErr>;

/// Encodes the fields of one message.
#[derive(Default)]
#[must_use]
pub struct Writer {
    args: Vec<u8>,
    port: Option<EncodedReplyPort>,
}

/// Decodes the fields of one message.
pub struct Reader {
    args: Vec<u8>,
    /// The number of bytes that were read.
    position: usize,
    port: Option<EncodedReplyPort>,
}

impl Writer {
    /// Appends a field.
    pub fn field(mut self, value: impl BytesConvertable) -> Self {
        let bytes = value.into_bytes();
        self.args.extend_from_slice(&(bytes.len() as u64).to_be_bytes());
        self.args.extend_from_slice(&bytes);
        self
    }

    /// Makes the message a call.
    pub fn port<R: BytesConvertable + Send + 'static>(self, port: RpcReplyPort<R>) -> Self {
        Self { port: Some(forward_to(port, R::from_bytes)), ..self }
    }

    /// Returns the message as this variant.
    pub fn finish(self, variant: &str) -> Converted<SerializedMessage> {
        let (variant, args, metadata) = (variant.to_owned(), self.args, None);
        Ok(match self.port {
            Some(reply) => SerializedMessage::Call { variant, args, reply, metadata },
            None => SerializedMessage::Cast { variant, args, metadata },
        })
    }
}

impl Reader {
    /// Returns the name of the message's variant, and the reader of its fields.
    pub fn new(message: SerializedMessage) -> Converted<(String, Self)> {
        let (variant, args, port) = match message {
            SerializedMessage::Cast { variant, args, .. } => (variant, args, None),
            SerializedMessage::Call { variant, args, reply, .. } => (variant, args, Some(reply)),
            SerializedMessage::CallReply(..) => return Err(BoxedDowncastErr),
        };
        Ok((variant, Self { args, position: 0, port }))
    }

    /// Decodes the next field.
    pub fn field<T: BytesConvertable>(&mut self) -> Converted<T> {
        let (prefix, rest) = self.args[self.position..].split_first_chunk::<8>().ok_or(BoxedDowncastErr)?;
        let len = usize::try_from(u64::from_be_bytes(*prefix)).map_err(|_| BoxedDowncastErr)?;
        let bytes = rest.get(..len).ok_or(BoxedDowncastErr)?.to_vec();
        self.position += prefix.len() + len;
        // ractor's decoders panic on the bytes of another type.
        catch_unwind(AssertUnwindSafe(|| T::from_bytes(bytes))).map_err(|_| BoxedDowncastErr)
    }

    /// Returns the reply port of a call.
    pub fn port<R: BytesConvertable + Send + 'static>(&mut self) -> Converted<RpcReplyPort<R>> {
        self.port.take().map(|port| forward_to(port, R::into_bytes)).ok_or(BoxedDowncastErr)
    }

    /// Fails if bytes or the port are left over.
    pub fn finish(self) -> Converted<()> {
        if self.position == self.args.len() && self.port.is_none() { Ok(()) } else { Err(BoxedDowncastErr) }
    }
}

/// Returns a port whose reply is converted and sent to `target`. It closes when `target` closes or times out.
fn forward_to<A: Send + 'static, B: Send + 'static>(target: RpcReplyPort<B>, convert: fn(A) -> B) -> RpcReplyPort<A> {
    let (timeout, (sender, mut receiver)) = (target.get_timeout(), oneshot::channel());
    let deadline = timeout.and_then(|timeout| Instant::now().checked_add(timeout));
    tokio::spawn(async move {
        loop {
            let check_at = deadline.into_iter().fold(Instant::now() + CHECK_INTERVAL, Instant::min);
            match timeout_at(check_at, &mut receiver).await {
                Ok(Ok(reply)) => {
                    let _ = target.send(convert(reply));
                    return;
                }
                Err(_) if !target.is_closed() && deadline != Some(check_at) => {}
                _ => return,
            }
        }
    });
    match timeout {
        Some(timeout) => (sender, timeout).into(),
        None => sender.into(),
    }
}

/// The interval at which an open call checks its caller. ractor's ports offer no way to wait until they close.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);
