//! Tests of identities and incarnations, and of the errors for directories that cannot be used.

use std::assert_matches;
use std::fs;
use std::path::Path;

use tenure_protocol::{Incarnation, NodeId};

use super::super::journal_file::JournalFile;
use super::super::{DiskStore, LogStore, StoreChange, StoreError, has_damaged_log, journal, open_or_replace, tables};
use super::thread::batch;

#[test]
fn an_identity_is_drawn_once() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("not/there/yet");
    for fresh in 7..10 {
        let found = DiskStore::open(&path, 0, NodeId(fresh)).unwrap().load().unwrap();
        assert_eq!(found.node, NodeId(7));
    }
}

#[test]
fn incarnations_grow_whatever_the_clock_says() {
    let folder = tempfile::tempdir().unwrap();
    let incarnations = [1000, 500, 0, 2000, 2000]
        .map(|unix_ms| DiskStore::open(folder.path(), unix_ms, NodeId(7)).unwrap().load().unwrap().incarnation);
    assert_eq!(incarnations, [1000, 1001, 1002, 2000, 2001].map(Incarnation));
}

#[cfg(target_os = "linux")]
#[test]
fn a_file_system_that_knows_no_directories_is_refused() {
    for path in ["/proc/nope", "/proc/nope/deeper"] {
        let error = DiskStore::open(path.as_ref(), 0, NodeId(7)).map(drop).unwrap_err();
        assert_matches!(error, StoreError::Io { .. }, "{error}");
    }
}

#[test]
fn a_directory_in_use_is_refused_by_name() {
    let folder = tempfile::tempdir().unwrap();
    let store = DiskStore::open(folder.path(), 0, NodeId(7)).unwrap();
    let error = DiskStore::open(folder.path(), 0, NodeId(8)).unwrap_err();
    let (path, pid) = (folder.path().display(), std::process::id());
    assert_eq!(error.to_string(), format!("data directory {path} is in use by process {pid}"));
    drop(store);
    DiskStore::open(folder.path(), 0, NodeId(8)).unwrap();
}

#[test]
fn a_path_that_is_not_a_directory_is_refused_by_name() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("file");
    fs::write(&path, "here already").unwrap();
    for path in [path.clone(), path.join("below")] {
        let error = DiskStore::open(&path, 0, NodeId(7)).unwrap_err();
        assert_matches!(&error, StoreError::Io { .. }, "{error}");
        assert!(error.to_string().contains(&path.display().to_string()), "{error}");
    }
}

#[test]
fn a_directory_that_takes_no_files_is_refused_by_name() {
    let error = DiskStore::open("/proc/self/fd".as_ref(), 0, NodeId(7)).unwrap_err();
    assert_matches!(&error, StoreError::Io { .. }, "{error}");
    assert!(error.to_string().contains("/proc/self/fd"), "{error}");
}

#[test]
fn another_programs_file_is_refused() {
    let folder = tempfile::tempdir().unwrap();
    for content in ["", "not a log", &"x".repeat(10_000)] {
        fs::write(folder.path().join("tenure.redb"), content).unwrap();
        let error = DiskStore::open(folder.path(), 0, NodeId(7)).unwrap_err();
        assert_matches!(error, StoreError::Corrupt { .. }, "{error}");
        assert_eq!(fs::read_to_string(folder.path().join("tenure.redb")).unwrap(), content, "it is left alone");
    }
}

/// If a directory is moved, removed or replaced under a running node, the kernel still writes to the open files.
#[test]
fn a_store_whose_directory_is_gone_acknowledges_nothing() {
    type Harm = fn(&Path) -> std::io::Result<()>;
    let harms: [(&str, Harm); 5] = [
        ("tenure.redb", |folder| fs::remove_dir_all(folder)),
        ("tenure.redb", |folder| fs::rename(folder, folder.with_extension("old"))),
        ("tenure.redb", |folder| fs::rename(folder, folder.with_extension("old")).and_then(|()| copy(folder))),
        ("tenure.redb", |folder| fs::remove_file(folder.join("tenure.redb"))),
        ("tenure.journal", |folder| fs::remove_file(folder.join("tenure.journal"))),
    ];
    for (number, (file, harm)) in harms.into_iter().enumerate() {
        let parent = tempfile::tempdir().unwrap();
        let path = parent.path().join("data");
        let mut store = DiskStore::open(&path, 0, NodeId(7)).unwrap();
        store.commit(&[StoreChange::Batch(batch(1))]).unwrap();
        harm(&path).unwrap();
        let error = store.commit(&[StoreChange::Batch(batch(2))]).unwrap_err();
        assert_matches!(
            &error, StoreError::Gone { folder, file: missing } if *folder == path && missing == file,
            "{number}: {error}"
        );
        assert_matches!(store.commit(&[StoreChange::Batch(batch(3))]), Err(StoreError::Halted { .. }));
    }
}

/// Puts another directory with the same files in the place of the one that was moved.
fn copy(folder: &Path) -> std::io::Result<()> {
    fs::create_dir(folder)?;
    for name in ["tenure.redb", "tenure.journal"] {
        fs::copy(folder.with_extension("old").join(name), folder.join(name))?;
    }
    Ok(())
}

#[test]
fn a_log_that_is_missing_beside_a_journal_in_use_is_not_replaced_by_an_empty_one() {
    let folder = tempfile::tempdir().unwrap();
    let file = |name| folder.path().join(name);
    drop(DiskStore::open(folder.path(), 0, NodeId(7)).unwrap());
    fs::remove_file(file("tenure.redb")).unwrap();
    // The journal is as new. A crash may have come before the redb file had its name.
    let mut store = DiskStore::open(folder.path(), 0, NodeId(8)).unwrap();
    store.commit(&[StoreChange::Batch(batch(1))]).unwrap();
    drop(store);
    fs::remove_file(file("tenure.redb")).unwrap();
    let journal = fs::read(file("tenure.journal")).unwrap();
    let error = DiskStore::open(folder.path(), 0, NodeId(9)).unwrap_err();
    assert!(
        error.to_string().ends_with("tenure.redb is corrupt: missing, but the journal beside it was in use"),
        "{error}"
    );
    assert_eq!(fs::read(file("tenure.journal")).unwrap(), journal, "it is left alone");
    let (_, durable, replaced) = open_or_replace(folder.path(), 0, true, || NodeId(9)).unwrap();
    assert_eq!((durable.node, replaced.unwrap().aside), (NodeId(9), file("tenure.journal.damaged-0")));
    assert!(has_damaged_log(folder.path()));
}

/// A node that stopped cleanly left nothing in the journal. A killed node may have left commits there.
#[test]
fn a_lost_journal_costs_nothing_after_an_end_in_order() {
    let folder = tempfile::tempdir().unwrap();
    let journal = folder.path().join("tenure.journal");
    let cut = || fs::File::options().write(true).open(&journal).and_then(|file| file.set_len(100)).unwrap();
    let harms: [&dyn Fn(); 2] = [&|| fs::remove_file(&journal).unwrap(), &cut];
    let mut seq = 0;
    for harm in harms {
        seq += 1;
        let mut store = DiskStore::open(folder.path(), 0, NodeId(7)).unwrap();
        store.commit(&[StoreChange::Batch(batch(seq))]).unwrap();
        drop(store);
        harm();
        let found = DiskStore::open(folder.path(), 0, NodeId(8)).unwrap().load().unwrap();
        assert_eq!((found.node, found.entries.len() as u64), (NodeId(7), seq));
    }
    // The state after a kill: the commit is only in the journal.
    let mut store = DiskStore::open(folder.path(), 0, NodeId(7)).unwrap();
    store.commit(&[StoreChange::Batch(batch(seq + 1))]).unwrap();
    let copy = tempfile::tempdir().unwrap();
    fs::copy(folder.path().join("tenure.redb"), copy.path().join("tenure.redb")).unwrap();
    let error = DiskStore::open(copy.path(), 0, NodeId(8)).unwrap_err();
    assert!(error.to_string().ends_with("tenure.journal is corrupt: missing"), "{error}");
}

/// A file of a later version is not damaged, even if this version cannot read it.
#[test]
fn files_of_later_versions_are_refused_and_left_as_they_are() {
    let write = |path: &Path| {
        let mut store = DiskStore::open(path, 0, NodeId(7)).unwrap();
        store.commit(&[StoreChange::Batch(batch(1))]).unwrap();
    };
    type Harm = fn(&Path);
    let engine: Harm = |folder| {
        let path = folder.join("tenure.redb");
        let mut image = fs::read(&path).unwrap();
        (image[64], image[192]) = (4, 4);
        fs::write(path, image).unwrap();
    };
    let format: Harm = |folder| {
        let db = redb::Database::open(folder.join("tenure.redb")).unwrap();
        tables::transaction(&db, folder, |rows| rows.put(tables::FORMAT_ROW, &(tables::NEWEST_FORMAT + 1))).unwrap();
    };
    let journal: Harm = |folder| {
        let file = fs::File::options().write(true).open(folder.join("tenure.journal")).unwrap();
        journal::create_as(&JournalFile(file), NodeId(7), 9);
    };
    let newest = tables::NEWEST_FORMAT;
    let later = format!("tenure.redb has format {}, this program reads format {newest}", newest + 1);
    let harms = [
        (engine, "tenure.redb has format 4 of the database redb, this program reads format 3"),
        (format, &later),
        (journal, "tenure.journal has format 9, this program reads format 6"),
    ];
    for (harm, words) in harms {
        let folder = tempfile::tempdir().unwrap();
        write(folder.path());
        harm(folder.path());
        let files = || ["tenure.redb", "tenure.journal"].map(|name| fs::read(folder.path().join(name)).unwrap());
        let before = files();
        let error = open_or_replace(folder.path(), 0, true, || NodeId(8)).map(drop).unwrap_err();
        assert!(error.to_string().ends_with(words), "{error}");
        assert!(files() == before, "{error}: the files have changed");
        assert!(!has_damaged_log(folder.path()));
    }
}

#[test]
fn a_half_created_file_is_created_again() {
    let folder = tempfile::tempdir().unwrap();
    fs::write(folder.path().join("tenure.redb.new"), vec![0; 10_000]).unwrap();
    assert_eq!(DiskStore::open(folder.path(), 0, NodeId(7)).unwrap().load().unwrap().node, NodeId(7));
}

#[test]
fn a_retired_identity_never_comes_back() {
    let folder = tempfile::tempdir().unwrap();
    DiskStore::open(folder.path(), 0, NodeId(7)).unwrap().retire().unwrap();
    for _ in 0..2 {
        let error = DiskStore::open(folder.path(), 0, NodeId(8)).unwrap_err();
        assert_matches!(error, StoreError::Retired { node: NodeId(7), .. }, "{error}");
    }
}
