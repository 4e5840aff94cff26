//! Tests of the OpenAPI description. `tests/fuzz-http` compares it with the answers of a real node.

use super::*;
use crate::http::openapi::document;

#[tokio::test]
async fn the_served_description_is_made_from_the_types() {
    let made = document::build();
    if std::env::var_os("TENURE_BLESS").is_some() {
        let file = concat!(env!("CARGO_MANIFEST_DIR"), "/src/http/openapi/openapi.json");
        return std::fs::write(file, text(&made, 0) + "\n").unwrap();
    }
    let served = protected(None, |settings| settings.needs_token = true).get("/openapi.json").await;
    assert!(served == made, "the HTTP interface has changed: repeat this test with TENURE_BLESS=1, and read the diff");
}

/// Returns JSON with a line for each field of the upper levels, so that a diff is short and the file is small.
fn text(value: &Value, depth: usize) -> String {
    let indent = " ".repeat(depth);
    let lines: Vec<String> = match value {
        _ if depth > 4 || value.to_string().len() < 100 => return value.to_string(),
        Value::Object(fields) => {
            fields.iter().map(|(name, value)| format!("{indent} {}: {}", json!(name), text(value, depth + 1))).collect()
        }
        Value::Array(items) => items.iter().map(|item| format!("{indent} {}", text(item, depth + 1))).collect(),
        _ => return value.to_string(),
    };
    let (open, close) = if value.is_object() { ('{', '}') } else { ('[', ']') };
    format!("{open}\n{}\n{indent}{close}", lines.join(",\n"))
}

#[tokio::test]
async fn each_described_path_has_exactly_the_described_methods() {
    let fixture = fixture();
    for (path, operations) in document::build()["paths"].as_object().unwrap() {
        let example = path.replace(['{', '}'], "");
        let answer = fixture.raw(asks(&format!("PATCH {example}"), "")).await;
        let allowed =
            answer.lines().find_map(|line| line.strip_prefix("allow: ")).unwrap_or_else(|| panic!("{answer}"));
        let allowed: BTreeSet<_> =
            allowed.split(',').filter(|method| *method != "HEAD").map(str::to_lowercase).collect();
        assert_eq!(allowed, operations.as_object().unwrap().keys().cloned().collect(), "{path}");
    }
}

/// A router cannot list its routes, so this test reads them in its source.
#[test]
fn each_route_is_described() {
    let description = document::build();
    let described: Vec<&String> = description["paths"].as_object().unwrap().keys().collect();
    let sources = [include_str!("../mod.rs"), include_str!("../rights.rs")];
    let routes = sources.iter().flat_map(|source| source.split(".route(\"").skip(1));
    let routes: Vec<_> = routes.map(|rest| rest.split('"').next().unwrap().replace('*', "")).collect();
    assert!(routes.len() > 50, "{routes:?}");
    for route in routes {
        let is_described = match route.strip_suffix("{verb}") {
            Some(base) => described.iter().any(|path| path.starts_with(base)),
            None => described.contains(&&route),
        };
        assert!(is_described, "add {route} to `openapi/operations.rs`");
    }
}
