//! Parts of requests that several groups of routes read in the same way: ids, small bodies and pages.

use serde::de::DeserializeOwned;
use tenure_api::diagnostic::{Code, Diagnostic};
use tenure_api::endpoint::UnparsedBody;
use tenure_api::pages::PageQuery;
use tenure_protocol::SessionId;

use super::body;

/// The page of a list that a request asks for.
pub(crate) struct WantedPage {
    /// Empty for the first page.
    pub(crate) after: String,
    pub(crate) limit: u32,
}

impl WantedPage {
    /// Returns the row after which the next page begins, or `None` if this page is not full. This suits only lists in
    /// which every page but the last one is full.
    pub(crate) fn continues_after<'a, T>(&self, rows: &'a [T]) -> Option<&'a T> {
        rows.get(self.limit as usize - 1)
    }
}

impl From<PageQuery> for WantedPage {
    fn from(query: PageQuery) -> Self {
        Self { after: query.after.unwrap_or_default(), limit: query.limit.unwrap_or(PAGE).clamp(1, PAGE_MAX) }
    }
}

/// Parses a body. The hint of an error shows the example.
pub(crate) fn parsed<T: DeserializeOwned>(body: UnparsedBody<T>, example: &str) -> Result<T, Diagnostic> {
    body::parsed(body, |error| {
        Diagnostic::new(Code::Usage, format!("invalid request: {error}")).hint(format!("send {example}"))
    })
}

/// Parses the id of a session.
pub(crate) fn session(text: &str) -> Result<SessionId, Diagnostic> {
    number(text, 's').map(SessionId)
}

/// Returns the number of an id that begins with this letter.
pub(crate) fn number(text: &str, letter: char) -> Result<u64, Diagnostic> {
    text.trim_start_matches(letter).parse().map_err(|_| {
        Diagnostic::new(Code::Usage, format!("`{}` is not an id", text.escape_debug()))
            .hint(format!("an id looks like {letter}42"))
    })
}

/// The default and the greatest number of rows on a page.
const PAGE: u32 = 100;
const PAGE_MAX: u32 = 1_000;
