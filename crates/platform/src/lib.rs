//! The operating system: every call that only Linux has, each with a portable fallback.
//!
//! [`system`] returns the implementation in use. macOS uses the fallback. So does Linux if `TENURE_PORTABLE` is `1`,
//! which lets tests run it. The module `portable` lists what the fallback cannot do.
//!
//! [`files`] replaces a file atomically on either system. On macOS, [`File::sync_all`] and [`File::sync_data`]
//! use `F_FULLFSYNC`, which also flushes the cache of the drive.
//!
//! A *session* in this crate is a Unix session, as `setsid` creates it. Its *inner* sessions are the ones that its
//! processes have started. A *mark* is a number that all descendants of a child inherit, and by which they can be
//! found. A process is *visible* if the system shows it to this process.
//!
//! # Invariants
//!
//! * A process uses one implementation from its start to its end.
//! * The fallback never guesses. If it cannot know a fact, it returns nothing or [`io::ErrorKind::Unsupported`].
//! * All processes of a machine read the same clock, with either implementation. It runs while the machine sleeps.

mod abort;
pub mod conditions;
pub mod files;
mod launch;
mod linger;
#[cfg(target_os = "linux")]
mod linux;
pub mod local_users;
pub mod partition;
mod portable;
mod sample;
pub mod segment_size;
mod session;
pub mod switches;

use std::collections::BTreeSet;
use std::fs::File;
use std::io;
use std::net::SocketAddr;
use std::os::fd::{OwnedFd, RawFd};
use std::os::unix::net::{self, UnixStream};
use std::path::{Path, PathBuf};
use std::sync::LazyLock;
use std::time::{Duration, SystemTime};

use nix::sys::resource::{Resource, getrlimit, setrlimit};
use nix::sys::signal::{SigSet, Signal};
use nix::sys::utsname::uname;
use nix::time::{ClockId, clock_gettime};
use nix::unistd::{AccessFlags, Pid};
use tokio::net::TcpStream;

pub use self::abort::Abort;
pub use self::launch::{Launch, LaunchCommand, ProcessMark, end_with_this_thread};
pub use self::linger::Linger;
pub use self::sample::ProcessSample;
pub use self::session::{InnerSession, ProcessSession};

#[cfg(not(any(target_os = "linux", target_os = "macos")))]
compile_error!("Tenure needs Linux or macOS: leases need a clock that is known to run while the machine sleeps");

/// The calls that differ between systems.
pub trait System: Sync {
    /// Creates a timer that is not set yet. `ring` is called each time it expires. Must be called on a tokio runtime.
    fn timer(&self, ring: Box<dyn Fn() + Send>) -> io::Result<Box<dyn SleepAwareTimer>>;

    // Files

    /// Returns the identity and the space of a file. Follows links.
    fn stat(&self, path: &Path) -> io::Result<FileStat>;

    /// Returns an error unless the effective user of this process has this access to a path.
    fn check_access(&self, path: &Path, access: AccessFlags) -> io::Result<()>;

    /// Advises the kernel to write a file and to drop it from the page cache. Does not wait.
    fn drop_cache(&self, file: &File);

    /// Gives an empty file `len` bytes with space on the disk.
    fn allocate(&self, file: &File, len: u64) -> io::Result<()>;

    /// Frees the space of the first `len` bytes of a file. The file keeps its length.
    fn free_start(&self, file: &File, len: u64) -> io::Result<()>;

    /// Gives `new` the POSIX access ACL of `old`, or none if `old` has none. The fallback does nothing.
    fn copy_acl(&self, _old: &Path, _new: &File) -> io::Result<()> {
        Ok(())
    }

    /// Returns the name of the file system that holds a path without links.
    fn file_system(&self, path: &Path) -> Option<String>;

    // Sockets

    /// Makes the kernel send lost data again soon, and close the connection if data stays unacknowledged for `limit`.
    fn tune_retransmission(&self, stream: &TcpStream, limit: Duration) -> io::Result<()>;

    /// Returns the number of written bytes that the other end has not acknowledged yet.
    fn unacknowledged(&self, _stream: &TcpStream) -> Option<u64> {
        None
    }

    /// Returns the numbers of segments that a connection has sent and lost since it was opened.
    fn segments(&self, _stream: &TcpStream) -> Option<Segments> {
        None
    }

    /// Returns the address of a Unix socket that has a name and no file. Every user can take a free name.
    fn abstract_address(&self, name: &[u8]) -> io::Result<net::SocketAddr>;

    /// Returns the process at the other end of a socket.
    fn peer(&self, stream: &UnixStream) -> io::Result<SocketPeer>;

    /// Opens the table of the TCP sockets in the network namespace of the calling thread.
    fn socket_table(&self) -> io::Result<Box<dyn SocketTable>>;

    /// Returns the known TCP listeners of this machine that have this port.
    fn listeners(&self, port: u16) -> Vec<Listener>;

    /// Returns the first port of the range for outgoing connections.
    fn first_ephemeral_port(&self) -> Option<u16>;

    /// Returns the number of TCP connections that all programs of this network namespace have tried to open.
    fn opened_connections(&self) -> Option<u64> {
        None
    }

    /// Returns the bytes that have passed the loopback interface of this network namespace.
    fn loopback_bytes(&self) -> Option<u64> {
        None
    }

    /// Moves the calling thread into the network namespace of this file.
    fn enter_network(&self, namespace: &File) -> io::Result<()>;

    // This process

    /// Returns a path that starts this program again. On Linux, it does so even if the file was replaced.
    fn own_program(&self) -> io::Result<PathBuf>;

    /// Asks the kernel to kill this process when the thread that started it ends. The fallback does nothing.
    fn die_with_parent(&self) -> io::Result<()>;

    /// Makes each descendant that loses its parent a child of this process. Returns false if the system cannot.
    fn adopt_orphans(&self) -> io::Result<bool>;

    /// Keeps the memory of this process out of core files, and on Linux out of debuggers.
    fn forbid_core_files(&self) -> io::Result<()>;

    /// Returns true if this process ignores a signal.
    fn ignores(&self, signal: Signal) -> bool;

    /// Returns true if this process is known to have another stdin than its parent. The fallback never knows that.
    fn has_own_stdin(&self) -> bool {
        false
    }

    /// Opens a reader for these signals, which the caller must block.
    fn signals(&self, signals: &SigSet) -> io::Result<SignalReader>;

    /// Returns the number of files that this process has open, if that is cheap to find out.
    fn open_files(&self) -> Option<u64>;

    /// Returns the memory that this process may use, in bytes.
    fn memory_limit(&self) -> Option<u64>;

    /// Returns the settings that limit the kernel's neighbour tables (the ARP and NDP caches), with their values. The
    /// fallback knows none.
    fn neighbour_limits(&self) -> Vec<(&'static str, u64)> {
        Vec::new()
    }

    /// Returns the number of NVIDIA GPUs that this process can use. The fallback knows none.
    fn gpus(&self) -> usize {
        0
    }

    /// Returns true if the machine is known to have no GPUs other than those that [`Self::gpus`] counts.
    fn counts_all_gpus(&self) -> bool {
        false
    }

    // Other processes

    /// Starts a child as the leader of a new [`ProcessSession`]. On Linux, the kernel kills it when the calling thread
    /// ends. The caller must reap it. This blocks while the directory or the program of the child is unreachable.
    ///
    /// When memory runs out, Linux kills the processes of that session before this one.
    fn spawn(&self, launch: Launch<'_>) -> io::Result<Pid>;

    /// Raises the OOM scores that [`Self::spawn`] may have missed in a session. It misses none unless this process
    /// forbids core files. This may block.
    fn raise_oom_scores(&self, _leader: Pid) {}

    /// Returns a descriptor that becomes readable when a process has ended, or `None` if the system has none.
    fn process_descriptor(&self, id: Pid) -> io::Result<Option<OwnedFd>>;

    /// Returns the process with this id, if it is visible.
    fn process(&self, id: Pid) -> Option<Process>;

    /// Returns the visible children of this process.
    fn children(&self) -> Vec<Pid>;

    /// Returns true if a visible process of a group still runs. The fallback may also count one that has ended and is
    /// not reaped yet.
    fn group_runs(&self, group: Pid) -> bool;

    /// Returns the running processes of the session that has this leader, or `None` if the system cannot list them.
    fn session_members(&self, _leader: Pid) -> Option<Vec<Pid>> {
        None
    }

    /// Returns the ids of the inner sessions of the session with this leader. A session is inner if one of its
    /// processes has this mark, or is the child of a process of the leader's session or of another inner session. The
    /// fallback knows none.
    fn inner_sessions(&self, _leader: Pid, _mark: ProcessMark) -> Vec<Pid> {
        Vec::new()
    }

    /// Kills all visible processes that have one of these marks. The fallback knows none.
    fn kill_marked(&self, _marks: &BTreeSet<ProcessMark>) {}

    /// Removes the mark that this process has inherited.
    fn remove_own_mark(&self) {}

    /// Returns all visible processes. The fallback knows none.
    fn processes(&self) -> Vec<Process> {
        Vec::new()
    }

    /// Returns the inode behind a descriptor of a process, if that is known to be a pipe.
    fn pipe(&self, _id: Pid, _descriptor: RawFd) -> Option<u64> {
        None
    }

    /// Returns true if a process is known to have a handler for a signal.
    fn catches(&self, _id: Pid, _signal: Signal) -> bool {
        false
    }

    /// Returns the path of the executable that a process runs, if it is known. For a script, that is its interpreter.
    fn program(&self, _id: Pid) -> Option<PathBuf> {
        None
    }

    /// Returns the CPU time that a process has used.
    fn processor_time(&self, id: Pid) -> Option<Duration>;

    /// Returns the bytes that a process has sent to disks.
    fn written_bytes(&self, id: Pid) -> Option<u64>;

    /// Returns the bytes of a process that are in RAM.
    fn resident_bytes(&self, id: Pid) -> Option<u64>;

    /// Returns the resident bytes of a process that are not backed by files.
    fn anonymous_bytes(&self, _id: Pid) -> Option<u64> {
        None
    }

    /// Measures a session and its inner ones. This blocks while one of their processes hangs in the kernel.
    fn sample(&self, _leader: Pid, _mark: Option<ProcessMark>) -> Option<ProcessSample> {
        None
    }

    /// Returns the bytes that the processes of a [`ProcessSample`] own, with each shared page counted once. Their
    /// command has started at `begun`, so older files are not theirs. This may block, and its cost grows with the
    /// memory.
    fn own_memory(&self, _processes: &[Pid], _begun: SystemTime) -> Option<u64> {
        None
    }

    /// Returns the CPU time of an ended child that has not been reaped yet, including the children that it has reaped.
    fn final_processor_time(&self, _child: Pid) -> Option<Duration> {
        None
    }
}

/// A timer that counts the time in which the machine sleeps. It stops when it is dropped.
pub trait SleepAwareTimer: Send + Sync {
    /// Sets the timer to fire once, after at least `wait`, which is not zero. This replaces an earlier setting.
    fn set(&self, wait: Duration);
}

/// The TCP sockets of a network namespace.
pub trait SocketTable: Send + Sync {
    /// Returns the id of the user that holds the socket with these two addresses. A listener has an unspecified
    /// `remote` with the port 0.
    fn owner(&self, local: SocketAddr, remote: SocketAddr) -> Option<u32>;
}

/// A function that waits for the next signal. It returns `None` for a signal that a terminal has sent or that has no
/// name, and if the wait was interrupted.
pub type SignalReader = Box<dyn Fn() -> Option<Signal>>;

/// The identity and the space of a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct FileStat {
    /// The device and the inode.
    pub identity: (u64, u64),
    /// The space on the disk, in blocks of 512 bytes.
    pub blocks: u64,
}

/// The process at the other end of a Unix socket.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct SocketPeer {
    /// The id of its user.
    pub user: u32,
    /// The process id.
    pub id: Pid,
}

/// Numbers of TCP segments with data. The kernel's counters wrap around.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Segments {
    /// The segments that were sent, including retransmissions.
    pub sent: u32,
    /// The retransmissions, except those that the other end has reported as duplicates.
    pub lost: u32,
}

/// A TCP socket of this machine that waits for connections.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Listener {
    /// The bound address.
    pub address: SocketAddr,
    /// The id of its user.
    pub user: u32,
}

impl Listener {
    /// Creates the description of a listener.
    #[must_use]
    pub fn new(address: SocketAddr, user: u32) -> Self {
        Self { address, user }
    }
}

/// A process of this machine.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Process {
    /// The process id.
    pub id: Pid,
    /// The id of its parent.
    pub parent: Pid,
    /// The id of its process group.
    pub group: Pid,
    /// Start time, in clock ticks since the machine started. Together with the id, it identifies a process uniquely.
    pub begun: u64,
    /// True if the process is a zombie, which only waits to be reaped by its parent.
    pub has_ended: bool,
}

/// Returns the implementation that this process uses.
#[must_use]
pub fn system() -> &'static dyn System {
    #[cfg(target_os = "linux")]
    if !is_portable() {
        return &linux::Linux;
    }
    &portable::Portable
}

/// Returns true if this process uses the fallback.
#[must_use]
pub fn is_portable() -> bool {
    static IS_SWITCHED_ON: LazyLock<bool> =
        LazyLock::new(|| std::env::var_os(SWITCH).is_some_and(|value| value == "1"));
    cfg!(not(target_os = "linux")) || *IS_SWITCHED_ON
}

/// Gives this process a soft limit of open files, as far as its hard limit allows. Only makes system calls.
pub fn lower_open_files(soft: u64) {
    if let Ok((_, hard)) = getrlimit(Resource::RLIMIT_NOFILE) {
        // A command also works if it may open more files than before.
        let _ = setrlimit(Resource::RLIMIT_NOFILE, soft.min(hard), hard);
    }
}

/// Returns the host name of this machine.
#[must_use]
pub fn host_name() -> Option<String> {
    uname().ok()?.nodename().to_str().map(str::to_owned)
}

/// Returns true if an absolute path may mean another file to each process, like `/dev/stdin`.
#[must_use]
pub fn is_relative_to_process(path: &Path) -> bool {
    ["/dev/stdin", "/dev/fd", "/proc"].iter().any(|folder| path.starts_with(folder))
}

/// Returns the time since the machine booted, including the time in which it slept.
#[inline]
#[must_use]
pub fn uptime() -> Duration {
    clock_gettime(CLOCK).expect("the boot clock exists").into()
}

/// The environment variable that makes Linux use the fallback if it is `1`.
pub const SWITCH: &str = "TENURE_PORTABLE";

#[cfg(target_os = "linux")]
const CLOCK: ClockId = ClockId::CLOCK_BOOTTIME;

/// On macOS this is `mach_continuous_time`. The clock of [`std::time::Instant`] stops while a Mac sleeps.
#[cfg(target_os = "macos")]
const CLOCK: ClockId = ClockId::from_raw(nix::libc::CLOCK_MONOTONIC_RAW);

#[cfg(test)]
mod tests;
