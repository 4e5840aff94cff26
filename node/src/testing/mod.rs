//! Test clusters, to test an application against crashes, pauses and network partitions.
//!
//! | | [`ProcessCluster`] | [`TestCluster`] |
//! |---|---|---|
//! | runs | copies of your binary | your handlers, inside the test |
//! | a crash or a pause is | a signal of the operating system | simulated |
//! | can also | wipe a disk, deploy another binary, and disturb its database connections | skip time, skew clocks, and check its [`History`] |
//!
//! A test injects faults one by one, or lets the cluster run a seeded [`Chaos`] schedule. Neither cluster needs root.
//! `docs/guide/testing/faults.md` has a complete example.

mod chaos;
mod in_process;
mod processes;

pub use tenure_harness::ProxyState;
pub use tenure_harness::chaos::{Chaos, Fault, InjectedFault, Situation, Timeline};

pub use self::in_process::{Builder, History, NodeSettings, TestCluster, TestNode};
pub use self::processes::{ProcessBuilder, ProcessCluster};
