//! Starts a child that dies with this process, without copying this process and without a second program.
//!
//! Only the child itself can ask for a signal at the death of its parent. `posix_spawn` has no attribute for that. The
//! hook of the standard library needs `fork`, which copies the page tables, and so stops a large node for milliseconds.
//! This module therefore does what `posix_spawn` does, with more steps: the child shares the memory of its parent
//! until it runs its program, and the calling thread waits meanwhile.
//!
//! The child *announces* itself by writing its id to a pipe. One pipe (`abort`) lets another thread kill a start that
//! hangs. The caller may name a second one (`announce_to`).
//!
//! # Invariants
//!
//! * Until its program runs, the child only makes system calls. It does not allocate, lock or panic, because the other
//!   threads of the parent keep running in the same memory.
//! * No signal handler of the parent runs in the child. All signals are blocked until the handlers are reset.
//! * Only the child touches the directory and the program, so a start that hangs ends when the child is killed.

use std::ffi::{CString, OsStr, c_char, c_int};
use std::os::fd::{BorrowedFd, RawFd};
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Path, PathBuf};
use std::time::Instant;
use std::{env, io, mem, ptr};

use nix::errno::Errno;
use nix::libc;
use nix::sched::{CloneFlags, clone};
use nix::sys::prctl::set_pdeathsig;
use nix::sys::resource::{Resource, getrlimit, setrlimit};
use nix::sys::signal::{SigSet, SigmaskHow, Signal};
use nix::sys::wait::waitpid;
use nix::unistd::{Pid, dup2_stderr, dup2_stdin, dup2_stdout, getppid, setsid};

use super::{census, descriptors, mark, oom};
use crate::{Launch, LaunchCommand, lower_open_files};

/// Starts the child, and returns when its program runs.
pub(super) fn spawn(launch: &Launch<'_>) -> io::Result<Pid> {
    let (child, begun) = (SpawnArguments::prepare(launch)?, Instant::now());
    let (id, failure) = launch.abort.guard(|pipe| create(&child, pipe))?;
    let Some(error) = failure else {
        // Record the start for the searches that find the processes of a command.
        census::STARTS.note(id, begun);
        return Ok(id);
    };
    // The negative id withdraws the child's announcement. An error is ignored, because the reader may have ended.
    let _ = launch.announce_to.map(|pipe| rustix::io::write(pipe, &(-id.as_raw()).to_ne_bytes()));
    while waitpid(id, None) == Err(Errno::EINTR) {}
    Err(error.into())
}

/// Creates the process, and waits until it runs its program or has ended. Returns its id, and its error if it has one.
fn create(child: &SpawnArguments<'_>, abort: BorrowedFd<'_>) -> io::Result<(Pid, Option<Errno>)> {
    // For a script without `#!`, the C library copies the list of arguments to the stack.
    let mut stack = vec![0; STACK + size_of_val(&child.arguments.pointers[..])];
    let mut failure = None;
    let in_child = Box::new(|| {
        // `run` returns only if it fails. The parent sees the error, because the memory is shared. The closure's value
        // is the child's exit code.
        let Err(error) = child.run(abort);
        failure = Some(error);
        1
    });
    let previous_mask = SigSet::all().thread_swap_mask(SigmaskHow::SIG_SETMASK)?;
    #[expect(unsafe_code, reason = "no safe interface starts such a child")]
    // SAFETY: With `CLONE_VFORK`, this thread sleeps until the child has left this memory. So the closure, its data and
    // the stack outlive their use. The child keeps to the invariants of this module, and needs only a few small frames.
    let cloned =
        unsafe { clone(in_child, &mut stack, CloneFlags::CLONE_VM | CloneFlags::CLONE_VFORK, Some(libc::SIGCHLD)) };
    previous_mask.thread_set_mask().expect("the mask was valid before");
    Ok((cloned?, failure))
}

/// All the data that the child needs, in the form that the system calls take.
struct SpawnArguments<'a> {
    launch: &'a Launch<'a>,
    parent: Pid,
    /// The files that may be the program, in the order of the search.
    files: Vec<CString>,
    /// The descriptors above stderr that stay open in the child.
    inherited: &'static [RawFd],
    arguments: CStringArray,
    environment: CStringArray,
    folder: Option<CString>,
}

impl<'a> SpawnArguments<'a> {
    fn prepare(launch: &'a Launch<'a>) -> io::Result<Self> {
        let command = &launch.command;
        let arguments = [&command.program].into_iter().chain(&command.arguments);
        let arguments = CStringArray::new(arguments.map(|argument| [argument.as_bytes()]))?;
        let variables = command.variables.iter().map(|(name, value)| [name.as_bytes(), b"=", value.as_bytes()]);
        let environment = CStringArray::new(variables)?;
        let folder = command.folder.as_ref().map(|folder| CString::new(folder.as_os_str().as_bytes())).transpose()?;
        let files = candidates(command).into_iter().map(|file| CString::new(file.as_os_str().as_bytes()));
        let (files, inherited) = (files.collect::<Result<_, _>>()?, descriptors::inherited());
        Ok(Self { launch, parent: Pid::this(), files, inherited, arguments, environment, folder })
    }

    /// Becomes the program. Runs in the child.
    #[expect(unsafe_code, reason = "the safe forms of these calls allocate")]
    fn run(&self, abort: BorrowedFd<'_>) -> nix::Result<!> {
        setsid()?;
        announce(abort);
        set_pdeathsig(Signal::SIGKILL)?;
        // The parent may have ended before the request was made.
        if getppid() != self.parent {
            return Err(Errno::ESRCH);
        }
        self.launch.announce_to.into_iter().for_each(announce);
        let [stdin, stdout, stderr] = &self.launch.stdio;
        dup2_stdin(stdin)?;
        dup2_stdout(stdout)?;
        dup2_stderr(stderr)?;
        // SAFETY: The child has its own table of descriptors, and uses none of them after this.
        unsafe { descriptors::close_except(self.inherited) };
        // If memory runs out, the kernel should kill the child before the node.
        oom::raise_own();
        // All descendants inherit the mark, so that they can be found and killed later.
        if self.launch.mark.is_some() {
            mark::set_own(self.launch.mark);
        }
        self.launch.open_files.into_iter().for_each(lower_open_files);
        self.launch.command.advised_memory.into_iter().for_each(advise_memory);
        if let Some(folder) = &self.folder {
            // SAFETY: The pointer points to a C string.
            Errno::result(unsafe { libc::chdir(folder.as_ptr()) })?;
        }
        (1..=libc::SIGRTMAX())
            .filter(|&signal| is_handled(signal))
            .for_each(|signal| set_signal_action(signal, libc::SIG_DFL));
        // Rust programs ignore this signal, but their children expect it.
        set_signal_action(libc::SIGPIPE, libc::SIG_DFL);
        SigSet::empty().thread_set_mask()?;
        Err(self.execute())
    }

    /// Runs the first of the files that can be run, or returns the reason why none can. Runs in the child.
    #[expect(unsafe_code, reason = "the safe form of this call allocates")]
    fn execute(&self) -> Errno {
        let (arguments, environment) = (self.arguments.pointers.as_ptr(), self.environment.pointers.as_ptr());
        let mut error = Errno::ENOENT;
        for file in &self.files {
            // SAFETY: Both lists hold C strings, and end with a null pointer.
            unsafe { libc::execvpe(file.as_ptr(), arguments, environment) };
            match Errno::last() {
                Errno::ENOENT | Errno::ENOTDIR if self.files.len() > 1 => {}
                // A later directory of the `PATH` may have a file that is reachable.
                other @ (Errno::EACCES | Errno::ELOOP | Errno::ENAMETOOLONG) => error = other,
                other @ (Errno::ESTALE | Errno::ENODEV | Errno::ETIMEDOUT | Errno::ENOTCONN | Errno::EIO) => {
                    error = other
                }
                other => return other,
            }
        }
        error
    }
}

/// Writes the id of this process to a pipe. Runs in the child.
fn announce(pipe: BorrowedFd<'_>) {
    if rustix::io::write(pipe, &Pid::this().as_raw().to_ne_bytes()).is_err() {
        // A reader that has ended must not end the child. The failed write has raised SIGPIPE, which is pending because
        // all signals are still blocked. Ignoring the signal discards it.
        set_signal_action(libc::SIGPIPE, libc::SIG_IGN);
    }
}

/// Lowers the soft limit of resident memory. Runs in the child.
fn advise_memory(bytes: u64) {
    if let Ok((soft, hard)) = getrlimit(Resource::RLIMIT_RSS) {
        // Most programs do not need the advice.
        let _ = setrlimit(Resource::RLIMIT_RSS, soft.min(bytes), hard);
    }
}

/// A list of C strings.
struct CStringArray {
    /// The addresses of the strings, and then a null pointer.
    pointers: Vec<*const c_char>,
    _bytes: Vec<u8>,
}

impl CStringArray {
    /// Joins the parts of each string.
    fn new<'a, const N: usize>(strings: impl Iterator<Item = [&'a [u8]; N]>) -> io::Result<Self> {
        let (mut bytes, mut starts) = (Vec::<u8>::new(), Vec::new());
        for parts in strings {
            if parts.iter().any(|part| part.contains(&0)) {
                return Err(io::Error::new(io::ErrorKind::InvalidInput, "data provided contains a nul byte"));
            }
            starts.push(bytes.len());
            parts.into_iter().for_each(|part| bytes.extend_from_slice(part));
            bytes.push(0);
        }
        let pointers = starts.into_iter().map(|start| bytes[start..].as_ptr().cast::<c_char>());
        Ok(Self { pointers: pointers.chain([ptr::null()]).collect(), _bytes: bytes })
    }
}

/// Returns the files that may be a command's program, as paths with a slash. The C library would search the `PATH` of
/// the parent.
fn candidates(command: &LaunchCommand) -> Vec<PathBuf> {
    if command.program.as_bytes().contains(&b'/') {
        return vec![command.program.clone().into()];
    }
    let path = command.variables.get(OsStr::new("PATH")).map_or(OsStr::new(USUAL_PATH), |path| path);
    let folders = env::split_paths(path).filter(|_| !command.program.is_empty());
    folders.map(|folder| if folder.is_empty() { Path::new(".") } else { &folder }.join(&command.program)).collect()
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
fn set_signal_action(signal: c_int, action: libc::sighandler_t) {
    // SAFETY: Neither action runs code of this process.
    unsafe { libc::signal(signal, action) };
}

/// Size of the child's stack without the list of arguments, in bytes. It is many times what the child uses.
const STACK: usize = 64 * 1024;

/// The directories that are searched without a `PATH`, as by the C library.
const USUAL_PATH: &str = "/bin:/usr/bin";
