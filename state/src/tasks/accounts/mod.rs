//! Sums over all tasks: their sizes, their hashes and their snapshot image.

mod audit;
mod hashes;
mod image;
mod prefixes;
mod resources;
mod sizes;
