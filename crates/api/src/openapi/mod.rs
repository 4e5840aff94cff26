//! The description of the HTTP interface in OpenAPI 3.1.
//!
//! A test makes `openapi.json` from the declarations of the endpoints and from their types, and fails if the file
//! differs. `TENURE_BLESS=1 cargo test --workspace --lib openapi` writes it. So a change of the interface shows in the
//! diff, and the binary contains no generator.

#[cfg(test)]
mod document;
#[cfg(test)]
mod operation;
#[cfg(test)]
mod tests;

#[cfg(test)]
pub(crate) use self::operation::{Described, HasForm, OpenApiOperation, ParameterStyle};

/// The description, as JSON.
pub const TEXT: &str = include_str!("openapi.json");
