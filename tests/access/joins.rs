//! Tests of workers that join with a token, without the secret of the cluster.

use std::io::Write as _;
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::path::Path;

use nix::sys::signal::Signal;
use tenure_api::client::Cluster;
use tenure_api::cluster::{problems, status};
use tenure_api::types::{NewTask, TaskState};
use tenure_security::Secret;

use crate::access::secrets;
use crate::command_line::{ask, err, out};
use crate::support::{Clients, Machine, Running, TIMEOUT, TestCluster, command, shell, tenure};

fn text(path: &Path) -> String {
    std::fs::read_to_string(path).expect("it is there")
}

/// Runs a task that only the worker can run.
fn run_there(cluster: &TestCluster) {
    let needs = [("place".to_owned(), "edge".to_owned())].into();
    let task = cluster.submit(NewTask { needs, queue: true, ..shell("echo there") });
    assert_eq!(cluster.ended(&task).state, TaskState::Done);
    cluster.until("a member reads its output", || out(&ask(cluster, &["task", "logs", &task])) == "there");
}

/// Reads an output in a file, which reaches a member over TLS.
fn read_large_output(cluster: &TestCluster) {
    let printed = ask(cluster, &["submit", "exec", "--needs=place=edge", "--wait", "--", "seq", "300000"]);
    assert_eq!((printed.status.code(), printed.stdout.len()), (Some(0), 1_988_895), "{}", err(&printed));
}

/// Asks the worker for the problems. It may not send every query that a member may.
fn completes_its_checks(cluster: &TestCluster) {
    cluster.until("the worker completes all checks", || {
        let listed = cluster.wait(cluster.client.fetch(status::MEMBERS.at(()))).expect("a node answers");
        let worker = listed.members.into_iter().find(|member| member.label == "w1");
        let Some(address) = worker.and_then(|worker| worker.http.flatten()) else { return false };
        let found = cluster.wait(Cluster::new([address]).fetch(problems::LIST.at(())));
        found.is_ok_and(|found| found.unchecked.is_empty())
    });
}

/// Waits until a node has exited on its own, without an error.
fn ends(cluster: &TestCluster, mut node: Running) {
    cluster.until("the node ends", || node.0.try_wait().expect("it is our child").is_some());
    assert_eq!(node.code(), Some(0));
}

#[test]
fn a_worker_without_the_secret_works_until_it_is_removed() {
    let folder = tempfile::tempdir().expect("a temporary folder");
    let (secret, audit) = (folder.path().join("test.secret"), folder.path().join("audit.log"));
    let new = tenure(&["secret", "new", secret.to_str().expect("a plain path")], folder.path());
    assert!(new.status.success(), "{}", err(&new));
    let cluster = TestCluster::with(|settings| {
        settings.nodes = 2;
        settings.flags = vec![format!("--secret={}", secret.display()), format!("--audit-log={}", audit.display())];
    });
    let https = cluster.processes.https();
    let ask = |words: &[&str]| tenure(&[words, &["--node", &https[0]]].concat(), folder.path());

    let created = ask(&["join-token", "new"]);
    let token = out(&created);
    assert!(token.starts_with("tenure-join-"), "{} {}", token, err(&created));
    let machine = Machine { folder: folder.path().join("machine") };
    std::fs::create_dir(&machine.folder).expect("the folder is there");
    let file = machine.folder.join("worker.token");
    std::fs::write(&file, &token).expect("the folder is there");
    let flag = format!("--join-token={}", file.display());
    let worker = machine.start(&[&flag]);
    run_there(&cluster);
    read_large_output(&cluster);
    completes_its_checks(&cluster);

    let second = ["node", "--ephemeral", "--cluster=test", "--listen=127.0.0.1:0", "--http=127.0.0.1:0", &flag];
    let second = tenure(&second, folder.path());
    assert_eq!(second.status.code(), Some(2));
    assert!(err(&second).contains("another worker has used the join token"), "{}", err(&second));

    std::fs::remove_file(&file).expect("it is there");
    worker.signal(Signal::SIGTERM);
    ends(&cluster, worker);
    let worker = machine.start(&[]);
    run_there(&cluster);

    let promoted = ask(&["node", "promote", "w1"]);
    assert!(err(&promoted).contains("it has no vote"), "{}", err(&promoted));
    let removed = ask(&["node", "remove", "w1"]);
    assert!(removed.status.success(), "{}", err(&removed));
    ends(&cluster, worker);
    ends(&cluster, machine.start(&[]));

    for event in ["node-joined", "node-left", "token-created", "worker-admitted", "caller-refused", "role-requested"] {
        assert!(text(&audit).contains(&format!(r#""event":"{event}""#)), "{event}: {}", text(&audit));
    }
    let secret = text(&secret).trim_end().parse::<Secret>().expect("it is one").to_text();
    for log in [audit, machine.log(), cluster.processes.log(0), cluster.processes.log(1)] {
        let log = text(&log);
        assert!(!log.contains(&token[20..80]) && !log.contains(&secret[20..50]), "{log}");
    }
}

#[test]
#[ignore = "slow"]
fn a_worker_renews_its_certificate_under_load_when_the_secret_is_replaced() {
    let folder = tempfile::tempdir().expect("a temporary folder");
    let (file, old, new) = (folder.path().join("test.secret"), secrets::secret(), secrets::secret());
    secrets::write(&file, &[&old]);
    let cluster = TestCluster::with(|settings| settings.flags = vec![format!("--secret={}", file.display())]);
    let machine = Machine { folder: folder.path().to_owned() };
    let token = folder.path().join("worker.token");
    std::fs::write(&token, out(&ask(&cluster, &["join-token", "new"]))).expect("the folder is there");
    let worker = machine.start(&[&format!("--join-token={}", token.display())]);
    run_there(&cluster);

    let (before, clients) = (cluster.master_after(0), Clients::with_timeout(&cluster, TIMEOUT));
    let renewals = || text(&machine.log()).matches("this worker was renewed").count();
    for step in [&[&*old, &*new][..], &[&new, &old], &[&new]] {
        let earlier = renewals();
        secrets::replace(&cluster, &file, step);
        cluster.until("the worker renews its certificate", || renewals() > earlier);
        run_there(&cluster);
    }
    assert_eq!((cluster.master_after(0), clients.failures()), (before, Vec::new()));
    clients.check(&cluster);

    // New connections use the last certificate.
    worker.signal(Signal::SIGTERM);
    ends(&cluster, worker);
    let _worker = machine.start(&[]);
    run_there(&cluster);
}

#[test]
#[ignore = "slow"]
fn a_token_admits_one_of_several_workers_while_the_master_is_killed() {
    let folder = tempfile::tempdir().expect("a temporary folder");
    let secret = folder.path().join("test.secret");
    let new = tenure(&["secret", "new", secret.to_str().expect("a plain path")], folder.path());
    assert!(new.status.success(), "{}", err(&new));
    let mut cluster = TestCluster::with(|settings| settings.flags = vec![format!("--secret={}", secret.display())]);
    let created = tenure(&["join-token", "new", "--node", &cluster.processes.https()[0]], folder.path());
    assert!(created.status.success(), "{}", err(&created));
    let file = folder.path().join("worker.token");
    std::fs::write(&file, out(&created)).expect("the folder is there");

    let (master, _) = cluster.master_after(0);
    let flag = format!("--join-token={}", file.display());
    let mut workers: Vec<Running> = Vec::new();
    for number in 0..4 {
        let machine = Machine { folder: folder.path().join(format!("machine-{number}")) };
        std::fs::create_dir(&machine.folder).expect("the folder is there");
        workers.push(machine.start(&[&flag]));
    }
    cluster.processes.kill(master);
    let mut codes = Vec::new();
    cluster.until("all workers but one are refused", || {
        let ended = workers.iter_mut().filter_map(|worker| worker.0.try_wait().expect("it is our child"));
        codes = ended.map(|status| status.code()).collect();
        codes.len() == 3
    });
    assert_eq!(codes, [Some(2); 3]);
    run_there(&cluster);
}

#[test]
#[ignore = "slow"]
fn the_line_of_a_join_token_may_come_through_a_socket() {
    let folder = tempfile::tempdir().expect("a temporary folder");
    let (mut near, far) = UnixStream::pair().expect("a socket");
    near.write_all(b"nonsense\n").expect("there is room");
    let args = ["node", "--ephemeral", "--listen=127.0.0.1:0", "--http=127.0.0.1:0", "--join-token=-"];
    let mut node = command(&args, folder.path());
    let refused =
        node.env_remove("TENURE_SECRET_FILE").stdin(OwnedFd::from(far)).output().expect("the binary is there");
    assert_eq!(refused.status.code(), Some(2));
    assert!(err(&refused).contains("a join token begins with"), "{}", err(&refused));
}
