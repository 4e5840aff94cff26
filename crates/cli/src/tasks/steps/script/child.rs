//! The command of a step: its process, the signals for it, and its stdout.
//!
//! In `tenure step build -- make`, the command is `make`. Its stdout is both printed and captured, because it becomes
//! the value of the step. In this file, a *signal* is a Unix signal. An *interrupt* is a signal that tells this process
//! to stop, and it is represented by the `Exit` code that belongs to it.
//!
//! The command inherits stdin and stderr. Its stdout is a pipe, which is read to its end, as a shell does for `$(…)`.

use std::ffi::OsString;
use std::io::{self, ErrorKind, PipeWriter, Read};
use std::os::unix::process::ExitStatusExt as _;
use std::process::ExitStatus;
use std::time::Duration;

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use tenure_state::bounds::MAX_STEP_VALUE;
use tokio::process::{Child, Command};
use tokio::time::{sleep, timeout};

use super::probe::SignalProbes;
use crate::shell::exit::Exit;
use crate::shell::output::Output;
use crate::shell::signals::Interrupts;

/// The end of a command.
pub(super) enum ChildEnd {
    Succeeded(CapturedStdout),
    /// It has failed, or could not be started.
    Failed(Exit, CapturedStdout),
    /// It was told to stop.
    Stopped(Exit),
}

/// The stdout of a command.
#[derive(Default)]
pub(super) struct CapturedStdout {
    /// Its beginning, with at most one byte more than a step keeps.
    kept: Vec<u8>,
    /// The reason why not all of it was passed on.
    pub(super) write_error: Option<io::Error>,
}

impl CapturedStdout {
    /// Returns all bytes, unless they are too many for a step.
    pub(super) fn whole(&self) -> Option<&[u8]> {
        (self.kept.len() <= MAX_STEP_VALUE).then_some(self.kept.as_slice())
    }
}

/// Runs a command with further variables, and passes its stdout on.
pub(super) async fn run(
    words: &[OsString],
    variables: &[(&str, OsString)],
    interrupts: &mut Interrupts,
    output: &Output,
) -> io::Result<ChildEnd> {
    let (reader, writer) = io::pipe()?;
    let (program, arguments) = words.split_first().expect("clap asks for at least one word");
    let mut child = match start(program, arguments, variables, writer) {
        Ok(child) => child,
        Err(error) => {
            output.warning(&format!("cannot start `{}`: {error}", program.display()));
            // A shell uses the same codes for a program that is missing or cannot be executed.
            let exit = Exit(if error.kind() == ErrorKind::NotFound { 127 } else { 126 });
            return Ok(ChildEnd::Failed(exit, CapturedStdout::default()));
        }
    };
    let printer = output.clone();
    // A write blocks while the reader is slow, and signals must get through meanwhile.
    let mut relayed = tokio::task::spawn_blocking(move || relay(reader, |bytes| printer.try_bytes(bytes)));
    let (exit, interrupt) = wait(&mut child, interrupts).await?;
    if let Some(interrupt) = interrupt {
        let _ = timeout(LAST_OUTPUT_TIMEOUT, relayed).await;
        // Many programs exit with 0 when they were asked to end.
        return Ok(ChildEnd::Stopped(if exit == Exit::OK { interrupt } else { exit }));
    }
    // The command has exited. Wait until its stdout is closed, too.
    let mut has_shown_note = false;
    loop {
        tokio::select! {
            biased;
            interrupt = interrupts.next() => return Ok(ChildEnd::Stopped(interrupt)),
            printed = &mut relayed => {
                let printed = printed.map_err(io::Error::other)??;
                let end = if exit == Exit::OK { ChildEnd::Succeeded(printed) } else { ChildEnd::Failed(exit, printed) };
                return Ok(end);
            }
            () = sleep(NOTE_AFTER), if !has_shown_note => {
                has_shown_note = true;
                output.note(STILL_OPEN);
            }
        }
    }
}

/// Starts the command. This process keeps no copy of `writer`, which would hide the end of the output.
fn start(
    program: &OsString,
    arguments: &[OsString],
    variables: &[(&str, OsString)],
    writer: PipeWriter,
) -> io::Result<Child> {
    Command::new(program).args(arguments).envs(variables.iter().cloned()).stdout(writer).spawn()
}

/// Waits for the end of the command, and forwards the signals that it has not received itself. Returns its exit code,
/// and the exit code for the last signal.
async fn wait(child: &mut Child, interrupts: &mut Interrupts) -> io::Result<(Exit, Option<Exit>)> {
    let mut last_interrupt = None;
    loop {
        // The probes are idle processes that show whether a signal went to the whole group, and so to the command too.
        // They start after the command, so they get no signal that the command has missed.
        let probes = SignalProbes::start();
        let interrupt = tokio::select! {
            biased;
            interrupt = interrupts.next() => Some(interrupt),
            _ = child.wait() => None,
        };
        if interrupt.is_some() {
            // The program `timeout` signals this process first, and then the group. The two count as one signal.
            interrupts.skip_repeats().await;
        }
        let id = child.id().and_then(|id| i32::try_from(id).ok()).map(Pid::from_raw);
        let command_got_signal = probes.end(id).await;
        let Some(interrupt) = interrupt else { return Ok((exit_of(child.wait().await?), last_interrupt)) };
        last_interrupt = Some(interrupt);
        let signal = match interrupt {
            Exit::INTERRUPTED => Signal::SIGINT,
            Exit::HUNG_UP => Signal::SIGHUP,
            _ => Signal::SIGTERM,
        };
        if let Some(id) = id.filter(|_| !command_got_signal) {
            // This fails if the command runs as another user.
            let _ = kill(id, signal);
        }
    }
}

/// Returns the exit code that a shell would show.
fn exit_of(status: ExitStatus) -> Exit {
    let code = status.code().or_else(|| status.signal().map(|signal| 128 + signal));
    code.and_then(|code| u8::try_from(code).ok()).map_or(Exit::FAILED, Exit)
}

/// Prints the command's stdout, and keeps its beginning as the step's value. If printing fails, it keeps reading until
/// the output ends or is too long for a step, so that a closed pipe does not lose the value.
fn relay(mut source: impl Read, mut print: impl FnMut(&[u8]) -> io::Result<()>) -> io::Result<CapturedStdout> {
    let (mut printed, mut buffer) = (CapturedStdout::default(), vec![0; PART_MAX]);
    while printed.write_error.is_none() || printed.whole().is_some() {
        let part = match source.read(&mut buffer) {
            Ok(0) => break,
            Ok(len) => &buffer[..len],
            Err(error) if error.kind() == ErrorKind::Interrupted => continue,
            Err(error) => return Err(error),
        };
        let capacity = MAX_STEP_VALUE + 1 - printed.kept.len();
        printed.kept.extend_from_slice(&part[..part.len().min(capacity)]);
        if printed.write_error.is_none() {
            printed.write_error = print(part).err();
        }
    }
    Ok(printed)
}

/// Maximum size of one read, in bytes.
const PART_MAX: usize = 64 * 1024;

/// Time for passing on the rest of the output of a command that was told to stop.
const LAST_OUTPUT_TIMEOUT: Duration = Duration::from_millis(500);

/// Time after the end of a command at which the user is told why the step has not finished.
const NOTE_AFTER: Duration = Duration::from_secs(5);

const STILL_OPEN: &str = "the command of the step has exited, but its stdout is still open: \
                          a background program holds it, or the reader is slow";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_output_is_passed_on_but_only_a_whole_one_is_kept() {
        for (len, is_whole) in [(0, true), (MAX_STEP_VALUE, true), (MAX_STEP_VALUE + 1, false), (1 << 20, false)] {
            let (bytes, mut passed) = (vec![0xff_u8; len], Vec::<u8>::new());
            let printed = relay(bytes.as_slice(), |part| io::Write::write_all(&mut passed, part)).unwrap();
            assert!(passed == bytes && printed.whole() == is_whole.then_some(bytes.as_slice()), "{len}");
        }
    }

    #[test]
    fn a_closed_stdout_loses_no_value_and_ends_an_endless_output() {
        let closed = |_: &[u8]| -> io::Result<()> { Err(ErrorKind::BrokenPipe.into()) };
        let printed = relay(io::repeat(1).take(200_000), closed).unwrap();
        assert_eq!((printed.whole().map(<[u8]>::len), printed.write_error.is_some()), (Some(200_000), true));
        assert!(relay(io::repeat(1), closed).unwrap().whole().is_none());
    }

    #[test]
    fn a_signal_has_the_exit_code_that_a_shell_shows() {
        assert_eq!([0, 3 << 8, 9].map(|raw| exit_of(ExitStatus::from_raw(raw)).0), [0, 3, 137]);
    }
}
