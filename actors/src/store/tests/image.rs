//! Tests of snapshots: written in parallel with batches, read chunk by chunk, installed, and removed in the end.

use std::assert_matches;
use std::sync::mpsc::{self, Receiver};
use std::time::Instant;

use bytes::Bytes;
use tenure_protocol::durable::{Persist, Snapshot};
use tenure_protocol::image::{CHUNK_BYTES, ImageWorkDone};
use tenure_protocol::{Epoch, Index, LogId, NodeId};
use tenure_state::dice::Dice;

use super::super::{DiskStore, LogStore, StoreChange, StoreError, StoreEvent, StoreHandle};
use super::platter::{Loss, Platter};
use super::script::meta;
use super::thread::{Gate, batch, start};

#[test]
fn an_image_is_saved_and_read_back_after_a_restart_too() {
    let folder = tempfile::tempdir().unwrap();
    let (thread, events) = start(open(&folder));
    thread.handle().persist(batch(1));
    thread.handle().save(meta(at(1)), chunks(5).into_iter());
    assert_eq!(done(&events), ImageWorkDone::Saved { last: at(1) });
    let expect = |place, found| ImageWorkDone::Read { to: NodeId(3), last: at(1), place, found };
    for (place, chunk) in (0..).zip(chunks(5)) {
        read(&thread.handle(), 1, place);
        assert_eq!(done(&events), expect(place, Some((5, chunk))));
    }
    read(&thread.handle(), 1, 5);
    assert_eq!(done(&events), expect(5, None));
    read(&thread.handle(), 2, 0);
    assert_eq!(done(&events), ImageWorkDone::Read { to: NodeId(3), last: at(2), place: 0, found: None });
    thread.shutdown();
    let found = open(&folder).load().unwrap();
    assert_eq!(found.snapshot, Some(Snapshot { meta: meta(at(1)), chunks: chunks(5) }));
}

#[test]
fn no_batch_waits_for_more_than_one_chunk() {
    let (sizes, size) = mpsc::channel();
    let (open, gate) = mpsc::channel();
    let (thread, events) = start(Gate { sizes, open: gate });
    thread.handle().save(meta(at(1)), chunks(6).into_iter());
    assert_eq!(size.recv(), Ok(1), "a chunk");
    (1..=3).for_each(|seq| thread.handle().persist(batch(seq)));
    open.send(()).unwrap();
    let mut rest = 6 + 4 - 1;
    let mut next = |batches| {
        let changes = size.recv().unwrap();
        assert!((batches..=batches + 1).contains(&changes), "what was queued, and at most a chunk");
        rest -= changes;
        rest
    };
    next(3);
    thread.handle().persist(batch(4));
    open.send(()).unwrap();
    while next(1) > 0 {
        open.send(()).unwrap();
    }
    open.send(()).unwrap();
    assert_eq!(events.recv(), Ok(StoreEvent::Persisted { seq: 3 }));
    assert_eq!(events.recv(), Ok(StoreEvent::Persisted { seq: 4 }));
    assert_eq!(events.recv(), Ok(StoreEvent::Image(ImageWorkDone::Saved { last: at(1) })));
}

#[test]
fn a_snapshot_that_is_not_whole_at_the_end_is_given_up() {
    let folder = tempfile::tempdir().unwrap();
    let (thread, events) = start(open(&folder));
    thread.handle().save(meta(at(1)), endless());
    thread.handle().persist(batch(1));
    assert_eq!(events.recv(), Ok(StoreEvent::Persisted { seq: 1 }));
    drop(thread);
    let mut store = open(&folder);
    assert_eq!(store.load().unwrap().last_index(), Index(1));
    tidy(&mut store);
}

#[test]
fn an_installed_snapshot_stands_for_those_asked_for_before() {
    let folder = tempfile::tempdir().unwrap();
    let (thread, events) = start(open(&folder));
    let handle = thread.handle();
    handle.persist(Persist {
        seq: 1,
        append: (1..=5).flat_map(|seq| batch(seq).append).collect(),
        ..Persist::default()
    });
    handle.save(meta(at(2)), endless());
    handle.save(meta(at(4)), chunks(3).into_iter());
    for (place, chunk) in (0..).zip(chunks(4)) {
        handle.stage(1, at(7), place, chunk);
    }
    handle.persist(Persist { seq: 2, install: Some(Box::new(meta(at(7)))), ..Persist::default() });
    let answers = events.iter().filter_map(|event| match event {
        StoreEvent::Image(done) => Some(done),
        _ => None,
    });
    let mut answers: Vec<_> = answers.take(6).collect();
    answers.retain(|done| matches!(done, ImageWorkDone::Saved { .. }));
    assert_eq!(answers, [ImageWorkDone::Saved { last: at(2) }, ImageWorkDone::Saved { last: at(4) }]);
    thread.shutdown();
    let found = open(&folder).load().unwrap();
    assert_eq!(found.snapshot, Some(Snapshot { meta: meta(at(7)), chunks: chunks(4) }));
    assert_eq!((found.base, found.entries.len()), (at(7), 0), "entry 7 was not there, so nothing of the log stays");
}

#[test]
fn an_install_keeps_the_log_behind_an_entry_that_it_holds_and_nothing_else() {
    for (epoch, kept) in [(1, 3..6), (2, 3..3)] {
        let folder = tempfile::tempdir().unwrap();
        let mut store = open(&folder);
        let last = LogId { epoch: Epoch(epoch), index: Index(2) };
        let append = (1..=5).flat_map(|seq| batch(seq).append).collect();
        commit(&mut store, [StoreChange::Batch(Persist { append, ..Persist::default() })]);
        commit(&mut store, (0..).zip(chunks(2)).map(|(place, chunk)| StoreChange::Stage { last, place, chunk }));
        let install = Persist { install: Some(Box::new(meta(last))), ..Persist::default() };
        commit(&mut store, [StoreChange::Batch(install)]);
        drop(store);
        let mut store = open(&folder);
        let found = store.load().unwrap();
        assert_eq!(found.base, last);
        assert!(found.entries.iter().map(|entry| entry.id.index.0).eq(kept));
        tidy(&mut store);
    }
}

#[test]
fn a_former_snapshot_is_read_until_it_is_forgotten_replaced_or_the_run_ends() {
    let folder = tempfile::tempdir().unwrap();
    let mut store = open(&folder);
    let append = (1..=100).flat_map(|seq| batch(seq).append).collect();
    commit(&mut store, [StoreChange::Batch(Persist { append, ..Persist::default() })]);
    commit(&mut store, saved(10, 3));
    commit(&mut store, saved(20, 4));
    let held =
        |store: &mut DiskStore| [10, 20, 30].map(|last| store.read(at(last), 2).unwrap().map(|(count, _)| count));
    assert_eq!(held(&mut store), [Some(3), Some(4), None], "the former one beside ours");
    tidy(&mut store);
    assert_eq!(held(&mut store), [Some(3), Some(4), None], "tidying up does not touch it");

    commit(&mut store, saved(30, 5));
    assert_eq!(held(&mut store), [None, Some(4), Some(5)], "one at a time");
    commit(&mut store, [StoreChange::Forget { last: at(10) }]);
    assert_eq!(held(&mut store), [None, Some(4), Some(5)], "another one was meant");
    commit(&mut store, [StoreChange::Forget { last: at(20) }]);
    assert_eq!(held(&mut store), [None, None, Some(5)]);
    tidy(&mut store);

    commit(&mut store, saved(40, 3));
    drop(store);
    let mut store = open(&folder);
    assert_eq!(store.load().unwrap().snapshot.unwrap().meta, meta(at(40)));
    assert_eq!(held(&mut store), [None, None, None], "only the run that replaced it keeps it");
    tidy(&mut store);

    commit(&mut store, saved(50, 3));
    let last = at(60);
    commit(&mut store, (0..).zip(chunks(2)).map(|(place, chunk)| StoreChange::Stage { last, place, chunk }));
    commit(&mut store, [StoreChange::Batch(Persist { install: Some(Box::new(meta(last))), ..Persist::default() })]);
    assert_eq!(store.read(at(40), 0).unwrap(), None, "an installed one stands for all");
    assert_eq!(store.read(at(50), 0).unwrap(), None);
    tidy(&mut store);
}

#[test]
fn what_the_base_has_passed_is_removed_in_portions() {
    let folder = tempfile::tempdir().unwrap();
    let mut store = open(&folder);
    let append = (1..=100).flat_map(|seq| batch(seq).append).collect();
    commit(&mut store, [StoreChange::Batch(Persist { append, ..Persist::default() })]);
    commit(&mut store, saved(90, 12));
    commit(&mut store, saved(95, 12));
    commit(&mut store, [StoreChange::Forget { last: at(90) }]);
    commit(&mut store, [StoreChange::Batch(Persist { compact_to: Some(at(80)), ..Persist::default() })]);
    commit(&mut store, []);
    assert!(store.garbage() > 50, "no commit removes much");
    drop(store);
    let mut store = open(&folder);
    let before = store.load().unwrap();
    assert_eq!((before.base, before.entries.len(), store.garbage() > 50), (at(80), 20, true));
    tidy(&mut store);
    let after = store.load().unwrap();
    assert!(before == after);
}

#[test]
fn the_file_stays_small_under_endless_work() {
    let platter = Platter::new(Vec::new());
    let mut store = DiskStore::on_simulated_disk(&platter, 1, Some(NodeId(7))).unwrap();
    // A snapshot of 2 MiB, and a log of at most 400 entries of 200 bytes.
    let mut peak = 0;
    for round in 1..=40 {
        let last = round * 200;
        for seq in (last - 199..=last).step_by(20) {
            let append = (seq..seq + 20).flat_map(|seq| batch(seq).append).collect();
            commit(&mut store, [StoreChange::Batch(Persist { append, ..Persist::default() })]);
        }
        for change in saved_of(last, 8, CHUNK_BYTES) {
            commit(&mut store, [change]);
        }
        commit(&mut store, [StoreChange::Batch(Persist { compact_to: Some(at(last - 100)), ..Persist::default() })]);
        if round == 10 {
            peak = platter.len();
        }
    }
    let len = platter.len();
    println!("{} KiB of live data in a file of {} KiB", 2048 + 100, len / 1024);
    assert!(len <= peak, "it grew from {peak} to {len} bytes although there is no more in it");
    assert!(len < 10 * 2048 * 1024);
}

#[test]
fn a_rotten_chunk_is_reported_by_place() {
    let platter = Platter::new(Vec::new());
    let mut store = DiskStore::on_simulated_disk(&platter, 1, Some(NodeId(7))).unwrap();
    commit(&mut store, [StoreChange::Batch(batch(1))]);
    commit(&mut store, saved(1, 3));
    drop(store);
    let mut image = platter.image(Loss::None, &mut Dice(0));
    let at = image.windows(64).position(|window| window == [2; 64]).expect("the chunk is in the file");
    image[at + 10] ^= 1;
    let error = match DiskStore::on_simulated_disk(&Platter::new(image), 0, None) {
        Ok(mut store) => {
            let read = store.read(super::image::at(1), 2).unwrap_err();
            assert_matches!(read, StoreError::Corrupt { .. }, "{read}");
            store.load().unwrap_err()
        }
        Err(error) => error,
    };
    assert!(error.to_string().contains("corrupt: chunk 2 of the snapshot at"), "{error}");
}

/// Prints how much a snapshot delays the batches (add `-- --nocapture`). Asserts nothing about time.
#[test]
#[ignore = "a figure: writes 64 MiB three times"]
fn the_cost_of_a_commit_beside_a_snapshot_is_printed() {
    let folder = tempfile::tempdir().unwrap();
    let stores = ["a", "b", "c"].map(|name| DiskStore::open(&folder.path().join(name), 0, NodeId(7)).unwrap());
    let threads = stores.map(start);
    let (mut next, mut saved) = (1, 0);
    // Commits one batch on each of the three stores, and returns the time until all are durable.
    let mut step = || {
        let (seq, begun) = (next, Instant::now());
        next += 1;
        threads.iter().for_each(|(thread, _)| thread.handle().persist(batch(seq)));
        for (_, events) in &threads {
            while let event = events.recv().unwrap()
                && event != (StoreEvent::Persisted { seq })
            {
                saved += usize::from(matches!(event, StoreEvent::Image(ImageWorkDone::Saved { .. })));
            }
        }
        (begun.elapsed().as_micros(), saved)
    };
    let p50 = |mut times: Vec<u128>| {
        times.sort_unstable();
        times[times.len() / 2]
    };
    let alone = p50((0..400).map(|_| step().0).collect());
    // The second snapshot removes the first one.
    for (round, what) in [(1, "saving 64 MiB each"), (2, "the same again, removing those before")] {
        for (thread, _) in &threads {
            let chunk = Bytes::from(vec![7; CHUNK_BYTES]);
            thread.handle().save(meta(at(400)), std::iter::repeat_n(chunk, 64 * 1024 * 1024 / CHUNK_BYTES));
        }
        let begun = Instant::now();
        let times = std::iter::repeat_with(&mut step).take_while(|(_, saved)| *saved < 3 * round).map(|(time, _)| time);
        let beside = p50(times.collect());
        let (took, ratio) = (begun.elapsed(), beside as f64 / alone as f64);
        println!("p50 of three stores at once: {alone} us; {what}: {beside} us, {ratio:.1} times, for {took:.1?}");
    }
}

/// Commits until no unneeded data is left.
fn tidy(store: &mut DiskStore) {
    while store.commit(&[]).unwrap() {}
    assert_eq!(store.garbage(), 0);
}

fn open(folder: &tempfile::TempDir) -> DiskStore {
    DiskStore::open(folder.path(), 0, NodeId(7)).unwrap()
}

fn commit(store: &mut DiskStore, changes: impl IntoIterator<Item = StoreChange>) {
    store.commit(&changes.into_iter().collect::<Vec<_>>()).unwrap();
}

fn read(handle: &StoreHandle, last: u64, place: u32) {
    handle.read(NodeId(3), at(last), place);
}

/// Returns the next answer about snapshots.
fn done(events: &Receiver<StoreEvent>) -> ImageWorkDone {
    loop {
        match events.recv().unwrap() {
            StoreEvent::Image(done) => return done,
            StoreEvent::Persisted { .. } => {}
            StoreEvent::Failed { message } => panic!("{message}"),
        }
    }
}

pub(super) fn saved(last: u64, count: u32) -> Vec<StoreChange> {
    saved_of(last, count, 1000)
}

/// Returns the chunks of a snapshot of this node.
fn saved_of(last: u64, count: u32, len: usize) -> Vec<StoreChange> {
    let whole = |place| (place + 1 == count).then(|| meta(at(last)));
    let change = |place| StoreChange::Save { place, chunk: chunk(place, len), whole: whole(place) };
    (0..count).map(change).collect()
}

fn chunks(count: u32) -> Vec<Bytes> {
    (0..count).map(|place| chunk(place, 1000)).collect()
}

/// Returns the chunks of a snapshot that never becomes complete.
fn endless() -> impl Iterator<Item = Bytes> + Send + 'static {
    std::iter::repeat(chunk(0, 1000))
}

fn chunk(place: u32, len: usize) -> Bytes {
    Bytes::from(vec![u8::try_from(place).expect("a small number"); len])
}

fn at(index: u64) -> LogId {
    LogId { epoch: Epoch(1), index: Index(index) }
}
