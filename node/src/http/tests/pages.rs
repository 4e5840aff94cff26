//! Tests of the one way to continue a list: `next` is sent back as `after`.

use tenure_api::coordination::sessions::{LIST as SESSIONS, SessionsQuery};
use tenure_api::keys::kv::{KeysQuery, LIST as KEYS};
use tenure_state::{RightId, RightKind};

use super::*;

#[tokio::test]
async fn the_documented_loop_reads_all_keys_sessions_and_primitives() {
    let fixture = fixture();
    for name in ["a", "b", "c", "d"] {
        let claim = json!({ "session": fixture.session().await });
        fixture.post(&format!("/v1/locks/{name}"), claim.clone()).await.unwrap();
        fixture.post(&format!("/v1/groups/{name}"), claim).await.unwrap();
        fixture.post("/v1/txn", json!({ "then": [{ "put": name }] })).await.unwrap();
    }
    for (path, field, id, count) in [
        ("/v1/kv?prefix=", "keys", "key", 4),
        // The node has a session of its own.
        ("/v1/sessions?", "sessions", "session", 5),
        ("/v1/rights?", "rights", "right", 8),
        ("/v1/rights?kind=lock", "rights", "right", 4),
    ] {
        let ids = |rows: Vec<Value>| Vec::from_iter(rows.into_iter().map(|row| row[id].clone()));
        let whole = ids(fixture.all_rows(path, field).await);
        assert_eq!(whole.len(), count, "{path}");
        for limit in [0, 1, 2, 3, 5_000] {
            assert_eq!(ids(fixture.all_rows(&format!("{path}&limit={limit}"), field).await), whole, "{path} {limit}");
        }
    }
}

#[test]
fn each_described_read_has_both_next_and_after_or_neither() {
    // A schedule's `next` are its scheduled times. The `after` of shards is a revision, and a key's `next` is for `from`.
    const NOT_LISTS: [&str; 4] =
        ["/v1/schedules/{name}", "/v1/shards/{name}", "/v1/shards/{name}/members/{session}", "/v1/kv/{key}"];
    let description = description();
    for (path, operations) in description["paths"].as_object().unwrap() {
        let Some(read) = operations.get("get").filter(|_| !NOT_LISTS.contains(&path.as_str())) else { continue };
        let schema = &read["responses"]["200"]["content"]["application/json"]["schema"];
        let reference = schema["$ref"].as_str().or_else(|| schema["anyOf"][0]["$ref"].as_str());
        let Some(response) = reference.and_then(|reference| description.pointer(&reference[1..])) else { continue };
        let takes = |name: &str| read["parameters"].as_array().unwrap().iter().any(|one| one["name"] == name);
        assert_eq!(response["properties"].get("next").is_some(), takes("after"), "{path}");
        assert!(takes("after") || !takes("limit"), "{path} can be cut short, but not continued");
    }
}

#[tokio::test]
async fn a_client_refuses_a_list_that_an_older_node_has_cut() {
    let sessions = vec![json!({}); 1_000];
    let page = json!({ "schema": "tenure/v1", "keys": [{}], "holders": [{}], "more": true, "sessions": sessions });
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let cluster = Cluster::new([listener.local_addr().unwrap().to_string()]).timeout(Duration::from_secs(20));
    let older_node = axum::Router::new().fallback(move || std::future::ready(axum::Json(page.clone())));
    tokio::spawn(async move { axum::serve(listener, older_node).await });

    let errors = [
        cluster.pages(KEYS, KeysQuery::default(), u32::MAX).next().await.unwrap_err(),
        cluster.pages(SESSIONS, SessionsQuery::default(), u32::MAX).next().await.unwrap_err(),
        cluster.holders(&RightId::new(RightKind::Group, "all")).await.map(drop).unwrap_err(),
    ];
    for error in errors {
        assert!(error.message.contains("the node is too old"), "{error:?}");
    }
    let wanted = cluster.pages(KEYS, KeysQuery::default(), 1).next().await.unwrap().unwrap();
    assert_eq!(wanted.keys.len(), 1, "the caller wants no more rows");
}
