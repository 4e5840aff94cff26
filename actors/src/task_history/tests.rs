//! Tests of the files of the history, and of its queue.

use std::fs;
use std::ops::RangeInclusive;
use std::path::PathBuf;

use bytes::Bytes;
use protocol::forms::Forms;
use protocol::replica::TaskNews;
use protocol::state::TaskStage;
use protocol::task_history::{Ending, GapCause, HistoryGap, HistorySearch, Mark, PastTask};
use protocol::{ClusterId, ClusterTime, TaskId, UnixTime};
use rand::rngs::SmallRng;
use rand::{RngExt as _, SeedableRng as _};
use tempfile::TempDir;

use super::archive::Archive;
use super::feed::{Position, WAITING_MAX};
use super::segment::Segment;
use super::{HistoryFeed, HistorySettings};

const BYTES: u64 = 256 << 10;
const DAY_MS: u64 = 24 * 3_600_000;

/// Opens the archive of a cluster that has reached this end.
fn open(data: &TempDir, cluster: u128, serial: u64) -> Archive {
    let position = Position { cluster: ClusterId(cluster), time: ClusterTime(1), mark: mark(serial) };
    let settings = HistorySettings { bytes: BYTES, ..HistorySettings::default() };
    Archive::open(&data.path().join("history"), settings, position).unwrap()
}

fn fresh() -> (TempDir, Archive) {
    let data = TempDir::new().unwrap();
    let archive = open(&data, 1, 0);
    (data, archive)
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

fn write(archive: &mut Archive, serials: RangeInclusive<u64>) {
    serials.for_each(|serial| archive.add(&task(serial)));
    archive.trim(0).and(archive.flush()).unwrap();
}

/// Reads all pages of a search.
fn find(archive: &Archive, choose: impl FnOnce(&mut HistorySearch)) -> (Vec<u64>, Vec<HistoryGap>) {
    let (mut search, mut serials, mut gaps) = (HistorySearch::new(37), Vec::new(), Vec::new());
    choose(&mut search);
    loop {
        let page = archive.search(&search);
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
    let (_data, mut archive) = fresh();
    write(&mut archive, 1..=300);
    assert_eq!(find(&archive, |_| {}), ((1..=300).rev().collect(), vec![]));
    let found = |choose: fn(&mut HistorySearch)| find(&archive, choose).0;
    assert_eq!(found(|it| it.task = Some(TaskId(42))), [42]);
    assert_eq!(found(|it| it.job = Some("frames".into())), [207, 107, 7]);
    assert_eq!(found(|it| (it.schedule, it.stages) = (Some("nightly".into()), vec![TaskStage::Failed])), [300, 150]);
    assert_eq!(found(|it| (it.stages, it.since) = (vec![TaskStage::Failed], Some(UnixTime(270)))), [300, 270]);
    assert_eq!(found(|it| (it.kind, it.until) = (Some("team0.job".into()), Some(UnixTime(6)))), [4, 2]);
    assert_eq!(found(|it| (it.prefix, it.before) = ("team1.".into(), Some(5))), [3, 1]);
}

#[test]
fn the_log_mends_a_torn_record_and_adds_no_duplicates() {
    let (data, mut archive) = fresh();
    write(&mut archive, 1..=60);
    let file = &files(&data)[0];
    let bytes = fs::read(file).unwrap();
    fs::write(file, &bytes[..bytes.len() - 3]).unwrap();

    let mut archive = open(&data, 1, 70);
    archive.skip(mark(20), GapCause::Restart);
    write(&mut archive, 21..=70);
    assert_eq!(find(&open(&data, 1, 70), |_| {}), ((1..=70).rev().collect(), vec![]));
}

#[test]
fn a_damaged_record_costs_no_other_one() {
    let (data, mut archive) = fresh();
    write(&mut archive, 1..=3);
    let file = &files(&data)[0];
    let mut bytes = fs::read(file).unwrap();
    let first_input = bytes.windows(8).position(|part| part == b"xxxxxxxx").unwrap();
    bytes[first_input] = b'y';
    fs::write(file, bytes).unwrap();

    let mut archive = open(&data, 1, 3);
    write(&mut archive, 4..=4);
    assert_eq!(find(&archive, |_| {}), (vec![4, 3, 2], vec![gap(GapCause::Damage, None, 4)]));
}

#[test]
fn gaps_keep_their_causes_and_another_cluster_begins_anew() {
    let (data, mut archive) = fresh();
    archive.skip(mark(10), GapCause::Restart);
    write(&mut archive, 11..=11);
    archive.skip(mark(20), GapCause::Snapshot);
    write(&mut archive, 21..=21);

    let mut recovered = open(&data, 2, 1_000);
    recovered.skip(mark(1_000), GapCause::Restart);
    write(&mut recovered, 1_001..=1_001);
    let gaps = vec![
        gap(GapCause::Recovery, Some(21), 1_000),
        gap(GapCause::Snapshot, Some(11), 20),
        gap(GapCause::Earlier, None, 10),
    ];
    assert_eq!(find(&recovered, |it| it.since = Some(UnixTime(21))).1, gaps[..1]);
    assert_eq!(find(&recovered, |_| {}), (vec![1_001, 21, 11], gaps));

    let mut other = open(&data, 3, 1);
    write(&mut other, 1..=1);
    assert_eq!(find(&other, |_| {}), (vec![1], vec![]));
}

#[test]
fn a_flood_stays_within_the_size_and_evicts_only_its_own_class() {
    let (data, mut archive) = fresh();
    write(&mut archive, 1..=9_000);
    let size = || files(&data).iter().map(|file| fs::metadata(file).unwrap().len()).sum::<u64>();
    assert!((BYTES / 2..=BYTES).contains(&size()), "{}", size());
    let (failed, gaps) = find(&archive, |it| it.stages = vec![TaskStage::Failed]);
    assert_eq!((failed.len(), gaps), (300, vec![]));
    assert!(matches!(find(&archive, |_| {}).1[..], [HistoryGap { cause: GapCause::Removed, from: None, .. }]));

    archive.trim(BYTES).unwrap();
    assert!(size() < BYTES / 4, "a short disk gets the space");
}

#[test]
fn a_short_disk_leaves_the_runs_of_yesterday() {
    let (_data, mut archive) = fresh();
    write(&mut archive, 1..=600);
    archive.set_time(ClusterTime(DAY_MS));
    archive.trim(u64::MAX).unwrap();
    assert_eq!(find(&archive, |it| it.schedule = Some("nightly".into())).0.len(), 12);
    assert!(find(&archive, |it| it.task = Some(TaskId(1))).0.is_empty());
}

#[test]
fn age_removes_tasks_and_a_wrong_date_does_not() {
    let (_data, mut archive) = fresh();
    write(&mut archive, 1..=1);
    archive.set_time(ClusterTime(29 * DAY_MS));
    archive.trim(0).unwrap();
    let mut misdated = task(2);
    misdated.ended = Some(UnixTime(10_000 * DAY_MS));
    archive.add(&misdated);
    write(&mut archive, 3..=3);
    assert_eq!(find(&archive, |it| it.until = Some(UnixTime(9))), (vec![3, 1], vec![]));

    archive.set_time(ClusterTime(31 * DAY_MS));
    archive.trim(0).unwrap();
    assert_eq!(find(&archive, |_| {}), (vec![3, 2], vec![gap(GapCause::Removed, None, 1)]));
}

#[test]
fn a_short_failure_of_the_disk_loses_nothing_and_a_long_one_leaves_a_gap() {
    for (count, causes) in [(10, vec![]), (150, vec![GapCause::Disk])] {
        let (data, mut archive) = fresh();
        let obstacle = data.path().join("history");
        fs::write(&obstacle, "").unwrap();
        (1..=count).for_each(|serial| archive.add(&task(serial)));
        assert!(archive.flush().is_err());
        fs::remove_file(obstacle).unwrap();
        archive.flush().unwrap();
        let (found, gaps) = find(&open(&data, 1, count), |_| {});
        assert_eq!(found.len() as u64 == count, causes.is_empty());
        assert_eq!(Vec::from_iter(gaps.iter().map(|gap| gap.cause)), causes);
    }
}

#[test]
fn after_any_crashes_and_damage_each_task_is_found_once_or_lies_in_a_gap() {
    for seed in 0..40 {
        let ((data, mut archive), mut dice, mut last) = (fresh(), SmallRng::seed_from_u64(seed), 0_u64);
        for _ in 0..6 {
            let written = last + dice.random_range(1..200_u64);
            write(&mut archive, last + 1..=written);
            last = written + dice.random_range(0..20_u64);
            (written + 1..=last).for_each(|serial| archive.add(&task(serial)));
            damage(&files(&data), &mut dice);
            if dice.random_bool(0.5) {
                let snapshot = last.saturating_sub(dice.random_range(0..50));
                archive = open(&data, 1, last);
                archive.skip(mark(snapshot), GapCause::Restart);
                write(&mut archive, snapshot + 1..=last);
            }
        }
        let (found, gaps) = find(&archive, |_| {});
        assert!(found.is_sorted_by(|later, earlier| later > earlier), "seed {seed}");
        for Mark { serial, date } in (1..=last).map(mark) {
            let is_in_gap = gaps.iter().any(|gap| gap.from < date && date <= gap.until);
            assert!(is_in_gap || found.contains(&serial), "seed {seed}: {serial} is missing");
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
fn a_full_queue_leaves_one_gap() {
    let (feed, output) = (HistoryFeed::default(), Bytes::from(vec![0; WAITING_MAX / 8]));
    for serial in 1..=20 {
        let ended = TaskNews::Ended(Ending { task: task(serial), output: output.clone() });
        feed.push(vec![ended], Position { mark: mark(serial), ..Position::default() });
    }
    let news = feed.take().news.concat();
    assert_eq!(news.len(), 9);
    assert!(news[8] == TaskNews::Skipped(mark(20), GapCause::Overload));
}
