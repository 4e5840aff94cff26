//! Tests with damaged disks and full disks, and real processes.

use std::collections::BTreeSet;
use std::fs;
use std::path::PathBuf;
use std::process::Command;

use nix::fcntl::posix_fallocate;
use nix::sys::statvfs::statvfs;
use tempfile::TempDir;
use tenure_api::types::{NewTask, Part, ProblemCode, TaskState};

use crate::command_line::{ask, err};
use crate::support::{BINARY, TestCluster, Turn, shell, skipped, tenure, write_script};

#[test]
#[ignore = "slow"]
fn a_node_whose_log_rots_comes_back_as_another_one_and_no_write_is_lost() {
    let mut cluster = TestCluster::start();
    let (master, _) = cluster.master_after(0);
    let index = (master + 1) % 3;
    let before = cluster.answer(index).node;
    for number in 0..20 {
        let key = format!("before-{number}");
        cluster.until("the write is acknowledged", || cluster.put(&key, ROTTING).is_ok());
    }
    cluster.stop(index);
    let folder = cluster.processes.folder().join(cluster.processes.label(index));
    rot(&folder.join("tenure.redb"));
    cluster.processes.restart(index).expect("it starts again");

    let log = cluster.processes.log(index);
    cluster.until("the node says what it does", || {
        let log = fs::read_to_string(&log).unwrap_or_default();
        log.contains("tenure.redb is corrupt: entry ") && log.contains(" has retired and never votes again; ")
    });
    cluster.until("it runs as another node", || {
        cluster.status(index).is_some_and(|status| status.node != before && !status.node.is_empty())
    });
    assert!(folder.join("tenure.redb.damaged-0").exists(), "the damaged file is kept");
    cluster.until("writes go on", || cluster.put("after", "x").is_ok());
    for number in 0..20 {
        assert_eq!(cluster.get(&format!("before-{number}")).as_deref(), Some(ROTTING));
    }
}

#[test]
#[ignore = "slow"]
fn a_node_without_a_list_that_lost_its_log_founds_nothing_and_joins_the_others_again() {
    let mut cluster = TestCluster::start();
    let (master, _) = cluster.master_after(0);
    let index = (master + 1) % 3;
    let folder = cluster.processes.folder().join(cluster.processes.label(index));
    let id = |cluster: &TestCluster| cluster.status(index).map(|status| (status.cluster_id, status.node));
    for harm in ["gone", "rotten"] {
        cluster.until("it has noted where the others are", || folder.join("members").exists());
        cluster.until("it votes", || cluster.status(index).is_some_and(|status| status.part == Part::Voter));
        for number in 0..20 {
            cluster.until("the write is acknowledged", || cluster.put(&format!("{harm}-{number}"), ROTTING).is_ok());
        }
        let before = id(&cluster).expect("it runs");
        cluster.stop(index);
        if harm == "gone" {
            for file in ["tenure.redb", "tenure.journal"] {
                fs::remove_file(folder.join(file)).expect("it is there");
            }
        } else {
            rot(&folder.join("tenure.redb"));
        }
        cluster.processes.restart_alone(index).expect("it starts again");
        cluster.until("it is ready", || cluster.is_ready(index));
        let after = id(&cluster).expect("it runs");
        assert_eq!(after.0, before.0, "it is in the cluster in which it was");
        assert_ne!(after.1, before.1, "what it had promised, nobody promises again");
        assert_eq!(cluster.get(&format!("{harm}-0")).as_deref(), Some(ROTTING));
    }
}

#[test]
fn a_lone_node_with_a_damaged_log_refuses_to_start_and_leaves_it_alone() {
    let _turn = Turn::take();
    let folder = tempfile::tempdir().expect("a temporary folder");
    let file = folder.path().join("tenure.redb");
    fs::write(&file, "not a log").expect("it can be written");
    let data = folder.path().display().to_string();
    let output = tenure(&["node", "--cluster", "test", "--data", &data, "--listen", "127.0.0.1:0"], folder.path());
    let words = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.code().is_some_and(|code| code != 0), "{words}");
    assert!(words.contains("tenure.redb is corrupt: "), "{words}");
    assert!(words.contains("this node knows no other voter that holds the data"), "{words}");
    assert_eq!(fs::read_to_string(&file).expect("it is there"), "not a log");
}

#[test]
#[ignore = "slow"]
fn a_node_whose_data_folder_is_removed_stops_and_says_what_to_do() {
    let mut cluster = TestCluster::start();
    let (master, epoch) = cluster.master_after(0);
    let folder = cluster.processes.folder().join(cluster.processes.label(master));
    let mut acknowledged = Vec::new();
    let mut ended = None;
    for number in 0.. {
        if number == 20 {
            fs::remove_dir_all(&folder).expect("it is there");
        }
        let key = format!("key-{number}");
        if cluster.put(&key, "x").is_ok() {
            acknowledged.push(key);
        }
        ended = ended.or_else(|| cluster.processes.ended(master));
        if ended.is_some() && acknowledged.len() > 40 {
            break;
        }
        assert!(number < 20_000, "the node goes on without its folder");
    }
    let (status, lines) = ended.expect("waited for it");
    assert_eq!(status, "exit status: 1", "{lines:#?}");
    let words = format!("the data directory {} was removed, moved or replaced while this node ran", folder.display());
    assert!(lines.join("\n").contains(&words), "{lines:#?}");
    cluster.master_after(epoch);
    for key in &acknowledged {
        assert_eq!(cluster.get(key).as_deref(), Some("x"));
    }
    cluster.processes.restart(master).expect("it starts again");
    cluster.until("it has joined as a new node", || cluster.is_ready(master));
}

/// Returns a program that gives the node with this name a disk of this size. `None` unless this process may mount one.
pub(crate) fn with_small_disk(name: &str, mib: u32) -> Option<(TempDir, PathBuf)> {
    if !Command::new("unshare").args(["-m", "true"]).status().is_ok_and(|status| status.success()) {
        assert!(
            !std::env::var("TENURE_NETNS").is_ok_and(|word| word == "require"),
            "mounting a file system needs root"
        );
        skipped("mounting a small file system needs root");
        return None;
    }
    let tools = tempfile::tempdir().expect("a temporary folder");
    // Each step replaces the process of the one before, so the node keeps its process id. It has no capabilities.
    let script = format!(
        "case \"$1 $5\" in \"node \"*/{name}) mkdir -p \"$5\" && exec unshare -m sh -c \
         'mount -t tmpfs -o size={mib}m,nr_inodes=4096 tenure \"$0\" && exec \"$@\"' \"$5\" \
         setpriv --bounding-set=-all --inh-caps=-all {BINARY} \"$@\";; esac\n\
         exec {BINARY} \"$@\""
    );
    let wrapper = write_script(tools.path(), &script);
    Some((tools, wrapper))
}

#[test]
#[ignore = "slow"]
fn the_only_voter_serves_reads_while_its_disk_is_full_and_goes_on_when_there_is_room() {
    let Some((_tools, wrapper)) = with_small_disk("n1", 16) else { return };
    let cluster = TestCluster::with(|settings| (settings.program, settings.nodes) = (wrapper, 1));
    let (pid, folder) = (cluster.processes.pid(0).expect("it runs"), cluster.processes.folder().join("n1"));
    let filler = format!("/proc/{pid}/root{}/filler", folder.display());
    fs::write(&filler, vec![0; 12 << 20]).expect("there is room");
    let value = "x".repeat(50_000);
    let written = (0..2000).take_while(|number| cluster.put(&format!("key-{number}"), &value).is_ok()).count();
    assert!((1..2000).contains(&written), "{written}");
    cluster.until("it says why", || {
        cluster.put("more", "x").is_err_and(|why| why.message.contains("disk of this node is full"))
    });
    let is_whole = || (0..written).all(|number| cluster.get(&format!("key-{number}")).as_ref() == Some(&value));
    assert!(is_whole());

    fs::remove_file(filler).expect("it is there");
    cluster.until("it writes again", || cluster.put("more", "x").is_ok());
    assert!(is_whole());
}

#[test]
#[ignore = "slow"]
fn a_node_whose_disk_is_full_ends_with_an_error_and_loses_nothing_acknowledged() {
    let Some((_tools, wrapper)) = with_small_disk("n2", 4) else { return };
    let mut cluster = TestCluster::with(|settings| settings.program = wrapper);
    let value = "x".repeat(50_000);
    let mut acknowledged = BTreeSet::new();
    let mut ended = None;
    for number in 0..2000 {
        let key = format!("key-{number}");
        if cluster.put(&key, &value).is_ok() {
            acknowledged.insert(key);
        }
        ended = cluster.processes.ended(1);
        if ended.is_some() {
            break;
        }
    }
    let (status, lines) = ended.expect("100 MB do not fit into 4 MiB");
    assert_eq!(status, "exit status: 1", "{lines:#?}");
    let lines = lines.join("\n");
    assert!(lines.contains("the node stopped because of an error: disk full: cannot write "), "{lines}");
    assert!(lines.contains("No space left on device"), "{lines}");
    cluster.until("the others go on", || cluster.put("after", "x").is_ok());
    assert!(acknowledged.len() > 10);
    for key in &acknowledged {
        assert_eq!(cluster.get(key).as_ref(), Some(&value));
    }
}

#[test]
#[ignore = "slow"]
fn the_files_of_tasks_give_way_to_the_log() {
    let Some((_tools, wrapper)) = with_small_disk("n1", 32) else { return };
    let cluster = TestCluster::with(|settings| (settings.program, settings.nodes) = (wrapper, 1));
    let (pid, folder) = (cluster.processes.pid(0).expect("it runs"), cluster.processes.folder().join("n1"));
    let data = PathBuf::from(format!("/proc/{pid}/root{}", folder.display()));
    let free = || statvfs(&data).map(|disk| disk.blocks_available() * disk.fragment_size()).expect("it is mounted");
    // One of the files is the index.
    let kept = || fs::read_dir(data.join("task-logs")).expect("a task has written").count().saturating_sub(1);
    let talk = || {
        let task = cluster.submit_script("yes | head -c 40000000 >&2");
        assert_eq!(cluster.ended(&task).state, TaskState::Done);
        assert!(kept() > 0 && free() > 4 << 20, "{} files, {} bytes are free", kept(), free());
    };
    let fill = |leaving: u64| {
        let filler = tempfile::tempfile_in(&data).expect("there is an inode");
        // The node may take or free space meanwhile.
        let take = || posix_fallocate(&filler, 0, free().saturating_sub(leaving).max(1).cast_signed());
        cluster.until("another program has taken the space", || take().is_ok());
        filler
    };

    let filler = fill(2 << 20);
    cluster.until("the node reports its disk", || !cluster.problems(&ProblemCode::Disk).is_empty());
    drop(filler);
    cluster.until("the report has ended", || cluster.problems(&ProblemCode::Disk).is_empty());

    let empty_files = tempfile::tempdir_in(&data).expect("there is an inode");
    for number in 20..statvfs(&data).expect("it is mounted").files_available() {
        fs::write(empty_files.path().join(number.to_string()), "").expect("20 inodes stay free");
    }
    let full = ["critical: the disk of n1 is 100 % full"];
    cluster.until("the node reports its inodes", || cluster.problems(&ProblemCode::Disk) == full);
    drop(empty_files);
    cluster.until("that report has ended", || cluster.problems(&ProblemCode::Disk).is_empty());

    let endless = cluster.submit(NewTask { retries: Some(0), ..shell("yes") });
    let message = cluster.ended(&endless).message.expect("it has failed");
    assert!(message.contains("cannot store stdout: the disk of the node is short of space"), "{message}");
    assert_eq!(fs::read_dir(data.join("outputs")).expect("it has tried").count(), 0);
    let filler = fill(12 << 20);
    cluster.until("it reports that outputs lack room", || !cluster.problems(&ProblemCode::Disk).is_empty());
    drop(filler);

    talk();
    let filler = fill(1 << 20);
    cluster.until("an idle node frees space", || free() > 6 << 20);
    drop(filler);

    talk();
    let filler = fill(0);
    cluster.put("large", &"x".repeat(900_000)).expect("the write takes the space of the output");
    drop(filler);

    let task =
        cluster.submit_script(r#"yes > "$TENURE_EFFECTS.new"; while [ -s "$TENURE_EFFECTS.new" ]; do sleep 0.1; done"#);
    let ended = cluster.ended(&task);
    assert!(ended.state == TaskState::Failed && format!("{ended:?}").contains("short of space"), "{ended:?}");

    cluster.submit_script(r#"yes > "$TENURE_PROGRESS"; touch "$TENURE_PROGRESS.full"; exec sleep 600"#);
    let folders = || fs::read_dir(data.join("effects")).expect("a command has run").flatten();
    cluster.until("the command has filled the disk", || folders().any(|own| own.path().join("progress.full").exists()));
    cluster.until("its progress has given way", || free() > 6 << 20);
    let log = fs::read_to_string(cluster.processes.log(0)).expect("it has a log");
    assert!(log.contains("short of space") && !log.contains("disk full"), "{log}");
}

#[test]
#[ignore = "slow"]
fn printed_outputs_give_way_to_new_ones_and_unread_ones_stay() {
    let Some((_tools, wrapper)) = with_small_disk("n1", 48) else { return };
    let cluster = TestCluster::with(|settings| (settings.program, settings.nodes) = (wrapper, 1));
    let (unread, sizes) = (cluster.submit_script("head -c 1000000 /dev/zero"), cluster.ledger("sizes"));
    assert_eq!(cluster.ended(&unread).state, TaskState::Done);
    fs::write(sizes.path(), "6000000\n".repeat(8)).expect("the folder is there");
    let input = format!("--input={}", sizes.path().display());
    let printed = ask(&cluster, &["map", "-j1", &input, "--", "head", "-c", "{}", "/dev/zero"]);
    assert_eq!((printed.status.code(), printed.stdout.len()), (Some(0), 48_000_000), "{}", err(&printed));
    assert_eq!(ask(&cluster, &["task", "wait", &unread]).stdout.len(), 1_000_000);
}

/// Flips a bit in every copy of the test value, because it is not known which one the log uses.
fn rot(path: &std::path::Path) {
    let mut image = fs::read(path).expect("the node wrote it");
    let offsets: Vec<_> =
        (0..image.len() - ROTTING.len()).filter(|&at| image[at..].starts_with(ROTTING.as_bytes())).collect();
    assert!(!offsets.is_empty(), "what was acknowledged is in the file");
    for at in offsets {
        image[at + 3] ^= 1;
    }
    fs::write(path, image).expect("the node has ended");
}

const ROTTING: &str = "what rots on the disk of one node is known to the others";
