//! The operations that a folder and a bucket have in common.

use std::io;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use futures_util::stream::BoxStream;

use super::source::Source;

/// A place for objects with keys of the form `FOLDER/NAME`. The caller sets the time limits.
///
/// The error `NotFound` means that an object is missing. A missing mount or bucket has another kind.
pub(super) trait Backend: Send + Sync {
    /// Creates or replaces an object, atomically and durably.
    fn put(&self, key: String, source: Source) -> Pending<()>;

    /// Returns the length of an object, in bytes.
    fn length(&self, key: String) -> Pending<u64>;

    /// Reads a range of an object, as fast as the caller takes the chunks. They end early if the object is shorter.
    fn read(&self, key: String, range: Range<u64>) -> Chunks;

    /// Deletes those of these objects that exist.
    fn delete(&self, keys: Vec<String>) -> Pending<()>;

    /// Lists the names in a folder, at most [`PAGE`] at a time.
    fn list(self: Arc<Self>, folder: String) -> Pages;

    fn folders(&self) -> Pending<Vec<String>>;

    /// Reads the credentials again, if there are any. Waits for the disk.
    fn reload(&self) -> Result<(), String> {
        Ok(())
    }
}

pub(super) type Pending<T> = BoxFuture<'static, io::Result<T>>;

pub(super) type Chunks = BoxStream<'static, io::Result<Bytes>>;

pub(super) type Pages = BoxStream<'static, io::Result<Vec<String>>>;

/// Number of names that are listed together.
pub(super) const PAGE: usize = 500;
