//! Tests of a store in a shared directory.

use std::fs;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, chown};
use std::time::SystemTime;

use rustix::io::Errno;
use sha2::{Digest as _, Sha256};
use tempfile::TempDir;
use tenure_protocol::NodeId;

use super::downloads::PART_MAX;
use super::*;

pub(super) const OWN: ClusterId = ClusterId(1);

/// An empty store, and a local file with the content `text`.
struct Setup {
    store: Store,
    root: PathBuf,
    local: PathBuf,
    file: FileRef,
    _directory: TempDir,
}

fn setup() -> Setup {
    let directory = tempfile::tempdir().unwrap();
    let (root, local) = (directory.path().join("store"), directory.path().join("local"));
    fs::create_dir(&root).and_then(|()| fs::write(&local, "text")).unwrap();
    let file = file_of(b"text");
    Setup { store: Store::new(root.to_str().unwrap(), None).unwrap(), root, local, file, _directory: directory }
}

pub(super) fn file_of(content: &[u8]) -> FileRef {
    let id = FileId::parse("t7-1.stdout").unwrap();
    FileRef { id, bytes: content.len() as u64, sha256: Sha256::digest(content).into() }
}

/// Returns a content in which a part at a wrong offset differs from the right one.
pub(super) fn pattern(length: u64) -> Vec<u8> {
    (0..length).map(|offset| (offset % 251) as u8).collect()
}

/// Reads a file from an offset to its end.
pub(super) async fn read_from(store: &Store, file: FileRef, offset: u64) -> Vec<u8> {
    let mut read = Vec::new();
    while offset + (read.len() as u64) < file.bytes {
        let part = store.read(OWN, file, offset + read.len() as u64).await.unwrap().unwrap();
        assert!((1..=PART_MAX).contains(&(part.len() as u64)));
        read.extend_from_slice(&part);
    }
    read
}

#[tokio::test]
async fn readers_at_different_offsets_get_their_own_parts() {
    let Setup { store, local, _directory, .. } = setup();
    let content = pattern(3 * PART_MAX + 5);
    let file = file_of(&content);
    fs::write(&local, &content).unwrap();
    store.put(OWN, file, local).await.unwrap();
    // This reader leaves its download open.
    store.read(OWN, file, 0).await.unwrap();
    assert_eq!(store.read(OWN, FileRef { sha256: [0; 32], ..file }, PART_MAX).await, Ok(None));
    for offset in [7, 0, PART_MAX, file.bytes - 1] {
        assert!(read_from(&store, file, offset).await == content[offset as usize..], "from {offset}");
    }
}

#[tokio::test]
async fn a_file_gets_the_group_of_the_root_even_if_its_directory_lacks_the_setgid_bit() {
    let Setup { store, root, local, file, _directory } = setup();
    let directory = root.join(OWN.to_string());
    fs::create_dir(&directory).unwrap();
    // Only root can choose any group. For other users, the test runs with their own.
    let _ = chown(&root, None, Some(61_000));
    fs::set_permissions(&root, fs::Permissions::from_mode(0o2770)).unwrap();
    store.put(OWN, file, local).await.unwrap();
    assert_eq!(directory.join(name_of(file)).metadata().unwrap().gid(), root.metadata().unwrap().gid());
}

#[tokio::test]
async fn only_the_users_who_may_write_to_the_root_can_read_a_file() {
    for (of_root, expected) in [(0o755, [0o700, 0o600]), (0o775, [0o770, 0o660]), (0o1777, [0o777, 0o666])] {
        let Setup { store, root, local, file, _directory } = setup();
        let directory = root.join(OWN.to_string());
        fs::create_dir(&directory).unwrap();
        fs::set_permissions(&directory, fs::Permissions::from_mode(of_root & 0o777)).unwrap();
        fs::set_permissions(&root, fs::Permissions::from_mode(of_root)).unwrap();
        store.put(OWN, file, local).await.unwrap();
        let modes = [&directory, &directory.join(name_of(file))].map(|path| path.metadata().unwrap().mode() & 0o777);
        assert_eq!(modes, expected, "{of_root:o}");
    }
}

#[test]
fn a_sync_is_repeated_only_if_the_file_system_lacks_the_call() {
    let errors = [Errno::NOTSUP, Errno::NOTTY, Errno::IO, Errno::NOSPC];
    assert_eq!(errors.map(|errno| shared_directory::is_unsupported(&errno.into())), [true, true, false, false]);
}

#[tokio::test]
async fn a_cluster_and_its_successor_find_a_file_by_its_hash() {
    let Setup { store, root, local, file, _directory } = setup();
    fs::set_permissions(&root, fs::Permissions::from_mode(0o770)).unwrap();
    store.put(OWN, file, local).await.unwrap();
    for cluster in [ClusterId(2), OWN] {
        assert_eq!(store.has_own_copy(cluster, file).await, Ok(cluster == OWN));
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
    let Setup { store, root, local, file, _directory } = setup();
    for content in ["test", "tex"] {
        fs::write(&local, content).unwrap();
        assert!(store.put(OWN, file, local.clone()).await.is_err());
    }
    assert!(store.put(OWN, file, root.join("missing")).await.is_err());
    assert_eq!((store.fault(), fs::read_dir(root.join(OWN.to_string())).unwrap().count()), (None, 0));
}

#[tokio::test]
async fn a_missing_root_is_a_fault_until_a_probe_finds_it() {
    let Setup { store, root, local, file, _directory } = setup();
    fs::remove_dir(&root).unwrap();
    store.probe(OWN, NodeId(1)).await;
    assert_eq!(store.read(OWN, file, 0).await, Err(StoreFault::Away));
    fs::create_dir(&root).expect("the node has not created it");
    assert_eq!(store.put(OWN, file, local.clone()).await, Err(StoreFault::Away));
    store.probe(OWN, NodeId(1)).await;
    assert_eq!(store.put(OWN, file, local).await, Ok(()));
}

#[tokio::test]
async fn a_listing_removes_only_leftovers() {
    let Setup { store, root, local, file, _directory } = setup();
    assert_eq!(store.list_page(OWN, 1, true).await, Ok(None));
    store.probe(OWN, NodeId(1)).await;
    let paths =
        [".draft-old", "probe-2", ".draft-new", "t7-1.stdout.bak"].map(|name| root.join(format!("{OWN}/{name}")));
    let files = paths.each_ref().map(|path| fs::File::create(path).unwrap());
    files[0].set_modified(SystemTime::UNIX_EPOCH).unwrap();
    assert_eq!(store.list_page(OWN, 2, true).await, Ok(Some(Vec::new())));
    assert_eq!(paths.map(|path| path.exists()), [false, false, true, true]);
    store.put(OWN, file, local).await.unwrap();
    let objects = store.list_page(OWN, 3, true).await.unwrap().expect("the store has an object");
    assert_eq!((objects.len(), store.list_page(OWN, 3, false).await), (1, Ok(None)));
    assert_eq!(store.has(OWN, file).await, Ok(true));
    store.delete(OWN, &objects).await.unwrap();
    assert_eq!(store.has(OWN, file).await, Ok(false));
}

#[test]
fn an_unusable_place_is_refused() {
    let bucket = if cfg!(feature = "s3") { "needs keys" } else { "the feature `s3`" };
    for (place, why) in [("s3://photos", bucket), ("gs://photos", "`gs`"), ("$HOME/store", "variable"), ("", "empty")] {
        assert!(Store::new(place, None).is_err_and(|error| error.message.contains(why)), "{place}");
    }
}

#[cfg(not(feature = "s3"))]
#[test]
fn a_build_without_buckets_names_the_command_that_installs_one_with_them() {
    let error = Store::new("s3://photos", None).err().unwrap();
    assert!(format!("{error:?}").contains("`cargo install --locked --path node --features s3`"), "{error:?}");
}
