//! Fenced storage: targets that refuse writes of a former lock holder.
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
//! A guard ends by its holder's clock before the cluster grants the right to another session. That is not enough if a
//! clock is wrong, or if the process is frozen between its last check and its write. A target that remembers the
//! highest fence and refuses every lower one is safe in these cases, too. A holder that was replaced cannot change
//! anything there, no matter how late it wakes up. The argument is in M. Kleppmann, "How to do distributed locking"
//! (2016).
//!
//! * [`File`]: a file that is written as a whole, or appended to.
//! * [`Sql`]: the statements for a database with `ON CONFLICT` (SQLite, PostgreSQL).
//! * [`Gate`] and [`HEADER`]: for your own service, with the HTTP header for the fence.
//!
//! # Invariants
//!
//! * A target never accepts a fence that is lower than an accepted one. An equal fence comes from the same holder.
//! * The check and the write are one step: no other writer can come between them.

mod fence_file;
mod file;
mod gate;
mod paths;
mod sql;

use std::io;
use std::path::PathBuf;

use api::diagnostic::{Code, Diagnostic};
pub use file::File;
pub use gate::{Gate, HEADER, parse_header};
use protocol::Fence;
pub use sql::{Dialect, Sql};

/// The reason why a fenced target refused a write.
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
    /// The right was granted to a later holder. Nothing was written.
    #[error("fence {held} was replaced by fence {current}")]
    Stale {
        /// The fence of this write.
        held: Fence,
        /// The highest fence that was accepted.
        current: Fence,
    },
    /// The highest fence cannot be read, so every write is refused.
    #[error("cannot read the fence in {}", .0.display())]
    Unreadable(PathBuf),
    /// The file system reported an error. The old content is complete. The new content may be written or not.
    #[error("cannot {what} {}: {cause}", path.display())]
    Io {
        /// The operation that failed.
        what: &'static str,
        /// The path.
        path: PathBuf,
        /// The error of the operating system.
        cause: io::Error,
    },
    /// The file has several hard links, so its fence would not count under each name. Nothing was written.
    #[error("cannot fence {}: it has {links} hard links", path.display())]
    HardLinks {
        /// The path.
        path: PathBuf,
        /// The number of its names.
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
            Error::Stale { .. } => Self::new(Code::Fenced, message)
                .hint("nothing was written: a newer holder took over; stop, and claim the lock or other right again"),
            Error::Unreadable(_) => Self::new(Code::DataFolder, message).hint(
                "claim the lock or other right again, and write the new fence number into the file to keep out \
                 earlier holders",
            ),
            Error::Io { .. } => Self::new(Code::DataFolder, message),
            Error::HardLinks { .. } => {
                Self::new(Code::DataFolder, message).hint("replace the other hard links with symbolic links or copies")
            }
        }
    }
}
