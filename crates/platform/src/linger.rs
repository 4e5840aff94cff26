//! The grace period for the processes that a command leaves behind.
//!
//! Suppose that a script redirects its output with `exec > >(sort)`. When the script ends, `sort` has not written
//! anything yet. So the remaining processes get some time to finish. The caller waits for them in steps of half a
//! second, and asks `Linger::step` after each one if it should keep waiting.

use std::time::Duration;

/// A wait for the processes that a command has left. It lasts one second, and up to ten while a filter runs.
///
/// A filter, like `tee` or `sort`, is a process whose stdin is a pipe other than the input of the command. It exits on
/// its own when it has passed on its input.
#[derive(Debug, Default)]
pub struct Linger {
    waited: Duration,
    without_filter: Duration,
}

impl Linger {
    /// Time for which the caller waits before each call of [`Self::step`].
    pub const STEP: Duration = Duration::from_millis(500);

    /// Counts a step in which the processes have not finished. Returns true if they get another one.
    pub fn step(&mut self, has_filter: bool) -> bool {
        self.waited += Self::STEP;
        self.without_filter = if has_filter { Duration::ZERO } else { self.without_filter + Self::STEP };
        self.waited < TOTAL_MAX && self.without_filter < WITHOUT_FILTER_MAX
    }
}

/// Time limit while no filter runs. It is two steps, because the last output of an ended filter may still be in a pipe.
const WITHOUT_FILTER_MAX: Duration = Duration::from_secs(1);

/// Time limit of the whole wait.
const TOTAL_MAX: Duration = Duration::from_secs(10);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_filter_extends_the_wait_and_only_to_ten_seconds() {
        for (steps_with_filter, seconds) in [(0, 1), (4, 3), (100, 10)] {
            let mut linger = Linger::default();
            let steps = (1..100_u32).find(|step| !linger.step(*step <= steps_with_filter)).unwrap();
            assert_eq!(Linger::STEP * steps, Duration::from_secs(seconds));
        }
    }
}
