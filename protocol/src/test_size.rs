//! The two sizes of long tests. `cargo test` runs the quick one, and `TENURE_LONG=1` selects the full one.

/// Returns true if tests run in their full sizes.
#[allow(clippy::disallowed_methods, reason = "a test may ask its environment for its size")]
pub(crate) fn is_long() -> bool {
    std::env::var_os("TENURE_LONG").is_some_and(|value| value == "1")
}
