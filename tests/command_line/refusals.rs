//! Tests of refused requests. HTTP and the command line report the same code, with the matching exit code.

use std::process::Stdio;
use std::time::Duration;

use axum::http::Method;
use serde_json::{Value, json};
use tenure::diagnostic::{Code, Diagnostic};
use tenure_api::client::{Cluster, Reply, Request};
use tenure_api::types::{Claim, NewClaim, TransactionAnswer};

use crate::command_line::{ask, err, out};
use crate::support::{TestCluster, command};

/// A cluster of three nodes. One of them has forgotten the changes before its last snapshot.
struct Refusing {
    cluster: TestCluster,
    ephemeral: String,
}

impl Refusing {
    fn start() -> Self {
        let mut cluster = TestCluster::with(|settings| settings.flags = vec![format!("--snapshot-every={EVERY}")]);
        let (master, _) = cluster.master_after(0);
        let index = (master + 1) % 3;
        for _ in 0..3 * EVERY {
            cluster.put("again", "and again").expect("a quorum is here");
        }
        cluster.until("it has a snapshot", || cluster.status(index).is_some_and(|status| status.log_base > 1));
        cluster.processes.kill(index);
        cluster.processes.restart(index).expect("it starts again");
        cluster.ready();
        let ephemeral = cluster.processes.https()[index].clone();
        Self { cluster, ephemeral }
    }

    fn send(&self, request: Request) -> Result<Reply, Diagnostic> {
        self.cluster.wait(self.cluster.http().send(request))
    }

    /// Checks that this request and this command are refused with this code.
    #[track_caller]
    fn refuses(&self, code: Code, request: Request, verb: &[&str]) {
        let error = self.send(request).expect_err("it is refused");
        assert_eq!(error.code, code, "over HTTP: {error:?}");
        self.refuses_verb(code, verb);
    }

    #[track_caller]
    fn refuses_verb(&self, code: Code, verb: &[&str]) {
        let output = ask(&self.cluster, verb);
        let (said, exit) = (err(&output), i32::from(code.exit()));
        assert_eq!(output.status.code(), Some(exit), "{verb:?}: {said}");
        assert!(said.contains(&format!("code: {} (exit {exit})", code.as_str())), "{verb:?}: {said}");
        assert_eq!(out(&output), "", "{verb:?} prints nothing where a result would stand");
    }
}

#[test]
#[ignore = "slow"]
fn every_refusal_has_one_code_over_http_and_at_the_terminal() {
    let refusing = Refusing::start();
    let put = |path: &str| Request::new(Method::PUT, path).bytes("v");

    // The session has ended.
    let ended = refusing.cluster.open_session("ended");
    refusing.send(Request::new(Method::DELETE, format!("/v1/sessions/{ended}"))).expect("it is ended");
    refusing.refuses(
        Code::NoSession,
        put(&format!("/v1/kv/a?session={ended}")),
        &["kv", "put", "a", "v", "--session", &ended],
    );
    refusing.refuses(Code::NoSession, put(&format!("/v1/sessions/{ended}")), &["session", "kill", &ended]);
    let claim = Request::post("/v1/locks/a").json(&NewClaim { session: ended, ..NewClaim::default() });
    assert_eq!(refusing.send(claim).expect_err("nobody holds it").code, Code::NoSession);

    // Another session holds the lock, and a claim does not exist.
    let session = refusing.cluster.open_session("holder");
    let claim = || Request::post("/v1/locks/a").json(&NewClaim { session: session.clone(), ..NewClaim::default() });
    let grant = refusing.send(claim()).and_then(|reply| reply.json());
    let grant: Claim = grant.expect("it is free");
    refusing.refuses(Code::Held, claim(), &["lock", "a", "--", "true"]);
    refusing.refuses(
        Code::Fenced,
        put("/v1/locks/a/claims/c999999?session=s1"),
        &["fence", "check", &fenced_file(&refusing), "--fence", "7"],
    );
    refusing.refuses_verb(Code::NotFound, &["right", "show", "lock", "nobody"]);
    assert_eq!(out(&ask(&refusing.cluster, &["right", "ls", "lock", "-o", "name"])), "lock a", "what is held is shown");
    assert!(out(&ask(&refusing.cluster, &["right", "show", "lock", "a"])).contains(&session));

    // The fence is of a holder who was replaced. This is a valid transaction whose condition does not hold, not an
    // invalid document.
    let claim_path = format!("/v1/locks/a/claims/{}?session={session}", grant.claim);
    refusing.send(Request::new(Method::DELETE, claim_path.clone())).expect("it is given back");
    assert_eq!(refusing.send(put(&claim_path)).expect_err("it was given back").code, Code::Fenced);
    let late = json!({ "when": [{ "held": "lock a", "fence": grant.fence }], "then": [{ "put": "a", "value": "1" }] });
    let done = refusing.send(Request::post("/v1/txn").json(&late)).and_then(|reply| reply.json());
    let done: TransactionAnswer = done.expect("a condition that does not hold is an answer");
    assert!(!done.held);
    let script = |document: &Value| {
        let script = refusing.cluster.processes.folder().join("transaction.json");
        std::fs::write(&script, document.to_string()).expect("it is written");
        script.display().to_string()
    };
    assert_eq!(ask(&refusing.cluster, &["kv", "txn", &script(&late)]).status.code(), Some(6));
    for (wrong, code) in [
        (json!({ "than": [] }), Code::Usage),
        (json!({ "when": [{ "held": "lock a" }] }), Code::Usage),
        (json!({ "then": [{ "put": "a" }, { "delete": "a" }] }), Code::Invalid),
    ] {
        refusing.refuses(code, Request::post("/v1/txn").json(&wrong), &["kv", "txn", &script(&wrong)]);
    }

    // Limits: the size of a value, and the size of all keys of one session.
    let large = "x".repeat(MAX_VALUE + 1);
    let request = Request::new(Method::PUT, "/v1/kv/a").bytes(large.clone());
    let steps = json!({ "then": [{ "put": "a", "value": large }] });
    refusing.refuses(Code::TooLarge, request, &["kv", "txn", &script(&steps)]);
    fill(&refusing, &session);
    let path = format!("/v1/kv/{}?session={session}", long_name(0, 0));
    refusing.refuses(Code::Quota, put(&path), &["kv", "put", &long_name(0, 0), "v", "--session", &session]);

    // A precondition, and changes that the node has forgotten.
    let request = put("/v1/kv/again").header("if-none-match", "*");
    refusing.refuses(Code::Conflict, request, &["kv", "put", "again", "v", "--if-absent"]);
    let request = Request::get("/v1/kv?watch&from=1&wait=1s");
    let alone = Cluster::new(vec![refusing.ephemeral.clone()]);
    let error = refusing.cluster.wait(alone.send(request)).expect_err("it is forgotten");
    assert_eq!((error.code, error.status(), error.code.exit()), (Code::Compacted, 410, 6));
}

#[test]
#[ignore = "slow"]
fn a_watch_at_the_terminal_goes_on_where_what_happened_is_forgotten() {
    let refusing = Refusing::start();
    let context = tempfile::tempdir().expect("a temporary folder");
    let args = ["--node", &refusing.ephemeral, "kv", "watch", "--from", "1", "--count", "1"];
    let mut watch = command(&args, context.path());
    let watch = watch.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn();
    let watch = watch.expect("the binary is there");
    // Writes continue, so that the watch always gets another change.
    let writer = refusing.cluster.library();
    let writes = refusing.cluster.spawn(async move {
        loop {
            writer.kv().put("news", "v").await.expect("a quorum is here");
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    });
    let output = watch.wait_with_output().expect("it ends after one change");
    writes.abort();
    assert!(output.status.success(), "{output:?}");
    assert!(err(&output).contains("are no longer stored") && err(&output).contains("keys follow"), "{}", err(&output));
    let told = out(&output);
    assert!(told.lines().any(|line| line.contains(" again = and again")), "what is there comes first: {told}");
    assert!(told.lines().last().is_some_and(|line| line.contains(" news = v")), "{told}");
}

/// Returns a file that has seen a greater fence than the cluster has.
fn fenced_file(refusing: &Refusing) -> String {
    let file = refusing.cluster.processes.folder().join("stock.json").display().to_string();
    let check = ask(&refusing.cluster, &["fence", "check", &file, "--fence", "1000000"]);
    assert!(check.status.success(), "{check:?}");
    file
}

/// Writes as many keys as one session may own.
fn fill(refusing: &Refusing, session: &str) {
    let mut left = OWNED_BYTES / long_name(0, 0).len();
    for round in 1.. {
        if left == 0 {
            return;
        }
        let steps = left.min(STEPS);
        let put = |step| json!({ "put": long_name(round, step), "value": "", "session": session });
        let steps: Vec<Value> = (0..steps).map(put).collect();
        left -= steps.len();
        let request = Request::post("/v1/txn").json(&json!({ "then": steps }));
        refusing.send(request).expect("there is room");
    }
}

/// Returns a key with the maximum length.
fn long_name(round: usize, step: usize) -> String {
    format!("{round:0>256}{step:0>256}")
}

/// Number of entries after which these nodes write a snapshot.
const EVERY: u64 = 20;

const MAX_VALUE: usize = tenure_protocol::wire::MAX_VALUE;

const OWNED_BYTES: usize = tenure_state::bounds::MAX_OWNED_BYTES;

const STEPS: usize = tenure_state::bounds::MAX_STEPS;
