//! Tests of the verdicts of `ProcessCluster`: which exits, shutdowns and panics fail a test, and which are excused.
//!
//! The program is a shell script around `tenure node`.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::time::Duration;

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use tenure::testing::{Chaos, Fault, ProcessBuilder, ProcessCluster};
use tokio::time::sleep;

use crate::support::{BINARY, Turn, comes_true, runtime};

/// Returns a program that runs these commands, such as traps for signals, and then waits for its node.
fn script(commands: &str) -> ProcessBuilder {
    ProcessCluster::builder("sh").args(["-c", &format!("{commands}\n'{BINARY}' node & while :; do wait; done")])
}

fn once(fault: Fault) -> Chaos {
    Chaos::lasting(Duration::ZERO).faults([fault]).fault_duration(TICK..=TICK)
}

async fn idle(_: u64) {
    sleep(TICK).await;
}

/// Sends a signal to the script of a node, and waits until the cluster has noticed its end without a call.
fn end_by(cluster: &ProcessCluster, node: usize, signal: Signal) {
    let pid = cluster.pid(node).unwrap();
    kill(Pid::from_raw(pid.cast_signed()), signal).unwrap();
    assert!(comes_true(|| !std::path::Path::new(&format!("/proc/{pid}")).exists()));
}

#[test]
#[ignore = "slow"]
fn a_hang_a_failure_or_a_panic_at_shutdown_fails_the_schedule() {
    let _turn = Turn::take();
    let traps = [
        ("sleep 600", "has not exited within"),
        ("exit 101", "exit status: 101"),
        ("printf \"\\nthread \\047io\\047 panicked at src/flush.rs:7:1:\\n\"; exit 0", "src/flush.rs:7:1"),
    ];
    for (trap, error) in traps {
        runtime().block_on(async {
            let program = script(&format!("trap '{trap}' TERM")).nodes(1).timeout(Duration::from_secs(15));
            let verdict = program.start().await.unwrap().run(once(Fault::Shutdown), idle).await;
            assert!(verdict.as_ref().is_err_and(|it| it.to_string().contains(error)), "{verdict:?}");
        });
    }
}

#[test]
#[ignore = "slow"]
fn the_program_behind_a_wrapper_without_exec_gets_time_to_shut_down() {
    let _turn = Turn::take();
    runtime().block_on(async {
        let slow = "(trap 'sleep 1; echo flushed; exit' TERM; while :; do sleep 0.1; done) &";
        let mut cluster = script(slow).nodes(1).start().await.unwrap();
        cluster.shutdown(0).await.unwrap();
        assert!(std::fs::read_to_string(cluster.log_file(0)).unwrap().contains("flushed"));
    });
}

#[test]
#[ignore = "slow"]
fn a_victim_that_exits_is_restarted_unless_it_has_crashed() {
    let _turn = Turn::take();
    runtime().block_on(async {
        let mut cluster = script("trap 'exit 75' USR1; trap 'exit 101' USR2").start().await.unwrap();
        cluster.partition([&[0], &[1, 2]]);
        end_by(&cluster, 0, Signal::SIGUSR1);
        assert!(comes_true(|| std::fs::read_to_string(cluster.log_file(0)).unwrap().contains("n1 started again")));
        cluster.recover().await.unwrap();

        cluster.partition([&[0], &[1, 2]]);
        end_by(&cluster, 1, Signal::SIGUSR1);
        let error = cluster.recover().await.unwrap_err().to_string();
        assert!(error.contains("n2 has exited by itself"), "the majority was not affected: {error}");

        cluster.restart(1).await.unwrap();
        end_by(&cluster, 0, Signal::SIGUSR2);
        let error = cluster.recover().await.unwrap_err().to_string();
        assert!(error.contains("n1 has crashed"), "{error}");
    });
}

#[test]
#[ignore = "slow"]
fn a_fault_does_not_excuse_an_exit_that_follows_a_panic() {
    let _turn = Turn::take();
    let panic = r#"printf "\nthread \047job\047 panicked at src/job.rs:3:9:\n""#;
    let program = script(&format!("trap '{panic}; exit 1' USR1; trap 'exit 75' USR2"));
    runtime().block_on(async {
        let mut cluster = program.start().await.unwrap();
        cluster.partition([&[0], &[1, 2]]);
        end_by(&cluster, 0, Signal::SIGUSR1);
        let error = cluster.recover().await.unwrap_err().to_string();
        assert!(error.contains("n1 has crashed (exit status: 1) after a panic at src/job.rs:3:9"), "{error}");

        // The next process is not blamed for that panic.
        cluster.restart(0).await.unwrap();
        end_by(&cluster, 0, Signal::SIGUSR2);
        cluster.recover().await.unwrap();
    });
}

#[test]
#[ignore = "slow"]
fn an_excused_failure_is_a_warning_and_an_uncaught_assertion_fails_the_test() {
    let _turn = Turn::take();
    let traceback =
        "echo Exception in thread Thread-1:; echo Traceback \\(most recent call last\\):; echo AssertionError: odd";
    let program = script(&format!("trap 'echo no quorum; exit 75' USR1; trap '{traceback}' USR2"));
    runtime().block_on(async {
        let mut cluster = program.start().await.unwrap();
        cluster.partition([&[0], &[1, 2]]);
        end_by(&cluster, 0, Signal::SIGUSR1);
        cluster.recover().await.unwrap();
        let warnings = cluster.timeline().take_warnings();
        let [warning] = &warnings[..] else { panic!("{warnings:?}") };
        assert!(warning.contains("exit status: 75") && warning.contains("\n    no quorum"), "{warning}");

        kill(Pid::from_raw(cluster.pid(1).unwrap().cast_signed()), Signal::SIGUSR2).unwrap();
        assert!(comes_true(|| std::fs::read_to_string(cluster.log_file(1)).unwrap().contains("AssertionError")));
        let error = cluster.recover().await.unwrap_err().to_string();
        assert!(error.contains("n2 has failed an assertion, `AssertionError: odd`"), "{error}");
    });
}

#[test]
#[ignore = "slow"]
fn an_exit_is_excused_on_the_side_without_a_majority_of_the_voters() {
    let _turn = Turn::take();
    runtime().block_on(async {
        let mut cluster = script("trap 'exit 75' USR1").env("TENURE_VOTERS", "1").start().await.unwrap();
        let voter = cluster.master().await;
        let others = [(voter + 1) % 3, (voter + 2) % 3];
        cluster.partition([&[voter][..], &others[..]]);
        end_by(&cluster, others[0], Signal::SIGUSR1);
        cluster.recover().await.unwrap();
    });
}

#[test]
#[ignore = "slow"]
fn a_crash_that_no_call_has_reported_fails_the_test_at_its_end() {
    let _turn = Turn::take();
    let cluster = runtime().block_on(script("").nodes(1).start()).unwrap();
    end_by(&cluster, 0, Signal::SIGILL);
    assert!(std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| drop(cluster))).is_err());
}

#[test]
#[ignore = "slow"]
fn a_pause_reaches_the_descendants_in_other_process_groups() {
    let _turn = Turn::take();
    let mut cluster =
        runtime().block_on(script("setsid sh -c 'echo task $$; exec sleep 60' &").nodes(1).start()).unwrap();
    let task = || {
        let log = std::fs::read_to_string(cluster.log_file(0)).unwrap();
        log.lines().find_map(|line| Some(line.strip_prefix("task ")?.to_owned()))
    };
    assert!(comes_true(|| task().is_some()));
    let stat = format!("/proc/{}/stat", task().unwrap());
    let has_state =
        |state: &str| std::fs::read_to_string(&stat).map_or(state == "Z", |it| it.contains(&format!(") {state}")));
    cluster.pause(0);
    assert!(comes_true(|| has_state("T")));
    cluster.resume(0);
    assert!(comes_true(|| has_state("S")));
    cluster.pause(0);
    drop(cluster);
    assert!(comes_true(|| has_state("Z")));
}

#[test]
#[ignore = "slow"]
fn a_panic_that_the_program_survives_is_marked_and_fails_the_test_on_request() {
    let _turn = Turn::take();
    let program = || script("echo \"thread 'job' panicked at src/job.rs:3:9:\"").nodes(1);
    runtime().block_on(async {
        let mut cluster = program().start().await.unwrap();
        cluster.recover().await.unwrap();
        assert!(std::fs::read_to_string(cluster.log_file(0)).unwrap().contains("CHAOS n1 has panicked at src/job.rs"));
        let error = program().fail_on_panic().start().await.unwrap().recover().await.unwrap_err();
        assert!(error.to_string().contains("src/job.rs:3:9"), "{error}");
    });
    let unnoticed = runtime().block_on(program().fail_on_panic().start()).unwrap();
    assert!(std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| drop(unnoticed))).is_err());
}

#[test]
#[ignore = "slow"]
fn a_blocking_workload_does_not_stop_the_schedule_and_learns_its_faults() {
    let _turn = Turn::take();
    runtime().block_on(async {
        let mut cluster = script("").nodes(1).start().await.unwrap();
        let (address, timeline, mut during) = (cluster.http_address(0), cluster.timeline(), Vec::new());
        let block = async |number| {
            during.extend(timeline.faults().iter().any(|fault| *fault.calls.end() == u64::MAX).then_some(number));
            let mut stream = TcpStream::connect(address).unwrap();
            stream.write_all(b"GET /livez HTTP/1.0\r\n\r\n").unwrap();
            stream.read_to_end(&mut Vec::new()).unwrap();
        };
        cluster.run(once(Fault::Pause), block).await.unwrap();
        let [pause] = &timeline.faults()[..] else { panic!("{timeline:?}") };
        assert!(pause.ended.is_some() && during.iter().all(|call| pause.calls.contains(call)), "{pause:?} {during:?}");
    });
}

#[test]
#[ignore = "slow"]
fn a_schedule_undoes_only_its_own_faults_also_if_it_is_cancelled() {
    let _turn = Turn::take();
    runtime().block_on(async {
        let mut cluster = script("").start().await.unwrap();
        cluster.kill(2);
        cluster.run(once(Fault::KillAll), idle).await.unwrap();
        assert!(cluster.pid(2).is_none() && cluster.timeline().faults()[0].nodes == [0, 1]);
        let error = cluster.run(once(Fault::KillMajority), idle).await.unwrap_err();
        assert!(error.to_string().contains("none of its faults"), "{error}");
        assert!(tokio::time::timeout(TICK, cluster.run(once(Fault::Kill), idle)).await.is_err());
        cluster.recover().await.unwrap();
    });
}

const TICK: Duration = Duration::from_millis(10);
