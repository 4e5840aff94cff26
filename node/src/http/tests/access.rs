//! Tests of tokens: the clients that need one, and the requests that it allows.

use tenure_api::client::Credentials;
use tenure_protocol::access::{Access, ClientRole};

use super::*;
use crate::fixtures::keyring;

/// Returns a server whose clients need tokens.
fn guarded() -> Fixture {
    protected(None, |settings| settings.needs_token = true)
}

impl Fixture {
    /// Returns a client of the library in the node itself.
    fn own(&self) -> Client {
        Client::new(self.toy.clone(), tenure_protocol::Profile::WAN)
    }

    /// Creates a token, and returns a client that sends it.
    async fn holder(&self, name: &str, role: ClientRole, prefix: &str) -> Cluster {
        let access = Access { role, prefix: prefix.to_owned() };
        let token = self.own().create_token(name, access, None).await.unwrap();
        self.cluster.clone().with(Credentials::default().token(token))
    }
}

fn put(key: &str) -> Request {
    Request::new(Method::PUT, format!("/v1/kv/{key}")).bytes("v")
}

fn submit(kind: &str) -> Request {
    Request::post("/v1/tasks").json(&json!({ "kind": kind, "queue": true }))
}

/// Sends a request that is refused, and returns the reason.
async fn refused(client: &Cluster, request: Request) -> String {
    let error = client.send(request).await.unwrap_err();
    assert_eq!(error.code, Code::Forbidden, "{error:?}");
    error.message
}

/// Sends a request once, and returns the code of its error, if it has one.
async fn refusal(client: &Cluster, request: Request) -> Option<Code> {
    client.send_to(&client.nodes()[0], request).await.err().map(|error| error.code)
}

#[tokio::test]
async fn without_a_token_there_are_only_health_checks() {
    let fixture = guarded();
    assert_eq!(fixture.once(Request::get("/livez")).await.unwrap().status, 200);
    for path in ["/v1/status", "/v1/kv", "/metrics", "/", "/nowhere", "/livez/"] {
        let error = fixture.once(Request::get(path)).await.unwrap_err();
        assert_eq!(error.code, Code::Unauthorized, "{path}");
        assert!(error.hint.unwrap().contains("--token-file"), "{path}");
    }
    let request =
        "GET /v1/status HTTP/1.1\r\nhost: a\r\nconnection: close\r\nauthorization: Bearer tenure-token-x\r\n\r\n";
    let answer = fixture.raw(request).await;
    assert!(answer.starts_with("HTTP/1.1 401") && answer.contains("www-authenticate: Bearer"), "{answer}");
    assert!(!answer.contains("tenure-token-x"), "{answer}");
}

#[tokio::test]
async fn an_answer_without_a_token_closes_the_connection() {
    let fixture = guarded();
    for (path, status) in [("/livez", "200"), ("/v1/status", "401")] {
        // This reads until the server closes the connection.
        let answer = fixture.raw(format!("GET {path} HTTP/1.1\r\nhost: a\r\n\r\n")).await;
        let head = answer.to_ascii_lowercase();
        assert!(head.starts_with(&format!("http/1.1 {status}")) && head.contains("connection: close"), "{answer}");
    }
}

#[tokio::test]
async fn a_refusal_names_the_role_that_is_needed() {
    let fixture = guarded();
    let observer = fixture.holder("observer", ClientRole::Observer, "").await;
    let own: types::OwnAccess = observer.get("/v1/access").await.unwrap();
    assert_eq!((own.token.as_deref(), own.role.as_str()), (Some("observer"), "observer"));
    observer.get::<Value>("/v1/status").await.unwrap();
    observer.get::<Value>("/v1/tasks").await.unwrap();
    assert!(refused(&observer, put("a")).await.contains("the role submitter"));

    let submitter = fixture.holder("submitter", ClientRole::Submitter, "").await;
    submitter.send(put("a")).await.unwrap();
    submitter.send(submit("report")).await.unwrap();
    assert!(refused(&submitter, submit("exec")).await.contains("the role operator"));
    let batch = json!({ "tasks": [{ "kind": "report", "queue": true }, { "kind": "exec", "queue": true }] });
    assert!(refused(&submitter, Request::post("/v1/tasks:batch").json(&batch)).await.contains("the role operator"));

    let operator = fixture.holder("operator", ClientRole::Operator, "").await;
    operator.send(submit("exec")).await.unwrap();
    let new = Request::post("/v1/tokens").json(&json!({ "name": "new", "role": "observer" }));
    let found = Request::post("/v1/found").json(&json!({ "without": [] }));
    for request in [new.clone(), found] {
        assert!(refused(&operator, request).await.contains("the role admin"));
    }
    assert!(refused(&operator, Request::get("/v1/backup")).await.contains("needs the role backup"));

    let nightly = fixture.holder("nightly", ClientRole::Backup, "").await;
    nightly.send(Request::get("/v1/backup")).await.unwrap();
    assert!(refused(&nightly, new.clone()).await.contains("the role admin"));
    assert!(refused(&nightly, put("a")).await.contains("the role submitter"));

    let admin = fixture.holder("admin", ClientRole::Admin, "").await;
    let created: types::CreatedToken = admin.send(new).await.unwrap().json().unwrap();
    let token = created.token.parse().unwrap();
    fixture.cluster.clone().with(Credentials::default().token(token)).get::<Value>("/v1/status").await.unwrap();
}

#[tokio::test]
async fn the_metrics_have_refused_requests_and_the_expiry_of_tokens_within_the_prefix() {
    let (fixture, begin) = (guarded(), tenure_security::unix_time());
    for (name, prefix) in [("resizer", "photos/"), ("cutter", "videos/")] {
        let access = Access { role: ClientRole::Submitter, prefix: prefix.into() };
        fixture.own().create_token(name, access, Some(Duration::from_hours(24))).await.unwrap();
    }
    let (photos, revoked) =
        (fixture.holder("a", ClientRole::Submitter, "photos/").await, fixture.holder("b", ClientRole::Admin, "").await);
    fixture.own().revoke_token("b").await.unwrap();
    let address = fixture.server.address().to_string();
    revoked.send_to(&address, put("photos/a")).await.unwrap_err();
    for key in ["photos/a", "photos/b", "videos/c"] {
        assert_eq!(photos.send_to(&address, put(key)).await.is_ok(), key != "videos/c");
    }

    let page = String::from_utf8(photos.send(Request::get("/metrics")).await.unwrap().body.to_vec()).unwrap();
    views::metric_labels::check(&page);
    let value = |series: &str| page.lines().find_map(|line| line.strip_prefix(series)?.trim().parse::<u64>().ok());
    let statuses = [401, 403, 503].map(|status| value(&format!(r#"tenure_http_requests_total{{status="{status}"}}"#)));
    assert_eq!(statuses, [Some(1), Some(1), Some(0)], "{page}");
    assert_eq!(value(r#"tenure_http_request_seconds_count{method="PUT",route="/v1/kv/{*key}"}"#), Some(3), "{page}");
    let expiry = value(r#"tenure_token_expiry_seconds{token="resizer",prefix="photos/"}"#).unwrap();
    assert!((begin + 86_399..=tenure_security::unix_time() + 86_400).contains(&expiry), "{page}");
    assert_eq!(page.matches("\ntenure_token_expiry_seconds").count(), 1, "{page}");
}

#[tokio::test]
async fn a_server_that_others_reach_without_encryption_creates_no_token() {
    let (toy, stopping) = (Toy::new(), CancellationToken::new());
    let node = toy_node(&toy, &Arc::new(HttpWorkers::new(&Offer::default().into())));
    let tokens = Arc::new(crate::http::access::admission::KnownTokens::new(node.clone(), None));
    let state = HttpState::new(node, STREAMS, stopping.clone(), false);
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    listener.set_nonblocking(true).unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let app = router(state, ClientAdmission { tokens, exempt: Exempt::Everyone });
    let bounds = listening::ConnectionLimits::of_this_process();
    tokio::spawn(listening::serve(listener, None, None, app, bounds, Budget::default(), stopping));
    let cluster = Cluster::new([address.clone()]);
    let worker = json!({ "role": "worker", "ttl_ms": 600_000 });
    for (path, body) in [("/v1/tokens", json!({ "name": "a", "role": "observer" })), ("/v1/join-tokens", worker)] {
        let error = cluster.send_to(&address, Request::post(path).json(&body)).await.unwrap_err();
        assert_eq!(error.code, Code::Foreign, "{path}: {error:?}");
    }
}

#[tokio::test]
async fn the_audit_log_has_refused_clients_and_the_acts_of_tokens() {
    let lines = tenure_security::audit::follow();
    let fixture = guarded();
    let admin = fixture.holder("chief", ClientRole::Admin, "").await;
    let new = json!({ "name": "audited", "role": "observer" });
    admin.send(Request::post("/v1/tokens").json(&new)).await.unwrap();
    fixture.own().revoke_token("audited").await.unwrap();
    let kim = fixture.holder("kim", ClientRole::Admin, "").await;
    for request in [
        submit("order"),
        Request::post("/v1/tasks/t1/signals/approval").json(&json!({ "value": "private" })),
        Request::post("/v1/tasks/t1/signals/item/queue").json(&json!({ "value": "private" })),
        Request::post("/v1/tasks:purge").json(&json!({ "all": true })),
        Request::new(Method::PUT, "/v1/jobs/batch"),
        Request::new(Method::DELETE, "/v1/jobs/batch"),
        Request::new(Method::DELETE, "/v1/quota/photos"),
    ] {
        kim.send(request).await.unwrap();
    }
    kim.open("/v1/backup").await.unwrap();
    fixture.once(Request::get("/v1/status")).await.unwrap_err();
    // Other tests record events, too.
    let lines: Vec<String> = lines.try_iter().collect();
    let of_kim: Vec<&String> = lines.iter().filter(|line| line.ends_with(r#""by":"kim"}"#)).collect();
    let events = ["task-signalled", "task-signalled", "tasks-purged", "job-removed", "quota-set", "backup-started"];
    assert_eq!(of_kim.len(), events.len(), "{of_kim:?}");
    for (line, event) in of_kim.iter().zip(events) {
        assert!(line.contains(event) && !line.contains("private"), "{line}");
    }
    let tokens: Vec<&String> = lines.iter().filter(|line| line.contains(r#""name":"audited""#)).collect();
    let [created, revoked] = tokens[..] else { panic!("{lines:?}") };
    assert!(created.ends_with(r#""by":"chief"}"#), "{created}");
    assert!(revoked.ends_with(r#""event":"client-token-revoked","name":"audited"}"#), "through the library: {revoked}");
    let refused = [r#""event":"client-refused","address":"127.0.0.1:"#, "the request has no token"];
    assert!(lines.iter().any(|line| refused.iter().all(|part| line.contains(part))), "{lines:?}");
}

#[tokio::test]
async fn a_prefix_limits_keys_tasks_and_sessions() {
    let fixture = guarded();
    let admin = fixture.holder("admin", ClientRole::Admin, "").await;
    let photos = fixture.holder("photos", ClientRole::Submitter, "photos/").await;
    photos.send(put("photos%2Fa")).await.unwrap();
    photos.get::<Value>("/v1/kv?prefix=photos/").await.unwrap();
    for request in [put("videos%2Fa"), Request::get("/v1/kv?prefix=videos/"), submit("videos/cut")] {
        refused(&photos, request).await;
    }

    let task = |reply: tenure_api::client::Reply| reply.json::<Value>().unwrap()["id"].as_str().unwrap().to_owned();
    let own = task(photos.send(submit("photos/resize")).await.unwrap());
    let other = task(admin.send(submit("videos/cut")).await.unwrap());
    photos.get::<Value>(format!("/v1/tasks/{own}")).await.unwrap();
    assert!(refused(&photos, Request::get(format!("/v1/tasks/{other}"))).await.contains("`photos/`"));
    assert_eq!(photos.get::<Value>("/v1/tasks/t999").await.unwrap_err().code, Code::NotFound);

    let open = |client: Cluster| async move {
        let request = Request::post("/v1/sessions").json(&json!({ "ttl_ms": 60_000 }));
        client.send(request).await.unwrap().json::<types::OpenedSession>().unwrap().session
    };
    let (own, other) = (open(photos.clone()).await, open(admin).await);
    let renewed: types::Session =
        photos.send(Request::new(Method::PUT, format!("/v1/sessions/{own}"))).await.unwrap().json().unwrap();
    assert_eq!(renewed.label, "photos/http");
    refused(&photos, Request::new(Method::DELETE, format!("/v1/sessions/{other}"))).await;
}

#[tokio::test]
async fn a_revoked_token_is_refused_at_once() {
    let fixture = guarded();
    let observer = fixture.holder("observer", ClientRole::Observer, "").await;
    observer.get::<Value>("/v1/status").await.unwrap();
    fixture.own().revoke_token("observer").await.unwrap();
    assert_eq!(observer.get::<Value>("/v1/status").await.unwrap_err().code, Code::Unauthorized);

    let access = Access { role: ClientRole::Observer, prefix: String::new() };
    let token = fixture.own().create_token("short", access, Some(Duration::from_mins(1))).await.unwrap();
    let short = fixture.cluster.clone().with(Credentials::default().token(token));
    short.get::<Value>("/v1/status").await.unwrap();
    fixture.toy.pass(Duration::from_secs(61));
    assert_eq!(short.get::<Value>("/v1/status").await.unwrap_err().code, Code::Unauthorized);
}

#[tokio::test]
async fn a_refused_token_is_refused_again_without_the_cluster() {
    let fixture = guarded();
    let stranger = fixture.cluster.clone().with(Credentials::default().token(tenure_security::Token::generate()));
    assert_eq!(stranger.get::<Value>("/v1/status").await.unwrap_err().code, Code::Unauthorized);
    fixture.toy.has_quorum.store(false, Ordering::SeqCst);
    assert_eq!(stranger.get::<Value>("/v1/status").await.unwrap_err().code, Code::Unauthorized);
}

#[tokio::test]
async fn without_a_quorum_a_token_in_the_nodes_own_data_allows_stale_reads() {
    let fixture = guarded();
    let admin = fixture.holder("admin", ClientRole::Admin, "").await;
    fixture.toy.has_quorum.store(false, Ordering::SeqCst);
    assert_eq!(admin.get::<Value>("/v1/kv?stale").await.unwrap()["stale"], true);
    for path in ["/v1/backup?stale", "/v1/access", "/v1/status", "/v1/members", "/v1/problems", "/metrics"] {
        assert_eq!(refusal(&admin, Request::get(path)).await, None, "{path}");
    }
    for request in [put("a"), put("a?stale"), Request::get("/v1/kv"), Request::get("/v1/backup")] {
        assert_eq!(refusal(&admin, request).await, Some(Code::NoQuorum));
    }
}

#[tokio::test]
async fn without_a_quorum_a_token_keeps_its_role_and_prefix() {
    let fixture = guarded();
    let photos = fixture.holder("photos", ClientRole::Observer, "photos/").await;
    fixture.toy.has_quorum.store(false, Ordering::SeqCst);
    assert_eq!(refusal(&photos, Request::get("/v1/kv?prefix=photos/&stale")).await, None);
    assert_eq!(refusal(&photos, Request::get("/v1/tasks/t99?stale")).await, Some(Code::NotFound));
    for path in ["/v1/kv?prefix=videos/&stale", "/v1/backup?stale", "/v1/tokens?stale"] {
        assert_eq!(refusal(&photos, Request::get(path)).await, Some(Code::Forbidden), "{path}");
    }
}

#[tokio::test]
async fn without_a_quorum_a_token_that_has_ended_in_the_nodes_own_data_is_refused() {
    let fixture = guarded();
    let revoked = fixture.holder("revoked", ClientRole::Admin, "").await;
    revoked.get::<Value>("/v1/status").await.unwrap();
    fixture.own().revoke_token("revoked").await.unwrap();
    let short = fixture.own().create_token("short", Access::all(), Some(Duration::from_mins(1))).await.unwrap();
    let [expired, unknown] = [short, tenure_security::Token::generate()]
        .map(|token| fixture.cluster.clone().with(Credentials::default().token(token)));
    fixture.toy.pass(Duration::from_secs(61));
    fixture.toy.has_quorum.store(false, Ordering::SeqCst);
    for client in [revoked, expired, unknown] {
        for path in ["/v1/kv?stale", "/metrics"] {
            let error = client.send_to(&client.nodes()[0], Request::get(path)).await.unwrap_err();
            assert!(error.code == Code::NoQuorum && error.message.contains("not valid in its own data"), "{error:?}");
        }
    }
}

#[tokio::test]
async fn if_the_quorum_returns_during_a_look_up_the_cluster_refuses_the_token() {
    let fixture = guarded();
    let revoked = fixture.holder("revoked", ClientRole::Admin, "").await;
    fixture.own().revoke_token("revoked").await.unwrap();
    fixture.toy.has_quorum.store(false, Ordering::SeqCst);
    fixture.toy.recovers_during_read.store(true, Ordering::SeqCst);
    let error = revoked.send_to(&revoked.nodes()[0], Request::get("/v1/kv?stale")).await.unwrap_err();
    assert_eq!(error.code, Code::Unauthorized, "{error:?}");
}

#[tokio::test]
async fn a_stream_that_began_without_a_quorum_ends_with_its_token() {
    let fixture = guarded();
    let token = fixture.own().create_token("on-call", Access::all(), None).await.unwrap();
    fixture.toy.has_quorum.store(false, Ordering::SeqCst);
    let mut connection = TcpStream::connect(fixture.server.address()).await.unwrap();
    let request = asks("GET /v1/events?watch&stale", &format!("authorization: Bearer {}\r\n", token.as_str()));
    connection.write_all(request.as_bytes()).await.unwrap();
    let mut stream = Listener { connection, heard: String::new() };
    stream.until("event: progress").await;
    fixture.toy.has_quorum.store(true, Ordering::SeqCst);
    fixture.own().revoke_token("on-call").await.unwrap();
    stream.until("revoked").await;
}

#[tokio::test]
async fn the_metrics_have_the_quotas_of_the_prefixes_that_a_token_may_see() {
    let fixture = guarded();
    for prefix in ["photos/", "videos/"] {
        fixture.own().set_prefix_quota(prefix, Some(1 << 20)).await.unwrap();
    }
    let access = Access { role: ClientRole::Submitter, prefix: "photos/".to_owned() };
    let token = fixture.own().create_token("photos", access, None).await.unwrap();
    let request = asks("GET /metrics", &format!("authorization: Bearer {}\r\n", token.as_str()));
    fixture.cluster.clone().with(Credentials::default().token(token)).send(put("photos%2Fa")).await.unwrap();
    let taken = fixture.own().prefix_quotas().await.unwrap()[0].taken;
    assert!(taken > 0);
    for has_quorum in [true, false] {
        fixture.toy.has_quorum.store(has_quorum, Ordering::SeqCst);
        let page = fixture.raw(&request).await;
        views::metric_labels::check(&page);
        assert!(page.contains("tenure_prefix_quota_bytes{prefix=\"photos/\"} 1048576\n"), "{page}");
        assert!(page.contains(&format!("tenure_prefix_data_bytes{{prefix=\"photos/\"}} {taken}\n")), "{page}");
        assert!(!page.contains("videos/"), "{page}");
        assert_eq!(page.contains("x-stale: true"), !has_quorum, "{page}");
    }
}

#[tokio::test]
async fn a_client_with_the_secret_needs_no_token() {
    let photos = keyring("photos");
    let fixture = protected(Some(photos.clone()), |settings| {
        (settings.is_https, settings.needs_token) = (true, true);
    });
    let address = format!("https://{}", fixture.server.address());
    let client = |credentials| Cluster::new([address.clone()]).with(credentials);
    let with_secret = client(Credentials::default().secret(photos).unwrap());
    assert!(with_secret.get::<types::Tokens>("/v1/tokens").await.unwrap().tokens.is_empty());
    let stranger = client(Credentials::default().secret(keyring("photos")).unwrap());
    let error = stranger.get::<Value>("/livez").await.unwrap_err();
    assert!(error.causes[0].contains("a CA that this client does not know"), "{error:?}");
    let plain = fixture.once(Request::get("/livez")).await.unwrap_err();
    assert!(plain.message.contains("only HTTPS"), "{plain:?}");
}

#[tokio::test]
async fn a_refused_proof_of_the_secret_is_explained() {
    let fixture = protected(Some(keyring("photos")), |settings| settings.needs_token = true);
    let of_another = keyring("photos").prove().unwrap();
    for (proof, words) in [(of_another.as_str(), "another secret"), ("tenure-proof-1-AA", "the clocks differ")] {
        let answer = fixture.raw(asks("GET /v1/status", &format!("authorization: Bearer {proof}\r\n"))).await;
        assert!(answer.starts_with("HTTP/1.1 401") && answer.contains(words), "{answer}");
    }
}
