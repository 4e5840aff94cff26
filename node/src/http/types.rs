//! The requests and answers of the HTTP interface, at the path that the command line and the tests use.
//!
//! They are defined in `http_types`, because modules that the server builds on use them, too.

pub use crate::http_types::*;
