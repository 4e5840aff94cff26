//! Decisions of the leader about the archive, and requests about archived tasks.

use std::time::Duration;

use tenure_protocol::archive::{ArchiveCommand, ArchiveMode, ArchiveSettings};
use tenure_protocol::types::TaskId;
use tenure_state::*;

use super::Generator;

impl Generator<'_> {
    /// Takes the archive through its modes. In one phase, it has no room for tasks whose `keep` time has passed.
    pub(super) fn configure_archive(&mut self, phase: u16) {
        let mode = match phase {
            0 | 6 => ArchiveMode::Off,
            2 | 3 | 7 => ArchiveMode::Eager,
            _ => ArchiveMode::On,
        };
        let bytes = if phase == 5 { 0 } else { 1 << 30 };
        self.apply(Command::Archive(ArchiveCommand::Configure(ArchiveSettings { mode, retention: RETENTION, bytes })));
    }

    /// Reports that sealed bundles are stored, or removes or erases an archived task.
    pub(super) fn change_archive(&mut self) -> Option<Answer> {
        let (stored, sealed) = (self.state.catalog().stored_through(), self.state.catalog().sealed_through());
        if stored < sealed && self.dice.happens(700) {
            let through = self.dice.between(stored + 1, sealed);
            return self.apply(Command::Archive(ArchiveCommand::Stored { through }));
        }
        let tasks = vec![self.pick_archived()?];
        match self.dice.between(0, 3) {
            0 => self.request(Operation::RemoveArchived(tasks)),
            1 => self.request(Operation::Erase(tasks)),
            _ => None,
        }
    }

    pub(super) fn pick_archived(&mut self) -> Option<TaskId> {
        (!self.archived.is_empty()).then(|| self.dice.pick(&self.archived))
    }
}

/// Longer than the standard `keep` time, and shorter than the time that passes at the end of a log.
const RETENTION: Duration = Duration::from_hours(24);
