//! The tokio runtime on which schedules and proxies run. They cannot use the runtime of a test, because the test's
//! workload may block it.

use std::sync::LazyLock;

use tokio::runtime::{Builder, Handle, Runtime};

/// Returns the runtime. It never ends, so the tasks of a node that a schedule has restarted outlive that schedule.
#[must_use]
pub fn runtime() -> &'static Handle {
    static RUNTIME: LazyLock<Runtime> = LazyLock::new(|| {
        let runtime = Builder::new_multi_thread().worker_threads(2).thread_name("tenure-chaos").enable_all().build();
        runtime.expect("a process that cannot start a thread cannot do anything")
    });
    RUNTIME.handle()
}
