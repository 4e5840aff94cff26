//! Tests of nodes that start after a failed fsync, while the page cache has data that the disk lacks.

use std::fs;
use std::time::Duration;

use tenure_actors::store::NoteFile;

use super::thin_disk::ThinDisk;
use crate::support::{TestCluster, lan, put, tenure};

#[test]
#[ignore = "slow"]
fn a_sole_voter_continues_by_itself_and_survives_a_reboot() {
    let Some(disk) = ThinDisk::mount() else { return };
    let mut cluster = start(&disk, 1);
    fail(&disk, &cluster);
    cluster.until("the node starts again", || log(&cluster, 0).matches("started as").count() > 1);
    cluster.ready();
    write_and_reboot(&disk, &mut cluster);
}

#[test]
#[ignore = "slow"]
fn three_voters_that_restart_survive_a_reboot() {
    let Some(disk) = ThinDisk::mount() else { return };
    let mut cluster = start(&disk, 3);
    fail(&disk, &cluster);
    restart(&mut cluster);
    write_and_reboot(&disk, &mut cluster);
}

#[test]
#[ignore = "slow"]
fn a_recovered_folder_survives_a_reboot() {
    let Some(disk) = ThinDisk::mount() else { return };
    let mut cluster = start(&disk, 1);
    fail(&disk, &cluster);
    cluster.processes.kill_all();
    let folder = cluster.processes.folder();
    let output = tenure(&["node", "recover", "--yes", &format!("--data={}/n1", folder.display())], folder);
    assert!(output.status.success(), "{output:?}");
    restart(&mut cluster);
    write_and_reboot(&disk, &mut cluster);
}

#[test]
#[ignore = "slow"]
fn a_node_loses_nothing_if_the_unwritten_pages_have_left_the_cache() {
    let Some(disk) = ThinDisk::mount() else { return };
    let mut cluster = start(&disk, 1);
    fail(&disk, &cluster);
    cluster.processes.kill_all();
    disk.evict("n1/tenure.redb");
    cluster.processes.restart(0).unwrap();
    // The kernel decides if the file can be read before the next mount.
    cluster.until("the node runs or refuses", || cluster.is_ready(0) || log(&cluster, 0).contains("mount it again"));
    if cluster.is_ready(0) {
        write_and_reboot(&disk, &mut cluster);
    } else {
        reboot(&disk, &mut cluster);
    }
}

#[test]
#[ignore = "slow"]
fn a_lost_write_of_the_journal_is_found_although_no_process_saw_an_error() {
    let Some(disk) = ThinDisk::mount() else { return };
    let mut cluster = start(&disk, 1);
    cluster.put("lost", "only-in-the-cache").unwrap();
    cluster.processes.kill_all();
    disk.lose("only-in-the-cache");
    restart(&mut cluster);
    assert!(log(&cluster, 0).contains("tenure.journal was written again"));
    write_and_reboot(&disk, &mut cluster);
    assert_eq!(cluster.get("lost").as_deref(), Some("only-in-the-cache"));
}

#[test]
#[ignore = "slow"]
fn a_small_file_has_its_old_text_until_the_new_one_is_on_the_disk() {
    let Some(disk) = ThinDisk::mount() else { return };
    let path = disk.folder_for(1).join("n1/members");
    let write = |text: &str| NoteFile { path: path.clone(), text: text.into() }.write();
    // The file system may have set aside blocks for small files, and those keep their space in the pool.
    let new = "new\n".repeat(100_000);
    write("old").unwrap();
    disk.fill_pool();
    write(&new).unwrap_err();
    assert_eq!(fs::read_to_string(&path).unwrap(), "old");
    disk.free_pool();
    write(&new).unwrap();
    disk.reboot();
    assert!(fs::read_to_string(&path).unwrap() == new);
}

fn start(disk: &ThinDisk, nodes: usize) -> TestCluster {
    let cluster = TestCluster::with(|settings| {
        lan(settings);
        (settings.nodes, settings.folder) = (nodes, Some(disk.folder_for(nodes)));
    });
    write(&cluster, "before");
    cluster
}

/// Fills the pool until an fsync has failed on a majority of the nodes.
fn fail(disk: &ThinDisk, cluster: &TestCluster) {
    disk.fill_pool();
    let (nodes, value) = (cluster.processes.len(), "x".repeat(900_000));
    cluster.until("the disk fails", || {
        drop(cluster.wait(cluster.http().timeout(Duration::from_millis(500)).send(put("large", &value))));
        (0..nodes).filter(|&index| log(cluster, index).contains("must stop")).count() > nodes / 2
    });
    disk.free_pool();
}

fn write_and_reboot(disk: &ThinDisk, cluster: &mut TestCluster) {
    write(cluster, "after");
    reboot(disk, cluster);
    assert!(cluster.get("after").is_some());
}

fn reboot(disk: &ThinDisk, cluster: &mut TestCluster) {
    cluster.processes.kill_all();
    disk.reboot();
    restart(cluster);
    assert!(cluster.get("before").is_some());
    for log in (0..cluster.processes.len()).map(|index| log(cluster, index)) {
        assert!(!log.contains("is corrupt"), "{log}");
    }
}

fn restart(cluster: &mut TestCluster) {
    cluster.processes.kill_all();
    (0..cluster.processes.len()).for_each(|index| cluster.processes.restart(index).unwrap());
    cluster.ready();
}

fn write(cluster: &TestCluster, key: &str) {
    cluster.until("a write is acknowledged", || cluster.put(key, "1").is_ok());
}

fn log(cluster: &TestCluster, index: usize) -> String {
    fs::read_to_string(cluster.processes.log(index)).unwrap()
}
