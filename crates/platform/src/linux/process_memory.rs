//! The pages of memory that belong to a command, read from the page tables of its processes.
//!
//! A page that may belong to another program does not count, because this amount decides whether a command is killed
//! for exceeding its memory limit.
//!
//! The *share* of a process is its proportional set size (PSS): each page counts divided by the number of processes
//! that map it. So the shares of a command's processes add up to its memory, with each shared page counted once.
//!
//! Two kinds of pages count: anonymous pages, such as the heap, and the command's own shared memory, such as a file
//! that it has created in `/dev/shm`. They are read from three files in `/proc/PID`: `smaps` lists each mapping,
//! `smaps_rollup` has the sums of all mappings, and `status` has rough counters without shares. A process that has
//! made itself non-dumpable, to forbid core files, hides the first two. Its share then counts as zero.

use std::path::Path;
use std::time::{Duration, SystemTime};
use std::{fs, thread};

use nix::unistd::Pid;

use super::{kib, machine, read};

/// Returns the bytes that the processes of a command own, with each shared page counted once. The command started at
/// `begun`.
pub(super) fn own_memory(processes: &[Pid], begun: SystemTime) -> u64 {
    let read_all = || processes.iter().map(|&id| ProcessMemory::of(id, begun));
    // A single reading can count pages twice, so each process counts with the smaller of two readings:
    // * If a process ends after it was read, its share passes to the processes that are read later.
    // * A child that was created by `vfork` shows all of its parent's memory until it calls `exec`. The pause gives it
    //   time to do so.
    let first: Vec<ProcessMemory> = read_all().collect();
    thread::sleep(BETWEEN_READINGS);
    let shares = read_all().zip(&first).map(|(second, first)| second.share.min(first.share)).sum();
    // The sum can be too low, because a non-dumpable process hides its share. The command owns at least the anonymous
    // pages of its largest process.
    first.iter().map(|pages| pages.anonymous).fold(shares, u64::max)
}

/// The memory of one process, in bytes.
#[derive(Debug, PartialEq, Eq)]
struct ProcessMemory {
    /// Its anonymous pages, also those that it shares after a `fork`.
    anonymous: u64,
    /// Its share of the anonymous pages, plus its share of the command's shared memory.
    share: u64,
}

impl ProcessMemory {
    fn of(id: Pid, begun: SystemTime) -> Self {
        let file = |name| read(&format!("/proc/{id}/{name}"));
        let read_shmem_share = || {
            let mounts = read("/proc/self/mountinfo");
            writable_share(&file("smaps"), |name| belongs_to_command(name, &mounts, begun))
        };
        // If `smaps_rollup` cannot be read, as for a non-dumpable process, only the counter in `status` is left.
        Self::parse(&file("smaps_rollup"), read_shmem_share)
            .unwrap_or_else(|| Self { anonymous: kib(&file("status"), "RssAnon:").unwrap_or_default(), share: 0 })
    }

    /// Reads the text of a file `smaps_rollup`. `read_shmem_share` returns the process's share of the shared memory
    /// (shmem) that belongs to the command. It is called only if the process may have shared memory.
    fn parse(rollup: &str, read_shmem_share: impl FnOnce() -> u64) -> Option<Self> {
        let size = |name| kib(rollup, name);
        let anonymous = size("Anonymous:")?;
        // Kernels before 5.3 have only the total share, `Pss`, which includes files. Subtracting all resident pages
        // that are not anonymous gives a lower bound.
        let anonymous_share =
            size("Pss_Anon:").or_else(|| Some((size("Pss:")? + anonymous).saturating_sub(size("Rss:")?)))?;
        let shmem_share = if size("Pss_Shmem:") == Some(0) { 0 } else { read_shmem_share() };
        // Pages that were given back with `MADV_FREE` stay until the kernel needs them.
        let freed = size("LazyFree:").unwrap_or_default();
        let share = anonymous_share.saturating_sub(freed) + shmem_share;
        Some(Self { anonymous: anonymous.saturating_sub(freed), share })
    }
}

/// Returns a process's share, in bytes, of the shared, writable mappings for whose names `counts` returns true. `smaps`
/// is the content of its file `smaps`.
///
/// A process cannot write data through a read-only mapping, so those pages may belong to another program.
fn writable_share(smaps: &str, counts: impl Fn(&str) -> bool) -> u64 {
    let (mut lines, mut sum) = (smaps.lines(), 0);
    while let Some(line) = lines.next() {
        // A mapping begins with a line such as `7f00-7f80 rw-s 00000000 00:1f 7    /dev/shm/data`. Lines with its sizes
        // follow. The `s` in the permissions means that it is shared.
        let mut columns = line.splitn(6, ' ');
        let (_addresses, permissions) = (columns.next(), columns.next());
        if !matches!(permissions, Some("rw-s" | "rwxs" | "-w-s")) {
            continue;
        }
        let (_offset, _device, _inode, name) = (columns.next(), columns.next(), columns.next(), columns.next());
        if name.map(str::trim_start).is_some_and(&counts) {
            sum += lines.find_map(|line| kib(line, "Pss:")).unwrap_or_default();
        }
    }
    sum
}

/// Returns true if a mapping with this name has no disk behind it, and is not known to be older than the command.
fn belongs_to_command(name: &str, mounts: &str, begun: SystemTime) -> bool {
    let is_older = || {
        // Older kernels keep no time of creation in a tmpfs.
        let created = fs::metadata(name).and_then(|file| file.created().or_else(|_| file.modified()));
        created.is_ok_and(|created| created < begun - FILE_CLOCK_LAG)
    };
    WITHOUT_FILE.iter().any(|prefix| name.starts_with(prefix))
        || (machine::file_system(mounts, Path::new(name)) == Some("tmpfs") && !is_older())
}

/// The prefixes of the kernel's names for shared memory that is in no directory.
const WITHOUT_FILE: [&str; 4] = ["/dev/zero", "/memfd:", "/SYSV", "[anon_shmem:"];

/// The longest tick of the clock that gives files their times.
const FILE_CLOCK_LAG: Duration = Duration::from_millis(10);

/// Pause between the two readings of the shares, in which a new child can call `exec`.
const BETWEEN_READINGS: Duration = Duration::from_millis(10);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn freed_pages_and_mapped_files_do_not_count() {
        let rollup = "Pss: 90 kB\nPss_Anon: 7 kB\nPss_Shmem: 50 kB\nAnonymous: 8 kB\nLazyFree: 4 kB\n";
        assert_eq!(ProcessMemory::parse(rollup, || 5), Some(ProcessMemory { anonymous: 4096, share: 3072 + 5 }));
        let old = "Rss: 94 kB\nPss: 90 kB\nAnonymous: 8 kB\n";
        assert_eq!(ProcessMemory::parse(old, || 0), Some(ProcessMemory { anonymous: 8192, share: 4096 }));
        assert_eq!(ProcessMemory::parse("", || 5), None);
    }

    #[test]
    fn only_shared_and_writable_mappings_count_in_any_order() {
        let kinds = [("rw-s", "/a b", 1), ("rw-s", "/a", 0), ("r--s", "/a b", 0), ("rw-p", "/a b", 0), ("rw-s", "", 0)];
        for seed in 0..kinds.len().pow(4) {
            let (mut smaps, mut expected) = (String::new(), 0);
            for index in 0..4 {
                let (access, name, weight) = kinds[seed / kinds.len().pow(index) % kinds.len()];
                smaps += &format!("10-20 {access} 00 00:1f 7    {name}\nRss:  99 kB\nPss:  {} kB\n", 1 << index);
                expected += weight * (1024 << index);
            }
            assert_eq!(writable_share(&smaps, |name| name == "/a b"), expected, "{smaps}");
        }
    }

    #[test]
    fn a_command_owns_only_new_files_in_memory() {
        let (before, file) = (SystemTime::now() - Duration::from_secs(5), tempfile::NamedTempFile::new().unwrap());
        let (name, after) = (file.path().to_str().unwrap(), SystemTime::now() + Duration::from_secs(5));
        let [memory, disk] = ["tmpfs", "ext4"].map(|kind| format!("22 1 8:1 / / rw - {kind} none rw"));
        assert!(belongs_to_command(name, &memory, before) && belongs_to_command("/dev/zero (deleted)", &disk, after));
        assert!(!belongs_to_command(name, &memory, after) && !belongs_to_command(name, &disk, before));
    }
}
