//! Tests that no GPU has two holders, and that retries leave a broken one.

use nix::sys::signal::{Signal, kill};
use nix::unistd::{Pid, getuid};
use serde_json::json;
use tenure_api::types::{ProblemCode, TaskState, Workers};

use super::{node, run, submit, worker, worker_below};
use crate::support::{BINARY, Ledger, TestCluster, skipped, write_script};

#[test]
#[ignore = "slow"]
fn a_cancelled_command_keeps_its_gpu_until_it_has_stopped() {
    let cluster = node(&["--gpu-ids=4,5"]);
    let holders = cluster.ledger("holders");
    let script = format!("trap '' TERM; {}", hold(&holders));
    let start = || submit(&cluster, &["--gpus=1"], &script);
    let cancelled = start();
    cluster.until("one GPU is held", || holders.lines().len() == 1);
    let others = [start(), start()];
    cluster.until("both GPUs are held", || holders.lines().len() >= 2);
    run(&cluster, &["task", "cancel", &cancelled]);
    cluster.until("the third command runs", || holders.lines().len() >= 3);
    assert_eq!(holders.lines(), ["4", "5", "4"]);
    holders.open();
    assert_eq!(others.map(|task| cluster.ended(&task).state), [TaskState::Done, TaskState::Done]);
}

#[test]
#[ignore = "slow"]
fn a_program_keeps_its_gpu_when_the_node_of_its_worker_is_killed() {
    let mut cluster = TestCluster::start();
    let holders = cluster.ledger("holders");
    let _worker = worker(&cluster, &["--gpu-ids=4,5", "--slots=3", "--ttl=40s"], &hold(&holders));
    let start = |cluster: &TestCluster| run(cluster, &["submit", "job", "--queue", "--gpus=1"]);
    let cancelled = start(&cluster);
    cluster.until("one GPU is held", || holders.lines().len() == 1);
    let moved = start(&cluster);
    cluster.until("both GPUs are held", || holders.lines().len() == 2);
    // The second GPU stays in use, which the next node could not guess.
    run(&cluster, &["task", "cancel", &cancelled]);

    let first = node_of_worker(&cluster).expect("the worker is listed");
    cluster.processes.kill(first);
    cluster.until("the worker has moved", || node_of_worker(&cluster).is_some_and(|index| index != first));
    let tasks = [moved, start(&cluster), start(&cluster)];
    cluster.until("the free GPU is held again", || holders.lines().len() >= 3);
    assert_eq!(holders.lines(), ["4", "5", "4"]);
    holders.open();
    for ended in tasks.map(|task| cluster.ended(&task)) {
        assert_eq!((ended.state, ended.attempts), (TaskState::Done, 1));
    }
    assert_eq!(holders.lines().len(), 4, "{:?}", holders.lines());
}

#[test]
#[ignore = "slow"]
fn retries_leave_a_broken_gpu_and_a_broken_worker_at_the_same_node() {
    let workers: [&[[&str; 2]]; 2] =
        [&[["--name=sick", "--gpu-ids=4,5"]], &[["--name=sick", "--gpu-ids=4"], ["--name=well", "--gpu-ids=5"]]];
    for workers in workers {
        let cluster = node(&[]);
        let tries = cluster.ledger("tries");
        let script = format!("{}; [ $CUDA_VISIBLE_DEVICES = 5 ] || exit 1; {}", tries.append("x"), tries.until_open());
        let _running =
            Vec::from_iter(workers.iter().map(|&[name, ids]| worker(&cluster, &[name, ids, "--slots=2"], &script)));
        cluster.until("the workers are listed", || {
            let listed = run(&cluster, &["worker", "ls"]);
            workers.iter().all(|[name, _]| listed.contains(name.trim_start_matches("--name=")))
        });
        let tasks = [(); 5].map(|()| run(&cluster, &["submit", "job", "--queue", "--gpus=1", "--retries=1"]));
        cluster.until("all tasks have had an attempt", || tries.lines().len() >= 5);
        tries.open();
        assert!(tasks.iter().all(|task| cluster.ended(task).state == TaskState::Done));
        cluster.until("a problem names the place", || {
            cluster.problems(&ProblemCode::FailingWorker).concat().contains("fail on GPU 4 of sick")
        });
    }
}

#[test]
#[ignore = "slow"]
fn an_orphan_in_another_session_ends_before_its_gpu_passes_on() {
    let cluster = node(&["--gpu-ids=4"]);
    let holders = cluster.ledger("holders");
    for (count, ending) in (1..).zip(["kill -9 $$", "exit 0", "sleep 600"]) {
        let end = cluster.ledger(&format!("end-{count}"));
        let script = format!("{}{}; {ending}", orphan(&holders), end.until_open());
        let task = submit(&cluster, &["--gpus=1", "--retries=0"], &script);
        cluster.until("the orphan holds the GPU", || holders.lines().len() >= count);
        if ending == "sleep 600" {
            run(&cluster, &["task", "cancel", &task]);
        }
        end.open();
    }
    submit(&cluster, &["--gpus=1"], &hold(&holders));
    cluster.until("the last command runs", || holders.lines().len() >= 4);
    assert_eq!(holders.lines(), ["4"; 4]);
    holders.open();
}

#[test]
#[ignore = "slow"]
fn the_marks_of_a_nested_worker_are_followed_but_an_ordinary_limit_is_not() {
    let cluster = node(&["--gpu-ids=4"]);
    let (spared, holders) = (cluster.ledger("spared"), cluster.ledger("holders"));
    let limited = |limit: u64, lines| format!("bash <<'ALL' &\nulimit -Sx {limit}\n{lines}sleep 600\nALL\n");
    submit(&cluster, &[], &format!("{}{}", limited(1024, launch(&spared)), spared.until_open()));
    let mark = (1 << 62) + u64::from(std::process::id());
    let script = format!("{}{}wait", limited(1024, String::new()), limited(mark, orphan(&holders)));
    let cancelled = submit(&cluster, &["--gpus=1"], &script);
    cluster.until("both daemons run", || spared.lines().len() == 1 && holders.lines().len() == 1);
    submit(&cluster, &["--gpus=1"], &hold(&holders));
    run(&cluster, &["task", "cancel", &cancelled]);
    cluster.until("the next command runs", || holders.lines().len() >= 2);
    assert_eq!(holders.lines(), ["4", "4"]);
    holders.open();
    spared.open();
    cluster.until("the other daemon ends by itself", || spared.lines().len() == 2);
}

#[test]
#[ignore = "slow"]
fn a_task_keeps_its_gpu_for_the_programs_that_it_keeps_in_the_background() {
    let cluster = node(&["--gpu-ids=4"]);
    let holders = cluster.ledger("holders");
    let order = json!({ "command": ["sh", "-c", orphan(&holders)], "keep_background": true }).to_string();
    let [cancelled, next] = [(); 2].map(|()| run(&cluster, &["submit", "exec", "--gpus=1", &order]));
    cluster.until("the orphan holds the GPU", || holders.lines().len() == 1);
    cluster.until("the task says so", || run(&cluster, &["task", "logs", &cancelled]).contains("keeps its resources"));
    run(&cluster, &["task", "cancel", &cancelled]);
    cluster.until("the next orphan runs", || holders.lines().len() >= 2);
    assert_eq!(holders.lines(), ["4", "4"]);
    holders.open();
    assert_eq!(cluster.ended(&next).state, TaskState::Done);
}

#[test]
#[ignore = "slow"]
fn a_task_keeps_its_gpu_for_a_process_that_its_worker_may_not_kill() {
    if !getuid().is_root() {
        return skipped("only root can start processes of other users");
    }
    let cluster = node(&[]);
    let holders = cluster.ledger("holders");
    let mut worker = worker_below(&POWERLESS, &cluster, &["--gpu-ids=4", "--slots=2"], &stranger(&holders));
    let tasks = [(); 2].map(|()| run(&cluster, &["submit", "job", "--queue", "--gpus=1"]));
    for (index, task) in tasks.iter().enumerate() {
        let pid = survivor(&cluster, task, &holders, index);
        assert!(run(&cluster, &["explain", task]).contains("has been running"));
        kill(pid, Signal::SIGKILL).expect("it still runs");
        assert_eq!(cluster.ended(task).state, TaskState::Done);
    }

    let last = survivor(&cluster, &run(&cluster, &["submit", "job", "--gpus=1"]), &holders, 2);
    cluster.until("repeated signals end the worker", || {
        kill(Pid::from_raw(worker.0.id().cast_signed()), Signal::SIGTERM).expect("it is not collected");
        worker.0.try_wait().expect("it is our child").is_some()
    });
    kill(last, Signal::SIGKILL).expect("it still runs");
}

#[test]
#[ignore = "slow"]
fn a_node_keeps_the_gpu_of_a_cancelled_command_for_such_a_process() {
    if !getuid().is_root() {
        return skipped("only root can start processes of other users");
    }
    let tools = tempfile::tempdir().expect("a temporary folder");
    let program = write_script(tools.path(), &format!("exec {} {BINARY} \"$@\"", POWERLESS.join(" ")));
    let cluster = TestCluster::with(|settings| {
        (settings.nodes, settings.slots, settings.program) = (1, 2, program);
        settings.flags.push("--gpu-ids=4".to_owned());
    });
    let holders = cluster.ledger("holders");
    let cancelled = submit(&cluster, &["--gpus=1"], &format!("{}; wait", stranger(&holders)));
    cluster.until("the process runs", || holders.lines().len() == 1);
    let next = submit(&cluster, &["--gpus=1"], &holders.append("next"));
    run(&cluster, &["task", "cancel", &cancelled]);
    kill(survivor(&cluster, &cancelled, &holders, 0), Signal::SIGKILL).expect("it still runs");
    assert_eq!(cluster.ended(&next).state, TaskState::Done);
}

#[test]
#[ignore = "slow"]
fn a_killed_node_ends_other_sessions_only_of_commands_with_resources() {
    let mut cluster = node(&["--gpu-ids=4"]);
    let (spared, holders) = (cluster.ledger("spared"), cluster.ledger("holders"));
    submit(&cluster, &[], &format!("{}wait", launch(&spared)));
    cluster.until("the child without resources runs", || spared.lines().len() == 1);
    submit(&cluster, &["--gpus=1"], &format!("{}wait", launch(&holders)));
    cluster.until("the GPU is held", || holders.lines().len() == 1);

    cluster.processes.kill(0);
    cluster.until_gone("the holder is killed", &holders.lines()[0]);
    spared.open();
    cluster.until("the other ends by itself", || spared.lines().len() == 2);
}

#[test]
#[ignore = "slow"]
fn a_killed_worker_leaves_no_holder_in_another_session() {
    let cluster = node(&[]);
    let holders = cluster.ledger("holders");
    let mut killed = worker(&cluster, &["--gpu-ids=4"], &format!("{}wait", launch(&holders)));
    run(&cluster, &["submit", "job", "--queue", "--gpus=1"]);
    cluster.until("the GPU is held", || holders.lines().len() == 1);
    killed.0.kill().expect("the worker runs");
    cluster.until_gone("the holder is killed", &holders.lines()[0]);
}

/// Returns lines that start a child in its own session, without the variables and pipes of the command. The child records
/// its id, waits until the ledger is opened, and records its end.
fn launch(ledger: &Ledger) -> String {
    let [id, end] = ["$$", "end"].map(|line| ledger.append(line));
    format!("setsid env -i sh >/dev/null 2>&1 <<'END' &\n{id}; {}; {end}\nEND\n", ledger.until_open())
}

/// Returns a script that leaves a process of another user, and records its id.
fn stranger(holders: &Ledger) -> String {
    let start = "setpriv --reuid=65534 sleep 200 >/dev/null 2>&1 &";
    format!("{start} until grep -q sleep /proc/$!/comm; do sleep 0.01; done; {}", holders.append("$!"))
}

/// Waits until a task names the recorded process with this index, and returns it. No later holder may have started.
fn survivor(cluster: &TestCluster, task: &str, holders: &Ledger, index: usize) -> Pid {
    cluster.until("the process runs", || holders.lines().len() > index);
    let pid = holders.lines().remove(index);
    let note = format!("process {pid} has not ended");
    cluster.until("the task names it", || run(cluster, &["task", "logs", task]).contains(&note));
    assert_eq!(holders.lines().len(), index + 1);
    Pid::from_raw(pid.parse().expect("a number"))
}

/// Returns lines that run [`hold`] in a session of its own, without a parent and without the pipes of the command.
fn orphan(holders: &Ledger) -> String {
    format!("setsid --fork sh >/dev/null 2>&1 <<'END'\n{}\nEND\n", hold(holders))
}

/// Returns a script that records its GPU, and locks it until the ledger is opened. A second holder records a conflict.
fn hold(holders: &Ledger) -> String {
    let lock = format!("exec 9>'{}'.$CUDA_VISIBLE_DEVICES; flock -n 9", holders.path().display());
    let [conflict, record] = ["conflict", "$CUDA_VISIBLE_DEVICES"].map(|line| holders.append(line));
    format!("{lock} || {conflict}; {record}; {}", holders.until_open())
}

fn node_of_worker(cluster: &TestCluster) -> Option<usize> {
    let listed = cluster.wait(cluster.http().get::<Workers>("/v1/workers")).ok()?.workers.pop()?;
    ["n1", "n2", "n3"].iter().position(|name| *name == listed.label)
}

/// Runs a command that may not kill the processes of other users.
const POWERLESS: [&str; 3] = ["setpriv", "--bounding-set=-kill", "--inh-caps=-kill"];
