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
use crate::support::{BINARY, Running, Turn, command, tenure};

#[test]
fn chaos_prints_the_faults_of_its_seed_and_the_cluster_recovers() {
    let (_turn, home) = (Turn::take(), tempfile::tempdir().unwrap());
    let mut dev = command(&["dev", "--chaos", "kill,stop", "--seed", "7"], home.path());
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
fn copies_of_a_command_share_the_faults_of_their_nodes_and_decide_the_exit_code() {
    let (_turn, home) = (Turn::take(), tempfile::tempdir().unwrap());
    let run = |faults: &str, script: &str| {
        let words = ["dev", "--chaos", faults, "--duration", "1s", "--", "sh", "-c", script];
        command(&words, home.path()).current_dir(home.path()).env("TMPDIR", home.path()).output().unwrap()
    };
    // `tenure elect` exits when it has lost its leadership, and the copy is then restarted.
    let leader = format!("exec '{BINARY}' elect boss -- sh -c 'echo $TENURE_COPY >>leaders; exec sleep 600'");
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
