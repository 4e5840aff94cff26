//! Tests of `tenure dev --chaos` and `tenure dev --control`.

use std::io::{BufRead as _, BufReader, Write as _};
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use nix::sys::signal::Signal;
use serde_json::Value;
use tenure::Profile;
use tenure::testing::{Chaos, Fault};

use crate::command_line::err;
use crate::support::{BINARY, Running, Turn, comes_true, command, tenure};

#[test]
#[ignore = "slow"]
fn chaos_prints_the_faults_of_its_seed_and_the_cluster_recovers() {
    let (_turn, home) = (Turn::take(), tempfile::tempdir().unwrap());
    let mut dev = command(&["dev", "--chaos", "kill,shutdown", "--seed", "7"], home.path());
    let mut dev = Running(dev.stdout(Stdio::null()).stderr(Stdio::piped()).spawn().unwrap());
    let mut notes = BufReader::new(dev.0.stderr.take().unwrap()).lines().map(Result::unwrap);
    assert!(notes.any(|line| line.contains("--seed 7")));
    let chaos = Chaos::seeded(Duration::MAX, 7).faults([Fault::Kill, Fault::Shutdown]);
    for round in chaos.schedule(vec![0, 1, 2], Profile::LAN, false).take(2) {
        let fault = notes.find(|line| line.contains(" for ")).unwrap();
        assert!(fault.ends_with(&round.to_string()), "{fault} is not {round}");
        assert!(notes.any(|line| line.ends_with("recovered")));
    }
    dev.signal(Signal::SIGINT);
    assert_eq!(dev.code(), Some(0));
}

/// Runs `tenure dev` with one copy of a shell script, sends SIGINT once the script has created the file `now`, and
/// returns the exit code. The script finds the file `interrupted` as soon as `tenure dev` has handled the signal.
fn interrupt(flags: &[&str], script: &str) -> Option<i32> {
    let home = tempfile::tempdir().unwrap();
    let script = format!("{script}; while :; do sleep 0.1; done");
    let words = [&["dev", "-n", "1"][..], flags, &["--", "sh", "-c", script.as_str()][..]].concat();
    let mut dev = command(&words, home.path());
    dev.current_dir(home.path()).env("TMPDIR", home.path());
    let mut dev = Running(dev.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::piped()).spawn().unwrap());
    let mut notes = BufReader::new(dev.0.stderr.take().unwrap()).lines().map(Result::unwrap);
    assert!(comes_true(|| home.path().join("now").exists()));
    dev.signal(Signal::SIGINT);
    assert!(notes.any(|line| line.contains("stopping")));
    std::fs::write(home.path().join("interrupted"), "").unwrap();
    dev.code()
}

#[test]
#[ignore = "slow"]
fn an_interrupt_hides_neither_a_failed_copy_nor_an_unfinished_schedule() {
    let _turn = Turn::take();
    let (aborts, is_correct) = ("trap 'exit 134' TERM; : >now", "trap 'exit 0' TERM; : >now");
    let with_duration = ["--chaos", "pause", "--duration", "1h"];
    for (flags, code) in [(&with_duration[..], 130), (&["--chaos", "pause"][..], 0), (&["--control"][..], 0)] {
        assert_eq!(interrupt(flags, aborts), Some(1), "{flags:?}");
        assert_eq!(interrupt(flags, is_correct), Some(code), "{flags:?}");
    }
}

#[test]
#[ignore = "slow"]
fn a_shutdown_that_an_interrupt_meets_is_judged_by_its_exit_status() {
    let _turn = Turn::take();
    for (status, code) in [(0, 0), (4, 1)] {
        let script = format!("trap ': >now; until [ -e interrupted ]; do sleep 0.01; done; exit {status}' TERM");
        assert_eq!(interrupt(&["--chaos", "shutdown"], &script), Some(code));
    }
}

#[test]
fn orders_on_stdin_are_carried_out_and_confirmed() {
    let (_turn, home) = (Turn::take(), tempfile::tempdir().unwrap());
    let mut dev = command(&["dev", "--control", "-o", "jsonl"], home.path());
    let mut dev = Running(dev.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::null()).spawn().unwrap());
    let lines = BufReader::new(dev.0.stdout.take().unwrap()).lines();
    let mut answers = lines.map(|line| serde_json::from_str::<Value>(&line.unwrap()).unwrap());
    let first = answers.next().unwrap()["nodes"][0]["http"].as_str().unwrap().to_owned();
    let mut order = |line: &str| {
        writeln!(dev.0.stdin.as_mut().unwrap(), "{line}").unwrap();
        answers.next().unwrap()
    };
    let can_write = |timeout| {
        tenure(&["--node", &first, "--timeout", timeout, "kv", "put", "k", "v"], home.path()).status.success()
    };
    assert!(order("kill n4")["error"].as_str().unwrap().contains("n1 to n3"));
    for faults in [&["partition n1 | n2 n3"][..], &["kill n2", "pause n3"]] {
        assert!(faults.iter().all(|fault| order(fault)["ok"] == true));
        assert!(!can_write("1s"), "{faults:?} leave n1 without a quorum");
        assert_eq!(order("recover")["ok"], true);
        assert!(can_write("60s"));
    }
}

#[test]
#[ignore = "slow"]
fn copies_of_a_command_share_the_faults_of_their_nodes_and_decide_the_exit_code() {
    let (_turn, home) = (Turn::take(), tempfile::tempdir().unwrap());
    let run = |faults: &str, script: &str| {
        let words = ["dev", "--chaos", faults, "--duration", "1s", "--", "sh", "-c", script];
        command(&words, home.path()).current_dir(home.path()).env("TMPDIR", home.path()).output().unwrap()
    };
    // `tenure elect` exits when it has lost its leadership, and the copy is then restarted. Its value names no process.
    let leader =
        format!("exec '{BINARY}' elect boss --value mine -- sh -c 'echo $TENURE_COPY >>leaders; exec sleep 600'");
    let passed = run("pause", &leader);
    let (notes, leaders) = (err(&passed), std::fs::read_to_string(home.path().join("leaders")).unwrap());
    let first = leaders.lines().next().unwrap();
    assert!(passed.status.success() && leaders.lines().count() > 1, "{notes}");
    assert!(notes.contains(&format!("the program on {first} has exited because of the fault")), "{notes}");

    let broken_shutdown = run("kill-all", "trap 'exit 4' TERM; sleep 600 & wait");
    assert!(err(&broken_shutdown).contains("has failed during its shutdown"), "{}", err(&broken_shutdown));

    let stale_lock = run("kill-all", "mkdir $TENURE_COPY.lock || { sleep 1; exit 1; }; exec sleep 600");
    assert!(err(&stale_lock).contains("has exited by itself"), "{}", err(&stale_lock));

    let late_exit = run("kill-all", "mkdir $TENURE_COPY.pid || { sleep 4; exit 1; }; exec sleep 600");
    assert!(err(&late_exit).contains("has exited by itself"), "{}", err(&late_exit));

    let failed = run("kill", "echo no database; exit 3");
    let notes = err(&failed);
    assert!(failed.status.code() == Some(1) && notes.contains("no database"), "{notes}");
    let logs = notes.lines().find_map(|line| line.strip_prefix("the logs stay in ")).unwrap();
    assert!(Path::new(logs).join("n1-program.log").is_file());
}
