//! Tests of a store in a folder.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::time::SystemTime;

use protocol::NodeId;
use sha2::{Digest as _, Sha256};
use tempfile::TempDir;

use super::*;
use crate::fixtures::idle_client;

const OWN: ClusterId = ClusterId(1);

/// An empty store, and a local file with the content `text`.
struct Setup {
    store: Store,
    root: PathBuf,
    local: PathBuf,
    file: FileRef,
    _folder: TempDir,
}

fn setup() -> Setup {
    let folder = tempfile::tempdir().unwrap();
    let (root, local) = (folder.path().join("store"), folder.path().join("local"));
    fs::create_dir(&root).and_then(|()| fs::write(&local, "text")).unwrap();
    let file = FileRef { id: FileId::parse("t7-1.stdout").unwrap(), bytes: 4, sha256: Sha256::digest("text").into() };
    Setup { store: Store::new(root.to_str().unwrap(), None).unwrap(), root, local, file, _folder: folder }
}

#[tokio::test]
async fn a_cluster_and_its_successor_find_a_file_by_its_hash() {
    let Setup { store, root, local, file, _folder } = setup();
    fs::set_permissions(&root, fs::Permissions::from_mode(0o770)).unwrap();
    store.put(OWN, file, local).await.unwrap();
    for cluster in [ClusterId(2), OWN] {
        assert_eq!(store.keeps(cluster, file).await, Ok(cluster == OWN));
        assert_eq!(store.read(cluster, file, 1).await, Ok(Some(Bytes::from("ext"))));
        assert_eq!(store.read(cluster, file, 4).await, Ok(Some(Bytes::new())));
        assert_eq!(store.has(cluster, FileRef { sha256: [0; 32], ..file }).await, Ok(false));
    }
    let object = root.join(OWN.to_string()).join(name_of(file));
    assert_eq!(object.metadata().unwrap().permissions().mode() & 0o777, 0o660);
    fs::write(object, "te").unwrap();
    assert_eq!((store.has(OWN, file).await, store.read(OWN, file, 0).await), (Ok(false), Ok(None)));
}

#[tokio::test]
async fn a_damaged_file_is_not_stored_and_is_no_fault_of_the_store() {
    let Setup { store, root, local, file, _folder } = setup();
    for content in ["test", "tex"] {
        fs::write(&local, content).unwrap();
        assert!(store.put(OWN, file, local.clone()).await.is_err());
    }
    assert!(store.put(OWN, file, root.join("missing")).await.is_err());
    assert_eq!((store.fault(), fs::read_dir(root.join(OWN.to_string())).unwrap().count()), (None, 0));
}

#[tokio::test]
async fn a_missing_root_is_a_fault_until_a_probe_finds_it() {
    let Setup { store, root, local, file, _folder } = setup();
    fs::remove_dir(&root).unwrap();
    store.probe(OWN, NodeId(1)).await;
    assert_eq!(store.read(OWN, file, 0).await, Err(StoreFault::Away));
    fs::create_dir(&root).expect("the node has not created it");
    assert_eq!(store.put(OWN, file, local.clone()).await, Err(StoreFault::Away));
    store.probe(OWN, NodeId(1)).await;
    assert_eq!(store.put(OWN, file, local).await, Ok(()));
}

#[tokio::test]
async fn a_sweep_without_an_answer_removes_only_leftovers() {
    let Setup { store, root, local, file, _folder } = setup();
    assert_eq!(store.sweep(OWN, &idle_client()).await, Ok(()));
    store.probe(OWN, NodeId(1)).await;
    let paths =
        [".draft-old", "probe-2", ".draft-new", "t7-1.stdout.bak"].map(|name| root.join(format!("{OWN}/{name}")));
    let files = paths.each_ref().map(|path| fs::File::create(path).unwrap());
    files[0].set_modified(SystemTime::UNIX_EPOCH).unwrap();
    assert_eq!(store.sweep(OWN, &idle_client()).await, Ok(()));
    assert_eq!(paths.map(|path| path.exists()), [false, false, true, true]);
    store.put(OWN, file, local).await.unwrap();
    assert!(store.sweep(OWN, &idle_client()).await.is_err());
    assert_eq!(store.has(OWN, file).await, Ok(true));
}

#[test]
fn an_unusable_place_is_refused() {
    let bucket = if cfg!(feature = "s3") { "needs keys" } else { "the feature `s3`" };
    for (place, why) in [("s3://photos", bucket), ("gs://photos", "`gs`"), ("$HOME/store", "variable"), ("", "empty")] {
        assert!(Store::new(place, None).is_err_and(|error| error.message.contains(why)), "{place}");
    }
}
