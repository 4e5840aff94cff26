//! Seeded schedules of faults, and the one loop that injects them into any test cluster.
//!
//! A *schedule* here is a random sequence of faults, and is unrelated to the schedules of tasks. Each of its *rounds*
//! injects one fault, and lets the cluster recover. This file has the list of faults and the public settings, `Chaos`.
//!
//! | module | subject |
//! |---|---|
//! | `situation` | the situations that the faults are meant to bring about |
//! | `schedule` | the rounds that follow from a seed |
//! | `holders`, `observer` | the nodes at which the long faults aim |
//! | `runner` | the loop that carries out the rounds |
//! | `target` | the operations that it needs from a test cluster |
//! | `timeline` | the record of the faults, for the test and for the logs |

mod holders;
mod observer;
mod runner;
mod schedule;
mod situation;
mod target;
mod timeline;

use std::ops::RangeInclusive;
use std::time::Duration;

pub use self::holders::{Held, Holder, ProcessId, holders};
pub use self::runner::run;
pub use self::schedule::{Round, Schedule};
pub use self::situation::Situation;
pub use self::target::Target;
pub(crate) use self::timeline::LOG_MARK;
pub use self::timeline::{Event, InjectedFault, Timeline};

/// A fault that a [`Chaos`] schedule can inject.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Fault {
    /// One node crashes, as with `kill -9`, and restarts later.
    Kill,
    /// All nodes crash together, and restart later.
    KillAll,
    /// One node shuts down gracefully, as in a deployment, and restarts later.
    #[doc(alias = "stop")]
    Shutdown,
    /// One node is frozen, as by a long garbage collection or a suspended virtual machine, and continues later.
    #[doc(alias = "freeze")]
    Pause,
    /// A minority of the nodes cannot reach the others. Clients still reach all nodes.
    Partition,
    /// A majority of the nodes crashes, and stays down for longer than a session. It needs three nodes.
    KillMajority,
    /// One node is partitioned from the others, crashes while its writes wait, and restarts during the partition.
    PartitionedRestart,
    /// One node runs only in short bursts, like a container that has exceeded its CPU limit.
    Slow,
    /// The connections of one node through its proxies stall, and deliver their data late.
    ProxyStall,
    /// The connections of all nodes through their proxies are delayed.
    ProxyDelay,
    /// The connections of all nodes through their proxies are reset at random, often between a request and its
    /// response.
    ProxyReset,
    /// The proxies of all nodes close their connections and refuse new ones, like a database that restarts.
    ProxyRefuse,
}

impl Fault {
    /// All faults. A schedule leaves out those that its cluster cannot have, such as a stall without a proxy.
    pub const ALL: &[Self] = &[
        Self::Kill,
        Self::KillAll,
        Self::Shutdown,
        Self::Pause,
        Self::Partition,
        Self::KillMajority,
        Self::PartitionedRestart,
        Self::Slow,
        Self::ProxyStall,
        Self::ProxyDelay,
        Self::ProxyReset,
        Self::ProxyRefuse,
    ];

    /// Returns true if the fault kills its nodes, so that they cannot finish the requests that they have begun.
    #[must_use]
    pub fn is_crash(self) -> bool {
        matches!(self, Self::Kill | Self::KillAll | Self::KillMajority | Self::PartitionedRestart)
    }

    /// Returns true if the victims of the fault lose their memory.
    fn restarts(self) -> bool {
        self.is_crash() || self == Self::Shutdown
    }

    fn needs_proxy(self) -> bool {
        matches!(self, Self::ProxyStall | Self::ProxyDelay | Self::ProxyReset | Self::ProxyRefuse)
    }

    /// Returns true if a cluster with this number of running nodes can have the fault.
    fn is_possible(self, nodes: usize, has_proxies: bool) -> bool {
        match self {
            Self::Partition | Self::PartitionedRestart => nodes >= 2,
            Self::KillMajority => nodes >= 3,
            _ => nodes >= 1 && (has_proxies || !self.needs_proxy()),
        }
    }
}

/// A random schedule of faults, for the `run` method of a test cluster.
///
/// With all its faults, a schedule brings about each [`Situation`] that the program can meet. The cluster recovers
/// after each fault. The seed decides the order of the faults, the durations of the short ones, and their victims. Long
/// faults go to a node that holds a leadership, a lock, a shard or a task at that moment.
///
/// A seed repeats its schedule within one release of Tenure. It does not decide the timing of threads, or which node
/// wins an election, so a repeated schedule may not repeat a rare failure.
#[derive(Clone, Debug)]
#[must_use = "a schedule does nothing until a test cluster runs it"]
pub struct Chaos {
    duration: Duration,
    faults: Vec<Fault>,
    fault_duration: Option<RangeInclusive<Duration>>,
    seed: u64,
}

impl Chaos {
    /// Returns a schedule with all faults that lasts for at least this time. It continues until every fault has
    /// occurred, which takes up to three minutes with the default profile.
    ///
    /// The seed is the number in the environment variable `TENURE_SEED`, or else random.
    ///
    /// # Panics
    ///
    /// If that variable is set to something other than a number.
    pub fn lasting(duration: Duration) -> Self {
        let seed = match std::env::var("TENURE_SEED") {
            Ok(text) if !text.is_empty() => {
                text.trim().parse().unwrap_or_else(|_| panic!("TENURE_SEED must be a number, not {text:?}"))
            }
            _ => rand::random::<u32>().into(),
        };
        Self::seeded(duration, seed)
    }

    #[doc(hidden)]
    pub fn seeded(duration: Duration, seed: u64) -> Self {
        Self { duration, faults: Fault::ALL.into(), fault_duration: None, seed }
    }

    /// Injects only these faults. If the cluster cannot have one of them, such as a partition of a single node, the
    /// schedule leaves it out, and prints a warning.
    pub fn faults(mut self, faults: impl IntoIterator<Item = Fault>) -> Self {
        self.faults = faults.into_iter().collect();
        self
    }

    /// Sets the shortest and the longest time that a fault lasts.
    ///
    /// By default, most faults last for a few seconds at most. The long ones outlast a client's default timeout, and
    /// all sessions and leases of up to a minute. A time that you set here is never extended. If a long fault is too
    /// short for a holder's session, the schedule prints a warning.
    pub fn fault_duration(mut self, range: RangeInclusive<Duration>) -> Self {
        self.fault_duration = Some(range);
        self
    }

    /// Sets the seed, whatever `TENURE_SEED` says.
    pub fn seed(mut self, seed: u64) -> Self {
        self.seed = seed;
        self
    }

    /// Returns true if the test has chosen neither the faults nor their durations.
    fn is_default(&self) -> bool {
        self.faults == Fault::ALL && self.fault_duration.is_none()
    }

    /// Returns a message about the faults that this cluster cannot have, if there are any.
    #[doc(hidden)]
    #[must_use]
    pub fn explain_impossible(&self, target: &impl Target) -> Option<String> {
        let (nodes, has_proxies) = (target.running().len(), target.has_proxies());
        let impossible = Vec::from_iter(self.faults.iter().filter(|fault| !fault.is_possible(nodes, has_proxies)));
        (!impossible.is_empty()).then(|| format!("the schedule cannot inject {impossible:?}: {REQUIREMENTS}"))
    }
}

/// Returns the names of these nodes, such as `n1 n3`.
#[must_use]
pub fn names(nodes: &[usize]) -> String {
    Vec::from_iter(nodes.iter().map(|index| format!("n{}", index + 1))).join(" ")
}

/// Returns each pair of different nodes from different groups once.
pub fn pairs_across(groups: &[&[usize]]) -> impl Iterator<Item = (usize, usize)> {
    let pairs = groups.iter().enumerate().flat_map(|(position, group)| {
        let later = groups[position + 1..].iter().flat_map(|other| other.iter());
        later.flat_map(|other| group.iter().map(|one| (*one, *other)))
    });
    pairs.filter(|(one, other)| one != other)
}

const REQUIREMENTS: &str =
    "a partition needs two running nodes, a majority needs three, and the faults of a proxy need a proxy";
