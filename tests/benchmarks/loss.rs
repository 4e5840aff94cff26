//! Benchmark of writes while some of the packets between the nodes are lost. The client loses none.
//!
//! | figure | meaning |
//! |---|---|
//! | `loss_0.per_s` | writes per second without loss |
//! | `loss_N.rate_share` | writes per second while N percent of the packets are lost, in percent of that rate |
//! | `loss_N.leader_changes` | new epochs in that time |

use std::sync::Arc;
use std::time::Duration;

use tenure_api::diagnostic::Diagnostic;
use tenure_cli::shell::output::Output;
use tenure_harness::{Network, Settings};
use tenure_lab::bench::figure::Figure;
use tenure_lab::bench::kv;
use tenure_lab::bench::rig::Rig;

use crate::{internal, rigs};

/// Measures all figures. The caller must be inside the network.
pub(super) async fn measure(network: &Arc<Network>, output: &Output) -> Result<Vec<Figure>, Diagnostic> {
    let mut rig = Rig::start(Settings { network: Some(network.clone()), ..rigs::settings(1)? }, None).await?;
    let lossless = writes_per_s(&rig).await?;
    let mut figures = vec![Figure::new("loss_0.per_s", lossless, "1/s")];
    for percent in [5, 10, 20] {
        rig.mend().await?;
        let epoch_before = epoch(&rig).await?;
        network.lose(percent)?;
        let rate = writes_per_s(&rig).await?;
        network.lose(0)?;
        let changes = epoch(&rig).await? - epoch_before;
        output.note(format!("{percent} % packet loss: {rate:.0} writes per second"));
        figures.push(Figure::new(format!("loss_{percent}.rate_share"), 100.0 * rate / lossless, "%"));
        figures.push(Figure::new(format!("loss_{percent}.leader_changes"), changes as f64, ""));
    }
    Ok(figures)
}

async fn writes_per_s(rig: &Rig) -> Result<f64, Diagnostic> {
    let figures = kv::writes(rig, WRITES_IN_FLIGHT, LENGTH).await?;
    Ok(figures.iter().find(|figure| figure.name.ends_with(".per_s")).expect("a load has a rate").value)
}

async fn epoch(rig: &Rig) -> Result<u64, Diagnostic> {
    let status = rig.own()?.status(rig.master().await?).await;
    status.map(|status| status.epoch).ok_or_else(|| internal("the master does not respond"))
}

const WRITES_IN_FLIGHT: usize = 16;

/// The duration of the measurement for one rate of loss.
const LENGTH: Duration = Duration::from_secs(20);
