//! The coverage of a test run, for the tests of all crates: the size of long tests, and the report of what is left out.

#![allow(clippy::disallowed_methods, reason = "only tests call this module")]

use std::io::Write as _;

/// Returns true if long tests run in their full sizes, which `TENURE_LONG=1` selects.
#[must_use]
pub fn is_long() -> bool {
    std::env::var_os("TENURE_LONG").is_some_and(|value| value == "1")
}

/// Returns the value for the size of this run.
pub fn sized<T>(quick: T, long: T) -> T {
    if is_long() { long } else { quick }
}

/// Reports that a test or a part of it is left out. The test harness hides `println!` of tests that pass, but not this.
pub fn skipped(why: &str) {
    let thread = std::thread::current();
    // If stderr is closed, there is no place to report that.
    let _ = writeln!(std::io::stderr(), "left out: {}: {why}", thread.name().unwrap_or("a test"));
}
