//! The process group of a command: its input, its output with the limits, and its end. The invariants are in the
//! comment of the module `exec`.

use std::future::Future;
use std::io;
use std::pin::pin;
use std::time::Duration;

use futures_util::FutureExt as _;
use futures_util::future::FusedFuture as _;
use nix::sys::signal::Signal;
use protocol::wire::MAX_VALUE;
use protocol::worker::LAST_WORDS;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::unix::pipe;
use tokio::sync::oneshot;

use super::Report;
use super::leader::{Leader, Outputs};
use super::place::Place;
use crate::handler::task_error::TaskError;
use crate::handler::task_logs::AttemptLog;

/// A child and all processes that it started.
pub(super) struct Group {
    pub(super) leader: Leader,
    /// True while the rest of the group is to go on after the child has ended by itself.
    pub(super) keeps_background: bool,
    /// Its temporary folder lasts as long as the group.
    pub(super) _place: Place,
}

impl Group {
    /// Waits until the child has ended, and kills or keeps the rest of its group. Its output goes to `log` as it comes.
    /// The report contains what it has printed, whatever ended it.
    pub(super) async fn work(
        mut self,
        (stdin, mut outputs): (pipe::Sender, Outputs),
        input: Vec<u8>,
        log: &AttemptLog,
        stop: impl Future<Output = Stop>,
    ) -> Result<(Report, Cause), TaskError> {
        let (written, cause) = self.talk(stdin, &mut outputs, &input, log, stop).await?;
        let report = written.report(self.leader.status()?);
        if self.keeps_background {
            tokio::spawn(self.keep(outputs));
        } else {
            self.leader.collect();
        }
        Ok((report, cause))
    }

    /// Waits until the rest of the group has ended. Its output is read and dropped, because a write to a closed pipe
    /// would end it.
    async fn keep(self, Outputs { mut stdout, mut stderr }: Outputs) {
        let listen = async {
            let (mut sink, mut other_sink) = (tokio::io::sink(), tokio::io::sink());
            let _ =
                tokio::join!(tokio::io::copy(&mut stdout, &mut sink), tokio::io::copy(&mut stderr, &mut other_sink));
            std::future::pending().await
        };
        let ended = async {
            while self.leader.has_others() {
                tokio::time::sleep(LOOK_AT_KEPT).await;
            }
        };
        tokio::select! {
            () = listen => {}
            () = ended => {}
        }
        self.leader.collect();
    }

    /// Writes the input of the child and reads its output, until the child has ended. Then ends the rest of the
    /// group, unless it is kept.
    ///
    /// After a request to stop, the whole group gets SIGTERM. The processes that are left when the grace is over get
    /// SIGKILL.
    async fn talk(
        &mut self,
        mut stdin: pipe::Sender,
        Outputs { stdout, stderr }: &mut Outputs,
        input: &[u8],
        log: &AttemptLog,
        stop: impl Future<Output = Stop>,
    ) -> Result<(Written, Cause), TaskError> {
        let mut written = Written::default();
        let mut cause = Cause::Itself;
        {
            let mut feed = pin!(
                async move {
                    // A program may end without reading its input. That is no error.
                    let _ = stdin.write_all(input).await;
                }
                .fuse()
            );
            let hear = async {
                tokio::try_join!(end(stdout, &mut written.stdout, log), end(stderr, &mut written.stderr, log)).map(drop)
            };
            let mut hear = pin!(hear.fuse());
            let mut stop = pin!(stop.fuse());
            let mut kill = pin!(tokio::time::sleep(FOREVER));
            let mut has_ended = false;
            while !has_ended {
                tokio::select! {
                    biased;
                    () = self.leader.ended() => has_ended = true,
                    (why, grace) = &mut stop, if cause == Cause::Itself => {
                        cause = why;
                        self.leader.signal_group(Signal::SIGTERM);
                        kill.set(tokio::time::sleep(grace));
                    }
                    () = &mut kill, if !kill.is_elapsed() => self.leader.signal_group(Signal::SIGKILL),
                    heard = &mut hear => heard?,
                    () = &mut feed => {}
                }
            }
            // The processes that the child started got the same signal, and have as much time as the child.
            while matches!(cause, Cause::Stopped | Cause::TimedOut(_)) && !kill.is_elapsed() && self.leader.has_others()
            {
                tokio::select! {
                    () = &mut kill => {}
                    () = tokio::time::sleep(LOOK) => {}
                    heard = &mut hear, if !hear.is_terminated() => heard?,
                }
            }
            self.keeps_background &= cause == Cause::Itself;
            if !self.keeps_background {
                self.leader.signal_group(Signal::SIGKILL);
            }
            // The kill closes the group's ends of the pipes. A process that has left the group may keep a pipe open
            // for ever, so this wait has a limit.
            if !hear.is_terminated()
                && let Ok(heard) = tokio::time::timeout(DRAIN, hear).await
            {
                heard?;
            }
        }
        Ok((written, cause))
    }
}

/// The reason why a command ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Cause {
    /// The command ended by itself.
    Itself,
    /// The right of the attempt has ended.
    Stopped,
    /// The command ran for longer than `timeout_ms`.
    TimedOut(Duration),
}

/// A request to end a command: SIGTERM now, and SIGKILL after this long.
type Stop = (Cause, Duration);

/// Waits until a command must end: when its time is up, or when `stopped` gives it a grace.
pub(super) async fn stop(timeout: Duration, stopped: oneshot::Receiver<Duration>) -> Stop {
    tokio::select! {
        // If the sender was dropped, there is no grace.
        grace = stopped => (Cause::Stopped, grace.unwrap_or_default()),
        () = tokio::time::sleep(timeout) => (Cause::TimedOut(timeout), LAST_WORDS / 2),
    }
}

/// The output of a command so far.
#[derive(Default)]
struct Written {
    stdout: Tail,
    stderr: Tail,
}

/// The end of a stream.
#[derive(Default)]
struct Tail {
    bytes: Vec<u8>,
    /// Number of bytes that came before these and were dropped.
    dropped: usize,
}

impl Written {
    /// Returns the report of a command that has ended with this exit code or signal. If stdout is too long, or stderr does not fit
    /// beside it, the first line of the stream says so.
    fn report(self, (exit_code, signal): (Option<i32>, Option<i32>)) -> Report {
        let stdout = self.stdout.within(STDOUT_MAX, "stdout");
        let stderr = self.stderr.within(OUTPUT_MAX.saturating_sub(stdout.len()), "stderr");
        Report { exit_code, signal, stdout, stderr }
    }
}

impl Tail {
    fn keep(&mut self, most: usize) {
        let surplus = self.bytes.len().saturating_sub(most);
        self.bytes.drain(..surplus);
        self.dropped += surplus;
    }

    /// Returns the end of the stream that fits into `room`. If that is not all, the first line says so.
    fn within(mut self, room: usize, name: &str) -> Vec<u8> {
        if self.dropped + self.bytes.len() <= room {
            return self.bytes;
        }
        self.keep(room.saturating_sub(NOTE_MAX));
        // Removes a partial line at the beginning, unless the line is very long.
        let half = self.bytes.iter().take(LINE_MAX).position(|byte| *byte == b'\n').map_or(0, |end| end + 1);
        self.keep(self.bytes.len() - half);
        let (dropped, kept) = (self.dropped, self.bytes.len());
        let mut bytes =
            format!("[tenure: the first {dropped} bytes of {name} are missing here, the last {kept} follow]\n")
                .into_bytes();
        bytes.append(&mut self.bytes);
        bytes
    }
}

/// Reads a whole stream, keeps its end, and passes all of it to `log`. If the future is dropped, `tail` holds what was
/// read.
async fn end(mut from: impl AsyncRead + Unpin, tail: &mut Tail, log: &AttemptLog) -> io::Result<()> {
    loop {
        tail.bytes.reserve(READ);
        let known = tail.bytes.len();
        if from.read_buf(&mut tail.bytes).await? == 0 {
            return Ok(());
        }
        log.write(&tail.bytes[known..]).await;
        if tail.bytes.len() > 2 * OUTPUT_MAX {
            tail.keep(OUTPUT_MAX);
        }
    }
}

/// Maximum for both streams together, in bytes. Written as base64, they fit into the largest value.
const OUTPUT_MAX: usize = MAX_VALUE / 4 * 3 - 4 * 1024;

/// Maximum for stdout, in bytes.
pub(super) const STDOUT_MAX: usize = 700 * 1024;

/// Room for the line that says how much of stderr is missing.
const NOTE_MAX: usize = 128;

/// Maximum length of a partial line that is removed, in bytes.
const LINE_MAX: usize = 4 * 1024;

/// Pause between two checks of a group that was told to end.
const LOOK: Duration = Duration::from_millis(10);

/// Pause between two checks of a group that goes on after its command. Each check lists all processes.
const LOOK_AT_KEPT: Duration = Duration::from_secs(5);

/// Number of bytes that are reserved for the next read.
const READ: usize = 4 * 1024;

/// Time limit for reading what an ended command has left in its pipes.
const DRAIN: Duration = Duration::from_secs(1);

/// A duration that stands for "no timeout".
pub(super) const FOREVER: Duration = Duration::from_secs(10 * 365 * 24 * 3600);

#[cfg(test)]
mod tests {
    use nix::unistd::Pid;
    use tokio_util::sync::CancellationToken;

    use super::*;
    use crate::handler::exec::tests::{cx, run, shell};
    use crate::handler::exec::{Exec, ExecHandler};
    use crate::handler::task::RawHandler as _;

    #[tokio::test]
    async fn a_stdout_that_is_too_long_is_cut_and_says_what_is_missing() {
        let output = run(&shell("echo trouble >&2; seq 1000000")).await.unwrap();
        let report = Report::parse(&output).unwrap();
        assert_eq!((report.exit_code, &report.stderr[..]), (Some(0), &b"trouble\n"[..]));
        let stdout = String::from_utf8(report.stdout).unwrap();
        assert!(stdout.starts_with("[tenure: the first ") && stdout.ends_with("\n999999\n1000000\n"));
        assert!(stdout.len() <= STDOUT_MAX && stdout.len() > STDOUT_MAX - LINE_MAX, "{}", stdout.len());
    }

    #[tokio::test]
    async fn a_long_stderr_is_whole_and_one_that_is_too_long_says_what_is_missing() {
        let lines = |count: usize| (1..=count).map(|number| format!("{number}\n")).collect::<String>().into_bytes();
        let complain = async |count: usize| {
            let output = run(&shell(&format!("seq {count} >&2"))).await.unwrap();
            Report::parse(&output).unwrap().stderr
        };
        assert!(complain(60_000).await == lines(60_000));
        let (cut, all) = (complain(200_000).await, lines(200_000));
        let end = cut.iter().position(|byte| *byte == b'\n').unwrap() + 1;
        let note = format!("[tenure: the first {} bytes of stderr are missing here", all.len() - (cut.len() - end));
        assert!(cut.starts_with(note.as_bytes()), "{}", String::from_utf8_lossy(&cut[..end]));
        assert!(all.ends_with(&cut[end..]) && all[all.len() - (cut.len() - end) - 1] == b'\n', "whole lines follow");
    }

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

    /// Runs a script that prints the id of a process that it leaves behind.
    async fn left_behind(exec: &Exec) -> i32 {
        let output = tokio::time::timeout(Duration::from_secs(120), run(exec)).await.expect("the command has ended");
        let stdout = Report::parse(&output.unwrap()).unwrap().stdout;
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
