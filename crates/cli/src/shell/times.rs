//! Durations and ages as people read them. Each is one word, which flags such as `--since` accept.

use std::time::Duration;

use jiff::Timestamp;
use tenure_api::parse::duration_text;

/// Returns a setting, such as a time limit, without rounding.
pub(crate) fn exact(ms: u64) -> String {
    duration_text(Duration::from_millis(ms))
}

/// Returns a measured time, rounded down to at most two units: `250ms`, `3.2s`, `42s`, `3m20s`, `2d4h`.
pub(crate) fn rounded(ms: u64) -> String {
    let step_ms = match ms {
        0..SECOND_MS => 1,
        SECOND_MS..10_000 => 100,
        10_000..HOUR_MS => SECOND_MS,
        HOUR_MS..DAY_MS => MINUTE_MS,
        _ => HOUR_MS,
    };
    exact(ms - ms % step_ms)
}

/// Returns the milliseconds from one date to another, or 0 if the second is earlier. Clocks of two machines may differ.
pub(crate) fn between(from: Timestamp, to: Timestamp) -> u64 {
    u64::try_from(to.as_millisecond() - from.as_millisecond()).unwrap_or(0)
}

pub(crate) const SECOND_MS: u64 = 1_000;
pub(crate) const MINUTE_MS: u64 = 60 * SECOND_MS;
pub(crate) const HOUR_MS: u64 = 60 * MINUTE_MS;
const DAY_MS: u64 = 24 * HOUR_MS;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_measured_time_has_at_most_two_units() {
        let times = [0, 999, 3_270, 42_900, 200_500, DAY_MS - 1, 30 * DAY_MS - 1];
        assert_eq!(times.map(rounded), ["0s", "999ms", "3.2s", "42s", "3m20s", "23h59m", "29d23h"]);
    }
}
