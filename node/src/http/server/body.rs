//! Parses request bodies, and the header `Idempotency-Key`. JSON is accepted in every text encoding that editors write,
//! such as UTF-16.
//!
//! JSON takes many times its size when it is built in memory. So a route whose request has a list or a map calls
//! [`counted`] before it parses the body. That function compares the number of entries with the limits that the module
//! `shapes` declares for the request.

mod completion;
mod long_texts;
mod shape;
pub(crate) mod shapes;

use axum::http::{HeaderMap, HeaderName};
use serde::de::DeserializeOwned;
use tenure_api::diagnostic::Diagnostic;
use tenure_api::endpoint::{UnparsedBody, unescaped_path};
use tenure_api::parse;

pub(crate) use self::completion::{Completion, first_effects};
use self::shape::Shape;

/// Returns the body unchanged, unless one of its lists or maps has more entries than `shape` allows.
pub(crate) fn counted<T>(body: UnparsedBody<T>, shape: &'static Shape) -> Result<UnparsedBody<T>, Diagnostic> {
    if let Ok(bytes) = &body.bytes {
        shape.check(&parse::text_of_file(bytes))?;
    }
    Ok(body)
}

/// Parses a body. `invalid` returns the error for JSON that is malformed or is not a `T`.
pub(crate) fn parsed<T: DeserializeOwned>(
    body: UnparsedBody<T>,
    invalid: impl FnOnce(serde_json::Error) -> Diagnostic,
) -> Result<T, Diagnostic> {
    from_json(&body.bytes?).map_err(invalid)
}

/// Parses JSON.
pub(crate) fn from_json<T: DeserializeOwned>(body: &[u8]) -> Result<T, serde_json::Error> {
    let json = parse::text_of_file(body);
    long_texts::check(&json)?;
    serde_json::from_slice(&json)
}

/// Returns the header `Idempotency-Key`, if there is one.
pub(crate) fn idempotency_key(headers: &HeaderMap) -> Option<String> {
    headers.get(const { HeaderName::from_static("idempotency-key") }).map(|value| header_text(value.as_bytes()))
}

/// Decodes a header that may contain any text. Clients send characters outside ASCII as UTF-8, percent-encoded, or in
/// Latin-1, which is the default of many HTTP libraries. If the decoded text is plain ASCII, the percent signs may
/// belong to the text, so they stay.
fn header_text(value: &[u8]) -> String {
    let Ok(text) = std::str::from_utf8(value) else { return value.iter().copied().map(char::from).collect() };
    match String::from_utf8(unescaped_path(text)) {
        Ok(decoded) if text.is_ascii() && !decoded.is_ascii() => decoded,
        _ => text.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_header_carries_any_text() {
        for sent in [&b"Z\xc3\xbcrich 7"[..], b"Z%C3%BCrich%207", b"Z\xfcrich 7"] {
            assert_eq!(header_text(sent), "Zürich 7", "{sent:?}");
        }
        for same in ["50%20", "a+b", "100%", "%FF", "Z\u{fc}rich 50%20"] {
            assert_eq!(header_text(same.as_bytes()), same);
        }
    }
}
