//! The worker: the state machine that decides which task attempts run on this node, and when they must stop.
//!
//! 1. The worker follows the master of the highest epoch that it has heard of.
//! 2. It asks this master for a session and renews it. Attempts run only while the session is valid by the worker's
//!    clock.
//! 3. It reports the result of each attempt until the log has judged it, that is, recorded or refused it. This may take
//!    several masters.
//!
//! A node also runs one such state machine for each external worker: see [`Workers`].
//!
//! | module | subject |
//! |---|---|
//! | `machine` | the state machine of one worker |
//! | `workers` | all workers of a node |
//! | `message` | inputs, orders to the executor, and messages to the master |
//! | `attempts` | the attempts that a worker knows |
//! | `allocations` | the resources and GPUs that they hold |
//! | `announcement` | tracks if the master has heard the present offer |
//! | `interrupted` | attempts that were lost with a session, while the process kept running |
//! | `loans` | the slots that waiting handlers lend |
//! | `outside` | an external worker at its node |
//! | `prefetch` | attempts that wait at the node for a slot |
//!
//! # Invariants
//!
//! * Messages from an epoch below the highest one seen are ignored (F8 in `docs/internals/rules.md`).
//! * An attempt starts at most once per fence, the fencing token of its grant. An attempt that was handed back, stopped
//!   or judged does not start again.
//! * When the session ends by the worker's clock, its attempts are told to stop. The session ends later in the
//!   replicated state, if clock rates differ by at most 10 % (F26).
//! * An attempt that survives outages continues for its `survive_outage` time after that, unless a master says that the
//!   session has ended. If a master confirms the same session in that time, the attempt continues as if there had been
//!   no outage (D26).
//! * Neither a failure nor a stop is reported before the handler has returned (D14).
//! * A result is reported until it is judged, or until the worker leaves.

mod allocations;
mod announcement;
mod attempts;
mod interrupted;
mod loans;
mod machine;
mod message;
mod outside;
mod prefetch;
mod workers;

pub use crate::profile::GRACE;
pub use allocations::Allocation;
#[doc(hidden)]
pub use attempts::GONE_MAX;
pub use loans::LENT_MAX;
pub use machine::{LAST_WORDS, Worker};
pub use message::{AbortCause, Config, HeldGrant, Input, Loan, RunOrder, ToMaster, UnsentMessage};
pub use outside::handout::{Handout, HandoutInput, Unreported};
pub use outside::intake::PollFacts;
pub use outside::{Address, ExternalWorkerEvent, FromOutside, Moved, OutsideInput, WorkerRegistration};
pub use prefetch::{PREFETCH_MAX, PREFETCH_WAIT};
pub use workers::Workers;
