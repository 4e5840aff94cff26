//! Tests of traces, with real processes and a collector on loopback.

use std::sync::Arc;

use axum::Router;
use axum::routing::post;
use parking_lot::Mutex;
use serde_json::Value;

use crate::command_line::{err, out};
use crate::support::{BINARY, TestCluster, command, write_script};

#[test]
fn one_trace_leads_from_the_caller_through_a_failover_to_the_result() {
    let folder = tempfile::tempdir().expect("a temporary folder");
    let listener = std::net::TcpListener::bind("127.0.0.1:0").expect("a free port");
    let variables = format!(
        "OTEL_EXPORTER_OTLP_ENDPOINT=http://{} OTEL_EXPORTER_OTLP_PROTOCOL=http/json OTEL_BSP_SCHEDULE_DELAY=50 \
         OTEL_RESOURCE_ATTRIBUTES=service.name=orders",
        listener.local_addr().expect("it is bound")
    );
    let program = write_script(folder.path(), &format!("export {variables} NO_PROXY=127.0.0.1; exec {BINARY} \"$@\""));
    let mut cluster = TestCluster::with(|settings| settings.program = program);
    let spans = Arc::new(Mutex::new(Vec::new()));
    cluster.spawn(collect(listener, spans.clone()));

    // The first attempt fails when the master is dead. It runs on another node, which lives to send its span.
    let (master, epoch) = cluster.master_after(0);
    let worker = cluster.processes.label((master + 1) % 3).to_owned();
    let (node, needs) = (cluster.processes.http((master + 2) % 3).to_string(), format!("name={worker}"));
    let ledger = cluster.ledger("attempts");
    let (begins, waits) = (ledger.append("begun"), ledger.until_open());
    let script =
        format!("{begins}; {waits}; case $TENURE_ATTEMPT in *#1) exit 1;; esac; echo $TRACEPARENT $TRACESTATE");
    let payload = serde_json::json!({"command": ["sh", "-c", script]}).to_string();
    let mut submit = command(&["--node", &node, "submit", "exec", &payload, "--needs", &needs], folder.path());
    submit.env("TRACESTATE", STATE);
    let submitted = submit.env("TRACEPARENT", format!("00-{TRACE}-{CALLER}-01")).output().expect("the binary is there");
    assert!(submitted.status.success(), "{}", err(&submitted));
    cluster.until("the first attempt begins", || !ledger.lines().is_empty());
    cluster.processes.kill(master);
    cluster.master_after(epoch);
    ledger.open();
    let output = cluster.ended(&out(&submitted)).output.expect("it has printed its span");

    let named =
        |name: &str| -> Vec<Value> { spans.lock().iter().filter(|span| span["name"] == name).cloned().collect() };
    cluster.until("all spans arrive", || ["submit", "attempt", "result"].map(|name| named(name).len()) == [1, 2, 1]);
    let (submit, attempts, result) = (&named("submit")[0], named("attempt"), &named("result")[0]);
    assert!(spans.lock().iter().all(|span| span["traceId"] == TRACE && span["traceState"] == STATE));
    assert!(output.contains(STATE), "{output}");
    assert_eq!(submit["parentSpanId"], CALLER);
    assert!(attempts.iter().all(|attempt| attempt["parentSpanId"] == submit["spanId"]), "{attempts:#?}");
    assert_eq!(result["parentSpanId"], attempts[1]["spanId"]);
    assert_eq!([&attempts[0], &attempts[1], result].map(|span| span["status"]["code"] == ERROR), [true, false, false]);
    assert!(output.contains(&format!("{TRACE}-{}", attempts[1]["spanId"].as_str().expect("it is text"))), "{output}");

    // The decision not to sample reaches the command, too.
    let mut submit = command(&["--node", &node, "submit", "exec", &payload], folder.path());
    let submitted = submit.env("TRACEPARENT", format!("00-{TRACE}-{CALLER}-00")).output().expect("the binary is there");
    let output = cluster.ended(&out(&submitted)).output.expect("it has printed its span");
    assert!(output.contains(TRACE) && output.contains("-00"), "{output}");
}

#[test]
fn a_node_without_root_certificates_exports_over_plain_http() {
    let (folder, no_roots) = (tempfile::tempdir().expect("there is room"), tempfile::tempdir().expect("there is room"));
    let listener = std::net::TcpListener::bind("127.0.0.1:0").expect("a free port");
    let variables = format!(
        "OTEL_EXPORTER_OTLP_ENDPOINT=http://{} OTEL_EXPORTER_OTLP_PROTOCOL=http/json OTEL_BSP_SCHEDULE_DELAY=50 \
         OTEL_SERVICE_NAME=orders SSL_CERT_FILE=/dev/null SSL_CERT_DIR={}",
        listener.local_addr().expect("it is bound"),
        no_roots.path().display()
    );
    let program = write_script(folder.path(), &format!("export {variables} NO_PROXY=127.0.0.1; exec {BINARY} \"$@\""));
    let cluster = TestCluster::with(|settings| (settings.program, settings.nodes) = (program, 1));
    let spans = Arc::new(Mutex::new(Vec::new()));
    cluster.spawn(collect(listener, spans.clone()));
    cluster.ended(&cluster.submit_script("true"));
    cluster.until("a span arrives", || spans.lock().iter().any(|span| span["name"] == "attempt"));
}

/// Serves as a collector, and appends the spans that it receives.
async fn collect(listener: std::net::TcpListener, spans: Arc<Mutex<Vec<Value>>>) {
    let receive = move |body: String| async move {
        let sent: Value = serde_json::from_str(&body).expect("it is JSON");
        let list = |value: &Value, name: &str| value[name].as_array().cloned().unwrap_or_default();
        let is_ours = |resource: &Value| resource["resource"].to_string().contains(r#""orders""#);
        let scopes =
            list(&sent, "resourceSpans").into_iter().filter(is_ours).flat_map(|resource| list(&resource, "scopeSpans"));
        spans.lock().extend(scopes.flat_map(|scope| list(&scope, "spans")));
    };
    listener.set_nonblocking(true).expect("it is a socket");
    let listener = tokio::net::TcpListener::from_std(listener).expect("there is a runtime");
    axum::serve(listener, Router::new().route("/v1/traces", post(receive))).await.expect("it serves");
}

const TRACE: &str = "0123456789abcdef0123456789abcdef";

const STATE: &str = "one=1,two=2";

/// The span of the caller.
const CALLER: &str = "00000000000000c1";

/// The status of a span that has failed.
const ERROR: u8 = 2;
