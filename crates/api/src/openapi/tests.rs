//! Tests that `openapi.json` is up to date. `tests/fuzz-http` compares it with the responses of a real node.

use serde_json::{Value, json};

use super::{TEXT, document};

#[test]
fn the_description_is_made_from_the_types() {
    let made = text(&document::build(), 0) + "\n";
    if std::env::var_os("TENURE_BLESS").is_some() {
        return std::fs::write(concat!(env!("CARGO_MANIFEST_DIR"), "/src/openapi/openapi.json"), made).unwrap();
    }
    assert!(made == TEXT, "the HTTP interface has changed: repeat this test with TENURE_BLESS=1, and read the diff");
}

#[test]
fn all_formats_are_those_of_openapi() {
    let formats =
        TEXT.split(r#""format":"#).skip(1).filter_map(|rest| rest.trim_start().strip_prefix('"')?.split('"').next());
    for format in formats {
        assert!(["int32", "int64", "double", "binary"].contains(&format), "{format}");
    }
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
