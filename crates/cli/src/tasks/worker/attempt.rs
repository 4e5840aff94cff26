//! One attempt of `tenure worker exec`: its program, output, checkpoint and report.
//!
//! `tenure worker exec` is an external worker that runs a program for each task, and calls `run` for each attempt that
//! it receives. Normally, `run` starts the program, forwards its output and checkpoints to the node, and reports its
//! result. The rest of the file handles three complications:
//!
//! * The worker's node fails, and the worker *moves* to another one. `link` is its connection to the current node, and
//!   `link.settled()` waits until no move is in progress.
//! * The worker reaches no master for longer than its lease (`link.ttl`). During such an *outage*, only attempts with
//!   `--survive-outage` keep running, and they must enforce their own time limits.
//! * The attempt cannot start here, or keeps a draining worker from exiting. It is then *handed back*: the worker tells
//!   the node that the task should run again, without reporting a failure.

use std::fs::File;
use std::io::{self, Read as _, Write as _};
use std::path::Path;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt as _;
use futures_util::future::FusedFuture as _;
use tempfile::NamedTempFile;
use tenure_api::diagnostic::Diagnostic;
use tenure_api::tasks::workers;
use tenure_api::types::{
    AttemptWait, CompleteAttempt, FailAttempt, NewCheckpoint, NewOutput, PolledTask, ReleaseAttempt, decoded, encoded,
};
use tenure_protocol::TaskId;
use tenure_sdk::handler::exec::{Program, ProgramReports};
use tenure_sdk::handler::waits;
use tokio_util::sync::CancellationToken;

use super::link::WorkerLink;
use super::running::RunningAttempts;
use super::temporary_files::on_disk;
use crate::shell::retry::PAUSE;
use crate::tasks::cut;

/// Runs the program for one attempt and reports the result.
///
/// It waits until the attempt's GPUs are free, and creates its files. While the program runs, its output, progress and
/// checkpoint are sent to the node. Afterwards, the last checkpoint and output are sent, and then the result. An
/// attempt that was stopped reports no failure, and one that keeps the worker from exiting is handed back.
///
/// `running` lists all attempts of this worker, and `stop` is cancelled when this attempt must stop.
pub(super) async fn run(
    link: &WorkerLink,
    program: &Arc<Program>,
    task: &PolledTask,
    running: &RunningAttempts,
    stop: &CancellationToken,
) -> Result<(), Diagnostic> {
    // During an outage, the worker may have stopped attempts that the next node never learns of. That node may then
    // assign their GPUs to this attempt while their programs are still exiting.
    while running.is_any_taken(&task.gpu_ids, task.fence) {
        if stop.run_until_cancelled(tokio::time::sleep(PAUSE)).await.is_none() {
            confirm_stop(link, task).await;
            return Ok(());
        }
    }

    // Create the attempt's files: one for the checkpoint, and `reports`, through which the running program passes on
    // its output, its progress, and the task that it waits for.
    let mut last_checkpoint =
        decoded(task.checkpoint.as_deref(), task.checkpoint_encoding.as_ref()).unwrap_or_default();
    let file_inputs = (program.clone(), task.clone(), last_checkpoint.clone());
    let create_files = async {
        let steps = if task.has_steps { link.stored_steps(&task.id).await } else { Ok(Vec::new()) };
        let steps = steps.map_err(|error| format!("cannot read the stored steps: {}", error.message))?;
        on_disk(move || {
            let (program, task, checkpoint) = file_inputs;
            Ok((create_checkpoint_file(&checkpoint)?, program.reports(&task, steps)?))
        })
        .await
    };
    let may_repeat = !task.at_most_once;
    let (checkpoint_file, reports) = match create_files.await {
        Ok(files) => files,
        Err(message) => {
            let (attempt, fence) = (task.attempt.clone(), task.fence);
            let failure = FailAttempt { attempt, fence, message, not_started: true, ..FailAttempt::default() };
            return link.report(Err(failure), Duration::ZERO).await;
        }
    };

    // Run the program. Zero means that the attempt survives no outage, or has no time limit.
    let (max_outage, time_limit) = (survival(task), Duration::from_millis(task.timeout_ms));
    // These record why the program was stopped: it has exceeded its time limit, or it keeps the worker from exiting.
    let (time_limit_exceeded, blocks_exit) = (CancellationToken::new(), CancellationToken::new());
    // This future completes when the program must be stopped. Its value is the time that the program gets to exit.
    let must_stop = async {
        // In an outage, no node orders the stop at the time limit.
        let overdue = tokio::time::sleep(time_limit + ORDER_TIMEOUT);
        tokio::select! {
            () = stop.cancelled() => {}
            () = overdue, if !max_outage.is_zero() && !time_limit.is_zero() => time_limit_exceeded.cancel(),
            () = stalled(link, running, &reports), if may_repeat => blocks_exit.cancel(),
        }
        link.grace_period()
    };
    let node = link.node();
    let program_exited = CancellationToken::new();
    let run_program =
        program.run(task, &node, checkpoint_file.path(), &reports, must_stop).inspect(|_| program_exited.cancel());
    let mut log_upload = pin!(send_output(link, task, &reports).fuse());
    // While the program runs, send its output and checkpoint, and record its progress.
    let send_updates = async {
        loop {
            tokio::select! {
                () = program_exited.cancelled() => break,
                () = &mut log_upload => {}
                () = tokio::time::sleep(CHECKPOINT_INTERVAL) => {
                    running.set_progress(task.fence, reports.progress());
                    running.set_waiting(task.fence, link.can_move() && reports.is_waiting());
                    save_checkpoint(link, task.fence, checkpoint_file.path(), &mut last_checkpoint).await;
                }
            }
        }
    };
    // Keep the node informed of the task that the program waits for, if any.
    let report_waits = waits::follow(|| reports.awaited(), |awaited| report_wait(link, task.fence, awaited));
    // A checkpoint that waits for an unreachable node must not delay the stop of the program.
    let (mut outcome, ..) = tokio::join!(run_program, send_updates, program_exited.run_until_cancelled(report_waits));

    // The program has ended, so its resources are free, although its result is not reported yet.
    running.note_exit(task.fence);
    if time_limit_exceeded.is_cancelled() {
        outcome = Err(timed_out(task, time_limit, outcome.err().unwrap_or_default()));
    }
    // A warning about the result is also printed in the worker's own output.
    if let Ok(CompleteAttempt { warning: Some(warning), .. }) = &outcome {
        cut::pass_on(&task.id, warning, &link.output);
    }

    // The next attempt may follow a stop soon, so the checkpoint goes before the rest of the log.
    if outcome.is_err() {
        let saved = save_checkpoint(link, task.fence, checkpoint_file.path(), &mut last_checkpoint);
        // After a stop, the node may be lost.
        let save_timeout = if stop.is_cancelled() { LAST_CHECKPOINT_TIMEOUT } else { Duration::MAX };
        let _ = tokio::time::timeout(save_timeout, saved).await;
    }
    if !max_outage.is_zero() && !log_upload.is_terminated() {
        // Give the log time to be sent after an outage. The worker notices an outage within one lease, and the result
        // could not be reported before the outage ends anyway.
        let outage_ended = tokio::time::sleep(link.ttl).then(|()| link.settled());
        tokio::select! {
            () = &mut log_upload => {}
            () = outage_ended => {}
            () = stop.cancelled() => {}
        }
    }
    if !log_upload.is_terminated() {
        // The result is more important than the rest of the log.
        let _ = tokio::time::timeout(OUTPUT_TIMEOUT, log_upload).await;
    }

    // Tell the node how the attempt has ended.
    if outcome.is_err() && stop.is_cancelled() {
        // The node knows that this attempt was stopped, or that this process is leaving.
        confirm_stop(link, task).await;
        return Ok(());
    }
    if blocks_exit.is_cancelled() {
        link.output.note(format!("{}: is handed back: {STALLED}", task.attempt));
        return release(link, task.fence, STALLED).await;
    }
    report_end(link, outcome, max_outage, stop).await
}

/// Returns the failure of an attempt that has exceeded its time limit, with the details of its program's own failure.
fn timed_out(task: &PolledTask, limit: Duration, own_failure: FailAttempt) -> FailAttempt {
    let (attempt, message) = (task.attempt.clone(), format!("timed out after {limit:?}"));
    FailAttempt { attempt, fence: task.fence, message, retry: Some(true), not_started: false, ..own_failure }
}

/// Reports the result or the failure of an attempt. `max_outage` is the longest outage that the attempt survives.
async fn report_end(
    link: &WorkerLink,
    outcome: Result<CompleteAttempt, FailAttempt>,
    max_outage: Duration,
    stop: &CancellationToken,
) -> Result<(), Diagnostic> {
    // The report of an attempt that survives outages is retried for a long time. If the attempt is stopped meanwhile,
    // the worker gives the report up after one more lease period.
    let given_up = async {
        stop.cancelled().await;
        tokio::time::sleep(link.ttl).await;
    };
    tokio::select! {
        reported = link.report(outcome, max_outage) => reported,
        () = given_up, if !max_outage.is_zero() => Ok(()),
    }
}

/// Tells the node that the resources of a stopped attempt are free. If this fails, the next poll tells it.
async fn confirm_stop(link: &WorkerLink, task: &PolledTask) {
    if !task.resources.is_empty() {
        // Wait for a move to end first. The worker may have told the next node that it holds this attempt, and that
        // node must then receive the release.
        let released = link.settled().then(|()| release(link, task.fence, "the program was stopped"));
        let _ = tokio::time::timeout(CONFIRM_TIMEOUT, released).await;
    }
}

/// Hands back an attempt whose program has ended.
async fn release(link: &WorkerLink, fence: u64, why: &str) -> Result<(), Diagnostic> {
    let mut release = ReleaseAttempt::default();
    (release.fence, release.message) = (fence, why.to_owned());
    link.call(workers::RELEASE, &release).await.map(drop)
}

/// Returns the time for which an attempt keeps running after the worker's lease has ended (`--survive-outage`).
pub(super) fn survival(task: &PolledTask) -> Duration {
    Duration::from_millis(task.survive_outage_ms.unwrap_or_default())
}

/// Returns when a program keeps its draining worker from exiting: it has waited for the same task for a while, and no
/// worker starts that task.
async fn stalled(link: &WorkerLink, running: &RunningAttempts, reports: &ProgramReports) {
    let mut earlier = None;
    loop {
        tokio::time::sleep(STALL_TIMEOUT).await;
        let awaited = reports.awaited();
        // The program must wait for the same task at two successive checks.
        if std::mem::replace(&mut earlier, awaited) == awaited
            && let Some(awaited) = awaited
            && link.is_held_up_by(awaited, running).await
        {
            return;
        }
    }
}

/// Tells the node for which task a program waits.
async fn report_wait(link: &WorkerLink, fence: u64, awaited: Option<TaskId>) -> Result<(), Diagnostic> {
    let mut wait = AttemptWait::default();
    (wait.fence, wait.task) = (fence, awaited.map(|task| task.to_string()));
    link.call(workers::WAIT, &wait).await.map(drop)
}

/// Sends the output of a program to the node, for the log of the attempt, until the program has ended.
async fn send_output(link: &WorkerLink, task: &PolledTask, reports: &ProgramReports) {
    let (fence, mut position) = (task.fence, 0);
    loop {
        let (offset, bytes, is_last) = reports.output(position).await;
        if !bytes.is_empty() {
            if !survival(task).is_zero() {
                // The old node may accept the output as the outage ends, but the log is read at the new node.
                link.settled().await;
            }
            let (output, output_encoding) = encoded(&bytes);
            let new = NewOutput { fence, offset: Some(offset), output: output.unwrap_or_default(), output_encoding };
            match link.call(workers::LOG, &new).await {
                Ok(_) => position = offset + bytes.len() as u64,
                Err(error) if error.code.is_retryable() => tokio::time::sleep(PAUSE).await,
                // The node does not know the attempt any more.
                Err(_) => return,
            }
        } else if is_last {
            return;
        }
        // Many programs write line by line. One request takes several lines.
        if bytes.len() < OUTPUT_MIN {
            tokio::time::sleep(OUTPUT_INTERVAL).await;
        }
    }
}

/// Creates the file with the last checkpoint, which the program can replace.
fn create_checkpoint_file(last_checkpoint: &[u8]) -> io::Result<NamedTempFile> {
    let mut file = NamedTempFile::with_prefix("tenure-checkpoint-")?;
    file.write_all(last_checkpoint)?;
    file.flush()?;
    Ok(file)
}

/// Stores the checkpoint if the program has changed it. The next call tries again if this fails.
async fn save_checkpoint(link: &WorkerLink, fence: u64, path: &Path, last_checkpoint: &mut Vec<u8>) {
    let mut written = Vec::new();
    let is_file = std::fs::metadata(path).is_ok_and(|about| about.is_file());
    let is_read =
        is_file && File::open(path).and_then(|file| file.take(CHECKPOINT_MAX + 1).read_to_end(&mut written)).is_ok();
    // A program empties the file before it writes the next checkpoint.
    if !is_read || written.is_empty() || written == *last_checkpoint {
        return;
    }
    if written.len() as u64 > CHECKPOINT_MAX {
        // The oversized checkpoint is kept in `last_checkpoint`, so that a series of them gets only one note.
        if last_checkpoint.len() as u64 <= CHECKPOINT_MAX {
            link.output
                .note(format!("a checkpoint is not stored: it has more than {CHECKPOINT_MAX} bytes (fence {fence})"));
        }
        *last_checkpoint = written;
        return;
    }
    let (checkpoint, checkpoint_encoding) = encoded(&written);
    let new = NewCheckpoint { fence, checkpoint: checkpoint.unwrap_or_default(), checkpoint_encoding };
    if link.call(workers::CHECKPOINT, &new).await.is_ok() {
        *last_checkpoint = written;
    }
}

/// Time for which a parent waits for one task, before a draining worker may hand it back.
const STALL_TIMEOUT: Duration = Duration::from_secs(10);

const STALLED: &str = "the worker stops, and the awaited task does not start";

/// Time for sending the checkpoint of a program that was stopped.
const LAST_CHECKPOINT_TIMEOUT: Duration = Duration::from_secs(2);

/// Time for telling the node that a stopped program has ended.
const CONFIRM_TIMEOUT: Duration = Duration::from_secs(1);

/// Interval between two reads of the checkpoint of a program.
const CHECKPOINT_INTERVAL: Duration = Duration::from_millis(500);

/// Pause after a request with little output of a program.
const OUTPUT_INTERVAL: Duration = Duration::from_millis(100);

/// If a request carries at least this many bytes of output, the next request follows without that pause.
const OUTPUT_MIN: usize = 64 * 1024;

/// Time for sending the rest of the output of a program that has ended.
const OUTPUT_TIMEOUT: Duration = Duration::from_secs(2);

/// Maximum size of a checkpoint, in bytes.
const CHECKPOINT_MAX: u64 = 256 * 1024;

/// Time after its timeout at which an attempt that survives outages is stopped, even without an order from the node.
const ORDER_TIMEOUT: Duration = Duration::from_secs(1);
