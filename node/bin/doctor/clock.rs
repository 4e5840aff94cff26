//! The check of `tenure doctor` for differences between the clocks of the nodes, measured with the header `Date` of
//! their HTTP responses.
//!
//! The header has whole seconds, and the response takes some time. So each difference is known only within a range, and
//! two clocks count as different only if their ranges are far apart.

use cli::cluster::node_facts::seconds;

use super::finding::{Finding, FindingLevel};

/// The range of the time by which a clock is ahead of this machine's clock, in milliseconds. It is negative for a clock
/// that is behind.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct ClockOffset {
    least: i64,
    most: i64,
}

impl ClockOffset {
    /// The clock of this machine.
    pub(super) const NONE: Self = Self { least: 0, most: 0 };

    /// Compares the `date` of a response with the clock of this machine, which showed `sent` before the request and
    /// `received` after the response, in milliseconds since 1970.
    pub(super) fn new(date: &str, sent: u64, received: u64) -> Option<Self> {
        let shown = seconds(date)? * 1000;
        let (sent, received) = (i64::try_from(sent).ok()?, i64::try_from(received).ok()?);
        Some(Self { least: shown - received, most: shown + 999 - sent })
    }
}

/// Judges the greatest difference between two clocks. Returns `None` if there are fewer than two.
pub(super) fn judge(clocks: &[(String, ClockOffset)]) -> Option<Finding> {
    // The greatest certain difference is between the highest lower bound and the lowest upper bound.
    let (ahead_name, ahead) = clocks.iter().max_by_key(|(_, clock)| clock.least)?;
    let (behind_name, behind) = clocks.iter().min_by_key(|(_, clock)| clock.most)?;
    if clocks.len() < 2 {
        return None;
    }
    let apart = ahead.least - behind.most;
    let (level, what, value) = if apart > APART_MAX_MS {
        let value = format!("at least {:.0} s apart", apart as f64 / 1000.0);
        (FindingLevel::Warning, format!("clocks of {ahead_name} and {behind_name}"), value)
    } else {
        (FindingLevel::Ok, "clocks".to_owned(), "about equal".to_owned())
    };
    let finding = Finding::new(level, "clocks", what, value).should_be("less than 1 s apart");
    Some(finding.remedy("synchronise them, for example with `timedatectl set-ntp true` on each machine"))
}

/// A difference that is certainly not a measurement error. It makes log files of two nodes hard to compare.
const APART_MAX_MS: i64 = 1_000;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_difference_counts_only_if_the_measurement_cannot_explain_it() {
        let date = "Thu, 01 Jan 1970 00:01:40 GMT";
        assert_eq!(seconds(date), Some(100));
        // Asked at 100.2 s and answered at 100.4 s: the date may be up to 0.4 s behind or 0.8 s ahead.
        assert_eq!(ClockOffset::new(date, 100_200, 100_400), Some(ClockOffset { least: -400, most: 799 }));
        assert_eq!(ClockOffset::new("yesterday", 0, 0), None);

        let judged = |clocks: &[(u64, u64)]| {
            let clock = |(sent, received): &(u64, u64)| ClockOffset::new(date, *sent, *received).unwrap();
            let clocks: Vec<_> = clocks.iter().map(|asked| ("n".to_owned(), clock(asked))).collect();
            judge(&clocks).map(|finding| finding.level)
        };
        assert_eq!(judged(&[(100_200, 100_400)]), None, "there is nothing to compare it with");
        assert_eq!(judged(&[(100_200, 100_400), (101_900, 102_000)]), Some(FindingLevel::Ok));
        assert_eq!(judged(&[(100_200, 100_400), (105_000, 105_100)]), Some(FindingLevel::Warning));
        assert_eq!(judged(&[(100_200, 100_400), (105_000, 110_000)]), Some(FindingLevel::Warning));
        assert_eq!(
            judged(&[(100_200, 109_400), (105_000, 110_000)]),
            Some(FindingLevel::Ok),
            "the answers took too long"
        );
    }
}
