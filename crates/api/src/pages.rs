//! Lists that a node returns page by page. [`Cluster::pages`](crate::client::Cluster::pages) reads them.
//!
//! `Page` is implemented by the response of such a list and `Paged` by its query, so that one loop can follow any list.
//! `Rows` lets a caller receive each row together with the JSON that the node has sent for it.

use crate::diagnostic::Diagnostic;

/// A response that has rows.
pub trait Rows {
    /// The same response, in which each row is a [`Document`](crate::types::Document).
    type Documented;
}

/// One page of a list.
pub trait Page {
    /// Returns the number of rows.
    fn count(&self) -> usize;

    /// Returns the position at which the next page begins, if there may be one. `limit` is the limit in the request.
    fn next(&self, limit: usize) -> Option<&str>;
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

/// Implements [`Rows`] for a response whose type parameter is its row. With `next`, also implements [`Page`]: `in`
/// names the field with the rows, and the closure after `next` is the body of [`Page::next`].
macro_rules! rows {
    ($answer:ident<$row:ty>) => {
        impl $crate::pages::Rows for $answer<$row> {
            type Documented = $answer<$crate::types::Document<$row>>;
        }
    };
    ($answer:ident<$row:ty> in $rows:ident, next |$page:ident, $limit:pat_param| $next:expr) => {
        rows!($answer<$row>);

        impl<T: std::borrow::Borrow<$row>> $crate::pages::Page for $answer<T> {
            fn count(&self) -> usize {
                self.$rows.len()
            }

            fn next(&self, $limit: usize) -> Option<&str> {
                let $page = self;
                $next
            }
        }
    };
}

/// Implements [`Paged`] for a query that has a `limit`, and a string in `after`.
macro_rules! paged {
    ($query:ident) => {
        impl $crate::pages::Paged for $query {
            fn set_limit(&mut self, limit: u32) {
                self.limit = Some(limit);
            }

            fn move_to(&mut self, next: &str) -> Result<(), $crate::diagnostic::Diagnostic> {
                self.after = Some(next.to_owned());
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
