//! Tests with failing processes, disks and networks.

mod disk;
pub mod netns;
mod power;
mod processes;
