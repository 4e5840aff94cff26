//! Tests of the OpenAPI description. `tests/fuzz-http` compares it with the responses of a real node.

use super::*;

#[tokio::test]
async fn the_description_is_served_without_a_token() {
    let served = protected(None, |settings| settings.needs_token = true).get("/openapi.json").await;
    assert!(served == description());
}

#[tokio::test]
async fn each_described_path_has_exactly_the_described_methods() {
    let fixture = fixture();
    for (path, operations) in description()["paths"].as_object().unwrap() {
        let example = path.replace(['{', '}'], "");
        let answer = fixture.raw(asks(&format!("PATCH {example}"), "")).await;
        let allowed =
            answer.lines().find_map(|line| line.strip_prefix("allow: ")).unwrap_or_else(|| panic!("{answer}"));
        let allowed: BTreeSet<_> =
            allowed.split(',').filter(|method| *method != "HEAD").map(str::to_lowercase).collect();
        assert_eq!(allowed, operations.as_object().unwrap().keys().cloned().collect(), "{path}");
    }
}

#[tokio::test]
async fn a_route_refuses_another_cluster_exactly_if_it_describes_the_header() {
    let fixture = fixture();
    for route in routes() {
        let is_described = route.parameters.iter().any(|one| one["$ref"] == "#/components/parameters/sessionCluster");
        let response = fixture.raw(route.request("X-Cluster-Id")).await;
        assert_eq!(response.contains(r#""code":"no-session""#), is_described, "{}: {response}", route.line);
    }
}

#[tokio::test]
async fn a_write_checks_a_condition_exactly_if_it_describes_the_header() {
    let fixture = fixture();
    for route in routes().into_iter().filter(|route| !route.line.starts_with("GET")) {
        for header in ["If-Match", "If-None-Match", "Idempotency-Since"] {
            let is_described = route.parameters.iter().any(|one| one["name"] == header);
            // The error for an invalid value names its header.
            let response = fixture.raw(route.request(header)).await;
            assert_eq!(response.contains(&format!("`{header}")), is_described, "{}: {response}", route.line);
        }
    }
}

/// A route of the description, with a request that is valid enough for its headers to be read.
struct DescribedRoute {
    line: String,
    body: &'static str,
    parameters: Vec<Value>,
}

impl DescribedRoute {
    /// Returns the request with an invalid value in this header.
    fn request(&self, header: &str) -> String {
        asks(&self.line, &format!("{header}: other\r\ncontent-length: {}\r\n", self.body.len())) + self.body
    }
}

/// Returns the routes under `/v1`. Each parameter of a path is `1`.
fn routes() -> Vec<DescribedRoute> {
    let (description, mut routes) = (description(), Vec::new());
    for (path, operations) in description["paths"].as_object().unwrap() {
        let segments = path.split('/').map(|segment| if segment.starts_with('{') { "1" } else { segment });
        let path = Vec::from_iter(segments).join("/");
        for (method, operation) in operations.as_object().unwrap().iter().filter(|_| path.starts_with("/v1/")) {
            let parameters = operation["parameters"].as_array().unwrap().clone();
            let needs_session = parameters.iter().any(|one| one["name"] == "session" && one["in"] == "query");
            let query = if needs_session { "?session=s1" } else { "" };
            let body = match operation["requestBody"]["content"]["application/json"]["schema"]["$ref"].as_str() {
                Some("#/components/schemas/NewClaim") => r#"{"session":"s1","limit":1,"parties":1}"#,
                Some("#/components/schemas/NewItem") => r#"{"value":""}"#,
                Some("#/components/schemas/Transaction") => r#"{"then":[{"put":"1"}]}"#,
                // Other requests end at their body, before they have any effect.
                _ => "?",
            };
            routes.push(DescribedRoute { line: format!("{} {path}{query}", method.to_uppercase()), body, parameters });
        }
    }
    routes
}
