//! Tests of nodes that speak HTTPS: their own commands, and their clients while the secret is replaced.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Output;

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use tenure_api::client::{Cluster, Credentials, Request};
use tenure_api::types::{Status, TaskState};

use crate::access::secrets::{secret, write};
use crate::command_line::{err, out};
use crate::support::{BINARY, TIMEOUT, TestCluster, command_of, shell, skipped, tenure};

/// One node with HTTPS, and a directory for its secret and for the files of clients.
struct Protected {
    cluster: TestCluster,
    folder: tempfile::TempDir,
}

impl Protected {
    fn start(secret: &str, flags: &[&str]) -> Self {
        let folder = tempfile::tempdir().expect("a temporary folder");
        let file = folder.path().join("node.secret");
        write(&file, &[secret]);
        let cluster = TestCluster::unready(|settings| {
            settings.nodes = 1;
            settings.flags = vec![format!("--secret={}", file.display()), "--https".into()];
            settings.flags.extend(flags.iter().map(|flag| (*flag).to_owned()));
        });
        let node = Self { cluster, folder };
        let credentials = Credentials::default().secret_file("test", &file).expect("it is a secret");
        let client = node.client(credentials).timeout(TIMEOUT).patient();
        node.cluster.until("the node is ready", || node.cluster.wait(client.send(Request::get("/readyz"))).is_ok());
        node
    }

    fn file(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    fn plain(&self) -> String {
        self.cluster.processes.http(0).to_string()
    }

    /// Returns a client that has no open connection yet.
    fn client(&self, credentials: Credentials) -> Cluster {
        Cluster::new([format!("https://{}", self.plain())]).with(credentials)
    }

    fn run(&self, args: &[&str]) -> Output {
        tenure(args, self.folder.path())
    }

    fn succeed(&self, args: &[&str]) -> String {
        let output = self.run(args);
        assert!(output.status.success(), "{args:?}: {}", err(&output));
        out(&output)
    }

    /// Writes the authorities of the node's secrets into a file, and returns its path.
    fn authority(&self, name: &str) -> String {
        let secret = self.file("node.secret").display().to_string();
        fs::write(self.file(name), self.succeed(&["secret", "authority", &secret, "--cluster=test"]))
            .expect("it is ours");
        self.file(name).display().to_string()
    }

    /// Gives the node other secrets, and waits until it has read them.
    fn replace(&self, secrets: &[&str]) {
        let log = || fs::read_to_string(self.cluster.processes.log(0)).expect("it has a log");
        let readings = || log().matches("read again").count();
        let before = readings();
        write(&self.file("node.secret"), secrets);
        let pid = self.cluster.processes.pid(0).expect("it runs");
        kill(Pid::from_raw(pid.try_into().expect("process numbers are small")), Signal::SIGHUP).expect("it runs");
        self.cluster.until("the node has read the file", || readings() > before);
    }
}

#[test]
fn the_user_of_a_node_needs_no_authority_on_its_machine() {
    let node = Protected::start(&secret(), &[]);
    node.succeed(&["status", "--exit-when-ready", "--node", &node.plain()]);
    let backup = node.file("backup").display().to_string();
    node.succeed(&["backup", "save", &backup, "--node", &node.plain()]);
}

#[test]
#[ignore = "slow"]
fn a_command_without_flags_finds_the_node_of_its_machine_at_any_address() {
    let folder = tempfile::tempdir().expect("a temporary folder");
    write(&folder.path().join("secret"), &[&secret()]);
    // The default port is free only in a network of its own.
    let alone = |script: &str| {
        let script = format!("ip link set lo up && ip address add 10.0.0.1/32 dev lo || exit; {script}");
        let mut command = command_of(Path::new("unshare"), &["-rn", "sh", "-c", &script, BINARY], folder.path());
        command.current_dir(&folder).output()
    };
    if !alone("true").is_ok_and(|output| output.status.success()) {
        return skipped("`unshare -rn` and `ip` are needed");
    }
    for flags in ["--http=0.0.0.0:7480", "--http=10.0.0.1:7480 --ephemeral", "--require-token"] {
        let node = format!("\"$0\" node --secret=secret {flags} & trap 'kill $!; wait' EXIT");
        let output =
            alone(&format!("{node}; \"$0\" status --exit-when-ready --timeout=60s")).expect("it has run before");
        assert!(output.status.success(), "{flags}: {}", err(&output));
    }

    // The doctor comes in by the socket, and has no authority for the other node.
    let script = r#"
        for n in 0 1; do
            "$0" node --secret=secret --ephemeral --listen=10.0.0.1:740$n --http=0.0.0.0:748$n \
                --join=10.0.0.1:7400,10.0.0.1:7401 &
            nodes="$nodes $!"
        done
        trap 'kill $nodes; wait' EXIT
        "$0" status --quiet --exit-when-ready --timeout=60s && "$0" doctor --node=127.0.0.1:7480"#;
    let findings = out(&alone(script).expect("it has run before"));
    assert!(findings.contains("unreachable from here") && !findings.contains("only HTTPS"), "{findings}");
}

#[test]
fn a_task_needs_no_token_but_a_client_at_the_port_does() {
    let node = Protected::start(&secret(), &["--require-token"]);
    let credentials = Credentials::default().secret_file("test", &node.file("node.secret"));
    let client = node.client(credentials.expect("it is a secret")).timeout(TIMEOUT);
    let task = node.cluster.wait(async {
        let script = shell(&format!("'{BINARY}' kv put from/task yes"));
        let request = Request::post("/v1/tasks").json(&script);
        let submitted: serde_json::Value = client.send(request).await?.json()?;
        client.ended(submitted["id"].as_str().expect("a task has an id")).await
    });
    assert_eq!(task.expect("the node answers").state, TaskState::Done);

    let refused = node.run(&["kv", "get", "from/task", "--node", &node.plain(), "--ca", &node.authority("test.pem")]);
    assert_eq!(refused.status.code(), Some(77), "{}", err(&refused));
}

#[test]
#[ignore = "slow"]
fn no_client_is_locked_out_while_the_secret_is_replaced() {
    let (old, new) = (secret(), secret());
    let node = Protected::start(&old, &["--require-token"]);
    let (at, file) = (format!("https://{}", node.plain()), node.file("client.secret"));
    write(&file, &[&old]);
    let with_secret = ["--node", &at, "--cluster=test", "--secret", file.to_str().expect("a plain path")];
    node.succeed(&[&["context", "add", "secret"], &with_secret[..]].concat());
    node.succeed(&["status", "--exit-when-ready"]);
    let token = node.succeed(&["token", "new", "reader", "--role=observer"]);
    let token_file = node.file("token").display().to_string();
    fs::write(&token_file, &token).expect("it is ours");
    for name in ["followed", "forgotten", "deleted"] {
        node.succeed(&[
            "context",
            "add",
            name,
            "--node",
            &at,
            "--token-file",
            &token_file,
            "--ca",
            &node.authority(name),
        ]);
    }
    fs::remove_file(node.file("deleted")).expect("it is ours");
    node.succeed(&["status", "--context=deleted"]);
    let programs = [
        Credentials::default().secret_file("test", &file),
        Credentials::default().token(token.parse().expect("it is a token")).authority_file(&node.file("followed")),
    ];
    let programs = programs.map(|credentials| credentials.expect("the file is usable"));

    // The clients get their files once, after the first step.
    node.replace(&[&old, &new]);
    write(&file, &[&old, &new]);
    node.authority("followed");
    for secrets in [&[&*new, &old][..], &[&new]] {
        node.replace(secrets);
        for context in ["secret", "followed"] {
            node.succeed(&["status", "--context", context]);
        }
        for credentials in &programs {
            let status = node.cluster.wait(node.client(credentials.clone()).get::<Status>("/v1/status"));
            assert_eq!(status.expect("it is admitted").secrets.len(), secrets.len());
        }
    }
    let refused = err(&node.run(&["status", "--context=forgotten"]));
    assert!(refused.contains("tenure context add") && !refused.contains("is it running"), "{refused}");
}
