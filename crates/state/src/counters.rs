//! Counters: numbers that clients and tasks add to.
//!
//! An addition can have an idempotency key, which is stored as a *mark*. For [`MARK_KEEP`], a second addition to the
//! same counter with the same key changes nothing, and returns the result of the first one. Marks are never evicted. If
//! a new mark does not fit, the addition is refused (F9 in `docs/internals/rules.md`). Marks may take only a share of
//! the quota, so they leave space for other data (`QuotaShares` in `bounds`).
//!
//! `Step` is the context of the command that is being applied, and `step.grant()` takes the next revision. A *weight*
//! is a size as the quota counts it. Every change also updates the total size, the size for each prefix of names that
//! has its own quota (`by_prefix`), and the hash by which replicas compare their states (`digest`).
//!
//! # Invariants
//!
//! * `deadlines` contains every mark once, under its own deadline.

use std::cmp::Ordering;
use std::ops::Bound;
use std::sync::Arc;
use std::time::Duration;

use imbl::{OrdMap, OrdSet};
use serde::{Deserialize, Serialize};

use super::Step;
use super::bounds::{COUNTER_BYTES, MARK_BYTES, QuotaShare, check_key, full, page_len};
use super::digest::{Sum, Tag, fingerprint};
use super::image::Item;
use super::prefix_quotas::{Charged, PrefixBytes};
use crate::types::{ClusterTime, Revision};
use crate::{Answer, Refused};

/// Time for which a mark is stored.
pub const MARK_KEEP: Duration = Duration::from_hours(1);

/// An addition to a counter. A counter that does not exist has the value zero.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Add {
    /// The counter's name.
    pub counter: Arc<str>,
    /// The number to add, which may be negative. The addition is refused if the sum leaves the range of 64-bit
    /// integers.
    pub by: i64,
    /// The idempotency key. If an addition to the same counter with the same key was made within [`MARK_KEEP`], this
    /// one changes nothing.
    pub once: Option<Arc<str>>,
}

/// An operation on a counter.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum CounterOperation {
    /// Adds to a counter. Answered with [`Answer::Counted`].
    ///
    /// [`Answer::Counted`]: crate::Answer::Counted
    Add(Add),
    /// Removes a counter. Answered with [`Answer::Written`]. Its marks remain, so an addition that was made once is not
    /// made again to a new counter of the same name.
    ///
    /// [`Answer::Written`]: crate::Answer::Written
    Remove(Arc<str>),
}

/// A counter's value.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Counted {
    /// The value after the addition; for a query, the current value.
    pub value: i64,
    /// The revision of the addition; for a query, of the last addition. Zero if there was none.
    pub revision: Revision,
}

/// All counters.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Counters {
    values: OrdMap<Arc<str>, Counted>,
    marks: OrdMap<MarkName, Mark>,
    deadlines: OrdSet<(ClusterTime, MarkName)>,
    bytes: u64,
    /// The part of `bytes` that belongs to marks.
    mark_bytes: u64,
    by_prefix: PrefixBytes,
    digest: Sum,
}

/// The names of a counter and of a mark. There can be millions, so both share one allocation, which both indexes use.
/// They are ordered by counter, then by mark.
#[derive(Clone, Debug, PartialEq, Eq)]
struct MarkName(Arc<[u8]>);

/// The stored result of an addition that must not be repeated.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Mark {
    counted: Counted,
    until: ClusterTime,
}

impl CounterOperation {
    /// Returns the name of the counter.
    pub(crate) fn counter(&self) -> &str {
        match self {
            Self::Add(Add { counter, .. }) | Self::Remove(counter) => counter,
        }
    }

    /// Returns an upper bound of the encoded size, in bytes.
    pub(crate) fn size(&self) -> usize {
        let names = match self {
            Self::Add(Add { counter, once, .. }) => counter.len() + once.as_ref().map_or(0, |once| once.len()),
            Self::Remove(counter) => counter.len(),
        };
        40 + names
    }
}

impl Counters {
    /// Returns the first counters with this prefix and after this name.
    pub(super) fn page(&self, prefix: &str, after: &str, limit: u32) -> Vec<(String, Counted)> {
        let begin = if after < prefix { Bound::Included(prefix) } else { Bound::Excluded(after) };
        let later = self.values.range::<_, str>((begin, Bound::Unbounded)).take(page_len(limit));
        later.take_while(|(name, _)| name.starts_with(prefix)).map(|(name, value)| (name.to_string(), *value)).collect()
    }

    /// Executes a client's operation. `room` is the number of bytes that may be added, and `share` is the part of the
    /// quota that marks may take.
    pub(super) fn execute(
        &mut self,
        operation: &CounterOperation,
        room: u64,
        share: QuotaShare,
        step: &mut Step<'_>,
    ) -> Result<Answer, Refused> {
        match operation {
            CounterOperation::Add(add) => self.add(add, room, share, step).map(Answer::Counted),
            CounterOperation::Remove(counter) => self.remove(counter, step).map(Answer::Written),
        }
    }

    fn add(&mut self, add: &Add, room: u64, share: QuotaShare, step: &mut Step<'_>) -> Result<Counted, Refused> {
        let Add { counter, by, once } = add;
        check_key(counter)?;
        let name = match once {
            Some(once) => {
                check_key(once)?;
                Some(MarkName::new(counter, once))
            }
            None => None,
        };
        if let Some(mark) = name.as_ref().and_then(|name| self.marks.get(name)) {
            return Ok(mark.counted);
        }
        let bytes = name.as_ref().map_or(0, MarkName::weight);
        if !share.has_room(bytes) {
            return Err(Refused::Quota(format!(
                "the once keys of counters take {}, half of what tasks leave of the quota: add without a key, wait \
                 until older keys expire after an hour, or set a higher quota",
                share.in_words()
            )));
        }
        let room = room.checked_sub(bytes).ok_or_else(full)?;
        let counted = self.increase(counter, *by, room, step.upcoming())?;
        // The addition has succeeded, so it takes the revision that `upcoming` has announced.
        step.grant();
        if let Some(name) = name {
            self.insert_mark(name, Mark { counted, until: step.time + MARK_KEEP });
        }
        Ok(counted)
    }

    /// Adds to a counter under this revision. `room` is the number of bytes that may be added.
    pub(super) fn increase(
        &mut self,
        counter: &Arc<str>,
        by: i64,
        room: u64,
        revision: Revision,
    ) -> Result<Counted, Refused> {
        let before = self.values.get(counter).copied();
        let value =
            before.unwrap_or_default().value.checked_add(by).ok_or_else(|| {
                Refused::Invalid("the sum leaves the range of 64-bit integers: nothing was added".into())
            })?;
        if before.is_none() && weight(counter) > room {
            return Err(full());
        }
        let counted = Counted { value, revision };
        if let Some(before) = before {
            self.forget_value(counter, before);
        }
        self.restore(counter.clone(), counted);
        Ok(counted)
    }

    fn remove(&mut self, counter: &str, step: &mut Step<'_>) -> Result<Revision, Refused> {
        let counted = self.values.get(counter).copied().ok_or(Refused::NotFound)?;
        self.forget_value(counter, counted);
        Ok(step.grant())
    }

    /// Removes one expired mark. Returns false if there is none.
    pub(super) fn forget_one(&mut self, time: ClusterTime) -> bool {
        let Some(due) = self.deadlines.get_min().filter(|(until, _)| *until <= time).cloned() else { return false };
        self.deadlines.remove(&due);
        let (_, name) = due;
        let mark = self.marks.remove(&name).expect("it is in the index of deadlines");
        self.digest.remove(mark.fingerprint(&name));
        self.bytes -= name.weight();
        self.mark_bytes -= name.weight();
        let (counter, _) = name.texts();
        self.by_prefix.change(counter, |sum| *sum -= name.weight());
        true
    }

    /// Returns a counter's value, which is zero if the counter does not exist.
    pub(super) fn get(&self, counter: &str) -> Counted {
        self.values.get(counter).copied().unwrap_or_default()
    }

    /// Returns the earliest deadline of a mark.
    pub(super) fn next_expiry(&self) -> Option<ClusterTime> {
        self.deadlines.get_min().map(|(until, ..)| *until)
    }

    /// Returns the number of counters.
    pub(super) fn len(&self) -> usize {
        self.values.len()
    }

    /// Returns the size of all counters and marks, in bytes.
    pub(super) fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Returns the size of all marks, in bytes.
    pub(super) fn mark_bytes(&self) -> u64 {
        self.mark_bytes
    }

    /// Returns the hash of all counters and marks.
    pub(super) fn digest(&self) -> u64 {
        self.digest.value()
    }

    /// Returns all counters and marks as records of a snapshot image.
    pub(super) fn into_items(self) -> impl Iterator<Item = Item> {
        let values = self.values.into_iter().map(|(counter, counted)| Item::Counter(counter, counted));
        values.chain(self.marks.into_iter().map(|(name, mark)| {
            let (counter, once) = name.texts();
            Item::Mark(counter.into(), once.into(), mark)
        }))
    }

    /// Inserts a counter, from a snapshot image or for `increase`. Returns false if its name is invalid or in use.
    pub(super) fn restore(&mut self, counter: Arc<str>, counted: Counted) -> bool {
        self.digest.add(fingerprint(Tag::Counter, &(&counter, counted)));
        self.bytes += weight(&counter);
        self.by_prefix.change(&counter, |sum| *sum += weight(&counter));
        let is_valid = check_key(&counter).is_ok();
        self.values.insert(counter, counted).is_none() && is_valid
    }

    /// Adds a mark from a snapshot image. Returns false if it is invalid or a duplicate.
    pub(super) fn restore_mark(&mut self, counter: &str, once: &str, mark: Mark) -> bool {
        let is_valid = check_key(counter).is_ok() && check_key(once).is_ok();
        is_valid && self.insert_mark(MarkName::new(counter, once), mark)
    }

    /// Adds a mark. Returns false if there was one of this name.
    fn insert_mark(&mut self, name: MarkName, mark: Mark) -> bool {
        self.digest.add(mark.fingerprint(&name));
        self.bytes += name.weight();
        self.mark_bytes += name.weight();
        self.by_prefix.change(name.texts().0, |sum| *sum += name.weight());
        self.deadlines.insert((mark.until, name.clone()));
        self.marks.insert(name, mark).is_none()
    }

    fn forget_value(&mut self, counter: &str, counted: Counted) {
        self.digest.remove(fingerprint(Tag::Counter, &(counter, counted)));
        self.bytes -= weight(counter);
        self.by_prefix.change(counter, |sum| *sum -= weight(counter));
        self.values.remove(counter);
    }
}

impl Charged for Counters {
    fn count_prefixes(&mut self, prefixes: &PrefixBytes) {
        self.by_prefix = prefixes.zeroed();
        for counter in self.values.keys() {
            self.by_prefix.change(counter, |sum| *sum += weight(counter));
        }
        for name in self.marks.keys() {
            self.by_prefix.change(name.texts().0, |sum| *sum += name.weight());
        }
    }

    fn taken_by(&self, index: usize) -> u64 {
        self.by_prefix.at(index)
    }
}

impl Mark {
    fn fingerprint(self, name: &MarkName) -> u64 {
        fingerprint(Tag::Mark, &(name.texts(), self))
    }
}

impl MarkName {
    /// Encodes two names that have passed [`check_key`]: the length of the counter's name in two bytes, that name, and
    /// then the idempotency key.
    fn new(counter: &str, once: &str) -> Self {
        let len = u16::try_from(counter.len()).expect("names are bounded").to_le_bytes();
        Self([&len[..], counter.as_bytes(), once.as_bytes()].concat().into())
    }

    /// Returns the names of the counter and the mark.
    fn texts(&self) -> (&str, &str) {
        let (counter, once) = self.bytes();
        let text = |bytes| std::str::from_utf8(bytes).expect("it was made from a text");
        (text(counter), text(once))
    }

    fn bytes(&self) -> (&[u8], &[u8]) {
        let (len, names) = self.0.split_first_chunk().expect("it begins with a length");
        names.split_at(u16::from_le_bytes(*len).into())
    }

    /// Returns the size that the mark counts for, in bytes.
    fn weight(&self) -> u64 {
        let (counter, once) = self.bytes();
        MARK_BYTES + (counter.len() + once.len()) as u64
    }
}

impl Ord for MarkName {
    fn cmp(&self, other: &Self) -> Ordering {
        self.bytes().cmp(&other.bytes())
    }
}

impl PartialOrd for MarkName {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

fn weight(counter: &str) -> u64 {
    COUNTER_BYTES + counter.len() as u64
}

impl Counters {
    /// Computes size, hash and index again from the records, and panics if they differ from the stored ones.
    #[inline]
    pub(super) fn assert_coherent(&self) {
        let mut fresh = Self { by_prefix: self.by_prefix.zeroed(), ..Self::default() };
        for (counter, counted) in &self.values {
            assert!(fresh.restore(counter.clone(), *counted));
        }
        for (name, mark) in &self.marks {
            let (counter, once) = name.texts();
            assert!(fresh.restore_mark(counter, once, *mark));
        }
        assert_eq!(&fresh, self, "an index, size or hash of the counters drifted");
    }
}
