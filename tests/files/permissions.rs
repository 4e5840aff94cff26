//! Tests of directories that a node or a command may not use. They also prove that the tests of files meet permission
//! errors when they run as root. Further tests check who may use a file that a node or the command line has
//! written.

use std::fs::{self, DirBuilder, Permissions};
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _, PermissionsExt as _, chown};
use std::path::Path;

use rustix::fs::{XattrFlags, getxattr, setxattr};
use tenure_api::types::{NewTask, TaskState};

use super::sending::{Laptop, one_node};
use crate::command_line::{ask, err};
use crate::support::{TestCluster, command, do_permissions_apply, shell};

#[test]
#[ignore = "slow"]
fn a_node_that_may_not_write_an_output_names_the_cause_and_stores_later_ones() {
    if !do_permissions_apply() {
        return;
    }
    let mut cluster = TestCluster::with(|settings| settings.nodes = 1);
    let print = |cluster: &TestCluster| {
        cluster.ended(&cluster.submit(NewTask { retries: Some(0), ..shell("head -c 1000000 /dev/zero") }))
    };
    assert_eq!(print(&cluster).state, TaskState::Done);
    // A restarted node has no capabilities either.
    cluster.processes.restart(0).expect("it starts again");
    cluster.ready();

    let outputs = cluster.processes.data_directory(0).join("outputs");
    fs::set_permissions(&outputs, Permissions::from_mode(0o500)).expect("it has an output");
    let refused = print(&cluster);
    fs::set_permissions(&outputs, Permissions::from_mode(0o700)).expect("it is ours");
    let message = refused.message.unwrap_or_default();
    assert!(refused.state == TaskState::Failed && message.contains(EACCES), "{:?}: {message}", refused.state);
    assert_eq!(print(&cluster).state, TaskState::Done);
}

#[test]
#[ignore = "slow"]
fn a_backup_into_a_directory_without_write_permission_names_the_cause() {
    if !do_permissions_apply() {
        return;
    }
    let cluster = TestCluster::with(|settings| settings.nodes = 1);
    let directory = cluster.processes.folder().join("read-only");
    DirBuilder::new().mode(0o500).create(&directory).expect("the cluster has a directory");
    let refused = ask(&cluster, &["backup", "save", &directory.join("backup").display().to_string()]);
    assert!(!refused.status.success() && err(&refused).contains(EACCES), "{}", err(&refused));
}

#[test]
#[ignore = "slow"]
fn a_replaced_file_keeps_its_acl_and_gets_no_other() {
    let names = ["shared", "plain"];
    let (cluster, laptop) = (one_node(), Laptop::with(&names.map(|name| (name, ""))));
    laptop.write("lines", "1\n");
    // A file system without ACLs leaves only the modes to compare.
    for (name, kind, bits) in [("shared", ACL, 6), (".", "system.posix_acl_default", 7)] {
        let _ = setxattr(laptop.path(name), kind, &acl_with(bits), XattrFlags::empty());
    }
    let access = || names.map(|name| access_of(&laptop.path(name)));
    let before = access();
    let words = "map --input lines --return shared --return plain -- sh -c";
    laptop.ok(&cluster, words, &["umask 0; echo new | tee shared plain"]);
    assert_eq!(names.map(|name| laptop.read(name)), ["new\n"; 2]);
    assert_eq!(access(), before);
}

#[test]
#[ignore = "slow"]
fn a_replaced_file_does_not_pass_its_permissions_to_another_group() {
    let (cluster, laptop) = (one_node(), Laptop::with(&[("file", "old"), ("lines", "1\n")]));
    // Only root can give a file to a foreign group. The command line runs without that capability.
    if !do_permissions_apply() || chown(laptop.path("file"), None, Some(27_005)).is_err() {
        return;
    }
    let ran = laptop.run(&cluster, "map --input lines --return file -- sh -c", &["echo new | tee file"]);
    assert!(ran.status.success() && err(&ran).contains("cannot keep the group"), "{}", err(&ran));
    assert_eq!(access_of(&laptop.path("file")).0, 0o600);
}

/// Returns an ACL that gives these permissions to the owner and to one other user, and none to the owning group.
fn acl_with(bits: u32) -> Vec<u8> {
    // The version of the format comes first. Each entry then has a tag, its permissions and an id.
    let entries = [(1, bits, u32::MAX), (2, bits, 27_002), (4, 0, u32::MAX), (16, bits, u32::MAX), (32, 0, u32::MAX)];
    let words = entries.into_iter().flat_map(|(tag, bits, id): (u32, u32, u32)| [tag | (bits << 16), id]);
    std::iter::once(2).chain(words).flat_map(u32::to_le_bytes).collect()
}

/// Returns the mode, the group and the ACL of a file.
fn access_of(path: &Path) -> (u32, u32, Vec<u8>) {
    let (found, mut acl) = (fs::metadata(path).unwrap(), [0_u8; 256]);
    let len = getxattr(path, ACL, &mut acl[..]).unwrap_or(0);
    (found.mode() & 0o777, found.gid(), acl[..len].to_vec())
}

const ACL: &str = "system.posix_acl_access";

const EACCES: &str = "Permission denied";

#[test]
#[ignore = "slow"]
fn only_the_user_of_a_node_can_use_its_files_and_its_backups() {
    let mut cluster = TestCluster::with(|settings| settings.nodes = 1);
    cluster.ended(&cluster.submit(NewTask { retries: Some(0), ..shell("head -c 1000000 /dev/zero; exit 1") }));
    let data = cluster.processes.data_directory(0);
    let entries = || fs::read_dir(&data).expect("it is there").map(|entry| entry.expect("it is there").path());
    let is_shared = |path: &Path| fs::metadata(path).is_ok_and(|found| found.mode() & 0o077 != 0);
    let shared = || Vec::from_iter(entries().filter(|path| is_shared(path)));
    cluster.until("the history is written", || data.join("history").exists());
    assert!(shared().is_empty(), "{:?}", shared());

    // An earlier release has left the permissions to the umask. The operator's own file is not the node's to change.
    cluster.stop(0);
    for name in ["notes", "tenure.journal.damaged-0"] {
        fs::write(data.join(name), "").expect("there is room");
    }
    entries().for_each(|path| fs::set_permissions(path, Permissions::from_mode(0o755)).expect("it is ours"));
    cluster.processes.restart(0).expect("it starts again");
    cluster.ready();
    assert_eq!(shared(), [data.join("notes")]);

    let backup = cluster.processes.folder().join("backup");
    let redirected = fs::File::create(&backup).expect("there is room");
    redirected.set_permissions(Permissions::from_mode(0o644)).expect("it is ours");
    let mut save = command(&["backup", "save", "-"], cluster.processes.folder());
    let saved = save.env("TENURE_NODES", cluster.processes.https().join(",")).stdout(redirected).output();
    assert!(saved.expect("the binary is there").status.success() && !is_shared(&backup));
}
