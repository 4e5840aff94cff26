//! Finds the fields of a stored state that a durable actor's code would lose by reading and writing it.
//!
//! serde skips the fields that a type does not know, and cannot report them inside a tagged enum or a flattened struct.
//! So the stored JSON is compared with the JSON of the state that was decoded from it.

use std::collections::BTreeMap;

use serde_json::Value;

/// Returns the path of a field that `stored` has and `written` lacks, such as `orders[].note`.
pub(super) fn lost_field(stored: &[u8], written: &[u8]) -> Option<String> {
    if stored == written || is_reordering(stored, written) {
        return None;
    }
    // The elements of an array share their paths, because a set may be written in any order.
    let mut surplus = BTreeMap::new();
    for (json, change) in [(stored, 1), (written, -1)] {
        count_paths(&serde_json::from_slice(json).ok()?, "", change, &mut surplus);
    }
    surplus.into_iter().find(|(_, count)| *count > 0).map(|(path, _)| path)
}

/// Returns true if both slices have the same bytes, in any order, as two encodings of one hash map do.
pub(super) fn is_reordering(one: &[u8], other: &[u8]) -> bool {
    let counts = |bytes: &[u8]| {
        let mut counts = [0u32; 256];
        bytes.iter().for_each(|byte| counts[usize::from(*byte)] += 1);
        counts
    };
    one.len() == other.len() && counts(one) == counts(other)
}

/// Adds `change` to the count of each field below `path`. serde_json limits the depth of a value.
fn count_paths(value: &Value, path: &str, change: i32, counts: &mut BTreeMap<String, i32>) {
    match value {
        Value::Object(fields) => {
            for (name, value) in fields {
                let path = if path.is_empty() { name.clone() } else { format!("{path}.{name}") };
                count_paths(value, &path, change, counts);
                *counts.entry(path).or_default() += change;
            }
        }
        Value::Array(items) => {
            let path = format!("{path}[]");
            items.iter().for_each(|item| count_paths(item, &path, change, counts));
        }
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_field_that_disappears_is_lost() {
        for (stored, written, lost) in [
            (r#"{"a":1,"b":2}"#, r#"{"b":2,"a":1}"#, None),
            (r#"{"a":1}"#, r#"{"a":1.0,"new":0}"#, None),
            (r#"[{"a":1},{"b":2}]"#, r#"[{"b":2,"new":0},{"a":1}]"#, None),
            (r#"{"a":1,"b":{"c":null}}"#, r#"{"a":1}"#, Some("b")),
            (r#"{"a":{"b":7},"c":{}}"#, r#"{"a":{},"c":{"b":0}}"#, Some("a.b")),
            (r#"{"a":[{"is":"x","b":1},{"is":"y","b":2}]}"#, r#"{"a":[{"is":"x","b":1},{"is":"y"}]}"#, Some("a[].b")),
        ] {
            assert_eq!(lost_field(stored.as_bytes(), written.as_bytes()).as_deref(), lost, "{stored}");
        }
    }
}
