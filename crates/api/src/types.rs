//! The requests and responses of the HTTP interface. The node, the command line and the tests use the same types. They
//! and their comments are also the source of `/openapi.json`.
//!
//! # Invariants
//!
//! * A node reads requests strictly: an unknown field is an error, because it is nearly always a misspelled one.
//! * A client reads responses tolerantly: unknown fields are ignored, missing fields get their default, and unknown
//!   values of enums are kept. So it understands nodes of other releases.
//! * The name of a field with a duration ends with its unit, as in `ttl_ms`. Node ids have 16 hexadecimal digits. Ids
//!   of tasks, sessions and claims look like `t42`, `s42` and `c42`.

#![allow(ambiguous_glob_reexports, reason = "callers name an endpoint, such as `LIST`, together with its module")]

pub use crate::access::join_tokens::*;
pub use crate::access::tokens::*;
pub use crate::actors::actor::*;
pub use crate::actors::dead_letters::*;
pub use crate::actors::json_text::JsonText;
pub use crate::actors::messages::*;
pub use crate::actors::singletons::*;
pub use crate::cluster::events::*;
pub use crate::cluster::history::*;
pub use crate::cluster::problems::*;
pub use crate::cluster::roster::*;
pub use crate::cluster::status::*;
pub use crate::coordination::counters::*;
pub use crate::coordination::rights::*;
pub use crate::coordination::sessions::*;
pub use crate::coordination::shards::*;
pub use crate::document::{BODY_MAX, Document, SCHEMA, Schema, from_json};
pub use crate::encoding::{Encoded, Encoding, base64, coded, decoded, encoded, from_base64, given};
pub use crate::endpoint::word_of;
pub use crate::keys::folders::*;
pub use crate::keys::kv::*;
pub use crate::keys::tree::*;
pub use crate::pages::PageQuery;
pub use crate::tasks::acknowledgements::{AcknowledgeTasks, AcknowledgedTasks};
pub use crate::tasks::changes::ChangedOptions;
pub use crate::tasks::dead_groups::*;
pub use crate::tasks::dead_tasks::*;
pub use crate::tasks::description::*;
pub use crate::tasks::erasure::{EraseTasks, ErasedTasks, UnreachedNode};
pub use crate::tasks::explanation::*;
pub use crate::tasks::held_tasks::*;
pub use crate::tasks::hooks::Hook;
pub use crate::tasks::jobs::*;
pub use crate::tasks::kinds::*;
pub use crate::tasks::limits::*;
pub use crate::tasks::policy::*;
pub use crate::tasks::progress::*;
pub use crate::tasks::schedules::*;
pub use crate::tasks::signals::*;
pub use crate::tasks::steps::*;
pub use crate::tasks::task::*;
pub use crate::tasks::uploads::{MissingUploads, NewUpload, NewUploads, UploadProgress};
pub use crate::tasks::workers::*;

/// Returns a duration in milliseconds, for a field whose name ends with `_ms`.
#[doc(hidden)]
#[must_use]
pub fn millis(span: std::time::Duration) -> u64 {
    u64::try_from(span.as_millis()).unwrap_or(u64::MAX)
}
