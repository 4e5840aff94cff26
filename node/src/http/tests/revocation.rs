//! Tests of requests that wait, and of streams, while their token ends.

use tenure_api::client::Credentials;
use tenure_protocol::access::Access;
use tenure_protocol::access::ClientRole::{self, Observer, Submitter};

use super::two_teams::{TwoTeams, status, unlimited};
use super::*;

/// Sends a request of `alpha`, and does not wait for the response.
async fn begin(teams: &TwoTeams, role: ClientRole, request: &str) -> Listener {
    let mut connection = TcpStream::connect(teams.fixture.server.address()).await.unwrap();
    let request = teams.alpha.request(role, &teams.fill(request, &teams.alpha));
    connection.write_all(request.as_bytes()).await.unwrap();
    Listener { connection, heard: String::new() }
}

/// Returns the whole response, when the node has closed the connection.
async fn finish(Listener { mut connection, mut heard }: Listener) -> String {
    // A broken connection is an end, too.
    let read = tokio::time::timeout(Duration::from_secs(30), connection.read_to_string(&mut heard)).await;
    assert!(read.is_ok(), "it does not end: {heard}");
    heard
}

#[tokio::test]
async fn a_revocation_ends_each_stream_and_each_wait() {
    let (teams, mut waits, mut streams) = (TwoTeams::new().await, Vec::new(), Vec::new());
    let member = "GET /v1/shards/@pregions/members/@session";
    let member = format!("{member}?after={}&wait=60s", teams.ask(member).await["revision"]);
    for request in [
        "GET /v1/tasks/@running?wait=60s",
        "GET /v1/tasks?ended=@running&wait=60s",
        "GET /v1/tasks/@running/logs?offset=15&wait=60s",
        "GET /v1/kv?watch&wait=60s",
        "GET /v1/shards/@pempty?after=0&wait=60s",
        &member,
        r#"POST /v1/actors/@paccount/alice/call {"message": 1}"#,
        "GET /v1/events?after=99&wait=60s",
        r#"POST /v1/workers/@worker/poll {"held": [@fence], "wait_ms": 60000}"#,
        r#"POST /v1/workers/@worker/heartbeat {"held": [@fence], "wait_ms": 60000}"#,
    ] {
        waits.push(begin(&teams, Submitter, request).await);
    }
    for path in ["/v1/members?watch", "/v1/events?watch", "/v1/locks/@pheld?watch", "/v1/kv?watch&snapshot"] {
        let mut stream = begin(&teams, Submitter, &format!("GET {path}")).await;
        stream.until("alpha.").await;
        streams.push(stream);
    }
    unlimited(&teams.fixture).revoke_token("alpha-submitter").await.unwrap();
    for wait in waits {
        let answer = finish(wait).await;
        assert_eq!(status(&answer), 401, "{answer}");
    }
    for stream in streams {
        let answer = finish(stream).await;
        assert!(
            answer.contains("event: problem") && answer.contains("revoked") && !answer.contains("bravo"),
            "{answer}"
        );
    }
}

#[tokio::test]
async fn output_that_is_written_after_the_revocation_is_not_sent() {
    let teams = TwoTeams::new().await;
    let mut stream = begin(&teams, Observer, "GET /v1/tasks/@running/logs?follow").await;
    stream.until("secret of alpha").await;
    unlimited(&teams.fixture).revoke_token("alpha-observer").await.unwrap();
    let output = teams.fill(r#"POST /v1/workers/@worker/log {"fence": @fence, "output": "too late"}"#, &teams.alpha);
    assert_eq!(status(&teams.send(Submitter, &output).await), 200);
    let answer = finish(stream).await;
    assert!(!answer.contains("too late"), "{answer}");
    assert!(!answer.ends_with("0\r\n\r\n"), "the output looks complete: {answer}");
}

#[tokio::test]
async fn a_waiting_worker_gets_no_task_from_after_the_revocation() {
    let teams = TwoTeams::new().await;
    let poll = begin(&teams, Submitter, r#"POST /v1/workers/@worker/poll {"held": [@fence], "wait_ms": 60000}"#).await;
    let task = teams.alpha.submit(&teams.fixture).await;
    // One thread serves all requests, so the poll waits when this one is answered.
    teams.ask("GET /v1/access").await;
    unlimited(&teams.fixture).revoke_token("alpha-submitter").await.unwrap();
    let fence = teams.alpha.start(&teams.fixture, task);
    let answer = finish(poll).await;
    assert_eq!(status(&answer), 401, "{answer}");
    let worker = teams.fill("@worker", &teams.alpha);
    assert!(teams.fixture.http_workers.held(&worker, fence).is_none(), "the attempt counts as begun");
}

#[tokio::test]
async fn a_waiting_claim_leaves_its_line_with_its_token() {
    let teams = TwoTeams::new().await;
    let session = teams.ask(r#"POST /v1/sessions {"ttl_ms": 600000}"#).await["session"].clone();
    let request = format!("POST /v1/locks/@pheld {}", json!({ "session": session, "wait_ms": 60_000 }));
    let claim = begin(&teams, Submitter, &request).await;
    let until_waiting = async |count: u32| {
        let looks = async { while teams.ask("GET /v1/locks/@pheld").await["waiting"] != count {} };
        tokio::time::timeout(Duration::from_secs(30), looks).await.expect("the line changes");
    };
    until_waiting(1).await;
    unlimited(&teams.fixture).revoke_token("alpha-submitter").await.unwrap();
    assert_eq!(status(&finish(claim).await), 401);
    until_waiting(0).await;
}

#[tokio::test]
async fn a_stream_ends_when_its_token_expires() {
    let TwoTeams { fixture, .. } = TwoTeams::new().await;
    let access = Access { role: Observer, prefix: String::new() };
    let token = unlimited(&fixture).create_token("short", access, Some(Duration::from_secs(10))).await.unwrap();
    let mut connection = TcpStream::connect(fixture.server.address()).await.unwrap();
    let request = asks("GET /v1/events?watch", &format!("authorization: Bearer {}\r\n", token.as_str()));
    connection.write_all(request.as_bytes()).await.unwrap();
    let mut stream = Listener { connection, heard: String::new() };
    stream.until("event: progress").await;
    fixture.toy.pass(Duration::from_secs(11));
    assert!(finish(stream).await.contains("expired"));
}

#[tokio::test]
async fn a_client_learns_that_it_has_revoked_its_own_token() {
    let TwoTeams { fixture, .. } = TwoTeams::new().await;
    let token = unlimited(&fixture).create_token("chief", Access::all(), None).await.unwrap();
    let text = token.as_str().to_owned();
    let chief = fixture.cluster.clone().with(Credentials::default().token(token));
    chief.send(Request::new(Method::DELETE, "/v1/tokens/chief")).await.unwrap();
    let refusal = chief.get::<Value>("/v1/status").await.unwrap_err();
    assert_eq!(refusal.code, Code::Unauthorized);
    assert!(!format!("{refusal:?} {chief:?}").contains(&text));
}
