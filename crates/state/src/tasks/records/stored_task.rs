//! The form of task records in memory: packed as bytes, except while a worker has the task.
//!
//! There can be a million waiting tasks, and as many ended ones whose records are kept for some time. They are rarely
//! read, and a packed record needs a quarter of the memory.
//!
//! The *weight* of a record is the size that it counts for in the quota. It depends on the form, and `Weights` has the
//! rules.
//!
//! A task's *stage* is its state without the details: pending, assigned, or one of the final states. Its *spec* is the
//! description with which it was submitted, including its input (`payload`) and its idempotency key (`once_key`). A
//! record's hash is called its `digest`.
//!
//! # Invariants
//!
//! * The form depends only on the content, so all replicas count the same size for a record.
//! * A packed record belongs to a task that no worker has, and its hash is up to date.

use std::borrow::Cow;
use std::sync::Arc;

use super::record::{Record, spec_weight};
use crate::bounds::{MAX_PACKED, PACKED_BYTES, QUEUED_BYTES};
use crate::migration::Rules;
use crate::wire;
use crate::{PackedOptions, TaskSpec, TaskStage};

/// A task record in one of its two forms.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(in crate::tasks) enum StoredTask {
    /// A task that a worker has, or one whose input and outcome are so large that packing would save little.
    Whole(Arc<Record>),
    /// Any other task.
    Packed(PackedTask),
}

/// A task record as bytes: its hash, the length of its idempotency key together with its stage, and then the encoded
/// record with its options, if it has any.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct PackedTask(Arc<[u8]>);

/// The rules for the sizes of records. They must be the same on all replicas, so they change with the cluster version.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(in crate::tasks) enum Weights {
    /// The rules of the first versions: every unfinished task counts as unpacked.
    #[default]
    First,
    /// A record counts with the size of its form in memory. A pending task also counts a fixed amount for its entry in
    /// the master's queues.
    Current,
}

impl Weights {
    /// Returns the weights that apply under these rules.
    pub(in crate::tasks) fn of(rules: Rules) -> Self {
        if rules.weighs_encoded_records() { Self::Current } else { Self::First }
    }

    /// Returns the size that a new task counts for, in bytes. It is an upper bound of what its record will count for.
    pub(in crate::tasks) fn of_new(self, spec: &TaskSpec) -> u64 {
        match self {
            Self::Current if spec.payload.len() <= MAX_PACKED => {
                // The idempotency key counts once more, because the index of idempotency keys has a copy.
                QUEUED_BYTES + RECORD_BYTES + (spec.size() + spec.once_key.as_ref().map_or(0, String::len)) as u64
            }
            _ => spec_weight(spec),
        }
    }
}

impl StoredTask {
    /// Returns the record, so that the caller can change it, if the task has not ended and the record is unpacked.
    pub(in crate::tasks) fn live_mut(&mut self) -> Option<&mut Record> {
        match self {
            Self::Whole(record) if !record.state().is_final() => Some(Arc::make_mut(record)),
            _ => None,
        }
    }

    /// Returns true if the record must be unpacked before its task can get another state.
    pub(super) fn is_packed_and_pending(&self) -> bool {
        matches!(self, Self::Packed(task) if task.head().stage == TaskStage::Pending)
    }

    /// Returns the record, and unpacks it if necessary.
    pub(in crate::tasks) fn record(&self) -> Cow<'_, Record> {
        match self {
            Self::Whole(record) => Cow::Borrowed(record),
            Self::Packed(task) => Cow::Owned(task.unpack()),
        }
    }

    /// Converts this into the record, and unpacks it if necessary.
    pub(in crate::tasks) fn into_record(self) -> Arc<Record> {
        match self {
            Self::Whole(record) => record,
            Self::Packed(task) => Arc::new(task.unpack()),
        }
    }

    /// Returns the size that the record counts for, in bytes.
    pub(in crate::tasks) fn weight(&self, weights: Weights) -> u64 {
        let task = match self {
            Self::Whole(record) => return record.weight(),
            Self::Packed(task) => task,
        };
        let RecordHeader { key_len, stage, .. } = task.head();
        // The idempotency key counts twice, because the index of idempotency keys has a copy.
        let packed = task.0.len() as u64 + u64::from(key_len);
        match (stage, weights) {
            (TaskStage::Pending, Weights::Current) => QUEUED_BYTES + packed,
            (TaskStage::Pending, Weights::First) => task.unpack().weight(),
            _ => PACKED_BYTES + packed,
        }
    }

    /// Returns the stage of the task, without unpacking its record.
    pub(in crate::tasks) fn stage(&self) -> TaskStage {
        match self {
            Self::Whole(record) => record.state().stage(),
            Self::Packed(task) => task.head().stage,
        }
    }

    /// Packs the record if no worker has the task and its content is small enough.
    pub(in crate::tasks) fn settle(&mut self) {
        if let Self::Whole(record) = self
            && record.state().stage() != TaskStage::Assigned
            && record.content_bytes() <= MAX_PACKED
        {
            *self = Self::Packed(PackedTask::of(record));
        }
    }
}

impl From<Arc<Record>> for StoredTask {
    fn from(record: Arc<Record>) -> Self {
        let mut stored = Self::Whole(record);
        stored.settle();
        stored
    }
}

/// The part of a packed record that is read without unpacking it.
struct RecordHeader<'a> {
    digest: u64,
    /// The length of the idempotency key.
    key_len: u16,
    stage: TaskStage,
    has_options: bool,
    /// The encoded record.
    body: &'a [u8],
}

impl PackedTask {
    fn of(record: &Record) -> Self {
        let key_len = record.spec().once_key.as_ref().map_or(0, String::len);
        // See `STAGE_SHIFT` for the layout of these 16 bits.
        let bits = u16::try_from(key_len).expect("keys are bounded") | (record.state().stage() as u16) << STAGE_SHIFT;
        let bits = if record.options.is_empty() { bits } else { bits | HAS_OPTIONS };
        let mut bytes = Vec::with_capacity(record.spec().size() + record.content_bytes() + 2 * RECORD_BYTES as usize);
        bytes.extend_from_slice(&record.digest().to_le_bytes());
        bytes.extend_from_slice(&bits.to_le_bytes());
        let encoded = match &record.options {
            options if options.is_empty() => wire::encode_into(record, &mut bytes, wire::MAX_MESSAGE),
            options => wire::encode_into(&(record, options), &mut bytes, wire::MAX_MESSAGE),
        };
        encoded.expect("what is packed is far smaller than a message");
        Self(bytes.into())
    }

    fn unpack(&self) -> Record {
        let RecordHeader { digest, has_options, body, .. } = self.head();
        let decoded = if has_options {
            wire::decode(body, wire::MAX_MESSAGE)
        } else {
            wire::decode(body, wire::MAX_MESSAGE).map(|record| (record, PackedOptions::default()))
        };
        let (mut record, options): (Record, _) = decoded.expect("it was packed here");
        record.options = options;
        // The stored hash is still valid, so it need not be computed again.
        record.sealed(digest)
    }

    /// Returns the encoded record, and true if its options follow.
    pub(crate) fn encoded(&self) -> (&[u8], bool) {
        let RecordHeader { body, has_options, .. } = self.head();
        (body, has_options)
    }

    fn head(&self) -> RecordHeader<'_> {
        let (digest, rest) = self.0.split_first_chunk().expect("it was packed here");
        let (bits, body) = rest.split_first_chunk().expect("it was packed here");
        let bits = u16::from_le_bytes(*bits);
        let (stage, has_options) =
            (TaskStage::ALL[usize::from((bits & !HAS_OPTIONS) >> STAGE_SHIFT)], bits & HAS_OPTIONS != 0);
        RecordHeader {
            digest: u64::from_le_bytes(*digest),
            key_len: bits & ((1 << STAGE_SHIFT) - 1),
            stage,
            has_options,
            body,
        }
    }
}

/// The header has a field of 16 bits: the length of the idempotency key in the lowest 12, the stage in the next three,
/// and then `HAS_OPTIONS`. This is the position of the stage.
const STAGE_SHIFT: u16 = 12;

/// The bit of that field that is set if the options follow the record.
const HAS_OPTIONS: u16 = 1 << 15;

/// An upper bound of what a new record has in addition to its description when it is packed, in bytes.
const RECORD_BYTES: u64 = 64;

impl StoredTask {
    /// Checks the invariants: hashes and packs the record again, and panics if the result differs.
    #[inline]
    pub(in crate::tasks) fn assert_coherent(&self) {
        let record = self.record();
        assert_eq!(Self::from(Arc::new(record.rehashed())), *self, "a digest of {} drifted, or its form", record.id());
    }
}
