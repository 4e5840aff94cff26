//! The operations that a shared directory and a bucket have in common.

use std::io;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use futures_util::stream::BoxStream;

use super::source::CheckedSource;

/// A storage for objects with keys of the form `DIRECTORY/NAME`. The caller sets the timeouts.
///
/// The error `NotFound` means that an object is missing. A missing mount or bucket has another kind.
pub(super) trait StoreBackend: Send + Sync {
    /// Creates or replaces an object, atomically and durably.
    fn put(&self, key: String, source: CheckedSource) -> StoreFuture<()>;

    /// Returns the length of an object, in bytes.
    fn length(&self, key: String) -> StoreFuture<u64>;

    /// Streams a range of an object, as fast as the caller consumes it. The stream ends early if the object is shorter.
    fn read(&self, key: String, range: Range<u64>) -> Chunks;

    /// Deletes these objects, and ignores missing ones.
    fn delete(&self, keys: Vec<String>) -> StoreFuture<()>;

    /// Lists the names in a directory, at most [`PAGE`] at a time.
    fn list(self: Arc<Self>, directory: String) -> KeyPages;

    /// Lists the top-level directories. Each cluster that uses the store has one.
    fn directories(&self) -> StoreFuture<Vec<String>>;

    /// Reads the credentials again, if there are any. Waits for the disk.
    fn reload(&self) -> Result<(), String> {
        Ok(())
    }
}

pub(super) type StoreFuture<T> = BoxFuture<'static, io::Result<T>>;

pub(super) type Chunks = BoxStream<'static, io::Result<Bytes>>;

pub(super) type KeyPages = BoxStream<'static, io::Result<Vec<String>>>;

/// Number of names that are listed together.
pub(super) const PAGE: usize = 500;
