//! Closes file descriptors in a new child, before any step of its start that can hang.
//!
//! A child has copies of all descriptors of its parent until its program runs. While it hangs, these would keep the
//! connections of the node open, and the input of other commands would not end.

use std::ffi::c_uint;
use std::mem::MaybeUninit;
use std::os::fd::{AsRawFd as _, RawFd};
use std::sync::LazyLock;

use nix::libc;
use rustix::fs::{Mode, OFlags, RawDir, open};

/// Returns the descriptors above stderr that programs inherit, as after `3>file`, in ascending order. The list is
/// computed at the first call, and then reused.
pub(super) fn inherited() -> &'static [RawFd] {
    static INHERITED: LazyLock<Vec<RawFd>> = LazyLock::new(|| {
        let mut inherited = Vec::new();
        for_each_open(|number| inherited.extend(is_inherited(number).then_some(number)));
        inherited
    });
    &INHERITED
}

/// Closes all descriptors above stderr, except the ones in `kept`, which must be in ascending order. Only makes system
/// calls.
///
/// # Safety
///
/// The process must not use the closed descriptors afterwards.
#[expect(unsafe_code, reason = "it closes descriptors that it does not own")]
pub(super) unsafe fn close_except(kept: &[RawFd]) {
    let mut first = FIRST;
    // Close each gap between two kept descriptors, and then everything above the last one.
    for &end in kept.iter().chain(&[RawFd::MAX]) {
        // SAFETY: The call takes no pointer, and the caller gives up the descriptors.
        if first < end && unsafe { libc::syscall(libc::SYS_close_range, first, end - 1, 0 as c_uint) } != 0 {
            // Kernels before 5.9 lack the call, and some containers forbid it.
            return for_each_open(|number| {
                if !kept.contains(&number) {
                    // SAFETY: As above.
                    unsafe { libc::close(number) };
                }
            });
        }
        first = end.saturating_add(1);
    }
}

/// Visits the open descriptors above stderr in ascending order. Does not allocate.
fn for_each_open(mut visit: impl FnMut(RawFd)) {
    let Ok(directory) = open(c"/proc/self/fd", OFlags::DIRECTORY | OFlags::CLOEXEC, Mode::empty()) else { return };
    let mut buffer = [MaybeUninit::uninit(); 2048];
    let mut entries = RawDir::new(&directory, &mut buffer);
    while let Some(Ok(entry)) = entries.next() {
        let number = entry.file_name().to_str().ok().and_then(|name| name.parse::<RawFd>().ok());
        number.filter(|&number| number >= FIRST && number != directory.as_raw_fd()).into_iter().for_each(&mut visit);
    }
}

#[expect(unsafe_code, reason = "the safe form needs a descriptor that stays open")]
fn is_inherited(number: RawFd) -> bool {
    // SAFETY: The call only reads flags. For a closed descriptor it returns -1, which has all bits.
    unsafe { libc::fcntl(number, libc::F_GETFD) & libc::FD_CLOEXEC == 0 }
}

/// The first descriptor above stderr.
const FIRST: RawFd = 3;
