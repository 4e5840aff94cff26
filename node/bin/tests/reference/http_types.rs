//! `docs/reference/http-types.md`, from the schemas of `openapi.json` that people look up.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use serde_json::Value;

use super::check;
use super::markdown::{Markdown, code, inline, joined};

#[test]
fn the_page_matches_the_code() {
    let mut page = Markdown::default();
    for (title, names) in SUBJECTS {
        page.heading(2, title);
        for name in names.split(' ') {
            let schema = DOCUMENT["components"]["schemas"].get(name).unwrap_or_else(|| panic!("{name} is no type"));
            page.heading(3, name);
            if schema.get("enum").is_some() { add_enum(&mut page, schema) } else { add_object(&mut page, schema) }
        }
    }
    check(PAGE, &[("types", page.finish())]);
}

/// Adds an enum, whose description ends with a list of its values.
fn add_enum(page: &mut Markdown, schema: &Value) {
    let parts: Vec<&str> = text(&schema["description"]).split("\n* ").collect();
    page.paragraph(&inline(parts[0]));
    let row = |value: &Value| {
        let value = code(text(value));
        let meaning = parts.iter().find_map(|part| part.strip_prefix(&value)?.strip_prefix(':'));
        [value, inline(meaning.unwrap_or_default())]
    };
    page.table(["value", "meaning"], items(&schema["enum"]).map(row));
}

/// Adds an object, with its required fields first.
fn add_object(page: &mut Markdown, schema: &Value) {
    assert_eq!(schema["type"], "object", "the page cannot show {schema}");
    let is_required = |name: &str| items(&schema["required"]).any(|required| required == name);
    let mut fields: Vec<_> = entries(&schema["properties"]).filter(|(name, _)| *name != "schema").collect();
    fields.sort_by_key(|(name, _)| !is_required(name));
    let row = |(name, field): (&str, &Value)| {
        let name = if is_required(name) { code(name) } else { format!("`{name}`?") };
        [name, type_name(field, ""), description(field)]
    };
    page.paragraph(&description(schema));
    page.table(["field", "type", "meaning"], fields.into_iter().map(row));
}

/// Returns a type in words. A named type that has a section in `page` is a link to it.
pub(super) fn type_name(schema: &Value, page: &str) -> String {
    if let Some((_, name)) = text(&schema["$ref"]).rsplit_once('/') {
        let has_section = SUBJECTS.iter().any(|(_, names)| names.split(' ').any(|one| one == name));
        return if has_section { format!("[`{name}`]({page}#{})", name.to_lowercase()) } else { code(name) };
    }
    if let Some(choices) = schema.get("anyOf").or(schema.get("oneOf")) {
        return joined(items(choices).map(|choice| type_name(choice, page)), " or ");
    }
    if let Some(values) = schema.get("enum") {
        return joined(items(values).map(code), ", ");
    }
    let name = |kind: &Value| match text(kind) {
        "" => "any JSON".to_owned(),
        "array" if schema["items"].get("anyOf").is_some() => {
            format!("array of ({})", type_name(&schema["items"], page))
        }
        "array" => format!("array of {}", type_name(&schema["items"], page)),
        "object" => format!("map of {}", type_name(&schema["additionalProperties"], page)),
        "string" if items(&schema["examples"]).any(|example| example == "30s") => "duration".to_owned(),
        kind => kind.to_owned(),
    };
    match &schema["type"] {
        Value::Array(kinds) => joined(kinds.iter().map(name), " or "),
        kind => name(kind),
    }
}

pub(super) fn description(part: &Value) -> String {
    inline(text(&part["description"]))
}

/// Returns the fields of an object by name, also if a feature of `serde_json` keeps their order.
pub(super) fn entries(object: &Value) -> impl Iterator<Item = (&str, &Value)> {
    let fields = object.as_object().into_iter().flatten();
    fields.map(|(name, value)| (name.as_str(), value)).collect::<BTreeMap<_, _>>().into_iter()
}

pub(super) fn items(array: &Value) -> impl Iterator<Item = &Value> {
    array.as_array().into_iter().flatten()
}

pub(super) fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

pub(super) const PAGE: &str = "http-types.md";

/// The sections, each with its types. A title must not have the anchor of a type, as "Keys" would.
const SUBJECTS: [(&str, &str); 9] = [
    ("Errors and bytes", "Problem Encoding"),
    ("Keys and watches", "Key Keys WrittenKey Deletion KeyChanges KeyChange"),
    ("Transactions", "Transaction TransactionCondition TransactionStep TransactionAnswer StepResult"),
    ("Opening a session", "NewSession OpenedSession"),
    ("Locks and other primitives", "NewClaim Claim ClaimState Right Holder Waiter"),
    ("Submitting and reading tasks", "NewTask Delivery Jitter Hook RecordedTask Task TaskState FailureCause"),
    ("Registering a worker", "NewWorker RegisteredWorker WorkerHeartbeat WorkerOrders HeldAttempt"),
    ("Running tasks", "PollTasks PolledTasks PolledTask PreviousAttempt CompleteAttempt FailAttempt"),
    ("Problems of a cluster", "ProblemCode"),
];

pub(super) static DOCUMENT: LazyLock<Value> =
    LazyLock::new(|| serde_json::from_str(tenure_api::openapi::TEXT).expect("it is JSON"));
