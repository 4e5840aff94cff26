//! The lines that `tenure dev` prints while its cluster runs: the faults, the restarts, and each change of the master.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use futures_util::future::select_ok;
use serde_json::json;
use tenure_api::cluster::status;
use tenure_api::types::Master;
use tenure_cli::shell::context::Context;
use tenure_cli::shell::output::{Output, Paint};
use tenure_harness::chaos::{Event, Timeline};

use super::LOOK_EVERY;

/// Returns a timeline that prints its events on stderr. While `is_followed` is set, they also go to stdout as JSON.
pub(super) fn timeline(output: Output, is_followed: Arc<AtomicBool>) -> Timeline {
    Timeline::new(move |_, event, text| {
        let symbol = |paint, symbol| output.paint_err(paint, output.symbol(symbol));
        match event {
            Event::Note | Event::Report => output.note(text),
            // Further lines are the end of a log.
            Event::Warning => {
                let mut lines = text.lines();
                output.warning(lines.next().unwrap_or_default());
                lines.for_each(|line| output.note(line));
            }
            Event::Failure => output.note(format!("{} {text}", symbol(Paint::Bad, "✕"))),
            Event::Recovery => output.note(format!("{} {text}", symbol(Paint::Good, "↻"))),
        }
        if is_followed.load(Ordering::Relaxed) {
            let (is_warning, is_report) = (event == Event::Warning, event == Event::Report);
            output.json_line(json!({ "event": text, "is_warning": is_warning, "is_report": is_report }));
        }
    })
}

/// Prints each new master after this epoch, and keeps the context file in place, through which other terminals find the
/// cluster.
pub(super) async fn masters(nodes: &[SocketAddr], mut epoch: u64, context: &Context, output: &Output) -> ! {
    loop {
        tokio::time::sleep(LOOK_EVERY).await;
        context.keep();
        if let Some(master) = master(nodes).await.filter(|master| master.epoch > epoch) {
            epoch = master.epoch;
            output.note(format!("{} {} is master, epoch {epoch}", output.symbol("★"), master.master_label));
        }
    }
}

/// Returns the master from the first node that knows one. Asks a few nodes concurrently, because one may be frozen.
async fn master(nodes: &[SocketAddr]) -> Option<Master> {
    let ask = async |node: SocketAddr| {
        tenure_harness::ask::<Master>(node, &status::MASTER.path(()))
            .await
            .filter(|master| master.master_is_fresh)
            .ok_or(())
    };
    for some in nodes.chunks(ASKED_TOGETHER) {
        if let Ok((master, _)) = select_ok(some.iter().map(|node| Box::pin(ask(*node)))).await {
            return Some(master);
        }
    }
    None
}

const ASKED_TOGETHER: usize = 3;
