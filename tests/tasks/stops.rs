//! Tests of attempts that must stop: what waits for them, and their last checkpoint.

use nix::sys::signal::Signal;
use tenure_api::types::{NewTask, TaskState};

use crate::command_line::{ask, out};
use crate::support::{Running, TestCluster, command, shell};

#[test]
#[ignore = "slow"]
fn the_next_task_of_a_key_and_a_follower_start_when_a_cancelled_command_has_ended() {
    let cluster = TestCluster::of_any_size();
    let busy = cluster.processes.folder().join("busy");
    let keyed = |script: &str| cluster.submit(NewTask { one_per: Some("k".into()), retries: Some(0), ..shell(script) });
    let is_free = format!("[ ! -e '{}' ]", busy.display());
    let first = keyed(&format!(
        "trap 'sleep 0.3; rm \"{0}\"; exit 1' TERM; touch '{0}'; while :; do sleep 0.1; done",
        busy.display()
    ));
    let second = keyed(&is_free);
    let after = vec![first.clone()];
    let follower = cluster.submit(NewTask { after, any_end: true, retries: Some(0), ..shell(&is_free) });
    cluster.until("the first command runs", || busy.exists());
    ask(&cluster, &["task", "cancel", &first]);
    assert_eq!([second, follower].map(|task| cluster.ended(&task).state), [TaskState::Done, TaskState::Done]);
}

#[test]
#[ignore = "slow"]
fn a_checkpoint_that_a_program_writes_when_it_is_stopped_reaches_the_next_attempt() {
    let cluster = TestCluster::of_any_size();
    let (folder, nodes) = (cluster.processes.folder(), cluster.processes.https().join(","));
    let script = r#"[ -s "$TENURE_CHECKPOINT" ] && exec cat "$TENURE_CHECKPOINT"
        trap 'printf "row 5" > "$TENURE_CHECKPOINT"; exit 1' TERM; touch begun; while :; do sleep 0.1; done"#;
    let start = || {
        let mut worker = command(&["worker", "exec", "import", "--", "sh", "-c", script], folder);
        Running(worker.current_dir(folder).env("TENURE_NODES", &nodes).spawn().expect("the binary is there"))
    };
    let mut first = start();
    let task = out(&ask(&cluster, &["submit", "import", "--queue"]));
    cluster.until("the program runs", || folder.join("begun").exists());
    // The second signal stops the program. Two that follow each other closely count as one.
    cluster.until("the worker has ended", || {
        first.signal(Signal::SIGTERM);
        first.0.try_wait().expect("it is a child").is_some()
    });
    let _second = start();
    assert_eq!(cluster.ended(&task).output.as_deref(), Some("row 5"));
}

#[test]
#[ignore = "slow"]
fn an_attached_command_ends_with_its_session_and_keeps_its_output_in_no_key() {
    let cluster = TestCluster::of_any_size();
    let (session, begun) = (cluster.open_session("waiter"), cluster.processes.folder().join("begun"));
    let script = format!("echo half; touch '{}'; sleep 600", begun.display());
    let task = cluster.submit(NewTask { attached_to: Some(session.clone()), ..shell(&script) });
    cluster.until("the command runs", || begun.exists());
    assert!(ask(&cluster, &["session", "end", &session]).status.success());
    assert_eq!(cluster.ended(&task).state, TaskState::Cancelled);
    cluster.until("the output is stored", || cluster.task(&task).output.is_some_and(|output| output.contains("half")));
    assert_eq!(cluster.get(&format!("tenure/output/{task}")), None);
}
