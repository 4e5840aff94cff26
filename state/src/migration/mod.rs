//! The encodings of earlier releases, and their conversions to and from the present types.
//!
//! Their variants stay in the enums of commands, queries and snapshots, because a variant is encoded as its index.
//!
//! # Invariants
//!
//! * An old log entry or record keeps its meaning, its hash and its size for the quota. So the state converts it
//!   without a change, and a snapshot has the old form of each record that fits into it.
//! * A conversion for an old cluster drops nothing but a trace. If the old form cannot hold a fact, the client refuses.

mod descriptions;
mod labels;
mod limits;
mod offers;
mod operations;
mod rise;
mod rules;
mod schedules;
pub mod shares;
mod ticks;
mod undo;

pub use self::descriptions::Description;
pub use self::labels::*;
pub use self::offers::{NodeView, Offer};
pub(super) use self::offers::{OWN_LABELS, label_group};
pub use self::rules::Rules;
pub(super) use self::schedules::OldScheduleRecord;
pub use self::ticks::{Agenda, NextTick};
pub(super) use self::undo::{is_same_undo, undo_digest, undo_item};
