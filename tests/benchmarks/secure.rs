//! Benchmark of the encryption between nodes: it compares clusters that have a secret, and so encrypt their traffic,
//! with clusters that have none.
//!
//! | figure | meaning |
//! |---|---|
//! | `secure.NAME.open` | the figure `NAME` of `kv` or `tasks` without a secret: the median of all rounds |
//! | `secure.NAME.encrypted` | the same with a secret |
//! | `secure.NAME.ratio` | the second value divided by the first |
//!
//! # Invariants
//!
//! * Both modes are measured in each round, in changing order. So a machine that becomes slower or faster meanwhile
//!   affects both.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use tempfile::TempDir;
use tenure_api::diagnostic::{Code, Diagnostic};
use tenure_cli::access::secret;
use tenure_cli::shell::output::Output;
use tenure_harness::Network;
use tenure_protocol::sorting::OrderBy as _;

use super::figure::{Figure, median};
use super::rig::Rig;
use super::{SLOTS_MANY, kv, tasks};

/// The figures of the clusters with or without a secret, of all rounds.
struct SecurityFigures<'a> {
    name: &'static str,
    secret: Option<&'a Path>,
    figures: Vec<Figure>,
}

/// Measures all figures. Each round starts one cluster per mode, on loopback or on this network.
pub(super) async fn measure(
    rounds: u32,
    length: Duration,
    network: Option<&Arc<Network>>,
    output: &Output,
) -> Result<Vec<Figure>, Diagnostic> {
    if std::env::var_os("TENURE_SECRET_FILE").is_some() {
        return Err(Diagnostic::new(
            Code::Usage,
            "`secure` also measures clusters without a secret, but TENURE_SECRET_FILE gives one to every node",
        )
        .hint("run `env -u TENURE_SECRET_FILE tenure bench secure`"));
    }
    let (_folder, file) = new_secret()?;
    let mut modes = [("open", None), ("encrypted", Some(&*file))].map(|(name, secret)| SecurityFigures {
        name,
        secret,
        figures: Vec::new(),
    });
    for round in 1..=rounds {
        for mode in &mut modes {
            mode.figures.extend(loads(&Rig::with(SLOTS_MANY, mode.secret, network.cloned()).await?, length).await?);
            output.note(format!("secure.{} {round}/{rounds}", mode.name));
        }
        modes.reverse();
    }
    // The rounds have swapped the modes, and `compare` expects the open one first.
    modes.order_by_key(|mode| mode.secret.is_some());
    Ok(COMPARED.into_iter().flat_map(|(name, unit)| compare(name, unit, &modes)).collect())
}

/// Creates the file of a secret in a temporary directory.
pub(super) fn new_secret() -> Result<(TempDir, PathBuf), Diagnostic> {
    let directory = tempfile::tempdir()
        .map_err(|error| Diagnostic::new(Code::Config, format!("cannot create a temporary directory: {error}")))?;
    let file = directory.path().join("bench.secret");
    secret::create(&file)?;
    Ok((directory, file))
}

async fn loads(rig: &Rig, length: Duration) -> Result<Vec<Figure>, Diagnostic> {
    let mut figures = kv::writes(rig, 1, length).await?;
    figures.extend(kv::writes(rig, 128, length).await?);
    figures.extend(tasks::single(rig, 256, length).await?);
    Ok(figures)
}

/// Returns the medians of one figure in both modes, and their ratio.
fn compare(name: &str, unit: &'static str, modes: &[SecurityFigures<'_>; 2]) -> [Figure; 3] {
    let [open, encrypted] = modes.each_ref().map(|mode| {
        let values = mode.figures.iter().filter(|figure| figure.name == name).map(|figure| figure.value);
        median(values.collect())
    });
    [
        Figure::new(format!("secure.{name}.open"), open, unit),
        Figure::new(format!("secure.{name}.encrypted"), encrypted, unit),
        Figure::new(format!("secure.{name}.ratio"), encrypted / open, ""),
    ]
}

/// The compared figures, with their units.
const COMPARED: [(&str, &str); 3] =
    [("kv.write_1.p50", "ms"), ("kv.write_128.per_s", "1/s"), ("tasks.256.per_s", "1/s")];

#[cfg(test)]
mod tests {
    use super::super::target::Target;
    use super::*;

    #[test]
    fn medians_are_compared_and_have_targets() {
        let mode = |values: [f64; 3]| {
            let figures = values.map(|value| Figure::new("kv.write_1.p50", value, "ms")).into();
            SecurityFigures { name: "", secret: None, figures }
        };
        let figures = compare("kv.write_1.p50", "ms", &[mode([9.0, 2.0, 1.0]), mode([3.0, 1.0, 4.0])]);
        assert_eq!(figures.map(|figure| figure.value), [2.0, 3.0, 1.5]);
        for (name, _) in COMPARED {
            assert!(Target::of(&format!("secure.{name}.ratio")).is_some(), "{name}");
        }
    }
}
