//! Tests of the space that copies take.

use std::fs;

use api::types::{NewTask, ProblemCode, TaskState};

use crate::faults::disk::with_small_disk;
use crate::support::{TestCluster, shell};

#[test]
fn copies_take_at_most_a_quarter_of_a_disk_and_a_refused_one_fails_no_task() {
    let Some((_tools, wrapper)) = with_small_disk("n2", 48) else { return };
    let mut cluster = TestCluster::with(|settings| settings.program = wrapper);
    cluster.processes.kill(2);
    cluster.until("the others go on", || cluster.put("key", "x").is_ok());
    for _ in 0..3 {
        let needs = [("name".to_owned(), "n1".to_owned())].into();
        let task = cluster.submit(NewTask { needs, queue: true, ..shell("head -c 5000000 /dev/zero") });
        assert_eq!(cluster.ended(&task).state, TaskState::Done);
    }
    let (pid, folder) = (cluster.processes.pid(1).expect("it runs"), cluster.processes.folder().join("n2"));
    let copies = || fs::read_dir(format!("/proc/{pid}/root{}/copies", folder.display())).map_or(0, Iterator::count);
    cluster
        .until("the third output has no copy", || copies() == 2 && !cluster.problems(&ProblemCode::OneCopy).is_empty());
}
