//! The CPU time and the memory that the processes of a session use.
//!
//! A task's command, such as `make -j8`, runs as the *leader* of its own Unix session, and may start many processes.
//! `sample` adds up their usage from `/proc` while the command runs. `final_processor_time` reads the CPU time once it
//! has exited.
//!
//! A process can leave the session by starting a new one, which we call an *inner* session. Its usage still belongs to
//! the command. `census::with_inner` finds such a process through its parent, or by its *mark*: a number that is stored
//! as a resource limit of the command, so that all descendants inherit it.

use std::collections::BTreeMap;
use std::mem;
use std::time::Duration;

use nix::libc;
use nix::unistd::{Pid, getsid};

use super::{census, field, kib, proc, read};
use crate::{ProcessMark, ProcessSample};

/// Measures a session and its inner ones by the counters of the kernel, which are cheap to read.
///
/// The search for inner sessions reads one file for each thread. It is also made for a command without a memory limit,
/// because users choose a limit from the measured peak. A process in another session whose parent has ended is found
/// only by its mark, and only a command that requests resources has a mark.
pub(super) fn sample(leader: Pid, mark: Option<ProcessMark>) -> ProcessSample {
    let ids = census::with_inner(leader, mark).into_iter().flat_map(|(_, members)| members);
    let members: BTreeMap<Pid, ProcessCounters> = ids.filter_map(|id| Some((id, ProcessCounters::of(id)?))).collect();
    // The leader and the children of the members are known to exist. If `/proc` hides one of them, the sample is
    // incomplete.
    let mut known_ids = members.keys().copied().flat_map(proc::children_of).chain([leader]);
    let has_hidden = known_ids.any(|id| !members.contains_key(&id) && is_hidden(id));
    let mut sample = ProcessSample { has_hidden, ..ProcessSample::default() };
    for (id, member) in &members {
        sample.cpu_time += member.cpu_time;
        // After `vfork`, a child shows the memory of its parent until it runs its program. Such a child has the same
        // sizes as its parent, and its memory is not counted again.
        if members.get(&member.parent).is_none_or(|parent| parent.sizes != member.sizes) {
            sample.memory_of_largest = sample.memory_of_largest.max(member.anonymous);
            // This sum is an upper bound, because it counts a shared page once for each process.
            sample.memory_max += member.anonymous + member.shared;
            sample.processes.push(*id);
        }
    }
    sample
}

/// Returns true if a process exists, but `/proc` does not show it.
fn is_hidden(id: Pid) -> bool {
    proc::numbered(id).is_none() && getsid(Some(id)).is_ok()
}

/// Returns the CPU time of an ended child and of the children that it has reaped. Does not reap it.
#[expect(unsafe_code, reason = "only the raw form of `waitid` returns the usage")]
pub(super) fn final_processor_time(child: Pid) -> Option<Duration> {
    let options = libc::WEXITED | libc::WNOHANG | libc::WNOWAIT;
    // SAFETY: Zeros are valid for both structures, and the call only writes to them.
    let usage = unsafe {
        let (mut info, mut usage): (libc::siginfo_t, libc::rusage) = mem::zeroed();
        libc::syscall(libc::SYS_waitid, libc::P_PID, child.as_raw(), &raw mut info, options, &raw mut usage);
        (info.si_signo == libc::SIGCHLD).then_some(usage)?
    };
    let micros = |time: libc::timeval| i128::from(time.tv_sec) * 1_000_000 + i128::from(time.tv_usec);
    (micros(usage.ru_utime) + micros(usage.ru_stime)).try_into().ok().map(Duration::from_micros)
}

/// The counters of one process.
struct ProcessCounters {
    parent: Pid,
    cpu_time: Duration,
    /// The resident private memory that no file backs, such as the heap, in bytes.
    anonymous: u64,
    /// The resident shared memory, in bytes.
    shared: u64,
    /// Sizes that are equal for two processes in the same address space.
    sizes: [Option<u64>; 4],
}

impl ProcessCounters {
    /// Reads the counters of a process. Returns `None` for a thread, whose files repeat the counters of its process.
    fn of(id: Pid) -> Option<Self> {
        let status = read(&format!("/proc/{id}/status"));
        let pid = |name| field(&status, name)?.parse().ok().map(Pid::from_raw);
        if pid("Tgid:")? != id {
            return None;
        }
        Some(Self {
            parent: pid("PPid:")?,
            cpu_time: cpu_time(&read(&format!("/proc/{id}/stat")))?,
            anonymous: kib(&status, "RssAnon:").unwrap_or_default(),
            shared: kib(&status, "RssShmem:").unwrap_or_default(),
            sizes: ["VmPeak:", "VmSize:", "RssAnon:", "RssFile:"].map(|name| kib(&status, name)),
        })
    }
}

/// Returns the sum of `utime`, `stime`, `cutime` and `cstime` in the text of a file `stat`.
fn cpu_time(stat: &str) -> Option<Duration> {
    // The second field is the name of the program in parentheses, and may contain any character. The times are the
    // fields 14 to 17.
    let times = stat.rsplit_once(')')?.1.split_whitespace().skip(11).take(4);
    let ticks: u64 = times.filter_map(|ticks| ticks.parse::<u64>().ok()).sum();
    Some(Duration::from_millis(ticks * TICK_MS))
}

/// The unit of times in `/proc`. It does not depend on the timer frequency of the kernel.
const TICK_MS: u64 = 10;

#[cfg(test)]
mod tests {
    use std::fs::File;
    use std::io::{self, Read as _};
    use std::thread;
    use std::time::SystemTime;

    use nix::sys::wait::{Id, WaitPidFlag, waitid, waitpid};

    use super::*;
    use crate::{Launch, LaunchCommand, ProcessSession};

    #[test]
    fn pages_that_forked_children_share_count_once() {
        const SIZE: u64 = 4 << 20;
        let fork = "for _ in 1 2 3 4 5 6 7; do (echo; sleep 600; :) & done; wait";
        let script = format!("text=$(head -c {SIZE} /dev/zero | tr '\\0' x); {fork}");
        let ((mut output, writer), null) = (io::pipe().unwrap(), || File::open("/dev/null").unwrap().into());
        let launch = Launch::new(LaunchCommand::new("sh", ["-c", &script]), [null(), writer.into(), null()]);
        let id = crate::linux::spawn::spawn(&launch).unwrap();
        output.read_exact(&mut [0; 7]).unwrap();
        let (sample, early) = (sample(id, None), final_processor_time(id));
        let joint = crate::linux::process_memory::own_memory(&sample.processes, SystemTime::now());
        ProcessSession::led_by(id).kill();
        assert!(sample.memory_of_largest >= SIZE && !sample.has_hidden, "{sample:?}");
        assert!((SIZE..sample.memory_max / 3).contains(&joint), "{joint} {sample:?}");

        waitid(Id::Pid(id), WaitPidFlag::WEXITED | WaitPidFlag::WNOWAIT).unwrap();
        assert!(early.is_none() && final_processor_time(id) > Some(Duration::ZERO));
        waitpid(id, None).unwrap();
    }

    #[test]
    fn a_thread_is_not_a_member() {
        assert!(ProcessCounters::of(Pid::this()).is_some());
        assert!(thread::spawn(|| ProcessCounters::of(nix::unistd::gettid()).is_none()).join().unwrap());
    }

    #[test]
    fn collected_children_count() {
        assert_eq!(cpu_time("7 (a) b) S 3 4 5 0 -1 9 9 9 9 9 1 2 30 40 20 0"), Some(Duration::from_millis(730)));
    }
}
