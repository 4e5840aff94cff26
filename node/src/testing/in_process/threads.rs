//! The threads that run the application's code on one node: its tasks, its actors, and all that they spawn.
//!
//! In a test cluster whose nodes share one process, a signal cannot freeze or kill a single node. This file simulates
//! both for the application's code. A *worker* here is a worker thread of Tokio.
//!
//! Each node has a Tokio runtime of its own. To pause the node, every worker thread gets a task that blocks it.
//! Application code that is itself blocking a thread cannot be stopped before its next `await`.

use std::io;
use std::sync::mpsc;
use std::time::{Duration, Instant};

use tokio::runtime::{Handle, Runtime};
use tokio::sync::watch;

use super::panics::Panics;

/// The runtime of one node. Dropping it drops all its tasks, without a wait.
pub(super) struct Threads {
    runtime: Option<Runtime>,
    /// The blocked threads continue when these senders are dropped.
    blockers: Vec<mpsc::Sender<()>>,
    /// The number of the runtime's threads that are alive.
    running: watch::Receiver<usize>,
}

/// The threads of a node that was killed.
pub(super) struct DyingThreads(watch::Receiver<usize>);

impl Threads {
    pub(super) fn start(name: &str, panics: Panics) -> io::Result<Self> {
        let (count, running) = watch::channel(0);
        let (count_of_ends, node) = (count.clone(), name.to_owned());
        let runtime = tokio::runtime::Builder::new_multi_thread()
            .worker_threads(Handle::current().metrics().num_workers().clamp(2, WORKERS_MAX))
            // A worker then takes the task that blocks it before any other.
            .global_queue_interval(1)
            .thread_name(name)
            .on_thread_start(move || {
                panics.watch_this_thread(&node);
                count.send_modify(|count| *count += 1);
            })
            .on_thread_stop(move || count_of_ends.send_modify(|count| *count -= 1))
            .enable_all()
            .build()?;
        Ok(Self { runtime: Some(runtime), blockers: Vec::new(), running })
    }

    pub(super) fn handle(&self) -> &Handle {
        self.runtime.as_ref().expect("only a drop takes the runtime").handle()
    }

    /// Blocks all worker threads, and waits for that unless the application keeps one of them busy.
    pub(super) fn pause(&mut self) {
        if !self.blockers.is_empty() {
            return;
        }
        let (report, reports) = mpsc::channel();
        for _ in 0..self.handle().metrics().num_workers() {
            let (report, (blocker, released)) = (report.clone(), mpsc::channel());
            self.blockers.push(blocker);
            self.handle().spawn(async move {
                let _ = report.send(());
                let _ = released.recv();
            });
        }
        let deadline = Instant::now() + PAUSE_TIMEOUT;
        for _ in &self.blockers {
            let _ = reports.recv_timeout(deadline.saturating_duration_since(Instant::now()));
        }
    }

    pub(super) fn resume(&mut self) {
        self.blockers.clear();
    }

    /// Drops all tasks. None of them is polled after this returns.
    pub(super) fn kill(mut self) -> DyingThreads {
        self.pause();
        DyingThreads(self.running.clone())
    }
}

impl Drop for Threads {
    /// Shuts the runtime down first. The blocked threads continue only afterwards, when `blockers` is dropped, so they
    /// poll no further task.
    fn drop(&mut self) {
        self.runtime.take().into_iter().for_each(Runtime::shutdown_background);
    }
}

impl DyingThreads {
    /// Waits until the tasks are dropped, so that their ports and names are free. Blocking code gets only a moment.
    pub(super) async fn wait(mut self) {
        let _ = tokio::time::timeout(PAUSE_TIMEOUT, self.0.wait_for(|count| *count == 0)).await;
    }
}

const WORKERS_MAX: usize = 8;

/// The longest wait for a thread on which the application's code does not yield.
const PAUSE_TIMEOUT: Duration = Duration::from_secs(2);
