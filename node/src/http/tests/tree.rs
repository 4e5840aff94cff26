//! Tests of the routes for keys as a tree.

use super::*;

#[tokio::test]
async fn steps_are_executed_all_or_none_and_a_refusal_names_its_step() {
    let fixture = fixture();
    let steps = json!([
        { "create": "jobs", "container": true },
        { "create": "jobs/j-", "numbered": true, "value": "one" },
        { "set": "jobs/j-0000000000", "value": "two", "version": 0 },
    ]);
    let done = fixture.post("/v1/tree", json!({ "steps": steps })).await.unwrap();
    assert_eq!(done["results"][1], json!({ "key": "jobs/j-0000000000", "version": 0 }));
    let jobs = fixture.get("/v1/tree?key=jobs").await;
    assert_eq!((&jobs["children"], &jobs["path"]["container"]), (&json!(["j-0000000000"]), &json!(true)));
    assert_eq!(fixture.get("/v1/kv?prefix=jobs/").await["keys"][0]["value"], "two");

    let steps = json!([{ "create": "other" }, { "delete": "jobs" }]);
    let refused = fixture.post("/v1/tree", json!({ "steps": steps })).await.unwrap_err();
    assert!(refused.code == Code::Conflict && refused.message.contains("step 1"), "{refused:?}");
    assert_eq!(fixture.get("/v1/tree").await["children"], json!(["jobs"]));
    for wrong in [
        json!({}),
        json!({ "set_access": "jobs" }),
        json!({ "set": "jobs", "container": true }),
        json!({ "check": "jobs", "delete": "jobs" }),
    ] {
        assert_eq!(fixture.post("/v1/tree", json!({ "steps": [wrong] })).await.unwrap_err().code, Code::Usage);
    }
}

#[tokio::test]
async fn an_import_keeps_the_history_and_only_an_admin_passes_its_access_list() {
    let fixture = fixture();
    let key = json!({
        "key": "vault", "value": "gold", "value_encoding": "utf-8", "access": ["digest:ada:aGFzaA==:cdrwa", "ip:::1:r"],
        "container": false, "version": 7, "access_version": 1, "children_created": 40,
        "created_unix_ms": 1_000, "modified_unix_ms": 2_000,
    });
    let done = fixture.post("/v1/tree:import", json!({ "keys": [key], "above": 1u64 << 40 })).await.unwrap();
    assert_eq!(done["revision"], (1u64 << 40) + 1);
    assert_eq!(fixture.get("/v1/tree?key=vault&admin").await["path"], key);
    for path in ["/v1/tree?key=vault", "/v1/kv/vault"] {
        let refused = fixture.once(Request::get(path)).await.map(drop).unwrap_err();
        assert!(refused.message.contains("access list"), "{refused:?}");
    }
    let create = |admin: bool| json!({ "admin": admin, "steps": [{ "create": "vault/", "numbered": true }] });
    assert_eq!(fixture.post("/v1/tree", create(false)).await.unwrap_err().code, Code::Forbidden);
    assert_eq!(fixture.post("/v1/tree", create(true)).await.unwrap()["results"][0]["key"], "vault/0000000040");
}
