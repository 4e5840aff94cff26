//! The cluster: its nodes, its master and its events.

pub(crate) mod backup;
pub(crate) mod events;
pub(crate) mod masters;
pub(crate) mod quota;
pub(crate) mod roster;
pub(crate) mod status;
