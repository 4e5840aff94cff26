//! Tests of the secret that protects the traffic between nodes.

use std::fs::{File, Permissions, set_permissions};
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::process::{Command, Stdio};

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use tenure_api::types::ProblemCode;
use tenure_api::types::TaskState;
use tenure_security::Secret;

use crate::command_line::{ask, err, out};
use crate::support::{Clients, Running, TIMEOUT, TestCluster, comes_true, command, skipped, tenure};

pub fn secret() -> String {
    Secret::generate().to_text().to_string()
}

/// Writes a file with secrets that only its owner can read.
pub fn write(path: &Path, secrets: &[&str]) {
    std::fs::write(path, secrets.join("\n")).expect("the folder is there");
    set_permissions(path, Permissions::from_mode(0o600)).expect("it is ours");
}

/// Gives the three nodes other secrets, and waits until they know each other's new secrets.
pub fn replace(cluster: &TestCluster, file: &Path, secrets: &[&str]) {
    write(file, secrets);
    for index in 0..3 {
        let pid = cluster.processes.pid(index).expect("it runs");
        kill(Pid::from_raw(pid.try_into().expect("process numbers are small")), Signal::SIGHUP).expect("it runs");
    }
    cluster.until("all nodes know all secrets", || {
        (0..3).all(|index| {
            let known = cluster.status(index).map_or_else(Vec::new, |status| status.secrets);
            known.len() == secrets.len() && known.iter().all(|secret| secret.known_by >= 3)
        })
    });
}

fn mode(path: &Path) -> u32 {
    std::fs::metadata(path).expect("it is there").permissions().mode() & 0o777
}

#[test]
#[ignore = "slow"]
fn three_nodes_elect_work_and_replace_their_secret_under_load() {
    let folder = tempfile::tempdir().expect("a temporary folder");
    let (file, audit) = (folder.path().join("test.secret"), folder.path().join("audit.log"));
    let (first, second) = (secret(), secret());
    let (old, new) = (first.as_str(), second.as_str());
    write(&file, &[old]);
    let mut cluster = TestCluster::with(|settings| {
        settings.flags = vec![format!("--secret={}", file.display()), format!("--audit-log={}", audit.display())];
    });
    let before = cluster.master_after(0);
    let task = cluster.submit_script("true");
    assert_eq!(cluster.ended(&task).state, TaskState::Done);

    let clients = Clients::with_timeout(&cluster, TIMEOUT);
    clients.go_on(&cluster, 60);
    for secrets in [&[old, new][..], &[new, old], &[new]] {
        replace(&cluster, &file, secrets);
        clients.go_on(&cluster, 60);
    }
    assert_eq!(cluster.master_after(0), before, "no election was necessary");
    assert_eq!(clients.failures(), [""; 0]);
    clients.check(&cluster);

    // New connections use the new secret alone.
    cluster.processes.restart((before.0 + 1) % 3).expect("it starts again");
    cluster.ready();

    assert!(ask(&cluster, &["node", "demote", cluster.processes.label((before.0 + 1) % 3)]).status.success());
    for event in ["secrets-changed", "voters-changed"] {
        cluster.until(event, || std::fs::read_to_string(&audit).is_ok_and(|log| log.contains(event)));
    }
}

#[test]
#[ignore = "slow"]
fn nodes_use_the_certificates_of_an_organisation_if_they_are_for_both_sides() {
    let folder = tempfile::tempdir().expect("a temporary folder");
    write(&folder.path().join("secret"), &[&secret()]);
    let script = |usage: &str| {
        let new = "openssl req -x509 -newkey ed25519 -nodes";
        format!(
            "{new} -subj /CN=authority -keyout ca.key -out ca && {new} -subj /CN=node -keyout key -out cert -CA ca \
             -CAkey ca.key -days 3 -addext basicConstraints=CA:FALSE -addext extendedKeyUsage={usage}"
        )
    };
    let issue = |usage| Command::new("sh").args(["-c", &script(usage)]).current_dir(&folder).output();
    let files = [("secret", "secret"), ("tls-cert", "cert"), ("tls-key", "key"), ("tls-ca", "ca")];
    let flags = files.map(|(flag, file)| format!("--{flag}={}", folder.path().join(file).display()));
    if !issue("serverAuth").is_ok_and(|issued| issued.status.success()) {
        return skipped("`openssl` 3 is needed");
    }
    let doctor = [&["doctor", "--listen=127.0.0.1:0", "--http=127.0.0.1:0"], &flags.each_ref().map(String::as_str)[..]];
    let findings = out(&tenure(&doctor.concat(), folder.path()));
    assert!(findings.contains("clientAuth"), "{findings}");

    assert!(issue("serverAuth,clientAuth").expect("it has run before").status.success());
    let cluster = TestCluster::with(|settings| settings.flags = flags.into());
    cluster.put("linked", "yes").expect("a quorum is here");
    let expiring = ["n1", "n2", "n3"].map(|node| format!("warning: the certificate of {node} expires within 3 days"));
    cluster
        .until("one node reports the certificates of all", || cluster.problems(&ProblemCode::Certificate) == expiring);
    let [start, expiry] = ["process_start_time_seconds", "tenure_certificate_expiry_seconds"]
        .map(|series| cluster.metric(0, series).expect("the node has the metric"));
    assert_eq!((expiry - start + 43_200) / 86_400, 3, "the certificate was issued for three days");
}

#[test]
#[ignore = "slow"]
fn a_node_with_an_old_secret_names_it_and_suggests_no_recovery() {
    let folder = tempfile::tempdir().expect("a temporary folder");
    let file = folder.path().join("test.secret");
    write(&file, &[&secret()]);
    let mut cluster = TestCluster::with(|settings| settings.flags = vec![format!("--secret={}", file.display())]);
    cluster.stop(2);
    // The running nodes keep their secret, because they get no signal.
    write(&file, &[&secret()]);
    cluster.processes.restart(2).expect("it starts again");
    let node = format!("--node={}", cluster.processes.http(2));
    cluster.until("the node blames its secret", || {
        let status = tenure(&[&node, "--timeout=2s", "status"], folder.path());
        let told = out(&status) + &err(&status);
        told.contains("different secret") && !told.contains("recover")
    });
}

#[test]
fn a_secret_is_for_its_owner_only() {
    let folder = tempfile::tempdir().expect("a temporary folder");
    let file = folder.path().join("photos.secret");
    let mut redirected = command(&["secret", "new"], folder.path());
    let status = redirected.stdout(File::create(&file).expect("the folder is there")).status();
    assert!(status.expect("the binary is there").success());
    assert_eq!(mode(&file), 0o600);
    assert!(std::fs::read_to_string(&file).expect("it is text").trim_end().parse::<Secret>().is_ok());

    let path = file.to_str().expect("a plain path");
    let again = tenure(&["secret", "new", path], folder.path());
    assert_eq!(again.status.code(), Some(6), "{}", err(&again));
    let other = folder.path().join("other.secret");
    assert!(tenure(&["secret", "new", other.to_str().expect("a plain path")], folder.path()).status.success());
    assert_eq!(mode(&other), 0o600);

    set_permissions(&file, Permissions::from_mode(0o644)).expect("it is ours");
    let refused = tenure(&["node", "--ephemeral", "--http=127.0.0.1:0", "--secret", path], folder.path());
    assert_eq!((refused.status.code(), out(&refused).as_str()), (Some(2), ""));
    assert!(err(&refused).contains(&format!("chmod 600 {path}")), "{}", err(&refused));
}

#[test]
fn a_node_beyond_loopback_needs_a_secret() {
    let folder = tempfile::tempdir().expect("a temporary folder");
    let node = ["node", "--ephemeral", "--http=127.0.0.1:0", "--listen=0.0.0.0:0"];
    let mut node: Command = command(&node, folder.path());
    let refused = node.env_remove("TENURE_SECRET_FILE").output().expect("the binary is there");
    assert_eq!(refused.status.code(), Some(2), "{}", err(&refused));
    for part in ["tenure secret new > ", "tenure node --secret ", "--insecure"] {
        assert!(err(&refused).contains(part), "{part} is not in {}", err(&refused));
    }
}

/// Returns true if a process handles SIGHUP itself.
fn handles_hangups(pid: Pid) -> bool {
    let status = std::fs::read_to_string(format!("/proc/{pid}/status")).unwrap_or_default();
    let mask = status.lines().find_map(|line| line.strip_prefix("SigCgt:")).unwrap_or("0");
    // The lowest bit is signal 1, which is SIGHUP.
    u64::from_str_radix(mask.trim(), 16).expect("it is a mask") & 1 == 1
}

#[test]
#[ignore = "slow"]
fn a_node_that_starts_is_not_ended_by_the_signal_to_read_its_files_again() {
    let folder = tempfile::tempdir().expect("a temporary folder");
    let audit = format!("--audit-log={}", folder.path().join("audit.log").display());
    // The node waits for a join token, so it does not finish its start.
    let args = ["node", "--ephemeral", "--listen=127.0.0.1:0", "--http=127.0.0.1:0", "--join-token=-", &audit];
    let mut node = command(&args, folder.path());
    node.env_remove("TENURE_SECRET_FILE").stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null());
    let mut node = Running(node.spawn().expect("the binary is there"));
    assert!(comes_true(|| handles_hangups(node.pid())), "it does not handle the signal");
    node.signal(Signal::SIGHUP);
    drop(node.0.stdin.take());
    assert_eq!(node.code(), Some(2), "there was no token");
}
