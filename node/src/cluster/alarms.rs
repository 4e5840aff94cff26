//! Alarms: problems that only the affected node can detect, such as a disk that is filling up, a certificate that is
//! about to expire, or outputs that have no second copy.
//!
//! Suppose that the disk of n2 is nearly full. n2 publishes that as a gossip tag, so any node can report it to an
//! operator. A healthy node publishes no alarms. The disk usage travels the same way, because the same check measures
//! it.
//!
//! `watch` and `watch_files` measure this node, `Alarms::tags` encodes the result, and other nodes decode it with
//! `Alarms::from_tags`. An *output* is a file with a command's output. It is *needed* as long as the cluster keeps its
//! task, and *sole* if only this node has it.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use tenure_actors::store::spare::{self, DiskShortage};
use tenure_membership::Membership;
use tenure_protocol::{Incarnation, NodeId, TaskId};
use tenure_security::{Keyring, unix_time};
use tokio::sync::watch;

use crate::cluster::symptoms::Symptoms;
use crate::cluster::unheard_voters::VoterProcess;
use crate::files::store::StoreFault;
use crate::files::{Files, LostOutputs};

/// The alarms of one node.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Alarms {
    /// The used part of the disk of the data directory, in percent of its bytes or inodes, if it is nearly full.
    pub(crate) disk_percent: Option<u8>,
    /// The use of the disk of the data directory, however full it is.
    pub(crate) disk_use: Option<DiskUse>,
    /// The number of days within which the certificate expires, if there are few. Zero if it is not valid.
    pub(crate) certificate_days: Option<u8>,
    /// The number of nodes that a voter lists as unreachable, if they are many. Voters publish it, because a node that
    /// has started after the loss never knew these nodes.
    pub(crate) nodes_down: Option<u16>,
    /// Set by the master: the voters that do not respond to it, or that accept no log entries.
    pub(crate) unheard_voters: BTreeSet<VoterProcess>,
    /// The number of needed outputs that only this node has, if there are any.
    pub(crate) sole_outputs: Option<u32>,
    /// The needed outputs that this node has found nowhere.
    pub(crate) lost_outputs: Option<LostOutputs>,
    /// The reason why this node cannot use the output store.
    pub(crate) store: Option<StoreFault>,
    /// True if this node stores the log, and cannot read or write its copy of the archive.
    pub(crate) is_archive_failing: bool,
    /// True if the node has recently had no disk space for the working directory of a command.
    pub(crate) lacks_scratch_space: bool,
    /// The number of the system's error that has recently kept the node from starting a command.
    pub(crate) start_error: Option<u8>,
    /// The faults of this node's disk, process and links.
    pub(crate) symptoms: Symptoms,
}

/// The use of a disk. It is coarse, so that its tag seldom changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct DiskUse {
    /// The used part of the bytes in percent, as `df` shows it.
    pub(crate) percent: u8,
    /// The size of the file system.
    pub(crate) total_mib: u64,
}

impl Alarms {
    /// Reads the alarms in the tags of a node.
    pub(crate) fn from_tags(tags: &BTreeMap<String, String>) -> Self {
        let number = |tag| tags.get(tag)?.parse().ok();
        let nodes_down = tags.get(DOWN).and_then(|count| count.parse().ok());
        let unheard_voters =
            tags.get(UNHEARD).into_iter().flat_map(|list| list.split(',')).filter_map(parse_process).collect();
        Self {
            disk_percent: number(DISK),
            disk_use: tags.get(SPACE).and_then(|space| parse_disk_use(space)),
            certificate_days: number(CERTIFICATE),
            nodes_down,
            unheard_voters,
            sole_outputs: tags.get(SOLE).and_then(|count| count.parse().ok()),
            lost_outputs: tags.get(LOST).and_then(|lost| parse_lost(lost)),
            store: tags.get(STORE).and_then(|fault| StoreFault::parse(fault)),
            is_archive_failing: tags.contains_key(ARCHIVE),
            lacks_scratch_space: tags.contains_key(SCRATCH),
            start_error: number(START),
            symptoms: Symptoms::from_tags(tags),
        }
    }

    /// Returns the tags that carry the alarms. A value is a number, a word, two numbers joined by a dot, or a list of
    /// such pairs. A flag is a tag with an empty value.
    pub(crate) fn tags(self) -> impl Iterator<Item = (String, String)> {
        let numbers = [
            (DISK, self.disk_percent.map(u32::from)),
            (CERTIFICATE, self.certificate_days.map(u32::from)),
            (DOWN, self.nodes_down.map(u32::from)),
            (SOLE, self.sole_outputs),
            (START, self.start_error.map(u32::from)),
        ];
        let voters =
            Vec::from_iter(self.unheard_voters.iter().map(|(node, Incarnation(number))| format!("{node}.{number}")));
        let unheard = (!voters.is_empty()).then(|| (UNHEARD.to_owned(), voters.join(",")));
        let store = self.store.map(|fault| (STORE.to_owned(), fault.as_str().to_owned()));
        let space = self.disk_use.map(|disk| (SPACE.to_owned(), format!("{}.{}", disk.percent, disk.total_mib)));
        let lost = self.lost_outputs.map(|it| (LOST.to_owned(), format!("{}.{}", it.count, it.first.0)));
        let flags = [(ARCHIVE, self.is_archive_failing), (SCRATCH, self.lacks_scratch_space)];
        let flags = flags.into_iter().filter(|(_, is_set)| *is_set).map(|(tag, _)| (tag.to_owned(), String::new()));
        let numbers = numbers.into_iter().filter_map(|(tag, number)| Some((tag.to_owned(), number?.to_string())));
        numbers.chain(unheard).chain(store).chain(self.symptoms.tags()).chain(space).chain(lost).chain(flags)
    }
}

fn parse_disk_use(text: &str) -> Option<DiskUse> {
    let (percent, total_mib) = text.split_once('.')?;
    Some(DiskUse { percent: percent.parse().ok()?, total_mib: total_mib.parse().ok()? })
}

fn parse_process(text: &str) -> Option<VoterProcess> {
    let (node, incarnation) = text.split_once('.')?;
    Some((NodeId(u64::from_str_radix(node, 16).ok()?), Incarnation(incarnation.parse().ok()?)))
}

fn parse_lost(text: &str) -> Option<LostOutputs> {
    let (count, first) = text.split_once('.')?;
    Some(LostOutputs { count: count.parse().ok()?, first: TaskId(first.parse().ok()?) })
}

/// Checks the data directory and the certificate at intervals, as long as the node runs.
pub(crate) async fn watch(directory: Option<PathBuf>, keyring: Option<Arc<Keyring>>, alarms: watch::Sender<Alarms>) {
    // A worker that has joined with a token renews its short-lived certificate automatically.
    let keyring = keyring.filter(|keyring| keyring.worker().is_none());
    let mut expiry = None;
    loop {
        let (directory, keyring) = (directory.clone(), keyring.clone());
        let check = move || {
            let expiry =
                keyring.and_then(|keyring| find_expiry(unix_time(), expiry, |at| keyring.refusal(at).is_some()));
            (directory.as_deref().and_then(measure_disk), expiry)
        };
        // A stalled disk must not stall the other services of the node.
        let Ok((disk, found_expiry)) = tokio::task::spawn_blocking(check).await else { return };
        expiry = found_expiry;
        if let Some(expiry) = expiry {
            metrics::gauge!("tenure_certificate_expiry_seconds").set(expiry as f64);
        }
        let (disk_use, disk_percent) = disk.unzip();
        let found = (disk_use, disk_percent.flatten(), expiry.and_then(|expiry| days_until(unix_time(), expiry)));
        alarms.send_if_modified(|known| {
            let before = (known.disk_use, known.disk_percent, known.certificate_days);
            (known.disk_use, known.disk_percent, known.certificate_days) = found;
            before != found
        });
        tokio::time::sleep(INTERVAL).await;
    }
}

/// Checks the outputs, the store, the archive and the starts of commands at intervals, as long as the node runs.
pub(crate) async fn watch_files(files: Arc<Files>, alarms: watch::Sender<Alarms>) {
    loop {
        let sole = u32::try_from(files.sole_outputs()).unwrap_or(u32::MAX);
        metrics::gauge!("tenure_sole_outputs").set(f64::from(sole));
        let (is_archive_failing, lacks_scratch_space) =
            (files.archive_failure().is_some(), files.lacks_scratch_space());
        let found = ((sole > 0).then_some(sole), files.lost_outputs(), files.store_fault(), is_archive_failing);
        alarms.send_if_modified(|known| {
            let before = (known.sole_outputs, known.lost_outputs, known.store, known.is_archive_failing);
            (known.sole_outputs, known.lost_outputs, known.store, known.is_archive_failing) = found;
            let lacked_scratch_space = std::mem::replace(&mut known.lacks_scratch_space, lacks_scratch_space);
            lacked_scratch_space != lacks_scratch_space || before != found
        });
        let start_error = tenure_sdk::handler::exec::recent_start_error().and_then(|number| number.try_into().ok());
        alarms.send_if_modified(|known| std::mem::replace(&mut known.start_error, start_error) != start_error);
        // The pause ends early when a leaving node has handed its files over to other nodes. It may stop right after
        // that, and its last alarm decides if it can be removed.
        let _ = tokio::time::timeout(INTERVAL, files.handed_over()).await;
    }
}

/// Returns the number that this node publishes as [`Alarms::sole_outputs`].
pub(crate) fn shown_sole_outputs(membership: &Membership) -> usize {
    Alarms::from_tags(&membership.members().me.tags).sole_outputs.map_or(0, |count| count as usize)
}

/// Waits for gossip to spread the number of outputs that only this node has, if that number has changed. This must
/// happen before the node leaves, because members ignore new tags of a node that has left.
/// `shown_before` is the number that the node had published earlier.
pub(crate) async fn spread_sole_outputs(files: &Files, membership: &Membership, shown_before: usize) {
    let shown_now = shown_sole_outputs(membership);
    let has_others = membership.members().active().any(|it| it.node != membership.members().me.node);
    // No wait is needed if the tag had the final number both earlier and at this moment.
    let is_already_known = |actual: usize| shown_before == actual && shown_now == actual;
    if has_others && !is_already_known(files.sole_outputs()) {
        tokio::time::sleep(GOSSIP_SPREAD_TIME).await;
    }
}

/// Returns the use of the disk of a directory, and the value for [`Alarms::disk_percent`]. Also sets its metrics.
fn measure_disk(directory: &Path) -> Option<(DiskUse, Option<u8>)> {
    let disk = tenure_platform::conditions::measure_disk(directory).ok()?;
    // The fields are from `statvfs`: all, free and available blocks of `f_frsize` bytes, and all and available inodes.
    let percent = used_blocks_percent(disk.f_blocks, disk.f_bfree, disk.f_bavail);
    let [total_bytes, free_bytes] = [disk.f_blocks, disk.f_bavail].map(|blocks| blocks.saturating_mul(disk.f_frsize));
    metrics::gauge!("tenure_disk_bytes").set(total_bytes as f64);
    metrics::gauge!("tenure_disk_free_bytes").set(free_bytes as f64);
    let is_tight = is_nearly_full(percent, free_bytes);
    // The disk is also short if it lacks the reserve for the log's next snapshot, or the space for further outputs.
    let is_short = DiskShortage::of(directory, 0).exists() || spare::is_short(directory);
    let alarm = (is_tight || is_short).then(|| percent.max(used_percent(disk.f_favail, disk.f_files)));
    Some((DiskUse { percent, total_mib: total_bytes >> 20 }, alarm))
}

/// Counts as `df` does: the free blocks that are reserved for root are neither used nor available.
fn used_blocks_percent(all: u64, free: u64, available: u64) -> u8 {
    used_percent(available, all.saturating_sub(free.saturating_sub(available)))
}

fn used_percent(free: u64, all: u64) -> u8 {
    free.saturating_mul(100).checked_div(all).map_or(0, |free| 100 - free.min(100) as u8)
}

fn is_nearly_full(percent: u8, free_bytes: u64) -> bool {
    percent >= FULL_PERCENT && free_bytes < AMPLE_BYTES
}

/// Returns the time from which a certificate is refused, zero if it is refused `now`, or `None` if it never is. Times
/// are Unix seconds.
///
/// The dates of the whole chain and of the CA count, so the time is searched by bisection. Each step verifies
/// signatures, so there is no search while the `earlier` result is still right.
fn find_expiry(now: u64, earlier: Option<u64>, is_refused_at: impl Fn(u64) -> bool) -> Option<u64> {
    if is_refused_at(now) {
        return Some(0);
    }
    if earlier.is_some_and(|expiry| expiry > now && is_refused_at(expiry) && !is_refused_at(expiry - 1)) {
        return earlier;
    }
    let (mut accepted, mut refused) = (now, is_refused_at(LAST_DATE).then_some(LAST_DATE)?);
    while accepted + 1 < refused {
        let middle = accepted.midpoint(refused);
        if is_refused_at(middle) { refused = middle } else { accepted = middle }
    }
    Some(refused)
}

/// Returns the number of days within which a certificate expires, if there are few.
fn days_until(now: u64, expiry: u64) -> Option<u8> {
    u8::try_from(expiry.saturating_sub(now).div_ceil(86_400)).ok().filter(|days| *days <= NOTICE_DAYS)
}

// The names of the gossip tags.
const DISK: &str = "disk";
const SPACE: &str = "space";
const CERTIFICATE: &str = "cert";
const DOWN: &str = "down";
const UNHEARD: &str = "unheard";
const SOLE: &str = "sole";
const LOST: &str = "lost";
const STORE: &str = "store";
const ARCHIVE: &str = "archive";
const SCRATCH: &str = "scratch";
const START: &str = "start";

/// The pause between two checks.
pub(crate) const INTERVAL: Duration = Duration::from_secs(5);

/// Time in which gossip spreads a tag.
const GOSSIP_SPREAD_TIME: Duration = Duration::from_secs(1);

/// The used part from which a disk is nearly full, unless it has [`AMPLE_BYTES`] free.
const FULL_PERCENT: u8 = 90;

/// Ten times the default quota. A tenth of a large disk is still plenty of space.
const AMPLE_BYTES: u64 = 5 << 30;

/// The number of days before its expiry from which a certificate is reported.
const NOTICE_DAYS: u8 = 14;

/// The last time that a certificate can name, the end of the year 9999, in seconds since 1970.
const LAST_DATE: u64 = 253_402_300_799;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_certificate_is_reported_in_its_last_fourteen_days_and_while_it_is_invalid() {
        let day = 86_400;
        let valid = day..100 * day;
        let days_at = |now: u64| days_until(now, find_expiry(now, None, |at| !valid.contains(&at)).unwrap());
        assert_eq!([86 * day - 1, 86 * day, 100 * day - 1].map(days_at), [None, Some(14), Some(1)]);
        assert_eq!([0, 100 * day].map(days_at), [Some(0); 2]);
    }

    #[test]
    fn the_expiry_is_exact_and_is_searched_again_only_after_a_renewal() {
        let checks = std::cell::Cell::new(0);
        let find = |earlier, end: u64| {
            let is_refused_at = |at| {
                checks.update(|count| count + 1);
                at >= end
            };
            find_expiry(10, earlier, is_refused_at)
        };
        assert_eq!((find(Some(777), 777), checks.get()), (Some(777), 3));
        assert_eq!([None, Some(0), Some(776), Some(778)].map(|earlier| find(earlier, 777)), [Some(777); 4]);
        assert_eq!([10, 11, u64::MAX].map(|end| find(Some(777), end)), [Some(0), Some(11), None]);
    }

    #[test]
    fn the_use_of_a_disk_travels_as_a_tag() {
        let (disk, _) = measure_disk(&std::env::temp_dir()).unwrap();
        assert!(disk.percent <= 100 && disk.total_mib > 0, "{disk:?}");
        let alarms = Alarms { disk_use: Some(disk), ..Alarms::default() };
        assert_eq!(Alarms::from_tags(&alarms.clone().tags().collect()), alarms);
    }

    #[test]
    fn reserved_blocks_do_not_count_as_used() {
        assert_eq!(used_blocks_percent(1000, 1000, 950), 0);
        assert_eq!(used_blocks_percent(1000, 525, 475), 50);
        assert_eq!([used_blocks_percent(1000, 50, 0), used_blocks_percent(1000, 20, 0)], [100; 2]);
        assert_eq!(used_blocks_percent(0, 0, 0), 0);
    }

    #[test]
    fn a_large_disk_with_much_room_is_not_nearly_full() {
        assert!(is_nearly_full(90, (5 << 30) - 1));
        assert!(!is_nearly_full(89, 1 << 20) && !is_nearly_full(99, 5 << 30));
    }
}
