//! Tests of `ProcessCluster`. The program is `tenure node`, which reads the same environment variables as an application.

use std::io::{BufRead as _, BufReader};
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use nix::sys::signal::{Signal, kill};
use nix::unistd::{Pid, getuid};
use tenure::testing::{Chaos, Fault, ProcessBuilder, ProcessCluster};
use tenure_api::client::Cluster;

use crate::support::{BINARY, NOBODY, Running, TIMEOUT, Turn, comes_true, put, runtime, skipped, write_script};

fn nodes() -> ProcessBuilder {
    ProcessCluster::builder(BINARY).args(["node"])
}

/// Returns true if a write through exactly this node succeeds in time.
async fn can_write(cluster: &ProcessCluster, node: usize, timeout: Duration) -> bool {
    Cluster::new([cluster.http_address(node).to_string()]).timeout(timeout).patient().send(put("k", "v")).await.is_ok()
}

#[test]
#[ignore = "slow"]
fn a_partition_cuts_the_master_off_until_it_heals_also_through_a_restart() {
    let _turn = Turn::take();
    runtime().block_on(async {
        let mut cluster = nodes().start().await.unwrap();
        let master = cluster.master().await;
        let others = [(master + 1) % 3, (master + 2) % 3];
        cluster.partition([&[master], &others]);
        assert!(!can_write(&cluster, master, Duration::from_secs(1)).await);
        assert!(can_write(&cluster, others[0], TIMEOUT).await);
        cluster.restart(master).await.unwrap();
        assert!(!can_write(&cluster, master, Duration::from_secs(1)).await);
        cluster.heal();
        assert!(can_write(&cluster, master, TIMEOUT).await);
    });
}

#[test]
fn data_outlasts_a_wipe_an_added_node_and_a_deployment() {
    let (_turn, home) = (Turn::take(), tempfile::tempdir().unwrap());
    let next_release = write_script(home.path(), &format!("echo the next release; exec '{BINARY}' \"$@\""));
    runtime().block_on(async {
        let mut cluster = nodes().start().await.unwrap();
        let client = cluster.client().timeout(TIMEOUT);
        client.kv().put("greeting", "hello").await.unwrap();
        cluster.wipe(0).unwrap();
        assert!(!cluster.data_dir(0).exists());
        cluster.restart(0).await.unwrap();
        cluster.restart_with(1, &next_release).await.unwrap();
        assert_eq!(cluster.add_node().await.unwrap(), 3);
        cluster.kill(1);
        cluster.pause(2);
        cluster.recover().await.unwrap();
        assert!(can_write(&cluster, 3, TIMEOUT).await);
        assert_eq!(client.kv().get("greeting").await.unwrap().unwrap().value, "hello");
        assert_eq!(std::fs::read_to_string(cluster.log_file(1)).unwrap().matches("the next release").count(), 2);
    });
}

#[test]
fn a_program_that_fails_or_runs_no_node_is_named() {
    let start = |script: &str, timeout| {
        let builder = ProcessCluster::builder("sh").args(["-c", script]).timeout(timeout);
        format!("{:?}", runtime().block_on(builder.start()).unwrap_err())
    };
    let failed = start("echo no database; exit 3", TIMEOUT);
    assert!(failed.contains("exit status: 3") && failed.contains("no database"), "{failed}");
    assert!(
        failed.contains("configure_from_env")
            && start("sleep 600", Duration::from_secs(1)).contains("configure_from_env")
    );
}

#[test]
#[ignore = "slow"]
fn a_process_that_exits_by_itself_fails_the_schedule() {
    let _turn = Turn::take();
    runtime().block_on(async {
        let mut cluster = nodes().nodes(1).start().await.unwrap();
        let pid = Pid::from_raw(cluster.pid(0).unwrap().cast_signed());
        let crash = async |number| {
            if number == 0 {
                kill(pid, Signal::SIGKILL).unwrap();
            }
            tokio::time::sleep(Duration::from_millis(10)).await;
        };
        let error = cluster.run(Chaos::lasting(TIMEOUT).faults([Fault::Pause]), crash).await.unwrap_err();
        assert!(error.to_string().contains("n1") && error.to_string().contains("SIGKILL"), "{error}");
    });
}

/// The test of a user. Its nodes have a child each, and one of them is frozen at the end.
#[test]
#[ignore = "other tests run it in a process of its own"]
fn a_test_of_a_user() {
    let (Ok(end), Ok(program)) = (std::env::var("TENURE_TEST_END"), std::env::var("TENURE_TEST_PROGRAM")) else {
        return;
    };
    runtime().block_on(async {
        let script = format!("sleep 600 & echo child $!; exec '{program}' node");
        let mut cluster = ProcessCluster::builder("sh").args(["-c", &script]).start().await.unwrap();
        let chaos = Chaos::lasting(Duration::from_millis(1)).faults([Fault::Partition]);
        let short = Duration::from_millis(100)..=Duration::from_millis(100);
        cluster.run(chaos.fault_duration(short), async |_| tokio::time::sleep(TICK).await).await.unwrap();
        cluster.pause(2);
        let child_of = |node| {
            let log = std::fs::read_to_string(cluster.log_file(node)).unwrap();
            log.lines().find_map(|line| line.strip_prefix("child ")).unwrap().to_owned()
        };
        let pids = (0..3).map(|node| format!("{} {}", cluster.pid(node).unwrap(), child_of(node)));
        println!("\npids {}", Vec::from_iter(pids).join(" "));
        assert_ne!(end, "panic", "the application is wrong");
        tokio::time::sleep(if end == "hang" { TIMEOUT } else { TICK }).await;
    });
}

/// Starts [`a_test_of_a_user`], and returns it with the ids of all its processes.
fn start_users_test(test: &Path, program: &Path, end: &str, change: impl FnOnce(&mut Command)) -> (Running, Vec<i32>) {
    let mut command = Command::new(test);
    command.args(["--exact", "chaos::processes::a_test_of_a_user", "--ignored", "--nocapture"]);
    command.env("TENURE_TEST_END", end).env("TENURE_TEST_PROGRAM", program).env("TENURE_SEED", "42");
    change(command.stdout(Stdio::piped()).stderr(Stdio::piped()));
    let mut test = Running(command.spawn().unwrap());
    let mut lines = BufReader::new(test.0.stdout.as_mut().unwrap()).lines().map_while(Result::ok);
    let Some(pids) = lines.find_map(|line| Some(line.strip_prefix("pids ")?.to_owned())) else {
        panic!("the cluster has not started: {}", std::io::read_to_string(test.0.stderr.take().unwrap()).unwrap());
    };
    (test, pids.split(' ').map(|pid| pid.parse().unwrap()).collect())
}

fn assert_all_end(pids: &[i32]) {
    let has_ended = |pid: &i32| {
        let stat = std::fs::read_to_string(format!("/proc/{pid}/stat")).unwrap_or_default();
        stat.rsplit_once(") ").is_none_or(|(_, rest)| rest.starts_with('Z'))
    };
    assert!(comes_true(|| pids.iter().all(has_ended)), "one of {pids:?} outlives its test");
}

#[test]
#[ignore = "slow"]
fn a_failed_test_shows_its_faults_its_seed_and_its_logs_and_leaves_no_process() {
    let _turn = Turn::take();
    let (mut test, pids) = start_users_test(&std::env::current_exe().unwrap(), Path::new(BINARY), "panic", |_| {});
    assert_ne!(test.code(), Some(0));
    let report = std::io::read_to_string(test.0.stderr.take().unwrap()).unwrap();
    let round = Chaos::seeded(TICK, 42)
        .faults([Fault::Partition])
        .schedule(vec![0, 1, 2], tenure::Profile::LAN, false)
        .next()
        .unwrap();
    for part in [&format!("partition n{} | ", round.victims[0] + 1), "pause n3", "TENURE_SEED=42"] {
        assert!(report.contains(part), "{part} is not in: {report}");
    }
    let logs = report.lines().find_map(|line| line.strip_prefix("the logs of the nodes are in ")).map(PathBuf::from);
    assert!(logs.is_some_and(|logs| logs.join("n1.log").is_file() && logs.join("n1").is_dir()), "{report}");
    assert_all_end(&pids);
}

#[test]
#[ignore = "slow"]
fn no_process_outlives_a_test_that_is_killed() {
    let _turn = Turn::take();
    let (test, pids) = start_users_test(&std::env::current_exe().unwrap(), Path::new(BINARY), "hang", |_| {});
    test.signal(Signal::SIGKILL);
    assert_all_end(&pids);
}

#[test]
#[ignore = "slow"]
fn a_test_needs_no_root() {
    if !getuid().is_root() {
        return skipped("all other tests show this, because they do not run as root");
    }
    let (_turn, home) = (Turn::take(), tempfile::tempdir().unwrap());
    std::os::unix::fs::chown(home.path(), Some(NOBODY), Some(NOBODY)).unwrap();
    // The other user may not be able to enter the directory of the build. `cp` keeps the files from being open for
    // writing in this process, whose other threads start programs.
    let (test, program) = (home.path().join("test"), home.path().join("tenure"));
    for (original, copy) in [(&*std::env::current_exe().unwrap(), &test), (Path::new(BINARY), &program)] {
        let is_linked = std::fs::hard_link(original, copy).is_ok();
        assert!(is_linked || Command::new("cp").arg(original).arg(copy).status().unwrap().success());
    }
    let (mut test, pids) = start_users_test(&test, &program, "pass", |command| {
        command.uid(NOBODY).gid(NOBODY).current_dir(home.path()).env("TMPDIR", home.path()).env("HOME", home.path());
    });
    assert_eq!(test.code(), Some(0));
    assert_all_end(&pids);
}

const TICK: Duration = Duration::from_millis(10);
