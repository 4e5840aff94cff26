//! The service thread: a thread with its own Tokio runtime, on which a node serves HTTP and handles membership events,
//! so that the application's handlers cannot delay them.
//!
//! In this file, a *task* is a Tokio task. A task without which the node cannot work is [`vital`]: if it panics, the
//! node stops and reports the reason.

use std::cell::OnceCell;
use std::io;

use futures_util::future::BoxFuture;
use tenure_actors::Fatal;
use tokio::runtime::Handle;
use tokio_util::sync::CancellationToken;

/// The thread and its runtime. Dropping it stops all its tasks immediately.
pub struct ServiceThread {
    handle: Handle,
    stop: CancellationToken,
}

thread_local! {
    /// The handle that stops the node to which the current service thread belongs.
    static FATAL: OnceCell<Fatal> = const { OnceCell::new() };
}

impl ServiceThread {
    /// Starts the thread. Its vital tasks raise `fatal`.
    pub fn start(fatal: Fatal) -> io::Result<Self> {
        Self::named("tenure-door", fatal)
    }

    /// Starts another such thread, for a server that must not wait behind HTTP.
    pub fn named(name: &str, fatal: Fatal) -> io::Result<Self> {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let handle = runtime.handle().clone();
        let stop = CancellationToken::new();
        let stopped = stop.clone();
        std::thread::Builder::new().name(name.into()).spawn(move || {
            FATAL.with(|own| _ = own.set(fatal));
            tenure_actors::gather_calls_of_this_thread();
            runtime.block_on(stopped.cancelled());
            runtime.shutdown_background();
        })?;
        Ok(Self { handle, stop })
    }

    /// Runs a vital task on this thread.
    pub fn spawn(&self, name: &'static str, task: impl Future<Output = ()> + Send + 'static) {
        self.handle.spawn(vital(name, task));
    }

    /// Returns the runtime handle, for a server that starts its tasks itself.
    pub fn handle(&self) -> &Handle {
        &self.handle
    }
}

impl Drop for ServiceThread {
    fn drop(&mut self) {
        self.stop.cancel();
    }
}

/// Runs a task on a service thread, and stops the node if the task panics. The reported reason is then "`name` has
/// panicked".
///
/// The future is boxed, because tokio's code for a task would otherwise be compiled once for each type of future.
pub fn vital(name: &'static str, task: impl Future<Output = ()> + Send + 'static) -> BoxFuture<'static, ()> {
    Box::pin(guarded(name, Box::pin(task)))
}

async fn guarded(name: &'static str, task: BoxFuture<'static, ()>) {
    FATAL.with(|own| own.get_or_init(Fatal::default).guard(name, task)).await;
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_vital_task_that_another_one_has_started_stops_the_node_when_it_panics() {
        let fatal = Fatal::default();
        let thread = ServiceThread::start(fatal.clone()).unwrap();
        thread.spawn("the server", async { drop(tokio::spawn(vital("its timer", async { panic!("a bug") }))) });
        assert_eq!(fatal.raised().await, "its timer has panicked: a bug");
    }
}
