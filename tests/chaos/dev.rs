//! Tests of `tenure dev --chaos` and `tenure dev --control`.

use std::io::{BufRead as _, BufReader, Write as _};
use std::process::Stdio;
use std::time::Duration;

use nix::sys::signal::Signal;
use serde_json::Value;
use tenure::Profile;
use tenure::testing::{Chaos, Fault};

use crate::support::{Running, Turn, command, tenure};

#[test]
fn chaos_prints_the_faults_of_its_seed_and_the_cluster_recovers() {
    let (_turn, home) = (Turn::take(), tempfile::tempdir().unwrap());
    let mut dev = command(&["dev", "--chaos", "kill,stop", "--seed", "7"], home.path());
    let mut dev = Running(dev.stdout(Stdio::null()).stderr(Stdio::piped()).spawn().unwrap());
    let mut notes = BufReader::new(dev.0.stderr.take().unwrap()).lines().map(Result::unwrap);
    assert!(notes.any(|line| line.contains("--seed 7")));
    let chaos = Chaos::seeded(Duration::MAX, 7).faults([Fault::Kill, Fault::Shutdown]);
    for round in chaos.schedule(3, Profile::LAN).take(2) {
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
