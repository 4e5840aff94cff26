//! Sums over all tasks: their sizes, their hashes and their snapshot image.

pub(super) mod attachments;
mod audit;
mod hashes;
mod image;
mod prefixes;
mod resources;
mod sizes;
