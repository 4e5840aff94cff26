//! The processes of this machine, read from `/proc`.
//!
//! If `/proc` is mounted with `hidepid`, it shows only processes that this process may inspect. Processes of other
//! users and protected programs are missing.

/// A process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Process {
    pub id: i32,
    state: char,
    pub parent: i32,
    pub group: i32,
    /// Start time, in clock ticks since the machine started. Together with the id, it identifies a process uniquely.
    pub begun: u64,
}

/// Returns all visible processes.
pub fn all() -> impl Iterator<Item = Process> {
    let entries = std::fs::read_dir("/proc").into_iter().flatten().flatten();
    entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok()).filter_map(Process::numbered)
}

impl Process {
    /// Returns the process with this id, if it is visible.
    pub fn numbered(id: i32) -> Option<Self> {
        Self::parse(id, &std::fs::read_to_string(format!("/proc/{id}/stat")).ok()?)
    }

    fn parse(id: i32, stat: &str) -> Option<Self> {
        // The process name comes first in brackets. It may contain any character, also brackets.
        let fields: Vec<&str> = stat.rsplit_once(')')?.1.split_whitespace().collect();
        let number = |place: usize| fields.get(place)?.parse().ok();
        Some(Self {
            id,
            state: fields.first()?.chars().next()?,
            parent: number(1)?,
            group: number(2)?,
            begun: fields.get(19)?.parse().ok()?,
        })
    }

    /// Returns true if the process has ended and only waits to be collected by its parent.
    pub fn has_ended(&self) -> bool {
        matches!(self.state, 'Z' | 'X' | 'x')
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_with_brackets_hides_nothing() {
        let stat = "7 (a) Z 1 (b)) S 3 4 5 0 -1 4194560 0 0 0 0 0 0 0 0 20 0 1 0 12345 0 0";
        let process = Process { id: 7, state: 'S', parent: 3, group: 4, begun: 12345 };
        assert_eq!(Process::parse(7, stat), Some(process));
        let own = i32::try_from(std::process::id()).unwrap();
        assert!(all().any(|process| process.id == own && !process.has_ended()));
    }
}
