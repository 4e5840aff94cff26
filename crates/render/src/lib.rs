//! The pictures of `tenure demo`. They have their own crate, so that a debug build can optimise only them.

mod frame;
pub mod picture;

pub use frame::{FRAMES, HEIGHT, RenderedFrame, WIDTH, golden};

/// The task type that draws one frame.
pub const KIND: &str = "tenure.render";
