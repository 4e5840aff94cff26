//! The coverage of a test run, for the tests of all crates: the size of long tests, the threads of searches, and the
//! report of what is left out.

#![allow(clippy::disallowed_methods, reason = "only tests call this module")]

use std::io::Write as _;
use std::panic::resume_unwind;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread;

/// Returns true if long tests run in their full sizes, which `TENURE_LONG=1` selects.
#[must_use]
pub fn is_long() -> bool {
    std::env::var_os("TENURE_LONG").is_some_and(|value| value == "1")
}

/// Returns the value for the size of this run.
pub fn sized<T>(quick: T, long: T) -> T {
    if is_long() { long } else { quick }
}

/// Runs each seed once, on up to 16 cores, and returns the results in any order. Panics if a seed has panicked.
pub fn run_seeds<T: Send>(seeds: impl IntoIterator<Item = u64>, run: impl Fn(u64) -> T + Sync) -> Vec<T> {
    let (seeds, next) = (Vec::from_iter(seeds), AtomicUsize::new(0));
    let take = || seeds.get(next.fetch_add(1, Ordering::Relaxed)).copied();
    let cores = thread::available_parallelism().map_or(1, |cores| cores.get().min(16));
    thread::scope(|scope| {
        let work = || Vec::from_iter(std::iter::from_fn(take).map(&run));
        let threads = Vec::from_iter((0..cores).map(|_| scope.spawn(work)));
        threads.into_iter().flat_map(|thread| thread.join().unwrap_or_else(|panic| resume_unwind(panic))).collect()
    })
}

/// Reports that a test or a part of it is left out. The test harness hides `println!` of tests that pass, but not this.
pub fn skipped(why: &str) {
    let thread = thread::current();
    // If stderr is closed, there is no place to report that.
    let _ = writeln!(std::io::stderr(), "left out: {}: {why}", thread.name().unwrap_or("a test"));
}

#[cfg(test)]
mod tests {
    use super::run_seeds;

    #[test]
    fn each_seed_runs_once() {
        let mut results = run_seeds(3..100, |seed| 2 * seed);
        results.sort_unstable();
        assert_eq!(results, Vec::from_iter((6..200).step_by(2)));
    }

    #[test]
    #[should_panic = "seed 7"]
    fn a_seed_that_panics_fails_the_search() {
        run_seeds(0..10, |seed| assert!(seed != 7, "seed {seed}"));
    }
}
