//! Claims, which let only one caller at a time fetch a file.

use std::collections::BTreeSet;

use tenure_protocol::files::FileId;
use tokio::sync::watch;

/// The files that are claimed.
#[derive(Default)]
pub(super) struct Claims(watch::Sender<BTreeSet<FileId>>);

/// The claim of one file, which ends when this is dropped.
pub(super) struct FileClaim<'a>(&'a Claims, FileId);

impl Claims {
    /// Waits until a file is not claimed, and claims it.
    pub(super) async fn claim(&self, id: FileId) -> FileClaim<'_> {
        let mut changes = self.0.subscribe();
        while !self.0.send_if_modified(|ids| ids.insert(id)) {
            let _ = changes.changed().await;
        }
        FileClaim(self, id)
    }
}

impl Drop for FileClaim<'_> {
    fn drop(&mut self) {
        self.0.0.send_if_modified(|ids| ids.remove(&self.1));
    }
}
