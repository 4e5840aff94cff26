//! Tests of the files of a node.

use std::fs;
use std::io::{ErrorKind, Write as _};
use std::time::Duration;

use bytes::Bytes;
use tempfile::TempDir;
use tenure_actors::store::spare::DRAFT_PREFIX;
use tenure_protocol::files::{FileKind, Intent};

use super::bounds::{CopyBound, LogBound};
use super::dirs::OutputDirs;
use super::*;
use crate::handler::task_logs::Part;

const HOUR: Duration = Duration::from_hours(1);

fn open() -> (TempDir, OutputStore) {
    let data = tempfile::tempdir().unwrap();
    let store = OutputStore::new(Some(data.path().to_owned()));
    (data, store)
}

fn file(number: u32, kind: FileKind, text: &str) -> FileRef {
    let id = FileId { attempt: Attempt { task: TaskId(7), number }, kind };
    FileRef { id, bytes: text.len() as u64, sha256: Sha256::digest(text).into() }
}

/// Sends a part of a file that is as many hours old as its attempt's number says.
fn send(store: &OutputStore, file: FileRef, offset: u64, part: &str) -> Result<bool, ErrorKind> {
    let age = HOUR * file.id.attempt.number;
    store.receive(NodeId(1), file, age, Intent::Leave, offset, part.as_bytes()).map_err(|error| error.kind())
}

#[test]
fn a_new_process_finds_the_file_of_the_last_attempt_in_any_directory_and_no_foreign_one() {
    let (data, store) = open();
    let [first, last] = [1, 2].map(|number| file(number, FileKind::Stdout, "text").id);
    for id in [first, last] {
        store.create(id).unwrap().write_all(b"text").unwrap();
    }
    fs::write(data.path().join("outputs/t8-copy.stdout"), "").unwrap();
    let store = OutputStore::new(Some(data.path().to_owned()));
    assert_eq!(store.read(first, 0, 9).unwrap_err().kind(), ErrorKind::NotFound);
    for dir in [OutputDir::Own, OutputDir::Spare, OutputDir::Copies] {
        store.move_to(last, dir).unwrap();
        assert_eq!(Vec::from_iter(store.list().map(|file| (file.id, file.dir))), [(last, dir)]);
        assert_eq!([1, 4, u64::MAX].map(|offset| store.read(last, offset, 2).unwrap()), ["ex", "", ""]);
    }
    store.delete(last).and_then(|()| store.delete(last)).unwrap();
    assert!(store.find(last).is_none());
}

#[test]
fn a_copy_appears_whole_with_its_age_although_parts_are_repeated() {
    let ((_data, store), copy) = (open(), file(1, FileKind::Stdout, "abcdef"));
    for (offset, part) in [(0, "xx"), (0, "ab"), (2, "cd"), (2, "cd")] {
        assert_eq!((send(&store, copy, offset, part), store.list().count()), (Ok(false), 0));
    }
    for (offset, part) in [(4, "ef"), (4, "ef"), (0, "ab")] {
        assert_eq!(send(&store, copy, offset, part), Ok(true));
    }
    assert_eq!(send(&store, file(1, FileKind::Stdout, "ABCDEF"), 0, "ABCDEF"), Err(ErrorKind::InvalidData));
    assert_eq!(store.read(copy.id, 0, 9).unwrap(), "abcdef");
    assert!(store.find(copy.id).is_some_and(|found| found.dir == OutputDir::Copies && found.age > HOUR / 2));
}

#[test]
fn a_broken_transfer_leaves_no_file() {
    let ((data, store), copy) = (open(), file(1, FileKind::Stdout, "abcd"));
    let folder = data.path().join("copies");
    fs::create_dir(&folder).and_then(|()| fs::write(folder.join(format!("{DRAFT_PREFIX}old")), "")).unwrap();
    for (offset, part) in [(2, "xx"), (2, "cde"), (3, "d"), (u64::MAX, "d")] {
        assert_eq!(send(&store, copy, 0, "ab"), Ok(false));
        assert_eq!(send(&store, copy, offset, part), Err(ErrorKind::InvalidData));
        assert_eq!(fs::read_dir(&folder).unwrap().count(), 0);
    }
    assert_eq!(send(&store, FileRef { bytes: u64::MAX, ..copy }, 0, "ab"), Err(ErrorKind::InvalidData));
}

#[test]
fn a_full_directory_refuses_copies_and_loses_its_oldest_logs() {
    let (data, store) = open();
    for number in [2, 4, 1, 3] {
        for kind in [FileKind::Stdout, FileKind::Log] {
            assert_eq!(send(&store, file(number, kind, "a"), 0, "a"), Ok(true));
        }
    }
    let (dirs, mut logs) = (OutputDirs::new(Some(data.path().to_owned())), LogBound::default());
    assert_eq!([4, 5].map(|blocks| CopyBound::default().admits(&dirs, 1, blocks * 4096)), [false, true]);
    logs.add(&dirs, 1, 4 * 4096);
    let is_kept = |number| store.find(file(number, FileKind::Log, "a").id).is_some();
    assert_eq!([1, 2, 3, 4].map(is_kept), [true, true, false, false]);
    assert!(logs.is_too_old(HOUR * 4) && !logs.is_too_old(HOUR * 2));
}

#[test]
fn a_failed_log_is_read_from_any_position() {
    let ((_data, store), log) = (open(), Bytes::from("0123456789"));
    let from = |offset: u64| Part { offset, bytes: log.slice(offset.min(10) as usize..), is_last: true };
    for start in 0..=10 {
        let kept = store.keep_log(Attempt { task: TaskId(7), number: 1 }, &from(start)).unwrap();
        assert_eq!(store.hash(kept.id).unwrap(), kept);
        for offset in (0..12).chain([u64::MAX]) {
            assert_eq!(log_part(store.read(kept.id, 0, 99).unwrap(), offset), Some(from(start.max(offset))));
        }
    }
    assert_eq!([0, 7, 9].map(|len| log_part(vec![u8::MAX; len].into(), 0)), [None, None, None]);
}

#[test]
fn a_removed_temporary_directory_is_created_again() {
    let dirs = OutputDirs::new(None);
    dirs.create(OutputDir::Own).unwrap();
    fs::remove_dir_all(dirs.root().unwrap()).unwrap();
    assert!(dirs.create(OutputDir::Own).unwrap().exists());
}
