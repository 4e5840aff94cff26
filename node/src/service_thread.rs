//! The service thread. It runs HTTP and membership events, so that the application's handlers cannot delay them.

use std::io;

use tokio::runtime::Handle;
use tokio_util::sync::CancellationToken;

/// The thread and its runtime. Dropping it stops all its tasks at once.
pub(crate) struct ServiceThread {
    handle: Handle,
    stop: CancellationToken,
}

impl ServiceThread {
    /// Starts the thread.
    pub(crate) fn start() -> io::Result<Self> {
        Self::named("tenure-door")
    }

    /// Starts another such thread, for a server that must not wait behind HTTP.
    pub(crate) fn named(name: &str) -> io::Result<Self> {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let handle = runtime.handle().clone();
        let stop = CancellationToken::new();
        let stopped = stop.clone();
        std::thread::Builder::new().name(name.into()).spawn(move || {
            runtime.block_on(stopped.cancelled());
            runtime.shutdown_background();
        })?;
        Ok(Self { handle, stop })
    }

    /// Returns the runtime handle, to spawn tasks on this thread.
    pub(crate) fn handle(&self) -> &Handle {
        &self.handle
    }
}

impl Drop for ServiceThread {
    fn drop(&mut self) {
        self.stop.cancel();
    }
}
