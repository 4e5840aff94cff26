//! Writes the archive's metadata to a snapshot image and restores it: the settings and counters, the bundles, the
//! frames that are not on disk yet, the index, and the idempotency keys.

use serde::{Deserialize, Serialize};

use super::catalog::Head;
use super::index::Run;
use super::keys::ArchivedKey;
use super::teams::Leftover;
use super::{Archive, Bundle, Frame};
use crate::bounds::MAX_KIND;
use crate::image::Item;
use crate::tasks::Tasks;
use crate::types::TaskId;
use crate::version::Version;

/// A record of a snapshot image, or a frame of an archived task.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum ArchiveItem {
    /// The settings and the counters of the archive.
    Head(Head),
    Bundle(Box<Bundle>),
    /// A frame of the bundle with this number.
    Frame(u64, Frame),
    /// An entry of the index: a range of consecutive task ids in one bundle.
    Run(Run),
    Key(TaskId, ArchivedKey),
    /// Children of a task. This is only a frame, and never a record of an image.
    Children(Vec<TaskId>),
    /// A prefix with a quota, and the size of its finished tasks that could not be archived at the last try. Since
    /// [`Version::V11`].
    Leftover(String, Leftover),
}

impl Archive {
    /// Returns the records of a snapshot image. They come after the tasks.
    pub(in crate::tasks) fn into_items(self) -> impl Iterator<Item = Item> {
        let Self { catalog, keys, leftovers, .. } = self;
        let head = (catalog.head != Head::default()).then_some(ArchiveItem::Head(catalog.head));
        let bundles = catalog.bundles.into_rows().map(|(_, bundle)| ArchiveItem::Bundle(Box::new(bundle)));
        let frames = catalog
            .frames
            .into_rows()
            .flat_map(|(number, frames)| frames.list.into_iter().map(move |frame| ArchiveItem::Frame(number, frame)));
        let runs = catalog.index.into_runs().map(ArchiveItem::Run);
        let keys = keys.rows.into_rows().map(|(task, key)| ArchiveItem::Key(task, key));
        let leftovers = leftovers.into_rows().map(|(prefix, leftover)| ArchiveItem::Leftover(prefix, leftover));
        head.into_iter().chain(bundles).chain(frames).chain(runs).chain(keys).chain(leftovers).map(Item::Archive)
    }
}

impl Tasks {
    /// Adds a record from a snapshot image. Returns false if it is invalid, a duplicate or in the wrong order.
    pub(in crate::tasks) fn restore_archive(&mut self, item: ArchiveItem) -> bool {
        let catalog = &mut self.archive.catalog;
        match item {
            ArchiveItem::Head(head) => {
                let had_no_head = catalog.head == Head::default();
                catalog.edit_head(|stored| *stored = head);
                had_no_head && self.version >= Version::V10 && head.next_bundle.max(head.sealed) <= COUNTER_MAX
            }
            ArchiveItem::Bundle(bundle) => {
                // During a restore, `has_removed` means that the number was assigned, and is not in the table yet.
                let is_valid = catalog.has_removed(bundle.number)
                    && bundle.prefix.len() <= MAX_KIND
                    && bundle.bytes <= BYTES_MAX
                    && bundle.tasks < u32::MAX;
                if is_valid {
                    catalog.put(*bundle);
                }
                is_valid
            }
            ArchiveItem::Frame(number, frame) => {
                let mut frames = catalog.frames.remove(&number).unwrap_or_default();
                frames.push(frame);
                catalog.frames.insert(&number, frames);
                catalog.bundle(number).is_some_and(|bundle| !bundle.is_stored())
            }
            ArchiveItem::Run(run) => {
                // The range must have only finished tasks of its bundle, which neither the index nor a record has yet.
                let ids = run.first..=run.last;
                let covers_run = |bundle: &Bundle| bundle.ids.0 <= run.first && run.last <= bundle.ids.1;
                let is_valid = run.is_within_block()
                    && run.place.stage.is_final()
                    && run.last <= self.records.last_id()
                    && catalog.bundle(run.place.bundle).is_some_and(covers_run)
                    && catalog.index.runs(ids.clone()).next().is_none()
                    && self.records.range(ids).next().is_none();
                if is_valid {
                    catalog.edit_runs(run.place.bundle, |index| index.insert(run));
                }
                is_valid
            }
            ArchiveItem::Key(task, key) => self.add_archived_key(task, key),
            ArchiveItem::Children(_) => false,
            ArchiveItem::Leftover(prefix, leftover) => {
                let has_quota = self.prefix_quotas.get(&prefix).is_some_and(|(found, _)| found == prefix);
                self.version >= Version::V11 && has_quota && self.archive.leftovers.insert(&prefix, leftover).is_none()
            }
        }
    }
}

/// The greatest number and the greatest size of a bundle that an image may have. Greater ones could overflow a sum.
const COUNTER_MAX: u64 = 1 << 62;
const BYTES_MAX: u64 = 1 << 32;
