//! `tenure run`: runs one command in the cluster as if it ran here, with its stdin, its output and its exit code.
//!
//! The command becomes an `exec` task, and `printer` prints its output while it runs. A task without `--key` is
//! *attached* to a session of this process, so the cluster cancels it even if this process is killed.
//!
//! A build tool such as `make` can run its rules this way. The *targets* are the files that such a rule makes (see
//! `files`). If the command is interrupted, the targets that it has changed are removed, because the build tool would
//! otherwise take a half-written file for an up-to-date one.
//!
//! # Invariants
//!
//! * The task ends with this program, unless it has an idempotency key. It is submitted once.
//! * Signals and `--timeout` take effect even while a slow reader blocks the output.

mod exit;
mod files;
mod input;
mod printer;

use std::ffi::OsString;
use std::pin::pin;
use std::time::Duration;

use tenure_api::client::Cluster;
use tenure_api::diagnostic::{Code, Diagnostic};
use tenure_api::parse;
use tenure_api::tasks::task::CANCEL;
use tenure_api::types::{CancelTask, NewTask};
use tenure_protocol::TaskId;
use tenure_sdk::handler::exec::{self, ExecPayload};

use self::files::RuleFiles;
use self::printer::{Printing, TaskPrinter};
use crate::shell::exit::Exit;
use crate::shell::frame::CommandFrame;
use crate::shell::output::Output;
use crate::shell::signals::{Interrupts, exit_if_insisted, unread};
use crate::tasks::attached::WaitingSession;
use crate::tasks::options::command_task;
use crate::tasks::submit::{self, SubmissionArgs};
use crate::tasks::task_logs::LogReader;
use crate::tasks::task_name::parse_response_id;

/// Flags of `run`.
#[derive(Debug, clap::Args)]
#[command(
    mut_arg("retries", |flag| flag.help("Number of retries after failed attempts [default: 0]")),
    mut_arg("key", |flag| flag.help(
        "Idempotency key: a second run with the same key shows the output of the first run, or fails if its command \
         or files differ. Ctrl-C does not cancel a task that has a key"
    ))
)]
pub struct Args {
    /// Do not read stdin. Without this flag, a pipe or file on stdin is read to its end before the command starts
    #[arg(short, long)]
    no_stdin: bool,
    #[command(flatten)]
    submission: SubmissionArgs,
    #[command(flatten)]
    files: RuleFiles,
    /// The program and its arguments, which are not interpreted by a shell
    #[arg(required = true, trailing_var_arg = true)]
    command: Vec<OsString>,
}

impl Args {
    /// Returns the task.
    async fn task(&self, cluster: &Cluster, output: &Output) -> Result<NewTask, Diagnostic> {
        let settings = self.submission.settings(exec::KIND, cluster, output).await?;

        // Build the payload, the task's input, in stages.
        let payload = self.submission.command_options.base_payload(self.command.clone())?;
        // Add the exported variables, the files that a build rule needs and makes, and stdin.
        let payload = self.submission.command_options.complete(payload, &settings);
        // The result keeps only the last lines of stdout, and a log of each stream allows live output.
        let mut payload = ExecPayload { short_result: true, split_log: true, ..payload };
        self.files.add_to(&mut payload);
        if !self.no_stdin {
            input::add_stdin(&mut payload, output).await?;
        }
        // Upload the files of `--send`, and name them in the payload.
        let payload = self.submission.command_options.files.upload(None, cluster, output).await?.add_to(payload);
        Ok(command_task(&payload, &NewTask { retries: settings.retries.or(Some(0)), ..settings }))
    }
}

/// Runs a command, and returns its exit code.
pub(crate) async fn run(args: Args, frame: &CommandFrame) -> Result<Exit, Diagnostic> {
    // `--timeout` limits the whole run, and not each request.
    let mut expiry = pin!(expired(frame.timeout));
    let frame = &CommandFrame { timeout: None, ..frame.clone() };
    let (cluster, output) = (frame.cluster()?, &frame.output);
    let task = tokio::select! {
        task = args.task(&cluster, output) => task?,
        error = &mut expiry => return Err(error),
    };

    // Note the state of the targets before the command can change them.
    let targets = args.files.watch(&args.submission.command_options)?;
    let remove_changed_targets = || targets.remove_changed().iter().for_each(|removal| output.note(removal));

    // Submit the task.
    let key = args.submission.key;
    let session = WaitingSession::new(cluster.clone(), "run", Duration::ZERO).for_task(&task);
    let has_retries = task.retries != Some(0);
    // A signal that arrives during the submission is handled only after it, because the cancellation needs the task's
    // id.
    let mut interrupts = Interrupts::listen();
    // A Ctrl-C after another signal still ends the program, even if a write to stdout blocks.
    exit_if_insisted();
    let (id, is_fresh) = match record(task, key.clone(), &session, &cluster, output).await {
        Ok(recorded) => recorded,
        Err(error) => {
            session.end().await;
            return Err(error);
        }
    };

    // Print its output until it ends, in which case the first branch returns from this function. Every other outcome
    // means that this program stops waiting early, and yields the exit code or the error for that.
    let mut printing = TaskPrinter { id, is_fresh, has_retries, frame: frame.clone() }.start();
    let early_exit = tokio::select! {
        biased;
        printed = &mut printing => match printed.unwrap_or(Err(Exit::FAILED)) {
            Ok(ended) => {
                // If the command has failed on its own, the build tool decides what happens to the target, because it
                // may ignore the failure. `refresh` lets this machine see what the command has written over NFS.
                if exit::was_interrupted(&ended.task) { remove_changed_targets() } else { targets.refresh() }
                session.end().await;
                let exit = exit::report(&ended, output);
                // With `--send` or `--return`, the command runs in a private directory, and the node adds its own hint.
                let program = args.command.first().filter(|_| !args.submission.command_options.files.is_used());
                if let Some(hint) = program.and_then(|program| exit::hint(exit, program)) {
                    output.note(format!("hint: {hint}"));
                }
                return Ok(exit);
            }
            // The printing has failed.
            Err(exit) => Ok(exit),
        },
        exit = interrupts.next() => Ok(exit),
        // The reader of our stdout has closed the pipe, as `head` does.
        exit = unread() => Ok(exit),
        error = expiry => Err(error),
    };

    // This program has stopped waiting before the command has ended: by a signal, a closed pipe, the timeout or a
    // failure to print.
    if key.is_some() {
        output.note(format!("{id} is not cancelled, because it has a --key; `tenure cancel {id}` cancels it"));
        return early_exit;
    }

    // Cancel the task, and wait until it has stopped. A second signal ends that wait, unless it is only an immediate
    // duplicate of the first one.
    let second_signal = async {
        interrupts.skip_repeats().await;
        interrupts.next().await
    };
    tokio::select! {
        () = cancel_and_wait(id, printing, cluster, output) => session.end().await,
        _ = second_signal => {}
    }
    remove_changed_targets();
    early_exit
}

/// Submits the task. Returns its id, and true if it is a new task. It is not if `--key` names an earlier one.
async fn record(
    task: NewTask,
    key: Option<String>,
    session: &WaitingSession,
    cluster: &Cluster,
    output: &Output,
) -> Result<(TaskId, bool), Diagnostic> {
    let is_attached = key.is_none();
    let key = match key {
        Some(key) => key,
        // A key that names the session attaches the task to that session.
        None => session.prefix().await?,
    };
    let recorded = submit::record(cluster, &NewTask { once_key: Some(key), ..task }).await?;
    recorded.note.iter().for_each(|note| output.note(note));
    Ok((parse_response_id(&recorded.id)?, is_attached || recorded.fresh))
}

/// Cancels the task, and waits until its command has stopped and its last output is printed.
async fn cancel_and_wait(id: TaskId, printing: Printing, cluster: Cluster, output: &Output) {
    let reason = CancelTask { reason: "`tenure run` stopped waiting for it".to_owned() };
    let attempts = match cluster.call(CANCEL, &id, &reason).await {
        Ok(task) if task.attempts > 0 => task.attempts,
        Err(error) if error.code != Code::Ended => {
            return output.warning(&format!("{id} may run for another minute: {}", error.message));
        }
        _ => return,
    };
    let stopped = async {
        // A log ends when its command does. Reading beyond its end waits for that without transferring any output.
        let reader = LogReader::quiet(cluster, id);
        let mut log = reader.log(attempts, u64::MAX).until_end();
        while let Ok(Some(_)) = log.next().await {}
        if !printing.is_terminated() {
            let _ = printing.await;
        }
    };
    let _ = tokio::time::timeout(STOP_MAX, stopped).await;
}

/// Waits until `--timeout` has expired, and returns the error for that.
async fn expired(timeout: Option<Duration>) -> Diagnostic {
    let Some(timeout) = timeout else { return std::future::pending().await };
    tokio::time::sleep(timeout).await;
    Diagnostic::new(Code::Timeout, format!("the command was not done within {}", parse::duration_text(timeout)))
}

/// Time for which the stop of a cancelled command is awaited. Its node kills it after two seconds.
const STOP_MAX: Duration = Duration::from_secs(10);
