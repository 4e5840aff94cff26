//! Builds the OpenAPI document from the endpoints and the schemas of their types.
//!
//! Only tests compile this file. They compare its result with the checked-in `openapi.json`, which the nodes serve.
//!
//! `build` visits every route. `OpenApiOperation` collects the description of one operation, and adds the schemas of
//! its types to the two generators. `finish` then adds the parts that all operations share. A *problem* is the JSON
//! body of an error (RFC 9457).

use std::collections::BTreeMap;

use schemars::generate::SchemaSettings;
use schemars::transform::RecursiveTransform;
use schemars::{Schema, SchemaGenerator};
use serde_json::{Map, Value, json};

use super::operation::{OpenApiOperation, ParameterStyle, parameter};
use crate::diagnostic::{CODES, Code};
use crate::routes;

/// Returns the whole description.
pub(crate) fn build() -> Value {
    let mut document = OpenApiBuilder::new();
    for route in routes::all() {
        for (path, kind) in route.paths() {
            // The router writes a parameter that may contain slashes as `{*name}`. OpenAPI has only `{name}`.
            let path = path.replace("{*", "{");
            let mut operation =
                OpenApiOperation::new(route, &path, kind, &mut document.requests, &mut document.answers);
            (route.describe)(&mut operation);
            let mut json = operation.finish();
            // Any endpoint may fail. Each error status that it does not describe refers to the shared description.
            for status in problem_statuses().into_keys() {
                let response = &mut json["responses"][status.to_string()];
                if response.is_null() {
                    *response = json!({"$ref": format!("#/components/responses/{status}")});
                }
            }
            document.paths[path][route.method.as_str().to_lowercase()] = json;
        }
    }
    document.finish()
}

/// A description in progress.
struct OpenApiBuilder {
    paths: Value,
    /// The schemas of request bodies, which describe how a type is deserialized.
    requests: SchemaGenerator,
    /// The schemas of responses, which describe how a type is serialized.
    answers: SchemaGenerator,
}

impl OpenApiBuilder {
    fn new() -> Self {
        let settings = SchemaSettings::draft2020_12().with(|all| all.definitions_path = "/components/schemas".into());
        let settings = settings.with_transform(RecursiveTransform(with_known_format));
        // The defaults in responses are only a convenience for the clients that parse them.
        let without_default = RecursiveTransform(|schema: &mut Schema| drop(schema.remove("default")));
        Self {
            paths: json!({}),
            requests: settings.clone().for_deserialize().into_generator(),
            answers: settings.for_serialize().with_transform(without_default).into_generator(),
        }
    }

    fn finish(mut self) -> Value {
        let mut schemas = self.requests.take_definitions(true);
        for (name, schema) in self.answers.take_definitions(true) {
            // A type that occurs in both directions has one name in the document, so its two schemas must be equal.
            let request = schemas.insert(name.clone(), schema.clone());
            assert!(request.is_none_or(|request| request == schema), "{name} differs between requests and answers");
        }
        schemas.insert("Problem".to_owned(), problem());
        let problems = problem_statuses().into_iter().map(|(status, codes)| {
            let codes: Vec<_> = codes.iter().map(|code| format!("* `{}`: {}", code.as_str(), code.title())).collect();
            let content = json!({"application/problem+json": {"schema": {"$ref": "#/components/schemas/Problem"}}});
            (status.to_string(), json!({"description": codes.join("\n"), "content": content}))
        });
        json!({
            "openapi": "3.1.0",
            "info": {
                "title": "Tenure",
                "version": env!("CARGO_PKG_VERSION"),
                "description": ABOUT,
                "license": {"name": "MIT or Apache-2.0", "identifier": env!("CARGO_PKG_LICENSE")},
            },
            // The empty object means that a request may also come without a token.
            "security": [{}, {"token": []}],
            "paths": self.paths,
            "components": {
                "schemas": schemas,
                "responses": problems.collect::<Map<_, _>>(),
                "parameters": {
                    "timeout": parameter("header", "X-Timeout-Ms", ParameterStyle::Number, TIMEOUT),
                    "onlyCluster": parameter("header", "X-Only-Cluster", ParameterStyle::Text, ONLY_CLUSTER),
                    "sessionCluster": parameter("header", "X-Cluster-Id", ParameterStyle::Text, SESSION_CLUSTER),
                    "stale": parameter("query", "stale", ParameterStyle::Flag, STALE),
                },
                "securitySchemes": {"token": {"type": "http", "scheme": "bearer", "description": TOKEN}},
            },
        })
    }
}

/// Gives an integer one of the two formats that OpenAPI defines. Generators of client code treat any other format, such
/// as `uint64`, as a number of 32 bits.
fn with_known_format(schema: &mut Schema) {
    let known = match schema.get("format").and_then(Value::as_str) {
        Some("uint8" | "uint16") => "int32",
        Some("uint" | "uint32" | "uint64") => "int64",
        _ => return,
    };
    schema.insert("format".to_owned(), known.into());
}

/// Returns the codes of errors by their HTTP status.
fn problem_statuses() -> BTreeMap<u16, Vec<Code>> {
    let mut statuses = BTreeMap::<u16, Vec<Code>>::new();
    for code in CODES.into_iter().filter(|code| code.status() >= 400) {
        statuses.entry(code.status()).or_default().push(code);
    }
    statuses
}

/// Returns the schema of [`Diagnostic::to_problem`](crate::diagnostic::Diagnostic::to_problem).
fn problem() -> Value {
    let field = |kind: Value, about: &str| json!({"type": kind, "description": about});
    let properties = json!({
        "type": field(json!("string"), "The error code as a URI."),
        "title": field(json!("string"), "A short description of the error code."),
        "status": field(json!("integer"), "The HTTP status."),
        "detail": field(json!("string"), "The human-readable error message."),
        "code": {"type": "string", "enum": CODES.map(Code::as_str).to_vec(), "description": "The machine-readable error code."},
        "causes": {"type": "array", "items": {"type": "string"}, "description": "The causes of the error."},
        "hint": field(json!(["string", "null"]), "A suggestion for how to fix the problem."),
        "retryable": field(json!("boolean"), "True if the request was not executed, and may succeed later."),
        "maybe_applied": field(json!("boolean"), "True if the request may have been executed. The status is then 504."),
        "reason": field(json!(["string", "null"]), "Tells errors with the same code apart: `cluster-full`, `too-many-steps`, `https-required` or `link-port`. Later releases may add values."),
        "master": field(json!(["string", "null"]), "The master, if the node knows one."),
    });
    let required: Vec<_> = properties.as_object().into_iter().flat_map(Map::keys).collect();
    json!({"description": "An error (RFC 9457).", "type": "object", "required": required, "properties": properties})
}

const ABOUT: &str = "Any node accepts requests, and forwards them to the master if necessary. A request with an \
    unknown field or parameter is rejected. Later releases may add fields to responses, and values to enums. \
    Bytes are stored and returned unchanged. In JSON, a field such as `value_encoding` shows whether they are \
    encoded as text or base64.";

const TIMEOUT: &str =
    "The time limit of the request in milliseconds, excluding any `wait`: 5,000 by default, at most 60,000.";

const ONLY_CLUSTER: &str = "The cluster that the client uses. A node of any other responds with `wrong-cluster`. With \
    `any`, a node that has a master names its cluster in the same header of the response.";

const SESSION_CLUSTER: &str = "The cluster that has opened the session of the request. Any other responds with \
    `no-session`. Reads of keys use this header only for watches.";

const STALE: &str = "Reads from the local state of the node, even without a quorum. The response has the header \
    `X-Stale` and the field `stale`.";

const TOKEN: &str =
    "A token from `tenure token new`. On loopback, the node's user and root need none, unless the node requires it.";
