//! Tests of the files of the history, and of its queue.

use std::assert_matches;
use std::fs;
use std::ops::RangeInclusive;
use std::path::PathBuf;

use bytes::Bytes;
use rand::rngs::SmallRng;
use rand::{RngExt as _, SeedableRng as _};
use tempfile::TempDir;
use tenure_protocol::erasure::TaskSet;
use tenure_protocol::forms::Forms;
use tenure_protocol::replica::TaskNews;
use tenure_protocol::task_history::{EndedTask, GapCause, HistoryGap, HistoryPage, HistorySearch, Mark, PastTask};
use tenure_protocol::{ClusterId, ClusterTime, NodeId, TaskId, UnixTime};
use tenure_state::TaskStage;

use super::feed::{ReplicaPosition, WAITING_MAX};
use super::history_store::HistoryStore;
use super::segment::Segment;
use super::{HistoryFeed, HistorySettings, Wanted, frames, merge};

const BYTES: u64 = 256 << 10;
const DAY_MS: u64 = 24 * 3_600_000;

/// Opens the store of a cluster that has reached this end.
fn open(data: &TempDir, cluster: u128, serial: u64) -> HistoryStore {
    let position = ReplicaPosition { cluster: ClusterId(cluster), time: ClusterTime(1), mark: mark(serial) };
    let settings = HistorySettings { bytes: BYTES, ..HistorySettings::default() };
    let mut store = HistoryStore::open(&data.path().join("history"), settings, position.time).unwrap();
    store.follow(position).unwrap();
    store
}

fn fresh() -> (TempDir, HistoryStore) {
    let data = TempDir::new().unwrap();
    let store = open(&data, 1, 0);
    (data, store)
}

fn files(data: &TempDir) -> Vec<PathBuf> {
    let entries = fs::read_dir(data.path().join("history")).unwrap();
    let mut files: Vec<_> = entries.map(|entry| entry.unwrap().path()).collect();
    files.sort();
    files
}

/// Returns a mark whose date is its number.
fn mark(serial: u64) -> Mark {
    Mark { serial, date: Some(UnixTime(serial)) }
}

/// Returns a task. Every 30th has failed, and every 50th is a run of a schedule.
fn task(serial: u64) -> PastTask {
    let stage = if serial.is_multiple_of(30) { TaskStage::Failed } else { TaskStage::Done };
    let (kind, date, input) = (format!("team{}.job", serial % 2), mark(serial).date, Bytes::from(vec![b'x'; 50]));
    let mut task = PastTask::new(serial, TaskId(serial), kind, stage, 1, date, date, date, None, input);
    task.schedule = serial.is_multiple_of(50).then(|| "nightly".into());
    task.job = (serial % 100 == 7).then(|| ("frames".into(), serial));
    task
}

fn write(store: &mut HistoryStore, serials: RangeInclusive<u64>) {
    serials.for_each(|serial| store.add(&task(serial)));
    store.trim().and(store.flush()).unwrap();
}

/// Reads all pages of a search.
fn find(store: &mut HistoryStore, choose: impl FnOnce(&mut HistorySearch)) -> (Vec<u64>, Vec<HistoryGap>) {
    let mut search = HistorySearch::new(37);
    choose(&mut search);
    read_pages(search, |search| store.search(search))
}

fn read_pages(
    mut search: HistorySearch,
    mut ask: impl FnMut(&HistorySearch) -> HistoryPage,
) -> (Vec<u64>, Vec<HistoryGap>) {
    let (mut serials, mut gaps) = (Vec::new(), Vec::new());
    loop {
        let page = ask(&search);
        assert!(page.tasks.len() <= 37);
        serials.extend(page.tasks.iter().map(|task| task.serial));
        gaps.extend(page.gaps);
        gaps.dedup();
        search.before = page.next;
        if page.next.is_none() {
            return (serials, gaps);
        }
    }
}

/// Fills the gaps of a store from another one, as a node does. Returns the number of requests.
fn fill(store: &mut HistoryStore, source: &mut HistoryStore) -> usize {
    let mut asked = Vec::new();
    while let Some(wanted) = store.wanted().into_iter().find(|wanted| !asked.contains(wanted)) {
        // Small replies split the segments.
        let reply = source.fetch(Wanted { bytes: 5_000, ..wanted }).unwrap();
        store.fill(wanted, reply).unwrap();
        asked.push(wanted);
    }
    asked.len()
}

/// Returns a store that has begun with a snapshot.
fn late(serial: u64) -> (TempDir, HistoryStore) {
    let (data, mut store) = fresh();
    store.skip(mark(serial), GapCause::Snapshot);
    store.flush().unwrap();
    (data, store)
}

fn erase(store: &mut HistoryStore, ids: &[u64]) {
    let mut erased = TaskSet::default();
    ids.iter().for_each(|id| erased.insert(TaskId(*id), TaskId(*id)));
    store.set_erased(erased);
    while store.erase_next().unwrap() {}
}

/// Returns the result of a search for all tasks up to this one.
fn all(last: u64) -> (Vec<u64>, Vec<HistoryGap>) {
    ((1..=last).rev().collect(), vec![])
}

fn gap(cause: GapCause, from: Option<u64>, until: u64) -> HistoryGap {
    HistoryGap::new(cause, from.map(UnixTime), Some(UnixTime(until)))
}

#[test]
fn forms_never_change() {
    let mut forms = Forms::open(concat!(env!("CARGO_MANIFEST_DIR"), "/src/task_history/forms.txt"));
    forms.check::<Segment>("Segment");
    forms.finish();
}

#[test]
fn each_condition_finds_its_tasks() {
    let (_data, mut store) = fresh();
    write(&mut store, 1..=300);
    assert_eq!(find(&mut store, |_| {}), all(300));
    let mut found = |choose: fn(&mut HistorySearch)| find(&mut store, choose).0;
    assert_eq!(found(|it| it.task = Some(TaskId(42))), [42]);
    assert_eq!(found(|it| it.job = Some("frames".into())), [207, 107, 7]);
    assert_eq!(found(|it| (it.schedule, it.stages) = (Some("nightly".into()), vec![TaskStage::Failed])), [300, 150]);
    assert_eq!(found(|it| (it.stages, it.since) = (vec![TaskStage::Failed], Some(UnixTime(270)))), [300, 270]);
    assert_eq!(found(|it| (it.kind, it.until) = (Some("team0.job".into()), Some(UnixTime(6)))), [4, 2]);
    assert_eq!(found(|it| (it.prefix, it.before) = ("team1.".into(), Some(5))), [3, 1]);
}

#[test]
fn the_log_mends_a_torn_record_and_adds_no_duplicates() {
    let (data, mut store) = fresh();
    write(&mut store, 1..=60);
    let file = &files(&data)[0];
    let bytes = fs::read(file).unwrap();
    fs::write(file, &bytes[..bytes.len() - 3]).unwrap();

    let mut store = open(&data, 1, 70);
    store.skip(mark(20), GapCause::Restart);
    write(&mut store, 21..=70);
    assert_eq!(find(&mut open(&data, 1, 70), |_| {}), all(70));
}

#[test]
fn a_damaged_record_costs_no_other_one() {
    let (data, mut store) = fresh();
    write(&mut store, 1..=3);
    let file = &files(&data)[0];
    let mut bytes = fs::read(file).unwrap();
    let first_input = bytes.windows(8).position(|part| part == b"xxxxxxxx").unwrap();
    bytes[first_input] = b'y';
    fs::write(file, bytes).unwrap();

    let mut store = open(&data, 1, 3);
    write(&mut store, 4..=4);
    assert_eq!(find(&mut store, |_| {}), (vec![4, 3, 2], vec![gap(GapCause::Damage, None, 2)]));
}

#[test]
fn gaps_keep_their_causes_and_another_cluster_begins_anew() {
    let (data, mut store) = fresh();
    store.skip(mark(10), GapCause::Restart);
    write(&mut store, 11..=11);
    store.skip(mark(20), GapCause::Snapshot);
    write(&mut store, 21..=21);

    let mut recovered = open(&data, 2, 1_000);
    recovered.skip(mark(1_000), GapCause::Restart);
    write(&mut recovered, 1_001..=1_001);
    let gaps = vec![
        gap(GapCause::Recovery, Some(21), 1_000),
        gap(GapCause::Snapshot, Some(11), 20),
        gap(GapCause::Earlier, None, 10),
    ];
    assert_eq!(find(&mut recovered, |it| it.since = Some(UnixTime(21))).1, gaps[..1]);
    assert_eq!(find(&mut recovered, |_| {}), (vec![1_001, 21, 11], gaps));

    let mut other = open(&data, 3, 1);
    write(&mut other, 1..=1);
    assert_eq!(find(&mut other, |_| {}), (vec![1], vec![]));
}

#[test]
fn a_flood_stays_within_the_size_and_evicts_only_its_own_class() {
    let (data, mut store) = fresh();
    write(&mut store, 1..=9_000);
    let size = || files(&data).iter().map(|file| fs::metadata(file).unwrap().len()).sum::<u64>();
    assert!((BYTES / 2..=BYTES).contains(&size()), "{}", size());
    let (failed, gaps) = find(&mut store, |it| it.stages = vec![TaskStage::Failed]);
    assert_eq!((failed.len(), gaps), (300, vec![]));
    assert_matches!(find(&mut store, |_| {}).1[..], [HistoryGap { cause: GapCause::Removed, from: None, .. }]);
}

#[test]
fn age_removes_tasks_and_a_wrong_date_does_not() {
    let (_data, mut store) = fresh();
    write(&mut store, 1..=1);
    store.set_time(ClusterTime(29 * DAY_MS));
    store.trim().unwrap();
    let mut misdated = task(2);
    misdated.ended = Some(UnixTime(10_000 * DAY_MS));
    store.add(&misdated);
    write(&mut store, 3..=3);
    assert_eq!(find(&mut store, |it| it.until = Some(UnixTime(9))), (vec![3, 1], vec![]));

    store.set_time(ClusterTime(31 * DAY_MS));
    store.trim().unwrap();
    assert_eq!(find(&mut store, |_| {}), (vec![3, 2], vec![gap(GapCause::Removed, None, 1)]));
}

#[test]
fn a_short_failure_of_the_disk_loses_nothing_and_a_long_one_leaves_a_gap() {
    for (count, causes) in [(10, vec![]), (150, vec![GapCause::Disk])] {
        let (data, mut store) = fresh();
        let obstacle = data.path().join("history");
        fs::write(&obstacle, "").unwrap();
        (1..=count).for_each(|serial| store.add(&task(serial)));
        assert!(store.flush().is_err());
        fs::remove_file(obstacle).unwrap();
        store.flush().unwrap();
        let (found, gaps) = find(&mut open(&data, 1, count), |_| {});
        assert_eq!(found.len() as u64 == count, causes.is_empty());
        assert_eq!(Vec::from_iter(gaps.iter().map(|gap| gap.cause)), causes);
    }
}

#[test]
fn after_any_crashes_and_damage_each_task_is_found_once_or_lies_in_a_gap_that_can_be_filled() {
    let (_source, mut source) = fresh();
    write(&mut source, 1..=1_400);
    for seed in 0..40 {
        let ((data, mut store), mut dice, mut last) = (fresh(), SmallRng::seed_from_u64(seed), 0_u64);
        for _ in 0..6 {
            let written = last + dice.random_range(1..200_u64);
            write(&mut store, last + 1..=written);
            last = written + dice.random_range(0..20_u64);
            (written + 1..=last).for_each(|serial| store.add(&task(serial)));
            damage(&files(&data), &mut dice);
            if dice.random_bool(0.5) {
                let snapshot = last.saturating_sub(dice.random_range(0..50));
                store = open(&data, 1, last);
                store.skip(mark(snapshot), GapCause::Restart);
                write(&mut store, snapshot + 1..=last);
            }
        }
        let (found, gaps) = find(&mut store, |_| {});
        assert!(found.is_sorted_by(|later, earlier| later > earlier), "seed {seed}");
        for Mark { serial, date } in (1..=last).map(mark) {
            let is_in_gap = gaps.iter().any(|gap| gap.from <= date && date <= gap.until);
            assert!(is_in_gap || found.contains(&serial), "seed {seed}: {serial} is missing");
        }
        // Each excerpt costs two syncs.
        if seed < 8 {
            fill(&mut store, &mut source);
            assert_eq!(find(&mut store, |_| {}), all(last), "seed {seed}");
        }
    }
}

/// Removes, cuts or changes one of the files.
fn damage(files: &[PathBuf], dice: &mut SmallRng) {
    let file = &files[dice.random_range(0..files.len())];
    let mut bytes = fs::read(file).unwrap();
    let place = dice.random_range(0..bytes.len());
    match dice.random_range(0..4) {
        0 => return fs::remove_file(file).unwrap(),
        1 => bytes.truncate(place + 1),
        2 => bytes[place..].fill(0),
        _ => bytes[place] ^= 1,
    }
    fs::write(file, bytes).unwrap();
}

#[test]
fn any_damaged_sector_costs_only_its_own_records() {
    let mut dice = SmallRng::seed_from_u64(1);
    for sector in 0..16 {
        let (data, mut store) = fresh();
        write(&mut store, 1..=200);
        let file = &files(&data)[0];
        let mut bytes = fs::read(file).unwrap();
        let is_hole = dice.random_bool(0.5);
        bytes[sector * 512..][..512].fill_with(|| if is_hole { 0 } else { dice.random() });
        fs::write(file, bytes).unwrap();

        let stored = Vec::from_iter(files(&data).iter().flat_map(|file| fs::read(file).unwrap()));
        let (intact, lost): (Vec<u64>, Vec<u64>) = (1..=200).rev().partition(|serial| has_record(&stored, *serial));
        let (found, gaps) = find(&mut open(&data, 1, 200), |_| {});
        assert_eq!(found, intact, "sector {sector}");
        let around = gaps.last().map(|gap| gap.until.unwrap().0 - gap.from.map_or(0, |from| from.0));
        assert!(around.is_some_and(|len| len <= lost.len() as u64 + 3), "sector {sector}: {gaps:?}");
    }
}

fn has_record(bytes: &[u8], serial: u64) -> bool {
    let mut record = Vec::new();
    frames::append(&task(serial), &mut record);
    bytes.windows(record.len()).any(|part| part == record)
}

#[test]
fn an_input_does_not_pass_for_a_record() {
    let (mut input, mut records, mut outer) = (Vec::new(), Vec::new(), task(1));
    frames::append(&task(2), &mut input);
    outer.input = input.into();
    frames::append(&outer, &mut records);
    frames::append(&task(3), &mut records);
    records[..2].fill(0);
    let chains = frames::chains(&records, 0, 3);
    assert_eq!(Vec::from_iter(chains.iter().map(|chain| (chain.bodies.len(), chain.last))), [(1, mark(3))]);
}

#[test]
fn filling_keeps_ages_and_brings_back_nothing_expired() {
    let (_source, mut source) = fresh();
    write(&mut source, 1..=100);
    source.set_time(ClusterTime(10 * DAY_MS));
    source.trim().unwrap();
    write(&mut source, 101..=200);

    let (data, mut store) = late(200);
    store.set_time(ClusterTime(29 * DAY_MS));
    fill(&mut store, &mut source);
    assert_eq!(find(&mut store, |_| {}), all(200));

    let rest = (Vec::from_iter((101..=200).rev()), vec![gap(GapCause::Removed, None, 100)]);
    for _restart in 0..2 {
        store = open(&data, 1, 200);
        store.set_time(ClusterTime(31 * DAY_MS));
        store.trim().unwrap();
        assert!(fill(&mut store, &mut source) <= 3 && store.wanted().is_empty());
        assert_eq!(find(&mut store, |_| {}), rest);
    }
    let (_next, mut next) = late(200);
    fill(&mut next, &mut store);
    assert_eq!(find(&mut next, |_| {}), rest);
}

#[test]
fn filling_ends_at_the_size() {
    let ((_source, mut source), (_data, mut store)) = (fresh(), late(1_500));
    write(&mut source, 1..=1_500);
    write(&mut store, 1_501..=2_800);
    fill(&mut store, &mut source);
    assert!(store.wanted().is_empty());
    assert_eq!(find(&mut store, |it| it.schedule = Some("nightly".into())).0.len(), 56);
    assert_matches!(find(&mut store, |_| {}).1[..], [HistoryGap { cause: GapCause::Removed, from: None, .. }]);
}

#[test]
fn an_erased_task_leaves_no_bytes_and_no_gap_and_never_returns() {
    let ((_source, mut source), (data, mut store)) = (fresh(), late(100));
    write(&mut source, 1..=100);
    write(&mut store, 101..=300);
    // They are in a gap, in a closed segment, in open ones, and still to come.
    let erased = [7, 101, 102, 299, 300, 305];
    erase(&mut store, &erased[..2]);
    erase(&mut store, &erased);
    write(&mut store, 301..=310);
    fill(&mut store, &mut source);

    let others = Vec::from_iter((1..=310).rev().filter(|serial| !erased.contains(serial)));
    assert_eq!(find(&mut open(&data, 1, 310), |_| {}), (others, vec![]));
    for bytes in files(&data).iter().map(|file| fs::read(file).unwrap()) {
        assert!(!erased.iter().any(|serial| has_record(&bytes, *serial)));
    }
}

#[test]
fn a_node_without_the_log_keeps_its_files_until_they_expire() {
    let (data, mut store) = fresh();
    write(&mut store, 1..=60);
    let mut store =
        HistoryStore::open(&data.path().join("history"), HistorySettings::default(), ClusterTime(0)).unwrap();
    for (days, count) in [(29, 60), (31, 0)] {
        store.set_time(ClusterTime(days * DAY_MS));
        store.follow(ReplicaPosition::default()).and(store.trim()).unwrap();
        assert_eq!(find(&mut store, |_| {}).0.len(), count);
    }
}

#[test]
fn merged_pages_lack_only_the_tasks_that_all_nodes_lack() {
    let ((_one, mut one), (_other, mut other)) = (late(100), fresh());
    write(&mut one, 101..=200);
    write(&mut other, 1..=90);
    other.skip(mark(150), GapCause::Snapshot);
    write(&mut other, 151..=200);
    let found = read_pages(HistorySearch::new(37), |search| {
        let mut page = HistoryPage::missing(GapCause::Off);
        merge(search, &mut page, one.search(search));
        merge(search, &mut page, other.search(search));
        page
    });
    assert_eq!(found, ((1..=90).chain(101..=200).rev().collect(), vec![gap(GapCause::Earlier, Some(90), 100)]));
}

#[test]
fn a_full_queue_leaves_one_gap() {
    let (feed, output) = (HistoryFeed::default(), Bytes::from(vec![0; WAITING_MAX / 8]));
    for serial in 1..=20 {
        let ended = TaskNews::Ended(EndedTask { task: task(serial), output: output.clone() });
        feed.push(vec![ended], ReplicaPosition { mark: mark(serial), ..ReplicaPosition::default() });
    }
    let news = feed.take().news.concat();
    assert_eq!(news.len(), 9);
    assert!(news[8] == TaskNews::Skipped(mark(20), GapCause::Overload));
}

#[tokio::test]
async fn only_a_page_with_gaps_for_another_process_is_completed() {
    let feed = HistoryFeed::default();
    feed.complete_with(Box::new(|_, _, mut page: HistoryPage| {
        page.tasks.push(task(1));
        Box::pin(std::future::ready(page))
    }));
    let with_gap = || HistoryPage::missing(GapCause::Disk);
    for (asker, mut page, added) in [(2, with_gap(), 1), (1, with_gap(), 0), (2, HistoryPage::default(), 0)] {
        page.node = NodeId(1);
        feed.complete(NodeId(asker), HistorySearch::new(9), &mut page).await;
        assert_eq!(page.tasks.len(), added);
    }
}
