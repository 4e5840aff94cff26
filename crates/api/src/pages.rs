//! Lists that a node returns page by page. [`Cluster::pages`](crate::client::Cluster::pages) reads them.
//!
//! `Page` is implemented by the response of such a list and `Paged` by its query, so that one loop can follow any list.
//! `Rows` lets a caller receive each row together with the JSON that the node has sent for it.

use crate::diagnostic::{Code, Diagnostic};

/// A response that has rows.
pub trait Rows {
    /// The same response, in which each row is a [`Document`](crate::types::Document).
    type Documented;
}

/// One page of a list.
pub trait Page {
    /// Returns the number of rows.
    fn count(&self) -> usize;

    /// Returns the value of `after` for the next page, if there may be one.
    fn next(&self) -> Option<&str>;

    /// Returns true if rows may follow, whatever [`Page::next`] says. `limit` is the limit in the request. This is for
    /// the lists in which a node of 0.11.0 sends no `next`.
    fn is_partial(&self, _limit: usize) -> bool {
        false
    }
}

/// Returns the `next` of a page.
///
/// # Errors
///
/// If the page is partial and has no `next`, because its node is too old.
pub fn continuation(next: Option<&str>, is_partial: bool) -> Result<Option<&str>, Diagnostic> {
    if is_partial && next.is_none() {
        return Err(Diagnostic::new(Code::Usage, "cannot read the rest of the list, because the node is too old")
            .hint(concat!("upgrade the nodes to release ", env!("CARGO_PKG_VERSION"))));
    }
    Ok(next)
}

/// The query of a list that has pages.
pub trait Paged {
    /// Sets the maximum number of rows.
    fn set_limit(&mut self, limit: u32);

    /// Moves to the position that [`Page::next`] has returned.
    ///
    /// # Errors
    ///
    /// If the position is invalid.
    fn move_to(&mut self, next: &str) -> Result<(), Diagnostic>;
}

/// Implements [`Rows`] for a response whose type parameter is its row. With `in`, which names the field with the rows,
/// also implements [`Page`]. The closure after `partial` is the body of [`Page::is_partial`].
macro_rules! rows {
    ($answer:ident<$row:ty>) => {
        impl $crate::pages::Rows for $answer<$row> {
            type Documented = $answer<$crate::types::Document<$row>>;
        }
    };
    ($answer:ident<$row:ty> in $rows:ident $(, partial |$page:ident, $limit:pat_param| $is_partial:expr)?) => {
        rows!($answer<$row>);

        impl<T> $crate::pages::Page for $answer<T> {
            fn count(&self) -> usize {
                self.$rows.len()
            }

            fn next(&self) -> Option<&str> {
                self.next.as_deref()
            }

            $(fn is_partial(&self, $limit: usize) -> bool {
                let $page = self;
                $is_partial
            })?
        }
    };
}

/// Implements [`Paged`] for a query that has the fields `limit` and `after`.
macro_rules! paged {
    ($query:ident) => {
        impl $crate::pages::Paged for $query {
            fn set_limit(&mut self, limit: u32) {
                self.limit = Some(limit);
            }

            fn move_to(&mut self, next: &str) -> Result<(), $crate::diagnostic::Diagnostic> {
                self.after = $crate::endpoint::query::QueryParameter::read(next)?;
                Ok(())
            }
        }
    };
}

query! {
    /// The query of a list in the order of names.
    PageQuery {
        /// Returns the items after this one.
        after: Option<String>,
        /// The maximum number of items to return.
        limit: Option<u32>,
    }
}

paged!(PageQuery);
