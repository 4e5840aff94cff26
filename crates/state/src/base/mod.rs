//! The modules on which the state and all later layers build: ids, time, encodings, and aids for tests.

pub mod configuration;
#[doc(hidden)]
pub mod coverage;
#[doc(hidden)]
pub mod dice;
#[doc(hidden)]
pub mod forms;
#[doc(hidden)]
pub mod mutants;
pub(crate) mod numbered;
pub mod profile;
#[doc(hidden)]
pub mod sorting;
pub mod split_mix;
pub mod text;
pub mod types;
pub mod version;
pub mod wire;
