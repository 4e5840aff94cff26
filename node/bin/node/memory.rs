//! Returns freed memory to the system.
//!
//! The allocator of glibc keeps most of the memory that a program frees. A node that held much for a while would never
//! get smaller. So a thread asks the allocator to return what it does not use. It does so rarely if that has no effect.

use std::time::Duration;

use nix::unistd::Pid;

/// Starts the thread. It ends with the process.
pub(crate) fn return_freed() {
    let started = std::thread::Builder::new().name("tenure-memory".into()).spawn(|| {
        let mut pause = PAUSE;
        loop {
            std::thread::sleep(pause);
            let before = resident();
            if before >= WORTHWHILE {
                platform::system().trim_memory();
            }
            let is_useful = before.saturating_sub(resident()) > before / USEFUL_PART;
            pause = if is_useful { PAUSE } else { (pause * 2).min(PAUSE_MAX) };
        }
    });
    if let Err(error) = started {
        tracing::warn!(%error, "freed memory is not returned to the system: there is no thread for it");
    }
}

/// Returns the resident memory of this process in bytes, or zero if the system does not tell.
fn resident() -> u64 {
    platform::system().resident_bytes(Pid::this()).unwrap_or(0)
}

/// The resident memory from which on the allocator is asked, in bytes. A node at rest has less.
const WORTHWHILE: u64 = 48 * 1024 * 1024;

/// The part of the memory that must come back, so that the next request follows soon.
const USEFUL_PART: u64 = 16;

/// The shortest and the longest pause between two requests.
const PAUSE: Duration = Duration::from_secs(1);
const PAUSE_MAX: Duration = Duration::from_secs(16);
