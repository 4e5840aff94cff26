//! The allocator of the binary, and a thread that returns freed memory to the system.
//!
//! mimalloc returns memory only while the program allocates or frees. A node that has used much memory and is then idle
//! could stay large. So a thread asks the allocator to return what it does not use. The thread pauses longer after each
//! request that frees little.
//!
//! mimalloc saves CPU time, and makes an idle node 2 MiB larger. That becomes about 20 MiB if transparent huge pages
//! are set to `always`, or if the build lacks `.cargo/config.toml`.

use std::time::Duration;

use mimalloc::MiMalloc;
use nix::unistd::Pid;
use tenure_protocol::backoff::Backoff;

/// The allocator of all verbs. `.cargo/config.toml` has its settings.
#[global_allocator]
static ALLOCATOR: MiMalloc = MiMalloc;

/// Starts the thread that returns freed memory to the system. It ends with the process.
pub(crate) fn return_freed() {
    mimalloc::option_set(mimalloc::sys::mi_option_arena_purge_min_size, PIECE_KIB.into());
    let started = std::thread::Builder::new().name("tenure-memory".into()).spawn(|| {
        let mut pause = BACKOFF.first;
        loop {
            std::thread::sleep(pause);
            let before = resident();
            if before >= COLLECT_FROM_BYTES {
                mimalloc::collect(true);
            }
            let is_useful = before.saturating_sub(resident()) > before / USEFUL_DIVISOR;
            pause = if is_useful { BACKOFF.first } else { BACKOFF.after(pause) };
        }
    });
    if let Err(error) = started {
        tracing::warn!(%error, "freed memory is not returned to the system: there is no thread for it");
    }
}

/// Returns the resident memory of this process in bytes, or zero if the system does not tell.
fn resident() -> u64 {
    tenure_platform::system().resident_bytes(Pid::this()).unwrap_or(0)
}

/// The smallest piece of memory that is returned. The default is 2 MiB, and few pieces of that size become wholly free.
const PIECE_KIB: u8 = 64;

/// The resident memory from which the allocator is asked, in bytes. A node at rest has less.
const COLLECT_FROM_BYTES: u64 = 48 * 1024 * 1024;

/// If a request to the allocator returns more than the resident memory divided by this number, the next request follows
/// soon.
const USEFUL_DIVISOR: u64 = 16;

/// The shortest and the longest pause between two requests.
const BACKOFF: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(16));
