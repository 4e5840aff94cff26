//! The timer that starts a postponed search for changed sources (see `source_toucher.rs`), even if no further result
//! arrives.

use std::sync::Arc;
use std::sync::mpsc::{self, RecvTimeoutError, Sender};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use parking_lot::Mutex;

use super::destination::Destination;

/// A thread that shares a destination. Dropping the timer waits for that thread, so the process cannot end before the
/// destination has printed its messages.
pub(super) struct SearchTimer(Option<(Sender<()>, JoinHandle<()>)>);

impl SearchTimer {
    pub(super) fn start(destination: Arc<Mutex<Destination>>) -> Self {
        let (stop, stopped) = mpsc::channel::<()>();
        let started = thread::Builder::new().name("source-search".to_owned()).spawn(move || {
            while stopped.recv_timeout(INTERVAL) == Err(RecvTimeoutError::Timeout) {
                destination.lock().search_if_due();
            }
        });
        // Without the thread, the search waits for the next result or for the end of the process.
        Self(started.ok().map(|thread| (stop, thread)))
    }
}

impl Drop for SearchTimer {
    fn drop(&mut self) {
        if let Some((stop, thread)) = self.0.take() {
            drop(stop);
            let _ = thread.join();
        }
    }
}

/// Time between two checks for a search that is due.
const INTERVAL: Duration = Duration::from_millis(100);
