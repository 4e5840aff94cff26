//! Readers of data that earlier releases have stored.

pub mod cuts;
pub(crate) mod outputs;
pub(crate) mod remedies;
pub(crate) mod wording;
