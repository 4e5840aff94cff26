//! The supervision of a running command's processes: writing their input, reading their output, and stopping them.
//!
//! For example, the script `server & make | tee log` leaves `server` running when the shell exits. [`Background`]
//! decides what happens to such processes. `tee` is a *filter*: it reads from a pipe, and may still have output to
//! write, so it gets more time to finish. The invariants are in the documentation of the module `exec`.
//!
//! The command's own process is called the *child*. `work` runs a command from its start to its end. It reads the
//! output while `supervise` waits for one of two ends:
//!
//! * The child exits. `handle_leftovers` then gives the remaining processes a moment, and kills them.
//! * A stop is requested. `terminate` then sends SIGTERM to all processes, and `kill` follows after the grace period.
//!
//! A `Cut` in the result says what is missing from the captured output, such as a stream that was not read to its end.

use std::future::Future;
use std::io::PipeWriter;
use std::pin::pin;
use std::time::Duration;

use futures_util::{FutureExt as _, future};
use tenure_platform::Linger;
use tenure_protocol::worker::LAST_WORDS;
use tokio::io::AsyncWriteExt as _;
use tokio::net::unix::pipe;
use tokio::sync::{oneshot, watch};
use tokio::time::{sleep, timeout};
use tokio_util::sync::{CancellationToken, DropGuard};

use super::Cut;
use super::leader::{GroupLeader, OutputPipes};
use super::peak_usage::{MemoryExcess, PeakUsage};
use super::working_directory::WorkingDirectory;
use super::written::{CapturedOutput, Written};
use crate::handler::outputs::OutputStream;
use crate::handler::task_error::TaskError;
use crate::handler::task_logs::AttemptLog;

/// A command's own process (the child), and all processes that it has started.
pub(super) struct ProcessGroup {
    /// The child, through which all processes of the command are found and signalled:
    ///
    /// * `ended()` waits for the child alone.
    /// * `runs()` is true if any of the processes may still run, and `member()` returns one that is known to run.
    /// * `kill()` kills them all, and returns true if some may not have ended yet.
    /// * `mark()` is a number that all of them inherit, and by which they can be found. Only a command that holds
    ///   resources has one.
    pub(super) leader: GroupLeader,
    pub(super) background: Background,
    pub(super) place: WorkingDirectory,
    /// True if the log keeps stdout and stderr apart. See [`ExecPayload::split_log`](super::ExecPayload::split_log).
    pub(super) is_split: bool,
}

/// The treatment of the remaining processes after the child has exited on its own.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Background {
    /// They get a short time to finish, and are killed.
    Killed,
    /// They outlive the attempt.
    Kept,
    /// The attempt lasts until they have ended, because they use its resources.
    Awaited,
}

/// The input of a command, and the receivers of its output and its usage. The last three fields are for the code that
/// starts the command, and this file does not read them.
pub(super) struct Io {
    pub(super) input: Vec<u8>,
    /// The buffers that capture stdout and stderr for the result.
    pub(super) written: Written,
    pub(super) log: AttemptLog,
    /// Measures the command's usage, and notices when it exceeds its memory limit.
    pub(super) meter: PeakUsage,
    /// True if the task has requested any resources.
    pub(super) has_resources: bool,
    /// A guard that keeps the attempt's resources reserved until all processes have ended, even if the handler is
    /// dropped earlier.
    pub(super) hold: Option<DropGuard>,
}

impl ProcessGroup {
    /// Waits until the child has ended, and then kills or keeps the rest of its group. The output is written to `log`
    /// as it arrives. The result contains what the command has printed, however it ended. Cancelling `dropped` kills
    /// all processes immediately.
    pub(super) async fn work(
        mut self,
        (stdin, mut outputs): (PipeWriter, OutputPipes),
        Io { input, mut written, log, mut meter, .. }: Io,
        stop: impl Future<Output = StopRequest>,
        dropped: CancellationToken,
    ) -> Result<GroupEnd, TaskError> {
        // Without input, this closes the pipe.
        let stdin = (!input.is_empty()).then(move || pipe::Sender::from_owned_fd(stdin.into())).transpose()?;
        if meter.ignores_limit() {
            log.write_now(b"[tenure: the memory of this command is neither measured nor limited; that needs Linux]\n");
        }

        // This token is cancelled if stdout cannot be stored. `LAST_WORDS` is the time that the worker gives a handler
        // to stop, and the command gets half of it as its grace period.
        let stdout_lost = written.stdout.is_lost.clone();
        let stop = async {
            // The attempt cannot succeed if its stdout cannot be stored, and the command might keep printing forever.
            stdout_lost.run_until_cancelled(stop).await.unwrap_or((Cause::Stopped, LAST_WORDS / 2))
        };

        // Prepare the readers of stdout and stderr. `open` tracks which streams have not reached their end.
        let open = watch::Sender::new(Cut { stdout_open: true, stderr_open: true, ..Cut::default() });
        let log_of = |stream| log.with_stream(self.is_split.then_some(stream));
        let (stdout_log, stderr_log) = (log_of(OutputStream::Stdout), log_of(OutputStream::Stderr));
        let stdout = written.stdout.read(&mut outputs.stdout, &stdout_log, &self.leader);
        let stderr = written.stderr.read(&mut outputs.stderr, &stderr_log, &self.leader);
        let read = future::try_join(
            stdout.inspect(|_| open.send_modify(|open| open.stdout_open = false)),
            stderr.inspect(|_| open.send_modify(|open| open.stderr_open = false)),
        );

        // Run the command to its end.
        let mut end = tokio::select! {
            Err(error) = read => return Err(error.into()),
            end = self.supervise(stdin, &input, &open, &log, stop) => end,
            // Processes that exceed their memory limit get no grace period, because they would keep growing.
            never = self.kill_after(meter.watch(self.leader.id(), self.leader.mark(), &log)) => match never {},
            never = self.kill_after(dropped.cancelled()) => match never {},
        };

        // Explain an unusual end in the log.
        if let (Cause::Exited, Some(excess)) = (end.cause, meter.excess()) {
            end.cause = Cause::OutOfMemory(excess);
            log.write(format!("[tenure: {excess}]\n").as_bytes()).await;
        }
        if !end.cut.is_empty() {
            log.write(format!("[tenure: {}]\n", end.cut).as_bytes()).await;
        } else if end.has_killed {
            log.write(b"[tenure: the command has left programs in the background, and they were killed]\n").await;
        }

        // Targets are the files that the command is declared to create. A command that was stopped may have left them
        // incomplete, so they are removed.
        for removal in self.place.targets.settle(end.cause != Cause::Exited).await {
            log.write(format!("[tenure: {removal}]\n").as_bytes()).await;
        }

        // Build the result. `status` is the child's exit code and the signal that has ended it.
        let status = self.leader.status()?;
        let has_lost_end = !end.cut.is_empty() && self.background != Background::Kept;
        let loss = has_lost_end.then(|| {
            format!("the output is cut: {}; `wait` for background processes, or redirect their output", end.cut)
        });
        let may_return_parts = end.has_killed && written.returns_files;
        let loss = loss.or_else(|| may_return_parts.then(|| UNFINISHED_FILES.to_owned()));
        end.printed = written.finish(status, meter.usage(self.leader.id()), &mut end.cut).await;
        if end.cause == Cause::Exited && end.printed.report.exit_code == Some(0) {
            end.printed.loss = end.printed.loss.take().or(loss.map(TaskError::retry));
        }

        let keeps_background = self.background == Background::Kept && end.cause == Cause::Exited;
        if keeps_background {
            tokio::spawn(self.await_background(outputs));
        } else {
            // Reap the child, so that it does not remain as a zombie.
            self.leader.collect();
        }
        Ok(end)
    }

    /// Kills all processes when `event` happens. It never returns, so the `select!` in `work` continues until
    /// `supervise` has seen their end.
    async fn kill_after(&self, event: impl Future<Output = ()>) -> ! {
        event.await;
        self.leader.kill();
        future::pending().await
    }

    /// Writes the input of the child, and waits for its end or stops it. Then ends the other processes, unless they are
    /// kept. The caller fills in the field `printed` of the result.
    async fn supervise(
        &self,
        stdin: Option<pipe::Sender>,
        input: &[u8],
        open: &OpenStreams,
        log: &AttemptLog,
        stop: impl Future<Output = StopRequest>,
    ) -> GroupEnd {
        let mut stop = pin!(stop);
        let write_input = async move {
            if let Some(mut stdin) = stdin {
                // A program may end without reading its input. That is no error.
                let _ = stdin.write_all(input).await;
            }
            future::pending().await
        };
        let end = async {
            tokio::select! {
                biased;
                () = self.await_command(log) => self.handle_leftovers(open, stop).await,
                (cause, grace) = &mut stop => {
                    self.terminate(grace).await;
                    self.kill(open).await;
                    GroupEnd { cause, cut: *open.borrow(), ..GroupEnd::default() }
                }
            }
        };
        // The input is written alongside, because the child may never read it.
        let end = tokio::select! {
            end = end => end,
            never = write_input => never,
        };
        self.await_resource_holders(log).await;
        self.leader.ended().await;
        end
    }

    /// Waits until the child has ended. With [`Background::Awaited`], also waits for the other processes.
    async fn await_command(&self, log: &AttemptLog) {
        self.leader.ended().await;
        if self.background == Background::Awaited && self.leader.runs() {
            log.write_now(b"[tenure: the task keeps its resources until the programs in the background have ended]\n");
            while self.leader.runs() {
                sleep(RESOURCE_HOLDER_POLL_INTERVAL).await;
            }
        }
    }

    /// Gives the processes that remain after the child's exit time to finish their output. Then kills them, unless they
    /// are kept.
    async fn handle_leftovers(&self, open: &OpenStreams, stop: impl Future<Output = StopRequest>) -> GroupEnd {
        let all_exited = tokio::select! {
            biased;
            is_in_time = self.give_leftovers_time(open) => is_in_time,
            // A stop request shortens the wait to its grace period. The command still counts as having exited.
            () = stop.then(|(_, grace)| sleep(grace)) => false,
        };
        // Check before sending the signal, because a killed process may disappear immediately.
        let has_killed = !all_exited && self.has_leftovers();
        let cut = Cut { filter_killed: !all_exited && self.awaits_filter(), ..*open.borrow() };
        // The first `kill` sends the signal. If some processes may have survived it, the second repeats it and waits.
        if self.background != Background::Kept && self.leader.kill() {
            self.kill(open).await;
        }
        GroupEnd { cut, has_killed, ..GroupEnd::default() }
    }

    /// Waits for all filters, wherever they write, and briefly for the other processes. Returns true if all have
    /// finished.
    async fn give_leftovers_time(&self, open: &OpenStreams) -> bool {
        let mut linger = Linger::default();
        while timeout(Linger::STEP, self.await_eof_and_leftovers(open)).await.is_err() {
            // `Linger` counts the time that has passed, and returns false when the wait should end.
            if !linger.step(self.awaits_filter()) {
                return false;
            }
        }
        true
    }

    /// Waits until the output is read, and no process is left. The second condition is needed because a filter cannot
    /// always be recognised: it may have closed its input, or read from a socket.
    async fn await_eof_and_leftovers(&self, open: &OpenStreams) {
        await_eof(open).await;
        while self.has_leftovers() {
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Returns true if a process is known to run that would be killed with the command.
    fn has_leftovers(&self) -> bool {
        self.background != Background::Kept && self.leader.member().is_some()
    }

    /// Returns true if a filter runs that would be killed with the command.
    fn awaits_filter(&self) -> bool {
        self.background != Background::Kept && self.leader.has_filter()
    }

    /// Sends SIGTERM to the processes, and waits until they have ended or the grace period has passed.
    async fn terminate(&self, grace: Duration) {
        let all_gone = async {
            self.leader.terminate();
            self.leader.ended().await;
            while self.leader.runs() {
                sleep(POLL_INTERVAL).await;
            }
        };
        let _ = timeout(grace, all_gone).await;
    }

    /// Kills all processes, and waits briefly until they have ended and their output is read.
    async fn kill(&self, open: &OpenStreams) {
        let all_gone = async {
            while self.leader.kill() {
                sleep(POLL_INTERVAL).await;
            }
            await_eof(open).await;
        };
        // A daemon may keep a pipe open for ever, and a killed process may hang in the kernel.
        let _ = timeout(KILL_TIMEOUT, all_gone).await;
    }

    /// Waits for killed processes that still hold resources. The kernel can take long to free a GPU or much memory, and
    /// a process of another user cannot be killed. There is no time limit, because a GPU could otherwise be assigned to
    /// a second task while it is still in use.
    async fn await_resource_holders(&self, log: &AttemptLog) {
        // Only a command that has requested resources has a mark.
        let holds_resources = self.leader.mark().is_some();
        if !holds_resources {
            return;
        }
        let Some(pid) = self.leader.member() else { return };
        let text = format!("process {pid} has not ended at SIGKILL; its task keeps its resources until it ends");
        tracing::warn!("{text}");
        log.write_now(format!("[tenure: {text}]\n").as_bytes());
        loop {
            let may_have_survivors = self.leader.kill();
            if !may_have_survivors && self.leader.member().is_none() {
                return;
            }
            sleep(RESOURCE_HOLDER_POLL_INTERVAL).await;
        }
    }

    /// Waits until the kept background processes have ended. Their output is read and discarded, because a write to a
    /// closed pipe would kill them.
    async fn await_background(self, OutputPipes { mut stdout, mut stderr }: OutputPipes) {
        let discard_output = async {
            let (mut sink, mut other_sink) = (tokio::io::sink(), tokio::io::sink());
            let _ =
                tokio::join!(tokio::io::copy(&mut stdout, &mut sink), tokio::io::copy(&mut stderr, &mut other_sink));
            std::future::pending().await
        };
        let all_gone = async {
            while self.leader.runs() {
                tokio::time::sleep(BACKGROUND_POLL_INTERVAL).await;
            }
        };
        tokio::select! {
            () = discard_output => {}
            () = all_gone => {}
        }
        self.leader.collect();
    }
}

const UNFINISHED_FILES: &str =
    "background processes were killed, so the returned files may be incomplete; `wait` for them, or stop them";

/// The streams that have not been read to their end yet, expressed as the [`Cut`] that a result would have now.
type OpenStreams = watch::Sender<Cut>;

/// Waits until both streams are read to their end.
async fn await_eof(open: &OpenStreams) {
    let _ = open.subscribe().wait_for(Cut::is_empty).await;
}

/// The outcome of a command.
#[derive(Debug, Default)]
pub(super) struct GroupEnd {
    pub(super) cause: Cause,
    pub(super) printed: CapturedOutput,
    pub(super) cut: Cut,
    /// True if other processes had to be killed after the command had ended on its own.
    pub(super) has_killed: bool,
}

/// The reason why a command ended.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Cause {
    /// The command exited on its own.
    #[default]
    Exited,
    /// The attempt was told to stop, or its stdout could not be stored.
    Stopped,
    /// The command ran for longer than `timeout_ms`.
    TimedOut(Duration),
    /// The command used more memory than its task requested.
    OutOfMemory(MemoryExcess),
}

/// A request to stop a command, with its cause and its grace period: the time between SIGTERM and SIGKILL.
pub(super) type StopRequest = (Cause, Duration);

/// Waits until a command must stop: when its timeout expires, or when `stopped` delivers a grace period.
pub(super) async fn stop(timeout: Duration, stopped: oneshot::Receiver<Duration>) -> StopRequest {
    tokio::select! {
        // If the sender was dropped, there is no grace period.
        grace = stopped => (Cause::Stopped, grace.unwrap_or_default()),
        () = tokio::time::sleep(timeout) => (Cause::TimedOut(timeout), LAST_WORDS / 2),
    }
}

/// Interval between two checks of a group that was told to stop.
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// Interval between two checks of background processes that outlive their attempt.
const BACKGROUND_POLL_INTERVAL: Duration = Duration::from_secs(5);

/// Interval between two checks of the processes for which an attempt keeps its resources.
const RESOURCE_HOLDER_POLL_INTERVAL: Duration = Duration::from_millis(500);

/// Time limit for killed processes to end, and for the rest of their output to be read.
const KILL_TIMEOUT: Duration = Duration::from_secs(1);

/// A duration that stands for "no timeout".
pub(super) const FOREVER: Duration = Duration::from_hours(10 * 365 * 24);

#[cfg(test)]
mod tests {
    use nix::sys::signal::Signal;
    use nix::unistd::Pid;
    use tokio_util::sync::CancellationToken;

    use super::*;
    use crate::handler::exec::tests::{cx, run, shell};
    use crate::handler::exec::{Exec, ExecHandler, Report};
    use crate::handler::task::RawHandler as _;

    #[tokio::test]
    async fn a_command_that_takes_too_long_is_stopped_and_shows_what_it_wrote() {
        let error = run(&Exec { timeout_ms: 3000, ..shell("echo half; echo why >&2; sleep 600") }).await.unwrap_err();
        assert!(error.message().contains("timed out"));
        let report = Report::parse(&error.into_output()).unwrap();
        assert_eq!((&report.stdout[..], &report.stderr[..]), (&b"half\n"[..], &b"why\n"[..]));
    }

    #[tokio::test]
    async fn a_command_that_is_told_to_end_has_time_for_that_with_all_that_it_started() {
        let script = "sh -c 'trap \"sleep 0.2; echo child\" TERM; sleep 600 & wait; wait' & trap 'echo parent; exit 1' TERM; wait; wait";
        let error = run(&Exec { timeout_ms: 3000, ..shell(script) }).await.unwrap_err();
        let report = Report::parse(&error.into_output()).unwrap();
        assert_eq!(String::from_utf8_lossy(&report.stdout), "parent\nchild\n");
    }

    /// Runs a script that prints the id of a process that it leaves behind with its stdout, which fails the attempt.
    async fn left_behind(exec: &Exec) -> i32 {
        let output = tokio::time::timeout(Duration::from_mins(2), run(exec)).await.expect("the command has ended");
        let error = output.unwrap_err();
        assert!(error.is_retryable() && error.message().starts_with("the output is cut"), "{error}");
        let stdout = Report::parse(&error.into_output()).unwrap().stdout;
        String::from_utf8(stdout).unwrap().trim().parse().unwrap()
    }

    #[tokio::test]
    async fn an_attempt_ends_with_its_command_whoever_holds_its_pipes() {
        let unread = "x".repeat(1024 * 1024);
        let holds_stdin = "exec 3<&0; sleep 600 <&3 3<&- & echo $!";
        for exec in [shell("sleep 600 & echo $!"), Exec { stdin: Some(unread), ..shell(holds_stdin) }] {
            let left = left_behind(&exec).await;
            while is_running(left) {
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
        }
    }

    #[tokio::test]
    async fn an_attempt_ends_with_its_command_though_something_left_the_group() {
        let has_left = r#"[ "$(cut -d" " -f5 /proc/$!/stat)" = $! ]"#;
        let script = format!("setsid sleep 600 & until {has_left}; do sleep 0.01; done; echo $!");
        let left = left_behind(&shell(&script)).await;
        assert!(is_running(left), "it is none of our business any more");
        nix::sys::signal::kill(Pid::from_raw(left), Signal::SIGKILL).unwrap();
    }

    #[tokio::test]
    async fn a_cancelled_command_is_killed_with_all_that_it_started() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("pids");
        let handler = ExecHandler::new(false, None, None).unwrap();
        let cancel = CancellationToken::new();
        let exec = shell(&format!("sleep 600 & echo $! $$ > {}; wait", file.display()));
        let cx = cx(cancel.clone());
        let attempt = handler.run(&cx, exec.payload());
        let pids = async {
            loop {
                let text = std::fs::read_to_string(&file).unwrap_or_default();
                let pids: Vec<i32> = text.split_whitespace().filter_map(|pid| pid.parse().ok()).collect();
                if pids.len() == 2 && text.ends_with('\n') {
                    cancel.cancel();
                    break pids;
                }
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
        };
        let (result, pids) = tokio::join!(attempt, pids);
        assert!(result.is_err());
        for pid in pids {
            while is_running(pid) {
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
        }
    }

    /// A process that has ended may stay as a zombie until its new parent collects it.
    fn is_running(pid: i32) -> bool {
        let stat = std::fs::read_to_string(format!("/proc/{pid}/stat")).unwrap_or_default();
        stat.rsplit_once(") ").is_some_and(|(_, rest)| !rest.starts_with('Z'))
    }
}
