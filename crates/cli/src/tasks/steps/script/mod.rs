//! `tenure step`: runs a command of a shell script as a step of its task.
//!
//! Suppose that a script calls `tenure step build -- make`, and its node dies later. In the next attempt, the same call
//! prints the stored stdout of `make` instead of running it again.
//!
//! The step's *effects* are changes to keys and counters, which the command writes into the file that `TENURE_EFFECTS`
//! names. `StepFiles` manages that file and those that the steps of an attempt share, and `AttemptScope` identifies the
//! attempt from the script's environment.
//!
//! Suppose that a script runs `tenure step card … || tenure step wallet …`. The failure of `card` is only noted in a
//! file at first, so that a retry can run the step again. But `wallet` stores that failure before it begins, and later
//! attempts then take the same branch.
//!
//! # Invariants
//!
//! * The command does not run if its step is stored, or if the cluster could not be told of it. It does not run as a
//!   new step if the script has missed a stored one.
//! * The failure of a command is stored before the command of a later step runs, except with `--rerun`.
//! * A command that has succeeded is stored, even if the reader of stdout has closed it. If the cluster cannot keep its
//!   stdout or its effects, the step is stored as failed. So it does not run again, and no attempt continues with a
//!   part of its value.

mod child;
mod failure;
mod probe;
mod scope;
mod script_step;
mod undo;

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::io;
use std::path::Path;
use std::time::{Duration, Instant};

use clap::builder::NonEmptyStringValueParser;
use tenure_api::diagnostic::{Code, Diagnostic};
use tenure_api::parse;
use tenure_api::types::{NewTask, Step, StepState};
use tenure_protocol::sorting::CollectTree as _;
use tenure_sdk::handler::exec::{PRIVATE_DIRECTORY, STEP_KEY, StepFiles};
use tenure_state::bounds::MAX_STEP_VALUE;

use self::child::{CapturedStdout, ChildEnd};
use self::failure::CommandFailure;
use self::scope::AttemptScope;
use self::script_step::{ScriptStep, Success};
use crate::shell::exit::Exit;
use crate::shell::frame::CommandFrame;
use crate::shell::output::Output;
use crate::shell::signals::Interrupts;
use crate::tasks::options::folder;

/// `tenure step NAME -- CMD`
#[derive(Debug, clap::Args)]
pub struct Args {
    /// Name of the step, which must be unique within the task
    name: String,
    /// Shell command that compensates for this step. It runs as an `exec` task if the task finishes without a result,
    /// and receives the same TENURE_STEP_KEY
    #[arg(long, value_name = "COMMAND", value_parser = NonEmptyStringValueParser::new())]
    undo: Option<String>,
    /// Run the undo command only on nodes with this label, instead of the labels that the task needs; may be repeated
    #[arg(long, requires = "undo", value_parser = parse::label, value_name = "KEY=VALUE")]
    undo_needs: Vec<(String, String)>,
    /// If the command fails, store its exit code and stdout immediately, and not only when a later step begins
    #[arg(long)]
    keep_failure: bool,
    /// If the command fails, run it again in the next attempt, even if a later step has begun. Overrides --keep-failure
    #[arg(long)]
    rerun: bool,
    /// Command to run
    #[arg(last = true, required = true, value_name = "CMD")]
    command: Vec<OsString>,
}

pub(crate) async fn run(args: Args, frame: &CommandFrame) -> Result<Exit, Diagnostic> {
    // The name is checked here and not by clap. The last line of stderr becomes the error of the task, and the last
    // line of a clap error does not say what is wrong.
    super::parse_name(&args.name).map_err(|why| Diagnostic::new(Code::Usage, why))?;
    let (scope, output) = (AttemptScope::read(|name| std::env::var(name).ok())?, &frame.output);
    // Reserve the step's name. The claim returns `None` if this attempt has already used it. The name becomes free
    // again when this process exits, unless `files.finish()` keeps it for the rest of the attempt.
    let files = StepFiles::claim(&args.name).map_err(unwritten)?.ok_or_else(|| script_step::used_twice(&args.name))?;
    if let Some(why) = files.why_paused() {
        return Err(await_pause(why).await);
    }

    // `record` sends the requests about the step's record in the cluster.
    let record = ScriptStep::new(&scope, &args.name, frame)?;
    match record.stored().await? {
        None => pause_if_missed(&files).await?,
        Some(stored) if stored.state == StepState::Pending => {}
        // An earlier attempt has finished the step, so repeat its stdout and exit code without running the command.
        Some(stored) => {
            files.finish();
            if stored.state == StepState::Done && is_in_private_directory() {
                files.note_lost_files().map_err(unwritten)?;
                output.warning(&format!(
                    "the step `{}` is stored and does not run again, but any files that it wrote were removed with the \
                     private directory of its attempt; create such files outside `tenure step`, or on shared storage",
                    args.name
                ));
            }
            let stdout = stored.output().or_else(|| CommandFailure::of(&stored)?.stdout());
            let write_error = output.try_bytes(&stdout.unwrap_or_default()).err();
            return exit_of(&stored, write_error, output);
        }
    }

    // The script has continued after these failures, so later attempts must get them, too.
    for (failed, detail) in files.earlier_failures().map_err(unwritten)? {
        let failure: CommandFailure = serde_json::from_str(&detail).map_err(|error| unwritten(error.into()))?;
        ScriptStep::new(&scope, failed.name(), frame)?.store_failure(&failure, Duration::ZERO).await?;
        failed.finish();
    }

    // The command and its undo command get this key in `TENURE_STEP_KEY`.
    let key = scope.key(&args.name);
    // Tell the cluster that this step was reached, because the command may be interrupted after its side effect.
    // Recording the undo command does that. A step without one is *blamed*, so a replay repeats it if it fails.
    if let Some(undo) = args.undo_task(&key, &record).await? {
        record.add_undo(undo).await?;
    } else {
        record.blame().await?;
    }

    // Run the command.
    let variables = [(STEP_KEY, OsString::from(key)), ("TENURE_EFFECTS", files.effects_path().into_os_string())];
    let (mut interrupts, started_at) = (Interrupts::listen(), Instant::now());
    let run_result = child::run(&args.command, &variables, &mut interrupts, output).await;
    let child_end =
        run_result.map_err(|error| Diagnostic::new(Code::Internal, format!("cannot run the step: {error}")))?;
    let took = started_at.elapsed();

    // Store its outcome, or note its failure for a later step.
    let note_failure = |exit: Exit, stdout: Option<&[u8]>| -> Result<Exit, Diagnostic> {
        if !args.rerun {
            files.note_failure(&CommandFailure::new(exit, stdout).detail()).map_err(unwritten)?;
        }
        Ok(exit)
    };
    let (stored_or_signal, write_error) = match child_end {
        ChildEnd::Succeeded(printed) => {
            let store = record.store(success(&printed, &files)?, took);
            (with_grace(store, interrupts.next()).await, printed.write_error)
        }
        ChildEnd::Failed(exit, printed) if args.keep_failure && !args.rerun => {
            // The command may have failed because its attempt is being stopped. That failure must not be stored as the
            // step's outcome.
            if tokio::time::timeout(SIGNAL_LAG, interrupts.next()).await.is_ok() {
                return note_failure(exit, printed.whole());
            }
            let failure = CommandFailure::new(exit, printed.whole());
            (with_grace(record.store_failure(&failure, took), interrupts.next()).await, None)
        }
        ChildEnd::Failed(exit, printed) => return note_failure(exit, printed.whole()),
        ChildEnd::Stopped(exit) => return note_failure(exit, Some(b"".as_slice())),
    };
    // The outer error is the exit code of a signal that arrived while the step was being stored.
    let stored = match stored_or_signal {
        Ok(stored) => stored?,
        Err(exit) => return Ok(exit),
    };
    files.finish();
    exit_of(&stored, write_error, output)
}

/// Pauses the task if the script has missed a stored step. A background job may be about to reach that step, so the
/// script gets some time.
async fn pause_if_missed(files: &StepFiles) -> Result<(), Diagnostic> {
    let begin = Instant::now();
    while let Some(why) = files.why_missed() {
        if begin.elapsed() >= CATCH_UP {
            files.pause(&why).map_err(unwritten)?;
            return Err(await_pause(why).await);
        }
        tokio::time::sleep(CATCH_UP_INTERVAL).await;
    }
    Ok(())
}

/// Waits for the worker to stop the script, which must not mistake the pause for a failure of the step.
async fn await_pause(why: String) -> Diagnostic {
    tokio::time::sleep(STOP_TIMEOUT).await;
    Diagnostic::new(Code::Conflict, why)
}

fn unwritten(error: io::Error) -> Diagnostic {
    Diagnostic::new(Code::Internal, format!("cannot use the files of the step: {error}"))
}

/// Returns the exit code of a stored step, which is the same in each attempt. `write_error` is a failure to print the
/// step's stdout, which then determines the exit code.
fn exit_of(step: &Step, write_error: Option<io::Error>, output: &Output) -> Result<Exit, Diagnostic> {
    if step.state == StepState::Done {
        return Ok(write_error.map_or(Exit::OK, |error| output.unwritten(&error)));
    }
    let why = format!("step `{}` has failed permanently: {}", step.name, step.error.as_deref().unwrap_or_default());
    // A step that has failed for another reason than its command, such as too much stdout, has no exit code.
    let Some(failure) = CommandFailure::of(step) else {
        let hint = "later attempts do not run this step again; to run it again, replay the task from this step";
        return Err(Diagnostic::new(Code::TaskFailed, why).hint(hint));
    };
    let loss = if failure.stdout().is_none() { "; its stdout is too long to keep" } else { "" };
    output.note(why + loss);
    Ok(Exit(failure.exit_code))
}

impl Args {
    /// Returns the task of the undo command, if the user has named one.
    async fn undo_task(&self, key: &str, record: &ScriptStep<'_>) -> Result<Option<NewTask>, Diagnostic> {
        let Some(script) = &self.undo else { return Ok(None) };
        let needs: BTreeMap<_, _> = self.undo_needs.iter().cloned().collect_tree();
        if let Some((label, _)) = self.undo_needs.iter().find(|(label, value)| needs[label] != *value) {
            return Err(Diagnostic::new(Code::Usage, format!("--undo-needs has two values for `{label}`")));
        }
        // A private directory is removed with its attempt. `folder(None)` is the current directory.
        let current = if is_in_private_directory() { None } else { Some(folder(None)?) };
        // The undo task inherits the settings with which this step's task was submitted.
        let mut declared = record.declared().await.map_err(script_step::unrecorded)?;
        if !needs.is_empty() {
            declared.needs = needs;
        }
        Ok(Some(declared.undo_task(script, key, current)))
    }
}

/// Returns true if this process runs in the workspace of its attempt, which is removed when the attempt ends.
fn is_in_private_directory() -> bool {
    std::env::var_os(PRIVATE_DIRECTORY).is_some_and(|path| is_inside(Path::new("."), Path::new(&path)))
}

/// Returns true if both directories exist, and the first is the second or lies below it.
fn is_inside(directory: &Path, top: &Path) -> bool {
    directory.canonicalize().is_ok_and(|directory| top.canonicalize().is_ok_and(|top| directory.starts_with(top)))
}

/// Waits until a step is stored, or returns the exit code of a signal that arrives first.
///
/// The command has finished its work, so after a signal the request still gets [`GRACE`] to complete. The exception is
/// a signal within the first [`SIGNAL_LAG`]. The command may have got that signal too, and exited early with incomplete
/// output, so the request is dropped immediately.
async fn with_grace<T>(store: impl Future<Output = T>, interrupt: impl Future<Output = Exit>) -> Result<T, Exit> {
    let (mut store, begin) = (Box::pin(store), Instant::now());
    let exit = tokio::select! {
        biased;
        exit = interrupt => exit,
        stored = &mut store => return Ok(stored),
    };
    if begin.elapsed() >= SIGNAL_LAG {
        let _ = tokio::time::timeout(GRACE, store).await;
    }
    Err(exit)
}

/// Returns the value and the effects of a command that has succeeded.
fn success<'a>(printed: &'a CapturedStdout, files: &StepFiles) -> Result<Success<'a>, Diagnostic> {
    let effects = files.effects();
    // Checked afterwards, because the file may be emptied while it is read.
    if !files.is_intact() {
        let why = "the step is not stored: its node is short of space, and has emptied the files of the attempt";
        return Err(Diagnostic::new(Code::TaskFailed, why));
    }
    Ok(match (printed.whole(), effects) {
        (Some(value), Ok(effects)) => Success::Whole(value, effects),
        (Some(_), Err(why)) => Success::Unusable(why),
        (None, _) => Success::Unusable(format!(
            "its stdout has more than the {} KiB that a step keeps; redirect it inside the step, \
             as in sh -c 'CMD > FILE'",
            MAX_STEP_VALUE / 1024
        )),
    })
}

/// Time by which a command may see a signal before this process does. The command may then exit with 0 although its
/// output is incomplete.
const SIGNAL_LAG: Duration = Duration::from_millis(50);

/// Time in which the other processes of a script must reach their stored steps, before a new step pauses the task.
const CATCH_UP: Duration = Duration::from_secs(10);

/// Interval between two checks whether they have.
const CATCH_UP_INTERVAL: Duration = Duration::from_millis(20);

/// Time for which a step waits to be stopped after it has asked for a pause.
const STOP_TIMEOUT: Duration = Duration::from_secs(30);

/// Time for storing a finished step after a signal. A node sends SIGKILL after 1.6 s.
const GRACE: Duration = Duration::from_secs(1);

#[cfg(test)]
mod tests {
    use std::future::pending;

    use tokio::sync::oneshot;

    use super::*;

    async fn late_signal(sent: oneshot::Sender<()>) -> Exit {
        tokio::time::sleep(2 * SIGNAL_LAG).await;
        let _ = sent.send(());
        Exit::TERMINATED
    }

    #[tokio::test]
    async fn a_finished_step_is_stored_after_a_signal_but_not_for_ever() {
        let (sent, signalled) = oneshot::channel();
        let mut is_stored = false;
        let store = async {
            is_stored = signalled.await.is_ok();
        };
        assert_eq!(with_grace(store, late_signal(sent)).await, Err(Exit::TERMINATED));
        assert!(is_stored);
        assert_eq!(with_grace(pending::<()>(), late_signal(oneshot::channel().0)).await, Err(Exit::TERMINATED));
    }

    #[test]
    fn a_script_that_has_left_its_private_directory_is_not_inside_it() {
        let [private, shared] = [(); 2].map(|()| tempfile::tempdir().unwrap());
        let [below, link] = ["below", "link"].map(|name| private.path().join(name));
        std::fs::create_dir(&below).unwrap();
        std::os::unix::fs::symlink(shared.path(), &link).unwrap();
        let directories = [private.path(), below.as_path(), link.as_path(), shared.path()];
        assert_eq!(directories.map(|path| is_inside(path, private.path())), [true, true, false, false]);
    }
}
