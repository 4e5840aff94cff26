//! Everything that the state knows about old data: the rules of old log entries, the conversions when the version
//! rises, and the old forms of stored records. No other module names a version up to the floor.
//!
//! | module | content |
//! |---|---|
//! | `versions` | the numbers of the old versions |
//! | `rules`, `limits`, `ticks` | the behaviour of `apply` that differs between versions |
//! | `rise` | the conversions when the version rises |
//! | `labels`, `offers`, `schedules`, `undo` | old forms of records, with their hashes |
//!
//! # Invariants
//!
//! * An old log entry or record keeps its meaning, its hash and its size for the quota. So the state converts it
//!   without a change, and a snapshot has the old form of each record that fits into it.
//! * The old variants stay in the enums of commands and snapshots, because a variant is encoded as its index.

mod labels;
mod limits;
mod offers;
mod rise;
mod rules;
mod schedules;
mod ticks;
mod undo;
mod versions;

pub use self::labels::*;
pub use self::offers::Offer;
pub(super) use self::offers::{OWN_LABELS, label_group};
pub use self::rules::Rules;
pub(super) use self::schedules::OldScheduleRecord;
pub(super) use self::undo::{is_same_undo, undo_digest, undo_item};
