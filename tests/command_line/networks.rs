//! Tests of commands whose way to the cluster is silent, or leads to a login page for a while.

use std::fs::File;

use serde_json::json;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, copy_bidirectional};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;

use super::{ask, err, out};
use crate::support::{Ledger, Running, TestCluster, command, tenure};

/// A way to the first node. While it is closed, it shows a login page.
struct Portal {
    address: String,
    is_open: watch::Sender<bool>,
}

impl Portal {
    fn open(cluster: &TestCluster) -> Self {
        let listener = cluster.wait(TcpListener::bind("127.0.0.1:0")).expect("a free port");
        let address = listener.local_addr().expect("it is bound").to_string();
        let (node, (is_open, state)) = (cluster.processes.http(0), watch::channel(true));
        cluster.spawn(async move {
            while let Ok((mut client, _)) = listener.accept().await {
                let mut state = state.clone();
                tokio::spawn(async move {
                    if !*state.borrow_and_update() {
                        let _request = client.read(&mut [0; 4096]).await?;
                        return client.write_all(b"HTTP/1.0 200 OK\r\n\r\n<html>log in</html>").await;
                    }
                    let mut node = TcpStream::connect(node).await?;
                    tokio::select! {
                        copied = copy_bidirectional(&mut client, &mut node) => copied.map(drop),
                        _ = state.changed() => Ok(()),
                    }
                });
            }
        });
        Self { address, is_open }
    }

    /// Starts a command behind the portal. The ledger gets all that it prints.
    fn start(&self, cluster: &TestCluster, name: &str, args: &[&str]) -> (Running, Ledger) {
        let said = cluster.ledger(name);
        let file = || File::options().create(true).append(true).open(said.path()).expect("the folder is there");
        let mut command = command(&[&["--node", &self.address], args].concat(), cluster.processes.folder());
        (Running(command.stdout(file()).stderr(file()).spawn().expect("the binary is there")), said)
    }
}

fn until_said(cluster: &TestCluster, (_, said): &(Running, Ledger), words: &str) {
    let what = format!("{} has `{words}`", said.path().display());
    cluster.until(&what, || said.lines().iter().any(|line| line.contains(words)));
}

#[test]
#[ignore = "slow"]
fn commands_that_wait_go_on_when_the_cluster_is_reached_again() {
    let cluster = TestCluster::with(|settings| settings.nodes = 1);
    let (portal, job) = (Portal::open(&cluster), cluster.ledger("job"));
    let script = format!("echo begun; {}; {}; echo result", job.append("run"), job.until_open());
    let payload = json!({ "command": ["sh", "-c", script] }).to_string();
    let submit = portal.start(&cluster, "submit", &["submit", "exec", &payload, "--wait"]);
    cluster.until("the task runs", || job.lines().len() == 1);
    let logs = portal.start(&cluster, "logs", &["task", "logs", "-f", "t1"]);
    let events = portal.start(&cluster, "events", &["events", "-f"]);
    let pop = portal.start(&cluster, "pop", &["queue", "pop", "mail", "--ttl=10s", "--", "echo", "result"]);
    until_said(&cluster, &logs, "begun");
    until_said(&cluster, &events, "master");
    cluster.until("it is in line", || out(&ask(&cluster, &["queue", "ls"])).contains("mail"));

    portal.is_open.send_replace(false);
    for waiting in [&submit, &events, &pop] {
        until_said(&cluster, waiting, "retrying until a node answers");
    }
    job.open();
    cluster.ended("t1");
    until_said(&cluster, &logs, "no node was reached");
    ask(&cluster, &["queue", "push", "mail", "letter"]);

    portal.is_open.send_replace(true);
    for mut waiting in [submit, logs, pop] {
        until_said(&cluster, &waiting, "result");
        assert_eq!(waiting.0.code(), Some(0));
    }
    assert_eq!(job.lines(), ["run"]);
}

#[test]
#[ignore = "slow"]
fn a_wait_without_contact_ends_with_its_timeout() {
    let cluster = TestCluster::with(|settings| settings.nodes = 1);
    let (done, endless) = (cluster.submit_script("echo first"), cluster.submit_script("exec sleep 600"));
    cluster.ended(&done);
    let portal = Portal::open(&cluster);
    let mut wait = portal.start(&cluster, "wait", &["task", "wait", &done, &endless, "--timeout=2s"]);
    until_said(&cluster, &wait, "first");
    portal.is_open.send_replace(false);
    assert_eq!(wait.0.code(), Some(124));
}

#[test]
#[ignore = "slow"]
fn a_silent_first_address_costs_no_lock() {
    let cluster = TestCluster::with(|settings| settings.nodes = 1);
    let silent = std::net::TcpListener::bind("127.0.0.1:0").expect("a free port");
    let nodes = format!("{},{}", silent.local_addr().expect("it is bound"), cluster.processes.http(0));
    let locked = tenure(&["--node", &nodes, "lock", "a", "--ttl=4s", "--", "true"], cluster.processes.folder());
    assert_eq!(locked.status.code(), Some(0), "{}", err(&locked));
}
