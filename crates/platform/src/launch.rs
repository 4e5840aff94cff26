//! The description of a child process that must not outlive this process.
//!
//! To run the command of a task, a worker fills in a `LaunchCommand`, wraps it in a `Launch`, and passes that to
//! `System::spawn`. If the worker is killed, a helper process must still be able to find and kill the command and its
//! descendants. So the child's id is written to a pipe of that helper (`announce_to`), and the child gets a
//! `ProcessMark`, which its descendants inherit.
//!
//! `System` has an implementation for Linux, and a portable one for macOS, which the comments call "the fallback".

use std::collections::BTreeMap;
use std::ffi::{OsStr, OsString};
use std::os::fd::{BorrowedFd, OwnedFd};
use std::path::PathBuf;

use crate::Abort;

/// A program with its arguments, environment and directory.
///
/// `std::process::Command` cannot serve as this description: its getters replace a string that contains a NUL byte with
/// another string.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct LaunchCommand {
    /// The program. Without a slash, it is searched in the `PATH` of the child.
    pub program: OsString,
    /// The arguments after the name of the program.
    pub arguments: Vec<OsString>,
    /// All variables of the environment.
    pub variables: BTreeMap<OsString, OsString>,
    /// The directory in which it starts, or `None` to inherit the working directory of this process.
    pub folder: Option<PathBuf>,
    /// Its soft limit of resident memory, in bytes. Linux does not enforce that limit, but `sort` reads it. The
    /// fallback sets none, because macOS would limit the address space.
    pub advised_memory: Option<u64>,
}

impl LaunchCommand {
    /// Describes a command with the environment and the directory of this process.
    pub fn new(program: impl Into<OsString>, arguments: impl IntoIterator<Item = impl Into<OsString>>) -> Self {
        let arguments = arguments.into_iter().map(Into::into).collect();
        Self { program: program.into(), arguments, variables: std::env::vars_os().collect(), ..Self::default() }
    }

    /// Sets variables of the environment.
    pub fn set(&mut self, variables: impl IntoIterator<Item = (impl AsRef<OsStr>, impl AsRef<OsStr>)>) -> &mut Self {
        self.variables.extend(variables.into_iter().map(|(name, value)| (name.as_ref().into(), value.as_ref().into())));
        self
    }
}

/// A child that is ready to start. See [`System::spawn`](crate::System::spawn).
#[derive(Debug)]
#[non_exhaustive]
pub struct Launch<'a> {
    /// The program, with its arguments, environment and directory.
    pub command: LaunchCommand,
    /// Its stdin, stdout and stderr.
    pub stdio: [OwnedFd; 3],
    /// Its soft limit of open files, if that differs from the limit of this process.
    pub open_files: Option<u64>,
    /// A pipe that gets the id of the child as an `i32` in this machine's byte order. On Linux, it does so before the
    /// program runs. If the program cannot be started after that, the negative id follows.
    pub announce_to: Option<BorrowedFd<'a>>,
    /// The mark of the child and its descendants. The fallback sets none.
    pub mark: Option<ProcessMark>,
    /// The handle that aborts this start.
    pub abort: Abort,
}

impl Launch<'_> {
    /// Describes a child with the limits of this process, which is not announced.
    #[must_use]
    pub fn new(command: LaunchCommand, stdio: [OwnedFd; 3]) -> Self {
        Self { command, stdio, open_files: None, announce_to: None, mark: None, abort: Abort::default() }
    }
}

/// A number that all descendants of a child inherit. It identifies them in any session, also after their parents have
/// ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ProcessMark(pub(crate) u64);

impl ProcessMark {
    /// Creates a mark from the lower 62 bits of a random number. Linux stores the mark as a resource limit of the
    /// process. Bit 62 is set and bit 63 is clear, so the value is above any real limit, and differs from the value for
    /// "unlimited".
    #[must_use]
    pub fn new(number: u64) -> Self {
        Self((number % (1 << 62)) | (1 << 62))
    }

    /// Returns a number from which [`Self::new`] creates the same mark.
    #[must_use]
    pub fn number(self) -> u64 {
        self.0
    }
}

/// Makes the kernel kill the process of this command when the thread that starts it ends. The fallback does nothing.
pub fn end_with_this_thread(command: &mut std::process::Command) {
    let (system, parent) = (crate::system(), nix::unistd::getpid());
    let ask = move || {
        system.die_with_parent()?;
        // The parent may have ended before the request was made.
        if nix::unistd::getppid() == parent { Ok(()) } else { Err(nix::errno::Errno::ESRCH.into()) }
    };
    #[expect(unsafe_code, reason = "only the child itself can ask for this signal")]
    // SAFETY: The function only makes system calls.
    unsafe {
        std::os::unix::process::CommandExt::pre_exec(command, ask)
    };
}

#[cfg(test)]
mod tests {
    use std::fs::{self, File};
    use std::io::{self, Read as _};
    use std::os::fd::AsFd as _;
    use std::os::unix::fs::symlink;

    use nix::sys::signal::Signal;
    use nix::sys::wait::{WaitStatus, waitpid};

    use super::*;
    use crate::System;
    use crate::tests::SYSTEMS;

    fn shell(script: &str) -> LaunchCommand {
        LaunchCommand::new("sh", ["-c", script])
    }

    /// Returns a launch without input, and the pipe with both of its outputs.
    fn piped<'a>(command: LaunchCommand) -> (Launch<'a>, io::PipeReader) {
        let (output, writer) = io::pipe().unwrap();
        let stdio = [File::open("/dev/null").unwrap().into(), writer.try_clone().unwrap().into(), writer.into()];
        (Launch::new(command, stdio), output)
    }

    /// Returns the output of a child, and the signal that has ended it.
    fn run(system: &dyn System, (launch, output): (Launch<'_>, io::PipeReader)) -> (String, Option<Signal>) {
        let id = system.spawn(launch).unwrap();
        let output = io::read_to_string(output).unwrap();
        let WaitStatus::Signaled(_, signal, _) = waitpid(id, None).unwrap() else { return (output, None) };
        (output, Some(signal))
    }

    #[test]
    fn a_child_has_its_directory_variables_limit_and_group_and_is_announced() {
        for system in SYSTEMS {
            let mut command = shell(r#"kill -0 -$$ && echo "$$ $(pwd -P) $ADDED ${HOME-none} $(ulimit -n)""#);
            command.set([("ADDED", "a b")]).variables.remove(OsStr::new("HOME"));
            command.folder = Some("/usr".into());
            let ((mut launch, output), (mut announced, pipe)) = (piped(command), io::pipe().unwrap());
            (launch.open_files, launch.announce_to) = (Some(77), Some(pipe.as_fd()));
            let (output, mut id) = (run(*system, (launch, output)).0, [0; 4]);
            announced.read_exact(&mut id).unwrap();
            assert_eq!(output, format!("{} /usr a b none 77\n", i32::from_ne_bytes(id)));
        }
    }

    #[test]
    fn a_program_is_searched_in_the_path_of_the_child() {
        let folder = tempfile::tempdir().unwrap();
        let [first, second] = ["first", "second"].map(|name| folder.path().join(name));
        fs::create_dir_all(first.join("greet")).unwrap();
        fs::create_dir(&second).unwrap();
        symlink("/bin/sh", second.join("greet")).unwrap();
        for system in SYSTEMS {
            let mut command = LaunchCommand::new("greet", ["-c", "echo $0"]);
            command.set([("PATH", std::env::join_paths([&first, &second]).unwrap())]);
            assert_eq!(run(*system, piped(command)).0, "greet\n");
        }
    }

    #[test]
    fn a_child_that_cannot_start_gives_the_reason_and_is_not_left_announced() {
        use io::ErrorKind::{InvalidInput, NotFound, PermissionDenied};
        let cases = [
            ("no-such", "", NotFound),
            ("/no/such", "", NotFound),
            ("/etc/passwd", "", PermissionDenied),
            (".", "", PermissionDenied),
            ("ec\0ho", "", InvalidInput),
            ("echo", "a\0b", InvalidInput),
        ];
        for (system, (program, argument, kind)) in SYSTEMS.iter().flat_map(|system| cases.map(|case| (system, case))) {
            let (mut launch, _output) = piped(LaunchCommand::new(program, [argument]));
            let (mut announced, pipe) = io::pipe().unwrap();
            launch.announce_to = Some(pipe.as_fd());
            assert_eq!(system.spawn(launch).unwrap_err().kind(), kind, "{program}");
            drop(pipe);
            let mut bytes = Vec::new();
            announced.read_to_end(&mut bytes).unwrap();
            assert_eq!(bytes.as_chunks().0.iter().map(|id| i32::from_ne_bytes(*id)).sum::<i32>(), 0, "{program}");
        }
    }

    #[test]
    fn a_child_gets_sigpipe_but_not_from_its_announcement() {
        for system in SYSTEMS {
            let ((mut launch, output), (_, unread)) = (piped(shell("echo runs; kill -PIPE $$")), io::pipe().unwrap());
            launch.announce_to = Some(unread.as_fd());
            assert_eq!(run(*system, (launch, output)), ("runs\n".into(), Some(Signal::SIGPIPE)));
        }
    }

    #[test]
    fn a_child_leads_a_session_and_starts_only_if_it_was_not_aborted() {
        for system in SYSTEMS {
            let (launch, _output) = piped(shell("exec sleep 600"));
            let abort = launch.abort.clone();
            let id = system.spawn(launch).unwrap();
            assert_eq!(nix::unistd::getsid(Some(id)), Ok(id));
            abort.abort();
            crate::ProcessSession::led_by(id).terminate(id);
            assert_eq!(waitpid(id, None), Ok(WaitStatus::Signaled(id, Signal::SIGTERM, false)));

            let (launch, _output) = piped(shell("true"));
            launch.abort.abort();
            assert_eq!(system.spawn(launch).unwrap_err().raw_os_error(), Some(nix::libc::ECANCELED));
        }
    }

    #[cfg(target_os = "linux")]
    #[test]
    fn a_child_dies_with_the_thread_that_has_started_it() {
        let (launch, _output) = piped(shell("exec sleep 600"));
        let id = std::thread::spawn(|| crate::linux::Linux.spawn(launch).unwrap()).join().unwrap();
        assert_eq!(waitpid(id, None), Ok(WaitStatus::Signaled(id, Signal::SIGKILL, false)));
    }
}
