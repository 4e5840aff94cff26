//! A program that runs the attempts of an external worker, for `tenure worker exec`.
//!
//! The worker starts the program once for each attempt, in the same way as the command of an `exec` task. But the
//! program gets the task's input on stdin, and what it writes to stdout is the task's result.
//!
//! For each attempt, the worker calls `Program::reports` and then `Program::run`. While the program runs, the worker
//! reads its progress and its output from the `ProgramReports`, and forwards them to its node.

use std::ffi::OsString;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use bytes::Bytes;
use serde_json::Value;
use tenure_api::types::{CompleteAttempt, FailAttempt, PolledTask, Step, TaskProgress, decoded, encoded};
use tenure_protocol::{Attempt, TaskId};

use super::group::Io;
use super::handler::{ExecHandler, ReportFiles};
use super::peak_usage::PeakUsage;
use super::variables::Variables;
use super::written::Written;
use super::{ExecPayload, WORKER_NODES};
use crate::handler::task_error::TaskError;
use crate::handler::task_logs::{AttemptLog, LogLimits, TaskLogs};
use crate::handler::word::Word;

/// A program and its arguments.
#[doc(hidden)]
pub struct Program {
    command: Vec<OsString>,
    handler: ExecHandler,
    /// A buffer in memory for the program's output, until the worker has sent it to its node.
    logs: TaskLogs,
    /// The file with the CA certificate of the nodes.
    authority: Option<PathBuf>,
    /// The addresses of all nodes of the worker, separated by commas.
    nodes: String,
}

/// The reports of one attempt while its program runs: its progress, the tasks that it waits for, and what it prints.
#[doc(hidden)]
pub struct ProgramReports {
    /// The files through which the program reports to its worker, for example its progress and its effects.
    files: ReportFiles,
    logs: TaskLogs,
    log: AttemptLog,
    attempt: Attempt,
}

impl ProgramReports {
    /// Returns the last progress that the program has reported.
    #[doc(hidden)]
    #[must_use]
    pub fn progress(&self) -> Option<TaskProgress> {
        self.files.progress()
    }

    /// Returns true if the program waits for other tasks.
    #[doc(hidden)]
    #[must_use]
    pub fn is_waiting(&self) -> bool {
        self.files.is_waiting()
    }

    /// Returns the oldest task for which the program waits.
    #[doc(hidden)]
    #[must_use]
    pub fn awaited(&self) -> Option<TaskId> {
        self.files.awaited()
    }

    /// Waits for output after this position. Returns its position, the output, and true if it is the last part.
    ///
    /// If the output is not taken in time, its beginning is dropped.
    #[doc(hidden)]
    pub async fn output(&self, offset: u64) -> (u64, Bytes, bool) {
        let part = self.logs.read(self.attempt, offset, OUTPUT_WAIT).await;
        (part.offset, part.bytes, part.is_last)
    }
}

impl Program {
    /// Prepares to run this command. Only the `tenure` binary may call this.
    ///
    /// # Errors
    ///
    /// If the system cannot start a thread.
    #[doc(hidden)]
    pub fn new(command: Vec<OsString>) -> io::Result<Self> {
        // An external worker has no data directory and no HTTP server, which is what the `None` arguments stand for.
        // `true` tells the handler that this process is the `tenure` binary.
        let logs = TaskLogs::start(None, LogLimits::default(), tenure_actors::Fatal::default())?;
        Ok(Self { command, handler: ExecHandler::new(true, None, None)?, logs, authority: None, nodes: String::new() })
    }

    /// Gives the program the file with the CA certificate of the nodes, so that it can reach its node over HTTPS.
    #[doc(hidden)]
    #[must_use]
    pub fn trusting(self, authority: Option<PathBuf>) -> Self {
        Self { authority, ..self }
    }

    /// Tells the program all nodes of the worker, so that it can store its steps after the loss of one.
    #[doc(hidden)]
    #[must_use]
    pub fn among(self, nodes: &[String]) -> Self {
        Self { nodes: nodes.join(","), ..self }
    }

    /// Prepares the reports of an attempt. `steps` are the stored steps of its task.
    ///
    /// # Errors
    ///
    /// If a file cannot be created.
    #[doc(hidden)]
    pub fn reports(&self, task: &PolledTask, steps: Vec<Step>) -> io::Result<ProgramReports> {
        // This id only identifies the log within this process, so the fencing token is unique enough.
        let attempt = Attempt { task: TaskId(task.fence), number: 1 };
        let (files, logs) = (self.handler.files()?, self.logs.clone());
        if !steps.is_empty() {
            files.script().note_required(steps)?;
        }
        Ok(ProgramReports { files, log: logs.begin(attempt), logs, attempt })
    }

    /// Runs an attempt that `node` has given to this worker, and returns the report for the node.
    ///
    /// `stop` resolves to a grace period when the program must stop.
    ///
    /// # Errors
    ///
    /// The report of a failure.
    #[doc(hidden)]
    #[expect(clippy::result_large_err, reason = "a failure is an ordinary report, made once per attempt")]
    pub async fn run(
        &self,
        task: &PolledTask,
        node: &str,
        checkpoint: &Path,
        reports: &ProgramReports,
        stop: impl Future<Output = Duration> + Send,
    ) -> Result<CompleteAttempt, FailAttempt> {
        let result = self.try_run(task, node, checkpoint, reports, stop).await;
        reports.log.close();
        result.map_err(|error| {
            let (message, retry) = (error.message().to_owned(), Some(error.is_retryable()));
            let pause_if_final = error.final_pause().map(str::to_owned);
            let not_started = error.decline() == Some(true);
            let (output, output_encoding) = encoded(&error.into_output());
            let (attempt, fence, output) = (task.attempt.clone(), task.fence, output.unwrap_or_default());
            FailAttempt {
                attempt,
                fence,
                message,
                retry,
                retry_after_ms: None,
                not_started,
                has_crashed: false,
                pause_if_final,
                output,
                output_encoding,
            }
        })
    }

    async fn try_run(
        &self,
        task: &PolledTask,
        node: &str,
        checkpoint: &Path,
        ProgramReports { files, log, .. }: &ProgramReports,
        stop: impl Future<Output = Duration> + Send,
    ) -> Result<CompleteAttempt, TaskError> {
        // Describe the program as the command of an `exec` task.
        let env: [(&str, OsString); 3] = [
            ("TENURE_NODES", node.into()),
            (WORKER_NODES, self.nodes.as_str().into()),
            ("TENURE_CHECKPOINT", checkpoint.into()),
        ];
        let env = env.into_iter().chain(self.authority.clone().map(|file| ("TENURE_CA", file.into())));
        let exec = ExecPayload {
            command: self.command.iter().cloned().map(Word).collect(),
            env: env.map(|(name, value)| (name.to_owned(), Word(value))).collect(),
            ..ExecPayload::default()
        };
        let command = files.add_variables(self.handler.command(&exec, Variables::at_external_worker(task))?);

        // Run it with the task's input on stdin.
        let input = decoded(task.payload.as_deref(), task.payload_encoding.as_ref()).unwrap_or_default();
        let meter = PeakUsage::new(&task.resources.iter().map(|(name, amount)| (name, *amount)).collect());
        let io = Io {
            input,
            // The buffers that capture stdout and stderr.
            written: Written::default(),
            log: log.clone(),
            meter,
            has_resources: !task.resources.is_empty(),
            // No guard has to keep the attempt's resources reserved.
            hold: None,
        };
        let script = files.script();
        let stop = async {
            tokio::select! {
                grace = stop => grace,
                () = script.paused() => PAUSE_GRACE,
            }
        };
        let ending = self.handler.runner.execute(exec, Box::new(move || Ok(command)), io, stop).await;
        let end = script.check_ending(ending, false)?;

        // An external worker has no files, so it keeps only the end of a long stdout.
        if end.cut.stdout_bytes > 0 {
            return Err(
                TaskError::fatal(format!("the result is incomplete: {}", end.cut)).with_output(end.printed.result)
            );
        }

        // Report the program's stdout, and the effects that it has written to its file, one JSON value per line.
        let invalid_effects = |why: String| TaskError::fatal(format!("TENURE_EFFECTS: {why}"));
        let effects = files.effects().map_err(|error| invalid_effects(error.to_string()))?;
        let lines = effects.lines().filter(|line| !line.trim().is_empty()).map(serde_json::from_str);
        let effects: Vec<Value> =
            lines.collect::<Result<_, _>>().map_err(|error| invalid_effects(error.to_string()))?;
        let (output, output_encoding) = encoded(&end.printed.report.stdout);
        let (attempt, fence, output) = (task.attempt.clone(), task.fence, output.unwrap_or_default());
        Ok(CompleteAttempt { attempt, fence, output, output_encoding, effects, warning: None })
    }
}

/// Time that a script gets to exit when one of its steps has asked for a pause.
const PAUSE_GRACE: Duration = Duration::from_secs(2);

/// Time of one wait for output.
const OUTPUT_WAIT: Duration = Duration::from_mins(1);
