//! The two sizes of long tests. `cargo test` runs the quick one, and `TENURE_LONG=1` selects the full one.

/// Returns true if the tests run in their full size.
pub fn is_long() -> bool {
    std::env::var_os("TENURE_LONG").is_some_and(|value| value == "1")
}

/// Returns the value for the size of this run.
pub fn sized<T>(quick: T, long: T) -> T {
    if is_long() { long } else { quick }
}

/// Returns the number in an environment variable, or the default if the variable is not set.
pub fn number_from(variable: &str, default: u64) -> u64 {
    let parse = |text: String| text.parse().unwrap_or_else(|_| panic!("{variable} is not a number: {text}"));
    std::env::var(variable).map_or(default, parse)
}
