//! Tests of tokens and HTTPS, with the command line.

use std::fs::{self, File};
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::time::Duration;

use axum::Router;
use tenure_api::client::{Cluster, Reply, Request};
use tenure_api::diagnostic::{Code, Diagnostic};
use tokio::net::TcpListener;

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
#[ignore = "slow"]
fn a_node_with_a_new_disk_says_what_it_waits_for_and_doubts_no_token() {
    let mut cluster = TestCluster::start();
    let (context, node) = (cluster.processes.folder().to_owned(), cluster.processes.http(0).to_string());
    let file = context.join("team.token");
    create(&cluster, &["team", "--role=submitter", "--node", &node], &context, &file);
    cluster.processes.kill_all();
    cluster.processes.wipe(0).expect("the directory can be removed");
    cluster.processes.restart(0).expect("the node starts");
    let put = ["kv", "put", "a", "1", "--node", &node, "--token-file", text(&file), "--timeout=5s"];
    cluster.until("the node names the missing nodes", || {
        let error = err(&tenure(&put, &context));
        assert!(!error.contains("revoked"), "{error}");
        error.contains("no answer yet from")
    });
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

/// Starts a mock of a node that accepts every request, or refuses every request with this code.
async fn mock_node(refusal: Option<Code>) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let address = listener.local_addr().expect("it is bound").to_string();
    let respond = move || {
        let refused = |code| Err(Diagnostic::new(code, "the mock refuses"));
        std::future::ready(refusal.map_or(Ok(r#"{"schema":"tenure/v1"}"#), refused))
    };
    let router = Router::new().route("/livez", axum::routing::get(async || "ok\n")).fallback(respond);
    tokio::spawn(async move { axum::serve(listener, router).await });
    address
}

#[tokio::test]
#[ignore = "slow"]
async fn a_refusal_of_the_token_ends_no_request_that_another_node_accepts() {
    let (stray, well) = (mock_node(Some(Code::Unauthorized)).await, mock_node(None).await);
    let cluster = || Cluster::new([stray.clone(), well.clone()]).timeout(Duration::from_mins(1));
    for request in [Request::get("/v1/status"), Request::post("/v1/tasks"), Request::post("/v1/txn").with_random_key()]
    {
        let reply: Reply = cluster().send(request).await.expect("the second node accepts it");
        assert_eq!(reply.node, well);
    }
    let renewal = cluster().send_hedged(Request::get("/v1/status")).await;
    assert_eq!(renewal.expect("the second node accepts it").node, well);
}

#[tokio::test]
#[ignore = "slow"]
async fn a_token_that_no_node_accepts_is_refused_before_the_timeout() {
    let (one, two) = (mock_node(Some(Code::Unauthorized)).await, mock_node(Some(Code::Unauthorized)).await);
    let cut_off = mock_node(Some(Code::NoQuorum)).await;
    let cluster = |nodes: Vec<String>| Cluster::new(nodes).timeout(Duration::from_hours(1)).patient();
    let (majority, minority) = (cluster(vec![one.clone(), cut_off.clone(), two]), cluster(vec![one, cut_off]));
    let requests = async {
        [
            majority.send(Request::get("/v1/status")).await,
            majority.send_hedged(Request::get("/v1/status")).await,
            minority.send(Request::get("/v1/status")).await,
        ]
    };
    for outcome in tokio::time::timeout(Duration::from_mins(1), requests).await.expect("no request waits") {
        assert_eq!(outcome.expect_err("no node accepts it").code, Code::Unauthorized);
    }
}
