//! Tests of the client behind proxies and on slow lines.

use axum::Router;
use axum::body::Body;
use axum::http::{HeaderMap, Method, StatusCode};
use axum::routing::{get, post};
use futures_util::StreamExt as _;
use tokio::net::TcpListener;

use super::*;

pub(super) async fn serve(router: Router) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    tokio::spawn(async move { axum::serve(listener, router).await });
    address
}

#[test]
fn further_addresses_follow_the_first_ones_and_none_is_asked_twice() {
    let cluster = Cluster::new(["a:1".to_owned()]).also(["http://b:1/".to_owned(), "a:1".to_owned()]);
    assert_eq!(cluster.also(["b:1".to_owned()]).nodes(), ["a:1", "b:1"]);
}

#[tokio::test]
async fn the_page_of_a_proxy_is_no_answer_with_any_status() {
    let node = serve(Router::new().fallback(async || DOCUMENT)).await;
    for status in [200, 204, 301, 302, 304, 307, 400, 401, 403, 404, 409, 451] {
        for page in ["<html>log in</html>", "", "{}", r#"{"code": "not-found"}"#] {
            let answer = (StatusCode::from_u16(status).unwrap(), [("location", "/login?state=secret")], page);
            let proxy = serve(Router::new().fallback(async move || answer)).await;
            for request in [Request::get("/v1/kv/a"), Request::get("/readyz"), Request::new(Method::DELETE, "/v1/kv/a")]
            {
                let error = Cluster::new([proxy.clone()]).send(request).await.unwrap_err();
                let said = error.in_a_line();
                assert!(error.code.is_retryable() && said.contains(&format!("a proxy answered {status}")), "{said}");
                assert!(!said.contains("secret"), "{said}");
            }
            for request in [Request::get("/v1/status"), Request::post("/v1/tasks")] {
                assert_eq!(Cluster::new([proxy.clone(), node.clone()]).send(request).await.unwrap().node, node);
            }
        }
    }
}

#[tokio::test]
async fn the_page_of_a_proxy_is_no_backup() {
    let proxy = serve(Router::new().route("/v1/backup", get(async || "log in")).fallback(async || DOCUMENT)).await;
    assert_eq!(Cluster::new([proxy]).open("/v1/backup").await.unwrap_err().code, Code::Unreachable);
}

#[tokio::test]
async fn compression_is_declined_and_a_compressed_value_is_refused() {
    let answer = async |headers: HeaderMap| {
        assert_eq!(headers["accept-encoding"], "identity");
        ([("x-revision", "7"), ("content-encoding", "gzip")], "packed")
    };
    let cluster = Cluster::new([serve(Router::new().fallback(answer)).await]);
    assert!(cluster.send(Request::get("/v1/kv/a")).await.unwrap_err().in_a_line().contains("compressed with gzip"));
}

#[tokio::test]
async fn a_slow_answer_outlasts_the_timeout_unless_that_is_strict() {
    let answer = async || {
        let parts = futures_util::stream::iter(0..40).then(async |_| {
            tokio::time::sleep(LIMIT / 20).await;
            std::io::Result::Ok(vec![0; 10_000])
        });
        ([("x-revision", "7")], Body::from_stream(parts))
    };
    let cluster = Cluster::new([serve(Router::new().fallback(answer)).await]);
    let (usual, strict) = (cluster.clone().timeout(LIMIT), cluster.within(LIMIT));
    let (whole, cut) = tokio::join!(usual.send(Request::get("/v1/kv/a")), strict.send(Request::get("/v1/kv/a")));
    assert_eq!((whole.unwrap().body.len(), cut.unwrap_err().code), (400_000, Code::Deadline));
}

#[tokio::test]
async fn a_slow_request_outlasts_the_timeout() {
    let read = async |body: Body| {
        let mut parts = body.into_data_stream();
        while let Some(part) = parts.next().await {
            tokio::time::sleep(LIMIT * u32::try_from(part.unwrap().len()).unwrap() / 30_000_000).await;
        }
        DOCUMENT
    };
    // The body is much larger than the buffers of loopback, and the server gives no other sign of life.
    let cluster = Cluster::new([serve(Router::new().route("/v1/tasks", post(read))).await]).timeout(LIMIT);
    cluster.send(Request::post("/v1/tasks").bytes(vec![0; 50_000_000])).await.unwrap();
}

#[tokio::test]
async fn a_large_request_leaves_a_frozen_node_but_waits_in_the_buffer_of_a_live_one() {
    let frozen = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let buffered = async |_: Bytes| {
        tokio::time::sleep(2 * LIMIT).await;
        DOCUMENT
    };
    let live = serve(Router::new().route("/livez", get(async || "ok\n")).fallback(buffered)).await;
    let cluster = Cluster::new([frozen.local_addr().unwrap().to_string(), live]).timeout(3 * LIMIT);
    let begin = std::time::Instant::now();
    let reply = cluster.send(Request::post("/v1/tasks").bytes(vec![0; 700_000]).repeatable()).await.unwrap();
    assert!(reply.age() + LIMIT / 2 < begin.elapsed(), "the time at the frozen node shortens no lease");
}

#[cfg(target_os = "linux")]
#[tokio::test]
async fn a_write_leaves_a_connection_that_delivers_nothing_although_its_node_has_a_master() {
    let ignore = async |_unread: Body| std::future::pending::<()>().await;
    let stuck = Router::new().route("/v1/idempotency", get(async || DOCUMENT)).route("/v1/tasks", post(ignore));
    let read = async |body: Body| {
        axum::body::to_bytes(body, usize::MAX).await.unwrap();
        DOCUMENT
    };
    let nodes = [serve(stuck).await, serve(Router::new().route("/v1/tasks", post(read))).await];
    let cluster = Cluster { awaits_commit: true, ..Cluster::new(nodes.clone()).timeout(30 * LIMIT) };
    let begin = std::time::Instant::now();
    // The body is much larger than the buffers of loopback.
    let reply = cluster.send(Request::post("/v1/tasks").bytes(vec![0; 50_000_000]).repeatable()).await.unwrap();
    assert_eq!(reply.node, nodes[1]);
    assert!(begin.elapsed() < 20 * LIMIT);
}

/// The shortest answer of a node.
pub(super) const DOCUMENT: &str = r#"{"schema":"tenure/v1"}"#;

const LIMIT: Duration = Duration::from_secs(4);
