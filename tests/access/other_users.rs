//! Tests of the rule for who gets in on loopback: the node's user and root, and clients with a token.

use std::fs::{self, File};
use std::net::TcpStream;
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::{Command, Output, Stdio};

use nix::unistd::getuid;

use crate::command_line::{err, out};
use crate::support::{NOBODY, Running, TestCluster, command, skipped, tenure};

#[test]
#[ignore = "slow"]
fn another_user_needs_a_token_unless_the_node_is_insecure() {
    if !getuid().is_root() {
        return skipped(NEEDS_ROOT);
    }
    let mut cluster = TestCluster::with(|settings| settings.nodes = 1);
    let refused = put(&cluster, NOBODY, None);
    assert_eq!(refused.status.code(), Some(77), "{}", err(&refused));
    assert!(err(&refused).contains("the user 65534") && err(&refused).contains("tenure token new"));
    assert_eq!(cluster.get("colour"), None);

    assert!(put(&cluster, NOBODY, Some(&token(&cluster, "submitter"))).status.success());
    cluster.stop(0);
    cluster.processes.restart_with_flags(0, &["--insecure"]).expect("it starts again");
    cluster.ready();
    assert!(put(&cluster, NOBODY, None).status.success());
}

#[test]
#[ignore = "slow"]
fn a_token_limits_a_client_that_would_need_none() {
    for flags in [vec![], vec!["--insecure".to_owned()]] {
        let cluster = TestCluster::with(|settings| (settings.nodes, settings.flags) = (1, flags));
        let (user, node) = (getuid().as_raw(), cluster.processes.http(0).to_string());
        let refused = put(&cluster, user, Some(&token(&cluster, "observer")));
        assert!(err(&refused).contains("needs the role submitter"), "{}", err(&refused));

        let submitter = token(&cluster, "submitter");
        assert!(put(&cluster, user, Some(&submitter)).status.success());
        assert!(tenure(&["token", "revoke", "submitter", "--node", &node], Path::new(NO_CONTEXT)).status.success());
        let refused = put(&cluster, user, Some(&submitter));
        assert!(err(&refused).contains("the token is not valid"), "{}", err(&refused));
    }
}

/// The other user's node is insecure, so it would accept any link.
#[test]
#[ignore = "slow"]
fn a_node_without_a_secret_has_no_link_to_a_node_of_another_user() {
    if !getuid().is_root() {
        return skipped(NEEDS_ROOT);
    }
    let cluster = TestCluster::with(|settings| settings.nodes = 1);
    let start = |user: u32, flags: &[&str]| {
        let log = cluster.processes.folder().join(format!("{user}.log"));
        let mut node = command(&["node", "--cluster=test", "--ephemeral", "--http=127.0.0.1:0"], Path::new(NO_CONTEXT));
        node.args(flags).uid(user).current_dir("/").stderr(File::create(&log).expect("the folder is there"));
        (Running(node.spawn().expect("everybody may run the binary")), log)
    };
    let ours = cluster.processes.link(0);
    let theirs = format!("127.0.0.9:{}", ours.port());
    let (_other, other_log) = start(NOBODY, &["--insecure", "--listen", &theirs, "--join", &ours.to_string()]);
    let (_dialler, dialler_log) = start(0, &["--listen=127.0.0.1:0", "--join", &theirs]);

    for log in [cluster.processes.log(0), other_log, dialler_log] {
        let has_refusal = || fs::read_to_string(&log).is_ok_and(|text| text.contains("and not the user 65534"));
        cluster.until("each node names the reason", has_refusal);
    }
}

#[test]
#[ignore = "slow"]
fn another_user_cannot_make_a_node_take_itself_for_a_copy() {
    if !getuid().is_root() {
        return skipped(NEEDS_ROOT);
    }
    let mut cluster = TestCluster::with(|settings| settings.nodes = 1);
    cluster.stop(0);
    let home = tempfile::tempdir().expect("a folder for this test");
    let data = home.path().join("data");
    let run = |command: &mut Command| assert!(command.status().expect("it is installed").success());
    run(Command::new("cp").arg("-a").arg(cluster.processes.data_directory(0)).arg(&data));
    run(Command::new("chown").args(["-R", &NOBODY.to_string()]).arg(home.path()));
    let theirs = format!("127.0.0.9:{}", cluster.processes.link(0).port());
    let words = ["node", "--cluster=test", "--insecure", "--http=127.0.0.1:0", "--listen", &theirs];
    let mut node = command(&words, Path::new(NO_CONTEXT));
    node.arg("--data").arg(&data).uid(NOBODY).current_dir("/").stderr(Stdio::null());
    let _other = Running(node.spawn().expect("everybody may run the binary"));
    cluster.until("it listens", || TcpStream::connect(&theirs).is_ok());

    cluster.processes.restart_with_flags(0, &["--join", &theirs]).expect("it starts again");
    cluster.ready();
}

#[test]
#[ignore = "slow"]
fn another_user_needs_an_allowed_network_at_the_port_for_zookeeper() {
    if !getuid().is_root() {
        return skipped(NEEDS_ROOT);
    }
    for (flags, expected) in [(vec![], ""), (vec!["--zookeeper-allow=127.0.0.1".to_owned()], "imok")] {
        let cluster = TestCluster::with(|settings| {
            (settings.nodes, settings.flags, settings.zookeeper) = (1, flags, "127.0.0.1:0".parse().ok());
        });
        let script = format!(
            "exec 3<>/dev/tcp/127.0.0.1/{}; printf ruok >&3; cat <&3",
            cluster.processes.zookeepers()[0].port()
        );
        let answer = std::process::Command::new("bash").args(["-c", &script]).uid(NOBODY).current_dir("/").output();
        assert_eq!(out(&answer.expect("a system has it")), expected);
    }
}

/// Writes a key as this user.
fn put(cluster: &TestCluster, user: u32, token: Option<&str>) -> Output {
    let node = cluster.processes.http(0).to_string();
    let mut put = command(&["kv", "put", "colour", "blue", "--node", &node], Path::new(NO_CONTEXT));
    put.envs(token.map(|token| ("TENURE_TOKEN", token))).uid(user).current_dir("/");
    put.output().expect("everybody may run the binary")
}

/// Creates a token that is named after its role.
fn token(cluster: &TestCluster, role: &str) -> String {
    let node = cluster.processes.http(0).to_string();
    let created = tenure(&["token", "new", role, "--role", role, "--node", &node], Path::new(NO_CONTEXT));
    assert!(created.status.success(), "{}", err(&created));
    out(&created)
}

const NEEDS_ROOT: &str = "only root can start processes of other users";

/// A directory of contexts that every user can look for, and that does not exist.
const NO_CONTEXT: &str = "/nonexistent";
