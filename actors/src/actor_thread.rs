//! The thread on which all actors of a process run, also called the control thread.
//!
//! They share one thread, so that a message between two actors wakes no other thread. The links run there too, but no
//! code of the application does. So a blocking handler cannot delay a lease or a heartbeat.

use std::io;
use std::sync::mpsc;
use std::thread::{self, JoinHandle};

use tokio::runtime::Handle;
use tokio::sync::oneshot;

/// The running thread. Dropping it stops the thread and waits for its end.
pub(crate) struct ActorThread {
    /// Dropping this sender tells the thread to stop.
    stop: Option<oneshot::Sender<()>>,
    /// Completes when the thread has shut down its runtime.
    ended: Option<oneshot::Receiver<()>>,
    runtime: Handle,
    thread: Option<JoinHandle<()>>,
}

impl ActorThread {
    /// Starts the thread and runs `begin` on it. The value that `begin` builds stays on the thread, and the caller gets
    /// only the part of it that other threads may use. When the thread is stopped, it passes the value to `end` for
    /// cleanup.
    ///
    /// # Errors
    ///
    /// The error of `begin`, or of the system if it cannot start a thread.
    pub(crate) async fn start<T, E, Begin, End>(begin: Begin, end: End) -> Result<(Self, T::Outside), E>
    where
        T: Built,
        E: From<io::Error> + Send + 'static,
        Begin: AsyncFnOnce() -> Result<T, E> + Send + 'static,
        End: AsyncFnOnce(T) + Send + 'static,
    {
        let (stop, stop_requested) = oneshot::channel();
        let (ready, start_result) = oneshot::channel();
        let (end_sender, ended) = oneshot::channel();
        let thread = thread::Builder::new().name("tenure-control".into()).stack_size(STACK_BYTES).spawn(move || {
            let runtime = match tokio::runtime::Builder::new_current_thread().enable_all().build() {
                Ok(runtime) => runtime,
                Err(error) => return drop(ready.send(Err(E::from(error)))),
            };
            runtime.block_on(async {
                match begin().await {
                    Ok(built) => {
                        if ready.send(Ok((built.outside(), Handle::current()))).is_ok() {
                            let _ = stop_requested.await;
                        }
                        end(built).await;
                    }
                    Err(error) => drop(ready.send(Err(error))),
                }
            });
            // A DNS lookup may still be waiting for the name server, and cannot be cancelled.
            runtime.shutdown_background();
            drop(end_sender);
        })?;
        match start_result.await {
            Ok(Ok((outside, runtime))) => {
                Ok((Self { stop: Some(stop), ended: Some(ended), runtime, thread: Some(thread) }, outside))
            }
            Ok(Err(error)) => Err(error),
            Err(_) => Err(E::from(io::Error::other("the control thread ended while it started"))),
        }
    }

    /// Blocks the thread until the returned value is dropped. Tests simulate a paused process with this.
    pub(crate) fn freeze(&self) -> Frozen {
        let (thaw, thawed) = mpsc::channel();
        self.runtime.spawn(async move {
            // Blocking is intended here.
            let _ = thawed.recv();
        });
        Frozen { _thaw: thaw }
    }

    /// Stops the thread and waits for its end, without blocking the thread of the caller.
    pub(crate) async fn stop(mut self) {
        drop(self.stop.take());
        if let Some(ended) = self.ended.take() {
            let _ = ended.await;
        }
    }
}

impl Drop for ActorThread {
    fn drop(&mut self) {
        drop(self.stop.take());
        // An async task on this very thread may drop the last reference to a client, and with it this value. A thread
        // cannot wait for its own end, so the join is skipped in that case.
        if let Some(thread) = self.thread.take().filter(|own| own.thread().id() != thread::current().id())
            && thread.join().is_err()
        {
            tracing::error!("the control thread has panicked");
        }
    }
}

/// A process whose actors are blocked, as if the system had paused it. Must be dropped before the node, which waits for
/// their thread.
#[must_use = "the actors continue when this is dropped"]
pub struct Frozen {
    _thaw: mpsc::Sender<()>,
}

/// The objects that live on the thread, with a part that other threads may use.
pub(crate) trait Built: 'static {
    /// The part for other threads.
    type Outside: Send + 'static;
    /// Returns that part.
    fn outside(&self) -> Self::Outside;
}

/// The size of the thread's stack. An unoptimised build needs more than half of the default of 2 MiB to start a node.
const STACK_BYTES: usize = 8 << 20;
