//! `tenure worker drain` and `undrain`: empty the worker of a node before it is restarted.
//!
//! To *hand over* its files, a node copies the outputs, uploads and logs that it stores to other nodes or to the output
//! store.
//!
//! `drain` repeats a long request until the node runs no more tasks. `finish` then waits for the hand-over, and prints
//! the result. A `Document` is a parsed response together with its original JSON, which the JSON formats print.

use std::time::{Duration, Instant};

use tenure_api::diagnostic::{Code, Diagnostic};
use tenure_api::parse::duration_text;
use tenure_api::tasks::kinds;
use tenure_api::text::counted;
use tenure_api::types::{Document, DrainQuery, DrainedNode};

use crate::cluster::hand_over;
use crate::shell::exit::Exit;
use crate::shell::frame::CommandFrame;
use crate::shell::output::Format;
use crate::shell::retry::PAUSE;

/// Drains the worker of a node, and waits until it runs no more tasks and has handed its files over.
pub(crate) async fn drain(node: &str, frame: &CommandFrame) -> Result<Exit, Diagnostic> {
    let (cluster, begin) = (frame.cluster()?, Instant::now());
    let mut last_response: Option<Document<DrainedNode>> = None;
    loop {
        let max_wait =
            frame.timeout.map_or(POLL_WAIT, |timeout| timeout.saturating_sub(begin.elapsed()).min(POLL_WAIT));
        // The first request does not wait, so that the user learns how many tasks run.
        let wait = if last_response.is_some() { max_wait } else { Duration::ZERO };
        let request = kinds::DRAIN_NODE.document().request(node, &DrainQuery { wait: Some(wait) });
        match cluster.poll(request, wait + hand_over::ANSWER_WAIT).await {
            Ok(drained) => {
                if drained.running == 0 {
                    return finish(drained, begin, frame).await;
                }
                if last_response.is_none() {
                    drained.note.iter().for_each(|note| frame.output.note(note));
                    frame.output.note(format!("waiting for {}: {}", drained.label, tasks(drained.running)));
                }
                last_response = Some(drained);
            }
            // During a failover, the cluster does not respond for a moment.
            Err(error) if last_response.is_some() && error.code.is_retryable() => tokio::time::sleep(PAUSE).await,
            Err(error) => return Err(error),
        }
        if let (Some(timeout), Some(drained)) = (frame.timeout, &last_response)
            && begin.elapsed() >= timeout
        {
            let why = format!(
                "not done within {}: {} still runs {}",
                duration_text(timeout),
                drained.label,
                tasks(drained.running)
            );
            return Err(Diagnostic::new(Code::Timeout, why).hint(
                "the worker gets no new tasks; repeat the command to keep waiting, or undo the drain with `tenure \
                 worker undrain`",
            ));
        }
    }
}

/// Waits until a node that runs no more tasks has handed its files over. Remaining files only cause a warning, because
/// they survive a restart.
async fn finish(mut node: Document<DrainedNode>, begin: Instant, frame: &CommandFrame) -> Result<Exit, Diagnostic> {
    let (files_left, why) = match hand_over::wait(&node.node, begin, frame).await? {
        Some(state) => (state.files, state.obstacle.unwrap_or_else(|| "it needs more time".to_owned())),
        None => (node.stored_outputs.unwrap_or(0), "the contacted node does not know it".to_owned()),
    };
    if files_left > 0 {
        frame.output.warning(&format!("{} has not handed over {}: {why}", node.label, counted(files_left, "file")));
    }
    // The JSON has the count from before the hand-over, so it is updated.
    if let Some(stored) = node.json.get_mut("stored_outputs") {
        *stored = files_left.into();
    }
    Ok(show(&node, frame))
}

/// Gives the worker of a node tasks again.
pub(crate) async fn undrain(node: &str, frame: &CommandFrame) -> Result<Exit, Diagnostic> {
    Ok(show(&frame.cluster()?.fetch(kinds::UNDRAIN_NODE.document().at(node)).await?, frame))
}

fn show(node: &Document<DrainedNode>, frame: &CommandFrame) -> Exit {
    let output = &frame.output;
    match output.format() {
        Format::Json | Format::Jsonl => output.json(node),
        Format::Name => output.line(&node.node),
        Format::Table | Format::Wide if node.is_drained => output.line(format!("{}  drained", node.label)),
        Format::Table | Format::Wide => output.line(format!("{}  gets tasks", node.label)),
    }
    Exit::OK
}

fn tasks(count: u32) -> String {
    if count == 1 { "1 task".to_owned() } else { format!("{count} tasks") }
}

/// The longest wait of one request.
const POLL_WAIT: Duration = Duration::from_secs(10);
