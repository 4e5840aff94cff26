//! Editions, which make a change of a schedule or an actor conditional, as revisions do for keys.
//!
//! An *edition* is a hash of an object. A client reads it with the object, and sends it back in the header `If-Match`.
//! The replicated state then refuses the change if the object has another edition.

use axum::http::{HeaderMap, header};
use tenure_api::diagnostic::{Code, Diagnostic};

/// Returns an edition for a response. It is a string, because JavaScript would round the number.
pub(crate) fn text(edition: u64) -> String {
    format!("{edition:016x}")
}

/// Returns the edition that a request requires, if any.
pub(crate) fn required(headers: &HeaderMap) -> Result<Option<u64>, Diagnostic> {
    let tag = headers.get(header::IF_MATCH).map(|value| entity_tag_content(value.to_str().unwrap_or("?")));
    let Some(tag) = tag.filter(|tag| *tag != "*") else { return Ok(None) };
    u64::from_str_radix(tag, 16).map(Some).map_err(|_| {
        Diagnostic::new(Code::Usage, format!("`If-Match: {}` is not an edition", tag.escape_debug()))
            .hint("send the string from the field `edition`")
    })
}

/// Names the object in a conflict. `noun` is the sort of object, such as `schedule`. Other errors stay as they are.
pub(crate) fn explained(noun: &str, name: &str, problem: Diagnostic) -> Diagnostic {
    if problem.code != Code::Conflict {
        return problem;
    }
    Diagnostic::new(Code::Conflict, format!("the {noun} `{}` has changed since it was read", name.escape_debug()))
        .hint("check it again before you retry")
}

/// Returns the content of a weak or strong entity tag, such as `W/"7"`.
pub(crate) fn entity_tag_content(tag: &str) -> &str {
    let tag = tag.trim();
    tag.strip_prefix("W/").unwrap_or(tag).trim_matches('"')
}
