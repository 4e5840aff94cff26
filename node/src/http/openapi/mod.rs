//! The description of the HTTP interface in OpenAPI 3.1.
//!
//! A test makes `openapi.json` from `operations.rs` and the types of the requests and answers, and fails if the file
//! differs. `TENURE_BLESS=1 cargo test -p tenure --lib openapi` writes it. So a change of the interface shows in the diff,
//! and the binary contains no generator.

use axum::http::header;
use axum::response::IntoResponse;

#[cfg(test)]
pub(super) mod document;
#[cfg(test)]
mod operations;

pub(super) async fn show() -> impl IntoResponse {
    ([(header::CONTENT_TYPE, "application/json")], TEXT)
}

/// The path of the description.
pub(super) const PATH: &str = "/openapi.json";

const TEXT: &str = include_str!("openapi.json");
