//! Durable actors and singletons of applications.

pub mod actor;
pub mod dead_letters;
pub(crate) mod json_text;
pub mod messages;
pub mod singletons;
