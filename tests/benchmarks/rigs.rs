//! Starts the clusters under test. Their nodes run the binary that Cargo has built, or the one in `TENURE_BINARY`.

use std::path::PathBuf;

use tempfile::TempDir;
use tenure_api::diagnostic::Diagnostic;
use tenure_cli::access::secret;
use tenure_harness::{Processes, Settings};
use tenure_lab::bench::rig::{self, CLUSTER, Rig};
use tenure_sdk::client::Client;

use crate::internal;

/// Returns the settings of three nodes that each run up to `slots` tasks concurrently.
pub(super) fn settings(slots: u32) -> Result<Settings, Diagnostic> {
    let program = std::env::var_os("TENURE_BINARY").unwrap_or_else(|| env!("CARGO_BIN_EXE_tenure").into());
    Ok(Settings { program: program.into(), ..rig::settings(slots)? })
}

/// Starts such a cluster, and waits until it is ready.
pub(super) async fn start(slots: u32) -> Result<Rig, Diagnostic> {
    Rig::start(settings(slots)?, None).await
}

/// Starts the processes of a cluster, and does not wait until they are ready.
pub(super) async fn spawn() -> Result<Rig, Diagnostic> {
    let processes = Processes::spawn(settings(1)?)?;
    let client = rig::connect(CLUSTER, &processes.links(), false, None).await?;
    Ok(Rig { client, processes: Some(processes) })
}

/// Returns another client of a cluster on loopback, which knows only this node.
pub(super) async fn client_of(rig: &Rig, index: usize) -> Result<Client, Diagnostic> {
    rig::connect(CLUSTER, &[rig.own()?.link(index)], false, None).await
}

/// Creates the file of a secret in a temporary directory.
pub(super) fn new_secret() -> Result<(TempDir, PathBuf), Diagnostic> {
    let directory = tempfile::tempdir().map_err(internal)?;
    let file = directory.path().join("bench.secret");
    secret::create(&file)?;
    Ok((directory, file))
}
