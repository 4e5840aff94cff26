//! `docs/reference/http.md`, from the paths of `openapi.json`.

use serde_json::Value;
use tenure_api::coordination::rights::KINDS;

use super::check;
use super::http_types::{self, DOCUMENT, description, entries, items, text, type_name};
use super::markdown::{Markdown, code, inline, joined, link, sentence, table};

#[test]
fn the_page_matches_the_code() {
    let (mut page, mut endpoints) = (Markdown::default(), endpoints());
    for (title, tags) in SUBJECTS {
        let is_meant = |endpoint: &mut Endpoint| tags.split(' ').any(|tag| endpoint.operation["tags"][0] == tag);
        let own: Vec<Endpoint> = endpoints.extract_if(.., is_meant).collect();
        page.heading(2, title);
        page.table(["endpoint", "purpose"], own.iter().map(|one| [link(&one.title, &one.title), inline(&one.summary)]));
        own.iter().for_each(|endpoint| endpoint.add_to(&mut page));
    }
    let left: Vec<&Value> = endpoints.iter().map(|endpoint| &endpoint.operation["tags"]).collect();
    assert!(left.is_empty(), "add these tags to a subject: {left:?}");

    let index = joined(SUBJECTS.map(|(title, _)| format!("* {}", link(title, title))), "\n");
    let common = table(PARAMETERS, entries(&DOCUMENT["components"]["parameters"]).map(|(_, one)| parameter(one)));
    check("http.md", &[("index", index), ("common parameters", common), ("endpoints", page.finish())]);
}

/// A method with a path.
struct Endpoint {
    title: String,
    summary: String,
    operation: &'static Value,
}

/// Returns all endpoints. One that every kind of right has is returned once, with `{rights}` in its path.
fn endpoints() -> Vec<Endpoint> {
    let mut endpoints = Vec::new();
    for (path, methods) in entries(&DOCUMENT["paths"]) {
        let collection = path.split('/').nth(2).unwrap_or_default();
        let mut methods: Vec<_> = entries(methods).collect();
        methods.sort_by_key(|(method, _)| *method == "delete");
        for (method, operation) in methods {
            let is_common = KINDS.iter().all(|(other, _)| {
                let twin = &DOCUMENT["paths"][path.replacen(collection, other, 1)][method];
                ["parameters", "requestBody", "responses"].iter().all(|part| twin[part] == operation[part])
            });
            let (title, summary) = (format!("`{} {path}`", method.to_uppercase()), text(&operation["summary"]));
            let (title, summary) = match (is_common, collection) {
                (false, _) => (title, summary.to_owned()),
                (true, "locks") => (title.replace("locks", "{rights}"), summary.replace("the lock", "the primitive")),
                (true, _) => continue,
            };
            endpoints.push(Endpoint { title, summary, operation });
        }
    }
    endpoints.sort_by_key(|endpoint| !endpoint.title.contains("{rights}"));
    endpoints
}

impl Endpoint {
    fn add_to(&self, page: &mut Markdown) {
        let Self { title, summary, operation } = self;
        let is_own = |part: &Value| part.get("$ref").is_none();
        let is_public = operation["security"].as_array().is_some_and(Vec::is_empty);
        let takes_stale = items(&operation["parameters"]).any(|one| text(&one["$ref"]).ends_with("/stale"));
        let token = if is_public { "Needs no token." } else { "" };
        let stale = if takes_stale { "Accepts [`stale`](#common-parameters)." } else { "" };
        page.heading(3, title);
        page.paragraph(&format!("{} {} {token} {stale}", sentence(summary), description(operation)));
        page.table(PARAMETERS, items(&operation["parameters"]).filter(|one| is_own(one)).map(parameter));
        if let Some(body) = operation.get("requestBody") {
            page.paragraph(&message(if body["required"] == true { "Body" } else { "Optional body" }, body));
        }
        for (status, answer) in entries(&operation["responses"]).filter(|(_, answer)| is_own(answer)) {
            page.paragraph(&message(&format!("Response {status}"), answer));
        }
    }
}

fn parameter(parameter: &Value) -> [String; 4] {
    let place = text(&parameter["in"]);
    let required = if parameter["required"] == true && place != "path" { ", required" } else { "" };
    let kind = type_name(&parameter["schema"], http_types::PAGE);
    [code(text(&parameter["name"])), format!("{place}{required}"), kind, description(parameter)]
}

/// Describes the body of a request or a response.
fn message(title: &str, message: &Value) -> String {
    let forms = entries(&message["content"]).map(|(media, content)| match media {
        "application/json" => type_name(&content["schema"], http_types::PAGE),
        "application/octet-stream" => "raw bytes".to_owned(),
        "text/event-stream" => "a stream of server-sent events".to_owned(),
        media => code(media),
    });
    let forms = joined(forms, ", or ");
    let forms = if forms.is_empty() { "no body" } else { &forms };
    format!("**{title}:** {forms}. {}", description(message).trim_start_matches("Success."))
}

const PARAMETERS: [&str; 4] = ["parameter", "in", "type", "meaning"];

/// The sections, each with the tags of its endpoints.
const SUBJECTS: [(&str, &str); 14] = [
    ("Tasks", "tasks"),
    ("Jobs", "jobs"),
    ("Task types and limits", "kinds limits"),
    ("Schedules", "schedules"),
    ("Workers", "workers"),
    ("Keys", "keys tree"),
    ("Counters", "counters"),
    ("Sessions", "sessions"),
    ("Locks and other primitives", "rights locks elections semaphores groups barriers once queues"),
    ("Shards", "shards"),
    ("Actors", "actors"),
    ("Cluster", "cluster"),
    ("Administration", "administration"),
    ("Health and the web UI", "node"),
];
