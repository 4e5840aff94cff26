//! Stories: tests of what a user sees when a fault meets an application.
//!
//! Other files test one guarantee at a time. A story tests all of them together, in the order in which a user needs
//! them.

#[cfg(feature = "ractor-0-16")]
mod chat;
mod ephemeral;
pub mod examples;
mod first_program;
mod outside;
mod overload;
mod service;
mod split;
