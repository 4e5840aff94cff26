//! Writes the archive's part of the replicated state to a snapshot image, and restores it.
//!
//! Archived tasks are in files, one for each bundle, and a snapshot does not contain these files. It contains the
//! `catalog`, which describes the bundles and has the index from task ids to bundles, and the tasks' idempotency keys.
//! It also has the content of the bundles that are not on disk yet, as *frames*. A frame is one encoded part of a task,
//! such as its record or one of its steps.
//!
//! `into_items` lists all this as records, and `restore_archive` adds one record back. An image may be damaged, so each
//! record is checked against those before it.

use serde::{Deserialize, Serialize};

use super::catalog::Head;
use super::index::Span;
use super::keys::ArchivedKey;
use super::teams::Leftover;
use super::{Archive, Bundle, Frame};
use crate::bounds::MAX_KIND;
use crate::image::Item;
use crate::tasks::Tasks;
use crate::types::TaskId;

/// A record of the archive in a snapshot image. Only the variant `Children` never appears there on its own.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum ArchiveItem {
    /// The settings and the counters of the archive.
    Head(Head),
    Bundle(Box<Bundle>),
    /// A frame of the bundle with this number.
    Frame(u64, Frame),
    /// An entry of the index: a range of consecutive task ids in one bundle.
    Run(Span),
    /// The idempotency key of an archived task.
    Key(TaskId, ArchivedKey),
    /// The ids of an archived task's children. Frames use the same encoding as images, and this variant occurs only
    /// inside a frame.
    Children(Vec<TaskId>),
    /// A prefix with a quota, and the size of its finished tasks that could not be archived at the last try.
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
        let spans = catalog.index.into_spans().map(ArchiveItem::Run);
        let keys = keys.rows.into_rows().map(|(task, key)| ArchiveItem::Key(task, key));
        let leftovers = leftovers.into_rows().map(|(prefix, leftover)| ArchiveItem::Leftover(prefix, leftover));
        head.into_iter().chain(bundles).chain(frames).chain(spans).chain(keys).chain(leftovers).map(Item::Archive)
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
                // Both fields are counters of bundles.
                had_no_head && self.rules.has_archive() && head.next_bundle.max(head.sealed) <= COUNTER_MAX
            }
            ArchiveItem::Bundle(bundle) => {
                // `has_removed` is true for a number that was assigned and is not in the table. During a restore, that
                // is a bundle whose record has not been read yet.
                let is_expected = catalog.has_removed(bundle.number);
                let is_valid = is_expected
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
                // The state has frames only for a bundle whose file is not stored yet.
                catalog.bundle(number).is_some_and(|bundle| !bundle.is_stored())
            }
            ArchiveItem::Run(span) => {
                // `span.location` has the bundle and the stage that all tasks of the range share. The range must have
                // only finished tasks of that bundle, and must not cross one of the fixed blocks into which the index
                // divides the ids. None of its tasks may be in the index already, or still have a record in memory.
                let ids = span.first..=span.last;
                let covers_span = |bundle: &Bundle| bundle.ids.0 <= span.first && span.last <= bundle.ids.1;
                let is_valid = span.is_within_block()
                    && span.location.stage.is_final()
                    && span.last <= self.records.last_id()
                    && catalog.bundle(span.location.bundle).is_some_and(covers_span)
                    && catalog.index.spans(ids.clone()).next().is_none()
                    && self.records.range(ids).next().is_none();
                if is_valid {
                    catalog.edit_spans(span.location.bundle, |index| index.insert(span));
                }
                is_valid
            }
            ArchiveItem::Key(task, key) => self.add_archived_key(task, key),
            ArchiveItem::Children(_) => false,
            ArchiveItem::Leftover(prefix, leftover) => {
                // `get` finds the prefix that covers a name, which must be exactly this one.
                let has_quota = self.prefix_quotas.get(&prefix).is_some_and(|(found, _)| found == prefix);
                self.rules.separates_teams() && has_quota && self.archive.leftovers.insert(&prefix, leftover).is_none()
            }
        }
    }
}

/// The greatest number and the greatest size of a bundle that an image may have. Greater ones could overflow a sum.
const COUNTER_MAX: u64 = 1 << 62;
const BYTES_MAX: u64 = 1 << 32;
