//! Durable actors and singletons of applications.

mod actor;
pub mod actor_verb;
mod dead_letters;
mod lists;
mod messages;
