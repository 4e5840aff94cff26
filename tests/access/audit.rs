//! Tests of the audit log of a node: the commands and orders of clients, and their refused requests.

use std::fs;

use serde_json::{Value, json};
use tenure_api::client::{Credentials, Request};
use tenure_api::diagnostic::Code;
use tenure_security::audit::REFUSALS_MAX;

use super::secrets::{secret, write};
use crate::command_line::{ask, err, out};
use crate::support::{TestCluster, command};

#[test]
fn commands_orders_and_refusals_are_recorded_with_their_tokens() {
    let folder = tempfile::tempdir().unwrap();
    let (file, log) = (folder.path().join("test.secret"), folder.path().join("audit.log"));
    write(&file, &[&secret()]);
    let mut cluster = TestCluster::with(|settings| {
        settings.nodes = 1;
        settings.flags = vec![format!("--secret={}", file.display()), format!("--audit-log={}", log.display())];
    });
    let [kim, flood, viewer] = [("kim", "admin"), ("flood", "observer"), ("viewer", "observer")]
        .map(|(name, role)| out(&ask(&cluster, &["token", "new", name, "--role", role])));
    cluster.processes.restart_with_flags(0, &["--require-token"]).expect("it starts again");
    cluster.ready();

    for (token, times) in [(flood, 2 * REFUSALS_MAX), (viewer, 1)] {
        let client = cluster.http().with(Credentials::default().token(token.parse().unwrap()));
        for _ in 0..times {
            let request = Request::post("/v1/kinds/mail/pause").json(&json!({}));
            assert_eq!(cluster.wait(client.send(request)).unwrap_err().code, Code::Forbidden);
        }
    }
    let node = format!("--node={}", cluster.processes.http(0));
    let run = |line: &str| {
        let words = Vec::from_iter([node.as_str()].into_iter().chain(line.split(' ')));
        command(&words, folder.path()).env("TENURE_TOKEN", &kim).output().unwrap()
    };
    assert!(!run("cancel t99").status.success());
    for line in [
        "submit mail private --queue",
        "cancel t1",
        "run -- echo private",
        "schedule add nightly --every=24h -- echo private",
        "schedule rm nightly",
        "kind pause mail",
        "node drain n1",
        "node undrain n1",
        "master transfer n1",
    ] {
        let answer = run(line);
        assert!(answer.status.success(), "{line}: {}", err(&answer));
    }

    let text = || fs::read_to_string(&log).unwrap();
    cluster.until("the last line is written", || text().contains("transfer-requested") && text().ends_with('\n'));
    let lines = Vec::from_iter(text().lines().map(|line| serde_json::from_str::<Value>(line).unwrap()));
    let by = |name: &str| Vec::from_iter(lines.iter().filter(|line| line["by"] == name));
    let word = |value: &Value| value.as_str().unwrap_or("-").to_owned();
    let mut acts = Vec::from_iter(by("kim").iter().map(|it| format!("{} {}", word(&it["event"]), word(&it["action"]))));
    acts.dedup();
    let expected = [
        "task-cancelled -",
        "command-submitted submit",
        "schedule-changed set",
        "command-submitted schedule",
        "schedule-changed remove",
        "kind-changed pause",
        "node-drained -",
        "node-undrained -",
        "transfer-requested -",
    ];
    assert_eq!(acts, expected);
    assert_eq!((&by("kim")[0]["task"], &by("kim")[1]["tasks"]), (&json!("t1"), &json!(["t2"])));
    assert!(!text().contains("private"), "{}", text());
    assert_eq!((by("flood").len(), by("viewer").len()), (REFUSALS_MAX as usize, 1));
    assert_eq!(by("viewer")[0]["request"], "POST /v1/kinds/mail/pause");
}
