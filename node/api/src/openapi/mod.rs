//! The description of the HTTP interface in OpenAPI 3.1.
//!
//! A test makes `openapi.json` from `operations.rs` and the types of the requests and answers, and fails if the file
//! differs. `TENURE_BLESS=1 cargo test --lib openapi` writes it. So a change of the interface shows in the diff,
//! and the binary contains no generator.

#[cfg(test)]
mod document;
#[cfg(test)]
mod operations;
#[cfg(test)]
mod tests;

/// The path of the description.
pub const PATH: &str = "/openapi.json";

/// The description, as JSON.
pub const TEXT: &str = include_str!("openapi.json");
