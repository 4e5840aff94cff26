//! Builds the OpenAPI document from operations and the schemas of their types.

use std::collections::BTreeMap;

use schemars::generate::SchemaSettings;
use schemars::transform::RecursiveTransform;
use schemars::{JsonSchema, Schema, SchemaGenerator};
use serde_json::{Map, Value, json};

use super::operations;
use crate::diagnostic::{CODES, Code};
use crate::types::PUBLIC;

/// Returns the whole description.
pub(crate) fn build() -> Value {
    let mut document = Document::new();
    operations::describe(&mut document);
    document.finish()
}

/// A description in progress.
pub(super) struct Document {
    paths: Value,
    /// The group of the next operations.
    tag: &'static str,
    requests: SchemaGenerator,
    answers: SchemaGenerator,
}

/// One method of one path.
pub(crate) struct Operation<'a> {
    json: &'a mut Value,
    requests: &'a mut SchemaGenerator,
    answers: &'a mut SchemaGenerator,
}

/// The form of a parameter.
#[derive(Clone, Copy)]
pub(crate) enum Form {
    Text,
    Number,
    Flag,
    Duration,
    /// An id with this letter in front, such as `t42`.
    Id(char),
    /// One of these words.
    Word(&'static [&'static str]),
}

impl Document {
    fn new() -> Self {
        let settings = SchemaSettings::draft2020_12().with(|all| all.definitions_path = "/components/schemas".into());
        // The defaults of answers are only for clients that read the answer of an older node.
        let without_default = RecursiveTransform(|schema: &mut Schema| drop(schema.remove("default")));
        Self {
            paths: json!({}),
            tag: "",
            requests: settings.clone().for_deserialize().into_generator(),
            answers: settings.for_serialize().with_transform(without_default).into_generator(),
        }
    }

    /// Begins a group of operations.
    pub(crate) fn group(&mut self, tag: &'static str) {
        self.tag = tag;
    }

    /// Adds an operation such as `GET /v1/tasks/{id}`, with the parameters of its path.
    pub(crate) fn add(&mut self, route: &str, id: &str, summary: &str) -> Operation<'_> {
        let (method, path) = route.split_once(' ').expect("a route is a method and a path");
        let is_public = PUBLIC.contains(&path) || path.starts_with("/ui");
        let json = &mut self.paths[path][method.to_lowercase()];
        *json = json!({"operationId": id, "summary": summary, "tags": [self.tag], "parameters": [], "responses": {}});
        for status in problem_statuses().into_keys() {
            json["responses"][status.to_string()] = json!({"$ref": format!("#/components/responses/{status}")});
        }
        if is_public {
            json["security"] = json!([]);
        }
        let mut operation = Operation { json, requests: &mut self.requests, answers: &mut self.answers };
        for name in path.split('{').skip(1).filter_map(|rest| Some(rest.split_once('}')?.0)) {
            let (form, about) = operations::path_parameter(path, name);
            let schema = if let Form::Text = form { json!({"type": "string", "minLength": 1}) } else { form.schema() };
            operation
                .push(json!({"name": name, "in": "path", "required": true, "description": about, "schema": schema}));
        }
        if path.starts_with("/v1/") {
            operation.push(json!({"$ref": "#/components/parameters/timeout"}));
            if method == "GET" {
                operation.push(json!({"$ref": "#/components/parameters/stale"}));
            }
        }
        operation
    }

    fn finish(mut self) -> Value {
        let mut schemas = self.requests.take_definitions(true);
        for (name, schema) in self.answers.take_definitions(true) {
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
            "security": [{}, {"token": []}],
            "paths": self.paths,
            "components": {
                "schemas": schemas,
                "responses": problems.collect::<Map<_, _>>(),
                "parameters": {
                    "timeout": parameter("header", "X-Timeout-Ms", Form::Number, TIMEOUT),
                    "stale": parameter("query", "stale", Form::Flag, STALE),
                },
                "securitySchemes": {"token": {"type": "http", "scheme": "bearer", "description": TOKEN}},
            },
        })
    }
}

impl Operation<'_> {
    pub(crate) fn query(&mut self, name: &str, form: Form, about: &str) -> &mut Self {
        self.push(parameter("query", name, form, about))
    }

    pub(crate) fn required_query(&mut self, name: &str, form: Form, about: &str) -> &mut Self {
        let mut parameter = parameter("query", name, form, about);
        parameter["required"] = true.into();
        self.push(parameter)
    }

    pub(crate) fn header(&mut self, name: &str, about: &str) -> &mut Self {
        self.push(parameter("header", name, Form::Text, about))
    }

    /// Adds the parameters of a list that has pages.
    pub(crate) fn pages(&mut self, after: Form) -> &mut Self {
        self.query("after", after, "The page begins after this item.");
        self.query("limit", Form::Number, "The maximum number of items.")
    }

    pub(crate) fn body<T: JsonSchema>(&mut self) -> &mut Self {
        self.optional_body::<T>().json["requestBody"]["required"] = true.into();
        self
    }

    pub(crate) fn optional_body<T: JsonSchema>(&mut self) -> &mut Self {
        self.json["requestBody"]["content"][JSON]["schema"] = self.requests.subschema_for::<T>().into();
        self
    }

    /// Adds a body of any bytes.
    pub(crate) fn bytes(&mut self, about: &str) -> &mut Self {
        let schema = json!({"type": "string", "format": "binary"});
        self.json["requestBody"] = json!({"description": about, "content": {BYTES: {"schema": schema}}});
        self
    }

    /// Adds the usual answer, with the status 200.
    pub(crate) fn returns<T: JsonSchema>(&mut self) -> &mut Self {
        self.answer::<T>(200, "Success.")
    }

    /// Adds an answer in JSON. A status can have several, of which the parameters choose one.
    pub(crate) fn answer<T: JsonSchema>(&mut self, status: u16, about: &str) -> &mut Self {
        let new = Value::from(self.answers.subschema_for::<T>());
        let schema = &mut self.response(status, about)["content"][JSON]["schema"];
        *schema = match schema.take() {
            Value::Null => new,
            Value::Object(several) if several.contains_key("anyOf") => {
                let earlier = several["anyOf"].as_array().into_iter().flatten();
                json!({"anyOf": earlier.chain([&new]).collect::<Vec<_>>()})
            }
            one => json!({"anyOf": [one, new]}),
        };
        self
    }

    /// Adds an answer that is not JSON.
    pub(crate) fn other(&mut self, status: u16, media_type: &str, about: &str) -> &mut Self {
        self.response(status, about)["content"][media_type] = json!({});
        self
    }

    /// Adds an answer of server-sent events.
    pub(crate) fn events(&mut self, about: &str) -> &mut Self {
        self.other(200, "text/event-stream", about)
    }

    /// Adds an answer without a body.
    pub(crate) fn empty(&mut self, status: u16, about: &str) -> &mut Self {
        self.response(status, about);
        self
    }

    /// Adds the schema of a type that only events contain.
    pub(crate) fn event<T: JsonSchema>(&mut self) -> &mut Self {
        self.answers.subschema_for::<T>();
        self
    }

    /// Returns the response with this status, after adding a sentence to its description.
    fn response(&mut self, status: u16, about: &str) -> &mut Value {
        let response = &mut self.json["responses"][status.to_string()];
        if response.get("$ref").is_some() {
            *response = json!({});
        }
        let earlier = response["description"].as_str().unwrap_or_default();
        response["description"] = format!("{earlier} {about}").trim().into();
        response
    }

    fn push(&mut self, parameter: Value) -> &mut Self {
        self.json["parameters"].as_array_mut().expect("an operation has a list of parameters").push(parameter);
        self
    }
}

impl Form {
    fn schema(self) -> Value {
        match self {
            Self::Text => json!({"type": "string"}),
            Self::Number => json!({"type": "integer", "minimum": 0}),
            Self::Flag => json!({"type": "boolean"}),
            Self::Duration => json!({"type": "string", "examples": ["250ms", "30s", "1h30m"]}),
            Self::Id(letter) => json!({"type": "string", "pattern": format!("^{letter}[0-9]+$")}),
            Self::Word(words) => json!({"type": "string", "enum": words}),
        }
    }
}

fn parameter(place: &str, name: &str, form: Form, about: &str) -> Value {
    json!({"name": name, "in": place, "description": about, "schema": form.schema()})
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
        "type": field(json!("string"), "The code as a URI."),
        "title": field(json!("string"), "The code in words."),
        "status": field(json!("integer"), "The HTTP status."),
        "detail": field(json!("string"), "The message for people."),
        "code": {"type": "string", "enum": CODES.map(Code::as_str).to_vec(), "description": "The kind of error, for programs."},
        "causes": {"type": "array", "items": {"type": "string"}, "description": "Details of the message."},
        "hint": field(json!(["string", "null"]), "A remedy."),
        "retryable": field(json!("boolean"), "True if the request was not executed, and may succeed later."),
        "maybe_applied": field(json!("boolean"), "True if the request may have been executed. The status is then 504."),
        "master": field(json!(["string", "null"]), "The master, if the node knows one."),
    });
    let required: Vec<_> = properties.as_object().into_iter().flat_map(Map::keys).collect();
    json!({"description": "An error (RFC 9457).", "type": "object", "required": required, "properties": properties})
}

pub(crate) const BYTES: &str = "application/octet-stream";

const JSON: &str = "application/json";

const ABOUT: &str = "Any node answers, and forwards the requests that need the master. A request with an unknown field \
    or parameter is refused. Answers of later releases may have further fields, and further words in their enums. \
    Bytes are stored and returned unchanged; in JSON, a field such as `value_encoding` says if they are text or base64.";

const TIMEOUT: &str =
    "The time limit of the request in milliseconds, without its wait: 5,000 by default, at most 60,000.";

const STALE: &str = "The asked node answers from its own state, even without a quorum. The answer has the header \
    `X-Stale` and the field `stale`.";

const TOKEN: &str = "A token of `tenure token new`. A node needs one beyond loopback, and with `--require-token`.";
