//! Uploads, and the tasks that receive them.

use tenure_state::*;

use super::Generator;
use crate::released_logs::draws;

impl Generator<'_> {
    /// Announces an upload, and usually submits a task that names it.
    pub(super) fn submit_with_upload(&mut self) -> Option<Answer> {
        let hash = self.announce()?;
        let mut task = draws::task(&mut self.dice);
        task.options.uploads = vec![hash];
        if self.dice.happens(800) { self.request(Operation::submit(vec![task])) } else { None }
    }

    /// Announces an upload, and returns its hash.
    pub(super) fn announce(&mut self) -> Option<UploadHash> {
        let hash = self.dice.pick(&draws::UPLOADS);
        let announcement = Announcement::new(draws::name(&mut self.dice), [(hash, UPLOAD_BYTES)].into());
        self.request(Operation::Announce(Box::new(announcement)));
        Some(hash)
    }
}

/// The length of every upload.
const UPLOAD_BYTES: u64 = 1_024;
