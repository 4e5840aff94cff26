//! Tests of members that join again: `tenure group join` with `--rejoin` or a health check, and `Group::register`.

use std::fs::File;
use std::io::Write as _;
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;

use axum::http::Method;
use nix::sys::signal::Signal;
use tenure_api::client::Request;
use tenure_api::types::{Holder, Right};

use crate::support::{Running, TestCluster, command, lan};

/// Starts a member of the group `web` that runs a script. Its messages go to the ledger `messages`.
fn join(cluster: &TestCluster, flags: &[&str], script: &str) -> Running {
    let nodes = cluster.processes.https().join(",");
    let args = [&["--node", &nodes, "group", "join", "web", "--ttl=60s"], flags, &["--", "sh", "-c", script]].concat();
    let messages = File::create(cluster.ledger("messages").path()).expect("the directory exists");
    let mut command = command(&args, cluster.processes.folder());
    Running(command.current_dir(cluster.processes.folder()).stderr(messages).spawn().expect("the binary exists"))
}

fn members(cluster: &TestCluster) -> Vec<Holder> {
    cluster.wait(cluster.client.get::<Right>("/v1/groups/web")).expect("a node responds").holders
}

fn until_members(cluster: &TestCluster, count: usize) -> Vec<Holder> {
    cluster.until(&format!("the group has {count} members"), || members(cluster).len() == count);
    members(cluster)
}

fn until_message(cluster: &TestCluster, text: &str) {
    cluster.until(text, || cluster.ledger("messages").lines().iter().any(|line| line.contains(text)));
}

#[test]
#[ignore = "slow"]
fn a_service_starts_during_an_outage_and_joins_afterwards() {
    let mut cluster = TestCluster::with(|settings| {
        lan(settings);
        settings.nodes = 1;
    });
    let (client, service) = (cluster.library(), cluster.ledger("service"));
    cluster.processes.kill_all();
    let script = format!("{}; {}; exit 7", service.append("started$TENURE_SESSION"), service.until_open());
    let mut member = join(&cluster, &["--rejoin"], &script);
    let registration = cluster.wait(async { Box::new(client.group("web").register("rust")) });
    cluster.until("the command starts", || service.lines() == ["started"]);
    until_message(&cluster, "cannot confirm the membership in the group `web`");

    cluster.processes.recover().expect("the node starts");
    let first = until_members(&cluster, 2);
    cluster.wait(registration.listed());
    for holder in &first {
        // The session of the library may have expired on a busy machine.
        let _ =
            cluster.wait(cluster.client.send(Request::new(Method::DELETE, format!("/v1/sessions/{}", holder.session))));
    }
    until_members(&cluster, 2);
    assert!(members(&cluster).iter().all(|holder| !first.contains(holder)));

    service.open();
    assert_eq!(member.code(), Some(7));
    cluster.wait(registration.leave()).expect("it leaves");
    until_members(&cluster, 0);
    assert_eq!(service.lines(), ["started"]);
}

#[test]
fn a_service_is_listed_only_while_it_is_healthy_and_not_draining() {
    let cluster = TestCluster::of_any_size();
    let service = cluster.ledger("service");
    let state = cluster.processes.folder().join("state");
    let set = |script: &str| std::fs::write(&state, script).expect("the directory exists");
    set("exit 3");
    let script = format!("trap '' TERM; {}; {}", service.append("started"), service.until_open());
    let mut member = join(&cluster, &["--health-check", ". ./state", "--health-interval=50ms"], &script);
    until_message(&cluster, "the health check failed (exit code 3)");
    assert_eq!(members(&cluster), []);
    set("true");
    until_members(&cluster, 1);

    let checks = cluster.ledger("checks");
    set(&format!("sleep 600 & {}; wait", checks.append("$!")));
    until_members(&cluster, 0);
    cluster.until("a check hangs", || !checks.lines().is_empty());
    let hung = format!("/proc/{}", checks.lines()[0]);
    cluster.until("the hung check is killed and collected", || !std::path::Path::new(&hung).exists());
    set("true");
    until_members(&cluster, 1);

    cluster.until("the command starts", || service.lines() == ["started"]);
    member.signal(Signal::SIGTERM);
    until_members(&cluster, 0);
    service.open();
    assert_eq!(member.code(), Some(0));
}

#[test]
#[ignore = "slow"]
fn a_signal_spares_the_children_of_a_server_but_not_of_a_shell() {
    let cluster = TestCluster::of_any_size();
    // The server prints its lines, and exits with the number of the signal that has ended its worker.
    let server = "
import signal, subprocess
worker = subprocess.Popen(['sleep', '600'])
signal.signal(signal.SIGUSR2, lambda *_: print('reloaded', flush=True))
signal.signal(signal.SIGTERM, lambda *_: worker.send_signal(signal.SIGVTALRM))
print('started', flush=True)
raise SystemExit(-worker.wait())";
    std::fs::write(cluster.processes.folder().join("server.py"), server).expect("the directory exists");
    for (name, flags) in [("plain", &[][..]), ("rejoining", &["--rejoin"][..])] {
        let said = cluster.ledger(&format!("{name}-shell"));
        let script = format!("trap 'exit 7' TERM; ({}; exec sleep 600); exit 1", said.append("started"));
        let mut shell = join(&cluster, flags, &script);
        cluster.until("the shell starts", || said.lines() == ["started"]);
        shell.signal(Signal::SIGTERM);
        assert_eq!(shell.code(), Some(7));

        // Without Linux, the handlers of another process are unknown.
        if !tenure_platform::is_portable() {
            let said = cluster.ledger(name);
            let mut server = join(&cluster, flags, &format!("exec python3 server.py > '{}'", said.path().display()));
            cluster.until("the server starts", || said.lines() == ["started"]);
            server.signal(Signal::SIGUSR2);
            cluster.until("the server reloads", || said.lines() == ["started", "reloaded"]);
            server.signal(Signal::SIGTERM);
            assert_eq!(server.code(), Some(Signal::SIGVTALRM as i32));
        }
    }
}

#[test]
#[ignore = "slow"]
fn a_full_stderr_delays_neither_the_membership_nor_a_signal() {
    let cluster = TestCluster::of_any_size();
    let (folder, nodes) = (cluster.processes.folder(), cluster.processes.https().join(","));
    let (_unread, mut stderr) = UnixStream::pair().expect("a descriptor is free");
    stderr.set_nonblocking(true).expect("it is a socket");
    while stderr.write_all(b".").is_ok() {}
    stderr.set_nonblocking(false).expect("it is a socket");
    // The first check fails, which prints a note.
    let check = "--health-check=test -e checked || ! touch checked";
    let args = ["--node", &nodes, "group", "join", "web", check, "--health-interval=50ms", "--", "sleep", "600"];
    let child = command(&args, folder).current_dir(folder).stderr(OwnedFd::from(stderr)).spawn();
    let mut member = Running(child.expect("the binary exists"));
    until_members(&cluster, 1);
    member.signal(Signal::SIGTERM);
    assert_eq!(member.code(), Some(143));
    assert_eq!(members(&cluster), []);
}
