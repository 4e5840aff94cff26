//! `tenure step`: runs a command of a shell script as a step of its task.
//!
//! # Invariants
//!
//! * The command does not run if its step is stored, or if its undo command could not be recorded.
//! * A command that fails, or that was told to stop, stores nothing. A step that is built on the failure stores it before
//!   its own value. So no later attempt finds that value and takes another branch.
//! * A command that has succeeded is stored, also if its reader has gone. If the cluster cannot keep its stdout or its
//!   effects, the step is stored as failed. So it does not run again, and no attempt goes on with a part of its value.

mod child;
mod failure;
mod order;
mod probe;
mod record;
mod scope;
mod trail;
mod undo;

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::io;
use std::time::{Duration, Instant};

use api::diagnostic::{Code, Diagnostic};
use api::parse;
use api::types::{NewTask, Step, StepState};
use clap::builder::NonEmptyStringValueParser;
use protocol::sorting::CollectTree as _;
use protocol::state::bounds::MAX_STEP_VALUE;
use sdk::handler::exec::{STEP_KEY, StepFiles};

use self::child::{End, Printed};
pub(super) use self::failure::failed_step;
use self::failure::{Failure, Position};
use self::order::Event;
use self::record::{Record, Success};
use self::scope::Scope;
use self::trail::Trail;
use crate::shell::exit::Exit;
use crate::shell::frame::Frame;
use crate::shell::output::Output;
use crate::shell::signals::Interrupts;
use crate::tasks::options::folder;

/// `tenure step NAME -- CMD`
#[derive(Debug, clap::Args)]
pub struct Args {
    /// Name of the step, which no other step of the task has
    name: String,
    /// Run this shell command as an `exec` task if the task ends without a result; it gets the same TENURE_STEP_KEY
    #[arg(long, value_name = "COMMAND", value_parser = NonEmptyStringValueParser::new())]
    undo: Option<String>,
    /// Run that command only on nodes with this label; repeat the flag for further labels
    #[arg(long, requires = "undo", value_parser = parse::label, value_name = "KEY=VALUE")]
    undo_needs: Vec<(String, String)>,
    /// If the command fails, run it again in the next attempt, even if later steps have succeeded
    #[arg(long)]
    rerun: bool,
    /// The command
    #[arg(last = true, required = true, value_name = "CMD")]
    command: Vec<OsString>,
}

pub async fn run(args: Args, frame: &Frame) -> Result<Exit, Diagnostic> {
    // Not left to the parser of arguments, whose last line names no cause.
    super::parse_name(&args.name).map_err(|why| Diagnostic::new(Code::Usage, why))?;
    let scope = Scope::read(|name| std::env::var(name).ok())?;
    let unwritten = |error| Diagnostic::new(Code::Internal, format!("cannot write the files of the step: {error}"));
    let files = StepFiles::claim(&args.name).map_err(unwritten)?.ok_or_else(|| record::used_twice(&args.name))?;
    let record = Record::new(&scope, &args.name, frame)?;
    let trail = Trail::begin(files.shared_folder(), &args.name).map_err(unwritten)?;
    let position = Position::after(trail.last_failure(&args.name));
    let mut run =
        Run { args: &args, key: scope.key(&args.name), output: &frame.output, files, record, trail, position };
    let outcome = run.outcome().await;
    if let Err(error) = run.note_end(&outcome) {
        frame.output.warning(&unwritten(error).message);
    }
    match outcome? {
        Outcome::Stored(result) => result,
        Outcome::Failed(failure) | Outcome::FailedBefore(failure) => Ok(Exit(failure.exit_code)),
    }
}

/// One run of `tenure step`.
struct Run<'a> {
    args: &'a Args,
    key: String,
    output: &'a Output,
    files: StepFiles,
    record: Record<'a>,
    trail: Trail,
    position: Position,
}

enum Outcome {
    /// The step is stored, by this run or by an earlier attempt.
    Stored(Result<Exit, Diagnostic>),
    Failed(Failure),
    /// An earlier attempt has stored the failure of this run.
    FailedBefore(Failure),
}

impl Run<'_> {
    /// Returns the outcome of an earlier attempt, or else that of the command.
    async fn outcome(&mut self) -> Result<Outcome, Diagnostic> {
        let name = &self.args.name;
        // A later run of the name may have succeeded, but the script has taken the branch of this failure first.
        if !self.args.rerun
            && let Some(failure) = Failure::find(&self.record, name, &mut self.position).await?
        {
            let _ = self.output.try_bytes(&failure.stdout());
            self.output.note(format!(
                "step `{name}` fails as in an earlier attempt, because later steps have followed; \
                 `tenure step --rerun` keeps no failure"
            ));
            return Ok(Outcome::FailedBefore(failure));
        }
        if let Some(stored) = self.record.finished().await? {
            return Ok(self.finish(&stored, self.output.try_bytes(&stored.output().unwrap_or_default()).err()));
        }
        if let Some(undo) = self.args.undo_task(&self.key, &self.record).await? {
            self.record.add_undo(undo).await?;
        }
        self.run_command().await
    }

    async fn run_command(&self) -> Result<Outcome, Diagnostic> {
        let variables = [(STEP_KEY, OsString::from(&self.key)), ("TENURE_EFFECTS", self.files.effects_path().into())];
        let (mut interrupts, begin) = (Interrupts::listen(), Instant::now());
        let end = child::run(&self.args.command, &variables, &mut interrupts, self.output).await;
        let end = end.map_err(|error| Diagnostic::new(Code::Internal, format!("cannot run the step: {error}")))?;
        let (exit, printed) = match end {
            End::Failed(exit, printed) => (exit, printed),
            End::Succeeded(printed) => {
                let store = self.store(success(&printed, &self.files)?, begin.elapsed());
                match with_grace(store, interrupts.next()).await {
                    Ok(stored) => return Ok(self.finish(&stored?, printed.write_error)),
                    Err(exit) => (exit, printed),
                }
            }
        };
        Ok(Outcome::Failed(Failure::new(self.position, exit, printed.whole().unwrap_or_default())))
    }

    /// Stores the failures that the step is built on, and then the step.
    async fn store(&self, success: Success<'_>, took: Duration) -> Result<Step, Diagnostic> {
        for (name, failure) in &self.trail.built_on {
            failure.store(&self.record, name).await?;
            // Without this note, the next step only repeats the request.
            let _ = self.trail.note(name, Event::Kept);
        }
        self.record.store(success, took).await
    }

    fn finish(&self, stored: &Step, write_error: Option<io::Error>) -> Outcome {
        self.files.finish();
        Outcome::Stored(
            check_done(stored).map(|()| write_error.map_or(Exit::OK, |error| self.output.unwritten(&error))),
        )
    }

    /// Tells the later steps of the attempt how this run has ended. To the script, an error is a failure like any other.
    fn note_end(&self, outcome: &Result<Outcome, Diagnostic>) -> io::Result<()> {
        let name = &self.args.name;
        let (failure, event) = match outcome {
            Ok(Outcome::Failed(failure)) if !self.args.rerun => (failure, Event::Failed),
            Err(error) if !self.args.rerun => (&Failure::new(self.position, error.code.into(), &[]), Event::Failed),
            Ok(Outcome::FailedBefore(failure)) => (failure, Event::Ended),
            _ => return self.trail.note(name, Event::Ended),
        };
        self.trail.set_last_failure(name, failure)?;
        self.trail.note(name, event)
    }
}

impl Args {
    /// Returns the task of the undo command, if the user has named one.
    async fn undo_task(&self, key: &str, record: &Record<'_>) -> Result<Option<NewTask>, Diagnostic> {
        let Some(script) = &self.undo else { return Ok(None) };
        let needs: BTreeMap<_, _> = self.undo_needs.iter().cloned().collect_tree();
        if let Some((label, _)) = self.undo_needs.iter().find(|(label, value)| needs[label] != *value) {
            return Err(Diagnostic::new(Code::Usage, format!("--undo-needs has two values for `{label}`")));
        }
        let mut declared = record.declared().await.map_err(record::unrecorded)?;
        if !needs.is_empty() {
            declared.needs = needs;
        }
        Ok(Some(declared.undo_task(script, key, folder(None)?)))
    }
}

/// Waits until a step is stored. After a signal, it waits at most for [`GRACE`], and returns the signal's exit code.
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
fn success<'a>(printed: &'a Printed, files: &StepFiles) -> Result<Success<'a>, Diagnostic> {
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
            "its stdout has more than the {} KiB that a step keeps; redirect it inside the step, as in sh -c 'CMD > FILE'",
            MAX_STEP_VALUE / 1024
        )),
    })
}

/// Returns the error of a step that is stored as failed.
fn check_done(step: &Step) -> Result<(), Diagnostic> {
    if step.state == StepState::Done {
        return Ok(());
    }
    let why = format!("step `{}` has failed for good: {}", step.name, step.error.as_deref().unwrap_or_default());
    Err(Diagnostic::new(Code::TaskFailed, why)
        .hint("no attempt runs this step again; a replay of the task does, unless later steps have followed"))
}

/// Time by which a command may see a signal before this process does. It may then exit with 0 and half of its value.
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
}
