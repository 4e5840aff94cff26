//! Tests of backups: what was saved comes back, and nothing else passes for a backup.

use std::assert_matches;
use std::fs;
use std::path::Path;
use std::time::Duration;

use bytes::Bytes;
use tenure_protocol::durable::{ConfState, SnapMeta};
use tenure_protocol::replica::RecoveredIdentity;
use tenure_protocol::version::Version;
use tenure_protocol::{ClusterId, ClusterTime, Epoch, Index, LogId, NodeId, Seq};
use tenure_state::{Answer, Command, Operation, Put, State};

use super::super::backup::{Backup, BackupError, Decoder, Description, Encoder, PIECE_MAX};
use super::super::{Recovery, RestoreError, restore, tables};
use super::names;

const NEW: RecoveredIdentity = RecoveredIdentity { cluster: ClusterId(9), node: NodeId(9) };
const NOW: u64 = 1_800_000_000_000;

/// Returns the state of a cluster of this version, with as many keys whose values have `len` bytes.
fn state(version: Version, keys: u64, len: usize) -> State {
    let mut state = State::default();
    let mut apply = |command| state.apply(ClusterTime(1), &command, &mut Vec::new());
    for next in 2..=version.0 {
        apply(Command::Raise { version: Version(next) });
    }
    let answer = apply(Command::Register { ttl: Duration::from_mins(1) });
    let Answer::Registered(session) = answer else { panic!("no session: {answer:?}") };
    for seq in (1..=keys).map(Seq) {
        let operation = Operation::Put(Put::new(format!("key/{seq}"), vec![7; len]));
        apply(Command::Client { session, seq, first_incomplete: seq, operation });
    }
    state
}

/// Returns the parts of a backup.
fn parts(state: &State) -> Vec<Bytes> {
    let last = LogId { epoch: Epoch(3), index: Index(17) };
    let description = Description {
        cluster: "photos".into(),
        cluster_id: ClusterId(7),
        unix_ms: NOW,
        meta: SnapMeta { last, time: state.time(), conf: ConfState::default() },
        contents: state.contents(),
    };
    let (mut encoder, first) = Encoder::begin(state.version(), description);
    let mut parts = vec![first];
    parts.extend(state.image().map(|chunk| encoder.chunk(chunk)));
    parts.push(encoder.end());
    parts
}

/// Returns a whole backup.
pub(super) fn file(state: &State) -> Vec<u8> {
    parts(state).concat()
}

#[test]
fn a_backup_of_every_version_comes_back_as_it_was() {
    for version in 1..=Version::NEWEST.0 {
        let state = state(Version(version), 3, 200_000);
        let file = file(&state);
        assert_eq!(file[8..12], tables::of_version(Version(version)).to_le_bytes(), "like a data folder");
        let found = Backup::read(&file[..]).unwrap();
        assert_eq!(found.saved.state(), &state);
        assert_eq!((found.bytes, found.description.cluster.as_str()), (file.len() as u64, "photos"));
        assert_eq!(found.description.contents, state.contents());
    }
}

#[test]
fn a_later_format_and_other_files_are_refused() {
    let mut file = file(&State::default());
    file[8..12].copy_from_slice(&(tables::NEWEST_FORMAT + 1).to_le_bytes());
    let found = Backup::read(&file[..]).unwrap_err();
    let (found, known) = (found.to_string(), tables::NEWEST_FORMAT);
    assert!(found.contains(&format!("format {}", known + 1)) && found.contains(&format!("format {known}")), "{found}");
    for other in [&b"tenure.redb"[..], b"\x7fELF"] {
        assert_matches!(Backup::read(other), Err(BackupError::Foreign), "{other:?}");
    }
}

#[test]
fn a_later_format_is_checked_for_a_copy() {
    let description = Backup::read(&file(&State::default())[..]).unwrap().description;
    let (mut encoder, first) = Encoder::begin(Version(Version::NEWEST.0 + 1), description);
    let whole = [first, encoder.chunk(Bytes::from_static(b"unknown records")), encoder.end()].concat();
    let copy = |changed: Option<usize>| -> Result<u64, BackupError> {
        let (mut decoder, mut file) = (Decoder::for_copy(), whole.clone());
        changed.into_iter().for_each(|at| file[at] ^= 1);
        decoder.add(&file);
        while decoder.next_piece()?.is_some() {}
        decoder.finish()
    };
    assert_eq!(copy(None).unwrap(), whole.len() as u64);
    assert_matches!(copy(Some(16)), Err(BackupError::Format { .. }), "the first frame is unknown");
    assert_matches!(copy(Some(whole.len() - 1)), Err(BackupError::Damaged { .. }));
}

#[test]
fn no_beginning_of_a_backup_passes_for_a_whole_one() {
    let file = file(&state(Version::FIRST, 2, 10));
    for len in 0..file.len() {
        let found = Backup::read(&file[..len]);
        assert_matches!(
            found, Err(BackupError::Incomplete { position }) if position == len as u64,
            "{len}: {found:?}"
        );
    }
}

#[test]
fn every_changed_byte_is_noticed_and_its_piece_is_named() {
    let whole = file(&state(Version::FIRST, 2, 10));
    for at in 0..whole.len() {
        let mut file = whole.clone();
        file[at] ^= 1;
        match Backup::read(&file[..]) {
            Ok(_) => panic!("byte {at} was changed unseen"),
            // Only the hash at the end shows that the format is another one.
            Err(BackupError::Damaged { position, what }) if at >= 12 => {
                assert!(position <= at as u64, "byte {at} was changed, not byte {position}: {what}");
            }
            Err(_) => {}
        }
    }
}

#[test]
fn pieces_have_their_places() {
    let parts = parts(&state(Version::FIRST, 3, 200_000));
    assert!(parts.len() > 4, "there are several chunks");
    let read = |parts: &[Bytes]| Backup::read(&parts.concat()[..]).err().map(|error| error.to_string());
    assert_eq!(read(&parts), None);
    let mut swapped = parts.clone();
    swapped.swap(1, 2);
    let mut longer = parts.clone();
    longer.push(Bytes::from_static(b"\n"));
    let mut shorter = parts.clone();
    shorter.remove(2);
    for (parts, why) in [(swapped, "checksum"), (longer, "bytes after the end"), (shorter, "checksum")] {
        let found = read(&parts).unwrap_or_default();
        assert!(found.contains("damaged at byte") && found.contains(why), "{found}");
    }
}

#[test]
fn a_reader_holds_no_more_than_a_piece() {
    let mut decoder = Decoder::default();
    decoder.add(&file(&State::default())[..12]);
    decoder.add(&[0xff; 8]);
    assert_matches!(decoder.next_piece(), Err(BackupError::Damaged { position: 12, .. }), "it waits for no more");

    let file = file(&state(Version::FIRST, 160, 100_000));
    let (mut decoder, mut most) = (Decoder::default(), 0);
    for portion in file.chunks(64 * 1024) {
        decoder.add(portion);
        most = most.max(decoder.capacity());
        while decoder.next_piece().unwrap().is_some() {}
    }
    assert_eq!(decoder.finish().unwrap(), file.len() as u64);
    assert!(most <= 2 * PIECE_MAX && most < file.len() / 3, "{most} bytes for a file of {}", file.len());
}

#[test]
fn a_backup_becomes_the_directory_of_a_new_cluster() {
    let state = state(Version::NEWEST, 3, 200_000);
    let saved = Backup::read(&file(&state)[..]).unwrap().saved;
    let parent = tempfile::tempdir().unwrap();
    let path = parent.path().join("new");
    restore(&path, &saved, NEW, "photos-2", NOW).unwrap();
    assert_eq!(names(&path), ["cluster", "join", "members", "tenure.journal", "tenure.lock", "tenure.redb"]);
    assert_eq!(fs::read_to_string(path.join("cluster")).unwrap(), "photos-2\n");
    let found = Recovery::read(&path, NOW).unwrap().remembered;
    assert_eq!((found.cluster, found.node, found.voters.clone()), (NEW.cluster, NEW.node, vec![NEW.node]));
    assert_eq!(found.state.contents().digest, state.contents().digest);
    assert!(found.state.revision() > state.revision());
}

#[test]
fn a_directory_with_anything_in_it_is_refused_and_stays_as_it_is() {
    let saved = Backup::read(&file(&State::default())[..]).unwrap().saved;
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path();
    fs::write(path.join("letter"), "").unwrap();
    let refused = restore(path, &saved, NEW, "photos", NOW);
    assert_matches!(&refused, Err(RestoreError::NotEmpty { file, .. }) if file == Path::new("letter"));
    assert_eq!(names(path), ["letter"]);
    fs::remove_file(path.join("letter")).unwrap();

    // A restoration that a crash has interrupted leaves a draft.
    fs::create_dir_all(path.join("recovery.new/new")).unwrap();
    restore(path, &saved, NEW, "photos", NOW).unwrap();
    let again = restore(path, &saved, NEW, "photos", NOW);
    assert_matches!(again, Err(RestoreError::NotEmpty { .. }));
}
