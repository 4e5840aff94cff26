//! Uploads: the files that clients send with commands. The state knows their hashes, and the nodes have their content.
//!
//! A client announces an upload, transfers it to a node, and then submits tasks that name its hash. The announcement
//! starts a **lease**, which keeps the upload until those tasks are recorded.
//!
//! A task record that names an upload **holds** it. An upload's `owner` only decides which prefix pays for it. The
//! *archive* of an upload is a tar file, and is unrelated to the archive of finished tasks.
//!
//! # Invariants
//!
//! * One content has one upload, however many clients announce it.
//! * An upload stays while the record of a task or a schedule names it, or its lease lasts. Then it is removed.
//! * An upload takes its id from the sequence of task ids. Nodes therefore name and erase its file like an output.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use imbl::{OrdMap, OrdSet};
use serde::{Deserialize, Serialize};

use crate::bounds::{MAX_EXPIRED_PER_COMMAND, MAX_KEY, MAX_PAGE, check_size, full};
use crate::digest::Tag;
use crate::image::Item;
use crate::numbered::{Numbered as _, numbered};
use crate::prefix_quotas::{Ceilings, Charged, PrefixBytes};
use crate::table::{Row, Table};
use crate::tasks::{Removal, Tasks};
use crate::types::{ClusterTime, TaskId};
use crate::{Answer, Refused};

/// The SHA-256 hash of an upload's content.
pub type UploadHash = [u8; 32];

numbered! {
    /// An archive of files that commands receive.
    #[derive(Clone, Debug, PartialEq, Eq, Hash)]
    pub struct Upload {
        /// The number in the name of its file. No task has this id.
        pub id: TaskId,
        /// The hash of its content.
        pub hash: UploadHash,
        /// Its length.
        pub bytes: u64,
    } and {
        /// The name of a job, a schedule or a task type. The upload counts against the quota of that name's prefix.
        1 => pub owner: String,
        /// The end of its lease.
        2 => pub leased_until: ClusterTime,
        /// True if the last task that named it was erased, or removed from its job, since its last announcement.
        3 => pub is_released: bool,
    }
}

/// A request that records uploads, or renews their leases.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Announcement {
    /// The name whose prefix is charged for new uploads: a job, a schedule or a task type.
    pub owner: String,
    /// The length of each upload, by its hash.
    pub uploads: BTreeMap<UploadHash, u64>,
}

/// The key by which a query finds an upload.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub enum UploadKey {
    /// Its id.
    Id(TaskId),
    /// Its hash.
    Hash(UploadHash),
}

/// All uploads.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(in crate::tasks) struct Uploads {
    rows: Table<Upload>,
    hashes: OrdMap<TaskId, UploadHash>,
    /// The number of task records that name each hash. A record may name a hash that has no upload.
    holders: OrdMap<UploadHash, u64>,
    /// The uploads that no task record names, by the end of their leases.
    unheld: OrdSet<(ClusterTime, UploadHash)>,
    /// The length of the content, by the prefixes that have a quota.
    by_prefix: PrefixBytes,
    /// The number of task ids that uploads have taken, including removed ones.
    ids_taken: u64,
}

impl Upload {
    /// The time for which an announcement keeps an upload.
    pub const LEASE: Duration = Duration::from_mins(2);

    /// Maximum length of an upload, in bytes.
    pub const MAX_BYTES: u64 = 1 << 30;

    /// Maximum number of uploads that one task names.
    pub const MAX_PER_TASK: usize = 256;

    /// Maximum number of uploads in one announcement or query.
    pub const MAX_PER_REQUEST: usize = MAX_PAGE;
}

impl Announcement {
    /// Creates an announcement.
    #[must_use]
    pub fn new(owner: String, uploads: BTreeMap<UploadHash, u64>) -> Self {
        Self { owner, uploads }
    }

    /// Returns an upper bound of the encoded size, in bytes.
    pub(crate) fn size(&self) -> usize {
        20 + self.owner.len() + 42 * self.uploads.len()
    }
}

impl Tasks {
    /// Records the uploads that are new, and renews the lease of the others; all or none. `room` is the number of bytes
    /// that may be added to the state, and `ceilings` are the quotas of prefixes.
    pub(crate) fn announce(
        &mut self,
        Announcement { owner, uploads }: &Announcement,
        room: u64,
        ceilings: Ceilings<'_>,
        now: ClusterTime,
    ) -> Result<Answer, Refused> {
        check_size(uploads.len(), Upload::MAX_PER_REQUEST)?;
        check_size(owner.len(), MAX_KEY)?;
        let mut new = Vec::new();
        for (hash, &bytes) in uploads {
            check_size(usize::try_from(bytes).unwrap_or(usize::MAX), Upload::MAX_BYTES as usize)?;
            match self.uploads.rows.get(hash) {
                Some(known) if known.bytes != bytes => {
                    let why = format!("an upload with this hash has {} bytes, not {bytes}", known.bytes);
                    return Err(Refused::Invalid(why));
                }
                Some(_) => {}
                None => new.push((owner.as_str(), bytes)),
            }
        }
        if new.len() as u64 * weight(owner) > room {
            return Err(full());
        }
        ceilings.check(self, new.into_iter())?;
        for (&hash, &bytes) in uploads {
            let upload = self.uploads.remove(&hash).unwrap_or_else(|| {
                let id = self.records.last_id().next();
                self.records.advance_to(id);
                self.uploads.ids_taken += 1;
                Upload { owner: owner.clone(), ..Upload::new(id, hash, bytes) }
            });
            self.uploads.insert(Upload { leased_until: now + Upload::LEASE, is_released: false, ..upload });
        }
        Ok(Answer::Ok)
    }

    /// Returns the upload for each key.
    pub(crate) fn find_uploads(&self, keys: &[UploadKey]) -> Vec<Option<Upload>> {
        let find = |key: &UploadKey| match key {
            UploadKey::Id(id) => self.uploads.rows.get(self.uploads.hashes.get(id)?),
            UploadKey::Hash(hash) => self.uploads.rows.get(hash),
        };
        keys.iter().take(Upload::MAX_PER_REQUEST).map(|key| find(key).cloned()).collect()
    }

    /// Removes the uploads that no task names and whose leases have ended at `time`. Those that schedules name get a
    /// new lease instead. `scheduled` returns their hashes, and is only called if needed.
    pub(crate) fn expire_uploads(&mut self, time: ClusterTime, scheduled: impl FnOnce() -> BTreeSet<UploadHash>) {
        let due = self.uploads.unheld.iter().take_while(|(end, _)| *end <= time).take(MAX_EXPIRED_PER_COMMAND);
        let due = Vec::from_iter(due.map(|(_, hash)| *hash));
        let scheduled = if due.is_empty() { BTreeSet::new() } else { scheduled() };
        for hash in due {
            if let Some(upload) = self.uploads.remove(&hash).filter(|_| scheduled.contains(&hash)) {
                self.uploads.insert(Upload { leased_until: time + Upload::LEASE, ..upload });
            }
        }
    }

    /// Erases the [released](Upload::is_released) uploads, without waiting for their leases. An upload that was
    /// announced again belongs to other work.
    pub(crate) fn erase_released_uploads(&mut self, scheduled: impl FnOnce() -> BTreeSet<UploadHash>) {
        let unheld = self.uploads.unheld.iter().map(|(_, hash)| &self.uploads.rows[hash]);
        let mut released = BTreeMap::from_iter(unheld.filter(|it| it.is_released).map(|it| (it.id, it.hash)));
        if !released.is_empty() {
            let scheduled = scheduled();
            released.retain(|_, hash| !scheduled.contains(hash));
        }
        released.values().for_each(|hash| drop(self.uploads.remove(hash)));
        self.erased.push_all(&Vec::from_iter(released.into_keys()));
    }

    /// Restores the number of ids that uploads have taken, from a snapshot image. Returns false if it is invalid.
    pub(in crate::tasks) fn restore_upload_ids(&mut self, count: u64) -> bool {
        std::mem::replace(&mut self.uploads.ids_taken, count) == 0 && count <= self.records.last_id().0
    }

    /// Adds an upload from a snapshot image. Returns false if it is invalid or a duplicate.
    pub(in crate::tasks) fn restore_upload(&mut self, upload: Upload) -> bool {
        let is_new = !self.uploads.rows.contains_key(&upload.hash) && !self.uploads.has(upload.id);
        let has_own_id = upload.id <= self.records.last_id() && !self.records.contains_key(&upload.id);
        let is_sound = is_new && has_own_id && upload.bytes <= Upload::MAX_BYTES && upload.check_known().is_ok();
        if is_sound {
            self.uploads.insert(upload);
        }
        is_sound
    }
}

impl Uploads {
    /// Notes that the record of a task names these uploads.
    pub(in crate::tasks) fn hold(&mut self, hashes: &[UploadHash]) {
        for hash in hashes {
            *self.holders.entry(*hash).or_default() += 1;
            if let Some(upload) = self.rows.get(hash) {
                self.unheld.remove(&(upload.leased_until, *hash));
            }
        }
    }

    /// Notes that a task record that names these uploads was removed.
    ///
    /// If it was the last record to name an upload, and it was erased or removed from its job, the upload is marked as
    /// `is_released`, so that `erase_released_uploads` can erase it before its lease ends. Any other removal may happen
    /// while a client is still submitting, so the upload then stays until its lease ends.
    pub(in crate::tasks) fn release(&mut self, hashes: &[UploadHash], cause: Removal) {
        let is_released = matches!(cause, Removal::Erase | Removal::Discard);
        for hash in hashes {
            // If other records name the hash, only the count drops. Otherwise the upload is inserted again, which adds
            // it to `unheld`.
            if let Some(count @ 2..) = self.holders.remove(hash) {
                self.holders.insert(*hash, count - 1);
            } else if let Some(upload) = self.remove(hash) {
                self.insert(Upload { is_released, ..upload });
            }
        }
    }

    /// Returns true if an upload has this id.
    pub(in crate::tasks) fn has(&self, id: TaskId) -> bool {
        self.hashes.contains_key(&id)
    }

    pub(in crate::tasks) fn ids_taken(&self) -> u64 {
        self.ids_taken
    }

    /// Returns the time at which the first upload without a task may be removed.
    pub(in crate::tasks) fn next_time(&self) -> Option<ClusterTime> {
        self.unheld.get_min().map(|(end, _)| *end)
    }

    pub(in crate::tasks) fn bytes(&self) -> u64 {
        self.rows.bytes()
    }

    pub(in crate::tasks) fn digest(&self) -> u64 {
        self.rows.digest().wrapping_add(self.ids_taken)
    }

    /// Returns the records of a snapshot image. They come after the tasks.
    pub(in crate::tasks) fn into_items(self) -> impl Iterator<Item = Item> {
        let ids = (self.ids_taken > 0).then_some(Item::UploadIds(self.ids_taken));
        self.rows.into_rows().map(|(_, upload)| Item::Upload(upload)).chain(ids)
    }

    fn insert(&mut self, upload: Upload) {
        let hash = upload.hash;
        if !self.holders.contains_key(&hash) {
            self.unheld.insert((upload.leased_until, hash));
        }
        self.hashes.insert(upload.id, hash);
        self.by_prefix.change(&upload.owner, |sum| *sum += upload.bytes);
        self.rows.insert(&hash, upload);
    }

    fn remove(&mut self, hash: &UploadHash) -> Option<Upload> {
        let upload = self.rows.remove(hash)?;
        self.unheld.remove(&(upload.leased_until, *hash));
        self.hashes.remove(&upload.id);
        self.by_prefix.change(&upload.owner, |sum| *sum -= upload.bytes);
        Some(upload)
    }
}

/// A prefix is charged for the content of its uploads, although that is not in the state.
impl Charged for Uploads {
    fn count_prefixes(&mut self, prefixes: &PrefixBytes) {
        self.by_prefix = prefixes.zeroed();
        for upload in self.rows.values() {
            self.by_prefix.change(&upload.owner, |sum| *sum += upload.bytes);
        }
    }

    fn taken_by(&self, index: usize) -> u64 {
        self.by_prefix.at(index)
    }
}

impl Row for Upload {
    type Key = UploadHash;

    const TAG: Tag = Tag::Upload;

    fn weight(&self, _: &UploadHash) -> u64 {
        weight(&self.owner)
    }
}

/// Returns the size that an upload counts for in the state, in bytes.
fn weight(owner: &str) -> u64 {
    UPLOAD_BYTES + owner.len() as u64
}

/// Memory of an upload and its indexes in addition to its owner, in bytes.
const UPLOAD_BYTES: u64 = 320;
