//! The wait for a node that hands its files over, before it is stopped or removed.

use std::time::{Duration, Instant};

use tenure_api::cluster::roster::{self, HandOver, HandOverQuery};
use tenure_api::diagnostic::{Code, Diagnostic};
use tenure_api::text::counted;

use crate::shell::frame::CommandFrame;
use crate::shell::progress_line::ProgressLine;
use crate::shell::retry::reconnecting;

/// Starts a hand-over, and shows its progress until it ends or `--timeout` has passed since `begin`. Returns its last
/// state, or `None` if the contacted node knows no such node.
pub(crate) async fn wait(node: &str, begin: Instant, frame: &CommandFrame) -> Result<Option<HandOver>, Diagnostic> {
    let (cluster, query) = (frame.cluster()?, HandOverQuery { round: Some(rand::random()) });
    let poll = || cluster.poll(roster::HAND_OVER.request(node, &query), ANSWER_WAIT);
    let left = || frame.timeout.map(|timeout| timeout.saturating_sub(begin.elapsed()));
    let mut progress = ProgressLine::default();
    let mut state = match poll().await {
        Err(error) if error.code == Code::NotFound => return Ok(None),
        state => state?,
    };
    while state.is_working && left() != Some(Duration::ZERO) {
        let (files, mib) = (counted(state.files, "file"), state.bytes.div_ceil(1 << 20));
        progress.show(&format!("waiting for {} to hand over {files} with {mib} MiB", state.label), &frame.output);
        state = reconnecting(left(), &frame.output, poll).await?;
    }
    // The callers deal with outputs that remain.
    if let (0, Some(why)) = (state.files, &state.obstacle) {
        frame.output.warning(&format!("{} may have files that no other node has: {why}", state.label));
    }
    Ok(Some(state))
}

/// Time for which the contacted node may wait for the node with the files.
pub(crate) const ANSWER_WAIT: Duration = Duration::from_secs(4);
