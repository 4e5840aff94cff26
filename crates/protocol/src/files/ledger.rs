//! The ledger: the files that a node must keep, each with its partner. It is only in memory, and the periodic sweeps of
//! the disk rebuild it.
//!
//! A file's *partner* is its second location: a process of another node, or the shared store. A *retry* is the next try
//! to find a partner, or to put the file into the store. The `Intent` says how good a partner must be: for `Pair`, it
//! only has to have the file. For `Leave`, it must have the file durably, because this node is leaving.
//!
//! Suppose that this node has stored a large output. `enter` adds it to the ledger, and schedules a retry. When another
//! node has a copy, `pair` records that partner and cancels the retry. If the partner is lost, `dismiss` unpairs all
//! its files, which get new retries. The ledger only keeps these records; the state machine asks it which files are
//! `due`, and does the copying.
//!
//! An output whose `keep` period has ended is *evictable*. It has a partner too, but a short disk may remove either
//! copy, so it raises no alarm and is copied after all other files.
//!
//! A `FileId` is the name of a file, and a `FileRef` adds its length and its hash. A *log* is what an attempt has
//! printed.
//!
//! # Invariants
//!
//! * A file without a partner has a scheduled retry.
//! * A damaged file has no entry, so it is neither sent nor counted as a copy.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::{FileId, FileRef, Intent, PeerProcess};
use crate::Nanos;
use crate::backoff::Backoff;

/// The files of a node that must have a partner.
#[derive(Default)]
pub(super) struct Ledger {
    entries: BTreeMap<FileId, FileLedgerEntry>,
    /// The needed files that lack a partner, or wait for the store.
    retries: BTreeMap<FileId, ScheduledRetry>,
    /// The same for evictable files. There may be the outputs of days, so they are kept apart from the needed ones.
    evictable_retries: BTreeMap<FileId, ScheduledRetry>,
    /// The processes that may be the partner of some file. The check for lost partners reads this set, so that it need
    /// not read all entries.
    processes: BTreeSet<PeerProcess>,
    /// The files on the disk that cannot be read, or do not have their recorded content.
    damaged: BTreeSet<FileId>,
}

/// The second location of a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Partner {
    Node(PeerProcess),
    Store,
}

struct FileLedgerEntry {
    file: FileRef,
    /// True if the length and the hash come from the result of the file's task, and not only from another node.
    is_in_result: bool,
    is_evictable: bool,
    partner: Option<Partner>,
    /// True if the partner has the file durably, so that this node may leave.
    is_durable: bool,
}

struct ScheduledRetry {
    /// The time at which the first retry was scheduled.
    since: Nanos,
    due: Nanos,
    failures: u32,
}

impl Ledger {
    /// Adds a file unless it is known or damaged.
    pub(super) fn enter(&mut self, file: FileRef, now: Nanos) {
        if self.file(file.id).is_none() && !self.is_damaged(file.id) {
            self.entries.insert(
                file.id,
                FileLedgerEntry { file, is_in_result: false, is_evictable: false, partner: None, is_durable: false },
            );
            self.schedule(file.id, now, GRACE);
        }
    }

    /// Adds a file that the result of its task names. If the ledger has another length or hash for it, which another
    /// node has reported, the result takes precedence.
    pub(super) fn enter_from_result(&mut self, file: FileRef, now: Nanos) {
        if self.file(file.id) != Some(file) {
            self.release(file.id);
            self.enter(file, now);
        }
        self.entries.entry(file.id).and_modify(|entry| entry.is_in_result = true);
    }

    /// Notes whether the record of a file's task allows its eviction. A file that is needed again leaves the ledger, to
    /// be entered anew, because its partner may have evicted the copy.
    pub(super) fn set_evictable(&mut self, id: FileId, is_evictable: bool) {
        match self.entries.get_mut(&id) {
            Some(entry) if is_evictable => {
                entry.is_evictable = true;
                self.evictable_retries.extend(self.retries.remove_entry(&id));
            }
            Some(entry) if entry.is_evictable => self.release(id),
            _ => {}
        }
    }

    /// Removes a file that needs no partner any more, with its retry. A mark of damage stays.
    pub(super) fn release(&mut self, id: FileId) {
        self.retries_for(id).remove(&id);
        self.entries.remove(&id);
    }

    /// Removes a file that is not on the disk any more, including any mark of damage.
    pub(super) fn forget(&mut self, id: FileId) {
        self.release(id);
        self.damaged.remove(&id);
    }

    pub(super) fn set_damaged(&mut self, id: FileId, is_damaged: bool) {
        if is_damaged {
            self.release(id);
            self.damaged.insert(id);
        } else {
            self.damaged.remove(&id);
        }
    }

    /// Notes that a partner has the file. A durable partner is replaced only by another durable one.
    pub(super) fn pair(&mut self, id: FileId, partner: Partner, intent: Intent) {
        let is_durable = partner == Partner::Store || intent == Intent::Leave;
        let Some(entry) = self.entries.get_mut(&id).filter(|entry| is_durable || !entry.is_durable) else { return };
        (entry.partner, entry.is_durable) = (Some(partner), is_durable);
        self.retries_for(id).remove(&id);
        if let Partner::Node(process) = partner {
            self.processes.insert(process);
        }
    }

    /// Notes that this partner may have lost the file, and schedules a retry. Does nothing if the file has another
    /// partner.
    pub(super) fn unpair(&mut self, id: FileId, partner: Partner, now: Nanos) {
        if let Some(entry) = self.entries.get_mut(&id).filter(|entry| entry.partner == Some(partner)) {
            (entry.partner, entry.is_durable) = (None, false);
            self.schedule(id, now, GRACE);
        }
    }

    /// Unpairs all files whose partner is this process.
    pub(super) fn dismiss(&mut self, process: PeerProcess, now: Nanos) {
        self.processes.remove(&process);
        let partner = Partner::Node(process);
        let paired = self.entries.values().filter(|entry| entry.partner == Some(partner));
        for id in Vec::from_iter(paired.map(|entry| entry.file.id)) {
            self.unpair(id, partner, now);
        }
    }

    /// Schedules a retry for a known file, unless it has one.
    pub(super) fn schedule(&mut self, id: FileId, now: Nanos, delay: Duration) {
        if self.entries.contains_key(&id) {
            self.retries_for(id).entry(id).or_insert(ScheduledRetry { since: now, due: now + delay, failures: 0 });
        }
    }

    /// Ends a retry. A file without a partner gets another one, after a pause that grows.
    pub(super) fn end_retry(&mut self, id: FileId, now: Nanos) {
        if self.partner(id).is_some() {
            self.retries_for(id).remove(&id);
        } else if let Some(retry) = self.retries_for(id).get_mut(&id) {
            retry.due = now + BACKOFF.nth(retry.failures);
            retry.failures += 1;
        }
    }

    /// Returns the files whose retry is due at this time: all needed ones, and then at most this many evictable ones.
    pub(super) fn due(&self, time: Nanos, evictable_max: usize) -> Vec<FileId> {
        [due_among(&self.retries, time, usize::MAX), due_among(&self.evictable_retries, time, evictable_max)].concat()
    }

    /// Counts the needed outputs that have no partner after one failed retry, or after [`SOLE_AFTER`]. This node may
    /// have the only copy of them, which raises an alarm.
    pub(super) fn sole_outputs(&self, time: Nanos) -> usize {
        let overdue = self.retries.iter().filter(|(_, retry)| retry.failures > 0 || retry.since + SOLE_AFTER <= time);
        overdue.filter(|(id, _)| !id.is_log() && self.partner(**id).is_none()).count()
    }

    /// Returns true if a file is known, and has no partner that is good enough for this intent.
    pub(super) fn lacks_partner(&self, id: FileId, intent: Intent) -> bool {
        self.entries.get(&id).is_some_and(|it| it.partner.is_none() || (intent == Intent::Leave && !it.is_durable))
    }

    pub(super) fn file(&self, id: FileId) -> Option<FileRef> {
        self.entries.get(&id).map(|entry| entry.file)
    }

    pub(super) fn partner(&self, id: FileId) -> Option<Partner> {
        self.entries.get(&id)?.partner
    }

    /// Returns true if the file is in the shared output store.
    pub(super) fn is_stored(&self, id: FileId) -> bool {
        self.partner(id) == Some(Partner::Store)
    }

    pub(super) fn is_in_result(&self, id: FileId) -> bool {
        self.entries.get(&id).is_some_and(|entry| entry.is_in_result)
    }

    pub(super) fn is_evictable(&self, id: FileId) -> bool {
        self.entries.get(&id).is_some_and(|entry| entry.is_evictable)
    }

    pub(super) fn is_damaged(&self, id: FileId) -> bool {
        self.damaged.contains(&id)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    pub(super) fn has_retries(&self) -> bool {
        !self.retries.is_empty() || !self.evictable_retries.is_empty()
    }

    /// Returns all files of which the ledger knows anything.
    pub(super) fn ids(&self) -> BTreeSet<FileId> {
        self.entries.keys().chain(&self.damaged).copied().collect()
    }

    pub(super) fn partner_processes(&self) -> Vec<PeerProcess> {
        self.processes.iter().copied().collect()
    }

    fn retries_for(&mut self, id: FileId) -> &mut BTreeMap<FileId, ScheduledRetry> {
        if self.is_evictable(id) { &mut self.evictable_retries } else { &mut self.retries }
    }
}

/// Returns at most `max` files whose retry is due, those with the fewest failures first.
fn due_among(retries: &BTreeMap<FileId, ScheduledRetry>, time: Nanos, max: usize) -> Vec<FileId> {
    // The evictable outputs of days may be due, so this keeps only the best `max` files and never sorts them all.
    let mut best: BTreeSet<(u32, FileId)> = BTreeSet::new();
    for (id, retry) in retries {
        let is_full = best.len() == max;
        let most_failures = best.last().map_or(0, |(failures, _)| *failures);
        if is_full && most_failures == 0 {
            break;
        }
        if retry.due <= time && (!is_full || retry.failures < most_failures) {
            if is_full {
                best.pop_last();
            }
            best.insert((retry.failures, *id));
        }
    }
    best.into_iter().map(|(_, id)| id).collect()
}

/// Time before the first retry. A partner that only restarts returns within it, and so causes no third copy.
const GRACE: Duration = Duration::from_secs(5);

const BACKOFF: Backoff = Backoff::new(Duration::from_secs(1), PAUSE_MAX);

/// Maximum pause between two retries.
pub(super) const PAUSE_MAX: Duration = Duration::from_mins(1);

/// Time after which `Ledger::sole_outputs` counts an output without a partner, even if no retry has failed yet.
pub(super) const SOLE_AFTER: Duration = Duration::from_secs(10);

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Incarnation, NodeId};

    const FIRST_PROCESS: PeerProcess = PeerProcess { node: NodeId(1), incarnation: Incarnation(1) };
    const FIRST: Partner = Partner::Node(FIRST_PROCESS);
    const SECOND: Partner = Partner::Node(PeerProcess { node: NodeId(2), ..FIRST_PROCESS });

    fn file(name: &str) -> FileRef {
        FileRef { id: FileId::parse(name).unwrap(), bytes: 4, sha256: [1; 32] }
    }

    fn ledger_of<const N: usize>(names: [&str; N]) -> (Ledger, [FileId; N], Nanos) {
        let (mut ledger, files, now) = (Ledger::default(), names.map(file), Nanos(0));
        files.into_iter().for_each(|file| ledger.enter(file, now));
        (ledger, files.map(|file| file.id), now)
    }

    #[test]
    fn the_files_of_a_lost_partner_are_tried_and_then_counted() {
        let (mut ledger, [lost, log, kept], now) = ledger_of(["t1-1.stdout", "t2-1.log", "t3-1.stdout"]);
        for (id, partner) in [(lost, FIRST), (log, FIRST), (kept, SECOND)] {
            ledger.pair(id, partner, Intent::Pair);
        }
        ledger.dismiss(FIRST_PROCESS, now);
        assert_eq!((ledger.due(now, 0), ledger.due(now + GRACE, 0)), (vec![], vec![lost, log]));
        assert_eq!([now + GRACE, now + SOLE_AFTER].map(|time| ledger.sole_outputs(time)), [0, 1]);
    }

    #[test]
    fn a_refused_file_is_counted_immediately_and_waits_behind_the_others() {
        let (mut ledger, [refused, fresh], now) = ledger_of(["t1-1.stdout", "t2-1.stdout"]);
        (0..100).for_each(|_| ledger.end_retry(refused, now));
        assert_eq!(ledger.sole_outputs(now), 1);
        assert_eq!((ledger.due(now + GRACE, 0), ledger.due(now + PAUSE_MAX, 0)), (vec![fresh], vec![fresh, refused]));
    }

    #[test]
    fn a_limited_number_of_evictable_files_follows_the_needed_ones() {
        let (mut ledger, [first, second, needed], now) = ledger_of(["t1-1.stdout", "t2-1.stdout", "t3-1.stdout"]);
        ledger.set_evictable(first, true);
        ledger.set_evictable(second, true);
        assert_eq!((ledger.due(now + GRACE, 1), ledger.sole_outputs(now + SOLE_AFTER)), (vec![needed, first], 1));
        ledger.end_retry(first, now + GRACE);
        assert_eq!(ledger.due(now + GRACE, 1), [needed, second]);

        ledger.pair(needed, FIRST, Intent::Pair);
        ledger.pair(second, FIRST, Intent::Pair);
        assert!(ledger.has_retries());
        ledger.release(first);
        assert!(!ledger.has_retries());
    }

    #[test]
    fn evictable_files_that_keep_failing_do_not_fill_the_batch() {
        let (mut ledger, ids, now) = ledger_of(["t1-1.stdout", "t2-1.stdout", "t3-1.stdout", "t4-1.stdout"]);
        for (id, failures) in ids.into_iter().zip([2, 1, 1, 0]) {
            ledger.set_evictable(id, true);
            (0..failures).for_each(|_| ledger.end_retry(id, now));
        }
        let in_order = [ids[3], ids[1], ids[2], ids[0]];
        for max in 0..=4 {
            assert_eq!(ledger.due(now + PAUSE_MAX, max), in_order[..max]);
        }
    }

    #[test]
    fn a_node_may_leave_only_while_a_partner_has_the_file_durably() {
        let (mut ledger, [id], now) = ledger_of(["t1-1.stdout"]);
        ledger.pair(id, FIRST, Intent::Pair);
        assert!(!ledger.lacks_partner(id, Intent::Pair) && ledger.lacks_partner(id, Intent::Leave));
        ledger.pair(id, FIRST, Intent::Leave);
        ledger.pair(id, SECOND, Intent::Pair);
        assert!(!ledger.lacks_partner(id, Intent::Leave));
        ledger.unpair(id, FIRST, now);
        assert!(ledger.lacks_partner(id, Intent::Leave));
    }

    #[test]
    fn a_partner_with_other_content_than_the_result_names_does_not_count() {
        let (mut ledger, [id], now) = ledger_of(["t1-1.stdout"]);
        ledger.pair(id, FIRST, Intent::Pair);
        ledger.enter_from_result(file("t1-1.stdout"), now);
        assert_eq!(ledger.partner(id), Some(FIRST));
        ledger.enter_from_result(FileRef { id, bytes: 4, sha256: [0; 32] }, now);
        assert_eq!(ledger.partner(id), None);
    }
}
