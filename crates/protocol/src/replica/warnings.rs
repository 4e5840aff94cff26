//! Warnings of the replica: log lines about a fault. A line about normal operation is an
//! [`Event::Note`](crate::effects::Event::Note).

use super::Replica;

impl Replica {
    /// Returns the warnings since the last call, for the log. The replica keeps at most 16.
    pub fn take_warnings(&mut self) -> Vec<String> {
        std::mem::take(&mut self.warnings)
    }

    pub(super) fn warn(&mut self, line: String) {
        if self.warnings.len() < WARNINGS_MAX {
            self.warnings.push(line);
        }
    }
}

/// The number of warnings that wait to be taken. One step causes far fewer.
const WARNINGS_MAX: usize = 16;
