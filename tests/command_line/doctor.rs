//! Tests of `tenure doctor` with a real node.

use std::net::TcpListener;

use serde_json::Value;

use crate::command_line::{ask, err, out};
use crate::support::{TestCluster, command, tenure};

#[test]
#[ignore = "slow"]
fn a_node_that_runs_is_named_and_a_taken_port_is_a_fault() {
    let cluster = TestCluster::with(|settings| settings.nodes = 1);
    let plain = ask(&cluster, &["doctor"]);
    // The doctor measures the real disk, which other programs may slow down.
    let is_disk_slow = out(&plain).contains("use a local SSD");
    assert!(plain.status.success() || is_disk_slow, "{}{}", out(&plain), err(&plain));
    assert!(out(&plain).contains("voters: 1 (should be 3, 5 or 7)"), "{}", out(&plain));
    let last = out(&plain).lines().last().map(str::to_owned).unwrap_or_default();
    assert!(last.starts_with("cluster test: ") && last.ends_with(" ok"), "{last}");

    let (link, http) = (cluster.processes.link(0).to_string(), cluster.processes.http(0).to_string());
    let data = cluster.processes.folder().join(cluster.processes.label(0));
    let data = data.to_str().expect("a plain path");
    let flags = ["--data", data, "--join", &link];
    let running =
        ask(&cluster, &[&["-o", "json", "doctor", "-v", "--listen", &link, "--http", &http], &flags[..]].concat());
    let report: Value = serde_json::from_slice(&running.stdout).expect("one document");
    for (check, level, value) in [
        ("listen-tcp", "note", "node n1 of cluster test runs here already"),
        ("join", "ok", "a node answers"),
        ("data", "ok", "is in use by process"),
        ("ready", "ok", "1"),
    ] {
        let finding = find(&report, check);
        assert_eq!(finding["level"], level, "{finding}");
        assert!(finding["value"].as_str().is_some_and(|found| found.contains(value)), "{finding}");
    }

    let other = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let taken = other.local_addr().expect("it is bound").to_string();
    // This program closes each connection without an answer. The thread ends with the test process.
    std::thread::spawn(move || other.incoming().for_each(drop));
    let refused =
        ask(&cluster, &[&["-o", "json", "doctor", "--listen", &taken, "--http", "127.0.0.1:0"], &flags[..]].concat());
    let report: Value = serde_json::from_slice(&refused.stdout).expect("one document");
    let finding = find(&report, "listen-tcp");
    assert_eq!((&finding["level"], refused.status.code()), (&"fault".into(), Some(1)), "{finding}");
    assert!(finding["remedy"].as_str().is_some_and(|remedy| remedy.contains("--listen")), "{finding}");
    assert_eq!(find(&report, "data")["level"], "note", "another node cannot use the folder");
}

#[test]
#[ignore = "slow"]
fn the_findings_about_a_cluster_are_the_problems_that_it_reports() {
    let mut cluster = TestCluster::start();
    ask(&cluster, &["submit", "mistyped", "1", "--queue"]);
    cluster.processes.kill(2);
    let node = cluster.processes.http(0).to_string();
    cluster.until("each problem is one finding, and no voter is judged again", || {
        let output = tenure(&["-o", "json", "doctor", "--node", &node], cluster.processes.folder());
        let report: Value = serde_json::from_slice(&output.stdout).expect("one document");
        let findings = report["findings"].as_array().expect("a list");
        let levels = |field: &str, name: &str| {
            Vec::from_iter(findings.iter().filter(|it| it[field] == name).filter_map(|it| it["level"].as_str()))
        };
        ["margin", "voter-down", "no-worker"].map(|code| levels("what", code)) == [["fault"], ["warning"], ["warning"]]
            && levels("check", "voters").is_empty()
            && output.status.code() == Some(1)
    });
}

#[test]
#[ignore = "slow"]
fn a_node_that_encrypts_is_known_without_its_secret() {
    let folder = tempfile::tempdir().expect("a temporary folder");
    let secret = folder.path().join("test.secret");
    let secret = secret.to_str().expect("a plain path");
    assert!(tenure(&["secret", "new", secret], folder.path()).status.success());
    let cluster = TestCluster::unready(|settings| {
        settings.nodes = 1;
        settings.flags = vec![format!("--secret={secret}"), "--https".into()];
    });
    let (link, http) = (cluster.processes.link(0).to_string(), cluster.processes.http(0).to_string());
    cluster.until("one finding names the node", || {
        let output = ask(&cluster, &["-o", "json", "doctor", "--listen", &link, "--http", &http]);
        let report: Value = serde_json::from_slice(&output.stdout).expect("one document");
        let findings = report["findings"].as_array().expect("a list");
        findings.iter().any(|finding| finding["check"] == "listen-tcp" && finding["level"] == "note")
            && findings.iter().all(|finding| finding["check"] != "http")
    });
}

#[test]
fn the_configuration_file_of_a_node_is_checked() {
    let folder = tempfile::tempdir().expect("a temporary folder");
    let (file, secret) = (folder.path().join("tenure.toml"), folder.path().join("test.secret"));
    let text =
        "cluster = 'test'\nlisten = '127.0.0.1:0'\nhttp = '127.0.0.1:0'\ndata = 'data'\nsecret = 'test.secret'\n";
    std::fs::write(&file, text).expect("the folder is there");
    // Bound, so that no other process can listen on this port, but not listening.
    let socket = tokio::net::TcpSocket::new_v4().expect("a socket");
    socket.bind("127.0.0.1:0".parse().expect("an address")).expect("a free port");
    let nobody = socket.local_addr().expect("it is bound").to_string();
    let flags = ["-o", "json", "doctor", "--node", &nobody, "--config", file.to_str().expect("a plain path")];
    let mut doctor = command(&flags, folder.path());
    let output = doctor.env_remove("TENURE_SECRET_FILE").output().expect("the binary is there");
    let report: Value = serde_json::from_slice(&output.stdout).expect("one document");
    let finding = find(&report, "secret");
    assert_eq!((&finding["level"], output.status.code()), (&"fault".into(), Some(1)), "{finding}");
    let remedy = format!("tenure secret new > {}", secret.display());
    assert!(finding["remedy"].as_str().is_some_and(|found| found.contains(&remedy)), "{finding}");
}

#[test]
fn the_cluster_of_a_context_must_answer() {
    let folder = tempfile::tempdir().expect("a temporary folder");
    // Bound, so that no other process can listen on this port, but not listening.
    let socket = tokio::net::TcpSocket::new_v4().expect("a socket");
    socket.bind("127.0.0.1:0".parse().expect("an address")).expect("a free port");
    let nobody = socket.local_addr().expect("it is bound").to_string();
    let saved = tenure(&["context", "add", "test", "--node", &nobody], folder.path());
    assert!(saved.status.success(), "{}", err(&saved));
    let flags = ["-o", "json", "doctor", "--context", "test", "--listen", "127.0.0.1:0", "--http", "127.0.0.1:0"];
    let output = tenure(&flags, folder.path());
    let report: Value = serde_json::from_slice(&output.stdout).expect("one document");
    assert_eq!((&find(&report, "cluster")["level"], output.status.code()), (&"fault".into(), Some(1)), "{report:#}");
}

/// Returns the first finding of a check.
fn find<'a>(report: &'a Value, check: &str) -> &'a Value {
    let findings = report["findings"].as_array().expect("a list");
    findings.iter().find(|finding| finding["check"] == check).unwrap_or_else(|| panic!("no {check} in {report:#}"))
}
