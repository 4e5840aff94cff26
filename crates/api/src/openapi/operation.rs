//! The OpenAPI description of one endpoint. The block after a declaration in `endpoints!` calls the methods of
//! [`OpenApiOperation`].
//!
//! `new` adds the parameters of the path, `declare` adds what follows from the endpoint's types, the block adds further
//! details, and `finish` returns the JSON. The *declared response* is the response type in the declaration. An argument
//! named `about` is the description for readers of the document.
//!
//! Some declarations serve several types of coordination primitive, such as locks and semaphores. Each type gets its
//! own operation, in which `{kinds}` becomes the path segment (`locks`), and `{kind}` the name of the type (`lock`).

use std::time::Duration;

use schemars::{JsonSchema, Schema, SchemaGenerator};
use serde_json::{Value, json};
use tenure_protocol::{Fence, Revision, TaskId};
use tenure_state::RightKind;

use crate::coordination::rights::RightPosition;
use crate::endpoint::{Route, UnparsedBody, Upload, word_of};
use crate::request::RawResponse;

/// One method of one path.
pub(crate) struct OpenApiOperation<'a> {
    json: Value,
    parameters: Vec<Value>,
    /// The type of primitive that `{kinds}` stands for.
    kind: Option<RightKind>,
    /// Returns the schema of the declared response.
    answer: fn(&mut SchemaGenerator) -> Schema,
    /// Collects the schemas of request bodies for the whole document.
    requests: &'a mut SchemaGenerator,
    /// Collects the schemas of responses for the whole document.
    answers: &'a mut SchemaGenerator,
}

impl<'a> OpenApiOperation<'a> {
    /// Begins with the parameters of the path, and those that all routes under `/v1` have.
    pub(super) fn new(
        route: &Route,
        path: &str,
        kind: Option<RightKind>,
        requests: &'a mut SchemaGenerator,
        answers: &'a mut SchemaGenerator,
    ) -> Self {
        let names = path.split('{').skip(1).filter_map(|rest| Some(rest.split_once('}')?.0));
        let mut parameters: Vec<_> = names.map(|name| path_parameter(path, name)).collect();
        if path.starts_with("/v1/") {
            parameters.push(json!({"$ref": "#/components/parameters/timeout"}));
            parameters.push(json!({"$ref": "#/components/parameters/onlyCluster"}));
            // A watch of keys gives this header another meaning, and describes it itself.
            if !(route.method.is_safe() && path.starts_with("/v1/kv")) {
                parameters.push(json!({"$ref": "#/components/parameters/sessionCluster"}));
            }
            if route.method.is_safe() {
                parameters.push(json!({"$ref": "#/components/parameters/stale"}));
            }
        }
        let is_browser = false;
        // An empty `security` list marks an endpoint that needs no token.
        let json = if route.admits(route.method, path, is_browser) { json!({"security": []}) } else { json!({}) };
        // `declare` replaces this `answer`, which is a placeholder that panics if it is called.
        Self { json, parameters, kind, answer: RawResponse::json_schema, requests, answers }
    }

    /// Returns the description. If no response was added, it has the declared response with the status 200.
    pub(super) fn finish(mut self) -> Value {
        if self.json.get("responses").is_none() {
            self.status(200, "Success.");
        }
        self.json["parameters"] = self.parameters.into();
        self.json
    }

    /// Adds the names, the input and the response of the declaration.
    pub(crate) fn declare<I: Described, A: JsonSchema>(&mut self, group: &str, id: &str, summary: &str) -> &mut Self {
        self.json["tags"] = json!([self.for_kind(group)]);
        self.json["operationId"] = self.for_kind(id).into();
        self.json["summary"] = self.for_kind(summary.trim().trim_end_matches('.')).into();
        self.answer = SchemaGenerator::subschema_for::<A>;
        self.with(I::describe)
    }

    /// Adds details that several endpoints have in common.
    pub(crate) fn with(&mut self, details: fn(&mut OpenApiOperation<'_>)) -> &mut Self {
        details(self);
        self
    }

    /// Adds a parameter of the query string.
    pub(crate) fn query(&mut self, name: &str, form: ParameterStyle, about: &str) -> &mut Self {
        self.push(parameter("query", name, form, about.trim()))
    }

    /// Marks a parameter of the query as required.
    pub(crate) fn required(&mut self, name: &str) -> &mut Self {
        let index = self.index(name);
        self.parameters[index]["required"] = true.into();
        self
    }

    /// Puts the named query parameters in this order, instead of the order of the query type's fields. Generated
    /// clients depend on the order.
    pub(crate) fn order(&mut self, names: &[&str]) -> &mut Self {
        let first = names.iter().map(|name| self.index(name)).min().unwrap_or_default();
        let rank = |parameter: &Value| names.iter().position(|name| parameter["name"] == *name).unwrap_or(names.len());
        self.parameters[first..].sort_by_key(rank);
        self
    }

    /// Adds a header, in front of the query.
    pub(crate) fn header(&mut self, name: &str, about: &str) -> &mut Self {
        let index = self.parameters.iter().take_while(|parameter| parameter["in"] != "query").count();
        self.parameters.insert(index, parameter("header", name, ParameterStyle::Text, about));
        self
    }

    /// Adds a header that can replace a parameter of the query.
    pub(crate) fn header_after(&mut self, replaced: &str, name: &str, about: &str) -> &mut Self {
        self.parameters.insert(self.index(replaced) + 1, parameter("header", name, ParameterStyle::Text, about));
        self
    }

    /// Allows an empty body.
    pub(crate) fn optional_body(&mut self) -> &mut Self {
        self.json["requestBody"].as_object_mut().expect("the endpoint has a body").remove("required");
        self
    }

    /// Describes the bytes of an [`Upload`].
    pub(crate) fn bytes(&mut self, about: &str) -> &mut Self {
        self.json["requestBody"]["description"] = about.into();
        self
    }

    /// Adds the declared response with this status.
    pub(crate) fn status(&mut self, status: u16, about: &str) -> &mut Self {
        let schema = (self.answer)(self.answers);
        self.json_answer(status, about, schema.into())
    }

    /// Adds another response in JSON. A status can have several, of which the parameters choose one.
    pub(crate) fn answer<T: JsonSchema>(&mut self, status: u16, about: &str) -> &mut Self {
        let schema = self.answers.subschema_for::<T>();
        self.json_answer(status, about, schema.into())
    }

    /// Adds a response that has no type of its own. It gets a schema, because generated clients drop a response without
    /// one.
    pub(crate) fn other(&mut self, status: u16, media_type: &str, about: &str) -> &mut Self {
        let schema = match media_type {
            JSON => json!({"type": "object"}),
            text if text.starts_with("text/") => json!({"type": "string"}),
            _ => json!({"type": "string", "format": "binary"}),
        };
        self.response(status, about)["content"][media_type] = json!({"schema": schema});
        self
    }

    /// Adds a response of server-sent events.
    pub(crate) fn events(&mut self, about: &str) -> &mut Self {
        self.response(200, about)["content"]["text/event-stream"] = json!({});
        self
    }

    /// Adds a response without a body.
    pub(crate) fn empty(&mut self, status: u16, about: &str) -> &mut Self {
        self.response(status, about);
        self
    }

    /// Adds the schema of a type that only events contain.
    pub(crate) fn event<T: JsonSchema>(&mut self) -> &mut Self {
        self.answers.subschema_for::<T>();
        self
    }

    /// Adds a JSON schema to the response with this status. Several schemas are combined with `anyOf`.
    fn json_answer(&mut self, status: u16, about: &str, new: Value) -> &mut Self {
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

    /// Replaces `{kinds}`, `{kind}` and `{Kind}` in a string about all types of primitive.
    fn for_kind(&self, text: &str) -> String {
        let Some(kind) = self.kind else { return text.to_owned() };
        let name = kind.to_string();
        let capitalized = name[..1].to_uppercase() + &name[1..];
        text.replace("{kinds}", word_of(kind)).replace("{kind}", &name).replace("{Kind}", &capitalized)
    }

    /// Returns the response with this status, after adding a sentence to its description.
    fn response(&mut self, status: u16, about: &str) -> &mut Value {
        let response = &mut self.json["responses"][status.to_string()];
        let earlier = response["description"].as_str().unwrap_or_default();
        response["description"] = format!("{earlier} {about}").trim().into();
        response
    }

    fn push(&mut self, parameter: Value) -> &mut Self {
        self.parameters.push(parameter);
        self
    }

    /// Returns the index of a parameter.
    fn index(&self, name: &str) -> usize {
        self.parameters.iter().position(|parameter| parameter["name"] == name).expect("the query has this parameter")
    }
}

/// An input of an endpoint that can add its query parameters and its body to the OpenAPI description.
pub(crate) trait Described {
    fn describe(operation: &mut OpenApiOperation<'_>);
}

impl Described for () {
    fn describe(_: &mut OpenApiOperation<'_>) {}
}

impl<T: JsonSchema> Described for UnparsedBody<T> {
    fn describe(operation: &mut OpenApiOperation<'_>) {
        let schema = operation.requests.subschema_for::<T>();
        operation.json["requestBody"] = json!({"required": true, "content": {JSON: {"schema": schema}}});
    }
}

impl<Q: Described> Described for Upload<Q> {
    fn describe(operation: &mut OpenApiOperation<'_>) {
        Q::describe(operation);
        let schema = json!({"type": "string", "format": "binary"});
        operation.json["requestBody"] = json!({"content": {"application/octet-stream": {"schema": schema}}});
    }
}

impl JsonSchema for RawResponse {
    fn schema_name() -> std::borrow::Cow<'static, str> {
        "Raw".into()
    }

    fn json_schema(_: &mut SchemaGenerator) -> Schema {
        panic!("an endpoint whose answer is not JSON must describe it, for example with `other`")
    }
}

/// The form of a parameter.
#[derive(Clone, Copy)]
pub(crate) enum ParameterStyle {
    Text,
    Number,
    Flag,
    Duration,
    /// An id with this letter in front, such as `t42`.
    Id(char),
    /// One of these words.
    Word(&'static [&'static str]),
}

/// The type of a field of a query, with the form of its parameter.
pub(crate) trait HasForm {
    const FORM: ParameterStyle;
}

macro_rules! forms {
    ($($form:expr => $($type:ty),+;)+) => {
        $($(impl HasForm for $type {
            const FORM: ParameterStyle = $form;
        })+)+
    };
}

forms! {
    ParameterStyle::Flag => bool, Option<bool>;
    ParameterStyle::Text => Option<String>, Option<RightPosition>;
    ParameterStyle::Number => Option<u32>, Option<u64>, Option<Revision>, Option<Fence>;
    ParameterStyle::Duration => Option<Duration>;
    ParameterStyle::Id('t') => Option<TaskId>;
}

impl ParameterStyle {
    fn schema(self) -> Value {
        match self {
            Self::Text => json!({"type": "string"}),
            Self::Number => json!({"type": "integer", "format": "int64", "minimum": 0}),
            Self::Flag => json!({"type": "boolean"}),
            Self::Duration => json!({"type": "string", "examples": ["250ms", "30s", "1h30m"]}),
            Self::Id(letter) => json!({"type": "string", "pattern": format!("^{letter}[0-9]+$")}),
            Self::Word(words) => json!({"type": "string", "enum": words}),
        }
    }
}

pub(super) fn parameter(place: &str, name: &str, form: ParameterStyle, about: &str) -> Value {
    json!({"name": name, "in": place, "description": about, "schema": form.schema()})
}

/// Describes a parameter of the path. Its meaning may depend on the resource, which is the segment after `/v1/`.
fn path_parameter(path: &str, name: &str) -> Value {
    let (form, about) = match (name, path.split('/').nth(2)) {
        ("id", Some("tasks")) => (ParameterStyle::Id('t'), "The id of the task."),
        ("id", Some("sessions")) => (ParameterStyle::Id('s'), "The id of the session."),
        ("id", Some("workers")) => (ParameterStyle::Text, "The id that the worker received when it registered."),
        ("id", _) => (ParameterStyle::Text, "The id."),
        ("name", Some("tasks")) => (ParameterStyle::Text, "The name of the signal. A slash in it is written as `%2F`."),
        ("claim", _) => (ParameterStyle::Id('c'), "The id of the claim."),
        ("session", _) => (ParameterStyle::Id('s'), "The id of the session."),
        ("key", Some("actors")) => (ParameterStyle::Text, "The key of the actor. A slash in it is written as `%2F`."),
        ("kind", Some("actors" | "dead-letters")) => (ParameterStyle::Text, "The actor type."),
        ("key", _) => (ParameterStyle::Text, "The key. It may contain slashes."),
        ("kind", _) => (ParameterStyle::Text, "The task type."),
        ("prefix", _) => (ParameterStyle::Text, "The prefix of the names. A slash in it is written as `%2F`."),
        ("node", _) => (ParameterStyle::Text, "The name or the id of a node."),
        _ => (ParameterStyle::Text, "The name."),
    };
    let schema =
        if let ParameterStyle::Text = form { json!({"type": "string", "minLength": 1}) } else { form.schema() };
    json!({"name": name, "in": "path", "required": true, "description": about, "schema": schema})
}

const JSON: &str = "application/json";
