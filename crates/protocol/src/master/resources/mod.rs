//! The master's part in resources: it finds workers that have enough of them, and reserves them for large tasks.
//!
//! A worker's **free** resources are those that no attempt holds. An **earmark** is a reservation of resources for one
//! waiting task. The **spare** resources are the free resources that the earmarks may leave to some other task. A
//! placement searches only the spare resources.
//!
//! # Invariants
//!
//! * The running and stopping attempts of a worker, and the grants in flight to it, count against its offer. The
//!   replicated state rejects a grant beyond the offer (M1 in `docs/internals/rules.md`), so a wrong count costs only
//!   time.
//! * Nothing is indexed until a task asks for resources.

mod backfill;
mod earmarks;
mod overtaking;
mod permits;
mod size_index;

pub(super) use backfill::{Booking, Earmark, ResourceForecast, collected_from};
pub(super) use earmarks::{Earmarks, WaitingTask};
pub(super) use overtaking::{KeptPlaces, Overtaking};
pub(super) use permits::PassedOver;
pub(super) use size_index::{LargestGaps, SizeIndex};
