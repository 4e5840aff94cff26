//! `tenure dev --chaos`: an endless schedule of faults.

use std::time::Duration;

use api::diagnostic::Diagnostic;
use cli::shell::output::Paint;
use harness::chaos::{Chaos, Fault};
use protocol::Profile;
use tokio::time::sleep;

use super::supervisor::Supervisor;
use super::{START_TIMEOUT, STOP_TIMEOUT};

#[derive(Clone, Copy, Debug, clap::ValueEnum)]
pub(super) enum FaultName {
    /// One node crashes
    Kill,
    /// All nodes crash together
    KillAll,
    /// One node shuts down gracefully
    #[value(alias = "stop")]
    Shutdown,
    /// One node is frozen
    #[value(alias = "freeze")]
    Pause,
    /// A minority of the nodes cannot reach the others
    Partition,
}

/// Injects these faults, or all if none is named. Returns only if none of them is possible.
pub(super) async fn run(
    supervisor: &mut Supervisor<'_>,
    faults: &[FaultName],
    seed: Option<u64>,
    profile: &str,
) -> Result<(), Diagnostic> {
    let seed = seed.unwrap_or_else(|| rand::random::<u32>().into());
    let mut chaos = Chaos::seeded(Duration::MAX, seed);
    if !faults.is_empty() {
        chaos = chaos.faults(faults.iter().map(|name| name.fault()));
    }
    let profile = match profile {
        "dev" => Profile::DEV,
        "wan" => Profile::WAN,
        _ => Profile::LAN,
    };
    supervisor.output.note(format!("chaos begins in {CALM:?}; to repeat this schedule, add --seed {seed}"));
    for round in chaos.schedule(supervisor.processes.len(), profile) {
        supervisor.watch_until(sleep(CALM + round.calm)).await?;
        supervisor.note(Paint::Bad, "✕", &round.to_string());
        supervisor.processes.inject(&round, STOP_TIMEOUT).await?;
        supervisor.watch_until(sleep(round.duration)).await?;
        supervisor.processes.recover()?;
        match supervisor.processes.ready(START_TIMEOUT).await {
            Ok(()) => supervisor.note(Paint::Good, "↻", "recovered"),
            // The user may have killed or frozen a node, too.
            Err(error) => supervisor.output.warning(&error.to_string()),
        }
    }
    supervisor.output.warning("no fault is injected, because a partition needs at least two nodes");
    Ok(())
}

impl FaultName {
    fn fault(self) -> Fault {
        match self {
            Self::Kill => Fault::Kill,
            Self::KillAll => Fault::KillAll,
            Self::Shutdown => Fault::Shutdown,
            Self::Pause => Fault::Pause,
            Self::Partition => Fault::Partition,
        }
    }
}

/// The additional time before each fault, in which an application in another process can connect.
const CALM: Duration = Duration::from_secs(2);
