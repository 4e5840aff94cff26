//! Tests of requests at and beyond the limits.

use tenure_protocol::text::MAX_REFUSAL;

use super::*;

/// The body ends in the middle of the list. So only a route that counts while it reads finds it too long.
#[tokio::test]
async fn every_list_and_map_of_a_request_is_counted_while_it_is_read() {
    let (fixture, description) = (fixture(), description());
    let mut checked = 0;
    for (path, operations) in description["paths"].as_object().unwrap() {
        for (method, operation) in operations.as_object().unwrap() {
            let schema = &operation["requestBody"]["content"]["application/json"]["schema"];
            for (beginning, entry) in lists(&description, schema, false) {
                // `first_effects` reads these.
                if beginning.ends_with(r#"{"effects":["#) {
                    continue;
                }
                let method = method.to_uppercase().parse().unwrap();
                let request = Request::new(method, path.replace(['{', '}'], ""));
                let refused = fixture.once(request.bytes(format!("{beginning}{}", entry.repeat(70_000)))).await;
                let message = refused.map(drop).unwrap_err().message;
                assert!(message.contains("has more than"), "add {beginning} of {path} to `body/shapes.rs`: {message}");
                checked += 1;
            }
        }
    }
    assert!(checked >= 24, "{checked}");
}

/// Returns the JSON up to the first entry of each list and map in a schema, and one entry.
fn lists(description: &Value, schema: &Value, is_hook: bool) -> Vec<(String, &'static str)> {
    if let Some(reference) = schema["$ref"].as_str() {
        return lists(description, description.pointer(&reference[1..]).unwrap(), is_hook);
    }
    let inside = |opening: String, schema| {
        let is_hook = is_hook || opening.contains("on_failure");
        lists(description, schema, is_hook).into_iter().map(move |(rest, entry)| (format!("{opening}{rest}"), entry))
    };
    let mut found = Vec::new();
    if schema.get("items").is_some() {
        found.push(("[".to_owned(), "{},"));
        found.extend(inside("[".into(), &schema["items"]));
    }
    if schema["additionalProperties"].is_object() {
        found.push(("{".to_owned(), r#""a":"b","#));
    }
    for (name, field) in schema["properties"].as_object().into_iter().flatten() {
        if !(is_hook && name == "on_failure") {
            found.extend(inside(format!(r#"{{"{name}":"#), field));
        }
    }
    for choice in ["anyOf", "oneOf", "allOf"].into_iter().filter_map(|word| schema[word].as_array()).flatten() {
        found.extend(lists(description, choice, is_hook));
    }
    found
}

#[tokio::test]
async fn a_batch_at_its_limit_is_recorded_and_a_count_is_not_called_bytes() {
    let fixture = fixture();
    let batch = |count| json!({ "tasks": vec![json!({ "kind": "tenure.echo", "queue": true }); count] });
    assert_eq!(fixture.post("/v1/tasks:batch", batch(1_000)).await.unwrap()["tasks"][999]["id"], "t1000");
    let refused = fixture.post("/v1/tasks:batch", batch(1_001)).await.unwrap_err();
    assert_eq!((refused.code, &*refused.message), (Code::Invalid, "the request has more than 1000 tasks in one batch"));

    let limits: Vec<String> = (0..17).map(|name| name.to_string()).collect();
    let refused = fixture.post("/v1/tasks", json!({ "kind": "tenure.echo", "limits": limits })).await.unwrap_err();
    assert_eq!((refused.code, &*refused.message), (Code::TooLarge, "the request has more than 16 limits for one task"));
}

#[tokio::test]
async fn the_hook_of_a_hook_is_not_read() {
    let request =
        Request::new("POST".parse().unwrap(), "/v1/tasks".to_owned()).bytes(r#"{"on_failure":"#.repeat(10_000));
    assert_eq!(fixture().once(request).await.map(drop).unwrap_err().message, "a hook cannot have a hook");
}

#[tokio::test]
async fn no_error_repeats_a_long_input() {
    let fixture = fixture();
    let long = "\u{7f}".repeat(100_000);
    for (path, body) in [
        ("/v1/tree:import", json!({ "keys": [{ "key": long }] })),
        ("/v1/tree", json!({ "steps": [{ "check": long }] })),
        ("/v1/txn", json!({ "when": [{ "session": long }] })),
        ("/v1/tasks", json!({ "kind": "tenure.echo", "retries": long })),
        ("/v1/tasks", json!({ "kind": "tenure.echo", "delivery": long })),
        ("/v1/tasks", json!({ &long: 1 })),
        ("/v1/tokens", json!({ "name": "a", "role": long })),
    ] {
        let refused = fixture.post(path, body).await.unwrap_err();
        assert!(refused.status() < 500 && refused.message.len() <= MAX_REFUSAL, "{path}: {}", refused.message.len());
    }
}
