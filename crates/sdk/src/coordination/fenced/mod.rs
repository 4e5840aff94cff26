//! Protected resources: storage that uses fencing tokens to reject the writes of a former lock holder.
//!
//! ```no_run
//! use tenure::fenced;
//! use tenure::prelude::*;
//!
//! async fn save(client: Client) -> Result<(), Box<dyn std::error::Error>> {
//!     let guard = client.lock("stock").wait_long().await?;
//!     let stock = fenced::File::open("stock.json", &guard)?; // refuses earlier holders from here on
//!     stock.write(b"{\"apples\": 3}")?;
//!     guard.release().await?;
//!     Ok(())
//! }
//! ```
//!
//! A guard expires, by its holder's clock, before the cluster grants the lock to another session. That is not enough if
//! a clock is wrong, or if the process freezes between its last check and its write. A resource that remembers the
//! highest fencing token and rejects every lower token is safe in these cases, too. For example, a process holds a lock
//! with token 37 and freezes. The next holder writes with token 42. When the first process wakes up, however late, its
//! write is rejected. See M. Kleppmann, "How to do distributed locking" (2016).
//!
//! * [`File`]: a file that is replaced as a whole, or appended to.
//! * [`Sql`]: the statements for a database that supports `ON CONFLICT` (SQLite, PostgreSQL).
//! * [`Gate`] and [`HEADER`]: a check for your own service, and the HTTP header that carries the token.
//!
//! # Invariants
//!
//! * A resource never accepts a token that is lower than a token it has accepted. An equal token comes from the same
//!   holder.
//! * The check and the write are atomic: no other writer can come between them.

mod fence_file;
mod file;
mod gate;
mod paths;
mod sql;

use std::io;
use std::path::PathBuf;

pub use file::File;
pub use gate::{Gate, HEADER, parse_header};
pub use sql::{Dialect, Sql};
use tenure_api::diagnostic::{Code, Diagnostic};
use tenure_protocol::Fence;

/// The reason why a protected resource rejected a write.
///
/// ```
/// use tenure::Fence;
/// use tenure::fenced::{Error, Gate};
///
/// let gate = Gate::default();
/// gate.run("stock", Fence(12), || {})?;
/// let refused = gate.run("stock", Fence(7), || {});
/// assert!(matches!(refused, Err(Error::Stale { held: Fence(7), current: Fence(12) })));
/// # Ok::<_, Error>(())
/// ```
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// The lock or other primitive has been granted to a later holder. Nothing was written.
    #[error("fence {held} was replaced by fence {current}")]
    Stale {
        /// The fencing token of this write.
        held: Fence,
        /// The highest fencing token that the resource has accepted.
        current: Fence,
    },
    /// The stored fencing token cannot be read, so every write is rejected.
    #[error("cannot read the fence in {}", .0.display())]
    Unreadable(PathBuf),
    /// The file system reported an error. The old content is complete. The new content may or may not have been
    /// written.
    #[error("cannot {what} {}: {cause}", path.display())]
    Io {
        /// The operation that failed.
        what: &'static str,
        /// The path.
        path: PathBuf,
        /// The error of the operating system.
        cause: io::Error,
    },
    /// The file has several hard links, so its fencing token would not protect it under every name. Nothing was
    /// written.
    #[error("cannot fence {}: it has {links} hard links", path.display())]
    HardLinks {
        /// The path.
        path: PathBuf,
        /// The number of hard links.
        links: u64,
    },
}

impl Error {
    /// Returns true if the holder was replaced. A retry is useless then.
    ///
    /// ```
    /// # use tenure::Fence;
    /// # use tenure::fenced;
    /// let gate = fenced::Gate::default();
    /// gate.run("stock", Fence(12), || {})?;
    /// assert!(gate.run("stock", Fence(7), || {}).is_err_and(|error| error.is_stale()));
    /// # Ok::<_, fenced::Error>(())
    /// ```
    #[must_use]
    pub fn is_stale(&self) -> bool {
        matches!(self, Self::Stale { .. })
    }
}

impl From<Error> for Diagnostic {
    fn from(error: Error) -> Self {
        let message = error.to_string();
        match error {
            Error::Stale { .. } => Self::new(Code::Fenced, message).hint(
                "nothing was written: a newer holder took over; stop, and acquire the lock or other primitive again; \
                 if the cluster was rebuilt without a backup, its tokens have started over, so stop all former \
                 holders and delete the stored token",
            ),
            Error::Unreadable(_) => Self::new(Code::DataFolder, message).hint(
                "acquire the lock or other primitive again, and write the new fencing token into the file to keep \
                 out earlier holders",
            ),
            Error::Io { .. } => Self::new(Code::DataFolder, message),
            Error::HardLinks { .. } => {
                Self::new(Code::DataFolder, message).hint("replace the other hard links with symbolic links or copies")
            }
        }
    }
}
