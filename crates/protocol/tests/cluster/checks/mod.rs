//! The invariants of the simulation, and the independent records with which they compare the cluster.

pub(crate) mod backfill;
pub(crate) mod blame;
pub(crate) mod book;
pub(crate) mod check;
pub(crate) mod dates;
pub(crate) mod depths;
pub(crate) mod extra_slots;
pub(crate) mod hooks;
pub(crate) mod locks;
pub(crate) mod oracle;
pub(crate) mod permits;
pub(crate) mod progress;
pub(crate) mod quotas;
pub(crate) mod reasons;
pub(crate) mod resource_holders;
pub(crate) mod resources;
pub(crate) mod rights;
pub(crate) mod sessions;
pub(crate) mod shares;
pub(crate) mod starvation;
pub(crate) mod voters;
pub(crate) mod witness;
