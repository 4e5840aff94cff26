//! The panics on the threads of a test cluster's nodes. Tokio catches a panic in a spawned task, so only a hook sees
//! it.

use std::cell::OnceCell;
use std::collections::BTreeSet;
use std::sync::{Arc, Once, OnceLock};

use parking_lot::Mutex;
use tenure_harness::chaos::Timeline;

/// The panics of one cluster.
#[derive(Clone)]
pub(super) struct Panics(Arc<SharedPanics>);

struct SharedPanics {
    timeline: Timeline,
    /// True if a panic fails the test even if its node survives it.
    are_all_fatal: bool,
    reported: Mutex<BTreeSet<String>>,
    fatal: OnceLock<String>,
}

impl Panics {
    pub(super) fn new(timeline: Timeline, are_all_fatal: bool) -> Self {
        static INSTALL: Once = Once::new();
        INSTALL.call_once(install_hook);
        Self(Arc::new(SharedPanics { timeline, are_all_fatal, reported: Mutex::default(), fatal: OnceLock::new() }))
    }

    /// Reports the panics of the current thread as panics of this node.
    pub(super) fn watch_this_thread(&self, node: &str) {
        NODE.with(|cell| drop(cell.set((self.clone(), node.to_owned()))));
    }

    /// Records a panic that fails the test.
    pub(super) fn fail(&self, report: String) {
        let _ = self.0.fatal.set(report);
    }

    /// Returns the first panic that fails the test.
    pub(super) fn fatal(&self) -> Option<&str> {
        self.0.fatal.get().map(String::as_str)
    }

    fn report(&self, report: String) {
        if self.0.reported.lock().insert(report.clone()) {
            self.0.timeline.note(&report);
        }
        if self.0.are_all_fatal {
            self.fail(report);
        }
    }
}

fn install_hook() {
    let previous = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |info| {
        previous(info);
        // This fails only on a thread that is ending.
        let _ = NODE.try_with(|cell| {
            if let Some(((panics, node), location)) = cell.get().zip(info.location()) {
                panics.report(format!("{node} has panicked at {location}"));
            }
        });
    }));
}

thread_local! {
    /// The cluster and the name of the node whose code this thread runs.
    static NODE: OnceCell<(Panics, String)> = const { OnceCell::new() };
}
