//! The temporary directory of `tenure worker exec`, which may be full, missing or hung.

use std::io;
use std::time::Duration;

use tokio::task::spawn_blocking;
use tokio::time::{sleep, timeout};

use crate::shell::output::Output;

/// Creates files on another thread, so that a hung disk delays no heartbeat. The error is a message for the user.
pub(super) async fn on_disk<T: Send + 'static>(
    create: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> Result<T, String> {
    match timeout(HUNG_AFTER, spawn_blocking(create)).await {
        Ok(created) => created.unwrap_or_else(|error| Err(error.into())).map_err(|error| cannot_create(&error)),
        Err(_) => Err(cannot_create(&HANGS)),
    }
}

/// Waits until files can be created. If the worker accepted tasks meanwhile, they would fail here, although other
/// workers could run them.
pub(super) async fn await_usable(output: &Output) {
    let mut has_failed = false;
    let mut report = |why: &dyn std::fmt::Display| {
        if !std::mem::replace(&mut has_failed, true) {
            output.note(format!("{}; it takes no tasks until that works again", cannot_create(why)));
        }
    };
    loop {
        // A probe that hangs cannot be cancelled. So it is reported and then awaited, and no second probe starts.
        let mut probe = spawn_blocking(|| tempfile::tempfile().map(drop));
        let probed = match timeout(HUNG_AFTER, &mut probe).await {
            Ok(probed) => probed,
            Err(_) => {
                report(&HANGS);
                probe.await
            }
        };
        match probed.unwrap_or_else(|error| Err(error.into())) {
            Ok(()) => break,
            Err(error) => report(&error),
        }
        sleep(RETRY).await;
    }
    if has_failed {
        output.note("the temporary directory works again");
    }
}

fn cannot_create(why: &dyn std::fmt::Display) -> String {
    format!("the worker cannot create files in its temporary directory: {why}")
}

const HANGS: &str = "its disk hangs";

/// The time limit for creating a few files. That needs no fsync, so a disk that is only slow stays far below it.
const HUNG_AFTER: Duration = Duration::from_secs(5);

const RETRY: Duration = Duration::from_secs(1);
