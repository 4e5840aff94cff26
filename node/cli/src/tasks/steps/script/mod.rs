//! `tenure step`: runs a command of a shell script as a step of its task.
//!
//! Suppose that a script calls `tenure step build -- make`, and its node dies later. In the next attempt, the same call
//! prints the stored stdout of `make` instead of running it again.
//!
//! The step's *effects* are changes to keys and counters, which the command writes into the file that `TENURE_EFFECTS`
//! names. `StepFiles` manages that file, and `AttemptScope` identifies the attempt from the script's environment.
//!
//! To *blame* a step is to tell the cluster that the script is at this step, so that a replay runs it again if the
//! attempt fails there. Suppose that `--keep-failure` has stored a failure of the step `test`. If the script fails
//! right afterwards, a replay should run `test` again. But if the script handles the failure and calls the step
//! `notify`, the blame moves to `notify`. A replay then keeps the failure of `test`, and takes the same branch.
//!
//! # Invariants
//!
//! * The command does not run if its step is stored, or if its undo command could not be recorded.
//! * A command that was told to stop stores nothing. Neither does one that fails, except with `--keep-failure`.
//! * After a failure that `--keep-failure` has stored, the cluster is told of each step before its command runs.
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

use api::diagnostic::{Code, Diagnostic};
use api::parse;
use api::types::{NewTask, Step, StepState};
use clap::builder::NonEmptyStringValueParser;
use protocol::sorting::CollectTree as _;
use protocol::state::bounds::MAX_STEP_VALUE;
use sdk::handler::exec::{PRIVATE_DIRECTORY, STEP_KEY, StepFiles};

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
    /// If the command fails, store its exit code and stdout, so that later attempts get the same failure without
    /// running it
    #[arg(long)]
    keep_failure: bool,
    /// If the command fails, run it again in the next attempt. This is the default, and overrides --keep-failure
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
    let claimed = StepFiles::claim(&args.name)
        .map_err(|error| Diagnostic::new(Code::Internal, format!("cannot create the files of the step: {error}")))?;
    let files = claimed.ok_or_else(|| script_step::used_twice(&args.name))?;

    // `record` sends the requests about the step's record in the cluster.
    let record = ScriptStep::new(&scope, &args.name, frame)?;
    // If an earlier attempt has stored the step, repeat its stdout and exit code without running the command.
    if let Some(stored) = record.finished().await? {
        files.finish();
        // The private directory is the attempt's workspace, which is removed when the attempt ends.
        let private_directory = std::env::var_os(PRIVATE_DIRECTORY);
        if stored.state == StepState::Done
            && private_directory.is_some_and(|path| is_inside(Path::new("."), Path::new(&path)))
        {
            output.warning(&format!(
                "the step `{}` is stored and does not run again, but any files that it wrote were removed with the \
                 private directory of its attempt; create such files outside `tenure step`, or on shared storage",
                args.name
            ));
        }
        let stdout = stored.output().or_else(|| CommandFailure::of(&stored)?.stdout());
        let write_error = output.try_bytes(&stdout.unwrap_or_default()).err();
        return args.exit_of(&stored, write_error, &record, output).await;
    }

    // The command and its undo command get this key in `TENURE_STEP_KEY`.
    let key = scope.key(&args.name);
    // Tell the cluster that this step was reached, because the command may be interrupted after its side effect.
    // Recording the undo command does that, and a step without one is blamed.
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

    // Store its outcome.
    let (stored_or_signal, write_error) = match child_end {
        ChildEnd::Succeeded(printed) => {
            let store = record.store(success(&printed, &files)?, took);
            (with_grace(store, interrupts.next()).await, printed.write_error)
        }
        ChildEnd::Failed(exit, printed) if args.keeps_failure() => {
            // The command may have failed because its attempt is being stopped. That failure must not be stored as the
            // step's outcome.
            if tokio::time::timeout(SIGNAL_LAG, interrupts.next()).await.is_ok() {
                return Ok(exit);
            }
            let failure = CommandFailure::new(exit, printed.whole());
            (with_grace(record.store_failure(&failure, took), interrupts.next()).await, None)
        }
        ChildEnd::Failed(exit, _) | ChildEnd::Stopped(exit) => return Ok(exit),
    };
    // The outer error is the exit code of a signal that arrived while the step was being stored.
    let stored = match stored_or_signal {
        Ok(stored) => stored?,
        Err(exit) => return Ok(exit),
    };
    files.finish();
    args.exit_of(&stored, write_error, &record, output).await
}

impl Args {
    fn keeps_failure(&self) -> bool {
        self.keep_failure && !self.rerun
    }

    /// Returns the exit code of a stored step, which is the same in each attempt.
    async fn exit_of(
        &self,
        step: &Step,
        write_error: Option<io::Error>,
        record: &ScriptStep<'_>,
        output: &Output,
    ) -> Result<Exit, Diagnostic> {
        // `write_error` is a failure to print the step's stdout, which then determines the exit code.
        if step.state == StepState::Done {
            return Ok(write_error.map_or(Exit::OK, |error| output.unwritten(&error)));
        }
        let why = format!("step `{}` has failed permanently: {}", step.name, step.error.as_deref().unwrap_or_default());
        if !self.keeps_failure() {
            // The script will probably fail with this error, and a replay must then run this step again.
            record.blame().await?;
            return Err(Diagnostic::new(Code::TaskFailed, why)
                .hint("later attempts do not run this step again; to run it again, replay the task"));
        }
        // With `--keep-failure`, the script gets the command's stored exit code. A step that has failed for another
        // reason, such as too much stdout, has no such code.
        let Some(failure) = CommandFailure::of(step) else { return Err(Diagnostic::new(Code::TaskFailed, why)) };
        let loss = if failure.stdout().is_none() { "; its stdout is too long to keep" } else { "" };
        output.note(why + loss);
        Ok(Exit(failure.exit_code))
    }

    /// Returns the task of the undo command, if the user has named one.
    async fn undo_task(&self, key: &str, record: &ScriptStep<'_>) -> Result<Option<NewTask>, Diagnostic> {
        let Some(script) = &self.undo else { return Ok(None) };
        let needs: BTreeMap<_, _> = self.undo_needs.iter().cloned().collect_tree();
        if let Some((label, _)) = self.undo_needs.iter().find(|(label, value)| needs[label] != *value) {
            return Err(Diagnostic::new(Code::Usage, format!("--undo-needs has two values for `{label}`")));
        }
        // The undo task inherits the settings with which this step's task was submitted. `folder(None)` is the current
        // directory.
        let mut declared = record.declared().await.map_err(script_step::unrecorded)?;
        if !needs.is_empty() {
            declared.needs = needs;
        }
        Ok(Some(declared.undo_task(script, key, folder(None)?)))
    }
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
