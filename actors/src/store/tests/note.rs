//! Tests of notes: they are written as a whole, and before a genesis is acknowledged.

use std::assert_matches;
use std::fs;

use tenure_protocol::durable::{Ballot, Genesis, Persist};
use tenure_protocol::{ClusterId, Incarnation, NodeId};

use super::super::note::NoteWritingStore;
use super::super::{LogStore, MemoryStore, NoteFile, StoreChange, StoreError};
use super::thread::batch;

#[test]
fn a_note_replaces_what_was_there() {
    let folder = tempfile::tempdir().unwrap();
    let note = |text: &str| NoteFile { path: folder.path().join("cluster"), text: text.to_owned() };
    for text in ["photos\n", "photos\n", "music\n"] {
        note(text).write().unwrap();
        assert_eq!(fs::read_to_string(folder.path().join("cluster")).unwrap(), text);
    }
    assert_eq!(fs::read_dir(folder.path()).unwrap().count(), 1, "nothing is left beside it");
}

#[test]
fn the_notes_of_a_genesis_are_there_before_it_is_acknowledged() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("cluster");
    let ballot = Ballot { round: 1, node: NodeId(7) };
    let genesis = Genesis { cluster: ClusterId(1), ballot, voters: vec![NodeId(7)], target: 1 };
    let accept = [StoreChange::Batch(Persist { seq: 2, genesis: Some(genesis), ..Persist::default() })];
    let store = |path: &std::path::Path| NoteWritingStore {
        store: Box::new(MemoryStore::new(NodeId(7), Incarnation(1))),
        at_genesis: vec![NoteFile { path: path.to_owned(), text: "photos\n".to_owned() }],
    };

    let mut noting = store(&path);
    noting.commit(&[StoreChange::Batch(Persist { append: Vec::new(), ..batch(1) })]).unwrap();
    assert!(!path.exists(), "a node that is in no cluster leaves no trace");
    noting.commit(&accept).unwrap();
    assert_eq!(fs::read_to_string(&path).unwrap(), "photos\n");

    let error = store(&folder.path().join("not/there")).commit(&accept).unwrap_err();
    assert_matches!(error, StoreError::Io { .. }, "{error}");
}
