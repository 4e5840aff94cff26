//! The requests and answers of the HTTP interface. The node, the command line and the tests use the same types.
//! They and their comments are also the source of `/openapi.json`.
//!
//! # Invariants
//!
//! * A node reads requests strictly: an unknown field is an error, because it is nearly always a misspelled one.
//! * A client reads answers tolerantly: unknown fields are ignored, missing fields get their default, and unknown words
//!   are kept. So it understands nodes of other releases.
//! * The names of times contain the unit. Node ids have 16 hexadecimal digits. Ids of tasks, sessions and claims look
//!   like `t42`, `s42` and `c42`.

#[macro_use]
mod words;

mod document;
mod encoding;

pub mod cluster;
pub mod dead_tasks;
pub mod events;
pub mod explanation;
pub mod join_tokens;
pub mod kinds;
pub mod kv;
pub mod limits;
pub mod progress;
pub mod rights;
pub mod roster;
pub mod schedules;
pub mod sessions;
pub mod tasks;
pub mod tokens;
pub mod tree;
pub mod workers;

pub use cluster::*;
pub use dead_tasks::*;
pub use document::{BODY_MAX, Document, SCHEMA, Schema};
pub(crate) use encoding::given;
pub use encoding::{Encoded, Encoding, base64, coded, decoded, encoded, from_base64};
pub use events::*;
pub use explanation::*;
pub use join_tokens::*;
pub use kinds::*;
pub use kv::*;
pub use limits::*;
pub use progress::*;
pub use rights::*;
pub use roster::*;
pub use schedules::*;
pub use sessions::*;
pub use tasks::*;
pub use tokens::*;
pub use tree::*;
pub use workers::*;

/// Returns a time as the fields with `_ms` have it.
#[doc(hidden)]
#[must_use]
pub fn millis(span: std::time::Duration) -> u64 {
    u64::try_from(span.as_millis()).unwrap_or(u64::MAX)
}

/// The routes that need no token, beside the files of the page.
pub const PUBLIC: [&str; 3] = ["/livez", "/readyz", "/openapi.json"];
