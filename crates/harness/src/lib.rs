//! Starts clusters of processes on one machine, and injects faults into them.
//!
//! `tenure dev`, `tenure demo`, `tenure bench`, our process tests and `tenure::testing` all use this crate.
//! Applications use it through `tenure::testing`.

pub mod chaos;
mod child;
mod error;
mod faults;
mod launcher;
mod netns;
mod probe;
mod processes;
mod proxy;
mod runtime;
mod settings;
mod testbed;
mod watchdog;
mod wiring;

pub use error::StartError;
pub use netns::{Network, NetworkError};
pub use probe::ask;
pub use processes::Processes;
pub use proxy::ProxyState;
pub use runtime::runtime;
pub use settings::{Application, Settings};
pub use tenure_sdk::os::ports::{Reserved as ReservedPort, reserve as reserve_ports};
pub use testbed::{Rules, Testbed};
