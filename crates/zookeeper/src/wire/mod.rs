//! The messages of ZooKeeper 3.8 and their encoding, which ZooKeeper calls Jute.
//!
//! A frame is a length and that many bytes. The first frame of a connection is a [`ConnectRequest`], and the response
//! is a [`Welcome`]. Each further frame of a client is a [`Request`]. A server sends a [`Reply`] for each, and
//! [`WatchNotification`]s.
//!
//! # Invariants
//!
//! * No input causes a panic. Decoding allocates at most a small multiple of the frame, whatever its counts claim.
//! * Each message decodes to what was encoded.

mod code;
mod handshake;
mod jute;
mod reply;
mod request;

pub use code::Code;
pub use handshake::{ConnectRequest, Password, Welcome};
pub use jute::{FRAME_MAX, FrameError, Malformed, take_frame};
pub use reply::{EventKind, Header, MultiResult, Reply, Stat, WatchNotification};
pub use request::{Acl, Create, Request, Watches, op};

/// The number in place of a request's own in an event.
pub const EVENT_XID: i32 = -1;

/// The number of every ping and of its reply.
pub const PING_XID: i32 = -2;

/// The number of every request for authentication and of its reply.
pub const AUTH_XID: i32 = -4;
