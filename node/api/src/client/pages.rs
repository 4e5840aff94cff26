//! Lists that a node returns page by page.

use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

use super::{Cluster, escape};
use crate::diagnostic::{Code, Diagnostic};
use crate::types::{Document, Holder, Right, RightRow, Session};

/// A row of a list that a node returns page by page.
pub trait Row: DeserializeOwned {
    /// The field of the answer that holds the rows.
    const LIST: &'static str;

    /// Returns the value of `after` in the request for the page that follows this row.
    fn cursor(&self) -> &str;
}

impl Row for Session {
    const LIST: &'static str = "sessions";

    fn cursor(&self) -> &str {
        &self.session
    }
}

impl Row for RightRow {
    const LIST: &'static str = "rights";

    fn cursor(&self) -> &str {
        &self.right
    }
}

/// Reads page after page, until the limit or the end. Returns the rows after `after`. The path must have at least one
/// parameter.
pub async fn rows<T: Row>(
    cluster: &Cluster,
    path: &str,
    after: Option<String>,
    limit: u32,
) -> Result<Vec<Document<T>>, Diagnostic> {
    let mut all = Vec::new();
    each_page(cluster, path, after, limit, |page| all.extend(page)).await?;
    Ok(all)
}

/// Reads the same rows as [`rows`], and calls `take` with those of each page as soon as they are there.
pub async fn each_page<T: Row>(
    cluster: &Cluster,
    path: &str,
    after: Option<String>,
    limit: u32,
    mut take: impl FnMut(Vec<Document<T>>),
) -> Result<(), Diagnostic> {
    let (mut after, mut left) = (after, limit);
    while left > 0 {
        let asked = left.min(PAGE);
        let begin = after.map_or(String::new(), |after| format!("&after={}", escape(&after)));
        let mut answer: Value = cluster.get(format!("{path}&limit={asked}{begin}")).await?;
        let page = answer.get_mut(T::LIST).map(Value::take).unwrap_or_default();
        let page: Vec<Document<T>> = Vec::deserialize(page)
            .map_err(|error| Diagnostic::new(Code::Internal, format!("the list cannot be read: {error}")))?;
        let shown = u32::try_from(page.len()).unwrap_or(asked).min(asked);
        left -= shown;
        after = page.last().map(|row| row.cursor().to_owned());
        take(page);
        if shown < asked {
            break;
        }
    }
    Ok(())
}

/// Returns a right with all of its holders. Begins again if the right changed between two pages.
pub async fn holders(cluster: &Cluster, path: &str) -> Result<Right<Document<Holder>>, Diagnostic> {
    let mut whole: Right<Document<Holder>> = cluster.get(path).await?;
    while whole.more {
        let Some(last) = whole.holders.last() else { break };
        let page: Right<Document<Holder>> = cluster.get(format!("{path}?after_fence={}", last.fence)).await?;
        if page.revision == whole.revision {
            whole.holders.extend(page.holders);
            whole.more = page.more;
        } else {
            whole = cluster.get(path).await?;
        }
    }
    Ok(whole)
}

/// Number of rows that one request asks for. A node returns no more than this.
const PAGE: u32 = 1_000;
