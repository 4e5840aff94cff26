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

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use tenure_api::diagnostic::{Code, Diagnostic};
use tenure_cli::shell::output::Output;
use tenure_harness::{Network, Settings};
use tenure_lab::bench::figure::{Figure, median};
use tenure_lab::bench::rig::{Rig, SLOTS_MANY};
use tenure_lab::bench::{kv, tasks};
use tenure_protocol::sorting::OrderBy as _;

use crate::rigs;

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
        .hint("unset TENURE_SECRET_FILE"));
    }
    let (_folder, file) = rigs::new_secret()?;
    let mut modes = [("open", None), ("encrypted", Some(&*file))].map(|(name, secret)| SecurityFigures {
        name,
        secret,
        figures: Vec::new(),
    });
    for round in 1..=rounds {
        for mode in &mut modes {
            let settings = Settings { network: network.cloned(), ..rigs::settings(SLOTS_MANY)? };
            mode.figures.extend(loads(&Rig::start(settings, mode.secret).await?, length).await?);
            output.note(format!("secure.{} {round}/{rounds}", mode.name));
        }
        modes.reverse();
    }
    // The rounds have swapped the modes, and `compare` expects the open one first.
    modes.order_by_key(|mode| mode.secret.is_some());
    Ok(COMPARED.into_iter().flat_map(|(name, unit)| compare(name, unit, &modes)).collect())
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
