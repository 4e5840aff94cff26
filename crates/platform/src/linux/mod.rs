//! The implementation of [`System`] for Linux. The trait documents what each method does, and the comments here only
//! explain the choice of a system call.

mod census;
mod descriptors;
mod gpus;
mod machine;
mod mark;
mod oom;
mod proc;
mod process_memory;
mod socket_table;
mod sockets;
mod spawn;
mod timer;
mod usage;

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io;
use std::os::fd::{OwnedFd, RawFd};
use std::os::linux::net::SocketAddrExt as _;
use std::os::unix::net::{SocketAddr, UnixStream};
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use nix::fcntl::{PosixFadviseAdvice, posix_fadvise, posix_fallocate};
use nix::libc;
use nix::sched::{CloneFlags, setns};
use nix::sys::prctl;
use nix::sys::signal::{SigSet, Signal};
use nix::sys::signalfd::SignalFd;
use nix::sys::socket::{getsockopt, sockopt};
use nix::time::{ClockId, clock_getcpuclockid};
use nix::unistd::{AccessFlags, Pid, eaccess};
use rustix::fs::{
    AtFlags, CWD, FallocateFlags, StatxFlags, XattrFlags, fallocate, fgetxattr, fremovexattr, fsetxattr, getxattr,
    makedev, statx,
};
use rustix::io::Errno;
use rustix::process::{PidfdFlags, pidfd_open};
use tokio::net::TcpStream;

use super::portable::Portable;
use super::{
    FileStat, Launch, Listener, Process, ProcessMark, ProcessSample, SignalReader, SleepAwareTimer, SocketPeer,
    SocketTable, System,
};

/// The system with all calls of Linux.
pub(super) struct Linux;

impl System for Linux {
    fn timer(&self, ring: Box<dyn Fn() + Send>) -> io::Result<Box<dyn SleepAwareTimer>> {
        Ok(Box::new(timer::KernelTimer::new(ring)?))
    }

    /// Does not ask for the times of the file. Since Linux 6.13, the next write would then store a new time, and its
    /// fsync would take a third longer.
    fn stat(&self, path: &Path) -> io::Result<FileStat> {
        let Ok(file) = statx(CWD, path, AtFlags::empty(), StatxFlags::INO | StatxFlags::BLOCKS) else {
            // Old kernels and some containers have no `statx`.
            return Portable.stat(path);
        };
        Ok(FileStat {
            identity: (makedev(file.stx_dev_major, file.stx_dev_minor), file.stx_ino),
            blocks: file.stx_blocks,
        })
    }

    /// Does not use `faccessat`, for which the C library needs a system call that older containers forbid.
    fn check_access(&self, path: &Path, access: AccessFlags) -> io::Result<()> {
        Ok(eaccess(path, access)?)
    }

    fn drop_cache(&self, file: &File) {
        // It is only advice, so an error changes nothing.
        let _ = posix_fadvise(file, 0, 0, PosixFadviseAdvice::POSIX_FADV_DONTNEED);
    }

    fn allocate(&self, file: &File, len: u64) -> io::Result<()> {
        Ok(posix_fallocate(file, 0, len.cast_signed())?)
    }

    fn free_start(&self, file: &File, len: u64) -> io::Result<()> {
        Ok(fallocate(file, FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE, 0, len)?)
    }

    fn copy_acl(&self, old: &Path, new: &File) -> io::Result<()> {
        const NAME: &str = "system.posix_acl_access";
        // The kernel limits the value of an extended attribute to this size.
        let mut acl = vec![0_u8; 64 << 10];
        match getxattr(old, NAME, &mut acl[..]) {
            Ok(len) => fsetxattr(new, NAME, &acl[..len], XattrFlags::empty())?,
            Err(Errno::NODATA | Errno::OPNOTSUPP) => {
                // The new file may have inherited the default ACL of its directory.
                if fgetxattr(new, NAME, &mut acl[..]).is_ok() {
                    fremovexattr(new, NAME)?;
                }
            }
            Err(error) => return Err(error.into()),
        }
        Ok(())
    }

    fn file_system(&self, path: &Path) -> Option<String> {
        machine::file_system(&read("/proc/self/mountinfo"), path).map(str::to_owned)
    }

    fn tune_retransmission(&self, stream: &TcpStream, limit: Duration) -> io::Result<()> {
        sockets::tune_retransmission(stream, limit)
    }

    fn unacknowledged(&self, stream: &TcpStream) -> Option<u64> {
        sockets::unacknowledged(stream)
    }

    fn segments(&self, stream: &TcpStream) -> Option<crate::Segments> {
        sockets::segments(stream)
    }

    fn abstract_address(&self, name: &[u8]) -> io::Result<SocketAddr> {
        SocketAddr::from_abstract_name(name)
    }

    fn peer(&self, stream: &UnixStream) -> io::Result<SocketPeer> {
        let credentials = getsockopt(stream, sockopt::PeerCredentials)?;
        Ok(SocketPeer { user: credentials.uid(), id: Pid::from_raw(credentials.pid()) })
    }

    fn socket_table(&self) -> io::Result<Box<dyn SocketTable>> {
        Ok(Box::new(socket_table::SockDiag::open()?))
    }

    fn listeners(&self, port: u16) -> Vec<Listener> {
        sockets::listeners(port)
    }

    fn first_ephemeral_port(&self) -> Option<u16> {
        read("/proc/sys/net/ipv4/ip_local_port_range").split_whitespace().next()?.parse().ok()
    }

    fn opened_connections(&self) -> Option<u64> {
        let table = read("/proc/net/snmp");
        let mut rows = table.lines().filter(|line| line.starts_with("Tcp:"));
        let column = rows.next()?.split_whitespace().position(|name| name == "ActiveOpens")?;
        rows.next()?.split_whitespace().nth(column)?.parse().ok()
    }

    fn loopback_bytes(&self) -> Option<u64> {
        let table = read("/proc/net/dev");
        let row = table.lines().find_map(|line| line.trim_start().strip_prefix("lo:"))?;
        row.split_whitespace().next()?.parse().ok()
    }

    fn enter_network(&self, namespace: &File) -> io::Result<()> {
        Ok(setns(namespace, CloneFlags::CLONE_NEWNET)?)
    }

    fn own_program(&self) -> io::Result<PathBuf> {
        Ok("/proc/self/exe".into())
    }

    fn die_with_parent(&self) -> io::Result<()> {
        Ok(prctl::set_pdeathsig(Signal::SIGKILL)?)
    }

    fn adopt_orphans(&self) -> io::Result<bool> {
        prctl::set_child_subreaper(true)?;
        Ok(true)
    }

    fn forbid_core_files(&self) -> io::Result<()> {
        Ok(prctl::set_dumpable(false)?)
    }

    fn ignores(&self, signal: Signal) -> bool {
        has_signal(&read("/proc/self/status"), "SigIgn:", signal)
    }

    fn has_own_stdin(&self) -> bool {
        let of_parent = fs::read_link(format!("/proc/{}/fd/0", std::os::unix::process::parent_id()));
        of_parent.is_ok_and(|of_parent| fs::read_link("/proc/self/fd/0").is_ok_and(|own| own != of_parent))
    }

    fn signals(&self, signals: &SigSet) -> io::Result<SignalReader> {
        let signals = SignalFd::new(signals)?;
        Ok(Box::new(move || {
            // Skips the signals that a terminal has caused, such as Ctrl-C. They have the kernel as their origin.
            let arrived = signals.read_signal().ok()?.filter(|arrived| arrived.ssi_code != libc::SI_KERNEL)?;
            Signal::try_from(arrived.ssi_signo.cast_signed()).ok()
        }))
    }

    fn open_files(&self) -> Option<u64> {
        // Since Linux 6.2 the size of this directory is the number of its entries.
        fs::metadata("/proc/self/fd").ok().map(|directory| directory.len()).filter(|count| *count > 0)
    }

    fn memory_limit(&self) -> Option<u64> {
        let cgroup_limit = machine::group_limit(Path::new("/sys/fs/cgroup"), &read("/proc/self/cgroup"));
        cgroup_limit.into_iter().chain(kib(&read("/proc/meminfo"), "MemTotal:")).min()
    }

    fn neighbour_limits(&self) -> Vec<(&'static str, u64)> {
        let value = |name: &str| {
            fs::read_to_string(format!("/proc/sys/{}", name.replace('.', "/"))).ok()?.trim().parse::<u64>().ok()
        };
        let names = ["net.ipv4.neigh.default.gc_thresh3", "net.ipv6.neigh.default.gc_thresh3"];
        names.into_iter().filter_map(|name| Some((name, value(name)?))).collect()
    }

    fn gpus(&self) -> usize {
        gpus::count()
    }

    fn counts_all_gpus(&self) -> bool {
        gpus::counts_all()
    }

    fn spawn(&self, launch: Launch<'_>) -> io::Result<Pid> {
        spawn::spawn(&launch).inspect(|&id| oom::raise_session(id))
    }

    fn raise_oom_scores(&self, leader: Pid) {
        oom::raise_session(leader);
    }

    fn process_descriptor(&self, id: Pid) -> io::Result<Option<OwnedFd>> {
        let id = rustix::process::Pid::from_raw(id.as_raw()).ok_or_else(|| io::Error::other("invalid process id"))?;
        match pidfd_open(id, PidfdFlags::empty()) {
            // Kernels before 5.3 lack the call, and some containers forbid it.
            Err(Errno::NOSYS | Errno::PERM | Errno::INVAL) => Ok(None),
            descriptor => Ok(Some(descriptor?)),
        }
    }

    fn process(&self, id: Pid) -> Option<Process> {
        proc::numbered(id)
    }

    fn children(&self) -> Vec<Pid> {
        proc::children()
    }

    fn group_runs(&self, group: Pid) -> bool {
        proc::all().any(|process| process.group == group && !process.has_ended)
    }

    fn session_members(&self, leader: Pid) -> Option<Vec<Pid>> {
        Some(census::members(leader))
    }

    fn inner_sessions(&self, leader: Pid, mark: ProcessMark) -> Vec<Pid> {
        census::with_inner(leader, Some(mark)).into_iter().skip(1).map(|(session, _)| session).collect()
    }

    fn kill_marked(&self, marks: &BTreeSet<ProcessMark>) {
        mark::kill_all(marks);
    }

    fn remove_own_mark(&self) {
        mark::set_own(None);
    }

    fn processes(&self) -> Vec<Process> {
        proc::all().collect()
    }

    fn pipe(&self, id: Pid, descriptor: RawFd) -> Option<u64> {
        proc::pipe(id, descriptor)
    }

    fn catches(&self, id: Pid, signal: Signal) -> bool {
        has_signal(&read(&format!("/proc/{id}/status")), "SigCgt:", signal)
    }

    fn program(&self, id: Pid) -> Option<PathBuf> {
        fs::read_link(format!("/proc/{id}/exe")).ok()
    }

    fn processor_time(&self, id: Pid) -> Option<Duration> {
        clock_getcpuclockid(id).and_then(ClockId::now).ok().map(Duration::from)
    }

    fn written_bytes(&self, id: Pid) -> Option<u64> {
        field(&read(&format!("/proc/{id}/io")), "write_bytes:")?.parse().ok()
    }

    fn resident_bytes(&self, id: Pid) -> Option<u64> {
        kib(&read(&format!("/proc/{id}/status")), "VmRSS:")
    }

    fn anonymous_bytes(&self, id: Pid) -> Option<u64> {
        kib(&read(&format!("/proc/{id}/status")), "RssAnon:")
    }

    fn sample(&self, leader: Pid, mark: Option<ProcessMark>) -> Option<ProcessSample> {
        Some(usage::sample(leader, mark))
    }

    fn own_memory(&self, processes: &[Pid], begun: SystemTime) -> Option<u64> {
        Some(process_memory::own_memory(processes, begun))
    }

    fn final_processor_time(&self, child: Pid) -> Option<Duration> {
        usage::final_processor_time(child)
    }
}

/// Returns the text of a file of the kernel, which is empty if the file is missing or hidden.
fn read(path: &str) -> String {
    // The names of processes, mounts and control groups are any bytes.
    String::from_utf8_lossy_owned(fs::read(path).unwrap_or_default())
}

/// Returns the first word after a name at the beginning of a line.
fn field<'a>(text: &'a str, name: &str) -> Option<&'a str> {
    text.lines().find_map(|line| line.strip_prefix(name))?.split_whitespace().next()
}

/// Returns true if a signal is in a [`field`] that is a hexadecimal mask, whose lowest bit is signal 1.
fn has_signal(text: &str, name: &str, signal: Signal) -> bool {
    let mask = field(text, name).and_then(|mask| u64::from_str_radix(mask, 16).ok());
    mask.unwrap_or_default() >> (signal as i32 - 1) & 1 == 1
}

/// Returns a [`field`] that counts KiB, in bytes.
fn kib(text: &str, name: &str) -> Option<u64> {
    field(text, name)?.parse::<u64>().ok()?.checked_mul(1024)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_of_the_kernel_count_kib() {
        assert_eq!(kib("MemTotal:       2048 kB\nMemFree: 1 kB\n", "MemTotal:"), Some(2 << 20));
        assert_eq!(kib("", "MemTotal:"), None);
    }
}
