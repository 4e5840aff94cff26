//! Starts a child that dies with this process, without copying this process and without a second program.
//!
//! Only the child itself can ask for a signal at the death of its parent. `posix_spawn` has no attribute for that. The
//! hook of the standard library needs `fork`, which copies the page tables, and so stops a large node for milliseconds.
//! This module therefore does what `posix_spawn` does, with more steps: the child shares the memory of its parent
//! until it runs its program, and the calling thread waits meanwhile.
//!
//! # Invariants
//!
//! * Until its program runs, the child only makes system calls. It does not allocate, lock or panic, because the other
//!   threads of the parent go on in the same memory.
//! * No signal handler of the parent runs in the child. All signals are blocked until the handlers are reset.

use std::convert::Infallible;
use std::ffi::{CString, OsStr, c_char, c_int};
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Path, PathBuf};
use std::{env, io, mem, ptr};

use nix::errno::Errno;
use nix::libc;
use nix::sched::{CloneFlags, clone};
use nix::sys::prctl::set_pdeathsig;
use nix::sys::signal::{SigSet, SigmaskHow, Signal};
use nix::sys::wait::waitpid;
use nix::unistd::{AccessFlags, Pid, access, dup2_stderr, dup2_stdin, dup2_stdout, getppid, setpgid};

use crate::{Command, Launch, lower_open_files};

/// Starts the child, and returns when its program runs.
pub(super) fn spawn(launch: &Launch<'_>) -> io::Result<Pid> {
    let child = Child::prepare(launch)?;
    // For a script without `#!`, the C library copies the list of arguments to the stack.
    let mut stack = vec![0; STACK + size_of_val(&child.arguments.pointers[..])];
    let mut failure = None;
    let in_child = Box::new(|| {
        let Err(error) = child.run();
        failure = Some(error);
        child.announce(-Pid::this().as_raw());
        1
    });
    let blocked = SigSet::all().thread_swap_mask(SigmaskHow::SIG_SETMASK)?;
    #[expect(unsafe_code, reason = "no safe interface starts such a child")]
    // SAFETY: With `CLONE_VFORK`, this thread sleeps until the child has left this memory. So the closure, its data and
    // the stack outlive their use. The child keeps to the invariants of this module, and needs only a few small frames.
    let cloned =
        unsafe { clone(in_child, &mut stack, CloneFlags::CLONE_VM | CloneFlags::CLONE_VFORK, Some(libc::SIGCHLD)) };
    blocked.thread_set_mask().expect("the mask was valid before");
    let id = cloned?;
    let Some(error) = failure else { return Ok(id) };
    while waitpid(id, None) == Err(Errno::EINTR) {}
    Err(error.into())
}

/// All that the child needs, in the form of the system calls.
struct Child<'a> {
    launch: &'a Launch<'a>,
    parent: Pid,
    program: CString,
    arguments: Strings,
    environment: Strings,
    folder: Option<CString>,
}

impl<'a> Child<'a> {
    fn prepare(launch: &'a Launch<'a>) -> io::Result<Self> {
        let command = &launch.command;
        let arguments = [&command.program].into_iter().chain(&command.arguments);
        let arguments = Strings::new(arguments.map(|argument| argument.as_bytes().to_vec()))?;
        let variables =
            command.variables.iter().map(|(name, value)| [name.as_bytes(), b"=", value.as_bytes()].concat());
        let environment = Strings::new(variables)?;
        let folder = command.folder.as_ref().map(|folder| CString::new(folder.as_os_str().as_bytes())).transpose()?;
        let program = CString::new(find(command)?.as_os_str().as_bytes())?;
        Ok(Self { launch, parent: Pid::this(), program, arguments, environment, folder })
    }

    /// Becomes the program. Runs in the child.
    #[expect(unsafe_code, reason = "the safe forms of these calls allocate")]
    fn run(&self) -> nix::Result<Infallible> {
        setpgid(Pid::from_raw(0), Pid::from_raw(0))?;
        set_pdeathsig(Signal::SIGKILL)?;
        // The parent may have ended before the request was made.
        if getppid() != self.parent {
            return Err(Errno::ESRCH);
        }
        self.announce(Pid::this().as_raw());
        let [stdin, stdout, stderr] = &self.launch.stdio;
        dup2_stdin(stdin)?;
        dup2_stdout(stdout)?;
        dup2_stderr(stderr)?;
        self.launch.open_files.into_iter().for_each(lower_open_files);
        if let Some(folder) = &self.folder {
            // SAFETY: The pointer is that of a C string.
            Errno::result(unsafe { libc::chdir(folder.as_ptr()) })?;
        }
        (1..=libc::SIGRTMAX()).filter(|&signal| is_handled(signal)).for_each(|signal| set(signal, libc::SIG_DFL));
        // Rust programs ignore this signal, but their children expect it.
        set(libc::SIGPIPE, libc::SIG_DFL);
        SigSet::empty().thread_set_mask()?;
        let (arguments, environment) = (self.arguments.pointers.as_ptr(), self.environment.pointers.as_ptr());
        // SAFETY: Both lists hold C strings, and end with a null pointer.
        unsafe { libc::execvpe(self.program.as_ptr(), arguments, environment) };
        Err(Errno::last())
    }

    /// Writes a number to the pipe of [`Launch::announce_to`]. Runs in the child.
    fn announce(&self, number: i32) {
        let Some(pipe) = self.launch.announce_to else { return };
        if rustix::io::write(pipe, &number.to_ne_bytes()).is_err() {
            // A reader that has ended must not end the child. This drops the signal, which is still blocked.
            set(libc::SIGPIPE, libc::SIG_IGN);
        }
    }
}

/// A list of C strings.
struct Strings {
    /// The addresses of the strings, and then a null pointer.
    pointers: Vec<*const c_char>,
    _strings: Vec<CString>,
}

impl Strings {
    fn new(strings: impl Iterator<Item = Vec<u8>>) -> io::Result<Self> {
        let strings = strings.map(CString::new).collect::<Result<Vec<_>, _>>()?;
        let pointers = strings.iter().map(|string| string.as_ptr()).chain([ptr::null()]).collect();
        Ok(Self { pointers, _strings: strings })
    }
}

/// Returns the file of a command's program, as a path with a slash. The C library would search the `PATH` of the parent.
fn find(command: &Command) -> io::Result<PathBuf> {
    if command.program.as_bytes().contains(&b'/') {
        return Ok(command.program.clone().into());
    }
    let path = command.variables.get(OsStr::new("PATH")).map_or(OsStr::new(USUAL_PATH), |path| path);
    let mut error = Errno::ENOENT;
    for folder in env::split_paths(path).filter(|_| !command.program.is_empty()) {
        let file = if folder.as_os_str().is_empty() { Path::new(".") } else { &folder }.join(&command.program);
        let seen_from_here = command.folder.as_deref().unwrap_or(Path::new(".")).join(&file);
        match access(&seen_from_here, AccessFlags::X_OK) {
            Ok(()) if seen_from_here.is_file() => return Ok(file),
            Ok(()) => error = Errno::EACCES,
            Err(Errno::ENOENT | Errno::ENOTDIR) => {}
            Err(other) => error = other,
        }
    }
    Err(error.into())
}

/// Returns true if this process has a handler for a signal.
#[expect(unsafe_code, reason = "`sigaction` has no safe interface")]
fn is_handled(signal: c_int) -> bool {
    // SAFETY: Zeros are a valid action, and the call only writes to it.
    let action = unsafe {
        let mut action: libc::sigaction = mem::zeroed();
        libc::sigaction(signal, ptr::null(), &raw mut action);
        action
    };
    ![libc::SIG_DFL, libc::SIG_IGN].contains(&action.sa_sigaction)
}

/// Gives a signal the action `SIG_DFL` or `SIG_IGN`.
#[expect(unsafe_code, reason = "`signal` has no safe interface")]
fn set(signal: c_int, action: libc::sighandler_t) {
    // SAFETY: Neither action runs code of this process.
    unsafe { libc::signal(signal, action) };
}

/// Size of the child's stack without the list of arguments, in bytes. It is many times what the child uses.
const STACK: usize = 64 * 1024;

/// The folders that are searched without a `PATH`, as by the C library.
const USUAL_PATH: &str = "/bin:/usr/bin";
