//! Tests of tokens and HTTPS, with the command line.

use std::fs::{self, File};
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use crate::command_line::{err, out};
use crate::support::{TestCluster, command, tenure};

/// Creates a token in a file, as soon as the cluster has risen to the version that has tokens. Returns the token.
fn create(cluster: &TestCluster, args: &[&str], context: &Path, file: &Path) -> String {
    cluster.until("the token is created", || {
        let output = File::create(file).expect("the folder is there");
        command(&[&["token", "new"][..], args].concat(), context).stdout(output).status().expect("it starts").success()
    });
    assert_eq!(fs::metadata(file).expect("it is there").permissions().mode() & 0o777, 0o600);
    fs::read_to_string(file).expect("it is text").trim_end().to_owned()
}

fn text(path: &Path) -> &str {
    path.to_str().expect("a plain path")
}

#[test]
fn a_node_that_requires_tokens_gives_the_first_one_through_its_socket() {
    let folder = tempfile::tempdir().expect("a temporary folder");
    let context = folder.path();
    let [socket, file, secret] = ["http.sock", "worker.token", "test.secret"].map(|name| context.join(name));
    assert!(tenure(&["secret", "new", text(&secret)], context).status.success());
    let cluster = TestCluster::with(|settings| {
        settings.nodes = 1;
        settings.flags = vec![
            "--require-token".into(),
            format!("--secret={}", secret.display()),
            format!("--http-socket={}", socket.display()),
        ];
    });
    let (node, unix) = (cluster.processes.http(0).to_string(), format!("unix:{}", socket.display()));
    let refused = tenure(&["status", "--node", &node], context);
    assert_eq!(refused.status.code(), Some(77), "{}", err(&refused));

    let token = create(&cluster, &["worker", "--role=submitter", "--node", &unix], context, &file);
    let saved = tenure(&["context", "add", "test", "--node", &node, "--token-file", text(&file)], context);
    assert!(saved.status.success(), "{}", err(&saved));
    let put = tenure(&["kv", "put", "color", "blue"], context);
    assert!(put.status.success(), "{}", err(&put));
    let refused = tenure(&["token", "ls"], context);
    assert_eq!(refused.status.code(), Some(77));
    assert!(err(&refused).contains("the role admin"), "{}", err(&refused));

    let listed = tenure(&["token", "ls", "--node", &unix, "-o", "name"], context);
    assert_eq!(out(&listed), "worker");
    assert!(tenure(&["token", "revoke", "worker", "--node", &unix], context).status.success());
    let refused = tenure(&["kv", "get", "color"], context);
    assert_eq!(refused.status.code(), Some(77), "{}", err(&refused));
    let log = fs::read_to_string(cluster.processes.log(0)).expect("it has a log");
    assert!(token.starts_with("tenure-token-") && !log.contains(&token));
}

#[test]
fn a_client_needs_the_authority_of_the_secret() {
    let folder = tempfile::tempdir().expect("a temporary folder");
    let context = folder.path();
    let [secret, authority, file] = ["test.secret", "test.pem", "reader.token"].map(|name| context.join(name));
    assert!(tenure(&["secret", "new", text(&secret)], context).status.success());
    let printed = tenure(&["secret", "authority", text(&secret), "--cluster=test"], context);
    let assumed = err(&tenure(&["secret", "authority", text(&secret)], context));
    assert!(assumed.contains("cluster name `tenure`") && printed.stderr.is_empty(), "{assumed}");
    fs::write(&authority, out(&printed)).expect("the folder is there");
    let cluster = TestCluster::unready(|settings| {
        settings.nodes = 1;
        settings.flags = vec![format!("--secret={}", secret.display()), "--https".into(), "--require-token".into()];
    });
    let node = format!("https://{}", cluster.processes.http(0));

    let with_secret = ["reader", "--role=observer", "--node", &node, "--cluster=test", "--secret", text(&secret)];
    create(&cluster, &with_secret, context, &file);
    let status = ["status", "--node", &node, "--token-file", text(&file)];
    let answered = tenure(&[&status[..], &["--ca", text(&authority)]].concat(), context);
    assert!(answered.status.success(), "{}", err(&answered));
    let refused = tenure(&status, context);
    assert_eq!(refused.status.code(), Some(3));
    let error = err(&refused);
    assert!(error.contains("--context NAME, or --ca") && !error.contains("tenure dev"), "{error}");
}
