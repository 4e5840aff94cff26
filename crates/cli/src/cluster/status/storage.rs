//! The lines of `tenure status` about memory and the archive.

use tenure_api::types::{ArchiveStatus, MemoryStatus};

use crate::cluster::quota::size;
use crate::shell::times;

pub(super) fn memory(memory: &MemoryStatus) -> String {
    let percent = memory.taken_bytes.saturating_mul(100).checked_div(memory.quota_bytes).unwrap_or(100);
    let line = format!("{} of {}  ({percent} % of the quota)", size(memory.taken_bytes), size(memory.quota_bytes));
    match memory.dead_task_bytes {
        0 => line,
        bytes => format!("{line}  and {} of dead tasks that can be evicted", size(bytes)),
    }
}

pub(super) fn archive(archive: &ArchiveStatus) -> String {
    if !archive.is_on && archive.tasks == 0 {
        return "off  (finished tasks stay in memory)".to_owned();
    }
    let noun = if archive.tasks == 1 { "task" } else { "tasks" };
    let retention = if archive.retention_ms == 0 { "off".to_owned() } else { times::exact(archive.retention_ms) };
    let mut line = format!("{} {noun}  {} on disk  retention {retention}", archive.tasks, size(archive.disk_bytes));
    if let Some(ms) = archive.trimmed_to_ms {
        let limit = size(archive.retained_max_bytes);
        line.push_str(&format!("  (trimmed to {} by the size limit of {limit})", times::rounded(ms)));
    }
    line
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn memory_is_shown_as_a_part_of_the_quota() {
        let used = MemoryStatus { taken_bytes: 64 << 20, quota_bytes: 512 << 20, dead_task_bytes: 0 };
        assert_eq!(memory(&used), "64.0 MiB of 512.0 MiB  (12 % of the quota)");
        let with_dead = memory(&MemoryStatus { dead_task_bytes: 48 << 20, ..used });
        assert!(with_dead.ends_with("quota)  and 48.0 MiB of dead tasks that can be evicted"), "{with_dead}");
    }

    #[test]
    fn the_archive_shows_how_far_back_it_reaches() {
        assert_eq!(archive(&ArchiveStatus::default()), "off  (finished tasks stay in memory)");
        let whole = ArchiveStatus {
            is_on: true,
            tasks: 5000,
            disk_bytes: 3 << 29,
            retained_max_bytes: 1 << 30,
            retention_ms: 168 * times::HOUR_MS,
            ..ArchiveStatus::default()
        };
        let line = archive(&whole);
        assert_eq!(line, "5000 tasks  1.5 GiB on disk  retention 7d");
        let trimmed = ArchiveStatus { trimmed_to_ms: Some(52 * times::HOUR_MS + 1), ..whole };
        assert_eq!(archive(&trimmed), format!("{line}  (trimmed to 2d4h by the size limit of 1.0 GiB)"));
    }
}
