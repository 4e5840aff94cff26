//! Jobs in the simulation: random calls, the laws that the oracle checks, and the commands of scripts.

mod bare;
mod calls;
pub mod laws;
pub mod words;
