//! Tests of recoveries: a data directory is converted for a new cluster, even if a crash interrupts it.

use std::assert_matches;
use std::fs;
use std::path::Path;

use tenure_protocol::durable::{Ballot, Entry, GENESIS, Genesis, Payload, Persist};
use tenure_protocol::replica::{RecoveredIdentity, Unrecoverable};
use tenure_protocol::{ClusterId, ClusterTime, Index, LogId, NodeId};

use super::super::locked_directory::LockedDirectory;
use super::super::recovery::complete;
use super::super::{
    DiskStore, LogStore, Recovery, RecoveryError, StoreChange, StoreError, complete_recovery, open_or_replace, tables,
};
use super::names;

const NEW: RecoveredIdentity = RecoveredIdentity { cluster: ClusterId(9), node: NodeId(9) };

/// Creates a data directory of node 1 of three.
fn survivor(path: &Path) {
    let mut store = DiskStore::open(path, 1, NodeId(1)).unwrap();
    let voters = vec![NodeId(1), NodeId(2), NodeId(3)];
    let genesis = Genesis { cluster: ClusterId(7), ballot: Ballot::default(), voters, target: 3 };
    store.commit(&[StoreChange::Batch(Persist { seq: 1, genesis: Some(genesis), ..Persist::default() })]).unwrap();
    drop(store);
    fs::write(path.join("cluster"), "photos\n").unwrap();
    fs::write(path.join("members"), "old\n").unwrap();
    fs::write(path.join("join"), "old\n").unwrap();
}

/// Returns the identities and names in the directory.
fn owner(path: &Path) -> (NodeId, ClusterId, String, String) {
    let durable = DiskStore::open(path, 1, NodeId(5)).unwrap().load().unwrap();
    let text = |name| fs::read_to_string(path.join(name)).unwrap();
    (durable.node, durable.cluster(), text("cluster"), text("members"))
}

#[test]
fn a_recovered_directory_belongs_to_another_node_and_the_old_files_stay() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path();
    survivor(path);
    let before = fs::read(path.join("tenure.redb")).unwrap();
    let recovery = Recovery::read(path, 1).unwrap();
    assert_eq!((recovery.remembered.node, recovery.remembered.last), (NodeId(1), GENESIS));
    assert_matches!(Recovery::read(path, 1), Err(RecoveryError::Store(StoreError::InUse { .. })));
    drop(recovery);
    assert_eq!(names(path), ["cluster", "join", "members", "tenure.journal", "tenure.lock", "tenure.redb"]);
    assert_eq!(fs::read(path.join("tenure.redb")).unwrap(), before, "reading changes nothing");

    let aside = Recovery::read(path, 1).unwrap().finish(NEW, "photos-2", 1).unwrap();
    assert_eq!(owner(path), (NodeId(9), ClusterId(9), "photos-2\n".into(), String::new()));
    assert_eq!(aside, path.join("before-recovery-0"));
    assert_eq!(names(&aside), ["cluster", "join", "members", "tenure.journal", "tenure.redb"]);
    assert_eq!(owner(&aside), (NodeId(1), ClusterId(7), "photos\n".into(), "old\n".into()));
}

#[test]
fn the_process_after_a_crash_finds_the_old_files_or_the_new_ones() {
    // A crash can come between any of these steps: the files are exchanged one after another, with two renames each.
    for steps in 0..=10 {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path();
        survivor(path);
        let made = tempfile::tempdir().unwrap();
        survivor(made.path());
        Recovery::read(made.path(), 1).unwrap().finish(NEW, "photos-2", 1).unwrap();
        let (exchange, new) = (path.join("recovery"), path.join("recovery/new"));
        fs::create_dir_all(&new).unwrap();
        let files = ["tenure.redb", "tenure.journal", "cluster", "members", "join"];
        files.iter().for_each(|name| fs::rename(made.path().join(name), new.join(name)).unwrap());
        for step in 0..steps {
            let name = files[step / 2];
            if step % 2 == 0 {
                fs::rename(path.join(name), exchange.join(name)).unwrap();
            } else {
                fs::rename(new.join(name), path.join(name)).unwrap();
            }
        }
        complete_recovery(path).unwrap();
        assert_eq!(owner(path), (NodeId(9), ClusterId(9), "photos-2\n".into(), String::new()), "after {steps} steps");
        assert_eq!(owner(&path.join("before-recovery-0")).0, NodeId(1));
        assert_ne!(fs::read_to_string(path.join("join")).unwrap(), "old\n", "the old members are not looked for");
        assert_eq!(complete(&LockedDirectory::claim(path).unwrap()).unwrap(), None, "it is done once");
    }
}

#[test]
fn what_a_crash_left_half_made_counts_for_nothing() {
    let folder = tempfile::tempdir().unwrap();
    survivor(folder.path());
    fs::create_dir_all(folder.path().join("recovery.new/new")).unwrap();
    fs::write(folder.path().join("recovery.new/new/tenure.redb"), "half").unwrap();
    assert_eq!(owner(folder.path()).0, NodeId(1));
    assert!(!folder.path().join("recovery.new").exists(), "it takes no room either");
    Recovery::read(folder.path(), 1).unwrap().finish(NEW, "photos", 1).unwrap();
    assert_eq!(owner(folder.path()).0, NodeId(9));
}

#[test]
fn a_recovery_that_fails_leaves_only_the_old_files() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path();
    survivor(path);
    let before = names(path);
    let recovery = Recovery::read(path, 1).unwrap();
    // The new files cannot get this name.
    fs::create_dir_all(path.join("recovery/taken")).unwrap();
    recovery.finish(NEW, "photos", 1).unwrap_err();
    fs::remove_dir_all(path.join("recovery")).unwrap();
    drop(recovery);
    assert_eq!(names(path), before);
    assert_eq!(owner(path).0, NodeId(1));
}

#[test]
fn directories_without_anything_to_recover_are_refused_and_stay_as_they_are() {
    let folder = tempfile::tempdir().unwrap();
    let missing = folder.path().join("missing");
    assert_matches!(Recovery::read(&missing, 1), Err(RecoveryError::NoData(_)));
    assert!(!missing.exists(), "a folder is not created by a look at it");
    drop(DiskStore::open(folder.path(), 1, NodeId(1)).unwrap());
    let found = Recovery::read(folder.path(), 1);
    assert_matches!(found, Err(RecoveryError::Unrecoverable { why: Unrecoverable::Empty, .. }));
    fs::write(folder.path().join("tenure.redb"), "rot").unwrap();
    let found = Recovery::read(folder.path(), 1).unwrap_err().to_string();
    assert!(found.starts_with(&format!("{} is corrupt", folder.path().join("tenure.redb").display())), "{found}");
    assert_eq!(names(folder.path()), ["tenure.journal", "tenure.lock", "tenure.redb"]);
}

#[test]
fn a_damaged_journal_is_read_up_to_the_damage() {
    let folder = killed(7);
    let path = folder.path();
    let before = files(path, "");
    assert_matches!(DiskStore::open(path, 1, NodeId(5)), Err(StoreError::Corrupt { .. }));
    let recovery = Recovery::read(path, 1).unwrap();
    assert_eq!((recovery.remembered.node, recovery.remembered.last.index), (NodeId(1), Index(6)));
    assert_eq!(recovery.damaged, Some(path.join("tenure.redb")));
    assert!(recovery.written.is_some());

    let aside = recovery.finish(NEW, "photos", 1).unwrap();
    drop(recovery);
    assert_eq!(files(&aside, "")[1], before[1]);
    assert_eq!(owner(path).0, NodeId(9));
    assert_eq!(Recovery::read(path, 1).unwrap().damaged, None);
}

#[test]
fn a_journal_of_which_nothing_can_be_read_leaves_the_database() {
    let folder = killed(IN_DATABASE + 1);
    let journal = folder.path().join("tenure.journal");
    let last = || Recovery::read(folder.path(), 1).unwrap().remembered.last.index;
    assert_eq!(last(), Index(IN_DATABASE));
    fs::write(&journal, "cut").unwrap();
    assert_eq!(last(), Index(IN_DATABASE));
    fs::remove_file(&journal).unwrap();
    assert_eq!(last(), Index(IN_DATABASE));
}

#[test]
fn logs_that_were_set_aside_are_read_where_the_own_one_is_empty_missing_or_damaged() {
    let folder = killed(7);
    let path = folder.path();
    let given_up = open_or_replace(path, 1, true, || NodeId(8)).unwrap().2.unwrap();
    assert_eq!(given_up.node, Some(NodeId(1)));
    let before = files(path, ".damaged-0");
    let found = || {
        let recovery = Recovery::read(path, 1).unwrap();
        assert_eq!(recovery.damaged.as_ref(), Some(&given_up.aside));
        (recovery.remembered.node, recovery.remembered.last.index)
    };
    assert_eq!(found(), (NodeId(1), Index(6)), "its own log was never in a cluster");
    fs::write(path.join("tenure.redb"), "rot").unwrap();
    assert_eq!(found(), (NodeId(1), Index(6)), "its own log is damaged");
    fs::remove_file(path.join("tenure.redb")).unwrap();
    assert_eq!(found(), (NodeId(1), Index(6)), "its own log is missing");

    // Among several logs, the one with the newest entry is used. One that cannot be read is skipped.
    let further = killed(9);
    for name in ["tenure.redb", "tenure.journal"] {
        fs::copy(further.path().join(name), path.join(format!("{name}.damaged-4"))).unwrap();
    }
    fs::write(path.join("tenure.redb.damaged-11"), "rot").unwrap();
    let recovery = Recovery::read(path, 1).unwrap();
    assert_eq!(recovery.damaged, Some(path.join("tenure.redb.damaged-4")));
    assert_eq!(recovery.remembered.last.index, Index(8));

    recovery.finish(NEW, "photos", 1).unwrap();
    drop(recovery);
    assert!(files(path, ".damaged-0") == before, "nothing of them is changed");
    let recovery = Recovery::read(path, 1).unwrap();
    assert_eq!((recovery.remembered.node, recovery.damaged), (NodeId(9), None), "a whole log is read as it is");
}

#[test]
fn a_damaged_log_of_a_later_format_is_refused() {
    let folder = killed(7);
    let path = folder.path();
    drop(open_or_replace(path, 1, true, || NodeId(8)).unwrap());
    let db = redb::Database::open(path.join("tenure.redb.damaged-0")).unwrap();
    tables::transaction(&db, path, |rows| rows.put(tables::FORMAT_ROW, &(tables::NEWEST_FORMAT + 1))).unwrap();
    drop(db);
    let found = Recovery::read(path, 1);
    assert_matches!(found, Err(RecoveryError::Store(StoreError::Format { .. })));
}

/// Creates a data directory of node 1 of three as it is after a kill: ten entries, the last ones in the journal. The
/// record of the entry `damaged` there is damaged.
fn killed(damaged: u64) -> tempfile::TempDir {
    let (source, folder) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    survivor(source.path());
    let mut store = DiskStore::open(source.path(), 1, NodeId(5)).unwrap();
    let journal = || fs::read(source.path().join("tenure.journal")).unwrap();
    let mut damage = 0;
    for index in 2..=10 {
        let before = journal();
        let id = LogId { index: Index(index), ..GENESIS };
        let append = vec![Entry { id, time: ClusterTime(index), payload: Payload::Noop }];
        store.commit(&[StoreChange::Batch(Persist { seq: index, append, ..Persist::default() })]).unwrap();
        if index == damaged {
            damage = before.iter().zip(journal()).position(|(before, after)| *before != after).unwrap();
        }
        if index == IN_DATABASE {
            store.load().unwrap();
        }
    }
    for name in ["tenure.redb", "cluster"] {
        fs::copy(source.path().join(name), folder.path().join(name)).unwrap();
    }
    let mut rotten = journal();
    rotten[damage] ^= 1;
    fs::write(folder.path().join("tenure.journal"), rotten).unwrap();
    folder
}

/// Returns the redb file and the journal in a directory whose names have this end.
fn files(path: &Path, end: &str) -> [Vec<u8>; 2] {
    ["tenure.redb", "tenure.journal"].map(|name| fs::read(path.join(format!("{name}{end}"))).unwrap())
}

/// The last entry that [`killed`] has moved from the journal to the redb file.
const IN_DATABASE: u64 = 4;
