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
