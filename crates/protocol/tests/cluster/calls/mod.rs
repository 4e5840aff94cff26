//! Random calls of clients and operators, by subject, each with the checks of its responses.

pub(crate) mod backlog;
pub(crate) mod claims;
pub(crate) mod guards;
pub(crate) mod keys;
pub(crate) mod orders;
pub(crate) mod outages;
pub(crate) mod plans;
pub(crate) mod policies;
pub(crate) mod stops;
pub(crate) mod undo;
pub(crate) mod work;
