//! The master's part in resources: it finds workers with enough of them, and keeps them for large tasks.
//!
//! A worker's **free** resources are those that no attempt holds. Its **spare** resources are the free ones that the
//! earmarks may leave to some task. A placement searches only those.
//!
//! # Invariants
//!
//! * The live and stopping attempts of a worker, and the grants in flight to it, count against its offer. The log
//!   refuses a grant beyond it (M1), so a wrong count costs only time.
//! * Nothing is indexed until a task asks for resources.

mod backfill;
mod earmarks;
mod overtaking;
mod permits;
mod size_index;

pub(super) use backfill::{Booking, Earmark, Outlook, collected_from};
pub(super) use earmarks::{Earmarks, WaitingTask};
pub(super) use overtaking::{KeptPlaces, Overtaking};
pub(super) use permits::PassedOver;
pub(super) use size_index::{LargestGaps, SizeIndex};
