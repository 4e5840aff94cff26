//! Tests of the output of tasks, with real processes.

use std::fs::File;
use std::path::Path;

use crate::command_line::{ask, err, out};
use crate::support::{Running, TestCluster, command, shell, tenure};

/// Starts a command whose stdout goes to a file.
fn start(nodes: &[String], args: &[&str], file: &Path) -> Running {
    let folder = file.parent().expect("it lies in a folder");
    let mut command = command(&[&["--node", &nodes.join(",")], args].concat(), folder);
    Running(command.stdout(File::create(file).expect("a file")).spawn().expect("the binary is there"))
}

fn text(file: &Path) -> String {
    std::fs::read_to_string(file).unwrap_or_default()
}

#[test]
#[ignore = "slow"]
fn a_task_is_followed_from_another_node_also_after_its_worker_died() {
    let mut cluster = TestCluster::start();
    let script = r#"echo "begins $TENURE_ATTEMPT"; echo "50% halfway" > "$TENURE_PROGRESS"
        case $TENURE_ATTEMPT in *'#1') exec sleep 600;; esac; echo ends >&2"#;
    let task = cluster.submit_script(script);
    let worker = cluster.worker_of(&task);
    let mut others = cluster.processes.https();
    others.remove(worker);
    let file = cluster.processes.folder().join("followed");
    let mut follower = start(&others, &["task", "logs", "--follow", &task], &file);
    let first = format!("begins {task}#1\n");
    cluster.until("the output arrives while the task runs", || text(&file) == first);
    cluster.until("the progress is shown", || out(&ask(&cluster, &["task", "ls"])).contains("50% halfway"));
    cluster.processes.kill(worker);
    let all = format!("{first}begins {task}#2\nends\n");
    cluster.until("the second attempt follows", || text(&file) == all);
    assert_eq!(follower.code(), Some(0));
    let lost = ask(&cluster, &["task", "logs", &task, "--attempt", "1"]);
    assert!(err(&lost).contains(cluster.processes.label(worker)), "it names the dead node: {}", err(&lost));
    cluster.processes.restart(worker).expect("it starts again");
    let earlier = || ask(&cluster, &["task", "logs", &task, "--attempt", "1"]).stdout;
    cluster.until("the restarted node has the output", || earlier() == first.as_bytes());
}

#[test]
#[ignore = "slow"]
fn a_command_may_write_more_than_a_result_holds() {
    let cluster = TestCluster::of_any_size();
    let task = cluster.submit(shell("seq 2000000"));
    let wait = ask(&cluster, &["task", "wait", &task]);
    assert!(wait.status.success(), "{}", err(&wait));
    let expected: String = (1..=2_000_000).map(|number| format!("{number}\n")).collect();
    assert!(wait.stdout == expected.as_bytes(), "{} of {} bytes", wait.stdout.len(), expected.len());
    let logs = ask(&cluster, &["task", "logs", &task]);
    assert!(logs.stdout == expected.as_bytes(), "{} of {} bytes", logs.stdout.len(), expected.len());
    for args in [&["task", "get", task.as_str()][..], &["task", "wait", task.as_str(), "-o", "json"][..]] {
        let said = err(&ask(&cluster, args));
        assert!(said.contains("bytes of stdout are missing") && said.contains("prints the whole output"), "{said}");
    }
}

#[test]
#[ignore = "slow"]
fn the_last_lines_are_read_at_any_node_and_followed() {
    let cluster = TestCluster::start();
    let (nodes, file) = (cluster.processes.https(), cluster.processes.folder().join("followed"));
    let script = format!("seq 100000; until [ -s '{}' ]; do sleep 0.05; done; printf end", file.display());
    let task = cluster.submit_script(&script);
    let tail = |node: &str, lines: &str| {
        tenure(&["--node", node, "task", "logs", &task, "-n", lines], cluster.processes.folder())
    };
    cluster.until("all lines are there", || tail(&nodes[0], "1").stdout == b"100000\n");
    for (node, lines) in nodes.iter().cycle().zip([2, 50_000, 100_000, 0, 200_000]) {
        let expected: String = ((100_001_i32 - lines).max(1)..=100_000).map(|number| format!("{number}\n")).collect();
        let printed = tail(node, &lines.to_string());
        assert!(printed.status.success() && printed.stdout == expected.as_bytes(), "{lines}: {}", err(&printed));
    }
    assert_eq!(start(&nodes, &["task", "logs", &task, "-f", "--tail", "1"], &file).code(), Some(0));
    assert_eq!(text(&file), "100000\nend");
    assert_eq!(out(&tail(&nodes[0], "1")), "end");
}

#[test]
fn a_log_is_found_by_its_job_or_its_schedule() {
    let cluster = TestCluster::of_any_size();
    let (nodes, folder) = (cluster.processes.https().join(","), cluster.processes.folder());
    let run = |line: &str| ask(&cluster, &Vec::from_iter(line.split(' ')));
    // `expr 0` fails.
    for (job, lines, expected, note) in [("bad", "5\n0\n7\n", "0", "first failed"), ("good", "5\n6\n", "6", "last")] {
        std::fs::write(folder.join(job), lines).unwrap();
        let mut map = command(&["--node", &nodes, "map", "--job", job, "--retries", "0", "--", "expr", "{}"], folder);
        map.stdin(File::open(folder.join(job)).unwrap()).output().unwrap();
        let logs = run(&format!("task logs --job {job}"));
        assert!(out(&logs) == expected && err(&logs).contains(note), "{logs:?}");
    }
    assert_eq!(out(&run("task logs --job bad --number 3")), "7");
    assert_eq!(run("task logs --job bad --number 4").status.code(), Some(5));

    assert!(run("schedule add daily --every 24h -- echo ran").status.success());
    assert!(err(&run("task logs --schedule daily")).contains("has not run yet"));
    assert!(run("schedule run daily").status.success());
    assert_eq!(out(&run("task logs -f --schedule daily")), "ran");
}

#[test]
#[ignore = "slow"]
fn the_output_of_a_program_outside_of_the_nodes_is_there_too() {
    let cluster = TestCluster::start();
    let file = cluster.processes.folder().join("worker");
    let program = ["worker", "exec", "count", "--", "sh", "-c", "echo counts >&2; wc -c"];
    let _worker = start(&cluster.processes.https()[..1], &program, &file);
    let done = ask(&cluster, &["submit", "count", "12345", "--queue", "--wait"]);
    assert_eq!(out(&done).trim(), "5", "{}", err(&done));
    let tasks = ask(&cluster, &["-o", "name", "task", "ls", "--kind", "count"]);
    cluster.until("the log has both streams", || {
        let logs = out(&ask(&cluster, &["task", "logs", &out(&tasks)]));
        logs.contains("counts") && logs.contains('5')
    });
}
