//! Tests of a store in a shared directory. The load `bucket` tests one in a bucket.

use std::fs;
use std::path::Path;
use std::time::Duration;

use tenure_api::client::Request;
use tenure_api::diagnostic::Code;
use tenure_api::types::{ProblemCode, TaskEventKind, TaskState};

use super::sending::Laptop;
use crate::command_line::{ask, err, out};
use crate::support::TestCluster;

/// The length of an output that gets no copy at a voter, in bytes.
const LARGE: usize = 17 << 20;

fn with_store(store: &Path) -> TestCluster {
    TestCluster::with(|settings| settings.flags.push(format!("--store={}", store.display())))
}

/// Runs a command with so many bytes of output. Returns its task, and the place of its node.
fn produce(cluster: &TestCluster, bytes: usize) -> (String, usize) {
    let task = cluster.submit_script(&format!("head -c {bytes} /dev/zero"));
    let name = cluster.ended(&task).history.into_iter().rev().find_map(|event| event.label).expect("it has run");
    (task, (0..3).find(|index| cluster.processes.label(*index) == name).unwrap())
}

fn is_stored(store: &Path, task: &str) -> bool {
    let mut objects = fs::read_dir(store).unwrap().flat_map(|folder| fs::read_dir(folder.unwrap().path()).unwrap());
    objects.any(|object| object.unwrap().file_name().to_string_lossy().starts_with(&format!("{task}-")))
}

#[test]
fn a_large_output_outlives_its_node_and_goes_when_it_is_erased() {
    let store = tempfile::tempdir().unwrap();
    let mut cluster = with_store(store.path());
    let ((kept, holder), (erased, _)) = (produce(&cluster, LARGE), produce(&cluster, 1_000_000));
    assert!(is_stored(store.path(), &kept) && is_stored(store.path(), &erased));
    let told = ask(&cluster, &["task", "erase", &erased]);
    assert!(told.status.success() && !is_stored(store.path(), &erased), "{}", err(&told));

    cluster.processes.kill(holder);
    cluster.until("the output is whole", || ask(&cluster, &["task", "wait", &kept]).stdout.len() == LARGE);
}

#[test]
#[ignore = "slow"]
fn a_missing_store_is_a_problem_that_loses_no_output() {
    let mount = tempfile::tempdir().unwrap();
    let store = mount.path().join("tenure");
    let mut cluster = with_store(&store);
    cluster.until("the store is a problem", || !cluster.problems(&ProblemCode::Store).is_empty());
    cluster.until("the doctor names it", || out(&ask(&cluster, &["doctor"])).contains("the store of n"));
    let (data, place) = (format!("--data={}/data", mount.path().display()), format!("--store={}", store.display()));
    let planned = out(&ask(&cluster, &["doctor", "--listen=127.0.0.1:0", "--http=127.0.0.1:0", &data, &place]));
    assert!(planned.contains("check --store"), "{planned}");
    let (task, holder) = produce(&cluster, 1_000_000);
    cluster.processes.kill(holder);
    cluster.until("a voter has a copy", || ask(&cluster, &["task", "wait", &task]).stdout.len() == 1_000_000);

    fs::create_dir(&store).expect("no node has created it");
    cluster.processes.restart(holder).expect("it starts again");
    cluster.until("the store has the output", || is_stored(&store, &task));
    cluster.until("the problem has ended", || cluster.problems(&ProblemCode::Store).is_empty());
}

#[test]
#[ignore = "slow"]
fn an_output_is_missing_only_after_the_store_has_answered() {
    let (mount, laptop) = (tempfile::tempdir().unwrap(), Laptop::with(&[("lines", &format!("{LARGE}\n"))]));
    let [store, away] = ["tenure", "away"].map(|name| mount.path().join(name));
    fs::create_dir(&store).unwrap();
    let mut cluster = with_store(&store);
    laptop.ok(&cluster, "map --job j --detach --needs name=n3 --input lines -- sh -c", &["head -c $0 /dev/zero"]);
    let task = laptop.ok(&cluster, "job tasks j -o name", &[]);
    assert_eq!(cluster.ended(&task).state, TaskState::Done);
    cluster.until("the store has the output", || is_stored(&store, &task));
    cluster.processes.kill(2);
    fs::rename(&store, &away).unwrap();

    let client = cluster.client.clone().timeout(Duration::from_secs(1));
    let read = || cluster.wait(client.send(Request::get(format!("/v1/tasks/{task}/stdout?limit=1")))).map(|_| ());
    let is_counted_as = |words: &str| out(&ask(&cluster, &["job", "get", "j"])).contains(words);
    // Clients wait after a retryable error, and run the line again after `NotFound`.
    let names_store = || read().is_err_and(|why| why.is_retryable() && why.message.contains("store cannot be read"));
    cluster.until("a read names the store", names_store);
    cluster.until("the output is unavailable", || is_counted_as("1 unavailable"));

    fs::rename(&away, &store).unwrap();
    cluster.until("the output is back", || read().is_ok());

    // An empty store responds, and the only node with the file stays away.
    fs::rename(&store, &away).unwrap();
    fs::create_dir(&store).unwrap();
    cluster.until("a read finds nothing", || read().is_err_and(|why| why.code == Code::NotFound));
    cluster.until("the output is missing", || is_counted_as("1 missing"));
}

#[test]
#[ignore = "slow"]
fn a_command_waits_for_sent_files_in_the_store_and_fails_only_if_they_are_lost() {
    let (mount, laptop) = (tempfile::tempdir().unwrap(), Laptop::with(&[("kept", "one"), ("lost", "two")]));
    let [store, away] = ["tenure", "away"].map(|name| mount.path().join(name));
    fs::create_dir(&store).unwrap();
    let mut cluster = TestCluster::with(|settings| {
        settings.nodes = 1;
        settings.flags.push(format!("--store={}", store.display()));
    });
    let uploads = || {
        let objects = fs::read_dir(&store).unwrap().flat_map(|folder| fs::read_dir(folder.unwrap().path()).unwrap());
        let paths = objects.map(|object| object.unwrap().path());
        Vec::from_iter(paths.filter(|path| path.to_string_lossy().contains(".upload.")))
    };
    laptop.ok(&cluster, "kind pause exec", &[]);
    let lost = laptop.ok(&cluster, "submit exec -o name --retries 0 --send lost -- cat lost", &[]);
    cluster.until("the store has the first upload", || uploads().len() == 1);
    let lost_object = uploads().remove(0);
    let kept = laptop.ok(&cluster, "submit exec -o name --retries 0 --send kept -- cat kept", &[]);
    cluster.until("the store has both uploads", || uploads().len() == 2);

    cluster.processes.kill(0);
    for name in ["copies", "spare-outputs"] {
        let entries = fs::read_dir(cluster.processes.data_directory(0).join(name)).into_iter().flatten();
        let paths = entries.map(|entry| entry.unwrap().path());
        paths.filter(|path| path.is_file()).for_each(|path| fs::remove_file(path).unwrap());
    }
    fs::remove_file(lost_object).unwrap();
    fs::rename(&store, &away).unwrap();
    cluster.processes.restart(0).expect("it starts again");
    cluster.ready();
    laptop.ok(&cluster, "kind resume exec", &[]);
    // A node hands an attempt back once after any failure to prepare it, so only the second time proves something.
    cluster.until("the task is handed back twice", || cluster.count(&kept, TaskEventKind::Released) >= 2);

    fs::rename(&away, &store).unwrap();
    assert_eq!(laptop.ok(&cluster, "task wait", &[&kept]), "one");
    assert_eq!(cluster.ended(&lost).state, TaskState::Failed);
    let told = out(&ask(&cluster, &["task", "get", &lost, "-o", "json"]));
    assert!(told.contains("all their copies are lost"), "{told}");
}

#[test]
#[ignore = "slow"]
fn files_that_are_sent_after_a_restore_do_not_need_the_old_directory() {
    let store = tempfile::tempdir().unwrap();
    let laptop = Laptop::with(&[("cached", "one"), ("uncached", "two"), ("copied", "three")]);
    let mut cluster = TestCluster::with(|settings| {
        settings.nodes = 1;
        settings.flags.push(format!("--store={}", store.path().display()));
    });
    let entries = |path: &Path| Vec::from_iter(fs::read_dir(path).unwrap().map(|entry| entry.unwrap().path()));
    let uploads = |directory: &Path| {
        Vec::from_iter(entries(directory).into_iter().filter(|path| path.to_string_lossy().contains(".upload.")))
    };
    let run_schedule = |cluster: &TestCluster, name: &str| {
        laptop.ok(cluster, "task wait", &[&laptop.ok(cluster, "schedule run", &[name])])
    };
    for name in ["cached", "uncached", "copied"] {
        laptop.ok(&cluster, "schedule add --retries 0", &[name, "--cron=0 2 1 1 *", "--send", name, "--", "cat", name]);
    }
    let old = entries(store.path()).remove(0);
    assert_eq!(uploads(&old).len(), 3);
    laptop.ok(&cluster, "backup save backup", &[]);
    cluster.processes.wipe(0).expect("its data is there");
    let data = format!("--data={}", cluster.processes.data_directory(0).display());
    laptop.ok(&cluster, "backup restore backup", &[&data]);
    cluster.processes.restart(0).expect("it starts");
    cluster.ready();
    assert_eq!(run_schedule(&cluster, "cached"), "one");

    laptop.ok(&cluster, "run --send cached --send uncached -- true", &[]);
    let new = entries(store.path()).into_iter().find(|directory| *directory != old).expect("it has a directory");
    assert_eq!(uploads(&new).len(), 2);

    // The manual says to copy all other files before the old directory is deleted.
    for upload in uploads(&old) {
        fs::copy(&upload, new.join(upload.file_name().unwrap())).unwrap();
    }
    fs::remove_dir_all(&old).unwrap();
    assert_eq!(["uncached", "copied"].map(|name| run_schedule(&cluster, name)), ["two", "three"]);
}
