//! Tests of a store in a shared directory. The load `bucket` tests one in a bucket.

use std::fs;
use std::path::Path;

use api::types::ProblemCode;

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
