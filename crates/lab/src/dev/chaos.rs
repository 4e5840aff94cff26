//! The schedule of faults of `tenure dev`, for `--chaos` and for the command `chaos` of `--control`.

use std::time::Duration;

use tenure_api::diagnostic::{Code, Diagnostic};
use tenure_harness::Testbed;
use tenure_harness::chaos::{self, Chaos, Fault};

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(super) enum FaultName {
    /// One node crashes
    Kill,
    /// All nodes crash together
    KillAll,
    /// One node shuts down gracefully
    Shutdown,
    /// One node is frozen
    Pause,
    /// A minority of the nodes cannot reach the others
    Partition,
    /// A majority of the nodes is down for longer than a session
    KillMajority,
    /// One node crashes and restarts during a partition
    PartitionedRestart,
    /// One node runs only in short bursts
    Slow,
    /// The connections of one copy through `--proxy` stall
    ProxyStall,
    /// The connections through `--proxy` are delayed
    ProxyDelay,
    /// The connections through `--proxy` are reset at random
    ProxyReset,
    /// The connections through `--proxy` are refused
    ProxyRefuse,
}

/// The settings of a schedule.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct ChaosSettings {
    pub(super) duration: Duration,
    pub(super) seed: u64,
    /// The faults, or all if this is empty.
    pub(super) faults: Vec<FaultName>,
}

impl ChaosSettings {
    /// Injects the faults, and returns when the cluster has recovered from the last one.
    pub(super) async fn run(&self, testbed: &mut Testbed) -> Result<(), Diagnostic> {
        let extra_calm = if testbed.has_program() { Duration::ZERO } else { CALM };
        chaos::run(testbed, &self.chaos(), extra_calm).await
    }

    /// Fails if the cluster cannot have one of the faults that were named.
    pub(super) fn check_faults(&self, testbed: &Testbed) -> Result<(), Diagnostic> {
        match self.chaos().explain_impossible(testbed) {
            Some(why) if !self.faults.is_empty() => Err(Diagnostic::new(Code::Usage, why)),
            _ => Ok(()),
        }
    }

    fn chaos(&self) -> Chaos {
        let all = Chaos::seeded(self.duration, self.seed);
        if self.faults.is_empty() { all } else { all.faults(self.faults.iter().map(|name| name.fault())) }
    }
}

impl FaultName {
    /// Returns the name of a fault on the command line.
    pub(super) fn of(fault: Fault) -> String {
        let name = <Self as clap::ValueEnum>::value_variants().iter().find(|name| name.fault() == fault);
        name.and_then(clap::ValueEnum::to_possible_value).expect("every fault has a name").get_name().to_owned()
    }

    fn fault(self) -> Fault {
        match self {
            Self::Kill => Fault::Kill,
            Self::KillAll => Fault::KillAll,
            Self::Shutdown => Fault::Shutdown,
            Self::Pause => Fault::Pause,
            Self::Partition => Fault::Partition,
            Self::KillMajority => Fault::KillMajority,
            Self::PartitionedRestart => Fault::PartitionedRestart,
            Self::Slow => Fault::Slow,
            Self::ProxyStall => Fault::ProxyStall,
            Self::ProxyDelay => Fault::ProxyDelay,
            Self::ProxyReset => Fault::ProxyReset,
            Self::ProxyRefuse => Fault::ProxyRefuse,
        }
    }
}

/// The additional time before each fault if `tenure dev` runs no program itself, in which an application that the user
/// starts in another terminal can connect.
const CALM: Duration = Duration::from_secs(2);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_fault_has_a_name() {
        assert!(Fault::ALL.iter().all(|fault| !FaultName::of(*fault).is_empty()));
    }
}
