//! Sums over all tasks: their sizes and their hashes.

#[cfg(test)]
mod audit;
mod hashes;
mod resources;
mod sizes;
